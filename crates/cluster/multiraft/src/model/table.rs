//! An engine as a plain ordered map with a marker. A state in such a table gets its whole [`Storage`](super::Storage).
//!
//! Changes wait in memory until the batch ends, because an engine may make any batch durable, and none may lack its marker.

use std::any::Any;
use std::ops::Range;

use bytes::Bytes;
use quorate_core::SortedMap;
use quorate_engine::snapshot::{Contents, Flaw, Framing, Reader, SnapshotError, Writer};
use quorate_engine::{AnyEngine, Batch, BatchNumber, Engine, EngineError, Import, View};
use sha2::{Digest as _, Sha256};

use super::{Digest, EngineState, Stop};

/// The key of the record that has the format and then the marker. All other keys are greater.
const MARKER_KEY: &[u8] = &[0];
/// The format of all records.
const FORMAT: u8 = 1;

const PENDING_BYTES_MAX: u64 = 32 << 20;
const UNFLUSHED_BYTES_MAX: u64 = 64 << 20;

type Pass<'a> = Box<dyn Iterator<Item = Result<(Bytes, Option<Bytes>), EngineError>> + 'a>;

/// A state that is kept in a [`Table`].
pub trait TableState: Any {
    /// A snapshot with a longer value is refused.
    const VALUE_BYTES_MAX: usize = 1 << 20;

    /// The table.
    fn table(&self) -> &Table;

    /// The same, to be changed.
    fn table_mut(&mut self) -> &mut Table;

    /// A snapshot has replaced the rows. A state that keeps some of them in memory [loads](Table::load) the table, and reads
    /// them.
    fn reload(&mut self) -> Result<(), Stop> {
        self.table_mut().load()
    }
}

/// Rows in an engine. The first byte of a row's key must not be 0.
pub struct Table {
    engine: AnyEngine,
    marker: Bytes,
    pending: SortedMap<Bytes, Option<Bytes>>,
    pending_bytes: u64,
    /// What the engine had not flushed at the last poll, and what it was given since.
    unflushed_bytes: u64,
    written: BatchNumber,
}

impl Table {
    /// A table that is yet to be [loaded](Table::load).
    pub fn new(engine: AnyEngine) -> Self {
        Table {
            engine,
            marker: Bytes::new(),
            pending: SortedMap::new(),
            pending_bytes: 0,
            unflushed_bytes: 0,
            written: BatchNumber(0),
        }
    }

    /// Gives an engine its first marker, durably, unless it has one.
    pub fn bootstrap(mut engine: AnyEngine, marker: &[u8]) -> Result<AnyEngine, EngineError> {
        if engine.get(MARKER_KEY)?.is_none() {
            let mut import = engine.import()?;
            import.add(MARKER_KEY.into(), marker_record(marker))?;
            engine.adopt(import)?;
        }
        Ok(engine)
    }

    /// Drops the pending changes, and reads the marker.
    pub fn load(&mut self) -> Result<(), Stop> {
        (self.marker, self.pending, self.pending_bytes) = (Bytes::new(), SortedMap::new(), 0);
        match self.engine.get(MARKER_KEY)? {
            Some(record) if record.first() == Some(&FORMAT) => self.marker = record.slice(1..),
            Some(_) => return Err(Stop::Unknown(newer_format())),
            None => {}
        }
        Ok(())
    }

    /// The last marker; empty if there is no state yet.
    pub fn marker(&self) -> &[u8] {
        &self.marker
    }

    /// Gives the engine back.
    pub fn into_engine(self) -> AnyEngine {
        self.engine
    }

    /// The value of a row.
    pub fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.pending.get(key).map_or_else(|| self.engine.get(key), |value| Ok(value.clone()))
    }

    /// All records whose keys begin with a prefix. Its first byte must be below 255.
    pub fn scan(&self, prefix: &[u8]) -> Result<SortedMap<Bytes, Bytes>, EngineError> {
        let mut end = prefix.to_vec();
        while end.pop_if(|byte| *byte == u8::MAX).is_some() {}
        end.last_mut().into_iter().for_each(|byte| *byte += 1);
        let range = Bytes::copy_from_slice(prefix)..Bytes::from(end);
        let mut records =
            self.engine.scan(range.clone()).collect::<Result<SortedMap<_, _>, _>>()?;
        for (key, value) in self.pending.range(range) {
            match value {
                Some(value) => records.insert(key.clone(), value.clone()),
                None => records.remove(key),
            };
        }
        Ok(records)
    }

    /// The records of a range, read one by one. Deleted keys may come without a value, and replicas differ in those.
    pub fn pass(&self, range: Range<Bytes>) -> Pass<'_> {
        if range.is_empty() {
            return Box::new(std::iter::empty());
        }
        let mut stored = self.engine.pass(range.clone()).peekable();
        let mut pending = self.pending.range(range).peekable();
        Box::new(std::iter::from_fn(move || {
            let Some(&(key, value)) = pending.peek() else { return stored.next() };
            if let Some(earlier) = stored.next_if(|it| !it.as_ref().is_ok_and(|it| it.0 >= *key)) {
                return Some(earlier);
            }
            stored.next_if(|it| it.as_ref().is_ok_and(|it| it.0 == *key));
            pending.next();
            Some(Ok((key.clone(), value.clone())))
        }))
    }

    /// Sets a record, or deletes it.
    pub fn set(&mut self, key: Bytes, value: Option<Bytes>) {
        self.pending_bytes += (key.len() + value.as_ref().map_or(0, Bytes::len)) as u64;
        self.pending.insert(key, value);
    }

    /// See [`Storage::commit`](super::Storage::commit).
    pub fn commit(&mut self, marker: Option<&[u8]>) -> BatchNumber {
        if let Some(marker) = marker {
            let record = marker_record(marker);
            self.marker = record.slice(1..);
            self.set(MARKER_KEY.into(), Some(record));
        }
        if !self.pending.is_empty() {
            let mut batch = Batch::default();
            for (key, value) in std::mem::take(&mut self.pending) {
                match value {
                    Some(value) => batch.put(key, value),
                    None => batch.delete(key),
                }
            }
            self.unflushed_bytes += std::mem::take(&mut self.pending_bytes);
            self.written = self.engine.write(&mut batch);
        }
        self.written
    }

    /// A hash of all committed records but the marker.
    fn hash(&self) -> Digest {
        let view = self.engine.view();
        Box::new(move || {
            let mut hash = Sha256::new();
            for record in view.scan(Bytes::from_static(&[1])..) {
                for part in <[Bytes; 2]>::from(record?) {
                    hash.update((part.len() as u64).to_le_bytes());
                    hash.update(part);
                }
            }
            Ok(hash.finalize()[..8].iter().fold(0, |sum, byte| sum << 8 | u64::from(*byte)))
        })
    }
}

impl<S: TableState> EngineState for S {
    type Contents = Rows;

    fn engine(&self) -> &AnyEngine {
        &self.table().engine
    }

    fn engine_mut(&mut self) -> &mut AnyEngine {
        &mut self.table_mut().engine
    }

    fn marker(&self) -> &[u8] {
        self.table().marker()
    }

    fn commit(&mut self, marker: Option<&[u8]>) -> BatchNumber {
        self.table_mut().commit(marker)
    }

    fn digest(&mut self) -> Digest {
        self.commit(None);
        self.table().hash()
    }

    fn export(&mut self, chunk_bytes: usize) -> Result<Reader, EngineError> {
        self.commit(None);
        Ok(Reader::new(self.engine().view(), Framing::Plain, Bytes::new(), chunk_bytes))
    }

    fn new_contents(&self) -> Rows {
        Rows { value_bytes_max: S::VALUE_BYTES_MAX, marker: None }
    }

    fn install(&mut self, import: Writer<Rows>) -> Result<bool, EngineError> {
        if import.marker.is_none() || import.adopt(self.engine_mut()).is_err() {
            return Ok(false);
        }
        match self.reload() {
            Ok(()) => Ok(true),
            Err(Stop::Storage(error)) => Err(error),
            // The import has checked the format.
            Err(Stop::Unknown(why)) => Err(EngineError::Corrupt { what: "a snapshot".into(), why }),
        }
    }

    fn note_unflushed(&mut self, bytes: u64) {
        self.table_mut().unflushed_bytes = bytes;
    }

    fn is_saturated(&self) -> bool {
        let table = self.table();
        table.pending_bytes > PENDING_BYTES_MAX || table.unflushed_bytes > UNFLUSHED_BYTES_MAX
    }
}

/// What a table learns from a snapshot.
pub struct Rows {
    value_bytes_max: usize,
    marker: Option<Bytes>,
}

impl Contents for Rows {
    fn framing(&self) -> Framing {
        Framing::Plain
    }

    fn value_bytes_max(&self) -> usize {
        self.value_bytes_max
    }

    fn take_record(&mut self, key: &Bytes, value: &Bytes) -> Result<(), Flaw> {
        if key == MARKER_KEY {
            let marker = value.starts_with(&[FORMAT]).then(|| value.slice(1..));
            self.marker = Some(marker.ok_or(Flaw::Inconsistent("its marker has another format"))?);
        }
        Ok(())
    }

    fn marker(&self) -> Option<Bytes> {
        self.marker.clone()
    }

    fn why_unknown(&self, taken: &Result<(), SnapshotError>) -> Option<String> {
        matches!(taken, Err(SnapshotError::NewerFormat { .. })).then(newer_format)
    }
}

fn newer_format() -> String {
    "this version does not know the format of a shard's data; upgrade the node".into()
}

fn marker_record(marker: &[u8]) -> Bytes {
    [&[FORMAT], marker].concat().into()
}
