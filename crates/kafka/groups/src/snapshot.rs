//! All records of an engine as a stream of chunks, and back.
//!
//! | bytes | of a chunk |
//! |---|---|
//! | 1 | the format |
//! | 1 | 1 if it is the last one, and else 0 |
//! | … | the body |
//! | 4 | CRC-32C of this chunk and all before it, without their checksums |
//!
//! The bodies together are the records in order, each with the lengths of its key and value before it, in 4 bytes each. A chunk
//! may end anywhere. Numbers are little-endian.

use std::ops::Bound;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use quorate_engine::{AnyImport, AnyView, EngineError, Import as _, KEY_BYTES_MAX, View};
use quorate_multiraft::model::{Export, Import};

use crate::limits::GROUP_BYTES_MAX;
use crate::table::{FORMAT, MARKER_KEY, newer_format};

const FRAME_BYTES: usize = 6;
const VALUE_BYTES_MAX: usize = 2 * GROUP_BYTES_MAX;

/// Cuts a view into chunks.
pub struct Reader {
    view: AnyView,
    body_bytes_max: usize,
    at: Position,
}

/// A place between two chunks.
#[derive(Clone, Default)]
pub struct Position {
    checksum: u32,
    last_key: Option<Bytes>,
    /// The part of that key's record which is in no chunk yet.
    rest: Bytes,
    is_over: bool,
}

/// Fills an engine's import from chunks.
pub struct Writer {
    import: AnyImport,
    checksum: u32,
    last_key: Bytes,
    /// The beginning of the next record.
    rest: BytesMut,
    marker: Option<Bytes>,
    is_over: bool,
    has_failed: bool,
}

impl Reader {
    pub(crate) fn new(view: AnyView, chunk_bytes: usize) -> Self {
        let body_bytes_max = chunk_bytes.saturating_sub(FRAME_BYTES).max(1);
        Reader { view, body_bytes_max, at: Position::default() }
    }
}

impl Export for Reader {
    type Position = Position;

    fn position(&self) -> Position {
        self.at.clone()
    }

    fn rewind(&mut self, position: Position) {
        self.at = position;
    }

    fn read(&mut self) -> Result<Option<(Bytes, bool)>, EngineError> {
        if self.at.is_over {
            return Ok(None);
        }
        let (mut at, mut chunk) = (self.at.clone(), vec![FORMAT, 0]);
        let start = at.last_key.clone().map_or(Bound::Unbounded, Bound::Excluded);
        let (mut records, mut room) =
            (self.view.scan((start, Bound::Unbounded)), self.body_bytes_max);
        while room > 0 && !at.is_over {
            if !at.rest.is_empty() {
                let piece = at.rest.split_to(at.rest.len().min(room));
                room -= piece.len();
                chunk.put(piece);
            } else if let Some((key, value)) = records.next().transpose()? {
                let lengths = [key.len(), value.len()].map(|it| (it as u32).to_le_bytes());
                at.rest = [lengths.as_flattened(), &key, &value].concat().into();
                at.last_key = Some(key);
            } else {
                at.is_over = true;
            }
        }
        chunk[1] = at.is_over.into();
        at.checksum = crc32c::crc32c_append(at.checksum, &chunk);
        chunk.put_u32_le(at.checksum);
        self.at = at;
        Ok(Some((chunk.into(), self.at.is_over)))
    }
}

impl Writer {
    pub(crate) fn new(import: AnyImport) -> Self {
        Writer {
            import,
            checksum: 0,
            last_key: Bytes::new(),
            rest: BytesMut::new(),
            marker: None,
            is_over: false,
            has_failed: false,
        }
    }

    /// The import, if it is whole.
    pub(crate) fn finish(self) -> Option<AnyImport> {
        self.marker().map(|_| self.import)
    }

    /// Adds the records that are complete. Returns none if one is invalid, or could not be written.
    fn take_records(&mut self) -> Option<()> {
        while let Some(mut lengths) = self.rest.get(..8) {
            let (key_bytes, value_bytes) =
                (lengths.get_u32_le() as usize, lengths.get_u32_le() as usize);
            if key_bytes > KEY_BYTES_MAX || value_bytes > VALUE_BYTES_MAX {
                return None;
            }
            if self.rest.len() < 8 + key_bytes + value_bytes {
                break;
            }
            self.rest.advance(8);
            let key = self.rest.split_to(key_bytes).freeze();
            let value = self.rest.split_to(value_bytes).freeze();
            if key <= self.last_key {
                return None;
            }
            if key == MARKER_KEY {
                self.marker = Some(Bytes::copy_from_slice(value.strip_prefix(&[FORMAT])?));
            }
            self.last_key = key.clone();
            self.import.add(key, value).ok()?;
        }
        Some(())
    }
}

impl Import for Writer {
    fn add(&mut self, chunk: &[u8]) -> Result<bool, String> {
        let Some((covered @ [format, is_last, body @ ..], checksum)) = chunk.split_last_chunk()
        else {
            return Ok(false);
        };
        let expected = crc32c::crc32c_append(self.checksum, covered);
        if self.is_over || self.has_failed || u32::from_le_bytes(*checksum) != expected {
            return Ok(false);
        }
        if *format != FORMAT {
            return Err(newer_format());
        }
        (self.checksum, self.is_over) = (expected, *is_last == 1);
        self.rest.extend_from_slice(body);
        self.has_failed = self.take_records().is_none() || (self.is_over && !self.rest.is_empty());
        Ok(!self.has_failed)
    }

    fn marker(&self) -> Option<Bytes> {
        self.marker.clone().filter(|_| self.is_over && !self.has_failed)
    }
}
