//! Reads what is left of a damaged log, and changes nothing.
//!
//! Records are numbered densely, so the sound ones on both sides of damage tell how many are lost. A torn tail is no damage: it
//! is left out by the rule of [recovery](super::recovery).

use std::path::Path;

use bytes::Bytes;

use super::error::Result;
use super::options::LogOptions;
use super::record::{self, ALIGNMENT, Epoch, Found, Kind, LogId, Sequence, word};
use super::recovery::{Listing, read_segment, twice};
use super::segment::{HEADER_BYTES, Header, Intact};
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
        let noted = listing.read_high_water_mark(vfs, dir, options)?.noted();
        let last = listing.segments.last().copied();
        let is_cut = noted.max(listing.blobs.files.last().map(|blob| blob.segment)) > last;
        let mut remains = LogRemains { is_cut, ..LogRemains::default() };
        for &index in &listing.segments {
            let path = index.path(dir);
            let (_, mut bytes) = read_segment(vfs, &path)?;
            let unknown = Intact { readable_from: None, sequence: Sequence(1) };
            let header = match Header::decode(&path, &bytes, (options.log_id, index, unknown)) {
                Err(error) if error.is_damage() => None,
                header => Some(header?),
            };
            for blob in
                listing.blobs.files.iter().filter(|it| it.segment == index && it.is_finished)
            {
                let path = dir.join(blob.name());
                twice(&path, || blob.read_into(&vfs.open(&path)?, &mut bytes))?;
            }
            remains.add_segment(bytes.into(), header, options.log_id, Some(index) == last);
        }
        Ok(remains)
    }

    /// Whether the log would be refused.
    pub fn is_damaged(&self) -> bool {
        self.is_cut
            || self.has_damaged_segment
            || self.records.iter().any(|it| matches!(it, RecordRemains::Damaged(_)))
    }

    fn add_segment(&mut self, bytes: Bytes, header: Option<Header>, id: LogId, is_last: bool) {
        let mut end = (HEADER_BYTES as usize).min(bytes.len());
        // Without a header, the first record has the epoch.
        let of_record = bytes.get(end..end + record::HEADER_BYTES).map_or(0, |it| word(it, 8));
        let found = find_all(&bytes, id, header.map_or(Epoch(of_record), |it| it.epoch));
        if let Some(header) = header {
            self.lose_until(header.first);
            self.rest = bytes.slice(end..);
        } else {
            self.has_damaged_segment = true;
            self.is_cut |= is_last || (self.next.is_none() && found.is_empty());
        }
        let durable = found.iter().map(|it| it.stamp.synced).max().unwrap_or(0);
        for Found { stamp, payload, end: after } in found {
            let follows = payload.start == end + record::HEADER_BYTES;
            if !follows && is_last && durable <= end as u64 {
                break;
            }
            // A damaged watermark loses no record.
            self.has_damaged_segment |= !follows;
            // Without a sound header or record before the damage, nothing tells how many records it has taken.
            self.is_cut |= !follows && self.next.is_none();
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
