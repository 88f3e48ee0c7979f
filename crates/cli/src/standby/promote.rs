//! `quorate standby promote`

use std::hash::{BuildHasher, RandomState};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use clap::Args;
use quorate_archive::{ArchiveError, PointHead, Promotion, StandbyReport, Standbys, StoreError};
use quorate_node::levels::FENCES;
use quorate_server::standby::StandbyFolder;
use quorate_terminal::units::positive_time;
use serde_json::json;

use super::survey::{ArchiveArgs, ChosenStandby, Standby};
use crate::backup::point::{describe, read_point};
use crate::error::CliError;
use crate::numbers::unix_ms;
use crate::output::print_json;
use crate::quoting::printable;
use crate::{print, wait_for};

/// How often the end of a timeline is tried while the old cluster keeps adding points.
const TRIES_MAX: usize = 100;
const CHECK_EVERY: Duration = Duration::from_millis(200);
/// A member that has just died still counts as running.
const MINORITY_WITHIN: Duration = Duration::from_secs(3);

/// Make a standby a cluster that takes writes, and fence the old cluster through the archive
///
/// The writes that the old cluster has not archived are lost. While that cluster runs, `quorate standby switch` loses none.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  quorate standby promote s3://backups/shop --yes\n  \
    quorate standby promote s3://backups/shop --at '20m ago' --yes\n  \
    quorate standby promote s3://backups/shop --detach")]
pub(super) struct PromoteArgs {
    /// Take the last restore point before a time, such as 2026-01-01T12:00:00Z or '5m ago' [default: the newest point]
    #[arg(long, value_name = "TIME", value_parser = unix_ms)]
    at: Option<i64>,

    /// Take the restore point with this number
    #[arg(long, value_name = "NUMBER", conflicts_with = "at", value_parser = clap::value_parser!(u64).range(1..))]
    point: Option<u64>,

    /// Fence nothing, and give the new cluster no archive; for a rehearsal
    #[arg(long)]
    detach: bool,

    /// Promote only the member with this data directory, without the store; run it for each member
    #[arg(long, value_name = "DIR", requires = "detach", conflicts_with_all = ["url", "name", "at", "wait"])]
    data_dir: Option<PathBuf>,

    /// Raise etcd's revision by N, and compact its history; 0 keeps both, and the feeds of etcd's keys
    #[arg(long, value_name = "N", default_value_t = 1_000_000_000, value_parser = clap::value_parser!(u64).range(..=1 << 50))]
    bump_revision: u64,

    /// Confirm that the old cluster is to be fenced
    #[arg(long)]
    yes: bool,

    /// For how long to wait for the standby's members
    #[arg(long, value_name = "TIME", value_parser = positive_time, default_value = "2m")]
    wait: Duration,

    #[command(flatten)]
    archive: ArchiveArgs,
}

/// Why a command has not decided a promotion.
pub(super) enum EndFailure {
    /// No standby is promoted.
    NotEnded(String),
    /// A standby is promoted, or may be.
    MayHaveEnded(String),
}

impl From<EndFailure> for CliError {
    fn from((EndFailure::NotEnded(why) | EndFailure::MayHaveEnded(why)): EndFailure) -> Self {
        CliError::NotDone(why)
    }
}

pub(super) fn run(args: &PromoteArgs) -> Result<(), CliError> {
    let raised_by = Some(args.bump_revision).filter(|it| *it > 0);
    if let Some(data_dir) = &args.data_dir {
        return detach_member(args, data_dir, raised_by);
    }
    let store = args.archive.open()?;
    wait_for(async {
        let standby = args.archive.choose(store).await?;
        let is_chosen = args.at.is_some() || args.point.is_some();
        if !is_chosen && standby.running.0.iter().any(|it| it.delay_ms > 0) {
            return Err(standby.running.refusal(
                "stays behind on purpose, so choose its point with --at, such as --at '0s ago'",
            ));
        }
        if !is_chosen && !standby.running.has_majority(&|it| it.error.is_none()) {
            return Err(standby.running.refusal(
                "cannot follow the archive; repair that, or choose a point with --point",
            ));
        }
        let read = read_point(&standby.archive, args.point, args.at.map(i64::cast_unsigned)).await;
        let head = read.map_err(CliError::not_done)?.head;
        let draft = Promotion { raised_by, ..standby.draft(RandomState::new().hash_one(0).max(1)) };
        let (promotion, head) = if args.detach {
            let promotion = at_point(&Promotion { next_timeline: None, ..draft }, &head);
            Standbys(standby.store.clone()).detach(&promotion).await.map_err(uncertain)?;
            (promotion, head)
        } else {
            standby.check_end(&head).await?;
            if !args.yes {
                return Err(CliError::misuse(format!(
                    "{}\nthe promotion loses all later writes, and fences the old cluster; add --yes",
                    describe(&head)
                )));
            }
            standby
                .end_timeline(
                    &draft,
                    &|last| Some(if is_chosen { head.clone() } else { last.clone() }),
                    args.wait,
                )
                .await?
        };
        standby.await_members(&promotion, &head, (args.wait, args.archive.json)).await
    })
}

impl ChosenStandby {
    /// A promotion without a point.
    pub(super) fn draft(&self, id: u64) -> Promotion {
        let report = self.running.first();
        Promotion {
            id,
            standby: report.standby.clone(),
            standby_id: report.standby_id,
            timeline: report.timeline,
            next_timeline: Some(report.timeline + 1),
            url: report.url.clone(),
            ..Promotion::default()
        }
    }

    /// Fails unless an end of the standby's timeline would fence the old cluster, and the standby could go on from a point.
    pub(super) async fn check_end(&self, point: &PointHead) -> Result<(), CliError> {
        let last = self.archive.last_head(point.number).await.map_err(CliError::not_done)?;
        let why = if let Some(end) = &last.promotion {
            format!(
                "follows a timeline that has ended, because {} was promoted",
                printable(&end.standby)
            )
        } else if self.newest_timeline > self.running.first().timeline {
            format!("does not follow the newest timeline yet, which is {}", self.newest_timeline)
        } else if point.level < FENCES.0 {
            format!("cannot fence a cluster below feature level {}", FENCES.0)
        } else {
            return Ok(());
        };
        Err(self.running.refusal(&format!("{why}; only `promote --detach` is possible")))
    }

    /// Writes the end of the timeline. `choose` gets the last head, and gives the standby's point or waits for a later head.
    pub(super) async fn end_timeline(
        &self,
        draft: &Promotion,
        choose: &dyn Fn(&PointHead) -> Option<PointHead>,
        within: Duration,
    ) -> Result<(Promotion, PointHead), EndFailure> {
        let (began, mut known, mut tries) = (Instant::now(), 0, 0);
        while tries < TRIES_MAX {
            let last = self
                .archive
                .last_head(known)
                .await
                .map_err(|it| EndFailure::NotEnded(it.to_string()))?;
            known = last.number;
            if let Some(end) = &last.promotion {
                return Err(EndFailure::MayHaveEnded(format!(
                    "another command has just promoted {}",
                    printable(&end.standby)
                )));
            }
            let Some(head) = choose(&last) else {
                if began.elapsed() >= within {
                    return Err(EndFailure::NotEnded("no restore point has got all writes in time; all members and shards must be up".into()));
                }
                tokio::time::sleep(CHECK_EVERY).await;
                continue;
            };
            let promotion = at_point(draft, &head);
            match self.archive.end_after(&last, &promotion).await {
                Err(ArchiveError::Store(StoreError::AlreadyExists(_))) => tries += 1,
                ended => return ended.map(|()| (promotion, head)).map_err(uncertain),
            }
        }
        Err(EndFailure::NotEnded(
            "the old cluster adds restore points too fast; raise its interval, or stop it".into(),
        ))
    }

    /// The members' last reports, and the time until the last member has passed a test. A minority is awaited only briefly.
    async fn poll_members(
        &self,
        passes: &dyn Fn(&StandbyReport) -> bool,
        mut within: Duration,
    ) -> (Standby, Duration) {
        let (began, standbys) = (Instant::now(), Standbys(self.store.clone()));
        let (mut members, mut passed, mut took) = (Standby(self.running.0.clone()), 0, within);
        while passed < self.running.0.len() && began.elapsed() < within {
            tokio::time::sleep(CHECK_EVERY).await;
            let mut reports = standbys.reports().await.unwrap_or_default();
            reports.retain(|it| it.standby_id == self.running.first().standby_id);
            let count = reports.iter().filter(|it| passes(it)).count();
            if count > passed {
                (members.0, passed, took) = (reports, count, began.elapsed());
                if members.has_majority(passes) {
                    within = within.min(took + MINORITY_WITHIN);
                }
            }
        }
        (members, took)
    }

    /// Says what was decided, and waits until the members are promoted.
    pub(super) async fn await_members(
        &self,
        promotion: &Promotion,
        head: &PointHead,
        (within, is_json): (Duration, bool),
    ) -> Result<(), CliError> {
        let mut warnings = head.warnings();
        let left_out = head.left_out.names();
        warnings.extend(
            left_out.iter().map(|it| format!("the archive leaves out {it}, so it begins empty")),
        );
        warnings.iter().for_each(|it| eprintln!("warning: {}", printable(it)));
        if !is_json {
            print(&decision(promotion, head))?;
        }
        let is_promoted = |it: &StandbyReport| it.promoted_by == Some(promotion.id);
        let (members, took) = self.poll_members(&is_promoted, within).await;
        let (promoted, all) =
            (members.0.iter().filter(|it| is_promoted(it)).count(), members.first().members);
        if is_json {
            print_json(json!({
                "name": promotion.standby,
                "point": head.number,
                "complete_until_ms": head.start_ms,
                "end_ms": head.end_ms,
                "timeline": promotion.next_timeline,
                "promoted_members": promoted,
                "size": all,
                "warnings": warnings,
            }))?;
        } else {
            let seconds = took.as_secs_f64();
            print(&format!(
                "promoted {promoted} of {all} members of {} in {seconds:.1} s\n",
                printable(&promotion.standby)
            ))?;
        }
        match members.has_majority(&is_promoted) {
            true => Ok(()),
            false => Err(CliError::NotDone(
                "the promotion is decided, but no majority has finished it yet; see `quorate standby status`".into(),
            )),
        }
    }
}

fn detach_member(
    args: &PromoteArgs,
    data_dir: &Path,
    raised_by: Option<u64>,
) -> Result<(), CliError> {
    let (timeline, present) =
        StandbyFolder::of(data_dir).detach(args.point, raised_by).map_err(CliError::not_done)?;
    let point = args.point.unwrap_or(present.number);
    let is_present = point == present.number;
    if args.archive.json {
        return print_json(json!({
            "point": point,
            "point_timeline": timeline,
            "complete_until_ms": is_present.then_some(present.start_ms),
        }));
    }
    let first_line = match is_present {
        true => describe(&present),
        false => format!(
            "the member has restore point {}, and needs the store to get to point {point}",
            present.number
        ),
    };
    print(&format!(
        "{first_line}\nthe member promotes itself to point {point} of timeline {timeline} when it runs; nothing is fenced, and the new cluster has no archive\n"
    ))
}

fn at_point(draft: &Promotion, head: &PointHead) -> Promotion {
    Promotion { point: head.number, complete_until_ms: head.start_ms, ..draft.clone() }
}

fn decision(promotion: &Promotion, head: &PointHead) -> String {
    let Some(next) = promotion.next_timeline else {
        return format!(
            "{}\nnothing is fenced, and the new cluster has no archive\n",
            describe(head)
        );
    };
    let ended = format!(
        "timeline {} has ended, and the new cluster writes timeline {next}",
        promotion.timeline
    );
    match promotion.is_switch {
        true => format!(
            "restore point {} has all writes that the old cluster has acknowledged\n{ended}\n",
            head.number
        ),
        false => format!(
            "{}\n{ended}; the old cluster stops taking writes when it next reaches the archive\n",
            describe(head)
        ),
    }
}

/// The error of the one write that decides a promotion.
fn uncertain(error: ArchiveError) -> EndFailure {
    match error {
        ArchiveError::Store(StoreError::Unavailable(_)) => EndFailure::MayHaveEnded(format!(
            "{error}; the promotion may have happened, see `quorate standby status`"
        )),
        error => EndFailure::NotEnded(error.to_string()),
    }
}
