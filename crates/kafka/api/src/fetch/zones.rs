//! Sends a consumer to a replica in its zone, and back (KIP-392). `quorate-kafka-log` decides whether a follower may serve.

use std::time::Duration;

use quorate_core::{GroupId, NodeId, SortedMap};
use quorate_frontend::memory::Reservation;
use quorate_kafka_keyspace::{CatalogBroker, KafkaShard, TopicCatalog};
use quorate_kafka_log::{Reply, Request};
use quorate_kafka_wire::ErrorCode;
use tokio::time::Instant;

use super::{Found, Wanted};
use crate::context::Context;

/// How long a leader serves a consumer that has come back from a follower without a record.
const STAYS_FOR: Duration = Duration::from_secs(30);
/// Java's client and librdkafka ask the leader again after five minutes.
const REMEMBERED_FOR: Duration = Duration::from_secs(600);
const REFERRAL_BYTES: usize = 2 * size_of::<(GroupId, Referral)>();

/// The zone that a consumer has named as its rack.
#[derive(Clone, Copy)]
pub(super) struct ConsumerZone<'a> {
    name: &'a str,
    catalog: &'a TopicCatalog,
    cx: &'a Context,
}

/// The partitions for which a connection was sent to a follower.
///
/// A follower may look well to its leader, and yet refuse the consumer or be out of its reach. Without this record, the consumer
/// would go back and forth between the two, and get no records.
pub(super) struct Referrals {
    all: SortedMap<GroupId, Referral>,
    memory: Reservation,
}

struct Referral {
    offset: i64,
    sent_at: Instant,
    /// When the consumer has come back with the same offset.
    failed_at: Option<Instant>,
}

impl<'a> ConsumerZone<'a> {
    /// None if the zone has no broker, or if a member may be too old to serve as a follower.
    pub(super) fn of(cx: &'a Context, catalog: &'a TopicCatalog, name: &'a str) -> Option<Self> {
        let zone = ConsumerZone { name, catalog, cx };
        (catalog.has_extensions() && catalog.brokers.iter().any(|it| zone.has(it))).then_some(zone)
    }

    /// Whether this node is in the zone.
    pub(super) fn is_here(self) -> bool {
        self.catalog.broker_of(self.cx.config().me).is_some_and(|it| self.has(it))
    }

    /// Names a follower in the zone for each partition that this node, in another zone, has answered as the leader.
    pub(super) async fn refer(self, wanted: &[Wanted<'_>], found: &mut [Result<Found, ErrorCode>]) {
        let cx = self.cx;
        let (now, mut by_loop) = (Instant::now(), SortedMap::<_, (Vec<_>, Vec<_>)>::new());
        cx.session.fetches().referrals.expire(now);
        for (wanted, found) in wanted.iter().zip(found) {
            let (Ok(shard), Ok(found)) = (wanted.shard, found) else { continue };
            let (group, offset) = (shard.group, wanted.partition.fetch_offset);
            let nodes: Vec<NodeId> =
                self.other_replicas(shard).filter(|it| self.has(it)).map(|it| it.node).collect();
            if !nodes.is_empty() && cx.session.fetches().referrals.allows(group, offset, now) {
                let (candidates, partitions) = by_loop.entry(shard.event_loop).or_default();
                candidates.push((group, nodes));
                partitions.push((group, offset, found));
            }
        }
        for (event_loop, (candidates, partitions)) in by_loop {
            let asked = cx.node().ask_partitions(event_loop, Request::ChooseFollowers(candidates));
            let Ok(Reply::Followers(chosen)) = asked.await else { continue };
            for ((group, offset, found), node) in partitions.into_iter().zip(chosen) {
                if let Some(broker) = node.and_then(|node| self.catalog.broker_of(node))
                    && cx.session.fetches().referrals.add(group, offset, now)
                {
                    found.follower = Some(broker.id);
                }
            }
        }
    }

    /// The broker for a consumer that this node cannot serve. An error alone does not make franz-go leave a follower.
    /// A follower that is cut off knows no leader, so it names a replica in another zone, which then names the leader.
    pub(super) fn way_back(self, shard: &KafkaShard, leader: Option<NodeId>) -> Option<i32> {
        let broker = match leader {
            Some(leader) => self.catalog.broker_of(leader).filter(|it| self.can_refer_to(it)),
            None if self.is_here() => self.other_replicas(shard).find(|it| !self.has(it)),
            None => None,
        };
        broker.map(|it| it.id)
    }

    fn has(self, broker: &CatalogBroker) -> bool {
        broker.zone.as_deref() == Some(self.name)
    }

    fn can_refer_to(self, broker: &CatalogBroker) -> bool {
        broker.node != self.cx.config().me && self.cx.address_of(broker).is_some()
    }

    fn other_replicas(self, shard: &KafkaShard) -> impl Iterator<Item = &'a CatalogBroker> {
        // A journal is always read from its coordinator's leader.
        let nodes = shard.replicas.iter().filter(move |_| shard.journal.is_none());
        let brokers = nodes.filter_map(move |node| self.catalog.broker_of(*node));
        brokers.filter(move |it| it.is_available && self.can_refer_to(it))
    }
}

impl Referrals {
    pub(super) fn new(memory: Reservation) -> Self {
        Referrals { all: SortedMap::new(), memory }
    }

    /// Notes a fetch at the leader, and returns whether its consumer may be sent to a follower.
    fn allows(&mut self, group: GroupId, offset: i64, now: Instant) -> bool {
        let Some(last) = self.all.get_mut(&group) else { return true };
        if offset == last.offset {
            last.failed_at.get_or_insert(now);
        }
        last.failed_at.is_none_or(|at| now >= at + STAYS_FOR)
    }

    /// Returns whether there was room.
    fn add(&mut self, group: GroupId, offset: i64, now: Instant) -> bool {
        let fits = self.memory.grow_if_ample((self.all.len() + 1) * REFERRAL_BYTES);
        if fits {
            self.all.insert(group, Referral { offset, sent_at: now, failed_at: None });
        }
        fits
    }

    fn expire(&mut self, now: Instant) {
        self.all.retain(|_, it| now < it.sent_at + REMEMBERED_FOR);
        self.memory.shrink_to(self.all.len() * REFERRAL_BYTES);
    }
}

#[cfg(test)]
mod tests {
    use quorate_frontend::memory::MemoryPool;

    use super::*;

    #[test]
    fn a_consumer_that_a_follower_has_not_served_stays_at_the_leader_for_a_while() {
        let pool = MemoryPool::new("referrals", 1 << 20, 1 << 20);
        let (mut referrals, group) = (Referrals::new(pool.reservation()), GroupId(7));
        let sent = Instant::now();
        assert!(referrals.add(group, 5, sent));
        assert!(referrals.allows(group, 6, sent), "the follower has served a record");

        let back = sent + 2 * STAYS_FOR;
        assert!(!referrals.allows(group, 5, back));
        assert!(!referrals.allows(group, 9, back + STAYS_FOR / 2));
        assert!(referrals.allows(group, 9, back + STAYS_FOR));
        referrals.expire(sent + REMEMBERED_FOR);
        assert_eq!(pool.reserved_bytes(), 0);
    }
}
