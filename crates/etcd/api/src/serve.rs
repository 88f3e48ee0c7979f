//! The port: accepts connections with or without TLS, distinguishes gRPC from JSON and plain HTTP, and lets calls finish
//! when the node stops.

use std::convert::Infallible;
use std::ops::ControlFlow;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, Request, Response, Version, header};
use hyper::body::{Body, Frame, Incoming, SizeHint};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use hyper_util::server::graceful::{GracefulShutdown, Watcher};
use quorate_frontend::head_timeout::{HeadTimeout, Requests, UnderWay};
use quorate_frontend::listener::{Caller, ClientListener, KeepAlive};
use quorate_tls::{LogThrottle, Stream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;

use crate::error::Error;
use crate::face::Face;
use crate::gateway;
use crate::grpc::{self, Payload};
use crate::metadata::Metadata;
use crate::other_api;
use crate::pages;
use crate::websocket;

/// How long a client may take to send the preface of HTTP/2, or the head of an HTTP/1.1 request.
const HEAD_WITHIN: Duration = Duration::from_secs(30);
/// How many calls of one connection may be cancelled before the server has seen them. Many arrive together after a node was
/// suspended and its clients' calls timed out. More than this is treated as an attack ("rapid reset").
const CANCELLED_CALLS_MAX: usize = 1 << 14;
/// How many calls of one connection hyper may reset because of a protocol error, such as data for a call that is already
/// answered. hyper never resets this count while the connection lives.
const BROKEN_CALLS_MAX: usize = 1 << 24;
/// The longest metadata of a call, in bytes, as in etcd.
const METADATA_BYTES_MAX: u32 = 16 << 20;
/// What a client is sent that speaks plain HTTP to a port of TLS.
const NOT_TLS: &[u8] =
    b"HTTP/1.0 400 Bad Request\r\nContent-Type: text/plain\r\nConnection: close\r\n\r\n\
this port speaks TLS only; write https:// for it\n";

/// How many connections a port for metrics may have. They are not counted among those of clients, so that a node can be
/// monitored when clients use all of theirs.
pub const METRICS_CONNECTIONS_MAX: usize = 64;

/// The bytes of the connection's window that are reserved for a call whose message has not been read yet, however short the
/// message is. h2 counts each message of less than 256 bytes as that long, and closes the connection with
/// `too_many_data_frames` once half a window of them is unread.
const UNREAD_CALL_BYTES: u32 = 512;
/// hyper's own window, and the largest that HTTP/2 has (RFC 9113, section 6.9.1), in bytes.
const WINDOW_BYTES: std::ops::RangeInclusive<u32> = 1 << 20..=(1 << 31) - 1;

/// Serves clients at a listener until `shutdown` is ready, then lets calls under way end for
/// [`drain_timeout_ms`](crate::FaceConfig::drain_timeout_ms) and cuts off the rest.
///
/// Calls run on the runtime that this runs on; one thread is enough. If a client goes away, its call is dropped, and the
/// node's answer is discarded.
///
/// # Errors
/// [`Error::Accept`] if the port is lost.
pub fn serve(
    client_listener: impl Into<ClientListener>,
    face: Arc<Face>,
    shutdown: impl Future<Output = ()> + Send + 'static,
) -> Serving {
    boxed(client_listener.into(), face, Box::pin(shutdown), false)
}

/// As [`serve`], but there are only the endpoints for probes and scrapers.
///
/// # Errors
/// As [`serve`].
pub fn serve_metrics(
    client_listener: impl Into<ClientListener>,
    face: Arc<Face>,
    shutdown: impl Future<Output = ()> + Send + 'static,
) -> Serving {
    boxed(client_listener.into(), face, Box::pin(shutdown), true)
}

/// What [`serve`] returns.
pub type Serving = Pin<Box<dyn Future<Output = Result<(), Error>> + Send>>;

/// An `async fn` is compiled by each crate that awaits it, with all that it awaits. Behind a box it is compiled here, once.
#[inline(never)]
fn boxed(
    client_listener: ClientListener,
    face: Arc<Face>,
    shutdown: Pin<Box<dyn Future<Output = ()> + Send>>,
    is_for_metrics: bool,
) -> Serving {
    Box::pin(accept_all(client_listener, face, shutdown, is_for_metrics))
}

async fn accept_all(
    client_listener: ClientListener,
    face: Arc<Face>,
    mut shutdown: Pin<Box<dyn Future<Output = ()> + Send>>,
    is_for_metrics: bool,
) -> Result<(), Error> {
    let log_throttle = Arc::new(LogThrottle::default());
    let permits = match is_for_metrics {
        true => Arc::new(Semaphore::new(METRICS_CONNECTIONS_MAX)),
        false => face.connections.clone(),
    };
    let keep_alive = face
        .config
        .keep_alive_interval
        .map(|interval| KeepAlive { interval, timeout: face.config.keep_alive_timeout });
    let accepting = client_listener.accept_with(permits, keep_alive, log_throttle.clone());
    let mut builder = Builder::new(TokioExecutor::new());
    // `head_timeout` limits the time for a head. Scripts expect the names of headers in title case, as etcd writes them.
    builder.http1().timer(TokioTimer::new()).header_read_timeout(None).title_case_headers(true);
    builder
        .http2()
        .timer(TokioTimer::new())
        .auto_date_header(false)
        .keep_alive_interval(face.config.keep_alive_interval)
        .keep_alive_timeout(face.config.keep_alive_timeout)
        .initial_connection_window_size(window_bytes(face.config.calls_per_connection_max))
        .max_concurrent_streams(face.config.calls_per_connection_max)
        .max_pending_accept_reset_streams(CANCELLED_CALLS_MAX)
        .max_local_error_reset_streams(BROKEN_CALLS_MAX)
        .max_header_list_size(METADATA_BYTES_MAX);
    let builder = Arc::new(builder);
    let graceful = GracefulShutdown::new();
    // Dropping the set ends every connection, and with it every call.
    let mut connections = JoinSet::new();
    loop {
        let (accepted, permit) = tokio::select! {
            () = &mut shutdown => break,
            Some(_) = connections.join_next() => continue,
            accepted = accepting.next() => accepted.map_err(Error::Accept)?,
        };
        let (builder, face) = (builder.clone(), face.clone());
        let (watcher, log_throttle) = (graceful.watcher(), log_throttle.clone());
        connections.spawn(async move {
            // Before the handshake, so that it counts as long as it is open.
            let _open = OpenConnection::new(face.clone(), permit);
            let address = accepted.address();
            let Some((stream, caller)) = accepted.open(NOT_TLS).await else { return };
            let is_tls = caller.is_tls;
            if is_tls {
                let common_name = caller.shown_name();
                tracing::debug!(%address, common_name, "a client shook hands");
            }
            let served = connection(&builder, watcher, stream, caller, face, is_for_metrics);
            if let Err(error) = served.await {
                tracing::debug!(error, "a connection broke");
                if !is_tls && is_not_http(&*error) && log_throttle.is_news("not HTTP") {
                    tracing::warn!(%address, "a client speaks no HTTP to a port of http://; if it speaks TLS, write \
                        http:// in its endpoints, or give this node --cert-file, --key-file and https:// in --listen-client-urls");
                }
            }
        });
    }
    drop(accepting);
    face.is_stopping.send_replace(true);
    let drain_timeout = Duration::from_millis(face.config.drain_timeout_ms);
    if tokio::time::timeout(drain_timeout, graceful.shutdown()).await.is_err() {
        tracing::info!(connections = connections.len(), "cut off connections with calls under way");
    }
    Ok(())
}

/// How many unread bytes a connection may have. It is enough for all the calls that may be under way on it, so that a
/// client may send short calls faster than the server begins them.
fn window_bytes(calls_max: u32) -> u32 {
    calls_max.saturating_mul(UNREAD_CALL_BYTES).clamp(*WINDOW_BYTES.start(), *WINDOW_BYTES.end())
}

/// One connection from its first request to its last.
fn connection(
    builder: &Builder<TokioExecutor>,
    watcher: Watcher,
    stream: Stream,
    caller: Caller,
    face: Arc<Face>,
    is_for_metrics: bool,
) -> impl Future<Output = Result<(), Box<dyn std::error::Error + Send + Sync>>> + Send + 'static {
    let caller = Arc::new(caller);
    let requests = Arc::<Requests>::default();
    let stream = HeadTimeout::new(stream, HEAD_WITHIN, requests.clone());
    let service = service_fn(move |request: Request<Incoming>| {
        let under_way = (request.version() != Version::HTTP_2).then(|| requests.begin());
        let answering =
            respond(face.clone(), caller.clone(), request, is_for_metrics, under_way.clone());
        // Boxed, because hyper and tokio copy the future several times on its way into a task.
        let answering = Box::pin(answering);
        async move {
            let answer = answering.await;
            Ok::<_, Infallible>(answer.map(|payload| Answer { payload, _under_way: under_way }))
        }
    });
    let connection =
        builder.serve_connection_with_upgrades(TokioIo::new(stream), service).into_owned();
    watcher.watch(connection)
}

/// Whether a connection ended because what came first was no HTTP.
fn is_not_http(error: &(dyn std::error::Error + Send + Sync + 'static)) -> bool {
    error.downcast_ref::<hyper::Error>().is_some_and(hyper::Error::is_parse)
}

/// An answer. Its request counts as under way until this is dropped.
struct Answer {
    payload: Payload,
    _under_way: Option<UnderWay>,
}

impl Body for Answer {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        Pin::new(&mut self.payload).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.payload.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.payload.size_hint()
    }
}

async fn respond(
    face: Arc<Face>,
    caller: Arc<Caller>,
    request: Request<Incoming>,
    is_for_metrics: bool,
    under_way: Option<UnderWay>,
) -> Response<Payload> {
    let is_call = request.version() == Version::HTTP_2 && is_grpc(request.headers());
    if is_call && !is_for_metrics {
        let (head, body) = request.into_parts();
        let metadata = Metadata::of(&head.headers, caller.certified_user());
        // Don't keep the headers: they may be long, and a call may last for days.
        let uri = head.uri;
        drop(head.headers);
        return grpc::call(&face, uri.path(), metadata, body).await;
    }
    // Boxed, so that the future of a call stays small.
    Box::pin(respond_with_page(face, caller, request, is_for_metrics, under_way)).await
}

/// Answers what is no gRPC over HTTP/2.
async fn respond_with_page(
    face: Arc<Face>,
    caller: Arc<Caller>,
    mut request: Request<Incoming>,
    is_for_metrics: bool,
    under_way: Option<UnderWay>,
) -> Response<Payload> {
    // Only HTTP/1.1 has upgrades.
    let is_socket = under_way.is_some() && websocket::is_asked_for(request.headers());
    let upgrade = is_socket.then(|| hyper::upgrade::on(&mut request));
    let (head, body) = request.into_parts();
    let path = head.uri.path();
    let common_name = caller.certified_user();
    if is_for_metrics {
        return face
            .admin
            .respond(&head.method, &head.uri, &head.headers)
            .await
            .map(Payload::plain);
    }
    let is_grpc = is_grpc(&head.headers);
    let allowed = match pages::admit(&face.config, &face.log_throttle, &head, caller.is_tls) {
        ControlFlow::Break(answer) => return answer,
        ControlFlow::Continue(origin) => origin,
    };
    let common_name = common_name.filter(|_| !pages::is_from_unlisted_origin(&face.config, &head));
    if let Some(api) = face.other_api.as_deref().filter(|api| path.starts_with(api.prefix())) {
        return other_api::respond(&face, api, head, body, caller.address, common_name).await;
    }
    let mut answer = if is_grpc {
        grpc::call(&face, path, Metadata::of(&head.headers, common_name), body).await
    } else if path.starts_with(gateway::PREFIX) {
        match upgrade {
            Some(upgrade) => websocket::open(&face, &head, common_name, upgrade, under_way),
            None => {
                let metadata = Metadata::of_json(&head.headers, common_name);
                gateway::respond(&face, &head.method, path, metadata, body).await
            }
        }
    } else {
        face.admin.respond(&head.method, &head.uri, &head.headers).await.map(Payload::plain)
    };
    pages::label(&face.config, &mut answer, allowed);
    answer
}

fn is_grpc(headers: &HeaderMap) -> bool {
    headers
        .get(header::CONTENT_TYPE)
        .is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"))
}

/// Counts a connection for as long as it is open.
pub(crate) struct OpenConnection {
    face: Arc<Face>,
    _permit: OwnedSemaphorePermit,
}

impl OpenConnection {
    pub(crate) fn new(face: Arc<Face>, permit: OwnedSemaphorePermit) -> Self {
        face.admin.counters.count_connection(1);
        OpenConnection { face, _permit: permit }
    }
}

impl Drop for OpenConnection {
    fn drop(&mut self) {
        self.face.admin.counters.count_connection(-1);
    }
}
