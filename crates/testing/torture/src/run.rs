//! `quorate torture`: one run of a workload on a cluster of real processes, under faults.
//!
//! A run starts the cluster and prepares its data. Then the clients and the nemesis work side by side. At the end the
//! nemesis heals everything, and one client reads what is left. The result is a history for each API; this crate judges nothing.
//!
//! | file | what it holds |
//! |---|---|
//! | `options` | what a run is, and which combinations exist |
//! | `fleet`, `systems/` | the processes with their ports and folders; how each system is started and asked |
//! | `nemesis` | the faults |
//! | `crashes` | a fixed sequence of crashes instead of the nemesis, for `cargo smoke` |
//! | [`long`] | a run of hours or days, in epochs, with an archive and a standby |
//! | `network` | the nodes' addresses: on loopback, or in network namespaces |
//! | `api_load` | the clients of one API |
//! | `workload`, `clients/` | what clients ask; how that is said in each API |
//! | `recorder`, `outage` | the histories; the longest outage |

mod api_load;
mod callers;
mod clients;
mod crashes;
mod fleet;
pub mod long;
mod nemesis;
mod network;
mod options;
mod outage;
mod recorder;
mod systems;
mod workload;

use std::path::{Path, PathBuf};
use std::time::Duration;

use futures_util::future::{join_all, try_join};
use tokio::time::{Instant, sleep};

use crate::TortureError;
use api_load::ApiLoad;
pub use crashes::run_crashes;
use fleet::Fleet;
use nemesis::Nemesis;
pub use network::enter_namespace;
pub use options::{Api, Fault, LongOptions, Options, System, Workload};
pub use outage::Outage;
use recorder::Recorder;

/// How long a healthy cluster may take to start, to recover, or to answer. A slow machine takes seconds.
const PATIENCE: Duration = Duration::from_secs(120);
/// How long a client waits for an answer while there are faults.
const ANSWER_WITHIN: Duration = Duration::from_secs(3);
const RETRY_PAUSE: Duration = Duration::from_millis(100);
const PROGRESS_EVERY: Duration = Duration::from_secs(5);

/// What a run has recorded.
#[derive(Debug)]
pub struct Recording {
    /// The tested program's name and version, if the program tells them.
    pub version: Option<String>,
    /// Why the run has ended early, if it has. Its histories are worth checking then too.
    pub trouble: Option<TortureError>,
    /// One part for each API.
    pub apis: Vec<ApiRecording>,
}

/// What the clients of one API have recorded.
#[derive(Debug)]
pub struct ApiRecording {
    /// The API.
    pub api: Api,
    /// The file of its history.
    pub history: PathBuf,
    /// Its longest outage.
    pub outage: Outage,
    /// Why this history lacks its final reads, although the cluster has recovered.
    pub trouble: Option<TortureError>,
}

/// Runs the test, and writes the histories and the nodes' logs into `folder`, which is empty. `tell` gets lines of progress.
///
/// However it ends, also if it is dropped, its processes are killed and their data is removed.
///
/// # Errors
/// If the cluster does not start, or a history cannot be written.
pub async fn run(
    options: &Options,
    folder: &Path,
    tell: &dyn Fn(&str),
) -> Result<Recording, TortureError> {
    let mut fleet = Fleet::start(options, folder).await?;
    let version = systems::version(options).await;
    tell(&format!("the cluster of {} is ready", options.system));
    let recorder = Recorder::create(folder, &options.apis, tell)?;
    let mut loads = Vec::new();
    for history in &recorder.histories {
        loads.push(ApiLoad::prepare(options, fleet.endpoints(history.api), history, 0).await?);
    }
    let end = Instant::now() + options.duration;
    let clients = join_all(loads.iter().map(|load| load.run(end)));
    let mut nemesis = Nemesis::new(options, &mut fleet, &recorder);
    let ended = tokio::select! {
        ended = try_join(nemesis.run(end), async { Ok(clients.await) }) => ended.map(drop),
        ended = show_progress(&recorder) => ended,
    };
    if ended.is_ok() {
        tell("the faults have ended; reading what is left");
    }
    let mut apis = Vec::new();
    for load in &loads {
        let (api, history) = (load.history.api, load.history.path.clone());
        let trouble = if ended.is_ok() { load.read_all(true).await.err() } else { None };
        apis.push(ApiRecording { api, history, outage: load.longest_outage(), trouble });
    }
    let trouble = fleet.check_processes().and(ended).err();
    recorder.finish().map(|()| Recording { version, trouble, apis })
}

async fn show_progress(recorder: &Recorder<'_>) -> Result<(), TortureError> {
    loop {
        sleep(PROGRESS_EVERY).await;
        recorder.tell_progress()?;
    }
}
