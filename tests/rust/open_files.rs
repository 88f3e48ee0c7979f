//! Processes that run out of files to open. Connections are files, and so are the log's segments, the store's tables and the
//! connections between nodes. Clients must not use up the files that these need. If there are too few all the same, no data
//! is lost.

use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use quorate_torture::cluster::DEADLINE;
use quorate_torture::{Cluster, NodeIndex};
use rustix::process::{Pid, Resource, Rlimit, getrlimit, prlimit, setrlimit};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

const NODES: usize = 3;
/// What opens an HTTP/2 connection, with no settings.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
/// How many connections are opened at a time: a flood, and still fewer than may wait to be accepted.
const AT_ONCE: usize = 1000;

/// The binary, under a limit on open files that a shell sets.
struct Limited {
    _dir: TempDir,
    binary: PathBuf,
}

impl Limited {
    fn new(ulimit: &str) -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let binary = dir.path().join("quorate");
        let quorate = env!("CARGO_BIN_EXE_quorate");
        let script = format!("#!/bin/sh\n{ulimit} && exec '{quorate}' \"$@\"\n");
        std::fs::write(&binary, script).expect("it can be written");
        let executable = std::fs::Permissions::from_mode(0o755);
        std::fs::set_permissions(&binary, executable).expect("it is ours");
        Limited { _dir: dir, binary }
    }
}

/// Lets this process have as many files open as the system allows it.
fn raise_own_limit(needed: u64) {
    let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
    assert!(
        maximum.is_none_or(|files| files >= needed),
        "this test opens {needed} connections, and the system allows {maximum:?} files: raise it with ulimit -Hn"
    );
    setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }).expect("it may be raised");
}

/// Opens a connection as a client does that then waits. None if the node closes it.
async fn hold(address: SocketAddr) -> Option<TcpStream> {
    let mut stream = TcpStream::connect(address).await.expect("the port takes connections");
    let mut settings = [0; 9];
    stream.write_all(PREFACE).await.ok()?;
    stream.read_exact(&mut settings).await.ok()?;
    Some(stream)
}

/// Opens so many connections, and returns those that the node keeps.
async fn hold_many(address: SocketAddr, count: usize) -> Vec<TcpStream> {
    let mut held = Vec::new();
    for first in (0..count).step_by(AT_ONCE) {
        let opened: JoinSet<_> =
            (first..count.min(first + AT_ONCE)).map(|_| hold(address)).collect();
        let opened = tokio::time::timeout(DEADLINE, opened.join_all()).await;
        held.extend(opened.expect("connections are taken in time").into_iter().flatten());
    }
    held
}

#[tokio::test]
async fn a_node_that_restarts_under_thousands_of_connections_takes_them_back_and_ends_no_other() {
    const HELD: usize = 5000;
    raise_own_limit((NODES * HELD + 500) as u64);
    // As most systems start a process: it has to ask for more.
    let limited = Limited::new("ulimit -Sn 1024");
    let mut cluster = Cluster::start(&limited.binary, NODES).await.expect("a cluster starts");
    let mut held = Vec::new();
    for node in cluster.all() {
        let connections = hold_many(cluster.client_address(node), HELD).await;
        assert_eq!(connections.len(), HELD, "{node} closed some");
        held.push(connections);
    }
    let restarted = cluster.leader().await.expect("there is one");
    let other = cluster.all().find(|node| *node != restarted).expect("there are three");
    let mut client = cluster.client(other).await.expect("a client");
    client.put("before", "v", None).await.expect("it is served");
    cluster.terminate(restarted).await.expect("it stops");
    let began = Instant::now();
    while client.put("meanwhile", "v", None).await.is_err() {
        assert!(began.elapsed() < DEADLINE, "the majority does not serve");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    held[restarted.0].clear();
    cluster.restart(restarted).await.expect("it comes back");
    held[restarted.0] = hold_many(cluster.client_address(restarted), HELD).await;
    assert_eq!(held[restarted.0].len(), HELD, "{restarted} takes its clients back");
    for node in cluster.all() {
        let mut client = cluster.client(node).await.expect("a client");
        client.put("after", "v", None).await.expect("every node serves");
    }
    drop(held);
    cluster.finish().await.expect("no process has ended by itself");
}

#[tokio::test]
async fn where_files_are_scarce_clients_get_no_more_than_what_log_store_and_peers_can_spare() {
    const ASKED_FOR: usize = 1100;
    const VALUE_BYTES: usize = 1 << 20;
    /// Each goes on to a next segment of the log, and makes the store write tables.
    const PUTS: usize = 150;
    let limited = Limited::new("ulimit -n 1024");
    let mut cluster = Cluster::start(&limited.binary, NODES).await.expect("a cluster starts");
    let mut client = cluster.client(NodeIndex(0)).await.expect("a client");
    // It connects only now.
    client.put("before", "v", None).await.expect("it is served");
    let mut held = Vec::new();
    for node in cluster.all() {
        let connections = hold_many(cluster.client_address(node), ASKED_FOR).await;
        assert!((400..600).contains(&connections.len()), "{node} keeps {}", connections.len());
        held.push(connections);
    }
    for number in 0..PUTS {
        let key = format!("key {}", number % 10);
        client.put(key, vec![number as u8; VALUE_BYTES], None).await.expect("it is served");
    }
    let restarted = NodeIndex(1);
    cluster.terminate(restarted).await.expect("it stops");
    cluster.restart(restarted).await.expect("its peers and it find each other again");
    client.put("after", "v", None).await.expect("it is served");
    let log = cluster.log(NodeIndex(0));
    assert!(log.contains("closed a client's connection"), "the log says why: {log}");
    drop(held);
    cluster.finish().await.expect("no process has ended by itself");
}

/// Says how many files a node's process may have open from now on; none for as many as it had.
fn limit_files(cluster: &mut Cluster, node: NodeIndex, files: Option<u64>) {
    let pid = cluster.pid(node).and_then(|pid| Pid::from_raw(pid as i32)).expect("it runs");
    // Nodes ask for all that this process may have too.
    let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
    let limit = Rlimit { current: files.or(maximum), maximum };
    prlimit(Some(pid), Resource::Nofile, limit).expect("the process is ours");
}

#[tokio::test]
async fn stores_that_most_can_not_write_for_a_while_are_kept_and_service_resumes_by_itself() {
    let flags = ["--snapshot-count", "50"];
    let binary = env!("CARGO_BIN_EXE_quorate");
    let mut cluster = Cluster::start_with(binary, NODES, &flags).await.expect("a cluster starts");
    let mut client = cluster.client(NodeIndex(0)).await.expect("a client");
    // It connects only now. A node without files could not accept the connection, and would have nothing to write.
    client.put("before", "v", None).await.expect("it is served");
    for node in cluster.all() {
        limit_files(&mut cluster, node, Some(3));
    }
    let began = Instant::now();
    let has_said =
        |cluster: &Cluster, node| cluster.log(node).contains("let this process open more files");
    // Once most of them can't go on, the others have nothing left to write.
    while cluster.all().filter(|node| has_said(&cluster, *node)).count() <= NODES / 2 {
        assert!(began.elapsed() < DEADLINE, "the nodes do not say what they have run out of");
        // A log that never rests asks for its next file only when its segment is half full, so the values are large.
        let put = client.put("key", vec![7; 1 << 20], None);
        // Whether it is served now does not matter, nor whether there is an answer.
        let _ = tokio::time::timeout(Duration::from_secs(2), put).await;
    }
    for node in cluster.all() {
        limit_files(&mut cluster, node, None);
    }
    for node in cluster.all() {
        cluster.wait_until_ready(node).await.expect("service resumes");
    }
    let began = Instant::now();
    while let Err(error) = client.put("after", "v", None).await {
        // The alarm for a full disk ends by itself.
        assert!(began.elapsed() < DEADLINE, "it is not served: {error}");
    }
    for _ in 0..100 {
        client.put("after", "v", None).await.expect("it is served");
    }
    for node in cluster.all() {
        cluster
            .wait_for_metric(node, "quorate_raft_log_base", |base| base > 0.0)
            .await
            .expect("the store is durable again, and the log before it let go");
        assert!(!cluster.log(node).contains("is damaged"), "{node} has given its store up");
    }
    cluster.finish().await.expect("no process has ended by itself");
}
