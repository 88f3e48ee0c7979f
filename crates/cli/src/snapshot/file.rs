//! A backup in a file, from a node of Quorate or of etcd.
//!
//! The format is etcd's: its database file ([`quorate_api_etcd::backend`]), then the SHA-256 of that. The other keyspaces are
//! in an [`Appendix`] between the two.
//!
//! Earlier versions of Quorate wrote another format, which is still read: the chunks of a snapshot of the store, zeros up to a
//! multiple of 512 bytes, and the SHA-256.

use std::io::{self, BufReader, Read};
use std::path::Path;

use bytes::Bytes;
use quorate_api_etcd::backend::{Backend, BackendError, ReadAt, appendix_offset};
use quorate_backup::Appendix;
use quorate_engine::AnyEngine;
use quorate_keyspaces::exports::BackupSummary;
use quorate_kv::request::Revision;
use quorate_kv::store::snapshot::{CHUNK_HEAD_BYTES, SnapshotWriter, chunk_bytes};
use quorate_server::Config;
use quorate_server::restore::{
    RestoreError, Restored, ShardStates, UnpackedPart, WantedPart, restore, restore_backend,
};
use quorate_terminal::ProgressTimer;
use serde_json::json;
use sha2::{Digest, Sha256};

use super::contents;
use super::plaintext::Plaintext;
use crate::endpoint::decimal_bytes;
use crate::error::CliError;
use crate::quoting;
use crate::table;

/// The digest at the end of a file.
const DIGEST_BYTES: u64 = 32;
/// The length of etcd's database file is a multiple of this. So the rest of the length tells whether there is a digest.
const SECTOR_BYTES: u64 = 512;
/// The first chunk says what the snapshot is of, and is short; a file whose first chunk is longer is none.
const FIRST_CHUNK_BYTES_MAX: u64 = 1 << 20;
/// The first bytes of Quorate's earlier format.
const CHUNK_MAGIC: &[u8] = b"QSNP";
/// The first bytes of files from gzip, zip, zstd and xz. k3s can compress its snapshots.
const PACKED: [&[u8]; 4] = [b"\x1f\x8b", b"PK\x03\x04", b"\x28\xb5\x2f\xfd", b"\xfd7zX"];

/// How to treat the digest at the end of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DigestCheck {
    /// It must be there, and right.
    Required,
    /// It must be right if it is there.
    IfThere,
    /// It is ignored.
    Skipped,
}

/// A file that was read and checked.
pub(super) struct BackupFile {
    file: Plaintext,
    format: Format,
    /// What it holds.
    held: Summary,
    file_bytes: u64,
    /// Without the digest at its end.
    content_bytes: u64,
    /// Of the content.
    digest: [u8; DIGEST_BYTES as usize],
    /// Whether the file ends with this digest.
    is_checked: bool,
    appendix: Option<Appendix<'static>>,
    /// What the appendix holds; empty without one.
    pub(super) contents: BackupSummary,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Format {
    /// Quorate's earlier format.
    Chunks,
    /// etcd's format.
    Backend,
}

struct Summary {
    /// The hash that `etcdutl snapshot status` prints; none for Quorate's earlier format.
    hash: Option<u32>,
    revision: Revision,
    compact_revision: Revision,
    live_keys: u64,
    data_bytes: u64,
}

impl BackupFile {
    /// Reads all of a file, and checks it.
    pub(super) fn check(
        path: &Path,
        file: Plaintext,
        check: DigestCheck,
    ) -> Result<Self, CliError> {
        let failed = |error| CliError::File { action: "read", path: path.into(), error };
        let refused = |why: &str| CliError::NotDone(format!("{}: {why}", quoting::path(path)));
        let damaged = |why: &str| refused(&format!("{why}; save it again, or use another copy"));
        let file_bytes = file.total_bytes().map_err(failed)?;
        if file_bytes <= DIGEST_BYTES {
            return Err(damaged("it is too short for a snapshot"));
        }
        let _timer = ProgressTimer::begin("checking the backup");
        let mut start = [0; CHUNK_MAGIC.len()];
        file.read_at(&mut start, 0).map_err(failed)?;
        if PACKED.iter().any(|packed| start.starts_with(packed)) {
            return Err(refused("it is compressed; unpack it, and use the file in it"));
        }
        let format = if start == CHUNK_MAGIC { Format::Chunks } else { Format::Backend };
        let has_digest =
            format == Format::Chunks || file_bytes % SECTOR_BYTES == DIGEST_BYTES % SECTOR_BYTES;
        let content_bytes = if has_digest { file_bytes - DIGEST_BYTES } else { file_bytes };
        let (digest, at_end) = digests(file.clone(), content_bytes).map_err(failed)?;
        let is_checked = has_digest && at_end == digest;
        if has_digest && !is_checked && check != DigestCheck::Skipped {
            return Err(damaged("it is damaged: its checksum does not match"));
        }
        let appendix = match format {
            Format::Chunks => None,
            Format::Backend => appendix_offset(&file).map_err(failed)?,
        };
        if appendix.is_some() && !has_digest {
            return Err(damaged("it is cut short"));
        }
        let reader = file.clone();
        let read = Box::new(move |buffer: &mut [u8], at| reader.read_at(buffer, at));
        let appendix = appendix.map(|offset| Appendix::open(read, offset, content_bytes));
        let appendix = appendix.transpose().map_err(|error| refused(&error.to_string()))?;
        let held = match format {
            Format::Chunks => first_chunk(file.clone()).map_err(|error| damaged(&error))?,
            Format::Backend => match summary(&file, content_bytes) {
                Ok(held) => held,
                Err(error @ BackendError::NotEtcd) => return Err(refused(&error.to_string())),
                Err(BackendError::Bolt(quorate_bolt::BoltError::NotBolt)) => {
                    return Err(refused(
                        "it is neither a snapshot of quorate nor one of etcd; is it the right file?",
                    ));
                }
                Err(error) => return Err(damaged(&error.to_string())),
            },
        };
        if !has_digest && file_bytes % SECTOR_BYTES != 0 && check != DigestCheck::Skipped {
            return Err(damaged("it is cut short"));
        }
        if !has_digest && check == DigestCheck::Required {
            return Err(refused(
                "it has no checksum at its end. If it is a snapshot, it was cut short: save it again, or use another copy. \
                 If it is the file member/snap/db of an etcd, and was copied while that etcd was stopped, add \
                 --skip-hash-check",
            ));
        }
        let contents =
            appendix.as_ref().map(|it| BackupSummary::of(it.manifest(), &|at| it.chunks(at)));
        let contents = contents.transpose().map_err(|error| damaged(&error.to_string()))?;
        Ok(BackupFile {
            file,
            format,
            held,
            file_bytes,
            content_bytes,
            digest,
            is_checked,
            appendix,
            contents: contents.unwrap_or_default(),
        })
    }

    /// How many etcd keys hold a value.
    pub(super) fn live_keys(&self) -> u64 {
        self.held.live_keys
    }

    /// Says on the standard error what may be missing.
    pub(super) fn warn(&self) {
        contents::warnings(&self.contents).iter().for_each(|line| eprintln!("{line}"));
    }

    /// Makes the data directory of a node in a new cluster.
    pub(super) fn restore(
        &self,
        config: Config,
        node: &super::NewNodeArgs,
    ) -> Result<Restored, CliError> {
        let _timer = ProgressTimer::begin("restoring");
        let (mut beginning, token_margin) = (node.beginning(self.digest), node.bump_tokens);
        if self.appendix.is_some() {
            // Nodes with different margins have different data, and must not form one cluster.
            beginning.backup =
                Sha256::digest([&self.digest[..], &token_margin.to_be_bytes()].concat()).into();
        }
        let file = self.file.clone();
        Ok(match self.format {
            Format::Chunks => {
                let chunks =
                    Chunks { file: BufReader::new(file), left: self.content_bytes, number: 0 };
                restore(config, &beginning, chunks).map_err(not_restored)?
            }
            Format::Backend => {
                let backend = Backend::open(&file, self.content_bytes)
                    .map_err(|it| not_restored(it.into()))?;
                let Some(appendix) = &self.appendix else {
                    return restore_backend(config, &beginning, &backend, None)
                        .map_err(not_restored);
                };
                let (manifest, chunks) = (appendix.manifest(), |state| appendix.chunks(state));
                let shards = ShardStates { manifest, chunks: &chunks, token_margin };
                restore_backend(config, &beginning, &backend, Some(&shards))
                    .map_err(not_restored)?
            }
        })
    }

    /// Unpacks one part into a scratch folder.
    pub(super) fn unpack(
        &self,
        wanted: &WantedPart,
        scratch: &Path,
    ) -> Result<UnpackedPart, CliError> {
        if self.format == Format::Chunks {
            return Err(CliError::not_done(
                "the file has an early format, which only `quorate snapshot restore` reads",
            ));
        }
        let backend = Backend::open(&self.file, self.content_bytes).map_err(CliError::not_done)?;
        let Some(appendix) = &self.appendix else {
            return wanted.unpack_file(scratch, &backend, None).map_err(not_restored);
        };
        let (manifest, chunks) = (appendix.manifest(), |state| appendix.chunks(state));
        let shards = ShardStates { manifest, chunks: &chunks, token_margin: 0 };
        wanted.unpack_file(scratch, &backend, Some(&shards)).map_err(not_restored)
    }

    /// What etcdctl and etcdutl print of a file, on one line or as a table.
    pub(super) fn as_etcds(&self, is_table: bool) -> String {
        let rows = [vec![
            format!("{:x}", self.hash()),
            self.held.revision.0.to_string(),
            self.held.live_keys.to_string(),
            decimal_bytes(i64::try_from(self.file_bytes).unwrap_or(i64::MAX)),
        ]];
        match is_table {
            true => table::with_borders(&["HASH", "REVISION", "TOTAL KEYS", "TOTAL SIZE"], &rows),
            false => table::with_commas(&rows),
        }
    }

    fn hash(&self) -> u32 {
        let [a, b, c, d, ..] = self.digest;
        self.held.hash.unwrap_or(u32::from_be_bytes([a, b, c, d]))
    }

    /// As it is printed.
    pub(super) fn shown(&self, path: &Path, as_json: bool) -> String {
        let BackupFile { held, file_bytes, digest, .. } = self;
        let (revision, keys) = (held.revision.0, held.live_keys);
        let sha256: String = digest.iter().map(|byte| format!("{byte:02x}")).collect();
        let hash = self.hash();
        if as_json {
            let mut found = json!({
                "file": path.display().to_string(),
                "hash": hash,
                "revision": revision,
                "totalKey": keys,
                "totalSize": file_bytes,
                "compact_revision": held.compact_revision.0,
                "data_bytes": held.data_bytes,
                "sha256": sha256,
                "encrypted": self.file.is_encrypted(),
            });
            contents::add_to(&mut found, &self.contents);
            return format!("{found}\n");
        }
        let path = quoting::path(path);
        let verdict = match self.is_checked {
            true if self.file.is_encrypted() => "encrypted, whole and undamaged",
            true => "whole and undamaged",
            false => "whole; without a checksum, damage to single values goes unnoticed",
        };
        let keyspaces: String =
            contents::keyspaces(&self.contents).into_iter().map(|line| line + "\n").collect();
        format!(
            "{path}: {verdict}\nhash {hash:08x}, revision {revision}, {keys} keys, {file_bytes} bytes\n\
             {keyspaces}sha256 {sha256}\n"
        )
    }
}

fn not_restored(error: RestoreError) -> CliError {
    match error {
        RestoreError::Config(_) => CliError::misuse(error),
        _ => CliError::not_done(error),
    }
}

/// The digest of the content of a file, and the digest that follows the content.
fn digests(mut file: Plaintext, content_bytes: u64) -> io::Result<([u8; 32], [u8; 32])> {
    let mut hasher = Sha256::new();
    let mut buffer = vec![0; 1 << 16];
    let mut left = content_bytes;
    while left > 0 {
        let take = buffer.len().min(usize::try_from(left).unwrap_or(usize::MAX));
        file.read_exact(&mut buffer[..take])?;
        hasher.update(&buffer[..take]);
        left -= take as u64;
    }
    let mut at_end = Vec::new();
    file.take(DIGEST_BYTES).read_to_end(&mut at_end)?;
    Ok((hasher.finalize().into(), at_end.try_into().unwrap_or_default()))
}

/// Reads the summary of a file in etcd's format.
fn summary(file: &dyn ReadAt, content_bytes: u64) -> Result<Summary, BackendError> {
    let found = Backend::open(file, content_bytes)?.summarize()?;
    Ok(Summary {
        hash: Some(found.hash),
        revision: found.revision,
        compact_revision: found.compact_revision,
        live_keys: found.live_keys,
        data_bytes: found.bytes,
    })
}

/// What the first chunk says that the snapshot is of.
fn first_chunk(file: Plaintext) -> Result<Summary, String> {
    let mut head = Vec::new();
    let read = file.take(FIRST_CHUNK_BYTES_MAX).read_to_end(&mut head);
    read.map_err(|error| error.to_string())?;
    let start = head.first_chunk::<CHUNK_HEAD_BYTES>().ok_or("it is too short for a snapshot")?;
    let bytes = chunk_bytes(0, start).map_err(|error| error.to_string())?;
    let bytes = usize::try_from(bytes).map_err(|_| "its first chunk is too long")?;
    let chunk = head.get(..bytes).ok_or("its first chunk is too long")?;
    let mut engine = AnyEngine::in_memory();
    let begun = SnapshotWriter::begin(&mut engine);
    let mut writer = begun.map_err(|error| error.to_string())?;
    writer.add(chunk).map_err(|error| error.to_string())?;
    let info = writer.info().ok_or("its first chunk has no valid header")?;
    Ok(Summary {
        hash: None,
        revision: info.revision,
        compact_revision: info.compact_revision,
        live_keys: info.live_keys,
        data_bytes: info.bytes,
    })
}

/// The chunks of a file, read as they are asked for.
struct Chunks {
    file: BufReader<Plaintext>,
    /// How many bytes there are before the digest.
    left: u64,
    number: u64,
}

impl Chunks {
    fn read(&mut self) -> io::Result<Bytes> {
        let mut head = [0; CHUNK_HEAD_BYTES];
        self.file.read_exact(&mut head)?;
        let bytes = chunk_bytes(self.number, &head).map_err(io::Error::other)?;
        if bytes > self.left {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        self.left -= bytes;
        self.number += 1;
        let mut chunk = head.to_vec();
        self.file.by_ref().take(bytes - CHUNK_HEAD_BYTES as u64).read_to_end(&mut chunk)?;
        Ok(chunk.into())
    }
}

impl Iterator for Chunks {
    type Item = io::Result<Bytes>;

    fn next(&mut self) -> Option<io::Result<Bytes>> {
        Some(self.read())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(content: &[u8]) -> String {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("backup");
        std::fs::write(&path, content).expect("it is written");
        let file = Plaintext::open(&path, &[]).expect("it opens");
        BackupFile::check(&path, file, DigestCheck::Required)
            .err()
            .expect("it was taken")
            .to_string()
    }

    #[test]
    fn a_file_that_never_was_a_backup_is_refused_for_what_it_is() {
        assert!(refused(b"").contains("too short"));
        assert!(refused(&[0; 4096]).contains("is it the right file?"));
        assert!(refused(&[0; 4096 + 32]).contains("checksum does not match"));
        let mut other = vec![7; 512];
        other.extend_from_slice(&Sha256::digest(vec![7; 512]));
        assert!(refused(&other).contains("is it the right file?"));
        assert!(
            refused(b"\x1f\x8b packed by gzip, or so it begins, and a little more")
                .contains("unpack it")
        );
    }
}
