//! When and how often keys were used, in bounded memory.
//!
//! There are two generations. An access moves its key to the young one. When that is full it becomes the old one, and the keys
//! that were left in the old one are forgotten. A key that is not known counts as colder than all others. Keys are known by their
//! slot and hash, so two of them may share an entry; that only makes one look warmer.
//!
//! The frequency is a logarithmic counter (Morris, "Counting large numbers of events in small registers", 1978) with the default
//! parameters of Redis.

use std::collections::BTreeMap;

use crate::command::UnixMillis;
use crate::slot::Position;
use crate::store::databases::DatabaseId;
use crate::store::random::Random;

/// The fewest and the most keys of a generation. Between them, it has twice as many as the shard.
const GENERATION_MIN: u64 = 1 << 10;
const GENERATION_MAX: u64 = 1 << 18;
/// The counter of a new key. It is above 0, so that the key outlives those that have gone cold.
const COUNTER_AT_FIRST: u8 = 5;
/// With each step above that, so many more accesses are needed for the next one.
const ACCESSES_PER_STEP: u64 = 10;
/// The counter falls by one in so much time without an access.
const DECAY_MS: u64 = 60_000;

/// What is known of the accesses to one key.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Access {
    pub(super) last: UnixMillis,
    counter: u8,
}

/// The accesses to the keys of a shard.
pub(super) struct Accesses {
    young: BTreeMap<Position, Access>,
    old: BTreeMap<Position, Access>,
    /// At how many young keys it is decided next whether their generation is full.
    checked_at: u64,
    /// A key that is not known was last used before this time.
    since: UnixMillis,
    /// When the young generation began.
    young_since: UnixMillis,
    random: Random,
}

impl Access {
    /// The counter at a time.
    pub(super) fn frequency(self, now: UnixMillis) -> u8 {
        let steps = now.0.saturating_sub(self.last.0) / DECAY_MS;
        self.counter.saturating_sub(u8::try_from(steps).unwrap_or(u8::MAX))
    }
}

impl Accesses {
    pub(super) fn new(now: UnixMillis) -> Self {
        Accesses {
            young: BTreeMap::new(),
            old: BTreeMap::new(),
            checked_at: GENERATION_MIN,
            since: now,
            young_since: now,
            random: Random::new(now.0),
        }
    }

    pub(super) fn of(&self, id: DatabaseId, key: &[u8]) -> Access {
        self.known(position_of(id, key)).unwrap_or_default()
    }

    /// For how many seconds a key has not been used, at least.
    pub(super) fn idle_seconds(&self, now: UnixMillis, id: DatabaseId, key: &[u8]) -> u64 {
        self.idle_ms(now, self.of(id, key).last) / 1000
    }

    /// The same in milliseconds, for a key with this [last](Access::last) access.
    pub(super) fn idle_ms(&self, now: UnixMillis, last: UnixMillis) -> u64 {
        now.0.saturating_sub(last.max(self.since).0)
    }

    /// Notes an access. `keys` tells how many keys the shard has.
    pub(super) fn note(
        &mut self,
        now: UnixMillis,
        id: DatabaseId,
        key: &[u8],
        keys: impl FnOnce() -> u64,
    ) {
        let position = position_of(id, key);
        let counter = self.known(position).map_or(COUNTER_AT_FIRST, |access| {
            let counter = access.frequency(now);
            let odds = u64::from(counter.saturating_sub(COUNTER_AT_FIRST)) * ACCESSES_PER_STEP + 1;
            counter.saturating_add(u8::from(self.random.below(odds) == 0))
        });
        self.young.insert(position, Access { last: now, counter });
        if self.young.len() as u64 >= self.checked_at {
            let capacity = keys().saturating_mul(2).clamp(GENERATION_MIN, GENERATION_MAX);
            if self.young.len() as u64 >= capacity {
                self.old = std::mem::take(&mut self.young);
                self.since = std::mem::replace(&mut self.young_since, now);
            }
            self.checked_at = capacity.max(self.young.len() as u64 + GENERATION_MIN);
        }
    }

    fn known(&self, position: Position) -> Option<Access> {
        self.young.get(&position).or_else(|| self.old.get(&position)).copied()
    }
}

/// What a key is known by. Its hash differs from one database to another.
fn position_of(id: DatabaseId, key: &[u8]) -> Position {
    let position = Position::before_key(key);
    Position::new(position.slot(), position.hash() ^ id.0 as u32)
}
