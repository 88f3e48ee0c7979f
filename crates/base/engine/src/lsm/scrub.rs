//! Checks a whole table against the checksum in the list of tables. That finds damage in blocks that no request reads, and in
//! those that are cached.

use std::fs::File;
use std::io::Read;
use std::sync::Arc;

use lsm_tree::Table;
use xxhash_rust::xxh3::Xxh3Default;

use super::fault;
use super::tree_dir::TreeDir;
use crate::{EngineError, FileCheck, Result};

/// The check of one table.
pub(super) struct TableCheck {
    table: Table,
    tree_dir: Arc<TreeDir>,
    file: Option<File>,
    hash: Box<Xxh3Default>,
}

impl TableCheck {
    pub(super) fn new(table: Table, tree_dir: Arc<TreeDir>) -> Self {
        TableCheck { table, tree_dir, file: None, hash: Box::default() }
    }
}

impl FileCheck for TableCheck {
    fn number(&self) -> u64 {
        self.table.id()
    }

    fn step(&mut self, bytes_max: u64) -> Result<u64> {
        let path = &**self.table.path;
        let failed = |error| fault::of_system(&error, "read", path);
        let file = match &mut self.file {
            Some(file) => file,
            none => none.insert(File::open(path).map_err(failed)?),
        };
        let mut bytes = Vec::new();
        let read = file.take(bytes_max).read_to_end(&mut bytes).map_err(failed)? as u64;
        self.hash.update(&bytes);
        if read < bytes_max && self.hash.digest128() != self.table.checksum().into_u128() {
            let (what, why) = (path.display().to_string(), "its checksum is wrong".into());
            return Err(EngineError::Corrupt { what, why });
        }
        Ok(read)
    }

    fn report(&self, damage: &EngineError) {
        self.tree_dir.note_damage(damage);
    }
}
