//! Reads how far replicas and consumer groups are, for tools and metrics. It takes no read index, so it wakes no shard.

use std::time::Duration;

use futures_util::future::join_all;
use quorate_core::{GroupId, NodeId, SortedMap};
use quorate_duties::service::Member;
use quorate_duties::table::CallTable;
use quorate_duties::{BoxFuture, LocalNode, calls};
use quorate_root::error::Error;

use crate::groups::GroupProgress;
use crate::hosting::{CoordinatorHost, TopicHost};
use crate::log::CompactionTrouble;

const ANSWER_WITHIN: Duration = Duration::from_secs(1);
/// How many partitions an event loop looks up in one step.
const PARTITIONS_PER_CALL: usize = 2_048;

calls! {
    /// Asks an event loop for its replicas of some partitions.
    GetExtents(Vec<u32>) -> Vec<ReplicaExtent>;
    /// Asks an event loop for the space of all its replicas of partitions.
    GetSpace -> Vec<ReplicaSpace>;
    /// Asks an event loop for [`Coordinators::progress`](crate::groups::Coordinators::progress).
    GetGroupProgress {
        /// The coordinator.
        shard: GroupId,
        /// The last group of the previous page; none if no page is wanted.
        after: Option<String>,
    } -> (usize, Vec<GroupProgress>);
}

/// The records in one replica of a partition.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct ReplicaExtent {
    /// The shard.
    #[prost(uint32, tag = "1")]
    pub group: u32,
    /// Whether the replica leads, and has applied the entries of earlier terms.
    #[prost(bool, tag = "2")]
    pub is_leader: bool,
    /// The offset of the first record.
    #[prost(int64, tag = "3")]
    pub start_offset: i64,
    /// The offset of the next record.
    #[prost(int64, tag = "4")]
    pub end_offset: i64,
    /// The size of the record batches.
    #[prost(uint64, tag = "5")]
    pub bytes: u64,
}

/// The disk space of one replica of a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaSpace {
    /// The shard.
    pub group: GroupId,
    /// The size of the record batches.
    pub bytes: u64,
    /// Why compaction does not free it.
    pub trouble: Option<CompactionTrouble>,
}

/// How far a member is.
#[derive(prost::Message)]
pub struct MemberProgress {
    /// The member. An earlier version, which does not know the call, names none.
    #[prost(fixed64, optional, tag = "80")]
    node: Option<u64>,
    /// The commit index of its replica of root.
    #[prost(uint64, tag = "81")]
    pub root_index: u64,
    /// Its replicas of the partitions that it was asked about.
    #[prost(message, repeated, tag = "82")]
    pub extents: Vec<ReplicaExtent>,
}

calls! {
    /// Asks a member for its [`MemberProgress`].
    ReadProgress = 80 {
        #[prost(uint32, repeated, tag = "81")]
        groups: Vec<u32>,
    } -> MemberProgress;
}

/// Answers the calls of [`of_members`] from now on.
pub fn serve(node: &LocalNode, services: &mut CallTable) {
    let node = node.clone();
    services.add(move |call: ReadProgress| {
        let node = node.clone();
        async move { own(&node, call.groups).await }
    });
}

/// This node's replicas of some partitions, by their groups.
pub fn extents(
    node: &LocalNode,
    groups: Vec<u32>,
) -> BoxFuture<'_, Result<SortedMap<u32, ReplicaExtent>, Error>> {
    Box::pin(async move {
        let mut extents = SortedMap::new();
        for groups in groups.chunks(PARTITIONS_PER_CALL) {
            let found = node.call_loops(GetExtents(groups.to_vec())).await?;
            extents.extend(found.into_iter().flatten().map(|it| (it.group, it)));
        }
        Ok(extents)
    })
}

/// Asks each of some members about its own list of partitions. Members that do not answer soon are left out.
pub fn of_members(
    node: &LocalNode,
    asked: Vec<(Member, Vec<u32>)>,
) -> BoxFuture<'_, SortedMap<NodeId, MemberProgress>> {
    let ask = |(member, groups)| node.timeout(ANSWER_WITHIN, of_member(node, member, groups));
    let asking = join_all(Vec::from_iter(asked.into_iter().map(ask)));
    Box::pin(async move {
        let (answers, mut by_node) = (asking.await, SortedMap::new());
        by_node.extend(answers.into_iter().flatten().flatten());
        by_node
    })
}

pub(crate) fn register(calls: &mut CallTable) {
    calls.of::<CoordinatorHost>().on(
        |CoordinatorHost(coordinators), GetGroupProgress { shard, after }, _| {
            Some(coordinators.progress(shard, after.as_deref()))
        },
    );
    calls.of::<TopicHost>().on(|TopicHost(partitions), GetSpace, _| {
        let spaces = partitions.shards.iter().map(|(group, it)| ReplicaSpace {
            group,
            bytes: it.state.record_bytes(),
            trouble: it.state.compaction_trouble(),
        });
        Some(spaces.collect())
    });
    calls.of::<TopicHost>().on(|TopicHost(partitions), GetExtents(groups), _| {
        let extent = |group| {
            let replica = partitions.shards.get(GroupId(group))?;
            Some(ReplicaExtent {
                group,
                is_leader: replica.raft.is_leader() && replica.has_caught_up(),
                start_offset: replica.state.start_offset(),
                end_offset: replica.state.end_offset(),
                bytes: replica.state.record_bytes(),
            })
        };
        Some(groups.into_iter().filter_map(extent).collect())
    });
}

async fn of_member(
    node: &LocalNode,
    member: Member,
    groups: Vec<u32>,
) -> Option<(NodeId, MemberProgress)> {
    let progress = node.call_member(&member, &ReadProgress { groups }).await.ok()?;
    (progress.node == Some(member.node.0)).then_some((member.node, progress))
}

async fn own(node: &LocalNode, groups: Vec<u32>) -> Result<MemberProgress, Error> {
    let root_index = node.status().await?.commit_index;
    let extents = extents(node, groups).await?.into_values().collect();
    Ok(MemberProgress { node: Some(node.me().0), root_index, extents })
}
