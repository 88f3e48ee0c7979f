//! How snapshots look on the wire: what they stand for, and their pieces.

use std::sync::Arc;

use bytes::Bytes;
use prost::Message as _;
use quorate_core::NodeId;
use quorate_raft::{self as raft, Index, InstallSnapshot, Snapshot, Term};

use super::WireError;
use super::membership::WireMembership;
use super::memory::{WireHandshake, WireKnown, born_in, handshake, known, wire_handshake};
use crate::log_hash::LogHash;

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct WireSnapshot {
    #[prost(uint64, tag = "1")]
    index: u64,
    #[prost(uint64, tag = "2")]
    term: u64,
    #[prost(message, optional, tag = "3")]
    membership: Option<WireMembership>,
}

/// What the marker of a state may have after the fields of a [`WireSnapshot`].
#[derive(Clone, PartialEq, prost::Message)]
struct MarkerNotes {
    /// Whether the replica [confirms](raft::withdrawal) the later entries. Since level 21.
    #[prost(bool, tag = "16")]
    is_confirming: bool,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct WireInstallSnapshot {
    #[prost(uint64, tag = "1")]
    term: u64,
    #[prost(uint64, tag = "2")]
    transfer: u64,
    #[prost(message, optional, tag = "3")]
    snapshot: Option<WireSnapshot>,
    #[prost(uint64, tag = "4")]
    number: u64,
    #[prost(bytes = "bytes", tag = "5")]
    bytes: Bytes,
    #[prost(bool, tag = "6")]
    is_last: bool,
    #[prost(message, optional, tag = "7")]
    handshake: Option<WireHandshake>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct WireChunksTaken {
    #[prost(uint64, tag = "1")]
    pub(super) transfer: u64,
    #[prost(uint64, tag = "2")]
    pub(super) next: u64,
}

/// Everything that [`raft::Record::Compacted`] says.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct WireCompacted {
    #[prost(message, optional, tag = "1")]
    pub(super) snapshot: Option<WireSnapshot>,
    #[prost(bool, tag = "2")]
    pub(super) keeps_tail: bool,
    #[prost(uint64, tag = "3")]
    pub(super) boot: u64,
    #[prost(uint64, tag = "4")]
    pub(super) term: u64,
    #[prost(uint64, optional, tag = "5")]
    pub(super) vote: Option<u64>,
    #[prost(uint64, tag = "6")]
    pub(super) commit: u64,
    #[prost(uint64, tag = "7")]
    pub(super) incarnation: u64,
    #[prost(message, repeated, tag = "8")]
    pub(super) known: Vec<WireKnown>,
    #[prost(uint64, optional, tag = "9")]
    pub(super) born: Option<u64>,
}

impl From<&Snapshot> for WireSnapshot {
    fn from(snapshot: &Snapshot) -> Self {
        let Snapshot { index, term, membership } = snapshot;
        let membership = Some((&**membership).into());
        WireSnapshot { index: index.0, term: term.0, membership }
    }
}

/// What a message or record says of the snapshot that it is about.
pub(super) fn required(snapshot: Option<WireSnapshot>) -> Result<Snapshot, WireError> {
    let WireSnapshot { index, term, membership } =
        snapshot.ok_or(WireError::Unknown("snapshot"))?;
    let membership = membership.ok_or(WireError::Unknown("membership of a snapshot"))?;
    Ok(Snapshot { index: Index(index), term: Term(term), membership: Arc::new(membership.into()) })
}

impl From<&InstallSnapshot> for WireInstallSnapshot {
    fn from(install: &InstallSnapshot) -> Self {
        WireInstallSnapshot {
            term: install.term.0,
            transfer: install.transfer,
            snapshot: Some((&install.snapshot).into()),
            number: install.number,
            bytes: install.bytes.clone(),
            is_last: install.is_last,
            handshake: wire_handshake(install.handshake),
        }
    }
}

impl TryFrom<WireInstallSnapshot> for InstallSnapshot {
    type Error = WireError;

    fn try_from(install: WireInstallSnapshot) -> Result<Self, WireError> {
        Ok(InstallSnapshot {
            term: Term(install.term),
            transfer: install.transfer,
            snapshot: required(install.snapshot)?,
            number: install.number,
            bytes: install.bytes,
            is_last: install.is_last,
            handshake: handshake(install.handshake),
        })
    }
}

impl TryFrom<WireCompacted> for raft::Record {
    type Error = WireError;

    fn try_from(compacted: WireCompacted) -> Result<Self, WireError> {
        Ok(raft::Record::Compacted {
            snapshot: required(compacted.snapshot)?,
            keeps_tail: compacted.keeps_tail,
            incarnation: compacted.incarnation,
            born: born_in(compacted.born, compacted.boot),
            boot: compacted.boot,
            known: compacted.known.into_iter().map(known).collect(),
            term: Term(compacted.term),
            vote: compacted.vote.map(NodeId),
            commit: Index(compacted.commit),
        })
    }
}

/// Encodes as [`super::encode_snapshot`] does, after each batch that is applied. The membership is encoded only when it has
/// changed.
#[derive(Default)]
pub(crate) struct SnapshotEncoder {
    membership: Option<Arc<raft::Membership>>,
    /// The field that holds that membership.
    tail: Vec<u8>,
    bytes: Vec<u8>,
}

/// Whether the replica that has written a marker confirms the later entries.
pub(crate) fn says_confirming(marker: &[u8]) -> bool {
    MarkerNotes::decode(marker).is_ok_and(|it| it.is_confirming)
}

impl SnapshotEncoder {
    pub(crate) fn encode(
        &mut self,
        snapshot: raft::Snapshot,
        hash: Option<LogHash>,
        is_confirming: bool,
    ) -> &[u8] {
        let raft::Snapshot { index, term, membership } = snapshot;
        if !self.membership.as_ref().is_some_and(|known| Arc::ptr_eq(known, &membership)) {
            self.membership = Some(membership.clone());
            self.tail = super::encode_snapshot(&raft::Snapshot {
                index: Index(0),
                term: Term(0),
                membership,
            });
        }
        self.bytes.clear();
        WireSnapshot { index: index.0, term: term.0, membership: None }.encode_raw(&mut self.bytes);
        self.bytes.extend_from_slice(&self.tail);
        if let Some(hash) = hash {
            hash.append_to(&mut self.bytes);
        }
        MarkerNotes { is_confirming }.encode_raw(&mut self.bytes);
        &self.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_encoder_that_remembers_a_membership_gives_the_same_bytes() {
        let of = |voters| {
            Arc::new(raft::Membership::of_voters((1..=voters).map(NodeId).collect::<Vec<_>>()))
        };
        let (three, mut encoder) = (of(3), SnapshotEncoder::default());
        for (index, membership) in [(0, of(0)), (1, three.clone()), (300, three), (301, of(4))] {
            let snapshot = Snapshot { index: Index(index), term: Term(index / 2), membership };
            assert_eq!(
                encoder.encode(snapshot.clone(), None, false),
                crate::wire::encode_snapshot(&snapshot)
            );
        }
    }
}
