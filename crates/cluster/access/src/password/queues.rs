//! A first-in, first-out queue for each key, which exists only while a task is in it.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::{Arc, Mutex, Weak};

use quorate_core::lock;
use tokio::sync::{Mutex as Queue, OwnedMutexGuard};

#[derive(Default)]
pub(super) struct Queues<K>(Mutex<HashMap<K, Weak<Queue<()>>>>);

impl<K: Eq + Hash> Queues<K> {
    /// Waits until the earlier tasks with this key have dropped their guards.
    pub(super) async fn enter(&self, key: K) -> OwnedMutexGuard<()> {
        self.queue(key).lock_owned().await
    }

    fn queue(&self, key: K) -> Arc<Queue<()>> {
        let mut queues = lock(&self.0);
        if queues.len() == queues.capacity() {
            queues.retain(|_, queue| queue.strong_count() > 0);
        }
        let known = queues.entry(key).or_default();
        let queue = known.upgrade().unwrap_or_default();
        *known = Arc::downgrade(&queue);
        queue
    }
}

impl<K> std::fmt::Debug for Queues<K> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Queues").finish_non_exhaustive()
    }
}
