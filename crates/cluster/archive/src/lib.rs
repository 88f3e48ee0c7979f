//! The archive: a continuous backup in a store of objects. `docs/internals/archive.md` has the design.
//!
//! | file | what it has |
//! |---|---|
//! | `store.rs`, `format.rs`, `compression.rs` | the store, and the objects in it |
//! | `search.rs`, `reader.rs`, `contents.rs` | finding and reading restore points, without a cluster |
//! | `listing.rs`, `verify.rs` | checking them |
//! | `prune.rs`, `copies.rs` | deleting them, thinning them out, and keeping one for good |
//! | `source.rs` | the chains of a point, as a restore replays them |
//! | `hashes.rs`, `drill.rs` | the hashes of live states, and their comparison with a replay |
//! | `transfers.rs`, `offers.rs`, `downloads.rs` | transfers that run in parallel, wait and resume |
//! | `settings.rs`, `status.rs` | what an operator sets and sees |
//! | `leader.rs`, `roster.rs` | the rounds of root's leader |
//! | `cut.rs`, `tracks.rs` | the positions of a point, and its manifest |
//! | `records.rs`, `chain_hash.rs`, `timelines.rs` | whether an archive has this cluster's history, and the archive of another history |
//! | `tail.rs`, `standbys.rs`, `promotion.rs` | how a standby follows an archive, reports, and is promoted |
//! | `inventory.rs` | whether the store has all objects of a point |
//! | `member.rs`, `upload.rs`, `calls.rs`, `callers.rs` | what each member does for the leader |
//!
//! What must never live here: a rule of one keyspace, or reading a clock, a socket or a file.
//!
//! Open first: `format.rs`, `cut.rs`, `leader.rs`.

mod callers;
pub mod calls;
mod chain_hash;
mod compression;
mod contents;
mod copies;
mod cut;
mod downloads;
mod drill;
mod error;
mod format;
mod hashes;
mod inventory;
mod leader;
mod listing;
mod member;
mod offers;
mod promotion;
mod prune;
mod reader;
mod records;
mod roster;
mod search;
mod secrets;
mod settings;
mod source;
mod standbys;
mod status;
mod store;
mod succession;
mod tail;
#[cfg(test)]
mod tests;
mod timelines;
mod tracks;
mod transfers;
mod upload;
mod verify;

pub use contents::PointReader;
pub use downloads::keeping_downloads;
pub use drill::KeyspaceComparison;
pub use error::{ArchiveError, ArchiveFuture};
pub use format::{Chain, ChainId, Lacking, Piece, PointHead, RestorePoint};
pub use hashes::StateHash;
pub use listing::{BrokenPoints, Listing, Period};
pub use member::start;
pub use promotion::Promotion;
pub use prune::Pruned;
pub use quorate_age::Identity;
pub use quorate_catalog::archive::{ArchiveOmissions, ArchiveSettings, Thinning, WriteFence};
pub use reader::Archive;
pub use secrets::withhold;
pub use settings::{
    DEFAULT_INTERVAL_MS, DEFAULT_RETENTION_MS, STANDBY_NAME_BYTES_MAX, begin_switch,
    begin_timeline, check_archive, check_settings, name_successor, release_fence, request_bases,
    set_archive, stop_archive,
};
pub use source::{PointSource, ReplayWaits};
pub use standbys::{OwnReport, StandbyReport, Standbys};
pub use status::{ArchiveProgress, ArchiveStatus, archive_status, check_newest_point};
pub use store::{ObjectInfo, ObjectStore, Page, StoreError, StoreFuture, StoreOpener};
pub use succession::{Succession, SuccessorMember, await_succession};
pub use tail::{ArchiveTail, NextPoint, StandbyRecord, StandbyStep};
pub use timelines::{Timelines, claim_timeline};
pub use transfers::limit_transfers;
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
    "trusts_any_newest_point",
    "forgets_unwritten_points",
    "continues_chains_by_index",
    "ignores_lost_objects",
    "prunes_the_data_of_copies",
    "prunes_by_the_clock",
    "never_dates_back",
    "merges_a_piece_too_many",
    "writes_behind_the_end",
    "seals_for_any_member",
];
