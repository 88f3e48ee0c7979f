//! The change of root's directory that creates the Redis keyspace.

use quorate_multiraft::directory::{Directory, REPLICAS, SHARDS_MAX, SLOT_KEYSPACE};
use quorate_root::error::Error;
use quorate_root::levels::{HASH_KEYSPACE, KEYSPACES, OWN_LOOPS, PLACEMENT};
use quorate_root::{Admitted, Root};

use crate::CreateSlots;

pub(crate) const TOO_EARLY: &str =
    "a Redis keyspace before all members run with --redis, which takes some seconds to be known";

impl CreateSlots {
    /// Proposes a directory with the first shards of the Redis keyspace, or refuses the call.
    pub(crate) fn admit(self, root: &Root) -> Admitted {
        let needed = if root.event_loops() > 1 { PLACEMENT } else { HASH_KEYSPACE };
        let refusal = if root.store().level() < needed {
            TOO_EARLY
        } else if !(1..=SHARDS_MAX).contains(&self.shards) {
            "so many shards; a keyspace begins with 1 to 1,024"
        } else if !root.directory().is_empty() {
            "a second Redis keyspace"
        } else {
            return root.plan(with_slots(root, self.shards, self.replicas));
        };
        root.refuse(Error::Unsupported(refusal))
    }
}

/// The next directory, with the Redis keyspace. `asked` is its replica count, or 0 for the default.
fn with_slots(root: &Root, shards: u32, asked: u32) -> Result<Directory, &'static str> {
    let level = root.store().level();
    let mut directory = root.with_health(root.directory()).with_event_loops(root.event_loops());
    // The shards of etcd's keyspace may have been first.
    if level >= PLACEMENT && directory.placement().is_none() {
        directory = directory.with_placement(if asked == 0 { REPLICAS } else { asked });
    }
    let shared = directory.placement().map_or(asked, |placement| placement.replicas);
    let replicas = if level >= KEYSPACES && asked > 0 { asked } else { shared };
    let mut next = directory.create_slots(shards, replicas, root.raft().committed_membership());
    if next.shards().iter().any(|shard| shard.nodes().len() == 0) {
        return Err("a new shard while no member can have it");
    }
    if replicas != shared {
        next = next.set_replicas(SLOT_KEYSPACE, replicas)?;
        next.version = directory.version + 1;
    }
    Ok(if level >= OWN_LOOPS { next.with_first_shards() } else { next })
}
