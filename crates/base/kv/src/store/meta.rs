//! The store's record about itself.

use bytes::{Buf, BufMut, Bytes};
use quorate_engine::EngineError;

use super::layout::{Place, damaged};
use super::prefix_compaction::PrefixProgress;
use crate::request::{Level, Revision};
use crate::reserved::PrefixCompaction;

/// The version of everything that the store writes to its engine, as long as its cluster is at feature level 0.
const FORMAT: u16 = 1;

/// The same at a higher level, which follows the numbers of the record. Versions without levels refuse it.
const FORMAT_WITH_LEVEL: u16 = 2;

/// The same while there are range tombstones, which earlier versions don't know. It lasts as long as they do.
const FORMAT_WITH_RANGE_TOMBSTONES: u16 = 3;

/// The format once the reserved prefix is compacted. The progress of that compaction follows the level.
const FORMAT_WITH_PREFIX: u16 = 4;

/// The format, six numbers, and a place.
const FIXED_BYTES: usize = 2 + 6 * 8 + 12;

const LEVEL_BYTES: usize = 4;

/// Three revisions and a place.
const PREFIX_BYTES: usize = 3 * 8 + 12;

/// A store's record about itself, without the bytes that the caller stores in it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Meta {
    /// The revision of the last change.
    pub(super) revision: Revision,
    /// The oldest revision that can be read.
    pub(super) compacted: Revision,
    /// The number of keys that hold a value now.
    pub(super) live_keys: u64,
    /// The sum of [`super::version::Version::size`].
    pub(super) bytes: u64,
    /// The last compaction whose garbage is all gone.
    pub(super) collected: Revision,
    /// The compaction whose garbage is being removed; that above if none is.
    pub(super) collecting: Revision,
    /// The next change to look at in doing so.
    pub(super) next: Place,
    /// The feature level of the cluster.
    pub(super) level: Level,
    pub(super) prefix: PrefixProgress,
}

impl Meta {
    /// That of the empty store.
    pub(super) const EMPTY: Meta = Meta {
        revision: Revision(1),
        compacted: Revision(-1),
        live_keys: 0,
        bytes: 0,
        collected: Revision(-1),
        collecting: Revision(-1),
        next: Place { revision: Revision(0), sub: 0 },
        level: Level(0),
        prefix: PrefixProgress::finished(PrefixCompaction::NONE),
    };

    /// The record, with what the caller gave to keep at its end.
    pub(super) fn encode(&self, applied: &[u8], has_range_tombstones: bool) -> Bytes {
        let format = match self.level {
            _ if self.prefix.compacted > PrefixCompaction::NONE => FORMAT_WITH_PREFIX,
            _ if has_range_tombstones => FORMAT_WITH_RANGE_TOMBSTONES,
            Level(0) => FORMAT,
            _ => FORMAT_WITH_LEVEL,
        };
        let has_level = format > FORMAT;
        let mut record =
            Vec::with_capacity(FIXED_BYTES + LEVEL_BYTES + PREFIX_BYTES + applied.len());
        record.put_u16_le(format);
        record.put_i64_le(self.revision.0);
        record.put_i64_le(self.compacted.0);
        record.put_u64_le(self.live_keys);
        record.put_u64_le(self.bytes);
        record.put_i64_le(self.collected.0);
        record.put_i64_le(self.collecting.0);
        record.put_i64_le(self.next.revision.0);
        record.put_u32_le(self.next.sub);
        if has_level {
            record.put_u32_le(self.level.0);
        }
        if format == FORMAT_WITH_PREFIX {
            let PrefixProgress { compacted, collected, collecting, next } = self.prefix;
            for revision in [compacted.0, collected, collecting, next.revision] {
                record.put_i64_le(revision.0);
            }
            record.put_u32_le(next.sub);
        }
        record.extend_from_slice(applied);
        record.into()
    }

    /// The meta in a record, and what the caller gave to keep.
    pub(super) fn decode(record: &Bytes) -> Result<(Meta, Bytes), EngineError> {
        const WHAT: &str = "the store's record about itself";
        let mut rest = record.clone();
        let format = rest.try_get_u16_le().unwrap_or(FORMAT);
        if format > FORMAT_WITH_PREFIX {
            let why = format!(
                "its format {format} is newer than {FORMAT_WITH_PREFIX}, which this version reads; upgrade this node"
            );
            // Nothing is damaged: a replica that gave this state up would lose a good one.
            return Err(EngineError::Io { action: "read", what: WHAT.into(), why });
        }
        let has_level = format > FORMAT;
        let has_prefix = format == FORMAT_WITH_PREFIX;
        let optional_bytes =
            usize::from(has_level) * LEVEL_BYTES + usize::from(has_prefix) * PREFIX_BYTES;
        if record.len() < FIXED_BYTES + optional_bytes {
            return Err(damaged(WHAT, "it is cut short"));
        }
        let meta = Meta {
            revision: Revision(rest.get_i64_le()),
            compacted: Revision(rest.get_i64_le()),
            live_keys: rest.get_u64_le(),
            bytes: rest.get_u64_le(),
            collected: Revision(rest.get_i64_le()),
            collecting: Revision(rest.get_i64_le()),
            next: Place { revision: Revision(rest.get_i64_le()), sub: rest.get_u32_le() },
            level: Level(if has_level { rest.get_u32_le() } else { 0 }),
            prefix: match has_prefix {
                true => PrefixProgress {
                    compacted: PrefixCompaction(Revision(rest.get_i64_le())),
                    collected: Revision(rest.get_i64_le()),
                    collecting: Revision(rest.get_i64_le()),
                    next: Place { revision: Revision(rest.get_i64_le()), sub: rest.get_u32_le() },
                },
                false => Meta::EMPTY.prefix,
            },
        };
        Ok((meta, rest))
    }
}
