//! `quorate shards merge`, `cancel` and `move-to-loop`.

use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use quorate_client::Client;
use quorate_client::proto::shards::configure_request::Change;
use quorate_client::proto::shards::{LoopMove, Shard};

use crate::endpoints::EndpointArgs;
use crate::error::CliError;
use crate::print;

/// How long a cancellation waits for its outcome.
const DECIDED_WITHIN: Duration = Duration::from_secs(30);
const ASK_EVERY: Duration = Duration::from_millis(50);

#[derive(Debug, Subcommand)]
pub(super) enum ChangeCommand {
    /// Merge a Redis shard into the one before it
    #[command(after_help = "Example:\n  quorate shards merge 1025")]
    Merge(ShardArgs),
    /// Cancel the split or the merge of a shard, unless it is decided
    #[command(after_help = "Example:\n  quorate shards cancel 1025")]
    Cancel(ShardArgs),
    /// Move a Redis shard to another event loop of its members; it gets a new id
    #[command(after_help = "Example:\n  quorate shards move-to-loop 1025 2")]
    MoveToLoop(LoopArgs),
}

#[derive(Debug, Args)]
pub(super) struct ShardArgs {
    /// The shard
    id: u32,

    #[command(flatten)]
    endpoints: EndpointArgs,
}

#[derive(Debug, Args)]
pub(super) struct LoopArgs {
    #[command(flatten)]
    shard: ShardArgs,

    /// The data loop, counted from 1; a member with fewer loops counts round
    #[arg(value_name = "LOOP", value_parser = clap::value_parser!(u32).range(1..=16))]
    number: u32,
}

pub(super) fn run(command: &ChangeCommand) -> Result<(), CliError> {
    let (ShardArgs { id, endpoints }, change, doing) = match command {
        ChangeCommand::Cancel(ShardArgs { id, endpoints }) => {
            return endpoints.ask(async |nodes| cancel(&nodes.client()?, *id).await);
        }
        ChangeCommand::Merge(shard) => {
            (shard, Change::Merge(shard.id), "merging into the shard before it")
        }
        ChangeCommand::MoveToLoop(LoopArgs { shard, number }) => {
            let change = Change::MoveToLoop(LoopMove { id: shard.id, data_loop: number - 1 });
            (shard, change, "moving, and a new shard takes its place")
        }
    };
    endpoints.call(async |client| client.change_placement(change).await)?;
    print(&format!("Shard {id} is {doing}; see quorate shards list.\n"))
}

/// The log of a Redis shard decides, so only its slots tell the outcome. The directory decides for etcd's shards.
async fn cancel(client: &Client, id: u32) -> Result<(), CliError> {
    let find = async || client.shards().await.map(|all| all.into_iter().find(|it| it.id == id));
    let (before, began) = (find().await?, Instant::now());
    client.change_placement(Change::Cancel(id)).await?;
    let slots = |it: &Shard| (it.first_slot, it.last_slot);
    let after = loop {
        match find().await? {
            Some(shard) if shard.is_being_split || shard.is_being_merged => {}
            after => break after,
        }
        if began.elapsed() > DECIDED_WITHIN {
            return Err(CliError::NotDone(
                "the shard has not decided yet, and will once it has a leader; see quorate shards list".into(),
            ));
        }
        tokio::time::sleep(ASK_EVERY).await;
    };
    match before.as_ref().map(slots) == after.as_ref().map(slots) {
        true => print(&format!("The change of shard {id} is cancelled.\n")),
        false => Err(CliError::NotDone(format!(
            "the change of shard {id} was decided already, and is made"
        ))),
    }
}
