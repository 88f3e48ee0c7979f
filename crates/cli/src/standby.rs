//! `quorate standby`: a second cluster that follows an archive, and takes the first one's place.
//!
//! The commands reach a standby through the archive, so they need the store's credentials and no login.

mod fence;
mod promote;
mod status;
mod survey;
mod switch;

use clap::{Args, Subcommand};

use crate::error::CliError;
pub(crate) use fence::{as_json as fence_as_json, line as fence_line};
pub(crate) use status::{lines as member_lines, state_as_json};

/// Show and promote a standby: a second cluster that follows this one's archive
///
/// The nodes of a standby start with `quorate serve --standby-of URL`.
#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  quorate standby status s3://backups/shop\n  quorate standby promote s3://backups/shop --yes"
)]
pub(crate) struct StandbyArgs {
    #[command(subcommand)]
    command: StandbyCommand,
}

#[derive(Debug, Subcommand)]
enum StandbyCommand {
    Status(Box<status::StatusArgs>),
    Promote(Box<promote::PromoteArgs>),
    Switch(Box<switch::SwitchArgs>),
    Release(Box<fence::ReleaseArgs>),
    Rejoin(Box<fence::RejoinArgs>),
}

/// `quorate standby`
pub(crate) fn run(args: StandbyArgs) -> Result<(), CliError> {
    match args.command {
        StandbyCommand::Status(args) => status::run(&args),
        StandbyCommand::Promote(args) => promote::run(&args),
        StandbyCommand::Switch(args) => switch::run(&args),
        StandbyCommand::Release(args) => fence::release(&args),
        StandbyCommand::Rejoin(args) => fence::rejoin(&args),
    }
}
