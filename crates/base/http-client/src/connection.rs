//! One connection to a server, which carries one request at a time.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, join};
use http::response::Parts;
use http::{Request, StatusCode};
use http_body_util::{BodyExt, Full};
use hyper::body::{Body, Incoming};
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use quorate_tls::{Dialer, Stream};
use tokio::net::TcpStream;
use tokio::task::JoinHandle;
use tokio::time::timeout;

/// The longest head of a proxy's answer.
const PROXY_HEAD_BYTES_MAX: usize = 16 << 10;
/// hyper allocates room for so many headers with each response. Its own limit is 100.
const LENIENT_HEADERS_MAX: usize = 1_000;

/// The half of hyper's client that reads and writes the stream.
type Driver = http1::Connection<TokioIo<Stream>, Full<Bytes>>;

/// A connection to a server. Dropping it closes the socket. Only [`Connection::open`] has a time limit.
#[derive(Debug)]
pub struct Connection {
    sender: SendRequest<Full<Bytes>>,
    /// The task of the [`Driver`]. Its errors reach the request that is in flight.
    driver: JoinHandle<hyper::Result<()>>,
    /// The unread part of the last response.
    body: Option<Incoming>,
}

/// How a connection writes and reads the heads of its messages.
#[derive(Clone, Copy, Debug, Default)]
pub struct HeadOptions {
    /// Whether names are written as `User-Agent` instead of `user-agent`.
    pub has_title_case: bool,
    /// The longest head of a response, at least 8 KiB. Without it, hyper allows about 400 KiB.
    pub bytes_max: Option<usize>,
    /// Whether a response may have folded, invalid or very many headers, as with Go's client. A proxy must not allow that.
    pub is_lenient: bool,
}

/// Why a request has got no response.
#[derive(Debug)]
pub struct SendError {
    /// If this is false, no byte of the request was written, so it is safe to repeat.
    pub may_have_happened: bool,
    pub(crate) cause: hyper::Error,
}

impl Connection {
    /// Connects to `HOST:PORT`, with TLS if there is a dialer. TCP and TLS may each take the time `within`.
    pub fn open<'a>(
        address: &'a str,
        dialer: Option<&'a Dialer>,
        within: Duration,
    ) -> BoxFuture<'a, io::Result<Self>> {
        Box::pin(async move {
            Self::over(dial(address, dialer, within).await?, HeadOptions::default()).await
        })
    }

    /// Speaks HTTP over a stream that the caller has opened.
    pub fn over(stream: Stream, options: HeadOptions) -> BoxFuture<'static, io::Result<Self>> {
        Box::pin(async move {
            let (sender, driver) = handshake(stream, options).await?;
            Ok(Self { sender, driver: tokio::spawn(driver), body: None })
        })
    }

    /// Sends a request, and returns the head of the response. The caller sets all headers but a body's `Content-Length`.
    pub fn send(&mut self, request: Request<Bytes>) -> BoxFuture<'_, Result<Parts, SendError>> {
        Box::pin(async move {
            let sent = self.sender.try_send_request(request.map(Full::new)).await;
            let response = sent.map_err(|mut failed| SendError {
                may_have_happened: failed.take_message().is_none(),
                cause: failed.into_error(),
            })?;
            let (head, body) = response.into_parts();
            self.body = Some(body);
            Ok(head)
        })
    }

    /// The next piece of the response's body, or none at its end. A body that is cut off is an error.
    pub fn next_piece(&mut self) -> BoxFuture<'_, io::Result<Option<Bytes>>> {
        Box::pin(async move {
            while let Some(body) = &mut self.body {
                match body.frame().await.transpose().map_err(io::Error::other)? {
                    Some(frame) if frame.is_data() => return Ok(frame.into_data().ok()),
                    Some(_trailers) => {}
                    None => self.body = None,
                }
            }
            Ok(None)
        })
    }

    /// Reads the response's body, but stops once it has more than `bytes_max`. So the result's length shows whether it is whole.
    pub fn read_body(&mut self, bytes_max: usize) -> BoxFuture<'_, io::Result<Vec<u8>>> {
        Box::pin(async move {
            let mut bytes = Vec::new();
            while bytes.len() <= bytes_max
                && let Some(piece) = self.next_piece().await?
            {
                bytes.extend_from_slice(&piece);
            }
            Ok(bytes)
        })
    }

    /// The unread bytes of the body, by the server's `Content-Length`; 0 without that header.
    pub fn announced_bytes(&self) -> u64 {
        self.body.as_ref().map_or(0, |body| body.size_hint().lower())
    }

    /// Waits until the connection takes another request. Returns false if it is closed.
    pub(crate) async fn ready(&mut self) -> bool {
        self.sender.ready().await.is_ok()
    }
}

impl Drop for Connection {
    /// An idle driver closes the stream in order when its sender is gone. A busy one might wait for a silent server without end.
    fn drop(&mut self) {
        if !self.sender.is_ready() {
            self.driver.abort();
        }
    }
}

impl From<SendError> for io::Error {
    fn from(error: SendError) -> Self {
        io::Error::other(error.cause)
    }
}

/// Sends a `CONNECT` request to a proxy (RFC 9110, section 9.3.6). Returns the socket, which then leads to the server, or
/// the status of the proxy's refusal. The client must speak first in the tunnel, as it does in TLS.
pub fn tunnel(
    proxy: TcpStream,
    request: Request<Bytes>,
) -> BoxFuture<'static, io::Result<Result<TcpStream, StatusCode>>> {
    Box::pin(async move {
        let options =
            HeadOptions { bytes_max: Some(PROXY_HEAD_BYTES_MAX), ..HeadOptions::default() };
        let (mut sender, driver) = handshake(Stream::Plain(proxy), options).await?;
        // This future drops the sender and the body of a refusal, which ends the driver.
        let asking = async move {
            let sent = sender.try_send_request(request.map(Full::new)).await;
            sent.map(|response| response.status()).map_err(|it| io::Error::other(it.into_error()))
        };
        let (status, rest) = join(asking, driver.without_shutdown()).await;
        Ok(match status? {
            status if !status.is_success() => Err(status),
            _ => Ok(rest.map_err(io::Error::other)?.io.into_inner().into_tcp()),
        })
    })
}

pub(crate) async fn dial(
    address: &str,
    dialer: Option<&Dialer>,
    within: Duration,
) -> io::Result<Stream> {
    let tcp = timeout(within, TcpStream::connect(address)).await??;
    tcp.set_nodelay(true)?;
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    Ok(match dialer {
        Some(dialer) => timeout(within, dialer.connect(host, tcp)).await??,
        None => Stream::Plain(tcp),
    })
}

async fn handshake(
    stream: Stream,
    options: HeadOptions,
) -> io::Result<(SendRequest<Full<Bytes>>, Driver)> {
    let mut builder = http1::Builder::new();
    builder.title_case_headers(options.has_title_case);
    if options.is_lenient {
        builder.allow_obsolete_multiline_headers_in_responses(true);
        builder.allow_spaces_after_header_name_in_responses(true);
        builder.ignore_invalid_headers_in_responses(true).max_headers(LENIENT_HEADERS_MAX);
    }
    if let Some(bytes_max) = options.bytes_max {
        builder.max_buf_size(bytes_max);
    }
    builder.handshake(TokioIo::new(stream)).await.map_err(io::Error::other)
}
