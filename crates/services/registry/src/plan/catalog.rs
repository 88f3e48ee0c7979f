//! The writes of instances and checks.

use prost::Message;
use quorate_kv::request::Revision;

use super::Draft;
use crate::layout::Section;
use crate::nodes::{self, node_of};
use crate::records::{Check, Instance, Status};
use crate::topic::fold;
use crate::view::{Stored, View};
use crate::write::{REGISTRY_BYTES_MAX, Refusal, checks_max};

impl Draft<'_> {
    pub(super) fn register(
        &mut self,
        id: &str,
        instance: &Instance,
        checks: &[(String, Check)],
        replaces_checks: bool,
    ) -> Result<(), Refusal> {
        let view = self.view;
        self.read_instance(id);
        let old = view.instance(id);
        if old.is_none_or(|old| old.record != *instance) {
            self.put(Section::Instance, id, instance);
            self.grows = true;
        }
        if let Some(old) = old.filter(|old| fold(&old.service) != fold(&instance.service)) {
            self.tombstone(Section::GoneInstance, &fold(&old.service));
        }
        let mut ids = Vec::from_iter(checks.iter().map(|(id, _)| id.as_str()));
        let is_named = |other: &str| checks.iter().any(|(id, _)| id == other);
        for other in view.checks_of(id).filter(|other| !is_named(&other.id)) {
            if replaces_checks && !nodes::is_maintenance(&other.id) {
                self.deregister_check(&other.id);
                continue;
            }
            ids.push(&other.id);
            if other.service != instance.service {
                let service = instance.service.clone();
                self.store_check(&other.id, Check { service, ..other.record.clone() });
            }
        }
        demand_room(id, &ids)?;
        for (check_id, check) in checks {
            let service = instance.service.clone();
            self.define_check(check_id, Check { instance: id.into(), service, ..check.clone() });
        }
        Ok(())
    }

    pub(super) fn deregister(&mut self, id: &str) -> Result<(), Refusal> {
        let view = self.view;
        let instance = view.instance(id).ok_or_else(|| Refusal::UnknownInstance(id.into()))?;
        self.read_instance(id);
        for check in view.checks_of(id) {
            self.deregister_check(&check.id);
        }
        self.delete(Section::Instance, id);
        self.delete(Section::Attached, id);
        self.tombstone(Section::GoneInstance, &fold(&instance.service));
        Ok(())
    }

    pub(super) fn register_check(&mut self, id: &str, check: &Check) -> Result<(), Refusal> {
        self.read_node(node_of(id))?;
        let service = service_of(self.view, check)?.to_owned();
        self.read_instance(&check.instance);
        let others = self.view.checks_of(&check.instance).map(|it| &*it.id).filter(|it| *it != id);
        demand_room(&check.instance, &Vec::from_iter(others.chain([id])))?;
        self.define_check(id, Check { service, ..check.clone() });
        Ok(())
    }

    /// An agent's check goes only with its node. Without the check, a dead host would stay healthy.
    pub(super) fn remove_check(&mut self, id: &str) {
        if !nodes::is_agent_check(id) {
            self.deregister_check(id);
        }
    }

    fn deregister_check(&mut self, id: &str) {
        let Some(check) = self.view.check(id) else { return };
        self.read(Section::Check, id);
        self.delete(Section::Check, id);
        if check.ttl_ms > 0 {
            self.revoke(Section::CheckLease, id);
        }
        self.tombstone(Section::GoneCheck, &fold(&check.service));
    }

    pub(super) fn update_check(
        &mut self,
        id: &str,
        status: Status,
        output: &str,
    ) -> Result<(), Refusal> {
        let old = self.view.check(id).ok_or_else(|| Refusal::UnknownCheck(id.into()))?;
        let is_probed_by_agent = old.probe.is_some() && !old.is_probed_by_members();
        if (old.ttl_ms == 0 && !is_probed_by_agent) || nodes::is_agent_check(id) {
            return Err(Refusal::NoTtl(id.into()));
        }
        if !self.has_space
            && old.ttl_ms > 0
            && (status == old.status() || status == Status::Critical)
        {
            self.update_without_space(old, status);
            return Ok(());
        }
        // A full registry still takes the status.
        let fits = self.view.bytes() <= REGISTRY_BYTES_MAX || output.len() <= old.output.len();
        let output = if fits { output } else { "" };
        let check = Check { status: status.into(), output: output.into(), ..old.record.clone() };
        self.restart_ttl(id, &check);
        self.store_check(id, check);
        Ok(())
    }

    /// A full store keeps the old output. It takes a failure as the end of the check's lease.
    fn update_without_space(&mut self, old: &Stored<Check>, status: Status) {
        self.read(Section::Check, &old.id);
        if status != old.status() {
            self.read(Section::CheckLease, &old.id);
            self.delete(Section::Complete, "");
        }
        self.restart_ttl(&old.id, &Check { status: status.into(), ..old.record.clone() });
    }

    pub(super) fn maintenance(&mut self, id: &str, reason: Option<&str>) -> Result<(), Refusal> {
        let name = match nodes::local_id(id) {
            "" => "Node Maintenance Mode",
            _ if self.view.instance(id).is_none() => {
                return Err(Refusal::UnknownInstance(id.into()));
            }
            _ => "Service Maintenance Mode",
        };
        let check_id = nodes::maintenance_id(id);
        match reason {
            None => self.deregister_check(&check_id),
            Some(_) if self.view.check(&check_id).is_some() => {}
            Some(reason) => {
                let check = Check {
                    name: name.into(),
                    instance: id.into(),
                    notes: reason.into(),
                    status: Status::Critical.into(),
                    ..Check::default()
                };
                self.register_check(&check_id, &check)?;
            }
        }
        Ok(())
    }

    pub(super) fn expire_check(&mut self, id: &str) {
        let view = self.view;
        let stored = view.masked_checks.get(id).or_else(|| view.check(id));
        let Some(old) = stored.filter(|_| view.expired_checks.contains(id)) else { return };
        if !view.mutants.has("expires_a_renewed_check") {
            self.read(Section::CheckLease, id);
        }
        let output = match old.output.as_str() {
            "" => "TTL expired".into(),
            last => format!("TTL expired (last output before timeout follows): {last}"),
        };
        self.store_check(
            id,
            Check { status: Status::Critical.into(), output, ..old.record.clone() },
        );
    }

    pub(super) fn reap(&mut self, id: &str, since: Revision) {
        let view = self.view;
        let is_due = |it: &Stored<Check>| it.since == since.0 && view.fatal_checks.contains(id);
        let Some(check) = view.check(id).filter(|check| is_due(check)) else { return };
        if nodes::is_agent_check(id) {
            self.remove_node(node_of(id));
        } else if self.deregister(&check.instance).is_err() {
            // An etcd client has deleted the instance.
            self.deregister_check(id);
        }
        if view.mutants.has("reaps_unconditionally") {
            self.conditions.clear();
        }
    }

    /// Demands that an instance is unchanged, and has gained no check.
    pub(super) fn read_instance(&mut self, id: &str) {
        self.read(Section::Instance, id);
        if !self.view.mutants.has("deregistration_misses_a_new_check") {
            self.read(Section::Attached, id);
        }
    }

    /// Stores the definition of a check. One that exists keeps its status, so that a repeated registration takes no instance out.
    fn define_check(&mut self, id: &str, mut check: Check) {
        let old = self.view.check(id);
        if let Some(old) = old {
            (check.status, check.output) = (old.status, old.output.clone());
        }
        self.attach_check(id, check.clone());
        // A restarted instance needs the whole time to become healthy. Once it is deregistered, nothing registers it again.
        if self.has_space && old.is_some() && check.is_critical() && check.deregister_after_ms > 0 {
            self.put(Section::Check, id, &Check { since: 0, ..check });
        }
    }

    /// Stores a check with the given status.
    pub(super) fn attach_check(&mut self, id: &str, check: Check) {
        let old = self.view.check(id);
        self.grows |= old.is_none_or(|old| old.encoded_len() < check.encoded_len());
        // A new instance needs no mark: every plan that could miss the check has read the instance.
        let is_new = !check.is_of_node() && self.view.instance(&check.instance).is_none();
        if !is_new && old.is_none_or(|old| old.instance != check.instance) {
            self.touch(Section::Attached, &check.instance);
        }
        self.restart_ttl(id, &check);
        self.store_check(id, check);
    }

    /// A TTL check has a lease unless it is critical.
    fn restart_ttl(&mut self, id: &str, check: &Check) {
        let old_ttl_ms = self.view.check(id).map_or(0, |old| old.ttl_ms);
        if check.ttl_ms == 0 || check.is_critical() {
            if self.view.check(id).is_some_and(|old| old.ttl_ms > 0 && !old.is_critical()) {
                self.revoke(Section::CheckLease, id);
            }
        } else if old_ttl_ms != check.ttl_ms || !self.renew(Section::CheckLease, id) {
            // Otherwise a slow write could replace a newer lease by its own, which ends earlier.
            self.read(Section::CheckLease, id);
            self.grant(Section::CheckLease, id, check.ttl_ms);
        }
    }

    /// Writes a check if it differs from the stored one.
    pub(super) fn store_check(&mut self, id: &str, mut check: Check) {
        self.read(Section::Check, id);
        let old = self.view.check(id);
        let is_alike = |old: &Check| {
            old.is_critical() == check.is_critical() && old.instance == check.instance
        };
        check.since = old.filter(|old| is_alike(old)).map_or(0, |old| old.since);
        if let Some(old) = old.filter(|old| fold(&old.service) != fold(&check.service)) {
            self.tombstone(Section::GoneCheck, &fold(&old.service));
        }
        if old.is_none_or(|old| old.record != check)
            || self.view.mutants.has("renewal_rewrites_the_check")
        {
            self.put(Section::Check, id, &check);
        }
    }
}

/// Refuses too many checks of one instance or node. A maintenance always has room, so that every host can be drained.
pub(super) fn demand_room(owner: &str, checks: &[&str]) -> Result<(), Refusal> {
    let maintenance = nodes::maintenance_id(owner);
    let counted = checks.iter().filter(|id| **id != maintenance && !nodes::is_agent_check(id));
    if counted.count() > checks_max(owner) { Err(Refusal::TooManyChecks) } else { Ok(()) }
}

/// The service of a check's instance; empty for a check of a node.
pub(super) fn service_of<'a>(view: &'a View, check: &Check) -> Result<&'a str, Refusal> {
    match view.instance(&check.instance) {
        _ if check.is_of_node() => Ok(""),
        Some(instance) => Ok(instance.service.as_str()),
        None => Err(Refusal::UnknownInstance(check.instance.clone())),
    }
}
