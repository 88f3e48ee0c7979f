//! Leases over many shards. A lease is in root, and its keys are where they are. `endings.rs` deletes them at one revision.

use bytes::Bytes;
use quorate_core::GroupId;
use quorate_kv::auth::{Access, Principal};
use quorate_kv::error::Error as StoreError;
use quorate_kv::ledger::Span;
use quorate_kv::request::{KeyRange, LeaseId, LeaseStatus, Operation, Query, TxnRequest};
use quorate_kv::store::{Binding, Store};
use quorate_root::error::Error;

use crate::KeyMap;
use crate::messages::{BindingsWanted, Cursor, Kind};
use crate::tasks::{Task, View};

/// The leases that the puts of a transaction name, in either block.
pub(crate) fn named_in(txn: &TxnRequest) -> Vec<LeaseId> {
    let named = txn.success.iter().chain(&txn.failure).flat_map(|operation| match operation {
        Operation::Put(put) if put.lease != LeaseId(0) => vec![put.lease],
        Operation::Txn(txn) => named_in(txn),
        _ => Vec::new(),
    });
    let mut named: Vec<LeaseId> = named.collect();
    named.sort_unstable();
    named.dedup();
    named
}

/// The shards that may have keys of a lease, or of any lease, in the order of their keys. Each has the spans where those may be.
pub(crate) fn shards_of(view: &View, lease: Option<LeaseId>) -> Vec<(GroupId, Vec<Span>)> {
    let all = [Span::of(&KeyRange::all())];
    let footprint = lease.and_then(|lease| view.footprints.get(&lease));
    let mut shards: Vec<(GroupId, Vec<Span>)> = Vec::new();
    for span in footprint.map_or(&all[..], |it| it.spans()) {
        for (group, part) in view.directory.ranges_over(&span.range()) {
            match shards.last_mut() {
                Some((last, parts)) if *last == group => parts.push(Span::of(&part)),
                _ => shards.push((group, vec![Span::of(&part)])),
            }
        }
    }
    shards
}

/// Which of the bound keys to read.
#[derive(Clone, Copy)]
enum Walk<'a> {
    All,
    /// Enough to find one that a user lacks a permission for. Of those that are permitted without a gap, one is read.
    Judged(Option<&'a Principal>, Access),
}

/// Keys that are bound to a lease, in order; or to any lease. Each shard is read as it is, which is not before the view.
async fn bindings(
    task: &Task,
    view: &View,
    lease: Option<LeaseId>,
    walk: Walk<'_>,
) -> Result<Vec<Binding>, Error> {
    let take = if matches!(walk, Walk::Judged(..)) { 1 } else { u32::MAX };
    let is_one_lease = lease.is_some();
    let ask =
        |group, from| task.ask(group, Kind::Bindings(BindingsWanted { from, is_one_lease, take }));
    let first = Cursor { lease: lease.unwrap_or_default().0, ..Cursor::default() };
    let groups = shards_of(view, lease).into_iter().map(|(group, _)| group);
    let asked: Vec<_> = groups.map(|group| (group, ask(group, first.clone()))).collect();
    let mut bindings = Vec::new();
    for (group, mut page) in asked {
        loop {
            let reply = page.await?.ok_or(StoreError::Conflict)?;
            let last = reply.items.last().map(|it| it.kv.key.clone());
            bindings.extend(reply.items.into_iter().map(|it| (LeaseId(it.kv.lease), it.kv.key)));
            let Some(next) = reply.next else { break };
            let next = match (walk, last) {
                (Walk::Judged(user, access), Some(last)) => {
                    match view.auth.first_denied(user, access, &last) {
                        Some(denied) if denied == last => return Ok(bindings),
                        Some(key) => Cursor { key, ..next },
                        // Leases are in the order of their ids as unsigned numbers.
                        None if is_one_lease || next.lease == -1 => break,
                        None => Cursor { lease: next.lease.wrapping_add(1), ..Cursor::default() },
                    }
                }
                _ => next,
            };
            page = ask(group, next);
        }
    }
    Ok(bindings)
}

/// A store that evaluates a user's requests, which need this access to all keys of these leases, or of all leases. There is none
/// if authentication is not enabled.
pub(crate) async fn judge(
    task: &Task,
    view: &View,
    user: Option<&Principal>,
    leases: Option<&[LeaseId]>,
    access: Access,
) -> Result<Option<Store>, Error> {
    let mut bound = Vec::new();
    if view.auth.restricts(user)
        && view.auth.first_denied(user, access, &Bytes::from_static(&[0])).is_some()
    {
        let leases = leases.map_or(vec![None], |leases| leases.iter().copied().map(Some).collect());
        for lease in leases {
            bound.extend(bindings(task, view, lease, Walk::Judged(user, access)).await?);
        }
    }
    Ok(view.auth.is_enabled().then(|| Store::for_permissions(view.auth.clone(), &bound)))
}

/// How a lease is doing, as a view has it. The permission is checked for the very keys that are given.
pub(crate) async fn status(
    task: &Task,
    view: &View,
    user: Option<&Principal>,
    (id, keys): (LeaseId, bool),
) -> Result<LeaseStatus, Error> {
    let status = view.leases.get(&id).expect("a view has the leases that it was asked for");
    let is_restricted = view.auth.restricts(user);
    let bound = match (status.left_seconds, keys) {
        (Some(_), true) => bindings(task, view, Some(id), Walk::All).await?,
        _ => Vec::new(),
    };
    if view.auth.is_enabled() {
        let judged = if is_restricted { &bound[..] } else { &[] };
        Store::for_permissions(view.auth.clone(), judged)
            .authorize_query(user, &Query::LeaseStatus { id, keys })?;
    }
    let keys = bound.into_iter().map(|(_, key)| key).collect();
    Ok(LeaseStatus { keys, ..status.clone() })
}
