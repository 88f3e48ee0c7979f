//! Splitting a shard: its upper slots become a shard of their own.
//!
//! 1. Root plans the split: the directory names the slot to split at, and the group of the new shard.
//! 2. The shard's leader proposes the split to its own log. That entry decides. When it is applied, the store gives the upper
//!    slots up, and each replica has them put into an engine in the background, as the first state of the new shard.
//! 3. The leader has root complete the directory.
//!
//! The entry is proposed only while no transaction holds a lock in the shard, and all its replicas vote. If one of them is gone
//! for good, the balancer replaces it first.
//!
//! Every step can be done again. A node that missed the entry, since it was sent a later state of the old shard, begins with
//! an empty replica of the new one, and is sent its state too.
//!
//! *The copy* shares the old shard's files from level 21 on, so only what is not flushed is written. Commands for the upper slots
//! wait for that, so the replicas of a large shard flush before the entry is proposed. Below that level, and into a replica that
//! runs already, the records are copied one by one.
//!
//! *Durability.* The copy is durable before the old shard's store is durable without these slots: until then, a restart applies
//! the entry again. If there is no room for the copy, the old store is not made durable until there is.
//!
//! *Two loops.* The new shard may belong to another event loop. That loop then makes the copy, and the old shard waits for it as
//! usual. A split that takes all slots moves a shard to another loop. The old shard is then frozen, as in a merge (`merge.rs`).
//!
//! *Cancellation* is another entry of the shard's log. The first of the two entries counts.

use std::any::Any;
use std::ops::RangeInclusive;
use std::sync::{Arc, OnceLock};

use bytes::{BufMut, Bytes};
use prost::Message as _;
use quorate_core::{GroupId, NodeId};
use quorate_engine::{AnyEngine, EngineError, Size};
use quorate_multiraft::directory::{Directory, InitialMember, ShardEntry, membership_of};
use quorate_multiraft::router::{Origin, Replies};
use quorate_multiraft::wire::decode_snapshot;
use quorate_multiraft::{Context, EventLoop, FIRST_INDEX, Fill, Host, first_marker};
use quorate_raft::{Index, Membership, Raft, Standing};
use quorate_redis::store::snapshot::{SnapshotError, SnapshotReader, SnapshotWriter};
use quorate_redis::store::{SharedSlots, applied_in};
use quorate_redis::{Slot, SlotRange, Store};

use crate::levels::store_level;
use crate::machine::SPLIT;
use crate::requests::Purpose;
use crate::{SlotShard, SlotState, Slots};

/// The size of the chunks in which a first state is put into its engine.
const CHUNK_BYTES: usize = 1 << 20;

/// What the entry says.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Split {
    /// The first slot of the new shard.
    #[prost(uint32, tag = "1")]
    at: u32,
    /// Its group.
    #[prost(uint32, tag = "2")]
    group: u32,
    /// Its first members: the voters of the old shard.
    #[prost(message, repeated, tag = "3")]
    members: Vec<InitialMember>,
    /// Its [data loop](ShardEntry::given_loop). Since level 21.
    #[prost(uint32, optional, tag = "4")]
    data_loop: Option<u32>,
}

/// How many chunks are written at one tick into a replica that runs already. The node's other work goes on between two ticks.
const CHUNKS_AT_ONCE: usize = 8;

/// A shard is split when it has at most this much to flush, because the new shard writes its part of that first.
const UNFLUSHED_BYTES_MAX: u64 = 4 << 20;
/// For how many ticks a large shard flushes before its split. The least is for the followers, whose state the leader cannot see.
const FLUSH_TICKS: RangeInclusive<u32> = 5..=50;

/// A shard that was split off, and is yet to begin here.
pub(crate) struct Child {
    pub(crate) group: GroupId,
    state: SnapshotReader,
    /// The same state, if the new shard may share the old one's files.
    shared: Option<SharedSlots>,
    copy: Option<PartialCopy>,
    /// The old shard, if that is in another loop.
    parent: Option<GroupId>,
    /// What decides about its event loop.
    first_slot: Slot,
    data_loop: Option<u32>,
    /// Shared by two loops if one has handed the child to the other. It is set once the copy is no longer needed.
    handed_over: Option<Arc<OnceLock<()>>>,
}

/// The part of a new shard's first state that is copied already, beside the store of its empty replica.
struct PartialCopy {
    writer: SnapshotWriter,
    state: SnapshotReader,
}

impl Child {
    /// Has another loop copy the first state. Returns whether the copy is no longer needed.
    fn is_copied_in(&mut self, home: EventLoop, parent: GroupId, host: &mut Host) -> bool {
        if let Some(done) = &self.handed_over {
            return done.get().is_some();
        }
        let done = Some(Arc::default());
        let (state, shared) = (self.state.clone(), self.shared.clone());
        let twin = Child {
            state,
            shared,
            parent: Some(parent),
            copy: None,
            handed_over: done.clone(),
            ..*self
        };
        if host.hand_to(home, Box::new(twin)) {
            self.handed_over = done;
        }
        false
    }
}

impl Split {
    fn entry(&self) -> Bytes {
        let mut entry = vec![SPLIT];
        entry.put_slice(&self.encode_to_vec());
        entry.into()
    }

    /// Gives the upper slots up, and keeps a copy of them for the new shard. An entry that doesn't fit any more does nothing:
    /// every replica finds the same.
    pub(crate) fn apply(
        &self,
        shard: &mut SlotState,
        raft: &Raft,
        index: Index,
    ) -> Result<(), EngineError> {
        let Some(members) = raft.snapshot_at(index).map(|snapshot| snapshot.membership) else {
            unreachable!("an entry was compacted before it was applied");
        };
        let parts = parts(&shard.store, self.at, self.group).filter(|_| self.is_of(&members));
        let Some((lower, upper)) = parts else { return Ok(()) };
        shard.commit_before(index, raft);
        let marker = first_marker(Arc::new(membership_of(&self.members)));
        let shared =
            shard.store.may_share().then(|| shard.store.share(upper, (self.group, &marker)));
        let state = shard.store.copy(&[upper], (self.group, &marker), CHUNK_BYTES)?;
        let keeps_slots = shard.mutants.has("keeps_slots_after_split");
        match (lower.filter(|_| !keeps_slots), &shared) {
            (Some(lower), Some(_)) => shard.store.keep_only(lower)?,
            (Some(lower), None) => shard.store.own(&[lower])?,
            (None, _) => {}
        }
        // With its id and all its slots, a split counts as cancelled.
        if !keeps_slots {
            shard.store.note_split_id(self.group, lower.is_none());
        }
        shard.children.push(Child {
            group: GroupId(self.group),
            state,
            shared,
            copy: None,
            parent: None,
            first_slot: upper.first,
            data_loop: self.data_loop,
            handed_over: None,
        });
        Ok(())
    }

    /// As [`Split::apply`], without a copy, in the store of a shard that is recovered with these slots. Returns whether the log
    /// goes on for them.
    pub(crate) fn replay(
        &self,
        store: &mut Store,
        members: &Membership,
        slots: SlotRange,
    ) -> Result<bool, EngineError> {
        match parts(store, self.at, self.group).filter(|_| self.is_of(members)) {
            Some((Some(lower), _)) if lower.contains(slots.last) => {
                store.own(&[lower])?;
                store.note_split_id(self.group, false);
                Ok(true)
            }
            parts => Ok(parts.is_none()),
        }
    }

    /// Whether the new shard would have the same voters as the old one has now.
    fn is_of(&self, membership: &Membership) -> bool {
        let named: Vec<NodeId> = self.members.iter().map(|member| NodeId(member.node)).collect();
        is_settled(membership) && membership.members.keys().copied().eq(named)
    }
}

/// Whether all members vote, and no change of members is in flight.
pub(crate) fn is_settled(membership: &Membership) -> bool {
    let mut members = membership.members.values();
    !membership.is_joint() && members.all(|member| member.standing == Standing::Voter)
}

/// The slots of a store below a slot, and those from there on. None if the split with this id has happened, or was cancelled.
fn parts(store: &Store, at: u32, id: u32) -> Option<(Option<SlotRange>, SlotRange)> {
    let at = Slot::new(u16::try_from(at).ok()?).filter(|_| !store.has_ended(id))?;
    let range = store.slots().iter().find(|range| range.contains(at))?;
    let below = at.number().checked_sub(1).and_then(Slot::new);
    let lower = below.and_then(|below| SlotRange::new(range.first, below));
    (lower.is_some() || store.may_share()).then_some((lower, SlotRange::new(at, range.last)?))
}

/// Whether a store has made the split that is planned for its shard.
pub(crate) fn is_split(store: &Store, shard: &ShardEntry) -> bool {
    let last_slot = store.slots().last().map(|it| u32::from(it.last.number()));
    store.is_replaced() || last_slot.is_some_and(|last| shard.is_split_in(last, store.last_merge()))
}

/// Whether the new shard of a split would have little to write, or further flushes are unlikely to help.
fn has_flushed(shard: &SlotState) -> bool {
    let (Size { disk_bytes, unflushed_bytes, .. }, ticks) =
        (shard.store.size(), shard.ticks_before_split);
    !shard.store.may_share()
        || disk_bytes + unflushed_bytes <= UNFLUSHED_BYTES_MAX
        || (ticks >= *FLUSH_TICKS.start() && unflushed_bytes <= UNFLUSHED_BYTES_MAX)
        || ticks >= *FLUSH_TICKS.end()
}

impl Slots {
    /// Keeps the unflushed part of a replica small while its split is due. To be called at each of its ticks.
    pub(crate) fn flush_before_split(&mut self, group: GroupId, host: &Host) {
        let Some(replica) = self.shards.get_mut(group) else { return };
        let plan =
            host.directory().shard(group).filter(|it| !it.is_moving()).and_then(|it| it.plan());
        let is_due = plan
            .is_some_and(|plan| parts(&replica.state.store, plan.at, plan.group).is_some())
            && is_settled(replica.raft().membership());
        let ticks = if is_due { replica.state.ticks_before_split.saturating_add(1) } else { 0 };
        replica.state.ticks_before_split = ticks;
        // A replica with children must not flush.
        let may_flush = replica.state.children.is_empty() && replica.failure().is_none();
        if (1..=2 * FLUSH_TICKS.end()).contains(&ticks)
            && may_flush
            && replica.state.store.may_share()
        {
            if replica.state.store.size().fresh_bytes >= UNFLUSHED_BYTES_MAX / 2 {
                replica.flush();
            }
            replica.state.store.engine_mut().hurry_flush();
        }
    }

    /// Proposes the split that root has planned for a shard, if its leader is here. Returns whether there is such a plan, and
    /// the shard was not split yet.
    pub(crate) fn propose_split(&mut self, group: GroupId, cx: &mut Context<'_>) -> bool {
        let leader = self.shards.get(group).filter(|replica| replica.raft().is_leader());
        let Some(replica) = leader else { return false };
        let Some(shard) = cx.host.directory().shard(group) else { return false };
        let Some(plan) = shard.plan().filter(|it| !it.is_cancelled) else { return false };
        let takes_all = plan.at == u32::from(*shard.slots().start());
        if takes_all && !replica.state.store.may_share() {
            self.raise_store(group, store_level(cx.host), true, cx);
            return true;
        }
        if parts(&replica.state.store, plan.at, plan.group).is_none() {
            return false;
        }
        let membership = replica.raft().membership();
        let is_changing = !Arc::ptr_eq(membership, replica.raft().committed_membership());
        if is_changing
            || shard.is_moving()
            || !is_settled(membership)
            || !has_flushed(&replica.state)
            || replica.state.split.is_some_and(|id| self.is_in_flight(id))
        {
            return true;
        }
        let incarnation_of =
            |node| cx.host.root().members.get(node).map_or(0, |member| member.incarnation);
        let members = membership.members.keys();
        let members =
            members.map(|node| InitialMember { node: node.0, incarnation: incarnation_of(*node) });
        let split = Split {
            at: plan.at,
            group: plan.group,
            members: members.collect(),
            data_loop: plan.data_loop,
        };
        if !self.quiesce(group) {
            return true;
        }
        let id = self.shards.accept(group, Origin::Own(Purpose::Split));
        if let Some(replica) = self.shards.get_mut(group) {
            (replica.state.split, replica.state.freeze) = (Some(id), takes_all.then_some(id));
        }
        self.propose(group, id, split.entry(), Replies::Applied, cx);
        true
    }

    /// The next directory, if a shard whose leader is here has made or cancelled its split, and root does not know it yet.
    pub(crate) fn ended_split(&self, host: &Host) -> Option<Directory> {
        let directory = host.directory();
        directory.planned().find_map(|group| {
            let leads = |it: &&SlotShard| {
                it.raft().is_leader() && it.has_caught_up() && it.applied() >= FIRST_INDEX
            };
            let store = &self.shards.get(group).filter(leads)?.state.store;
            let shard = directory.shard(group)?;
            let plan = shard.plan()?;
            if !is_split(store, shard) {
                return store.has_ended(plan.group).then(|| directory.drop_split(group));
            }
            // No listener reaches a replaced shard once the directory has the new one.
            let is_over = !store.is_replaced() || self.has_told_listeners(group, host);
            is_over.then(|| directory.complete_split(group))
        })
    }

    /// Creates a replica that the directory wants, unless a split is about to.
    pub(crate) fn create(
        &mut self,
        group: GroupId,
        initial_members: Option<Arc<Membership>>,
        cx: &mut Context<'_>,
    ) {
        let parents = self.parents.iter().filter_map(|parent| self.shards.get(*parent));
        if parents
            .flat_map(|it| &it.state.children)
            .chain(&self.adopted)
            .any(|child| child.group == group)
        {
            return;
        }
        let slots = cx
            .host
            .directory()
            .shard(group)
            .and_then(|it| Some(slot_range(it.bootstrap()?.slots())));
        let fill = slots.zip(initial_members).map(|(slots, members)| -> Fill<AnyEngine> {
            Box::new(move |engine| bootstrap(engine, slots, members))
        });
        // After an error the next tick asks again.
        self.shards.create(group, fill, cx).ok();
    }

    /// Takes a shard that another loop has split off. The next tick begins to copy it. Any other message is returned.
    pub fn adopt_child(&mut self, message: Box<dyn Any + Send>) -> Option<Box<dyn Any + Send>> {
        message.downcast::<Child>().map(|child| self.adopted.extend([*child])).err()
    }

    /// Goes on creating the replicas of shards that were split off here.
    ///
    /// Filling a replica that runs already holds up the event loop. So only one is filled, and only with `may_fill`.
    pub fn create_children(&mut self, mut may_fill: bool, cx: &mut Context<'_>) {
        // A replica needs the node's incarnation in root.
        if cx.host.members_version() > 0 {
            for mut child in std::mem::take(&mut self.adopted) {
                child.parent.into_iter().for_each(|it| self.shards.await_half(child.group, it, cx));
                if !self.is_copied(&mut child, &mut may_fill, cx) {
                    self.adopted.push(child);
                } else if let Some(done) = child.handed_over {
                    done.get_or_init(|| ());
                }
            }
        }
        for parent in std::mem::take(&mut self.parents) {
            let Some(replica) = self.shards.get_mut(parent) else { continue };
            let mut children = std::mem::take(&mut replica.state.children);
            children.retain_mut(|child| {
                let (directory, slot) = (cx.host.directory(), child.first_slot.number());
                match cx.host.layout().map(|it| it.of_first_slot(directory, slot, child.data_loop))
                {
                    Some(home) if home != self.config.event_loop => {
                        !child.is_copied_in(home, parent, cx.host)
                    }
                    _ => {
                        self.shards.await_half(child.group, parent, cx);
                        !self.is_copied(child, &mut may_fill, cx)
                    }
                }
            });
            let Some(replica) = self.shards.get_mut(parent) else { continue };
            if children.is_empty() {
                // The slots that it gave up keep their space until a flush, which a quiet shard would never begin.
                replica.state.store.flush();
            } else {
                replica.state.children = children;
                replica.state.store.postpone_flush();
                self.parents.insert(parent);
            }
        }
    }

    /// If the old shard's files are damaged, the new one gets its state from its leader. Other errors are retried.
    fn is_copied(&mut self, child: &mut Child, may_fill: &mut bool, cx: &mut Context<'_>) -> bool {
        self.create_child(child, may_fill, cx).unwrap_or_else(|error| error.is_damage())
    }

    /// Has the first state of a new shard copied. Returns whether the copy is no longer needed.
    fn create_child(
        &mut self,
        child: &mut Child,
        may_fill: &mut bool,
        cx: &mut Context<'_>,
    ) -> Result<bool, EngineError> {
        // A replica that has lost a later state cannot use the first one if its log begins behind that.
        let has_state = |replica: &SlotShard| {
            replica.applied() >= FIRST_INDEX || replica.raft().log().base().index > FIRST_INDEX
        };
        match self.shards.get(child.group) {
            // The entry is applied again, and the new shard's replica has left since.
            None if self.shards.has_tombstone(child.group) => Ok(true),
            // The same, and the new shard has merged. Its tombstone is gone then, and only a current directory tells.
            None if cx.host.directory().was_dropped(child.group) => Ok(true),
            None if self.shards.is_behind(cx.host) => Ok(false),
            None => {
                let (mut state, shared) = (child.state.clone(), child.shared.clone());
                let copy = move |mut engine: AnyEngine| match (applied_in(&engine)?, shared) {
                    (Some(_), _) => Ok(engine),
                    (None, Some(shared)) => shared.fill(&mut engine).map(|()| engine),
                    (None, None) => fill(engine, &mut state),
                };
                self.shards.create(child.group, Some(Box::new(copy)), cx)?;
                let new = self.shards.get_mut(child.group).filter(|it| it.applied() == FIRST_INDEX);
                if let Some((new, shared)) = new.zip(child.shared.as_ref()) {
                    shared.pass_deadlines_to(&mut new.state.store);
                }
                Ok(self.shards.get(child.group).is_some_and(has_state))
            }
            // The entry was applied before, or the leader of the new shard was faster.
            Some(replica)
                if has_state(replica) && !self.config.mutants().has("begins_a_child_again") =>
            {
                Ok(true)
            }
            Some(_) if std::mem::take(may_fill) => self.fill_replica(child, cx),
            Some(_) => Ok(false),
        }
    }

    /// Copies some of the first state into a replica that the directory had begin here, empty, before the entry was applied.
    /// Returns whether the replica has all of it.
    fn fill_replica(
        &mut self,
        child: &mut Child,
        cx: &mut Context<'_>,
    ) -> Result<bool, EngineError> {
        let group = child.group;
        let Some(replica) = self.shards.get_mut(group) else { return Ok(false) };
        let mut copy = match child.copy.take() {
            Some(copy) => copy,
            None => {
                let writer = replica.state.store.import().map_err(not_begun)?;
                PartialCopy { writer, state: child.state.clone() }
            }
        };
        for _ in 0..CHUNKS_AT_ONCE {
            let Some(chunk) = copy.state.read()? else {
                replica.state.store.adopt(copy.writer).map_err(not_begun)?;
                let applied = Bytes::copy_from_slice(replica.state.store.applied());
                let first = decode_snapshot(applied).expect("it was written by this node");
                self.shards.with(group, cx, |replica, cx| replica.installed(first, cx));
                return Ok(true);
            };
            copy.writer.add(&chunk).map_err(not_begun)?;
        }
        child.copy = Some(copy);
        Ok(false)
    }
}

/// Slots by the numbers in the directory, which has checked them.
pub(crate) fn slot_range(slots: RangeInclusive<u16>) -> SlotRange {
    let ends = Slot::new(*slots.start()).zip(Slot::new(*slots.end()));
    ends.and_then(|(first, last)| SlotRange::new(first, last)).unwrap_or(SlotRange::ALL)
}

/// Puts the first state of an empty shard into its engine, durably.
fn bootstrap(
    engine: AnyEngine,
    slots: SlotRange,
    members: Arc<Membership>,
) -> Result<AnyEngine, EngineError> {
    let mut first = Store::open(AnyEngine::in_memory())?;
    first.own(&[slots])?;
    first.commit_with(&first_marker(members));
    fill(engine, &mut first.snapshot(CHUNK_BYTES)?)
}

/// Puts a state into an engine, durably.
fn fill(engine: AnyEngine, state: &mut SnapshotReader) -> Result<AnyEngine, EngineError> {
    let (mut store, _) = Store::open_anyway(engine);
    let mut writer = store.import().map_err(not_begun)?;
    while let Some(chunk) = state.read()? {
        writer.add(&chunk).map_err(not_begun)?;
    }
    store.adopt(writer).map_err(not_begun)?;
    Ok(store.into_engine())
}

/// Why a shard could not begin here.
fn not_begun(error: SnapshotError) -> EngineError {
    EngineError::Io { action: "begin", what: "a shard".into(), why: error.to_string() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_store_that_has_missed_a_merge_has_not_made_the_next_split() -> Result<(), &'static str> {
        let [lower, upper] = [1024, 1025].map(GroupId);
        let halves = Directory::default().create_slots(2, 1, &Membership::of_voters([NodeId(1)]));
        let mut store = Store::in_memory();
        store.own(&[slot_range(halves.shards()[0].slots())]).or(Err("the store is sound"))?;
        let merged = halves.plan_merge(upper)?.complete_merge(1026).plan_split(lower, None)?;
        assert!(!is_split(&store, &merged.shards()[0]));
        // The same slots do show a split of a shard that has never merged.
        let whole = Directory::default().create_slots(1, 1, &Membership::of_voters([NodeId(1)]));
        assert!(is_split(&store, &whole.plan_split(lower, None)?.shards()[0]));
        Ok(())
    }

    #[test]
    fn a_recovery_follows_the_log_beyond_a_split_unless_that_takes_its_slots()
    -> Result<(), EngineError> {
        let split = Split {
            at: 100,
            group: 1025,
            members: vec![InitialMember { node: 1, incarnation: 0 }],
            data_loop: None,
        };
        // The split does nothing if the voters have changed.
        for (voter, slots, goes_on, owned) in [
            (1, 0..=99, true, 0..=99),
            (1, 100..=199, false, 0..=199),
            (2, 100..=199, true, 0..=199),
        ] {
            let mut store = Store::in_memory();
            store.own(&[slot_range(0..=199)])?;
            let members = Membership::of_voters([NodeId(voter)]);
            assert_eq!(split.replay(&mut store, &members, slot_range(slots))?, goes_on);
            assert_eq!(store.slots(), [slot_range(owned)]);
        }
        Ok(())
    }
}
