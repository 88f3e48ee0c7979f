//! Writes changes to the [audit log](quorate_admin::audit).

use quorate_admin::audit::{self, Change, part};
use quorate_frontend::origin::ClientOrigin;
use quorate_registry::nodes;
use quorate_registry::write::{KeyOperation, Removal, Verb, Write};

use crate::call::{AclWrite, Call};
use crate::failure::ConsulError;

/// The line of one write. If it is dropped before the outcome is known, because the client has left, the line says so.
pub(crate) struct Line {
    method: &'static str,
    subject: String,
    user: String,
    origin: ClientOrigin,
    is_logged: bool,
}

impl Line {
    /// None for a call that changes no record.
    pub(crate) fn of(call: &Call, user: String, origin: ClientOrigin) -> Option<Self> {
        let (method, subject) = match call {
            Call::Write(write) => Self::of_write(write)?,
            Call::AclWrite(write) => Self::of_acl(write),
            _ => return None,
        };
        Some(Line { method, subject, user, origin, is_logged: false })
    }

    fn of_acl(write: &AclWrite) -> (&'static str, String) {
        let (method, subject) = match write {
            AclWrite::Bootstrap(new) => ("AclBootstrap", &new.token.accessor),
            AclWrite::CreateToken(new) | AclWrite::CloneToken(_, new) => {
                ("TokenCreate", &new.token.accessor)
            }
            AclWrite::UpdateToken(new) => ("TokenUpdate", &new.token.accessor),
            AclWrite::DeleteToken(accessor) => ("TokenDelete", accessor),
            AclWrite::CreatePolicy(policy) => ("PolicyCreate", &policy.name),
            AclWrite::UpdatePolicy(policy) => ("PolicyUpdate", &policy.name),
            AclWrite::DeletePolicy(id) => ("PolicyDelete", id),
            AclWrite::CreateRole(new) => ("RoleCreate", &new.name),
            AclWrite::UpdateRole(new) => ("RoleUpdate", &new.name),
            AclWrite::DeleteRole(id) => ("RoleDelete", id),
        };
        (method, part(subject))
    }

    fn of_write(write: &Write) -> Option<(&'static str, String)> {
        let shown = |id: &str| part(nodes::printable(id));
        Some(match write {
            Write::Join(heartbeat) => ("NodeJoin", part(&heartbeat.node.name)),
            Write::RegisterExternal(new) => {
                let mut parts = vec![part(&new.node.name)];
                parts.extend(new.instance.iter().map(|(id, _)| shown(id)));
                parts.extend(new.checks.iter().map(|(id, _)| shown(id)));
                ("CatalogRegister", parts.join(", "))
            }
            Write::Remove(Removal::Node(node)) => ("NodeDeregister", part(node)),
            Write::Maintenance(id, _) if nodes::local_id(id).is_empty() => {
                ("NodeMaintenance", part(nodes::name(nodes::node_of(id))))
            }
            Write::Register { id, .. } => ("ServiceRegister", shown(id)),
            Write::Deregister(id) | Write::Remove(Removal::Instance(id)) => {
                ("ServiceDeregister", shown(id))
            }
            Write::Maintenance(id, _) => ("ServiceMaintenance", shown(id)),
            Write::RegisterCheck(id, _) => ("CheckRegister", shown(id)),
            Write::DeregisterCheck(id) | Write::Remove(Removal::Check(id)) => {
                ("CheckDeregister", shown(id))
            }
            Write::UpdateCheck { id, status, .. } => {
                ("CheckUpdate", format!("{} {}", shown(id), status.word()))
            }
            Write::Key(operation) => ("KeyWrite", subject(operation)?),
            Write::Transaction(operations) => {
                let parts: Vec<_> = operations.iter().filter_map(subject).collect();
                ("KeyTransaction", Some(parts.join(", ")).filter(|all| !all.is_empty())?)
            }
            Write::SetQuery { id, query, is_new } => (
                if *is_new { "QueryCreate" } else { "QueryUpdate" },
                format!("{} {}", part(id), part(&query.name)),
            ),
            Write::DeleteQuery(id) => ("QueryDelete", part(id)),
            Write::CreateSession(id, _) => ("SessionCreate", part(id)),
            Write::DestroySession(id) => ("SessionDestroy", part(id)),
            _ => return None,
        })
    }

    /// `result` says whether the write's conditions held.
    pub(crate) fn log(mut self, result: Result<bool, &ConsulError>) {
        self.is_logged = true;
        match result {
            Ok(has_succeeded) => {
                let succeeded = (!has_succeeded).then_some(false);
                self.change().log_executed(audit::Outcome { succeeded, lease: None });
            }
            Err(failure) => self.change().log_refused(failure.status.as_str(), &failure.text),
        }
    }

    fn change(&self) -> Change<'_> {
        Change {
            method: self.method,
            user: &self.user,
            origin: &self.origin,
            subject: &self.subject,
        }
    }
}

impl Drop for Line {
    fn drop(&mut self) {
        if !self.is_logged {
            self.change().log_refused("UNCERTAIN", &"the change may have happened");
        }
    }
}

fn subject(operation: &KeyOperation) -> Option<String> {
    let verb = match operation.verb {
        Verb::Set | Verb::Cas(_) => "set",
        Verb::Lock(_) => "lock",
        Verb::Unlock(_) => "unlock",
        Verb::Delete | Verb::DeleteCas(_) => "delete",
        Verb::DeleteTree => "delete-tree",
        _ => return None,
    };
    Some(format!("{verb} {}", part(&operation.key)))
}
