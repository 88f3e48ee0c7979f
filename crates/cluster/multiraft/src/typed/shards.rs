//! [`Shards`] with the types of their model.

use std::any::Any;
use std::marker::PhantomData;
use std::ops::{Deref, DerefMut};
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{GroupId, NodeId, RequestId};
use quorate_engine::EngineError;
use quorate_raft::{self as raft, Membership};

use super::volumes::erase_fill;
use super::{Volumes, cast, cast_mut, unbox, wrong_type};
use crate::directory::Directory;
use crate::erased::{AnyCommand, AnyEvent, AnyModel, AnyReplica, AnyState, EncodeReply, Opaque};
use crate::model::StateMachine;
use crate::router::{Access, Origin, Replies};
use crate::{Config, Context, Failure, Fill, Host, Model, Opened, Replica, Shards, first_marker};

type Answer<M> = Result<<M as StateMachine>::Reply, Failure>;
type Bootstrap<V> = fn(V, &[u8]) -> Result<V, EngineError>;

/// Something that a model must handle.
pub enum Event<M: Model> {
    /// The directory wants a replica here. The event is repeated at each tick until [`TypedShards::create`] has succeeded.
    Wanted {
        /// The shard.
        group: GroupId,
        /// Given if the replica is to begin with the shard's first state. Otherwise it begins empty, and gets a snapshot.
        initial_members: Option<Arc<Membership>>,
    },
    /// A usable replica here is to execute a command: [`TypedShards::accept`] it, or [`TypedShards::answer`] it.
    Request {
        /// The shard.
        group: GroupId,
        /// Who waits for the reply.
        origin: Origin<M::Purpose>,
        /// The command.
        command: M::Command,
    },
    /// A replica has started or taken a step. Its [answers](Replica::answers) go to [`TypedShards::finish`].
    Stepped(GroupId),
    /// A request of [`TypedShards::send`] has ended.
    Finished(M::Caller, Answer<M>),
    /// A busy replica was ticked.
    Tick(GroupId),
    /// Another node should lead a shard: call [`Replica::transfer_leadership`], now or when the model is ready.
    Transfer(GroupId, NodeId),
}

/// The [`Shards`] of one model, as that model uses them. The methods that need none of its types are reached by `Deref`.
pub struct TypedShards<M>(Shards, PhantomData<M>);

impl<M: Model> TypedShards<M> {
    /// Begins without replicas. They start when the host first [follows](Context::follow) root.
    pub fn new(config: Config, options: M::Options, volumes: Volumes<M::Volume>) -> Self {
        let model = Box::new(WithOptions::<M>(options));
        TypedShards(Shards::new(config, M::KIND, model, volumes.0), PhantomData)
    }

    /// The replica of a shard.
    pub fn get(&self, group: GroupId) -> Option<&Replica<M>> {
        self.0.get_as(group)
    }

    /// The replica of a shard, for changes of its state. Its methods that take a [`Context`] go through [`TypedShards::with`].
    pub fn get_mut(&mut self, group: GroupId) -> Option<&mut Replica<M>> {
        Some(cast_mut(self.0.find_mut(group)?))
    }

    /// All replicas.
    pub fn iter(&self) -> impl Iterator<Item = (GroupId, &Replica<M>)> {
        self.0.replicas.iter().map(|(group, replica)| (*group, cast(&**replica)))
    }

    /// The replicas that the next tick will visit.
    pub fn busy(&self) -> impl Iterator<Item = (GroupId, &Replica<M>)> {
        self.0.busy.iter().filter_map(|group| Some((*group, self.get(*group)?)))
    }

    /// Lets a replica act, if it is here. An [`Event::Stepped`] follows.
    pub fn with<T>(
        &mut self,
        group: GroupId,
        cx: &mut Context<'_>,
        act: impl FnOnce(&mut Replica<M>, &mut Context<'_>) -> T,
    ) -> Option<T> {
        self.0.with_any(group, cx, |replica, cx| act(cast_mut(replica), cx))
    }

    /// The volumes of a node that has stopped, to be flushed. Those that are retained are left out.
    pub fn into_volumes(self) -> impl Iterator<Item = (GroupId, M::Volume)> {
        self.0.close().into_iter().map(|(group, volume)| (group, volume.take()))
    }

    /// The next thing for the model to handle.
    pub fn next_event(&mut self, cx: &mut Context<'_>) -> Option<Event<M>> {
        Some(match self.0.next_event(cx)? {
            AnyEvent::Wanted { group, initial_members } => Event::Wanted { group, initial_members },
            AnyEvent::Request { group, sender, command } => {
                let command = command.downcast().unwrap_or_else(|_| wrong_type());
                let (origin, command) = (Origin::Router(sender), Rc::unwrap_or_clone(command));
                Event::Request { group, origin, command }
            }
            AnyEvent::Stepped(group) => Event::Stepped(group),
            AnyEvent::Finished(caller, result) => {
                Event::Finished(caller.take(), result.map(Opaque::take))
            }
            AnyEvent::Tick(group) => Event::Tick(group),
            AnyEvent::Transfer(group, to) => Event::Transfer(group, to),
        })
    }

    /// Handles all events for a model that only applies and queries, until a request of [`TypedShards::send`] has ended.
    ///
    /// `bootstrap` writes the marker of a new shard to its volume. A write becomes an entry as it is. Any other command becomes
    /// a linearizable read, whose query `to_query` makes.
    pub fn run(
        &mut self,
        bootstrap: Bootstrap<M::Volume>,
        to_query: fn(M::Command) -> M::Query,
        cx: &mut Context<'_>,
    ) -> Option<(M::Caller, Answer<M>)> {
        loop {
            match self.next_event(cx)? {
                Event::Wanted { group, initial_members } => {
                    let fill = initial_members.map(|members| -> Fill<M::Volume> {
                        Box::new(move |volume| bootstrap(volume, &first_marker(members)))
                    });
                    // After an error the event comes again.
                    self.create(group, fill, cx).ok();
                }
                Event::Request { group, origin, command } => {
                    let id = self.accept(group, origin);
                    if matches!(M::access(&command), Access::Write) {
                        let payload = (M::COMMAND.encode)(&command);
                        self.propose(group, id, payload, Replies::Applied, cx);
                    } else {
                        self.read(group, id, to_query(command), cx);
                    }
                }
                Event::Stepped(group) => {
                    let answers = self.get_mut(group).map(|it| std::mem::take(it.answers()));
                    for (id, result) in answers.into_iter().flatten() {
                        self.finish(id, result, cx);
                    }
                }
                Event::Finished(caller, result) => return Some((caller, result)),
                Event::Transfer(group, to) => {
                    self.with(group, cx, |replica, cx| replica.transfer_leadership(to, cx));
                }
                Event::Tick(_) => {}
            }
        }
    }

    /// Sends a command to its shard. Exactly one [`Event::Finished`] follows.
    pub fn send(
        &mut self,
        caller: M::Caller,
        command: M::Command,
        timeout: Duration,
        cx: &mut Context<'_>,
    ) {
        self.0.send(Opaque::new(caller), Rc::new(command), timeout, cx);
    }

    /// Gives a request an id, to be answered with [`TypedShards::finish`]. Requests must be proposed in the order of their ids.
    pub fn accept(&mut self, group: GroupId, origin: Origin<M::Purpose>) -> RequestId {
        self.0.accept(group, origin.map(Opaque::new))
    }

    /// Undoes [`TypedShards::accept`]. The request must be accepted again, or [answered](TypedShards::answer).
    pub fn reopen(&mut self, id: RequestId) -> Option<Origin<M::Purpose>> {
        Some(self.0.reopen(id)?.map(Opaque::take))
    }

    /// For whom an accepted request is; none once it is finished.
    pub fn origin(&self, id: RequestId) -> Option<Origin<M::Purpose>> {
        Some(self.0.origin(id)?.map(|purpose| *cast(&*purpose.0)))
    }

    /// The purposes of the model's own requests that are accepted and not finished.
    pub fn own_purposes(&self) -> impl Iterator<Item = M::Purpose> {
        self.0.own_purposes().map(|purpose| *cast(&*purpose.0))
    }

    /// Proposes an entry for an accepted request.
    pub fn propose(
        &mut self,
        group: GroupId,
        id: RequestId,
        payload: Bytes,
        replies: Replies<'_, M::Reply>,
        cx: &mut Context<'_>,
    ) {
        let evaluated: Vec<(RequestId, &dyn Any)>;
        let replies = match replies {
            Replies::Applied => Replies::Applied,
            Replies::LeaderOnly => Replies::LeaderOnly,
            Replies::Evaluated(index, replies) => {
                evaluated = replies.iter().map(|(id, reply)| (*id, reply as &dyn Any)).collect();
                Replies::Evaluated(index, &evaluated)
            }
        };
        self.0.propose(group, id, payload, replies, cx);
    }

    /// Begins a linearizable read for an accepted request.
    pub fn read(&mut self, group: GroupId, id: RequestId, query: M::Query, cx: &mut Context<'_>) {
        self.0.read(group, id, Opaque::new(query), cx);
    }

    /// Answers an accepted request. The result of one of the model's own is given back.
    pub fn finish(
        &mut self,
        id: RequestId,
        result: Answer<M>,
        cx: &mut Context<'_>,
    ) -> Option<(M::Purpose, Answer<M>)> {
        match self.0.take_accepted(id)? {
            (_, Origin::Own(purpose)) => Some((purpose.take(), result)),
            (group, Origin::Router(sender)) => {
                self.answer(group, Origin::Router(sender), result, cx);
                None
            }
        }
    }

    /// Answers a request that was not accepted.
    pub fn answer(
        &mut self,
        group: GroupId,
        origin: Origin<M::Purpose>,
        result: Answer<M>,
        cx: &mut Context<'_>,
    ) {
        if let Origin::Router(sender) = origin {
            self.0.answer(group, sender, result.map(Opaque::new), cx);
        }
    }

    /// Takes a step towards a new replica: with the first state that `fill` writes, or empty. It is there once
    /// [`TypedShards::get`] finds it.
    ///
    /// # Errors
    /// If the volume could not be created, filled or read. The call can be repeated.
    pub fn create(
        &mut self,
        group: GroupId,
        fill: Option<Fill<M::Volume>>,
        cx: &mut Context<'_>,
    ) -> Result<(), EngineError> {
        self.0.create(group, fill.map(erase_fill), cx)
    }

    /// Takes a step towards the volume of a shard that is planned, as [`crate::VolumeFactory::create`] does.
    /// It stays pending if the node may have had a replica of that shard.
    pub fn create_volume(
        &mut self,
        group: GroupId,
        fill: Fill<M::Volume>,
        host: &Host,
    ) -> Poll<Result<M::Volume, EngineError>> {
        self.0.create_volume(group, erase_fill(fill), host).map_ok(Opaque::take)
    }

    /// Removes such a volume, whose replica will not be here.
    pub fn remove_volume(&mut self, group: GroupId, volume: M::Volume) {
        self.0.remove_volume(group, Opaque::new(volume));
    }

    /// Starts a wanted replica from such a volume, which has its first state durably.
    ///
    /// # Errors
    /// As [`TypedShards::create`].
    pub fn create_from(
        &mut self,
        group: GroupId,
        volume: M::Volume,
        cx: &mut Context<'_>,
    ) -> Result<(), EngineError> {
        self.0.start_new(group, Opaque::new(volume), true, cx)
    }

    /// Calls `step` with each state that has all that its survivor had, until it returns that the state is complete. After an
    /// error the copy begins again. Only a model that [commits in root](Model::COMMITS_IN_ROOT) has such states.
    pub fn catch_up_rebuilds(
        &mut self,
        mut step: impl FnMut(GroupId, &mut M) -> Result<bool, EngineError>,
    ) {
        self.0.catch_up_rebuilds(&mut |group, state| step(group, cast_mut(state)));
    }
}

impl<M> Deref for TypedShards<M> {
    type Target = Shards;

    fn deref(&self) -> &Shards {
        &self.0
    }
}

impl<M> DerefMut for TypedShards<M> {
    fn deref_mut(&mut self) -> &mut Shards {
        &mut self.0
    }
}

impl Shards {
    /// The replica of a shard, if it is here and has a state of this type.
    pub fn get_as<S: StateMachine>(&self, group: GroupId) -> Option<&Replica<S>> {
        (self.find(group)? as &dyn Any).downcast_ref()
    }
}

struct WithOptions<M: Model>(M::Options);

impl<M: Model> AnyModel for WithOptions<M> {
    fn binds_to_term(&self) -> bool {
        M::BINDS_TO_TERM
    }

    fn commits_in_root(&self) -> bool {
        M::COMMITS_IN_ROOT
    }

    fn shares_space_of_root(&self) -> bool {
        M::SHARES_SPACE_OF_ROOT
    }

    fn prepares_volumes(&self) -> bool {
        M::PREPARES_VOLUMES
    }

    fn open(&self, volume: Opaque) -> Opened<Box<dyn AnyState>> {
        let Opened { state, stop } = M::open(volume.take(), &self.0);
        Opened { state: Box::new(state), stop }
    }

    fn close(&self, state: Box<dyn AnyState>) -> Opaque {
        Opaque::new(unbox::<M>(state).close())
    }

    fn recover(
        &self,
        group: GroupId,
        config: Arc<Config>,
        durable: raft::Durable,
        Opened { state, stop }: Opened<Box<dyn AnyState>>,
        cx: &mut Context<'_>,
    ) -> Box<dyn AnyReplica> {
        let opened = Opened { state: unbox::<M>(state), stop };
        Box::new(Replica::recover(group, config, durable, opened, Some(self.reply_encoder()), cx))
    }

    fn access(&self, command: &AnyCommand) -> Access {
        M::access(cast(&**command))
    }

    fn held_for(&self, command: &AnyCommand) -> Duration {
        M::held_for(cast(&**command))
    }

    fn may_be_slow(&self, command: &AnyCommand) -> bool {
        M::may_be_slow(cast(&**command))
    }

    fn locate(&self, caller: &Opaque, directory: &Directory, shards: &Shards) -> Option<GroupId> {
        M::locate(cast(&*caller.0), directory, shards)
    }

    fn take_back(&self, caller: &mut Opaque, command: &AnyCommand) {
        M::take_back(cast_mut(&mut *caller.0), cast(&**command));
    }

    fn is_redirect(&self, caller: &mut Opaque, reply: &Opaque) -> bool {
        M::is_redirect(cast_mut(&mut *caller.0), cast(&*reply.0))
    }

    fn encode_command(&self, command: &AnyCommand) -> Bytes {
        (M::COMMAND.encode)(cast(&**command))
    }

    fn decode_command(&self, bytes: Bytes) -> Option<AnyCommand> {
        Some(Rc::new((M::COMMAND.decode)(bytes)?))
    }

    fn reply_encoder(&self) -> EncodeReply {
        |reply| (M::REPLY.encode)(cast(reply))
    }

    fn decode_reply(&self, bytes: Bytes) -> Option<Opaque> {
        (M::REPLY.decode)(bytes).map(Opaque::new)
    }
}
