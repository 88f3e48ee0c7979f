//! Records that are encoded in the buffer that the log will write.

use std::ops::Range;

use bytes::{BufMut, Bytes, BytesMut};

use super::Log;
use super::buffer::Part;
use super::error::Result;
use super::record::{HEADER_BYTES, framed_bytes};
use crate::vfs::Vfs;

/// Records that wait for [`Log::append_pending`].
///
/// They lie as they will in a segment, but their headers are blank. A header depends on the record's place in the log, and a
/// caller goes on encoding records while another thread syncs that log.
#[derive(Debug, Default)]
pub struct PendingRecords {
    bytes: BytesMut,
    /// Where each record is in `bytes`, without its header and its padding.
    payloads: Vec<Range<usize>>,
    /// The blobs of the records that have any, by the index in `payloads`.
    blobs: Vec<(usize, Vec<(usize, Bytes)>)>,
    /// How many bytes the records will take in the log, with their blobs.
    framed_bytes: usize,
}

impl PendingRecords {
    /// Adds the record that `encode` appends to a buffer. It must leave the earlier bytes of that buffer alone.
    pub fn push(&mut self, encode: impl FnOnce(&mut BytesMut)) {
        self.push_with_blobs(|buffer| {
            encode(buffer);
            Vec::new()
        });
    }

    /// Like [`PendingRecords::push`]. `encode` leaves out the record's [blobs](Log::append_with_blobs), and returns each with
    /// its position in the appended bytes.
    pub fn push_with_blobs(&mut self, encode: impl FnOnce(&mut BytesMut) -> Vec<(usize, Bytes)>) {
        self.bytes.put_slice(&[0; HEADER_BYTES]);
        let start = self.bytes.len();
        let blobs = encode(&mut self.bytes);
        self.end_record(start, blobs);
    }

    /// The number of records.
    pub fn len(&self) -> usize {
        self.payloads.len()
    }

    /// Whether there is no record.
    pub fn is_empty(&self) -> bool {
        self.payloads.is_empty()
    }

    /// How many bytes the records will add to [`Log::buffered_bytes`].
    pub fn framed_bytes(&self) -> usize {
        self.framed_bytes
    }

    /// The bytes of each record, without its blobs.
    pub fn payloads(&self) -> impl Iterator<Item = &[u8]> {
        self.payloads.iter().map(|payload| &self.bytes[payload.clone()])
    }

    fn end_record(&mut self, start: usize, blobs: Vec<(usize, Bytes)>) {
        let payload = start..self.bytes.len();
        self.bytes.resize(start - HEADER_BYTES + framed_bytes(payload.len()), 0);
        let blob_bytes: usize = blobs.iter().map(|(_, blob)| blob.len()).sum();
        self.framed_bytes += framed_bytes(payload.len() + blob_bytes);
        if !blobs.is_empty() {
            self.blobs.push((self.payloads.len(), blobs));
        }
        self.payloads.push(payload);
    }
}

impl<V: Vfs> Log<V> {
    /// Appends these records as [`Log::append`] would, and leaves `pending` empty. If a record is refused, the earlier ones are
    /// appended and the later ones are dropped.
    ///
    /// The log fills in the headers and exchanges its empty buffer for that of the records, so no record is copied. It has to
    /// copy them only if an earlier batch still waits, as on a full disk, or if they have blobs: the log stores the two ends of
    /// a blob among the other bytes, and the length of those ends depends on the blob's place.
    pub fn append_pending(&mut self, pending: &mut PendingRecords) -> Result<()> {
        let is_in_place = self.buffer.is_empty() && pending.blobs.is_empty();
        let outcome = if is_in_place { self.adopt(pending) } else { self.copy(pending) };
        pending.payloads.clear();
        pending.blobs.clear();
        pending.framed_bytes = 0;
        super::buffer::clear(&mut pending.bytes);
        outcome
    }

    fn adopt(&mut self, PendingRecords { bytes, payloads, .. }: &mut PendingRecords) -> Result<()> {
        let mut at = 0;
        let outcome = payloads.iter().try_for_each(|payload| {
            let parts = std::iter::once(Part::Plain(&bytes[payload.clone()]));
            let header = self.admit(at, parts)?;
            bytes[at..payload.start].copy_from_slice(&header);
            at += framed_bytes(payload.len());
            Ok(())
        });
        bytes.truncate(at);
        self.buffer.exchange(bytes);
        outcome
    }

    fn copy(&mut self, pending: &PendingRecords) -> Result<()> {
        let mut blobs = pending.blobs.iter().peekable();
        for (index, payload) in pending.payloads().enumerate() {
            let blobs = blobs.next_if(|(of, _)| *of == index).map_or(&[][..], |(_, blobs)| blobs);
            self.append_with_blobs(payload, blobs)?;
        }
        Ok(())
    }
}
