//! Turns failures into Kafka's error codes.
//!
//! Clients conclude from a code whether a write has happened. REQUEST_TIMED_OUT is the only one that leaves it open.

use std::io;

use quorate_frontend::memory::MemoryRefusal;
use quorate_kafka_catalog::TOPIC_PARTITIONS_MAX;
use quorate_kafka_keyspace::{Failure, TopicError, TopicRefusal};
use quorate_kafka_log::Refusal;
use quorate_kafka_wire::{DecodeError, ErrorCode};
use quorate_root::error::{Error, FENCED};

/// The codes that have a series in the metrics.
const COUNTED: [ErrorCode; 24] = [
    ErrorCode::CLUSTER_AUTHORIZATION_FAILED,
    ErrorCode::CONCURRENT_TRANSACTIONS,
    ErrorCode::CORRUPT_MESSAGE,
    ErrorCode::COORDINATOR_NOT_AVAILABLE,
    ErrorCode::FENCED_LEADER_EPOCH,
    ErrorCode::GROUP_AUTHORIZATION_FAILED,
    ErrorCode::INVALID_PRODUCER_EPOCH,
    ErrorCode::INVALID_RECORD,
    ErrorCode::INVALID_TXN_STATE,
    ErrorCode::KAFKA_STORAGE_ERROR,
    ErrorCode::LEADER_NOT_AVAILABLE,
    ErrorCode::MESSAGE_TOO_LARGE,
    ErrorCode::NOT_COORDINATOR,
    ErrorCode::NOT_ENOUGH_REPLICAS,
    ErrorCode::NOT_LEADER_OR_FOLLOWER,
    ErrorCode::OFFSET_OUT_OF_RANGE,
    ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER,
    ErrorCode::PRODUCER_FENCED,
    ErrorCode::REBALANCE_IN_PROGRESS,
    ErrorCode::REQUEST_TIMED_OUT,
    ErrorCode::SASL_AUTHENTICATION_FAILED,
    ErrorCode::TOPIC_AUTHORIZATION_FAILED,
    ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
    ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
];
const OTHER: &str = "OTHER";

/// Why a connection is closed without a reply.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Close {
    #[error(transparent)]
    Broken(#[from] io::Error),
    #[error("a request is malformed: {0}")]
    Malformed(#[from] DecodeError),
    #[error("version {version} of API {key} is not supported")]
    Unsupported { key: i16, version: i16 },
    #[error("a request is too large, or the client speaks TLS or another protocol")]
    TooLarge,
    #[error("a request names too many topics, partitions or configs")]
    TooManyItems,
    #[error(transparent)]
    NoMemory(#[from] MemoryRefusal),
    #[error("the client has stopped in the middle of a request, or reads no replies")]
    Stalled,
    #[error(
        "authentication is on, and the client has logged in neither by SASL nor by certificate"
    )]
    NoLogin,
    #[error("the listener demands a login by SASL")]
    NoSaslLogin,
    #[error("only the first listener is served below feature level 18; upgrade all members")]
    AdditionalListener,
    #[error("the client's login has failed")]
    LoginFailed,
    #[error(
        "the client's token cannot be checked now: the provider or the cluster does not answer"
    )]
    LoginUnchecked,
    #[error("the connection's access was revoked")]
    Revoked,
    #[error("this node cannot confirm access with a majority of the members")]
    NoLease,
    #[error("a Produce request with acks=0 has failed with {0}")]
    Unacknowledged(ErrorCode),
}

/// The error for one topic, partition or resource of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Refused {
    pub(crate) code: ErrorCode,
    pub(crate) message: Option<String>,
}

impl Refused {
    pub(crate) fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Refused { code, message: Some(message.into()) }
    }

    /// The error for a command that changes a partition.
    pub(crate) fn of_write(failure: Failure) -> Self {
        match failure {
            Failure::Unavailable | Failure::NoShard => ErrorCode::NOT_LEADER_OR_FOLLOWER.into(),
            Failure::Overloaded => Refused::new(
                ErrorCode::NOT_ENOUGH_REPLICAS,
                "too many writes await the replicas; see --memory",
            ),
            Failure::NoSpace => Refused::new(
                ErrorCode::KAFKA_STORAGE_ERROR,
                "a disk is full, or the topics have reached their quota; delete records or topics",
            ),
            Failure::Fenced => Refused::new(ErrorCode::POLICY_VIOLATION, FENCED),
            Failure::Storage(_) => ErrorCode::KAFKA_STORAGE_ERROR.into(),
            Failure::Unsupported(what) => Refused::new(ErrorCode::INVALID_REQUEST, what),
            Failure::Unknown | Failure::ReplyLost => ErrorCode::REQUEST_TIMED_OUT.into(),
        }
    }
}

impl From<ErrorCode> for Refused {
    fn from(code: ErrorCode) -> Self {
        Refused { code, message: None }
    }
}

impl From<TopicError> for Refused {
    fn from(error: TopicError) -> Self {
        let code = match &error {
            TopicError::Refused(refusal) => return (*refusal).into(),
            TopicError::Node(Error::NoSpace | Error::Corrupt) => ErrorCode::KAFKA_STORAGE_ERROR,
            TopicError::Node(Error::Fenced) => ErrorCode::POLICY_VIOLATION,
            TopicError::Node(Error::Unsupported(_) | Error::Refused(_)) => {
                ErrorCode::INVALID_REQUEST
            }
            // It did not happen. An admin client tries again after this code.
            TopicError::NotReady
            | TopicError::Node(Error::NoLeader | Error::NotLeader | Error::TooManyRequests) => {
                ErrorCode::NOT_CONTROLLER
            }
            TopicError::Node(_) => ErrorCode::REQUEST_TIMED_OUT,
        };
        Refused::new(code, error.to_string())
    }
}

impl From<TopicRefusal> for Refused {
    fn from(refusal: TopicRefusal) -> Self {
        match refusal {
            TopicRefusal::InvalidName => Refused::new(
                ErrorCode::INVALID_TOPIC_EXCEPTION,
                "a topic's name has 1 to 249 of the characters a-z A-Z 0-9 . _ - and is not . or ..",
            ),
            TopicRefusal::Internal => Refused::new(
                ErrorCode::INVALID_TOPIC_EXCEPTION,
                "the name is that of an internal topic, which clients cannot create, change or write",
            ),
            TopicRefusal::Exists => {
                Refused::new(ErrorCode::TOPIC_ALREADY_EXISTS, "the topic already exists")
            }
            TopicRefusal::NotFound => {
                Refused::new(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, "the topic does not exist")
            }
            TopicRefusal::InvalidPartitions => Refused::new(
                ErrorCode::INVALID_PARTITIONS,
                format!(
                    "a topic has 1 to {TOPIC_PARTITIONS_MAX} partitions, and their number can only grow"
                ),
            ),
            TopicRefusal::Capacity(limit) => {
                Refused::new(ErrorCode::POLICY_VIOLATION, limit.to_string())
            }
            TopicRefusal::InvalidReplicas => Refused::new(
                ErrorCode::INVALID_REPLICATION_FACTOR,
                "a partition has 1 to 15 replicas, each on another node",
            ),
            TopicRefusal::CompactsFeed => Refused::new(
                ErrorCode::INVALID_CONFIG,
                "the topic of a Redis feed cannot be compacted, because its records build on earlier ones",
            ),
            TopicRefusal::InvalidAssignment(what) => {
                Refused::new(ErrorCode::INVALID_REPLICA_ASSIGNMENT, format!("refused: {what}"))
            }
            TopicRefusal::InvalidReplicaChange(what) => {
                Refused::new(ErrorCode::INVALID_REPLICATION_FACTOR, format!("refused: {what}"))
            }
            TopicRefusal::NoReassignment => ErrorCode::NO_REASSIGNMENT_IN_PROGRESS.into(),
            TopicRefusal::NoAssignmentsYet => Refused::new(
                ErrorCode::INVALID_REQUEST,
                "assignments and elections need feature level 18; upgrade all members",
            ),
            TopicRefusal::SettingsTooLarge => {
                Refused::new(ErrorCode::INVALID_CONFIG, "the configs are too long")
            }
        }
    }
}

/// The code for a read of a partition. Consumers give up after most codes, but look for the leader again after these.
pub(crate) fn of_read(failure: Failure) -> ErrorCode {
    match failure {
        Failure::Storage(_) => ErrorCode::KAFKA_STORAGE_ERROR,
        _ => ErrorCode::NOT_LEADER_OR_FOLLOWER,
    }
}

pub(crate) fn of_refusal(refusal: Refusal) -> ErrorCode {
    match refusal {
        Refusal::OffsetOutOfRange => ErrorCode::OFFSET_OUT_OF_RANGE,
        Refusal::OnlyLeaderKnows => ErrorCode::NOT_LEADER_OR_FOLLOWER,
        Refusal::FencedLeaderEpoch => ErrorCode::FENCED_LEADER_EPOCH,
        Refusal::UnknownLeaderEpoch => ErrorCode::UNKNOWN_LEADER_EPOCH,
        Refusal::OutOfOrderSequenceNumber => ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER,
        Refusal::InvalidProducerEpoch => ErrorCode::INVALID_PRODUCER_EPOCH,
        Refusal::InvalidRecord => ErrorCode::INVALID_RECORD,
        Refusal::InvalidTxnState => ErrorCode::INVALID_TXN_STATE,
        // The producer tries again, and the coordinator then says what has become of the transaction.
        Refusal::StaleTicket => ErrorCode::NOT_ENOUGH_REPLICAS,
        Refusal::TooManyTransactions => ErrorCode::POLICY_VIOLATION,
    }
}

/// The code of an outcome.
pub(crate) fn code_of<T>(outcome: &Result<T, Refused>) -> ErrorCode {
    outcome.as_ref().err().map_or(ErrorCode::NONE, |refused| refused.code)
}

/// All labels of errors in the metrics.
pub(crate) fn labels() -> impl Iterator<Item = &'static str> {
    COUNTED.into_iter().map(label).chain([OTHER])
}

pub(crate) fn label(code: ErrorCode) -> &'static str {
    code.name().filter(|_| COUNTED.contains(&code)).unwrap_or(OTHER)
}
