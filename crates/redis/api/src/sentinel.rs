//! The node that Sentinel clients take for the primary, and the message that tells them of another.
//!
//! Any node takes any command. But clients ask several Sentinels, and compare what each says with the node that they use. So all
//! nodes name the same one: the leader of the first slot's shard. A majority has elected it, and a node that is stopped hands
//! it over first.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use quorate_core::lock;
use quorate_redis::Slot;
use quorate_redis::message::Publication;

use crate::keyspace::{Member, Topology};
use crate::service::Service;

const SWITCH_CHANNEL: &[u8] = b"+switch-master";

/// What a node remembers as a Sentinel.
#[derive(Debug, Default)]
pub(crate) struct Sentinel {
    /// The primary in the last topology that had one.
    primary: Mutex<Option<Member>>,
    /// Whether a client has sent `SENTINEL`. Until then no pattern gets the message: it is of no use to other applications.
    pub(crate) was_asked: AtomicBool,
}

/// The primary in a topology.
pub(crate) fn primary(topology: &Topology) -> Option<&Member> {
    topology.member(topology.shard_of(Slot::FIRST)?.leader?)
}

impl Service {
    /// Tells this node's Sentinel clients if the keyspace's topology has another primary than at the last call.
    pub fn announce_primary(&self) {
        let topology = self.keyspace.topology();
        let Some(new) = primary(&topology) else { return };
        let old = lock(&self.sentinel.primary).replace(new.clone());
        let Some(old) = old.filter(|old| old != new) else { return };
        for name in &self.settings.startup.sentinel_names {
            let payload = format!("{name} {} {} {} {}", old.host, old.port, new.host, new.port);
            let channel = Bytes::from_static(SWITCH_CHANNEL);
            let message =
                Publication { channel, payload: payload.into(), is_sharded: false, stamp: None };
            self.hub.publish_here(&message, self.sentinel.was_asked.load(Ordering::Relaxed));
        }
    }
}
