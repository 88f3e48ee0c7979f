//! A client of the node's eventual keys, which also knows their prefixes. Only a change of the prefixes needs a majority.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use quorate_core::UnixMillis;
use quorate_duties::LocalNode;
use quorate_kv::error::Error as StoreError;
use quorate_kv::request::Level;
use quorate_redis::reserved::Prefixes;
use tokio::sync::watch;

use crate::{
    AskMachine, AwaitDirectory, DeclarationStep, Directory, Error, EventualRefusal, EventualStatus,
    GetMachineStats, PrefixDirectory, machine,
};

/// How long a request waits for an engine that is being created, or for the feature level of a new cluster.
const READY_WITHIN: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_millis(20);

/// See the module.
#[derive(Debug)]
pub struct EventualClient {
    node: LocalNode,
    directory: watch::Sender<Arc<Directory>>,
    /// How many prefixes are active.
    active: AtomicU64,
    /// The version of the catalog.
    version: AtomicU64,
}

/// Why the prefixes were not changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PrefixChangeError {
    /// The declaration is invalid.
    #[error(transparent)]
    Refused(#[from] EventualRefusal),
    /// The cluster lacks the feature level.
    #[error(
        "a prefix can be eventual only once all members are upgraded, and run with the Redis API"
    )]
    BeforeUpgrade,
    /// The cluster lacks the feature level for expiry, and for undeclaring.
    #[error(
        "a prefix can allow expiry or be undeclared only at feature level 19; upgrade all members first"
    )]
    BeforeLifetimes,
    /// Root did not take the change. After [`Error::TimedOut`] and [`Error::Stopped`] it may have happened.
    #[error(transparent)]
    Node(#[from] Error),
}

impl EventualClient {
    /// It knows no prefix until it is [told](EventualClient::learn).
    pub fn new(node: LocalNode) -> Self {
        EventualClient {
            node,
            directory: watch::Sender::default(),
            active: AtomicU64::new(0),
            version: AtomicU64::new(0),
        }
    }

    /// How many prefixes are active. This is cheap enough for each command.
    #[inline]
    pub fn active_count(&self) -> u64 {
        self.active.load(Ordering::Acquire)
    }

    /// Rises with each change of the prefixes. This is cheap enough for each command.
    #[inline]
    pub fn version(&self) -> u64 {
        self.version.load(Ordering::Acquire)
    }

    /// The state of the node's machine a moment ago.
    pub fn last_stats(&self) -> Option<machine::Stats> {
        self.node.state::<EventualStatus>().stats.borrow().clone()
    }

    /// The newest directory that it was told.
    pub fn directory(&self) -> Arc<Directory> {
        self.directory.borrow().clone()
    }

    /// The active prefixes in that directory.
    pub fn prefixes(&self) -> Prefixes {
        Prefixes::new(
            self.directory().eventual().iter().flat_map(|it| it.active()).map(|it| &it.prefix),
        )
    }

    /// The active prefixes whose keys may expire.
    pub fn expiring_prefixes(&self) -> Prefixes {
        let directory = self.directory();
        let active = directory.eventual().into_iter().flat_map(|it| it.active());
        Prefixes::new(active.filter(|it| it.allows_expiry).map(|it| &it.prefix))
    }

    /// Waits until it is told a directory that is as described.
    pub async fn await_directory(&self, is_so: impl Fn(&Directory) -> bool) {
        // This fails only without a sender, and `self` has one.
        let _ = self.directory.subscribe().wait_for(|it| is_so(it)).await;
    }

    /// Takes a directory, unless it has a newer one.
    pub fn learn(&self, directory: Arc<Directory>) {
        let active = directory.eventual().map_or(0, |it| it.active().count());
        self.directory.send_if_modified(|known| {
            let is_newer = directory.version > known.version;
            if is_newer {
                self.active.store(active as u64, Ordering::Release);
                self.version
                    .store(directory.eventual().map_or(0, |it| it.version), Ordering::Release);
                *known = directory;
            }
            is_newer
        });
    }

    /// The node's directory, once that has another version than `known`.
    ///
    /// # Errors
    /// If the node has stopped.
    pub async fn next_directory(&self, known: Option<u64>) -> Result<Arc<Directory>, Error> {
        let directory = self.node.call(AwaitDirectory(known)).await?;
        self.node.await_told(directory.version, 0).await;
        Ok(directory)
    }

    /// A directory with all acknowledged changes.
    ///
    /// # Errors
    /// If no majority answers.
    pub async fn newest_directory(&self) -> Result<Arc<Directory>, Error> {
        self.node.members(true).await?;
        let directory = self.next_directory(None).await?;
        self.learn(directory.clone());
        Ok(directory)
    }

    /// Makes a change of the newest directory, unless that has it already.
    ///
    /// # Errors
    /// See [`PrefixChangeError`].
    pub async fn change(&self, change: DeclarationStep) -> Result<(), PrefixChangeError> {
        let deadline = self.node.uptime() + READY_WITHIN;
        loop {
            self.node.members(true).await?;
            let cluster = self.node.cluster(false).await?;
            if self.node.write_gate().is_closed() {
                return Err(Error::Fenced.into());
            }
            let error =
                match change.apply(&cluster.directory, &cluster.members, Level(cluster.level)) {
                    Ok(_) => match self.node.call(change.clone()).await {
                        Err(error @ Error::Store(StoreError::DirectoryChanged)) => error.into(),
                        outcome => return Ok(outcome?),
                    },
                    Err(
                        error @ (PrefixChangeError::BeforeUpgrade
                        | PrefixChangeError::BeforeLifetimes),
                    ) => error,
                    Err(error) => return Err(error),
                };
            if self.node.uptime() >= deadline {
                return Err(error);
            }
            self.node.sleep(PAUSE).await;
        }
    }

    /// Executes a command on a key.
    ///
    /// # Errors
    /// [`Error::Fenced`] for a write in a fenced cluster. After any other error, the command may have happened.
    pub async fn execute(
        &self,
        key: bytes::Bytes,
        command: machine::Command,
    ) -> Result<machine::Response, Error> {
        if command.is_write() && self.node.write_gate().is_closed() {
            return Err(Error::Fenced);
        }
        if command.grows_data() && self.is_disk_full() {
            return Ok(Err(machine::Error::Full));
        }
        let request =
            |now| machine::Request::Key { key: key.clone(), command: command.clone(), now };
        let outcome = self.ask(request).await;
        self.node.write_gate().acknowledge(command.is_write(), outcome)
    }

    /// Lists some keys of a prefix.
    ///
    /// # Errors
    /// If the node has stopped.
    pub async fn scan(
        &self,
        prefix: u32,
        cursor: u32,
        count: u32,
    ) -> Result<machine::Response, Error> {
        self.ask(|_| machine::Request::Scan { prefix: machine::PrefixId(prefix), cursor, count })
            .await
    }

    /// The state of the node's machine, which is also told whether it may take more data.
    ///
    /// # Errors
    /// If the node has stopped.
    pub async fn stats(&self, space: machine::Space) -> Result<Option<machine::Stats>, Error> {
        self.node.call_loop(self.node.loop_of_guest().await, GetMachineStats(space)).await
    }

    /// Whether this node's disk is full.
    pub fn is_disk_full(&self) -> bool {
        self.node.is_disk_full()
    }

    async fn ask(
        &self,
        request: impl Fn(UnixMillis) -> machine::Request,
    ) -> Result<machine::Response, Error> {
        if self.node.is_standby() {
            return Box::pin(crate::standby::read(&self.node, request(UnixMillis(0)))).await;
        }
        let mut deadline = None;
        loop {
            let home = self.node.loop_of_guest().await;
            let response =
                self.node.call_loop(home, AskMachine(request(self.node.steady_time()))).await?;
            let is_early =
                matches!(response, Err(machine::Error::NoPrefix | machine::Error::NoExpiry));
            if !is_early
                || self.node.uptime()
                    >= *deadline.get_or_insert_with(|| self.node.uptime() + READY_WITHIN)
            {
                return Ok(response);
            }
            self.node.sleep(PAUSE).await;
        }
    }
}
