//! Unpacks the shards with one part of a backup into a scratch folder, as if for a cluster of one node.
//!
//! No node runs on them, so nothing expires there. The command reads the states, and writes to a running cluster as a client.

use std::path::Path;

use quorate_api_etcd::backend::Backend;
use quorate_archive::{PointReader, PointSource, ReplayWaits, RestorePoint};
use quorate_core::NodeId;
use quorate_engine::AnyEngine;
use quorate_keyspaces::exports::Volume;
use quorate_keyspaces::point::ClusterAtPoint;
use quorate_keyspaces::ranges::KeyMap;
use quorate_kv::request::KeyRange;
use quorate_kv::store::Store;
use quorate_kv::store::load::Load;
use quorate_loops::engines::open_partitions;
use quorate_node::DEFAULT_GROUP;
use quorate_node::directory::{Directory, Kind, RestoredShard};
use quorate_raft::Membership;
use tokio::runtime::Runtime;

use super::point::ArchivedReplicas;
use super::{Engines, ReplicaSource, RestoreError, SCRATCH, ShardStates, merge_guests, pause};

pub(super) const ONLY_NODE: NodeId = NodeId(1);

/// A part of a backup.
pub enum WantedPart {
    /// Some etcd keys.
    EtcdKeys(KeyRange),
    /// All Redis keys, because a prefix has keys in any shard.
    RedisKeys,
    /// The keyspace of a topic.
    Topic(String),
    /// The coordinators, which have the offsets of groups.
    Coordinators,
}

/// The states that hold a part. They are empty if the backup lacks it.
#[derive(Default)]
pub struct UnpackedPart {
    /// The backup's directory, unless the part is of etcd keys.
    pub directory: Directory,
    /// etcd's stores, each with its share of the wanted keys.
    pub stores: Vec<(KeyRange, Store)>,
    /// The Redis shards, or the coordinators, in their order.
    pub engines: Vec<AnyEngine>,
    /// The Redis keys from outside the shards.
    pub guest: Option<AnyEngine>,
    /// A topic's partitions, in their order.
    pub partitions: Vec<Volume>,
}

impl WantedPart {
    /// Unpacks the part from a snapshot file into the empty folder `scratch`.
    ///
    /// # Errors
    /// If the backup cannot be read, or the folder cannot be written.
    pub fn unpack_file(
        &self,
        scratch: &Path,
        backend: &Backend<'_>,
        shards: Option<&ShardStates<'_>>,
    ) -> Result<UnpackedPart, RestoreError> {
        let engines = Engines::in_dir(scratch.into());
        if let WantedPart::EtcdKeys(keys) = self {
            let mut load = Load::begin(AnyEngine::in_memory(), backend.compact_revision())?;
            load.divide(vec![(keys.clone(), engines.open(DEFAULT_GROUP)?)])?;
            for event in backend.changes() {
                engines.add(&mut load, &event?)?;
            }
            let stores = load.into_stores().1.into_iter().map(|it| (keys.clone(), it)).collect();
            return Ok(UnpackedPart { stores, ..UnpackedPart::default() });
        }
        let Some(shards) = shards else { return Ok(UnpackedPart::default()) };
        let old = &shards.manifest.directory;
        let restored = old.restored(&shards.manifest.states, &Membership::of_voters([ONLY_NODE]));
        self.unpack_shards(&engines, old, &restored, shards)
    }

    /// As [`WantedPart::unpack_file`], from a restore point. `on_read` is told the size of each piece that was read.
    ///
    /// # Errors
    /// As there.
    pub fn unpack_point(
        &self,
        scratch: &Path,
        (point, reader): (&RestorePoint, PointReader),
        runtime: &Runtime,
        on_read: &dyn Fn(u64),
    ) -> Result<UnpackedPart, RestoreError> {
        let waits =
            ReplayWaits { block_on: &|request| runtime.block_on(request), pause: &pause, on_read };
        let (source, engines) =
            (PointSource::new(point, reader, waits), Engines::in_dir(scratch.into()));
        let cluster = ClusterAtPoint::replay(&source, engines.open(DEFAULT_GROUP)?)?;
        let WantedPart::EtcdKeys(wanted) = self else {
            let restored = cluster.restored(&Membership::of_voters([ONLY_NODE]), false);
            let replicas =
                ArchivedReplicas { cluster, scratch: engines.beside(scratch.join(SCRATCH)) };
            return self.unpack_shards(&engines, &replicas.cluster.directory, &restored, &replicas);
        };
        let mut stores = Vec::new();
        for shard in cluster.directory.ranges() {
            if let Some(keys) =
                cluster.directory.keys_of(shard.group()).and_then(|it| it.within(wanted))
            {
                stores.push((keys, cluster.replay_range(engines.open(shard.group())?, shard)?));
            }
        }
        if cluster.directory.ranges().is_empty() {
            stores.push((wanted.clone(), cluster.root));
        }
        Ok(UnpackedPart { stores, ..UnpackedPart::default() })
    }

    fn unpack_shards(
        &self,
        engines: &Engines,
        old: &Directory,
        (new, shards): &(Directory, Vec<RestoredShard>),
        source: &dyn ReplicaSource,
    ) -> Result<UnpackedPart, RestoreError> {
        let mut part = UnpackedPart { directory: old.clone(), ..UnpackedPart::default() };
        let kind = if let WantedPart::Topic(name) = self {
            let Some(topic) = new.keyspaces().find(|it| it.name == name.as_str()) else {
                return Ok(part);
            };
            let is_own = |shard: &&RestoredShard| {
                topic.shards.iter().any(|it| it.group() == shard.entry.group())
            };
            let partitions = Vec::from_iter(shards.iter().filter(is_own));
            if partitions.iter().all(|it| it.state.is_none()) {
                return Ok(part);
            }
            let (mut folders, _) = open_partitions(&engines.dir)?;
            for shard in partitions {
                part.partitions
                    .push(source.partition(folders.create_now(shard.entry.group())?, shard)?);
            }
            Kind::COORDINATORS
        } else if matches!(self, WantedPart::Coordinators) {
            Kind::COORDINATORS
        } else {
            part.guest = merge_guests(new, ONLY_NODE, source, engines)?;
            Kind::SLOTS
        };
        for shard in shards.iter().filter(|it| it.kind == kind) {
            part.engines.push(source.shard(engines.open(shard.entry.group())?, shard, 0)?);
        }
        Ok(part)
    }
}
