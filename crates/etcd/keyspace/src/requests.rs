//! The requests that a node coordinates: each becomes a task.

use quorate_core::{GroupId, NodeId, RequestId};
use quorate_duties::Call;
use quorate_duties::table::{Handlers, Step};
use quorate_kv::auth::{Access, AuthAnswer, AuthQuery, AuthResponse, Principal};
use quorate_kv::error::Error as StoreError;
use quorate_kv::ledger::Commit;
use quorate_kv::request::{
    Command, KeyRange, LeasesResponse, Query, RangeResponse, Response, Revision,
};
use quorate_kv::reserved::{self};
use quorate_kv::store::{Changes, Page, PageRequest};
use quorate_root::error::Error;
use quorate_root::levels::RANGES;
use quorate_root::{KeyOperation, KeyRequest, Root};

use crate::changes::Written;
use crate::client::{
    BeginRanges, ConfirmRanges, FindSilent, GetContention, GetLastCommits, ListRanges, ReadChanges,
    ReadKeys, ReadPage, ReadWritten, SplitRange,
};
use crate::endings::{self, Ender};
use crate::long_range::LongRange;
use crate::read::{self, ReadPoint, Scan};
use crate::tasks::{Output, Task, View};
use crate::write::{self, Plan};
use crate::{KeyMap, Ranges, answer, background, changes, leases, splits};

/// A shard of etcd's keyspace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RangeStatus {
    /// The shard.
    pub group: GroupId,
    /// Its keys.
    pub range: KeyRange,
    /// The leader, if a replica has answered and knows one.
    pub leader: Option<NodeId>,
    /// The nodes that have a replica.
    pub nodes: Vec<NodeId>,
    /// Other nodes, which are giving their replicas up.
    pub leaving: Vec<NodeId>,
    /// The number of keys; 0 if no replica has answered.
    pub keys: u64,
    /// The size of its keys and values, old versions included.
    pub bytes: u64,
    /// Whether a split is in progress: its halves are being copied, or the shard that it comes from is still kept.
    pub is_beginning: bool,
    /// Whether a replica of it is being added, removed or moved.
    pub is_moving: bool,
    /// Whether a replica of it was moved by hand.
    pub is_pinned: bool,
    /// Whether the cluster has split it off its lower neighbour by itself.
    pub is_split_off_automatically: bool,
    /// The load that the balancer goes by.
    pub load: u32,
    /// The node that should lead it.
    pub preferred_leader: Option<NodeId>,
}

impl Ranges {
    /// Begins a request that root has found valid. Unless it is refused here, [`Ranges::run`] gives the answer.
    pub fn coordinate(
        &mut self,
        id: RequestId,
        request: KeyRequest,
        root: &Root,
    ) -> Result<(), Error> {
        self.check_load()?;
        self.start(root, |task| {
            Box::pin(async move {
                match run(&task, request).await {
                    Ok(Outcome::Whole(response)) => Output::Keys(id, Ok(response)),
                    Ok(Outcome::Long(read)) => Output::LongRange(id, read),
                    Err(error) => Output::Keys(id, Err(error)),
                }
            })
        });
        Ok(())
    }

    /// Makes a call a task. Returns the refusal if the node has too many tasks.
    fn start_call<T, C: Call<Reply = Result<T, Error>>>(
        &mut self,
        call: C,
        step: &mut Step<'_>,
        work: impl AsyncFnOnce(&Task, C) -> C::Reply + 'static,
    ) -> Option<C::Reply> {
        match self.check_load() {
            Ok(()) => self.start_anyway(call, step, work),
            Err(error) => Some(Err(error)),
        }
    }

    fn start_anyway<C: Call>(
        &mut self,
        call: C,
        step: &mut Step<'_>,
        work: impl AsyncFnOnce(&Task, C) -> C::Reply + 'static,
    ) -> Option<C::Reply> {
        let id = step.id;
        self.start(step.need_root()?, |task| {
            Box::pin(async move { Output::Reply(id, C::answer(work(&task, call).await)) })
        });
        None
    }

    fn check_load(&self) -> Result<(), Error> {
        if self.tasks.running() < self.config.raft.requests_max {
            Ok(())
        } else {
            Err(Error::TooManyRequests)
        }
    }
}

/// Adds the handlers of the [calls about the shards](crate::client). Unless a call is refused, [`Ranges::run`] gives the reply.
pub(crate) fn register(calls: &mut Handlers<'_, Ranges>) {
    calls.on(|it, call: ListRanges, step| {
        it.start_call(call, step, async |task, call| background::list(task, &call.skipped).await)
    });
    calls.on(|it, call: GetLastCommits, step| {
        it.start_call(call, step, async |task, _| task.last_commits().await)
    });
    // The metrics are needed most under load.
    calls.on(|it, call: GetContention, step| {
        it.start_anyway(call, step, async |task, _| Ok(task.holders().contention.get()))
    });
    calls.on(|it, call: BeginRanges, step| match step.need_root()?.store().level() < RANGES {
        true => Some(Err(Error::Unsupported(
            "shards before all members run with --shards, which takes some seconds to be known",
        ))),
        false => it.start_call(call, step, async |task, call| {
            splits::begin(task, call.shards, call.replicas).await
        }),
    });
    calls.on(|it, call: SplitRange, step| {
        it.start_call(call, step, async |task, call| {
            splits::split(task, call.group, call.at, splits::Cause::Operator).await
        })
    });
    calls.on(|it, call: ConfirmRanges, step| {
        it.start_call(call, step, async |task, call| background::confirm(task, call.member).await)
    });
    calls.on(|it, call: FindSilent, step| {
        it.start_call(call, step, async |task, _| changes::silent(task).await)
    });
    calls.on(|it, call: ReadChanges, step| it.start_call(call, step, read_changes));
    calls.on(|it, call: ReadPage, step| it.start_call(call, step, read_page));
    calls.on(|it, call: ReadKeys, step| it.start_call(call, step, read_keys));
    calls.on(|it, call: ReadWritten, step| {
        let root = step.need_root()?;
        let ledger = root.store().ledger().filter(|_| root.why_unusable().is_none());
        let revisions = (call.from, root.store().revision().min(call.upto));
        let written =
            ledger.and_then(|it| Written::in_ledger(it, revisions, call.portion, &call.keys));
        it.start_call(call, step, async move |task, call| {
            let directory = task.directory();
            if directory.ranges().is_empty() {
                // This node has yet to learn of the shards.
                return Err(Error::NoLeader);
            }
            Ok((written, directory.ranges_over(&call.keys).map(|(_, part)| part).collect()))
        })
    });
}

/// What a client's request has led to.
enum Outcome {
    Whole(Response),
    Long(Box<LongRange>),
}

async fn run(task: &Task, request: KeyRequest) -> Result<Outcome, Error> {
    let user = request.user.as_ref();
    match request.operation {
        KeyOperation::Command(Command::LeaseRevoke(id)) => {
            endings::end(task, Ender::User(user), id).await.map(Outcome::Whole)
        }
        KeyOperation::Command(command) => {
            write::write(task, user, &command).await.map(Outcome::Whole)
        }
        KeyOperation::Query { query, serializable } => {
            let attempt =
                async |before| answer_query(task, user, &query, before > 0 || !serializable).await;
            task.attempts(attempt).await
        }
    }
}

async fn answer_query(
    task: &Task,
    user: Option<&Principal>,
    query: &Query,
    is_fresh: bool,
) -> Result<Outcome, Error> {
    let named = match query {
        Query::Leases => None,
        Query::LeaseStatus { id, .. } | Query::Auth(AuthQuery::RenewLease(id)) => Some(vec![*id]),
        _ => Some(Vec::new()),
    };
    let view = task.view(is_fresh, named.clone()).await?;
    let access = if matches!(query, Query::Leases) { Access::Read } else { Access::Write };
    if !matches!(query, Query::LeaseStatus { .. })
        && let Some(judge) = leases::judge(task, &view, user, named.as_deref(), access).await?
    {
        judge.authorize_query(user, query)?;
    }
    let revision = view.revision;
    Ok(Outcome::Whole(match query {
        Query::Range(request) => {
            let at = request.revision.filter(|at| at.0 > 0).unwrap_or(revision);
            let at = readable(&view, &request.range, at)?;
            let Some(range) = read::short_range(task, request, at).await? else {
                return Ok(Outcome::Long(Box::new(LongRange::new(request.clone(), at, revision))));
            };
            Response::Range(RangeResponse { revision, ..range })
        }
        Query::Txn(txn) if !quorate_kv::validate::is_read_only(txn) => {
            return Err(StoreError::Unsupported(
                "a transaction that writes must go through the log",
            )
            .into());
        }
        Query::Txn(txn) => {
            let plan = Plan::make(task, &view, txn, &mut Commit::default()).await?;
            Response::Txn(answer::at(task, &plan, revision).await?)
        }
        Query::LeaseStatus { id, keys } => {
            Response::LeaseStatus(leases::status(task, &view, user, (*id, *keys)).await?)
        }
        Query::Leases => Response::Leases(LeasesResponse { revision, leases: view.all_leases }),
        Query::Auth(_) => {
            let auth_revision = view.auth.revision();
            Response::Auth(AuthResponse { revision, auth_revision, answer: AuthAnswer::Done })
        }
    }))
}

/// Refuses a revision that can't be read.
fn readable(view: &View, keys: &KeyRange, at: Revision) -> Result<ReadPoint, StoreError> {
    match at {
        at if at > view.revision => Err(StoreError::FutureRevision),
        at if at < view.compacted_in(keys) => Err(StoreError::Compacted),
        revision => Ok(ReadPoint { revision, prefix_compaction: view.prefix_compaction }),
    }
}

async fn read_page(task: &Task, ReadPage(request): ReadPage) -> Result<Page, Error> {
    let PageRequest { range, at, prefix_compaction, take, keys_only } = request;
    let mut scan = Scan::new(&range, ReadPoint { revision: at, prefix_compaction });
    let (kvs, count) =
        scan.next(task, take, keys_only).await.map_err(as_compacted)?.unwrap_or_default();
    Ok(Page { kvs, count, next: scan.rest().map(|rest| rest.start.clone()) })
}

async fn read_keys(task: &Task, call: ReadKeys) -> Result<Page, Error> {
    let at = ReadPoint { revision: call.at, prefix_compaction: call.prefix_compaction };
    let kvs = read::keys(task, &call.keys, at).await.map_err(as_compacted)?;
    Ok(Page { count: kvs.len(), kvs, next: None })
}

/// A scan meets no conflict but a compaction.
fn as_compacted(error: Error) -> Error {
    match error {
        Error::Store(StoreError::Conflict) => StoreError::Compacted.into(),
        other => other,
    }
}

async fn read_changes(task: &Task, call: ReadChanges) -> Result<Changes, Error> {
    let ReadChanges { from, upto, portion, detail, keys, is_urgent, prefix_compaction } = call;
    let from = ReadPoint { revision: from, prefix_compaction };
    task.attempts(async |before| {
        match changes::read(task, (from, upto), portion, detail, &keys, is_urgent).await {
            Err(Error::Store(StoreError::Conflict)) if before > 0 => {
                let view = task.view(true, Some(Vec::new())).await?;
                let [of_users, _] = reserved::other_keys();
                readable(&view, &of_users, from.revision)?;
                if keys.iter().any(reserved::meets) {
                    readable(
                        &view,
                        &reserved::keys(),
                        from.revision.max(from.prefix_compaction.0),
                    )?;
                }
                Err(StoreError::Conflict.into())
            }
            outcome => outcome,
        }
    })
    .await
}
