//! The data model of a shard of etcd's keyspace: a store that stages writes, and applies them as root has committed them.

use bytes::Bytes;
use prost::{Message, Oneof};
use quorate_core::{Out, RequestId};
use quorate_engine::{BatchNumber, Engine, EngineError, MemoryEngine, Size};
use quorate_kv::ledger::{Advance, Stage};
use quorate_kv::request::{Response, Revision};
use quorate_kv::store::Store;
use quorate_kv::store::snapshot::{SnapshotReader, SnapshotWriter};
use quorate_kv::wire::WireError;
use quorate_raft::{self as raft, Index, Raft, Term};

use crate::node::{Config, Node};
use crate::replica::Replica;
use crate::replica::state_machine::{StateMachine, Stop};
use crate::service::NodeResponse;

/// One replica of a shard of etcd's keyspace.
pub type RangeShard<E = MemoryEngine> = Replica<RangeStore<E>>;

/// The store of such a replica.
pub struct RangeStore<E: Engine>(pub Store<E>);

/// What such a replica has beside its store.
#[derive(Default)]
pub struct Own {
    /// Answers that the node has yet to take.
    pub(super) answered: Vec<(RequestId, NodeResponse)>,
    /// The change of members that is proposed.
    pub(super) change: Option<RequestId>,
    /// Whether it has proposed to advance, and has no answer.
    pub(super) is_advancing: bool,
    /// The shard's last commit in the ledger, at the last look and at the one before.
    pub(super) last_commits: [Revision; 2],
    /// The term in which it has tried to hand over because it is leaving the shard.
    pub(super) left_in: Term,
    /// How often it has become another replica's state.
    pub(super) adoptions: u64,
    /// How often it was looked after.
    pub(super) looks: u32,
}

#[derive(Clone, PartialEq, Message)]
struct Payload {
    #[prost(oneof = "Entry", tags = "1, 2")]
    entry: Option<Entry>,
}

/// What an entry of a shard's log holds.
#[derive(Clone, PartialEq, Oneof)]
pub(super) enum Entry {
    #[prost(message, tag = "1")]
    Stage(Stage),
    #[prost(message, tag = "2")]
    Advance(Advance),
}

impl Entry {
    /// What to ask of Raft for it.
    pub(super) fn proposal(self) -> raft::Request {
        raft::Request::Propose(Payload { entry: Some(self) }.encode_to_vec().into())
    }

    fn read(bytes: Bytes) -> Result<Self, WireError> {
        let length = bytes.len();
        let payload = Payload::decode(bytes)?;
        match length.saturating_sub(payload.encoded_len()) {
            0 => payload.entry.ok_or(WireError::Missing("kind of command")),
            unknown => Err(WireError::UnknownFields(unknown)),
        }
    }
}

/// The answer that says no more than that a request was carried out.
fn done() -> NodeResponse {
    NodeResponse::Done { term: 0, outcome: Ok(Response::Ticked) }
}

impl<E: Engine> StateMachine for RangeStore<E> {
    type Engine = E;
    type Own = Own;
    /// Raft is asked for a read only to find out that the leader still leads.
    type Query = ();
    type Outgoing = SnapshotReader<E::View>;
    type Incoming = SnapshotWriter<E>;

    fn open(engine: E, config: &Config) -> (Self, Option<EngineError>) {
        let (store, failed) = <Store<E> as StateMachine>::open(engine, config);
        (RangeStore(store), failed)
    }

    fn own(_: &Raft) -> Own {
        Own::default()
    }

    fn into_engine(self) -> E {
        self.0.into_engine()
    }

    fn applied(&self) -> &[u8] {
        self.0.applied()
    }

    fn commit_with(&mut self, applied: &[u8]) {
        self.0.commit_with(applied);
    }

    fn commit(&mut self) -> BatchNumber {
        self.0.commit()
    }

    fn flush(&mut self) {
        self.0.flush();
    }

    fn poll(&mut self) -> Result<BatchNumber, EngineError> {
        self.0.poll()
    }

    fn size(&self) -> Size {
        self.0.size()
    }

    fn outgoing(&mut self, chunk_bytes: usize) -> Result<Self::Outgoing, EngineError> {
        self.0.outgoing(chunk_bytes)
    }

    fn incoming(&mut self) -> Option<Self::Incoming> {
        self.0.incoming()
    }

    fn adopt(&mut self, incoming: Self::Incoming) -> Result<bool, EngineError> {
        Ok(self.0.adopt(incoming).is_ok())
    }

    fn apply(
        shard: &mut RangeShard<E>,
        _: &Config,
        index: Index,
        id: Option<RequestId>,
        _: &mut Out<'_, Node<E>>,
    ) -> Result<(), Stop> {
        let payload = match shard.raft.log().get(index) {
            Some(entry) if entry.origin.is_some() => entry.payload.clone(),
            // It opens a term, or changes the members.
            Some(_) => return Ok(()),
            None => unreachable!("an entry was compacted before it was applied"),
        };
        let applied = match Entry::read(payload).map_err(Stop::Unknown)? {
            Entry::Stage(stage) => shard.store.0.stage(&stage),
            Entry::Advance(advance) => shard.store.0.advance(&advance),
        };
        applied.map_err(Stop::Engine)?;
        shard.own.answered.extend(id.map(|id| (id, done())));
        Ok(())
    }

    fn answer(_: &mut RangeShard<E>, (): &()) -> NodeResponse {
        done()
    }

    fn take_answer(
        own: &mut Own,
        id: RequestId,
        response: raft::Response,
    ) -> Option<(RequestId, raft::Response)> {
        if own.change.take_if(|change| *change == id).is_none() {
            return Some((id, response));
        }
        // What came of it shows in the membership. If nothing did, it is proposed again.
        own.answered.push((id, done()));
        None
    }

    fn reply(own: &mut Own, id: RequestId, response: NodeResponse, _: &mut Out<'_, Node<E>>) {
        own.answered.push((id, response));
    }

    fn after_adoption(shard: &mut RangeShard<E>, _: &mut Out<'_, Node<E>>) {
        shard.own.adoptions += 1;
    }
}
