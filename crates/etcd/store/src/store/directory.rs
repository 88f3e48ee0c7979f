//! The directory of shards: bytes that nodes keep here, so that all agree on them. The store does not know what they say.
//!
//! | key | value | what for |
//! |---|---|---|
//! | `d` | its version in 8 bytes, and the directory | |

use bytes::{Buf, BufMut, Bytes};
use quorate_engine::{Engine, EngineError, View};

use super::Store;
use super::layout::damaged;
use super::map::Map;
use crate::error::Error;
use crate::request::SetDirectoryRequest;

const KEY: &[u8] = b"d";

/// The directory, as the engine has it too.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Directory {
    version: u64,
    bytes: Bytes,
}

/// Whether a key of the map is that of the directory.
pub(super) fn holds(raw: &[u8]) -> bool {
    raw == KEY
}

pub(super) fn read(map: Map<'_, impl View>) -> Result<Directory, EngineError> {
    let Some(mut record) = map.get(KEY)? else { return Ok(Directory::default()) };
    let version =
        record.try_get_u64().map_err(|_| damaged("the directory of shards", "it is cut short"))?;
    // It is kept for long, and must not keep what it was read from.
    Ok(Directory { version, bytes: Bytes::copy_from_slice(&record) })
}

impl<E: Engine> Store<E> {
    /// The directory of shards; empty if there is none.
    pub fn directory(&self) -> &Bytes {
        &self.directory.bytes
    }

    /// How often the directory was changed.
    pub fn directory_version(&self) -> u64 {
        self.directory.version
    }

    pub(super) fn set_directory(&mut self, request: &SetDirectoryRequest) -> Result<(), Error> {
        if request.version != self.directory.version + 1 {
            return Err(Error::DirectoryChanged);
        }
        let bytes = Bytes::copy_from_slice(&request.directory);
        let mut record = Vec::with_capacity(8 + bytes.len());
        record.put_u64(request.version);
        record.extend_from_slice(&bytes);
        self.pending.set(Bytes::from_static(KEY), Some(record.into()));
        self.pending.check()?;
        self.directory = Directory { version: request.version, bytes };
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::Mutants;

    use super::*;
    use crate::request::Command;

    #[test]
    fn a_directory_follows_the_one_that_it_was_made_from() {
        let mut store = Store::in_memory();
        let set = |version, directory: &'static str| {
            Command::SetDirectory(SetDirectoryRequest { version, directory: directory.into() })
        };
        let revision = store.revision();
        assert!(store.apply(&set(1, "one")).is_ok());
        assert_eq!(store.apply(&set(1, "another")), Err(Error::DirectoryChanged));
        assert!(store.apply(&set(2, "two")).is_ok());
        assert_eq!(store.revision(), revision, "clients see nothing of it");
        store.commit();
        let again = Store::open(store.into_engine(), Mutants::NONE).expect("it is a store");
        assert_eq!((again.directory_version(), &again.directory()[..]), (2, &b"two"[..]));
    }
}
