//! Moving a replica of a shard to another node. To add one, or to remove one, is a part of the same steps.
//!
//! 1. Root changes the nodes that the directory wants a replica at. The new node begins with an empty one.
//! 2. The shard's leader makes its members those nodes, one step at a time: it takes the new one in without a vote, gives it a
//!    vote once it has caught up, and lets the old one go.
//! 3. The leader has root note that the old node has left. Only then does that node remove its replica, and keeps a mark
//!    that it had one: if it gets another one later, that one does not vote before the others know that it remembers nothing.
//!
//! `replica/placing.rs` says why this is safe although nodes learn of the steps at different times.

use std::sync::Arc;

use quorate_core::{GroupId, Input, Out};
use quorate_engine::Engine;
use quorate_raft::{self as raft, Change};

use super::Slots;
use super::requests::Origin;
use crate::directory::Directory;
use crate::effects::Shared;
use crate::node::{Node, Timer};
use crate::replica::placing::{self, Next};

impl<E: Engine> Slots<E> {
    /// Proposes the next step towards the members that the directory wants for a shard, if its leader is here. Returns whether
    /// there is more to do.
    pub(super) fn propose_members(
        &mut self,
        group: GroupId,
        shared: &mut Shared,
        out: &mut Out<'_, Node<E>>,
    ) -> bool {
        if self.is_behind() {
            return false;
        }
        let Some(shard) = self.directory.shard(group) else { return false };
        let Some(replica) = self.replicas.get_mut(&group) else { return false };
        if !replica.raft().is_leader() {
            return false;
        }
        let members = replica.raft().membership();
        let me = self.config.raft.me;
        let wanted = (shard, self.directory.version);
        let change =
            match placing::next_change(&self.config, replica.raft(), &self.root_members, wanted) {
                Next::Change(change) => change,
                Next::Wait => return true,
                Next::Done => return false,
            };
        let is_changing = !Arc::ptr_eq(members, replica.raft().committed_membership());
        if is_changing || replica.own.change.is_some() || replica.own.transfer.is_some() {
            return true;
        }
        if change == (Change::Remove { node: me }) && self.hand_over_to_leave(group, shared, out) {
            return true;
        }
        let Some(replica) = self.replicas.get(&group) else { return false };
        let request = placing::noting(&self.config, replica.raft(), change, self.directory.version);
        let id = self.serve_for(group, Origin::Members);
        if let Some(replica) = self.replicas.get_mut(&group) {
            replica.own.change = Some(id);
        }
        self.step(group, Input::Ask { id, request }, shared, out);
        true
    }

    /// The next directory, if a node has joined or left a shard whose leader is here, and root does not know it yet.
    pub(super) fn completed_move(&self) -> Option<Directory> {
        self.directory.left_by().find_map(|group| {
            let replica = self.replicas.get(&group)?;
            let wanted = (self.directory.shard(group)?, self.directory.version);
            let is_done = placing::has_moved(&self.config, replica.raft(), wanted);
            is_done.then(|| self.directory.complete_move(group))
        })
    }

    /// Removes the replicas that the directory does not want here any more.
    pub(super) fn remove_former(&mut self, shared: &mut Shared, out: &mut Out<'_, Node<E>>) {
        let me = self.config.raft.me;
        // Until the upper half of a split is copied, the old shard's files may be the only ones that have it.
        let is_copied = |group: &GroupId| self.children.iter().any(|(parent, _)| parent == group);
        let is_former = |group: &GroupId| {
            self.directory.shard(*group).is_some_and(|shard| !shard.is_at(me))
                && !is_copied(group)
                && !placing::is_outdated(
                    &self.config,
                    self.replicas[group].raft(),
                    self.directory.version,
                )
        };
        let former: Vec<GroupId> = self.replicas.keys().copied().filter(is_former).collect();
        for group in former {
            let Some(replica) = self.replicas.remove(&group) else { continue };
            for timer in [raft::Timer::Election, raft::Timer::Quorum, raft::Timer::Retry] {
                out.disarm(Timer::Group(group, timer));
            }
            // The mark comes first: without it, the log must still have all that this replica has promised.
            self.trees.remove(group, replica.into_engine());
            shared.forget(group, out);
            // What was told is from before the replica came.
            self.forget_leader(group);
            self.busy.remove(&group);
            self.waiting.remove(&group);
            self.give_up_served(group, shared, out);
        }
    }
}
