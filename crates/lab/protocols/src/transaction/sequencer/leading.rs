//! A node as the leader of a group: it hosts the [`Sequencer`] or a [`ShardLeader`] on top of the group's log.

use quorate_core::quorum::majority;
use quorate_core::{NodeId, SortedMap, SortedSet};

use super::group::Replication;
use super::node::Outbox;
use super::{
    Config, Entry, Group, Message, Purpose, Replicate, Revision, Sequencer, SequencerAction,
    ShardAction, ShardLeader, Term, Write,
};

/// A node's part as the leader of one term, from its campaign on.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Leading {
    group: Group,
    term: Term,
    pub(super) replication: Replication,
    pub(super) role: Role,
    /// The writes that it has taken and not answered, each with the node that sent it.
    writers: SortedMap<Write, NodeId>,
    /// The nodes that wait for writes: after which revision, and to which the shard must be settled first.
    readers: SortedSet<(NodeId, Revision, Revision)>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Role {
    Root(Sequencer<(NodeId, Purpose)>),
    Shard(ShardLeader<Write>),
}

impl Leading {
    pub(super) fn candidate(config: &Config, group: Group, term: Term) -> Self {
        let role = match group {
            Group::ROOT => Role::Root(Sequencer::new(config.reserve, config.mutants)),
            _ => Role::Shard(ShardLeader::new(term, config.mutants)),
        };
        let replication = Replication::candidate();
        Leading {
            group,
            term,
            replication,
            role,
            writers: SortedMap::new(),
            readers: SortedSet::new(),
        }
    }

    /// The leader of term 0, with the log that a group begins with.
    pub(super) fn founder(config: &Config, group: Group, log: Vec<Entry>) -> Self {
        let mut leading = Leading::candidate(config, group, Term::default());
        leading.replication = Replication::founder(log);
        leading.open(Revision::EMPTY.min(leading.last_committed()));
        leading.apply();
        leading
    }

    /// Takes the answer of a voter in this term.
    pub(super) fn on_answer(
        &mut self,
        from: NodeId,
        answer: Replicate,
        outbox: &mut Outbox<'_, '_>,
    ) {
        let config = outbox.config;
        let voters = &config.groups[self.group.0].voters;
        match answer {
            Replicate::Vote(stored_in, log) => {
                if let Some(opening) = self.replication.on_vote(voters, from, (stored_in, log)) {
                    outbox.replicate(self.group, self.term, opening);
                }
            }
            Replicate::Stored(count) => {
                let was_open = self.replication.is_open();
                match self.replication.on_stored(voters, from, count) {
                    true if was_open => self.apply(),
                    true => self.open(self.last_committed()),
                    false => {}
                }
            }
            Replicate::Confirmed(round) => {
                let needs_all = self.group != Group::ROOT && config.mutants.has("settles_with_all");
                let needed = if needs_all { voters.len() } else { majority(voters.len()) };
                if self.replication.on_confirmed(needed, from, round) {
                    match &mut self.role {
                        Role::Root(sequencer) => sequencer.confirmed(round),
                        Role::Shard(leader) => leader.confirmed(round),
                    }
                }
            }
            _ => {}
        }
    }

    /// Takes a message for the leader of this group.
    pub(super) fn on_message(&mut self, from: NodeId, message: &Message) {
        match (&mut self.role, message) {
            (Role::Root(sequencer), &Message::Ask(purpose, count)) => {
                sequencer.ask((from, purpose), count);
            }
            (Role::Shard(leader), &Message::Grant(Purpose::Batch(_, ticket), last)) => {
                leader.granted(ticket, last);
            }
            (Role::Shard(leader), &Message::Put(_, write)) => {
                let is_done = self.replication.committed().iter().any(|it| it.1 == Some(write));
                if self.writers.insert(write, from).is_none() && !is_done {
                    leader.write(write);
                }
            }
            (Role::Shard(leader), &Message::Settle(_, after, upto)) => {
                leader.settle(upto);
                self.readers.insert((from, after, upto));
            }
            (Role::Shard(_), &Message::Follow(_, after)) => {
                self.readers.insert((from, after, after.plus(1)));
            }
            _ => {}
        }
    }

    /// Does what its state machine asks for, and answers the nodes whose wait is over.
    pub(super) fn act(&mut self, outbox: &mut Outbox<'_, '_>) {
        let Leading { group, term, replication, .. } = self;
        match &mut self.role {
            Role::Root(sequencer) => {
                while let Some(action) = sequencer.next_action() {
                    let message = match action {
                        SequencerAction::Reserve(upto) => replication.append([Entry(upto, None)]),
                        SequencerAction::Confirm(round) => replication.begin(round),
                        SequencerAction::Grant((node, purpose), last) => {
                            outbox.send(node, Message::Grant(purpose, last));
                            continue;
                        }
                    };
                    outbox.replicate(*group, *term, message);
                }
            }
            Role::Shard(leader) => {
                while let Some(action) = leader.next_action() {
                    let message = match action {
                        ShardAction::Append(writes) => replication
                            .append(writes.into_iter().map(|(at, it)| Entry(at, Some(it)))),
                        ShardAction::Confirm(round) => replication.begin(round),
                        ShardAction::Ask(ticket, count) => {
                            outbox.request(Message::Ask(Purpose::Batch(*group, ticket), count));
                            continue;
                        }
                    };
                    outbox.replicate(*group, *term, message);
                }
                let settled = leader.settled();
                self.answer(settled, outbox);
            }
        }
    }

    /// Its request that the sequencer has not answered.
    pub(super) fn unanswered(&self) -> Option<Message> {
        let Role::Shard(leader) = &self.role else { return None };
        let (ticket, count) = leader.unanswered()?;
        Some(Message::Ask(Purpose::Batch(self.group, ticket), count))
    }

    fn last_committed(&self) -> Revision {
        self.replication.committed().last().map_or(Revision::default(), |entry| entry.0)
    }

    fn open(&mut self, last: Revision) {
        match &mut self.role {
            Role::Root(sequencer) => sequencer.open(last),
            Role::Shard(leader) => leader.open(last),
        }
    }

    fn apply(&mut self) {
        let last = self.last_committed();
        match &mut self.role {
            Role::Root(sequencer) => sequencer.reserved(last),
            Role::Shard(leader) => leader.applied(last),
        }
    }

    fn answer(&mut self, settled: Revision, outbox: &mut Outbox<'_, '_>) {
        let events = || self.replication.committed().iter().filter_map(Entry::event);
        for event in events() {
            if let Some(node) = self.writers.remove(&event.1) {
                outbox.send(node, Message::Written(self.group, event));
            }
        }
        let served = self.readers.extract_if(.., |(_, _, upto)| *upto <= settled);
        let served: SortedSet<_> = served.map(|(node, after, _)| (node, after)).collect();
        for (node, after) in served {
            let events = events().filter(|event| event.0 > after).collect();
            outbox.send(node, Message::Settled(self.group, after, settled, events));
        }
    }
}
