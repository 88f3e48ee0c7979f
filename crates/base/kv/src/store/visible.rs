//! The keys of a range that hold a value at a revision.

use std::cmp::Ordering;
use std::ops::Bound;

use bytes::Bytes;
use quorate_engine::EngineError;

use super::emptied::{LONG_PASS, Leap};
use super::layout::{
    Bounds, Place, at_or_before, history_bounds, history_prefix, key_of_history, key_of_live,
    live_bounds, past, split_history,
};
use super::map::{Map, PassedPair};
use super::range_tombstones::Scope;
use super::version::Version;
use crate::request::{KeyRange, LeaseId};

/// A key that a pass over a range comes by, with its version's record; none if nothing is there. Who passes over many of
/// those has worked too.
pub(super) type Passed = Result<Option<(Bytes, Bytes)>, EngineError>;

/// So many versions of a key are passed over one by one. Where there are more, a new scan begins behind them.
const STEPS_MAX: usize = 8;

impl<'a> Map<'a> {
    /// The keys of a range that have a newest version, hidden or not, in order, each with that one's record. Some of those that
    /// were deleted are among them, without a record.
    pub(super) fn newest_in(self, range: &KeyRange) -> impl Iterator<Item = PassedPair> + use<'a> {
        let pairs = live_bounds(range).map(|bounds| self.pass(bounds));
        pairs.into_iter().flatten().map(|pair| pair.map(|(raw, record)| (key_of_live(raw), record)))
    }

    /// The keys of a range, in order, as they are now.
    pub(super) fn pass_now(self, range: &KeyRange) -> PassedNow<'a> {
        PassedNow::new(self, Scope::Range(range.clone()))
    }

    /// The keys that are bound to a lease, in order, as they are now.
    pub(super) fn pass_bound(self, lease: LeaseId) -> PassedNow<'a> {
        PassedNow::new(self, Scope::Lease(lease))
    }

    /// The keys of a range, in order, as a read finds them that sees all changes up to a place.
    pub(super) fn pass_at(
        self,
        range: &KeyRange,
        upto: Place,
    ) -> Result<PassedAt<'a>, EngineError> {
        Ok(PassedAt {
            map: self,
            upto,
            live: Ahead::new(Box::new(self.newest_in(range)))?,
            older: match history_bounds(range) {
                Some(bounds) => Some(Older::new(self, bounds)?),
                None => None,
            },
            prefix: Vec::new(),
        })
    }
}

/// What is there now. From a deleted key, a pass leaps to the end of the range that was deleted with it, if that is known.
pub(super) struct PassedNow<'a> {
    map: Map<'a>,
    scope: Scope,
    candidates: Box<dyn Iterator<Item = PassedPair> + 'a>,
    leap: Option<Leap<'a>>,
    /// How many more deleted keys it passes before it leaps.
    patience: usize,
}

impl<'a> PassedNow<'a> {
    fn new(map: Map<'a>, scope: Scope) -> Self {
        let candidates = map.candidates(&scope, &Bytes::new());
        // A leap looks at all keys that were written to the range since, and few of those are bound to one lease.
        let patience = if matches!(scope, Scope::Lease(_)) { LONG_PASS } else { 0 };
        PassedNow { map, scope, candidates, leap: None, patience }
    }

    /// Passes the next key, if there is one.
    fn pass_next(&mut self) -> Result<Option<Passed>, EngineError> {
        if let Some(leap) = &mut self.leap {
            if let Some(key) = leap.keys.next() {
                let record = self.map.newest(key)?;
                let is_in_scope = match (&self.scope, &record) {
                    (Scope::Range(range), _) if !range.holds(key) => return Ok(None),
                    (Scope::Range(_), _) | (Scope::Lease(_), None) => true,
                    (Scope::Lease(id), Some(record)) => {
                        Version::decode(record.clone())?.lease == *id
                    }
                };
                let found = record.filter(|_| is_in_scope).map(|record| (key.clone(), record));
                return Ok(Some(Ok(found)));
            }
            let Some(end) = &leap.end else { return Ok(None) };
            self.candidates = self.map.candidates(&self.scope, end);
            self.leap = None;
        }
        let Some((key, record)) = self.candidates.next().transpose()? else { return Ok(None) };
        if let Some(record) = record
            && self.map.ended_by(&key, &record)?.is_none()
        {
            return Ok(Some(Ok(Some((key, record)))));
        }
        match self.patience.checked_sub(1) {
            Some(left) => self.patience = left,
            None => self.leap = self.map.leap(&key),
        }
        Ok(Some(Ok(None)))
    }
}

impl Iterator for PassedNow<'_> {
    type Item = Passed;

    fn next(&mut self) -> Option<Passed> {
        self.pass_next().unwrap_or_else(|error| Some(Err(error)))
    }
}

/// What is visible at an old place: for each key its newest version, or else one that was superseded.
pub(super) struct PassedAt<'a> {
    map: Map<'a>,
    upto: Place,
    live: Ahead<'a, Option<Bytes>>,
    older: Option<Older<'a>>,
    /// The prefix of the key that is being looked at.
    prefix: Vec<u8>,
}

impl PassedAt<'_> {
    /// Passes the next key, if there is one.
    fn pass_next(&mut self) -> Result<Option<Passed>, EngineError> {
        let older = self.older.as_ref().and_then(|older| older.ahead.pair.as_ref());
        let prefix_of_older = match older {
            Some((raw, _)) => Some(split_history(raw)?.0),
            None => None,
        };
        let order = match (&self.live.pair, prefix_of_older) {
            (None, None) => return Ok(None),
            (None, Some(_)) => Ordering::Greater,
            (Some((key, _)), older) => {
                history_prefix(key, &mut self.prefix);
                older.map_or(Ordering::Less, |older| self.prefix[..].cmp(older))
            }
        };
        if order == Ordering::Greater {
            self.prefix.clear();
            self.prefix.extend_from_slice(prefix_of_older.unwrap_or_default());
        }
        let live = if order == Ordering::Greater { None } else { self.live.take()? };
        let visible = match live {
            Some((key, Some(record))) if Version::place_in(&record)? <= self.upto => {
                let ended = self.map.ended_by(&key, &record)?;
                let is_ended = ended.is_some_and(|ended| ended.place <= self.upto);
                (!is_ended).then_some((key, record))
            }
            _ => match &mut self.older {
                Some(older) if order != Ordering::Less => older.find(&self.prefix, self.upto)?,
                _ => None,
            },
        };
        if let (Some(older), true) = (&mut self.older, order != Ordering::Less) {
            older.advance_to(past(&self.prefix))?;
        }
        Ok(Some(Ok(visible)))
    }
}

impl Iterator for PassedAt<'_> {
    type Item = Passed;

    fn next(&mut self) -> Option<Passed> {
        self.pass_next().unwrap_or_else(|error| Some(Err(error)))
    }
}

/// A scan of older versions that can leap.
struct Older<'a> {
    map: Map<'a>,
    end: Bound<Bytes>,
    ahead: Ahead<'a, Bytes>,
}

impl<'a> Older<'a> {
    fn new(map: Map<'a>, bounds: Bounds) -> Result<Self, EngineError> {
        let end = bounds.1.clone();
        let ahead = Ahead::new(Box::new(map.scan(bounds)))?;
        Ok(Older { map, end, ahead })
    }

    /// The newest version of the key with a prefix up to a place, if it has a value. What is before it is passed over.
    fn find(&mut self, prefix: &[u8], upto: Place) -> Result<Option<(Bytes, Bytes)>, EngineError> {
        self.advance_to(at_or_before(prefix, upto))?;
        let Some((raw, record)) = &self.ahead.pair else { return Ok(None) };
        let is_found = split_history(raw)?.0 == prefix && Version::is_live_in(record);
        Ok(is_found.then(|| (key_of_history(prefix), record.clone())))
    }

    /// Passes over all that is before `start`.
    fn advance_to(&mut self, start: Bytes) -> Result<(), EngineError> {
        for _ in 0..STEPS_MAX {
            match &self.ahead.pair {
                Some((raw, _)) if *raw < start => self.ahead.take()?,
                _ => return Ok(()),
            };
        }
        // The start may be behind the end of the range, which engines need not bear.
        let is_empty = match &self.end {
            Bound::Included(end) | Bound::Excluded(end) => start >= *end,
            Bound::Unbounded => false,
        };
        self.ahead = if is_empty {
            Ahead::new(Box::new(std::iter::empty()))?
        } else {
            Ahead::new(Box::new(self.map.scan((Bound::Included(start), self.end.clone()))))?
        };
        Ok(())
    }
}

/// A scan, with the pair that it has come to.
struct Ahead<'a, T> {
    pair: Option<(Bytes, T)>,
    rest: Pairs<'a, T>,
}

type Pairs<'a, T> = Box<dyn Iterator<Item = Result<(Bytes, T), EngineError>> + 'a>;

impl<'a, T> Ahead<'a, T> {
    fn new(mut rest: Pairs<'a, T>) -> Result<Self, EngineError> {
        Ok(Ahead { pair: rest.next().transpose()?, rest })
    }

    /// Takes the pair, and goes on to the next.
    fn take(&mut self) -> Result<Option<(Bytes, T)>, EngineError> {
        let next = self.rest.next().transpose()?;
        Ok(std::mem::replace(&mut self.pair, next))
    }
}
