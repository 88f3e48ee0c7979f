//! The cluster at a restore point of the archive. Root is replayed first, and then any shards, each into a volume of the caller.
//!
//! | data | replayed by |
//! |---|---|
//! | root | [`ClusterAtPoint::replay`] |
//! | a shard of etcd's keyspace | [`ClusterAtPoint::replay_range`] |
//! | all other data | [`replay_shard`](quorate_hosting::KeyspaceList::replay_shard), or a function of [`exports`](crate::exports) |
//!
//! The states are as after a power cut: a transaction may be decided in one shard, and only prepared in another.

use std::sync::Arc;

use quorate_archive::PointSource;
use quorate_core::NodeId;
use quorate_engine::{AnyEngine, EngineError};
use quorate_etcd_keyspace::backup::replay_range;
use quorate_hosting::Config;
use quorate_kv::store::Store;
use quorate_multiraft::ROOT;
use quorate_multiraft::backup::StateInfo;
use quorate_multiraft::directory::{
    ChooseNodes, Directory, Keyspace, Kind, RestoredShard, ShardEntry,
};
use quorate_multiraft::replay::GroupHistory;
use quorate_raft::{self as raft, Membership};
use quorate_redis_eventual::PrefixDirectory;
use quorate_root::restore::replay_root;

use crate::KEYSPACES;

/// Root at a restore point, and the way to its shards.
pub struct ClusterAtPoint<'a> {
    /// The point's data.
    pub source: &'a PointSource<'a>,
    /// Root's store. It has etcd's keys unless the directory has ranges.
    pub root: Store,
    /// Root's directory.
    pub directory: Directory,
    /// The shards that the point has. A [`RestoredShard`] names a place in this list.
    pub states: Vec<StateInfo>,
    config: Arc<quorate_root::Config>,
}

impl<'a> ClusterAtPoint<'a> {
    /// Replays root into a scratch engine, which is empty or has an earlier state of the same log.
    ///
    /// # Errors
    /// If root's chain cannot be read, or the engine cannot be written.
    pub fn replay(source: &'a PointSource<'a>, scratch: AnyEngine) -> Result<Self, EngineError> {
        // The effect of an entry depends on no setting of a node.
        let config = Arc::new(
            Config::new(KEYSPACES, vec![ROOT], raft::Config::new(NodeId(1), Vec::new())).of_root(),
        );
        let root = replay_root(scratch, &config, source.history((ROOT.0, 0))?)?;
        let directory = Directory::read(root.directory()).map_err(|error| {
            EngineError::Corrupt { what: "the archived directory".into(), why: error.to_string() }
        })?;
        let state_of = |shard: &ShardEntry| {
            let mut state = source.point.chains.get(&(shard.group().0, 0))?.state;
            // A chain's description may be from before a split.
            let (first, last) = shard.slots().into_inner();
            (state.description.first_slot, state.description.last_slot) =
                (first.into(), last.into());
            Some(state)
        };
        let states = directory.placed().filter_map(state_of).collect();
        Ok(ClusterAtPoint { source, root, directory, states, config })
    }

    /// Replays one of the directory's ranges into an engine, up to root's revision.
    ///
    /// # Errors
    /// As [`ClusterAtPoint::replay`].
    pub fn replay_range(
        &self,
        engine: AnyEngine,
        shard: &ShardEntry,
    ) -> Result<Store, EngineError> {
        let history = self.source.history((shard.group().0, 0))?;
        replay_range(engine, &self.config, history, shard, &self.root, self.root.revision().0)
    }

    /// As [`ClusterAtPoint::replay_range`], but it keeps the staged writes, as a mirror does. A later point may commit them.
    ///
    /// # Errors
    /// As [`ClusterAtPoint::replay`].
    pub fn follow_range(
        &self,
        engine: AnyEngine,
        shard: &ShardEntry,
    ) -> Result<Store, EngineError> {
        let history = self.source.history((shard.group().0, 0))?;
        replay_range(engine, &self.config, history, shard, &self.root, 0)
    }

    /// The directory and the shards of a new cluster with these members. A feed goes on if the point has its source and its topic
    /// whole. `keeps_history` says whether the new cluster keeps etcd's history, which is the source of some feeds.
    pub fn restored(
        &self,
        members: &Membership,
        keeps_history: bool,
    ) -> (Directory, Vec<RestoredShard>) {
        if self.directory.is_unused() {
            return (Directory::default(), Vec::new());
        }
        let fits_source = self.fits_source(keeps_history);
        let (directory, shards) =
            self.directory.restored_from_point(&self.states, members, &fits_source);
        // The homes of eventual keys are spread over the new members' zones.
        (directory.with_ring_zones(members), shards)
    }

    /// Says of a topic whether its feed goes on in a new cluster.
    pub fn fits_source(&self, keeps_history: bool) -> impl Fn(&Keyspace) -> bool {
        let point = self.source.point;
        let is_whole = move |shard: &ShardEntry| {
            let group = shard.group().0;
            point.chains.contains_key(&(group, 0))
                && point.head.lacking.iter().all(|it| !it.groups.contains(&group))
        };
        let has_slots = self.directory.shards().iter().all(is_whole);
        move |topic: &Keyspace| {
            let has_source = topic
                .live_feed()
                .is_some_and(|it| if it.is_redis { has_slots } else { keeps_history });
            has_source && topic.shards.iter().all(is_whole)
        }
    }

    /// The history of a shard of the new cluster; none if the shard begins empty.
    pub fn history_of(&self, shard: &RestoredShard) -> Option<GroupHistory<'a>> {
        self.source.history((self.states[shard.state?].group, 0)).ok()
    }

    /// One sentence for each keyspace that the operator has left out of the archive.
    pub fn omissions(&self) -> Vec<String> {
        let left_out = &self.source.point.head.left_out;
        let keyspaces = self.directory.keyspaces().filter(|it| left_out.contains(it.kind, it.name));
        let lacks_guests = left_out.contains(Kind::GUEST, "")
            && !self.directory.catalog().guest_members().is_empty();
        let names = keyspaces
            .map(|it| it.name)
            .chain(lacks_guests.then_some("the keyspace outside the shards"));
        names.map(|name| format!("the archive leaves out {name}, so it begins empty")).collect()
    }
}

/// A source's directory [at the members](Directory::at_members) of a standby. Their zones get the homes of eventual keys.
pub fn directory_at(
    source: &Directory,
    members: &Membership,
    choose: ChooseNodes<'_>,
) -> Directory {
    source.at_members(members, choose).with_ring_zones(members)
}
