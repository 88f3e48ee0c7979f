//! What the leader of a shard does for placement: it hands over to the replica that should lead, and has the shard split when it
//! is too large.
//!
//! Writes wait during a handover, so the leader begins one only with a replica that holds all that is committed. If leadership
//! keeps coming back, the pauses between handovers grow. Looking costs no message: a group that sleeps wakes only to hand over.

use std::time::Duration;

use quorate_core::{GroupId, NodeId, Out};
use quorate_engine::Engine;
use quorate_raft::{Raft, Term};
use quorate_redis::{Slot, SlotRange};

use super::split::is_settled;
use super::{LOOKS_PER_REMOVAL, Slots};
use crate::directory::{Directory, ShardEntry};
use crate::effects::Shared;
use crate::node::Node;
use crate::replica::placing;

/// The shortest and the longest pause between two handovers by one replica, in regular looks.
const PAUSE_MIN: u64 = 10;
const PAUSE_MAX: u64 = 3_000;
/// No shard splits by itself while so many are being split.
const SPLITS_MAX: usize = 2;

/// What a replica keeps about that.
#[derive(Debug, Default)]
pub(super) struct Leading {
    /// The look at which it last handed over, and for how many more it does not.
    handed_over_at: u64,
    pause: u64,
    /// The term in which it has tried to hand over because it is leaving the shard.
    left_in: Term,
    /// For how long it has led a shard that is too large, and which slots that had. After a split, the time begins again.
    too_large_for: Duration,
    measured: Option<SlotRange>,
    size: LiveSize,
}

/// Estimates what a replica would occupy if its engine had given back the space of the slots that were split off.
#[derive(Debug, Default)]
struct LiveSize {
    /// The last slot, the keys and the bytes at the last look.
    last: Option<(Slot, u64, u64)>,
    left_behind_bytes: u64,
}

impl LiveSize {
    /// Takes note of the replica as it is now, and returns the estimate.
    fn look(&mut self, last_slot: Slot, keys: u64, bytes: u64) -> u64 {
        if let Some((old_slot, old_keys, old_bytes)) = self.last.replace((last_slot, keys, bytes)) {
            if old_slot != last_slot {
                let per_key = old_bytes.saturating_sub(self.left_behind_bytes) / old_keys.max(1);
                self.left_behind_bytes += per_key * old_keys.saturating_sub(keys);
            }
            let freed = old_bytes.saturating_sub(bytes);
            self.left_behind_bytes = self.left_behind_bytes.saturating_sub(freed);
        }
        bytes.saturating_sub(self.left_behind_bytes)
    }
}

impl<E: Engine> Slots<E> {
    /// Looks at the shards that are led from here. To be called once in [`LOOKS_PER_REMOVAL`] regular looks.
    pub(super) fn look_after_led(&mut self, shared: &mut Shared, out: &mut Out<'_, Node<E>>) {
        let directory = self.directory.clone();
        let Some(placement) = directory.placement().filter(|_| !self.is_behind()) else { return };
        let passed = self.config.upkeep_interval * LOOKS_PER_REMOVAL as u32;
        for shard in directory.shards() {
            let Some(replica) = self.replicas.get_mut(&shard.group()) else { continue };
            let Some(last_slot) = replica.store().slots().last().map(|it| it.last) else {
                continue;
            };
            let (keys, bytes) = (replica.store().keys(), replica.occupied_bytes());
            let bytes = replica.own.leading.size.look(last_slot, keys, bytes);
            let store = replica.store();
            // Keys that a split has left behind take space until they are removed.
            let is_too_large = replica.raft().is_leader()
                && placement.split_bytes > 0
                && bytes > placement.split_bytes
                // The split would wait for a member without a vote, and the shard is not repaired meanwhile.
                && is_settled(replica.raft().membership())
                && store.keys_in(SlotRange::ALL) == store.keys();
            let Leading { too_large_for, measured, .. } = &mut replica.own.leading;
            let is_same = measured.replace(shard.slots()) == Some(shard.slots());
            *too_large_for =
                if is_too_large && is_same { *too_large_for + passed } else { Duration::ZERO };
            if !replica.raft().is_leader() {
                continue;
            }
            if !replica.raft().membership().members.keys().copied().eq(shard.nodes()) {
                // A leader with an older directory has changed the members.
                self.busy.insert(shard.group());
            } else if placement.is_balancing && !shard.is_moving() && shard.plan().is_none() {
                self.hand_over_to_preferred(shard, shared, out);
            }
        }
    }

    /// The next directory, if a shard whose leader is here has been too large for a while.
    pub(super) fn due_split(&self) -> Option<Directory> {
        let (config, shards) = (&self.config.placement, self.directory.shards());
        let planned = self.directory.planned().count();
        if planned >= SPLITS_MAX || shards.len() + planned >= config.shards_max {
            return None;
        }
        let is_due = |shard: &&ShardEntry| {
            let leading = self.replicas.get(&shard.group()).map(|replica| &replica.own.leading);
            leading.is_some_and(|it| {
                it.too_large_for > config.split_after && it.measured == Some(shard.slots())
            })
        };
        shards.iter().filter(is_due).find_map(|it| self.directory.plan_split(it.group(), None).ok())
    }

    /// Has a leader that is to leave its shard hand over first, once in a term. It then still learns what became of the
    /// requests that it has taken. Returns whether a handover has begun.
    pub(super) fn hand_over_to_leave(
        &mut self,
        group: GroupId,
        shared: &mut Shared,
        out: &mut Out<'_, Node<E>>,
    ) -> bool {
        let directory = self.directory.clone();
        let Some(shard) = directory.shard(group) else { return false };
        let Some(raft) = self.replicas.get(&group).map(|it| it.raft()) else { return false };
        let mut heirs = shard.preferred_leader().into_iter().chain(shard.nodes());
        let Some(heir) = heirs.find(|node| self.can_take_over(raft, *node, shared)) else {
            return false;
        };
        let term = raft.term();
        let Some(replica) = self.replicas.get_mut(&group) else { return false };
        let is_first = std::mem::replace(&mut replica.own.leading.left_in, term) != term;
        if is_first {
            self.transfer_leadership(group, heir, shared, out);
        }
        is_first
    }

    fn hand_over_to_preferred(
        &mut self,
        shard: &ShardEntry,
        shared: &mut Shared,
        out: &mut Out<'_, Node<E>>,
    ) {
        let Some(replica) = self.replicas.get(&shard.group()) else { return };
        let heir =
            shard.preferred_leader().filter(|it| self.can_take_over(replica.raft(), *it, shared));
        let (Some(heir), Some(replica)) = (heir, self.replicas.get_mut(&shard.group())) else {
            return;
        };
        let leading = &mut replica.own.leading;
        let since = self.looks - leading.handed_over_at;
        if since < leading.pause {
            return;
        }
        let is_repeated = since < 2 * PAUSE_MAX;
        leading.pause = if is_repeated { 2 * leading.pause } else { 0 }.clamp(PAUSE_MIN, PAUSE_MAX);
        leading.handed_over_at = self.looks;
        self.transfer_leadership(shard.group(), heir, shared, out);
    }

    fn can_take_over(&self, raft: &Raft, node: NodeId, shared: &Shared) -> bool {
        !shared.peers.is_stopping(node)
            && placing::can_take_over(&self.config, raft, &self.root_members, node)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_space_of_slots_that_were_split_off_does_not_count_before_or_after_it_is_freed() {
        let slot = |number| Slot::new(number).expect("it is a slot");
        let mut size = LiveSize::default();
        assert_eq!(size.look(slot(99), 10, 1_000), 1_000);
        assert_eq!(size.look(slot(49), 4, 1_000), 400);
        assert_eq!(size.look(slot(49), 6, 1_200), 600);
        assert_eq!(size.look(slot(49), 6, 600), 600);
        assert_eq!(size.look(slot(49), 9, 900), 900);
    }
}
