//! How each system is configured, started, and asked whether it is well.
//!
//! Each runs with its defaults, except for what a cluster on one machine needs, and for the strongest durability that it has.

pub(super) mod admin;
mod kafka;
mod valkey;

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use futures_util::future::try_join_all;

use super::fleet::{Fleet, Port, file_error};
use super::{Api, Fault, Options, System, clients};
use crate::command::run_to_end;
use crate::process::forget_settings;
use crate::{NodeIndex, TortureError, http};

/// How long a node gets to say how it is.
const ASK_WITHIN: Duration = Duration::from_secs(2);
/// The file in a node's folder from which libfaketime reads its clock's offset.
const CLOCK_FILE: &str = "clock-offset";
/// How many Redis shards `quorate up` begins with.
const REDIS_SHARDS: usize = 4;

/// The name and the version of the tested program, in its own words.
pub(super) async fn version(options: &Options) -> Option<String> {
    if options.system == System::Kafka {
        return kafka::version(&options.program);
    }
    let mut command = Command::new(&options.program);
    forget_settings(command.arg("--version"));
    let finished = run_to_end(command).await.ok().filter(|it| it.code == Some(0))?;
    finished.stdout.lines().next().map(str::to_owned)
}

/// Writes what a node needs before its first start.
pub(super) async fn prepare(fleet: &Fleet<'_>, node: NodeIndex) -> Result<(), TortureError> {
    set_clock(fleet, node, 0)?;
    match fleet.options.system {
        System::Quorate | System::Etcd => Ok(()),
        System::Valkey => valkey::prepare(fleet, node),
        System::Kafka => kafka::prepare(fleet, node).await,
    }
}

/// The processes of a node. They run in its folder.
pub(super) fn commands(fleet: &Fleet<'_>, node: NodeIndex) -> Vec<Command> {
    let mut commands = match fleet.options.system {
        System::Quorate => vec![quorate(fleet, node)],
        System::Etcd => vec![etcd(Command::new(&fleet.options.program), fleet, node)],
        System::Valkey => valkey::commands(fleet, node),
        System::Kafka => vec![kafka::command(fleet)],
    };
    let library = clock_library().filter(|_| fleet.options.faults.contains(&Fault::Clock));
    for (command, library) in commands.iter_mut().zip(library.iter().cycle()) {
        command.env("LD_PRELOAD", library).env_remove("FAKETIME");
        command.env("FAKETIME_TIMESTAMP_FILE", fleet.folder(node).join(CLOCK_FILE));
        command.env("FAKETIME_CACHE_DURATION", "1").env("FAKETIME_DONT_FAKE_MONOTONIC", "1");
        // Otherwise the timed waits of a JVM return too early, and it spins.
        command.env("FAKETIME_FORCE_MONOTONIC_FIX", "0");
    }
    commands
}

/// Prepares a cluster that has just become ready.
pub(super) async fn finish_setup(fleet: &Fleet<'_>) -> Result<(), TortureError> {
    if fleet.options.faults.contains(&Fault::Move) && !fleet.options.apis.contains(&Api::Kafka) {
        admin::insist(fleet, &["shards", "placement", "--replicas", "3"]).await?;
    }
    Ok(())
}

/// Whether all nodes serve, and can be counted on. The error says what is missing.
pub(super) async fn readiness(fleet: &Fleet<'_>) -> Result<(), String> {
    let path = match fleet.options.system {
        System::Quorate => "/readyz",
        System::Etcd => "/health",
        System::Valkey => return valkey::readiness(fleet).await,
        System::Kafka => return kafka::readiness(fleet).await,
    };
    let ask = async |node| match http::get(fleet.address(node, Port::Etcd), path, ASK_WITHIN).await
    {
        Ok(answer) if answer.status == 200 => Ok(()),
        Ok(answer) => Err(format!("{node} says {}", answer.body.trim())),
        Err(error) => Err(format!("{node}: {error}")),
    };
    try_join_all(fleet.all().map(ask)).await?;
    match fleet.options.system {
        System::Quorate => admin::all_vote(fleet).await,
        _ => Ok(()),
    }
}

/// The node that leads, if the system has one and says so in time.
pub(super) async fn leader(fleet: &Fleet<'_>) -> Option<NodeIndex> {
    for node in fleet.all() {
        let leads = async {
            match fleet.options.system {
                System::Quorate | System::Etcd => {
                    clients::etcd::leads(fleet.address(node, Port::Etcd)).await
                }
                System::Valkey => {
                    clients::redis::connect(fleet.address(node, Port::Redis), true).await.is_ok()
                }
                System::Kafka => false,
            }
        };
        if tokio::time::timeout(ASK_WITHIN, leads).await == Ok(true) {
            return Some(node);
        }
    }
    None
}

/// Sets the node's system clock ahead, or back. The node notices within a second.
pub(super) fn set_clock(
    fleet: &Fleet<'_>,
    node: NodeIndex,
    ahead_ms: i64,
) -> Result<(), TortureError> {
    let file = fleet.folder(node).join(CLOCK_FILE);
    let next = file.with_extension("next");
    let written = fs::write(&next, format!("{:+.3}", ahead_ms as f64 / 1e3));
    written.and_then(|()| fs::rename(&next, &file)).map_err(file_error("write", &file))
}

/// libfaketime, where distributions install it.
pub(super) fn clock_library() -> Option<PathBuf> {
    let own = format!("/usr/lib/{}-linux-gnu", std::env::consts::ARCH);
    let folders = [own.as_str(), "/usr/lib64", "/usr/lib", "/usr/local/lib"];
    let files =
        folders.map(|folder| PathBuf::from(format!("{folder}/faketime/libfaketimeMT.so.1")));
    files.into_iter().find(|file| file.exists())
}

pub(super) fn peer_url(fleet: &Fleet<'_>, node: NodeIndex) -> String {
    format!("http://{}", fleet.address(node, Port::ToPeer))
}

/// Adds the flags that Quorate and etcd share.
fn etcd(mut command: Command, fleet: &Fleet<'_>, node: NodeIndex) -> Command {
    let url = |port| format!("http://{}", fleet.address(node, port));
    let (members, token) = match node == fleet.standby() {
        true => (vec![node], "standby"),
        false => (fleet.all().collect(), "torture"),
    };
    let members = Vec::from_iter(members.iter().map(|it| format!("{it}={}", peer_url(fleet, *it))));
    let state = if fleet.has_joined(node) { "existing" } else { "new" };
    command.args(["--name", &node.to_string(), "--data-dir", "data"]);
    command.args([
        "--listen-client-urls",
        &url(Port::Etcd),
        "--advertise-client-urls",
        &url(Port::Etcd),
    ]);
    command.args([
        "--listen-peer-urls",
        &url(Port::Peer),
        "--initial-advertise-peer-urls",
        &url(Port::ToPeer),
    ]);
    command.args(["--initial-cluster", &members.join(","), "--initial-cluster-state", state]);
    command.args(["--initial-cluster-token", &format!("{token}-{}", std::process::id())]);
    command
}

fn quorate(fleet: &Fleet<'_>, node: NodeIndex) -> Command {
    let options = fleet.options;
    let mut command = fleet.command(node);
    command.arg("serve");
    let offset = |port: Port| (port as u8).to_string();
    command.args(["--shards", &options.etcd_shards().to_string()]);
    if options.apis.contains(&Api::Redis) {
        let shards = options.shards.unwrap_or(REDIS_SHARDS).max(1);
        command.args(["--redis", "--redis-port-offset", &offset(Port::Redis)]);
        command.args(["--redis-shards", &shards.to_string()]);
    }
    if options.apis.contains(&Api::Kafka) {
        command.args(["--kafka", "--kafka-port-offset", &offset(Port::Kafka)]);
    }
    if options.apis.contains(&Api::Consul) {
        command.arg("--consul");
    }
    // `quorate up` passes this flag too. Another version may not know it.
    if options.is_same_version {
        command.args(["--nodes-on-host", &options.nodes.to_string()]);
    }
    command.args(options.mutant.iter().flat_map(|name| ["--mutant", name]));
    if let Some(long) = options.long {
        super::long::add_flags(&mut command, fleet, node, long.epoch);
    }
    etcd(command, fleet, node)
}
