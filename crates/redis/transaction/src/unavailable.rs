//! Why a Redis command or a transaction has no reply, in the words that its client gets.

use quorate_kv::error::Error as StoreError;
use quorate_redis::extended::{BEFORE_UPGRADE, PART_BEFORE_UPGRADE};
use quorate_root::error::{Certainty, Error as NodeError, FENCED};
use thiserror::Error;

/// Why a shard gave no reply.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum Unavailable {
    /// The command did not happen. It can be sent again.
    #[error("{0}")]
    NotDone(String),
    /// The command may have happened.
    #[error("{0}")]
    Unknown(String),
}

impl From<NodeError> for Unavailable {
    fn from(error: NodeError) -> Unavailable {
        match error {
            _ if error.certainty() != Certainty::DidNotHappen => {
                Unavailable::Unknown(error.to_string())
            }
            NodeError::Store(StoreError::Storage(damage)) if damage.is_damage() => {
                Unavailable::NotDone(format!("{DAMAGED}, so restore a backup ({damage})"))
            }
            _ => Unavailable::NotDone(error.to_string()),
        }
    }
}

/// The reason of an [`Unavailable::NotDone`] if a node's disk is full.
pub const DISK_FULL: &str = "the disk is full";
/// The reason if a node exceeds the keyspace's quota.
pub const OVER_QUOTA: &str = "the keyspace has reached its quota";
/// The reason if a shard has no sound replica.
pub const DAMAGED: &str = "data is damaged and has no other copy";

/// The reason if a user's rules were reduced between the check of a request and its execution.
pub const REDUCED: &str = "the user's permissions were reduced";

/// The reason if a command was waiting when its connection's input ended, or came behind such a command.
pub const ABANDONED: &str = "the connection's input has ended while a command was waiting";
/// The reason if a script has had a command's keys for longer than `busy-reply-threshold`.
pub(crate) const BUSY: &str =
    "a slow script has the keys, and SCRIPT KILL or FUNCTION KILL stops it";
/// The reason if a command has waited for too long for any other lock.
pub(crate) const LOCKED: &str = "a transaction or a backup has had the keys for too long";

/// The reasons that end a wait, each with its error code.
const ENDED_WAITS: [(&str, &str); 3] =
    [(ABANDONED, "TRYAGAIN"), (BUSY, "BUSY"), (LOCKED, "TRYAGAIN")];

/// A part of the reason if a command has waited in vain for memory.
const NO_MEMORY: &str = "are used up (--memory";

/// The reasons that last until an operator acts, each with the error code that Redis has for such a state. A reason is known by
/// its text, because the coordinator of a transaction passes on only that.
const LASTING: [(&str, &str); 6] = [
    (FENCED, "READONLY"),
    (REDUCED, "NOPERM"),
    (DISK_FULL, "MISCONF"),
    (OVER_QUOTA, "OOM"),
    (DAMAGED, "ERR"),
    (NO_MEMORY, "OOM"),
];

impl Unavailable {
    /// The first word of the client's error.
    pub fn code(&self) -> &'static str {
        match self {
            Unavailable::NotDone(_) => {
                self.lasting_code().or(self.wait_code()).unwrap_or("CLUSTERDOWN")
            }
            Unavailable::Unknown(_) => "ERR",
        }
    }

    /// Whether the command was refused instead of waiting any longer.
    pub fn ends_wait(&self) -> bool {
        self.wait_code().is_some()
    }

    /// Whether its wait has ended because a client has left.
    pub fn is_abandoned(&self) -> bool {
        matches!(self, Unavailable::NotDone(why) if why == ABANDONED)
    }

    fn wait_code(&self) -> Option<&'static str> {
        let Unavailable::NotDone(why) = self else { return None };
        ENDED_WAITS.iter().find(|(reason, _)| why == reason).map(|(_, code)| *code)
    }

    /// The error code, if it is of no use to send the command again soon. Other commands may succeed meanwhile.
    pub fn lasting_code(&self) -> Option<&'static str> {
        let Unavailable::NotDone(why) = self else { return None };
        LASTING.iter().find(|(reason, _)| why.contains(reason)).map(|(_, code)| *code)
    }

    /// Whether the command has met damage that no replica can repair.
    pub fn is_damage(&self) -> bool {
        matches!(self, Unavailable::NotDone(why) if why.contains(DAMAGED))
    }

    /// Whether the command was refused because some member does not know it yet. Then no such command has ever happened.
    pub fn is_before_upgrade(&self) -> bool {
        matches!(self, Unavailable::NotDone(why) if why.contains(BEFORE_UPGRADE))
    }

    /// Whether a transaction across shards was refused because some member does not know one of its commands yet.
    pub fn has_part_before_upgrade(&self) -> bool {
        matches!(self, Unavailable::NotDone(why) if why.contains(PART_BEFORE_UPGRADE))
    }
}
