//! Plans a new log from the remains of a damaged one, for replicas that no other node has.
//!
//! The new log has all sound records. Each group that lacks an entry then gets further records, which override its log:
//!
//! | the lost entry | what becomes of it |
//! |---|---|
//! | is in the group's durable state | The log begins after that state, and nothing is lost. |
//! | was a batch, as its header or a gap in its producer's sequence shows | A batch without records takes its offsets. |
//! | is any other | An empty entry takes its place, and the later entries stay. |
//!
//! A damaged record is *attributed* to a group only if its bytes decode exactly, and continue that group's log. Any other may
//! have been the last write of any group.

#[cfg(test)]
mod tests;

use std::sync::Arc;

use bytes::Bytes;
use quorate_core::{GroupId, Mutants, NodeId, RequestId, SortedMap, SortedSet};
use quorate_engine::EngineError;
use quorate_hosting::{Durable, KeyspaceList, marker_of};
use quorate_kafka_log::{EntryRemains, Partition, PartitionReplay, Volume};
use quorate_multiraft::directory::Kind;
use quorate_multiraft::wire::{self, WireError};
use quorate_multiraft::{Logs, Model, ROOT, Record, RecordBody};
use quorate_raft::{self as raft, Entry, Index, Membership, Origin, Snapshot, Term};

/// Acknowledged writes that the new log lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Loss {
    /// A batch of a partition. Its offsets stay unused.
    Batch {
        /// The partition.
        group: GroupId,
        /// How many records it had.
        records: i32,
        /// It began here or later.
        offset_min: i64,
    },
    /// Sound batches that the partition refuses without a lost entry, for example without the end of an earlier transaction.
    Refused {
        /// The partition.
        group: GroupId,
        /// Their producer's id; -1 if they have none.
        producer: i64,
        /// How many they are.
        batches: u64,
    },
    /// Entries whose contents are unknown.
    Entries {
        /// Their group.
        group: GroupId,
        /// How many they are.
        count: u64,
        /// How many later entries are applied without them.
        later: u64,
    },
    /// So many records that could not be attributed. They include those of the other losses, and may have had further writes.
    Records(u64),
}

/// What makes the sound records a whole log.
#[derive(Debug, Default)]
pub struct SalvagePlan {
    /// The records that follow the sound ones.
    pub records: Vec<Bytes>,
    /// What is lost for good.
    pub losses: Vec<Loss>,
    /// The partitions that had a damaged record. Their own copy of its batch may be the same file.
    pub suspects: Vec<GroupId>,
    /// Whether each damaged record is of a partition that has it durably, and that has no other voter.
    pub is_harmless: bool,
    /// The newest members of root, if this log has root and they are known.
    pub members: Option<Arc<Membership>>,
}

/// Takes the records of a damaged log in their order.
#[derive(Default)]
pub struct LogSalvage {
    /// For all but the entries.
    logs: Logs,
    groups: SortedMap<GroupId, GroupRemains>,
    unattributed: u64,
}

/// How far a group's volume has come.
struct StoredState {
    applied: Snapshot,
    /// Only in a partition.
    partition: Option<PartitionReplay>,
}

/// A group's log, which may have gaps.
#[derive(Default)]
struct GroupRemains {
    base: Snapshot,
    entries: SortedMap<Index, Entry>,
    /// The entries that come from damaged records.
    doubtful: SortedSet<Index>,
    has_damaged_record: bool,
}

impl LogSalvage {
    /// Takes a record whose checksum is right.
    ///
    /// # Errors
    /// If this version does not know it.
    pub fn add_sound(&mut self, bytes: Bytes) -> Result<(), WireError> {
        let record = wire::decode_record(bytes)?;
        let RecordBody::Raft(body) = &record.record else { return Ok(()) };
        let group = self.groups.entry(record.group).or_default();
        match body {
            raft::Record::Appended { after, entries, .. } => {
                self.unattributed += u64::from(group.is_contradicted(*after, entries));
                group.append(*after, entries, false);
            }
            raft::Record::Compacted { snapshot, keeps_tail, .. } => {
                group.entries.retain(|index, _| *keeps_tail && *index > snapshot.index);
                group.base = snapshot.clone();
            }
            _ => {}
        }
        self.logs.fold(1, record);
        Ok(())
    }

    /// Takes the bytes in the place of a damaged record.
    pub fn add_damaged(&mut self, bytes: &Bytes) {
        if self.attribute(bytes).is_none() {
            self.unattributed += 1;
        }
    }

    /// Compares the logs with the volumes of a node. `kind_of` gives the noted kind of an engine.
    ///
    /// # Errors
    /// If a volume cannot be read now.
    pub fn plan(
        mut self,
        me: NodeId,
        (keyspaces, mut volumes): (KeyspaceList, Durable),
        kind_of: &dyn Fn(GroupId) -> Option<Kind>,
    ) -> Result<SalvagePlan, EngineError> {
        let mut plan =
            SalvagePlan { is_harmless: self.unattributed == 0, ..SalvagePlan::default() };
        // The damaged records that fit no sound record of their group.
        let mut unclaimed = 0;
        // Root's store names the members, also if no record of root is left.
        self.groups.entry(ROOT).or_default();
        for (group, mut remains) in self.groups {
            let mut durable = self.logs.groups.remove(&group).unwrap_or_default();
            if remains.drop_unconfirmed(durable.commit) {
                unclaimed += 1;
            }
            let last = remains.last_index().max(durable.commit);
            let count = last.0.saturating_sub(remains.base.index.0);
            let is_whole = !remains.has_damaged_record && remains.entries.len() as u64 == count;
            if is_whole && self.unattributed == 0 && group != ROOT {
                continue;
            }
            let Some(state) = StoredState::take(keyspaces, &mut volumes, group, kind_of(group))?
            else {
                continue;
            };
            if group == ROOT {
                plan.members = remains.newest_members(&state.applied);
            }
            if self.unattributed > 0 {
                // A lost record may have begun a run or a term. Neither number must be used twice.
                let terms = remains.entries.values().map(|it| it.term).chain([state.applied.term]);
                let term = Term(terms.fold(durable.term, Term::max).0 + self.unattributed);
                (durable.term, durable.vote) = (term, None);
                durable.boot += self.unattributed;
                plan.add(group, raft::Record::Booted { boot: durable.boot, born: durable.born });
                plan.add(group, raft::Record::Voted { term, vote: None });
            }
            if is_whole {
                continue;
            }
            let is_partition = state.partition.is_some();
            plan.suspects.extend(is_partition.then_some(group));
            plan.is_harmless &= is_partition && remains.has_only_voter(me, &state.applied);
            // A state that ends before the log is lost, whatever becomes of the log.
            if state.applied.index >= remains.base.index {
                remains.base = state.applied;
            }
            plan.rewrite((me, group), remains, durable, (last, state.partition));
        }
        let unknown = self.unattributed + unclaimed;
        plan.losses.extend((unknown > 0).then_some(Loss::Records(unknown)));
        plan.is_harmless &= plan.losses.is_empty() && !plan.suspects.is_empty();
        Ok(plan)
    }

    fn attribute(&mut self, bytes: &Bytes) -> Option<()> {
        let (record, mut again) = (wire::decode_record(bytes.clone()).ok()?, Vec::new());
        // Decoding passes over a field whose tag is damaged.
        wire::encode_record(&record, &mut again);
        let RecordBody::Raft(raft::Record::Appended { after, entries, .. }) = &record.record else {
            return None;
        };
        // If the group's earlier records were released, its later ones must show that this one fits.
        let last =
            self.groups.get(&record.group).map(GroupRemains::last_index).filter(|it| it.0 > 0);
        if again != *bytes || last.is_some_and(|it| it != *after) || after.0 > u64::MAX / 2 {
            return None;
        }
        let group = self.groups.entry(record.group).or_default();
        group.append(*after, entries, true);
        Some(())
    }
}

impl StoredState {
    /// Opens and closes a group's volume, to find how far its state has come. `kind` is that of its engine, if that is noted.
    /// None if there is no such volume, or its state is damaged.
    fn take(
        keyspaces: KeyspaceList,
        volumes: &mut Durable,
        group: GroupId,
        kind: Option<Kind>,
    ) -> Result<Option<Self>, EngineError> {
        let of_partition = volumes.volumes_mut::<Volume>().and_then(|it| it.remove(&group));
        // Earlier versions had only Redis shards beside root, and noted no kind.
        let keyspace = keyspaces.find(kind.unwrap_or(Kind::SLOTS));
        let (marker, partition) = match (of_partition, volumes.engines.remove(&group), keyspace) {
            (Some(volume), _, _) => {
                let opened = Partition::open(volume, &Mutants::NONE);
                let replay = PartitionReplay::of(&opened.state);
                (marker_of(opened)?, Some(replay))
            }
            (None, Some(engine), _) if group == ROOT => {
                (quorate_kv::store::applied_in(&engine)?, None)
            }
            (None, Some(engine), Some(keyspace)) => (keyspace.marker_in(engine)?, None),
            (None, _, _) => return Ok(None),
        };
        let applied = marker.map_or(Ok(Snapshot::default()), wire::decode_snapshot);
        Ok(applied.ok().map(|applied| StoredState { applied, partition }))
    }
}

impl GroupRemains {
    fn last_index(&self) -> Index {
        self.entries.last_key_value().map_or(self.base.index, |(index, _)| *index)
    }

    fn append(&mut self, after: Index, entries: &[Entry], is_damaged: bool) {
        while self.entries.last_key_value().is_some_and(|(index, _)| *index > after) {
            self.entries.pop_last();
        }
        self.doubtful.retain(|index| *index <= after);
        self.has_damaged_record |= is_damaged;
        for (index, entry) in (after.0 + 1..).map(Index).zip(entries) {
            self.entries.insert(index, entry.clone());
            self.doubtful.extend(is_damaged.then_some(index));
        }
    }

    /// Whether sound entries have other proposals in the place of doubtful ones. Those may have been of another group.
    fn is_contradicted(&self, after: Index, entries: &[Entry]) -> bool {
        (after.0 + 1..).map(Index).zip(entries).any(|(index, sound)| {
            self.doubtful.contains(&index)
                && self.entries.get(&index).is_some_and(|it| it.origin != sound.origin)
        })
    }

    /// Drops the entries if all come from damaged records, and follow no sound record. Returns whether it has.
    fn drop_unconfirmed(&mut self, commit: Index) -> bool {
        let first = self.entries.first_key_value().map(|(index, _)| *index);
        let is_unconfirmed = first.is_some_and(|it| it > self.base.index.max(commit).next())
            && self.entries.keys().all(|it| self.doubtful.contains(it));
        if is_unconfirmed {
            self.entries.clear();
        }
        is_unconfirmed
    }

    /// Whether no other vote has counted since a state. The log may have added voters that the state does not show yet.
    fn has_only_voter(&self, me: NodeId, applied: &Snapshot) -> bool {
        let later = self.entries.iter().filter(|(index, _)| **index > applied.index);
        let mut logged = later.filter_map(|(_, it)| it.membership.as_ref());
        applied.membership.is_only_voter(me)
            && (self.base.index <= applied.index || self.base.membership.is_only_voter(me))
            && logged.all(|it| it.is_only_voter(me))
    }

    fn newest_members(&self, applied: &Snapshot) -> Option<Arc<Membership>> {
        let sound = self.entries.iter().rev().filter(|(index, _)| !self.doubtful.contains(index));
        let logged = sound.filter(|(index, _)| **index > applied.index);
        let logged = logged.filter_map(|(_, it)| it.membership.as_ref());
        let mut all = logged.chain([&applied.membership, &self.base.membership]);
        all.find(|it| !it.members.is_empty()).cloned()
    }
}

impl SalvagePlan {
    fn add(&mut self, group: GroupId, record: raft::Record) {
        let mut bytes = Vec::new();
        wire::encode_record(&Record::of_raft(group, record), &mut bytes);
        self.records.push(bytes.into());
    }

    /// Adds the records of a group's whole log from its base on, and notes what they lack.
    fn rewrite(
        &mut self,
        (me, group): (NodeId, GroupId),
        GroupRemains { base, mut entries, doubtful, .. }: GroupRemains,
        durable: raft::Durable,
        (last, partition): (Index, Option<PartitionReplay>),
    ) {
        // A lost entry gets the term before it. An empty log's is 0, and a start drops a log with an entry of that term.
        let (indexes, mut last_term) = (base.index.0 + 1..=last.0, base.term.max(Term(1)));
        // An entry without an origin is not applied.
        let origin = Some(Origin { node: me, boot: durable.boot, request: RequestId(0) });
        self.add(group, durable.into_record_at(base));
        let remains = indexes.clone().map(Index).map(|index| match entries.get(&index) {
            Some(it) if !doubtful.contains(&index) => EntryRemains::Sound(it.payload.clone()),
            found => EntryRemains::Damaged(found.map(|it| it.payload.clone()).unwrap_or_default()),
        });
        let mut mended = partition.map(|it| it.mend(remains.collect())).unwrap_or_default();
        let (mut count, mut later) = (0, 0);
        for (at, index) in indexes.map(Index).enumerate() {
            let empty =
                Entry { term: last_term, origin: None, payload: Bytes::new(), membership: None };
            let entry = match entries.remove(&index) {
                Some(sound) if !doubtful.contains(&index) => {
                    later += u64::from(count > 0 && sound.origin.is_some());
                    sound
                }
                _ => {
                    if let Some(filler) = mended.fillers.remove(&at) {
                        let (records, offset_min) = (filler.records, filler.offset);
                        self.losses.push(Loss::Batch { group, records, offset_min });
                        Entry { origin, payload: filler.payload, ..empty }
                    } else {
                        count += 1;
                        empty
                    }
                }
            };
            last_term = entry.term;
            // The only voter has committed all that it has synced.
            let (after, entries) = (index.previous(), vec![entry]);
            self.add(group, raft::Record::Appended { after, entries, commit: index });
        }
        self.losses.extend((count > 0).then_some(Loss::Entries { group, count, later }));
        let refused = mended.refused.into_iter();
        self.losses.extend(refused.map(|(producer, batches)| Loss::Refused {
            group,
            producer,
            batches,
        }));
    }
}
