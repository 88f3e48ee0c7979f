//! Creates a data directory from a restore point of the archive.
//!
//! Root is replayed in a scratch folder, because only its keys, leases and users go to the new cluster. Then each shard of this
//! node is replayed in its final place, one at a time. Before all that, a first pass checks the objects and writes nothing.

use std::cell::Cell;
use std::fs;

use quorate_archive::{Chain, PointReader, PointSource, ReplayWaits, RestorePoint};
use quorate_core::NodeId;
use quorate_engine::{AnyEngine, EngineError};
use quorate_keyspaces::exports::{
    BackupSummary, Volume, replay_guest, replay_partition, restore_partition, restored_members,
};
use quorate_keyspaces::point::ClusterAtPoint;
use quorate_kv::store::Store;
use quorate_kv::store::load::Load;
use quorate_loops::engines;
use quorate_node::directory::{Directory, Kind, RestoredShard, ShardEntry};
use quorate_node::event_loops::{EventLoop, LoopLayout};
use quorate_node::restore::{found_cluster, raise_revision, set_directory};
use quorate_node::{DEFAULT_GROUP, GUEST};
use tokio::runtime::Runtime;

use super::{
    Engines, Filled, MemberRoles, MergeGuest, ReplicaSource, RestoreError, Restored, SCRATCH,
    clear, fill, not_written, pause, raised_token, separation, write_replicas,
};
use crate::config::{Beginning, Config};
use crate::keyspaces::KEYSPACES;
use crate::layout::loop_dir;

/// The largest chain of root that the first pass replays in memory.
const ROOT_IN_MEMORY_BYTES_MAX: u64 = 128 << 20;

/// A restore from the archive.
pub struct PointRestore<'a> {
    /// The restore point.
    pub point: &'a RestorePoint,
    /// It must depend on the point, the roles and the margin, so that nodes that differ in them form no cluster.
    pub beginning: Beginning,
    /// The data nodes and the zones.
    pub roles: MemberRoles,
    /// By how much new fencing tokens exceed the highest of any shard.
    pub token_margin: u64,
    /// Whether the objects are checked in a first pass, and so are read twice.
    pub checks_first: bool,
    /// Waits for the store.
    pub runtime: &'a Runtime,
    /// Is told how many bytes were read, and how many this node needs. The second number is known once root is replayed.
    pub on_progress: &'a dyn Fn(u64, Option<u64>),
}

/// The shards of a point, as the replicas of a new cluster.
pub(super) struct ArchivedReplicas<'a> {
    pub(super) cluster: ClusterAtPoint<'a>,
    pub(super) scratch: Engines,
}

impl PointRestore<'_> {
    /// Makes the data directory of one node, as [`restore`](super::restore) does. The summary has no counts of keys.
    ///
    /// # Errors
    /// As there.
    pub fn run(
        &self,
        config: Config,
        reader: PointReader,
    ) -> Result<(Restored, BackupSummary), RestoreError> {
        let (read_bytes, needed_bytes) = (Cell::new(0_u64), Cell::new(None));
        let waits = ReplayWaits {
            block_on: &|request| self.runtime.block_on(request),
            pause: &pause,
            on_read: &|bytes| {
                read_bytes.set(read_bytes.get().saturating_add(bytes));
                (self.on_progress)(read_bytes.get(), needed_bytes.get());
            },
        };
        let (source, mut summary) =
            (PointSource::new(self.point, reader, waits), BackupSummary::default());
        if self.checks_first {
            self.check_objects(&source, &self.beginning.of(config.clone())?)?;
            read_bytes.set(0);
        }
        let restored = fill(config, &self.beginning, |engines, config| {
            let scratch = engines.beside(config.data_dir.join(SCRATCH));
            let cluster = ClusterAtPoint::replay(&source, scratch.open(DEFAULT_GROUP)?)?;
            summary = BackupSummary::of_directory(&cluster.directory, cluster.omissions());
            self.write(ArchivedReplicas { cluster, scratch }, engines, config, &needed_bytes)
        })?;
        Ok((restored, summary))
    }

    /// Only root tells which shards a node gets. If root does not fit into memory, the objects of all shards are checked.
    fn check_objects<'s>(
        &self,
        source: &'s PointSource<'s>,
        config: &Config,
    ) -> Result<(), EngineError> {
        let mut chains = Vec::from_iter(source.point.chains.values());
        let root = source.point.chains.get(&(DEFAULT_GROUP.0, 0));
        let may_lack_shards = config.members.len() > 1 && chains.len() > 1;
        if may_lack_shards && replayed_bytes(root.as_slice()) <= ROOT_IN_MEMORY_BYTES_MAX {
            let cluster = ClusterAtPoint::replay(source, AnyEngine::in_memory())?;
            let (directory, shards) = cluster
                .restored(&self.roles.membership(config), self.beginning.raised_by.is_none());
            chains = chains_at(&cluster, config.node, &directory, &shards);
        }
        source.check_objects(&chains)
    }

    fn write(
        &self,
        replicas: ArchivedReplicas<'_>,
        engines: &Engines,
        config: &Config,
        needed_bytes: &Cell<Option<u64>>,
    ) -> Result<Filled, RestoreError> {
        let (cluster, raised_by) = (&replicas.cluster, self.beginning.raised_by);
        let (members, level) = (self.roles.membership(config), cluster.root.level());
        let (directory, shards) = cluster.restored(&members, raised_by.is_none());
        needed_bytes.set(Some(replayed_bytes(&chains_at(
            cluster,
            config.node,
            &directory,
            &shards,
        ))));
        let layout = LoopLayout::choose(level.0, &directory, config.data_loops)
            .unwrap_or(LoopLayout::Uniform);
        let last_token = raised_token(&cluster.directory, &cluster.states, self.token_margin)?;
        write_replicas(config, &directory, &layout, &shards, &replicas, last_token)?;
        for (old, new) in ranges_at(config.node, &cluster.directory, &directory) {
            let EventLoop(number) = layout.of_shard(&directory, Kind::RANGES, new);
            let engines =
                engines.beside(loop_dir(&config.data_dir, number).join(engines::DIRECTORY));
            let store = cluster.replay_range(engines.open(new.group())?, old)?;
            found_cluster(store, restored_members(new), raised_by)?.1.close()?;
            fs::File::open(&engines.dir).and_then(|dir| dir.sync_all()).map_err(not_written)?;
        }
        let time = separation::data_time(&cluster.directory, self.point.head.start_ms);
        let mut root = copy_root(replicas.cluster.root, engines)?;
        clear(&replicas.scratch.dir)?;
        // The ledger must begin at the raised revision, as the ranges do.
        raise_revision(&mut root, raised_by)?;
        set_directory(&mut root, &directory, level)?;
        Ok(Filled { root: found_cluster(root, members, None)?, layout: Some(layout), time })
    }
}

impl ReplicaSource for ArchivedReplicas<'_> {
    fn shard(
        &self,
        mut engine: AnyEngine,
        shard: &RestoredShard,
        last_token: u64,
    ) -> Result<AnyEngine, EngineError> {
        if let Some(history) = self.cluster.history_of(shard) {
            engine = KEYSPACES.replay_shard(engine, shard, history)?;
        }
        KEYSPACES.restore_shard(engine, shard, None, last_token)
    }

    fn partition(&self, mut volume: Volume, shard: &RestoredShard) -> Result<Volume, EngineError> {
        if let Some(history) = self.cluster.history_of(shard) {
            volume = replay_partition(volume, &shard.entry, history)?;
        }
        restore_partition(volume, shard, None)
    }

    fn guests(
        &self,
        mut engine: AnyEngine,
        merge: MergeGuest<'_>,
    ) -> Result<AnyEngine, RestoreError> {
        for chain in guest_chains(self.cluster.source.point) {
            let engines =
                self.scratch.beside(self.scratch.dir.join(format!("member-{:x}", chain.member)));
            let mut scratch = engines.open(GUEST)?;
            let history = self.cluster.source.history(chain.id())?;
            engine = merge(engine, replay_guest(&mut scratch, history)?.chunks())?;
            scratch.close()?;
            clear(&engines.dir)?;
        }
        Ok(engine)
    }
}

/// The old and the new entry of each of a node's ranges.
fn ranges_at<'a>(
    node: NodeId,
    old: &'a Directory,
    new: &'a Directory,
) -> Vec<(&'a ShardEntry, &'a ShardEntry)> {
    old.ranges().iter().zip(new.ranges()).filter(|(_, new)| new.is_at(node)).collect()
}

pub(crate) fn guest_chains(point: &RestorePoint) -> Vec<&Chain> {
    point.chains.values().filter(|it| it.state.group == GUEST.0).collect()
}

/// The chains that a node replays.
fn chains_at<'a>(
    cluster: &ClusterAtPoint<'a>,
    node: NodeId,
    directory: &Directory,
    shards: &[RestoredShard],
) -> Vec<&'a Chain> {
    let point: &'a RestorePoint = cluster.source.point;
    let own = shards.iter().filter(|it| it.entry.is_at(node));
    let ranges =
        ranges_at(node, &cluster.directory, directory).into_iter().map(|(old, _)| old.group().0);
    let groups = own
        .filter_map(|it| Some(cluster.states[it.state?].group))
        .chain(ranges)
        .chain([DEFAULT_GROUP.0]);
    groups.filter_map(|group| point.chains.get(&(group, 0))).chain(guest_chains(point)).collect()
}

fn replayed_bytes(chains: &[&Chain]) -> u64 {
    chains
        .iter()
        .copied()
        .flat_map(Chain::replayed_pieces)
        .map(|it| it.bytes)
        .fold(0, u64::saturating_add)
}

/// A store with the revision, keys, leases and users of the old root, and without its directory and its ledger.
fn copy_root(mut old: Store, engines: &Engines) -> Result<Store, RestoreError> {
    let mut dump = old.dump();
    let mut load = Load::begin(engines.open(DEFAULT_GROUP)?, dump.compact_revision)?;
    load.set_prefix_compaction(dump.prefix_compaction);
    // With a ledger, root has at most old copies of the shards' keys.
    engines.load(&mut load, &mut dump, old.ledger().is_none())?;
    load.end_at(dump.revision);
    drop(dump);
    old.into_engine().close()?;
    Ok(load.into_store())
}
