//! Apache Kafka with KRaft: each node is a broker and a controller.

use std::fs;
use std::path::Path;
use std::process::Command;

use futures_util::future::try_join_all;

use super::ASK_WITHIN;
use crate::command::run_to_end;
use crate::run::Api;
use crate::run::clients::kafka::Connection;
use crate::run::fleet::{Fleet, Port, file_error};
use crate::{NodeIndex, TortureError};

const SETTINGS_FILE: &str = "server.properties";
/// Any 22 characters of base64.
const CLUSTER_ID: &str = "quorate-torture-000001";

pub(super) async fn prepare(fleet: &Fleet<'_>, node: NodeIndex) -> Result<(), TortureError> {
    let at = |port| fleet.address(node, port);
    let voters =
        fleet.all().map(|it| format!("{}@{}", it.0 + 1, fleet.address(it, Port::ToControl)));
    let (client, peer, control) = (at(Port::Kafka), at(Port::Peer), at(Port::Control));
    let settings = [
        "process.roles=broker,controller".to_owned(),
        format!("node.id={}", node.0 + 1),
        "log.dirs=data".into(),
        format!("listeners=CLIENT://{client},PEER://{peer},CONTROL://{control}"),
        format!(
            "advertised.listeners=CLIENT://{client},PEER://{},CONTROL://{}",
            at(Port::ToPeer),
            at(Port::ToControl)
        ),
        "listener.security.protocol.map=CLIENT:PLAINTEXT,PEER:PLAINTEXT,CONTROL:PLAINTEXT".into(),
        "inter.broker.listener.name=PEER\ncontroller.listener.names=CONTROL".into(),
        format!("controller.quorum.voters={}", Vec::from_iter(voters).join(",")),
        format!("min.insync.replicas={}\n", fleet.options.nodes.min(3) / 2 + 1),
    ];
    let file = fleet.folder(node).join(SETTINGS_FILE);
    fs::write(&file, settings.join("\n")).map_err(file_error("write", &file))?;
    let mut format = java(fleet, "kafka.tools.StorageTool");
    format.args(["format", "-t", CLUSTER_ID, "-c", SETTINGS_FILE]).current_dir(fleet.folder(node));
    match run_to_end(format).await? {
        finished if finished.code == Some(0) => Ok(()),
        finished => Err(TortureError::Failed {
            command: "Kafka's StorageTool".into(),
            said: finished.stderr,
        }),
    }
}

/// Kafka's version, from the name of a jar in this folder.
pub(super) fn version(jars: &Path) -> Option<String> {
    fs::read_dir(jars).ok()?.flatten().find_map(|file| {
        let name = file.file_name();
        let number = name.to_str()?.strip_prefix("kafka-clients-")?.strip_suffix(".jar")?;
        Some(format!("Kafka {number}"))
    })
}

pub(super) fn command(fleet: &Fleet<'_>) -> Command {
    let mut command = java(fleet, "kafka.Kafka");
    command.arg(SETTINGS_FILE);
    command
}

/// Whether each broker knows all, and all replicas are in sync.
pub(super) async fn readiness(fleet: &Fleet<'_>) -> Result<(), String> {
    let ask = async |node| {
        let brokers = fleet.endpoints(Api::Kafka).addresses;
        let ask = async {
            Connection::open(fleet.address(node, Port::Kafka), &brokers).await?.metadata().await
        };
        let answer = tokio::time::timeout(ASK_WITHIN, ask)
            .await
            .map_err(|_| format!("{node} does not answer"))?;
        let cluster = answer.map_err(|failure| format!("{node}: {}", failure.why))?;
        let mut partitions = cluster.topics.iter().flat_map(|topic| &topic.partitions);
        let is_in_sync = partitions.all(|it| it.isr_nodes.len() == it.replica_nodes.len());
        match is_in_sync && cluster.brokers.len() == fleet.options.nodes {
            true => Ok(()),
            false => Err(format!("{node} misses a broker or a replica")),
        }
    };
    try_join_all(fleet.all().map(ask)).await.map(drop)
}

fn java(fleet: &Fleet<'_>, class: &str) -> Command {
    let mut command = Command::new("java");
    command.args(["-Xmx512m", "-XX:TieredStopAtLevel=1", "-XX:-UsePerfData", "-cp"]);
    command.arg(fleet.options.program.join("*")).arg(class);
    command
}
