//! The configuration of a node: as users write it ([`Settings`]), and as the server uses it ([`Config`]).
//!
//! A [`Settings`] is text, under the names of the flags; a [`Config`] exists only once every rule between its parts
//! has been checked. So code that has a [`Config`] never checks a URL or a name again.
//!
//! **Identities are part of the format.** Members identify each other, and their logs, by ids that each of them computes
//! from the same settings. Two versions that computed them differently could not form a cluster. See [`member_id`] and
//! [`cluster_id`], and [`Beginning`] for a cluster that begins with a backup.
//!
//! A node that joins a cluster has its ids from there; those that are computed here then only tell members apart.
//!
//! A node that has data does not need these ids: its directory says which member it is ([`Config::for_start`]).

use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use quorate_admin::spans::SpanConfig;
use quorate_agent::Networks;
use quorate_core::NodeId;
use quorate_frontend::version::Version;
use quorate_node::directory::{RANGES_MAX, SHARDS_MAX};
use quorate_node::event_loops::EVENT_LOOPS_MAX;
use quorate_storage::data_dir;
use quorate_storage::vfs::DiskVfs;

mod addresses;
mod error;
mod identity;
mod kafka;
mod limits;
mod members;
mod pages;
mod redis;
mod services;
mod srv;
mod tls;
mod url;

#[cfg(test)]
mod tests;

pub use error::ConfigError;
pub use identity::{Beginning, cluster_id, member_id};
pub use kafka::KafkaConfig;
pub use limits::{AuthToken, AutoCompaction, BadValue, read_duration};
pub use redis::{RedisConfig, RedisListener, SocketFile};
pub use tls::{SelfSigned, TlsConfig, TlsFault, TlsSettings};
pub use url::{HttpUrl, UrlFault};

use addresses::{client_listeners, parse_listeners, ports_of};
use members::{Founders, check_name};

/// How many heartbeats an election timeout must span, so that one late heartbeat does not unseat a leader.
const HEARTBEATS_PER_ELECTION_TIMEOUT_MIN: u64 = 5;
/// Longer than this, a cluster is down for longer after a failure than anyone means it to be. It is etcd's limit too.
const ELECTION_TIMEOUT_MS_MAX: u64 = 50_000;
/// A request travels as one frame between peers and lies in one record of the log; both hold 64 MiB at most.
const MAX_REQUEST_BYTES_MAX: u64 = 32 << 20;

/// A cluster. Told apart by id so that a node of one never takes part in another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClusterId(pub u64);

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}", self.0)
    }
}

/// What a person wrote, under the names of the flags. [`Settings::default`] is a cluster of one on this machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// `--name`
    pub name: String,
    /// `--zone`; empty for none
    pub zone: String,
    /// `--data-dir`; `NAME.quorate` unless given.
    pub data_dir: Option<PathBuf>,
    /// `--wal-dir`; in the data directory unless given.
    pub wal_dir: Option<PathBuf>,
    /// `--listen-client-urls`
    pub listen_client_urls: Vec<String>,
    /// `--listen-client-http-urls`
    pub listen_client_http_urls: Vec<String>,
    /// `--advertise-client-urls`; as `--listen-client-urls` if empty.
    pub advertise_client_urls: Vec<String>,
    /// `--listen-peer-urls`
    pub listen_peer_urls: Vec<String>,
    /// `--initial-advertise-peer-urls`; as `--listen-peer-urls` if empty.
    pub initial_advertise_peer_urls: Vec<String>,
    /// `--initial-cluster`, one `NAME=URL` each; this node alone if empty.
    pub initial_cluster: Vec<String>,
    /// `--discovery-srv`; empty for none. [`Config::for_start`] looks it up.
    pub discovery_srv: String,
    /// `--discovery-srv-name`
    pub discovery_srv_name: String,
    /// `--initial-cluster-token`
    pub initial_cluster_token: String,
    /// `--initial-cluster-state`: `new` or `existing`.
    pub initial_cluster_state: String,
    /// `--found-with-majority`
    pub found_with_majority: bool,
    /// `--heartbeat-interval`, in milliseconds.
    pub heartbeat_interval_ms: u64,
    /// `--election-timeout`, in milliseconds.
    pub election_timeout_ms: u64,
    /// `--max-request-bytes`
    pub max_request_bytes: u64,
    /// `--snapshot-count`
    pub snapshot_count: u64,
    /// `--quota-backend-bytes`; 0 for none.
    pub quota_backend_bytes: u64,
    /// `--redis-quota-bytes`; 0 for none.
    pub redis_quota_bytes: u64,
    /// `--kafka-quota-bytes`; 0 for none.
    pub kafka_quota_bytes: u64,
    /// What is said about TLS for clients.
    pub client_tls: TlsSettings,
    /// What is said about TLS between peers.
    pub peer_tls: TlsSettings,
    /// `--tls-min-version`
    pub tls_min_version: String,
    /// `--tls-max-version`; the latest if empty.
    pub tls_max_version: String,
    /// `--cipher-suites`; all supported ones if empty.
    pub cipher_suites: Vec<String>,
    /// `--self-signed-cert-validity`, in years.
    pub self_signed_cert_validity: u32,
    /// `--listen-metrics-urls`
    pub listen_metrics_urls: Vec<String>,
    /// `--redis`
    pub redis: bool,
    /// `--redis-port-offset`
    pub redis_port_offset: u16,
    /// `--redis-shards`
    pub redis_shards: usize,
    /// `--redis-cache-bytes`
    pub redis_cache_bytes: Option<u64>,
    /// `--redis-socket`
    pub redis_socket: Option<PathBuf>,
    /// `--redis-socket-mode`, in octal.
    pub redis_socket_mode: String,
    /// `--redis-sentinel-names`
    pub redis_sentinel_names: Vec<String>,
    /// `--kafka`
    pub kafka: bool,
    /// `--kafka-port-offset`
    pub kafka_port_offset: u16,
    /// `--kafka-listen`; beside the ports for clients unless given.
    pub kafka_listen: Option<String>,
    /// `--kafka-advertise`
    pub kafka_advertise: Option<String>,
    /// `--kafka-partitions`
    pub kafka_partitions: usize,
    /// `--kafka-auto-create-topics`
    pub kafka_auto_create_topics: bool,
    /// `--shards`
    pub shards: usize,
    /// `--event-loops`
    pub event_loops: usize,
    /// `--max-txn-ops`
    pub max_txn_ops: usize,
    /// `--max-learners`
    pub max_learners: usize,
    /// `--max-concurrent-streams`
    pub max_concurrent_streams: u32,
    /// `--grpc-keepalive-interval`; 0 for never.
    pub grpc_keepalive_interval: String,
    /// `--grpc-keepalive-timeout`
    pub grpc_keepalive_timeout: String,
    /// `--watch-progress-notify-interval`
    pub watch_progress_notify_interval: String,
    /// `--auto-compaction-mode`: `periodic` or `revision`.
    pub auto_compaction_mode: String,
    /// `--auto-compaction-retention`; 0 for no automatic compaction.
    pub auto_compaction_retention: String,
    /// `--corrupt-check-time`; 0 for never.
    pub corrupt_check_time: String,
    /// `--auth-token`
    pub auth_token: String,
    /// `--auth-token-ttl`, in seconds.
    pub auth_token_ttl: u64,
    /// `--bcrypt-cost`
    pub bcrypt_cost: u32,
    /// `--audit`
    pub audit: bool,
    /// `--consul`
    pub consul: bool,
    /// `--listen-dns`
    pub listen_dns: Vec<String>,
    /// `--probe-networks`
    pub probe_networks: Vec<String>,
    /// `--host-whitelist`
    pub host_whitelist: Vec<String>,
    /// `--cors`
    pub cors: Vec<String>,
    /// `--enable-distributed-tracing` and the flags that begin with `--distributed-tracing-`.
    pub spans: Option<SpanConfig>,
}

impl Default for Settings {
    fn default() -> Self {
        Settings {
            name: "default".into(),
            zone: String::new(),
            data_dir: None,
            wal_dir: None,
            listen_client_urls: vec!["http://127.0.0.1:2379".into()],
            listen_client_http_urls: Vec::new(),
            advertise_client_urls: Vec::new(),
            listen_peer_urls: vec!["http://127.0.0.1:2380".into()],
            initial_advertise_peer_urls: Vec::new(),
            initial_cluster: Vec::new(),
            discovery_srv: String::new(),
            discovery_srv_name: String::new(),
            initial_cluster_token: "quorate-cluster".into(),
            initial_cluster_state: "new".into(),
            found_with_majority: false,
            heartbeat_interval_ms: 50,
            election_timeout_ms: 500,
            max_request_bytes: 1_572_864,
            snapshot_count: 1_000_000,
            quota_backend_bytes: 0,
            redis_quota_bytes: 0,
            kafka_quota_bytes: 0,
            client_tls: TlsSettings::default(),
            peer_tls: TlsSettings::default(),
            tls_min_version: "TLS1.2".into(),
            tls_max_version: String::new(),
            cipher_suites: Vec::new(),
            self_signed_cert_validity: 1,
            listen_metrics_urls: Vec::new(),
            redis: false,
            redis_port_offset: 4000,
            redis_shards: 1,
            redis_cache_bytes: None,
            redis_socket: None,
            redis_socket_mode: "600".into(),
            redis_sentinel_names: vec![quorate_api_redis::settings::SENTINEL_NAME.into()],
            kafka: false,
            kafka_port_offset: 9092 - 2379,
            kafka_listen: None,
            kafka_advertise: None,
            kafka_partitions: 1,
            kafka_auto_create_topics: true,
            shards: 0,
            event_loops: 1,
            max_txn_ops: 128,
            max_learners: 1,
            max_concurrent_streams: 1 << 16,
            grpc_keepalive_interval: "60s".into(),
            grpc_keepalive_timeout: "20s".into(),
            watch_progress_notify_interval: "10m".into(),
            auto_compaction_mode: "periodic".into(),
            auto_compaction_retention: "0".into(),
            corrupt_check_time: "4h".into(),
            auth_token: "simple".into(),
            auth_token_ttl: 300,
            bcrypt_cost: 10,
            audit: false,
            consul: false,
            listen_dns: Vec::new(),
            probe_networks: Vec::new(),
            host_whitelist: vec!["*".into()],
            cors: Vec::new(),
            spans: None,
        }
    }
}

/// One node of the cluster, as every node knows it from the start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// Computed from the peer URL and the cluster's token; see [`member_id`].
    pub id: NodeId,
    /// What people call it.
    pub name: String,
    /// Where the other members reach it: the least of its URLs, so that their order in the flags does not matter.
    pub peer_url: HttpUrl,
    /// Where else they reach it.
    pub other_peer_urls: Vec<HttpUrl>,
}

/// Whether a node without data begins a cluster or joins one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClusterState {
    /// It begins one, with the other members.
    New,
    /// It joins one that is there.
    Existing,
}

/// Where a node listens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Listener {
    /// The address to bind.
    pub address: SocketAddr,
    /// Whether TLS is spoken there.
    pub is_tls: bool,
}

/// What one node runs with. Immutable, and consistent in itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// This node's id: that of the member with its name.
    pub node: NodeId,
    /// This node's name.
    pub name: String,
    /// Its zone; empty if it has none.
    pub zone: String,
    /// The cluster it belongs to.
    pub cluster: ClusterId,
    /// What tells this cluster apart from others with the same members.
    pub token: String,
    /// All nodes of the cluster, this one among them, in order of their ids. No two share a name, an id or a URL.
    pub members: Vec<Member>,
    /// Where the other members reach this node.
    pub peer_url: HttpUrl,
    /// Whether it begins the cluster or joins it, if it has no data yet.
    pub cluster_state: ClusterState,
    /// Whether it begins one without having heard from every member.
    pub founds_with_majority: bool,
    /// A deliberate bug, which only a build for tests can have.
    pub mutants: quorate_core::Mutants,
    /// The version that the node reports. The binary sets it.
    pub version: Version,
    /// Everything that the node keeps is under this directory. It need not exist yet.
    pub data_dir: PathBuf,
    /// The directory for a new log, if it is not to be in `data_dir`.
    pub wal_dir: Option<PathBuf>,
    /// The addresses at which the node listens for clients, without duplicates.
    pub listen_client: Vec<Listener>,
    /// The Unix sockets at which it listens for clients.
    pub listen_client_sockets: Vec<PathBuf>,
    /// Where peers are listened for. None twice, none that is for clients, and none at all for a lone `redis-server`.
    pub listen_peer: Vec<Listener>,
    /// Where metrics are asked for, and nothing else is; none that is listened on otherwise.
    pub listen_metrics: Vec<Listener>,
    /// The Redis API, if the node serves it.
    pub redis: Option<RedisConfig>,
    /// The Kafka API, if the node serves it.
    pub kafka: Option<KafkaConfig>,
    /// With how many shards etcd's keyspace begins, if it has none yet; 0 leaves its keys in root.
    pub shards: u32,
    /// With how many shards the hash keyspace begins, if this node creates it.
    pub redis_shards: u32,
    /// The Redis users that are stored at each start.
    pub redis_users: quorate_api_redis::acl::Configured,
    /// How much memory caches keys of the hash keyspace; none for a size that follows the machine's memory.
    pub redis_cache_bytes: Option<u64>,
    /// How many event loops it gets then.
    pub event_loops: u32,
    /// What clients are told to connect to.
    pub advertise_client_urls: Vec<String>,
    /// How often a leader lets its followers know that it lives.
    pub heartbeat_interval: Duration,
    /// How long a follower waits for its leader, at least, before it stands for election.
    pub election_timeout: Duration,
    /// The largest request that a client may send.
    pub max_request_bytes: usize,
    /// After how many entries the store is made durable, at the latest, and the log before it let go.
    pub snapshot_count: u64,
    /// How large the store may be, in bytes on the disk, until no more writes are taken.
    pub quota_bytes: Option<u64>,
    /// The same for this node's replicas of the Redis keyspace together.
    pub redis_quota_bytes: Option<u64>,
    /// How large this node's replicas of Kafka's partitions may be together.
    pub kafka_quota_bytes: Option<u64>,
    /// TLS on the client port, if it is spoken there.
    pub client_tls: Option<TlsConfig>,
    /// TLS between peers, if it is spoken to any.
    pub peer_tls: Option<TlsConfig>,
    /// How many operations a block of a transaction may have.
    pub txn_operations_max: usize,
    /// The most learners that the cluster may have.
    pub learners_max: usize,
    /// How many calls one connection may have under way.
    pub calls_per_connection_max: u32,
    /// How often a client that is silent is asked whether it is still there; none for never.
    pub keep_alive_interval: Option<Duration>,
    /// How long it may take to answer that.
    pub keep_alive_timeout: Duration,
    /// How often a watcher that asks for it is told how far the store is.
    pub progress_notify_interval: Duration,
    /// How history is compacted by itself, if it is.
    pub auto_compaction: Option<AutoCompaction>,
    /// How often the leader has the members' data compared, if ever.
    pub corrupt_check_time: Option<Duration>,
    /// How users prove who they are.
    pub auth_token: AuthToken,
    /// For how long such a proof holds.
    pub auth_token_ttl: Duration,
    /// How much work it is to check a password: 4 to 31, one more for twice as much.
    pub bcrypt_cost: u32,
    /// Whether each change is logged, with its user and its outcome.
    pub audit: bool,
    /// Whether the client port serves Consul's HTTP API.
    pub consul: bool,
    /// Where the registry's DNS is served; nowhere without `consul`.
    pub listen_dns: Vec<SocketAddr>,
    /// What HTTP and TCP checks may connect to.
    pub probe_networks: Networks,
    /// The hosts that HTTP clients may call the node by where TLS isn't spoken; any if it is empty or has `*`.
    pub host_whitelist: Vec<String>,
    /// The origins whose pages may use the JSON gateway. The node's own always may. Any may if this is empty or has `*`.
    pub cors: Vec<String>,
    /// The trace collector that spans are sent to, if there is one.
    pub spans: Option<SpanConfig>,
    /// What was said and has no effect, for a person to read.
    pub warnings: Vec<String>,
}

impl Settings {
    /// The data directory.
    fn data_dir(&self) -> PathBuf {
        let dir = self.data_dir.clone();
        dir.unwrap_or_else(|| PathBuf::from(format!("{}.quorate", self.name)))
    }
}

impl Config {
    /// As [`Config::from_settings`], for a node that is about to start. If its data directory says which member it is, the
    /// settings for founding a cluster have no effect, and errors in them are only warnings. This is as in etcd.
    pub fn for_start(mut settings: Settings) -> Result<Self, ConfigError> {
        // If the directory can't be read, the errors of the settings are reported.
        let identity = data_dir::identity_at(&DiskVfs, &settings.data_dir()).ok().flatten();
        let has_data = identity.is_some();
        // A crash during the first start may have left the identity without the members that it was computed from.
        let lacks_founders = |it: data_dir::Identity| {
            it.origin == data_dir::Origin::Founded
                && crate::founders::read(&settings.data_dir(), &it).is_none()
        };
        if !settings.discovery_srv.is_empty() && identity.is_none_or(lacks_founders) {
            match srv::discover(&mut settings, &srv::Resolver::of_system()) {
                // Its log may name them.
                Err(error) if has_data => {
                    let mut config =
                        Self::for_start(Settings { discovery_srv: String::new(), ..settings })?;
                    config.warnings.push(error.to_string());
                    return Ok(config);
                }
                outcome => outcome?,
            }
        }
        let error = match Self::from_settings(settings.clone()) {
            Err(error) if has_data && error.is_about_founding() => error,
            outcome => return outcome,
        };
        let mut config = Self::from_settings(Settings {
            initial_cluster: Vec::new(),
            initial_advertise_peer_urls: Vec::new(),
            ..settings
        })?;
        config.warnings.push(format!(
            "{error}. This node starts all the same: its data directory says which member it is"
        ));
        Ok(config)
    }

    /// Checks every rule, and computes the ids. The first rule that does not hold is the error.
    pub fn from_settings(settings: Settings) -> Result<Self, ConfigError> {
        check_name(&settings.name)?;
        let cluster_state = cluster_state(&settings)?;
        check_timing(&settings)?;
        let max_request_bytes = max_request_bytes(&settings)?;
        if settings.snapshot_count == 0 {
            return Err(ConfigError::SnapshotCountZero);
        }

        let client = client_listeners("listen-client-urls", &settings.listen_client_urls)?;
        let (mut listen_client, listen_client_sockets) = (client.ports, client.sockets);
        let taken: &[_] = &[("listen-client-urls", &listen_client[..])];
        let peer = parse_listeners("listen-peer-urls", &settings.listen_peer_urls, taken)?;
        let taken: &[_] = &[taken[0], ("listen-peer-urls", &peer[..])];
        let more = |flag, urls: &[String], taken: &[_]| match urls {
            [] => Ok(Vec::new()),
            urls => parse_listeners(flag, urls, taken),
        };
        let http = more("listen-client-http-urls", &settings.listen_client_http_urls, taken)?;
        let taken: &[_] = &[taken[0], taken[1], ("listen-client-http-urls", &http[..])];
        let metrics = more("listen-metrics-urls", &settings.listen_metrics_urls, taken)?;
        let redis = redis::read(&settings, &listen_client)?;

        let data_dir = settings.data_dir();
        let mut warnings = pages::warnings(&settings);
        let advertise_client_urls = addresses::client_urls(
            &settings.advertise_client_urls,
            &settings.listen_client_urls,
            &mut warnings,
        )?;
        let kafka = kafka::read(&settings, &listen_client, &advertise_client_urls, &mut warnings)?;
        let (listen_dns, probe_networks) = services::read(&settings)?;
        listen_client.extend(http);
        let client_tls = client_side(&settings)?.plan(&settings, &data_dir, &mut warnings)?;
        let peer_tls = peer_side(&settings)?.plan(&settings, &data_dir, &mut warnings)?;
        let times = limits::Times::read(&settings)?;
        let auto_compaction = limits::auto_compaction(&settings)?;
        let auth_token = limits::auth_token(&settings.auth_token)?;

        let peer_urls = ports_of("listen-peer-urls", &settings.listen_peer_urls)?;
        let Founders { members, node, peer_url } = members::founders(&settings, &peer_urls)?;
        let txn_operations_max =
            limits::check_range("max-txn-ops", settings.max_txn_ops, 1, 1 << 20)?;
        Ok(Config {
            node,
            peer_url,
            cluster_state,
            founds_with_majority: settings.found_with_majority,
            mutants: Default::default(),
            version: Version::default(),
            cluster: cluster_id(&settings.initial_cluster_token, &members),
            token: settings.initial_cluster_token,
            members,
            data_dir,
            wal_dir: settings.wal_dir,
            name: settings.name,
            zone: limits::zone(settings.zone)?,
            listen_client,
            listen_client_sockets,
            listen_peer: peer,
            listen_metrics: metrics,
            redis,
            redis_users: Default::default(),
            kafka,
            shards: limits::count_or_none("shards", settings.shards, RANGES_MAX)?,
            redis_shards: limits::count("redis-shards", settings.redis_shards, SHARDS_MAX)?,
            redis_cache_bytes: settings.redis_cache_bytes,
            event_loops: limits::count("event-loops", settings.event_loops, EVENT_LOOPS_MAX)?,
            advertise_client_urls,
            heartbeat_interval: Duration::from_millis(settings.heartbeat_interval_ms),
            election_timeout: Duration::from_millis(settings.election_timeout_ms),
            max_request_bytes,
            snapshot_count: settings.snapshot_count,
            quota_bytes: (settings.quota_backend_bytes > 0).then_some(settings.quota_backend_bytes),
            redis_quota_bytes: Some(settings.redis_quota_bytes).filter(|bytes| *bytes > 0),
            kafka_quota_bytes: Some(settings.kafka_quota_bytes).filter(|bytes| *bytes > 0),
            client_tls,
            peer_tls,
            txn_operations_max,
            learners_max: settings.max_learners,
            calls_per_connection_max: settings.max_concurrent_streams.max(1),
            keep_alive_interval: Some(times.keep_alive_interval).filter(|it| !it.is_zero()),
            keep_alive_timeout: times.keep_alive_timeout,
            progress_notify_interval: times.progress_notify_interval,
            auto_compaction,
            corrupt_check_time: times.corrupt_check_time,
            auth_token,
            auth_token_ttl: Duration::from_secs(settings.auth_token_ttl),
            bcrypt_cost: limits::check_range("bcrypt-cost", settings.bcrypt_cost as usize, 4, 31)?
                as u32,
            audit: settings.audit,
            consul: settings.consul,
            listen_dns,
            probe_networks,
            host_whitelist: settings.host_whitelist,
            cors: settings.cors,
            spans: settings.spans,
            warnings,
        })
    }
}

fn cluster_state(settings: &Settings) -> Result<ClusterState, ConfigError> {
    match settings.initial_cluster_state.as_str() {
        "new" => Ok(ClusterState::New),
        "existing" => Ok(ClusterState::Existing),
        other => Err(ConfigError::UnknownClusterState { value: other.into() }),
    }
}

fn max_request_bytes(settings: &Settings) -> Result<usize, ConfigError> {
    usize::try_from(settings.max_request_bytes)
        .ok()
        .filter(|_| (1..=MAX_REQUEST_BYTES_MAX).contains(&settings.max_request_bytes))
        .ok_or(ConfigError::MaxRequestBytes { value: settings.max_request_bytes })
}

/// Clients' port as TLS sees it. What listens for metrics shows the same certificate.
fn client_side(settings: &Settings) -> Result<tls::Side<'_>, ConfigError> {
    let mut listens_at = ports_of("listen-client-urls", &settings.listen_client_urls)?;
    let http_urls = &settings.listen_client_http_urls;
    listens_at.extend(ports_of("listen-client-http-urls", http_urls)?);
    listens_at.extend(ports_of("listen-metrics-urls", &settings.listen_metrics_urls)?);
    Ok(tls::Side {
        said: &settings.client_tls,
        prefix: "",
        dir: "client",
        allowed_flags: [
            "client-cert-allowed-cn",
            "client-cert-allowed-hostname",
            "client-crl-file",
        ],
        protocols: &["h2", "http/1.1"],
        listens_at,
    })
}

fn peer_side(settings: &Settings) -> Result<tls::Side<'_>, ConfigError> {
    Ok(tls::Side {
        said: &settings.peer_tls,
        prefix: "peer-",
        dir: "peer",
        allowed_flags: ["peer-cert-allowed-cn", "peer-cert-allowed-hostname", "peer-crl-file"],
        protocols: &[],
        listens_at: ports_of("listen-peer-urls", &settings.listen_peer_urls)?,
    })
}

fn check_timing(settings: &Settings) -> Result<(), ConfigError> {
    let (heartbeat_ms, election_ms) =
        (settings.heartbeat_interval_ms, settings.election_timeout_ms);
    if heartbeat_ms == 0 {
        return Err(ConfigError::HeartbeatZero);
    }
    let least_ms = heartbeat_ms.saturating_mul(HEARTBEATS_PER_ELECTION_TIMEOUT_MIN);
    if election_ms < least_ms {
        return Err(ConfigError::ElectionTimeoutTooShort { election_ms, heartbeat_ms, least_ms });
    }
    if election_ms > ELECTION_TIMEOUT_MS_MAX {
        return Err(ConfigError::ElectionTimeoutTooLong { election_ms });
    }
    Ok(())
}

fn join<T: fmt::Display>(items: &[T]) -> String {
    items.iter().map(T::to_string).collect::<Vec<_>>().join(",")
}
