//! The scripts that this node has seen. A digest always stands for the same text, so a copy is never wrong.

use std::collections::{HashMap, VecDeque};

use bytes::Bytes;

pub(super) const DIGEST_BYTES: usize = 40;

/// How many bytes of scripts a node keeps in memory.
const CACHED_BYTES_MAX: usize = 32 << 20;
/// What a script takes beside its text.
const OVERHEAD_BYTES: usize = 256;
/// Texts by their digests. The oldest goes first.
#[derive(Default)]
pub(super) struct Cache {
    sources: HashMap<Bytes, Bytes>,
    order: VecDeque<Bytes>,
    bytes: usize,
}

impl Cache {
    /// The digest in small letters, and its text.
    pub(super) fn get(&self, digest: &[u8]) -> Option<(Bytes, Bytes)> {
        let digest = (digest.len() == DIGEST_BYTES).then(|| digest.to_ascii_lowercase())?;
        let (digest, source) = self.sources.get_key_value(&digest[..])?;
        Some((digest.clone(), source.clone()))
    }

    pub(super) fn put(&mut self, digest: &Bytes, source: &[u8]) {
        if self.sources.contains_key(digest) {
            return;
        }
        // A copy, so that the buffer of the request is not kept.
        self.sources.insert(digest.clone(), Bytes::copy_from_slice(source));
        self.order.push_back(digest.clone());
        self.bytes += source.len() + OVERHEAD_BYTES;
        while self.bytes > CACHED_BYTES_MAX
            && let Some(oldest) = self.order.pop_front()
        {
            self.bytes -= self.sources.remove(&oldest).map_or(0, |it| it.len() + OVERHEAD_BYTES);
        }
    }
}
