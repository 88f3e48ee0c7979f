//! How a node handles the log that it finds on its disk.
//!
//! A damaged log may have had votes and acknowledgements on which other members rely. It is moved aside, never deleted, and
//! the node starts as one that has lost its memory: it has no vote until the other members have added it again. In a cluster
//! of one node, the log stays where it is, and the node refuses to start, because there is no other copy of its data.
//!
//! If the log needs none of its damaged records any more, and no other node has their partitions, it is
//! [salvaged](crate::salvage) instead.

use std::hash::{BuildHasher, RandomState};
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use quorate_core::GroupId;
use quorate_keyspaces::exports::Volume;
use quorate_node::{self as node, Durable, KeyspaceList, Node, membership_in};
use quorate_runtime::{DriverError, Metrics, Recovered};
use quorate_storage::data_dir::{DataDir, DataDirError};
use quorate_storage::log::{Log, LogError, LogId, LogOptions};
use quorate_storage::vfs::DiskVfs;
use tracing::{info, warn};

use crate::codec::NodeCodec;
use crate::engines::{self, EngineResources, EnginesError, NewEngines};
use crate::salvage::{SalvageError, SalvagedLog};

/// The name under which operators find and filter these lines of the log.
const LOG_TARGET: &str = "quorate_server::recovery";
/// The length of a segment in the logs beside root's. A log at rest occupies two segments.
pub const DATA_SEGMENT_BYTES: u64 = 16 << 20;
/// The length of a log's first segment, if several nodes share the disk. With a disk of its own, a node takes full segments from
/// the start: they let it go on for longer if another program uses up the reserve.
const SHORT_SEGMENT_BYTES: u64 = 2 << 20;

/// Why an event loop's data could not be recovered.
#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    /// The log cannot be read, or is damaged.
    #[error(transparent)]
    Driver(#[from] DriverError),
    /// The log is damaged, and stays where it is, because no other node has a copy.
    #[error("{damage}")]
    OnlyCopy {
        /// What was found.
        damage: LogError,
        /// The node's data directory.
        data_dir: PathBuf,
    },
    /// The engines could not be opened.
    #[error(transparent)]
    Engines(#[from] EnginesError),
    /// A damaged log could not be set aside, or its marker file could not be removed.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
}

/// The options for the log of an event loop.
pub fn log_options(log_id: LogId, event_loop: u32) -> LogOptions {
    let mut options = LogOptions::new(log_id);
    // Root's log too may get a long entry of a shard, until the node restarts with a loop for root alone.
    options.stretches_segments = true;
    options.notes_durable_end = true;
    if event_loop > 0 {
        // A busy log reuses as many bytes as with long segments, because a new segment must first be filled with zeros.
        options.free_segments_max *= options.segment_bytes.div_ceil(DATA_SEGMENT_BYTES) as usize;
        options.segment_bytes = DATA_SEGMENT_BYTES;
    }
    options
}

/// Reads the log of an event loop and opens its engines. `is_alone` says whether no other node has a copy of them.
pub fn recover(
    data_dir: &mut DataDir<DiskVfs>,
    config: &node::Config,
    metrics: &Arc<Metrics>,
    resources: &EngineResources,
    is_alone: &dyn Fn(&DataDir<DiskVfs>) -> Result<bool, EnginesError>,
) -> Result<Recovered<Node, DiskVfs>, RecoveryError> {
    let mut recovered = match open(data_dir, config, metrics, resources) {
        Err(RecoveryError::Driver(DriverError::Log(damage))) if damage.is_damage() => {
            let event_loop = config.event_loop.0;
            match salvage_without_loss(data_dir, (config.keyspaces, event_loop), &damage, resources)
            {
                Ok(None) => {}
                Ok(Some(suspects)) => {
                    let mut recovered = open(data_dir, config, metrics, resources)?;
                    let partitions =
                        recovered.durable.volumes_mut::<Volume>().into_iter().flatten();
                    partitions
                        .filter(|(group, _)| suspects.contains(group))
                        .for_each(|(_, it)| it.suspect_newest());
                    return Ok(recovered);
                }
                // The replacement may be half done. The next start finishes it.
                Err(SalvageError::DataDir(error)) => return Err(error.into()),
                Err(error) => warn!(target: LOG_TARGET, %error, "cannot salvage the damaged log"),
            }
            if is_alone(data_dir)? {
                let path = data_dir.path();
                let top = path.parent().filter(|_| event_loop > 0).unwrap_or(path);
                return Err(RecoveryError::OnlyCopy { damage, data_dir: top.into() });
            }
            let aside = data_dir.set_aside(&DiskVfs, draw_log_id(), &damage.to_string())?;
            let kept = aside.map_or_else(String::new, |path| path.display().to_string());
            warn!(target: LOG_TARGET, %damage, kept, "the log is set aside; this node asks the other members to readmit it");
            open(data_dir, config, metrics, resources)?
        }
        outcome => outcome?,
    };
    let groups = recovered.durable.groups();
    if data_dir.memory_lost().is_some() && !recovered.durable.lose_memory(&groups) {
        // Its log has said so in its own words since.
        data_dir.regain_memory(&DiskVfs)?;
        info!(target: LOG_TARGET, "the log now records the loss of durable state; removing the marker file");
    }
    Ok(recovered)
}

/// Replaces a damaged log, if that loses nothing. Returns the partitions whose records were damaged.
fn salvage_without_loss(
    data_dir: &mut DataDir<DiskVfs>,
    (keyspaces, event_loop): (KeyspaceList, u32),
    damage: &LogError,
    resources: &EngineResources,
) -> Result<Option<Vec<GroupId>>, SalvageError> {
    // Without a partition, the log need not be read again.
    if data_dir.memory_lost().is_some()
        || engines::open_partitions(data_dir.path()).map_err(EnginesError::from)?.1.is_empty()
    {
        return Ok(None);
    }
    let salvaged = SalvagedLog::read(data_dir, keyspaces, event_loop, resources)?;
    if !salvaged.plan.is_harmless || salvaged.remains.is_cut {
        return Ok(None);
    }
    let kept = salvaged.install(data_dir)?;
    warn!(
        target: LOG_TARGET, %damage, kept = %kept.display(),
        "the log is salvaged, because it no longer needed its damaged records; check the disk, and run quorate doctor"
    );
    Ok(Some(salvaged.plan.suspects))
}

fn open(
    data_dir: &DataDir<DiskVfs>,
    config: &node::Config,
    metrics: &Arc<Metrics>,
    resources: &EngineResources,
) -> Result<Recovered<Node, DiskVfs>, RecoveryError> {
    let engines = engines::open(data_dir.path(), &config.groups, resources)?;
    let mut options = log_options(data_dir.log_id(), config.event_loop.0);
    options.first_segment_bytes = config.shares_disk.then_some(SHORT_SEGMENT_BYTES);
    let mut base = Durable::new(engines).with_factory(NewEngines::new(data_dir.path(), resources)?);
    let (folders, partitions) =
        engines::open_partitions(data_dir.path()).map_err(EnginesError::from)?;
    base.put(folders, partitions);
    let _turn = resources.await_replay();
    Ok(read_log(data_dir.log_dir(), options, base, metrics.clone())?)
}

/// Folds the log in `dir` onto `base`. A damaged log is an error, and stays where it is.
pub fn read_log(
    dir: PathBuf,
    options: LogOptions,
    base: Durable,
    metrics: Arc<Metrics>,
) -> Result<Recovered<Node, DiskVfs>, DriverError> {
    Recovered::open::<NodeCodec>(DiskVfs, dir, options, base, metrics)
}

/// Opens the log in `dir`, and gives each of its records to `visit`.
pub fn visit_log(
    dir: PathBuf,
    options: LogOptions,
    visit: &mut dyn FnMut(Bytes),
) -> Result<Log<DiskVfs>, LogError> {
    Ok(Log::open(DiskVfs, dir, options, |_, bytes| visit(bytes))?.0)
}

/// Whether it is known that there is no other member, who could have what this one had.
pub fn is_alone(
    data_dir: &DataDir<DiskVfs>,
    config: &node::Config,
    resources: &EngineResources,
) -> Result<bool, EnginesError> {
    let me = config.raft.me;
    let engines = engines::open(data_dir.path(), &config.groups, resources)?;
    for engine in config.groups.iter().filter_map(|group| engines.get(group)) {
        // A store that can't be read now may know of others, or that they have left.
        let kept = membership_in(engine)?;
        // One that joined does not know the members it began with.
        let voters = kept.as_ref().unwrap_or(&config.raft.bootstrap).voters();
        if voters.is_empty() || voters.iter().any(|voter| *voter != me) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// A number that no other log has. The system's hash seeds are random.
pub fn draw_log_id() -> LogId {
    let half = || u128::from(RandomState::new().hash_one(std::process::id()));
    LogId(half() << 64 | half())
}
