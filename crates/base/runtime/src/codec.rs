//! The trait with which a protocol describes itself to the runtime: the encoding of its messages and records, and its peers.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use quorate_core::{NodeId, Protocol, SortedMap};
use thiserror::Error;

use crate::{Load, Writer};

/// Bytes that are not what they should be.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("{what}")]
pub struct Undecodable {
    /// What is wrong with them.
    pub what: String,
}

/// Adds the second message to the first.
pub type Merge<M> = fn(&mut M, M);

/// The encodings of one protocol. Both must let later versions add fields that earlier ones skip.
pub trait Codec<P: Protocol> {
    /// Adds a message to `buffer`.
    fn encode_message(message: &P::Message, buffer: &mut BytesMut);
    /// Reads a message.
    fn decode_message(bytes: Bytes) -> Result<P::Message, Undecodable>;
    /// Adds a record to `buffer`.
    fn encode_record(record: &P::Record, buffer: &mut BytesMut);
    /// Reads a record.
    fn decode_record(bytes: Bytes) -> Result<P::Record, Undecodable>;
    /// Adds a record to `buffer` without its [blobs](quorate_storage::Log::append_with_blobs). Returns each of those with its
    /// position in the added bytes.
    fn encode_around_blobs(record: &P::Record, buffer: &mut BytesMut) -> Vec<(usize, Bytes)> {
        Self::encode_record(record, buffer);
        Vec::new()
    }
    /// Visits the messages of peers that a request carries from another event loop. It is asked for each request.
    fn visit_carried(_request: &P::Request, _visit: &mut dyn FnMut(NodeId, &P::Message)) {}
    /// Whether a message may take long on its way, or must arrive behind those that do. These have a connection of their own,
    /// which keeps their order, and the others never wait for them.
    fn is_bulk(_message: &P::Message) -> bool {
        false
    }
    /// Given for a short message that only forwards requests. Such messages may be held briefly, and leave as one.
    fn merge_of_forward(_message: &P::Message) -> Option<Merge<P::Message>> {
        None
    }
    /// Whether a message has the context of a trace, for an [`Observer`](crate::trace::Observer).
    fn is_traced(_message: &P::Message) -> bool {
        false
    }
}

/// What its protocol's state tells of a node: whom it talks to, how busy it is, and whether it can go on.
pub trait Roster<P: Protocol> {
    /// The [level](Roster::level) from which on the node takes [calls](crate::Routes::call) on its peers' connections.
    const CALLS_LEVEL: u32 = u32::MAX;

    /// Counts up whenever what [`Roster::peers`] says changes; 0 for as long as the protocol knows of no peers. It is asked
    /// after every turn, and so must be cheap.
    fn version(state: &P) -> u64;
    /// The nodes, and where each listens for peers, as `host:port`, the likeliest first. Whether this node is among them
    /// doesn't matter.
    fn peers(state: &P) -> SortedMap<NodeId, Vec<String>>;
    /// The feature level that the cluster has come to: peers that know less are not talked to. It is asked every turn, and so
    /// must be cheap.
    fn level(_state: &P) -> u32 {
        0
    }
    /// Whether the log may have [blobs](Codec::encode_around_blobs), which earlier versions cannot read. It is asked every turn.
    fn allows_blobs(_state: &P) -> bool {
        false
    }
    /// How many event loops the node has, once that is decided. The first loop is asked every turn until then.
    fn loops(_state: &P) -> Option<u32> {
        None
    }
    /// Whether this is the one timer for the end of a batch that may fire late, so that the batch is larger.
    fn is_paced(_timer: &P::Timer) -> bool {
        false
    }
    /// Marks the one timer that is set again whenever it fires, and must not drift. It fires up to this much early, if
    /// it was late before.
    fn catch_up(_timer: &P::Timer) -> Option<Duration> {
        None
    }
    /// Whether this timer sends heartbeats. It may fire a little early, to fall on a [beat](crate::beat).
    fn is_heartbeat(_timer: &P::Timer) -> bool {
        false
    }
    /// Whether a request overtakes the others in an overloaded loop.
    fn is_urgent(_request: &P::Request) -> bool {
        false
    }
    /// Whether this timer concludes that a peer is gone. It stands still during a long turn, in which the loop hears no peer.
    /// Safety must not depend on it.
    fn judges_silence(_timer: &P::Timer) -> bool {
        false
    }
    /// The node's load while its records are durable up to `durable`. It is asked every turn, and so must be cheap.
    fn load(_state: &P, _durable: u64) -> Load {
        Load::default()
    }
    /// Adds the writers of the records after `durable`, so that they may share a sync. It adds none if a record must not wait.
    fn writers(_state: &P, _durable: u64, _writers: &mut Vec<Writer>) {}
    /// Whether this timer limits the wait for a peer's sync. It fires later by the time for which a peer may put that sync off.
    fn awaits_sync_of_peer(_timer: &P::Timer) -> bool {
        false
    }
    /// Why the node must not go on, if so: the process ends. It is asked every turn, and so must be cheap.
    fn why_halted(_state: &P) -> Option<String> {
        None
    }
}
