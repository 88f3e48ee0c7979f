//! `quorate agent`: the agent of one host, in the foreground.

use clap::{Args, Command};
use quorate_host::AgentFlags;

use crate::error::CliError;
use crate::serve::logging::LogArgs;

/// Represent this host in the service registry, as a Consul agent does
///
/// The agent serves Consul's API and DNS to this host's programs, and runs their checks. If it falls silent, the host's services
/// turn critical and its sessions end. SIGHUP reads the files again. See docs/services/agent.md.
#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  quorate agent --endpoints 10.0.0.1:2379,10.0.0.2:2379 --config-dir /etc/consul.d"
)]
pub(crate) struct AgentArgs {
    #[command(flatten)]
    flags: AgentFlags,

    #[command(flatten)]
    log: LogArgs,
}

/// The command line with no other command. Describing them all loads pages of the whole binary, which an agent would keep.
pub(crate) fn alone() -> Command {
    let agent = AgentArgs::augment_args(Command::new("agent"));
    Command::new("quorate").args_override_self(true).subcommand(agent)
}

pub(crate) fn run(args: AgentArgs) -> Result<(), CliError> {
    args.log.start()?;
    // A burst of watches must not keep its memory on an application's host.
    quorate_allocator::return_freed_memory(
        quorate_host::MEMORY_BYTES,
        quorate_frontend::process_stats::resident_bytes,
    );
    quorate_host::run(args.flags)
}
