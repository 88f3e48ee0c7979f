//! The handle of the registry on one node.

use std::sync::{Arc, RwLock};
use std::time::Duration;

use futures_util::future::join_all;
use quorate_core::{NodeId, ignore_poison};
use quorate_duties::LocalNode;
use quorate_kv::auth::{AuthAnswer, AuthQuery, Principal, ROOT};
use quorate_kv::error::Error as StoreError;
use quorate_kv::request::{Command, LeaseId, Revision};
use quorate_kv::store::AuthTable;
use quorate_registry::records::Instance;
use quorate_registry::rights::Rights;
use quorate_registry::topic::{Changed, Topic};
use quorate_registry::view::{Stored, View};
use quorate_registry::write::{Outcome, Refusal, Step, Write, Writer};
use quorate_root::error::Error;
use tokio::sync::{Notify, watch};

use crate::follower::ViewRunner;
use crate::leader::{self, Leadership};
use crate::waiters::{Waiter, Waiters};

/// How long a request waits for the view to catch up with the node's store.
const CATCH_UP_WITHIN: Duration = Duration::from_secs(7);
/// For one write. The removal of a host may free a thousand leases, and the leader's next duties wait for it.
const REVOCATIONS_IN_FLIGHT_MAX: usize = 64;

/// The registry on one node.
#[derive(Debug)]
pub struct Agent {
    pub(crate) runner: ViewRunner,
    datacenter: &'static str,
    anonymous: LocalNode,
    root: LocalNode,
    view: RwLock<View>,
    /// The view's revision.
    revision: watch::Sender<Revision>,
    /// The users and roles in the node's store, at least as new as the view.
    users: watch::Sender<Arc<AuthTable>>,
    waiters: Arc<Waiters>,
    /// Ends the follower's pause, because a request waits for it.
    pub(crate) hurry: Notify,
    pub(crate) leadership: watch::Sender<Leadership>,
}

/// The right by which a write is made.
#[derive(Debug)]
pub enum Authority {
    /// None. The write is refused with `UserEmpty` if authentication is enabled.
    Anonymous,
    /// The rights of a client, as they were after an [`Agent::sync`].
    Client(Rights),
    /// The node's own.
    Node,
}

/// Why a write has no outcome.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WriteError {
    /// It did not happen.
    #[error(transparent)]
    Refused(Refusal),
    /// The node's error says whether it may have happened.
    #[error(transparent)]
    Node(#[from] Error),
}

impl Agent {
    /// Starts the agent of a node. It runs until the node stops.
    ///
    /// Every node has one, because any node can lead. Unless it `serves` clients, it loads its view only once it leads a
    /// cluster whose registry has keys.
    pub fn start(
        node: &LocalNode,
        runner: ViewRunner,
        serves: bool,
        datacenter: &'static str,
    ) -> Arc<Self> {
        let agent = Arc::new(Agent {
            runner,
            datacenter,
            anonymous: node.clone(),
            root: node.on_behalf_of(Principal::new(ROOT.into(), None)),
            view: RwLock::new(View::new(node.mutants()).in_datacenter(datacenter)),
            revision: watch::Sender::default(),
            users: watch::Sender::default(),
            waiters: Arc::default(),
            hurry: Notify::new(),
            leadership: watch::Sender::default(),
        });
        leader::start(&agent, serves);
        agent
    }

    /// This node.
    pub fn me(&self) -> NodeId {
        self.root.me()
    }

    /// The datacenter's name.
    pub fn datacenter(&self) -> &'static str {
        self.datacenter
    }

    /// Asks the node with root's permissions.
    pub fn node(&self) -> &LocalNode {
        &self.root
    }

    /// Reads the view as it is, also without a majority. Changes wait meanwhile, so `read` must be short.
    pub fn read<T>(&self, read: impl FnOnce(&View) -> T) -> T {
        let view = ignore_poison(self.view.read());
        read(&view)
    }

    /// A waiter that is woken by each change of a topic from now on. Get it before reading the view.
    pub fn waiter(&self, topic: Topic) -> Waiter {
        self.waiters.add(topic)
    }

    /// The users and roles. They mean nothing before the view is [loaded](Agent::loaded).
    pub fn users(&self) -> watch::Receiver<Arc<AuthTable>> {
        self.users.subscribe()
    }

    /// The [users](Agent::users) now.
    pub fn table(&self) -> Arc<AuthTable> {
        self.users.borrow().clone()
    }

    /// Root's leader, as this node has lately seen it.
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.leadership.subscribe()
    }

    /// Waits until the view is loaded. That needs no majority.
    ///
    /// # Errors
    /// `TimedOut` if the node cannot read the registry's keys.
    pub async fn loaded(&self) -> Result<(), Error> {
        self.reach(Revision(1)).await
    }

    /// Waits until the view and the users have all changes that are committed now. A read after this is linearizable.
    ///
    /// # Errors
    /// Those of a linearizable read.
    pub async fn sync(&self) -> Result<(), Error> {
        let is_local = self.root.mutants().has("syncs_without_a_majority");
        // This query needs no user and no shard. There is a key if authentication is enabled.
        let (_, read) = self.anonymous.ask(AuthQuery::TokenKey, is_local).await?;
        let users = (read.auth_revision, matches!(read.answer, AuthAnswer::TokenKey(Some(_))));
        self.catch_up(&self.users, |known| (known.revision(), known.is_enabled()) >= users).await?;
        self.reach(read.revision).await
    }

    /// Waits until the view has reached a revision.
    ///
    /// # Errors
    /// `TimedOut` if that takes too long.
    pub async fn reach(&self, revision: Revision) -> Result<(), Error> {
        self.catch_up(&self.revision, |reached| *reached >= revision).await
    }

    /// Executes a write. Afterwards the view has it.
    ///
    /// # Errors
    /// See [`WriteError`].
    pub async fn write(&self, write: Write, authority: Authority) -> Result<Outcome, WriteError> {
        self.loaded().await?;
        let is_anonymous = matches!(authority, Authority::Anonymous);
        let node = if is_anonymous { &self.anonymous } else { &self.root };
        let urgent = write.is_renewal().then(|| node.urgent());
        let node = urgent.as_ref().unwrap_or(node);
        let random = node.random();
        let mut writer = match authority {
            Authority::Client(rights) => Writer::new(write, random, true).with_rights(rights),
            Authority::Anonymous | Authority::Node => Writer::new(write, random, false),
        };
        loop {
            match self.read(|view| writer.step(view)) {
                Step::Command(command) => match node.command(command).await {
                    Ok((_, response)) => writer.answered(Ok(response)),
                    Err(Error::Store(error)) => writer.answered(Err(error)),
                    Err(Error::NoSpace) if writer.lacks_space() => {}
                    Err(error) => return writer.abandon().ok_or(error.into()),
                },
                Step::Sync => {
                    self.sync().await?;
                    if is_anonymous && self.users.borrow().is_enabled() {
                        return Err(WriteError::Refused(Refusal::Store(StoreError::UserEmpty)));
                    }
                }
                Step::Reach(revision) => {
                    let mut result = self.reach(revision).await;
                    if result.is_ok() {
                        result = revoke(node, writer.take_revocations()).await;
                    }
                    if let Err(error) = result {
                        return writer.abandon().ok_or(error.into());
                    }
                }
                Step::Done(result) => return result.map_err(WriteError::Refused),
            }
        }
    }

    /// Replaces the view's [members](View::members).
    pub fn set_members(&self, members: Vec<Arc<Stored<Instance>>>) {
        ignore_poison(self.view.write()).set_members(members);
    }

    /// Changes the view, and wakes those who wait for that.
    pub(crate) fn update(&self, change: impl FnOnce(&mut View) -> Changed) {
        let mut view = ignore_poison(self.view.write());
        let (changed, revision) = (change(&mut view), view.revision());
        drop(view);
        self.waiters.wake(&changed);
        self.revision.send_replace(revision);
    }

    pub(crate) fn update_users(&self, users: &Arc<AuthTable>) {
        if users.version() > self.users.borrow().version() {
            self.users.send_replace(users.clone());
        }
    }

    async fn catch_up<T>(
        &self,
        progress: &watch::Sender<T>,
        is_enough: impl Fn(&T) -> bool,
    ) -> Result<(), Error> {
        if is_enough(&progress.borrow()) {
            return Ok(());
        }
        let mut progress = progress.subscribe();
        let caught_up = async {
            while !is_enough(&progress.borrow_and_update()) {
                self.hurry.notify_one();
                // The wait cannot fail, because `self` owns the sender.
                let _ = progress.changed().await;
            }
        };
        self.root.timeout(CATCH_UP_WITHIN, caught_up).await.ok_or(Error::TimedOut)
    }
}

/// Ends leases that have no keys any more. One that has ended by itself is no error.
async fn revoke(node: &LocalNode, leases: Vec<LeaseId>) -> Result<(), Error> {
    for some in leases.chunks(REVOCATIONS_IN_FLIGHT_MAX) {
        let sending = Vec::from_iter(some.iter().map(|it| node.command(Command::LeaseRevoke(*it))));
        let mut errors = join_all(sending).await.into_iter().filter_map(Result::err);
        if let Some(error) = errors.find(|it| !matches!(it, Error::Store(_))) {
            return Err(error);
        }
    }
    Ok(())
}
