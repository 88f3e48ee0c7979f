//! The latest tries of a task. Operators read them, and a repeated report finds its first answer in them.

use bytes::Bytes;

use super::{Action, STEP_BYTES_MAX, State};
use crate::command::UnixMillis;

/// Each command on a task rewrites its history, so the history is short.
const TRIES_MAX: usize = 20;
const REASON_BYTES_MAX: usize = 256;

/// The tries that have ended, the oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct History {
    pub(crate) tries: Vec<Try>,
}

/// A try that has ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Try {
    pub(crate) token: u64,
    pub(crate) step: Bytes,
    pub(crate) action: Action,
    /// Which try of its step and action it was, from 1.
    pub(crate) number: u32,
    pub(crate) began: UnixMillis,
    pub(crate) ended: UnixMillis,
    pub(crate) ending: Ending,
    pub(crate) reason: Bytes,
    /// The state in which it has left the task.
    pub(crate) state: State,
}

/// How a try has ended. The checksum of a result or a reason tells a repeated report from a different one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ending {
    Done { checksum: u32 },
    Failed { checksum: u32, is_final: bool },
    Expired,
    Cancelled,
    Released,
}

impl History {
    pub(crate) fn push(&mut self, mut ended: Try) {
        // The cut splits no character of UTF-8.
        let is_boundary = |at: &usize| ended.reason.get(*at).is_none_or(|byte| byte & 0xc0 != 0x80);
        let end = (0..=REASON_BYTES_MAX).rfind(is_boundary).unwrap_or(REASON_BYTES_MAX);
        ended.reason.truncate(end);
        if self.tries.len() >= TRIES_MAX {
            self.tries.remove(0);
        }
        self.tries.push(ended);
    }

    pub(crate) fn of_token(&self, token: u64) -> Option<&Try> {
        self.tries.iter().rfind(|ended| ended.token == token)
    }

    pub(crate) fn is_valid(&self) -> bool {
        let is_short =
            |it: &Try| it.step.len() <= STEP_BYTES_MAX && it.reason.len() <= REASON_BYTES_MAX;
        self.tries.len() <= TRIES_MAX && self.tries.iter().all(is_short)
    }
}

impl Ending {
    /// Its name for clients.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Ending::Done { .. } => "done",
            Ending::Failed { .. } => "failed",
            Ending::Expired => "expired",
            Ending::Cancelled => "cancelled",
            Ending::Released => "released",
        }
    }
}
