//! A read of a range whose answer is too long to be gathered. Another thread fetches it page by page, as the client takes it.
//!
//! All pages are read at one revision. A store without shards keeps a view for that. Here the node regularly asks the shards to
//! *hold* the revision, until the reader is dropped. A replica that holds a revision removes no garbage that it needs. If a
//! compaction has passed the revision, and another replica takes over, the read ends with `Compacted`.

use std::collections::VecDeque;
use std::ops::ControlFlow;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{GroupId, SortedMap, SortedSet};
use quorate_kv::error::Error as StoreError;
use quorate_kv::request::{
    KeyRange, KeyValue, RangeRequest, RangeResponse, Response, Revision, SortOrder, SortTarget,
};
use quorate_kv::store::{Allowance, Measure, Page, PageRequest};
use quorate_multiraft::Context;
use quorate_root::Root;
use quorate_root::error::Error;
use quorate_root::levels::RESERVATIONS;
use quorate_root::long_read::{LongRead, Reader};

use crate::background::Job;
use crate::client::{ReadKeys, ReadPage};
use crate::messages::Kind;
use crate::read::{KEYS_AT_ONCE, ReadPoint, Selection};
use crate::remote::{self, Fetch};
use crate::{KeyMap, Ranges};

/// How often a hold is renewed, and how long it lasts without that.
const RENEW_EVERY: Duration = Duration::from_secs(1);
const HELD_FOR: Duration = Duration::from_secs(10);

/// A read that the user may make, and that has its revision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LongRange {
    request: RangeRequest,
    at: ReadPoint,
    /// Root's revision and term, for the answer's header.
    now: Revision,
    term: u64,
    /// The revision is held as long as this has a clone.
    mark: Arc<()>,
}

/// The revisions that are held.
#[derive(Default)]
pub(crate) struct Holds {
    /// By the long reads of this node.
    wanted: Vec<(Revision, KeyRange, Weak<()>)>,
    /// By the replicas here, each until some time.
    granted: SortedMap<(GroupId, Revision), (Arc<()>, Duration)>,
}

/// Executes a [`LongRange`].
struct Paged {
    read: LongRange,
    fetch: Fetch,
    /// The keys that are yet to be fetched.
    rest: Rest,
    ready: VecDeque<KeyValue>,
    /// How many more keys the answer has.
    left: usize,
}

#[derive(Clone)]
enum Rest {
    Range(Option<KeyRange>),
    /// The keys of a sorted answer, and how many of them were fetched.
    Chosen(Arc<[Bytes]>, usize),
}

impl LongRange {
    pub(crate) fn new(request: RangeRequest, at: ReadPoint, now: Revision) -> Self {
        LongRange { request, at, now, term: 0, mark: Arc::default() }
    }

    /// The read, for a caller that sends the answer in pieces.
    pub fn read_by(self, fetch: Fetch) -> LongRead {
        LongRead::by(self.term, move || {
            let (rest, ready) = (Rest::Range(None), VecDeque::new());
            Box::new(Paged { read: self.clone(), fetch: fetch.clone(), rest, ready, left: 0 })
        })
    }
}

impl Ranges {
    /// Counts a long read as answered, and has its revision held.
    pub(crate) fn begin_long_read(&mut self, read: &mut LongRange, root: &mut Root) {
        let counted = RangeResponse { revision: read.now, kvs: Vec::new(), more: false, count: 0 };
        root.pass_on(Ok(Response::Range(counted)));
        read.term = root.raft().term().0;
        if root.store().level() >= RESERVATIONS {
            let wanted = (read.at.revision, read.request.range.clone(), Arc::downgrade(&read.mark));
            self.holds.wanted.push(wanted);
            self.ask_for_holds(self.holds.wanted.len() - 1, root);
        }
    }

    /// At a tick of the node that coordinates.
    pub(crate) fn renew_holds(&mut self, root: &Root) {
        self.holds.wanted.retain(|(.., mark)| mark.strong_count() > 0);
        if self.is_due(RENEW_EVERY) {
            self.ask_for_holds(0, root);
        }
    }

    /// Asks the shards for the wanted holds from a place on.
    fn ask_for_holds(&mut self, first: usize, root: &Root) {
        let directory = self.surroundings.directory.borrow().clone();
        let mut holds = SortedSet::new();
        for (at, range, _) in &self.holds.wanted[first..] {
            holds.extend(directory.ranges_over(range).map(|(group, _)| (group, *at)));
        }
        for (group, at) in holds {
            self.start_job(root, Job::Hold(group, at), async move |task| {
                task.ask(group, Kind::Hold(at.0)).await.map(drop)
            });
        }
    }

    /// Has the replica here hold a revision, unless it has dropped it.
    pub(crate) fn hold(&mut self, group: GroupId, at: Revision) {
        if let Some(mark) = self.shards.get_mut(group).and_then(|it| it.state.store.hold(at)) {
            self.holds.granted.insert((group, at), (mark, self.now() + HELD_FOR));
        }
    }

    /// At a tick of the node that has the replicas.
    pub(crate) fn release_holds(&mut self, cx: &mut Context<'_>) {
        let now = self.now();
        for ((group, _), _) in self.holds.granted.extract_if(.., |_, (_, until)| *until <= now) {
            self.garbage.insert(group);
            cx.arm_collect();
        }
    }
}

impl Paged {
    /// The first page of what is left of a range; none after the last.
    fn page(
        &self,
        rest: &mut Option<KeyRange>,
        take: usize,
        keys_only: bool,
    ) -> Result<Option<Page>, Error> {
        let Some(range) = rest.take() else { return Ok(None) };
        let ReadPoint { revision: at, prefix_compaction } = self.read.at;
        let request = PageRequest { range: range.clone(), at, prefix_compaction, take, keys_only };
        let page = remote::call(&self.fetch, ReadPage(request))?;
        *rest = page.next.clone().map(|start| KeyRange { start, ..range });
        Ok(Some(page))
    }

    /// The next keys of the answer, perhaps with some beyond its limit; none after the last.
    fn next(&self, rest: &mut Rest, left: usize) -> Result<Option<Vec<KeyValue>>, Error> {
        let request = &self.read.request;
        let mut kvs = match rest {
            Rest::Range(range) => {
                let take = if request.has_bounds() { usize::MAX } else { left };
                let Some(page) = self.page(range, take, request.keys_only)? else {
                    return Ok(None);
                };
                page.kvs
            }
            Rest::Chosen(keys, fetched) => {
                let Some(keys) = keys[*fetched..].chunks(KEYS_AT_ONCE).next() else {
                    return Ok(None);
                };
                *fetched += keys.len();
                let ReadPoint { revision: at, prefix_compaction } = self.read.at;
                let wanted = ReadKeys { keys: keys.to_vec(), at, prefix_compaction };
                remote::call(&self.fetch, wanted)?.kvs
            }
        };
        kvs.retain(|kv| request.admits(kv.mod_revision, kv.create_revision));
        Ok(Some(kvs))
    }

    /// Counts an answer in the order of the keys.
    fn count_in_order(&mut self) -> Result<Measure, Error> {
        let request = &self.read.request;
        let limit = if request.limit == 0 { usize::MAX } else { request.limit };
        let (mut rest, mut count, mut admitted) = (Some(request.range.clone()), 0, 0);
        while !(request.skips_count && admitted > limit)
            && let take = if request.has_bounds() && admitted <= limit { usize::MAX } else { 0 }
            && let Some(page) = self.page(&mut rest, take, true)?
        {
            let admits = |kv: &&KeyValue| request.admits(kv.mod_revision, kv.create_revision);
            count += page.count;
            admitted += if take == 0 { page.count } else { page.kvs.iter().filter(admits).count() };
        }
        (self.rest, self.left) = (Rest::Range(Some(request.range.clone())), admitted.min(limit));
        Ok(Measure {
            revision: self.read.now,
            count,
            more: admitted > limit,
            kvs: self.left,
            bytes: 0,
        })
    }

    /// Chooses the keys of a sorted answer. Their values are fetched later.
    fn choose(&mut self, target: SortTarget) -> Result<Measure, Error> {
        let request = &self.read.request;
        let (mut rest, mut selection) = (Some(request.range.clone()), Selection::new(request));
        while let Some(page) = self.page(&mut rest, usize::MAX, target != SortTarget::Value)? {
            selection.add(page.kvs, page.count);
            if selection.bytes > Allowance::TXN.bytes {
                return Err(StoreError::AnswerTooLarge.into());
            }
        }
        let RangeResponse { revision, kvs, more, count } = selection.finish(self.read.now);
        self.left = kvs.len();
        if request.keys_only {
            self.ready = kvs.into();
        } else {
            // A key must not keep the page that it came in.
            let keys = kvs.iter().map(|kv| Bytes::copy_from_slice(&kv.key));
            self.rest = Rest::Chosen(keys.collect(), 0);
        }
        Ok(Measure { revision, count, more, kvs: self.left, bytes: 0 })
    }
}

impl Reader for Paged {
    fn count(&mut self) -> Result<Measure, Error> {
        match self.read.request.sort {
            None | Some((SortTarget::Key, SortOrder::Ascending)) => self.count_in_order(),
            Some((target, _)) => self.choose(target),
        }
    }

    fn measure(&mut self, size: &mut dyn FnMut(&KeyValue) -> usize) -> Result<Measure, Error> {
        let mut measure = self.count()?;
        measure.bytes = self.ready.iter().map(&mut *size).sum();
        let (mut rest, mut left) = (self.rest.clone(), self.left - self.ready.len());
        while left > 0
            && let Some(kvs) = self.next(&mut rest, left)?
        {
            measure.bytes += kvs.iter().take(left).map(&mut *size).sum::<usize>();
            left = left.saturating_sub(kvs.len());
        }
        Ok(measure)
    }

    fn read(&mut self, take: &mut dyn FnMut(KeyValue) -> ControlFlow<()>) -> Result<bool, Error> {
        while self.left > 0 {
            let Some(kv) = self.ready.pop_front() else {
                let mut rest = self.rest.clone();
                // Only the recovery of a lost shard takes keys away from a revision, and it compacts that revision.
                self.ready = self.next(&mut rest, self.left)?.ok_or(StoreError::Compacted)?.into();
                self.rest = rest;
                continue;
            };
            self.left -= 1;
            if take(kv).is_break() {
                break;
            }
        }
        Ok(self.left > 0)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

    use quorate_kv::request::{Command, LeaseId, PutRequest, Query};
    use quorate_kv::store::Store;

    use super::*;

    const VALUE_BYTES: usize = 100;
    const KEYS: usize = 300;
    const PAGE: Allowance = Allowance { keys: 7, bytes: usize::MAX };

    thread_local! {
        static STORE: Store = filled();
    }

    fn filled() -> Store {
        let mut store = Store::in_memory();
        for number in 0..KEYS {
            let key = Bytes::from(format!("{:03}", number * 7 % KEYS));
            let value = vec![(number * 11) as u8; VALUE_BYTES].into();
            let (prev_kv, ignore_value, ignore_lease) = (false, false, false);
            let put =
                PutRequest { key, value, lease: LeaseId(0), prev_kv, ignore_value, ignore_lease };
            store.apply(&Command::Put(put)).expect("it is valid");
        }
        store
    }

    /// Answers as a node does, and counts the bytes of the values that it gives.
    fn fetch(fetched: Arc<AtomicUsize>) -> Fetch {
        Arc::new(move |request| {
            STORE.with(|store| {
                let page = match (request.call(), request.call()) {
                    (Some(ReadPage(request)), _) => store.page(request, PAGE)?,
                    (_, Some(&ReadKeys { ref keys, at, prefix_compaction })) => {
                        let only = |key| PageRequest {
                            range: KeyRange::only(key),
                            at,
                            prefix_compaction,
                            take: 1,
                            keys_only: false,
                        };
                        let kvs = keys.iter().flat_map(|key| store.page(&only(key), PAGE));
                        Page { kvs: kvs.flat_map(|page| page.kvs).collect(), ..Page::default() }
                    }
                    other => unreachable!("a reader asked for {other:?}"),
                };
                fetched.fetch_add(page.kvs.iter().map(|kv| kv.value.len()).sum(), Relaxed);
                Ok(<ReadPage as quorate_duties::Call>::answer(Ok(page)))
            })
        })
    }

    #[test]
    fn a_long_read_gives_what_one_store_does_and_fetches_values_only_as_they_are_taken()
    -> Result<(), Error> {
        let (store, fetched) = (filled(), Arc::new(AtomicUsize::new(0)));
        let (now, fetch) = (store.revision(), fetch(fetched.clone()));
        let sorts = [SortTarget::Key, SortTarget::ModRevision, SortTarget::Value];
        let sorts = sorts.map(|target| Some((target, SortOrder::Descending)));
        for (sort, bits) in
            sorts.into_iter().chain([None]).flat_map(|it| (0..16).map(move |n| (it, n)))
        {
            let at = if bits & 1 == 0 { now } else { Revision(250) };
            let request = RangeRequest {
                sort,
                revision: Some(at),
                limit: if bits & 2 == 0 { 0 } else { 150 },
                min_mod_revision: Revision(if bits & 4 == 0 { 0 } else { 40 }),
                keys_only: bits & 8 != 0,
                ..RangeRequest::of(KeyRange::all())
            };
            let Response::Range(expected) = store.query(&Query::Range(request.clone()))? else {
                panic!("a read has a range for its answer");
            };
            let read =
                LongRange::new(request.clone(), ReadPoint::exact(at), now).read_by(fetch.clone());
            let bytes = expected.kvs.iter().map(|kv| kv.value.len()).sum();
            let RangeResponse { revision, count, more, .. } = expected;
            let measure = Measure { revision, count, more, kvs: expected.kvs.len(), bytes };
            assert_eq!(read.reader().measure(&mut |kv| kv.value.len())?, measure, "{request:?}");

            let (mut reader, mut given) = (read.reader(), Vec::new());
            fetched.store(0, Relaxed);
            reader.count()?;
            assert!(fetched.swap(0, Relaxed) == 0 || sort == sorts[2], "{request:?}");
            while reader.read(&mut |kv| {
                given.push(kv);
                ControlFlow::Break(())
            })? {
                let allowed = (given.len() + KEYS_AT_ONCE) * VALUE_BYTES;
                assert!(fetched.load(Relaxed) <= allowed, "{request:?}");
            }
            assert_eq!(given, expected.kvs, "{request:?}");
        }
        Ok(())
    }
}
