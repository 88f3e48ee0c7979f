//! A view of a store at one revision, which can be read in steps on any thread.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use quorate_engine::EngineError;
use quorate_kv::request::{Event, KeyRange, LeaseId, Level, Revision};
use quorate_kv::reserved::PrefixCompaction;
use quorate_kv::store::dump::{Dump, Dumped, MEMORY_BYTES};
use quorate_kv::store::{AuthDump, Store};

/// Adds the keys in shards to the contents of root.
type AddShards = Arc<dyn Fn(Box<dyn Contents>) -> Box<dyn Contents> + Send + Sync>;

/// A store as it was at the time of the request. The data stays on the disk, and the store goes on meanwhile.
#[derive(Clone)]
pub struct Backup {
    term: u64,
    revision: Revision,
    compact_revision: Revision,
    prefix_compaction: PrefixCompaction,
    level: Level,
    directory: Bytes,
    gaps: Gaps,
    store: Arc<Dump>,
    is_sharded: bool,
    /// What reads the keys of root's shards.
    shards: Option<AddShards>,
}

/// What a [salvaged](Backup::salvaged) backup lacks.
#[derive(Clone, Debug, Default)]
pub struct Gaps {
    /// The keys without any replica.
    pub lost: Vec<KeyRange>,
    /// The keys whose replica ends before the backup does, each with its last revision.
    pub stale: Vec<(KeyRange, Revision)>,
    /// The revision at which users' keys end, and root's revision, if these differ.
    pub missing: Option<(Revision, Revision)>,
    /// The ranges in which damage has taken keys, if there is damage. The backup then has no history.
    pub damaged: Option<Vec<KeyRange>>,
}

/// Reads a backup. It reads from the disk, so don't call it in an event loop.
pub trait Contents: Send {
    /// The oldest revision that can be read; -1 before the first compaction.
    fn compact_revision(&self) -> Revision;

    /// The last compaction of the reserved prefix.
    fn prefix_compaction(&self) -> PrefixCompaction;

    /// Each lease with its time to live in seconds.
    ///
    /// # Errors
    /// What the engine could not read.
    fn leases(&self) -> Result<Vec<(LeaseId, i64)>, EngineError>;

    /// The users and roles.
    fn auth(&self) -> AuthDump;

    /// As [`Dump::survey`].
    ///
    /// # Errors
    /// What the engine could not read.
    fn survey(
        &mut self,
        records_max: usize,
        show: &mut dyn FnMut(&Event),
    ) -> Result<bool, EngineError>;

    /// As [`Dump::next`].
    ///
    /// # Errors
    /// What the engine could not read.
    fn next(&mut self, records_max: usize) -> Result<Dumped, EngineError>;
}

impl Contents for Dump {
    fn compact_revision(&self) -> Revision {
        self.compact_revision
    }

    fn prefix_compaction(&self) -> PrefixCompaction {
        self.prefix_compaction
    }

    fn leases(&self) -> Result<Vec<(LeaseId, i64)>, EngineError> {
        Dump::leases(self)
    }

    fn auth(&self) -> AuthDump {
        Dump::auth(self)
    }

    fn survey(
        &mut self,
        records_max: usize,
        show: &mut dyn FnMut(&Event),
    ) -> Result<bool, EngineError> {
        Dump::survey(self, records_max, show)
    }

    fn next(&mut self, records_max: usize) -> Result<Dumped, EngineError> {
        Dump::next(self, records_max)
    }
}

impl Backup {
    /// Makes a backup of a store, at a replica in this term.
    pub(crate) fn new(term: u64, store: &mut Store) -> Self {
        Backup {
            term,
            revision: store.revision(),
            compact_revision: store.compact_revision(),
            prefix_compaction: store.prefix_compaction(),
            level: store.level(),
            directory: store.directory(),
            gaps: Gaps::default(),
            is_sharded: store.ledger().is_some(),
            store: Arc::new(store.dump()),
            shards: None,
        }
    }

    /// As [`Backup::with_shards`], for shards that end at another revision, and lack some ranges.
    #[must_use]
    pub fn salvaged(self, revision: Revision, gaps: Gaps, add: AddShards) -> Self {
        Backup { revision, gaps, ..self }.with_shards(add)
    }

    /// The same, with the keys in root's shards if it has any.
    #[must_use]
    pub fn with_shards(self, add: AddShards) -> Self {
        Backup { shards: self.is_sharded.then_some(add), ..self }
    }

    /// The replica's term.
    pub fn term(&self) -> u64 {
        self.term
    }

    /// The revision of the store.
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// The revision that root was last compacted to.
    pub fn compact_revision(&self) -> Revision {
        self.compact_revision
    }

    /// Root's last compaction of the reserved prefix.
    pub fn prefix_compaction(&self) -> PrefixCompaction {
        self.prefix_compaction
    }

    /// The cluster's feature level.
    pub fn level(&self) -> Level {
        self.level
    }

    /// The encoded directory of shards; empty if there is none.
    pub fn directory(&self) -> &Bytes {
        &self.directory
    }

    /// What it lacks.
    pub fn gaps(&self) -> &Gaps {
        &self.gaps
    }

    /// Reads all that root itself has. Don't call this in an event loop.
    ///
    /// # Errors
    /// What the engine could not read.
    pub fn check_root(&self) -> Result<(), EngineError> {
        read_through(self.of_root(MEMORY_BYTES))
    }

    /// The same, without the keys that damage in root's own store has taken. Don't call this in an event loop.
    ///
    /// # Errors
    /// What the engine could not read for another reason.
    pub fn without_damage(mut self) -> Result<Self, EngineError> {
        if !self.is_sharded
            && let Some((dump, lost)) = self.store.without_damage()?
        {
            (self.compact_revision, self.gaps.damaged) = (dump.compact_revision, Some(lost));
            self.store = Arc::new(dump);
        }
        Ok(self)
    }

    /// Whether its keys are in shards. Their pages are read in the event loop.
    pub fn is_sharded(&self) -> bool {
        self.is_sharded
    }

    /// Begins to read it. `memory_bytes` is as in [`Dump::within`].
    pub fn contents(&self, memory_bytes: usize) -> Box<dyn Contents> {
        let root = self.of_root(memory_bytes);
        match self.shards.clone() {
            Some(add) => add(root),
            None => root,
        }
    }

    fn of_root(&self, memory_bytes: usize) -> Box<dyn Contents> {
        Box::new(Dump::clone(&self.store).within(memory_bytes))
    }
}

/// Reads contents to their end, as a restore would.
///
/// # Errors
/// What the engine could not read.
pub fn read_through(mut contents: Box<dyn Contents>) -> Result<(), EngineError> {
    const RECORDS_MAX: usize = 4096;
    while contents.survey(RECORDS_MAX, &mut |_| {})? {}
    while !matches!(contents.next(RECORDS_MAX)?, Dumped::All) {}
    contents.leases().map(drop)
}

impl fmt::Debug for Backup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Backup").field("revision", &self.revision).finish_non_exhaustive()
    }
}

/// Two backups are equal if they come from the same request.
impl PartialEq for Backup {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.store, &other.store)
    }
}

impl Eq for Backup {}
