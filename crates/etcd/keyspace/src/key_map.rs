//! Which shard has which keys.

use quorate_core::GroupId;
use quorate_kv::request::{KeyRange, RangeEnd};
use quorate_multiraft::directory::{Directory, ShardEntry};

/// The directory's ranges, as ranges of etcd keys.
pub trait KeyMap {
    /// The keys of a live shard.
    fn keys_of(&self, group: GroupId) -> Option<KeyRange>;

    /// The live shards that a range meets, in order, each with its part.
    fn ranges_over(&self, range: &KeyRange) -> impl Iterator<Item = (GroupId, KeyRange)>;
}

impl KeyMap for Directory {
    fn keys_of(&self, group: GroupId) -> Option<KeyRange> {
        Some(keys_at(self.ranges(), self.ranges().iter().position(|shard| shard.group() == group)?))
    }

    fn ranges_over(&self, range: &KeyRange) -> impl Iterator<Item = (GroupId, KeyRange)> {
        let shards = self.ranges();
        let first = shards.partition_point(|shard| *shard.start() <= range.start).saturating_sub(1);
        (first..shards.len()).map_while(|place| {
            Some((shards[place].group(), range.within(&keys_at(shards, place))?))
        })
    }
}

fn keys_at(shards: &[ShardEntry], place: usize) -> KeyRange {
    let end = shards
        .get(place + 1)
        .map_or(RangeEnd::Unbounded, |next| RangeEnd::Before(next.start().clone()));
    KeyRange { start: shards[place].start().clone(), end }
}
