//! Executes the commands on all keys within a transaction or script.
//!
//! A limit aborts the transaction, so all replicas must reach it together. They differ in the expired records that they still
//! hold, so only live keys count.

use bytes::Bytes;

use super::Store;
use super::budget::Purpose;
use super::elements::Outcome;
use crate::all_keys::AllKeys;
use crate::collection::ELEMENTS_MAX;
use crate::command::{Kind, ONLY_LIVE, UnixMillis};
use crate::database::Database;
use crate::large::overhead_bytes;
use crate::level::StoreLevel;
use crate::message::Event;
use crate::pattern;
use crate::reply::{Refusal, Reply};
use crate::reserved::{Prefixes, Reserved};
use crate::slot::{Position, SLOTS, Slot, SlotRange};

/// How many keys are visited between two checks of the limits.
const STEP_KEYS: u32 = 10_000;

impl Store {
    pub(super) fn read_all_keys(&self, now: UnixMillis, command: &AllKeys) -> Outcome {
        self.require_all_slots()?;
        match command {
            AllKeys::Count => {
                self.pending.lost.check(SlotRange::ALL)?;
                let counts =
                    self.slots().iter().map(|slots| self.counts.of(self.selected_id(), *slots));
                Ok(Reply::Counted { keys: counts.fold(0, u64::saturating_add), next: None })
            }
            AllKeys::List { cursor, limit, pattern, kind } => {
                let is_wanted = |key: &[u8], found| {
                    kind.is_none_or(|kind| kind == found)
                        && pattern.as_ref().is_none_or(|pattern| pattern::matches(pattern, key))
                };
                let from = Position::from_number(*cursor);
                let (keys, next) = self.live_keys(now, from, *limit, Purpose::Reply, is_wanted)?;
                Ok(Reply::Keys { keys, next })
            }
            AllKeys::Random { seed } => {
                for from in [seed % (u64::from(SLOTS) << 32), 0].map(Position::from_number) {
                    let (mut keys, _) =
                        self.live_keys(now, from, Some(1), Purpose::Reply, |_, _| true)?;
                    if let Some(key) = keys.pop() {
                        return Ok(Reply::Value(key));
                    }
                }
                Ok(Reply::Missing)
            }
            _ => Err(Refusal::Unsupported.into()),
        }
    }

    pub(super) fn change_all_keys(&mut self, command: &AllKeys) -> Outcome {
        self.require_all_slots()?;
        let before = self.meta.databases.clone();
        match *command {
            _ if self.leaves_out_eventual_keys(command) => return Err(Refusal::Eventual.into()),
            AllKeys::Reserve { version, .. } if version <= self.meta.reserved.version => {}
            AllKeys::Reserve { version, ref prefixes } => {
                let reserved = Reserved { version, prefixes: Prefixes::new(prefixes) };
                self.reserved_before.push(std::mem::replace(&mut self.meta.reserved, reserved));
            }
            AllKeys::Clear if self.rules() < StoreLevel::CrossShard => {
                return self.delete_each_key();
            }
            AllKeys::Clear | AllKeys::ClearUnreserved { in_all_databases: false } => {
                self.meta.databases.flush(self.selected_database().unwrap_or_default())
            }
            AllKeys::ClearAll | AllKeys::ClearUnreserved { in_all_databases: true } => {
                self.meta.databases.flush_all(self.meta.level)
            }
            AllKeys::Swap { a, b } if a == b => {}
            AllKeys::Swap { a, b } => {
                self.end_swapped_watches([a, b])?;
                self.meta.databases.swap(a, b);
            }
            _ => return Err(Refusal::Unsupported.into()),
        }
        self.is_meta_stale = true;
        self.capture_databases(&before);
        self.replicate_all_keys(command, before.with_id(self.selected_id()));
        let has_changed = |id| before.with_id(id) != self.meta.databases.with_id(id);
        if self.notes_changes() && self.counts.ids().any(has_changed) {
            self.feed.stage(Event::Cleared);
        }
        Ok(Reply::Done)
    }

    /// Whether a command is meant to change the eventual keys too. They are in database 0, and no shard can change them.
    fn leaves_out_eventual_keys(&self, command: &AllKeys) -> bool {
        let changes_first = match *command {
            AllKeys::Clear => self.selected_database().unwrap_or_default() == Database::FIRST,
            AllKeys::ClearAll => true,
            AllKeys::Swap { a, b } => a != b && [a, b].contains(&Database::FIRST),
            _ => false,
        };
        changes_first && !self.meta.reserved.prefixes.is_empty()
    }

    /// Takes back all but the first so many changes that the present entry has made to the reserved prefixes.
    pub(super) fn roll_back_reserved(&mut self, kept: usize) {
        if let Some(before) = self.reserved_before.drain(kept..).next() {
            self.meta.reserved = before;
        }
    }

    fn delete_each_key(&mut self) -> Outcome {
        let mut from = Position::START;
        // This pass applies the limits: a deletion is not charged.
        self.live_keys(self.meta.now, Some(from), None, Purpose::Internal, |_, _| true)?;
        while let Reply::Counted { next: Some(next), .. } =
            self.clear(from, Slot::LAST, STEP_KEYS | ONLY_LIVE)?
        {
            from = next;
        }
        Ok(Reply::Done)
    }

    fn require_all_slots(&self) -> Result<(), Refusal> {
        if self.slots() == [SlotRange::ALL] || self.participation.is_some() {
            Ok(())
        } else {
            Err(Refusal::OtherShard)
        }
    }

    /// The first position at or after another that is in the store's slots.
    fn first_owned(&self, from: Position) -> Option<Position> {
        let slots = self.slots().iter().find(|slots| slots.last >= from.slot())?;
        Some(from.max(Position::before_slot(slots.first)))
    }

    /// The wanted keys from a position on, and where to go on. With a limit it makes only one step.
    fn live_keys(
        &self,
        now: UnixMillis,
        mut next: Option<Position>,
        limit: Option<u32>,
        purpose: Purpose,
        is_wanted: impl Fn(&[u8], Kind) -> bool,
    ) -> Outcome<(Vec<Bytes>, Option<Position>)> {
        let step = limit.unwrap_or(STEP_KEYS).min(STEP_KEYS);
        let (mut keys, mut bytes) = (Vec::new(), 0);
        while let Some(from) = next.take().and_then(|next| self.first_owned(next)) {
            next = self.walk(from, Slot::LAST, step, |key, value| {
                if !value.is_live(now) {
                    return false;
                }
                self.count_passed();
                self.pending.budget.charge_work(value.cost(&key));
                if is_wanted(&key, value.kind) {
                    bytes += key.len();
                    keys.push(Bytes::copy_from_slice(&key));
                }
                true
            })?;
            let overhead = if self.visits_any_number() { keys.len() as u64 } else { 0 };
            purpose.check(self, bytes + overhead_bytes(overhead))?;
            if self.passed.get() > ELEMENTS_MAX && !self.visits_any_number() {
                return Err(Refusal::TransactionTooLong.into());
            }
            if limit.is_some() {
                break;
            }
        }
        Ok((keys, next.and_then(|next| self.first_owned(next))))
    }
}
