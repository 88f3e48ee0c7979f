//! Describes logins and the requests that change something, for the audit log. Records and passwords are left out.

use quorate_frontend::origin::{ClientOrigin, UNKNOWN_USER};
use quorate_kafka_wire::ErrorCode;

/// Writes one line of the audit log.
pub type AuditLog = fn(&Audited);

/// A request for a change, and its outcome.
#[derive(Clone, Debug)]
pub struct Audited {
    /// The name of the API.
    pub method: &'static str,
    /// The user of the connection; empty if there is none.
    pub user: String,
    /// The client's address and credential.
    pub origin: ClientOrigin,
    /// The topic, group or user that it is about, or the parts of an ACL. They are untrusted.
    pub object: Vec<String>,
    /// Whether the object is a name that no user had. It may be a password, and is logged only after a success.
    pub is_secret: bool,
    /// The code of the reply; none if the change may have happened.
    pub outcome: Option<ErrorCode>,
}

/// A change that awaits its outcome. It is logged when it is dropped, so a client cannot hide a change by hanging up.
pub(crate) struct Entry(pub(crate) Option<(AuditLog, Audited)>);

impl Entry {
    /// Logs the change with the code of its reply.
    pub(crate) fn finish(mut self, code: ErrorCode) {
        if let Some((_, audited)) = &mut self.0 {
            audited.outcome = Some(code).filter(|code| *code != ErrorCode::REQUEST_TIMED_OUT);
        }
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        if let Some((log, audited)) = &mut self.0 {
            if audited.is_secret && audited.outcome != Some(ErrorCode::NONE) {
                audited.object = vec![UNKNOWN_USER.into()];
            }
            log(audited);
        }
    }
}
