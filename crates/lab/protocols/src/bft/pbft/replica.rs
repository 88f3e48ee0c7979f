//! A correct replica: its state, what it does with each input, and how it makes up for lost messages.

use std::sync::Arc;

use quorate_core::{Input, NodeId, Out, RequestId, SortedMap};

use super::signed::Votes;
use super::{
    Config, Durable, Message, Operation, Pbft, Proposal, Record, Request, Signed, State, Status,
    Timer, View, ViewChange, Vote,
};

/// A replica that follows the protocol.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Replica {
    pub(super) durable: Durable,
    pub(super) state: State,
    pub(super) votes: Votes,
    /// The latest view-change of each replica.
    pub(super) changes: SortedMap<NodeId, Arc<Signed<ViewChange>>>,
    /// The latest request of each client, until it is executed. The oldest comes first.
    pub(super) pending: Vec<Request>,
    /// What this replica's own clients wait for.
    pub(super) waiting: SortedMap<RequestId, Operation>,
    /// The view changes since a request was last executed.
    pub(super) failed_views: u32,
    /// While the timer runs: the view, and the request that it waits for, or none if it waits for the view to begin.
    pub(super) timed: Option<(View, Option<Request>)>,
}

impl Replica {
    /// The votes that it has counted, each with its signatures.
    pub fn votes(&self) -> impl Iterator<Item = Signed<Vote>> {
        self.votes.all().map(|vote| self.votes.of(vote.clone()))
    }

    /// The view that it is in, or wants.
    pub fn view(&self) -> View {
        self.durable.view
    }

    /// Whether it waits for a new-view message.
    pub fn is_changing_view(&self) -> bool {
        self.durable.is_changing
    }

    /// The sequence number of its stable checkpoint; 0 if it has none.
    pub fn stable(&self) -> u64 {
        self.durable.low()
    }

    /// The operations that its state reflects, in order.
    pub fn executed(&self) -> &[Operation] {
        &self.state.executed
    }

    /// The proposals that it has accepted in this view, after its stable checkpoint.
    pub fn accepted(&self) -> impl Iterator<Item = Proposal> {
        self.durable.accepted.values().copied()
    }

    /// The proposals for which it has sent a commit, after its stable checkpoint.
    pub fn prepared(&self) -> impl Iterator<Item = Proposal> {
        self.durable.prepared.values().filter_map(|vote| vote.what().proposal())
    }

    /// The proposals that it knows to be committed, after its stable checkpoint.
    pub fn committed(&self) -> impl Iterator<Item = Proposal> {
        self.durable.committed.values().filter_map(|vote| vote.what().proposal())
    }

    pub(super) fn recover(config: &Config, durable: Durable, out: &mut Out<'_, Pbft>) -> Self {
        let mut replica = Replica { durable, ..Replica::default() };
        if replica.is_changing_view() {
            replica.announce_view_change(config, out);
        }
        for proposal in replica.accepted().collect::<Vec<_>>() {
            replica.vote(config, Vote::Prepare(proposal), out);
            if replica.is_prepared(proposal) {
                replica.vote(config, Vote::Commit(proposal), out);
            }
        }
        replica.advance(config, out);
        replica
    }

    pub(super) fn step(&mut self, config: &Config, input: Input<Pbft>, out: &mut Out<'_, Pbft>) {
        match input {
            Input::Ask { id, request } => self.on_ask(config, id, request, out),
            Input::Deliver { from, message } => match message {
                Message::Request(request) => self.on_request(config, request),
                Message::PrePrepare(vote) => self.on_pre_prepare(config, &vote, out),
                Message::Vote(vote) => self.count(config, &vote, out),
                Message::ViewChange(change) => self.on_view_change(config, change, out),
                Message::NewView(new_view) => self.on_new_view(config, new_view, out),
                Message::Status(status) => return self.on_status(from, status, out),
            },
            Input::Fire(Timer::Resend) => return self.resend(config, out),
            Input::Fire(Timer::Suspect) => self.leave(config, View(self.view().0 + 1), out),
            Input::Synced { .. } | Input::Lost { .. } => return,
        }
        self.advance(config, out);
    }

    /// Does all that has become possible.
    fn advance(&mut self, config: &Config, out: &mut Out<'_, Pbft>) {
        self.begin_view(config, out);
        self.execute(config, out);
        while self.propose(config, out) {
            self.execute(config, out);
        }
        self.set_timer(config, out);
    }

    pub(super) fn persist(&mut self, record: Record, out: &mut Out<'_, Pbft>) {
        self.durable.apply(record.clone());
        out.persist(record);
    }

    /// The first view that it may still enter.
    pub(super) fn awaits(&self) -> View {
        View(self.view().0 + u64::from(!self.is_changing_view()))
    }

    /// Sending pending requests to all starts the timers of all backups, so a primary cannot ignore them (section 4.1).
    fn resend(&self, config: &Config, out: &mut Out<'_, Pbft>) {
        let status =
            Status { awaits: self.awaits(), executed: self.state.seq, stable: self.stable() };
        config.broadcast(&Message::Status(status), out);
        for request in &self.pending {
            config.broadcast(&Message::Request(*request), out);
        }
        if let Some(change) = self.changes.get(&config.me).filter(|_| self.is_changing_view()) {
            config.broadcast(&Message::ViewChange(change.clone()), out);
        }
        for vote in self.votes.all() {
            // Once a request is committed here, others get its certificate instead.
            let is_open =
                vote.proposal().is_none() || !self.durable.committed.contains_key(&vote.seq());
            if is_open && self.votes.of(vote.clone()).is_by(config.me) {
                config.broadcast(&signed_message(config, vote.clone()), out);
            }
        }
    }

    fn on_status(&self, from: NodeId, status: Status, out: &mut Out<'_, Pbft>) {
        let Durable { stable, committed, new_view, .. } = &self.durable;
        let stable = stable.iter().filter(|it| it.what().seq() > status.stable);
        let committed = committed.values().filter(|it| it.what().seq() > status.executed);
        for certificate in stable.chain(committed) {
            out.send(from, Message::Vote(certificate.clone()));
        }
        if let Some(new_view) = new_view.as_ref().filter(|it| it.what().view >= status.awaits) {
            out.send(from, Message::NewView(new_view.clone()));
        }
    }
}

/// The message in which a replica casts a vote.
pub(super) fn signed_message(config: &Config, vote: Vote) -> Message {
    match vote {
        Vote::Prepare(proposal) if config.primary(proposal.view) == config.me => {
            Message::PrePrepare(Signed::new(config, vote))
        }
        _ => Message::Vote(Signed::new(config, vote)),
    }
}
