//! What a replica needs of the state that its committed entries make, whatever its data model is.

use bytes::Bytes;
use quorate_core::{Out, RequestId};
use quorate_engine::{BatchNumber, Engine, EngineError, Size};
use quorate_kv::request::Level;
use quorate_kv::wire::WireError;
use quorate_raft::{self as raft, Index, Raft};

use super::Replica;
use crate::effects::EffectAdapter;
use crate::node::{Config, Node};
use crate::service::NodeResponse;

/// Why an entry could not be applied. Nothing behind it is applied either.
pub enum Stop {
    /// The engine could not be read.
    Engine(EngineError),
    /// The entry is of a version that this one does not know.
    Unknown(WireError),
}

/// A store in an engine. Each batch that it writes holds with its changes how far the log was applied.
pub trait StateMachine: Sized {
    /// Where it keeps its data.
    type Engine: Engine;
    /// What a replica has beside the state for this data model alone: requests that wait, counters.
    type Own;
    /// A read that waits until the state is new enough.
    type Query;
    /// A view of the state, cut into chunks for another replica.
    type Outgoing: Outgoing;
    /// Another replica's state, while it is taken in.
    type Incoming: Incoming;

    /// The state in an engine. If it could not be read, says why; then the state must not be used until another's was adopted.
    fn open(engine: Self::Engine, config: &Config) -> (Self, Option<EngineError>);
    /// What belongs to a replica that starts.
    fn own(raft: &Raft) -> Self::Own;
    /// The engine.
    fn into_engine(self) -> Self::Engine;
    /// The marker that was kept with the last batch; empty if there is no state yet.
    fn applied(&self) -> &[u8];
    /// The feature level that the state names.
    fn level(&self) -> Level {
        Level(0)
    }
    /// Writes what was applied as one batch, with the marker.
    fn commit_with(&mut self, applied: &[u8]);
    /// As above; the marker stays. Returns the last batch.
    fn commit(&mut self) -> BatchNumber;
    /// See [`Engine::flush`].
    fn flush(&mut self);
    /// See [`Engine::poll`].
    ///
    /// # Errors
    /// As there.
    fn poll(&mut self) -> Result<BatchNumber, EngineError>;
    /// See [`Engine::size`].
    fn size(&self) -> Size;
    /// How large it may be.
    fn quota_bytes(_config: &Config) -> Option<u64> {
        None
    }
    /// Whether all of the state is in a form that every version can read.
    fn is_plain(&self) -> bool {
        true
    }

    /// A view of the state for another replica.
    ///
    /// # Errors
    /// If the engine could not be read.
    fn outgoing(&mut self, chunk_bytes: usize) -> Result<Self::Outgoing, EngineError>;
    /// Begins to take another replica's state in. None if that is not possible now.
    fn incoming(&mut self) -> Option<Self::Incoming>;
    /// Becomes the state that was taken in, durably. Returns whether it did; if not, the state is as it was.
    ///
    /// # Errors
    /// If the old state is gone, and the new one could not be read.
    fn adopt(&mut self, incoming: Self::Incoming) -> Result<bool, EngineError>;

    /// Applies a committed entry, and answers the request `id` that it was proposed for, if that is to be answered here.
    ///
    /// # Errors
    /// As [`Stop`] says; then nothing has changed.
    fn apply(
        replica: &mut Replica<Self>,
        config: &Config,
        index: Index,
        id: Option<RequestId>,
        out: &mut Out<'_, Node<Self::Engine>>,
    ) -> Result<(), Stop>;
    /// Whether further entries must wait for a later step or tick, to bound the memory and the time of this one.
    fn is_saturated(&self) -> bool {
        false
    }

    /// A later index for which a read must wait, although the state has come to the one that Raft has named. At most once.
    fn postpone(_replica: &Replica<Self>, _query: &mut Self::Query) -> Option<Index> {
        None
    }
    /// Answers a read from the state as it is.
    fn answer(replica: &mut Replica<Self>, query: &Self::Query) -> NodeResponse;
    /// Passes an answer on to where the request came from.
    fn reply(
        own: &mut Self::Own,
        id: RequestId,
        response: NodeResponse,
        out: &mut Out<'_, Node<Self::Engine>>,
    );

    /// Takes an answer of Raft that only this data model has asked for; gives back any other.
    fn take_answer(
        _own: &mut Self::Own,
        id: RequestId,
        response: raft::Response,
    ) -> Option<(RequestId, raft::Response)> {
        Some((id, response))
    }
    /// A number of entries was applied, and the batch with them written.
    fn after_applying(
        _replica: &mut Replica<Self>,
        _config: &Config,
        _effects: &mut EffectAdapter<'_>,
        _out: &mut Out<'_, Node<Self::Engine>>,
    ) {
    }
    /// The end of a step.
    fn after_step(
        _replica: &mut Replica<Self>,
        _config: &Config,
        _out: &mut Out<'_, Node<Self::Engine>>,
    ) {
    }
    /// The beginning of regular work.
    fn at_upkeep(_replica: &mut Replica<Self>, _config: &Config) {}
    /// The state has become another replica's.
    fn after_adoption(_replica: &mut Replica<Self>, _out: &mut Out<'_, Node<Self::Engine>>) {}
    /// Whether a request of this data model waits for the state to catch up.
    fn has_waiting(_own: &Self::Own) -> bool {
        false
    }
    /// Gives up the requests that wait since the call before this one.
    fn give_up_overdue(_own: &mut Self::Own, _out: &mut Out<'_, Node<Self::Engine>>) {}
}

/// A view of a state as a stream of chunks.
pub trait Outgoing {
    /// A place between two chunks.
    type Mark: Clone;
    /// The place before the next chunk.
    fn mark(&self) -> Self::Mark;
    /// The number of chunks before a place.
    fn chunk_at(mark: &Self::Mark) -> u64;
    /// Goes back to a place that it was at.
    fn rewind(&mut self, mark: Self::Mark);
    /// The next chunk; none after the last.
    ///
    /// # Errors
    /// If the engine could not be read. Then it is where it was.
    fn read(&mut self) -> Result<Option<Bytes>, EngineError>;
    /// Whether the last chunk was read.
    fn is_over(&self) -> bool;
}

/// Takes the chunks of a state.
pub trait Incoming {
    /// Takes the next chunk. Returns whether it was any good.
    fn add(&mut self, chunk: &[u8]) -> bool;
    /// The feature level of the state, once the first chunk was taken.
    fn level(&self) -> Option<Level>;
    /// The marker that the state was written with, once the first chunk was taken.
    fn applied(&self) -> Option<Bytes>;
}
