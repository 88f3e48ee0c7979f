//! Reads what is left of a damaged log, and changes nothing.
//!
//! Records are numbered densely, so the sound ones on both sides of damage tell how many are lost. A torn tail is no damage: it
//! is left out by the rule of [recovery](super::recovery).

use std::path::Path;

use bytes::Bytes;

use super::durable_end::DurableEnd;
use super::error::{LogError, Result};
use super::options::LogOptions;
use super::record::{self, ALIGNMENT, Epoch, Found, Kind, LogId, Sequence, word};
use super::recovery::{Listing, read_segment, twice};
use super::segment::{HEADER_BYTES, Header, Index, Intact};
use crate::vfs::Vfs;

/// What is left of one record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RecordRemains {
    /// Its checksum is right.
    Sound(Bytes),
    /// These bytes are in its place, and any of them may be wrong. They are empty if it is gone.
    Damaged(Bytes),
}

/// What is left of a log.
#[derive(Debug, Default)]
pub struct LogRemains {
    /// Its records, in order.
    pub records: Vec<RecordRemains>,
    /// Whether an unknown number of records is gone from its beginning or its end.
    pub is_cut: bool,
    has_damaged_segment: bool,
    /// The sequence of the next record; none before the first sound header or record.
    next: Option<Sequence>,
    /// The last segment that was read, from the end of its last sound record on.
    rest: Bytes,
}

impl LogRemains {
    /// Reads the log in a directory. It keeps all segments in memory.
    pub fn read<V: Vfs>(vfs: &V, dir: &Path, options: &LogOptions) -> Result<Self> {
        let listing = Listing::read(vfs, dir)?;
        let mark = listing.read_high_water_mark(vfs, dir, options)?;
        let last = listing.segments.last().copied();
        let is_cut = mark.noted().max(listing.blobs.files.last().map(|blob| blob.segment)) > last;
        let mut remains = LogRemains { is_cut, ..LogRemains::default() };
        for &index in &listing.segments {
            let path = index.path(dir);
            let (_, mut bytes) = read_segment(vfs, &path)?;
            let unknown = Intact { readable_from: None, sequence: Sequence(1) };
            let header = match Header::decode(&path, &bytes, (options.log_id, index, unknown)) {
                Err(error) if error.is_damage() => {
                    let is_short = matches!(error, LogError::Corrupt { offset, .. } if offset == bytes.len() as u64);
                    remains.is_cut |= is_short && Some(index) == last;
                    None
                }
                header => Some(header?),
            };
            for blob in
                listing.blobs.files.iter().filter(|it| it.segment == index && it.is_finished)
            {
                let path = dir.join(blob.name());
                twice(&path, || blob.read_into(&vfs.open(&path)?, &mut bytes))?;
            }
            let noted = (Some(index) == last).then_some(mark.durable_end);
            remains.add_segment(bytes.into(), (options.log_id, index), header, noted);
        }
        Ok(remains)
    }

    /// Whether the log would be refused.
    pub fn is_damaged(&self) -> bool {
        self.is_cut
            || self.has_damaged_segment
            || self.records.iter().any(|it| matches!(it, RecordRemains::Damaged(_)))
    }

    /// Only the last segment comes with the note of the log's end.
    fn add_segment(
        &mut self,
        bytes: Bytes,
        (id, index): (LogId, Index),
        header: Option<Header>,
        noted: Option<DurableEnd>,
    ) {
        let mut end = (HEADER_BYTES as usize).min(bytes.len());
        // Epochs count like indexes. A record could not tell the epoch: it may be from the earlier life of a recycled file.
        let epoch = header.map_or(Epoch(index.0 as u32), |it| it.epoch);
        let found = find_all(&bytes, id, epoch);
        if let Some(first) =
            header.map(|it| it.first).or((index == Index(1)).then_some(Sequence(1)))
        {
            self.lose_until(first);
            self.rest = bytes.slice(end..);
        }
        if header.is_none() {
            self.has_damaged_segment = true;
            self.is_cut |= found.is_empty() && (noted.is_some() || self.next.is_none());
        }
        let lost = |next: Option<Sequence>, end: usize| noted?.lost(next?, &bytes[end..], epoch);
        let may_be_torn = noted.is_some() && header.is_some();
        let durable = found.iter().map(|it| it.stamp.synced).max().unwrap_or(0);
        for Found { stamp, payload, end: after } in found {
            let follows = payload.start == end + record::HEADER_BYTES;
            if !follows && may_be_torn && durable <= end as u64 && lost(self.next, end).is_none() {
                break;
            }
            // A damaged watermark loses no record.
            self.has_damaged_segment |= !follows;
            if !follows && self.next.is_none() {
                // Without a sound header or record before the damage, nothing tells how many records it has taken.
                self.is_cut = true;
                self.records.push(RecordRemains::Damaged(Bytes::new()));
            }
            let own = if stamp.kind == Kind::Data { stamp.sequence } else { stamp.sequence.next() };
            if self.next.is_some_and(|next| own < next) {
                continue;
            }
            self.lose_until(own);
            if stamp.kind == Kind::Data {
                self.records.push(RecordRemains::Sound(bytes.slice(payload)));
                self.next = Some(own.next());
            }
            (end, self.rest) = (after, bytes.slice(after..));
        }
        if let Some(last) = lost(self.next, end) {
            // The note may lag behind.
            self.is_cut = true;
            self.lose_until(last.next());
        }
    }

    /// Adds the records before a sequence, of which none is sound.
    fn lose_until(&mut self, sequence: Sequence) {
        for _ in self.next.unwrap_or(sequence).0..sequence.0 {
            let claimed = record::claimed_bytes(&self.rest, 0);
            let is_there = (record::HEADER_BYTES..=self.rest.len()).contains(&claimed);
            let framed = if is_there { self.rest.split_to(claimed) } else { Bytes::new() };
            let payload =
                || framed.slice(record::HEADER_BYTES..).slice(..word(&framed, 4) as usize);
            self.records.push(RecordRemains::Damaged(is_there.then(payload).unwrap_or_default()));
        }
        self.next = self.next.max(Some(sequence));
    }
}

/// All sound records of a segment, also those behind damage.
fn find_all(bytes: &[u8], id: LogId, epoch: Epoch) -> Vec<Found> {
    let (mut found, mut offset) = (Vec::new(), HEADER_BYTES as usize);
    while offset < bytes.len() {
        let record = record::find(bytes, offset, id, epoch);
        offset = record.as_ref().map_or(offset + ALIGNMENT, |it| it.end);
        found.extend(record);
    }
    found
}
