//! The changes in a store, for watches.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use quorate_engine::EngineError;

use crate::request::{KeyRange, Revision};
use crate::reserved::PrefixCompaction;
use crate::store::{AuthTable, Changes, Portion, PreparedChanges, Store};

/// How much a watch hub, or another reader of changes, knows of a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Known {
    /// The newest revision that it has read.
    pub revision: Revision,
    /// The version of the store's users and roles ([`AuthTable::version`]).
    pub auth: u64,
}

impl Known {
    /// What a reader of this store can know now.
    pub fn of(store: &Store) -> Self {
        Known { revision: watchable(store.revision()), auth: store.auth().version() }
    }
}

/// A store's past, from its last compaction up to when it was asked for; of whichever engine the store lies in. Cheap to
/// clone. What comes next is not removed from the store before this is dropped.
#[derive(Clone)]
pub struct History {
    /// The term of the replica that was asked.
    pub term: u64,
    /// The revision of its store.
    pub now: Revision,
    /// The revision of the last compaction: a watch can't begin before it. -1 if nothing was compacted yet.
    pub compacted: Revision,
    /// The last compaction of the reserved prefix. The changes that it drops are left out.
    pub prefix_compaction: PrefixCompaction,
    /// All changes after this revision are here.
    pub whole_after: Revision,
    /// Users, roles and permissions, as of then.
    pub auth: Arc<AuthTable>,
    /// Whether the changes are in shards. Then they must be [read by](History::read_by) a function that asks those.
    pub is_sharded: bool,
    /// Whether it has only the changes of reserved keys, and only those after `whole_after`. These are in memory.
    pub is_of_reserved_keys: bool,
    /// None once it is closed or released. A view keeps files from being removed, and writes must copy what it shares.
    past: Option<Arc<Past>>,
    /// Keeps the changes after `now` in the store.
    follower: Option<Arc<()>>,
    is_released: bool,
}

/// How far a store that has come to this revision can be watched. A watch waits for a revision, and none comes after the
/// last; so no watch is told of that one.
fn watchable(revision: Revision) -> Revision {
    revision.min(Revision(Revision::LAST.0 - 1))
}

/// The keys whose changes a reader wants.
#[derive(Clone, Copy)]
pub struct Wanted<'a> {
    /// Gives a range that holds them all. Shards outside it are not asked.
    pub hull: &'a dyn Fn() -> KeyRange,
    /// Whether a key is one of them.
    pub holds: &'a dyn Fn(&Bytes) -> bool,
    /// Whether one of them may be in a shard's part of the hull. Otherwise that shard is not asked either.
    pub meets: &'a dyn Fn(&KeyRange) -> bool,
    /// Whether to give up soon if a shard does not answer, because other readers wait meanwhile.
    pub is_urgent: bool,
}

impl<'a> Wanted<'a> {
    /// Keys that may be anywhere in their hull, for a reader that can wait.
    pub fn new(hull: &'a dyn Fn() -> KeyRange, holds: &'a dyn Fn(&Bytes) -> bool) -> Self {
        Wanted { hull, holds, meets: &|_| true, is_urgent: false }
    }
}

/// Reads a past in whichever engine it is: see [`PreparedChanges::read`].
type Past = dyn Fn(Revision, Revision, Portion, bool, Wanted<'_>) -> Result<Changes, EngineError>
    + Send
    + Sync;

impl History {
    /// The history in a store that is being prepared.
    pub fn new(term: u64, changes: PreparedChanges) -> Self {
        let PreparedChanges { compacted, prefix_compaction, whole_after, is_sharded, .. } = changes;
        let auth = changes.auth.clone();
        let now = watchable(changes.now);
        let follower = changes.follower.clone();
        let past: Arc<Past> = Arc::new(move |from, upto, portion, prev_kv, wanted| {
            changes.read_wanted(from, upto, portion, prev_kv, wanted.holds)
        });
        let past = Some(past);
        History {
            term,
            now,
            compacted,
            prefix_compaction,
            whole_after,
            auth,
            is_sharded,
            is_of_reserved_keys: false,
            past,
            follower,
            is_released: false,
        }
    }

    /// The changes of reserved keys after a revision, if the store has them [in memory](Store::reserved_changes). A read of them
    /// ignores its portion, and gives no previous values.
    pub fn of_reserved_keys(term: u64, store: &mut Store, after: Revision) -> Option<Self> {
        let (events, now) = (store.reserved_changes(after)?, watchable(store.revision()));
        let past: Arc<Past> = Arc::new(move |from, upto, _, _, wanted| {
            let upto = upto.min(now);
            let asked = events.iter().filter(|it| (from..=upto).contains(&it.kv.mod_revision));
            let events = asked.filter(|it| (wanted.holds)(&it.kv.key)).cloned().collect();
            Ok(Changes { events, upto })
        });
        Some(History {
            term,
            now,
            compacted: store.compact_revision(),
            prefix_compaction: store.prefix_compaction(),
            whole_after: after,
            auth: store.auth().clone(),
            is_sharded: false,
            is_of_reserved_keys: true,
            past: Some(past),
            follower: None,
            is_released: false,
        })
    }

    /// The same history, whose changes are read by this function: from a revision up to another, a portion, with or without
    /// what the keys held before, of some keys. Root has no changes of its own while its keys are in shards.
    pub fn read_by(
        self,
        read: impl Fn(Revision, Revision, Portion, bool, Wanted<'_>) -> Result<Changes, EngineError>
        + Send
        + Sync
        + 'static,
    ) -> Self {
        let now = self.now;
        let past: Arc<Past> = Arc::new(move |from, upto, portion, prev_kv, wanted| {
            read(from, upto.min(now), portion, prev_kv, wanted)
        });
        History { past: Some(past), ..self }
    }

    /// See [`PreparedChanges::read`]. It may read from the disk, so this is not for an event loop.
    ///
    /// # Errors
    /// What the engine could not read.
    pub fn read(
        &self,
        from: Revision,
        upto: Revision,
        portion: Portion,
        prev_kv: bool,
    ) -> Result<Changes, EngineError> {
        self.read_wanted(from, upto, portion, prev_kv, Wanted::new(&KeyRange::all, &|_| true))
    }

    /// The same, of the keys that are wanted.
    ///
    /// # Errors
    /// What the engine could not read.
    pub fn read_wanted(
        &self,
        from: Revision,
        upto: Revision,
        portion: Portion,
        prev_kv: bool,
        wanted: Wanted<'_>,
    ) -> Result<Changes, EngineError> {
        let past = self.past.as_ref().expect("a history was closed and then read");
        past(from, upto, portion, prev_kv, wanted)
    }

    /// The revision before which a watch of a range cannot begin.
    pub(super) fn compacted_in(&self, range: &KeyRange) -> Revision {
        self.prefix_compaction.of_range(range, self.compacted)
    }

    pub(super) fn is_closed(&self) -> bool {
        self.past.is_none()
    }

    pub(super) fn is_released(&self) -> bool {
        self.is_released
    }

    /// Drops the view that it is read from. The store still keeps the changes that come next.
    pub(super) fn close(&mut self) {
        self.past = None;
    }

    /// Closes it, and lets the store drop the changes that come next.
    pub(super) fn release(&mut self) {
        self.close();
        drop(self.follower.take());
        self.is_released = true;
    }
}

impl fmt::Debug for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("History").field("now", &self.now).finish_non_exhaustive()
    }
}

/// Two are the same if they are of one request.
impl PartialEq for History {
    fn eq(&self, other: &Self) -> bool {
        match (&self.past, &other.past) {
            (Some(past), Some(other)) => Arc::ptr_eq(past, other),
            (None, None) => self.now == other.now,
            _ => false,
        }
    }
}

impl Eq for History {}
