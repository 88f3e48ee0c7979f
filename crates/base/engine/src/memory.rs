//! An engine in memory, for simulation and tests. The content of its [`MemoryDisk`] counts as durable.
//!
//! It does exactly what the contract of an engine requires. A flush ends with the next [`Engine::poll`]; a crash before that
//! loses it.

use std::collections::BTreeMap;
use std::ops::{Bound, Range, RangeBounds};
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, OnceLock};

use bytes::Bytes;
use quorate_core::lock;

use crate::dropped::Dropped;
use crate::{
    Batch, BatchNumber, Effort, Engine, EngineError, FileCheck, Import, Reclaim, Result, Scrub,
    Size, View,
};

type Map = BTreeMap<Bytes, Bytes>;

/// What survives a crash of a [`MemoryEngine`]. It is a handle: clones are of the same disk.
#[derive(Clone, Debug, Default)]
pub struct MemoryDisk {
    kept: Arc<Mutex<Kept>>,
}

#[derive(Clone, Debug, Default)]
struct Kept {
    map: Arc<Map>,
    dropped: Dropped,
    /// The resumable import that has come furthest, at its last checkpoint.
    partial: Option<Arc<Map>>,
    /// Why nothing can be read from it, if so.
    damage: Option<EngineError>,
    /// The pairs that cannot be read, while the others can.
    rotten: Option<Arc<Map>>,
    /// Whether there is damage that no read of a key meets.
    has_cold_damage: bool,
    is_full: bool,
    is_failing: bool,
    are_views_failing: bool,
    /// How often it is still used until that fails, if it is to.
    uses_left: Option<u64>,
    scans: u64,
}

impl Kept {
    /// It is used again. Returns why that fails, if it does.
    fn use_once(&mut self) -> Option<EngineError> {
        if let Some(left) = &mut self.uses_left {
            self.is_failing |= *left == 0;
            *left = left.saturating_sub(1);
        }
        self.trouble()
    }

    /// Why nothing can be read now, if so.
    fn trouble(&self) -> Option<EngineError> {
        self.damage.clone().or_else(|| self.is_failing.then(failure))
    }
}

fn damage() -> EngineError {
    EngineError::Corrupt {
        what: "the simulated engine".into(),
        why: "its checksum is wrong".into(),
    }
}

fn failure() -> EngineError {
    EngineError::Io {
        action: "open",
        what: "the simulated engine".into(),
        why: "too many open files".into(),
    }
}

impl MemoryDisk {
    /// An empty disk.
    pub fn new() -> Self {
        MemoryDisk::default()
    }

    /// A disk with what this one holds now, and a life of its own.
    pub fn copy(&self) -> MemoryDisk {
        MemoryDisk { kept: Arc::new(Mutex::new(lock(&self.kept).clone())) }
    }

    /// From here on every read finds damage, until an imported map takes the place of this one.
    pub fn rot(&self) {
        lock(&self.kept).damage = Some(damage());
    }

    /// Damages the durable values of some keys. A read of one finds that, until the key gets another value. Returns how many.
    pub fn rot_keys(&self, is_hit: impl Fn(&[u8]) -> bool) -> usize {
        let mut kept = lock(&self.kept);
        let hit = kept.map.iter().filter(|(key, _)| is_hit(key));
        let hit = Vec::from_iter(hit.map(|(key, value)| (key.clone(), value.clone())));
        let count = hit.len();
        Arc::make_mut(kept.rotten.get_or_insert_default()).extend(hit);
        count
    }

    /// Damages a part that no read of a key needs. Only a scrub finds that, until an imported map takes the place of this one.
    pub fn rot_cold_data(&self) {
        lock(&self.kept).has_cold_damage = true;
    }

    /// Whether it has rotted, and nothing has taken the place of what was there.
    pub fn is_rotten(&self) -> bool {
        let kept = lock(&self.kept);
        kept.damage.is_some() || kept.has_cold_damage
    }

    /// Says whether there is space for anything more.
    pub fn set_full(&self, is_full: bool) {
        lock(&self.kept).is_full = is_full;
    }

    /// Says whether reads and writes fail, as where the process has no file left to open. What is there stays good.
    pub fn set_failing(&self, is_failing: bool) {
        let mut kept = lock(&self.kept);
        (kept.is_failing, kept.uses_left) = (is_failing, None);
    }

    /// Says whether the reads of all views fail, also of those that were taken while the disk worked.
    pub fn set_views_failing(&self, are_failing: bool) {
        lock(&self.kept).are_views_failing = are_failing;
    }

    /// Has the next `uses` reads and writes succeed, and all after them fail until [`MemoryDisk::set_failing`] ends that.
    pub fn fail_after(&self, uses: u64) {
        let mut kept = lock(&self.kept);
        (kept.is_failing, kept.uses_left) = (false, Some(uses));
    }

    /// Whether reads and writes fail.
    pub fn is_failing(&self) -> bool {
        lock(&self.kept).is_failing
    }

    /// How many scans the views of its engines have begun.
    pub fn scans_of_views(&self) -> u64 {
        lock(&self.kept).scans
    }
}

/// The damage that readers have found in one map. An engine shares it with its views until it adopts another map.
#[derive(Clone, Debug, Default)]
struct Found(Arc<OnceLock<EngineError>>);

impl Found {
    /// A read meets this. Damage is remembered for [`Engine::poll`].
    fn meet(&self, trouble: Option<EngineError>) -> Option<EngineError> {
        if let Some(damage) = trouble.as_ref().filter(|trouble| trouble.is_damage()) {
            self.0.get_or_init(|| damage.clone());
        }
        trouble
    }

    /// A read meets this pair.
    fn check(&self, rotten: Option<&Map>, key: &Bytes, value: &Bytes) -> Result<(Bytes, Bytes)> {
        let is_rotten = rotten.is_some_and(|rotten| rotten.get(key) == Some(value));
        self.meet(is_rotten.then(damage)).map_or_else(|| Ok((key.clone(), value.clone())), Err)
    }

    fn get(&self, map: &Map, rotten: Option<&Map>, key: &[u8]) -> Result<Option<Bytes>> {
        let pair = map.get_key_value(key);
        pair.map(|(key, value)| Ok(self.check(rotten, key, value)?.1)).transpose()
    }

    /// The pairs of a range; none for a range that is empty by its bounds alone.
    fn pairs(
        &self,
        map: &Map,
        rotten: Option<Arc<Map>>,
        range: impl RangeBounds<Bytes>,
    ) -> impl DoubleEndedIterator<Item = Result<(Bytes, Bytes)>> {
        crate::may_hold_a_key(&range)
            .then(|| map.range(range))
            .into_iter()
            .flatten()
            .map(move |(key, value)| self.check(rotten.as_deref(), key, value))
    }
}

/// An engine in memory. Opened again on the same disk, it holds what was durable.
#[derive(Debug)]
pub struct MemoryEngine {
    disk: MemoryDisk,
    map: Arc<Map>,
    /// Kept only to check that no key is written there.
    dropped: Dropped,
    found: Found,
    written: BatchNumber,
    durable: BatchNumber,
    unflushed_bytes: u64,
    /// The flush that was begun: what will be durable, and up to which batch.
    flushing: Option<Box<(Arc<Map>, Dropped, BatchNumber)>>,
    reads_left: Option<Arc<AtomicUsize>>,
}

impl MemoryEngine {
    /// Opens the engine on a disk.
    pub fn open(disk: MemoryDisk) -> Self {
        let Kept { map, dropped, .. } = lock(&disk.kept).clone();
        MemoryEngine {
            disk,
            map,
            dropped,
            found: Found::default(),
            written: BatchNumber(0),
            durable: BatchNumber(0),
            unflushed_bytes: 0,
            flushing: None,
            reads_left: None,
        }
    }

    /// Has each key or pair that is read take one from a counter, and fail if the counter is zero. So a scan can fail halfway.
    /// Views are not limited.
    pub fn with_reads_left(self, reads_left: Arc<AtomicUsize>) -> Self {
        MemoryEngine { reads_left: Some(reads_left), ..self }
    }

    pub(crate) fn drop_ranges(&mut self, ranges: &[Range<Bytes>]) -> BatchNumber {
        self.dropped = self.dropped.with(ranges);
        Arc::make_mut(&mut self.map).retain(|key, _| !self.dropped.contains(key));
        self.write(&mut Batch::default())
    }

    /// No key is left to visit. It still takes three steps, so that simulated stores meet a range that is open in part.
    pub(crate) fn reopen_range(&mut self, range: &Range<Bytes>) -> BatchNumber {
        if let Some(mut part) = self.dropped.first_part_of(range) {
            if part.start.strip_prefix(&range.start[..]).is_some_and(|it| matches!(it, [] | [0])) {
                part.end = [&part.start[..], &[0]].concat().into();
            }
            self.dropped = self.dropped.without(&part);
        }
        self.write(&mut Batch::default())
    }

    pub(crate) fn import_resumably(&mut self) -> Result<MemoryImport> {
        Ok(MemoryImport { keeper: Some(self.disk.clone()), ..self.import()? })
    }

    pub(crate) fn partial_import(&self) -> Option<MemoryView> {
        let map = lock(&self.disk.kept).partial.clone()?;
        let (found, dropped, disk) = (Found::default(), Dropped::default(), self.disk.clone());
        Some(MemoryView { found, map, dropped, disk, trouble: None, rotten: None })
    }

    pub(crate) fn discard_partial_imports(&mut self) {
        lock(&self.disk.kept).partial = None;
    }

    pub(crate) fn dropped(&self) -> &Dropped {
        &self.dropped
    }

    pub(crate) fn inherit(
        &mut self,
        view: &MemoryView,
        without: &[Range<Bytes>],
    ) -> Result<MemoryImport> {
        let mut import = MemoryImport { dropped: view.dropped.with(without), ..self.import()? };
        for piece in import.dropped.rest_of(&(Bound::Unbounded, Bound::Unbounded)) {
            for pair in view.scan(piece) {
                import.map.extend([pair?]);
            }
        }
        Ok(import)
    }

    fn count_read(&self) -> Result<()> {
        let Some(left) = &self.reads_left else { return Ok(()) };
        let counted = left.fetch_update(Relaxed, Relaxed, |left| left.checked_sub(1));
        counted.map(drop).map_err(|_| failure())
    }

    /// Reads once. Returns why that fails, if it does.
    fn read(&self) -> Option<EngineError> {
        self.found.meet(lock(&self.disk.kept).use_once())
    }

    fn rotten(&self) -> Option<Arc<Map>> {
        lock(&self.disk.kept).rotten.clone()
    }

    /// Damaged data is found when it is read, and can be overwritten.
    fn check_writable(&self) -> Result<()> {
        let trouble = lock(&self.disk.kept).use_once().filter(|trouble| !trouble.is_damage());
        trouble.map_or(Ok(()), Err)
    }
}

impl Default for MemoryEngine {
    fn default() -> Self {
        MemoryEngine::open(MemoryDisk::new())
    }
}

impl View for MemoryEngine {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        self.count_read()?;
        match self.read() {
            Some(trouble) => Err(trouble),
            None => self.found.get(&self.map, self.rotten().as_deref(), key),
        }
    }

    fn scan(
        &self,
        range: impl RangeBounds<Bytes>,
    ) -> impl DoubleEndedIterator<Item = Result<(Bytes, Bytes)>> {
        let trouble = self.read();
        let is_whole = trouble.is_none();
        let pairs = self.found.pairs(&self.map, self.rotten(), range);
        let pairs = pairs.map(|pair| self.count_read().and(pair));
        trouble.map(Err).into_iter().chain(pairs.filter(move |_| is_whole))
    }
}

impl Engine for MemoryEngine {
    type View = MemoryView;
    type Import = MemoryImport;

    fn write(&mut self, batch: &mut Batch) -> BatchNumber {
        let map = Arc::make_mut(&mut self.map);
        for (key, value) in batch.drain() {
            assert!(!self.dropped.contains(&key), "a dropped range is never written");
            self.unflushed_bytes += (key.len() + value.as_ref().map_or(0, Bytes::len)) as u64;
            match value {
                Some(value) => map.insert(key, value),
                None => map.remove(&key),
            };
        }
        self.written.0 += 1;
        self.written
    }

    fn view(&self) -> MemoryView {
        let trouble = lock(&self.disk.kept).trouble();
        MemoryView {
            found: self.found.clone(),
            map: self.map.clone(),
            dropped: self.dropped.clone(),
            disk: self.disk.clone(),
            trouble,
            rotten: self.rotten(),
        }
    }

    fn flush(&mut self) {
        self.flushing = Some(Box::new((self.map.clone(), self.dropped.clone(), self.written)));
        self.unflushed_bytes = 0;
    }

    fn poll(&mut self) -> Result<BatchNumber> {
        if let Some(damage) = self.found.0.get() {
            return Err(damage.clone());
        }
        if self.flushing.is_some() && lock(&self.disk.kept).is_full {
            return Err(EngineError::Full { what: "the simulated engine".into() });
        }
        if self.flushing.is_some() {
            self.check_writable()?;
        }
        if let Some((map, dropped, upto)) = self.flushing.take().map(|it| *it) {
            let mut kept = lock(&self.disk.kept);
            (kept.map, kept.dropped) = (map, dropped);
            self.durable = upto;
        }
        Ok(self.durable)
    }

    fn size(&self) -> Size {
        let disk_bytes = lock(&self.disk.kept)
            .map
            .iter()
            .map(|(key, value)| key.len() + value.len())
            .sum::<usize>();
        Size {
            disk_bytes: disk_bytes as u64,
            unflushed_bytes: self.unflushed_bytes,
            is_merging: false,
            fresh_bytes: self.unflushed_bytes,
            memory_bytes: self.unflushed_bytes,
            merge_bytes: 0,
        }
    }

    fn reclaim(&mut self, _: Effort) -> Reclaim {
        self.flush();
        Reclaim::done()
    }

    fn scrub(&self, below: u64) -> Option<Scrub> {
        let bytes_left = self.size().disk_bytes;
        let kept = lock(&self.disk.kept);
        let trouble = kept.trouble().or_else(|| kept.has_cold_damage.then(damage));
        let check = MemoryCheck { bytes_left, trouble, found: self.found.clone() };
        (below > check.number()).then(|| Box::new(check) as Scrub)
    }

    fn import(&mut self) -> Result<MemoryImport> {
        self.check_writable()?;
        Ok(MemoryImport::default())
    }

    fn adopt(&mut self, import: MemoryImport) -> Result<()> {
        self.check_writable()?;
        self.discard_partial_imports();
        (self.map, self.dropped) = (Arc::new(import.map), import.dropped);
        self.found = Found::default();
        self.flushing = None;
        self.unflushed_bytes = 0;
        self.written.0 += 1;
        self.durable = self.written;
        let mut kept = lock(&self.disk.kept);
        (kept.map, kept.dropped) = (self.map.clone(), self.dropped.clone());
        (kept.damage, kept.rotten, kept.has_cold_damage) = (None, None, false);
        Ok(())
    }
}

/// The scrub of a [`MemoryDisk`] as it was. The disk counts as one file.
struct MemoryCheck {
    bytes_left: u64,
    trouble: Option<EngineError>,
    found: Found,
}

impl FileCheck for MemoryCheck {
    fn number(&self) -> u64 {
        0
    }

    fn step(&mut self, bytes_max: u64) -> Result<u64> {
        let bytes = self.bytes_left.min(bytes_max);
        self.bytes_left -= bytes;
        self.trouble.clone().map_or(Ok(bytes), Err)
    }

    fn report(&self, damage: &EngineError) {
        self.found.meet(Some(damage.clone()));
    }
}

/// A [`MemoryEngine`] as it was.
#[derive(Clone, Debug)]
pub struct MemoryView {
    found: Found,
    map: Arc<Map>,
    dropped: Dropped,
    disk: MemoryDisk,
    /// Why the disk could not be read when the view was made.
    trouble: Option<EngineError>,
    rotten: Option<Arc<Map>>,
}

impl MemoryView {
    /// Reads once. Returns why that fails, if it does. Damage stays, and any other trouble passes when the disk's does.
    fn read(&self) -> Option<EngineError> {
        let lasts = |trouble: &EngineError| trouble.is_damage() || self.disk.is_failing();
        let trouble = self.trouble.clone().filter(lasts);
        self.found.meet(trouble.or_else(|| lock(&self.disk.kept).are_views_failing.then(failure)))
    }
}

impl View for MemoryView {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        match self.read() {
            Some(trouble) => Err(trouble),
            None => self.found.get(&self.map, self.rotten.as_deref(), key),
        }
    }

    fn scan(
        &self,
        range: impl RangeBounds<Bytes>,
    ) -> impl DoubleEndedIterator<Item = Result<(Bytes, Bytes)>> {
        let trouble = self.read();
        let is_whole = trouble.is_none();
        lock(&self.disk.kept).scans += 1;
        let pairs = self.found.pairs(&self.map, self.rotten.clone(), range);
        trouble.map(Err).into_iter().chain(pairs.filter(move |_| is_whole))
    }
}

/// A map that is to take the place of a [`MemoryEngine`]'s.
#[derive(Debug, Default)]
pub struct MemoryImport {
    map: Map,
    dropped: Dropped,
    last: Bytes,
    /// The disk that keeps it, if it is resumable.
    keeper: Option<MemoryDisk>,
}

impl MemoryImport {
    pub(crate) fn checkpoint(&self) {
        let Some(disk) = self.keeper.as_ref().filter(|_| !self.map.is_empty()) else { return };
        let partial = &mut lock(&disk.kept).partial;
        if partial.as_ref().is_none_or(|it| it.keys().next_back() <= Some(&self.last)) {
            *partial = Some(Arc::new(self.map.clone()));
        }
    }

    pub(crate) fn change(&mut self, key: Bytes, value: Option<Bytes>) -> Result<()> {
        crate::assert_key(&key);
        assert!(self.last < key, "imported keys must rise");
        assert!(!self.dropped.contains(&key), "a dropped range is never written");
        self.last = key.clone();
        match value {
            Some(value) => self.map.insert(key, value),
            None => self.map.remove(&key),
        };
        if self.map.len().is_power_of_two() {
            self.checkpoint();
        }
        Ok(())
    }
}

impl Import for MemoryImport {
    fn add(&mut self, key: Bytes, value: Bytes) -> Result<()> {
        self.change(key, Some(value))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_view_that_was_made_while_the_disk_failed_can_be_read_afterwards() {
        let disk = MemoryDisk::new();
        let mut engine = MemoryEngine::open(disk.clone());
        put(&mut engine, "k", "v");
        disk.set_failing(true);
        let view = engine.view();
        assert!(view.get(b"k").is_err());
        disk.set_failing(false);
        assert_eq!(view.get(b"k"), Ok(Some(Bytes::from("v"))));
    }

    fn put(engine: &mut MemoryEngine, key: &'static str, value: &'static str) -> BatchNumber {
        let mut batch = Batch::default();
        batch.put(key, value);
        engine.write(&mut batch)
    }

    fn value(view: &impl View, key: &str) -> Option<Bytes> {
        view.get(key.as_bytes()).expect("nothing is damaged")
    }

    #[test]
    fn a_batch_is_visible_at_once_and_durable_once_a_flush_has_ended() {
        let disk = MemoryDisk::new();
        let mut engine = MemoryEngine::open(disk.clone());
        let first = put(&mut engine, "a", "1");
        assert_eq!(value(&engine, "a"), Some(Bytes::from("1")));
        assert_eq!(engine.poll(), Ok(BatchNumber(0)));
        engine.flush();
        put(&mut engine, "b", "2");
        assert_eq!(value(&MemoryEngine::open(disk.clone()), "a"), None, "the flush has not ended");
        assert_eq!(engine.poll(), Ok(first));
        let opened = MemoryEngine::open(disk);
        assert_eq!(value(&opened, "a"), Some(Bytes::from("1")));
        assert_eq!(value(&opened, "b"), None);
    }

    #[test]
    fn a_view_stays_as_it_was() {
        let mut engine = MemoryEngine::default();
        put(&mut engine, "a", "1");
        let view = engine.view();
        put(&mut engine, "a", "2");
        assert_eq!(value(&view, "a"), Some(Bytes::from("1")));
        assert_eq!(value(&engine, "a"), Some(Bytes::from("2")));
    }

    #[test]
    fn an_import_takes_the_place_of_everything_damage_included() {
        let disk = MemoryDisk::new();
        let mut engine = MemoryEngine::open(disk.clone());
        put(&mut engine, "a", "1");
        disk.rot();
        assert!(engine.get(b"a").is_err());
        assert!(engine.scan(..).next().is_some_and(|pair| pair.is_err()));
        let mut import = engine.import().expect("an import begins");
        import.add("b".into(), "2".into()).expect("a pair is added");
        engine.adopt(import).expect("the import is adopted");
        assert_eq!(value(&MemoryEngine::open(disk), "b"), Some(Bytes::from("2")));
        assert_eq!(value(&engine, "a"), None);
    }

    #[test]
    fn damage_is_reported_once_a_reader_of_a_view_has_found_it() {
        let disk = MemoryDisk::new();
        let mut engine = MemoryEngine::open(disk.clone());
        disk.rot();
        let view = engine.view();
        assert_eq!(engine.poll(), Ok(BatchNumber(0)), "nobody has read it");
        let found = view.get(b"a").expect_err("it is damaged");
        assert_eq!(engine.poll(), Err(found));
    }

    #[test]
    fn damage_in_a_view_of_the_former_map_is_not_held_against_the_adopted_one() {
        let disk = MemoryDisk::new();
        let mut engine = MemoryEngine::open(disk.clone());
        disk.rot();
        let view = engine.view();
        engine.adopt(MemoryImport::default()).expect("the import is adopted");
        view.get(b"a").expect_err("the former map is damaged");
        assert_eq!(engine.poll(), Ok(BatchNumber(1)));
    }

    #[test]
    fn a_full_disk_loses_nothing_and_is_reported_until_there_is_space() {
        let disk = MemoryDisk::new();
        let mut engine = MemoryEngine::open(disk.clone());
        let first = put(&mut engine, "a", "1");
        disk.set_full(true);
        engine.flush();
        assert!(matches!(engine.poll(), Err(EngineError::Full { .. })));
        disk.set_full(false);
        assert_eq!(engine.poll(), Ok(first));
    }
}
