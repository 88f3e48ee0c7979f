//! From a view to chunks.

use std::collections::VecDeque;
use std::fmt::Debug;
use std::ops::Bound;
use std::sync::Arc;

use bytes::{BufMut, Bytes};
use prost::encoding::encode_varint;

use super::remnant::{Held, Segment};
use super::{CHECKSUM_BYTES, FIRST, Framing, LAST, MAGIC, PAIRS, SNAPSHOT_FORMAT};
use crate::{AnyView, Result, View};

/// The body of the last delimited chunk, which cannot be cut.
const TRAILER_BYTES: usize = 12;

/// The bounds of some keys.
pub type KeyRange = (Bound<Bytes>, Bound<Bytes>);

/// Cuts one view into chunks.
#[derive(Clone, Debug)]
pub struct Reader {
    /// The keys that are read, in order. At first these are all.
    pub ranges: Vec<KeyRange>,
    /// A record that takes the place of the one with its key.
    pub replacement: Option<(Bytes, Bytes)>,
    /// Given if the store is valid without its damaged parts.
    pub salvage: Option<Arc<dyn Salvage>>,
    salvaged: Option<Salvaged>,
    held: Option<Held>,
    view: AnyView,
    framing: Framing,
    body_bytes_max: usize,
    at: Position,
}

/// Finds the parts of a store that can be read.
pub trait Salvage: Debug + Send + Sync {
    /// Reads the whole view.
    fn examine(&self, view: &AnyView) -> (Vec<KeyRange>, Salvaged);
}

/// What a snapshot without the damaged parts has.
#[derive(Clone, Debug)]
pub struct Salvaged {
    /// How many keys of the store are left.
    pub keys_left: u64,
    /// What is left out, in words.
    pub skipped: Option<String>,
}

/// A place between two chunks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Position {
    number: u64,
    /// The number of the records that were begun, and the checksum of the chunks.
    records: u64,
    checksum: u32,
    /// The range that is being read, and its last record that was begun.
    range: usize,
    last_key: Option<Bytes>,
    /// The parts of the head or of the last records which are in no chunk yet. A long value is not read again for each chunk.
    rest: VecDeque<Bytes>,
    is_over: bool,
}

impl Position {
    /// The number of chunks before it.
    pub fn chunk(&self) -> u64 {
        self.number
    }

    /// Moves as much of the rest into a chunk as fits before `end`. Returns whether that was all.
    fn drain_into(&mut self, chunk: &mut Vec<u8>, end: usize) -> bool {
        while let Some(part) = self.rest.front_mut() {
            chunk.put(part.split_to(part.len().min(end - chunk.len())));
            if !part.is_empty() {
                return false;
            }
            self.rest.pop_front();
        }
        true
    }
}

impl Reader {
    /// Reads a view in chunks of at most so many bytes. Only the first chunk of [`Framing::Delimited`] may be longer.
    pub fn new(view: AnyView, framing: Framing, head: Bytes, chunk_bytes_max: usize) -> Self {
        let room = chunk_bytes_max.saturating_sub(framing.prefix_bytes() + CHECKSUM_BYTES);
        let (body_bytes_min, length) = match framing {
            Framing::Plain => (1, Bytes::new()),
            Framing::Numbered => (1, Bytes::copy_from_slice(&(head.len() as u32).to_le_bytes())),
            Framing::Delimited => (TRAILER_BYTES, Bytes::new()),
        };
        Reader {
            ranges: vec![(Bound::Unbounded, Bound::Unbounded)],
            replacement: None,
            salvage: None,
            salvaged: None,
            held: None,
            view,
            framing,
            body_bytes_max: room.clamp(body_bytes_min, u32::MAX as usize),
            at: Position { rest: [length, head].into(), ..Position::default() },
        }
    }

    /// Leaves out the damaged parts, if the store can do without them. It reads the whole view, and must precede the first chunk.
    pub fn skip_damage(&mut self) {
        if let Some(salvage) = self.salvage.take() {
            let (ranges, salvaged) = salvage.examine(&self.view);
            (self.ranges, self.salvaged) = (ranges, Some(salvaged));
        }
    }

    /// Sends references for the records that the writer [holds](super::Remnant::held). It must precede the first chunk.
    pub fn leave_out(&mut self, held: Bytes) {
        self.held = Held::decode(held);
    }

    /// What [`Reader::skip_damage`] has found.
    pub fn salvaged(&self) -> Option<&Salvaged> {
        self.salvaged.as_ref()
    }

    /// Whether the last chunk was read.
    pub fn is_over(&self) -> bool {
        self.at.is_over
    }

    /// The place before the next chunk.
    pub fn mark(&self) -> Position {
        self.at.clone()
    }

    /// Goes back to a place that it was at: the same chunks follow again.
    pub fn rewind(&mut self, position: Position) {
        self.at = position;
    }

    /// The next chunk; none after the last.
    ///
    /// # Errors
    /// If the engine could not be read. The reader is where it was.
    pub fn read(&mut self) -> Result<Option<Bytes>> {
        if self.at.is_over {
            return Ok(None);
        }
        let (mut at, prefix_bytes) = (self.at.clone(), self.framing.prefix_bytes());
        let mut chunk = Vec::with_capacity(self.body_bytes_max.min(1 << 20) + 64);
        chunk.resize(prefix_bytes, 0);
        let kind = self.fill(&mut at, &mut chunk)?;
        let (mut prefix, body) = chunk.split_at_mut(prefix_bytes);
        match self.framing {
            Framing::Plain => prefix.put_slice(&[SNAPSHOT_FORMAT, at.is_over.into()]),
            Framing::Numbered => {
                prefix.put_u8(SNAPSHOT_FORMAT);
                prefix.put_u64_le(at.number);
                prefix.put_u8(at.is_over.into());
            }
            Framing::Delimited => {
                prefix.put_slice(&MAGIC);
                prefix.put_slice(&[SNAPSHOT_FORMAT, kind]);
                prefix.put_u64_le(at.number);
                prefix.put_u32_le(body.len() as u32);
            }
        }
        at.checksum = crc32c::crc32c_append(at.checksum, &chunk);
        let has_own = self.framing == Framing::Delimited;
        chunk.put_u32_le(if has_own { crc32c::crc32c(&chunk) } else { at.checksum });
        at.number += 1;
        self.at = at;
        Ok(Some(chunk.into()))
    }

    /// Adds the next body to a chunk. Returns the kind that a delimited chunk has.
    fn fill(&self, at: &mut Position, chunk: &mut Vec<u8>) -> Result<u8> {
        let is_delimited = self.framing == Framing::Delimited;
        if is_delimited && at.number == 0 {
            at.drain_into(chunk, usize::MAX);
            return Ok(FIRST);
        }
        if is_delimited && at.range == self.ranges.len() {
            chunk.put_u64_le(at.records);
            chunk.put_u32_le(at.checksum);
            at.is_over = true;
            return Ok(LAST);
        }
        at.is_over = self.add_records(at, chunk)? && !is_delimited;
        Ok(PAIRS)
    }

    /// Adds as much of the records as fits. Returns whether that was all.
    fn add_records(&self, at: &mut Position, chunk: &mut Vec<u8>) -> Result<bool> {
        let mut end = chunk.len() + self.body_bytes_max;
        // The records that are left out take room too, because they cost both sides as much work as the others.
        let mut goes_on = |at: &mut Position, left_out: usize| {
            let fits = at.drain_into(chunk, end);
            end = end.saturating_sub(left_out);
            fits && (chunk.len() < end || (self.framing != Framing::Plain && left_out == 0))
        };
        if !goes_on(at, 0) {
            return Ok(false);
        }
        while let Some((first, last)) = self.ranges.get(at.range).cloned() {
            let mut segment = Segment::default();
            for record in self.view.scan((at.last_key.clone().map_or(first, Bound::Excluded), last))
            {
                let (key, value) = record?;
                let other = self.replacement.as_ref().filter(|it| it.0 == key);
                let value = other.map_or(value, |it| it.1.clone());
                if !segment.add((key, value), self.held.as_ref().map(|it| it.mean_bytes)) {
                    continue;
                }
                let left_out = self.begin(&mut segment, at);
                if !goes_on(at, left_out) {
                    return Ok(false);
                }
            }
            if !segment.records.is_empty() {
                let left_out = self.begin(&mut segment, at);
                if !goes_on(at, left_out) {
                    return Ok(false);
                }
            }
            (at.range, at.last_key) = (at.range + 1, None);
        }
        Ok(true)
    }

    /// Empties a segment into the rest of a position, as its records or as a reference. Returns how many bytes it has left out.
    fn begin(&self, segment: &mut Segment, at: &mut Position) -> usize {
        let hash = self.held.as_ref().and_then(|held| held.find(segment));
        let (bytes, is_held) = (std::mem::take(&mut segment.bytes), hash.is_some());
        at.last_key = segment.records.last().map(|(key, _)| key.clone());
        if let Some(hash) = hash {
            segment.records = vec![(Bytes::new(), hash)];
        }
        for (key, value) in segment.records.drain(..) {
            at.rest.extend([self.lengths_and_key(&key, &value), value]);
            at.records += 1;
        }
        if is_held { bytes } else { 0 }
    }

    fn lengths_and_key(&self, key: &[u8], value: &[u8]) -> Bytes {
        let mut bytes = Vec::with_capacity(8 + key.len());
        for length in [key.len(), value.len()] {
            match self.framing {
                Framing::Delimited => encode_varint(length as u64, &mut bytes),
                Framing::Plain | Framing::Numbered => bytes.put_u32_le(length as u32),
            }
        }
        bytes.put_slice(key);
        bytes.into()
    }
}
