//! Waits until this node has the invalidations of all writes that a client can have seen.
//!
//! Each link asks its shard for a complete delivery. The clients that ask meanwhile share the link's next request.

use quorate_core::SortedMap;
use quorate_redis::Slot;
use tokio::sync::watch;

/// The catch-ups of a node, which are numbered from 1.
#[derive(Default)]
pub(crate) struct CatchUps {
    /// The number of the latest one.
    asked: watch::Sender<u64>,
    /// The latest one that each link has finished, by the link's first slot.
    finished: watch::Sender<SortedMap<Slot, u64>>,
}

impl CatchUps {
    /// Asks all links to catch up, and returns the number of that catch-up.
    pub(crate) fn begin(&self) -> u64 {
        self.asked.send_modify(|asked| *asked += 1);
        *self.asked.borrow()
    }

    pub(crate) async fn await_finished(&self, number: u64) {
        let mut finished = self.finished.subscribe();
        drop(finished.wait_for(|links| links.values().all(|it| *it >= number)).await);
    }

    /// Tells a link of the catch-ups that clients ask for.
    pub(crate) fn asked(&self) -> watch::Receiver<u64> {
        self.asked.subscribe()
    }

    /// Notes how far a link has caught up; 0 when it starts.
    pub(crate) fn finish(&self, link: Slot, number: u64) {
        self.finished.send_modify(|links| links.extend([(link, number)]));
    }

    /// Stops waiting for a link that has ended.
    pub(crate) fn forget(&self, link: Slot) {
        self.finished.send_modify(|links| _ = links.remove(&link));
    }

    /// Stops waiting for the links that have not finished a catch-up, until they finish one.
    pub(crate) fn give_up(&self, number: u64) {
        self.finished.send_modify(|links| links.retain(|_, finished| *finished >= number));
    }
}
