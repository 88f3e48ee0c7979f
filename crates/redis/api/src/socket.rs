//! A client's socket, shared by the connection's input and output.

use std::collections::VecDeque;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf, Bytes};
use futures_util::FutureExt;
use quorate_core::lock;
use quorate_frontend::memory::Reservation;
use quorate_tls::Stream;
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};

/// How often a socket with unread requests is checked for the end of its input. Such a socket is always ready, and wakes no task.
const CHECK_EVERY: Duration = Duration::from_millis(20);
/// How much is read ahead at a time.
const AHEAD_BYTES: usize = 64 << 10;

#[derive(Clone)]
pub(crate) struct Socket(Arc<Mutex<Shared>>);

struct Shared {
    stream: Stream,
    /// Input that was read ahead. The next reads return it first.
    ahead: VecDeque<Bytes>,
    ahead_memory: Reservation,
}

impl Socket {
    pub(crate) fn new(stream: Stream, ahead_memory: Reservation) -> Self {
        Socket(Arc::new(Mutex::new(Shared { stream, ahead: VecDeque::new(), ahead_memory })))
    }

    /// Keeps what the client sends for later reads. It ends with the input, or when memory gets scarce. A later read meets an error
    /// or the end again. The future can be dropped without losing anything.
    pub(crate) async fn read_ahead(&self) {
        let mut room = vec![0; AHEAD_BYTES];
        while std::future::poll_fn(|cx| lock(&self.0).poll_read_ahead(cx, &mut room)).await {}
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
    fn poll_read_ahead(&mut self, cx: &mut Context<'_>, room: &mut [u8]) -> Poll<bool> {
        let kept = self.ahead_memory.bytes();
        if !self.ahead_memory.grow_if_ample(kept + room.len()) {
            return Poll::Ready(false);
        }
        let mut read = ReadBuf::new(room);
        let outcome = Pin::new(&mut self.stream).poll_read(cx, &mut read);
        self.ahead_memory.shrink_to(kept + read.filled().len());
        let has_more = ready!(outcome).is_ok() && !read.filled().is_empty();
        self.ahead.extend(has_more.then(|| Bytes::copy_from_slice(read.filled())));
        Poll::Ready(has_more)
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Shared { stream, ahead, ahead_memory } = &mut *lock(&self.0);
        let Some(first) = ahead.front_mut() else { return Pin::new(stream).poll_read(cx, buffer) };
        let bytes = first.len().min(buffer.remaining());
        buffer.put_slice(&first[..bytes]);
        first.advance(bytes);
        ahead.pop_front_if(|first| first.is_empty());
        ahead_memory.shrink_to(ahead_memory.bytes() - bytes);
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
