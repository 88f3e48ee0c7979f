//! Sends calls to the members, over HTTP/2.
//!
//! A call goes first to the member that has taken the last heartbeat. It goes on to the next member if it certainly has not
//! happened, or if it can be repeated. A call cannot tell a slow member from a dead one, but the heartbeats can. So a call that
//! waits moves when they move.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, Method, Request, Response, StatusCode};
use quorate_api_consul::decode::{NODE_HEADER, PREFIX};
use quorate_api_consul::{MAY_HAVE_HAPPENED, NO_LEADER};
use quorate_command::endpoints::{Nodes, TlsChoice};
use quorate_command::error::CliError;
use quorate_core::lock;
use quorate_frontend::memory::{MemoryPool, SMALL_BYTES, guarded};
use quorate_frontend::plain_http::{TEXT, text};
use quorate_http_client::StreamedBody;
use quorate_tls::Dialer;
use serde_json::Value;
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, sleep_until, timeout};

use crate::link::Link;
use crate::roster::{Roster, is_tls};

/// A member may keep a call waiting for memory for a minute.
const ANSWER_WITHIN: Duration = Duration::from_secs(75);
/// A member ends a blocking query after 10 minutes.
pub(crate) const BLOCKS_FOR_MAX: Duration = Duration::from_secs(11 * 60);
/// The least time for a call while the members are silent. They may be back already.
const GRACE: Duration = Duration::from_secs(1);
/// One host must not take all blocking queries of a member.
const BLOCKING_MAX: usize = 8192;
/// The bodies in flight. They must leave room for a heartbeat in the window of the connection.
const BODY_BYTES_MAX: usize = 8 << 20;
const NOTHING_CHANGED: &str = "nothing was changed";

/// A member's response, which may be a refusal. An error is a text that says whether the call may have happened.
pub(crate) type Outcome = Result<Response<Bytes>, String>;

#[derive(Clone)]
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
    /// A header by which a member shows that it has understood the call.
    pub(crate) needs_header: Option<&'static str>,
}

pub(crate) struct Members {
    roster: Mutex<Roster>,
    dialer: Option<Dialer>,
    connect_within: Duration,
    links: Mutex<Vec<Arc<Link>>>,
    /// The link that has taken the last heartbeat. It is announced again if calls have strayed to other links.
    followed: watch::Sender<Option<Arc<Link>>>,
    /// When the last heartbeat was sent that a member has answered.
    answered_at: Mutex<Instant>,
    node: String,
    replies: Arc<MemoryPool>,
    blocking: Semaphore,
    body_bytes: Semaphore,
}

/// Why a member has not served a call.
struct Failure {
    why: String,
    may_have_happened: bool,
}

impl MemberCall {
    /// A repeatable call without a body.
    pub(crate) fn new(method: Method, path: &str, token: String) -> Self {
        MemberCall {
            method,
            path: path.into(),
            headers: HeaderMap::new(),
            token,
            body: Bytes::new(),
            is_repeatable: true,
            within: ANSWER_WITHIN,
            needs_header: None,
        }
    }

    pub(crate) fn put(path: &str, body: &Value, token: String) -> Self {
        MemberCall { body: body.to_string().into(), ..MemberCall::new(Method::PUT, path, token) }
    }

    pub(crate) fn has_param(&self, name: &str) -> bool {
        let query = self.path.split_once('?').unwrap_or_default().1;
        query.split('&').any(|it| it.split('=').next() == Some(name))
    }

    /// The same read without `index` and `wait`, which is answered immediately.
    pub(crate) fn unblocked(&self) -> Self {
        let (path, query) = self.path.split_once('?').unwrap_or((&self.path, ""));
        let kept =
            query.split('&').filter(|it| !matches!(it.split('=').next(), Some("index" | "wait")));
        let path = format!("{path}?{}", Vec::from_iter(kept).join("&"));
        MemberCall { path, within: ANSWER_WITHIN, ..self.clone() }
    }

    /// An [unblocked](MemberCall::unblocked) read as a blocking query for a greater index.
    pub(crate) fn after(&self, index: u64) -> Self {
        MemberCall {
            path: format!("{}&index={index}", self.path),
            within: BLOCKS_FOR_MAX,
            ..self.clone()
        }
    }
}

impl Failure {
    fn unsent(why: impl ToString) -> Self {
        Failure { why: why.to_string(), may_have_happened: false }
    }

    fn unknown(why: impl ToString) -> Self {
        Failure { why: why.to_string(), may_have_happened: true }
    }
}

impl Members {
    /// The members that a command's flags name. `id` decides which of them is tried first.
    pub(crate) fn new(
        nodes: &Nodes,
        tls: &TlsChoice,
        node: String,
        id: &str,
        replies: Arc<MemoryPool>,
    ) -> Result<Self, CliError> {
        if nodes.endpoints.iter().any(|it| it.to_string().starts_with("unix://")) {
            return Err(CliError::misuse(
                "--endpoints: this command needs HOST:PORT, and no Unix socket",
            ));
        }
        let urls = nodes
            .endpoints
            .iter()
            .map(|it| format!("{}://{it}", if it.has_tls() { "https" } else { "http" }));
        Ok(Members {
            roster: Mutex::new(Roster::new(id, urls.collect())),
            dialer: tls.dialer(nodes.dialer.is_some(), &["h2"])?,
            connect_within: nodes.options.connect_timeout,
            links: Mutex::default(),
            followed: watch::Sender::new(None),
            answered_at: Mutex::new(Instant::now()),
            node,
            replies,
            blocking: Semaphore::new(BLOCKING_MAX),
            body_bytes: Semaphore::new(BODY_BYTES_MAX),
        })
    }

    pub(crate) fn roster(&self) -> MutexGuard<'_, Roster> {
        lock(&self.roster)
    }

    pub(crate) async fn send(&self, call: &MemberCall) -> Outcome {
        let Ok(_place) = self.blocking.try_acquire_many(u32::from(call.within == BLOCKS_FOR_MAX))
        else {
            let why = format!("an agent holds at most {BLOCKING_MAX} different blocking queries");
            return Ok(text(StatusCode::TOO_MANY_REQUESTS, TEXT, why));
        };
        let _bytes = self.body_bytes.acquire_many(call.body.len().min(BODY_BYTES_MAX) as u32).await;
        let (mut tried, mut reasons, mut outcome) = (Vec::new(), String::new(), NOTHING_CHANGED);
        let mut followed = self.followed.subscribe();
        while let Some(link) = self.next_link(&tried) {
            let is_left = async {
                while followed.changed().await.is_ok() {
                    let is_elsewhere =
                        followed.borrow().as_ref().is_some_and(|it| !Arc::ptr_eq(it, &link));
                    if is_elsewhere && (call.is_repeatable || link.is_silent.load(Relaxed)) {
                        return;
                    }
                }
            };
            let failure = tokio::select! {
                result = timeout(call.within, self.exchange(&link, call, false)) => match result {
                    Ok(Ok(response)) => return Ok(response),
                    Ok(Err(failure)) => failure,
                    Err(_) => Failure::unknown("no answer in time"),
                },
                () = is_left => {
                    if call.is_repeatable {
                        (tried, reasons, outcome) = (Vec::new(), String::new(), MAY_HAVE_HAPPENED);
                        continue;
                    }
                    Failure::unknown("it answers no heartbeat")
                }
            };
            tried.push(link.url.clone());
            reasons += &format!("{}: {}; ", link.address(), failure.why);
            if failure.may_have_happened {
                outcome = MAY_HAVE_HAPPENED;
                if !call.is_repeatable {
                    break;
                }
            }
        }
        Err(format!("no member has served the call: {reasons}{outcome}"))
    }

    /// Sends a heartbeat to one member after the other. Calls follow it to the member that answers.
    pub(crate) async fn beat(&self, call: &MemberCall, now_ms: u64) -> Outcome {
        let (order, mut reasons, mut refusal) = (self.roster().order(), String::new(), None);
        for url in order {
            let (link, began) = (self.link(&url), Instant::now());
            match self.beat_at(&link, call).await {
                Ok(response) if response.status().is_server_error() => refusal = Some(response),
                Ok(response) => {
                    self.follow(link, began);
                    return Ok(response);
                }
                Err(why) => reasons += &format!("{}: {why}; ", link.address()),
            }
            self.roster().failed(&url, now_ms);
        }
        refusal.ok_or_else(|| {
            format!("no member has served the call: {}", reasons.trim_end_matches("; "))
        })
    }

    /// Sends a further heartbeat to a member that the roster prefers, and stays there if that works.
    pub(crate) async fn try_better(&self, call: &MemberCall, now_ms: u64) {
        let Some(url) = self.roster().better(now_ms) else { return };
        let (link, began) = (self.link(&url), Instant::now());
        match self.beat_at(&link, call).await {
            Ok(response) if response.status() == StatusCode::OK => self.follow(link, began),
            _ => self.roster().failed(&url, now_ms),
        }
    }

    /// The time since a member has answered a heartbeat.
    pub(crate) fn silence(&self) -> Duration {
        lock(&self.answered_at).elapsed()
    }

    /// Returns when no member has answered a heartbeat for so long.
    pub(crate) async fn silent_for(&self, time: Duration) {
        let mut deadline = Instant::now() + GRACE;
        while deadline > Instant::now() {
            sleep_until(deadline).await;
            deadline = *lock(&self.answered_at) + time;
        }
    }

    async fn beat_at(&self, link: &Arc<Link>, call: &MemberCall) -> Outcome {
        let Ok(result) = timeout(call.within, self.exchange(link, call, true)).await else {
            // The connection may be lost without a word, while the member works.
            link.is_silent.store(true, Relaxed);
            lock(&self.links).retain(|it| !Arc::ptr_eq(it, link));
            return Err("no answer in time".into());
        };
        result.map_err(|it| it.why)
    }

    /// The other links close with their last calls.
    fn follow(&self, link: Arc<Link>, began: Instant) {
        *lock(&self.answered_at) = began;
        self.roster().served(&link.url);
        let has_strays = std::mem::replace(&mut *lock(&self.links), vec![link.clone()]).len() > 1;
        self.followed.send_if_modified(|followed| {
            let earlier = followed.replace(link.clone());
            if earlier.as_ref().is_some_and(|it| it.url != link.url) {
                tracing::info!(member = %link.address(), "switched to another member");
            }
            has_strays || earlier.is_none_or(|it| !Arc::ptr_eq(&it, &link))
        });
    }

    fn next_link(&self, tried: &[String]) -> Option<Arc<Link>> {
        let order = self.roster().order();
        order.iter().find(|it| !tried.contains(it)).map(|url| self.link(url))
    }

    fn link(&self, url: &str) -> Arc<Link> {
        let mut links = lock(&self.links);
        if let Some(link) = links.iter().find(|it| it.url == url) {
            return link.clone();
        }
        let dialer = self.dialer.clone().filter(|_| is_tls(url));
        let link = Arc::new(Link::new(url, dialer, self.connect_within));
        links.push(link.clone());
        link
    }

    async fn exchange(
        &self,
        link: &Link,
        call: &MemberCall,
        is_heartbeat: bool,
    ) -> Result<Response<Bytes>, Failure> {
        let request = self.request(link, call).map_err(Failure::unsent)?;
        let connection = link.connection(is_heartbeat).await.map_err(Failure::unsent)?;
        let (mut head, body) = connection.send(request).await.map_err(|error| Failure {
            why: error.cause.to_string(),
            may_have_happened: error.may_have_happened,
        })?;
        let body = self.read(body).await.map_err(Failure::unknown)?;
        let is_from_registry = head.headers.remove(NODE_HEADER).is_some();
        let text = || String::from_utf8_lossy(&body);
        match head.status {
            // Programs would read this 404 as "there is none".
            StatusCode::NOT_FOUND if !is_from_registry => {
                Err(Failure::unsent("it runs without --consul, or is of an earlier version"))
            }
            StatusCode::TOO_MANY_REQUESTS if !is_from_registry => {
                Err(Failure::unsent(text().trim_end()))
            }
            StatusCode::OK
                if call.needs_header.is_some_and(|it| !head.headers.contains_key(it)) =>
            {
                Err(Failure::unsent(
                    "it is of an earlier version, which ignores a setting of this agent",
                ))
            }
            status if !status.is_server_error() => Ok(Response::from_parts(head, body)),
            _ if text() == NO_LEADER => Err(Failure::unsent(NO_LEADER)),
            _ => match text().strip_suffix(MAY_HAVE_HAPPENED) {
                Some(why) => Err(Failure::unknown(why.trim_end_matches("; "))),
                None => Ok(Response::from_parts(head, body.clone())),
            },
        }
    }

    fn request(&self, link: &Link, call: &MemberCall) -> http::Result<Request<Bytes>> {
        let mut request = Request::new(call.body.clone());
        *request.method_mut() = call.method.clone();
        *request.uri_mut() = format!("{}{PREFIX}{}", link.url, call.path).parse()?;
        *request.headers_mut() = call.headers.clone();
        for (name, value) in [(NODE_HEADER, &self.node), ("x-consul-token", &call.token)] {
            request.headers_mut().insert(name, value.parse()?);
        }
        Ok(request)
    }

    /// A short body needs no reservation, so that programs which do not read cannot stop the heartbeats.
    async fn read(&self, mut body: StreamedBody) -> Result<Bytes, String> {
        let (mut whole, mut reservation) = (Vec::new(), self.replies.reservation());
        while let Some(piece) = body.next_piece().await.map_err(|_| "the response is incomplete")? {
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

/// The index of a read's result; none if the read has failed.
pub(crate) fn index_of(response: &Response<Bytes>) -> Option<u64> {
    response.headers().get("x-consul-index")?.to_str().ok()?.parse().ok()
}
