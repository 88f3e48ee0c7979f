//! How users learn of a problem: from a node's log, from its health endpoints, and from the commands.

use std::path::Path;
use std::process::Command;
use std::time::Instant;

use quorate_torture::cluster::DEADLINE;
use quorate_torture::command::{Finished, run_to_end};
use quorate_torture::{Cluster, NodeIndex, http};
use rustix::process::{Pid, Resource, Rlimit, getrlimit, prlimit};

const BINARY: &str = env!("CARGO_BIN_EXE_quorate");
const FIRST: NodeIndex = NodeIndex(0);

async fn cluster() -> Cluster {
    Cluster::start(BINARY, 3).await.expect("a cluster starts")
}

/// The leader, and the others.
async fn roles(cluster: &mut Cluster) -> (NodeIndex, [NodeIndex; 2]) {
    let leader = cluster.leader().await.expect("there is a leader");
    let others: Vec<NodeIndex> = cluster.all().filter(|node| *node != leader).collect();
    (leader, others.try_into().expect("there are three"))
}

/// Waits for a line with these words in a node's log.
async fn says(cluster: &Cluster, node: NodeIndex, words: &[&str]) -> String {
    cluster.wait_for_line(node, words).await.unwrap_or_else(|error| panic!("{error}"))
}

/// `quorate put` with these endpoints.
async fn put(cluster: &Cluster, value: &str, endpoints: &[NodeIndex]) -> Finished {
    let endpoints: Vec<String> =
        endpoints.iter().map(|node| cluster.client_address(*node).to_string()).collect();
    quorate(&["put", "k", value, "--endpoints", &endpoints.join(",")]).await
}

async fn quorate(args: &[&str]) -> Finished {
    let mut command = Command::new(BINARY);
    command.args(args);
    run_to_end(command).await.expect("it ends by itself")
}

#[tokio::test]
async fn a_node_says_that_its_leader_died_and_who_leads_then() {
    let mut cluster = cluster().await;
    let (dead, others) = roles(&mut cluster).await;
    let name = format!("{dead} at http://");
    for node in others {
        says(&cluster, node, &["this node follows a leader", &name]).await;
    }
    cluster.kill_9(dead).expect("it runs");
    for node in others {
        says(&cluster, node, &["term=", &format!("previous=\"{name}")]).await;
        says(&cluster, node, &["cannot reach a peer", "refused"]).await;
    }
    let leader = cluster.leader().await.expect("there is another leader");
    says(&cluster, leader, &["this node leads"]).await;
    says(&cluster, leader, &["a member does not answer", &name]).await;
    cluster.restart(dead).await.expect("it comes back");
    says(&cluster, leader, &["a member answers again", &name]).await;
    says(&cluster, leader, &["reached a peer again"]).await;
    cluster.finish().await.expect("every node stops cleanly");
}

#[tokio::test]
async fn a_node_that_is_cut_off_says_why_it_does_not_serve_and_who_does_not_answer() {
    let mut cluster = cluster().await;
    let (leader, others) = roles(&mut cluster).await;
    for node in others {
        cluster.pause(node).expect("it runs");
    }
    says(&cluster, leader, &["this node leads no more"]).await;
    let line = says(&cluster, leader, &["no leader: this node answers only serializable"]).await;
    for node in others {
        assert!(line.contains(&format!("{node} at http://")), "{line}");
        cluster.resume(node).expect("it was stopped");
    }
    for node in cluster.all() {
        cluster.wait_until_ready(node).await.expect("it serves again");
    }
    cluster.finish().await.expect("every node stops cleanly");
}

#[tokio::test]
async fn a_node_that_starts_alone_says_that_it_has_no_leader() {
    let mut cluster = cluster().await;
    for node in cluster.all() {
        cluster.terminate(node).await.expect("it stops");
    }
    cluster.launch(FIRST).expect("it starts");
    let words =
        ["no leader: this node answers only serializable", "n2 at http://", "n3 at http://"];
    says(&cluster, FIRST, &words).await;
    cluster.finish().await.expect("every node stops cleanly");
}

/// Lets a node open no more files, or as many as it had. A log that can open none for its next segment is as one whose
/// disk is full.
fn limit_files(cluster: &mut Cluster, node: NodeIndex, is_limited: bool) {
    let pid = cluster.pid(node).and_then(|pid| Pid::from_raw(pid as i32)).expect("it runs");
    let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
    let limit = Rlimit { current: if is_limited { Some(3) } else { maximum }, maximum };
    prlimit(Some(pid), Resource::Nofile, limit).expect("the process is ours");
}

#[tokio::test]
async fn a_node_whose_log_has_no_room_says_so_and_the_others_stay_healthy() {
    let mut cluster = cluster().await;
    let (leader, [full, other]) = roles(&mut cluster).await;
    let mut client = cluster.client(leader).await.expect("a client");
    limit_files(&mut cluster, full, true);
    let began = Instant::now();
    // Its log goes on to a next segment some day.
    while !cluster.log(full).contains("no room for more of the log") {
        client.put("large", vec![7; 1 << 20], None).await.expect("the others have room");
        assert!(began.elapsed() < DEADLINE, "it does not say what it has run out of");
    }
    for node in [leader, other] {
        let health = http::get(cluster.client_address(node), "/health", DEADLINE).await;
        assert_eq!(health.expect("it answers").status, 200, "{node} has room");
    }
    limit_files(&mut cluster, full, false);
    cluster.wait_until_ready(full).await.expect("it catches up");
    cluster.finish().await.expect("every node stops cleanly");
}

#[tokio::test]
async fn put_goes_on_to_the_next_endpoint_where_the_first_hangs_or_has_no_leader() {
    let mut cluster = cluster().await;
    let (leader, [hangs, other]) = roles(&mut cluster).await;
    cluster.pause(hangs).expect("it runs");
    let done = put(&cluster, "1", &[hangs, other]).await;
    assert_eq!((done.code, done.stdout.as_str()), (Some(0), "OK\n"), "{}", done.stderr);
    cluster.resume(hangs).expect("it was stopped");
    cluster.wait_until_ready(hangs).await.expect("it follows");
    let mut client = cluster.client(leader).await.expect("a client");
    let got = client.get("k", None).await.expect("it serves");
    assert_eq!(got.kvs()[0].version(), 1, "the node that hung was never sent the write");
    cluster.finish().await.expect("every node stops cleanly");
}

#[tokio::test]
async fn a_command_reads_etcdctls_variables_and_has_its_defaults_under_its_name() {
    let cluster = cluster().await;
    let endpoint = cluster.client_address(FIRST).to_string();
    let dir = tempfile::tempdir().expect("a directory");
    let link = dir.path().join("etcdctl");
    std::os::unix::fs::symlink(BINARY, &link).expect("a link");
    let run = async |program: &Path, format: &str, line: &str| {
        let mut command = Command::new(program);
        command.args(line.split(' ')).env_remove("QUORATE_ENDPOINTS");
        command.env("ETCDCTL_ENDPOINTS", &endpoint).env("ETCDCTL_WRITE_OUT", format);
        run_to_end(command).await.expect("it ends by itself").stdout
    };
    assert_eq!(run(&link, "", "put a/1 x").await, "OK\n");
    assert_eq!(run(&link, "", "get --prefix=true --keys-only a/").await, "a/1\n\n");
    assert_eq!(run(Path::new(BINARY), "", "get a/ --prefix --keys-only").await, "a/1\n");
    let json = run(Path::new(BINARY), "json", "get a/1").await;
    assert!(json.contains("\"member_id_hex\":\"") && !json.contains("\"lease\""), "{json}");
    let lines = run(&link, "fields", "get a/1").await;
    assert!(lines.contains("\"Key\" : \"a/1\"\n"), "{lines}");
    cluster.finish().await.expect("every node stops cleanly");
}

#[tokio::test]
async fn a_command_that_fails_says_how_many_members_are_missing_or_which_port_it_has_found() {
    let mut cluster = cluster().await;
    let (leader, others) = roles(&mut cluster).await;
    let endpoint = cluster.client_address(leader).to_string();
    let status = quorate(&["status", "--endpoints", &endpoint]).await.stdout;
    for name in ["n1", "n2", "n3"] {
        assert!(status.contains(&format!(" {name} ")), "every member is listed: {status}");
    }
    let peer_port = cluster.peer_address(leader).to_string();
    let said = quorate(&["get", "k", "--endpoints", &peer_port]).await.stderr;
    assert!(said.contains("this is a peer port"), "{said}");

    for node in others {
        cluster.kill_9(node).expect("it runs");
    }
    says(&cluster, leader, &["this node leads no more"]).await;
    let put = quorate(&["put", "k", "v", "--endpoints", &endpoint, "--timeout", "1"]).await;
    assert_eq!(put.code, Some(1));
    assert!(
        put.stderr.contains("no majority: 2 of 3 members must answer; 1 does"),
        "{}",
        put.stderr
    );
    let status = quorate(&["status", "--endpoints", &endpoint]).await;
    assert_eq!((status.code, status.stdout.matches(" unreachable ").count()), (Some(0), 2));
    cluster.finish().await.expect("every node stops cleanly");
}

#[tokio::test]
async fn member_add_says_that_a_name_is_taken_and_how_to_undo_it() {
    let cluster = Cluster::start(BINARY, 1).await.expect("a cluster starts");
    let run = async |line: &str| {
        let line = format!("{line} --endpoints {}", cluster.client_url(FIRST));
        let done = quorate(&line.split(' ').collect::<Vec<_>>()).await;
        assert_eq!(done.code, Some(0), "{line}: {}", done.stderr);
        done.stderr
    };
    let warning = run("member add n1 --learner --peer-urls http://127.0.0.1:1").await;
    assert!(warning.contains("has this name already"), "{warning}");
    let undo = warning.split('`').nth(1).and_then(|line| line.strip_prefix("quorate "));
    run(undo.expect(&warning)).await;
    assert_eq!(run("member add n2 --learner --peer-urls http://127.0.0.1:1").await, "");
    cluster.finish().await.expect("it stops cleanly");
}
