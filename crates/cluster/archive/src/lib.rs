//! The archive: a continuous backup in a store of objects. `docs/internals/archive.md` has the design.
//!
//! | file | what it has |
//! |---|---|
//! | `store.rs`, `format.rs` | the store, and the objects in it |
//! | `reader.rs`, `contents.rs`, `verify.rs`, `prune.rs` | finding, reading, checking and deleting restore points, without a cluster |
//! | `source.rs` | the chains of a point, as a restore replays them |
//! | `settings.rs`, `status.rs` | what an operator sets and sees |
//! | `leader.rs`, `roster.rs` | the rounds of root's leader |
//! | `cut.rs`, `tracks.rs` | the positions of a point, and its manifest |
//! | `member.rs`, `upload.rs`, `calls.rs`, `callers.rs` | what each member does for the leader |
//!
//! What must never live here: a rule of one keyspace, or reading a clock, a socket or a file.
//!
//! Open first: `format.rs`, `cut.rs`, `leader.rs`.

mod callers;
pub mod calls;
mod contents;
mod cut;
mod error;
mod format;
mod leader;
mod member;
mod prune;
mod reader;
mod roster;
mod secrets;
mod settings;
mod source;
mod status;
mod store;
#[cfg(test)]
mod tests;
mod tracks;
mod upload;
mod verify;

pub use contents::PointReader;
pub use error::{ArchiveError, ArchiveFuture};
pub use format::{Chain, ChainId, Lacking, Piece, PointHead, RestorePoint};
pub use member::start;
pub use prune::Pruned;
pub use quorate_catalog::archive::{ArchiveOmissions, ArchiveSettings};
pub use reader::Archive;
pub use secrets::withhold;
pub use settings::{
    DEFAULT_INTERVAL_MS, DEFAULT_RETENTION_MS, check_archive, check_settings, set_archive,
    stop_archive,
};
pub use source::{PointSource, ReplayWaits};
pub use status::{ArchiveProgress, ArchiveStatus, archive_status};
pub use store::{ObjectInfo, ObjectStore, Page, StoreError, StoreFuture, StoreOpener};
pub use verify::Verified;

/// The deliberate bugs that can be switched on in this crate.
pub const MUTANTS: &[&str] = &[
    "cuts_without_a_pause",
    "trusts_an_ended_pause",
    "cuts_at_a_deposed_leader",
    "cuts_through_a_split",
    "pauses_all_members_together",
    "waits_for_a_shut_out_member",
    "hides_lacking_shards",
    "names_unwritten_objects",
    "overwrites_manifests",
    "prunes_named_objects",
    "prunes_uploads_in_flight",
];
