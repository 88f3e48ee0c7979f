//! Makes producers wait for a partition that is busy.
//!
//! Raft refuses a proposal beyond its limits, and may take the next one a moment later. Without idempotence, a connection's later
//! batch would then overtake the retry of the refused one. So appends queue here, well below those limits, and their connection
//! reads nothing meanwhile.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use quorate_core::GroupId;
use quorate_kafka_keyspace::Failure;
use quorate_kafka_log::Reply;
use tokio::sync::Semaphore;

/// What a partition may have in flight, and the least that a batch takes of it.
const ROOM_BYTES: usize = 64 << 20;
const SHARE_BYTES_MIN: usize = ROOM_BYTES / 8192;
/// Partitions whose groups are equal modulo this share their room. So deleted topics leave nothing behind.
const ROOMS: u32 = 4096;

/// The outcome of an append that was sent.
pub(crate) type Appending = BoxFuture<'static, Result<Reply, Failure>>;

/// The room that each partition has left.
pub(crate) struct Backpressure(Vec<Arc<Semaphore>>);

impl Backpressure {
    pub(crate) fn new() -> Self {
        Backpressure((0..ROOMS).map(|_| Arc::new(Semaphore::new(ROOM_BYTES))).collect())
    }

    /// Calls `send` once the partition has room for so many bytes. Callers take turns.
    pub(crate) async fn admit<F>(
        &self,
        group: GroupId,
        bytes: usize,
        send: impl FnOnce() -> F,
    ) -> Appending
    where
        F: Future<Output = Result<Reply, Failure>> + Send + 'static,
    {
        let room = Arc::clone(&self.0[(group.0 % ROOMS) as usize]);
        let share = room.acquire_many_owned(bytes.clamp(SHARE_BYTES_MIN, ROOM_BYTES) as u32).await;
        let sent = send();
        // The share is free exactly when the partition has answered, even if the client has left or reads no replies.
        let outcome = tokio::spawn(async move {
            let _share = share;
            sent.await
        });
        Box::pin(async { outcome.await.unwrap_or(Err(Failure::Unknown)) })
    }
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use futures_util::FutureExt;
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn a_batch_waits_until_its_partition_has_answered_although_the_client_has_left() {
        let (rooms, busy) = (Backpressure::new(), GroupId(7));
        let (answer, answered) = oneshot::channel();
        drop(rooms.admit(busy, ROOM_BYTES, || answered.map(Result::unwrap)).await);

        let send = || ready(Ok(Reply::Waited));
        assert!(rooms.admit(busy, 1, send).now_or_never().is_none());
        assert!(rooms.admit(GroupId(8), 1, send).now_or_never().is_some());
        answer.send(Err(Failure::Unknown)).unwrap();
        assert_eq!(rooms.admit(busy, 1, send).await.await, Ok(Reply::Waited));
    }
}
