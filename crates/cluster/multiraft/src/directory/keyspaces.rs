//! Named keyspaces. Each has a kind, which says which data model hosts its shards.

use quorate_raft::Membership;

use super::{Directory, SHARDS_MAX, ShardEntry};
use crate::EventLoop;

/// Names a data model, in the directory and in messages. A number is never used again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Kind(pub u8);

impl Kind {
    /// The kind of the keyspace that is divided by hash slots.
    pub const SLOTS: Kind = Kind(0);
    /// The kind of the keyspace that is divided by ranges of keys.
    pub const RANGES: Kind = Kind(128);
}

/// A named set of shards with one data model.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct Keyspace {
    /// Its name.
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(uint32, tag = "2")]
    kind: u32,
    /// How many replicas each shard has.
    #[prost(uint32, tag = "3")]
    pub replicas: u32,
    /// The shards, by their partition numbers.
    #[prost(message, repeated, tag = "4")]
    pub shards: Vec<ShardEntry>,
}

impl Directory {
    /// The keyspace with a name.
    pub fn keyspace(&self, name: &str) -> Option<&Keyspace> {
        self.keyspaces.iter().find(|keyspace| keyspace.name == name)
    }

    /// The shards of all keyspaces of a kind, the retired ones too.
    pub fn shards_of(&self, kind: Kind) -> impl Iterator<Item = &ShardEntry> {
        let built_in = [
            (Kind::SLOTS, &self.shards),
            (Kind::RANGES, &self.ranges),
            (Kind::RANGES, &self.retired),
        ];
        let named = self.keyspaces.iter().map(|it| (Kind(it.kind as u8), &it.shards));
        built_in.into_iter().chain(named).filter(move |it| it.0 == kind).flat_map(|it| it.1)
    }

    /// Those of them that are in an event loop.
    pub fn shards_in(
        &self,
        kind: Kind,
        event_loop: EventLoop,
    ) -> impl Iterator<Item = &ShardEntry> {
        self.shards_of(kind).filter(move |shard| self.event_loop_of(shard) == event_loop)
    }

    /// The next directory, with a new keyspace of empty partitions. The error completes the words "not supported:".
    pub fn create_keyspace(
        &self,
        (name, kind): (&str, Kind),
        partitions: u32,
        replicas: u32,
        root: &Membership,
    ) -> Result<Directory, &'static str> {
        if self.keyspace(name).is_some() {
            return Err("a second keyspace of that name");
        }
        if !(1..=SHARDS_MAX).contains(&partitions) {
            return Err("so many shards; a keyspace begins with 1 to 1,024");
        }
        let mut next = self.clone();
        let shards = next.new_shards(partitions, replicas, root);
        next.keyspaces.push(Keyspace { name: name.into(), kind: kind.0.into(), replicas, shards });
        next.version += 1;
        Ok(next)
    }

    /// The next directory, without a keyspace; none if there is no such keyspace. Each node then deletes its replicas.
    pub fn drop_keyspace(&self, name: &str) -> Option<Directory> {
        self.keyspace(name)?;
        let mut next = self.clone();
        next.keyspaces.retain(|keyspace| keyspace.name != name);
        next.version += 1;
        Some(next)
    }
}
