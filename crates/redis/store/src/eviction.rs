//! The memory limit: its settings, and the commands on it. [`store::eviction`](crate::store::eviction) says how it is kept.

use bytes::Bytes;

use crate::extended::{Extended, Family};
use crate::{Command, Reply, Slot};

/// The reply to [`Eviction::Access`] if the policy keeps the other measure.
pub const OTHER_MEASURE: i64 = -1;
/// The reply to [`Eviction::Access`] if the leader has told nothing.
pub const NOT_TRACKED: i64 = -2;

/// A command on the memory limit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Eviction {
    /// Reads the [`Usage`] of a shard.
    Usage {
        /// A slot of the shard.
        slot: Slot,
    },
    /// Asks a leader for its [`Report`](crate::store::eviction::Report). The leader answers, and not the store.
    Report {
        /// A slot of the shard.
        slot: Slot,
        /// Whether the sender has found the keyspace beyond its limit. The receiver may have to evict then.
        is_beyond: bool,
    },
    /// Makes the next version of the settings, and answers the [`Usage`]. Only the shard of the first slot does that, so that
    /// all versions are in one order.
    Configure {
        /// The new limit, unless it stays.
        bytes_max: Option<u64>,
        /// The new policy, unless it stays.
        policy: Option<Policy>,
    },
    /// Gives a shard settings, unless it has a later version. Answers its [`Usage`].
    Adopt {
        /// A slot of the shard.
        slot: Slot,
        /// What the shard of the first slot has made.
        settings: Settings,
    },
    /// Deletes the keys that the leader has chosen, except those that have changed since. Answers how many it has evicted.
    Evict {
        /// Each key, and what [`Command::Version`] has answered for it: none if it has expired.
        victims: Vec<(Bytes, Option<Bytes>)>,
    },
    /// Is refused for lack of memory. The leader puts it in the place of a write for which there is no room.
    Refuse {
        /// The keys of that write. If one has moved, its new shard decides.
        keys: Vec<Bytes>,
    },
    /// Answers how a key is used: a number, [`OTHER_MEASURE`] or [`NOT_TRACKED`], or `Missing`.
    Access {
        /// The key.
        key: Bytes,
        /// What is asked.
        measure: Measure,
        /// The answer. Only the leader knows it, and fills it in.
        known: Option<u64>,
    },
}

/// What the leader knows of the accesses to a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Measure {
    /// The seconds since the last one.
    IdleSeconds,
    /// A counter from 0 to 255 that grows ever more slowly with their number.
    Frequency,
}

/// Which keys are evicted. The volatile policies take only keys that expire.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Policy {
    /// None: writes that take room are refused.
    #[default]
    NoEviction,
    /// The least recently used.
    AllKeysLru,
    /// The least frequently used.
    AllKeysLfu,
    /// Any.
    AllKeysRandom,
    /// The least recently used.
    VolatileLru,
    /// The least frequently used.
    VolatileLfu,
    /// Any.
    VolatileRandom,
    /// Those that expire first.
    VolatileTtl,
}

/// The limit of the whole keyspace. Each shard has a copy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Settings {
    /// How often they were set.
    pub version: u64,
    /// The most bytes of all shards together; 0 if there is no limit.
    pub bytes_max: u64,
    /// What happens beyond it.
    pub policy: Policy,
}

/// What a shard tells of its memory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// Its copy of the settings.
    pub settings: Settings,
    /// Its part of the limit by its slots. Only below feature level 9 does that bind it.
    pub share_bytes: u64,
    /// The bytes of its keys and values. They are counted only while there is a limit.
    pub used_bytes: u64,
    /// Whether some of what was stored before the limit was set is not counted yet.
    pub is_counting: bool,
    /// How many keys it has evicted.
    pub evicted_keys: u64,
    /// The last of its slots in a row with the one that was named.
    pub last: Slot,
}

impl Policy {
    /// The number of a policy is its place here.
    const ALL: [Policy; 8] = [
        Policy::NoEviction,
        Policy::AllKeysLru,
        Policy::AllKeysLfu,
        Policy::AllKeysRandom,
        Policy::VolatileLru,
        Policy::VolatileLfu,
        Policy::VolatileRandom,
        Policy::VolatileTtl,
    ];

    /// The policy that is stored and sent as this number.
    pub fn from_number(number: u64) -> Option<Policy> {
        Policy::ALL.get(usize::try_from(number).ok()?).copied()
    }

    pub(crate) fn number(self) -> u8 {
        Policy::ALL.iter().position(|policy| *policy == self).unwrap_or_default() as u8
    }

    /// Whether it takes only keys that expire.
    pub fn is_volatile(self) -> bool {
        use Policy::{VolatileLfu, VolatileLru, VolatileRandom, VolatileTtl};
        matches!(self, VolatileLru | VolatileLfu | VolatileRandom | VolatileTtl)
    }

    /// What is told of the accesses to a key under this policy.
    pub(crate) fn measure(self) -> Measure {
        match self {
            Policy::AllKeysLfu | Policy::VolatileLfu => Measure::Frequency,
            _ => Measure::IdleSeconds,
        }
    }
}

impl Usage {
    /// The usage in a reply, if that is one.
    pub fn from_reply(reply: &Reply) -> Option<Usage> {
        let Reply::List(replies) = reply else { return None };
        let mut numbers = replies.iter();
        let mut next = || match numbers.next()? {
            Reply::Integer(number) => Some(number.cast_unsigned()),
            _ => None,
        };
        let (version, bytes_max, policy) = (next()?, next()?, Policy::from_number(next()?)?);
        Some(Usage {
            settings: Settings { version, bytes_max, policy },
            share_bytes: next()?,
            used_bytes: next()?,
            is_counting: next()? != 0,
            evicted_keys: next()?,
            last: Slot::new(u16::try_from(next()?).ok()?)?,
        })
    }

    pub(crate) fn to_reply(self) -> Reply {
        let numbers = [
            self.settings.version,
            self.settings.bytes_max,
            self.settings.policy.number().into(),
            self.share_bytes,
            self.used_bytes,
            self.is_counting.into(),
            self.evicted_keys,
            self.last.number().into(),
        ];
        Reply::List(numbers.map(|number| Reply::Integer(number.cast_signed())).into())
    }
}

impl From<Eviction> for Command {
    fn from(command: Eviction) -> Self {
        Extended::Eviction(command).into()
    }
}

impl Command {
    /// Whether it is an [`Eviction::Access`]. Only a leader's event loop can answer that.
    pub fn asks_about_accesses(&self) -> bool {
        matches!(self.unwrapped().1, Command::Extended(it) if matches!(**it, Extended::Eviction(Eviction::Access { .. })))
    }
}

impl Family for Eviction {
    fn is_read(&self) -> bool {
        matches!(
            self,
            Eviction::Usage { .. }
                | Eviction::Report { .. }
                | Eviction::Refuse { .. }
                | Eviction::Access { .. }
        )
    }

    fn gives_values(&self) -> bool {
        false
    }

    fn takes_room(&self) -> bool {
        false
    }

    fn for_each_key(&self, visit: &mut dyn FnMut(&Bytes)) {
        match self {
            Eviction::Usage { .. }
            | Eviction::Report { .. }
            | Eviction::Configure { .. }
            | Eviction::Adopt { .. } => {}
            Eviction::Evict { victims } => victims.iter().for_each(|(key, _)| visit(key)),
            Eviction::Refuse { keys } => keys.iter().for_each(visit),
            Eviction::Access { key, .. } => visit(key),
        }
    }

    fn bytes(&self) -> usize {
        match self {
            Eviction::Evict { victims } => {
                victims.iter().map(|(_, version)| version.as_ref().map_or(0, Bytes::len)).sum()
            }
            _ => 0,
        }
    }
}
