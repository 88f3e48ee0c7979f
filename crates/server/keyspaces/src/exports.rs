//! Sums up a backup, and restores the volumes that are no engines of shards: partitions, and the guest's engine.
//!
//! [`KeyspaceList`](quorate_hosting::KeyspaceList) restores all other shards. A backup has etcd's keys in etcd's own format.

use quorate_backup::Manifest;
use quorate_core::Mutants;
use quorate_engine::EngineError;
use quorate_kafka_keyspace::KafkaBackup;
use quorate_kafka_log::Partition;
pub use quorate_kafka_log::{Volume, blobs_in};
use quorate_multiraft::Model;
use quorate_multiraft::backup::restore;
pub use quorate_multiraft::backup::{
    ChunkStream, Exported, Selection, StateInfo, restored_members,
};
use quorate_multiraft::directory::{Directory, RestoredShard, ShardEntry};
use quorate_multiraft::replay::GroupHistory;
use quorate_redis_duties::RedisBackup;
pub use quorate_redis_eventual::replay_archived as replay_guest;
pub use quorate_redis_eventual::standby as merged_guests;
use quorate_redis_eventual::{EventualBackup, PrefixDirectory, count_keys};

/// What a backup holds beside the data of the etcd API.
#[derive(Clone, Debug, Default)]
pub struct BackupSummary {
    /// The keyspaces and their states.
    pub manifest: Manifest,
    /// What is or may be missing, one sentence for each.
    pub warnings: Vec<String>,
    /// How many eventual keys a restore gives.
    pub eventual_keys: u64,
    /// Each eventual prefix as text, with its W.
    pub eventual_prefixes: Vec<(String, u32)>,
}

impl BackupSummary {
    /// The summary of a directory whose states are not counted.
    pub fn of_directory(directory: &Directory, warnings: Vec<String>) -> Self {
        let mut summary = BackupSummary { warnings, ..BackupSummary::default() };
        summary.manifest.directory = directory.clone();
        summary.eventual_prefixes = EventualBackup::prefixes(&summary.manifest);
        summary
    }

    /// Reads the states that have no count of their keys. `chunks` gives a state by its place in the manifest.
    ///
    /// # Errors
    /// If such a state cannot be read, or is damaged.
    pub fn of<'a>(
        manifest: &Manifest,
        chunks: &dyn Fn(usize) -> ChunkStream<'a>,
    ) -> Result<Self, EngineError> {
        let states = EventualBackup::states(manifest).map(chunks);
        let warnings = RedisBackup::salvage_warning(manifest)
            .into_iter()
            .chain(KafkaBackup::salvage_warnings(manifest))
            .chain(RedisBackup::doubt_warning(manifest));
        Ok(BackupSummary {
            manifest: manifest.clone(),
            warnings: manifest.warnings(warnings),
            eventual_keys: manifest
                .directory
                .eventual()
                .map_or(Ok(0), |keys| count_keys(keys, states))?,
            eventual_prefixes: EventualBackup::prefixes(manifest),
        })
    }
}

/// Gives a volume the first state of a restored partition, as [`restore`] does.
///
/// # Errors
/// As there.
pub fn restore_partition(
    volume: Volume,
    shard: &RestoredShard,
    chunks: Option<ChunkStream<'_>>,
) -> Result<Volume, EngineError> {
    restore::<Partition>(volume, &Mutants::NONE, &shard.entry, chunks, 0)
}

/// Replays a partition into a volume. [`restore_partition`] without chunks then adapts it to a new cluster.
///
/// # Errors
/// As [`GroupHistory::replay`].
pub fn replay_partition(
    volume: Volume,
    shard: &ShardEntry,
    history: GroupHistory<'_>,
) -> Result<Volume, EngineError> {
    let state = Partition::open(volume, &Mutants::NONE).into_usable()?;
    history.replay_shard(state, shard, |_| Ok(false)).map(Partition::close)
}
