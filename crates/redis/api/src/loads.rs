//! Clients that wait while another client loads a key (`CACHE.GET … WAIT`).
//!
//! The clients of a node that wait for one key form a queue. Only the first one asks the shard. It repeats a read, which adds
//! nothing to the log, until there is a value or the lease has ended. A value goes to the whole queue. If there is neither a
//! value nor a lease, the first client alone asks for the lease. So the work of the shard depends on the number of nodes, and
//! not on the number of clients.
//!
//! A client takes a value only from a read that began after its own command arrived. That keeps the command linearizable.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use bytes::Bytes;
use quorate_core::lock;
use quorate_redis::database::Database;
use quorate_redis::extended::Extended;
use quorate_redis::lock::Lock;
use quorate_redis::{Command, Refusal, Reply, Slot};
use tokio::sync::OwnedMutexGuard;
use tokio::time::sleep;

use crate::answer;
use crate::keyspace::Keyspace;
use crate::operation::Keyed;
use crate::parse::lock::BUSY;
use crate::resp::value::Value;
use crate::router::Pipeline;

/// The pause between two reads doubles from the first of these to the second.
const PAUSE_MIN: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_millis(20);

/// The queues of a node, by key.
#[derive(Debug, Default)]
pub(crate) struct Loads {
    queues: Arc<Queues>,
}

type Queues = Mutex<HashMap<(Database, Bytes), Weak<Queue>>>;

/// The clients that wait for one key. It ends with the last of them.
#[derive(Debug)]
struct Queue {
    key: (Database, Bytes),
    /// How many reads have begun.
    reads: AtomicU64,
    /// The first client holds this lock, which is fair.
    head: Arc<tokio::sync::Mutex<Option<Found>>>,
    all: Arc<Queues>,
}

/// The last read that has found a value, or a refusal.
#[derive(Debug)]
struct Found {
    read: u64,
    reply: Reply,
}

/// One client's place in a queue.
#[derive(Debug)]
pub(crate) struct Waiter {
    queue: Arc<Queue>,
    /// How many reads had begun when its command arrived.
    arrived: u64,
    next: Mutex<Option<Next>>,
}

/// What a client does when its wait is over.
#[derive(Debug)]
enum Next {
    Answer(Reply),
    /// It may ask for the lease. The others wait until it has.
    Lease(OwnedMutexGuard<Option<Found>>),
}

impl Loads {
    /// A place in the queue of its key, if the command asks for a lease.
    pub(crate) fn join(&self, command: &Command) -> Option<Arc<Waiter>> {
        let (database, Command::Extended(extended)) = command.unwrapped() else { return None };
        let Extended::Lock(Lock::Lease { key, .. }) = &**extended else { return None };
        let mut queues = lock(&self.queues);
        let queue =
            queues.get(&(database, key.clone())).and_then(Weak::upgrade).unwrap_or_else(|| {
                // A copy, so that the buffer of the request is not kept.
                let (key, all) = ((database, Bytes::copy_from_slice(key)), self.queues.clone());
                let queue =
                    Arc::new(Queue { key, reads: AtomicU64::new(0), head: Arc::default(), all });
                queues.insert(queue.key.clone(), Arc::downgrade(&queue));
                queue
            });
        let arrived = queue.reads.load(Ordering::SeqCst);
        Some(Arc::new(Waiter { queue, arrived, next: Mutex::default() }))
    }
}

impl Queue {
    fn peek(&self) -> Command {
        let (database, key) = self.key.clone();
        Command::from(Extended::Lock(Lock::Peek { key })).in_database(database)
    }
}

impl Drop for Queue {
    fn drop(&mut self) {
        let mut queues = lock(&self.all);
        // A new queue may have taken its place already.
        if queues.get(&self.key).is_some_and(|queue| queue.strong_count() == 0) {
            queues.remove(&self.key);
        }
    }
}

impl Waiter {
    /// Waits until there is an answer, or this client may ask for the lease. It writes nothing, so the future can be dropped.
    pub(crate) async fn wait(&self, keyspace: &dyn Keyspace) {
        let queue = &self.queue;
        let mut head = queue.head.clone().lock_owned().await;
        let mut pause = PAUSE_MIN;
        let next = loop {
            if let Some(found) = head.as_ref().filter(|found| found.read > self.arrived) {
                break Next::Answer(found.reply.clone());
            }
            let read = queue.reads.fetch_add(1, Ordering::SeqCst) + 1;
            match keyspace.ask(Slot::of(&queue.key.1), queue.peek()).await {
                Ok(Reply::Missing) => break Next::Lease(head),
                Ok(Reply::Integer(_) | Reply::Moved(_) | Reply::Refused(Refusal::Locked))
                | Err(_) => sleep(pause).await,
                Ok(reply) => *head = Some(Found { read, reply }),
            }
            pause = PAUSE_MAX.min(pause * 2);
        };
        *lock(&self.next) = Some(next);
    }

    /// What the client is told now. `lease` is its command, which is sent only if the key has neither a value nor a lease.
    pub(crate) async fn attempt(&self, lease: Keyed, keyspace: &dyn Keyspace) -> Value {
        let next = lock(&self.next).take();
        let _head = match next {
            Some(Next::Answer(reply)) => return answer::value(reply, lease.form),
            Some(Next::Lease(head)) => Some(head),
            None => {
                let peek = Keyed::told(self.queue.peek(), lease.form);
                match Pipeline::new(vec![peek]).blocking().next(keyspace).await {
                    Value::Null => None,
                    value => return value,
                }
            }
        };
        Pipeline::new(vec![lease]).blocking().next(keyspace).await
    }
}

/// Whether a client is told that another one has the lease.
pub(crate) fn is_busy(value: &Value) -> bool {
    matches!(value, Value::Array(parts) if parts.first() == Some(&Value::Simple(BUSY)))
}
