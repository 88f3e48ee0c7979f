//! The health probes: `/health`, `/livez` and `/readyz`, with etcd's checks and texts.

use bytes::Bytes;
use futures_util::future::join_all;
use http::{Response, StatusCode};
use quorate_duties::START_GRACE;
use quorate_duties::service::Alarm;
use quorate_frontend::plain_http::{TEXT, text};
use quorate_kv::auth::AuthQuery;
use quorate_kv::error::Error as StoreError;
use quorate_kv::request::{KeyRange, Query, RangeRequest};
use quorate_multiraft::ROOT;
use quorate_root::error::Error;

use crate::endpoints::{Endpoints, JSON};
use crate::keyspace::KeyspaceProbe;

/// How many shards a failed check names.
const SHARDS_NAMED_MAX: usize = 10;

/// One check of `/livez` or `/readyz`.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Check {
    DataCorruption,
    SerializableRead,
    LinearizableRead,
    NonLearner,
    Votes,
    Progress,
    Keyspace(KeyspaceProbe),
}

impl Check {
    pub(crate) const LIVE: &[Check] = &[Check::SerializableRead];
    pub(crate) const READY: &[Check] = &[
        Check::DataCorruption,
        Check::SerializableRead,
        Check::LinearizableRead,
        Check::NonLearner,
        Check::Votes,
        Check::Progress,
    ];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Check::DataCorruption => "data_corruption",
            Check::SerializableRead => "serializable_read",
            Check::LinearizableRead => "linearizable_read",
            Check::NonLearner => "non_learner",
            Check::Votes => "votes",
            Check::Progress => "progress",
            Check::Keyspace(probe) => probe.name,
        }
    }

    /// Why the check fails, if it does.
    async fn failure(self, endpoints: &Endpoints, query: &str) -> Result<Option<String>, Error> {
        Ok(match self {
            Check::SerializableRead => read(endpoints, true).await.map(|()| None)?,
            Check::LinearizableRead => read(endpoints, false).await.map(|()| None)?,
            Check::DataCorruption => {
                let alarm = raised(endpoints, |alarm| alarm == Alarm::Corrupt).await?;
                alarm.map(|alarm| format!("alarm activated: {}", name_of(alarm)))
            }
            Check::NonLearner => {
                let status = endpoints.node.status().await?;
                let is_learner = status.is_learner && !status.is_data_node;
                is_learner.then(|| "etcdserver: the node is a learner".to_owned())
            }
            Check::Votes => missing_votes(endpoints).await?,
            Check::Progress => {
                endpoints.vitals.progress.lock().why_unready().map(|it| it.text().into())
            }
            Check::Keyspace(probe) => {
                // The state that the check reads does not change while the node hangs.
                let status =
                    tokio::time::timeout(endpoints.health_timeout, endpoints.node.status()).await;
                status.map_err(|_| Error::TimedOut)??;
                (probe.failure)(endpoints, query)
            }
        })
    }
}

/// Says which votes the node should have and has not, if any.
async fn missing_votes(endpoints: &Endpoints) -> Result<Option<String>, Error> {
    let status = endpoints.node.status().await?;
    let missing = endpoints.vitals.missing_votes.borrow();
    // The loss of a log's end may be found out after the start.
    if missing.contains(&ROOT) || !(status.is_counted || status.is_learner) {
        return Ok(Some("this node has yet to catch up and regain its vote in the cluster".into()));
    }
    let why_not_ready = |group| endpoints.keyspaces.iter().find_map(|it| it.why_not_ready(group));
    if let [only] = missing[..]
        && let Some(text) = why_not_ready(only)
    {
        return Ok(Some(text.into()));
    }
    let shards = missing.iter().filter(|it| why_not_ready(**it).is_none());
    let mut named: Vec<_> =
        shards.clone().take(SHARDS_NAMED_MAX).map(|it| it.0.to_string()).collect();
    if let more @ 1.. = shards.count() - named.len() {
        named.push(format!("and {more} more"));
    }
    let text = "this node has yet to catch up and regain its vote in these shards";
    Ok((!named.is_empty()).then(|| format!("{text}: {}", named.join(", "))))
}

/// Whether the node has not been ready yet. Callers wait for that by probing, so the log leaves their failures out.
fn is_starting(endpoints: &Endpoints) -> bool {
    !endpoints.vitals.missing_votes.borrow().is_empty() && endpoints.node.uptime() < START_GRACE
}

/// Answers `/health`.
pub(crate) async fn health(endpoints: &Endpoints, query: &str) -> Response<Bytes> {
    let serializable = has(query, "serializable", "true");
    let is_starting = is_starting(endpoints);
    let verdict = evaluate_health(endpoints, query, serializable).await;
    endpoints.counters.count_health_check(verdict.is_ok());
    match verdict {
        Ok(()) => text(StatusCode::OK, JSON, r#"{"health":"true","reason":""}"#),
        Err(reason) => {
            if !is_starting && endpoints.log_throttle.is_news(&reason) {
                tracing::warn!(reason, "a health check failed");
            }
            let json = serde_json::json!({ "health": "false", "reason": reason }).to_string();
            text(StatusCode::SERVICE_UNAVAILABLE, JSON, json)
        }
    }
}

/// Why the node is not healthy, in etcd's words.
async fn evaluate_health(
    endpoints: &Endpoints,
    query: &str,
    serializable: bool,
) -> Result<(), String> {
    let failed = |error: Error| format!("RANGE ERROR:{}", (endpoints.error_text)(error));
    let is_included = |alarm| !has(query, "exclude", name_of(alarm));
    if let Some(alarm) = raised(endpoints, is_included).await.map_err(failed)? {
        return Err(format!("ALARM {}", name_of(alarm)));
    }
    // The serializable check serves as a liveness probe, and must not have a node killed that a group needs.
    if !serializable && let Some(cause) = endpoints.vitals.progress.lock().why_unready() {
        return Err(format!("NO PROGRESS: {}", cause.text()));
    }
    let status = endpoints.node.status().await.map_err(failed)?;
    if status.leader.is_none() && !serializable {
        return Err("RAFT NO LEADER".to_owned());
    }
    read(endpoints, serializable).await.map_err(failed)
}

/// Runs the checks that are not excluded, and says how each went if it was asked or if one failed.
pub(crate) async fn probe(
    endpoints: &Endpoints,
    endpoint: &str,
    checks: impl Iterator<Item = Check>,
    query: &str,
) -> Response<Bytes> {
    let mut report = String::new();
    let (mut passed, is_starting) = (true, is_starting(endpoints));
    let checks = Vec::from_iter(checks.filter(|check| !has(query, "exclude", check.name())));
    for (check, failure) in checks.iter().zip(failures(endpoints, &checks, query).await) {
        let name = check.name();
        match failure.map_err(endpoints.error_text).unwrap_or_else(Some) {
            None => report.push_str(&format!("[+]{name} ok\n")),
            Some(error) => {
                passed = false;
                report.push_str(&format!("[-]{name} failed: {error}\n"));
            }
        }
    }
    endpoints.counters.count_health_check(passed);
    if !passed {
        if !is_starting && endpoints.log_throttle.is_news(&report) {
            tracing::warn!(endpoint, report, "a probe failed");
        }
        return text(StatusCode::SERVICE_UNAVAILABLE, TEXT, report);
    }
    let is_verbose = query.split('&').any(|pair| pair == "verbose" || pair.starts_with("verbose="));
    let report = if is_verbose { report + "ok\n" } else { "ok\n".to_owned() };
    text(StatusCode::OK, TEXT, report)
}

/// Runs checks at the same time, so that they share the turns of a busy event loop.
async fn failures(
    endpoints: &Endpoints,
    checks: &[Check],
    query: &str,
) -> Vec<Result<Option<String>, Error>> {
    join_all(Vec::from_iter(checks.iter().map(|check| check.failure(endpoints, query)))).await
}

/// The first alarm that concerns this node and is of a kind, as far as the node knows. Alarms of other members
/// concern it too, except for their full disks. The alarms of single keyspaces and replicas leave the node healthy.
async fn raised(
    endpoints: &Endpoints,
    is_of_kind: impl Fn(Alarm) -> bool,
) -> Result<Option<Alarm>, Error> {
    let members = endpoints.node.members(false).await?.members;
    let mut raised = members.iter().flat_map(|member| {
        let is_own = member.node == endpoints.member;
        member
            .info
            .alarms()
            .filter(move |alarm| alarm.as_etcd() == *alarm || (is_own && *alarm == Alarm::DiskFull))
    });
    Ok(raised.find(|alarm| is_of_kind(*alarm)))
}

/// etcd's name for an alarm.
fn name_of(alarm: Alarm) -> &'static str {
    match alarm {
        Alarm::NoSpace | Alarm::DiskFull | Alarm::OverQuota(_) => "NOSPACE",
        Alarm::Corrupt | Alarm::Damaged => "CORRUPT",
    }
}

/// Reads from root, and from no shard: a probe that failed with a shard would have all nodes restarted, or taken out of service.
pub(crate) async fn read(endpoints: &Endpoints, serializable: bool) -> Result<(), Error> {
    let read = async {
        let node = endpoints.node.urgent();
        // A member of a standby is alive while it loads its first point, although it answers no read yet.
        if serializable && endpoints.node.is_standby() {
            return endpoints.node.status().await.map(drop);
        }
        let cluster = node.cluster(false).await;
        let query = if cluster.is_ok_and(|it| !it.directory.ranges().is_empty()) {
            Query::Auth(AuthQuery::TokenKey)
        } else {
            let key = KeyRange::only(&Bytes::from_static(b"health"));
            Query::Range(RangeRequest { serializable, keys_only: true, ..RangeRequest::of(key) })
        };
        node.query(query, serializable).await.map(drop)
    };
    match tokio::time::timeout(endpoints.health_timeout, read).await {
        // A node that refuses a request without a user is healthy, and so is a standby that has a point.
        Ok(Err(Error::Store(StoreError::UserEmpty) | Error::OnlyStale)) => Ok(()),
        Ok(answer) => answer,
        Err(_) => Err(Error::TimedOut),
    }
}

/// Whether a query string has this pair.
fn has(query: &str, name: &str, value: &str) -> bool {
    query.split('&').any(|pair| pair.split_once('=') == Some((name, value)))
}
