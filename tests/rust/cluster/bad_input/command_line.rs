//! Command lines that contradict themselves, and ports that another process uses.

use std::net::TcpListener;
use std::process::Command;

use quorate_torture::{Cluster, NodeIndex};

use super::{FAILED, MISUSED, fails};

/// `quorate` with these arguments and nothing from the environment.
fn quorate(arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
    command.args(arguments);
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with("QUORATE_") {
            command.env_remove(name);
        }
    }
    command
}

const NODE: NodeIndex = NodeIndex(0);

/// A lone node that does not run.
fn stopped() -> Cluster {
    Cluster::stopped(env!("CARGO_BIN_EXE_quorate"), 1).expect("loopback has free ports")
}

/// The node's command with more flags. The last value of a flag counts.
fn serve(cluster: &Cluster, flags: &[&str]) -> Command {
    let mut command = cluster.command(NODE);
    command.args(flags);
    command
}

#[tokio::test]
async fn an_unknown_flag_is_misuse_and_the_nearest_one_is_named() {
    let cluster = stopped();
    let misspelt = serve(&cluster, &["--data-dri", "d"]);
    fails(misspelt, MISUSED, &["--data-dri", "--data-dir", "--help"]).await;
    fails(quorate(&["sevre"]), MISUSED, &["sevre", "serve"]).await;
}

#[tokio::test]
async fn a_malformed_list_of_members_is_misuse_and_the_right_form_is_shown() {
    let cluster = stopped();
    let serve = |members| serve(&cluster, &["--initial-cluster", members]);
    fails(serve("n1:2380"), MISUSED, &["--initial-cluster n1:2380", "NAME=URL"]).await;
    let no_scheme = serve("n1=127.0.0.1:2380");
    fails(no_scheme, MISUSED, &["--initial-cluster", "127.0.0.1:2380", "http://"]).await;
    let stranger = serve("n2=http://127.0.0.1:2380");
    fails(stranger, MISUSED, &["--name n1", "no such member", "n2"]).await;
    let twice = serve("n1=http://127.0.0.1:2380,n1=http://127.0.0.1:2390");
    fails(twice, MISUSED, &["names n1 twice", "rename one"]).await;
}

#[tokio::test]
async fn a_new_member_whose_name_a_shell_would_run_is_refused_before_anybody_is_asked() {
    let node = TcpListener::bind("127.0.0.1:0").expect("loopback has a free port");
    let address = node.local_addr().expect("it is bound").to_string();
    for name in ["n3$(touch x)", "n3\x1b[2J", "it's", "a,b"] {
        let peer_urls = ["--peer-urls", "http://127.0.0.1:2380", "--endpoints", &address];
        let mut add = quorate(&["member", "add", name]);
        add.args(peer_urls);
        fails(add, MISUSED, &["choose another name"]).await;
    }
    node.set_nonblocking(true).expect("it is a socket");
    assert!(node.accept().is_err(), "the node was asked");
}

#[tokio::test]
async fn a_port_in_use_is_named_with_the_flag_that_gives_another() {
    let cluster = stopped();
    let (client, peer) = (cluster.client_address(NODE), cluster.peer_address(NODE));
    for (taken, flag) in [(client, "--listen-client-urls"), (peer, "--listen-peer-urls")] {
        let _holder = TcpListener::bind(taken).expect("the port is claimed");
        let (command, port) = (cluster.command(NODE), &taken.port().to_string());
        fails(command, FAILED, &["cannot listen", port, flag, "stop what is listening"]).await;
        assert!(
            !cluster.data_dir(NODE).exists(),
            "a node that cannot listen leaves nothing behind"
        );
    }
}

#[tokio::test]
async fn the_last_words_of_a_node_are_in_the_form_of_its_log_and_said_once() {
    let cluster = stopped();
    let _holder = TcpListener::bind(cluster.client_address(NODE)).expect("the port is claimed");
    let dir = tempfile::tempdir().expect("a directory");
    let serve = |outputs: &str| {
        let mut command = serve(&cluster, &["--log-format=json", "--log-outputs", outputs]);
        command.current_dir(&dir);
        command
    };
    let finished = fails(serve("stderr"), FAILED, &["cannot listen"]).await;
    assert!(finished.stderr.lines().all(|line| line.starts_with('{')), "{}", finished.stderr);
    assert_eq!(finished.stderr.matches("cannot listen").count(), 1, "{}", finished.stderr);
    // If the log is elsewhere, the error is on the standard error too.
    fails(serve("node.log"), FAILED, &["quorate: cannot listen"]).await;
    let log = std::fs::read_to_string(dir.path().join("node.log")).expect("there is a log");
    assert!(log.contains("cannot listen"), "{log}");
}

#[tokio::test]
async fn a_cluster_that_is_not_there_is_named_with_what_to_do() {
    let nobody = TcpListener::bind("127.0.0.1:0").expect("loopback has a free port");
    let address = nobody.local_addr().expect("it is bound").to_string();
    drop(nobody);
    let get = quorate(&["get", "k", "--endpoints", &address]);
    fails(get, FAILED, &[&address, "Is the cluster running", "--endpoints"]).await;
}
