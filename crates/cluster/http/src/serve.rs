//! The port: accepts connections with or without TLS, distinguishes gRPC from JSON and plain HTTP, and lets calls finish
//! when the node stops.

use std::convert::Infallible;
use std::ops::ControlFlow;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderValue, Request, Response, StatusCode, header};
use hyper::body::{Body, Frame, Incoming, SizeHint};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use quorate_frontend::head_timeout::{HeadTimeout, Requests, UnderWay};
use quorate_frontend::listener::{Caller, ClientListener, KeepAlive};
use quorate_tls::{LogThrottle, Stream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::task::JoinSet;

use crate::console;
use crate::error::Error;
use crate::face::Face;
use crate::gateway;
use crate::grpc::{self, Payload, is_grpc};
use crate::http2::{self, Head, Limits, Reply, Replying, RequestBody};
use crate::metadata::Metadata;
use crate::other_api;
use crate::pages;
use crate::websocket;

/// How long a client may take to send the preface of HTTP/2, or the head of an HTTP/1.1 request.
const HEAD_WITHIN: Duration = Duration::from_secs(30);
/// So much of an HTTP/2 request's head needs none of the memory budget, so that a probe is answered when that is used up.
const FREE_HEAD_BYTES: usize = 4 << 10;
/// What a client is sent that speaks plain HTTP to a port of TLS.
const NOT_TLS: &[u8] =
    b"HTTP/1.0 400 Bad Request\r\nContent-Type: text/plain\r\nConnection: close\r\n\r\n\
this port speaks TLS only; write https:// for it\n";

/// How many connections a port for metrics may have. They are not counted among those of clients, so that a node can be
/// monitored when clients use all of theirs.
pub const METRICS_CONNECTIONS_MAX: usize = 64;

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
    let limits = Limits { streams_max: face.config.calls_per_connection_max, keep_alive };
    let is_closing = watch::Sender::new(false);
    // Dropping the set ends every connection, and with it every call.
    let mut connections = JoinSet::new();
    loop {
        let (accepted, permit) = tokio::select! {
            () = &mut shutdown => break,
            Some(_) = connections.join_next() => continue,
            accepted = accepting.next() => accepted.map_err(Error::Accept)?,
        };
        let (face, log_throttle) = (face.clone(), log_throttle.clone());
        let mut is_closing = is_closing.subscribe();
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
            let client = Arc::new(Client { face, caller, is_for_metrics });
            let closing = async move {
                // The wait fails only if this task is being cut off.
                let _ = is_closing.wait_for(|is_closing| *is_closing).await;
            };
            if let Err(error) = client.serve(stream, limits, closing).await {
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
    is_closing.send_replace(true);
    let drained = async { while connections.join_next().await.is_some() {} };
    if tokio::time::timeout(drain_timeout, drained).await.is_err() {
        tracing::info!(connections = connections.len(), "cut off connections with calls under way");
    }
    Ok(())
}

/// What the requests of one connection share.
struct Client {
    face: Arc<Face>,
    caller: Caller,
    is_for_metrics: bool,
}

impl Client {
    /// Serves a connection from its first request to its last. Once `closing` ends, it takes no new ones.
    async fn serve(
        self: Arc<Self>,
        stream: Stream,
        limits: Limits,
        closing: impl Future<Output = ()>,
    ) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        let mut closing = pin!(closing);
        let requests = Arc::<Requests>::default();
        let mut stream = HeadTimeout::new(stream, HEAD_WITHIN, requests.clone());
        let is_http2 = tokio::select! {
            is_http2 = stream.read_preface() => is_http2?,
            () = &mut closing => return Ok(()),
        };
        if is_http2 {
            let service = Box::new(move |head: &Head<'_>, body| self.reply(head, body));
            return Ok(http2::serve(stream, limits, service, closing).await?);
        }
        let service = service_fn(move |mut request: Request<Incoming>| {
            let (client, under_way) = (self.clone(), requests.begin());
            let is_socket = websocket::is_asked_for(request.headers());
            let upgrade = is_socket.then(|| (hyper::upgrade::on(&mut request), under_way.clone()));
            Box::pin(async move {
                let answer = client.respond(request, upgrade).await;
                Ok::<_, Infallible>(answer.map(|payload| Answer { payload, _under_way: under_way }))
            })
        });
        let mut builder = http1::Builder::new();
        // `head_timeout` limits the time for a head. Scripts expect the names of headers in title case, as etcd writes them.
        builder.header_read_timeout(None).title_case_headers(true);
        let mut connection =
            Box::pin(builder.serve_connection(TokioIo::new(stream), service).with_upgrades());
        tokio::select! {
            served = &mut connection => return Ok(served?),
            () = closing => connection.as_mut().graceful_shutdown(),
        }
        Ok(connection.await?)
    }

    /// Begins to reply to a request over HTTP/2.
    fn reply(self: &Arc<Self>, head: &Head<'_>, body: RequestBody) -> Replying {
        let other = |response| Reply::Other(Box::new(response));
        if self.is_for_metrics || !is_grpc(head.content_type) {
            // Such a request keeps its head, and HPACK lets a few bytes of a client stand for a long one.
            let mut reservation = self.face.memory_budget.reservation();
            let long_bytes = head.parts_bytes().saturating_sub(FREE_HEAD_BYTES);
            if let Err(error) = reservation.grow_to(long_bytes) {
                let refusal = refusal(StatusCode::TOO_MANY_REQUESTS, &error);
                return Box::pin(std::future::ready(other(refusal)));
            }
            let (client, head) = (self.clone(), head.to_parts());
            return Box::pin(async move {
                let _reservation = reservation;
                other(match head {
                    Ok(head) => client.respond(Request::from_parts(head, body), None).await,
                    Err(error) => refusal(StatusCode::BAD_REQUEST, &error),
                })
            });
        }
        let method = match grpc::method_at(&self.face, head.path()) {
            Ok(method) => method,
            Err(error) => return Box::pin(std::future::ready(other(grpc::refusal(error)))),
        };
        let metadata = Metadata::of_fields(head.headers(), self.caller.certified_user());
        let face = self.face.clone();
        Box::pin(async move {
            match grpc::call(&face, method, metadata, body).await {
                Ok(payload) => Reply::Call(payload),
                Err(error) => other(grpc::refusal(error)),
            }
        })
    }

    /// Answers what is no gRPC over HTTP/2. Only HTTP/1.1 has an `upgrade` to a WebSocket.
    async fn respond<B>(
        &self,
        request: Request<B>,
        upgrade: Option<(OnUpgrade, UnderWay)>,
    ) -> Response<Payload>
    where
        B: Body<Data = Bytes> + Send + Unpin + 'static,
    {
        let Client { face, caller, is_for_metrics } = self;
        let (head, body) = request.into_parts();
        let path = head.uri.path();
        let common_name = caller.certified_user();
        if *is_for_metrics {
            return face
                .admin
                .respond(&head.method, &head.uri, &head.headers)
                .await
                .map(Payload::plain);
        }
        let allowed = match pages::admit(&face.config, &face.log_throttle, &head, caller.is_tls) {
            ControlFlow::Break(answer) => return answer,
            ControlFlow::Continue(origin) => origin,
        };
        let common_name =
            common_name.filter(|_| !pages::is_from_unlisted_origin(&face.config, &head));
        if let Some(api) = face.other_api.as_deref().filter(|api| path.starts_with(api.prefix())) {
            return other_api::respond(face, api, head, body, caller.address, common_name).await;
        }
        let mut answer =
            if is_grpc(head.headers.get(header::CONTENT_TYPE).map(HeaderValue::as_bytes)) {
                let metadata = Metadata::of(&head.headers, common_name);
                let call =
                    async { grpc::call(face, grpc::method_at(face, path)?, metadata, body).await };
                call.await.map_or_else(grpc::refusal, grpc::answered)
            } else if gateway::below_prefix(path).is_some() {
                match upgrade {
                    Some((upgrade, under_way)) => {
                        websocket::open(face, &head, common_name, upgrade, under_way)
                    }
                    None => {
                        let metadata = Metadata::of_json(&head.headers, common_name);
                        gateway::respond(face, &head.method, path, metadata, body).await
                    }
                }
            } else if let Some(calls) = &face.console
                && path.starts_with(quorate_admin::console::PREFIX)
            {
                let from = (caller.address, caller.certified_user());
                Box::pin(console::respond(face, calls, &head, body, from)).await
            } else {
                face.admin.respond(&head.method, &head.uri, &head.headers).await.map(Payload::plain)
            };
        pages::label(&face.config, &mut answer, allowed);
        answer
    }
}

/// Whether a connection ended because what came first was no HTTP.
fn is_not_http(error: &(dyn std::error::Error + Send + Sync + 'static)) -> bool {
    error.downcast_ref::<hyper::Error>().is_some_and(hyper::Error::is_parse)
}

/// An answer. Its request counts as under way until this is dropped.
struct Answer {
    payload: Payload,
    _under_way: UnderWay,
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

fn refusal(status: StatusCode, error: &dyn std::error::Error) -> Response<Payload> {
    let mut response = Response::new(Payload::plain(format!("{error}\n")));
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("text/plain"));
    response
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
