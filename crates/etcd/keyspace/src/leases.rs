//! Leases over many shards. A lease is in root, and its keys are where they are. They are deleted at one revision.

use bytes::Bytes;
use quorate_kv::auth::{Access, Principal};
use quorate_kv::error::Error as StoreError;
use quorate_kv::ledger::{LeaseEnd, Needs, Span, Write};
use quorate_kv::request::{
    Command, KeyRange, LeaseId, LeaseRevokeResponse, LeaseStatus, Operation, Query, RangeEnd,
    Response, TxnRequest, after,
};
use quorate_kv::store::{Binding, Store};
use quorate_root::error::Error;

use crate::KeyMap;
use crate::messages::{BindingsWanted, Cursor, Kind};
use crate::tasks::{Task, View};
use crate::write::{authorize, commit_at_root, new_commit};

/// After so many conflicts the end of a lease names all keys. Then a holder that keeps binding new ones does not hold it up.
const NARROW_ATTEMPTS: u32 = 2;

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

/// Which of the bound keys to read.
#[derive(Clone, Copy)]
pub(crate) enum Walk<'a> {
    All,
    /// The first page of each shard.
    Beginning,
    /// Enough to find one that a user lacks a permission for. Of those that are permitted without a gap, one is read.
    Judged(Option<&'a Principal>, Access),
}

/// Keys that are bound to a lease, in order; or to any lease. Also returns whether these are all. Each shard is read as it is,
/// which is not before the view.
pub(crate) async fn bindings(
    task: &Task,
    view: &View,
    lease: Option<LeaseId>,
    walk: Walk<'_>,
) -> Result<(Vec<Binding>, bool), Error> {
    let take = if matches!(walk, Walk::Judged(..)) { 1 } else { u32::MAX };
    let is_one_lease = lease.is_some();
    let ask =
        |group, from| task.ask(group, Kind::Bindings(BindingsWanted { from, is_one_lease, take }));
    let first = Cursor { lease: lease.unwrap_or_default().0, ..Cursor::default() };
    let groups = view.directory.ranges().iter().map(|shard| shard.group());
    let asked: Vec<_> = groups.map(|group| (group, ask(group, first.clone()))).collect();
    let (mut bindings, mut are_all) = (Vec::new(), true);
    for (group, mut page) in asked {
        loop {
            let reply = page.await?.ok_or(StoreError::Conflict)?;
            let last = reply.items.last().map(|it| it.kv.key.clone());
            bindings.extend(reply.items.into_iter().map(|it| (LeaseId(it.kv.lease), it.kv.key)));
            let Some(next) = reply.next else { break };
            are_all &= matches!(walk, Walk::All);
            let next = match (walk, last) {
                (Walk::Beginning, _) => break,
                (Walk::Judged(user, access), Some(last)) => {
                    match view.auth.first_denied(user, access, &last) {
                        Some(denied) if denied == last => return Ok((bindings, false)),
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
    Ok((bindings, are_all))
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
            bound.extend(bindings(task, view, lease, Walk::Judged(user, access)).await?.0);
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
        (Some(_), true) => bindings(task, view, Some(id), Walk::All).await?.0,
        (Some(_), false) if is_restricted => {
            bindings(task, view, Some(id), Walk::Beginning).await?.0
        }
        _ => Vec::new(),
    };
    if view.auth.is_enabled() {
        let judged = if is_restricted { &bound[..] } else { &[] };
        Store::for_permissions(view.auth.clone(), judged)
            .authorize_query(user, &Query::LeaseStatus { id, keys })?;
    }
    let keys = bound.into_iter().filter(|_| keys).map(|(_, key)| key).collect();
    Ok(LeaseStatus { keys, ..status.clone() })
}

/// Who ends a lease.
#[derive(Clone, Copy)]
pub(crate) enum Ender<'a> {
    /// A client revokes it.
    User(Option<&'a Principal>),
    /// Its time is over.
    Clock,
}

/// Ends a lease. Nothing is staged: each shard knows its bound keys when it applies the commit.
pub(crate) async fn end(task: &Task, ender: Ender<'_>, id: LeaseId) -> Result<Response, Error> {
    let (user, is_expiry) = match ender {
        Ender::User(user) => (user, false),
        Ender::Clock => (None, true),
    };
    task.attempts(async |before| {
        let view = task.view(true, Some(vec![id])).await?;
        let mut commit = match is_expiry {
            true => new_commit(&view, before, || Ok(Needs::default()))?,
            false => authorize(task, &view, user, &Command::LeaseRevoke(id), &[id], before).await?,
        };
        // One that was renewed just in time has more than nothing left.
        let left = view.leases.get(&id).and_then(|lease| lease.left_seconds);
        if left.is_none_or(|left| is_expiry && left > 0) {
            return Err(StoreError::LeaseNotFound.into());
        }
        let (bound, are_all) = bindings(task, &view, Some(id), Walk::Beginning).await?;
        let witness = bound.first().map(|(_, key)| key.clone());
        if let (Some((_, first)), Some((_, last))) = (bound.first(), bound.last()) {
            let range = match before {
                NARROW_ATTEMPTS.. => KeyRange::all(),
                _ if !are_all => KeyRange { start: first.clone(), end: RangeEnd::Unbounded },
                _ if first == last => KeyRange::only(first),
                _ => KeyRange { start: first.clone(), end: RangeEnd::Before(after(last)) },
            };
            commit.shards = view.directory.ranges_over(&range).map(|(group, _)| group.0).collect();
            commit.writes = vec![Write { span: Span::of(&range), is_deletion: true, lease: None }];
        }
        commit.ending = Some(LeaseEnd { lease: id.0, witness, is_expiry });
        let revision = commit_at_root(task, user, commit).await?;
        Ok(Response::LeaseRevoke(LeaseRevokeResponse { revision }))
    })
    .await
}
