//! Committed offsets, and their expiry.

use bytes::{Buf, BufMut, Bytes};
use prost::Message;
use quorate_core::{SortedMap, SortedSet};
use quorate_engine::EngineError;

use crate::group::Group;
use crate::limits::{OFFSETS_BYTES_MAX, ensure};
use crate::store::{OFFSET, Store, damaged, decode, key, take_name};
use crate::transactions::staged::committed_key;
use crate::{Commit, Offset, Offsets, Outcomes, Partition, Phase, Refusal, Reply};

/// The record of an offset. Its numbers have fixed sizes, so that a commit seldom changes the group's record.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Record {
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) topic_id: Bytes,
    #[prost(sfixed64, required, tag = "2")]
    offset: i64,
    #[prost(sfixed32, required, tag = "3")]
    leader_epoch: i32,
    #[prost(string, tag = "4")]
    metadata: String,
    /// The shard's time.
    #[prost(fixed64, required, tag = "5")]
    pub(crate) committed_at_ms: u64,
    #[prost(uint64, optional, tag = "6")]
    retention_ms: Option<u64>,
    /// How often the shard had staged offsets, up to and with this one. It orders this offset among the staged ones.
    #[prost(fixed64, tag = "7")]
    pub(crate) stagings: u64,
}

/// Keys with their new records; none for those that are deleted.
pub(crate) type Changes = SortedMap<Bytes, Option<Bytes>>;

impl Store {
    pub(crate) fn may_commit(&self, id: &str, commit: &Commit) -> Result<(), Refusal> {
        match self.groups.get(id) {
            Some(group) => group.may_commit(commit),
            None if commit.membership.generation < 0 => Ok(()),
            None => Err(Refusal::GROUP_ID_NOT_FOUND),
        }
    }

    pub(crate) fn commit_offsets(
        &mut self,
        id: &str,
        mut commit: Commit,
    ) -> Result<Reply, EngineError> {
        if let Err(refusal) = self.may_commit(id, &commit)
            && !self.mutants.has("fences_only_before_proposing")
        {
            return Ok(Reply::Refused(refusal));
        }
        if self.continues_deleted_topic(id, &commit)? {
            return Ok(Reply::Refused(Refusal::ILLEGAL_GENERATION));
        }
        if let Err(refusal) = self.fence_by_topics(id, &commit) {
            return Ok(Reply::Refused(refusal));
        }
        if commit.only_advances {
            commit.offsets = self.advancing(id, std::mem::take(&mut commit.offsets))?;
        }
        let newest_topic = commit.newest_topic;
        let reply =
            self.write_offsets(id, self.changes_for(id, commit, self.ids.counters.stagings))?;
        if reply == Reply::Done(()) && newest_topic > self.group(id).head.newest_topic {
            self.shrink(id, |group| group.head.newest_topic = newest_topic);
        }
        Ok(reply)
    }

    /// Whether the group's own offsets show that a foreign epoch is that of a deleted topic, which the cluster has forgotten.
    pub(crate) fn continues_deleted_topic(
        &self,
        id: &str,
        commit: &Commit,
    ) -> Result<bool, EngineError> {
        for new in commit.offsets.iter().filter(|_| commit.had_foreign_epoch) {
            if let Some(old) = self.table.get(&offset_key(id, &new.partition))?
                && decode::<Record>(&old)?.topic_id != new.topic_id
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The offsets that are not behind the group's.
    fn advancing(&self, id: &str, offsets: Vec<Offset>) -> Result<Vec<Offset>, EngineError> {
        let mut kept = Vec::new();
        for new in offsets {
            let old = self.table.get(&offset_key(id, &new.partition))?;
            let old: Option<Record> = old.map(|it| decode(&it)).transpose()?;
            if old.is_none_or(|old| old.topic_id != new.topic_id || old.offset <= new.offset) {
                kept.push(new);
            }
        }
        Ok(kept)
    }

    /// The records of a commit's offsets.
    pub(crate) fn changes_for(&self, id: &str, commit: Commit, stagings: u64) -> Changes {
        let (committed_at_ms, retention_ms) = (self.now_ms, commit.retention_ms);
        let change = |Offset { partition, topic_id, offset, leader_epoch, metadata }| {
            let record = Record {
                topic_id,
                offset,
                leader_epoch,
                metadata,
                committed_at_ms,
                retention_ms,
                stagings,
            };
            (offset_key(id, &partition), Some(record.encode_to_vec().into()))
        };
        commit.offsets.into_iter().map(change).collect()
    }

    /// Refuses a commit that may be meant for a deleted topic. Clients name a topic only by its name, which another may have now.
    pub(crate) fn fence_by_topics(&mut self, id: &str, commit: &Commit) -> Result<(), Refusal> {
        let group = self.group(id);
        // It could replace an offset of the new topic with one that does not count.
        ensure(
            commit.topics_created >= group.head.newest_topic,
            Refusal::COORDINATOR_LOAD_IN_PROGRESS,
        )?;
        let unique_since = commit.unique_since.unwrap_or(commit.newest_topic);
        // With the consumer protocol, claims show which topics a member reads.
        if group.members.is_empty()
            || group.head.has_consumer_protocol
            || unique_since <= group.head.topics_at_assignment
        {
            return Ok(());
        }
        // A member that joins again would otherwise get the same assignment, and be refused again.
        self.shrink(id, Group::prepare);
        Err(Refusal::ILLEGAL_GENERATION)
    }

    pub(crate) fn delete_offsets(
        &mut self,
        id: &str,
        partitions: &[Partition],
    ) -> Result<Reply, EngineError> {
        let Some(group) = self.groups.get(id) else {
            return Ok(Reply::Refused(Refusal::GROUP_ID_NOT_FOUND));
        };
        let Some(topics) = group.topics() else {
            return Ok(Reply::Refused(Refusal::NON_EMPTY_GROUP));
        };
        let mut changes = Changes::new();
        let delete = |partition: &Partition| {
            if topics.contains(partition.topic.as_bytes()) {
                return Refusal::GROUP_SUBSCRIBED_TO_TOPIC;
            }
            changes.insert(offset_key(id, partition), None);
            Refusal::NONE
        };
        let each = partitions.iter().map(delete).collect();
        let staged =
            self.staged(id)?.into_keys().filter(|it| changes.contains_key(&committed_key(it)));
        let dropped: Changes = staged.map(|key| (key, None)).collect();
        let staged_bytes = self.bytes_after(group.head.staged_bytes, &dropped)?;
        self.write_offsets(id, changes)?;
        if !dropped.is_empty() {
            dropped.into_keys().for_each(|key| self.table.set(key, None));
            self.shrink(id, |group| group.head.staged_bytes = staged_bytes);
        }
        Ok(Reply::Outcomes(Outcomes { each }))
    }

    pub(crate) fn fetch_offsets(
        &self,
        id: &str,
        topics: &[String],
    ) -> Result<Offsets, EngineError> {
        let prefixes: SortedSet<_> = match topics {
            [] => [key(OFFSET, &[id])].into(),
            _ => topics.iter().map(|topic| key(OFFSET, &[id, topic])).collect(),
        };
        let mut offsets = Vec::new();
        for prefix in prefixes {
            for (key, record) in self.table.scan(&prefix)? {
                offsets.push(offset_in(&key, &record)?);
            }
        }
        Ok(Offsets { offsets, unstable: self.unstable(id)? })
    }

    /// Whether [`Store::expire_offsets`] would change anything.
    pub(crate) fn has_expired(
        &self,
        id: &str,
        now_ms: u64,
        retention_ms: u64,
    ) -> Result<bool, EngineError> {
        Ok(self.is_unused(id) || !self.expired(id, now_ms, retention_ms)?.is_empty())
    }

    /// Deletes the offsets that have expired, and then the group if it has nothing left.
    pub(crate) fn expire_offsets(
        &mut self,
        id: &str,
        retention_ms: u64,
    ) -> Result<(), EngineError> {
        self.write_offsets(id, self.expired(id, self.now_ms, retention_ms)?)?;
        if self.is_unused(id) {
            self.replace(id, None);
        }
        Ok(())
    }

    fn is_unused(&self, id: &str) -> bool {
        let is_unused = |group: &Group| {
            group.phase() == Phase::Empty
                && group.reserved.is_empty()
                && group.head.offsets_bytes == 0
                && group.head.staged_bytes == 0
        };
        self.groups.get(id).is_some_and(is_unused)
    }

    /// In an empty group, the retention counts from the commit or from the last member's leaving, whichever is later. In a
    /// stable group of consumers it counts from the commit, for the topics that no member reads. Other groups keep theirs.
    fn expired(&self, id: &str, now_ms: u64, retention_ms: u64) -> Result<Changes, EngineError> {
        let (group, mut expired) = (self.group(id), Changes::new());
        let used_at_ms = match group.phase() {
            _ if group.head.offsets_bytes == 0 || group.head.staged_bytes > 0 => {
                return Ok(expired);
            }
            Phase::Empty => group.head.emptied_at_ms,
            Phase::Stable => 0,
            Phase::PreparingRebalance | Phase::CompletingRebalance | Phase::Reconciling => {
                return Ok(expired);
            }
        };
        let Some(topics) = group.topics() else { return Ok(expired) };
        for (key, record) in self.table.scan(&key(OFFSET, &[id]))? {
            let record: Record = decode(&record)?;
            let due_ms = match record.retention_ms {
                Some(own) => record.committed_at_ms.saturating_add(own),
                None => record.committed_at_ms.max(used_at_ms).saturating_add(retention_ms),
            };
            if due_ms <= now_ms && !topics.contains(partition_in(&key)?.topic.as_bytes()) {
                expired.insert(key, None);
            }
        }
        Ok(expired)
    }

    /// The size of some records after changes to them.
    pub(crate) fn bytes_after(&self, before: u64, changes: &Changes) -> Result<u64, EngineError> {
        let mut after = before;
        for (key, record) in changes {
            let bytes =
                |record: Option<&Bytes>| record.map_or(0, |it| (key.len() + it.len()) as u64);
            after = (after + bytes(record.as_ref()))
                .saturating_sub(bytes(self.table.get(key)?.as_ref()));
        }
        Ok(after)
    }

    /// Makes all changes, or none.
    fn write_offsets(&mut self, id: &str, changes: Changes) -> Result<Reply, EngineError> {
        let before = self.group(id).head.offsets_bytes;
        let after = self.bytes_after(before, &changes)?;
        if after != before {
            let too_large = Refusal::INVALID_COMMIT_OFFSET_SIZE;
            let resize = |group: &mut Group| {
                group.head.offsets_bytes = after;
                // Transactions that were open together may have passed the limit.
                if after > OFFSETS_BYTES_MAX.max(before) {
                    Err(too_large)
                } else {
                    Ok(Reply::Done(()))
                }
            };
            if let refused @ Reply::Refused(_) = self.change(id, too_large, resize) {
                return Ok(refused);
            }
        }
        changes.into_iter().for_each(|(key, record)| self.set_offset(key, record));
        Ok(Reply::Done(()))
    }
}

pub(crate) fn offset_key(group: &str, partition: &Partition) -> Bytes {
    let mut key = key(OFFSET, &[group, &partition.topic]);
    key.put_i32(partition.index);
    key.into()
}

pub(crate) fn offset_in(key: &[u8], record: &[u8]) -> Result<Offset, EngineError> {
    let Record { topic_id, offset, leader_epoch, metadata, .. } = decode(record)?;
    Ok(Offset { partition: partition_in(key)?, topic_id, offset, leader_epoch, metadata })
}

pub(crate) fn partition_in(key: &[u8]) -> Result<Partition, EngineError> {
    let mut rest = &key[1..];
    take_name(&mut rest)?;
    let topic = take_name(&mut rest)?;
    Ok(Partition { topic, index: rest.try_get_i32().map_err(|_| damaged("a key is too short"))? })
}
