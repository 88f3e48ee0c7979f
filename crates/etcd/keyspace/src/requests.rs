//! The requests that a node coordinates: each becomes a task.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_core::{GroupId, NodeId, RequestId};
use quorate_kv::auth::{Access, AuthAnswer, AuthQuery, AuthResponse, Principal};
use quorate_kv::error::Error as StoreError;
use quorate_kv::ledger::Commit;
use quorate_kv::request::{
    Command, KeyRange, LeasesResponse, Query, RangeResponse, Response, Revision,
};
use quorate_kv::reserved::{self, PrefixCompaction};
use quorate_kv::store::{Changes, Detail, Page, PageRequest, Portion};
use quorate_kv::watch::SilentShard;
use quorate_root::error::Error;
use quorate_root::levels::RANGES;
use quorate_root::{KeyOperation, KeyRequest, Root};

use crate::changes::Written;
use crate::endings::{self, Ender};
use crate::long_range::LongRange;
use crate::read::{self, ReadPoint, Scan};
use crate::tasks::{Output, Task, View};
use crate::write::{self, Plan};
use crate::{Contention, KeyMap, Ranges, answer, background, changes, leases, splits};

/// A request about the shards of etcd's keyspace. It is taken from anyone: the API checks the permission.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RangesRequest {
    /// List the shards; there are none while the keys are in root.
    List {
        /// The shards that are not asked for their state, because they would not answer.
        skipped: BTreeSet<GroupId>,
    },
    /// Give the revision of each shard's last commit, as this node's replica of root has it. No shard is asked.
    LastCommits,
    /// Give this node's counts of conflicts and reservations.
    Contention,
    /// Put the keys of root into shards. The directory has them when the answer comes.
    Begin {
        /// How many.
        shards: u32,
        /// How many replicas each has; 0 for the usual number. A Redis keyspace that is there already has decided that.
        replicas: u32,
    },
    /// Split a shard. The directory has the new ones when the answer comes, or the plan if the shard is large.
    Split {
        /// The shard; if none is given, that of the key.
        group: Option<GroupId>,
        /// The first key of the upper part; if none is given, that in the middle.
        at: Option<Bytes>,
    },
    /// Find out whether each shard that has a replica at a member has a leader that a majority follows.
    Confirm {
        /// The member.
        member: NodeId,
    },
    /// Give changes, as [`History::read`](quorate_kv::watch::History::read) does.
    Changes {
        /// The first revision.
        from: Revision,
        /// The last.
        upto: Revision,
        /// How much to give.
        portion: Portion,
        /// How much to give of each change.
        detail: Detail,
        /// The keys, in order and without overlap.
        keys: Vec<KeyRange>,
        /// Whether to give up soon if a shard does not answer.
        is_urgent: bool,
        /// The compaction of the reserved prefix that the reader knows of.
        prefix_compaction: PrefixCompaction,
    },
    /// Give the keys of such changes, if root's ledger has them. No shard is asked.
    Written {
        /// The first revision.
        from: Revision,
        /// The last.
        upto: Revision,
        /// How much to give.
        portion: Portion,
        /// The keys.
        keys: KeyRange,
    },
    /// Find the shards that do not give their changes.
    Silent,
    /// Give the first page of a range.
    Page(PageRequest),
    /// Give those of some keys that are there.
    Fetch {
        /// The keys.
        keys: Vec<Bytes>,
        /// The revision.
        at: Revision,
        /// The compaction of the reserved prefix that the reader knows of.
        prefix_compaction: PrefixCompaction,
    },
}

/// The answer to a [`RangesRequest`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RangesReply {
    /// It is done.
    Done,
    /// The shards, in the order of their keys.
    List(Vec<RangeStatus>),
    /// The revision of each shard's last commit, or of its beginning.
    LastCommits(BTreeMap<GroupId, Revision>),
    /// The counts of conflicts and reservations.
    Contention(Contention),
    /// Changes.
    Changes(Changes),
    /// The keys of changes.
    Written {
        /// None if only the shards know them.
        written: Option<Written>,
        /// Each shard's part of the range that was asked for, in order.
        parts: Vec<KeyRange>,
    },
    /// The shards that do not give their changes.
    Silent(Vec<SilentShard>),
    /// Keys with their values.
    Page(Page),
    /// The answer to a client's read of a range that is too long to be gathered.
    LongRange(Box<LongRange>),
}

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
                    Ok(Outcome::Long(read)) => Output::Ranges(id, Ok(RangesReply::LongRange(read))),
                    Err(error) => Output::Keys(id, Err(error)),
                }
            })
        });
        Ok(())
    }

    /// The same for a request about the shards.
    pub fn ask(&mut self, id: RequestId, request: RangesRequest, root: &Root) -> Result<(), Error> {
        if matches!(request, RangesRequest::Begin { .. }) && root.store().level() < RANGES {
            return Err(Error::Unsupported(
                "shards before all members run with --shards, which takes some seconds to be known",
            ));
        }
        // The metrics are needed most under load.
        if request != RangesRequest::Contention {
            self.check_load()?;
        }
        let known = match (&request, root.store().ledger()) {
            (RangesRequest::Written { from, upto, portion, keys }, Some(ledger))
                if root.why_unusable().is_none() =>
            {
                let upto = root.store().revision().min(*upto);
                Written::in_ledger(ledger, (*from, upto), *portion, keys)
            }
            _ => None,
        };
        self.start(root, |task| {
            Box::pin(async move {
                let reply = answer_request(&task, request, known).await;
                Output::Ranges(id, reply)
            })
        });
        Ok(())
    }

    fn check_load(&self) -> Result<(), Error> {
        if self.tasks.running() < self.config.raft.requests_max {
            Ok(())
        } else {
            Err(Error::TooManyRequests)
        }
    }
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

/// `written` is what the ledger says to [`RangesRequest::Written`].
async fn answer_request(
    task: &Task,
    request: RangesRequest,
    written: Option<Written>,
) -> Result<RangesReply, Error> {
    let outcome = match request {
        RangesRequest::List { skipped } => {
            return background::list(task, &skipped).await.map(RangesReply::List);
        }
        RangesRequest::LastCommits => {
            return task.last_commits().await.map(RangesReply::LastCommits);
        }
        RangesRequest::Contention => Ok(RangesReply::Contention(task.holders().contention.get())),
        RangesRequest::Begin { shards, replicas } => {
            return splits::begin(task, shards, replicas).await.map(|()| RangesReply::Done);
        }
        RangesRequest::Split { group, at } => {
            return splits::split(task, group, at).await.map(|()| RangesReply::Done);
        }
        RangesRequest::Confirm { member } => {
            return background::confirm(task, member).await.map(|()| RangesReply::Done);
        }
        RangesRequest::Changes {
            from,
            upto,
            portion,
            detail,
            keys,
            is_urgent,
            prefix_compaction,
        } => {
            let from = ReadPoint { revision: from, prefix_compaction };
            let changes = read_changes(task, (from, upto), portion, detail, &keys, is_urgent).await;
            return changes.map(RangesReply::Changes);
        }
        RangesRequest::Written { keys, .. } => {
            let directory = task.directory();
            if directory.ranges().is_empty() {
                // This node has yet to learn of the shards.
                return Err(Error::NoLeader);
            }
            let parts = directory.ranges_over(&keys).map(|(_, part)| part).collect();
            return Ok(RangesReply::Written { written, parts });
        }
        RangesRequest::Silent => return changes::silent(task).await.map(RangesReply::Silent),
        RangesRequest::Page(PageRequest { range, at, prefix_compaction, take, keys_only }) => {
            let mut scan = Scan::new(&range, ReadPoint { revision: at, prefix_compaction });
            let page = scan.next(task, take, keys_only).await.map(Option::unwrap_or_default);
            let next = scan.rest().map(|rest| rest.start.clone());
            page.map(|(kvs, count)| RangesReply::Page(Page { kvs, count, next }))
        }
        RangesRequest::Fetch { keys, at, prefix_compaction } => {
            let kvs = read::keys(task, &keys, ReadPoint { revision: at, prefix_compaction }).await;
            kvs.map(|kvs| RangesReply::Page(Page { count: kvs.len(), kvs, next: None }))
        }
    };
    // A scan meets no other conflict.
    outcome.map_err(|error| match error {
        Error::Store(StoreError::Conflict) => StoreError::Compacted.into(),
        other => other,
    })
}

async fn read_changes(
    task: &Task,
    (from, upto): (ReadPoint, Revision),
    portion: Portion,
    detail: Detail,
    keys: &[KeyRange],
    is_urgent: bool,
) -> Result<Changes, Error> {
    task.attempts(async |before| {
        match changes::read(task, (from, upto), portion, detail, keys, is_urgent).await {
            Err(Error::Store(StoreError::Conflict)) if before > 0 => {
                let view = task.view(true, Some(Vec::new())).await?;
                readable(&view, &KeyRange::all(), from.revision)?;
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
