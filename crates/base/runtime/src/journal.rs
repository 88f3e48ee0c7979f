//! A protocol's records in the log.

use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_core::Protocol;
use quorate_storage::log::{Log, LogError, LogOptions, PendingRecords, Sequence};
use quorate_storage::vfs::Vfs;
use tokio::sync::Notify;
use tracing::{info, warn};

use crate::codec::Codec;
use crate::error::DriverError;
use crate::log_thread::{Done, Job, LogThread};
use crate::log_wipes::WipeProgress;
use crate::metrics::Metrics;

/// How long after its last sync a log counts as resting.
const REST_AFTER: Duration = Duration::from_millis(500);
/// How often a resting log does a step of its work, at most. A log that fills up prepares its next segment at its own pace.
const REST_STEP_EVERY: Duration = Duration::from_millis(250);
/// How often a busy log notes its last durable record.
const NOTE_EVERY: Duration = Duration::from_secs(1);
/// How long after it found no room on the disk the log tries again.
const ROOM_AFTER: Duration = Duration::from_millis(100);
/// A sync that takes so long is remembered, for the traces of the messages that arrive meanwhile.
const SLOW_SYNC: Duration = Duration::from_millis(50);
/// When the log's thread has waited so long for the disk, the loop waits too. The node falls silent, and its peers notice.
const STALLED_AFTER: Duration = Duration::from_secs(2);

/// The log of a node, and the records for its next sync.
pub(crate) struct Journal<V: Vfs> {
    dir: PathBuf,
    /// None while `thread` has it.
    log: Option<Box<Log<V>>>,
    /// It starts with its first job.
    thread: Option<LogThread<V>>,
    on_done: Arc<Notify>,
    /// When the last job began.
    began: Instant,
    /// The log takes these when their sync begins. Its own buffer is empty then, so it need not copy them.
    pending: PendingRecords,
    /// The release that the log has not taken yet.
    release_before: Option<u64>,
    durable: u64,
    last_took: Duration,
    /// The first failure to release; the next sync reports it.
    failure: Option<LogError>,
    metrics: Arc<Metrics>,
    last_sync: Instant,
    /// The end of the last sync that [`Log::note_durable_end`] has followed.
    noted_sync: Instant,
    last_slow_sync: Option<Range<Instant>>,
    /// When to try again to write what there was no room for.
    retry_at: Option<Instant>,
    is_full: bool,
    wipes: WipeProgress,
    /// Whether this is the first event loop's log.
    pub(crate) is_first: bool,
    pub(crate) allows_blobs: bool,
}

impl<V: Vfs> Journal<V> {
    /// Opens the log and folds what it holds onto `durable`.
    pub(crate) fn open<P: Protocol, C: Codec<P>>(
        vfs: V,
        dir: PathBuf,
        options: LogOptions,
        mut durable: P::Durable,
        metrics: Arc<Metrics>,
    ) -> Result<(Self, P::Durable), DriverError> {
        let mut undecodable = None;
        let (log, _) = Log::open(vfs, dir.clone(), options, |sequence, bytes| {
            // The log hands out slices of whole segments; a payload that is kept must not keep its segment.
            match C::decode_record(Bytes::copy_from_slice(&bytes)) {
                Ok(record) if undecodable.is_none() => {
                    P::fold(&mut durable, sequence.0, record);
                }
                Ok(_) => {}
                Err(error) => {
                    undecodable.get_or_insert((sequence, error));
                }
            }
        })?;
        if let Some((sequence, source)) = undecodable {
            return Err(DriverError::Record { dir, sequence, source });
        }
        let journal = Journal {
            dir,
            durable: log.durable().0,
            log: Some(Box::new(log)),
            thread: None,
            on_done: Arc::default(),
            began: Instant::now(),
            pending: PendingRecords::default(),
            release_before: None,
            last_took: Duration::ZERO,
            failure: None,
            metrics,
            last_sync: Instant::now(),
            noted_sync: Instant::now(),
            last_slow_sync: None,
            retry_at: None,
            is_full: false,
            wipes: WipeProgress::default(),
            is_first: false,
            allows_blobs: false,
        };
        Ok((journal, durable))
    }

    pub(crate) fn append<P: Protocol, C: Codec<P>>(&mut self, record: &P::Record) {
        match self.allows_blobs {
            true => self.pending.push_with_blobs(|buffer| C::encode_around_blobs(record, buffer)),
            false => self.pending.push(|buffer| C::encode_record(record, buffer)),
        }
    }

    /// The number of the last durable record.
    pub(crate) fn last(&self) -> u64 {
        self.durable
    }

    /// Gives up the records before the one of this number.
    pub(crate) fn release(&mut self, before: u64) {
        self.release_before = self.release_before.max(Some(before));
        self.pass_on_release();
    }

    /// Gives the log the release that has waited for it, if the log is here.
    fn pass_on_release(&mut self) {
        if let Some(log) = &mut self.log
            && let Some(before) = self.release_before.take()
        {
            // What is given up makes room.
            self.retry_at = self.retry_at.map(|_| Instant::now());
            if let Err(error) = log.release_before(Sequence(before)) {
                self.failure.get_or_insert(error);
            }
        }
    }

    /// Takes the next step of a wipe, if the log is here. It must have all records.
    fn follow_wipes(&mut self) -> Result<(), LogError> {
        let (newest, before) = (self.metrics.wipes.newest(), self.wipes);
        let Some(log) = self.log.as_mut().filter(|_| before.wiped < newest) else { return Ok(()) };
        if before.sealed < newest {
            self.wipes.sealed = if log.seal()? { newest } else { before.sealed };
        } else if log.is_wiped() {
            self.wipes.wiped = newest;
        } else if log.first() == log.next() {
            // No protocol releases a log that has no record.
            log.release_before(log.next())?;
        }
        if self.wipes != before {
            self.metrics.wipes.report(&self.dir, self.wipes);
        }
        Ok(())
    }

    /// The bytes that a sync would write now; none while the log is busy, or waits for room.
    pub(crate) fn syncable_bytes(&self, now: Instant) -> Option<usize> {
        let log = self.log.as_ref().filter(|_| self.retry_at.is_none_or(|at| at <= now))?;
        Some(log.buffered_bytes() + self.pending.framed_bytes())
    }

    /// How long the last sync took.
    pub(crate) fn last_took(&self) -> Duration {
        self.last_took
    }

    /// Is notified when [`Journal::collect`] has something to collect.
    pub(crate) fn on_done(&self) -> Arc<Notify> {
        self.on_done.clone()
    }

    /// Makes all records durable, which [`Journal::last`] then shows. If there is no room for them, all are kept, and the call is
    /// to be repeated (see [`Journal::wake_at`]). A sync that is done `aside` ends in a later [`Journal::collect`].
    pub(crate) fn sync(&mut self, is_aside: bool) -> Result<(), DriverError>
    where
        Log<V>: Send,
        V: 'static,
    {
        self.failure.take().map_or(Ok(()), Err)?;
        if let Some(log) = &mut self.log {
            log.append_pending(&mut self.pending)?;
        }
        self.follow_wipes()?;
        self.begin(Job::Sync, is_aside)?;
        if self.log.is_some() && self.retry_at.is_none() && self.last_took >= SLOW_SYNC {
            self.last_slow_sync = Some(self.began..self.last_sync);
        }
        Ok(())
    }

    /// To be called after a sync, once its acknowledgements have left: notes how far the log has come, and prepares the next
    /// segment.
    pub(crate) fn prepare(&mut self) -> Result<(), DriverError>
    where
        Log<V>: Send,
        V: 'static,
    {
        if let Some(log) =
            self.log.as_mut().filter(|_| self.last_sync >= self.noted_sync + NOTE_EVERY)
        {
            self.noted_sync = self.last_sync;
            log.note_durable_end()?;
        }
        match &mut self.log {
            Some(log) if log.is_preparation_due() => self.begin(Job::Prepare, true),
            Some(log) => Ok(log.prepare_ahead()?),
            None => Ok(()),
        }
    }

    fn begin(&mut self, job: Job, is_aside: bool) -> Result<(), DriverError>
    where
        Log<V>: Send,
        V: 'static,
    {
        let Some(log) = self.log.take() else { return Ok(()) };
        if is_aside && self.thread.is_none() {
            // If the system refuses a thread, the loop does the job.
            self.thread = LogThread::start(self.on_done.clone()).ok();
        }
        self.began = Instant::now();
        match self.thread.as_ref().filter(|_| is_aside) {
            Some(thread) => thread.begin(job, log),
            None => self.finish(job.run(log))?,
        }
        Ok(())
    }

    /// Takes the log back from its thread, if the job is done or the disk has stalled.
    pub(crate) fn collect(&mut self) -> Result<(), DriverError> {
        let Some(thread) = self.thread.as_ref().filter(|_| self.log.is_none()) else {
            return Ok(());
        };
        let is_stalled = self.began.elapsed() >= STALLED_AFTER;
        let done = if is_stalled { Some(thread.wait()) } else { thread.poll() };
        done.map_or(Ok(()), |done| self.finish(done))
    }

    fn finish(
        &mut self,
        Done { job, mut log, outcome, ended }: Done<V>,
    ) -> Result<(), DriverError> {
        for (file, error) in log.take_unreadable_blobs() {
            warn!(
                file = %file.display(), %error,
                "a file of the log cannot be read, so the next start may find the log damaged. Check the disk"
            );
        }
        self.log = Some(log);
        self.note_room(matches!(outcome, Err(LogError::Full { .. })));
        match outcome {
            Ok(Some(last)) => {
                (self.durable, self.retry_at) = (last.0, None);
                (self.last_sync, self.last_took) = (ended, ended - self.began);
                self.metrics.note_sync(self.last_took);
            }
            Ok(None) => {}
            Err(LogError::Full { .. }) if !matches!(job, Job::Sync) => {}
            Err(LogError::Full { .. }) => {
                self.retry_at = Some(self.began + ROOM_AFTER);
                Metrics::count(&self.metrics.syncs_put_off);
            }
            Err(error) => return Err(error.into()),
        }
        self.pass_on_release();
        Ok(())
    }

    /// When the last slow sync in the loop began and ended.
    pub(crate) fn last_slow_sync(&self) -> Option<Range<Instant>> {
        self.last_slow_sync.clone()
    }

    /// When to try again a sync that found no room, or to give up on the log's thread.
    pub(crate) fn wake_at(&self) -> Option<Instant> {
        if self.log.is_some() { self.retry_at } else { Some(self.began + STALLED_AFTER) }
    }

    /// To be called when there is nothing to sync: marks a log that rests as durable to its end, so that rot there will
    /// never be taken for a torn tail, and does a bounded piece of the work that can be done ahead.
    pub(crate) fn rest(&mut self, now: Instant) -> Result<(), DriverError>
    where
        Log<V>: Send,
        V: 'static,
    {
        self.follow_wipes()?;
        let is_due = now >= self.last_sync + REST_AFTER && now >= self.began + REST_STEP_EVERY;
        match &self.log {
            Some(log) if is_due => {
                let is_aside = log.has_idle_work();
                self.begin(Job::Rest, is_aside)
            }
            _ => Ok(()),
        }
    }

    /// Some file systems have to find room even for what is overwritten. The log, which has all its room allocated, learns of
    /// that only from the write that was refused.
    fn note_room(&mut self, was_refused: bool) {
        let is_full = was_refused || self.log.as_ref().is_some_and(|log| log.is_full());
        if std::mem::replace(&mut self.is_full, is_full) != is_full {
            if self.is_first {
                self.metrics.is_first_log_full.store(is_full, Ordering::Relaxed);
            }
            self.metrics.note_disk_full(is_full);
            if is_full {
                warn!(
                    log = %self.dir.display(),
                    "no room for more of the log: this node refuses writes. Make room on the disk, or let this process open more \
                     files; then it goes on by itself"
                );
            } else {
                info!("there is room for the log again");
            }
        }
    }

    pub(crate) fn close(mut self) -> Result<(), DriverError> {
        if let Some(thread) = self.thread.take().filter(|_| self.log.is_none()) {
            self.finish(thread.wait())?;
        }
        let Some(mut log) = self.log else { return Ok(()) };
        log.append_pending(&mut self.pending)?;
        Ok(log.close()?)
    }
}
