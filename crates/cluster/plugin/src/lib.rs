//! The trait by which a keyspace joins a server.
//!
//! A node runs all plug-ins, also those whose API it does not serve, because it may hold replicas of their shards.
//!
//! | step | when | what the plug-in does |
//! |---|---|---|
//! | [`listen`](KeyspacePlugin::listen) | before the node touches its data | binds its ports |
//! | [`needs`](KeyspacePlugin::needs) | before the node reads its log | names its feature level and its quota |
//! | [`configure`](KeyspacePlugin::configure) | before the node reads its log | gives the event loops its settings |
//! | [`start`](KeyspacePlugin::start) | before the event loop runs | spawns its duties, and registers its [`NodeParts`] |
//!
//! What must never live here: a list of the keyspaces, or the settings of one keyspace.
//!
//! Open first: this file, then `plugin.rs` in an API's crate, then the server's `keyspaces.rs`.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_access::password::Passwords;
use quorate_access::{AuthCache, NodeUsers, UsersBarrier};
use quorate_admin::endpoints::Mounts;
use quorate_admin::keyspace::KeyspaceAdmin;
use quorate_admin::security::PortSecurity;
use quorate_admin::users::GrantLanguage;
use quorate_duties::BoxFuture;
use quorate_duties::table::CallTable;
use quorate_frontend::access::{RedisGuard, RedisLogin, RedisNeed, RedisPasswords};
use quorate_frontend::backups::Order;
use quorate_frontend::node_client::NodeClient;
use quorate_frontend::ports::{ClientTls, NodeSockets, PortError};
pub use quorate_hosting::KeyspaceSettings;
use quorate_hosting::KeyspaceSpec;
use quorate_kv::request::Level;
use quorate_kv::store::AuthTable;
use quorate_members::LocalMember;
use quorate_members::quotas::KeyspaceQuota;
use quorate_runtime::handle::Question;
pub use quorate_runtime::memory::NodeMemory;
use quorate_runtime::{GET_MEMBERS, Metrics, tasks};
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::sync::watch;
use tokio::task::JoinSet;

/// A keyspace with its API, as a server starts it. No task runs before all plug-ins have started.
pub trait KeyspacePlugin {
    /// Binds the API's own ports, and keeps them for [`start`](Self::start). An error stops the node.
    fn listen(&mut self, _: &mut NodeSockets) -> Result<(), PortError> {
        Ok(())
    }

    /// The keyspace's demands on the node.
    fn needs(&self) -> PluginNeeds {
        PluginNeeds::default()
    }

    /// Gives the event loops the keyspace's own settings, and its part of the memory budget.
    fn configure(&self, _: &mut KeyspaceSettings, _: &NodeMemory) {}

    /// Spawns the keyspace's duties, and adds its checks, administration, metrics and listeners to `parts`.
    fn start(&mut self, node: &PluginHost, parts: &mut NodeParts);
}

/// A keyspace without flags, as one entry of the server's list.
#[derive(Clone, Copy, Debug)]
pub struct Extension {
    /// The keyspace in event loops, backups and restores.
    pub spec: &'static dyn KeyspaceSpec,
    /// Makes the keyspace's plug-in for one node.
    pub plugin: fn() -> Box<dyn KeyspacePlugin>,
}

/// A keyspace's demands on a node.
#[derive(Clone, Copy, Debug, Default)]
pub struct PluginNeeds {
    /// The feature level that the keyspace needs. The cluster's first shards wait until all members need theirs.
    pub level: Option<Level>,
    /// The quota of the keyspace's replicas.
    pub quota: Option<KeyspaceQuota>,
    /// Whether the API gets a share of the open files, for its connections.
    pub has_connections: bool,
    /// Whether the node keeps its lease on the users renewed.
    pub keeps_users_lease: bool,
}

/// The node that a plug-in starts on, with the settings that all APIs share.
pub struct PluginHost {
    /// A client of the node, without a user.
    pub client: NodeClient,
    /// The node as a member, with its health.
    pub member: LocalMember,
    /// The id of the node's cluster.
    pub cluster_id: u64,
    /// Whether the node has run before with this data.
    pub is_restart: bool,
    /// The metrics of the event loop, the disk and the peer connections.
    pub metrics: Arc<Metrics>,
    /// The node's copy of the users.
    pub users: Arc<AuthCache>,
    /// Puts a change of users in force on all members.
    pub barrier: UsersBarrier,
    /// Closes when the listeners are to stop.
    pub stopped: watch::Receiver<()>,
    /// The TLS of the client ports.
    pub tls: ClientTls,
    /// The most connections of each API.
    pub connections_max: usize,
    /// The host at which clients reach the node.
    pub advertised_host: String,
    /// `--data-dir`
    pub data_dir: PathBuf,
    /// Whether the node has a `--zone`.
    pub has_zone: bool,
    /// `--event-loops`, or 1 without that flag.
    pub event_loops: u32,
    /// `--max-request-bytes`
    pub request_bytes_max: usize,
    /// `--grpc-keepalive-interval`; none for never.
    pub keep_alive_interval: Option<Duration>,
    /// `--grpc-keepalive-timeout`
    pub keep_alive_timeout: Duration,
    /// `--bcrypt-cost`
    pub bcrypt_cost: u32,
    /// `--audit`
    pub audit: bool,
}

/// The error with which a task among [`NodeParts::listeners`] stops a node whose settings contradict its cluster.
#[derive(Debug)]
pub struct UnfitSettings(pub String);

impl std::fmt::Display for UnfitSettings {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for UnfitSettings {}

/// The parts that the plug-ins add to a node.
#[derive(Default)]
pub struct NodeParts {
    /// The handlers of calls on the peer port.
    pub peer_services: CallTable,
    /// Readiness checks. Each returns true while its API has yet to set up its shards.
    pub pending: Vec<Box<dyn Fn() -> bool + Send>>,
    /// The keyspaces' commands, probes and shard metrics.
    pub admins: Vec<Arc<dyn KeyspaceAdmin>>,
    /// The APIs' languages of permissions, in the order of a user's grants.
    pub grant_languages: Vec<Arc<dyn GrantLanguage>>,
    /// The APIs' HTTP routes, request metrics and console views.
    pub mounts: Mounts,
    /// The risks and the certificates of the ports.
    pub security: PortSecurity,
    /// The tasks that accept clients. If one ends before [`PluginHost::stopped`] closes, the node stops.
    pub listeners: JoinSet<io::Result<()>>,
    /// The Redis users, once the Redis plug-in has started.
    pub redis_access: Option<Arc<dyn RedisAccess>>,
    /// Whether new passwords get SCRAM verifiers.
    pub needs_scram: bool,
    /// If there is such a key, the [reserved prefix](quorate_kv::reserved) is protected only while that key exists.
    pub reserved_marker: Option<Bytes>,
}

/// The Redis users, for the other ways to Redis data: administration, backups and change feeds.
pub trait RedisAccess: Send + Sync {
    /// Starts the tasks that check administrators and end passwords. Each task ends when its handles are dropped.
    fn serve(self: Arc<Self>) -> (RedisGuard, RedisPasswords);

    /// Checks the client of a backup, before the data is chosen and again after. The error says what to do.
    fn admit_backup<'a>(&'a self, order: &'a Order) -> BoxFuture<'a, Result<(), String>>;

    /// Whether the Redis password, if there is one, lets a client go on. Without a `need`, any right password will do.
    fn admits(&self, table: &AuthTable, login: &RedisLogin, need: Option<&RedisNeed>) -> bool;

    /// Whether `redis_user`, or else the cluster's `user`, may still read the keys with a prefix. True if neither is named.
    fn keeps_reader(
        &self,
        table: &AuthTable,
        redis_user: Option<String>,
        user: Option<String>,
        prefix: &[u8],
    ) -> bool;
}

impl PluginHost {
    /// Checks the logins of one API.
    pub fn logins(&self) -> Arc<NodeUsers> {
        Arc::new(NodeUsers {
            cache: self.users.clone(),
            passwords: Passwords::new(self.bcrypt_cost),
        })
    }

    /// Ends when the listeners are to stop.
    pub fn stopping(&self) -> BoxFuture<'static, ()> {
        let mut stopped = self.stopped.clone();
        Box::pin(async move { _ = stopped.changed().await })
    }

    /// Answers the calls on the peer port, once all plug-ins have added their services.
    pub fn answer_peers(
        &self,
        calls: UnboundedReceiver<Question<Bytes, Bytes>>,
        services: CallTable,
    ) {
        let (cluster_id, local) = (self.cluster_id, self.client.local());
        let services = local.take_calls(services);
        answer_each("peer requests", calls, move |question| {
            let answering = match question == GET_MEMBERS {
                true => Some(quorate_admin::peer_members::response(local.clone())),
                false => services.answer(cluster_id, question),
            };
            async { Some(answering?.await) }
        });
    }
}

impl NodeParts {
    /// The Redis users. Panics if the Redis plug-in has not started.
    pub fn redis_access(&self) -> Arc<dyn RedisAccess> {
        self.redis_access.clone().expect("the Redis plug-in starts first")
    }
}

/// Answers each question in a task of its own, until all handles are dropped. If `handler` gives none, the call fails.
pub fn answer_each<Q: Send + 'static, A: Send + 'static, F>(
    name: &'static str,
    mut questions: UnboundedReceiver<Question<Q, A>>,
    handler: impl Fn(Q) -> F + Send + 'static,
) where
    F: Future<Output = Option<A>> + Send + 'static,
{
    tasks::spawn(name, async move {
        while let Some(Question { request, answer, .. }) = questions.recv().await {
            let answering = handler(request);
            tokio::spawn(async move { answer.send(answering.await?).ok() });
        }
    });
}
