//! The coordinator of Kafka's consumer groups and transactions, as a data model of `quorate-multiraft`.
//!
//! The keyspace has 16 shards, and a hash of a group's id chooses one. Members, generations, assignments and offsets
//! are all in the log, also during a rebalance. The leader keeps only timers in memory, and a timeout is an entry too. So a
//! new leader restarts the timers, and members notice nothing.
//!
//! | part | what it is |
//! |---|---|
//! | [`Command`], [`Reply`] | what a shard is asked, and what it answers |
//! | [`Coordinators`] | the replicas of one event loop, and the requests to them |
//! | [`GroupState`] | the state of one replica |
//! | [`consumers`] | the consumer protocol, in which the coordinator assigns |
//! | [`transactions`] | transactional ids, and the offsets of open transactions |
//! | [`journal`] | the changes of offsets and groups, for lag monitors |
//! | [`limits`] | how large groups and transactions may be |
//!
//! What must never live here: Kafka's requests, the catalog of topics, or reading a clock, a socket, a file or randomness.
//!
//! Open first: `command.rs`, `rebalance.rs`, `coordinators.rs`. `docs/internals/kafka-groups.md` has the design.

mod admission;
mod command;
pub mod consumers;
mod coordinators;
mod entry;
mod group;
pub mod journal;
pub mod limits;
mod machine;
mod offsets;
mod progress;
mod rebalance;
mod reply;
mod settings;
mod store;
#[cfg(test)]
mod tests;
mod timers;
pub mod transactions;

pub use command::{
    Assignment, Command, Commit, DeleteOffsets, Fetch, Identity, Join, Leave, Membership, Offset,
    Partition, Protocol, Request, Sync,
};
pub use coordinators::{Coordinators, GroupShard, Options};
pub use group::Phase;
pub use machine::{Client, GroupState};
pub use progress::GroupProgress;
pub use reply::{
    Assigned, Description, Joined, Listing, MemberDescription, Offsets, Outcomes, Refusal, Reply,
    Summary,
};

/// The names of the deliberate bugs.
pub const MUTANTS: &[&str] = &[
    "fences_only_before_proposing",
    "fetches_offsets_without_read_index",
    "new_coordinator_expires_members",
    "new_coordinator_starts_no_timers",
    "keeps_assignments_only_in_memory",
    "takes_assignments_of_old_generation",
    "assigns_during_revocation",
    "releases_without_acknowledgement",
    "upgrade_forgets_classic_assignments",
    "ignores_pending_offsets",
    "stages_after_the_verdict",
    "late_end_ends_the_next_transaction",
    "new_coordinator_forgets_markers",
];

/// The shard that has a group or a transactional id.
pub fn shard_of(group: &str) -> u32 {
    crc32c::crc32c(group.as_bytes()) % quorate_kafka_catalog::COORDINATORS
}
