//! The directory as a head and records, so that root logs and stores only what a change touches. This belongs to level 8.
//!
//! Each part is an encoded [`Directory`] with only that part in it. Protocol buffers merge when they are concatenated, so
//! [`Directory::read`] takes the head followed by the records in the order of their keys, as well as a directory in one piece.
//!
//! | key | record |
//! |---|---|
//! | `k` group of the first partition | a keyspace without its partitions |
//! | `k` that group, partition number | a partition, in a keyspace without a name |
//! | `r` group | a live range |
//! | `s` first slot | a shard of the slot keyspace |
//! | `t` group | a retired range |

use std::mem::take;

use bytes::Bytes;
use prost::encoding::message;
use quorate_core::{SortedMap, SortedSet, StableSort};

use super::{Directory, Keyspace, table};
use crate::wire::WireError;

/// The head of a directory, and all its records under some prefixes.
#[derive(Debug)]
pub struct DirectoryRecords {
    /// The directory without its shards.
    pub head: Bytes,
    /// The prefixes, in order.
    pub prefixes: Vec<Bytes>,
    /// The records, by their keys.
    pub records: SortedMap<Bytes, Bytes>,
}

impl Directory {
    /// The records that may differ from those of an earlier directory.
    pub fn records_since(&self, earlier: &Directory) -> DirectoryRecords {
        let (mut head, empty) = (Directory { keyspaces: None, ..self.clone() }, Directory::default);
        let (mut records, mut keys) = (SortedMap::new(), SortedSet::new());
        keys.extend(earlier.partitioned_unlike(self).into_iter().map(Keyspace::key));
        for keyspace in self.partitioned_unlike(earlier) {
            let (key, mut keyspace) = (keyspace.key(), keyspace.clone());
            for (shard, number) in take(&mut keyspace.shards).into_iter().zip(0..) {
                let part = Keyspace { shards: vec![shard], ..Keyspace::default() };
                records.insert(record_key(b'k', &[key, number]), record_of(&part));
            }
            records.insert(record_key(b'k', &[key]), record_of(&keyspace));
            keys.insert(key);
        }
        let mut add = |family: u8, number: u32, part: Directory| {
            records.insert(record_key(family, &[number]), part.to_bytes());
        };
        for shard in take(&mut head.ranges) {
            add(b'r', shard.group, Directory { ranges: vec![shard], ..empty() });
        }
        for shard in take(&mut head.shards) {
            add(b's', shard.first_slot, Directory { shards: vec![shard], ..empty() });
        }
        for shard in take(&mut head.retired) {
            add(b't', shard.group, Directory { retired: vec![shard], ..empty() });
        }
        DirectoryRecords { head: head.to_bytes(), prefixes: prefixes(&keys), records }
    }

    /// The directory after a change of the records with some keys. It shares the other keyspaces of partitions with this one.
    /// `read` gives the new head, followed by the new records under some prefixes.
    ///
    /// # Errors
    /// As [`Directory::read`].
    pub fn read_change(
        &self,
        changed: &mut dyn Iterator<Item = &Bytes>,
        read: &dyn Fn(&[Bytes]) -> Bytes,
    ) -> Result<Directory, WireError> {
        let mut keys = SortedSet::new();
        keys.extend(
            changed
                .filter_map(|it| Some(u32::from_be_bytes(*it.strip_prefix(b"k")?.first_chunk()?))),
        );
        let mut next = Directory::read(read(&prefixes(&keys)))?;
        let touched = std::mem::replace(&mut next.keyspaces, self.keyspaces.clone());
        keys.into_iter().for_each(|key| next.remove_keyspace(key));
        for keyspace in touched.iter().flat_map(|table| table.by_key.values()) {
            next.keyspaces.get_or_insert_default().insert(keyspace.clone());
        }
        Ok(next)
    }

    /// Puts decoded records in their places.
    pub(super) fn join_records(&mut self) {
        self.ranges.stable_sort_by(|one, other| one.start.cmp(&other.start));
        let Some(table) = &mut self.keyspaces else { return };
        let mut parts = take(&mut table.parts).into_iter().peekable();
        while let Some(mut keyspace) = parts.next() {
            while let Some(part) = parts.next_if(|it| it.name.is_empty()) {
                keyspace.shards.extend(part.shards);
            }
            keyspace.shards.shrink_to_fit();
            table.insert(keyspace.into());
        }
    }
}

fn record_key(family: u8, numbers: &[u32]) -> Bytes {
    [family].into_iter().chain(numbers.iter().flat_map(|it| it.to_be_bytes())).collect()
}

fn record_of(part: &Keyspace) -> Bytes {
    let mut record = Vec::new();
    message::encode(table::TAG, part, &mut record);
    record.into()
}

/// The prefixes of the records of some keyspaces of partitions, and of all other shards.
fn prefixes(keys: &SortedSet<u32>) -> Vec<Bytes> {
    let others = b"rst".iter().map(|family| record_key(*family, &[]));
    keys.iter().map(|key| record_key(b'k', &[*key])).chain(others).collect()
}
