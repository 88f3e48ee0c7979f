//! The Redis keyspace's part in the duties of a member.

use futures_util::future::try_join_all;
use quorate_core::NodeId;
use quorate_duties::LocalNode;
use quorate_members::quotas::KeyspaceQuota;
use quorate_members::removal_check::{Checking, RemovalCheck};
use quorate_multiraft::directory::{Kind, SLOT_KEYSPACE};
use quorate_redis::Command;

use crate::SlotsClient;

/// Reads a member's Redis shards before its removal.
#[derive(Debug)]
pub struct SlotsRemovalCheck;

impl RemovalCheck for SlotsRemovalCheck {
    fn read_shards<'a>(&self, node: &'a LocalNode, member: NodeId) -> Checking<'a> {
        Box::pin(async move {
            let (client, mut reads) = (SlotsClient(node), Vec::new());
            for shard in client.shards().await? {
                if shard.nodes.contains(&member) || shard.leaving.contains(&member) {
                    let slot = shard.slots.first;
                    reads.push(client.command(slot, Command::Count { from: slot, upto: slot }));
                }
            }
            try_join_all(reads).await.map(drop)
        })
    }
}

/// The quota of the Redis keyspace.
pub fn quota(bytes: Option<u64>) -> KeyspaceQuota {
    let (flag, remedy) = ("--redis-quota-bytes", "Delete keys");
    KeyspaceQuota { keyspace: SLOT_KEYSPACE, kind: Kind::SLOTS, flag, bytes, remedy }
}
