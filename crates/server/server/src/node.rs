//! A node's life.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use quorate_access::password::Passwords;
use quorate_access::{AuthCache, NodeUsers, UsersBarrier};
use quorate_admin::endpoints::Mounts;
use quorate_admin::spans::{Exporter, observer};
use quorate_agent::Agent;
use quorate_api_etcd::{EtcdAdmin, EtcdConfig, EtcdService, TokenKind};
use quorate_api_kafka::admin::{KafkaAdmin, TransactionMetrics};
use quorate_api_redis::acl::cluster_store;
use quorate_api_redis::admin::RedisAdmin;
use quorate_core::NodeId;
use quorate_duties::peers::PeerServices;
use quorate_frontend::event_loops::EventLoops;
use quorate_frontend::node_client::{NodeClient, Peering};
use quorate_frontend::store_readers::StoreReaders;
use quorate_frontend::vitals::Vitals;
use quorate_kv::request::Level;
use quorate_members::maintenance::MemberMaintenance;
use quorate_members::{LocalMember, drain, integrity, quotas, readiness, zones};
use quorate_node::members::MemberInfo;
use quorate_node::{self as node, DEFAULT_GROUP, Durable, Node, levels};
use quorate_quoting::shell_word;
use quorate_raft as raft;
use quorate_runtime::tasks;
use quorate_runtime::{
    Driver, DriverError, Handle, Identity, Metrics, Options, Routes, open_files,
};
use quorate_storage::data_dir::{DataDir, DataDirError, Origin};
use quorate_storage::vfs::DiskVfs;
use quorate_tls::TlsError;
use thiserror::Error;
use tokio::sync::watch;
use tokio::task::{JoinError as TaskError, JoinSet};
use tracing::{info, warn};

use crate::address_check::{self, Whereabouts};
use crate::auth_barrier;
use crate::callers::Callers;
use crate::codec::NodeCodec;
use crate::config::{Config, HttpUrl, Listener, TlsConfig};
use crate::engines::{self, EngineResources, EnginesError};
use crate::event_loops::{EventLoopError, Setup, Threads};
use crate::kafka;
use crate::node_identity::{self, FindError, JoinError, NodeIdentity};
use crate::ports::Ports;
use crate::private_dir;
use crate::ranges;
use crate::recovery::{self, draw_log_id};
use crate::redis;
use crate::service_manager::{self, ServiceManager};
use crate::standalone::Standalone;
use crate::tokens::{self, TokenError};
use crate::wal_dir::{self, WalDirError};
use crate::{clocks, discovery, disk_reserve, founders, memory_size, peer_requests};

/// How long one that is no member any more may still be told so.
const HANG_UP_AFTER: Duration = Duration::from_secs(5);
/// How long a peer that has started one of its event loops earlier is kept waiting for the same loop here.
const LOOP_STARTS_WITHIN: Duration = Duration::from_secs(5);

/// Why a node stopped, or did not start.
#[derive(Debug, Error)]
pub enum ServerError {
    /// A port could not be taken. Nothing has been touched.
    #[error("cannot listen for {whom} on {address}: {source}; {advice}")]
    Listen {
        /// Whom the port serves.
        whom: &'static str,
        /// Where.
        address: String,
        /// The system's reason.
        source: io::Error,
        /// What to do.
        advice: String,
    },
    /// There is no TLS to be spoken.
    #[error("cannot speak TLS with {whom}: {source}")]
    Tls {
        /// With whom.
        whom: &'static str,
        /// Why.
        source: TlsError,
    },
    /// Users could not be given tokens.
    #[error(transparent)]
    Token(#[from] TokenError),
    /// The data directory could not be taken.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// The log can't be used at its place.
    #[error(transparent)]
    WalDir(#[from] WalDirError),
    /// The data directory belongs to an etcd.
    #[error(
        "{0} holds the data of an etcd, which is not read as it is; save it with etcdctl snapshot save FILE, make a directory of \
         that with quorate snapshot restore FILE, and start with it"
    )]
    DataOfEtcd(String),
    /// The data directory is neither that of the old cluster nor that of the new one.
    #[error("a recovery of {0} was interrupted; finish it: quorate recover --data-dir {0} --yes")]
    RecoveryUnfinished(String),
    /// `quorate recover --with` has taken the replicas in the data directory.
    #[error(
        "the data in {0} has gone into the recovery of another node; add this node to that cluster with an empty directory"
    )]
    Superseded(String),
    /// What the stores lie in could not be opened.
    #[error(transparent)]
    Engines(#[from] EnginesError),
    /// What a store lies in can't be used, and no other node has the data.
    #[error(
        "the data of {name} is damaged or missing ({why}), and the cluster has no other member to fetch it from; restore a backup into an empty directory (what is left is in {data_dir})"
    )]
    Unservable {
        /// The node.
        name: String,
        /// What is wrong.
        why: String,
        /// Where its data is.
        data_dir: String,
    },
    /// A `redis-server` without a port for peers has the data of a member of a larger cluster.
    #[error(
        "{0} belongs to a cluster with other members; set QUORATE_LISTEN_PEER_URLS to this node's peer URL"
    )]
    NoPeerPort(String),
    /// The cluster could not be joined.
    #[error(transparent)]
    Join(#[from] JoinError),
    /// The data directory is of an earlier version, and neither it nor the flags name the founding members.
    #[error(
        "{data_dir} does not say yet who founded its cluster; start this node once with the --initial-cluster and \
         --initial-cluster-token that it was founded with"
    )]
    UnknownFounders {
        /// The data directory.
        data_dir: String,
    },
    /// The node is no member of its cluster.
    #[error(
        "{name} was removed from its cluster for good, and its data in {data_dir} is of no use any more; to join \
         again, remove that directory, run quorate member add {} --peer-urls {peer_url}, and start this node with \
         --initial-cluster-state existing; a data node is added with --data-node",
        shell_word(name)
    )]
    Removed {
        /// What people call it.
        name: String,
        /// Where its data is.
        data_dir: String,
        /// Where the others reached it.
        peer_url: String,
    },
    /// The log, or what is in it.
    #[error(transparent)]
    Driver(#[from] DriverError),
    /// An event loop beside the first could not start.
    #[error(transparent)]
    EventLoop(#[from] EventLoopError),
    /// The system has refused the thread that sends spans.
    #[error("cannot start the thread that sends traces: {0}")]
    Exporter(io::Error),
    /// The client port was lost.
    #[error(transparent)]
    Port(#[from] quorate_api_etcd::Error),
}

impl From<FindError> for ServerError {
    fn from(error: FindError) -> Self {
        match error {
            // etcd keeps its data in a directory of this name.
            FindError::DataDir(DataDirError::NotADataDir { path, found }) if found == "member" => {
                ServerError::DataOfEtcd(path.display().to_string())
            }
            FindError::DataDir(error) => error.into(),
            FindError::Join(error) => error.into(),
        }
    }
}

/// How a face ended.
type FaceOutcome = Result<(), quorate_api_etcd::Error>;

/// Runs one node until `shutdown` ends, or until it cannot go on.
///
/// Everything runs as tasks of the current runtime; one thread is best (see [`quorate_runtime`]).
pub fn serve(config: Config, shutdown: impl Future<Output = ()> + 'static) -> Serving {
    boxed(config, None, Box::pin(shutdown))
}

/// What [`serve`] returns.
pub type Serving = Pin<Box<dyn Future<Output = Result<(), ServerError>>>>;

/// An `async fn` is compiled by each crate that awaits it, with all that it awaits. Behind a box it is compiled here, once.
#[inline(never)]
pub(crate) fn boxed(
    config: Config,
    standalone: Option<Standalone>,
    shutdown: Pin<Box<dyn Future<Output = ()>>>,
) -> Serving {
    let refuse = |refusal: fn(String) -> ServerError| {
        Box::pin(std::future::ready(Err(refusal(config.data_dir.display().to_string()))))
    };
    if crate::rebuild::is_unfinished(&config.data_dir) {
        return refuse(ServerError::RecoveryUnfinished);
    }
    if crate::rebuild::is_superseded(&config.data_dir) {
        return refuse(ServerError::Superseded);
    }
    Box::pin(run(config, standalone, shutdown))
}

async fn run(
    mut config: Config,
    standalone: Option<Standalone>,
    mut shutdown: Pin<Box<dyn Future<Output = ()>>>,
) -> Result<(), ServerError> {
    for warning in &config.warnings {
        warn!("{warning}");
    }
    let files_max = open_files::raise_limit();
    let auth_token = tokens::kind(&config)?;
    let ports = Ports::open(&mut config, standalone.as_ref())?;
    let routes = Routes::new(ports.dialer.clone());

    let (vfs, was_there) = (DiskVfs, config.data_dir.exists());
    let node_identity = tokio::select! {
        // If the node need not ask others, a shutdown must not prevent the report of a wrong directory.
        biased;
        node_identity = node_identity::find(&config, &routes, &vfs) => node_identity?,
        // It was still looking for a member to join.
        () = &mut shutdown => return Ok(()),
    };
    let mut data_dir =
        DataDir::open(&vfs, &config.data_dir, &node_identity.identity, draw_log_id())?;
    if !was_there {
        private_dir::restrict(&config.data_dir);
    }

    let is_founder = node_identity.identity.origin == Origin::Founded;
    if is_founder {
        founders::keep(data_dir.path(), &config, &node_identity.identity)?;
    }
    wal_dir::prepare(&data_dir, config.wal_dir.as_deref())?;

    // It is dropped after all that records spans, and sends the last ones then.
    let exporter =
        config.spans.as_ref().map(|it| Exporter::start(it, &config.name, node_identity.node()));
    let exporter = exporter.transpose().map_err(ServerError::Exporter)?;
    let spans = exporter.as_ref().map(|exporter| exporter.spans().clone());
    let metrics = Arc::new(Metrics::default());
    let mut node_config = node_config(&config, &node_identity);
    let resources = EngineResources::new(&metrics, crate::cache_size::choose(&config));
    let is_alone = |data_dir: &_| recovery::is_alone(data_dir, &node_config, &resources);
    let recovered =
        recovery::recover(&mut data_dir, &vfs, &node_config, &metrics, &resources, is_alone)?;
    if is_founder && node_identity.bootstrap.members.is_empty() {
        let first = founders::first_in(&recovered.durable).map_err(EnginesError::from)?;
        node_config.raft.bootstrap = first.ok_or_else(|| ServerError::UnknownFounders {
            data_dir: data_dir.path().display().to_string(),
        })?;
    }
    let is_restart = recovered.durable.logs.groups.values().any(|it| it.boot > 0);
    let known_urls = known_urls(&recovered.durable, node_identity.node());
    let cluster = node_identity.identity.cluster_id;
    let address = node_identity.address(&config, &known_urls);
    let whereabouts =
        Whereabouts { announced: address.clone(), listeners: config.listen_peer.clone() };
    let (enquiries, enquired) = Handle::channel();
    let (callers, called) = Handle::channel();
    let options = Options {
        identity: Identity {
            cluster,
            me: node_identity.node(),
            address,
            level: node_config.level.0,
        },
        addresses: node_identity.addresses.clone(),
        hang_up_after: HANG_UP_AFTER,
        loop_starts_within: LOOP_STARTS_WITHIN,
        enquiries,
        callers,
        listeners: ports.peers,
        routes: routes.clone(),
    };
    let (driver, handle) =
        Driver::<_, NodeCodec, _>::start(node_config.clone(), recovered, options);
    let driver = driver.with_observer(
        spans.as_ref().map(|it| observer(it, node_identity.node(), Node::set_observer, Node::raft)),
    );
    check_state(&config, driver.node())?;
    log_start(&config, &node_identity);
    let connections_max = connections_max(&config, files_max, driver.node(), &node_identity);

    let loops = EventLoops::default();
    let mut threads = Threads::new(Setup {
        data_dir: data_dir.path().to_owned(),
        wal_dir: config.wal_dir.clone(),
        identity: node_identity.identity,
        config: node_config,
        port: driver.peer_port(),
        metrics: metrics.clone(),
        resources,
        spans: spans.clone(),
    });
    let vitals = Vitals { version: config.version, ..Vitals::default() };
    let client =
        NodeClient::new(handle.clone(), DEFAULT_GROUP, StoreReaders::default(), metrics.clone())
            .with_event_loops(loops.clone())
            .with_spans(spans.clone())
            .with_mutants(config.mutants)
            .with_peers(Peering {
                me: node_identity.node(),
                cluster_id: cluster,
                routes,
                addresses: peer_addresses,
            });
    client.set_key_shards(&node::ranges::client::RangeReader);
    let loop_failed = threads.run(client.clone());
    node::event_loops::start(&client);
    node::ranges::client::connect_loops(&client);
    tasks::spawn("clock", clocks::run(client.local(), vitals.clone()));
    let (local, mut peer_services) = (client.local(), PeerServices::default());
    quorate_duties::tickets::serve(&client, &mut peer_services);
    let awaits_broker = kafka::start_duties(&config, &client);
    let member = LocalMember {
        node: client.local(),
        vitals: vitals.clone(),
        election_timeout: config.election_timeout,
        serves_redis: !ports.redis.is_empty(),
        removal_checks: node::REMOVAL_CHECKS,
    };
    member.start(config.corrupt_check_time, &mut peer_services);
    readiness::start(&member, awaits_broker);
    tasks::spawn(
        "ready message",
        service_manager::announce(vitals.clone(), config.listen_client.clone()),
    );
    quorate_redis_duties::orphans::start(&client);
    quorate_redis_duties::key_counts::start(&client);
    let (me, auth) =
        (node_identity.node(), AuthCache::new(client.local(), config.election_timeout));
    let caches_users = !ports.redis.is_empty() || !ports.kafka.is_empty();
    let eventual = quorate_redis_eventual::start(&client.local(), &auth, &vitals);
    let admits_alone = cluster_store::admits_alone(eventual.clone());
    let barrier = UsersBarrier::start(auth.clone(), &mut peer_services, caches_users, admits_alone);
    tasks::spawn("peer admission", self::callers(&config, &node_identity, &client).serve(called));
    tasks::spawn(
        "disk reserve",
        disk_reserve::keep(member.clone(), config.data_dir.clone(), metrics.clone()),
    );
    let redis_quota = quorate_redis_duties::quota(config.redis_quota_bytes);
    quotas::start(
        &member,
        vec![redis_quota, quorate_kafka_keyspace::quota(config.kafka_quota_bytes)],
    );
    integrity::start(&member, config.corrupt_check_time);
    address_check::start(&client, metrics.clone(), whereabouts, &config.peer_url);
    let manager = ServiceManager::start(&member, standalone.as_ref());
    let (clock, clocks) = peer_requests::token_clocks(client.local(), &mut peer_services);
    let users = (auth.clone(), barrier.clone());
    let acl = cluster_store::acl(
        (!ports.redis.is_empty()).then(|| config.redis_users.clone()),
        config.bcrypt_cost,
        (client.clone(), eventual.clone()),
        users.clone(),
    );
    let guard = crate::backup::Guard::new(acl.clone(), client.clone());
    let (of_feeds, redis_guard) = (guard.of_feeds(), guard.clone().serve_administration());
    let backups = crate::backup::start(&member, &mut peer_services, guard);
    peer_requests::serve(cluster, peer_services, enquired);
    let leader = peer_requests::forward_changes(member.clone());
    let removed = maintenance(&config, member, metrics.clone()).run();

    let (stop, stopped) = watch::channel(());
    let face_config = face_config(&config, &node_identity, auth_token);
    let port = crate::http::port(&config, connections_max);
    let mut endpoints = face_config.endpoints(client.clone(), port, metrics.clone());
    endpoints.vitals = vitals.clone();
    let leader = NodeClient::new(leader, DEFAULT_GROUP, StoreReaders::default(), metrics);
    let redis_passwords = cluster_store::serve_passwords(acl.clone());
    tasks::spawn(
        "etcd shards",
        ranges::keep(client.clone(), config.shards, config.event_loops, !config.zone.is_empty()),
    );
    tasks::spawn("zone risks", zones::log_risks(client.local(), !config.zone.is_empty()));
    let feeds = quorate_feed::start(&client, of_feeds);
    endpoints.keyspaces =
        vec![Arc::new(RedisAdmin), Arc::new(EtcdAdmin), Arc::new(KafkaAdmin { feeds })];
    let agent = Agent::start(&client, me, config.consul);
    let (mut faces, node) = (JoinSet::new(), (client.clone(), me, cluster, vitals.clone()));
    let mut mounts = Mounts::default();
    if config.kafka.is_some() {
        mounts.metrics.push(Arc::new(TransactionMetrics(client.state())));
    }
    let kafka =
        kafka::serve(ports.kafka, &config, connections_max, node, users, &stopped, &mut faces);
    let node = (client, me, is_restart, acl, vitals, eventual);
    let redis = redis::serve(
        (ports.redis, standalone),
        &config,
        connections_max,
        node,
        &stopped,
        &mut faces,
    );
    let discovery =
        discovery::serve(ports.dns, &config, connections_max, &agent, &stopped, &mut faces);
    for (metrics, view) in redis.into_iter().chain(kafka) {
        mounts.metrics.push(metrics);
        mounts.views.push(view);
    }
    mounts.metrics.extend(discovery);
    if let Some(settings) = discovery::consul_config(&config, cluster) {
        let passwords = Passwords::new(config.bcrypt_cost);
        let users = Arc::new(NodeUsers { cache: auth.clone(), passwords });
        quorate_api_consul::Service::new(agent.clone(), users, settings, stopped.clone())
            .mount(&mut mounts);
    }
    let router = crate::http::router(endpoints, mounts, |endpoints| {
        EtcdService::new(face_config, endpoints, leader)
            .with_clocks(clock, clocks)
            .with_auth_barrier(auth_barrier::serve(barrier))
            .with_redis_passwords(redis_passwords)
            .with_scram(config.kafka.is_some())
            .with_backups(backups)
            .with_redis_guard(redis_guard)
            // Other members may serve the registry, or this one did earlier.
            .with_reserved_prefix((!config.consul).then(quorate_api_consul::registry_marker))
    });
    crate::http::serve(ports.clients, ports.metrics, &router, &stopped, &mut faces);
    let mut end = End::Asked;
    let run = driver.run(async {
        tokio::select! {
            () = &mut shutdown => {}
            () = removed => end = End::Removed,
            error = loop_failed => end = End::LoopFailed(error),
            // A face ends before it is told to only if its port is lost.
            Some(ended) = faces.join_next() => end = End::Lost(ended),
        }
        if let Some(manager) = manager {
            manager.tell("STOPPING=1");
        }
        drop(stop);
        // Answers first, then the log: what is under way gets a moment to finish while the node still runs. At a removed
        // member it can't, and clients are not to wait for it.
        if !matches!(end, End::Removed) {
            let are_clients_gone = || {
                while faces.try_join_next().is_some() {}
                faces.is_empty()
            };
            drain::run(&local, are_clients_gone).await;
        }
    });
    let node = run.await?;
    while faces.join_next().await.is_some() {}
    let loops_stopped = threads.stop();
    engines::close(node);
    why_it_ended(&config, end).and(loops_stopped)?;
    info!(name = config.name, "node stopped");
    Ok(())
}

/// The peer URLs of a node that its own log or store has; none if they can't be read, which [`check_state`] reports.
fn known_urls(durable: &Durable, node: NodeId) -> Vec<String> {
    let members = founders::last_in(durable).ok().flatten();
    let member = members.as_ref().and_then(|members| members.get(node));
    member
        .map(|member| MemberInfo::decode_or_default(&member.context).peer_urls)
        .unwrap_or_default()
}

fn peer_addresses(member: &node::service::Member) -> Vec<String> {
    let urls = member.info.peer_urls.iter().filter_map(|url| url.parse::<HttpUrl>().ok());
    urls.map(|url| url.address()).collect()
}

fn log_start(config: &Config, node_identity: &NodeIdentity) {
    info!(
        name = config.name,
        node = %node_identity.node(),
        cluster = format_args!("{:x}", node_identity.identity.cluster_id),
        data_dir = %config.data_dir.display(),
        clients = %clients_at(config),
        peers = %addresses(&config.listen_peer),
        "node started"
    );
}

/// How many connections the clients of each API may have, beside those of the members that are known at the start.
fn connections_max(
    config: &Config,
    files_max: usize,
    node: &Node,
    identity: &NodeIdentity,
) -> usize {
    let peers = node.peer_urls().len().max(identity.addresses.len());
    let loops = config.event_loops.max(node.directory().event_loops()) as usize;
    let has_discovery = !config.listen_dns.is_empty() || !config.probe_networks.is_empty();
    let others = [config.redis.is_some(), config.kafka.is_some(), has_discovery];
    let apis = 1 + others.into_iter().filter(|is_served| *is_served).count();
    open_files::for_clients(files_max, peers * loops) / apis
}

/// Refuses to serve a state that can't be read, or that was lost while no other member has it.
fn check_state(config: &Config, node: &Node) -> Result<(), ServerError> {
    if let Some(error) = node.why_unread() {
        return Err(EnginesError::Engine(error.clone()).into());
    }
    if config.listen_peer.is_empty() && node.peer_urls().len() > 1 {
        return Err(ServerError::NoPeerPort(config.data_dir.display().to_string()));
    }
    match node.why_unservable() {
        Some(why) => Err(ServerError::Unservable {
            name: config.name.clone(),
            why,
            data_dir: config.data_dir.display().to_string(),
        }),
        None => Ok(()),
    }
}

/// Why a node stops in good order.
enum End {
    /// It was asked to.
    Asked,
    /// It is no member any more.
    Removed,
    /// A face ended before it was told to.
    Lost(Result<FaceOutcome, TaskError>),
    /// Another event loop cannot go on.
    LoopFailed(ServerError),
}

/// The result of a node's run for its caller. A node that can serve no requests any more, or that was removed, must not look
/// like one that was stopped.
fn why_it_ended(config: &Config, end: End) -> Result<(), ServerError> {
    match end {
        End::Asked => Ok(()),
        End::LoopFailed(error) => Err(error),
        End::Removed => Err(ServerError::Removed {
            name: config.name.clone(),
            data_dir: config.data_dir.display().to_string(),
            peer_url: config.peer_url.to_string(),
        }),
        End::Lost(Ok(outcome)) => Ok(outcome?),
        End::Lost(Err(failed)) => match failed.try_into_panic() {
            Ok(panic) => std::panic::resume_unwind(panic),
            Err(_cancelled) => Ok(()),
        },
    }
}

fn clients_at(config: &Config) -> String {
    let sockets = config.listen_client_sockets.iter().map(|path| path.display().to_string());
    let ports = Some(addresses(&config.listen_client)).filter(|ports| !ports.is_empty());
    ports.into_iter().chain(sockets).collect::<Vec<_>>().join(", ")
}

pub(crate) fn addresses(listeners: &[Listener]) -> String {
    let all: Vec<String> = listeners
        .iter()
        .map(|at| format!("{}{}", at.address, if at.is_tls { " (TLS)" } else { "" }))
        .collect();
    all.join(", ")
}

/// After how many election timeouts without a request a shard sends no more heartbeats. Waking delays no request. Root stays
/// awake.
const SLEEPS_AFTER: u32 = 10;
/// The entries that are kept for followers that catch up may take this part of the memory.
const BACKLOG_PART_OF_MEMORY: u64 = 4;

fn node_config(config: &Config, node_identity: &NodeIdentity) -> node::Config {
    let mut raft = raft::Config::new(node_identity.node(), Vec::new());
    raft.bootstrap = node_identity.bootstrap.clone();
    raft.heartbeat_interval = config.heartbeat_interval;
    raft.election_timeout = config.election_timeout;
    raft.entries_kept = raft.entries_kept.min(config.snapshot_count);
    if let Some(memory) = memory_size::bytes() {
        raft.backlog_bytes_max = (memory / BACKLOG_PART_OF_MEMORY) as usize;
    }
    raft.awaits_founders = !config.founds_with_majority;
    raft.is_thrifty = true;
    raft.mutants = config.mutants;
    let mut node = node::Config::new(vec![DEFAULT_GROUP], raft);
    node.slot_shards_sleep_after = Some(SLEEPS_AFTER);
    node.evaluator = Some(&quorate_api_redis::LuaEvaluator);
    node.spawn = |work| drop(tokio::task::spawn_blocking(work));
    node.has_clock_readings = true;
    (node.tick_catch_up, node.ends_leases_on_time) = (crate::codec::TICK_CATCH_UP, true);
    node.flush_entries = config.snapshot_count;
    node.quota_bytes = config.quota_bytes;
    // As in etcd: long enough for another leader to be found before it is over.
    let longest_without_leader = config.election_timeout.mul_f64(1.5);
    node.lease_ttl_seconds_min = longest_without_leader.as_secs_f64().ceil().max(2.0) as i64;
    node.operations_max = config.txn_operations_max;
    node.learners_max = config.learners_max;
    node.event_loops = config.event_loops;
    node.level_needed = match config.redis {
        Some(_) => levels::REDIS,
        None if !config.zone.is_empty() => levels::KEYSPACES,
        None => Level(0),
    };
    if config.shards > 0 {
        node.level_needed = node.level_needed.max(levels::RESERVATIONS);
    }
    if config.kafka.is_some() {
        node.level_needed = node.level_needed.max(levels::REPLICA_COUNTS);
    }
    if config.consul {
        node.level_needed = node.level_needed.max(levels::REGISTRY);
    }
    node
}

/// Where the other nodes are, as this one was told.
fn others(config: &Config) -> Vec<String> {
    let others = config.members.iter().filter(|member| member.peer_url != config.peer_url);
    others.flat_map(|member| member.peer_urls()).map(|url| url.address()).collect()
}

fn callers(config: &Config, node_identity: &NodeIdentity, client: &NodeClient) -> Callers {
    let is_told = |tls: &TlsConfig| tls.skips_callers_hosts || !tls.port.allowed.is_everyone();
    Callers {
        node: client.local(),
        // A node that joins was told of more members than it was started with.
        addresses: node_identity
            .addresses
            .values()
            .flatten()
            .cloned()
            .chain(others(config))
            .collect(),
        is_told: config.peer_tls.as_ref().is_some_and(is_told),
    }
}

fn maintenance(config: &Config, local: LocalMember, metrics: Arc<Metrics>) -> MemberMaintenance {
    MemberMaintenance {
        local,
        name: config.name.clone(),
        zone: config.zone.clone(),
        client_urls: config.advertise_client_urls.clone(),
        peer_url: config.peer_url.to_string(),
        addresses: others(config),
        auto_compaction: config.auto_compaction,
        received: Box::new(move || {
            let peers = metrics.peers().into_iter();
            peers.map(|(peer, bytes)| (peer, bytes.received.load(Relaxed))).collect()
        }),
    }
}

fn face_config(config: &Config, node_identity: &NodeIdentity, auth_token: TokenKind) -> EtcdConfig {
    EtcdConfig {
        auth_token,
        bcrypt_cost: config.bcrypt_cost,
        audit: config.audit,
        request_bytes_max: config.max_request_bytes,
        progress_notify_interval: config.progress_notify_interval,
        election_timeout: config.election_timeout,
        ..EtcdConfig::new(node_identity.identity.cluster_id, node_identity.node())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_whose_client_port_is_lost_does_not_pass_for_one_that_was_stopped() {
        let lost = quorate_api_etcd::Error::Accept(io::Error::other("the port is gone"));
        let config = Config::from_settings(crate::Settings::default()).unwrap();
        let said =
            why_it_ended(&config, End::Lost(Ok(Err(lost)))).expect_err("it was lost").to_string();
        assert!(said.contains("the port is gone"), "{said}");
        assert!(
            why_it_ended(&config, End::Asked).is_ok(),
            "a node that was told to stop has done its work"
        );
    }
}
