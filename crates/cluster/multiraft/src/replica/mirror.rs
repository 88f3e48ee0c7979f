//! A replica of a [standby](crate::standby), whose state is fed from the archive.

use std::sync::Arc;

use bytes::Bytes;
use quorate_core::GroupId;
use quorate_engine::{BatchNumber, EngineError};
use quorate_raft::{Entry, Membership, Snapshot, Term};

use super::Replica;
use crate::backup::failed;
use crate::directory::{Kind, ShardEntry};
use crate::model::{Committed, Import, Stop};
use crate::replay::{follower_with, try_replay_entry};
use crate::standby::{Fed, Feed};
use crate::wire::{decode_snapshot, encode_snapshot};
use crate::{Config, Context, FIRST_INDEX, Failure, ROOT};

/// What only a replica of a standby has.
#[derive(Default)]
pub(super) struct Mirror {
    base: Option<Box<dyn Import>>,
    /// Whether the state has left the last whole point.
    is_between_points: bool,
    /// The newest batch that a flush has begun for.
    flushing: Option<BatchNumber>,
}

/// The entry after which a mirror's own log begins. Root's log begins with its members, as in any cluster.
pub(super) fn first_snapshot(group: GroupId, config: &Config) -> Snapshot {
    if group == ROOT {
        return Snapshot::default();
    }
    let membership = Arc::new(Membership::of_voters([config.raft.me]));
    Snapshot { index: FIRST_INDEX, term: Term(1), membership }
}

impl Replica {
    /// Whether this is a mirror that has left the last whole restore point, and has not reached the next.
    #[inline]
    pub fn is_between_points(&self) -> bool {
        self.mirror.as_ref().is_some_and(|it| it.is_between_points)
    }

    /// Lets a mirror serve again. Returns whether it has been fed since the last point.
    pub fn reach_point(&mut self) -> bool {
        self.mirror.as_mut().is_some_and(|it| std::mem::take(&mut it.is_between_points))
    }

    /// Takes one step towards a restore point.
    pub fn feed(&mut self, feed: Feed, cx: &mut Context<'_>) -> Fed {
        let outcome = match feed {
            Feed::Position => Ok(true),
            Feed::BeginBase => Ok(self.begin_base()),
            Feed::Chunk(chunk) => self.add_chunk(&chunk),
            Feed::InstallBase => self.install_base(),
            Feed::Entries { entries, shard } => self.replay(entries, shard.as_deref()),
            Feed::Flush => self.flush_mirror(),
        };
        match outcome {
            Ok(true) => Fed::At(self.source_position().map(|it| it.index)),
            Ok(false) => Fed::Busy,
            Err(Stop::Unknown(why)) => Fed::Failed(failed("replay", why)),
            Err(Stop::Storage(error)) => {
                if error.is_damage() {
                    self.give_up_state(error.clone(), cx);
                }
                Fed::Failed(error)
            }
        }
    }

    /// The last entry of the source's log that a sound state has.
    fn source_position(&self) -> Option<Snapshot> {
        let marker = Some(self.state.marker()).filter(|it| !it.is_empty() && self.failed.is_none());
        decode_snapshot(Bytes::copy_from_slice(marker?)).ok()
    }

    fn mirror(&mut self) -> &mut Mirror {
        self.mirror.as_mut().expect("only a member of a standby feeds its replicas")
    }

    /// A shard's reads that were accepted at the last point must not see the next one. Their senders repeat them.
    fn leave_point(&mut self) {
        self.mirror().is_between_points = true;
        if self.group != ROOT {
            let waiting = std::mem::take(&mut self.readable).into_keys().map(|(_, id)| id);
            for id in std::mem::take(&mut self.queries).into_keys().chain(waiting) {
                self.answers.push((id, Err(Failure::Unavailable)));
            }
        }
    }

    fn begin_base(&mut self) -> bool {
        self.mirror().base = None;
        self.mirror().base = self.state.import_any();
        self.mirror().base.is_some()
    }

    fn add_chunk(&mut self, chunk: &[u8]) -> Result<bool, Stop> {
        let base = self.mirror().base.as_mut().ok_or_else(refused_base)?;
        if !base.is_ready() {
            return Ok(false);
        }
        base.add(chunk).map_err(Stop::Unknown)?.then_some(true).ok_or_else(refused_base)
    }

    fn install_base(&mut self) -> Result<bool, Stop> {
        if !self.mirror().base.as_mut().ok_or_else(refused_base)?.is_settled() {
            return Ok(false);
        }
        let base = self.mirror().base.take().filter(|it| it.marker().is_some());
        self.leave_point();
        if !self.state.install_any(base.ok_or_else(refused_base)?)? {
            return Err(refused_base());
        }
        (self.failed, self.stalled, self.mirror().flushing) = (None, None, None);
        self.maintenance = super::Maintenance::beginning(self.maintenance.durable());
        self.memory = self.config.memory.account();
        Ok(true)
    }

    /// Returns whether any entry was applied.
    fn replay(&mut self, entries: Vec<Entry>, shard: Option<&ShardEntry>) -> Result<bool, Stop> {
        let mut last = self.source_position().ok_or_else(unfit)?;
        let before = last.index;
        let raft = follower_with(&mut last, entries).ok_or_else(unfit)?;
        let (mut applied, mut outcome) = (before, Ok(()));
        // A merge may bring back the slots that a split takes away, so they are checked only at the point.
        let shard = shard.map(ShardEntry::with_first_slot_only);
        self.leave_point();
        while let Some(entry) = raft.log().get(applied.next())
            && !self.state.is_saturated()
            && self.memory.admits(entry.memory_bytes())
        {
            let (index, term, payload) = (applied.next(), entry.term, entry.payload.clone());
            outcome = match &shard {
                Some(shard) => try_replay_entry(&mut self.state, &raft, index, entry, shard)
                    .and_then(|fits| fits.then_some(()).ok_or_else(unfit)),
                None if entry.origin.is_none() => Ok(()),
                None => {
                    let entry = Committed { index, term, payload, id: None, raft: &raft };
                    self.state.apply_any(entry, false).map(drop)
                }
            };
            if outcome.is_err() {
                break;
            }
            self.memory.add(entry.memory_bytes());
            applied = index;
        }
        let marker = raft.log().snapshot_at(applied).ok_or_else(unfit)?;
        self.state.commit(Some(&encode_snapshot(&marker)));
        self.maintenance.note_activity();
        match outcome {
            // The feeder brings the entry again, and the event loop serves others in between.
            Err(stop) if !stop.is_postponed() => Err(stop),
            _ => Ok(applied > before),
        }
    }

    fn flush_mirror(&mut self) -> Result<bool, Stop> {
        let batch = self.state.commit(None);
        if self.mirror().flushing.replace(batch) != Some(batch) {
            self.state.flush();
        }
        Ok(self.state.poll()? >= batch)
    }

    /// Gives up a state whose slots are not those of its shard at the point. A base then replaces it.
    pub(crate) fn check_slots(&mut self, kind: Kind, shard: &ShardEntry, cx: &mut Context<'_>) {
        let (own, (first, last)) = (self.state.describe(), shard.slots().into_inner());
        if kind == Kind::SLOTS && (own.first_slot, own.last_slot) != (first.into(), last.into()) {
            self.give_up_state(misfit(), cx);
        }
    }
}

fn refused_base() -> Stop {
    failed("load", "its base is damaged, or the disk has no room for it".into()).into()
}

fn unfit() -> Stop {
    misfit().into()
}

fn misfit() -> EngineError {
    let why = "it does not fit the entries in the archive".into();
    EngineError::Corrupt { what: "the standby's copy of a shard".into(), why }
}
