//! Writes changes to the [audit log](quorate_admin::audit).

use quorate_admin::audit::{self, Change, part};
use quorate_registry::write::{KeyOperation, Outcome, Verb, Write};

use crate::failure::ConsulError;

/// The line of one write. If it is dropped before the outcome is known, because the client has left, the line says so.
pub(crate) struct Line {
    method: &'static str,
    subject: String,
    pub(crate) user: String,
    is_logged: bool,
}

impl Line {
    /// None for a call that changes no record.
    pub(crate) fn of(write: &Write) -> Option<Self> {
        let (method, subject) = match write {
            Write::Register { id, .. } => ("ServiceRegister", part(id)),
            Write::Deregister(id) => ("ServiceDeregister", part(id)),
            Write::Maintenance(id, _) => ("ServiceMaintenance", part(id)),
            Write::RegisterCheck(id, _) => ("CheckRegister", part(id)),
            Write::DeregisterCheck(id) => ("CheckDeregister", part(id)),
            Write::UpdateCheck { id, status, .. } => {
                ("CheckUpdate", format!("{} {}", part(id), status.word()))
            }
            Write::Key(operation) => ("KeyWrite", subject(operation)?),
            Write::Transaction(operations) => {
                let parts: Vec<_> = operations.iter().filter_map(subject).collect();
                ("KeyTransaction", Some(parts.join(", ")).filter(|all| !all.is_empty())?)
            }
            Write::CreateSession(id, _) => ("SessionCreate", part(id)),
            Write::DestroySession(id) => ("SessionDestroy", part(id)),
            _ => return None,
        };
        Some(Line { method, subject, user: String::new(), is_logged: false })
    }

    pub(crate) fn log(mut self, result: &Result<Outcome, ConsulError>) {
        self.is_logged = true;
        match result {
            Ok(outcome) => {
                let succeeded = matches!(outcome, Outcome::Failed(_)).then_some(false);
                self.change().log_executed(audit::Outcome { succeeded, lease: None });
            }
            Err(failure) => self.change().log_refused(failure.status.as_str(), &failure.text),
        }
    }

    fn change(&self) -> Change<'_> {
        Change { method: self.method, user: &self.user, subject: &self.subject }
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
