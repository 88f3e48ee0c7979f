//! The one request of the consumer protocol. Most heartbeats change nothing, so each is first tried as a read.

use std::sync::Arc;

use quorate_core::Mutants;

use super::{Beat, Consumer, JOINING, PAUSED, PartitionId, PartitionIds, Standing};
use crate::group::{Group, Member};
use crate::limits::ensure;
use crate::{Membership, Refusal, Reply};

impl Group {
    /// Answers a heartbeat that changes nothing, or says that it needs an entry.
    pub(crate) fn try_beat(&self, beat: &Beat, mutants: Mutants) -> Result<Standing, Refusal> {
        let Membership { who, generation: epoch } = &beat.membership;
        let sender = self.sender_of(beat)?;
        let Some((member, consumer)) = sender.and_then(|id| self.consumer(id)) else {
            return Ok(Standing { needs_entry: true, ..Standing::default() });
        };
        let mut next = beat.update_consumer(consumer.clone());
        self.reconcile(&who.member, &mut next, beat.owned_partitions(), mutants);
        // A partition is handed out only with a new version. A delayed entry that lacks the partition could release it otherwise.
        let owned = beat.owned_partitions().filter(|_| beat.is_full());
        let has_missed_partition = owned.is_some_and(|all| {
            next.claims.iter().any(|it| all.binary_search(&it.partition).is_err())
        });
        let needs_entry = *epoch <= JOINING
            || has_missed_partition
            || next != *consumer
            || beat.session_timeout_ms != member.session_timeout_ms
            || beat.rebalance_timeout_ms.is_some_and(|it| it != member.rebalance_timeout_ms);
        Ok(Standing { needs_entry, ..self.standing(consumer, beat.is_full() && !needs_entry) })
    }

    /// Applies a heartbeat.
    pub(crate) fn beat(
        &mut self,
        beat: &Beat,
        members_max: usize,
        mutants: Mutants,
    ) -> Result<Reply, Refusal> {
        let (id, epoch) = (&beat.membership.who.member, beat.membership.generation);
        let sender = self.sender_of(beat)?.cloned();
        let version = sender.as_ref().and_then(|it| self.consumer(it)).map_or(0, |it| it.1.version);
        ensure(beat.version == Some(version), Refusal::COORDINATOR_LOAD_IN_PROGRESS)?;
        if epoch < JOINING {
            self.depart(id, epoch)?;
            return Ok(Reply::Standing(Standing { epoch, ..Standing::default() }));
        }
        let mut has_changed = self.learn(&beat.topics, beat.matches.as_ref()) || sender.is_none();
        if !self.head.has_consumer_protocol {
            self.upgrade(mutants)?;
            has_changed = true;
        }
        let former = sender.and_then(|it| self.members.remove(&it)).unwrap_or_default();
        let has_room = self.members.len() + self.reserved.len() < members_max;
        ensure(has_room, Refusal::GROUP_MAX_SIZE_REACHED)?;
        let before = former.consumer.as_deref().cloned().unwrap_or_default();
        let consumer = beat.update_consumer(before.clone());
        has_changed |= !consumer.subscribes_like(&before);
        self.members.insert(id.clone(), Arc::new(beat.update_member(&former, consumer)));
        let after = self.advance(id, has_changed, beat.owned_partitions(), mutants)?;
        let is_news = beat.is_full() || after.assigned() != before.assigned();
        Ok(Reply::Standing(self.standing(&after, is_news)))
    }

    /// The id of the record that a heartbeat continues: its own, or that of its former instance. A new member has none.
    fn sender_of<'a>(&'a self, beat: &'a Beat) -> Result<Option<&'a String>, Refusal> {
        let Membership { who, generation: epoch } = &beat.membership;
        if *epoch == JOINING {
            let is_known = self.members.contains_key(&who.member);
            let holder = who.instance.as_ref().and_then(|it| self.holder_of(it));
            let Some(holder) = holder.filter(|it| **it != who.member) else {
                return Ok(is_known.then_some(&who.member));
            };
            // A classic static member stops without a word.
            let is_free =
                self.consumer(holder).is_none_or(|(_, it)| it.is_classic || it.epoch == PAUSED);
            ensure(is_free && !is_known, Refusal::UNRELEASED_INSTANCE_ID)?;
            return Ok(Some(holder));
        }
        let consumer = self.member(who)?.consumer.as_deref().filter(|it| !it.is_classic);
        let consumer = consumer.ok_or(Refusal::UNKNOWN_MEMBER_ID)?;
        let has_missed_reply = *epoch == consumer.previous_epoch
            && beat
                .owned_partitions()
                .is_some_and(|all| all.iter().all(|it| consumer.claim(*it).is_some()));
        let is_current = *epoch < JOINING || *epoch == consumer.epoch || has_missed_reply;
        ensure(is_current, Refusal::FENCED_MEMBER_EPOCH)?;
        Ok(Some(&who.member))
    }

    fn depart(&mut self, id: &str, epoch: i32) -> Result<(), Refusal> {
        if epoch != PAUSED {
            self.end_session(id);
            return Ok(());
        }
        let found = self.consumer(id).filter(|(member, _)| member.instance.is_some());
        let (_, consumer) = found.ok_or(Refusal::INVALID_REQUEST)?;
        // Its target keeps the partitions for the next instance.
        let mut paused = Consumer { epoch, previous_epoch: epoch, ..consumer.clone() };
        paused.claims.retain(|it| !it.is_revoked && consumer.is_meant_to_have(it.partition));
        self.save(id, paused);
        Ok(())
    }

    fn standing(&self, consumer: &Consumer, with_assignment: bool) -> Standing {
        Standing {
            needs_entry: false,
            version: consumer.version,
            epoch: consumer.epoch,
            assignment: with_assignment.then(|| PartitionIds { all: consumer.assigned() }),
            is_waiting: consumer.claims.len() < consumer.target.len(),
            needs_topics: self.head.topics.iter().any(|it| !it.is_known),
        }
    }
}

impl Beat {
    /// A client sends all fields when it joins, and after an error. It may have missed its assignment then.
    fn is_full(&self) -> bool {
        self.rebalance_timeout_ms.is_some() && self.has_subscription() && self.owned.is_some()
    }

    fn owned_partitions(&self) -> Option<&[PartitionId]> {
        self.owned.as_ref().map(|it| it.all.as_slice())
    }

    fn update_consumer(&self, mut consumer: Consumer) -> Consumer {
        if self.membership.generation == JOINING {
            // A member that joins reads nothing, and names its whole subscription.
            consumer = Consumer {
                version: consumer.version,
                target: consumer.target,
                ..Consumer::default()
            };
        }
        if let Some(names) = &self.names {
            consumer.names.clone_from(&names.all);
        }
        if let Some(pattern) = &self.pattern {
            consumer.pattern.clone_from(pattern);
            consumer.user = if pattern.is_empty() { String::new() } else { self.user.clone() };
        }
        consumer.assignor = self.assignor.or(consumer.assignor);
        consumer.rack = self.rack.clone().or(consumer.rack);
        consumer
    }

    fn update_member(&self, former: &Member, consumer: Consumer) -> Member {
        Member {
            instance: self.membership.who.instance.clone().or_else(|| former.instance.clone()),
            client_id: self.client_id.clone(),
            client_host: self.client_host.clone(),
            session_timeout_ms: self.session_timeout_ms,
            rebalance_timeout_ms: self.rebalance_timeout_ms.unwrap_or(former.rebalance_timeout_ms),
            consumer: Some(Box::new(consumer)),
            ..Member::default()
        }
    }
}
