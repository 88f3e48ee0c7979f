//! A connection's subscriptions, and how it tracks keys.

use std::sync::Arc;

use bytes::Bytes;
use quorate_core::{SortedSet, lock};
use quorate_redis::message::{Topic, TopicKind};

use super::changes::Change;
use super::hub::Hub;
use super::signed::Signed;
use crate::clients::Client;

/// What a connection subscribes to. That ends when this is dropped.
pub(crate) struct Subscriber {
    hub: Arc<Hub>,
    client: Arc<Client>,
    /// Channels and patterns. A client is told their number apart from that of its sharded channels.
    pub(crate) topics: SortedSet<Topic>,
    pub(crate) sharded: SortedSet<Topic>,
    pub(crate) tracking: Option<Box<Tracking>>,
    /// Begun by the requests that are being served, if they change subscriptions.
    pub(crate) change: Option<Change>,
    /// That of the requests before. It lasts until those that have arrived meanwhile are served.
    pub(crate) last_change: Option<Change>,
}

/// How a client tracks.
#[derive(Default)]
pub(crate) struct Tracking {
    pub(crate) options: Options,
    /// Whether `CLIENT CACHING` has made an exception for the next command or transaction.
    pub(crate) has_exception: bool,
    pub(crate) is_redirect_broken: bool,
    /// The keys that the open transaction, or the command that waits, is to read.
    pub(crate) keys: Vec<Bytes>,
    /// The same with the keys that are written, or not cached.
    pub(crate) named: Vec<Bytes>,
    /// Whether the client caches the reply to its last request.
    pub(crate) is_cached: bool,
    /// How many changes the node had seen before the requests that are being served.
    pub(crate) earlier_changes: u64,
    /// With `NOLOOP`.
    pub(crate) signed: Option<Arc<Signed>>,
}

#[derive(Default)]
pub(crate) struct Options {
    pub(crate) redirect: Option<u64>,
    pub(crate) broadcasts: bool,
    pub(crate) prefixes: Vec<Bytes>,
    pub(crate) opts_in: bool,
    pub(crate) opts_out: bool,
    pub(crate) no_loop: bool,
}

impl Subscriber {
    /// Whether other connections' messages cannot be waiting for this one.
    pub(crate) fn is_passive(&self) -> bool {
        self.change.is_none() && self.last_change.is_none()
    }

    pub(crate) fn new(hub: Arc<Hub>, client: Arc<Client>) -> Self {
        Subscriber {
            hub,
            client,
            topics: SortedSet::new(),
            sharded: SortedSet::new(),
            tracking: None,
            change: None,
            last_change: None,
        }
    }

    /// Whether the connection has a subscription or tracks keys.
    pub(crate) fn is_active(&self) -> bool {
        !self.topics.is_empty() || !self.sharded.is_empty() || self.tracking.is_some()
    }

    pub(crate) fn of_kind(&mut self, kind: TopicKind) -> &mut SortedSet<Topic> {
        if kind == TopicKind::ShardChannel { &mut self.sharded } else { &mut self.topics }
    }

    pub(crate) fn stop_tracking(&mut self) {
        if self.tracking.take().is_some() {
            lock(&self.hub.readers).remove(self.client.id);
            self.hub.unsubscribe(&self.client, &[Topic::CHANGES].into());
        }
    }

    /// Ends all subscriptions. Returns the version of the hub that is without them.
    pub(crate) fn leave(&mut self) -> u64 {
        self.stop_tracking();
        self.topics.append(&mut self.sharded);
        self.hub.unsubscribe(&self.client, &std::mem::take(&mut self.topics))
    }

    /// The same for `RESET`. Waits until publishers do not count the client any more.
    pub(crate) async fn reset(&mut self) {
        let topics = &self.topics | &self.sharded;
        let version = self.leave();
        self.client.inbox.clear();
        self.hub.await_end(version, &topics).await;
    }
}

impl Drop for Subscriber {
    fn drop(&mut self) {
        self.leave();
    }
}
