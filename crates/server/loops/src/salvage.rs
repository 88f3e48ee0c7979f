//! Replaces the damaged log of an event loop by one with [all that is left of it](quorate_keyspaces::salvage).
//!
//! The new log is written beside the old one, which is then set aside and never deleted.

use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::{fs, io};

use quorate_core::NodeId;
use quorate_keyspaces::salvage::{LogSalvage, SalvagePlan};
use quorate_node::wire::WireError;
use quorate_node::{Durable, KeyspaceList};
use quorate_storage::data_dir::{DataDir, DataDirError};
use quorate_storage::log::{Log, LogError, LogId, LogRemains, RecordRemains};
use quorate_storage::vfs::DiskVfs;

use crate::engines::{self, EngineResources, EnginesError};
use crate::recovery::{draw_log_id, log_options};

/// The name of the new log until it is complete.
const UNFINISHED: &str = "log.unfinished";
/// How much of the new log is buffered.
const SYNC_BYTES: usize = 8 << 20;

/// Why a log was not salvaged. The old log is still there.
#[derive(Debug, thiserror::Error)]
pub enum SalvageError {
    /// The old log cannot be read, or the new one cannot be written.
    #[error(transparent)]
    Log(#[from] LogError),
    /// A sound record is unknown.
    #[error(
        "this version cannot read a record of the log ({0}); use the version that the node ran"
    )]
    Record(#[from] WireError),
    /// The replicas cannot be read.
    #[error(transparent)]
    Engines(#[from] EnginesError),
    /// The new log could not take the place of the old.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// The new log's folder could not be made.
    #[error("cannot make a folder for the new log: {0}; check the disk and its permissions")]
    Io(#[from] io::Error),
}

/// What is left of the log of one event loop.
pub struct SalvagedLog {
    /// The old log.
    pub remains: LogRemains,
    /// What the new log gets beside the sound records, and what it lacks.
    pub plan: SalvagePlan,
    event_loop: u32,
}

impl SalvagedLog {
    /// Reads a log, and compares it with the loop's replicas.
    pub fn read(
        data_dir: &DataDir<DiskVfs>,
        keyspaces: KeyspaceList,
        event_loop: u32,
        resources: &EngineResources,
    ) -> Result<Self, SalvageError> {
        let (path, options) = (data_dir.path(), log_options(data_dir.log_id(), event_loop));
        let remains = LogRemains::read(&DiskVfs, &data_dir.log_dir(), &options)?;
        let mut salvage = LogSalvage::default();
        for record in &remains.records {
            match record {
                RecordRemains::Sound(bytes) => salvage.add_sound(bytes.clone())?,
                RecordRemains::Damaged(bytes) => salvage.add_damaged(bytes),
            }
        }
        let (folders, partitions) = engines::open_partitions(path).map_err(EnginesError::from)?;
        let mut volumes = Durable::new(engines::open(path, &[], resources)?);
        volumes.put(folders, partitions);
        let me = NodeId(data_dir.identity().node_id);
        let plan =
            salvage.plan(me, (keyspaces, volumes), &|group| engines::noted_kind(path, group));
        Ok(SalvagedLog { remains, plan: plan.map_err(EnginesError::from)?, event_loop })
    }

    /// Writes the new log, and puts it in the place of the old one. Returns where the old one is now.
    pub fn install(&self, data_dir: &mut DataDir<DiskVfs>) -> Result<PathBuf, SalvageError> {
        let (new, log_id) = (data_dir.path().join(UNFINISHED), draw_log_id());
        remove_unfinished(&new)?;
        let old_home = fs::canonicalize(data_dir.log_dir())?;
        // With `--wal-dir`, the log's name is a link to a folder that is named after the log's id.
        if data_dir.log_dir().is_symlink() {
            let home = old_home.with_file_name(log_id.to_string());
            fs::create_dir(&home)?;
            fs::set_permissions(&home, fs::metadata(&old_home)?.permissions())?;
            home.parent().map_or(Ok(()), |it| fs::File::open(it)?.sync_all())?;
            symlink(&home, &new)?;
        }
        // The error of the write says more than that of the removal.
        self.write(&new, log_id).inspect_err(|_| drop(remove_unfinished(&new)))?;
        Ok(data_dir.replace_log(&DiskVfs, &new, log_id)?.unwrap_or(old_home))
    }

    fn write(&self, dir: &Path, log_id: LogId) -> Result<(), LogError> {
        let (mut log, _) =
            Log::open(DiskVfs, dir, log_options(log_id, self.event_loop), |_, _| {})?;
        let sound = self.remains.records.iter().filter_map(|record| match record {
            RecordRemains::Sound(bytes) => Some(bytes),
            RecordRemains::Damaged(_) => None,
        });
        for record in sound.chain(&self.plan.records) {
            log.append(record)?;
            if log.buffered_bytes() >= SYNC_BYTES {
                log.sync()?;
            }
        }
        log.sync()?;
        log.close()
    }
}

/// Removes what an earlier attempt has left.
fn remove_unfinished(path: &Path) -> io::Result<()> {
    for it in fs::read_link(path).ok().as_deref().into_iter().chain([path]) {
        match fs::remove_dir_all(it) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            removed => removed?,
        }
    }
    Ok(())
}
