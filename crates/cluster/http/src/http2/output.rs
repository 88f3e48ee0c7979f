//! The frames that wait to be written, and flow control in both directions (RFC 9113, section 5.2).

use http::{HeaderMap, StatusCode};

use super::frame::{self, HEADER_BYTES, Http2ErrorCode, PAYLOAD_BYTES_MAX};
use super::head::is_of_http1;
use super::hpack::{self, CommonField, HpackEncoder};

/// Replies wait while so many bytes are unwritten.
const FULL_BYTES: usize = 64 << 10;
/// Nothing is read while so many are. Only the answers to a client's own frames, such as pings, fill the rest.
const OVERFULL_BYTES: usize = 2 * FULL_BYTES;
/// A connection that waits keeps no larger buffer.
const KEPT_BYTES_MAX: usize = 32 << 10;

/// What a connection sends.
#[derive(Debug)]
pub(super) struct FrameOutput {
    bytes: Vec<u8>,
    pub(super) encoder: HpackEncoder,
    /// How many bytes of DATA the client takes on the whole connection.
    pub(super) window: i64,
    /// How many it takes on a new stream.
    pub(super) stream_window: i64,
    /// Whether a reply may be waiting for a window.
    pub(super) may_be_blocked: bool,
}

/// How many bytes of DATA the client may send, on a stream or on the connection.
#[derive(Debug)]
pub(super) struct ReceiveWindow {
    left: usize,
    /// The bytes that were read, and that the client does not know of yet.
    released: usize,
}

impl FrameOutput {
    pub(super) fn new() -> Self {
        let window = frame::DEFAULT_WINDOW.into();
        FrameOutput {
            bytes: Vec::new(),
            encoder: HpackEncoder::new(),
            window,
            stream_window: window,
            may_be_blocked: false,
        }
    }

    pub(super) fn unwritten(&self) -> &[u8] {
        &self.bytes
    }

    /// Forgets the bytes that the socket has taken.
    pub(super) fn advance(&mut self, written: usize) {
        self.bytes.drain(..written);
    }

    /// Frees a large buffer, if it is empty.
    pub(super) fn shrink(&mut self) {
        if self.bytes.is_empty() && self.bytes.capacity() > KEPT_BYTES_MAX {
            self.bytes = Vec::new();
        }
    }

    pub(super) fn is_full(&self) -> bool {
        self.bytes.len() >= FULL_BYTES
    }

    pub(super) fn is_overfull(&self) -> bool {
        self.bytes.len() >= OVERFULL_BYTES
    }

    pub(super) fn put(&mut self, kind: u8, flags: u8, stream: u32, payload: &[u8]) {
        self.bytes.extend_from_slice(&frame::header(kind, flags, stream, payload.len()));
        self.bytes.extend_from_slice(payload);
    }

    pub(super) fn put_reset(&mut self, stream: u32, reason: Http2ErrorCode) {
        self.put(frame::RST_STREAM, 0, stream, &(reason as u32).to_be_bytes());
    }

    pub(super) fn put_goaway(&mut self, last_stream: u32, reason: Http2ErrorCode, what: &str) {
        let (last_stream, reason) = (last_stream.to_be_bytes(), (reason as u32).to_be_bytes());
        self.put(frame::GOAWAY, 0, 0, &[&last_stream, &reason, what.as_bytes()].concat());
    }

    /// Puts the headers of a call that is answered.
    pub(super) fn put_call_head(&mut self, stream: u32, flags: u8) {
        self.put_block(stream, flags, |encoder, block| {
            encoder.put_common(CommonField::StatusOk, block);
            encoder.put_common(CommonField::ContentTypeGrpc, block);
        });
    }

    /// Puts the trailers of a call that has succeeded.
    pub(super) fn put_call_success(&mut self, stream: u32) {
        self.put_block(stream, frame::END_STREAM, |encoder, block| {
            encoder.put_common(CommonField::GrpcStatusOk, block);
        });
    }

    /// Puts any headers, or trailers if there is no status.
    pub(super) fn put_headers(
        &mut self,
        stream: u32,
        flags: u8,
        status: Option<StatusCode>,
        headers: &HeaderMap,
    ) {
        self.put_block(stream, flags, |_, block| {
            if let Some(status) = status {
                hpack::put_field(":status", status.as_str().as_bytes(), block);
            }
            for (name, value) in headers.iter().filter(|(name, _)| !is_of_http1(name.as_ref())) {
                hpack::put_field(name.as_str(), value.as_bytes(), block);
            }
        });
    }

    /// Encodes a block in its place. Only one that needs several frames is copied.
    fn put_block(
        &mut self,
        stream: u32,
        flags: u8,
        encode: impl FnOnce(&mut HpackEncoder, &mut Vec<u8>),
    ) {
        let start = self.bytes.len();
        self.bytes.extend_from_slice(&[0; HEADER_BYTES]);
        self.encoder.begin(&mut self.bytes);
        encode(&mut self.encoder, &mut self.bytes);
        let (header, block) = self.bytes[start..].split_at_mut(HEADER_BYTES);
        if block.len() <= PAYLOAD_BYTES_MAX {
            let flags = flags | frame::END_HEADERS;
            return header.copy_from_slice(&frame::header(
                frame::HEADERS,
                flags,
                stream,
                block.len(),
            ));
        }
        let block = block.to_vec();
        self.bytes.truncate(start);
        let mut pieces = block.chunks(PAYLOAD_BYTES_MAX);
        let (mut kind, mut flags) = (frame::HEADERS, flags);
        while let Some(piece) = pieces.next() {
            let end = if pieces.len() == 0 { frame::END_HEADERS } else { 0 };
            self.put(kind, flags | end, stream, piece);
            (kind, flags) = (frame::CONTINUATION, 0);
        }
    }
}

impl ReceiveWindow {
    /// A window of which the client knows `left` bytes, and is yet to be told `released`.
    pub(super) fn new(left: u32, released: u32) -> Self {
        ReceiveWindow { left: left as usize, released: released as usize }
    }

    /// Counts bytes that have arrived. Returns whether the client was allowed to send them.
    pub(super) fn take(&mut self, bytes: usize) -> bool {
        self.left.checked_sub(bytes).map(|left| self.left = left).is_some()
    }

    /// Counts bytes that are no longer in memory, or that a call has taken.
    pub(super) fn release(&mut self, bytes: usize) {
        self.released += bytes;
    }

    /// Tells the client of the released bytes, once they are more than it has left.
    pub(super) fn update(&mut self, stream: u32, output: &mut FrameOutput) {
        if self.released > self.left {
            output.put(frame::WINDOW_UPDATE, 0, stream, &(self.released as u32).to_be_bytes());
            self.left += std::mem::take(&mut self.released);
        }
    }
}
