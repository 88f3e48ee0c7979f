//! The real process of a node: [`Process`] on tokio, with sockets, threads and the system's clocks.

use std::ops::Deref;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_core::{GroupId, Mutants, NodeId, UnixMillis};
use quorate_duties::peers::{ANSWER_WITHIN, PeerError};
use quorate_duties::service::{Member, NodeRequest, NodeResponse, RequestBody};
use quorate_duties::{BoxFuture, LocalNode, Process};
pub use quorate_duties::{LONG_WRITE_TRIES, Ranged};
use quorate_kv::auth::Principal;
use quorate_multiraft::EventLoop;
use quorate_root::error::Error;
use quorate_runtime::memory::NodeMemory;
use quorate_runtime::{
    Handle, Metrics, ProbeConnections, Routes, RpcError, beat, enquire_timed, tasks,
};
use ring::rand::{self, SystemRandom};
use tokio::sync::{OwnedSemaphorePermit, oneshot};

use crate::event_loops::EventLoops;
use crate::spans::Spans;
use crate::store_readers::{StoreReaders, WholeAnswers};
use crate::{blocking, clock};

/// A [`LocalNode`] in a real process, with the threads and spans that only the APIs need. Cheap to clone.
#[derive(Clone, Debug)]
pub struct NodeClient {
    node: LocalNode,
    process: Arc<TokioProcess>,
}

/// A node's place among its peers.
#[derive(Clone, Debug)]
pub struct Peering {
    /// This node's id.
    pub me: NodeId,
    /// The cluster's id.
    pub cluster_id: u64,
    /// Dials peer ports.
    pub routes: Routes,
    /// Turns a member's peer URLs into addresses for `routes`.
    pub addresses: fn(&Member) -> Vec<String>,
}

#[derive(Clone, Debug)]
struct TokioProcess {
    first_loop: Handle<NodeRequest, NodeResponse>,
    loops: EventLoops,
    shard: GroupId,
    readers: StoreReaders,
    runtime: Arc<Metrics>,
    spans: Option<Arc<Spans>>,
    peering: Option<Peering>,
    probes: Arc<ProbeConnections>,
    mutants: Mutants,
    memory: NodeMemory,
    whole_answers: WholeAnswers,
}

impl NodeClient {
    /// A client without a user, for a node with one event loop and no peers. `runtime` says whether the node's disk is full.
    pub fn new(
        first_loop: Handle<NodeRequest, NodeResponse>,
        shard: GroupId,
        readers: StoreReaders,
        runtime: Arc<Metrics>,
    ) -> Self {
        let (loops, spans, peering, mutants) = (EventLoops::default(), None, None, Mutants::NONE);
        let memory = NodeMemory::default();
        let process = Arc::new(TokioProcess {
            probes: Arc::default(),
            first_loop,
            loops,
            shard,
            readers,
            runtime,
            spans,
            peering,
            mutants,
            whole_answers: WholeAnswers::new(memory.replies.clone()),
            memory,
        });
        NodeClient { node: LocalNode::new(process.clone()), process }
    }

    /// The same client, for a node that may have more event loops.
    pub fn with_event_loops(self, loops: EventLoops) -> Self {
        self.with(|process| process.loops = loops)
    }

    /// The same client, with its own limits for reading long answers.
    pub fn with_readers(self, readers: StoreReaders) -> Self {
        self.with(|process| process.readers = readers)
    }

    /// The same client, for a node that may record spans.
    pub fn with_spans(self, spans: Option<Arc<Spans>>) -> Self {
        self.with(|process| process.spans = spans)
    }

    /// See [`LocalNode::with_certificate_subject`].
    pub fn with_certificate_subject(self, subject: &str) -> Self {
        NodeClient { node: self.node.with_certificate_subject(subject), process: self.process }
    }

    /// The same client, for a member of a cluster.
    pub fn with_peers(self, peering: Peering) -> Self {
        self.with(|process| process.peering = Some(peering))
    }

    /// The same client, whose duties have deliberate bugs.
    pub fn with_mutants(self, mutants: Mutants) -> Self {
        self.with(|process| process.mutants = mutants)
    }

    /// The same client, for a node with this memory budget.
    pub fn with_memory(self, memory: NodeMemory) -> Self {
        self.with(|process| {
            process.whole_answers = WholeAnswers::new(memory.replies.clone());
            process.memory = memory;
        })
    }

    /// The node's memory budget.
    pub fn memory(&self) -> &NodeMemory {
        &self.process.memory
    }

    /// The same client, for the requests of a user.
    pub fn on_behalf_of(&self, user: Principal) -> Self {
        NodeClient { node: self.node.on_behalf_of(user), process: self.process.clone() }
    }

    /// The node as a duty has it.
    pub fn local(&self) -> LocalNode {
        self.node.clone()
    }

    /// The node's spans; none if tracing is off.
    pub fn spans(&self) -> Option<&Arc<Spans>> {
        self.process.spans.as_ref()
    }

    /// The threads of the node's event loops.
    pub fn event_loops(&self) -> &EventLoops {
        &self.process.loops
    }

    /// The limits for reading long answers.
    pub fn readers(&self) -> &StoreReaders {
        &self.process.readers
    }

    fn with(mut self, change: impl FnOnce(&mut TokioProcess)) -> Self {
        change(Arc::make_mut(&mut self.process));
        NodeClient { node: self.node.in_process(self.process.clone()), ..self }
    }
}

impl Deref for NodeClient {
    type Target = LocalNode;

    fn deref(&self) -> &LocalNode {
        &self.node
    }
}

impl TokioProcess {
    fn routes(&self) -> Result<&Routes, PeerError> {
        let routes = self.peering.as_ref().map(|it| &it.routes);
        routes.ok_or_else(|| PeerError::Unreachable("this node has no peers".into()))
    }
}

fn peer_error(error: RpcError) -> PeerError {
    match error.did_not_happen() {
        true => PeerError::Unreachable(error.to_string()),
        false => PeerError::Unanswered(error.to_string()),
    }
}

impl Process for TokioProcess {
    fn me(&self) -> NodeId {
        self.peering.as_ref().map_or(NodeId(0), |it| it.me)
    }

    fn cluster_id(&self) -> u64 {
        self.peering.as_ref().map_or(0, |it| it.cluster_id)
    }

    fn mutants(&self) -> Mutants {
        self.mutants
    }

    fn post_to(
        &self,
        event_loop: EventLoop,
        user: Option<Principal>,
        body: RequestBody,
    ) -> Option<oneshot::Receiver<NodeResponse>> {
        let handle = match event_loop {
            EventLoop::FIRST => &self.first_loop,
            other => &self.loops.get(other)?.node,
        };
        Some(handle.send(NodeRequest { shard: self.shard, user, body }))
    }

    fn ask_blocking(&self, body: RequestBody) -> Option<NodeResponse> {
        blocking::wait_for(self.post_to(EventLoop::FIRST, None, body)?).ok()
    }

    fn loop_count(&self) -> u32 {
        self.loops.running().len() as u32 + 1
    }

    fn loops_started(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.loops.started())
    }

    fn peer_addresses(&self, member: &Member) -> Vec<String> {
        self.peering.as_ref().map(|it| (it.addresses)(member)).unwrap_or_default()
    }

    fn ask_connected<'a>(
        &'a self,
        member: &'a Member,
        question: &'a [u8],
    ) -> BoxFuture<'a, Option<Result<Bytes, PeerError>>> {
        Box::pin(async move {
            let peer = (member.node, &*self.peer_addresses(member));
            Some(self.routes().ok()?.call(peer, question, ANSWER_WITHIN).await?.map_err(peer_error))
        })
    }

    fn ask_peer<'a>(
        &'a self,
        address: &'a str,
        question: Vec<u8>,
    ) -> BoxFuture<'a, Result<(Bytes, Duration), PeerError>> {
        Box::pin(async move {
            enquire_timed(address, self.routes()?, &question, ANSWER_WITHIN)
                .await
                .map_err(peer_error)
        })
    }

    fn probe_peer<'a>(
        &'a self,
        lane: (&'a str, bool),
        question: Vec<u8>,
        within: Duration,
    ) -> BoxFuture<'a, Result<Option<(Bytes, Duration)>, PeerError>> {
        Box::pin(async move {
            match self.probes.enquire(lane, self.routes()?, &question, within).await {
                Err(RpcError::Late) => Ok(None),
                answer => answer.map(Some).map_err(peer_error),
            }
        })
    }

    fn uptime(&self) -> Duration {
        static START: LazyLock<Instant> = LazyLock::new(Instant::now);
        START.elapsed()
    }

    fn steady_time(&self) -> UnixMillis {
        clock::steady()
    }

    fn cluster_time(&self) -> UnixMillis {
        clock::now()
    }

    fn held_time(&self) -> Option<UnixMillis> {
        clock::held()
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        beat::sleep(duration)
    }

    fn next_round(&self, period: Duration) -> BoxFuture<'static, ()> {
        Box::pin(beat::next_round(period))
    }

    fn random(&self) -> u64 {
        let bytes = rand::generate(&SystemRandom::new()).expect("the system gives random bytes");
        u64::from_le_bytes(bytes.expose())
    }

    fn spawn_on(&self, event_loop: EventLoop, name: &'static str, task: BoxFuture<'static, ()>) {
        let _thread = self.loops.get(event_loop).map(|running| running.thread.enter());
        tasks::spawn(name, task);
    }

    fn spawn_blocking(&self, work: Box<dyn FnOnce() + Send>) {
        tokio::task::spawn_blocking(work);
    }

    fn await_reader(&self) -> BoxFuture<'_, Option<OwnedSemaphorePermit>> {
        Box::pin(self.readers.await_permit())
    }

    fn await_answer_room(&self) -> BoxFuture<'_, Option<OwnedSemaphorePermit>> {
        Box::pin(self.whole_answers.await_permit())
    }

    fn is_disk_full(&self) -> bool {
        self.runtime.is_disk_full()
    }

    fn count_failed_read(&self, error: &Error) {
        self.runtime.reads_failed.fetch_add(1, Relaxed);
        self.runtime.reads_timed_out.fetch_add(u64::from(*error == Error::TimedOut), Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_ticket_is_confirmed_for_as_long_as_it_is_open() {
        let node = NodeClient::new(
            Handle::channel().0,
            GroupId(0),
            StoreReaders::default(),
            Arc::default(),
        );
        let mut services = quorate_duties::table::CallTable::default();
        quorate_duties::tickets::serve(&node, &mut services);
        let ask = |number: u64| {
            let mut question = b"\x08\x05\x31".to_vec();
            question.extend(number.to_le_bytes());
            services.answer(5, question.into()).unwrap()
        };
        let (open, closed) =
            (Bytes::from_static(b"\x30\x01\x08\x05"), Bytes::from_static(b"\x30\0\x08\x05"));
        let (first, second) = (node.open_ticket(), node.open_ticket());
        let number = first.number;
        assert_eq!(ask(number).await, open);
        // An answer without the field would pass for that of an earlier version, which admits changes without tickets.
        assert_eq!(ask(0).await, closed);
        drop(first);
        assert_eq!(ask(number).await, closed);
        assert_eq!(ask(second.number).await, open);
    }
}
