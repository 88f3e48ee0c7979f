//! The JSON gateway over WebSocket (RFC 6455), as in etcd. Each message of the client is one JSON object of the request, and
//! each line of the answer is one message. Web pages use it for watches, since browsers can't send a body and read the answer
//! at the same time.
//!
//! It works for every path of the gateway. A page can't set the header `authorization`, so it sends its token in
//! `sec-websocket-protocol`, as `Bearer, TOKEN`.

use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures_util::stream::SplitSink;
use futures_util::{SinkExt, StreamExt};
use http::header;
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Method, Response, StatusCode};
use hyper::body::Body;
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use quorate_core::lock;
use quorate_frontend::memory::{Reservation, SMALL_BYTES, StallTimer};
use quorate_frontend::plain_http::{TEXT, text};
use quorate_frontend::tasks;
use quorate_tls::Standing;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::Mutex;
use tokio::sync::mpsc::{Sender, channel};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::protocol::frame::Frame;
use tokio_tungstenite::tungstenite::protocol::frame::coding::{Data, OpCode};
use tokio_tungstenite::tungstenite::protocol::{Message, Role, WebSocketConfig};

use crate::error::Error;
use crate::face::{EtcdService, MESSAGE_OVERHEAD_BYTES};
use crate::gateway;
use crate::grpc::{Payload, next_piece};
use crate::metadata::Metadata;

/// The server appends this to the client's key, and answers with the hash (RFC 6455, section 1.3).
const ACCEPT_SUFFIX: &str = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11";
const VERSION: &str = "13";
/// The protocol's name that stands before the token.
const BEARER: &str = "Bearer";
/// How many messages of a client may wait.
const QUEUED_MAX: usize = 4;
const READ_BYTES: usize = 8 << 10;

type Socket = WebSocketStream<Counted>;

/// Counts the bytes of a message that has not arrived whole in the memory budget.
#[derive(Clone)]
struct Unread(Arc<std::sync::Mutex<(usize, Reservation)>>);

impl Unread {
    fn new(reservation: Reservation) -> Self {
        Unread(Arc::new(std::sync::Mutex::new((0, reservation))))
    }

    fn add(&self, bytes: usize) -> io::Result<()> {
        let mut unread = lock(&self.0);
        unread.0 += bytes;
        let all = unread.0;
        unread.1.grow_to(all).map_err(io::Error::other)
    }

    /// Is ready if the client has stalled within a large message while memory is short.
    fn poll_eviction(&self, timer: &mut StallTimer, context: &mut Context<'_>) -> Poll<io::Error> {
        let (bytes, reservation) = &*lock(&self.0);
        if *bytes <= SMALL_BYTES {
            return Poll::Pending;
        }
        timer.poll(reservation.pool(), context).map(io::Error::other)
    }

    /// Call this when a message is whole.
    fn clear(&self) {
        let mut unread = lock(&self.0);
        unread.0 = 0;
        unread.1.shrink_to(0);
    }
}

/// A connection that counts the bytes read from it.
struct Counted {
    io: TokioIo<Upgraded>,
    unread: Unread,
    stall_timer: StallTimer,
}

impl AsyncRead for Counted {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        if Pin::new(&mut self.io).poll_read(context, buffer)?.is_pending() {
            let Counted { unread, stall_timer, .. } = &mut *self;
            return unread.poll_eviction(stall_timer, context).map(Err);
        }
        self.stall_timer.stop();
        Poll::Ready(self.unread.add(buffer.filled().len() - before))
    }
}

impl AsyncWrite for Counted {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(context)
    }
}

/// Opens a WebSocket for calls of the method at the request's path.
pub(crate) fn open(
    face: &Arc<EtcdService>,
    head: &Parts,
    (metadata, standing): (Metadata, &Standing),
    upgrade: OnUpgrade,
    under_way: impl Send + 'static,
) -> Response<Payload> {
    let headers = &head.headers;
    let key = headers.get(header::SEC_WEBSOCKET_KEY).filter(|_| head.method == Method::GET);
    let is_known = headers.get(header::SEC_WEBSOCKET_VERSION).is_some_and(|said| said == VERSION);
    let Some(key) = key.filter(|_| is_known) else {
        let mut response = text(StatusCode::UPGRADE_REQUIRED, TEXT, "Upgrade Required\n");
        let version = HeaderValue::from_static(VERSION);
        response.headers_mut().insert(header::SEC_WEBSOCKET_VERSION, version);
        return response;
    };
    let path = head.uri.path().to_owned();
    if !gateway::has(&path) {
        return text(StatusCode::NOT_FOUND, TEXT, "Not Found\n");
    }
    // The WebSocket outlives the request that opens it, so it has a permit of its own.
    let Some(open) = face.admin.port.try_open_connection() else {
        return text(StatusCode::SERVICE_UNAVAILABLE, TEXT, "too many connections\n");
    };
    let (metadata, protocol) = with_token(headers, metadata);
    let (face, revoked) = (face.clone(), standing.revoked());
    tasks::spawn_unsupervised(async move {
        let _held = (open, under_way);
        match upgrade.await {
            Ok(upgraded) => tokio::select! {
                biased;
                () = revoked => {}
                () = converse(&face, &path, metadata, upgraded) => {}
            },
            Err(error) => tracing::debug!(%error, "a client asked for a WebSocket and left"),
        }
    });
    let mut response = Response::new(Payload::default());
    *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    let answers = response.headers_mut();
    answers.insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
    answers.insert(header::UPGRADE, HeaderValue::from_static("websocket"));
    answers.insert(header::SEC_WEBSOCKET_ACCEPT, accept(key));
    if let Some(protocol) = protocol {
        answers.insert(header::SEC_WEBSOCKET_PROTOCOL, protocol);
    }
    response
}

/// The value of `sec-websocket-accept`, which the client checks.
fn accept(key: &HeaderValue) -> HeaderValue {
    let said = [key.as_bytes(), ACCEPT_SUFFIX.as_bytes()].concat();
    let hash = STANDARD.encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, &said));
    HeaderValue::from_str(&hash).expect("base64 is a header's text")
}

/// The metadata of the call, and the protocol to confirm if the client has sent its token there.
fn with_token(headers: &HeaderMap, metadata: Metadata) -> (Metadata, Option<HeaderValue>) {
    let protocols = headers.get(header::SEC_WEBSOCKET_PROTOCOL).and_then(|said| said.to_str().ok());
    let token =
        protocols.and_then(|said| said.strip_prefix(BEARER)?.trim_start().strip_prefix(','));
    match token.and_then(|token| HeaderValue::from_str(token.trim()).ok()) {
        Some(token) => {
            let token = metadata.token.or(Some(token));
            (Metadata { token, ..metadata }, Some(HeaderValue::from_static(BEARER)))
        }
        None => (metadata, None),
    }
}

async fn converse(face: &Arc<EtcdService>, path: &str, metadata: Metadata, upgraded: Upgraded) {
    // Base64 makes four bytes of three.
    let bytes_max = (face.config.request_bytes_max + MESSAGE_OVERHEAD_BYTES) / 3 * 4;
    let config = WebSocketConfig::default()
        .read_buffer_size(READ_BYTES)
        .max_message_size(Some(bytes_max))
        .max_frame_size(Some(bytes_max));
    let unread = Unread::new(face.admin.port.requests.reservation());
    let io = Counted {
        io: TokioIo::new(upgraded),
        unread: unread.clone(),
        stall_timer: StallTimer::default(),
    };
    let socket = WebSocketStream::from_raw_socket(io, Role::Server, Some(config)).await;
    let (sink, mut source) = socket.split();
    let sink = Mutex::new(sink);
    let (requests, sent) = channel(QUEUED_MAX);
    let reading = async {
        while let Some(Ok(message)) = source.next().await {
            unread.clear();
            let is_end = message.is_close();
            let said = match message {
                Message::Text(text) => Bytes::from(text),
                Message::Binary(bytes) => bytes,
                _ => {
                    // Send the answer to a ping or a close, which tungstenite has queued. Read no more until it is sent.
                    if sink.lock().await.flush().await.is_err() || is_end {
                        break;
                    }
                    continue;
                }
            };
            pass_on(&requests, said).await;
        }
    };
    let answering = async {
        let answer =
            gateway::respond(face, &Method::POST, path, metadata, Payload::stream(sent)).await;
        let length = answer.headers().get(header::CONTENT_LENGTH);
        let announced = length.and_then(|it| it.to_str().ok()?.parse::<usize>().ok()).unwrap_or(0);
        if send_all(&sink, answer.into_body(), announced).await.is_err() {
            return;
        }
        // This fails if the client has left.
        let _ = sink.lock().await.close().await;
    };
    tokio::select! {
        // When the client leaves, its call is cancelled.
        () = reading => {}
        () = answering => {}
    }
}

/// The send fails if the call is over. Then `answering` closes the WebSocket.
async fn pass_on(requests: &Sender<Result<Bytes, Error>>, said: Bytes) {
    let _ = requests.send(Ok(said)).await;
}

/// Sends each line of a body as one message. A long line goes in several frames, because the socket's buffer never shrinks.
/// It fails if the body ends before its `announced` bytes.
async fn send_all(
    sink: &Mutex<SplitSink<Socket, Message>>,
    body: Payload,
    mut announced: usize,
) -> Result<(), Error> {
    let (mut body, mut kind) = (pin!(body), Data::Text);
    loop {
        let (mut piece, ends_line) = match next_piece(body.as_mut()).await? {
            Some(line) if line.ends_with(b"\n") => (line.slice(..line.len() - 1), true),
            Some(piece) => (piece, body.is_end_stream()),
            None if announced > 0 => return Err(Error::CutShort),
            None if kind == Data::Continue => (Bytes::new(), true),
            None => return Ok(()),
        };
        announced = announced.saturating_sub(piece.len());
        for _ in 0..piece.len().div_ceil(SMALL_BYTES).max(1) {
            let part = piece.split_to(piece.len().min(SMALL_BYTES));
            let is_final = ends_line && piece.is_empty();
            let frame = Message::Frame(Frame::message(part, OpCode::Data(kind), is_final));
            sink.lock().await.send(frame).await.map_err(|_| Error::Disconnected)?;
            kind = if is_final { Data::Text } else { Data::Continue };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(said: &[(header::HeaderName, &'static str)]) -> HeaderMap {
        said.iter().map(|(name, value)| (name.clone(), HeaderValue::from_static(value))).collect()
    }

    #[test]
    fn a_key_is_answered_as_the_standard_shows() {
        let key = HeaderValue::from_static("dGhlIHNhbXBsZSBub25jZQ==");
        assert_eq!(accept(&key), "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=");
    }

    #[test]
    fn a_page_names_its_token_among_the_protocols() {
        let said = headers(&[(header::SEC_WEBSOCKET_PROTOCOL, "Bearer, a.b.c")]);
        let (of_page, protocol) = with_token(&said, Metadata::of_json(&said, None));
        assert_eq!(
            (of_page.token.unwrap(), protocol.unwrap()),
            ("a.b.c".parse().unwrap(), "Bearer".parse().unwrap())
        );
        let said = headers(&[(header::SEC_WEBSOCKET_PROTOCOL, "chat")]);
        let (of_other, protocol) = with_token(&said, Metadata::of_json(&said, None));
        assert_eq!((of_other.token, protocol), (None, None));
    }
}
