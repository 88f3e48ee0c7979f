//! The one engine type that the stores name.
//!
//! A store that was generic over [`Engine`] would be compiled again in every crate that chose an engine. With [`AnyEngine`], each
//! store is compiled once, in its own crate, and the simulator runs the same machine code as the server. The generic methods here
//! only convert their arguments, so that the engines' own code stays in this crate too.

use std::ops::{Bound, Range, RangeBounds};
use std::sync::Arc;

use bytes::Bytes;

use crate::lsm::{LsmEngine, LsmImport, LsmView};
use crate::memory::{MemoryEngine, MemoryImport, MemoryView};
use crate::{
    Batch, BatchNumber, Effort, Engine, Import, OnDamage, Reclaim, Result, Scrub, Size, View,
};

type Bounds = (Bound<Bytes>, Bound<Bytes>);
type Pairs<'a> = Box<dyn DoubleEndedIterator<Item = Result<(Bytes, Bytes)>> + 'a>;
type Changes<'a> = Box<dyn Iterator<Item = Result<(Bytes, Option<Bytes>)>> + 'a>;

/// An engine of any kind.
#[derive(Debug)]
pub enum AnyEngine {
    /// In files.
    Lsm(Box<LsmEngine>),
    /// In memory, for simulation and tests.
    Memory(MemoryEngine),
    /// A view, under a store that keeps its writes to itself. Every method that would change it panics.
    ReadOnly(AnyView),
}

/// A view of an [`AnyEngine`].
#[derive(Clone, Debug)]
pub enum AnyView {
    /// Of an engine in files.
    Lsm(LsmView),
    /// Of an engine in memory.
    Memory(Arc<MemoryView>),
}

/// A map that is to replace the map of an [`AnyEngine`].
#[derive(Debug)]
pub enum AnyImport {
    /// For an engine in files.
    Lsm(Box<LsmImport>),
    /// For an engine in memory.
    Memory(MemoryImport),
}

/// A borrowed engine or view, for code that reads both.
#[derive(Clone, Copy, Debug)]
pub enum ViewRef<'a> {
    /// The map as it is now.
    Engine(&'a AnyEngine),
    /// The map as it was.
    View(&'a AnyView),
}

/// Evaluates an expression with the engine inside an [`AnyEngine`].
macro_rules! with_writable {
    ($any:expr, |$engine:ident| $call:expr) => {
        match $any {
            AnyEngine::Lsm($engine) => $call,
            AnyEngine::Memory($engine) => $call,
            AnyEngine::ReadOnly(_) => panic!("a read-only engine is only read"),
        }
    };
}

/// Evaluates an expression with the engine or view behind a [`ViewRef`].
macro_rules! with_readable {
    ($any:expr, |$view:ident| $call:expr) => {
        match $any {
            ViewRef::Engine(AnyEngine::Lsm($view)) => $call,
            ViewRef::Engine(AnyEngine::Memory($view)) => $call,
            ViewRef::Engine(AnyEngine::ReadOnly(view)) | ViewRef::View(view) => match view {
                AnyView::Lsm($view) => $call,
                AnyView::Memory($view) => $call,
            },
        }
    };
}

impl AnyEngine {
    /// An empty engine in memory.
    pub fn in_memory() -> Self {
        MemoryEngine::default().into()
    }

    /// As [`LsmEngine::close`]. The other kinds have no files to close.
    pub fn close(self) -> Result<()> {
        match self {
            AnyEngine::Lsm(engine) => engine.close(),
            AnyEngine::Memory(_) | AnyEngine::ReadOnly(_) => Ok(()),
        }
    }

    /// Removes all keys of some ranges, as one batch whose cost does not depend on their number. No key of these ranges may be
    /// written until it is [reopened](AnyEngine::reopen_range). Versions before feature level 21 would misread the files.
    pub fn drop_ranges(&mut self, ranges: &[Range<Bytes>]) -> BatchNumber {
        with_writable!(self, |engine| engine.drop_ranges(ranges))
    }

    /// Lets the first dropped part of a range take keys again, as one batch. That part is empty then. A call visits a bounded
    /// number of the keys that no merge has discarded yet, so it is repeated while [some](AnyEngine::has_dropped) are dropped.
    ///
    /// # Errors
    /// If those could not be read. Then the part stays dropped.
    pub fn reopen_range(&mut self, range: &Range<Bytes>) -> Result<BatchNumber> {
        match self {
            AnyEngine::Lsm(engine) => engine.reopen_range(range),
            AnyEngine::Memory(engine) => Ok(engine.reopen_range(range)),
            AnyEngine::ReadOnly(_) => panic!("a read-only engine is only read"),
        }
    }

    /// Whether some keys of a range are [dropped](AnyEngine::drop_ranges).
    pub fn has_dropped(&self, range: &Range<Bytes>) -> bool {
        !with_writable!(self, |engine| engine.dropped()).within(range).is_empty()
    }

    /// As [`Engine::import`], but the new map begins as a view of another engine of this kind, with some ranges
    /// [dropped](AnyEngine::drop_ranges). It shares the view's files, and writes only what the view has in memory.
    pub fn inherit(&mut self, view: &AnyView, without: &[Range<Bytes>]) -> Result<AnyImport> {
        match (self, view) {
            (AnyEngine::Lsm(engine), AnyView::Lsm(view)) => {
                engine.inherit(view, without).map(AnyImport::from)
            }
            (AnyEngine::Memory(engine), AnyView::Memory(view)) => {
                engine.inherit(view, without).map(AnyImport::from)
            }
            _ => panic!("an engine inherits only from one of its kind"),
        }
    }

    /// As [`Engine::import`], but the engine keeps the map up to its last [checkpoint](AnyImport::checkpoint) if the import is
    /// dropped or the process ends. It keeps at most two such maps, until it adopts one or they are discarded.
    pub fn import_resumably(&mut self) -> Result<AnyImport> {
        with_writable!(self, |engine| engine.import_resumably().map(AnyImport::from))
    }

    /// The one of those maps that reaches the highest key.
    pub fn partial_import(&self) -> Option<AnyView> {
        match self {
            AnyEngine::Lsm(engine) => engine.partial_import().map(AnyView::Lsm),
            AnyEngine::Memory(engine) => engine.partial_import().map(Arc::new).map(AnyView::Memory),
            AnyEngine::ReadOnly(_) => None,
        }
    }

    /// Frees their space once their views are dropped.
    pub fn discard_partial_imports(&mut self) {
        with_writable!(self, |engine| engine.discard_partial_imports());
    }

    /// Has the flushes that have begun take no pauses, because clients wait for them.
    pub fn hurry_flush(&mut self) {
        if let AnyEngine::Lsm(engine) = self {
            engine.hurry_flush();
        }
    }

    fn prefetch_all(&self, keys: &mut dyn Iterator<Item = Bytes>, will_write: bool) {
        if let AnyEngine::Lsm(engine) = self {
            engine.prefetch(keys, will_write);
        }
    }
}

impl AnyImport {
    /// Has the engine keep all that was added, if the import is [resumable](AnyEngine::import_resumably). A long import also does
    /// that by itself.
    pub fn checkpoint(&mut self) -> Result<()> {
        match self {
            AnyImport::Lsm(import) => return import.checkpoint(),
            AnyImport::Memory(import) => import.checkpoint(),
        }
        Ok(())
    }

    /// Removes an [inherited](AnyEngine::inherit) key. Keys must rise, together with those that are added.
    pub fn remove(&mut self, key: Bytes) -> Result<()> {
        match self {
            AnyImport::Lsm(import) => import.change(key, None),
            AnyImport::Memory(import) => import.change(key, None),
        }
    }
}

impl AnyView {
    /// As [`Engine::salvage`], and it tells of the damage that it passes. A view in memory fails there instead.
    pub fn salvage<'a>(&'a self, from: Bytes, on_damage: OnDamage<'a>) -> Changes<'a> {
        match self {
            AnyView::Lsm(view) => Box::new(view.salvage(from, on_damage)),
            AnyView::Memory(view) => Box::new(view.pass(from..)),
        }
    }
}

impl<'a> ViewRef<'a> {
    /// As [`View::get`].
    pub fn get(self, key: &[u8]) -> Result<Option<Bytes>> {
        with_readable!(self, |view| view.get(key))
    }

    /// As [`View::scan`].
    pub fn scan(self, bounds: Bounds) -> Pairs<'a> {
        with_readable!(self, |view| Box::new(view.scan(bounds)))
    }

    /// As [`View::pass`].
    pub fn pass(self, bounds: Bounds) -> Changes<'a> {
        with_readable!(self, |view| Box::new(view.pass(bounds)))
    }
}

impl<T> View for T
where
    for<'a> &'a T: Into<ViewRef<'a>>,
{
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        self.into().get(key)
    }

    fn scan(
        &self,
        range: impl RangeBounds<Bytes>,
    ) -> impl DoubleEndedIterator<Item = Result<(Bytes, Bytes)>> {
        self.into().scan((range.start_bound().cloned(), range.end_bound().cloned()))
    }

    fn pass(
        &self,
        range: impl RangeBounds<Bytes>,
    ) -> impl Iterator<Item = Result<(Bytes, Option<Bytes>)>> {
        self.into().pass((range.start_bound().cloned(), range.end_bound().cloned()))
    }
}

impl Engine for AnyEngine {
    type View = AnyView;
    type Import = AnyImport;

    fn prefetch(&self, mut keys: impl Iterator<Item = Bytes>, will_write: bool) {
        self.prefetch_all(&mut keys, will_write);
    }

    fn write(&mut self, batch: &mut Batch) -> BatchNumber {
        with_writable!(self, |engine| engine.write(batch))
    }

    fn view(&self) -> AnyView {
        match self {
            AnyEngine::Lsm(engine) => AnyView::Lsm(engine.view()),
            AnyEngine::Memory(engine) => AnyView::Memory(Arc::new(engine.view())),
            AnyEngine::ReadOnly(view) => view.clone(),
        }
    }

    fn flush(&mut self) {
        with_writable!(self, |engine| engine.flush());
    }

    fn poll(&mut self) -> Result<BatchNumber> {
        with_writable!(self, |engine| engine.poll())
    }

    fn poll_despite_damage(&mut self, may_move: bool) -> Result<BatchNumber> {
        with_writable!(self, |engine| engine.poll_despite_damage(may_move))
    }

    fn size(&self) -> Size {
        match self {
            AnyEngine::Lsm(engine) => engine.size(),
            AnyEngine::Memory(engine) => engine.size(),
            AnyEngine::ReadOnly(_) => Size::default(),
        }
    }

    fn reclaim(&mut self, effort: Effort) -> Reclaim {
        with_writable!(self, |engine| engine.reclaim(effort))
    }

    fn scrub(&self, below: u64) -> Option<Scrub> {
        with_writable!(self, |engine| engine.scrub(below))
    }

    fn salvage(&self, from: Bytes) -> impl Iterator<Item = Result<(Bytes, Option<Bytes>)>> {
        with_writable!(self, |engine| Box::new(engine.salvage(from)) as Changes<'_>)
    }

    fn import(&mut self) -> Result<AnyImport> {
        with_writable!(self, |engine| engine.import().map(AnyImport::from))
    }

    fn adopt(&mut self, import: AnyImport) -> Result<()> {
        match (self, import) {
            (AnyEngine::Lsm(engine), AnyImport::Lsm(import)) => engine.adopt(*import),
            (AnyEngine::Memory(engine), AnyImport::Memory(import)) => engine.adopt(import),
            _ => panic!("an engine adopts only an import that it has begun"),
        }
    }
}

impl Import for AnyImport {
    fn add(&mut self, key: Bytes, value: Bytes) -> Result<()> {
        match self {
            AnyImport::Lsm(import) => import.add(key, value),
            AnyImport::Memory(import) => import.add(key, value),
        }
    }
}

impl From<LsmEngine> for AnyEngine {
    fn from(engine: LsmEngine) -> Self {
        AnyEngine::Lsm(Box::new(engine))
    }
}

impl From<MemoryEngine> for AnyEngine {
    fn from(engine: MemoryEngine) -> Self {
        AnyEngine::Memory(engine)
    }
}

impl From<LsmImport> for AnyImport {
    fn from(import: LsmImport) -> Self {
        AnyImport::Lsm(Box::new(import))
    }
}

impl From<MemoryImport> for AnyImport {
    fn from(import: MemoryImport) -> Self {
        AnyImport::Memory(import)
    }
}

impl<'a> From<&'a AnyEngine> for ViewRef<'a> {
    fn from(engine: &'a AnyEngine) -> Self {
        ViewRef::Engine(engine)
    }
}

impl<'a> From<&'a AnyView> for ViewRef<'a> {
    fn from(view: &'a AnyView) -> Self {
        ViewRef::View(view)
    }
}
