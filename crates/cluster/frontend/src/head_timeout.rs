//! Closes a connection whose client takes too long to send the head of an HTTP/1.1 request, or the preface of HTTP/2.
//!
//! For a protocol without heads, a request can count as begun when it is complete.
//!
//! Between two requests there is no limit. Pools of HTTP clients keep idle connections for minutes, and do not repeat a POST
//! that fails because the server has closed its connection. TCP keep-alive finds clients whose machine is gone. HTTP/2 has
//! pings of its own.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio::time::Sleep;

/// The first bytes of each HTTP/2 connection (RFC 9113, section 3.4).
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// Counts the requests of a connection. The stream below sees only bytes.
#[derive(Debug, Default)]
pub struct Requests {
    begun: AtomicU64,
    ended: AtomicU64,
}

impl Requests {
    /// Call this when the head of a request is whole. There is no limit until the returned value is dropped.
    pub fn begin(self: &Arc<Self>) -> UnderWay {
        self.begun.fetch_add(1, Relaxed);
        UnderWay(self.clone())
    }
}

/// A request whose answer is not complete yet.
#[derive(Debug)]
pub struct UnderWay(Arc<Requests>);

/// A clone counts as one more request.
impl Clone for UnderWay {
    fn clone(&self) -> Self {
        self.0.begin()
    }
}

impl Drop for UnderWay {
    fn drop(&mut self) {
        self.0.ended.fetch_add(1, Relaxed);
    }
}

/// A stream whose reads fail if a head is not whole in time.
pub struct HeadTimeout<S> {
    stream: S,
    within: Duration,
    requests: Arc<Requests>,
    is_http2: bool,
    /// The bytes that were read in search of [`PREFACE`], and are the beginning of an HTTP/1.1 request.
    unread: Vec<u8>,
    /// While a head is awaited: the number of requests before it, and the timeout.
    head: Option<(u64, Pin<Box<Sleep>>)>,
}

impl<S> HeadTimeout<S> {
    /// Limits the time for each head on this stream. `requests` counts the requests that are read from it.
    pub fn new(stream: S, within: Duration, requests: Arc<Requests>) -> Self {
        let head = Some((0, Box::pin(tokio::time::sleep(within))));
        HeadTimeout { stream, within, requests, is_http2: false, unread: Vec::new(), head }
    }

    fn note(&mut self, read: &[u8]) {
        let begun = self.requests.begun.load(Relaxed);
        let is_idle = begun == self.requests.ended.load(Relaxed);
        if self.head.is_none() && is_idle && !read.is_empty() {
            self.head = Some((begun, Box::pin(tokio::time::sleep(self.within))));
        }
    }
}

impl<S: AsyncRead + Unpin> HeadTimeout<S> {
    /// Reads the preface of HTTP/2, and returns whether the client sent it. Other bytes are left for the next read.
    ///
    /// # Errors
    /// If the stream fails, or the client takes too long.
    pub async fn read_preface(&mut self) -> io::Result<bool> {
        let (mut bytes, mut length) = ([0; PREFACE.len()], 0);
        while length < PREFACE.len() && bytes[..length] == PREFACE[..length] {
            match self.read(&mut bytes[length..]).await? {
                0 => break,
                read => length += read,
            }
        }
        self.is_http2 = bytes == PREFACE;
        match self.is_http2 {
            true => self.head = None,
            false => self.unread = bytes[..length].to_vec(),
        }
        Ok(self.is_http2)
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for HeadTimeout<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if !self.unread.is_empty() {
            let length = self.unread.len().min(buffer.remaining());
            buffer.put_slice(self.unread.drain(..length).as_slice());
            return Poll::Ready(Ok(()));
        }
        let is_whole = |(at, _): &(u64, _)| self.requests.begun.load(Relaxed) > *at;
        if self.head.as_ref().is_some_and(is_whole) {
            self.head = None;
        }
        let before = buffer.filled().len();
        let polled = Pin::new(&mut self.stream).poll_read(context, buffer);
        if polled.is_ready() {
            if !self.is_http2 {
                self.note(&buffer.filled()[before..]);
            }
            return polled;
        }
        let Some((_, is_late)) = &mut self.head else { return Poll::Pending };
        ready!(is_late.as_mut().poll(context));
        Poll::Ready(Err(io::ErrorKind::TimedOut.into()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for HeadTimeout<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        pieces: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, pieces)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};

    use super::*;

    const SOON: Duration = Duration::from_millis(1);

    fn connection() -> (DuplexStream, HeadTimeout<DuplexStream>, Arc<Requests>) {
        let (client, served) = duplex(100);
        let requests = Arc::<Requests>::default();
        (client, HeadTimeout::new(served, SOON, requests.clone()), requests)
    }

    /// Reads so many bytes, which have arrived.
    async fn read(served: &mut HeadTimeout<DuplexStream>, bytes: usize) {
        let mut heard = vec![0; bytes];
        served.read_exact(&mut heard).await.expect("it is there");
    }

    async fn is_given_up(served: &mut HeadTimeout<DuplexStream>) {
        let ended = served.read_u8().await.expect_err("nothing was said");
        assert_eq!(ended.kind(), io::ErrorKind::TimedOut);
    }

    async fn may_be_silent(served: &mut HeadTimeout<DuplexStream>) {
        let silence = tokio::time::timeout(20 * SOON, served.read_u8()).await;
        assert!(silence.is_err(), "it was given up: {silence:?}");
    }

    #[tokio::test]
    async fn who_says_nothing_or_half_of_a_head_is_given_up() {
        for said in [&b""[..], b"GET / HTT", &PREFACE[..PREFACE.len() - 1]] {
            let (mut client, mut served, _) = connection();
            client.write_all(said).await.expect("there is room");
            read(&mut served, said.len()).await;
            is_given_up(&mut served).await;
        }
    }

    #[tokio::test]
    async fn between_two_requests_and_while_one_is_under_way_a_client_may_be_silent() {
        let (mut client, mut served, requests) = connection();
        for _ in 0..2 {
            client.write_all(b"GET /").await.expect("there is room");
            read(&mut served, 5).await;
            let under_way = requests.begin();
            may_be_silent(&mut served).await;
            client.write_all(b"more of its body").await.expect("there is room");
            read(&mut served, 16).await;
            may_be_silent(&mut served).await;
            drop(under_way);
            may_be_silent(&mut served).await;
        }
        client.write_all(b"G").await.expect("there is room");
        read(&mut served, 1).await;
        is_given_up(&mut served).await;
    }

    #[tokio::test]
    async fn the_search_for_a_preface_loses_no_byte_and_waits_for_none_that_is_not_needed() {
        for said in [&b"G"[..], b"PO", b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r and more"] {
            let (mut client, mut served, _) = connection();
            client.write_all(said).await.expect("there is room");
            assert!(!served.read_preface().await.expect("it differs"));
            let mut heard = vec![0; said.len()];
            served.read_exact(&mut heard).await.expect("it is there");
            assert_eq!(heard, said);
        }
    }

    #[tokio::test]
    async fn who_speaks_http_2_may_be_silent() {
        let (mut client, mut served, _) = connection();
        client.write_all(PREFACE).await.expect("there is room");
        assert!(served.read_preface().await.expect("it is there"));
        client.write_all(b"a frame").await.expect("there is room");
        read(&mut served, 7).await;
        may_be_silent(&mut served).await;
    }
}
