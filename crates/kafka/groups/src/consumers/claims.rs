//! Reconciliation: a member first gives up what it must, then enters the group's epoch, and then gets what is free.

use quorate_core::{Mutants, SortedSet};

use super::{Claim, Consumer, PartitionId, TopicId};
use crate::entry::Revocation;
use crate::group::{Group, Member};
use crate::limits::{SUBSCRIPTIONS_MAX, ensure};
use crate::{Commit, Membership, Offset, Phase, Refusal};

impl Consumer {
    /// The partitions that the member may go on reading.
    pub(super) fn assigned(&self) -> Vec<PartitionId> {
        self.claims.iter().filter(|it| !it.is_revoked).map(|it| it.partition).collect()
    }

    pub(super) fn claim(&self, partition: PartitionId) -> Option<&Claim> {
        self.claims.get(self.claims.binary_search_by_key(&partition, |it| it.partition).ok()?)
    }

    pub(super) fn is_meant_to_have(&self, partition: PartitionId) -> bool {
        self.target.binary_search(&partition).is_ok()
    }

    fn is_revoking(&self) -> bool {
        self.claims.iter().any(|it| it.is_revoked)
    }
}

impl Group {
    pub(crate) fn consumer(&self, id: &str) -> Option<(&Member, &Consumer)> {
        let member: &Member = self.members.get(id)?;
        Some((member, member.consumer.as_deref()?))
    }

    pub(super) fn consumers(&self) -> impl Iterator<Item = &Consumer> {
        self.members.values().filter_map(|it| it.consumer.as_deref())
    }

    /// Begins an epoch if the group has changed, takes a member's next step, and returns the member's new record.
    pub(super) fn advance(
        &mut self,
        id: &str,
        has_changed: bool,
        owned: Option<&[PartitionId]>,
        mutants: Mutants,
    ) -> Result<Consumer, Refusal> {
        if has_changed {
            let count: usize = self.consumers().map(|it| self.subscription(it).count()).sum();
            ensure(count <= SUBSCRIPTIONS_MAX, Refusal::GROUP_MAX_SIZE_REACHED)?;
            self.begin_epoch();
        }
        let mut consumer = self.consumer(id).ok_or(Refusal::UNKNOWN_MEMBER_ID)?.1.clone();
        self.reconcile(id, &mut consumer, owned, mutants);
        Ok(self.save(id, consumer))
    }

    /// Moves a copy of a member's record towards its target. `owned` is what the member says that it reads.
    pub(super) fn reconcile(
        &self,
        id: &str,
        consumer: &mut Consumer,
        owned: Option<&[PartitionId]>,
        mutants: Mutants,
    ) {
        let is_released = |claim: &Claim| match owned {
            Some(owned) => owned.binary_search(&claim.partition).is_err(),
            None => mutants.has("releases_without_acknowledgement"),
        };
        consumer.claims.retain(|it| !(it.is_revoked && is_released(it)));
        if consumer.is_revoking() {
            return;
        }
        for claim in &mut consumer.claims {
            claim.is_revoked = consumer.target.binary_search(&claim.partition).is_err();
        }
        // A member that has missed a partition's assignment would see no change, and so never acknowledge its revocation.
        consumer.claims.retain(|it| !(it.is_revoked && is_released(it)));
        if consumer.is_revoking() {
            return;
        }
        let epoch = self.head.generation;
        if consumer.epoch != epoch {
            consumer.previous_epoch = std::mem::replace(&mut consumer.epoch, epoch);
        }
        let mut free = SortedSet::new();
        free.extend(consumer.target.iter().copied().filter(|it| consumer.claim(*it).is_none()));
        if free.is_empty() {
            return;
        }
        let others = self.members.iter().filter(|(other, _)| other.as_str() != id);
        for claim in others.filter_map(|(_, it)| it.consumer.as_deref()).flat_map(|it| &it.claims) {
            if !(claim.is_revoked && mutants.has("assigns_during_revocation")) {
                free.remove(&claim.partition);
            }
        }
        let claim = |partition| Claim { partition, since: epoch, is_revoked: false };
        consumer.claims.extend(free.into_iter().map(claim));
        consumer.claims.sort_unstable_by_key(|it| it.partition);
    }

    /// Stores a member's record with its next version, and returns it.
    pub(super) fn save(&mut self, id: &str, mut consumer: Consumer) -> Consumer {
        // A member that was removed and joins again must not repeat its versions.
        let first = u64::from(self.head.generation.unsigned_abs()) << 32;
        consumer.version = first.max(consumer.version + 1);
        self.change(id, |member| member.consumer = Some(Box::new(consumer.clone())));
        let epoch = self.head.generation;
        let is_stable =
            self.consumers().all(|it| it.epoch == epoch && it.claims.len() == it.target.len());
        self.head.set_phase(if is_stable { Phase::Stable } else { Phase::Reconciling });
        consumer
    }

    /// Whether a member must act within its rebalance timeout. A classic member learns its target only by joining again.
    pub(crate) fn waits_for(&self, consumer: &Consumer) -> bool {
        consumer.is_revoking() || (consumer.is_classic && consumer.epoch != self.head.generation)
    }

    /// Removes a member that has not acted in time.
    pub(crate) fn end_revocation(&mut self, Revocation { member, version }: &Revocation) {
        if self.consumer(member).is_some_and(|(_, it)| it.version == *version && self.waits_for(it))
        {
            self.end_session(member);
        }
    }

    /// Checks the member that commits. An earlier epoch counts for the partitions that it has had ever since (KIP-1251).
    pub(crate) fn check_committer(&self, commit: &Commit) -> Result<(), Refusal> {
        let Membership { who, generation: epoch } = &commit.membership;
        let Some(consumer) = self.member(who)?.consumer.as_deref() else {
            return self.current(&commit.membership).map(drop);
        };
        let claim_on = |offset: &Offset| {
            consumer.claim(PartitionId { topic: topic_of(offset), index: offset.partition.index })
        };
        let has_kept = |offset: &Offset| claim_on(offset).is_some_and(|it| it.since <= *epoch);
        if !(*epoch < consumer.epoch && commit.offsets.iter().all(has_kept)) {
            self.current(&commit.membership)?;
        }
        // Clients commit by name. The positions in a deleted topic must not count for a new topic with that name.
        let mut unclaimed = commit.offsets.iter().filter(|it| claim_on(it).is_none()).peekable();
        let is_replaced = |offset: &Offset| {
            self.topic(&offset.partition.topic)
                .is_some_and(|it| it.partitions > 0 && it.id != topic_of(offset))
        };
        let is_suspect = unclaimed.peek().is_some()
            && (unclaimed.any(is_replaced) || self.reads_deleted_topic(consumer));
        ensure(!is_suspect, Refusal::UNKNOWN_TOPIC_OR_PARTITION)
    }

    /// Checks the member that reads offsets. Classic groups check none.
    pub(crate) fn check_reader(&self, membership: Option<&Membership>) -> Result<(), Refusal> {
        let membership = membership.filter(|_| self.head.has_consumer_protocol);
        membership.map_or(Ok(()), |it| self.current(it).map(drop))
    }

    fn reads_deleted_topic(&self, consumer: &Consumer) -> bool {
        let names = self.names_by_id();
        consumer.claims.iter().any(|it| !names.contains_key(&it.partition.topic))
    }
}

fn topic_of(offset: &Offset) -> TopicId {
    <[u8; 16]>::try_from(&offset.topic_id[..]).unwrap_or_default().into()
}
