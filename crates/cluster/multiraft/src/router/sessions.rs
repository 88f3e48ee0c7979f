//! How a forwarded write survives its leader: every replica remembers its reply.
//!
//! The entry of a forwarded write has a [`Header`], which names the request and the term that it was sent for. Three rules give
//! the sender a certain answer from any replica:
//!
//! 1. The entry takes effect only in that term. (Raft submits the proposals of a deposed leader to the next one.)
//! 2. So the outcome is final at a replica that has applied an entry of a later term.
//! 3. That replica says "it did not happen" only if this process has applied all entries among which the write could be.
//!
//! These are the client sessions of Ongaro's thesis, section 6.3, with one departure: they are in memory and not in the state.
//! Applying an entry does not depend on them, so they cost no disk write, and no model has to store them. The price is that a
//! replica knows nothing of the entries before its last restart's state or its last snapshot. Another replica then answers.

use std::any::Any;
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use prost::Message;
use quorate_core::{NodeId, SortedMap};
use quorate_raft::{Index, Snapshot, Term};

use super::Sender;
use crate::Config;
use crate::erased::EncodeReply;
use crate::model::Stop;

/// The first byte of an entry with a header. A payload that begins with it gets a header in any case.
const HEADER: u8 = 0xff;

/// How many bytes of replies one entry carries.
const CARRIED_BYTES_MAX: usize = 1 << 20;

/// The forwarded writes in an entry.
#[derive(Message)]
pub(crate) struct Header {
    #[prost(message, repeated, tag = "1")]
    writes: Vec<Write>,
    /// The only index at which they take effect.
    #[prost(uint64, optional, tag = "2")]
    only_at: Option<u64>,
    /// The only term in which the entry takes effect, also if it has no forwarded write.
    #[prost(uint64, optional, tag = "3")]
    only_in: Option<u64>,
}

#[derive(Message)]
struct Write {
    #[prost(fixed64, tag = "1")]
    node: u64,
    #[prost(uint64, tag = "2")]
    run: u64,
    #[prost(uint64, tag = "3")]
    id: u64,
    #[prost(uint64, tag = "4")]
    settled_below: u64,
    #[prost(uint64, tag = "5")]
    term: u64,
    /// Whether the reply is the leader's, and not that of applying the entry.
    #[prost(bool, tag = "6")]
    is_leaders_reply: bool,
    /// That reply, if the entry carries it.
    #[prost(bytes = "vec", optional, tag = "7")]
    carried: Option<Vec<u8>>,
}

/// The recent forwarded writes that a replica has applied.
pub(crate) struct Sessions {
    encode: EncodeReply,
    /// The last entry that this process did not apply itself.
    skipped: (Index, Term),
    by_node: SortedMap<NodeId, Session>,
    bytes: KeptBytes,
    /// The limit of `bytes`. Of further writes, a replica keeps only that they happened.
    bytes_max: usize,
}

/// The size of the replies that all replicas of a host keep.
pub(crate) type KeptBytes = Rc<Cell<usize>>;

/// The writes of one node's newest run.
#[derive(Default)]
struct Session {
    run: u64,
    forgotten_below: u64,
    replies: SortedMap<u64, Option<Bytes>>,
    idle_for: Duration,
}

/// What a replica has seen of a write.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Recorded {
    Applied(Option<Bytes>),
    Absent,
}

impl Write {
    fn of(sender: Sender, is_leaders_reply: bool) -> Option<Self> {
        let Sender { node: NodeId(node), run, id, settled_below, recorded_in } = sender;
        Some(Write {
            node,
            run,
            id,
            settled_below,
            term: recorded_in?,
            is_leaders_reply,
            carried: None,
        })
    }
}

impl Header {
    pub(super) fn of(sender: Option<Sender>, is_leaders_reply: bool) -> Self {
        let write = sender.and_then(|sender| Write::of(sender, is_leaders_reply));
        Header { writes: write.into_iter().collect(), ..Header::default() }
    }

    pub(super) fn evaluated<'a>(
        index: Index,
        replies: impl Iterator<Item = (Sender, &'a dyn Any)>,
        encode: EncodeReply,
    ) -> Self {
        let mut room = CARRIED_BYTES_MAX;
        let writes = replies.filter_map(|(sender, reply)| {
            let write = Write::of(sender, true)?;
            let carried = Some(encode(reply)).filter(|it| it.len() <= room).map(Vec::from);
            room -= carried.as_ref().map_or(0, Vec::len);
            Some(Write { carried, ..write })
        });
        Header { writes: writes.collect(), only_at: Some(index.0), only_in: None }
    }

    pub(super) fn bound_to(self, only_in: Option<u64>) -> Self {
        Header { only_in, ..self }
    }

    /// The entry with this header and a payload.
    pub(super) fn before(&self, payload: Bytes) -> Bytes {
        if self.writes.is_empty() && self.only_in.is_none() && payload.first() != Some(&HEADER) {
            return payload;
        }
        let length = self.encoded_len();
        let mut entry = BytesMut::with_capacity(
            1 + prost::length_delimiter_len(length) + length + payload.len(),
        );
        entry.put_u8(HEADER);
        self.encode_length_delimited(&mut entry).expect("the buffer grows");
        entry.put_slice(&payload);
        entry.freeze()
    }

    /// Removes the header from an entry.
    pub(crate) fn take(entry: &mut Bytes) -> Result<Self, Stop> {
        if entry.first() != Some(&HEADER) {
            return Ok(Header::default());
        }
        entry.advance(1);
        Header::decode_length_delimited(entry).map_err(|error| Stop::Unknown(error.to_string()))
    }

    /// The payload of an entry, without decoding its header; none if the entry is invalid.
    pub(crate) fn payload_of(entry: &[u8]) -> Option<&[u8]> {
        let [HEADER, rest @ ..] = entry else { return Some(entry) };
        let mut rest = rest;
        let length = prost::decode_length_delimiter(&mut rest).ok()?;
        rest.get(length..)
    }

    /// Whether the entry has no effect in a term. `requires_term` is that of the [state](crate::model::StateMachine).
    pub(crate) fn has_expired(&self, term: Term, requires_term: bool) -> bool {
        let is_bound = self.only_in.is_some() || !self.writes.is_empty();
        !self.is_for(term) || (requires_term && !is_bound)
    }

    /// Whether the entry takes effect in a term (rule 1).
    fn is_for(&self, term: Term) -> bool {
        self.only_in.is_none_or(|only| only == term.0)
            && self.writes.iter().all(|write| write.term == term.0)
    }
}

impl Session {
    fn forget_below(&mut self, id: u64, bytes: &KeptBytes) {
        self.forgotten_below = self.forgotten_below.max(id);
        let forgotten = self.replies.extract_if(..id, |_, _| true);
        bytes.set(
            bytes.get() - forgotten.map(|(_, reply)| reply.map_or(0, |it| it.len())).sum::<usize>(),
        );
    }
}

impl Sessions {
    pub(crate) fn new(
        encode: EncodeReply,
        state: &Snapshot,
        bytes: KeptBytes,
        bytes_max: usize,
    ) -> Self {
        Sessions {
            encode,
            skipped: (state.index, state.term),
            by_node: SortedMap::new(),
            bytes,
            bytes_max,
        }
    }

    pub(crate) fn skip_to(&mut self, state: &Snapshot) {
        self.skipped = self.skipped.max((state.index, state.term));
    }

    /// Notes the writes of an entry that was applied with this reply.
    pub(crate) fn record(&mut self, header: Header, index: Index, reply: &dyn Any) {
        if header.only_at.is_some_and(|at| at != index.0) {
            return;
        }
        for write in header.writes {
            let session = self.by_node.entry(NodeId(write.node)).or_default();
            if write.run > session.run {
                session.forget_below(u64::MAX, &self.bytes);
                *session = Session { run: write.run, ..Session::default() };
            } else if write.run < session.run {
                continue;
            }
            session.forget_below(write.settled_below, &self.bytes);
            let reply = match write.is_leaders_reply {
                true => write.carried.map(Bytes::from),
                false => Some((self.encode)(reply)),
            };
            let reply = reply.filter(|reply| self.bytes.get() + reply.len() <= self.bytes_max);
            let added = reply.as_ref().map_or(0, Bytes::len);
            let replaced =
                session.replies.insert(write.id, reply).flatten().map_or(0, |it| it.len());
            self.bytes.update(|all| all + added - replaced);
            session.idle_for = Duration::ZERO;
        }
    }

    /// Drops the replies for which their senders no longer wait. Returns whether any are left.
    pub(crate) fn tick(&mut self, config: &Config) -> bool {
        for session in self.by_node.values_mut() {
            session.idle_for += config.tick_interval;
            if session.idle_for > config.raft.request_timeout
                && let Some((last, _)) = session.replies.last_key_value()
            {
                session.forget_below(last.saturating_add(1), &self.bytes);
            }
        }
        self.by_node.values().any(|session| !session.replies.is_empty())
    }

    /// Whether no entry was skipped that has this term and comes after this index (rule 3).
    pub(super) fn covers(&self, term: u64, after: Index) -> bool {
        self.skipped.0 <= after || self.skipped.1 < Term(term)
    }

    /// None if the write may have been forgotten.
    pub(super) fn look_up(&self, node: NodeId, run: u64, id: u64) -> Option<Recorded> {
        match self.by_node.get(&node).filter(|session| session.run >= run) {
            None => Some(Recorded::Absent),
            Some(session) if session.run > run => None,
            Some(session) => match session.replies.get(&id) {
                Some(reply) => Some(Recorded::Applied(reply.clone())),
                None => (id >= session.forgotten_below).then_some(Recorded::Absent),
            },
        }
    }
}

impl Drop for Sessions {
    fn drop(&mut self) {
        self.by_node.values_mut().for_each(|it| it.forget_below(u64::MAX, &self.bytes));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEPT_BYTES_MAX: usize = 1 << 20;
    const NODE: NodeId = NodeId(7);

    fn sender(run: u64, id: u64, settled_below: u64) -> Sender {
        Sender { node: NODE, run, id, settled_below, recorded_in: Some(3) }
    }

    fn encode(reply: &dyn Any) -> Bytes {
        reply.downcast_ref().cloned().expect("the replies of these tests are bytes")
    }

    fn sessions() -> Sessions {
        Sessions::new(encode, &Snapshot::default(), KeptBytes::default(), KEPT_BYTES_MAX)
    }

    #[test]
    fn any_payload_comes_back_and_one_without_forwarded_writes_keeps_its_bytes() {
        assert_eq!(Header::default().before("plain".into()), "plain");
        for payload in [&b""[..], b"plain", &[HEADER], &[HEADER, 0, 1]] {
            for sender in [None, Some(sender(1, 1, 1))] {
                let mut entry = Header::of(sender, false).before(payload.into());
                assert_eq!(Header::payload_of(&entry), Some(payload));
                let header = Header::take(&mut entry).expect("it was written here");
                assert_eq!((&entry[..], header.is_for(Term(4))), (payload, sender.is_none()));
            }
        }
    }

    #[test]
    fn a_write_whose_reply_is_forgotten_or_too_long_is_never_called_absent() {
        let mut sessions = sessions();
        let long = Bytes::from(vec![0; KEPT_BYTES_MAX]);
        for (id, settled_below) in [(1, 1), (3, 2), (4, 2)] {
            sessions.record(
                Header::of(Some(sender(1, id, settled_below)), false),
                Index(id),
                &long,
            );
        }
        assert_eq!(sessions.look_up(NODE, 1, 1), None);
        assert_eq!(sessions.look_up(NODE, 1, 2), Some(Recorded::Absent));
        assert!(sessions.look_up(NODE, 1, 3) == Some(Recorded::Applied(Some(long))));
        assert_eq!(sessions.look_up(NODE, 1, 4), Some(Recorded::Applied(None)));
        sessions.record(Header::of(Some(sender(2, 1, 1)), true), Index(5), &Bytes::from("local"));
        assert_eq!((sessions.look_up(NODE, 1, 4), sessions.bytes.get()), (None, 0));
        assert_eq!(sessions.look_up(NODE, 2, 1), Some(Recorded::Applied(None)));
    }

    #[test]
    fn a_write_of_the_leader_itself_can_be_bound_to_its_term() {
        let mut entry = Header::of(None, true).bound_to(Some(3)).before("publish".into());
        let header = Header::take(&mut entry).expect("it was written here");
        assert_eq!([3, 4].map(|term| header.is_for(Term(term))), [true, false]);
    }

    #[test]
    fn an_evaluated_reply_counts_only_at_its_index() {
        let (mut sessions, reply) = (sessions(), Bytes::from("evaluated"));
        for (index, expected) in
            [(8, Recorded::Absent), (9, Recorded::Applied(Some(reply.clone())))]
        {
            let header =
                Header::evaluated(Index(9), [(sender(1, 1, 1), &reply as _)].into_iter(), encode);
            sessions.record(header, Index(index), &Bytes::from("applied"));
            assert_eq!(sessions.look_up(NODE, 1, 1), Some(expected));
        }
    }
}
