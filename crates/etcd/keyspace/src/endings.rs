//! The end of a lease. Nothing is staged: each shard knows its bound keys when it applies the commit.
//!
//! The commit names the keys that go, so that it conflicts with no other keys, and only their shards apply it. It also names
//! a *witness*, one key that is still bound: without a key the end takes no revision. Only the shards in the lease's
//! footprint are asked. One that does not answer is named with its part of the footprint, and deletes the keys when it is
//! back. So a lease waits for a dead shard only if no other shard has a witness.

use std::cell::RefCell;

use bytes::Bytes;
use quorate_core::{GroupId, SortedMap, SortedSet};
use quorate_kv::auth::Principal;
use quorate_kv::error::Error as StoreError;
use quorate_kv::ledger::{
    Attempt, Batch, Commit, Cover, LeaseEnd, LedgerCommand, Needs, Reservation, Span, Survey, Write,
};
use quorate_kv::request::{Command, KeyRange, LeaseId, LeaseRevokeResponse, Response, Revision};
use quorate_kv::store::{FOOTPRINT_SPANS, Store};
use quorate_kv::wire;
use quorate_root::error::Error;

use crate::KeyMap;
use crate::leases::shards_of;
use crate::messages::{BindingsWanted, Cursor, Kind, ReplicaState};
use crate::tasks::{Call, Task, View};
use crate::write::{authorize, commit_at_root, new_commit};

/// Without reservations, the end of a lease names all keys after so many conflicts. Then new bindings do not hold it up.
const NARROW_ATTEMPTS: u32 = 2;
/// How many keys a commit names one by one, and how many bytes of them. For more it names parts of the footprint.
const KEYS_MAX: usize = 256;
const KEY_BYTES_MAX: usize = 32 << 10;

/// Who ends a lease.
#[derive(Clone, Copy)]
pub(crate) enum Ender<'a> {
    /// A client revokes it.
    User(Option<&'a Principal>),
    /// Its time is over by the lease clock.
    Clock(&'a Silence),
    /// Root's leader has found it overdue before that. If this attempt fails, the lease clock ends it.
    Leader(&'a Silence),
}

/// The shards that have not answered, so that the next lease does not wait for them again.
#[derive(Default)]
pub(crate) struct Silence {
    shards: RefCell<SortedSet<GroupId>>,
    /// The leases that are over and can't end before one of some shards answers, as was found at a revision.
    stuck: RefCell<SortedMap<LeaseId, (Revision, Vec<GroupId>)>>,
}

/// Where the keys of a lease are.
#[derive(Default)]
struct Found {
    /// They cover all bound keys.
    spans: Vec<Span>,
    witness: Option<Bytes>,
    /// The shards that may have some of them, and have not answered.
    silent: Vec<GroupId>,
}

impl Silence {
    pub(crate) fn is_empty(&self) -> bool {
        self.shards.borrow().is_empty()
    }

    /// Forgets the shards that are gone, or have a replica that has applied the last commit.
    pub(crate) fn hear(
        &self,
        last: &SortedMap<GroupId, Revision>,
        states: &SortedMap<GroupId, ReplicaState>,
    ) {
        self.shards.borrow_mut().retain(|group| {
            last.get(group)
                .is_some_and(|last| states.get(group).is_none_or(|it| it.settled < last.0))
        });
    }

    /// The first so many leases that are over, and that may be able to end.
    pub(crate) fn expired(&self, root: &Store, most: usize) -> Vec<LeaseId> {
        let (shards, mut stuck) = (self.shards.borrow(), self.stuck.borrow_mut());
        stuck.retain(|id, (seen, awaited)| {
            awaited.iter().all(|group| shards.contains(group))
                && root.lease_status(*id, false).is_ok_and(|it| it.left_seconds == Some(0))
                && root.ledger().is_some_and(|ledger| !ledger.has_changed_lease(*id, *seen))
        });
        root.expired(root.lease_clock_ms())
            .filter(|id| !stuck.contains_key(id))
            .take(most)
            .collect()
    }
}

/// Ends a lease.
pub(crate) async fn end(task: &Task, ender: Ender<'_>, id: LeaseId) -> Result<Response, Error> {
    let own = Silence::default();
    let (user, is_expiry, silence) = match ender {
        Ender::User(user) => (user, false, &own),
        Ender::Clock(silence) | Ender::Leader(silence) => (None, true, silence),
    };
    let is_by_clock = matches!(ender, Ender::Clock(_));
    let claim = || Reservation { ending: Some(id.0), ..Reservation::default() };
    task.contend(claim, async |before| {
        let view = task.view(true, Some(vec![id])).await?;
        let mut commit = match is_expiry {
            true => new_commit(&view, before, || Ok(Needs::default()))?,
            false => authorize(task, &view, user, &Command::LeaseRevoke(id), &[id], before).await?,
        };
        // One that was renewed just in time has more than nothing left.
        let left = view.leases.get(&id).and_then(|lease| lease.left_seconds);
        if left.is_none_or(|left| is_by_clock && left > 0) {
            return Err(StoreError::LeaseNotFound.into());
        }
        let mut found = find(task, &view, id, task.has_batches.then_some(silence)).await?;
        let is_in_doubt = found.witness.is_none() && !found.silent.is_empty();
        if is_in_doubt && !task.mutants.has("ends_a_lease_without_a_witness") {
            if is_expiry {
                silence.stuck.borrow_mut().insert(id, (view.revision, found.silent));
                return Err(Error::NoLeader);
            }
            found = find(task, &view, id, None).await?;
        }
        let is_wide = (before >= NARROW_ATTEMPTS && !task.has_batches)
            || task.mutants.has("ends_a_lease_as_one_span");
        if is_wide && found.witness.is_some() {
            found.spans = vec![Span::of(&KeyRange::all())];
        }
        let mut shards = SortedSet::new();
        for span in found.spans {
            shards.extend(view.directory.ranges_over(&span.range()).map(|(group, _)| group.0));
            commit.writes.push(Write { span, is_deletion: true, lease: None });
        }
        commit.shards = shards.into_iter().collect();
        commit.ending =
            Some(LeaseEnd { lease: id.0, witness: found.witness, is_expiry: is_by_clock });
        if let Ender::Leader(_) = ender {
            task.call(Call::EndOverdue(id, entry_of(task, commit))).await?;
            return Ok(Response::Ticked);
        }
        let revision = commit_at_root(task, user, commit).await?;
        Ok(Response::LeaseRevoke(LeaseRevokeResponse { revision }))
    })
    .await
}

/// An entry of root's log that has only this commit. It yields to reservations, if the cluster has those.
fn entry_of(task: &Task, commit: Commit) -> Bytes {
    wire::encode(&Command::Ledger(if task.has_batches {
        let attempts = vec![Attempt::new(commit, None, None)];
        LedgerCommand::Batch(Box::new(Batch { attempts, ..Batch::default() }))
    } else {
        LedgerCommand::Commit(Box::new(commit))
    }))
}

/// Tells root the footprints of leases that are older than its notes.
pub(crate) async fn survey(task: &Task, leases: Vec<LeaseId>) -> Result<(), Error> {
    let view = task.view(false, Some(leases.clone())).await?;
    let mut batch = Batch::default();
    for id in leases {
        let keys = Cover::of(find(task, &view, id, None).await?.spans, FOOTPRINT_SPANS);
        batch.surveys.push(Survey { lease: id.0, seen: view.revision.0, keys });
    }
    task.command(None, &Command::Ledger(LedgerCommand::Batch(Box::new(batch)))).await.map(drop)
}

/// Each shard is read as it is, which is not before the view. Without a `silence`, each must answer.
async fn find(
    task: &Task,
    view: &View,
    id: LeaseId,
    silence: Option<&Silence>,
) -> Result<Found, Error> {
    let first = Cursor { lease: id.0, ..Cursor::default() };
    let wanted =
        |from| Kind::Bindings(BindingsWanted { from, is_one_lease: true, take: KEYS_MAX as u32 });
    let ask = |(group, parts): (GroupId, Vec<Span>)| {
        // The first state of a recovered shard depends on which leases root has: see `recovery.rs`.
        let is_recovering = view.directory.shard(group).is_some_and(|it| it.recovery().is_some());
        let silence = silence.filter(|_| !is_recovering);
        let call = match silence {
            Some(silence) if silence.shards.borrow().contains(&group) => None,
            Some(_) => Some(Call::Probe(group, wanted(first.clone()))),
            None => Some(Call::Shard(group, wanted(first.clone()))),
        };
        (group, parts, silence, call.map(|call| task.ask_by(call)))
    };
    let asked: Vec<_> = shards_of(view, Some(id)).into_iter().map(ask).collect();
    let (mut found, mut bytes) = (Found::default(), 0);
    for (group, parts, silence, reply) in asked {
        let reply = match reply {
            Some(reply) => reply.await,
            None => Err(Error::NoLeader),
        };
        if let (Err(Error::NoLeader), Some(silence)) = (&reply, silence) {
            silence.shards.borrow_mut().insert(group);
            found.silent.push(group);
            if !task.mutants.has("leaves_out_a_silent_shard") {
                found.spans.extend(parts);
            }
            continue;
        }
        let mut reply = reply?.ok_or(StoreError::Conflict)?;
        // A page may have only keys whose deletion is yet to be written.
        while let Some(next) = reply.next.take_if(|_| reply.items.is_empty()) {
            reply = task.ask(group, wanted(next)).await?.ok_or(StoreError::Conflict)?;
        }
        let keys: Vec<Bytes> = reply.items.into_iter().map(|item| item.kv.key).collect();
        found.witness = found.witness.or(keys.first().cloned());
        bytes += keys.iter().map(Bytes::len).sum::<usize>();
        let is_short = found.spans.len() + keys.len() <= KEYS_MAX && bytes <= KEY_BYTES_MAX;
        if reply.next.is_none() && (is_short || keys.is_empty()) {
            found.spans.extend(keys.iter().map(|key| Span::of(&KeyRange::only(key))));
        } else {
            found.spans.extend(parts);
        }
    }
    Ok(found)
}
