//! Errors, with Consul's status codes.

use std::fmt;

use bytes::Bytes;
use http::{Response, StatusCode};
use quorate_agent::WriteError;
use quorate_frontend::denials::log_denial;
use quorate_frontend::memory::MemoryRefusal;
use quorate_frontend::origin::ClientOrigin;
use quorate_frontend::plain_http::{TEXT, text};
use quorate_kv::error::Error as StoreError;
use quorate_registry::rights::MissingRight;
use quorate_registry::write::Refusal;
use quorate_root::error::Certainty;
use quorate_root::error::Error;

/// The text of a call that has not happened for lack of a leader. Agents look for it.
pub const NO_LEADER: &str = "No cluster leader";
/// The end of the text of a call whose outcome is unknown. Agents look for it.
pub const MAY_HAVE_HAPPENED: &str = "if it was a write, it may have happened";

/// An error response. Its text never has a token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsulError {
    /// Its status.
    pub status: StatusCode,
    /// Its body.
    pub text: String,
    missing: Option<MissingRight>,
}

impl ConsulError {
    pub(crate) fn new(status: StatusCode, text: impl Into<String>) -> Self {
        ConsulError { status, text: text.into(), missing: None }
    }

    pub(crate) fn invalid(text: impl Into<String>) -> Self {
        ConsulError::new(StatusCode::BAD_REQUEST, text)
    }

    pub(crate) fn unsupported(what: impl fmt::Display) -> Self {
        ConsulError::invalid(format!("{what} is not supported by Quorate's registry"))
    }

    /// Clients look for the first two words.
    pub(crate) fn denied(why: &str) -> Self {
        ConsulError::new(StatusCode::FORBIDDEN, format!("Permission denied: {why}"))
    }

    pub(crate) fn internal(text: impl Into<String>) -> Self {
        ConsulError::new(StatusCode::INTERNAL_SERVER_ERROR, text)
    }

    pub(crate) fn no_token() -> Self {
        ConsulError::denied(
            "users are enabled; send a token's SecretID, or user:password as the token",
        )
    }

    /// Clients compare the whole text.
    pub(crate) fn acl_not_found() -> Self {
        ConsulError::new(StatusCode::FORBIDDEN, "ACL not found")
    }

    pub(crate) fn query_not_found() -> Self {
        ConsulError::new(StatusCode::NOT_FOUND, "Query not found")
    }

    /// Logs a denial with the right that was missing, or else with what was `requested`.
    pub(crate) fn log_if_denied(&self, user: &str, origin: &ClientOrigin, requested: &str) {
        match &self.missing {
            Some(missing) => log_denial("consul", user, origin, missing.action, &missing.resource),
            None if self.status == StatusCode::FORBIDDEN => {
                log_denial("consul", user, origin, "request", requested)
            }
            None => {}
        }
    }

    pub(crate) fn into_response(self) -> Response<Bytes> {
        text(self.status, TEXT, self.text)
    }
}

impl From<MissingRight> for ConsulError {
    fn from(missing: MissingRight) -> Self {
        let denied = ConsulError::denied(&missing.to_string());
        ConsulError { missing: Some(missing), ..denied }
    }
}

impl From<Error> for ConsulError {
    fn from(error: Error) -> Self {
        match error {
            Error::NoLeader => ConsulError::internal(NO_LEADER),
            _ if error.certainty() != Certainty::DidNotHappen => {
                ConsulError::internal(format!("{error}; {MAY_HAVE_HAPPENED}"))
            }
            Error::TooManyRequests | Error::Store(StoreError::Conflict) => {
                ConsulError::new(StatusCode::TOO_MANY_REQUESTS, error.to_string())
            }
            Error::NoSpace => ConsulError::new(StatusCode::INSUFFICIENT_STORAGE, error.to_string()),
            Error::Fenced | Error::OnlyStale => {
                ConsulError::new(StatusCode::SERVICE_UNAVAILABLE, error.to_string())
            }
            Error::Store(StoreError::UserEmpty) => ConsulError::no_token(),
            Error::Store(StoreError::TooManyOperations) => ConsulError::new(
                StatusCode::PAYLOAD_TOO_LARGE,
                "the request needs too many etcd operations; send it in parts",
            ),
            other => ConsulError::internal(other.to_string()),
        }
    }
}

impl From<MemoryRefusal> for ConsulError {
    fn from(refusal: MemoryRefusal) -> Self {
        ConsulError::new(StatusCode::TOO_MANY_REQUESTS, refusal.to_string())
    }
}

impl From<WriteError> for ConsulError {
    fn from(error: WriteError) -> Self {
        let refusal = match error {
            WriteError::Node(error) => return error.into(),
            WriteError::Refused(Refusal::Store(error)) => return Error::from(error).into(),
            WriteError::Refused(Refusal::Denied(missing)) => return missing.into(),
            WriteError::Refused(refusal) => refusal,
        };
        let status = match refusal {
            Refusal::UnknownInstance(_) | Refusal::UnknownCheck(_) | Refusal::UnknownSession(_) => {
                StatusCode::NOT_FOUND
            }
            Refusal::TooManyChecks | Refusal::UnknownQuery(_) | Refusal::QueryNameTaken(_) => {
                StatusCode::BAD_REQUEST
            }
            Refusal::NodeTaken(_) => StatusCode::CONFLICT,
            Refusal::Full => StatusCode::INSUFFICIENT_STORAGE,
            Refusal::Contended => StatusCode::TOO_MANY_REQUESTS,
            _ => StatusCode::INTERNAL_SERVER_ERROR,
        };
        ConsulError::new(status, refusal.to_string())
    }
}
