//! Rebuilds a state from a base and the committed entries since, without a cluster.
//!
//! Each batch of the storage gets the marker of its last entry. So a later replay can go on with the same state.

use std::cell::Cell;

use bytes::Bytes;
use quorate_core::NodeId;
use quorate_engine::EngineError;
use quorate_raft::{Entry, Index, Log, Raft, Snapshot};

use crate::Opened;
use crate::backup::{ChunkStream, failed, install_chunks};
use crate::directory::ShardEntry;
use crate::erased::AnyState;
use crate::model::{Committed, Digest, Stop};
use crate::router::sessions::Header;
use crate::wire::{decode_snapshot, encode_snapshot};

/// How many entries form one batch of the storage at most.
const BATCH_ENTRIES: u64 = 256;
/// Beyond this much unflushed memory, a replay waits for the disk.
const MEMORY_BYTES_MAX: u64 = 64 << 20;

/// The data that leads to one state of a group. It is read as it is needed.
pub struct GroupHistory<'a> {
    /// The last entry whose effect is in the base.
    pub base_index: Index,
    /// The chunks of an export.
    pub base: ChunkStream<'a>,
    /// The last entry of the history.
    pub last_index: Index,
    /// Gives some of the entries that follow an index below the last one.
    pub entries_after: Box<dyn Fn(Index) -> Result<Vec<Entry>, EngineError> + 'a>,
    /// Waits a moment while the disk is behind.
    pub pause: &'a dyn Fn(),
    /// Asks for the digest of one state on the way.
    pub probe: Option<&'a DigestProbe>,
}

/// Takes the [digest](crate::model::StateMachine::archive_digest) of the state that a replay has after one entry.
#[derive(Debug)]
pub struct DigestProbe {
    /// The index of that entry, or of the base.
    pub index: Index,
    /// The result.
    pub found: Cell<Option<u64>>,
}

/// Takes one step in removing a state's garbage, and returns whether more is left.
pub type CollectGarbage<S> = fn(&mut S) -> Result<bool, EngineError>;

type CollectAny<'a> = &'a dyn Fn(&mut dyn AnyState) -> Result<bool, EngineError>;

/// Applies an entry that a Raft member has at an index.
pub type ApplyEntry<'a, S> = &'a dyn Fn(&mut S, &Raft, Index, &Entry) -> Result<(), Stop>;

impl DigestProbe {
    /// To be called after the base and after each entry.
    ///
    /// # Errors
    /// If the state cannot be read.
    pub fn pass(
        probe: Option<&Self>,
        index: Index,
        digest: &mut dyn FnMut() -> Digest,
    ) -> Result<(), EngineError> {
        if let Some(probe) = probe.filter(|it| it.index == index) {
            probe.found.set(Some(digest()()?));
        }
        Ok(())
    }
}

impl<S> Opened<S> {
    /// The state for a replay.
    ///
    /// # Errors
    /// If it must not be used.
    pub fn into_usable(self) -> Result<S, EngineError> {
        self.stop.map_or(Ok(self.state), |stop| Err(stopped(stop)))
    }
}

impl GroupHistory<'_> {
    /// The rest of the history, for a state without a marker that has the entries up to an index.
    #[must_use]
    pub fn after(self, index: Index) -> Self {
        GroupHistory { base_index: index, base: Box::new(std::iter::empty()), ..self }
    }

    /// See [`GroupHistory::replay`].
    pub(crate) fn replay_any(
        self,
        state: &mut dyn AnyState,
        apply: ApplyEntry<'_, dyn AnyState>,
        collect: CollectAny<'_>,
    ) -> Result<(), EngineError> {
        let GroupHistory { base_index, base, last_index, entries_after, pause, probe } = self;
        let is_new = state.marker().is_empty();
        if is_new {
            install_chunks(state, base)?;
        }
        let marker = decode_snapshot(Bytes::copy_from_slice(state.marker())).ok();
        let mut applied = match is_new {
            true => marker.filter(|it| it.index == base_index).ok_or_else(unfit)?,
            false => marker
                .filter(|it| (base_index..=last_index).contains(&it.index))
                .ok_or_else(outside)?,
        };
        let pass = |state: &mut dyn AnyState, index| {
            DigestProbe::pass(probe, index, &mut || {
                state.commit(None);
                state.archive_digest()
            })
        };
        pass(state, applied.index)?;
        while applied.index < last_index {
            let (mut index, piece) = (applied.index.next(), entries_after(applied.index)?);
            let raft = follower_with(&mut applied, piece).ok_or_else(unfit)?;
            while let Some(entry) = raft.log().get(index) {
                apply(state, &raft, index, entry).map_err(stopped)?;
                pass(state, index)?;
                if index.0.is_multiple_of(BATCH_ENTRIES) || state.is_saturated() {
                    let last = raft.log().snapshot_at(index).ok_or_else(unfit)?;
                    end_batch(state, &last, MEMORY_BYTES_MAX, pause)?;
                }
                index = index.next();
            }
            end_batch(state, &applied, MEMORY_BYTES_MAX, pause)?;
            while collect(state)? {
                end_batch(state, &applied, MEMORY_BYTES_MAX, pause)?;
            }
        }
        end_batch(state, &applied, 0, pause)
    }

    /// See [`GroupHistory::replay_shard`].
    pub(crate) fn replay_any_shard(
        self,
        state: &mut dyn AnyState,
        shard: &ShardEntry,
        collect: CollectAny<'_>,
    ) -> Result<(), EngineError> {
        // A later merge may bring back the slots that a split takes away, so only the last state must have them all.
        let core = shard.with_first_slot_only();
        self.replay_any(
            state,
            &|state, raft, index, entry| match replay_entry(state, raft, index, entry, &core)? {
                true => Ok(()),
                false => Err(Stop::Storage(unfit())),
            },
            collect,
        )?;
        // A model without slots describes its last one as 0.
        let lacks_slots =
            (1..u32::from(*shard.slots().end())).contains(&state.describe().last_slot);
        if lacks_slots { Err(unfit()) } else { Ok(()) }
    }
}

/// Applies an entry as a replica does, except that a split creates no shard. Returns whether later entries concern `shard`.
pub(crate) fn replay_entry(
    state: &mut dyn AnyState,
    raft: &Raft,
    index: Index,
    entry: &Entry,
    shard: &ShardEntry,
) -> Result<bool, Stop> {
    loop {
        match try_replay_entry(state, raft, index, entry, shard) {
            Err(stop) if stop.is_postponed() => {}
            outcome => return outcome,
        }
    }
}

/// As [`replay_entry`], but the entry may be [postponed](Stop::postponed).
pub(crate) fn try_replay_entry(
    state: &mut dyn AnyState,
    raft: &Raft,
    index: Index,
    entry: &Entry,
    shard: &ShardEntry,
) -> Result<bool, Stop> {
    let (term, mut payload) = (entry.term, entry.payload.clone());
    let header = Header::take(&mut payload)?;
    if entry.origin.is_none() || header.has_expired(term, state.requires_term()) {
        state.skip(index);
        return Ok(true);
    }
    let entry = Committed { index, term, payload, id: None, raft };
    match state.is_split(&entry.payload) {
        true => Ok(state.replay_split(entry, shard)?),
        false => state.apply_any(entry, false).map(|_| true),
    }
}

pub(crate) fn stopped(stop: Stop) -> EngineError {
    match stop {
        Stop::Storage(error) => error,
        Stop::Unknown(why) => failed("replay", why),
    }
}

fn end_batch(
    state: &mut dyn AnyState,
    last: &Snapshot,
    memory_bytes_max: u64,
    pause: &dyn Fn(),
) -> Result<(), EngineError> {
    let batch = state.commit(Some(&encode_snapshot(last)));
    state.poll()?;
    if state.is_saturated() || state.size().memory_bytes > memory_bytes_max {
        state.flush();
        while state.poll()? < batch {
            pause();
        }
    }
    Ok(())
}

/// A Raft member whose log has the entries after `last`, which moves to their end. Models ask it for the members at an index.
pub(crate) fn follower_with(last: &mut Snapshot, entries: Vec<Entry>) -> Option<Raft> {
    let mut log = Log::default();
    log.reset(last.clone());
    for entry in entries {
        if entry.term < log.last_term() {
            return None;
        }
        log.push(entry);
    }
    *last = log.snapshot_at(log.last_index())?;
    Some(Raft::from_log(NodeId(0), log, last.index))
}

fn unfit() -> EngineError {
    failed("replay", "its entries do not fit its base".into())
}

fn outside() -> EngineError {
    let why = "it is older than the base, or newer than the last entry".into();
    EngineError::Corrupt { what: "the state of an earlier replay".into(), why }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use quorate_raft::{Membership, Term};

    use super::*;

    #[test]
    fn members_carry_over_to_the_next_piece_and_terms_must_not_fall() {
        let members = Arc::new(Membership::of_voters([NodeId(7)]));
        let entry = |term, membership| Entry {
            term: Term(term),
            origin: None,
            payload: Bytes::new(),
            membership,
        };
        let mut last = Snapshot { index: Index(4), ..Snapshot::default() };
        follower_with(&mut last, vec![entry(2, Some(members.clone()))]).expect("it fits");
        let raft = follower_with(&mut last, vec![entry(2, None)]).expect("it fits");
        assert_eq!(raft.snapshot_at(Index(6)).map(|it| it.membership), Some(members));
        assert!(follower_with(&mut last, vec![entry(1, None)]).is_none());
    }
}
