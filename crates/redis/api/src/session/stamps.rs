//! Stamps a connection's messages and scripts just before they are sent. See [`quorate_redis::publish_order`].

use std::sync::atomic::Ordering;

use quorate_redis::publish_order::Stamp;

use super::state::Session;
use crate::operation::Keyed;

impl Session {
    /// A stamp that follows all earlier ones of this connection.
    pub(super) fn next_stamp(&self) -> Stamp {
        let hub = &self.service.hub;
        let sequence = hub.stamps.fetch_add(1, Ordering::Relaxed);
        Stamp { node: hub.name, connection: self.client.id, sequence }
    }

    /// Gives one stamp to commands that several shards may execute at the same time.
    pub(super) fn stamp_together(&self, commands: &mut [Keyed]) {
        let mut shared = None;
        for keyed in commands {
            keyed.command.for_each_stamp(&mut |stamp| {
                *stamp = Some(*shared.get_or_insert_with(|| self.next_stamp()));
            });
        }
    }

    /// Stamps a pipeline. Its messages are sent in order, but its scripts may run in parallel, or as one transaction.
    pub(super) fn stamp_pipeline(&self, commands: &mut [Keyed]) {
        if commands.iter().any(|keyed| keyed.command.has_call()) {
            return self.stamp_together(commands);
        }
        for keyed in commands {
            keyed.command.for_each_stamp(&mut |stamp| *stamp = Some(self.next_stamp()));
        }
    }
}
