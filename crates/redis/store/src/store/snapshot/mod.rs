//! Slots of a store as a stream of chunks, and back: for another replica, and for the new shard of a split.
//!
//! | bytes | of a chunk |
//! |---|---|
//! | 1 | the format, [`SNAPSHOT_FORMAT`] |
//! | 8 | the number of chunks before it |
//! | 1 | 1 if it is the last one, and else 0 |
//! | … | the body |
//! | 4 | CRC-32C of all bodies and heads so far, this one included |
//!
//! All numbers are little-endian. The bodies, one after the other, are the store's record about itself, with its length in 4
//! bytes before it, and the records of the slots in order, each with the lengths of its key and value in 4 bytes each before
//! it. A chunk may end anywhere. Since the checksum covers what came before, chunks of two snapshots can't be mixed.
//!
//! The reader cuts its chunks from a view, on any thread, and goes back to any chunk that it has passed
//! ([`SnapshotReader::rewind`]). The writer fills a map beside the one in use. Only a map that is whole is adopted.

mod reader;
mod writer;

use bytes::Bytes;
use quorate_engine::EngineError;
use thiserror::Error;

use crate::command::UnixMillis;
use crate::slot::SlotRange;
pub use reader::{SnapshotMark, SnapshotReader};
pub use writer::SnapshotWriter;

/// The version of the stream. A newer one is refused.
pub const SNAPSHOT_FORMAT: u8 = 1;

const HEAD_BYTES: usize = 10;
const CHECKSUM_BYTES: usize = 4;

/// Why a stream is no snapshot. The store is as it was before.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum SnapshotError {
    /// The stream was written by a later version.
    #[error(
        "chunk {chunk} has format {format}, and this version reads up to {SNAPSHOT_FORMAT}; upgrade it"
    )]
    NewerFormat {
        /// The chunk that was expected.
        chunk: u64,
        /// Its format.
        format: u8,
    },
    /// A chunk is not as it was written, or is of another snapshot.
    #[error("chunk {chunk} is damaged: {why}; send it again")]
    DamagedChunk {
        /// The chunk that was expected.
        chunk: u64,
        /// How that was found.
        why: &'static str,
    },
    /// A chunk came before its turn, or again.
    #[error("chunk {got} came where chunk {expected} was expected")]
    OutOfOrder {
        /// The chunk that was expected.
        expected: u64,
        /// The one that came.
        got: u64,
    },
    /// Each chunk is as it was written, but together they are no store.
    #[error("the snapshot contradicts itself in chunk {chunk}: {why}; take another one")]
    Inconsistent {
        /// Where that was found.
        chunk: u64,
        /// The contradiction.
        why: &'static str,
    },
    /// The stream ended early.
    #[error("the snapshot ends before its last chunk: chunk {expected} is missing")]
    Truncated {
        /// The chunk that was expected.
        expected: u64,
    },
    /// The engine failed.
    #[error(transparent)]
    Engine(#[from] EngineError),
}

/// What a snapshot is of.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotInfo {
    /// The latest time that a command had brought.
    pub now: UnixMillis,
    /// The slots that are in it, in order.
    pub slots: Vec<SlotRange>,
    /// What the store's owner gave it to keep: how far it had applied its log.
    pub applied: Bytes,
}
