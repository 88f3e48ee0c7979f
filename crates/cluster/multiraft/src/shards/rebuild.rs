//! Makes the first replica of a [recovered](crate::recovery) shard, a bounded step at each tick.
//!
//! The old replica's state is copied into a new volume. The rest of its log is applied to the copy, because those entries may
//! have been acknowledged. The old replica is only read, and the new one starts only when its state is durable. So after a crash
//! or an error all of this begins again.
//!
//! A split in that log may take slots of the shard away, and a later merge may bring them back. The new state is the last one
//! that had all the slots.
//!
//! A node that is cut off from root may still send requests to the old group, until its [lease](crate::recovery::lease) ends. The
//! new replica waits for that, so the two groups never both take new requests.

#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::task::Poll;

use quorate_core::{GroupId, SortedSet};
use quorate_engine::{BatchNumber, EngineError};
use quorate_raft::{self as raft, Index, Raft};

use super::Shards;
use super::lifecycle::check_readable;
use crate::directory::{Directory, Kind, Recovery, ShardEntry};
use crate::erased::{AnyExport, AnyState};
use crate::model::Import;
use crate::recovery::lease_over;
use crate::replay::{replay_entry, stopped};
use crate::wire::encode_snapshot;
use crate::{Context, Replica};

const CHUNK_BYTES: usize = 1 << 20;
/// How many chunks are copied at one tick. The node's other work goes on between two ticks.
const CHUNKS_AT_ONCE: usize = 8;

/// A replica that is being made.
pub(super) struct Rebuild {
    state: Box<dyn AnyState>,
    phase: Phase,
    /// The first tick at which the replica may start.
    starts_at: u64,
}

enum Phase {
    Copying(Box<Source>),
    Replaying(Box<Tail>),
    /// The model adds what root has committed: see [`crate::TypedShards::catch_up_rebuilds`].
    CatchingUp,
    /// The state is complete, and is yet to be adapted to the new group.
    Adapting,
    Flushing(BatchNumber),
}

/// The old replica at one moment.
struct Source {
    export: Box<dyn AnyExport>,
    import: Box<dyn Import>,
    /// None if the export is the final state.
    tail: Option<Box<Tail>>,
    /// Keeps the old volume, if the export reads its files.
    _pin: Option<Arc<()>>,
}

/// The entries that the old replica had not applied.
struct Tail {
    raft: Raft,
    applied: Index,
    /// The state before a split, while it lacks slots of the shard.
    before_split: Option<Box<dyn AnyExport>>,
}

impl Shards {
    /// Notes the groups that recoveries have replaced, and gives up the rebuilds that the directory no longer wants.
    pub(super) fn follow_recoveries(&mut self, directory: &Directory, cx: &mut Context<'_>) {
        let recoveries = directory
            .changing()
            .filter(|it| it.0 == self.kind)
            .map(|it| it.1)
            .filter_map(ShardEntry::recovery);
        let kept = recoveries.flat_map(Recovery::kept);
        self.replaced = kept.filter(|group| directory.shard(*group).is_none()).collect();
        let origins = self.needed_origins(directory).into_iter();
        self.replaced.extend(origins.filter(|group| directory.was_dropped(*group)));
        for (group, rebuild) in self.rebuilds.extract_if(.., |it, _| directory.shard(*it).is_none())
        {
            drop(rebuild.phase);
            self.volumes.inventory().factory.remove(group, self.model.close(rebuild.state));
            cx.forget(group);
        }
    }

    /// The origins of the ranges that this node should have, and has no state of. A replica of one may be the last copy of their
    /// keys. A model that shares the volumes of the ranges finds all origins, and so leaves them alone.
    pub(super) fn needed_origins(&self, directory: &Directory) -> SortedSet<GroupId> {
        let wanted = directory.ranges().iter().filter(|it| it.is_at(self.config.raft.me));
        let lacking = wanted.filter(|it| !self.get(it.group()).is_some_and(Replica::is_survivor));
        lacking.flat_map(ShardEntry::origins).collect()
    }

    /// The next directory, if the new group of a shard has its first leader here.
    pub(super) fn due_recoveries(&self, directory: &Directory) -> Option<Directory> {
        let leads = |group: &GroupId| {
            self.get(*group).is_some_and(|it| it.raft.is_leader() && it.has_caught_up())
        };
        let recovering = directory
            .changing()
            .filter(|it| it.0 == self.kind)
            .map(|it| it.1)
            .filter(|it| it.recovery().is_some());
        let done: SortedSet<GroupId> = recovering.map(ShardEntry::group).filter(leads).collect();
        (!done.is_empty()).then(|| directory.complete_recoveries(&done))
    }

    pub(crate) fn catch_up_rebuilds(
        &mut self,
        step: &mut dyn FnMut(GroupId, &mut dyn AnyState) -> Result<bool, EngineError>,
    ) {
        self.rebuilds.retain(|group, Rebuild { state, phase, .. }| {
            if !matches!(phase, Phase::CatchingUp) {
                return true;
            }
            let is_complete = step(*group, &mut **state);
            if is_complete == Ok(true) {
                *phase = Phase::Adapting;
            }
            is_complete.is_ok()
        });
    }

    /// Takes the next step towards the first replica of a shard. `may_work` is cleared by a step that reads or writes much.
    pub(super) fn rebuild(
        &mut self,
        (shard, recovery): (&ShardEntry, &Recovery),
        may_work: &mut bool,
        cx: &mut Context<'_>,
    ) {
        let group = shard.group();
        // A node that has lost its disk since the decision may have made another first state before.
        if cx.host.root().incarnation != recovery.member().incarnation || self.has_tombstone(group)
        {
            return;
        }
        let rebuild = self.rebuilds.remove(&group);
        let Some(rebuild) = rebuild.or_else(|| self.begin_rebuild(shard, recovery, cx)) else {
            return;
        };
        let is_work = matches!(rebuild.phase, Phase::Copying(_) | Phase::Replaying(_));
        if is_work && !std::mem::take(may_work) {
            self.rebuilds.insert(group, rebuild);
            return;
        }
        let Rebuild { mut state, phase, starts_at } = rebuild;
        let skips_tail = self.config.mutants().has("recovers_only_applied_entries");
        let next = match phase {
            Phase::Copying(mut source) => match source.read() {
                Ok(true) => install(&mut *state, *source)
                    .map(|tail| tail.map_or(self.copied(), Phase::Replaying)),
                Ok(false) => Ok(Phase::Copying(source)),
                Err(error) if source.tail.is_none() => Err(error),
                Err(error) => return self.on_unreadable(recovery, error, cx),
            },
            Phase::Replaying(_) if skips_tail => Ok(self.copied()),
            Phase::Replaying(tail) => tail
                .replay(&mut *state, (self.kind, shard))
                .map(|next| next.unwrap_or(self.copied())),
            Phase::CatchingUp => Ok(Phase::CatchingUp),
            Phase::Adapting => adapt(&mut *state, shard, recovery),
            Phase::Flushing(batch) => match state.poll() {
                Ok(durable) if durable >= batch && self.ticks < starts_at => {
                    Ok(Phase::Flushing(batch))
                }
                Ok(durable) if durable >= batch => return self.start_rebuilt(group, state, cx),
                Err(error) if error.is_damage() => Err(error),
                _ => {
                    state.flush();
                    Ok(Phase::Flushing(batch))
                }
            },
        };
        if let Ok(phase) = next {
            self.rebuilds.insert(group, Rebuild { state, phase, starts_at });
        }
    }

    /// None if the volume is not there yet, or the source cannot be used.
    fn begin_rebuild(
        &mut self,
        shard: &ShardEntry,
        recovery: &Recovery,
        cx: &mut Context<'_>,
    ) -> Option<Rebuild> {
        if let Some(from) = recovery.source() {
            self.get(from)
                .filter(|it| it.is_survivor() && it.state.describe().covers(self.kind, shard))?;
        }
        let mut inventory = self.volumes.inventory();
        let volume = match inventory.unclaimed.remove(&shard.group()) {
            Some((volume, _)) => volume,
            None => match inventory.factory.create(shard.group(), Box::new(Ok)) {
                Poll::Ready(volume) => volume.ok()?,
                Poll::Pending => return None,
            },
        };
        drop(inventory);
        let mut state = self.model.open(volume).state;
        let starts_at = self.ticks + self.fencing_ticks();
        let Some(from) = recovery.source() else {
            return Some(Rebuild { state, phase: self.copied(), starts_at });
        };
        let (import, old) = (state.import_any()?, self.find_mut(from)?);
        let tail = Tail { raft: old.raft.clone(), applied: old.applied(), before_split: None };
        match old.state.export_any(None, CHUNK_BYTES) {
            Ok(export) => {
                let (tail, _pin) = (Some(Box::new(tail)), Some(old.pins.clone()));
                let source = Source { export, import, tail, _pin };
                Some(Rebuild { state, phase: Phase::Copying(Box::new(source)), starts_at })
            }
            Err(error) => {
                self.on_unreadable(recovery, error, cx);
                None
            }
        }
    }

    /// After so many ticks, no node sends new requests to the old group of a recovery that this one knows of now.
    fn fencing_ticks(&self) -> u64 {
        if self.model.commits_in_root() {
            return 0;
        }
        let wait = lease_over(self.config.raft.election_timeout);
        // The next tick may come immediately, and each later one takes at least its interval.
        wait.as_nanos().div_ceil(self.config.tick_interval.as_nanos().max(1)) as u64 + 1
    }

    /// A damaged source says so in its reports, and the next decision takes another.
    fn on_unreadable(&mut self, recovery: &Recovery, error: EngineError, cx: &mut Context<'_>) {
        if let Some(from) = recovery.source().filter(|_| error.is_damage()) {
            self.with(from, cx, |replica, cx| replica.give_up_state(error, cx));
        }
    }

    fn start_rebuilt(&mut self, group: GroupId, state: Box<dyn AnyState>, cx: &mut Context<'_>) {
        // The model has kept things in memory about the old log.
        let opened = self.model.open(self.model.close(state));
        if check_readable(&opened).is_ok() {
            self.start(group, opened, raft::Durable::default(), cx);
        }
    }

    /// The phase of a state that has all that its survivor had.
    fn copied(&self) -> Phase {
        if self.model.commits_in_root() { Phase::CatchingUp } else { Phase::Adapting }
    }
}

impl Source {
    /// Copies some chunks. Returns whether the import has all.
    fn read(&mut self) -> Result<bool, EngineError> {
        for _ in 0..CHUNKS_AT_ONCE {
            if !self.export.is_ready() || !self.import.is_ready() {
                break;
            }
            let Some((chunk, _)) = self.export.read()? else { return Ok(self.import.is_settled()) };
            if self.import.add(&chunk) != Ok(true) {
                return Err(failed("a chunk could not be written".into()));
            }
        }
        Ok(false)
    }
}

impl Tail {
    /// Applies entries until the storage is saturated. Returns the next phase, unless the state is final.
    fn replay(
        mut self: Box<Self>,
        state: &mut dyn AnyState,
        (kind, shard): (Kind, &ShardEntry),
    ) -> Result<Option<Phase>, EngineError> {
        while let Some(entry) = self.raft.log().get(self.applied.next()) {
            let index = self.applied.next();
            let replay = |state: &mut dyn AnyState, shard: &ShardEntry| {
                replay_entry(state, &self.raft, index, entry, shard).map_err(stopped)
            };
            if self.before_split.is_none() && !replay(state, shard)? {
                state.commit(None);
                self.before_split = Some(state.export_any(None, CHUNK_BYTES)?);
            }
            if self.before_split.is_some() {
                let lowest = shard.with_only_slot(state.describe().first_slot);
                if !replay(state, &lowest)? {
                    break;
                }
                self.before_split.take_if(|_| state.describe().covers(kind, shard));
            }
            self.applied = index;
            if state.is_saturated() {
                state.commit(None);
                state.flush();
                state.poll()?;
                return Ok(Some(Phase::Replaying(self)));
            }
        }
        let Some(export) = self.before_split else { return Ok(None) };
        state.commit(None);
        let import = state.import_any().ok_or_else(|| failed("no copy could be begun".into()))?;
        Ok(Some(Phase::Copying(Box::new(Source { export, import, tail: None, _pin: None }))))
    }
}

/// Returns the entries that are yet to be applied.
fn install(state: &mut dyn AnyState, source: Source) -> Result<Option<Box<Tail>>, EngineError> {
    match state.install_any(source.import)? {
        true => Ok(source.tail),
        false => Err(failed("the copy could not be installed".into())),
    }
}

fn adapt(
    state: &mut dyn AnyState,
    shard: &ShardEntry,
    recovery: &Recovery,
) -> Result<Phase, EngineError> {
    state.restored(shard, recovery.last_token())?;
    let batch = state.commit(Some(&encode_snapshot(&recovery.first())));
    state.flush();
    Ok(Phase::Flushing(batch))
}

fn failed(why: String) -> EngineError {
    EngineError::Io { action: "recover", what: "a shard".into(), why }
}
