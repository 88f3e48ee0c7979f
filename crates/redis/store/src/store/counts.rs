//! How many keys and bytes each slot has, in memory; the engine has a record for each slot with keys.
//!
//! The record holds the number of keys. A byte may follow that says whether there is garbage, and behind that the slot's bytes.
//! Both numbers are those of the implicit database id. Each other id follows with three numbers: itself, its keys and its bytes.
//! If the byte says that keys expire, the numbers of each id are followed by its [`Expiring`].

use bytes::Bytes;
use quorate_core::{SortedMap, SortedSet};
use quorate_engine::EngineError;

use super::databases::{DatabaseId, Partition};
use super::garbage::Garbage;
use super::layout::{count_key, damaged};
use super::pending::Pending;
use crate::command::UnixMillis;
use crate::slot::{Slot, SlotRange};

/// Behind the number of keys in the record of a slot that has elements of values that are gone.
const HAS_GARBAGE: u8 = 1;
/// In the same byte: the slot has records that outlast its keys.
const IS_PINNED: u8 = 2;
/// In the same byte, from feature level 11 on: the slot has keys that expire.
const HAS_EXPIRING: u8 = 4;

/// The length of a record's part for the implicit id, and for each other one.
const HEAD_BYTES: usize = 17;
const OTHER_BYTES: usize = 24;
/// The length of an [`Expiring`] behind either.
const EXPIRING_BYTES: usize = 24;

/// The number of keys by slot. Keys that have expired count until they are removed.
#[derive(Clone, Debug, Default)]
pub(super) struct Counts {
    /// No entry is empty.
    databases: SortedMap<DatabaseId, Tally>,
    /// The slots that have records.
    slots: SortedSet<Slot>,
    /// The slots that keep their record without any key.
    pinned: SortedSet<Slot>,
    /// The slots whose record is not as it is here.
    stale: SortedSet<Slot>,
    /// What the present command has changed, to be taken back if it fails.
    changed: Vec<(Partition, Change)>,
}

#[derive(Clone, Copy, Debug)]
enum Change {
    Keys(i64),
    Expiring(Expiring),
}

/// Keys that expire, or a change of them. The numbers wrap, so that a change can be negative.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Expiring {
    keys: u64,
    /// The sum of their deadlines.
    deadlines_ms: u128,
}

/// The counts of one database. No map holds a 0.
#[derive(Clone, Debug, Default)]
struct Tally {
    keys: SortedMap<Slot, u64>,
    /// Their sum. It is wide enough for whatever a damaged state says.
    all_keys: u128,
    /// The bytes of the slots that are owned, while there is a memory limit, and their sum.
    bytes: SortedMap<Slot, u64>,
    all_bytes: u64,
    expiring: SortedMap<Slot, Expiring>,
}

impl Expiring {
    /// One key with this deadline, or none.
    pub(super) fn of(deadline: Option<UnixMillis>) -> Self {
        deadline.map_or_else(Self::default, |it| Expiring { keys: 1, deadlines_ms: it.0.into() })
    }

    fn plus(self, other: Self) -> Self {
        Expiring {
            keys: self.keys.wrapping_add(other.keys),
            deadlines_ms: self.deadlines_ms.wrapping_add(other.deadlines_ms),
        }
    }

    pub(super) fn minus(self, other: Self) -> Self {
        Expiring {
            keys: self.keys.wrapping_sub(other.keys),
            deadlines_ms: self.deadlines_ms.wrapping_sub(other.deadlines_ms),
        }
    }

    /// How many keys they are, and their mean time left in milliseconds.
    pub(super) fn at(self, now: UnixMillis) -> (u64, u64) {
        let mean = self.deadlines_ms / u128::from(self.keys.max(1));
        (self.keys, u64::try_from(mean).unwrap_or(u64::MAX).saturating_sub(now.0))
    }

    /// The three numbers of its stored form.
    fn numbers(self) -> [u64; 3] {
        [self.keys, self.deadlines_ms as u64, (self.deadlines_ms >> 64) as u64]
    }

    fn from_numbers([keys, low, high]: [u64; 3]) -> Self {
        Expiring { keys, deadlines_ms: u128::from(high) << 64 | u128::from(low) }
    }
}

impl Tally {
    fn add_expiring(&mut self, slot: Slot, by: Expiring) {
        let expiring = self.expiring.entry(slot).or_default();
        *expiring = expiring.plus(by);
        if *expiring == Expiring::default() {
            self.expiring.remove(&slot);
        }
    }

    fn set_keys(&mut self, slot: Slot, keys: u64) {
        let before = if keys > 0 { self.keys.insert(slot, keys) } else { self.keys.remove(&slot) };
        self.all_keys = self.all_keys - u128::from(before.unwrap_or(0)) + u128::from(keys);
    }

    /// The number of keys in some slots. It visits no slot if the range has all keys, as a shard's own range does unless a split
    /// has left some behind.
    fn keys_in(&self, SlotRange { first, last }: SlotRange) -> u64 {
        let mut slots = self.keys.keys();
        let has_all = slots.next().is_none_or(|it| (first..=last).contains(it))
            && slots.next_back().is_none_or(|it| *it <= last);
        let sum = match has_all {
            true => self.all_keys,
            false => self.keys.range(first..=last).map(|(_, keys)| u128::from(*keys)).sum(),
        };
        u64::try_from(sum).unwrap_or(u64::MAX)
    }

    fn set_bytes(&mut self, slot: Slot, bytes: u64) {
        let before =
            if bytes > 0 { self.bytes.insert(slot, bytes) } else { self.bytes.remove(&slot) };
        self.all_bytes = self.all_bytes.saturating_sub(before.unwrap_or(0)).saturating_add(bytes);
    }

    /// The keys and the bytes of a slot.
    fn of(&self, slot: Slot) -> [u64; 2] {
        [&self.keys, &self.bytes].map(|counts| counts.get(&slot).copied().unwrap_or(0))
    }

    fn is_empty(&self) -> bool {
        self.keys.is_empty() && self.bytes.is_empty() && self.expiring.is_empty()
    }
}

impl Counts {
    /// Takes a slot's record in. Returns whether the slot has garbage.
    pub(super) fn load(&mut self, slot: Slot, record: &[u8]) -> Result<bool, EngineError> {
        if !is_count_record(record) {
            return Err(damaged("the number of a slot's keys", "it has a wrong length"));
        }
        let number = |at: usize| {
            record.get(at..).and_then(<[u8]>::first_chunk).map_or(0, |it| u64::from_le_bytes(*it))
        };
        let numbers = |at: usize| [at, at + 8, at + 16].map(number);
        let flags = record.get(8).copied().unwrap_or(0);
        let expiring_bytes = if flags & HAS_EXPIRING != 0 { EXPIRING_BYTES } else { 0 };
        let others = (HEAD_BYTES + expiring_bytes..record.len())
            .step_by(OTHER_BYTES + expiring_bytes)
            .map(|at| (numbers(at), at + OTHER_BYTES));
        let implicit = ([DatabaseId::IMPLICIT.0, number(0), number(9)], HEAD_BYTES);
        for ([id, keys, bytes], end) in others.chain([implicit]) {
            self.change(DatabaseId(id), |tally| {
                if keys > 0 {
                    tally.set_keys(slot, keys);
                }
                tally.set_bytes(slot, bytes);
                if expiring_bytes > 0 {
                    tally.add_expiring(slot, Expiring::from_numbers(numbers(end)));
                }
            });
        }
        self.slots.insert(slot);
        self.pinned.extend((flags & IS_PINNED != 0).then_some(slot));
        Ok(flags & HAS_GARBAGE != 0)
    }

    /// Has a slot keep its record from now on, because it has other records that outlast its keys.
    pub(super) fn pin(&mut self, slot: Slot) {
        if self.pinned.insert(slot) {
            self.touch(slot);
        }
    }

    pub(super) fn is_pinned(&self, slot: Slot) -> bool {
        self.pinned.contains(&slot)
    }

    /// Has the slot's record written again, because garbage came or went.
    pub(super) fn touch(&mut self, slot: Slot) {
        self.slots.insert(slot);
        self.stale.insert(slot);
    }

    pub(super) fn begin(&mut self) {
        self.changed.clear();
    }

    pub(super) fn roll_back(&mut self) {
        self.roll_back_to(0);
    }

    /// How many changes the present command has made.
    pub(super) fn changes(&self) -> usize {
        self.changed.len()
    }

    /// Takes back all but so many of them.
    pub(super) fn roll_back_to(&mut self, kept: usize) {
        for (partition, change) in self.changed.split_off(kept).into_iter().rev() {
            match change {
                Change::Keys(by) => self.shift(partition, -by),
                Change::Expiring(by) => {
                    self.shift_expiring(partition, Expiring::default().minus(by));
                }
            }
        }
    }

    /// Counts a key that was added (1) or removed (-1).
    pub(super) fn add(&mut self, partition: Partition, by: i64) {
        self.shift(partition, by);
        self.changed.push((partition, Change::Keys(by)));
    }

    /// Counts deadlines that came or went.
    pub(super) fn add_expiring(&mut self, partition: Partition, by: Expiring) {
        self.shift_expiring(partition, by);
        self.changed.push((partition, Change::Expiring(by)));
    }

    fn shift_expiring(&mut self, (id, slot): Partition, by: Expiring) {
        self.change(id, |tally| tally.add_expiring(slot, by));
        self.stale.insert(slot);
    }

    fn shift(&mut self, (id, slot): Partition, by: i64) {
        let mut is_new = false;
        self.change(id, |tally| {
            let count = tally.keys.entry(slot).or_default();
            is_new = *count == 0;
            tally.all_keys -= u128::from(*count);
            *count = count.saturating_add_signed(by);
            tally.all_keys += u128::from(*count);
            if *count == 0 {
                tally.keys.remove(&slot);
            }
        });
        self.slots.extend(is_new.then_some(slot));
        self.stale.insert(slot);
    }

    fn change(&mut self, id: DatabaseId, change: impl FnOnce(&mut Tally)) {
        let tally = self.databases.entry(id).or_default();
        change(tally);
        if tally.is_empty() {
            self.databases.remove(&id);
        }
    }

    fn change_all(&mut self, mut change: impl FnMut(&mut Tally)) {
        self.databases.retain(|_, tally| {
            change(tally);
            !tally.is_empty()
        });
    }

    /// The bytes of a database in all slots that are owned.
    pub(super) fn bytes(&self, id: DatabaseId) -> u64 {
        self.databases.get(&id).map_or(0, |tally| tally.all_bytes)
    }

    /// Counts bytes that came or went. This is not taken back with a command.
    pub(super) fn add_bytes(&mut self, (id, slot): Partition, by: i64) {
        self.change(id, |tally| {
            let before = tally.bytes.get(&slot).copied().unwrap_or_default();
            tally.set_bytes(slot, before.saturating_add_signed(by));
        });
        self.touch(slot);
    }

    /// Sets the bytes of all slots to 0.
    pub(super) fn clear_bytes(&mut self) {
        self.stale.extend(self.databases.values().flat_map(|tally| tally.bytes.keys()));
        self.change_all(|tally| (tally.bytes, tally.all_bytes) = Default::default());
    }

    /// Has the bytes of slots that were given up stop counting.
    pub(super) fn give_up_bytes(&mut self, slots: &SortedSet<Slot>) {
        self.change_all(|tally| slots.iter().for_each(|slot| tally.set_bytes(*slot, 0)));
    }

    /// Forgets all other slots than these.
    pub(super) fn keep_only(&mut self, slots: SlotRange) {
        self.change_all(|tally| {
            tally.keys.retain(|slot, _| slots.contains(*slot));
            tally.bytes.retain(|slot, _| slots.contains(*slot));
            tally.expiring.retain(|slot, _| slots.contains(*slot));
            tally.all_keys = tally.keys.values().map(|keys| u128::from(*keys)).sum();
            tally.all_bytes = tally.bytes.values().copied().fold(0, u64::saturating_add);
        });
        for set in [&mut self.slots, &mut self.pinned, &mut self.stale] {
            set.retain(|slot| slots.contains(*slot));
        }
    }

    /// Forgets a slot of which nothing is left.
    pub(super) fn forget(&mut self, slot: Slot) {
        self.change_all(|tally| {
            tally.set_keys(slot, 0);
            tally.expiring.remove(&slot);
        });
        self.slots.remove(&slot);
        self.pinned.remove(&slot);
        self.stale.remove(&slot);
    }

    /// The number of a database's keys in a range of slots.
    pub(super) fn of(&self, id: DatabaseId, slots: SlotRange) -> u64 {
        self.databases.get(&id).map_or(0, |tally| tally.keys_in(slots))
    }

    /// The keys of a database in a range of slots that expire, as far as they are counted (`expirations.rs`).
    pub(super) fn expiring(
        &self,
        id: DatabaseId,
        SlotRange { first, last }: SlotRange,
    ) -> Expiring {
        let tally = self.databases.get(&id).into_iter();
        let slots = tally.flat_map(|tally| tally.expiring.range(first..=last));
        slots.fold(Expiring::default(), |sum, (_, expiring)| sum.plus(*expiring))
    }

    /// The ids that have keys, in order. Flushed ones are included.
    pub(super) fn ids(&self) -> impl DoubleEndedIterator<Item = DatabaseId> {
        self.databases.iter().filter(|(_, tally)| !tally.keys.is_empty()).map(|(id, _)| *id)
    }

    /// The partitions of a database that have keys, in order from a slot on.
    pub(super) fn partitions(
        &self,
        id: DatabaseId,
        first: Slot,
    ) -> impl Iterator<Item = Partition> {
        let tally = self.databases.get(&id).into_iter();
        tally.flat_map(move |tally| tally.keys.range(first..)).map(move |(slot, _)| (id, *slot))
    }

    /// The slots that have records, in order from one on.
    pub(super) fn slots_from(&self, first: Slot) -> impl Iterator<Item = Slot> {
        self.slots.range(first..).copied()
    }

    pub(super) fn is_stale(&self) -> bool {
        !self.stale.is_empty()
    }

    /// Adds the records that have changed to a batch. A slot with garbage keeps its record.
    pub(super) fn write(&mut self, garbage: &Garbage, pending: &mut Pending) {
        for slot in std::mem::take(&mut self.stale) {
            if pending.lost.check(SlotRange { first: slot, last: slot }).is_err() {
                continue;
            }
            let record = self.record(slot, garbage.is_in(slot));
            if record.is_none() {
                self.slots.remove(&slot);
            }
            pending.set(count_key(slot), record);
        }
    }

    /// The record of a slot; none if it needs none.
    fn record(&self, slot: Slot, has_garbage: bool) -> Option<Bytes> {
        let (mut count, mut bytes, mut others) = (0, 0, Vec::new());
        let has_expiring = self.databases.values().any(|it| it.expiring.contains_key(&slot));
        let mut put = |numbers: [u64; 3]| {
            others.extend_from_slice(numbers.map(u64::to_le_bytes).as_flattened());
        };
        let expiring = |tally: Option<&Tally>| {
            let own = tally.and_then(|tally| tally.expiring.get(&slot));
            has_expiring.then(|| own.copied().unwrap_or_default().numbers())
        };
        expiring(self.databases.get(&DatabaseId::IMPLICIT)).into_iter().for_each(&mut put);
        for (id, tally) in &self.databases {
            match tally.of(slot) {
                counts if *id == DatabaseId::IMPLICIT => [count, bytes] = counts,
                [0, _] => {}
                [keys, bytes] => {
                    put([id.0, keys, bytes]);
                    expiring(Some(tally)).into_iter().for_each(&mut put);
                }
            }
        }

        let has_garbage = if has_garbage { HAS_GARBAGE } else { 0 };
        let flags = has_garbage | if self.pinned.contains(&slot) { IS_PINNED } else { 0 };
        let flags = flags | if has_expiring { HAS_EXPIRING } else { 0 };
        let parts: [&[u8]; 4] = [&count.to_le_bytes(), &[flags], &bytes.to_le_bytes(), &others];
        let needed =
            if bytes > 0 || !others.is_empty() { parts.len() } else { 1 + usize::from(flags != 0) };
        let record = parts[..needed].concat();
        (count > 0 || flags != 0 || !others.is_empty()).then(|| record.into())
    }
}

/// A slot's record with other ids for its databases. None if a database with keys has no such id.
pub(super) fn translate_counts(
    slot: Slot,
    record: &[u8],
    translate: &dyn Fn(DatabaseId) -> Option<DatabaseId>,
) -> Option<Bytes> {
    let mut counts = Counts::default();
    let has_garbage = counts.load(slot, record).ok()?;
    for (id, tally) in std::mem::take(&mut counts.databases) {
        if !tally.keys.is_empty() {
            counts.databases.insert(translate(id)?, tally);
        }
    }
    counts.record(slot, has_garbage)
}

/// Whether a record has the form of a slot's counts.
pub(super) fn is_count_record(record: &[u8]) -> bool {
    match record.get(8..) {
        Some([] | [1..=3]) => true,
        Some([flags, ..]) if flags & HAS_EXPIRING != 0 => {
            record.len() % (OTHER_BYTES + EXPIRING_BYTES) == HEAD_BYTES + EXPIRING_BYTES
        }
        _ => record.len() % OTHER_BYTES == HEAD_BYTES,
    }
}
