//! Takes an HTTP/1.1 request whose target has bytes that a URL must escape, as in `?filter=Node=="a"`. Go's servers take them.
//!
//! hyper refuses such a request before a service sees it. So the stream *masks* those bytes in the request line, and the service
//! restores the target with escapes. A mask has the length of its byte, so it cannot move the end of a request.
//!
//! No service gets a masked body: masking begins only while no request is in flight, and ends at the first line break. Masking
//! may begin within a pipelined head, or a body that hyper discards. So only bytes that look like a request line are masked.

use std::fmt::Write;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};

use http::Uri;
use quorate_core::lock;
use quorate_frontend::head_timeout::HeadTimeout;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::evictable::EvictableStream;

const MASK: u8 = b'|';
/// hyper refuses a longer target.
const TARGET_BYTES_MAX: usize = 64 << 10;

/// The request line that a connection is receiving.
#[derive(Default)]
pub(crate) struct RequestLine(Mutex<Received>);

/// A request in flight. The bytes that arrive after the last one is dropped begin the next request.
pub(crate) struct Exchange(Arc<RequestLine>);

/// A stream that masks the bytes of its request lines.
pub(crate) struct MaskingStream {
    pub(crate) stream: HeadTimeout<EvictableStream>,
    pub(crate) line: Arc<RequestLine>,
}

#[derive(Default)]
struct Received {
    part: Part,
    /// The bytes as the client has sent them.
    target: Vec<u8>,
    /// hyper may take the next request before it drops a streamed answer whose length is known.
    exchanges: usize,
}

#[derive(Clone, Copy, Default)]
enum Part {
    #[default]
    Start,
    Method,
    Space,
    Target,
    Rest,
}

impl RequestLine {
    /// Gives the next request's target its masked bytes back, with escapes.
    ///
    /// # Errors
    /// If the masked bytes were not those of this target, as may happen in a pipeline. The connection must end then.
    pub(crate) fn restore(self: &Arc<Self>, uri: &mut Uri) -> io::Result<Exchange> {
        let mut received = lock(&self.0);
        received.part = Part::Rest;
        let target = std::mem::take(&mut received.target);
        if target.iter().any(|byte| needs_escape(*byte)) {
            let (mut masked, mut escaped) = (String::new(), String::new());
            for byte in target {
                if needs_escape(byte) {
                    masked.push(MASK.into());
                    _ = write!(escaped, "%{byte:02X}");
                } else {
                    masked.push(byte.into());
                    escaped.push(byte.into());
                }
            }
            let parsed = uri.to_string();
            let restored = escaped.parse::<Uri>().ok().filter(|_| parsed == masked);
            *uri = restored.ok_or_else(|| io::Error::other("a target has unescaped bytes"))?;
        }
        received.exchanges += 1;
        Ok(Exchange(self.clone()))
    }

    fn mask(&self, read: &mut [u8]) {
        let mut received = lock(&self.0);
        for byte in read {
            match (received.part, *byte) {
                (Part::Start | Part::Method, b'A'..=b'Z') => received.part = Part::Method,
                (Part::Method, b' ') => received.part = Part::Space,
                // A target is a path, or a URL that begins with `http`.
                (Part::Space, sent @ (b'/' | b'h')) => {
                    received.part = Part::Target;
                    received.target.push(sent);
                }
                (Part::Target, sent @ b'!'..)
                    if sent != b'#' && received.target.len() < TARGET_BYTES_MAX =>
                {
                    received.target.push(sent);
                    if needs_escape(sent) {
                        *byte = MASK;
                    }
                }
                _ => {
                    received.part = Part::Rest;
                    return;
                }
            }
        }
    }
}

impl Drop for Exchange {
    fn drop(&mut self) {
        let mut received = lock(&self.0.0);
        received.exchanges -= 1;
        if received.exchanges == 0 {
            received.part = Part::Start;
        }
    }
}

impl AsyncRead for MaskingStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(context, buffer))?;
        self.line.mask(&mut buffer.filled_mut()[before..]);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for MaskingStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        pieces: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, pieces)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

fn needs_escape(byte: u8) -> bool {
    matches!(byte, b'"' | b'<' | b'>' | b'`' | 0x80..)
}
