//! The node's part in the Kafka API: its requests, and the two data models that execute them.

pub mod transactions;

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_core::{GroupId, RequestId, UnixMillis};
pub use quorate_kafka_groups as groups;
pub use quorate_kafka_log as log;
use quorate_multiraft::directory::Directory;
pub use quorate_multiraft::host::Leader;
use quorate_multiraft::{Context, Failure, Host, Replica};
use quorate_raft::Membership;
use quorate_root::levels::{KAFKA_TRANSACTIONS, KAFKA_VERDICTS};

use crate::node::{Models, Node};
use crate::service::NodeResponse;

/// A request to the event loop that has the shards which it names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KafkaRequest {
    /// For partitions that are led from this node. The answer is [`KafkaResponse::Partition`].
    Partition {
        /// What they are asked.
        request: log::Request,
        /// This node's [steady time](crate::clock).
        at: UnixMillis,
    },
    /// For a coordinator on any node. The answer is [`KafkaResponse::Coordinator`].
    Coordinator(groups::Request),
    /// Who leads these shards, as far as this node knows? The answer is [`KafkaResponse::Leaders`].
    Leaders(Vec<GroupId>),
    /// To the first loop: what does its replica of root say? The answer is [`KafkaResponse::Cluster`].
    Cluster,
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
    /// What root says.
    Cluster(Cluster),
    /// The transactions that need help.
    Unfinished(transactions::Unfinished),
}

/// What a replica of root says about topics, brokers and members. Cheap to clone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cluster {
    /// The directory.
    pub directory: Arc<Directory>,
    /// The committed members.
    pub members: Arc<Membership>,
    /// The feature level.
    pub level: u32,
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
        NodeResponse::Kafka(Box::new(response))
    }
}

impl Node {
    /// The replica of a partition.
    pub fn partition(&self, group: GroupId) -> Option<&Replica<log::Partition>> {
        self.models.partitions.shards.get(group)
    }

    /// All replicas of partitions.
    pub fn partitions(&self) -> impl Iterator<Item = (GroupId, &Replica<log::Partition>)> {
        self.models.partitions.shards.iter()
    }

    /// The replica of a coordinator.
    pub fn coordinator(&self, group: GroupId) -> Option<&groups::GroupShard> {
        self.models.coordinators.shards.get(group)
    }

    /// All replicas of coordinators.
    pub fn coordinators(&self) -> impl Iterator<Item = (GroupId, &groups::GroupShard)> {
        self.models.coordinators.shards.iter()
    }
}

impl Models {
    /// Returns the answer if it is known now.
    pub(crate) fn ask_kafka(
        &mut self,
        id: RequestId,
        mut request: KafkaRequest,
        cx: &mut Context<'_>,
    ) -> Option<KafkaResponse> {
        if let Some(verdict) = request.verdict_mut() {
            verdict.is_stored = cx.host.root().level >= KAFKA_VERDICTS.0;
        }
        match request {
            KafkaRequest::Partition { request, at } => {
                self.slots.note_time(at);
                let Some(now) = self.slots.cluster_time(cx.host) else {
                    return Some(KafkaResponse::Partition(Err(Failure::Unavailable)));
                };
                self.partitions.ask(id, request, now, cx);
                None
            }
            // Partitions take nothing for a transaction without a coordinator's ticket or verdict.
            KafkaRequest::Coordinator(request)
                if request.command.is_of_transactions()
                    && cx.host.root().level < KAFKA_TRANSACTIONS.0 =>
            {
                let refusal = Failure::Unsupported("transactions, until all members are upgraded");
                Some(KafkaResponse::Coordinator(Err(refusal)))
            }
            KafkaRequest::Unfinished { with_doubts } => {
                Some(KafkaResponse::Unfinished(self.unfinished(with_doubts, cx.host.directory())))
            }
            KafkaRequest::Coordinator(request) => {
                self.coordinators.send(id, request, cx);
                None
            }
            KafkaRequest::Leaders(groups) => {
                let leader = |group| Some((group, self.leader_of(group, cx.host)?));
                Some(KafkaResponse::Leaders(groups.into_iter().filter_map(leader).collect()))
            }
            KafkaRequest::Cluster => Some(KafkaResponse::Cluster(Cluster {
                directory: cx.host.directory().clone(),
                members: cx.host.root().members.clone(),
                level: cx.host.root().level,
            })),
        }
    }

    /// Retention goes by cluster time, so it waits until this node's clock was compared with others.
    pub(crate) fn tick_kafka(&mut self, cx: &mut Context<'_>) {
        if let Some(now) = self.slots.cluster_time(cx.host) {
            self.partitions.tick(now, cx);
        }
    }

    pub(crate) fn run_kafka(&mut self, cx: &mut Context<'_>) {
        while let Some((id, reply)) = self.partitions.run(cx) {
            self.answers.push((id, KafkaResponse::Partition(reply).into()));
        }
        while let Some((id, reply)) = self.coordinators.run(cx) {
            self.answers.push((id, KafkaResponse::Coordinator(reply).into()));
        }
    }

    fn leader_of(&self, group: GroupId, host: &Host) -> Option<Leader> {
        match self.coordinators.shards.get(group) {
            Some(_) => self.coordinators.shards.leader_of(group, host),
            None => self.partitions.shards.leader_of(group, host),
        }
    }
}
