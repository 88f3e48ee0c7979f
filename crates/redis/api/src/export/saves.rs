//! Writes the RDB file to this node's disk: on request, by the rules of `save`, and when the node stops.

use std::io;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use quorate_core::lock;
use quorate_redis_duties::ChangeCounts;
use quorate_runtime::beat;
use tokio::sync::{Notify, OwnedMutexGuard, oneshot};
use tokio::task::spawn_blocking;

use super::{ExportSink, RdbCut};
use crate::access::Access;
use crate::eventual::EventualKeys;
use crate::rdb_file::RdbFile;
use crate::service::Service;
use crate::settings::SaveRules;

/// How often the rules are checked.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// After a failed save, no rule begins another for so long, as in Redis.
const RETRY_AFTER: Duration = Duration::from_secs(5);

/// The saves of one node.
#[derive(Default)]
pub(crate) struct Saves {
    pub(crate) status: Mutex<SaveStatus>,
    /// Tells that a save has its cut, so that its file lacks all later writes.
    pub(crate) has_cut: Notify,
    /// Held during a `SAVE`. Redis serves no client meanwhile, so another request to save waits, and is not refused.
    pub(crate) foreground: tokio::sync::Mutex<()>,
    /// Held during a save.
    turn: Arc<tokio::sync::Mutex<()>>,
}

/// The right to save, which one task has at a time.
pub(crate) type SaveTurn = OwnedMutexGuard<()>;

#[derive(Default)]
pub(crate) struct SaveStatus {
    pub(crate) rules: SaveRules,
    pub(crate) at_stop: StopSave,
    /// The time of the file, also from before a restart. Backup scripts wait for it to change.
    pub(crate) saved_at_s: u64,
    /// Whether the file may lack changes from before this node's restart, which no counter has.
    pub(crate) may_be_behind: bool,
    running_since: Option<Instant>,
    /// Dropping it cancels the save in progress. The save takes it before it replaces the file.
    canceller: Option<oneshot::Sender<()>>,
    succeeded_at: Option<Instant>,
    /// When the last save has ended, if it has failed.
    failed_at: Option<Instant>,
    last_duration: Option<Duration>,
    count: u64,
    /// The counters at the cut of the last file.
    saved_counts: ChangeCounts,
}

/// Whether a node saves when it stops.
#[derive(Clone, Copy, Default)]
pub(crate) enum StopSave {
    /// If `save` has a rule.
    #[default]
    WithRules,
    /// `SHUTDOWN` has saved, and other clients may have written since.
    IfChanged,
    Never,
}

impl Service {
    /// The turn to save, unless a save is in progress.
    pub(crate) fn try_save_turn(&self) -> Option<SaveTurn> {
        let turn = self.saves.turn.clone().try_lock_owned().ok()?;
        lock(&self.saves.status).running_since = Some(Instant::now());
        Some(turn)
    }

    /// Waits for the end of a save that is in progress.
    pub(crate) async fn save_turn(&self) -> SaveTurn {
        let turn = self.saves.turn.clone().lock_owned().await;
        lock(&self.saves.status).running_since = Some(Instant::now());
        turn
    }

    /// Begins a save in a task of its own, so that it outlasts its client. The future has the result.
    pub(crate) fn save(
        self: &Arc<Self>,
        turn: SaveTurn,
        place: RdbFile,
    ) -> impl Future<Output = io::Result<()>> + use<> {
        let (canceller, cancelled) = oneshot::channel();
        lock(&self.saves.status).canceller = Some(canceller);
        let saving = tokio::spawn(self.clone().save_and_record(turn, place, cancelled));
        async { saving.await? }
    }

    /// Returns whether a save was in progress, and will now leave the earlier file in place.
    pub(crate) fn cancel_save(&self) -> bool {
        lock(&self.saves.status).canceller.take().is_some()
    }

    /// Saves whenever a rule of `save` asks for it. It never ends.
    pub(crate) async fn follow_save_rules(self: Arc<Self>) {
        loop {
            beat::next_round(CHECK_EVERY).await;
            if let Some(place) = &self.settings.startup.rdb_file
                && self.saves_by_rules()
                && self.is_save_due().await
                && let Some(turn) = self.try_save_turn()
            {
                // The save logs its failure, and `INFO` shows it.
                self.save(turn, place.clone()).await.ok();
            }
        }
    }

    /// Whether the node may have to save before it stops.
    pub(crate) fn saves_at_stop(&self) -> bool {
        let at_stop = lock(&self.saves.status).at_stop;
        match at_stop {
            StopSave::WithRules => self.saves_by_rules(),
            StopSave::IfChanged => true,
            StopSave::Never => false,
        }
    }

    /// Whether a rule of `save` is in force. A standby can make no file, so its rules wait for the promotion.
    pub(crate) fn saves_by_rules(&self) -> bool {
        !self.keyspace.is_standby() && !lock(&self.saves.status).rules.is_empty()
    }

    /// The last save of a node. A failure does not keep the node running, because all writes are on its disk anyway.
    pub(crate) async fn save_at_stop(self: Arc<Self>) {
        let Some(place) = self.settings.startup.rdb_file.clone() else { return };
        let is_optional = matches!(lock(&self.saves.status).at_stop, StopSave::IfChanged);
        if is_optional && self.unsaved_changes().await == 0 {
            return;
        }
        tracing::info!("Saving the final RDB snapshot before exiting");
        self.save(self.save_turn().await, place).await.ok();
    }

    /// Counts a write of eventual keys that has ended.
    pub(crate) fn count_eventual_write(&self) {
        self.export_source.iter().for_each(|source| source.eventual_writes.add());
    }

    /// The changes in the cluster since the last file. It is 0 only if the file is known to have all.
    pub(crate) async fn unsaved_changes(&self) -> u64 {
        let counts = self.change_counts().await;
        let status = lock(&self.saves.status);
        counts.since(&status.saved_counts).max(u64::from(counts.is_partial || status.may_be_behind))
    }

    /// The lines of `INFO persistence`.
    pub(crate) fn save_info(&self, changes: u64) -> String {
        let saves = lock(&self.saves.status);
        format!(
            "rdb_changes_since_last_save:{changes}\r\nrdb_bgsave_in_progress:{}\r\nrdb_last_save_time:{}\r\n\
             rdb_last_bgsave_status:{}\r\nrdb_last_bgsave_time_sec:{}\r\nrdb_current_bgsave_time_sec:{}\r\nrdb_saves:{}\r\n",
            u8::from(saves.running_since.is_some()),
            saves.saved_at_s,
            if saves.failed_at.is_some() { "err" } else { "ok" },
            saves.last_duration.map_or(-1, |it| it.as_secs().cast_signed()),
            saves.running_since.map_or(-1, |it| it.elapsed().as_secs().cast_signed()),
            saves.count,
        )
    }

    async fn is_save_due(&self) -> bool {
        let changes_min = {
            let status = lock(&self.saves.status);
            let age = status.succeeded_at.unwrap_or(self.started).elapsed();
            let may_try = status.failed_at.is_none_or(|at| at.elapsed() >= RETRY_AFTER);
            status.rules.changes_min(age).filter(|_| may_try)
        };
        let Some(changes_min) = changes_min else { return false };
        self.unsaved_changes().await >= changes_min
    }

    async fn change_counts(&self) -> ChangeCounts {
        let Some(source) = &self.export_source else { return ChangeCounts::default() };
        ChangeCounts::read(source.node(), self.has_eventual_keys()).await
    }

    async fn save_and_record(
        self: Arc<Self>,
        _turn: SaveTurn,
        place: RdbFile,
        cancelled: oneshot::Receiver<()>,
    ) -> io::Result<()> {
        let written = self.write_file(place.clone(), cancelled).await;
        if let Err(error) = &written {
            tracing::warn!(%error, "cannot save the RDB file");
            spawn_blocking(move || place.discard()).await.ok();
        }
        let mut status = lock(&self.saves.status);
        status.last_duration = status.running_since.take().map(|it| it.elapsed());
        status.canceller = None;
        // As in Valkey, a cancelled save is no failure.
        if !written.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::Interrupted) {
            status.failed_at = written.is_err().then(Instant::now);
        }
        (status.saved_at_s, status.saved_counts) = written?;
        (status.succeeded_at, status.may_be_behind) = (Some(Instant::now()), false);
        status.count += 1;
        tracing::info!("DB saved on disk");
        Ok(())
    }

    /// Returns the time of the new file, and the counters at its cut.
    async fn write_file(
        &self,
        place: RdbFile,
        cancelled: oneshot::Receiver<()>,
    ) -> io::Result<(u64, ChangeCounts)> {
        let next = place.clone();
        let file = spawn_blocking(move || next.begin()).await??;
        let mut counts = self.change_counts().await;
        let cut = RdbCut::take(self).await.map_err(io::Error::other)?;
        self.saves.has_cut.notify_waiters();
        self.export_source.iter().for_each(|it| counts.advance_to(cut.cut(), it.node().me()));
        // No client gets the data, so the save needs no login.
        let client = self.eventual.clone().filter(|_| self.has_eventual_keys());
        let eventual = client.map(|client| EventualKeys {
            client,
            access: Arc::new(Access::new(self.keyspace.clone(), None, None)),
            reply_bytes_max: self.reply_bytes_max(),
        });
        let mut sink = ExportSink::File(&file);
        tokio::select! {
            written = cut.write(eventual, &mut sink) => written?,
            _ = cancelled => {}
        }
        if lock(&self.saves.status).canceller.take().is_none() {
            return Err(io::Error::new(io::ErrorKind::Interrupted, "BGSAVE CANCEL has ended it"));
        }
        spawn_blocking(move || place.finish(&file).map(|()| (place.saved_at_s(), counts))).await?
    }
}
