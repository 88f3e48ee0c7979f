//! Watches, backups and digests of a keyspace with shards. They run on other threads than the event loop, as without shards, and
//! wait there for pages that the node fetches.
//!
//! No view is held. Old revisions do not change, so any replica gives the same pages until they are compacted. A backup or a
//! digest that a compaction overtakes fails, and can be begun again.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use quorate_engine::EngineError;
use quorate_kv::error::Error as StoreError;
use quorate_kv::request::{Event, KeyValue, LeaseId, Revision};
use quorate_kv::store::dump::Dumped;
use quorate_kv::store::{Allowance, AuthDump, Changes, Portion, hash_of_event, hash_of_revisions};
use quorate_kv::watch::History;
use quorate_root::backup::{Backup, Contents};
use quorate_root::error::Error;
use quorate_root::long_read::LongDigest;

use crate::{RangesReply, RangesRequest};

/// Asks the node, and waits for the answer.
pub type Fetch = Arc<dyn Fn(RangesRequest) -> Result<RangesReply, Error> + Send + Sync>;

const PORTION: Portion = Portion { changes: 16 << 10, bytes: 4 << 20 };

fn unread(error: Error) -> EngineError {
    let why = match error {
        Error::Store(StoreError::Compacted) => "it was compacted meanwhile; try again".into(),
        other => other.to_string(),
    };
    EngineError::Io { action: "read", what: "a shard".into(), why }
}

fn changes(
    fetch: &Fetch,
    (from, upto): (Revision, Revision),
    portion: Portion,
    prev_kv: bool,
) -> Result<Changes, EngineError> {
    match fetch(RangesRequest::Changes { from, upto, portion, prev_kv }).map_err(unread)? {
        RangesReply::Changes(changes) => Ok(changes),
        other => unreachable!("the node answered a request for changes with {other:?}"),
    }
}

fn keys(
    fetch: &Fetch,
    request: RangesRequest,
) -> Result<(Vec<KeyValue>, Option<Bytes>), EngineError> {
    match fetch(request).map_err(unread)? {
        RangesReply::Keys(kvs, next) => Ok((kvs, next)),
        other => unreachable!("the node answered a request for keys with {other:?}"),
    }
}

fn put(kv: KeyValue) -> Event {
    Event { is_deletion: false, kv, prev_kv: None }
}

/// Root's history, with the changes of its shards if it has any.
pub fn history(history: History, fetch: impl FnOnce() -> Fetch) -> History {
    if !history.is_sharded {
        return history;
    }
    let fetch = fetch();
    history.read_by(move |from, upto, portion, prev_kv| {
        changes(&fetch, (from, upto), portion, prev_kv)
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
struct Versions {
    fetch: Fetch,
    compacted: Revision,
    /// Where the next page of keys begins.
    key: Option<Bytes>,
    /// The revisions whose changes are yet to be read.
    from: Revision,
    upto: Revision,
}

impl Versions {
    fn new(fetch: Fetch, compacted: Revision, from: Revision, upto: Revision) -> Self {
        let key = (compacted.0 > 0).then(Bytes::new);
        Versions { fetch, compacted, key, from: from.max(Revision(1)), upto }
    }

    /// The next versions; none after the last.
    fn next(&mut self) -> Result<Option<Vec<Event>>, EngineError> {
        if let Some(from) = self.key.clone() {
            let (kvs, next) = keys(&self.fetch, RangesRequest::Keys { from, at: self.compacted })?;
            self.key = next;
            return Ok(Some(
                kvs.into_iter().filter(|kv| kv.mod_revision < self.from).map(put).collect(),
            ));
        }
        if self.from > self.upto {
            return Ok(None);
        }
        let changes = changes(&self.fetch, (self.from, self.upto), PORTION, false)?;
        if changes.upto < self.from {
            return Err(unread(Error::NoLeader));
        }
        self.from = changes.upto.next();
        Ok(Some(changes.events))
    }
}

/// A sum over all that can be read from one revision to another. It does not depend on where shards end.
fn digest_of_shards(fetch: Fetch, compacted: Revision, upto: Revision) -> Result<u64, EngineError> {
    let mut versions = Versions::new(fetch, compacted, compacted.next(), upto);
    let mut sum = hash_of_revisions(compacted, upto);
    while let Some(events) = versions.next()? {
        sum = events.iter().map(hash_of_event).fold(sum, u64::wrapping_add);
    }
    Ok(sum)
}

/// A backup: the leases and users of root, and the versions of all shards in the order of their revisions.
pub(crate) struct Merged {
    root: Box<dyn Contents>,
    survey: Versions,
    /// The keys that were last written before the compacted revision, each with that revision and its size. After the survey,
    /// the oldest is last.
    old: Vec<(Revision, Bytes, usize)>,
    changes: Versions,
    ready: VecDeque<Event>,
}

impl Merged {
    pub(crate) fn new(root: Box<dyn Contents>, revision: Revision, fetch: Fetch) -> Self {
        let compacted = root.compact_revision();
        let versions = || Versions::new(fetch.clone(), compacted, compacted, revision);
        let changes = Versions { key: None, ..versions() };
        Merged { root, survey: versions(), old: Vec::new(), changes, ready: VecDeque::new() }
    }
}

impl Contents for Merged {
    fn compact_revision(&self) -> Revision {
        self.root.compact_revision()
    }

    fn leases(&self) -> Result<Vec<(LeaseId, i64)>, EngineError> {
        self.root.leases()
    }

    fn auth(&self) -> AuthDump {
        self.root.auth()
    }

    fn survey(&mut self, _: usize, show: &mut dyn FnMut(&Event)) -> Result<bool, EngineError> {
        let Some(events) = self.survey.next()? else {
            self.old.sort_unstable_by(|a, b| b.cmp(a));
            return Ok(false);
        };
        for event in &events {
            show(event);
            if event.kv.mod_revision < self.survey.compacted {
                let key = Bytes::copy_from_slice(&event.kv.key);
                self.old.push((event.kv.mod_revision, key, event.bytes()));
            }
        }
        Ok(true)
    }

    fn next(&mut self, _: usize) -> Result<Dumped, EngineError> {
        if let Some(event) = self.ready.pop_front() {
            return Ok(Dumped::Change(event));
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
            let request = RangesRequest::Fetch { keys: wanted, at: self.survey.compacted };
            keys(&self.survey.fetch, request)?.0.into_iter().map(put).collect()
        };
        Ok(Dumped::Nothing)
    }
}
