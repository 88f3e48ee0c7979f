//! A run of hours or days: `quorate torture --long`.
//!
//! The run is a row of *epochs*. Each has its own keys, topic and histories, and one fault. So a history stays short, and old
//! data can be deleted. While the clients of an epoch work, the run does this:
//!
//! 1. It audits: it reads the data of the epoch before, compares the cluster and the standby with the ledger, and deletes
//!    the data that leaves the ledger.
//! 2. In the middle of the epoch, it measures the processes.
//! 3. It causes the fault, and waits for the recovery.
//!
//! | file | what it holds |
//! |---|---|
//! | `audit` | the reads and deletions of step 1 |
//! | `ledger` | what the kept epochs have left, and the comparison with a later read |
//! | `usage` | the measurements of step 2 |

mod audit;
mod ledger;
mod usage;

use std::fs::{self, File};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use futures_util::future::{LocalBoxFuture, join, join_all};
use quorate_sim::Rng;
use tokio::time::{Instant, sleep};

use super::api_load::ApiLoad;
use super::fleet::{Fleet, Port, file_error};
use super::nemesis::Nemesis;
use super::recorder::{History, Recorder};
use super::workload::Request;
use super::{ApiRecording, Options, PATIENCE, RETRY_PAUSE, Recording, systems};
use crate::{NodeIndex, TortureError};
pub use audit::Audit;
pub use ledger::Difference;
use ledger::Ledger;
pub use usage::{Gauge, Reading};

/// The round-trip time between two nodes.
const ROUND_TRIPS: Range<Duration> = Duration::from_millis(5)..Duration::from_millis(30);
/// A small budget lets the caches and buffers reach their limits early in the run.
const MEMORY: &str = "256MiB";
/// After so many writes a store is flushed, and its log is truncated. The default would take hours at a gentle rate.
const SNAPSHOT_COUNT: &str = "2000";
/// For how many epochs etcd's history and the restore points are kept.
const RETENTION_EPOCHS: u32 = 2;
/// A node's output is moved to a second file at this size, and replaces that file.
const OUTPUT_BYTES_MAX: u64 = 16 << 20;

/// An epoch that has ended and was audited.
#[derive(Debug)]
pub struct Epoch {
    /// Its number, from 1.
    pub number: u64,
    /// When it was measured, counted from the start of the first epoch.
    pub measured_at: Duration,
    /// The folder that has only its histories. The receiver may remove it.
    pub folder: PathBuf,
    /// The history of each API, and its longest outage.
    pub recording: Recording,
    /// The time in the histories until which there was no fault.
    pub calm_until: Duration,
    /// What the processes used.
    pub readings: Vec<Reading>,
    /// The comparison with the ledger.
    pub audit: Audit,
}

/// An epoch that awaits its audit.
struct Unaudited {
    epoch: Epoch,
    parts: Vec<Part>,
}

/// What the clients of one API have left in an epoch.
struct Part {
    history: History,
    reads: Vec<Request>,
    unknown_writes: Vec<u64>,
}

struct LongRun<'a> {
    fleet: Fleet<'a>,
    folder: &'a Path,
    epoch: Duration,
    began: Instant,
    version: Option<String>,
    ledger: Ledger,
    unaudited: Option<Unaudited>,
    tell: &'a dyn Fn(&str),
    deliver: &'a dyn Fn(Epoch),
}

/// Runs epochs for the duration in `options`, and gives each to `deliver`, which must not block: the relays share its thread.
///
/// It cleans up as [`run`](super::run) does.
///
/// # Errors
/// If a node ends by itself, or the cluster or the standby does not start, recover or answer.
///
/// # Panics
/// If `options` are not those of a long run.
pub fn run<'a>(
    options: &'a Options,
    folder: &'a Path,
    tell: &'a dyn Fn(&str),
    deliver: &'a dyn Fn(Epoch),
) -> LocalBoxFuture<'a, Result<(), TortureError>> {
    let epoch = options.long.expect("a long run has its options").epoch;
    Box::pin(async move {
        let mut fleet = Fleet::start(options, folder).await?;
        let standby = fleet.standby();
        fleet.make_folder(standby)?;
        systems::prepare(&fleet, standby).await?;
        fleet.launch(standby)?;
        let first = fleet.address(NodeIndex(0), Port::Etcd);
        tell(&format!("the cluster is ready, with n1 at {first}; {standby} is its standby"));
        let version = systems::version(options).await;
        let (began, ledger) = (Instant::now(), Ledger::default());
        let mut run = LongRun {
            fleet,
            folder,
            epoch,
            began,
            version,
            ledger,
            unaudited: None,
            tell,
            deliver,
        };
        for number in 1.. {
            run.run_epoch(number).await?;
            if began.elapsed() >= options.duration {
                break;
            }
        }
        run.audit().await
    })
}

/// Makes the archive's folder, and gives each pair of nodes its distance.
pub(super) fn prepare(fleet: &Fleet<'_>) -> Result<(), TortureError> {
    let mut rng = Rng::new(fleet.options.seed);
    for node in fleet.all() {
        for other in fleet.all().take(node.0) {
            let one_way = rng.duration(&ROUND_TRIPS) / 2;
            for (caller, called) in [(node, other), (other, node)] {
                let name = fleet.address(caller, Port::ToPeer).to_string();
                fleet.relays(called).iter().for_each(|it| it.add_distance(name.clone(), one_way));
            }
        }
    }
    fs::create_dir_all(fleet.archive()).map_err(file_error("make", &fleet.archive()))
}

/// Adds the flags of the archive or the standby, and those that bound a node's data.
pub(super) fn add_flags(
    command: &mut Command,
    fleet: &Fleet<'_>,
    node: NodeIndex,
    epoch: Duration,
) {
    command.args(["--memory", MEMORY, "--snapshot-count", SNAPSHOT_COUNT]);
    if node == fleet.standby() {
        command.arg("--standby-of").arg(fleet.archive());
        return;
    }
    let retention = format!("{}s", (epoch * RETENTION_EPOCHS).as_secs());
    let interval = format!("{}ms", (epoch / 10).min(Duration::from_secs(5)).as_millis());
    command.args(["--auto-compaction-retention", &retention]);
    command.arg("--backup-url").arg(fleet.archive());
    command.args(["--backup-retention", &retention, "--backup-interval", &interval]);
}

impl LongRun<'_> {
    async fn run_epoch(&mut self, number: u64) -> Result<(), TortureError> {
        let seed = Rng::for_purpose(self.fleet.options.seed, number).bits();
        let options = Options { seed, duration: self.epoch, ..self.fleet.options.clone() };
        let folder = self.folder.join(format!("epoch-{number}"));
        fs::create_dir(&folder).map_err(file_error("make", &folder))?;
        let tell = self.tell;
        let tell = |line: &str| tell(&format!("epoch {number} at {}", line.trim_start()));
        let (start, recorder) = (Instant::now(), Recorder::create(&folder, &options.apis, &tell)?);
        let mut loads = Vec::new();
        for history in &recorder.histories {
            let endpoints = self.fleet.endpoints(history.api);
            loads.push(ApiLoad::prepare(&options, endpoints, history, number).await?);
        }
        // The steps stop the clients. This time is later than all their deadlines together.
        let end = start + self.epoch + 100 * PATIENCE;
        let steps = async {
            let epoch = self.run_steps(number, folder, &options, &recorder, start).await;
            // On a slow machine, a short epoch may not have had a write yet.
            let deadline = Instant::now() + PATIENCE;
            while epoch.is_ok()
                && loads.iter().any(|it| it.acknowledged_writes() == 0)
                && Instant::now() < deadline
            {
                sleep(RETRY_PAUSE).await;
            }
            loads.iter().for_each(ApiLoad::stop);
            epoch
        };
        let mut epoch = join(join_all(loads.iter().map(|load| load.run(end))), steps).await.1?;
        let mut left = Vec::new();
        for load in loads {
            let (api, history) = (load.history.api, load.history.path.clone());
            epoch.recording.apis.push(ApiRecording {
                api,
                history,
                outage: load.longest_outage(),
                trouble: None,
            });
            left.push((load.last_requests()?, load.take_unknown_writes()));
        }
        let parts = recorder.histories.into_iter().zip(left);
        let parts =
            parts.map(|(history, (reads, unknown_writes))| Part { history, reads, unknown_writes });
        self.unaudited = Some(Unaudited { epoch, parts: parts.collect() });
        Ok(())
    }

    /// The three steps of an epoch. The result still lacks the histories and the audit.
    async fn run_steps(
        &mut self,
        number: u64,
        folder: PathBuf,
        options: &Options,
        recorder: &Recorder<'_>,
        start: Instant,
    ) -> Result<Epoch, TortureError> {
        self.audit().await?;
        self.fleet.watch_until(start + self.epoch / 2).await?;
        let (measured_at, calm_until) = (self.began.elapsed(), start.elapsed());
        let readings = usage::measure(&self.fleet);
        // The faults take turns, so that each part of a curve has the same mix.
        if let Some(turn) = (number as usize - 1).checked_rem(options.faults.len()) {
            let mut nemesis = Nemesis::new(options, &mut self.fleet, recorder);
            nemesis.cause(options.faults[turn], Instant::now() + self.epoch / 2).await?;
            self.fleet.wait_until_ready().await?;
        }
        self.fleet.watch_until(start + self.epoch).await?;
        for node in self.fleet.all().chain([self.fleet.standby()]) {
            rotate(&self.fleet.log(node), OUTPUT_BYTES_MAX)?;
        }
        let recording =
            Recording { version: self.version.clone(), trouble: None, apis: Vec::new() };
        let audit = Audit::default();
        Ok(Epoch { number, measured_at, folder, recording, calm_until, readings, audit })
    }

    /// Audits the last epoch, if there is one, and delivers it.
    async fn audit(&mut self) -> Result<(), TortureError> {
        let Some(Unaudited { mut epoch, parts }) = self.unaudited.take() else { return Ok(()) };
        let (fleet, ledger) = (&self.fleet, &mut self.ledger);
        let audited = audit::run(fleet, ledger, epoch.number, parts, &mut epoch.audit).await;
        // A difference stands even if a later step of the audit has failed.
        if audited.is_ok() || !epoch.audit.differences.is_empty() {
            (self.deliver)(epoch);
        }
        // A process that has ended is the better explanation of a missing answer.
        self.fleet.check_processes().and(audited)
    }
}

/// Moves the content of a long file to a second one. Its writer appends, and so goes on at the start of the emptied file.
fn rotate(file: &Path, bytes_max: u64) -> Result<(), TortureError> {
    if file.metadata().is_ok_and(|it| it.len() > bytes_max) {
        let copied = fs::copy(file, file.with_extension("log.1"));
        copied.and_then(|_| File::create(file)).map_err(file_error("rotate", file))?;
    }
    Ok(())
}
