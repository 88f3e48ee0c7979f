//! Moves replicas from full members to empty ones.
//!
//! The *imbalance* is the sum over all members of (replicas)² + (bytes / mean shard size)². A move needs a [`Reason`], and must
//! lower the imbalance by a margin. So the moves end, counts and bytes never undo each other's moves, and a small change of a
//! size reverses no move.

use super::Step;
use super::round::{Round, is_idle, takes_replicas};
use crate::consistent_hashing::place_of;

/// A member gives bytes to one that has so many of a hundred fewer.
const BYTES_GAP_PERCENT: i128 = 20;

/// Why one member should give a replica to another, in the order in which the balancer attends to them.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Reason {
    /// The receiver is below the lower bound. To fill it also relieves the members above the upper one.
    TooFew,
    /// The donor is above the upper bound.
    TooMany,
    /// The two are far apart. With zones of different sizes, both may be beyond the same bound for good.
    CountGap,
    /// The donor has far more bytes.
    BytesGap,
}

/// The shards that may move.
struct Movable {
    of_member: Vec<Vec<usize>>,
    /// The members of each shard, and its zone limit.
    holders: Vec<(Vec<usize>, usize)>,
}

impl Round<'_> {
    pub(super) fn rebalance(&mut self) {
        let movable = self.movable();
        for reason in [Reason::TooFew, Reason::TooMany, Reason::CountGap, Reason::BytesGap] {
            if !self.rebalance_for(reason, &movable) {
                return;
            }
        }
    }

    fn movable(&self) -> Movable {
        let mut of_member = vec![Vec::new(); self.members.len()];
        let mut holders = Vec::with_capacity(self.shards.len());
        for (place, shard) in self.shards.iter().enumerate() {
            let live: Vec<usize> =
                self.holders(shard).filter(|it| takes_replicas(&self.members[*it])).collect();
            let replicas = self.replicas_of(shard);
            if live.len() == replicas && shard.nodes.len() == replicas && !shard.is_pinned {
                live.iter().for_each(|member| of_member[*member].push(place));
            }
            holders.push((live, self.zones.limit(replicas)));
        }
        Movable { of_member, holders }
    }

    /// Begins the moves for one reason. Returns whether no further one waits for its turn.
    fn rebalance_for(&mut self, reason: Reason, movable: &Movable) -> bool {
        let mut donors: Vec<usize> =
            (0..self.members.len()).filter(|it| takes_replicas(&self.members[*it])).collect();
        let mut receivers = donors.clone();
        let mut is_done = true;
        while self.changes < self.rules.changes_max {
            let fullness = |member: &usize| match reason {
                Reason::BytesGap => (self.bytes[*member], *member),
                _ => (self.loads[*member] as i128, *member),
            };
            donors.sort_by_key(fullness);
            receivers.sort_by_key(fullness);
            let found = receivers.iter().enumerate().find_map(|(tried, to)| {
                let mut donors = donors.iter().rev().take_while(|it| self.holds(reason, **it, *to));
                let (from, place) = donors.find_map(|from| {
                    Some((*from, self.best_shard(reason, movable, *from, *to)?))
                })?;
                is_done &= self.has_time(*to);
                self.has_time(*to).then_some((tried, place, from, *to))
            });
            let Some((tried, place, from, to)) = found else { return is_done };
            // A search that has failed is not repeated in this round.
            receivers.drain(..tried);
            let (from, to) = (self.members[from].node, self.members[to].node);
            self.begin(place, Step::Move { from, to });
        }
        false
    }

    fn holds(&self, reason: Reason, from: usize, to: usize) -> bool {
        let (more, fewer) = (self.loads[from], self.loads[to]);
        match reason {
            Reason::TooFew => fewer < self.load_min && self.load_min < more,
            Reason::TooMany => fewer < self.load_max && self.load_max < more,
            Reason::CountGap => more > fewer + 1 + more * 2 * self.rules.epsilon as usize / 100,
            Reason::BytesGap => 100 * self.bytes[to] < (100 - BYTES_GAP_PERCENT) * self.bytes[from],
        }
    }

    /// The shard to move: for bytes the one that helps most, and otherwise the one nearest to the receiver on the ring.
    fn best_shard(
        &self,
        reason: Reason,
        movable: &Movable,
        from: usize,
        to: usize,
    ) -> Option<usize> {
        let fits = |place: &usize| {
            let (holders, limit) = &movable.holders[*place];
            let others = || holders.iter().copied().filter(|member| *member != from);
            let serves = |it: usize| self.shards[*place].can_be_served_by(self.members[it].node);
            self.zones.share(to, others()) <= self.zones.share(from, others()).max(*limit)
                && !holders.contains(&to)
                && is_idle(&self.shards[*place])
                && (serves(to) || !serves(from))
                && self.gain(*place, from, to) > 0
        };
        let mut fitting = movable.of_member[from].iter().copied().filter(fits).peekable();
        fitting.peek()?;
        if reason == Reason::BytesGap {
            return fitting.max_by_key(|place| self.gain(*place, from, to));
        }
        let points = self.ring.iter().filter(|(_, member)| *member == to);
        let points: Vec<u64> = points.map(|(point, _)| *point).collect();
        fitting.min_by_key(|place| {
            let start = place_of(self.shards[*place].key);
            points.iter().map(|point| point.wrapping_sub(start)).min()
        })
    }

    /// Positive if a move lowers the imbalance by more than the margin, which grows with the size of the shard.
    fn gain(&self, place: usize, from: usize, to: usize) -> i128 {
        let (size, unit) = (self.shards[place].size(), self.shard_bytes_mean);
        let count_gap = self.loads[from] as i128 - self.loads[to] as i128;
        let bytes_gap = self.bytes[from] - self.bytes[to];
        let margin = (unit * unit + size * size) / 4;
        unit * unit * (count_gap - 1) + size * (bytes_gap - size) - margin
    }
}
