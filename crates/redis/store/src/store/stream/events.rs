//! Event logs: streams whose entries are [events](crate::stream::Event), with an index by version and one by id.
//!
//! A stream that has never had an entry becomes a log with its first event, so a subscriber can create its group before that.
//!
//! A payload or an RDB file has no room for the index, and must stay readable for Redis. So a copy has only the entries, and
//! [`LOG_MARK`] as its highest deleted id. The index is built again as the entries arrive. `notes.rs` carries the rest.

use std::ops::Bound;

use bytes::Bytes;
use quorate_engine::EngineError;
use quorate_rdb::Element;

use super::entries::new_id;
use super::records::{
    Head, Role, State, Tip, decode_entry, decode_number, encode_entry, encode_id, encode_number,
    hash_of, id_in,
};
use super::{Budget, at_most, id_reply, number_reply};
use crate::command::{Kind, UnixMillis};
use crate::level::StoreLevel;
use crate::number::parse_integer;
use crate::reply::{Refusal, Reply};
use crate::store::Store;
use crate::store::elements::{Elements, Outcome};
use crate::store::layout::{ELEMENT_PREFIX_BYTES, damaged};
use crate::store::value::Value;
use crate::stream::{
    ERASED_EVENTS_MAX, EVENT_METADATA_BYTES_MAX, Event, Id, NewId, StreamRefusal, check_events,
    is_event_name,
};

/// The names of an event's fields, in order. An event without metadata lacks the last.
pub(super) const FIELDS: [&str; 6] = ["stream", "version", "id", "type", "data", "metadata"];

/// An erasure reads its events while the shard waits, so it stops after so many bytes of data.
const ERASED_BYTES_MAX: usize = 64 << 20;

/// No imported version is higher, so that counting on from it never overflows.
pub(super) const VERSION_MAX: u64 = 1 << 62;

/// Marks the copy of a log. Redis keeps this counter as it is.
pub(super) const LOG_MARK: Id = Id { ms: 0, sequence: u32::from_be_bytes(LOG_MARK_BYTES) as u64 };
/// The bytes of the mark in a payload.
pub(in crate::store) const LOG_MARK_BYTES: [u8; 4] = *b"EVNT";

/// An event with its place in a log.
pub(super) struct Recorded {
    pub(super) stream: Bytes,
    pub(super) version: u64,
    position: Id,
    event: Event,
    metadata: Bytes,
}

impl Recorded {
    /// The event in an entry, if it is one.
    pub(super) fn of(position: Id, fields: &[(Bytes, Bytes)]) -> Option<Self> {
        if !fields.iter().map(|(name, _)| name).eq(FIELDS.iter().take(fields.len().max(5))) {
            return None;
        }
        let value = |at: usize| fields.get(at).map(|(_, value)| value.clone()).unwrap_or_default();
        let [stream, version, id, kind, data, metadata] = std::array::from_fn(value);
        let version = u64::try_from(parse_integer(&version)?).ok()?;
        Some(Recorded { stream, version, position, event: Event { id, kind, data }, metadata })
    }

    /// The event in the record of a log's entry.
    pub(super) fn decode(position: Id, record: Bytes) -> Result<Self, EngineError> {
        let recorded = Recorded::of(position, &decode_entry(record)?);
        recorded.ok_or_else(|| damaged("an event log", "an entry is no event"))
    }

    fn fields(&self) -> Vec<(Bytes, Bytes)> {
        let (Event { id, kind, data }, version) = (&self.event, self.version.to_string().into());
        let metadata = Some(&self.metadata).filter(|it| !it.is_empty());
        let values = [&self.stream, &version, id, kind, data].into_iter().chain(metadata);
        FIELDS.into_iter().zip(values).map(|(name, value)| (name.into(), value.clone())).collect()
    }

    /// The reply to the append that ended with it.
    fn receipt(&self) -> Reply {
        Reply::List(vec![number_reply(self.version), id_reply(self.position)])
    }
}

impl Head {
    /// Whether the stream has never had an entry.
    pub(super) fn is_blank(&self) -> bool {
        self.epoch == 0 && self.entries_added == 0
    }

    /// The highest deleted id of a copy.
    pub(super) fn exported_deleted_id(&self) -> Id {
        if self.role == Role::Log { LOG_MARK } else { self.max_deleted_id }
    }

    /// Whether it is a copy whose versions have gaps. Only a note can tell that they were erased, and not trimmed away in Redis.
    pub(super) fn awaits_note(&self) -> bool {
        self.role == Role::Indexed && self.max_deleted_id == LOG_MARK
    }

    /// Takes the highest deleted id of a copy, after its other counters and all its `length` entries.
    pub(super) fn import_deleted_id(&mut self, id: Id, length: u64, rules: StoreLevel) {
        let may_be_erased = rules >= StoreLevel::Managed;
        let has_gaps = rules >= StoreLevel::Unbounded && self.max_deleted_id != Id::ZERO;
        let is_whole = self.role == Role::Indexed && !has_gaps;
        if id == LOG_MARK && (is_whole || (may_be_erased && self.epoch == 0)) {
            self.role = Role::Log;
            if may_be_erased && self.entries_added > length {
                // The copy does not say where events were erased. A group's lag is then unknown, and never wrong.
                self.max_deleted_id = self.last_id;
            }
        } else {
            self.max_deleted_id = id;
        }
    }
}

impl Store {
    pub(super) fn append_events(
        &mut self,
        key: &Bytes,
        stream: &Bytes,
        expected: Option<u64>,
        events: &[Event],
        metadata: &[Bytes],
    ) -> Outcome {
        check_events(stream, events)?;
        if metadata.iter().any(|it| it.len() > EVENT_METADATA_BYTES_MAX) {
            return Err(StreamRefusal::MetadataTooLong.into());
        }
        let log = self.look_log(self.meta.now, key)?;
        let tip = log.as_ref().map(|log| self.tip_of(log, stream)).transpose()?.unwrap_or_default();
        let mut version = tip.version;
        let is_expected = expected.is_none_or(|expected| expected == version)
            || self.mutants.has("ignores_the_expected_version");
        // A repeat finds the version that it has made itself, so it must be recognised first.
        let skips_repeats = self.mutants.has("appends_a_repeat_again")
            || (!is_expected && self.mutants.has("compares_versions_before_repeats"));
        if let Some(log) = log.as_ref().filter(|_| version > 0 && !skips_repeats)
            && let Some(last) = self.find_repeat(log, stream, events)?
        {
            return Ok(last.receipt());
        }
        if !is_expected {
            let refused = Reply::Refused(StreamRefusal::WrongVersion.into());
            return Ok(Reply::List(vec![refused, number_reply(version)]));
        }
        let erased = log.as_ref().map_or(Ok(0), |log| self.erased_version(log, stream))?;
        version = version.max(erased);
        let mut position = log.map_or(Id::ZERO, |log| log.head.last_id);
        let mut entries = Vec::with_capacity(events.len());
        for (place, event) in events.iter().enumerate() {
            let skips =
                version % 3 == 0 && version > 0 && self.mutants.has("leaves_a_gap_in_versions");
            version += 1 + u64::from(skips);
            position = new_id(NewId::Next, position, self.meta.now)?;
            let metadata = metadata.get(place).cloned().unwrap_or_default();
            let recorded = Recorded {
                stream: stream.clone(),
                version,
                position,
                event: event.clone(),
                metadata,
            };
            entries.push((encode_entry(&recorded.fields(), self.rules())?, recorded));
        }
        let (open, mut log) = self.open_stream(key, true)?.ok_or(Refusal::NoSuchKey)?;
        if log.head.role != Role::Log || self.rules() < StoreLevel::Managed {
            (log.head.role, log.head.max_deleted_id) = (Role::Log, Id::ZERO);
        }
        for ((record, recorded), count) in entries.iter().zip(tip.events + 1..) {
            self.append_entry(&mut log, recorded.position, record.clone())?;
            self.index_event(&log, recorded, count);
        }
        if erased > 0 {
            self.pending.set(log.erased_key(hash_of(stream)), None);
        }
        self.close_stream(open, log)?;
        Ok(entries.last().map_or(Reply::Missing, |(_, last)| last.receipt()))
    }

    pub(super) fn read_events(
        &self,
        now: UnixMillis,
        key: &Bytes,
        stream: &Bytes,
        (from, count, is_reversed): (u64, u64, bool),
        has_metadata: bool,
    ) -> Outcome {
        if !is_event_name(stream) {
            return Err(StreamRefusal::EventName.into());
        }
        let Some(log) = self.look_log(now, key)? else { return Ok(Reply::List(Vec::new())) };
        let bound = |version| Bound::Included(log.version_key(stream, version));
        let records: Box<dyn Iterator<Item = Result<(Bytes, Bytes), EngineError>> + '_> =
            match is_reversed {
                true => Box::new(self.records_back((bound(0), bound(from)))),
                false => Box::new(self.records((bound(from), bound(u64::MAX)))),
            };
        let (mut replies, mut budget) = (Vec::new(), Budget::of_reply(self));
        for record in records.take(at_most(count)) {
            let Recorded { version, position, event, metadata, .. } =
                self.load_event(&log, &record?.1)?;
            let texts = [event.id, event.kind, event.data]
                .into_iter()
                .chain(has_metadata.then_some(metadata));
            budget
                .spend(texts.clone().map(|text| text.len()).sum::<usize>() + Budget::ITEM_BYTES)?;
            let mut reply = vec![number_reply(version), id_reply(position)];
            reply.extend(texts.map(Reply::Value));
            replies.push(Reply::List(reply));
        }
        Ok(Reply::List(replies))
    }

    pub(super) fn stream_tip(&self, now: UnixMillis, key: &[u8], stream: &[u8]) -> Outcome<Tip> {
        if !is_event_name(stream) {
            return Err(StreamRefusal::EventName.into());
        }
        let Some(log) = self.look_log(now, key)? else { return Ok(Tip::default()) };
        Ok(self.tip_of(&log, stream)?)
    }

    pub(super) fn list_event_streams(
        &self,
        now: UnixMillis,
        key: &[u8],
        after: &[u8],
        count: u64,
    ) -> Outcome {
        if !after.is_empty() && !is_event_name(after) {
            return Err(StreamRefusal::EventName.into());
        }
        let Some(log) = self.look_log(now, key)? else { return Ok(Reply::List(Vec::new())) };
        let (mut replies, mut budget) = (Vec::new(), Budget::of_reply(self));
        for record in self.records(log.last_versions_after(after)).take(at_most(count)) {
            let (raw, version) = record?;
            budget.spend(raw.len())?;
            let name = Reply::Value(raw.slice(ELEMENT_PREFIX_BYTES..));
            replies.push(Reply::List(vec![name, number_reply(Tip::decode(version)?.version)]));
        }
        Ok(Reply::List(replies))
    }

    /// The newest events go first, so that the rest of a stream is what it once was. A name may be personal data too, so it goes
    /// with the last event. Only its hash stays, so that no later event gets the version that a stale writer expects.
    pub(super) fn erase_events(
        &mut self,
        key: &Bytes,
        stream: &[u8],
        count: u64,
        retires_versions: bool,
    ) -> Outcome {
        let last = self.stream_tip(self.meta.now, key, stream)?;
        let is_whole = count == u64::MAX;
        let reply = |kept: Tip| match is_whole {
            true => number_reply(last.events),
            false => Reply::List(vec![
                number_reply(last.events - kept.events),
                number_reply(kept.events),
            ]),
        };
        let Some(log) = self.look_log(self.meta.now, key)?.filter(|_| last.events > 0 && count > 0)
        else {
            return Ok(reply(last));
        };
        let (mut kept, mut bytes, mut erased) = (last, 0, Vec::new());
        while kept.events > last.events.saturating_sub(count.min(ERASED_EVENTS_MAX))
            && bytes < ERASED_BYTES_MAX
        {
            let version_key = log.version_key(stream, kept.version);
            let indexed = self.get(&version_key)?.unwrap_or_default();
            let Recorded { position, event, metadata, .. } = self.load_event(&log, &indexed)?;
            erased.push((position, version_key, log.event_id_key(stream, &event.id)));
            (kept, bytes) =
                (self.tip_before(&log, stream, kept)?, bytes + event.data.len() + metadata.len());
        }
        if is_whole && kept.events > 0 {
            return Err(match self.visits_any_number() {
                true => Refusal::TooLongToErase.into(),
                false => Refusal::TooManyElements.into(),
            });
        }
        let (open, mut log) = self.open_stream(key, false)?.ok_or(Refusal::NoSuchKey)?;
        if retires_versions {
            let version = last.version.max(self.erased_version(&log, stream)?);
            self.pending.set(log.erased_key(hash_of(stream)), Some(encode_number(version)));
        }
        if self.rules() >= StoreLevel::Unbounded {
            self.erase_turns(&log, stream, &Vec::from_iter(erased.iter().map(|it| it.0)))?;
        }
        for (position, version_key, id_key) in erased.into_iter().rev() {
            self.pending.set(version_key, None);
            self.pending.set(id_key, None);
            self.remove_entries(&mut log, &[position])?;
            log.head.max_deleted_id = log.head.max_deleted_id.max(position);
        }
        self.pending.set(log.last_version_key(stream), (kept.events > 0).then(|| kept.encode()));
        self.find_first_entry(&mut log)?;
        self.close_stream(open, log)?;
        Ok(reply(kept))
    }

    /// Whether a value is an event log that has not expired.
    pub(in crate::store) fn is_event_log(
        &self,
        key: &[u8],
        value: &Value,
    ) -> Result<bool, EngineError> {
        if value.kind != Kind::Stream
            || self.rules() < StoreLevel::Packed
            || !value.is_live(self.meta.now)
        {
            return Ok(false);
        }
        let stream = Elements::of(key, value)?.map(|it| self.load_stream(it)).transpose()?;
        Ok(stream.is_some_and(|stream| stream.head.role == Role::Log))
    }

    /// Indexes the next entry of a copy, as long as the copy may be that of a log. To be called before the entry is added.
    pub(super) fn index_copied_entry(
        &mut self,
        copy: &mut State,
        id: Id,
        fields: &[(Bytes, Bytes)],
    ) -> Result<(), EngineError> {
        let is_first = copy.head.is_blank() && self.rules() >= StoreLevel::Packed;
        if !is_first && copy.head.role != Role::Indexed {
            return Ok(());
        }
        copy.head.role = Role::Plain;
        let is_latest = self.rules() >= StoreLevel::Unbounded;
        if let Some(recorded @ Recorded { stream, version, event, .. }) = &Recorded::of(id, fields)
            && (is_latest || fields.len() < FIELDS.len())
            && check_events(stream, std::slice::from_ref(event)).is_ok()
            && let tip = self.tip_of(copy, stream)?
            && (*version == tip.version + 1
                || (is_latest && (tip.version + 1..=VERSION_MAX).contains(version)))
            && self.get(&copy.event_id_key(stream, &event.id))?.is_none()
        {
            self.index_event(copy, recorded, tip.events + 1);
            copy.head.role = Role::Indexed;
            if *version > tip.version + 1 {
                copy.head.max_deleted_id = id;
            }
        }
        Ok(())
    }

    /// The log under a key, or the stream that can become one; none if there is no value.
    fn look_log(&self, now: UnixMillis, key: &[u8]) -> Outcome<Option<State>> {
        match self.look_stream(now, key)? {
            Some(log) if log.head.role != Role::Log && !log.head.is_blank() => {
                Err(StreamRefusal::NotALog.into())
            }
            log => Ok(log),
        }
    }

    fn tip_of(&self, log: &State, stream: &[u8]) -> Result<Tip, EngineError> {
        self.get(&log.last_version_key(stream))?.map_or(Ok(Tip::default()), Tip::decode)
    }

    /// The tip of a stream without its last event.
    fn tip_before(&self, log: &State, stream: &[u8], tip: Tip) -> Result<Tip, EngineError> {
        let events = tip.events.saturating_sub(1);
        if tip.events == tip.version || events == 0 {
            return Ok(Tip { version: events, events });
        }
        let key = |version| log.version_key(stream, version);
        let mut earlier =
            self.records_back((Bound::Included(key(0)), Bound::Excluded(key(tip.version))));
        let version = earlier.next().transpose()?.and_then(|(raw, _)| raw.last_chunk().copied());
        let version = version.ok_or_else(|| damaged("an event log", "its index lacks an event"))?;
        Ok(Tip { version: u64::from_be_bytes(version), events })
    }

    /// The highest version that a stream has lost to an erasure, unless it has had a higher one since.
    fn erased_version(&self, log: &State, stream: &[u8]) -> Result<u64, EngineError> {
        if self.rules() < StoreLevel::Unbounded || log.head.max_deleted_id == Id::ZERO {
            return Ok(0);
        }
        self.get(&log.erased_key(hash_of(stream)))?.map_or(Ok(0), decode_number)
    }

    /// The last of the events, if all are in the log one after the other; none if no id is known.
    fn find_repeat(
        &self,
        log: &State,
        stream: &[u8],
        events: &[Event],
    ) -> Outcome<Option<Recorded>> {
        let mut last: Option<Recorded> = None;
        for (place, event) in events.iter().enumerate() {
            let Some(position) = self.get(&log.event_id_key(stream, &event.id))? else {
                if last.is_some() {
                    return Err(StreamRefusal::PartialRepeat.into());
                }
                continue;
            };
            let known = self.load_event(log, &position)?;
            if known.event != *event {
                return Err(StreamRefusal::IdReused.into());
            }
            if last.map_or(place > 0, |last| last.version + 1 != known.version) {
                return Err(StreamRefusal::PartialRepeat.into());
            }
            last = Some(known);
        }
        Ok(last)
    }

    /// The event that a record of the index names.
    fn load_event(&self, log: &State, position: &[u8]) -> Result<Recorded, EngineError> {
        let position = id_in(position)?;
        let record = self.load_entry(log, position)?;
        Recorded::decode(
            position,
            record.ok_or_else(|| damaged("an event log", "its index names no event"))?,
        )
    }

    /// Indexes the event with which its stream has so many.
    fn index_event(&mut self, log: &State, recorded: &Recorded, events: u64) {
        let Recorded { stream, version, position, event, .. } = recorded;
        let position = encode_id(*position);
        self.pending.set(log.version_key(stream, *version), Some(position.clone()));
        self.pending.set(log.event_id_key(stream, &event.id), Some(position));
        self.pending
            .set(log.last_version_key(stream), Some(Tip { version: *version, events }.encode()));
    }
}

/// Whether an element of a payload has [`LOG_MARK`].
pub(in crate::store) fn is_mark_of_log(element: &Element) -> bool {
    matches!(element, Element::Counters { last_deleted_id: id, .. } if Id { ms: id.ms, sequence: id.sequence } == LOG_MARK)
}
