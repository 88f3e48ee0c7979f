//! Reads of a shard in pages. Each is short enough for an event loop, and says where the next one begins.

use std::sync::Arc;

use bytes::Bytes;
use quorate_engine::EngineError;

use super::Store;
use super::layout::{Place, history_bounds, key_of_history, split_history};
use super::read::Allowance;
use super::version::Version;
use super::visible::Passed;
use crate::error::Error;
use crate::request::{KeyRange, KeyValue, LeaseId, RangeEnd, Revision, after};
use crate::reserved::{self, PrefixCompaction};

/// Which keys to read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PageRequest {
    /// The keys.
    pub range: KeyRange,
    /// The revision. One above the store's stands for the store's.
    pub at: Revision,
    /// The compaction of the reserved prefix that the reader knows of. The page lacks exactly the versions that it drops.
    pub prefix_compaction: PrefixCompaction,
    /// How many keys to return. The others are counted.
    pub take: usize,
    /// Leave the values out.
    pub keys_only: bool,
}

/// The beginning of a range.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Page {
    /// Its first keys, in order.
    pub kvs: Vec<KeyValue>,
    /// How many it has.
    pub count: usize,
    /// Where the rest of the range begins, if there is any.
    pub next: Option<Bytes>,
}

/// A key, and the lease that it is bound to.
pub type Binding = (LeaseId, Bytes);

impl Store {
    /// Reads as much of a range as is allowed, and at least one key.
    ///
    /// # Errors
    /// `Compacted`, and `Storage` if the engine could not be read.
    pub fn page(&self, request: &PageRequest, allowance: Allowance) -> Result<Page, Error> {
        if !self.is_readable(request.at) || !self.has_reserved_keys_for(request) {
            return Err(Error::Compacted);
        }
        if let Some(page) = self.try_page(request, allowance)? {
            return Ok(page);
        }
        // It begins with many keys that are not there at this revision. A pass does not name those.
        let Some(end) = self.end_of_page(&request.range, allowance.keys)? else {
            let allowance = Allowance { keys: usize::MAX, ..allowance };
            return Ok(self.try_page(request, allowance)?.unwrap_or_default());
        };
        let range = KeyRange { end: RangeEnd::Before(end.clone()), ..request.range.clone() };
        let shorter = PageRequest { range, ..request.clone() };
        let page = self.try_page(&shorter, Allowance { keys: usize::MAX, ..allowance })?;
        let page = page.unwrap_or_default();
        Ok(Page { next: page.next.or(Some(end)), ..page })
    }

    /// Keeps pages at a revision readable until the mark is dropped, whatever is compacted. There is no mark if it is too late.
    pub fn hold(&mut self, at: Revision) -> Option<Arc<()>> {
        self.is_readable(at).then(|| self.followers.add(at))
    }

    fn is_readable(&self, at: Revision) -> bool {
        // A snapshot may have replaced the state that was held.
        at >= self.meta.compacted || (at >= self.meta.collecting && self.followers.keep(at))
    }

    fn has_reserved_keys_for(&self, request: &PageRequest) -> bool {
        let (at, prefix) = (request.at.max(request.prefix_compaction.0), self.meta.prefix);
        at >= prefix.compacted.0
            || (at >= prefix.collecting && self.followers.keep(at))
            || !reserved::meets(&request.range)
    }

    /// A page; none if the allowance is spent before a key was found.
    fn try_page(
        &self,
        request: &PageRequest,
        mut allowance: Allowance,
    ) -> Result<Option<Page>, EngineError> {
        let PageRequest { range, at, prefix_compaction, take, keys_only } = request;
        let map = self.map();
        if range.end == RangeEnd::Single {
            let kept_at = prefix_compaction.of_key(&range.start, *at);
            // A read of the present does not search the history for a missing key.
            let found = match kept_at < self.meta.revision {
                true => map.live_at(&range.start, Place::last(kept_at))?,
                false => map.live(&range.start)?,
            };
            let found = found.filter(|version| version.place.revision <= *at);
            let count = usize::from(found.is_some());
            let kvs = found.map(|version| version.into_key_value(range.start.clone(), *keys_only));
            return Ok(Some(Page {
                kvs: kvs.into_iter().take(*take).collect(),
                count,
                next: None,
            }));
        }
        let pass: Box<dyn Iterator<Item = Passed>> = match *at < self.meta.revision {
            true => Box::new(map.pass_at(range, Place::last(*at))?),
            false => Box::new(map.pass_now(range)),
        };
        let (mut page, mut last) = (Page::default(), None);
        for passed in pass {
            let mut bytes = 0;
            if let Some((key, record)) = map.kept_key(*prefix_compaction, *at, passed)? {
                page.count += 1;
                if page.kvs.len() < *take {
                    let kv = Version::decode(record)?.into_key_value(key.clone(), *keys_only);
                    bytes = kv.key.len() + kv.value.len();
                    page.kvs.push(kv);
                }
                last = Some(key);
            }
            if !allowance.spend(1, bytes) {
                return Ok(last.map(|last| Page { next: Some(after(&last)), ..page }));
            }
        }
        Ok(Some(page))
    }

    /// A key before which a range has no more than so many newest versions, and about as many older ones; none if it has fewer.
    fn end_of_page(&self, range: &KeyRange, records: usize) -> Result<Option<Bytes>, EngineError> {
        let newest = self.map().newest_in(range).nth(records).transpose()?.map(|(key, _)| key);
        let older = history_bounds(range).and_then(|bounds| self.map().scan(bounds).nth(records));
        let older = match older.transpose()? {
            Some((raw, _)) => Some(key_of_history(split_history(&raw)?.0)),
            None => None,
        };
        Ok(newest.into_iter().chain(older).min().map(|last| after(&last)))
    }

    /// Some keys that are bound to leases now, from one on, in the order of leases and keys; and where to go on. With
    /// `is_one_lease`, only those of the first lease.
    ///
    /// # Errors
    /// What the engine could not read.
    pub fn bindings(
        &self,
        mut from: Binding,
        is_one_lease: bool,
        mut allowance: Allowance,
    ) -> Result<(Vec<Binding>, Option<Binding>), EngineError> {
        let (map, wanted, mut found) = (self.map(), from.0, Vec::new());
        while let Some((lease, first)) = map.next_binding(from.0, &from.1)? {
            if is_one_lease && lease != wanted {
                break;
            }
            for key in map.bindings(lease, &first) {
                let key = key?;
                if !map.is_hiding() || map.newest(&key)?.is_some() {
                    found.push((lease, key.clone()));
                }
                if !allowance.spend(1, key.len()) {
                    return Ok((found, Some((lease, after(&key)))));
                }
            }
            let Some(next) = lease.next() else { break };
            from = (next, Bytes::new());
        }
        Ok((found, None))
    }
}
