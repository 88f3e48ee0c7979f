//! Executes the calls of tasks: at this node's replica of root, or at any replica of a shard.
//!
//! A question for a shard changes nothing if it is asked twice. So it simply goes to the next replica when one does not answer.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use quorate_core::{GroupId, RequestId, SortedMap};
use quorate_duties::Call as _;
use quorate_duties::call::CallPayload;
use quorate_duties::root_calls::{ReadStore, StoreReply};
use quorate_kv::auth::AuthQuery;
use quorate_kv::request::{LeaseId, Query, Response, Revision};
use quorate_kv::store::{Ledger, Store};
use quorate_multiraft::activity::Activity;
use quorate_multiraft::directory::{self, Directory};
use quorate_multiraft::tasks::{CallId, Polled};
use quorate_multiraft::{Context, Failure, ROOT, Timer};
use quorate_root::error::Error;
use quorate_root::{Admitted, OWN_REQUESTS, Root};

use crate::messages::{Kind, Question, Reply};
use crate::tasks::{Answer, Call, Output, View};
use crate::{KeyMap, Progress, Ranges, serving};

const TIMER: Timer = Timer::Model(directory::Kind::RANGES);

/// How long a task pauses between two pages, and how many tasks go on then. Each reads for about that long.
const PAUSE: Duration = Duration::from_millis(1);
const RESUMED_AT_ONCE: usize = 4;

/// The calls that wait for root, or for the end of a pause.
#[derive(Default)]
pub(crate) struct Calls {
    last: u64,
    at_root: SortedMap<RequestId, CallId>,
    paused: VecDeque<CallId>,
}

/// A call that waits for a shard.
pub(crate) struct ShardCall {
    id: CallId,
    pub(crate) group: GroupId,
    /// Whether the next page must come from the same replica.
    pub(crate) is_paged: bool,
}

impl Ranges {
    /// Lets some tasks go on that have paused.
    pub fn on_timer(&mut self, cx: &mut Context<'_>) {
        let paused = &mut self.calls.paused;
        for id in paused.drain(..paused.len().min(RESUMED_AT_ONCE)) {
            self.tasks.answer(id, Ok(Answer::Root(Response::Ticked)));
        }
        if !paused.is_empty() {
            cx.arm_once(TIMER, PAUSE);
        }
    }

    /// Root has answered one of the node's [own requests](OWN_REQUESTS).
    pub fn on_root_answer(&mut self, id: RequestId, outcome: Result<Response, Error>) {
        if let Some(call) = self.calls.at_root.remove(&id) {
            self.tasks.answer(call, outcome.map(Answer::Root));
        }
    }

    /// Polls a task that can go on, and executes its calls.
    pub(crate) fn poll_task(&mut self, root: &mut Root, cx: &mut Context<'_>) -> Progress {
        if self.tasks.running() > 0 {
            self.surroundings.directory.replace(cx.host.directory().clone());
        }
        match self.tasks.poll() {
            None => return Progress::Idle,
            Some(Polled::Done(Output::Keys(id, outcome))) => {
                return Progress::Answer(id, root.pass_on(outcome));
            }
            Some(Polled::Done(Output::Reply(id, reply))) => return Progress::Reply(id, reply),
            Some(Polled::Done(Output::LongRange(id, mut read))) => {
                self.begin_long_read(&mut read, root);
                let reply = StoreReply::LongReadOfShards(CallPayload::new(*read));
                return Progress::Reply(id, ReadStore::answer(reply));
            }
            Some(Polled::Done(Output::Background(job))) => self.background.end(job),
            Some(Polled::Done(Output::Batch(sent))) => self.on_sent(sent),
            Some(Polled::Calls(calls)) => {
                for (id, call) in calls {
                    cx.host.tell(id.activity());
                    self.call(id, call, root, cx);
                    cx.host.tell(Activity::Called);
                }
            }
        }
        Progress::Made
    }

    pub(crate) fn on_reply(&mut self, call: ShardCall, result: Result<Reply, Failure>) {
        let answer = match result {
            Ok(reply) => Ok(Answer::Shard(reply)),
            Err(Failure::NoShard) => Ok(Answer::Retired),
            Err(failure) => Err(failure.into()),
        };
        self.tasks.answer(call.id, answer);
    }

    fn call(&mut self, id: CallId, call: Call, root: &mut Root, cx: &mut Context<'_>) {
        let request = match call {
            // Any query will do that needs no user.
            Call::CatchUp => Admitted::Read(None, Query::Auth(AuthQuery::TokenKey)),
            Call::Propose(entry) => Admitted::Propose(entry),
            Call::EndOverdue(lease, entry) => {
                root.end_overdue(vec![(lease, entry)], cx);
                return self.tasks.answer(id, Ok(Answer::Done));
            }
            Call::ChangeDirectory(next) => root.plan(Ok(*next)),
            Call::View(leases) => {
                let view = view_of(root, cx.host.directory(), leases);
                return self.tasks.answer(id, view.map(|view| Answer::View(Box::new(view))));
            }
            Call::LastCommits => {
                let groups = cx.host.directory().ranges().iter().map(|shard| shard.group());
                let last = groups.filter_map(|it| Some((it, root.store().ledger()?.last(it.0)?)));
                return self.tasks.answer(id, Ok(Answer::LastCommits(last.collect())));
            }
            Call::Shard(group, kind) => {
                let timeout = self.config.raft.request_timeout;
                return self.call_shard(id, (group, kind), timeout, root.store(), cx);
            }
            Call::Probe(group, kind) => {
                // Long enough to ask two replicas.
                let timeout = self.config.raft.election_timeout * 3 / 2;
                return self.call_shard(id, (group, kind), timeout, root.store(), cx);
            }
            Call::Batch(part) => return self.add_to_batch(id, part, root, cx),
            Call::Wait(wait) => return self.wait(id, wait, self.now(), root),
            Call::Pause => {
                cx.arm_once(TIMER, PAUSE);
                return self.calls.paused.push_back(id);
            }
        };
        self.calls.last += 1;
        let name = RequestId(OWN_REQUESTS.0 + self.calls.last);
        self.calls.at_root.insert(name, id);
        root.submit(name, request, cx);
    }

    fn call_shard(
        &mut self,
        id: CallId,
        (group, kind): (GroupId, Kind),
        timeout: Duration,
        root: &Store,
        cx: &mut Context<'_>,
    ) {
        let mutants = self.config.mutants();
        let answer = match root.ledger().map(|ledger| ledger.last(group.0)) {
            None if group == ROOT => {
                serving::read(root, &kind).map(Answer::Shard).map_err(Error::from)
            }
            _ if cx.host.directory().keys_of(group).is_none() => Ok(Answer::Retired),
            None | Some(None) => Err(Error::NoLeader),
            Some(Some(Revision(last))) => match &kind {
                Kind::Changes(wanted) if wanted.from.revision > last => {
                    Ok(Answer::Shard(Reply::default()))
                }
                _ => {
                    // Nothing was committed to the shard between its last commit and the revision that is read.
                    let needs = match &kind {
                        Kind::Keys(_) if mutants.has("reads_before_it_is_settled") => 0,
                        Kind::Changes(_) if mutants.has("reports_progress_before_events") => 0,
                        Kind::Keys(wanted) => last.min(wanted.at.max(wanted.prefix_compacted)),
                        Kind::Changes(wanted) => last.min(wanted.upto.max(wanted.prefix_compacted)),
                        Kind::Bindings(_) => last,
                        Kind::Stage(_)
                        | Kind::Stages(_)
                        | Kind::Status(())
                        | Kind::Confirm(())
                        | Kind::Hold(_) => 0,
                    };
                    let call = ShardCall { id, group, is_paged: matches!(kind, Kind::Changes(_)) };
                    return self.send_question(
                        call,
                        Question { kind: Some(kind), needs },
                        timeout,
                        cx,
                    );
                }
            },
        };
        self.tasks.answer(id, answer);
    }
}

fn view_of(
    root: &Root,
    directory: &Arc<Directory>,
    leases: Option<Vec<LeaseId>>,
) -> Result<View, Error> {
    root.why_unusable().map_or(Ok(()), Err)?;
    let store = root.store();
    let status = |id: &LeaseId| Ok((*id, store.lease_status(*id, false)?));
    let footprint = |id: &LeaseId| Some((*id, store.footprint(*id)?));
    Ok(View {
        revision: store.revision(),
        compacted: store.compact_revision(),
        prefix_compaction: store.prefix_compaction(),
        floor: store.ledger().map(Ledger::floor).unwrap_or_default(),
        level: store.level(),
        auth: store.auth().clone(),
        directory: directory.clone(),
        members: root.raft().committed_membership().clone(),
        leases: leases.iter().flatten().map(status).collect::<Result<_, Error>>()?,
        footprints: leases.iter().flatten().filter_map(footprint).collect(),
        all_leases: if leases.is_none() { store.all_leases().leases } else { Vec::new() },
    })
}
