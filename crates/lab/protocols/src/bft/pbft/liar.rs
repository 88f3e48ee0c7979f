//! A Byzantine replica. It remembers every signature that it sees, and builds messages of any kind from them.
//!
//! Random messages alone would hardly ever form a quorum. So it also takes part: it votes for what it hears of, proposes when
//! it is the primary, and joins view changes, each time differently towards each replica.

use std::sync::Arc;

use quorate_core::{Input, NodeId, Out, SortedMap, SortedSet};

use super::signed::Votes;
use super::{
    Config, Message, NewView, Operation, Pbft, Proposal, Request, Signed, State, Status, View,
    ViewChange, Vote,
};

/// How many arbitrary messages a liar sends each time its timer fires.
const LIES_PER_TICK: usize = 4;

/// How a Byzantine replica behaves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tactic {
    /// It may send any replica any message that it can build.
    Arbitrary,
    /// As the first primary it proposes each request to all but the last replica, and the null request to that one. It commits
    /// both, and does nothing else. This leaves few enough states to explore.
    Equivocates,
    /// As the first primary it proposes the requests of all clients but the first, and does nothing else.
    Censors,
}

/// What a Byzantine replica has learnt.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Liar {
    requests: SortedSet<Request>,
    votes: Votes,
    changes: SortedMap<(View, NodeId), Arc<Signed<ViewChange>>>,
    new_views: SortedMap<View, Arc<Signed<NewView>>>,
    /// The latest view that a correct replica has spoken of.
    view: View,
    /// The highest sequence number that is in use.
    seq: u64,
}

impl Liar {
    pub(super) fn step(&mut self, config: &Config, input: Input<Pbft>, out: &mut Out<'_, Pbft>) {
        match input {
            Input::Ask { request, .. } => self.on_request(config, Signed::by_client(request), out),
            Input::Deliver { message: Message::Request(request), .. } => {
                self.on_request(config, request, out);
            }
            _ if config.tactic != Tactic::Arbitrary => {}
            // Answering accomplices would never end.
            Input::Deliver { from, .. } if config.accomplices.contains(&from) => {}
            Input::Deliver { from, message } => self.on_message(config, from, message, out),
            Input::Fire(_) => {
                for _ in 0..LIES_PER_TICK {
                    if let Some(to) = pick(config.others(), out)
                        && let Some(message) = self.any_message(config, out)
                    {
                        out.send(to, message);
                    }
                }
            }
            Input::Synced { .. } | Input::Lost { .. } => {}
        }
    }

    fn on_request(&mut self, config: &Config, request: Request, out: &mut Out<'_, Pbft>) {
        let is_censored = config.tactic == Tactic::Censors && request.what().client == 1;
        if !self.requests.insert(request) || config.primary(self.view) != config.me || is_censored {
            return;
        }
        self.seq += 1;
        let is_arbitrary = config.tactic == Tactic::Arbitrary;
        let other = if is_arbitrary { self.any_request(out) } else { None };
        for to in config.others() {
            let deceives = match config.tactic {
                Tactic::Arbitrary => one_in(3, out),
                Tactic::Equivocates => Some(to) == config.others().last(),
                Tactic::Censors => false,
            };
            let request = if deceives { other } else { Some(request) };
            let proposal = Proposal { view: self.view, seq: self.seq, request };
            out.send(to, Message::PrePrepare(Signed::new(config, Vote::Prepare(proposal))));
            out.send(to, Message::Vote(Signed::new(config, Vote::Commit(proposal))));
        }
    }

    fn on_message(
        &mut self,
        config: &Config,
        from: NodeId,
        message: Message,
        out: &mut Out<'_, Pbft>,
    ) {
        match message {
            Message::PrePrepare(vote) | Message::Vote(vote) => {
                let is_new = self.votes.of(vote.what().clone()).count() == 0;
                self.learn(&vote);
                if is_new {
                    for to in config.others() {
                        if !one_in(4, out) {
                            out.send(to, Message::Vote(Signed::new(config, vote.what().clone())));
                        }
                    }
                }
            }
            Message::ViewChange(change) => {
                let view = change.what().view;
                if self.learn_change(from, change) {
                    self.join(config, view, out);
                }
            }
            Message::NewView(new_view) => {
                for (node, change) in &new_view.what().changes {
                    self.learn_change(*node, change.clone());
                }
                self.new_views.insert(new_view.what().view, new_view);
            }
            Message::Request(_) | Message::Status(_) => {}
        }
    }

    fn learn(&mut self, vote: &Signed<Vote>) {
        self.votes.add(vote);
        self.seq = self.seq.max(vote.what().seq());
        if let Some(proposal) = vote.what().proposal() {
            self.view = self.view.max(proposal.view);
            self.requests.extend(proposal.request);
        }
    }

    /// Returns whether it was new.
    fn learn_change(&mut self, node: NodeId, change: Arc<Signed<ViewChange>>) -> bool {
        let ViewChange { view, stable, prepared } = change.what();
        stable.iter().chain(prepared).for_each(|vote| self.learn(vote));
        self.view = self.view.max(*view);
        self.changes.insert((*view, node), change).is_none()
    }

    fn join(&mut self, config: &Config, view: View, out: &mut Out<'_, Pbft>) {
        for to in config.others() {
            let message = if config.primary(view) == config.me && !one_in(3, out) {
                self.any_new_view(config, view, out)
            } else {
                Message::ViewChange(self.any_view_change(config, view, out))
            };
            out.send(to, message);
        }
    }

    fn any_message(&mut self, config: &Config, out: &mut Out<'_, Pbft>) -> Option<Message> {
        let view = View(near(self.view.0, config.nodes.len() as u64, out));
        Some(match out.choose(10) {
            0 => Message::Request(self.any_request(out)?),
            1 | 2 => {
                let vote = Vote::Prepare(self.any_proposal(config, view, out));
                Message::PrePrepare(self.any_signatures(config, vote, out))
            }
            3 | 4 => {
                let vote = self.any_vote(config, view, out);
                Message::Vote(self.any_signatures(config, vote, out))
            }
            5 => Message::ViewChange(self.any_view_change(config, view, out)),
            6 => self.any_new_view(config, view, out),
            7 => Message::ViewChange(pick(self.changes.values(), out)?.clone()),
            8 => Message::NewView(pick(self.new_views.values(), out)?.clone()),
            _ => {
                let (executed, stable) = (near(self.seq, 1, out), near(self.seq, 1, out));
                Message::Status(Status { awaits: view, executed, stable })
            }
        })
    }

    /// A request that it has seen, one that it invents, or the null request.
    fn any_request(&self, out: &mut Out<'_, Pbft>) -> Option<Request> {
        match out.choose(6) {
            0 => None,
            1 => Some(Signed::forged(Operation { client: 9, request: self.seq + 1 })),
            _ => pick(self.requests.iter().copied(), out),
        }
    }

    fn any_proposal(&self, config: &Config, view: View, out: &mut Out<'_, Pbft>) -> Proposal {
        let seq = near(self.seq + 1, 2 * config.window(), out);
        Proposal { view, seq, request: self.any_request(out) }
    }

    fn any_vote(&self, config: &Config, view: View, out: &mut Out<'_, Pbft>) -> Vote {
        let proposal = self.any_proposal(config, view, out);
        match out.choose(5) {
            0 => Vote::Prepare(proposal),
            1 => Vote::Commit(proposal),
            2 => {
                let mut state = State::default();
                state.seq = proposal.seq.next_multiple_of(config.checkpoint_interval);
                proposal.operation().into_iter().for_each(|operation| state.apply(operation));
                Vote::Checkpoint(Arc::new(state))
            }
            _ => pick(self.votes.all(), out).cloned().unwrap_or(Vote::Commit(proposal)),
        }
    }

    /// A vote with forged signatures, or with any of the genuine ones that it has or can make.
    fn any_signatures(&self, config: &Config, vote: Vote, out: &mut Out<'_, Pbft>) -> Signed<Vote> {
        if one_in(8, out) {
            return Signed::forged(vote);
        }
        let all = self.all_signatures(config, vote);
        config
            .nodes
            .iter()
            .fold(all, |it, node| if one_in(8, out) { it.without(*node) } else { it })
    }

    fn all_signatures(&self, config: &Config, vote: Vote) -> Signed<Vote> {
        let mut votes = Votes::default();
        votes.add(&self.votes.of(vote.clone()));
        votes.add(&Signed::new(config, vote))
    }

    /// A view-change with any of the certificates that it can assemble, and sometimes with one that proves nothing.
    fn any_view_change(
        &self,
        config: &Config,
        view: View,
        out: &mut Out<'_, Pbft>,
    ) -> Arc<Signed<ViewChange>> {
        let certificate = |vote: &Vote| {
            Some(self.all_signatures(config, vote.clone()))
                .filter(|it| it.count() >= config.quorum())
        };
        let checkpoints = self.votes.all().filter(|vote| vote.proposal().is_none());
        let stable = pick(checkpoints, out).and_then(certificate).filter(|_| !one_in(3, out));
        let low = stable.as_ref().map_or(0, |stable| stable.what().seq());
        let fits = |vote: &&Vote| {
            matches!(vote, Vote::Prepare(it)
                if it.view < view && it.seq > low && it.seq <= low + config.window())
        };
        let chosen = self.votes.all().filter(fits).filter(|_| one_in(2, out));
        let mut change =
            ViewChange { view, stable, prepared: chosen.filter_map(certificate).collect() };
        if one_in(3, out) {
            let vote = self.any_vote(config, View(near(view.0.saturating_sub(1), 1, out)), out);
            let vote = self.any_signatures(config, vote, out);
            if one_in(3, out) { change.stable = Some(vote) } else { change.prepared.push(vote) }
        }
        Arc::new(if one_in(16, out) { Signed::forged(change) } else { Signed::new(config, change) })
    }

    /// A new-view with any choice of view-changes. Some may be missing, of another view, or not by the replica that it names.
    fn any_new_view(&self, config: &Config, view: View, out: &mut Out<'_, Pbft>) -> Message {
        let mut changes = SortedMap::new();
        for node in config.nodes.iter().copied() {
            let change = if config.accomplices.contains(&node) || one_in(16, out) {
                Some(self.any_view_change(config, view, out))
            } else {
                let view = if one_in(8, out) { View(near(view.0, 1, out)) } else { view };
                self.changes.get(&(view, node)).cloned().filter(|_| !one_in(8, out))
            };
            changes.extend(change.map(|change| (node, change)));
        }
        let new_view = NewView { view, changes };
        let is_forged = one_in(16, out);
        let signed =
            if is_forged { Signed::forged(new_view) } else { Signed::new(config, new_view) };
        Message::NewView(Arc::new(signed))
    }
}

fn one_in(count: u32, out: &mut Out<'_, Pbft>) -> bool {
    out.choose(count) == 0
}

/// Half of the time `usual`, and otherwise any number up to `beyond` more than that.
fn near(usual: u64, beyond: u64, out: &mut Out<'_, Pbft>) -> u64 {
    if one_in(2, out) { usual } else { out.choose((usual + beyond + 1) as u32).into() }
}

fn pick<T>(things: impl Iterator<Item = T>, out: &mut Out<'_, Pbft>) -> Option<T> {
    let mut things: Vec<T> = things.collect();
    (!things.is_empty()).then(|| things.swap_remove(out.choose(things.len() as u32) as usize))
}
