//! Which calls wait at the gate, and which go first at the node.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use quorate_api_etcd::EtcdService;
use quorate_api_etcd::proto::etcdserverpb::PutRequest;
use quorate_core::{GroupId, NodeId};
use quorate_duties::root_calls::Execute;
use quorate_frontend::fair::FairGate;
use quorate_frontend::node_client::NodeClient;
use quorate_frontend::store_readers::StoreReaders;
use quorate_http::{HttpPort, HttpRouter};

use crate::endpoints::ask;
use crate::fake_node::{FakeNode, Node};
use crate::gateway::post;
use crate::{Served, config, http_config};

/// A request with such a value is too large to pass a closed gate.
const LARGE_BYTES: usize = 50_000;

/// Serves a face whose gate is as full as under a flood, and stays so.
async fn serve_with_closed_gate(node: Node) -> Served {
    let (config, port) = (config(NodeId(1)), HttpPort::new(http_config()));
    let node = NodeClient::new(node, GroupId(0), StoreReaders::default(), Arc::default());
    let endpoints = Arc::new(config.endpoints(node.clone(), port.clone(), Arc::default()));
    let etcd = EtcdService::new(config, endpoints.clone(), node).with_gate(FairGate::fixed(0));
    let (etcd, apis) = (Arc::new(etcd), Vec::new());
    let grpc = etcd.clone();
    Served::serve(HttpRouter { port, grpc, apis, routes: vec![etcd], fallback: endpoints }).await
}

fn put(value_bytes: usize) -> PutRequest {
    PutRequest { key: "k".into(), value: vec![0; value_bytes].into(), ..Default::default() }
}

#[tokio::test]
async fn floods_in_grpc_and_json_wait_at_the_gate_and_a_quiet_client_and_a_probe_pass() {
    let node = FakeNode::default();
    let served = serve_with_closed_gate(node.clone().start()).await;
    let mut flood = served.kv().await;
    let json = format!(r#"{{"key": "aw==", "value": "{}"}}"#, BASE64.encode([0; LARGE_BYTES]));
    let quiet = async {
        let have_arrived = |line: &str| {
            line.starts_with("grpc_server_msg_received_total")
                && line.contains("\"Put\"")
                && line.ends_with(" 2")
        };
        while !ask(&served, "GET /metrics").await.1.lines().any(have_arrived) {}
        served.kv().await.put(put(1)).await.expect("a quiet client does not wait");
        assert_eq!(ask(&served, "GET /livez").await.0, 200);
    };
    tokio::select! {
        answer = flood.put(put(LARGE_BYTES)) => panic!("a call has passed the gate: {answer:?}"),
        answer = post(&served, "kv/put", &json) => panic!("JSON has passed the gate: {answer:?}"),
        () = quiet => {}
    }
    let asked = node.asked.lock().unwrap();
    assert_eq!(asked.iter().filter(|it| it.body.call::<Execute>().is_some()).count(), 1);
}

#[tokio::test]
async fn all_calls_of_the_probes_are_urgent() {
    let node = FakeNode::default();
    let served = Served::start(node.clone().start()).await;
    for path in ["/health", "/livez", "/readyz"] {
        ask(&served, &format!("GET {path}")).await;
        let asked = std::mem::take(&mut *node.asked.lock().unwrap());
        assert!(!asked.is_empty() && asked.iter().all(|it| it.body.is_urgent), "{path}: {asked:?}");
    }
}
