//! The numbers of the data models, and the properties that their host needs to know.

/// The name of the only keyspace of the kind [`Kind::SLOTS`].
pub const SLOT_KEYSPACE: &str = "redis";
/// The name of the only keyspace of the kind [`Kind::RANGES`].
pub const RANGE_KEYSPACE: &str = "etcd";

/// Names a data model, in the directory and in messages. A number is never used again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Kind(pub u8);

impl Kind {
    /// The kind of the keyspace that is divided by hash slots.
    pub const SLOTS: Kind = Kind(0);
    /// The kind of topics.
    pub const TOPIC: Kind = Kind(1);
    /// The kind of the keyspace of the coordinators of consumer groups and transactions.
    pub const COORDINATORS: Kind = Kind(2);
    /// The kind of the guest machine, for its timer and its states in a backup. It has no shards.
    pub const GUEST: Kind = Kind(24);
    /// The kind of the keyspace that is divided by ranges of keys.
    pub const RANGES: Kind = Kind(128);

    /// Whether the cluster creates the keyspace for itself, and chooses its replica count.
    pub fn is_internal(self) -> bool {
        self == Kind::COORDINATORS
    }

    /// Whether clients see the terms of the shards, as epochs that must never go back.
    pub fn has_leader_epochs(self) -> bool {
        self == Kind::TOPIC
    }

    /// Whether a client can drop a keyspace, and so many shards at a time.
    pub fn is_dropped_by_clients(self) -> bool {
        self == Kind::TOPIC
    }
}
