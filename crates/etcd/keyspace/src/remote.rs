//! Watches, backups and digests of a keyspace with shards. They run on other threads than the event loop, as without shards, and
//! wait there for pages that the node fetches.
//!
//! No view is held. Old revisions do not change, so any replica gives the same pages until they are compacted. For a backup,
//! all nodes [keep them](quorate_hosting::KeyspaceHost::hold_for_backup). A digest that a compaction overtakes fails, and can be
//! begun again.

use std::collections::{BinaryHeap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use quorate_core::SortedMap;
use quorate_duties::Call;
use quorate_duties::service::{NodeResponse, RequestBody};
use quorate_engine::EngineError;
use quorate_kv::error::Error as StoreError;
use quorate_kv::request::{Event, KeyRange, KeyValue, LeaseId, RangeEnd, Revision, after};
use quorate_kv::reserved::{self, PrefixCompaction};
use quorate_kv::store::dump::{Dumped, MEMORY_BYTES};
use quorate_kv::store::{
    Allowance, AuthDump, Changes, Detail, Page, PageRequest, Portion, Store, hash_of_event,
    hash_of_revisions,
};
use quorate_kv::watch::{History, Wanted};
use quorate_root::backup::{Backup, Contents};
use quorate_root::error::Error;
use quorate_root::long_read::LongDigest;

use crate::Written;
use crate::client::{ReadChanges, ReadKeys, ReadPage, ReadWritten};
use crate::read::ReadPoint;

/// Asks the node, and waits for the answer.
pub type Fetch = Arc<dyn Fn(RequestBody) -> Result<NodeResponse, Error> + Send + Sync>;

const PORTION: Portion = Portion { changes: 16 << 10, bytes: 4 << 20 };

fn unread(error: Error) -> EngineError {
    let why = match error {
        Error::Store(StoreError::Compacted) => "it was compacted meanwhile; try again".into(),
        other => other.to_string(),
    };
    EngineError::Io { action: "read", what: "a shard".into(), why }
}

/// About so many ranges name the wanted keys in one request. Beyond that, each shard has one for all further keys.
const RANGES_MAX: usize = 4096;

fn changes(
    fetch: &Fetch,
    (from, upto): (Revision, Revision),
    prefix_compaction: PrefixCompaction,
    portion: Portion,
    detail: Detail,
    keys: Vec<KeyRange>,
    is_urgent: bool,
) -> Result<Changes, Error> {
    call(fetch, ReadChanges { from, upto, portion, detail, keys, is_urgent, prefix_compaction })
}

/// The changes of some keys, as [`History::read_wanted`] gives them. It first finds out which keys were written, so that no other
/// value travels to this node. A shard without a wanted change is not waited for. The changes that `prefix_compaction` drops
/// are left out.
///
/// # Errors
/// `Compacted`, or why a shard could not be read.
pub(crate) fn wanted_changes(
    fetch: &Fetch,
    (from, upto): (Revision, Revision),
    prefix_compaction: PrefixCompaction,
    portion: Portion,
    prev_kv: bool,
    wanted: Wanted<'_>,
) -> Result<Changes, Error> {
    let (written, parts) = call(fetch, ReadWritten { from, upto, portion, keys: (wanted.hull)() })?;
    let read = |revisions, detail, keys| {
        changes(fetch, revisions, prefix_compaction, portion, detail, keys, wanted.is_urgent)
    };
    let written = match written {
        Some(written) => written,
        None => {
            let met = parts.iter().filter(|part| (wanted.meets)(part)).cloned().collect();
            Written::of(read((from, upto), Detail::Keys, met)?)
        }
    };
    let keys: SortedMap<&Bytes, bool> =
        written.keys.iter().map(|(_, key)| (key, (wanted.holds)(key))).collect::<SortedMap<_, _>>();
    let mut revisions = written.keys.iter().filter(|(_, key)| keys[key]).map(|(at, _)| *at);
    let Some(first) = revisions.next() else {
        return Ok(Changes { events: Vec::new(), upto: written.upto });
    };
    let last = revisions.next_back().unwrap_or(first);
    let detail = if prev_kv { Detail::PreviousValues } else { Detail::Values };
    let mut changes = read((first, last), detail, runs(keys, &parts))?;
    changes.events.retain(|event| (wanted.holds)(&event.kv.key));
    if changes.upto == last {
        changes.upto = written.upto;
    }
    Ok(changes)
}

/// Ranges that hold the wanted ones of some keys, and none of the others. Each stays within one of the shards' parts, so that no
/// shard between two keys is asked.
fn runs(keys: SortedMap<&Bytes, bool>, parts: &[KeyRange]) -> Vec<KeyRange> {
    let (mut ranges, mut follows_wanted) = (Vec::<KeyRange>::new(), false);
    let part_of = |key: &Bytes| parts.partition_point(|part| part.start <= *key);
    for (key, is_wanted) in keys {
        let extends =
            std::mem::replace(&mut follows_wanted, is_wanted) || ranges.len() >= RANGES_MAX;
        match ranges.last_mut() {
            _ if !is_wanted => {}
            Some(last) if extends && part_of(&last.start) == part_of(key) => {
                last.end = RangeEnd::Before(after(key))
            }
            _ => ranges.push(KeyRange::only(key)),
        }
    }
    ranges
}

pub(crate) fn call<T, C: Call<Reply = Result<T, Error>>>(fetch: &Fetch, call: C) -> C::Reply {
    fetch(call.into())?.into_reply::<C>()?
}

fn put(kv: KeyValue) -> Event {
    Event { is_deletion: false, kv, prev_kv: None }
}

/// Root's history, with the changes of its shards if it has any.
pub fn history(history: History, fetch: impl FnOnce() -> Fetch) -> History {
    if !history.is_sharded {
        return history;
    }
    let (fetch, prefix_compaction) = (fetch(), history.prefix_compaction);
    history.read_by(move |from, upto, portion, prev_kv, wanted| {
        wanted_changes(&fetch, (from, upto), prefix_compaction, portion, prev_kv, wanted)
            .map_err(unread)
    })
}

/// Root's backup, with the keys in its shards if it has any.
pub fn backup(backup: Backup, fetch: Fetch) -> Backup {
    let revision = backup.revision();
    backup.with_shards(Arc::new(move |root| Box::new(Merged::new(root, revision, fetch.clone()))))
}

/// Root's digest, of the keys in its shards if it has any.
pub fn digest(digest: LongDigest, fetch: Fetch) -> LongDigest {
    let LongDigest { compact_revision, upto, .. } = digest;
    digest.with_shards(move || digest_of_shards(fetch.clone(), compact_revision, upto))
}

/// A pass over all versions that can be read: first the keys as they were at the last compaction, then the changes since.
#[derive(Clone)]
struct Versions {
    fetch: Fetch,
    keys: KeyRange,
    compacted: ReadPoint,
    /// Where the next page of keys begins.
    key: Option<Bytes>,
    /// The revisions whose changes are yet to be read.
    from: Revision,
    upto: Revision,
}

impl Versions {
    fn new(
        fetch: Fetch,
        keys: KeyRange,
        compacted: ReadPoint,
        from: Revision,
        upto: Revision,
    ) -> Self {
        let key = (compacted.revision.0 > 0).then(|| keys.start.clone());
        Versions { fetch, keys, compacted, key, from: from.max(Revision(1)), upto }
    }

    /// The next versions; none after the last.
    fn next(&mut self) -> Result<Option<Vec<Event>>, EngineError> {
        if let Some(start) = self.key.clone() {
            let range = KeyRange { start, end: self.keys.end.clone() };
            let ReadPoint { revision: at, prefix_compaction } = self.compacted;
            let request =
                PageRequest { range, at, prefix_compaction, take: usize::MAX, keys_only: false };
            let Page { kvs, next, .. } = call(&self.fetch, ReadPage(request)).map_err(unread)?;
            self.key = next;
            return Ok(Some(
                kvs.into_iter().filter(|kv| kv.mod_revision < self.from).map(put).collect(),
            ));
        }
        if self.from > self.upto {
            return Ok(None);
        }
        let changes = changes(
            &self.fetch,
            (self.from, self.upto),
            self.compacted.prefix_compaction,
            PORTION,
            Detail::Values,
            vec![self.keys.clone()],
            false,
        )
        .map_err(unread)?;
        if changes.upto < self.from {
            return Err(unread(Error::NoLeader));
        }
        self.from = changes.upto.next();
        Ok(Some(changes.events))
    }
}

/// A sum over all that can be read from one revision to another. It does not depend on where shards end.
fn digest_of_shards(fetch: Fetch, compacted: Revision, upto: Revision) -> Result<u64, EngineError> {
    let mut sum = hash_of_revisions(compacted, upto);
    // The reserved keys come first, because their next compaction may be only seconds away.
    for keys in [reserved::keys()].into_iter().chain(reserved::other_keys()) {
        let mut versions =
            Versions::new(fetch.clone(), keys, ReadPoint::exact(compacted), compacted.next(), upto);
        while let Some(events) = versions.next()? {
            sum = events.iter().map(hash_of_event).fold(sum, u64::wrapping_add);
        }
    }
    Ok(sum)
}

/// A backup: the leases and users of root, and the versions of all shards in the order of their revisions.
pub(crate) struct Merged {
    root: Box<dyn Contents>,
    survey: Versions,
    /// The keys that the present pass has selected.
    oldest: Oldest,
    /// The keys of the last pass that are yet to be fetched. The oldest is last.
    old: Vec<OldKey>,
    /// The next pass, if keys were left out.
    pass: Option<Versions>,
    changes: Versions,
    ready: VecDeque<Event>,
}

/// A key that was last written before the compacted revision: the revision of that write, the key, and the size of the version.
type OldKey = (Revision, Bytes, usize);

/// Shards give their keys in the order of the keys. So each pass selects the oldest that are left, as many as fit into the
/// memory.
#[derive(Default)]
struct Oldest {
    keys: BinaryHeap<OldKey>,
    bytes: usize,
    bytes_max: usize,
    /// Earlier passes had all keys up to this one.
    after: Option<OldKey>,
    /// The keys from this one on did not fit.
    before: Option<OldKey>,
}

impl Oldest {
    fn add(&mut self, event: &Event) {
        let key = (event.kv.mod_revision, Bytes::copy_from_slice(&event.kv.key), event.bytes());
        if self.after.as_ref() >= Some(&key) || self.before.as_ref().is_some_and(|it| *it <= key) {
            return;
        }
        self.bytes += size_of::<OldKey>() + key.1.len();
        self.keys.push(key);
        while self.bytes > self.bytes_max && self.keys.len() > 1 {
            self.before = self.keys.pop();
            self.bytes -= size_of::<OldKey>() + self.before.as_ref().map_or(0, |it| it.1.len());
        }
    }

    /// Ends a pass. Returns its keys, the oldest last, and whether others are left.
    fn take(&mut self) -> (Vec<OldKey>, bool) {
        let mut keys = std::mem::take(&mut self.keys).into_sorted_vec();
        keys.reverse();
        (self.bytes, self.after) = (0, keys.first().cloned());
        (keys, self.before.take().is_some())
    }
}

impl Merged {
    pub(crate) fn new(root: Box<dyn Contents>, revision: Revision, fetch: Fetch) -> Self {
        let compacted = ReadPoint {
            revision: root.compact_revision(),
            prefix_compaction: root.prefix_compaction(),
        };
        Merged::of(
            root,
            Versions::new(fetch, KeyRange::all(), compacted, compacted.revision, revision),
            MEMORY_BYTES,
        )
    }

    /// The versions of some keys between two revisions, without leases and users.
    pub(crate) fn of_range(
        keys: KeyRange,
        (compacted, upto): (ReadPoint, Revision),
        memory_bytes: usize,
        fetch: Fetch,
    ) -> Self {
        let mut empty = Store::in_memory().dump();
        empty.compact_revision = compacted.revision;
        empty.prefix_compaction = compacted.prefix_compaction;
        Merged::of(
            Box::new(empty),
            Versions::new(fetch, keys, compacted, compacted.revision, upto),
            memory_bytes,
        )
    }

    fn of(root: Box<dyn Contents>, survey: Versions, memory_bytes: usize) -> Self {
        let changes = Versions { key: None, ..survey.clone() };
        // A pass reads all shards over the network, so it has more memory than that of a single store.
        let oldest = Oldest { bytes_max: 4 * memory_bytes, ..Oldest::default() };
        let (old, ready) = (Vec::new(), VecDeque::new());
        Merged { root, survey, oldest, old, pass: None, changes, ready }
    }

    fn end_pass(&mut self) {
        let Versions { fetch, keys, compacted, .. } = self.survey.clone();
        let at = compacted.revision;
        let has_more;
        (self.old, has_more) = self.oldest.take();
        self.pass = has_more.then(|| Versions::new(fetch, keys, compacted, at, Revision(at.0 - 1)));
    }
}

impl Contents for Merged {
    fn compact_revision(&self) -> Revision {
        self.root.compact_revision()
    }

    fn prefix_compaction(&self) -> PrefixCompaction {
        self.root.prefix_compaction()
    }

    fn leases(&self) -> Result<Vec<(LeaseId, i64)>, EngineError> {
        self.root.leases()
    }

    fn auth(&self) -> AuthDump {
        self.root.auth()
    }

    fn survey(&mut self, _: usize, show: &mut dyn FnMut(&Event)) -> Result<bool, EngineError> {
        let Some(events) = self.survey.next()? else {
            self.end_pass();
            return Ok(false);
        };
        for event in &events {
            show(event);
            if event.kv.mod_revision < self.survey.compacted.revision {
                self.oldest.add(event);
            }
        }
        Ok(true)
    }

    fn next(&mut self, _: usize) -> Result<Dumped, EngineError> {
        if let Some(event) = self.ready.pop_front() {
            return Ok(Dumped::Change(event));
        }
        if let Some(pass) = self.pass.as_mut().filter(|_| self.old.is_empty()) {
            match pass.next()? {
                Some(events) => events.iter().for_each(|event| self.oldest.add(event)),
                None => self.end_pass(),
            }
            return Ok(Dumped::Nothing);
        }
        let (mut wanted, mut bytes) = (Vec::new(), 0);
        while bytes < PORTION.bytes
            && wanted.len() < Allowance::SHORT.keys
            && let Some((_, key, size)) = self.old.pop()
        {
            bytes += size;
            wanted.push(key);
        }
        self.ready = if wanted.is_empty() {
            let Some(events) = self.changes.next()? else { return Ok(Dumped::All) };
            events.into()
        } else {
            let ReadPoint { revision: at, prefix_compaction } = self.survey.compacted;
            let request = ReadKeys { keys: wanted, at, prefix_compaction };
            call(&self.survey.fetch, request).map_err(unread)?.kvs.into_iter().map(put).collect()
        };
        Ok(Dumped::Nothing)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn version(key: u8) -> KeyValue {
        let revision = Revision(2 + i64::from(key) * 7 % 10);
        let (key, value) = (Bytes::from(vec![key]), Bytes::new());
        let (create_revision, mod_revision) = (revision, revision);
        KeyValue { key, create_revision, mod_revision, version: 1, value, lease: LeaseId(0) }
    }

    #[test]
    fn old_keys_come_in_the_order_of_their_revisions_with_any_memory() -> Result<(), EngineError> {
        let fetch: Fetch = Arc::new(|request| {
            let whole = |kvs| ReadPage::answer(Ok(Page { kvs, ..Page::default() }));
            Ok(match (request.call(), request.call()) {
                (Some(ReadKeys { keys, .. }), _) => {
                    whole(keys.iter().map(|key| version(key[0])).collect())
                }
                (_, Some(&ReadChanges { upto, .. })) => {
                    ReadChanges::answer(Ok(Changes { events: Vec::new(), upto }))
                }
                _ => whole((0..30).map(version).collect()),
            })
        });
        let mut expected: Vec<KeyValue> = (0..30).map(version).collect();
        expected.sort_by_key(|kv| kv.mod_revision);
        for keys_max in [1, 4, 29, 30] {
            let mut root = Store::in_memory().dump();
            root.compact_revision = Revision(20);
            let mut merged = Merged::new(Box::new(root), Revision(20), fetch.clone());
            merged.oldest.bytes_max = keys_max * (size_of::<OldKey>() + 1);
            while merged.survey(1, &mut |_| {})? {}
            let mut found = Vec::new();
            loop {
                assert!(merged.old.len() + merged.oldest.keys.len() <= keys_max);
                match merged.next(1)? {
                    Dumped::Change(event) => found.push(event.kv),
                    Dumped::Nothing => {}
                    Dumped::All => break,
                }
            }
            assert_eq!(found, expected, "{keys_max}");
        }
        Ok(())
    }
}
