//! The prefixes of eventual keys, which no shard has.
//!
//! A node that knows of a prefix never sends its keys to a shard. The shards refuse them too, in all databases, because a node
//! may not know yet, and because a script chooses its keys as it runs.

use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes};
use quorate_core::StableSort;

use crate::command::Command;

/// Some prefixes, of which none begins with another. A clone is cheap.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Prefixes(Arc<[Bytes]>);

impl Prefixes {
    /// Copies prefixes, which may be in any order.
    pub fn new<'a>(prefixes: impl IntoIterator<Item = &'a Bytes>) -> Self {
        let mut prefixes: Vec<Bytes> =
            prefixes.into_iter().map(|it| Bytes::copy_from_slice(it)).collect();
        prefixes.stable_sort();
        Prefixes(prefixes.into())
    }

    /// Whether there are none.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The prefixes, in order.
    pub fn as_slice(&self) -> &[Bytes] {
        &self.0
    }

    /// Whether a key begins with one of them.
    pub fn contains(&self, key: &[u8]) -> bool {
        let before = self.0.partition_point(|prefix| prefix[..] <= *key);
        self.0[..before].last().is_some_and(|prefix| key.starts_with(prefix))
    }

    /// Whether a request names such a key. A channel is no key, though a sharded one is routed like a key.
    #[inline]
    pub fn are_named_by(&self, request: &Command) -> bool {
        if self.is_empty() {
            return false;
        }
        let mut is_named = false;
        for command in request.commands().iter().filter(|it| it.as_message().is_none()) {
            command.for_each_key(&mut |key| is_named |= self.contains(key));
        }
        is_named
    }
}

/// What a store keeps of them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Reserved {
    pub(crate) version: u64,
    pub(crate) prefixes: Prefixes,
}

impl Reserved {
    pub(crate) fn encode(&self, record: &mut Vec<u8>) {
        record.put_u64_le(self.version);
        record.put_u32_le(self.prefixes.0.len() as u32);
        for prefix in self.prefixes.as_slice() {
            record.put_u32_le(prefix.len() as u32);
            record.put_slice(prefix);
        }
    }

    /// None if the record is cut short.
    pub(crate) fn decode(rest: &mut Bytes) -> Option<Self> {
        let version = rest.try_get_u64_le().ok()?;
        let mut prefixes = Vec::new();
        for _ in 0..rest.try_get_u32_le().ok()? {
            let length = rest.try_get_u32_le().ok()? as usize;
            prefixes.push((length <= rest.len()).then(|| rest.split_to(length))?);
        }
        Some(Reserved { version, prefixes: Prefixes::new(&prefixes) })
    }
}
