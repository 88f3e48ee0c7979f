//! The registry's writes, and the state machine that executes one.
//!
//! A write is planned on a view, which may be stale. Its transaction has a condition for each key that the plan has read. If one
//! fails, the view catches up and the write is planned again. A plan without a transaction proves nothing about the store, so its
//! outcome counts only if the view has every change that was committed before the write began.

use std::collections::VecDeque;
use std::sync::Arc;

use quorate_kv::error::Error as StoreError;
use quorate_kv::request::{Command, LeaseId, Level, Response, Revision};

use crate::layout::Section;
use crate::nodes::{is_on_host, local_id};
use crate::plan::{self, Leases, Plan};
use crate::queries::PreparedQuery;
use crate::records::{Check, CheckKind, Instance, Node, Session, Status, Value};
use crate::rights::{MissingRight, Rights};
use crate::view::{Entry, Name, Stored, View};

/// The most checks of one instance, of the shared node, of one session, or in one request. One transaction may write them all.
pub const CHECKS_MAX: usize = 128;
/// The most checks of a host itself. Range deletions remove their records, but each TTL's lease needs its own revocation.
pub const HOST_CHECKS_MAX: usize = 1024;
/// Past this [size](View::bytes), a write that makes the registry larger is refused.
pub const REGISTRY_BYTES_MAX: usize = 256 << 20;
/// The feature level from which on there may be hosts, prepared queries and extended probes.
const HOSTS_LEVEL: Level = Level(19);
/// The feature level from which on a check may have a [`CheckKind`].
pub const KINDS_LEVEL: Level = Level(21);
/// How often a write is planned again after a conflict.
const CONFLICTS_MAX: u32 = 100;

/// A change of the registry. The [ids](crate::nodes) of instances and checks name their node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Write {
    /// Adds or replaces an instance and some of its checks. A check that exists keeps its status.
    Register {
        /// The instance's id.
        id: String,
        /// The instance.
        instance: Box<Instance>,
        /// The checks by their ids. Their `instance` and `service` are filled in.
        checks: Vec<(String, Check)>,
        /// Whether the instance's other checks are removed.
        replaces_checks: bool,
    },
    /// Removes an instance with its checks.
    Deregister(String),
    /// Adds or replaces a check. Its `service` is filled in.
    RegisterCheck(String, Box<Check>),
    /// Removes a check.
    DeregisterCheck(String),
    /// Sets the status of a TTL check, and restarts its TTL. A host's agent also reports the results of its probes with this.
    UpdateCheck {
        /// The check.
        id: String,
        /// Its status.
        status: Status,
        /// Its output.
        output: String,
    },
    /// Begins the maintenance of an instance or a node with a reason, or ends it.
    Maintenance(String, Option<String>),
    /// Adds or replaces the node of an agent, and begins its lease.
    Join(Box<Heartbeat>),
    /// Adds or replaces records without an agent.
    RegisterExternal(Box<Registration>),
    /// Removes a record from the catalog, if it exists.
    Remove(Removal),
    /// One operation on configuration keys. Its outcome has no entries.
    Key(KeyOperation),
    /// Operations on configuration keys: all, or none.
    Transaction(Vec<KeyOperation>),
    /// Creates a session with a new id.
    CreateSession(String, Session),
    /// Restarts the TTL of a session.
    RenewSession(String),
    /// Ends a session, and releases or deletes its keys.
    DestroySession(String),
    /// Creates or replaces a prepared query.
    SetQuery {
        /// The query's id.
        id: String,
        /// The query.
        query: Box<PreparedQuery>,
        /// Whether the id was just drawn. Otherwise the query must exist.
        is_new: bool,
    },
    /// Removes a prepared query.
    DeleteQuery(String),
    /// What the leader does by itself.
    Duty(Duty),
}

/// An agent's description of its host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Heartbeat {
    /// The host.
    pub node: Node,
    /// How long the host's [lease](crate::leases) lasts without another heartbeat.
    pub ttl_ms: u64,
    /// How long the host stays in the catalog after its lease has ended.
    pub reap_after_ms: u64,
}

/// The records of a `catalog/register`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Registration {
    /// The node of the other records.
    pub node: Node,
    /// Whether a node that exists stays as it is.
    pub keeps_node: bool,
    /// An instance with its id.
    pub instance: Option<(String, Instance)>,
    /// Checks with their ids. Their `service` is filled in, and their status replaces the stored one.
    pub checks: Vec<(String, Check)>,
}

/// The subject of a `catalog/deregister`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Removal {
    /// A node by its key, with all its instances and checks. Its sessions end.
    Node(String),
    /// An instance by its id, with its checks.
    Instance(String),
    /// A check by its id.
    Check(String),
}

/// A write that [`Duties`](crate::duties::Duties) asks for. It does nothing if its reason is gone, so it is safe to repeat, and
/// safe on a node that does not lead any more.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Duty {
    /// Makes a TTL check critical that has lost its lease.
    ExpireCheck(Name),
    /// Ends the lease of a node that began at a revision, and makes the check of its agent critical.
    ExpireNode(Name, Revision),
    /// Raises the index of the members' service.
    NoteMembers,
    /// Deregisters the instance of a check that has been critical since a revision, or the node of an agent's check.
    Reap(Name, Revision),
    /// Ends a session that has lost its lease or a check. Releases the keys of one that has ended.
    EndSession(Name),
    /// Ends the lock delay of a key that began at a revision.
    EndDelay(Name, Revision),
    /// Deletes tombstones that were written at these revisions.
    Prune(Vec<(Section, Name, Revision)>),
    /// Writes the floor of all indexes, after a deletion without a tombstone or a time without space.
    RaiseFloor,
}

/// An operation on a configuration key, or on a prefix.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyOperation {
    /// What is done.
    pub verb: Verb,
    /// The key or the prefix.
    pub key: String,
    /// The new value, for verbs that write one.
    pub value: Value,
}

/// The verbs of Consul's transactions. An index is a key's revision of its last write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verb {
    /// Writes the value.
    Set,
    /// Writes it if the key has this index; 0 for an absent key.
    Cas(u64),
    /// Writes it, and acquires the key for a session.
    Lock(String),
    /// Writes it, and releases the key that a session holds.
    Unlock(String),
    /// Reads the key, which must exist.
    Get,
    /// Reads the key. An absent key gives an entry without a value.
    GetOrEmpty,
    /// Reads all keys with the prefix.
    GetTree,
    /// Demands this index.
    CheckIndex(u64),
    /// Demands this holder.
    CheckSession(String),
    /// Demands that the key is absent.
    CheckNotExists,
    /// Deletes the key.
    Delete,
    /// Deletes all keys with the prefix.
    DeleteTree,
    /// Deletes the key if it has this index.
    DeleteCas(u64),
}

/// The result of a write that was not refused.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Outcome {
    /// It has happened.
    #[default]
    Done,
    /// The entries that a transaction has read or written. Only those of reads have data.
    Entries(Vec<Entry>),
    /// The session that was renewed.
    Session(Arc<Stored<Session>>),
    /// Nothing has happened, because the operations at these places have failed, for these reasons.
    Failed(Vec<(usize, String)>),
}

/// Why a write did not happen.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// No node has this key.
    #[error("Missing node registration: the catalog has no node {0:?}")]
    UnknownNode(String),
    /// Another agent holds the lease of the node with this name.
    #[error(
        "the node name {0:?} belongs to a running agent with another ID; choose another name, or stop that agent"
    )]
    NodeTaken(String),
    /// No instance has this id.
    #[error("Unknown service ID {:?}", local_id(.0))]
    UnknownInstance(String),
    /// No check has this id.
    #[error("Unknown check ID {:?}", local_id(.0))]
    UnknownCheck(String),
    /// The check is of another kind.
    #[error("CheckID {:?} does not have associated TTL", local_id(.0))]
    NoTtl(String),
    /// The session to renew does not exist.
    #[error("Session id '{}' not found", .0.escape_debug())]
    UnknownSession(String),
    /// The session that is to acquire a key does not exist.
    #[error("invalid session {0:?}")]
    InvalidSession(String),
    /// A new session names a check that is critical or absent.
    #[error("Check {:?} is missing or in critical state", local_id(.0))]
    UnhealthyCheck(String),
    /// No prepared query has this id.
    #[error("no prepared query has the ID {0:?}")]
    UnknownQuery(String),
    /// Another prepared query has this name.
    #[error("another prepared query has the name {0:?}")]
    QueryNameTaken(String),
    /// See [`CHECKS_MAX`].
    #[error(
        "a host has at most {HOST_CHECKS_MAX} checks of its own, and an instance, a session or a request at most {CHECKS_MAX}"
    )]
    TooManyChecks,
    /// See [`REGISTRY_BYTES_MAX`].
    #[error("the registry is full: it holds {} MiB; delete keys or instances", REGISTRY_BYTES_MAX >> 20)]
    Full,
    /// Other writes have kept changing what this one reads.
    #[error("the request has kept meeting other writes; try again")]
    Contended,
    /// The caller lacks a right.
    #[error(transparent)]
    Denied(MissingRight),
    /// The store has refused a command.
    #[error(transparent)]
    Store(StoreError),
}

/// What the caller of a [`Writer`] does next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Has the store execute a command, and passes the result to [`Writer::answered`].
    Command(Command),
    /// Waits until the view has all that is committed now.
    Sync,
    /// Waits until the view has reached a revision.
    Reach(Revision),
    /// The write is over.
    Done(Result<Outcome, Refusal>),
}

/// Executes one write.
#[derive(Debug)]
pub struct Writer {
    write: Write,
    rights: Option<Rights>,
    leases: Leases,
    steps: VecDeque<Step>,
    /// The lease of the renewal in flight.
    renewing: Option<LeaseId>,
    /// The leases that were granted for the next transaction.
    granted: Vec<LeaseId>,
    /// Those whose transaction has failed. A TTL can be a year, so they are revoked. The last one's revocation is in flight.
    unused: Vec<LeaseId>,
    /// Whether the view has, or will have after the `steps`, all that was committed before the write began.
    is_synced: bool,
    is_committed: bool,
    has_space: bool,
    conflicts: u32,
}

impl Write {
    /// Whether a session or a check may end if this write is late.
    pub fn is_renewal(&self) -> bool {
        matches!(self, Write::RenewSession(_) | Write::UpdateCheck { .. })
    }

    /// The feature level that this write needs, and the feature that needs it.
    pub fn new_feature(&self) -> Option<(Level, &'static str)> {
        const PROBES: &str = "a check with GRPC, TCPUseTLS, TLSServerName or FailuresBeforeWarning";
        let of_check = |check: &Check| match &check.probe {
            Some(probe) => probe.is_extended().then_some((HOSTS_LEVEL, PROBES)),
            None => (check.kind() != CheckKind::Plain).then_some((KINDS_LEVEL, "a check's Type")),
        };
        match self {
            Write::Join(_) | Write::RegisterExternal(_) => {
                Some((HOSTS_LEVEL, "the first node in the catalog"))
            }
            Write::Register { checks, .. } => {
                checks.iter().filter_map(|(_, it)| of_check(it)).max()
            }
            Write::SetQuery { .. } => Some((HOSTS_LEVEL, "the first prepared query")),
            Write::RegisterCheck(_, check) => of_check(check),
            _ => None,
        }
    }
}

impl Verb {
    /// Whether it can change a key.
    pub fn writes(&self) -> bool {
        use Verb::{CheckIndex, CheckNotExists, CheckSession, Get, GetOrEmpty, GetTree};
        !matches!(
            self,
            Get | GetOrEmpty | GetTree | CheckIndex(_) | CheckSession(_) | CheckNotExists
        )
    }
}

impl Writer {
    /// New leases get ids that follow from `random`. `is_synced` says that the caller has just done a [`Step::Sync`].
    pub fn new(write: Write, random: u64, is_synced: bool) -> Self {
        let (leases, steps) = (Leases::new(random), VecDeque::new());
        Writer {
            write,
            rights: None,
            leases,
            steps,
            renewing: None,
            granted: Vec::new(),
            unused: Vec::new(),
            is_synced,
            is_committed: false,
            has_space: true,
            conflicts: 0,
        }
    }

    /// Checks each plan against a caller's rights. Another service may take an id between two plans.
    pub fn with_rights(self, rights: Rights) -> Self {
        Writer { rights: Some(rights), ..self }
    }

    /// The next step. The previous one must be complete.
    pub fn step(&mut self, view: &View) -> Step {
        if let Some(lease) = self.unused.last() {
            return Step::Command(Command::LeaseRevoke(*lease));
        }
        if self.steps.is_empty() {
            self.plan(view);
        }
        let step = self.steps.pop_front().expect("a plan has a step");
        if let Step::Command(Command::LeaseRenew(lease)) = step {
            self.renewing = Some(lease);
        }
        step
    }

    /// Removes the next steps if they revoke the leases that a commit has freed. The caller may send them together.
    pub fn take_revocations(&mut self) -> Vec<LeaseId> {
        let mut leases = Vec::new();
        while let Some(Step::Command(Command::LeaseRevoke(lease))) = self.steps.front() {
            leases.push(*lease);
            self.steps.pop_front();
        }
        leases
    }

    /// Takes the result of a [`Step::Command`].
    pub fn answered(&mut self, result: Result<Response, StoreError>) {
        if self.unused.pop().is_some() {
            return;
        }
        match (result, self.renewing.take()) {
            (Ok(Response::LeaseGrant(grant)), _) => self.granted.push(grant.id),
            (Ok(Response::LeaseRenew(renewal)), Some(lease)) => {
                self.leases.renewed.push(lease);
                // A renewal goes through the log, so it saves the linearizable read.
                if self.steps.is_empty() {
                    self.reach(renewal.revision);
                }
            }
            (Ok(Response::Txn(answer)), _) if answer.succeeded => self.committed(answer.revision),
            (Ok(Response::Txn(answer)), _) => {
                self.conflict();
                self.reach(answer.revision);
            }
            (Ok(_), _) => {}
            // Only revocations follow a commit, and a lease ends by itself too.
            (Err(_), _) if self.is_committed => {}
            (Err(StoreError::LeaseNotFound), Some(lease)) => {
                self.leases.ended.push(lease);
                self.conflict();
            }
            (Err(StoreError::LeaseNotFound | StoreError::LeaseExists), _) => self.conflict(),
            (Err(error), _) => {
                self.drop_plan();
                self.steps.push_back(Step::Done(Err(Refusal::Store(error))));
            }
        }
    }

    /// Takes the refusal of a command for lack of space. Returns whether the write goes on: it is planned once more, with only
    /// deletions if those are enough.
    pub fn lacks_space(&mut self) -> bool {
        self.drop_plan();
        // Only tombstones show that a tree which was read has lost a key.
        let reads_tree = matches!(&self.write, Write::Transaction(all) if all.iter().any(|it| it.verb == Verb::GetTree));
        !reads_tree && std::mem::take(&mut self.has_space)
    }

    /// Ends a write whose step has failed. Returns its outcome if it has happened all the same.
    pub fn abandon(mut self) -> Option<Outcome> {
        match self.steps.pop_back() {
            Some(Step::Done(Ok(outcome))) if self.is_committed => Some(outcome),
            _ => None,
        }
    }

    fn plan(&mut self, view: &View) {
        self.is_committed = false;
        if self.conflicts > CONFLICTS_MAX {
            return self.steps.push_back(Step::Done(Err(Refusal::Contended)));
        }
        if let Some(Err(missing)) = self.rights.as_ref().map(|it| it.authorize(view, &self.write)) {
            return self.steps.push_back(Step::Done(Err(Refusal::Denied(missing))));
        }
        let outcome = match plan::plan(view, &self.write, &mut self.leases, self.has_space) {
            Ok(Plan { commands, outcome }) if !commands.is_empty() => {
                self.steps.extend(commands.into_iter().map(Step::Command));
                return self.steps.extend(outcome.map(|outcome| Step::Done(Ok(outcome))));
            }
            planned => planned.map(|plan| plan.outcome.unwrap_or_default()),
        };
        let is_final = self.is_synced
            || matches!(self.write, Write::Duty(_))
            || view.mutants.has("answers_from_a_stale_view");
        self.steps.push_back(if is_final { Step::Done(outcome) } else { Step::Sync });
        self.is_synced = true;
    }

    /// The view catches up before the answer, so that a stale read on the same node sees the write.
    fn committed(&mut self, revision: Revision) {
        self.is_committed = true;
        self.granted.clear();
        self.reach(revision);
        let Some(Step::Done(Ok(Outcome::Entries(entries)))) = self.steps.back_mut() else { return };
        for entry in entries.iter_mut().filter(|entry| entry.value.modified == plan::PENDING) {
            let value = Arc::make_mut(&mut entry.value);
            value.modified = revision;
            value.created = value.created.min(revision);
        }
    }

    fn conflict(&mut self) {
        self.conflicts += 1;
        self.drop_plan();
    }

    fn drop_plan(&mut self) {
        self.steps.clear();
        self.unused.append(&mut self.granted);
    }

    fn reach(&mut self, revision: Revision) {
        self.is_synced = true;
        self.steps.push_front(Step::Reach(revision));
    }
}

/// The most checks of the instance or the node with this id. A maintenance and an agent's own check do not count.
pub fn checks_max(owner: &str) -> usize {
    if is_on_host(owner) && local_id(owner).is_empty() { HOST_CHECKS_MAX } else { CHECKS_MAX }
}
