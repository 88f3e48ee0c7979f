//! Requests between nodes on the peer port: to list the members, to have the leader change them, and to read a node's data
//! fingerprint, clock, replicas or views for a backup. Nodes that are about to join a cluster use them too.
//!
//! A question and its answer are protocol buffers: fields may be added under new numbers. Both name the cluster.
//!
//! Any process that reaches the port can send requests. So a change is carried out only for a member: the request names the
//! member and a random number, and the leader asks back at that member's peer URL whether it has sent the request. With TLS,
//! the answering process has shown a certificate for the URL's host.

use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use quorate_api_etcd::ClockReading;
use quorate_core::{GroupId, NodeId};
use quorate_duties::peers::{ANSWER_WITHIN, error_of, number_of};
use quorate_kv::request::{Level, Revision};
use quorate_node::error::Error;
use quorate_node::members::MemberInfo;
use quorate_node::service::{Alarm, Member, MemberChange, Members};
use quorate_raft::Index;
use quorate_runtime::{Routes, RpcError, enquire_timed};

use crate::fingerprint::Fingerprint;
use crate::integrity::digests::{ShardDigest, ShardQuestion};
use crate::survey::{WireReplicas, WireSurvey};

/// What is asked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum PeerRequest {
    /// Who the members are, as the cluster has agreed.
    Roll,
    /// A change of them, for the leader.
    Change {
        /// The change.
        change: MemberChange,
        /// The ticket of the member that asks; none from earlier versions.
        ticket: Option<ChangeTicket>,
    },
    /// Whether the node that is asked has asked for the change of this number.
    Confirm(u64),
    /// The fingerprint of what can be read up to a revision.
    Fingerprint(Revision),
    /// The clock by which the tokens of the other node expire.
    Clock,
    /// That the other node refreshes its copy of the users.
    RefreshAuth,
    /// The state of the other node's replicas.
    Replicas,
    /// The result of its last survey of all shards.
    Survey,
    /// A part of the comparison of a shard's replicas.
    Shard(ShardQuestion),
}

/// Which member asks for a change, and the number under which it does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ChangeTicket {
    pub(crate) from: NodeId,
    /// Drawn at random, never 0, and kept secret from other processes.
    pub(crate) number: u64,
}

/// What is answered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Reply {
    /// To a roll or a change.
    Members(Members),
    /// To a question after a fingerprint; none as long as it is being computed.
    Fingerprint(Option<Fingerprint>),
    /// To a question after a change.
    Confirmed(bool),
    /// To a request for the clock.
    Clock(ClockReading),
    /// This node has refreshed its copy of the users.
    AuthRefreshed(NodeId),
    /// To a request for the replicas.
    Replicas(WireReplicas),
    /// To a request for the survey.
    Survey(WireSurvey),
    /// To a question about a shard.
    Shard(ShardDigest),
}

/// The answer to [`PeerRequest::Replicas`] or [`PeerRequest::Survey`]. Earlier versions give neither.
pub(crate) struct SurveyAnswer {
    pub(crate) replicas: Option<WireReplicas>,
    pub(crate) survey: Option<WireSurvey>,
}

/// Why a request failed.
#[derive(Debug)]
pub(crate) enum Failure {
    /// The request could not be sent, or was not answered.
    Transport(RpcError),
    /// The other node is of this other cluster.
    OtherCluster(u64),
    /// It refused.
    Refused(Error),
}

impl std::fmt::Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Failure::Transport(error) => error.fmt(f),
            Failure::OtherCluster(cluster) => write!(f, "it is of another cluster, {cluster:x}"),
            Failure::Refused(error) => error.fmt(f),
        }
    }
}

/// Asks the node whose peer port is at `address`. A node that joins knows of no cluster yet, and asks whichever it finds.
/// Returns the cluster with the answer, which is about the members.
pub(crate) async fn ask(
    address: &str,
    routes: &Routes,
    cluster: Option<u64>,
    peer_request: &PeerRequest,
) -> Result<(u64, Members), Failure> {
    let answer = converse(address, routes, cluster, peer_request).await?;
    let members = answer.members.into_iter().map(|member| Member {
        node: NodeId(member.node),
        is_learner: member.is_learner,
        info: member.info.unwrap_or_default(),
    });
    Ok((answer.cluster, Members { term: answer.term, members: members.collect() }))
}

/// Asks the node whose peer port is at `address` for its fingerprint at a revision. It is to be asked again as long as
/// that is not there. Earlier versions send something else, which has no effect.
pub(crate) async fn ask_fingerprint(
    address: &str,
    routes: &Routes,
    cluster: u64,
    upto: Revision,
) -> Result<Option<Fingerprint>, Failure> {
    let peer_request = PeerRequest::Fingerprint(upto);
    let answer = converse(address, routes, Some(cluster), &peer_request).await?;
    let WireFingerprint { is_there, hash, compacted } =
        answer.fingerprint.ok_or(Failure::Transport(RpcError::Nonsense))?;
    Ok(is_there.then_some(Fingerprint { hash, compacted: Revision(compacted) }))
}

/// Asks the node whose peer port is at `address` whether it has asked for the change of this number. Earlier versions
/// cannot say: none.
pub(crate) async fn ask_back(
    address: &str,
    routes: &Routes,
    cluster: u64,
    number: u64,
) -> Result<Option<bool>, Failure> {
    match converse(address, routes, Some(cluster), &PeerRequest::Confirm(number)).await {
        Ok(answer) => Ok(answer.is_confirmed),
        // An earlier version takes it for another question, and may have no answer to that.
        Err(Failure::Refused(_)) => Ok(None),
        Err(failure) => Err(failure),
    }
}

/// Reads the clock of the node whose peer port is at `address`, and measures the round trip. Earlier versions have no clock.
pub(crate) async fn ask_clock(
    address: &str,
    routes: &Routes,
    cluster: u64,
) -> Result<(Option<ClockReading>, Duration), Failure> {
    let asked = converse_timed(address, routes, Some(cluster), &PeerRequest::Clock).await;
    let (answer, took) = asked?;
    Ok((answer.clock.map(|WireClock { run, ms }| ClockReading { run, ms }), took))
}

/// Has the node whose peer port is at `address` refresh its copy of the users, and returns its id. Earlier versions return none.
pub(crate) async fn refresh_auth(
    address: &str,
    routes: &Routes,
    cluster: u64,
) -> Result<Option<NodeId>, Failure> {
    let answer = converse(address, routes, Some(cluster), &PeerRequest::RefreshAuth).await?;
    Ok(answer.auth_refreshed_by.map(NodeId))
}

/// Sends one of the two requests of a survey to the node whose peer port is at `address`.
pub(crate) async fn ask_survey(
    address: &str,
    routes: &Routes,
    cluster: u64,
    peer_request: &PeerRequest,
) -> Result<SurveyAnswer, Failure> {
    let answer = converse(address, routes, Some(cluster), peer_request).await?;
    Ok(SurveyAnswer { replicas: answer.replicas, survey: answer.survey })
}

/// Asks the node whose peer port is at `address` about its replica of a shard. Earlier versions have no digests.
pub(crate) async fn ask_about_shard(
    address: &str,
    routes: &Routes,
    cluster: u64,
    question: ShardQuestion,
) -> Result<ShardDigest, Failure> {
    Ok(match converse(address, routes, Some(cluster), &PeerRequest::Shard(question)).await?.shard {
        Some(WireShardDigest { hash: Some(hash), second_hash, .. }) => {
            ShardDigest::Hash(hash, second_hash)
        }
        Some(WireShardDigest { is_pending: true, .. }) => ShardDigest::Pending,
        Some(WireShardDigest { is_missed: true, .. }) => ShardDigest::Missed,
        _ => ShardDigest::Unavailable,
    })
}

async fn converse(
    address: &str,
    routes: &Routes,
    cluster: Option<u64>,
    peer_request: &PeerRequest,
) -> Result<WireAnswer, Failure> {
    converse_timed(address, routes, cluster, peer_request).await.map(|(answer, _)| answer)
}

async fn converse_timed(
    address: &str,
    routes: &Routes,
    cluster: Option<u64>,
    peer_request: &PeerRequest,
) -> Result<(WireAnswer, Duration), Failure> {
    let mut question = WireQuestion { cluster: cluster.unwrap_or(0), ..Default::default() };
    match peer_request {
        PeerRequest::Roll => {}
        PeerRequest::Change { change, ticket } => {
            question.change = Some(change.into());
            question.from = ticket.map_or(0, |ticket| ticket.from.0);
            question.number = ticket.map_or(0, |ticket| ticket.number);
        }
        PeerRequest::Fingerprint(upto) => question.fingerprint_upto = Some(upto.0),
        PeerRequest::Confirm(number) => question.confirm = Some(*number),
        PeerRequest::Clock => question.clock = true,
        PeerRequest::RefreshAuth => question.refresh_auth = true,
        // An earlier version answers with its clock. It would otherwise list the members, which needs a leader.
        PeerRequest::Replicas => (question.replicas, question.clock) = (true, true),
        PeerRequest::Survey => (question.survey, question.clock) = (true, true),
        PeerRequest::Shard(ShardQuestion::Compare(group)) => question.shard = Some(group.0),
        PeerRequest::Shard(ShardQuestion::Digest(group, index)) => {
            (question.shard, question.digest_at) = (Some(group.0), Some(index.0));
        }
    }
    let asked = enquire_timed(address, routes, &question.encode_to_vec(), ANSWER_WITHIN).await;
    let (answer, took) = asked.map_err(Failure::Transport)?;
    let answer = WireAnswer::decode(answer).map_err(|_| Failure::Transport(RpcError::Nonsense))?;
    if cluster.is_some_and(|cluster| cluster != answer.cluster) {
        return Err(Failure::OtherCluster(answer.cluster));
    }
    if answer.error != 0 {
        return Err(Failure::Refused(error_of(answer.error)));
    }
    Ok((answer, took))
}

/// Reads what a node of `cluster` is asked; none if it is meant for another cluster, or makes no sense.
pub(crate) fn read(cluster: u64, question: Bytes) -> Option<PeerRequest> {
    let question = WireQuestion::decode(question).ok()?;
    let WireQuestion {
        cluster: theirs,
        change,
        fingerprint_upto,
        from,
        number,
        confirm,
        clock,
        refresh_auth,
        replicas,
        survey,
        shard,
        digest_at,
    } = question;
    if let Some(group) = shard.map(GroupId) {
        let question = digest_at
            .map_or(ShardQuestion::Compare(group), |at| ShardQuestion::Digest(group, Index(at)));
        return (theirs == cluster).then_some(PeerRequest::Shard(question));
    }
    match (change, fingerprint_upto, confirm) {
        _ if theirs != 0 && theirs != cluster => None,
        (None, None, None) if replicas && theirs != 0 => Some(PeerRequest::Replicas),
        (None, None, None) if survey && theirs != 0 => Some(PeerRequest::Survey),
        (None, None, None) if clock && theirs != 0 => Some(PeerRequest::Clock),
        (None, None, None) if refresh_auth && theirs != 0 => Some(PeerRequest::RefreshAuth),
        (None, None, None) => Some(PeerRequest::Roll),
        // A request that changes the membership, or costs a node work, must name the right cluster.
        _ if theirs == 0 => None,
        (Some(change), _, _) => {
            let ticket = (number != 0).then_some(ChangeTicket { from: NodeId(from), number });
            Some(PeerRequest::Change { change: change.try_into().ok()?, ticket })
        }
        (None, Some(upto), _) => Some(PeerRequest::Fingerprint(Revision(upto))),
        (None, None, Some(number)) => Some(PeerRequest::Confirm(number)),
    }
}

/// The answer of a node of `cluster`.
pub(crate) fn answer(cluster: u64, outcome: Result<Reply, Error>) -> Bytes {
    let mut answer = WireAnswer { cluster, ..Default::default() };
    match outcome {
        Ok(Reply::Fingerprint(found)) => {
            let there = |Fingerprint { hash, compacted }| WireFingerprint {
                is_there: true,
                hash,
                compacted: compacted.0,
            };
            answer.fingerprint = Some(found.map(there).unwrap_or_default());
        }
        Ok(Reply::Confirmed(is_confirmed)) => answer.is_confirmed = Some(is_confirmed),
        Ok(Reply::Clock(ClockReading { run, ms })) => answer.clock = Some(WireClock { run, ms }),
        Ok(Reply::AuthRefreshed(node)) => answer.auth_refreshed_by = Some(node.0),
        Ok(Reply::Replicas(replicas)) => answer.replicas = Some(replicas),
        Ok(Reply::Survey(survey)) => answer.survey = Some(survey),
        Ok(Reply::Shard(digest)) => {
            answer.shard = Some(WireShardDigest {
                hash: if let ShardDigest::Hash(hash, _) = digest { Some(hash) } else { None },
                second_hash: if let ShardDigest::Hash(_, hash) = digest { hash } else { None },
                is_pending: digest == ShardDigest::Pending,
                is_missed: digest == ShardDigest::Missed,
            });
        }
        Ok(Reply::Members(Members { term, members })) => {
            answer.term = term;
            answer.members = members
                .into_iter()
                .map(|Member { node, is_learner, info }| WireMember {
                    node: node.0,
                    is_learner,
                    info: Some(info),
                })
                .collect();
        }
        Err(error) => answer.error = number_of(&error),
    }
    answer.encode_to_vec().into()
}

#[derive(Clone, PartialEq, prost::Message)]
struct WireQuestion {
    /// 0 for whichever it is.
    #[prost(uint64, tag = "1")]
    cluster: u64,
    /// None asks who the members are.
    #[prost(message, optional, tag = "2")]
    change: Option<WireChange>,
    /// If there is one, it asks for the fingerprint of what can be read up to this revision.
    #[prost(int64, optional, tag = "3")]
    fingerprint_upto: Option<i64>,
    /// Which member asks for the change.
    #[prost(uint64, tag = "4")]
    from: u64,
    /// The number under which it asks; 0 if an earlier version does.
    #[prost(fixed64, tag = "5")]
    number: u64,
    /// If there is one, it asks whether the receiver has asked for the change of this number.
    #[prost(fixed64, optional, tag = "6")]
    confirm: Option<u64>,
    /// Whether it asks for the receiver's clock.
    #[prost(bool, tag = "7")]
    clock: bool,
    /// Whether it asks the receiver to refresh its copy of the users.
    #[prost(bool, tag = "8")]
    refresh_auth: bool,
    /// Whether it asks for the state of the receiver's replicas.
    #[prost(bool, tag = "9")]
    replicas: bool,
    /// Whether it asks for the receiver's last survey.
    #[prost(bool, tag = "10")]
    survey: bool,
    /// If there is one, it asks the receiver to compare its replica of this shard with the others.
    #[prost(uint32, optional, tag = "20")]
    shard: Option<u32>,
    /// With this, it asks for that replica's digest after an entry instead.
    #[prost(uint64, optional, tag = "21")]
    digest_at: Option<u64>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct WireAnswer {
    #[prost(uint64, tag = "1")]
    cluster: u64,
    /// 0 if there was none.
    #[prost(uint32, tag = "2")]
    error: u32,
    #[prost(uint64, tag = "3")]
    term: u64,
    #[prost(message, repeated, tag = "4")]
    members: Vec<WireMember>,
    #[prost(message, optional, tag = "5")]
    fingerprint: Option<WireFingerprint>,
    #[prost(bool, optional, tag = "6")]
    is_confirmed: Option<bool>,
    #[prost(message, optional, tag = "7")]
    clock: Option<WireClock>,
    #[prost(uint64, optional, tag = "8")]
    auth_refreshed_by: Option<u64>,
    #[prost(message, optional, tag = "9")]
    replicas: Option<WireReplicas>,
    #[prost(message, optional, tag = "10")]
    survey: Option<WireSurvey>,
    #[prost(message, optional, tag = "20")]
    shard: Option<WireShardDigest>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct WireShardDigest {
    #[prost(fixed64, optional, tag = "1")]
    hash: Option<u64>,
    #[prost(bool, tag = "2")]
    is_pending: bool,
    #[prost(bool, tag = "3")]
    is_missed: bool,
    /// Earlier versions neither send nor read it.
    #[prost(fixed64, optional, tag = "4")]
    second_hash: Option<u64>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct WireClock {
    #[prost(fixed64, tag = "1")]
    run: u64,
    #[prost(uint64, tag = "2")]
    ms: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
struct WireFingerprint {
    /// False as long as it is being computed.
    #[prost(bool, tag = "1")]
    is_there: bool,
    #[prost(fixed64, tag = "2")]
    hash: u64,
    #[prost(int64, tag = "3")]
    compacted: i64,
}

#[derive(Clone, PartialEq, prost::Message)]
struct WireMember {
    #[prost(uint64, tag = "1")]
    node: u64,
    #[prost(bool, tag = "2")]
    is_learner: bool,
    #[prost(message, optional, tag = "3")]
    info: Option<MemberInfo>,
}

/// A change: its kind, and the fields that this kind has.
#[derive(Clone, PartialEq, prost::Message)]
struct WireChange {
    #[prost(uint32, tag = "1")]
    kind: u32,
    #[prost(uint64, tag = "2")]
    node: u64,
    #[prost(string, repeated, tag = "3")]
    urls: Vec<String>,
    #[prost(string, tag = "4")]
    name: String,
    /// Of an addition: whether it stays a learner. Of an alarm: whether it is raised.
    #[prost(bool, tag = "5")]
    flag: bool,
    #[prost(int32, tag = "6")]
    alarm: i32,
    /// Of an announcement, as the next.
    #[prost(uint32, tag = "7")]
    level: u32,
    #[prost(uint64, tag = "8")]
    run: u64,
    /// Of an introduction.
    #[prost(string, tag = "9")]
    zone: String,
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
        }
    }
}

/// A change of a kind, or of an alarm, that only a later version knows.
struct UnknownChange;

impl TryFrom<WireChange> for MemberChange {
    type Error = UnknownChange;

    fn try_from(change: WireChange) -> Result<Self, UnknownChange> {
        let WireChange { kind, node, urls, name, flag, alarm, level, run, zone } = change;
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
            _ => return Err(UnknownChange),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_question_is_read_as_it_was_asked_and_only_by_the_cluster_that_it_is_for() {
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
        ];
        for change in changes {
            for ticket in [None, Some(ChangeTicket { from: NodeId(2), number: 9 })] {
                let question = WireQuestion {
                    cluster: 5,
                    change: Some((&change).into()),
                    from: ticket.map_or(0, |ticket| ticket.from.0),
                    number: ticket.map_or(0, |ticket| ticket.number),
                    ..Default::default()
                };
                let question = Bytes::from(question.encode_to_vec());
                let change = change.clone();
                assert_eq!(read(5, question.clone()), Some(PeerRequest::Change { change, ticket }));
                assert_eq!(read(6, question), None);
            }
        }
        let anybody = Bytes::from(WireQuestion::default().encode_to_vec());
        assert_eq!(read(5, anybody), Some(PeerRequest::Roll));
        let after = |cluster| {
            let question =
                WireQuestion { cluster, fingerprint_upto: Some(9), ..Default::default() };
            Bytes::from(question.encode_to_vec())
        };
        assert_eq!(read(5, after(5)), Some(PeerRequest::Fingerprint(Revision(9))));
        assert_eq!(read(5, after(6)), None);
        assert_eq!(read(5, after(0)), None, "a stranger cannot cause work");
        let back = WireQuestion { cluster: 5, confirm: Some(0), ..Default::default() };
        assert_eq!(read(5, back.encode_to_vec().into()), Some(PeerRequest::Confirm(0)));
        let clock = WireQuestion { cluster: 5, clock: true, ..Default::default() };
        assert_eq!(read(5, clock.encode_to_vec().into()), Some(PeerRequest::Clock));
    }

    #[test]
    fn every_error_that_travels_arrives_as_it_was() {
        for (number, error) in quorate_duties::peers::ERRORS {
            assert_eq!(number_of(error), *number);
            assert_eq!(error_of(*number), *error);
        }
        assert_eq!(error_of(99), Error::TimedOut, "of an unknown one nothing is known");
    }
}
