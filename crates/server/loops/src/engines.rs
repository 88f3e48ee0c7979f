//! The engines of a node: one for each shard, in the data directory.
//!
//! The data of an engine can be recovered from the log or from other replicas. So a damaged engine is moved aside, never
//! deleted, and replaced by an empty one. The node then fetches the data.

use std::fs;
use std::io::{self, Write as _};
use std::num::NonZero;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::Poll;
use std::thread::{self, JoinHandle};

use quorate_core::sorted::Entry;
use quorate_core::{GroupId, SortedMap, SortedSet, lock};
use quorate_engine::{
    AnyEngine, Engine, EngineError, EngineOptions, FlushObserver, Limits, LsmEngine, Resources,
};
use quorate_kafka_keyspace::log::{Folders, Volume};
use quorate_keyspaces::ETCD_ROWLESS_FAMILIES;
use quorate_node::directory::{Kind, RANGE_GROUPS};
use quorate_node::{DEFAULT_GROUP, Fill, Node, VolumeFactory};
use quorate_runtime::Metrics;
use quorate_runtime::memory::NodeMemory;
use quorate_runtime::tasks;
use quorate_tls::LogThrottle;
use tracing::{error, warn};

use crate::memory::key_caches::CacheBytes;
use crate::memory::{LongRequests, ROOT_QUARTERS, SHARD_QUARTERS, engine_limits};

/// The name under which operators find and filter these lines of the log.
const LOG_TARGET: &str = "quorate_server::engines";
/// The folder of the engines.
pub const DIRECTORY: &str = "engine";
/// The folder of Kafka's partitions, which have no engines.
pub const PARTITIONS: &str = "partitions";
/// At what size the memtable of a shard of the Redis keyspace is flushed, even if the budget of all has room.
const SHARD_MEMTABLE_BYTES: u64 = 32 << 20;
/// How many engines an event loop has made at a time. Each has a thread meanwhile, and their syncs compete with the log's.
const BIRTHS_MAX: usize = 8;
/// With a smaller memory budget, event loops read their logs one after the other. Each holds a whole segment meanwhile.
const PARALLEL_REPLAY_BYTES: usize = 2 << 30;
/// How many partitions a stopping event loop flushes. A flush takes several syncs, so the next start replays small ones faster.
const FLUSHES_AT_STOP_MAX: usize = 128;
const SET_ASIDE: &str = "corrupt-engine";
/// What the name of an engine ends with whose replica has left this node.
pub const REMOVED: &str = ".removed";
/// The file with the version of the directory that replicas have last come and gone by.
const FOLLOWED: &str = "directory-version";

/// The folder with a file for each shard, which holds its kind as a number and a line break.
const KINDS: &str = "kinds";

/// Why the engines could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum EnginesError {
    /// The disk failed, or has no room.
    #[error(
        "{0}; check that the disk is healthy, has room, and that this user may write there, and start again"
    )]
    Engine(#[from] EngineError),
    /// A damaged engine could not be moved out of the way.
    #[error("could not move the damaged {from} to {to}: {source}; move it away by hand and start again", from = from.display(), to = to.display())]
    SetAside {
        /// What is damaged.
        from: PathBuf,
        /// Where it should go.
        to: PathBuf,
        /// The system's reason.
        source: io::Error,
    },
}

/// What the engines of a node share, whichever event loop they belong to. A clone is a handle on the same.
#[derive(Clone)]
pub struct EngineResources {
    /// Etcd's keyspace has threads, a cache and a budget of its own, so that busy shards do not slow it down.
    root: EngineOptions,
    /// For the guest, which is no Raft group. It has no rows.
    guest: EngineOptions,
    /// For the shards of etcd's keyspace: as `guest`, but they share root's cache of rows.
    ranges: EngineOptions,
    /// For those of the Redis keyspace: as `guest`, but they have a cache of rows and defer merges.
    slots: EngineOptions,
    /// Held by the event loop that reads its log; none if all loops may read at the same time.
    replay: Option<Arc<Mutex<()>>>,
}

impl EngineResources {
    /// `rows` has the sizes of the caches of keys. A size of 0 means that there is no such cache.
    pub fn new(metrics: &Arc<Metrics>, memory: &NodeMemory, rows: CacheBytes) -> Self {
        let metrics = metrics.clone();
        let observer = FlushObserver::new(move |took| metrics.flushes.add(took));
        let (limits, ranges) = engine_limits(memory, ROOT_QUARTERS);
        let resources = Resources::new(limits).with_ranges(ranges).with_rows(rows.etcd);
        let rowless = ETCD_ROWLESS_FAMILIES;
        let root = EngineOptions { observer, resources, rowless, ..EngineOptions::default() };
        let cores = thread::available_parallelism().map_or(1, NonZero::get);
        let threads = NonZero::<usize>::MIN.saturating_add((cores / 4).clamp(1, 7));
        let (limits, ranges) = engine_limits(memory, SHARD_QUARTERS);
        let resources = root.resources.beside(Limits { threads, ..limits }).with_ranges(ranges);
        let resources = resources.with_long_writes(Box::new(LongRequests(memory.clone())));
        let guest =
            EngineOptions { memtable_bytes: SHARD_MEMTABLE_BYTES, resources, ..root.clone() };
        let resources = guest.resources.clone().with_rows_of(&root.resources);
        let ranges = EngineOptions { resources, ..guest.clone() };
        let resources = guest.resources.clone().with_rows(rows.redis);
        let slots = EngineOptions { resources, defers_merges: true, rowless: &[], ..guest.clone() };
        let replay = (memory.bytes() < PARALLEL_REPLAY_BYTES).then(Arc::default);
        EngineResources { root, guest, ranges, slots, replay }
    }

    /// The resources of root's engine, with the cache of etcd's keys.
    pub fn of_root(&self) -> Resources {
        self.root.resources.clone()
    }

    /// The resources of all other engines, with the cache of Redis' keys.
    pub fn of_slots(&self) -> Resources {
        self.slots.resources.clone()
    }

    /// Waits until there is memory to read a log.
    pub(crate) fn await_replay(&self) -> Option<MutexGuard<'_, ()>> {
        self.replay.as_deref().map(lock)
    }

    fn options(&self, group: GroupId) -> EngineOptions {
        match group {
            DEFAULT_GROUP => self.root.clone(),
            // Engines are opened before the directory is known. The options only tune them.
            quorate_node::GUEST => self.guest.clone(),
            _ if RANGE_GROUPS.contains(&group.0) => self.ranges.clone(),
            _ => self.slots.clone(),
        }
    }
}

/// Opens the engines of these groups, and all others that are there; an empty one where there is none, or none that can be used.
pub(crate) fn open(
    data_dir: &Path,
    groups: &[GroupId],
    resources: &EngineResources,
) -> Result<SortedMap<GroupId, AnyEngine>, EnginesError> {
    let groups: SortedSet<GroupId> = groups.iter().copied().chain(found_in(data_dir)?).collect();
    groups.into_iter().map(|group| Ok((group, open_one(data_dir, group, resources)?))).collect()
}

/// Opens the partitions in a data directory, and the place for new ones.
pub fn open_partitions(
    data_dir: &Path,
) -> Result<(Folders, SortedMap<GroupId, Volume>), EngineError> {
    Folders::open_on_disk(&data_dir.join(PARTITIONS), run_in_background)
}

/// The threads come and go with the work. A restore and a recovery have no runtime that could lend one.
fn run_in_background(work: Box<dyn FnOnce() + Send>) {
    let (give, given) = std::sync::mpsc::channel::<Box<dyn FnOnce() + Send>>();
    let run = move || given.recv().map(|work| tasks::supervise("partition I/O", work));
    // If the system refuses a thread, the receiver is dropped, and the work comes back.
    drop(thread::Builder::new().name("partition-io".into()).spawn(run));
    if let Err(refused) = give.send(work) {
        (refused.0)();
    }
}

/// The groups that have an engine in a data directory: this is the list of the node's replicas.
fn found_in(data_dir: &Path) -> Result<Vec<GroupId>, EnginesError> {
    let dir = data_dir.join(DIRECTORY);
    let failed = |error: io::Error| {
        let (what, why) = (dir.display().to_string(), error.to_string());
        EngineError::Io { action: "list", what, why }
    };
    let entries = match fs::read_dir(&dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.map_err(failed)?,
    };
    let mut groups = Vec::new();
    for entry in entries {
        let name = entry.map_err(failed)?.file_name();
        groups.extend(name.to_str().and_then(|name| name.parse().ok()).map(GroupId));
    }
    Ok(groups)
}

/// Makes engines for replicas that begin while the node runs, on other threads than the event loop.
pub struct NewEngines {
    data_dir: PathBuf,
    resources: EngineResources,
    /// The engines that are being made, or have not been asked for since.
    births: SortedMap<GroupId, JoinHandle<Result<AnyEngine, EngineError>>>,
    /// The threads that delete the files of removed engines.
    removals: SortedMap<GroupId, JoinHandle<()>>,
    log_throttle: LogThrottle,
    /// The version of the directory in [`FOLLOWED`].
    followed: u64,
}

impl NewEngines {
    /// # Errors
    /// If the version that was followed last can't be read.
    pub fn new(data_dir: &Path, resources: &EngineResources) -> Result<Self, EnginesError> {
        let file = data_dir.join(DIRECTORY).join(FOLLOWED);
        let failed =
            |why: String| EngineError::Io { action: "read", what: file.display().to_string(), why };
        let followed = match fs::read_to_string(&file) {
            Ok(text) => text.trim().parse().map_err(|_| failed("it holds no number".into()))?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => 0,
            Err(error) => return Err(failed(error.to_string()).into()),
        };
        Ok(NewEngines {
            data_dir: data_dir.to_owned(),
            resources: resources.clone(),
            births: SortedMap::new(),
            removals: SortedMap::new(),
            log_throttle: LogThrottle::default(),
            followed,
        })
    }

    fn dir_of(&self, group: GroupId) -> PathBuf {
        self.data_dir.join(DIRECTORY).join(group.0.to_string())
    }

    fn mark_of(&self, group: GroupId) -> PathBuf {
        self.data_dir.join(DIRECTORY).join(format!("{}{REMOVED}", group.0))
    }
}

impl Drop for NewEngines {
    fn drop(&mut self) {
        // No thread may write to the data directory once the node has given it up.
        for birth in std::mem::take(&mut self.births).into_values() {
            let _ = birth.join();
        }
        for removal in std::mem::take(&mut self.removals).into_values() {
            let _ = removal.join();
        }
    }
}

impl VolumeFactory<AnyEngine> for NewEngines {
    fn create(
        &mut self,
        group: GroupId,
        fill: Fill<AnyEngine>,
    ) -> Poll<Result<AnyEngine, EngineError>> {
        if let Entry::Occupied(birth) = self.births.entry(group) {
            if !birth.get().is_finished() {
                return Poll::Pending;
            }
            let outcome = birth.remove().join();
            let outcome = outcome.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
            if let Err(failure) = &outcome
                && self.log_throttle.is_news("no replica")
            {
                warn!(target: LOG_TARGET, shard = group.0, %failure, "cannot make a replica of a shard; this node goes on trying");
            }
            return Poll::Ready(outcome);
        }
        if self.births.values().filter(|birth| !birth.is_finished()).count() < BIRTHS_MAX {
            let (data_dir, resources) = (self.data_dir.clone(), self.resources.clone());
            let birth = move || {
                quorate_engine::lower_thread_priority();
                create(&data_dir, group, &resources).and_then(fill)
            };
            let birth = thread::Builder::new().name("engine-birth".into()).spawn(birth);
            self.births.insert(group, birth.map_err(|error| not_created(group, &error))?);
        }
        Poll::Pending
    }

    fn remove(&mut self, group: GroupId, engine: AnyEngine) {
        drop(engine);
        let (from, mark) = (self.dir_of(group), self.mark_of(group));
        for (_, removal) in self.removals.extract_if(.., |of, it| *of == group || it.is_finished())
        {
            // It reports its own failure.
            let _ = removal.join();
        }
        // From an earlier time, when what it held could not be deleted.
        let _ = fs::remove_dir_all(&mark);
        // The directory under its new name is the mark. What is in it is of no use.
        let renamed = fs::rename(&from, &mark).and_then(|()| sync_list(&self.data_dir));
        // The time to delete files grows with their size, and the event loop must not wait for it.
        let delete = move || {
            let deleted = renamed.and_then(|()| {
                for entry in fs::read_dir(&mark)? {
                    let path = entry?.path();
                    if path.is_dir() { fs::remove_dir_all(path)? } else { fs::remove_file(path)? }
                }
                Ok(())
            });
            deleted.unwrap_or_else(|failure| not_deleted(group, &failure));
        };
        match thread::Builder::new().name("engine-removal".into()).spawn(delete) {
            Ok(removal) => drop(self.removals.insert(group, removal)),
            Err(failure) => not_deleted(group, &failure),
        }
    }

    fn has_tombstone(&self, group: GroupId) -> bool {
        self.mark_of(group).exists()
    }

    fn kind(&self, group: GroupId) -> Option<Kind> {
        noted_kind(&self.data_dir, group)
    }

    fn note_kind(&mut self, group: GroupId, kind: Kind) {
        if self.kind(group) != Some(kind) {
            let dir = self.data_dir.join(DIRECTORY).join(KINDS);
            // Without the file, the directory tells the kind.
            let _ = fs::create_dir_all(&dir)
                .and_then(|()| fs::write(dir.join(group.0.to_string()), format!("{}\n", kind.0)));
        }
    }

    fn followed(&self) -> u64 {
        self.followed
    }

    fn follow(&mut self, version: u64) -> Result<(), EngineError> {
        if version <= self.followed {
            return Ok(());
        }
        let dir = self.data_dir.join(DIRECTORY);
        let (new, file) = (dir.join(format!("{FOLLOWED}.new")), dir.join(FOLLOWED));
        let write = || {
            if !dir.exists() {
                // An event loop without root has no engine yet.
                fs::create_dir(&dir)?;
                fs::File::open(&self.data_dir)?.sync_all()?;
            }
            let mut written = fs::File::create(&new)?;
            written.write_all(version.to_string().as_bytes())?;
            written.sync_all()?;
            fs::rename(&new, &file)?;
            sync_list(&self.data_dir)
        };
        write().map_err(|error| {
            let what = file.display().to_string();
            if self.log_throttle.is_news("not followed") {
                warn!(target: LOG_TARGET, file = what, %error, "replicas of shards cannot be added or removed until this file can be written");
            }
            EngineError::Io { action: "write", what, why: error.to_string() }
        })?;
        self.followed = version;
        Ok(())
    }
}

/// The kind that is noted for a group's engine.
pub fn noted_kind(data_dir: &Path, group: GroupId) -> Option<Kind> {
    let text =
        fs::read_to_string(data_dir.join(DIRECTORY).join(KINDS).join(group.0.to_string())).ok()?;
    text.strip_suffix('\n')?.parse().ok().map(Kind)
}

/// Opens the engine of a group, and makes durable that it is there.
fn create(
    data_dir: &Path,
    group: GroupId,
    resources: &EngineResources,
) -> Result<AnyEngine, EngineError> {
    let engine = open_one(data_dir, group, resources).map_err(|error| match error {
        EnginesError::Engine(error) => error,
        other => not_created(group, &other),
    })?;
    sync_list(data_dir).map_err(|error| not_created(group, &error))?;
    Ok(engine)
}

fn not_deleted(group: GroupId, failure: &io::Error) {
    warn!(target: LOG_TARGET, %group, %failure, "the data of a shard that has left this node could not be deleted");
}

fn not_created(group: GroupId, why: &dyn std::error::Error) -> EngineError {
    let what = format!("an engine for shard {group}");
    EngineError::Io { action: "open", what, why: why.to_string() }
}

/// Makes durable which engines and marks there are.
fn sync_list(data_dir: &Path) -> io::Result<()> {
    fs::File::open(data_dir.join(DIRECTORY))?.sync_all()
}

/// Opens the engine of one group. A damaged engine is set aside, and replaced by an empty one.
pub fn open_one(
    data_dir: &Path,
    group: GroupId,
    resources: &EngineResources,
) -> Result<AnyEngine, EnginesError> {
    let dir = data_dir.join(DIRECTORY).join(group.0.to_string());
    let options = resources.options(group);
    match LsmEngine::open(&dir, options.clone()).map(AnyEngine::from) {
        Err(damage @ EngineError::Corrupt { .. }) => {
            let to = set_aside(data_dir, &dir)?;
            warn!(target: LOG_TARGET, %damage, kept = %to.display(), "an engine is damaged; what was in it is fetched again");
            Ok(LsmEngine::open(&dir, options)?.into())
        }
        outcome => Ok(outcome?),
    }
}

/// Moves a directory to the next free name for what is damaged.
fn set_aside(data_dir: &Path, from: &Path) -> Result<PathBuf, EnginesError> {
    let mut number = 1;
    let to = loop {
        let to = data_dir.join(format!("{SET_ASIDE}-{number}"));
        if !to.exists() {
            break to;
        }
        number += 1;
    };
    fs::rename(from, &to).map_err(|source| EnginesError::SetAside {
        from: from.to_owned(),
        to: to.clone(),
        source,
    })?;
    Ok(to)
}

/// Flushes the engines and the partitions with the most new records, so that the next start applies fewer entries again.
pub fn close(node: Node) {
    let mut volumes = node.into_volumes();
    let (mut partitions, mut engines) = (volumes.take::<Volume>().volumes, volumes.engines);
    // All flushes begin before the first is waited for.
    engines.values_mut().for_each(Engine::flush);
    let mut sizes: Vec<_> =
        partitions.iter().map(|(group, it)| (it.unflushed_bytes(), *group)).collect();
    sizes.sort_unstable();
    for (_, group) in sizes.into_iter().rev().take(FLUSHES_AT_STOP_MAX) {
        if let Some(Err(failure)) = partitions.remove(&group).map(Volume::close) {
            error!(target: LOG_TARGET, %group, %failure, "a partition could not be closed cleanly");
        }
    }
    for (group, engine) in engines {
        if let Err(failure) = engine.close() {
            // Nothing is lost: the log has it.
            error!(target: LOG_TARGET, %group, %failure, "an engine could not be closed cleanly");
        }
    }
}
