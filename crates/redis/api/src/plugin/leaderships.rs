//! The Redis shards that this node has led lately. Its `SCAN`, `KEYS` and `DBSIZE` for cluster clients still cover them.
//!
//! Such a client asks one node after the other. It would miss a shard whose leadership moves to a node that it has finished.

use std::time::{Duration, Instant};

use quorate_core::{NodeId, SortedMap};
use quorate_redis::SlotRange;
use quorate_redis_duties::ShardStatus;

/// For how long a former leader scans a shard. A scan of all nodes finds those keys more than once meanwhile.
const REMEMBERED_FOR: Duration = Duration::from_secs(3600);

/// See the module.
pub(crate) struct Leaderships {
    me: NodeId,
    /// Whether the node has restarted, and has yet to see its shards. It may have led any of them.
    has_forgotten: bool,
    led: Vec<SlotRange>,
    ended_at: SortedMap<SlotRange, Instant>,
}

impl Leaderships {
    pub(crate) fn new(me: NodeId, is_restart: bool) -> Self {
        Leaderships { me, has_forgotten: is_restart, led: Vec::new(), ended_at: SortedMap::new() }
    }

    /// Takes the slots that the node leads now, in order. Returns those whose leadership has ended lately, and when.
    pub(crate) fn update(
        &mut self,
        led: Vec<SlotRange>,
        shards: &[ShardStatus],
        has_eventual_keys: bool,
    ) -> Vec<(SlotRange, Instant)> {
        let (me, now) = (self.me, Instant::now());
        let replicas = || shards.iter().filter(move |it| it.nodes.contains(&me));
        if !shards.is_empty() && std::mem::take(&mut self.has_forgotten) {
            self.ended_at.extend(replicas().map(|it| (it.slots, now)));
        }
        for slots in std::mem::replace(&mut self.led, led) {
            // A scan owes no key that is written after its start. So the first moves of a new cluster cause no duplicates.
            let is_empty = |it: &ShardStatus| it.slots == slots && it.keys == 0;
            if self.led.binary_search(&slots).is_err()
                && (has_eventual_keys || !replicas().any(is_empty))
            {
                self.ended_at.insert(slots, now);
            }
        }
        self.ended_at.retain(|_, at| now.duration_since(*at) < REMEMBERED_FOR);
        self.ended_at.iter().map(|(slots, at)| (*slots, *at)).collect()
    }
}
