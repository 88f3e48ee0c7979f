//! Text from users stays text on its way through a real node to a shell, a terminal and the log.

use std::process::Command;

use quorate_torture::command::{run_to_end, with_flag};
use quorate_torture::{Cluster, NodeIndex};

const BINARY: &str = env!("CARGO_BIN_EXE_quorate");
const ONLY: NodeIndex = NodeIndex(0);
/// A node may have this name, although `member add` would refuse it.
const NAME: &str = "../n1$(>ran)`>ran`'\"\x1b[2K\u{9b}2J\u{202e}";
const CONTROLS: [char; 3] = ['\x1b', '\u{9b}', '\u{202e}'];

/// A new cluster whose only node is called [`NAME`].
async fn cluster(log_format: &str) -> Cluster {
    let flags = ["--log-format", log_format];
    let mut cluster = Cluster::start_with(BINARY, 1, &flags).await.expect("a cluster starts");
    cluster.terminate(ONLY).await.expect("it stops");
    std::fs::remove_dir_all(cluster.data_dir(ONLY)).expect("it is ours");
    let named = with_flag(&cluster.command(ONLY), "--name", NAME);
    let founders = format!("{NAME}={}", cluster.peer_url(ONLY));
    cluster.launch_with(ONLY, with_flag(&named, "--initial-cluster", founders)).expect("it starts");
    cluster.wait_until_ready(ONLY).await.expect("it serves");
    cluster
}

#[tokio::test]
async fn the_variables_that_member_add_prints_run_nothing_when_they_are_pasted() {
    let cluster = cluster("text").await;
    let mut add = Command::new(BINARY);
    add.args("member add n2 --learner --peer-urls http://127.0.0.1:1 -w simple".split(' '));
    add.args(["--endpoints", &cluster.client_url(ONLY)]);
    let added = run_to_end(add).await.expect("it ends by itself");
    let (_, variables) = added.stdout.split_once("\n\n").expect(&added.stderr);
    assert!(variables.starts_with("ETCD_NAME=\"n2\"\n"), "{variables}");

    let dir = tempfile::tempdir().expect("a directory");
    let mut bash = Command::new("bash");
    bash.arg("-c").arg(format!("{variables}printf %s \"$ETCD_INITIAL_CLUSTER\"")).current_dir(&dir);
    let read = run_to_end(bash).await.expect("it ends by itself").stdout;
    assert!(!dir.path().join("ran").exists(), "{variables}");
    assert!(read.contains(&format!("{NAME}={}", cluster.peer_url(ONLY))), "{read:?}");
    cluster.finish().await.expect("it stops cleanly");
}

#[tokio::test]
async fn a_name_controls_no_terminal_through_the_log_in_either_format() {
    for format in ["text", "json"] {
        let cluster = cluster(format).await;
        let line = cluster.wait_for_line(ONLY, &["../n1$("]).await.expect("it says its name");
        if format == "json" {
            let said: serde_json::Value = serde_json::from_str(&line).expect("it is JSON");
            assert!(said.to_string().contains("\u{9b}2J\u{202e}"), "{line}");
        }
        let log = cluster.log(ONLY);
        assert!(!log.contains(CONTROLS), "{log:?}");
        cluster.finish().await.expect("it stops cleanly");
    }
}

/// `script` of util-linux gives the command a terminal.
#[cfg(target_os = "linux")]
#[tokio::test]
async fn a_value_is_escaped_for_a_terminal_and_left_as_it_is_for_a_pipe() {
    let cluster = Cluster::start(BINARY, 1).await.expect("a cluster starts");
    let mut client = cluster.client(ONLY).await.expect("a client");
    client.put("k", NAME, None).await.expect("it is served");
    let printed = async |program: &str, flags: &[&str]| {
        let mut command = Command::new(program);
        command.args(flags).env("SHELL", "sh").env("BINARY", BINARY);
        command.env("QUORATE_ENDPOINTS", cluster.client_url(ONLY));
        run_to_end(command).await.expect("it ends by itself").stdout
    };
    let piped = printed(BINARY, &["get", "k"]).await;
    assert!(piped.contains(NAME), "{piped:?}");
    let shown = printed("script", &["-qec", "\"$BINARY\" get k", "/dev/null"]).await;
    assert!(shown.contains("../n1$(") && !shown.contains(CONTROLS), "{shown:?}");
    cluster.finish().await.expect("it stops cleanly");
}
