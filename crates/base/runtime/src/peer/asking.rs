//! The caller's side of calls on a connection that was dialled for messages. [`answering`](super::answering) is the other side.
//!
//! A question travels between the messages of the first loop's urgent connection. Its answer comes back on the same connection,
//! whose other direction carries nothing else. So an answer never waits in a queue with a heartbeat, however large it is. And
//! as with an [enquiry](crate::rpc), only the process that was dialled sees the question and can answer it.
//!
//! A call never waits for the event loop. It writes its question itself, and only if the loop has nothing left to write. In any
//! other case nothing is sent, and the caller makes an enquiry. That also holds for a caller on another thread, which must go
//! on while the thread that reads the answers hangs.

use std::io::{self, ErrorKind};
use std::sync::{Arc, Mutex};
use std::thread::{self, ThreadId};
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use quorate_core::{SortedMap, lock};
use quorate_tls::Link;
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::answering::{ANSWERS_BYTES_MAX, IN_FLIGHT_MAX, PART_BYTES, Part};
use super::frame::{self, Kind};
use crate::memory::{MemoryPool, Reservation};
use crate::rpc::RpcError;

/// The least room for one read. Most answers fit.
const READ_BYTES_MIN: usize = 1 << 10;

/// A connection that was dialled. The event loop sends messages on it, and it may carry calls too.
#[derive(Debug)]
pub(crate) struct Dialled {
    link: Link,
    /// The thread that reads the connection.
    thread: ThreadId,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    /// Whether the peer has offered to take calls, and the connection has not ended.
    takes_calls: bool,
    /// Whether the loop has bytes that did not fit. It may be in the middle of a frame.
    is_congested: bool,
    /// The end of a question that did not fit. It leaves before any other bytes.
    unsent: BytesMut,
    received: BytesMut,
    last_id: u64,
    /// A call stays here until its answer has ended, also if its caller has left. So both sides count the same calls.
    in_flight: SortedMap<u64, (oneshot::Sender<Bytes>, Vec<u8>)>,
    /// Covers the answers that have arrived in part.
    reservation: Reservation,
}

impl Dialled {
    /// A connection that the current thread reads. `pool` counts the answers.
    pub(crate) fn new(link: Link, pool: &Arc<MemoryPool>) -> Arc<Self> {
        let state = State {
            takes_calls: false,
            is_congested: false,
            unsent: BytesMut::new(),
            received: BytesMut::new(),
            last_id: 0,
            in_flight: SortedMap::new(),
            reservation: pool.reservation(),
        };
        Arc::new(Dialled { link, thread: thread::current().id(), state: Mutex::new(state) })
    }

    /// As [`Link::try_write`], for the loop's messages. `bytes` must end with a whole frame.
    pub(crate) fn try_write(&self, bytes: &[u8]) -> io::Result<usize> {
        let mut state = lock(&self.state);
        let written = state.send_rest(&self.link).and_then(|()| self.link.try_write(bytes));
        state.is_congested = !matches!(written, Ok(count) if count == bytes.len());
        written
    }

    /// As [`Link::try_flush`].
    pub(crate) fn try_flush(&self) -> io::Result<()> {
        lock(&self.state).send_rest(&self.link)?;
        self.link.try_flush()
    }

    pub(crate) async fn writable(&self) -> io::Result<()> {
        self.link.writable().await
    }

    /// Asks the peer. Returns none, and sends nothing, if the connection cannot take the call now.
    pub(crate) async fn call(
        &self,
        question: &[u8],
        within: Duration,
    ) -> Option<Result<Bytes, RpcError>> {
        let answer = self.begin(question)?;
        let answer = async {
            while let Err(error) = self.try_flush() {
                if error.kind() != ErrorKind::WouldBlock {
                    return Err(RpcError::Broken(error));
                }
                self.writable().await?;
            }
            answer.await.map_err(|_| RpcError::HungUp)
        };
        Some(timeout(within, answer).await.unwrap_or(Err(RpcError::Late)))
    }

    /// Ends all calls.
    pub(crate) fn close(&self) {
        let mut state = lock(&self.state);
        state.takes_calls = false;
        state.in_flight.clear();
        state.reservation.shrink_to(0);
    }

    /// Takes answers until the other side hangs up. Returns its reason, if it gives one. The future can be dropped.
    pub(crate) async fn listen(&self) -> Option<String> {
        loop {
            self.link.readable().await.ok()?;
            let has_frames = {
                let mut state = lock(&self.state);
                state.received.reserve(READ_BYTES_MIN);
                match self.link.try_read(&mut state.received) {
                    Ok(0) => return None,
                    Ok(_) => match state.take_frames() {
                        Ok(has_frames) => has_frames,
                        Err(objection) => return Some(objection),
                    },
                    Err(error) if error.kind() == ErrorKind::WouldBlock => false,
                    // Of a handshake in TLS 1.3 the one who dials learns only now that it failed.
                    Err(error) if error.kind() == ErrorKind::InvalidData => {
                        return Some(error.to_string());
                    }
                    Err(_) => return None,
                }
            };
            if has_frames {
                // The event loop shares this thread.
                tokio::task::yield_now().await;
            }
        }
    }

    fn begin(&self, question: &[u8]) -> Option<oneshot::Receiver<Bytes>> {
        let state = &mut *lock(&self.state);
        let is_free =
            !state.is_congested && state.unsent.is_empty() && state.in_flight.len() < IN_FLIGHT_MAX;
        let fits = question.len() <= frame::HELLO_BYTES_MAX;
        if !(state.takes_calls && is_free && fits && thread::current().id() == self.thread) {
            return None;
        }
        state.last_id += 1;
        frame::put(&mut state.unsent, Kind::Call, |buffer| {
            buffer.put_u64_le(state.last_id);
            buffer.put_slice(question);
        });
        let (caller, answer) = oneshot::channel();
        state.in_flight.insert(state.last_id, (caller, Vec::new()));
        Some(answer)
    }
}

impl State {
    fn send_rest(&mut self, link: &Link) -> io::Result<()> {
        while !self.unsent.is_empty() {
            let written = link.try_write(&self.unsent)?;
            self.unsent.advance(written);
        }
        Ok(())
    }

    /// Returns whether there was a whole frame, or why the connection must end.
    fn take_frames(&mut self) -> Result<bool, String> {
        let invalid = || "the reply is invalid".to_owned();
        let mut has_frames = false;
        while let Some((kind, body)) =
            frame::take(&mut self.received, 2 * PART_BYTES).map_err(|_| invalid())?
        {
            has_frames = true;
            match kind {
                Kind::Reject => return Err(String::from_utf8_lossy(&body).into_owned()),
                Kind::Offer => self.takes_calls = true,
                Kind::Part => self.take_part(body).ok_or_else(invalid)?,
                _ => return Err(invalid()),
            }
        }
        Ok(has_frames)
    }

    /// Returns none if the part is invalid, belongs to no call, or passes a bound.
    fn take_part(&mut self, mut body: Bytes) -> Option<()> {
        let (id, part) = (body.try_get_u64_le().ok()?, body.try_get_u8().ok()?);
        let held = self.in_flight.values().map(|(_, it)| it.len()).sum::<usize>();
        let (_, answer) = self.in_flight.get_mut(&id)?;
        if answer.len() + body.len() > frame::ANSWER_BYTES_MAX
            || held + body.len() > ANSWERS_BYTES_MAX
        {
            return None;
        }
        answer.extend_from_slice(&body);
        self.reservation.force(held + body.len());
        let part =
            [Part::More, Part::Last, Part::Failed].into_iter().find(|it| *it as u8 == part)?;
        if part != Part::More {
            let (caller, answer) = self.in_flight.remove(&id)?;
            self.reservation.shrink_to(held + body.len() - answer.len());
            if part == Part::Last {
                // The caller may have left.
                let _ = caller.send(self.reservation.pool().count(answer.into()));
            }
        }
        Some(())
    }
}

#[cfg(test)]
mod tests;
