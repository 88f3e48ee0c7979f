//! A connection without its socket: it takes frames, runs the streams, and fills the output.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::task::{Context, Poll};

use super::Http2Service;
use super::body::{StreamLink, Woken};
use super::frame::{self, ACK, END_HEADERS, END_STREAM, Frame, Http2ErrorCode, U31_MAX, Violation};
use super::head::{HeaderFields, RequestHead};
use super::hpack::{Decoder, HEAD_BYTES_MAX};
use super::output::{FrameOutput, ReceiveWindow};
use super::stream::{self, Http2Stream, StreamProgress, WindowWait};

/// How many unread bytes a connection may have for each request that may be in flight. It has one stream's window at least.
const WINDOW_BYTES_PER_STREAM: u32 = 512;
/// The payloads of the server's pings.
const KEEP_ALIVE_PING: [u8; 8] = *b"is alive";
const CLOSING_PING: [u8; 8] = *b"will end";

/// The state of one connection.
pub(super) struct Http2Connection {
    pub(super) output: FrameOutput,
    service: Http2Service,
    decoder: Decoder,
    fields: HeaderFields,
    /// A head that has not arrived whole.
    continued: Option<Continued>,
    window: ReceiveWindow,
    /// Boxed, because the map moves its values.
    streams: BTreeMap<u32, Box<Http2Stream>>,
    streams_max: usize,
    /// The highest id that the client has used.
    last_stream: u32,
    /// The streams that the next run polls, beside the woken ones.
    to_poll: Vec<u32>,
    woken: Arc<Woken>,
    /// The streams that have more to send, in the order of their turns.
    has_more: VecDeque<u32>,
    /// The streams that wait for the connection's window.
    needs_window: VecDeque<u32>,
    has_settings: bool,
    /// Whether a setting has changed the windows of all streams since the last run.
    has_new_windows: bool,
    phase: Phase,
}

struct Continued {
    stream: u32,
    is_last: bool,
    block: Vec<u8>,
}

/// The steps of a graceful close (RFC 9113, section 6.8).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Open,
    /// The client was told to send no more requests. Those that it sent before are served, until it answers a ping.
    Announced,
    /// No request after this one is served.
    Closing {
        last_served: u32,
    },
}

impl Http2Connection {
    pub(super) fn new(streams_max: u32, service: Http2Service) -> Self {
        let mut output = FrameOutput::new();
        let settings = [
            (frame::MAX_CONCURRENT_STREAMS, streams_max),
            (frame::INITIAL_WINDOW_SIZE, stream::WINDOW_BYTES),
            (frame::MAX_FRAME_SIZE, frame::PAYLOAD_BYTES_MAX as u32),
            (frame::MAX_HEADER_LIST_SIZE, HEAD_BYTES_MAX as u32),
        ];
        let settings =
            settings.map(|(id, value)| [&id.to_be_bytes()[..], &value.to_be_bytes()].concat());
        output.put(frame::SETTINGS, 0, 0, &settings.concat());
        let bytes = streams_max
            .saturating_mul(WINDOW_BYTES_PER_STREAM)
            .clamp(stream::WINDOW_BYTES, U31_MAX);
        let mut window = ReceiveWindow::new(frame::DEFAULT_WINDOW, bytes - frame::DEFAULT_WINDOW);
        window.update(0, &mut output);
        Http2Connection {
            output,
            service,
            decoder: Decoder::new(),
            fields: HeaderFields::default(),
            continued: None,
            window,
            streams: BTreeMap::new(),
            streams_max: streams_max as usize,
            last_stream: 0,
            to_poll: Vec::new(),
            woken: Arc::default(),
            has_more: VecDeque::new(),
            needs_window: VecDeque::new(),
            has_settings: false,
            has_new_windows: false,
            phase: Phase::Open,
        }
    }

    /// Takes the whole frames at the beginning of the input. Returns their length.
    pub(super) fn receive(&mut self, input: &[u8]) -> Result<usize, Violation> {
        let mut taken = 0;
        while let Some(frame) = Frame::parse(&input[taken..])? {
            taken += frame::HEADER_BYTES + frame.payload.len();
            self.on_frame(frame)?;
        }
        Ok(taken)
    }

    /// Polls the streams that are new or woken, and fills the output.
    pub(super) fn run(&mut self) {
        // Once for a run, so that a flood of settings does not cost a pass over all streams for each.
        if std::mem::take(&mut self.has_new_windows) {
            self.streams.values().for_each(|stream| stream.resume());
        }
        // The streams that have waited come first.
        self.send_queued();
        let mut to_poll = std::mem::take(&mut self.to_poll);
        self.woken.take(&mut to_poll);
        for id in to_poll.drain(..) {
            if let Some(stream) = self.streams.get_mut(&id) {
                let progress = stream.poll(&mut self.output, &mut self.window);
                self.note(id, progress);
            }
        }
        self.to_poll = to_poll;
        self.send_queued();
        self.window.update(0, &mut self.output);
    }

    /// Is ready if [`Http2Connection::run`] has something to do.
    pub(super) fn poll_work(&mut self, context: &Context<'_>) -> Poll<()> {
        if self.next_queue().is_some() {
            return Poll::Ready(());
        }
        let polled = self.woken.poll(context);
        if polled.is_pending() {
            self.output.shrink();
        }
        polled
    }

    /// Whether more may be read. A client that sends and does not read is not heard.
    pub(super) fn takes_input(&self) -> bool {
        !self.output.is_overfull()
    }

    /// Marks the replies that wait for a window now, and returns whether there are any.
    pub(super) fn suspect_blocked(&mut self) -> bool {
        if std::mem::take(&mut self.output.may_be_blocked) {
            for wait in self.streams.values_mut().filter_map(|it| it.window_wait.as_mut()) {
                (*wait, self.output.may_be_blocked) = (WindowWait::Suspected, true);
            }
        }
        self.output.may_be_blocked
    }

    /// Resets the marked streams that have sent nothing since. Their calls may have taken effect, so the code is no refusal.
    pub(super) fn reset_suspects(&mut self) {
        let suspects =
            self.streams.iter().filter(|(_, it)| it.window_wait == Some(WindowWait::Suspected));
        for id in suspects.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.close(id, Some(Http2ErrorCode::Internal));
        }
    }

    /// How many requests are in flight.
    pub(super) fn calls(&self) -> usize {
        self.streams.len()
    }

    pub(super) fn ping(&mut self) {
        self.output.put(frame::PING, 0, 0, &KEEP_ALIVE_PING);
    }

    /// Tells the client to send no more requests.
    pub(super) fn begin_to_close(&mut self) {
        if self.phase == Phase::Open {
            self.phase = Phase::Announced;
            self.output.put_goaway(U31_MAX, Http2ErrorCode::NoError, "");
            self.output.put(frame::PING, 0, 0, &CLOSING_PING);
        }
    }

    /// Whether the last request is answered.
    pub(super) fn is_over(&self) -> bool {
        matches!(self.phase, Phase::Closing { .. }) && self.streams.is_empty()
    }

    /// Tells the client why the connection ends now.
    pub(super) fn fail(&mut self, violation: &Violation) {
        let last_served = match self.phase {
            Phase::Closing { last_served } => last_served,
            Phase::Open | Phase::Announced => self.last_stream,
        };
        self.output.put_goaway(last_served, violation.reason, violation.what);
    }

    fn on_frame(&mut self, frame: Frame<'_>) -> Result<(), Violation> {
        if self.continued.is_some() || frame.kind == frame::CONTINUATION {
            return self.on_continuation(frame);
        }
        let (id, protocol) = (frame.stream, |what| Err(Http2ErrorCode::Protocol.because(what)));
        match (frame.kind, id) {
            (frame::SETTINGS, 0) => self.on_settings(frame),
            _ if !self.has_settings => protocol("the first frame has no settings"),
            (frame::PING, 0) => self.on_ping(frame),
            (frame::GOAWAY, 0) => self.on_goaway(frame),
            (frame::WINDOW_UPDATE, 0) => self.on_connection_window(frame),
            (frame::SETTINGS | frame::PING | frame::GOAWAY, _) => {
                protocol("a frame for the connection names a stream")
            }
            (frame::PUSH_PROMISE, _) => protocol("only servers may push"),
            (frame::PRIORITY, 1..) => frame.exactly::<5>().map(|_| ()),
            (frame::CONTINUATION.., _) => Ok(()),
            _ if id.is_multiple_of(2) => protocol("a frame names no stream of the client"),
            (frame::HEADERS, _) => self.on_headers(frame),
            _ if id > self.last_stream => protocol("a frame names a stream that has not begun"),
            (frame::DATA, _) => self.on_data(frame),
            (frame::RST_STREAM, _) => frame.exactly::<4>().map(|_| self.close(id, None)),
            _ => self.on_stream_window(frame),
        }
    }

    fn on_settings(&mut self, frame: Frame<'_>) -> Result<(), Violation> {
        if frame.has(ACK) {
            return frame.exactly::<0>().map(|_| ());
        }
        let (settings, []) = frame.payload.as_chunks::<6>() else {
            return Err(Http2ErrorCode::FrameSize.because("a setting is cut short"));
        };
        for &[high, low, value @ ..] in settings {
            match (u16::from_be_bytes([high, low]), u32::from_be_bytes(value)) {
                (frame::HEADER_TABLE_SIZE, bytes) => {
                    self.output.encoder.limit_table(bytes as usize)
                }
                (frame::INITIAL_WINDOW_SIZE, bytes @ ..=U31_MAX) => {
                    (self.output.stream_window, self.has_new_windows) = (bytes.into(), true);
                }
                (frame::INITIAL_WINDOW_SIZE, _) => {
                    return Err(Http2ErrorCode::FlowControl.because("a window is too large"));
                }
                (frame::ENABLE_PUSH, 2..) | (frame::MAX_FRAME_SIZE, ..0x4000 | 0x100_0000..) => {
                    return Err(Http2ErrorCode::Protocol.because("a setting is out of range"));
                }
                _ => {}
            }
        }
        self.has_settings = true;
        self.output.put(frame::SETTINGS, ACK, 0, &[]);
        Ok(())
    }

    fn on_ping(&mut self, frame: Frame<'_>) -> Result<(), Violation> {
        let payload = frame.exactly::<8>()?;
        if !frame.has(ACK) {
            self.output.put(frame::PING, ACK, 0, &payload);
        } else if payload == CLOSING_PING && self.phase == Phase::Announced {
            self.serve_no_more();
        }
        Ok(())
    }

    fn on_goaway(&mut self, frame: Frame<'_>) -> Result<(), Violation> {
        if frame.payload.len() < 8 {
            return Err(Http2ErrorCode::FrameSize.because("a GOAWAY is cut short"));
        }
        if !matches!(self.phase, Phase::Closing { .. }) {
            self.serve_no_more();
        }
        Ok(())
    }

    fn serve_no_more(&mut self) {
        self.phase = Phase::Closing { last_served: self.last_stream };
        self.output.put_goaway(self.last_stream, Http2ErrorCode::NoError, "");
    }

    fn on_connection_window(&mut self, frame: Frame<'_>) -> Result<(), Violation> {
        let bytes = u32::from_be_bytes(frame.exactly()?) & U31_MAX;
        self.output.window += i64::from(bytes);
        if bytes == 0 {
            return Err(Http2ErrorCode::Protocol.because("a window grows by nothing"));
        }
        if self.output.window > U31_MAX.into() {
            return Err(Http2ErrorCode::FlowControl.because("a window is too large"));
        }
        Ok(())
    }

    fn on_stream_window(&mut self, frame: Frame<'_>) -> Result<(), Violation> {
        let bytes = u32::from_be_bytes(frame.exactly()?) & U31_MAX;
        if let Some(stream) = self.streams.get_mut(&frame.stream)
            && let Err(reason) = stream.grant(bytes, &self.output)
        {
            self.close(frame.stream, Some(reason));
        }
        Ok(())
    }

    fn on_data(&mut self, frame: Frame<'_>) -> Result<(), Violation> {
        let (data, bytes) = (frame.content()?, frame.payload.len());
        if !self.window.take(bytes) {
            return Err(
                Http2ErrorCode::FlowControl.because("there is more data than the window allows")
            );
        }
        let stream = self.streams.get_mut(&frame.stream);
        match stream.map(|stream| stream.receive(data, bytes, frame.has(END_STREAM))) {
            Some(Ok(())) => {}
            Some(Err(reason)) => self.close(frame.stream, Some(reason)),
            // The client may have sent it before it heard that the stream is closed.
            None => self.window.release(bytes),
        }
        Ok(())
    }

    fn on_headers(&mut self, frame: Frame<'_>) -> Result<(), Violation> {
        let (stream, is_last, block) = (frame.stream, frame.has(END_STREAM), frame.content()?);
        if frame.has(END_HEADERS) {
            return self.on_block(stream, is_last, block);
        }
        self.continued = Some(Continued { stream, is_last, block: block.to_vec() });
        Ok(())
    }

    fn on_continuation(&mut self, frame: Frame<'_>) -> Result<(), Violation> {
        let goes_on =
            |head: &Continued| (frame.kind, frame.stream) == (frame::CONTINUATION, head.stream);
        let Some(mut head) = self.continued.take().filter(goes_on) else {
            return Err(Http2ErrorCode::Protocol.because("the frames of a head are out of order"));
        };
        if head.block.len() + frame.payload.len() > HEAD_BYTES_MAX {
            return Err(Http2ErrorCode::EnhanceYourCalm.because("the headers are too long"));
        }
        head.block.extend_from_slice(frame.payload);
        if frame.has(END_HEADERS) {
            return self.on_block(head.stream, head.is_last, &head.block);
        }
        self.continued = Some(head);
        Ok(())
    }

    /// Takes the head or the trailers of a request. Each block is decoded, because it may change the decoder's table.
    fn on_block(&mut self, id: u32, is_last: bool, block: &[u8]) -> Result<(), Violation> {
        self.decoder.decode(block, &mut self.fields)?;
        let outcome = if id > self.last_stream {
            self.last_stream = id;
            self.open(id, is_last)
        } else {
            let are_trailers = is_last && self.fields.are_trailers();
            match self.streams.get_mut(&id) {
                Some(stream) if are_trailers || !stream.is_receiving() => {
                    stream.receive(&[], 0, true)
                }
                Some(_) => Err(Http2ErrorCode::Protocol),
                None if are_trailers => Ok(()),
                None => {
                    return Err(
                        Http2ErrorCode::Protocol.because("a request reuses the id of a stream")
                    );
                }
            }
        };
        self.fields.clear();
        if let Err(reason) = outcome {
            self.close(id, Some(reason));
        }
        Ok(())
    }

    fn open(&mut self, id: u32, is_last: bool) -> Result<(), Http2ErrorCode> {
        if self.streams.len() >= self.streams_max || matches!(self.phase, Phase::Closing { .. }) {
            return Err(Http2ErrorCode::RefusedStream);
        }
        let head = RequestHead::parse(&self.fields).ok_or(Http2ErrorCode::Protocol)?;
        let (link, body) = StreamLink::new(id, self.woken.clone());
        let mut stream = Box::new(Http2Stream::new(id, &head, link, (self.service)(&head, body)));
        if is_last {
            stream.receive(&[], 0, true)?;
        }
        self.streams.insert(id, stream);
        self.to_poll.push(id);
        Ok(())
    }

    /// Drops a stream with its call. The client is sent `reason`; without one, it has reset the stream itself.
    fn close(&mut self, id: u32, reason: Option<Http2ErrorCode>) {
        let stream = self.streams.remove(&id);
        let is_receiving = stream.as_ref().is_some_and(|stream| stream.is_receiving());
        // After a complete reply, a reset only tells the client to stop sending (section 8.1).
        if let Some(reason) =
            reason.filter(|reason| *reason != Http2ErrorCode::NoError || is_receiving)
        {
            self.output.put_reset(id, reason);
        }
        self.window.release(stream.map_or(0, |stream| stream.held_bytes));
        for queue in [&mut self.has_more, &mut self.needs_window] {
            // A queue that does not move would keep the ids of closed streams without bound.
            if queue.len() > 2 * self.streams.len() {
                queue.retain(|id| self.streams.contains_key(id));
            }
        }
    }

    /// Closes or queues a stream that was polled.
    fn note(&mut self, id: u32, progress: StreamProgress) {
        let queue = match progress {
            StreamProgress::Waits => return,
            StreamProgress::Done
                if self.streams.get_mut(&id).is_some_and(|it| it.discards_rest()) =>
            {
                return;
            }
            StreamProgress::Done => return self.close(id, Some(Http2ErrorCode::NoError)),
            StreamProgress::Failed => return self.close(id, Some(Http2ErrorCode::Internal)),
            StreamProgress::HasMore => &mut self.has_more,
            StreamProgress::NeedsWindow => &mut self.needs_window,
        };
        if let Some(stream) = self.streams.get_mut(&id) {
            stream.is_queued = true;
            queue.push_back(id);
        }
    }

    /// Lets the queued streams send in turns, for as long as they can.
    fn send_queued(&mut self) {
        while let Some(id) = self.next_queue().and_then(VecDeque::pop_front) {
            if let Some(stream) = self.streams.get_mut(&id) {
                stream.is_queued = false;
                let progress = stream.send(&mut self.output);
                self.note(id, progress);
            }
        }
    }

    /// The queue whose first stream can send now, if there is one.
    fn next_queue(&mut self) -> Option<&mut VecDeque<u32>> {
        let has_window = self.output.window > 0 && !self.needs_window.is_empty();
        let queue = if has_window { &mut self.needs_window } else { &mut self.has_more };
        (!self.output.is_full() && !queue.is_empty()).then_some(queue)
    }
}
