//! The commands that any node may send to the leader of a partition, and their bytes between nodes.

use bytes::Bytes;
use prost::Message as _;
use quorate_kafka_groups::transactions::{Ticket, Verdict};

use crate::{Delivery, Reply, Source};

/// A command that is sent again until a leader has answered. So a second copy must change nothing.
#[derive(Clone, PartialEq, Eq, prost::Oneof)]
pub enum Routed {
    /// Ends a transaction with a marker. The reply is [`Reply::Settled`].
    #[prost(message, tag = "1")]
    Settle(Verdict),
    /// Asks which verdict has come. It is an entry, so it sees each one that was proposed before. The reply is
    /// [`Reply::Recalled`].
    #[prost(message, tag = "2")]
    Recall(Ticket),
    /// Appends the records of a change feed. The reply is [`Reply::Cursor`].
    #[prost(message, tag = "15")]
    Deliver(Delivery),
    /// Asks for that reply without an entry. A deposed leader may give an earlier cursor.
    #[prost(message, tag = "16")]
    Cursor(Source),
}

/// The replies that such commands get.
#[derive(Clone, PartialEq, prost::Oneof)]
enum Answer {
    #[prost(message, tag = "1")]
    Settled(()),
    #[prost(bool, tag = "2")]
    Outcome(bool),
    #[prost(message, tag = "3")]
    NoOutcome(()),
    #[prost(bytes = "bytes", tag = "15")]
    Cursor(Bytes),
    #[prost(message, tag = "16")]
    NoCursor(()),
}

#[derive(Clone, PartialEq, prost::Message)]
struct WholeCommand {
    #[prost(oneof = "Routed", tags = "1, 2, 15, 16")]
    command: Option<Routed>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct WholeAnswer {
    #[prost(oneof = "Answer", tags = "1, 2, 3, 15, 16")]
    answer: Option<Answer>,
}

pub(crate) fn encode(command: &Routed) -> Bytes {
    WholeCommand { command: Some(command.clone()) }.encode_to_vec().into()
}

pub(crate) fn decode(bytes: Bytes) -> Option<Routed> {
    WholeCommand::decode(bytes).ok()?.command
}

/// Other replies never leave their node, and have no bytes.
pub(crate) fn encode_reply(reply: &Option<Reply>) -> Bytes {
    let answer = match reply {
        Some(Reply::Settled) => Some(Answer::Settled(())),
        Some(Reply::Recalled(outcome)) => {
            Some(outcome.map_or(Answer::NoOutcome(()), Answer::Outcome))
        }
        Some(Reply::Cursor(cursor)) => {
            Some(cursor.clone().map_or(Answer::NoCursor(()), Answer::Cursor))
        }
        _ => None,
    };
    WholeAnswer { answer }.encode_to_vec().into()
}

pub(crate) fn decode_reply(bytes: Bytes) -> Option<Option<Reply>> {
    Some(Some(match WholeAnswer::decode(bytes).ok()?.answer? {
        Answer::Settled(()) => Reply::Settled,
        Answer::Outcome(commits) => Reply::Recalled(Some(commits)),
        Answer::NoOutcome(()) => Reply::Recalled(None),
        Answer::Cursor(cursor) => Reply::Cursor(Some(cursor)),
        Answer::NoCursor(()) => Reply::Cursor(None),
    }))
}
