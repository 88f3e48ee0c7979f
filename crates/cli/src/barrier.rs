//! `quorate barrier`: processes start a command together, and end together.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;
use std::process::ExitCode;

use clap::Args;
use quorate_client::Session;
use quorate_terminal::Stop;

use crate::error::CliError;
use crate::hold::{self, HoldArgs};

/// Wait until so many processes have arrived
#[derive(Debug, Args)]
#[command(after_help = "\
Waits until COUNT processes are at the barrier, runs the command, if there is one, and waits until the commands of all have \
ended. A process that has died counts as present until its lease ends, and then as gone. The name can be used again.\n\
Ends with the command's status, or with 1 if the barrier is full, is in use with another COUNT, or the lease was lost. The \
command gets the same signals as under `quorate lock`.\n\n\
Examples:\n  quorate barrier start 3\n  quorate barrier load-test 10 -- ./send-load.sh")]
pub(crate) struct BarrierArgs {
    /// The name of the barrier
    name: OsString,

    /// How many processes take part
    #[arg(value_parser = clap::value_parser!(u32).range(1..=10_000))]
    count: u32,

    #[command(flatten)]
    hold: HoldArgs,
}

/// `quorate barrier`
pub(crate) fn run(args: BarrierArgs) -> Result<ExitCode, CliError> {
    args.hold.ask(async |client| {
        let mut stop = Stop::listen()?;
        let session = args.hold.session(client).await?;
        let ended = take_part(&args, &session, &mut stop).await;
        hold::close(&session).await;
        ended
    })
}

async fn take_part(
    args: &BarrierArgs,
    session: &Session,
    stop: &mut Stop,
) -> Result<ExitCode, CliError> {
    let entered = tokio::select! {
        entered = session.enter(args.name.as_bytes(), args.count) => entered?,
        signal = stop.asked() => return Ok(hold::interrupted_by(signal)),
    };
    let mut code = ExitCode::SUCCESS;
    if args.hold.has_command() {
        let ended = args.hold.run(session, stop, None).await?;
        // A process that was told to stop does not wait for the others.
        if ended.was_stopped {
            return Ok(ended.code);
        }
        code = ended.code;
    }
    tokio::select! {
        left = entered.leave() => Ok(left.map(|()| code)?),
        signal = stop.asked() => Ok(hold::interrupted_by(signal)),
    }
}
