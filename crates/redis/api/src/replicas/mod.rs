//! Redis and Valkey servers that follow the cluster through this node. `docs/internals/redis-replicas.md` has the design.
//!
//! | module | what it does |
//! |---|---|
//! | this one | knows how far each replica has come, for `INFO`, `ROLE` and `WAIT` |
//! | `link.rs` | serves one replica's connection: the file, and then the changes |
//! | `outboxes.rs` | begins, reads and drops the replica's outboxes in the shards |
//! | `commands.rs` | turns changes into Redis commands |

mod commands;
pub(crate) mod link;
mod outboxes;

use std::fmt::Write;
use std::sync::atomic::AtomicU8;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::stream::{FuturesUnordered, StreamExt};
use quorate_core::{SortedMap, lock};
use quorate_redis::Slot;
use quorate_redis::capture::Outbox;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout};

use crate::keyspace::Keyspace;
use crate::resp::value::Value;
use outboxes::Outboxes;

/// For how long `INFO` and `ROLE` wait for the shards.
const SURVEY_WITHIN: Duration = Duration::from_secs(1);

/// The replicas of one node.
#[derive(Default)]
pub(crate) struct Replicas {
    links: Mutex<Vec<Arc<Replica>>>,
    /// The highest database that a replica is expected to have. Each file names it, so a replica with fewer refuses the file.
    last_database: AtomicU8,
}

/// A connected replica.
struct Replica {
    /// The id of its outboxes.
    id: u64,
    host: String,
    port: u16,
    progress: watch::Sender<Progress>,
    /// Has its link ask for an acknowledgement.
    wants_ack: Notify,
}

/// How far a replica has come. An offset counts the bytes of its own stream.
struct Progress {
    stage: Stage,
    /// For each shard, the number of the first change that is not in the stream up to `sent`.
    positions: SortedMap<Slot, u64>,
    sent: u64,
    acknowledged: u64,
    heard_at: Instant,
}

/// How far a replica is with its file.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Preparing,
    Sending,
    Loading,
    Online,
    Closed,
}

/// The node's offset, and its replicas with theirs.
pub(crate) struct Survey {
    offset: u64,
    replicas: Vec<(Arc<Replica>, u64)>,
    is_read_only: bool,
}

impl Replicas {
    /// A replica's offset equals the node's only if it has applied every write that was acknowledged before this call.
    pub(crate) async fn survey(&self, keyspace: &dyn Keyspace) -> Survey {
        let links = lock(&self.links).clone();
        let distances = join_all(links.iter().map(|it| it.distance(keyspace))).await;
        let offset = distances.iter().map(|(end, _)| *end).max().unwrap_or(0);
        // Each replica has a stream of its own, so the offsets are counted back from the longest.
        let offsets = distances.iter().map(|(_, behind)| behind.map_or(0, |it| offset - it));
        let replicas = links.into_iter().zip(offsets).collect();
        Survey { offset, replicas, is_read_only: keyspace.is_read_only() }
    }

    /// Waits until so many replicas have every write that was acknowledged before this call, and returns how many have.
    pub(crate) async fn await_copies(
        &self,
        keyspace: &dyn Keyspace,
        wanted: usize,
        patience: Duration,
    ) -> usize {
        let links = lock(&self.links).clone();
        let mut waits: FuturesUnordered<_> = links.iter().map(|it| it.catch_up(keyspace)).collect();
        let mut copies = 0;
        let counting = async {
            while copies < wanted
                && let Some(has_copy) = waits.next().await
            {
                copies += usize::from(has_copy.is_some());
            }
        };
        timeout(if patience.is_zero() { Duration::MAX } else { patience }, counting).await.ok();
        copies
    }

    fn add(&self, id: u64, host: String, port: u16) -> Arc<Replica> {
        let mut links = lock(&self.links);
        // Above 0, which is the offset of a replica that has no data yet.
        let sent = links.iter().map(|it| it.progress.borrow().sent).max().unwrap_or(1);
        let (stage, positions, heard_at) = (Stage::Preparing, SortedMap::new(), Instant::now());
        let progress =
            watch::Sender::new(Progress { stage, positions, sent, acknowledged: 0, heard_at });
        let replica = Arc::new(Replica { id, host, port, progress, wants_ack: Notify::new() });
        links.push(replica.clone());
        replica
    }

    fn remove(&self, replica: &Replica) {
        lock(&self.links).retain(|it| it.id != replica.id);
        replica.progress.send_modify(|it| it.stage = Stage::Closed);
    }
}

impl Replica {
    /// About where its stream will end with the changes so far, and how far it is behind that, unless it has no data yet.
    async fn distance(&self, keyspace: &dyn Keyspace) -> (u64, Option<u64>) {
        let outboxes = Outboxes { keyspace, id: self.id };
        let ends = timeout(SURVEY_WITHIN, outboxes.inspect()).await.ok().flatten();
        let progress = self.progress.borrow();
        let end = progress.sent + ends.map_or(1, |ends| progress.unsent_bytes(&ends));
        (end, (progress.stage == Stage::Online).then(|| end.saturating_sub(progress.acknowledged)))
    }

    /// Ends when it has acknowledged all changes so far. None if it has no data yet, or that cannot be known.
    async fn catch_up(&self, keyspace: &dyn Keyspace) -> Option<()> {
        let mut progress = self.progress.subscribe();
        let is_gone = |it: &Progress| it.stage != Stage::Online;
        if is_gone(&progress.borrow()) {
            return None;
        }
        let ends = Outboxes { keyspace, id: self.id }.inspect().await?;
        let is_sent = |it: &Progress| is_gone(it) || it.unsent_bytes(&ends) == 0;
        let offset = progress.wait_for(is_sent).await.ok()?.sent;
        self.wants_ack.notify_one();
        let reached =
            progress.wait_for(|it| is_gone(it) || it.acknowledged >= offset).await.ok()?;
        (!is_gone(&reached)).then_some(())
    }
}

impl Progress {
    /// About how many bytes of these outboxes are not in the stream. It is 0 only if all their changes are.
    fn unsent_bytes(&self, outboxes: &[(Slot, Outbox)]) -> u64 {
        let is_behind = |(shard, outbox): &&(Slot, Outbox)| {
            self.positions.get(shard).copied().unwrap_or(0) < outbox.next
        };
        outboxes.iter().filter(is_behind).map(|(_, outbox)| outbox.bytes.max(1)).sum()
    }
}

impl Survey {
    /// The lines of `INFO replication`.
    pub(crate) fn info_lines(&self) -> String {
        let mut lines = format!("connected_slaves:{}\r\n", self.replicas.len());
        for (number, (replica, offset)) in self.replicas.iter().enumerate() {
            let (Replica { host, port, .. }, progress) = (&**replica, replica.progress.borrow());
            let state = match progress.stage {
                Stage::Preparing => "wait_bgsave",
                Stage::Sending | Stage::Loading => "send_bulk",
                Stage::Online | Stage::Closed => "online",
            };
            let lag = progress.heard_at.elapsed().as_secs();
            // Writing to a string does not fail.
            let _ = write!(
                lines,
                "slave{number}:ip={host},port={port},state={state},offset={offset},lag={lag}\r\n"
            );
        }
        lines + &format!("master_repl_offset:{}\r\n", self.offset)
    }

    /// The reply to `ROLE`. Proxies and clients find the cluster that takes writes by it. A standby knows no primary's address.
    pub(crate) fn role(&self) -> Value {
        if self.is_read_only {
            let [role, host, state] = ["slave", "", "connect"].map(Value::bulk);
            return Value::Array(vec![role, host, Value::Integer(0), state, Value::Integer(-1)]);
        }
        let describe = |(replica, offset): &(Arc<Replica>, u64)| {
            let words = [replica.host.clone(), replica.port.to_string(), offset.to_string()];
            Value::Array(words.map(Value::bulk).into())
        };
        let online = self.replicas.iter().filter(|(_, offset)| *offset > 0);
        let replicas = Value::Array(online.map(describe).collect());
        Value::Array(vec![Value::bulk("master"), Value::Integer(self.offset as i64), replicas])
    }
}
