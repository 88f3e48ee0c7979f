//! The commands of `quorate shards` that tell the balancer what to do.

use std::time::{Duration, Instant};

use clap::{Args, Subcommand, ValueEnum};
use quorate_client::Client;
use quorate_client::proto::shards::configure_request::Change;
use quorate_terminal::{Progress, units};
use serde_json::json;

use crate::endpoints::EndpointArgs;
use crate::error::CliError;
use crate::member::{find, shown};
use crate::output::{bytes, print_json};
use crate::quoting::printable;
use crate::topology::Topology;
use crate::{ADVISERS, print};

/// How often a drain is looked at.
const LOOK_EVERY: Duration = Duration::from_millis(250);
/// How long a drain waits before it says what may hold it up.
const EXPLAIN_AFTER: Duration = Duration::from_secs(5);

#[derive(Debug, Subcommand)]
pub(super) enum PlacementCommand {
    /// Show how shards are placed, or change it
    #[command(
        after_help = "Examples:\n  quorate shards placement\n  quorate shards placement --replicas 5 --split-mib 2GiB"
    )]
    Placement(PlacementArgs),
    /// Move all replicas off a member, so that it can be removed
    #[command(after_help = "Example:\n  quorate shards drain n4 --wait")]
    Drain(DrainArgs),
    /// Let a member have replicas again
    #[command(after_help = "Example:\n  quorate shards undrain n4")]
    Undrain(MemberArgs),
    /// Return a manually moved shard to the balancer's control
    #[command(after_help = "Example:\n  quorate shards unpin 1024")]
    Unpin(UnpinArgs),
}

#[derive(Debug, Args)]
pub(super) struct PlacementArgs {
    /// How many replicas each shard has, if there are so many members
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=15))]
    replicas: Option<u32>,

    /// The only keyspace that --replicas is for, as quorate shards topology names it [default: etcd and redis]
    #[arg(long, value_name = "NAME", requires = "replicas")]
    keyspace: Option<String>,

    /// Whether replicas and leaders are spread; if off, replicas move only for a drain or a removal
    #[arg(long)]
    balancer: Option<Switch>,

    /// A shard that occupies more than this splits; 0 for never
    #[arg(long, value_name = "MIB")]
    #[arg(value_parser = units::whole(units::Unit::Mebibytes, 0..=u32::MAX))]
    split_mib: Option<u32>,

    /// A Redis shard with so many commands a second splits, if another member or event loop can take a half; 0 for never
    #[arg(long, value_name = "LOAD")]
    split_load: Option<u32>,

    /// For how long small Redis shards are quiet until they merge, as in 30m; 0 for never
    #[arg(long, value_name = "TIME")]
    #[arg(value_parser = units::whole(units::Unit::Seconds, 0..=u32::MAX))]
    merge_after: Option<u32>,

    /// How fast each replica that moves is copied, unless it replaces one that is down; 0 for no bound
    #[arg(long, value_name = "MIB")]
    #[arg(value_parser = units::whole(units::Unit::Mebibytes, 0..=u32::MAX))]
    move_mib_per_second: Option<u32>,

    /// Print a JSON object
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    endpoints: EndpointArgs,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Switch {
    On,
    Off,
}

#[derive(Debug, Args)]
pub(super) struct MemberArgs {
    /// The member, by its name or its id
    #[arg(value_name = "ID|NAME")]
    member: String,

    #[command(flatten)]
    endpoints: EndpointArgs,
}

#[derive(Debug, Args)]
pub(super) struct DrainArgs {
    #[command(flatten)]
    named: MemberArgs,

    /// Return only when the member has no replicas left
    #[arg(long)]
    wait: bool,
}

#[derive(Debug, Args)]
pub(super) struct UnpinArgs {
    /// The shard
    id: u32,

    #[command(flatten)]
    endpoints: EndpointArgs,
}

pub(super) fn run(command: &PlacementCommand) -> Result<(), CliError> {
    match command {
        PlacementCommand::Placement(args) => placement(args),
        PlacementCommand::Drain(args) => {
            args.named.endpoints.ask(async |nodes| drain(&nodes.client()?, args).await)
        }
        PlacementCommand::Undrain(named) => named.endpoints.ask(async |nodes| {
            let (_, name) = named.change(&nodes.client()?, Change::Undrain).await?;
            print(&format!("{name} may have replicas again.\n"))
        }),
        PlacementCommand::Unpin(UnpinArgs { id, endpoints }) => {
            endpoints.call(async |client| client.change_placement(Change::Unpin(*id)).await)?;
            print(&format!("The balancer may move the replicas of shard {id}.\n"))
        }
    }
}

impl MemberArgs {
    /// Makes a change about the member. Returns its id, and its name for people.
    async fn change(
        &self,
        client: &Client,
        change: fn(u64) -> Change,
    ) -> Result<(u64, String), CliError> {
        let member = find(client, &self.member).await?;
        client.change_placement(change(member.id)).await?;
        Ok((member.id, shown(&member)))
    }
}

async fn drain(client: &Client, DrainArgs { named, wait }: &DrainArgs) -> Result<(), CliError> {
    let (id, name) = named.change(client, Change::Drain).await?;
    print(&format!("{name} is being drained.\n"))?;
    if let Ok(placement) = client.placement().await
        && let Some(warning) = Topology::of(client).await.drain_warning(&placement.draining)
    {
        eprint!("{warning}");
    }
    if !wait {
        return Ok(());
    }
    let is_among =
        |members: &[u64], leaving: &[u64]| members.contains(&id) || leaving.contains(&id);
    let (mut progress, began) = (Progress::begin(), Instant::now());
    let mut explain_at = Some(began + EXPLAIN_AFTER);
    loop {
        let keyspaces = client.shard_health().await?;
        if let Some(why) = ADVISERS
            .iter()
            .find_map(|adviser| keyspaces.iter().find_map(|it| adviser.drain(it, id)))
        {
            if explain_at.take_if(|at| *at <= Instant::now()).is_some() {
                progress.clear();
                eprintln!("note: {name} {why}");
            }
            progress.show(|| format!("draining: {} s", began.elapsed().as_secs()));
        } else {
            // A shard that was split stays where it is until its parts have begun.
            let ranges = client.ranges().await?;
            let left = ranges
                .iter()
                .filter(|it| it.is_beginning || is_among(&it.members, &it.leaving))
                .count()
                + client
                    .shards()
                    .await?
                    .iter()
                    .filter(|it| is_among(&it.members, &it.leaving))
                    .count();
            if left == 0 {
                break;
            }
            progress.show(|| {
                format!("draining: {} s, replicas left: {left}", began.elapsed().as_secs())
            });
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
    progress.clear();
    print(&format!("{name} has no replicas, and can be removed.\n"))
}

fn placement(args: &PlacementArgs) -> Result<(), CliError> {
    let changes = [
        args.balancer.map(|switch| Change::IsBalancing(switch == Switch::On)),
        args.replicas.filter(|_| args.keyspace.is_none()).map(Change::Replicas),
        args.split_mib.map(|mib| Change::SplitBytes(u64::from(mib) << 20)),
        args.split_load.map(Change::SplitLoad),
        args.merge_after.map(Change::MergeAfterSeconds),
        args.move_mib_per_second.map(|mib| Change::MoveBytesPerSecond(u64::from(mib) << 20)),
    ];
    let (placement, topology) = args.endpoints.call(async |client| {
        for change in changes.into_iter().flatten() {
            client.change_placement(change).await?;
        }
        if let (Some(keyspace), Some(replicas)) = (&args.keyspace, args.replicas) {
            client.set_replicas(keyspace, replicas).await?;
        }
        Ok((client.placement().await?, Topology::of(client).await))
    })?;
    if placement.replicas == 0 {
        let why = "there are no shards, or not all members run a version with the balancer; see quorate shards list";
        return Err(CliError::NotDone(why.into()));
    }
    if args.json {
        return print_json(json!({
            "replicas": placement.replicas,
            "is_balancing": placement.is_balancing,
            "split_bytes": placement.split_bytes,
            "split_load": placement.split_load,
            "merge_after_seconds": placement.merge_after_seconds,
            "move_bytes_per_second": placement.move_bytes_per_second,
            "draining": placement.draining,
        }));
    }
    let balancer = if placement.is_balancing { "on" } else { "off" };
    let by_load = placement.split_load.filter(|load| *load > 0 && placement.is_balancing);
    let by_load = by_load.map_or(String::new(), |load| format!(", or from a load of {load}"));
    let split = match placement.split_bytes {
        0 => "never".into(),
        size => format!("above {}{by_load}", bytes(i64::try_from(size).unwrap_or(i64::MAX))),
    };
    let merge = match placement.merge_after_seconds {
        None => String::new(),
        Some(seconds @ 1..) if placement.is_balancing && placement.split_bytes > 0 => {
            format!("merge     after {seconds} quiet seconds\n")
        }
        Some(_) => "merge     never\n".into(),
    };
    let moves = match placement.move_bytes_per_second {
        0 => String::new(),
        rate => format!(
            "moves     at most {} a second each\n",
            bytes(i64::try_from(rate).unwrap_or(i64::MAX))
        ),
    };
    let draining = if placement.draining.is_empty() {
        "none".into()
    } else {
        topology.names(&placement.draining)
    };
    let others = topology.keyspaces().iter().filter(|it| it.replicas != placement.replicas);
    // There may be thousands of topics, and `quorate shards topology` lists them.
    let others = others.filter(|it| it.kind != "topic");
    let others = others.map(|it| format!(", {} in {}", it.replicas, printable(&it.name)));
    let replicas = format!("{}{}", placement.replicas, others.collect::<String>());
    print(&format!(
        "replicas  {replicas}\nbalancer  {balancer}\nsplit     {split}\n{merge}{moves}draining  {draining}\n"
    ))
}
