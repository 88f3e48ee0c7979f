//! The peer calls that list and change the members, and the call that reads a node's clock.

use bytes::Bytes;
use prost::Message;
use quorate_core::NodeId;
use quorate_duties::calls;
use quorate_duties::peers::{PeerError, check_head};
use quorate_duties::service::{Alarm, Member, MemberChange, Members};
use quorate_kv::request::Level;
use quorate_root::members::MemberInfo;

calls! {
    /// Lists the members linearizably. A node that knows no cluster yet sends an empty question, and uses [`read_member_list`].
    pub ListMembers = 0 {} -> MemberList;
    /// Has root's leader change the members.
    pub(crate) ForwardChange = 2 {
        #[prost(message, required, tag = "2")]
        pub(crate) change: WireChange,
        /// The member that asks.
        #[prost(uint64, tag = "4")]
        pub(crate) from: u64,
        /// The number of that member's ticket; 0 from an earlier version.
        #[prost(fixed64, tag = "5")]
        pub(crate) ticket: u64,
    } -> MemberList;
}

calls! {
    /// Reads the clock by which a node's tokens expire. The call needs no event loop.
    pub ReadClock = 7 {} -> ClockReply;
}

/// [`Members`] on the peer port.
#[derive(Message)]
pub struct MemberList {
    #[prost(uint64, tag = "3")]
    term: u64,
    #[prost(message, repeated, tag = "4")]
    members: Vec<WireMember>,
}

/// The reply to [`ReadClock`].
#[derive(Message)]
pub struct ClockReply {
    /// None from an earlier version.
    #[prost(message, optional, tag = "7")]
    pub clock: Option<RunTime>,
}

/// A time in one run of a node.
#[derive(Message)]
pub struct RunTime {
    /// A random number that identifies the run.
    #[prost(fixed64, tag = "1")]
    pub run: u64,
    /// The time since the run began.
    #[prost(uint64, tag = "2")]
    pub ms: u64,
}

#[derive(Message)]
struct WireMember {
    #[prost(uint64, tag = "1")]
    node: u64,
    #[prost(bool, tag = "2")]
    is_learner: bool,
    #[prost(message, required, tag = "3")]
    info: MemberInfo,
}

/// A change: its kind, and the fields that this kind has.
#[derive(Message)]
pub(crate) struct WireChange {
    #[prost(uint32, tag = "1")]
    kind: u32,
    #[prost(uint64, tag = "2")]
    node: u64,
    #[prost(string, repeated, tag = "3")]
    urls: Vec<String>,
    #[prost(string, tag = "4")]
    name: String,
    /// Whether an added member stays a learner, or whether an alarm is raised.
    #[prost(bool, tag = "5")]
    flag: bool,
    #[prost(int32, tag = "6")]
    alarm: i32,
    #[prost(uint32, tag = "7")]
    level: u32,
    #[prost(uint64, tag = "8")]
    run: u64,
    #[prost(string, tag = "9")]
    zone: String,
    #[prost(fixed64, tag = "10")]
    identity: u64,
}

impl From<Members> for MemberList {
    fn from(Members { term, members }: Members) -> Self {
        let wire =
            |Member { node, is_learner, info }| WireMember { node: node.0, is_learner, info };
        MemberList { term, members: members.into_iter().map(wire).collect() }
    }
}

impl From<MemberList> for Members {
    fn from(MemberList { term, members }: MemberList) -> Self {
        let member =
            |WireMember { node, is_learner, info }| Member { node: NodeId(node), is_learner, info };
        Members { term, members: members.into_iter().map(member).collect() }
    }
}

impl From<&MemberChange> for WireChange {
    fn from(change: &MemberChange) -> Self {
        let of = |kind, node: &NodeId| WireChange { kind, node: node.0, ..Default::default() };
        match change {
            MemberChange::Add { node, peer_urls, is_learner } => {
                WireChange { urls: peer_urls.clone(), flag: *is_learner, ..of(1, node) }
            }
            MemberChange::AddDataNode { node, peer_urls } => {
                WireChange { urls: peer_urls.clone(), ..of(8, node) }
            }
            MemberChange::Remove { node } => of(2, node),
            MemberChange::Update { node, peer_urls } => {
                WireChange { urls: peer_urls.clone(), ..of(3, node) }
            }
            MemberChange::Promote { node } => of(4, node),
            MemberChange::Introduce { node, name, client_urls, zone } => WireChange {
                urls: client_urls.clone(),
                name: name.clone(),
                zone: zone.clone(),
                ..of(5, node)
            },
            MemberChange::SetAlarm { node, alarm, is_raised } => {
                WireChange { alarm: alarm.number(), flag: *is_raised, ..of(6, node) }
            }
            MemberChange::Announce { node, level, run } => {
                WireChange { level: level.0, run: *run, ..of(7, node) }
            }
            MemberChange::DrawIdentity { identity } => {
                WireChange { kind: 9, identity: *identity, ..Default::default() }
            }
            MemberChange::HoldIdentity { node } => of(10, node),
        }
    }
}

/// A change of a kind, or of an alarm, that only a later version knows.
pub(crate) struct UnknownChange;

impl TryFrom<WireChange> for MemberChange {
    type Error = UnknownChange;

    fn try_from(change: WireChange) -> Result<Self, UnknownChange> {
        let WireChange { kind, node, urls, name, flag, alarm, level, run, zone, identity } = change;
        let node = NodeId(node);
        Ok(match kind {
            1 => MemberChange::Add { node, peer_urls: urls, is_learner: flag },
            2 => MemberChange::Remove { node },
            3 => MemberChange::Update { node, peer_urls: urls },
            4 => MemberChange::Promote { node },
            5 => MemberChange::Introduce { node, name, client_urls: urls, zone },
            6 => {
                let alarm = Alarm::from_number(alarm).ok_or(UnknownChange)?;
                MemberChange::SetAlarm { node, alarm, is_raised: flag }
            }
            7 => MemberChange::Announce { node, level: Level(level), run },
            8 => MemberChange::AddDataNode { node, peer_urls: urls },
            9 => MemberChange::DrawIdentity { identity },
            10 => MemberChange::HoldIdentity { node },
            _ => return Err(UnknownChange),
        })
    }
}

/// Reads the answer to an empty question: the id of the peer's cluster, and its members.
///
/// # Errors
/// If the answer is invalid, or has an error.
pub fn read_member_list(answer: Bytes) -> Result<(u64, Members), PeerError> {
    let cluster = check_head(None, &answer)?;
    Ok((cluster, MemberList::decode(answer).map_err(|_| PeerError::invalid_answer())?.into()))
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use futures_util::FutureExt;
    use quorate_duties::peers::PeerCall;
    use quorate_duties::table::CallTable;
    use quorate_kv::error::Error as StoreError;
    use quorate_root::error::Error;
    use quorate_root::members::{DATA_NODE_TOO_EARLY, TOO_MANY_DATA_NODES};

    use super::*;

    #[test]
    fn a_change_arrives_as_it_was_sent() {
        let (node, urls) = (NodeId(7), vec!["http://a:1".to_owned()]);
        let changes = [
            MemberChange::Add { node, peer_urls: urls.clone(), is_learner: true },
            MemberChange::Remove { node },
            MemberChange::Update { node, peer_urls: urls.clone() },
            MemberChange::Promote { node },
            MemberChange::AddDataNode { node, peer_urls: urls.clone() },
            MemberChange::Introduce { node, name: "n".into(), client_urls: urls, zone: "a".into() },
            MemberChange::SetAlarm { node, alarm: Alarm::Corrupt, is_raised: true },
            MemberChange::Announce { node, level: Level(2), run: 3 },
            MemberChange::DrawIdentity { identity: 5 },
            MemberChange::HoldIdentity { node },
        ];
        for change in changes {
            let sent = WireChange::from(&change).encode_to_vec();
            assert_eq!(
                MemberChange::try_from(WireChange::decode(&*sent).unwrap()).ok(),
                Some(change)
            );
        }
    }

    #[test]
    fn a_question_without_the_cluster_gets_only_the_members() {
        let mut services = CallTable::default();
        services.add(|_: ListMembers| ready(Ok(MemberList::default())));
        services.add(|_: ForwardChange| ready(Err(Error::NotLeader)));
        let ask = |question: &'static [u8]| {
            let answer = services.answer(5, question.into())?.now_or_never()?;
            Some(read_member_list(answer).map(|(cluster, _)| cluster))
        };
        // 0x08 precedes the cluster, and 0x12 the length of a change.
        assert_eq!(ask(&[]), Some(Ok(5)));
        assert_eq!(ask(&[0x08, 5]), Some(Ok(5)));
        assert_eq!(ask(&[0x08, 6]), None);
        assert_eq!(ask(&[0x08, 5, 0x12, 0]), Some(Err(PeerError::Refused(Error::NotLeader))));
        assert_eq!(ask(&[0x08, 6, 0x12, 0]), None);
        assert_eq!(ask(&[0x12, 0]), None);
    }

    #[test]
    fn changes_and_clocks_keep_their_bytes() {
        let (node, urls) = (NodeId(7), || vec!["u".to_owned()]);
        let check = |change: MemberChange, bytes: &[u8]| {
            assert_eq!(WireChange::from(&change).encode_to_vec(), bytes);
        };
        check(
            MemberChange::Add { node, peer_urls: urls(), is_learner: true },
            b"\x08\x01\x10\x07\x1a\x01u\x28\x01",
        );
        check(MemberChange::Update { node, peer_urls: urls() }, b"\x08\x03\x10\x07\x1a\x01u");
        check(MemberChange::Promote { node }, b"\x08\x04\x10\x07");
        check(
            MemberChange::Introduce {
                node,
                name: "n".into(),
                client_urls: urls(),
                zone: "z".into(),
            },
            b"\x08\x05\x10\x07\x1a\x01u\x22\x01n\x4a\x01z",
        );
        check(
            MemberChange::SetAlarm { node, alarm: Alarm::Corrupt, is_raised: true },
            b"\x08\x06\x10\x07\x28\x01\x30\x02",
        );
        check(
            MemberChange::Announce { node, level: Level(2), run: 3 },
            b"\x08\x07\x10\x07\x38\x02\x40\x03",
        );
        check(MemberChange::AddDataNode { node, peer_urls: urls() }, b"\x08\x08\x10\x07\x1a\x01u");
        let change = WireChange::from(&MemberChange::Remove { node });
        let call = ForwardChange { change, from: 2, ticket: 9 };
        assert_eq!(call.encode_to_vec(), b"\x12\x04\x08\x02\x10\x07\x20\x02\x29\x09\0\0\0\0\0\0\0");
        assert_eq!(ReadClock {}.to_question(), b"\x38\x01");
        let reply = ClockReply { clock: Some(RunTime { run: 1, ms: 2 }) };
        assert_eq!(reply.encode_to_vec(), b"\x3a\x0b\x09\x01\0\0\0\0\0\0\0\x10\x02");
    }

    #[test]
    fn every_error_that_travels_keeps_its_number() {
        let errors = [
            Error::NotLeader,
            Error::NoLeader,
            Error::TooManyRequests,
            Error::MemberNotFound,
            Error::MemberExists,
            Error::PeerUrlExists,
            Error::MemberBadUrls,
            Error::MemberNotEnoughStarted,
            Error::MemberNotLearner,
            Error::LearnerNotReady,
            Error::TooManyLearners,
            Error::ChangeUnderWay,
            Error::TimedOut,
            Error::Store(StoreError::FutureRevision),
            Error::Store(StoreError::Compacted),
            Error::Store(StoreError::PermissionDenied),
            Error::MemberHasReplicas,
            DATA_NODE_TOO_EARLY,
            TOO_MANY_DATA_NODES,
        ];
        let answer_with = |error: Error| {
            let mut services = CallTable::default();
            services.add(move |_: ListMembers| ready(Err(error.clone())));
            services.answer(5, Bytes::new()).unwrap().now_or_never().unwrap().to_vec()
        };
        let head = |number: u8| [0x08, 5, 0x10, number];
        for (number, error) in (1..).zip(errors) {
            assert_eq!(answer_with(error.clone()), head(number));
            assert_eq!(check_head(Some(5), &head(number)), Err(PeerError::Refused(error)));
        }
        // After an unknown error the call may have happened, as after a timeout.
        assert_eq!(answer_with(Error::Stopped), head(13));
        assert_eq!(check_head(Some(5), &head(99)), Err(PeerError::Refused(Error::TimedOut)));
        assert_eq!(check_head(Some(6), &head(1)), Err(PeerError::OtherCluster(5)));
    }
}
