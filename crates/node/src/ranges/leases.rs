//! Leases over many shards. A lease is in root, and its keys are where they are. They are deleted at one revision.

use quorate_kv::auth::Principal;
use quorate_kv::error::Error as StoreError;
use quorate_kv::ledger::{LeaseEnd, Span, Write};
use quorate_kv::request::{
    Command, KeyRange, LeaseId, LeaseRevokeResponse, Operation, RangeEnd, Response, TxnRequest,
    after,
};
use quorate_kv::store::{Binding, Store};

use super::messages::{BindingsWanted, Cursor, Kind};
use super::tasks::{Context, View};
use super::write::{commit_at_root, new_commit};
use crate::error::Error;

/// After so many conflicts the end of a lease names all keys. Then a holder that keeps binding new ones does not hold it up.
const NARROW_ATTEMPTS: u32 = 2;

/// The leases that the puts of a transaction name, in either block.
pub(super) fn named_in(txn: &TxnRequest) -> Vec<LeaseId> {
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

/// The keys that are bound to a lease, in order; or to any lease. Each shard is read as it is, which is not before the view.
pub(super) async fn bindings(
    cx: &Context,
    view: &View,
    lease: Option<LeaseId>,
) -> Result<Vec<Binding>, Error> {
    let ask = |group, from| {
        cx.ask(group, Kind::Bindings(BindingsWanted { from, is_one_lease: lease.is_some() }))
    };
    let first = Cursor { lease: lease.unwrap_or_default().0, ..Cursor::default() };
    let groups = view.directory.ranges().iter().map(|shard| shard.group());
    let asked: Vec<_> = groups.map(|group| (group, ask(group, first.clone()))).collect();
    let mut bindings = Vec::new();
    for (group, mut page) in asked {
        loop {
            let reply = page.await?.ok_or(StoreError::Conflict)?;
            bindings.extend(reply.items.into_iter().map(|it| (LeaseId(it.kv.lease), it.kv.key)));
            let Some(next) = reply.next else { break };
            page = ask(group, next);
        }
    }
    Ok(bindings)
}

/// A store that judges a user's requests about these leases, or about all; none if authentication is not enabled.
pub(super) async fn judge(
    cx: &Context,
    view: &View,
    user: Option<&Principal>,
    leases: Option<&[LeaseId]>,
) -> Result<Option<Store>, Error> {
    let mut bound = Vec::new();
    if view.auth.restricts(user) {
        match leases {
            None => bound = bindings(cx, view, None).await?,
            Some(leases) => {
                for lease in leases {
                    bound.extend(bindings(cx, view, Some(*lease)).await?);
                }
            }
        }
    }
    Ok(view.auth.is_enabled().then(|| Store::for_permissions(view.auth.clone(), &bound)))
}

/// Who ends a lease.
#[derive(Clone, Copy)]
pub(super) enum Ender<'a> {
    /// A client revokes it.
    User(Option<&'a Principal>),
    /// Its time is over.
    Clock,
}

/// Ends a lease. Nothing is staged: each shard knows its bound keys when it applies the commit.
pub(super) async fn end(cx: &Context, ender: Ender<'_>, id: LeaseId) -> Result<Response, Error> {
    let (user, is_expiry) = match ender {
        Ender::User(user) => (user, false),
        Ender::Clock => (None, true),
    };
    cx.attempts(async |before| {
        let view = cx.view(true, Some(vec![id])).await?;
        let bound = bindings(cx, &view, Some(id)).await?;
        if view.auth.is_enabled() && !is_expiry {
            let judged = if view.auth.restricts(user) { &bound[..] } else { &[] };
            Store::for_permissions(view.auth.clone(), judged)
                .authorize(user, &Command::LeaseRevoke(id))?;
        }
        // One that was renewed just in time has more than nothing left.
        let left = view.leases.get(&id).and_then(|lease| lease.left_seconds);
        if left.is_none_or(|left| is_expiry && left > 0) {
            return Err(StoreError::LeaseNotFound.into());
        }
        let mut commit = new_commit(&view, user, &[id]);
        let witness = bound.first().map(|(_, key)| key.clone());
        if let (Some((_, first)), Some((_, last))) = (bound.first(), bound.last()) {
            let range = match before {
                NARROW_ATTEMPTS.. => KeyRange::all(),
                _ if first == last => KeyRange::only(first),
                _ => KeyRange { start: first.clone(), end: RangeEnd::Before(after(last)) },
            };
            commit.shards = view.directory.ranges_over(&range).map(|(group, _)| group.0).collect();
            commit.writes = vec![Write { span: Span::of(&range), is_deletion: true, lease: None }];
        }
        commit.ending = Some(LeaseEnd { lease: id.0, witness, is_expiry });
        let revision = commit_at_root(cx, user, commit).await?;
        Ok(Response::LeaseRevoke(LeaseRevokeResponse { revision }))
    })
    .await
}
