//! Why a request is refused, with the gRPC code that etcd gives for it.

use std::io;

use quorate_access::password::{PASSWORD_BYTES_MAX, PasswordError};
use quorate_admin::command::CommandError;
use quorate_frontend::memory::MemoryRefusal;
use quorate_http::status::with_limit;
use quorate_kv::error::Error as StoreError;
use quorate_root::error::Error as NodeError;
use tonic::{Code, Status};

use crate::refusal::{node_code, node_text, store_code, store_text};

/// A refusal by the face, or by the node behind it.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The store refused.
    #[error("etcdserver: {}", store_text(.0))]
    Store(#[from] StoreError),
    /// The node refused, for another reason than its store.
    #[error("etcdserver: {}", node_text(.0))]
    Node(NodeError),
    /// The request has met the named limit. Clients know from this exact text that nothing has happened, so the limit travels
    /// beside the text.
    #[error("etcdserver: too many requests")]
    Limit(String),
    /// A write that is longer than the node takes.
    #[error("etcdserver: request is too large")]
    RequestTooLarge,
    /// A backup cannot be taken, or finished.
    #[error("no backup: {0}")]
    Backup(String),
    /// A Redis password guards the data that the call could give away or destroy.
    #[error("{0}")]
    RedisGuard(String),
    /// A change of users is incomplete, because the passwords of a Redis user could not be ended.
    #[error("etcdserver: the change may not hold for Redis clients yet; repeat it: {0}")]
    RedisPasswords(String),
    /// An administration command was refused.
    #[error("{1}")]
    Command(Code, String),
    /// A compaction was accepted, and is not made yet. Success would promise that earlier revisions are gone.
    #[error(
        "the compaction waits for a change feed, and is made when that has caught up or is deleted; see `quorate feed list`"
    )]
    CompactionDeferred,
    /// A sort order or target outside the closed set.
    #[error("etcdserver: invalid sort option")]
    InvalidSortOption,
    /// There is no such user, or the password is wrong. The client is not told which.
    #[error("etcdserver: authentication failed, invalid user ID or password")]
    AuthFailed,
    /// Leadership is to go to a node that is not a member.
    #[error("etcdserver: bad leader transferee")]
    BadLeaderTransferee,
    /// A password of which bcrypt would leave a part out.
    #[error(
        "etcdserver: a password has at most {} bytes; choose a shorter one",
        PASSWORD_BYTES_MAX
    )]
    PasswordTooLong,
    /// A password could not be hashed, or a key not be made.
    #[error("etcdserver: cannot hash: {0}; look at bcrypt's cost and at the system's randomness")]
    Password(String),
    /// The node has a key to check tokens with, and none to sign them.
    #[error("etcdserver: this node has no private key to sign a token with; ask another one")]
    CannotSign,
    /// The node refused a request that the Lock or Election service has sent for a client.
    #[error(transparent)]
    Relayed(Box<Error>),
    /// The key that was to hold a lock, or to lead, is gone: its lease has ended, or a client has deleted it.
    #[error("mutex: session is expired")]
    SessionExpired,
    /// Only the leader of an election may do this, and another client asked for it.
    #[error("election: not leader")]
    ElectionNotLeader,
    /// There is no leader.
    #[error("election: no leader")]
    ElectionNoLeader,
    /// A request by a leader that doesn't say which.
    #[error("\"leader\" field must be provided")]
    MissingLeaderKey,
    /// Leadership was to go to a member that has not taken it.
    #[error("etcdserver: request timed out, leader transfer took too long")]
    LeaderTransferTimedOut,
    /// A downgrade to what this version's data cannot be read by.
    #[error("etcdserver: invalid downgrade target version")]
    BadDowngradeTarget,
    /// A downgrade to what is no version.
    #[error("etcdserver: wrong downgrade target version format")]
    BadDowngradeVersion,
    /// The action of a downgrade request is unknown.
    #[error("etcdserver: unknown method")]
    UnknownAction,
    /// A method that this server does not have.
    #[error("unknown method {name} for service {service}")]
    UnknownMethod {
        /// What it is called.
        name: String,
        /// The service, which this server has.
        service: String,
    },
    /// A service that this server does not have.
    #[error("unknown service {0}")]
    UnknownService(String),
    /// A message longer than the face reads.
    #[error("grpc: received message larger than max ({bytes} vs. {bytes_max})")]
    MessageTooLarge {
        /// How long it is.
        bytes: usize,
        /// How long it may be.
        bytes_max: usize,
    },
    /// An answer longer than a gRPC message can be.
    #[error(
        "grpc: the answer has {bytes} bytes, and a message holds 4 GiB; ask for less with a limit"
    )]
    AnswerTooLarge {
        /// How long it is.
        bytes: usize,
    },
    /// A message that is compressed with a method that this server does not know.
    #[error(
        "grpc: the message is compressed in a way that this server does not take; use gzip, or send it plain"
    )]
    UnknownEncoding,
    /// A message that cannot be decompressed with the method that its call names.
    #[error("grpc: the message cannot be decompressed: {0}")]
    BadCompression(String),
    /// A health check that names an unknown service.
    #[error("unknown service")]
    UnknownHealthService,
    /// A stream that does not hold exactly one whole message.
    #[error("grpc: a unary call takes exactly one whole message: {0}")]
    Framing(&'static str),
    /// A stream that ends within a message.
    #[error("grpc: the stream ends within a message")]
    CutShort,
    /// A message that does not parse.
    #[error("grpc: the message does not parse: {0}")]
    Malformed(#[from] prost::DecodeError),
    /// A body that is not the JSON of a request.
    #[error("{0}")]
    Json(String),
    /// The client went away while it was sending.
    #[error("grpc: the client went away")]
    Disconnected,
    /// The port no longer gives connections.
    #[error("cannot accept connections: {0}; check the limit on open files and restart the node")]
    Accept(#[source] io::Error),
}

impl Error {
    /// The gRPC code. Stock clients decide by code and message whether to repeat a request, so both are etcd's.
    pub fn code(&self) -> Code {
        match self {
            Error::Store(error) => store_code(error),
            Error::Node(error) => node_code(error),
            Error::RequestTooLarge | Error::InvalidSortOption | Error::AuthFailed => {
                Code::InvalidArgument
            }
            // etcd's own Lock and Election services are clients of etcd, and pass messages on without their codes.
            Error::Relayed(_)
            | Error::SessionExpired
            | Error::ElectionNotLeader
            | Error::ElectionNoLeader
            | Error::MissingLeaderKey
            | Error::UnknownAction => Code::Unknown,
            Error::BadLeaderTransferee => Code::FailedPrecondition,
            Error::LeaderTransferTimedOut => Code::Unavailable,
            Error::BadDowngradeTarget | Error::BadDowngradeVersion => Code::InvalidArgument,
            Error::UnknownMethod { .. } | Error::UnknownService(_) | Error::UnknownEncoding => {
                Code::Unimplemented
            }
            Error::Limit(_) => Code::ResourceExhausted,
            Error::UnknownHealthService => Code::NotFound,
            Error::MessageTooLarge { .. } | Error::AnswerTooLarge { .. } => Code::ResourceExhausted,
            Error::PasswordTooLong => Code::InvalidArgument,
            Error::Password(_) => Code::Internal,
            Error::Command(code, _) => *code,
            Error::CompactionDeferred => Code::DeadlineExceeded,
            Error::RedisGuard(_) => Code::PermissionDenied,
            Error::RedisPasswords(_) => Code::Unavailable,
            Error::CannotSign | Error::Backup(_) => Code::FailedPrecondition,
            Error::Framing(_)
            | Error::BadCompression(_)
            | Error::CutShort
            | Error::Malformed(_)
            | Error::Accept(_) => Code::Internal,
            Error::Json(_) => Code::InvalidArgument,
            Error::Disconnected => Code::Cancelled,
        }
    }

    /// Whether the node has refused a request because it names no user.
    pub(crate) fn asks_for_user(&self) -> bool {
        match self {
            Error::Store(error) => *error == StoreError::UserEmpty,
            Error::Relayed(error) => error.asks_for_user(),
            _ => false,
        }
    }

    /// As the Lock and Election services pass it on. That a node cannot serve just now keeps its code, since clients
    /// decide by it whether to go elsewhere.
    pub(crate) fn relayed(self) -> Error {
        match self {
            Error::Store(_) | Error::Node(_) if self.code() != Code::Unavailable => {
                Error::Relayed(Box::new(self))
            }
            other => other,
        }
    }
}

impl From<NodeError> for Error {
    fn from(error: NodeError) -> Error {
        match error {
            NodeError::Store(error) => Error::Store(error),
            other => Error::Node(other),
        }
    }
}

impl From<MemoryRefusal> for Error {
    fn from(refusal: MemoryRefusal) -> Error {
        Error::Limit(refusal.to_string())
    }
}

impl From<CommandError> for Error {
    fn from(error: CommandError) -> Error {
        match error {
            CommandError::Malformed(error) => error.into(),
            CommandError::Node(error) => error.into(),
            CommandError::Invalid(why) => Error::Command(Code::InvalidArgument, why),
            CommandError::Refused(why) | CommandError::Missing(why) => {
                Error::Command(Code::FailedPrecondition, why)
            }
            CommandError::Denied(why) => Error::Command(Code::PermissionDenied, why),
        }
    }
}

impl From<PasswordError> for Error {
    fn from(error: PasswordError) -> Error {
        match error {
            PasswordError::Hash(why) => Error::Password(why),
            PasswordError::Stopped => Error::Node(NodeError::Stopped),
        }
    }
}

impl From<Error> for Status {
    fn from(error: Error) -> Status {
        let status = Status::new(error.code(), error.to_string());
        match error {
            Error::Limit(limit) => with_limit(status, &limit),
            _ => status,
        }
    }
}
