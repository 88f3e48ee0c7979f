//! What a node answers at its HTTP ports while root's event loop hangs in its disk. That loop serves the ports otherwise.
//!
//! Each request is refused with the cause, so these answers need neither a login nor any state of the node.

use std::future::ready;
use std::sync::Arc;

use http::StatusCode;
use http::request::Parts;
use quorate_admin::wire::Finding;
use quorate_frontend::listener::Caller;
use quorate_frontend::plain_http::{TEXT, text};
use quorate_http::{
    GrpcService, Http2Reply, HttpBody, HttpConfig, HttpPort, HttpRoute, HttpRouter, RequestHead,
    ResponseFuture, RouteRequest, RouteResponse, status,
};
use quorate_members::progress::Cause;
use tonic::Status;

#[derive(Debug)]
struct Refuser;

/// A port that refuses all requests.
pub fn router(config: HttpConfig) -> HttpRouter {
    // The requests that wait for the loop may hold all of the node's memory.
    let port = HttpPort::new(HttpConfig { memory: Default::default(), ..config });
    let (grpc, fallback) = (Arc::new(Refuser), Arc::new(Refuser));
    HttpRouter { port, grpc, apis: Vec::new(), routes: Vec::new(), fallback }
}

/// The finding of `doctor`, if the text of an error has that refusal.
pub fn hung_disk_in(error: &str) -> Option<Finding> {
    error.contains(&message()).then(|| crate::checkup::progress::finding(Cause::HungDisk))
}

impl GrpcService for Refuser {
    fn call(self: Arc<Self>, _: &RequestHead<'_>, _: &Caller, _: HttpBody) -> ResponseFuture {
        let mut response = text(StatusCode::OK, "application/grpc", "");
        response.headers_mut().extend(status::trailers(&Status::unavailable(message())));
        Box::pin(ready(Http2Reply::Other(Box::new(response))))
    }
}

impl HttpRoute for Refuser {
    fn takes(&self, _: &Parts) -> bool {
        true
    }

    fn handle(self: Arc<Self>, request: RouteRequest<'_>) -> RouteResponse<'_> {
        let (code, path) = (StatusCode::SERVICE_UNAVAILABLE, request.head.uri.path());
        Box::pin(ready(if path == "/health" {
            let json = serde_json::json!({ "health": "false", "reason": message() });
            text(code, "application/json", json.to_string())
        } else if path.starts_with("/v3") {
            status::json_error(&Status::unavailable(message()))
        } else {
            text(code, TEXT, format!("[-]progress failed: {}\n", Cause::HungDisk.text()))
        }))
    }
}

fn message() -> String {
    format!("NO PROGRESS: {}", Cause::HungDisk.text())
}
