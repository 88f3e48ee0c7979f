//! Reads over many shards. All shards are read at one revision, so the answer is that of one store.

use std::cmp::Ordering;

use bytes::Bytes;
use quorate_kv::error::Error as StoreError;
use quorate_kv::ledger::Span;
use quorate_kv::request::{
    KeyRange, KeyValue, RangeEnd, RangeRequest, RangeResponse, Revision, SortOrder, SortTarget,
};
use quorate_kv::reserved::{self, PrefixCompaction};
use quorate_kv::store::Allowance;
use quorate_multiraft::ROOT;
use quorate_root::error::Error;

use crate::KeyMap;
use crate::messages::{KeysWanted, Kind};
use crate::tasks::Task;

/// The longest answer to a read of a range that the event loop gathers. A longer one is [read in pages](crate::long_range).
const GATHERED_BYTES_MAX: usize = 4 << 20;

/// How many single keys are asked for at one time.
pub(crate) const KEYS_AT_ONCE: usize = 64;

/// The revision of a read, and the compaction of the reserved prefix that the reader knows of. A shard refuses the read if it has
/// dropped more than that.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ReadPoint {
    pub(crate) revision: Revision,
    pub(crate) prefix_compaction: PrefixCompaction,
}

impl ReadPoint {
    /// For a read that needs every key as it was at a revision.
    pub(crate) fn exact(revision: Revision) -> Self {
        ReadPoint { revision, prefix_compaction: PrefixCompaction::NONE }
    }

    /// Asks a shard for a page.
    pub(crate) fn question(self, keys: &KeyRange, take: usize, keys_only: bool) -> Kind {
        let compacted = self.prefix_compaction.0;
        let is_affected = self.revision < compacted && reserved::meets(keys);
        let prefix_compacted = if is_affected { compacted.0 } else { 0 };
        let (span, at, take) = (Span::of(keys), self.revision.0, take as u64);
        Kind::Keys(KeysWanted { span, at, take, keys_only, prefix_compacted })
    }
}

/// A pass over a range at one revision, page by page. It goes on in the new shards if one is split meanwhile.
pub(crate) struct Scan {
    rest: Option<KeyRange>,
    at: ReadPoint,
}

impl Scan {
    pub(crate) fn new(range: &KeyRange, at: ReadPoint) -> Self {
        Scan { rest: (!range.is_empty()).then(|| range.clone()), at }
    }

    /// The keys that are yet to be passed.
    pub(crate) fn rest(&self) -> Option<&KeyRange> {
        self.rest.as_ref()
    }

    /// The first `take` keys of the next page, and how many it has; none after the last page.
    pub(crate) async fn next(
        &mut self,
        task: &Task,
        take: usize,
        keys_only: bool,
    ) -> Result<Option<(Vec<KeyValue>, usize)>, Error> {
        while let Some(rest) = self.rest.clone() {
            let first = task.directory().ranges_over(&rest).next();
            let (group, part) = first.unwrap_or((ROOT, rest.clone()));
            let Some(reply) = task.ask(group, self.at.question(&part, take, keys_only)).await?
            else {
                // Without shards, root itself was asked, and has shards now that this node can't read.
                if group == ROOT && task.directory().ranges().is_empty() {
                    return Err(Error::NoLeader);
                }
                continue;
            };
            let behind = if let RangeEnd::Before(end) = part.end { Some(end) } else { None };
            let next = reply.next.map(|next| next.key).or(behind);
            self.rest =
                next.filter(|next| rest.holds(next)).map(|start| KeyRange { start, ..rest });
            let kvs = reply.items.into_iter().map(|item| item.kv.into()).collect();
            return Ok(Some((kvs, reply.count as usize)));
        }
        Ok(None)
    }
}

/// The first key of a range at a revision, without its value.
pub(crate) async fn first(
    task: &Task,
    range: &KeyRange,
    at: Revision,
) -> Result<Option<KeyValue>, Error> {
    let mut scan = Scan::new(range, ReadPoint::exact(at));
    while let Some((mut kvs, _)) = scan.next(task, 1, true).await? {
        if !kvs.is_empty() {
            return Ok(kvs.pop());
        }
    }
    Ok(None)
}

/// Those of some keys that are there at a revision, in the same order.
pub(crate) async fn keys(
    task: &Task,
    keys: &[Bytes],
    at: ReadPoint,
) -> Result<Vec<KeyValue>, Error> {
    let mut kvs = Vec::new();
    for some in keys.chunks(KEYS_AT_ONCE) {
        let ask = |key| {
            let range = KeyRange::only(key);
            let group = task.directory().ranges_over(&range).next().map_or(ROOT, |it| it.0);
            (task.ask(group, at.question(&range, 1, false)), range)
        };
        for (reply, range) in some.iter().map(ask).collect::<Vec<_>>() {
            match reply.await? {
                Some(reply) => kvs.extend(reply.items.into_iter().map(|it| KeyValue::from(it.kv))),
                None => {
                    let page = Scan::new(&range, at).next(task, 1, false).await?;
                    kvs.extend(page.unwrap_or_default().0);
                }
            }
        }
    }
    Ok(kvs)
}

/// Executes a read at a revision, whichever it names. `room` is what the request's answers have left of
/// [`Allowance::TXN`].
pub(crate) async fn range(
    task: &Task,
    request: &RangeRequest,
    at: ReadPoint,
    room: &mut usize,
) -> Result<RangeResponse, Error> {
    let selection = select(task, request, at, Allowance::TXN.bytes - *room, *room).await?;
    let selection = selection.ok_or(StoreError::AnswerTooLarge)?;
    *room -= selection.bytes;
    Ok(selection.finish(at.revision))
}

/// Executes a read at a revision; none if its answer is too long to be gathered now.
pub(crate) async fn short_range(
    task: &Task,
    request: &RangeRequest,
    at: ReadPoint,
) -> Result<Option<RangeResponse>, Error> {
    match select(task, request, at, 0, GATHERED_BYTES_MAX).await {
        Err(Error::TooManyRequests) => Ok(None),
        selection => Ok(selection?.map(|it| it.finish(at.revision))),
    }
}

/// Passes over a read's range, for a task that holds so many bytes already. It gives up when the answer outgrows the room.
async fn select<'a>(
    task: &Task,
    request: &'a RangeRequest,
    at: ReadPoint,
    held: usize,
    room: usize,
) -> Result<Option<Selection<'a>>, Error> {
    let needs_values = !request.keys_only || matches!(request.sort, Some((SortTarget::Value, _)));
    let (mut scan, mut selection) = (Scan::new(&request.range, at), Selection::new(request));
    while let Some((kvs, count)) = scan.next(task, selection.wanted(), !needs_values).await? {
        selection.add(kvs, count);
        if selection.bytes > room {
            return Ok(None);
        }
        task.hold(held + selection.bytes)?;
        if request.skips_count && !request.count_only && selection.wanted() == 0 {
            break;
        }
    }
    Ok(Some(selection))
}

/// Chooses the answer of a read among the keys of its range, which come in order. It filters, then sorts, then cuts, as a store
/// does.
pub(crate) struct Selection<'a> {
    request: &'a RangeRequest,
    limit: usize,
    sort: Option<(SortTarget, SortOrder)>,
    kvs: Vec<KeyValue>,
    pub(crate) bytes: usize,
    count: usize,
}

impl<'a> Selection<'a> {
    pub(crate) fn new(request: &'a RangeRequest) -> Self {
        let limit = if request.limit == 0 { usize::MAX } else { request.limit };
        let sort = request.sort.filter(|sort| *sort != (SortTarget::Key, SortOrder::Ascending));
        Selection { request, limit, sort, kvs: Vec::new(), bytes: 0, count: 0 }
    }

    /// How many more keys must be seen. One beyond the limit says that there are more.
    fn wanted(&self) -> usize {
        let missing =
            self.limit.saturating_add(1) - self.kvs.len().min(self.limit.saturating_add(1));
        match self.sort {
            _ if self.request.count_only => 0,
            None if missing == 0 || !self.request.has_bounds() => missing,
            _ => usize::MAX,
        }
    }

    /// Takes the first keys of a page that has so many.
    pub(crate) fn add(&mut self, kvs: Vec<KeyValue>, count: usize) {
        let size = |kv: &KeyValue| kv.key.len() + kv.value.len() + size_of::<KeyValue>();
        self.count += count;
        let request = self.request;
        for kv in kvs.into_iter().filter(|kv| request.admits(kv.mod_revision, kv.create_revision)) {
            self.bytes += size(&kv);
            self.kvs.push(kv);
        }
        if self.kvs.len() > self.limit.saturating_mul(2).max(Allowance::SHORT.keys / 16) {
            self.cut(self.limit + 1);
            self.bytes = self.kvs.iter().map(size).sum();
        }
    }

    /// Keeps the first keys in the order of the answer. Keys that tie are in ascending order.
    fn cut(&mut self, keep: usize) {
        if let Some((target, order)) = self.sort {
            self.kvs.sort_unstable_by(|a, b| {
                let by_target = compare_by(target, a, b);
                let by_target =
                    if order == SortOrder::Ascending { by_target } else { by_target.reverse() };
                by_target.then_with(|| a.key.cmp(&b.key))
            });
        }
        self.kvs.truncate(keep);
    }

    pub(crate) fn finish(mut self, revision: Revision) -> RangeResponse {
        let more = self.kvs.len() > self.limit && !self.request.count_only;
        self.cut(if self.request.count_only { 0 } else { self.limit });
        if self.request.keys_only {
            self.kvs.iter_mut().for_each(|kv| kv.value.clear());
        }
        RangeResponse { revision, kvs: self.kvs, more, count: self.count }
    }
}

fn compare_by(target: SortTarget, a: &KeyValue, b: &KeyValue) -> Ordering {
    match target {
        SortTarget::Key => a.key.cmp(&b.key),
        SortTarget::Version => a.version.cmp(&b.version),
        SortTarget::CreateRevision => a.create_revision.cmp(&b.create_revision),
        SortTarget::ModRevision => a.mod_revision.cmp(&b.mod_revision),
        SortTarget::Value => a.value.cmp(&b.value),
    }
}
