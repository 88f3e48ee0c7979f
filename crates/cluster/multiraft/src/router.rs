//! Carries a request to a replica of its shard, on this node or another, and finds out what became of it.
//!
//! The node that a client asked keeps the request until it has a reply or its time is up.
//!
//! - A request that certainly did not happen is sent to the next likely node.
//! - A write is repeated only to the same leader for the same term, which accepts it once (`relay.rs`). If that leader is gone,
//!   the other replicas know the outcome and the reply from the log (`sessions.rs`).
//! - A slow read is not repeated. The sender only asks whether the leader still has it. If a read goes to another node after
//!   all, the first reply counts.
//!
//! `sending.rs` has the sender's side, and `serving.rs` the replica's.

mod relay;
mod sending;
mod serving;
pub(crate) mod sessions;

use quorate_core::{GroupId, NodeId, RequestId, SortedMap, SortedSet};
use quorate_raft::Term;

use crate::EventLoop;
use crate::directory::{Directory, Kind};
use crate::erased::Opaque;
use relay::Taken;
pub use relay::{Forward, Inquiry, Outcome, Relay};
use sending::Open;
pub use serving::Replies;

/// The names of the deliberate bugs in finding the outcome of a forwarded write.
pub const MUTANTS: &[&str] = &[
    "applies_a_write_in_a_later_term",
    "denies_a_write_before_its_term_ends",
    "denies_a_write_behind_its_snapshot",
];

/// For how many terms of a shard a node remembers that it led them.
const TERMS_KEPT: usize = 64;

/// Which replicas may execute a command, and how often.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// The leader, at most once.
    Write,
    /// The leader, any number of times.
    Read,
    /// Any replica, any number of times.
    AnyReplica,
}

/// For whom a replica executes a request.
#[derive(Clone, Copy, Debug)]
pub enum Origin<P> {
    /// For the router of this node or of another.
    Router(Sender),
    /// For the model itself.
    Own(P),
}

impl<P> Origin<P> {
    pub(crate) fn map<Q>(self, convert: impl FnOnce(P) -> Q) -> Origin<Q> {
        match self {
            Origin::Router(sender) => Origin::Router(sender),
            Origin::Own(purpose) => Origin::Own(convert(purpose)),
        }
    }
}

/// Names a routed request.
#[derive(Clone, Copy, Debug)]
pub struct Sender {
    /// The node that a client asked.
    pub node: NodeId,
    run: u64,
    id: u64,
    settled_below: u64,
    /// The term that a write is for, if the log is to record it.
    recorded_in: Option<u64>,
}

/// The requests of one model that are in flight on this node.
pub(crate) struct Router {
    /// The requests that this node sends. A write gets a new id for each attempt.
    open: SortedMap<u64, Open>,
    last_open: u64,
    /// The replicas to ask first with [`Access::AnyReplica`].
    preferred: SortedMap<GroupId, NodeId>,
    /// The requests that replicas here have accepted.
    accepted: SortedMap<RequestId, (GroupId, Origin<Opaque>)>,
    last_accepted: u64,
    /// How many of them each group has, if it has any.
    accepted_counts: SortedMap<GroupId, usize>,
    /// The requests of peers that have no answer yet, by node, run and id.
    executing: SortedSet<(NodeId, u64, u64)>,
    taken: Taken,
    /// The newest terms in which this process has led each shard.
    led: SortedMap<GroupId, SortedSet<u64>>,
}

impl Router {
    pub(crate) fn new(kind: Kind, event_loop: EventLoop) -> Self {
        Router {
            open: SortedMap::new(),
            last_open: relay::first_id(kind, event_loop),
            preferred: SortedMap::new(),
            accepted: SortedMap::new(),
            last_accepted: 0,
            accepted_counts: SortedMap::new(),
            executing: SortedSet::new(),
            taken: Taken::default(),
            led: SortedMap::new(),
        }
    }

    /// Notes that this process leads a shard. Returns whether the term is new.
    pub(crate) fn note_led(&mut self, group: GroupId, term: Term) -> bool {
        let terms = self.led.entry(group).or_default();
        let is_new = terms.insert(term.0);
        if terms.len() > TERMS_KEPT {
            terms.pop_first();
        }
        is_new
    }

    fn has_led(&self, group: GroupId, term: u64) -> bool {
        self.led.get(&group).is_some_and(|terms| terms.contains(&term))
    }

    /// Forgets the groups that were dropped. Only `changed` groups may have been led from here.
    pub(crate) fn forget_dropped(&mut self, directory: &Directory, changed: &SortedSet<GroupId>) {
        self.preferred.retain(|group, _| !directory.was_dropped(*group));
        for group in changed.iter().copied().filter(|it| directory.was_dropped(*it)) {
            self.led.remove(&group);
            self.taken.forget(group);
        }
    }
}
