//! Counts the keys that expire, and those that have, from feature level 11 on.
//!
//! The keys that were stored before are counted in steps, by database id and position. A key counts once that scan has passed
//! its position, so a change during the scan is counted once. No reply but that to [`Statistics`](crate::statistics) depends
//! on any of this, and replicas may be at different places.

use bytes::{Buf, BufMut, Bytes};
use quorate_engine::EngineError;

use super::Store;
use super::counts::Expiring;
use super::databases::{DatabaseId, Partition};
use super::value::Value;
use crate::command::UnixMillis;
use crate::level::StoreLevel;
use crate::slot::{Position, Slot};

/// What a store keeps of this in its record about itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Expirations {
    /// How many keys were removed or replaced after their deadline.
    pub(super) expired_keys: u64,
    /// The place from which on no key is counted yet; none if all are.
    pub(super) uncounted: Option<(DatabaseId, Position)>,
}

impl Default for Expirations {
    fn default() -> Self {
        Expirations { expired_keys: 0, uncounted: Some((DatabaseId::IMPLICIT, Position::START)) }
    }
}

impl Expirations {
    pub(super) fn encode(&self, record: &mut Vec<u8>) {
        record.put_u64_le(self.expired_keys);
        record.put_u8(self.uncounted.is_some().into());
        if let Some((id, position)) = self.uncounted {
            record.put_u64_le(id.0);
            record.put_u64_le(position.number());
        }
    }

    /// Takes it off the front of a record.
    pub(super) fn decode(rest: &mut Bytes) -> Option<Expirations> {
        let expired_keys = rest.try_get_u64_le().ok()?;
        let uncounted = match rest.try_get_u8().ok()? {
            0 => None,
            _ => Some((
                DatabaseId(rest.try_get_u64_le().ok()?),
                Position::from_number(rest.try_get_u64_le().ok()?)?,
            )),
        };
        Some(Expirations { expired_keys, uncounted })
    }
}

impl Value {
    /// When its key goes. The key of a lease goes with the lease.
    fn key_deadline(&self) -> Option<UnixMillis> {
        self.lease().map(|lease| lease.until).or(self.deadline)
    }
}

impl Store {
    /// Whether it has yet to count keys from before level 11.
    pub(super) fn is_counting_expiring(&self) -> bool {
        self.meta.expirations.uncounted.is_some() && self.rules() >= StoreLevel::Counted
    }

    /// Counts the change of a key's record in the selected database.
    pub(super) fn count_expiry(
        &mut self,
        (key, slot): (&[u8], Slot),
        before: Option<&Value>,
        after: Option<&Value>,
    ) {
        if self.rules() < StoreLevel::Counted {
            return;
        }
        let has_expired = before.is_some_and(|value| {
            value.deadline.is_some_and(|it| it <= self.meta.now) && value.lease().is_none()
        });
        if has_expired && self.selected_database().is_some() {
            self.meta.expirations.expired_keys =
                self.meta.expirations.expired_keys.saturating_add(1);
            self.is_meta_stale = true;
        }
        let [before, after] = [before, after].map(|value| value.and_then(Value::key_deadline));
        let (id, uncounted) = (self.selected_id(), self.meta.expirations.uncounted);
        if before != after && uncounted.is_none_or(|from| (id, Position::before_key(key)) < from) {
            self.counts.add_expiring((id, slot), Expiring::of(after).minus(Expiring::of(before)));
        }
    }

    /// Counts about so many of the keys from before level 11. What can't be read is left for another time.
    pub(super) fn count_some_expiring(&mut self, keys: usize) {
        // After an error, a later entry tries again.
        self.try_counting_expiring(keys).ok();
    }

    /// The same. Returns whether there was anything left to count.
    pub(super) fn try_counting_expiring(&mut self, keys: usize) -> Result<bool, EngineError> {
        let Some(from) = self.meta.expirations.uncounted.filter(|_| self.is_counting_expiring())
        else {
            return Ok(false);
        };
        self.begin();
        let next = self.first_keys_from(from).map(|it| self.count_at(it, keys)).transpose()?;
        self.meta.expirations.uncounted = next.and_then(|next| self.first_keys_from(next));
        self.is_meta_stale = true;
        Ok(true)
    }

    /// Counts the keys of one database id from a place on, and returns where to go on. After an error nothing is counted.
    fn count_at(
        &mut self,
        (id, from): (DatabaseId, Position),
        keys: usize,
    ) -> Result<(DatabaseId, Position), EngineError> {
        let mut found: Vec<(Partition, Expiring)> = Vec::new();
        let next = self.read_in(id, |store| {
            store.walk(from, Slot::LAST, u32::try_from(keys).unwrap_or(u32::MAX), |key, value| {
                if let deadline @ Some(_) = value.key_deadline() {
                    found.push(((id, Slot::of(&key)), Expiring::of(deadline)));
                }
                true
            })
        })?;
        for (partition, expiring) in found {
            self.counts.add_expiring(partition, expiring);
        }
        Ok(next.map_or((DatabaseId(id.0.saturating_add(1)), Position::START), |next| (id, next)))
    }

    /// The first place at or after another that is in a partition with keys.
    fn first_keys_from(&self, from: (DatabaseId, Position)) -> Option<(DatabaseId, Position)> {
        let first_slot = |id| if id == from.0 { from.1.slot() } else { Slot::FIRST };
        let mut ids = self.counts.ids().filter(|id| *id >= from.0);
        let (id, slot) = ids.find_map(|id| self.counts.partitions(id, first_slot(id)).next())?;
        Some(from.max((id, Position::before_slot(slot))))
    }
}
