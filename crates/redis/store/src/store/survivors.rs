//! Spares reads the expired fields of a hash that has few others, its *survivors*. Removing a million fields takes minutes.
//!
//! Survivors with a deadline are found in the order by deadline. For the others, the first read must pass the expired fields.
//!
//! That read remembers the survivors, and writes add to them. That is only a hint. A later read looks
//! each one up, and uses the hint if it finds as many live fields as the hash has. So no rollback, fork or snapshot can make a
//! reply wrong, and nothing here is charged.

#![expect(
    clippy::disallowed_types,
    reason = "long reads find the hints on forks, and no reply depends on a hint"
)]

use std::collections::VecDeque;
use std::ops::{Bound, RangeBounds};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use quorate_core::{SortedSet, lock};
use quorate_engine::EngineError;

use super::elements::{Elements, NAMES};
use super::forms::Walk;
use super::layout::{Bounds, ELEMENT_PREFIX_BYTES};
use super::named::name_in;
use super::{Store, map};
use crate::collection::ELEMENTS_MAX;
use crate::slot::Slot;

/// A read passes so many expired fields without a hint, and so many more for each survivor.
const PASSED_MIN: u64 = 256;
const PASSED_PER_SURVIVOR: u64 = 4;
/// The bounds of all hints of the process.
const HASHES_MAX: usize = 256;
const REMEMBERED_MAX: usize = 1 << 18;

/// The hints of all stores, the oldest first. They share one list so that their memory does not grow with the number of shards.
static HINTS: Mutex<VecDeque<Hint>> = Mutex::new(VecDeque::new());

/// The checksums of the survivors' names, by which their records are ordered. Other fields may have the same checksums.
pub(super) type NameChecksums = SortedSet<u32>;

/// Identifies a store and its forks as the owner of hints.
#[derive(Clone, Debug, Default)]
pub(super) struct Survivors(Arc<()>);

#[derive(Debug)]
struct Hint {
    owner: Survivors,
    id: (Slot, u64),
    checksums: Arc<NameChecksums>,
}

impl Survivors {
    /// A field is written to a hash in which fields have deadlines.
    pub(super) fn add(&self, hash: &Elements, name: &[u8]) {
        // Each hint has a reference, so most stores take no lock.
        if Arc::strong_count(&self.0) == 1 {
            return;
        }
        let mut hints = lock(&HINTS);
        let Some(hint) = hints.iter_mut().find(|it| self.owns(it, hash.address())) else { return };
        if Arc::make_mut(&mut hint.checksums).insert(crc32c::crc32c(name)) {
            trim(&mut hints);
        }
    }

    pub(super) fn forget(&self, id: (Slot, u64)) {
        lock(&HINTS).retain(|it| !self.owns(it, id));
    }

    fn get(&self, id: (Slot, u64)) -> Option<Arc<NameChecksums>> {
        lock(&HINTS).iter().find(|it| self.owns(it, id)).map(|it| it.checksums.clone())
    }

    fn set(&self, id: (Slot, u64), checksums: Arc<NameChecksums>) {
        if checksums.len() > REMEMBERED_MAX {
            return;
        }
        let mut hints = lock(&HINTS);
        hints.retain(|it| !self.owns(it, id));
        hints.push_back(Hint { owner: self.clone(), id, checksums });
        trim(&mut hints);
    }

    fn owns(&self, hint: &Hint, id: (Slot, u64)) -> bool {
        hint.id == id && Arc::ptr_eq(&hint.owner.0, &self.0)
    }
}

impl Store {
    /// Prepares elements that are [seen at a time](Store::seen_at) for a read of about `wanted` of them. They stay as they are
    /// if a plain scan is the better way.
    pub(super) fn with_survivors(
        &self,
        mut hash: Elements,
        wanted: u64,
    ) -> Result<Elements, EngineError> {
        let (live, expired_min) = (hash.length, hash.expiring.saturating_sub(hash.length));
        if (1..=ELEMENTS_MAX).contains(&live)
            && expired_min.saturating_mul(wanted.min(live)) / live
                >= PASSED_MIN + PASSED_PER_SURVIVOR * live
        {
            hash.survivors = self.find_survivors(&hash, wanted >= live / PASSED_PER_SURVIVOR)?;
        }
        Ok(hash)
    }

    /// The records within bounds that have these checksums, in order. Some may have expired.
    pub(super) fn records_among<'a>(
        &'a self,
        hash: &'a Elements,
        checksums: &'a NameChecksums,
        bounds: Bounds,
    ) -> Walk<'a, (Bytes, Bytes)> {
        let first = match &bounds.0 {
            Bound::Included(key) | Bound::Excluded(key) => {
                key.get(ELEMENT_PREFIX_BYTES..).and_then(|own| own.first_chunk::<4>()).copied()
            }
            Bound::Unbounded => None,
        };
        let later = checksums.range(first.map_or(0, u32::from_be_bytes)..);
        let records = later.flat_map(move |checksum| self.records_at(hash, *checksum));
        Box::new(records.filter(move |record| match record {
            Ok((key, _)) => bounds.contains(key),
            Err(_) => true,
        }))
    }

    fn records_at(&self, hash: &Elements, checksum: u32) -> Walk<'_, (Bytes, Bytes)> {
        let key = |checksum: u32| hash.key(NAMES, &[&checksum.to_be_bytes()]);
        let end = match checksum.checked_add(1) {
            Some(next) => Bound::Excluded(key(next)),
            None => hash.family(NAMES).1,
        };
        Box::new(map::scan(&self.engine, &self.pending, (Bound::Included(key(checksum)), end)))
    }

    /// Tries the hint, the order by deadline, and last a scan, until all live fields are found.
    fn find_survivors(
        &self,
        hash: &Elements,
        may_scan: bool,
    ) -> Result<Option<Arc<NameChecksums>>, EngineError> {
        let if_live =
            |record: Result<(Bytes, Bytes), EngineError>| -> Result<Option<u32>, EngineError> {
                let (checksum, name) = name_in(&record?.0)?;
                Ok((!self.has_expired(hash, name.borrowed())?).then_some(checksum))
            };
        let hint = self.survivors.get(hash.address()).unwrap_or_default();
        let expiring =
            self.fields_yet_to_expire(hash).map(|name| name.map(|it| it.borrowed().checksum()));
        let scan = may_scan.then(|| map::scan(&self.engine, &self.pending, hash.family(NAMES)));
        let scanned = scan.into_iter().flatten().filter_map(|record| if_live(record).transpose());
        let (mut checksums, mut found) = (NameChecksums::new(), 0);
        for candidate in
            hint.iter().copied().map(Ok::<u32, EngineError>).chain(expiring).chain(scanned)
        {
            let candidate = candidate?;
            if checksums.contains(&candidate) {
                continue;
            }
            for record in self.records_at(hash, candidate) {
                if if_live(record)?.is_some() {
                    checksums.insert(candidate);
                    found += 1;
                }
            }
            if found == hash.length {
                let checksums = Arc::new(checksums);
                self.survivors.set(hash.address(), checksums.clone());
                return Ok(Some(checksums));
            }
        }
        Ok(None)
    }
}

fn trim(hints: &mut VecDeque<Hint>) {
    while hints.len() > HASHES_MAX
        || hints.iter().map(|it| it.checksums.len()).sum::<usize>() > REMEMBERED_MAX
    {
        hints.pop_front();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::collection::{Collection, Named, Part};
    use crate::command::{Command, Expiry, Kind, UnixMillis};
    use crate::dump::Dump;
    use crate::reply::Reply;
    use crate::store::budget::cost;

    const KEY: Bytes = Bytes::from_static(b"hash");

    fn set(store: &mut Store, fields: std::ops::Range<u32>, expiry: Expiry) {
        let Ok(mut open) = store.open_value(Kind::Hash, &KEY) else { panic!("it is a hash") };
        for field in fields {
            assert!(
                store.set_field(&mut open.elements, &field.to_be_bytes(), &KEY, expiry).is_ok()
            );
        }
        store.close(open).unwrap();
    }

    #[test]
    fn no_read_pays_for_expired_fields_if_all_have_deadlines() {
        let (mut store, now) = (Store::in_memory(), UnixMillis(20));
        set(&mut store, 0..10_000, Expiry::At(now));
        set(&mut store, 10_000..10_010, Expiry::At(now.after(1)));
        store.meta.now = now;
        let action = Named::All { part: Part::Names };
        let all = Command::Collection(Collection::Named { kind: Kind::Hash, key: KEY, action });
        let before = store.pending.budget.traffic();
        assert!(matches!(store.read(now, &all), Ok(Reply::List(names)) if names.len() == 10));
        assert!(store.pending.budget.traffic() - before < 5_000 * cost(&[], &[]));
    }

    #[test]
    fn a_copy_and_a_dump_pay_for_no_expired_field() {
        let (mut store, mut plain, now) = (Store::in_memory(), Store::in_memory(), UnixMillis(20));
        set(&mut store, 0..10_000, Expiry::At(now));
        for each in [&mut store, &mut plain] {
            set(each, 10_000..10_010, Expiry::At(now.after(1)));
            each.meta.now = now;
        }
        let (dump, before) =
            (Command::from(Dump::Whole { key: KEY }), store.pending.budget.traffic());
        assert_eq!(store.read(now, &dump).unwrap(), plain.read(now, &dump).unwrap());
        let Ok(open) = store.open_value(Kind::Hash, &KEY) else { panic!("it is a hash") };
        assert!(
            store.copy_fields(&open.elements, open.elements.slot).is_ok_and(|it| it.length == 10)
        );
        assert!(store.pending.budget.traffic() - before < 10_000 * cost(&[], &[]));
    }

    #[test]
    fn only_the_first_read_pays_for_expired_fields() {
        let (mut store, now) = (Store::in_memory(), UnixMillis(20));
        set(&mut store, 0..10_000, Expiry::At(UnixMillis(10)));
        set(&mut store, 10_000..10_010, Expiry::Keep);
        set(&mut store, 10_010..10_011, Expiry::At(UnixMillis(30)));
        store.meta.now = now;
        let action = Named::All { part: Part::Names };
        let all = Command::Collection(Collection::Named { kind: Kind::Hash, key: KEY, action });
        let read = |store: &Store| {
            let before = store.pending.budget.traffic();
            let Ok(Reply::List(names)) = store.read(now, &all) else { panic!("it has fields") };
            (names.len(), store.pending.budget.traffic() - before)
        };
        let (first, second) = (read(&store), read(&store));
        assert!((first.0, second.0) == (11, 11) && second.1 * 10 < first.1, "{first:?} {second:?}");
        set(&mut store, 0..2, Expiry::Keep);
        let third = read(&store);
        assert!(third.0 == 13 && third.1 * 10 < first.1, "{third:?}");

        // A hint that lacks a field is not trusted.
        let stale = std::mem::take(&mut store.survivors);
        set(&mut store, 2..3, Expiry::Keep);
        store.survivors = stale;
        assert_eq!(read(&store).0, 14);

        // Only a field that expires after the store's time makes a read wait for a log entry.
        assert!(!store.may_see_expiry(UnixMillis(29), &all));
        assert!(store.may_see_expiry(UnixMillis(30), &all));
    }
}
