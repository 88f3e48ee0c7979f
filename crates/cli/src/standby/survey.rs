//! Finds the standbys of an archive from the reports of their members.

use std::sync::Arc;

use clap::Args;
use quorate_archive::{Archive, ObjectStore, StandbyReport, Standbys, Timelines};

use crate::backup::status;
use crate::backup::waiting::WaitArgs;
use crate::endpoints::EndpointArgs;
use crate::error::CliError;
use crate::quoting::printable;

/// A member reports every 10 s. The rest of this time is for clocks that differ.
const SILENT_AFTER_MS: u64 = 60_000;

#[derive(Debug, Args)]
pub(super) struct ArchiveArgs {
    /// s3://BUCKET/PREFIX or /FOLDER [default: the archive of the cluster at --endpoints]
    pub(super) url: Option<String>,

    /// The standby's name or id, if the archive has several; its name is its --initial-cluster-token
    #[arg(long, value_name = "NAME")]
    pub(super) name: Option<String>,

    /// Print JSON
    #[arg(long)]
    pub(super) json: bool,

    #[command(flatten)]
    wait: WaitArgs,

    #[command(flatten)]
    pub(super) endpoints: EndpointArgs,
}

/// The last reports of one standby's members. There is at least one.
pub(super) struct Standby(pub(super) Vec<StandbyReport>);

/// A standby of which a majority runs.
pub(super) struct ChosenStandby {
    pub(super) store: Arc<dyn ObjectStore>,
    /// The timeline that it follows.
    pub(super) archive: Archive,
    pub(super) newest_timeline: u64,
    /// The reports of the members that run. They agree on the URL and the timeline.
    pub(super) running: Standby,
}

impl ArchiveArgs {
    pub(super) fn open(&self) -> Result<Arc<dyn ObjectStore>, CliError> {
        let url = match &self.url {
            Some(url) => url.clone(),
            None => status::ask(&self.endpoints)?.url,
        };
        if url.is_empty() {
            return Err(CliError::not_done(
                "the cluster has no archive, or only the role root sees it; name the archive's URL",
            ));
        }
        self.wait.open(&url).map_err(CliError::not_done)
    }

    /// The standbys that `--name` leaves.
    pub(super) async fn standbys(
        &self,
        store: &Arc<dyn ObjectStore>,
    ) -> Result<Vec<Standby>, CliError> {
        Archive::open(store.clone()).await.map_err(CliError::not_done)?;
        let mut reports = Standbys(store.clone()).reports().await.map_err(CliError::not_done)?;
        let is_named = |it: &StandbyReport, name: &String| {
            it.standby == *name || format!("{:x}", it.standby_id) == *name
        };
        reports.retain(|it| self.name.as_ref().is_none_or(|name| is_named(it, name)));
        reports.sort_unstable_by(|a, b| (a.standby_id, &a.member).cmp(&(b.standby_id, &b.member)));
        Ok(reports
            .chunk_by(|a, b| a.standby_id == b.standby_id)
            .map(|it| Standby(it.to_vec()))
            .collect())
    }

    /// The one standby that can be promoted.
    pub(super) async fn choose(
        &self,
        store: Arc<dyn ObjectStore>,
    ) -> Result<ChosenStandby, CliError> {
        let mut standbys = self.standbys(&store).await?;
        standbys.iter_mut().for_each(|it| it.0.retain(is_running));
        standbys.retain(|it| !it.0.is_empty());
        let running = match standbys.pop() {
            None => {
                return Err(CliError::not_done(
                    "no standby of this archive is running; see `quorate standby status`",
                ));
            }
            Some(_) if !standbys.is_empty() => {
                return Err(CliError::misuse(
                    "the archive has several standbys; choose one with --name",
                ));
            }
            Some(only) => only,
        };
        let first = running.first();
        let why = if !running.has_majority(&|_| true) {
            "has no running majority of its members"
        } else if running.0.iter().any(|it| it.url != first.url) {
            "has members with different values of --standby-of"
        } else if running.0.iter().any(|it| it.timeline != first.timeline) {
            "is moving to another timeline"
        } else {
            let timelines = Timelines::list(store.clone()).await.map_err(CliError::not_done)?;
            let archive = timelines.open(first.timeline).await.map_err(CliError::not_done)?;
            return Ok(ChosenStandby {
                store,
                archive,
                newest_timeline: timelines.newest(),
                running,
            });
        };
        Err(running.refusal(why))
    }
}

impl Standby {
    pub(super) fn first(&self) -> &StandbyReport {
        &self.0[0]
    }

    /// Whether the reports of a majority of all members pass a test.
    pub(super) fn has_majority(&self, passes: &dyn Fn(&StandbyReport) -> bool) -> bool {
        2 * self.0.iter().filter(|it| passes(it)).count() as u64 > self.first().members
    }

    /// `why` completes a sentence about the standby.
    pub(super) fn refusal(&self, why: &str) -> CliError {
        let name = printable(&self.first().standby);
        CliError::NotDone(format!("the standby {name} {why}; see `quorate standby status`"))
    }
}

pub(super) fn now_ms() -> u64 {
    jiff::Timestamp::now().as_millisecond().cast_unsigned()
}

/// Whether a member still follows the archive, or tries to.
pub(super) fn is_running(report: &StandbyReport) -> bool {
    report.promoted_by.is_none() && now_ms().abs_diff(report.written_ms) <= SILENT_AFTER_MS
}

/// One word for the state of a member.
pub(super) fn state_of(report: &StandbyReport) -> &'static str {
    match report.point {
        _ if report.promoted_by.is_some() => "promoted",
        _ if !is_running(report) => "silent",
        _ if report.error.is_some() => "failing",
        0 => "loading",
        _ if report.is_late(now_ms()) => "late",
        _ => FOLLOWING,
    }
}

/// The state of a member that is as it should be.
pub(super) const FOLLOWING: &str = "following";
