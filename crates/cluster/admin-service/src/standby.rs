//! What a member of a standby answers at its HTTP ports: `/livez` and `/metrics`. It refuses all other requests.
//!
//! No answer has data, a name or the cause of a failure, so none needs a login.

use std::fmt::Write as _;
use std::future::ready;
use std::sync::{Arc, Mutex};

use http::StatusCode;
use http::request::Parts;
use quorate_archive::StandbyReport;
use quorate_core::lock;
use quorate_frontend::clock;
use quorate_frontend::listener::Caller;
use quorate_frontend::plain_http::{TEXT, text};
use quorate_http::{
    GrpcService, Http2Reply, HttpBody, HttpConfig, HttpPort, HttpRoute, HttpRouter, RequestHead,
    ResponseFuture, RouteRequest, RouteResponse, status,
};
use tonic::Status;

const REFUSAL: &str = "this node belongs to a standby, and serves no client until that is promoted; see `quorate standby status`";
const PLAIN_METRICS: &str = "text/plain; version=0.0.4; charset=utf-8";

#[derive(Debug)]
struct StandbyPort {
    report: Arc<Mutex<StandbyReport>>,
    started_ms: u64,
}

/// The port of a member that keeps this report current.
pub fn router(config: HttpConfig, report: Arc<Mutex<StandbyReport>>) -> HttpRouter {
    let answers = Arc::new(StandbyPort { report, started_ms: clock::read().system.0 });
    let (port, grpc) = (HttpPort::new(config), answers.clone());
    HttpRouter { port, grpc, apis: Vec::new(), routes: Vec::new(), fallback: answers }
}

impl StandbyPort {
    fn metrics(&self) -> String {
        let report = lock(&self.report).clone();
        let since_ms = if report.point > 0 { report.complete_until_ms } else { self.started_ms };
        let gauges = [
            (
                "lag_seconds",
                "The age of the last restore point that this member has applied, or the wait for the first one",
                clock::read().system.0.saturating_sub(since_ms) / 1000,
            ),
            (
                "delay_seconds",
                "For how long this member stays behind on purpose",
                report.delay_ms.div_ceil(1000),
            ),
            (
                "interval_seconds",
                "The time between two restore points",
                report.interval_ms.div_ceil(1000),
            ),
            (
                "point",
                "The number of the last restore point that this member has applied",
                report.point,
            ),
            (
                "failing",
                "1 if this member's last attempt to follow the archive has failed",
                report.error.is_some().into(),
            ),
        ];
        let mut page = String::new();
        for (name, help, value) in gauges {
            let name = format!("quorate_standby_{name}");
            writeln!(page, "# HELP {name} {help}.\n# TYPE {name} gauge\n{name} {value}")
                .expect("a string takes any text");
        }
        page
    }
}

impl GrpcService for StandbyPort {
    fn call(self: Arc<Self>, _: &RequestHead<'_>, _: &Caller, _: HttpBody) -> ResponseFuture {
        let mut response = text(StatusCode::OK, "application/grpc", "");
        response.headers_mut().extend(status::trailers(&Status::failed_precondition(REFUSAL)));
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
            "/metrics" => text(StatusCode::OK, PLAIN_METRICS, self.metrics()),
            "/health" => {
                let json = serde_json::json!({ "health": "false", "reason": REFUSAL });
                text(code, "application/json", json.to_string())
            }
            path if path.starts_with("/v3") => {
                status::json_error(&Status::failed_precondition(REFUSAL))
            }
            _ => text(code, TEXT, format!("{REFUSAL}\n")),
        }))
    }
}
