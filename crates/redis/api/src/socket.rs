//! A client's socket, shared by the connection's input and output.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::FutureExt;
use quorate_core::lock;
use quorate_tls::Stream;
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};

/// How often a socket with unread requests is checked for the end of its input. Such a socket is always ready, and wakes no task.
const CHECK_EVERY: Duration = Duration::from_millis(20);

#[derive(Clone)]
pub(crate) struct Socket(Arc<Mutex<Stream>>);

impl Socket {
    pub(crate) fn new(stream: Stream) -> Self {
        Socket(Arc::new(Mutex::new(stream)))
    }

    /// Ends when the client has closed its side, or the connection is reset. It reads nothing, and makes no system call.
    pub(crate) async fn input_ended(&self) {
        let ready = std::future::poll_fn(|cx| lock(&self.0).tcp().poll_read_ready(cx)).await;
        while ready.is_ok() && !self.is_read_closed() {
            Box::pin(tokio::time::sleep(CHECK_EVERY)).await;
        }
    }

    fn is_read_closed(&self) -> bool {
        let ready = lock(&self.0).tcp().ready(Interest::READABLE).now_or_never();
        matches!(ready, Some(Ok(ready)) if ready.is_read_closed())
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut *lock(&self.0)).poll_read(cx, buffer)
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut *lock(&self.0)).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut *lock(&self.0)).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        lock(&self.0).is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *lock(&self.0)).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *lock(&self.0)).poll_shutdown(cx)
    }
}
