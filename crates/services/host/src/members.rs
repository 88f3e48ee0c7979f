//! Sends calls to the members, over HTTP/1.1.
//!
//! A call goes first to the *current* member, which has taken the last heartbeat. It goes on to the next member if it certainly
//! has not happened, or if it can be repeated.

use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use http::response::Parts;
use http::{HeaderMap, Method, Request, Response, StatusCode, header};
use quorate_api_consul::decode::{NODE_HEADER, PREFIX};
use quorate_api_consul::{MAY_HAVE_HAPPENED, NO_LEADER};
use quorate_command::endpoints::{Nodes, TlsChoice};
use quorate_command::error::CliError;
use quorate_core::lock;
use quorate_frontend::memory::{MemoryPool, SMALL_BYTES, guarded};
use quorate_http_client::{Connection, IdleConnections};
use quorate_tls::Dialer;
use serde_json::Value;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout};

/// A member may keep a call waiting for memory for a minute.
const ANSWER_WITHIN: Duration = Duration::from_secs(75);
/// A member closes an idle connection after 30 s. A write that crossed that close would have an unknown outcome.
const IDLE_FOR_MAX: Duration = Duration::from_secs(20);
const IDLE_CONNECTIONS_MAX: usize = 4;
/// The least time for a call while the members are silent. They may be back already.
const GRACE: Duration = Duration::from_secs(1);

pub(crate) struct MemberCall {
    pub(crate) method: Method,
    /// The path behind `/v1/`, with its query.
    pub(crate) path: String,
    pub(crate) headers: HeaderMap,
    /// Empty for none.
    pub(crate) token: String,
    pub(crate) body: Bytes,
    /// Whether executing the call twice has the effect of executing it once.
    pub(crate) is_repeatable: bool,
    /// The time for each member.
    pub(crate) within: Duration,
}

pub(crate) struct Member {
    /// `HOST:PORT`
    address: String,
    dialer: Option<Dialer>,
    connect_within: Duration,
    idle: IdleConnections,
}

pub(crate) struct Members {
    all: Vec<Member>,
    current: watch::Sender<usize>,
    /// When the last heartbeat was sent that a member has answered.
    answered_at: Mutex<Instant>,
    node: String,
    replies: Arc<MemoryPool>,
}

/// Why a member has not served a call.
enum Failure {
    DidNotHappen(String),
    MayHaveHappened(String),
}

impl MemberCall {
    /// A repeatable call without a body.
    pub(crate) fn new(method: Method, path: &str, token: String) -> Self {
        let (path, headers, body) = (path.to_owned(), HeaderMap::new(), Bytes::new());
        MemberCall {
            method,
            path,
            headers,
            token,
            body,
            is_repeatable: true,
            within: ANSWER_WITHIN,
        }
    }

    pub(crate) fn put(path: &str, body: &Value, token: String) -> Self {
        MemberCall { body: body.to_string().into(), ..MemberCall::new(Method::PUT, path, token) }
    }
}

impl Members {
    /// `all` must not be empty. The first current member is random, so that a fleet spreads over the members.
    pub(crate) fn new(all: Vec<Member>, node: String, replies: Arc<MemoryPool>) -> Self {
        Members {
            current: watch::Sender::new(rand::random_range(0..all.len())),
            all,
            answered_at: Mutex::new(Instant::now()),
            node,
            replies,
        }
    }

    /// Returns a member's response, which may be a refusal. An error says whether the call may have happened.
    pub(crate) async fn send(&self, call: &MemberCall) -> Result<Response<Bytes>, String> {
        Ok(self.try_in_turn(call).await?.1)
    }

    /// Sends a call, and makes the member that answers the current one.
    pub(crate) async fn send_and_follow(
        &self,
        call: &MemberCall,
    ) -> Result<Response<Bytes>, String> {
        let began = Instant::now();
        let (place, response) = self.try_in_turn(call).await?;
        *lock(&self.answered_at) = began;
        if self.current.send_if_modified(|current| std::mem::replace(current, place) != place) {
            tracing::info!(member = %self.all[place].address, "switched to another member");
        }
        Ok(response)
    }

    /// Returns when no member has answered a heartbeat for so long.
    pub(crate) async fn silent_for(&self, time: Duration) {
        let mut deadline = Instant::now() + GRACE;
        while deadline > Instant::now() {
            sleep_until(deadline).await;
            deadline = *lock(&self.answered_at) + time;
        }
    }

    async fn try_in_turn(&self, call: &MemberCall) -> Result<(usize, Response<Bytes>), String> {
        let mut current = self.current.subscribe();
        let mut untried = Vec::from_iter(0..self.all.len());
        untried.rotate_left(*current.borrow());
        let (mut reasons, mut outcome) = (String::new(), "nothing was changed");
        while !untried.is_empty() {
            let preferred = *current.borrow_and_update();
            let place = untried.remove(untried.iter().position(|it| *it == preferred).unwrap_or(0));
            let member = &self.all[place];
            // A blocking query cannot tell a silent member from a dead one, but the heartbeats can.
            let is_replaced = async { current.wait_for(|it| untried.contains(it)).await.is_ok() };
            let result = tokio::select! {
                result = timeout(call.within, self.try_member(member, call)) => result.ok(),
                _ = is_replaced, if call.is_repeatable => None,
            };
            let why = match result
                .unwrap_or_else(|| Err(Failure::MayHaveHappened("no answer in time".into())))
            {
                Ok(response) => return Ok((place, response)),
                Err(Failure::DidNotHappen(why)) => why,
                Err(Failure::MayHaveHappened(why)) => {
                    outcome = MAY_HAVE_HAPPENED;
                    if !call.is_repeatable {
                        untried.clear();
                    }
                    why
                }
            };
            reasons += &format!("{}: {why}; ", member.address);
        }
        Err(format!("no member has served the call: {reasons}{outcome}"))
    }

    async fn try_member(
        &self,
        member: &Member,
        call: &MemberCall,
    ) -> Result<Response<Bytes>, Failure> {
        let request =
            self.request(member, call).map_err(|error| Failure::DidNotHappen(error.to_string()))?;
        let (mut connection, mut head) = member.exchange(&request).await?;
        let body = self.read(&mut connection).await.map_err(Failure::MayHaveHappened)?;
        member.idle.keep(&member.address, connection);
        head.headers.remove(header::CONNECTION);
        let knows_hosts = head.headers.remove(NODE_HEADER).is_some();
        // Programs would read this 404 as "there is none".
        if head.status == StatusCode::NOT_FOUND && !knows_hosts {
            return Err(Failure::DidNotHappen(
                "it runs without --consul, or is of an earlier version".into(),
            ));
        }
        if head.status.is_server_error() {
            let text = String::from_utf8_lossy(&body);
            if text == NO_LEADER {
                return Err(Failure::DidNotHappen(NO_LEADER.into()));
            }
            if let Some(why) = text.strip_suffix(MAY_HAVE_HAPPENED) {
                return Err(Failure::MayHaveHappened(why.trim_end_matches("; ").into()));
            }
        }
        Ok(Response::from_parts(head, body))
    }

    fn request(&self, member: &Member, call: &MemberCall) -> http::Result<Request<Bytes>> {
        let mut request = Request::new(call.body.clone());
        *request.method_mut() = call.method.clone();
        *request.uri_mut() = format!("{PREFIX}{}", call.path).parse()?;
        *request.headers_mut() = call.headers.clone();
        for (name, value) in
            [("host", &member.address), (NODE_HEADER, &self.node), ("x-consul-token", &call.token)]
        {
            request.headers_mut().insert(name, value.parse()?);
        }
        Ok(request)
    }

    /// A short body needs no reservation, so that programs which do not read cannot stop the heartbeats.
    async fn read(&self, connection: &mut Connection) -> Result<Bytes, String> {
        let (mut whole, mut reservation) = (Vec::new(), self.replies.reservation());
        while let Some(piece) =
            connection.next_piece().await.map_err(|_| "the response is incomplete")?
        {
            whole.extend_from_slice(&piece);
            if whole.len() > SMALL_BYTES {
                reservation
                    .grow_to(whole.len())
                    .map_err(|_| "the agent holds too many unread responses")?;
            }
        }
        Ok(guarded(whole.into(), Box::new(reservation)))
    }
}

impl Member {
    /// The members that a command's flags name.
    pub(crate) fn all(nodes: &Nodes, tls: &TlsChoice) -> Result<Vec<Member>, CliError> {
        let dialer = tls.dialer(nodes.dialer.is_some(), &["http/1.1"])?;
        let members = Vec::from_iter(nodes.endpoints.iter().map(|endpoint| {
            let dialer = dialer.clone().filter(|_| endpoint.has_tls());
            let connect_within = nodes.options.connect_timeout;
            let idle = IdleConnections::new(IDLE_FOR_MAX, IDLE_CONNECTIONS_MAX);
            Member { address: endpoint.to_string(), dialer, connect_within, idle }
        }));
        match members.iter().any(|it| it.address.starts_with("unix://")) {
            true => Err(CliError::misuse(
                "--endpoints: this command needs HOST:PORT, and no Unix socket",
            )),
            false => Ok(members),
        }
    }

    /// The member may have closed an idle connection. A request that was not written to it goes to the next connection.
    async fn exchange(&self, request: &Request<Bytes>) -> Result<(Connection, Parts), Failure> {
        loop {
            let idle = self.idle.take(&self.address).await;
            let is_new = idle.is_none();
            let mut connection = match idle {
                Some(connection) => connection,
                None => Connection::open(&self.address, self.dialer.as_ref(), self.connect_within)
                    .await
                    .map_err(|error| Failure::DidNotHappen(error.to_string()))?,
            };
            match connection.send(request.clone()).await {
                Ok(head) => return Ok((connection, head)),
                Err(error) if error.may_have_happened => {
                    return Err(Failure::MayHaveHappened(io::Error::from(error).to_string()));
                }
                Err(_) if is_new => {
                    return Err(Failure::DidNotHappen("it has closed the connection".into()));
                }
                Err(_) => {}
            }
        }
    }
}

/// The token of a command's user; empty without a user.
pub(crate) fn login_of(nodes: &Nodes) -> String {
    nodes.user.as_ref().map(|user| format!("{}:{}", user.name, user.password)).unwrap_or_default()
}

/// The JSON of a success, or the text of a refusal.
pub(crate) fn json_of(response: &Response<Bytes>) -> Result<Value, String> {
    if response.status() != StatusCode::OK {
        return Err(format!("{}: {}", response.status(), String::from_utf8_lossy(response.body())));
    }
    Ok(serde_json::from_slice(response.body()).unwrap_or_default())
}
