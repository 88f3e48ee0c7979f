//! `quorate snapshot save` gets a signal while it receives.

use std::fs;
use std::net::SocketAddr;
use std::os::unix::process::ExitStatusExt;
use std::process::Command;
use std::time::{Duration, Instant};

use quorate_torture::cluster::DEADLINE;
use quorate_torture::process::Process;
use quorate_torture::{Cluster, NodeIndex};
use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncReadExt, copy};
use tokio::net::{TcpListener, TcpStream};

const BINARY: &str = env!("CARGO_BIN_EXE_quorate");
const FIRST: NodeIndex = NodeIndex(0);
const VALUE_BYTES: usize = 1 << 20;

/// A relay to a node that passes on the beginning of its answers, and then nothing.
async fn stalling_relay(node: SocketAddr) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("it is bound");
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            let mut node = TcpStream::connect(node).await.expect("it listens");
            tokio::spawn(async move {
                let (mut requests, mut to_client) = client.split();
                let (answers, mut to_node) = node.split();
                let mut beginning = answers.take(VALUE_BYTES as u64);
                tokio::join!(
                    copy(&mut requests, &mut to_node),
                    copy(&mut beginning, &mut to_client)
                )
            });
        }
    });
    address
}

/// Sends signals to a save that has begun its file, and returns the one that ended it. `env` sets up its signals by `setting`.
async fn interrupt(endpoint: SocketAddr, setting: &str, signals: &[Signal]) -> Option<i32> {
    let dir = tempfile::tempdir().expect("a directory");
    let (backup, part) = (dir.path().join("backup"), dir.path().join("backup.part"));
    fs::write(&backup, "of yesterday").expect("it is written");
    let mut command = Command::new("env");
    command.args([setting, BINARY, "snapshot", "save"]).arg(&backup);
    command.args(["--timeout", "600", "--endpoints", &endpoint.to_string()]);
    let mut save = Process::start(command, &dir.path().join("log")).expect("it starts");
    let began = Instant::now();
    while !part.exists() {
        assert!(began.elapsed() < DEADLINE, "it does not begin its file");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let pid = Pid::from_raw(save.pid() as i32).expect("it runs");
    for signal in signals {
        kill_process(pid, *signal).expect("the process is ours");
    }
    let status = save.ended(DEADLINE).await.expect("it ends");
    assert!(!part.exists(), "{signals:?} left the unfinished file");
    assert_eq!(fs::read_to_string(backup).expect("it is there"), "of yesterday");
    status.signal()
}

#[tokio::test]
async fn an_interrupted_save_removes_its_file_and_keeps_the_earlier_backup() {
    let cluster = Cluster::start(BINARY, 1).await.expect("a cluster starts");
    let mut client = cluster.client(FIRST).await.expect("a client");
    for key in ["a", "b", "c"] {
        client.put(key, vec![7; VALUE_BYTES], None).await.expect("it is served");
    }
    let endpoint = stalling_relay(cluster.client_address(FIRST)).await;
    for signal in [Signal::HUP, Signal::INT, Signal::TERM] {
        let ended_by = interrupt(endpoint, "--default-signal", &[signal]).await;
        assert_eq!(ended_by, Some(signal.as_raw()));
    }
    let ended_by = interrupt(endpoint, "--ignore-signal=HUP", &[Signal::HUP, Signal::TERM]).await;
    assert_eq!(ended_by, Some(Signal::TERM.as_raw()), "under nohup, a hang-up does not end it");
    cluster.finish().await.expect("every node stops cleanly");
}
