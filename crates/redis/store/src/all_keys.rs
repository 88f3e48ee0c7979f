//! Commands on all keys that run in one step, as a transaction or script needs them.
//!
//! A shard without all slots executes them only as its part of a transaction across shards.
//! Otherwise it answers [`Refusal::OtherShard`](crate::Refusal::OtherShard).

use bytes::Bytes;

use crate::command::{Command, Kind};
use crate::database::Database;
use crate::extended::{Extended, Family};

/// See the module.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AllKeys {
    /// Counts the keys, as [`Command::Count`] does.
    Count,
    /// Lists keys, and answers where to go on.
    List {
        /// The number of the [position](crate::slot::Position) at which to begin.
        cursor: u64,
        /// After about how many keys to return, matching or not. With none, the list is complete.
        limit: Option<u32>,
        /// Which keys to answer, if not all.
        pattern: Option<Bytes>,
        /// Of which type, if not any.
        kind: Option<Kind>,
    },
    /// Answers some key, or `Missing`.
    Random {
        /// Chooses the key, equally on all replicas.
        seed: u64,
    },
    /// Deletes all keys of the database. From [level 9](crate::StoreLevel::CrossShard) on, that takes constant time.
    Clear,
    /// Deletes the keys of all databases, in constant time.
    ClearAll,
    /// Exchanges the keys of two databases.
    Swap {
        /// One database.
        a: Database,
        /// The other, which may be the same.
        b: Database,
    },
    /// Sets the [reserved](crate::reserved) prefixes, unless the store has later ones. It must be a transaction of all shards,
    /// so that no other transaction is evaluated before it and applied after it.
    Reserve {
        /// Rises with each change of the prefixes.
        version: u64,
        /// None begins with another.
        prefixes: Vec<Bytes>,
    },
    /// As [`AllKeys::Clear`] or [`AllKeys::ClearAll`], from a caller that deletes the keys of the reserved prefixes itself.
    ClearUnreserved {
        /// Which of the two.
        in_all_databases: bool,
    },
}

impl From<AllKeys> for Command {
    fn from(command: AllKeys) -> Self {
        Extended::AllKeys(command).into()
    }
}

impl Family for AllKeys {
    fn is_read(&self) -> bool {
        matches!(self, AllKeys::Count | AllKeys::List { .. } | AllKeys::Random { .. })
    }

    fn gives_values(&self) -> bool {
        matches!(self, AllKeys::List { .. } | AllKeys::Random { .. })
    }

    fn takes_room(&self) -> bool {
        false
    }

    fn for_each_key(&self, _: &mut dyn FnMut(&Bytes)) {}

    fn bytes(&self) -> usize {
        if let AllKeys::List { pattern: Some(pattern), .. } = self { pattern.len() } else { 0 }
    }
}
