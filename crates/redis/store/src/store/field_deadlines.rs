//! How a hash keeps the deadlines of its fields.
//!
//! A field with a deadline has two more records. One finds the deadline by the field's name. The other puts the field into an
//! order by deadline, which is that of a sorted set (`ranks.rs`). So the expired fields are counted without reading them. A hash
//! without such fields has none of these records, and its own record is not longer. The first deadline unpacks a hash.
//!
//! A field is gone for every command from its deadline on, and its records are removed later. Replicas do that at different
//! times. So nothing that a command answers or decides may depend on how many expired fields are still stored: not the version
//! of the hash, not a limit, and not [`Store::passed`].

use bytes::Bytes;
use quorate_engine::EngineError;

use super::Store;
use super::budget::{STEP_BYTES, cost};
use super::elements::{Elements, NAMES, Outcome};
use super::forms::Walk;
use super::layout::{Bounds, damaged};
use super::named::name_in;
use super::names::Name;
use super::ranks::place_in;
use super::value::Value;
use super::{map, ranks};
use crate::command::{Kind, UnixMillis};
use crate::score::Score;
use crate::slot::Slot;

/// Where the deadlines are, by the names of their fields.
pub(super) const DEADLINES: u8 = b't';
/// The length of the record of a hash in which no field has a deadline.
const PLAIN_BYTES: usize = 24;
/// Times are signed numbers for clients.
pub(super) const LAST_TIME: UnixMillis = UnixMillis(i64::MAX as u64);

/// A score that has the same order as the time.
fn score_at(time: UnixMillis) -> Score {
    let lowest = u64::from_be_bytes(Score::LOWEST.to_be_bytes());
    Score::from_be_bytes((lowest + time.min(LAST_TIME).0).to_be_bytes()).unwrap_or(Score::HIGHEST)
}

fn time_of(score: Score) -> UnixMillis {
    let [score, lowest] = [score, Score::LOWEST].map(|it| u64::from_be_bytes(it.to_be_bytes()));
    UnixMillis(score - lowest)
}

impl Value {
    /// The elements of a hash in which some field has a deadline. Their slot is not known.
    fn expiring_hash(&self) -> Option<Elements> {
        let is_such = self.kind == Kind::Hash && !self.is_packed && self.data.len() > PLAIN_BYTES;
        is_such.then(|| Elements::of(&[], self).ok().flatten()).flatten()
    }

    /// Whether it is a hash whose fields have all expired.
    pub(super) fn has_no_field_left(&self, now: UnixMillis) -> bool {
        self.expiring_hash()
            .is_some_and(|hash| hash.expiring == hash.length && time_of(hash.highest) <= now)
    }

    /// When the first of its fields expires.
    pub(super) fn first_field_deadline(&self) -> Option<UnixMillis> {
        self.expiring_hash().map(|hash| time_of(hash.lowest))
    }
}

impl Elements {
    /// Where the deadline of a field is.
    pub(super) fn deadline_key(&self, name: Name<&[u8]>) -> Bytes {
        self.key(DEADLINES, &[&name.padded()])
    }

    /// Whether fields are stored that have expired.
    pub(super) fn has_expired_fields(&self) -> bool {
        self.expiring > 0 && time_of(self.lowest) <= self.seen_at
    }

    /// Whether a field that has not expired has a deadline.
    pub(super) fn has_field_deadlines(&self) -> bool {
        self.expiring > 0 && time_of(self.highest) > self.seen_at
    }
}

impl Store {
    /// The elements as a read at a time sees them: their length counts no field that has expired. They must not be written back.
    pub(super) fn seen_at(
        &self,
        now: UnixMillis,
        mut elements: Elements,
    ) -> Result<Elements, EngineError> {
        elements.seen_at = now;
        if elements.has_expired_fields() {
            let (passed, was_charging) = (self.passed.get(), self.pending.budget.suspend());
            let expired = self.rank(&elements, &score_at(now).behind())?;
            self.passed.set(passed);
            self.pending.budget.set_charging(was_charging);
            elements.length = elements.length.saturating_sub(expired);
        }
        Ok(elements)
    }

    /// Whether a value is a hash that loses neither its key nor a field between the store's time and a later one.
    pub(super) fn keeps_its_fields(&self, until: UnixMillis, key: &[u8], value: &Value) -> bool {
        let Some(hash) = value.expiring_hash().filter(|_| value.is_live(until)) else {
            return false;
        };
        let length = |at| {
            self.seen_at(at, Elements { slot: Slot::of(key), ..hash.clone() }).map(|it| it.length)
        };
        matches!((length(self.meta.now), length(until)), (Ok(before), Ok(after)) if before == after)
    }

    /// The value as it is once its expired fields are removed, and without what says when the others expire.
    pub(super) fn without_field_deadlines(
        &self,
        now: UnixMillis,
        key: &[u8],
        value: Value,
    ) -> Result<Value, EngineError> {
        let Some(hash) = value.expiring_hash() else { return Ok(value) };
        let hash = self.seen_at(now, Elements { slot: Slot::of(key), ..hash })?;
        Ok(Value { data: Elements { expiring: 0, ..hash }.encode(), ..value })
    }

    /// When a field expires or has expired, if it has a deadline.
    pub(super) fn field_deadline(
        &self,
        hash: &Elements,
        name: &[u8],
    ) -> Result<Option<UnixMillis>, EngineError> {
        if hash.expiring == 0 { Ok(None) } else { self.stored_deadline(hash, Name::of(name)) }
    }

    fn stored_deadline(
        &self,
        hash: &Elements,
        name: Name<&[u8]>,
    ) -> Result<Option<UnixMillis>, EngineError> {
        if hash.expiring == 0 {
            return Ok(None);
        }
        let record = map::get(&self.engine, &self.pending, &hash.deadline_key(name))?;
        let time = record.map(|record| record[..].try_into().map(u64::from_le_bytes)).transpose();
        let time = time.map_err(|_| damaged("the deadline of a field", "it has a wrong length"))?;
        Ok(time.map(UnixMillis))
    }

    /// The names of the fields whose deadlines are still to come. No expired field is passed, and nothing is charged.
    pub(super) fn fields_yet_to_expire(&self, hash: &Elements) -> Walk<'_, Name> {
        if !hash.has_field_deadlines() {
            return Box::new(std::iter::empty());
        }
        let bounds = self.members_from(hash, &score_at(hash.seen_at).behind());
        let records = map::scan(&self.engine, &self.pending, bounds);
        Box::new(records.map(|it| {
            it.map(|(key, _)| Name::from_padded(place_in(&key).slice(size_of::<Score>()..)))
        }))
    }

    /// Whether a stored element is a field that has expired.
    pub(super) fn has_expired(
        &self,
        elements: &Elements,
        name: Name<&[u8]>,
    ) -> Result<bool, EngineError> {
        Ok(elements.has_expired_fields()
            && self.stored_deadline(elements, name)?.is_some_and(|time| time <= elements.seen_at))
    }

    /// The record of an element with a name, unless it is a field that has expired.
    pub(super) fn live_element(
        &self,
        elements: &Elements,
        name: &[u8],
    ) -> Result<Option<Bytes>, EngineError> {
        Ok(self
            .stored_element(elements, name)?
            .and_then(|(record, is_live)| is_live.then_some(record)))
    }

    /// The record of an element with a name, and whether it is live. An expired field is charged as a missing one.
    pub(super) fn stored_element(
        &self,
        elements: &Elements,
        name: &[u8],
    ) -> Result<Option<(Bytes, bool)>, EngineError> {
        if elements.pack.is_some() {
            return Ok(self.named_value(elements, name)?.map(|value| (value, true)));
        }
        self.count_passed();
        let stored = Name::of(name);
        let Some(record) = map::get(&self.engine, &self.pending, &elements.name_key(stored))?
        else {
            return Ok(None);
        };
        let is_live = !self.has_expired(elements, stored)?;
        if is_live {
            self.pending.budget.charge_work(cost(name, &record));
        }
        Ok(Some((record, is_live)))
    }

    /// Records of elements with names, without the fields that have expired.
    pub(super) fn live_records<'a>(
        &'a self,
        elements: &'a Elements,
        bounds: Bounds,
    ) -> impl Iterator<Item = Result<(Bytes, Bytes), EngineError>> + use<'a> {
        let may_have_expired = elements.has_expired_fields();
        let live = move |record: Result<(Bytes, Bytes), EngineError>| {
            let (key, value) = record?;
            let is_gone =
                may_have_expired && self.has_expired(elements, name_in(&key)?.1.borrowed())?;
            Ok((!is_gone).then_some((key, value)))
        };
        let records: Walk<'a, (Bytes, Bytes)> = match &elements.survivors {
            Some(checksums) => self.records_among(elements, checksums, bounds),
            None => Box::new(map::scan(&self.engine, &self.pending, bounds)),
        };
        records
            .filter_map(move |record| live(record).transpose())
            .inspect(|record| self.count_scanned(record))
    }

    /// Gives a stored field a deadline, or none. The deadline must not have passed.
    pub(super) fn set_field_deadline(
        &mut self,
        hash: &mut Elements,
        name: &[u8],
        deadline: Option<UnixMillis>,
    ) -> Result<(), EngineError> {
        if hash.expiring == 0 && deadline.is_none() {
            return Ok(());
        }
        self.set_stored_deadline(hash, Name::of(name), deadline)
    }

    fn set_stored_deadline(
        &mut self,
        hash: &mut Elements,
        name: Name<&[u8]>,
        deadline: Option<UnixMillis>,
    ) -> Result<(), EngineError> {
        let deadline = deadline.map(|time| time.min(LAST_TIME));
        let before = self.stored_deadline(hash, name)?;
        if before == deadline {
            return Ok(());
        }
        self.unpack(hash)?;
        let padded = name.padded();
        let (passed, was_charging) = (self.passed.get(), self.pending.budget.suspend());
        if let Some(before) = before {
            self.remove_marked(hash, score_at(before), &padded)?;
            hash.expiring -= 1;
        }
        if let Some(deadline) = deadline {
            self.insert_marked(hash, score_at(deadline), &padded)?;
            hash.expiring += 1;
        }
        self.passed.set(passed);
        let record = deadline.map(|time| Bytes::copy_from_slice(&time.0.to_le_bytes()));
        self.pending.set(hash.deadline_key(name), record);
        if hash.expiring == 0 {
            // Each level of the ranks has one mark left, whose place is empty.
            (1..=hash.levels).for_each(|level| self.pending.set(hash.key(level, &[]), None));
            (hash.levels, hash.lowest, hash.highest) = (0, Score::HIGHEST, Score::LOWEST);
            hash.has_lost_end = false;
        }
        self.pending.budget.set_charging(was_charging);
        if deadline.is_some() {
            // Both records of a deadline hold the name.
            self.pending.budget.charge_write(cost(&padded, &padded), 0);
        }
        Ok(())
    }

    /// Copies the fields of a hash that have not expired, with their deadlines, to a new hash in a slot.
    pub(super) fn copy_fields(&mut self, from: &Elements, to: Slot) -> Outcome<Elements> {
        let from = self.seen_at(self.meta.now, from.clone())?;
        self.check_writes(from.length)?;
        let (bytes_max, refusal) = self.copy_limit();
        let from = self.with_survivors(from, u64::MAX)?;
        let (mut fields, mut pieces, mut bytes) = (Vec::new(), Vec::new(), 0);
        let mut count = |key: &Bytes, value: &Bytes| {
            bytes += key.len() + value.len();
            if bytes > bytes_max { Err(refusal) } else { Ok(()) }
        };
        for record in self.live_records(&from, from.family(NAMES)) {
            let (key, value) = record?;
            count(&key, &value)?;
            let name = name_in(&key)?.1;
            if let Name::Long(long) = &name {
                for record in self.records(from.long_name_records(long)) {
                    let (key, piece) = record?;
                    count(&key, &piece)?;
                    pieces.push((key, piece));
                }
            }
            fields.push((name, value));
        }
        // Never a pack: a replica that has removed the last field with a deadline copies the records as they are.
        let mut copy = Elements::new(Kind::Hash, to, self.next_number());
        self.put_copies(&copy, pieces);
        for (name, value) in fields {
            self.pending.set(copy.name_key(name.borrowed()), Some(value));
            copy.length += 1;
            if let Some(deadline) = self.stored_deadline(&from, name.borrowed())? {
                self.set_stored_deadline(&mut copy, name.borrowed(), Some(deadline))?;
            }
        }
        Ok(copy)
    }

    /// Removes up to so many expired fields of a hash that has other fields too. Returns how many, and the hash as it is then.
    pub(super) fn remove_expired_fields(
        &mut self,
        key: &Bytes,
        stored: &Value,
        limit: usize,
    ) -> Result<(usize, Value), EngineError> {
        let hash = Elements::of(key, stored)?.filter(|hash| hash.expiring > 0);
        let mut hash = hash.ok_or_else(|| damaged("a deadline", "nothing expires then"))?;
        let mut names = Vec::new();
        for record in self.records(self.members_from(&hash, &[])).take(limit) {
            let place = place_in(&record?.0);
            if time_of(ranks::score_of(&place)?) > self.meta.now {
                break;
            }
            names.push(Name::from_padded(place.slice(size_of::<Score>()..)));
        }
        let (length_before, mut long_bytes) = (hash.length, 0);
        for name in &names {
            self.set_stored_deadline(&mut hash, name.borrowed(), None)?;
            long_bytes += self.erase_named(&hash, name.borrowed())? as u64;
            hash.length -= 1;
            if long_bytes > STEP_BYTES {
                break;
            }
        }
        self.find_ends(&mut hash)?;
        if hash.expiring == 0 || time_of(hash.lowest) > self.meta.now {
            self.survivors.forget(hash.address());
        }
        let value = Value { data: hash.encode(), ..stored.clone() };
        self.put_record(key, Some(stored), Some(value.clone()));
        Ok(((length_before - hash.length) as usize, value))
    }
}
