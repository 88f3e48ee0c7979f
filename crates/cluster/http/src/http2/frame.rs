//! Frames, as RFC 9113 has them in sections 4 and 6.

/// The length, the type, the flags and the stream.
pub(super) const HEADER_BYTES: usize = 9;
/// The longest payload in both directions. It is the protocol's default, which every client takes.
pub(super) const PAYLOAD_BYTES_MAX: usize = 16 << 10;
/// The largest id of a stream, and the largest window.
pub(super) const U31_MAX: u32 = (1 << 31) - 1;
/// Each window until a frame changes it, in bytes.
pub(super) const DEFAULT_WINDOW: u32 = 65_535;

// The types of frames.
pub(super) const DATA: u8 = 0;
pub(super) const HEADERS: u8 = 1;
pub(super) const PRIORITY: u8 = 2;
pub(super) const RST_STREAM: u8 = 3;
pub(super) const SETTINGS: u8 = 4;
pub(super) const PUSH_PROMISE: u8 = 5;
pub(super) const PING: u8 = 6;
pub(super) const GOAWAY: u8 = 7;
pub(super) const WINDOW_UPDATE: u8 = 8;
pub(super) const CONTINUATION: u8 = 9;

// Their flags.
pub(super) const END_STREAM: u8 = 0x01;
pub(super) const ACK: u8 = 0x01;
pub(super) const END_HEADERS: u8 = 0x04;
const PADDED: u8 = 0x08;
const HAS_PRIORITY: u8 = 0x20;

// The settings.
pub(super) const HEADER_TABLE_SIZE: u16 = 1;
pub(super) const ENABLE_PUSH: u16 = 2;
pub(super) const MAX_CONCURRENT_STREAMS: u16 = 3;
pub(super) const INITIAL_WINDOW_SIZE: u16 = 4;
pub(super) const MAX_FRAME_SIZE: u16 = 5;
pub(super) const MAX_HEADER_LIST_SIZE: u16 = 6;

/// Why a stream or a connection ends (section 7).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Http2ErrorCode {
    NoError = 0,
    Protocol = 1,
    Internal = 2,
    FlowControl = 3,
    StreamClosed = 5,
    FrameSize = 6,
    RefusedStream = 7,
    Compression = 9,
    EnhanceYourCalm = 11,
}

/// A client has broken the protocol in a way that ends its connection.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("the client broke HTTP/2: {what}")]
pub(crate) struct Violation {
    pub(super) reason: Http2ErrorCode,
    pub(super) what: &'static str,
}

/// A frame from a client.
#[derive(Clone, Copy, Debug)]
pub(super) struct Frame<'a> {
    pub(super) kind: u8,
    pub(super) flags: u8,
    pub(super) stream: u32,
    pub(super) payload: &'a [u8],
}

impl Http2ErrorCode {
    /// The violation that ends a connection for this reason.
    pub(super) fn because(self, what: &'static str) -> Violation {
        Violation { reason: self, what }
    }
}

impl<'a> Frame<'a> {
    /// The first frame of the input, if all of it has arrived.
    pub(super) fn parse(input: &'a [u8]) -> Result<Option<Self>, Violation> {
        let Some((header, rest)) = input.split_first_chunk::<HEADER_BYTES>() else {
            return Ok(None);
        };
        let [high, middle, low, kind, flags, stream @ ..] = *header;
        let length = u32::from_be_bytes([0, high, middle, low]) as usize;
        if length > PAYLOAD_BYTES_MAX {
            return Err(Http2ErrorCode::FrameSize.because("a frame is longer than 16 KiB"));
        }
        let stream = u32::from_be_bytes(stream) & U31_MAX;
        Ok(rest.get(..length).map(|payload| Frame { kind, flags, stream, payload }))
    }

    pub(super) fn has(&self, flag: u8) -> bool {
        self.flags & flag != 0
    }

    /// The payload of DATA or HEADERS, without padding and priority.
    pub(super) fn content(&self) -> Result<&'a [u8], Violation> {
        let is_padded = self.has(PADDED);
        let padding = self.payload.first().filter(|_| is_padded).map_or(0, |bytes| *bytes);
        let priority = if self.kind == HEADERS && self.has(HAS_PRIORITY) { 5 } else { 0 };
        let end = self.payload.len().saturating_sub(padding.into());
        let content = self.payload.get(usize::from(is_padded) + priority..end);
        content.ok_or(Http2ErrorCode::Protocol.because("a frame is shorter than its padding"))
    }

    /// The payload of a type whose frames all have this length.
    pub(super) fn exactly<const N: usize>(&self) -> Result<[u8; N], Violation> {
        let wrong =
            |_| Http2ErrorCode::FrameSize.because("a frame has the wrong length for its type");
        self.payload.try_into().map_err(wrong)
    }
}

/// What stands before a payload of at most [`PAYLOAD_BYTES_MAX`] bytes.
pub(super) fn header(kind: u8, flags: u8, stream: u32, length: usize) -> [u8; HEADER_BYTES] {
    let [_, high, middle, low] = (length as u32).to_be_bytes();
    let [a, b, c, d] = stream.to_be_bytes();
    [high, middle, low, kind, flags, a, b, c, d]
}
