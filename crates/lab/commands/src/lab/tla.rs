//! `quorate lab tla`: a simulated run of Raft, for the specification in `spec/`.

use clap::Args;
use quorate_terminal::{CommandError, print};
use quorate_tla::MUTANTS;

/// Simulate Raft, and print the run as a TLA+ module that spec/RaftTrace.tla validates
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  quorate lab tla --seed 7 >spec/RaftRun.tla\n  \
tla spec/RaftTrace.tla --max-depth 100000")]
pub(super) struct TlaArgs {
    /// Chooses the nodes, the requests and the faults
    #[arg(long, default_value_t = 0)]
    seed: u64,

    /// Run Raft with this deliberate bug
    #[arg(long, value_name = "NAME", value_parser = mutant)]
    mutant: Option<&'static str>,
}

pub(super) fn run(args: &TlaArgs) -> Result<(), CommandError> {
    print(&quorate_tla::export(args.seed, args.mutant).map_err(CommandError::NotDone)?)
}

fn mutant(name: &str) -> Result<&'static str, String> {
    let found = MUTANTS.iter().copied().find(|it| *it == name);
    found.ok_or_else(|| format!("Raft has no such mutant; there are {}", MUTANTS.join(", ")))
}
