//! The thread that keeps the view current. It reads from the disk, so it is no task of an event loop.
//!
//! It reads the store's history as a watch does, but at its own pace, so that other etcd writes pay little for the registry:
//!
//! - after a round without a change of the registry it pauses, unless a request waits;
//! - it takes the changes from the store's memory, where they are apart from the others;
//! - if the keys are in shards, it asks a shard only after a change of the registry. Until the registry has had a key, it reads
//!   no changes there, but only the empty range.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_frontend::node_client::Ranged;
use quorate_frontend::tasks;
use quorate_kv::error::Error as StoreError;
use quorate_kv::request::{KeyValue, RangeRequest, Revision};
use quorate_kv::store::{Changes, Portion};
use quorate_kv::watch::{History, Known, Wanted};
use quorate_registry::layout::{self, PREFIX, Section};
use quorate_registry::view::View;
use quorate_root::error::Error;

use crate::agent::Agent;

const IDLE_PAUSE: Duration = Duration::from_millis(10);
/// The pause while the registry has never had a key and users are not enabled, after a round that has passed over
/// [`BUSY_REVISIONS`] of other writes. With shards, each round takes a view of the store, and the writes after it must copy what
/// the view shares.
const UNUSED_PAUSE: Duration = Duration::from_millis(200);
const BUSY_REVISIONS: i64 = 16;
const ERROR_PAUSE: Duration = Duration::from_millis(100);
/// A read that takes longer waits for a shard that has no majority.
const LOCAL_READ_WITHIN: Duration = Duration::from_secs(1);
/// Readers of the view wait while one portion is applied.
const PORTION: Portion = Portion { changes: 1024, bytes: 4 << 20 };

/// Where the follower runs. Its reads block: they wait for the disk, and for shards.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ViewRunner {
    /// On a thread of its own, as in a server.
    Thread,
    /// As a task of the node, which hands the reads that may wait for shards to `run_blocking`. The simulator has no other way.
    Task,
}

#[derive(Clone)]
struct Follower {
    agent: Arc<Agent>,
    /// The version of the users and roles in the last round; none before the first load.
    known_auth: Option<u64>,
    has_seen_keys: bool,
}

pub(crate) fn start(agent: Arc<Agent>) {
    let follower = Follower { agent, known_auth: None, has_seen_keys: false };
    if follower.agent.runner == ViewRunner::Task {
        return follower.agent.node().clone().spawn("registry view", follower.run());
    }
    let run = || match tokio::runtime::Builder::new_current_thread().enable_time().build() {
        Ok(runtime) => runtime.block_on(tasks::supervised("registry view", follower.run())),
        Err(error) => tracing::error!(%error, "cannot follow the service registry"),
    };
    if let Err(error) = std::thread::Builder::new().name("registry".into()).spawn(run) {
        tracing::error!(%error, "cannot follow the service registry; raise the limit on threads");
    }
}

impl Follower {
    async fn run(mut self) {
        let (node, mut is_failing) = (self.agent.node().clone(), false);
        loop {
            let before = self.agent.read(View::revision);
            let round = self.round().await;
            let is_busy = self.agent.read(View::revision).0 >= before.0 + BUSY_REVISIONS;
            // Requests that are not linearizable are checked against the users of the last round.
            let is_unused = !self.has_seen_keys && !self.agent.users().borrow().is_enabled();
            let pause = if is_busy && is_unused { UNUSED_PAUSE } else { IDLE_PAUSE };
            match &round {
                Ok(true) => {}
                Ok(false) => _ = node.timeout(pause, self.agent.hurry.notified()).await,
                Err(Error::Stopped) => return,
                Err(error) => {
                    if !is_failing {
                        tracing::info!(%error, "the service registry waits for its keys to be readable");
                    }
                    node.sleep(ERROR_PAUSE).await;
                }
            }
            is_failing = round.is_err();
        }
    }

    /// Waits for news in the store, and takes them. Returns whether there were changes of the registry.
    async fn round(&mut self) -> Result<bool, Error> {
        let (node, revision) = (self.agent.node(), self.agent.read(View::revision));
        let history = match self.known_auth {
            Some(auth) => node.reserved_history(Known { revision, auth }).await?,
            None => node.history(None).await?,
        };
        self.agent.update_users(&history.auth);
        let mut has_changed = false;
        while let from = self.agent.read(View::revision).next()
            && from <= history.now
        {
            let is_kept = (from > history.compacted || from > history.whole_after)
                && from > history.prefix_compaction.0;
            let read = if (self.has_seen_keys || history.is_of_reserved_keys) && is_kept {
                let (follower, past) = (self.clone(), history.clone());
                Some(self.block(history.is_sharded, move || follower.changes(&past, from)).await)
            } else {
                None
            };
            match read {
                None | Some(Err(Error::Store(StoreError::Compacted))) => {
                    if let Err(error) = self.load(None).await {
                        self.load_older(&history).await?;
                        return Err(error);
                    }
                    break;
                }
                Some(changes) => {
                    let Changes { events, upto } = changes?;
                    has_changed |= !events.is_empty();
                    self.has_seen_keys |= has_changed;
                    self.agent.update(|view| view.apply(&events, upto));
                }
            }
        }
        self.known_auth = Some(history.auth.version());
        Ok(has_changed)
    }

    /// Executes a read that blocks.
    async fn block<T: Send + 'static>(
        &self,
        may_ask_shards: bool,
        read: impl FnOnce() -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        match self.agent.runner {
            ViewRunner::Task if may_ask_shards => self.agent.node().run_blocking(read).await?,
            ViewRunner::Task | ViewRunner::Thread => read(),
        }
    }

    fn changes(&self, history: &History, from: Revision) -> Result<Changes, Error> {
        let holds = |key: &Bytes| key.starts_with(PREFIX.as_bytes());
        let wanted = Wanted::new(&layout::everything, &holds);
        self.agent.node().read_changes(history, from, PORTION, wanted)
    }

    /// After a restart without a majority, a shard may not know that its last entries are committed, and cannot be read at root's
    /// revision. A node without a view then takes the newest revision that it can read.
    async fn load_older(&mut self, history: &History) -> Result<(), Error> {
        if !history.is_sharded || self.agent.read(View::is_loaded) {
            return Ok(());
        }
        let compacted = history.prefix_compaction.of_all_keys(history.compacted);
        let (mut low, mut high, mut newest) = (compacted.0.max(1), history.now.0, None);
        while low <= high {
            let middle = low + (high - low) / 2;
            let count = RangeRequest { count_only: true, ..local_read(Some(Revision(middle))) };
            match self.agent.node().timeout(LOCAL_READ_WITHIN, self.agent.node().read(count)).await
            {
                Some(Ok(_)) => (low, newest) = (middle + 1, Some(Revision(middle))),
                _ => high = middle - 1,
            }
        }
        if newest.is_some() { self.load(newest).await } else { Ok(()) }
    }

    /// Reads all keys as this node has them, so that a node without a majority has a view too.
    async fn load(&mut self, at: Option<Revision>) -> Result<(), Error> {
        let answer = self.agent.node().read(local_read(at)).await?;
        let is_long = matches!(answer, Ranged::Long(_));
        let (kvs, has_keys, revision) = self.block(is_long, || gather(answer)).await?;
        if has_keys {
            // The keys may be newer than this round's users, and a user who has lost access since must not see them.
            self.agent.update_users(&self.agent.node().history(None).await?.auth);
        }
        self.has_seen_keys |= has_keys;
        self.agent.update(|view| view.load(&kvs, at.unwrap_or(revision)));
        Ok(())
    }
}

fn local_read(revision: Option<Revision>) -> RangeRequest {
    RangeRequest { serializable: true, revision, ..RangeRequest::of(layout::everything()) }
}

/// The [`needed`] keys of an answer, whether it has any key, and its revision.
fn gather(answer: Ranged) -> Result<(Vec<KeyValue>, bool, Revision), Error> {
    let (mut kvs, mut has_keys) = (Vec::new(), false);
    let mut take = |kv| {
        has_keys = true;
        kvs.extend(needed(kv));
        ControlFlow::<()>::Continue(())
    };
    let revision = match answer {
        Ranged::Answer { range, .. } => {
            let _ = range.kvs.into_iter().try_for_each(&mut take);
            range.revision
        }
        Ranged::Long(read) => {
            let mut reader = read.reader();
            let revision = reader.count()?.revision;
            reader.read(&mut take)?;
            revision
        }
    };
    Ok((kvs, has_keys, revision))
}

/// Drops what the view would skip, so that the keys of others take no memory meanwhile.
fn needed(mut kv: KeyValue) -> Option<KeyValue> {
    if !Section::of(&kv.key)?.0.keeps(&kv.value) {
        kv.value = Bytes::new();
    }
    Some(kv)
}
