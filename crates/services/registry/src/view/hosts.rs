//! The nodes in a view, and the records on each. An argument `node` is a node's [key](crate::nodes).

use std::net::IpAddr;
use std::ops::Bound;
use std::sync::Arc;

use quorate_kv::request::Revision;

use super::{Name, Records, Stored, View};
use crate::layout::Section;
use crate::nodes::{self, AGENT_CHECK};
use crate::records::{Check, Instance, Node};
use crate::write::Heartbeat;

const UUID_BYTES: usize = 36;

/// The [lease](crate::leases) of a host whose agent counts as alive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HostLease {
    /// The revision at which the agent has joined.
    pub began: Revision,
    /// How long the lease lasts without a heartbeat.
    pub ttl_ms: u64,
}

impl View {
    /// A node's record. The shared node has none.
    pub fn node(&self, node: &str) -> Option<&Arc<Stored<Node>>> {
        self.nodes.get(node)
    }

    /// The key of the node that has a key or else a UUID. A text that names no node stays as it is.
    pub fn node_key<'a>(&'a self, asked: &'a str) -> &'a str {
        if asked.len() != UUID_BYTES || self.has_node(asked) {
            return asked;
        }
        self.present_name(asked).unwrap_or(asked)
    }

    /// Whether a node's UUID has gone to another name.
    pub(crate) fn is_renamed(&self, node: &Stored<Node>) -> bool {
        self.present_name(&node.uuid).is_some_and(|key| *key != *node.id)
    }

    /// The key of the node with this UUID that was written last. A node whose agent is dead yields to the others.
    fn present_name(&self, uuid: &str) -> Option<&str> {
        let is_alive = |key: &str| self.agent_check(key).is_none_or(|it| !it.is_critical());
        let keys = self.uuids.range((uuid.to_owned(), Name::default())..);
        let named = keys.take_while(|it| it.0 == uuid).filter_map(|it| self.node(&it.1));
        named.max_by_key(|it| (is_alive(&it.id), it.modified.0)).map(|it| &*it.id)
    }

    /// Whether a node exists.
    pub fn has_node(&self, node: &str) -> bool {
        node.is_empty() || self.nodes.contains_key(node)
    }

    /// All nodes but the shared node, in the order of their keys.
    pub fn nodes(&self) -> impl Iterator<Item = &Arc<Stored<Node>>> {
        self.nodes.values()
    }

    /// The instances on a node.
    pub fn instances_on<'a>(
        &'a self,
        node: &'a str,
    ) -> impl Iterator<Item = &'a Arc<Stored<Instance>>> {
        on_node(&self.instances, node)
    }

    /// The checks of a node and of its instances.
    pub fn checks_on<'a>(&'a self, node: &'a str) -> impl Iterator<Item = &'a Arc<Stored<Check>>> {
        on_node(&self.checks, node)
    }

    /// An instance's own address, or else that of its node.
    pub fn address_of<'a>(&'a self, instance: &'a Stored<Instance>) -> &'a str {
        match self.node(nodes::node_of(&instance.id)) {
            Some(node) if instance.address.is_empty() => &node.address,
            _ => &instance.address,
        }
    }

    /// The first node or instance with an IP address: its key or its id.
    pub fn first_at(&self, section: Section, address: IpAddr) -> Option<&str> {
        let found = self.addresses.range((address, section, Name::from(""))..).next()?;
        ((found.0, found.1) == (address, section)).then_some(&*found.2)
    }

    /// The check of a node's agent; none for a node without an agent.
    pub fn agent_check(&self, node: &str) -> Option<&Arc<Stored<Check>>> {
        self.check(&nodes::id(node, AGENT_CHECK))
    }

    /// A node's lease; none if the node has no agent, or a dead one.
    pub fn lease_of(&self, node: &str) -> Option<HostLease> {
        let check = self.agent_check(node).filter(|it| !it.is_critical())?;
        Some(HostLease {
            began: self.stamp(Section::CheckLease, &check.id)?.modified,
            ttl_ms: check.ttl_ms,
        })
    }

    /// Whether a node has had an agent, and its lease has ended.
    pub fn is_dead(&self, node: &str) -> bool {
        self.agent_check(node).is_some() && self.lease_of(node).is_none()
    }

    /// The lease that a heartbeat renews; none if the heartbeat needs a write.
    pub fn lease_for(&self, heartbeat: &Heartbeat) -> Option<HostLease> {
        let node = nodes::key(&heartbeat.node.name);
        let is_same = self.node(&node)?.record == heartbeat.node
            && self.agent_check(&node)?.deregister_after_ms == heartbeat.reap_after_ms;
        self.lease_of(&node).filter(|lease| is_same && lease.ttl_ms == heartbeat.ttl_ms)
    }

    /// A text that changes with each change of a node's instances and checks. A write raises the newest revision among them,
    /// and a removal lowers their number.
    pub fn version_of(&self, node: &str) -> String {
        let revisions = self
            .instances_on(node)
            .map(|it| it.modified.0)
            .chain(self.checks_on(node).map(|it| it.modified.0));
        let (newest, count) =
            revisions.fold((0_i64, 0_usize), |(newest, count), it| (newest.max(it), count + 1));
        format!("{newest}-{count}")
    }

    /// The members that are up, as instances of [`MEMBERS_SERVICE`](nodes::MEMBERS_SERVICE) on the shared node.
    pub fn members(&self) -> &[Arc<Stored<Instance>>] {
        &self.members
    }

    /// Replaces the [members](View::members). Only [`Duty::NoteMembers`](crate::write::Duty::NoteMembers) moves their index.
    pub fn set_members(&mut self, members: Vec<Arc<Stored<Instance>>>) {
        self.members = members;
    }

    pub(super) fn index_address(
        &mut self,
        section: Section,
        name: &Name,
        old: Option<IpAddr>,
        new: Option<IpAddr>,
    ) {
        if let Some(old) = old {
            self.addresses.remove(&(old, section, name.clone()));
        }
        self.addresses.extend(new.map(|new| (new, section, name.clone())));
    }
}

/// The IP address in a record's address; none for a host name.
pub fn ip_of(address: &str) -> Option<IpAddr> {
    let bare = address.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
    bare.unwrap_or(address).parse().ok().map(|ip: IpAddr| ip.to_canonical())
}

fn on_node<'a, T>(
    records: &'a Records<T>,
    node: &'a str,
) -> impl Iterator<Item = &'a Arc<Stored<T>>> {
    let prefix = nodes::id(node, "");
    let from = records.range::<str, _>((Bound::Included(prefix.as_str()), Bound::Unbounded));
    let within =
        from.map(|(_, stored)| stored).take_while(move |it| it.id.starts_with(prefix.as_str()));
    within.filter(move |it| nodes::node_of(&it.id) == node)
}
