//! The directory of shards: bytes that nodes keep here, so that all agree on them. The store does not know what they say.
//!
//! The directory is a head, followed by records in the order of their keys. A change replaces the head and some records, so its
//! size does not depend on the number of the others. There are no records before level 8.
//!
//! | key | value | what for |
//! |---|---|---|
//! | `d` | its version in 8 bytes, and the head | |
//! | `d/` key | a record | |
//! | `dp` | the archiver's record of its newest restore points | It changes too often to be a part of the directory. |

use std::ops::Bound;

use bytes::{Buf, Bytes};
use quorate_core::SortedMap;
use quorate_engine::EngineError;

use super::Store;
use super::layout::damaged;
use super::map::Map;
use crate::error::Error;
use crate::request::DirectoryRecord;

const KEY: &[u8] = b"d";
const RECORDS: &[u8] = b"d/";
const RECORDS_END: &[u8] = b"d0";
const POINTS: &[u8] = b"dp";

/// The directory, as the engine has it too.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Directory {
    version: u64,
    records: SortedMap<Bytes, Bytes>,
    head: Bytes,
}

impl Directory {
    fn under<'a>(&'a self, prefixes: &'a [Bytes]) -> impl Iterator<Item = (&'a Bytes, &'a Bytes)> {
        prefixes.iter().flat_map(|prefix| {
            self.records.range(prefix.clone()..).take_while(move |(key, _)| key.starts_with(prefix))
        })
    }
}

/// Whether a key of the map is that of the directory.
pub(super) fn holds(raw: &[u8]) -> bool {
    raw == KEY || raw.starts_with(RECORDS)
}

pub(super) fn read(map: Map<'_>) -> Result<Directory, EngineError> {
    let Some(mut record) = map.get(KEY)? else { return Ok(Directory::default()) };
    let version =
        record.try_get_u64().map_err(|_| damaged("the directory of shards", "it is cut short"))?;
    let mut records = SortedMap::new();
    for pair in map.scan((Bound::Included(RECORDS.into()), Bound::Excluded(RECORDS_END.into()))) {
        let (raw, value) = pair?;
        // It is kept for long, and must not keep what it was read from.
        records
            .insert(Bytes::copy_from_slice(&raw[RECORDS.len()..]), Bytes::copy_from_slice(&value));
    }
    Ok(Directory { version, records, head: Bytes::copy_from_slice(&record) })
}

impl Store {
    /// A copy of the whole directory of shards; empty if there is none.
    pub fn directory(&self) -> Bytes {
        self.directory_under(&[Bytes::new()])
    }

    /// The directory's head, followed by the records whose keys have some prefixes.
    pub fn directory_under(&self, prefixes: &[Bytes]) -> Bytes {
        let mut bytes = self.directory.head.to_vec();
        self.directory.under(prefixes).for_each(|(_, record)| bytes.extend_from_slice(record));
        bytes.into()
    }

    /// Whether the directory has more than its head.
    pub fn has_directory_records(&self) -> bool {
        !self.directory.records.is_empty()
    }

    /// How often the directory was changed.
    pub fn directory_version(&self) -> u64 {
        self.directory.version
    }

    /// The changes after which the directory has exactly these records under some prefixes.
    pub fn directory_delta(
        &self,
        prefixes: &[Bytes],
        wanted: &SortedMap<Bytes, Bytes>,
    ) -> Vec<DirectoryRecord> {
        let held = &self.directory.records;
        let removed = self
            .directory
            .under(prefixes)
            .map(|(key, _)| key)
            .filter(|key| !wanted.contains_key(*key));
        let changed = wanted.keys().filter(|key| held.get(*key) != wanted.get(*key));
        let change =
            |key: &Bytes| DirectoryRecord { key: key.clone(), value: wanted.get(key).cloned() };
        removed.chain(changed).map(change).collect()
    }

    /// The last [record of restore points](crate::request::RecordPointsRequest); empty if there is none.
    ///
    /// # Errors
    /// What the engine could not read.
    pub fn recorded_points(&self) -> Result<Bytes, EngineError> {
        Ok(self.map().get(POINTS)?.unwrap_or_default())
    }

    pub(super) fn record_points(&mut self, record: &[u8]) -> Result<(), Error> {
        self.pending.set(POINTS.into(), Some(Bytes::copy_from_slice(record)));
        self.pending.check()
    }

    pub(super) fn set_directory(
        &mut self,
        version: u64,
        head: &[u8],
        changes: &[DirectoryRecord],
    ) -> Result<(), Error> {
        if version != self.directory.version + 1 {
            return Err(Error::DirectoryChanged);
        }
        self.pending.set(KEY.into(), Some([&version.to_be_bytes(), head].concat().into()));
        for DirectoryRecord { key, value } in changes {
            self.pending.set([RECORDS, key].concat().into(), value.clone());
        }
        self.pending.check()?;
        let mut records = std::mem::take(&mut self.directory.records);
        for DirectoryRecord { key, value } in changes {
            match value {
                Some(value) => {
                    records.insert(Bytes::copy_from_slice(key), Bytes::copy_from_slice(value))
                }
                None => records.remove(key),
            };
        }
        self.directory = Directory { version, records, head: Bytes::copy_from_slice(head) };
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::Mutants;

    use super::*;
    use crate::request::{Command, SetDirectoryRequest};
    use crate::wire;

    #[test]
    fn a_directory_follows_the_one_that_it_was_made_from() {
        let mut store = Store::in_memory();
        let set = |version, directory: &'static str| {
            Command::SetDirectory(SetDirectoryRequest {
                version,
                directory: directory.into(),
                records: Vec::new(),
            })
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

    #[test]
    fn a_change_names_only_the_records_that_differ() {
        let mut store = Store::in_memory();
        for (version, wanted, changed, expected) in [
            (1, [("a", "1"), ("b", "2"), ("c", "3")], 3, "head123"),
            (2, [("a", "1"), ("b", "4"), ("c", "3")], 1, "head143"),
            (3, [("", "5"), ("a", "1"), ("b", "4")], 2, "head514"),
        ] {
            let records = store.directory_delta(
                &[Bytes::new()],
                &wanted.map(|(key, value)| (key.into(), value.into())).into(),
            );
            assert_eq!(records.len(), changed);
            let request = SetDirectoryRequest { version, directory: "head".into(), records };
            let logged = wire::decode(wire::encode(&Command::SetDirectory(request)));
            store.apply(&logged.expect("it is a command")).expect("it is the next version");
            assert_eq!(store.directory(), expected);
            store.commit();
            store = Store::open(store.into_engine(), Mutants::NONE).expect("it is a store");
            assert_eq!(store.directory(), expected);
        }
    }
}
