//! The entries of a partition's Raft log: a version byte, and protocol buffers. They carry the leader's time and settings.

use std::ops::Range;

use bytes::{Buf, Bytes};
use prost::Message as _;
use quorate_kafka_groups::transactions::{Ticket, Verdict};

use crate::batch::{BLOB_BYTES_MIN, Batch};
use crate::feeds::Deliver;
use crate::store::VERSION;

#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct Entry {
    #[prost(uint64, tag = "1")]
    pub(crate) time_ms: u64,
    #[prost(oneof = "Change", tags = "2, 3, 4, 5, 6, 15, 19")]
    pub(crate) change: Option<Change>,
}

#[derive(Clone, PartialEq, Eq, prost::Oneof)]
pub(crate) enum Change {
    #[prost(message, tag = "2")]
    Append(Append),
    #[prost(message, tag = "3")]
    Trim(Trim),
    #[prost(message, tag = "15")]
    Copy(crate::copies::Copied),
    #[prost(message, tag = "4")]
    Clean(Clean),
    #[prost(message, tag = "5")]
    Settle(Settle),
    /// Changes nothing.
    #[prost(message, tag = "6")]
    Recall(Ticket),
    #[prost(message, tag = "19")]
    Deliver(Deliver),
}

#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct Append {
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) batch: Bytes,
    #[prost(uint64, tag = "2")]
    pub(crate) segment_bytes: u64,
    #[prost(uint64, tag = "3")]
    pub(crate) segment_ms: u64,
    #[prost(int64, tag = "4")]
    pub(crate) first_new_producer: i64,
    /// No producer id from here on was given out yet.
    #[prost(int64, tag = "5")]
    pub(crate) next_producer: i64,
    /// The batch's transaction.
    #[prost(message, optional, tag = "6")]
    pub(crate) ticket: Option<Ticket>,
    /// Whether a producer that is unknown here begins at sequence 0, however old its id is.
    #[prost(bool, tag = "7")]
    pub(crate) begins_at_zero: bool,
    /// Whether such a producer may begin at any sequence, however new its id is. From feature level 21 on.
    #[prost(bool, tag = "24")]
    pub(crate) begins_anywhere: bool,
}

/// The end of a transaction. The other fields are those of an [`Append`].
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(crate) struct Settle {
    #[prost(message, required, tag = "1")]
    pub(crate) verdict: Verdict,
    #[prost(uint64, tag = "2")]
    pub(crate) segment_bytes: u64,
    #[prost(uint64, tag = "3")]
    pub(crate) segment_ms: u64,
    #[prost(int64, tag = "4")]
    pub(crate) next_producer: i64,
}

#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(crate) struct Trim {
    /// The new start offset; none for the end.
    #[prost(int64, optional, tag = "1")]
    pub(crate) offset: Option<i64>,
}

/// A compaction. It removes a record if a later one below `upto` has the same key, and the tombstones below `tombstones_below`.
///
/// Both offsets only rise. So a compaction gives the same records whichever earlier ones a replica has executed.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(crate) struct Clean {
    #[prost(int64, tag = "1")]
    pub(crate) upto: i64,
    #[prost(int64, tag = "2")]
    pub(crate) tombstones_below: i64,
    /// Up to which size the segments are merged.
    #[prost(uint64, tag = "3")]
    pub(crate) segment_bytes: u64,
    /// Whether `upto` is the end offset, at which the last segment is to be closed. From feature level 21 on.
    #[prost(bool, tag = "19")]
    pub(crate) rolls: bool,
}

impl Entry {
    pub(crate) fn to_bytes(&self) -> Bytes {
        let mut bytes = Vec::with_capacity(1 + self.encoded_len());
        bytes.push(VERSION);
        self.encode(&mut bytes).expect("a vector grows");
        bytes.into()
    }

    /// The time and the change; none if this version does not know the entry.
    pub(crate) fn read(mut bytes: Bytes) -> Option<(u64, Change)> {
        bytes.try_get_u8().ok().filter(|version| *version == VERSION)?;
        let entry = Entry::decode(bytes).ok()?;
        Some((entry.time_ms, entry.change?))
    }
}

/// Where an entry's payload has batches that the write-ahead log should keep as blobs, so that they are written only once.
///
/// The payload may be that of another data model. If it passes for a partition's, it only costs a file.
pub fn blobs_in(payload: &Bytes) -> Vec<Range<usize>> {
    let is_long = |it: &Bytes| it.len() >= BLOB_BYTES_MIN;
    let batches = match is_long(payload).then(|| Entry::read(payload.clone())).flatten() {
        Some((_, Change::Append(append))) => vec![append.batch],
        Some((_, Change::Copy(copied))) => copied.stretch.split().unwrap_or_default(),
        _ => return Vec::new(),
    };
    // A decoded field shares the payload's memory.
    let range_of = |batch: &Bytes| {
        let start = batch.as_ptr().addr().checked_sub(payload.as_ptr().addr())?;
        Some(start..start + batch.len()).filter(|it| it.end <= payload.len())
    };
    let blobs = batches.iter().filter(|it| is_long(it) && Batch::header_of(it).is_some());
    blobs.filter_map(range_of).collect()
}
