//! The messages between a process and its event loops: a [call](crate::call) of any type, and its outcome.

use quorate_core::GroupId;
use quorate_kv::auth::Principal;
use quorate_kv::request::Response;
use quorate_root::error::{Error, WRONG_REPLY};
pub use quorate_root::members::{Alarm, Member, MemberChange, Members};
pub use quorate_root::{Role, Status};

use crate::call::{Call, CallPayload};
use crate::root_calls::{Execute, StoreReply};

/// A request to one node. Any node takes any request: if only the leader can execute it, the node passes it on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeRequest {
    /// The group that a [call to root](crate::root_calls) is about. Only tests have other groups with root's model.
    pub shard: GroupId,
    /// The user that sends it. While authentication is enabled, commands and queries without a user are refused. All other
    /// calls are taken from anyone: the API checks the permission for them.
    pub user: Option<Principal>,
    /// What the node is asked to do.
    pub body: RequestBody,
}

/// A [`Call`] of any type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestBody {
    /// The call.
    pub call: CallPayload,
    /// Whether the call goes first under overload, because a lease, a session, a probe or the cluster itself depends on it.
    pub is_urgent: bool,
}

/// The answer to a [`NodeRequest`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NodeResponse {
    /// The reply that the call's type names.
    Reply(CallPayload),
    /// The call has failed. The error says whether it may have happened.
    Failed(Error),
    /// The call's shard is in another event loop. The call did not happen, and is given back.
    OtherLoop(RequestBody),
}

impl NodeRequest {
    /// A request without a user.
    pub fn new(shard: GroupId, body: RequestBody) -> Self {
        NodeRequest { shard, user: None, body }
    }
}

impl RequestBody {
    /// The call in this request, if it is a `C`.
    pub fn call<C: Call>(&self) -> Option<&C> {
        self.call.get()
    }
}

impl NodeResponse {
    /// The reply in this response, if it has the type of `C`'s reply.
    pub fn reply<C: Call>(&self) -> Option<&C::Reply> {
        if let NodeResponse::Reply(reply) = self { reply.get() } else { None }
    }

    /// The reply in the response to a `C`.
    ///
    /// # Errors
    /// If the call has failed or was given back.
    pub fn into_reply<C: Call>(self) -> Result<C::Reply, Error> {
        match self {
            NodeResponse::Reply(reply) => reply.take().ok_or(WRONG_REPLY),
            NodeResponse::Failed(error) => Err(error),
            NodeResponse::OtherLoop(_) => Err(Error::NoLeader),
        }
    }

    /// The store's response or the failure of any call; none if the response is another reply, or leaves work to the caller.
    pub fn outcome(&self) -> Option<Result<&Response, &Error>> {
        match (self, self.reply::<Execute>()) {
            (NodeResponse::Failed(error), _) => Some(Err(error)),
            (_, Some(StoreReply::Done { response, .. })) => Some(Ok(response)),
            _ => None,
        }
    }

    /// The same response, with a [long answer](StoreReply::LongAnswer) put together. That reads from the disk, so an event loop
    /// must not call this.
    pub fn put_together(self) -> Self {
        let Some(StoreReply::LongAnswer(answer)) = self.reply::<Execute>() else { return self };
        match answer.clone().compute() {
            Ok(response) => Execute::answer(StoreReply::Done { term: answer.term, response }),
            Err(error) => NodeResponse::Failed(error),
        }
    }
}
