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
use std::path::PathBuf;
use std::time::Duration;

use quorate_access::logins::LoginConfig;
use quorate_admin::spans::SpanConfig;
use quorate_core::NodeId;
use quorate_duties::behaviours::WaitingSettings;
use quorate_frontend::flags::{check_range, count, duration};
use quorate_frontend::memory_size;
use quorate_frontend::port_tls::{TlsConfig, TlsSide};
use quorate_frontend::version::BuildVersion;
use quorate_node::behaviours::{Behaviours, IGNORES_SETTINGS, IGNORES_VARIABLES};
use quorate_node::event_loops::EVENT_LOOPS_MAX;
use quorate_settings::Review;
use quorate_storage::data_dir;
use quorate_storage::vfs::DiskVfs;

mod addresses;
mod error;
mod identity;
mod limits;
mod members;
mod pages;
mod settings;
mod srv;
mod standby;
mod start;

#[cfg(test)]
mod tests;

pub use crate::behaviours::StartBehaviours;
pub use crate::enrolment::Enrolment;
pub use crate::inquiry::BeginWait;
pub use error::ConfigError;
pub use identity::{Beginning, cluster_id, member_id};
pub(crate) use limits::check_zone;
pub use limits::{AutoCompaction, read_duration};
pub use quorate_frontend::ports::Listener;
pub use quorate_frontend::url::{HttpUrl, UrlFault};
pub use settings::Settings;
pub use standby::{StandbyConfig, StandbyFlags};

use crate::keyspaces::{self, KeyspaceConfigs};
use addresses::{ClientListeners, client_listeners, parse_listeners, ports_of};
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
    /// Whether it adds itself to the cluster, and admits others that do.
    pub enrolment: Enrolment,
    /// Whether it begins one without having heard from every member.
    pub founds_with_majority: bool,
    /// Whether it keeps the cluster's feature level from rising until the upgrade is finalized.
    pub holds_level: bool,
    /// The behaviours of earlier releases that it starts with.
    pub behaviours: StartBehaviours,
    /// Whether it trusts clocks to save reads a round of messages.
    pub reads_by_lease: bool,
    /// A deliberate bug, which only a build for tests can have.
    pub mutants: quorate_core::Mutants,
    /// The version that the node reports. The binary sets it.
    pub version: BuildVersion,
    /// The archive that the flags name.
    pub archive: Option<quorate_archive::ArchiveSettings>,
    /// The archive that the node follows until it is promoted.
    pub standby: StandbyConfig,
    /// Opens the store of the archive. The binary sets it.
    pub stores: Option<std::sync::Arc<dyn quorate_archive::StoreOpener>>,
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
    /// The keyspaces' configurations.
    pub keyspaces: KeyspaceConfigs,
    /// The number of loops that the directory notes if this node creates the first shards: `--event-loops`, or else 1.
    pub event_loops: u32,
    /// How many event loops this node should have beside root's, from feature level 17 on.
    pub data_loops: u32,
    /// Whether this is one of several nodes of a local cluster.
    pub shares_disk: bool,
    /// What clients are told to connect to.
    pub advertise_client_urls: Vec<String>,
    /// How often a leader lets its followers know that it lives.
    pub heartbeat_interval: Duration,
    /// How long a follower waits for its leader, at least, before it stands for election.
    pub election_timeout: Duration,
    /// The memory budget of the process.
    pub memory_bytes: usize,
    /// The largest request that a client may send.
    pub max_request_bytes: usize,
    /// After how many entries the store is made durable, at the latest, and the log before it let go.
    pub snapshot_count: u64,
    /// How large the store may be, in bytes on the disk, until no more writes are taken.
    pub quota_bytes: Option<u64>,
    /// TLS on the client port, if it is spoken there.
    pub client_tls: Option<TlsConfig>,
    /// TLS between peers, if it is spoken to any.
    pub peer_tls: Option<TlsConfig>,
    /// How many operations a block of a transaction may have.
    pub txn_operations_max: usize,
    /// The most learners that the cluster may have.
    pub learners_max: usize,
    /// How many calls one connection may have in flight.
    pub calls_per_connection_max: u32,
    /// The limit for repairs and backups together; 0 for none.
    pub repair_bytes_per_second: u64,
    /// How often a client that is silent is asked whether it is still there; none for never.
    pub keep_alive_interval: Option<Duration>,
    /// How long it may take to answer that.
    pub keep_alive_timeout: Duration,
    /// How history is compacted by itself, if it is.
    pub auto_compaction: Option<AutoCompaction>,
    /// How often the leader has the members' data compared, if ever.
    pub corrupt_check_time: Option<Duration>,
    /// How much work it is to check a password: 4 to 31, one more for twice as much.
    pub bcrypt_cost: u32,
    /// The logins without passwords.
    pub logins: LoginConfig,
    /// Whether each change is logged, with its user and its outcome.
    pub audit: bool,
    /// The hosts that HTTP clients may call the node by where TLS isn't spoken; any if it is empty or has `*`.
    pub host_whitelist: Vec<String>,
    /// The origins whose pages may use the JSON gateway. The node's own always may. Any may if this is empty or has `*`.
    pub cors: Vec<String>,
    /// The trace collector that spans are sent to, if there is one.
    pub spans: Option<SpanConfig>,
    /// The findings about the settings that were written for other servers.
    pub review: Review,
    /// The settings that wait for the operator.
    pub waiting: WaitingSettings,
    /// Whether the node would run the same if its cluster ignored the settings that earlier releases ignored, and if it did not.
    pub is_same_if_waiting: bool,
    /// What was said and has no effect, for a person to read.
    pub warnings: Vec<String>,
}

impl Config {
    /// As [`Config::from_settings`], for a node that is about to start. If its data directory says which member it is, the
    /// settings for founding a cluster have no effect, and errors in them are only warnings. This is as in etcd.
    ///
    /// It also finds the behaviours that the node's cluster keeps. For that it may read the node's data, or ask other members.
    /// If it must wait for them, it calls `begin_wait` first.
    pub fn for_start(
        mut settings: Settings,
        begin_wait: BeginWait<'_>,
    ) -> Result<Self, ConfigError> {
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
                    let settings = Settings { discovery_srv: String::new(), ..settings };
                    let mut config = Self::for_start(settings, begin_wait)?;
                    config.warnings.push(error.to_string());
                    return Ok(config);
                }
                outcome => outcome?,
            }
        }
        start::choose(
            &|kept| Self::for_start_keeping(&settings, has_data, kept),
            has_data,
            begin_wait,
        )
    }

    /// Checks the settings as the start of a new cluster does, but reads no data and asks no member. A refused setting is no
    /// error here: it is in the review.
    pub fn for_check(settings: Settings, reads_variables: bool) -> Result<Self, ConfigError> {
        let kept = if reads_variables { Behaviours::NONE } else { IGNORES_VARIABLES };
        let mut config = Self::keeping(settings, kept)?;
        // The variables are left out on request, and not because of an upgrade.
        config.warnings.retain(|it| !it.contains("quorate upgrade"));
        Ok(config)
    }

    fn unless_refused(self) -> Result<Self, ConfigError> {
        self.review.refusal().map_or(Ok(self), |why| Err(ConfigError::Refused(why)))
    }

    fn for_start_keeping(
        settings: &Settings,
        has_data: bool,
        kept: Behaviours,
    ) -> Result<Self, ConfigError> {
        let error = match Self::keeping(settings.clone(), kept) {
            Err(error) if has_data && error.is_about_founding() => error,
            outcome => return outcome,
        };
        let settings = Settings {
            initial_cluster: Vec::new(),
            initial_advertise_peer_urls: Vec::new(),
            ..settings.clone()
        };
        let mut config = Self::keeping(settings, kept)?;
        config.warnings.push(format!(
            "{error}. This node starts all the same: its data directory says which member it is"
        ));
        Ok(config)
    }

    /// Checks every rule, and computes the ids. The first rule that does not hold is the error.
    pub fn from_settings(settings: Settings) -> Result<Self, ConfigError> {
        Self::keeping(settings, Behaviours::NONE)?.unless_refused()
    }

    /// As [`Config::from_settings`], for a cluster that keeps these earlier behaviours.
    fn keeping(mut settings: Settings, kept: Behaviours) -> Result<Self, ConfigError> {
        let mut review = Review::new(kept.has(IGNORES_SETTINGS));
        review.include(&settings.review);
        let enrolment = keyspaces::apply_shape(&mut settings, kept, &mut review)?;
        check_name(&settings.name)?;
        let cluster_state = cluster_state(&settings)?;
        check_timing(&settings)?;
        let max_request_bytes = max_request_bytes(&settings)?;
        if settings.snapshot_count == 0 {
            return Err(ConfigError::SnapshotCountZero);
        }

        let (client, [peer, http, metrics]) = listeners(&settings)?;
        let (mut listen_client, listen_client_sockets) = (client.ports, client.sockets);

        let data_dir = settings.data_dir();
        let mut warnings = pages::warnings(&settings);
        let (told, bound) = (&settings.advertise_client_urls, &settings.listen_client_urls);
        let advertise_client_urls = addresses::client_urls(told, bound, &mut warnings)?;
        let client_tls = client_side(&settings)?.plan(&settings.tls, &data_dir, &mut warnings)?;
        let (urls, tls) = (&advertise_client_urls, client_tls.as_ref());
        let keyspaces = KeyspaceConfigs::check(
            &settings,
            &listen_client,
            urls,
            tls,
            kept,
            &mut review,
            &mut warnings,
        )?;
        listen_client.extend(http);
        let peer_urls = ports_of("listen-peer-urls", &settings.listen_peer_urls)?;
        let peer_side = TlsSide::peers(&settings.tls, peer_urls.clone());
        let peer_tls = peer_side.plan(&settings.tls, &data_dir, &mut warnings)?;
        let corrupt_check_time = duration("corrupt-check-time", &settings.corrupt_check_time)?;
        let keep_alive = duration("grpc-keepalive-interval", &settings.grpc_keepalive_interval)?;
        let patience = duration("grpc-keepalive-timeout", &settings.grpc_keepalive_timeout)?;
        let auto_compaction = limits::auto_compaction(&settings)?;

        let Founders { members, node, peer_url } = members::founders(&settings, &peer_urls)?;
        let memory_bytes = memory_size::budget(settings.memory.as_deref())?;
        Ok(Config {
            shares_disk: settings.nodes_on_host > 1,
            data_loops: count("event-loops", settings.data_loops(memory_bytes), EVENT_LOOPS_MAX)?,
            election_timeout: Duration::from_millis(settings.election_timeout_ms()),
            node,
            peer_url,
            cluster_state,
            founds_with_majority: settings.found_with_majority,
            holds_level: settings.hold_feature_level,
            behaviours: StartBehaviours::known(kept),
            reads_by_lease: settings.lease_reads,
            mutants: Default::default(),
            version: BuildVersion::default(),
            archive: settings.archive.check(&mut warnings).map_err(ConfigError::Archive)?,
            standby: settings.standby.check(&settings.initial_cluster_token)?,
            stores: None,
            cluster: cluster_id(&settings.initial_cluster_token, &members),
            token: settings.initial_cluster_token,
            members,
            data_dir,
            wal_dir: settings.wal_dir,
            name: settings.name,
            zone: limits::zone_or_rack(settings.zone, keyspaces.rack(), &mut warnings)?,
            listen_client,
            listen_client_sockets,
            listen_peer: peer,
            listen_metrics: metrics,
            keyspaces,
            event_loops: count("event-loops", settings.event_loops.unwrap_or(1), EVENT_LOOPS_MAX)?,
            advertise_client_urls,
            heartbeat_interval: Duration::from_millis(settings.heartbeat_interval_ms),
            memory_bytes,
            max_request_bytes,
            snapshot_count: settings.snapshot_count,
            quota_bytes: u64::try_from(settings.quota_backend_bytes).ok().filter(|it| *it > 0),
            client_tls,
            peer_tls,
            txn_operations_max: check_range("max-txn-ops", settings.max_txn_ops, 1, 1 << 20)?,
            learners_max: settings.max_learners,
            calls_per_connection_max: settings.max_concurrent_streams.max(1),
            repair_bytes_per_second: u64::from(settings.repair_mib_per_second) << 20,
            keep_alive_interval: Some(keep_alive).filter(|it| !it.is_zero()),
            keep_alive_timeout: patience,
            auto_compaction,
            corrupt_check_time: Some(corrupt_check_time).filter(|it| !it.is_zero()),
            bcrypt_cost: check_range("bcrypt-cost", settings.bcrypt_cost as usize, 4, 31)? as u32,
            logins: settings.logins.check()?,
            audit: settings.audit,
            host_whitelist: settings.host_whitelist,
            cors: settings.cors,
            spans: settings.traces.spans(),
            enrolment,
            review,
            waiting: WaitingSettings::default(),
            is_same_if_waiting: false,
            warnings,
        })
    }
}

/// Where the node listens for clients; and for peers, for HTTP clients and for metrics. No address is there twice.
fn listeners(settings: &Settings) -> Result<(ClientListeners, [Vec<Listener>; 3]), ConfigError> {
    let client = client_listeners("listen-client-urls", &settings.listen_client_urls)?;
    let taken: &[_] = &[("listen-client-urls", &client.ports[..])];
    let peer = parse_listeners("listen-peer-urls", &settings.listen_peer_urls, taken)?;
    let taken: &[_] = &[taken[0], ("listen-peer-urls", &peer[..])];
    let more = |flag, urls: &[String], taken: &[_]| match urls {
        [] => Ok(Vec::new()),
        urls => parse_listeners(flag, urls, taken),
    };
    let http = more("listen-client-http-urls", &settings.listen_client_http_urls, taken)?;
    let taken: &[_] = &[taken[0], taken[1], ("listen-client-http-urls", &http[..])];
    let metrics = more("listen-metrics-urls", &settings.listen_metrics_urls, taken)?;
    Ok((client, [peer, http, metrics]))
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
fn client_side(settings: &Settings) -> Result<TlsSide, ConfigError> {
    let mut listens_at = ports_of("listen-client-urls", &settings.listen_client_urls)?;
    let http_urls = &settings.listen_client_http_urls;
    listens_at.extend(ports_of("listen-client-http-urls", http_urls)?);
    listens_at.extend(ports_of("listen-metrics-urls", &settings.listen_metrics_urls)?);
    Ok(TlsSide::clients(&settings.tls, listens_at))
}

fn check_timing(settings: &Settings) -> Result<(), ConfigError> {
    let (heartbeat_ms, election_ms) =
        (settings.heartbeat_interval_ms, settings.election_timeout_ms());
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
