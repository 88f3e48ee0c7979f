//! `quorate make-mirror` between two clusters: what is copied, in which order, and what happens after a compaction.

use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use etcd_client::{Client, Compare, CompareOp, GetOptions, Txn, TxnOp, WatchOptions};
use quorate_torture::cluster::DEADLINE;
use quorate_torture::command::run_to_end;
use quorate_torture::{Cluster, NodeIndex};
use rustix::process::{Pid, Signal, kill_process};

const BINARY: &str = env!("CARGO_BIN_EXE_quorate");
const ONLY: NodeIndex = NodeIndex(0);

/// Two clusters of one node, with a client of each.
struct World {
    from: Cluster,
    to: Cluster,
    source: Client,
    copy: Client,
}

impl World {
    async fn start() -> World {
        let start = async || Cluster::start(BINARY, 1).await.expect("a cluster starts");
        let (from, to) = (start().await, start().await);
        let source = from.client(ONLY).await.expect("a client");
        let copy = to.client(ONLY).await.expect("a client");
        World { from, to, source, copy }
    }

    fn command(&self, flags: &[&str]) -> Command {
        let mut command = Command::new(BINARY);
        command.args(["make-mirror", "--endpoints", &self.from.client_address(ONLY).to_string()]);
        command.arg(self.to.client_address(ONLY).to_string()).args(flags);
        command
    }

    fn mirror(&self, flags: &[&str]) -> Mirror {
        let mut command = self.command(flags);
        command.stdin(Stdio::null()).stderr(Stdio::piped());
        Mirror(command.spawn().expect("it starts"))
    }

    /// Waits until the copy has these keys with these values, and no others.
    async fn has(&mut self, expected: &[(&str, &str)]) {
        let began = Instant::now();
        loop {
            let all = Some(GetOptions::new().with_all_keys());
            let got = self.copy.get("", all).await.expect("it serves");
            let pairs = got.kvs().iter().map(|kv| (kv.key_str(), kv.value_str()));
            let pairs: Vec<_> = pairs.map(|(key, value)| (key.unwrap(), value.unwrap())).collect();
            if pairs == expected {
                return;
            }
            assert!(began.elapsed() < DEADLINE, "there is {pairs:?} instead of {expected:?}");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    async fn finish(self) {
        for cluster in [self.from, self.to] {
            cluster.finish().await.expect("every node stops cleanly");
        }
    }
}

/// A mirror under way; dropping it ends it.
struct Mirror(Child);

impl Mirror {
    fn signal(&self, signal: Signal) {
        let pid = Pid::from_raw(self.0.id() as i32).expect("it has one");
        kill_process(pid, signal).expect("it runs");
    }

    /// Ends it, and returns what it has complained of.
    fn said(mut self) -> String {
        self.0.kill().expect("it runs");
        let mut said = String::new();
        let mut stderr = self.0.stderr.take().expect("it is piped");
        std::io::Read::read_to_string(&mut stderr, &mut said).expect("it is text");
        said
    }
}

impl Drop for Mirror {
    fn drop(&mut self) {
        // It may have ended.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[tokio::test]
async fn keys_are_copied_under_another_prefix_and_a_transaction_stays_one() {
    let mut world = World::start().await;
    world.source.put("a/1", "old", None).await.expect("a put");
    world.source.put("b", "left out", None).await.expect("a put");
    let mirror = world.mirror(&["--prefix", "a/", "--dest-prefix", "copy/"]);
    world.has(&[("copy/1", "old")]).await;
    let options = WatchOptions::new().with_prefix();
    let mut changes = world.copy.watch("copy/", Some(options)).await.expect("a watch");
    let swap = vec![TxnOp::put("a/2", "new", None), TxnOp::delete("a/1", None)];
    let there = Compare::version("a/1", CompareOp::Greater, 0);
    world.source.txn(Txn::new().when(vec![there]).and_then(swap)).await.expect("a transaction");
    world.source.put("a/2", "newer", None).await.expect("a put");
    let mut seen = Vec::new();
    while seen.len() < 3 {
        let response = changes.message().await.expect("it goes on").expect("it goes on");
        seen.extend(
            response.events().iter().filter_map(|event| event.kv()).map(|kv| kv.mod_revision()),
        );
    }
    assert!(seen[0] == seen[1] && seen[1] < seen[2], "{seen:?}");
    world.has(&[("copy/2", "newer")]).await;
    drop(mirror);
    world.finish().await;
}

#[tokio::test]
async fn after_a_compaction_a_mirror_copies_what_has_changed_and_deletes_what_is_gone() {
    let mut world = World::start().await;
    for key in ["gone", "kept", "taken"] {
        world.source.put(key, "1", None).await.expect("a put");
    }
    let mirror = world.mirror(&[]);
    world.has(&[("gone", "1"), ("kept", "1"), ("taken", "1")]).await;
    world.source.put("ready", "1", None).await.expect("a put");
    world.has(&[("gone", "1"), ("kept", "1"), ("ready", "1"), ("taken", "1")]).await;
    // While it stands still, its watch ends with the node's process, and the history is compacted.
    mirror.signal(Signal::STOP);
    world.from.terminate(ONLY).await.expect("it stops");
    world.from.restart(ONLY).await.expect("it starts");
    world.source = world.from.client(ONLY).await.expect("a client");
    for key in ["gone", "taken"] {
        world.source.delete(key, None).await.expect("a deletion");
    }
    let last = world.source.put("new", "2", None).await.expect("a put");
    let revision = last.header().expect("it has one").revision();
    world.source.compact(revision, None).await.expect("a compaction");
    // Another program has begun to use the copy.
    world.copy.put("taken", "by another program", None).await.expect("a put");
    mirror.signal(Signal::CONT);
    let there = [("kept", "1"), ("new", "2"), ("ready", "1"), ("taken", "by another program")];
    world.has(&there).await;
    world.source.put("new", "3", None).await.expect("a put");
    world
        .has(&[("kept", "1"), ("new", "3"), ("ready", "1"), ("taken", "by another program")])
        .await;
    let said = mirror.said();
    assert!(said.contains("were compacted before they were copied"), "{said}");
    world.finish().await;
}

#[tokio::test]
async fn a_mirror_begins_at_a_revision_and_splits_large_transactions() {
    let mut world = World::start().await;
    world.source.put("before", "1", None).await.expect("a put");
    let puts = (0..5).map(|at| TxnOp::put(format!("k{at}"), "1", None)).collect::<Vec<_>>();
    let done = world.source.txn(Txn::new().and_then(puts)).await.expect("a transaction");
    let revision = done.header().expect("it has one").revision().to_string();
    let mirror = world.mirror(&["--rev", &revision, "--max-txn-ops", "2"]);
    world.has(&["k0", "k1", "k2", "k3", "k4"].map(|key| (key, "1"))).await;
    drop(mirror);
    world.finish().await;
}

#[tokio::test]
async fn a_mirror_that_cannot_begin_says_why() {
    let world = World::start().await;
    let refused =
        async |flags: &[&str]| run_to_end(world.command(flags)).await.expect("it ends by itself");
    let both = refused(&["--dest-prefix", "a", "--no-dest-prefix"]).await;
    assert_eq!(both.code, Some(2), "{}", both.stderr);
    let half = refused(&["--dest-cert", "client.crt"]).await;
    assert_eq!((half.code, half.stderr.contains("--dest-cert needs --dest-key")), (Some(2), true));
    let mut nowhere = Command::new(BINARY);
    nowhere.args(["make-mirror", "--endpoints", &world.from.client_address(ONLY).to_string()]);
    nowhere.args(["127.0.0.1:1", "--timeout", "1"]);
    let nowhere = run_to_end(nowhere).await.expect("it ends by itself");
    let at = world.from.client_address(ONLY).to_string();
    let mut itself = Command::new(BINARY);
    itself.args(["make-mirror", "--endpoints", &at, &at, "--prefix", "a", "--no-dest-prefix"]);
    let itself = run_to_end(itself).await.expect("it ends by itself");
    assert!(itself.stderr.contains("in the same cluster"), "{}", itself.stderr);
    assert_eq!(nowhere.code, Some(1));
    assert!(nowhere.stderr.contains("127.0.0.1:1"), "{}", nowhere.stderr);
    world.finish().await;
}
