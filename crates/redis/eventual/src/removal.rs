//! The check before a member's removal. Eventual keys have no leader to ask, so the members say what they have of them.

use std::sync::Mutex;

use quorate_core::{NodeId, lock};
use quorate_duties::LocalNode;
use quorate_members::LocalMember;
use quorate_members::removal_check::{Checking, RemovalCheck};
use quorate_members::vitals::Reports;
use quorate_multiraft::directory::Directory;
use quorate_multiraft::health::{Health, KeyspaceHealth};
use quorate_root::error::Error;

use crate::ring_health::assess_ring;
use crate::{PrefixDirectory, RingHealth, RingMemory};

/// Refuses to remove a member that may have the last copy of an eventual key.
#[derive(Debug)]
pub struct RingRemovalCheck;

impl RemovalCheck for RingRemovalCheck {
    fn check_unsharded<'a>(
        &self,
        local: &'a LocalMember,
        member: NodeId,
        may_lose_keys: bool,
    ) -> Checking<'a> {
        Box::pin(async move {
            let LocalMember { node, vitals, .. } = local;
            if node.cluster(false).await?.directory.eventual().is_none() {
                return Ok(());
            }
            node.members(true).await?;
            let known = node.cluster(false).await?;
            let Some(keys) = known.directory.eventual() else { return Ok(()) };
            let reports = vitals.ask_members().await.ok_or(Error::NoLeader)?;
            with_ring_memory(node, |memory| {
                keys.check_removal(member, may_lose_keys, &known.members, &reports, memory)
                    .map_err(Error::Refused)
            })
        })
    }

    fn assess_unsharded(&self, directory: &Directory, reports: &Reports) -> Option<KeyspaceHealth> {
        assess_ring(directory, reports)
    }

    fn note_health(&self, node: &LocalNode, directory: &Directory, health: &Health) {
        if let Some(keys) = directory.eventual() {
            with_ring_memory(node, |memory| memory.note_health(keys, health));
        }
    }
}

/// Reads or changes what a node has seen of the ring since its start.
pub(crate) fn with_ring_memory<T>(node: &LocalNode, act: impl FnOnce(&mut RingMemory) -> T) -> T {
    act(&mut lock(&node.state::<Mutex<RingMemory>>()))
}
