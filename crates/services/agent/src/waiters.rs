//! The queries that wait for a change, by their topics.

use std::sync::{Arc, Mutex};

use quorate_core::{SortedMap, lock};
use quorate_registry::topic::{Changed, Topic};
use tokio::sync::watch;

/// A topic is here while it has a waiter. The number counts them.
#[derive(Debug, Default)]
pub(crate) struct Waiters(Mutex<SortedMap<Topic, (watch::Sender<()>, usize)>>);

/// Waits for the changes of one topic.
#[derive(Debug)]
pub struct Waiter {
    waiters: Arc<Waiters>,
    topic: Topic,
    changes: watch::Receiver<()>,
}

impl Waiters {
    pub(crate) fn add(self: &Arc<Self>, topic: Topic) -> Waiter {
        let mut waiting = lock(&self.0);
        let (sender, count) = waiting.entry(topic.clone()).or_default();
        *count += 1;
        Waiter { waiters: self.clone(), topic, changes: sender.subscribe() }
    }

    pub(crate) fn wake(&self, changed: &Changed) {
        for (sender, _) in changed.among(&lock(&self.0)).into_values() {
            sender.send_replace(());
        }
    }
}

impl Waiter {
    /// Waits until the topic has changed since the waiter was made, or since this last returned. The future may be dropped.
    pub async fn changed(&mut self) {
        // The wait cannot fail, because the sender stays while it has a waiter.
        let _ = self.changes.changed().await;
    }
}

impl Drop for Waiter {
    fn drop(&mut self) {
        let mut waiting = lock(&self.waiters.0);
        if let Some((_, count)) = waiting.get_mut(&self.topic) {
            *count -= 1;
            if *count == 0 {
                waiting.remove(&self.topic);
            }
        }
    }
}
