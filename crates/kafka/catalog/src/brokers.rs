//! Which members serve Kafka clients. It belongs to feature level 9.
//!
//! No node forwards requests to a partition. So a member without the Kafka API may have replicas, but should lead none.

use quorate_catalog::topics::{BrokerEntry, BrokerListener};
use quorate_core::NodeId;
use quorate_multiraft::directory::Directory;
use quorate_raft::Membership;

/// Reads and changes the brokers of a directory.
pub trait BrokerDirectory {
    /// The brokers that were last started with the Kafka API, in the order of their ids. Some may be members no more.
    fn brokers(&self) -> impl Iterator<Item = &BrokerEntry>;

    /// The broker that answers ListGroups. It changes only when that broker fails, and not back.
    fn lister(&self) -> Option<&BrokerEntry>;

    /// The next directory, in which a member is a broker at an address, and former members are none. None if nothing changes.
    fn register_broker(
        &self,
        node: NodeId,
        address: (&str, u16),
        listeners: &[BrokerListener],
        root: &Membership,
    ) -> Option<Directory>;

    /// The next directory, in which a member serves no Kafka clients. It keeps its broker id. None if nothing changes.
    fn close_broker(&self, node: NodeId) -> Option<Directory>;
}

impl BrokerDirectory for Directory {
    fn brokers(&self) -> impl Iterator<Item = &BrokerEntry> {
        self.catalog().brokers()
    }

    fn lister(&self) -> Option<&BrokerEntry> {
        self.catalog().lister()
    }

    fn register_broker(
        &self,
        node: NodeId,
        (host, port): (&str, u16),
        listeners: &[BrokerListener],
        root: &Membership,
    ) -> Option<Directory> {
        let mut next = self.successor();
        let registry = next.catalog_mut().registry_mut();
        registry.brokers.retain(|broker| root.get(NodeId(broker.node)).is_some());
        let broker = BrokerEntry {
            node: node.0,
            host: host.into(),
            port: port.into(),
            listeners: listeners.to_vec(),
            ..BrokerEntry::default()
        };
        match registry.brokers.iter_mut().find(|known| known.node == node.0) {
            Some(known) => *known = BrokerEntry { id: known.id, ..broker },
            None if root.get(node).is_some() => {
                registry.last_broker_id += 1;
                registry.brokers.push(BrokerEntry { id: registry.last_broker_id, ..broker });
            }
            None => {}
        }
        next.catalog_mut().note_health(|node| !self.is_unavailable(node));
        (!next.brokers().eq(self.brokers())).then_some(next)
    }

    fn close_broker(&self, node: NodeId) -> Option<Directory> {
        let mut next = self.successor();
        let mut brokers = next.catalog_mut().registry.as_mut()?.brokers.iter_mut();
        brokers.find(|broker| broker.node == node.0 && !broker.is_closed)?.is_closed = true;
        next.catalog_mut().note_health(|node| !self.is_unavailable(node));
        Some(next)
    }
}
