//! Requests to the hash keyspace on their way between nodes.
//!
//! A write must be taken at most once, though messages are repeated and delayed. So it names the term of the leader that it is
//! for. A node leads in a term only once, without a restart between, and remembers all that it takes in that term. When it
//! leads no more, a copy of a message may still arrive. The node says that the write did not happen only if it knows that it
//! has not taken it: not if it has restarted since that term.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_core::{GroupId, NodeId};

/// What nodes tell each other about a request.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Relay {
    /// A request for a shard's leader.
    Forward(Forward),
    /// What became of one.
    Answer {
        /// The number that its sender gave it.
        id: u64,
        /// The sender's run.
        run: u64,
        /// What became of it.
        outcome: Outcome,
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
    /// The term in which the receiver leads, as far as the sender knows; 0 if it does not know. Then only a read is carried out.
    pub term: u64,
    /// The command, encoded.
    pub command: Bytes,
}

/// What became of a request.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Outcome {
    /// It was carried out, with this reply, encoded.
    Reply(Bytes),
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
    /// It may have happened.
    Unknown,
}

impl Relay {
    /// The size of what it carries.
    pub(crate) fn payload_bytes(&self) -> usize {
        match self {
            Relay::Forward(forward) => forward.command.len(),
            Relay::Answer { outcome: Outcome::Reply(reply), .. } => reply.len(),
            Relay::Answer { .. } => 0,
        }
    }
}

/// The writes of other nodes that a leader has taken.
#[derive(Default)]
pub(super) struct Taken(BTreeMap<(GroupId, NodeId), OfOne>);

/// Those of one node for one shard.
#[derive(Default)]
struct OfOne {
    term: u64,
    run: u64,
    settled_below: u64,
    ids: BTreeSet<u64>,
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

    /// Takes a new write, for the term in which it is carried out.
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
            let forward = Forward { id, run, settled_below, group, term, command: Bytes::new() };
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
