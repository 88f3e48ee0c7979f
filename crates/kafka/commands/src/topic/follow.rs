//! `quorate topic follow` and `quorate topic switch`: move topics here from a running Kafka. See `docs/kafka/migration.md`.
//!
//! The command keeps no state. A followed topic names its source in a config, and each partition's end says where to go on.
//!
//! | file | what it does |
//! |---|---|
//! | `follow/topics.rs` | creates the topics, and copies their configs |
//! | `follow/records.rs` | copies the records |
//! | `follow/compare.rs` | checks that the source has not lost what was copied, and has the same keys |
//! | `follow/tombstones.rs` | decides when the copy may have missed a tombstone |
//! | `follow/reader.rs` | reads a partition for these two |
//! | `follow/offsets.rs` | copies the offsets of groups |
//! | `follow/switch.rs` | checks that the source is at rest, and opens the topics |

mod compare;
mod offsets;
mod reader;
mod records;
mod switch;
mod tombstones;
mod topics;

use std::time::{Duration, Instant};

use clap::{Args, value_parser};
use quorate_command::error::CliError;
use quorate_command::{counted, print};
use quorate_core::{SortedMap, SortedSet};
use quorate_kafka_wire::ErrorCode;
use quorate_quoting::printable;
use tokio::time::sleep;

use super::is_transient;
use crate::brokers::{Brokers, RetryPacer, SourceArgs};
use offsets::Copies;
use records::FollowedPartition;
pub(super) use switch::switch;

/// How often topics, configs and offsets are compared, and how soon after a fault.
const REFRESH_EVERY: Duration = Duration::from_secs(1);
const REFRESH_AFTER_FAULT: Duration = Duration::from_millis(200);
/// Records are copied for at least so many times as long as a comparison has taken.
const COPYING_SHARE: u32 = 9;
const REPORT_EVERY: Duration = Duration::from_millis(500);
const PAUSE: Duration = Duration::from_millis(100);

/// A topic, and the number of a partition.
type Place = (String, i32);

#[derive(Debug, Args)]
pub(super) struct FollowArgs {
    #[command(flatten)]
    source: SourceArgs,

    #[command(flatten)]
    choice: Choice,
}

#[derive(Debug, Args)]
#[command(next_help_heading = "What is copied")]
struct Choice {
    /// A topic, or with * at its end all that begin so; may be repeated [default: all but Kafka's own]
    #[arg(long, value_name = "NAME")]
    topic: Vec<String>,

    /// Leave out this topic, or with * at its end all that begin so; may be repeated
    #[arg(long, value_name = "NAME")]
    skip_topic: Vec<String>,

    /// Leave out the offsets of this group, or with * at its end of all that begin so; may be repeated
    #[arg(long, value_name = "NAME")]
    skip_group: Vec<String>,

    /// How many replicas the partitions of a new topic have [default: 3, or one on each node of a smaller cluster]
    #[arg(long, value_name = "N", value_parser = value_parser!(i16).range(1..))]
    replicas: Option<i16>,
}

/// Why a step was not completed.
pub(super) enum Fault {
    /// The step may succeed later.
    Passing(String),
    Final(CliError),
}

struct Follower<'a> {
    source: Brokers,
    cluster: &'a mut Brokers,
    choice: Choice,
    /// The partitions of the topics that follow the source.
    partitions: SortedMap<Place, FollowedPartition>,
    /// The chosen topics of the source that exist here and follow nothing.
    open: SortedSet<String>,
    /// The topics, configs and values that the cluster has refused.
    refused: SortedSet<[String; 3]>,
    offsets: Copies,
    /// The notes that were printed.
    said: SortedSet<String>,
    /// How many records this run has copied, and in how many rounds.
    records: u64,
    rounds: u64,
    /// How many surveys of tombstones it has completed.
    surveys: u64,
}

/// `quorate topic follow`
pub(super) async fn follow(cluster: &mut Brokers, args: FollowArgs) -> Result<(), CliError> {
    let mut follower = Follower::connect(cluster, args).await?;
    follower.patiently(async |it| it.check_choice().await).await?;
    follower.patiently(async |it| it.refresh().await).await?;
    let topics = counted(follower.topics().len() as u64, "topic");
    let partitions = counted(follower.partitions.len() as u64, "partition");
    print(&format!(
        "following {topics} with {partitions}, until `quorate topic switch`; \
         after Ctrl-C, this command goes on where it was\n"
    ))?;
    let (mut refreshed, mut cost, mut refresh_fault) = (None::<Instant>, Duration::ZERO, None);
    let (mut reported, mut printed, mut has_fault) = (Instant::now(), String::new(), false);
    loop {
        let every = if has_fault { REFRESH_AFTER_FAULT } else { REFRESH_EVERY };
        if refreshed.is_none_or(|at| at.elapsed() >= every.max(cost * COPYING_SHARE)) {
            let began = Instant::now();
            let outcome = async { follower.refresh().await.and(follower.copy_offsets().await) };
            refresh_fault = passing(outcome.await)?;
            // A wait for a broker that is down says nothing about the next comparison.
            cost = if refresh_fault.is_some() { Duration::ZERO } else { began.elapsed() };
            refreshed = Some(Instant::now());
        }
        if follower.partitions.is_empty() && !follower.open.is_empty() && refresh_fault.is_none() {
            return print("finished: no topic follows the source any more\n");
        }
        let before = follower.records;
        let fault = passing(follower.copy_records().await)?;
        has_fault = fault.is_some();
        if (has_fault && follower.records == before) || follower.partitions.is_empty() {
            sleep(PAUSE).await;
        }
        if reported.elapsed() >= REPORT_EVERY {
            let line = follower.report(fault, refresh_fault.as_deref());
            if line != printed {
                print(&line)?;
            }
            (reported, printed) = (Instant::now(), line);
        }
    }
}

impl<'a> Follower<'a> {
    async fn connect(cluster: &'a mut Brokers, args: FollowArgs) -> Result<Self, CliError> {
        Ok(Follower {
            source: args.source.connect().await?,
            cluster,
            choice: args.choice,
            partitions: SortedMap::new(),
            open: SortedSet::new(),
            refused: SortedSet::new(),
            offsets: Copies::new(),
            said: SortedSet::new(),
            records: 0,
            rounds: 0,
            surveys: 0,
        })
    }

    /// Repeats a step for some time while its fault may pass.
    async fn patiently<T>(
        &mut self,
        step: impl AsyncFn(&mut Self) -> Result<T, Fault>,
    ) -> Result<T, CliError> {
        let retry = RetryPacer::begin();
        loop {
            match step(self).await {
                Ok(done) => return Ok(done),
                Err(Fault::Passing(why)) => retry.after(CliError::NotDone(why)).await?,
                Err(Fault::Final(error)) => return Err(error),
            }
        }
    }

    fn topics(&self) -> SortedSet<String> {
        self.partitions.keys().map(|(topic, _)| topic.clone()).collect()
    }

    /// Prints a note, unless this run has printed it.
    fn note(&mut self, note: &str) -> Result<(), Fault> {
        if self.said.insert(note.into()) {
            print(&format!("note: {}\n", printable(note))).map_err(Fault::Final)?;
        }
        Ok(())
    }

    fn report(&self, fault: Option<String>, refresh_fault: Option<&str>) -> String {
        let mut lags = self.partitions.values().map(FollowedPartition::lag);
        let lag = lags.try_fold(0, |sum: i64, lag| Some(sum.saturating_add(lag?)));
        let lag = match (fault, lag) {
            (Some(why), _) => format!("unknown ({why})"),
            (None, None) => "unknown (not all partitions have answered yet)".into(),
            (None, Some(lag)) => counted(lag.unsigned_abs(), "offset"),
        };
        let groups = counted(self.offsets.len() as u64, "group");
        let stale = refresh_fault.map(|why| format!("; configs or offsets are behind ({why})"));
        let (records, stale) = (counted(self.records, "record"), stale.unwrap_or_default());
        format!("lag: {lag}; {records} and the offsets of {groups} copied{stale}\n")
    }
}

impl Choice {
    /// The topics that begin with two underscores are Kafka's own, and mean nothing in another cluster.
    fn has_topic(&self, name: &str) -> bool {
        let is_named = self.topic.iter().any(|it| it == name);
        let is_chosen = self.topic.is_empty() || is_among(name, &self.topic);
        (is_named || (is_chosen && !name.starts_with("__"))) && !is_among(name, &self.skip_topic)
    }
}

impl Fault {
    fn stop(why: &str) -> Self {
        Fault::Final(CliError::NotDone(printable(why)))
    }

    /// Fails for an error code. `what` is the thing that the request was about.
    pub(super) fn check(code: ErrorCode, message: Option<&str>, what: &str) -> Result<(), Fault> {
        const PASSING: [ErrorCode; 13] = [
            ErrorCode::BROKER_NOT_AVAILABLE,
            ErrorCode::COORDINATOR_NOT_AVAILABLE,
            ErrorCode::FENCED_LEADER_EPOCH,
            ErrorCode::INCONSISTENT_TOPIC_ID,
            ErrorCode::KAFKA_STORAGE_ERROR,
            ErrorCode::NOT_CONTROLLER,
            ErrorCode::NOT_COORDINATOR,
            ErrorCode::OFFSET_NOT_AVAILABLE,
            ErrorCode::REPLICA_NOT_AVAILABLE,
            ErrorCode::TOPIC_ALREADY_EXISTS,
            ErrorCode::UNKNOWN_LEADER_EPOCH,
            ErrorCode::UNKNOWN_TOPIC_ID,
            ErrorCode::UNSTABLE_OFFSET_COMMIT,
        ];
        let why = match message {
            _ if !code.is_error() => return Ok(()),
            Some(message) => format!("{what}: {message} ({code})"),
            None => format!("{what}: {code}"),
        };
        match is_transient(code) || PASSING.contains(&code) {
            true => Err(Fault::Passing(printable(&why))),
            false => Err(Fault::stop(&why)),
        }
    }
}

/// A broker has not answered. The advice after the first line is for a first connection.
impl From<CliError> for Fault {
    fn from(error: CliError) -> Self {
        Fault::Passing(error.to_string().lines().next().unwrap_or_default().into())
    }
}

/// Why a step is to be repeated, if it is.
fn passing(outcome: Result<(), Fault>) -> Result<Option<String>, CliError> {
    match outcome {
        Ok(()) => Ok(None),
        Err(Fault::Passing(why)) => Ok(Some(why)),
        Err(Fault::Final(error)) => Err(error),
    }
}

/// Keeps the first passing fault for later, so that one partition or group does not hold up the others.
fn defer(outcome: Result<(), Fault>, deferred: &mut Result<(), Fault>) -> Result<(), Fault> {
    match outcome {
        Err(Fault::Final(_)) => return outcome,
        Err(Fault::Passing(_)) if deferred.is_ok() => *deferred = outcome,
        _ => {}
    }
    Ok(())
}

fn is_among(name: &str, patterns: &[String]) -> bool {
    patterns.iter().any(|it| it.strip_suffix('*').map_or(it == name, |it| name.starts_with(it)))
}

fn describe((topic, index): &Place) -> String {
    format!("partition {index} of topic {topic}")
}
