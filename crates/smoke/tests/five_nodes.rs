//! Five real nodes serve all four APIs, and keep every acknowledged write through `kill -9`.

use std::fs;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use quorate_check::Limits;
use quorate_check::file::{self, Kind, Level};
use quorate_check::judge::Findings;
use quorate_torture::process::{Process, last_lines};
use quorate_torture::run::{Api, Options, System, run_crashes};
use serde_json::Value;
use tempfile::TempDir;

/// The folder of a run. It is removed however the test ends.
struct Folder {
    path: TempDir,
    /// Removes it if the test is killed, as by Ctrl-C.
    _watchdog: Process,
}

impl Folder {
    fn new() -> Self {
        let path = TempDir::with_prefix_in("smoke-", env!("CARGO_TARGET_TMPDIR"));
        let path = path.expect("the target folder can be written");
        let mut command = Command::new("/bin/sh");
        // Its input ends with this process. By the end of its sleep, the cluster's own watchdog has killed the nodes.
        command.args(["-c", r#"read line; sleep 2; rm -rf -- "$1""#, "quorate-smoke"]);
        command.arg(path.path()).process_group(0);
        let _watchdog = Process::start(command, Path::new("/dev/null")).expect("a shell starts");
        Folder { path, _watchdog }
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for log in fs::read_dir(self.path.path().join("logs")).into_iter().flatten().flatten() {
                println!("--- {}\n{}", log.file_name().display(), last_lines(&log.path()));
            }
        }
    }
}

#[tokio::test]
async fn all_apis_keep_their_writes_when_the_leader_and_then_all_nodes_are_killed() {
    let options = Options {
        system: System::Quorate,
        program: env!("CARGO_BIN_EXE_smoke").into(),
        is_same_version: true,
        apis: Api::ALL.into(),
        workload: None,
        faults: Vec::new(),
        nodes: 5,
        shards: None,
        clients: 5,
        rate: 600,
        duration: Duration::ZERO,
        seed: 1,
        mutant: None,
        long: None,
    };
    let folder = Folder::new();
    let histories = run_crashes(&options, folder.path.path(), &|line| println!("{line}")).await;
    let histories = histories.unwrap_or_else(|error| panic!("{error}"));
    assert_eq!(histories.len(), 4);
    for (api, path) in histories {
        let text = fs::read_to_string(path).expect("the history can be read");
        let parse = |line| serde_json::from_str(line).expect("each line is JSON");
        let mut events: Vec<Value> = text.lines().map(parse).collect();
        let kind = if api == Api::Kafka { Kind::Log } else { Kind::Register };
        let findings = judge(kind, &events);
        let wrong = String::from_iter(findings.wrong.iter().map(|it| format!("\n{it}")));
        assert!(findings.is_valid(), "{api}: {}{wrong}", findings.undecided.unwrap_or_default());

        lose_a_write(&mut events);
        assert!(!judge(kind, &events).wrong.is_empty(), "{api}: a lost write goes unnoticed");
    }
}

/// Judges without a limit on time, which would make the verdict depend on the machine.
fn judge(kind: Kind, events: &[Value]) -> Findings {
    let text = String::from_iter(events.iter().map(|event| format!("{event}\n")));
    let options =
        file::Options { kind: Some(kind), consistency: Level::Linearizable, limits: Limits::NONE };
    file::check(text.as_bytes(), &options).unwrap_or_else(|error| panic!("{error}")).findings
}

/// Changes the last reads to those of a cluster that has lost the last acknowledged write.
fn lose_a_write(events: &mut [Value]) {
    let is_ok = |event: &Value, function| event["type"] == "ok" && event["f"] == function;
    let write = events.iter().rfind(|it| is_ok(it, "write") || is_ok(it, "send"));
    let write = write.expect("a write was acknowledged").clone();
    if write["f"] == "write" {
        let reads_it = |it: &&mut Value| is_ok(it, "read") && it["value"][0] == write["value"][0];
        events.iter_mut().rfind(reads_it).expect("the key was read")["value"][1] = Value::Null;
    } else {
        for poll in events.iter_mut().filter(|it| is_ok(it, "poll") && it["final"] == true) {
            let records = poll["value"]["records"].as_array_mut().expect("a poll has records");
            records.retain(|record| record[1] != write["value"]["message"]);
        }
    }
}
