//! Log lines about the shards of the Redis keyspace: splits, merges, and replicas that come and go.

use quorate_core::{GroupId, NodeId, SortedMap};
use quorate_duties::service::Member;
use quorate_redis_duties::ShardStatus;
use tracing::info;

/// The most lines for one look. Further changes are only counted.
const LINES_MAX: usize = 16;

/// Remembers the shards from one look to the next.
#[derive(Debug, Default)]
pub(crate) struct ShardLog {
    known: SortedMap<GroupId, ShardStatus>,
}

impl ShardLog {
    /// Logs what has changed since the last call.
    pub(crate) fn tell(&mut self, shards: &[ShardStatus], members: &[Member]) {
        let name = |node: NodeId| {
            let member = members.iter().find(|member| member.node == node);
            member.map_or_else(|| node.to_string(), |member| member.info.name.clone())
        };
        let changes = self.changes(shards, name);
        for (shard, change) in changes.iter().take(LINES_MAX) {
            info!(shard = shard.0, change, "a shard changes");
        }
        if changes.len() > LINES_MAX {
            info!(
                shards = changes.len() - LINES_MAX,
                "more shards change; see quorate shards list"
            );
        }
    }

    fn changes(
        &mut self,
        shards: &[ShardStatus],
        name: impl Fn(NodeId) -> String,
    ) -> Vec<(GroupId, String)> {
        let now = shards.iter().map(|shard| (shard.group, shard.clone())).collect();
        let before = std::mem::replace(&mut self.known, now);
        let change = |now: &ShardStatus| {
            let change = match before.get(&now.group) {
                Some(before) => describe(before, now, &name)?,
                None => {
                    let old =
                        before.values().find(|it| it.slots == now.slots && it.is_being_split)?;
                    format!("it takes the place of shard {}", old.group.0)
                }
            };
            Some((now.group, change))
        };
        shards.iter().filter_map(change).collect()
    }
}

fn describe(
    before: &ShardStatus,
    now: &ShardStatus,
    name: &impl Fn(NodeId) -> String,
) -> Option<String> {
    let only_in = |these: &ShardStatus, those: &ShardStatus| {
        let nodes = these.nodes.iter().filter(|node| !those.nodes.contains(node));
        nodes.map(|node| name(*node)).collect::<Vec<_>>().join(", ")
    };
    let (comes, goes) = (only_in(now, before), only_in(before, now));
    Some(match (comes.is_empty(), goes.is_empty()) {
        (false, false) => format!("a replica moves from {goes} to {comes}"),
        (false, true) => format!("a replica is added at {comes}"),
        (true, false) => format!("the replica at {goes} is removed"),
        _ if now.slots.last < before.slots.last => {
            format!("it is split, and keeps the slots {} to {}", now.slots.first, now.slots.last)
        }
        _ if now.slots.last > before.slots.last => {
            format!("it has merged, and has the slots {} to {}", now.slots.first, now.slots.last)
        }
        _ if before.is_moving && !now.is_moving => "its replicas are in place".into(),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use quorate_redis::{Slot, SlotRange};

    use super::*;

    fn shard(nodes: &[u64], last: u16, is_moving: bool) -> ShardStatus {
        let slots = Slot::new(last).and_then(|last| SlotRange::new(Slot::FIRST, last));
        ShardStatus {
            group: GroupId(1024),
            slots: slots.expect("they are slots"),
            leader: None,
            nodes: nodes.iter().copied().map(NodeId).collect(),
            keys: 0,
            bytes: 0,
            commands: 0,
            load: 0,
            is_split_off_automatically: false,
            changes: None,
            backlogs: Vec::new(),
            is_being_split: false,
            is_being_merged: false,
            is_moving,
            leaving: Vec::new(),
            is_catching_up: false,
            is_pinned: false,
            preferred_leader: None,
        }
    }

    #[test]
    fn each_change_is_told_once() {
        let mut log = ShardLog::default();
        for (shard, expected) in [
            (shard(&[1, 2], 99, false), ""),
            (shard(&[1, 3], 99, true), "a replica moves from n2 to n3"),
            (shard(&[1, 3], 99, true), ""),
            (shard(&[1, 3], 99, false), "its replicas are in place"),
            (shard(&[1, 3], 49, false), "it is split, and keeps the slots 0 to 49"),
            (shard(&[1, 3, 4], 49, true), "a replica is added at n4"),
            (shard(&[3, 4], 49, true), "the replica at n1 is removed"),
        ] {
            let changes = log.changes(&[shard], |node| format!("n{}", node.0));
            let said: String = changes.into_iter().map(|(_, change)| change).collect();
            assert_eq!(said, expected);
        }
    }
}
