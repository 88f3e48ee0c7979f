//! The queue of reservations, by which a write gets through that keeps meeting conflicts.
//!
//! A commit is refused while it would change what an earlier reservation than its own has reserved. One without a reservation
//! counts as the last. So only the requests before a holder can disturb it, and the first is disturbed by none. A request
//! reserves all its keys with one entry, and waits only for earlier ones. So there is no deadlock, and each request gets its
//! turn.
//!
//! Safety does not depend on any of this: the commit of a holder is checked for conflicts like any other. So a reservation may
//! be ended at any time.

use bytes::Bytes;
use quorate_core::SortedMap;
use quorate_engine::EngineError;

use super::{Ledger, stored, table_key, table_records};
use crate::ledger::{Commit, Cover, Holder, RESERVATIONS_MAX, Reservation};
use crate::request::{LeaseId, Revision};
use crate::store::map::Map;
use crate::store::pending::Pending;

const TABLE: u8 = b'q';

#[derive(Clone, Debug, Default)]
pub(super) struct Reservations {
    queue: SortedMap<u64, Reservation>,
    places: SortedMap<Holder, u64>,
    /// How often each node has asked for or renewed reservations. It is not stored, and no verdict depends on it.
    renewals: SortedMap<u64, u64>,
}

impl Reservations {
    pub(super) fn read(map: Map<'_>) -> Result<Self, EngineError> {
        let records = table_records::<Reservation>(map, TABLE)?.into_iter();
        let queue: SortedMap<u64, Reservation> =
            records.map(|(place, it)| (u64::from_be_bytes(place), it)).collect::<SortedMap<_, _>>();
        let places = queue.iter().map(|(place, it)| (it.holder, *place)).collect();
        Ok(Reservations { queue, places, renewals: SortedMap::new() })
    }

    pub(super) fn add(&mut self, wanted: &Reservation, now: Revision, pending: &mut Pending) {
        self.renew(wanted.holder.node);
        if self.places.contains_key(&wanted.holder) || self.queue.len() >= RESERVATIONS_MAX {
            return;
        }
        let place = self.queue.last_key_value().map_or(0, |(last, _)| last.saturating_add(1));
        let floor = wanted.floor.or(Some(now.0));
        let (kept, record) = stored(&Reservation { floor, ..wanted.clone() });
        pending.set(key_of(place), Some(record));
        self.places.insert(kept.holder, place);
        self.queue.insert(place, kept);
    }

    pub(super) fn renew(&mut self, node: u64) {
        *self.renewals.entry(node).or_default() += 1;
    }

    pub(super) fn release(&mut self, holder: Holder, pending: &mut Pending) {
        if let Some(place) = self.places.remove(&holder) {
            self.queue.remove(&place);
            pending.set(key_of(place), None);
        }
    }

    /// The revision that the floor is not to pass, so that a slow holder can still commit.
    pub(super) fn floor(&self) -> Revision {
        self.queue.values().filter_map(|it| it.floor).min().map_or(Revision::LAST, Revision)
    }

    /// Those before a holder, the last first. All are before a request without a reservation.
    fn before(&self, holder: Option<Holder>) -> impl Iterator<Item = &Reservation> {
        let place = holder.and_then(|holder| self.places.get(&holder)).copied();
        self.queue.range(..place.unwrap_or(u64::MAX)).rev().map(|(_, it)| it)
    }
}

impl Ledger {
    /// The requests that have reservations, node by node.
    pub fn holders(&self) -> impl Iterator<Item = Holder> {
        self.reservations.places.keys().copied()
    }

    /// Whether a request has a reservation.
    pub fn is_holder(&self, holder: Holder) -> bool {
        self.reservations.places.contains_key(&holder)
    }

    /// Changes whenever a node renews its reservations.
    pub fn renewals(&self, node: u64) -> u64 {
        self.reservations.renewals.get(&node).copied().unwrap_or(0)
    }

    /// An earlier holder that could still disturb a holder, or refuse its commit. There is none once it is the holder's turn, or
    /// its reservation has ended.
    pub fn awaited_by(&self, holder: Holder) -> Option<Holder> {
        let own = self.reservations.queue.get(self.reservations.places.get(&holder)?)?;
        let overlap = |a: Option<&Cover>, b: Option<&Cover>| match (a, b) {
            (Some(a), Some(b)) => a.overlaps(b),
            (Some(one), None) | (None, Some(one)) => !one.spans().is_empty(),
            (None, None) => true,
        };
        let (reads, writes) = self.covers(own);
        let mut earlier = self.reservations.before(Some(holder));
        let awaited = earlier.find(|earlier| {
            let (its_reads, its_writes) = self.covers(earlier);
            overlap(its_reads, writes) || overlap(its_writes, reads)
        });
        awaited.map(|it| it.holder)
    }

    /// The holder for which a commit must wait, if there is one.
    pub(super) fn blocker(&self, commit: &Commit, holder: Option<Holder>) -> Option<Holder> {
        let is_in_the_way = |reservation: &&Reservation| {
            let (reads, ending) = (self.covers(reservation).0, reservation.ending);
            commit.writes.iter().any(|write| {
                reads.is_none_or(|reads| reads.meets(&write.span))
                    || (ending.is_some() && write.lease == ending)
            })
        };
        let mut others = self.reservations.before(holder);
        others.find(is_in_the_way).map(|it| it.holder)
    }

    /// What a holder reads and writes; none stands for all keys.
    fn covers<'a>(&'a self, it: &'a Reservation) -> (Option<&'a Cover>, Option<&'a Cover>) {
        match it.ending.map(|lease| self.footprints.of(LeaseId(lease))) {
            Some(keys) => (keys, keys),
            None => (Some(&it.reads), Some(&it.writes)),
        }
    }
}

fn key_of(place: u64) -> Bytes {
    table_key(TABLE, place.to_be_bytes())
}
