//! One request with its reply.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use bytes::{Buf, Bytes};
use http::{Response, header};
use hyper::body::Body;

use super::body::StreamLink;
use super::frame::{self, END_STREAM, Http2ErrorCode, PAYLOAD_BYTES_MAX};
use super::head::RequestHead;
use super::output::{FrameOutput, ReceiveWindow};
use super::{Http2Reply, ResponseFuture};
use crate::{ResponseBody, is_grpc};

/// How many unread bytes a request may have.
pub(super) const WINDOW_BYTES: u32 = 1 << 20;

/// A stream that is not closed.
pub(super) struct Http2Stream {
    id: u32,
    link: Arc<StreamLink>,
    waker: Waker,
    /// None once the request has ended.
    receiving: Option<ReceiveWindow>,
    /// How many bytes the header `content-length` still promises.
    content_left: Option<u64>,
    /// The bytes of the request that still take a part of the windows.
    pub(super) held_bytes: usize,
    /// What the client takes beyond [`FrameOutput::stream_window`], in bytes.
    credit: i64,
    /// A reply to `HEAD` has no body.
    wants_body: bool,
    /// Whether the request would go on until the client is told to stop. Only a gRPC stream does.
    is_endless: bool,
    state: State,
    /// The bytes that were taken from the payload and are not sent yet.
    piece: Bytes,
    /// Whether the stream is in one of the connection's queues.
    pub(super) is_queued: bool,
    pub(super) window_wait: Option<WindowWait>,
}

/// Since when a reply has waited for a window.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WindowWait {
    Recent,
    /// The wait began before the connection's stall timer.
    Suspected,
}

enum State {
    Replying(ResponseFuture),
    /// The headers are not sent yet.
    Replied(Http2Reply),
    Sending(ResponseBody),
    /// The reply is complete, and the request is not.
    Discarding,
}

/// How far a stream has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StreamProgress {
    /// It waits for its call, or for its own window, and is woken then.
    Waits,
    /// It has more to send, when it is its turn again and the output has room.
    HasMore,
    /// It waits for the connection's window.
    NeedsWindow,
    /// The reply is complete.
    Done,
    /// The call has panicked.
    Failed,
}

impl Http2Stream {
    pub(super) fn new(
        id: u32,
        head: &RequestHead<'_>,
        link: Arc<StreamLink>,
        replying: ResponseFuture,
    ) -> Self {
        Http2Stream {
            id,
            waker: link.clone().into(),
            link,
            receiving: Some(ReceiveWindow::new(WINDOW_BYTES, 0)),
            content_left: head.content_length,
            held_bytes: 0,
            credit: 0,
            wants_body: head.method != b"HEAD",
            is_endless: head.content_length.is_none() && is_grpc(head.content_type),
            state: State::Replying(replying),
            piece: Bytes::new(),
            is_queued: false,
            window_wait: None,
        }
    }

    pub(super) fn is_receiving(&self) -> bool {
        self.receiving.is_some()
    }

    /// The reply is complete. Returns whether the stream stays open until its request has ended.
    ///
    /// RFC 9113 allows a reset instead (section 8.1), but curl then drops the reply and reports an error.
    pub(super) fn discards_rest(&mut self) -> bool {
        if !self.is_receiving() || self.is_endless {
            return false;
        }
        self.state = State::Discarding;
        self.link.close();
        // The next poll releases the bytes that the call has not read.
        self.waker.wake_by_ref();
        true
    }

    /// Takes a part of the request. With its padding it had `frame_bytes`, which are held even if it is refused.
    pub(super) fn receive(
        &mut self,
        data: &[u8],
        frame_bytes: usize,
        is_last: bool,
    ) -> Result<(), Http2ErrorCode> {
        self.held_bytes += frame_bytes;
        if !self.receiving.as_mut().ok_or(Http2ErrorCode::StreamClosed)?.take(frame_bytes) {
            return Err(Http2ErrorCode::FlowControl);
        }
        if let Some(left) = &mut self.content_left {
            let after = left.checked_sub(data.len() as u64);
            *left =
                after.filter(|after| !is_last || *after == 0).ok_or(Http2ErrorCode::Protocol)?;
        }
        if is_last {
            self.receiving = None;
        }
        let is_discarding = matches!(self.state, State::Discarding);
        if !is_discarding {
            self.link.deliver(data, is_last);
        }
        if is_discarding || frame_bytes > data.len() {
            // No reader takes padding or discarded bytes, so none would have them released.
            self.waker.wake_by_ref();
        }
        Ok(())
    }

    /// Lets the reply have so many more bytes.
    pub(super) fn grant(&mut self, bytes: u32, output: &FrameOutput) -> Result<(), Http2ErrorCode> {
        self.credit += i64::from(bytes);
        if bytes == 0 {
            return Err(Http2ErrorCode::Protocol);
        }
        if self.credit + output.stream_window > frame::U31_MAX.into() {
            return Err(Http2ErrorCode::FlowControl);
        }
        self.resume();
        Ok(())
    }

    /// Wakes the stream if it may be waiting for its window.
    pub(super) fn resume(&self) {
        if !self.piece.is_empty() {
            self.waker.wake_by_ref();
        }
    }

    /// Polls the call, releases what it has read of the request, and sends a part of the reply.
    pub(super) fn poll(
        &mut self,
        output: &mut FrameOutput,
        connection: &mut ReceiveWindow,
    ) -> StreamProgress {
        self.link.begin_poll();
        if let State::Replying(replying) = &mut self.state {
            let mut context = Context::from_waker(&self.waker);
            // The other calls of the connection go on, as they would in tasks of their own.
            match catch_unwind(AssertUnwindSafe(|| replying.as_mut().poll(&mut context))) {
                Ok(Poll::Ready(reply)) => self.state = State::Replied(reply),
                Ok(Poll::Pending) => {}
                Err(_) => return StreamProgress::Failed,
            }
        }
        if self.held_bytes > 0 {
            let read = self.held_bytes - self.link.unread_bytes();
            self.held_bytes -= read;
            connection.release(read);
            if let Some(window) = &mut self.receiving {
                window.release(read);
                window.update(self.id, output);
            }
        }
        if self.is_queued { StreamProgress::Waits } else { self.send(output) }
    }

    /// Sends about as much of the reply as one frame holds, so that a long reply does not hold up the others.
    pub(super) fn send(&mut self, output: &mut FrameOutput) -> StreamProgress {
        match self.state {
            State::Discarding if !self.is_receiving() => return StreamProgress::Done,
            State::Replying(_) | State::Discarding => return StreamProgress::Waits,
            State::Replied(_) | State::Sending(_) => {}
        }
        if output.is_full() {
            return StreamProgress::HasMore;
        }
        if self.send_head(output) == END_STREAM {
            return StreamProgress::Done;
        }
        let State::Sending(payload) = &mut self.state else { return StreamProgress::Waits };
        let until = output.unwritten().len() + PAYLOAD_BYTES_MAX;
        loop {
            while self.piece.is_empty() {
                // Even an empty rest would keep the piece and its reservation.
                self.piece = Bytes::new();
                match next_piece(self.id, payload, &self.waker, output) {
                    Poll::Ready(Some(piece)) => self.piece = piece,
                    Poll::Ready(None) => return StreamProgress::Done,
                    Poll::Pending => return StreamProgress::Waits,
                }
            }
            let own_window = self.credit + output.stream_window;
            if own_window.min(output.window) <= 0 {
                self.window_wait.get_or_insert(WindowWait::Recent);
                output.may_be_blocked = true;
            }
            if own_window <= 0 {
                return StreamProgress::Waits;
            } else if output.window <= 0 {
                return StreamProgress::NeedsWindow;
            } else if output.unwritten().len() >= until {
                return StreamProgress::HasMore;
            }
            let window = own_window.min(output.window) as usize;
            let bytes = self.piece.len().min(PAYLOAD_BYTES_MAX).min(window);
            let is_last = bytes == self.piece.len() && payload.is_end_stream();
            output.put(
                frame::DATA,
                if is_last { END_STREAM } else { 0 },
                self.id,
                &self.piece[..bytes],
            );
            self.piece.advance(bytes);
            self.window_wait = None;
            self.credit -= bytes as i64;
            output.window -= bytes as i64;
            if is_last {
                return StreamProgress::Done;
            }
        }
    }

    /// Sends the headers, unless that is done. Returns their flags.
    fn send_head(&mut self, output: &mut FrameOutput) -> u8 {
        let State::Replied(reply) = &mut self.state else { return 0 };
        let flags_for = |payload: &ResponseBody| match self.wants_body && !payload.is_end_stream() {
            true => 0,
            false => END_STREAM,
        };
        let payload = match reply {
            Http2Reply::Call(payload) => {
                output.put_call_head(self.id, flags_for(payload));
                std::mem::take(payload)
            }
            Http2Reply::Other(response) => {
                let (mut head, payload) = Response::into_parts(std::mem::take(&mut **response));
                if let Some(bytes) = payload.size_hint().exact().filter(|bytes| *bytes > 0) {
                    head.headers.entry(header::CONTENT_LENGTH).or_insert(bytes.into());
                }
                output.put_headers(self.id, flags_for(&payload), Some(head.status), &head.headers);
                payload
            }
        };
        let flags = flags_for(&payload);
        self.state = State::Sending(payload);
        flags
    }
}

impl Drop for Http2Stream {
    fn drop(&mut self) {
        if self.is_receiving() || self.held_bytes > 0 {
            self.link.close();
        }
    }
}

/// The next bytes of a payload. If there are no more, this ends the stream.
fn next_piece(
    stream: u32,
    payload: &mut ResponseBody,
    waker: &Waker,
    output: &mut FrameOutput,
) -> Poll<Option<Bytes>> {
    if let ResponseBody::Whole { data, has_status: true } = payload
        && data.is_empty()
    {
        // The payload would make a map of its one trailer.
        output.put_call_success(stream);
        return Poll::Ready(None);
    }
    match std::task::ready!(Pin::new(payload).poll_frame(&mut Context::from_waker(waker))) {
        Some(Ok(part)) => match part.trailers_ref() {
            Some(trailers) => output.put_headers(stream, END_STREAM, None, trailers),
            None => return Poll::Ready(part.into_data().ok()),
        },
        None => output.put(frame::DATA, END_STREAM, stream, &[]),
    }
    Poll::Ready(None)
}
