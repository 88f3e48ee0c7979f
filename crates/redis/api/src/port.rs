//! The two ports, and which keys a command may combine on each.

use quorate_redis::script::Scope;
use quorate_redis::{Command, Slot};

use crate::answer::CROSS_SLOT;
use crate::keyspace::{Keyspace, Topology};
use crate::operation::Keyed;
use crate::parse::sort;
use crate::resp::value::ErrorText;

/// What a port is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Port {
    /// Behaves as one Redis server, however many shards there are.
    Any,
    /// Sends clients to the node that leads a key's shard, as Redis Cluster does.
    Cluster,
}

impl Port {
    /// The keys that a script may use.
    pub(crate) fn scope(self) -> Scope {
        match self {
            Port::Any => Scope::Shard,
            Port::Cluster => Scope::Slot,
        }
    }

    /// Refuses a command or transaction with keys of several slots, where Redis Cluster's rules hold.
    pub(crate) fn check_together(self, command: &Command) -> Result<(), ErrorText> {
        if self == Port::Any || command.is_in_one_slot() { Ok(()) } else { Err(CROSS_SLOT.into()) }
    }

    /// The same for a single command. Also sends a cluster client to the right node.
    pub(crate) fn check(self, keyspace: &dyn Keyspace, keyed: &Keyed) -> Result<(), ErrorText> {
        if self == Port::Any {
            return Ok(());
        }
        self.check_together(&keyed.command)?;
        sort::check_patterns(&keyed.command)?;
        keyed
            .command
            .slot()
            .and_then(|slot| redirect(&keyspace.topology(), slot))
            .map_or(Ok(()), Err)
    }
}

/// Where a cluster client finds a slot, unless that is here.
fn redirect(topology: &Topology, slot: Slot) -> Option<ErrorText> {
    let leader = topology.shard_of(slot).and_then(|shard| shard.leader);
    match leader.and_then(|leader| topology.member(leader)) {
        Some(member) if member.id == topology.me() => None,
        Some(member) => {
            Some(format!("MOVED {slot} {}:{}", member.host, member.cluster_port).into())
        }
        None => Some("CLUSTERDOWN Hash slot not served".into()),
    }
}
