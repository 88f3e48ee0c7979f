//! Values with elements: hashes, lists, sets, sorted sets and streams.
//!
//! A small collection is *packed* into one record (`pack.rs`). The record of any other such value has no element, only an *id*
//! and what is needed to find them. Each element has a record of its own (or two), whose key begins with the id. So a command on
//! one element reads and writes some small records, however many there are, and a new value under an old key shares nothing with
//! the old elements: these are removed later (`garbage.rs`). `forms.rs` hides the difference from the commands.
//!
//! | family | key | value | of |
//! |---|---|---|---|
//! | `n` | hash of the name, name | value, score, or nothing | hash, sorted set, set |
//! | `t` | name | deadline | hash: `field_deadlines.rs`, which also uses the families of a sorted set |
//! | `w` | digest, number | a piece of a long name | hash, sorted set, set: `long_names.rs` |
//! | `i` | place | element | list |
//! | `p` | number | page | paged string: `pages.rs` |
//! | `o` | number | node | sorted set: `tree.rs` |
//! | `s` | score, name | | sorted set from before feature level 10 |
//! | 1 to 3 | score, name | how many are from there on | the same: `ranks.rs` |
//! | `b`, `e`, `g`, `h`, `k`, `l`, `m`, `v` | | | stream: `stream/records.rs` |
//! | `h`, `i`, `p`, `r`, `t` | | | queue of tasks: `task/queue.rs` |
//!
//! | bytes | of the value's record |
//! |---|---|
//! | 8 | the id |
//! | 8 | a number that is another after each change |
//! | … | packed: the pack, and nothing of the following |
//! | 8 | how many elements there are |
//! | 8 | list: the place of the first element |
//! | 8 | queue of tasks: when it needs a sweep |
//! | 4 | paged string: its length in bytes. Its elements are its pages. |
//! | 1, 8, 8 | sorted set: the levels of its ranks, the lowest and the highest score |
//! | 8 | sorted set, only if it has a tree: the number of its next node |
//! | 8, 1, 8, 8 | hash, only if fields have deadlines: how many, and the same of their order |

use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use quorate_engine::EngineError;

use super::budget::cost;
use super::layout::{self, Bounds, damaged};
use super::named::score_in;
use super::names::Name;
use super::pack::Pack;
use super::value::Value;
use super::{Found, Store, map, survivors};
use crate::capture::Splice;
use crate::command::{BITMAP_BYTES_MAX, Kind, UnixMillis};
use crate::level::StoreLevel;
use crate::reply::{Refusal, Reply};
use crate::score::Score;
use crate::slot::Slot;
use crate::task::records::NEVER;

/// Where the elements are that are found by their names.
pub(super) const NAMES: u8 = b'n';
/// Where those of lists are.
pub(super) const ITEMS: u8 = b'i';
/// Where the names of a sorted set are in order.
pub(super) const SCORES: u8 = b's';

/// How many bytes are before the pack in the record of a value: the id and the version.
pub(super) const PACK_OFFSET: usize = 16;

/// The most bytes that one command copies below level 21: all replicas hold them in memory.
pub(super) const COPIED_BYTES_MAX: usize = 128 << 20;

/// Why a command was not executed.
pub(super) enum ExecuteError {
    Refused(Refusal),
    Engine(EngineError),
}

impl From<Refusal> for ExecuteError {
    fn from(refusal: Refusal) -> Self {
        ExecuteError::Refused(refusal)
    }
}

impl From<EngineError> for ExecuteError {
    fn from(error: EngineError) -> Self {
        ExecuteError::Engine(error)
    }
}

/// What a command has come to.
pub(super) type Outcome<T = Reply> = Result<T, ExecuteError>;

/// The reply to a command. An error of the engine is none.
pub(super) fn told(outcome: Outcome) -> Result<Reply, EngineError> {
    match outcome {
        Ok(reply) => Ok(reply),
        Err(ExecuteError::Refused(refusal)) => Ok(Reply::Refused(refusal)),
        Err(ExecuteError::Engine(error)) => Err(error),
    }
}

/// Where the elements of a value are, and how many.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Elements {
    pub(super) kind: Kind,
    pub(super) slot: Slot,
    pub(super) id: u64,
    /// Another number after each change.
    pub(super) version: u64,
    pub(super) length: u64,
    /// The place of a list's first element. The others follow without a gap.
    pub(super) first: i64,
    /// A queue of tasks needs no sweep before this time.
    pub(super) sweep_at: UnixMillis,
    /// How many bytes a paged string has.
    pub(super) string_bytes: u32,
    /// How many levels the ranks of a sorted set have.
    pub(super) levels: u8,
    /// The number of the next node in the tree of a sorted set; 0 if it has no tree.
    pub(super) nodes: u64,
    /// The ends of a sorted set. A search that begins there does not pass what was removed.
    pub(super) lowest: Score,
    pub(super) highest: Score,
    /// Whether the member at an end was removed. The ends are found again when the value is written.
    pub(super) has_lost_end: bool,
    /// How many fields of a hash have a deadline. They have ranks and ends as the members of a sorted set do.
    pub(super) expiring: u64,
    /// The time of the command that uses them. It is not stored.
    pub(super) seen_at: UnixMillis,
    /// The elements themselves, while they have no records of their own.
    pub(super) pack: Option<Pack>,
    /// What the command has done to a list that a feed has. It is not stored.
    pub(super) splices: Option<Vec<Splice>>,
    /// Where the live fields of a hash are, if a read has found them among many expired ones. It is not stored.
    pub(super) survivors: Option<Arc<survivors::NameChecksums>>,
}

impl Elements {
    pub(super) fn new(kind: Kind, slot: Slot, id: u64) -> Self {
        Elements {
            kind,
            slot,
            id,
            version: id,
            length: 0,
            first: 0,
            sweep_at: NEVER,
            string_bytes: 0,
            levels: 0,
            nodes: 0,
            lowest: Score::HIGHEST,
            highest: Score::LOWEST,
            has_lost_end: false,
            expiring: 0,
            seen_at: UnixMillis(0),
            pack: None,
            splices: None,
            survivors: None,
        }
    }

    /// Those of a value under a key; none if it is a string that is not paged.
    pub(super) fn of(key: &[u8], value: &Value) -> Result<Option<Self>, EngineError> {
        if value.kind == Kind::String && !value.is_paged {
            return Ok(None);
        }
        let mut rest = value.data.clone();
        let mut read = || {
            let id = rest.try_get_u64_le().ok()?;
            let mut elements = Elements::new(value.kind, Slot::of(key), id);
            elements.version = rest.try_get_u64_le().ok()?;
            if value.is_packed {
                return elements.with_pack(Pack::decode(value.kind, std::mem::take(&mut rest))?);
            }
            elements.length = rest.try_get_u64_le().ok()?;
            if value.kind == Kind::Hash && !rest.is_empty() {
                elements.expiring = rest.try_get_u64_le().ok()?;
            }
            match value.kind {
                Kind::String => {
                    let bytes = rest.try_get_u32_le().ok();
                    elements.string_bytes = bytes.filter(|it| *it as usize <= BITMAP_BYTES_MAX)?;
                }
                Kind::List => elements.first = rest.try_get_i64_le().ok()?,
                Kind::Tasks => elements.sweep_at = UnixMillis(rest.try_get_u64_le().ok()?),
                kind if kind == Kind::SortedSet || elements.expiring > 0 => {
                    elements.levels = rest.try_get_u8().ok()?;
                    elements.lowest = Score::from_be_bytes(rest.try_get_u64().ok()?.to_be_bytes())?;
                    elements.highest =
                        Score::from_be_bytes(rest.try_get_u64().ok()?.to_be_bytes())?;
                }
                _ => {}
            }
            if value.kind == Kind::SortedSet && !rest.is_empty() {
                elements.nodes = rest.try_get_u64_le().ok()?;
            }
            rest.is_empty().then_some(elements)
        };
        let elements = read();
        elements.map(Some).ok_or_else(|| damaged("the record of a value", "it has a wrong length"))
    }

    /// As [`Elements::of`], if they have records of their own.
    pub(super) fn apart(key: &[u8], value: &Value) -> Result<Option<Self>, EngineError> {
        if value.is_packed { Ok(None) } else { Elements::of(key, value) }
    }

    /// None if a member has no score.
    fn with_pack(mut self, pack: Pack) -> Option<Self> {
        if self.kind == Kind::SortedSet
            && let Some((first, last)) = pack.entries().next().zip(pack.entries().last())
        {
            (self.lowest, self.highest) = (score_in(first.1).ok()?, score_in(last.1).ok()?);
        }
        Some(Elements { length: pack.length() as u64, pack: Some(pack), ..self })
    }

    pub(super) fn encode(&self) -> Bytes {
        if let Some(pack) = &self.pack {
            return [&self.id.to_le_bytes(), &self.version.to_le_bytes(), &pack.bytes()[..]]
                .concat()
                .into();
        }
        let mut record = BytesMut::with_capacity(49);
        record.put_u64_le(self.id);
        record.put_u64_le(self.version);
        record.put_u64_le(self.length);
        if self.expiring > 0 {
            record.put_u64_le(self.expiring);
        }
        match self.kind {
            Kind::String => record.put_u32_le(self.string_bytes),
            Kind::List => record.put_i64_le(self.first),
            Kind::Tasks => record.put_u64_le(self.sweep_at.0),
            kind if kind == Kind::SortedSet || self.expiring > 0 => {
                record.put_u8(self.levels);
                record.put_slice(&self.lowest.to_be_bytes());
                record.put_slice(&self.highest.to_be_bytes());
            }
            _ => {}
        }
        if self.has_tree() {
            record.put_u64_le(self.nodes);
        }
        record.freeze()
    }

    /// How many elements have a rank.
    pub(super) fn ranked(&self) -> u64 {
        if self.kind == Kind::Hash { self.expiring } else { self.length }
    }

    /// The key of a record.
    pub(super) fn key(&self, family: u8, parts: &[&[u8]]) -> Bytes {
        layout::element_key(self.slot, self.id, family, parts)
    }

    /// All records of a family.
    pub(super) fn family(&self, family: u8) -> Bounds {
        layout::family(self.slot, self.id, family)
    }

    /// What tells the value from all others. After a merge, two slots may have values with the same id.
    pub(super) fn address(&self) -> (Slot, u64) {
        (self.slot, self.id)
    }

    /// The key of an element that is found by its name.
    pub(super) fn name_key(&self, name: Name<&[u8]>) -> Bytes {
        self.key(NAMES, &[&name.checksum().to_be_bytes(), &name.behind_checksum()])
    }
}

/// A value that a command is changing.
pub(super) struct Open {
    key: Bytes,
    stored: Option<Value>,
    deadline: Option<UnixMillis>,
    pub(super) elements: Elements,
}

impl Store {
    /// The elements under a key at a time; none if there is no value.
    pub(super) fn look(
        &self,
        now: UnixMillis,
        kind: Kind,
        key: &[u8],
    ) -> Outcome<Option<Elements>> {
        let Some(value) = self.live(now, key)? else { return Ok(None) };
        match Elements::of(key, &value)? {
            Some(elements) if elements.kind == kind => Ok(Some(self.seen_at(now, elements)?)),
            _ => Err(Refusal::WrongType.into()),
        }
    }

    /// Begins to change a value, which may be a new one. Nothing is written before an element is.
    pub(super) fn open_value(&mut self, kind: Kind, key: &Bytes) -> Outcome<Open> {
        let Found { stored, live } = self.find(key)?;
        let elements = match &live {
            Some(value) => match Elements::of(key, value)? {
                Some(elements) if elements.kind == kind => {
                    let splices = (kind == Kind::List && self.is_captured(key)).then(Vec::new);
                    Elements { seen_at: self.meta.now, splices, ..elements }
                }
                _ => return Err(Refusal::WrongType.into()),
            },
            None => self.new_elements(kind, Slot::of(key)),
        };
        let deadline = live.and_then(|value| value.deadline);
        Ok(Open { key: key.clone(), stored, deadline, elements })
    }

    /// Room for the elements of a new value. A pack has an id too, so that the numbers that a transaction has drawn on a fork
    /// hold if the level is raised before it commits.
    pub(super) fn new_elements(&mut self, kind: Kind, slot: Slot) -> Elements {
        let pack = Pack::new(kind).filter(|_| self.rules() >= StoreLevel::Packed);
        Elements { pack, ..Elements::new(kind, slot, self.next_number()) }
    }

    /// A number that no value of this store has had yet.
    pub(super) fn next_number(&mut self) -> u64 {
        self.meta.numbers += 1;
        self.is_meta_stale = true;
        self.meta.numbers
    }

    /// Writes the record of a value that has changed, or deletes it if it has no element left.
    pub(super) fn close(&mut self, open: Open) -> Result<(), EngineError> {
        let Open { key, stored, deadline, elements } = open;
        let (is_hash, passed) = (elements.kind == Kind::Hash, self.passed.get());
        self.keep(&key, stored.as_ref(), deadline, elements)?;
        if is_hash {
            // Replicas differ in the expired fields that they still store.
            self.passed.set(passed);
        }
        Ok(())
    }

    /// Gives a key these elements, unless there are none. Only a stream, or a queue with limits, may be empty.
    pub(super) fn keep(
        &mut self,
        key: &Bytes,
        stored: Option<&Value>,
        deadline: Option<UnixMillis>,
        mut elements: Elements,
    ) -> Result<(), EngineError> {
        if elements.has_lost_end && elements.length > 0 {
            // The ends of a hash may be expired fields.
            let was_charging = self.pending.budget.suspend();
            self.find_ends(&mut elements)?;
            self.pending.budget.set_charging(was_charging);
        }
        elements.version = self.next_number();
        self.capturing.splices = elements.splices.take();
        let (is_paged, is_packed) = (elements.kind == Kind::String, elements.pack.is_some());
        let value =
            Value { kind: elements.kind, deadline, is_paged, is_packed, data: elements.encode() };
        let exists = elements.length > 0 || matches!(elements.kind, Kind::Stream | Kind::Tasks);
        self.write(key, stored, exists.then_some(value))
    }

    /// Another element was looked at: see [`Store::passed`].
    pub(super) fn count_passed(&self) {
        self.passed.set(self.passed.get() + 1);
    }

    /// Counts and charges a record that a scan has found.
    pub(super) fn count_scanned(&self, record: &Result<(Bytes, Bytes), EngineError>) {
        self.count_passed();
        if let Ok((key, value)) = record {
            self.pending.budget.charge_work(cost(key, value));
        }
    }

    /// A record of a value.
    pub(super) fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.count_passed();
        let record = map::get(&self.engine, &self.pending, key)?;
        self.pending.budget.charge_work(cost(key, record.as_deref().unwrap_or_default()));
        Ok(record)
    }

    /// Records in order.
    pub(super) fn records(
        &self,
        bounds: Bounds,
    ) -> impl Iterator<Item = Result<(Bytes, Bytes), EngineError>> + use<'_> {
        map::scan(&self.engine, &self.pending, bounds).inspect(|record| self.count_scanned(record))
    }

    /// Records in order, the last one first.
    pub(super) fn records_back(
        &self,
        bounds: Bounds,
    ) -> impl Iterator<Item = Result<(Bytes, Bytes), EngineError>> + use<'_> {
        map::scan_back(&self.engine, &self.pending, bounds)
            .inspect(|record| self.count_scanned(record))
    }

    /// Copies all elements of a value to a new one in another slot, or in the same.
    pub(super) fn copy_elements(&mut self, from: &Elements, to: Slot) -> Outcome<Elements> {
        if from.pack.is_some() {
            return Ok(Elements { slot: to, id: self.next_number(), ..from.clone() });
        }
        if from.expiring > 0 {
            return self.copy_fields(from, to);
        }
        if from.kind == Kind::Stream {
            let contents = self.export_stream(from)?;
            return self.import_stream(to, &contents);
        }
        self.check_writes(from.length)?;
        let (bytes_max, refusal) = self.copy_limit();
        let (mut all, mut bytes) = (Vec::new(), 0);
        for record in self.records(layout::elements(from.slot, from.id, None)) {
            let (key, value) = record?;
            bytes += key.len() + value.len();
            if bytes > bytes_max {
                return Err(refusal.into());
            }
            all.push((key, value));
        }
        let copy = Elements { slot: to, id: self.next_number(), ..from.clone() };
        self.put_copies(&copy, all);
        Ok(copy)
    }

    /// Writes records of another value as those of a copy.
    pub(super) fn put_copies(&mut self, copy: &Elements, records: Vec<(Bytes, Bytes)>) {
        for (key, value) in records {
            let (head, own) = key.split_at(layout::ELEMENT_PREFIX_BYTES);
            let family = head[layout::ELEMENT_PREFIX_BYTES - 1];
            self.pending.set(copy.key(family, &[own]), Some(value));
        }
    }
}
