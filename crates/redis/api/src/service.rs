//! What all connections of a node share.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use quorate_core::lock;
use quorate_duties::behaviours::NodeBehaviours;
use quorate_frontend::event_loops::EventLoops;
use quorate_frontend::listener::KeepAlive;
use quorate_frontend::memory::{MemoryPool, NodeMemory};
use quorate_frontend::request_stats::RequestStats;
use quorate_frontend::spans::Spans;
use quorate_redis::large::LARGE_VALUE_BYTES_MAX;
use quorate_redis_duties::waiting::Waiting;
use quorate_redis_eventual::EventualClient;
use quorate_runtime::fair::LoopGates;
use quorate_tls::LogThrottle;
use tokio::sync::{Notify, Semaphore};

use crate::acl::Acl;
use crate::audit::AuditLog;
use crate::batcher::Batchers;
use crate::clients::{Client, Clients};
use crate::coordination::Coordinated;
use crate::error_code;
use crate::export::ExportSource;
use crate::export::saves::Saves;
use crate::keyspace::{Keyspace, UserSource};
use crate::loads::Loads;
use crate::messages::hub::Hub;
use crate::messages::link;
use crate::monitoring::Monitoring;
use crate::replicas::Replicas;
use crate::router::LongKeys;
use crate::scripting::registry::Registry;
use crate::sentinel::Sentinel;
use crate::settings::{NodeSettings, Startup};
use crate::wait_host::TokioWaitHost;

/// How many exports a node serves at one time.
const EXPORTS_MAX: usize = 2;

/// Limits of the API.
#[derive(Clone, Debug)]
pub struct Config {
    /// The most connections at one time.
    pub connections_max: usize,
    /// The node's memory budget. In a shortage, clients that do not read wait as if they had left `unread_bytes_max` unread.
    pub memory: NodeMemory,
    /// The first value of `proto-max-bulk-len`.
    pub value_bytes_max: usize,
    /// How many bytes of replies wait for a client that does not read them before its next commands do, too.
    pub unread_bytes_max: usize,
    /// How long a client may read nothing while that much waits for it. Then its connection is closed.
    pub unread_timeout: Duration,
    /// How the system finds clients whose machine is gone.
    pub keep_alive: Option<KeepAlive>,
    /// For how long commands under way may go on when the node stops.
    pub drain_timeout: Duration,
}

impl Default for Config {
    fn default() -> Self {
        let keep_alive =
            KeepAlive { interval: Duration::from_secs(300), timeout: Duration::from_secs(60) };
        Config {
            connections_max: 10_000,
            memory: NodeMemory::default(),
            value_bytes_max: LARGE_VALUE_BYTES_MAX,
            unread_bytes_max: 32 << 20,
            unread_timeout: Duration::from_secs(60),
            keep_alive: Some(keep_alive),
            drain_timeout: Duration::from_secs(5),
        }
    }
}

/// The Redis API of one node.
pub struct Service {
    pub(crate) keyspace: Arc<dyn Keyspace>,
    pub(crate) coordinated: Arc<Coordinated>,
    pub(crate) eventual: Option<Arc<EventualClient>>,
    pub(crate) batchers: Batchers,
    pub(crate) users: Option<Arc<dyn UserSource>>,
    pub(crate) acl: Option<Arc<Acl>>,
    pub(crate) behaviours: Arc<NodeBehaviours>,
    pub(crate) config: Config,
    pub(crate) clients: Clients,
    pub(crate) monitoring: Monitoring,
    pub(crate) loads: Loads,
    pub(crate) waiting: Arc<Waiting>,
    pub(crate) scripts: Registry,
    pub(crate) hub: Arc<Hub>,
    pub(crate) loops: EventLoops,
    pub(crate) gates: Arc<LoopGates>,
    pub(crate) permits: Arc<Semaphore>,
    pub(crate) exports: Semaphore,
    pub(crate) export_source: Option<ExportSource>,
    pub(crate) saves: Saves,
    pub(crate) request_memory: Arc<MemoryPool>,
    pub(crate) reply_memory: Arc<MemoryPool>,
    pub(crate) long_keys: Arc<LongKeys>,
    pub(crate) stats: Arc<RequestStats>,
    pub(crate) audit: Option<AuditLog>,
    pub(crate) spans: Option<Arc<Spans>>,
    pub(crate) settings: NodeSettings,
    /// `proto-max-bulk-len`
    pub(crate) bulk_bytes_max: AtomicUsize,
    pub(crate) sentinel: Sentinel,
    pub(crate) replicas: Replicas,
    pub(crate) redirects: Notify,
    pub(crate) log_throttle: LogThrottle,
    pub(crate) failed_logins: LogThrottle,
    pub(crate) started: Instant,
}

impl Service {
    /// Serves a keyspace. Without `users`, no client needs to log in.
    pub fn new(
        keyspace: Arc<dyn Keyspace>,
        users: Option<Arc<dyn UserSource>>,
        config: Config,
    ) -> Self {
        let coordinated = Arc::new(Coordinated::new(keyspace, config.memory.requests.bytes()));
        let keyspace: Arc<dyn Keyspace> = coordinated.clone();
        let reply_memory = config.memory.replies.for_api();
        let monitoring = Monitoring::new();
        Service {
            hub: Arc::new(Hub::new(
                keyspace.clone(),
                config.unread_bytes_max,
                reply_memory.clone(),
                &config.memory,
                link::spawn,
            )),
            batchers: Batchers::default(),
            scripts: Registry::new(keyspace.clone()),
            waiting: Waiting::new(Box::new(TokioWaitHost(keyspace.clone()))),
            keyspace,
            coordinated,
            users,
            acl: None,
            behaviours: Arc::default(),
            eventual: None,
            clients: Clients::new(monitoring.counters.clone()),
            monitoring,
            loads: Loads::default(),
            loops: EventLoops::default(),
            gates: Arc::default(),
            permits: Arc::new(Semaphore::new(config.connections_max)),
            exports: Semaphore::new(EXPORTS_MAX),
            export_source: None,
            saves: Saves::default(),
            request_memory: config.memory.requests.for_api(),
            reply_memory,
            long_keys: Arc::new(LongKeys::new(config.memory.replies.bytes())),
            bulk_bytes_max: AtomicUsize::new(config.value_bytes_max),
            config,
            stats: Arc::new(RequestStats::new(error_code::all())),
            audit: None,
            spans: None,
            settings: NodeSettings::default(),
            sentinel: Sentinel::default(),
            replicas: Replicas::default(),
            redirects: Notify::new(),
            log_throttle: LogThrottle::default(),
            failed_logins: LogThrottle::default(),
            started: Instant::now(),
        }
    }

    /// Logs why a connection is closed, unless that was said lately.
    pub(crate) fn say_closed(&self, client: &Client, why: &str) {
        if self.log_throttle.is_news(why) {
            tracing::info!(client = client.id, why, "closes a connection of the Redis API");
        }
    }

    /// The same, with its connections spread over the threads of these event loops.
    pub fn with_event_loops(self, loops: EventLoops) -> Self {
        Service { loops, ..self }
    }

    /// The same, with the gates that the node's other APIs use too.
    pub fn with_gates(self, gates: Arc<LoopGates>) -> Self {
        Service { gates, ..self }
    }

    /// The same, for a node that was started with these settings.
    pub fn with_startup(self, startup: Startup) -> Self {
        let saved_at_s = startup.rdb_file.as_ref().map_or(0, crate::RdbFile::saved_at_s);
        lock(&self.saves.status).saved_at_s = saved_at_s;
        Service { settings: NodeSettings { startup, ..self.settings }, ..self }
    }

    /// The same, for a node that can write RDB files. After a restart, its file may lack the last changes.
    pub(crate) fn with_exports(self, source: ExportSource, is_restart: bool) -> Self {
        lock(&self.saves.status).may_be_behind = is_restart;
        Service { export_source: Some(source), ..self }
    }

    /// The same, with these users and their rules instead.
    pub fn with_acl(self, acl: Arc<Acl>) -> Self {
        Service { users: Some(acl.clone()), acl: Some(acl), ..self }
    }

    /// The same, with the node's eventual keys.
    pub fn with_eventual(self, eventual: Arc<EventualClient>) -> Self {
        Service { eventual: Some(eventual), ..self }
    }

    /// Whether a prefix is eventual, so that this node serves clients also without a majority.
    pub fn has_eventual_keys(&self) -> bool {
        self.eventual.as_ref().is_some_and(|it| it.active_count() > 0)
    }

    /// The same, for a node whose cluster may keep the behaviours of an earlier release.
    pub(crate) fn with_behaviours(self, behaviours: Arc<NodeBehaviours>) -> Self {
        Service { behaviours, ..self }
    }

    /// The same, with an audit log or without.
    pub fn with_audit(self, audit: Option<AuditLog>) -> Self {
        Service { audit, ..self }
    }

    /// The same, for a node that may record spans.
    pub fn with_spans(self, spans: Option<Arc<Spans>>) -> Self {
        Service { spans, ..self }
    }

    /// How many commands have been answered.
    pub fn commands(&self) -> u64 {
        self.stats.commands.load(Ordering::Relaxed)
    }

    /// The counters for metrics.
    pub fn stats(&self) -> &Arc<RequestStats> {
        &self.stats
    }

    /// How many clients are connected.
    pub fn connections(&self) -> usize {
        self.clients.count()
    }

    /// `latency-monitor-threshold`: the time from which on a command is an event of `LATENCY`. None is if this is 0.
    pub fn latency_threshold_ms(&self) -> u64 {
        self.monitoring.latency.threshold_ms.load(Ordering::Relaxed)
    }

    /// Sets [`Service::latency_threshold_ms`].
    pub fn set_latency_threshold_ms(&self, ms: u64) {
        self.monitoring.latency.threshold_ms.store(ms, Ordering::Relaxed);
    }

    /// `CONFIG RESETSTAT`: sets this node's counters of `INFO` to 0. Its metrics and the counters of shards stay.
    pub fn reset_stats(&self) {
        crate::acl::log::reset_denials();
        self.monitoring.counters.reset();
        self.monitoring.rates.reset();
    }

    /// Ends when a cluster client has been sent to another node since the last call. The topology may be old then.
    pub async fn redirected(&self) {
        self.redirects.notified().await;
    }

    /// Whether clients must log in.
    pub fn needs_login(&self) -> bool {
        self.users.as_ref().is_some_and(|users| !users.permits(None))
    }
}
