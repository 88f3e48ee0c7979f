//! The bytes of messages between nodes, and of records on the disk.
//!
//! They are protocol buffers, by derive. Fields may be added under new numbers, and a version that doesn't know them skips
//! them. A number is never used again.
//!
//! What a version does with a *kind* that it doesn't know depends on what would be lost:
//!
//! - **A message** may get lost at any time. The part of an envelope that can't be read is skipped and counted, and the rest is
//!   taken. Otherwise the first node of a new version would lose everything that leaves together with a new kind of message.
//! - **A record** is durable state. The node doesn't start, and names the record.
//! - **A command** that only some replicas apply would make them differ. The node stops at it.
//!
//! So a node may send a new kind of message immediately if it can do without an answer. A new kind of record or command must
//! wait until every member knows it (the feature level). So must a new field of anything that is passed on or stored, since
//! an earlier version passes it on without that field.

mod entries;
mod membership;
mod memory;
pub mod newer;
mod notice;
mod relay;
mod snapshot;
mod traced;

use std::ops::Range;

use bytes::{BufMut, Bytes, BytesMut};
use prost::{Message as _, Oneof};
use quorate_core::{GroupId, NodeId, RequestId};
use quorate_raft::{self as raft, Index, Outcome, Term, Ticket};
use thiserror::Error;

use crate::envelope::Envelope;
use crate::host::{Record, RecordBody};
use entries::WireEntry;
use memory::{WireHandshake, WireKnown, born_in, handshake, known, wire_handshake, wire_known};
use relay::WireRelay;
pub(crate) use snapshot::{SnapshotEncoder, says_confirming};
use snapshot::{WireChunksTaken, WireCompacted, WireInstallSnapshot, WireSnapshot};

/// A longer message is mostly payloads.
const LONG_BYTES: usize = 32 << 10;

/// Bytes that hold no message or record of this version.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum WireError {
    /// They are not even well formed.
    #[error("not well formed: {0}")]
    Malformed(#[from] prost::DecodeError),
    /// They are of a kind, or hold a value, that this version doesn't know.
    #[error("unknown {0}")]
    Unknown(&'static str),
}

/// Adds an envelope to `buffer`.
pub fn encode_envelope(envelope: &Envelope, buffer: &mut impl BufMut) {
    encode_envelope_reserving(envelope, buffer, |_, _| {});
}

/// As [`encode_envelope`]. For a long one, it first calls `reserve` with the number of bytes to make room for.
pub fn encode_envelope_reserving<B: BufMut>(
    envelope: &Envelope,
    buffer: &mut B,
    reserve: fn(&mut B, usize),
) {
    let mut messages = &envelope.messages[..];
    while let [(group, raft::Message::Append(first)), rest @ ..] = messages {
        entries::put_append(*group, first, buffer, reserve);
        messages = rest;
    }
    let parts = messages
        .iter()
        .map(|(group, message)| WirePart { group: group.0, message: Some(message.into()) })
        .collect();
    let relays = envelope.relays.iter().map(Into::into).collect();
    let notices = envelope.notices.iter().map(Into::into).collect();
    let traced = envelope.traced.iter().map(Into::into).collect();
    append(&WireEnvelope { parts, relays, notices, traced }, buffer, reserve);
}

/// Appends a message to a buffer. It is encoded into a slice first, since `BytesMut` needs two calls for each varint byte. That
/// does not pay for a long message, which is mostly payloads.
fn append<B: BufMut>(message: &impl prost::Message, buffer: &mut B, reserve: fn(&mut B, usize)) {
    const SHORT_BYTES: usize = 512;
    let mut through = |slice: &mut [u8]| {
        message.encode_raw(&mut &mut *slice);
        buffer.put_slice(slice);
    };
    match message.encoded_len() {
        bytes @ ..=SHORT_BYTES => through(&mut [0; SHORT_BYTES][..bytes]),
        bytes @ ..=LONG_BYTES => through(&mut vec![0; bytes]),
        bytes => {
            make_room(bytes, buffer, reserve);
            message.encode_raw(buffer);
        }
    }
}

/// A buffer that grows copies its payloads, so a long message makes room for the next ones too.
fn make_room<B>(bytes: usize, buffer: &mut B, reserve: fn(&mut B, usize)) {
    if bytes > LONG_BYTES {
        reserve(buffer, bytes + bytes / 4);
    }
}

/// Reads an envelope; large payloads share the memory of `bytes`. Parts of a kind that this version doesn't know are counted.
pub fn decode_envelope(bytes: Bytes) -> Result<Envelope, WireError> {
    let WireEnvelope { parts, relays, notices, traced } = WireEnvelope::decode(bytes)?;
    let messages = Vec::with_capacity(parts.len());
    let traced = traced.into_iter().filter_map(traced::traced).collect();
    let mut envelope = Envelope { messages, traced, ..Envelope::default() };
    for part in parts {
        match part.message.and_then(|message| raft::Message::try_from(message).ok()) {
            Some(message) => envelope.messages.push((GroupId(part.group), detached(message))),
            None => envelope.unread += 1,
        }
    }
    for said in relays {
        match relay::relay(said) {
            Some(relay) => envelope.relays.push(relay),
            None => envelope.unread += 1,
        }
    }
    for encoded in notices {
        match notice::notice(encoded) {
            Some(notice) => envelope.notices.push(notice),
            None => envelope.unread += 1,
        }
    }
    Ok(envelope)
}

/// Copies small entries. A log keeps them for long, and each would hold a connection's buffer, which is mostly heartbeats.
fn detached(mut message: raft::Message) -> raft::Message {
    if let raft::Message::Append(append) = &mut message {
        let small = append.entries.iter_mut().filter(|it| it.payload.len() < 4 << 10);
        small.for_each(|entry| entry.payload = Bytes::copy_from_slice(&entry.payload));
    }
    message
}

/// Adds a record to `buffer`.
pub fn encode_record(record: &Record, buffer: &mut impl BufMut) {
    encode_record_reserving(record, buffer, |_, _| {});
}

/// As [`encode_record`]. For a long one, it first calls `reserve` with the number of bytes to make room for.
pub fn encode_record_reserving<B: BufMut>(
    record: &Record,
    buffer: &mut B,
    reserve: fn(&mut B, usize),
) {
    let (kind, born) = match &record.record {
        RecordBody::Raft(body @ raft::Record::Booted { born, .. }) => {
            (wire_record(body), Some(*born))
        }
        RecordBody::Raft(raft::Record::Appended { after, entries, commit }) => {
            let put = |buffer: &mut B, payload: &Bytes| buffer.put_slice(payload);
            return entries::put_appended(
                record.group,
                *after,
                entries,
                *commit,
                buffer,
                reserve,
                put,
            );
        }
        RecordBody::Raft(body) => (wire_record(body), None),
        RecordBody::Guest(body) => (WireRecordKind::Guest(body.clone()), None),
    };
    append(&WireRecord { group: record.group.0, kind: Some(kind), born }, buffer, reserve);
}

/// As [`encode_record`], but leaves out the ranges of each payload that `blobs_in` gives in order. Returns each of
/// those blobs with its position in the added bytes.
pub fn encode_around_blobs(
    record: &Record,
    buffer: &mut BytesMut,
    blobs_in: fn(&Bytes) -> Vec<Range<usize>>,
) -> Vec<(usize, Bytes)> {
    let (begin, mut blobs, reserve) = (buffer.len(), Vec::new(), BytesMut::reserve);
    let put = |buffer: &mut BytesMut, payload: &Bytes| {
        let mut from = 0;
        for blob in blobs_in(payload) {
            buffer.put_slice(&payload[from..blob.start]);
            from = blob.end;
            blobs.push((buffer.len() - begin, payload.slice(blob)));
        }
        buffer.put_slice(&payload[from..]);
    };
    match &record.record {
        RecordBody::Raft(raft::Record::Appended { after, entries, commit }) => {
            entries::put_appended(record.group, *after, entries, *commit, buffer, reserve, put);
        }
        _ => encode_record_reserving(record, buffer, reserve),
    }
    blobs
}

fn wire_record(record: &raft::Record) -> WireRecordKind {
    match record {
        raft::Record::Booted { boot, .. } => WireRecordKind::Booted(*boot),
        raft::Record::Reborn { incarnation, boot } => WireRecordKind::Reborn(WireKnown {
            incarnation: *incarnation,
            boot: *boot,
            ..WireKnown::default()
        }),
        raft::Record::Known { peer, known } => WireRecordKind::Known(wire_known(*peer, *known)),
        raft::Record::Voted { term, vote } => {
            WireRecordKind::Voted(WireVoted { term: term.0, vote: vote.map(|node| node.0) })
        }
        raft::Record::Appended { after, entries, commit } => {
            WireRecordKind::Appended(WireAppended {
                after: after.0,
                entries: entries.iter().map(Into::into).collect(),
                commit: commit.0,
            })
        }
        raft::Record::Compacted {
            snapshot,
            keeps_tail,
            incarnation,
            born,
            boot,
            known,
            term,
            vote,
            commit,
        } => WireRecordKind::Compacted(WireCompacted {
            snapshot: Some(snapshot.into()),
            keeps_tail: *keeps_tail,
            boot: *boot,
            term: term.0,
            vote: vote.map(|node| node.0),
            commit: commit.0,
            incarnation: *incarnation,
            known: known.iter().map(|(peer, known)| wire_known(*peer, *known)).collect(),
            born: Some(*born),
        }),
    }
}

/// What a state stands for, as its store keeps it.
pub fn encode_snapshot(snapshot: &raft::Snapshot) -> Vec<u8> {
    WireSnapshot::from(snapshot).encode_to_vec()
}

/// Reads what a store keeps of what its state stands for.
pub fn decode_snapshot(bytes: Bytes) -> Result<raft::Snapshot, WireError> {
    snapshot::required(Some(WireSnapshot::decode(bytes)?))
}

/// Reads a record; payloads share the memory of `bytes`.
pub fn decode_record(bytes: Bytes) -> Result<Record, WireError> {
    let WireRecord { group, kind, born } = WireRecord::decode(bytes)?;
    let record = match kind.ok_or(WireError::Unknown("kind of record"))? {
        WireRecordKind::Booted(boot) => raft::Record::Booted { boot, born: born_in(born, boot) },
        WireRecordKind::Reborn(WireKnown { incarnation, boot, .. }) => {
            raft::Record::Reborn { incarnation, boot }
        }
        WireRecordKind::Known(said) => {
            let (peer, known) = known(said);
            raft::Record::Known { peer, known }
        }
        WireRecordKind::Voted(WireVoted { term, vote }) => {
            raft::Record::Voted { term: Term(term), vote: vote.map(NodeId) }
        }
        WireRecordKind::Appended(WireAppended { after, entries, commit }) => {
            raft::Record::Appended {
                after: Index(after),
                entries: entries.into_iter().map(Into::into).collect(),
                commit: Index(commit),
            }
        }
        WireRecordKind::Compacted(compacted) => compacted.try_into()?,
        WireRecordKind::Guest(body) => {
            return Ok(Record { group: GroupId(group), record: RecordBody::Guest(body) });
        }
    };
    Ok(Record::of_raft(GroupId(group), record))
}

#[derive(Clone, PartialEq, prost::Message)]
struct WireEnvelope {
    #[prost(message, repeated, tag = "1")]
    parts: Vec<WirePart>,
    /// Since level 1.
    #[prost(message, repeated, tag = "2")]
    relays: Vec<WireRelay>,
    #[prost(message, repeated, tag = "3")]
    notices: Vec<notice::WireNotice>,
    #[prost(message, repeated, tag = "4")]
    traced: Vec<traced::WireTraced>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct WirePart {
    #[prost(uint32, tag = "1")]
    group: u32,
    #[prost(oneof = "WireMessage", tags = "2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14")]
    message: Option<WireMessage>,
}

#[derive(Clone, PartialEq, Oneof)]
enum WireMessage {
    #[prost(message, tag = "2")]
    RequestVote(WireRequestVote),
    #[prost(message, tag = "3")]
    Vote(WireVote),
    #[prost(message, tag = "4")]
    Append(WireAppend),
    #[prost(message, tag = "5")]
    Answer(WireAnswer),
    #[prost(uint64, tag = "6")]
    TimeoutNow(u64),
    #[prost(message, tag = "7")]
    Submit(WireSubmission),
    #[prost(message, tag = "8")]
    ReadIndex(WireTicket),
    #[prost(message, tag = "9")]
    ReadIndexAnswer(WireTicket),
    #[prost(message, tag = "10")]
    InstallSnapshot(WireInstallSnapshot),
    #[prost(message, tag = "11")]
    Hello(WireHandshake),
    #[prost(message, tag = "12")]
    Sleep(WireSleep),
    #[prost(message, tag = "13")]
    Asleep(WireSleep),
    /// Since level 19.
    #[prost(message, tag = "14")]
    Promised(WirePromised),
}

#[derive(Clone, PartialEq, prost::Message)]
struct WirePromised {
    #[prost(uint64, tag = "1")]
    term: u64,
    #[prost(uint64, tag = "2")]
    round: u64,
    #[prost(uint64, tag = "3")]
    length_ms: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
struct WireSleep {
    #[prost(uint64, tag = "1")]
    term: u64,
    #[prost(uint64, tag = "2")]
    index: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
struct WireRequestVote {
    #[prost(uint64, tag = "1")]
    term: u64,
    #[prost(uint64, tag = "2")]
    last_term: u64,
    #[prost(uint64, tag = "3")]
    last_index: u64,
    #[prost(uint32, tag = "4")]
    kind: u32,
    #[prost(message, optional, tag = "5")]
    handshake: Option<WireHandshake>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct WireVote {
    #[prost(uint64, tag = "1")]
    term: u64,
    #[prost(bool, tag = "2")]
    is_pre: bool,
    #[prost(bool, tag = "3")]
    is_granted: bool,
    #[prost(message, optional, tag = "4")]
    handshake: Option<WireHandshake>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct WireAppend {
    #[prost(uint64, tag = "1")]
    term: u64,
    #[prost(uint64, tag = "2")]
    previous_index: u64,
    #[prost(uint64, tag = "3")]
    previous_term: u64,
    #[prost(message, repeated, tag = "4")]
    entries: Vec<WireEntry>,
    #[prost(uint64, tag = "5")]
    commit: u64,
    #[prost(uint64, tag = "6")]
    round: u64,
    #[prost(message, optional, tag = "7")]
    handshake: Option<WireHandshake>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct WireAnswer {
    #[prost(uint64, tag = "1")]
    term: u64,
    #[prost(uint64, tag = "2")]
    round: u64,
    #[prost(oneof = "WireOutcome", tags = "3, 4, 5, 6, 7")]
    outcome: Option<WireOutcome>,
    #[prost(message, optional, tag = "8")]
    handshake: Option<WireHandshake>,
}

#[derive(Clone, PartialEq, Oneof)]
enum WireOutcome {
    #[prost(uint64, tag = "3")]
    Matched(u64),
    #[prost(message, tag = "4")]
    Conflict(WireConflict),
    #[prost(bool, tag = "5")]
    Stale(bool),
    #[prost(uint64, tag = "6")]
    NeedsSnapshot(u64),
    #[prost(message, tag = "7")]
    ChunksTaken(WireChunksTaken),
}

#[derive(Clone, PartialEq, prost::Message)]
struct WireConflict {
    #[prost(uint64, tag = "1")]
    rejected: u64,
    #[prost(uint64, optional, tag = "2")]
    term: Option<u64>,
    #[prost(uint64, tag = "3")]
    first: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
struct WireSubmission {
    #[prost(uint64, tag = "1")]
    term: u64,
    #[prost(uint64, tag = "2")]
    boot: u64,
    #[prost(uint64, tag = "3")]
    settled_below: u64,
    #[prost(message, repeated, tag = "4")]
    proposals: Vec<WireProposal>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct WireProposal {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(bytes = "bytes", tag = "2")]
    payload: Bytes,
}

#[derive(Clone, PartialEq, prost::Message)]
struct WireTicket {
    #[prost(uint64, tag = "1")]
    boot: u64,
    #[prost(uint64, tag = "2")]
    number: u64,
    #[prost(uint64, tag = "3")]
    index: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
struct WireRecord {
    #[prost(uint32, tag = "1")]
    group: u32,
    #[prost(oneof = "WireRecordKind", tags = "2, 3, 4, 5, 6, 7, 30")]
    kind: Option<WireRecordKind>,
    /// Of a member that booted: the run in which its incarnation began.
    #[prost(uint64, optional, tag = "8")]
    born: Option<u64>,
}

#[derive(Clone, PartialEq, Oneof)]
enum WireRecordKind {
    #[prost(uint64, tag = "2")]
    Booted(u64),
    #[prost(message, tag = "3")]
    Voted(WireVoted),
    #[prost(message, tag = "4")]
    Appended(WireAppended),
    #[prost(message, tag = "5")]
    Compacted(WireCompacted),
    #[prost(message, tag = "6")]
    Reborn(WireKnown),
    #[prost(message, tag = "7")]
    Known(WireKnown),
    /// Since level 12.
    #[prost(bytes, tag = "30")]
    Guest(Bytes),
}

#[derive(Clone, PartialEq, prost::Message)]
struct WireVoted {
    #[prost(uint64, tag = "1")]
    term: u64,
    #[prost(uint64, optional, tag = "2")]
    vote: Option<u64>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct WireAppended {
    #[prost(uint64, tag = "1")]
    after: u64,
    #[prost(message, repeated, tag = "2")]
    entries: Vec<WireEntry>,
    #[prost(uint64, tag = "3")]
    commit: u64,
}

impl From<&raft::Message> for WireMessage {
    fn from(message: &raft::Message) -> Self {
        use raft::Message;
        match message {
            Message::RequestVote { term, last_term, last_index, kind, handshake } => {
                WireMessage::RequestVote(WireRequestVote {
                    term: term.0,
                    last_term: last_term.0,
                    last_index: last_index.0,
                    kind: match kind {
                        raft::VoteKind::Pre => 1,
                        raft::VoteKind::Real => 2,
                        raft::VoteKind::Handover => 3,
                    },
                    handshake: wire_handshake(*handshake),
                })
            }
            Message::Vote { term, is_pre, is_granted, handshake } => WireMessage::Vote(WireVote {
                term: term.0,
                is_pre: *is_pre,
                is_granted: *is_granted,
                handshake: wire_handshake(*handshake),
            }),
            Message::Append(append) => WireMessage::Append(WireAppend {
                term: append.term.0,
                previous_index: append.previous_index.0,
                previous_term: append.previous_term.0,
                entries: append.entries.iter().map(Into::into).collect(),
                commit: append.commit.0,
                round: append.round,
                handshake: wire_handshake(append.handshake),
            }),
            Message::Appended { term, round, outcome, handshake } => {
                WireMessage::Answer(WireAnswer {
                    term: term.0,
                    round: *round,
                    outcome: Some(outcome.into()),
                    handshake: wire_handshake(*handshake),
                })
            }
            Message::InstallSnapshot(install) => WireMessage::InstallSnapshot(install.into()),
            Message::Hello { handshake } => {
                WireMessage::Hello(wire_handshake(*handshake).unwrap_or_default())
            }
            Message::Sleep { term, index } => {
                WireMessage::Sleep(WireSleep { term: term.0, index: index.0 })
            }
            Message::Asleep { term, index } => {
                WireMessage::Asleep(WireSleep { term: term.0, index: index.0 })
            }
            Message::Promised { term, round, length_ms } => WireMessage::Promised(WirePromised {
                term: term.0,
                round: *round,
                length_ms: *length_ms,
            }),
            Message::TimeoutNow { term } => WireMessage::TimeoutNow(term.0),
            Message::Submit(submission) => WireMessage::Submit(WireSubmission {
                term: submission.term.0,
                boot: submission.boot,
                settled_below: submission.settled_below.0,
                proposals: submission
                    .proposals
                    .iter()
                    .map(|(id, payload)| WireProposal { id: id.0, payload: payload.clone() })
                    .collect(),
            }),
            Message::ReadIndex { ticket } => WireMessage::ReadIndex(WireTicket {
                boot: ticket.boot,
                number: ticket.number,
                index: 0,
            }),
            Message::ReadIndexAnswer { ticket, index } => {
                WireMessage::ReadIndexAnswer(WireTicket {
                    boot: ticket.boot,
                    number: ticket.number,
                    index: index.0,
                })
            }
        }
    }
}

impl TryFrom<WireMessage> for raft::Message {
    type Error = WireError;

    fn try_from(message: WireMessage) -> Result<Self, WireError> {
        use raft::Message;
        Ok(match message {
            WireMessage::RequestVote(asked) => Message::RequestVote {
                term: Term(asked.term),
                last_term: Term(asked.last_term),
                last_index: Index(asked.last_index),
                kind: match asked.kind {
                    1 => raft::VoteKind::Pre,
                    2 => raft::VoteKind::Real,
                    3 => raft::VoteKind::Handover,
                    _ => return Err(WireError::Unknown("kind of vote")),
                },
                handshake: handshake(asked.handshake),
            },
            WireMessage::Vote(vote) => Message::Vote {
                term: Term(vote.term),
                is_pre: vote.is_pre,
                is_granted: vote.is_granted,
                handshake: handshake(vote.handshake),
            },
            WireMessage::Append(append) => Message::Append(raft::Append {
                term: Term(append.term),
                previous_index: Index(append.previous_index),
                previous_term: Term(append.previous_term),
                entries: append.entries.into_iter().map(Into::into).collect(),
                commit: Index(append.commit),
                round: append.round,
                handshake: handshake(append.handshake),
            }),
            WireMessage::Answer(answer) => Message::Appended {
                term: Term(answer.term),
                round: answer.round,
                outcome: answer.outcome.ok_or(WireError::Unknown("outcome"))?.into(),
                handshake: handshake(answer.handshake),
            },
            WireMessage::InstallSnapshot(install) => Message::InstallSnapshot(install.try_into()?),
            WireMessage::Hello(hello) => Message::Hello { handshake: handshake(Some(hello)) },
            WireMessage::Sleep(WireSleep { term, index }) => {
                Message::Sleep { term: Term(term), index: Index(index) }
            }
            WireMessage::Asleep(WireSleep { term, index }) => {
                Message::Asleep { term: Term(term), index: Index(index) }
            }
            WireMessage::Promised(WirePromised { term, round, length_ms }) => {
                Message::Promised { term: Term(term), round, length_ms }
            }
            WireMessage::TimeoutNow(term) => Message::TimeoutNow { term: Term(term) },
            WireMessage::Submit(submission) => Message::Submit(raft::Submission {
                term: Term(submission.term),
                boot: submission.boot,
                settled_below: RequestId(submission.settled_below),
                proposals: submission
                    .proposals
                    .into_iter()
                    .map(|proposal| (RequestId(proposal.id), proposal.payload))
                    .collect(),
            }),
            WireMessage::ReadIndex(ticket) => Message::ReadIndex { ticket: ticket.ticket() },
            WireMessage::ReadIndexAnswer(ticket) => {
                Message::ReadIndexAnswer { ticket: ticket.ticket(), index: Index(ticket.index) }
            }
        })
    }
}

impl WireTicket {
    fn ticket(&self) -> Ticket {
        Ticket { boot: self.boot, number: self.number }
    }
}

impl From<&Outcome> for WireOutcome {
    fn from(outcome: &Outcome) -> Self {
        match *outcome {
            Outcome::Matched(index) => WireOutcome::Matched(index.0),
            Outcome::Conflict { rejected, term, first } => WireOutcome::Conflict(WireConflict {
                rejected: rejected.0,
                term: term.map(|term| term.0),
                first: first.0,
            }),
            Outcome::Stale => WireOutcome::Stale(true),
            Outcome::NeedsSnapshot(index) => WireOutcome::NeedsSnapshot(index.0),
            Outcome::ChunksTaken { transfer, next } => {
                WireOutcome::ChunksTaken(WireChunksTaken { transfer, next })
            }
        }
    }
}

impl From<WireOutcome> for Outcome {
    fn from(outcome: WireOutcome) -> Self {
        match outcome {
            WireOutcome::Matched(index) => Outcome::Matched(Index(index)),
            WireOutcome::Conflict(WireConflict { rejected, term, first }) => Outcome::Conflict {
                rejected: Index(rejected),
                term: term.map(Term),
                first: Index(first),
            },
            WireOutcome::Stale(_) => Outcome::Stale,
            WireOutcome::NeedsSnapshot(index) => Outcome::NeedsSnapshot(Index(index)),
            WireOutcome::ChunksTaken(WireChunksTaken { transfer, next }) => {
                Outcome::ChunksTaken { transfer, next }
            }
        }
    }
}

#[cfg(test)]
mod tests;
