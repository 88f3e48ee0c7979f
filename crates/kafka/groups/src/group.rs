//! One group with its members, and what can be read from it. `rebalance.rs` and `consumers.rs` change it.

use std::sync::Arc;

use bytes::{Buf, Bytes};
use quorate_core::{SortedMap, SortedSet};

use crate::consumers::{Consumer, Matches, Topic};
use crate::limits::ensure;
use crate::{
    Assigned, Commit, Description, Identity, Joined, MemberDescription, Membership, Protocol,
    Refusal, Reply, Summary,
};

/// The protocol type whose metadata begins with a list of topics.
pub(crate) const CONSUMER: &str = "consumer";
/// About what a group or a member takes of memory beside its strings.
const OVERHEAD_BYTES: usize = 256;

/// Where a group is in its cycle.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum Phase {
    /// It has no members.
    Empty = 0,
    /// It waits for its members to join again.
    PreparingRebalance = 1,
    /// It waits for its leader to assign.
    CompletingRebalance = 2,
    /// Each member has an assignment.
    Stable = 3,
    /// It has the consumer protocol, and a member has not reached its target.
    Reconciling = 4,
}

impl Phase {
    /// Kafka's name for it.
    pub fn name(self) -> &'static str {
        match self {
            Phase::Empty => "Empty",
            Phase::PreparingRebalance => "PreparingRebalance",
            Phase::CompletingRebalance => "CompletingRebalance",
            Phase::Stable => "Stable",
            Phase::Reconciling => "Reconciling",
        }
    }
}

/// The record of a group.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Head {
    #[prost(enumeration = "Phase", tag = "1")]
    pub(crate) phase: i32,
    #[prost(int32, tag = "2")]
    pub(crate) generation: i32,
    #[prost(string, tag = "3")]
    pub(crate) protocol_type: String,
    #[prost(string, tag = "4")]
    pub(crate) protocol: String,
    #[prost(string, tag = "5")]
    pub(crate) leader: String,
    /// Whether the group was empty before this rebalance. Then only a timeout ends it, since more members may be starting.
    #[prost(bool, tag = "6")]
    pub(crate) is_gathering: bool,
    /// The shard's time when the last member left.
    #[prost(uint64, tag = "7")]
    pub(crate) emptied_at_ms: u64,
    /// The size of the group's offsets; 0 if it has none.
    #[prost(uint64, tag = "8")]
    pub(crate) offsets_bytes: u64,
    /// The [`Sync::topics_created`](crate::Sync::topics_created) of the last assignments.
    #[prost(uint64, tag = "9")]
    pub(crate) topics_at_assignment: u64,
    /// The highest [`Commit::newest_topic`](crate::Commit::newest_topic) so far.
    #[prost(uint64, tag = "10")]
    pub(crate) newest_topic: u64,
    /// The size of the offsets that open transactions have for the group.
    #[prost(uint64, tag = "11")]
    pub(crate) staged_bytes: u64,
    /// With the consumer protocol, the generation is the group's epoch. This and the next fields need level 18.
    #[prost(bool, tag = "20")]
    pub(crate) has_consumer_protocol: bool,
    /// In the order of their names.
    #[prost(message, repeated, tag = "21")]
    pub(crate) topics: Vec<Topic>,
    #[prost(message, repeated, tag = "22")]
    pub(crate) matches: Vec<Matches>,
}

/// The record of a member. That of a reserved id has only a session timeout.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Member {
    #[prost(string, optional, tag = "1")]
    pub(crate) instance: Option<String>,
    #[prost(string, tag = "2")]
    pub(crate) client_id: String,
    #[prost(string, tag = "3")]
    pub(crate) client_host: String,
    #[prost(uint32, tag = "4")]
    pub(crate) session_timeout_ms: u32,
    #[prost(uint32, tag = "5")]
    pub(crate) rebalance_timeout_ms: u32,
    /// Only a classic member has any.
    #[prost(message, repeated, tag = "6")]
    pub(crate) protocols: Vec<Protocol>,
    /// It counts only while the group is stable.
    #[prost(bytes = "bytes", tag = "7")]
    pub(crate) assignment: Bytes,
    /// The last generation that it asked to be in.
    #[prost(int32, tag = "8")]
    pub(crate) joined: i32,
    /// The last generation in which it asked for its assignment.
    #[prost(int32, tag = "9")]
    pub(crate) synced: i32,
    /// All members of a group with the consumer protocol have it.
    #[prost(message, optional, boxed, tag = "10")]
    pub(crate) consumer: Option<Box<Consumer>>,
    /// Its epoch when the group became classic again. That counts as its generation until the rebalance ends.
    #[prost(int32, optional, tag = "11")]
    pub(crate) last_epoch: Option<i32>,
}

/// Members by their ids. A changed copy of a group shares those that have not changed.
pub(crate) type Members = SortedMap<String, Arc<Member>>;

#[derive(Clone, Default)]
pub(crate) struct Group {
    pub(crate) head: Head,
    pub(crate) members: Members,
    /// The ids that were given out with `MEMBER_ID_REQUIRED`.
    pub(crate) reserved: Members,
}

impl Member {
    pub(crate) fn metadata(&self, protocol: &str) -> Option<&Bytes> {
        self.protocols.iter().find(|it| it.name == protocol).map(|it| &it.metadata)
    }

    /// The topics that a consumer names in any of its protocols; none if its metadata is not a consumer's.
    pub(crate) fn topics(&self) -> Option<SortedSet<&[u8]>> {
        let mut topics = SortedSet::new();
        for Protocol { metadata, .. } in &self.protocols {
            // All versions begin alike.
            let mut rest = metadata.get(2..)?;
            for _ in 0..rest.try_get_u32().ok()? {
                let length = rest.try_get_u16().ok()?;
                topics.insert(rest.split_off(..length.into())?);
            }
        }
        Some(topics)
    }

    fn bytes(&self) -> usize {
        let protocols = self.protocols.iter().map(|it| 64 + it.name.len() + it.metadata.len());
        let names = self.instance.as_ref().map_or(0, String::len)
            + self.client_id.len()
            + self.client_host.len();
        let consumer = self.consumer.as_deref().map_or(0, Consumer::bytes);
        OVERHEAD_BYTES + names + consumer + protocols.sum::<usize>() + self.assignment.len()
    }
}

impl Group {
    pub(crate) fn phase(&self) -> Phase {
        self.head.phase()
    }

    pub(crate) fn next_generation(&self) -> i32 {
        self.head.generation.checked_add(1).unwrap_or(1)
    }

    /// Whether a member waits for the next generation.
    pub(crate) fn has_joined(&self, member: &Member) -> bool {
        member.joined == self.next_generation()
    }

    /// What the group counts towards the limits.
    pub(crate) fn bytes(&self, id: &str) -> usize {
        let members = self.members.iter().chain(&self.reserved);
        let Head { protocol_type, protocol, leader, topics, matches, .. } = &self.head;
        let names = id.len() + protocol_type.len() + protocol.len() + leader.len();
        let topics: usize =
            topics.iter().map(Topic::bytes).chain(matches.iter().map(Matches::bytes)).sum();
        OVERHEAD_BYTES
            + names
            + topics
            + members.map(|(id, it)| id.len() + it.bytes()).sum::<usize>()
    }

    /// The id of the member that has an instance id.
    pub(crate) fn holder_of(&self, instance: &str) -> Option<&String> {
        let mut members = self.members.iter();
        members.find(|(_, it)| it.instance.as_deref() == Some(instance)).map(|(id, _)| id)
    }

    pub(crate) fn member(&self, who: &Identity) -> Result<&Arc<Member>, Refusal> {
        match (self.members.get(&who.member), &who.instance) {
            (Some(member), instance) if instance.is_none() || *instance == member.instance => {
                Ok(member)
            }
            (_, Some(instance)) if self.holder_of(instance).is_some() => {
                Err(Refusal::FENCED_INSTANCE_ID)
            }
            _ => Err(Refusal::UNKNOWN_MEMBER_ID),
        }
    }

    /// The member, if it knows the group's generation, or with the consumer protocol its own epoch.
    pub(crate) fn current(&self, membership: &Membership) -> Result<&Arc<Member>, Refusal> {
        let member = self.member(&membership.who)?;
        let (expected, refusal) = match &member.consumer {
            Some(it) if it.is_classic => (it.epoch, Refusal::ILLEGAL_GENERATION),
            Some(it) => (it.epoch, Refusal::STALE_MEMBER_EPOCH),
            None => {
                (member.last_epoch.unwrap_or(self.head.generation), Refusal::ILLEGAL_GENERATION)
            }
        };
        ensure(membership.generation == expected, refusal)?;
        Ok(member)
    }

    /// Members may commit while a rebalance is prepared: they still have their partitions.
    pub(crate) fn may_commit(&self, commit: &Commit) -> Result<(), Refusal> {
        if commit.membership.generation < 0 && self.phase() == Phase::Empty {
            return Ok(());
        }
        self.check_committer(commit)?;
        ensure(self.phase() != Phase::CompletingRebalance, Refusal::REBALANCE_IN_PROGRESS)
    }

    pub(crate) fn heartbeat(&self, membership: &Membership) -> Result<Reply, Refusal> {
        self.current(membership)?;
        let must_join =
            self.phase() == Phase::PreparingRebalance || self.must_join(&membership.who.member);
        ensure(!must_join, Refusal::REBALANCE_IN_PROGRESS)?;
        Ok(Reply::Done(()))
    }

    /// The answer for a member that has joined.
    pub(crate) fn joined(&self, who: &Identity) -> Result<Reply, Refusal> {
        let member = self.member(who)?;
        // If the group was converted while the member waited, its join must be repeated.
        ensure(!self.head.has_consumer_protocol, Refusal::REBALANCE_IN_PROGRESS)?;
        if self.phase() != Phase::PreparingRebalance {
            return Ok(Reply::Joined(self.generation_for(&who.member)));
        }
        ensure(self.has_joined(member), Refusal::REBALANCE_IN_PROGRESS)?;
        Ok(Reply::Pending(()))
    }

    pub(crate) fn generation_for(&self, member: &str) -> Joined {
        let head = &self.head;
        let describe = |(id, member): (&String, &Arc<Member>)| MemberDescription {
            who: Identity { member: id.clone(), instance: member.instance.clone() },
            metadata: member.metadata(&head.protocol).cloned().unwrap_or_default(),
            ..MemberDescription::default()
        };
        let members = (member == head.leader).then(|| self.members.iter().map(describe).collect());
        Joined {
            generation: head.generation,
            protocol_type: head.protocol_type.clone(),
            protocol: head.protocol.clone(),
            leader: head.leader.clone(),
            skips_assignment: false,
            members: members.unwrap_or_default(),
        }
    }

    /// The answer for a member that has asked for its assignment.
    pub(crate) fn assigned(&self, membership: &Membership) -> Result<Reply, Refusal> {
        let member = self.current(membership)?;
        match self.phase() {
            _ if self.head.has_consumer_protocol => member.assigned_by_coordinator(),
            Phase::CompletingRebalance => Ok(Reply::Pending(())),
            Phase::Stable => Ok(Reply::Assigned(Assigned {
                protocol_type: self.head.protocol_type.clone(),
                protocol: self.head.protocol.clone(),
                assignment: member.assignment.clone(),
            })),
            Phase::Empty | Phase::PreparingRebalance | Phase::Reconciling => {
                Err(Refusal::REBALANCE_IN_PROGRESS)
            }
        }
    }

    pub(crate) fn is_of_consumers(&self) -> bool {
        self.head.protocol_type == CONSUMER
    }

    /// The topics that the members read; none if that is not known.
    pub(crate) fn topics(&self) -> Option<SortedSet<&[u8]>> {
        let mut topics = SortedSet::new();
        for member in self.members.values() {
            match &member.consumer {
                Some(consumer) => topics.extend(self.subscription(consumer).map(String::as_bytes)),
                None => topics.extend(member.topics().filter(|_| self.is_of_consumers())?),
            }
        }
        Some(topics)
    }

    pub(crate) fn summary(&self, id: &str) -> Summary {
        let protocol_type = self.head.protocol_type.clone();
        Summary {
            group: id.into(),
            protocol_type,
            phase: self.head.phase,
            has_consumer_protocol: self.head.has_consumer_protocol,
        }
    }

    pub(crate) fn describe(&self, id: &str) -> Description {
        let is_stable = self.phase() == Phase::Stable;
        let if_stable =
            |bytes: Option<&Bytes>| bytes.filter(|_| is_stable).cloned().unwrap_or_default();
        let describe = |(id, member): (&String, &Arc<Member>)| MemberDescription {
            who: Identity { member: id.clone(), instance: member.instance.clone() },
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            metadata: if_stable(member.metadata(&self.head.protocol)),
            assignment: if_stable(Some(&member.assignment)),
            consumer: member.consumer.clone(),
        };
        let protocol = match self.head.has_consumer_protocol {
            true => self.assignor().name(),
            false if is_stable => self.head.protocol.as_str(),
            false => "",
        };
        Description {
            summary: self.summary(id),
            generation: self.head.generation,
            protocol: protocol.into(),
            topics: self.head.topics.clone(),
            members: self.members.iter().map(describe).collect(),
        }
    }
}
