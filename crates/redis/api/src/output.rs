//! Replies on their way to a client.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::{Buf, Bytes};
use futures_util::future::BoxFuture;
use quorate_frontend::memory::MemoryPool;
use quorate_frontend::request_stats::OpenConnection;
use quorate_runtime::fair::FairPermit;
use tokio::io::AsyncWriteExt;
use tokio::time::{sleep, timeout, timeout_at};

use crate::clients::{Client, Gauge};
use crate::error_code;
use crate::resp::value::{Resp, Value};
use crate::settings::output_limits::{ClientClass, CurrentLimits};
use crate::socket::Socket;
use crate::unread::UnreadReplies;

/// A client that reads nothing for so long may be stuck in sending a long pipeline.
const READ_AHEAD_AFTER: Duration = Duration::from_millis(100);

/// What a client has not read yet.
pub(crate) struct Output {
    /// None if the replies are [taken](Output::take_unread) instead.
    writer: Option<Socket>,
    unread: UnreadReplies,
    /// Whether the stream may hold back some of what was written.
    is_flushed: bool,
    bytes_max: usize,
    patience: Duration,
    stats: OpenConnection,
    /// The client whose bytes are counted.
    client: Option<Arc<Client>>,
    limits: Option<Arc<CurrentLimits>>,
    /// Since when the client has been beyond its soft limit.
    beyond_since: Option<Instant>,
    /// See [`Output::take_wait`].
    waited: Duration,
    /// The [permit](crate::fairness) of the requests that are being answered. It ends before a reply waits for the client.
    pub(crate) permit: Option<FairPermit>,
    /// Whether the client has logged in, and its further requests will be executed.
    pub(crate) may_read_ahead: bool,
}

impl Output {
    /// Holds about `bytes_max` bytes for a client that does not read, or less if all clients together have taken their
    /// memory. The client has to read something within `patience` then.
    pub(crate) fn new(
        writer: Socket,
        bytes_max: usize,
        patience: Duration,
        pool: Arc<MemoryPool>,
        stats: OpenConnection,
    ) -> Self {
        Output { writer: Some(writer), patience, ..Output::unconnected(bytes_max, pool, stats) }
    }

    /// Keeps all replies, and fails where a client would have to read some.
    pub(crate) fn unconnected(
        bytes_max: usize,
        pool: Arc<MemoryPool>,
        stats: OpenConnection,
    ) -> Self {
        let (writer, patience) = (None, Duration::ZERO);
        Output {
            writer,
            unread: UnreadReplies::new(pool),
            is_flushed: true,
            bytes_max,
            patience,
            stats,
            client: None,
            limits: None,
            beyond_since: None,
            waited: Duration::ZERO,
            permit: None,
            may_read_ahead: false,
        }
    }

    pub(crate) fn take_unread(&mut self) -> Bytes {
        self.unread.copy_to_bytes(self.unread.remaining())
    }

    pub(crate) fn is_full(&self) -> bool {
        self.unread.remaining() >= self.bytes_max
            || (self.is_evictable() && self.unread.pool.is_short())
    }

    /// Whether replies hold memory of the pool until the client reads them.
    pub(crate) fn is_evictable(&self) -> bool {
        self.unread.are_counted() && self.writer.is_some()
    }

    /// Whether the client has been sent everything.
    pub(crate) fn is_done(&self) -> bool {
        !self.unread.has_remaining() && self.is_flushed
    }

    /// The code of the last error among the replies since the previous call.
    pub(crate) fn take_error(&self) -> Option<&'static str> {
        self.stats.take_error()
    }

    /// The same, with its bytes counted as a client's, and limited.
    pub(crate) fn counted_for(self, client: Arc<Client>, limits: Arc<CurrentLimits>) -> Self {
        Output { client: Some(client), limits: Some(limits), ..self }
    }

    /// Changes the time within which the client has to read something.
    pub(crate) fn set_patience(&mut self, patience: Duration) {
        self.patience = patience;
    }

    /// For how long replies have waited for the client since the previous call.
    pub(crate) fn take_wait(&mut self) -> Duration {
        std::mem::take(&mut self.waited)
    }

    /// Adds a reply, and waits for the client while there are too many.
    pub(crate) async fn put(&mut self, value: &Value, resp: Resp) -> io::Result<()> {
        self.add(value, resp);
        self.await_room().await
    }

    /// Adds a reply. The caller must [await room](Output::await_room) next.
    pub(crate) fn add(&mut self, value: &Value, resp: Resp) {
        if let Some(code) = error_code::of(value) {
            self.stats.count_error(code);
        }
        self.unread.add(value, resp);
        self.client.iter().for_each(|client| client.set(Gauge::Output, self.unread.remaining()));
    }

    /// The same for replies of which none is an error.
    pub(crate) fn add_successes(&mut self, values: impl Iterator<Item = Value>, resp: Resp) {
        values.for_each(|value| self.unread.add(&value, resp));
        self.client.iter().for_each(|client| client.set(Gauge::Output, self.unread.remaining()));
    }

    /// Waits for the client while there are too many replies.
    pub(crate) async fn await_room(&mut self) -> io::Result<()> {
        while self.is_full() {
            self.permit = None;
            let began = Instant::now();
            self.write_in_time().await?;
            self.waited += began.elapsed();
        }
        Ok(())
    }

    /// Writes what the client takes, and fails if the client is beyond `client-output-buffer-limit`. The future can be dropped
    /// without losing anything.
    pub(crate) async fn write(&mut self) -> io::Result<()> {
        let Some(deadline) = self.deadline() else { return self.write_some().await };
        if Instant::now() < deadline
            && let Ok(written) = Box::pin(timeout_at(deadline.into(), self.write_some())).await
        {
            // The next reply may come before the next write, so a client that has caught up is noted now.
            self.deadline();
            return written;
        }
        let client = self.client.as_ref().map(|client| client.id);
        tracing::info!(client, "closes a connection that is beyond client-output-buffer-limit");
        Err(io::Error::other("the client leaves too much unread"))
    }

    /// When the connection is closed, unless the client gets below its limits before. A replica's stream has its own bound.
    fn deadline(&mut self) -> Option<Instant> {
        let since = self.beyond_since.take();
        let (limits, client) = (self.limits.as_ref()?, self.client.as_ref()?);
        // Messages wait in the inbox only while the output is full.
        if self.unread.remaining() < limits.lowest_bytes().min(self.bytes_max / 2) {
            return None;
        }
        let class = Some(client.class()).filter(|class| *class != ClientClass::Replica)?;
        let (limit, now) = (limits.get().of(class), Instant::now());
        let bytes = (self.unread.remaining() + client.inbox.size().1) as u64;
        if (1..=bytes).contains(&limit.hard_bytes) {
            return Some(now);
        }
        self.beyond_since = (1..=bytes).contains(&limit.soft_bytes).then(|| since.unwrap_or(now));
        // Redis compares whole seconds, so even 0 leaves a client a moment.
        self.beyond_since.map(|since| since + Duration::from_secs(limit.soft_seconds.max(1)))
    }

    async fn write_some(&mut self) -> io::Result<()> {
        let writer = self.writer.as_mut().ok_or(io::ErrorKind::NotConnected)?;
        if self.unread.has_remaining() {
            let written = match self.unread.are_counted() {
                true => Box::pin(write_unless_evicted(writer, &mut self.unread)).await?,
                false => {
                    let written = writer.write(self.unread.chunk()).await?;
                    self.unread.advance(written);
                    written
                }
            };
            if written == 0 {
                return Err(io::ErrorKind::WriteZero.into());
            }
            self.is_flushed = false;
            if let Some(client) = &self.client {
                client.count_written(written);
                client.set(Gauge::Output, self.unread.remaining());
            }
        }
        if !self.unread.has_remaining() {
            writer.flush().await?;
            self.is_flushed = true;
        }
        Ok(())
    }

    /// The same, and fails if the client reads nothing for too long. Meanwhile it takes the rest of the client's pipeline,
    /// because most clients read only when they have sent all of it.
    pub(crate) async fn write_in_time(&mut self) -> io::Result<()> {
        let is_normal = self.client.as_ref().is_some_and(|it| it.class() == ClientClass::Normal);
        let (patience, socket) = (self.patience, self.writer.clone());
        let reads_ahead = self.may_read_ahead && is_normal;
        let write = Box::pin(async {
            let evicted = async {
                let Some(socket) = socket else { return std::future::pending().await };
                if reads_ahead {
                    sleep(READ_AHEAD_AFTER).await;
                    socket.read_ahead().await
                } else {
                    socket.evicted().await
                }
            };
            tokio::select! {
                biased;
                written = self.write() => written,
                refusal = evicted => Err(io::Error::other(refusal)),
            }
        });
        timeout(patience, write).await.map_err(|_| {
            io::Error::new(io::ErrorKind::TimedOut, "the client does not read its replies")
        })?
    }

    /// Writes while a command runs, because the command may wait for the memory of the earlier replies. The command runs to its
    /// end even if the connection breaks, since it may hold locks.
    pub(crate) async fn write_during(&mut self, mut command: BoxFuture<'_, Value>) -> Value {
        while self.is_evictable() {
            let written = tokio::select! {
                biased;
                value = &mut command => return value,
                written = self.write() => written,
            };
            if written.is_err() {
                // Without a writer and without room, the next reply fails.
                (self.writer, self.bytes_max) = (None, 0);
                self.unread.advance(self.unread.remaining());
            }
        }
        command.await
    }

    pub(crate) async fn end(&mut self) -> io::Result<()> {
        self.writer.as_mut().ok_or(io::ErrorKind::NotConnected)?.shutdown().await
    }
}

async fn write_unless_evicted(
    writer: &mut Socket,
    unread: &mut UnreadReplies,
) -> io::Result<usize> {
    let pool = unread.pool.clone();
    tokio::select! {
        biased;
        written = writer.write_buf(unread) => written,
        refusal = pool.evicts_stalled() => Err(io::Error::other(refusal)),
    }
}

#[cfg(test)]
mod tests {
    use quorate_frontend::request_stats::RequestStats;
    use quorate_runtime::fair::{FairClient, FairConnection, FairGate};

    use super::*;

    #[tokio::test]
    async fn a_reply_that_waits_for_its_client_ends_the_permit() {
        let stats = Arc::new(RequestStats::new(error_code::all())).open_connection();
        let mut output = Output::unconnected(10, MemoryPool::new("replies", 1 << 20, 0), stats);
        let client = FairClient { api: "redis", user: "", connection: &FairConnection::new() };
        output.permit = Some(FairGate::fixed(1).enter(client, 0).await);
        assert!(output.put(&Value::OK, Resp::default()).await.is_ok() && output.permit.is_some());
        assert!(output.put(&Value::OK, Resp::default()).await.is_err() && output.permit.is_none());
    }
}
