//! Replies on their way to a client.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::{Buf, Bytes, BytesMut};
use quorate_frontend::memory_budget::Reservation;
use quorate_frontend::request_stats::OpenConnection;
use quorate_tls::Stream;
use tokio::io::{AsyncWriteExt, WriteHalf};
use tokio::time::timeout;

use crate::clients::{Client, Gauge};
use crate::error_code;
use crate::resp::value::{Resp, Value};

/// How much each client may leave unread without a share of the common memory.
const FREE_BYTES: usize = 64 << 10;
/// The least room that the buffer begins with, so that it need not grow for a usual reply.
const FIRST_BYTES: usize = 1 << 10;

/// What a client has not read yet.
pub(crate) struct Output {
    /// None if the replies are [taken](Output::take_unread) instead.
    writer: Option<WriteHalf<Stream>>,
    buffer: BytesMut,
    /// How long the last replies were together. The next pipeline's are likely to be as long.
    last_bytes: usize,
    /// Whether the stream may hold back some of what was written.
    is_flushed: bool,
    bytes_max: usize,
    patience: Duration,
    /// The memory that it takes of what all clients share.
    reservation: Reservation,
    /// Whether they have taken all of it.
    is_scarce: bool,
    stats: OpenConnection,
    /// The client whose bytes are counted.
    client: Option<Arc<Client>>,
    /// See [`Output::take_wait`].
    waited: Duration,
}

impl Output {
    /// Holds about `bytes_max` bytes for a client that does not read, or less if all clients together have taken their
    /// memory. The client has to read something within `patience` then.
    pub(crate) fn new(
        writer: WriteHalf<Stream>,
        bytes_max: usize,
        patience: Duration,
        reservation: Reservation,
        stats: OpenConnection,
    ) -> Self {
        Output {
            writer: Some(writer),
            patience,
            ..Output::unconnected(bytes_max, reservation, stats)
        }
    }

    /// Keeps all replies, and fails where a client would have to read some.
    pub(crate) fn unconnected(
        bytes_max: usize,
        reservation: Reservation,
        stats: OpenConnection,
    ) -> Self {
        let (writer, patience) = (None, Duration::ZERO);
        let (buffer, is_flushed, is_scarce) = (BytesMut::new(), true, false);
        Output {
            writer,
            buffer,
            last_bytes: 0,
            is_flushed,
            bytes_max,
            patience,
            reservation,
            is_scarce,
            stats,
            client: None,
            waited: Duration::ZERO,
        }
    }

    pub(crate) fn take_unread(&mut self) -> Bytes {
        self.buffer.split().freeze()
    }

    pub(crate) fn is_full(&self) -> bool {
        self.buffer.len() >= self.bytes_max || (self.is_scarce && self.buffer.len() > FREE_BYTES)
    }

    /// Whether the client has been sent everything.
    pub(crate) fn is_done(&self) -> bool {
        self.buffer.is_empty() && self.is_flushed
    }

    /// The code of the last error among the replies since the previous call.
    pub(crate) fn take_error(&self) -> Option<&'static str> {
        self.stats.take_error()
    }

    /// The same, with its bytes counted as a client's.
    pub(crate) fn counted_for(self, client: Arc<Client>) -> Self {
        Output { client: Some(client), ..self }
    }

    /// For how long replies have waited for the client since the previous call.
    pub(crate) fn take_wait(&mut self) -> Duration {
        std::mem::take(&mut self.waited)
    }

    /// Adds a reply, and waits for the client while there are too many.
    pub(crate) async fn put(&mut self, value: &Value, resp: Resp) -> io::Result<()> {
        if self.buffer.is_empty() {
            self.buffer.reserve(self.last_bytes.clamp(FIRST_BYTES, FREE_BYTES));
        }
        if let Some(code) = error_code::of(value) {
            self.stats.count_error(code);
        }
        value.encode(resp, &mut self.buffer);
        if self.buffer.len() > FREE_BYTES {
            self.is_scarce = self.reservation.grow_to(self.buffer.len()).is_err();
        }
        self.client.iter().for_each(|client| client.set(Gauge::Output, self.buffer.len()));
        while self.is_full() {
            let began = Instant::now();
            self.write_in_time().await?;
            self.waited += began.elapsed();
        }
        Ok(())
    }

    /// Writes what the client takes. The future can be dropped without losing anything.
    pub(crate) async fn write(&mut self) -> io::Result<()> {
        let writer = self.writer.as_mut().ok_or(io::ErrorKind::NotConnected)?;
        if !self.buffer.is_empty() {
            let written = writer.write(&self.buffer).await?;
            if written == 0 {
                return Err(io::ErrorKind::WriteZero.into());
            }
            (self.is_flushed, self.last_bytes) = (false, written);
            self.buffer.advance(written);
            if let Some(client) = &self.client {
                client.count_written(written);
                client.set(Gauge::Output, self.buffer.len());
            }
            if self.buffer.len() <= FREE_BYTES {
                self.reservation.clear();
                self.is_scarce = false;
            }
        }
        if self.buffer.is_empty() {
            // A long reply would keep its memory for as long as the client is connected.
            if self.buffer.try_reclaim(2 * FIRST_BYTES) {
                self.buffer = BytesMut::new();
            }
            writer.flush().await?;
            self.is_flushed = true;
        }
        Ok(())
    }

    /// The same, and fails if the client reads nothing for too long.
    pub(crate) async fn write_in_time(&mut self) -> io::Result<()> {
        let patience = self.patience;
        timeout(patience, self.write()).await.map_err(|_| {
            io::Error::new(io::ErrorKind::TimedOut, "the client does not read its replies")
        })?
    }

    pub(crate) async fn end(&mut self) -> io::Result<()> {
        self.writer.as_mut().ok_or(io::ErrorKind::NotConnected)?.shutdown().await
    }
}
