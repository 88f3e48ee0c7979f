//! Figures for monitoring: the keys of a shard, and the size of one value.

use bytes::Bytes;

use crate::database::Database;
use crate::extended::{Extended, Family};
use crate::{Command, Reply, Slot};

/// A question for monitoring. Replicas may answer it differently, so no entry's effect may depend on the reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Statistics {
    /// Reads the [`Figures`] of some slots, up to the first that is another shard's.
    Slots {
        /// The first slot.
        from: Slot,
        /// The last slot.
        upto: Slot,
    },
    /// Answers about how many bytes the records of a key have, or `Missing`. It is no access to the key.
    Size {
        /// The key.
        key: Bytes,
        /// How many records of each kind stand for all. A store reads at most [`SAMPLES_MAX`].
        samples: u32,
    },
}

/// See [`Statistics::Size`].
pub const SAMPLES_MAX: u32 = 1024;

/// What a shard tells of some slots.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Figures {
    /// The last slot that is included.
    pub last: Slot,
    /// How many keys have expired in the shard. It is 0 unless its first slot is included, so that a sum has each shard once.
    pub expired_keys: u64,
    /// The databases that have keys.
    pub databases: Vec<(Database, KeyCounts)>,
}

/// The keys of one database. Those that have expired count until they are removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyCounts {
    /// How many there are.
    pub keys: u64,
    /// How many of them expire, and their mean time left in milliseconds. None while keys from before level 11 are being counted.
    pub expiring: Option<(u64, u64)>,
}

impl KeyCounts {
    /// Those of two sets of slots together.
    pub fn plus(self, other: KeyCounts) -> KeyCounts {
        let expiring = self.expiring.zip(other.expiring).map(|(one, other)| {
            let total_ms = |(keys, mean_ms): (u64, u64)| u128::from(keys) * u128::from(mean_ms);
            let keys = one.0.saturating_add(other.0);
            let mean_ms = total_ms(one).saturating_add(total_ms(other)) / u128::from(keys.max(1));
            (keys, u64::try_from(mean_ms).unwrap_or(u64::MAX))
        });
        KeyCounts { keys: self.keys.saturating_add(other.keys), expiring }
    }
}

impl Figures {
    /// The figures in a reply, if it has them.
    pub fn from_reply(reply: &Reply) -> Option<Figures> {
        let number = |reply: &Reply| match reply {
            Reply::Integer(number) => Some(number.cast_unsigned()),
            _ => None,
        };
        let database = |reply: &Reply| {
            let Reply::List(fields) = reply else { return None };
            let field = |place: usize| number(fields.get(place)?);
            let counts = KeyCounts { keys: field(1)?, expiring: field(2).zip(field(3)) };
            Some((Database::new(usize::try_from(field(0)?).ok()?)?, counts))
        };
        let Reply::List(replies) = reply else { return None };
        let [last, expired_keys, databases @ ..] = &replies[..] else { return None };
        Some(Figures {
            last: Slot::new(u16::try_from(number(last)?).ok()?)?,
            expired_keys: number(expired_keys)?,
            databases: databases.iter().map(database).collect::<Option<_>>()?,
        })
    }

    pub(crate) fn to_reply(&self) -> Reply {
        let integer = |number: u64| Reply::Integer(number.cast_signed());
        let databases = self.databases.iter().map(|(database, KeyCounts { keys, expiring })| {
            let expiring = expiring.iter().flat_map(|(keys, mean_ms)| [*keys, *mean_ms]);
            let fields = [database.number().into(), *keys].into_iter().chain(expiring);
            Reply::List(fields.map(integer).collect())
        });
        let head = [self.last.number().into(), self.expired_keys].map(integer);
        Reply::List(head.into_iter().chain(databases).collect())
    }
}

impl From<Statistics> for Command {
    fn from(command: Statistics) -> Self {
        Extended::Statistics(command).into()
    }
}

impl Family for Statistics {
    fn is_read(&self) -> bool {
        true
    }

    fn gives_values(&self) -> bool {
        false
    }

    fn takes_room(&self) -> bool {
        false
    }

    fn for_each_key(&self, visit: &mut dyn FnMut(&Bytes)) {
        if let Statistics::Size { key, .. } = self {
            visit(key);
        }
    }

    fn bytes(&self) -> usize {
        0
    }
}
