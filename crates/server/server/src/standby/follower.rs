//! The thread that brings a member's node from one restore point to the next.
//!
//! | step for each point | after a crash |
//! |---|---|
//! | 1. Download its objects. | The member is at the point before. |
//! | 2. Record the point, and the chains that begin again. | The point is finished first, from the downloads. |
//! | 3. Feed the mirrors, and let the node serve. | Each mirror goes on from its marker, or from its base. |
//! | 4. Flush the mirrors, and report the point. | The member needs no store to have that point again. |

use std::thread;
use std::time::Duration;

use quorate_access::AuthCache;
use quorate_archive::{ArchiveTail, OwnReport, Promotion, StandbyRecord, StandbyStep};
use quorate_core::lock;
use quorate_duties::LocalNode;
use quorate_frontend::clock;
use tracing::info;

use super::feeder::Feeder;
use super::reading::{ArchiveAccess, Failures};
use super::{StandbyError, StandbyFolder};
use crate::config::Config;
use crate::restore::clear;

/// The store is asked four times in each interval, within these bounds.
const POLL_MS_MIN: u64 = 100;
const POLL_MS_MAX: u64 = 1_000;

const PROMOTED: &str = "is being promoted";
const BEGINS_AGAIN: &str = "goes on with another history of its archive";

pub(super) struct Follower<'a> {
    node: &'a LocalNode,
    archive: &'a ArchiveAccess<'a>,
    tail: ArchiveTail,
    folder: StandbyFolder,
    feeder: Feeder<'a>,
    record: StandbyRecord,
    /// Whether all mirrors have the record's point.
    is_whole: bool,
}

impl Follower<'_> {
    /// Follows the archive until the member's role changes, and returns that change in words. After a failure it tries again.
    pub(super) fn run(
        config: &Config,
        node: &LocalNode,
        users: &AuthCache,
        record: StandbyRecord,
    ) -> Result<&'static str, StandbyError> {
        let folder = StandbyFolder::of(&config.data_dir);
        let (archive, mut failures) = (&ArchiveAccess::open(config, &folder)?, Failures::default());
        let mut follower = Follower {
            node,
            archive,
            tail: ArchiveTail::new(archive.store.clone(), config.standby.delay_ms),
            folder,
            feeder: Feeder::new(config, node, users, &archive.runtime),
            record,
            is_whole: false,
        };
        loop {
            match follower.step() {
                Ok(Some(change)) => return Ok(change),
                Ok(None) if std::mem::take(&mut failures).last.is_some() => {
                    info!("the standby follows the archive again");
                    lock(&node.state::<OwnReport>().0).error = None;
                }
                Ok(None) => {}
                Err(error) => {
                    // A node that stops has dropped the receiver of this result.
                    archive
                        .runtime
                        .block_on(node.status())
                        .map_err(quorate_archive::ArchiveError::Node)?;
                    failures.note(&error);
                    lock(&node.state::<OwnReport>().0).error.clone_from(&failures.last);
                    failures.pause();
                }
            }
        }
    }

    /// Does what is due, or waits for a moment.
    fn step(&mut self) -> Result<Option<&'static str>, StandbyError> {
        if self.folder.promotion()?.is_some() {
            return Ok(Some(PROMOTED));
        }
        self.is_whole &= !self.feeder.find_damage()?;
        // A later point may need none of the objects that this one lacks, so a failure does not end the step.
        let finished = self.finish_point();
        match self.archive.runtime.block_on(self.tail.step(&self.record, clock::read().system.0))? {
            StandbyStep::Promote(promotion) => self.prepare_promotion(&promotion)?,
            StandbyStep::Apply(timeline, number) if !self.go_to((timeline, number))? => {
                self.folder.begin_again(timeline)?;
                return Ok(Some(BEGINS_AGAIN));
            }
            StandbyStep::Apply(..) => {}
            StandbyStep::Wait => {
                finished?;
                let interval_ms =
                    self.record.point.as_ref().map_or(u64::MAX, |it| it.head.interval_ms);
                thread::sleep(Duration::from_millis(
                    (interval_ms / 4).clamp(POLL_MS_MIN, POLL_MS_MAX),
                ));
            }
        }
        Ok(None)
    }

    /// The node serves while it goes to a later point. The promotion reaches any other point by itself.
    fn prepare_promotion(&mut self, promotion: &Promotion) -> Result<(), StandbyError> {
        self.folder.set_promotion(promotion)?;
        if self.record.point.as_ref().is_none_or(|it| it.head.number < promotion.point) {
            self.go_to((promotion.timeline, promotion.point))?;
        }
        Ok(())
    }

    /// Returns false, and changes nothing, if the point does not come after the member's.
    fn go_to(&mut self, point: (u64, u64)) -> Result<bool, StandbyError> {
        let runtime = &self.archive.runtime;
        let next = runtime.block_on(self.tail.read(&self.record, point))?;
        // A point that this member cannot decrypt must not replace the one that it has.
        self.archive.reader(&next.record)?;
        if next.is_unrelated {
            return Ok(false);
        }
        if let Some(present) = self.record.point.as_ref().filter(|_| self.is_whole) {
            let store = self.archive.downloading_store()?;
            runtime.block_on(next.download(&store, present, &|id| self.feeder.has(id)))?;
        }
        self.folder.set_record(&next.record)?;
        (self.record, self.is_whole) = (next.record, false);
        self.finish_point().map(|()| true)
    }

    /// Brings all mirrors to the record's point.
    fn finish_point(&mut self) -> Result<(), StandbyError> {
        let Follower { archive, feeder, record, .. } = self;
        let Some(head) = record.point.as_ref().filter(|_| !self.is_whole).map(|it| it.head.clone())
        else {
            return Ok(());
        };
        archive.with_source(record, &mut |source| feeder.apply(source, &record.outdated))?;
        if !std::mem::take(&mut record.outdated).is_empty() {
            self.folder.set_record(record)?;
        }
        self.is_whole = true;
        let own = self.node.state::<OwnReport>();
        let mut report = lock(&own.0);
        let is_first = std::mem::replace(&mut report.point, head.number) == 0;
        (report.complete_until_ms, report.interval_ms) = (head.start_ms, head.interval_ms);
        drop(report);
        if is_first {
            info!(point = head.number, "the standby has a whole restore point");
        }
        // A promotion that was given meanwhile may need the earlier copy.
        if (is_first || self.folder.earlier().has_record()) && self.folder.promotion()?.is_none() {
            self.folder.delete_replaced()?;
        }
        Ok(clear(&self.folder.downloads())?)
    }
}
