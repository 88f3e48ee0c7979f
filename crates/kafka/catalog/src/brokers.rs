//! Which members serve Kafka clients. It belongs to feature level 9.
//!
//! No node forwards requests to a partition. So a member without the Kafka API may have replicas, but should lead none.

use quorate_catalog::topics::{BrokerEntry, BrokerListener};
use quorate_core::NodeId;
use quorate_multiraft::directory::Directory;
use quorate_raft::Membership;

/// The ids that an operator has chosen for a broker and its cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BrokerIds {
    /// `node.id`
    pub broker: Option<u32>,
    /// `CLUSTER_ID`
    pub cluster: Option<String>,
}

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

impl BrokerIds {
    /// Why a member cannot have these ids, if it cannot.
    pub fn conflict(
        &self,
        directory: &Directory,
        node: NodeId,
        root: &Membership,
    ) -> Option<String> {
        let registry = directory.catalog().registry.as_ref()?;
        if let Some((own, known)) = self.cluster.as_ref().zip(registry.cluster_id.as_ref())
            && own != known
        {
            return Some(format!(
                "CLUSTER_ID is {own}, but the cluster has the id {known}; give all brokers that one"
            ));
        }
        let mut others = registry
            .brokers
            .iter()
            .filter(|it| it.node != node.0 && root.get(NodeId(it.node)).is_some());
        let BrokerEntry { id, host, port, .. } = others.find(|it| Some(it.id) == self.broker)?;
        Some(format!(
            "node.id is {id}, but the broker at {host}:{port} has that id; choose another, or remove that member"
        ))
    }

    /// Gives a registered broker and its cluster those of these ids that are free. Returns whether that changes `next`.
    pub fn assign(&self, next: &mut Directory, node: NodeId, root: &Membership) -> bool {
        let mut catalog = next.catalog().clone();
        let registry = catalog.registry_mut();
        let names_cluster = registry.cluster_id.is_none() && self.cluster.is_some();
        if names_cluster {
            registry.cluster_id.clone_from(&self.cluster);
        }
        let brokers = &mut registry.brokers;
        brokers.retain(|it| root.get(NodeId(it.node)).is_some());
        let free = self.broker.filter(|id| brokers.iter().all(|it| it.id != *id));
        let change = free.zip(brokers.iter().position(|it| it.node == node.0));
        if let Some((id, place)) = change {
            let broker = BrokerEntry { id, ..brokers.remove(place) };
            brokers.insert(brokers.partition_point(|it| it.id < id), broker);
        }
        let is_changed = names_cluster || change.is_some();
        if is_changed {
            catalog.note_health(|node| !next.is_unavailable(node));
            *next.catalog_mut() = catalog;
        }
        is_changed
    }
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
                while registry.brokers.iter().any(|it| it.id == registry.last_broker_id) {
                    registry.last_broker_id += 1;
                }
                let place = registry.brokers.partition_point(|it| it.id < registry.last_broker_id);
                registry
                    .brokers
                    .insert(place, BrokerEntry { id: registry.last_broker_id, ..broker });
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
