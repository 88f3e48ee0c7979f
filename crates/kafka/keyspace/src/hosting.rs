//! The node's part in the Kafka API: its requests, and the two data models that execute them.

pub mod transactions;

use quorate_core::{GroupId, RequestId};
pub use quorate_kafka_groups as groups;
pub use quorate_kafka_keyspace::{KafkaRequest, KafkaResponse};
pub use quorate_kafka_log as log;
pub use quorate_multiraft::host::Leader;
use quorate_multiraft::{Context, Failure, Host, Replica};
use quorate_root::levels::{KAFKA_TRANSACTIONS, KAFKA_VERDICTS};

use crate::node::{Models, Node};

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
                cx.host.note_time(at);
                let Some(now) = cx.host.cluster_time() else {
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
        }
    }

    /// Retention goes by cluster time, so it waits until this node's clock was compared with others.
    pub(crate) fn tick_kafka(&mut self, cx: &mut Context<'_>) {
        if let Some(now) = cx.host.cluster_time() {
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
