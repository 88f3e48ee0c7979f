//! The encoding of a [`Relay`].

use bytes::Bytes;
use prost::Oneof;
use quorate_core::{GroupId, NodeId};
use quorate_raft::Index;

use crate::router::{Forward, Inquiry, Outcome, Relay};

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct WireRelay {
    #[prost(oneof = "WireRelayKind", tags = "1, 2, 3")]
    kind: Option<WireRelayKind>,
}

#[derive(Clone, PartialEq, Oneof)]
enum WireRelayKind {
    #[prost(message, tag = "1")]
    Forward(WireForward),
    #[prost(message, tag = "2")]
    Answer(WireRelayAnswer),
    #[prost(message, tag = "3")]
    Inquiry(WireInquiry),
}

#[derive(Clone, PartialEq, prost::Message)]
struct WireInquiry {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(uint64, tag = "2")]
    run: u64,
    #[prost(uint32, tag = "3")]
    group: u32,
    #[prost(uint64, tag = "4")]
    term: u64,
    #[prost(uint64, optional, tag = "5")]
    recorded_after: Option<u64>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct WireForward {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(uint64, tag = "2")]
    run: u64,
    #[prost(uint64, tag = "3")]
    settled_below: u64,
    #[prost(uint32, tag = "4")]
    group: u32,
    #[prost(uint64, tag = "5")]
    term: u64,
    #[prost(bytes = "bytes", tag = "6")]
    command: Bytes,
    #[prost(bool, tag = "7")]
    is_recorded: bool,
    /// Since level 21.
    #[prost(uint64, optional, tag = "8")]
    point_ms: Option<u64>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct WireRelayAnswer {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(uint64, tag = "2")]
    run: u64,
    #[prost(oneof = "WireRelayOutcome", tags = "3, 4, 5")]
    outcome: Option<WireRelayOutcome>,
    #[prost(uint32, optional, tag = "6")]
    group: Option<u32>,
    #[prost(uint64, tag = "7")]
    commit: u64,
}

#[derive(Clone, PartialEq, Oneof)]
enum WireRelayOutcome {
    #[prost(bytes = "bytes", tag = "3")]
    Reply(Bytes),
    #[prost(message, tag = "4")]
    NotLeader(WireNotLeader),
    /// Of those without anything more to say.
    #[prost(uint32, tag = "5")]
    Other(u32),
}

#[derive(Clone, PartialEq, prost::Message)]
struct WireNotLeader {
    #[prost(uint64, optional, tag = "1")]
    leader: Option<u64>,
    #[prost(uint64, tag = "2")]
    term: u64,
}

const NOT_NOW: u32 = 1;
const OVERLOADED: u32 = 2;
const NO_SPACE: u32 = 3;
const UNKNOWN: u32 = 4;
const REPLY_LOST: u32 = 5;
const DAMAGED: u32 = 16;

impl From<&Relay> for WireRelay {
    fn from(relay: &Relay) -> Self {
        let kind = match relay {
            Relay::Forward(forward) => WireRelayKind::Forward(WireForward {
                id: forward.id,
                run: forward.run,
                settled_below: forward.settled_below,
                group: forward.group.0,
                term: forward.term,
                is_recorded: forward.is_recorded,
                point_ms: forward.point.map(|it| it.0),
                command: forward.command.clone(),
            }),
            &Relay::Inquiry(Inquiry { id, run, group, term, recorded_after }) => {
                let (group, recorded_after) = (group.0, recorded_after.map(|index| index.0));
                WireRelayKind::Inquiry(WireInquiry { id, run, group, term, recorded_after })
            }
            Relay::Answer { id, run, outcome, commit } => {
                let outcome = match outcome {
                    Outcome::Reply(reply) => WireRelayOutcome::Reply(reply.clone()),
                    Outcome::NotLeader { leader, term } => {
                        let leader = leader.map(|node| node.0);
                        WireRelayOutcome::NotLeader(WireNotLeader { leader, term: *term })
                    }
                    Outcome::NotNow => WireRelayOutcome::Other(NOT_NOW),
                    Outcome::Overloaded => WireRelayOutcome::Other(OVERLOADED),
                    Outcome::NoSpace => WireRelayOutcome::Other(NO_SPACE),
                    Outcome::Damaged => WireRelayOutcome::Other(DAMAGED),
                    Outcome::Unknown => WireRelayOutcome::Other(UNKNOWN),
                    Outcome::ReplyLost => WireRelayOutcome::Other(REPLY_LOST),
                };
                WireRelayKind::Answer(WireRelayAnswer {
                    id: *id,
                    run: *run,
                    outcome: Some(outcome),
                    group: commit.map(|(group, _)| group.0),
                    commit: commit.map_or(0, |(_, index)| index.0),
                })
            }
        };
        WireRelay { kind: Some(kind) }
    }
}

/// What another node says of a request; none if it is of a kind that this version doesn't know. Then it is lost.
pub(super) fn relay(relay: WireRelay) -> Option<Relay> {
    Some(match relay.kind? {
        WireRelayKind::Forward(forward) => Relay::Forward(Forward {
            id: forward.id,
            run: forward.run,
            settled_below: forward.settled_below,
            group: GroupId(forward.group),
            term: forward.term,
            is_recorded: forward.is_recorded,
            point: forward.point_ms.map(quorate_core::UnixMillis),
            command: forward.command,
        }),
        WireRelayKind::Inquiry(WireInquiry { id, run, group, term, recorded_after }) => {
            let (group, recorded_after) = (GroupId(group), recorded_after.map(Index));
            Relay::Inquiry(Inquiry { id, run, group, term, recorded_after })
        }
        WireRelayKind::Answer(WireRelayAnswer { id, run, outcome, group, commit }) => {
            let outcome = match outcome? {
                WireRelayOutcome::Reply(reply) => Outcome::Reply(reply),
                WireRelayOutcome::NotLeader(WireNotLeader { leader, term }) => {
                    Outcome::NotLeader { leader: leader.map(NodeId), term }
                }
                WireRelayOutcome::Other(NOT_NOW) => Outcome::NotNow,
                WireRelayOutcome::Other(OVERLOADED) => Outcome::Overloaded,
                WireRelayOutcome::Other(NO_SPACE) => Outcome::NoSpace,
                WireRelayOutcome::Other(DAMAGED) => Outcome::Damaged,
                WireRelayOutcome::Other(UNKNOWN) => Outcome::Unknown,
                WireRelayOutcome::Other(REPLY_LOST) => Outcome::ReplyLost,
                WireRelayOutcome::Other(_) => return None,
            };
            Relay::Answer { id, run, outcome, commit: group.map(|it| (GroupId(it), Index(commit))) }
        }
    })
}
