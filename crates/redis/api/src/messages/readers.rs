//! Which clients of this node are to be told when a key changes.
//!
//! A client is told once of a key that it has read, and must read it again to be told again. A client that broadcasts is told of
//! every key with one of its prefixes, and needs no memory for keys.

use std::sync::Arc;

use bytes::Bytes;
use quorate_core::{SortedMap, SortedSet};
use quorate_redis::slot::Position;

use crate::clients::Client;
use crate::inbox::{Limits, Push};

/// The most memory for the keys that all clients have read. Beyond it, the cache of the client with the most is flushed.
const BYTES_MAX: usize = 64 << 20;
/// About how much memory a key of a client takes beside its bytes.
const KEY_OVERHEAD_BYTES: usize = 128;
/// Among how many buckets the keys are spread for the numbers of their last changes. A collision costs a needless invalidation.
const BUCKETS: usize = 1 << 14;

/// See the module.
#[derive(Default)]
pub(crate) struct Readers {
    clients: SortedMap<u64, Reader>,
    /// Each key with each client that has read it.
    keys: SortedSet<(Bytes, u64)>,
    bytes: usize,
    bytes_max: usize,
    /// The prefixes of the clients that broadcast.
    prefixes: SortedMap<u64, Vec<Bytes>>,
    /// How many changes there have been. A flush counts as one.
    changes: u64,
    /// The number of the last change in each bucket; empty before the first.
    last_changes: Vec<u64>,
    last_flush: u64,
}

struct Reader {
    client: Arc<Client>,
    /// The author of the changes that it is not told of.
    author: Option<u64>,
    keys: SortedSet<Bytes>,
    bytes: usize,
    /// Whether it has read anything since its cache was flushed.
    has_cache: bool,
}

impl Reader {
    fn tell(&self, key: &Bytes, author: u64, limits: &Limits) {
        if self.author != Some(author) {
            let key = Bytes::copy_from_slice(key);
            self.client.inbox.add(Push::Invalidation(Some(key)), limits);
        }
    }
}

impl Readers {
    /// The table of a node with this memory budget.
    pub(crate) fn new(budget_bytes: usize) -> Self {
        Readers { bytes_max: BYTES_MAX.min(budget_bytes / 32), ..Readers::default() }
    }

    /// Adds a client, or changes its options. It broadcasts if it has prefixes.
    pub(crate) fn add(&mut self, client: &Arc<Client>, author: Option<u64>, prefixes: &[Bytes]) {
        let (keys, bytes, has_cache) = (SortedSet::new(), 0, false);
        let new = Reader { client: client.clone(), author, keys, bytes, has_cache };
        self.clients.entry(client.id).or_insert(new).author = author;
        if !prefixes.is_empty() {
            self.prefixes.insert(client.id, prefixes.to_vec());
        }
    }

    pub(crate) fn remove(&mut self, id: u64) {
        self.forget_keys(id);
        self.clients.remove(&id);
        self.prefixes.remove(&id);
    }

    /// A client is about to read a key.
    pub(crate) fn note(&mut self, id: u64, key: &[u8], limits: &Limits) {
        if self.bytes > self.bytes_max
            && let Some((largest, _)) = self.clients.iter().max_by_key(|(_, reader)| reader.bytes)
        {
            self.flush_client(*largest, limits);
        }
        let Some(reader) = self.clients.get_mut(&id) else { return };
        reader.has_cache = true;
        if !reader.keys.contains(key) {
            let key = Bytes::copy_from_slice(key);
            reader.bytes += key.len() + KEY_OVERHEAD_BYTES;
            self.bytes += key.len() + KEY_OVERHEAD_BYTES;
            reader.keys.insert(key.clone());
            self.keys.insert((key, id));
        }
    }

    pub(crate) fn changes(&self) -> u64 {
        self.changes
    }

    /// A client has read a key, at some moment after so many [changes](Readers::changes).
    pub(crate) fn note_late(&mut self, id: u64, key: &[u8], earlier: u64, limits: &Limits) {
        let last_change = self.last_changes.get(bucket_of(key)).copied().unwrap_or(0);
        if last_change.max(self.last_flush) <= earlier {
            self.note(id, key, limits);
        } else if let Some(reader) = self.clients.get(&id) {
            let key = Bytes::copy_from_slice(key);
            reader.client.inbox.add(Push::Invalidation(Some(key)), limits);
        }
    }

    /// A key has changed.
    pub(crate) fn change(&mut self, key: &Bytes, author: u64, limits: &Limits) {
        self.changes += 1;
        self.last_changes.resize(BUCKETS, 0);
        self.last_changes[bucket_of(key)] = self.changes;
        let all = (key.clone(), 0)..=(key.clone(), u64::MAX);
        let ids: Vec<u64> = self.keys.range(all).map(|(_, id)| *id).collect();
        for id in ids {
            let Some(reader) = self.clients.get_mut(&id) else { continue };
            // A client keeps what it has written itself, so it must be told of the next change.
            if reader.author != Some(author) {
                self.keys.remove(&(key.clone(), id));
                reader.keys.remove(key);
                reader.bytes -= key.len() + KEY_OVERHEAD_BYTES;
                self.bytes -= key.len() + KEY_OVERHEAD_BYTES;
                reader.tell(key, author, limits);
            }
        }
        for (id, prefixes) in &self.prefixes {
            if prefixes.iter().any(|prefix| key.starts_with(prefix))
                && let Some(reader) = self.clients.get(id)
            {
                reader.tell(key, author, limits);
            }
        }
    }

    /// Any key may have changed.
    pub(crate) fn flush(&mut self, limits: &Limits) {
        self.changes += 1;
        self.last_flush = self.changes;
        for id in self.clients.keys().copied().collect::<Vec<_>>() {
            self.flush_client(id, limits);
        }
    }

    fn flush_client(&mut self, id: u64, limits: &Limits) {
        self.forget_keys(id);
        let Some(reader) = self.clients.get_mut(&id) else { return };
        if std::mem::take(&mut reader.has_cache) || self.prefixes.contains_key(&id) {
            reader.client.inbox.add(Push::Invalidation(None), limits);
        }
    }

    fn forget_keys(&mut self, id: u64) {
        let Some(reader) = self.clients.get_mut(&id) else { return };
        self.bytes -= std::mem::take(&mut reader.bytes);
        for key in std::mem::take(&mut reader.keys) {
            self.keys.remove(&(key, id));
        }
    }
}

fn bucket_of(key: &[u8]) -> usize {
    Position::before_key(key).number() as usize % BUCKETS
}
