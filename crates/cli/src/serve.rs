//! `quorate serve`: one node, in the foreground.
//!
//! Open first: [`ServeArgs`], then [`flags`] for the sources of their values, and [`foreign`] for etcd's other flags.

pub(crate) mod flags;
pub(crate) mod foreign;
mod kafka;
mod logging;
#[cfg(test)]
mod page;
mod redis;
pub(crate) mod redis_server;
mod services;
mod tls;
mod traces;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::builder::TypedValueParser;
use clap::{ArgAction, Args};
use quorate_runtime::run_as_task;
use quorate_server::{Config, Settings};
use tokio::runtime::{LocalOptions, LocalRuntime};
use tokio::signal::unix::{SignalKind, signal};

use crate::error::CliError;
use foreign::ForeignFlags;
use logging::LogArgs;
use tls::TlsArgs;
use traces::TraceArgs;

/// Run one node of a cluster
///
/// Flags are named and written as etcd's are; docs/reference/flags.md tells where they differ. Each can also be set by an
/// environment variable (QUORATE_ or ETCD_ and its name) or in a file; a flag wins over a variable, and a variable over the file.
#[derive(Debug, Args)]
#[command(after_help = "Example, the first of three nodes:\n  \
quorate serve --name n1 --data-dir n1 --listen-client-urls http://10.0.0.1:2379 \\\n    \
--listen-peer-urls http://10.0.0.1:2380 \\\n    \
--initial-cluster n1=http://10.0.0.1:2380,n2=http://10.0.0.2:2380,n3=http://10.0.0.3:2380")]
pub(crate) struct ServeArgs {
    /// A file with the same names as keys, in TOML or in etcd's YAML
    #[arg(long, value_name = "FILE", env = "QUORATE_CONFIG")]
    config: Option<PathBuf>,

    /// The same, under etcd's name
    #[arg(long, value_name = "FILE", env = "QUORATE_CONFIG_FILE", conflicts_with = "config")]
    config_file: Option<PathBuf>,

    /// This node's name, one of those in --initial-cluster
    #[arg(long, env = "QUORATE_NAME", default_value_t = Settings::default().name)]
    name: String,

    /// The rack or availability zone of this node; the replicas of a shard go to different zones
    #[arg(long, value_name = "NAME", env = "QUORATE_ZONE")]
    zone: Option<String>,

    /// Where everything is kept [default: NAME.quorate]
    #[arg(long, value_name = "DIR", env = "QUORATE_DATA_DIR")]
    data_dir: Option<PathBuf>,

    /// Where the write-ahead log of a new node is kept, if it has a disk of its own [default: in --data-dir]
    #[arg(long, value_name = "DIR", env = "QUORATE_WAL_DIR")]
    wal_dir: Option<PathBuf>,

    /// Where to listen for clients, by address; unix://PATH for a Unix socket
    #[arg(long, value_name = "URLS", value_delimiter = ',', env = "QUORATE_LISTEN_CLIENT_URLS")]
    #[arg(default_values_t = Settings::default().listen_client_urls)]
    listen_client_urls: Vec<String>,

    /// More addresses to listen on for clients, with the same services as --listen-client-urls
    #[arg(
        long,
        value_name = "URLS",
        value_delimiter = ',',
        env = "QUORATE_LISTEN_CLIENT_HTTP_URLS"
    )]
    listen_client_http_urls: Vec<String>,

    /// What clients are told to connect to [default: as --listen-client-urls]
    #[arg(long, value_name = "URLS", value_delimiter = ',', env = "QUORATE_ADVERTISE_CLIENT_URLS")]
    advertise_client_urls: Vec<String>,

    /// Where to listen for the other members, by address; port 0 for any, if there will be no other members
    #[arg(long, value_name = "URLS", value_delimiter = ',', env = "QUORATE_LISTEN_PEER_URLS")]
    #[arg(default_values_t = Settings::default().listen_peer_urls)]
    listen_peer_urls: Vec<String>,

    /// Where the other members reach this node [default: as in --initial-cluster, or as --listen-peer-urls]
    #[arg(long, value_name = "URLS", value_delimiter = ',')]
    #[arg(env = "QUORATE_INITIAL_ADVERTISE_PEER_URLS")]
    initial_advertise_peer_urls: Vec<String>,

    /// All members, this one included: NAME=URL,NAME=URL,… with an entry for each peer URL [default: this node alone]
    ///
    /// This, --initial-cluster-token, --initial-cluster-state and --initial-advertise-peer-urls count only for a node without
    /// data. A node with data reads its cluster from there.
    #[arg(long, value_name = "MEMBERS", value_delimiter = ',', env = "QUORATE_INITIAL_CLUSTER")]
    initial_cluster: Vec<String>,

    /// Find the members in the SRV records _etcd-server-ssl._tcp and _etcd-server._tcp of this domain, not in --initial-cluster
    #[arg(long, value_name = "DOMAIN", env = "QUORATE_DISCOVERY_SRV")]
    discovery_srv: Option<String>,

    /// Tells clusters in one domain apart: their records are _etcd-server-ssl-NAME._tcp and _etcd-server-NAME._tcp
    #[arg(long, value_name = "NAME", env = "QUORATE_DISCOVERY_SRV_NAME")]
    discovery_srv_name: Option<String>,

    /// Tells clusters apart: the same on all members, another for each cluster
    #[arg(long, value_name = "TOKEN", env = "QUORATE_INITIAL_CLUSTER_TOKEN")]
    #[arg(default_value_t = Settings::default().initial_cluster_token)]
    initial_cluster_token: String,

    /// new: form a cluster with the other members; existing: join one
    #[arg(long, value_name = "STATE", env = "QUORATE_INITIAL_CLUSTER_STATE")]
    #[arg(default_value_t = Settings::default().initial_cluster_state)]
    #[arg(value_parser = clap::builder::PossibleValuesParser::new(["new", "existing"]).map(String::from))]
    initial_cluster_state: String,

    /// Begin a new cluster as soon as a majority is there, as etcd does. Not for members that have held data: it can be lost
    ///
    /// Members whose directories were emptied are new to each other. If they are a majority, they may begin an empty cluster
    /// instead of the old one, or elect a member that lacks the last writes. Without this, a new cluster begins once every
    /// member was heard.
    #[arg(long, env = "QUORATE_FOUND_WITH_MAJORITY", action = ArgAction::Set)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(default_value_t = false, value_name = "BOOL")]
    found_with_majority: bool,

    /// Make this node the only member of a new cluster, as `quorate recover --yes` does; for a majority that is lost for good
    #[arg(long, env = "QUORATE_FORCE_NEW_CLUSTER", action = ArgAction::Set)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(default_value_t = false, value_name = "BOOL")]
    force_new_cluster: bool,

    /// How often a leader shows that it lives, in milliseconds
    #[arg(long, value_name = "MS", env = "QUORATE_HEARTBEAT_INTERVAL")]
    #[arg(default_value_t = Settings::default().heartbeat_interval_ms)]
    heartbeat_interval: u64,

    /// How long a follower waits for its leader, at least, in milliseconds; at least 5 heartbeats [default: 500, or 5 heartbeats]
    #[arg(long, value_name = "MS", env = "QUORATE_ELECTION_TIMEOUT")]
    election_timeout: Option<u64>,

    /// The largest request a client may send
    #[arg(long, value_name = "BYTES", env = "QUORATE_MAX_REQUEST_BYTES")]
    #[arg(default_value_t = Settings::default().max_request_bytes)]
    max_request_bytes: u64,

    /// After how many writes the store is made durable, at the latest, and the log before it let go
    #[arg(long, value_name = "WRITES", env = "QUORATE_SNAPSHOT_COUNT")]
    #[arg(default_value_t = Settings::default().snapshot_count)]
    snapshot_count: u64,

    /// The largest size of the etcd keys on the disk; beyond it, only requests that free space are accepted; 0 or less: no limit
    #[arg(long, value_name = "BYTES", env = "QUORATE_QUOTA_BACKEND_BYTES", default_value_t = 0)]
    quota_backend_bytes: i64,

    /// The largest size of this node's Redis data on the disk; beyond it, the cluster refuses commands that grow it; 0: no limit
    #[arg(long, value_name = "BYTES", env = "QUORATE_REDIS_QUOTA_BYTES", default_value_t = 0)]
    redis_quota_bytes: u64,

    /// The largest size of this node's Kafka partitions on the disk; beyond it, the cluster refuses new records; 0: no limit
    #[arg(long, value_name = "BYTES", env = "QUORATE_KAFKA_QUOTA_BYTES", default_value_t = 0)]
    kafka_quota_bytes: u64,

    /// Where to be asked for metrics and health, and for nothing else, by address
    #[arg(long, value_name = "URLS", value_delimiter = ',', env = "QUORATE_LISTEN_METRICS_URLS")]
    listen_metrics_urls: Vec<String>,

    /// Put the keys of the etcd API into so many shards, up to 64, once all members run with this flag; it can't be undone
    #[arg(long, value_name = "N", env = "QUORATE_SHARDS")]
    #[arg(default_value_t = Settings::default().shards)]
    shards: usize,

    /// Serve the Redis API too, beside each port for clients: at 6379, and for cluster clients at 6380, if that is 2379
    #[arg(long, env = "QUORATE_REDIS", action = ArgAction::Set)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(default_value_t = false, value_name = "BOOL")]
    redis: bool,

    /// How far above each port for clients that of the Redis API is; the same at all nodes
    #[arg(long, value_name = "N", env = "QUORATE_REDIS_PORT_OFFSET")]
    #[arg(default_value_t = Settings::default().redis_port_offset)]
    redis_port_offset: u16,

    /// With how many shards the keys of the Redis API begin, up to 1,024; it counts only when the cluster first runs with --redis
    #[arg(long, value_name = "N", env = "QUORATE_REDIS_SHARDS")]
    #[arg(default_value_t = Settings::default().redis_shards)]
    redis_shards: usize,

    /// How many threads of each node run shards, each with a log of its own, up to 16; it counts only when the first shards begin
    #[arg(long, value_name = "N", env = "QUORATE_EVENT_LOOPS")]
    #[arg(default_value_t = Settings::default().event_loops)]
    event_loops: usize,

    /// With --redis, about how many bytes of memory cache keys; 0 for none [default: a sixteenth of the memory, up to 512 MiB]
    #[arg(long, value_name = "BYTES", env = "QUORATE_REDIS_CACHE_BYTES")]
    redis_cache_bytes: Option<u64>,

    #[command(flatten)]
    redis_clients: redis::RedisFlags,

    #[command(flatten)]
    kafka: kafka::KafkaFlags,

    /// How many operations a block of a transaction may have
    #[arg(long, value_name = "N", env = "QUORATE_MAX_TXN_OPS")]
    #[arg(default_value_t = Settings::default().max_txn_ops)]
    max_txn_ops: usize,

    /// How many learners the cluster may have; the leader's value counts
    #[arg(long, value_name = "N", env = "QUORATE_MAX_LEARNERS")]
    #[arg(default_value_t = Settings::default().max_learners)]
    max_learners: usize,

    /// How many calls one connection may have under way
    #[arg(long, value_name = "N", env = "QUORATE_MAX_CONCURRENT_STREAMS")]
    #[arg(default_value_t = Settings::default().max_concurrent_streams)]
    max_concurrent_streams: u32,

    /// How often a silent client is asked whether it is still there; 0 for never
    #[arg(long, value_name = "TIME", env = "QUORATE_GRPC_KEEPALIVE_INTERVAL")]
    #[arg(default_value_t = Settings::default().grpc_keepalive_interval)]
    grpc_keepalive_interval: String,

    /// How long it may take to answer that until its connection is closed
    #[arg(long, value_name = "TIME", env = "QUORATE_GRPC_KEEPALIVE_TIMEOUT")]
    #[arg(default_value_t = Settings::default().grpc_keepalive_timeout)]
    grpc_keepalive_timeout: String,

    /// How often a watcher that asks for it is told how far the store is
    #[arg(long, value_name = "TIME", env = "QUORATE_WATCH_PROGRESS_NOTIFY_INTERVAL")]
    #[arg(default_value_t = Settings::default().watch_progress_notify_interval)]
    watch_progress_notify_interval: String,

    /// What --auto-compaction-retention counts: periodic (time) or revision
    #[arg(long, value_name = "MODE", env = "QUORATE_AUTO_COMPACTION_MODE")]
    #[arg(default_value_t = Settings::default().auto_compaction_mode)]
    auto_compaction_mode: String,

    /// How much history is kept: hours, a time such as 30m, or so many revisions; 0: all of it
    #[arg(long, value_name = "HISTORY", env = "QUORATE_AUTO_COMPACTION_RETENTION")]
    #[arg(default_value_t = Settings::default().auto_compaction_retention)]
    auto_compaction_retention: String,

    /// How often replicas are compared, and their files checked; 0: never
    ///
    /// Each member reads all of its data for that, in the background. A damaged replica is replaced. If a member's etcd keys
    /// differ from those of the majority, the leader raises the alarm CORRUPT for it, and the cluster refuses changes until the
    /// alarm is cleared. In etcd this check is off by default; here it is on, because corruption is otherwise never noticed.
    #[arg(long, value_name = "TIME", env = "QUORATE_CORRUPT_CHECK_TIME")]
    #[arg(default_value_t = Settings::default().corrupt_check_time)]
    corrupt_check_time: String,

    /// How users prove who they are: simple, or jwt and its options
    #[arg(long, value_name = "TYPE", env = "QUORATE_AUTH_TOKEN")]
    #[arg(default_value_t = Settings::default().auth_token)]
    auth_token: String,

    /// For how long such a proof holds, in seconds
    #[arg(long, value_name = "SECONDS", env = "QUORATE_AUTH_TOKEN_TTL")]
    #[arg(default_value_t = Settings::default().auth_token_ttl)]
    auth_token_ttl: u64,

    /// How much work it is to check a password, 4 to 31
    #[arg(long, value_name = "COST", env = "QUORATE_BCRYPT_COST")]
    #[arg(default_value_t = Settings::default().bcrypt_cost)]
    bcrypt_cost: u32,

    /// Log each change through a client API with its user and its outcome
    #[arg(long, env = "QUORATE_AUDIT", action = ArgAction::Set)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(default_value_t = false, value_name = "BOOL")]
    audit: bool,

    /// Serve Consul's HTTP API under /v1/ of the client port: services, health checks, configuration keys and sessions
    #[arg(long, env = "QUORATE_CONSUL", action = ArgAction::Set)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(default_value_t = false, value_name = "BOOL")]
    consul: bool,

    #[command(flatten)]
    services: services::ServicesFlags,

    /// The hosts that HTTP clients may call this node by where TLS isn't spoken, without ports; * for any
    ///
    /// A page can give its own host this node's address once it is loaded, and then speak to the node as if it came from
    /// there. gRPC is not concerned. Hosts of this machine, such as localhost, are not added by themselves.
    #[arg(long, value_name = "HOSTS", value_delimiter = ',', env = "QUORATE_HOST_WHITELIST")]
    #[arg(default_values_t = Settings::default().host_whitelist)]
    host_whitelist: Vec<String>,

    /// The origins whose pages may use the JSON gateway, with their schemes; * for all, as if none is given
    #[arg(long, value_name = "ORIGINS", value_delimiter = ',', env = "QUORATE_CORS")]
    cors: Vec<String>,

    #[command(flatten)]
    tls: TlsArgs,

    #[command(flatten)]
    traces: TraceArgs,

    #[command(flatten)]
    log: LogArgs,

    #[command(flatten)]
    foreign: ForeignFlags,

    /// Stop when the standard input ends: how the nodes of `quorate up` end with it, however it ends
    #[arg(long, hide = true)]
    exit_with_stdin: bool,

    /// Run with this deliberate bug, for `quorate torture`; only a build with the feature `mutants` can
    #[arg(long, hide = true, value_name = "NAME")]
    mutant: Option<String>,

    /// Where the flags come from.
    #[arg(skip)]
    pub(crate) sources: flags::Sources,

    /// Warnings about variables, and keys of the file, that have no effect.
    #[arg(skip)]
    pub(crate) warnings: Vec<String>,
}

impl ServeArgs {
    /// Checks settings. An error names the variable or the file that is to blame.
    fn config(&self, settings: Settings) -> Result<Config, CliError> {
        let mut config = Config::for_start(settings).map_err(|error| {
            let blamed = self.sources.blame(&error.to_string());
            blamed.map_or_else(|| CliError::misuse(error), CliError::Misuse)
        })?;
        config.version = crate::version::own();
        if let Some(name) = &self.mutant {
            config.mutants = quorate_server::mutant(name).map_err(CliError::Misuse)?;
            config.warnings.push(format!("this node has the deliberate bug {name}; it loses data"));
        }
        config.warnings.extend(self.warnings.iter().chain(&self.foreign.warnings).cloned());
        Ok(config)
    }

    /// What was said about the node, still as text.
    pub(crate) fn settings(&self) -> Settings {
        Settings {
            name: self.name.clone(),
            data_dir: self.data_dir.clone(),
            wal_dir: self.wal_dir.clone(),
            listen_client_urls: self.listen_client_urls.clone(),
            listen_client_http_urls: self.listen_client_http_urls.clone(),
            advertise_client_urls: self.advertise_client_urls.clone(),
            listen_peer_urls: self.listen_peer_urls.clone(),
            initial_advertise_peer_urls: self.initial_advertise_peer_urls.clone(),
            initial_cluster: self.initial_cluster.clone(),
            discovery_srv: self.discovery_srv.clone().unwrap_or_default(),
            discovery_srv_name: self.discovery_srv_name.clone().unwrap_or_default(),
            initial_cluster_token: self.initial_cluster_token.clone(),
            initial_cluster_state: self.initial_cluster_state.clone(),
            found_with_majority: self.found_with_majority,
            heartbeat_interval_ms: self.heartbeat_interval,
            election_timeout_ms: self.election_timeout.unwrap_or_else(|| {
                Settings::default()
                    .election_timeout_ms
                    .max(self.heartbeat_interval.saturating_mul(5))
            }),
            max_request_bytes: self.max_request_bytes,
            snapshot_count: self.snapshot_count,
            quota_backend_bytes: u64::try_from(self.quota_backend_bytes).unwrap_or_default(),
            redis_quota_bytes: self.redis_quota_bytes,
            kafka_quota_bytes: self.kafka_quota_bytes,
            client_tls: self.tls.client(),
            peer_tls: self.tls.peer(),
            tls_min_version: self.tls.tls_min_version.clone(),
            tls_max_version: self.tls.tls_max_version.clone(),
            cipher_suites: self.tls.cipher_suites.clone(),
            self_signed_cert_validity: self.tls.self_signed_cert_validity,
            listen_metrics_urls: self.listen_metrics_urls.clone(),
            redis: self.redis,
            redis_port_offset: self.redis_port_offset,
            redis_shards: self.redis_shards,
            redis_cache_bytes: self.redis_cache_bytes,
            redis_socket: self.redis_clients.redis_socket.clone(),
            redis_socket_mode: self.redis_clients.redis_socket_mode.clone(),
            redis_sentinel_names: self.redis_clients.redis_sentinel_names.clone(),
            kafka: self.kafka.kafka,
            kafka_port_offset: self.kafka.kafka_port_offset,
            kafka_listen: self.kafka.kafka_listen.clone(),
            kafka_advertise: self.kafka.kafka_advertise.clone(),
            kafka_partitions: self.kafka.kafka_partitions,
            kafka_auto_create_topics: self.kafka.kafka_auto_create_topics,
            shards: self.shards,
            event_loops: self.event_loops,
            zone: self.zone.clone().unwrap_or_default(),
            max_txn_ops: self.max_txn_ops,
            max_learners: self.max_learners,
            max_concurrent_streams: self.max_concurrent_streams,
            grpc_keepalive_interval: self.grpc_keepalive_interval.clone(),
            grpc_keepalive_timeout: self.grpc_keepalive_timeout.clone(),
            watch_progress_notify_interval: self.watch_progress_notify_interval.clone(),
            auto_compaction_mode: self.auto_compaction_mode.clone(),
            auto_compaction_retention: self.auto_compaction_retention.clone(),
            corrupt_check_time: self.corrupt_check_time.clone(),
            auth_token: self.auth_token.clone(),
            auth_token_ttl: self.auth_token_ttl,
            bcrypt_cost: self.bcrypt_cost,
            audit: self.audit,
            consul: self.consul,
            listen_dns: self.services.listen_dns.clone(),
            probe_networks: self.services.probe_networks.clone(),
            host_whitelist: self.host_whitelist.clone(),
            cors: self.cors.clone(),
            spans: self.traces.spans(),
        }
    }
}

/// Gives way to the event loop, on a thread for blocking work. Many clients may ask for long answers at the same time, and as
/// many threads read them from the store. With the same priority, the event loop would have to wait for all of them.
fn yield_to_event_loop() {
    /// Each step is about a quarter less time where there is too little for all.
    const NICER_BY: i32 = 10;
    // Elsewhere this is about the whole process. If it fails, long answers only take more from the others.
    if cfg!(target_os = "linux") {
        let _ = rustix::process::nice(NICER_BY);
    }
}

/// Runs a node until it stops. An error goes to the log, once that has started.
pub(crate) fn run(args: ServeArgs) -> Result<ExitCode, CliError> {
    let config = args.config(args.settings())?;
    let is_seen = args.log.start()?;
    let runtime = event_loop(yield_to_event_loop)?;
    let (force_new_cluster, exit_with_stdin) = (args.force_new_cluster, args.exit_with_stdin);
    let outcome = run_as_task(&runtime, async move {
        if force_new_cluster {
            crate::recover::force_new_cluster(&config.data_dir)?;
        }
        let told_to_stop = told_to_stop(exit_with_stdin).map_err(CliError::Runtime)?;
        quorate_server::serve(config, told_to_stop).await.map_err(CliError::not_done)
    });
    // Whatever is still running holds nothing that must be kept: what was acknowledged is on the disk.
    runtime.shutdown_background();
    let Err(error) = outcome else { return Ok(ExitCode::SUCCESS) };
    tracing::error!("{error}");
    if is_seen { Ok(ExitCode::from(error.exit_code())) } else { Err(error) }
}

/// One thread: what a node does for a request is less than handing it to another thread would cost.
fn event_loop(on_thread_start: fn()) -> Result<LocalRuntime, CliError> {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .on_thread_start(on_thread_start)
        .build_local(LocalOptions::default())
        .map_err(CliError::Runtime)
}

/// Ends when the process is asked to stop: by Ctrl-C, by SIGTERM, or by the end of its standard input.
fn told_to_stop(exit_with_stdin: bool) -> std::io::Result<impl Future<Output = ()>> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let (parent_lives, parent_ended) = tokio::sync::oneshot::channel::<()>();
    if exit_with_stdin {
        // A thread of its own, as a read of the standard input cannot be cancelled.
        std::thread::spawn(move || {
            let _ = std::io::copy(&mut std::io::stdin().lock(), &mut std::io::sink());
            drop(parent_lives);
        });
    } else {
        // Nothing watches the standard input, so its end must never be reported.
        std::mem::forget(parent_lives);
    }
    Ok(async move {
        tokio::select! {
            _ = interrupt.recv() => tracing::info!("interrupted"),
            _ = terminate.recv() => tracing::info!("told to stop"),
            _ = parent_ended => tracing::info!("the standard input ended, and so does this node"),
        }
    })
}
