//! Requests on their way between nodes.
//!
//! A write must be taken at most once, though messages are repeated and delayed. So it names the term of the leader that it is
//! for. A node leads in a term only once, without a restart between, and remembers all that it takes in that term. When it
//! leads no more, a copy of a message may still arrive. The node says that the write did not happen only if it knows that it
//! has not taken it: not if it has restarted since that term.

use std::cmp::Ordering;

use bytes::Bytes;
use quorate_core::{GroupId, NodeId, SortedMap, SortedSet};
use quorate_raft::Index;

use crate::EventLoop;
use crate::directory::Kind;

/// The top byte of a request's id is the kind of its keyspace.
const KIND_SHIFT: u32 = 56;
/// The next byte is the sender's event loop. One loop of a peer may get the requests of several loops here.
const LOOP_SHIFT: u32 = 48;
/// A longer request or reply would delay the heartbeats behind it.
const BULK_BYTES: usize = 16 << 20;

pub(super) fn first_id(kind: Kind, event_loop: EventLoop) -> u64 {
    (u64::from(kind.0) << KIND_SHIFT) | (u64::from(event_loop.0) << LOOP_SHIFT)
}

/// What nodes tell each other about a request.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Relay {
    /// A request for a shard's leader.
    Forward(Forward),
    /// Asks what became of one. A node that does not know stays silent.
    Inquiry(Inquiry),
    /// What became of one.
    Answer {
        /// The number that its sender gave it.
        id: u64,
        /// The sender's run.
        run: u64,
        /// What became of it.
        outcome: Outcome,
        /// The shard, and an index that it has committed.
        commit: Option<(GroupId, Index)>,
    },
}

/// A request for a shard's leader.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Forward {
    /// Its number at the sender, which rises and is never used twice in a run.
    pub id: u64,
    /// The sender's run.
    pub run: u64,
    /// The sender does not wait for any request below this number.
    pub settled_below: u64,
    /// The shard.
    pub group: GroupId,
    /// The term in which the receiver leads, as far as the sender knows; 0 if it does not know. Then only a read is executed.
    pub term: u64,
    /// Whether the log is to record this write, so that other replicas can answer an [`Inquiry`].
    pub is_recorded: bool,
    /// In a standby: the [restore point](crate::Host::point_time) that the receiver must have.
    pub point: Option<quorate_core::UnixMillis>,
    /// The command, encoded.
    pub command: Bytes,
}

/// Asks what became of a [`Forward`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Inquiry {
    /// The request's id.
    pub id: u64,
    /// The sender's run.
    pub run: u64,
    /// The shard.
    pub group: GroupId,
    /// The term that the request was sent for.
    pub term: u64,
    /// For a write: an index that was committed before it was sent.
    pub recorded_after: Option<Index>,
}

/// What became of a request.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Outcome<R = Bytes> {
    /// It was executed, with this reply.
    Reply(R),
    /// It was executed, and the node cannot give its reply.
    ReplyLost,
    /// It did not happen: the node does not lead the shard in that term.
    NotLeader {
        /// The leader that the node knows.
        leader: Option<NodeId>,
        /// Its term.
        term: u64,
    },
    /// It did not happen, and may be tried again soon.
    NotNow,
    /// It did not happen: the node has too much to do.
    Overloaded,
    /// It did not happen: there is no room for it.
    NoSpace,
    /// It did not happen: it has met damage in the shard's only replica.
    Damaged,
    /// It may have happened.
    Unknown,
}

impl<R> Outcome<R> {
    /// Converts the reply. One that cannot be converted is lost.
    pub(super) fn and_then<T>(self, convert: impl FnOnce(R) -> Option<T>) -> Outcome<T> {
        match self {
            Outcome::Reply(reply) => convert(reply).map_or(Outcome::ReplyLost, Outcome::Reply),
            Outcome::NotLeader { leader, term } => Outcome::NotLeader { leader, term },
            Outcome::ReplyLost => Outcome::ReplyLost,
            Outcome::NotNow => Outcome::NotNow,
            Outcome::Overloaded => Outcome::Overloaded,
            Outcome::NoSpace => Outcome::NoSpace,
            Outcome::Damaged => Outcome::Damaged,
            Outcome::Unknown => Outcome::Unknown,
        }
    }
}

impl Relay {
    /// The kind of the keyspace that the request is for.
    pub fn kind(&self) -> Kind {
        Kind((self.id() >> KIND_SHIFT) as u8)
    }

    /// The event loop that has sent the request.
    pub(crate) fn asking_loop(&self) -> EventLoop {
        EventLoop(u32::from((self.id() >> LOOP_SHIFT) as u8))
    }

    /// The shard that is asked; none for an answer.
    pub(crate) fn group(&self) -> Option<GroupId> {
        match self {
            Relay::Forward(Forward { group, .. }) | Relay::Inquiry(Inquiry { group, .. }) => {
                Some(*group)
            }
            Relay::Answer { .. } => None,
        }
    }

    fn id(&self) -> u64 {
        let (Relay::Forward(Forward { id, .. })
        | Relay::Inquiry(Inquiry { id, .. })
        | Relay::Answer { id, .. }) = self;
        *id
    }

    /// Whether it takes the connection for long messages. The news that a reply is lost must not overtake that reply. Other
    /// keyspaces have several writes of one client in flight, which must keep their order.
    pub(crate) fn is_bulk(&self) -> bool {
        let is_lost = matches!(self, Relay::Answer { outcome: Outcome::ReplyLost, .. });
        (self.payload_bytes() > BULK_BYTES || is_lost) && self.kind() == Kind::SLOTS
    }

    /// The size of what it carries.
    pub(crate) fn payload_bytes(&self) -> usize {
        match self {
            Relay::Forward(forward) => forward.command.len(),
            Relay::Answer { outcome: Outcome::Reply(reply), .. } => reply.len(),
            Relay::Answer { .. } | Relay::Inquiry(_) => 0,
        }
    }
}

/// The writes of other nodes that a leader has taken.
#[derive(Default)]
pub(super) struct Taken(SortedMap<(GroupId, NodeId), OfOne>);

/// Those of one node for one shard. In each run, one event loop of that node sends them all.
#[derive(Default)]
struct OfOne {
    term: u64,
    run: u64,
    settled_below: u64,
    ids: SortedSet<u64>,
}

/// What a leader, or a former one, knows of a write that has arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Arrival {
    /// It was not taken before.
    New,
    /// It was taken before. Its answer is on its way, or will be.
    Repeated,
    /// It may have been taken before.
    Unknown,
}

impl Taken {
    pub(super) fn forget(&mut self, group: GroupId) {
        let of_group = (group, NodeId(0))..=(group, NodeId(u64::MAX));
        self.0.extract_if(of_group, |_, _| true).for_each(drop);
    }

    /// Whether a write was taken before.
    pub(super) fn look_up(&self, from: NodeId, forward: &Forward) -> Arrival {
        let Some(of_one) = self.0.get(&(forward.group, from)) else { return Arrival::New };
        match (forward.term, forward.run).cmp(&(of_one.term, of_one.run)) {
            Ordering::Less => Arrival::Unknown,
            Ordering::Greater => Arrival::New,
            Ordering::Equal if forward.id < of_one.settled_below => Arrival::Repeated,
            Ordering::Equal if of_one.ids.contains(&forward.id) => Arrival::Repeated,
            Ordering::Equal => Arrival::New,
        }
    }

    /// Takes a new write, for the term in which it is executed.
    pub(super) fn take(&mut self, from: NodeId, forward: &Forward) {
        let of_one = self.0.entry((forward.group, from)).or_default();
        let (term, run) = (forward.term, forward.run);
        if (term, run) != (of_one.term, of_one.run) {
            *of_one = OfOne { term, run, ..OfOne::default() };
        }
        if forward.settled_below > of_one.settled_below {
            of_one.settled_below = forward.settled_below;
            of_one.ids = of_one.ids.split_off(&forward.settled_below);
        }
        of_one.ids.insert(forward.id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_is_taken_once_however_often_and_late_it_arrives() {
        let mut taken = Taken::default();
        let mut arrive = |id, run, settled_below, term| {
            let group = GroupId(7);
            let forward = Forward {
                id,
                run,
                settled_below,
                group,
                term,
                is_recorded: false,
                point: None,
                command: Bytes::new(),
            };
            let arrival = taken.look_up(NodeId(1), &forward);
            if arrival == Arrival::New {
                taken.take(NodeId(1), &forward);
            }
            arrival
        };
        assert_eq!(arrive(5, 1, 5, 3), Arrival::New);
        assert_eq!(arrive(5, 1, 5, 3), Arrival::Repeated);
        assert_eq!(arrive(6, 1, 6, 3), Arrival::New);
        assert_eq!(arrive(5, 1, 5, 3), Arrival::Repeated, "it is settled");
        assert_eq!(arrive(1, 2, 1, 3), Arrival::New, "another run counts from the beginning");
        assert_eq!(arrive(9, 1, 1, 3), Arrival::Unknown, "the earlier run is over");
        assert_eq!(arrive(1, 2, 1, 4), Arrival::New, "another term is another leader");
    }
}
