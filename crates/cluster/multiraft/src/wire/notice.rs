//! The encoding of a [`Notice`].

use bytes::Bytes;
use prost::Oneof;
use quorate_core::{GroupId, UnixMillis};
use quorate_raft::Index;

use crate::Notice;
use crate::clock::ProbeReply;

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct WireNotice {
    #[prost(oneof = "WireNoticeKind", tags = "1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 20, 32")]
    kind: Option<WireNoticeKind>,
}

#[derive(Clone, PartialEq, Oneof)]
enum WireNoticeKind {
    #[prost(uint64, tag = "1")]
    ClockProbe(u64),
    #[prost(message, tag = "2")]
    ClockReply(WireProbeReply),
    #[prost(message, tag = "3")]
    Stopping(WireStopping),
    #[prost(message, tag = "4")]
    StopReply(WireStopReply),
    #[prost(message, tag = "5")]
    Listener(WireListener),
    #[prost(message, tag = "6")]
    Leading(WireLeading),
    #[prost(uint32, tag = "7")]
    WhoLeads(u32),
    #[prost(uint32, tag = "8")]
    Leaderless(u32),
    #[prost(message, tag = "9")]
    Holds(WireHolds),
    #[prost(uint32, tag = "10")]
    WhatIsHeld(u32),
    #[prost(message, tag = "20")]
    Busy(()),
    #[prost(bytes, tag = "32")]
    Guest(Bytes),
}

#[derive(Clone, PartialEq, prost::Message)]
struct WireHolds {
    #[prost(uint32, tag = "1")]
    group: u32,
    #[prost(bytes = "bytes", tag = "2")]
    held: Bytes,
}

#[derive(Clone, PartialEq, prost::Message)]
struct WireLeading {
    #[prost(uint32, tag = "1")]
    group: u32,
    #[prost(uint64, tag = "2")]
    term: u64,
    #[prost(uint64, tag = "3")]
    commit: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
struct WireStopping {
    #[prost(uint64, optional, tag = "1")]
    run: Option<u64>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct WireStopReply {
    #[prost(bool, tag = "1")]
    is_finished: bool,
    #[prost(bool, tag = "2")]
    is_stopping: bool,
}

#[derive(Clone, PartialEq, prost::Message)]
struct WireListener {
    #[prost(uint32, tag = "1")]
    group: u32,
    #[prost(uint64, tag = "2")]
    listener: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
struct WireProbeReply {
    #[prost(uint64, tag = "1")]
    sent: u64,
    #[prost(uint64, tag = "2")]
    system: u64,
    #[prost(uint64, optional, tag = "3")]
    cluster: Option<u64>,
}

impl From<&Notice> for WireNotice {
    fn from(notice: &Notice) -> Self {
        let kind = match *notice {
            Notice::ClockProbe { sent } => WireNoticeKind::ClockProbe(sent.0),
            Notice::ClockReply(reply) => WireNoticeKind::ClockReply(WireProbeReply {
                sent: reply.sent.0,
                system: reply.system.0,
                cluster: reply.cluster.map(|time| time.0),
            }),
            Notice::Listener { group, listener } => {
                WireNoticeKind::Listener(WireListener { group: group.0, listener })
            }
            Notice::Leading { group, term, commit } => {
                WireNoticeKind::Leading(WireLeading { group: group.0, term, commit: commit.0 })
            }
            Notice::Busy => WireNoticeKind::Busy(()),
            Notice::WhoLeads { group } => WireNoticeKind::WhoLeads(group.0),
            Notice::Leaderless { group } => WireNoticeKind::Leaderless(group.0),
            Notice::WhatIsHeld { group } => WireNoticeKind::WhatIsHeld(group.0),
            Notice::Holds { group, ref held } => {
                WireNoticeKind::Holds(WireHolds { group: group.0, held: held.clone() })
            }
            Notice::Guest { ref message } => WireNoticeKind::Guest(message.clone()),
            Notice::Stopping { run } => WireNoticeKind::Stopping(WireStopping { run }),
            Notice::StopReply { is_finished, is_stopping } => {
                WireNoticeKind::StopReply(WireStopReply { is_finished, is_stopping })
            }
        };
        WireNotice { kind: Some(kind) }
    }
}

/// None if the notice is of a kind that this version doesn't know.
pub(super) fn notice(notice: WireNotice) -> Option<Notice> {
    Some(match notice.kind? {
        WireNoticeKind::ClockProbe(sent) => Notice::ClockProbe { sent: UnixMillis(sent) },
        WireNoticeKind::ClockReply(reply) => Notice::ClockReply(ProbeReply {
            sent: UnixMillis(reply.sent),
            system: UnixMillis(reply.system),
            cluster: reply.cluster.map(UnixMillis),
        }),
        WireNoticeKind::Listener(WireListener { group, listener }) => {
            Notice::Listener { group: GroupId(group), listener }
        }
        WireNoticeKind::Stopping(WireStopping { run }) => Notice::Stopping { run },
        WireNoticeKind::Leading(WireLeading { group, term, commit }) => {
            Notice::Leading { group: GroupId(group), term, commit: Index(commit) }
        }
        WireNoticeKind::Guest(message) => Notice::Guest { message },
        WireNoticeKind::Busy(()) => Notice::Busy,
        WireNoticeKind::WhoLeads(group) => Notice::WhoLeads { group: GroupId(group) },
        WireNoticeKind::Leaderless(group) => Notice::Leaderless { group: GroupId(group) },
        WireNoticeKind::WhatIsHeld(group) => Notice::WhatIsHeld { group: GroupId(group) },
        WireNoticeKind::Holds(WireHolds { group, held }) => {
            Notice::Holds { group: GroupId(group), held }
        }
        WireNoticeKind::StopReply(WireStopReply { is_finished, is_stopping }) => {
            Notice::StopReply { is_finished, is_stopping }
        }
    })
}
