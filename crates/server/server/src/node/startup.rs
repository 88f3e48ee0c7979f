//! Opens a node's data directory, recovers the node from its log, and opens its peer port.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_admin_service::address_check::Whereabouts;
use quorate_core::NodeId;
use quorate_engine::Resources;
use quorate_frontend::event_loops::EventLoops;
use quorate_frontend::memory_size;
use quorate_frontend::node_client::{NodeClient, Peering};
use quorate_frontend::ports::addresses;
use quorate_frontend::spans::Spans;
use quorate_frontend::store_readers::StoreReaders;
use quorate_kv::request::Level;
use quorate_loops::driver::LoopDriver;
use quorate_loops::engines::{EngineResources, EnginesError};
use quorate_loops::memory;
use quorate_loops::memory::key_caches::{CacheSizer, KeyCaches};
use quorate_loops::recovery::{self, draw_log_id};
use quorate_node::event_loops::LoopLayout;
use quorate_node::members::MemberInfo;
use quorate_node::{self as node, DEFAULT_GROUP, Durable, Node, levels};
use quorate_plugin::PluginNeeds;
use quorate_raft as raft;
use quorate_runtime::handle::Question;
use quorate_runtime::{
    Caller, Handle, Identity, Metrics, Options, PeerListener, Routes, open_files, tasks,
};
use quorate_storage::data_dir::{DataDir, Origin};
use quorate_storage::vfs::DiskVfs;
use tokio::sync::mpsc::UnboundedReceiver;
use tracing::info;

use super::ServerError;
use crate::config::{Config, HttpUrl};
use crate::event_loops::{Setup, Threads};
use crate::keyspaces::KEYSPACES;
use crate::keyspaces::Keyspaces;
use crate::node_identity::NodeIdentity;
use crate::standby::ShardResources;
use crate::{cluster_identity, founders, layout, member_dir, private_dir, wal_dir};

/// How long a removed member may still be told of its removal.
const HANG_UP_AFTER: Duration = Duration::from_secs(5);
/// How long a peer that has started one of its event loops earlier is kept waiting for the same loop here.
const LOOP_STARTS_WITHIN: Duration = Duration::from_secs(5);
/// After how many election timeouts without a request a shard sends no more heartbeats. Waking delays no request. Root stays
/// awake.
const SLEEPS_AFTER: u32 = 10;
/// A flood in one keyspace slows the syncs of all logs on the disk. For so long, that costs no leader its place.
const SLOW_SYNC_PATIENCE: Duration = Duration::from_secs(2);

/// A recovered node whose event loop has yet to run.
pub(super) struct StartedNode {
    pub(super) client: NodeClient,
    pub(super) metrics: Arc<Metrics>,
    pub(super) routes: Routes,
    pub(super) log_dir: PathBuf,
    pub(super) is_restart: bool,
    /// How many connections each API may have, beside those of the members that are known at the start.
    pub(super) connections_max: usize,
    pub(super) whereabouts: Whereabouts,
    /// The calls that arrive on the peer port.
    pub(super) peer_calls: UnboundedReceiver<Question<Bytes, Bytes>>,
    /// Adds a call to those.
    pub(super) enquiries: Handle<Bytes, Bytes>,
    /// The peers whose certificates are to be checked.
    pub(super) callers: UnboundedReceiver<Question<Caller, Result<(), String>>>,
}

/// Locks the data directory. `was_there` says whether the directory existed before this start.
pub(super) fn open_data_dir(
    config: &Config,
    node_identity: &NodeIdentity,
    was_there: bool,
) -> Result<DataDir<DiskVfs>, ServerError> {
    let data_dir =
        DataDir::open(&DiskVfs, &config.data_dir, &node_identity.identity, draw_log_id())?;
    if !was_there {
        private_dir::restrict(&config.data_dir);
    }
    if node_identity.identity.origin == Origin::Founded {
        founders::keep(data_dir.path(), config, &node_identity.identity)?;
    }
    if member_dir::is_foreign(data_dir.path(), data_dir.identity()) {
        return Err(ServerError::ForeignMemberDir(config.data_dir.display().to_string()));
    }
    member_dir::create(data_dir.path(), data_dir.identity());
    config.behaviours.keep_in(&data_dir)?;
    cluster_identity::mark_if_blank(&data_dir)?;
    wal_dir::prepare(&data_dir, config.wal_dir.as_deref())?;
    Ok(data_dir)
}

/// Recovers the node. Returns its first event loop, the threads for its other loops, and what its tasks need.
pub(super) fn start(
    config: &Config,
    keyspaces: &mut Keyspaces,
    node_identity: &NodeIdentity,
    data_dir: &mut DataDir<DiskVfs>,
    (listeners, routes): (Vec<PeerListener>, Routes),
    spans: Option<Arc<Spans>>,
    files_max: usize,
) -> Result<(LoopDriver, Threads, StartedNode), ServerError> {
    let (me, needs) = (node_identity.node(), keyspaces.needs());
    let metrics = Arc::new(Metrics::default());
    let mut node_config = node_config(config, &needs, node_identity);
    node_config.has_data_clients = keyspaces.has_data_clients();
    let budget = memory::budget(config.memory_bytes);
    keyspaces.all().iter().for_each(|it| it.configure(&mut node_config.settings, &budget));
    memory::limit_replicas(&mut node_config, &budget);
    let fixed_redis = keyspaces.redis.cache_bytes(&budget);
    let sizer = CacheSizer::new(&budget, fixed_redis, memory_size::spare_bytes());
    let resources = EngineResources::new(&metrics, &budget, sizer.first_sizes());
    let caches = KeyCaches::new(resources.of_root(), resources.of_slots(), sizer);
    tasks::spawn("memory pressure", memory::pressure::relieve(caches, budget.clone()));
    let engines = [resources.of_root(), resources.of_slots()];
    tasks::spawn("memory of engines", memory::pressure::measure(engines, budget.clone()));
    node_config.layout = layout_of(data_dir, config, &node_config, &resources)?;
    let is_alone =
        |data_dir: &DataDir<DiskVfs>| recovery::is_alone(data_dir, &node_config, &resources);
    let recovered = recovery::recover(data_dir, &node_config, &metrics, &resources, &is_alone)?;
    if node_identity.identity.origin == Origin::Founded
        && node_identity.bootstrap.members.is_empty()
    {
        let first = founders::first_in(&recovered.durable).map_err(EnginesError::from)?;
        node_config.raft.bootstrap = first.ok_or_else(|| ServerError::UnknownFounders {
            data_dir: data_dir.path().display().to_string(),
        })?;
    }
    let is_restart = recovered.durable.logs.groups.values().any(|it| it.boot > 0);
    node_config.level_hold = level_hold(config, node_identity, is_restart);
    let known_urls = known_urls(&recovered.durable, me);
    let cluster = node_identity.identity.cluster_id;
    let address = node_identity.address(config, &known_urls);
    let whereabouts =
        Whereabouts { announced: address.clone(), listeners: config.listen_peer.clone() };
    let ((enquiries, peer_calls), (admission, callers)) = (Handle::channel(), Handle::channel());
    let options = Options {
        identity: Identity { cluster, me, address, level: node_config.level.0 },
        addresses: node_identity.addresses.clone(),
        hang_up_after: HANG_UP_AFTER,
        loop_starts_within: LOOP_STARTS_WITHIN,
        enquiries: enquiries.clone(),
        callers: admission,
        listeners,
        routes: routes.clone().with_memory(&budget),
    };
    let (driver, handle) =
        LoopDriver::start(node_config.clone(), recovered, options, spans.as_ref());
    check_state(config, driver.node())?;
    log_start(config, node_identity);
    let peers = driver.node().peer_urls().len().max(node_identity.addresses.len());
    let stored_loops = node_config.layout.as_ref().map(|it| it.loops(driver.node().directory()));
    let loops = stored_loops.unwrap_or(0).max(1 + config.data_loops) as usize;
    let apis = needs.iter().filter(|it| it.has_connections).count();
    let connections_max = open_files::for_clients(files_max, peers * loops) / apis;

    let of_shards = resources.of_slots();
    let mut threads = Threads::new(Setup {
        data_loops: config.data_loops,
        wal_dir: config.wal_dir.clone(),
        config: node_config,
        port: driver.peer_port(),
        metrics: metrics.clone(),
        resources,
        spans: spans.clone(),
    });
    let early = if keyspaces.has_data_clients() { threads.spawn_early()? } else { Vec::new() };
    let peering =
        Peering { me, cluster_id: cluster, routes: routes.clone(), addresses: peer_addresses };
    let client = NodeClient::new(handle, DEFAULT_GROUP, StoreReaders::default(), metrics.clone())
        .with_event_loops(EventLoops::expected_on(early))
        .with_spans(spans)
        .with_memory(budget)
        .with_mutants(config.mutants)
        .with_peers(peering);
    take_role(&client, config, driver.node(), of_shards);
    client.set_repair_rate(driver.node().host().repair_rate.clone());
    client.set_shard_elections(driver.node().host().shard_elections.clone());
    let started = StartedNode {
        client,
        metrics,
        routes,
        log_dir: data_dir.log_dir(),
        is_restart,
        connections_max,
        whereabouts,
        peer_calls,
        enquiries,
        callers,
    };
    Ok((driver, threads, started))
}

/// The layout of the event loops, once the data directory has it.
fn layout_of(
    data_dir: &mut DataDir<DiskVfs>,
    config: &Config,
    node_config: &node::Config,
    resources: &EngineResources,
) -> Result<Option<LoopLayout>, ServerError> {
    if config.standby.is_on() {
        // One event loop goes from one restore point to the next in one step.
        return Ok(Some(LoopLayout::Uniform));
    }
    layout::migrate(data_dir, config, node_config, resources)?;
    Ok(layout::stored(data_dir)?)
}

/// Closes the write gate of a fenced node or of a standby's member, before any task runs.
fn take_role(client: &NodeClient, config: &Config, node: &Node, of_shards: Resources) {
    client.write_gate().follow(node.directory());
    if config.standby.is_on() {
        client.write_gate().close_for_standby();
        client.state::<ShardResources>().0.get_or_init(|| of_shards);
    }
}

fn node_config(
    config: &Config,
    needs: &[PluginNeeds],
    node_identity: &NodeIdentity,
) -> node::Config {
    let mut raft = raft::Config::new(node_identity.node(), Vec::new());
    raft.bootstrap = node_identity.bootstrap.clone();
    raft.heartbeat_interval = config.heartbeat_interval;
    raft.election_timeout = config.election_timeout;
    raft.entries_kept = raft.entries_kept.min(config.snapshot_count);
    raft.awaits_founders = !config.founds_with_majority;
    raft.lease = config.reads_by_lease.then_some(super::lease_reads::LEASE);
    raft.early_bytes_max = raft::EARLY_BYTES;
    raft.bears_slow_votes = true;
    raft.holds_back_from_learners = true;
    raft.states_promises = true;
    raft.is_thrifty = true;
    raft.is_thrifty_with_reads = true;
    raft.slow_sync_timeouts = SLOW_SYNC_PATIENCE.div_duration_f64(config.election_timeout) as u32;
    raft.mutants = config.mutants;
    let mut node = node::Config::new(KEYSPACES, vec![DEFAULT_GROUP], raft);
    node.shards_sleep_after = Some(SLEEPS_AFTER);
    node.deferral = Some(node::DeferralLimits::USUAL).filter(|_| !config.standby.is_on());
    node.is_standby = config.standby.is_on();
    node.has_clock_readings = true;
    (node.tick_catch_up, node.ends_leases_on_time) = (quorate_loops::TICK_CATCH_UP, true);
    node.flush_entries = config.snapshot_count;
    node.quota_bytes = config.quota_bytes;
    node.shares_disk = config.shares_disk;
    node.repair_rate = Arc::new(node::RepairRate::new(config.repair_bytes_per_second));
    // As in etcd: long enough for another leader to be found before it is over.
    let longest_without_leader = config.election_timeout.mul_f64(1.5);
    node.lease_ttl_seconds_min = longest_without_leader.as_secs_f64().ceil().max(2.0) as i64;
    node.operations_max = config.txn_operations_max;
    node.learners_max = config.learners_max;
    node.event_loops = config.event_loops;
    node.kept_behaviours = config.behaviours.kept;
    let of_zone = (!config.zone.is_empty()).then_some(levels::KEYSPACES);
    let of_lease = config.reads_by_lease.then_some(levels::LEASE_READS);
    node.serves_registry = needs.iter().any(|it| it.level == Some(levels::REGISTRY));
    node.skips_lower_levels = true;
    node.level_needed = needs
        .iter()
        .filter_map(|it| it.level)
        .chain(of_zone)
        .chain(of_lease)
        .chain(config.archive.is_some().then_some(levels::ARCHIVE))
        .max()
        .unwrap_or(Level(0));
    node
}

fn level_hold(
    config: &Config,
    node_identity: &NodeIdentity,
    is_restart: bool,
) -> levels::LevelHold {
    if !config.holds_level {
        levels::LevelHold::Off
    } else if !is_restart && node_identity.identity.origin == Origin::Founded {
        levels::LevelHold::UnlessClusterIsNew
    } else {
        levels::LevelHold::On
    }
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

fn clients_at(config: &Config) -> String {
    let sockets = config.listen_client_sockets.iter().map(|path| path.display().to_string());
    let ports = Some(addresses(&config.listen_client)).filter(|ports| !ports.is_empty());
    ports.into_iter().chain(sockets).collect::<Vec<_>>().join(", ")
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
