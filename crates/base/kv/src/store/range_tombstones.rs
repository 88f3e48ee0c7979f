//! Deletions of many keys: they take effect immediately, and are written key by key.
//!
//! To delete a key takes four records. For a million keys that takes seconds, and the event loop would stop for as long: no
//! answers, and no heartbeats. So a deletion of more than [`DELETED_AT_ONCE`] keys writes one *range tombstone*. It hides
//! the keys from every read at its revision or later, as their own tombstones would. Those are written in steps
//! ([`Store::collect_garbage`]); then the range tombstone goes.
//!
//! The naive version keeps the range tombstone for good, and every read of old revisions has to look at all of them.
//!
//! | key | value | what for |
//! |---|---|---|
//! | `t` place | [`Record`] | a range tombstone |
//!
//! While there is one, the store's record about itself has a format that earlier versions refuse: they would read the
//! keys as still there. They read the store again once the last one is gone.
//!
//! # Invariants
//! - The newest version of a key is ended by the oldest range tombstone that hides it, and by no other.
//! - Before a hidden key is written again, its own tombstone is written ([`Store::end_hidden`]).
//! - The progress of the work cannot be seen from outside, except in [`Store::live_keys`]. The tombstones get their places
//!   as they are written, and watches get them in the order of their keys (`changes.rs`).

use std::ops::Bound;

use bytes::Bytes;
use prost::Message;
use quorate_engine::EngineError;

use super::Store;
use super::layout::{Place, damaged, live_key, place_of_index};
use super::map::{Map, PassedPair};
use super::version::Version;
use crate::request::{KeyRange, LeaseId, RangeEnd, Revision};

/// How many keys the deletions of one batch write immediately before they leave the rest for later.
pub const DELETED_AT_ONCE: usize = 4096;

/// A deletion always writes this many keys immediately, so that small ones leave no range tombstones. With every [`CROWD`]
/// range tombstones that there are, it is twice as many, up to [`DELETED_AT_ONCE`]: reads look at all of them.
const SMALL: usize = 64;
const CROWD: usize = 32;

const FAMILY: u8 = b't';

/// A deletion whose keys do not all have tombstones of their own yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct RangeTombstone {
    /// Where the deletion was made: it ended what was written before.
    pub(super) place: Place,
    pub(super) scope: Scope,
    /// The place of the next tombstone that is written.
    pub(super) next: Place,
    /// Every key before this one has its own tombstone.
    from: Bytes,
}

/// Which keys were deleted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Scope {
    Range(KeyRange),
    /// Those that were bound to a lease.
    Lease(LeaseId),
}

#[derive(Clone, PartialEq, Message)]
struct Record {
    /// The number of the next place at the revision.
    #[prost(uint32, tag = "1")]
    next: u32,
    #[prost(bytes = "bytes", tag = "2")]
    from: Bytes,
    #[prost(bytes = "bytes", tag = "3")]
    start: Bytes,
    /// The first key behind the range; absent if it has no end.
    #[prost(bytes = "bytes", optional, tag = "4")]
    end: Option<Bytes>,
    /// The lease; absent if it is a range.
    #[prost(int64, optional, tag = "5")]
    lease: Option<i64>,
}

impl RangeTombstone {
    /// Whether the newest version of a key was ended by this deletion, unless an older one did.
    pub(super) fn hides(&self, key: &[u8], version: &Version) -> bool {
        version.place < self.place
            && match &self.scope {
                Scope::Range(range) => range.holds(key),
                Scope::Lease(id) => version.lease == *id,
            }
    }

    pub(super) fn take_place(&mut self) -> Place {
        let place = self.next;
        self.next.sub += 1;
        place
    }

    /// How many of so many keys that it deletes went with a lease.
    fn keys_of_leases(&self, keys: usize) -> usize {
        if matches!(self.scope, Scope::Lease(_)) { keys } else { 0 }
    }

    fn key(&self) -> Bytes {
        [&[FAMILY][..], &self.place.rising()].concat().into()
    }

    fn record(&self) -> Bytes {
        let (start, end, lease) = match &self.scope {
            Scope::Lease(id) => (Bytes::new(), None, Some(id.0)),
            Scope::Range(KeyRange { start, end: RangeEnd::Before(end) }) => {
                (start.clone(), Some(end.clone()), None)
            }
            Scope::Range(KeyRange { start, .. }) => (start.clone(), None, None),
        };
        let record = Record { next: self.next.sub, from: self.from.clone(), start, end, lease };
        record.encode_to_vec().into()
    }

    fn decode(raw: &Bytes, record: Bytes) -> Result<Self, EngineError> {
        let place = place_of_index(raw)?;
        let Record { next, from, start, end, lease } = Record::decode(record)
            .map_err(|error| damaged(format!("the range tombstone {raw:?}"), error.to_string()))?;
        let scope = match lease {
            Some(id) => Scope::Lease(LeaseId(id)),
            None => {
                let end = end.map_or(RangeEnd::Unbounded, RangeEnd::Before);
                Scope::Range(KeyRange { start, end })
            }
        };
        Ok(RangeTombstone { place, scope, next: Place { sub: next, ..place }, from })
    }

    /// The keys that are yet to be looked at. None of them is hidden by an older range tombstone once this one is the oldest.
    fn candidates<'a>(&self, map: Map<'a>) -> Box<dyn Iterator<Item = PassedPair> + 'a> {
        map.candidates(&self.scope, &self.from)
    }

    /// The keys that it still hides, each with its version and that one's record.
    pub(super) fn hidden<'a>(
        &'a self,
        map: Map<'a>,
    ) -> impl Iterator<Item = Result<(Bytes, Version), EngineError>> + 'a {
        self.candidates(map).filter_map(move |candidate| {
            let hidden = candidate.and_then(|(key, record)| {
                let Some(record) = record else { return Ok(None) };
                let ended = map.ended_by(&key, &record)?.filter(|ended| ended.place == self.place);
                Ok(ended
                    .map(|_| Version::decode(record))
                    .transpose()?
                    .map(|version| (key, version)))
            });
            hidden.transpose()
        })
    }
}

impl<'a> Map<'a> {
    /// The keys of a scope from one on, in order, each with the record of its newest version, hidden or not. Some of those that
    /// were deleted are among them, without a record.
    pub(super) fn candidates(
        self,
        scope: &Scope,
        from: &Bytes,
    ) -> Box<dyn Iterator<Item = PassedPair> + 'a> {
        match scope {
            Scope::Range(KeyRange { start, end: RangeEnd::Single }) if from > start => {
                Box::new(std::iter::empty())
            }
            Scope::Range(KeyRange { start, end }) => {
                let start = start.max(from).clone();
                Box::new(self.newest_in(&KeyRange { start, end: end.clone() }))
            }
            Scope::Lease(id) => Box::new(self.pass_bindings(*id, from).map(move |passed| {
                let (key, is_bound) = passed?;
                let record = if is_bound { self.get(&live_key(&key))? } else { None };
                if is_bound && record.is_none() {
                    let why = "it is bound to a lease and not there";
                    return Err(damaged(format!("the key {key:?}"), why));
                }
                Ok((key, record))
            })),
        }
    }
}

/// Whether a key of the map is of a range tombstone.
pub(super) fn holds(raw: &[u8]) -> bool {
    raw.first() == Some(&FAMILY)
}

/// All range tombstones of a map, oldest first.
pub(super) fn read(map: Map<'_>) -> Result<Vec<RangeTombstone>, EngineError> {
    let bound = |family| Bytes::copy_from_slice(&[family]);
    let bounds = (Bound::Included(bound(FAMILY)), Bound::Excluded(bound(FAMILY + 1)));
    let decode =
        |pair: Result<_, _>| pair.and_then(|(raw, record)| RangeTombstone::decode(&raw, record));
    map.scan(bounds).map(decode).collect()
}

impl Store {
    /// Makes deletions of many keys take effect immediately and be written later, except for up to [`DELETED_AT_ONCE`] keys
    /// of each batch. Without this, everything is written immediately.
    pub fn write_deletions_later(&mut self, at_once: usize) {
        (self.deleted_at_once, self.deletions_left) = (at_once, at_once);
    }

    /// Whether there are deletions that are in effect and not all written.
    pub fn has_unwritten_deletions(&self) -> bool {
        !self.range_tombstones.is_empty()
    }

    /// The revision of the oldest deletion that is not all written.
    pub fn first_unwritten_deletion(&self) -> Option<Revision> {
        self.range_tombstones.first().map(|tombstone| tombstone.place.revision)
    }

    /// How many keys a deletion may write immediately if the others of its batch leave that many.
    pub(super) fn at_once(&self, left: usize) -> usize {
        let doublings = self.range_tombstones.len() / CROWD;
        let small = if doublings < 6 { SMALL << doublings } else { DELETED_AT_ONCE };
        left.max(small.min(self.deleted_at_once))
    }

    /// Deletes keys at `place`, and all places that follow it at its revision for as many changes as there are keys.
    pub(super) fn hide(&mut self, scope: Scope, place: Place) {
        self.note_long_deletion(&scope);
        let tombstone = RangeTombstone { place, scope, next: place, from: Bytes::new() };
        self.keep_range_tombstone(&tombstone);
        self.range_tombstones.push(tombstone);
    }

    fn keep_range_tombstone(&mut self, tombstone: &RangeTombstone) {
        self.pending.set(tombstone.key(), Some(tombstone.record()));
    }

    /// Writes the tombstone of a key, if a range tombstone hides it.
    pub(super) fn end_hidden(&mut self, key: &Bytes) -> Result<(), EngineError> {
        if self.range_tombstones.is_empty() {
            return Ok(());
        }
        let Some(record) = self.map().get(&live_key(key))? else { return Ok(()) };
        let version = Version::decode(record.clone())?;
        let mut tombstones = self.range_tombstones.iter_mut();
        let Some(tombstone) = tombstones.find(|other| other.hides(key, &version)) else {
            return Ok(());
        };
        let place = tombstone.take_place();
        let tombstone = tombstone.clone();
        self.lease_keys_deleted += tombstone.keys_of_leases(1);
        self.keep_range_tombstone(&tombstone);
        self.delete(key, &version, record, place);
        Ok(())
    }

    /// Writes the tombstones of keys that the oldest range tombstone hides, but looks at no more than so many keys.
    /// What was applied and not committed is committed with it.
    ///
    /// # Errors
    /// What the engine could not read. Then nothing was written.
    pub(super) fn write_hidden(&mut self, keys_max: usize) -> Result<(), EngineError> {
        self.commit();
        let Some(mut tombstone) = self.range_tombstones.first().cloned() else { return Ok(()) };
        let passed: Vec<_> =
            tombstone.candidates(self.map()).take(keys_max).collect::<Result<_, _>>()?;
        let is_last = passed.len() < keys_max;
        if let Some((last, _)) = passed.last() {
            tombstone.from = [&last[..], &[0]].concat().into();
        }
        let mut hidden = Vec::with_capacity(passed.len());
        for (key, record) in passed {
            let Some(record) = record else { continue };
            let version = Version::decode(record.clone())?;
            if tombstone.hides(&key, &version) {
                hidden.push((key, version, record));
            }
        }
        self.lease_keys_deleted += tombstone.keys_of_leases(hidden.len());
        for (key, version, record) in hidden {
            let place = tombstone.take_place();
            self.delete(&key, &version, record, place);
        }
        if is_last {
            self.pending.set(tombstone.key(), None);
            self.range_tombstones.remove(0);
        } else {
            self.keep_range_tombstone(&tombstone);
            self.range_tombstones[0] = tombstone;
        }
        self.is_meta_stale = true;
        self.commit();
        Ok(())
    }

    /// How many keys were deleted with their leases since the last call, and later than those.
    pub fn take_lease_keys_deleted(&mut self) -> usize {
        std::mem::take(&mut self.lease_keys_deleted)
    }
}
