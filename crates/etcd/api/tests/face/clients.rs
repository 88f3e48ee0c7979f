//! Clients that do more than call methods: they cancel, require a leader, check the health, and speak WebSocket.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use quorate_api_etcd::EtcdConfig;
use quorate_api_etcd::proto::etcdserverpb::{
    LeaseKeepAliveRequest, RangeRequest, WatchRequest, lease_client::LeaseClient,
    watch_client::WatchClient,
};
use quorate_api_etcd::proto::health::{
    HealthCheckRequest, health_check_response::ServingStatus, health_client::HealthClient,
};
use quorate_core::NodeId;
use quorate_root::error::Error;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::protocol::{Message, Role};
use tonic::codegen::tokio_stream::StreamExt;
use tonic::{Code, Request, Status};

use crate::fake_node::FakeNode;
use crate::{Served, config};

const NO_LEADER: &str = "etcdserver: no leader";

fn requiring_a_leader<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert("hasleader", "true".parse().expect("it is a value"));
    request
}

fn assert_no_leader(refused: &Status) {
    assert_eq!((refused.code(), refused.message()), (Code::Unavailable, NO_LEADER));
}

#[tokio::test]
async fn who_requires_a_leader_is_refused_where_there_is_none() {
    let node = FakeNode { is_leaderless: true, ..FakeNode::default() };
    let config = EtcdConfig { election_timeout: Duration::from_millis(20), ..config(NodeId(1)) };
    let served = Served::start_with(config, node.start()).await;
    let get = || RangeRequest { key: "k".into(), serializable: true, ..Default::default() };
    served.kv().await.range(get()).await.expect("it is content with this node");
    let refused = served.kv().await.range(requiring_a_leader(get())).await;
    assert_no_leader(&refused.expect_err("there is none"));
    let watches = tonic::codegen::tokio_stream::pending::<WatchRequest>();
    let mut client = WatchClient::new(served.channel().await);
    let refused = client.watch(requiring_a_leader(watches)).await;
    assert_no_leader(&refused.expect_err("there is none"));
}

#[tokio::test]
async fn a_call_that_requires_a_leader_waits_for_the_first_one_and_for_an_election() {
    let node = FakeNode::default();
    let (has_none, has_had_one) = (node.has_lost_leader.clone(), node.has_had_leader.clone());
    has_none.store(true, Relaxed);
    let served = Served::start(node.start()).await;
    let get = async || {
        let request = RangeRequest { key: "k".into(), serializable: true, ..Default::default() };
        served.kv().await.range(requiring_a_leader(request)).await
    };
    let elect = async || {
        tokio::time::sleep(Duration::from_millis(100)).await;
        has_none.store(false, Relaxed);
    };
    tokio::join!(get(), elect()).0.expect("it has waited for the first leader");
    has_had_one.store(true, Relaxed);
    has_none.store(true, Relaxed);
    tokio::join!(get(), elect()).0.expect("it has waited for the next leader");
    has_none.store(true, Relaxed);
    assert_no_leader(&get().await.expect_err("there is none"));
}

#[tokio::test]
async fn streams_that_have_waited_long_for_the_first_leader_stay_open() {
    let node = FakeNode::default();
    let has_none = node.has_lost_leader.clone();
    has_none.store(true, Relaxed);
    let election_timeout = Duration::from_secs(1);
    let config = EtcdConfig { election_timeout, ..config(NodeId(1)) };
    let served = Served::start_with(config, node.start()).await;
    let mut streams = JoinSet::new();
    for _ in 0..8 {
        let mut client = LeaseClient::new(served.channel().await);
        streams.spawn(async move {
            let renewals = tonic::codegen::tokio_stream::pending::<LeaseKeepAliveRequest>();
            let mut stream = client.lease_keep_alive(requiring_a_leader(renewals)).await?;
            let silence = tokio::time::timeout(election_timeout / 2, stream.get_mut().message());
            silence.await.unwrap_or(Ok(None))
        });
        // Each call looks for the leader at other moments.
        tokio::time::sleep(election_timeout / 32).await;
    }
    tokio::time::sleep(election_timeout * 53 / 16).await;
    has_none.store(false, Relaxed);
    for outcome in streams.join_all().await {
        outcome.expect("the stream stays open");
    }
}

#[tokio::test]
async fn a_stream_that_requires_a_leader_ends_when_there_is_none_for_long_and_another_goes_on() {
    let node = FakeNode::default();
    let is_lost = node.has_lost_leader.clone();
    let config = EtcdConfig { election_timeout: Duration::from_millis(20), ..config(NodeId(1)) };
    let served = Served::start_with(config, node.start()).await;
    let mut client = LeaseClient::new(served.channel().await);
    let renewals = || tonic::codegen::tokio_stream::pending::<LeaseKeepAliveRequest>();
    let plain = client.lease_keep_alive(renewals()).await.expect("it begins");
    let requiring = client.lease_keep_alive(requiring_a_leader(renewals())).await;
    let (mut plain, mut requiring) =
        (plain.into_inner(), requiring.expect("there is a leader").into_inner());
    let silence = tokio::time::timeout(Duration::from_millis(200), requiring.message()).await;
    assert!(silence.is_err(), "it ended with a leader: {silence:?}");
    is_lost.store(true, Relaxed);
    assert_no_leader(&requiring.message().await.expect_err("there is no leader"));
    let silence = tokio::time::timeout(Duration::from_millis(50), plain.message()).await;
    assert!(silence.is_err(), "the stream ended too early: {silence:?}");
}

#[tokio::test]
async fn the_health_service_says_whether_this_replica_can_be_read() {
    let check = |service: &str| HealthCheckRequest { service: service.to_owned() };
    for (node, expected) in [
        (FakeNode::default(), ServingStatus::Serving),
        (FakeNode::refusing(Error::TimedOut), ServingStatus::NotServing),
    ] {
        let served = Served::start(node.start()).await;
        let mut health = HealthClient::new(served.channel().await);
        let answer = health.check(check("")).await.expect("it answers").into_inner();
        assert_eq!(answer.status(), expected);
        let mut told = health.watch(check("")).await.expect("it begins").into_inner();
        let first = told.message().await.expect("it goes on").expect("it goes on");
        assert_eq!(first.status(), expected);
        let refused = health.check(check("nonsense")).await.expect_err("there is no such service");
        assert_eq!((refused.code(), refused.message()), (Code::NotFound, "unknown service"));
        let mut told = health.watch(check("nonsense")).await.expect("it begins").into_inner();
        let first = told.message().await.expect("it goes on").expect("it goes on");
        assert_eq!(first.status(), ServingStatus::ServiceUnknown);
    }
}

/// A frame of HTTP/2 (RFC 9113, section 4.1).
fn frame(kind: u8, flags: u8, stream: u32, content: &[u8]) -> Vec<u8> {
    let length = (content.len() as u32).to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), content].concat()
}

#[tokio::test]
async fn calls_that_were_given_up_while_a_node_stood_still_end_no_other_call() {
    const SETTINGS: u8 = 4;
    const HEADERS: u8 = 1;
    const RESET: u8 = 3;
    const PING: u8 = 6;
    const GO_AWAY: u8 = 7;
    let served = Served::start(FakeNode::default().start()).await;
    let mut stream = TcpStream::connect(served.address).await.expect("the face is there");
    // POST and http from HPACK's static table, then the path and the content type as literals.
    let mut headers = vec![0x83, 0x86, 0x04, 22];
    headers.extend_from_slice(b"/etcdserverpb.KV/Range");
    headers.extend_from_slice(&[0x0f, 0x10, 16]);
    headers.extend_from_slice(b"application/grpc");
    let mut said = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
    said.extend(frame(SETTINGS, 0, 0, &[]));
    for call in 0..2000 {
        let stream = 2 * call + 1;
        said.extend(frame(HEADERS, 0x04, stream, &headers));
        // CANCEL
        said.extend(frame(RESET, 0, stream, &8_u32.to_be_bytes()));
    }
    said.extend(frame(PING, 0, 0, &[7; 8]));
    // All of it arrives before the face reads, as after the process was suspended.
    stream.write_all(&said).await.expect("there is room");
    loop {
        let mut head = [0; 9];
        stream.read_exact(&mut head).await.expect("the connection lives");
        let length = u32::from_be_bytes([0, head[0], head[1], head[2]]);
        let mut content = vec![0; length as usize];
        stream.read_exact(&mut content).await.expect("the connection lives");
        assert_ne!(head[3], GO_AWAY, "{}", String::from_utf8_lossy(&content));
        if head[3] == PING {
            assert_eq!(content, [7; 8]);
            return;
        }
    }
}

#[tokio::test]
async fn metadata_may_be_as_long_as_a_large_token() {
    let served = Served::start(FakeNode::default().start()).await;
    let mut request = Request::new(RangeRequest { key: "k".into(), ..Default::default() });
    let value = "x".repeat(1 << 20).parse().expect("it is a value");
    request.metadata_mut().insert("trace", value);
    served.kv().await.range(request).await.expect("etcd takes up to 16 MiB");
}

#[tokio::test]
async fn while_authentication_is_off_a_token_costs_no_request_to_the_node() {
    let node = FakeNode::default();
    let asked = node.asked.clone();
    let served = Served::start(node.start()).await;
    let mut kv = served.kv().await;
    let mut requests_of_a_call = async || {
        let mut request = Request::new(RangeRequest { key: "k".into(), ..Default::default() });
        request.metadata_mut().insert("token", "of.an.old.login".parse().expect("it is a value"));
        let before = asked.lock().expect("no test panics with the lock").len();
        kv.range(request).await.expect("any client may read");
        asked.lock().expect("no test panics with the lock").len() - before
    };
    assert_eq!(requests_of_a_call().await, 3, "the node is asked whether authentication is on");
    assert_eq!(requests_of_a_call().await, 1);
}

/// Asks for a WebSocket at a path of the gateway.
async fn websocket(served: &Served, path: &str) -> WebSocketStream<TcpStream> {
    let mut stream = TcpStream::connect(served.address).await.expect("the face is there");
    let asked = format!(
        "GET {path} HTTP/1.1\r\nhost: quorate\r\nconnection: Upgrade\r\nupgrade: websocket\r\n\
         sec-websocket-version: 13\r\nsec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n"
    );
    stream.write_all(asked.as_bytes()).await.expect("the face reads");
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(stream.read_u8().await.expect("the face answers"));
    }
    let head = String::from_utf8(head).expect("it is text").to_ascii_lowercase();
    assert!(head.starts_with("http/1.1 101 "), "{head}");
    assert!(head.contains("sec-websocket-accept: s3pplmbitxaq9kygzzhzrbk+xoo="), "{head}");
    WebSocketStream::from_raw_socket(stream, Role::Client, None).await
}

#[tokio::test]
async fn pings_and_goodbyes_over_a_websocket_are_answered_while_the_call_goes_on() {
    let served = Served::start(FakeNode::default().start()).await;
    let mut socket = websocket(&served, "/v3/watch").await;
    let ping = Message::Ping("are you there".into());
    futures_util::SinkExt::send(&mut socket, ping).await.expect("the face reads");
    let pong = socket.next().await.expect("it goes on").expect("it is in order");
    assert_eq!(pong, Message::Pong("are you there".into()));
    futures_util::SinkExt::send(&mut socket, Message::Close(None)).await.expect("the face reads");
    let end = socket.next().await.expect("it says so").expect("it is in order");
    assert!(end.is_close(), "{end:?}");
}

#[tokio::test]
async fn the_gateway_answers_over_a_websocket_message_by_message() {
    let node = FakeNode::default();
    let served = Served::start(node.start()).await;
    let mut socket = websocket(&served, "/v3/kv/put").await;
    let put = Message::text(r#"{"key":"Zm9v","value":"YmFy"}"#);
    futures_util::SinkExt::send(&mut socket, put).await.expect("the face reads");
    let answer = socket.next().await.expect("it goes on").expect("it is in order");
    let answer = answer.into_text().expect("it is text");
    assert!(answer.starts_with(r#"{"header":{"#) && answer.ends_with("}}"), "{answer}");
    let end = socket.next().await.expect("it says so").expect("it is in order");
    assert!(end.is_close(), "{end:?}");
}
