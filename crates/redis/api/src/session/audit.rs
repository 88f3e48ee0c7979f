//! Begins the [audit entry](crate::audit) of a connection's request.

use bytes::Bytes;

use super::state::Session;
use crate::audit::{self, Change, Pending};
use crate::commands::table;

/// What a connection keeps for the audit log between two requests.
#[derive(Default)]
pub(super) struct Trail {
    /// The changes of the open transaction.
    queued: Vec<Change>,
    /// The command that the client is blocked by.
    pub(super) blocked: Pending,
}

impl Session {
    /// To be called before the request is planned. The commands of a transaction are logged with its `EXEC`.
    pub(super) fn begin_audit(&mut self, request: &[Bytes]) -> Pending {
        let Some(log) = self.service.audit else { return Pending::default() };
        let is_open = self.is_in_transaction();
        if !is_open {
            self.trail.queued = Vec::new();
        }
        let Some(spec) = table::find(&request[0]).filter(|spec| spec.takes(request.len())) else {
            return Pending::default();
        };
        let change = audit::describe(spec, request, self.next_selection().database());
        let changes = if !is_open {
            Vec::from_iter(change)
        } else if spec.name == "exec" {
            std::mem::take(&mut self.trail.queued)
        } else {
            // Only a transaction that can still be executed is limited in size.
            self.trail.queued.extend(change.filter(|_| !self.transaction.is_aborted));
            Vec::new()
        };
        if changes.is_empty() {
            return Pending::default();
        }
        let mut origin = self.client.origin();
        if let Some(credential) = audit::shown_credential(spec, request) {
            origin.credential = credential;
        }
        let user = self.client.about().user.clone();
        let is_user = |name: &str| self.access.admission().known_name(name) == name;
        Pending::new(log, (user, origin), changes, is_open, &is_user)
    }
}
