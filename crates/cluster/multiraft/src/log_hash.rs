//! The running hash of a shard's log, by which the archive tells two histories apart.
//!
//! Indexes and terms cannot do that: replicas that go back to older disks use the same ones again, for other entries.
//!
//! The hash is a sum over the entries, so the hash at an earlier index follows from the entries since. A replica keeps it in its
//! state's marker, which survives a restart and travels with a snapshot. A replica begins its hash once the cluster has an
//! archive, so the replicas of a group may have begun at different indexes.

use prost::Message as _;
use quorate_raft::{Entry, Index, Term};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The feature level from which on a marker may have a hash.
pub const LEVEL: u32 = 21;

/// The hash of a log up to some index. Only hashes with the same `since` can be compared.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct LogHash {
    /// The index before the first entry that counts.
    #[prost(uint64, tag = "1")]
    pub since: u64,
    /// The term at `since`, plus the [sum](sum_of) of the later entries.
    #[prost(fixed64, tag = "2")]
    pub value: u64,
}

/// The field that a marker has beside those of a snapshot.
#[derive(prost::Message)]
struct MarkerHash {
    #[prost(message, optional, tag = "4")]
    hash: Option<LogHash>,
}

impl LogHash {
    pub(crate) fn beginning_after(index: Index, term: Term) -> Self {
        LogHash { since: index.0, value: term.0 }
    }

    pub(crate) fn in_marker(marker: &[u8]) -> Option<Self> {
        MarkerHash::decode(marker).ok()?.hash
    }

    pub(crate) fn append_to(self, marker: &mut Vec<u8>) {
        MarkerHash { hash: Some(self) }.encode_raw(marker);
    }

    /// The hash after further entries with this sum.
    pub fn plus(self, sum: u64) -> Self {
        LogHash { value: self.value.wrapping_add(sum), ..self }
    }

    /// The hash before the last entries, which have this sum.
    pub fn minus(self, sum: u64) -> Self {
        self.plus(sum.wrapping_neg())
    }
}

/// The sum of the hashes of the consecutive entries after an index.
pub fn sum_of(after: u64, entries: &[Entry]) -> u64 {
    let hash = |(index, entry): (u64, &Entry)| {
        let place = xxh3_64_with_seed(&index.to_le_bytes(), entry.term.0);
        xxh3_64_with_seed(&entry.payload, place)
    };
    (after + 1..).zip(entries).map(hash).fold(0, u64::wrapping_add)
}

#[cfg(test)]
mod tests {
    use quorate_raft::Snapshot;

    use super::*;
    use crate::wire::{decode_snapshot, encode_snapshot};

    fn entries(payloads: [&'static str; 2]) -> [Entry; 2] {
        payloads.map(|it| Entry {
            term: Term(3),
            origin: None,
            payload: it.into(),
            membership: None,
        })
    }

    #[test]
    fn the_sum_depends_on_the_order_but_not_on_the_batches() {
        let log = entries(["a", "b"]);
        assert_eq!(sum_of(7, &log), sum_of(7, &log[..1]).wrapping_add(sum_of(8, &log[1..])));
        assert_ne!(sum_of(7, &log), sum_of(7, &entries(["b", "a"])));
    }

    #[test]
    fn a_marker_with_a_hash_is_still_a_snapshot() {
        let snapshot = Snapshot { index: Index(9), ..Snapshot::default() };
        let (mut marker, hash) = (encode_snapshot(&snapshot), LogHash { since: 4, value: 5 });
        assert_eq!(LogHash::in_marker(&marker), None);
        hash.append_to(&mut marker);
        assert_eq!(LogHash::in_marker(&marker), Some(hash));
        assert_eq!(decode_snapshot(marker.into()), Ok(snapshot));
    }
}
