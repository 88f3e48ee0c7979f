//! Decides which cluster a command line means, and fills in the flags of its context.
//!
//! The first of these names the cluster: `--context`, a flag with addresses, `QUORATE_CONTEXT`, a variable with addresses, the
//! current context. So the login of a context never goes to other addresses, unless both are on the command line.

use clap::builder::Resettable;
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Command};
use quorate_command::api_ports::PORTS_FLAG;

use super::file::{Contexts, values};
use crate::endpoints::{ADDRESS_VARIABLES, variable};
use crate::error::CliError;
use crate::{complain, is_etcdctl};

/// Flags that count for nothing in a context if the command has one of the flags with these ids.
const REPLACED: [(&str, &[&str]); 5] = [
    ("user", &["oidc_token_file", "cert"]),
    ("password-file", &["user", "password"]),
    ("oidc-token-file", &["cert"]),
    ("redis-password-file", &["redis_user", "redis_password"]),
    ("timeout", &["command_timeout"]),
];

/// The flags whose variables may be meant for another cluster than that of a named context.
const OF_ONE_CLUSTER: [&str; 8] = [
    "endpoints",
    "user",
    "oidc-token-file",
    "cacert",
    "cert",
    "key",
    "insecure-skip-tls-verify",
    "insecure-transport",
];

/// The flags whose variables hold a password, which may be meant for another cluster too.
const PASSWORDS: [&str; 2] = ["password", "redis-password"];

/// The changes with which a command line must be parsed again.
#[derive(Default)]
pub(crate) struct ClusterChoice {
    /// Flags with their new defaults. Clap keeps those for as long as the program runs.
    defaults: Vec<(&'static str, &'static str)>,
    ignores_variables: bool,
    ignores_passwords: bool,
}

impl ClusterChoice {
    /// None if the first parse stands.
    pub(crate) fn of(matches: &ArgMatches, command: &Command) -> Result<Option<Self>, CliError> {
        let top = matches.subcommand_name();
        if top == Some("up")
            && let Some(name) = Contexts::read().ok().and_then(|it| it.current)
        {
            complain(&format!(
                "other commands go to the context {name}, and not to this cluster; see `quorate context unset`"
            ));
        }
        let (mut leaf, mut command, mut calls_cluster) = (matches, command, false);
        while let Some((name, inner)) = leaf.subcommand()
            && let Some(subcommand) = command.find_subcommand(name)
        {
            (leaf, command) = (inner, subcommand);
            calls_cluster |= takes_context(command);
        }
        if !calls_cluster {
            return Ok(None);
        }
        let source =
            |id: &str| leaf.ids().find(|it| it.as_str() == id).and_then(|_| leaf.value_source(id));
        let is_typed = |id: &str| source(id) == Some(ValueSource::CommandLine);
        let is_inherited = |id: &str| source(id) == Some(ValueSource::EnvVariable);
        let named = leaf.get_one::<String>("context");
        let is_off = named.is_some_and(String::is_empty);
        // Passwords in variables belong to `QUORATE_CONTEXT` if no other variable names a user or a cluster.
        let context_of_passwords = variable("QUORATE_CONTEXT").filter(|_| {
            ADDRESS_VARIABLES.iter().chain(&["QUORATE_USER"]).all(|it| variable(it).is_none())
        });
        if (is_typed("endpoints") || is_typed(PORTS_FLAG)) && (is_off || !is_typed("context")) {
            return Ok((is_inherited(PORTS_FLAG) || (is_inherited("context") && !is_off)).then(
                || ClusterChoice {
                    ignores_passwords: !is_off && context_of_passwords.is_some(),
                    ..Self::default()
                },
            ));
        }
        let has_addresses = is_inherited("endpoints")
            || is_inherited(PORTS_FLAG)
            || variable("ETCDCTL_ENDPOINTS").is_some();
        // `bench` overwrites keys, so its cluster must be named.
        if is_off || (named.is_none() && (has_addresses || is_etcdctl() || top == Some("bench"))) {
            return Ok(None);
        }
        let contexts = Contexts::read()?;
        let Some(name) = named.or(contexts.current.as_ref()) else { return Ok(None) };
        let is_given = |id: &&str| is_typed(id) || (named.is_none() && is_inherited(id));
        let mut defaults = Vec::new();
        for (flag, value) in values(contexts.get(name)?).chain([("context", name.as_str())]) {
            if !REPLACED.iter().any(|(replaced, by)| *replaced == flag && by.iter().any(is_given)) {
                defaults.push((flag, &*value.to_owned().leak()));
            }
        }
        let ignores_passwords =
            named.is_some_and(|name| context_of_passwords.is_none_or(|it| it != name.as_str()));
        Ok(Some(ClusterChoice { defaults, ignores_variables: named.is_some(), ignores_passwords }))
    }

    /// Changes the flags of a command and its subcommands.
    pub(crate) fn apply(&self, mut command: Command) -> Command {
        if takes_context(&command) {
            command = command.mut_args(|arg| self.apply_to_flag(arg));
        }
        command.mut_subcommands(|subcommand| self.apply(subcommand))
    }

    fn apply_to_flag(&self, mut arg: Arg) -> Arg {
        let flag = arg.get_long().unwrap_or_default();
        let default = self.defaults.iter().find(|it| it.0 == flag).map(|it| it.1);
        if flag == "context"
            || arg.get_id() == PORTS_FLAG
            || (self.ignores_variables && OF_ONE_CLUSTER.contains(&flag))
            || (self.ignores_passwords && PASSWORDS.contains(&flag))
        {
            arg = arg.env(Resettable::Reset);
        }
        match default {
            Some(value) => arg.default_value(value),
            None => arg,
        }
    }
}

fn takes_context(command: &Command) -> bool {
    ["context", "endpoints"]
        .into_iter()
        .all(|id| command.get_arguments().any(|arg| arg.get_id() == id))
}
