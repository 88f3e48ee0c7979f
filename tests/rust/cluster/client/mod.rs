//! The crate `quorate-client` against real nodes. The ignored tests belong to the tier `full`:
//! `cargo test -p quorate --test cluster -- --include-ignored client::`.
//!
//! | file | what it holds |
//! |---|---|
//! | `faults` | all workloads together, while nodes are killed, paused and cut off, and shards split |
//! | `workloads` | clients that use each recipe and cache, and record what they see |
//! | `checks` | the guarantees, and a wrong history for each |
//! | `recipes`, `keys`, `services` | one trap at a time |
//! | `manual` | the examples, and the page that quotes them |

mod checks;
mod faults;
mod keys;
mod manual;
mod recipes;
mod services;
mod workloads;

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use quorate_client::proto::etcdserverpb::request_op::Request;
use quorate_client::proto::etcdserverpb::{Compare, PutRequest, RequestOp, TxnRequest};
use quorate_client::{Client, Endpoint, Options, RedisClient, RedisOptions};
use quorate_torture::cluster::DEADLINE;
use quorate_torture::{Cluster, NodeIndex};

const BINARY: &str = env!("CARGO_BIN_EXE_quorate");
const FIRST: NodeIndex = NodeIndex(0);
/// A lease that no test outlives, so that a forgotten key blocks its queue until the test fails.
const LONG: Duration = Duration::from_secs(3600);
/// For tests in which no request may time out.
const PATIENT: Options = Options { connect_timeout: DEADLINE, timeout: DEADLINE };
/// For tests that wait for timeouts. On a slow machine they see more failures, and the same guarantees.
const HASTY: Options =
    Options { connect_timeout: Duration::from_millis(500), timeout: Duration::from_secs(1) };

fn endpoint(address: SocketAddr) -> Endpoint {
    address.to_string().parse().expect("an address is an endpoint")
}

async fn start(size: usize, flags: &[&str]) -> Cluster {
    Cluster::start_relayed(BINARY, size, flags).await.expect("a cluster starts")
}

/// A client of the first node that passes no relay.
fn direct(cluster: &Cluster) -> Client {
    Client::new(&[endpoint(cluster.client_address(FIRST))], PATIENT).expect("a client")
}

fn redis_endpoints(cluster: &Cluster) -> Vec<Endpoint> {
    cluster.all().map(|node| endpoint(cluster.redis_relay(node).address())).collect()
}

fn redis(cluster: &Cluster, change: impl FnOnce(&mut RedisOptions)) -> RedisClient {
    let mut options = RedisOptions::default();
    options.timeouts = PATIENT;
    change(&mut options);
    RedisClient::new(&redis_endpoints(cluster), options).expect("a client")
}

/// A client that was given the first Redis port of the first node, which takes keys of several slots.
fn first_port(cluster: &Cluster) -> RedisClient {
    let (mut address, mut options) = (cluster.client_address(FIRST), RedisOptions::default());
    address.set_port(address.port() + 1);
    options.timeouts = PATIENT;
    RedisClient::new(&[endpoint(address)], options).expect("a client")
}

/// Starts one node, and waits until its Redis keyspace serves.
async fn start_with_redis(flags: &[&str]) -> Cluster {
    let cluster = start(1, &[&["--redis", "--redis-shards=1"], flags].concat()).await;
    let client = redis(&cluster, |_| {});
    until("the Redis keyspace serves", async || client.put(b"ready", b"").await.is_ok()).await;
    cluster
}

fn put(key: &str, value: &str) -> PutRequest {
    PutRequest { key: key.to_owned().into(), value: value.to_owned().into(), ..Default::default() }
}

/// A write that happens only if the comparison holds.
fn fenced(is_held: Compare) -> TxnRequest {
    let success = vec![RequestOp { request: Some(Request::RequestPut(put("protected", ""))) }];
    TxnRequest { compare: vec![is_held], success, failure: Vec::new() }
}

async fn until(what: &str, mut condition: impl AsyncFnMut() -> bool) {
    let began = Instant::now();
    while !condition().await {
        assert!(began.elapsed() < DEADLINE, "never seen: {what}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

async fn in_time<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(DEADLINE, future).await.expect("it ends")
}
