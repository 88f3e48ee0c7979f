//! The endpoints for probes, scrapers and people: plain HTTP on the port of the gRPC services.
//!
//! | path | answer |
//! |---|---|
//! | `/` | the console, a page for people |
//! | `/health` | whether no alarm is raised and a linearizable read succeeds, in JSON; `?serializable=true` asks this replica alone, `?exclude=NOSPACE` ignores an alarm |
//! | `/livez` | whether this replica answers at all |
//! | `/readyz` | whether the cluster answers through this replica, and the node has regained its votes and makes progress |
//! | `/readyz/NAME` | one of those checks, or [a keyspace's own](crate::keyspace::KeyspaceProbe) |
//! | `/version` | the version of etcd whose behaviour the node has |
//! | `/metrics` | counters and gauges, in Prometheus' text, or OpenMetrics if that is accepted |
//!
//! Of these, `/livez` and `/readyz` take `?verbose`, `?exclude=CHECK`, and a check's name behind a slash.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Method, Response, StatusCode, Uri, header};
use quorate_core::NodeId;
use quorate_frontend::node_client::NodeClient;
use quorate_frontend::plain_http::{HttpApi, TEXT, text};
use quorate_frontend::vitals::Vitals;
use quorate_frontend::watch_server::WatchServer;
use quorate_http::{HttpPort, HttpRoute, ResponseBody, RouteRequest, RouteResponse};
use quorate_root::error::Error;
use quorate_runtime::Metrics as RuntimeMetrics;
use quorate_tls::LogThrottle;

use crate::console::{DataView, files};
use crate::keyspace::KeyspaceAdmin;
use crate::metrics::grpc::GrpcMetrics;
use crate::metrics::{self, ApiMetrics, Counters};
use crate::probes::{self, Check, health, probe};
use crate::security::PortSecurity;
use crate::users::GrantLanguage;

/// The content type of JSON.
pub const JSON: &str = "application/json";
const PLAIN_METRICS: &str = "text/plain; version=0.0.4; charset=utf-8";
const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
const LEADER_CHECK_EVERY: Duration = Duration::from_millis(50);

/// The endpoints of one node, with the state that they report.
#[derive(Clone, Debug)]
pub struct Endpoints {
    /// The node's id.
    pub member: NodeId,
    /// A client of the node, without a user.
    pub node: NodeClient,
    /// The node's votes and clocks.
    pub vitals: Vitals,
    /// The metrics of the event loop, the disk and the peer connections.
    pub runtime: Arc<RuntimeMetrics>,
    /// The node's watches.
    pub watch_server: Arc<WatchServer>,
    /// The counters of proposals and health checks.
    pub counters: Arc<Counters>,
    /// The HTTP port that serves the endpoints.
    pub port: Arc<HttpPort>,
    /// The risks and the certificates of the node's ports.
    pub security: PortSecurity,
    /// All keyspaces, in the order of their metrics.
    pub keyspaces: Vec<Arc<dyn KeyspaceAdmin>>,
    /// The APIs' languages of permissions, in the order of a user's grants.
    pub grant_languages: Vec<Arc<dyn GrantLanguage>>,
    /// The counters of the port's gRPC calls.
    pub grpc_metrics: Arc<GrpcMetrics>,
    /// The metrics of all client APIs, those of gRPC included.
    pub api_metrics: Vec<Arc<dyn ApiMetrics>>,
    /// How long a health check waits for a read.
    pub health_timeout: Duration,
    /// The version of etcd that `/version` and `/metrics` report.
    pub etcd_version: &'static str,
    /// Turns an error of the node into the text that clients of this port expect.
    pub error_text: fn(Error) -> String,
    /// Limits the log lines about failed health checks.
    pub log_throttle: Arc<LogThrottle>,
}

/// The parts that a node's optional APIs add to its HTTP port.
#[derive(Debug, Default)]
pub struct Mounts {
    /// The APIs that speak HTTP.
    pub apis: Vec<Arc<dyn HttpApi>>,
    /// The APIs' metrics, in the order of `/metrics`.
    pub metrics: Vec<Arc<dyn ApiMetrics>>,
    /// The APIs' views in the console.
    pub views: Vec<Arc<dyn DataView>>,
}

impl HttpRoute for Endpoints {
    fn takes(&self, _: &Parts) -> bool {
        true
    }

    fn handle(self: Arc<Self>, request: RouteRequest<'_>) -> RouteResponse<'_> {
        Box::pin(async move {
            let RouteRequest { head, .. } = &request;
            self.respond(&head.method, &head.uri, &head.headers).await.map(ResponseBody::plain)
        })
    }
}

impl Endpoints {
    /// Answers one request.
    pub async fn respond(
        &self,
        method: &Method,
        uri: &Uri,
        headers: &HeaderMap,
    ) -> Response<Bytes> {
        let path = uri.path();
        let query = uri.query().unwrap_or("");
        let (endpoint, check) = match path[1.min(path.len())..].split_once('/') {
            Some((endpoint, check)) => (endpoint, Some(check)),
            None => (&path[1.min(path.len())..], None),
        };
        let of_keyspace = self
            .keyspaces
            .iter()
            .find_map(|it| it.probe().filter(|it| Some(it.name) == check))
            .map(Check::Keyspace);
        let checks = match (endpoint, check) {
            ("livez", _) => Check::LIVE,
            ("readyz", _) if of_keyspace.is_some() => of_keyspace.as_slice(),
            ("readyz", _) => Check::READY,
            ("health" | "version" | "metrics", None) => &[],
            _ if files::file(path).is_some() => &[],
            _ => return not_found(path),
        };
        if method != Method::GET {
            let mut response = text(StatusCode::METHOD_NOT_ALLOWED, TEXT, "only GET is allowed\n");
            response.headers_mut().insert(header::ALLOW, HeaderValue::from_static("GET"));
            return response;
        }
        if let Some(file) = files::file(path) {
            return file;
        }
        match (endpoint, check) {
            ("health", _) => health(self, query).await,
            ("version", _) => self.version(),
            ("metrics", _) => self.metrics(headers).await,
            (_, None) => probe(self, endpoint, checks.iter().copied(), query).await,
            (_, Some(name)) => match checks.iter().find(|check| check.name() == name) {
                Some(check) => probe(self, endpoint, std::iter::once(*check), query).await,
                None => not_found(path),
            },
        }
    }

    /// Whether this replica can be read, as `/livez` checks.
    pub async fn is_live(&self) -> bool {
        probes::read(self, true).await.is_ok()
    }

    /// Ends when the node has no leader, or has stopped.
    pub async fn leaderless(&self) {
        while self.node.status().await.is_ok_and(|status| status.leader.is_some()) {
            tokio::time::sleep(LEADER_CHECK_EVERY).await;
        }
    }

    /// The version of etcd without its patch: `3.7`.
    pub fn etcd_release(&self) -> &'static str {
        self.etcd_version.rsplit_once('.').map_or(self.etcd_version, |(release, _)| release)
    }

    fn version(&self) -> Response<Bytes> {
        let (server, release) = (self.etcd_version, self.etcd_release());
        let json = format!(
            r#"{{"etcdserver":"{server}","etcdcluster":"{release}.0","storage":"{release}.0"}}"#
        );
        text(StatusCode::OK, JSON, json)
    }

    async fn metrics(&self, headers: &HeaderMap) -> Response<Bytes> {
        let open_metrics = match metrics::open_metrics(self).await.map_err(self.error_text) {
            Ok(open_metrics) => open_metrics,
            Err(reason) => return text(StatusCode::SERVICE_UNAVAILABLE, TEXT, reason + "\n"),
        };
        let mut accepted =
            headers.get_all(header::ACCEPT).iter().filter_map(|kind| kind.to_str().ok());
        if accepted.any(|kinds| kinds.contains("application/openmetrics-text")) {
            text(StatusCode::OK, OPEN_METRICS, open_metrics)
        } else {
            text(StatusCode::OK, PLAIN_METRICS, metrics::plain_text(&open_metrics))
        }
    }
}

fn not_found(path: &str) -> Response<Bytes> {
    // A client port with Consul's API answers these paths itself.
    if path.starts_with("/v1/") {
        let hint = "Consul's API is not here; it is on the client port of a node with --consul\n";
        return text(StatusCode::NOT_FOUND, TEXT, hint.to_owned());
    }
    let hint = format!(
        "nothing at {path}; there are / for people, /health, /livez, /readyz, /version and /metrics, \
         the gRPC services of etcd v3 over HTTP/2, and the same in JSON below /v3/\n"
    );
    text(StatusCode::NOT_FOUND, TEXT, hint)
}
