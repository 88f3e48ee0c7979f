//! Puts the commands of many connections into one batch for each shard.
//!
//! Most clients send one command and wait for its reply. Alone, each command would be a request to the node, an entry of the
//! log or a read of Raft, and perhaps a message to the leader. Commands that arrive together share all of that, as those of a
//! pipeline do. A short pipeline for one shard joins a batch in the same way, in one piece and in its order.
//! A long one has a batch of its own. A pipeline across shards joins one batch after the other (`relays.rs`), unless this node
//! has all shards to itself (`series.rs`).
//!
//! A batch is not a transaction: each command has its own reply. A command joins before its batch is sent, so it takes effect
//! between its arrival and its reply. But the commands of a batch wait together and fail together, so only those join that are
//! alike:
//!
//! - They are short, and on one string.
//! - Reads do not share a batch with writes, which a full disk refuses.
//! - A batch of reads ends before a long value, which needs a reservation and may take long on its way from the leader.
//! - A batch of writes is small enough for one step of eviction to make room for it.
//! - Each thread has its own batches, because a thread that waits for a disk sends nothing.
//!
//! While several writes wait, the connections first read the requests that have arrived: see [`gather`].

mod relays;
mod series;

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::{self, ThreadId};
use std::time::Instant;
use std::vec::IntoIter;

use futures_util::future::join_all;
use quorate_core::{SortedMap, lock};
use quorate_frontend::memory::MemoryPool;
use quorate_redis::command::VALUE_BYTES_MAX;
use quorate_redis::script::Cancellation;
use quorate_redis::{Command, Refusal, Reply, Slot};
use quorate_redis_transaction::ABANDONED;
use quorate_runtime::batching::gather;
use tokio::sync::oneshot;

use crate::keyspace::{Keyspace, Unavailable};
use relays::{Pace, Relayed};
use series::NextSeries;

/// The longest command that joins a batch, in bytes of its key and value.
pub(crate) const COMMAND_BYTES_MAX: usize = 4 << 10;
/// The most commands of a batch.
const COMMANDS_MAX: usize = 256;
/// Gathering ends with so many commands. Their batches share a sync.
const GATHERED_MAX: usize = 4 * COMMANDS_MAX;
/// The most bytes that a batch writes. One step of eviction frees as much, however small the values are.
const WRITTEN_BYTES_MAX: usize = 15 << 10;
/// What the memory limit counts for a write beside its key and value.
const WRITE_OVERHEAD_BYTES: usize = 16;

const STOPPED: &str = "the node has stopped";

/// With so many clients that wait for replies, a batch is likely to leave for each shard anyway.
const BUSY_CLIENTS: usize = 8;
/// Up to so many batches, one after the other, cost less than a transaction.
pub(crate) const BATCHES_MAX: usize = 3;
/// The same for batches that are shared with many other clients.
const SHARED_BATCHES_MAX: usize = 8;

/// What became of a command in a batch. None if it certainly did not happen, and is to be sent by itself: its slot has moved, or
/// the batch has ended before it. A pipeline gets a list with the replies to its first so many commands, as if it were alone.
///
/// [`ABANDONED`] means that the commands have waited, and did not happen. They are sent again unless their own client has left.
type Outcome = Option<Result<Reply, Unavailable>>;

/// What became of a connection's commands in shared batches. Those without a reply or a failure did not happen.
#[derive(Default)]
pub(crate) struct Shared {
    /// The replies to the first commands. There may be [`Reply::Moved`] among them.
    pub(crate) replies: Vec<Reply>,
    /// How many commands after those have failed, and why.
    pub(crate) failure: Option<(usize, Unavailable)>,
}

/// One batcher for each thread that serves connections.
#[derive(Default)]
pub(crate) struct Batchers(Mutex<HashMap<ThreadId, Arc<Batcher>>>);

/// See the module.
pub(crate) struct Batcher {
    keyspace: Arc<dyn Keyspace>,
    reply_memory: Arc<MemoryPool>,
    /// While there are any, one task is about to send them.
    waiting: Mutex<Vec<Waiting>>,
    /// Each [`Presence`] has a clone.
    present: Arc<()>,
    /// Cancelled and replaced when a client of this thread leaves. That ends the wait of the earlier batches for a leader.
    departure: Mutex<Cancellation>,
    /// The pace of writes, and that of reads.
    paces: Mutex<[Pace; 2]>,
    series: Mutex<NextSeries>,
}

/// Ends the waits of one connection's commands for locks and leaders.
#[derive(Clone)]
pub(crate) struct Departure {
    pub(crate) cancellation: Cancellation,
    pub(crate) batcher: Arc<Batcher>,
}

/// Commands of one connection that wait for the next batch of their shard.
enum Waiting {
    Request(Command, oneshot::Sender<Outcome>),
    Leg(Box<Relayed>),
}

/// Where the next replies of a batch go.
enum Recipient {
    /// A connection with so many commands.
    Request(usize, oneshot::Sender<Outcome>),
    Leg(Box<Relayed>),
}

/// Counts a client as waiting for replies, until it is dropped.
pub(crate) struct Presence {
    _counted: Arc<()>,
}

/// Commands for one shard, and the connections that wait for them.
struct Batch {
    slot: Slot,
    commands: Vec<Command>,
    recipients: Vec<Recipient>,
    written_bytes: usize,
}

impl Shared {
    fn failed(count: usize, error: Unavailable) -> Self {
        Shared { replies: Vec::new(), failure: (count > 0).then_some((count, error)) }
    }

    /// The outcome of so many commands whose batch has ended without one.
    pub(crate) fn stopped(count: usize) -> Self {
        Shared::failed(count, Unavailable::Unknown(STOPPED.into()))
    }

    /// Whether no command has happened or failed.
    pub(crate) fn is_empty(&self) -> bool {
        self.replies.is_empty() && self.failure.is_none()
    }
}

impl Departure {
    /// The client has left, or was killed. It must add no further commands to a batch.
    pub(crate) fn announce(&self) {
        self.cancellation.cancel();
        std::mem::take(&mut *lock(&self.batcher.departure)).cancel();
    }
}

impl Batchers {
    /// The batcher for the connections that are served on the caller's thread.
    pub(crate) fn of_this_thread(
        &self,
        keyspace: &Arc<dyn Keyspace>,
        reply_memory: &Arc<MemoryPool>,
    ) -> Arc<Batcher> {
        let mut batchers = lock(&self.0);
        batchers
            .entry(thread::current().id())
            .or_insert_with(|| Batcher::new(keyspace.clone(), reply_memory.clone()))
            .clone()
    }
}

impl Batcher {
    fn new(keyspace: Arc<dyn Keyspace>, reply_memory: Arc<MemoryPool>) -> Arc<Self> {
        Arc::new(Batcher {
            keyspace,
            reply_memory,
            waiting: Mutex::default(),
            present: Arc::default(),
            departure: Mutex::default(),
            paces: Mutex::default(),
            series: Mutex::default(),
        })
    }

    pub(crate) fn presence(&self) -> Presence {
        Presence { _counted: self.present.clone() }
    }

    /// How many clients wait for replies.
    fn clients(&self) -> usize {
        Arc::strong_count(&self.present) - 1
    }

    /// Up to how many batches in a row are better than a transaction, however long their round trips take.
    fn batches_max(&self) -> usize {
        if self.clients() >= BUSY_CLIENTS { SHARED_BATCHES_MAX } else { BATCHES_MAX }
    }

    /// Whether a command may share a batch with those of other clients.
    pub(crate) fn takes(command: &Command) -> bool {
        let is_simple = match command.unwrapped().1 {
            Command::Get { .. } | Command::Increment { .. } => true,
            // The old value may be long, and the reply to a write can't be left out.
            Command::Set(set) => !set.gives_old,
            _ => false,
        };
        is_simple && command.bytes() <= COMMAND_BYTES_MAX
    }

    /// The same for the commands of a leg, which must be alike. A long one gains nothing by sharing.
    fn takes_all<'a>(commands: impl ExactSizeIterator<Item = &'a Command> + Clone) -> bool {
        (2..=COMMANDS_MAX / 2).contains(&commands.len())
            && commands.clone().all(Batcher::takes)
            && (commands.clone().all(Command::is_read) || !commands.clone().any(Command::is_read))
            && commands.map(written_bytes).sum::<usize>() <= WRITTEN_BYTES_MAX / 2
    }

    /// Adds commands that it [takes](Batcher::takes) to the next batch of their shard. They must all read, or all write.
    pub(crate) async fn share(self: &Arc<Self>, mut commands: Vec<Command>) -> Shared {
        let count = commands.len();
        let request = if count == 1 { commands.remove(0) } else { Command::Batch(commands) };
        match self.ask(request).await {
            Some(Ok(Reply::List(replies))) if count > 1 => Shared { replies, failure: None },
            Some(Ok(reply)) => Shared { replies: vec![reply], failure: None },
            Some(Err(error)) => Shared::failed(count, error),
            None => Shared::default(),
        }
    }

    /// The same for one command, or for a [`Command::Batch`].
    fn ask(self: &Arc<Self>, command: Command) -> impl Future<Output = Outcome> + use<> {
        let (sender, outcome) = oneshot::channel();
        self.enqueue(Waiting::Request(command, sender));
        let stopped = |_| Some(Err(Unavailable::Unknown(STOPPED.into())));
        async move { outcome.await.unwrap_or_else(stopped) }
    }

    fn enqueue(self: &Arc<Self>, commands: Waiting) {
        let mut waiting = self.waiting();
        waiting.push(commands);
        let is_first = waiting.len() == 1;
        drop(waiting);
        if is_first {
            // It runs behind the connections that are ready now.
            tokio::spawn(self.clone().send_waiting(lock(&self.departure).clone()));
        }
    }

    fn waiting(&self) -> MutexGuard<'_, Vec<Waiting>> {
        lock(&self.waiting)
    }

    fn commands(&self) -> usize {
        self.waiting().iter().map(|it| it.commands().len()).sum()
    }

    async fn send_waiting(self: Arc<Self>, departure: Cancellation) {
        let writes = self.waiting().iter().filter(|it| !it.is_read()).count();
        gather(writes, GATHERED_MAX, || self.commands()).await;
        join_all(self.take_batches().into_iter().map(|batch| batch.send(&self, &departure))).await;
    }

    /// Sorts what waits into batches.
    fn take_batches(&self) -> Vec<Batch> {
        let waiting = {
            let mut waiting = self.waiting();
            let room = Vec::with_capacity(waiting.len());
            std::mem::replace(&mut *waiting, room)
        };
        let topology = self.keyspace.topology();
        // A shard may get more than its share.
        let commands: usize = waiting.iter().map(|it| it.commands().len()).sum();
        let expected =
            (2 * commands).div_ceil(topology.shards().len().max(1)).min(COMMANDS_MAX + 1);
        let (mut batches, mut open) = (Vec::new(), SortedMap::new());
        for next in waiting {
            let slot = match &next {
                Waiting::Request(command, _) => command.slot(),
                Waiting::Leg(it) if !self.is_worth_sending(&it.relay) => None,
                Waiting::Leg(it) => it.relay.legs().first().map(|leg| leg.slot),
            };
            let Some((slot, shard)) = slot.and_then(|it| Some((it, topology.place_of(it)?))) else {
                next.give_back();
                continue;
            };
            let is_read = next.is_read();
            let new = || Batch::new(slot, expected);
            let batch = open.entry((shard, is_read)).or_insert_with(new);
            let (count, bytes) =
                (next.commands().len(), next.commands().iter().map(written_bytes).sum::<usize>());
            let is_full = batch.commands.len() + count > COMMANDS_MAX
                || batch.written_bytes + bytes > WRITTEN_BYTES_MAX;
            if is_full && !batch.commands.is_empty() {
                batches.push(std::mem::replace(batch, new()));
            }
            batch.written_bytes += bytes;
            batch.add(next);
        }
        batches.extend(open.into_values());
        batches
    }
}

impl Waiting {
    fn commands(&self) -> &[Command] {
        match self {
            Waiting::Request(command, _) => command.parts(),
            Waiting::Leg(relayed) => relayed.relay.next_commands(),
        }
    }

    /// The commands are alike, so the first tells.
    fn is_read(&self) -> bool {
        self.commands().first().is_some_and(Command::is_read)
    }

    /// Tells the connection that the commands did not happen.
    fn give_back(self) {
        match self {
            Waiting::Request(_, outcome) => drop(outcome.send(None)),
            Waiting::Leg(relayed) => relayed.end(),
        }
    }
}

impl Batch {
    fn new(slot: Slot, expected: usize) -> Self {
        let commands = Vec::with_capacity(expected);
        Batch { slot, commands, recipients: Vec::new(), written_bytes: 0 }
    }

    fn add(&mut self, waiting: Waiting) {
        match waiting {
            Waiting::Request(command, outcome) => {
                self.recipients.push(Recipient::Request(command.parts().len(), outcome));
                match command {
                    Command::Batch(commands) => self.commands.extend(commands),
                    command => self.commands.push(command),
                }
            }
            Waiting::Leg(mut relayed) => {
                relayed.relay.send_in(&mut self.commands);
                self.recipients.push(Recipient::Leg(relayed));
            }
        }
    }

    /// Has the shard carry it out, and tells each connection what became of its command.
    async fn send(self, batcher: &Arc<Batcher>, departure: &Cancellation) {
        let has_legs = self.recipients.iter().any(|it| matches!(it, Recipient::Leg(_)));
        let sent = has_legs.then(|| (self.written_bytes == 0, Instant::now()));
        let is_alone = self.commands.len() == 1;
        let mut replies = ask(batcher, self.slot, self.commands, departure.clone()).await;
        if let Some((is_read, at)) = sent {
            batcher.note_pace(is_read, at);
        }
        for recipient in self.recipients {
            let (count, outcome) = match recipient {
                Recipient::Request(count, outcome) => (count, outcome),
                Recipient::Leg(relayed) => {
                    batcher.continue_relay(relayed, &mut replies);
                    continue;
                }
            };
            let told = match &mut replies {
                Ok(replies) if count > 1 => {
                    (replies.len() > 0).then(|| Ok(Reply::List(replies.take(count).collect())))
                }
                Ok(replies) => match replies.next() {
                    // In a larger batch, the locked key may be another client's.
                    Some(Reply::Refused(Refusal::Locked)) => {
                        is_alone.then(|| Err(Unavailable::NotDone(ABANDONED.into())))
                    }
                    Some(Reply::Moved(_) | Reply::Refused(Refusal::Slow)) => None,
                    reply => reply.map(Ok),
                },
                // One command that is too new for the cluster, or meets damage, must not fail the others.
                Err(error) if error.is_before_upgrade() || (error.is_damage() && !is_alone) => None,
                Err(error) => Some(Err(error.clone())),
            };
            // Its connection may have ended.
            let _ = outcome.send(told);
        }
    }
}

/// What the memory limit counts for a command.
fn written_bytes(command: &Command) -> usize {
    if command.is_read() { 0 } else { command.bytes() + WRITE_OVERHEAD_BYTES }
}

/// The replies to the first so many of some commands that are alike. The others did not happen.
async fn ask(
    batcher: &Batcher,
    slot: Slot,
    mut commands: Vec<Command>,
    departure: Cancellation,
) -> Result<IntoIter<Reply>, Unavailable> {
    let is_short = commands.iter().all(Command::is_read);
    let (keyspace, is_alone) = (&*batcher.keyspace, commands.len() == 1);
    // A lone read holds up no other, so it is kept short only to save memory.
    let mut memory = (is_alone && is_short).then(|| batcher.reply_memory.reservation());
    if is_alone && memory.as_mut().is_none_or(|memory| memory.grow_if_ample(VALUE_BYTES_MAX)) {
        return Ok(
            vec![keyspace.ask_unless(slot, commands.remove(0), departure).await?].into_iter()
        );
    }
    if is_short {
        commands.insert(0, Command::KEEP_SHORT);
    }
    match keyspace.ask_unless(slot, Command::Batch(commands), departure).await? {
        Reply::List(replies) => {
            let mut replies = replies.into_iter();
            if is_short {
                replies.next();
            }
            Ok(replies)
        }
        // Alone, each may fare better.
        Reply::Moved(_) | Reply::Refused(_) => Ok(IntoIter::default()),
        _ => Err(Unavailable::Unknown("the shard has answered a batch with no list".into())),
    }
}

#[cfg(test)]
mod tests;
