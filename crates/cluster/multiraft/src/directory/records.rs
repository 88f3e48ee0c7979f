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

use std::collections::BTreeMap;
use std::mem::take;

use bytes::Bytes;

use super::{Directory, Keyspace};

impl Directory {
    /// The head, and the records by their keys.
    pub fn to_records(&self) -> (Bytes, BTreeMap<Bytes, Bytes>) {
        let (mut head, empty) = (self.clone(), Directory::default);
        let mut records = BTreeMap::new();
        let mut add = |family: u8, numbers: &[u32], part: Directory| {
            let numbers = numbers.iter().flat_map(|number| number.to_be_bytes());
            records.insert([family].into_iter().chain(numbers).collect(), part.to_bytes());
        };
        for mut keyspace in take(&mut head.keyspaces) {
            let first = keyspace.shards.first().map_or(0, |shard| shard.group);
            for (shard, number) in take(&mut keyspace.shards).into_iter().zip(0..) {
                let part = Keyspace { shards: vec![shard], ..Keyspace::default() };
                add(b'k', &[first, number], Directory { keyspaces: vec![part], ..empty() });
            }
            add(b'k', &[first], Directory { keyspaces: vec![keyspace], ..empty() });
        }
        for shard in take(&mut head.ranges) {
            add(b'r', &[shard.group], Directory { ranges: vec![shard], ..empty() });
        }
        for shard in take(&mut head.shards) {
            add(b's', &[shard.first_slot], Directory { shards: vec![shard], ..empty() });
        }
        for shard in take(&mut head.retired) {
            add(b't', &[shard.group], Directory { retired: vec![shard], ..empty() });
        }
        (head.to_bytes(), records)
    }

    /// Puts decoded records in their places.
    pub(super) fn join_records(&mut self) {
        self.ranges.sort_by(|one, other| one.start.cmp(&other.start));
        for part in take(&mut self.keyspaces) {
            match self.keyspaces.last_mut() {
                Some(keyspace) if part.name.is_empty() => keyspace.shards.extend(part.shards),
                _ => self.keyspaces.push(part),
            }
        }
    }
}
