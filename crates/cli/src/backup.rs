//! `quorate backup`: the continuous backup.
//!
//! `list`, `verify`, `prune` and `restore` work after the cluster is lost. `restore-part` writes to a cluster.

mod consul_keys;
mod drill;
mod etcd_keys;
mod keep;
mod part;
pub(crate) mod point;
mod restore;
pub(crate) mod settings;
pub(crate) mod status;
mod store;
pub(crate) mod time_hold;
mod timeline;
pub(crate) mod waiting;

use std::path::PathBuf;

use clap::{Args, Subcommand};

use crate::encryption;
use crate::endpoints::EndpointArgs;
use crate::error::CliError;

/// Back the cluster up continuously to a bucket or a folder, and restore it to a point in time
#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  quorate backup set s3://backups/shop --retention 14d\n  quorate backup status"
)]
pub(crate) struct BackupArgs {
    #[command(subcommand)]
    command: BackupCommand,
}

#[derive(Debug, Subcommand)]
enum BackupCommand {
    Set(Box<settings::SetArgs>),
    /// Stop archiving and pruning; the archive stays as it is
    #[command(after_help = "Example:\n  quorate backup stop")]
    Stop(Box<EndpointArgs>),
    Status(Box<status::StatusArgs>),
    /// Go on in a new timeline of the archive, after the disks went back to an earlier state
    ///
    /// All shards are uploaded whole. The earlier timelines stay restorable with --timeline, and are no longer pruned. On a
    /// copy of a cluster that is still running, use `quorate backup stop` instead.
    #[command(after_help = "Example:\n  quorate backup new-timeline")]
    NewTimeline(Box<settings::ActionArgs>),
    /// Upload all shards whole, so that later restore points need no object that the store has now
    #[command(after_help = "Example:\n  quorate backup rebase")]
    Rebase(Box<settings::ActionArgs>),
    List(Box<store::ListArgs>),
    Restore(Box<restore::RestoreArgs>),
    RestorePart(Box<part::PartArgs>),
    ReleaseTime(Box<time_hold::ReleaseArgs>),
    Verify(Box<store::VerifyArgs>),
    Drill(Box<drill::DrillArgs>),
    Prune(Box<store::PruneArgs>),
    Keep(Box<keep::KeepArgs>),
    /// Write a new private key to a file, and print its public key
    #[command(after_help = "Example:\n  quorate backup keygen backup.key > backup.pub")]
    Keygen {
        /// The file, which must not exist
        file: PathBuf,
    },
}

/// `quorate backup`
pub(crate) fn run(args: BackupArgs) -> Result<(), CliError> {
    match args.command {
        BackupCommand::Set(args) => settings::set(&args),
        BackupCommand::Stop(endpoints) => settings::stop(&endpoints),
        BackupCommand::Status(args) => status::run(&args),
        BackupCommand::NewTimeline(args) => settings::new_timeline(&args),
        BackupCommand::Rebase(args) => settings::rebase(&args),
        BackupCommand::List(args) => store::list(&args),
        BackupCommand::Restore(args) => restore::run(&args),
        BackupCommand::RestorePart(args) => part::run(*args),
        BackupCommand::ReleaseTime(args) => time_hold::release(&args),
        BackupCommand::Verify(args) => store::verify(&args),
        BackupCommand::Drill(args) => drill::run(&args),
        BackupCommand::Prune(args) => store::prune(&args),
        BackupCommand::Keep(args) => keep::run(&args),
        BackupCommand::Keygen { file } => encryption::generate_key(&file),
    }
}

/// A time in UTC, as the flags take it. Without its milliseconds, the end of a point would select the point before.
pub(crate) fn utc(unix_ms: u64) -> String {
    let time = jiff::Timestamp::from_millisecond(unix_ms.cast_signed());
    time.map_or_else(|_| unix_ms.to_string(), |it| format!("{it:.3}"))
}

/// Parses a time of more than 0, and returns milliseconds.
fn positive_ms(text: &str) -> Result<u64, String> {
    let time = quorate_terminal::units::positive_time(text)?;
    Ok(u64::try_from(time.as_millis()).unwrap_or(u64::MAX).max(1))
}
