//! etcd's part in the [console](quorate_admin::console): its logins, and the list of its keys.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use http::HeaderMap;
use quorate_admin::command::Command;
use quorate_admin::console::{self, Answering, DataView, PAGE_ITEMS, Refusal, ViewRequest};
use quorate_admin_service::console::ConsoleLogin;
use quorate_duties::BoxFuture;
use quorate_frontend::certificate_names::CertificateNames;
use quorate_frontend::origin::{ClientOrigin, CredentialLabel};
use quorate_http::{RouteRequest, RouteResponse};
use quorate_kv::auth::Principal;
use quorate_kv::error::Error as StoreError;
use quorate_kv::request::{KeyValue, RangeRequest, RangeResponse};
use quorate_kv::reserved::catalog::needed_to_read;
use quorate_root::error::Error as NodeError;
use serde::Deserialize;
use serde_json::{Value, json};
use tonic::Status;

use crate::face::EtcdService;
use crate::grpc::Payload;
use crate::metadata::Metadata;
use crate::method::Method;
use crate::{audit, catalog, convert, denials, gateway};

/// The fields are in base64, and mean what they mean in `/v3/kv/range`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct KeysRequest {
    key: String,
    range_end: String,
}

impl ConsoleLogin for EtcdService {
    /// Works as `/v3/auth/authenticate` does. A node without a leader gives a local login.
    fn log_in(self: Arc<Self>, request: RouteRequest<'_>) -> RouteResponse<'_> {
        let connection = Some(request.caller.connection.clone());
        let RouteRequest { head, body, certified_user, .. } = request;
        let metadata = Metadata {
            accepts_local_login: true,
            connection,
            is_console: true,
            ..Metadata::of(&head.headers, certified_user)
        };
        Box::pin(async move {
            let path = "/v3/auth/authenticate";
            gateway::respond(&self, &head.method, path, metadata, body).await.map(Payload::erase)
        })
    }

    fn identify(
        self: Arc<Self>,
        headers: &HeaderMap,
        certified_user: Option<Arc<CertificateNames>>,
        reads_data: bool,
    ) -> BoxFuture<'static, Result<Option<Principal>, Status>> {
        let metadata = Metadata::of(headers, certified_user);
        let method = if reads_data { Method::Range } else { Method::Status };
        Box::pin(
            async move { Ok(self.on_behalf_of(method, &metadata).await?.node.user().cloned()) },
        )
    }

    fn admit_change(
        self: Arc<Self>,
        headers: &HeaderMap,
        certified_user: Option<Arc<CertificateNames>>,
    ) -> BoxFuture<'static, Result<(), Status>> {
        let metadata = Metadata::of(headers, certified_user);
        let method = Method::Admin(Command::KeyspaceCreate);
        Box::pin(async move {
            let face = self.on_behalf_of(method, &metadata).await?;
            face.admit(method.open_to()).await?;
            face.admit_to_redis_data(method, &metadata, &Bytes::new()).await?;
            Ok(())
        })
    }

    fn is_audited(&self) -> bool {
        self.config.audit
    }

    fn token_label(&self, headers: &HeaderMap) -> Option<CredentialLabel> {
        Metadata::of(headers, None).token_label()
    }

    fn status_of(&self, user: Option<&Principal>, error: NodeError) -> Status {
        self.error_for(user, error).into()
    }
}

impl DataView for EtcdService {
    fn name(&self) -> &'static str {
        "etcd"
    }

    fn needs_leader(&self) -> bool {
        false
    }

    fn is_built_in(&self) -> bool {
        true
    }

    fn answer(&self, request: ViewRequest) -> Answering<'_> {
        Box::pin(async move {
            if request.call != "keys" {
                return Err(Refusal::UnknownCall);
            }
            let as_user = request.user.map(|user| self.asked_by(user));
            let origin = ClientOrigin::new(request.caller, request.credential);
            Ok(keys(as_user.as_deref().unwrap_or(self), &origin, console::parse(&request.body)?)
                .await?)
        })
    }
}

/// The keys of the registry's checks are no secret from a user that may read their range.
async fn read_keys(
    face: &EtcdService,
    request: RangeRequest,
) -> Result<(u64, RangeResponse), NodeError> {
    let answer = face.node.ask(request.clone(), request.serializable).await;
    match (answer, face.node.user()) {
        (Err(NodeError::Store(StoreError::PermissionDenied)), Some(user))
            if needed_to_read(&request.range).is_some() =>
        {
            catalog::read_without_probes(&face.node, user, request).await
        }
        (answer, _) => answer,
    }
}

/// A node without a leader reads its own copy, and says so.
async fn keys(
    face: &EtcdService,
    origin: &ClientOrigin,
    request: KeysRequest,
) -> Result<Value, Status> {
    let decode = |text: &str| {
        let bytes = BASE64.decode(text).map(Bytes::from);
        bytes.map_err(|_| Status::invalid_argument("a key is not in base64"))
    };
    let (start, end) = (decode(&request.key)?, decode(&request.range_end)?);
    let range = convert::key_range(start.clone(), end.clone());
    let (limit, keys_only, skips_count) = (PAGE_ITEMS, true, true);
    let request = RangeRequest { limit, keys_only, skips_count, ..RangeRequest::of(range) };
    let read = |serializable| read_keys(face, RangeRequest { serializable, ..request.clone() });
    let (is_stale, answer) = tokio::select! {
        biased;
        () = face.admin.leaderless() => (true, read(true).await),
        answer = read(false) => (false, answer),
    };
    let log = |error: &_| {
        denials::log_request_of(face, origin, Method::Range, &audit::keys(&start, &end), error)
    };
    let (_, page) = face.verdict(answer).inspect_err(log)?;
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
