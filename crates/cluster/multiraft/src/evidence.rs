//! What one replica knows of recent transactions across shards. A recovery compares the evidence of its replicas, and names the
//! transactions that it may tear. Evidence is only reported: no decision depends on it.

use bytes::Bytes;
use quorate_raft::Index;

use crate::Replica;
use crate::router::sessions::Header;

/// The most transactions in the evidence of one replica.
pub const PARTS_MAX: usize = 4096;
/// The most names in one part.
const NAMES_MAX: usize = 16;
/// A longer name is cut, and ends in three dots.
const NAME_BYTES_MAX: usize = 256;

/// The recent transactions of one replica.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Evidence {
    /// The last entry that the replica has applied.
    #[prost(uint64, tag = "1")]
    pub applied: u64,
    /// The time of that entry, if the data model has times.
    #[prost(uint64, tag = "2")]
    pub applied_ms: u64,
    /// `parts` has all of the replica's transactions that began after this time.
    #[prost(uint64, tag = "3")]
    pub complete_after_ms: u64,
    /// The shard's part in each transaction.
    #[prost(message, repeated, tag = "4")]
    pub parts: Vec<TransactionPart>,
}

/// One shard's part in a transaction. Each data model has its own numbers for transactions and shards.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct TransactionPart {
    /// The transaction, or the client that numbers its transactions.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// The transaction's number at that client.
    #[prost(uint64, tag = "2")]
    pub number: u64,
    /// Whether the shard has committed the transaction; none while it waits for the decision.
    #[prost(bool, optional, tag = "3")]
    pub has_committed: Option<bool>,
    /// The transaction's time.
    #[prost(uint64, optional, tag = "4")]
    pub time_ms: Option<u64>,
    /// The shard that decides, if this part waits or has waited for it.
    #[prost(uint32, optional, tag = "5")]
    pub decider: Option<u32>,
    /// The participants, as far as the deciding shard still knows them.
    #[prost(uint32, repeated, tag = "6")]
    pub participants: Vec<u32>,
    /// The written keys, or other names that a user knows.
    #[prost(bytes = "bytes", repeated, tag = "7")]
    pub names: Vec<Bytes>,
    /// Whether further names were left out.
    #[prost(bool, tag = "8")]
    pub is_cut: bool,
}

impl TransactionPart {
    /// Adds a name, unless the part has that name or is full.
    pub fn add_name(&mut self, name: &[u8]) {
        if self.is_cut {
            return;
        }
        let mut copy = name[..name.len().min(NAME_BYTES_MAX)].to_vec();
        if copy.len() < name.len() {
            copy.extend_from_slice(b"...");
        }
        let copy = Bytes::from(copy);
        if !self.names.contains(&copy) {
            self.is_cut = self.names.len() >= NAMES_MAX;
            self.names.extend((!self.is_cut).then_some(copy));
        }
    }
}

impl Replica {
    /// The data model's payload at an index, unless the log lacks that entry or the entry has no effect.
    pub fn logged_payload(&self, index: Index) -> Option<Bytes> {
        let entry = self.raft.log().get(index).filter(|it| it.origin.is_some())?;
        let mut payload = entry.payload.clone();
        let header = Header::take(&mut payload).ok()?;
        (!header.has_expired(entry.term, self.state.requires_term())).then_some(payload)
    }
}
