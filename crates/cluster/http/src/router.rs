//! The APIs on the port, and the choice of one for a request.

use std::fmt::Debug;
use std::ops::ControlFlow;
use std::pin::Pin;
use std::sync::Arc;

use http::Response;
use http::request::Parts;
use hyper::upgrade::OnUpgrade;
use quorate_frontend::certificate_names::CertificateNames;
use quorate_frontend::head_timeout::UnderWay;
use quorate_frontend::listener::Caller;
use quorate_frontend::plain_http::HttpApi;

use crate::shares::Share;
use crate::{HttpBody, HttpPort, RequestHead, ResponseBody, ResponseFuture, pages, plain_api};

/// The APIs of a port. A request goes to the first one that takes it, in the order of these fields.
#[derive(Clone, Debug)]
pub struct HttpRouter {
    /// The port's settings and limits.
    pub port: Arc<HttpPort>,
    /// Takes all gRPC calls over HTTP/2.
    pub grpc: Arc<dyn GrpcService>,
    /// The APIs that take whole requests below a prefix.
    pub apis: Vec<Arc<dyn HttpApi>>,
    /// The APIs that read the bodies of requests themselves.
    pub routes: Vec<Arc<dyn HttpRoute>>,
    /// Takes all other requests, and all requests at a listener for metrics.
    pub fallback: Arc<dyn HttpRoute>,
}

/// Answers gRPC calls from the connection's buffer, so that a call needs no map of headers.
pub trait GrpcService: Debug + Send + Sync {
    /// Begins a call.
    fn call(
        self: Arc<Self>,
        head: &RequestHead<'_>,
        caller: &Caller,
        body: HttpBody,
    ) -> ResponseFuture;
}

/// Answers some of the requests that have passed the checks of host and origin.
pub trait HttpRoute: Debug + Send + Sync {
    /// Whether a request is for this route.
    fn takes(&self, head: &Parts) -> bool;

    /// Answers a request. The future is dropped if the client leaves.
    fn handle(self: Arc<Self>, request: RouteRequest<'_>) -> RouteResponse<'_>;
}

/// A request whose head has arrived.
pub struct RouteRequest<'a> {
    /// The method, URL and headers.
    pub head: Parts,
    /// The unread body.
    pub body: HttpBody,
    /// The client's address and certificate.
    pub caller: &'a Caller,
    /// The user that the certificate logs in; none for a page of an origin that `--cors` does not name.
    pub certified_user: Option<Arc<CertificateNames>>,
    /// The upgrade to a WebSocket, if an HTTP/1.1 client asks for one.
    pub upgrade: Option<(OnUpgrade, UnderWay)>,
}

/// The future of [`HttpRoute::handle`].
pub type RouteResponse<'a> = Pin<Box<dyn Future<Output = Response<ResponseBody>> + Send + 'a>>;

impl HttpRouter {
    /// Answers a client's request, other than gRPC over HTTP/2.
    pub(crate) async fn respond(&self, mut request: RouteRequest<'_>) -> Response<ResponseBody> {
        let (port, head) = (&self.port, &request.head);
        let allowed =
            match pages::admit(&port.config, &port.log_throttle, head, request.caller.is_tls) {
                ControlFlow::Break(response) => return response,
                ControlFlow::Continue(origin) => origin,
            };
        request.certified_user = request
            .caller
            .certified_user()
            .filter(|_| !pages::is_from_unlisted_origin(&port.config, head));
        if let Some(api) = self.api_for(head) {
            return plain_api::respond(port, api.as_ref(), request).await;
        }
        let route = self.routes.iter().find(|route| route.takes(head)).unwrap_or(&self.fallback);
        let mut response = route.clone().handle(request).await;
        pages::label(&port.config, &mut response, allowed);
        response
    }

    /// The share of the port's connections that a request belongs to.
    pub(crate) fn share_of(&self, head: &Parts) -> Share {
        match self.api_for(head) {
            Some(api) if api.is_urgent(head) => Share::Urgent,
            Some(_) => Share::PlainApi,
            None => Share::Grpc,
        }
    }

    fn api_for(&self, head: &Parts) -> Option<&Arc<dyn HttpApi>> {
        self.apis.iter().find(|api| head.uri.path().starts_with(api.prefix()))
    }
}

/// Whether a request with this `content-type` is a gRPC call.
pub fn is_grpc(content_type: Option<&[u8]>) -> bool {
    content_type.is_some_and(|kind| kind.starts_with(b"application/grpc"))
}
