//! A data model without its types, as [`Replica`] and [`Shards`] see it. So their code is compiled once, in this crate.
//!
//! No model implements these traits: `typed.rs` does that for all of them. Commands, replies, callers and volumes cross them as
//! boxed values and not as bytes, so a request that stays on its node is never encoded.

use std::any::Any;
use std::ops::DerefMut;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{GroupId, NodeId, RequestId};
use quorate_engine::EngineError;
use quorate_raft::{self as raft, Membership, Raft};

use crate::directory::Directory;
use crate::model::{Committed, Export, Import, StateMachine, Stop};
use crate::router::{Access, Sender};
use crate::{Config, Context, Failure, Opened, Replica, Shards};

/// A query, a reply, a caller, a purpose or a volume of some model. Only the typed layer looks inside.
pub struct Opaque(pub(crate) Box<dyn Any>);

/// A command of some model. The router keeps it for further attempts, while a replica here executes it.
pub(crate) type AnyCommand = Rc<dyn Any>;

/// A [position](Export::position) of some export.
pub(crate) type AnyPosition = Box<dyn Any + Send>;

/// Encodes a reply of some model.
pub(crate) type EncodeReply = fn(&dyn Any) -> Bytes;

/// The result of a proposal or a query.
pub(crate) type AnyAnswer = (RequestId, Result<Opaque, Failure>);

/// Any [`StateMachine`]. Each method stands for the one whose name lacks `_any`.
pub trait AnyState: StateMachine {
    /// See [`StateMachine::apply`]. A reply that is not wanted becomes `()`, which needs no allocation.
    fn apply_any(&mut self, entry: Committed<'_>, wants_reply: bool) -> Result<Opaque, Stop>;

    /// See [`StateMachine::query`].
    fn query_any(&mut self, query: &Opaque, raft: &Raft) -> Result<Opaque, EngineError>;

    /// An export of the whole state, or of the part [beyond](crate::model::Storage::export_beyond) what a follower holds.
    fn export_any(
        &mut self,
        held: Option<Bytes>,
        chunk_bytes: usize,
    ) -> Result<Box<dyn AnyExport>, EngineError>;

    /// See [`Storage::import`](crate::model::Storage::import).
    fn import_any(&mut self) -> Option<Box<dyn Import>>;

    /// See [`Storage::import_beyond`](crate::model::Storage::import_beyond).
    fn import_any_beyond(&mut self) -> Option<Box<dyn Import>>;

    /// See [`Storage::install`](crate::model::Storage::install).
    fn install_any(&mut self, import: Box<dyn Import>) -> Result<bool, EngineError>;
}

/// Any [`Export`].
pub trait AnyExport: Export {
    /// See [`Export::position`].
    fn position_any(&self) -> AnyPosition;

    /// See [`Export::rewind`].
    fn rewind_any(&mut self, position: &AnyPosition);
}

/// The answers of one replica, in a list that has its model's type.
pub(crate) trait AnyAnswers: Any {
    fn push(&mut self, answer: AnyAnswer);
}

/// A replica that still knows the type of its state.
pub(crate) trait AnyReplica: Any + DerefMut<Target = Replica> {
    fn into_state(self: Box<Self>) -> Box<dyn AnyState>;
}

/// Any [`Model`](crate::Model), with its options. The methods are documented there.
pub(crate) trait AnyModel {
    fn binds_to_term(&self) -> bool;
    fn commits_in_root(&self) -> bool;
    fn shares_space_of_root(&self) -> bool;
    fn prepares_volumes(&self) -> bool;

    fn open(&self, volume: Opaque) -> Opened<Box<dyn AnyState>>;
    fn close(&self, state: Box<dyn AnyState>) -> Opaque;
    /// See [`Replica::recover`].
    fn recover(
        &self,
        group: GroupId,
        config: Arc<Config>,
        durable: raft::Durable,
        opened: Opened<Box<dyn AnyState>>,
        cx: &mut Context<'_>,
    ) -> Box<dyn AnyReplica>;

    fn access(&self, command: &AnyCommand) -> Access;
    fn held_for(&self, command: &AnyCommand) -> Duration;
    fn may_be_slow(&self, command: &AnyCommand) -> bool;
    fn locate(&self, caller: &Opaque, directory: &Directory, shards: &Shards) -> Option<GroupId>;
    fn take_back(&self, caller: &mut Opaque, command: &AnyCommand);
    fn is_redirect(&self, caller: &mut Opaque, reply: &Opaque) -> bool;

    fn encode_command(&self, command: &AnyCommand) -> Bytes;
    fn decode_command(&self, bytes: Bytes) -> Option<AnyCommand>;
    fn reply_encoder(&self) -> EncodeReply;
    fn decode_reply(&self, bytes: Bytes) -> Option<Opaque>;
}

/// An [`Event`](crate::Event) of some model.
pub(crate) enum AnyEvent {
    Wanted { group: GroupId, initial_members: Option<Arc<Membership>> },
    Request { group: GroupId, sender: Sender, command: AnyCommand },
    Stepped(GroupId),
    Finished(Opaque, Result<Opaque, Failure>),
    Tick(GroupId),
    Transfer(GroupId, NodeId),
}
