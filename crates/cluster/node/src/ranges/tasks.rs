//! The requests that a node coordinates, each as an `async` function, so that its steps read in their order.
//!
//! A task is as deterministic as the rest of the node. It does no I/O and has no waker: it leaves [`Call`]s in its mailbox, the
//! node carries them out, and polls the task again when one is answered.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{self, Poll, Waker};
use std::time::Duration;

use quorate_core::{GroupId, Mutants, RequestId};
use quorate_kv::auth::Principal;
use quorate_kv::error::Error as StoreError;
use quorate_kv::request::{Command, LeaseId, LeaseStatus, Level, Response, Revision};
use quorate_kv::store::{Allowance, AuthTable};
use quorate_kv::wire;
use quorate_raft::{self as raft, Membership};

use super::chores::Chore;
use super::messages::{Kind, Reply};
use crate::directory::Directory;
use crate::error::Error;
use crate::service::NodeResponse;

/// How often a request begins again at most, if its time does not run out before.
const ATTEMPTS_MAX: u32 = 1000;
/// How much the answers may take that are being gathered at one time. Short ones are never refused.
const HELD_BYTES_MAX: usize = 2 * Allowance::TXN.bytes;
/// So many bytes of a page take as long as to pass over one key.
const BYTES_PER_KEY: usize = Allowance::SHORT.bytes / Allowance::SHORT.keys;

/// What a task asks of its node.
pub(super) enum Call {
    /// Wait until the replica of root has all that was committed before this call.
    CatchUp,
    /// Give the state of that replica, with these leases; with none, the list of all.
    View(Option<Vec<LeaseId>>),
    /// Propose this to root.
    Propose(raft::Request),
    /// Ask any replica of a shard.
    Shard(GroupId, Kind),
    /// Let others go first.
    Pause,
}

/// What came of a call.
pub(super) enum Answer {
    Root(Response),
    View(Box<View>),
    Shard(Reply),
    /// The shard was split, and takes no more questions.
    Retired,
}

/// Root at one revision.
pub(super) struct View {
    pub(super) revision: Revision,
    pub(super) compacted: Revision,
    pub(super) level: Level,
    pub(super) auth: Arc<AuthTable>,
    pub(super) directory: Arc<Directory>,
    pub(super) members: Arc<Membership>,
    /// The leases that were asked for.
    pub(super) leases: BTreeMap<LeaseId, LeaseStatus>,
    /// All leases, if they were asked for.
    pub(super) all_leases: Vec<LeaseId>,
}

impl View {
    /// Whether a key may be bound to a lease that was asked for.
    pub(super) fn has_lease(&self, id: LeaseId) -> bool {
        id == LeaseId(0) || self.leases.get(&id).is_some_and(|it| it.left_seconds.is_some())
    }
}

/// What a task knows without a call. The node renews it before each poll.
#[derive(Clone, Default)]
pub(super) struct Surroundings {
    pub(super) directory: Arc<Directory>,
    /// For how long the node has run.
    pub(super) now: Duration,
}

#[derive(Default)]
struct Mailbox {
    calls: Vec<(u32, Call)>,
    last: u32,
    answers: BTreeMap<u32, Result<Answer, Error>>,
    surroundings: Surroundings,
    /// How many keys it has passed over since its last pause.
    work: usize,
    /// How many bytes of an answer it has gathered, and how many all tasks have.
    held: usize,
    all_held: Rc<Cell<usize>>,
}

/// A task's hands.
#[derive(Clone)]
pub(super) struct Context {
    mailbox: Rc<RefCell<Mailbox>>,
    /// Names it among the tasks of all nodes: its node, that one's run, and its number.
    pub(super) name: [u64; 3],
    pub(super) mutants: Mutants,
    timeout: Duration,
}

impl Context {
    /// Makes a call now. The answer may be awaited later.
    fn call(&self, call: Call) -> impl Future<Output = Result<Answer, Error>> + use<> {
        let mailbox = self.mailbox.clone();
        let number = mailbox.borrow().last + 1;
        mailbox.borrow_mut().last = number;
        mailbox.borrow_mut().calls.push((number, call));
        std::future::poll_fn(move |_| {
            mailbox.borrow_mut().answers.remove(&number).map_or(Poll::Pending, Poll::Ready)
        })
    }

    /// The newest directory that the node has.
    pub(super) fn directory(&self) -> Arc<Directory> {
        self.mailbox.borrow().surroundings.directory.clone()
    }

    /// Root as this node has it; with `is_fresh`, with all that was acknowledged before this call. `leases` is as in
    /// [`Call::View`].
    pub(super) async fn view(
        &self,
        is_fresh: bool,
        leases: Option<Vec<LeaseId>>,
    ) -> Result<View, Error> {
        if is_fresh && !self.mutants.has("reads_at_an_old_revision") {
            self.call(Call::CatchUp).await.map_err(not_done)?;
        }
        match self.call(Call::View(leases)).await? {
            Answer::View(view) => Ok(*view),
            _ => unreachable!("a call for a view had another answer"),
        }
    }

    /// Has root carry out a command.
    pub(super) async fn command(
        &self,
        user: Option<&Principal>,
        command: &Command,
    ) -> Result<Response, Error> {
        self.propose(raft::Request::Propose(wire::encode_for(user, command))).await
    }

    /// Proposes an entry to root.
    pub(super) async fn propose(&self, request: raft::Request) -> Result<Response, Error> {
        match self.call(Call::Propose(request)).await? {
            Answer::Root(response) => Ok(response),
            _ => unreachable!("a proposal had another answer"),
        }
    }

    /// Asks a shard now. The reply may be awaited later; there is none if the shard was split meanwhile. It is `Conflict` if the
    /// shard has dropped a revision that the view still had.
    pub(super) fn ask(
        &self,
        group: GroupId,
        kind: Kind,
    ) -> impl Future<Output = Result<Option<Reply>, Error>> + use<'_> {
        let answer = self.call(Call::Shard(group, kind));
        async move {
            let Answer::Shard(reply) = answer.await? else { return Ok(None) };
            if reply.is_compacted {
                return Err(StoreError::Conflict.into());
            }
            let bytes: usize = reply.items.iter().map(|it| it.kv.value.len()).sum();
            let keys = reply.items.len().max(reply.count as usize) + bytes / BYTES_PER_KEY;
            let work = self.mailbox.borrow().work + keys + 1;
            let is_long = work >= Allowance::SHORT.keys || reply.next.is_some();
            self.mailbox.borrow_mut().work = if is_long { 0 } else { work };
            if is_long {
                self.call(Call::Pause).await?;
            }
            Ok(Some(reply))
        }
    }

    /// Says that it has gathered so many bytes of its answer. It is refused if all tasks together have too many.
    pub(super) fn hold(&self, bytes: usize) -> Result<(), Error> {
        let mut mailbox = self.mailbox.borrow_mut();
        let all = mailbox.all_held.get() - mailbox.held + bytes;
        if all > HELD_BYTES_MAX && bytes > Allowance::SHORT.bytes {
            return Err(Error::TooManyRequests);
        }
        mailbox.all_held.set(all);
        mailbox.held = bytes;
        Ok(())
    }

    /// Makes attempts until one meets no conflict. Each is told how many were before it.
    pub(super) async fn attempts<T>(
        &self,
        mut attempt: impl AsyncFnMut(u32) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let now = || self.mailbox.borrow().surroundings.now;
        let deadline = now() + self.timeout;
        for before in 0..ATTEMPTS_MAX {
            match attempt(before).await {
                Err(Error::Store(StoreError::Conflict)) if now() < deadline => {}
                outcome => return outcome,
            }
        }
        Err(StoreError::Conflict.into())
    }
}

/// A read of root that has timed out has changed nothing.
fn not_done(error: Error) -> Error {
    if error == Error::TimedOut { Error::NoLeader } else { error }
}

/// For whom a task runs.
#[derive(Clone, Copy)]
pub(super) enum Owner {
    Client(RequestId),
    Node(Chore),
}

/// One call of one task.
#[derive(Clone, Copy)]
pub(super) struct Caller {
    task: u64,
    call: u32,
}

/// What a task does, and its answer in the end.
pub(super) type Work = Pin<Box<dyn Future<Output = NodeResponse>>>;

struct Task {
    owner: Owner,
    work: Work,
    mailbox: Rc<RefCell<Mailbox>>,
}

/// What came of a poll.
#[expect(
    clippy::large_enum_variant,
    reason = "it is short-lived, and a box would cost each request an allocation"
)]
pub(super) enum Polled {
    Calls(Vec<(Caller, Call)>),
    Over(Owner, NodeResponse),
}

/// All tasks of a node.
#[derive(Default)]
pub(super) struct Tasks {
    running: BTreeMap<u64, Task>,
    last: u64,
    ready: VecDeque<u64>,
    all_held: Rc<Cell<usize>>,
}

impl Tasks {
    pub(super) fn is_empty(&self) -> bool {
        self.running.is_empty()
    }

    pub(super) fn len(&self) -> usize {
        self.running.len()
    }

    /// Begins a task, at a node in a run.
    pub(super) fn start(
        &mut self,
        owner: Owner,
        (config, run): (&raft::Config, u64),
        work: impl FnOnce(Context) -> Work,
    ) {
        self.last += 1;
        let mailbox = Rc::new(RefCell::new(Mailbox {
            all_held: self.all_held.clone(),
            ..Mailbox::default()
        }));
        let context = Context {
            mailbox: mailbox.clone(),
            name: [config.me.0, run, self.last],
            mutants: config.mutants,
            timeout: config.request_timeout,
        };
        self.running.insert(self.last, Task { owner, work: work(context), mailbox });
        self.ready.push_back(self.last);
    }

    /// Answers a call, unless its task is over.
    pub(super) fn answer(&mut self, caller: Caller, answer: Result<Answer, Error>) {
        if let Some(task) = self.running.get(&caller.task) {
            task.mailbox.borrow_mut().answers.insert(caller.call, answer);
            self.ready.push_back(caller.task);
        }
    }

    /// Polls the next task that can go on, if there is one.
    pub(super) fn poll(&mut self, surroundings: impl FnOnce() -> Surroundings) -> Option<Polled> {
        let number = std::iter::from_fn(|| self.ready.pop_front())
            .find(|number| self.running.contains_key(number))?;
        let task = self.running.get_mut(&number)?;
        task.mailbox.borrow_mut().surroundings = surroundings();
        match task.work.as_mut().poll(&mut task::Context::from_waker(Waker::noop())) {
            Poll::Ready(response) => {
                self.all_held.set(self.all_held.get() - task.mailbox.borrow().held);
                Some(Polled::Over(self.running.remove(&number)?.owner, response))
            }
            Poll::Pending => {
                let calls = std::mem::take(&mut task.mailbox.borrow_mut().calls).into_iter();
                let calls = calls.map(|(call, it)| (Caller { task: number, call }, it));
                Some(Polled::Calls(calls.collect()))
            }
        }
    }
}
