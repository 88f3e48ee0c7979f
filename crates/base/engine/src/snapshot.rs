//! The records of an engine as a stream of chunks, and back: for replicas that are far behind, for splits and for backups.
//!
//! The bodies of the chunks, one after the other, are the records in order, each with the lengths of its key and value before it.
//! A chunk may end anywhere. A store may put a *head* first, which says what the snapshot is of. The [`Framing`] says what is
//! around a body. All numbers are little-endian.
//!
//! *Life of a snapshot.* A [`Reader`] cuts its chunks from a view, on any thread, and goes back to any chunk that it has passed.
//! A [`Writer`] fills a map beside the one in use, and takes each chunk once and in its turn. A chunk that is damaged or out of
//! turn leaves it as it was. Only a map that is whole is adopted. The store checks the meaning of the bytes, as [`Contents`].
//!
//! *Resumption.* A reader may [leave out](Reader::leave_out) the records that its writer has in a [`Remnant`]. In their place it
//! sends a *reference*: a record with an empty key, whose value is their hash. Versions before feature level 21 refuse that.

mod reader;
mod remnant;
#[cfg(test)]
mod tests;
mod writer;

use thiserror::Error;

use crate::EngineError;
pub use reader::{KeyRange, Position, Reader, Salvage, Salvaged};
pub use remnant::Remnant;
pub use writer::{Contents, Flaw, Writer};

/// The version of the stream. A newer one is refused.
pub const SNAPSHOT_FORMAT: u8 = 1;

/// How much of a [delimited](Framing::Delimited) chunk must be read to know its length (see [`chunk_bytes`]).
pub const CHUNK_HEAD_BYTES: usize = 18;

const MAGIC: [u8; 4] = *b"QSNP";
const CHECKSUM_BYTES: usize = 4;

/// The kinds of delimited chunks.
const FIRST: u8 = 1;
const PAIRS: u8 = 2;
const LAST: u8 = 3;

/// What is around the body of a chunk. Other versions and old backups have these bytes, so a store never changes its framing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Framing {
    /// The framing for a new store. It has no head, and the lengths of a record have 4 bytes each.
    ///
    /// | bytes | of a chunk |
    /// |---|---|
    /// | 1 | the format, [`SNAPSHOT_FORMAT`] |
    /// | 1 | 1 if it is the last one, and else 0 |
    /// | … | the body |
    /// | 4 | CRC-32C of this chunk and all before it, without their checksums |
    ///
    /// The checksum covers the earlier chunks, so chunks of two snapshots cannot be mixed. A full chunk is never the last.
    Plain,
    /// As `Plain`, with the number of earlier chunks in 8 bytes after the format. The first body begins with the length of the
    /// head in 4 bytes, and the head. A full chunk may be the last.
    Numbered,
    /// Each chunk has its length and its own checksum, so that chunks can follow each other in a file. A record's lengths are
    /// varints.
    ///
    /// | bytes | of a chunk |
    /// |---|---|
    /// | 4 | `QSNP` |
    /// | 1 | the format, [`SNAPSHOT_FORMAT`] |
    /// | 1 | the kind: 1 the first, 2 records, 3 the last |
    /// | 8 | the number of chunks before it |
    /// | 4 | the length of its body |
    /// | … | the body |
    /// | 4 | CRC-32C of all the above |
    ///
    /// The body of the first chunk is the head. That of the last is the number of records in 8 bytes, and in 4 the CRC-32C of all
    /// chunks before it, without their own checksums. Any bytes followed by their CRC leave a CRC in the same state, so a CRC
    /// over those would not depend on the bytes.
    Delimited,
}

/// Why a stream is no snapshot. The store is as it was before.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum SnapshotError {
    /// A chunk does not begin as chunks do.
    #[error("chunk {chunk} is not part of a snapshot: {why}; is it the right file?")]
    NotASnapshot {
        /// The chunk that was expected.
        chunk: u64,
        /// What is wrong with it.
        why: &'static str,
    },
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
    /// A chunk is not as it was written.
    #[error("chunk {chunk} is damaged: {why}; send or copy it again")]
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
    /// Each chunk is as it was written, but they do not belong together, or were never a store.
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

impl Framing {
    /// How many bytes of a chunk come before its body.
    fn prefix_bytes(self) -> usize {
        match self {
            Framing::Plain => 2,
            Framing::Numbered => 10,
            Framing::Delimited => CHUNK_HEAD_BYTES,
        }
    }
}

/// The length of a delimited chunk that begins with `head`; for reading chunks from a file, one after the other. `chunk`
/// is its number, for the error.
///
/// # Errors
/// If it is not the beginning of a chunk.
pub fn chunk_bytes(chunk: u64, head: &[u8; CHUNK_HEAD_BYTES]) -> Result<u64, SnapshotError> {
    let [m, a, g, i, format, _, _, _, _, _, _, _, _, _, length @ ..] = *head;
    if [m, a, g, i] != MAGIC {
        return Err(SnapshotError::NotASnapshot { chunk, why: "it does not begin with QSNP" });
    }
    if format > SNAPSHOT_FORMAT {
        return Err(SnapshotError::NewerFormat { chunk, format });
    }
    Ok((CHUNK_HEAD_BYTES + CHECKSUM_BYTES) as u64 + u64::from(u32::from_le_bytes(length)))
}
