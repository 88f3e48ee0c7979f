//! The commands of the lab in a binary without the feature `lab`. They take any arguments, and say how to get the lab.

use std::ffi::OsString;

use clap::Args;
use quorate_terminal::CommandError;

/// Not in this build; `cargo build --release` includes it
#[derive(Debug, Args)]
#[command(disable_help_flag = true)]
pub(crate) struct AnyArgs {
    /// Ignored
    #[arg(hide = true, trailing_var_arg = true, allow_hyphen_values = true)]
    _arguments: Vec<OsString>,
}

pub(crate) fn refuse<T>(_: AnyArgs) -> Result<T, CommandError> {
    Err(CommandError::Misuse(
        "this binary was built without `lab`, `simulate`, `explore`, `torture` and `check history`. To get them, run \
         `cargo build --release` in the source folder, and use target/release/quorate"
            .into(),
    ))
}

#[cfg(test)]
mod tests {
    use clap::{Command, FromArgMatches};

    use super::*;

    #[test]
    fn any_arguments_are_answered_with_the_command_that_builds_the_lab() {
        for line in
            ["lab", "lab --help", "lab -h", "lab run paxos --seed=1", "lab --seeds 0..9 -- x"]
        {
            let matches =
                AnyArgs::augment_args(Command::new("lab")).try_get_matches_from(line.split(' '));
            let error = refuse::<()>(AnyArgs::from_arg_matches(&matches.expect(line)).unwrap())
                .unwrap_err();
            assert!(error.to_string().contains("cargo build --release"), "{line}: {error}");
        }
    }
}
