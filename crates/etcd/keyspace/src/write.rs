//! A transaction over many shards: it is evaluated, staged and committed. A put or a deletion is one of a single operation.

use std::cell::RefCell;

use bytes::{BufMut, Bytes};
use prost::Message;
use quorate_core::{GroupId, SortedMap};
use quorate_kv::auth::{Access, Principal};
use quorate_kv::error::Error as StoreError;
use quorate_kv::ledger::{
    Attempt, Commit, Growth, LedgerCommand, Needs, Reservation, Span, Stage, Verdict, Write,
};
use quorate_kv::request::{
    Command, DeleteRangeRequest, KeyRange, LeaseId, Operation, PutRequest, Response, Revision,
    TxnRequest, TxnResponse,
};
use quorate_kv::reserved::PrefixCompaction;
use quorate_kv::wire;
use quorate_root::error::Error;
use quorate_root::error::WRONG_REPLY;
use quorate_root::levels::NEEDS;

use crate::KeyMap;
use crate::batches::Part;
use crate::messages::Kind;
use crate::reservations::{self, Wait};
use crate::tasks::{Answer, Call, Task, View};
use crate::{answer, conditions, leases, read};

/// The most that needs add to an entry of root's log. A commit with more goes without them.
const NEEDS_BYTES_MAX: usize = 1 << 20;

/// A write as its shards keep it.
struct Staged {
    /// The revision in its name.
    at: Revision,
    id: Bytes,
    parts: Vec<ShardPart>,
}

/// The operations of a write in one shard.
#[derive(PartialEq)]
struct ShardPart {
    group: GroupId,
    growth: Growth,
    operations: Bytes,
    ranks: Vec<u32>,
}

/// The blocks that a transaction's conditions have chosen.
pub(crate) struct Plan<'a> {
    succeeded: bool,
    operations: &'a [Operation],
    /// One for each transaction among the operations, in order.
    nested: Vec<Plan<'a>>,
    /// The compaction against which the revisions of its reads were checked.
    pub(crate) prefix_compaction: PrefixCompaction,
}

impl<'a> Plan<'a> {
    /// Judges the conditions at the revision of a view, and refuses what could not be executed then. What the plan depends on
    /// is added to `commit`.
    pub(crate) async fn make(
        task: &Task,
        view: &View,
        txn: &'a TxnRequest,
        commit: &mut Commit,
    ) -> Result<Plan<'a>, Error> {
        let succeeded = conditions::all_hold(task, &txn.compare, view.revision, commit).await?;
        let operations = if succeeded { &txn.success } else { &txn.failure };
        let mut nested = Vec::new();
        for operation in operations {
            match operation {
                Operation::Range(range) => match range.revision {
                    None | Some(Revision(0)) => {}
                    Some(at) if at > view.revision => return Err(StoreError::FutureRevision.into()),
                    Some(at) if at < view.compacted_in(&range.range) => {
                        return Err(StoreError::Compacted.into());
                    }
                    Some(_) => {}
                },
                Operation::Put(put) => check_put(task, view, put, commit).await?,
                Operation::DeleteRange(_) => {}
                Operation::Txn(txn) => {
                    nested.push(Box::pin(Plan::make(task, view, txn, commit)).await?)
                }
            }
        }
        Ok(Plan { succeeded, operations, nested, prefix_compaction: view.prefix_compaction })
    }

    /// The reads, puts and deletions in the order in which they are executed.
    pub(crate) fn operations(&self) -> Vec<&'a Operation> {
        let mut nested = self.nested.iter();
        let flat = self.operations.iter().flat_map(|operation| match operation {
            Operation::Txn(_) => nested.next().map(Plan::operations).unwrap_or_default(),
            other => vec![other],
        });
        flat.collect()
    }

    /// The answer, given those of the operations. A nested transaction has the revision 0, as in etcd.
    pub(crate) fn response(
        &self,
        revision: Revision,
        answers: &mut impl Iterator<Item = Response>,
    ) -> TxnResponse {
        let mut nested = self.nested.iter();
        let responses = self.operations.iter().filter_map(|operation| match operation {
            Operation::Txn(_) => Some(Response::Txn(nested.next()?.response(Revision(0), answers))),
            _ => answers.next(),
        });
        TxnResponse { revision, succeeded: self.succeeded, responses: responses.collect() }
    }
}

async fn check_put(
    task: &Task,
    view: &View,
    put: &PutRequest,
    commit: &mut Commit,
) -> Result<(), Error> {
    if put.ignore_value || put.ignore_lease {
        let kept = read::first(task, &KeyRange::only(&put.key), view.revision).await?;
        commit.present.push(kept.ok_or(StoreError::KeyNotFound)?.key);
    }
    if view.has_lease(put.lease) { Ok(()) } else { Err(StoreError::LeaseNotFound.into()) }
}

/// Executes a put, a deletion or a transaction.
pub(crate) async fn write(
    task: &Task,
    user: Option<&Principal>,
    command: &Command,
) -> Result<Response, Error> {
    let alone = |operation| TxnRequest { success: vec![operation], ..TxnRequest::default() };
    let txn = match command {
        Command::Put(put) => &alone(Operation::Put(put.clone())),
        Command::DeleteRange(delete) => &alone(Operation::DeleteRange(delete.clone())),
        Command::Txn(txn) => txn,
        _ => unreachable!("a command that writes no key was given to the shards"),
    };
    // A plain put reads nothing, and root checks all that it assumes. So an old view does, unless it leads to a refusal.
    let is_blind = matches!(command, Command::Put(put) if !put.ignore_value && !put.ignore_lease);
    let staged = RefCell::new(None::<Staged>);
    let claim = || {
        let floor = staged.borrow().as_ref().map(|staged| staged.at.0);
        Reservation { floor, ..reservations::claim_of(txn) }
    };
    let mut response = task
        .contend(claim, async |before| {
            let is_fresh = before > 0 || !is_blind;
            let view = task.view(is_fresh, Some(leases::named_in(txn))).await?;
            let (plan, commit) = match evaluate(task, &view, user, command, txn, before).await {
                Err(Error::Store(_)) if !is_fresh => return Err(StoreError::Conflict.into()),
                outcome => outcome?,
            };
            carry_out(task, &view, user, &plan, commit, &staged).await
        })
        .await?;
    Ok(match command {
        Command::Txn(_) => Response::Txn(response),
        _ => response.responses.pop().expect("an operation has an answer"),
    })
}

/// Step 1. The commit has no writes if the transaction changes nothing at the revision of the view.
async fn evaluate<'a>(
    task: &Task,
    view: &View,
    user: Option<&Principal>,
    command: &Command,
    txn: &'a TxnRequest,
    attempts_before: u32,
) -> Result<(Plan<'a>, Commit), Error> {
    let named = leases::named_in(txn);
    let mut commit = authorize(task, view, user, command, &named, attempts_before).await?;
    if matches!(command, Command::Put(put) if !view.has_lease(put.lease)) {
        // For a put alone, etcd says this before it looks for the key.
        return Err(StoreError::LeaseNotFound.into());
    }
    let plan = Plan::make(task, view, txn, &mut commit).await?;
    let operations = plan.operations();
    let mut changes = operations.iter().any(|operation| matches!(operation, Operation::Put(_)));
    for operation in &operations {
        if let (Operation::DeleteRange(delete), false) = (operation, changes)
            && let Some(witness) = read::first(task, &delete.range, view.revision).await?
        {
            // As long as this key is there, the deletion needs a revision.
            commit.present.push(witness.key);
            changes = true;
        }
    }
    if changes {
        commit.writes = operations.into_iter().filter_map(write_of).collect();
    }
    Ok((plan, commit))
}

/// Refuses a command that the user may not make. Returns a commit that assumes only that the user's permissions stay, also for
/// the leases that the command names.
pub(crate) async fn authorize(
    task: &Task,
    view: &View,
    user: Option<&Principal>,
    command: &Command,
    leases: &[LeaseId],
    attempts_before: u32,
) -> Result<Commit, Error> {
    let judge = leases::judge(task, view, user, Some(leases), Access::Write).await?;
    if let Some(judge) = &judge {
        judge.authorize(user, command)?;
    }
    let needs = || judge.map_or_else(|| Ok(Needs::everything()), |it| it.needs(user, command));
    let mut commit = new_commit(view, attempts_before, needs)?;
    if view.auth.restricts(user) {
        commit.judged_leases = leases.iter().map(|lease| lease.0).collect();
    }
    Ok(commit)
}

/// A commit that was evaluated at a view. Users and roles seldom change, so a first attempt keeps root's entry short and counts
/// on them as they are. A later one says what it needs: otherwise a stream of such changes would hold up every write.
pub(crate) fn new_commit(
    view: &View,
    attempts_before: u32,
    needs: impl FnOnce() -> Result<Needs, StoreError>,
) -> Result<Commit, Error> {
    let needs = (attempts_before > 0 && view.level >= NEEDS).then(needs).transpose()?;
    Ok(Commit {
        seen: view.revision.0,
        auth_version: view.auth.version(),
        needs: needs.filter(|needs| needs.encoded_len() <= NEEDS_BYTES_MAX),
        ..Commit::default()
    })
}

/// What an operation may change.
pub(crate) fn write_of(operation: &Operation) -> Option<Write> {
    match operation {
        Operation::Put(put) => Some(Write {
            span: Span::of(&KeyRange::only(&put.key)),
            is_deletion: false,
            lease: (!put.ignore_lease).then_some(put.lease.0),
        }),
        Operation::DeleteRange(delete) if !delete.range.is_empty() => {
            Some(Write { span: Span::of(&delete.range), is_deletion: true, lease: None })
        }
        _ => None,
    }
}

/// Steps 2 and 3, and the answer. `staged` is what an earlier attempt has left in the shards.
async fn carry_out(
    task: &Task,
    view: &View,
    user: Option<&Principal>,
    plan: &Plan<'_>,
    mut commit: Commit,
    staged: &RefCell<Option<Staged>>,
) -> Result<TxnResponse, Error> {
    if commit.writes.is_empty() {
        return answer::at(task, plan, view.revision).await;
    }
    let past = match answer::read_past(task, plan).await {
        // As without shards, a transaction takes effect although its answer is too large.
        Err(error) if error != Error::Store(StoreError::AnswerTooLarge) => return Err(error),
        past => past,
    };
    let parts = parts_of(view, plan);
    let is_usable = |it: &Staged| {
        let is_kept =
            it.at >= view.floor || task.mutants.has("commits_what_was_staged_below_the_floor");
        task.has_batches && is_kept && it.parts == parts
    };
    let now = match staged.take().filter(is_usable) {
        Some(earlier) => earlier,
        None => stage(task, view.revision, parts).await?,
    };
    (commit.id, commit.shards) = (now.id.clone(), now.parts.iter().map(|it| it.group.0).collect());
    staged.replace(Some(now));
    let made = commit_at_root(task, user, commit).await?;
    task.has_committed.set(true);
    let mut answer = answer::of(task, plan, past?, Revision(made.0 - 1), Some(made)).await;
    if task.mutants.has("reads_the_past_after_its_commit") {
        answer = answer::read_past(task, plan).await.and(answer);
    }
    match answer {
        Err(error @ Error::Store(StoreError::AnswerTooLarge)) => Err(error),
        // It has happened, and must not be tried again.
        outcome => outcome.map_err(|_| StoreError::AnswerUnreadable.into()),
    }
}

/// Step 3. Returns the revision afterwards.
pub(crate) async fn commit_at_root(
    task: &Task,
    user: Option<&Principal>,
    commit: Commit,
) -> Result<Revision, Error> {
    let user = user.filter(|_| commit.needs.is_some() || !commit.judged_leases.is_empty());
    if !task.has_batches {
        let command = Command::Ledger(LedgerCommand::Commit(Box::new(commit)));
        return match task.command(user, &command).await? {
            Response::Committed(revision) => Ok(revision),
            _ => Err(WRONG_REPLY),
        };
    }
    let attempt = Attempt::new(commit, task.holders().find(task.holder()), user);
    let Answer::Verdict(verdict) = task.call(Call::Batch(Part::Attempt(Box::new(attempt)))).await?
    else {
        return Err(WRONG_REPLY);
    };
    task.is_caught_up.set(true);
    match verdict {
        Verdict::Committed(revision) => {
            task.holders().committed(task.holder());
            return Ok(revision);
        }
        Verdict::Blocked(holder) => task.wait(Wait::End(holder)).await?,
        Verdict::Conflict => {}
    }
    Err(StoreError::Conflict.into())
}

/// Step 2.
async fn stage(task: &Task, at: Revision, parts: Vec<ShardPart>) -> Result<Staged, Error> {
    // A node that has lost durable state may use a run again before it knows. So the name depends on the content too.
    let checksum = parts.iter().fold(0, |sum, part| crc32c::crc32c_append(sum, &part.operations));
    let mut id = at.0.to_be_bytes().to_vec();
    task.name.into_iter().for_each(|number| prost::encoding::encode_varint(number, &mut id));
    id.put_u32(checksum);
    let id = Bytes::from(id);
    let ask = |part: &ShardPart| {
        let (operations, ranks) = (part.operations.clone(), part.ranks.clone());
        let stage = Stage { id: id.clone(), operations, ranks };
        task.ask_by(match task.has_batches {
            true => Call::Batch(Part::Stage(part.group, part.growth, stage)),
            false => Call::Shard(part.group, Kind::Stage(stage)),
        })
    };
    let asked: Vec<_> = parts.iter().map(ask).collect();
    for reply in asked.into_iter().filter(|_| !task.mutants.has("commits_before_it_is_staged")) {
        reply.await?.ok_or(StoreError::Conflict)?;
    }
    Ok(Staged { at, id, parts })
}

/// The operations of each shard.
fn parts_of(view: &View, plan: &Plan<'_>) -> Vec<ShardPart> {
    let mut parts: SortedMap<GroupId, (Vec<Operation>, Vec<u32>)> = SortedMap::new();
    for (operation, rank) in plan.operations().into_iter().zip(0..) {
        let Some(write) = write_of(operation) else { continue };
        for (group, range) in view.directory.ranges_over(&write.span.range()) {
            let (operations, ranks) = parts.entry(group).or_default();
            operations.push(match operation {
                Operation::Put(put) => Operation::Put(PutRequest { prev_kv: false, ..put.clone() }),
                _ => Operation::DeleteRange(DeleteRangeRequest { range, prev_kv: false }),
            });
            ranks.push(rank);
        }
    }
    let encoded = parts.into_iter().map(|(group, (success, ranks))| {
        let growth = Growth::of(&success);
        let txn = Command::Txn(TxnRequest { success, ..TxnRequest::default() });
        ShardPart { group, growth, operations: wire::encode(&txn), ranks }
    });
    encoded.collect()
}
