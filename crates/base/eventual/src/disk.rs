//! The engine behind the node's log. A record has the changed keys of the engine, so its replay reads and decides nothing.

use std::collections::VecDeque;
use std::fmt;

use bytes::Bytes;
use quorate_engine::{Batch, BatchNumber, Engine, EngineError, Result};

use super::Topology;
use super::address::Span;
use super::clock::Stamp;
use super::codec::{Codec, Malformed, public};
use super::epochs::Standing;
use super::gaps::Gap;
use super::names::Names;
use super::store::{Editor, Index, Reader, damage};

/// The sequence number of the last record, and the newest stamp.
pub(super) const APPLIED: &[u8] = b"ma";
pub(super) const NAMES: &[u8] = b"md";
pub(super) const STANDING: &[u8] = b"me";
pub(super) const GAP: &[u8] = b"mg";
pub(super) const TOPOLOGY: &[u8] = b"mt";

/// More than any command changes without concurrent writes, so that a command is one record.
const RECORD_BYTES: usize = 16 << 20;

/// One durable write.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Record {
    /// Rises with each record. The log's own numbers may be given twice, if a crash leaves the engine ahead of the log.
    sequence: u64,
    /// The record that the engine had before. The changes fit no other state.
    follows: u64,
    changes: Vec<(Bytes, Option<Bytes>)>,
}

/// The records that a node finds at its start, with their numbers in the log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Log(Vec<(u64, Record)>);

/// What a node starts from.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Durable<E> {
    /// Its engine, opened.
    pub engine: E,
    /// Its records.
    pub log: Log,
}

/// The engine, and what it needs of the log.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Disk<E> {
    pub(super) engine: E,
    pub(super) index: Index,
    /// The records that wait for their replay, as long as the engine cannot be read.
    unopened: Option<Log>,
    /// The highest sequence number so far, and that of the engine's last record.
    sequence: u64,
    applied: u64,
    /// The log number of the first record that no flush has begun to make durable, and the batch of the last.
    fresh: Option<(u64, BatchNumber)>,
    /// The same for each flush that has not ended.
    flushing: VecDeque<(u64, BatchNumber)>,
    /// The last error, until a poll succeeds. Damage stays until the engine is replaced.
    pub(super) failure: Option<EngineError>,
    pub(super) resets: u64,
    /// The memory of the unfinished flushes at the last poll; 0 while the engine fails.
    pub(super) flushing_bytes: u64,
}

impl Record {
    /// The record's changes of elements, without those of trees and indexes.
    pub fn element_changes(&self) -> Batch {
        let elements = Span::all().start;
        batch_of(self.changes.iter().filter(|(key, _)| key.starts_with(&elements)))
    }

    /// The elements that the record stores.
    ///
    /// # Errors
    /// If one of them is damaged.
    pub fn elements(&self) -> Result<Vec<super::Element>> {
        let elements = Span::all().start;
        let changes = self.changes.iter().filter(|(key, _)| key.starts_with(&elements));
        let stored = changes.filter_map(|(key, value)| Some((key.clone(), value.clone()?)));
        stored.map(|(key, value)| super::store::decode_element(key, value)).collect()
    }

    /// About the length of its encoding.
    pub fn size(&self) -> usize {
        let size = |(key, value): &(Bytes, Option<Bytes>)| {
            key.len() + value.as_ref().map_or(0, Bytes::len) + 4
        };
        self.changes.iter().map(size).sum()
    }
}

impl Log {
    /// Adds the next record.
    pub fn fold(&mut self, number: u64, record: Record) {
        self.0.push((number, record));
    }

    /// Whether it has no record.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn last_number(&self) -> u64 {
        self.0.last().map_or(0, |(number, _)| *number)
    }
}

impl<E: Engine> Disk<E> {
    pub(super) fn new(Durable { engine, log }: Durable<E>) -> Self {
        Disk {
            engine,
            index: Index::default(),
            sequence: log.0.iter().map(|(_, record)| record.sequence).max().unwrap_or(0),
            applied: 0,
            unopened: Some(log),
            fresh: None,
            flushing: VecDeque::new(),
            failure: None,
            resets: 0,
            flushing_bytes: 0,
        }
    }

    pub(super) fn is_open(&self) -> bool {
        self.unopened.is_none()
    }

    /// Replays the log, and returns what the engine then says. After an error it may be called again.
    pub(super) fn open(&mut self) -> Result<(Topology, Standing, Names, Option<Gap>)> {
        let opened = self.replay();
        self.failure = opened.as_ref().err().cloned();
        opened
    }

    fn replay(&mut self) -> Result<(Topology, Standing, Names, Option<Gap>)> {
        let applied = |disk: &mut Self| {
            let mut reader = Reader { engine: &disk.engine, index: &mut disk.index };
            reader.get::<(u64, Stamp)>(APPLIED).map(Option::unwrap_or_default)
        };
        (self.applied, _) = applied(self)?;
        let log = self.unopened.take().unwrap_or_default();
        for (number, record) in &log.0 {
            // Either the engine has this record, or it has lost earlier ones. Then it counts as a new disk, or as an old copy.
            if record.follows != self.applied {
                continue;
            }
            self.applied = record.sequence;
            let batch = self.engine.write(&mut batch_of(record.changes.iter()));
            self.logged(*number, batch);
        }
        (self.sequence, self.unopened) = (self.sequence.max(self.applied), Some(log));
        let (_, newest) = applied(self)?;
        let mut index = Index { newest, ..Index::load(&self.engine)? };
        let mut reader = Reader { engine: &self.engine, index: &mut index };
        let found = (
            reader.get(TOPOLOGY)?.unwrap_or_default(),
            reader.get(STANDING)?.unwrap_or_default(),
            reader.get(NAMES)?.unwrap_or_default(),
            reader.get(GAP)?,
        );
        (self.index, self.unopened) = (index, None);
        Ok(found)
    }

    /// Reads a record of an engine that did not open. None if the record is damaged.
    pub(super) fn read_damaged<T: Codec + Default>(&mut self, key: &[u8]) -> Result<Option<T>> {
        let mut reader = Reader { engine: &self.engine, index: &mut self.index };
        match reader.get(key) {
            Err(error) if error.is_damage() => Ok(None),
            read => Ok(Some(read?.unwrap_or_default())),
        }
    }

    /// Gives an engine that cannot tell its last record the elements of the log's last unbroken records. Its epoch stays: if
    /// records are missing in between, it must still count as an old copy.
    pub(super) fn replay_elements(&mut self) -> Result<()> {
        if self.is_open() || self.read_damaged::<(u64, Stamp)>(APPLIED)?.is_some() {
            return Ok(());
        }
        let records = self.unopened.as_ref().map_or(&[][..], |log| &log.0);
        let unbroken = records.chunk_by(|(_, one), (_, next)| next.follows == one.sequence).last();
        for (_, record) in unbroken.unwrap_or_default() {
            self.engine.write(&mut record.element_changes());
        }
        Ok(())
    }

    /// The pair by which the records so far are void for an imported map.
    pub(super) fn void_records(&mut self, newest: Stamp) -> (Bytes, Bytes) {
        // A number that no record has, or follows.
        self.sequence += 1;
        (APPLIED.into(), (self.sequence, newest).to_bytes())
    }

    /// Replaces the engine's content by a map that has the pair of [`Self::void_records`].
    pub(super) fn replace(&mut self, import: E::Import, index: Index) -> Result<()> {
        self.engine.adopt(import)?;
        self.index = Index { records_read: self.index.records_read, ..index };
        self.applied = self.sequence;
        (self.unopened, self.fresh, self.failure) = (None, None, None);
        self.flushing.clear();
        self.resets += 1;
        Ok(())
    }

    pub(super) fn reader(&mut self) -> Result<Reader<'_, E>> {
        self.check_open()?;
        Ok(Reader { engine: &self.engine, index: &mut self.index })
    }

    pub(super) fn editor(&mut self) -> Result<Editor<'_, E>> {
        self.check_open()?;
        Ok(Editor { engine: &mut self.engine, index: &mut self.index })
    }

    fn check_open(&self) -> Result<()> {
        let unread = || damage(Malformed("it is not opened"));
        if self.is_open() { Ok(()) } else { Err(self.failure.clone().unwrap_or_else(unread)) }
    }

    /// Whether the changes should become a record before more are made. A small change of a large element logs all of it.
    pub(super) fn is_record_due(&self) -> bool {
        self.index.unlogged_bytes >= RECORD_BYTES
    }

    /// Makes a record of the changes since the last, if there are any. `persist` returns its number in the log.
    pub(super) fn commit(&mut self, persist: impl FnOnce(Record) -> u64) {
        if self.index.unlogged.is_empty() {
            return;
        }
        (self.sequence, self.index.unlogged_bytes) = (self.sequence + 1, 0);
        let applied = (self.sequence, self.index.newest).to_bytes();
        let mut batch = Batch::default();
        batch.put(APPLIED, applied);
        let changes = std::mem::take(&mut self.index.unlogged).into_iter();
        let changes = changes.chain(batch.changes().iter().cloned()).collect();
        let batch = self.engine.write(&mut batch);
        let follows = std::mem::replace(&mut self.applied, self.sequence);
        self.logged(persist(Record { sequence: self.sequence, follows, changes }), batch);
    }

    fn logged(&mut self, number: u64, batch: BatchNumber) {
        self.fresh = Some((self.fresh.map_or(number, |(first, _)| first), batch));
    }

    pub(super) fn has_fresh_records(&self) -> bool {
        self.fresh.is_some()
    }

    pub(super) fn flush(&mut self) {
        if let Some(fresh) = self.fresh.take() {
            self.flushing.push_back(fresh);
            self.engine.flush();
        }
    }

    pub(super) fn poll(&mut self) {
        let polled = self.engine.poll().map(|durable| self.flushing.retain(|it| it.1 > durable));
        let errors = [self.index.failure.take(), polled.err()].into_iter().flatten();
        let lasting = self.failure.take().filter(EngineError::is_damage);
        self.failure = errors.chain(lasting).max_by_key(EngineError::is_damage);
        let is_writing = self.failure.is_none() && self.oldest_needed().is_some();
        let size = is_writing.then(|| self.engine.size());
        self.flushing_bytes = size.map_or(0, |it| it.memory_bytes.saturating_sub(it.fresh_bytes));
    }

    pub(super) fn oldest_needed(&self) -> Option<u64> {
        let unopened = self.unopened.as_ref().and_then(|log| log.0.first()).map(|it| it.0);
        unopened.or(self.flushing.front().or(self.fresh.as_ref()).map(|it| it.0))
    }
}

fn batch_of<'a>(changes: impl Iterator<Item = &'a (Bytes, Option<Bytes>)>) -> Batch {
    let mut batch = Batch::default();
    for (key, value) in changes.cloned() {
        match value {
            Some(value) => batch.put(key, value),
            None => batch.delete(key),
        }
    }
    batch
}

public!(Record);

impl Codec for Record {
    fn put(&self, to: &mut Vec<u8>) {
        self.sequence.put(to);
        self.follows.put(to);
        self.changes.put(to);
    }

    fn take(from: &mut Bytes) -> Result<Self, Malformed> {
        let (sequence, follows) = Codec::take(from)?;
        let record = Record { sequence, follows, changes: Codec::take(from)? };
        let lengths = 1..=quorate_engine::KEY_BYTES_MAX;
        let is_sound = record.changes.iter().all(|(key, _)| lengths.contains(&key.len()));
        match is_sound && record.sequence < u64::MAX / 2 {
            true => Ok(record),
            false => Err(Malformed("a record is invalid")),
        }
    }
}

impl fmt::Debug for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Changes({})", self.sequence)
    }
}
