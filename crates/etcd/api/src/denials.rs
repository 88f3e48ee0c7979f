//! Describes denied calls for [`log_denial`].

use bytes::Bytes;
use prost::Message;
use quorate_duties::BoxFuture;
use quorate_frontend::denials::log_denial;
use quorate_frontend::origin::ClientOrigin;
use quorate_kv::error::Error as StoreError;
use quorate_kv::request::RangeEnd;
use quorate_kv::store::AuthTable;
use quorate_kv::watch::Watch;
use tonic::Code;

use crate::audit::{described, keys};
use crate::error::Error;
use crate::face::EtcdService;
use crate::metadata::Metadata;
use crate::method::Method;
use crate::origin::named_user;
use crate::proto::etcdserverpb::{self as wire, request_op::Request};
use crate::proto::v3electionpb::LeaderRequest;

/// How many of a transaction's reads a line names.
const READS_MAX: usize = 16;

/// Logs a failed call, if it lacked a login or a permission. There is no `message` if the call failed before that was read.
#[cold]
pub(crate) fn log_call<'a>(
    face: &'a EtcdService,
    method: Method,
    metadata: &'a Metadata,
    message: Option<&'a Bytes>,
    error: &Error,
) -> BoxFuture<'a, ()> {
    let is_denial = is_denial(error);
    Box::pin(async move {
        if !is_denial {
            return;
        }
        let api =
            if matches!(method, Method::Admin(_) | Method::BackupSave) { "admin" } else { "etcd" };
        let resource = match message.and_then(|it| Some((it, resource(method, it.clone())?))) {
            Some((message, resource)) => face.without_unknown_user(method, message, resource).await,
            None => "cluster".into(),
        };
        let claimed = match message {
            Some(message) if method == Method::Authenticate => {
                named_user(method, message).unwrap_or_default()
            }
            _ => metadata.redis_login().user,
        };
        let user = match face.node.user() {
            Some(principal) => &principal.user,
            None => face.known_name(&claimed).await,
        };
        let origin =
            message.map_or_else(|| metadata.origin(), |it| metadata.origin_of(method, it, None));
        log_denial(api, user, &origin, method.name(), &resource);
    })
}

/// Logs a failed request within a stream, if it lacked a login or a permission.
#[cold]
pub(crate) fn log_request(face: &EtcdService, method: Method, resource: &str, error: &Error) {
    log_request_of(face, &face.origin(), method, resource, error);
}

/// The same for a call of the console.
pub(crate) fn log_request_of(
    face: &EtcdService,
    origin: &ClientOrigin,
    method: Method,
    resource: &str,
    error: &Error,
) {
    if is_denial(error) {
        log_denial(
            "etcd",
            face.node.user().map_or("", |it| &it.user),
            origin,
            method.name(),
            resource,
        );
    }
}

/// Logs a watch that these users do not permit. The refusal itself names neither user nor keys.
pub(crate) fn log_watch(watch: &Watch, users: &AuthTable, metadata: &Metadata) {
    if !users.may_read(watch.principal.as_ref(), &watch.range) {
        let end: &[u8] = match &watch.range.end {
            RangeEnd::Single => &[],
            RangeEnd::Before(end) => end,
            RangeEnd::Unbounded => &[0],
        };
        log_denial(
            "etcd",
            watch.principal.as_ref().map_or("", |it| &it.user),
            &metadata.origin(),
            "Watch",
            &keys(&watch.range.start, end),
        );
    }
}

fn is_denial(error: &Error) -> bool {
    match error {
        Error::Relayed(error) => is_denial(error),
        Error::AuthFailed | Error::Store(StoreError::UserEmpty | StoreError::AuthOldRevision) => {
            true
        }
        other => matches!(other.code(), Code::PermissionDenied | Code::Unauthenticated),
    }
}

/// The subject of the audit log, or what the request reads.
fn resource(method: Method, message: Bytes) -> Option<String> {
    Some(match method {
        Method::Range | Method::RangeStream => {
            let range = wire::RangeRequest::decode(message).ok()?;
            keys(&range.key, &range.range_end)
        }
        Method::Txn => {
            let mut parts = Vec::new();
            parts.extend(described(method, message.clone()).filter(|writes| !writes.is_empty()));
            add_reads(&wire::TxnRequest::decode(message).ok()?, &mut parts);
            parts.join(", ")
        }
        Method::LeaseTimeToLive => {
            wire::LeaseTimeToLiveRequest::decode(message).ok()?.id.to_string()
        }
        Method::UserGet => wire::AuthUserGetRequest::decode(message).ok()?.name,
        Method::RoleGet => wire::AuthRoleGetRequest::decode(message).ok()?.role,
        Method::Leader => keys(&LeaderRequest::decode(message).ok()?.name, &[]),
        _ => described(method, message)?,
    })
}

fn add_reads(txn: &wire::TxnRequest, parts: &mut Vec<String>) {
    for compare in txn.compare.iter().take(READS_MAX) {
        parts.push(format!("compare {}", keys(&compare.key, &compare.range_end)));
    }
    for operation in txn.success.iter().chain(&txn.failure) {
        match &operation.request {
            _ if parts.len() >= READS_MAX => return,
            Some(Request::RequestRange(range)) => {
                parts.push(format!("get {}", keys(&range.key, &range.range_end)))
            }
            Some(Request::RequestTxn(nested)) => add_reads(nested, parts),
            _ => {}
        }
    }
}
