//! Kafka's topics in a server: their flags, ports, duties and API.

mod flags;
mod listeners;
mod ports;
mod shape;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use quorate_access::{AuthCache, UsersBarrier};
use quorate_admin::audit::{self, part};
use quorate_admin::consent::NodeConsent;
use quorate_admin::metrics::requests::RequestMetrics;
use quorate_feed::RedisCheck;
use quorate_frontend::listener::KeepAlive;
use quorate_frontend::ports::{NodeSockets, PortError};
use quorate_kafka_catalog::{BrokerListener, SettingValues};
use quorate_kafka_keyspace::brokers::{self, BrokerSettings};
use quorate_kafka_keyspace::hosting::KafkaSettings;
use quorate_kafka_keyspace::{KafkaClient, progress, verdicts};
use quorate_kv::auth::quota::ANONYMOUS;
use quorate_kv::store::AuthTable;
use quorate_plugin::{
    KeyspacePlugin, KeyspaceSettings, NodeMemory, NodeParts, PluginHost, PluginNeeds, RedisAccess,
    UnfitSettings,
};
use quorate_root::levels;

use crate::access::authorizer;
use crate::access::grants::KafkaGrants;
use crate::admin::{KafkaAdmin, KafkaView, TransactionMetrics};
use crate::audit::Audited;
use crate::configs::startup;
pub use crate::properties::PropertyError;
use crate::{Config, Service, Syncing, UserTable};
pub use flags::{KafkaConfig, KafkaFlagError, KafkaFlags, KafkaKeyspaceConfig};
pub use listeners::ClientPorts;
pub(crate) use listeners::ListenerConfig;
pub(crate) use listeners::names::JAAS_FILE;
pub use listeners::stores::StoreReaders;
use ports::BoundListener;
pub use shape::{DataDirSource, NAMES_DATA_DIR, NodeData, NodeFlags, Quorum, Seat, Shape};

/// The plug-in for topics, their coordinators and change feeds.
pub struct KafkaPlugin {
    config: KafkaKeyspaceConfig,
    listeners: Vec<BoundListener>,
    stores: StoreReaders,
}

struct NodeUserTable {
    cache: Arc<AuthCache>,
    barrier: UsersBarrier,
    redis: Arc<dyn RedisAccess>,
}

impl KafkaPlugin {
    /// A plug-in that has no ports yet.
    pub fn new(config: KafkaKeyspaceConfig, stores: StoreReaders) -> Self {
        KafkaPlugin { config, listeners: Vec::new(), stores }
    }

    /// The settings for the cluster that the node was started with.
    fn settings(&self) -> SettingValues {
        self.config.api.as_ref().map(|api| api.settings.clone()).unwrap_or_default()
    }

    fn serve(&mut self, node: &PluginHost, parts: &mut NodeParts) {
        let Some(api) = &self.config.api else { return };
        let differences = startup::log_differences(KafkaClient::new(&node.client), self.settings());
        node.client.spawn("Kafka settings", differences);
        let (me, timeout) = (node.client.me(), node.keep_alive_timeout);
        let config = Config {
            me,
            cluster_id: format!("{:x}", node.cluster_id),
            partitions: api.partitions,
            creates_topics: api.creates_topics,
            connections_max: node.connections_max,
            vitals: node.member.vitals.clone(),
            keep_alive: node.keep_alive_interval.map(|interval| KeepAlive { interval, timeout }),
            audit: node.audit.then_some(log),
            authorizer: api.authorizer.clone(),
            sasl_listeners: api
                .listeners
                .iter()
                .filter(|it| it.rules.demands_sasl)
                .map(|it| it.rules.clone())
                .collect(),
            is_waiting: api.is_waiting,
        };
        let table = Arc::new(NodeUserTable {
            cache: node.users.clone(),
            barrier: node.barrier.clone(),
            redis: parts.redis_access(),
        });
        let service = Arc::new(Service::new(node.client.clone(), node.logins(), table, config));
        for listener in self.listeners.drain(..) {
            listener.start(&service, &api.settings, node, parts);
        }
        let (refusal, stopping) = (brokers::refusal(&node.client), node.stopping());
        parts.listeners.spawn(async move {
            tokio::select! {
                why = refusal => Err(std::io::Error::other(UnfitSettings(why))),
                () = stopping => Ok(()),
            }
        });
        parts.needs_scram = true;
        let metrics = &mut parts.mounts.metrics;
        metrics.insert(0, Arc::new(TransactionMetrics(node.client.state())));
        metrics.push(service.fetch_metrics.clone());
        metrics.push(Arc::new(RequestMetrics { api: "kafka", stats: service.stats().clone() }));
        let has_guarded_listener = api.listeners.iter().any(|it| {
            it.rules.demands_sasl
                || it.tls.own.as_ref().is_some_and(|tls| tls.port.demands_certificate)
        });
        parts.mounts.views.push(Arc::new(KafkaView { service, has_guarded_listener }));
    }
}

impl KeyspacePlugin for KafkaPlugin {
    fn configure(&self, settings: &mut KeyspaceSettings, memory: &NodeMemory) {
        // The 16 coordinators take an eighth of the budget at most.
        let coordinator_bytes_max = Some(memory.bytes() / 128);
        settings.change(|it| *it = KafkaSettings { own: self.settings(), coordinator_bytes_max });
    }

    fn listen(&mut self, sockets: &mut NodeSockets) -> Result<(), PortError> {
        let listeners = self.config.api.iter().flat_map(|api| &api.listeners);
        let all = Vec::from_iter(listeners.clone().flat_map(|it| &it.listen).map(|at| at.address));
        for listener in listeners {
            self.listeners.push(BoundListener::bind(listener, &all, sockets, self.stores)?);
        }
        Ok(())
    }

    fn needs(&self) -> PluginNeeds {
        let is_served = self.config.api.is_some();
        PluginNeeds {
            level: (is_served || self.config.controller.is_some()).then_some(levels::WITH_SHARDS),
            quota: Some(quorate_kafka_keyspace::quota(self.config.quota_bytes)),
            has_connections: is_served,
            keeps_users_lease: is_served,
        }
    }

    fn start(&mut self, node: &PluginHost, parts: &mut NodeParts) {
        KafkaClient::new(&node.client).limit_partitions(node.client.memory().bytes());
        verdicts::start(&node.client);
        let own = self.config.api.as_ref().and_then(|api| api.authorizer.clone());
        let restricts = own.as_ref().is_some_and(|it| !it.is_super_user(ANONYMOUS));
        node.client.state::<NodeConsent>().restricts_anonymous.store(restricts, Ordering::Relaxed);
        if !node.client.is_standby() {
            node.client
                .spawn("Kafka authorizer", authorizer::keep_published(node.client.local(), own));
        }
        progress::serve(&node.client, &mut parts.peer_services);
        let broker = self.config.api.as_ref().map(|api| BrokerSettings {
            host: api.listeners[0].advertised.host.clone(),
            port: api.listeners[0].advertised.port,
            listeners: api.listeners.iter().filter_map(entry_of).collect(),
            event_loops: node.event_loops,
            has_zone: node.has_zone,
            for_cluster: api.settings.clone(),
            ids: api.ids.clone(),
        });
        match &self.config.controller {
            Some(settings) => brokers::start_controller(&node.client, settings.clone()),
            None => parts.pending.push(Box::new(brokers::start(&node.client, broker))),
        }
        let redis = parts.redis_access();
        let may_read: RedisCheck = Arc::new(move |table, feed| {
            redis.keeps_reader(table, feed.redis_user.clone(), feed.creator.clone(), &feed.prefix)
        });
        let feeds = quorate_feed::start(&node.client, may_read);
        let listeners =
            self.config.api.as_ref().map(|api| api.listeners.clone()).unwrap_or_default();
        parts.admins.push(Arc::new(KafkaAdmin {
            feeds,
            listeners,
            metrics_names: self.config.metrics_names,
        }));
        parts.grant_languages.push(Arc::new(KafkaGrants));
        self.serve(node, parts);
    }
}

impl UserTable for NodeUserTable {
    fn current(&self) -> Arc<AuthTable> {
        self.cache.table().expect("clients are served only once the users are read")
    }

    fn redis(&self) -> &dyn RedisAccess {
        &*self.redis
    }

    fn refresh(&self) -> Syncing<'_> {
        Box::pin(self.cache.refresh())
    }

    fn await_all_nodes(&self) -> Syncing<'_> {
        self.barrier.pass()
    }
}

/// What the directory holds about a listener; none if the listener has no name.
fn entry_of(ListenerConfig { rules, advertised, .. }: &ListenerConfig) -> Option<BrokerListener> {
    (!rules.name.is_empty()).then(|| BrokerListener {
        name: rules.name.clone(),
        host: advertised.host.clone(),
        port: advertised.port.into(),
    })
}

fn log(Audited { method, user, origin, object, outcome, .. }: &Audited) {
    let subject = object.iter().map(part).collect::<Vec<_>>().join(" ");
    let change = audit::Change { method, user, origin, subject: &subject };
    match outcome {
        Some(code) if code.is_error() => {
            change.log_refused(&code.to_string(), &"the reply is an error");
        }
        Some(_) => change.log_executed(audit::Outcome::default()),
        None => change.log_refused("UNCERTAIN", &"the change may have happened"),
    }
}
