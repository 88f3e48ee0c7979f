//! The writes of nodes. An argument `node` is a node's [key](crate::nodes).

use prost::Message;
use quorate_core::SortedSet;
use quorate_kv::request::{Relation, Revision};

use super::Draft;
use super::catalog::{demand_room, service_of};
use crate::layout::Section;
use crate::nodes::{self, AGENT_CHECK, AGENT_CHECK_NAME, AGENT_IS_ALIVE};
use crate::records::{Check, Node, Status};
use crate::topic::fold;
use crate::view::View;
use crate::write::{Heartbeat, Refusal, Registration, Removal};

/// The removal of a node that would need more tombstones writes the floor instead, so that it fits into one transaction.
const TOMBSTONES_MAX: usize = 100;

impl Registration {
    /// The node's new record; none if the node stays as it is.
    pub(crate) fn changed_node(&self, view: &View) -> Option<Node> {
        let (key, mut new) = (nodes::key(&self.node.name), self.node.clone());
        let Some(old) = view.node(&key) else {
            return (!key.is_empty() && !new.address.is_empty()).then_some(new);
        };
        let has_agent = view.agent_check(&key).is_some();
        let is_former = !has_agent && view.is_renamed(old);
        // Another UUID would lock the node's agent out.
        let states_uuid = !has_agent && !new.uuid.is_empty();
        if !states_uuid {
            new.uuid.clone_from(&old.uuid);
        }
        let is_changed = new != old.record || (is_former && states_uuid);
        // Any write of a former name would take the UUID back.
        if is_former && !states_uuid {
            new.uuid.clear();
        }
        (is_changed && !self.keeps_node).then_some(new)
    }

    /// The service of one of the checks; empty for a check of the node.
    pub(crate) fn service_of<'a>(
        &'a self,
        view: &'a View,
        check: &Check,
    ) -> Result<&'a str, Refusal> {
        match &self.instance {
            Some((id, instance)) if *id == check.instance => Ok(instance.service.as_str()),
            _ => service_of(view, check),
        }
    }
}

impl Draft<'_> {
    /// Demands that a node exists, so that no record is added to a removed node.
    pub(super) fn read_node(&mut self, node: &str) -> Result<(), Refusal> {
        if !self.view.has_node(node) {
            return Err(Refusal::UnknownNode(node.into()));
        }
        if !node.is_empty() && !self.view.mutants.has("registers_on_a_removed_node") {
            self.read(Section::Node, node);
        }
        Ok(())
    }

    pub(super) fn join(&mut self, heartbeat: &Heartbeat) -> Result<(), Refusal> {
        let (view, node) = (self.view, nodes::key(&heartbeat.node.name));
        if view.lease_for(heartbeat).is_some() {
            return Ok(());
        }
        if view.lease_of(&node).is_some()
            && view.node(&node).is_some_and(|it| it.uuid != heartbeat.node.uuid)
        {
            return Err(Refusal::NodeTaken(heartbeat.node.name.clone()));
        }
        self.store_node(&node, &heartbeat.node);
        let check = Check {
            name: AGENT_CHECK_NAME.into(),
            instance: nodes::id(&node, ""),
            status: Status::Passing.into(),
            output: AGENT_IS_ALIVE.into(),
            ttl_ms: heartbeat.ttl_ms,
            deregister_after_ms: heartbeat.reap_after_ms,
            ..Check::default()
        };
        let id = nodes::id(&node, AGENT_CHECK);
        self.read(Section::CheckLease, &id);
        self.touch(Section::CheckLease, &id);
        self.store_check(&id, check);
        Ok(())
    }

    /// In a full store only the lease's key goes, and views show the check as critical.
    pub(super) fn expire_node(&mut self, node: &str, began: Revision) {
        let view = self.view;
        let is_due = view.lease_of(node).is_some_and(|lease| lease.began == began);
        let Some(old) = view.agent_check(node).filter(|_| is_due) else { return };
        self.read(Section::CheckLease, &old.id);
        self.delete(Section::CheckLease, &old.id);
        if !self.has_space {
            return self.note_gap();
        }
        let output = "Agent not live or unreachable".into();
        self.store_check(
            &old.id,
            Check { status: Status::Critical.into(), output, ..old.record.clone() },
        );
    }

    pub(super) fn register_external(&mut self, registration: &Registration) -> Result<(), Refusal> {
        let (view, node) = (self.view, nodes::key(&registration.node.name));
        match registration.changed_node(view) {
            Some(record) => self.store_node(&node, &record),
            None => self.read_node(&node)?,
        }
        if let Some((id, instance)) = &registration.instance {
            self.register(id, instance, &[], false)?;
        }
        let checks = &registration.checks;
        for (id, check) in checks {
            let service = registration.service_of(view, check)?.to_owned();
            let kept = view
                .checks_of(&check.instance)
                .filter(|old| checks.iter().all(|(id, _)| **id != *old.id));
            let given = checks.iter().filter(|(_, other)| other.instance == check.instance);
            let ids = kept.map(|it| &*it.id).chain(given.map(|(id, _)| id.as_str()));
            demand_room(&check.instance, &Vec::from_iter(ids))?;
            self.read_instance(&check.instance);
            self.attach_check(id, Check { service, ..check.clone() });
        }
        Ok(())
    }

    pub(super) fn remove(&mut self, removal: &Removal) -> Result<(), Refusal> {
        match removal {
            Removal::Node(node) if self.view.node(node).is_some() => self.remove_node(node),
            Removal::Instance(id) if self.view.instance(id).is_some() => self.deregister(id)?,
            Removal::Check(id) => self.remove_check(id),
            Removal::Node(_) | Removal::Instance(_) => {}
        }
        Ok(())
    }

    /// Removes a host with all its records in one transaction. The leader ends the host's sessions afterwards.
    pub(super) fn remove_node(&mut self, node: &str) {
        let (view, prefix) = (self.view, nodes::id(node, ""));
        self.read(Section::Node, node);
        self.delete(Section::Node, node);
        let mut tombstones = SortedSet::new();
        tombstones.insert((Section::GoneNode, String::new()));
        tombstones
            .extend(view.instances_on(node).map(|it| (Section::GoneInstance, fold(&it.service))));
        for check in view.checks_on(node) {
            tombstones.insert((Section::GoneCheck, fold(&check.service)));
            self.revoke(Section::CheckLease, &check.id);
        }
        for section in [Section::Instance, Section::Check, Section::CheckLease, Section::Attached] {
            // A newer record might lack its tombstone, or show that the agent is back.
            self.demand(section.tree(&prefix), Relation::Less, view.revision().next());
            self.delete_tree(section, &prefix);
        }
        if tombstones.len() > TOMBSTONES_MAX {
            return self.tombstone(Section::Floor, "");
        }
        for (section, name) in tombstones {
            self.tombstone(section, &name);
        }
    }

    fn store_node(&mut self, node: &str, record: &Node) {
        let old = self.view.node(node);
        self.read(Section::Node, node);
        if old.is_none_or(|old| old.record != *record || self.view.is_renamed(old)) {
            self.put(Section::Node, node, record);
            self.grows |= old.is_none_or(|old| old.record.encoded_len() < record.encoded_len());
        }
    }
}
