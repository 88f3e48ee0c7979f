//! Valkey or Redis: one primary with replicas, and a Sentinel on each node. Every write is synced.

use std::fs;
use std::process::Command;

use futures_util::future::try_join_all;

use super::ASK_WITHIN;
use crate::run::clients::redis::{connect, text};
use crate::run::fleet::{Fleet, Port, file_error};
use crate::{NodeIndex, TortureError};

/// After this silence a Sentinel takes the primary for dead. The default of 30 seconds is longer than any fault.
const DOWN_AFTER_MS: u32 = 1_000;
const FAILOVER_TIMEOUT_MS: u32 = 3_000;

/// Both programs rewrite their files, and so remember the primary over a restart.
pub(super) fn prepare(fleet: &Fleet<'_>, node: NodeIndex) -> Result<(), TortureError> {
    let port = |port| fleet.address(node, port).port();
    let primary = fleet.address(NodeIndex(0), Port::ToPeer).port();
    let role = if node.0 == 0 { String::new() } else { format!("replicaof 127.0.0.1 {primary}\n") };
    let server = format!(
        "bind 127.0.0.1\nport {}\nreplica-announce-ip 127.0.0.1\nreplica-announce-port {}\n\
         appendonly yes\nappendfsync always\nrepl-diskless-sync-delay 0\n{role}",
        port(Port::Redis),
        port(Port::ToPeer)
    );
    let sentinel = format!(
        "bind 127.0.0.1\nport {}\nsentinel announce-ip 127.0.0.1\nsentinel announce-port {}\n\
         sentinel monitor torture 127.0.0.1 {primary} {}\n\
         sentinel down-after-milliseconds torture {DOWN_AFTER_MS}\n\
         sentinel failover-timeout torture {FAILOVER_TIMEOUT_MS}\n",
        port(Port::Control),
        port(Port::ToControl),
        fleet.options.nodes / 2 + 1
    );
    [("server.conf", server), ("sentinel.conf", sentinel)].into_iter().try_for_each(
        |(name, text)| {
            let file = fleet.folder(node).join(name);
            fs::write(&file, text).map_err(file_error("write", &file))
        },
    )
}

pub(super) fn commands(fleet: &Fleet<'_>, node: NodeIndex) -> Vec<Command> {
    let command = |file: &str, flags: &[&str]| {
        let mut command = Command::new(&fleet.options.program);
        command.arg(fleet.folder(node).join(file)).args(flags);
        command
    };
    vec![command("server.conf", &[]), command("sentinel.conf", &["--sentinel"])]
}

/// Whether there is one primary, all others follow it, and each Sentinel knows all nodes.
pub(super) async fn readiness(fleet: &Fleet<'_>) -> Result<(), String> {
    let info = async |node, port, section| {
        let ask = async {
            text(&mut connect(fleet.address(node, port), false).await?, &["INFO", section]).await
        };
        let answer = tokio::time::timeout(ASK_WITHIN, ask).await;
        answer
            .map_err(|_| format!("{node} does not answer"))?
            .map_err(|failure| format!("{node}: {}", failure.why))
    };
    let servers =
        try_join_all(fleet.all().map(|node| info(node, Port::Redis, "replication"))).await?;
    let count = |text| servers.iter().filter(|info| info.contains(text)).count();
    let nodes = fleet.options.nodes;
    if (count("role:master"), count("master_link_status:up")) != (1, nodes - 1) {
        return Err("not all nodes follow one primary".into());
    }
    let sentinels =
        try_join_all(fleet.all().map(|node| info(node, Port::Control, "sentinel"))).await?;
    let whole = format!("slaves={},sentinels={nodes}", nodes - 1);
    match sentinels.iter().all(|info| info.contains("status=ok") && info.contains(&whole)) {
        true => Ok(()),
        false => Err("a Sentinel does not know all nodes".into()),
    }
}
