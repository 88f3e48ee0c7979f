//! The flags with which a command logs in to the Redis API.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use quorate_client::{Credentials, Dialer, Endpoint, RedisClient, RedisOptions};
use quorate_command::endpoints::{self, TlsChoice, credentials};
use quorate_command::error::CliError;
use quorate_command::token;

/// The login and the TLS of every command that calls the Redis API.
#[derive(Debug, Args)]
#[command(next_help_heading = "The cluster")]
pub(crate) struct LoginArgs {
    /// The user, if authentication is on; without a password, the command asks for it
    #[arg(long, value_name = "NAME[:PASSWORD]", env = "QUORATE_USER", hide_env_values = true)]
    user: Option<String>,

    /// Log in with the OpenID token in this file, unless there is a --user
    #[arg(long, value_name = "FILE", env = "QUORATE_OIDC_TOKEN_FILE")]
    #[arg(hide_env_values = true)]
    oidc_token_file: Option<PathBuf>,

    /// The password of --user
    #[arg(long, env = "QUORATE_PASSWORD", hide_env_values = true)]
    password: Option<String>,

    /// A file with that password, which then does not show in `ps`
    #[arg(long, value_name = "FILE", value_parser = quorate_command::password::from_file)]
    password_file: Option<String>,

    /// Use TLS, and trust the authorities of this machine
    #[arg(long)]
    tls: bool,

    /// Use TLS, and trust the authorities in this file
    #[arg(long, value_name = "FILE", env = "QUORATE_CACERT", hide_env_values = true)]
    cacert: Option<PathBuf>,

    /// Use TLS, and show this certificate
    #[arg(long, value_name = "FILE", env = "QUORATE_CERT", hide_env_values = true)]
    cert: Option<PathBuf>,

    /// The key of --cert
    #[arg(long, value_name = "FILE", env = "QUORATE_KEY", hide_env_values = true)]
    key: Option<PathBuf>,
}

impl LoginArgs {
    /// A client of these Redis ports, which waits for each node for so many seconds. Nothing is connected yet.
    pub(crate) fn client(self, ports: &[String], timeout: f64) -> Result<RedisClient, CliError> {
        let mut endpoints = endpoints::parse(ports)?;
        let (user, dialer) = self.resolve(endpoints.iter().any(Endpoint::is_https))?;
        if let Some(dialer) = &dialer {
            endpoints = endpoints.into_iter().map(|one| one.with_tls(dialer)).collect();
        }
        let mut options = RedisOptions::default();
        options.user = user;
        options.timeouts.timeout = Duration::from_secs_f64(timeout);
        Ok(RedisClient::new(&endpoints, options)?)
    }

    /// The user and the TLS client, if they are used. Asks for the password if no flag has it.
    pub(crate) fn resolve(
        self,
        is_https: bool,
    ) -> Result<(Option<Credentials>, Option<Dialer>), CliError> {
        let LoginArgs { user, oidc_token_file, password, password_file, tls, cacert, cert, key } =
            self;
        let advice = "give the password with --user NAME:PASSWORD or QUORATE_PASSWORD";
        let user = user.map(|user| credentials(user, || password_file.or(password), advice));
        let user = user.or_else(|| oidc_token_file.as_deref().map(token::read)).transpose()?;
        let files =
            TlsChoice { cacert, cert, key, trusts_anyone: false, is_plain: true, flags: "--" };
        Ok((user, files.dialer(tls || is_https, &[])?))
    }
}
