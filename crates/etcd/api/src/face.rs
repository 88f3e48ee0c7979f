//! What every call of the API needs: the configuration, the node, and what the calls share.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_access::UsersBarrier;
use quorate_access::logins::NodeLogins;
use quorate_access::password::{BCRYPT_COST, Passwords};
use quorate_access::quotas::NodeQuotas;
use quorate_admin::endpoints::Endpoints;
use quorate_admin::metrics::grpc::GrpcMetrics;
use quorate_core::{NodeId, SortedMap, lock};
use quorate_frontend::access::{RedisGuard, RedisPasswords};
use quorate_frontend::backups::Backups;
use quorate_frontend::fair::{FairGate, LoopGates};
use quorate_frontend::memory::ReplyWindow;
use quorate_frontend::node_client::NodeClient;
use quorate_frontend::store_readers::{LONG_ANSWERS_MAX, READERS_MAX, StoreReaders};
use quorate_frontend::watch_server::WatchServer;
use quorate_http::HttpPort;
use quorate_kv::auth::Principal;
use quorate_kv::error::Error as StoreError;
use quorate_kv::request::Revision;
use quorate_root::error::Error as NodeError;
use quorate_runtime::{Handle, Metrics};

use crate::error::Error;
use crate::grants::EtcdGrants;
use crate::leader::LeaderMonitor;
use crate::local_login::LocalTokens;
use crate::metadata::Metadata;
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

/// What a face has to be told. [`EtcdConfig::new`] has etcd's defaults for what can be left open.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EtcdConfig {
    /// The cluster that the node belongs to.
    pub cluster_id: u64,
    /// The node.
    pub member_id: NodeId,
    /// The longest write, in bytes.
    pub request_bytes_max: usize,
    /// How many answers may be read from the store at one time. Each takes a thread while it is read, and none while its
    /// client takes its time; others need threads too.
    pub readers_max: usize,
    /// How many long answers may be under way, whether their clients read them or not. Each holds some pieces in memory,
    /// and a view of the store.
    pub long_answers_max: usize,
    /// The interval between progress notifications, for watches that request them, if there is nothing else to tell.
    pub progress_notify_interval: Duration,
    /// How long a follower waits for its leader. A call that requires a leader ends after three times that without one.
    pub election_timeout: Duration,
    /// How long a health check waits for the node, in milliseconds.
    pub health_timeout_ms: u64,
    /// What clients that have shown a password are given.
    pub auth_token: TokenKind,
    /// How much work it is to check a password: bcrypt's cost, each more of which doubles it.
    pub bcrypt_cost: u32,
    /// Whether each change is logged, with its user and its outcome.
    pub audit: bool,
    /// Whether the JSON gateway is served.
    pub has_gateway: bool,
}

impl EtcdConfig {
    /// A face of a node, with the defaults.
    pub fn new(cluster_id: u64, member_id: NodeId) -> Self {
        EtcdConfig {
            cluster_id,
            member_id,
            request_bytes_max: REQUEST_BYTES_MAX,
            readers_max: READERS_MAX,
            long_answers_max: LONG_ANSWERS_MAX,
            progress_notify_interval: Duration::from_secs(600),
            election_timeout: Duration::from_secs(1),
            health_timeout_ms: 5_000,
            auth_token: TokenKind::Simple { ttl: Duration::from_secs(300) },
            bcrypt_cost: BCRYPT_COST,
            audit: false,
            has_gateway: true,
        }
    }

    /// The probes and metrics of a node in etcd's formats. The caller adds the keyspaces and the metrics of other APIs.
    pub fn endpoints(
        &self,
        node: NodeClient,
        port: Arc<HttpPort>,
        runtime: Arc<Metrics>,
    ) -> Endpoints {
        let node = node.with_readers(StoreReaders::new(self.readers_max, self.long_answers_max));
        let grpc_metrics = Arc::new(GrpcMetrics::new(Method::all().map(Method::labels)));
        Endpoints {
            member: self.member_id,
            watch_server: Arc::new(WatchServer::new(node.clone(), self.progress_notify_interval)),
            node,
            port,
            vitals: Default::default(),
            security: Default::default(),
            runtime,
            counters: Arc::default(),
            keyspaces: Vec::new(),
            grant_languages: vec![Arc::new(EtcdGrants)],
            api_metrics: vec![grpc_metrics.clone()],
            grpc_metrics,
            health_timeout: Duration::from_millis(self.health_timeout_ms),
            etcd_version: ETCD_VERSION,
            error_text: |error| Error::from(error).to_string(),
            log_throttle: Arc::default(),
        }
    }
}

/// Reads the clocks of other nodes. The answer is `None` if the node can't be reached, or its version has no such clock.
pub type Clocks = Handle<NodeId, Option<ClockReading>>;

/// One node's face to clients of etcd: all its connections share one, and each call of a client that has said who it is
/// has a clone that knows.
#[derive(Clone, Debug)]
pub struct EtcdService {
    pub(crate) config: Arc<EtcdConfig>,
    pub(crate) admin: Arc<Endpoints>,
    pub(crate) grpc_metrics: Arc<GrpcMetrics>,
    pub(crate) watch_server: Arc<WatchServer>,
    pub(crate) leader_monitor: Arc<LeaderMonitor>,
    pub(crate) tokens: Arc<Tokens>,
    pub(crate) local_tokens: Arc<LocalTokens>,
    /// Whether the call is a login that may be [local](crate::local_login).
    pub(crate) accepts_local_login: bool,
    /// The metadata of the call, if that is a login or a stream.
    pub(crate) call: Option<Arc<Metadata>>,
    /// When the call must stop waiting for a lock, if its token is from the OpenID provider.
    pub(crate) token_expiry: Option<quorate_core::UnixMillis>,
    /// Ends that wait too, if the client has logged in by its user's own name.
    pub(crate) name_watch: Option<Box<quorate_access::logins::NameWatch>>,
    pub(crate) passwords: Arc<Passwords>,
    pub(crate) logins: Arc<NodeLogins>,
    pub(crate) quotas: Arc<NodeQuotas>,
    /// The gate of root's event loop.
    pub(crate) gate: Arc<FairGate>,
    /// Limits the writes in flight that return previous values.
    pub(crate) reply_window: Arc<ReplyWindow>,
    /// Asks the node for the user that has sent the call, if it names one.
    pub(crate) node: NodeClient,
    /// Asks the node that leads.
    pub(crate) leading_node: NodeClient,
    clocks: Option<Clocks>,
    pub(crate) backups: Option<Backups>,
    pub(crate) redis_guard: Option<RedisGuard>,
    /// The Redis user as which the guard has admitted the call to create a feed.
    pub(crate) redis_user: Option<String>,
    pub(crate) auth_barrier: Option<UsersBarrier>,
    pub(crate) redis_passwords: Option<RedisPasswords>,
    pub(crate) reserved: Option<Reserved>,
    pub(crate) offers_scram: bool,
    by_user: UserFaces,
}

/// The clones of a face for the users that have called lately, by their names. A clone for each call would count up and down
/// some twenty references.
#[derive(Debug, Default)]
struct UserFaces(Mutex<SortedMap<String, Arc<EtcdService>>>);

/// The faces are those of the original, which the clone may come to differ from.
impl Clone for UserFaces {
    fn clone(&self) -> Self {
        UserFaces::default()
    }
}

impl EtcdService {
    /// The etcd API of the node that `admin` reports on. `leading_node` passes changes of members on to root's leader.
    pub fn new(config: EtcdConfig, admin: Arc<Endpoints>, leading_node: NodeClient) -> Self {
        let node = admin.node.clone();
        let leader_monitor = LeaderMonitor::new(node.clone(), config.election_timeout);
        EtcdService {
            grpc_metrics: admin.grpc_metrics.clone(),
            watch_server: admin.watch_server.clone(),
            reply_window: ReplyWindow::new(admin.port.replies.bytes(), config.request_bytes_max),
            admin,
            leader_monitor: Arc::new(leader_monitor),
            tokens: tokens(&config, RunClock::start(), &node),
            local_tokens: Arc::new(LocalTokens::new()),
            accepts_local_login: false,
            call: None,
            token_expiry: None,
            name_watch: None,
            passwords: Arc::new(Passwords::new(config.bcrypt_cost)),
            logins: node.state(),
            quotas: node.state(),
            gate: node.state::<LoopGates>().of(0),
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
            by_user: UserFaces::default(),
        }
    }

    /// The same, but tokens expire by the clock of the node that issued them: `own`, or one of the `others`.
    pub fn with_clocks(self, own: RunClock, others: Clocks) -> Self {
        EtcdService { tokens: tokens(&self.config, own, &self.node), clocks: Some(others), ..self }
    }

    /// The same, but calls pass another gate than the one that the node's APIs share.
    pub fn with_gate(self, gate: Arc<FairGate>) -> Self {
        EtcdService { gate, ..self }
    }

    /// The same, but backups can have all keyspaces.
    pub fn with_backups(self, backups: Backups) -> Self {
        EtcdService { backups: Some(backups), ..self }
    }

    /// The same, but a change of members or shards may need a Redis password.
    pub fn with_redis_guard(self, guard: RedisGuard) -> Self {
        EtcdService { redis_guard: Some(guard), ..self }
    }

    /// The same, for one call that the guard has admitted as a Redis user.
    pub(crate) fn as_redis_user(&self, name: String) -> Arc<Self> {
        Arc::new(EtcdService { redis_user: Some(name), ..self.clone() })
    }

    /// The same, but a change of users that affects open connections is answered only after the barrier.
    pub fn with_auth_barrier(self, barrier: UsersBarrier) -> Self {
        EtcdService { auth_barrier: Some(barrier), ..self }
    }

    /// The same, but a change that takes access from a user also ends the passwords of the Redis user with that name.
    pub fn with_redis_passwords(self, passwords: RedisPasswords) -> Self {
        EtcdService { redis_passwords: Some(passwords), ..self }
    }

    /// The same, but a deletion that does not name the [reserved prefix](quorate_kv::reserved) leaves its keys alone.
    /// With a `marker`, that holds only while this key exists.
    pub fn with_reserved_prefix(self, marker: Option<bytes::Bytes>) -> Self {
        EtcdService { reserved: Some(Reserved { marker }), ..self }
    }

    /// The same, for a node that may offer SCRAM logins on another API. New passwords then get SCRAM verifiers.
    pub fn with_scram(self, offers_scram: bool) -> Self {
        EtcdService { offers_scram, ..self }
    }

    /// Reads the clock of another node; none if the answer takes too long.
    pub(crate) async fn clock_of(&self, node: NodeId) -> Option<ClockReading> {
        let asked = self.clocks.as_ref()?.ask(node);
        tokio::time::timeout(CLOCK_WITHIN, asked).await.ok()?.ok()?
    }

    /// The same, for a stream that may be denied after it has begun.
    pub(crate) fn for_stream(&self, metadata: &Metadata) -> Arc<Self> {
        Arc::new(EtcdService { call: Some(Arc::new(metadata.clone())), ..self.clone() })
    }

    /// The face for the calls of one user.
    pub(crate) fn asked_by(&self, principal: Principal) -> Arc<Self> {
        let mut faces = lock(&self.by_user.0);
        let is_current = |face: &&Arc<EtcdService>| face.node.user() == Some(&principal);
        if let Some(face) = faces.get(&principal.user).filter(is_current) {
            return face.clone();
        }
        if faces.len() >= USER_FACES_MAX {
            faces.clear();
        }
        let name = principal.user.clone();
        let face =
            Arc::new(EtcdService { node: self.node.on_behalf_of(principal), ..self.clone() });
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

    /// The outcome of a request, with the error that this call's user gets.
    pub(crate) fn verdict<T>(&self, outcome: Result<T, NodeError>) -> Result<T, Error> {
        outcome.map_err(|error| self.error_for(self.node.user(), error))
    }

    /// The error for a user. If the user's token is no longer valid, the error is the one that etcd has for its kind.
    pub(crate) fn error_for(&self, user: Option<&Principal>, error: NodeError) -> Error {
        match (error, user) {
            (NodeError::Store(StoreError::AuthOldRevision), Some(principal)) => {
                self.tokens.forget(principal);
                self.tokens.outdated().into()
            }
            (error, _) => error.into(),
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

fn tokens(config: &EtcdConfig, clock: RunClock, node: &NodeClient) -> Arc<Tokens> {
    Arc::new(Tokens::new(config.auth_token.clone(), config.member_id, clock, node.state()))
}
