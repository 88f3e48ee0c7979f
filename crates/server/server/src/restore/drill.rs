//! Restores all shards of a point into a scratch folder, as if for a cluster of one node, and compares them with their hashes.
//!
//! A shard is deleted before the next one is restored, so the folder needs room only for root and the largest shard.

use std::io;
use std::path::Path;

use quorate_archive::{KeyspaceComparison, PointReader, PointSource, ReplayWaits, RestorePoint};
use quorate_keyspaces::point::ClusterAtPoint;
use quorate_loops::engines::open_partitions;
use quorate_node::DEFAULT_GROUP;
use quorate_node::directory::Kind;
use quorate_raft::Membership;
use tokio::runtime::Runtime;

use super::part::ONLY_NODE;
use super::point::ArchivedReplicas;
use super::{Engines, ReplicaSource, RestoreError, SCRATCH, clear, merge_guests, pause};

/// Returns the result for each keyspace. `scratch` is an empty folder, and `on_read` is told the size of each piece.
///
/// # Errors
/// If the point cannot be read or replayed, or the folder cannot be written.
pub fn drill(
    scratch: &Path,
    (point, reader): (&RestorePoint, PointReader),
    runtime: &Runtime,
    on_read: &dyn Fn(u64),
) -> Result<Vec<(String, KeyspaceComparison)>, RestoreError> {
    let waits =
        ReplayWaits { block_on: &|request| runtime.block_on(request), pause: &pause, on_read };
    let source = PointSource::new(point, reader, waits).with_probes();
    let of_root = Engines::in_dir(scratch.join(SCRATCH));
    let engines = of_root.beside(scratch.join("shard"));
    let cluster = ClusterAtPoint::replay(&source, of_root.open(DEFAULT_GROUP)?)?;
    for shard in cluster.directory.ranges() {
        cluster.replay_range(engines.open(shard.group())?, shard)?.into_engine().close()?;
        clear(&engines.dir)?;
    }
    let (directory, shards) = cluster.restored(&Membership::of_voters([ONLY_NODE]), true);
    let replicas = ArchivedReplicas { cluster, scratch: of_root };
    for shard in shards.iter().filter(|it| it.state.is_some()) {
        if shard.kind == Kind::TOPIC {
            let (mut folders, _) = open_partitions(&engines.dir)?;
            replicas.partition(folders.create_now(shard.entry.group())?, shard)?.close()?;
        } else {
            replicas.shard(engines.open(shard.entry.group())?, shard, 0)?.close()?;
        }
        clear(&engines.dir)?;
    }
    if let Some(engine) = merge_guests(&directory, ONLY_NODE, &replicas, &engines)? {
        engine.close()?;
    }
    let ClusterAtPoint { root, directory, .. } = replicas.cluster;
    root.into_engine().close()?;
    Ok(source.compare(&directory).map_err(io::Error::other)?.into_iter().collect())
}
