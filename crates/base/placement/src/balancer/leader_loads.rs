//! Spreads the leaders of busy shards by their load, and those of quiet shards by their number.
//!
//! A busy leader moves only if each member that gains load ends clearly below what the donor had. Sort the members' loads of one
//! data model from the highest down: each such move makes that list smaller, in the order of a dictionary. So the moves end.
//!
//! At rest, the margin is 1/8. After one move, all members go on down to a margin of 1/32, so that none rests near the threshold.
//! The loads must then change by a tenth until a leader moves again. A chain of moves has the same margins, and only a member far
//! above the mean begins one.
//!
//! A move that leaves a model's list as it is, or makes it smaller, is also made for the sum over all models. So two models with
//! one busy shard each do not share a leader. Numbers are spread in the same way: first in each keyspace, and then over all.

use quorate_core::{SortedMap, SortedSet};

use super::model_sums::ModelSums;
use super::round::Round;

/// A member with so many of a hundred above the mean load is worth a chain of several moves: at rest, and while settling.
const CHAIN_ABOVE_PERCENT: [i128; 2] = [18, 12];
/// A member so far above the mean takes a chain with the narrow margin, even at rest.
const CROWDED_ABOVE_PERCENT: i128 = 30;
/// How many moves the search for one chain considers.
const CHAIN_LINKS_MAX: usize = 128;

/// The leaders as they will be after the moves so far. Members and shards are named by their positions.
struct Leaders<'a> {
    round: &'a Round<'a>,
    of_shard: Vec<Option<usize>>,
    candidates: Vec<Vec<usize>>,
    /// What each member leads: the load of each model, the load of all, and the number of shards.
    model_loads: ModelSums,
    loads: Vec<i128>,
    counts: Vec<usize>,
    /// Whether the margins are narrow.
    is_settling: bool,
}

/// One move of a chain, in which each member passes a shard on to make room for the one that it gets.
#[derive(Clone, Copy)]
struct Link {
    shard: usize,
    to: usize,
    /// The position of the move before it, among those of the search.
    previous: Option<usize>,
}

/// The leader of each shard, from the present ones.
pub(super) fn spread(round: &Round<'_>, present: Vec<Option<usize>>) -> Vec<Option<usize>> {
    let members = round.members.len();
    let mut leaders = Leaders {
        round,
        of_shard: vec![None; present.len()],
        candidates: round.shards.iter().map(|it| round.candidates(it).collect()).collect(),
        model_loads: ModelSums::new(members),
        loads: vec![0; members],
        counts: vec![0; members],
        is_settling: round.is_settling(),
    };
    let (mut busy, mut by_keyspace) = (Vec::new(), SortedMap::<u32, Vec<usize>>::new());
    for (shard, leader) in present.into_iter().enumerate() {
        let is_irreplaceable = leaders.candidates[shard].is_empty();
        if let Some(member) =
            leader.filter(|it| is_irreplaceable || !round.members[*it].is_impaired)
        {
            leaders.lead(shard, member);
        }
        busy.extend((leaders.load(shard) > 0).then_some(shard));
        by_keyspace.entry(round.shards[shard].keyspace).or_default().push(shard);
    }
    busy.sort_unstable_by_key(|shard| (-leaders.load(*shard), *shard));
    while leaders.move_busy(&busy) || leaders.move_chains(&busy) {}
    let mut in_keyspace = vec![0; members];
    while by_keyspace.values().filter(|it| leaders.move_quiet(it, &mut in_keyspace)).count() > 0 {}
    leaders.of_shard
}

impl Leaders<'_> {
    fn load(&self, shard: usize) -> i128 {
        self.round.shards[shard].load.into()
    }

    fn lead(&mut self, shard: usize, member: usize) {
        let (model, load) = (self.round.shards[shard].model, self.load(shard));
        let old = self.of_shard[shard].replace(member).map(|old| (old, -1));
        for (member, sign) in old.into_iter().chain([(member, 1)]) {
            self.model_loads.add(model, member, sign as i128 * load);
            self.loads[member] += sign as i128 * load;
            self.counts[member] = self.counts[member].wrapping_add_signed(sign);
        }
    }

    /// Moves each of these leaders that gains the margin by itself. Returns whether there was one.
    fn move_busy(&mut self, busy: &[usize]) -> bool {
        let mut has_moved = false;
        for &shard in busy {
            let load = self.load(shard);
            let own = |member: usize| self.model_loads.at(self.round.shards[shard].model, member);
            let gains = |to: &usize| {
                self.of_shard[shard].is_none_or(|from| {
                    own(*to) + load <= limit(own(from), self.is_settling)
                        || (own(*to) + load <= own(from)
                            && self.loads[*to] + load <= limit(self.loads[from], self.is_settling))
                })
            };
            let gaining = self.candidates[shard].iter().copied().filter(gains);
            if let Some(to) = gaining.min_by_key(|it| (own(*it), self.loads[*it], self.counts[*it]))
            {
                self.lead(shard, to);
                (has_moved, self.is_settling) = (true, true);
            }
        }
        has_moved
    }

    /// Relieves the busiest members by chains of moves, such as an exchange of two shards. Returns whether there was one.
    fn move_chains(&mut self, busy: &[usize]) -> bool {
        let mut has_moved = false;
        for model in SortedSet::from_iter(busy.iter().map(|it| self.round.shards[*it].model)) {
            let (mut led, mut is_able) =
                (vec![Vec::new(); self.loads.len()], vec![false; self.loads.len()]);
            let mut total = 0;
            for &shard in busy.iter().rev().filter(|it| self.round.shards[**it].model == model) {
                self.of_shard[shard].into_iter().for_each(|member| led[member].push(shard));
                self.candidates[shard].iter().for_each(|member| is_able[*member] = true);
                total += self.load(shard);
            }
            let able = is_able.iter().filter(|it| **it).count() as i128;
            for member in 0..led.len() {
                let own = self.model_loads.at(model, member);
                let is_above = |percent: i128| 100 * own * able > (100 + percent) * total;
                if !is_above(CHAIN_ABOVE_PERCENT[usize::from(self.is_settling)]) {
                    continue;
                }
                let limit = limit(own, self.is_settling || is_above(CROWDED_ABOVE_PERCENT));
                for Link { shard, to, .. } in
                    self.chain_from(member, (model, limit), &led).unwrap_or_default()
                {
                    self.of_shard[shard]
                        .into_iter()
                        .for_each(|old| led[old].retain(|it| *it != shard));
                    led[to].push(shard);
                    self.lead(shard, to);
                    (has_moved, self.is_settling) = (true, true);
                }
            }
        }
        has_moved
    }

    /// The shortest chain after which all its members are within a limit. `led` has each member's busy shards.
    fn chain_from(
        &self,
        first: usize,
        (model, limit): (u8, i128),
        led: &[Vec<usize>],
    ) -> Option<Vec<Link>> {
        let own = |member: usize| self.model_loads.at(model, member);
        let mut links = Vec::<Link>::new();
        for previous in [None].into_iter().chain((0..CHAIN_LINKS_MAX).map(Some)) {
            let last = match previous {
                Some(place) => Some(*links.get(place)?),
                None => None,
            };
            // From the last move back to the first.
            let chain = Vec::from_iter(std::iter::successors(last, |it| Some(links[it.previous?])));
            let load_of = |link: Option<&Link>| link.map_or(0, |it| self.load(it.shard));
            let (from, got, given) =
                (last.map_or(first, |it| it.to), load_of(chain.first()), load_of(chain.last()));
            for &shard in led[from].iter().filter(|it| own(from) + got - self.load(**it) <= limit) {
                for &to in
                    self.candidates[shard].iter().filter(|to| chain.iter().all(|it| it.to != **to))
                {
                    let link = Link { shard, to, previous };
                    if own(to) - if to == first { given } else { 0 } + self.load(shard) <= limit {
                        return Some([&chain[..], &[link]].concat());
                    }
                    links.extend((to != first && links.len() < CHAIN_LINKS_MAX).then_some(link));
                }
            }
        }
        None
    }

    /// Moves the quiet leaders of one keyspace. Returns whether there was one. `own` has a zero for each member, also afterwards.
    fn move_quiet(&mut self, shards: &[usize], own: &mut [usize]) -> bool {
        let mut has_moved = false;
        shards.iter().filter_map(|shard| self.of_shard[*shard]).for_each(|member| own[member] += 1);
        for &shard in shards.iter().filter(|it| self.round.shards[**it].load == 0) {
            let candidates = self.candidates[shard].iter().copied();
            let Some(to) = candidates.min_by_key(|it| (own[*it], self.counts[*it])) else {
                continue;
            };
            let from = self.of_shard[shard];
            if from.is_none_or(|it| (own[it], self.counts[it]) > (own[to] + 1, self.counts[to] + 1))
            {
                from.into_iter().for_each(|from| own[from] -= 1);
                own[to] += 1;
                self.lead(shard, to);
                has_moved = true;
            }
        }
        shards.iter().filter_map(|shard| self.of_shard[*shard]).for_each(|member| own[member] = 0);
        has_moved
    }
}

/// The most load that a member may have after it has relieved one with this load.
fn limit(load: i128, is_narrow: bool) -> i128 {
    load * if is_narrow { 31 } else { 28 } / 32
}
