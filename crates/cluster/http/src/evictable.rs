//! Breaks a connection whose client takes no bytes while the node is short of memory for replies.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use quorate_frontend::memory::{MemoryPool, StallTimer};
use quorate_tls::Stream;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// A socket whose writes fail once its client is evicted.
pub(crate) struct EvictableStream {
    stream: Stream,
    replies: Arc<MemoryPool>,
    timer: StallTimer,
}

impl EvictableStream {
    pub(crate) fn new(stream: Stream, replies: Arc<MemoryPool>) -> Self {
        EvictableStream { stream, replies, timer: StallTimer::default() }
    }

    fn or_eviction<T>(
        &mut self,
        polled: Poll<io::Result<T>>,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<T>> {
        if polled.is_ready() {
            self.timer.stop();
            return polled;
        }
        self.timer.poll(&self.replies, context).map(|refusal| Err(io::Error::other(refusal)))
    }
}

impl AsyncRead for EvictableStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for EvictableStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.stream).poll_write(context, bytes);
        self.or_eviction(polled, context)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        pieces: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.stream).poll_write_vectored(context, pieces);
        self.or_eviction(polled, context)
    }

    /// Otherwise hyper would copy each reply into a buffer that no reservation covers.
    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.stream).poll_flush(context);
        self.or_eviction(polled, context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
