//! The route of the console's calls: identifies their users, and checks the origins of their pages.
//!
//! | call | answer | other origins |
//! |---|---|---|
//! | `login` | a token, from the [`ConsoleLogin`] | as `--cors` says |
//! | `report`, `history` | what this node knows; any user may ask | as `--cors` says |
//! | `samples` | the keys and users of some requests; only root may ask | members, and those that `--cors` names |
//! | `VIEW/CALL` | the data of an API | only if `--cors` names them, or the view allows it |
//!
//! The route also takes the [calls of keyspaces](KeyspaceCall), which are no part of the page. They are for administrators.
//!
//! The page asks all members. So the user's certificate logs in if the page comes from a member's client URL, too.

use std::fmt::Debug;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Method, Response, StatusCode, header};
use quorate_admin::audit::{Change, Outcome, part};
use quorate_admin::command::CommandError;
use quorate_admin::console::{Refusal, ViewRequest, parse, samples};
use quorate_admin::endpoints::{Endpoints, JSON};
use quorate_admin::keyspace::KeyspaceCall;
use quorate_core::lock;
use quorate_duties::BoxFuture;
use quorate_frontend::access::OpenTo;
use quorate_frontend::certificate_names::CertificateNames;
use quorate_frontend::connections::ClientConnection;
use quorate_frontend::denials::log_denial;
use quorate_frontend::origin::{ClientOrigin, CredentialLabel};
use quorate_frontend::plain_http::{TEXT, text};
use quorate_http::status::json_error;
use quorate_http::{HttpRoute, ResponseBody, RouteRequest, RouteResponse, pages};
use quorate_kv::auth::Principal;
use quorate_root::error::Error;
use serde::Deserialize;
use serde_json::Value;
use tonic::{Code, Status};

use super::{Console, PREFIX, report};

/// The beginning of the paths of the keyspaces' calls.
const KEYSPACES_PREFIX: &str = "/keyspaces/";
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

/// The logins of the API whose users may open the console.
pub trait ConsoleLogin: Debug + Send + Sync {
    /// Answers the call `login`.
    fn log_in(self: Arc<Self>, request: RouteRequest<'_>) -> RouteResponse<'_>;

    /// The user of a call's token or certificate. A token that was given without a leader is refused if the call `reads_data`.
    fn identify(
        self: Arc<Self>,
        headers: &HeaderMap,
        certified_user: Option<Arc<CertificateNames>>,
        reads_data: bool,
    ) -> BoxFuture<'static, Result<Option<Principal>, Status>>;

    /// Refuses a client that may not send the commands that change the cluster.
    fn admit_change(
        self: Arc<Self>,
        headers: &HeaderMap,
        certified_user: Option<Arc<CertificateNames>>,
    ) -> BoxFuture<'static, Result<(), Status>>;

    /// Whether the node logs each change, as `--audit` asks.
    fn is_audited(&self) -> bool;

    /// The label of a call's token, which takes precedence over its certificate.
    fn token_label(&self, headers: &HeaderMap) -> Option<CredentialLabel>;

    /// The status that a user gets for an error of the node.
    fn status_of(&self, user: Option<&Principal>, error: Error) -> Status;
}

/// One call that has arrived whole.
struct ConsoleCall<'a> {
    console: &'a Console,
    head: Parts,
    body: Bytes,
    connection: Arc<ClientConnection>,
    certified_user: Option<Arc<CertificateNames>>,
}

impl HttpRoute for Console {
    fn takes(&self, head: &Parts) -> bool {
        [PREFIX, KEYSPACES_PREFIX].iter().any(|it| head.uri.path().starts_with(it))
    }

    fn handle(self: Arc<Self>, request: RouteRequest<'_>) -> RouteResponse<'_> {
        Box::pin(async move {
            let mut response = respond(&self, request).await;
            let headers = response.headers_mut();
            headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
            headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
            response
        })
    }
}

async fn respond(console: &Console, mut request: RouteRequest<'_>) -> Response<ResponseBody> {
    if request.head.method != Method::POST {
        let mut refusal = text(StatusCode::METHOD_NOT_ALLOWED, TEXT, "only POST is allowed\n");
        refusal.headers_mut().insert(header::ALLOW, HeaderValue::from_static("POST"));
        return refusal;
    }
    let of_certificate = request.caller.certified_user();
    if request.certified_user != of_certificate
        && member_origin(&console.endpoints, &request.head)
            .await
            .is_some_and(|it| it.starts_with("https://"))
    {
        request.certified_user = of_certificate;
    }
    if request.head.uri.path().strip_prefix(PREFIX) == Some("login") {
        return console.login.clone().log_in(request).await;
    }
    let RouteRequest { head, body, caller, certified_user, .. } = request;
    let call = match console.endpoints.port.read_body(body, BODY_BYTES_MAX).await {
        Ok(body) => ConsoleCall {
            console,
            head,
            body,
            connection: caller.connection.clone(),
            certified_user,
        },
        Err((status, why)) => return text(status, TEXT, why),
    };
    match call.answer().await {
        Ok(json) => text(
            StatusCode::OK,
            JSON,
            console.endpoints.port.replies.count(json.to_string().into()),
        ),
        Err(status) => json_error(&status),
    }
}

impl ConsoleCall<'_> {
    async fn answer(&self) -> Result<Value, Status> {
        let Console { endpoints, login, history, .. } = self.console;
        if let Some(path) = self.head.uri.path().strip_prefix(KEYSPACES_PREFIX) {
            return self.audit_keyspace_call(path).await;
        }
        let name = self.head.uri.path().strip_prefix(PREFIX).unwrap_or_default();
        if let Some((view, call)) = name.split_once('/') {
            let answer = tokio::time::timeout(DATA_WITHIN, self.read_data(view, call));
            let late = |_| Status::unavailable("the data's shard has not answered in time");
            return answer.await.map_err(late)?;
        }
        let has_keys = name == "samples";
        if has_keys {
            self.refuse_other_origins(true).await?;
        }
        let as_user = self.user(has_keys).await?.map(|user| endpoints.node.on_behalf_of(user));
        let node = as_user.as_ref().unwrap_or(&endpoints.node);
        let failed = |error| login.status_of(node.user(), error);
        let open_to = if has_keys { OpenTo::Root } else { OpenTo::Users };
        let admitted = open_to.check(node).await;
        if matches!(admitted, Err(Error::Store(_))) {
            self.log_denial(node.user());
        }
        admitted.map_err(failed)?;
        match name {
            "report" => {
                let ReportRequest { events_after } = parse(&self.body).map_err(status)?;
                report::of(self.console, node, events_after).await.map_err(failed)
            }
            "history" => {
                let HistoryRequest { seconds } = parse(&self.body).map_err(status)?;
                Ok(lock(history).to_json(Duration::from_secs(seconds), Instant::now()))
            }
            "samples" => {
                if node.user().is_none() {
                    self.refuse_rebinding().await?;
                }
                Ok(samples::to_json(false))
            }
            _ => Err(status(Refusal::UnknownCall)),
        }
    }

    async fn audit_keyspace_call(&self, path: &str) -> Result<Value, Status> {
        self.refuse_other_origins(false).await?;
        let user = self.user(true).await?;
        let answer = self.call_keyspace(path, user.as_ref()).await;
        if self.console.login.is_audited() {
            let origin = &ClientOrigin::new(self.connection.address, self.credential());
            let (user, subject) = (user.as_ref().map_or("", |it| &it.user), &part(path));
            let change = Change { method: "KeyspaceCall", user, origin, subject };
            match &answer {
                Ok(_) => change.log_executed(Outcome::default()),
                Err(why) => change.log_refused(&format!("{:?}", why.code()), &why.message()),
            }
        }
        answer
    }

    async fn call_keyspace(&self, path: &str, user: Option<&Principal>) -> Result<Value, Status> {
        let Console { endpoints, login, .. } = self.console;
        let admitted = login.clone().admit_change(&self.head.headers, self.certified_user.clone());
        admitted.await.inspect_err(|why| {
            if why.code() != Code::Unavailable {
                self.log_denial(user);
            }
        })?;
        if user.is_none() {
            self.refuse_rebinding().await?;
        }
        let (keyspace, name) = path.split_once('/').unwrap_or((path, ""));
        let call = KeyspaceCall { keyspace, name, body: &self.body, node: &endpoints.node };
        let answer = endpoints.keyspaces.iter().find_map(|it| it.answer(&call));
        let unknown = || Status::not_found("this node has no calls for such a keyspace");
        answer.ok_or_else(unknown)?.await.map_err(|error| match error {
            CommandError::Node(error) => login.status_of(user, error),
            CommandError::Missing(why) => Status::not_found(why),
            CommandError::Denied(why) => Status::permission_denied(why),
            CommandError::Refused(why) => Status::failed_precondition(why),
            CommandError::Invalid(_) | CommandError::Malformed(_) => {
                Status::invalid_argument(error.to_string())
            }
        })
    }

    async fn read_data(&self, name: &str, call: &str) -> Result<Value, Status> {
        let Console { endpoints, login, views, .. } = self.console;
        let view = views.iter().find(|view| view.name() == name);
        let is_open = view.is_some_and(|it| it.is_open_to_other_origins(call));
        if !is_open {
            let allows_members = view.is_some_and(|it| it.is_open_to_members(call));
            self.refuse_other_origins(allows_members).await?;
        }
        let user = self.user(true).await?;
        let view = view.ok_or_else(|| status(Refusal::UnknownCall))?;
        if user.is_none() && !is_open && !view.is_built_in() {
            self.refuse_rebinding().await?;
        }
        let (call, body) = (call.to_owned(), self.body.clone());
        let certificate =
            self.certified_user.clone().filter(|_| login.token_label(&self.head.headers).is_none());
        let (caller, credential) = (self.connection.address, self.credential());
        let request = ViewRequest { call, body, user, certificate, caller, credential };
        tokio::select! {
            answer = view.answer(request) => answer.map_err(status),
            () = endpoints.leaderless(), if view.needs_leader() => Err(login.status_of(None, Error::NoLeader)),
        }
    }

    /// The JSON gateway is open to all pages by default, as etcd's is. The data of the other APIs must not be.
    async fn refuse_other_origins(&self, allows_members: bool) -> Result<(), Status> {
        let endpoints = &self.console.endpoints;
        if !pages::is_from_unlisted_origin(&endpoints.port.config, &self.head)
            || (allows_members && member_origin(endpoints, &self.head).await.is_some())
        {
            return Ok(());
        }
        let why = "a page of another origin has sent this request; --cors names those that may";
        Err(Status::permission_denied(why))
    }

    /// With DNS rebinding, the page of another site has the origin of this node. It has no login, and calls the node by its
    /// own name.
    async fn refuse_rebinding(&self) -> Result<(), Status> {
        let endpoints = &self.console.endpoints;
        let Some(host) = pages::rebindable_host(&endpoints.port.config, &self.head) else {
            return Ok(());
        };
        let is_host =
            |url: &str| pages::plain_host(url).is_some_and(|it| it.eq_ignore_ascii_case(host));
        if client_urls(endpoints).await.iter().any(|url| is_host(url)) {
            return Ok(());
        }
        Err(Status::permission_denied(format!(
            "the node does not know the name {host}; open the console by an address or a client URL, or add \
             the name to --host-whitelist"
        )))
    }

    /// The check of a token waits for the leader, if the node has one. It begins again when that leader turns out to be gone.
    async fn user(&self, reads_data: bool) -> Result<Option<Principal>, Status> {
        let Console { endpoints, login, .. } = self.console;
        let identify =
            || login.clone().identify(&self.head.headers, self.certified_user.clone(), reads_data);
        let user = tokio::select! {
            biased;
            user = identify() => user,
            () = endpoints.leaderless() => identify().await,
        };
        match &user {
            Ok(Some(principal)) => {
                let label = self.credential();
                let id = label.id.as_deref().unwrap_or_default().as_bytes();
                self.connection.note_login("console", &principal.user, id, &|| label.clone());
            }
            Err(status) if status.code() == Code::Unauthenticated => self.log_denial(None),
            _ => {}
        }
        user
    }

    fn credential(&self) -> CredentialLabel {
        let certificate =
            || self.certified_user.as_ref().map(|_| self.connection.certificate.clone());
        self.console.login.token_label(&self.head.headers).or_else(certificate).unwrap_or_default()
    }

    fn log_denial(&self, user: Option<&Principal>) {
        let path = self.head.uri.path();
        let name = path.strip_prefix(PREFIX).unwrap_or(path);
        let origin = ClientOrigin::new(self.connection.address, self.credential());
        log_denial("admin", user.map_or("", |it| &it.user), &origin, "console", name);
    }
}

/// The origin of the page that has sent a request, if a member has served that page.
async fn member_origin<'a>(endpoints: &Endpoints, head: &'a Parts) -> Option<&'a str> {
    let origin = head.headers.get(header::ORIGIN)?.to_str().ok()?;
    client_urls(endpoints)
        .await
        .iter()
        .any(|url| url.eq_ignore_ascii_case(origin))
        .then_some(origin)
}

/// The client URLs of all members, as this node knows them.
async fn client_urls(endpoints: &Endpoints) -> Vec<String> {
    let members = endpoints.node.members(false).await.map(|it| it.members).unwrap_or_default();
    let urls = members.iter().flat_map(|member| &member.info.client_urls);
    urls.map(|url| url.trim_end_matches('/').to_owned()).collect()
}

fn status(refusal: Refusal) -> Status {
    let text = refusal.to_string();
    match refusal {
        Refusal::Invalid(_) => Status::invalid_argument(text),
        Refusal::UnknownCall => Status::not_found(text),
        Refusal::Denied(_) => Status::permission_denied(text),
        Refusal::Unavailable(_) => Status::unavailable(text),
        Refusal::Status(status) => status,
    }
}
