//! The audit log: one line for each request that changes data, if it is enabled.
//!
//! A line has the target `audit` and the fields `method`, `user`, `subject` (the keys, or another object), `code` and, if it
//! was refused, `refusal`. A transaction also has `succeeded`. A lease grant has the new id in `lease`. Values and passwords
//! are never logged. Nor are renewals of leases: there are thousands of them, and they only change a deadline.
//!
//! A subject has several parts, such as `put a, delete b..c`. A transaction's failure block follows `else`. A nested
//! transaction with conditions is in parentheses. A key or name that could be read as several parts is in quotes.

use std::fmt::Write;

use bytes::Bytes;
use prost::Message;

use crate::error::Error;
use crate::face::Face;
use crate::grpc::{PREFIX_BYTES, Payload};
use crate::method::Method;
use crate::proto::etcdserverpb::{self as wire, request_op::Request};
use crate::proto::shards::{self, configure_request::Change};
use crate::proto::{v3electionpb, v3lockpb};

/// What a request is about; none if it changes nothing.
pub(crate) fn subject(method: Method, message: &Bytes) -> Option<String> {
    method.is_change().then(|| described(method, message.clone()).unwrap_or_default())
}

/// Tells of a request that was carried out, or refused.
pub(crate) fn tell(face: &Face, method: Method, subject: &str, answer: Result<&Payload, &Error>) {
    let user = face.node.user().map_or("", |principal| &principal.user);
    let (succeeded, lease) = answer.map_or((None, None), |answer| outcome(method, answer));
    let method = method.name();
    match answer {
        Ok(_) => {
            tracing::info!(target: "audit", method, user, subject, code = "Ok", succeeded, lease);
        }
        Err(refusal) => {
            let code = format!("{:?}", refusal.code());
            tracing::info!(target: "audit", method, user, subject, code, %refusal);
        }
    }
}

/// What only the answer tells: whether the conditions of a transaction held, and the id of a new lease.
fn outcome(method: Method, answer: &Payload) -> (Option<bool>, Option<i64>) {
    let Payload::Whole { data, .. } = answer else { return (None, None) };
    let message = data.slice(PREFIX_BYTES.min(data.len())..);
    match method {
        Method::Txn => (TxnOutcome::decode(message).ok().map(|txn| txn.succeeded), None),
        Method::LeaseGrant => {
            (None, wire::LeaseGrantResponse::decode(message).ok().map(|it| it.id))
        }
        _ => (None, None),
    }
}

/// A [`wire::TxnResponse`] without the answers of its operations, which may be many.
#[derive(Message)]
struct TxnOutcome {
    #[prost(bool, tag = "2")]
    succeeded: bool,
}

/// A message that doesn't parse has no subject: it is refused anyway.
fn described(method: Method, message: Bytes) -> Option<String> {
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
        _ => return of_lock(method, message.clone()).or_else(|| of_shards(method, message)),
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

fn of_shards(method: Method, message: Bytes) -> Option<String> {
    Some(match method {
        Method::KeyspaceCreate => {
            let create = shards::CreateRequest::decode(message).ok()?;
            format!("{} shards, {} replicas", create.shards, create.replicas)
        }
        Method::ShardSplit => {
            let split = shards::SplitRequest::decode(message).ok()?;
            format!("shard {} at {}", split.id, split.at)
        }
        Method::RangeSplit => {
            let split = shards::SplitRangeRequest::decode(message).ok()?;
            format!("shard {} before {}", split.id, part(&split.key))
        }
        Method::ReplicaMove => {
            let moved = shards::MoveRequest::decode(message).ok()?;
            format!("shard {} from {} to {}", moved.id, member(moved.from), member(moved.to))
        }
        Method::PlacementChange => match shards::ConfigureRequest::decode(message).ok()?.change? {
            Change::Replicas(count) => format!("replicas {count}"),
            Change::IsBalancing(is_on) => format!("balancing {is_on}"),
            Change::SplitBytes(bytes) => format!("split bytes {bytes}"),
            Change::Drain(id) => format!("drain {}", member(id)),
            Change::Undrain(id) => format!("undrain {}", member(id)),
            Change::Unpin(shard) => format!("unpin shard {shard}"),
        },
        _ => return None,
    })
}

fn member(id: u64) -> String {
    format!("{id:x}")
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
fn keys(key: &[u8], range_end: &[u8]) -> String {
    match range_end {
        [] => part(key),
        [0] => format!("{}..", part(key)),
        end => format!("{}..{}", part(key), part(end)),
    }
}

/// A key or a name as one part of a line. What could be read as anything else is put in quotes, and escaped.
fn part(bytes: impl AsRef<[u8]>) -> String {
    let bytes = bytes.as_ref();
    let is_plain = |c: char| c.is_alphanumeric() || "-_/:@".contains(c);
    if let Ok(text) = std::str::from_utf8(bytes)
        && !text.is_empty()
        && text.chars().all(is_plain)
    {
        return text.into();
    }
    let mut quoted = String::from('"');
    for chunk in bytes.utf8_chunks() {
        quoted.extend(chunk.valid().escape_debug());
        for byte in chunk.invalid() {
            write!(quoted, "\\x{byte:02x}").expect("a string takes all");
        }
    }
    quoted + "\""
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
    fn locks_and_changes_of_shards_have_a_subject() {
        let lock = v3lockpb::LockRequest { name: "a, b".into(), lease: 1 };
        assert_eq!(subject_of(Method::Lock, &lock).as_deref(), Some(r#""a, b""#));
        let split = shards::SplitRangeRequest { id: 7, key: "k\n".into() };
        let said = subject_of(Method::RangeSplit, &split);
        assert_eq!(said.as_deref(), Some(r#"shard 7 before "k\n""#));
        let drain = shards::ConfigureRequest { change: Some(Change::Drain(0xab)) };
        assert_eq!(subject_of(Method::PlacementChange, &drain).as_deref(), Some("drain ab"));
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
        for (key, shown) in [
            (&b"it's \"a\""[..], r#""it\'s \"a\"""#),
            (b"$(touch x)", r#""$(touch x)""#),
            (b"a\nput b", r#""a\nput b""#),
            (b"\x1b[2J\xff", r#""\u{1b}[2J\xff""#),
            (b"../a", r#""../a""#),
            (b"", r#""""#),
            ("clé".as_bytes(), "clé"),
        ] {
            assert_eq!(keys(key, &[]), shown);
        }
        assert_ne!(keys(b"a", b"b"), keys(b"a..b", &[]));
        let grant = |user: &str, role: &str| {
            let (user, role) = (user.into(), role.into());
            subject_of(Method::UserGrantRole, &wire::AuthUserGrantRoleRequest { user, role })
        };
        assert_ne!(grant("a b", "c"), grant("a", "b c"));
    }
}
