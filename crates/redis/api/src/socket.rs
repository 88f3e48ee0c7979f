//! A client's socket, shared by the connection's input and output.

use std::collections::VecDeque;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::FutureExt;
use quorate_core::lock;
use quorate_frontend::memory::{MemoryRefusal, Reservation};
use quorate_tls::Stream;
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};

/// How often a socket with unread requests is checked for the end of its input. Such a socket is always ready, and wakes no task.
const CHECK_EVERY: Duration = Duration::from_millis(20);
/// How much is read ahead at a time.
const AHEAD_BYTES: usize = 16 << 10;
/// Input that is read ahead takes at most this part of its pool. With more, a long request in it could wait for that memory.
const AHEAD_PARTS: usize = 8;

#[derive(Clone)]
pub(crate) struct Socket(Arc<Mutex<Shared>>);

struct Shared {
    stream: Stream,
    /// Input that was read ahead. The next reads return it first.
    ahead: VecDeque<u8>,
    /// The capacity of `ahead`.
    ahead_memory: Reservation,
}

impl Socket {
    pub(crate) fn new(stream: Stream, ahead_memory: Reservation) -> Self {
        Socket(Arc::new(Mutex::new(Shared { stream, ahead: VecDeque::new(), ahead_memory })))
    }

    /// Keeps what the client sends for later reads, while memory is ample. A later read meets an error or the end again. It ends
    /// only as [`Socket::evicted`] does, and can be dropped without losing anything.
    pub(crate) async fn read_ahead(&self) -> MemoryRefusal {
        let read = || std::future::poll_fn(|cx| lock(&self.0).poll_read_ahead(cx));
        loop {
            tokio::select! {
                biased;
                has_more = read() => if !has_more {
                    return self.evicted().await;
                },
                refusal = self.evicted() => return refusal,
            }
        }
    }

    /// Whether input that was read ahead holds memory of the requests.
    pub(crate) fn holds_memory(&self) -> bool {
        lock(&self.0).ahead_memory.bytes() > 0
    }

    /// Ends if other clients lack that memory for some time.
    pub(crate) async fn evicted(&self) -> MemoryRefusal {
        if !self.holds_memory() {
            return std::future::pending().await;
        }
        let pool = lock(&self.0).ahead_memory.pool().clone();
        pool.evicts_stalled().await
    }

    /// Ends when the client has closed its side, or the connection is reset. It reads nothing, and makes no system call.
    pub(crate) async fn input_ended(&self) {
        let ready = std::future::poll_fn(|cx| lock(&self.0).stream.tcp().poll_read_ready(cx)).await;
        while ready.is_ok() && !self.is_read_closed() {
            Box::pin(tokio::time::sleep(CHECK_EVERY)).await;
        }
    }

    fn is_read_closed(&self) -> bool {
        let ready = lock(&self.0).stream.tcp().ready(Interest::READABLE).now_or_never();
        matches!(ready, Some(Ok(ready)) if ready.is_read_closed())
    }
}

impl Shared {
    /// Whether it has kept more input.
    fn poll_read_ahead(&mut self, cx: &mut Context<'_>) -> Poll<bool> {
        let (kept, bytes_max) = (self.ahead.len(), self.ahead_memory.pool().bytes() / AHEAD_PARTS);
        if kept + AHEAD_BYTES > self.ahead_memory.bytes() {
            let capacity = (2 * kept + AHEAD_BYTES).min(bytes_max);
            if capacity < kept + AHEAD_BYTES || !self.ahead_memory.grow_if_ample(capacity) {
                return Poll::Ready(false);
            }
            self.ahead.reserve_exact(capacity - kept);
        }
        let mut room = [0; AHEAD_BYTES];
        let mut read = ReadBuf::new(&mut room);
        let outcome = Pin::new(&mut self.stream).poll_read(cx, &mut read);
        self.ahead.extend(read.filled());
        self.release_if_empty();
        outcome.map(|outcome| outcome.is_ok() && !read.filled().is_empty())
    }

    fn release_if_empty(&mut self) {
        if self.ahead.is_empty() {
            self.ahead = VecDeque::new();
            self.ahead_memory.shrink_to(0);
        }
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let mut shared = lock(&self.0);
        let (first, _) = shared.ahead.as_slices();
        if first.is_empty() {
            return Pin::new(&mut shared.stream).poll_read(cx, buffer);
        }
        let bytes = first.len().min(buffer.remaining());
        buffer.put_slice(&first[..bytes]);
        shared.ahead.drain(..bytes);
        shared.release_if_empty();
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut lock(&self.0).stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut lock(&self.0).stream).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        lock(&self.0).stream.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut lock(&self.0).stream).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut lock(&self.0).stream).poll_shutdown(cx)
    }
}
