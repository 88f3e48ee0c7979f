//! How incarnations and runs look on the wire and on the disk.

use quorate_core::NodeId;
use quorate_raft::{Handshake, KnownIncarnation};

/// What is not there is zero, as it is in messages of versions that knew of no incarnations.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct WireHandshake {
    #[prost(uint64, tag = "1")]
    incarnation: u64,
    #[prost(uint64, tag = "2")]
    boot: u64,
    #[prost(uint64, tag = "3")]
    known: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct WireKnown {
    #[prost(uint64, tag = "1")]
    pub(super) peer: u64,
    #[prost(uint64, tag = "2")]
    pub(super) incarnation: u64,
    #[prost(uint64, tag = "3")]
    pub(super) boot: u64,
    #[prost(uint64, tag = "4")]
    pub(super) told_in: u64,
}

/// Nothing, if there is nothing to say.
pub(super) fn wire_handshake(handshake: Handshake) -> Option<WireHandshake> {
    let Handshake { incarnation, boot, known } = handshake;
    (handshake != Handshake::default()).then_some(WireHandshake { incarnation, boot, known })
}

pub(super) fn handshake(handshake: Option<WireHandshake>) -> Handshake {
    let WireHandshake { incarnation, boot, known } = handshake.unwrap_or_default();
    Handshake { incarnation, boot, known }
}

/// Versions that didn't write in which run an incarnation began didn't write either whom they told of which run: it may have
/// been any member of any run. That is as if the incarnation had begun with the newest.
pub(super) fn born_in(born: Option<u64>, boot: u64) -> u64 {
    born.unwrap_or(boot)
}

pub(super) fn wire_known(peer: NodeId, known: KnownIncarnation) -> WireKnown {
    let KnownIncarnation { incarnation, boot, told_in } = known;
    WireKnown { peer: peer.0, incarnation, boot, told_in }
}

pub(super) fn known(said: WireKnown) -> (NodeId, KnownIncarnation) {
    let WireKnown { peer, incarnation, boot, told_in } = said;
    (NodeId(peer), KnownIncarnation { incarnation, boot, told_in })
}
