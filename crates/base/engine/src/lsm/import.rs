//! A tree that is being filled beside the one in use.

use std::iter::Peekable;
use std::{fmt, vec};

use bytes::Bytes;
use lsm_tree::{InternalValue, Table, ValueType};

use super::background::{OpenTree, highest_number, take_up, write_tables};
use super::memtable::Change;
use super::partial::Keeper;
use crate::dropped::Dropped;
use crate::{Import, Result};

/// The most that is gathered before it is written. It is what an import takes of memory, and the least size of a table.
const CHUNK_BYTES: usize = 16 << 20;

/// A map that is to take the place of an [`LsmEngine`](super::LsmEngine)'s. Dropped, it takes its files with it, unless
/// the engine keeps it.
pub struct LsmImport {
    tree: OpenTree,
    keeper: Keeper,
    /// Those that the tree does not list yet.
    tables: Vec<Table>,
    /// The inherited changes that are in no table and not in the chunk yet, keys rising.
    unflushed: Peekable<vec::IntoIter<Change>>,
    dropped: Dropped,
    chunk: Vec<Change>,
    chunk_bytes: usize,
    last: Option<Bytes>,
}

impl LsmImport {
    pub(super) fn new(tree: OpenTree) -> Self {
        LsmImport::above(tree, Vec::new(), Dropped::default())
    }

    /// An import that begins with the tables of its tree, and with some newer changes.
    pub(super) fn above(tree: OpenTree, unflushed: Vec<Change>, dropped: Dropped) -> Self {
        let (tables, unflushed) = (Vec::new(), unflushed.into_iter().peekable());
        LsmImport {
            tree,
            keeper: Keeper::default(),
            tables,
            unflushed,
            dropped,
            chunk: Vec::new(),
            chunk_bytes: 0,
            last: None,
        }
    }

    pub(super) fn kept_by(self, keeper: Keeper) -> Self {
        LsmImport { keeper, ..self }
    }

    /// Writes what is gathered. If the engine keeps this import, that becomes a durable part of the tree.
    pub(crate) fn checkpoint(&mut self) -> Result<()> {
        self.write_chunk()?;
        if self.keeper.is_there() && !self.tables.is_empty() {
            take_up(&self.tree, &self.tables)?;
            self.tables.clear();
            self.keeper.keep(&self.tree)?;
        }
        Ok(())
    }

    /// Sets or removes a key. Keys must rise.
    pub(crate) fn change(&mut self, key: Bytes, value: Option<Bytes>) -> Result<()> {
        crate::assert_key(&key);
        assert!(self.last.as_ref().is_none_or(|last| *last < key), "imported keys must rise");
        self.last = Some(key.clone());
        while let Some(earlier) = self.unflushed.next_if(|(other, _)| *other <= key) {
            if earlier.0 != key {
                self.push(earlier)?;
            }
        }
        self.push((key, value))
    }

    /// Makes all that was added durable, and part of the tree.
    pub(super) fn finish(mut self) -> Result<(OpenTree, Dropped)> {
        while let Some(change) = self.unflushed.next() {
            self.push(change)?;
        }
        self.write_chunk()?;
        if !self.tables.is_empty() {
            take_up(&self.tree, &self.tables)?;
        }
        Keeper::end(&self.tree);
        Ok((self.tree, self.dropped))
    }

    fn push(&mut self, (key, value): Change) -> Result<()> {
        self.chunk_bytes += key.len() + value.as_ref().map_or(0, Bytes::len) + size_of::<Change>();
        self.chunk.push((key, value));
        // Several shards may receive snapshots at a time.
        let bytes_max = CHUNK_BYTES.min(self.tree.resources.limits.merge_bytes as usize / 4);
        if self.chunk_bytes >= bytes_max { self.checkpoint() } else { Ok(()) }
    }

    fn write_chunk(&mut self) -> Result<()> {
        if self.chunk.is_empty() {
            return Ok(());
        }
        let number = highest_number(&self.tree.tree) + 1;
        let pairs = self.chunk.iter().cloned().map(|(key, value)| {
            Ok(match value {
                Some(value) => InternalValue::from_components(key, value, number, ValueType::Value),
                None => InternalValue::new_tombstone(key, number),
            })
        });
        let tables = write_tables(&self.tree, pairs)?;
        self.tables.extend(tables);
        self.chunk.clear();
        self.chunk_bytes = 0;
        Ok(())
    }
}

impl fmt::Debug for LsmImport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LsmImport").finish_non_exhaustive()
    }
}

impl Import for LsmImport {
    fn add(&mut self, key: Bytes, value: Bytes) -> Result<()> {
        self.change(key, Some(value))
    }
}
