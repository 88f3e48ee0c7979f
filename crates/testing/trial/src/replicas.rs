//! The replicas of a node with their types, for the checks that look inside.

use quorate_core::GroupId;
use quorate_etcd_keyspace::{RangeShard, Ranges};
use quorate_kafka_keyspace::groups::GroupShard;
use quorate_kafka_keyspace::hosting::{CoordinatorHost, TopicHost};
use quorate_kafka_keyspace::log::Partition;
use quorate_multiraft::Replica;
use quorate_node::Node;
use quorate_redis_duties::hosting::SlotHost;
use quorate_redis_eventual::EventualHost;
use quorate_redis_eventual::machine::Eventual;
use quorate_redis_keyspace::SlotShard;

pub(crate) trait Replicas {
    fn slot_shards(&self) -> impl Iterator<Item = (GroupId, &SlotShard)>;
    fn range_shards(&self) -> impl Iterator<Item = (GroupId, &RangeShard)>;
    fn partition(&self, group: GroupId) -> Option<&Replica<Partition>>;
    fn partitions(&self) -> impl Iterator<Item = (GroupId, &Replica<Partition>)>;
    fn coordinator(&self, group: GroupId) -> Option<&GroupShard>;
    fn coordinators(&self) -> impl Iterator<Item = (GroupId, &GroupShard)>;
    /// There is none until a prefix is declared.
    fn eventual(&self) -> Option<&Eventual>;
}

impl Replicas for Node {
    fn slot_shards(&self) -> impl Iterator<Item = (GroupId, &SlotShard)> {
        self.keyspace::<SlotHost>().into_iter().flat_map(|it| it.slots.shards.iter())
    }

    fn range_shards(&self) -> impl Iterator<Item = (GroupId, &RangeShard)> {
        self.keyspace::<Ranges>().into_iter().flat_map(|it| it.shards.iter())
    }

    fn partition(&self, group: GroupId) -> Option<&Replica<Partition>> {
        self.keyspace::<TopicHost>()?.0.shards.get(group)
    }

    fn partitions(&self) -> impl Iterator<Item = (GroupId, &Replica<Partition>)> {
        self.keyspace::<TopicHost>().into_iter().flat_map(|it| it.0.shards.iter())
    }

    fn coordinator(&self, group: GroupId) -> Option<&GroupShard> {
        self.keyspace::<CoordinatorHost>()?.0.shards.get(group)
    }

    fn coordinators(&self) -> impl Iterator<Item = (GroupId, &GroupShard)> {
        self.keyspace::<CoordinatorHost>().into_iter().flat_map(|it| it.0.shards.iter())
    }

    fn eventual(&self) -> Option<&Eventual> {
        self.keyspace::<EventualHost>()?.machine()
    }
}
