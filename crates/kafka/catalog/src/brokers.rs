//! Which members serve Kafka clients. It belongs to feature level 9.
//!
//! No node forwards requests to a partition. So a member without the Kafka API may have replicas, but should lead none.

use quorate_core::NodeId;
use quorate_raft::Membership;

use super::{Directory, Kind};

/// A member that serves Kafka clients, or has done so.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct Broker {
    /// Its number for clients, from 1. It stays for as long as the node is a member.
    #[prost(uint32, tag = "1")]
    pub id: u32,
    /// The node.
    #[prost(uint64, tag = "2")]
    pub node: u64,
    /// The host that it advertises.
    #[prost(string, tag = "3")]
    pub host: String,
    /// The port that it advertises.
    #[prost(uint32, tag = "4")]
    pub port: u32,
    /// Whether it was last started without the Kafka API.
    #[prost(bool, tag = "5")]
    is_closed: bool,
}

impl Directory {
    /// The brokers that were last started with the Kafka API, in the order of their ids. Some may be members no more.
    pub fn brokers(&self) -> impl Iterator<Item = &Broker> {
        self.registry.iter().flat_map(|it| &it.brokers).filter(|broker| !broker.is_closed)
    }

    /// The broker that answers ListGroups. It changes only when that broker fails, and not back.
    pub fn lister(&self) -> Option<&Broker> {
        let id = self.registry.as_ref()?.lister;
        self.brokers().find(|broker| broker.id == id)
    }

    /// The next directory, in which a member is a broker at an address, and former members are none. None if nothing changes.
    pub fn register_broker(
        &self,
        node: NodeId,
        (host, port): (&str, u16),
        root: &Membership,
    ) -> Option<Directory> {
        let mut next = self.successor();
        let registry = next.registry.get_or_insert_default();
        registry.brokers.retain(|broker| root.get(NodeId(broker.node)).is_some());
        let broker =
            Broker { node: node.0, host: host.into(), port: port.into(), ..Broker::default() };
        match registry.brokers.iter_mut().find(|known| known.node == node.0) {
            Some(known) => *known = Broker { id: known.id, ..broker },
            None if root.get(node).is_some() => {
                registry.last_broker_id += 1;
                registry.brokers.push(Broker { id: registry.last_broker_id, ..broker });
            }
            None => {}
        }
        next.choose_lister(|node| !self.is_unavailable(node));
        (!next.brokers().eq(self.brokers())).then_some(next)
    }

    /// The next directory, in which a member serves no Kafka clients. It keeps its broker id. None if nothing changes.
    pub fn close_broker(&self, node: NodeId) -> Option<Directory> {
        let mut next = self.successor();
        let mut brokers = next.registry.as_mut()?.brokers.iter_mut();
        brokers.find(|broker| broker.node == node.0 && !broker.is_closed)?.is_closed = true;
        next.choose_lister(|node| !self.is_unavailable(node));
        Some(next)
    }

    /// Whether a node should lead shards of a kind.
    pub(crate) fn may_lead(&self, kind: Kind, node: NodeId) -> bool {
        !needs_broker(kind) || self.is_broker(node) || self.brokers().next().is_none()
    }

    /// Whether clients reach a shard of a kind that a node leads. Any broker forwards to a coordinator.
    pub(crate) fn is_reachable_at(&self, kind: Kind, node: NodeId) -> bool {
        kind != Kind::TOPIC || self.coordinators().is_empty() || self.is_broker(node)
    }

    /// The only nodes that should lead shards of a kind; empty if all may.
    pub(super) fn servers_of(&self, kind: Kind) -> Vec<NodeId> {
        self.brokers().filter(|_| needs_broker(kind)).map(|broker| NodeId(broker.node)).collect()
    }

    /// Keeps the lister, unless it is down or closed and another broker is not.
    pub(super) fn choose_lister(&mut self, is_up: impl Fn(NodeId) -> bool) {
        let candidates = self.lister().into_iter().chain(self.brokers());
        let lister = candidates.min_by_key(|it| !is_up(NodeId(it.node))).map_or(0, |it| it.id);
        if let Some(registry) = &mut self.registry {
            registry.lister = lister;
        }
    }

    fn is_broker(&self, node: NodeId) -> bool {
        self.brokers().any(|broker| broker.node == node.0)
    }
}

fn needs_broker(kind: Kind) -> bool {
    [Kind::TOPIC, Kind::COORDINATORS].contains(&kind)
}
