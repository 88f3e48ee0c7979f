//! The endpoints for probes, scrapers and people: plain HTTP on the port of the gRPC services.
//!
//! | path | answer |
//! |---|---|
//! | `/` | the [console](crate::console), a page for people |
//! | `/health` | whether no alarm is raised and a linearizable read succeeds, in JSON; `?serializable=true` asks this replica alone, `?exclude=NOSPACE` passes over an alarm |
//! | `/livez` | whether this replica answers at all |
//! | `/readyz` | whether the cluster answers through this replica, and the node has regained its votes since its start |
//! | `/version` | the version of etcd whose behaviour the face has |
//! | `/metrics` | counters and gauges, in Prometheus' text, or OpenMetrics if that is accepted |
//!
//! Of these, `/livez` and `/readyz` take `?verbose`, `?exclude=CHECK`, and a check's name behind a slash.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method, Response, StatusCode, Uri, header};
use quorate_kv::error::Error as StoreError;
use quorate_kv::request::Query;
use quorate_node::DEFAULT_GROUP;
use quorate_node::error::Error as NodeError;
use quorate_node::service::Alarm;

use crate::console;
use crate::convert;
use crate::error::Error;
use crate::face::{ETCD_VERSION, Face};
use crate::grpc::Payload;
use crate::metrics;
use crate::proto::etcdserverpb as wire;

pub(crate) const TEXT: &str = "text/plain; charset=utf-8";
const JSON: &str = "application/json";
const PLAIN_METRICS: &str = "text/plain; version=0.0.4; charset=utf-8";
const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// How many shards a failed check names.
const SHARDS_NAMED_MAX: usize = 10;

/// One thing that `/livez` and `/readyz` look at.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Check {
    DataCorruption,
    SerializableRead,
    LinearizableRead,
    NonLearner,
    Votes,
}

impl Check {
    const LIVE: &[Check] = &[Check::SerializableRead];
    const READY: &[Check] = &[
        Check::DataCorruption,
        Check::SerializableRead,
        Check::LinearizableRead,
        Check::NonLearner,
        Check::Votes,
    ];

    fn name(self) -> &'static str {
        match self {
            Check::DataCorruption => "data_corruption",
            Check::SerializableRead => "serializable_read",
            Check::LinearizableRead => "linearizable_read",
            Check::NonLearner => "non_learner",
            Check::Votes => "votes",
        }
    }

    /// Why the check fails, if it does.
    async fn failure(self, face: &Face) -> Result<Option<String>, Error> {
        Ok(match self {
            Check::SerializableRead => read(face, true).await.map(|()| None)?,
            Check::LinearizableRead => read(face, false).await.map(|()| None)?,
            Check::DataCorruption => {
                let alarm = raised(face, |alarm| alarm == Alarm::Corrupt).await?;
                alarm.map(|alarm| Error::Alarmed(name_of(alarm)).to_string())
            }
            Check::NonLearner => {
                face.node.status().await?.is_learner.then(|| Error::Learner.to_string())
            }
            Check::Votes => missing_votes(face).await?,
        })
    }
}

/// Says which votes the node should have and has not, if any.
async fn missing_votes(face: &Face) -> Result<Option<String>, Error> {
    let status = face.node.status().await?;
    let missing = face.vitals.missing_votes.borrow();
    // The loss of a log's end may be found out after the start.
    if missing.contains(&DEFAULT_GROUP) || !(status.is_counted || status.is_learner) {
        return Ok(Some("this node has yet to catch up and regain its vote in the cluster".into()));
    }
    let mut named: Vec<_> =
        missing.iter().take(SHARDS_NAMED_MAX).map(|it| it.0.to_string()).collect();
    if missing.len() > named.len() {
        named.push(format!("and {} more", missing.len() - named.len()));
    }
    let text = "this node has yet to catch up and regain its vote in these shards";
    Ok((!named.is_empty()).then(|| format!("{text}: {}", named.join(", "))))
}

/// Answers one request.
pub(crate) async fn respond(
    face: &Arc<Face>,
    method: &Method,
    uri: &Uri,
    headers: &HeaderMap,
) -> Response<Payload> {
    let path = uri.path();
    let query = uri.query().unwrap_or("");
    let (endpoint, check) = match path[1.min(path.len())..].split_once('/') {
        Some((endpoint, check)) => (endpoint, Some(check)),
        None => (&path[1.min(path.len())..], None),
    };
    let checks = match (endpoint, check) {
        ("livez", _) => Check::LIVE,
        ("readyz", _) => Check::READY,
        ("health" | "version" | "metrics", None) => &[],
        _ if console::file(path).is_some() => &[],
        _ => return not_found(path),
    };
    if method != Method::GET {
        let mut response = text(StatusCode::METHOD_NOT_ALLOWED, TEXT, "only GET is allowed\n");
        response.headers_mut().insert(header::ALLOW, HeaderValue::from_static("GET"));
        return response;
    }
    if let Some(file) = console::file(path) {
        return file;
    }
    match (endpoint, check) {
        ("health", _) => health(face, query).await,
        ("version", _) => version(),
        ("metrics", _) => metrics(face, headers).await,
        (_, None) => probe(face, endpoint, checks.iter().copied(), query).await,
        (_, Some(name)) => match checks.iter().find(|check| check.name() == name) {
            Some(check) => probe(face, endpoint, std::iter::once(*check), query).await,
            None => not_found(path),
        },
    }
}

async fn health(face: &Face, query: &str) -> Response<Payload> {
    let serializable = has(query, "serializable", "true");
    let verdict = judge(face, query, serializable).await;
    face.counters.count_health_check(verdict.is_ok());
    match verdict {
        Ok(()) => text(StatusCode::OK, JSON, r#"{"health":"true","reason":""}"#),
        Err(reason) => {
            if face.log_throttle.is_news(&reason) {
                tracing::warn!(reason, "a health check failed");
            }
            let json = serde_json::json!({ "health": "false", "reason": reason }).to_string();
            text(StatusCode::SERVICE_UNAVAILABLE, JSON, json)
        }
    }
}

/// Why the node is not healthy, in etcd's words.
async fn judge(face: &Face, query: &str, serializable: bool) -> Result<(), String> {
    let failed = |error: Error| format!("RANGE ERROR:{error}");
    let is_minded = |alarm| !has(query, "exclude", name_of(alarm));
    if let Some(alarm) = raised(face, is_minded).await.map_err(failed)? {
        return Err(format!("ALARM {}", name_of(alarm)));
    }
    let status = face.node.status().await.map_err(|error| failed(error.into()))?;
    if status.leader.is_none() && !serializable {
        return Err("RAFT NO LEADER".to_owned());
    }
    read(face, serializable).await.map_err(failed)
}

/// Runs the checks that are not excluded, and says how each went if it was asked or if one failed.
async fn probe(
    face: &Face,
    endpoint: &str,
    checks: impl Iterator<Item = Check>,
    query: &str,
) -> Response<Payload> {
    let mut report = String::new();
    let mut passed = true;
    for check in checks {
        let name = check.name();
        if has(query, "exclude", name) {
            continue;
        }
        match check.failure(face).await.unwrap_or_else(|error| Some(error.to_string())) {
            None => report.push_str(&format!("[+]{name} ok\n")),
            Some(error) => {
                passed = false;
                report.push_str(&format!("[-]{name} failed: {error}\n"));
            }
        }
    }
    face.counters.count_health_check(passed);
    if !passed {
        if face.log_throttle.is_news(&report) {
            tracing::warn!(endpoint, report, "a probe failed");
        }
        return text(StatusCode::SERVICE_UNAVAILABLE, TEXT, report);
    }
    let is_verbose = query.split('&').any(|pair| pair == "verbose" || pair.starts_with("verbose="));
    let report = if is_verbose { report + "ok\n" } else { "ok\n".to_owned() };
    text(StatusCode::OK, TEXT, report)
}

/// The first alarm that concerns this node and is of a kind, as far as the node knows. Those of other members do, but
/// for their full disks.
async fn raised(face: &Face, is_of_kind: impl Fn(Alarm) -> bool) -> Result<Option<Alarm>, Error> {
    let members = face.node.members(false).await?.members;
    let mut raised = members.iter().flat_map(|member| {
        let is_own = member.node == face.config.member_id;
        member.info.alarms().filter(move |alarm| is_own || *alarm != Alarm::DiskFull)
    });
    Ok(raised.find(|alarm| is_of_kind(*alarm)))
}

/// The name that etcd gives it.
fn name_of(alarm: Alarm) -> &'static str {
    match alarm {
        Alarm::NoSpace | Alarm::DiskFull => "NOSPACE",
        Alarm::Corrupt => "CORRUPT",
    }
}

/// Reads a key that need not be there.
pub(crate) async fn read(face: &Face, serializable: bool) -> Result<(), Error> {
    let request = wire::RangeRequest {
        key: "health".into(),
        serializable,
        keys_only: true,
        ..Default::default()
    };
    let query = Query::Range(convert::range_request(request)?);
    let timeout = Duration::from_millis(face.config.health_timeout_ms);
    match tokio::time::timeout(timeout, face.query(query, serializable)).await {
        // A node that refuses a request without a user is healthy.
        Ok(Err(Error::Store(StoreError::UserEmpty))) => Ok(()),
        Ok(answer) => answer.map(|_| ()),
        Err(_) => Err(NodeError::TimedOut.into()),
    }
}

fn version() -> Response<Payload> {
    let json = format!(r#"{{"etcdserver":"{ETCD_VERSION}","etcdcluster":"{ETCD_VERSION}"}}"#);
    text(StatusCode::OK, JSON, json)
}

async fn metrics(face: &Face, headers: &HeaderMap) -> Response<Payload> {
    let status = match face.node.status().await {
        Ok(status) => status,
        Err(error) => {
            let reason = format!("{}\n", Error::from(error));
            return text(StatusCode::SERVICE_UNAVAILABLE, TEXT, reason);
        }
    };
    // There are no shards before the first feature level.
    let shards = match status.level.0 {
        0 => Vec::new(),
        _ => face.node.shards().await.unwrap_or_default(),
    };
    let ranges = match status.level >= quorate_node::levels::RANGES {
        true => face.node.ranges().await.unwrap_or_default(),
        false => Vec::new(),
    };
    let open_metrics = metrics::open_metrics(&metrics::Shown {
        member: face.config.member_id,
        counters: &face.counters,
        watched: face.watch_server.watched(),
        runtime: &face.runtime,
        status: &status,
        shards: &shards,
        ranges: &ranges,
        vitals: &face.vitals,
    });
    let mut accepted = headers.get_all(header::ACCEPT).iter().filter_map(|kind| kind.to_str().ok());
    if accepted.any(|kinds| kinds.contains("application/openmetrics-text")) {
        text(StatusCode::OK, OPEN_METRICS, open_metrics)
    } else {
        text(StatusCode::OK, PLAIN_METRICS, metrics::plain_text(&open_metrics))
    }
}

fn not_found(path: &str) -> Response<Payload> {
    let hint = format!(
        "nothing at {path}; there are / for people, /health, /livez, /readyz, /version and /metrics, \
         the gRPC services of etcd v3 over HTTP/2, and the same in JSON below /v3/\n"
    );
    text(StatusCode::NOT_FOUND, TEXT, hint)
}

/// Whether a query string has this pair.
fn has(query: &str, name: &str, value: &str) -> bool {
    query.split('&').any(|pair| pair.split_once('=') == Some((name, value)))
}

/// An answer of this content type.
pub(crate) fn text(
    status: StatusCode,
    kind: &'static str,
    body: impl Into<Bytes>,
) -> Response<Payload> {
    let mut response = Response::new(Payload::plain(body));
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(kind));
    response
}
