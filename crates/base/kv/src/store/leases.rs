//! Leases: keys that are deleted when the lease that they are bound to is not renewed.
//!
//! *Life of a lease.* It is granted for a time to live, and renewed by its holder; keys are bound to it by the puts
//! that name it. It ends when it is revoked, or when its time is over; either deletes the keys bound to it, all at one
//! revision.
//!
//! *Time* is a number in the store, the lease clock, which entries of the log advance ([`TickRequest`]). So all replicas
//! agree on it, and on whether a lease is over. The leader measures time by its own timers, and proposes ticks.
//! Time without a leader, or with one that cannot commit or is paused, does not count, because no lease can be renewed then.
//! A tick counts only in the term in which it was measured, and only if the clock is still where the measurement began. So
//! no time counts twice, even if a tick is repeated.
//!
//! Time that passed before a lease was granted may be added to the clock afterwards: the tick that is under way, the time
//! that the leader has measured since, and the interval of its running timer. The leader keeps their sum within [`SLACK_MS`],
//! and a deadline is that much later than the time to live. A lease lives at least for its time to live and, while the leader
//! is healthy, at most [`SLACK_MS`] and two ticks longer. A change of leader adds the time that it takes. The leader
//! revokes most leases sooner, when their time to live is over (`expiries.rs` of root).
//!
//! | key | value | what for |
//! |---|---|---|
//! | `b` lease key | nothing | a key that is bound to a lease |
//! | `c` | the lease clock, 8 bytes | |
//! | `l` lease | time to live in seconds, deadline, and perhaps the revision at its grant, 8 bytes each | a lease |
//!
//! The leases themselves are in memory too; the keys bound to them are not.

use std::ops::Bound;

use bytes::{Buf, BufMut, Bytes};
use quorate_core::{SortedMap, SortedSet};
use quorate_engine::EngineError;

use super::Store;
use super::layout::{Bounds, damaged};
use super::map::Map;
use super::range_tombstones::Scope;
use super::version::Version;
use super::write::Step;
use crate::error::Error;
use crate::request::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseId, LeaseRenewResponse, LeaseRevokeResponse,
    LeaseStatus, LeasesResponse, Level, Revision, TickRequest,
};

/// How much one tick counts at most, in milliseconds.
pub const TICK_MS_MAX: u64 = 500;

/// How much longer than its time to live a lease is kept, so that it never ends early.
pub const SLACK_MS: u64 = 2 * TICK_MS_MAX;

/// The feature level from which a store with shards notes the revision at each grant.
const NOTES_GRANTS: Level = Level(9);

pub(super) const BINDING: u8 = b'b';
const CLOCK_KEY: &[u8] = b"c";
const LEASE: u8 = b'l';

/// One lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Lease {
    ttl_seconds: i64,
    /// By the lease clock, in milliseconds.
    deadline_ms: u64,
    /// The store's revision at the grant, if it was noted.
    granted_at: Option<Revision>,
}

/// All leases, as the engine has them too.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Leases {
    clock_ms: u64,
    by_id: SortedMap<LeaseId, Lease>,
    by_deadline: SortedSet<(u64, LeaseId)>,
}

/// The leases of a store at one moment, each with the revision of its grant if that is known.
#[derive(Clone, Debug)]
pub struct LeaseGrants(SortedMap<LeaseId, Option<Revision>>);

impl LeaseGrants {
    /// What [`Store::has_lease_ended`] said then.
    pub fn has_ended(&self, lease: LeaseId, bound_at: Revision) -> bool {
        self.0.get(&lease).is_none_or(|granted_at| granted_at.is_some_and(|at| bound_at <= at))
    }
}

impl Leases {
    /// Whether a key of the map is of a lease, or the clock's.
    pub(super) fn hold(raw: &[u8]) -> bool {
        raw == CLOCK_KEY || raw.first() == Some(&LEASE)
    }

    /// Those in a map.
    pub(super) fn read(map: Map<'_>) -> Result<Self, EngineError> {
        let mut leases = Leases::default();
        if let Some(mut clock) = map.get(CLOCK_KEY)? {
            leases.clock_ms =
                clock.try_get_u64().map_err(|_| damaged("the lease clock", "it is cut short"))?;
        }
        let bounds = (Bound::Included(lease_prefix()), Bound::Excluded(after(LEASE)));
        for found in map.scan(bounds) {
            let (raw, record) = found?;
            let cut_short = |_| damaged(format!("the lease {raw:?}"), "it is cut short");
            let id = LeaseId((&raw[1..]).try_get_i64().map_err(cut_short)?);
            let mut rest = record;
            let ttl_seconds = rest.try_get_i64().map_err(cut_short)?;
            let deadline_ms = rest.try_get_u64().map_err(cut_short)?;
            let granted_at = rest.try_get_i64().ok().map(Revision);
            leases.set(id, Lease { ttl_seconds, deadline_ms, granted_at });
        }
        Ok(leases)
    }

    /// Each lease with its time to live in seconds.
    pub(super) fn granted(&self) -> impl Iterator<Item = (LeaseId, i64)> {
        self.by_id.iter().map(|(id, lease)| (*id, lease.ttl_seconds))
    }

    fn set(&mut self, id: LeaseId, lease: Lease) {
        if let Some(before) = self.by_id.insert(id, lease) {
            self.by_deadline.remove(&(before.deadline_ms, id));
        }
        self.by_deadline.insert((lease.deadline_ms, id));
    }

    fn remove(&mut self, id: LeaseId) {
        if let Some(lease) = self.by_id.remove(&id) {
            self.by_deadline.remove(&(lease.deadline_ms, id));
        }
    }

    /// When a lease is over that is granted or renewed now.
    fn deadline_ms(&self, ttl_seconds: i64) -> u64 {
        let ttl_ms = u64::try_from(ttl_seconds).unwrap_or(0).saturating_mul(1000);
        self.clock_ms.saturating_add(ttl_ms).saturating_add(SLACK_MS)
    }
}

/// A lease that is to end, with the keys that are bound to it: each with its version and that one's record.
#[derive(Debug)]
pub struct Ending {
    id: LeaseId,
    /// None if they are so many that they are looked up later.
    doomed: Option<Vec<(Bytes, Version, Bytes)>>,
}

impl Store {
    /// The number of leases.
    pub fn leases(&self) -> usize {
        self.leases.by_id.len()
    }

    /// The leases from an id on, in the order of their ids.
    pub fn leases_from(&self, first: LeaseId) -> impl Iterator<Item = LeaseId> {
        self.leases.by_id.range(first..).map(|(id, _)| *id)
    }

    /// The lease clock, in milliseconds.
    pub fn lease_clock_ms(&self) -> u64 {
        self.leases.clock_ms
    }

    /// Of the leases that are over when the clock has come this far, the one that was over first.
    pub fn first_expired(&self, clock_ms: u64) -> Option<LeaseId> {
        self.expired(clock_ms).next()
    }

    /// The leases that are over when the clock has come this far, in the order of their deadlines.
    pub fn expired(&self, clock_ms: u64) -> impl Iterator<Item = LeaseId> {
        let is_over = move |deadline_ms| {
            deadline_ms <= clock_ms || self.mutants.has("leases_end_without_being_over")
        };
        let by_deadline = self.leases.by_deadline.iter();
        by_deadline.take_while(move |(deadline, _)| is_over(*deadline)).map(|(_, id)| *id)
    }

    /// Of the leases that are over when the clock has come this far, those that were over first, but no more than `max`. To
    /// [end](Store::end_lease) them, nothing is to be read any more.
    ///
    /// # Errors
    /// What the engine could not read.
    pub fn endings(&self, clock_ms: u64, max: usize) -> Result<Vec<Ending>, EngineError> {
        let mut left = self.deleted_at_once;
        let ending = |id| -> Result<Ending, EngineError> {
            let ending = self.ending(id, self.at_once(left))?;
            left = left.saturating_sub(ending.doomed.as_ref().map_or(0, Vec::len));
            Ok(ending)
        };
        self.expired(clock_ms).take(max).map(ending).collect()
    }

    /// Whether a key may be bound to this lease: it was granted, or is none.
    pub(super) fn lease_exists(&self, lease: LeaseId) -> bool {
        lease == LeaseId(0) || self.leases.by_id.contains_key(&lease)
    }

    /// Whether the lease has ended that a key was bound to at a revision. Its id may have been granted again since.
    pub fn has_lease_ended(&self, lease: LeaseId, bound_at: Revision) -> bool {
        self.leases
            .by_id
            .get(&lease)
            .is_none_or(|it| it.granted_at.is_some_and(|at| bound_at <= at))
    }

    /// What [`Store::has_lease_ended`] needs, for another thread.
    pub fn lease_grants(&self) -> LeaseGrants {
        LeaseGrants(self.leases.by_id.iter().map(|(id, lease)| (*id, lease.granted_at)).collect())
    }

    /// Whether the time of a lease is over; none if there is no such lease.
    pub(super) fn is_lease_over(&self, id: LeaseId) -> Option<bool> {
        Some(self.leases.by_id.get(&id)?.deadline_ms <= self.leases.clock_ms)
    }

    /// Forgets a lease. Its keys are deleted by the caller, or by the shards.
    pub(super) fn drop_lease(&mut self, id: LeaseId) {
        self.pending.set(lease_key(id), None);
        self.leases.remove(id);
        self.drop_footprint(id);
    }

    pub(super) fn grant_lease(
        &mut self,
        request: &LeaseGrantRequest,
    ) -> Result<LeaseGrantResponse, Error> {
        // The survivor of a lost shard may have keys of an earlier lease with this id.
        let is_noted = self.ledger.is_some() && self.level() >= NOTES_GRANTS;
        let granted = self.add_lease(request, is_noted.then_some(self.meta.revision))?;
        self.begin_footprint(request.id);
        Ok(granted)
    }

    pub(super) fn add_lease(
        &mut self,
        request: &LeaseGrantRequest,
        granted_at: Option<Revision>,
    ) -> Result<LeaseGrantResponse, Error> {
        let LeaseGrantRequest { id, ttl_seconds } = *request;
        if self.leases.by_id.contains_key(&id) {
            return Err(Error::LeaseExists);
        }
        self.set_lease(id, ttl_seconds, granted_at);
        Ok(LeaseGrantResponse { revision: self.meta.revision, id, ttl_seconds })
    }

    pub(super) fn renew_lease(&mut self, id: LeaseId) -> Result<LeaseRenewResponse, Error> {
        let lease = self.leases.by_id.get(&id).copied().ok_or(Error::LeaseNotFound)?;
        if !self.mutants.has("renewals_change_nothing") {
            self.set_lease(id, lease.ttl_seconds, lease.granted_at);
        }
        let ttl_seconds = lease.ttl_seconds;
        Ok(LeaseRenewResponse { revision: self.meta.revision, ttl_seconds })
    }

    fn set_lease(&mut self, id: LeaseId, ttl_seconds: i64, granted_at: Option<Revision>) {
        let deadline_ms = self.leases.deadline_ms(ttl_seconds);
        self.leases.set(id, Lease { ttl_seconds, deadline_ms, granted_at });
        let mut record = Vec::with_capacity(24);
        record.put_i64(ttl_seconds);
        record.put_u64(deadline_ms);
        if let Some(revision) = granted_at {
            record.put_i64(revision.0);
        }
        self.pending.set(lease_key(id), Some(record.into()));
    }

    /// Ends a lease, and deletes the keys that are bound to it.
    pub(super) fn revoke_lease(
        &mut self,
        id: LeaseId,
        step: &mut Step,
    ) -> Result<LeaseRevokeResponse, Error> {
        if !self.leases.by_id.contains_key(&id) {
            return Err(Error::LeaseNotFound);
        }
        self.delete_bound(id, step)
    }

    /// Deletes the keys that are bound to a lease, and the lease if it is here.
    pub(super) fn delete_bound(
        &mut self,
        id: LeaseId,
        step: &mut Step,
    ) -> Result<LeaseRevokeResponse, Error> {
        let ending = self.ending(id, self.at_once(self.deletions_left))?;
        self.end(ending, step)
    }

    fn ending(&self, id: LeaseId, at_once: usize) -> Result<Ending, EngineError> {
        let mut doomed = Vec::new();
        if self.mutants.has("revocation_leaves_keys") {
            return Ok(Ending { id, doomed: Some(doomed) });
        }
        for passed in self.map().pass_bound(id) {
            let Some((key, record)) = passed? else { continue };
            if doomed.len() == at_once {
                return Ok(Ending { id, doomed: None });
            }
            doomed.push((key, Version::decode(record.clone())?, record));
        }
        Ok(Ending { id, doomed: Some(doomed) })
    }

    pub(super) fn end(
        &mut self,
        Ending { id, doomed }: Ending,
        step: &mut Step,
    ) -> Result<LeaseRevokeResponse, Error> {
        match doomed {
            Some(doomed) => {
                self.deletions_left = self.deletions_left.saturating_sub(doomed.len());
                for (key, version, record) in doomed {
                    self.delete(&key, &version, record, step.take_place());
                }
            }
            None => {
                let place = step.take_places(self.meta.live_keys);
                self.hide(Scope::Lease(id), place);
            }
        }
        self.pending.check()?;
        self.drop_lease(id);
        Ok(LeaseRevokeResponse { revision: step.now() })
    }

    /// Moves the lease clock on, if nothing else has since.
    pub(super) fn tick(&mut self, request: &TickRequest) {
        let is_next = request.from_ms == self.leases.clock_ms
            || self.mutants.has("ticks_count_more_than_once");
        if is_next {
            let clock_ms = self.leases.clock_ms.saturating_add(request.by_ms.min(TICK_MS_MAX));
            self.leases.clock_ms = clock_ms;
            let clock = clock_ms.to_be_bytes();
            self.pending.set(Bytes::from_static(CLOCK_KEY), Some(Bytes::copy_from_slice(&clock)));
        }
    }

    /// How a lease is doing; `keys` asks for what is bound to it.
    ///
    /// # Errors
    /// `Storage` if the engine could not be read.
    pub fn lease_status(&self, id: LeaseId, keys: bool) -> Result<LeaseStatus, Error> {
        let revision = self.meta.revision;
        let Some(lease) = self.leases.by_id.get(&id) else {
            let none = LeaseStatus { revision, left_seconds: None, ttl_seconds: 0, keys: vec![] };
            return Ok(none);
        };
        let left_ms =
            lease.deadline_ms.saturating_sub(self.leases.clock_ms.saturating_add(SLACK_MS));
        Ok(LeaseStatus {
            revision,
            left_seconds: Some(i64::try_from(left_ms.div_ceil(1000)).unwrap_or(i64::MAX)),
            ttl_seconds: lease.ttl_seconds,
            keys: match keys {
                true => self.map().bound_keys(id, &[]).collect::<Result<_, _>>()?,
                false => Vec::new(),
            },
        })
    }

    /// Every lease, the one that ends next first.
    pub fn all_leases(&self) -> LeasesResponse {
        let leases = self.leases.by_deadline.iter().map(|(_, id)| *id).collect();
        LeasesResponse { revision: self.meta.revision, leases }
    }

    /// Binds a key to a lease instead of another; 0 is none.
    pub(super) fn rebind(&mut self, key: &[u8], from: LeaseId, to: LeaseId) {
        if from == to {
            return;
        }
        if from != LeaseId(0) {
            self.pending.set(binding_key(from, key), None);
        }
        if to != LeaseId(0) {
            self.pending.set(binding_key(to, key), Some(Bytes::new()));
        }
    }
}

impl<'a> Map<'a> {
    /// The keys that are bound to a lease, from one on.
    pub(super) fn bound_keys(
        self,
        id: LeaseId,
        from: &[u8],
    ) -> impl Iterator<Item = Result<Bytes, EngineError>> + use<'a> {
        self.bindings(id, from).filter_map(move |key| {
            let bound = key.and_then(|key| {
                let is_there = !self.is_hiding() || self.newest(&key)?.is_some();
                Ok(is_there.then_some(key))
            });
            bound.transpose()
        })
    }

    /// The same, and those that are hidden.
    pub(super) fn bindings(
        self,
        id: LeaseId,
        from: &[u8],
    ) -> impl Iterator<Item = Result<Bytes, EngineError>> + use<'a> {
        let prefix_bytes = binding_key(id, &[]).len();
        self.scan(bindings_from(id, from)).map(move |found| Ok(found?.0.slice(prefix_bytes..)))
    }

    /// The same, and some of those that are bound no more. Says which are.
    pub(super) fn pass_bindings(
        self,
        id: LeaseId,
        from: &[u8],
    ) -> impl Iterator<Item = Result<(Bytes, bool), EngineError>> + use<'a> {
        let prefix_bytes = binding_key(id, &[]).len();
        self.pass(bindings_from(id, from)).map(move |passed| {
            let (raw, binding) = passed?;
            Ok((raw.slice(prefix_bytes..), binding.is_some()))
        })
    }

    /// The next key that is bound to a lease, in the order of leases and keys, beginning with `from` of the lease `id`. A range
    /// tombstone may hide the key.
    pub(super) fn next_binding(
        self,
        id: LeaseId,
        from: &[u8],
    ) -> Result<Option<(LeaseId, Bytes)>, EngineError> {
        let bounds = (Bound::Included(binding_key(id, from)), Bound::Excluded(after(BINDING)));
        let Some((raw, _)) = self.scan(bounds).next().transpose()? else { return Ok(None) };
        let mut key = raw.clone();
        key.advance(1);
        let lease = key.try_get_i64();
        let lease =
            lease.map_err(|_| damaged(format!("the binding {raw:?}"), "it is cut short"))?;
        Ok(Some((LeaseId(lease), key)))
    }
}

fn lease_prefix() -> Bytes {
    Bytes::from_static(&[LEASE])
}

fn after(family: u8) -> Bytes {
    Bytes::copy_from_slice(&[family + 1])
}

fn bindings_from(id: LeaseId, from: &[u8]) -> Bounds {
    let end = id.next().map_or_else(|| after(BINDING), |next| binding_key(next, &[]));
    (Bound::Included(binding_key(id, from)), Bound::Excluded(end))
}

fn lease_key(id: LeaseId) -> Bytes {
    let mut raw = Vec::with_capacity(9);
    raw.push(LEASE);
    raw.put_i64(id.0);
    raw.into()
}

/// The key in the key of a binding.
pub(super) fn key_of_binding(raw: &[u8]) -> &[u8] {
    raw.get(1 + size_of::<i64>()..).unwrap_or_default()
}

fn binding_key(id: LeaseId, key: &[u8]) -> Bytes {
    let mut raw = Vec::with_capacity(9 + key.len());
    raw.push(BINDING);
    raw.put_i64(id.0);
    raw.extend_from_slice(key);
    raw.into()
}
