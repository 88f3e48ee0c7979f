//! Splitting a shard: its upper slots become a shard of their own.
//!
//! 1. Root plans the split: the directory names the slot to split at, and the group of the new shard.
//! 2. The shard's leader proposes the split to its own log. That entry decides. When it is applied, the store gives the upper
//!    slots up, and each replica has a copy of them put into an engine in the background, as the first state of the new shard.
//! 3. The leader has root complete the directory.
//!
//! Every step can be done again. A node that missed the entry, since it was sent a later state of the old shard, begins with
//! an empty replica of the new one, and is sent its state too.
//!
//! *Durability.* The copy is durable before the old shard's store is durable without these slots: until then, a restart applies
//! the entry again. If there is no room for the copy, the old store is not made durable until there is.

use std::sync::Arc;
use std::task::Poll;

use bytes::{BufMut, Bytes};
use prost::Message as _;
use quorate_core::{GroupId, Input, Mutants, NodeId, Out};
use quorate_engine::{Engine, EngineError};
use quorate_kv::wire::WireError;
use quorate_raft::{self as raft, Index, Membership, Standing};
use quorate_redis::store::applied_in;
use quorate_redis::store::snapshot::{SnapshotReader, SnapshotWriter};
use quorate_redis::{Slot, SlotRange};

use super::machine::{SPLIT, SlotShard};
use super::requests::Origin;
use super::{CHUNK_BYTES, FIRST, Slots, fill, first_marker, not_begun};
use crate::directory::{Directory, Founder, membership_of};
use crate::effects::{EffectAdapter, Shared};
use crate::node::Node;
use crate::replica::birth::Opened;
use crate::replica::state_machine::Stop;
use crate::wire::{decode_snapshot, encode_snapshot};

/// What the entry says.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Split {
    /// The first slot of the new shard.
    #[prost(uint32, tag = "1")]
    at: u32,
    /// Its group.
    #[prost(uint32, tag = "2")]
    group: u32,
    /// Its first members: the voters of the old shard.
    #[prost(message, repeated, tag = "3")]
    members: Vec<Founder>,
}

/// How many chunks are written at one look into a replica that runs already. The node's other work goes on between two looks.
const CHUNKS_AT_ONCE: usize = 8;

/// A shard that was split off, and is yet to begin here.
pub(super) struct Child<E: Engine> {
    pub(super) group: GroupId,
    state: SnapshotReader<E::View>,
    copy: Option<PartialCopy<E>>,
}

/// The part of a new shard's first state that is copied already, beside the store of its empty replica.
struct PartialCopy<E: Engine> {
    writer: SnapshotWriter<E>,
    state: SnapshotReader<E::View>,
}

impl Split {
    fn entry(&self) -> Bytes {
        let mut entry = vec![SPLIT];
        entry.put_slice(&self.encode_to_vec());
        entry.into()
    }

    pub(super) fn read(entry: Bytes) -> Result<Self, WireError> {
        Ok(Split::decode(entry)?)
    }

    /// Gives the upper slots up, and keeps a copy of them for the new shard. An entry that doesn't fit any more does nothing:
    /// every replica finds the same.
    pub(super) fn apply<E: Engine>(
        &self,
        shard: &mut SlotShard<E>,
        mutants: Mutants,
        index: Index,
    ) -> Result<(), Stop> {
        let Some((lower, upper)) = parts(shard.store(), self.at) else { return Ok(()) };
        let before = shard.applied_snapshot();
        let members = shard.raft().snapshot_at(index).map(|snapshot| snapshot.membership);
        let (Some(before), Some(members)) = (before, members) else {
            unreachable!("an entry was compacted before it was applied");
        };
        if !self.is_of(&members) {
            return Ok(());
        }
        // The copy begins a batch, which must say how far the log was applied.
        shard.store.commit_with(&encode_snapshot(&before));
        let marker = first_marker(Arc::new(membership_of(&self.members)));
        let state = shard.store.copy(&[upper], &marker, CHUNK_BYTES).map_err(Stop::Engine)?;
        if !mutants.has("keeps_slots_after_split") {
            shard.store.own(&[lower]).map_err(Stop::Engine)?;
        }
        shard.own.children.push(Child { group: GroupId(self.group), state, copy: None });
        Ok(())
    }

    /// Whether the new shard would have the same voters as the old one has now.
    fn is_of(&self, membership: &Membership) -> bool {
        let named: Vec<NodeId> = self.members.iter().map(|member| NodeId(member.node)).collect();
        is_settled(membership) && membership.members.keys().copied().eq(named)
    }
}

/// Whether all members vote, and no change of members is under way.
pub(super) fn is_settled(membership: &Membership) -> bool {
    let mut members = membership.members.values();
    !membership.is_joint() && members.all(|member| member.standing == Standing::Voter)
}

/// The slots of a store below a slot, and those from there on; none if it does not own both.
fn parts<E: Engine>(store: &quorate_redis::Store<E>, at: u32) -> Option<(SlotRange, SlotRange)> {
    let at = Slot::new(u16::try_from(at).ok()?)?;
    let range = store.slots().iter().find(|range| range.contains(at))?;
    let below = Slot::new(at.number().checked_sub(1)?)?;
    Some((SlotRange::new(range.first, below)?, SlotRange::new(at, range.last)?))
}

impl<E: Engine> Slots<E> {
    /// Proposes the split that root has planned for a shard, if its leader is here. Returns whether there is such a plan, and
    /// the shard was not split yet.
    pub(super) fn propose_split(
        &mut self,
        group: GroupId,
        shared: &mut Shared,
        out: &mut Out<'_, Node<E>>,
    ) -> bool {
        let leader = self.replicas.get_mut(&group).filter(|replica| replica.raft().is_leader());
        let Some(replica) = leader else { return false };
        let Some(plan) = self.directory.shard(group).and_then(|shard| shard.plan()) else {
            return false;
        };
        if parts(replica.store(), plan.at).is_none() {
            return false;
        }
        let membership = replica.raft().membership();
        let is_changing = !Arc::ptr_eq(membership, replica.raft().committed_membership());
        if is_changing || !is_settled(membership) || replica.own.is_splitting {
            return true;
        }
        let incarnation_of =
            |node| self.root_members.get(node).map_or(0, |member| member.incarnation);
        let members = membership.members.keys();
        let members =
            members.map(|node| Founder { node: node.0, incarnation: incarnation_of(*node) });
        let split = Split { at: plan.at, group: plan.group, members: members.collect() };
        replica.own.is_splitting = true;
        let id = self.serve_for(group, Origin::Split);
        let request = raft::Request::Propose(split.entry());
        self.step(group, Input::Ask { id, request }, shared, out);
        true
    }

    /// The next directory, if a shard whose leader is here has been split and root does not know it yet.
    pub(super) fn completed_split(&self) -> Option<Directory> {
        self.directory.planned().find_map(|group| {
            let replica = self.replicas.get(&group)?;
            let plan = self.directory.shard(group)?.plan()?;
            let is_split = replica.raft().is_leader()
                && replica.applied() >= FIRST
                && parts(replica.store(), plan.at).is_none();
            is_split.then(|| self.directory.complete_split(group))
        })
    }

    /// Begins with the replicas of shards that were split off here.
    pub(super) fn bear_children(&mut self, shared: &mut Shared, out: &mut Out<'_, Node<E>>) {
        // Filling a replica holds up the event loop, so there is one at a time.
        let mut may_fill = true;
        for (parent, mut child) in std::mem::take(&mut self.children) {
            let outcome = match self.replicas.get(&child.group).map(SlotShard::applied) {
                // The entry is applied again, and the new shard's replica has left since.
                None if self.trees.has_mark(child.group) => Ok(true),
                None => self.create_child(&child, shared, out),
                // The entry was applied before, or the leader of the new shard was faster.
                Some(applied)
                    if applied >= FIRST && !self.config.mutants().has("begins_a_child_again") =>
                {
                    Ok(true)
                }
                Some(_) if std::mem::take(&mut may_fill) => {
                    self.fill_replica(&mut child, shared, out)
                }
                Some(_) => Ok(false),
            };
            match outcome {
                // The directory may have moved either replica away during the copy.
                Ok(true) => self.is_unfollowed = true,
                // The old shard's files are damaged. The new one gets its state from its leader.
                Err(error) if error.is_damage() => self.has_unborn = true,
                // There is more to copy; or there is no room, or the disk fails. What is copied is a view, and can be read again.
                Ok(false) | Err(_) => self.children.push((parent, child)),
            }
        }
    }

    /// Has the first state of a new shard copied. Returns whether its replica has begun.
    fn create_child(
        &mut self,
        child: &Child<E>,
        shared: &mut Shared,
        out: &mut Out<'_, Node<E>>,
    ) -> Result<bool, EngineError> {
        let mut state = child.state.clone();
        let copy = move |engine: E| match applied_in(&engine)? {
            Some(_) => Ok(engine),
            None => fill(engine, &mut state),
        };
        let Poll::Ready(engine) = self.trees.create(child.group, Box::new(copy))? else {
            return Ok(false);
        };
        // It is empty if the directory had asked for it first. Then it is asked for again.
        let is_filled = applied_in(&engine)?.is_some();
        if is_filled {
            let opened = Opened::at_birth(engine, &self.config)?;
            self.begin(child.group, opened, Default::default(), shared, out);
        }
        Ok(is_filled)
    }

    /// Copies some of the first state into a replica that the directory had begin here, empty, before the entry was applied.
    /// Returns whether the replica has all of it.
    fn fill_replica(
        &mut self,
        child: &mut Child<E>,
        shared: &mut Shared,
        out: &mut Out<'_, Node<E>>,
    ) -> Result<bool, EngineError> {
        let group = child.group;
        let Some(replica) = self.replicas.get_mut(&group) else { return Ok(false) };
        let mut copy = match child.copy.take() {
            Some(copy) => copy,
            None => {
                let writer = replica.store.import().map_err(not_begun)?;
                PartialCopy { writer, state: child.state.clone() }
            }
        };
        for _ in 0..CHUNKS_AT_ONCE {
            let Some(chunk) = copy.state.read()? else {
                replica.store.adopt(copy.writer).map_err(not_begun)?;
                let applied = Bytes::copy_from_slice(replica.store.applied());
                let first = decode_snapshot(applied).expect("it was written by this node");
                let config = self.config.clone();
                replica.installed(&config, first, &mut EffectAdapter { group, shared }, out);
                return Ok(true);
            };
            copy.writer.add(&chunk).map_err(not_begun)?;
        }
        child.copy = Some(copy);
        Ok(false)
    }
}
