//! One peer port for several event loops.
//!
//! Each loop dials its peers itself, and names its number in its greeting. The first loop accepts all connections, and hands each
//! one to the thread of the loop that it names.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::runtime;
use tokio::sync::mpsc::Sender;
use tokio::sync::{Semaphore, watch};

use super::PeerEvent;
use super::incoming::CALLS_MAX;
use super::routes::Routes;
use crate::Identity;

/// What the event loops of a process share to talk to their peers. It is given to
/// [`Driver::start_beside`](crate::Driver::start_beside).
pub struct PeerPort<M> {
    pub(crate) identity: Arc<Identity>,
    pub(crate) hang_up_after: Duration,
    pub(crate) routes: Routes,
    /// A permit for each connection of a peer.
    pub(crate) calls: Arc<Semaphore>,
    /// By the number of the loop.
    inboxes: watch::Sender<BTreeMap<u32, Inbox<M>>>,
}

/// Where the connections to one event loop go.
pub(crate) struct Inbox<M> {
    pub(crate) events: Sender<PeerEvent<M>>,
    pub(crate) thread: runtime::Handle,
}

impl<M> PeerPort<M> {
    pub(crate) fn new(identity: Identity, hang_up_after: Duration, routes: Routes) -> Self {
        let calls = Arc::new(Semaphore::new(0));
        let inboxes = watch::Sender::new(BTreeMap::new());
        PeerPort { identity: Arc::new(identity), hang_up_after, routes, calls, inboxes }
    }

    /// Takes connections for a loop that runs on the current thread.
    pub(crate) fn open(&self, event_loop: u32, events: Sender<PeerEvent<M>>) {
        self.calls.add_permits(CALLS_MAX);
        let inbox = Inbox { events, thread: runtime::Handle::current() };
        self.inboxes.send_modify(|inboxes| {
            inboxes.insert(event_loop, inbox);
        });
    }

    /// Waits until a loop has started. A peer may start its own earlier.
    pub(crate) async fn inbox(&self, event_loop: u32) -> Option<Inbox<M>> {
        let mut inboxes = self.inboxes.subscribe();
        let inboxes = inboxes.wait_for(|inboxes| inboxes.contains_key(&event_loop)).await.ok()?;
        let Inbox { events, thread } = inboxes.get(&event_loop)?;
        Some(Inbox { events: events.clone(), thread: thread.clone() })
    }
}

impl<M> Clone for PeerPort<M> {
    fn clone(&self) -> Self {
        PeerPort {
            identity: self.identity.clone(),
            hang_up_after: self.hang_up_after,
            routes: self.routes.clone(),
            calls: self.calls.clone(),
            inboxes: self.inboxes.clone(),
        }
    }
}
