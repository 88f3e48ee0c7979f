//! The configuration of the node behind a `redis-server`.
//!
//! The node opens only the ports that Redis would open. So several can run on one machine, and no port lets a client around
//! `bind` or `unixsocketperm`. The variables of `quorate serve` open the others, and make it a member of a larger cluster.

use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_api_redis::Port;
use quorate_api_redis::plugin::{RedisConfig, RedisListener, Standalone, StandaloneEvent};
use quorate_api_redis::settings::Setting;
use quorate_api_redis::settings::dialect::set_database_count;
use quorate_frontend::socket_file::SocketFile;
use quorate_server::config::{HttpUrl, Listener};
use quorate_server::{Config, Settings};
use quorate_settings::Origin;
use quorate_tls::{Authorities, PairFiles};
use tokio::sync::mpsc;

use super::arguments::PASSWORD_VARIABLES;
use super::options::{Bind, Options};
use crate::error::CliError;
use crate::serve::{Purpose, ServeArgs, flags};

/// The data directory within `dir`.
pub(super) const DATA_DIR: &str = "redis.quorate";
/// The socket within `dir` for `quorate snapshot save` and the other commands. Its path stays relative, because the path of a
/// socket has at most 107 bytes.
pub(super) const ADMIN_SOCKET: &str = "quorate.sock";
/// The memory budget is `maxmemory` plus this overhead.
const OVERHEAD_BYTES: u64 = 192 << 20;
/// The flags of `quorate serve` that `redis.conf` replaces.
const REPLACED_FLAGS: [&str; 6] = [
    "data-dir",
    "redis-databases",
    "redis-max-value-bytes",
    "redis-port-offset",
    "redis-socket",
    "redis-socket-mode",
];

/// A node that is ready to start.
#[derive(Debug)]
pub(super) struct Node {
    pub(super) options: Options,
    pub(super) config: Config,
    tls: Option<quorate_tls::Port>,
}

/// The flags that the variables `QUORATE_…` set. Those of etcd are meant for another program here.
pub(super) fn flags_of_variables(purpose: Purpose) -> Result<Box<ServeArgs>, CliError> {
    let mut variables = flags::variables();
    variables.retain(|(name, _)| {
        name.starts_with("QUORATE_")
            && !PASSWORD_VARIABLES.contains(&name.as_str())
            && purpose != Purpose::Check { reads_variables: false }
    });
    flags::serve_args(&["quorate".into(), "serve".into()], &variables, purpose)
}

/// A socket that only the server's own user may use.
pub(super) fn private_socket(path: &str) -> SocketFile {
    SocketFile { path: path.into(), mode: Some(0o600), group: None }
}

impl Node {
    /// For a start, the working directory must be `options.dir`.
    pub(super) fn new(options: Options, args: &ServeArgs) -> Result<Node, CliError> {
        let has_peers =
            ["listen-peer-urls", "initial-cluster"].iter().any(|it| args.sources.has(it));
        let data_dir = Some(options.dir.join(DATA_DIR));
        let mut settings = Settings { data_dir, ..args.settings.clone() };
        settings.review.include(&options.review);
        for origin in announcements(&options).into_iter().filter(|_| has_peers) {
            let why = "a member of a cluster announces the host of QUORATE_ADVERTISE_CLIENT_URLS, and its own port";
            settings.review.withdraw(&origin);
            settings.review.refuse(origin, why);
        }
        // As in Redis, one thread executes the commands. Further loops would cost memory and disk space.
        settings.event_loops.get_or_insert(1);
        let flags = &mut settings.keyspaces.redis;
        (flags.redis, flags.redis_socket) = (false, None);
        let sentinel_names = flags.redis_sentinel_names.clone();
        if !has_peers && !args.sources.has("listen-client-urls") {
            settings.listen_client_urls = vec![format!("unix://{ADMIN_SOCKET}")];
        }
        let mut config = args.config(settings)?;
        if !args.sources.has("memory")
            && let Some(&Setting::MemoryLimit(limit @ 1..)) = options.settings.get("maxmemory")
        {
            // The data is on disk, so `maxmemory` may be more than the machine has.
            let bytes = limit.saturating_add(OVERHEAD_BYTES).min(config.memory_bytes as u64);
            config.memory_bytes = bytes as usize;
        }
        // The standalone node opens it, with its permissions.
        config.listen_client_sockets.retain(|path| path != Path::new(ADMIN_SOCKET));
        for url in &mut config.advertise_client_urls {
            if url.strip_prefix("unix://") == Some(ADMIN_SOCKET) {
                *url = format!("unix://{}", options.dir.join(ADMIN_SOCKET).display());
            }
        }
        if !has_peers {
            config.listen_peer.clear();
        }
        let wants_peer_tls = options.tls.for_replication || options.tls.for_cluster;
        if wants_peer_tls && config.listen_peer.iter().any(|at| !at.is_tls) {
            let name = if options.tls.for_cluster { "tls-cluster" } else { "tls-replication" };
            let why = "the members would talk without TLS; write https:// in QUORATE_LISTEN_PEER_URLS, and set \
                QUORATE_PEER_CERT_FILE and QUORATE_PEER_KEY_FILE";
            return Err(CliError::Misuse(options.fault(name, why)));
        }
        let urls = config.advertise_client_urls.iter().filter(|_| has_peers);
        let client_port =
            urls.filter_map(|url| url.parse::<HttpUrl>().ok()).map(|it| it.port).next();
        config.keyspaces.redis.api = Some(redis_config(&options, client_port, sentinel_names)?);
        // The rules of users may name databases.
        set_database_count(options.databases);
        config.keyspaces.redis.databases = options.databases;
        config.keyspaces.redis.renames = options.renames.clone();
        check_users(&options).map_err(CliError::Misuse)?;
        config.keyspaces.redis.users = options.users.clone();
        config.warnings.extend(warnings(&options, args));
        Ok(Node { tls: tls(&options)?, options, config })
    }

    /// What the node needs beyond its `config`.
    pub(super) fn standalone(&self, events: mpsc::UnboundedSender<StandaloneEvent>) -> Standalone {
        let options = &self.options;
        // As in Redis, a setting that the file lacks has its default. But one member must not undo a change for all others.
        let is_alone = self.config.listen_peer.is_empty();
        let settings = Setting::defaults().into_iter().filter_map(|default| {
            let given = options.settings.get(default.name()).copied();
            given.or((is_alone || !default.is_stored()).then_some(default))
        });
        let text = |path: &Option<PathBuf>| {
            path.as_ref().map(|path| path.display().to_string()).unwrap_or_default()
        };
        let bind: Vec<String> = options.bind.iter().map(written).collect();
        Standalone {
            settings: settings.collect(),
            rdb_path: (!options.rdb_file.as_os_str().is_empty())
                .then(|| options.dir.join(&options.rdb_file)),
            facts: vec![
                ("bind", bind.join(" ")),
                ("daemonize", if options.daemonize { "yes" } else { "no" }.into()),
                ("dbfilename", options.rdb_file.display().to_string()),
                ("dir", options.dir.display().to_string()),
                ("logfile", text(&options.log_file)),
                ("loglevel", options.log_level.into()),
                ("pidfile", text(&options.pid_file)),
                (
                    "tls-auth-clients-user",
                    if options.tls.names_users { "CN" } else { "off" }.into(),
                ),
                ("tls-ca-cert-file", text(&options.tls.ca_file)),
                ("tls-cert-file", text(&options.tls.cert_file)),
                ("tls-key-file", text(&options.tls.key_file)),
            ],
            file: options.file.clone(),
            tls: self.tls.clone(),
            is_certificate_optional: options.tls.is_certificate_optional,
            names_users: options.tls.names_users,
            clients_max: Some(options.clients_max),
            keep_alive: (options.keep_alive_s > 0)
                .then(|| Duration::from_secs(options.keep_alive_s)),
            admin_socket: Some(private_socket(ADMIN_SOCKET)),
            is_loading: false,
            events,
        }
    }
}

/// The places of the settings that name an address for Sentinel clients.
fn announcements(options: &Options) -> Vec<Origin> {
    let given = [("ip", options.announced_host.is_some()), ("port", options.announced_port != 0)];
    let mut origins = Vec::new();
    for (part, _) in given.into_iter().filter(|(_, is_given)| *is_given) {
        origins.extend(options.origins(&format!("replica-announce-{part}")));
        origins.extend(options.origins(&format!("slave-announce-{part}")));
    }
    origins
}

/// An error names the `user` line that is wrong by itself, if there is one.
fn check_users(options: &Options) -> Result<(), String> {
    let Err(error) = options.users.check() else { return Ok(()) };
    let mut alone = options.users.clone();
    alone.file = None;
    for (line, origin) in options.users.users.iter().zip(options.origins("user")) {
        alone.users = vec![line.clone()];
        alone.check().map_err(|why| format!("{origin}: {why}"))?;
    }
    Err(error)
}

/// An address as `bind` has it.
fn written(bind: &Bind) -> String {
    let dash = if bind.is_optional { "-" } else { "" };
    match bind.ip {
        IpAddr::V4(ip) if ip.is_unspecified() => format!("{dash}*"),
        IpAddr::V6(ip) if ip.is_unspecified() => format!("{dash}::*"),
        ip => format!("{dash}{ip}"),
    }
}

/// `client_port` is the advertised port for etcd clients of a node with peers. They find its Redis port from that.
fn redis_config(
    options: &Options,
    client_port: Option<u16>,
    sentinel_names: Vec<String>,
) -> Result<RedisConfig, CliError> {
    let ports = [(options.port, false), (options.tls.port, true)];
    let mut listen = Vec::new();
    for (port, is_tls) in ports.into_iter().filter(|(port, _)| *port != 0) {
        listen.extend(options.bind.iter().map(|&Bind { ip, is_optional }| {
            let at = Listener { address: (ip, port).into(), is_tls };
            RedisListener { port: Port::Any, at, is_optional }
        }));
    }
    let (mode, group) = (options.socket_mode, options.socket_group);
    let socket = options.socket.clone().map(|path| SocketFile { path, mode, group });
    if listen.is_empty() && socket.is_none() {
        let why = "the server would listen nowhere; set port, tls-port or unixsocket";
        return Err(CliError::Misuse(options.fault("port", why)));
    }
    if options.port != 0 && options.port == options.tls.port {
        return Err(CliError::Misuse(options.fault("tls-port", "port is the same; write port 0")));
    }
    let port = if options.tls.port == 0 { options.port } else { options.tls.port };
    let (offset, announced) = match client_port {
        Some(client_port) => (i32::from(port) - i32::from(client_port), None),
        None => {
            let ip = listen.first().map_or(Ipv4Addr::LOCALHOST.into(), |it| it.at.address.ip());
            let host = options.announced_host.clone().unwrap_or(ip.to_string());
            let port = if options.announced_port == 0 { port } else { options.announced_port };
            (0, Some((host, port)))
        }
    };
    Ok(RedisConfig { listen, socket, offsets: [offset; 2], announced, sentinel_names })
}

fn tls(options: &Options) -> Result<Option<quorate_tls::Port>, CliError> {
    let tls = &options.tls;
    if tls.port == 0 {
        return Ok(None);
    }
    let lacks =
        |what: &str| CliError::Misuse(options.fault("tls-port", &format!("it needs {what}")));
    let pair = tls.cert_file.clone().zip(tls.key_file.clone());
    let (cert, key) = pair.ok_or_else(|| lacks("tls-cert-file and tls-key-file"))?;
    // An optional certificate matters only if it logs a user in.
    let demands_certificate =
        !tls.lets_anyone_in || (tls.is_certificate_optional && tls.names_users);
    if demands_certificate && tls.ca_file.is_none() {
        return Err(lacks("tls-ca-cert-file, or tls-auth-clients no"));
    }
    Ok(Some(quorate_tls::Port {
        pair: PairFiles { cert, key },
        dialing_pair: None,
        authorities: tls.ca_file.clone().map_or(Authorities::System, Authorities::File),
        demands_certificate,
        allowed: Default::default(),
        versions: tls.versions,
        cipher_suites: Default::default(),
        protocols: &[],
    }))
}

fn warnings(options: &Options, args: &ServeArgs) -> Vec<String> {
    let mut warnings = Vec::new();
    if options.users.overrides_password() {
        let why = "requirepass has no effect: the line `user default` of the configuration or the aclfile has other passwords";
        warnings.push(why.into());
    }
    for flag in REPLACED_FLAGS.iter().filter(|flag| args.sources.has(flag)) {
        let variable = flag.to_uppercase().replace('-', "_");
        warnings
            .push(format!("QUORATE_{variable} has no effect: the settings of redis.conf count"));
    }
    warnings
}
