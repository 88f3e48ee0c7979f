//! Where the keys of each lease may be. The end of a lease asks only those shards, so a dead one holds up no other lease.
//!
//! A *footprint* covers every key that was bound to its lease, and never shrinks. It names keys and not shards, so a split does
//! not change it. It is *known* from the grant on. That of a lease from before the shards or from before level 12 lacks the
//! earlier keys, until a [`Survey`] adds them.
//!
//! The recovery of a shard may bring back bindings that had ended before a survey. So no footprint is known after it.

use prost::Message;
use quorate_core::SortedMap;
use quorate_engine::EngineError;

use super::{stored, table_key, table_records};
use crate::ledger::{BATCHES, Commit, Cover, Span, Survey};
use crate::request::{LeaseId, Revision};
use crate::store::Store;
use crate::store::map::Map;
use crate::store::pending::Pending;

const TABLE: u8 = b'f';

/// How many spans a footprint has at most. Another number needs another feature level.
pub const FOOTPRINT_SPANS: usize = 8;

#[derive(Clone, PartialEq, Message)]
struct Footprint {
    #[prost(message, required, tag = "1")]
    keys: Cover,
    /// The revision of the grant or of the survey.
    #[prost(int64, optional, tag = "2")]
    known_at: Option<i64>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Footprints {
    by_lease: SortedMap<LeaseId, Footprint>,
    /// The revision of the last recovery since level 12.
    pub(super) recovered_at: Revision,
}

impl Footprints {
    pub(super) fn read(map: Map<'_>, recovered_at: Revision) -> Result<Self, EngineError> {
        let records = table_records(map, TABLE)?.into_iter();
        let by_lease = records.map(|(id, it)| (LeaseId(i64::from_be_bytes(id)), it)).collect();
        Ok(Footprints { by_lease, recovered_at })
    }

    /// That of a lease, if it is known.
    pub(super) fn of(&self, lease: LeaseId) -> Option<&Cover> {
        let is_known = |it: &&Footprint| it.known_at.is_some_and(|at| at >= self.recovered_at.0);
        self.by_lease.get(&lease).filter(is_known).map(|it| &it.keys)
    }

    /// Adds the keys that a commit binds.
    pub(super) fn note(&mut self, commit: &Commit, pending: &mut Pending) {
        let mut new: SortedMap<LeaseId, Vec<Span>> = SortedMap::new();
        for write in &commit.writes {
            if let Some(lease) = write.lease.filter(|lease| *lease != 0).map(LeaseId)
                && !self.by_lease.get(&lease).is_some_and(|it| it.keys.meets(&write.span))
            {
                new.entry(lease).or_default().push(write.span.clone());
            }
        }
        new.into_iter().for_each(|(lease, spans)| self.extend(lease, spans, None, pending));
    }

    fn extend(
        &mut self,
        lease: LeaseId,
        mut spans: Vec<Span>,
        known_at: Option<i64>,
        pending: &mut Pending,
    ) {
        let before = self.by_lease.remove(&lease).unwrap_or_default();
        spans.extend_from_slice(before.keys.spans());
        let keys = Cover::of(spans, FOOTPRINT_SPANS);
        let (kept, record) = stored(&Footprint { keys, known_at: known_at.max(before.known_at) });
        pending.set(table_key(TABLE, lease.0.to_be_bytes()), Some(record));
        self.by_lease.insert(lease, kept);
    }
}

impl Store {
    /// The keys that may be bound to a lease in the shards; none if that is not known.
    pub fn footprint(&self, lease: LeaseId) -> Option<Cover> {
        let ledger = self.ledger.as_ref().filter(|_| self.level() >= BATCHES)?;
        let is_there = self.is_lease_over(lease).is_some();
        if is_there { ledger.footprints.of(lease).cloned() } else { Some(Cover::default()) }
    }

    /// A lease was granted just now.
    pub(in crate::store) fn begin_footprint(&mut self, lease: LeaseId) {
        if let Some(ledger) = self.ledger.as_mut().filter(|_| self.meta.level >= BATCHES) {
            let now = Some(self.meta.revision.0);
            ledger.footprints.extend(lease, Vec::new(), now, &mut self.pending);
        }
    }

    pub(in crate::store) fn drop_footprint(&mut self, lease: LeaseId) {
        if self.ledger.as_mut().is_some_and(|it| it.footprints.by_lease.remove(&lease).is_some()) {
            self.pending.set(table_key(TABLE, lease.0.to_be_bytes()), None);
        }
    }

    pub(super) fn take_survey(&mut self, survey: &Survey) {
        let (lease, spans) = (LeaseId(survey.lease), survey.keys.spans().to_vec());
        if self.is_lease_over(lease).is_some()
            && let Some(ledger) = &mut self.ledger
        {
            ledger.footprints.extend(lease, spans, Some(survey.seen), &mut self.pending);
        }
    }
}
