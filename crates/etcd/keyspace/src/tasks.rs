//! The requests that a node coordinates, each as an `async` function of a [deterministic executor](quorate_multiraft::tasks).

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{GroupId, Mutants, RequestId, SortedMap};
use quorate_duties::service::NodeResponse;
use quorate_kv::auth::Principal;
use quorate_kv::error::Error as StoreError;
use quorate_kv::ledger::{BATCHES, Cover, Holder, Verdict};
use quorate_kv::request::{Command, KeyRange, LeaseId, LeaseStatus, Level, Response, Revision};
use quorate_kv::reserved::PrefixCompaction;
use quorate_kv::store::{Allowance, AuthTable};
use quorate_kv::wire;
use quorate_multiraft::directory::Directory;
use quorate_multiraft::tasks::{Mailbox, Work};
use quorate_raft::Membership;
use quorate_root::error::Error;
use quorate_root::error::WRONG_REPLY;
use quorate_root::{Config, Root};

use crate::background::Job;
use crate::batches::{Part, Sent};
use crate::messages::{Kind, Reply};
use crate::reservations::{Holders, Wait};
use crate::{LongRange, Ranges};

/// How often a request begins again at most, if its time does not run out before.
pub(crate) const ATTEMPTS_MAX: u32 = 1000;
/// The most bytes of all answers that are being gathered, whatever the memory budget.
const HELD_BYTES_MAX: usize = 2 * Allowance::TXN.bytes;
/// So many bytes of a page take as long as to pass over one key.
const BYTES_PER_KEY: usize = Allowance::SHORT.bytes / Allowance::SHORT.keys;

/// What a task asks of its node.
pub(crate) enum Call {
    /// Wait until the replica of root has all that was committed before this call.
    CatchUp,
    /// Give the state of that replica, with these leases; with none, the list of all.
    View(Option<Vec<LeaseId>>),
    /// Give the revision of each shard's last commit.
    LastCommits,
    /// Propose this to root.
    Propose(Bytes),
    /// Propose this end of a lease, if the lease is [still overdue](Root::end_overdue). The outcome is not awaited.
    EndOverdue(LeaseId, Bytes),
    /// Propose the next directory.
    ChangeDirectory(Box<Directory>),
    /// Ask any replica of a shard.
    Shard(GroupId, Kind),
    /// The same, and give up soon if none answers.
    Probe(GroupId, Kind),
    /// Send this with the next batch.
    Batch(Part),
    /// Wait for reservations. It fails if that takes long.
    Wait(Wait),
    /// Let others go first.
    Pause,
}

/// What came of a call.
pub(crate) enum Answer {
    Root(Response),
    View(Box<View>),
    LastCommits(SortedMap<GroupId, Revision>),
    Shard(Reply),
    /// The shard was split, and takes no more questions.
    Retired,
    Verdict(Verdict),
    Done,
}

/// Root at one revision.
pub(crate) struct View {
    pub(crate) revision: Revision,
    pub(crate) compacted: Revision,
    pub(crate) prefix_compaction: PrefixCompaction,
    pub(crate) floor: Revision,
    pub(crate) level: Level,
    pub(crate) auth: Arc<AuthTable>,
    pub(crate) directory: Arc<Directory>,
    pub(crate) members: Arc<Membership>,
    /// The leases that were asked for.
    pub(crate) leases: SortedMap<LeaseId, LeaseStatus>,
    /// The footprints of those, as far as they are known.
    pub(crate) footprints: SortedMap<LeaseId, Cover>,
    /// All leases, if they were asked for.
    pub(crate) all_leases: Vec<LeaseId>,
}

impl View {
    /// The revision before which a range cannot be read.
    pub(crate) fn compacted_in(&self, range: &KeyRange) -> Revision {
        self.prefix_compaction.of_range(range, self.compacted)
    }

    /// Whether a key may be bound to a lease that was asked for.
    pub(crate) fn has_lease(&self, id: LeaseId) -> bool {
        id == LeaseId(0) || self.leases.get(&id).is_some_and(|it| it.left_seconds.is_some())
    }
}

/// What all tasks know without a call.
#[derive(Default)]
pub(crate) struct Surroundings {
    pub(crate) directory: RefCell<Arc<Directory>>,
    /// For how long the node has run.
    pub(crate) now: Cell<Duration>,
    /// How many bytes of answers they have gathered.
    held: Cell<usize>,
    /// The part of the memory budget for those answers.
    pub(crate) budget_bytes: Cell<usize>,
    pub(crate) holders: Holders,
}

/// The result of a task.
pub(crate) enum Output {
    Keys(RequestId, Result<Response, Error>),
    Reply(RequestId, NodeResponse),
    LongRange(RequestId, Box<LongRange>),
    Background(Job),
    Batch(Sent),
}

/// The means by which a task acts.
pub(crate) struct Task {
    mailbox: Mailbox<Call, Result<Answer, Error>>,
    surroundings: Rc<Surroundings>,
    /// How many keys it has passed over since its last pause.
    work: Cell<usize>,
    /// How many bytes of an answer it has gathered.
    held: Cell<usize>,
    /// Names it among the tasks of all nodes: its node, that one's run, and its number.
    pub(crate) name: [u64; 3],
    pub(crate) mutants: Mutants,
    config: Arc<Config>,
    began: Duration,
    /// Whether the cluster had batches, reservations and footprints when it began.
    pub(crate) has_batches: bool,
    /// Whether the node has just applied an entry of root that this task has proposed. Then the next view is fresh.
    pub(crate) is_caught_up: Cell<bool>,
    /// Whether its writes have taken effect, so that the client cannot ask for their answer again.
    pub(crate) has_committed: Cell<bool>,
}

impl Task {
    /// The node's settings.
    pub(crate) fn config(&self) -> &Config {
        &self.config
    }

    /// Its name in root's queue of reservations.
    pub(crate) fn holder(&self) -> Holder {
        let [node, run, task] = self.name;
        Holder { node, run, task }
    }

    pub(crate) fn holders(&self) -> &Holders {
        &self.surroundings.holders
    }

    /// For how long it has run.
    pub(crate) fn age(&self) -> Duration {
        self.surroundings.now.get() - self.began
    }

    /// Makes a call now. The answer may be awaited later.
    pub(crate) fn call(&self, call: Call) -> impl Future<Output = Result<Answer, Error>> + use<> {
        self.mailbox.call(call)
    }

    /// The newest directory that the node has.
    pub(crate) fn directory(&self) -> Arc<Directory> {
        self.surroundings.directory.borrow().clone()
    }

    /// Root as this node has it; with `is_fresh`, with all that was acknowledged before this call. `leases` is as in
    /// [`Call::View`].
    pub(crate) async fn view(
        &self,
        is_fresh: bool,
        leases: Option<Vec<LeaseId>>,
    ) -> Result<View, Error> {
        if is_fresh && !self.is_caught_up.take() && !self.mutants.has("reads_at_an_old_revision") {
            self.mailbox.call(Call::CatchUp).await.map_err(not_done)?;
        }
        match self.mailbox.call(Call::View(leases)).await? {
            Answer::View(view) => Ok(*view),
            _ => Err(WRONG_REPLY),
        }
    }

    /// The revision of each shard's last commit.
    pub(crate) async fn last_commits(&self) -> Result<SortedMap<GroupId, Revision>, Error> {
        match self.mailbox.call(Call::LastCommits).await? {
            Answer::LastCommits(last) => Ok(last),
            _ => Err(WRONG_REPLY),
        }
    }

    /// Has root execute a command.
    pub(crate) async fn command(
        &self,
        user: Option<&Principal>,
        command: &Command,
    ) -> Result<Response, Error> {
        self.propose(Call::Propose(wire::encode_for(user, command))).await
    }

    /// Proposes the next directory.
    pub(crate) async fn change_directory(&self, next: Directory) -> Result<(), Error> {
        self.propose(Call::ChangeDirectory(Box::new(next))).await.map(drop)
    }

    async fn propose(&self, call: Call) -> Result<Response, Error> {
        match self.mailbox.call(call).await? {
            Answer::Root(response) => Ok(response),
            _ => Err(WRONG_REPLY),
        }
    }

    /// Asks a shard now. The reply may be awaited later; there is none if the shard was split meanwhile. It is `Conflict` if the
    /// shard has dropped a revision that the view still had.
    pub(crate) fn ask(
        &self,
        group: GroupId,
        kind: Kind,
    ) -> impl Future<Output = Result<Option<Reply>, Error>> + use<'_> {
        self.ask_by(Call::Shard(group, kind))
    }

    /// The same for any call that a shard answers.
    pub(crate) fn ask_by(
        &self,
        call: Call,
    ) -> impl Future<Output = Result<Option<Reply>, Error>> + use<'_> {
        let answer = self.mailbox.call(call);
        async move {
            let Answer::Shard(reply) = answer.await? else { return Ok(None) };
            if reply.is_compacted {
                return Err(StoreError::Conflict.into());
            }
            let bytes: usize = reply.items.iter().map(|it| it.kv.value.len()).sum();
            let keys = reply.items.len().max(reply.count as usize) + bytes / BYTES_PER_KEY;
            let work = self.work.get() + keys + 1;
            let is_long = work >= Allowance::SHORT.keys || reply.next.is_some();
            self.work.set(if is_long { 0 } else { work });
            if is_long {
                self.mailbox.call(Call::Pause).await?;
            }
            Ok(Some(reply))
        }
    }

    /// Says that it has gathered so many bytes of its answer. It is refused if all tasks together have too many.
    ///
    /// A short answer is never refused. One that is larger than all others together may pass the budget, so that one finishes.
    pub(crate) fn hold(&self, bytes: usize) -> Result<(), Error> {
        let all = self.surroundings.held.get() - self.held.get() + bytes;
        let is_over_budget =
            all > self.surroundings.budget_bytes.get().max(2 * bytes) && !self.has_committed.get();
        if (is_over_budget || all > HELD_BYTES_MAX) && bytes > Allowance::SHORT.bytes {
            return Err(Error::TooManyRequests);
        }
        self.surroundings.held.set(all);
        self.held.set(bytes);
        Ok(())
    }

    /// Makes attempts until one meets no conflict. Each is told how many were before it.
    pub(crate) async fn attempts<T>(
        &self,
        mut attempt: impl AsyncFnMut(u32) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let now = || self.surroundings.now.get();
        let deadline = now() + self.config.raft.request_timeout;
        for before in 0..ATTEMPTS_MAX {
            match attempt(before).await {
                Err(Error::Store(StoreError::Conflict)) if now() < deadline => {}
                outcome => return outcome,
            }
        }
        Err(StoreError::Conflict.into())
    }
}

/// For a call of root that changes no key, also if it has timed out.
pub(crate) fn not_done(error: Error) -> Error {
    if error == Error::TimedOut { Error::NoLeader } else { error }
}

impl Ranges {
    /// Starts a task.
    pub(crate) fn start(&mut self, root: &Root, work: impl FnOnce(Task) -> Work<Output>) {
        let config = &self.config.raft;
        self.tasks.start(|mailbox| {
            work(Task {
                name: [config.me.0, root.raft().boot(), mailbox.task()],
                mailbox,
                surroundings: self.surroundings.clone(),
                mutants: config.mutants,
                config: self.config.clone(),
                began: self.surroundings.now.get(),
                has_batches: root.store().level() >= BATCHES,
                is_caught_up: Cell::new(false),
                has_committed: Cell::new(false),
                work: Cell::new(0),
                held: Cell::new(0),
            })
        });
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        self.surroundings.held.update(|all| all - self.held.get());
        self.holders().end(self.holder());
    }
}
