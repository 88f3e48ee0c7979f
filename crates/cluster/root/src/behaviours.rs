//! The changes that would break the users of a cluster from an earlier release, and that its operator adopts.
//!
//! A cluster from [`EARLIER_UPTO`] or below keeps [`EARLIER`], and one from a higher level keeps [`RECENT`].
//! From [`LEVEL`] on, root's store has the kept set. Below that level each node knows the set from its own disk, and the leader
//! puts it into the entry that raises the level.
//! [`BEHAVIOUR_CHANGES`](crate::levels::BEHAVIOUR_CHANGES) has the names.

pub use quorate_kv::behaviours::{Behaviours, LEVEL};
use quorate_kv::request::Level;

/// A broker ignores the environment variables that other brokers read.
pub const IGNORES_VARIABLES: Behaviours = Behaviours(1);
/// A certificate logs in only the clients of the HTTP port.
pub const IGNORES_CERTIFICATES: Behaviours = Behaviours(1 << 1);
/// A flush at the Redis cluster port empties only the shards that its node leads.
pub const FLUSHES_OWN_SHARDS: Behaviours = Behaviours(1 << 2);
/// The keyspaces' own ports at `0.0.0.0` take only IPv4.
pub const ONLY_IPV4: Behaviours = Behaviours(1 << 3);
/// A node ignores the settings of other servers that the releases below [`LEVEL`] ignored.
pub const IGNORES_SETTINGS: Behaviours = Behaviours(1 << 4);
/// The balancer counts replicas and bytes, and looks neither at the load nor at the sizes of disks.
pub const IGNORES_LOAD: Behaviours = Behaviours(1 << 5);
/// A node trusts an authority also after the authority's own certificate has expired.
pub const TRUSTS_EXPIRED: Behaviours = Behaviours(1 << 6);

/// All earlier behaviours.
pub const EARLIER: Behaviours = Behaviours((1 << 7) - 1);

/// The behaviours that all releases below [`LEVEL`] have.
pub const RECENT: Behaviours = Behaviours(IGNORES_SETTINGS.0 | IGNORES_LOAD.0 | TRUSTS_EXPIRED.0);

/// The highest level of a release that has all those behaviours.
pub const EARLIER_UPTO: Level = Level(14);

/// A change that an operator adopts.
#[derive(Clone, Copy, Debug)]
pub struct BehaviourChange {
    /// Its name in commands.
    pub name: &'static str,
    /// The new behaviour, in one sentence.
    pub summary: &'static str,
    /// The earlier behaviour that it ends.
    pub ends: Behaviours,
    /// Whether a node applies it only when it starts.
    pub needs_restart: bool,
}

/// The behaviours that a cluster keeps, if an earlier version has left it at this level.
pub fn kept_at(level: Level) -> Behaviours {
    match level {
        _ if level <= EARLIER_UPTO => EARLIER,
        _ if level < LEVEL => RECENT,
        _ => Behaviours::NONE,
    }
}

/// Whether this level shows that the cluster keeps only [`RECENT`], whatever a node's disk says. Only a cluster with a
/// member of a release that has ended the others comes to such a level, and that release does not update the copy on the disk.
pub fn are_ended_by(level: Level) -> bool {
    EARLIER_UPTO < level && level < LEVEL
}
