//! The port: accepts connections with or without TLS, distinguishes gRPC from JSON and plain HTTP, and lets calls finish
//! when the node stops.

use std::convert::Infallible;
use std::io;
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
use quorate_frontend::connections;
use quorate_frontend::head_timeout::{HeadTimeout, Requests, UnderWay};
use quorate_frontend::listener::{Caller, ClientListener, KeepAlive};
use quorate_tls::{LogThrottle, Stream};
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;

use crate::evictable::EvictableStream;
use crate::http2::{self, Http2Limits, Http2Reply, RequestHead, ResponseFuture};
use crate::raw_targets::{Exchange, MaskingStream, RequestLine};
use crate::shares::{Admission, Share};
use crate::{HttpBody, HttpRouter, ResponseBody, RouteRequest, is_grpc, pages};

/// How long a client may take to send the preface of HTTP/2, or the head of an HTTP/1.1 request.
const HEAD_WITHIN: Duration = Duration::from_secs(30);
/// So much of an HTTP/2 request's head needs none of the memory budget, so that a probe is answered when that is used up.
const FREE_HEAD_BYTES: usize = 4 << 10;
/// The response to a client that speaks plain HTTP to a port of TLS.
const NOT_TLS: &[u8] =
    b"HTTP/1.0 400 Bad Request\r\nContent-Type: text/plain\r\nConnection: close\r\n\r\n\
this port speaks TLS only; write https:// for it\n";
const NO_PLACE: &str =
    "nothing was changed: this API has all the connections that it may have on this node";

/// How many connections a port for metrics may have. They are not counted among those of clients, so that a node can be
/// monitored when clients use all of theirs.
pub const METRICS_CONNECTIONS_MAX: usize = 64;

/// The future of [`HttpRouter::serve`]. It fails if the listener is lost.
pub type ServeFuture = Pin<Box<dyn Future<Output = io::Result<()>> + Send>>;

impl HttpRouter {
    /// Serves clients at a listener until `shutdown` is ready, then lets calls in flight end for
    /// [`drain_timeout_ms`](crate::HttpConfig::drain_timeout_ms) and cuts off the rest.
    ///
    /// Calls run on the caller's runtime; one thread is enough. If a client goes away, its call is dropped.
    pub fn serve(
        &self,
        listener: impl Into<ClientListener>,
        shutdown: impl Future<Output = ()> + Send + 'static,
    ) -> ServeFuture {
        boxed(listener.into(), Arc::new(self.clone()), Box::pin(shutdown), false)
    }

    /// Serves only the fallback route, for probes and scrapers.
    pub fn serve_metrics(
        &self,
        listener: ClientListener,
        shutdown: impl Future<Output = ()> + Send + 'static,
    ) -> ServeFuture {
        boxed(listener, Arc::new(self.clone()), Box::pin(shutdown), true)
    }
}

/// An `async fn` is compiled by each crate that awaits it, with all that it awaits. Behind a box it is compiled here, once.
#[inline(never)]
fn boxed(
    client_listener: ClientListener,
    router: Arc<HttpRouter>,
    shutdown: Pin<Box<dyn Future<Output = ()> + Send>>,
    is_for_metrics: bool,
) -> ServeFuture {
    Box::pin(accept_all(client_listener, router, shutdown, is_for_metrics))
}

async fn accept_all(
    client_listener: ClientListener,
    router: Arc<HttpRouter>,
    mut shutdown: Pin<Box<dyn Future<Output = ()> + Send>>,
    is_for_metrics: bool,
) -> io::Result<()> {
    let port = &router.port;
    let log_throttle = Arc::new(LogThrottle::default());
    let permits = match is_for_metrics {
        true => Arc::new(Semaphore::new(METRICS_CONNECTIONS_MAX)),
        false => port.permits.clone(),
    };
    let keep_alive = port
        .config
        .keep_alive_interval
        .map(|interval| KeepAlive { interval, timeout: port.config.keep_alive_timeout });
    let accepting = client_listener.accept_with(permits, keep_alive, log_throttle.clone());
    let limits = Http2Limits { streams_max: port.config.calls_per_connection_max, keep_alive };
    let is_closing = watch::Sender::new(false);
    // Dropping the set ends every connection, and with it every call.
    let mut connections = JoinSet::new();
    loop {
        let (accepted, permit) = tokio::select! {
            () = &mut shutdown => break,
            Some(_) = connections.join_next() => continue,
            accepted = accepting.next() => accepted?,
        };
        let (router, log_throttle) = (router.clone(), log_throttle.clone());
        let mut is_closing = is_closing.subscribe();
        connections.spawn(async move {
            // Before the handshake, so that it counts as long as it is open.
            let _open = router.port.open_connection(permit);
            let address = accepted.address();
            let Some((stream, caller)) = accepted.open(NOT_TLS).await else { return };
            connections::register(caller.connection.clone());
            let is_tls = caller.is_tls;
            if is_tls {
                let common_name = caller.shown_name();
                tracing::debug!(%address, common_name, "a client shook hands");
            }
            let revoked = caller.standing.revoked();
            let is_shared = !is_for_metrics && !router.apis.is_empty();
            let admission = is_shared.then(|| Admission::new(router.port.shares.clone()));
            let client = Arc::new(Client { router, caller, is_for_metrics, admission });
            let closing = async move {
                // The wait fails only if this task is being cut off.
                let _ = is_closing.wait_for(|is_closing| *is_closing).await;
            };
            let served = tokio::select! {
                biased;
                () = revoked => return,
                served = client.clone().serve(stream, limits, closing) => served,
                () = client.refused() => return,
            };
            if let Err(error) = served {
                tracing::debug!(error, "a connection broke");
                if !is_tls && is_not_http(&*error) && log_throttle.is_news("not HTTP") {
                    tracing::warn!(%address, "a client speaks no HTTP to a port of http://; if it speaks TLS, write \
                        http:// in its endpoints, or give this node --cert-file, --key-file and https:// in --listen-client-urls");
                }
            }
        });
    }
    drop(accepting);
    port.is_stopping.send_replace(true);
    let drain_timeout = Duration::from_millis(port.config.drain_timeout_ms);
    is_closing.send_replace(true);
    let drained = async { while connections.join_next().await.is_some() {} };
    if tokio::time::timeout(drain_timeout, drained).await.is_err() {
        tracing::info!(connections = connections.len(), "cut off connections with calls under way");
    }
    Ok(())
}

/// The state that the requests of one connection share.
struct Client {
    router: Arc<HttpRouter>,
    caller: Caller,
    is_for_metrics: bool,
    /// None if the port has only one API.
    admission: Option<Admission>,
}

impl Client {
    /// Serves a connection from its first request to its last. Once `closing` ends, it takes no new ones.
    async fn serve(
        self: Arc<Self>,
        stream: Stream,
        limits: Http2Limits,
        closing: impl Future<Output = ()>,
    ) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        let mut closing = pin!(closing);
        let requests = Arc::<Requests>::default();
        let replies = self.router.port.replies.clone();
        let stream = EvictableStream::new(stream, replies.clone());
        let mut stream = HeadTimeout::new(stream, HEAD_WITHIN, requests.clone());
        let is_http2 = tokio::select! {
            is_http2 = stream.read_preface() => is_http2?,
            () = &mut closing => return Ok(()),
        };
        if is_http2 {
            // A client of gRPC connects long before its first call.
            self.enter(Share::Grpc, false);
            let at_gate = self.caller.connection.requests.clone();
            let service = Box::new(move |head: &RequestHead<'_>, body| {
                self.reply(head, HttpBody::Http2(body))
            });
            return Ok(http2::serve(stream, limits, replies, (service, at_gate), closing).await?);
        }
        let line = Arc::<RequestLine>::default();
        let stream = MaskingStream { stream, line: line.clone() };
        let service = service_fn(move |mut request: Request<Incoming>| {
            let exchange = line.restore(request.uri_mut());
            let (client, under_way) = (self.clone(), requests.begin());
            let is_socket = pages::asks_for_websocket(request.headers());
            let upgrade = is_socket.then(|| (hyper::upgrade::on(&mut request), under_way.clone()));
            Box::pin(async move {
                let exchange = exchange?;
                let request = request.map(|body| HttpBody::Http1(Box::new(body)));
                let answer = client.respond(request, upgrade).await;
                Ok::<_, io::Error>(answer.map(|payload| Answer {
                    payload,
                    _under_way: under_way,
                    _exchange: exchange,
                }))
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
    fn reply(self: &Arc<Self>, head: &RequestHead<'_>, body: HttpBody) -> ResponseFuture {
        let other = |response| Http2Reply::Other(Box::new(response));
        if self.is_for_metrics || !is_grpc(head.content_type) {
            // Such a request keeps its head, and HPACK lets a few bytes of a client stand for a long one.
            let mut reservation = self.router.port.requests.reservation();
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
        if !self.enter(Share::Grpc, true) {
            return Box::pin(std::future::ready(other(self.refuse(true))));
        }
        self.router.grpc.clone().call(head, &self.caller, body)
    }

    fn enter(&self, share: Share, is_final: bool) -> bool {
        self.admission.as_ref().is_none_or(|it| it.enter(share, is_final))
    }

    /// Returns when the connection is to be closed, because its API has no place for it.
    async fn refused(&self) {
        match &self.admission {
            Some(admission) => admission.refused().await,
            None => std::future::pending().await,
        }
    }

    /// The response on a connection without a place. A client of gRPC takes its status for UNAVAILABLE.
    fn refuse(&self, is_http2: bool) -> Response<ResponseBody> {
        if self.router.port.log_throttle.is_news("no place") {
            tracing::warn!(address = %self.caller.address, "refused a client's connection: its API has its share of the port's \
                connections; if clients need more, raise --memory or the limit on open files");
        }
        let mut response = refusal(StatusCode::TOO_MANY_REQUESTS, &NO_PLACE);
        if !is_http2 {
            response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        response
    }

    /// Answers a request other than gRPC over HTTP/2. Only HTTP/1.1 has an `upgrade` to a WebSocket.
    async fn respond(
        &self,
        request: Request<HttpBody>,
        upgrade: Option<(OnUpgrade, UnderWay)>,
    ) -> Response<ResponseBody> {
        let (head, body) = request.into_parts();
        let is_http2 = matches!(body, HttpBody::Http2(_));
        if !self.enter(self.router.share_of(&head), is_http2) {
            return self.refuse(is_http2);
        }
        let request =
            RouteRequest { head, body, caller: &self.caller, certified_user: None, upgrade };
        match self.is_for_metrics {
            true => self.router.fallback.clone().handle(request).await,
            false => self.router.respond(request).await,
        }
    }
}

/// Whether a connection ended because what came first was no HTTP.
fn is_not_http(error: &(dyn std::error::Error + Send + Sync + 'static)) -> bool {
    error.downcast_ref::<hyper::Error>().is_some_and(hyper::Error::is_parse)
}

/// An answer. Its request counts as in flight until this is dropped.
struct Answer {
    payload: ResponseBody,
    _under_way: UnderWay,
    _exchange: Exchange,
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

fn refusal(status: StatusCode, error: &dyn std::fmt::Display) -> Response<ResponseBody> {
    let mut response = Response::new(ResponseBody::plain(format!("{error}\n")));
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("text/plain"));
    response
}
