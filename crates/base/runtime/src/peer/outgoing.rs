//! Connections to peers, on which messages are sent.

use std::collections::VecDeque;
use std::io::ErrorKind;
use std::sync::Arc;

use bytes::{Buf, BytesMut};
use quorate_core::NodeId;
use tokio::sync::mpsc::Sender;
use tracing::debug;

use super::PeerEvent;
use super::asking::Dialled;
use super::frame::{self, Kind};
use crate::memory::{BUFFER_BYTES_KEPT, MemoryPool, Reservation};
use crate::metrics::{Metrics, PeerBytes};

/// The bytes that may wait for a slow peer; what comes on top is dropped.
const QUEUE_BYTES_MAX: usize = 64 << 20;
/// A shorter queue needs no reservation, so a slow peer cannot cut the others off.
const UNRESERVED_BYTES: usize = 2 << 20;

/// The sending end of a connection to a peer, as the event loop holds it.
#[derive(Debug)]
pub(crate) struct Outgoing {
    /// Whether it is for messages that may take long.
    is_bulk: bool,
    stream: Option<Arc<Dialled>>,
    /// The older parts of the queue. A large buffer takes no further message, so it is not copied, and is freed when sent.
    sealed: VecDeque<BytesMut>,
    queue: BytesMut,
    /// Covers the queue without its last message, so a message of any size can be sent.
    reservation: Reservation,
    /// Whether the connection was full, and [`PeerEvent::Writable`] is to come.
    is_blocked: bool,
    /// Whether the first attempt to connect is in flight. A starting node hears its peers before it has reached them, and its
    /// protocol would repeat a dropped request only after a timeout.
    is_opening: bool,
}

impl Outgoing {
    pub(crate) fn new(is_bulk: bool, pool: &Arc<MemoryPool>) -> Self {
        Outgoing {
            is_bulk,
            stream: None,
            sealed: VecDeque::new(),
            queue: BytesMut::new(),
            reservation: pool.reservation(),
            is_blocked: false,
            is_opening: true,
        }
    }

    pub(crate) fn connect(&mut self, stream: Arc<Dialled>) {
        if !self.is_opening {
            self.disconnect();
        }
        (self.stream, self.is_opening) = (Some(stream), false);
    }

    pub(crate) fn disconnect(&mut self) {
        (self.stream, self.is_opening, self.is_blocked) = (None, false, false);
        self.queue = BytesMut::new();
        self.sealed.clear();
        self.reservation.shrink_to(0);
    }

    /// Queues a message whose bytes `write` adds, or drops it. Returns whether it is queued.
    pub(crate) fn push(&mut self, metrics: &Metrics, write: impl FnOnce(&mut BytesMut)) -> bool {
        let queued = self.queued_bytes();
        if (self.stream.is_none() && !self.is_opening)
            || queued > QUEUE_BYTES_MAX
            || self.reservation.grow_to(queued.saturating_sub(UNRESERVED_BYTES)).is_err()
        {
            Metrics::count(&metrics.messages_dropped);
            return false;
        }
        Metrics::count(&metrics.messages_sent);
        frame::put(&mut self.queue, Kind::Message, write);
        if self.queue.len() > BUFFER_BYTES_KEPT {
            self.sealed.push_back(std::mem::take(&mut self.queue));
        }
        true
    }

    /// Writes as much as the connection takes.
    pub(crate) fn flush<M: Send + 'static>(
        &mut self,
        peer: NodeId,
        events: &Sender<PeerEvent<M>>,
        metrics: &Metrics,
        bytes: &PeerBytes,
    ) {
        if self.is_blocked {
            return;
        }
        let Some(stream) = &self.stream else { return };
        loop {
            let oldest = self.sealed.front_mut().unwrap_or(&mut self.queue);
            let attempt = match oldest.is_empty() {
                true => stream.try_flush().map(|()| None),
                false => stream.try_write(oldest).map(Some),
            };
            match attempt {
                Ok(None) => return,
                Ok(Some(written)) => {
                    Metrics::add(&metrics.bytes_sent, written);
                    Metrics::add(&bytes.sent, written);
                    oldest.advance(written);
                    self.sealed.pop_front_if(|part| part.is_empty());
                    let queued = self.queued_bytes();
                    self.reservation.shrink_to(queued.saturating_sub(UNRESERVED_BYTES));
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    self.is_blocked = true;
                    let (stream, events) = (stream.clone(), events.clone());
                    let is_bulk = self.is_bulk;
                    tokio::spawn(async move {
                        // Broken or writable: the next write tells.
                        let _ = stream.writable().await;
                        let _ = events.send(PeerEvent::Writable { peer, is_bulk }).await;
                    });
                    return;
                }
                Err(error) => {
                    debug!(%peer, %error, "cannot write to a peer");
                    self.disconnect();
                    return;
                }
            }
        }
    }

    pub(crate) fn unblock(&mut self) {
        self.is_blocked = false;
    }

    /// The part that is being sent counts for at most half of the limit, so one long message does not have all others dropped.
    fn queued_bytes(&self) -> usize {
        let mut parts = self.sealed.iter().map(BytesMut::len);
        let first = parts.next().unwrap_or(0).min(QUEUE_BYTES_MAX / 2);
        first + parts.sum::<usize>() + self.queue.len()
    }
}
