//! Converts a store into a stream of chunks, and back, for replicas that are far behind and for backups.
//!
//! Each chunk has its kind and its own checksum. All numbers are little-endian.
//!
//! | bytes | of a chunk |
//! |---|---|
//! | 4 | `QSNP` |
//! | 1 | the format, [`SNAPSHOT_FORMAT`] |
//! | 1 | the kind: 1 the first, 2 pairs, 3 the last |
//! | 8 | the number of chunks before it |
//! | 4 | the length of its body |
//! | … | the body |
//! | 4 | CRC-32C of all the above |
//!
//! The body of the first chunk is the store's record about itself ([`SnapshotInfo`]). The bodies of the second kind,
//! one after the other, are the pairs of the map in order, each with the lengths of key and value as varints before it;
//! a chunk may end anywhere. The body of the last chunk is the number of pairs in 8 bytes, and in 4 the CRC-32C of all chunks
//! before it, without their own checksums: any bytes followed by their CRC leave a CRC in the same state, so a CRC over them
//! would not depend on the bytes.
//!
//! *Life of a snapshot.* [`Store::snapshot`] takes a view, which costs nothing; the reader cuts
//! its chunks from it on any thread, and goes back to any chunk that it has passed ([`SnapshotReader::rewind`]). The
//! writer fills a map beside the one in use, and takes each chunk once and in its turn; a chunk that is damaged or out of
//! turn leaves it as it was. Only a map that is whole is adopted.

mod reader;
mod writer;

use bytes::Bytes;
use quorate_engine::{Engine, EngineError};
use thiserror::Error;

use super::Store;
use super::meta::Meta;
use super::pending::Pending;
use crate::auth::rotation::Withhold;
use crate::error::Error as StoreError;
use crate::request::{Level, Revision};
pub use reader::{SnapshotMark, SnapshotReader};
pub use writer::SnapshotWriter;

/// The version of the stream. A newer one is refused.
pub const SNAPSHOT_FORMAT: u8 = 1;

/// What is to be read of a chunk to know its length (see [`chunk_bytes`]).
pub const CHUNK_HEAD_BYTES: usize = 18;

const MAGIC: [u8; 4] = *b"QSNP";
const CHECKSUM_BYTES: usize = 4;

const FIRST: u8 = 1;
const PAIRS: u8 = 2;
const LAST: u8 = 3;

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

/// What a snapshot is of.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotInfo {
    /// The revision of the store.
    pub revision: Revision,
    /// The oldest revision that can be read from it.
    pub compact_revision: Revision,
    /// The number of keys that hold a value.
    pub live_keys: u64,
    /// As [`super::Store::bytes`].
    pub bytes: u64,
    /// As [`super::Store::level`].
    pub level: Level,
    /// What the store's owner gave it to keep: how far it had applied its log.
    pub applied: Bytes,
}

impl SnapshotInfo {
    fn new(meta: &Meta, applied: Bytes) -> Self {
        SnapshotInfo {
            revision: meta.revision,
            compact_revision: meta.compacted,
            live_keys: meta.live_keys,
            bytes: meta.bytes,
            level: meta.level,
            applied,
        }
    }
}

/// The length of a whole chunk that begins with `head`; for reading chunks from a file, one after the other. `chunk`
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

impl Store {
    /// The store as a stream of chunks of at most so many bytes. What was applied and not committed is committed.
    ///
    /// # Errors
    /// `Storage` if the engine could not be read.
    pub fn snapshot(&mut self, chunk_bytes_max: usize) -> Result<SnapshotReader, StoreError> {
        // The empty store has no record about itself yet.
        self.is_meta_stale = true;
        self.commit();
        Ok(SnapshotReader::new(self.engine.view(), chunk_bytes_max)?)
    }

    /// As [`Store::snapshot`], with a stand-in for the key that signs tokens. Such a snapshot may leave the cluster.
    ///
    /// # Errors
    /// As there.
    pub fn snapshot_without_secrets(
        &mut self,
        chunk_bytes_max: usize,
        withhold: Withhold<'_>,
    ) -> Result<SnapshotReader, StoreError> {
        let mut reader = self.snapshot(chunk_bytes_max)?;
        reader.replacement = self.auth.withheld_record(withhold);
        Ok(reader)
    }

    /// Begins to take another store in. The one that is here stays in use.
    ///
    /// # Errors
    /// As [`Engine::import`].
    pub fn import(&mut self) -> Result<SnapshotWriter, SnapshotError> {
        SnapshotWriter::begin(&mut self.engine)
    }

    /// Becomes the store that was taken in, durably.
    ///
    /// # Errors
    /// As [`SnapshotWriter::adopt`]; then this store is as it was.
    pub fn adopt(&mut self, writer: SnapshotWriter) -> Result<SnapshotInfo, SnapshotError> {
        let (mut meta, info, tables) = writer.adopt_into(&mut self.engine)?;
        if self.mutants.has("snapshots_leave_the_level_behind") {
            meta.level = self.meta.level;
        }
        self.pending = Pending::default();
        (self.leases, self.auth) = (tables.leases, tables.auth);
        (self.directory, self.ledger) = (tables.directory, tables.ledger);
        self.range_tombstones = tables.range_tombstones;
        self.emptied.forget();
        self.meta = meta;
        self.keep(&info.applied);
        self.is_meta_stale = false;
        self.is_unread = false;
        Ok(info)
    }
}
