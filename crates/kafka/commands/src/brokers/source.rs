//! The flags that name another cluster, which may be any Kafka.

use clap::Args;
use quorate_command::endpoints::{SourceTlsArgs, credentials, typed_password};
use quorate_command::error::CliError;
use quorate_kafka_client::{BrokerError, BrokerOptions, host_of};
use quorate_quoting::printable;

use super::{Brokers, Mechanism};

#[derive(Debug, Args)]
pub(crate) struct SourceArgs {
    /// Brokers of the source; any one that answers will do
    #[arg(value_name = "HOST:PORT,…", value_delimiter = ',', num_args = 1, required = true)]
    #[arg(action = clap::ArgAction::Set)]
    source: Vec<String>,

    /// The user at the source; without a password, the command asks for it
    #[arg(long, value_name = "NAME[:PASSWORD]", help_heading = "The source")]
    source_user: Option<String>,

    /// The password of --source-user
    #[arg(long, env = "QUORATE_SOURCE_PASSWORD", hide_env_values = true)]
    #[arg(value_name = "PASSWORD", help_heading = "The source")]
    source_password: Option<String>,

    /// A file with that password, which then does not show in `ps`
    #[arg(long, value_name = "FILE", value_parser = quorate_command::password::from_file)]
    #[arg(help_heading = "The source")]
    source_password_file: Option<String>,

    /// How --source-user logs in. `plain` sends the password as it is
    #[arg(long, value_name = "NAME", help_heading = "The source")]
    #[arg(default_value = "scram-sha-256", ignore_case = true)]
    source_mechanism: Mechanism,

    #[command(flatten)]
    tls: SourceTlsArgs,
}

impl SourceArgs {
    /// Connects to the first broker that answers.
    pub(crate) async fn connect(self) -> Result<Brokers, CliError> {
        if let Some(bad) = self.source.iter().find(|seed| host_of(seed).is_none()) {
            return Err(CliError::Misuse(format!(
                "the source {}: write HOST:PORT",
                printable(bad)
            )));
        }
        let advice =
            "give the password with --source-user NAME:PASSWORD or QUORATE_SOURCE_PASSWORD";
        let password = self.source_password_file.or(self.source_password);
        let typed = typed_password(password.as_deref(), "QUORATE_SOURCE_PASSWORD");
        let user =
            self.source_user.map(|user| credentials(user, typed, || password.clone(), advice));
        let login = user.transpose()?.map(|user| self.source_mechanism.login(user));
        let dialer = self.tls.dialer()?;
        let options = BrokerOptions { dialer, login, is_source: true };
        Brokers { seeds: self.source, options, ..Brokers::default() }.discover().await
    }
}

pub(super) fn explain(broker: &str, failure: BrokerError) -> CliError {
    CliError::NotDone(match failure {
        BrokerError::Refused(why) => format!("the source {broker}: {}", printable(&why)),
        BrokerError::Unreachable(error) => {
            format!("cannot connect to the source {broker}: {error}")
        }
        BrokerError::Handshake(error) => format!(
            "no TLS connection to the source {broker}: {error}\n\
             --source-cacert names the authorities that are trusted. Leave it out if the port has no TLS."
        ),
        BrokerError::Broken(error) => format!(
            "the source {broker} did not answer: {error}\n\
             If it needs a login or TLS, give --source-user or --source-cacert."
        ),
    })
}
