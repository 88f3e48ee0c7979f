//! Answers the host's programs. Calls about the host go to `own_calls.rs`, and the others to a member.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::request::Parts;
use http::{Method, Response, StatusCode, header};
use percent_encoding::percent_decode_str;
use quorate_api_consul::call::{Call, Consistency, Seen};
use quorate_api_consul::decode::PREFIX;
use quorate_api_consul::{BODY_BYTES_MAX, DNS_HEADER, token};
use quorate_api_consul::{clean_path, redirect_doubled_slash};
use quorate_dns::{HostDns, Upstream, UpstreamError, UpstreamReply};
use quorate_frontend::listener::Caller;
use quorate_frontend::plain_http::{TEXT, text};
use quorate_frontend::tasks;
use quorate_http::{
    GrpcService, Http2Reply, HttpBody, HttpRoute, RequestHead, ResponseBody, ResponseFuture,
    RouteRequest, RouteResponse,
};
use tokio::sync::oneshot;

use crate::definitions::{Change, Source, decode_call};
use crate::host::HostAgent;
use crate::members::{BLOCKS_FOR_MAX, MemberCall, Outcome, json_of};
use crate::own_calls::denied;
use crate::settings::HttpRules;

const DNS_WITHIN: Duration = Duration::from_secs(10);
const FORWARDED_HEADERS: [&str; 3] = ["accept", "traceparent", "tracestate"];

/// A call that changes the agent itself.
enum Operation {
    Change(Box<Change>),
    Reload,
    Leave,
}

impl HostAgent {
    /// An error is the text of a response with the status 500.
    async fn answer(self: Arc<Self>, head: Parts, body: Bytes) -> Outcome {
        if let Some(redirect) = redirect_doubled_slash(&head.uri) {
            return Ok(redirect);
        }
        let Some(path) = head.uri.path().strip_prefix(PREFIX) else {
            return Ok(self.describe(head.uri.path()));
        };
        let source = Source { token: token(&head).unwrap_or_default(), is_file: false };
        let mut call = forwarded(&head, path, body, self.token_for(&source));
        let decoded = percent_decode_str(path).decode_utf8_lossy();
        let segments = Vec::from_iter(decoded.splitn(3, '/'));
        let operation = match (&head.method, &segments[..]) {
            (&Method::PUT, ["agent", "reload"]) => Operation::Reload,
            (&Method::PUT, ["agent", "leave"]) => Operation::Leave,
            (&Method::PUT, ["agent", "service" | "check" | "maintenance", ..]) => {
                let change = Change::read(&call.path, &call.body, source);
                match change.and_then(|it| it.admit(&self.networks).map(|()| it)) {
                    Ok(change) => match self.renew(change).await? {
                        Some(change) => Operation::Change(Box::new(change)),
                        None => return Ok(Response::default()),
                    },
                    Err(why) => return Ok(text(StatusCode::BAD_REQUEST, TEXT, why)),
                }
            }
            (
                &Method::GET,
                ["agent", "self" | "services" | "service" | "checks" | "health", ..],
            ) => {
                return Box::pin(self.read_own(&call)).await;
            }
            (&Method::GET, ["agent", "members"]) => {
                return Box::pin(self.list_members(&call)).await;
            }
            _ => {
                if matches!(segments[..], ["agent", ..] | ["session", "create", ..]) {
                    self.joined().await?;
                }
                call.is_repeatable = head.method.is_safe()
                    || matches!(segments[..], ["session", "renew" | "destroy", _]);
                return self.forward(&call, matches!(segments[0], "catalog" | "health")).await;
            }
        };
        self.operate_durably(operation, call).await
    }

    /// The operation has its own task, so that it ends also if the program hangs up.
    async fn operate_durably(self: Arc<Self>, operation: Operation, call: MemberCall) -> Outcome {
        let changing = self.changing.clone().lock_owned().await;
        let (host, (done, outcome)) = (self.clone(), oneshot::channel());
        tasks::spawn("change of the agent", async move {
            let (_changing, changes) = (changing, host.changes.subscribe());
            let outcome = host.operate(operation, call).await;
            let _ = done.send((outcome, changes.has_changed().unwrap_or(true)));
        });
        let (outcome, has_committed) =
            outcome.await.map_err(|_| "the agent is stopping; the change may have happened")?;
        if has_committed && outcome.as_ref().is_ok_and(|it| it.status() == StatusCode::OK) {
            self.store(true).await.map_err(|why| {
                format!("the change has happened, but a restart of the agent may undo it: {why}")
            })?;
        }
        outcome
    }

    /// The holder of a lock watches its key with a blocking query. On a host that is cut off, that query must fail when the
    /// lease ends, or the holder would go on beside the next one.
    async fn forward(self: &Arc<Self>, call: &MemberCall, is_cacheable: bool) -> Outcome {
        let options = match (call.method == Method::GET)
            .then(|| decode_call(&Method::GET, &call.path, &[]))
        {
            Some(Ok(Call::Read(_, options))) => Some(options),
            _ => None,
        };
        if let Some(options) = options.filter(|it| it.consistency == Consistency::Stale)
            && is_cacheable
            && call.has_param("cached")
            && let Some(outcome) = self.read_cached(call, options).await
        {
            return outcome;
        }
        let sending = async {
            match options.filter(|it| matches!(it.seen, Some(Seen::Index(_)))) {
                Some(options) => self.flights.watch(call, options).await,
                None => Box::pin(self.members.send(call)).await,
            }
        };
        let is_stale = call.has_param("stale") || call.has_param("cached");
        tokio::select! {
            outcome = sending => outcome,
            () = self.members.silent_for(self.flags.ttl), if call.method.is_safe() && !is_stale => {
                Err("no member has answered a heartbeat within --ttl; this host's sessions may have ended".into())
            }
        }
    }

    async fn operate(self: &Arc<Self>, operation: Operation, call: MemberCall) -> Outcome {
        if let Operation::Change(change) = operation {
            return self.change(*change, call).await;
        }
        self.settled().await?;
        // A heartbeat with the program's token asks the members whether that program may write this node.
        let absence = match self.send_while_present(self.heartbeat(call.token.clone(), false)).await
        {
            Ok(verdict) if verdict.status() != StatusCode::OK => return Ok(verdict),
            Ok(_) => None,
            Err(why) => match self.rights_of(&call.token).await {
                Some(rights) if rights.writes_node => Some(why),
                Some(_) => return Ok(denied()),
                None => {
                    return Err(format!(
                        "nothing was changed, because the members are away ({why})"
                    ));
                }
            },
        };
        match (operation, absence) {
            (Operation::Leave, None) => return Ok(self.leave(call.token).await),
            (Operation::Leave, Some(why)) => self.leave_alone(&why),
            _ => self.reload().await?,
        }
        Ok(Response::default())
    }

    /// Answers the paths outside Consul's API.
    fn describe(&self, path: &str) -> Response<Bytes> {
        let (has_lease, is_synced) = (self.has_lease(), self.state().is_synced);
        let (status, body) = match path {
            "/readyz" if has_lease && is_synced => (StatusCode::OK, "ok\n".to_owned()),
            "/readyz" => (
                StatusCode::SERVICE_UNAVAILABLE,
                format!("has lease: {has_lease}, is synced: {is_synced}\n"),
            ),
            "/metrics" => (
                StatusCode::OK,
                [gauge("has_lease", has_lease), gauge("is_synced", is_synced)].concat(),
            ),
            _ => (
                StatusCode::NOT_FOUND,
                "an agent serves /v1/, /readyz and /metrics; the members serve the rest\n".into(),
            ),
        };
        text(status, TEXT, body)
    }
}

impl HttpRoute for HostAgent {
    fn takes(&self, _: &Parts) -> bool {
        true
    }

    fn handle(self: Arc<Self>, request: RouteRequest<'_>) -> RouteResponse<'_> {
        let RouteRequest { head, body, caller, .. } = request;
        Box::pin(async move {
            let body = self.port.read_body(body, BODY_BYTES_MAX).await;
            let rules = self.state().settings.files.http.clone();
            let outcome = match (body, refusal(&rules, &head, caller.address.ip().to_canonical())) {
                (_, Some(why)) => {
                    Ok(text(StatusCode::FORBIDDEN, TEXT, format!("Permission denied: {why}")))
                }
                (Ok(body), None) => self.answer(head, body).await,
                (Err((status, why)), None) => Ok(text(status, TEXT, why)),
            };
            let mut response =
                outcome.unwrap_or_else(|why| text(StatusCode::INTERNAL_SERVER_ERROR, TEXT, why));
            // Values and names come from users, so a browser must not take them for a page.
            response.headers_mut().insert(
                header::X_CONTENT_TYPE_OPTIONS,
                header::HeaderValue::from_static("nosniff"),
            );
            response.headers_mut().extend(rules.response_headers.clone());
            response.map(ResponseBody::plain)
        })
    }
}

impl GrpcService for HostAgent {
    fn call(self: Arc<Self>, _: &RequestHead<'_>, _: &Caller, _: HttpBody) -> ResponseFuture {
        let not_found = self.describe("").map(ResponseBody::plain);
        Box::pin(std::future::ready(Http2Reply::Other(Box::new(not_found))))
    }
}

impl Upstream for HostAgent {
    fn ask(&self, query: Vec<u8>) -> UpstreamReply<'_> {
        let call = {
            let settings = &self.state().settings;
            let (is_filtered, only_passing) =
                (settings.dns_token.is_some(), settings.files.dns_only_passing);
            let token = settings.dns_token.as_ref().unwrap_or(&settings.agent_token).clone();
            let usual = MemberCall::new(
                Method::PUT,
                &format!("agent/dns?filtered={is_filtered}&passing={only_passing}"),
                token,
            );
            MemberCall {
                body: query.into(),
                within: DNS_WITHIN,
                needs_header: only_passing.then_some(DNS_HEADER),
                ..usual
            }
        };
        Box::pin(async move {
            let response = self.members.send(&call).await.map_err(|why| {
                self.warn("no member answers a DNS query", &why);
                UpstreamError::Unavailable
            })?;
            let Err(why) = json_of(&response) else { return Ok(response.body().to_vec()) };
            self.warn("the members refuse a DNS query", &why);
            Err(if response.status() == StatusCode::FORBIDDEN {
                UpstreamError::Denied
            } else {
                UpstreamError::Unavailable
            })
        })
    }

    fn settings(&self) -> Arc<HostDns> {
        self.state().settings.files.dns.clone()
    }
}

/// Why a request is refused, whatever its token is.
fn refusal(rules: &HttpRules, head: &Parts, client: IpAddr) -> Option<&'static str> {
    let is_from_page =
        head.headers.contains_key(header::ORIGIN) || head.headers.contains_key("sec-fetch-site");
    let path = percent_decode_str(head.uri.path()).decode_utf8_lossy();
    // A read also finds the records of its clean path.
    let is_blocked =
        |it: &String| path.starts_with(it) || format!("/{}", clean_path(&path)).starts_with(it);
    if rules.blocked_paths.iter().any(is_blocked) {
        Some("block_endpoints in the agent's files names this path")
    } else if head.method.is_safe() {
        None
    } else if is_from_page {
        Some("a web page has sent this request")
    } else {
        let may_write =
            rules.writers.is_empty() || rules.writers.iter().any(|it| it.contains(&client));
        (!may_write)
            .then_some("allow_write_http_from in the agent's files lacks this client's address")
    }
}

fn forwarded(head: &Parts, path: &str, body: Bytes, token: String) -> MemberCall {
    let query = head.uri.query().unwrap_or_default();
    let mut call = MemberCall {
        body,
        ..MemberCall::new(head.method.clone(), &format!("{path}?{query}"), token)
    };
    if head.method.is_safe()
        && query.split('&').any(|it| it.starts_with("index=") || it.starts_with("hash="))
    {
        call.within = BLOCKS_FOR_MAX;
    }
    for name in FORWARDED_HEADERS {
        if let Some(value) = head.headers.get(name) {
            call.headers.insert(name, value.clone());
        }
    }
    call
}

fn gauge(name: &str, is_so: bool) -> String {
    format!("# TYPE quorate_agent_{name} gauge\nquorate_agent_{name} {}\n", u8::from(is_so))
}
