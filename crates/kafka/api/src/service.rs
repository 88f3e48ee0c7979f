//! What all connections of a node share.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use quorate_access::quotas::NodeQuotas;
use quorate_access::users::UserSource;
use quorate_access::{NodeUsers, scram};
use quorate_core::NodeId;
use quorate_frontend::fair::LoopGates;
use quorate_frontend::listener::KeepAlive;
use quorate_frontend::memory::MemoryPool;
use quorate_frontend::node_client::NodeClient;
use quorate_frontend::request_stats::RequestStats;
use quorate_frontend::vitals::Vitals;
use quorate_kafka_keyspace::KafkaClient;
use quorate_kafka_keyspace::acl::GuardedResources;
use quorate_kv::auth::authorizer::Authorizer;
use quorate_kv::store::AuthTable;
use quorate_tls::LogThrottle;
use tokio::sync::Semaphore;

use crate::access::UserTable;
use crate::access::listener_users::ListenerUsers;
use crate::admin::FetchMetrics;
use crate::audit::AuditLog;
use crate::backpressure::Backpressure;
use crate::errors::{self, Close};
use crate::listener::ListenerRules;

/// The most batches that are decompressed at one time, and the memory that each may take for a moment.
const DECOMPRESSIONS_MAX: usize = 4;
const DECOMPRESSION_BYTES: usize = 128 << 20;

/// The settings of the API on one node.
#[derive(Clone, Debug)]
pub struct Config {
    /// This node.
    pub me: NodeId,
    /// What clients are told as the cluster's id.
    pub cluster_id: String,
    /// How many partitions a topic has if its creator does not say.
    pub partitions: u32,
    /// Whether a Metadata request may create a topic.
    pub creates_topics: bool,
    /// The most connections at one time.
    pub connections_max: usize,
    /// Tells which replicas do not work.
    pub vitals: Vitals,
    /// How the system finds clients whose machine is gone.
    pub keep_alive: Option<KeepAlive>,
    /// Where changes are logged, if they are.
    pub audit: Option<AuditLog>,
    /// The authorizer of this node's settings.
    pub authorizer: Option<Authorizer>,
    /// The listeners that demand SASL. Only they have JAAS users.
    pub(crate) sasl_listeners: Vec<ListenerRules>,
    /// Whether the cluster still treats ACLs as its earlier release did. See `quorate_settings`.
    pub is_waiting: bool,
}

/// The Kafka API of one node.
pub struct Service {
    pub(crate) node: NodeClient,
    pub(crate) topics: KafkaClient,
    pub(crate) users: Arc<dyn UserSource>,
    /// The same users, for the listeners that demand SASL.
    pub(crate) sasl_users: Arc<dyn UserSource>,
    /// The secret for SCRAM's decoys while the cluster has no key.
    pub(crate) decoy_key: Option<Vec<u8>>,
    /// With the version of the users that they were made from.
    pub(crate) guarded_resources: Mutex<(u64, GuardedResources)>,
    pub(crate) table: Arc<dyn UserTable>,
    pub(crate) quotas: Arc<NodeQuotas>,
    pub(crate) config: Config,
    pub(crate) permits: Arc<Semaphore>,
    pub(crate) decompressions: Arc<Semaphore>,
    pub(crate) gates: Arc<LoopGates>,
    pub(crate) backpressure: Backpressure,
    pub(crate) request_memory: Arc<MemoryPool>,
    pub(crate) reply_memory: Arc<MemoryPool>,
    pub(crate) stats: Arc<RequestStats>,
    pub(crate) fetch_metrics: Arc<FetchMetrics>,
    pub(crate) log_throttle: Arc<LogThrottle>,
}

impl Service {
    /// Serves the topics of a node to the clients that `users` permits, as far as the ACLs in `table` allow.
    pub fn new(
        node: NodeClient,
        users: Arc<NodeUsers>,
        table: Arc<dyn UserTable>,
        config: Config,
    ) -> Self {
        let memory = node.memory().clone();
        let decompressions =
            (memory.requests.bytes() / DECOMPRESSION_BYTES).clamp(1, DECOMPRESSIONS_MAX);
        Service {
            topics: KafkaClient::new(&node),
            quotas: node.state(),
            gates: node.state(),
            node,
            users: Arc::new(ListenerUsers {
                users: users.clone(),
                is_strict: config.authorizer.is_some(),
            }),
            sasl_users: Arc::new(ListenerUsers { users, is_strict: true }),
            decoy_key: scram::random().map(Vec::from),
            guarded_resources: Mutex::default(),
            table,
            permits: Arc::new(Semaphore::new(config.connections_max)),
            config,
            decompressions: Arc::new(Semaphore::new(decompressions)),
            backpressure: Backpressure::new(),
            request_memory: memory.requests.for_api(),
            reply_memory: memory.replies.for_api(),
            stats: Arc::new(RequestStats::new(errors::labels())),
            fetch_metrics: Arc::default(),
            log_throttle: Arc::default(),
        }
    }

    /// The counters for metrics.
    pub fn stats(&self) -> &Arc<RequestStats> {
        &self.stats
    }

    /// The authorizer in force on this node.
    pub(crate) fn authorizer(&self, table: &AuthTable) -> Option<Authorizer> {
        table.authorizer(self.config.authorizer.as_ref())
    }

    /// Logs why a connection was closed, unless that was said lately. The protocol cannot tell the client.
    pub(crate) fn log_closed(&self, address: SocketAddr, why: &Close) {
        if let Close::Broken(error) = why {
            tracing::debug!(%address, %error, "a connection of the Kafka API broke");
        } else if self.log_throttle.is_news(&format!("{:?}", std::mem::discriminant(why))) {
            tracing::info!(%address, %why, "closed a connection of the Kafka API");
        }
    }
}
