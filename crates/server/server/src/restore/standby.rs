//! The restores of a standby, which begin with states that the node has already.
//!
//! | restore | from | to |
//! |---|---|---|
//! | the [promotion](Mirrors::promote) | the standby's mirrors | the data directory of the new cluster |
//! | the [inheritance](inherit) | the replicas of a former source | mirrors with the first states of the new cluster |
//!
//! Both make hard links, and write only a few records. So their time does not depend on the size of a state, and an attempt that
//! fails leaves the original states as they were.

use std::path::{Path, PathBuf};

use quorate_archive::{ArchiveSettings, ChainId, PointSource, Promotion};
use quorate_core::{GroupId, Mutants, NodeId, SortedSet, StableSort, UnixMillis};
use quorate_engine::{AnyEngine, EngineError};
use quorate_keyspaces::exports::{Volume, replay_partition, restore_partition, restored_members};
use quorate_keyspaces::point::{ClusterAtPoint, directory_at};
use quorate_kv::store::Store;
use quorate_loops::engines::{DIRECTORY, PARTITIONS, open_partitions};
use quorate_node::DEFAULT_GROUP;
use quorate_node::directory::{Directory, Kind, RestoredShard, ShardEntry};
use quorate_node::event_loops::{EVENT_LOOPS_MAX, EventLoop, LoopLayout};
use quorate_node::restore::{
    applied_index, found_cluster, raise_revision, renew_leases, set_directory,
};

use super::point::ArchivedReplicas;
use super::{
    Engines, Filled, MergeGuest, ReplicaSource, RestoreError, Restored, SCRATCH, TOKEN_MARGIN,
    clear, fill, not_written, raised_token, write_replicas,
};
use crate::config::{Beginning, Config, member_id};
use crate::files::{link_folder, sync_dir};
use crate::keyspaces::KEYSPACES;
use crate::layout::loop_dir;
use crate::node_identity;

/// The states of a standby's member.
#[derive(Default)]
pub(crate) struct Mirrors {
    /// The data directory of its node.
    pub(crate) node_dir: PathBuf,
    /// The chains whose mirrors have the history of the point, and are not beyond it.
    pub(crate) chains: SortedSet<ChainId>,
    /// The engine with the merged guests, if it has those of the point.
    pub(crate) guests: Option<PathBuf>,
}

/// The shards of a point, which begin with their mirrors where there are any.
struct PromotedReplicas<'a> {
    archived: ArchivedReplicas<'a>,
    mirrors: &'a Mirrors,
}

impl Mirrors {
    /// Makes the data directory of one member of the promoted cluster. The archive gives what the mirrors lack of the point.
    pub(crate) fn promote(
        &self,
        source: &PointSource<'_>,
        config: Config,
        promotion: &Promotion,
    ) -> Result<Restored, RestoreError> {
        let backup = promotion.digest(&source.point.head);
        let beginning = Beginning { backup, raised_by: promotion.raised_by, holds_time: false };
        fill(config, &beginning, |engines, config| {
            self.link(DEFAULT_GROUP, &engines.path_of(DEFAULT_GROUP))?;
            let cluster = ClusterAtPoint::replay(source, engines.open(DEFAULT_GROUP)?)?;
            let (directory, shards) = promoted_directory(&cluster, config, promotion);
            let level = cluster.root.level();
            let layout = LoopLayout::choose(level.0, &directory, config.data_loops)
                .unwrap_or(LoopLayout::Uniform);
            let last_token = raised_token(&cluster.directory, &cluster.states, TOKEN_MARGIN)?;
            let scratch = engines.beside(config.data_dir.join(SCRATCH));
            let replicas =
                PromotedReplicas { archived: ArchivedReplicas { cluster, scratch }, mirrors: self };
            write_replicas(config, &directory, &layout, &shards, &replicas, last_token)?;
            let ArchivedReplicas { mut cluster, scratch } = replicas.archived;
            clear(&scratch.dir)?;
            // The ranges follow root to the raised revision.
            raise_revision(&mut cluster.root, promotion.raised_by)?;
            for range in directory.ranges().iter().filter(|it| it.is_at(config.node)) {
                let EventLoop(number) = layout.of_shard(&directory, Kind::RANGES, range);
                let engines = engines.beside(loop_dir(&config.data_dir, number).join(DIRECTORY));
                self.link(range.group(), &engines.path_of(range.group()))?;
                let store = cluster.replay_range(engines.open(range.group())?, range)?;
                found_cluster(store, restored_members(range), None)?.1.close()?;
                sync_dir(&engines.dir).map_err(not_written)?;
            }
            let mut root = cluster.root;
            renew_leases(&mut root)?;
            set_directory(&mut root, &directory, level)?;
            let root = found_cluster(root, node_identity::founders(config), None)?;
            Ok(Filled { root, layout: Some(layout), time: UnixMillis(0) })
        })
    }

    fn link(&self, group: GroupId, place: &Path) -> Result<(), EngineError> {
        let mirror =
            volume_in(&self.node_dir, group).filter(|_| self.chains.contains(&(group.0, 0)));
        mirror.map_or(Ok(()), |it| link_folder(&it, place).map_err(not_written))
    }
}

impl ReplicaSource for PromotedReplicas<'_> {
    fn adopt(&self, shard: &RestoredShard, place: &Path) -> Result<(), EngineError> {
        self.mirrors.link(shard.entry.group(), place)
    }

    fn adopt_guests(&self, place: &Path) -> Result<bool, EngineError> {
        let linked = self.mirrors.guests.as_ref().map(|it| link_folder(it, place)).transpose();
        Ok(linked.map_err(not_written)?.is_some())
    }

    fn shard(
        &self,
        engine: AnyEngine,
        shard: &RestoredShard,
        last_token: u64,
    ) -> Result<AnyEngine, EngineError> {
        self.archived.shard(engine, shard, last_token)
    }

    fn partition(&self, volume: Volume, shard: &RestoredShard) -> Result<Volume, EngineError> {
        self.archived.partition(volume, shard)
    }

    fn guests(&self, engine: AnyEngine, merge: MergeGuest<'_>) -> Result<AnyEngine, RestoreError> {
        self.archived.guests(engine, merge)
    }
}

/// Gives the folder `to` the first states of the cluster that was promoted at the point of `source`, as far as the data directory
/// `former` has them. Returns how many it has found, and how many shards this member of the new standby has.
///
/// A replica that has gone beyond the point is of no use. Root always has, because it has logged the fence.
pub(crate) fn inherit(
    source: &PointSource<'_>,
    config: &Config,
    (former, to): (&Path, &Path),
) -> Result<(usize, usize), RestoreError> {
    let engines = Engines::in_dir(to.join(DIRECTORY));
    let root = engines.beside(former.join(DIRECTORY)).open(DEFAULT_GROUP)?;
    let root = Store::open(root, Mutants::NONE)?;
    let Ok(old) = Directory::read(root.directory()) else { return Ok((0, 0)) };
    let chain_of = |shard: &ShardEntry| source.point.chains.get(&(shard.group().0, 0));
    let states = Vec::from_iter(old.placed().filter_map(chain_of).map(|it| it.state));
    let last_token = raised_token(&old, &states, TOKEN_MARGIN)?;
    let mut directory = standby_directory(&old, config);
    let mut shards = directory.promote(&states, &|_| true);
    let range =
        |it: &ShardEntry| RestoredShard { kind: Kind::RANGES, entry: it.clone(), state: None };
    shards.extend(directory.ranges().iter().map(range));
    shards.retain(|it| it.entry.is_at(config.node));
    let (mut partitions, mut found) = (open_partitions(to)?.0, 0);
    for shard in shards.iter().filter(|it| chain_of(&it.entry).is_some()) {
        let (group, is_partition) = (shard.entry.group(), shard.kind == Kind::TOPIC);
        let mut dirs = (0..=EVENT_LOOPS_MAX).map(|number| loop_dir(former, number));
        let Some(replica) = dirs.find_map(|it| volume_in(&it, group)) else { continue };
        let place =
            to.join(if is_partition { PARTITIONS } else { DIRECTORY }).join(group.0.to_string());
        let mut adapt = || -> Result<bool, RestoreError> {
            let (volume, history) =
                (is_partition.then(|| partitions.create_now(group)), source.history((group.0, 0))?);
            link_folder(&replica, &place).map_err(not_written)?;
            if let Some(volume) = volume {
                restore_partition(replay_partition(volume?, &shard.entry, history)?, shard, None)?
                    .close()?;
            } else if shard.kind == Kind::RANGES {
                return inherit_range(engines.open(group)?, &shard.entry, &root, source);
            } else {
                let engine = KEYSPACES.replay_shard(engines.open(group)?, shard, history)?;
                KEYSPACES.restore_shard(engine, shard, None, last_token)?.close()?;
            }
            Ok(true)
        };
        // The standby loads any other shard from the archive.
        match adapt() {
            Ok(true) => found += 1,
            Ok(false) | Err(_) => clear(&place)?,
        }
    }
    Ok((found, shards.len()))
}

/// A range's keys depend only on root's commits. So it has those of the point if it has all commits of a root that has made no
/// revision since. Returns whether that is so.
fn inherit_range(
    engine: AnyEngine,
    shard: &ShardEntry,
    root: &Store,
    source: &PointSource<'_>,
) -> Result<bool, RestoreError> {
    let (store, archived) =
        (Store::open(engine, Mutants::NONE)?, source.point.chains.get(&(DEFAULT_GROUP.0, 0)));
    let root_is_at_point = archived.is_some_and(|it| {
        it.state.description.revision == root.revision().0
            && applied_index(root) >= it.state.applied
    });
    let last = root.ledger().and_then(|it| it.last(shard.group().0));
    if !root_is_at_point
        || last.is_none_or(|last| !(last..=root.revision()).contains(&store.revision()))
    {
        return Ok(false);
    }
    found_cluster(store, restored_members(shard), None)?.1.close()?;
    Ok(true)
}

/// A source's directory at the members of a standby, or of the cluster that it becomes.
///
/// Rendezvous hashing chooses the members of a shard, so a new shard moves no other. Members of different versions must agree on
/// that. It does not use their ids, which change with the promotion.
pub(crate) fn standby_directory(source: &Directory, config: &Config) -> Directory {
    let choose = |group: GroupId, replicas: u32| -> Vec<NodeId> {
        let mut members = Vec::from_iter(&config.members);
        if (1..members.len()).contains(&(replicas as usize)) {
            members.stable_sort_by_key(|member| {
                // The hash alone would order URLs that differ only at their end alike for many groups.
                let hash = member_id(&group.0.to_string(), &member.peer_url).0;
                (hash ^ (hash >> 32)).wrapping_mul(0x9e37_79b9_7f4a_7c15)
            });
            members.truncate(replicas as usize);
        }
        members.iter().map(|it| it.id).collect()
    };
    directory_at(source, &node_identity::founders(config), &choose)
}

/// The first directory of the promoted cluster, with the archive that it continues, and its shards other than the ranges.
fn promoted_directory(
    cluster: &ClusterAtPoint<'_>,
    config: &Config,
    promotion: &Promotion,
) -> (Directory, Vec<RestoredShard>) {
    let mut directory = standby_directory(&cluster.directory, config);
    let shards =
        directory.promote(&cluster.states, &cluster.fits_source(promotion.raised_by.is_none()));
    let old = cluster.directory.catalog().archive.as_deref();
    let settings = old.zip(promotion.next_timeline).map(|(old, timeline)| ArchiveSettings {
        url: promotion.url.clone(),
        later_timeline: Some(timeline),
        edition: promotion.id,
        since_ms: cluster.source.point.head.end_ms,
        fence: None,
        released_fence: 0,
        keeps_first_entries: promotion.is_switch,
        ..old.clone()
    });
    directory.catalog_mut().archive = Some(Box::new(settings.unwrap_or_default()));
    (directory, shards)
}

/// The folder of a group's engine or partition, if an event loop's directory has one.
fn volume_in(dir: &Path, group: GroupId) -> Option<PathBuf> {
    [DIRECTORY, PARTITIONS]
        .iter()
        .map(|it| dir.join(it).join(group.0.to_string()))
        .find(|it| it.is_dir())
}
