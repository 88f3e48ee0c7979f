//! The partitions of Kafka topics, as a data model of `quorate-multiraft`. `docs/internals/kafka-log.md` has the design.
//!
//! | part | what it is |
//! |---|---|
//! | [`Partitions`] | the replicas on one event loop: takes a [`Request`], keeps long polls, proposes retention and compaction |
//! | [`Partition`] | the state machine: offsets, producers, open transactions and leader epochs |
//! | [`Volume`], [`Folders`] | segments and a checkpoint for each replica, over a `Vfs` |
//! | [`Records`], [`Search`] | reads that the caller runs off the event loop |
//!
//! What must never live here: Kafka's requests and their validation (`quorate-kafka-wire`, `quorate-api-kafka`), how replicas are
//! hosted, and reading a clock, a socket or randomness.
//!
//! Open first: `log.rs`, `store.rs`, `partitions.rs`.

mod batch;
mod copies;
mod entry;
mod feeds;
mod followers;
mod log;
mod overdraft;
mod partition;
mod partitions;
mod producers;
mod reads;
mod replica_waits;
mod request;
mod retention;
mod routed;
mod salvage;
mod settings;
mod store;
#[cfg(test)]
mod tests;
mod transactions;
mod waits;

pub use batch::Aborted;
pub use copies::Stretch;
pub use entry::blobs_in;
pub use feeds::{Cursors, Delivery, Source};
pub use partition::{Partition, Query};
pub use partitions::Partitions;
pub use reads::{Records, Search};
pub use request::{Command, Found, KnownProducer, Refusal, Reply, Request, Target};
pub use retention::FarTimestamps;
pub use routed::Routed;
pub use salvage::{EntryRemains, Filler, MendedLog, PartitionReplay};
pub use store::{
    CompactionTrouble, Folders, LogExport, LogImport, Measure, Position, Spawn, Volume,
};

/// The names of the deliberate bugs.
pub const MUTANTS: &[&str] = &[
    "checkpoints_before_syncing_segments",
    "releases_the_log_early",
    "replays_without_cutting",
    "trims_without_the_log",
    "exports_without_producers",
    "accepts_any_first_sequence",
    "fences_producers_only_before_proposing",
    "refuses_after_proposing",
    "fetches_from_the_next_batch",
    "reads_without_an_index",
    "follower_serves_its_whole_log",
    "follower_judges_the_range",
    "forgets_a_pending_compaction",
    "keeps_its_prefix_after_a_missed_compaction",
    "takes_a_step_for_the_whole_pass",
    "builds_on_a_damaged_state",
    "transfer_restarts_from_zero",
    "ignores_the_last_stable_offset",
    "omits_aborted_ranges_of_later_segments",
    "old_marker_ends_the_next_transaction",
    "appends_after_the_marker",
    "exports_without_open_transactions",
    "aborted_record_wins",
];
