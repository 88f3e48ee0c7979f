//! Feature levels in the Redis keyspace: which commands a leader may propose, and when its store gets new rules.
//!
//! Nodes learn of the cluster's level at different times. So new rules begin at an entry in each shard's own log.

use quorate_core::{GroupId, Input, Out};
use quorate_engine::Engine;
use quorate_raft as raft;
use quorate_redis::{Command, StoreLevel};

use super::requests::Origin;
use super::{Slots, machine};
use crate::effects::Shared;
use crate::node::Node;

impl<E: Engine> Slots<E> {
    /// The cluster's level, as far as this node knows.
    pub(super) fn store_level(&self) -> StoreLevel {
        StoreLevel::of_cluster(self.level.0.into())
    }

    /// The highest level that all members are known to have; none if a command needs a higher one.
    pub(super) fn level_for(
        &self,
        group: GroupId,
        origin: Origin,
        command: &Command,
    ) -> Option<StoreLevel> {
        let known = self.store_level().max(self.replicas.get(&group)?.store().rules());
        let needed = command.level();
        // A peer has checked its request against the cluster's level, which it may have learned first.
        (needed <= known || matches!(origin, Origin::Peer { .. })).then_some(known.max(needed))
    }

    /// Proposes the rules of a level ahead of a request, unless the store has them. A repeated entry does nothing.
    pub(super) fn raise_store(
        &mut self,
        group: GroupId,
        level: StoreLevel,
        is_read: bool,
        shared: &mut Shared,
        out: &mut Out<'_, Node<E>>,
    ) {
        let Some(replica) = self.replicas.get(&group) else { return };
        let raise = Command::RaiseLevel(level);
        if replica.store().rules() >= level || raise.level() > level {
            return;
        }
        // Reads must not fill the log while the first proposal is in flight.
        if is_read && replica.own.scripts.last_write.is_some_and(|id| self.requests.is_served(id)) {
            return;
        }
        let id = self.serve_for(group, Origin::Removal);
        let request = raft::Request::Propose(machine::entry(self.now, &raise));
        self.step(group, Input::Ask { id, request }, shared, out);
    }
}
