//! The changes of a shard's offsets and groups, in their order. Clients read them as the topic `__consumer_offsets`.
//!
//! The journal is part of the replicated state, so a change has the same position on every replica. It begins with the first
//! entry that has the cluster's time, which leaders write from feature level 18 on.
//!
//! | key | record |
//! |---|---|
//! | `H` | the journal's progress |
//! | `J`, position in 8 bytes | a change: the key of an offset or a group, with its new value |
//! | `K`, the key of an offset or a group | the key of the change that has its value in the compacted part |
//!
//! An entry that fails must change nothing. So all reads are planned before the entry executes, and all writes follow it.

mod compaction;
mod messages;
mod reads;

use std::ops::Range;

use bytes::Bytes;
use prost::Message;
use quorate_engine::EngineError;
use quorate_multiraft::model::Table;

use crate::group::Group;
use crate::offsets::{Changes, Record};
use crate::store::{HEAD, OFFSET, Store, damaged, decode, key, take_name};
use crate::{Listing, Phase, Reply};
pub use messages::{Change, Generation, Page, ReadJournal, Retract};

const PROGRESS_KEY: &[u8] = b"H";
const CHANGE: u8 = b'J';
const COMPACTED: u8 = b'K';
/// About how many bytes one entry backfills or retracts, and the least that it compacts.
const STEP_BYTES: usize = 64 << 10;
/// What the search in one group counts towards that.
const SEARCH_BYTES: usize = 256;
/// How many positions a restore or a recovery skips. Readers may have seen changes that were lost.
const RESTORE_MARGIN: u64 = 1 << 34;

#[derive(Default)]
pub(crate) struct Journal {
    progress: Progress,
    /// The changes of the entry that is being applied.
    noted: Vec<Noted>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Progress {
    #[prost(bool, tag = "1")]
    has_begun: bool,
    /// The position after the last change.
    #[prost(uint64, tag = "2")]
    end: u64,
    /// The lowest position for new changes.
    #[prost(uint64, tag = "3")]
    floor: u64,
    /// The highest cluster time so far.
    #[prost(uint64, tag = "4")]
    time_ms: u64,
    /// The groups and offsets from this key on are older than the journal, and yet to be added. None once all are.
    #[prost(bytes = "bytes", optional, tag = "5")]
    backfill_from: Option<Bytes>,
    /// Below this position, each key has at most one value.
    #[prost(uint64, tag = "6")]
    compacted: u64,
    /// The size of the changes from there on.
    #[prost(uint64, tag = "7")]
    recent_bytes: u64,
    /// Below this position there are no tombstones.
    #[prost(uint64, tag = "8")]
    purged: u64,
}

/// The record of a change.
#[derive(Clone, PartialEq, prost::Message)]
struct Stored {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
    /// The record of an offset, or a [`Generation`]; none in a tombstone.
    #[prost(bytes = "bytes", optional, tag = "2")]
    value: Option<Bytes>,
    #[prost(uint64, tag = "3")]
    appended_at_ms: u64,
    #[prost(uint64, tag = "4")]
    happened_at_ms: u64,
    /// The shard's time, by which tombstones expire.
    #[prost(uint64, tag = "5")]
    shard_ms: u64,
}

/// A change that has no position yet.
struct Noted {
    key: Bytes,
    value: Option<Bytes>,
    age_ms: u64,
}

/// What the journal does with an entry, beside adding the entry's own changes.
pub(crate) struct Plan {
    progress: Progress,
    time_ms: u64,
    backfilled: Vec<Noted>,
    compaction: Changes,
}

impl Journal {
    pub(crate) fn load(table: &Table) -> Result<Self, EngineError> {
        let progress = table.get(PROGRESS_KEY)?.map(|it| decode::<Progress>(&it)).transpose()?;
        Ok(Journal { progress: progress.unwrap_or_default(), noted: Vec::new() })
    }

    /// Whether this replica can answer a read from this position. A higher one may be from a newer leader.
    pub(crate) fn has_reached(&self, position: u64) -> bool {
        position <= self.progress.end.max(self.progress.floor)
    }

    /// Notes a group that has completed a rebalance, has replaced a static member, or was deleted.
    pub(crate) fn note_group(&mut self, id: &str, old: Option<&Group>, new: Option<&Group>) {
        let value = match (old, new) {
            (Some(_), None) => None,
            (_, Some(new)) if is_settled(new) && !old.is_some_and(|old| is_alike(old, new)) => {
                Some(generation_record(id, new))
            }
            _ => return,
        };
        self.noted.push(Noted { key: key(HEAD, &[id]).into(), value, age_ms: 0 });
    }
}

impl Store {
    /// Sets or deletes a committed or a staged offset. Only a committed one goes into the journal.
    pub(crate) fn set_offset(&mut self, key: Bytes, record: Option<Bytes>) {
        if key.first() == Some(&OFFSET) {
            self.journal.noted.push(Noted { key: key.clone(), value: record.clone(), age_ms: 0 });
        }
        self.table.set(key, record);
    }

    /// Whether the journal may lack some groups or offsets, which further entries would add.
    pub(crate) fn needs_backfill(&self) -> bool {
        let progress = &self.journal.progress;
        !self.groups.is_empty() && (!progress.has_begun || progress.backfill_from.is_some())
    }

    /// Reads what the journal needs for the next entry, which may have the cluster's time. None if there is no journal yet.
    pub(crate) fn plan_journal(&self, time_ms: Option<u64>) -> Result<Option<Plan>, EngineError> {
        let mut progress = self.journal.progress.clone();
        if !progress.has_begun {
            if time_ms.is_none() {
                return Ok(None);
            }
            (progress.has_begun, progress.backfill_from) = (true, Some(Bytes::new()));
        }
        let backfilled = self.backfill(&mut progress)?;
        let compaction = compaction::plan(&self.table, &mut progress, self.now_ms)?;
        let time_ms = time_ms.unwrap_or(progress.time_ms);
        Ok(Some(Plan { progress, time_ms, backfilled, compaction }))
    }

    /// Executes the plan, and adds the changes of the entry that was applied since.
    pub(crate) fn write_journal(&mut self, plan: Option<Plan>) {
        let noted = std::mem::take(&mut self.journal.noted);
        let Some(Plan { mut progress, time_ms, backfilled, compaction }) = plan else { return };
        compaction.into_iter().for_each(|(key, record)| self.table.set(key, record));
        for Noted { key, value, age_ms } in backfilled.into_iter().chain(noted) {
            progress.time_ms = progress.time_ms.max(time_ms);
            let stored = Stored {
                key,
                value,
                appended_at_ms: progress.time_ms,
                happened_at_ms: time_ms.saturating_sub(age_ms),
                shard_ms: self.now_ms,
            };
            let (position, record) = (progress.end.max(progress.floor), stored.encode_to_vec());
            progress.end = position + 1;
            progress.recent_bytes += record.len() as u64;
            self.table.set(change_key(position), Some(record.into()));
        }
        self.save_progress(progress);
    }

    /// After a restore or a recovery, the journal repeats the whole state, beyond the positions that readers have.
    pub(crate) fn restore_journal(&mut self, last_token: u64) {
        self.journal.noted.clear();
        let mut progress = self.journal.progress.clone();
        if progress.has_begun {
            progress.floor = progress.end.max(progress.floor) + RESTORE_MARGIN;
            progress.backfill_from = Some(Bytes::new());
        } else if self.table.marker().is_empty() {
            // The state is lost with its positions. The fencing tokens take a larger leap at each recovery.
            progress.floor = last_token;
        }
        self.save_progress(progress);
    }

    /// Executes [`Command::Retract`](crate::Command::Retract).
    pub(crate) fn retract(&mut self, retract: Retract) -> Result<Reply, EngineError> {
        let (mut noted, mut bytes, mut reply) = (Vec::new(), 0, Reply::Done(()));
        for (id, group) in self.groups.range(retract.from_group..) {
            if bytes >= STEP_BYTES {
                reply = Reply::Listing(Listing { groups: vec![group.summary(id)] });
                break;
            }
            bytes += SEARCH_BYTES;
            for (key, record) in self.table.scan(&key(OFFSET, &[id, &retract.topic]))? {
                bytes += key.len() + record.len();
                if decode::<Record>(&record)?.topic_id == retract.topic_id {
                    noted.push(Noted { key, value: None, age_ms: 0 });
                }
            }
        }
        self.journal.noted.append(&mut noted);
        Ok(reply)
    }

    /// The next groups and offsets that are older than the journal.
    fn backfill(&self, progress: &mut Progress) -> Result<Vec<Noted>, EngineError> {
        let (mut noted, mut bytes) = (Vec::new(), 0);
        let Some(from) = progress.backfill_from.take() else { return Ok(noted) };
        for kind in [HEAD, OFFSET] {
            let range = Bytes::from(vec![kind]).max(from.clone())..Bytes::from(vec![kind + 1]);
            for found in self.table.pass(range) {
                let (key, Some(record)) = found? else { continue };
                if bytes >= STEP_BYTES {
                    progress.backfill_from = Some(key);
                    return Ok(noted);
                }
                bytes += key.len() + record.len();
                if kind == OFFSET {
                    let age_ms =
                        self.now_ms.saturating_sub(decode::<Record>(&record)?.committed_at_ms);
                    noted.push(Noted { key, value: Some(record), age_ms });
                    continue;
                }
                let id = take_name(&mut &key[1..])?;
                if is_settled(self.group(&id)) {
                    let value = generation_record(&id, self.group(&id));
                    bytes += value.len();
                    noted.push(Noted { key, value: Some(value), age_ms: 0 });
                }
            }
        }
        Ok(noted)
    }

    fn save_progress(&mut self, progress: Progress) {
        if progress != self.journal.progress {
            self.table.set(PROGRESS_KEY.into(), Some(progress.encode_to_vec().into()));
            self.journal.progress = progress;
        }
    }
}

/// Whether a group has had a rebalance, and is in none now.
fn is_settled(group: &Group) -> bool {
    group.head.generation > 0 && matches!(group.phase(), Phase::Stable | Phase::Empty)
}

fn is_alike(old: &Group, new: &Group) -> bool {
    (old.phase(), old.head.generation) == (new.phase(), new.head.generation)
        && old.members.keys().eq(new.members.keys())
}

fn generation_record(id: &str, group: &Group) -> Bytes {
    let members = || group.members.values();
    let generation = Generation {
        description: group.describe_as_classic(id),
        leader: group.head.leader.clone(),
        rebalance_timeouts_ms: members().map(|it| it.rebalance_timeout_ms).collect(),
        session_timeouts_ms: members().map(|it| it.session_timeout_ms).collect(),
    };
    generation.encode_to_vec().into()
}

fn change_key(position: u64) -> Bytes {
    [&[CHANGE][..], &position.to_be_bytes()[..]].concat().into()
}

fn change_keys(positions: Range<u64>) -> Range<Bytes> {
    change_key(positions.start)..change_key(positions.end)
}

fn position_in(key: &[u8]) -> Result<u64, EngineError> {
    key.last_chunk::<8>()
        .map(|it| u64::from_be_bytes(*it))
        .ok_or_else(|| damaged("a key is too short"))
}
