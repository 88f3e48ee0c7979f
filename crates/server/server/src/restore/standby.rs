//! The states of a standby's member: a restore that goes on from point to point, and is finished by the promotion.
//!
//! | folder | content |
//! |---|---|
//! | `GROUP-MEMBER.NUMBER/GROUP` | the engine of a chain |
//! | `GROUP-MEMBER.NUMBER/applied` | for a member's own chain, which has no marker: the last record that the engine has |
//! | `partitions/GROUP` | a partition |
//!
//! The groups are those of the source. An engine's folder gets a new number whenever it is opened, because the background work
//! of an engine may outlast its handle.

use std::path::{Path, PathBuf};
use std::{fs, io};

use quorate_archive::{ArchiveSettings, Chain, ChainId, PointSource, Promotion};
use quorate_core::{GroupId, SortedMap, SortedSet, StableSort};
use quorate_engine::{AnyEngine, Engine, EngineError};
use quorate_keyspaces::exports::{Folders, Volume, replay_guest, replay_partition};
use quorate_keyspaces::point::ClusterAtPoint;
use quorate_loops::engines::{PARTITIONS, open_partitions};
use quorate_node::DEFAULT_GROUP;
use quorate_node::directory::{Kind, RestoredShard, ShardEntry};
use quorate_raft::Index;

use super::point::{ArchivedReplicas, NewCluster, guest_chains};
use super::{
    Engines, RestoreError, Restored, SCRATCH, TOKEN_MARGIN, clear, fill, not_written, pause,
};
use crate::config::{Beginning, Config, Member, member_id};
use crate::keyspaces::KEYSPACES;
use crate::{files, node_identity};

const ROOT_CHAIN: ChainId = (DEFAULT_GROUP.0, 0);
const APPLIED: &str = "applied";
/// A state is moved here before it is deleted, so that no crash leaves a part of it in its place.
const TRASH: &str = "trash";

/// See the module.
pub(crate) struct StandbyStates {
    engines: Engines,
    partitions: Folders,
    states: SortedMap<ChainId, State>,
    /// No folder of an engine has a higher number.
    last_number: u64,
}

struct State {
    /// The name of the folder within that of all states.
    folder: PathBuf,
    /// None until the first replay of this process, and after a failed one.
    open: Option<OpenState>,
    /// The entry that an open state has reached.
    applied: u64,
}

enum OpenState {
    Engine(AnyEngine),
    Partition(Box<Volume>),
}

impl StandbyStates {
    /// Finds the states in a folder, which it creates if that is missing.
    pub(crate) fn open(dir: &Path) -> Result<Self, RestoreError> {
        clear(&dir.join(TRASH))?;
        fs::create_dir_all(dir).map_err(not_written)?;
        let (partitions, volumes) = open_partitions(dir)?;
        let engines = Engines::in_dir(dir.to_owned());
        let mut found =
            StandbyStates { engines, partitions, states: SortedMap::new(), last_number: 0 };
        for group in volumes.into_keys() {
            found.states.insert((group.0, 0), State::closed(partition_folder(group)));
        }
        for entry in fs::read_dir(dir).map_err(not_written)? {
            let name = entry.map_err(not_written)?.file_name();
            if let Some((id, number)) = name.to_str().and_then(parse_engine_folder) {
                found.states.insert(id, State::closed(name.into()));
                found.last_number = found.last_number.max(number);
            }
        }
        Ok(found)
    }

    pub(crate) fn has(&self, id: ChainId) -> bool {
        self.states.contains_key(&id)
    }

    /// Deletes the states of all other chains, durably.
    pub(crate) fn retain(&mut self, chains: &SortedSet<ChainId>) -> Result<(), RestoreError> {
        let others = Vec::from_iter(self.states.keys().copied().filter(|it| !chains.contains(it)));
        others.into_iter().try_for_each(|id| self.remove(id))
    }

    /// Brings this node's states to a point. Each must be of the same history as its chain, and not beyond the point.
    pub(crate) fn apply(
        &mut self,
        source: &PointSource<'_>,
        config: &Config,
    ) -> Result<(), RestoreError> {
        let replayed =
            self.take_engine(ROOT_CHAIN).and_then(|it| ClusterAtPoint::replay(source, it));
        let cluster = self.unless_damaged(ROOT_CHAIN, replayed)?;
        let outcome = self.apply_shards(&cluster, config);
        self.put_back(ROOT_CHAIN, OpenState::Engine(cluster.root.into_engine()), 0);
        outcome
    }

    /// Makes the data directory of a new cluster from states that have all of a point. They are gone after an error too.
    pub(crate) fn promote(
        mut self,
        source: &PointSource<'_>,
        config: Config,
        (beginning, promotion): (&Beginning, &Promotion),
    ) -> Result<Restored, RestoreError> {
        for state in self.states.values_mut() {
            match state.open.take() {
                Some(OpenState::Engine(engine)) => engine.close()?,
                Some(OpenState::Partition(volume)) => volume.close()?,
                None => {}
            }
        }
        fill(config, beginning, |engines, config| {
            // The states will no longer fit their chains. A later attempt finds none of them, and begins with the bases.
            let scratch = engines.beside(config.data_dir.join(SCRATCH));
            move_durably(&self.engines.dir, &scratch.dir).map_err(not_written)?;
            let mut followed = SortedMap::new();
            for (id, state) in &self.states {
                let folder = scratch.dir.join(&state.folder);
                let is_partition = state.folder.starts_with(PARTITIONS);
                followed
                    .insert(*id, if is_partition { folder } else { folder.join(id.0.to_string()) });
            }
            if let Some(root) = followed.get(&ROOT_CHAIN) {
                fs::rename(root, scratch.path_of(DEFAULT_GROUP)).map_err(not_written)?;
            }
            let cluster = ClusterAtPoint::replay(source, scratch.open(DEFAULT_GROUP)?)?;
            let new = promoted_cluster(&cluster, config, promotion);
            let replicas = ArchivedReplicas { cluster, scratch, followed };
            replicas.write(new, (engines, config), beginning.raised_by, TOKEN_MARGIN)
        })
    }

    fn apply_shards(
        &mut self,
        cluster: &ClusterAtPoint<'_>,
        config: &Config,
    ) -> Result<(), RestoreError> {
        let point = cluster.source.point;
        let new = NewCluster::of(cluster, node_identity::founders(config), true);
        let mut shards = archived_shards(cluster, &new);
        shards.retain(|(group, shard)| {
            holders(config, *group, &shard.entry).iter().any(|it| it.id == config.node)
        });
        // Chains are packed in the order of their groups.
        shards.stable_sort_by_key(|it| it.0);
        let own = shards.iter().map(|it| (it.0.0, 0)).chain([ROOT_CHAIN]);
        self.retain(&own.chain(guest_chains(point).iter().map(|it| it.id())).collect())?;
        for (group, shard) in &shards {
            if let Some(chain) = point.chains.get(&(group.0, 0)).filter(|it| !self.has_reached(it))
            {
                let replayed = self.replay_shard(cluster, *group, shard);
                let state = self.unless_damaged(chain.id(), replayed)?;
                self.put_back(chain.id(), state, chain.state.applied);
            }
        }
        for chain in guest_chains(point) {
            if !self.has_reached(chain) {
                let replayed = self.replay_guest(cluster.source, chain);
                let engine = self.unless_damaged(chain.id(), replayed)?;
                self.put_back(chain.id(), OpenState::Engine(engine), chain.state.applied);
            }
        }
        Ok(())
    }

    fn replay_shard(
        &mut self,
        cluster: &ClusterAtPoint<'_>,
        group: GroupId,
        shard: &RestoredShard,
    ) -> Result<OpenState, EngineError> {
        let id = (group.0, 0);
        if let Some(range) = cluster.directory.ranges().iter().find(|it| it.group() == group) {
            return cluster.follow_range(self.take_engine(id)?, range).map(OpenState::Engine);
        }
        let history = cluster.source.history(id)?;
        if shard.kind != Kind::TOPIC {
            return KEYSPACES
                .replay_shard(self.take_engine(id)?, shard, history)
                .map(OpenState::Engine);
        }
        let state = self.states.entry(id).or_insert_with(|| State::closed(partition_folder(group)));
        let volume = match state.open.take() {
            Some(OpenState::Partition(volume)) => *volume,
            _ => self.partitions.create_now(group)?,
        };
        Ok(OpenState::Partition(Box::new(replay_partition(volume, &shard.entry, history)?)))
    }

    fn replay_guest(
        &mut self,
        source: &PointSource<'_>,
        chain: &Chain,
    ) -> Result<AnyEngine, EngineError> {
        let (id, mut history) = (chain.id(), source.history(chain.id())?);
        if let Some(state) = self.states.get(&id) {
            let text = fs::read_to_string(self.engines.dir.join(&state.folder).join(APPLIED));
            let applied = text.ok().and_then(|it| it.trim().parse().ok());
            let applied =
                applied.filter(|it| (chain.base_index..=chain.state.applied).contains(it));
            history = history.after(Index(applied.ok_or_else(|| EngineError::Corrupt {
                what: format!("the keys of member {:x}", chain.member),
                why: "their replay was interrupted".into(),
            })?));
        }
        let mut engine = self.take_engine(id)?;
        replay_guest(&mut engine, history)?;
        engine.flush();
        while engine.poll().map(|_| engine.size().unflushed_bytes)? > 0 {
            pause();
        }
        let folder = self.engines.dir.join(&self.states[&id].folder);
        files::replace_file(&folder, APPLIED, format!("{}\n", chain.state.applied))
            .map_err(not_written)?;
        Ok(engine)
    }

    fn has_reached(&self, chain: &Chain) -> bool {
        let state = self.states.get(&chain.id());
        state.is_some_and(|it| it.open.is_some() && it.applied == chain.state.applied)
    }

    /// The engine of a chain, which is empty if there was none.
    fn take_engine(&mut self, id: ChainId) -> Result<AnyEngine, EngineError> {
        let state = self.states.get_mut(&id);
        if let Some(OpenState::Engine(engine)) = state.and_then(|it| it.open.take()) {
            return Ok(engine);
        }
        self.last_number += 1;
        let folder = PathBuf::from(format!("{}-{:x}.{}", id.0, id.1, self.last_number));
        let engines = self.engines.beside(self.engines.dir.join(&folder));
        match self.states.get(&id) {
            Some(state) => fs::rename(self.engines.dir.join(&state.folder), &engines.dir),
            None => fs::create_dir(&engines.dir),
        }
        .map_err(not_written)?;
        self.states.insert(id, State::closed(folder));
        engines.open(GroupId(id.0))
    }

    fn put_back(&mut self, id: ChainId, open: OpenState, applied: u64) {
        if let Some(state) = self.states.get_mut(&id) {
            (state.open, state.applied) = (Some(open), applied);
        }
    }

    /// Deletes a state that its replay has found damaged, so that the next replay begins with the base.
    fn unless_damaged<T>(
        &mut self,
        id: ChainId,
        replayed: Result<T, EngineError>,
    ) -> Result<T, RestoreError> {
        if replayed.as_ref().is_err_and(EngineError::is_damage) {
            self.remove(id)?;
        }
        Ok(replayed?)
    }

    fn remove(&mut self, id: ChainId) -> Result<(), RestoreError> {
        let Some(state) = self.states.get_mut(&id) else { return Ok(()) };
        state.open = None;
        let (folder, trash) = (self.engines.dir.join(&state.folder), self.engines.dir.join(TRASH));
        clear(&trash)?;
        if folder.exists() {
            move_durably(&folder, &trash).map_err(not_written)?;
        }
        self.states.remove(&id);
        clear(&trash)
    }
}

impl State {
    fn closed(folder: PathBuf) -> Self {
        State { folder, open: None, applied: 0 }
    }
}

/// The new cluster, with its replicas where the standby has them, and with the archive that it continues.
fn promoted_cluster(
    cluster: &ClusterAtPoint<'_>,
    config: &Config,
    promotion: &Promotion,
) -> NewCluster {
    let mut new =
        NewCluster::of(cluster, node_identity::founders(config), promotion.raised_by.is_none());
    for (group, RestoredShard { entry, .. }) in archived_shards(cluster, &new) {
        if entry.nodes().len() < config.members.len() {
            let nodes = holders(config, group, &entry).iter().map(|it| it.id).collect();
            new.directory.place_restored(entry.group(), &nodes);
        }
    }
    for shard in &mut new.shards {
        if let Some(placed) = new.directory.shard(shard.entry.group()) {
            shard.entry = placed.clone();
        }
    }
    let settings = cluster.directory.catalog().archive.as_deref();
    if let Some((old, timeline)) = settings.zip(promotion.next_timeline) {
        new.directory.version = 1;
        new.directory.catalog_mut().archive = Some(Box::new(ArchiveSettings {
            url: promotion.url.clone(),
            later_timeline: Some(timeline),
            edition: promotion.id,
            since_ms: cluster.source.point.head.end_ms,
            fence: None,
            released_fence: 0,
            ..old.clone()
        }));
    }
    new
}

/// The shards of a new cluster that have a chain, each with its group in the source.
fn archived_shards(
    cluster: &ClusterAtPoint<'_>,
    new: &NewCluster,
) -> Vec<(GroupId, RestoredShard)> {
    let with_group =
        |it: &RestoredShard| Some((GroupId(cluster.states[it.state?].group), it.clone()));
    let ranges = cluster.directory.ranges().iter().zip(new.directory.ranges());
    let ranges = ranges.map(|(old, entry)| {
        (old.group(), RestoredShard { kind: Kind::RANGES, entry: entry.clone(), state: None })
    });
    new.shards.iter().filter_map(with_group).chain(ranges).collect()
}

/// The members that hold a group of the source, by rendezvous hashing. So a new shard moves no other.
///
/// Members of different versions must agree on this. It does not use their ids, which change with the promotion.
fn holders<'a>(config: &'a Config, group: GroupId, shard: &ShardEntry) -> Vec<&'a Member> {
    let mut members = Vec::from_iter(&config.members);
    if shard.nodes().len() < members.len() {
        members.stable_sort_by_key(|member| {
            // The hash alone would order URLs that differ only at their end alike for many groups.
            let hash = member_id(&group.0.to_string(), &member.peer_url).0;
            (hash ^ (hash >> 32)).wrapping_mul(0x9e37_79b9_7f4a_7c15)
        });
        members.truncate(shard.nodes().len());
    }
    members
}

fn partition_folder(group: GroupId) -> PathBuf {
    Path::new(PARTITIONS).join(group.0.to_string())
}

fn parse_engine_folder(name: &str) -> Option<(ChainId, u64)> {
    let (group, rest) = name.split_once('-')?;
    let (member, number) = rest.split_once('.')?;
    Some(((group.parse().ok()?, u64::from_str_radix(member, 16).ok()?), number.parse().ok()?))
}

/// No crash brings the folder back to its old place.
fn move_durably(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    from.parent().map_or(Ok(()), files::sync_dir)
}
