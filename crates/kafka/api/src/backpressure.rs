//! Makes producers wait for a busy event loop, and for a busy partition. Their connections read nothing meanwhile.
//!
//! The shards of a loop share its thread, its log and its connections to peers. So a batch first passes the loop's
//! [gate](quorate_frontend::fair), which keeps the queues of all three short. A connection sends one batch after the other, so
//! its batches keep their order.
//!
//! Raft refuses a proposal beyond its limits, and may take the next one a moment later. Without idempotence, a connection's later
//! batch would then overtake the retry of the refused one. The gate does not prevent that, because it lets the batches for a
//! stuck partition pass. So batches also wait for room in their partition, well below those limits.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use quorate_core::GroupId;
use quorate_frontend::fair::{Entering, FairClient, FairPermit};
use quorate_kafka_keyspace::{Failure, KafkaShard};
use quorate_kafka_log::Reply;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::context::Session;

/// What a partition may have in flight, and the least that a batch takes of it.
const ROOM_BYTES: usize = 64 << 20;
const SHARE_BYTES_MIN: usize = ROOM_BYTES / 8192;
/// Partitions whose groups are equal modulo this share their room. So deleted topics leave nothing behind.
const ROOMS: u32 = 4096;

/// The outcome of an append that was sent.
pub(crate) type Appending = BoxFuture<'static, Result<Reply, Failure>>;

/// The room that each partition has left.
pub(crate) struct Backpressure(Vec<Arc<Semaphore>>);

/// Lets one batch be sent now.
pub(crate) struct AppendPermit {
    at_gate: FairPermit,
    share: OwnedSemaphorePermit,
}

impl Backpressure {
    pub(crate) fn new() -> Self {
        Backpressure((0..ROOMS).map(|_| Arc::new(Semaphore::new(ROOM_BYTES))).collect())
    }

    /// The gate comes first, or a quiet producer would wait for room behind a flood of the same partition.
    async fn admit(&self, entering: Entering, group: GroupId, bytes: usize) -> AppendPermit {
        let at_gate = entering.await;
        let room = Arc::clone(&self.0[(group.0 % ROOMS) as usize]);
        let share = room.acquire_many_owned(bytes.clamp(SHARE_BYTES_MIN, ROOM_BYTES) as u32).await;
        AppendPermit { at_gate, share: share.expect("no room is ever closed") }
    }
}

impl Session {
    /// Waits until the connection may send so many bytes to a partition.
    pub(crate) async fn await_append(&self, shard: &KafkaShard, bytes: usize) -> AppendPermit {
        let user = self.user_name().unwrap_or_default();
        let client = FairClient { api: "kafka", user: &user, connection: &self.at_gate };
        let entering = self.service.gates.of(shard.event_loop.0).enter(client, bytes);
        self.service.backpressure.admit(entering, shard.group, bytes).await
    }
}

impl AppendPermit {
    /// Awaits a batch that was sent, and then what `then` makes of the reply. That may wait for further replicas, which costs the
    /// loop nothing. A task does both, so the permit ends even if the client has left or reads no replies.
    pub(crate) fn follow<F>(
        self,
        sent: impl Future<Output = Result<Reply, Failure>> + Send + 'static,
        then: impl FnOnce(Reply) -> F + Send + 'static,
    ) -> Appending
    where
        F: Future<Output = Result<Reply, Failure>> + Send,
    {
        let AppendPermit { at_gate, share } = self;
        let outcome = tokio::spawn(async move {
            let _share = share;
            let reply = sent.await?;
            at_gate.finish();
            then(reply).await
        });
        Box::pin(async { outcome.await.unwrap_or(Err(Failure::Unknown)) })
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};
    use std::pin::pin;

    use futures_util::FutureExt;
    use quorate_frontend::fair::{FairConnection, FairGate};
    use tokio::sync::oneshot;

    use super::*;

    const BUSY: GroupId = GroupId(7);

    /// Admits a batch of a new connection.
    async fn admit(
        (rooms, gate): &(Backpressure, Arc<FairGate>),
        group: GroupId,
        bytes: usize,
    ) -> AppendPermit {
        let client = FairClient { api: "kafka", user: "", connection: &FairConnection::new() };
        rooms.admit(gate.enter(client, bytes), group, bytes).await
    }

    #[tokio::test]
    async fn a_batch_waits_until_its_partition_has_answered_although_the_client_has_left() {
        let node = (Backpressure::new(), FairGate::fixed(2 * ROOM_BYTES));
        let (answer, answered) = oneshot::channel();
        let permit = admit(&node, BUSY, ROOM_BYTES).await;
        drop(permit.follow(answered.map(Result::unwrap), |_| pending()));

        assert!(admit(&node, BUSY, 1).now_or_never().is_none());
        assert!(admit(&node, GroupId(8), 1).now_or_never().is_some());
        answer.send(Err(Failure::Unknown)).unwrap();
        let permit = admit(&node, BUSY, 1).await;
        let appending = permit.follow(ready(Ok(Reply::Waited)), |reply| ready(Ok(reply)));
        assert_eq!(appending.await, Ok(Reply::Waited));
    }

    #[tokio::test]
    async fn a_quiet_producer_passes_a_flood_that_waits_for_the_same_partition() {
        let node = (Backpressure::new(), FairGate::fixed(0));
        let mut flood = pin!(admit(&node, BUSY, ROOM_BYTES));
        assert!((&mut flood).now_or_never().is_none());
        assert!(admit(&node, BUSY, 100).now_or_never().is_some());
    }

    #[tokio::test]
    async fn a_wait_for_further_replicas_takes_no_room_at_the_gate() {
        let (node, large) = ((Backpressure::new(), FairGate::fixed(1)), 1 << 20);
        let (begin_to_wait, waits) = oneshot::channel();
        let then = |_| {
            begin_to_wait.send(()).unwrap();
            pending()
        };
        drop(admit(&node, BUSY, large).await.follow(ready(Ok(Reply::Waited)), then));
        waits.await.unwrap();
        assert!(admit(&node, BUSY, large).now_or_never().is_some());
    }
}
