//! Typed calls between processes, on the peer port.
//!
//! A question and its answer are protocol buffers. Field 1 of both names the cluster, and field 2 of the answer has the error.
//! All calls share the other field numbers, and a number is never used again. An earlier version ignores the fields that it
//! does not know, so a reply must tell whether its call was understood.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use prost::Message;
use prost::encoding::{DecodeContext, decode_key, skip_field};
use quorate_core::SortedMap;
use quorate_kv::error::Error as StoreError;
use quorate_root::error::Error;
use quorate_root::members::{DATA_NODE_TOO_EARLY, TOO_MANY_DATA_NODES};

use crate::LocalNode;
use crate::cluster_identity::KnownDisks;
use crate::service::Member;

/// How long an answer may take. A change of the members takes a few seconds at most.
pub const ANSWER_WITHIN: Duration = Duration::from_secs(10);

/// The fields of a question to another process.
pub trait PeerCall: Message + Default + 'static {
    /// The field that marks this call, and that is always encoded. Of several marks in a question, the highest counts.
    /// The call with 0 takes all questions without a known mark, and they need not name the cluster.
    const FIELD: u32;

    /// The fields of the answer.
    type Reply: Message + Default;
}

/// Why a [`PeerCall`] has no reply.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PeerError {
    /// The question was not sent.
    #[error("{0}")]
    Unreachable(String),
    /// No valid answer came. The call *may have* happened.
    #[error("{0}")]
    Unanswered(String),
    /// The process belongs to this other cluster.
    #[error("the node belongs to another cluster, {0:x}")]
    OtherCluster(u64),
    /// The process has answered with an error.
    #[error(transparent)]
    Refused(Error),
}

type Answering = BoxFuture<'static, Result<Vec<u8>, Error>>;
type Handler = Box<dyn Fn(Bytes) -> Option<Answering> + Send + Sync>;

/// The handlers of the calls that a process answers.
#[derive(Default)]
pub struct PeerServices {
    handlers: SortedMap<u32, Handler>,
    disks: Arc<KnownDisks>,
}

#[derive(Message)]
struct QuestionHead {
    #[prost(uint64, tag = "1")]
    cluster: u64,
    /// The [identity](crate::cluster_identity) of that cluster; 0 if the sender names none.
    #[prost(fixed64, tag = "264")]
    identity: u64,
}

#[derive(Message)]
struct AnswerHead {
    #[prost(uint64, tag = "1")]
    cluster: u64,
    /// 0 if there was none.
    #[prost(uint32, tag = "2")]
    error: u32,
}

impl PeerError {
    /// The error for bytes that are no answer to the call.
    pub fn invalid_answer() -> Self {
        Self::Unanswered("the reply is invalid; is that a peer port of Quorate?".into())
    }
}

impl PeerServices {
    /// Answers a call with `handler` from now on.
    pub fn add<C: PeerCall, F>(&mut self, handler: impl Fn(C) -> F + Send + Sync + 'static)
    where
        F: Future<Output = Result<C::Reply, Error>> + Send + 'static,
    {
        let handler = move |question| {
            Some(handler(C::decode(question).ok()?).map(|it| Ok(it?.encode_to_vec())).boxed())
        };
        assert!(
            self.handlers.insert(C::FIELD, Box::new(handler)).is_none(),
            "a field marks one call"
        );
    }

    /// Answers no question that names another identity than this node has.
    pub fn refuse_other_identities(&mut self, disks: Arc<KnownDisks>) {
        self.disks = disks;
    }

    /// Begins to answer a question. Returns none if the question is invalid or unknown, or is not for `cluster`.
    pub fn answer(&self, cluster: u64, question: Bytes) -> Option<BoxFuture<'static, Bytes>> {
        let QuestionHead { cluster: named, identity } = QuestionHead::decode(&*question).ok()?;
        let (mut rest, mut mark) = (&*question, None);
        while !rest.is_empty() {
            let (field, wire_type) = decode_key(&mut rest).ok()?;
            skip_field(wire_type, field, &mut rest, DecodeContext::default()).ok()?;
            mark = mark.max(self.handlers.contains_key(&field).then_some(field));
        }
        let is_other_cluster = named != cluster && (named != 0 || mark.is_some());
        if is_other_cluster || self.disks.has_other_than(identity) {
            return None;
        }
        let answering = self.handlers.get(&mark.unwrap_or(0))?(question)?;
        Some(Box::pin(async move {
            let outcome = answering.await;
            let error = outcome.as_ref().err().map_or(0, number_of);
            let mut answer = outcome.unwrap_or_default();
            answer.extend(AnswerHead { cluster, error }.encode_to_vec());
            answer.into()
        }))
    }
}

impl LocalNode {
    /// Calls a member at each of its addresses in turn, until one gives a reply. So the call must be safe to repeat.
    ///
    /// # Errors
    /// The error at the last address.
    pub async fn call_member<C: PeerCall>(
        &self,
        member: &Member,
        call: &C,
    ) -> Result<C::Reply, PeerError> {
        let mut last = PeerError::Unreachable("the member has no peer URL".into());
        for address in self.peer_addresses(member) {
            match self.call_address(&address, call).await {
                Ok((reply, _)) => return Ok(reply),
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    /// Calls the process at an address once. Returns its reply with the time of the round trip.
    ///
    /// # Errors
    /// See [`PeerError`].
    pub async fn call_address<C: PeerCall>(
        &self,
        address: &str,
        call: &C,
    ) -> Result<(C::Reply, Duration), PeerError> {
        let (answer, took) = self.ask_peer(address, self.question_of(call.encode_to_vec())).await?;
        Ok((self.reply_in::<C>(answer)?, took))
    }

    /// As [`LocalNode::call_address`], by [`Process::probe_peer`](crate::Process::probe_peer).
    ///
    /// # Errors
    /// See [`PeerError`].
    pub async fn probe_address<C: PeerCall>(
        &self,
        lane: (&str, bool),
        call: &C,
        within: Duration,
    ) -> Result<Option<(C::Reply, Duration)>, PeerError> {
        let answer = self.probe_peer(lane, self.question_of(call.encode_to_vec()), within).await?;
        answer.map(|(answer, took)| Ok((self.reply_in::<C>(answer)?, took))).transpose()
    }

    fn question_of(&self, mut call: Vec<u8>) -> Vec<u8> {
        let (cluster, identity) = (self.cluster_id(), self.state::<KnownDisks>().identity());
        call.extend(QuestionHead { cluster, identity }.encode_to_vec());
        call
    }

    fn reply_in<C: PeerCall>(&self, answer: Bytes) -> Result<C::Reply, PeerError> {
        check_head(Some(self.cluster_id()), &answer)?;
        C::Reply::decode(answer).map_err(|_| PeerError::invalid_answer())
    }
}

/// Makes an encoded call a question to a member of `cluster`.
pub fn with_head(cluster: u64, mut call: Vec<u8>) -> Vec<u8> {
    call.extend(QuestionHead { cluster, identity: 0 }.encode_to_vec());
    call
}

/// Returns the cluster that an answer comes from.
///
/// # Errors
/// If the answer is invalid, has an error, or is not from the `expected` cluster.
pub fn check_head(expected: Option<u64>, answer: &[u8]) -> Result<u64, PeerError> {
    match AnswerHead::decode(answer).map_err(|_| PeerError::invalid_answer())? {
        head if expected.is_some_and(|it| it != head.cluster) => {
            Err(PeerError::OtherCluster(head.cluster))
        }
        AnswerHead { error: 0, cluster } => Ok(cluster),
        AnswerHead { error, .. } => Err(PeerError::Refused(error_of(error))),
    }
}

/// The errors that travel, each with its number, which is never used again.
const ERRORS: &[(u32, Error)] = &[
    (1, Error::NotLeader),
    (2, Error::NoLeader),
    (3, Error::TooManyRequests),
    (4, Error::MemberNotFound),
    (5, Error::MemberExists),
    (6, Error::PeerUrlExists),
    (7, Error::MemberBadUrls),
    (8, Error::MemberNotEnoughStarted),
    (9, Error::MemberNotLearner),
    (10, Error::LearnerNotReady),
    (11, Error::TooManyLearners),
    (12, Error::ChangeUnderWay),
    (13, Error::TimedOut),
    (14, Error::Store(StoreError::FutureRevision)),
    (15, Error::Store(StoreError::Compacted)),
    (16, Error::Store(StoreError::PermissionDenied)),
    (17, Error::MemberHasReplicas),
    (18, DATA_NODE_TOO_EARLY),
    (19, TOO_MANY_DATA_NODES),
];

/// The number of an error. Any other error travels as a timeout, because its request may have happened.
fn number_of(error: &Error) -> u32 {
    ERRORS.iter().find(|(_, known)| known == error).map_or(13, |(number, _)| *number)
}

/// The error with a number.
fn error_of(number: u32) -> Error {
    let known = ERRORS.iter().find(|(known, _)| *known == number);
    known.map_or(Error::TimedOut, |(_, error)| error.clone())
}
