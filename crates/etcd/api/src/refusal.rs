//! etcd's gRPC code and text for each refusal of a node. Stock clients decide by both whether to repeat a request, so both are
//! etcd's wherever etcd has the case. The texts stand here without `etcdserver: `, with which all of them begin.

use std::borrow::Cow;

use quorate_kv::error::Error as StoreError;
use quorate_kv::request::{KEY_BYTES_MAX, NAME_BYTES_MAX};
use quorate_root::error::Error as NodeError;
use tonic::Code;

/// The code for a refusal of the node.
pub(crate) fn node_code(error: &NodeError) -> Code {
    match error {
        NodeError::Store(error) => store_code(error),
        NodeError::MemberBadUrls => Code::InvalidArgument,
        NodeError::MemberNotFound => Code::NotFound,
        NodeError::NotLeader
        | NodeError::MemberExists
        | NodeError::PeerUrlExists
        | NodeError::MemberNotEnoughStarted
        | NodeError::MemberHasReplicas
        | NodeError::MemberNotLearner
        | NodeError::LearnerNotReady
        | NodeError::Fenced
        | NodeError::OnlyStale
        | NodeError::TooManyLearners => Code::FailedPrecondition,
        NodeError::Corrupt => Code::DataLoss,
        NodeError::TooManyRequests | NodeError::NoSpace => Code::ResourceExhausted,
        NodeError::NoLeader
        | NodeError::TimedOut
        | NodeError::Stopped
        | NodeError::ChangeUnderWay => Code::Unavailable,
        // Released programs know refused changes of shards by this code, and by the gateway's status for it.
        NodeError::Unsupported(_) | NodeError::Refused(_) => Code::Unimplemented,
    }
}

/// The text for a refusal of the node.
pub(crate) fn node_text(error: &NodeError) -> Cow<'static, str> {
    let text = match error {
        NodeError::Store(error) => return store_text(error),
        NodeError::TooManyRequests => "too many requests",
        NodeError::NoSpace => "mvcc: database space exceeded",
        NodeError::Corrupt => "corrupt cluster",
        NodeError::Fenced => quorate_root::error::FENCED,
        NodeError::OnlyStale => quorate_root::error::ONLY_STALE,
        NodeError::NoLeader => "no leader",
        NodeError::NotLeader => "not leader",
        NodeError::MemberNotFound => "member not found",
        NodeError::MemberExists => "member ID already exist",
        NodeError::PeerUrlExists => "Peer URLs already exists",
        NodeError::MemberBadUrls => "given member URLs are invalid",
        NodeError::MemberNotEnoughStarted => {
            "re-configuration failed due to not enough started members"
        }
        NodeError::MemberHasReplicas => {
            "the member has replicas of shards; run quorate shards drain first. A dead member needs no drain if each of its \
             shards has a majority of live replicas that are not catching up; for a shard without one, see quorate shards \
             recover. Until all members are upgraded, use quorate shards move"
        }
        NodeError::MemberNotLearner => "can only promote a learner member",
        NodeError::LearnerNotReady => {
            "can only promote a learner member which is in sync with leader"
        }
        NodeError::TooManyLearners => "too many learner members in cluster",
        NodeError::ChangeUnderWay => "another change of membership is under way",
        NodeError::TimedOut => "request timed out",
        NodeError::Stopped => "server stopped",
        NodeError::Refused(what) => return format!("refused: {what}").into(),
        NodeError::Unsupported(what) => return format!("not supported: {what}").into(),
    };
    text.into()
}

/// The code for a refusal of the store.
pub(crate) fn store_code(error: &StoreError) -> Code {
    match error {
        StoreError::EmptyKey
        | StoreError::KeyTooLong
        | StoreError::NameTooLong
        | StoreError::KeyNotFound
        | StoreError::ValueProvided
        | StoreError::LeaseProvided
        | StoreError::TooManyOperations
        | StoreError::DuplicateKey
        | StoreError::UserEmpty
        | StoreError::RoleEmpty
        | StoreError::PermissionNotGiven
        | StoreError::InvalidAuthMgmt
        | StoreError::AuthOldRevision => Code::InvalidArgument,
        StoreError::PermissionDenied => Code::PermissionDenied,
        StoreError::InvalidAuthToken => Code::Unauthenticated,
        StoreError::LeaseNotFound => Code::NotFound,
        StoreError::LeaseExists
        | StoreError::RootUserNotExist
        | StoreError::RootRoleNotExist
        | StoreError::UserExists
        | StoreError::UserNotFound
        | StoreError::RoleExists
        | StoreError::RoleNotFound
        | StoreError::RoleNotGranted
        | StoreError::PermissionNotGranted
        | StoreError::AuthNotEnabled => Code::FailedPrecondition,
        StoreError::Compacted
        | StoreError::FutureRevision
        | StoreError::NoRevisionLeft
        | StoreError::LeaseTtlTooLarge => Code::OutOfRange,
        StoreError::AnswerTooLarge | StoreError::Conflict => Code::ResourceExhausted,
        StoreError::AnswerUnreadable => node_code(&NodeError::TimedOut),
        // The code that etcd gives to a corrupt cluster. Any other trouble may pass, and other nodes may not have it.
        StoreError::Storage(error) if error.is_damage() => Code::DataLoss,
        StoreError::Storage(_) | StoreError::DirectoryChanged => Code::Unavailable,
        StoreError::Unsupported(_) => Code::Unimplemented,
    }
}

/// The text for a refusal of the store.
pub(crate) fn store_text(error: &StoreError) -> Cow<'static, str> {
    let text = match error {
        StoreError::EmptyKey => "key is not provided",
        StoreError::KeyTooLong => {
            return format!("key is too long: at most {KEY_BYTES_MAX} bytes").into();
        }
        StoreError::NameTooLong => {
            return format!("name is too long: at most {NAME_BYTES_MAX} bytes").into();
        }
        StoreError::KeyNotFound => "key not found",
        StoreError::ValueProvided => "value is provided",
        StoreError::LeaseProvided => "lease is provided",
        StoreError::LeaseNotFound => "requested lease not found",
        StoreError::LeaseExists => "lease already exists",
        StoreError::LeaseTtlTooLarge => "too large lease TTL",
        StoreError::TooManyOperations => "too many operations in txn request",
        StoreError::DuplicateKey => "duplicate key given in txn request",
        StoreError::Compacted => "mvcc: required revision has been compacted",
        StoreError::FutureRevision => "mvcc: required revision is a future revision",
        StoreError::NoRevisionLeft => {
            "mvcc: no revision is left; restore a backup, and raise its revision by less"
        }
        StoreError::AnswerTooLarge => {
            "the transaction reads too much to be answered; what it writes is written"
        }
        StoreError::AnswerUnreadable => return node_text(&NodeError::TimedOut),
        StoreError::Storage(error) => {
            return format!("this replica's data cannot be used: {error}").into();
        }
        StoreError::RootUserNotExist => "root user does not exist",
        StoreError::RootRoleNotExist => "root user does not have root role",
        StoreError::UserExists => "user name already exists",
        StoreError::UserEmpty => "user name is empty",
        StoreError::UserNotFound => "user name not found",
        StoreError::RoleExists => "role name already exists",
        StoreError::RoleEmpty => "role name is empty",
        StoreError::RoleNotFound => "role name not found",
        StoreError::PermissionNotGiven => "permission not given",
        StoreError::PermissionDenied => "permission denied",
        StoreError::RoleNotGranted => "role is not granted to the user",
        StoreError::PermissionNotGranted => "permission is not granted to the role",
        StoreError::AuthNotEnabled => "authentication is not enabled",
        StoreError::InvalidAuthToken => "invalid auth token",
        StoreError::InvalidAuthMgmt => "invalid auth management",
        StoreError::AuthOldRevision => "revision of auth store is old",
        // Clients know from this text that nothing has happened.
        StoreError::Conflict => return node_text(&NodeError::TooManyRequests),
        StoreError::DirectoryChanged => "the directory of shards has changed; try again",
        StoreError::Unsupported(what) => return format!("not supported: {what}").into(),
    };
    text.into()
}
