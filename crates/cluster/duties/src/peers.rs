//! Calls between processes, on the peer port. They are declared with [`calls!`](crate::calls), and handled by a [`CallTable`].
//!
//! A question and its answer are protocol buffers. Field 1 of both names the cluster, and field 2 of the answer has the error.
//! All calls share the other field numbers, and a number is never used again. An earlier version ignores the fields that it
//! does not know, so a reply must tell whether its call was understood.

use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use prost::Message;
use quorate_kv::error::Error as StoreError;
use quorate_root::error::Error;
use quorate_root::members::{DATA_NODE_TOO_EARLY, TOO_MANY_DATA_NODES};

use crate::LocalNode;
use crate::call::Signature;
use crate::cluster_identity::KnownDisks;
use crate::levels::GetLevels;
use crate::marks::{fields, marked};
use crate::service::Member;
use crate::table::CallTable;

/// How long an answer may take. A change of the members takes a few seconds at most.
pub const ANSWER_WITHIN: Duration = Duration::from_secs(10);

/// A call that another process takes.
pub trait PeerCall: Signature<Reply: Message + Default> + Message + Default {
    /// The field that marks this call in a question. The call with 0 takes all questions without a known mark, and they need
    /// not name the cluster.
    const NUMBER: u32;

    /// The call's fields and its mark, without the head of the question.
    fn to_question(&self) -> Vec<u8> {
        marked(Self::NUMBER, self.encode_to_vec())
    }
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

/// Takes the outcome of one attempt, and returns whether it is the last.
type OnAnswer<'a> = &'a mut (dyn FnMut(Result<Bytes, PeerError>) -> bool + Send);

/// The table of this process. The reference is weak, because the handlers hold the node.
#[derive(Default)]
struct OwnTable(OnceLock<Weak<CallTable>>);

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

impl CallTable {
    /// Answers no question that names another identity than this node has.
    pub fn refuse_other_identities(&mut self, disks: Arc<KnownDisks>) {
        self.disks = disks;
    }

    /// Begins to answer a question. Returns none if the question is invalid or unknown, or is not for `cluster`.
    pub fn answer(&self, cluster: u64, question: Bytes) -> Option<BoxFuture<'static, Bytes>> {
        let QuestionHead { cluster: named, identity } = QuestionHead::decode(&*question).ok()?;
        let marks = fields(&question).map(|(field, _)| field);
        let mark = marks.filter(|it| self.in_process.contains_key(it)).max();
        let is_other_cluster = named != cluster && (named != 0 || mark.is_some());
        if is_other_cluster || self.disks.has_other_than(identity) {
            return None;
        }
        let answering = (self.in_process.get(&mark.unwrap_or(0))?.run)(question)?;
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
    /// Checks the table of this process. The node's calls to itself reach it for as long as the caller keeps the result.
    pub fn take_calls(&self, mut table: CallTable) -> Arc<CallTable> {
        table.forward::<GetLevels>(self);
        table.check();
        let table = Arc::new(table);
        self.state::<OwnTable>().0.get_or_init(|| Arc::downgrade(&table));
        table
    }

    /// Calls a member on the connection that exists, or else at each of its addresses in turn, until one gives a reply. So the
    /// call must be safe to repeat. If the member is this node, the handler runs without a network.
    ///
    /// # Errors
    /// The error at the last address.
    pub fn call_member<C: PeerCall>(
        &self,
        member: &Member,
        call: &C,
    ) -> impl Future<Output = Result<C::Reply, PeerError>> {
        self.call_until(member, call, Result::is_ok)
    }

    /// As [`LocalNode::call_member`], until `is_final` accepts an outcome.
    ///
    /// # Errors
    /// The error of the last attempt.
    pub async fn call_until<C: PeerCall>(
        &self,
        member: &Member,
        call: &C,
        is_final: impl Fn(&Result<C::Reply, PeerError>) -> bool + Sync,
    ) -> Result<C::Reply, PeerError> {
        let mut last = None;
        let mut on_answer =
            |answer: Result<Bytes, PeerError>| is_final(last.insert(answer.and_then(decode)));
        self.ask_member(member, (C::NUMBER, call.to_question()), &mut on_answer).await;
        last.unwrap_or_else(|| Err(PeerError::Unreachable("the member has no peer URL".into())))
    }

    /// Calls the process at an address once. Returns its reply with the time of the round trip.
    ///
    /// The call has a connection of its own, because it is about the process that listens there now, which may be no peer.
    ///
    /// # Errors
    /// See [`PeerError`].
    pub async fn call_address<C: PeerCall>(
        &self,
        address: &str,
        call: &C,
    ) -> Result<(C::Reply, Duration), PeerError> {
        let (answer, took) = self.ask_peer(address, self.question_of(call.to_question())).await?;
        Ok((decode(self.checked(answer)?)?, took))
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
        let answer = self.probe_peer(lane, self.question_of(call.to_question()), within).await?;
        answer.map(|(answer, took)| Ok((decode(self.checked(answer)?)?, took))).transpose()
    }

    fn ask_member<'a>(
        &'a self,
        member: &'a Member,
        (number, call): (u32, Vec<u8>),
        on_answer: OnAnswer<'a>,
    ) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            if member.node == self.me() {
                on_answer(self.ask_self(number, call).await);
                return;
            }
            let (question, began) = (self.question_of(call), self.uptime());
            let shared = self.ask_connected(member, &question).await;
            let was_sent = shared.is_some();
            if let Some(answer) = shared {
                // A connection also ends when its route changes, and then a new one may work.
                let has_broken = answer.is_err() && self.uptime() - began < ANSWER_WITHIN;
                if on_answer(answer.and_then(|it| self.checked(it))) || !has_broken {
                    return;
                }
            }
            for address in self.peer_addresses(member) {
                let answer = match self.ask_peer(&address, question.clone()).await {
                    Err(PeerError::Unreachable(why)) if was_sent => Err(PeerError::Unanswered(why)),
                    answer => answer.and_then(|(answer, _)| self.checked(answer)),
                };
                if on_answer(answer) {
                    return;
                }
            }
        })
    }

    async fn ask_self(&self, number: u32, call: Vec<u8>) -> Result<Bytes, PeerError> {
        let table = self.state::<OwnTable>().0.get().and_then(Weak::upgrade);
        let answering = table.and_then(|it| (it.in_process.get(&number)?.run)(call.into()));
        let unknown = || PeerError::Unreachable("this node does not take the call".into());
        answering.ok_or_else(unknown)?.await.map(Bytes::from).map_err(PeerError::Refused)
    }

    fn question_of(&self, mut call: Vec<u8>) -> Vec<u8> {
        let (cluster, identity) = (self.cluster_id(), self.state::<KnownDisks>().identity());
        call.extend(QuestionHead { cluster, identity }.encode_to_vec());
        call
    }

    fn checked(&self, answer: Bytes) -> Result<Bytes, PeerError> {
        check_head(Some(self.cluster_id()), &answer).map(|_| answer)
    }
}

fn decode<R: Message + Default>(answer: Bytes) -> Result<R, PeerError> {
    R::decode(answer).map_err(|_| PeerError::invalid_answer())
}

/// Makes the result of [`PeerCall::to_question`] a question to a member of `cluster`.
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
