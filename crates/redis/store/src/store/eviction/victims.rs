//! Chooses the keys to evict.
//!
//! As in Redis, a few keys are sampled for each victim, and the coldest of all samples wait in a small pool.
//!
//! An ordered map can't give a random key. So a sample takes two steps. A slot is drawn, with a chance that follows its number of
//! keys. Then the slot's *hand* moves on to its next key, like that of a clock. Every key thus has the same chance, also if one
//! `{tag}` holds most of them. The volatile policies move the hand over the slot's deadlines instead.
//! Each database's part of a slot is drawn separately, and has its own hand.
//!
//! Each draw searches all runs of the engine. So in a *dense* shard, whose slots have several keys each, LRU and LFU over all
//! keys take several samples from one draw.

use std::ops::Bound;

use bytes::Bytes;
use quorate_core::{SortedMap, SortedSet};
use quorate_engine::EngineError;

use super::accesses::Accesses;
use crate::command::UnixMillis;
use crate::database::Database;
use crate::eviction::Policy;
use crate::slot::{Position, Slot, SlotRange};
use crate::store::databases::{DatabaseId, Partition};
use crate::store::layout::{self, RecordKind};
use crate::store::random::Random;
use crate::store::value::Value;
use crate::store::{Store, map};

/// How many keys are sampled for each victim.
const SAMPLES: usize = 5;
/// How many candidates are kept, for each sample of a draw.
const POOL: usize = 16;
/// A dense shard has at least so many partitions, with two keys on average.
const DENSE_PARTITIONS: usize = 512;
/// How many partitions are drawn together, since that takes a look at all partitions.
const DECK: u64 = 1024;
/// After how many bytes of records a search ends.
const SEARCH_BYTES: usize = 32 << 20;
/// After how many keys that may not be evicted a search gives up.
const MISSES_MAX: usize = 4096;
/// A search that has passed so many of them and found no victim is not repeated for a while.
const MISSES_OF_PAUSE: usize = 64;
const PAUSE_MS: u64 = 100;
/// After how many bytes of keys a search ends, so that its victims fit into an entry.
const VICTIMS_BYTES: usize = 1 << 20;
/// The most bytes of all hands. Beyond that, they begin again.
const HANDS_BYTES: usize = 4 << 20;

/// How warm a key is. The lowest is evicted first.
type Rank = (u8, UnixMillis);

/// A key with its database.
pub(super) type Key = (DatabaseId, Bytes);

/// What is kept between two searches.
pub(super) struct Sampler {
    /// The policy that all else is of.
    policy: Policy,
    /// Partitions that were drawn and not sampled yet.
    deck: Vec<Partition>,
    /// The most samples that one draw from this deck yields.
    samples_per_draw: usize,
    /// The samples that were taken for the next victim already.
    samples_taken: usize,
    /// The record of each partition that was sampled last.
    hands: SortedMap<Partition, Bytes>,
    hands_bytes: usize,
    pool: SortedSet<(Rank, Key)>,
    paused_until: UnixMillis,
    random: Random,
}

/// The keys that a search has chosen.
#[derive(Default)]
pub(super) struct Victims {
    pub(super) keys: Vec<Key>,
    /// The same by database, with their versions.
    pub(super) versions: SortedMap<Database, Vec<(Bytes, Option<Bytes>)>>,
    /// What they count together.
    pub(super) bytes: u64,
    /// Whether no other key was found that may be evicted.
    pub(super) are_all: bool,
    /// Whether the search ended at a large key, because another shard has colder ones.
    pub(super) has_spared: bool,
}

/// One search for victims.
pub(super) struct Search<'a> {
    store: &'a mut Store,
    sampler: &'a mut Sampler,
    accesses: &'a Accesses,
    /// Keys that are being evicted. The search adds its own.
    chosen: &'a mut SortedSet<Key>,
    now: UnixMillis,
    /// Partitions in which no other key may be evicted.
    spent: SortedSet<Partition>,
    passed_bytes: usize,
    misses: usize,
}

impl Sampler {
    pub(super) fn new(policy: Policy, seed: u64) -> Self {
        Sampler {
            policy,
            deck: Vec::new(),
            samples_per_draw: 1,
            samples_taken: 0,
            hands: SortedMap::new(),
            hands_bytes: 0,
            pool: SortedSet::new(),
            paused_until: UnixMillis(0),
            random: Random::new(seed),
        }
    }

    /// Decides how many samples a draw yields. A partition with fewer keys weighs as much as one with that many, so that all
    /// keys keep the same chance.
    fn plan_draws(&mut self, weights: &mut [(Partition, u64)]) {
        let keys = weights.iter().map(|(_, keys)| *keys).fold(0, u64::saturating_add);
        let is_dense = weights.len() >= DENSE_PARTITIONS && keys >= 2 * weights.len() as u64;
        self.samples_per_draw = 1;
        if is_dense && matches!(self.policy, Policy::AllKeysLru | Policy::AllKeysLfu) {
            self.samples_per_draw = SAMPLES;
            for (_, weight) in weights {
                *weight = u64::max(*weight, SAMPLES as u64);
            }
        }
    }

    /// Draws partitions by their weights: at equal distances along the sum of the weights, from a random start.
    fn deal(&mut self, weights: &[(Partition, u64)]) {
        let total: u128 = weights.iter().map(|(_, weight)| u128::from(*weight)).sum();
        let cards = total.min(DECK.into());
        let mut next = u128::from(self.random.next()) % total.max(1);
        let mut passed = 0;
        for (partition, weight) in weights {
            passed += u128::from(*weight) * cards;
            while next < passed {
                self.deck.push(*partition);
                next += total;
            }
        }
    }

    /// The keys of one draw may share a `{tag}` and be equally warm, so the pool grows with the draws.
    fn pool_max(&self) -> usize {
        POOL * self.samples_per_draw
    }

    fn add_sample(&mut self, rank: Rank, (id, name): &Key) {
        self.samples_taken += 1;
        // A copy does not keep the engine's block in memory.
        self.pool.insert((rank, (*id, Bytes::copy_from_slice(name))));
        while self.pool.len() > self.pool_max() {
            self.pool.pop_last();
        }
    }

    fn move_hand(&mut self, partition: Partition, to: &[u8]) {
        if self.hands_bytes > HANDS_BYTES {
            self.reset_hands();
        }
        let before = self.hands.insert(partition, Bytes::copy_from_slice(to));
        self.hands_bytes = self.hands_bytes + to.len() - before.map_or(0, |hand| hand.len());
    }

    fn reset_hand(&mut self, partition: Partition) {
        self.hands_bytes -= self.hands.remove(&partition).map_or(0, |hand| hand.len());
    }

    fn reset_hands(&mut self) {
        self.hands.clear();
        self.hands_bytes = 0;
    }
}

impl<'a> Search<'a> {
    pub(super) fn new(
        store: &'a mut Store,
        sampler: &'a mut Sampler,
        accesses: &'a Accesses,
        chosen: &'a mut SortedSet<Key>,
        now: UnixMillis,
    ) -> Self {
        let policy = store.meta.limit.settings.policy;
        if sampler.policy != policy {
            *sampler = Sampler::new(policy, now.0);
        }
        if matches!(policy, Policy::AllKeysRandom | Policy::VolatileRandom) {
            // Probes leave candidates behind, and the pool would order those by name.
            sampler.pool.clear();
        }
        if policy == Policy::VolatileTtl {
            // The first deadline of a partition is its best candidate.
            sampler.reset_hands();
        }
        let now = now.max(store.meta.now);
        Search {
            store,
            sampler,
            accesses,
            chosen,
            now,
            spent: SortedSet::new(),
            passed_bytes: 0,
            misses: 0,
        }
    }

    /// Chooses keys until they count so many bytes, and at most so many keys. Keys that can't be read end the search.
    /// So does a key that alone has more bytes and is warmer than `coldness_min`.
    pub(super) fn choose(mut self, bytes: u64, keys_max: usize, coldness_min: u64) -> Victims {
        if self.now < self.sampler.paused_until {
            return Victims { are_all: true, ..Victims::default() };
        }
        let mut victims = Victims::default();
        let mut key_bytes = 0;
        // The pool may be full of keys that are no candidates any more.
        for _ in 0..keys_max + self.sampler.pool_max() {
            let is_long = self.passed_bytes > SEARCH_BYTES || key_bytes > VICTIMS_BYTES;
            if victims.bytes >= bytes || victims.keys.len() >= keys_max || is_long {
                break;
            }
            match self.choose_one(&mut victims, bytes, coldness_min) {
                Ok(added) if !victims.are_all && !victims.has_spared => key_bytes += added,
                _ => break,
            }
        }
        if self.chosen.is_empty() && self.misses >= MISSES_OF_PAUSE {
            self.sampler.paused_until = self.now.after(PAUSE_MS);
        }
        victims
    }

    /// The coldness of the next victim; 0 if there is none.
    pub(super) fn probe(mut self) -> Result<u64, EngineError> {
        while self.now >= self.sampler.paused_until {
            self.fill_pool()?;
            let Some((rank, key)) = self.sampler.pool.first() else {
                if self.misses >= MISSES_OF_PAUSE {
                    self.sampler.paused_until = self.now.after(PAUSE_MS);
                }
                break;
            };
            if self.candidate(key, None)?.is_some_and(|value| self.rank(key, &value) <= *rank) {
                return Ok(self.coldness(*rank));
            }
            self.sampler.pool.pop_first();
        }
        Ok(0)
    }

    /// A rank as a number above 0 that shards can compare by ratio. Each step of the LFU counter halves it.
    fn coldness(&self, (frequency, time): Rank) -> u64 {
        match self.sampler.policy {
            Policy::AllKeysRandom | Policy::VolatileRandom | Policy::NoEviction => 1,
            Policy::VolatileTtl => u64::MAX / time.0.saturating_sub(self.now.0).max(1),
            _ => {
                let idle = self.accesses.idle_ms(self.now, time).max(1).saturating_mul(1 << 24);
                idle.unbounded_shr(frequency.into()).max(1)
            }
        }
    }

    /// Makes the coldest candidate a victim, if it still is as cold. Returns the length of its key then, and else 0.
    fn choose_one(
        &mut self,
        victims: &mut Victims,
        wanted_bytes: u64,
        coldness_min: u64,
    ) -> Result<usize, EngineError> {
        self.fill_pool()?;
        let Some((rank, key)) = self.sampler.pool.pop_first() else {
            victims.are_all = true;
            return Ok(0);
        };
        let Some(value) = self.candidate(&key, None)? else { return Ok(0) };
        if self.rank(&key, &value) > rank {
            return Ok(0);
        }
        let (id, name) = &key;
        let bytes = self.store.read_in(*id, |store| store.bytes_of(name, &value))?;
        if bytes > wanted_bytes && self.coldness(rank) < coldness_min {
            victims.has_spared = true;
            return Ok(0);
        }
        let version = self.store.read_in(*id, |store| store.version_of(self.now, name, &value))?;
        let Some(database) = self.store.meta.databases.with_id(*id) else { return Ok(0) };
        victims.versions.entry(database).or_default().push((name.clone(), version));
        victims.keys.push(key.clone());
        victims.bytes = victims.bytes.saturating_add(bytes);
        self.chosen.insert(key.clone());
        Ok(name.len())
    }

    fn fill_pool(&mut self) -> Result<(), EngineError> {
        let is_random =
            matches!(self.sampler.policy, Policy::AllKeysRandom | Policy::VolatileRandom);
        let wanted = if is_random { 1 } else { SAMPLES };
        while self.sample()? && self.sampler.samples_taken < wanted {}
        self.sampler.samples_taken = self.sampler.samples_taken.saturating_sub(wanted);
        Ok(())
    }

    fn rank(&self, (id, key): &Key, value: &Value) -> Rank {
        match self.sampler.policy {
            _ if !value.is_live(self.now) => Rank::default(),
            Policy::AllKeysLru | Policy::VolatileLru => (0, self.accesses.of(*id, key).last),
            Policy::AllKeysLfu | Policy::VolatileLfu => {
                let access = self.accesses.of(*id, key);
                (access.frequency(self.now), access.last)
            }
            Policy::VolatileTtl => (0, value.deadline.unwrap_or_default()),
            Policy::AllKeysRandom | Policy::VolatileRandom | Policy::NoEviction => Rank::default(),
        }
    }

    /// The value of a key, if it may be evicted and is not being evicted. `record` is its record, if the caller has read that.
    fn candidate(&self, key: &Key, record: Option<Bytes>) -> Result<Option<Value>, EngineError> {
        let (id, name) = key;
        if self.chosen.contains(key) || !self.store.meta.owns(Slot::of(name)) {
            return Ok(None);
        }
        self.store.read_in(*id, |store| {
            let value = match record {
                Some(record) => Some(Value::decode(record)?),
                None => store.load_value(name)?,
            };
            let Some(value) = value else { return Ok(None) };
            Ok(store.may_evict(name, &value)?.then_some(value))
        })
    }

    /// Adds the candidates of one draw to the pool. Returns whether there were any.
    fn sample(&mut self) -> Result<bool, EngineError> {
        while self.misses < MISSES_MAX
            && let Some(partition) = self.draw_partition()
        {
            if !self.spent.contains(&partition)
                && !self.store.is_flushed(partition.0)
                && self.sample_in(partition)?
            {
                return Ok(true);
            }
            self.spent.insert(partition);
        }
        Ok(false)
    }

    fn draw_partition(&mut self) -> Option<Partition> {
        if self.sampler.deck.is_empty() {
            let store = &*self.store;
            let partitions: Vec<Partition> = match self.sampler.policy.is_volatile() {
                true => store.deadlines.partitions().collect(),
                false => store
                    .ids_in_use()
                    .flat_map(|id| store.counts.partitions(id, Slot::FIRST))
                    .collect(),
            };
            let is_left = |it: &Partition| {
                store.meta.owns(it.1) && !store.is_flushed(it.0) && !self.spent.contains(it)
            };
            let weigh = |(id, slot)| {
                ((id, slot), store.counts.of(id, SlotRange { first: slot, last: slot }))
            };
            let mut weights: Vec<_> = partitions.into_iter().filter(is_left).map(weigh).collect();
            self.sampler.plan_draws(&mut weights);
            self.sampler.deal(&weights);
        }
        let Sampler { deck, random, .. } = &mut *self.sampler;
        (!deck.is_empty()).then(|| deck.swap_remove(random.below(deck.len() as u64) as usize))
    }

    /// Moves the hand of a partition over its next candidates, at most once around. Returns whether it has sampled any.
    fn sample_in(&mut self, partition: Partition) -> Result<bool, EngineError> {
        let is_volatile = self.sampler.policy.is_volatile();
        let (start, end) = match is_volatile {
            true => layout::deadlines_from(partition, UnixMillis(0)),
            false => layout::values_from(partition.0, Position::before_slot(partition.1)),
        };
        let turn = match self.sampler.hands.get(&partition).cloned() {
            Some(hand) => {
                vec![(Bound::Excluded(hand.clone()), end), (start, Bound::Included(hand))]
            }
            None => vec![(start, end)],
        };
        let store = &*self.store;
        let records =
            turn.into_iter().flat_map(|bounds| map::scan(&store.engine, &store.pending, bounds));
        let (mut is_empty, mut samples) = (true, 0_usize);
        for record in records {
            let (raw, stored) = record?;
            is_empty = false;
            let (name, record) = match layout::place(&raw)? {
                RecordKind::Value(_, _, key) => {
                    let (name, record) = key.split_record(stored)?;
                    (Some(name), Some(record))
                }
                RecordKind::Deadline(_, _, key) => (store.whole_key(partition, key)?, None),
                _ => continue,
            };
            let Some(name) = name else { continue };
            let key = (partition.0, name);
            if let Some(value) = self.candidate(&key, record)? {
                self.passed_bytes += raw.len().max(key.1.len()) + value.data.len();
                let rank = self.rank(&key, &value);
                self.sampler.add_sample(rank, &key);
                samples += 1;
            } else {
                self.misses += usize::from(!self.chosen.contains(&key));
            }
            if samples == self.sampler.samples_per_draw || self.misses >= MISSES_MAX {
                self.sampler.move_hand(partition, &raw);
                return Ok(samples > 0);
            }
        }
        if samples > 0 {
            // One draw covers this partition, and without a hand it takes only one scan.
            self.sampler.reset_hand(partition);
        }
        if is_empty && is_volatile {
            self.store.deadlines.set(partition, None);
        }
        Ok(samples > 0)
    }
}
