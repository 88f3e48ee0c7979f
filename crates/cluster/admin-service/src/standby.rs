//! What a member of a standby answers at its HTTP ports while it runs no node: until it has found its archive, and while it
//! prepares its data directory. It answers `/livez`, and refuses all other requests.
//!
//! No answer has data, a name or the cause of a failure, so none needs a login.

use std::future::ready;
use std::sync::Arc;

use http::StatusCode;
use http::request::Parts;
use quorate_frontend::listener::Caller;
use quorate_frontend::plain_http::{TEXT, text};
use quorate_http::{
    GrpcService, Http2Reply, HttpBody, HttpConfig, HttpPort, HttpRoute, HttpRouter, RequestHead,
    ResponseFuture, RouteRequest, RouteResponse, status,
};
use tonic::Status;

const REFUSAL: &str =
    "this member of a standby is starting or being promoted; see `quorate standby status`";

#[derive(Debug)]
struct StandbyPort;

/// The port of such a member.
pub fn router(config: HttpConfig) -> HttpRouter {
    let (port, grpc) = (HttpPort::new(config), Arc::new(StandbyPort));
    HttpRouter { port, grpc, apis: Vec::new(), routes: Vec::new(), fallback: Arc::new(StandbyPort) }
}

impl GrpcService for StandbyPort {
    fn call(self: Arc<Self>, _: &RequestHead<'_>, _: &Caller, _: HttpBody) -> ResponseFuture {
        let mut response = text(StatusCode::OK, "application/grpc", "");
        response.headers_mut().extend(status::trailers(&Status::unavailable(REFUSAL)));
        Box::pin(ready(Http2Reply::Other(Box::new(response))))
    }
}

impl HttpRoute for StandbyPort {
    fn takes(&self, _: &Parts) -> bool {
        true
    }

    fn handle(self: Arc<Self>, request: RouteRequest<'_>) -> RouteResponse<'_> {
        let code = StatusCode::SERVICE_UNAVAILABLE;
        Box::pin(ready(match request.head.uri.path() {
            "/livez" => text(StatusCode::OK, TEXT, "ok\n"),
            "/health" => {
                let json = serde_json::json!({ "health": "false", "reason": REFUSAL });
                text(code, "application/json", json.to_string())
            }
            path if path.starts_with("/v3") => status::json_error(&Status::unavailable(REFUSAL)),
            _ => text(code, TEXT, format!("{REFUSAL}\n")),
        }))
    }
}
