//! What a connection has, and what a handler is given with its request.

use std::future::pending;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use quorate_access::labels;
use quorate_access::logins::Identity;
use quorate_access::quotas::QuotaMeter;
use quorate_access::users::{AccessDenial, AccessGrant, UserSource, VerifiedLogin};
use quorate_core::{ignore_poison, lock};
use quorate_frontend::access::RedisLogin;
use quorate_frontend::denials::log_denial;
use quorate_frontend::fair::FairConnection;
use quorate_frontend::load_samples;
use quorate_frontend::memory::{MemoryRefusal, Reservation};
use quorate_frontend::origin::CredentialLabel;
use quorate_frontend::request_stats::OpenConnection;
use quorate_kafka_keyspace::{CatalogBroker, KafkaClient, TopicCatalog};
use quorate_kafka_wire::{ErrorCode, RequestHeader, Response};
use tokio::time::{Instant, sleep, timeout};

use crate::access::Rights;
use crate::access::sasl::LoginState;
use crate::audit::{Audited, Entry};
use crate::errors::{self, Close, Refused};
use crate::fetch::ConnectionFetches;
use crate::first_sequences::FailedBatches;
use crate::frames::SMALL_BYTES;
use crate::listener::ListenerRules;
use crate::service::{Config, Service};
use crate::throttle::{ConnectionThrottle, WorkTimer};

const LOGIN_WITHIN: Duration = Duration::from_secs(30);
/// How long a request waits for root to confirm the catalog. That is about one election.
const CATALOG_WITHIN: Duration = Duration::from_secs(1);
/// The bounds on the timeout of a request that changes something.
const TIMEOUT_MS_MIN: i32 = 1_000;
const TIMEOUT_MS_MAX: i32 = 120_000;
/// The most topics and partitions that one request names, and about the memory that each takes until it is answered.
pub(crate) const ITEMS_MAX: usize = 1 << 15;
pub(crate) const ITEM_BYTES: usize = 256;
/// The audit log cuts a name here. No topic has a longer one.
const OBJECT_BYTES_MAX: usize = 1024;

/// The state of one connection.
pub(crate) struct Session {
    pub(crate) service: Arc<Service>,
    pub(crate) listener: Arc<ListenerRules>,
    /// The cluster's users, as the listener sees them.
    pub(crate) users: Arc<dyn UserSource>,
    /// The login of one of those users.
    pub(crate) admission: AccessGrant,
    /// The name of a client that is none of those users: a JAAS user, or a certificate. It never becomes a `Principal`.
    pub(crate) own_name: OnceLock<String>,
    pub(crate) throttle: ConnectionThrottle,
    /// The connection at the gates of the event loops.
    pub(crate) at_gate: Arc<FairConnection>,
    pub(crate) failed_batches: FailedBatches,
    /// Whether ApiVersions has named Kafka's own Java client.
    pub(crate) is_java: AtomicBool,
    /// How many requests have had the correlation id 0.
    zero_ids: AtomicU64,
    /// The stamp of the last lookup of a group's topics. See `groups/subscriptions.rs`.
    pub(crate) surveyed: AtomicU64,
    pub(crate) address: SocketAddr,
    pub(crate) certificate: CredentialLabel,
    /// The credential that replaces the certificate. See [`Session::show`].
    pub(crate) shown: Mutex<CredentialLabel>,
    login_state: Mutex<LoginState>,
    /// The Redis user that the client has shown while authentication was off.
    pub(crate) redis_login: OnceLock<RedisLogin>,
    /// What it may do, with the version of the users that says so.
    rights: Mutex<Option<(u64, Arc<Rights>)>>,
    /// Whether it has had access at some time.
    was_admitted: AtomicBool,
    fetches: Mutex<ConnectionFetches>,
    stats: OpenConnection,
}

/// One request's view of its connection and its node.
pub(crate) struct Context {
    pub(crate) session: Arc<Session>,
    /// The version of the request and of its response.
    pub(crate) version: i16,
    pub(crate) client_id: String,
    /// None unless the request counts for quotas.
    pub(crate) meter: Option<Arc<QuotaMeter>>,
    /// None unless the request counts for a quota of time.
    pub(crate) timer: Option<Arc<WorkTimer>>,
    pub(crate) address: SocketAddr,
    /// False for the console, which asks all members about all partitions and expects errors.
    pub(crate) counts_errors: bool,
    correlation_id: i32,
    reply_memory: Mutex<Reservation>,
}

/// An encoded response, with its share of the node's memory for replies.
pub(crate) struct Reply {
    pub(crate) frame: Bytes,
    pub(crate) memory: Reservation,
}

impl Session {
    pub(crate) fn new(
        service: Arc<Service>,
        listener: Arc<ListenerRules>,
        address: SocketAddr,
    ) -> Self {
        let users =
            if listener.demands_sasl { &service.sasl_users } else { &service.users }.clone();
        Session {
            listener,
            admission: AccessGrant::new(Some(users.clone())),
            users,
            own_name: OnceLock::new(),
            throttle: ConnectionThrottle::default(),
            at_gate: FairConnection::new(),
            failed_batches: FailedBatches::default(),
            is_java: AtomicBool::new(false),
            zero_ids: AtomicU64::new(0),
            surveyed: AtomicU64::new(0),
            address,
            certificate: CredentialLabel::default(),
            shown: Mutex::default(),
            login_state: Mutex::default(),
            redis_login: OnceLock::new(),
            rights: Mutex::default(),
            was_admitted: AtomicBool::new(false),
            fetches: Mutex::new(ConnectionFetches::new(&service)),
            stats: service.stats.open_connection(),
            service,
        }
    }

    /// The same, with the label of the client's certificate.
    pub(crate) fn with_certificate(self, certificate: CredentialLabel) -> Self {
        Session { certificate, ..self }
    }

    pub(crate) fn login_state(&self) -> MutexGuard<'_, LoginState> {
        lock(&self.login_state)
    }

    pub(crate) fn fetches(&self) -> MutexGuard<'_, ConnectionFetches> {
        lock(&self.fetches)
    }

    pub(crate) fn set_login(&self, login: VerifiedLogin) {
        self.set_login_by(login, None);
    }

    pub(crate) fn set_login_by(&self, login: VerifiedLogin, identity: Option<Identity>) {
        self.admission.set_login_by(Some(login), identity);
        self.forget_rights();
    }

    /// Has the next check find the rights again.
    pub(crate) fn forget_rights(&self) {
        *lock(&self.rights) = None;
    }

    /// The name under which the client has its rights; none without a login.
    pub(crate) fn user_name(&self) -> Option<String> {
        let user = self.admission.login().as_ref().map(|it| it.user.clone());
        user.or_else(|| self.own_name.get().cloned())
    }

    /// What the connection may do by the node's copy of the users. While they do not change, it takes no shared lock.
    pub(crate) fn rights(&self) -> Arc<Rights> {
        let mut known = lock(&self.rights);
        known.take_if(|(version, _)| *version != self.users.version());
        let (_, rights) = known.get_or_insert_with(|| {
            let table = self.service.table.current();
            (table.version(), Arc::new(self.find_rights(&table)))
        });
        rights.clone()
    }

    /// Whether the connection may use the API, by the node's copy of the users.
    pub(crate) fn is_permitted(&self) -> bool {
        !self.admission.has_expired() && !matches!(*self.rights(), Rights::None)
    }

    /// Fails unless the connection may use the API now.
    pub(crate) async fn confirm(&self) -> Result<(), Close> {
        if !self.admission.has_lease()
            && self.admission.confirm().await == Err(AccessDenial::NoLease)
        {
            Err(Close::NoLease)
        } else if self.is_permitted() {
            self.was_admitted.store(true, Ordering::Relaxed);
            Ok(())
        } else if self.was_admitted.load(Ordering::Relaxed) {
            Err(Close::Revoked)
        } else if self.listener.demands_sasl {
            Err(Close::NoSaslLogin)
        } else {
            Err(Close::NoLogin)
        }
    }

    /// Ends when the connection has lost an access that it had.
    pub(crate) async fn revoked(&self) {
        loop {
            let change = self.admission.next_change();
            if self.is_permitted() {
                self.was_admitted.store(true, Ordering::Relaxed);
            } else if self.was_admitted.load(Ordering::Relaxed) {
                return;
            }
            change.await;
        }
    }

    /// Ends if the connection has had no access for too long since this call. Otherwise strangers could hold all connections.
    pub(crate) async fn login_overdue(&self) {
        sleep(LOGIN_WITHIN).await;
        if self.was_admitted.load(Ordering::Relaxed) {
            pending().await
        }
    }

    /// The user of the connection's login, or of its Redis password.
    pub(crate) fn user(&self) -> Option<String> {
        self.user_name().or_else(|| self.redis_login.get().map(|it| it.user.clone()))
    }

    /// The name that a client has given, if a user of the cluster or a JAAS user has it.
    pub(crate) fn known_name<'a>(&self, name: &'a str) -> &'a str {
        if self.service.config.sasl_listeners.iter().any(|it| it.users.has(name)) {
            return name;
        }
        labels::known_name(&self.service.table.current(), name)
    }

    /// Logs a denial with the connection's user.
    pub(crate) fn log_denial(&self, action: &str, resource: &str) {
        log_denial("kafka", &self.user().unwrap_or_default(), &self.origin(), action, resource);
    }

    /// The last error code that was counted since the previous call.
    pub(crate) fn take_error(&self) -> Option<&'static str> {
        self.stats.take_error()
    }

    /// Begins a line of the audit log.
    pub(crate) fn audit(&self, method: &'static str, object: &[&str]) -> Entry {
        Entry(self.service.config.audit.map(|log| {
            let user = self.user_name().unwrap_or_default();
            let cut = |part: &&str| part[..part.floor_char_boundary(OBJECT_BYTES_MAX)].to_owned();
            let names_user = matches!(method, "SaslAuthenticate" | "AlterUserScramCredentials");
            let is_secret = names_user && object.iter().any(|it| self.known_name(it) != *it);
            let object = object.iter().map(cut).collect();
            (log, Audited { method, user, origin: self.origin(), object, is_secret, outcome: None })
        }))
    }
}

impl Context {
    pub(crate) fn new(session: Arc<Session>, header: RequestHeader) -> Self {
        if header.correlation_id == 0 {
            session.zero_ids.fetch_add(1, Ordering::Relaxed);
        }
        Context {
            version: header.api_version,
            client_id: header.client_id.unwrap_or_default(),
            meter: None,
            timer: None,
            counts_errors: true,
            address: session.address,
            correlation_id: header.correlation_id,
            reply_memory: Mutex::new(session.service.reply_memory.reservation()),
            session,
        }
    }

    /// Whether the client is a command of Quorate, of any release. Another client may have the same client id by accident, but it
    /// numbers its requests. The commands give all their requests the correlation id 0, and begin with Metadata.
    pub(crate) fn is_own_command(&self) -> bool {
        self.client_id == "quorate" && self.session.zero_ids.load(Ordering::Relaxed) > 1
    }

    pub(crate) fn node(&self) -> &KafkaClient {
        &self.session.service.topics
    }

    /// The leader epoch to check a read against. A standby announces none, and librdkafka then sends 0.
    pub(crate) fn known_epoch(&self, sent: i32) -> i32 {
        if self.node().is_standby() { -1 } else { sent }
    }

    pub(crate) fn config(&self) -> &Config {
        &self.session.service.config
    }

    /// The host and port at which this client reaches a broker; none if the broker lacks the connection's listener.
    /// Every reply that names an address takes it from here, and no client is sent to a broker without one.
    pub(crate) fn address_of(&self, broker: &CatalogBroker) -> Option<(String, i32)> {
        self.session.listener.address_of(broker).map(|(host, port)| (host.to_owned(), port))
    }

    /// The topics and brokers with every acknowledged change; none if root does not confirm them soon.
    pub(crate) async fn confirmed_catalog(&self) -> Option<Arc<TopicCatalog>> {
        timeout(CATALOG_WITHIN, self.node().catalog(true)).await.ok()?.ok()
    }

    /// The same, or else what this node knows.
    pub(crate) async fn cluster(&self) -> Arc<TopicCatalog> {
        self.confirmed_catalog().await.unwrap_or_else(|| self.node().cached_catalog())
    }

    /// The cached catalog if it `suffices`. Otherwise a topic may just have been created through another node.
    pub(crate) async fn catalog_that(
        &self,
        suffices: impl Fn(&TopicCatalog) -> bool,
    ) -> Arc<TopicCatalog> {
        let cached = self.node().cached_catalog();
        if suffices(&cached) { cached } else { self.cluster().await }
    }

    /// Counts a code for the metrics, if it is an error.
    pub(crate) fn count(&self, code: ErrorCode) {
        if code.is_error() && self.counts_errors {
            self.session.stats.count_error(errors::label(code));
        }
    }

    /// Counts a refusal, and gives the two fields of a response that tell of it.
    pub(crate) fn report(&self, refused: Option<Refused>) -> (ErrorCode, Option<String>) {
        let Refused { code, message } = refused.unwrap_or(ErrorCode::NONE.into());
        self.count(code);
        (code, message)
    }

    /// Begins a line of the audit log.
    pub(crate) fn audit(&self, method: &'static str, object: &str) -> Entry {
        self.session.audit(method, &[object])
    }

    /// Counts a write or a read of a partition's records for the console.
    #[inline]
    pub(crate) fn sample_load(&self, topic: &str, partition: i32) {
        if load_samples::is_due() {
            let user = self.session.user_name().unwrap_or_default();
            load_samples::record("kafka", &user, topic.as_bytes(), partition);
        }
    }

    /// Reserves memory for the topics and partitions of a request. Each takes far more than the few bytes that name it.
    pub(crate) fn admit_items(&self, count: usize) -> Result<(), Close> {
        if count > ITEMS_MAX {
            return Err(Close::TooManyItems);
        }
        Ok(self.reserve(count * ITEM_BYTES)?)
    }

    /// Sets the memory that the reply holds. It may pass the API's limit, so that fetches cannot shut out other requests.
    pub(crate) fn reserve(&self, bytes: usize) -> Result<(), MemoryRefusal> {
        let (mut memory, bytes) =
            (self.reply_memory(), if bytes > SMALL_BYTES { bytes } else { 0 });
        if bytes > memory.bytes() && memory.pool().is_overdrawn() {
            return Err(memory.pool().refuse());
        }
        memory.force(bytes);
        Ok(())
    }

    /// The reply's reservation.
    pub(crate) fn reply_memory(&self) -> MutexGuard<'_, Reservation> {
        lock(&self.reply_memory)
    }

    /// Encodes the response.
    pub(crate) fn reply(self, response: &impl Response) -> Result<Option<Reply>, Close> {
        let frame = response.to_frame(self.version, self.correlation_id);
        self.reserve(frame.len())?;
        let memory = ignore_poison(self.reply_memory.into_inner());
        Ok(Some(Reply { frame, memory }))
    }
}

/// When a change with a client's timeout is answered as timed out. Some clients send 0 and still expect an outcome.
pub(crate) fn deadline(timeout_ms: i32) -> Instant {
    let timeout_ms = if timeout_ms <= 0 { TIMEOUT_MS_MAX } else { timeout_ms };
    Instant::now() + Duration::from_millis(timeout_ms.clamp(TIMEOUT_MS_MIN, TIMEOUT_MS_MAX) as u64)
}
