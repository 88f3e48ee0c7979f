//! Counts the changes of Redis keys in the whole cluster since a node's last RDB file.
//!
//! Each replica counts the changes that it applies, in memory. A node asks its peers only if it lacks a replica of some shard, or
//! if there are eventual keys, whose writes are counted by the node that takes them. No shard wakes up for this.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use quorate_core::{NodeId, SortedMap};
use quorate_duties::table::CallTable;
use quorate_duties::{LocalNode, calls};

use crate::{ExportCut, ShardStatus, SlotsClient};

const ANSWER_WITHIN: Duration = Duration::from_millis(500);
/// Stands for a node's writes of eventual keys, in the place of a shard's number.
const EVENTUAL: u32 = u32::MAX;

/// The writes of eventual keys that this node has taken.
#[derive(Debug, Default)]
pub struct EventualWrites(AtomicU64);

/// The counters of the members at one time.
#[derive(Clone, Debug, Default)]
pub struct ChangeCounts {
    /// By shard and member.
    counts: SortedMap<(u32, NodeId), u64>,
    /// Whether no member has told the count of some shard.
    pub is_partial: bool,
}

calls! {
    /// Asks a member for its counters of changes.
    CountChanges = 255 {} -> MemberCounts;
}

#[derive(prost::Message)]
struct MemberCounts {
    #[prost(uint32, repeated, tag = "255")]
    groups: Vec<u32>,
    #[prost(uint64, repeated, tag = "256")]
    counts: Vec<u64>,
}

impl EventualWrites {
    /// The counter of a node.
    pub fn of(node: &LocalNode) -> Arc<Self> {
        node.state()
    }

    /// Counts a write that has ended.
    pub fn add(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

impl ChangeCounts {
    /// Tells the other members this node's counters from now on.
    pub fn serve(node: &LocalNode, services: &mut CallTable) {
        let node = node.clone();
        services.add(move |_: CountChanges| {
            let node = node.clone();
            async move { Ok(own_counts(&node, &SlotsClient(&node).shards().await?)) }
        });
    }

    /// Reads the counters. A member that does not answer soon is left out.
    pub async fn read(node: &LocalNode, has_eventual_keys: bool) -> Self {
        let shards = SlotsClient(node).shards().await.unwrap_or_default();
        let own = own_counts(node, &shards);
        let mut all = ChangeCounts::default();
        all.add(node.me(), &own, &[]);
        if has_eventual_keys || shards.iter().any(|shard| shard.changes.is_none()) {
            let members = node.members(false).await.map(|it| it.members).unwrap_or_default();
            let (call, mut calls, mut peers) = (CountChanges {}, vec![], vec![]);
            for member in members.iter().filter(|member| member.node != node.me()) {
                peers.push(member.node);
                calls.push(node.timeout(ANSWER_WITHIN, node.call_member(member, &call)));
            }
            for (peer, answer) in peers.into_iter().zip(join_all(calls).await) {
                if let Some(Ok(counts)) = answer {
                    all.add(peer, &counts, &own.groups);
                }
            }
        }
        let is_counted = |it: &ShardStatus| all.counts.keys().any(|key| key.0 == it.group.0);
        all.is_partial = !shards.iter().all(is_counted);
        all
    }

    /// Takes the exact counts of this node's replicas from a cut that followed the reading.
    pub fn advance_to(&mut self, cut: &ExportCut, me: NodeId) {
        self.counts
            .extend(cut.shards.iter().filter_map(|it| Some(((it.group.0, me), it.changes?))));
    }

    /// How many changes there were since an earlier reading. For each shard, the replica that has seen most of them counts.
    pub fn since(&self, earlier: &ChangeCounts) -> u64 {
        let mut by_shard = SortedMap::<u32, u64>::new();
        for (key, count) in &self.counts {
            // A counter that has fallen began again with its process or its replica.
            let new = earlier.counts.get(key).and_then(|it| count.checked_sub(*it));
            let (new, most) = (new.unwrap_or(*count), by_shard.entry(key.0).or_default());
            *most = if key.0 == EVENTUAL { most.saturating_add(new) } else { new.max(*most) };
        }
        by_shard.into_values().fold(0, u64::saturating_add)
    }

    fn add(&mut self, member: NodeId, told: &MemberCounts, known: &[u32]) {
        for (group, count) in told.groups.iter().zip(&told.counts) {
            if *group == EVENTUAL || !known.contains(group) {
                self.counts.insert((*group, member), *count);
            }
        }
    }
}

fn own_counts(node: &LocalNode, shards: &[ShardStatus]) -> MemberCounts {
    let eventual = (EVENTUAL, EventualWrites::of(node).0.load(Ordering::Relaxed));
    let counts = shards.iter().filter_map(|shard| Some((shard.group.0, shard.changes?)));
    let (groups, counts) = counts.chain([eventual]).unzip();
    MemberCounts { groups, counts }
}
