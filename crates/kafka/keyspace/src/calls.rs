//! The calls to partitions and coordinators.

use std::collections::BTreeMap;

use quorate_core::{GroupId, UnixMillis};
use quorate_duties::service::NodeResponse;
use quorate_duties::{Call, calls};
use quorate_multiraft::Failure;
use quorate_multiraft::host::Leader;

use crate::{groups, log, transactions};

calls!(impl KafkaRequest -> KafkaResponse);

/// A request to the event loop that has the shards which it names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KafkaRequest {
    /// For partitions that are led from this node. The answer is [`KafkaResponse::Partition`].
    Partition {
        /// What they are asked.
        request: log::Request,
        /// This node's [steady time](quorate_multiraft::clock).
        at: UnixMillis,
    },
    /// For a coordinator on any node. The answer is [`KafkaResponse::Coordinator`].
    Coordinator(groups::Request),
    /// Who leads these shards, as far as this node knows? The answer is [`KafkaResponse::Leaders`].
    Leaders(Vec<GroupId>),
    /// To every loop, several times a second: which transactions need help? The answer is [`KafkaResponse::Unfinished`].
    Unfinished {
        /// Whether participants are asked too. That visits all partitions.
        with_doubts: bool,
    },
}

/// The answer to a [`KafkaRequest`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KafkaResponse {
    /// A partition's reply.
    Partition(Result<log::Reply, Failure>),
    /// A coordinator's reply.
    Coordinator(Result<groups::Reply, Failure>),
    /// The leaders that are known.
    Leaders(BTreeMap<GroupId, Leader>),
    /// The transactions that need help.
    Unfinished(transactions::Unfinished),
}

impl KafkaResponse {
    /// Whether a participant confirms that it has the verdict of a transaction.
    pub fn is_settled(&self) -> bool {
        matches!(
            self,
            Self::Partition(Ok(log::Reply::Settled))
                | Self::Coordinator(Ok(groups::Reply::Done(())))
        )
    }

    /// The outcome that a participant has stored, if this answers a [recall](transactions::Delivery::of_recall).
    pub fn recalled(&self) -> Option<Option<bool>> {
        match self {
            Self::Partition(Ok(log::Reply::Recalled(outcome))) => Some(*outcome),
            Self::Coordinator(Ok(groups::Reply::Verdict(verdict))) => Some(Some(verdict.commits)),
            Self::Coordinator(Ok(groups::Reply::Pending(()))) => Some(None),
            _ => None,
        }
    }
}

impl From<KafkaResponse> for NodeResponse {
    fn from(response: KafkaResponse) -> Self {
        KafkaRequest::answer(response)
    }
}
