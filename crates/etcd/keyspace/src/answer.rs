//! The answers of a transaction's operations. They are read after the commit, from the revisions before and after it.
//!
//! So what a transaction only reads can't conflict with other writes, and any replica can give the answer. An operation sees the
//! writes before it in the same transaction. If some of its keys are written before it and some after it, neither revision
//! shows that state, and the earlier writes are executed again in memory.
//!
//! Reads that name a revision come before the commit: shards keep only recent revisions after a compaction.

use bytes::Bytes;
use quorate_core::SortedMap;
use quorate_kv::ledger::Span;
use quorate_kv::request::{
    DeleteRangeResponse, KeyRange, KeyValue, Operation, PutResponse, RangeRequest, RangeResponse,
    Response, Revision, TxnResponse,
};
use quorate_kv::store::Allowance;
use quorate_root::error::Error;

use crate::read::{self, ReadPoint, Selection};
use crate::tasks::Task;
use crate::write::{Plan, write_of};

/// A transaction that went from one revision to the next, or stayed at it.
struct Outcome<'a> {
    operations: Vec<&'a Operation>,
    base: Revision,
    made: Option<Revision>,
    /// How many more bytes its answers may take.
    room: usize,
}

/// The answers of a transaction's reads that name a revision, by their places.
pub(crate) struct Past {
    ranges: SortedMap<usize, RangeResponse>,
    /// How many bytes the other answers may take.
    room: usize,
}

pub(crate) async fn read_past(task: &Task, plan: &Plan<'_>) -> Result<Past, Error> {
    let mut past = Past { ranges: SortedMap::new(), room: Allowance::TXN.bytes };
    for (place, operation) in plan.operations().into_iter().enumerate() {
        if let Operation::Range(request) = operation
            && let Some(revision) = request.revision.filter(|at| at.0 > 0)
        {
            let at = ReadPoint { revision, prefix_compaction: plan.prefix_compaction };
            past.ranges.insert(place, read::range(task, request, at, &mut past.room).await?);
        }
    }
    Ok(past)
}

/// The answer of a transaction that changes nothing at a revision.
pub(crate) async fn at(
    task: &Task,
    plan: &Plan<'_>,
    revision: Revision,
) -> Result<TxnResponse, Error> {
    of(task, plan, read_past(task, plan).await?, revision, None).await
}

/// The answer of a transaction that followed the revision `base`, and has made a revision unless it changed nothing.
pub(crate) async fn of(
    task: &Task,
    plan: &Plan<'_>,
    mut past: Past,
    base: Revision,
    made: Option<Revision>,
) -> Result<TxnResponse, Error> {
    let operations = plan.operations();
    let mut outcome = Outcome { operations: operations.clone(), base, made, room: past.room };
    let (mut now, end, mut answers) = (base, made.unwrap_or(base), Vec::new());
    for (place, operation) in operations.into_iter().enumerate() {
        answers.push(match operation {
            Operation::Put(put) => {
                let before = RangeRequest::of(KeyRange::only(&put.key));
                let prev_kv = match put.prev_kv {
                    true => outcome.before(task, place, &before).await?.kvs.pop(),
                    false => None,
                };
                now = end;
                Response::Put(PutResponse { revision: now, prev_kv })
            }
            Operation::DeleteRange(_) if made.is_none() => {
                Response::DeleteRange(DeleteRangeResponse {
                    revision: now,
                    deleted: 0,
                    prev_kvs: Vec::new(),
                })
            }
            Operation::DeleteRange(delete) => {
                let all = RangeRequest::of(delete.range.clone());
                let doomed = RangeRequest { count_only: !delete.prev_kv, ..all };
                let RangeResponse { kvs: prev_kvs, count: deleted, .. } =
                    outcome.before(task, place, &doomed).await?;
                now = if deleted > 0 { end } else { now };
                Response::DeleteRange(DeleteRangeResponse { revision: now, deleted, prev_kvs })
            }
            Operation::Range(request) => {
                let range = match past.ranges.remove(&place) {
                    Some(range) => range,
                    None => outcome.before(task, place, request).await?,
                };
                Response::Range(RangeResponse { revision: now, ..range })
            }
            Operation::Txn(_) => unreachable!("a plan lists the operations of nested transactions"),
        });
    }
    Ok(plan.response(end, &mut answers.into_iter()))
}

impl Outcome<'_> {
    /// What a read finds just before the operation at a place.
    async fn before(
        &mut self,
        task: &Task,
        place: usize,
        request: &RangeRequest,
    ) -> Result<RangeResponse, Error> {
        let span = Span::of(&request.range);
        let writes_to = |operations: &[&Operation]| {
            operations.iter().filter_map(|it| write_of(it)).any(|write| write.span.meets(&span))
        };
        let base = ReadPoint::exact(self.base);
        let (earlier, later) = self.operations.split_at(place);
        let Some(made) = self.made.filter(|_| writes_to(earlier)) else {
            return read::range(task, request, base, &mut self.room).await;
        };
        if !writes_to(later) {
            return read::range(task, request, ReadPoint::exact(made), &mut self.room).await;
        }
        let all = RangeRequest::of(request.range.clone());
        let all = read::range(task, &all, base, &mut self.room).await?.kvs;
        let kvs = replay(all, earlier, &request.range, made);
        let mut selection = Selection::new(request);
        let count = kvs.len();
        selection.add(kvs, count);
        Ok(selection.finish(made))
    }
}

/// The keys of a range after some operations that make a revision.
fn replay(
    kvs: Vec<KeyValue>,
    operations: &[&Operation],
    range: &KeyRange,
    made: Revision,
) -> Vec<KeyValue> {
    let base: SortedMap<Bytes, KeyValue> =
        kvs.into_iter().map(|kv| (kv.key.clone(), kv)).collect::<SortedMap<_, _>>();
    let mut now = base.clone();
    for operation in operations {
        match operation {
            Operation::DeleteRange(delete) => now.retain(|key, _| !delete.range.holds(key)),
            Operation::Put(put) if range.holds(&put.key) => {
                // What a put keeps is what was there before the transaction.
                let (kept, before) = (base.get(&put.key), now.get(&put.key));
                let kv = KeyValue {
                    key: put.key.clone(),
                    create_revision: before.map_or(made, |kv| kv.create_revision),
                    mod_revision: made,
                    version: before.map_or(0, |kv| kv.version) + 1,
                    value: kept
                        .filter(|_| put.ignore_value)
                        .map_or(&put.value, |kv| &kv.value)
                        .clone(),
                    lease: kept.filter(|_| put.ignore_lease).map_or(put.lease, |kv| kv.lease),
                };
                now.insert(put.key.clone(), kv);
            }
            _ => {}
        }
    }
    now.into_values().collect()
}
