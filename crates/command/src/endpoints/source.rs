//! Tells a variable from its flag, which clap's derived code cannot do.

use clap::parser::ValueSource;
use clap::{ArgMatches, Args, Command, Error, FromArgMatches};

/// The ids of the flags whose variables hold a login.
const LOGIN_FLAGS: [&str; 4] = ["user", "password", "oidc_token_file", "redis_password"];

#[derive(Debug)]
pub(super) struct LoginSource {
    /// Those of these flags that have their values from variables.
    pub(super) variables: Vec<&'static str>,
}

impl Args for LoginSource {
    fn augment_args(command: Command) -> Command {
        command
    }

    fn augment_args_for_update(command: Command) -> Command {
        command
    }
}

impl FromArgMatches for LoginSource {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, Error> {
        let is_variable = |id: &&str| matches.value_source(id) == Some(ValueSource::EnvVariable);
        Ok(LoginSource { variables: LOGIN_FLAGS.into_iter().filter(is_variable).collect() })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}
