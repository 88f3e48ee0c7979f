//! Gives one restore point to the mirrors of a running node.

use std::sync::Arc;

use quorate_access::AuthCache;
use quorate_archive::{ArchiveError, Chain, ChainId, PointSource};
use quorate_core::{GroupId, SortedMap, SortedSet, StableSort, UnixMillis};
use quorate_duties::standby::{
    CheckMirror, ClosePoint, Fed, Feed, FeedMirror, GetSourceDirectory, OpenPoint,
};
use quorate_duties::{Call, LocalNode};
use quorate_engine::EngineError;
use quorate_node::DEFAULT_GROUP;
use quorate_node::directory::{Directory, Kind, ShardEntry};
use quorate_raft::Index;
use tokio::runtime::Runtime;
use tracing::info;

use super::guests::GuestMirror;
use super::{StandbyError, StandbyFolder};
use crate::config::Config;
use crate::restore::{pause, standby_directory};

/// One step of the event loop applies at most so many entries, and about so many bytes.
const STEP_ENTRIES_MAX: usize = 256;
const STEP_BYTES_MAX: usize = 1 << 20;
/// A larger base is loaded beside its mirror while the node still serves the last point.
const SHORT_BASE_BYTES_MAX: u64 = 4 << 20;

/// A mirror: its data model, which root lacks, and its group.
type MirrorId = (Option<Kind>, GroupId);

pub(super) struct Feeder<'a> {
    config: &'a Config,
    node: &'a LocalNode,
    users: &'a AuthCache,
    runtime: &'a Runtime,
    /// The mirrors that this process has fed, each with the entry that it has durably. A damaged one has none.
    mirrors: SortedMap<GroupId, (Option<Kind>, Option<u64>)>,
    /// The source's directory, and the same at the standby's members.
    directories: (Arc<Directory>, Arc<Directory>),
    guests: GuestMirror,
}

impl<'a> Feeder<'a> {
    pub(super) fn new(
        config: &'a Config,
        node: &'a LocalNode,
        users: &'a AuthCache,
        runtime: &'a Runtime,
    ) -> Self {
        let guests = GuestMirror::new(StandbyFolder::of(&config.data_dir).guests(), node);
        Feeder {
            config,
            node,
            users,
            runtime,
            mirrors: SortedMap::new(),
            directories: Default::default(),
            guests,
        }
    }

    /// Whether the member keeps the data of a chain. It keeps the guests of all old members.
    pub(super) fn has(&self, (group, member): ChainId) -> bool {
        member != 0 || self.mirrors.contains_key(&GroupId(group))
    }

    /// Returns whether a mirror has met damage, and so needs the present point again.
    pub(super) fn find_damage(&mut self) -> Result<bool, StandbyError> {
        let usage = self.runtime.block_on(self.node.disk_usage()).map_err(ArchiveError::Node)?;
        for (group, _) in usage.damage.iter().filter(|it| !it.1.is_repaired) {
            self.mirrors.get_mut(group).into_iter().for_each(|it| it.1 = None);
        }
        Ok(self.mirrors.values().any(|it| it.1.is_none()))
    }

    /// Brings the node to a point, durably. The mirror of an outdated chain begins with its base.
    pub(super) fn apply(
        &mut self,
        source: &PointSource<'_>,
        outdated: &SortedSet<ChainId>,
    ) -> Result<(), StandbyError> {
        let chains = &source.point.chains;
        let loaded = self.load_long_bases(source, outdated)?;
        self.guests.catch_up(source, outdated)?;
        self.call(ClosePoint)?;
        let mut fed = Vec::new();
        let mut bring = |feeder: &Self, id: MirrorId, shard: Option<&ShardEntry>| {
            let Some(chain) = chains.get(&(id.1.0, 0)) else { return Ok(()) };
            let is_outdated = outdated.contains(&chain.id());
            if is_outdated
                || feeder.mirrors.get(&id.1).is_none_or(|it| it.1 != Some(chain.state.applied))
            {
                feeder.bring((id, shard), source, chain, (is_outdated, loaded.contains(&id.1)))?;
                fed.push((id, chain.state.applied));
            }
            Ok::<_, StandbyError>(())
        };
        bring(self, (None, DEFAULT_GROUP), None)?;
        let directory = self.directory()?;
        for (kind, shard) in own_shards(&directory, self.config) {
            bring(self, (Some(kind), shard.group()), Some(shard))?;
        }
        self.load_users()?;
        let time = UnixMillis(source.point.head.start_ms);
        self.guests.publish(self.node, &directory, time);
        self.call(OpenPoint { time, directory: directory.clone() })?;

        let is_own =
            |group: GroupId| directory.shard(group).is_some_and(|it| it.is_at(self.config.node));
        self.mirrors.retain(|group, _| *group == DEFAULT_GROUP || is_own(*group));
        // All flushes begin before the first is awaited.
        fed.iter().try_for_each(|(id, _)| self.try_feed(*id, Feed::Flush).map(drop))?;
        for (id, applied) in fed {
            self.feed(id, &Feed::Flush)?;
            self.mirrors.insert(id.1, (id.0, Some(applied)));
        }
        self.guests.flush()
    }

    /// Returns the mirrors that have their bases beside them now. A damaged mirror's base may be missing from the downloads.
    fn load_long_bases(
        &self,
        source: &PointSource<'_>,
        outdated: &SortedSet<ChainId>,
    ) -> Result<SortedSet<GroupId>, StandbyError> {
        let mut loaded = SortedSet::new();
        for (group, (kind, applied)) in &self.mirrors {
            let Some(chain) = source.point.chains.get(&(group.0, 0)) else { continue };
            let is_long =
                || chain.base.iter().map(|it| it.bytes).sum::<u64>() > SHORT_BASE_BYTES_MAX;
            if applied.is_none() || (outdated.contains(&chain.id()) && is_long()) {
                self.load_base((*kind, *group), source, chain)?;
                loaded.insert(*group);
            }
        }
        Ok(loaded)
    }

    /// Brings one mirror to the end of its chain.
    fn bring(
        &self,
        (id, shard): (MirrorId, Option<&ShardEntry>),
        source: &PointSource<'_>,
        chain: &Chain,
        (is_outdated, has_loaded_base): (bool, bool),
    ) -> Result<(), StandbyError> {
        let position = self.feed(id, &Feed::Position)?.filter(|_| !is_outdated && !has_loaded_base);
        if let Some(at) = position.filter(|it| chain.leads_from(it.0)) {
            match self.replay((id, shard), source, chain, at) {
                // Only a state from before the member's time in the standby has another way.
                Err(error) if at.0 < chain.base_index => {
                    info!(shard = id.1.0, %error, "the standby loads the base of a shard after all");
                }
                outcome => return outcome,
            }
        }
        if !has_loaded_base {
            self.load_base(id, source, chain)?;
        }
        let at = self.feed(id, &Feed::InstallBase)?.filter(|it| it.0 == chain.base_index);
        self.replay((id, shard), source, chain, at.ok_or_else(|| unfit(id.1))?)
    }

    fn load_base(
        &self,
        id: MirrorId,
        source: &PointSource<'_>,
        chain: &Chain,
    ) -> Result<(), StandbyError> {
        self.feed(id, &Feed::BeginBase)?;
        source
            .history(chain.id())?
            .base
            .try_for_each(|it| self.feed(id, &Feed::Chunk(it?)).map(drop))
    }

    fn replay(
        &self,
        (id, shard): (MirrorId, Option<&ShardEntry>),
        source: &PointSource<'_>,
        chain: &Chain,
        mut at: Index,
    ) -> Result<(), StandbyError> {
        let (history, shard) = (source.history(chain.id())?, shard.cloned().map(Box::new));
        while at < history.last_index {
            let piece = (history.entries_after)(at)?;
            let mut rest = &piece[..];
            while !rest.is_empty() {
                let mut bytes = 0;
                let step = rest.iter().take(STEP_ENTRIES_MAX).take_while(|it| {
                    let fits = bytes < STEP_BYTES_MAX;
                    bytes += it.payload.len();
                    fits
                });
                let feed = Feed::Entries { entries: step.cloned().collect(), shard: shard.clone() };
                let reached = self.feed(id, &feed)?.ok_or_else(|| unfit(id.1))?;
                rest = rest.get((reached.0 - at.0) as usize..).unwrap_or_default();
                at = reached;
            }
        }
        let Some((kind, shard)) = id.0.zip(shard) else { return Ok(()) };
        match self.call(CheckMirror { kind, shard })? {
            Fed::At(Some(_)) => Ok(()),
            _ => Err(unfit(id.1).into()),
        }
    }

    /// The APIs check a read's rights again when it has its data. So they get a point's users before any read gets its data.
    fn load_users(&self) -> Result<(), ArchiveError> {
        match self.runtime.block_on(self.users.load()) {
            // Root gives no users before its first point, and the APIs admit no client without them.
            Err(_) if self.users.table().is_none() => Ok(()),
            loaded => loaded.map_err(ArchiveError::Node),
        }
    }

    /// The directory of root's mirror at the standby's members.
    fn directory(&mut self) -> Result<Arc<Directory>, StandbyError> {
        let source = self.call(GetSourceDirectory)?;
        if !Arc::ptr_eq(&source, &self.directories.0) {
            let own = standby_directory(&source, self.config).in_one_loop();
            self.directories = (source, Arc::new(own));
        }
        Ok(self.directories.1.clone())
    }

    /// Repeats a step until the mirror takes it, and returns the mirror's position.
    fn feed(&self, id: MirrorId, feed: &Feed) -> Result<Option<Index>, StandbyError> {
        loop {
            match self.try_feed(id, feed.clone())? {
                Fed::At(position) => return Ok(position),
                Fed::Busy => pause(),
                Fed::Failed(error) => return Err(error.into()),
            }
        }
    }

    fn try_feed(&self, (kind, group): MirrorId, feed: Feed) -> Result<Fed, StandbyError> {
        self.call(FeedMirror { kind, group, feed })
    }

    fn call<C: Call>(&self, call: C) -> Result<C::Reply, StandbyError> {
        Ok(self
            .runtime
            .block_on(async { self.node.call(call).await })
            .map_err(ArchiveError::Node)?)
    }
}

/// This member's shards in the order of their groups, in which their chains are packed.
fn own_shards<'a>(directory: &'a Directory, config: &Config) -> Vec<(Kind, &'a ShardEntry)> {
    let all =
        directory.keyspaces().flat_map(|it| it.shards.iter().map(move |shard| (it.kind, shard)));
    let mut shards = Vec::from_iter(all.filter(|it| it.1.is_at(config.node)));
    shards.stable_sort_by_key(|it| it.1.group());
    shards
}

fn unfit(group: GroupId) -> EngineError {
    let why = "it does not fit the archive, and is loaded again".into();
    EngineError::Corrupt { what: format!("the standby's copy of shard {}", group.0), why }
}
