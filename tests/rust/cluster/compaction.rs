//! Compaction by the node itself or by clients, while other clients read old revisions.

use std::time::{Duration, Instant};

use etcd_client::{Client, GetOptions, WatchOptions};
use quorate_torture::cluster::DEADLINE;
use quorate_torture::{Cluster, NodeIndex};
use tokio::sync::watch;
use tokio::task::JoinSet;

const BINARY: &str = env!("CARGO_BIN_EXE_quorate");
const FIRST: NodeIndex = NodeIndex(0);

async fn put(client: &mut Client, value: impl Into<Vec<u8>>) -> i64 {
    let put = client.put("k", value, None).await.expect("it is served");
    put.header().expect("there is one").revision()
}

/// Waits until a revision can be read no more.
async fn is_compacted(client: &mut Client, revision: i64) {
    let began = Instant::now();
    loop {
        let at = GetOptions::new().with_revision(revision);
        match client.get("k", Some(at)).await {
            Err(error) if error.to_string().contains("has been compacted") => return,
            outcome => assert!(began.elapsed() < DEADLINE, "never compacted: {outcome:?}"),
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test]
async fn a_new_cluster_lets_go_of_what_is_older_than_its_period_with_and_without_users() {
    let flags = ["--auto-compaction-mode", "periodic", "--auto-compaction-retention", "1s"];
    let cluster = Cluster::start_with(BINARY, 3, &flags).await.expect("a cluster starts");
    let mut client = cluster.client(FIRST).await.expect("a client");
    let first = put(&mut client, "1").await;
    put(&mut client, "2").await;
    is_compacted(&mut client, first).await;

    client.user_add("root", "secret", None).await.expect("a user");
    client.user_grant_role("root", "root").await.expect("a role");
    client.auth_enable().await.expect("from now on each request needs a user");
    let options = etcd_client::ConnectOptions::new().with_user("root", "secret");
    let root = Client::connect([cluster.client_url(FIRST)], Some(options)).await;
    let mut root = root.expect("a client");
    let second = put(&mut root, "3").await;
    put(&mut root, "4").await;
    is_compacted(&mut root, second).await;
    cluster.finish().await.expect("every node stops cleanly");
}

#[tokio::test]
async fn a_watch_hears_of_everything_though_every_eighth_revision_is_compacted_at_once() {
    let is_whole = std::env::var_os("QUORATE_SEEDS").is_some_and(|seeds| seeds == "all");
    let event_count: usize = if is_whole { 12_000 } else { 2_000 };
    const AT_ONCE: usize = 8;
    /// etcd too lets a watch fall behind whose client leaves much unread.
    const UNREAD_MAX: usize = 1_000;
    let cluster = Cluster::start(BINARY, 3).await.expect("a cluster starts");
    let mut watcher = cluster.client(NodeIndex(1)).await.expect("a client");
    let options = WatchOptions::new().with_prefix().with_prev_key();
    let mut events = watcher.watch("watched ", Some(options)).await.expect("a watch");
    let (heard, mut hears) = watch::channel(0);
    let reader = tokio::spawn(async move {
        let mut revisions = Vec::new();
        while revisions.len() < event_count {
            let told = events.message().await.expect("it goes on").expect("it goes on");
            assert!(!told.canceled(), "after {} events: {told:?}", revisions.len());
            let of = |event: &etcd_client::Event| event.kv().expect("a key").mod_revision();
            revisions.extend(told.events().iter().map(of));
            heard.send_replace(revisions.len());
        }
        revisions
    });
    let client = cluster.client(FIRST).await.expect("a client");
    let mut written = Vec::new();
    while written.len() < event_count {
        let mut puts = JoinSet::new();
        for number in 0..AT_ONCE {
            let mut client = client.clone();
            puts.spawn(async move {
                let put = client.put(format!("watched {number}"), "v", None).await;
                put.expect("it is served").header().expect("there is one").revision()
            });
        }
        written.extend(puts.join_all().await);
        let newest = written.iter().max().expect("something was written");
        client.clone().compact(*newest, None).await.expect("it is the newest revision");
        let enough = written.len().saturating_sub(UNREAD_MAX);
        let reads_on = hears.wait_for(|heard| *heard >= enough).await;
        if reads_on.is_err() {
            break;
        }
    }
    written.sort_unstable();
    assert_eq!(reader.await.expect("the watch goes on"), written);
    cluster.finish().await.expect("every node stops cleanly");
}
