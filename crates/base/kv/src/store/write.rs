//! Writes: one key, or the deletion of a range.

use bytes::Bytes;
use quorate_engine::EngineError;

use super::Store;
use super::answer::{Applied, Blank};
use super::emptied::LONG_PASS;
use super::layout::{Place, history_key, index_key_in, live_key_in};
use super::range_tombstones::Scope;
use super::read::{Allowance, Reading};
use super::version::{Change, Version};
use crate::error::Error;
use crate::request::{
    DeleteRangeRequest, DeleteRangeResponse, LeaseId, PutRequest, PutResponse, RangeEnd,
    RangeRequest, RangeResponse, Response, Revision,
};
use crate::reserved::PrefixCompaction;

/// The changes of one operation of a sharded write have the same upper bits in their places. Operations beyond so many, and
/// those behind a deletion in a shard of a million keys, share them or have later ones.
const RANK_SHIFT: u32 = 20;
const RANKS: u32 = 2047;

/// Changes of one revision from several shards are sorted by this number of their places, and then by their keys.
pub(super) fn order_of(sub: u32) -> u32 {
    match sub >> RANK_SHIFT {
        // It was made before there were shards.
        0 => sub,
        rank => rank << RANK_SHIFT,
    }
}

/// One command on its way from the revision before it to the one it makes, if it changes anything.
pub(super) struct Step {
    base: Revision,
    next: Revision,
    /// The number of the next place.
    next_sub: u32,
    /// The least number that the next place may have: see [`Step::begin_rank`].
    rank_sub: u32,
    /// Whether a deletion is written later, so that there are gaps between places.
    has_gaps: bool,
    /// The number of operations so far.
    operations: usize,
    /// What its reads may still take; none if no client awaits the answer.
    reads: Option<Allowance>,
    /// What is to be read later.
    blanks: Vec<Blank>,
}

impl Step {
    pub(super) fn new(base: Revision, next: Revision, reads: Option<Allowance>) -> Self {
        Step {
            base,
            next,
            next_sub: 0,
            rank_sub: 0,
            has_gaps: false,
            operations: 0,
            reads,
            blanks: Vec::new(),
        }
    }

    /// What came of the command.
    pub(super) fn applied(self, response: Response) -> Applied {
        Applied { response, blanks: self.blanks }
    }

    /// The revision that the store has come to, the writes of this command so far included.
    pub(super) fn now(&self) -> Revision {
        if self.next_sub > 0 { self.next } else { self.base }
    }

    /// Raises the revision without a change. The command must write no key.
    pub(super) fn skip(&mut self, revisions: i64) {
        self.base = Revision(self.base.0.saturating_add(revisions));
    }

    /// Begins the operation that has so many before it in a write of a sharded keyspace. Its places say so, and the changes of
    /// several shards can be put into the order of their operations ([`order_of`]).
    pub(super) fn begin_rank(&mut self, rank: u32) {
        self.rank_sub = rank.saturating_add(1).min(RANKS) << RANK_SHIFT;
    }

    /// The place of the next change.
    pub(super) fn take_place(&mut self) -> Place {
        self.next_sub = self.next_sub.max(self.rank_sub);
        let place = Place { revision: self.next, sub: self.next_sub };
        self.next_sub += if self.has_gaps { 2 } else { 1 };
        place
    }

    /// Whether so many places may be taken for changes that are written later, though there may be fewer of them. Half of
    /// the revision's places are left for changes that are written now.
    fn has_places(&self, changes: u64) -> bool {
        changes <= u64::from((u32::MAX / 2).saturating_sub(self.next_sub.max(self.rank_sub)))
    }

    /// The first place of up to so many changes that are written later, for which there must be places. One before them and
    /// one behind them stay free, and one between any two changes that follow. So it can be told which were written later.
    pub(super) fn take_places(&mut self, changes: u64) -> Place {
        self.next_sub = self.next_sub.max(self.rank_sub);
        let place = Place { revision: self.next, sub: self.next_sub.saturating_add(1) };
        let taken = u32::try_from(changes).unwrap_or(u32::MAX).saturating_add(1);
        self.next_sub = place.sub.saturating_add(taken);
        self.has_gaps = true;
        place
    }

    /// Has an operation, the one after so many, answered later by what is there now.
    fn read_later(
        &mut self,
        operation: usize,
        request: RangeRequest,
        prefix_compaction: PrefixCompaction,
    ) {
        let upto = match self.next_sub.checked_sub(1) {
            Some(sub) => Place { revision: self.next, sub },
            None => Place::last(self.base),
        };
        if self.reads.is_some() {
            self.blanks.push(Blank {
                operation,
                request,
                now: self.now(),
                upto,
                prefix_compaction,
            });
        }
    }

    /// Begins an operation. Returns how many were before it.
    fn begin_operation(&mut self) -> usize {
        self.operations += 1;
        self.operations - 1
    }
}

impl Store {
    /// Refuses a put that would keep what is not there.
    pub(super) fn check_kept(&self, request: &PutRequest) -> Result<(), Error> {
        let keeps = request.ignore_value || request.ignore_lease;
        if keeps && self.map().live_at(&request.key, Place::last(self.meta.revision))?.is_none() {
            return Err(Error::KeyNotFound);
        }
        Ok(())
    }

    /// Refuses a put that names a lease that does not exist.
    pub(super) fn check_lease(&self, request: &PutRequest) -> Result<(), Error> {
        if self.lease_exists(request.lease) { Ok(()) } else { Err(Error::LeaseNotFound) }
    }

    /// Writes a key, once the checks above have passed in the store as it was before the command.
    pub(super) fn put(
        &mut self,
        request: &PutRequest,
        step: &mut Step,
    ) -> Result<PutResponse, EngineError> {
        step.begin_operation();
        let (value, lease) = self.content(request, step)?;
        self.end_hidden(&request.key)?;
        let raw = live_key_in(&mut self.arena, &request.key);
        let record = self.map().get(&raw)?.map(|record| self.arena.adopt(record));
        let before = record.clone().map(Version::decode).transpose()?;
        let place = step.take_place();
        let mut version =
            Version { place, create_revision: step.next, version: 1, lease, value: Some(value) };
        if let Some((created, writes)) = self.life_before(&request.key, before.as_ref())? {
            version.create_revision = created;
            version.version = writes + 1;
        }
        self.meta.bytes += version.size(&request.key);
        match (record, &before) {
            (Some(record), Some(before)) => self.retire(&request.key, before.place, record),
            _ => self.meta.live_keys += 1,
        }
        let lease_before = before.as_ref().map_or(LeaseId(0), |before| before.lease);
        self.rebind(&request.key, lease_before, lease);
        self.pending.set(raw, Some(version.encode_in(&mut self.arena)));
        self.note(&request.key, false, before.as_ref(), place);
        self.note_if_reserved(&request.key, &version);
        self.emptied.note_write(&request.key);
        let prev_kv = before.filter(|_| request.prev_kv);
        let prev_kv = prev_kv.map(|before| before.into_key_value(request.key.clone(), false));
        Ok(PutResponse { revision: step.next, prev_kv })
    }

    /// The creation, and the number of writes since, of what a put goes on with.
    fn life_before(
        &self,
        key: &[u8],
        before: Option<&Version>,
    ) -> Result<Option<(Revision, i64)>, EngineError> {
        let life = |version: &Version| (version.create_revision, version.version);
        if before.is_none() && self.mutants.has("key_life_survives_deletion") {
            return Ok(self
                .map()
                .older_at(key, Place::last(self.meta.revision))?
                .as_ref()
                .map(life));
        }
        Ok(before.map(life))
    }

    /// The value and the lease that a put writes, its own or those that it keeps.
    ///
    /// What it keeps is what was there before the command: that is what the checks have seen. It matters only where a
    /// transaction deletes every key from some key on and then writes one of them, which etcd lets pass.
    fn content(&self, request: &PutRequest, step: &Step) -> Result<(Bytes, LeaseId), EngineError> {
        if !request.ignore_value && !request.ignore_lease {
            return Ok((request.value.clone(), request.lease));
        }
        let kept = self
            .map()
            .live_at(&request.key, Place::last(step.base))?
            .expect("a put that keeps what is there was let through without anything there");
        let value = if request.ignore_value { kept.value } else { Some(request.value.clone()) };
        let lease = if request.ignore_lease { kept.lease } else { request.lease };
        Ok((value.unwrap_or_default(), lease))
    }

    /// Reads a range. The read is left for later if it takes long, and left out if no client awaits the answer.
    pub(super) fn read_range(
        &self,
        request: &RangeRequest,
        step: &mut Step,
    ) -> Result<RangeResponse, EngineError> {
        let operation = step.begin_operation();
        let now = step.now();
        if let Some(allowance) = &mut step.reads {
            let reading = Reading { now, ..self.state().reading(request) };
            if let Some(answer) = reading.answer(allowance)? {
                return Ok(answer);
            }
        }
        step.read_later(operation, request.clone(), self.prefix_compaction());
        Ok(RangeResponse { revision: now, kvs: Vec::new(), more: false, count: 0 })
    }

    /// Deletes the keys of a range that are there.
    pub(super) fn delete_range(
        &mut self,
        request: &DeleteRangeRequest,
        step: &mut Step,
    ) -> Result<DeleteRangeResponse, EngineError> {
        let operation = step.begin_operation();
        let range = &request.range;
        let doomed: Vec<_> = if range.end == RangeEnd::Single {
            let record = self.map().newest(&range.start)?;
            record.map(|record| (range.start.clone(), record)).into_iter().collect()
        } else {
            let at_once = match step.has_places(self.meta.live_keys) {
                true => self.at_once(self.deletions_left),
                false => usize::MAX,
            };
            let (mut visible, mut passed, mut is_long) = (Vec::new(), 0, false);
            for found in self.map().pass_now(range) {
                passed += 1;
                visible.extend(found?);
                // Whether it makes a revision is known once a key was found.
                let may_wait = at_once < usize::MAX && !visible.is_empty();
                is_long = visible.len() > at_once || (may_wait && passed > Allowance::IN_LOG.keys);
                if is_long {
                    break;
                }
            }
            if is_long {
                return Ok(self.delete_later(request, operation, step));
            }
            if passed - visible.len() > LONG_PASS {
                self.emptied.note_deletion(range);
            }
            self.deletions_left = self.deletions_left.saturating_sub(visible.len());
            visible
        };
        // All is decoded before anything is written.
        let doomed = doomed
            .into_iter()
            .map(|(key, record)| Ok((key, Version::decode(record.clone())?, record)))
            .collect::<Result<Vec<_>, EngineError>>()?;
        let deleted = doomed.len();
        let mut prev_kvs = Vec::new();
        for (key, version, record) in doomed {
            self.delete(&key, &version, record, step.take_place());
            if request.prev_kv {
                prev_kvs.push(version.into_key_value(key, false));
            }
        }
        Ok(DeleteRangeResponse { revision: step.now(), deleted, prev_kvs })
    }

    /// Deletes the keys of a range, of which some are there, and leaves it for later to write that.
    fn delete_later(
        &mut self,
        request: &DeleteRangeRequest,
        operation: usize,
        step: &mut Step,
    ) -> DeleteRangeResponse {
        let count_only = !request.prev_kv;
        let deleted = RangeRequest { count_only, ..RangeRequest::of(request.range.clone()) };
        step.read_later(operation, deleted, self.prefix_compaction());
        let place = step.take_places(self.meta.live_keys);
        self.hide(Scope::Range(request.range.clone()), place);
        self.emptied.note_deletion(&request.range);
        DeleteRangeResponse { revision: step.now(), deleted: 0, prev_kvs: Vec::new() }
    }

    /// Deletes a key that is there, given with its newest version and that one's record.
    pub(super) fn delete(&mut self, key: &Bytes, version: &Version, record: Bytes, place: Place) {
        self.meta.live_keys -= 1;
        self.rebind(key, version.lease, LeaseId(0));
        self.pending.set(live_key_in(&mut self.arena, key), None);
        let tombstone = version.ended_at(place);
        self.note_if_reserved(key, &tombstone);
        let tombstone = tombstone.encode_in(&mut self.arena);
        self.retire(key, place, tombstone);
        self.note(key, true, Some(version), place);
        self.retire(key, version.place, record);
    }

    /// Adds the record of a version to its key's history.
    pub(super) fn retire(&mut self, key: &[u8], place: Place, record: Bytes) {
        self.pending.set(history_key(&mut self.arena, key, place), Some(record));
    }

    /// Notes a change, and the version that ended with it.
    pub(super) fn note(
        &mut self,
        key: &[u8],
        is_deletion: bool,
        ended: Option<&Version>,
        place: Place,
    ) {
        let ended = ended.map(|version| (version.place, version.size(key)));
        let change = Change::encode_in(&mut self.arena, key, is_deletion, ended, place);
        self.pending.note(index_key_in(&mut self.arena, place), change);
    }
}
