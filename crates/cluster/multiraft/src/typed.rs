//! Gives a data model its own types back. All downcasts of this crate are in this module, and no decision is.
//!
//! A downcast cannot fail. A [`Shards`](crate::Shards) is made only by a [`TypedShards`], for one model, and values enter it only
//! through that model's typed methods. It hands them to no other model. Models share volumes only through a [`Volumes`] of one
//! type.
//!
//! A `Replica<S>` has its state in its last field. So the compiler turns a reference to it into a reference to the one
//! `Replica<dyn AnyState>`, which has all the code, while the model reads `replica.state` as a plain field.
//!
//! This code is compiled once for each model. Keep each function to a conversion and a call.

mod shards;
mod volumes;

use std::any::Any;
use std::ops::{Deref, DerefMut};

use bytes::Bytes;
use quorate_core::RequestId;
use quorate_engine::EngineError;
use quorate_raft::Raft;

use crate::backup::{CHUNK_BYTES, Exported};
use crate::directory::{Kind, ShardEntry};
use crate::erased::{AnyAnswer, AnyAnswers, AnyExport, AnyPosition, AnyReplica, AnyState, Opaque};
use crate::model::{Committed, Export, Import, StateMachine, Stop};
use crate::replay::{ApplyEntry, CollectGarbage, GroupHistory};
use crate::{Context, Failure, Replica};
pub use shards::{Event, TypedShards};
pub use volumes::Volumes;

/// The results of a replica's proposals and queries.
pub type Answers<R> = Vec<(RequestId, Result<R, Failure>)>;

impl Opaque {
    fn new(value: impl Any) -> Self {
        Opaque(Box::new(value))
    }

    fn take<T: Any>(self) -> T {
        unbox(self.0)
    }
}

impl<S: StateMachine> Replica<S> {
    /// The results of proposals and queries, for the owner to take.
    pub fn answers(&mut self) -> &mut Answers<S::Reply> {
        self.parts().2
    }

    /// Whether there are such results.
    pub fn has_answers(&self) -> bool {
        !cast::<Answers<S::Reply>>(&*self.answers).is_empty()
    }

    /// The Raft member, the state and the [answers](Replica::answers), to be used together.
    pub fn parts(&mut self) -> (&Raft, &mut S, &mut Answers<S::Reply>) {
        (&self.raft, &mut self.state, cast_mut(&mut *self.answers))
    }

    /// Begins a linearizable read.
    pub fn read(&mut self, id: RequestId, query: S::Query, cx: &mut Context<'_>) {
        self.read_any(id, Opaque::new(query), cx);
    }

    /// A view of the state for the archive, unless the state is unusable. `export` is given the size of a chunk.
    pub fn base_view(
        &mut self,
        kind: Kind,
        export: impl FnOnce(&mut S, usize) -> Result<S::Export, EngineError>,
    ) -> Option<Exported> {
        let export = self.has_base().then(|| export(&mut self.state, CHUNK_BYTES))?.ok()?;
        Some(self.base_of(kind, Box::new(export)))
    }
}

impl<S: StateMachine> Deref for Replica<S> {
    type Target = Replica;

    fn deref(&self) -> &Replica {
        self
    }
}

impl<S: StateMachine> DerefMut for Replica<S> {
    fn deref_mut(&mut self) -> &mut Replica {
        self
    }
}

impl<S: StateMachine> AnyReplica for Replica<S> {
    fn into_state(self: Box<Self>) -> Box<dyn AnyState> {
        Box::new(self.state)
    }
}

impl<R: Any> AnyAnswers for Answers<R> {
    fn push(&mut self, (id, result): AnyAnswer) {
        self.push((id, result.map(Opaque::take)));
    }
}

impl<S: StateMachine> AnyState for S {
    fn apply_any(&mut self, entry: Committed<'_>, wants_reply: bool) -> Result<Opaque, Stop> {
        self.apply(entry)
            .map(|reply| if wants_reply { Opaque::new(reply) } else { Opaque::new(()) })
    }

    fn query_any(&mut self, query: &Opaque, raft: &Raft) -> Result<Opaque, EngineError> {
        self.query(cast(&*query.0), raft).map(Opaque::new)
    }

    fn export_any(
        &mut self,
        held: Option<Bytes>,
        chunk_bytes: usize,
    ) -> Result<Box<dyn AnyExport>, EngineError> {
        Ok(Box::new(match held {
            Some(held) => self.export_beyond(held, chunk_bytes)?,
            None => self.export(chunk_bytes)?,
        }))
    }

    fn import_any(&mut self) -> Option<Box<dyn Import>> {
        Some(Box::new(self.import()?))
    }

    fn import_any_beyond(&mut self) -> Option<Box<dyn Import>> {
        Some(Box::new(self.import_beyond()?))
    }

    fn install_any(&mut self, import: Box<dyn Import>) -> Result<bool, EngineError> {
        self.install(unbox(import))
    }
}

impl<X: Export> AnyExport for X {
    fn position_any(&self) -> AnyPosition {
        Box::new(self.position())
    }

    fn rewind_any(&mut self, position: &AnyPosition) {
        self.rewind(cast::<X::Position>(&**position).clone());
    }
}

impl GroupHistory<'_> {
    /// Fills an empty state, or goes on with one that an earlier replay of the same log has left. Its marker then names the old
    /// group's members, so the caller must set another before a replica uses the state.
    ///
    /// # Errors
    /// If the history cannot be read, is not of this data model, or cannot be written.
    pub fn replay<S: StateMachine>(
        self,
        state: &mut S,
        apply: ApplyEntry<'_, S>,
        collect: CollectGarbage<S>,
    ) -> Result<(), EngineError> {
        self.replay_any(
            state,
            &|state, raft, index, entry| apply(cast_mut(state), raft, index, entry),
            &|state| collect(cast_mut(state)),
        )
    }

    /// As [`GroupHistory::replay`], for a shard that has the slots of `shard` in the end.
    ///
    /// # Errors
    /// As there.
    pub fn replay_shard<S: StateMachine>(
        self,
        mut state: S,
        shard: &ShardEntry,
        collect: CollectGarbage<S>,
    ) -> Result<S, EngineError> {
        self.replay_any_shard(&mut state, shard, &|state| collect(cast_mut(state)))?;
        Ok(state)
    }
}

fn cast<T: Any>(value: &dyn Any) -> &T {
    value.downcast_ref().unwrap_or_else(|| wrong_type())
}

fn cast_mut<T: Any>(value: &mut dyn Any) -> &mut T {
    value.downcast_mut().unwrap_or_else(|| wrong_type())
}

fn unbox<T: Any>(value: Box<dyn Any>) -> T {
    *value.downcast().unwrap_or_else(|_| wrong_type())
}

#[cold]
fn wrong_type() -> ! {
    unreachable!("a value returns only to the data model that has made it")
}
