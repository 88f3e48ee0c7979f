//! The rights that a write needs. A write that replaces a record also needs the rights for the old record's service.

use quorate_kv::auth::Access;
use quorate_kv::auth::policy::Resource;

use super::{MissingRight, Rights, only};
use crate::layout::Section;
use crate::nodes::{self, is_on_host, local_id, node_of};
use crate::queries::PreparedQuery;
use crate::records::Status;
use crate::view::View;
use crate::write::{KeyOperation, Registration, Removal, Verb, Write};

impl Rights {
    /// Checks a write against the records of a view. A plan on the same view fails if one of these records changes.
    ///
    /// # Errors
    /// The first right that the caller lacks.
    pub fn authorize(&self, view: &View, write: &Write) -> Result<(), MissingRight> {
        match write {
            _ if self.is_unlimited => Ok(()),
            Write::Register { id, instance, checks, .. } => {
                self.define_instance(view, id, &instance.service)?;
                checks.iter().try_for_each(|(id, _)| self.define_check(view, id, &instance.service))
            }
            Write::Join(heartbeat) => self.change_node(&heartbeat.node.name),
            Write::RegisterExternal(registration) => self.register_external(view, registration),
            Write::Remove(Removal::Node(node)) => self.change_node(node),
            // The caller could remove the whole host.
            Write::Remove(Removal::Instance(id) | Removal::Check(id))
                if is_on_host(id) && self.may_node(Access::Write, node_of(id)) =>
            {
                Ok(())
            }
            // A host's agent reports the results of its probes. It may also fail any other check, because it could remove the
            // instance. Only the service's own right makes such a check healthy.
            Write::UpdateCheck { id, status, .. }
                if is_on_host(id)
                    && self.may_node(Access::Write, node_of(id))
                    && (*status == Status::Critical
                        || view.check(id).is_some_and(|it| it.probe.is_some())) =>
            {
                Ok(())
            }
            Write::Maintenance(id, _) if local_id(id).is_empty() => self.change_node(node_of(id)),
            Write::Deregister(id)
            | Write::Maintenance(id, _)
            | Write::Remove(Removal::Instance(id)) => self.change_instance(view, id),
            Write::RegisterCheck(id, check) if check.is_of_node() => {
                self.change_node(node_of(id))?;
                self.define_check(view, id, "")
            }
            Write::RegisterCheck(id, check) => {
                self.change_instance(view, &check.instance)?;
                view.instance(&check.instance)
                    .map_or(Ok(()), |it| self.define_check(view, id, &it.service))
            }
            Write::DeregisterCheck(id)
            | Write::UpdateCheck { id, .. }
            | Write::Remove(Removal::Check(id)) => self.change_check(view, id),
            Write::Key(operation) => self.operate(operation),
            Write::Transaction(operations) if operations.is_empty() => {
                require(self.user.is_some() || self.has_any(Resource::Key), "keys", "")
            }
            Write::Transaction(operations) => operations.iter().try_for_each(|it| self.operate(it)),
            Write::CreateSession(id, session) => require(
                self.may_session(Access::Write, id, &session.node),
                "sessions",
                &session.node,
            ),
            Write::RenewSession(id) | Write::DestroySession(id) => {
                let is_allowed = match view.session(id) {
                    Some(session) => self.may_session(Access::Write, id, &session.node),
                    // A client must learn that its session has ended.
                    None => {
                        self.has_rule(Access::Write, Resource::Session)
                            || self.may_session(Access::Write, id, "")
                    }
                };
                require(is_allowed, "sessions", "")
            }
            Write::SetQuery { id, query, .. } => {
                self.change_query(view, query)?;
                view.query(id).map_or(Ok(()), |old| self.change_query(view, old))
            }
            Write::DeleteQuery(id) => match view.query(id) {
                Some(old) => self.change_query(view, old),
                None => require(
                    self.has_rule(Access::Write, Resource::Query)
                        || self.may_query(Access::Write, ""),
                    "query",
                    id,
                ),
            },
            Write::Duty(_) => require(false, "the registry's own records", ""),
        }
    }

    /// Checks the right to write a node, and so to renew its lease.
    ///
    /// # Errors
    /// That right, if the caller lacks it.
    pub fn change_node(&self, node: &str) -> Result<(), MissingRight> {
        require(self.may_node(Access::Write, node), "node", nodes::name(node))
    }

    fn register_external(
        &self,
        view: &View,
        registration: &Registration,
    ) -> Result<(), MissingRight> {
        let Registration { node, instance, checks, .. } = registration;
        if registration.changed_node(view).is_some()
            || (instance.is_none() && checks.is_empty())
            || checks.iter().any(|(_, check)| check.is_of_node())
        {
            self.change_node(&node.name)?;
        }
        if let Some((id, instance)) = instance {
            self.define_instance(view, id, &instance.service)?;
        }
        for (id, check) in checks {
            if !check.is_of_node() {
                self.change_instance(view, &check.instance)?;
            }
            if let Ok(service) = registration.service_of(view, check) {
                self.define_check(view, id, service)?;
            }
        }
        Ok(())
    }

    /// A query without a name belongs to its session.
    fn change_query(&self, view: &View, query: &PreparedQuery) -> Result<(), MissingRight> {
        if query.is_named() {
            return require(self.may_query(Access::Write, &query.name), "query", &query.name);
        }
        self.authorize(view, &Write::RenewSession(query.session.clone()))
    }

    fn define_instance(&self, view: &View, id: &str, service: &str) -> Result<(), MissingRight> {
        require(self.may(Access::Write, Resource::Service, service), "service", service)?;
        require(self.may_instance(Access::Write, id, Some(service)), "instance", id)?;
        self.change_instance(view, id)
    }

    fn change_instance(&self, view: &View, id: &str) -> Result<(), MissingRight> {
        let service = view.instance(id).map(|it| it.service.as_str());
        require(self.may_instance(Access::Write, id, service), "instance", id)
    }

    fn change_check(&self, view: &View, id: &str) -> Result<(), MissingRight> {
        let is_allowed = match view.check(id) {
            Some(check) => self.may_check(Access::Write, id, &check.service),
            // A client registers again when it learns that its check is unknown.
            None => {
                self.has_rule(Access::Write, Resource::Service)
                    || self.has_rule(Access::Write, Resource::Node)
                    || self.has_keys(Access::Write, &only(Section::Check, local_id(id)))
            }
        };
        require(is_allowed, "check", id)
    }

    fn define_check(&self, view: &View, id: &str, service: &str) -> Result<(), MissingRight> {
        // A check with such an id would keep the node or another instance from entering maintenance.
        let is_reserved =
            nodes::is_maintenance(id) && !self.may_all(Access::Write, Resource::Service, "");
        require(!is_reserved && self.may_check(Access::Write, id, service), "check", id)?;
        self.change_check(view, id)
    }

    fn operate(&self, KeyOperation { verb, key, .. }: &KeyOperation) -> Result<(), MissingRight> {
        let access = if verb.writes() { Access::Write } else { Access::Read };
        match verb {
            Verb::GetTree | Verb::DeleteTree => MissingRight::unless(
                self.may_all(access, Resource::Key, key),
                access,
                "all keys",
                key,
            ),
            _ => MissingRight::unless(self.may(access, Resource::Key, key), access, "key", key),
        }
    }
}

fn require(is_allowed: bool, kind: &str, name: &str) -> Result<(), MissingRight> {
    MissingRight::unless(is_allowed, Access::Write, kind, nodes::printable(name))
}
