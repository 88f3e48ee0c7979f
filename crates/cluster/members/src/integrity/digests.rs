//! Computes the digests of this node's replicas for the nodes that compare them.
//!
//! A digest reads a whole replica, which may take minutes. So one is computed at a time, and the caller asks again
//! until it is there.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use quorate_core::GroupId;
use quorate_duties::replicas::LocalReplica;
use quorate_frontend::node_client::NodeClient;
use quorate_node::care::{Answer, Task};
use quorate_raft::Index;
use quorate_runtime::tasks;
use tokio::sync::{Notify, Semaphore};

/// How many digests may be wanted at a time. Each holds a view, and so the files of its moment.
const WANTED_MAX: usize = 64;
const ASK_EVERY: Duration = Duration::from_millis(50);
/// How long a replica may take to come to the entry. Its shard may have become idle before that.
const REACHED_WITHIN: Duration = Duration::from_secs(3);
/// How long a result waits for its caller.
const KEPT_FOR: Duration = Duration::from_secs(10);

/// What one node asks another about a shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ShardQuestion {
    /// The digest of its replica after an entry.
    Digest(GroupId, Index),
    /// That it compares its replica with the others. Any process can send this, so it is only a hint.
    Compare(GroupId),
}

/// The answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ShardDigest {
    /// Ask again.
    Pending,
    /// The replica has passed the entry, or did not come to it.
    Missed,
    /// There is no usable replica, or no digest was asked for.
    Unavailable,
    /// The digest, and the second one if the replica's kind and version have one.
    Hash(u64, Option<u64>),
}

/// The digests of one node. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct ShardDigests(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    client: NodeClient,
    /// Each with the time of its last change.
    wanted: Mutex<BTreeMap<(GroupId, Index), (ShardDigest, Instant)>>,
    computing: Semaphore,
    suspects: Mutex<BTreeSet<GroupId>>,
    has_suspects: Notify,
}

impl ShardDigests {
    pub(crate) fn new(client: NodeClient) -> Self {
        ShardDigests(Arc::new(Shared {
            client,
            wanted: Mutex::default(),
            computing: Semaphore::new(1),
            suspects: Mutex::default(),
            has_suspects: Notify::new(),
        }))
    }

    /// Answers immediately. A digest is given out once: a later question wants a new one.
    pub(crate) fn answer(&self, question: ShardQuestion) -> ShardDigest {
        let (group, index) = match question {
            ShardQuestion::Digest(group, index) => (group, index),
            ShardQuestion::Compare(group) => {
                let mut suspects = lock(&self.0.suspects);
                if suspects.len() < WANTED_MAX {
                    suspects.insert(group);
                }
                self.0.has_suspects.notify_one();
                return ShardDigest::Unavailable;
            }
        };
        let mut wanted = lock(&self.0.wanted);
        wanted.retain(|_, (it, at)| *it == ShardDigest::Pending || at.elapsed() < KEPT_FOR);
        match wanted.get(&(group, index)).copied() {
            Some((ShardDigest::Pending, _)) => ShardDigest::Pending,
            Some((digest, _)) => {
                wanted.remove(&(group, index));
                digest
            }
            None if wanted.len() >= WANTED_MAX => ShardDigest::Unavailable,
            None => {
                wanted.insert((group, index), (ShardDigest::Pending, Instant::now()));
                let shared = self.0.clone();
                tasks::spawn("replica digest", async move {
                    let digest =
                        shared.compute(group, index).await.unwrap_or(ShardDigest::Unavailable);
                    lock(&shared.wanted).insert((group, index), (digest, Instant::now()));
                });
                ShardDigest::Pending
            }
        }
    }

    /// Waits until other nodes suspect replicas here, and returns those.
    pub(super) async fn suspects(&self) -> BTreeSet<GroupId> {
        self.0.has_suspects.notified().await;
        std::mem::take(&mut lock(&self.0.suspects))
    }
}

impl Shared {
    async fn compute(&self, group: GroupId, index: Index) -> Option<ShardDigest> {
        let replicas = self.client.replicas().await.ok()?;
        let replica =
            replicas.into_iter().find(|it| it.info.group == group && it.info.kind.is_some())?;
        let (first, second) = match await_entry(&replica, index).await {
            Answer::Digest(parcel) => parcel.take()?,
            Answer::NotYet | Answer::Passed => return Some(ShardDigest::Missed),
            _ => return None,
        };
        let _permit = self.computing.acquire().await.ok()?;
        let compute = move || {
            let hash = first()?;
            second.map(|it| it()).transpose().map(|second| ShardDigest::Hash(hash, second))
        };
        let hash = tokio::task::spawn_blocking(compute).await.ok()?;
        if hash.is_err() {
            // The replica learns of damage when it next polls its engine.
            replica.ask(Task::Wake).await;
        }
        hash.ok()
    }
}

async fn await_entry(replica: &LocalReplica, index: Index) -> Answer {
    let began = Instant::now();
    loop {
        let answer = replica.ask(Task::DigestAt(index)).await;
        if answer != Answer::NotYet || began.elapsed() >= REACHED_WITHIN {
            replica.ask(Task::ForgetDigest(index)).await;
            return answer;
        }
        tokio::time::sleep(ASK_EVERY).await;
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // Nothing panics under these locks.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
