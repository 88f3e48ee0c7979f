//! The nodes that a command speaks to.

mod login;
mod source;

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgAction, Args};
use quorate_client::{Client, ClientError, Credentials, Endpoint, Options};
pub use quorate_terminal::units::{positive_seconds, positive_time as time};
use quorate_tls::{Allowed, Authorities, Caller, Dialer, PairFiles, Versions};

use crate::addresses::is_local;
use crate::error::CliError;
use crate::{complain, diagnosis, is_etcdctl, numbers, password, wait_for};
pub use login::{ADDRESS_VARIABLES, OWN_PASSWORD};
use source::LoginSource;

/// The client ports of `quorate up` with its defaults.
pub const UP_ENDPOINTS: &str =
    "127.0.0.1:2379,127.0.0.1:2389,127.0.0.1:2399,127.0.0.1:2409,127.0.0.1:2419";

/// Where etcdctl expects a node.
const ETCDCTL_ENDPOINT: &str = "127.0.0.1:2379";

/// Flags of every command that asks a node. etcdctl's variables count if neither the flag nor its `QUORATE_` variable is set.
#[derive(Debug, Args)]
pub struct EndpointArgs {
    // Clap takes a value out of the matches when it fills its field, so this field comes first.
    #[command(flatten)]
    source: LoginSource,

    /// Nodes to ask, HOST:PORT,… [default: 127.0.0.1:2379,2389,…,2419, as `quorate up` has them]
    #[arg(long, value_name = "LIST", value_delimiter = ',', env = "QUORATE_ENDPOINTS")]
    #[arg(hide_env_values = true, help_heading = HEADING)]
    endpoints: Vec<String>,

    /// Take the nodes and the login from this context; see `quorate context`
    #[arg(long, value_name = "NAME", env = "QUORATE_CONTEXT")]
    #[arg(hide_env_values = true, help_heading = HEADING)]
    context: Option<String>,

    /// The user, if authentication is on; without a password, the command asks for it
    #[arg(long, value_name = "NAME[:PASSWORD]", env = "QUORATE_USER")]
    #[arg(hide_env_values = true, help_heading = HEADING)]
    user: Option<String>,

    /// Log in with the OpenID token in this file, unless there is a --user
    #[arg(long, value_name = "FILE", env = "QUORATE_OIDC_TOKEN_FILE")]
    #[arg(hide_env_values = true, hide_short_help = true, help_heading = HEADING)]
    oidc_token_file: Option<PathBuf>,

    /// The password of --user
    #[arg(long, env = "QUORATE_PASSWORD", hide_short_help = true)]
    #[arg(hide_env_values = true, help_heading = HEADING)]
    password: Option<String>,

    /// A file with that password, which then does not show in `ps`
    #[arg(long, value_name = "FILE", value_parser = password::from_file)]
    #[arg(hide_short_help = true, help_heading = HEADING)]
    password_file: Option<String>,

    /// The Redis password, if one is set; for backups, and for changes of the cluster
    #[arg(long, value_name = "PASSWORD", env = "REDISCLI_AUTH", hide_short_help = true)]
    #[arg(hide_env_values = true, help_heading = HEADING)]
    redis_password: Option<String>,

    /// A file with that password, which then does not show in `ps`
    #[arg(long, value_name = "FILE", value_parser = password::from_file)]
    #[arg(hide_short_help = true, help_heading = HEADING)]
    redis_password_file: Option<String>,

    /// The Redis user of --redis-password [default: default]
    #[arg(long, value_name = "NAME", hide_short_help = true, help_heading = HEADING)]
    redis_user: Option<String>,

    /// How long to wait for each node, as in 30s or 500ms [default: 5s]
    #[arg(long, value_name = "TIME", help_heading = HEADING)]
    #[arg(value_parser = positive_seconds)]
    timeout: Option<f64>,

    /// As --timeout, with a unit, as in 500ms
    #[arg(long, value_name = "TIME", conflicts_with = "timeout", hide_short_help = true)]
    #[arg(value_parser = time, help_heading = HEADING)]
    command_timeout: Option<Duration>,

    /// How long to wait for a connection, as in 500ms [default: 2s]
    #[arg(long, value_name = "TIME", hide_short_help = true)]
    #[arg(value_parser = time, help_heading = HEADING)]
    dial_timeout: Option<Duration>,

    #[command(flatten)]
    tls: TlsArgs,

    #[command(flatten)]
    without_effect: WithoutEffect,

    #[arg(skip)]
    ignores_etcdctl: bool,

    /// The name of an API and its ports, for a command that was given those in place of endpoints.
    #[arg(skip)]
    api_ports: Option<(&'static str, Vec<String>)>,

    #[arg(skip)]
    verdicts: login::Verdicts,
}

/// Flags of etcdctl that have no effect here. Scripts that use them still run.
#[derive(Debug, Args)]
struct WithoutEffect {
    /// Has no effect
    #[arg(long, hide = true)]
    debug: bool,

    /// Has no effect
    #[arg(long, hide = true)]
    insecure_discovery: bool,

    /// Has no effect
    #[arg(long, hide = true)]
    keepalive_time: Option<String>,

    /// Has no effect
    #[arg(long, hide = true)]
    keepalive_timeout: Option<String>,
}

/// The heading above these flags in the help.
pub const HEADING: &str = "Nodes and users";

/// Flags of TLS, as etcdctl has them.
#[derive(Debug, Args)]
struct TlsArgs {
    /// Use TLS, also without https:// and --cacert
    #[arg(long, hide_short_help = true, help_heading = HEADING)]
    tls: bool,

    /// Trust certificates that an authority in this file has signed, in TLS [default: this machine's]
    #[arg(long, value_name = "FILE", env = "QUORATE_CACERT", hide_env_values = true)]
    #[arg(hide_short_help = true, help_heading = HEADING)]
    cacert: Option<PathBuf>,

    /// The client certificate for TLS
    #[arg(long, value_name = "FILE", env = "QUORATE_CERT", hide_env_values = true)]
    #[arg(hide_short_help = true, help_heading = HEADING)]
    cert: Option<PathBuf>,

    /// The key of --cert
    #[arg(id = "tls-key", long = "key")] // Commands have keys of another kind.
    #[arg(value_name = "FILE", env = "QUORATE_KEY", hide_env_values = true)]
    #[arg(hide_short_help = true, help_heading = HEADING)]
    key: Option<PathBuf>,

    /// Use TLS, but accept any certificate: the server's identity is not checked
    #[arg(long, env = "QUORATE_INSECURE_SKIP_TLS_VERIFY", action = ArgAction::Set)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(value_name = "BOOL", hide_env_values = true)]
    #[arg(hide_short_help = true, help_heading = HEADING)]
    insecure_skip_tls_verify: Option<bool>,

    /// Connect without TLS to endpoints that lack https:// [default: true, unless another flag is about TLS]
    #[arg(long, env = "QUORATE_INSECURE_TRANSPORT", action = ArgAction::Set)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(value_name = "BOOL", hide_env_values = true)]
    #[arg(hide_short_help = true, help_heading = HEADING)]
    insecure_transport: Option<bool>,
}

impl TlsArgs {
    /// The values of the flags, or of etcdctl's variables.
    fn choice(&self, reads_etcdctl: bool) -> TlsChoice {
        let file = |said: &Option<PathBuf>, name| {
            said.clone().or_else(|| variable(name).filter(|_| reads_etcdctl).map(PathBuf::from))
        };
        let switch = |said: Option<bool>, name| {
            said.or_else(|| switch_variable(name).filter(|_| reads_etcdctl))
        };
        let skips_check = switch(self.insecure_skip_tls_verify, "ETCDCTL_INSECURE_SKIP_TLS_VERIFY");
        let is_plain = switch(self.insecure_transport, "ETCDCTL_INSECURE_TRANSPORT");
        TlsChoice {
            cacert: file(&self.cacert, "ETCDCTL_CACERT"),
            cert: file(&self.cert, "ETCDCTL_CERT"),
            key: file(&self.key, "ETCDCTL_KEY"),
            trusts_anyone: skips_check == Some(true),
            is_plain: is_plain != Some(false) && !self.tls,
            flags: "--",
        }
    }
}

/// How nodes are spoken to in TLS, and whether they are.
#[derive(Clone, Debug)]
pub struct TlsChoice {
    /// The file of the trusted authorities.
    pub cacert: Option<PathBuf>,
    /// The client's certificate.
    pub cert: Option<PathBuf>,
    /// The key of that certificate.
    pub key: Option<PathBuf>,
    /// Whether a node's certificate is accepted without a check.
    pub trusts_anyone: bool,
    /// Whether endpoints without `https://` are spoken to in the clear, unless there are files.
    pub is_plain: bool,
    /// What the names of the flags begin with.
    pub flags: &'static str,
}

impl TlsChoice {
    /// The TLS client, if TLS is used. `protocols` are offered to the node.
    pub fn dialer(
        &self,
        is_https: bool,
        protocols: &'static [&'static str],
    ) -> Result<Option<Dialer>, CliError> {
        let TlsChoice { cacert, cert, key, trusts_anyone, is_plain, flags } = self;
        let pair = match (cert, key) {
            (Some(cert), Some(key)) => Some(PairFiles { cert: cert.clone(), key: key.clone() }),
            (None, None) => None,
            (Some(_), None) => {
                return Err(CliError::Misuse(format!("{flags}cert needs {flags}key")));
            }
            (None, Some(_)) => {
                return Err(CliError::Misuse(format!("{flags}key needs {flags}cert")));
            }
        };
        if !is_https && *is_plain && pair.is_none() && cacert.is_none() && !trusts_anyone {
            return Ok(None);
        }
        let authorities = match cacert {
            _ if *trusts_anyone => Authorities::Anyone,
            Some(path) => Authorities::File(path.clone()),
            None => Authorities::System,
        };
        let (allowed, versions) = (Allowed::default(), Versions::default());
        let caller = Caller { pair, authorities, allowed, versions, protocols };
        let dialer = Dialer::new(&caller);
        dialer.map(Some).map_err(|error| CliError::NotDone(format!("cannot speak TLS: {error}")))
    }
}

/// The TLS flags of a command that copies from another server.
#[derive(Debug, Args)]
pub struct SourceTlsArgs {
    /// Use TLS, and trust the authorities of this machine
    #[arg(long, help_heading = "The source")]
    source_tls: bool,

    /// Use TLS, and trust the authorities in this file
    #[arg(long, value_name = "FILE", help_heading = "The source")]
    source_cacert: Option<PathBuf>,

    /// Use TLS, and show this certificate
    #[arg(long, value_name = "FILE", help_heading = "The source")]
    source_cert: Option<PathBuf>,

    /// The key of --source-cert
    #[arg(long, value_name = "FILE", help_heading = "The source")]
    source_key: Option<PathBuf>,
}

impl SourceTlsArgs {
    /// The TLS client, if TLS is used.
    pub fn dialer(self) -> Result<Option<Dialer>, CliError> {
        let files = TlsChoice {
            cacert: self.source_cacert,
            cert: self.source_cert,
            key: self.source_key,
            trusts_anyone: false,
            is_plain: true,
            flags: "--source-",
        };
        files.dialer(self.source_tls, &[])
    }
}

/// The value of one of etcdctl's variables; none if it is empty, as in etcdctl.
pub fn variable(name: &str) -> Option<OsString> {
    std::env::var_os(name).filter(|value| !value.is_empty())
}

/// The value of one of etcdctl's variables, as text.
pub fn text_variable(name: &str) -> Option<String> {
    variable(name).map(|value| value.to_string_lossy().into_owned())
}

/// The value of a switch. Any value that Go does not take for true is false.
pub fn switch_variable(name: &str) -> Option<bool> {
    text_variable(name).map(|text| numbers::switch(&text).unwrap_or(false))
}

/// The value of a time. One that cannot be read has no effect, as in etcdctl.
fn time_variable(name: &str) -> Option<Duration> {
    let text = text_variable(name)?;
    let read = time(&text);
    if let Err(fault) = &read {
        complain(&format!("{name}={text} has no effect: {fault}"));
    }
    read.ok()
}

/// The nodes that a command may ask, and how.
pub struct Nodes {
    /// The endpoints as they were written.
    names: Vec<String>,
    /// The endpoints, with TLS if it is used.
    pub endpoints: Vec<Endpoint>,
    /// Whether a flag or a variable names them. If not, they are the defaults.
    pub are_named: bool,
    /// The timeouts.
    pub options: Options,
    /// The TLS client, if TLS is used.
    pub dialer: Option<Dialer>,
    /// The user who logs in.
    pub user: Option<Credentials>,
    /// Whether clients are made [with a local login](Client::with_local_login).
    has_local_login: bool,
    redis_login: Option<Credentials>,
}

/// What a client of HTTP/2 offers in TLS.
const HTTP2: &[&str] = &["h2"];

impl Nodes {
    /// The nodes of another cluster than the one of `--endpoints`.
    pub fn elsewhere(
        names: &str,
        tls: &TlsChoice,
        user: Option<Credentials>,
        options: Options,
    ) -> Result<Nodes, CliError> {
        let names = split(names);
        let endpoints = parse(&names)?;
        if endpoints.is_empty() {
            return Err(ClientError::NoEndpoints.into());
        }
        let dialer = tls.dialer(endpoints.iter().any(Endpoint::is_https), HTTP2)?;
        let mut nodes = Nodes {
            names,
            endpoints,
            are_named: true,
            options,
            dialer,
            user,
            has_local_login: false,
            redis_login: None,
        };
        nodes.endpoints = nodes.at(&nodes.names)?;
        Ok(nodes)
    }

    /// The same nodes for questions that must work without a majority.
    pub(crate) fn with_local_login(self) -> Nodes {
        Nodes { has_local_login: true, ..self }
    }

    fn run<T>(
        &self,
        command: impl AsyncFnOnce(&Nodes) -> Result<T, CliError>,
    ) -> Result<T, CliError> {
        wait_for(async {
            match command(self).await {
                Err(CliError::Client(error)) => Err(diagnosis::explain(error, self).await),
                outcome => outcome,
            }
        })
    }

    /// A client of all of them. Must be called within a runtime.
    pub fn client(&self) -> Result<Client, ClientError> {
        self.client_of(&self.endpoints, self.options)
    }

    /// A client of other endpoints, with the same user. Must be called within a runtime.
    pub fn client_of(
        &self,
        endpoints: &[Endpoint],
        options: Options,
    ) -> Result<Client, ClientError> {
        if self.has_login() && !self.may_log_in_at(endpoints) {
            // A member may advertise 127.0.0.1 beside an address that this machine reaches.
            let mut remote = endpoints.to_vec();
            remote.retain(|it| !is_local(&it.to_string()));
            return match remote.is_empty() {
                true => Client::new(endpoints, options),
                false => self.client_of(&remote, options),
            };
        }
        let client = match &self.user {
            Some(user) if self.has_local_login => {
                Client::with_local_login(endpoints, options, user.clone())
            }
            Some(user) => Client::for_user(endpoints, options, user.clone()),
            None => Client::new(endpoints, options),
        }?;
        Ok(match &self.redis_login {
            Some(login) => client.with_redis_login(login),
            None => client,
        })
    }

    /// A client of members that the nodes have listed. If the nodes use TLS, a member without TLS never gets the password.
    pub fn client_of_found(
        &self,
        endpoints: &[Endpoint],
        options: Options,
    ) -> Result<Client, ClientError> {
        if self.dialer.is_some() && !endpoints.iter().all(Endpoint::has_tls) {
            return Client::new(endpoints, options);
        }
        self.client_of(endpoints, options)
    }

    /// One endpoint, with the same user and options.
    pub fn alone(&self, endpoint: Endpoint) -> Nodes {
        let may_log_in = self.may_log_in_at(std::slice::from_ref(&endpoint));
        Nodes {
            names: vec![endpoint.to_string()],
            endpoints: vec![endpoint],
            are_named: true,
            options: self.options,
            dialer: self.dialer.clone(),
            user: self.user.clone().filter(|_| may_log_in),
            has_local_login: self.has_local_login,
            redis_login: self.redis_login.clone().filter(|_| may_log_in),
        }
    }

    /// A remote member that advertises 127.0.0.1 must not send the login to a server on this machine.
    fn may_log_in_at(&self, endpoints: &[Endpoint]) -> bool {
        let has_local = |all: &[Endpoint]| all.iter().any(|it| is_local(&it.to_string()));
        has_local(&self.endpoints) || !has_local(endpoints)
    }

    /// Whether there is a password or a token to send.
    pub(crate) fn has_login(&self) -> bool {
        self.user.is_some() || self.redis_login.is_some()
    }

    /// Each endpoint with its name as it was written. With `is_cluster`, each client URL of each member instead.
    pub async fn each(&self, is_cluster: bool) -> Result<Vec<(String, Endpoint)>, ClientError> {
        let names = if is_cluster {
            let members = self.client()?.members().await?;
            members.into_iter().flat_map(|member| member.client_ur_ls).collect()
        } else if self.are_named {
            self.names.clone()
        } else {
            self.present().await?
        };
        let endpoints = self.at(&names)?;
        Ok(names.into_iter().zip(endpoints).collect())
    }

    /// The default endpoints that have a node; all of them if none has.
    async fn present(&self) -> Result<Vec<String>, ClientError> {
        let mut present = self.client()?.statuses().await;
        present.retain(|(_, status)| !matches!(status, Err(ClientError::Unreachable { .. })));
        Ok(match &*present {
            [] => self.names.clone(),
            present => present.iter().map(|(endpoint, _)| endpoint.to_string()).collect(),
        })
    }

    /// Parses endpoints. They use TLS in the same way as the others.
    pub fn at(&self, urls: &[String]) -> Result<Vec<Endpoint>, ClientError> {
        let endpoints = parse(urls)?;
        Ok(match &self.dialer {
            Some(dialer) => endpoints.into_iter().map(|one| one.with_tls(dialer)).collect(),
            None => endpoints,
        })
    }
}

impl EndpointArgs {
    /// Runs a command that asks these nodes. If it fails, looks for the cause.
    pub fn ask<T>(
        &self,
        command: impl AsyncFnOnce(&Nodes) -> Result<T, CliError>,
    ) -> Result<T, CliError> {
        self.nodes()?.run(command)
    }

    /// As [`EndpointArgs::ask`], for a command that changes nothing, and must work without a majority.
    pub fn inspect<T>(
        &self,
        command: impl AsyncFnOnce(&Nodes) -> Result<T, CliError>,
    ) -> Result<T, CliError> {
        self.nodes()?.with_local_login().run(command)
    }

    /// Makes one call to these nodes.
    pub fn call<T>(
        &self,
        call: impl AsyncFnOnce(&Client) -> Result<T, ClientError>,
    ) -> Result<T, CliError> {
        self.ask(async |nodes| Ok(call(&nodes.client()?).await?))
    }

    /// Makes etcdctl's variables count for nothing. They may be meant for an etcd, which lacks the command.
    pub fn ignore_etcdctl(&mut self) {
        self.ignores_etcdctl = true;
    }

    /// The values of `--endpoints`, without a default.
    pub fn given_endpoints(&self) -> &[String] {
        &self.endpoints
    }

    /// Drops the endpoints, for a command that was given the ports of an API.
    pub(crate) fn use_api_ports(&mut self, api: &'static str, ports: Vec<String>) {
        self.endpoints.clear();
        self.api_ports = Some((api, ports));
    }

    /// Whether a context has filled in these flags.
    pub fn has_context(&self) -> bool {
        self.context.as_ref().is_some_and(|name| !name.is_empty())
    }

    fn reads_etcdctl(&self) -> bool {
        !self.ignores_etcdctl && !self.has_context()
    }

    fn etcdctl_variable(&self, name: &str) -> Option<String> {
        text_variable(name).filter(|_| self.reads_etcdctl())
    }

    fn named_endpoints(&self) -> Option<Vec<String>> {
        let named = match &*self.endpoints {
            [] => self.etcdctl_variable("ETCDCTL_ENDPOINTS").map(|list| split(&list)),
            named => Some(named.iter().flat_map(|list| split(list)).collect()),
        };
        named.or_else(|| is_etcdctl().then(|| split(ETCDCTL_ENDPOINT)))
    }

    /// The addresses that the command sends its login to first.
    fn targets(&self) -> Vec<String> {
        match &self.api_ports {
            Some((_, ports)) => ports.clone(),
            None => self.named_endpoints().unwrap_or_else(|| split(UP_ENDPOINTS)),
        }
    }

    /// The nodes and the login. It may ask for a password, and may ask the cluster of the variables for its addresses.
    pub fn nodes(&self) -> Result<Nodes, CliError> {
        let named = self.named_endpoints();
        let are_named = named.is_some();
        let named: Vec<String> = named.unwrap_or_else(|| split(UP_ENDPOINTS));
        let endpoints = parse(&named)?;
        if endpoints.is_empty() {
            return Err(ClientError::NoEndpoints.into());
        }
        let dialer = self.tls().dialer(endpoints.iter().any(Endpoint::is_https), HTTP2)?;
        let (options, user) = (self.options(), self.user()?);
        let mut nodes = Nodes {
            names: Vec::new(),
            endpoints,
            are_named,
            options,
            dialer,
            user,
            has_local_login: false,
            redis_login: self.redis_login(),
        };
        nodes.endpoints = nodes.at(&named)?;
        nodes.names = named;
        Ok(nodes)
    }

    /// The timeout, if a flag or a variable names one.
    pub fn given_timeout(&self) -> Option<Duration> {
        let given = self.timeout.map(Duration::from_secs_f64).or(self.command_timeout);
        given.or_else(|| {
            self.reads_etcdctl().then_some("ETCDCTL_COMMAND_TIMEOUT").and_then(time_variable)
        })
    }

    fn options(&self) -> Options {
        let default = Options::default();
        let timeout = self.given_timeout().unwrap_or(default.timeout);
        let connect_timeout = self.dial_timeout.or_else(|| time_variable("ETCDCTL_DIAL_TIMEOUT"));
        let connect_timeout = connect_timeout.unwrap_or(default.connect_timeout);
        Options { connect_timeout: connect_timeout.min(timeout), timeout }
    }

    /// How these nodes are spoken to in TLS.
    pub fn tls(&self) -> TlsChoice {
        self.tls.choice(self.reads_etcdctl())
    }
}

/// A user that is written as `NAME` or `NAME:PASSWORD`. Asks for the password if it is nowhere; `advice` is shown if there
/// is no terminal.
///
/// `typed` is the password of a flag beside the user's flag. With it, a colon is part of the name, as in etcdctl, unless the
/// same password follows the colon.
pub fn credentials(
    user: String,
    typed: Option<&str>,
    password: impl FnOnce() -> Option<String>,
    advice: &str,
) -> Result<Credentials, CliError> {
    if let Some((name, password)) = user.split_once(':')
        && typed.is_none_or(|it| it == password)
    {
        return Ok(Credentials { name: name.to_owned(), password: password.to_owned() });
    }
    let password = match password() {
        Some(password) => password,
        None => password::ask(&format!("Password of {user}"), advice)?,
    };
    Ok(Credentials { name: user, password })
}

/// The password of a flag, unless it is that of the flag's variable. A variable may be meant for another user.
pub fn typed_password<'a>(password: Option<&'a str>, variable: &str) -> Option<&'a str> {
    password.filter(|it| text_variable(variable).as_deref() != Some(it))
}

/// The entries of a list. Empty ones are skipped.
fn split(list: &str) -> Vec<String> {
    list.split(',').map(str::trim).filter(|part| !part.is_empty()).map(String::from).collect()
}

/// Reads every endpoint of a list.
pub fn parse(endpoints: &[String]) -> Result<Vec<Endpoint>, ClientError> {
    endpoints.iter().map(|text| text.trim().parse()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_endpoints_are_those_of_five_local_nodes() {
        let ports: Vec<String> =
            parse(&split(UP_ENDPOINTS)).unwrap().iter().map(Endpoint::to_string).collect();
        let expected: Vec<String> =
            (0..5).map(|k| format!("127.0.0.1:{}", 2379 + 10 * k)).collect();
        assert_eq!(ports, expected);
    }
}
