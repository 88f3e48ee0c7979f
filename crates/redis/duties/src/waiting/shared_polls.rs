//! One held request renews the leases of many waiters of a shard, and brings their offers.
//!
//! A new waiter does not wait for the request in flight, but begins another. A leader answers all of them at the same tick, so
//! they merge when they are sent again.

use std::sync::Arc;
use std::time::Duration;

use quorate_core::{SortedMap, lock};
use quorate_redis::Slot;
use quorate_redis::blocking::{Block, News, Status, WaiterId};
use tokio::sync::oneshot;

use super::Waiting;

/// How long a request waits for further waiters.
const GATHER_FOR: Duration = Duration::from_millis(2);
/// The most waiters of one request. Each offer has all the others named again.
const WAITERS_MAX: usize = 512;

type Batch = Vec<(WaiterId, oneshot::Sender<Status>)>;

/// The waiters of the next requests, by the first slot of their shard.
pub(super) type Unsent = SortedMap<Slot, Batch>;

impl Waiting {
    /// Waits until the shard of a slot makes an offer to a registered waiter. None if the waiter must send its own poll.
    pub(super) async fn share_poll(self: &Arc<Self>, slot: Slot, id: WaiterId) -> Option<Status> {
        let (sender, status) = oneshot::channel();
        self.gather(self.host.shard_of(slot)?.first, vec![(id, sender)]);
        status.await.ok()
    }

    fn gather(self: &Arc<Self>, shard: Slot, batch: Batch) {
        let mut unsent = lock(&self.unsent);
        if let Some(earlier) = unsent.get_mut(&shard) {
            return earlier.extend(batch);
        }
        unsent.insert(shard, batch);
        drop(unsent);
        let waiting = self.clone();
        self.host.spawn(Box::pin(async move {
            waiting.host.sleep(GATHER_FOR).await;
            let mut all = lock(&waiting.unsent).remove(&shard).unwrap_or_default();
            while !all.is_empty() {
                let batch = all.drain(all.len().saturating_sub(WAITERS_MAX)..).collect();
                waiting.host.spawn(Box::pin(waiting.clone().poll_for(shard, batch)));
            }
        }));
    }

    async fn poll_for(self: Arc<Self>, shard: Slot, mut batch: Batch) {
        loop {
            batch.retain(|(_, sender)| !sender.is_closed());
            if batch.is_empty() {
                return;
            }
            let request = Block::SharedPoll(batch.iter().map(|(id, _)| *id).collect());
            let reply = self.host.ask(shard, request.into()).await;
            let Some(News(news)) = reply.ok().as_ref().and_then(News::from_reply) else { return };
            let mut has_offers = false;
            for (id, sender) in batch.extract_if(.., |(id, _)| news.contains_key(id)) {
                has_offers |= news[&id].is_some_and(|status| sender.send(status).is_ok());
            }
            // After an offer the next may be due, so the others do not wait.
            if !has_offers {
                return self.gather(shard, batch);
            }
        }
    }
}
