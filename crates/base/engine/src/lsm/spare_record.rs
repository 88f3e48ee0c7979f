//! A second copy of the record of [dropped ranges](super::sharing), in a file beside the tables.
//!
//! The record shares its block with other keys, and an engine cannot be opened without it. With the copy, damage in that block
//! costs only those keys.
//!
//! An outdated copy would bring dropped keys back. So the file is removed, durably, before a table with a newer record is
//! written. It is written without a sync, because it has a checksum, and the next start writes it again.

use std::fs::{self, File};
use std::io;

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_128;

use super::fault;
use super::tree_dir::TreeDir;
use crate::Result;

/// The file has a checksum of 16 bytes, and then the record.
const NAME: &str = "dropped";

/// The record, if the copy is there and sound.
pub(super) fn read(tree_dir: &TreeDir) -> Option<Bytes> {
    let bytes = fs::read(tree_dir.path().join(NAME)).ok()?;
    let (checksum, record) = bytes.split_first_chunk()?;
    (u128::from_le_bytes(*checksum) == xxh3_128(record)).then(|| Bytes::copy_from_slice(record))
}

/// Copies the record that the tables have now. If that fails, there is no copy.
pub(super) fn write(tree_dir: &TreeDir, record: &[u8]) {
    if read(tree_dir).is_none_or(|copy| copy != record) {
        let bytes = [&xxh3_128(record).to_le_bytes(), record].concat();
        let _ = fs::write(tree_dir.path().join(NAME), bytes);
    }
}

pub(super) fn remove(tree_dir: &TreeDir) -> Result<()> {
    let path = tree_dir.path().join(NAME);
    let removed = match fs::remove_file(&path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        // An earlier attempt may have failed at the sync.
        _ => File::open(tree_dir.path()).and_then(|dir| dir.sync_all()),
    };
    removed.map_err(|error| fault::of_system(&error, "remove", &path))
}
