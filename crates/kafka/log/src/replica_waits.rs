//! Waits for more replicas than a majority, which a high `min.insync.replicas` asks for. They are only in the leader's memory.

use std::collections::VecDeque;
use std::time::Duration;

use quorate_core::{GroupId, NodeId, RequestId, SortedMap};
use quorate_multiraft::{Failure, TypedShards};
use quorate_raft::{Index, Raft};

use crate::{Partition, Reply};

/// How long a replica may take. The producer then learns that the outcome is unknown.
const PATIENCE: Duration = Duration::from_secs(10);

/// The waits of each partition that has any. The API's backpressure bounds their number.
#[derive(Default)]
pub(crate) struct ReplicaWaits(SortedMap<GroupId, Vec<ReplicaWait>>);

struct ReplicaWait {
    client: RequestId,
    index: Index,
    replicas: usize,
    last_tick: u64,
}

impl ReplicaWaits {
    /// Begins to wait until so many replicas hold the committed entry at `index`.
    pub(crate) fn add(
        &mut self,
        client: RequestId,
        (group, index): (GroupId, Index),
        replicas: usize,
        shards: &TypedShards<Partition>,
    ) {
        let ticks = PATIENCE.div_duration_f64(shards.config().tick_interval).ceil() as u64;
        let wait = ReplicaWait { client, index, replicas, last_tick: shards.ticks() + ticks };
        self.0.entry(group).or_default().push(wait);
    }

    pub(crate) fn groups(&self) -> Vec<GroupId> {
        self.0.keys().copied().collect()
    }

    /// Answers the waits of a partition that are met, are overdue, or have lost their leader.
    pub(crate) fn end_due(
        &mut self,
        group: GroupId,
        shards: &TypedShards<Partition>,
        answers: &mut VecDeque<(RequestId, Result<Reply, Failure>)>,
    ) {
        let Some(waits) = self.0.get_mut(&group) else { return };
        let leader = shards.get(group).filter(|it| it.raft.is_leader());
        let held = leader.map(|it| held_by_voters(&it.raft, shards.config().raft.me));
        waits.retain(|wait| {
            let answer = match &held {
                Some(held) if wait.is_met(held) => Ok(Reply::Waited),
                Some(_) if shards.ticks() < wait.last_tick => return true,
                _ => Err(Failure::Unknown),
            };
            answers.push_back((wait.client, answer));
            false
        });
        if waits.is_empty() {
            self.0.remove(&group);
        }
    }
}

impl ReplicaWait {
    fn is_met(&self, held: &[Index]) -> bool {
        held.iter().filter(|last| **last >= self.index).count() >= self.replicas.min(held.len())
    }
}

/// The last entry that each voter is known to hold.
fn held_by_voters(leader: &Raft, me: NodeId) -> Vec<Index> {
    let held = |node: NodeId| match node == me {
        true => leader.commit(),
        false => leader.acknowledged(node).unwrap_or(Index(0)),
    };
    leader.membership().voters().into_iter().map(held).collect()
}
