//! What the leader of a shard proposes: that the shard advances to what root has committed, and that its members become those
//! of the directory. Members change as in the hash keyspace (`slots/moves.rs`).

use std::sync::Arc;

use quorate_core::{GroupId, Input, Out};
use quorate_engine::Engine;
use quorate_kv::ledger::{Advance, Due};
use quorate_raft::{self as raft, Change};

use super::machine::Entry;
use super::serving::Purpose;
use crate::directory::{Directory, ShardEntry};
use crate::node::{DEFAULT_GROUP, Node};
use crate::replica::birth::FIRST;
use crate::replica::placing::{self, Next};

/// How many commits one entry names at most.
const COMMITS_MAX: usize = 2048;
/// A leader tries to hand over to the preferred one once in so many election timeouts. Writes wait during a handover.
const HANDS_OVER_EVERY: u32 = 4;

impl<E: Engine> Node<E> {
    /// Has the shards that are led from here apply the commits that they lack.
    pub(super) fn advance_all(&mut self, out: &mut Out<'_, Self>) {
        let led = self.ranges.replicas().filter(|(_, replica)| replica.raft().is_leader());
        for group in led.map(|(group, _)| group).collect::<Vec<_>>() {
            self.advance(group, false, out);
        }
    }

    /// Has one shard do so, if it is led from here, or its leader has not done it for a while: that node's replica of root may be
    /// stuck. With `tidies`, also if there is only something to remove.
    pub(super) fn advance(&mut self, group: GroupId, tidies: bool, out: &mut Out<'_, Self>) {
        let Some(advance) = self.due_advance(group, tidies) else { return };
        if let Some(replica) = self.ranges.replicas.get_mut(&group) {
            replica.own.is_advancing = true;
        }
        let id = self.ranges.serving.name(group, Purpose::Advance);
        self.step_range(group, Input::Ask { id, request: Entry::Advance(advance).proposal() }, out);
    }

    /// Any state of root will do, however old: a commit leaves the ledger only after the shard has applied it, and so before
    /// this entry.
    fn due_advance(&self, group: GroupId, tidies: bool) -> Option<Advance> {
        let config = &self.ranges.config;
        let replica = self.ranges.replicas.get(&group)?;
        let root = self.shards.get(&DEFAULT_GROUP)?;
        let (ledger, store) = (root.store().ledger()?, &replica.store.0);
        let (last, is_live) = (ledger.last(group.0)?, ledger.is_live(group.0));
        let is_littered = || {
            store.compact_revision() < root.store().kept_revision()
                || store.has_staged_below(ledger.floor()).unwrap_or(false)
        };
        let is_leader = replica.raft().is_leader();
        let is_left_behind = store.revision() < replica.own.last_commits[1];
        let is_ready = (is_leader || is_left_behind)
            && !replica.own.is_advancing
            && replica.applied() >= FIRST
            && replica.why_unusable(config).is_none()
            && root.why_unusable(config).is_none();
        if !is_ready
            || (store.revision() >= last && !(tidies && is_leader && is_live && is_littered()))
        {
            return None;
        }
        let commits: Vec<Due> = ledger.due(group.0, store.revision()).take(COMMITS_MAX).collect();
        if commits.len() == COMMITS_MAX {
            let upto = commits.last()?.revision;
            return Some(Advance { commits, upto, floor: 0, compacted: -1 });
        }
        if commits.is_empty() && config.mutants().has("idle_shard_never_settles") {
            return None;
        }
        // The children of a retired shard begin with its revision, and have all commits after it.
        let upto = if is_live { root.store().revision() } else { last };
        let (floor, compacted) = (ledger.floor().0, root.store().kept_revision().0);
        Some(Advance { commits, upto: upto.0, floor, compacted })
    }

    /// The regular work of a replica that leads, or may have to step in.
    pub(super) fn lead_range(&mut self, group: GroupId, out: &mut Out<'_, Self>) {
        self.advance(group, true, out);
        let ledger = self.shards.get(&DEFAULT_GROUP).and_then(|root| root.store().ledger());
        if let (Some(ledger), Some(replica)) = (ledger, self.ranges.replicas.get_mut(&group)) {
            let last = ledger.last(group.0).unwrap_or_default();
            replica.own.last_commits = [last, replica.own.last_commits[0]];
        }
        let (config, directory) = (self.ranges.config.clone(), self.slots.directory().clone());
        let is_due = self.ranges.is_due(config.raft.election_timeout * HANDS_OVER_EVERY);
        let shard = directory.range(group).filter(|_| !self.slots.is_behind());
        let (Some(shard), Some(replica)) = (shard, self.ranges.replicas.get_mut(&group)) else {
            return;
        };
        let (raft, root) = (&replica.raft, self.slots.root_members().0);
        if !raft.is_leader() {
            return;
        }
        let can_take_over = |node: &_| {
            !self.shared.peers.is_stopping(*node)
                && placing::can_take_over(&config, raft, root, *node)
        };
        let is_busy = replica.own.change.is_some()
            || !Arc::ptr_eq(raft.membership(), raft.committed_membership());
        let request = match placing::next_change(&config, raft, root, (shard, directory.version)) {
            Next::Wait => return,
            Next::Change(_) if is_busy => return,
            Next::Change(change) => {
                // A leader that leaves hands over first, once in a term.
                let is_leaving = change == Change::Remove { node: config.raft.me };
                let mut heirs = shard.preferred_leader().into_iter().chain(shard.nodes());
                match heirs.find(can_take_over) {
                    Some(heir) if is_leaving && replica.own.left_in != raft.term() => {
                        replica.own.left_in = raft.term();
                        raft::Request::Transfer(heir)
                    }
                    _ => placing::noting(&config, raft, change, directory.version),
                }
            }
            Next::Done => {
                let is_balancing = directory.placement().is_some_and(|it| it.is_balancing);
                match shard.preferred_leader().filter(can_take_over) {
                    Some(heir) if is_due && is_balancing => raft::Request::Transfer(heir),
                    _ => return,
                }
            }
        };
        let id = self.ranges.serving.name(group, Purpose::Members);
        if let raft::Request::ChangeMembership(_) = request {
            replica.own.change = Some(id);
        }
        self.step_range(group, Input::Ask { id, request }, out);
    }

    /// The next directory, if a node has joined or left a shard whose leader is here, and root does not know it yet.
    pub(super) fn completed_range_move(&self) -> Option<Directory> {
        let directory = self.slots.directory();
        let is_done = |shard: &&ShardEntry| {
            self.ranges.replica(shard.group()).is_some_and(|replica| {
                placing::has_moved(&self.ranges.config, replica.raft(), (shard, directory.version))
            })
        };
        let done = directory.ranges().iter().filter(|shard| shard.is_moving()).find(is_done)?;
        Some(directory.complete_move(done.group()))
    }
}
