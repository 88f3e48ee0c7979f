//! Feature levels in the Redis keyspace: which commands a leader may propose, and when its store gets new rules.
//!
//! Nodes learn of the cluster's level at different times. So new rules begin at an entry in each shard's own log.

use quorate_core::GroupId;
use quorate_multiraft::router::Origin;
use quorate_multiraft::{Context, Host};
use quorate_redis::{Command, StoreLevel};

use crate::Slots;
use crate::requests::{BACKGROUND, Purpose};

/// The level from which on all leaders know the shared polls and the proxies of blocked clients.
const SHARED_WAITS: u64 = 17;
/// The level from which on the registry remembers the scripts of `EVAL`.
const REMEMBERED_SCRIPTS: u64 = 19;

impl Slots {
    /// The highest level that all members are known to have; none if a command needs a higher one.
    pub(crate) fn level_for(
        &self,
        group: GroupId,
        origin: Origin<Purpose>,
        command: &Command,
        host: &Host,
    ) -> Option<StoreLevel> {
        let known = store_level(host).max(self.shards.get(group)?.state.store.rules());
        let needed = command.level();
        // The sender has checked its request against the cluster's level, which it may have learned first.
        (needed <= known || matches!(origin, Origin::Router(_))).then_some(known.max(needed))
    }

    /// Proposes the rules of a level ahead of a request, unless the store has them. A repeated entry does nothing.
    pub(crate) fn raise_store(
        &mut self,
        group: GroupId,
        level: StoreLevel,
        is_read: bool,
        cx: &mut Context<'_>,
    ) {
        let Some(replica) = self.shards.get(group) else { return };
        let raise = Command::RaiseLevel(level);
        if replica.state.store.rules() >= level || raise.level() > level || self.config.is_standby {
            return;
        }
        // Reads must not fill the log while the first proposal is in flight.
        if is_read && replica.state.scripts.last_write.is_some_and(|id| self.is_in_flight(id)) {
            return;
        }
        let id = self.shards.accept(group, BACKGROUND);
        self.propose_command(group, id, &raise, cx);
    }
}

pub(crate) fn has_shared_waits(host: &Host) -> bool {
    u64::from(host.root().level) >= SHARED_WAITS
}

pub(crate) fn remembers_scripts(host: &Host) -> bool {
    u64::from(host.root().level) >= REMEMBERED_SCRIPTS
}

/// The cluster's level, as far as this node knows.
pub(crate) fn store_level(host: &Host) -> StoreLevel {
    StoreLevel::of_cluster(host.root().level.into())
}
