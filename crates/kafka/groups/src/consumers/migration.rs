//! A live group changes to the consumer protocol with its first such member, and back when the last one leaves.
//!
//! Meanwhile classic members take their steps with their own requests. Heartbeat says that a step is due, JoinGroup takes it,
//! and SyncGroup fetches the result. None of them leads, and a member's generation is its epoch.

use std::sync::Arc;

use bytes::Bytes;
use quorate_core::{Mutants, SortedMap, SortedSet};

use super::embedded::{self, ByTopic, Share, Subscription};
use super::{Claim, Consumer, PartitionId, Topic, TopicId};
use crate::group::{CONSUMER, Group, Member};
use crate::limits::{PARTITIONS_MAX, ensure};
use crate::{Assigned, Description, Joined, Phase, Refusal, Reply};

/// The assignors whose members need no user data in their assignments, although some clients put it there.
const STOCK_ASSIGNORS: [&str; 4] = ["range", "roundrobin", "sticky", "cooperative-sticky"];
/// Kafka's error for a group that cannot be converted.
const NOT_CONVERTIBLE: Refusal = Refusal::GROUP_ID_NOT_FOUND;

impl Member {
    fn subscription(&self) -> Option<Subscription<'_>> {
        embedded::decode_subscription(&self.protocols.first()?.metadata)
    }

    fn classic_state(&self) -> Option<(Subscription<'_>, Share<'_>)> {
        self.subscription().zip(embedded::decode_assignment(&self.assignment))
    }

    fn preferred_protocol(&self) -> String {
        self.protocols.first().map(|it| it.name.clone()).unwrap_or_default()
    }

    /// The answer to a classic member's SyncGroup. It has no assignment until it has joined the converted group.
    pub(crate) fn assigned_by_coordinator(&self) -> Result<Reply, Refusal> {
        ensure(!self.assignment.is_empty(), Refusal::REBALANCE_IN_PROGRESS)?;
        Ok(Reply::Assigned(Assigned {
            protocol_type: CONSUMER.into(),
            protocol: self.preferred_protocol(),
            assignment: self.assignment.clone(),
        }))
    }
}

impl Group {
    /// The topics that a broker must look up before [`Group::upgrade`].
    pub(super) fn classic_topics(&self) -> Vec<Topic> {
        let mut names = SortedSet::<&str>::new();
        for (subscription, share) in self.members.values().filter_map(|it| it.classic_state()) {
            names.extend(subscription.owned.iter().chain(&share.partitions).map(|it| it.0));
            names.extend(subscription.names);
        }
        names.into_iter().take(PARTITIONS_MAX).map(Topic::unknown).collect()
    }

    /// Converts a classic group in any phase. An epoch must begin afterwards.
    pub(super) fn upgrade(&mut self, mutants: Mutants) -> Result<(), Refusal> {
        ensure(self.members.is_empty() || self.is_of_consumers(), NOT_CONVERTIBLE)?;
        let (mut members, mut claims) = (std::mem::take(&mut self.members), 0);
        for member in members.values_mut().map(Arc::make_mut) {
            let mut consumer = self.converted(member)?;
            if mutants.has("upgrade_forgets_classic_assignments") {
                consumer.claims.clear();
            }
            claims += consumer.claims.len();
            ensure(claims <= 2 * PARTITIONS_MAX, NOT_CONVERTIBLE)?;
            member.consumer = Some(Box::new(consumer));
            (member.assignment, member.last_epoch) = (Bytes::new(), None);
        }
        self.members = members;
        let head = &mut self.head;
        (head.has_consumer_protocol, head.is_gathering) = (true, false);
        (head.protocol_type, head.leader) = (CONSUMER.into(), String::new());
        Ok(())
    }

    /// Converts the group back if all its members are classic, and returns whether it did.
    pub(crate) fn try_downgrade(&mut self) -> bool {
        if self.members.is_empty() || self.members.values().any(|it| it.protocols.is_empty()) {
            return false;
        }
        let mut members = std::mem::take(&mut self.members);
        let names = self.names_by_id();
        for member in members.values_mut().map(Arc::make_mut) {
            let consumer = member.consumer.take().unwrap_or_default();
            // The group may be upgraded again before its members have joined.
            member.assignment = assignment_of(&consumer, 0, &names);
            member.last_epoch = Some(consumer.epoch);
        }
        self.members = members;
        let head = &mut self.head;
        (head.has_consumer_protocol, head.topics, head.matches) = (false, Vec::new(), Vec::new());
        // No SyncGroup has dated these assignments, and members must be able to commit before they join.
        head.topics_at_assignment = u64::MAX;
        head.set_phase(Phase::PreparingRebalance);
        true
    }

    /// Goes on after members were removed.
    pub(crate) fn reassign(&mut self) {
        if !self.try_downgrade() {
            self.begin_epoch();
        }
    }

    /// Takes the next step of a classic member whose JoinGroup was admitted.
    pub(crate) fn advance_classic(&mut self, id: &str) -> Result<Reply, Refusal> {
        let member = self.members.get(id).cloned().ok_or(Refusal::UNKNOWN_MEMBER_ID)?;
        let subscription = member.subscription().ok_or(Refusal::INCONSISTENT_GROUP_PROTOCOL)?;
        let owned = self.resolve(&subscription.owned);
        let before = member.consumer.as_deref().cloned().unwrap_or_default();
        let mut consumer = Consumer {
            epoch: before.epoch,
            version: before.version,
            target: before.target.clone(),
            ..classic_consumer(&subscription)
        };
        // A JoinGroup names all that its member still reads. An eager member names nothing.
        let is_kept = |it: &Claim| before.is_classic && owned.binary_search(&it.partition).is_ok();
        consumer.claims.extend(before.claims.iter().copied().filter(is_kept));
        let has_changed = member.consumer.is_none() || !consumer.subscribes_like(&before);
        self.change(id, |member| member.consumer = Some(Box::new(consumer)));
        let after = self.advance(id, has_changed, Some(&owned), Mutants::NONE)?;
        let assignment = assignment_of(&after, subscription.version, &self.names_by_id());
        self.change(id, |member| member.assignment = assignment);
        Ok(Reply::Joined(Joined {
            generation: after.epoch,
            protocol_type: CONSUMER.into(),
            protocol: member.preferred_protocol(),
            ..Joined::default()
        }))
    }

    /// The group with all assignments in the classic format, which lag monitors read from the journal.
    pub(crate) fn describe_as_classic(&self, id: &str) -> Description {
        let mut description = Description { topics: Vec::new(), ..self.describe(id) };
        let names = self.names_by_id();
        for member in &mut description.members {
            if let Some(consumer) = member.consumer.take() {
                member.metadata = embedded::encode_subscription(&consumer.names);
                member.assignment = assignment_of(&consumer, 0, &names);
            }
        }
        description
    }

    /// Whether a classic member of a converted group has a step to take.
    pub(crate) fn must_join(&self, id: &str) -> bool {
        self.consumer(id).is_some_and(|(_, consumer)| {
            let mut next = consumer.clone();
            self.reconcile(id, &mut next, None, Mutants::NONE);
            self.waits_for(consumer) || next != *consumer
        })
    }

    /// A classic member may read its last assignment. A cooperative one may also still read what it had when it joined.
    fn converted(&self, member: &Member) -> Result<Consumer, Refusal> {
        let (subscription, share) = member.classic_state().ok_or(NOT_CONVERTIBLE)?;
        let is_stock = STOCK_ASSIGNORS.contains(&self.head.protocol.as_str());
        ensure(is_stock || !share.has_user_data, NOT_CONVERTIBLE)?;
        // The assignments may have changed since the broker's survey.
        let is_surveyed =
            share.partitions.iter().chain(&subscription.owned).all(|it| self.topic(it.0).is_some());
        ensure(is_surveyed, Refusal::COORDINATOR_LOAD_IN_PROGRESS)?;
        let epoch = member.last_epoch.unwrap_or(self.head.generation);
        let target = self.resolve(&share.partitions);
        let claim = |partition: PartitionId| Claim {
            partition,
            since: epoch,
            is_revoked: target.binary_search(&partition).is_err(),
        };
        let mut held = share.partitions;
        held.extend_from_slice(&subscription.owned);
        let claims = self.resolve(&held).into_iter().map(claim).collect();
        Ok(Consumer { epoch, claims, target, ..classic_consumer(&subscription) })
    }

    /// Those of some partitions that exist, in order.
    fn resolve(&self, partitions: &ByTopic<'_>) -> Vec<PartitionId> {
        let mut found = SortedSet::new();
        for (name, indexes) in partitions {
            let Some(topic) = self.topic(name) else { continue };
            let exists = |index: &i32| u32::try_from(*index).is_ok_and(|it| it < topic.partitions);
            found.extend(
                indexes
                    .iter()
                    .copied()
                    .filter(exists)
                    .map(|index| PartitionId { topic: topic.id, index }),
            );
        }
        found.into_iter().collect()
    }
}

fn classic_consumer(subscription: &Subscription<'_>) -> Consumer {
    let names = subscription.names.iter().copied().map(String::from).collect();
    Consumer { names, is_classic: true, ..Consumer::default() }
}

fn assignment_of(consumer: &Consumer, version: u16, names: &SortedMap<TopicId, &str>) -> Bytes {
    let assigned = consumer.assigned();
    let topics = assigned.chunk_by(|one, other| one.topic == other.topic).filter_map(|all| {
        Some((*names.get(&all.first()?.topic)?, Vec::from_iter(all.iter().map(|it| it.index))))
    });
    embedded::encode_assignment(version, topics.collect())
}
