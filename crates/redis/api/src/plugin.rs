//! The Redis keyspace in a server: its flags, ports, duties and API.

mod audit;
mod cache_size;
mod fence;
mod flags;
mod guard;
mod leaderships;
mod outages;
mod risks;
mod shard_log;
mod shards;
mod standalone;
mod start;
mod stop;

use std::io;
use std::sync::Arc;

use quorate_admin::metrics::requests::RequestMetrics;
use quorate_duties::BoxFuture;
use quorate_frontend::dual_stack::Families;
use quorate_frontend::listener::{ClientListener, KeepAlive};
use quorate_frontend::ports::{
    BoundPort, NodeSockets, PortError, cannot_listen, is_missing_address,
};
use quorate_plugin::{KeyspacePlugin, KeyspaceSettings, NodeParts, PluginHost, PluginNeeds};
use quorate_redis_duties::hosting::SlotSettings;
use quorate_redis_eventual::EventualClient;
use quorate_root::levels;
use quorate_runtime::memory::NodeMemory;
use quorate_runtime::tasks;
use quorate_tls::Acceptor;
use tokio::sync::watch;
use tracing::warn;

use crate::acl::{Acl, RedisGrants, cluster_store};
use crate::admin::{RedisAdmin, RedisView};
use crate::export::ExportSource;
use crate::settings::dialect;
use crate::{Config, LuaEvaluator, Port, Service};
pub use flags::{RedisConfig, RedisFlagError, RedisFlags, RedisKeyspaceConfig, RedisListener};
use guard::AclGuard;
use shards::NodeKeyspace;
pub use standalone::{Standalone, StandaloneEvent};

/// The plug-in for Redis shards and eventual keys.
pub struct RedisPlugin {
    config: RedisKeyspaceConfig,
    standalone: Option<Arc<Standalone>>,
    ports: Vec<(Port, BoundPort)>,
    /// The TLS of a `redis-server`, which replaces that of the client ports.
    own_tls: Option<Acceptor>,
    last_save: Option<BoxFuture<'static, ()>>,
}

impl RedisPlugin {
    /// With `standalone`, the node stands in for a Redis server.
    pub fn new(config: RedisKeyspaceConfig, standalone: Option<Standalone>) -> Self {
        RedisPlugin {
            config,
            standalone: standalone.map(Arc::new),
            ports: Vec::new(),
            own_tls: None,
            last_save: None,
        }
    }

    /// Whether the node serves the Redis API.
    pub fn is_served(&self) -> bool {
        self.config.api.is_some()
    }

    /// Whether the node runs only to load an RDB file.
    pub fn is_loading(&self) -> bool {
        self.standalone.as_ref().is_some_and(|it| it.is_loading)
    }

    /// The work that must end before the node stops its other ports and gives up its shards. If an RDB file is due then, it
    /// closes the Redis ports and saves the file.
    pub fn take_last_save(&mut self) -> BoxFuture<'static, ()> {
        self.last_save.take().unwrap_or_else(|| Box::pin(async {}))
    }

    /// The size of the engines' cache for keys, if the operator has set one. It is logged.
    pub fn cache_bytes(&self, memory: &NodeMemory) -> Option<u64> {
        cache_size::fixed(&self.config, memory)
    }

    fn limits(&self, node: &PluginHost) -> Config {
        let clients_max = self.standalone.as_ref().and_then(|it| it.clients_max);
        let interval =
            self.standalone.as_ref().map_or(node.keep_alive_interval, |it| it.keep_alive);
        Config {
            connections_max: node.connections_max.min(clients_max.unwrap_or(usize::MAX)),
            keep_alive: interval
                .map(|interval| KeepAlive { interval, timeout: node.keep_alive_timeout }),
            memory: node.client.memory().clone(),
            value_bytes_max: self.config.value_bytes_max,
            ..Config::default()
        }
    }

    fn serve(
        &mut self,
        node: &PluginHost,
        parts: &mut NodeParts,
        acl: Arc<Acl>,
        eventual: Arc<EventualClient>,
    ) {
        let Some(api) = &self.config.api else { return };
        let keyspace = NodeKeyspace::new(node, eventual.clone(), api.clone(), self.config.shards);
        let service = Service::new(keyspace.clone(), None, self.limits(node))
            .with_acl(acl.clone())
            .with_event_loops(node.client.event_loops().clone())
            .with_gates(node.client.state())
            .with_spans(node.client.spans().cloned())
            .with_eventual(eventual)
            .with_behaviours(node.client.state())
            .with_startup(start::startup(node, api, self.standalone.as_deref()))
            .with_exports(ExportSource::new(&node.member, &node.data_dir), node.is_restart)
            .with_audit(node.audit.then_some(audit::log));
        service.scripts.share_flushes(&node.client, &mut parts.peer_services);
        let service = Arc::new(service);
        if !node.client.is_standby() {
            tasks::spawn("prefix declarations", service.clone().complete_declarations());
        }
        let closing = watch::Sender::new(false);
        self.last_save = Some(stop::follow_save_rules(service.clone(), closing.clone()));
        let (me, (refresh, refreshed)) = (node.client.me(), watch::channel(()));
        tasks::spawn(
            "Redis maintenance",
            shards::maintain(keyspace, service.clone(), acl, me, node.is_restart, refresh),
        );
        let opened = start::open_after(refreshed, service.clone(), api, self.standalone.clone());
        let (admits, mut opening) =
            (node.member.vitals.admits_redis_clients.clone(), opened.clone());
        tasks::spawn("Redis admission", async move {
            admits.send_replace(opening.changed().await.is_ok())
        });
        for (port, bound) in self.ports.drain(..) {
            let listener = match (bound, &self.own_tls) {
                ((listener, true), Some(tls)) => {
                    let names_users = self.standalone.as_ref().is_some_and(|it| it.names_users);
                    ClientListener::with_tls(listener, Some(tls.clone()))
                        .naming_users(names_users.then(Arc::default))
                }
                (bound, _) => node.tls.listener(bound),
            };
            let (mut stopping, mut opened, service) =
                (stop::stopping(node, &closing), opened.clone(), service.clone());
            let (client, open_port) = (node.client.clone(), closing.subscribe());
            parts.listeners.spawn(async move {
                // The last save waits until all receivers are dropped.
                let _open_port = open_port;
                // Clients wait in the backlog until it is known whether they must log in: they take NOAUTH for final.
                let is_open = async {
                    opened.changed().await.ok();
                    // After a restart, commands would fail while the data loops read their logs.
                    if client.cluster(false).await.is_ok_and(|it| it.needs_loops) {
                        client.loops_started().await;
                    }
                };
                tokio::select! {
                    () = is_open => {}
                    () = &mut stopping => return Ok(()),
                }
                crate::serve(listener, port, service, stopping).await
            });
        }
        risks::add(&mut parts.security, &service, node, api, self.standalone.as_deref());
        parts.security.acceptors.extend(self.own_tls.clone().map(|tls| ("redis", tls)));
        let metrics = RequestMetrics { api: "redis", stats: service.stats().clone() };
        parts.mounts.metrics.push(Arc::new(metrics));
        parts.mounts.views.push(Arc::new(RedisView { service, opened }));
    }
}

impl KeyspacePlugin for RedisPlugin {
    fn configure(&self, settings: &mut KeyspaceSettings, memory: &NodeMemory) {
        LuaEvaluator::limit_memory(memory);
        settings.change(|it| {
            *it = SlotSettings {
                evaluator: Some(&LuaEvaluator),
                spawn: |work| drop(tokio::task::spawn_blocking(work)),
                access_bytes_max: memory.bytes() / 16,
                backlog_bytes_max: memory.bytes() / 32,
            }
        });
    }

    fn listen(&mut self, sockets: &mut NodeSockets) -> Result<(), PortError> {
        dialect::set_database_count(self.config.databases);
        // The loader of an RDB file is a client that needs the usual names.
        if !self.is_loading() {
            self.config.renames.install();
        }
        if let Some(api) = &self.config.api {
            self.ports = bind_ports(api, self.standalone.is_some(), sockets)?;
        }
        let Some(standalone) = &self.standalone else { return Ok(()) };
        if let Some(file) = &standalone.admin_socket {
            // Some shared volumes cannot hold a socket, and Redis clients do not need it.
            match sockets.listen_at("administration", "dir", file) {
                Ok(socket) => sockets.http.push(socket),
                Err(error) => warn!("{error}; for backups, set QUORATE_LISTEN_CLIENT_URLS"),
            }
        }
        let tls = standalone
            .tls
            .as_ref()
            .map(|it| Acceptor::with_optional_certificate(it, standalone.is_certificate_optional))
            .transpose();
        self.own_tls = tls.map_err(|source| PortError::Tls { whom: "Redis clients", source })?;
        Ok(())
    }

    fn needs(&self) -> PluginNeeds {
        PluginNeeds {
            level: self.is_served().then_some(levels::WITH_SHARDS),
            quota: Some(quorate_redis_duties::quota(self.config.quota_bytes)),
            has_connections: self.is_served(),
            keeps_users_lease: self.is_served(),
        }
    }

    fn start(&mut self, node: &PluginHost, parts: &mut NodeParts) {
        quorate_redis_changes::register(&node.client);
        quorate_redis_duties::start(&node.client, self.config.quota_bytes);
        quorate_redis_duties::ChangeCounts::serve(&node.client, &mut parts.peer_services);
        let eventual =
            quorate_redis_eventual::start(&node.client, &node.users, &node.member.vitals);
        let acl = cluster_store::acl(
            self.is_served().then(|| self.config.users.clone()),
            node.bcrypt_cost,
            (node.client.clone(), eventual.clone()),
            (node.users.clone(), node.barrier.clone()),
        );
        parts.redis_access = Some(AclGuard::new(acl.clone(), node.client.clone()));
        parts.grant_languages.push(Arc::new(RedisGrants(acl.clone())));
        parts.admins.push(Arc::new(RedisAdmin {
            api: self.config.api.clone(),
            metrics_queues: self.config.metrics_queues,
            users: node.users.clone(),
            has_own_users: !self.config.users.is_empty(),
        }));
        self.serve(node, parts, acl, eventual);
    }
}

/// Binds the ports and the socket of the Redis API.
fn bind_ports(
    config: &RedisConfig,
    is_standalone: bool,
    sockets: &mut NodeSockets,
) -> Result<Vec<(Port, BoundPort)>, PortError> {
    let whom = "clients of the Redis API";
    let (port_flag, socket_flag) =
        if is_standalone { ("port", "unixsocket") } else { ("redis-port-offset", "redis-socket") };
    let mut listeners = Vec::new();
    let all = Vec::from_iter(config.listen.iter().map(|it| it.at.address));
    for &RedisListener { port, at, is_optional } in &config.listen {
        // In Redis, each address of `bind` has one family.
        let families =
            if is_standalone { Families::Own } else { sockets.families(at.address, &all) };
        match families.bind_tcp(at.address) {
            Ok(listener) => listeners.push((port, (listener.into(), at.is_tls))),
            Err(error) if is_optional && is_missing_address(&error) => {
                warn!(address = %at.address, %error, "this machine lacks an optional address of `bind`");
            }
            Err(error) => return Err(cannot_listen(whom, port_flag, at.address, error)),
        }
    }
    if let Some(file) = &config.socket {
        listeners.push((Port::Any, sockets.listen_at(whom, socket_flag, file)?));
    }
    match config.listen.first().filter(|_| listeners.is_empty()) {
        Some(first) => {
            let source = io::ErrorKind::AddrNotAvailable.into();
            Err(cannot_listen(whom, port_flag, first.at.address, source))
        }
        None => Ok(listeners),
    }
}
