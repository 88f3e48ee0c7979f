//! Finds the followers that answer their leader, but stay far behind it. They do not count as working.
//!
//! A busy follower always lacks the newest entries, so lag is measured in time: how long the follower takes to reach an index
//! that was committed at an earlier survey. Nothing is reported or kept for a follower that has all committed entries.

use std::time::Duration;

use quorate_core::{GroupId, NodeId, SortedMap, SortedSet};
use quorate_raft::Raft;

use super::NodeReport;

/// A follower lags if it takes so long.
const LAG_MAX: Duration = Duration::from_secs(30);

/// A follower as its leader knows it.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(super) struct FollowerProgress {
    #[prost(fixed64, tag = "1")]
    pub(super) node: u64,
    #[prost(uint64, tag = "2")]
    pub(super) acknowledged: u64,
    /// The leader's commit index.
    #[prost(uint64, tag = "3")]
    pub(super) commit: u64,
}

/// The followers that were behind at the last survey.
#[derive(Debug, Default)]
pub(super) struct FollowerLags(SortedMap<(GroupId, NodeId), CatchUp>);

/// The index that a follower has yet to reach, and since when.
#[derive(Clone, Copy, Debug)]
struct CatchUp {
    leader: NodeId,
    index: u64,
    since: Duration,
    is_lagging: bool,
}

impl FollowerProgress {
    pub(super) fn if_behind(raft: &Raft, node: u64) -> Option<Self> {
        let (acknowledged, commit) = (raft.acknowledged(NodeId(node))?.0, raft.commit().0);
        (acknowledged < commit).then_some(FollowerProgress { node, acknowledged, commit })
    }
}

impl FollowerLags {
    /// A follower that was `broken` at the last survey, for whatever reason, lags until it has caught up.
    pub(super) fn update(
        &mut self,
        nodes: &SortedMap<NodeId, NodeReport>,
        broken: &SortedSet<(GroupId, NodeId)>,
        now: Duration,
    ) {
        let before = self.0.clone();
        // A busy leader may miss a survey. Its last report holds until it or its successor gives another.
        self.0.retain(|_, it| matches!(nodes.get(&it.leader), Some(NodeReport::Late)));
        for (&leader, report) in nodes {
            let NodeReport::Replicas(replicas) = report else { continue };
            for replica in replicas {
                for follower in &replica.followers {
                    self.0.remove(&(GroupId(replica.group), NodeId(*follower)));
                }
                for follower in &replica.behind {
                    let key = (GroupId(replica.group), NodeId(follower.node));
                    let is_lagging = broken.contains(&key);
                    let new = CatchUp { leader, index: follower.commit, since: now, is_lagging };
                    let old = before.get(&key).copied().unwrap_or(new);
                    let is_late = now >= old.since + LAG_MAX;
                    // A lagging follower must reach an index in time before it counts again.
                    let next = match follower.acknowledged >= old.index {
                        true => CatchUp { is_lagging: old.is_lagging && is_late, ..new },
                        false => CatchUp { leader, is_lagging: old.is_lagging || is_late, ..old },
                    };
                    self.0.insert(key, next);
                }
            }
        }
    }

    pub(super) fn lagging(&self, group: GroupId) -> Vec<NodeId> {
        let followers = self.0.range((group, NodeId(0))..=(group, NodeId(u64::MAX)));
        followers.filter(|(_, it)| it.is_lagging).map(|(key, _)| key.1).collect()
    }
}
