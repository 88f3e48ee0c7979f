//! Why a call on tasks, events or a transaction has failed.

use thiserror::Error;
use tonic::Code;

use crate::error::{ClientError, Outcome};

/// Why a call on tasks, events or a transaction has failed. [`ServiceError::outcome`] tells what is known about its effect.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ServiceError {
    /// The stream has another version than the expected one. Load it again, and decide again.
    #[error("the stream is at version {present}")]
    WrongVersion {
        /// Its version.
        present: u64,
    },
    /// Only some of the events are in the stream already, or an id is there with other contents.
    #[error("{0}")]
    EventConflict(String),
    /// The lease of the claim has ended. Another worker may have the task.
    #[error("{0}")]
    StaleToken(String),
    /// The queue has no task with this id.
    #[error("{0}")]
    NoTask(String),
    /// The wait for the signal has ended, or the saga will not reach it.
    #[error("{0}")]
    TooLate(String),
    /// A task has ended without a result.
    #[error("the task is {state}{}", if reason.is_empty() { String::new() } else { format!(": {reason}") })]
    TaskFailed {
        /// Dead, undone, stuck or cancelled.
        state: super::tasks::State,
        /// Why its last try has failed, or why it was undone.
        reason: String,
    },
    /// A key that the transaction has read was changed. Nothing was written.
    #[error("a key that the transaction has read was changed; read it again")]
    Conflict,
    /// A write of a transaction was refused, for example for the type of its key. **All other writes have happened.**
    #[error(
        "write {place} of the transaction was refused, and the others have happened: {message}"
    )]
    WriteRefused {
        /// Which write, counted from 0.
        place: usize,
        /// The node's error.
        message: String,
    },
    /// Any other failure.
    #[error(transparent)]
    Client(ClientError),
}

impl ServiceError {
    /// What is known about the effect of the call.
    pub fn outcome(&self) -> Outcome {
        match self {
            ServiceError::Client(error) => error.outcome(),
            ServiceError::WriteRefused { .. } => Outcome::MayHaveHappened,
            ServiceError::WrongVersion { .. }
            | ServiceError::EventConflict(_)
            | ServiceError::StaleToken(_)
            | ServiceError::NoTask(_)
            | ServiceError::TooLate(_)
            | ServiceError::TaskFailed { .. }
            | ServiceError::Conflict => Outcome::DidNotHappen,
        }
    }

    /// Whether a later request would fail in the same way. A full cluster may get room again.
    pub fn is_lasting(&self) -> bool {
        match self {
            ServiceError::Client(ClientError::Refused { code, .. }) => {
                *code != Code::ResourceExhausted
            }
            ServiceError::Client(_) => false,
            _ => true,
        }
    }
}

impl From<ClientError> for ServiceError {
    fn from(error: ClientError) -> Self {
        let ClientError::Refused { message, .. } = &error else {
            return ServiceError::Client(error);
        };
        let typed = message.split_once(' ').and_then(|(code, why)| match code {
            "WRONGVERSION" => {
                Some(ServiceError::WrongVersion { present: why.rsplit(' ').next()?.parse().ok()? })
            }
            "EVENTCONFLICT" => Some(ServiceError::EventConflict(why.into())),
            "STALETOKEN" => Some(ServiceError::StaleToken(why.into())),
            "NOTASK" => Some(ServiceError::NoTask(why.into())),
            "TOOLATE" => Some(ServiceError::TooLate(why.into())),
            _ => None,
        });
        typed.unwrap_or(ServiceError::Client(error))
    }
}

/// Whether the error of a repeated write shows that no earlier attempt has happened. An append looks for a repeat first.
pub(super) fn denies_earlier_attempts(error: &ClientError) -> bool {
    matches!(
        error.clone().into(),
        ServiceError::WrongVersion { .. } | ServiceError::EventConflict(_)
    )
}
