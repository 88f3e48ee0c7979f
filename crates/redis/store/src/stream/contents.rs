//! A whole stream as plain data, to copy, export and import it.

use bytes::Bytes;

use super::Id;
use crate::command::UnixMillis;

/// All that a stream holds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Contents {
    /// The entries, with rising ids.
    pub entries: Vec<Entry>,
    /// A new entry must have a higher id. No entry has one.
    pub last_id: Id,
    /// The highest id that was deleted by name. Trimming does not count. An event log has its mark here.
    pub max_deleted_id: Id,
    /// How many entries were ever added.
    pub entries_added: u64,
    /// The consumer groups. An export has them in the order of their names.
    pub groups: Vec<Group>,
}

/// An entry of a stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// Its id.
    pub id: Id,
    /// Names and values, in the order in which they were given. A name may occur twice.
    pub fields: Vec<(Bytes, Bytes)>,
}

/// A consumer group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group {
    /// Its name.
    pub name: Bytes,
    /// Entries with higher ids are new to the group.
    pub last_delivered_id: Id,
    /// How many entries were added up to that id, if that is known.
    pub entries_read: Option<u64>,
    /// Its consumers. An export has them in the order of their names.
    pub consumers: Vec<Consumer>,
}

/// A consumer of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Consumer {
    /// Its name.
    pub name: Bytes,
    /// When it last tried to read or to claim.
    pub seen_at: UnixMillis,
    /// When it last got an entry to acknowledge, if ever.
    pub active_at: Option<UnixMillis>,
    /// What it has not acknowledged. An id is pending at one consumer of a group at most.
    pub pending: Vec<Delivery>,
}

/// An entry that was delivered and not acknowledged. The entry itself may have been deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Delivery {
    /// The id of the entry.
    pub id: Id,
    /// When it was last delivered.
    pub delivered_at: UnixMillis,
    /// How often it was delivered.
    pub deliveries: u64,
}
