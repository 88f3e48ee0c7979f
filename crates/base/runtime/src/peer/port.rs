//! One peer port for several event loops.
//!
//! Each loop dials its peers itself, and names its number in its greeting. The first loop accepts all connections, and hands each
//! one to the thread of the loop that it names. If this node has no such loop, another loop reads the connection.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use quorate_core::SortedMap;
use tokio::runtime;
use tokio::sync::mpsc::Sender;
use tokio::sync::{Semaphore, SetOnce, watch};

use super::PeerEvent;
use super::incoming::CALLS_MAX;
use super::routes::Routes;
use crate::Identity;

/// No peer has more event loops.
const LOOPS_MAX: u32 = 17;

/// What the event loops of a process share to talk to their peers. It is given to
/// [`Driver::start_beside`](crate::Driver::start_beside).
pub struct PeerPort<M> {
    pub(crate) identity: Arc<Identity>,
    pub(crate) hang_up_after: Duration,
    pub(crate) routes: Routes,
    /// A permit for each connection of a peer.
    pub(crate) calls: Arc<Semaphore>,
    /// By the number of the loop.
    inboxes: watch::Sender<SortedMap<u32, Inbox<M>>>,
    /// How many loops this node has, also if they do not run yet.
    loops: Arc<SetOnce<u32>>,
    /// The most loops of this node or of a peer. `calls` has permits for so many.
    permitted_loops: Arc<AtomicU32>,
}

/// Where the connections to one event loop go.
pub(crate) struct Inbox<M> {
    pub(crate) events: Sender<PeerEvent<M>>,
    pub(crate) thread: runtime::Handle,
}

impl<M> PeerPort<M> {
    pub(crate) fn new(identity: Identity, hang_up_after: Duration, routes: Routes) -> Self {
        let calls = Arc::new(Semaphore::new(0));
        let inboxes = watch::Sender::new(SortedMap::new());
        PeerPort {
            identity: Arc::new(identity),
            hang_up_after,
            routes,
            calls,
            inboxes,
            loops: Arc::default(),
            permitted_loops: Arc::default(),
        }
    }

    /// Takes connections for a loop that runs on the current thread.
    pub(crate) fn open(&self, event_loop: u32, events: Sender<PeerEvent<M>>) {
        self.permit(event_loop);
        let inbox = Inbox { events, thread: runtime::Handle::current() };
        self.inboxes.send_modify(|inboxes| {
            inboxes.insert(event_loop, inbox);
        });
    }

    /// Notes the number of this node's loops, unless it is known.
    pub(crate) fn note_loops(&self, loops: impl FnOnce() -> Option<u32>) {
        if !self.loops.initialized()
            && let Some(loops) = loops()
        {
            self.loops.set(loops).ok();
        }
    }

    /// Waits until the loop has started that reads a connection from this loop of a peer. A peer may start its own earlier.
    pub(crate) async fn inbox(&self, of_peer: u32) -> Option<Inbox<M>> {
        let substitute = async {
            let loops = *self.loops.wait().await;
            self.permit(of_peer);
            self.started(reader_of(of_peer, loops)).await
        };
        tokio::select! {
            biased;
            inbox = self.started(of_peer) => inbox,
            inbox = substitute => inbox,
        }
    }

    /// Allows the connections of all loops up to this one.
    fn permit(&self, event_loop: u32) {
        let loops = event_loop.saturating_add(1).min(LOOPS_MAX);
        let before = self.permitted_loops.fetch_max(loops, Ordering::Relaxed);
        self.calls.add_permits(CALLS_MAX * loops.saturating_sub(before) as usize);
    }

    async fn started(&self, event_loop: u32) -> Option<Inbox<M>> {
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
            loops: self.loops.clone(),
            permitted_loops: self.permitted_loops.clone(),
        }
    }
}

/// Which of so many loops reads a peer's loop. The first loop reads other loops only if it is alone.
fn reader_of(of_peer: u32, loops: u32) -> u32 {
    if of_peer == 0 || loops < 2 { 0 } else { 1 + (of_peer - 1) % (loops - 1) }
}
