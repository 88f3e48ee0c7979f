//! Decides for which shards a change of the subscriptions must wait.
//!
//! A change waits only for the shards that its topics concern. So a dead shard does not delay the sharded channels of others.

use quorate_core::SortedSet;
use quorate_redis::message::Topic;
use quorate_redis::{Slot, SlotRange};

/// A shard that has not confirmed all versions of the subscriptions.
#[derive(PartialEq, Eq)]
pub(super) struct Behind {
    pub(super) slots: SlotRange,
    /// The oldest version that the shard has not confirmed.
    pub(super) oldest: u64,
    /// Whether the shard has long been unavailable.
    pub(super) is_lost: bool,
}

/// A version that a client waits for.
pub(super) struct Awaited {
    version: u64,
    /// The slots of the topics that the version changes. None if a topic concerns all shards.
    slots: Option<SortedSet<Slot>>,
}

impl Awaited {
    pub(super) fn new(version: u64, topics: &SortedSet<Topic>) -> Self {
        Awaited { version, slots: topics.iter().map(Topic::slot).collect() }
    }

    /// Whether all shards concerned have confirmed the version.
    pub(super) fn is_confirmed(&self, shards: &[Behind]) -> bool {
        !shards.iter().any(|shard| self.needs(shard))
    }

    pub(super) fn needs_lost_shard(&self, shards: &[Behind]) -> bool {
        shards.iter().any(|shard| shard.is_lost && self.needs(shard))
    }

    /// Whether a shard that is not lost has yet to confirm the version.
    pub(super) fn is_in_flight(&self, shards: &[Behind]) -> bool {
        shards.iter().any(|shard| !shard.is_lost && self.needs(shard))
    }

    fn needs(&self, shard: &Behind) -> bool {
        let range = shard.slots.first..=shard.slots.last;
        shard.oldest <= self.version
            && self.slots.as_ref().is_none_or(|slots| slots.range(range).next().is_some())
    }
}

#[cfg(test)]
mod tests {
    use quorate_redis::message::TopicKind;

    use super::*;

    fn behind(channel: &str, oldest: u64, is_lost: bool) -> Behind {
        let slot = Slot::of(channel.as_bytes());
        Behind { slots: SlotRange { first: slot, last: slot }, oldest, is_lost }
    }

    fn awaited(version: u64, kind: TopicKind, name: &'static str) -> Awaited {
        Awaited::new(version, &SortedSet::from([Topic { kind, name: name.into() }]))
    }

    #[test]
    fn a_change_waits_only_for_the_shards_that_it_concerns() {
        for is_lost in [false, true] {
            let shards = [behind("down", 5, is_lost)];
            assert!(awaited(8, TopicKind::ShardChannel, "healthy").is_confirmed(&shards));
            for (kind, name) in [(TopicKind::ShardChannel, "down"), (TopicKind::Pattern, "*")] {
                assert!(awaited(4, kind, name).is_confirmed(&shards));
                assert!(!awaited(5, kind, name).is_confirmed(&shards));
                assert_eq!(awaited(5, kind, name).needs_lost_shard(&shards), is_lost);
            }
        }
    }

    #[test]
    fn beside_a_lost_shard_a_change_is_in_flight_until_the_others_have_it() {
        let pattern = awaited(8, TopicKind::Pattern, "*");
        assert!(pattern.is_in_flight(&[behind("down", 5, true), behind("healthy", 8, false)]));
        assert!(!pattern.is_in_flight(&[behind("down", 5, true), behind("healthy", 9, false)]));
    }
}
