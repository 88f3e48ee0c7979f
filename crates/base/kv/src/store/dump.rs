//! Dumps all versions that can still be read from a store, in the order of their revisions. etcd's own files have that order.
//!
//! The store's map is ordered by key, and a compaction removes old changes from the index. So the versions must be sorted by
//! revision. Each pass over the store selects the oldest versions that are not written yet and fit into a memory budget. For a
//! large store, later passes have a larger budget, so the number of passes stays small. This needs no temporary file, so a node
//! with a full disk can be backed up too.
//!
//! A dump reads from a view, on any thread, in steps of a bounded size. It does not wait for deletions that are still being
//! written: for each key that a range tombstone hides, it makes the deletion that the store will write.

mod salvage;

use std::cell::Cell;
use std::collections::BinaryHeap;
use std::sync::Arc;
use std::vec::IntoIter;

use bytes::Bytes;
use quorate_engine::{AnyView, Engine, EngineError, View};

use super::arena::Arena;
use super::layout::{
    Place, damaged, is_live, key_of_history, key_of_live, live_key, split_history, versions_behind,
};
use super::leases::Leases;
use super::map::{Map, Pair};
use super::range_tombstones::RangeTombstone;
use super::version::Version;
use super::{AuthDump, AuthTable, Store};
use crate::request::{Event, KeyValue, LeaseId, Revision};
use crate::reserved::PrefixCompaction;

/// The default memory budget of the first pass, in bytes. See [`Dump::within`].
pub const MEMORY_BYTES: usize = 64 << 20;
/// A later pass has memory for a quarter of the remaining versions, but at most so many times that of the first pass.
const GROWTH_MAX: usize = 16;
const PASSES: usize = 4;
/// A step ends after so many bytes, even if they are few records.
const STEP_BYTES: usize = 8 << 20;
/// Longer records are not kept in memory, and are read again. A tombstone is shorter, and may not be in the map.
const RECORD_BYTES_MAX: usize = 256;
/// The memory that a selected version takes beside its key and its record.
const OVERHEAD_BYTES: usize = size_of::<Found>() + 32;

/// Reads all versions from one view of a store.
#[derive(Clone, Debug)]
pub struct Dump {
    view: AnyView,
    /// The revision of the store.
    pub revision: Revision,
    /// The oldest revision that can be read; -1 before the first compaction.
    pub compact_revision: Revision,
    /// The last compaction of the reserved prefix.
    pub prefix_compaction: PrefixCompaction,
    auth: Arc<AuthTable>,
    range_tombstones: Vec<RangeTombstone>,
    memory_bytes: usize,
    memory_bytes_max: usize,
    pass: Pass,
    is_first_pass: bool,
    found: Oldest,
    ready: IntoIter<Found>,
    /// The damaged parts of the newest versions, if the dump [goes around](Dump::without_damage) damage.
    damaged: Option<Vec<salvage::Damaged>>,
    is_over: bool,
}

/// The result of one step of a dump.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Dumped {
    /// The next change. A deletion comes without the deleted value.
    Change(Event),
    /// No change yet. This step has read a part of the store; call again.
    Nothing,
    /// There are no more.
    All,
}

/// The progress of a pass over the map.
#[derive(Clone, Debug)]
struct Pass {
    /// The last key of the map that it has read.
    behind: Option<Bytes>,
    /// The prefix of a key's history whose remaining versions are all garbage.
    settled: Vec<u8>,
    /// The store's range tombstones. Each pass meets their keys in the same order, so it gives them the same places.
    range_tombstones: Vec<RangeTombstone>,
}

impl Pass {
    fn new(range_tombstones: &[RangeTombstone]) -> Self {
        Pass { behind: None, settled: Vec::new(), range_tombstones: range_tombstones.to_vec() }
    }

    /// The tombstone that a record of the map has yet to get, if a range tombstone hides it.
    fn unwritten_deletion(
        &mut self,
        raw: &Bytes,
        record: &Bytes,
    ) -> Result<Option<Version>, EngineError> {
        if self.range_tombstones.is_empty() || !is_live(raw) {
            return Ok(None);
        }
        let (key, version) = (key_of_live(raw.clone()), Version::decode(record.clone())?);
        let hiding = self.range_tombstones.iter_mut().find(|it| it.hides(&key, &version));
        Ok(hiding.map(|hiding| version.ended_at(hiding.take_place())))
    }
}

/// A version that can be read, or a deletion.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Found {
    place: Place,
    /// Its key in the map.
    raw: Box<[u8]>,
    record: Option<Box<[u8]>>,
}

/// The oldest versions after some place, as many as fit into the memory budget.
#[derive(Clone, Debug, Default)]
struct Oldest {
    /// The newest is on top.
    versions: BinaryHeap<Found>,
    bytes: usize,
    /// All versions up to here were returned in earlier passes.
    after: Option<Place>,
    /// Versions from here on did not fit.
    before: Option<Place>,
    /// The memory that those would have taken.
    left_bytes: usize,
}

impl Oldest {
    fn add(&mut self, place: Place, raw: &[u8], record: &[u8], memory_bytes: usize) {
        if self.after.is_some_and(|after| place <= after) {
            return;
        }
        let record = Some(record).filter(|record| record.len() <= RECORD_BYTES_MAX);
        if self.before.is_some_and(|before| place >= before) {
            self.left_bytes += bytes_taken(raw, record);
            return;
        }
        let found = Found { place, raw: raw.into(), record: record.map(Into::into) };
        self.bytes += found.bytes();
        self.versions.push(found);
        // Always keep one version. Otherwise the passes would never end.
        while self.bytes > memory_bytes && self.versions.len() > 1 {
            let Some(newest) = self.versions.pop() else { break };
            self.bytes -= newest.bytes();
            self.left_bytes += newest.bytes();
            self.before = Some(newest.place);
        }
    }

    /// Returns the versions in order, and the memory that the remaining ones would take.
    fn take(&mut self) -> (Vec<Found>, usize) {
        let versions = std::mem::take(&mut self.versions).into_sorted_vec();
        let after = versions.last().map(|last| last.place).or(self.after);
        let left_bytes = self.left_bytes;
        *self = Oldest { after, ..Oldest::default() };
        (versions, left_bytes)
    }
}

impl Found {
    fn bytes(&self) -> usize {
        bytes_taken(&self.raw, self.record.as_deref())
    }
}

/// The memory that a selected version takes.
fn bytes_taken(raw: &[u8], record: Option<&[u8]>) -> usize {
    raw.len() + record.map_or(0, <[u8]>::len) + OVERHEAD_BYTES
}

impl Store {
    /// Dumps the store as it is now. This first commits all applied changes to the engine.
    pub fn dump(&mut self) -> Dump {
        self.commit();
        Dump {
            view: self.engine.view(),
            revision: self.meta.revision,
            compact_revision: self.meta.compacted,
            prefix_compaction: self.prefix_compaction(),
            auth: self.auth.clone(),
            range_tombstones: self.range_tombstones.clone(),
            memory_bytes: MEMORY_BYTES,
            memory_bytes_max: MEMORY_BYTES * GROWTH_MAX,
            pass: Pass::new(&self.range_tombstones),
            is_first_pass: true,
            found: Oldest::default(),
            ready: IntoIter::default(),
            damaged: None,
            is_over: false,
        }
    }
}

impl Dump {
    /// Sets the memory budget of the first pass, in bytes.
    #[must_use]
    pub fn within(self, memory_bytes: usize) -> Self {
        Dump { memory_bytes, memory_bytes_max: memory_bytes * GROWTH_MAX, ..self }
    }

    /// Each lease with its time to live in seconds.
    ///
    /// # Errors
    /// What the engine could not read.
    pub fn leases(&self) -> Result<Vec<(LeaseId, i64)>, EngineError> {
        Ok(Leases::read(Map::new(&self.view))?.granted().collect())
    }

    /// The users and roles.
    pub fn auth(&self) -> AuthDump {
        self.auth.dump()
    }

    /// Shows some of the changes that [`Dump::next`] will return, in any order, so that the caller can count them first.
    /// Returns whether there are more. Call it until there are none, before the first [`Dump::next`].
    ///
    /// # Errors
    /// What the engine could not read.
    pub fn survey(
        &mut self,
        records_max: usize,
        show: &mut dyn FnMut(&Event),
    ) -> Result<bool, EngineError> {
        if self.is_first_pass {
            self.look_at(records_max, show)?;
        }
        Ok(self.is_first_pass)
    }

    /// Returns the next selected change. If there is none, this reads at most `records_max` records of the store.
    ///
    /// # Errors
    /// What the engine could not read.
    pub fn next(&mut self, records_max: usize) -> Result<Dumped, EngineError> {
        if let Some(found) = self.ready.next() {
            return self.event(&found).map(Dumped::Change);
        }
        if self.is_over {
            return Ok(Dumped::All);
        }
        self.look_at(records_max, &mut |_| {})?;
        Ok(Dumped::Nothing)
    }

    /// Continues a pass.
    fn look_at(
        &mut self,
        records_max: usize,
        show: &mut dyn FnMut(&Event),
    ) -> Result<(), EngineError> {
        let map = Map::new(&self.view);
        let (mut records, mut bytes) = (0, 0);
        let mut arena = Arena::default();
        let has_new_damage = Cell::new(false);
        let on_damage = |first: &[u8], last: &[u8]| {
            let known = self.damaged.as_deref().unwrap_or_default();
            has_new_damage.set(has_new_damage.get() || salvage::is_new(known, first, last));
        };
        let pairs: Box<dyn Iterator<Item = Pair> + '_> = match self.damaged {
            None => Box::new(map.scan(versions_behind(self.pass.behind.as_ref()))),
            Some(_) => Box::new(salvage::newest(&self.view, self.pass.behind.as_ref(), &on_damage)),
        };
        // Damage may also come after the last pair.
        for pair in pairs.map(Some).chain([None]) {
            if has_new_damage.get() {
                return Err(damaged("the store", "it has more damage than before; try again"));
            }
            let Some(pair) = pair else { break };
            if records == records_max || bytes >= STEP_BYTES {
                return Ok(());
            }
            let (raw, record) = pair?;
            records += 1;
            bytes += raw.len() + record.len();
            let place = Version::place_in(&record)?;
            // The reserved prefix has no zero byte, so the history does not escape it.
            let compacted = self.prefix_compaction.of_key(&raw[1..], self.compact_revision);
            let deletion = self.pass.unwritten_deletion(&raw, &record)?;
            let is_kept = match &deletion {
                Some(deletion) => deletion.place.revision > compacted,
                None => is_readable(map, compacted, &mut self.pass, &raw, &record, place)?,
            };
            let deletion = deletion.filter(|it| it.place.revision >= compacted);
            let deletion = deletion.map(|it| (it.place, it.encode_in(&mut arena)));
            for (place, record) in is_kept.then_some((place, record)).into_iter().chain(deletion) {
                self.found.add(place, &raw, &record, self.memory_bytes);
                if self.is_first_pass {
                    show(&event(&raw, record)?);
                }
            }
            self.pass.behind = Some(raw);
        }
        self.pass = Pass::new(&self.range_tombstones);
        let (ready, left_bytes) = self.found.take();
        self.ready = ready.into_iter();
        self.is_over = left_bytes == 0;
        self.is_first_pass = false;
        self.memory_bytes = self.memory_bytes.max((left_bytes / PASSES).min(self.memory_bytes_max));
        Ok(())
    }

    fn event(&self, found: &Found) -> Result<Event, EngineError> {
        let raw = Bytes::copy_from_slice(&found.raw);
        let record = match &found.record {
            Some(record) => Bytes::copy_from_slice(record),
            None => self.view.get(&raw)?.ok_or_else(|| {
                damaged(format!("the record {raw:?}"), "a scan found it, and a look-up did not")
            })?,
        };
        event(&raw, record)
    }
}

/// Whether a version can still be read. Others are garbage that a compaction has not removed yet.
fn is_readable(
    map: Map<'_>,
    compacted: Revision,
    pass: &mut Pass,
    raw: &Bytes,
    record: &Bytes,
    place: Place,
) -> Result<bool, EngineError> {
    if is_live(raw) || place.revision > compacted {
        return Ok(true);
    }
    // Of the versions up to the compacted revision, only the newest one of a key can be read.
    let (prefix, _) = split_history(raw)?;
    if *prefix == pass.settled[..] {
        return Ok(false);
    }
    pass.settled.clear();
    pass.settled.extend_from_slice(prefix);
    if let Some(newest) = map.get(&live_key(&key_of_history(prefix)))?
        && Version::place_in(&newest)?.revision <= compacted
    {
        return Ok(false);
    }
    // The deletions of the compacted revision itself are kept for watches that begin there.
    Ok(Version::is_live_in(record) || place.revision == compacted)
}

/// The change that has written a record.
fn event(raw: &Bytes, record: Bytes) -> Result<Event, EngineError> {
    let version = Version::decode(record)?;
    let key = match is_live(raw) {
        true => key_of_live(raw.clone()),
        false => key_of_history(split_history(raw)?.0),
    };
    let is_deletion = !version.is_live();
    let kv = match is_deletion {
        true => KeyValue {
            key,
            create_revision: Revision(0),
            mod_revision: version.place.revision,
            version: 0,
            value: Bytes::new(),
            lease: LeaseId(0),
        },
        false => version.into_key_value(key, false),
    };
    Ok(Event { is_deletion, kv, prev_kv: None })
}
