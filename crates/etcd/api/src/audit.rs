//! Describes etcd's requests for the audit log ([`quorate_admin::audit`]).
//!
//! Values and passwords are never logged. Nor are renewals of leases: there are thousands of them, and they only change a
//! deadline.
//!
//! A subject has several parts, such as `put a, delete b..c`. A transaction's failure block follows `else`. A nested
//! transaction with conditions is in parentheses. A key or name that could be read as several parts is in quotes.

use bytes::Bytes;
use prost::Message;
use quorate_admin::audit::{Change, Outcome, member, part};
use quorate_frontend::origin::ClientOrigin;

use crate::error::Error;
use crate::face::EtcdService;
use crate::grpc::{PREFIX_BYTES, Payload};
use crate::metadata::Metadata;
use crate::method::Method;
use crate::proto::etcdserverpb::{self as wire, request_op::Request};
use crate::proto::{v3electionpb, v3lockpb};

/// What a request is about; none if it changes nothing.
pub(crate) fn subject(method: Method, message: &Bytes) -> Option<String> {
    method.is_change().then(|| described(method, message.clone()).unwrap_or_default())
}

/// Logs a request that was executed or refused.
pub(crate) async fn log(
    face: &EtcdService,
    method: Method,
    (metadata, request): (&Metadata, &Bytes),
    subject: String,
    answer: Result<(Outcome, ClientOrigin), &Error>,
) {
    let user = face.node.user().map_or("", |principal| &principal.user);
    match answer {
        Ok((outcome, origin)) => {
            Change { method: method.name(), user, origin: &origin, subject: &subject }
                .log_executed(outcome)
        }
        Err(refusal) => {
            let shown = face.without_unknown_user(method, request, subject.clone()).await;
            // The errors of the operators' commands may quote the name.
            let text = match method {
                Method::Admin(_) if shown != subject => "the request names an unknown user".into(),
                _ => refusal.to_string(),
            };
            let origin = &metadata.origin_of(method, request, None);
            Change { method: method.name(), user, origin, subject: &shown }
                .log_refused(&format!("{:?}", refusal.code()), &text);
        }
    }
}

/// What only the answer tells: whether the conditions of a transaction held, and the id of a new lease.
pub(crate) fn outcome(method: Method, answer: &Payload) -> Outcome {
    let mut outcome = Outcome::default();
    let Payload::Whole { data, .. } = answer else { return outcome };
    let message = data.slice(PREFIX_BYTES.min(data.len())..);
    match method {
        Method::Txn => outcome.succeeded = TxnOutcome::decode(message).ok().map(|it| it.succeeded),
        Method::LeaseGrant => {
            outcome.lease = wire::LeaseGrantResponse::decode(message).ok().map(|it| it.id);
        }
        _ => {}
    }
    outcome
}

/// A [`wire::TxnResponse`] without the answers of its operations, which may be many.
#[derive(Message)]
struct TxnOutcome {
    #[prost(bool, tag = "2")]
    succeeded: bool,
}

/// A message that doesn't parse has no subject: it is refused anyway.
pub(crate) fn described(method: Method, message: Bytes) -> Option<String> {
    Some(match method {
        Method::Put => keys(&wire::PutRequest::decode(message).ok()?.key, &[]),
        Method::DeleteRange => {
            let delete = wire::DeleteRangeRequest::decode(message).ok()?;
            keys(&delete.key, &delete.range_end)
        }
        Method::Txn => txn(&wire::TxnRequest::decode(message).ok()?),
        Method::Compact => wire::CompactionRequest::decode(message).ok()?.revision.to_string(),
        Method::LeaseGrant => wire::LeaseGrantRequest::decode(message).ok()?.id.to_string(),
        Method::LeaseRevoke => wire::LeaseRevokeRequest::decode(message).ok()?.id.to_string(),
        Method::Authenticate => part(&wire::AuthenticateRequest::decode(message).ok()?.name),
        Method::UserAdd => part(&wire::AuthUserAddRequest::decode(message).ok()?.name),
        Method::UserDelete => part(&wire::AuthUserDeleteRequest::decode(message).ok()?.name),
        Method::UserChangePassword => {
            part(&wire::AuthUserChangePasswordRequest::decode(message).ok()?.name)
        }
        Method::UserGrantRole => {
            let grant = wire::AuthUserGrantRoleRequest::decode(message).ok()?;
            format!("{} {}", part(&grant.user), part(&grant.role))
        }
        Method::UserRevokeRole => {
            let revoke = wire::AuthUserRevokeRoleRequest::decode(message).ok()?;
            format!("{} {}", part(&revoke.name), part(&revoke.role))
        }
        Method::RoleAdd => part(&wire::AuthRoleAddRequest::decode(message).ok()?.name),
        Method::RoleDelete => part(&wire::AuthRoleDeleteRequest::decode(message).ok()?.role),
        Method::RoleGrantPermission => {
            let grant = wire::AuthRoleGrantPermissionRequest::decode(message).ok()?;
            let permission = grant.perm.unwrap_or_default();
            let kind = permission.perm_type().as_str_name();
            let keys = keys(&permission.key, &permission.range_end);
            format!("{} {kind} {keys}", part(&grant.name))
        }
        Method::RoleRevokePermission => {
            let revoke = wire::AuthRoleRevokePermissionRequest::decode(message).ok()?;
            format!("{} {}", part(&revoke.role), keys(&revoke.key, &revoke.range_end))
        }
        Method::MemberAdd => {
            let urls = wire::MemberAddRequest::decode(message).ok()?.peer_ur_ls;
            urls.iter().map(part).collect::<Vec<_>>().join(" ")
        }
        Method::MemberRemove => member(wire::MemberRemoveRequest::decode(message).ok()?.id),
        Method::MemberUpdate => member(wire::MemberUpdateRequest::decode(message).ok()?.id),
        Method::MemberPromote => member(wire::MemberPromoteRequest::decode(message).ok()?.id),
        Method::MoveLeader => member(wire::MoveLeaderRequest::decode(message).ok()?.target_id),
        Method::Admin(command) => quorate_admin_service::command::subject(command, message)?,
        _ => of_lock(method, message)?,
    })
}

/// The lock or the election that a request is about, or the key that holds it.
fn of_lock(method: Method, message: Bytes) -> Option<String> {
    Some(part(match method {
        Method::Lock => v3lockpb::LockRequest::decode(message).ok()?.name,
        Method::Unlock => v3lockpb::UnlockRequest::decode(message).ok()?.key,
        Method::Campaign => v3electionpb::CampaignRequest::decode(message).ok()?.name,
        Method::Proclaim => v3electionpb::ProclaimRequest::decode(message).ok()?.leader?.key,
        Method::Resign => v3electionpb::ResignRequest::decode(message).ok()?.leader?.key,
        _ => return None,
    }))
}

/// What a transaction may write, in either block.
fn txn(txn: &wire::TxnRequest) -> String {
    match (block(&txn.success), block(&txn.failure)) {
        (success, failure) if failure.is_empty() => success,
        (success, failure) if success.is_empty() => format!("else {failure}"),
        (success, failure) => format!("{success}, else {failure}"),
    }
}

fn block(operations: &[wire::RequestOp]) -> String {
    let written = operations.iter().filter_map(|operation| match operation.request.as_ref()? {
        Request::RequestPut(put) => Some(format!("put {}", keys(&put.key, &[]))),
        Request::RequestDeleteRange(delete) => {
            Some(format!("delete {}", keys(&delete.key, &delete.range_end)))
        }
        Request::RequestTxn(nested) => {
            let written = Some(txn(nested)).filter(|written| !written.is_empty())?;
            let is_plain = nested.compare.is_empty() && nested.failure.is_empty();
            Some(if is_plain { written } else { format!("({written})") })
        }
        Request::RequestRange(_) => None,
    });
    written.collect::<Vec<_>>().join(", ")
}

/// A key, or a range of them.
pub(crate) fn keys(key: &[u8], range_end: &[u8]) -> String {
    match range_end {
        [] => part(key),
        [0] => format!("{}..", part(key)),
        end => format!("{}..{}", part(key), part(end)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn subject_of(method: Method, message: &impl Message) -> Option<String> {
        subject(method, &message.encode_to_vec().into())
    }

    #[test]
    fn a_change_is_described_by_its_keys_and_never_by_its_values() {
        let put =
            wire::PutRequest { key: "k".into(), value: "secret".into(), ..Default::default() };
        assert_eq!(subject_of(Method::Put, &put).as_deref(), Some("k"));
        let delete = wire::DeleteRangeRequest {
            key: "a\0".into(),
            range_end: vec![0].into(),
            ..Default::default()
        };
        assert_eq!(subject_of(Method::DeleteRange, &delete).as_deref(), Some("\"a\\0\".."));
        let inner = wire::TxnRequest {
            success: vec![wire::RequestOp { request: Some(Request::RequestPut(put.clone())) }],
            ..Default::default()
        };
        let outer = wire::TxnRequest {
            failure: vec![wire::RequestOp { request: Some(Request::RequestTxn(inner)) }],
            ..Default::default()
        };
        assert_eq!(subject_of(Method::Txn, &outer).as_deref(), Some("else put k"));
        let nested = wire::RequestOp { request: Some(Request::RequestTxn(outer.clone())) };
        let both = wire::TxnRequest { success: vec![nested], ..outer };
        assert_eq!(subject_of(Method::Txn, &both).as_deref(), Some("(else put k), else put k"));
        let user = wire::AuthUserAddRequest {
            name: "u".into(),
            password: "secret".into(),
            ..Default::default()
        };
        assert_eq!(subject_of(Method::UserAdd, &user).as_deref(), Some("u"));
        assert_eq!(subject_of(Method::Range, &wire::RangeRequest::default()), None);
    }

    #[test]
    fn locks_have_a_subject() {
        let lock = v3lockpb::LockRequest { name: "a, b".into(), lease: 1 };
        assert_eq!(subject_of(Method::Lock, &lock).as_deref(), Some(r#""a, b""#));
    }

    #[test]
    fn each_part_of_a_line_can_be_told_from_the_others() {
        let put = |key: &[u8]| {
            let put = wire::PutRequest { key: key.to_vec().into(), ..Default::default() };
            wire::RequestOp { request: Some(Request::RequestPut(put)) }
        };
        let txn = |puts: &[&[u8]]| {
            let success = puts.iter().map(|key| put(key)).collect();
            let txn = wire::TxnRequest { success, ..Default::default() };
            subject_of(Method::Txn, &txn).expect("it changes something")
        };
        assert_eq!(txn(&[b"a/1", b"b"]), "put a/1, put b");
        assert_eq!(txn(&[b"a, delete b"]), r#"put "a, delete b""#);
        assert_ne!(keys(b"a", b"b"), keys(b"a..b", &[]));
        let grant = |user: &str, role: &str| {
            let (user, role) = (user.into(), role.into());
            subject_of(Method::UserGrantRole, &wire::AuthUserGrantRoleRequest { user, role })
        };
        assert_ne!(grant("a b", "c"), grant("a", "b c"));
    }
}
