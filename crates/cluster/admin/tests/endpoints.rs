//! The endpoints over a fake node, without any client API.

use std::sync::Arc;
use std::time::Duration;

use http::HeaderMap;
use quorate_admin::endpoints::Endpoints;
use quorate_admin::metrics::grpc::GrpcMetrics;
use quorate_core::{GroupId, NodeId};
use quorate_duties::Call;
use quorate_duties::root_calls::{GetMembers, GetStatus};
use quorate_duties::service::{Members, NodeRequest, NodeResponse, Role, Status};
use quorate_frontend::node_client::NodeClient;
use quorate_frontend::store_readers::StoreReaders;
use quorate_frontend::watch_server::WatchServer;
use quorate_http::{HttpConfig, HttpPort};
use quorate_kv::error::Error as StoreError;
use quorate_kv::request::Revision;
use quorate_multiraft::health::{KeyspaceHealth, ShardHealth};
use quorate_root::error::Error;
use quorate_root::stats::Stats;
use quorate_runtime::Handle;
use quorate_runtime::handle::Question;

/// A node with authentication enabled: when it is healthy, it refuses a probe's read for lack of a user.
#[derive(Clone, Default)]
struct FakeNode {
    refusal: Option<Error>,
    is_leaderless: bool,
}

impl FakeNode {
    fn refusing(error: Error) -> Self {
        FakeNode { refusal: Some(error), ..FakeNode::default() }
    }

    fn start(self) -> Endpoints {
        let (handle, mut inbox) = Handle::channel();
        tokio::spawn(async move {
            while let Some(Question { request, answer, .. }) = inbox.recv().await {
                // The send fails if the caller has left.
                let _ = answer.send(self.answer(request));
            }
        });
        let node = NodeClient::new(handle, GroupId(0), StoreReaders::new(1, 1), Arc::default());
        let long = Duration::from_secs(600);
        Endpoints {
            member: NodeId(1),
            watch_server: Arc::new(WatchServer::new(node.clone(), long)),
            node,
            vitals: Default::default(),
            security: Default::default(),
            runtime: Arc::default(),
            counters: Arc::default(),
            port: HttpPort::new(HttpConfig::default()),
            grant_languages: Vec::new(),
            keyspaces: Vec::new(),
            grpc_metrics: Arc::new(GrpcMetrics::new(std::iter::empty())),
            api_metrics: Vec::new(),
            health_timeout: long,
            etcd_version: "3.6.0",
            error_text: |error| error.to_string(),
            log_throttle: Arc::default(),
        }
    }

    fn answer(&self, request: NodeRequest) -> NodeResponse {
        if request.body.call::<GetStatus>().is_some() {
            GetStatus::answer(self.status())
        } else if request.body.call::<GetMembers>().is_some() {
            GetMembers::answer(Members { term: 1, members: Vec::new() })
        } else {
            NodeResponse::Failed(
                self.refusal.clone().unwrap_or(Error::Store(StoreError::UserEmpty)),
            )
        }
    }

    fn status(&self) -> Status {
        Status {
            role: Role::Leader,
            is_learner: false,
            log_base: 0,
            is_data_node: false,
            is_counted: true,
            incarnation: 0,
            awaited: Vec::new(),
            is_removed: false,
            leader: (!self.is_leaderless).then_some(NodeId(1)),
            term: 1,
            leader_changes: 3,
            has_had_leader: true,
            commit_index: 12,
            applied_index: 11,
            revision: Revision(1),
            compact_revision: Revision(0),
            keys: 0,
            bytes: 4096,
            occupied_bytes: 8192,
            is_full: false,
            is_over_quota: false,
            is_receiving_snapshot: false,
            ledger_commits: 0,
            store_trouble: None,
            quota_bytes: Some(16 << 20),
            stats: Stats {
                puts: 21,
                ranges: 22,
                deletes: 23,
                txns: 24,
                leases_granted: 25,
                leases_revoked: 26,
                leases_renewed: 27,
            },
            messages_unread: 28,
            messages_nonsense: 29,
            lacks_promises: false,
            level: Default::default(),
            holds_level: false,
            announcement: None,
        }
    }
}

/// Sends `METHOD PATH`; returns the status and the body.
async fn ask(endpoints: &Endpoints, request_line: &str) -> (u16, String) {
    let (method, path) = request_line.split_once(' ').expect("a method and a path");
    let (method, uri) = (method.parse().expect("a method"), path.parse().expect("a path"));
    let response = endpoints.respond(&method, &uri, &HeaderMap::new()).await;
    (response.status().as_u16(), String::from_utf8_lossy(response.body()).into_owned())
}

async fn get(node: FakeNode, path: &str) -> (u16, String) {
    ask(&node.start(), &format!("GET {path}")).await
}

#[tokio::test]
async fn a_node_without_a_leader_is_healthy_only_for_serializable_checks() {
    let lost = FakeNode { is_leaderless: true, ..FakeNode::default() };
    let reason = r#"{"health":"false","reason":"RAFT NO LEADER"}"#;
    assert_eq!(get(lost.clone(), "/health").await, (503, reason.to_owned()));
    assert_eq!(get(lost, "/health?serializable=true").await.0, 200);
}

#[tokio::test]
async fn probes_are_terse_until_they_are_asked_for_more() {
    assert_eq!(get(FakeNode::default(), "/livez").await, (200, "ok\n".to_owned()));
    assert_eq!(get(FakeNode::default(), "/readyz").await, (200, "ok\n".to_owned()));
    let live = "[+]serializable_read ok\nok\n".to_owned();
    assert_eq!(get(FakeNode::default(), "/livez?verbose").await, (200, live));
    let ready = "[+]data_corruption ok\n[+]serializable_read ok\n[+]linearizable_read ok\n\
                 [+]non_learner ok\n[+]votes ok\n[+]progress ok\nok\n";
    assert_eq!(get(FakeNode::default(), "/readyz?verbose").await, (200, ready.to_owned()));
}

#[tokio::test]
async fn a_check_can_be_left_out_or_asked_for_alone() {
    let sick = FakeNode::refusing(Error::NoLeader);
    let path = "/readyz?exclude=linearizable_read&exclude=serializable_read";
    assert_eq!(get(sick.clone(), path).await.0, 200);
    assert_eq!(get(sick.clone(), "/readyz/non_learner").await.0, 200);
    assert_eq!(get(sick.clone(), "/readyz/linearizable_read").await.0, 503);
    assert_eq!(get(sick, "/livez/linearizable_read").await.0, 404);
}

#[tokio::test]
async fn what_the_replica_has_done_is_shown_by_kind() {
    let endpoints = FakeNode::default().start();
    let (_, text) = ask(&endpoints, "GET /metrics").await;
    let expected = [
        "etcd_mvcc_put_total 21",
        "etcd_mvcc_range_total 22",
        "etcd_mvcc_delete_total 23",
        "etcd_mvcc_txn_total 24",
        "etcd_debugging_lease_granted_total 25",
        "etcd_debugging_lease_revoked_total 26",
        "etcd_debugging_lease_renewed_total 27",
        "quorate_peer_messages_unread_total 28",
        "quorate_peer_messages_nonsense_total 29",
    ];
    for line in expected {
        assert!(text.lines().any(|found| found == line), "no line {line:?} in:\n{text}");
    }
}

#[tokio::test]
async fn the_name_of_a_keyspace_stays_one_label() {
    let endpoints = FakeNode::default().start();
    let keyspace = KeyspaceHealth {
        name: "a\"} 1\n\\_bucket{le=1,v1.0".into(),
        unavailable: vec![ShardHealth::default()],
        ..KeyspaceHealth::default()
    };
    endpoints.vitals.survey.send_modify(|survey| survey.health.keyspaces.push(keyspace));
    let (_, text) = ask(&endpoints, "GET /metrics").await;
    let line = r#"quorate_keyspace_shards_unavailable{keyspace="a\"} 1\n\\_bucket{le=1,v1.0"} 1"#;
    assert!(text.lines().any(|found| found == line), "no line {line:?} in:\n{text}");
}

#[tokio::test]
async fn health_checks_are_counted_by_how_they_ended() {
    let endpoints = FakeNode::refusing(Error::NoLeader).start();
    ask(&endpoints, "GET /health").await;
    ask(&endpoints, "GET /readyz/non_learner").await;
    ask(&endpoints, "GET /readyz").await;
    let (_, text) = ask(&endpoints, "GET /metrics").await;
    for line in ["etcd_server_health_success 1", "etcd_server_health_failures 2"] {
        assert!(text.lines().any(|found| found == line), "no line {line:?} in:\n{text}");
    }
}

#[tokio::test]
async fn an_unknown_path_is_answered_with_those_there_are() {
    let (status, hint) = get(FakeNode::default(), "/v2/keys").await;
    assert_eq!(status, 404);
    for path in ["/v2/keys", "/health", "/livez", "/readyz", "/version", "/metrics"] {
        assert!(hint.contains(path), "no {path} in: {hint}");
    }
}

#[tokio::test]
async fn the_console_and_all_files_that_it_names_are_served_and_may_run_nothing_else() {
    let endpoints = FakeNode::default().start();
    let (status, page) = ask(&endpoints, "GET /").await;
    assert_eq!(status, 200, "{page}");
    let mut named: Vec<String> = quoted(&page, "/console/");
    assert!(named.len() >= 2, "{named:?}");
    let mut seen = std::collections::BTreeSet::new();
    while let Some(path) = named.pop() {
        if !seen.insert(path.clone()) {
            continue;
        }
        let (status, file) = ask(&endpoints, &format!("GET {path}")).await;
        assert_eq!(status, 200, "{path}");
        named.extend(quoted(&file, "./").iter().map(|name| name.replace("./", "/console/")));
    }
    assert_eq!(ask(&endpoints, "POST /").await.0, 405);
    assert_eq!(ask(&endpoints, "GET /console/").await.0, 404);
}

/// The strings in quotes that begin so.
fn quoted(text: &str, beginning: &str) -> Vec<String> {
    let strings = text.split('"').filter(|part| part.starts_with(beginning));
    strings.map(str::to_owned).collect()
}
