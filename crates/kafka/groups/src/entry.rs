//! The bytes of entries, forwarded requests and replies: one byte for the format, then protocol buffers.

use bytes::Bytes;
use prost::Message;

use crate::transactions::Ticket;
use crate::{Command, Reply, Request};

const FORMAT: u8 = 1;

/// An entry of the log. It has a command or a timeout.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Entry {
    #[prost(
        oneof = "Command",
        tags = "1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 16, 17, 18, 19, 20, 21, 22, 23, 24, 25, 26, 27, 28, 40, 41, 56, 57"
    )]
    pub(crate) command: Option<Command>,
    #[prost(oneof = "Timeout", tags = "32, 33, 34, 35, 36, 37, 38, 39")]
    pub(crate) timeout: Option<Timeout>,
    #[prost(string, tag = "14")]
    pub(crate) group: String,
    /// The shard's time, as the leader has counted it.
    #[prost(uint64, tag = "15")]
    pub(crate) now_ms: u64,
    /// The cluster's time, for the [journal](crate::journal). Since level 18.
    #[prost(uint64, optional, tag = "58")]
    pub(crate) cluster_ms: Option<u64>,
    /// The most members of the group, if that is more than earlier versions allow. Since level 21.
    #[prost(uint32, optional, tag = "75")]
    pub(crate) members_max: Option<u32>,
}

/// What a leader proposes when one of its timers has run out.
#[derive(Clone, PartialEq, prost::Oneof)]
pub(crate) enum Timeout {
    /// This member was silent for too long.
    #[prost(string, tag = "32")]
    Session(String),
    /// The group has waited long enough for members to join the generation after this one.
    #[prost(int32, tag = "33")]
    Join(i32),
    /// The group has waited long enough for members to ask for their assignments in this generation.
    #[prost(int32, tag = "34")]
    Sync(i32),
    /// The group has offsets that were unused for so many milliseconds, or has nothing left.
    #[prost(uint64, tag = "35")]
    Offsets(u64),
    /// Only time has passed.
    #[prost(message, tag = "36")]
    Tick(()),
    /// This transaction has been ongoing for too long.
    #[prost(message, tag = "37")]
    Transaction(Ticket),
    /// The transactional ids that were unused for so many milliseconds expire.
    #[prost(uint64, tag = "38")]
    Idle(u64),
    /// This member has not given up its revoked partitions in time. Since level 18.
    #[prost(message, tag = "39")]
    Revocation(Revocation),
}

/// A member that the group waits for, with the [version](crate::consumers::Consumer::version) of its record.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Revocation {
    #[prost(string, tag = "1")]
    pub(crate) member: String,
    #[prost(uint64, tag = "2")]
    pub(crate) version: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
struct WholeReply {
    #[prost(
        oneof = "Reply",
        tags = "1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 40, 41, 56"
    )]
    reply: Option<Reply>,
}

pub(crate) fn encode(message: &impl Message) -> Bytes {
    let mut bytes = Vec::with_capacity(1 + message.encoded_len());
    bytes.push(FORMAT);
    message.encode(&mut bytes).expect("a vector grows as needed");
    bytes.into()
}

/// Byte strings in the message are copies, so that a small one keeps no large buffer alive.
pub(crate) fn decode<T: Message + Default>(bytes: &[u8]) -> Option<T> {
    T::decode(bytes.strip_prefix(&[FORMAT])?).ok()
}

pub(crate) fn encode_request(Request { group, command, .. }: &Request) -> Bytes {
    encode(&Entry { command: Some(command.clone()), group: group.clone(), ..Entry::default() })
}

pub(crate) fn decode_request(bytes: Bytes) -> Option<Request> {
    let entry: Entry = decode(&bytes)?;
    Some(Request::new(entry.group, entry.command?))
}

pub(crate) fn encode_reply(reply: &Reply) -> Bytes {
    encode(&WholeReply { reply: Some(reply.clone()) })
}

pub(crate) fn decode_reply(bytes: Bytes) -> Option<Reply> {
    decode::<WholeReply>(&bytes)?.reply
}
