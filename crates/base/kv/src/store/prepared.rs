//! A read that is carried out later on another thread, from the map as it was when the read was prepared.

use std::ops::ControlFlow;

use bytes::Bytes;
use quorate_engine::{AnyView, EngineError};

use super::map::Map;
use super::range_tombstones::RangeTombstone;
use super::read::{Allowance, Reading};
use crate::request::{KeyRange, KeyValue, RangeEnd, RangeRequest, RangeResponse, Revision};
use crate::reserved::PrefixCompaction;

/// The result of a read.
#[derive(Debug)]
pub enum Read {
    /// It took little, and is answered.
    Answer(RangeResponse),
    /// It takes more, and is best carried out elsewhere.
    Prepared(Box<PreparedRange>),
}

/// A read that is ready to be carried out, in two passes: one that says how much there is ([`PreparedRange::measure`]),
/// and one that gives it out piece by piece ([`PreparedRange::read`]). Both see the store as it was when the read was
/// prepared. It may go to another thread; the store waits for nothing.
#[derive(Clone, Debug)]
pub struct PreparedRange {
    pub(super) view: AnyView,
    pub(super) request: RangeRequest,
    pub(super) now: Revision,
    pub(super) prefix_compaction: PrefixCompaction,
    pub(super) range_tombstones: Vec<RangeTombstone>,
    pub(super) live_keys: Option<usize>,
    /// What the first pass has chosen, where the answer is sorted, and how many of those were given.
    pub(super) chosen: Option<Vec<Bytes>>,
    pub(super) given: usize,
}

/// All of an answer but its keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Measure {
    /// As [`RangeResponse::revision`].
    pub revision: Revision,
    /// As [`RangeResponse::count`].
    pub count: usize,
    /// As [`RangeResponse::more`].
    pub more: bool,
    /// How many keys [`PreparedRange::kvs`] gives.
    pub kvs: usize,
    /// The sum of what the caller says that each of them takes.
    pub bytes: usize,
}

impl PreparedRange {
    /// Passes over the range once. `size` says how much one key of the answer takes in the caller's encoding.
    ///
    /// # Errors
    /// What the engine could not read.
    pub fn measure(
        &mut self,
        mut size: impl FnMut(&KeyValue) -> usize,
    ) -> Result<Measure, EngineError> {
        let (mut kvs, mut bytes) = (0, 0);
        let mut take = |kv: KeyValue| {
            kvs += 1;
            bytes += size(&kv);
        };
        let mut allowance = Allowance::UNBOUNDED;
        let pass = self.reading().pass(&mut allowance, &mut take)?;
        let pass = pass.expect("a read without bounds was given up");
        self.chosen = pass.chosen;
        if self.chosen.is_some() {
            for kv in self.kvs()? {
                take(kv?);
            }
        }
        Ok(Measure { revision: self.now, count: pass.count, more: pass.more, kvs, bytes })
    }

    /// The keys of the answer, in order. A sorted answer must have been measured before.
    ///
    /// # Errors
    /// An error of the engine, for the whole read or for one key.
    ///
    /// # Panics
    /// If the answer is sorted and was not measured.
    pub fn kvs(
        &self,
    ) -> Result<impl Iterator<Item = Result<KeyValue, EngineError>> + '_, EngineError> {
        assert!(
            self.chosen.is_some() || !self.reading().is_sorted(),
            "a sorted answer was asked for its keys before it was measured"
        );
        self.reading().kvs(self.chosen.as_deref().map(|chosen| &chosen[self.given..]))
    }

    /// Gives the next keys of the answer, until `take` breaks off. Returns whether there are more.
    ///
    /// # Errors
    /// What the engine could not read.
    ///
    /// # Panics
    /// As [`PreparedRange::kvs`].
    pub fn read(
        &mut self,
        mut take: impl FnMut(KeyValue) -> ControlFlow<()>,
    ) -> Result<bool, EngineError> {
        let mut given = 0;
        let mut last = None;
        for kv in self.kvs()? {
            let kv = kv?;
            let key = kv.key.clone();
            given += 1;
            if take(kv).is_break() {
                last = Some(key);
                break;
            }
        }
        let Some(last) = last else { return Ok(false) };
        if let Some(chosen) = &self.chosen {
            self.given += given;
            return Ok(self.given < chosen.len());
        }
        let RangeRequest { range: KeyRange { start, end }, limit, .. } = &mut self.request;
        if *end == RangeEnd::Single || *limit == given {
            return Ok(false);
        }
        *limit = limit.saturating_sub(given);
        *start = [&last[..], &[0]].concat().into();
        Ok(true)
    }

    fn reading(&self) -> Reading<'_> {
        let PreparedRange { view, range_tombstones, request, now, live_keys, .. } = self;
        let map = Map::new(view).hidden_by(range_tombstones);
        Reading {
            map,
            request,
            now: *now,
            upto: None,
            live_keys: *live_keys,
            prefix_compaction: self.prefix_compaction,
        }
    }
}
