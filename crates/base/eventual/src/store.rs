//! The elements of one node in its engine, with their Merkle trees and an index of tombstones.
//!
//! | key | value |
//! |---|---|
//! | `c` actor, address | the actor's own total of a counter; not in the log, since an actor ends with its run |
//! | `e` prefix, position, key, member | the writes of an element |
//! | `g` epoch, address | nothing: the element has a tombstone of that epoch, or after a salvage of an earlier one |
//! | `m` name | the number of the last record, the topology, the epoch, the names of disks, the gap |
//! | `t` depth, prefix, position | the summary of a branch |
//!
//! Each change of an element is one batch with its index entries and branches, so they agree after any crash.

use std::ops::Range;

use bytes::{BufMut, Bytes};
use quorate_core::{SortedMap, SortedSet, UnixMillis};
use quorate_engine::{Batch, Engine, EngineError, Result, View};

use super::address::{Address, Partition, Span};
use super::clock::Stamp;
use super::codec::{Codec, Malformed};
use super::deadline::Deadline;
use super::element::{Element, Epoch, Write};
use super::message::Page;
use super::tree::{Branch, LEAF_ELEMENTS, Summary};

const TOMBSTONES: u8 = b'g';
/// A page ends with the element that takes it beyond this size.
pub(super) const PAGE_BYTES: usize = 256 << 10;

/// What is known of an engine without reading it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Index {
    /// The roots of the partitions that have elements.
    pub(super) roots: SortedMap<Partition, Summary>,
    /// No deadline of a partition is due before this time. A partition without an entry must be read first.
    pub(super) due: SortedMap<Partition, UnixMillis>,
    /// By a branch and the hash of a key: a digest of the branch, and the key's live elements at that digest.
    pub(super) counts: SortedMap<(Branch, u64), (u64, u64)>,
    /// The newest stamp that was ever stored.
    pub(super) newest: Stamp,
    /// The changes that no record has yet.
    pub(super) unlogged: SortedMap<Bytes, Option<Bytes>>,
    pub(super) unlogged_bytes: usize,
    pub(super) records_read: u64,
    /// The last error of a read.
    pub(super) failure: Option<EngineError>,
    /// Whether a salvage copies the elements. It would miss a change.
    pub(super) is_frozen: bool,
}

/// An engine that is being read.
pub(super) struct Reader<'a, E> {
    pub(super) engine: &'a E,
    pub(super) index: &'a mut Index,
}

/// An engine that is being changed.
pub(super) struct Editor<'a, E> {
    pub(super) engine: &'a mut E,
    pub(super) index: &'a mut Index,
}

/// Bytes that pass the engine's checksums and cannot be decoded are damage too.
pub(super) fn damage(why: Malformed) -> EngineError {
    EngineError::Corrupt { what: "the engine of eventual keys".into(), why: why.0.into() }
}

pub(super) fn decode_element(key: Bytes, value: Bytes) -> Result<Element> {
    let element = || Element::of_parts(Address::parse(key)?, Codec::from_bytes(value)?);
    element().map_err(damage)
}

/// The keys of the index entries of all tombstones up to and including an epoch.
pub(super) fn tombstone_keys(upto: Epoch) -> Range<Bytes> {
    tombstone_key(Epoch(0), &[])..tombstone_key(upto.plus(1), &[])
}

/// The element that an index entry is about.
pub(super) fn tombstone_address(key: &Bytes) -> Result<Address> {
    Address::parse(key.slice(key.len().min(9)..)).map_err(damage)
}

pub(super) fn tombstone_key(epoch: Epoch, address: &[u8]) -> Bytes {
    let mut key = vec![TOMBSTONES];
    key.put_u64(epoch.0);
    key.extend_from_slice(address);
    key.into()
}

impl Index {
    pub(super) fn load(engine: &impl View) -> Result<Self> {
        let root = |pair: Result<(Bytes, Bytes)>| {
            let (key, value) = pair?;
            let partition = Branch::partition_in(&key).map_err(damage)?;
            Ok((partition, Summary::from_bytes(value).map_err(damage)?))
        };
        let roots = engine.scan(Branch::root_keys()).map(root).collect::<Result<_>>()?;
        Ok(Index { roots, ..Index::default() })
    }

    /// Tells the sweep of an element, if that is a deadline.
    pub(super) fn note_deadline(&mut self, element: &Element) {
        if let Some(deadline) = Deadline::of(element)
            && let Some(due) = self.due.get_mut(&element.address.partition())
        {
            *due = deadline.due().min(*due);
        }
    }
}

impl<E: View> Reader<'_, E> {
    pub(super) fn get<T: Codec>(&mut self, key: &[u8]) -> Result<Option<T>> {
        let decode = |value| T::from_bytes(value).map_err(damage);
        self.count(self.engine.get(key).and_then(|value| value.map(decode).transpose()))
    }

    /// The element at an address. It has no writes if nothing is stored there.
    pub(super) fn element(&mut self, address: &Address) -> Result<Element> {
        let writes = self.get(address.bytes())?.unwrap_or_default();
        Element::of_parts(address.clone(), writes).map_err(damage)
    }

    /// The first elements of some spans. Deleted keys that the engine passes count towards `limit`.
    pub(super) fn page(&mut self, spans: &[Span], limit: usize) -> Result<Page> {
        let (engine, mut page, mut passed, mut bytes) = (self.engine, Page::default(), 0, 0);
        for span in spans {
            let point = span.end.is_none().then_some(&span.start);
            let point = point.map(|key| Ok((key.clone(), engine.get(key)?)));
            let range = span.end.iter().map(|end| span.start.clone()..end.clone());
            for pair in point.into_iter().chain(range.flat_map(|range| engine.pass(range))) {
                let (key, value) = self.count(pair)?;
                if passed >= limit.max(1) || bytes >= PAGE_BYTES {
                    page.next = Some(key);
                    return Ok(page);
                }
                passed += 1;
                if let Some(value) = value {
                    bytes += key.len() + value.len();
                    page.elements.push(self.note(decode_element(key, value))?);
                }
            }
        }
        Ok(page)
    }

    /// The first keys of a range, and the key to go on with.
    pub(super) fn keys(
        &mut self,
        range: Range<Bytes>,
        limit: usize,
    ) -> Result<(Vec<Bytes>, Option<Bytes>)> {
        let mut keys = Vec::new();
        for (passed, pair) in self.engine.pass(range).enumerate() {
            match self.count(pair)? {
                (key, _) if passed >= limit.max(1) => return Ok((keys, Some(key))),
                (key, Some(_)) => keys.push(key),
                (_, None) => {}
            }
        }
        Ok((keys, None))
    }

    /// What is below any branch.
    pub(super) fn summary(&mut self, branch: Branch) -> Result<Summary> {
        if let Some(stored) = self.stored(branch)? {
            return Ok(stored);
        }
        let mut summary = Summary::default();
        if !branch.is_root() {
            // Without a record the branch is empty, or lies below a leaf.
            self.each_below(branch, |_, element| summary.add(&element))?;
        }
        Ok(summary)
    }

    /// The children of a branch that have elements.
    pub(super) fn children(&mut self, branch: Branch) -> Result<SortedMap<Branch, Summary>> {
        let mut children = SortedMap::<Branch, Summary>::new();
        if self.stored(branch)?.is_some_and(|stored| stored.is_split) {
            for child in branch.children() {
                children.extend(self.stored(child)?.map(|summary| (child, summary)));
            }
        } else {
            self.each_below(branch, |element, summary| {
                if let Some(child) = branch.child(element.address.position()) {
                    children.entry(child).or_default().add(&summary);
                }
            })?;
        }
        Ok(children)
    }

    fn stored(&mut self, branch: Branch) -> Result<Option<Summary>> {
        match branch.is_root() {
            true => Ok(self.index.roots.get(&branch.partition()).copied()),
            false => self.get(&branch.key()),
        }
    }

    pub(super) fn each_below(
        &mut self,
        branch: Branch,
        mut take: impl FnMut(&Element, Summary),
    ) -> Result<()> {
        let Span { start, end } = branch.span();
        for pair in self.engine.scan(start..end.unwrap_or_default()) {
            let (key, value) = self.count(pair)?;
            let element = self.note(decode_element(key, value.clone()))?;
            take(&element, Summary::of(&element, &value));
        }
        Ok(())
    }

    fn count<T>(&mut self, read: Result<T>) -> Result<T> {
        self.index.records_read += 1;
        self.note(read)
    }

    fn note<T>(&mut self, read: Result<T>) -> Result<T> {
        read.inspect_err(|error| self.index.failure = Some(error.clone()))
    }
}

impl<E: Engine> Editor<'_, E> {
    /// Changes an element. One without writes is deleted. After an error nothing has changed.
    pub(super) fn update(
        &mut self,
        address: &Address,
        change: impl FnOnce(&mut Element),
    ) -> Result<()> {
        let old = self.reader().element(address)?;
        let mut new = old.clone();
        change(&mut new);
        if new == old {
            return Ok(());
        }
        if self.index.is_frozen {
            return Err(damage(Malformed("it is being salvaged")));
        }
        let path = self.path_to(address)?;
        let value = new.writes.to_bytes();
        let (before, after) =
            (Summary::of(&old, &old.writes.to_bytes()), Summary::of(&new, &value));
        let mut batch = Batch::default();
        for (branch, mut summary) in path {
            summary.subtract(&before);
            summary.add(&after);
            self.set_branch(branch, summary, &mut batch);
        }
        let epochs = |element: &Element| -> SortedSet<Epoch> {
            element.writes.iter().filter_map(Write::removed_in).collect()
        };
        let (had, has) = (epochs(&old), epochs(&new));
        let entry = |epoch: &Epoch| tombstone_key(*epoch, address.bytes());
        had.difference(&has).for_each(|epoch| batch.delete(entry(epoch)));
        // After a salvage, a deleted entry may have stood for the other tombstones too.
        let indexed = if had.is_subset(&has) { had } else { SortedSet::new() };
        has.difference(&indexed).for_each(|epoch| batch.put(entry(epoch), Bytes::new()));
        // A copy, so that the engine does not keep the whole message alive that the address is a part of.
        let key = Bytes::copy_from_slice(address.bytes());
        if new.writes.is_empty() {
            batch.delete(key)
        } else {
            batch.put(key, value)
        }
        self.index.note_deadline(&new);
        self.index.newest = new.writes.iter().map(|it| it.stamp).fold(self.index.newest, Ord::max);
        self.write(batch);
        Ok(())
    }

    /// Sets a key that is no element.
    pub(super) fn put(&mut self, key: &'static [u8], value: &impl Codec) {
        let mut batch = Batch::default();
        batch.put(key, value.to_bytes());
        self.write(batch);
    }

    /// Deletes a key that is no element.
    pub(super) fn delete(&mut self, key: Bytes) {
        let mut batch = Batch::default();
        batch.delete(key);
        self.write(batch);
    }

    /// The branches from the root to the leaf of an address. A full leaf on the way is split.
    fn path_to(&mut self, address: &Address) -> Result<Vec<(Branch, Summary)>> {
        let (mut path, mut next) = (Vec::new(), Some(Branch::root(address.partition())));
        while let Some(branch) = next {
            let mut summary = self.reader().stored(branch)?.unwrap_or_default();
            let child = branch.child(address.position());
            if !summary.is_split && summary.elements >= LEAF_ELEMENTS && child.is_some() {
                let mut batch = Batch::default();
                for (child, summary) in self.reader().children(branch)? {
                    self.set_branch(child, summary, &mut batch);
                }
                summary.is_split = true;
                self.set_branch(branch, summary, &mut batch);
                self.write(batch);
            }
            path.push((branch, summary));
            next = child.filter(|_| summary.is_split);
        }
        Ok(path)
    }

    fn set_branch(&mut self, branch: Branch, summary: Summary, batch: &mut Batch) {
        let is_empty = summary.elements == 0;
        match is_empty {
            true => batch.delete(branch.key()),
            false => batch.put(branch.key(), summary.to_bytes()),
        }
        if branch.is_root() && is_empty {
            self.index.roots.remove(&branch.partition());
            self.index.due.remove(&branch.partition());
        } else if branch.is_root() {
            self.index.roots.insert(branch.partition(), summary);
        }
    }

    fn write(&mut self, mut batch: Batch) {
        let size = |(key, value): &(Bytes, Option<Bytes>)| {
            key.len() + value.as_ref().map_or(0, Bytes::len)
        };
        self.index.unlogged_bytes += batch.changes().iter().map(size).sum::<usize>();
        self.index.unlogged.extend(batch.changes().iter().cloned());
        self.engine.write(&mut batch);
    }

    fn reader(&mut self) -> Reader<'_, E> {
        Reader { engine: self.engine, index: self.index }
    }
}
