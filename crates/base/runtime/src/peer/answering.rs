//! Answers the calls that a peer makes on its connection for messages. [`asking`](super::asking) is the other side.
//!
//! | frame | sender | body |
//! |---|---|---|
//! | `Offer` | this side, once | nothing |
//! | `Call` | the caller | `u64` id, the question |
//! | `Part` | this side | `u64` id, `u8` [`Part`], some bytes of the answer |
//!
//! No earlier version gets one of these frames: the offer goes only to a peer whose hello asks for it, and a peer calls only
//! after the offer. Answers leave in parts and take turns, so a short one does not wait for a long one.

use std::collections::VecDeque;
use std::future::ready;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::frame::{self, Kind};
use super::incoming::ENQUIRY_TIMEOUT;
use crate::beat;
use crate::handle::Handle;
use crate::memory::MemoryPool;

/// The most calls in flight on one connection.
pub(super) const IN_FLIGHT_MAX: usize = 64;
/// The most bytes of answers in flight on one connection. A further answer fails.
pub(super) const ANSWERS_BYTES_MAX: usize = 2 * frame::ANSWER_BYTES_MAX;
/// The most bytes of an answer in one frame. The event loop may take a turn after each frame.
pub(super) const PART_BYTES: usize = 256 << 10;
const CHECK_LEVEL_EVERY: Duration = Duration::from_secs(1);

/// What a frame with a part of an answer says about its call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Part {
    More = 0,
    Last = 1,
    /// There is no answer.
    Failed = 2,
}

/// Passes the calls that are read from a connection on to [`Answerer::run`].
pub(super) struct CallQueue(mpsc::Sender<(u64, Bytes)>);

/// Answers calls as enquiries are answered.
#[derive(Clone)]
pub(crate) struct Answerer {
    pub(crate) enquiries: Handle<Bytes, Bytes>,
    /// Counts the answers until they are sent.
    pub(crate) pool: Arc<MemoryPool>,
    /// The cluster's feature level.
    pub(crate) level: Arc<AtomicU32>,
    /// See [`Roster::CALLS_LEVEL`](crate::Roster::CALLS_LEVEL).
    pub(crate) calls_level: u32,
}

impl CallQueue {
    pub(super) fn new() -> (Self, mpsc::Receiver<(u64, Bytes)>) {
        let (sender, receiver) = mpsc::channel(IN_FLIGHT_MAX);
        (CallQueue(sender), receiver)
    }

    /// Takes the body of a call's frame. The error is the reason to close the connection.
    pub(super) fn push(&self, mut body: Bytes) -> Result<(), &'static str> {
        let id = body.try_get_u64_le().ok().filter(|_| body.len() <= frame::HELLO_BYTES_MAX);
        // The body would keep the connection's whole buffer.
        let call = (id.ok_or("an invalid call")?, Bytes::copy_from_slice(&body));
        self.0.try_send(call).map_err(|_| "too many calls in flight")
    }
}

impl Answerer {
    /// Makes the offer once the level allows it, and then answers until the connection fails or the queue is dropped.
    pub(super) async fn run(
        &self,
        mut calls: mpsc::Receiver<(u64, Bytes)>,
        stream: &mut (dyn AsyncWrite + Send + Unpin),
    ) -> io::Result<()> {
        while self.level.load(Ordering::Relaxed) < self.calls_level {
            beat::next_round(CHECK_LEVEL_EVERY).await;
        }
        send(stream, Kind::Offer, &[], &[]).await?;
        // Each answer has the number of its bytes that were sent. Those count until its end, because the caller holds them.
        let (mut asked, mut unsent) =
            (FuturesUnordered::new(), VecDeque::<(u64, Bytes, usize)>::new());
        loop {
            let (id, part, bytes) = tokio::select! {
                biased;
                call = calls.recv(), if asked.len() + unsent.len() < IN_FLIGHT_MAX => {
                    let Some((id, question)) = call else { return Ok(()) };
                    let answer = timeout(ENQUIRY_TIMEOUT, self.enquiries.post(question));
                    asked.push(async move { (id, answer.await.ok().and_then(Result::ok)) });
                    continue;
                }
                Some((id, answer)) = asked.next() => {
                    let room = ANSWERS_BYTES_MAX - unsent.iter().map(|it| it.1.len()).sum::<usize>();
                    if let Some(answer) = answer.filter(|it| it.len() <= room.min(frame::ANSWER_BYTES_MAX)) {
                        unsent.push_front((id, self.pool.count(answer), 0));
                        continue;
                    }
                    (id, Part::Failed, Bytes::new())
                }
                () = ready(()), if !unsent.is_empty() => {
                    let Some((id, answer, start)) = unsent.pop_front() else { continue };
                    let end = answer.len().min(start + PART_BYTES);
                    let (bytes, is_last) = (answer.slice(start..end), end == answer.len());
                    unsent.extend((!is_last).then_some((id, answer, end)));
                    (id, if is_last { Part::Last } else { Part::More }, bytes)
                }
            };
            send(stream, Kind::Part, &[&id.to_le_bytes()[..], &[part as u8]].concat(), &bytes)
                .await?;
            if part == Part::More {
                // The event loop shares this thread.
                tokio::task::yield_now().await;
            }
        }
    }
}

async fn send(
    stream: &mut (dyn AsyncWrite + Send + Unpin),
    kind: Kind,
    head: &[u8],
    rest: &[u8],
) -> io::Result<()> {
    let mut buffer = BytesMut::new();
    frame::put(&mut buffer, kind, |buffer| {
        buffer.put_slice(head);
        buffer.put_slice(rest);
    });
    stream.write_all(&buffer).await?;
    stream.flush().await
}
