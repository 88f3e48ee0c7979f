//! Moves replicas from full members to empty ones.
//!
//! The *imbalance* is the sum over all members of (replicas)² + (bytes / mean shard size)². A move needs a [`Reason`], and must
//! lower the imbalance by a margin. So the moves end, counts and bytes never undo each other's moves, and a small change of a
//! size reverses no move.
//!
//! If the rules follow the load, the sum also has (load / unit)² for each data model, and each member's part of it is divided by
//! the member's [share](super::shares). While the balancer is at rest, the donor's load counts an eighth less, so that the
//! first move needs more than a waver.

use std::cmp::Reverse;

use quorate_core::SortedMap;

use super::round::{Round, is_idle, takes_replicas};
use super::{Shard, Step};
use crate::consistent_hashing::place_of;

/// A member gives bytes to one that has so many of a hundred fewer.
const BYTES_GAP_PERCENT: i128 = 20;
/// A member gives a busy replica to one that then still has so many of a hundred less load than the donor had.
const LOAD_GAP_PERCENT: i128 = 20;

/// Why one member should give a replica to another, in the order in which the balancer attends to them.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Reason {
    /// The donor's replicas of a data model have far more load.
    LoadGap(u8),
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
    /// Those of them that have at least their model's unit of load. To copy another would gain too little.
    busy_of_member: Vec<Vec<usize>>,
    /// The unit of each model with busy shards: half of their mean load.
    load_units: SortedMap<u8, i128>,
    /// The members of each shard, and its zone limit.
    holders: Vec<(Vec<usize>, usize)>,
}

impl Round<'_> {
    pub(super) fn rebalance(&mut self) {
        let movable = self.movable();
        let by_load = movable.load_units.keys().map(|model| Reason::LoadGap(*model));
        let others = [Reason::TooFew, Reason::TooMany, Reason::CountGap, Reason::BytesGap];
        for reason in by_load.chain(others) {
            if !self.rebalance_for(reason, &movable) {
                return;
            }
        }
    }

    fn movable(&self) -> Movable {
        let mut of_member = vec![Vec::new(); self.members.len()];
        let (mut busy_of_member, load_units) = (of_member.clone(), self.load_units());
        let mut holders = Vec::with_capacity(self.shards.len());
        for (place, shard) in self.shards.iter().enumerate() {
            let live: Vec<usize> =
                self.holders(shard).filter(|it| takes_replicas(&self.members[*it])).collect();
            let replicas = self.replicas_of(shard);
            if live.len() == replicas && shard.nodes.len() == replicas && !shard.is_pinned {
                live.iter().for_each(|member| of_member[*member].push(place));
                if load_units.get(&shard.model).is_some_and(|unit| i128::from(shard.load) >= *unit)
                {
                    live.iter().for_each(|member| busy_of_member[*member].push(place));
                }
            }
            holders.push((live, self.zones.limit(replicas)));
        }
        Movable { of_member, busy_of_member, load_units, holders }
    }

    fn load_units(&self) -> SortedMap<u8, i128> {
        let mut busy = SortedMap::<u8, (i128, i128)>::new();
        for shard in self.shards.iter().filter(|it| self.rules.follows_load && it.load > 0) {
            let (sum, count) = busy.entry(shard.model).or_default();
            (*sum, *count) = (*sum + i128::from(shard.load), *count + 1);
        }
        busy.into_iter().map(|(model, (sum, count))| (model, (sum / count / 2).max(1))).collect()
    }

    /// The load of a member's replicas of a model, with `more`, as it would be on an average member.
    fn scaled_load(&self, model: u8, member: usize, more: u32) -> i128 {
        self.shares.scaled(member, self.model_loads.at(model, member) + i128::from(more))
    }

    /// Begins the moves for one reason. Returns whether no further one waits for its turn.
    fn rebalance_for(&mut self, reason: Reason, movable: &Movable) -> bool {
        let mut donors: Vec<usize> =
            (0..self.members.len()).filter(|it| takes_replicas(&self.members[*it])).collect();
        let mut receivers = donors.clone();
        receivers.retain(|member| !self.is_avoided(*member));
        if let Reason::LoadGap(_) = reason {
            donors.retain(|member| !movable.busy_of_member[*member].is_empty());
        }
        let mut is_done = true;
        while self.may_change_more() {
            let fullness = |member: &usize| match reason {
                Reason::LoadGap(model) => (self.scaled_load(model, *member, 0), *member),
                Reason::BytesGap => (self.scaled_bytes(*member), *member),
                _ => (self.scaled_replicas(*member) as i128, *member),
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
        let (more, fewer) = (self.scaled_replicas(from), self.scaled_replicas(to));
        match reason {
            Reason::LoadGap(model) => self.has_load_gap(model, from, to, 0),
            Reason::TooFew => fewer < self.load_min && self.load_min < more,
            Reason::TooMany => fewer < self.load_max && self.load_max < more,
            Reason::CountGap => more > fewer + 1 + more * 2 * self.rules.epsilon as usize / 100,
            Reason::BytesGap => {
                100 * self.scaled_bytes(to) < (100 - BYTES_GAP_PERCENT) * self.scaled_bytes(from)
            }
        }
    }

    /// Whether the receiver has far less load than the donor, even with `moved`.
    fn has_load_gap(&self, model: u8, from: usize, to: usize, moved: u32) -> bool {
        100 * self.scaled_load(model, to, moved)
            < (100 - LOAD_GAP_PERCENT) * self.sure_load(self.scaled_load(model, from, 0))
    }

    /// The part of a donor's load that counts.
    fn sure_load(&self, load: i128) -> i128 {
        if self.is_settling() { load } else { load * 7 / 8 }
    }

    /// The shard to move: for load and bytes the one that helps most. Otherwise it is of the model that the receiver lacks most,
    /// and the one nearest to the receiver on the ring.
    fn best_shard(
        &self,
        reason: Reason,
        movable: &Movable,
        from: usize,
        to: usize,
    ) -> Option<usize> {
        let gain = |place: &usize| self.gain(movable, *place, from, to);
        let keeps_zones = |shard: &Shard| {
            let after = self.losable_with(shard, Some(self.members[from].node), to);
            after.is_none_or(|after| after >= self.losable_zones(shard))
        };
        let fits = |place: &usize| {
            let (holders, limit) = &movable.holders[*place];
            let others = || holders.iter().copied().filter(|member| *member != from);
            let serves = |it: usize| self.shards[*place].can_be_served_by(self.members[it].node);
            self.zones.share(to, others()) <= self.zones.share(from, others()).max(*limit)
                && !holders.contains(&to)
                && is_idle(&self.shards[*place])
                && (serves(to) || !serves(from))
                && gain(place) > 0
                && keeps_zones(&self.shards[*place])
        };
        if let Reason::LoadGap(model) = reason {
            let helps = |place: &usize| {
                let shard = &self.shards[*place];
                shard.model == model && self.has_load_gap(model, from, to, shard.load)
            };
            let busy = movable.busy_of_member[from].iter().copied();
            return busy.filter(helps).filter(fits).max_by_key(gain);
        }
        let mut fitting = movable.of_member[from].iter().copied().filter(fits).peekable();
        fitting.peek()?;
        if reason == Reason::BytesGap {
            return fitting.max_by_key(gain);
        }
        let points = self.ring.iter().filter(|(_, member)| *member == to);
        let points: Vec<u64> = points.map(|(point, _)| *point).collect();
        fitting.min_by_key(|place| {
            let (model, start) = (self.shards[*place].model, place_of(self.shards[*place].key));
            let lack = self.model_replicas.at(model, from) - self.model_replicas.at(model, to);
            (Reverse(lack), points.iter().map(|point| point.wrapping_sub(start)).min())
        })
    }

    /// Positive if a move lowers the imbalance by more than the margin, which grows with the size and the load of the shard.
    fn gain(&self, movable: &Movable, place: usize, from: usize, to: usize) -> i128 {
        let (shard, unit) = (&self.shards[place], self.shard_bytes_mean);
        // All three terms are in bytes: a replica and a unit of load each count as a shard of the mean size.
        let term = |of_member: &dyn Fn(usize) -> i128, moved: i128| {
            let relief = self.shares.relief((from, of_member(from)), (to, of_member(to)), moved);
            moved.saturating_mul(relief - moved / 4)
        };
        let of_load = movable.load_units.get(&shard.model).map_or(0, |load_unit| {
            let in_bytes = |load: i128| load * unit / load_unit;
            let load = |it: usize| match self.model_loads.at(shard.model, it) {
                load if it == from => self.sure_load(load),
                load => load,
            };
            term(&|it| in_bytes(load(it)), in_bytes(shard.load.into()))
        });
        let of_count = term(&|it| self.loads[it] as i128 * unit, unit);
        of_load.saturating_add(of_count + term(&|it| self.bytes[it], shard.size()))
    }
}
