//! The rights that a write needs. A write that replaces a record also needs the rights for the old record's service.

use quorate_kv::auth::Access;
use quorate_kv::auth::policy::Resource;

use super::{MissingRight, Rights, only};
use crate::NODE;
use crate::layout::{MAINTENANCE, Section};
use crate::view::View;
use crate::write::{KeyOperation, Verb, Write};

impl Rights {
    /// Checks a write against the records of a view. A plan on the same view fails if one of these records changes.
    ///
    /// # Errors
    /// The first right that the caller lacks.
    pub fn authorize(&self, view: &View, write: &Write) -> Result<(), MissingRight> {
        match write {
            _ if self.is_unlimited => Ok(()),
            Write::Register { id, instance, checks, .. } => {
                require(
                    self.may(Access::Write, Resource::Service, &instance.service),
                    "service",
                    &instance.service,
                )?;
                require(
                    self.may_instance(Access::Write, id, Some(&instance.service)),
                    "instance",
                    id,
                )?;
                self.change_instance(view, id)?;
                checks.iter().try_for_each(|(id, _)| self.define_check(view, id, &instance.service))
            }
            Write::Deregister(id) | Write::Maintenance(id, _) => self.change_instance(view, id),
            Write::RegisterCheck(id, check) if check.instance.is_empty() => {
                require(self.may(Access::Write, Resource::Node, NODE), "node", NODE)?;
                self.define_check(view, id, "")
            }
            Write::RegisterCheck(id, check) => {
                self.change_instance(view, &check.instance)?;
                view.instance(&check.instance)
                    .map_or(Ok(()), |it| self.define_check(view, id, &it.service))
            }
            Write::DeregisterCheck(id) | Write::UpdateCheck { id, .. } => {
                self.change_check(view, id)
            }
            Write::Key(operation) => self.operate(operation),
            Write::Transaction(operations) if operations.is_empty() => {
                require(self.user.is_some() || self.has_any(Resource::Key), "keys", "")
            }
            Write::Transaction(operations) => operations.iter().try_for_each(|it| self.operate(it)),
            Write::CreateSession(id, _) | Write::RenewSession(id) | Write::DestroySession(id) => {
                require(self.may_session(Access::Write, id), "sessions", "")
            }
            Write::Duty(_) => require(false, "the registry's own records", ""),
        }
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
                    || self.has_keys(Access::Write, &only(Section::Check, id))
            }
        };
        require(is_allowed, "check", id)
    }

    fn define_check(&self, view: &View, id: &str, service: &str) -> Result<(), MissingRight> {
        // A check with such an id would keep another instance from entering maintenance.
        let is_reserved =
            id.starts_with(MAINTENANCE) && !self.may_all(Access::Write, Resource::Service, "");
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
    MissingRight::unless(is_allowed, Access::Write, kind, name)
}
