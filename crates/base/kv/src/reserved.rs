//! The reserved prefix, whose history is compacted apart from that of users' keys. The service registry keeps its records there.
//!
//! A [`PrefixCompaction`] at revision *p* keeps the version that each reserved key had at *p*, and all later versions.
//!
//! A read or watch below *p* gets `Compacted` if its range may have a reserved key, and otherwise its whole history. Backups read
//! the whole history of users' keys, and the kept versions of reserved keys.

pub mod catalog;

use bytes::Bytes;

use crate::request::{KeyRange, Level, PutRequest, RangeEnd, Revision};

/// The beginning of every reserved key.
pub const PREFIX: &str = "/quorate/registry/";
/// The first key after the reserved keys.
pub const END: &str = "/quorate/registry0";
/// The bounds of the prefix without its last slash, which names the reserved keys too.
const NAME: (&str, &str) = ("/quorate/registry", "/quorate/registrz");

/// The feature level from which on the prefix may be compacted.
pub const LEVEL: Level = Level(16);

/// The level from which on a transaction in the log is refused for a compacted read that is wider than the prefix. Earlier
/// versions execute it, and all replicas must agree.
pub(crate) const WIDE_READS_LEVEL: Level = Level(21);

/// The longest value that [`tells_health`].
const HEALTH_BYTES_MAX: usize = 64 << 10;

/// The most conditions, and the most operations, of a transaction that only compares and writes reserved keys. Each of the 128
/// operations of a Consul transaction reads and writes several keys.
pub const OPERATIONS_MAX: usize = 1024;

/// The oldest revision at which all reserved keys can be read, unless the whole store is compacted further.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PrefixCompaction(pub Revision);

impl PrefixCompaction {
    /// The prefix has never been compacted.
    pub const NONE: Self = PrefixCompaction(Revision(0));

    /// The compacted revision for reads and watches of a range, in a store that is compacted at `compacted`.
    pub fn of_range(self, range: &KeyRange, compacted: Revision) -> Revision {
        if self.is_beyond(compacted) && meets(range) { self.0 } else { compacted }
    }

    /// The compacted revision of one key, in a store that is compacted at `compacted`.
    pub fn of_key(self, key: &[u8], compacted: Revision) -> Revision {
        if self.is_beyond(compacted) && holds(key) { self.0 } else { compacted }
    }

    /// The oldest revision at which all keys can be read, in a store that is compacted at `compacted`.
    pub fn of_all_keys(self, compacted: Revision) -> Revision {
        if self.is_beyond(compacted) { self.0 } else { compacted }
    }

    fn is_beyond(self, compacted: Revision) -> bool {
        self > Self::NONE && self.0 > compacted
    }
}

/// Whether a key is reserved.
pub fn holds(key: &[u8]) -> bool {
    key.starts_with(PREFIX.as_bytes())
}

/// Whether a put may be the result of a health check, or a note between its probers. No quota must stop those.
pub fn tells_health(put: &PutRequest) -> bool {
    let is_of_checks =
        |path: &[u8]| path.starts_with(b"catalog/check/") || path.starts_with(b"internal/probes/");
    put.value.len() <= HEALTH_BYTES_MAX
        && put.key.strip_prefix(PREFIX.as_bytes()).is_some_and(is_of_checks)
}

/// The feature level that a key proves: only clusters of level 19 have further nodes and prepared queries.
pub fn level_of(key: &[u8]) -> Level {
    match key.strip_prefix(PREFIX.as_bytes()) {
        Some(path) if path.starts_with(b"catalog/node/") || path.starts_with(b"query/") => {
            Level(19)
        }
        _ => Level(0),
    }
}

/// The reserved keys.
pub fn keys() -> KeyRange {
    KeyRange { start: PREFIX.into(), end: RangeEnd::Before(END.into()) }
}

/// The keys before the reserved keys, and the keys after them.
pub fn other_keys() -> [KeyRange; 2] {
    [
        KeyRange { start: Bytes::new(), end: RangeEnd::Before(PREFIX.into()) },
        KeyRange { start: END.into(), end: RangeEnd::Unbounded },
    ]
}

/// Whether a range may have reserved keys.
pub fn meets(range: &KeyRange) -> bool {
    range.within(&keys()).is_some()
}

/// Whether a reserved key may begin with another prefix.
pub fn meets_prefix(prefix: &[u8]) -> bool {
    holds(prefix) || PREFIX.as_bytes().starts_with(prefix)
}

/// Whether a range has all reserved keys, and does not begin with their prefix.
pub fn is_covered_by(range: &KeyRange) -> bool {
    range.start < PREFIX && range.start != NAME.0 && range.within(&keys()) == Some(keys())
}

/// Whether a range lies within the prefix.
pub(crate) fn is_named_by(range: &KeyRange) -> bool {
    let ends_within = match &range.end {
        RangeEnd::Single => true,
        RangeEnd::Before(end) => *end <= NAME.1,
        RangeEnd::Unbounded => false,
    };
    range.start >= NAME.0 && ends_within && meets(range)
}
