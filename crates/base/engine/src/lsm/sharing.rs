//! Splits a map without copying it: two engines share tables, and each drops the ranges of the other.
//!
//! *Sharing.* Tables never change, so a new tree can begin with hard links to the tables of a view. It writes only what the view
//! has in memory. The file system counts the links, so neither engine knows of the other: each merges, deletes, scrubs and loses
//! its own names of the files. Where links are refused, the files are copied.
//!
//! *Dropping.* One record, under [`RECORD_KEY`], lists the dropped ranges. It is written as a batch, so it becomes durable in its
//! turn and has the tables' checksums. Reads skip the ranges from that batch on. Merges discard their entries only once the
//! record is in a table, because a crash before that must find all keys. No key is written to a dropped range, so a merge
//! needs no tombstone to keep older values hidden. A file has a second copy of the record (`spare_record`).
//!
//! *Reopening.* Each batch takes a part of a range out of the record, and has a tombstone for each key left there. That includes
//! deleted keys, because a merge that is running may discard their earlier tombstones. While a new record is being flushed, no
//! merge discards anything: it might meet the keys that were written after that record.
//!
//! *Space.* The bytes of dropped ranges do not count in [`Size::disk_bytes`](crate::Size::disk_bytes), so a shared table counts
//! once in the sum of both engines. They are garbage, and a tree with a quarter of garbage is rewritten (`garbage`).

use std::fs::{self, File};
use std::io;
use std::ops::{Bound, Range};
use std::path::Path;

use bytes::{Buf, BufMut, Bytes};
use lsm_tree::Table;

use super::background::Retired;
use super::memtable::Change;
use super::scan::{Merge, Snapshot, Source};
use super::tables::Tables;
use super::{
    LsmEngine, LsmImport, LsmView, fault, index, open_tree, spare_record, table_list, tree_dir,
};
use crate::dropped::Dropped;
use crate::snapshot::KeyRange;
use crate::{Batch, BatchNumber, Engine, EngineError, Result};

/// The key of the record. It is in a dropped range itself, so no reader of the map finds it.
pub(super) const RECORD_KEY: &[u8] = b"\xff\xffquorate engine: dropped ranges";

/// How many keys, and how many bytes of them and their values, one step of a reopening visits.
const REOPENED_KEYS_MAX: usize = 16 << 10;
const REOPENED_BYTES_MAX: usize = 8 << 20;

impl LsmEngine {
    /// See [`AnyEngine::drop_ranges`](crate::AnyEngine::drop_ranges).
    pub(crate) fn drop_ranges(&mut self, ranges: &[Range<Bytes>]) -> BatchNumber {
        let dropped = with_record(&self.now.dropped, ranges);
        let mut batch = Batch::default();
        batch.put(RECORD_KEY, encode(&dropped));
        // The rows now have a change that is newer than all views. So no view takes a removed row for a missing key.
        let written = self.write(&mut batch);
        self.rows.iter().for_each(|rows| rows.remove(dropped.clone()));
        self.set_dropped(dropped);
        written
    }

    /// See [`AnyEngine::reopen_range`](crate::AnyEngine::reopen_range).
    pub(crate) fn reopen_range(&mut self, range: &Range<Bytes>) -> Result<BatchNumber> {
        let Some(mut part) = self.now.dropped.first_part_of(range) else { return Ok(self.written) };
        let bounds = (Bound::Included(part.start.clone()), Bound::Excluded(part.end.clone()));
        let (mut batch, mut bytes) = (Batch::default(), 0);
        for change in Merge::new(self.now.all_sources(&bounds, true), true) {
            let (key, value) = change?;
            let key = Bytes::copy_from_slice(&key);
            if batch.changes().len() >= REOPENED_KEYS_MAX || bytes >= REOPENED_BYTES_MAX {
                part.end = key;
                break;
            }
            bytes += key.len() + value.map_or(0, |it| it.len());
            batch.delete(key);
        }
        let dropped = with_record(&self.now.dropped.without(&part), &[]);
        batch.put(RECORD_KEY, encode(&dropped));
        // The removal of the range's rows may still be running, and would take the rows of new keys too.
        self.rows = None;
        let written = self.write(&mut batch);
        self.set_dropped(dropped);
        self.reopen_rows();
        Ok(written)
    }

    fn set_dropped(&mut self, dropped: Dropped) {
        let cached = std::mem::replace(&mut self.now.ranges, self.share.open());
        self.background.retire(Retired { ranges: vec![cached], ..Retired::default() });
        self.kept_bytes = self.now.tables.disk_bytes() - bytes_in(&self.now.tables, &dropped);
        self.now.dropped = dropped;
    }

    /// See [`AnyEngine::inherit`](crate::AnyEngine::inherit).
    pub(crate) fn inherit(
        &mut self,
        view: &LsmView,
        without: &[Range<Bytes>],
    ) -> Result<LsmImport> {
        self.mend_pointer()?;
        let tree_dir = tree_dir::beside(&self.dir, self.background.tree_dir())?;
        let (view, folder) = (&*view.snapshot, tree_dir.tables());
        let dropped = with_record(&view.dropped, without);
        let is_needed = |table: &&Table| {
            !dropped.covers(table.metadata.key_range.min(), table.metadata.key_range.max())
        };
        let needed_of = |run: &'_ [Table]| Vec::from_iter(run.iter().filter(is_needed).cloned());
        let levels = view.tables.levels().map(|runs| runs.iter().map(|run| needed_of(run)));
        let levels = Vec::from_iter(levels.map(|runs| runs.filter(|it| !it.is_empty()).collect()));
        let link_all = |levels: &[Vec<Vec<Table>>]| {
            fs::create_dir_all(&folder)?;
            for table in levels.iter().flatten().flatten() {
                link_or_copy(&table.path, &folder.join(table.id().to_string()), hard_link)?;
            }
            File::open(&folder)?.sync_all()?;
            table_list::write(tree_dir.path(), levels)
        };
        link_all(&levels).map_err(|error| fault::of_system(&error, "link tables into", &folder))?;
        let mut changes = unflushed(view, &dropped)?;
        let place = changes.partition_point(|(key, _)| key < RECORD_KEY);
        changes.insert(place, (Bytes::from_static(RECORD_KEY), Some(encode(&dropped))));
        Ok(LsmImport::above(open_tree(tree_dir, &self.options)?, changes, dropped))
    }

    /// See [`AnyEngine::hurry_flush`](crate::AnyEngine::hurry_flush).
    pub(crate) fn hurry_flush(&mut self) {
        self.background.hurry(self.written);
    }

    pub(crate) fn dropped(&self) -> &Dropped {
        &self.now.dropped
    }

    /// What the tables occupy without the dropped ranges.
    pub(super) fn disk_bytes(&self) -> u64 {
        let Snapshot { tables, dropped, .. } = &self.now;
        match tables.dropped() == dropped {
            true => tables.disk_bytes() - tables.dropped_bytes(),
            false => self.kept_bytes,
        }
    }
}

impl Snapshot {
    /// As [`Snapshot::sources`], for a range with dropped parts.
    #[cold]
    pub(super) fn sources_around_dropped(
        &self,
        range: &KeyRange,
        is_rising: bool,
    ) -> Vec<Source<'_>> {
        let mut pieces = self.dropped.rest_of(range);
        if !is_rising {
            pieces.reverse();
        }
        let mut chains: Vec<Vec<Source<'_>>> = Vec::new();
        for piece in &pieces {
            for (place, source) in self.all_sources(piece, is_rising).enumerate() {
                chains.resize_with(chains.len().max(place + 1), Vec::new);
                chains[place].push(source);
            }
        }
        chains.into_iter().map(|chain| Box::new(chain.into_iter().flatten()) as _).collect()
    }
}

/// The ranges that are dropped in some tables.
pub(super) fn recorded_in(tables: &Tables) -> Result<Dropped> {
    let mut record = match tables.get(RECORD_KEY) {
        Ok(record) => record.flatten().unwrap_or_default(),
        Err(error) if error.is_damage() => spare_record::read(tables.tree_dir()).ok_or(error)?,
        Err(error) => return Err(error),
    };
    let mut ranges = Vec::new();
    while !record.is_empty() {
        let mut key = || {
            let length = record.try_get_u32_le().ok()? as usize;
            (length <= record.len()).then(|| Bytes::copy_from_slice(&record.split_to(length)))
        };
        let (start, end) = key().zip(key()).ok_or_else(|| EngineError::Corrupt {
            what: "the list of an engine's dropped ranges".into(),
            why: "it is cut short".into(),
        })?;
        ranges.push(start..end);
    }
    Ok(Dropped::default().with(&ranges))
}

/// About what some ranges occupy in some tables. It reads the index of each table in which a range begins or ends.
pub(super) fn bytes_in(tables: &Tables, dropped: &Dropped) -> u64 {
    let of_table = |table: &Table| {
        let (first, last) = (table.metadata.key_range.min(), table.metadata.key_range.max());
        let keys = Bytes::copy_from_slice(first)..=Bytes::copy_from_slice(last);
        let ranges = dropped.within(&keys).iter().filter(|range| range.start != RECORD_KEY);
        match Vec::from_iter(ranges) {
            ranges if ranges.is_empty() => 0,
            _ if dropped.covers(first, last) => table.metadata.file_size,
            // A table whose index cannot be read counts whole.
            ranges => tables.read(table, || index::bytes_in(table, &ranges)).unwrap_or(0),
        }
    };
    tables.runs().flatten().map(of_table).sum()
}

/// Adds some ranges, and that of the record.
fn with_record(dropped: &Dropped, ranges: &[Range<Bytes>]) -> Dropped {
    let own = Bytes::from_static(RECORD_KEY)..[RECORD_KEY, &[0]].concat().into();
    dropped.with(ranges).with(&[own])
}

/// The start and the end of each range, each with its length in 4 bytes before it.
pub(super) fn encode(dropped: &Dropped) -> Bytes {
    let mut record = Vec::new();
    for key in dropped.ranges().iter().flat_map(|range| [&range.start, &range.end]) {
        record.put_u32_le(key.len() as u32);
        record.put_slice(key);
    }
    record.into()
}

/// The changes that a view has in memory, without some ranges. Their keys rise.
fn unflushed(view: &Snapshot, dropped: &Dropped) -> Result<Vec<Change>> {
    let in_piece = |piece: KeyRange| {
        let memtables = view.memtables.all().iter();
        Merge::new(memtables.map(|it| Box::new(it.ascending(&piece).map(Ok)) as Source<'_>), true)
    };
    dropped.rest_of(&(Bound::Unbounded, Bound::Unbounded)).into_iter().flat_map(in_piece).collect()
}

fn hard_link(from: &Path, to: &Path) -> io::Result<()> {
    fs::hard_link(from, to)
}

/// File systems refuse links with many different errors. If the cause is another, the copy fails too, and reports it.
fn link_or_copy(
    from: &Path,
    to: &Path,
    link: fn(&Path, &Path) -> io::Result<()>,
) -> io::Result<()> {
    link(from, to).or_else(|_| {
        // An existing name may be a link to the source, which must not be truncated.
        let mut copy = File::create_new(to)?;
        io::copy(&mut File::open(from)?, &mut copy)?;
        copy.sync_all()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_is_copied_where_the_file_system_has_no_hard_links() -> io::Result<()> {
        let dir = tempfile::tempdir()?;
        let [table, copy, link] = ["table", "copy", "link"].map(|name| dir.path().join(name));
        fs::write(&table, "blocks")?;
        link_or_copy(&table, &copy, |_, _| Err(io::ErrorKind::Unsupported.into()))?;
        assert_eq!(fs::read(copy)?, b"blocks");
        link_or_copy(&table, &link, hard_link)?;
        assert!(link_or_copy(&table, &link, hard_link).is_err());
        assert_eq!(fs::read(table)?, b"blocks");
        Ok(())
    }
}
