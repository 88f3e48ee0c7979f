//! Answers one request: decodes it, checks access, executes it, and builds the response.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use http::request::Parts;
use http::{HeaderValue, Response, StatusCode, Version, header};
use quorate_access::level::{await_level, demand_level};
use quorate_access::logins::{Identity, sleep_until};
use quorate_access::quotas::NodeQuotas;
use quorate_access::users::UserSource;
use quorate_agent::{Agent, Authority, Networks};
use quorate_frontend::fair::{FairClient, FairGate, LoopGates};
use quorate_frontend::node_client::NodeClient;
use quorate_frontend::plain_http::{HttpApi, HttpRequest, Responding, TEXT, text};
use quorate_frontend::spans::{self, OpenSpan};
use quorate_kv::request::Level;
use quorate_members::LocalMember;
use quorate_registry::nodes;
use quorate_registry::write::{Outcome, Write};
use quorate_runtime::Metrics;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::access::{self, Credentials, Logins};
use crate::answers::{Answer, Answers, Share};
use crate::call::{Call, ClusterQuery, Consistency, Lookup, Query, ReadOptions, Seen};
use crate::caller::Caller;
use crate::clean_paths::{clean_query, redirect_doubled_slash};
use crate::decode::{self, NODE_HEADER, PREFIX, Request};
use crate::failure::ConsulError;
use crate::fairness::{self, API, GatedRequest};
use crate::first_sync::FirstSync;
use crate::lookup::HEALTH_HEADER;
use crate::metrics::Stats;
use crate::quota::QuotaUsage;
use crate::reply::{JSON, Reply};
use crate::roster::Roster;
use crate::{audit, json, permissions, span};

/// The longest body of a request, and so the longest value of a configuration key, as in Consul.
pub const BODY_BYTES_MAX: usize = 512 << 10;
/// A longer answer is not indented.
const PRETTY_BYTES_MAX: usize = 256 << 10;
/// How much of a path is kept for the log of denials.
const LOGGED_PATH_BYTES: usize = 256;

/// The settings of the API on one node.
#[derive(Clone, Debug)]
pub struct Config {
    /// The cluster's id. The shared node has it too.
    pub cluster_id: u64,
    /// The host at which clients reach this node. The shared node has it as its address.
    pub host: String,
    /// The longest body; at most [`BODY_BYTES_MAX`].
    pub body_bytes_max: usize,
    /// Whether writes go to the audit log.
    pub audit: bool,
    /// What the HTTP and TCP checks of a registration may connect to.
    pub probe_networks: Networks,
}

/// The API on one node.
pub struct Service {
    pub(crate) agent: Arc<Agent>,
    client: NodeClient,
    gate: Arc<FairGate>,
    first_sync: Arc<FirstSync>,
    pub(crate) answers: Answers,
    pub(crate) stats: Stats,
    pub(crate) config: Config,
    pub(crate) roster: Arc<Roster>,
    pub(crate) logins: Logins,
    pub(crate) member: LocalMember,
    pub(crate) quotas: Arc<NodeQuotas>,
    pub(crate) stopped: watch::Receiver<()>,
}

impl Service {
    /// Blocking queries answer when `stopped` changes or its sender is gone.
    pub fn new(
        agent: Arc<Agent>,
        client: NodeClient,
        member: LocalMember,
        users: Arc<dyn UserSource>,
        traffic: Arc<Metrics>,
        config: Config,
        stopped: watch::Receiver<()>,
    ) -> Self {
        let node = json::shared_node(decode::uuid(config.cluster_id.into()), config.host.clone());
        Service {
            answers: Answers::new(agent.clone(), client.clone(), node),
            stats: Stats::new(client.memory().bytes()),
            roster: Roster::start(agent.clone(), traffic),
            first_sync: FirstSync::start(agent.clone()),
            config,
            logins: Logins::new(users, random().unwrap_or_default()),
            member,
            quotas: agent.node().state(),
            gate: client.state::<LoopGates>().of(0),
            agent,
            client,
            stopped,
        }
    }

    async fn answer(&self, request: HttpRequest) -> Result<Response<Bytes>, ConsulError> {
        let HttpRequest { head, body, connection, certified_user, is_from_page } = request;
        if let Some(redirect) = redirect_doubled_slash(&head.uri) {
            return Ok(redirect);
        }
        let path = head.uri.path();
        let path = path[..path.floor_char_boundary(LOGGED_PATH_BYTES)].to_owned();
        let caller = match connection.address.ip().to_canonical() {
            // The client of a Unix socket.
            address if address.is_unspecified() => IpAddr::V4(Ipv4Addr::LOCALHOST),
            address => address,
        };
        let at_gate = connection.requests.clone();
        let credentials = Credentials {
            token: access::token(&head),
            certificate: certified_user.map(Identity::Certificate),
            host: caller,
            connection,
        };
        if is_from_page && !head.method.is_safe() {
            let denial = ConsulError::denied(
                "a web page has sent this request, and --cors does not name its origin",
            );
            denial.log_if_denied("", &credentials.origin(None), &path);
            return Err(denial);
        }
        let node = head
            .headers
            .get(NODE_HEADER)
            .map(|name| nodes::key(&String::from_utf8_lossy(name.as_bytes())));
        let mut call = decode::decode(Request {
            method: &head.method,
            uri: &head.uri,
            body: &body,
            node: &node.unwrap_or_default(),
            caller,
            datacenter: Some(self.agent.datacenter()),
            random,
        })?;
        if let Call::Lookup(Lookup::AgentHealth { is_text, .. }, _) = &mut call {
            *is_text |= head
                .headers
                .get(header::ACCEPT)
                .is_some_and(|it| it.as_bytes().starts_with(b"text/plain"));
        }
        let span = self.client.spans().and_then(|spans| span::begin(spans, &head));
        let mut usage = QuotaUsage::new(head.uri.path().len() + body.len());
        // A blocking query must not keep them for minutes. The body of a write carries its reservation.
        drop(head);
        let _body = matches!(call, Call::Write(_) | Call::AclWrite(_)).then_some(body);
        let is_blocking = matches!(call, Call::Read(_, options) | Call::AclRead(_, options) if options.seen.is_some());
        let began = Instant::now();
        let response = match span {
            None => self.serve(call, credentials, &path, &mut usage).await,
            // Boxed, so that the future of an unsampled request stays small.
            Some(span) => {
                Box::pin(traced(
                    span.may_wait(is_blocking),
                    self.serve(call, credentials, &path, &mut usage),
                ))
                .await
            }
        };
        let reply_bytes = response.as_ref().map_or(0, |it| it.body().len());
        usage.charge_reply(reply_bytes);
        if !is_blocking {
            // Blocking queries share one encoded answer. If each paid for its size, a change would reach thousands slowly.
            at_gate.note_reply(reply_bytes);
            self.stats.durations.add(began.elapsed());
        }
        response
    }

    /// Admits and executes a call. A write goes to the audit log, and a denial to the node's log.
    async fn serve(
        &self,
        call: Call,
        credentials: Credentials,
        path: &str,
        usage: &mut QuotaUsage,
    ) -> Result<Response<Bytes>, ConsulError> {
        // Load balancers and start scripts ask for the leader and the peers without a token.
        if let Call::Cluster(query @ (ClusterQuery::Leader | ClusterQuery::Peers)) = call {
            return self.describe(query, None).await;
        }
        let has_credentials = credentials.token.is_some() || credentials.certificate.is_some();
        let login = match self.catch_up(&call, has_credentials).await {
            Ok(is_synced) => self.identify(&credentials).await.map(|caller| (caller, is_synced)),
            Err(failure) => Err(failure),
        };
        let user = match &login {
            Ok((caller, _)) => caller.name(),
            Err(_) => credentials.claimed_user(&self.agent.table()),
        };
        let origin =
            credentials.origin(login.as_ref().ok().map(|(caller, _)| (caller, user.as_str())));
        let line = if self.config.audit {
            audit::Line::of(&call, user.clone(), origin.clone())
        } else {
            None
        };
        // A blocking query must not keep a password in memory.
        let is_token = matches!(login, Ok((Caller::Token { .. }, _)));
        let secret = credentials.token.filter(|_| is_token && matches!(call, Call::AclRead(..)));
        let mut has_succeeded = true;
        let response: Result<Response<Bytes>, ConsulError> = async {
            let (caller, is_synced) = login?;
            usage.admit(self, &call, &caller).await?;
            let client =
                FairClient { api: API, user: &user, connection: &credentials.connection.requests };
            let gated = GatedRequest { gate: &self.gate, client, bytes: usage.request_bytes };
            match call {
                Call::Cluster(query) => {
                    self.describe(query, Some(caller.rights(&self.agent)?)).await
                }
                Call::Read(query, options) => match clean_query(&query).map(Box::new) {
                    None => self.read(&query, options, &caller, gated).await,
                    Some(clean) => {
                        let queries = [&query, &*clean];
                        Box::pin(self.read_named_or_clean(queries, options, &caller, gated)).await
                    }
                },
                Call::Lookup(lookup, options) => {
                    if !matches!(lookup, Lookup::AgentHealth { .. }) {
                        gated.await_read().await;
                    }
                    Box::pin(self.look_up(&lookup, options, &caller)).await
                }
                Call::Write(write) => {
                    let reply = Reply::to(&write);
                    let permit = if write.is_renewal() { None } else { Some(gated.enter().await) };
                    let outcome = self.write(write, &caller, is_synced).await;
                    fairness::finish(permit, outcome.as_ref().err());
                    let outcome = outcome?;
                    has_succeeded = !matches!(outcome, Outcome::Failed(_));
                    Ok(reply.with(outcome))
                }
                Call::Heartbeat { heartbeat, options } => {
                    Box::pin(self.heartbeat(&heartbeat, options, &caller, &origin)).await
                }
                Call::Rights(node) => self.rights_on(&node, &caller),
                Call::ForceLeave(node) => Box::pin(self.force_leave(&node, &caller, &origin)).await,
                Call::Dns(query) => {
                    gated.await_read().await;
                    self.resolve(&query, &caller, is_synced)
                }
                Call::AclRead(query, options) => {
                    let secret = secret.as_deref().unwrap_or_default();
                    Box::pin(self.read_acl(query, options, &caller, secret)).await
                }
                Call::AclWrite(write) => Box::pin(self.write_acl(&write, &caller)).await,
            }
        }
        .await;
        if let Some(line) = line {
            line.log(response.as_ref().map(|_| has_succeeded));
        }
        response.inspect_err(|failure| failure.log_if_denied(&user, &origin, path))
    }

    /// Makes the cluster rise to the feature level that a `feature` needs.
    pub(crate) async fn raise_level(&self, level: Level, feature: &str) -> Result<(), ConsulError> {
        let node = self.agent.node();
        if node.status().await?.level >= level {
            return Ok(());
        }
        self.member.change(demand_level(node, level)).await?;
        if await_level(node, level).await? {
            return Ok(());
        }
        Err(ConsulError::internal(format!(
            "nothing was changed: {feature} needs all members to run, with feature level {}; \
             see `quorate status`. The members keep asking for that level, and cannot go back once it is reached",
            level.0
        )))
    }

    pub(crate) async fn write(
        &self,
        write: Write,
        caller: &Caller,
        is_synced: bool,
    ) -> Result<Outcome, ConsulError> {
        let mut rights = caller.rights(&self.agent)?;
        if matches!(write, Write::SetQuery { .. } | Write::DeleteQuery(_)) {
            rights = permissions::with_query_rules(&rights);
        }
        // Each plan is checked again. This check keeps the allowed networks from callers without rights.
        self.agent.read(|view| rights.authorize(view, &write))?;
        self.config.probe_networks.admit(&write).map_err(ConsulError::invalid)?;
        if let Some((level, feature)) = write.new_feature() {
            Box::pin(self.raise_level(level, feature)).await?;
        }
        let authority = if is_synced { Authority::Client(rights) } else { Authority::Anonymous };
        Ok(self.agent.write(write, authority).await?)
    }

    /// Brings the view and the users as far as the call needs them. Returns whether they have all that is committed.
    async fn catch_up(&self, call: &Call, has_credentials: bool) -> Result<bool, ConsulError> {
        self.agent.loaded().await?;
        let needs_sync = match call {
            Call::Cluster(_) | Call::Heartbeat { .. } => false,
            Call::Rights(_) | Call::ForceLeave(_) => true,
            // Without a majority, DNS answers from the view.
            Call::Dns(_) => self.agent.leadership().borrow().leader.is_some(),
            // These calls may raise the feature level, which only a caller with current rights may do.
            Call::AclWrite(_) => true,
            Call::Write(write) if write.new_feature().is_some() => true,
            Call::Read(_, options) | Call::Lookup(_, options) | Call::AclRead(_, options) => {
                match options.consistency {
                    Consistency::Linearizable | Consistency::Bounded
                        if self.agent.node().is_standby() =>
                    {
                        return Err(quorate_root::error::Error::OnlyStale.into());
                    }
                    Consistency::Linearizable => true,
                    _ if self.first_sync.is_missing() => true,
                    Consistency::Bounded => self.agent.leadership().borrow().leader.is_none(),
                    Consistency::Stale => false,
                }
            }
            // The store itself refuses an anonymous write if users have been enabled meanwhile.
            Call::Write(_) => has_credentials || self.agent.table().is_enabled(),
        };
        if needs_sync {
            self.agent.sync().await?;
        }
        Ok(needs_sync)
    }

    pub(crate) async fn read(
        &self,
        query: &Query,
        options: ReadOptions,
        caller: &Caller,
        gated: GatedRequest<'_>,
    ) -> Result<Response<Bytes>, ConsulError> {
        // Returns whether the answer must be filtered.
        let authorize = || -> Result<bool, ConsulError> {
            let rights = caller.rights(&self.agent)?;
            self.agent.read(|view| permissions::authorize_read(&rights, view, query))?;
            Ok(!permissions::sees_all(&rights, query))
        };
        let is_filtered = authorize()?;
        let share = self.answers.share(query, is_filtered.then_some(caller));
        if let Some(seen) = options.seen {
            let end = sleep_until(caller.expiry(&self.agent.table()));
            tokio::select! {
                blocked = self.block(&share, seen, options, &authorize) => blocked?,
                () = end => {}
            }
        }
        gated.await_read().await;
        let mut answer = share.answer().await?;
        // The users are at least as new as the answer, so it has nothing that was written after a revocation.
        if authorize()? && !is_filtered {
            drop((answer, share));
            answer = Box::pin(self.answers.share(query, Some(caller)).answer()).await?;
        }
        let Answer { index, body, .. } = answer;
        let mut response = match (body, query) {
            (None, Query::AgentService(id)) => text(
                StatusCode::NOT_FOUND,
                TEXT,
                format!("unknown service ID: {:?}", nodes::local_id(id)),
            ),
            (None, Query::Prepared(_)) => return Err(ConsulError::query_not_found()),
            (None, _) => text(StatusCode::NOT_FOUND, TEXT, ""),
            (Some(body), Query::RawKey(_)) => text(StatusCode::OK, TEXT, body),
            (Some(body), _) if options.is_pretty => text(StatusCode::OK, JSON, pretty(body)),
            (Some(body), _) => text(StatusCode::OK, JSON, body),
        };
        self.add_read_headers(&mut response, index, options);
        if let (Query::AgentService(_), Ok(hash)) = (query, format!("{index:x}").try_into()) {
            response.headers_mut().insert("x-consul-contenthash", hash);
        }
        Ok(response)
    }

    pub(crate) fn add_read_headers(
        &self,
        response: &mut Response<Bytes>,
        index: u64,
        options: ReadOptions,
    ) {
        let is_confirmed =
            options.consistency == Consistency::Linearizable && options.seen.is_none();
        let lost_at = self.agent.leadership().borrow().lost_at.filter(|_| !is_confirmed);
        let headers = response.headers_mut();
        headers.insert("x-consul-index", index.into());
        let has_leader = if lost_at.is_none() { "true" } else { "false" };
        headers.insert("x-consul-knownleader", HeaderValue::from_static(has_leader));
        headers.insert(
            "x-consul-lastcontact",
            lost_at
                .map_or(0, |at| self.client.uptime().saturating_sub(at).as_millis() as u64)
                .into(),
        );
    }

    /// Waits until the query has news, its time is over, or the node stops.
    async fn block(
        &self,
        share: &Share<'_>,
        seen: Seen,
        options: ReadOptions,
        authorize: &(impl Fn() -> Result<bool, ConsulError> + Sync),
    ) -> Result<(), ConsulError> {
        let (mut waiter, mut users) = (self.agent.waiter(share.topic.clone()), self.agent.users());
        let (mut stopped, mut time_is_over) = (self.stopped.clone(), pin!(sleep(options.wait)));
        let mut is_cut_off = pin!(self.cut_off());
        let _blocked = self.stats.block()?;
        self.roster.note_blocking_query(&share.topic);
        while !seen.is_older_than(share.index()) {
            authorize()?;
            tokio::select! {
                () = waiter.changed() => {
                    self.stats.wakeups.fetch_add(1, Relaxed);
                }
                _ = users.changed() => {}
                error = &mut is_cut_off, if options.consistency != Consistency::Stale => return Err(error),
                () = &mut time_is_over => break,
                _ = stopped.changed() => break,
            }
        }
        Ok(())
    }

    /// Ends when the node has lost its majority, so that the holder of a lock does not go on waiting for news that cannot come.
    /// An election does not end it.
    async fn cut_off(&self) -> ConsulError {
        let mut leadership = self.agent.leadership();
        loop {
            let is_lost = leadership.borrow_and_update().lost_at.is_some();
            if is_lost && let Err(error) = Box::pin(self.agent.sync()).await {
                return error.into();
            }
            // The wait cannot fail, because the agent owns the sender.
            let _ = leadership.changed().await;
        }
    }
}

impl HttpApi for Service {
    fn prefix(&self) -> &'static str {
        PREFIX
    }

    fn body_bytes_max(&self) -> usize {
        self.config.body_bytes_max
    }

    /// An agent sends its heartbeats on the connection of its other calls, or else on a connection of their own.
    fn is_urgent(&self, head: &Parts) -> bool {
        head.headers.contains_key(NODE_HEADER)
            && (head.version == Version::HTTP_2 || head.uri.path() == "/v1/agent/heartbeat")
    }

    fn respond(&self, request: Result<HttpRequest, (StatusCode, String)>) -> Responding<'_> {
        Box::pin(async move {
            let is_from_agent =
                request.as_ref().is_ok_and(|it| it.head.headers.contains_key(NODE_HEADER));
            let answered = match request {
                Ok(request) => self.answer(request).await,
                Err((status, why)) => Err(ConsulError::new(status, why)),
            };
            let mut response = answered.unwrap_or_else(ConsulError::into_response);
            // Values and names come from users, so a browser must not take them for a page.
            response
                .headers_mut()
                .insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
            if is_from_agent {
                // The agent must tell a 404 of this API from that of a member without it.
                response.headers_mut().insert(NODE_HEADER, HeaderValue::from_static("1"));
            }
            // The 429 of an instance with a warning is no failure of this node, and must raise no alert.
            let tells_health = response.headers().contains_key(HEALTH_HEADER);
            self.stats.count(if tells_health { StatusCode::OK } else { response.status() });
            response
        })
    }
}

impl fmt::Debug for Service {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Service").field("config", &self.config).finish_non_exhaustive()
    }
}

/// Executes a request within its span. The span has a failure's status, but not its text, which may quote the request.
async fn traced(
    span: OpenSpan,
    executing: impl Future<Output = Result<Response<Bytes>, ConsulError>>,
) -> Result<Response<Bytes>, ConsulError> {
    let response = spans::within(Some(span.context()), executing).await;
    span.end(response.as_ref().err().and_then(|failure| failure.status.canonical_reason()));
    response
}

fn random() -> Result<u128, ConsulError> {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes)
        .map_err(|error| ConsulError::internal(format!("no random bytes: {error}")))?;
    Ok(u128::from_le_bytes(bytes))
}

pub(crate) fn pretty(body: Bytes) -> Bytes {
    let short = Some(&body).filter(|body| body.len() <= PRETTY_BYTES_MAX);
    let value = short.and_then(|body| serde_json::from_slice::<serde_json::Value>(body).ok());
    value.map_or(body, |value| format!("{value:#}\n").into())
}
