//! Lists the keys of a prefix, partition by partition.

use bytes::Bytes;
use quorate_core::{SortedMap, UnixMillis};

use super::address::{Address, Partition, Span, position_in};
use super::deadline::Deadline;
use super::element::Write;
use super::message::Page;
use super::{PrefixId, Reply, Request, Type};

/// After so many pages a scan replies with what it has.
const SCAN_PAGES: u32 = 64;
/// The most keys or elements, and the most bytes, after which a scan reads no further page.
pub(super) const SCAN_KEYS_MAX: usize = 10_000;
pub(super) const SCAN_BYTES_MAX: usize = 1 << 20;

/// A part of a scan.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct ScanTask {
    pub(super) prefix: PrefixId,
    count: usize,
    cursor: u32,
    /// What is still to read of the current partition.
    pub(super) span: Span,
    /// By the hash of each key.
    keys: SortedMap<(u32, Bytes), Type>,
    /// The deadlines that have passed, of the keys with the latest hash.
    passed: Vec<(Address, Deadline)>,
    pages: u32,
    pub(super) bytes: usize,
}

impl Request {
    /// The first cursor of the next partition. A [scan](Request::Scan) replies there at the latest, so a caller may scan several
    /// partitions together.
    pub fn next_partition(cursor: u32) -> Option<u32> {
        (cursor | (u32::MAX >> 8)).checked_add(1)
    }
}

impl ScanTask {
    pub(super) fn new(prefix: PrefixId, cursor: u32, count: u32) -> Self {
        let count = (count as usize).clamp(1, SCAN_KEYS_MAX);
        let span = rest_of_partition(prefix, cursor);
        ScanTask {
            prefix,
            count,
            cursor,
            span,
            keys: SortedMap::new(),
            passed: Vec::new(),
            pages: 0,
            bytes: 0,
        }
    }

    pub(super) fn partition(&self) -> Partition {
        Partition { prefix: self.prefix, number: (position_in(&self.span.start) >> 56) as u8 }
    }

    /// Returns whether the scan is to reply.
    pub(super) fn take(&mut self, page: Page, now: Option<UnixMillis>) -> bool {
        for element in page.elements.iter().filter(|element| element.is_live()) {
            if let Some(deadline) = Deadline::of(element).filter(|it| it.has_passed(now)) {
                self.passed.retain(|(other, _)| other.position() == element.address.position());
                self.passed.push((element.address.clone(), deadline));
            }
            let passed = self.passed.iter().find(|(it, _)| it.key() == element.key());
            let shows =
                |write: &Write| write.is_live() && passed.is_none_or(|it| !it.1.covers(write));
            if element.address.is_deadline() || !element.writes.iter().any(shows) {
                continue;
            }
            // A copy, so that the page is freed.
            let key = Bytes::copy_from_slice(&element.key());
            let hash = (element.address.position() >> 32) as u32;
            self.keys.entry((hash, key.clone())).or_insert_with(|| {
                self.bytes += key.len();
                element.address.of()
            });
        }
        let Some(rest) = page.next.and_then(|it| self.span.clone().rest(&it)) else {
            self.cursor = Request::next_partition(self.cursor).unwrap_or(0);
            return true;
        };
        self.span = rest;
        self.pages += 1;
        // A cursor is the hash of a key, so a reply cannot end within the key that it began with.
        let hash = (position_in(&self.span.start) >> 32) as u32;
        let has_enough = self.keys.len() >= self.count || self.bytes >= SCAN_BYTES_MAX;
        let is_done = hash > self.cursor && (has_enough || self.pages >= SCAN_PAGES);
        if is_done {
            self.keys.retain(|(of_key, _), _| *of_key < hash);
            self.cursor = hash;
        }
        is_done
    }

    pub(super) fn reply(&self) -> Reply {
        let keys = self.keys.iter().map(|((_, key), of)| (key.clone(), *of)).collect();
        Reply::Keys { keys, cursor: self.cursor }
    }
}

fn rest_of_partition(prefix: PrefixId, cursor: u32) -> Span {
    let first = u64::from(cursor) << 32;
    Span::between(prefix, first, first | u64::MAX >> 8)
}
