//! The table that gives each [call](crate::call) its one handler.
//!
//! A handler belongs to a *receiver*: a keyspace's part of an event loop, or the list of all those parts. It runs within one
//! [`Step`] of the loop. If it returns no reply, its receiver gives one in a later step.

use std::any::{Any, TypeId};
use std::marker::PhantomData;

use quorate_core::{GroupId, RequestId, SortedMap, SortedSet};
use quorate_kv::auth::Principal;
use quorate_multiraft::{Context, ROOT};
use quorate_root::error::Error;
use quorate_root::{Admitted, Answer, Root, Roots};

use crate::Call;
use crate::call::CallPayload;
use crate::root_calls::{Execute, GetHistory, GetMembers, StoreReply, Tick};
use crate::service::NodeResponse;

/// The refusal of a call to root, by an event loop that has no replica of it.
const NO_ROOT: Error = Error::Unsupported("this node has no replica of that shard");

/// The handlers of all calls.
#[derive(Default)]
pub struct CallTable(SortedMap<TypeId, Handler>);

/// Adds the handlers of one receiver to a [`CallTable`].
pub struct Handlers<'a, R> {
    table: &'a mut CallTable,
    receiver: PhantomData<R>,
}

/// The entry of one call in a [`CallTable`].
pub struct Handler {
    /// The type of the value that takes the call.
    pub receiver: TypeId,
    name: &'static str,
    service: &'static [&'static str],
    run: Run,
}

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

    /// The calls that have no handler, though another call of their service has one.
    pub fn missing(&self) -> Vec<&'static str> {
        let handled: SortedSet<_> = self.names().collect();
        let declared = self.0.values().flat_map(|it| it.service.iter().copied());
        let missing: SortedSet<_> = declared.filter(|it| !handled.contains(it)).collect();
        missing.into_iter().collect()
    }

    /// The names of the calls that have a handler.
    pub fn names(&self) -> impl Iterator<Item = &'static str> {
        self.0.values().map(|it| it.name)
    }

    /// The handler of a call.
    #[inline]
    pub fn find(&self, call: &CallPayload) -> Option<&Handler> {
        self.0.get(&call.value_type())
    }

    fn add(&mut self, call: TypeId, handler: Handler) {
        let name = handler.name;
        assert!(self.0.insert(call, handler).is_none(), "the call {name} has two handlers");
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
        let handler = Handler { receiver, name: C::NAME, service: C::SERVICE, run };
        self.table.add(TypeId::of::<C>(), handler);
    }
}

impl Handler {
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
