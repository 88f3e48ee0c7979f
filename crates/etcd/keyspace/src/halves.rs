//! Splits a large shard without stopping it for the time of the copy.
//!
//! 1. The directory *plans* the split, and names the groups of the halves. The shard goes on serving.
//! 2. Each node copies the halves from its replica in the background, and then keeps them up to date in short steps. It says in
//!    the directory that it is *ready*. From level 21 on, the copies share the replica's files.
//! 3. Root's leader makes the split when all nodes are ready, or a majority has been for a while.
//! 4. Once the parent has applied its last commit, each node adds the last records and the marker, and flushes only those.
//!
//! The copies are only a shortcut to the first states of `replicas.rs`, and have the same records. Until its marker is durable, a
//! copy is no state. So a node may drop its copies at any time, as a crash does: it then copies again, before or after the split.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;
use std::time::Duration;

use quorate_core::{GroupId, SortedMap};
use quorate_engine::{AnyEngine, Engine, EngineError};
use quorate_kv::request::{KeyRange, RangeEnd, Revision};
use quorate_kv::store::{Allowance, FollowingPart, PreparedPart, applied_in};
use quorate_multiraft::directory::{Directory, Halves, ShardEntry};
use quorate_multiraft::{Context, FIRST_INDEX, Fill, Host, TypedShards, first_marker};
use quorate_raft::Membership;
use quorate_root::Root;
use quorate_root::levels::SHARED_TABLES;

use crate::background::Job;
use crate::{KeyMap, RangeShard, RangeState, Ranges, splits};

/// How much one step copies.
const STEP: Allowance = Allowance { keys: 512, bytes: 1 << 20 };
/// The copies are flushed once in so many ticks, so that the last flush is short.
const FLUSH_TICKS: u64 = 3;

/// The planned splits, as one node takes part in them.
#[derive(Default)]
pub(crate) struct Splits {
    /// By the parent.
    copies: SortedMap<GroupId, Copies>,
    /// On root's leader: since when a majority of a shard's nodes is ready.
    majority_since: SortedMap<GroupId, Duration>,
}

/// The copies of one replica.
struct Copies {
    /// Those whose replicas have not started. There are none if they have fallen too far behind.
    halves: SortedMap<GroupId, Half>,
    /// How many snapshots the parent had installed when they began.
    adoptions: u64,
    /// Whether they have been up to date once.
    is_ready: bool,
}

enum Half {
    /// The flag is set when this part is in the volume. The volume of an earlier attempt has another part.
    Copying(PreparedPart, KeyRange, Arc<AtomicBool>),
    Following(FollowingPart),
    /// It has its marker, and is being flushed.
    Complete(FollowingPart),
}

impl Copies {
    /// None while the parent cannot be copied.
    fn begin(parent: &mut RangeShard, keys: KeyRange, planned: &Halves) -> Option<Self> {
        let lower = KeyRange { start: keys.start, end: RangeEnd::Before(planned.at.clone()) };
        let upper = KeyRange { start: planned.at.clone(), end: keys.end };
        let half = |(group, keys): (GroupId, KeyRange)| {
            let part = parent.state.store.prepare_part(keys.clone())?;
            Some((group, Half::Copying(part, keys, Arc::default())))
        };
        let halves =
            planned.groups().into_iter().zip([lower, upper]).map(half).collect::<Option<_>>()?;
        parent.state.store.set_followed(true);
        Some(Copies { halves, adoptions: parent.state.adoptions, is_ready: false })
    }

    /// Whether they still follow this replica.
    fn are_of(&self, parent: &RangeShard) -> bool {
        has_state(parent) && parent.state.adoptions == self.adoptions
    }

    /// Takes the volumes that are filled, and flushes.
    fn tick(
        &mut self,
        shards: &mut TypedShards<RangeState>,
        host: &Host,
    ) -> Result<(), EngineError> {
        for (group, half) in &mut self.halves {
            match half {
                Half::Copying(part, keys, is_copied) => {
                    let fill = fill(part.clone(), may_share(host), is_copied.clone());
                    if let Poll::Ready(engine) = shards.create_volume(*group, fill, host)?
                        && is_copied.load(Ordering::Acquire)
                    {
                        *half = Half::Following(FollowingPart::open(engine, keys.clone())?);
                    }
                }
                Half::Following(part) if shards.ticks().is_multiple_of(FLUSH_TICKS) => {
                    part.engine.flush()
                }
                Half::Following(_) | Half::Complete(_) => {}
            }
        }
        Ok(())
    }

    /// Takes a step. Returns whether the copies are up to date; none if no step can bring them closer.
    fn update(&mut self, parent: &mut RangeShard) -> Result<Option<bool>, EngineError> {
        if !self.are_of(parent) || !parent.state.store.is_followed() {
            return Ok(None);
        }
        let mut parts = Vec::new();
        for half in self.halves.values_mut() {
            match half {
                Half::Copying(..) => return Ok(None),
                Half::Following(part) => parts.push(part),
                Half::Complete(_) => {}
            }
        }
        let has_all = parent.state.store.update_parts(&mut parts, STEP)?;
        for part in parts {
            part.engine.poll()?;
        }
        self.is_ready |= has_all;
        Ok(Some(has_all))
    }

    /// Step 4 for one half. Returns its engine once that is durable.
    fn complete(
        &mut self,
        group: GroupId,
        members: &Arc<Membership>,
        parent: &mut RangeShard,
    ) -> Result<Option<AnyEngine>, EngineError> {
        let has_all =
            !parent.state.store.has_unwritten_deletions() && self.update(parent)? == Some(true);
        let half = match self.halves.remove(&group) {
            Some(Half::Following(mut part)) if has_all => {
                parent.state.store.complete_part(&mut part, &first_marker(members.clone()));
                Half::Complete(part)
            }
            Some(Half::Complete(mut part)) => match part.engine.poll()? >= part.written {
                true => return Ok(Some(part.engine)),
                false => Half::Complete(part),
            },
            Some(half) => half,
            None => return Ok(None),
        };
        self.halves.insert(group, half);
        Ok(None)
    }
}

impl Ranges {
    /// The next directory, if this event loop has something to tell root.
    pub fn due_directory(&self, host: &Host) -> Option<Directory> {
        let mut ready = self.splits.copies.iter().filter(|(_, copies)| copies.is_ready);
        let me = self.config.raft.me;
        let next = ready.find_map(|(group, _)| host.directory().with_ready_halves(*group, me));
        next.or_else(|| self.shards.due_directory(host))
    }

    /// Step 2, at a tick.
    pub(crate) fn copy_halves(&mut self, cx: &mut Context<'_>) {
        let (directory, me) = (cx.host.directory().clone(), self.config.raft.me);
        // After a restart, the directory may still plan a split of which one half runs. That half would never be copied, and
        // the other would wait for it.
        let is_current = !self.shards.is_behind(cx.host);
        let is_planned = |it: &&ShardEntry| is_current && it.halves().is_some() && it.is_at(me);
        for shard in directory.ranges().iter().filter(is_planned) {
            let group = shard.group();
            if !self.splits.copies.contains_key(&group)
                && let Some(parent) = self.shards.get_mut(group).filter(|it| has_state(it))
                && let Some((keys, planned)) = directory.keys_of(group).zip(shard.halves())
            {
                self.splits
                    .copies
                    .extend(Copies::begin(parent, keys, planned).map(|it| (group, it)));
            }
        }
        for (group, mut copies) in std::mem::take(&mut self.splits.copies) {
            let is_wanted = |half: &GroupId| {
                directory
                    .ranges()
                    .iter()
                    .any(|it| it.is_at(me) && it.groups().any(|group| group == *half))
            };
            for (half, copy) in copies.halves.extract_if(.., |half, _| !is_wanted(half)) {
                if let Half::Following(part) | Half::Complete(part) = copy {
                    self.shards.remove_volume(half, part.engine);
                }
            }
            let parent = self.shards.get(group).filter(|parent| copies.are_of(parent));
            let is_followed = parent.map(|parent| parent.state.store.is_followed());
            if is_followed == Some(false) && directory.keys_of(group).is_some() {
                // The writes outrun the copies, so only a split that stops them can end.
                copies.halves.clear();
                copies.is_ready = true;
                self.splits.copies.insert(group, copies);
            } else if is_followed == Some(true)
                && !copies.halves.is_empty()
                && copies.tick(&mut self.shards, cx.host).is_ok()
            {
                self.splits.copies.insert(group, copies);
                cx.arm_collect();
            } else {
                self.drop_copies(group);
            }
        }
        if !self.config.mutants().has("keeps_cancelled_halves") {
            self.shards.remove_unwanted_volumes(cx.host);
        }
    }

    /// Takes a step in bringing each copy up to date.
    pub(crate) fn update_halves(&mut self, cx: &mut Context<'_>) {
        let mut failed = Vec::new();
        for (group, copies) in &mut self.splits.copies {
            match self.shards.get_mut(*group).map_or(Ok(None), |parent| copies.update(parent)) {
                Ok(Some(false)) => cx.arm_collect(),
                Ok(_) => {}
                Err(_) => failed.push(*group),
            }
        }
        failed.into_iter().for_each(|group| self.drop_copies(group));
    }

    /// Step 3, at a tick.
    pub(crate) fn complete_splits(&mut self, root: &Root, directory: &Directory) {
        let (now, since) = (self.now(), std::mem::take(&mut self.splits.majority_since));
        for shard in directory.ranges().iter().filter(|_| root.raft().is_leader()) {
            let (group, Some(halves)) = (shard.group(), shard.halves()) else { continue };
            let late = || shard.nodes().filter(|node| !halves.is_ready_at(*node));
            if 2 * late().count() >= shard.nodes().len() {
                continue;
            }
            let since = since.get(&group).copied().unwrap_or(now);
            self.splits.majority_since.insert(group, since);
            if late().all(|node| directory.is_unavailable(node))
                || now >= since + self.config.placement.down_after
            {
                self.start_job(root, Job::Split(group), async move |task| {
                    splits::change_directory(&task, |view| {
                        Ok(view
                            .directory
                            .complete_range_split(group, &view.members)?
                            .with_origins())
                    })
                    .await
                });
            }
        }
    }

    /// Step 4, for a replica that is wanted. `last` is the last commit of its parent. Returns false if the replica must be
    /// created in another way.
    pub(crate) fn begin_from_half(
        &mut self,
        group: GroupId,
        initial_members: Option<&Arc<Membership>>,
        last: Option<Revision>,
        cx: &mut Context<'_>,
    ) -> bool {
        let mut copies = self.splits.copies.iter_mut();
        let Some((&of, copies)) = copies.find(|(_, it)| it.halves.contains_key(&group)) else {
            return false;
        };
        let is_child = cx.host.directory().shard(group).and_then(ShardEntry::parent) == Some(of);
        let parent =
            self.shards.get_mut(of).filter(|it| copies.are_of(it) && it.state.store.is_followed());
        let (true, Some(members), Some(parent)) = (is_child, initial_members, parent) else {
            copies.halves.remove(&group);
            return false;
        };
        if last.is_none_or(|last| parent.state.store.revision() < last) {
            return true;
        }
        match copies.complete(group, members, parent) {
            // After an error the next tick asks again.
            Ok(Some(engine)) => drop(self.shards.create_from(group, engine, cx)),
            Ok(None) => {}
            Err(_) => self.drop_copies(of),
        }
        true
    }

    fn drop_copies(&mut self, parent: GroupId) {
        self.splits.copies.remove(&parent);
        if let Some(parent) = self.shards.get_mut(parent) {
            parent.state.store.set_followed(false);
        }
    }
}

/// Whether a replica has a state that can be copied.
pub(crate) fn has_state(replica: &RangeShard) -> bool {
    replica.applied() >= FIRST_INDEX && replica.why_unusable().is_none()
}

/// Whether the halves of a split share the files of their parent.
pub(crate) fn may_share(host: &Host) -> bool {
    host.root().level >= SHARED_TABLES.0
}

fn fill(part: PreparedPart, shares: bool, is_copied: Arc<AtomicBool>) -> Fill<AnyEngine> {
    Box::new(move |mut engine| {
        if applied_in(&engine)?.is_none() {
            let fill = if shares { PreparedPart::share_with } else { PreparedPart::copy_into };
            fill(part, &mut engine, &[])?;
            is_copied.store(true, Ordering::Release);
        }
        Ok(engine)
    })
}
