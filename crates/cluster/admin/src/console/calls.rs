//! The calls of the [console](quorate_admin::console) on this port: identifies their users, and lists etcd's keys.
//!
//! | call | answer | other origins |
//! |---|---|---|
//! | `login` | as `/v3/auth/authenticate`; without a leader, a [local login](crate::local_login) | as `--cors` says |
//! | `report`, `history` | what this node knows; they need what `/v3/maintenance/status` needs | as `--cors` says |
//! | `etcd/keys` | a page of keys, as `/v3/kv/range` without its count | only if `--cors` names them |
//! | `VIEW/CALL` | the data of another API | only if `--cors` names them, or the view allows it |
//!
//! The page asks all members. So the user's certificate logs in if the page comes from a member's client URL, too.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use http::request::Parts;
use http::{HeaderValue, Method as Verb, Response, StatusCode, header};
use hyper::body::Body;
use quorate_admin::console::{self, Console, PAGE_ITEMS, Refusal, ViewRequest};
use quorate_frontend::plain_http::{TEXT, text};
use quorate_kv::request::{KeyValue, Query, RangeRequest, Response as Answer};
use quorate_root::error::Error as NodeError;
use serde::Deserialize;
use serde_json::{Value, json};
use tonic::Status;

use crate::error::Error;
use crate::face::Face;
use crate::grpc::Payload;
use crate::metadata::Metadata;
use crate::method::Method;
use crate::{convert, gateway, other_api, pages};

const BODY_BYTES_MAX: usize = 1 << 20;
/// How long a read of data may take.
const DATA_WITHIN: Duration = Duration::from_secs(15);

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct ReportRequest {
    events_after: u64,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct HistoryRequest {
    seconds: u64,
}

/// The fields are in base64, and mean what they mean in `/v3/kv/range`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct KeysRequest {
    key: String,
    range_end: String,
}

/// One call that has arrived whole.
struct Call<'a> {
    face: &'a Arc<Face>,
    metadata: Metadata,
    body: Bytes,
    caller: SocketAddr,
    is_from_other_origin: bool,
    /// See [`pages::rebindable_host`].
    rebindable_host: Option<&'a str>,
}

/// Answers a request whose path begins with [`console::PREFIX`].
pub(crate) async fn respond<B>(
    face: &Arc<Face>,
    console: &Console,
    head: &Parts,
    body: B,
    (caller, common_name): (SocketAddr, Option<Arc<str>>),
) -> Response<Payload>
where
    B: Body<Data = Bytes> + Send + Unpin + 'static,
{
    let name = head.uri.path().strip_prefix(console::PREFIX).unwrap_or_default();
    let is_from_other_origin = pages::is_from_unlisted_origin(&face.config, head);
    let common_name = match common_name {
        Some(_) if is_from_other_origin && !is_from_member(face, head).await => None,
        name => name,
    };
    let metadata = Metadata::of(&head.headers, common_name);
    let mut response = if head.method != Verb::POST {
        let mut refusal = text(StatusCode::METHOD_NOT_ALLOWED, TEXT, "only POST is allowed\n");
        refusal.headers_mut().insert(header::ALLOW, HeaderValue::from_static("POST"));
        refusal
    } else if name == "login" {
        let metadata = Metadata { accepts_local_login: true, ..metadata };
        gateway::respond(face, &head.method, "/v3/auth/authenticate", metadata, body).await
    } else {
        match other_api::read(face, body, BODY_BYTES_MAX).await {
            Ok(body) => {
                let rebindable_host = pages::rebindable_host(&face.config, head);
                let call =
                    Call { face, metadata, body, caller, is_from_other_origin, rebindable_host };
                match call.answer(console, name).await {
                    Ok(json) => text(StatusCode::OK, "application/json", json.to_string()),
                    Err(status) => gateway::refusal(&status),
                }
            }
            Err((status, why)) => text(status, TEXT, why),
        }
    };
    let headers = response.headers_mut();
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

impl Call<'_> {
    async fn answer(&self, console: &Console, name: &str) -> Result<Value, Status> {
        if let Some((view, call)) = name.split_once('/') {
            let answer = tokio::time::timeout(DATA_WITHIN, self.read_data(console, view, call));
            let late = |_| Status::unavailable("the data's shard has not answered in time");
            return answer.await.map_err(late)?;
        }
        let face = self.face_of_user(Method::Status).await?;
        face.admit(Method::Status.open_to()).await?;
        match name {
            "report" => {
                let ReportRequest { events_after } = console::parse(&self.body).map_err(status)?;
                Ok(face.verdict(console.report(&face.node, events_after).await)?)
            }
            "history" => {
                let HistoryRequest { seconds } = console::parse(&self.body).map_err(status)?;
                Ok(console.history(seconds))
            }
            _ => Err(status(Refusal::UnknownCall)),
        }
    }

    async fn read_data(&self, console: &Console, name: &str, call: &str) -> Result<Value, Status> {
        let view = console.view(name);
        // The JSON gateway is open to all pages by default, as etcd's is. The data of the other APIs must not be.
        if self.is_from_other_origin && !view.is_some_and(|it| it.is_open_to_other_origins(call)) {
            let why = "a page of another origin has sent this request; --cors names those that may";
            return Err(Status::permission_denied(why));
        }
        let face = self.face_of_user(Method::Range).await?;
        if (name, call) == ("etcd", "keys") {
            return keys(&face, console::parse(&self.body).map_err(status)?).await;
        }
        let view = view.ok_or_else(|| status(Refusal::UnknownCall))?;
        if face.node.user().is_none() && !view.is_open_to_other_origins(call) {
            self.refuse_rebinding().await?;
        }
        let (call, body, user) = (call.to_owned(), self.body.clone(), face.node.user().cloned());
        tokio::select! {
            answer = view.answer(ViewRequest { call, body, user, caller: self.caller }) => answer.map_err(status),
            () = face.leaderless(), if view.needs_leader() => Err(Error::from(NodeError::NoLeader).into()),
        }
    }

    /// With DNS rebinding, the page of another site has the origin of this node. It has no login, and calls the node by its
    /// own name.
    async fn refuse_rebinding(&self) -> Result<(), Status> {
        let Some(host) = self.rebindable_host else { return Ok(()) };
        let is_host =
            |url: &str| pages::plain_host(url).is_some_and(|it| it.eq_ignore_ascii_case(host));
        if client_urls(self.face).await.iter().any(|url| is_host(url)) {
            return Ok(());
        }
        Err(Status::permission_denied(format!(
            "the node does not know the name {host}; open the console by an address or a client URL, or add \
             the name to --host-whitelist"
        )))
    }

    /// The check of a token waits for the leader, if the node has one. It begins again when that leader turns out to be gone.
    async fn face_of_user(&self, method: Method) -> Result<Arc<Face>, Error> {
        let identify = || self.face.on_behalf_of(method, &self.metadata);
        tokio::select! {
            biased;
            face = identify() => face,
            () = self.face.leaderless() => identify().await,
        }
    }
}

/// Whether the page that has sent a request was served by a member, over TLS.
async fn is_from_member(face: &Face, head: &Parts) -> bool {
    let origin = head.headers.get(header::ORIGIN).and_then(|it| it.to_str().ok());
    let Some(origin) = origin.filter(|it| it.starts_with("https://")) else { return false };
    client_urls(face).await.iter().any(|url| url.eq_ignore_ascii_case(origin))
}

/// The client URLs of all members, as this node knows them.
async fn client_urls(face: &Face) -> Vec<String> {
    let members = face.node.members(false).await.map(|it| it.members).unwrap_or_default();
    let urls = members.iter().flat_map(|member| &member.info.client_urls);
    urls.map(|url| url.trim_end_matches('/').to_owned()).collect()
}

/// A node without a leader reads its own copy, and says so.
async fn keys(face: &Face, request: KeysRequest) -> Result<Value, Status> {
    let decode = |text: &str| {
        let bytes = BASE64.decode(text).map(Bytes::from);
        bytes.map_err(|_| Status::invalid_argument("a key is not in base64"))
    };
    let range = convert::key_range(decode(&request.key)?, decode(&request.range_end)?);
    let (limit, keys_only, skips_count) = (PAGE_ITEMS, true, true);
    let request = RangeRequest { limit, keys_only, skips_count, ..RangeRequest::of(range) };
    let read = |serializable| {
        face.query(Query::Range(RangeRequest { serializable, ..request.clone() }), serializable)
    };
    let (is_stale, answer) = tokio::select! {
        biased;
        () = face.leaderless() => (true, read(true).await),
        answer = read(false) => (false, answer),
    };
    let page = match answer? {
        (_, Answer::Range(page)) => page,
        (_, other) => unreachable!("the node answered a read with {other:?}"),
    };
    let key = |kv: &KeyValue| {
        json!({
            "key": BASE64.encode(&kv.key),
            "version": kv.version,
            "mod_revision": kv.mod_revision.0,
            "has_lease": kv.lease.0 != 0,
        })
    };
    let keys: Vec<Value> = page.kvs.iter().map(key).collect();
    Ok(json!({ "keys": keys, "more": page.more, "passed": page.count, "is_stale": is_stale }))
}

fn status(refusal: Refusal) -> Status {
    let text = refusal.to_string();
    match refusal {
        Refusal::Invalid(_) => Status::invalid_argument(text),
        Refusal::UnknownCall => Status::not_found(text),
        Refusal::Denied(_) => Status::permission_denied(text),
        Refusal::Unavailable(_) => Status::unavailable(text),
    }
}
