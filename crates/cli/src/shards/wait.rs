//! `quorate shards wait`

use std::time::{Duration, Instant};

use clap::Args;
use quorate_client::{Client, ClientError};
use quorate_terminal::{Progress, units};

use crate::endpoints::EndpointArgs;
use crate::error::CliError;
use crate::print;
use crate::quoting::printable;

const ASK_EVERY: Duration = Duration::from_millis(500);
/// For how long nothing must be pending. A node learns the health of shards from a survey, which may be a second old.
const SETTLED_FOR: Duration = Duration::from_secs(2);

/// Wait until all members have their replicas and leaders, and the balancer has nothing left to move
#[derive(Debug, Args)]
pub(super) struct WaitArgs {
    /// Fail if the cluster has not settled after this time, as in 10m [default: no limit]
    #[arg(long, value_name = "TIME", value_parser = units::positive_time)]
    within: Option<Duration>,

    #[command(flatten)]
    endpoints: EndpointArgs,
}

pub(super) fn run(WaitArgs { within, endpoints }: &WaitArgs) -> Result<(), CliError> {
    endpoints.ask(async |nodes| wait(&nodes.client()?, *within).await)?;
    print("The cluster has settled.\n")
}

async fn wait(client: &Client, within: Option<Duration>) -> Result<(), CliError> {
    let (mut progress, began) = (Progress::begin(), Instant::now());
    let (mut settled_since, mut has_answered) = (None, false);
    loop {
        let pending = match client.pending_changes().await {
            Ok(Some(pending)) => pending.join("; "),
            Ok(None) => {
                let why = "the node that answers runs a version without this command; upgrade it";
                return Err(CliError::NotDone(why.into()));
            }
            // An election or a restart is part of what the command waits for. A wrong address or login is not.
            Err(error) if has_answered && !matches!(error, ClientError::Refused { .. }) => {
                error.to_string()
            }
            Err(error) => return Err(error.into()),
        };
        has_answered = true;
        if pending.is_empty() {
            if settled_since.get_or_insert_with(Instant::now).elapsed() >= SETTLED_FOR {
                progress.clear();
                return Ok(());
            }
        } else if within.is_some_and(|within| began.elapsed() >= within) {
            progress.clear();
            return Err(CliError::NotDone(format!(
                "the cluster has not settled: {}",
                printable(&pending)
            )));
        } else {
            settled_since = None;
            progress.show(|| {
                format!("waiting for {} s: {}", began.elapsed().as_secs(), printable(&pending))
            });
        }
        tokio::time::sleep(ASK_EVERY).await;
    }
}
