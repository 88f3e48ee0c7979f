//! Shows the shards of the Kafka API: the partitions of topics, and the coordinators.

use quorate_client::proto::shards::Partition;
use serde_json::{Value, json};

use super::{health_for, leader_cell, members_cell, state_cell};
use crate::endpoints::EndpointArgs;
use crate::error::CliError;
use crate::output::print_json;
use crate::print;
use crate::quoting::printable;
use crate::shard_health::ShardReport;
use crate::table::Align;
use crate::topology::Topology;

/// `quorate shards list --keyspace kafka`
pub(super) fn list(json: bool, endpoints: &EndpointArgs) -> Result<(), CliError> {
    let (all, topology, health) = endpoints.call(async |client| {
        Ok((client.partitions().await?, Topology::of(client).await, health_for(json, client).await))
    })?;
    if json {
        return print_json(
            all.iter().map(|it| topology.with_zones(as_json(it), &it.members)).collect(),
        );
    }
    if all.is_empty() {
        return print("The Kafka API has no shards. For that, start all members with --kafka.\n");
    }
    print(&(as_table(&all, &topology, &health) + &topology.warnings()))
}

fn as_json(partition: &Partition) -> Value {
    json!({
        "id": partition.id,
        "keyspace": partition.keyspace,
        "partition": partition.number,
        "leader": partition.leader,
        "members": partition.members,
        "leaving": partition.leaving,
        "is_moving": partition.is_moving,
        "is_pinned": partition.is_pinned,
        "preferred_leader": partition.preferred_leader,
    })
}

fn as_table(partitions: &[Partition], topology: &Topology, health: &ShardReport) -> String {
    let row = |it: &Partition| {
        vec![
            it.id.to_string(),
            printable(&it.keyspace),
            it.number.to_string(),
            leader_cell(it.leader),
            members_cell(&it.members),
            state_cell(
                health.state_of(it.id),
                &[(it.is_moving, "moving"), (it.is_pinned, "pinned")],
            ),
        ]
    };
    let header = [
        ("shard", Align::Right),
        ("keyspace", Align::Left),
        ("partition", Align::Right),
        ("leader", Align::Left),
        ("members", Align::Left),
        ("state", Align::Left),
    ];
    topology.table(&header, "zones", partitions.iter().map(|it| (row(it), it.members.clone())))
}
