//! Creates a data directory from a backup, for one node of a new cluster that begins with the data of an old one.
//!
//! This changes only the directory, and asks no other node. The engines are written first, then the node's identity. Until the
//! identity exists, only another restore accepts the directory ([`quorate_storage::data_dir`]).
//!
//! If etcd's keyspace had shards, one pass over its changes fills all replicas of this node, and passes over the other keys.

mod drill;
mod part;
mod point;
mod roles;
mod separation;
mod standby;

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use bytes::Bytes;
use quorate_api_etcd::backend::{Backend, BackendError};
use quorate_backup::Manifest;
use quorate_core::{GroupId, NodeId, UnixMillis};
use quorate_engine::{AnyEngine, EngineError, EngineOptions, Limits, LsmEngine, Resources};
use quorate_keyspaces::exports::{
    ChunkStream, StateInfo, Volume, restore_partition, restored_members,
};
use quorate_keyspaces::ranges::KeyMap;
use quorate_kv::auth::TokenKey;
use quorate_kv::error::Error as StoreError;
use quorate_kv::request::{Event, KeyRange, Revision};
use quorate_kv::store::dump::{Dumped, MEMORY_BYTES};
use quorate_kv::store::load::Load;
use quorate_kv::store::snapshot::{SnapshotError, SnapshotInfo};
use quorate_loops::engines;
use quorate_loops::recovery::draw_log_id;
use quorate_node::DEFAULT_GROUP;
use quorate_node::backup::{Backup, Contents};
use quorate_node::directory::{Directory, Kind, RestoredShard, ShardEntry};
use quorate_node::event_loops::{EVENT_LOOPS_MAX, EventLoop, LoopLayout};
use quorate_node::restore::{
    Restore, RestoreError as FoundingError, found_cluster, raise_revision, set_directory,
};
use quorate_redis_eventual as eventual;
use quorate_redis_eventual::{EventualBackup, PrefixDirectory};
use quorate_storage::data_dir::{DataDir, DataDirError, Identity, Origin, Restoring};
use quorate_storage::vfs::DiskVfs;
use thiserror::Error;

use crate::config::{Beginning, Config, ConfigError, StartBehaviours};
use crate::keyspaces::KEYSPACES;
use crate::layout::{self, loop_dir};
use crate::{member_dir, node_identity, private_dir};
pub use drill::drill;
pub use part::{UnpackedPart, WantedPart};
pub use point::PointRestore;
pub(crate) use point::guest_chains;
pub use roles::MemberRoles;
pub(crate) use standby::{Mirrors, inherit, standby_directory};

/// By how much fencing tokens are raised by default.
pub const TOKEN_MARGIN: u64 = quorate_node::recovery::TOKEN_MARGIN;
/// Tokens are sent as signed numbers, and must have room to rise.
const LAST_TOKEN_MAX: u64 = 1 << 62;

/// The folder in the data directory for states that a restore needs only for a while.
const SCRATCH: &str = "restore-scratch";

/// How many records of a store are read in one step.
const RECORDS_PER_STEP: usize = 10_000;

/// How much memory the memtables of all engines may take until the largest are flushed, and until the restore waits for that.
const MEMTABLES_BYTES: u64 = 128 << 20;
const MEMTABLES_BYTES_MAX: u64 = 2 * MEMTABLES_BYTES;

/// How much of a key that is too long is shown in the error.
const KEY_BYTES_SHOWN: usize = 64;

/// Why nothing was restored.
#[derive(Debug, Error)]
pub enum RestoreError {
    /// The new cluster makes no sense.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The directory.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// The backup could not be read.
    #[error("cannot read the backup: {0}")]
    Read(#[from] io::Error),
    /// The backup has etcd's format, but is damaged or incomplete.
    #[error(transparent)]
    Backend(#[from] BackendError),
    /// The backup has a key that is too long for Quorate.
    #[error(
        "a key is too long for Quorate: it has {bytes} bytes, and begins with \"{start}\"; delete it from the etcd, compact, \
         and save another snapshot"
    )]
    KeyTooLong {
        /// The first bytes of the key, escaped.
        start: String,
        /// The key's length in bytes.
        bytes: usize,
    },
    /// Too few fencing tokens would be left.
    #[error("the fencing tokens cannot be raised by {0}; give a smaller --bump-tokens")]
    NoTokens(u64),
    /// The store refuses a part of the backup.
    #[error("{}", quorate_api_etcd::Error::from(.0.clone()))]
    Store(#[from] StoreError),
    /// The backup is damaged, or a cluster cannot begin with it.
    #[error(transparent)]
    Founding(FoundingError),
    /// What was restored could not be made durable.
    #[error(transparent)]
    Engine(#[from] EngineError),
    /// What an earlier attempt has left could not be removed.
    #[error("cannot remove {}, which an earlier attempt has left: {source}", path.display())]
    Remove {
        /// What it has left.
        path: PathBuf,
        /// The system's reason.
        source: io::Error,
    },
}

impl From<FoundingError> for RestoreError {
    fn from(error: FoundingError) -> Self {
        match error {
            FoundingError::Store(error) => RestoreError::Store(error),
            other => RestoreError::Founding(other),
        }
    }
}

/// What was restored.
#[derive(Clone, Debug)]
pub struct Restored {
    /// The node, and the cluster that it is of from now on.
    pub config: Config,
    /// What is in its replica of root. That has no keys if they are in shards.
    pub info: SnapshotInfo,
}

/// The shards of a backup.
pub struct ShardStates<'a> {
    /// What there is.
    pub manifest: &'a Manifest,
    /// The chunks of the state at a place in the manifest.
    pub chunks: &'a dyn Fn(usize) -> ChunkStream<'a>,
    /// By how much new fencing tokens exceed the highest of any shard. It must be the same on all nodes.
    pub token_margin: u64,
}

/// Fills the empty volumes of a node's replicas, from a file or from the archive.
trait ReplicaSource {
    /// Puts a state of the shard into its place, if this node has one already.
    fn adopt(&self, _shard: &RestoredShard, _place: &Path) -> Result<(), EngineError> {
        Ok(())
    }

    /// The same for the merged eventual keys. Returns whether this node has them.
    fn adopt_guests(&self, _place: &Path) -> Result<bool, EngineError> {
        Ok(false)
    }

    fn shard(
        &self,
        engine: AnyEngine,
        shard: &RestoredShard,
        last_token: u64,
    ) -> Result<AnyEngine, EngineError>;

    fn partition(&self, volume: Volume, shard: &RestoredShard) -> Result<Volume, EngineError>;

    /// Calls `merge` for each old member.
    fn guests(&self, engine: AnyEngine, merge: MergeGuest<'_>) -> Result<AnyEngine, RestoreError>;
}

/// Merges the eventual keys of one old member into an engine.
type MergeGuest<'a> = &'a dyn Fn(AnyEngine, ChunkStream<'_>) -> Result<AnyEngine, EngineError>;

impl ReplicaSource for ShardStates<'_> {
    fn shard(
        &self,
        engine: AnyEngine,
        shard: &RestoredShard,
        last_token: u64,
    ) -> Result<AnyEngine, EngineError> {
        KEYSPACES.restore_shard(engine, shard, shard.state.map(self.chunks), last_token)
    }

    fn partition(&self, volume: Volume, shard: &RestoredShard) -> Result<Volume, EngineError> {
        restore_partition(volume, shard, shard.state.map(self.chunks))
    }

    fn guests(&self, engine: AnyEngine, merge: MergeGuest<'_>) -> Result<AnyEngine, RestoreError> {
        Ok(EventualBackup::states(self.manifest).map(self.chunks).try_fold(engine, merge)?)
    }
}

/// The first state of root, and the layout of the shards beside it.
struct Filled {
    root: (SnapshotInfo, AnyEngine),
    layout: Option<LoopLayout>,
    /// The time that the data has reached; 0 if it is not known.
    time: UnixMillis,
}

/// Opens the engines of a restore. They share one memory budget, however many they are.
pub(crate) struct Engines {
    dir: PathBuf,
    resources: Resources,
}

impl Engines {
    fn in_dir(dir: PathBuf) -> Self {
        let limits = Limits { memtables_bytes: MEMTABLES_BYTES, ..Limits::default() };
        Engines { dir, resources: Resources::new(limits) }
    }

    /// Engines that share the budget of a running node's.
    pub(crate) fn within(dir: PathBuf, resources: Resources) -> Self {
        Engines { dir, resources }
    }

    /// Those of another folder, with the same budget.
    pub(crate) fn beside(&self, dir: PathBuf) -> Self {
        Engines { dir, resources: self.resources.clone() }
    }

    pub(crate) fn open(&self, group: GroupId) -> Result<AnyEngine, EngineError> {
        let resources = self.resources.clone();
        let options = EngineOptions { resources, ..EngineOptions::default() };
        LsmEngine::open(self.path_of(group), options).map(AnyEngine::from)
    }

    fn path_of(&self, group: GroupId) -> PathBuf {
        self.dir.join(group.0.to_string())
    }

    /// Adds the leases and the users of a store to a load of these engines, and its keys if `has_keys`.
    fn load(
        &self,
        load: &mut Load,
        contents: &mut dyn Contents,
        has_keys: bool,
    ) -> Result<(), RestoreError> {
        if has_keys {
            while contents.survey(RECORDS_PER_STEP, &mut |_| {})? {}
            loop {
                match contents.next(RECORDS_PER_STEP)? {
                    Dumped::Change(event) => self.add(load, &event)?,
                    Dumped::Nothing => {}
                    Dumped::All => break,
                }
            }
        }
        for (lease, ttl_seconds) in contents.leases()? {
            load.grant(lease, ttl_seconds)?;
        }
        // The archive of an earlier version has the key itself, and an overwritten record may stay in the engine's files.
        let mut auth = contents.auth();
        auth.enabled = auth.enabled.map(|key| TokenKey(quorate_archive::withhold(&key.0)));
        Ok(load.set_auth(auth)?)
    }

    /// Adds a change to a load of these engines, and waits while the disk is behind.
    fn add(&self, load: &mut Load, event: &Event) -> Result<(), RestoreError> {
        if load.add(event).map_err(|error| refused(event, error))? {
            load.poll()?;
            while self.resources.memtables_bytes() > MEMTABLES_BYTES_MAX {
                pause();
                load.poll()?;
            }
        }
        Ok(())
    }
}

/// Makes the data directory of one node. `config` says which, and who the others are; its ids are not those of the new
/// cluster, which depend on the backup as well. `chunks` are those of a snapshot of the store ([`quorate_kv::store::snapshot`]).
///
/// # Errors
/// The directory then still holds nothing that a node would start with.
pub fn restore(
    config: Config,
    beginning: &Beginning,
    chunks: impl Iterator<Item = io::Result<Bytes>>,
) -> Result<Restored, RestoreError> {
    fill(config, beginning, |engines, config| take_in(engines, config, beginning, chunks))
}

/// As [`restore`], from a file in etcd's format. Quorate's own backups have that format too.
///
/// # Errors
/// As [`restore`].
pub fn restore_backend(
    config: Config,
    beginning: &Beginning,
    backend: &Backend<'_>,
    shards: Option<&ShardStates<'_>>,
) -> Result<Restored, RestoreError> {
    fill(config, beginning, |engines, config| {
        found(engines, config, beginning, shards, backend.compact_revision(), |load| {
            load.set_prefix_compaction(backend.prefix_compaction());
            for event in backend.changes() {
                engines.add(load, &event?)?;
            }
            for (lease, ttl_seconds) in backend.leases()? {
                load.grant(lease, ttl_seconds)?;
            }
            Ok(load.set_auth(backend.auth(config.cluster.0)?)?)
        })
    })
}

/// As [`restore`], from the views of a node.
pub(crate) fn restore_contents(
    config: Config,
    beginning: &Beginning,
    root: &Backup,
    shards: &ShardStates<'_>,
) -> Result<Restored, RestoreError> {
    fill(config, beginning, |engines, config| {
        // Only the newest version of each key is kept: the history is compacted when the revision is raised.
        found(engines, config, beginning, Some(shards), root.revision(), |load| {
            engines.load(load, &mut *root.contents(MEMORY_BYTES), true)
        })
    })
}

/// Makes the data directory, and has `fill` write the backup into its engines.
fn fill(
    config: Config,
    beginning: &Beginning,
    fill: impl FnOnce(&Engines, &Config) -> Result<Filled, RestoreError>,
) -> Result<Restored, RestoreError> {
    let config = beginning.of(config)?;
    let vfs = DiskVfs;
    let was_there = config.data_dir.exists();
    let mut restoring =
        Restoring::begin(&vfs, &config.data_dir, identity_of(&config), draw_log_id())?;
    if !was_there {
        private_dir::restrict(&config.data_dir);
    }
    let fill = || {
        let dir = restoring.path().join(engines::DIRECTORY);
        clear_data(restoring.path())?;
        let Filled { root, layout, time } = fill(&Engines::in_dir(dir.clone()), &config)?;
        let (info, engine) =
            separation::separate(root, &config, beginning.holds_time.then_some(time))?;
        engine.close()?;
        for made in [&dir, restoring.path()] {
            fs::File::open(made)?.sync_all()?;
        }
        Ok((info, layout))
    };
    let (info, layout) = fill().inspect_err(|_: &RestoreError| {
        // If this fails, the directory is still marked as unfinished.
        let _ = if was_there { clear_data(&config.data_dir) } else { clear(&config.data_dir) };
    })?;
    if let Some(numbers) = layout.as_ref().and_then(LoopLayout::numbers) {
        restoring.set_layout(&numbers);
    }
    restoring.finish(&vfs)?;
    member_dir::create(&config.data_dir, &identity_of(&config));
    Ok(Restored { config, info })
}

fn take_in(
    engines: &Engines,
    config: &Config,
    beginning: &Beginning,
    mut chunks: impl Iterator<Item = io::Result<Bytes>>,
) -> Result<Filled, RestoreError> {
    let mut restore = Restore::begin(engines.open(DEFAULT_GROUP)?)?;
    let mut taken = 0;
    while !restore.is_whole() {
        let chunk = chunks.next().transpose()?;
        let missing = SnapshotError::Truncated { expected: taken };
        restore.add(&chunk.ok_or(missing).map_err(FoundingError::from)?)?;
        taken += 1;
    }
    let root = restore.finish(node_identity::founders(config), beginning.raised_by)?;
    Ok(Filled { root, layout: None, time: UnixMillis(0) })
}

/// Makes the first states of root and of this node's replicas. `read` gives the etcd keys, leases and users to a load.
fn found(
    engines: &Engines,
    config: &Config,
    beginning: &Beginning,
    shards: Option<&ShardStates<'_>>,
    compacted: Revision,
    read: impl FnOnce(&mut Load) -> Result<(), RestoreError>,
) -> Result<Filled, RestoreError> {
    let founders = node_identity::founders(config);
    let mut load = Load::begin(engines.open(DEFAULT_GROUP)?, compacted)?;
    let Some(shards) = shards.filter(|it| !it.manifest.directory.is_unused()) else {
        read(&mut load)?;
        let store = load.into_store();
        // A file without shards has no feature level, and its cluster has served no API that the behaviours concern.
        let behaviours = StartBehaviours::known(store.auth().kept_behaviours());
        behaviours.write(&config.data_dir).map_err(not_written)?;
        let root = found_cluster(store, founders, beginning.raised_by)?;
        return Ok(Filled { root, layout: None, time: UnixMillis(0) });
    };
    let manifest = shards.manifest;
    let (directory, restored) = manifest.directory.restored(&manifest.states, &founders);
    let layout = LoopLayout::choose(manifest.level().0, &directory, config.data_loops)
        .unwrap_or(LoopLayout::Uniform);
    let last_token = raised_token(&manifest.directory, &manifest.states, shards.token_margin)?;
    write_replicas(config, &directory, &layout, &restored, shards, last_token)?;
    let all = KeyRange::all();
    let ranges = directory.ranges().iter().zip(directory.ranges_over(&all));
    let (own, keys): (Vec<&ShardEntry>, Vec<_>) =
        ranges.filter(|(shard, _)| shard.is_at(config.node)).unzip();
    let engines_of = |shard: &ShardEntry| {
        let EventLoop(number) = layout.of_shard(&directory, Kind::RANGES, shard);
        engines.beside(loop_dir(&config.data_dir, number).join(engines::DIRECTORY))
    };
    if !directory.ranges().is_empty() {
        let open = |(shard, (group, keys))| Ok((keys, engines_of(shard).open(group)?));
        load.divide(own.iter().copied().zip(keys).map(open).collect::<Result<_, EngineError>>()?)?;
    }
    read(&mut load)?;
    let (mut root, stores) = load.into_stores();
    // The ledger must begin at the raised revision, as the ranges do.
    raise_revision(&mut root, beginning.raised_by)?;
    set_directory(&mut root, &directory, manifest.level())?;
    for (store, shard) in stores.into_iter().zip(own) {
        let (_, engine) = found_cluster(store, restored_members(shard), beginning.raised_by)?;
        engine.close()?;
        fs::File::open(engines_of(shard).dir)
            .and_then(|dir| dir.sync_all())
            .map_err(not_written)?;
    }
    let time = separation::data_time(&manifest.directory, manifest.time_ms);
    Ok(Filled { root: found_cluster(root, founders, None)?, layout: Some(layout), time })
}

/// Writes this node's replicas of the shards that have states in the backup.
fn write_replicas(
    config: &Config,
    directory: &Directory,
    layout: &LoopLayout,
    restored: &[RestoredShard],
    source: &dyn ReplicaSource,
    last_token: u64,
) -> Result<(), RestoreError> {
    for number in 0..layout.loops(directory) {
        let path = loop_dir(&config.data_dir, number);
        if number > 0 {
            DataDir::open(&DiskVfs, &path, &identity_of(config), draw_log_id())?;
        }
        let engines = Engines::in_dir(path.join(engines::DIRECTORY));
        fs::create_dir_all(&engines.dir).map_err(not_written)?;
        let is_here = |RestoredShard { kind, entry, .. }: &&RestoredShard| {
            entry.is_at(config.node)
                && layout.of_shard(directory, *kind, entry) == EventLoop(number)
        };
        let (mut folders, _) = engines::open_partitions(&path)?;
        for shard in restored.iter().filter(is_here) {
            if shard.kind == Kind::TOPIC {
                let volume = folders.create_now(shard.entry.group())?;
                source.adopt(
                    shard,
                    &path.join(engines::PARTITIONS).join(shard.entry.group().0.to_string()),
                )?;
                source.partition(volume, shard)?.close()?;
                continue;
            }
            source.adopt(shard, &engines.path_of(shard.entry.group()))?;
            let engine = engines.open(shard.entry.group())?;
            source.shard(engine, shard, last_token)?.close()?;
        }
        if number == layout.of_guest().0
            && let Some(engine) = merge_guests(directory, config.node, source, &engines)?
        {
            engine.close()?;
        }
        for made in [&engines.dir, &path] {
            fs::File::open(made).and_then(|dir| dir.sync_all()).map_err(not_written)?;
        }
    }
    if *layout == LoopLayout::Uniform && directory.event_loops() > 1 {
        layout::write_uniform_mark(&config.data_dir).map_err(not_written)?;
    }
    Ok(())
}

/// The eventual keys whose home a node is; none if the cluster has no such keys, or they are in their place already.
fn merge_guests(
    directory: &Directory,
    node: NodeId,
    source: &dyn ReplicaSource,
    engines: &Engines,
) -> Result<Option<AnyEngine>, RestoreError> {
    let Some(keys) = directory.eventual() else { return Ok(None) };
    if source.adopt_guests(&engines.path_of(eventual::EVENTUAL))? {
        return Ok(None);
    }
    let merge: MergeGuest<'_> = &|engine, chunks| {
        eventual::restore(engine, (keys, node), &mut std::iter::once(chunks), &pause)
    };
    source.guests(engines.open(eventual::EVENTUAL)?, merge).map(Some)
}

/// The fencing token above which all shards begin. It follows the highest of all, because a lost shard's is not known.
fn raised_token(old: &Directory, states: &[StateInfo], margin: u64) -> Result<u64, RestoreError> {
    let tokens = states.iter().map(|state| state.description.last_token);
    let raised = tokens.fold(old.last_raised_token(), u64::max).saturating_add(margin);
    if raised > LAST_TOKEN_MAX { Err(RestoreError::NoTokens(margin)) } else { Ok(raised) }
}

/// Waits a moment while the disk is behind.
pub(crate) fn pause() {
    thread::sleep(Duration::from_millis(1));
}

pub(crate) fn not_written(error: io::Error) -> EngineError {
    EngineError::Io { action: "write", what: "the data directory".into(), why: error.to_string() }
}

pub(crate) fn identity_of(config: &Config) -> Identity {
    Identity { cluster_id: config.cluster.0, node_id: config.node.0, origin: Origin::Restored }
}

/// The error for a change that the store refuses.
fn refused(event: &Event, error: StoreError) -> RestoreError {
    let key = &event.kv.key;
    match error {
        StoreError::KeyTooLong => RestoreError::KeyTooLong {
            start: key[..key.len().min(KEY_BYTES_SHOWN)].escape_ascii().to_string(),
            bytes: key.len(),
        },
        other => other.into(),
    }
}

/// Removes all data that an attempt has written. The directory stays marked as unfinished.
fn clear_data(data_dir: &Path) -> Result<(), RestoreError> {
    for name in [engines::DIRECTORY, engines::PARTITIONS, SCRATCH] {
        clear(&data_dir.join(name))?;
    }
    let path = data_dir.join(crate::behaviours::NAME);
    if path.exists() {
        fs::remove_file(&path).map_err(|source| RestoreError::Remove { path, source })?;
    }
    (1..=EVENT_LOOPS_MAX).try_for_each(|number| clear(&loop_dir(data_dir, number)))
}

/// Removes a folder, if it exists.
pub(crate) fn clear(path: &Path) -> Result<(), RestoreError> {
    match fs::remove_dir_all(path) {
        Err(source) if source.kind() != io::ErrorKind::NotFound => {
            Err(RestoreError::Remove { path: path.to_owned(), source })
        }
        _ => Ok(()),
    }
}
