//! The node of this process, as duties and APIs call it.

mod compaction;
mod directory;
mod keys;
mod long_write;
mod loops;
mod repair_rate;
mod write_gate;

use std::any::Any;
use std::ops::Deref;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock, RwLock};
use std::time::Duration;

use quorate_core::{NodeId, ignore_poison};
use quorate_kv::auth::Principal;
use quorate_multiraft::EventLoop;
use quorate_multiraft::repair_rate::RepairRate;
use quorate_root::error::Error;
use tokio::sync::{Mutex, oneshot};

use crate::root_calls::{
    ChangeMembers, GetMembers, GetStatus, GiveUpMember, Tick, TransferLeadership,
};
use crate::service::{MemberChange, Members, NodeResponse, RequestBody, Status};
use crate::{Call, Process, until};
pub use keys::{KeyShards, Ranged};
pub use long_write::LONG_WRITE_TRIES;
pub use write_gate::WriteGate;

/// Calls the node of this process on behalf of one user, and has the methods of its [`Process`]. Cheap to clone.
///
/// Each request fails with [`Error::Stopped`] if the node has stopped, and otherwise with the error that the node answers.
#[derive(Clone, Debug)]
pub struct LocalNode {
    process: Arc<dyn Process>,
    shared: Arc<Shared>,
    user: Option<Principal>,
    subject: Option<Arc<str>>,
    is_urgent: bool,
}

#[derive(Debug, Default)]
struct Shared {
    key_shards: OnceLock<&'static dyn KeyShards>,
    repair_rate: OnceLock<Arc<RepairRate>>,
    /// Held during a change of the directory, so that this node's changes do not overtake each other.
    changing: Mutex<()>,
    loops: loops::LoopState,
    write_gate: WriteGate,
    states: RwLock<Vec<Arc<dyn Any + Send + Sync>>>,
}

impl LocalNode {
    /// The node of a process, without a user.
    pub fn new(process: Arc<dyn Process>) -> Self {
        LocalNode { process, shared: Arc::default(), user: None, subject: None, is_urgent: false }
    }

    /// The same node, with other settings of its process.
    pub fn in_process(self, process: Arc<dyn Process>) -> Self {
        LocalNode { process, ..self }
    }

    /// The same node, for the requests of a user.
    pub fn on_behalf_of(&self, user: Principal) -> Self {
        LocalNode {
            process: self.process.clone(),
            shared: self.shared.clone(),
            user: Some(user),
            subject: None,
            is_urgent: false,
        }
    }

    /// The same node, whose calls all [go first under overload](RequestBody::is_urgent): for a renewal or a probe.
    pub fn urgent(&self) -> Self {
        LocalNode { is_urgent: true, ..self.clone() }
    }

    /// The same node, for a user that has logged in by a certificate with this subject.
    pub fn with_certificate_subject(self, subject: &str) -> Self {
        LocalNode { subject: Some(subject.into()), ..self }
    }

    /// The subject of the user's certificate, which ACLs may name. Only the commands of the admin service have one.
    pub fn certificate_subject(&self) -> Option<&str> {
        self.subject.as_deref()
    }

    /// The user that sends the requests, if there is one.
    pub fn user(&self) -> Option<&Principal> {
        self.user.as_ref()
    }

    /// The one value of a type that all clones share, such as a keyspace's cache. It must hold no `LocalNode`, or it leaks.
    pub fn state<T: Any + Default + Send + Sync>(&self) -> Arc<T> {
        let find = |states: &[Arc<dyn Any + Send + Sync>]| {
            states.iter().find(|it| it.is::<T>())?.clone().downcast().ok()
        };
        let found = find(&ignore_poison(self.shared.states.read()));
        found.unwrap_or_else(|| {
            let mut states = ignore_poison(self.shared.states.write());
            find(&states).unwrap_or_else(|| {
                let state = Arc::<T>::default();
                states.push(state.clone());
                state
            })
        })
    }

    /// The event loops that run.
    pub fn loops(&self) -> impl Iterator<Item = EventLoop> + use<> {
        (0..self.loop_count()).map(EventLoop)
    }

    /// Sends a call to the first event loop now. The reply may be awaited later.
    pub fn call<C: Call>(&self, call: C) -> impl Future<Output = Result<C::Reply, Error>> + use<C> {
        self.call_loop(EventLoop::FIRST, call)
    }

    /// Sends a call to an event loop now. It fails with [`Error::NoLeader`] if that loop does not run yet.
    pub fn call_loop<C: Call>(
        &self,
        event_loop: EventLoop,
        call: C,
    ) -> impl Future<Output = Result<C::Reply, Error>> + use<C> {
        let response = self.send_to(event_loop, call.into());
        async { response.await?.into_reply::<C>() }
    }

    /// Calls each running event loop in turn, and returns the replies in the order of the loops.
    pub async fn call_loops<C: Call + Clone>(&self, call: C) -> Result<Vec<C::Reply>, Error> {
        let mut replies = Vec::new();
        for event_loop in self.loops() {
            replies.push(self.call_loop(event_loop, call.clone()).await?);
        }
        Ok(replies)
    }

    /// Sends a request now, so that the future need not hold it. Only a caller that passes responses on needs them untyped.
    pub fn send_to(
        &self,
        event_loop: EventLoop,
        mut body: RequestBody,
    ) -> impl Future<Output = Result<NodeResponse, Error>> + use<> {
        body.is_urgent |= self.is_urgent;
        let answer = self.post_to(event_loop, self.user.clone(), body);
        async { answer.ok_or(Error::NoLeader)?.await.map_err(|_| Error::Stopped) }
    }

    /// Starts a duty, and drops its result. A panic in the duty ends the process.
    pub fn spawn(&self, name: &'static str, duty: impl Future + Send + 'static) {
        self.spawn_on(EventLoop::FIRST, name, Box::pin(async { drop(duty.await) }));
    }

    /// The result of some work, unless that takes longer than `limit`.
    pub fn timeout<F: Future>(
        &self,
        limit: Duration,
        work: F,
    ) -> impl Future<Output = Option<F::Output>> + use<F> {
        until(self.sleep(limit), work)
    }

    /// Runs work that must not hold up an event loop. It fails with [`Error::Stopped`] if the work panics.
    pub async fn run_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Error> {
        let (sender, result) = oneshot::channel();
        self.spawn_blocking(Box::new(move || drop(sender.send(work()))));
        result.await.map_err(|_| Error::Stopped)
    }

    /// The state of the node's replica of root. Its counts of messages are those of all loops.
    pub async fn status(&self) -> Result<Status, Error> {
        let mut status = self.call(GetStatus).await?;
        let [unread, invalid] = &self.shared.loops.unusable;
        status.messages_unread += unread.load(Relaxed);
        status.messages_nonsense += invalid.load(Relaxed);
        Ok(status)
    }

    /// The members: as all have agreed, or as far as this node knows.
    pub async fn members(&self, is_linearizable: bool) -> Result<Members, Error> {
        self.call(GetMembers { is_linearizable }).await
    }

    /// Changes the members, if the node leads. Returns the members after the change.
    pub async fn change_members(&self, change: MemberChange) -> Result<Members, Error> {
        self.call(ChangeMembers(change)).await
    }

    /// Removes a member, also if it is down and may have the last copy of some keys.
    pub async fn give_up_member(&self, node: NodeId) -> Result<Members, Error> {
        self.call(GiveUpMember(node)).await
    }

    /// Begins to transfer root's leadership to a member.
    pub async fn transfer_leadership(&self, to: NodeId) -> Result<(), Error> {
        self.call(TransferLeadership { to }).await
    }

    /// Sends a [`Tick`]. It fails only if the node has stopped: the next tick makes up for a refused one.
    pub async fn tick(&self) -> Result<(), Error> {
        self.send_to(EventLoop::FIRST, Tick.into()).await.map(drop)
    }
}

impl Deref for LocalNode {
    type Target = dyn Process;

    fn deref(&self) -> &Self::Target {
        &*self.process
    }
}
