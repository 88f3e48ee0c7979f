//! Changes of the directory, as entries of root's log.

use bytes::Bytes;
use quorate_core::{GroupId, NodeId};
use quorate_engine::Engine;
use quorate_kv::ledger::{LedgerCommand, Route};
use quorate_kv::request::{Command, SetDirectoryRequest};
use quorate_kv::wire;
use quorate_multiraft::ROOT;
use quorate_multiraft::directory::{Directory, PlacementChange, REPLICAS, SHARDS_MAX, ShardEntry};

use crate::error::Error;
use crate::levels::{HASH_KEYSPACE, PLACEMENT};
use crate::{Admitted, Root};

impl<E: Engine> Root<E> {
    /// The directory that this replica has.
    pub fn directory(&self) -> Directory {
        Directory::read(self.replica.state.store.directory().clone()).unwrap_or_default()
    }

    /// Proposes a directory with the first shards of the Redis keyspace.
    pub fn create_hash_keyspace(&self, shards: u32, replicas: u32) -> Admitted {
        let needed = if self.config.event_loops > 1 { PLACEMENT } else { HASH_KEYSPACE };
        let refusal = if self.replica.state.store.level() < needed {
            "a hash keyspace before all members run with --redis, which takes some seconds to be known"
        } else if !(1..=SHARDS_MAX).contains(&shards) {
            "so many shards; a keyspace begins with 1 to 1,024"
        } else if !self.directory().is_empty() {
            "a second hash keyspace"
        } else {
            let members = self.replica.raft.committed_membership();
            let is_placed = self.replica.state.store.level() >= PLACEMENT;
            let directory = self.directory().with_event_loops(self.config.event_loops);
            // The shards of etcd's keyspace may have been first.
            let chosen = directory.placement().map(|placement| placement.replicas);
            let replicas =
                chosen.unwrap_or(if is_placed && replicas == 0 { REPLICAS } else { replicas });
            let mut directory = directory.create_slots(shards, replicas, members);
            if is_placed && chosen.is_none() {
                directory = directory.with_placement(replicas);
            }
            return self.plan(Ok(directory));
        };
        self.refuse(Error::Unsupported(refusal))
    }

    /// Proposes a move by hand.
    pub fn move_replica(&self, group: GroupId, from: NodeId, to: NodeId) -> Admitted {
        if !self.replica.raft.committed_membership().is_voter(to) {
            return self.plan(Err("a move to a node that is no voter; see quorate member list"));
        }
        self.plan(self.directory().plan_move(group, from, to))
    }

    /// Proposes an operator's change of placement.
    pub fn change_placement(&self, change: PlacementChange) -> Admitted {
        self.plan(
            self.directory().change_placement(change, self.replica.raft.committed_membership()),
        )
    }

    /// Proposes the next directory, or says what is refused.
    pub fn plan(&self, next: Result<Directory, &'static str>) -> Admitted {
        match next {
            Ok(next) => Admitted::Propose(directory_entry(&next)),
            Err(refusal) => self.refuse(Error::Unsupported(refusal)),
        }
    }
}

/// The entry for the next directory. Once etcd's keys are in shards, it also tells the ledger which of them are live.
pub fn directory_entry(next: &Directory) -> Bytes {
    let (version, directory) = (next.version, next.to_bytes());
    if next.ranges().is_empty() {
        return wire::encode(&Command::SetDirectory(SetDirectoryRequest { version, directory }));
    }
    let groups = |shards: &[ShardEntry]| shards.iter().map(|shard| shard.group().0).collect();
    wire::encode(&Command::Ledger(LedgerCommand::Route(Route {
        version,
        directory,
        live: groups(next.ranges()),
        retired: groups(next.retired()),
        keeps_keys: next.ranges().iter().any(|shard| shard.parent() == Some(ROOT)),
    })))
}
