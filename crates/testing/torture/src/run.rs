//! `quorate torture`: one run of a workload on a cluster of real processes, under faults.
//!
//! A run starts the cluster and prepares its data. Then the clients and the nemesis work side by side. At the end the
//! nemesis heals everything, and one client reads what is left. The result is a history in a file; this crate judges nothing.
//!
//! | file | what it holds |
//! |---|---|
//! | `options` | what a run is, and which combinations exist |
//! | `fleet`, `systems/` | the processes with their ports and folders; how each system is started and asked |
//! | `nemesis` | the faults |
//! | `workload`, `clients/` | what clients ask; how that is said in each API |
//! | `recorder` | the history |

mod callers;
mod clients;
mod fleet;
mod nemesis;
mod options;
mod recorder;
mod systems;
mod workload;

use std::path::Path;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_sim::Rng;
use serde_json::Value;
use tokio::time::{Instant, sleep, sleep_until};

use crate::{NodeIndex, TortureError};
use clients::{Client, Endpoints};
use fleet::Fleet;
use nemesis::Nemesis;
pub use options::{Api, Fault, Options, System, Workload};
use recorder::Recorder;
use workload::{Request, Script, Shared};

/// The name of the history in the folder of a run.
pub const HISTORY_FILE: &str = "history.jsonl";

/// How long a healthy cluster may take to start, to recover, or to answer. A slow machine takes seconds.
const PATIENCE: Duration = Duration::from_secs(120);
/// How long a client waits for an answer while there are faults.
const ANSWER_WITHIN: Duration = Duration::from_secs(3);
const RETRY_PAUSE: Duration = Duration::from_millis(100);
const PROGRESS_EVERY: Duration = Duration::from_secs(5);

/// Runs the test, and writes the history and the nodes' logs into `folder`, which is empty. `tell` gets lines of progress.
///
/// However it ends, also if it is dropped, its processes are killed and their data is removed. Returns why the run has ended
/// early, if it has. Its history is worth checking then too.
///
/// # Errors
/// If the cluster does not start, or the history cannot be written.
pub async fn run(
    options: &Options,
    folder: &Path,
    tell: &dyn Fn(&str),
) -> Result<Option<TortureError>, TortureError> {
    let mut fleet = Fleet::start(options, folder).await?;
    let endpoints = fleet.endpoints();
    tell(&format!("the cluster of {} is ready", options.system));
    let recorder = Recorder::create(&folder.join(HISTORY_FILE), tell)?;
    let shared = Shared::new(options);
    let mut first = Client::new(&endpoints, NodeIndex(0), &recorder);
    for request in shared.first_requests() {
        insist(&mut first, &request, options).await?;
    }
    let end = Instant::now() + options.duration;
    let clients = (0..options.clients).map(|number| {
        let script = Script::new(&shared, Rng::for_purpose(options.seed, 1 + number as u64));
        work(script, NodeIndex(number % options.nodes), &endpoints, &recorder, options, end)
    });
    let mut nemesis = Nemesis::new(options, &mut fleet, &recorder);
    let ended = tokio::select! {
        ended = futures_util::future::try_join(nemesis.run(end), async {
            Ok(join_all(clients).await.contains(&true))
        }) => ended.map(|((), has_written)| has_written),
        ended = show_progress(&recorder) => ended.map(|()| false),
    };
    let ended = match ended {
        Ok(true) => {
            tell("the faults have ended; reading what is left");
            read_the_rest(&shared, &mut first, options).await
        }
        // Reads of an empty store would pass every check.
        Ok(false) => Err(TortureError::NotSeen {
            what: "an acknowledged write".into(),
            within: options.duration,
            last: "see the errors in the history".into(),
        }),
        Err(early) => Err(early),
    };
    let trouble = fleet.check_processes().and(ended).err();
    recorder.finish().map(|()| trouble)
}

/// One client: it asks one thing at a time, at its share of the rate. Returns whether any write was acknowledged.
async fn work(
    mut script: Script<'_>,
    node: NodeIndex,
    endpoints: &Endpoints,
    recorder: &Recorder<'_>,
    options: &Options,
    end: Instant,
) -> bool {
    let mut has_written = false;
    let mut client = Client::new(endpoints, node, recorder);
    let interval = Duration::from_secs_f64(options.clients as f64 / f64::from(options.rate));
    while Instant::now() < end {
        let next = Instant::now() + script.pause(interval);
        if client.connect().await.is_ok() {
            let request = script.draw();
            let outcome = client.ask(&request, ANSWER_WITHIN, false).await;
            has_written |= outcome.is_ok() && !request.is_read();
            script.learn(&request, outcome.as_ref());
        } else {
            sleep(RETRY_PAUSE).await;
        }
        sleep_until(next.min(end)).await;
    }
    has_written
}

/// Asks until a node answers. A request that may have happened must be safe to repeat.
async fn insist(
    client: &mut Client<'_>,
    request: &Request,
    options: &Options,
) -> Result<Value, TortureError> {
    let deadline = Instant::now() + PATIENCE;
    loop {
        // Reading all that a run has written may take as long as the run.
        let outcome = match client.connect().await {
            Ok(()) => client.ask(request, PATIENCE / 4 + options.duration, true).await,
            Err(failure) => Err(failure),
        };
        match outcome {
            Ok(value) => return Ok(value),
            Err(failure) if Instant::now() > deadline => {
                let what = format!("an answer to `{}` without any fault", request.function());
                return Err(TortureError::NotSeen { what, within: PATIENCE, last: failure.why });
            }
            Err(_) => client.next_node(),
        }
        sleep(RETRY_PAUSE).await;
    }
}

async fn read_the_rest(
    shared: &Shared,
    client: &mut Client<'_>,
    options: &Options,
) -> Result<(), TortureError> {
    // The first connection may lead to a node that is no primary any more.
    client.next_node();
    for mut request in shared.last_requests() {
        loop {
            let answer = insist(client, &request, options).await?;
            match request.continued(&answer) {
                Some(next) => request = next,
                None => break,
            }
        }
    }
    Ok(())
}

async fn show_progress(recorder: &Recorder<'_>) -> Result<(), TortureError> {
    loop {
        sleep(PROGRESS_EVERY).await;
        recorder.tell_progress()?;
    }
}
