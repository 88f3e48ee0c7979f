//! The store's view of its data: the engine's map, the changes that are not in the engine yet, and the range tombstones that
//! hide some of the keys.

use std::cmp::Ordering;
use std::iter::Peekable;
use std::ops::Bound;

use bytes::Bytes;
use quorate_engine::{EngineError, ViewRef};

use super::emptied::{Emptied, Leap};
use super::layout::{Bounds, Place, at_or_before, history_prefix, live_key, past};
use super::pending::Pending;
use super::range_tombstones::RangeTombstone;
use super::version::Version;

/// A pair of the map, unless it could not be read.
pub(super) type Pair = Result<(Bytes, Bytes), EngineError>;

/// The same, with no value if the key was deleted.
pub(super) type PassedPair = Result<(Bytes, Option<Bytes>), EngineError>;

/// The map as the store sees it.
#[derive(Clone, Copy)]
pub(super) struct Map<'a> {
    view: ViewRef<'a>,
    pending: Option<&'a Pending>,
    tombstones: &'a [RangeTombstone],
    emptied: Option<&'a Emptied>,
}

impl<'a> Map<'a> {
    pub(super) fn new(view: impl Into<ViewRef<'a>>) -> Self {
        Map { view: view.into(), pending: None, tombstones: &[], emptied: None }
    }

    pub(super) fn under(self, pending: &'a Pending) -> Self {
        Map { pending: (!pending.is_empty()).then_some(pending), ..self }
    }

    pub(super) fn hidden_by(self, tombstones: &'a [RangeTombstone]) -> Self {
        Map { tombstones, ..self }
    }

    /// Spares passes over ranges that were emptied.
    pub(super) fn knowing(self, emptied: &'a Emptied) -> Self {
        Map { emptied: Some(emptied), ..self }
    }

    /// A way past deleted keys from this one on, if one is known.
    pub(super) fn leap(self, key: &[u8]) -> Option<Leap<'a>> {
        self.emptied.and_then(|emptied| emptied.leap(key))
    }

    /// Whether there are range tombstones.
    pub(super) fn is_hiding(self) -> bool {
        !self.tombstones.is_empty()
    }

    /// The value of a key of the map.
    pub(super) fn get(self, raw: &[u8]) -> Result<Option<Bytes>, EngineError> {
        match self.pending.and_then(|pending| pending.get(raw)) {
            Some(value) => Ok(value.clone()),
            None => self.view.get(raw),
        }
    }

    /// The pairs of a range of the map, in order.
    pub(super) fn scan(self, bounds: Bounds) -> impl Iterator<Item = Pair> + 'a {
        let pending = self.pending.map(|pending| pending.range(&bounds).peekable());
        let held = self.view.scan(bounds);
        match pending {
            None => Scan::Plain(held),
            Some(pending) => {
                let held = held.map(|pair| pair.map(|(key, value)| (key, Some(value)))).peekable();
                let pairs = Layered { pending, held };
                Scan::Layered(pairs.filter_map(|passed| match passed {
                    Ok((key, value)) => value.map(|value| Ok((key, value))),
                    Err(error) => Some(Err(error)),
                }))
            }
        }
    }

    /// The same, with keys that were deleted lately (see [`ViewRef::pass`]).
    pub(super) fn pass(self, bounds: Bounds) -> impl Iterator<Item = PassedPair> + 'a {
        let pending = self.pending.map(|pending| pending.range(&bounds).peekable());
        let held = self.view.pass(bounds);
        match pending {
            None => Scan::Plain(held),
            Some(pending) => Scan::Layered(Layered { pending, held: held.peekable() }),
        }
    }

    /// The pending records of the index, which a scan does not find.
    pub(super) fn noted(self) -> impl Iterator<Item = (Bytes, Bytes)> + 'a {
        self.pending.into_iter().flat_map(Pending::noted).cloned()
    }

    /// The range tombstone that has ended the newest version of a key, given by its record.
    pub(super) fn ended_by(
        self,
        key: &[u8],
        record: &Bytes,
    ) -> Result<Option<&'a RangeTombstone>, EngineError> {
        if self.tombstones.is_empty() {
            return Ok(None);
        }
        let version = Version::decode(record.clone())?;
        Ok(self.tombstones.iter().find(|tombstone| tombstone.hides(key, &version)))
    }

    /// The record of the newest version of a key, if the key is there now.
    pub(super) fn newest(self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        let Some(record) = self.get(&live_key(key))? else { return Ok(None) };
        Ok(self.ended_by(key, &record)?.is_none().then_some(record))
    }

    /// The newest version of a key, if the key is there now.
    pub(super) fn live(self, key: &[u8]) -> Result<Option<Version>, EngineError> {
        self.newest(key)?.map(Version::decode).transpose()
    }

    /// What a read finds of a key that sees all changes up to a place.
    pub(super) fn live_at(self, key: &[u8], upto: Place) -> Result<Option<Version>, EngineError> {
        if let Some(record) = self.get(&live_key(key))?
            && Version::place_in(&record)? <= upto
        {
            let ended = self.ended_by(key, &record)?.is_some_and(|ended| ended.place <= upto);
            return if ended { Ok(None) } else { Version::decode(record).map(Some) };
        }
        Ok(self.older_at(key, upto)?.filter(Version::is_live))
    }

    /// The newest version of a key up to a place among those that were superseded, tombstones included.
    pub(super) fn older_at(self, key: &[u8], upto: Place) -> Result<Option<Version>, EngineError> {
        let mut prefix = Vec::new();
        history_prefix(key, &mut prefix);
        let start = at_or_before(&prefix, upto);
        let bounds = (Bound::Included(start), Bound::Excluded(past(&prefix)));
        let found = self.scan(bounds).next().transpose()?;
        found.map(|(_, record)| Version::decode(record)).transpose()
    }
}

enum Scan<P, L> {
    Plain(P),
    Layered(L),
}

impl<P: Iterator, L: Iterator<Item = P::Item>> Iterator for Scan<P, L> {
    type Item = P::Item;

    fn next(&mut self) -> Option<P::Item> {
        match self {
            Scan::Plain(pairs) => pairs.next(),
            Scan::Layered(pairs) => pairs.next(),
        }
    }
}

/// Stored pairs, with the pending changes on top.
struct Layered<C: Iterator, H: Iterator> {
    pending: Peekable<C>,
    held: Peekable<H>,
}

impl<'a, C, H> Iterator for Layered<C, H>
where
    C: Iterator<Item = (&'a Bytes, &'a Option<Bytes>)>,
    H: Iterator<Item = PassedPair>,
{
    type Item = PassedPair;

    fn next(&mut self) -> Option<PassedPair> {
        let order = match (self.pending.peek(), self.held.peek()) {
            (_, Some(Err(_))) | (None, _) => return self.held.next(),
            (Some((changed, _)), Some(Ok((held, _)))) => (*changed).cmp(held),
            (Some(_), None) => Ordering::Less,
        };
        if order == Ordering::Greater {
            return self.held.next();
        }
        if order == Ordering::Equal {
            self.held.next();
        }
        self.pending.next().map(|(key, value)| Ok((key.clone(), value.clone())))
    }
}
