//! What waits to be pushed to one client. The hub never waits for a client: one that leaves too much unread is disconnected.

use std::collections::{HashSet, VecDeque};
use std::future::poll_fn;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::task::Poll;

use bytes::Bytes;
use futures_util::task::AtomicWaker;
use quorate_core::lock;
use quorate_frontend::memory::{MemoryPool, Reservation};
use quorate_redis::message::Publication;

use crate::settings::output_limits::CurrentLimits;

/// How much each client may leave unread when the memory that all share is taken.
const FREE_BYTES: usize = 64 << 10;

/// A message that all its receivers share, with the memory that it takes.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) message: Publication,
    pub(crate) _reservation: Reservation,
}

/// Something that a client is sent without asking.
#[derive(Debug)]
pub(crate) enum Push {
    /// A message, and the pattern by which the client gets it.
    Message(Arc<Shared>, Option<Bytes>),
    /// A key that this client caches has changed. Without a key, any may have.
    Invalidation(Option<Bytes>),
    /// The same for another client, which redirects to this one.
    Redirected(Option<Bytes>),
    /// A line of `MONITOR`, in RESP.
    Monitored(Bytes),
}

/// Why a connection is to be closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum End {
    /// The client does not read.
    Overflow,
    /// It may have missed a message. It still gets those that came before.
    Gap,
}

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct Inbox {
    queue: Mutex<Queue>,
    /// Whether there is a push or an end. A connection looks at this for each request, so it takes no lock.
    has_news: AtomicBool,
    /// Whether another client has killed or unblocked this one.
    is_interrupted: AtomicBool,
    waker: AtomicWaker,
}

#[derive(Debug, Default)]
struct Queue {
    pushes: VecDeque<Push>,
    bytes: usize,
    /// The memory of the queue beside that of its messages, once it is long.
    reservation: Option<Reservation>,
    own_bytes: usize,
    end: Option<End>,
}

/// How much may wait for a client.
pub(crate) struct Limits {
    pub(crate) bytes_max: usize,
    /// `client-output-buffer-limit`. For a subscriber it decides instead.
    pub(crate) output: Arc<CurrentLimits>,
    /// What all clients share.
    pub(crate) memory: Arc<MemoryPool>,
}

impl Push {
    /// How much memory it keeps, and how much of that it does not share with other clients.
    fn bytes(&self) -> (usize, usize) {
        let own = size_of::<Push>();
        match self {
            Push::Message(shared, _) => {
                (own + shared.message.channel.len() + shared.message.payload.len(), own)
            }
            Push::Invalidation(key) | Push::Redirected(key) => {
                let bytes = own + key.as_ref().map_or(0, Bytes::len);
                (bytes, bytes)
            }
            Push::Monitored(line) => (own + line.len(), own + line.len()),
        }
    }
}

impl Inbox {
    /// Adds a push, or ends the connection if there is no room.
    pub(crate) fn add(&self, push: Push, limits: &Limits) {
        let mut guard = lock(&self.queue);
        let queue = &mut *guard;
        let is_repeated = matches!(
            (&push, queue.pushes.back()),
            (Push::Invalidation(None), Some(Push::Invalidation(None)))
        );
        if queue.end.is_some() || is_repeated {
            return;
        }
        let (bytes, own_bytes) = push.bytes();
        let bytes_max = match push {
            Push::Message(..) => limits.output.inbox_bytes_max(limits.bytes_max),
            _ => limits.bytes_max,
        };
        // A publisher cannot be made to wait. In a lesser shortage, only clients that have stalled are evicted.
        let is_scarce = queue.bytes > FREE_BYTES && limits.memory.is_overdrawn();
        queue.bytes += bytes;
        queue.own_bytes += own_bytes;
        queue.pushes.push_back(push);
        if queue.own_bytes > FREE_BYTES {
            let reservation = queue.reservation.get_or_insert_with(|| limits.memory.reservation());
            reservation.force(queue.own_bytes);
        }
        if is_scarce || queue.bytes > bytes_max {
            *queue = Queue { end: Some(End::Overflow), ..Queue::default() };
        }
        self.wake();
    }

    /// Has the connection closed behind the pushes that are there.
    pub(crate) fn end_with_gap(&self) {
        let mut queue = lock(&self.queue);
        queue.end.get_or_insert(End::Gap);
        self.wake();
    }

    fn wake(&self) {
        self.has_news.store(true, Ordering::Release);
        self.waker.wake();
    }

    /// Wakes the connection, so that it sees what another client has done to it.
    pub(crate) fn interrupt(&self) {
        self.is_interrupted.store(true, Ordering::Release);
        self.waker.wake();
    }

    pub(crate) fn is_interrupted(&self) -> bool {
        self.is_interrupted.load(Ordering::Acquire)
    }

    /// Whether it was interrupted since the last call.
    pub(crate) fn take_interrupt(&self) -> bool {
        self.is_interrupted() && self.is_interrupted.swap(false, Ordering::AcqRel)
    }

    /// How many pushes wait, and their bytes.
    pub(crate) fn size(&self) -> (usize, usize) {
        let queue = lock(&self.queue);
        (queue.pushes.len(), queue.bytes)
    }

    /// How many messages wait.
    pub(crate) fn messages(&self) -> usize {
        lock(&self.queue).pushes.iter().filter(|push| matches!(push, Push::Message(..))).count()
    }

    /// Takes the client's invalidations out of their order, except those of the `held` keys. A flush concerns the held keys too,
    /// so it is both returned and kept.
    pub(crate) fn take_invalidations(&self, held: &HashSet<&[u8]>) -> Vec<Option<Bytes>> {
        let mut queue = lock(&self.queue);
        let (mut taken, mut bytes) = (Vec::new(), 0);
        queue.pushes.retain(|push| {
            let Push::Invalidation(key) = push else { return true };
            let stays = key.as_ref().map_or(!held.is_empty(), |key| held.contains(&key[..]));
            if !stays || key.is_none() {
                taken.push(key.clone());
            }
            bytes += if stays { 0 } else { push.bytes().0 };
            stays
        });
        queue.bytes -= bytes;
        queue.own_bytes -= bytes;
        self.reset_if_empty(&mut queue);
        taken
    }

    fn reset_if_empty(&self, queue: &mut Queue) {
        if queue.pushes.is_empty() && queue.end.is_none() {
            *queue = Queue::default();
            self.has_news.store(false, Ordering::Release);
        }
    }

    /// The next push, unless it is a message that must wait. The end comes behind the last push.
    pub(crate) fn take(&self, takes_message: bool) -> Result<Option<Push>, End> {
        let mut queue = lock(&self.queue);
        if !takes_message && matches!(queue.pushes.front(), Some(Push::Message(..))) {
            return Ok(None);
        }
        let Some(push) = queue.pushes.pop_front() else { return queue.end.map_or(Ok(None), Err) };
        let (bytes, own_bytes) = push.bytes();
        queue.bytes -= bytes;
        queue.own_bytes -= own_bytes;
        self.reset_if_empty(&mut queue);
        Ok(Some(push))
    }

    /// Drops all that waits.
    pub(crate) fn clear(&self) {
        let mut queue = lock(&self.queue);
        *queue = Queue::default();
        self.has_news.store(false, Ordering::Release);
    }

    /// Drops the messages that wait, and keeps the invalidations.
    pub(crate) fn drop_messages(&self) {
        let mut queue = lock(&self.queue);
        queue.pushes.retain(|push| !matches!(push, Push::Message(..)));
        queue.bytes = queue.pushes.iter().map(|push| push.bytes().0).sum();
        queue.own_bytes = queue.bytes;
        self.has_news.store(!queue.pushes.is_empty() || queue.end.is_some(), Ordering::Release);
    }

    /// Whether there is a push or an end.
    pub(crate) fn has_news(&self) -> bool {
        self.has_news.load(Ordering::Acquire)
    }

    /// Waits until there is a push, an end or an interrupt.
    pub(crate) async fn news(&self) {
        self.until(|| self.has_news() || self.is_interrupted()).await;
    }

    /// Waits until the client has left too much unread.
    pub(crate) async fn overflow(&self) {
        self.until(|| lock(&self.queue).end == Some(End::Overflow)).await;
    }

    fn until(&self, is_so: impl Fn() -> bool) -> impl Future<Output = ()> {
        poll_fn(move |context| {
            self.waker.register(context.waker());
            if is_so() { Poll::Ready(()) } else { Poll::Pending }
        })
    }
}
