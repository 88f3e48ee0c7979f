//! Phase 1 (figure 2, steps 1 to 14): a replica proposes a command, and others add the interfering commands that they know.

use std::sync::Arc;

use quorate_core::{NodeId, Out, SortedMap, SortedSet};

use super::{
    Attempt, Attributes, Ballot, Command, Config, EPaxos, Instance, Message, Phase, Status, Vote,
    add,
};

impl EPaxos {
    /// Section 4.9: proposes each command that waits, unless one of its key that was proposed here is not executed yet. So no
    /// command comes to depend on a later one of its own replica, and of those that depend on each other no two are of one
    /// replica.
    pub(super) fn propose_what_waits(&mut self, config: &Config, out: &mut Out<'_, Self>) {
        if self.queue.is_empty() {
            return;
        }
        let ends = [0, u64::MAX].map(|number| Instance { of: config.me, number });
        let own = self.slots.range(ends[0]..=ends[1]);
        let open = own.filter(|(instance, _)| !self.done.contains(instance));
        let mut busy = SortedSet::new();
        for (_, slot) in open {
            match slot.vote.as_ref().and_then(|vote| vote.attributes.command) {
                Some(command) => busy.insert(command.key),
                // Others try to leave the instance empty. If they fail, it holds a command of any key.
                None => return,
            };
        }
        for command in std::mem::take(&mut self.queue) {
            if busy.insert(command.key) || config.mutants.has("proposes_at_once") {
                self.propose(config, command, out);
            } else {
                self.queue.push_back(command);
            }
        }
    }

    /// Phase 1 of an own command, steps 1 to 5.
    fn propose(&mut self, config: &Config, command: Command, out: &mut Out<'_, Self>) {
        let own = self.slots.keys().filter(|instance| instance.of == config.me);
        let number = own.map(|instance| instance.number).max().unwrap_or(0) + 1;
        let instance = Instance { of: config.me, number };
        let ballot = Ballot { round: 0, of: config.me };
        self.proposed.insert(instance, command);
        self.pre_accept(config, instance, ballot, command, out);
    }

    /// Phase 1 in any ballot: of the first only the fast quorum hears.
    pub(super) fn pre_accept(
        &mut self,
        config: &Config,
        instance: Instance,
        ballot: Ballot,
        command: Command,
        out: &mut Out<'_, Self>,
    ) {
        let bare = Attributes { command: Some(command), seq: 1, deps: Arc::default() };
        let attributes = self.with_what_interferes(instance, bare);
        let vote = Vote { ballot, status: Status::PreAccepted, attributes: attributes.clone() };
        self.vote(instance, vote, out);
        let phase = Phase::PreAccepting(SortedMap::new());
        self.attempts.insert(instance, Attempt { ballot, phase });
        let peers =
            if ballot.round == 0 { config.fast_peers(config.me) } else { config.nodes.clone() };
        for peer in peers.into_iter().filter(|peer| *peer != config.me) {
            out.send(peer, Message::PreAccept(instance, ballot, attributes.clone()));
        }
    }

    /// Steps 6 to 9.
    pub(super) fn on_pre_accept(
        &mut self,
        from: NodeId,
        (instance, ballot): (Instance, Ballot),
        attributes: Attributes,
        out: &mut Out<'_, Self>,
    ) {
        if !self.heeds(from, instance, ballot, out) {
            return;
        }
        // A repeated message gets the same answer as the first. The leader may have committed with that answer, and a recovery
        // reads what is stored here, so the dependencies must not be looked up again.
        let voted = self.slot(instance).vote.clone().filter(|vote| vote.ballot == ballot);
        let answer = match voted {
            Some(vote) if vote.status == Status::PreAccepted => vote.attributes,
            Some(_) => return,
            None => {
                let attributes = self.with_what_interferes(instance, attributes);
                let status = Status::PreAccepted;
                self.vote(instance, Vote { ballot, status, attributes: attributes.clone() }, out);
                attributes
            }
        };
        out.send(from, Message::PreAcceptOk(instance, ballot, answer));
    }

    /// Steps 10 to 14.
    pub(super) fn on_pre_accept_ok(
        &mut self,
        config: &Config,
        from: NodeId,
        (instance, ballot): (Instance, Ballot),
        attributes: Attributes,
        out: &mut Out<'_, Self>,
    ) {
        let Some(attempt) = self.attempts.get_mut(&instance) else { return };
        let Phase::PreAccepting(added) = &mut attempt.phase else { return };
        if attempt.ballot != ballot {
            return;
        }
        added.insert(from, attributes.clone());
        let is_fast = ballot.round == 0;
        let is_small = config.mutants.has("fast_quorum_too_small");
        let needed = match is_fast {
            true if is_small => (2 * config.faults() - 2).max(1),
            true => 2 * config.faults() - 1,
            false => config.quorum() - 1,
        };
        if added.len() < needed {
            return;
        }
        if is_fast && added.values().all(|it| *it == attributes) {
            return self.commit(config, instance, attributes, out);
        }
        let mut union = attributes;
        for more in added.values() {
            union.seq = union.seq.max(more.seq);
            add(&mut union.deps, more.deps.iter().copied());
        }
        let own = self.slots.get(&instance).and_then(|slot| slot.vote.as_ref());
        if let Some(own) = own {
            union.seq = union.seq.max(own.attributes.seq);
            add(&mut union.deps, own.attributes.deps.iter().copied());
        }
        self.accept(config, instance, ballot, union, out);
    }
}
