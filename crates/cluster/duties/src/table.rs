//! The table that gives each [call](crate::call) its one handler.
//!
//! A handler belongs to a *receiver*: a keyspace's part of an event loop, or the list of all those parts. It runs within one
//! [`Step`] of the loop. If it returns no reply, its receiver gives one in a later step.
//!
//! The handler of a [peer call](crate::peers) is asynchronous, and runs in the process. Each event loop has a table, and so has
//! the process. All of them are [checked](CallTable::check) at the start.

use std::any::{Any, TypeId};
use std::marker::PhantomData;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::FutureExt;
use prost::Message;
use quorate_core::{GroupId, RequestId, SortedMap, SortedSet};
use quorate_kv::auth::Principal;
use quorate_multiraft::{Context, ROOT};
use quorate_root::error::Error;
use quorate_root::{Admitted, Answer, Root, Roots};

use crate::call::CallPayload;
use crate::cluster_identity::KnownDisks;
use crate::marks::Mark;
use crate::peers::PeerCall;
use crate::root_calls::{Execute, GetHistory, GetMembers, StoreReply, Tick};
use crate::service::NodeResponse;
use crate::{BoxFuture, Call, LocalNode};

/// The refusal of a call to root, by an event loop that has no replica of it.
const NO_ROOT: Error = Error::Unsupported("this node has no replica of that shard");

/// The handlers of all calls.
#[derive(Default)]
pub struct CallTable {
    in_loop: SortedMap<TypeId, Handler>,
    /// By the number of the call.
    pub(crate) in_process: SortedMap<u32, ProcessHandler>,
    /// The name of each call, with its service.
    declared: Vec<(&'static str, &'static [&'static str])>,
    pub(crate) disks: Arc<KnownDisks>,
}

/// The entry of one peer call in a [`CallTable`].
pub(crate) struct ProcessHandler {
    mark: Mark,
    /// Returns none if the question is invalid.
    pub(crate) run: Box<dyn Fn(Bytes) -> Option<Answering> + Send + Sync>,
}

type Answering = BoxFuture<'static, Result<Vec<u8>, Error>>;

/// Adds the handlers of one receiver to a [`CallTable`].
pub struct Handlers<'a, R> {
    table: &'a mut CallTable,
    receiver: PhantomData<R>,
}

/// The entry of one call in a [`CallTable`].
pub struct Handler {
    /// The type of the value that takes the call.
    pub receiver: TypeId,
    /// What the handler may touch.
    pub reach: Reach,
    reads_data: Option<ReadsData>,
    run: Run,
}

/// What the handler of a call may touch. The node skips the work that a frequent call does not need.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reach {
    /// Any state of the event loop. This is the default.
    All,
    /// It only gives a command to the router. So followers go on [deferring](quorate_multiraft::deferral) their entries.
    Router,
    /// It only gives a request to root. So the keyspaces advance only if root has applied or answered something.
    Root,
}

type ReadsData = Box<dyn Fn(&CallPayload) -> bool + Send + Sync>;
type Run = Box<dyn Fn(&mut dyn Any, CallPayload, &mut Step<'_>) + Send + Sync>;

/// An event loop during one step, as its keyspaces see it.
pub struct Step<'a> {
    /// The call that the step handles, if it handles one.
    pub id: RequestId,
    /// The [group](crate::service::NodeRequest::shard) of that call.
    pub shard: GroupId,
    /// The [user](crate::service::NodeRequest::user) of that call.
    pub user: Option<Principal>,
    /// What all replicas share.
    pub cx: Context<'a>,
    /// Root. Only the first event loop has a replica of it.
    pub roots: &'a mut Roots,
    /// The answers that leave at the end of the step.
    pub answers: &'a mut Responses,
}

/// The answers of one step.
///
/// Most answers leave early: each is about committed entries, which a majority holds durably, or says that nothing was done.
/// Neither depends on this node's own disk. So a node whose disk is full still answers.
#[derive(Default)]
pub struct Responses {
    /// These leave without waiting for the node's log.
    pub early: Vec<(RequestId, NodeResponse)>,
    /// These wait until all that the node has written is durable.
    pub gated: Vec<(RequestId, NodeResponse)>,
    /// The calls of [`Step::submit`] that root has yet to answer.
    submitted: SortedSet<RequestId>,
}

impl CallTable {
    /// Begins to add the handlers of a receiver.
    pub fn of<R: Any>(&mut self) -> Handlers<'_, R> {
        Handlers { table: self, receiver: PhantomData }
    }

    /// Gives the peer calls of a type to `handler`, which runs in the process.
    pub fn add<C: PeerCall, F>(&mut self, handler: impl Fn(C) -> F + Send + Sync + 'static)
    where
        F: Future<Output = Result<C::Reply, Error>> + Send + 'static,
    {
        let run = move |question| {
            Some(handler(C::decode(question).ok()?).map(|it| Ok(it?.encode_to_vec())).boxed())
        };
        self.add_in_process(
            C::SERVICE,
            ProcessHandler { mark: Mark::of::<C>(), run: Box::new(run) },
        );
    }

    /// Passes the peer calls of a type on to the first event loop, whose table has their handler.
    pub fn forward<C: PeerCall + Call>(&mut self, node: &LocalNode) {
        let node = node.clone();
        self.add(move |call: C| node.call(call));
    }

    /// Asserts that each service has all of its handlers, and that no peer call can reach the handler of another.
    pub fn check(&self) {
        let missing = self.missing();
        assert!(missing.is_empty(), "each call of a service has a handler, but not {missing:?}");
        for handler in self.in_process.values() {
            handler.mark.check(&mut self.in_process.keys().copied());
        }
    }

    /// The calls that have no handler, though another call of their service has one.
    pub fn missing(&self) -> Vec<&'static str> {
        let handled: SortedSet<_> = self.names().collect();
        let declared = self.declared.iter().flat_map(|(_, service)| service.iter().copied());
        let missing: SortedSet<_> = declared.filter(|it| !handled.contains(it)).collect();
        missing.into_iter().collect()
    }

    /// The names of the calls that have a handler.
    pub fn names(&self) -> impl Iterator<Item = &'static str> {
        self.declared.iter().map(|(name, _)| *name)
    }

    /// The handler of a call.
    #[inline]
    pub fn find(&self, call: &CallPayload) -> Option<&Handler> {
        self.in_loop.get(&call.value_type())
    }

    fn add_in_loop(
        &mut self,
        call: TypeId,
        name: &'static str,
        service: &'static [&str],
        handler: Handler,
    ) {
        assert!(self.in_loop.insert(call, handler).is_none(), "the call {name} has two handlers");
        self.declared.push((name, service));
    }

    fn add_in_process(&mut self, service: &'static [&str], handler: ProcessHandler) {
        let Mark { name, number, .. } = handler.mark;
        assert!(
            self.in_process.insert(number, handler).is_none(),
            "the number of {name} has two handlers"
        );
        self.declared.push((name, service));
    }
}

impl<R: Any> Handlers<'_, R> {
    /// Gives the calls of a type to `handler`.
    pub fn on<C: Call>(
        &mut self,
        handler: impl Fn(&mut R, C, &mut Step<'_>) -> Option<C::Reply> + Send + Sync + 'static,
    ) {
        let run = move |receiver: &mut dyn Any, call: CallPayload, step: &mut Step<'_>| {
            if let (Some(receiver), Some(call)) = (receiver.downcast_mut(), call.take())
                && let Some(reply) = handler(receiver, call, step)
            {
                step.answers.give::<C>(step.id, reply);
            }
        };
        let (receiver, run) = (TypeId::of::<R>(), Box::new(run));
        let handler = Handler { receiver, reach: Reach::All, reads_data: None, run };
        self.table.add_in_loop(TypeId::of::<C>(), C::NAME, C::SERVICE, handler);
    }

    /// Says what the handler of a call may touch.
    pub fn limit<C: Call>(&mut self, reach: Reach) {
        let handler = self.table.in_loop.get_mut(&TypeId::of::<C>());
        handler.expect("a call is limited after its handler was added").reach = reach;
    }

    /// Says which calls of a type read data without the router. A standby holds those until it has a whole restore point.
    pub fn await_point<C: Call>(&mut self, reads_data: fn(&C) -> bool) {
        let handler = self.table.in_loop.get_mut(&TypeId::of::<C>());
        handler.expect("a call is held after its handler was added").reads_data =
            Some(Box::new(move |call| call.get().is_some_and(reads_data)));
    }
}

impl Handler {
    /// See [`Handlers::await_point`].
    pub fn awaits_point(&self, call: &CallPayload) -> bool {
        self.reads_data.as_ref().is_some_and(|reads_data| reads_data(call))
    }

    /// Handles a call that [`CallTable::find`] has found this handler for.
    #[inline]
    pub fn run(&self, receiver: &mut dyn Any, call: CallPayload, step: &mut Step<'_>) {
        (self.run)(receiver, call, step);
    }
}

impl Step<'_> {
    /// Root, if this loop has it.
    pub fn root(&self) -> Option<&Root> {
        self.roots.0.get(&ROOT)
    }

    /// The replica of root that the step's call is for. A loop that does not have it refuses the call.
    pub fn need_root(&mut self) -> Option<&mut Root> {
        let root = self.roots.0.get_mut(&self.shard);
        if root.is_none() {
            self.answers.fail(self.id, NO_ROOT);
        }
        root
    }

    /// The reply in a result. An error becomes the failure of the step's call.
    pub fn or_fail<T>(&mut self, result: Result<T, Error>) -> Option<T> {
        result.map_err(|error| self.answers.fail(self.id, error)).ok()
    }

    /// Leaves the step's call to root, whose [answer](Responses::pass_on) comes later. So the result is no reply.
    #[inline]
    pub fn ask_root<T>(
        &mut self,
        admit: impl FnOnce(&mut Root, RequestId) -> Admitted,
    ) -> Option<T> {
        let Some(root) = self.roots.0.get_mut(&self.shard) else {
            return self.or_fail(Err(NO_ROOT));
        };
        let admitted = admit(root, self.id);
        root.submit(self.id, admitted, &mut self.cx);
        None
    }

    /// As [`Step::ask_root`], for a call whose reply says only that root has done it.
    pub fn submit(&mut self, admit: impl FnOnce(&mut Root) -> Admitted) -> Option<()> {
        self.need_root()?;
        self.answers.submitted.insert(self.id);
        self.ask_root(|root, _| admit(root))
    }
}

impl Responses {
    /// Gives the reply to a call.
    pub fn give<C: Call>(&mut self, id: RequestId, reply: C::Reply) {
        self.early.push((id, C::answer(reply)));
    }

    /// Ends a call with an error.
    pub fn fail(&mut self, id: RequestId, error: Error) {
        self.early.push((id, NodeResponse::Failed(error)));
    }

    /// Passes an answer of root on to its caller.
    pub fn pass_on(&mut self, id: RequestId, answer: Answer) {
        let was_submitted = self.submitted.remove(&id);
        let of_store = |reply| Ok(Execute::answer(reply));
        let response = match answer {
            Answer::Done { outcome, .. } if was_submitted => outcome.map(drop).map(Tick::answer),
            Answer::Done { term, outcome } => {
                outcome.and_then(|response| of_store(StoreReply::Done { term, response }))
            }
            Answer::LongRead(read) => of_store(StoreReply::LongRead(read)),
            Answer::LongAnswer(answer) => of_store(StoreReply::LongAnswer(answer)),
            Answer::LongConditions(txn, work) => of_store(StoreReply::LongConditions(txn, work)),
            Answer::LongDeletion(delete, work) => of_store(StoreReply::LongDeletion(delete, work)),
            Answer::Transfer(begun) => begun.map(Tick::answer),
            Answer::Members(members) => members.map(GetMembers::answer),
            Answer::History(history) => history.map(GetHistory::answer),
            Answer::ForShards(_) => Err(Error::Unsupported("keys in shards")),
        };
        self.early.push((id, response.unwrap_or_else(NodeResponse::Failed)));
    }
}
