//! The trees of imports that outlast their end, and a crash, so that a later import can [reuse](crate::snapshot::Remnant) them.
//!
//! Such a tree has an empty file beside its tables. Earlier versions ignore that, and remove the tree when they open the engine.

use std::fs::File;
use std::path::Path;
use std::sync::{Arc, Mutex, Weak};

use quorate_core::lock;

use super::background::OpenTree;
use super::memtables::Memtables;
use super::scan::Snapshot;
use super::tables::Tables;
use super::tree_dir::{self, TreeDir};
use super::{EngineOptions, LsmEngine, LsmImport, LsmView, fault, open_tree};
use crate::dropped::Dropped;
use crate::{Engine, Result};

const MARK: &str = "PARTIAL";

/// The durable tables of one import, once it has some.
type Slot = Mutex<Option<Arc<Tables>>>;

/// The imports that an engine keeps: the last one, and the one that had come furthest before it.
#[derive(Default)]
pub(super) struct Partials(Vec<Arc<Slot>>);

/// An import's connection to the engine that keeps it. There is none once the engine has discarded it.
#[derive(Default)]
pub(super) struct Keeper(Weak<Slot>);

impl Partials {
    /// Those that an earlier run has left. A tree that cannot be opened is left out.
    pub(super) fn open(dir: &Path, current: &TreeDir, options: &EngineOptions) -> Self {
        let trees = tree_dir::later_with(dir, current, MARK).into_iter();
        let trees = trees.filter_map(|it| open_tree(it, options).ok());
        Partials(trees.map(|it| Arc::new(Mutex::new(Some(Arc::new(Tables::of(&it)))))).collect())
    }

    pub(super) fn has(&self, tree: &Path) -> bool {
        self.tables().any(|it| it.tree_dir().path() == tree)
    }

    /// Has all trees but one removed when their last readers end.
    pub(super) fn keep_only(&mut self, kept: Option<Arc<Tables>>) {
        let is_other = |it: &Arc<Tables>| kept.as_ref().is_none_or(|kept| !Arc::ptr_eq(kept, it));
        self.tables().filter(is_other).for_each(|it| it.tree_dir().give_up(true));
        self.0 = Vec::from_iter(kept.map(|it| Arc::new(Mutex::new(Some(it)))));
    }

    /// Of two that end at the same key, the later one is nearer to the present.
    fn furthest(&self) -> Option<Arc<Tables>> {
        self.tables().max_by_key(|tables| {
            tables.runs().flatten().map(|it| it.metadata.key_range.max()).max().cloned()
        })
    }

    fn tables(&self) -> impl Iterator<Item = Arc<Tables>> {
        self.0.iter().filter_map(|slot| lock(slot).clone())
    }
}

impl Keeper {
    pub(super) fn is_there(&self) -> bool {
        self.0.strong_count() > 0
    }

    /// Has the tables that a tree lists now outlast its import.
    pub(super) fn keep(&self, tree: &OpenTree) -> Result<()> {
        let Some(slot) = self.0.upgrade() else { return Ok(()) };
        let mark = tree.tree_dir.path().join(MARK);
        File::create(&mark).map_err(|error| fault::of_system(&error, "make", &mark))?;
        tree.tree_dir.give_up(false);
        *lock(&slot) = Some(Arc::new(Tables::of(tree)));
        Ok(())
    }

    /// The import is whole. A mark that stays does no harm, because only trees above the one in use count.
    pub(super) fn end(tree: &OpenTree) {
        let _ = std::fs::remove_file(tree.tree_dir.path().join(MARK));
    }
}

impl LsmEngine {
    /// See [`AnyEngine::import_resumably`](crate::AnyEngine::import_resumably).
    pub(crate) fn import_resumably(&mut self) -> Result<LsmImport> {
        self.partials.keep_only(self.partials.furthest());
        let (import, slot) = (self.import()?, Arc::default());
        let keeper = Keeper(Arc::downgrade(&slot));
        self.partials.0.push(slot);
        Ok(import.kept_by(keeper))
    }

    /// See [`AnyEngine::partial_import`](crate::AnyEngine::partial_import).
    pub(crate) fn partial_import(&self) -> Option<LsmView> {
        let snapshot = Snapshot {
            tables: self.partials.furthest()?,
            memtables: Memtables::default(),
            dropped: Dropped::default(),
            ranges: self.share.open(),
            steps: self.now.steps.clone(),
        };
        Some(LsmView { snapshot: Arc::new(snapshot), rows: None })
    }

    /// See [`AnyEngine::discard_partial_imports`](crate::AnyEngine::discard_partial_imports).
    pub(crate) fn discard_partial_imports(&mut self) {
        self.partials.keep_only(None);
    }
}
