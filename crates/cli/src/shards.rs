//! `quorate shards`: the shards of the Redis keyspace, of etcd's, and of the Kafka API.

mod changes;
mod placement;
mod ranges;
mod recover;
mod wait;

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;

use clap::{Args, Subcommand, ValueEnum};
use quorate_client::proto::shards::{Partition, Shard};
use quorate_client::{Client, ClientError};
use serde_json::{Value, json};

use crate::endpoints::EndpointArgs;
use crate::error::CliError;
use crate::output::{bytes, print_json};
use crate::print;
use crate::quoting::printable;
use crate::shard_health::ShardReport;
use crate::table::Align;
use crate::topology::{self, Topology, TopologyArgs};

/// List, split, merge, move, balance and recover shards, or create the Redis keyspace
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  quorate shards list\n  quorate shards drain n4 --wait")]
pub(crate) struct ShardsArgs {
    #[command(subcommand)]
    command: ShardsCommand,
}

#[derive(Debug, Subcommand)]
enum ShardsCommand {
    /// List the shards, as the node that answers knows them
    #[command(after_help = "Example:\n  quorate shards list --keyspace etcd")]
    List(ListArgs),
    #[command(after_help = "Example:\n  quorate shards create --shards 4 --replicas 3")]
    Create(CreateArgs),
    #[command(
        after_help = "Examples:\n  quorate shards split 1024\n  quorate shards split 1024 --at 2000"
    )]
    Split(SplitArgs),
    #[command(after_help = "Example:\n  quorate shards move 1024 --from n1 --to n4")]
    Move(MoveArgs),
    #[command(after_help = "Examples:\n  \
quorate shards recover --all    # only says what is left\n  \
quorate shards recover 1024 --yes")]
    Recover(recover::RecoverArgs),
    #[command(after_help = "Example:\n  quorate shards topology --json")]
    Topology(TopologyArgs),
    #[command(after_help = "Example:\n  quorate shards wait --within 10m")]
    Wait(wait::WaitArgs),
    #[command(flatten)]
    Change(changes::ChangeCommand),
    #[command(flatten)]
    Placement(placement::PlacementCommand),
}

#[derive(Debug, Args)]
struct ListArgs {
    /// Print a JSON array
    #[arg(long)]
    json: bool,

    /// Only the shards of one keyspace [default: etcd and hash; with --json, hash]
    #[arg(long)]
    keyspace: Option<Keyspace>,

    #[command(flatten)]
    endpoints: EndpointArgs,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Keyspace {
    /// The keys of the etcd API
    Etcd,
    /// The keys of the Redis API
    #[value(alias = "redis")]
    Hash,
    /// The partitions and coordinators of the Kafka API
    #[value(alias = "partitions")]
    Kafka,
}

/// Create the Redis keyspace
#[derive(Debug, Args)]
struct CreateArgs {
    /// How many shards it begins with
    #[arg(long, default_value_t = 1)]
    shards: u32,

    /// How many members have a replica of each shard [default: 5, or all while there are fewer]
    #[arg(long)]
    replicas: Option<u32>,

    #[command(flatten)]
    endpoints: EndpointArgs,
}

/// Split a shard in two
#[derive(Debug, Args)]
struct SplitArgs {
    /// The shard
    #[arg(required_unless_present = "before")]
    id: Option<u32>,

    /// In etcd's keyspace: the first key of the upper part [default: the one in the middle]
    #[arg(long, value_name = "KEY", conflicts_with = "at")]
    before: Option<OsString>,

    /// In the Redis keyspace: the first slot of the new shard [default: the one in the middle]
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..16_384))]
    at: Option<u32>,

    #[command(flatten)]
    endpoints: EndpointArgs,
}

/// Move a replica of a shard to another member, and pin the shard so that the balancer does not move it back
#[derive(Debug, Args)]
struct MoveArgs {
    /// The shard
    id: u32,

    /// The member that has a replica
    #[arg(long, value_name = "ID|NAME")]
    from: String,

    /// The member that is to have it
    #[arg(long, value_name = "ID|NAME")]
    to: String,

    #[command(flatten)]
    endpoints: EndpointArgs,
}

pub(crate) fn run(args: &ShardsArgs) -> Result<(), CliError> {
    match &args.command {
        ShardsCommand::List(args) => list(args),
        ShardsCommand::Recover(args) => recover::run(args),
        ShardsCommand::Wait(args) => wait::run(args),
        ShardsCommand::Topology(args) => topology::run(args),
        ShardsCommand::Placement(command) => placement::run(command),
        ShardsCommand::Create(CreateArgs { shards, replicas, endpoints }) => {
            let replicas = replicas.unwrap_or_default();
            endpoints.call(async |client| client.create_hash_keyspace(*shards, replicas).await)?;
            print(&format!("The Redis keyspace begins with {shards} shards.\n"))
        }
        ShardsCommand::Change(command) => changes::run(command),
        ShardsCommand::Split(args) => split(args),
        ShardsCommand::Move(MoveArgs { id, from, to, endpoints }) => endpoints.ask(async |nodes| {
            let client = nodes.client()?;
            let topology = match client.topology().await {
                // An earlier release lacks the call, and ids work without it.
                Err(ClientError::Refused { message, .. })
                    if message.starts_with("unknown method") =>
                {
                    Topology::default()
                }
                answer => Topology(answer?),
            };
            let (from, to) = (topology.id_of(from)?, topology.id_of(to)?);
            client.move_replica(*id, from, to).await?;
            print(&format!(
                "Shard {id} is moving from {} to {}.\n",
                topology.name(from),
                topology.name(to)
            ))
        }),
    }
}

fn split(SplitArgs { id, before, at, endpoints }: &SplitArgs) -> Result<(), CliError> {
    match (*id, before) {
        (Some(id), None) if id < ranges::FIRST_ID || at.is_some() => {
            endpoints.call(async |client| client.split_shard(id, *at).await)?;
            print(&format!("Shard {id} is being split.\n"))
        }
        (_, Some(key)) if key.is_empty() => Err(CliError::NotDone("--before needs a key".into())),
        (id, key) => {
            let key = key.clone().map(OsString::into_vec);
            endpoints.call(async |client| client.split_range(id, key).await)?;
            print("Two new shards take its place; see quorate shards list.\n")
        }
    }
}

fn list(ListArgs { json, keyspace, endpoints }: &ListArgs) -> Result<(), CliError> {
    if *keyspace == Some(Keyspace::Kafka) {
        return list_partitions(*json, endpoints);
    }
    let keyspace = keyspace.or(json.then_some(Keyspace::Hash));
    let (ranges, shards, topology, health) = endpoints.call(async |client| {
        let ranges =
            if keyspace == Some(Keyspace::Hash) { Vec::new() } else { client.ranges().await? };
        let shards =
            if keyspace == Some(Keyspace::Etcd) { Vec::new() } else { client.shards().await? };
        Ok((ranges, shards, Topology::of(client).await, health_for(*json, client).await))
    })?;
    if *json {
        let ranges = ranges.iter().map(|it| topology.with_zones(ranges::as_json(it), &it.members));
        let shards = shards.iter().map(|it| topology.with_zones(as_json(it), &it.members));
        return print_json(ranges.chain(shards).collect());
    }
    print(&match (ranges.is_empty(), shards.is_empty()) {
        (true, true) if keyspace == Some(Keyspace::Etcd) => {
            "The keys of the etcd API are not in shards. For that, start all members with --shards N.\n".into()
        }
        (true, true) => "There is no Redis keyspace. Create it with quorate shards create.\n\
             The keys of the etcd API go into shards once all members run with --shards.\n".into(),
        (true, false) => as_table(&shards, &topology, &health),
        (false, true) => ranges::as_table(&ranges, &topology, &health),
        (false, false) => format!("{}\n{}", ranges::as_table(&ranges, &topology, &health), as_table(&shards, &topology, &health)),
    })?;
    if keyspace.is_none() && topology.keyspaces().iter().any(|it| it.kind == "coordinators") {
        print("--keyspace kafka lists the shards of the Kafka API.\n")?;
    } else if keyspace.is_none()
        && topology.keyspaces().iter().any(|it| !["etcd", "redis"].contains(&&*it.name))
    {
        print("--keyspace partitions lists the shards of the other keyspaces.\n")?;
    }
    print(&topology.warnings())
}

/// Only a table shows the health of shards, and does without it if the node does not tell.
async fn health_for(json: bool, client: &Client) -> ShardReport {
    if json { ShardReport::default() } else { ShardReport::of(client).await.unwrap_or_default() }
}

fn leader_cell(leader: u64, topology: &Topology) -> String {
    if leader == 0 { "-".into() } else { topology.name(leader) }
}

/// A shard's health unless it is well, and the names of the other states that hold.
fn state_cell(health: Option<&str>, states: &[(bool, &str)]) -> String {
    let others = states.iter().filter(|(is, _)| *is).map(|(_, name)| *name);
    health.into_iter().chain(others).collect::<Vec<_>>().join(" ")
}

fn as_json(shard: &Shard) -> Value {
    json!({
        "id": shard.id,
        "first_slot": shard.first_slot,
        "last_slot": shard.last_slot,
        "leader": shard.leader,
        "members": shard.members,
        "keys": shard.keys,
        "bytes": shard.bytes,
        "commands": shard.commands,
        "load": shard.load,
        "is_split_off_automatically": shard.is_split_off_automatically,
        "is_being_split": shard.is_being_split,
        "is_being_merged": shard.is_being_merged,
        "is_moving": shard.is_moving,
        "leaving": shard.leaving,
        "is_catching_up": shard.is_catching_up,
        "is_pinned": shard.is_pinned,
        "preferred_leader": shard.preferred_leader,
    })
}

fn as_table(shards: &[Shard], topology: &Topology, health: &ShardReport) -> String {
    let row = |shard: &Shard| {
        let states = [
            (shard.is_being_split, "splitting"),
            (shard.is_being_merged, "merging"),
            (shard.is_moving, "moving"),
            (shard.is_catching_up, "catching-up"),
            (shard.is_pinned, "pinned"),
        ];
        vec![
            shard.id.to_string(),
            format!("{}-{}", shard.first_slot, shard.last_slot),
            leader_cell(shard.leader, topology),
            topology.names(&shard.members),
            shard.keys.to_string(),
            bytes(i64::try_from(shard.bytes).unwrap_or(i64::MAX)),
            shard.commands.to_string(),
            state_cell(health.state_of(shard.id), &states),
        ]
    };
    let header = [
        ("shard", Align::Right),
        ("slots", Align::Left),
        ("leader", Align::Left),
        ("members", Align::Left),
        ("keys", Align::Right),
        ("size", Align::Right),
        ("commands", Align::Right),
        ("state", Align::Left),
    ];
    topology.table(&header, "zones", shards.iter().map(|it| (row(it), it.members.clone())))
}

/// `quorate shards list --keyspace kafka`
fn list_partitions(json: bool, endpoints: &EndpointArgs) -> Result<(), CliError> {
    let (all, topology, health) = endpoints.call(async |client| {
        Ok((client.partitions().await?, Topology::of(client).await, health_for(json, client).await))
    })?;
    if json {
        return print_json(
            all.iter().map(|it| topology.with_zones(partition_json(it), &it.members)).collect(),
        );
    }
    if all.is_empty() {
        return print("The Kafka API has no shards. For that, start all members with --kafka.\n");
    }
    print(&(partition_table(&all, &topology, &health) + &topology.warnings()))
}

fn partition_json(partition: &Partition) -> Value {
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

fn partition_table(partitions: &[Partition], topology: &Topology, health: &ShardReport) -> String {
    let row = |it: &Partition| {
        vec![
            it.id.to_string(),
            printable(&it.keyspace),
            it.number.to_string(),
            leader_cell(it.leader, topology),
            topology.names(&it.members),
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shard_has_a_row_with_its_slots_and_members() {
        let shard = Shard {
            id: 1024,
            last_slot: 8191,
            leader: 0x2a,
            members: vec![0x2a, 0x2b],
            keys: 7,
            bytes: 2048,
            ..Shard::default()
        };
        let text = as_table(&[shard], &Topology::default(), &ShardReport::default());
        let cells: Vec<&str> = text.lines().nth(1).unwrap_or_default().split_whitespace().collect();
        assert_eq!(cells, ["1024", "0-8191", "2a", "2a", "2b", "7", "2.0", "KiB", "0"], "{text}");
    }
}
