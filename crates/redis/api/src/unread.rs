//! The encoded replies of one connection, in chunks that release their memory one by one. A long string is not copied.

use std::collections::VecDeque;
use std::io::IoSlice;
use std::sync::Arc;

use bytes::{Buf, Bytes, BytesMut};
use quorate_frontend::memory::{MemoryPool, SMALL_BYTES};

use crate::resp::value::{Resp, Value, bulk};

/// The least room that the buffer begins with, so that it need not grow for a usual reply.
const FIRST_BYTES: usize = 1 << 10;

pub(crate) struct UnreadReplies {
    pub(crate) pool: Arc<MemoryPool>,
    /// The earlier bytes, which the pool counts. No chunk is empty.
    chunks: VecDeque<Bytes>,
    chunk_bytes: usize,
    /// The latest bytes. They are too few to be counted.
    buffer: BytesMut,
    /// How long the last replies were together. The next pipeline's are likely to be as long.
    last_bytes: usize,
}

impl UnreadReplies {
    pub(crate) fn new(pool: Arc<MemoryPool>) -> Self {
        let (chunks, buffer) = (VecDeque::new(), BytesMut::new());
        UnreadReplies { pool, chunks, chunk_bytes: 0, buffer, last_bytes: 0 }
    }

    /// Whether the replies take memory of the pool.
    pub(crate) fn are_counted(&self) -> bool {
        !self.chunks.is_empty()
    }

    pub(crate) fn add(&mut self, value: &Value, resp: Resp) {
        let UnreadReplies { pool, chunks, chunk_bytes, buffer, last_bytes } = self;
        if buffer.is_empty() {
            buffer.reserve((*last_bytes).clamp(FIRST_BYTES, SMALL_BYTES));
        }
        // Most replies are these, and stay in the buffer.
        match value {
            Value::Simple("OK") if buffer.len() < SMALL_BYTES => {
                return buffer.extend_from_slice(b"+OK\r\n");
            }
            Value::Bulk(string) if buffer.len() + string.len() < SMALL_BYTES => {
                return bulk(buffer, string);
            }
            _ => {}
        }
        let mut push = |chunk: Bytes| {
            *chunk_bytes += chunk.len();
            chunks.extend(Some(chunk).filter(|chunk| !chunk.is_empty()));
        };
        // The copy has no spare capacity, so its length is its memory.
        let seal = |buffer: &mut BytesMut| {
            let chunk = pool.count(Bytes::copy_from_slice(buffer));
            buffer.clear();
            chunk
        };
        // The hub counts a message once for all its subscribers.
        let is_shared = matches!(value, Value::Push(_));
        value.encode_with(resp, buffer, &mut |buffer, string| {
            if string.len().max(buffer.len()) > SMALL_BYTES {
                push(seal(buffer));
            }
            match string.len() > SMALL_BYTES {
                true if is_shared => push(string.clone()),
                true => push(pool.count(string.clone())),
                false => buffer.extend_from_slice(string),
            }
        });
        if buffer.len() > SMALL_BYTES {
            push(seal(buffer));
            *buffer = BytesMut::new();
        }
    }
}

impl Buf for UnreadReplies {
    fn remaining(&self) -> usize {
        self.chunk_bytes + self.buffer.len()
    }

    fn chunk(&self) -> &[u8] {
        self.chunks.front().map_or(&self.buffer[..], |chunk| &chunk[..])
    }

    fn chunks_vectored<'a>(&'a self, slices: &mut [IoSlice<'a>]) -> usize {
        let chunks = self.chunks.iter().map(|chunk| &chunk[..]).chain([&self.buffer[..]]);
        slices.iter_mut().zip(chunks).for_each(|(slice, chunk)| *slice = IoSlice::new(chunk));
        slices.len().min(self.chunks.len() + usize::from(!self.buffer.is_empty()))
    }

    fn advance(&mut self, mut bytes: usize) {
        self.last_bytes = bytes;
        self.chunk_bytes = self.chunk_bytes.saturating_sub(bytes);
        while let Some(chunk) = self.chunks.front_mut() {
            if bytes < chunk.len() {
                return chunk.advance(bytes);
            }
            bytes -= chunk.len();
            self.chunks.pop_front();
        }
        self.buffer.advance(bytes);
        // A long reply would keep its memory for as long as the client is connected.
        if self.buffer.is_empty() && self.buffer.try_reclaim(2 * FIRST_BYTES) {
            (self.chunks, self.buffer) = Default::default();
        }
    }
}
