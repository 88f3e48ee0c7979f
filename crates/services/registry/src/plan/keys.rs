//! The operations on configuration keys. Each operation of a transaction sees those before it.

use std::sync::Arc;

use bytes::Bytes;
use quorate_core::{SortedMap, StableSort};
use quorate_kv::request::{KeyRange, Relation, Revision};

use super::{Draft, PENDING};
use crate::layout::Section;
use crate::records::{Lock, Value};
use crate::view::{Entry, Name, Stored, under};
use crate::write::{KeyOperation, Outcome, Refusal, Verb};

/// How much one transaction may read, and what each entry counts beside its key and data.
const READ_BYTES_MAX: usize = 4 << 20;
const ENTRY_BYTES: usize = 128;

/// The view's keys with the changes of the operations so far.
struct Overlay<'a, 'b> {
    draft: &'a mut Draft<'b>,
    changed: SortedMap<Name, Option<Entry>>,
    deleted_prefixes: Vec<String>,
    results: Vec<Entry>,
    read_bytes: usize,
}

/// Why one operation fails.
enum Failure {
    /// Its condition is false.
    Condition(String),
    /// It is refused, also outside a transaction.
    Refused(Refusal),
}

/// A plain put or deletion does not depend on the key's value, so concurrent ones do not conflict.
pub(super) fn single(draft: &mut Draft<'_>, operation: &KeyOperation) -> Result<Outcome, Refusal> {
    match Overlay::new(draft).execute(operation) {
        Ok(()) => {}
        Err(Failure::Condition(why)) => return Ok(Outcome::Failed(vec![(0, why)])),
        Err(Failure::Refused(refusal)) => return Err(refusal),
    }
    if matches!(operation.verb, Verb::Set | Verb::Delete | Verb::DeleteTree)
        || draft.view.mutants.has("swaps_unconditionally")
    {
        draft.conditions.clear();
    }
    if operation.verb == Verb::Delete {
        let key = KeyRange::only(&Section::Value.key(&operation.key));
        draft.demand(key, Relation::Greater, Revision(0));
    }
    Ok(Outcome::Done)
}

pub(super) fn transaction(
    draft: &mut Draft<'_>,
    operations: &[KeyOperation],
) -> Result<Outcome, Refusal> {
    let mut overlay = Overlay::new(draft);
    let mut failures = Vec::new();
    for (place, operation) in operations.iter().enumerate() {
        match overlay.execute(operation) {
            Ok(()) => {}
            Err(Failure::Condition(why)) => failures.push((place, why)),
            Err(Failure::Refused(refusal)) => failures.push((place, refusal.to_string())),
        }
    }
    Ok(if failures.is_empty() {
        Outcome::Entries(overlay.results)
    } else {
        Outcome::Failed(failures)
    })
}

impl Draft<'_> {
    pub(super) fn delete_key(&mut self, key: &str) {
        self.delete(Section::Value, key);
        self.delete(Section::Lock, key);
        self.tombstone(Section::GoneKey, key);
    }

    /// Demands that no key with a prefix was written or deleted after the view's revision.
    fn read_tree(&mut self, prefix: &str) {
        let trees = [Section::Value.tree(prefix), Section::GoneKey.tree(prefix)];
        let all = [Section::GoneTree, Section::KeysFloor, Section::Floor].map(|it| it.tree(""));
        for range in trees.into_iter().chain(all) {
            self.demand(range, Relation::Less, self.view.revision().next());
        }
    }
}

impl<'a, 'b> Overlay<'a, 'b> {
    fn new(draft: &'a mut Draft<'b>) -> Self {
        Overlay {
            draft,
            changed: SortedMap::new(),
            deleted_prefixes: Vec::new(),
            results: Vec::new(),
            read_bytes: 0,
        }
    }

    fn execute(&mut self, KeyOperation { verb, key, value }: &KeyOperation) -> Result<(), Failure> {
        let old =
            if matches!(verb, Verb::GetTree | Verb::DeleteTree) { None } else { self.get(key) };
        let index = old.as_ref().map_or(0, |old| old.value.modified.0.cast_unsigned());
        let holder = old.as_ref().and_then(Entry::holder).unwrap_or_default();
        let fail = |why| Err(Failure::Condition(why));
        match verb {
            Verb::Cas(wanted) if *wanted != index => {
                return fail(format!("failed to set key {key:?}, index is stale"));
            }
            Verb::Set | Verb::Cas(_) => self.set(key, value, old, None),
            Verb::Lock(session) => self.lock(key, value, old, session)?,
            Verb::Unlock(session) if holder.is_empty() || holder != session => {
                let why = "lock isn't held, or is held by another session";
                return fail(format!("failed to unlock key {key:?}, {why}"));
            }
            Verb::Unlock(_) => {
                let lock = Lock { index: lock_index(old.as_ref()), ..Lock::default() };
                self.set(key, value, old, Some(lock));
            }
            Verb::Get | Verb::CheckIndex(_) | Verb::CheckSession(_) if old.is_none() => {
                return fail(format!("key {key:?} doesn't exist"));
            }
            Verb::Get => self.give(old.into_iter().collect())?,
            Verb::GetOrEmpty => self.give(vec![old.unwrap_or_else(|| empty_entry(key))])?,
            Verb::GetTree => self.get_tree(key)?,
            Verb::CheckIndex(wanted) if *wanted != index => {
                let why = format!("current modify index {index} != {wanted}");
                return fail(format!("failed index check for key {key:?}, {why}"));
            }
            Verb::CheckSession(session) if holder != session => {
                let why = format!("current session {holder:?} != {session:?}");
                return fail(format!("failed session check for key {key:?}, {why}"));
            }
            Verb::CheckIndex(_) | Verb::CheckSession(_) => {
                self.results.extend(old.map(without_data))
            }
            Verb::CheckNotExists if old.is_some() => return fail(format!("key {key:?} exists")),
            Verb::DeleteCas(wanted) if old.is_some() && *wanted != index => {
                return fail(format!("failed to delete key {key:?}, index is stale"));
            }
            Verb::Delete | Verb::DeleteCas(_) if old.is_some() => {
                self.draft.delete_key(key);
                self.changed.insert(key.as_str().into(), None);
            }
            Verb::CheckNotExists | Verb::Delete | Verb::DeleteCas(_) => {}
            Verb::DeleteTree => self.delete_tree(key),
        }
        Ok(())
    }

    fn get(&mut self, key: &str) -> Option<Entry> {
        if let Some(changed) = self.changed.get(key) {
            return changed.clone();
        }
        self.draft.read(Section::Value, key);
        self.draft.view.entry(key).filter(|_| !self.is_in_deleted_tree(key))
    }

    fn is_in_deleted_tree(&self, key: &str) -> bool {
        self.deleted_prefixes.iter().any(|prefix| key.starts_with(prefix))
    }

    fn tree<'c>(&'c self, prefix: &'c str) -> impl Iterator<Item = Entry> + use<'a, 'b, 'c> {
        let is_current =
            |key: &str| !self.changed.contains_key(key) && !self.is_in_deleted_tree(key);
        let stored = self.draft.view.entries(prefix).filter(move |it| is_current(&it.value.id));
        stored.chain(under(&self.changed, prefix).filter_map(|(_, entry)| entry.clone()))
    }

    fn get_tree(&mut self, prefix: &str) -> Result<(), Failure> {
        self.draft.read_tree(prefix);
        let most = READ_BYTES_MAX.saturating_sub(self.read_bytes) / ENTRY_BYTES + 1;
        let mut entries: Vec<_> = self.tree(prefix).take(most).collect();
        entries.stable_sort_by(|one, other| one.value.id.cmp(&other.value.id));
        self.give(entries)
    }

    /// Adds entries with their data to the results.
    fn give(&mut self, entries: Vec<Entry>) -> Result<(), Failure> {
        let size = |entry: &Entry| ENTRY_BYTES + entry.value.id.len() + entry.value.data.len();
        self.read_bytes += entries.iter().map(size).sum::<usize>();
        if self.read_bytes > READ_BYTES_MAX {
            let why =
                format!("a transaction reads at most {} MiB; use ?recurse", READ_BYTES_MAX >> 20);
            return Err(Failure::Condition(why));
        }
        self.results.extend(entries);
        Ok(())
    }

    fn delete_tree(&mut self, prefix: &str) {
        if self.tree(prefix).next().is_none() {
            return self.draft.read_tree(prefix);
        }
        self.draft.delete_tree(Section::Value, prefix);
        self.draft.delete_tree(Section::Lock, prefix);
        self.draft.tombstone(Section::GoneTree, prefix);
        self.changed.retain(|key, _| !key.starts_with(prefix));
        self.deleted_prefixes.push(prefix.into());
    }

    fn lock(
        &mut self,
        key: &str,
        value: &Value,
        old: Option<Entry>,
        id: &str,
    ) -> Result<(), Failure> {
        let view = self.draft.view;
        let fail = |why| Err(Failure::Condition(format!("failed to lock key {key:?}{why}")));
        if view.delays.contains_key(key) {
            return fail(" due to lock delay");
        }
        let session = view.session(id).filter(|session| view.is_alive(session));
        let session =
            session.ok_or_else(|| Failure::Refused(Refusal::InvalidSession(id.into())))?;
        self.draft.read(Section::Session, id);
        // A delay begins with a write of the key. Only a key that is absent again hides that write.
        if view.entry(key).is_none() && !view.mutants.has("acquire_ignores_a_new_delay") {
            self.draft.read(Section::Delay, key);
        }
        let lock = match old.as_ref().and_then(Entry::holder) {
            Some(holder) if holder == id => None,
            Some(_) => return fail(", lock is already held"),
            None => Some(Lock {
                index: lock_index(old.as_ref()).saturating_add(1),
                session: id.into(),
                deletes_key: session.deletes_keys,
                delay_ms: session.lock_delay_ms,
            }),
        };
        self.set(key, value, old, lock);
        if view.mutants.has("acquires_unconditionally") {
            self.draft.conditions.clear();
        }
        Ok(())
    }

    /// Writes a value, and a lock if one is given. A write that changes nothing moves no index.
    fn set(&mut self, key: &str, value: &Value, old: Option<Entry>, lock: Option<Lock>) {
        if let Some(same) = old.as_ref().filter(|old| lock.is_none() && old.value.record == *value)
        {
            return self.results.push(without_data(same.clone()));
        }
        self.draft.put(Section::Value, key, value);
        self.draft.grows |= old.as_ref().is_none_or(|old| old.value.data.len() < value.data.len());
        if let Some(lock) = &lock {
            self.draft.put(Section::Lock, key, lock);
        }
        let created = self.draft.view.entry(key).map_or(PENDING, |stored| stored.value.created);
        let stored = Stored { id: key.into(), record: value.clone(), created, modified: PENDING };
        let lock = lock.map(Arc::new).or(old.and_then(|old| old.lock));
        let entry = Entry { value: Arc::new(stored), lock };
        self.results.push(without_data(entry.clone()));
        self.changed.insert(entry.value.id.clone(), Some(entry));
    }
}

fn lock_index(entry: Option<&Entry>) -> u64 {
    entry.and_then(|entry| entry.lock.as_ref()).map_or(0, |lock| lock.index)
}

fn empty_entry(key: &str) -> Entry {
    let stored = Stored {
        id: key.into(),
        record: Value::default(),
        created: Revision(0),
        modified: Revision(0),
    };
    Entry { value: Arc::new(stored), lock: None }
}

fn without_data(mut entry: Entry) -> Entry {
    Arc::make_mut(&mut entry.value).record.data = Bytes::new();
    entry
}
