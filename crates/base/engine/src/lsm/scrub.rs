//! Checks a whole table against the checksum in the list of tables. That finds damage in blocks that no request reads, and in
//! those that are cached.

use std::fs::File;
use std::io::Read;
use std::sync::Arc;

use lsm_tree::Table;
use xxhash_rust::xxh3::Xxh3Default;

use super::fault;
use super::tree_dir::TreeDir;
use crate::{EngineError, Result};

/// The check of one file, in steps and on any thread. The file stays while this is held.
pub struct Scrub {
    table: Table,
    tree_dir: Arc<TreeDir>,
    file: Option<File>,
    hash: Box<Xxh3Default>,
}

impl Scrub {
    pub(super) fn new(table: Table, tree_dir: Arc<TreeDir>) -> Self {
        Scrub { table, tree_dir, file: None, hash: Box::default() }
    }

    /// The file's number, for [`Engine::scrub`](crate::Engine::scrub).
    pub fn number(&self) -> u64 {
        self.table.id()
    }

    /// Reads at most so many more bytes, and returns how many. With fewer than that, the file is checked and sound.
    ///
    /// # Errors
    /// Damage, or another reason why the file cannot be read.
    pub fn step(&mut self, bytes_max: u64) -> Result<u64> {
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

    /// Has the engine's next poll report damage that a step has found, unless the engine has adopted another map since.
    pub fn report(&self, damage: &EngineError) {
        self.tree_dir.note_damage(damage);
    }
}
