//! What every call of the API needs: the configuration, the node, and what the calls share.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use quorate_access::password::{BCRYPT_COST, Passwords};
use quorate_admin::console::{Console, DataView};
use quorate_admin::endpoints::Endpoints;
use quorate_admin::metrics::ApiMetrics;
use quorate_admin::metrics::grpc::GrpcMetrics;
use quorate_core::{GroupId, NodeId};
use quorate_duties::service::{NodeRequest, NodeResponse};
use quorate_frontend::access::{RedisGuard, RedisPasswords};
use quorate_frontend::backups::Backups;
use quorate_frontend::event_loops::EventLoops;
use quorate_frontend::memory_budget::MemoryBudget;
use quorate_frontend::node_client::NodeClient;
use quorate_frontend::plain_http::HttpApi;
use quorate_frontend::spans::Spans;
use quorate_frontend::store_readers::{LONG_ANSWERS_MAX, READERS_MAX, StoreReaders};
use quorate_frontend::vitals::Vitals;
use quorate_frontend::watch_server::WatchServer;
use quorate_kv::auth::Principal;
use quorate_kv::error::Error as StoreError;
use quorate_kv::request::Revision;
use quorate_root::error::Error as NodeError;
use quorate_runtime::{Handle, Metrics};
use quorate_tls::LogThrottle;
use tokio::sync::{Semaphore, watch};

use crate::error::Error;
use crate::leader::LeaderMonitor;
use crate::local_login::LocalTokens;
use crate::method::Method;
use crate::proto::etcdserverpb::ResponseHeader;
use crate::reserved::Reserved;
use crate::token::{ClockReading, RunClock, TokenKind, Tokens};

/// How long to wait for the clock reading of another node.
const CLOCK_WITHIN: Duration = Duration::from_secs(1);

/// For how many users a face keeps a clone. With more, it forgets them all.
const USER_FACES_MAX: usize = 256;

/// The version of etcd whose behaviour the face has, as clients ask for it.
pub const ETCD_VERSION: &str = "3.7.4";

/// The same without its patch, which is how etcd names the versions of a cluster and of its storage.
pub(crate) const ETCD_RELEASE: &str = "3.7.0";

/// The largest write that etcd takes unless it is told otherwise, in bytes.
pub const REQUEST_BYTES_MAX: usize = 1536 * 1024;

/// What a gRPC message may be longer than a request, in bytes: as in etcd, so that a request just over its limit is
/// refused by name rather than by the framing.
pub const MESSAGE_OVERHEAD_BYTES: usize = 512 * 1024;

/// What a face has to be told. [`FaceConfig::new`] has etcd's defaults for what can be left open.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FaceConfig {
    /// The cluster that the node belongs to.
    pub cluster_id: u64,
    /// The node.
    pub member_id: NodeId,
    /// The shard that the face speaks to.
    pub group: GroupId,
    /// The longest write, in bytes.
    pub request_bytes_max: usize,
    /// How much all requests may take that have begun to arrive and are not whole, in bytes.
    pub unfinished_bytes_max: usize,
    /// How many answers may be read from the store at one time. Each takes a thread while it is read, and none while its
    /// client takes its time; others need threads too.
    pub readers_max: usize,
    /// How many long answers may be under way, whether their clients read them or not. Each holds some pieces in memory,
    /// and a view of the store.
    pub long_answers_max: usize,
    /// How many connections clients may have. Further ones are closed, so that a client tries its next endpoint.
    pub connections_max: usize,
    /// How many calls one connection may have under way.
    pub calls_per_connection_max: u32,
    /// How often an idle HTTP/2 connection is asked whether its client is still there; none for never. If never, a client
    /// whose machine has vanished keeps its connection open without end.
    pub keep_alive_interval: Option<Duration>,
    /// How long such a question may go unanswered.
    pub keep_alive_timeout: Duration,
    /// How often a watcher that asks for it is told how far the store is, if there is nothing else to tell.
    pub progress_notify_interval: Duration,
    /// How long a follower waits for its leader. A call that requires a leader ends after three times that without one.
    pub election_timeout: Duration,
    /// How long a health check waits for the node, in milliseconds.
    pub health_timeout_ms: u64,
    /// How long calls under way have to end once the node is told to stop, in milliseconds.
    pub drain_timeout_ms: u64,
    /// What clients that have shown a password are given.
    pub auth_token: TokenKind,
    /// How much work it is to check a password: bcrypt's cost, each more of which doubles it.
    pub bcrypt_cost: u32,
    /// Whether each change is logged, with its user and its outcome.
    pub audit: bool,
    /// The hosts that HTTP clients may call the node by where TLS isn't spoken; any if it is empty or has `*`.
    pub host_whitelist: Vec<String>,
    /// The origins whose pages may use the JSON gateway. The node's own always may. Any may if this is empty or has `*`.
    pub cors: Vec<String>,
}

impl FaceConfig {
    /// A face of a node, with the defaults.
    pub fn new(cluster_id: u64, member_id: NodeId) -> Self {
        FaceConfig {
            cluster_id,
            member_id,
            group: GroupId(0),
            request_bytes_max: REQUEST_BYTES_MAX,
            unfinished_bytes_max: 256 << 20,
            readers_max: READERS_MAX,
            long_answers_max: LONG_ANSWERS_MAX,
            connections_max: 1 << 16,
            calls_per_connection_max: 1 << 16,
            keep_alive_interval: Some(Duration::from_secs(60)),
            keep_alive_timeout: Duration::from_secs(20),
            progress_notify_interval: Duration::from_secs(600),
            election_timeout: Duration::from_secs(1),
            health_timeout_ms: 5_000,
            drain_timeout_ms: 1_000,
            auth_token: TokenKind::Simple { ttl: Duration::from_secs(300) },
            bcrypt_cost: BCRYPT_COST,
            audit: false,
            host_whitelist: Vec::new(),
            cors: Vec::new(),
        }
    }
}

/// Reads the clocks of other nodes. The answer is `None` if the node can't be reached, or its version has no such clock.
pub type Clocks = Handle<NodeId, Option<ClockReading>>;

/// Answers once the changes of users that are committed now are in force for the other client APIs of all nodes.
pub type AuthBarrier = Handle<(), ()>;

/// One node's face to clients of etcd: all its connections share one, and each call of a client that has said who it is
/// has a clone that knows.
#[derive(Clone, Debug)]
pub struct Face {
    pub(crate) config: Arc<FaceConfig>,
    pub(crate) admin: Arc<Endpoints>,
    pub(crate) grpc_metrics: Arc<GrpcMetrics>,
    pub(crate) watch_server: Arc<WatchServer>,
    pub(crate) leader_monitor: Arc<LeaderMonitor>,
    pub(crate) tokens: Arc<Tokens>,
    pub(crate) local_tokens: Arc<LocalTokens>,
    /// Whether the call is a login that may be [local](crate::local_login).
    pub(crate) accepts_local_login: bool,
    pub(crate) passwords: Arc<Passwords>,
    pub(crate) memory_budget: Arc<MemoryBudget>,
    /// A permit for each connection that clients may have.
    pub(crate) connections: Arc<Semaphore>,
    /// Asks the node for the user that has sent the call, if it names one.
    pub(crate) node: NodeClient,
    /// Asks the node that leads.
    pub(crate) leading_node: NodeClient,
    clocks: Option<Clocks>,
    pub(crate) backups: Option<Backups>,
    pub(crate) redis_guard: Option<RedisGuard>,
    /// The Redis user as which the guard has admitted the call to create a feed.
    pub(crate) redis_user: Option<String>,
    pub(crate) auth_barrier: Option<AuthBarrier>,
    pub(crate) redis_passwords: Option<RedisPasswords>,
    pub(crate) reserved: Option<Reserved>,
    pub(crate) offers_scram: bool,
    pub(crate) other_api: Option<Arc<dyn HttpApi>>,
    pub(crate) console: Option<Arc<Console>>,
    /// Limits the log lines about refused hosts.
    pub(crate) log_throttle: Arc<LogThrottle>,
    /// Whether the node has been told to stop.
    pub(crate) is_stopping: watch::Sender<bool>,
    by_user: UserFaces,
}

/// The clones of a face for the users that have called lately, by their names. A clone for each call would count up and down
/// some twenty references.
#[derive(Debug, Default)]
struct UserFaces(Mutex<BTreeMap<String, Arc<Face>>>);

/// The faces are those of the original, which the clone may come to differ from.
impl Clone for UserFaces {
    fn clone(&self) -> Self {
        UserFaces::default()
    }
}

impl Face {
    /// A face of the node that the first handle asks. The second asks the node that leads, wherever it is: for what only
    /// that can do and the node doesn't pass on.
    pub fn new(
        config: FaceConfig,
        node: Handle<NodeRequest, NodeResponse>,
        leader: Handle<NodeRequest, NodeResponse>,
        runtime: Arc<Metrics>,
    ) -> Self {
        let readers = StoreReaders::new(config.readers_max, config.long_answers_max);
        let client = |node| {
            let client = NodeClient::new(node, config.group, readers.clone(), runtime.clone());
            client.set_key_shards(&quorate_etcd_keyspace::client::RangeReader);
            client
        };
        let (node, leading_node) = (client(node), client(leader));
        let watch_server =
            Arc::new(WatchServer::new(node.clone(), config.progress_notify_interval));
        let leader_monitor = LeaderMonitor::new(node.clone(), config.election_timeout);
        let grpc_metrics = Arc::new(GrpcMetrics::new(Method::all().map(Method::labels)));
        let admin = Endpoints {
            member: config.member_id,
            node: node.clone(),
            vitals: Vitals::default(),
            runtime,
            watch_server: watch_server.clone(),
            counters: Arc::default(),
            api_metrics: vec![grpc_metrics.clone()],
            health_timeout: Duration::from_millis(config.health_timeout_ms),
            etcd_version: ETCD_VERSION,
            error_text: |error| Error::from(error).to_string(),
            log_throttle: Arc::default(),
        };
        Face {
            admin: Arc::new(admin),
            grpc_metrics,
            watch_server,
            leader_monitor: Arc::new(leader_monitor),
            tokens: tokens(&config, RunClock::start()),
            local_tokens: Arc::new(LocalTokens::new()),
            accepts_local_login: false,
            passwords: Arc::new(Passwords::new(config.bcrypt_cost)),
            memory_budget: Arc::new(MemoryBudget::new(config.unfinished_bytes_max)),
            connections: Arc::new(Semaphore::new(
                config.connections_max.min(Semaphore::MAX_PERMITS),
            )),
            config: Arc::new(config),
            node,
            leading_node,
            clocks: None,
            backups: None,
            redis_guard: None,
            redis_user: None,
            auth_barrier: None,
            redis_passwords: None,
            reserved: None,
            offers_scram: false,
            other_api: None,
            console: None,
            log_throttle: Arc::default(),
            is_stopping: watch::Sender::new(false),
            by_user: UserFaces::default(),
        }
    }

    /// The same, but tokens expire by the clock of the node that issued them: `own`, or one of the `others`.
    pub fn with_clocks(self, own: RunClock, others: Clocks) -> Self {
        Face { tokens: tokens(&self.config, own), clocks: Some(others), ..self }
    }

    /// The same, but backups can have all keyspaces.
    pub fn with_backups(self, backups: Backups) -> Self {
        Face { backups: Some(backups), ..self }
    }

    /// The same, but a change of members or shards may need a Redis password.
    pub fn with_redis_guard(self, guard: RedisGuard) -> Self {
        Face { redis_guard: Some(guard), ..self }
    }

    /// The same, for one call that the guard has admitted as a Redis user.
    pub(crate) fn as_redis_user(&self, name: String) -> Arc<Self> {
        Arc::new(Face { redis_user: Some(name), ..self.clone() })
    }

    /// The same, but a change of users that affects open connections is answered only after the barrier.
    pub fn with_auth_barrier(self, barrier: AuthBarrier) -> Self {
        Face { auth_barrier: Some(barrier), ..self }
    }

    /// The same, but a change that takes access from a user also ends the passwords of the Redis user with that name.
    pub fn with_redis_passwords(self, passwords: RedisPasswords) -> Self {
        Face { redis_passwords: Some(passwords), ..self }
    }

    /// The same, but a deletion that does not name the [reserved prefix](quorate_kv::reserved) leaves its keys alone.
    /// With a `marker`, that holds only while this key exists.
    pub fn with_reserved_prefix(self, marker: Option<bytes::Bytes>) -> Self {
        Face { reserved: Some(Reserved { marker }), ..self }
    }

    /// The same, for a node that may offer SCRAM logins on another API. New passwords then get SCRAM verifiers.
    pub fn with_scram(self, offers_scram: bool) -> Self {
        Face { offers_scram, ..self }
    }

    /// The same, with another API on the client port.
    pub fn with_other_api(self, api: Arc<dyn HttpApi>) -> Self {
        Face { other_api: Some(api), ..self }
    }

    /// The same, with the state that `/readyz` and `/metrics` report.
    pub fn with_vitals(mut self, vitals: Vitals) -> Self {
        Arc::make_mut(&mut self.admin).vitals = vitals;
        self
    }

    /// The same, with the metrics of other client APIs in `/metrics`.
    pub fn with_api_metrics(
        mut self,
        others: impl IntoIterator<Item = Arc<dyn ApiMetrics>>,
    ) -> Self {
        Arc::make_mut(&mut self.admin).api_metrics.extend(others);
        self
    }

    /// The same, for a node that may record spans.
    pub fn with_spans(mut self, spans: Option<Arc<Spans>>) -> Self {
        self.node = self.node.with_spans(spans);
        Arc::make_mut(&mut self.admin).node = self.node.clone();
        self
    }

    /// The same, for a node that may have several event loops.
    pub fn with_event_loops(mut self, loops: EventLoops) -> Self {
        self.node = self.node.with_event_loops(loops);
        Arc::make_mut(&mut self.admin).node = self.node.clone();
        self
    }

    /// The same, with the console's calls. It begins to record the metrics that the face has now, so this comes last.
    pub fn with_console(self, views: impl IntoIterator<Item = Arc<dyn DataView>>) -> Self {
        let console = Console::start(self.admin.clone(), views.into_iter().collect());
        Face { console: Some(console), ..self }
    }

    /// Reads the clock of another node; none if the answer takes too long.
    pub(crate) async fn clock_of(&self, node: NodeId) -> Option<ClockReading> {
        let asked = self.clocks.as_ref()?.ask(node);
        tokio::time::timeout(CLOCK_WITHIN, asked).await.ok()?.ok()?
    }

    /// Ends once the node has been told to stop.
    pub(crate) fn stopping(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut is_stopping = self.is_stopping.subscribe();
        async move {
            // The wait fails if the face is gone.
            let _ = is_stopping.wait_for(|is_stopping| *is_stopping).await;
        }
    }

    /// The face for the calls of one user.
    pub(crate) fn asked_by(&self, principal: Principal) -> Arc<Self> {
        let mut faces = self.by_user.0.lock().unwrap_or_else(PoisonError::into_inner);
        let is_current = |face: &&Arc<Face>| face.node.user() == Some(&principal);
        if let Some(face) = faces.get(&principal.user).filter(is_current) {
            return face.clone();
        }
        if faces.len() >= USER_FACES_MAX {
            faces.clear();
        }
        let name = principal.user.clone();
        let face = Arc::new(Face { node: self.node.on_behalf_of(principal), ..self.clone() });
        faces.insert(name, face.clone());
        face
    }

    /// The header of an answer.
    pub(crate) fn header(&self, revision: Revision, term: u64) -> Option<ResponseHeader> {
        Some(ResponseHeader {
            cluster_id: self.config.cluster_id,
            member_id: self.config.member_id.0,
            revision: revision.0,
            raft_term: term,
        })
    }

    /// The outcome of a request. If the user's token is no longer valid, the error is the one that etcd has for its kind.
    pub(crate) fn verdict<T>(&self, outcome: Result<T, NodeError>) -> Result<T, Error> {
        match (outcome, self.node.user()) {
            (Err(NodeError::Store(StoreError::AuthOldRevision)), Some(principal)) => {
                self.tokens.forget(principal);
                Err(self.tokens.outdated().into())
            }
            (outcome, _) => Ok(outcome?),
        }
    }

    /// Has the node hand leadership to a member.
    pub(crate) async fn transfer_leadership(&self, to: NodeId) -> Result<(), Error> {
        let members = self.node.members(false).await?.members;
        if !members.iter().any(|member| member.node == to && !member.is_learner) {
            return Err(Error::BadLeaderTransferee);
        }
        Ok(self.node.transfer_leadership(to).await?)
    }
}

fn tokens(config: &FaceConfig, clock: RunClock) -> Arc<Tokens> {
    Arc::new(Tokens::new(config.auth_token.clone(), config.member_id, clock))
}
