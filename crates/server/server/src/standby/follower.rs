//! The thread that applies an archive's points, and makes the data directory of a new cluster when it is promoted.
//!
//! | step for each point | after a crash |
//! |---|---|
//! | 1. Download its objects. | The member is at the point before. |
//! | 2. Delete the states whose chains begin again. | Those states are built again. |
//! | 3. Record the point. | The point is finished first, from the downloads. |
//! | 4. Replay the states. | Each goes on from its marker. |

use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{fs, thread};

use quorate_archive::{
    ArchiveError, ArchiveTail, Identity, NextPoint, ObjectStore, PointReader, PointSource,
    Promotion, ReplayWaits, StandbyRecord, StandbyReport, StandbyStep, claim_timeline,
    keeping_downloads,
};
use quorate_core::lock;
use quorate_frontend::clock;
use quorate_loops::recovery::draw_log_id;
use quorate_storage::data_dir::Restoring;
use quorate_storage::vfs::DiskVfs;
use tokio::runtime::{Builder, Runtime};
use tracing::{info, warn};

use super::{StandbyEnd, StandbyError, StandbyFolder, open_store};
use crate::config::{Beginning, Config, StandbyConfig};
use crate::private_dir;
use crate::restore::{StandbyStates, clear, identity_of, pause};

/// The store is asked four times in each interval, within these bounds.
const POLL_MS_MIN: u64 = 100;
const POLL_MS_MAX: u64 = 1_000;
/// The pause after a failure doubles up to this.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(4);

pub(super) struct Follower<'a> {
    config: &'a Config,
    standby: &'a StandbyConfig,
    report: &'a Mutex<StandbyReport>,
    runtime: Runtime,
    store: Arc<dyn ObjectStore>,
    tail: ArchiveTail,
    folder: StandbyFolder,
    /// Keeps other processes out of the data directory, and keeps a node from starting with it.
    lock: Option<Restoring<DiskVfs>>,
    states: Option<StandbyStates>,
    /// Whether all states have the record's point.
    is_whole: bool,
    failures: u32,
}

impl<'a> Follower<'a> {
    /// Follows the archive until the node is promoted. It fails only at its start; later it tries again.
    pub(super) fn run(
        config: &'a Config,
        standby: &'a StandbyConfig,
        report: &'a Mutex<StandbyReport>,
    ) -> Result<StandbyEnd, StandbyError> {
        let store = open_store(config, &standby.url)?;
        let mut follower = Follower {
            config,
            standby,
            report,
            runtime: Builder::new_current_thread().enable_all().build()?,
            tail: ArchiveTail::new(store.clone(), standby.delay_ms),
            store,
            folder: StandbyFolder::of(&config.data_dir),
            lock: None,
            states: None,
            is_whole: false,
            failures: 0,
        };
        follower.identities()?;
        let Some(mut record) = follower.first_record()? else {
            info!(
                "the archive says that this standby was promoted, so this node joins that cluster; a new standby needs \
                 another --initial-cluster-token"
            );
            return Ok(StandbyEnd::Missed);
        };
        lock(report).timeline = record.timeline;
        loop {
            match follower.step(&mut record) {
                Ok(true) => return Ok(StandbyEnd::Promoted),
                Ok(false) => follower.note_success(),
                Err(error) => follower.wait_after(&error),
            }
        }
    }

    /// Locks the data directory, unless the node has an empty disk and has missed the promotion.
    fn first_record(&mut self) -> Result<Option<StandbyRecord>, StandbyError> {
        let mut first = None;
        while first.is_none() && !self.folder.exists() {
            match self.runtime.block_on(self.tail.first_record(self.config.cluster.0)) {
                Ok(None) => return Ok(None),
                Ok(record) => first = record,
                Err(error) => self.wait_after(&error.into()),
            }
        }
        self.lock_directory()?;
        let Some(record) = self.folder.record()? else {
            first.iter().try_for_each(|it| self.folder.create(it, self.config.members.len()))?;
            return Ok(first);
        };
        match record.standby_id == self.config.cluster.0 {
            true => Ok(Some(record)),
            false => Err(StandbyError::Refused(format!(
                "{} belongs to a standby with another --initial-cluster or --initial-cluster-token; give the earlier flags, \
                 or empty the directory",
                self.config.data_dir.display()
            ))),
        }
    }

    fn lock_directory(&mut self) -> Result<(), StandbyError> {
        if self.lock.is_none() {
            let (path, was_there) = (&self.config.data_dir, self.config.data_dir.exists());
            self.lock =
                Some(Restoring::begin(&DiskVfs, path, identity_of(self.config), draw_log_id())?);
            if !was_there {
                private_dir::restrict(path);
            }
        }
        Ok(())
    }

    /// Does what is due, or waits for a moment. Returns whether the node is promoted.
    fn step(&mut self, record: &mut StandbyRecord) -> Result<bool, StandbyError> {
        self.lock_directory()?;
        if let Some(promotion) = self.folder.promotion()? {
            return self.promote(record, &promotion).map(|()| true);
        }
        // A later point may need none of the objects that this one lacks, so a failure does not end the step.
        let finished = self.finish_point(record);
        match self.runtime.block_on(self.tail.step(record, clock::read().system.0))? {
            StandbyStep::Promote(promotion) => self.folder.set_promotion(&promotion)?,
            StandbyStep::Apply(timeline, number) => self.go_to(record, (timeline, number))?,
            StandbyStep::Wait => {
                finished?;
                let interval_ms = record.point.as_ref().map_or(u64::MAX, |it| it.head.interval_ms);
                thread::sleep(Duration::from_millis(
                    (interval_ms / 4).clamp(POLL_MS_MIN, POLL_MS_MAX),
                ));
            }
        }
        Ok(false)
    }

    fn go_to(&mut self, record: &mut StandbyRecord, point: (u64, u64)) -> Result<(), StandbyError> {
        let next = self.runtime.block_on(self.tail.read(record, point))?;
        // A point that this member cannot decrypt must not replace the one that it has.
        self.reader(&next.record)?;
        let (store, mut states) = (self.downloading_store()?, self.take_states()?);
        let begun = self.begin_point(&mut states, record, &next, &store);
        self.states = Some(states);
        begun?;
        if next.record.timeline != record.timeline {
            info!(timeline = next.record.timeline, "the standby goes on with another timeline");
        }
        *record = next.record;
        self.finish_point(record)
    }

    fn begin_point(
        &mut self,
        states: &mut StandbyStates,
        present: &StandbyRecord,
        next: &NextPoint,
        store: &Arc<dyn ObjectStore>,
    ) -> Result<(), StandbyError> {
        if let Some(point) = present.point.as_ref().filter(|_| self.is_whole) {
            self.runtime.block_on(next.download(store, point, &|id| states.has(id)))?;
        }
        self.is_whole = false;
        states.retain(&next.continued)?;
        Ok(self.folder.set_record(&next.record)?)
    }

    /// Brings all states to the record's point.
    fn finish_point(&mut self, record: &StandbyRecord) -> Result<(), StandbyError> {
        let Some(point) = record.point.as_ref().filter(|_| !self.is_whole) else { return Ok(()) };
        let (reader, mut states) = (self.reader(record)?, self.take_states()?);
        let applied =
            self.with_source(record, reader, &mut |source| Ok(states.apply(source, self.config)?));
        self.states = Some(states);
        applied?;
        self.is_whole = true;
        let mut report = lock(self.report);
        if report.point == 0 {
            info!(point = point.head.number, "the standby has a whole restore point");
        }
        (report.timeline, report.point) = (record.timeline, point.head.number);
        (report.complete_until_ms, report.interval_ms) =
            (point.head.start_ms, point.head.interval_ms);
        drop(report);
        Ok(clear(&self.folder.downloads())?)
    }

    fn promote(
        &mut self,
        record: &mut StandbyRecord,
        promotion: &Promotion,
    ) -> Result<(), StandbyError> {
        match record.has_point_of(promotion) {
            true => self.finish_point(record)?,
            false => self.go_to(record, (promotion.timeline, promotion.point))?,
        }
        let head =
            record.point.as_ref().filter(|_| record.has_point_of(promotion)).map(|it| &it.head);
        let head = head.ok_or_else(|| {
            StandbyError::Refused(format!(
                "restore point {} has changed since the promotion",
                promotion.point
            ))
        })?;
        self.runtime.block_on(claim_timeline(&self.store, record.owner, promotion))?;
        let beginning = Beginning {
            backup: promotion.digest(head),
            raised_by: promotion.raised_by,
            holds_time: false,
        };
        let (reader, mut states) = (self.reader(record)?, Some(self.take_states()?));
        // The restore takes the lock itself.
        (self.lock, self.is_whole) = (None, false);
        self.with_source(record, reader, &mut |source| {
            let promote = |it: StandbyStates| {
                it.promote(source, self.config.clone(), (&beginning, promotion))
            };
            Ok(states.take().map(promote).transpose().map(drop)?)
        })?;
        for warning in head.warnings() {
            warn!("{warning}");
        }
        let (point, complete_until_ms) = (head.number, head.start_ms);
        info!(
            point,
            complete_until_ms,
            timeline = promotion.next_timeline,
            "the standby is promoted"
        );
        let mut report = lock(self.report);
        (report.promoted_by, report.error) = (Some(promotion.id), None);
        Ok(())
    }

    fn take_states(&mut self) -> Result<StandbyStates, StandbyError> {
        Ok(self.states.take().map_or_else(|| StandbyStates::open(&self.folder.states()), Ok)?)
    }

    fn with_source(
        &self,
        record: &StandbyRecord,
        reader: PointReader,
        work: &mut dyn FnMut(&PointSource<'_>) -> Result<(), StandbyError>,
    ) -> Result<(), StandbyError> {
        let waits = ReplayWaits {
            block_on: &|request| self.runtime.block_on(request),
            pause: &pause,
            on_read: &|_| {},
        };
        work(&PointSource::new(record.point.as_ref().ok_or(ArchiveError::NoPoint)?, reader, waits))
    }

    /// Reads the record's point. Only a member that has had a point keeps downloads, so a first copy needs no second space.
    fn reader(&self, record: &StandbyRecord) -> Result<PointReader, StandbyError> {
        let store = match self.folder.downloads().exists() {
            true => self.downloading_store()?,
            false => self.store.clone(),
        };
        let head = &record.point.as_ref().ok_or(ArchiveError::NoPoint)?.head;
        PointReader::new(&record.archive_in(&store), head, &self.identities()?).map_err(|error| {
            match error {
                ArchiveError::NeedsKey(_) => StandbyError::Refused(format!(
                    "{error}; name the file of its private key with --standby-identity"
                )),
                error => error.into(),
            }
        })
    }

    fn downloading_store(&self) -> Result<Arc<dyn ObjectStore>, StandbyError> {
        let folder = std::path::absolute(self.folder.downloads())?;
        Ok(keeping_downloads(
            self.store.clone(),
            open_store(self.config, &folder.to_string_lossy())?,
        ))
    }

    /// The file is read for each point, so that a new key needs no restart.
    fn identities(&self) -> Result<Vec<Identity>, StandbyError> {
        let Some(path) = &self.standby.identity else { return Ok(Vec::new()) };
        let text = fs::read_to_string(path).map_err(|it| it.to_string());
        let keys = text.and_then(|it| Identity::parse_file(&it).map_err(|it| it.to_string()));
        keys.map_err(|why| {
            StandbyError::Refused(format!("--standby-identity {}: {why}", path.display()))
        })
    }

    fn note_success(&mut self) {
        self.failures = 0;
        if lock(self.report).error.take().is_some() {
            info!("the standby follows the archive again");
        }
    }

    fn wait_after(&mut self, error: &StandbyError) {
        let why = error.to_string();
        if lock(self.report).error.replace(why.clone()).as_ref() != Some(&why) {
            warn!(why, "the standby cannot follow the archive, and tries again");
        }
        thread::sleep(RETRY_AFTER_MAX.min(Duration::from_millis(250 << self.failures.min(5))));
        self.failures = self.failures.saturating_add(1);
    }
}
