//! The cut of an RDB file: all Redis shards at one moment, as stores that this node can read.
//!
//! It is the [cut of a backup](crate::freeze), without the other keyspaces. The leaders' views are streams of chunks, also at
//! earlier versions. So while the locks are held, this node forks each of its own replicas that has applied as much as the
//! leader's view. It copies the other shards from their views into engines of its own. After that, the cut needs no other member.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_backup::{
    BackupPart, BackupService, BackupStep, CutPart, ExportShards, MemberView, text,
};
use quorate_core::{GroupId, SortedMap, StableSort, UnixMillis, lock};
use quorate_duties::LocalNode;
use quorate_engine::AnyEngine;
use quorate_members::LocalMember;
use quorate_multiraft::backup::{Exported, Selection, StateInfo};
use quorate_multiraft::directory::Kind;
use quorate_redis::store::snapshot::SnapshotWriter;
use quorate_redis::store::{Fork, Store};
use quorate_redis::{Command, Reply, Slot, SlotRange};
use quorate_root::levels::REDIS_LOCKS;

use crate::{RedisBackup, SlotsClient};

/// For how long writes wait for this node's followers to catch up, and the pause between two checks.
const CATCH_UP_WITHIN: Duration = Duration::from_millis(120);
const CATCH_UP_PAUSE: Duration = Duration::from_millis(2);
/// How many cuts are taken if a view is lost before it is copied.
const CUTS_MAX: u32 = 3;

/// Opens an empty engine for the copy of a shard. It may block.
pub type ScratchEngines = Arc<dyn Fn() -> Result<AnyEngine, String> + Send + Sync>;

/// All Redis shards at one moment. Dropping it may block, because it closes the engines of the copies.
pub struct ExportCut {
    /// The time at which expiry is evaluated, unless a shard's own time was later.
    pub time: UnixMillis,
    /// In the order of their slots. Each slot is in exactly one.
    pub shards: Vec<CutShard>,
}

/// One shard of an [`ExportCut`].
pub struct CutShard {
    /// The shard.
    pub group: GroupId,
    /// Its slots at the cut.
    pub slots: SlotRange,
    /// [`Store::changes`] of this node's replica at the cut; none for a copy.
    pub changes: Option<u64>,
    fork: Mutex<Fork>,
    /// The fork reads the files of one of these.
    _files: (Option<Exported>, Option<Mutex<Store>>),
}

/// The part of a cut that forks this node's replicas. All clones share the result of the last attempt.
#[derive(Clone)]
struct OwnReplicas {
    node: LocalNode,
    forked: Arc<Mutex<ExportCut>>,
}

impl ExportCut {
    /// Takes a cut. Redis writes wait only while the shards are locked.
    ///
    /// # Errors
    /// A sentence for the client, if there is no majority, a shard stays busy, or a shard cannot be copied.
    pub fn take(member: &LocalMember, scratch: ScratchEngines) -> BackupStep<'_, ExportCut> {
        Box::pin(async move {
            let (service, mut cuts) = (BackupService::new(member, Vec::new()), 1);
            loop {
                let (mut cut, views) = Self::fork_own_replicas(&service).await?;
                match cut.copy_others(&member.node, views, &scratch).await {
                    Err(_) if cuts < CUTS_MAX && !member.node.is_disk_full() => cuts += 1,
                    copied => return copied.map(|()| cut),
                }
            }
        })
    }

    fn empty() -> Self {
        ExportCut { time: UnixMillis(0), shards: Vec::new() }
    }

    async fn fork_own_replicas(service: &BackupService) -> Result<(Self, Vec<MemberView>), String> {
        let node = service.node();
        let own = OwnReplicas { node: node.clone(), forked: Arc::new(Mutex::new(Self::empty())) };
        let views = service.cut_slots(REDIS_LOCKS, &[&RedisBackup, &own]).await?;
        let cut = std::mem::replace(&mut *lock(&own.forked), Self::empty());
        Ok((cut, views))
    }

    async fn copy_others(
        &mut self,
        node: &LocalNode,
        mut views: Vec<MemberView>,
        scratch: &ScratchEngines,
    ) -> Result<(), String> {
        views.retain(|view| self.shards.iter().all(|it| it.group.0 != view.info.group));
        for view in views {
            self.shards.push(CutShard::copy(node, &view, scratch.clone(), self.time).await?);
        }
        self.shards.stable_sort_by_key(|shard| shard.slots.first);
        let mut next = Some(Slot::FIRST);
        let follows = |it: &CutShard| {
            std::mem::replace(&mut next, it.slots.last.next()) == Some(it.slots.first)
        };
        if self.shards.iter().all(follows) && next.is_none() {
            return Ok(());
        }
        Err("the shards have changed during the cut".into())
    }
}

impl CutShard {
    /// Answers a read as the shard would have at the cut. It reads from the disk, so don't call it in an event loop.
    ///
    /// # Errors
    /// If the disk could not be read.
    pub fn read(&self, command: &Command) -> Result<Reply, String> {
        lock(&self.fork).read(command).map_err(text)
    }

    /// Lets later reads also find the expired keys and fields that the shard has not removed yet.
    pub fn keep_expired(&self) {
        lock(&self.fork).keep_expired();
    }

    async fn copy(
        node: &LocalNode,
        view: &MemberView,
        scratch: ScratchEngines,
        time: UnixMillis,
    ) -> Result<Self, String> {
        let (group, slots) = (GroupId(view.info.group), slots_of(&view.info)?);
        let begin = move || -> Result<_, String> {
            let mut engine = scratch()?;
            Ok((SnapshotWriter::begin(&mut engine).map_err(text)?, engine))
        };
        let (mut writer, mut engine) = node.run_blocking(begin).await.map_err(text)??;
        while let Some(chunk) = view.read(writer.expects()).await? {
            if node.is_disk_full() {
                return Err(format!(
                    "this node's disk has no room for a copy of shard {}",
                    group.0
                ));
            }
            let add = move || writer.add(&chunk).map(|()| writer);
            writer = node.run_blocking(add).await.map_err(text)?.map_err(text)?;
        }
        let open = move || {
            writer.adopt(&mut engine).map_err(text)?;
            let mut store = Store::open(engine).map_err(text)?;
            let fork = Mutex::new(store.fork(time, true));
            let files = (None, Some(Mutex::new(store)));
            Ok(CutShard { group, slots, changes: None, fork, _files: files })
        };
        node.run_blocking(open).await.map_err(text)?
    }
}

impl BackupPart for OwnReplicas {
    fn prepare<'a>(&self, _: &'a BackupService) -> BackupStep<'a, Option<Box<dyn CutPart>>> {
        Box::pin(std::future::ready(Ok(Some(Box::new(self.clone()) as Box<dyn CutPart>))))
    }
}

impl CutPart for OwnReplicas {
    fn admits(&self, _: &StateInfo) -> bool {
        true
    }

    /// No write is committed between a leader's view and the end of the locks. So a replica that has applied at least as much
    /// as that view has the same keys.
    fn inspect<'a>(&'a self, views: &'a [MemberView]) -> BackupStep<'a> {
        Box::pin(async move {
            let node = &self.node;
            let time = node.held_time().unwrap_or_else(|| node.steady_time());
            let mut cut = ExportCut { time, shards: Vec::new() };
            let deadline = node.uptime() + CATCH_UP_WITHIN;
            // A replica that moves away keeps its files as long as such a view exists.
            let pins = node.call_loops(ExportShards(Selection::All)).await.map_err(text)?;
            let pins = pins.into_iter().flatten().map(|it| (it.info.group, it));
            let mut pins: SortedMap<_, _> = pins.collect();
            for MemberView { info, .. } in views {
                let Some(pin) = pins.remove(&info.group) else { continue };
                cut.shards.extend(self.fork(info, pin, cut.time, deadline).await?);
            }
            *lock(&self.forked) = cut;
            Ok(())
        })
    }
}

impl OwnReplicas {
    /// None if the replica has not caught up with the leader's view by the deadline.
    async fn fork(
        &self,
        leader: &StateInfo,
        pin: Exported,
        time: UnixMillis,
        deadline: Duration,
    ) -> Result<Option<CutShard>, String> {
        let (node, group, slots) = (&self.node, GroupId(leader.group), slots_of(leader)?);
        let applied = leader.applied;
        loop {
            if let Some(fork) = SlotsClient(node).fork_whole(slots, group, applied, time).await {
                let (changes, fork) = (Some(fork.changes()), Mutex::new(fork));
                return Ok(Some(CutShard {
                    group,
                    slots,
                    changes,
                    fork,
                    _files: (Some(pin), None),
                }));
            }
            if node.uptime() >= deadline {
                return Ok(None);
            }
            node.sleep(CATCH_UP_PAUSE).await;
        }
    }
}

fn slots_of(state: &StateInfo) -> Result<SlotRange, String> {
    let slot = |number: u32| Slot::new(number.try_into().ok()?);
    let ends = slot(state.description.first_slot).zip(slot(state.description.last_slot));
    ends.and_then(|(first, last)| SlotRange::new(first, last))
        .filter(|_| state.kind == u32::from(Kind::SLOTS.0))
        .ok_or_else(|| format!("the view of shard {} names no slots", state.group))
}
