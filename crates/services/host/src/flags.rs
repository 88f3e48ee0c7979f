//! The flags of `quorate agent`, and the settings that follow from them and from the files.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use http::Method;
use quorate_api_consul::ANONYMOUS_SECRET;
use quorate_api_consul::call::Call;
use quorate_command::endpoints::{EndpointArgs, Nodes, TlsChoice};
use quorate_command::units::positive_time;
use quorate_command::{password, token};
use quorate_registry::records::Node;
use serde_json::{Value, json};

use crate::definitions::decode_call;
use crate::file_keys::FileKeys;
use crate::ports::{Ports, acceptor};
use crate::settings::FileSettings;
use crate::{interfaces, settings};

pub(crate) const ALL_NETWORKS: [&str; 2] = ["0.0.0.0/0", "::/0"];
/// As in Consul.
const REAP_AFTER: Duration = Duration::from_secs(72 * 3600);

/// The flags of `quorate agent`.
#[derive(Debug, Args)]
pub struct AgentFlags {
    /// This host's name in the catalog [default: node_name in the files, or the machine's name]
    #[arg(long, value_name = "NAME", env = "QUORATE_AGENT_NODE")]
    node: Option<String>,

    /// The address at which others reach this host [default: the one in the files, or that towards the members]
    #[arg(long, value_name = "ADDRESS", env = "QUORATE_AGENT_ADVERTISE")]
    advertise: Option<String>,

    /// A pair of this host's metadata; may be repeated
    #[arg(long, value_name = "KEY:VALUE")]
    node_meta: Vec<String>,

    /// A directory with a Consul agent's .json and .hcl files, or one file; may be repeated
    #[arg(long, value_name = "PATH", alias = "config-file", env = "QUORATE_AGENT_CONFIG_DIR")]
    pub(crate) config_dir: Vec<PathBuf>,

    /// Heed what earlier releases ignored: keys in the files, and expiry of authorities; an upgraded --data-dir needs this once
    #[arg(long, env = "QUORATE_AGENT_ADOPT_SETTINGS")]
    pub(crate) adopt_settings: bool,

    /// Use only the members in --endpoints, and not the other addresses that they name
    #[arg(long, env = "QUORATE_AGENT_ONLY_ENDPOINTS")]
    pub(crate) only_endpoints: bool,

    /// Where the agent keeps its id, and the registrations of programs
    #[arg(
        long,
        value_name = "DIR",
        env = "QUORATE_AGENT_DATA_DIR",
        default_value = "quorate-agent"
    )]
    pub(crate) data_dir: PathBuf,

    /// Where to serve Consul's HTTP API [default: as the files say, or 127.0.0.1:8500]
    #[arg(long, value_name = "IP:PORT", env = "QUORATE_AGENT_LISTEN")]
    listen: Option<SocketAddr>,

    /// Where to answer DNS queries, over UDP and TCP; the port 0 turns DNS off [default: as the files say, or 127.0.0.1:8600]
    #[arg(long, value_name = "IP:PORT", env = "QUORATE_AGENT_LISTEN_DNS")]
    listen_dns: Option<SocketAddr>,

    /// Serve the HTTP API in TLS, with this certificate
    #[arg(long, value_name = "FILE", env = "QUORATE_AGENT_CERT_FILE", requires = "key_file")]
    cert_file: Option<PathBuf>,

    /// The key of --cert-file
    #[arg(long, value_name = "FILE", env = "QUORATE_AGENT_KEY_FILE", requires = "cert_file")]
    key_file: Option<PathBuf>,

    /// A file with the agent's own Consul token, in place of --user
    #[arg(long, value_name = "FILE", env = "QUORATE_AGENT_TOKEN_FILE")]
    token_file: Option<PathBuf>,

    /// A file with the token for programs that send none [default: they are anonymous]
    #[arg(long, value_name = "FILE", env = "QUORATE_AGENT_DEFAULT_TOKEN_FILE")]
    default_token_file: Option<PathBuf>,

    /// A file with a token; DNS shows only what that token may read [default: it needs the agent's own login, and shows all]
    #[arg(long, value_name = "FILE", env = "QUORATE_AGENT_DNS_TOKEN_FILE")]
    dns_token_file: Option<PathBuf>,

    /// The networks that this host's checks may connect to
    #[arg(long, value_name = "CIDRS", value_delimiter = ',', env = "QUORATE_AGENT_PROBE_NETWORKS")]
    #[arg(default_values = ALL_NETWORKS)]
    pub(crate) probe_networks: Vec<String>,

    /// How long the agent may be silent until its host counts as dead; from 1s to 1h
    #[arg(long, value_name = "TIME", env = "QUORATE_AGENT_TTL", default_value = "15s", value_parser = positive_time)]
    pub(crate) ttl: Duration,

    /// How long a dead host stays in the catalog [default: advertise_reconnect_timeout in the files, or 72h]
    #[arg(long, value_name = "TIME", env = "QUORATE_AGENT_REAP_AFTER", value_parser = positive_time)]
    reap_after: Option<Duration>,

    /// Remove this host from the catalog at SIGTERM or Ctrl-C; a restart then ends the host's sessions
    #[arg(long, env = "QUORATE_AGENT_LEAVE_ON_STOP")]
    pub(crate) leave_on_stop: bool,

    #[command(flatten)]
    pub(crate) cluster: EndpointArgs,
}

/// The parts of a host that are fixed while its agent runs.
pub(crate) struct Identity {
    pub(crate) name: String,
    pub(crate) uuid: String,
    pub(crate) address: String,
    /// `user:password`; empty without a user.
    login: String,
    pub(crate) pid_file: Option<PathBuf>,
}

/// The settings that a reload replaces. An empty token stands for none.
#[derive(Default)]
pub(crate) struct Settings {
    pub(crate) heartbeat: Value,
    /// The record that the members make of the heartbeat.
    pub(crate) node: Node,
    pub(crate) agent_token: String,
    pub(crate) default_token: String,
    /// None if DNS uses the agent's own login, and needs to see everything.
    pub(crate) dns_token: Option<String>,
    pub(crate) files: FileSettings,
}

impl Identity {
    /// The UUID is empty unless the files name one.
    pub(crate) fn of(
        flags: &AgentFlags,
        keys: &FileKeys,
        nodes: &Nodes,
        login: String,
    ) -> Result<Self, String> {
        let of_machine = || {
            std::fs::read_to_string("/proc/sys/kernel/hostname").ok().map(|it| it.trim().to_owned())
        };
        let name = flags.node.clone().or(keys.text(&["node_name"])?).or_else(of_machine);
        Ok(Identity {
            name: name.ok_or("this machine's name is unknown; give --node")?,
            uuid: keys.text(&["node_id"])?.unwrap_or_default(),
            address: flags.address(keys, nodes)?,
            login,
            pid_file: keys.text(&["pid_file"])?.map(PathBuf::from),
        })
    }
}

impl AgentFlags {
    /// Reads the files of the tokens.
    pub(crate) fn settings(
        &self,
        identity: &Identity,
        files: FileSettings,
    ) -> Result<Settings, String> {
        let mut meta = files.node_meta.clone();
        for pair in &self.node_meta {
            let (key, value) = pair.split_once(':').ok_or("--node-meta: write KEY:VALUE")?;
            meta.insert(key.into(), value.into());
        }
        let reap_after = self.reap_after.or(files.reap_after).unwrap_or(REAP_AFTER);
        let [ttl, reap_after] =
            [self.ttl, reap_after].map(|time| format!("{}ms", time.as_millis()));
        let heartbeat = json!({
            "Node": identity.name, "ID": identity.uuid, "Address": identity.address,
            "NodeMeta": meta, "TaggedAddresses": files.tagged_addresses, "TTL": ttl, "ReapAfter": reap_after,
        });
        let decoded =
            decode_call(&Method::PUT, "agent/heartbeat", heartbeat.to_string().as_bytes())
                .map_err(|it| it.text)?;
        let Call::Heartbeat { heartbeat: decoded, .. } = decoded else {
            return Err("the call is no heartbeat".into());
        };
        let agent_token = self.agent_token(identity, files.agent_token.clone())?;
        // In Consul, the agent's token in the files never serves DNS. It usually may read only its own node.
        let anonymous =
            (files.agent_token.as_ref() == Some(&agent_token)).then(|| ANONYMOUS_SECRET.to_owned());
        Ok(Settings {
            heartbeat,
            node: decoded.node,
            agent_token,
            default_token: read_token(self.default_token_file.as_ref())?
                .or(files.default_token.clone())
                .unwrap_or_default(),
            dns_token: read_token(self.dns_token_file.as_ref())?
                .or(files.dns_token.clone())
                .or(anonymous),
            files,
        })
    }

    /// Reads the agent's own token. That `of_files` counts only if no flag gives a login.
    pub(crate) fn agent_token(
        &self,
        identity: &Identity,
        of_files: Option<String>,
    ) -> Result<String, String> {
        match (read_token(self.token_file.as_ref())?, self.cluster.token_file()) {
            (Some(token), _) => Ok(token),
            (None, Some(file)) => {
                token::read(file).map(|it| it.password).map_err(|error| error.to_string())
            }
            (None, None) if identity.login.is_empty() => Ok(of_files.unwrap_or_default()),
            (None, None) => Ok(identity.login.clone()),
        }
    }

    /// How the agent speaks TLS to the members.
    pub(crate) fn tls(&self, nodes: &Nodes, keys: &FileKeys) -> Result<TlsChoice, String> {
        let mut tls = self.cluster.tls();
        if let Some(name) =
            settings::tls_demand(keys)?.filter(|_| nodes.endpoints.iter().any(|it| !it.has_tls()))
        {
            return Err(format!("{name} in the files demands TLS; write https:// in --endpoints"));
        }
        if nodes.dialer.is_some() && tls.cacert.is_none() {
            tls.cacert = settings::members_authorities(keys)?.map(PathBuf::from);
        }
        Ok(tls)
    }

    pub(crate) fn ports(&self, keys: &FileKeys) -> Result<Ports, String> {
        let mut ports = Ports::of_files(keys, self.listen)?;
        if let Some((cert, key)) = self.cert_file.clone().zip(self.key_file.clone()) {
            let acceptor =
                acceptor(cert, key, None).map_err(|why| format!("--cert-file: {why}"))?;
            for (_, tls) in &mut ports.http {
                tls.get_or_insert_with(|| acceptor.clone());
            }
        }
        if let Some(address) = self.listen_dns {
            ports.dns = Vec::from_iter((address.port() != 0).then_some(address));
        }
        Ok(ports)
    }

    fn address(&self, keys: &FileKeys, nodes: &Nodes) -> Result<String, String> {
        let given = match &self.advertise {
            Some(text) => {
                Some(interfaces::one_address(text).map_err(|why| format!("--advertise: {why}"))?)
            }
            None => settings::address(keys)?,
        };
        if let Some(given) = given {
            return match given.trim_matches(['[', ']']).parse::<IpAddr>() {
                Ok(address) if !address.is_unspecified() => Ok(address.to_string()),
                Err(_)
                    if given
                        .bytes()
                        .all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte)) =>
                {
                    Ok(given)
                }
                _ => Err(format!(
                    "other hosts cannot connect to {given:?}; give an IP address with --advertise"
                )),
            };
        }
        let found = nodes
            .endpoints
            .iter()
            .filter_map(|member| interfaces::address_towards(&member.to_string()));
        let found = found.min_by_key(IpAddr::is_loopback);
        let found = found.ok_or(
            "there is no route to any of the --endpoints; check them, or give --advertise",
        )?;
        if found.is_loopback() {
            tracing::warn!(address = %found, "other hosts cannot reach this host's address; give --advertise");
        }
        Ok(found.to_string())
    }
}

fn read_token(file: Option<&PathBuf>) -> Result<Option<String>, String> {
    let Some(path) = file.map(|it| it.to_string_lossy()) else { return Ok(None) };
    password::from_file(&path).map(Some).map_err(|why| format!("{path}: {why}"))
}
