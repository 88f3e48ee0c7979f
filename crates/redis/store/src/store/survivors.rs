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

use std::collections::{BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use quorate_engine::EngineError;

use super::budget::cost;
use super::elements::{Elements, NAMES};
use super::named::name_in;
use super::{Store, map};

/// The most survivors of a hash. Looking them up fits into a read on the event loop.
const SURVIVORS_MAX: u64 = 8_192;
/// A read passes so many expired fields without a hint, and so many more for each survivor.
const PASSED_MIN: u64 = 256;
const PASSED_PER_SURVIVOR: u64 = 4;
/// The bounds of all hints of the process.
const HASHES_MAX: usize = 256;
const BYTES_MAX: u64 = 2 << 20;

/// The hints of all stores, the oldest first. They share one list so that their memory does not grow with the number of shards.
static HINTS: Mutex<VecDeque<Hint>> = Mutex::new(VecDeque::new());

/// The keys of the records of a hash's survivors.
pub(super) type Keys = BTreeSet<Bytes>;

/// Identifies a store and its forks as the owner of hints.
#[derive(Clone, Debug, Default)]
pub(super) struct Survivors(Arc<()>);

#[derive(Debug)]
struct Hint {
    owner: Survivors,
    id: u64,
    keys: Arc<Keys>,
    bytes: u64,
}

impl Survivors {
    /// A field is written to a hash in which fields have deadlines.
    pub(super) fn add(&self, hash: &Elements, name: &[u8]) {
        // Each hint has a reference, so most stores take no lock.
        if Arc::strong_count(&self.0) == 1 {
            return;
        }
        let mut hints = lock_hints();
        let Some(hint) = hints.iter_mut().find(|it| self.owns(it, hash.id)) else { return };
        let key = hash.name_key(name);
        let bytes = cost(&key, &[]);
        if Arc::make_mut(&mut hint.keys).insert(key) {
            hint.bytes += bytes;
            trim(&mut hints);
        }
    }

    pub(super) fn forget(&self, id: u64) {
        lock_hints().retain(|it| !self.owns(it, id));
    }

    fn get(&self, id: u64) -> Option<Arc<Keys>> {
        lock_hints().iter().find(|it| self.owns(it, id)).map(|it| it.keys.clone())
    }

    fn set(&self, id: u64, keys: Arc<Keys>) {
        let bytes = keys.iter().map(|key| cost(key, &[])).sum();
        let mut hints = lock_hints();
        hints.retain(|it| !self.owns(it, id));
        hints.push_back(Hint { owner: self.clone(), id, keys, bytes });
        trim(&mut hints);
    }

    fn owns(&self, hint: &Hint, id: u64) -> bool {
        hint.id == id && Arc::ptr_eq(&hint.owner.0, &self.0)
    }
}

impl Store {
    /// The survivors of a hash that is [seen at a time](Store::seen_at), for a read of about `wanted` fields. None if a plain
    /// scan is the better way.
    pub(super) fn find_survivors(
        &self,
        hash: &Elements,
        wanted: u64,
    ) -> Result<Option<Arc<Keys>>, EngineError> {
        let (live, expired_min) = (hash.length, hash.expiring.saturating_sub(hash.length));
        if !(1..=SURVIVORS_MAX).contains(&live)
            || expired_min.saturating_mul(wanted.min(live)) / live
                < PASSED_MIN + PASSED_PER_SURVIVOR * live
        {
            return Ok(None);
        }
        let (mut keys, mut bytes) = (Keys::new(), 0);
        for key in self.survivors.get(hash.id).unwrap_or_default().iter() {
            let name = name_in(key)?.1;
            if *key == hash.name_key(&name)
                && map::get(&self.engine, &self.pending, key)?.is_some()
                && !self.has_expired(hash, &name)?
            {
                keys.insert(key.clone());
            }
        }
        if (keys.len() as u64) < live {
            for name in self.fields_yet_to_expire(hash) {
                let key = hash.name_key(&name?);
                bytes += cost(&key, &[]);
                if bytes > BYTES_MAX {
                    return Ok(None);
                }
                keys.insert(key);
            }
        }
        if (keys.len() as u64) < live && wanted >= live / PASSED_PER_SURVIVOR {
            for record in map::scan(&self.engine, &self.pending, hash.family(NAMES)) {
                let (key, _) = record?;
                if !keys.contains(&key) && !self.has_expired(hash, &name_in(&key)?.1)? {
                    bytes += cost(&key, &[]);
                    // A key from the engine may keep its block in memory.
                    keys.insert(Bytes::copy_from_slice(&key));
                }
                if keys.len() as u64 == live || bytes > BYTES_MAX {
                    break;
                }
            }
        }
        let keys = (keys.len() as u64 == live).then(|| Arc::new(keys));
        Ok(keys.inspect(|keys| self.survivors.set(hash.id, keys.clone())))
    }
}

fn lock_hints() -> MutexGuard<'static, VecDeque<Hint>> {
    HINTS.lock().unwrap_or_else(PoisonError::into_inner)
}

fn trim(hints: &mut VecDeque<Hint>) {
    while hints.len() > HASHES_MAX || hints.iter().map(|it| it.bytes).sum::<u64>() > BYTES_MAX {
        hints.pop_front();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::collection::{Collection, Named, Part};
    use crate::command::{Command, Expiry, Kind, UnixMillis};
    use crate::reply::Reply;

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
