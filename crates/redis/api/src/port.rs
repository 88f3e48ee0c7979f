//! The two ports, and which keys a command may combine on each.

use quorate_redis::{Command, Slot};

use crate::answer::CROSS_SLOT;
use crate::keyspace::{Keyspace, Topology};
use crate::operation::Keyed;
use crate::resp::value::ErrorText;

/// What a port is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Port {
    /// Takes any command and has the right shard carry it out.
    Any,
    /// Sends clients to the node that leads a key's shard, as Redis Cluster does.
    Cluster,
}

impl Port {
    /// Refuses commands whose keys one atomic step cannot combine.
    pub(crate) fn check_together<'a>(
        self,
        commands: impl IntoIterator<Item = &'a Command>,
    ) -> Result<(), ErrorText> {
        if is_in_one_slot(commands) { Ok(()) } else { Err(CROSS_SLOT) }
    }

    /// Refuses a command whose keys are in several slots, unless it may be split, and sends a cluster client to the right node.
    pub(crate) fn check(self, keyspace: &dyn Keyspace, keyed: &Keyed) -> Result<(), ErrorText> {
        let is_cluster = self == Port::Cluster;
        let mut keys = 0;
        keyed.command.for_each_key(&mut |_| keys += 1);
        if keys > 1 && (is_cluster || !keyed.is_split) && !is_in_one_slot([&keyed.command]) {
            return Err(CROSS_SLOT);
        }
        match is_cluster.then(|| keyed.command.slot()).flatten() {
            Some(slot) => redirect(&keyspace.topology(), slot).map_or(Ok(()), Err),
            None => Ok(()),
        }
    }
}

/// Whether all keys of some commands are in one slot.
fn is_in_one_slot<'a>(commands: impl IntoIterator<Item = &'a Command>) -> bool {
    let (mut first, mut is_one) = (None, true);
    for command in commands {
        command.for_each_slot(&mut |slot| is_one &= *first.get_or_insert(slot) == slot);
    }
    is_one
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
