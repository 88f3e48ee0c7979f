//! Asks one shard of a node, on behalf of one user.
//!
//! An answer that takes long to put together is computed here, on another thread than the node's event loop. What a node with a
//! full disk refuses is decided here too, since the node's state machine does not see the log's disk: the rule itself is
//! [`quorate_node::takes_room`].

mod long_write;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{GroupId, NodeId};
use quorate_kv::auth::Principal;
use quorate_kv::error::Error as StoreError;
use quorate_kv::request::{Command, Query, RangeRequest, RangeResponse, Response, Revision};
use quorate_kv::watch::{History, Known};
use quorate_node::backup::Backup;
use quorate_node::directory::{Directory, Placement, PlacementChange};
use quorate_node::error::Error;
use quorate_node::event_loops::{EventLoop, LoopRequest, RootState};
use quorate_node::long_read::{LongDigest, LongRead};
use quorate_node::ranges::remote::{self, Fetch};
use quorate_node::ranges::{Contention, RangeStatus, RangesReply, RangesRequest};
use quorate_node::service::{
    MemberChange, Members, NodeRequest, NodeResponse, RequestBody, ShardStatus, Status,
};
use quorate_node::topology::Topology;
use quorate_redis::Slot;
use quorate_runtime::{Handle, Metrics};

use crate::event_loops::EventLoops;
use crate::spans::Spans;
use crate::store_readers::StoreReaders;
use crate::{blocking, boxed, clock, kafka};

/// How long a command waits for its event loop to start.
const LOOP_STARTS_WITHIN: Duration = Duration::from_secs(5);
/// How often a change of the directory is tried that others keep overtaking, and the pause in between.
const DIRECTORY_TRIES: u32 = 10;
const DIRECTORY_PAUSE: Duration = Duration::from_millis(20);

/// How often a command with long conditions is put to the node, if others keep writing to the keys that they are about.
pub const LONG_WRITE_TRIES: usize = 100;

/// Asks one shard of a node. Cheap to clone.
///
/// Each method returns [`Error::Stopped`] if the node has stopped, and otherwise the error that the node answers.
#[derive(Clone, Debug)]
pub struct NodeClient {
    node: Handle<NodeRequest, NodeResponse>,
    loops: EventLoops,
    shard: GroupId,
    user: Option<Principal>,
    readers: StoreReaders,
    runtime: Arc<Metrics>,
    spans: Option<Arc<Spans>>,
    pub(crate) kafka: Arc<kafka::Shared>,
}

/// The answer to a read of a range.
pub enum Ranged {
    /// The node has answered.
    Answer {
        /// The replica's term.
        term: u64,
        /// The answer.
        range: RangeResponse,
    },
    /// The read takes long. The caller carries it out, in pieces.
    Long(LongRead),
}

impl NodeClient {
    /// A client without a user. `runtime` says whether the node's disk is full.
    pub fn new(
        node: Handle<NodeRequest, NodeResponse>,
        shard: GroupId,
        readers: StoreReaders,
        runtime: Arc<Metrics>,
    ) -> Self {
        let (loops, kafka) = (EventLoops::default(), Arc::default());
        NodeClient { node, loops, shard, user: None, readers, runtime, spans: None, kafka }
    }

    /// The same, for a node that may have more event loops than the one that this client asks.
    pub fn with_event_loops(self, loops: EventLoops) -> Self {
        NodeClient { loops, ..self }
    }

    /// The same, for a node that may record spans.
    pub fn with_spans(self, spans: Option<Arc<Spans>>) -> Self {
        NodeClient { spans, ..self }
    }

    /// The node's spans; none if tracing is off.
    pub fn spans(&self) -> Option<&Arc<Spans>> {
        self.spans.as_ref()
    }

    /// The node's event loops.
    pub fn event_loops(&self) -> &EventLoops {
        &self.loops
    }

    /// The same, for the requests of a user.
    pub fn on_behalf_of(&self, user: Principal) -> Self {
        NodeClient { user: Some(user), ..self.clone() }
    }

    /// The user that sends the requests, if there is one.
    pub fn user(&self) -> Option<&Principal> {
        self.user.as_ref()
    }

    /// Whether this node's own disk is full.
    pub fn is_disk_full(&self) -> bool {
        self.runtime.is_disk_full()
    }

    /// The limits for reading long answers.
    pub fn readers(&self) -> &StoreReaders {
        &self.readers
    }

    /// Has the node carry out a command. Returns the replica's term with the answer.
    ///
    /// # Errors
    /// Also [`Error::NoSpace`] if the command takes room and the disk is full.
    pub async fn command(&self, command: Command) -> Result<(u64, Response), Error> {
        if quorate_node::takes_room(&command) && self.runtime.is_disk_full() {
            // The rest of the log's disk is for requests under way, and for commands that make room.
            return Err(Error::NoSpace);
        }
        let long = match self.send(RequestBody::Command(command)).await? {
            NodeResponse::Done { term, outcome } => return Ok((term, outcome?)),
            answer => boxed(|| self.finish_long_command(answer)),
        };
        long.await
    }

    /// Has the node carry out a command now. The answer may be awaited later: the replica's term, and the outcome.
    pub fn post(
        &self,
        command: Command,
    ) -> impl Future<Output = Result<(u64, Result<Response, Error>), Error>> + use<> {
        let answer = self.node.post(self.request(RequestBody::Command(command)));
        async {
            match answer.await.map_err(|_| Error::Stopped)? {
                NodeResponse::Done { term, outcome } => Ok((term, outcome)),
                other => other.unexpected("a short command"),
            }
        }
    }

    /// Has the node answer a query: linearizably, or as this replica stands. Returns the replica's term with the answer.
    ///
    /// # Errors
    /// See [`NodeClient`].
    pub async fn query(&self, query: Query, serializable: bool) -> Result<(u64, Response), Error> {
        let answer = self.send(RequestBody::Query { query, serializable }).await?;
        self.done(answer).await.inspect_err(|error| self.count_failed_read(serializable, error))
    }

    fn count_failed_read(&self, serializable: bool, error: &Error) {
        if !serializable && matches!(error, Error::NoLeader | Error::TimedOut) {
            self.runtime.reads_failed.fetch_add(1, Relaxed);
            self.runtime.reads_timed_out.fetch_add(u64::from(*error == Error::TimedOut), Relaxed);
        }
    }

    /// Has the node answer a read of a range, unless that takes long.
    ///
    /// # Errors
    /// See [`NodeClient`].
    pub async fn read(&self, request: RangeRequest) -> Result<Ranged, Error> {
        let serializable = request.serializable;
        let query = Query::Range(request);
        let rest = match self.send(RequestBody::Query { query, serializable }).await? {
            NodeResponse::Done { term, outcome: Ok(Response::Range(range)) } => {
                return Ok(Ranged::Answer { term, range });
            }
            NodeResponse::LongRead(read) => return Ok(Ranged::Long(read)),
            NodeResponse::Ranges(Ok(RangesReply::LongRange(read))) => {
                return Ok(Ranged::Long(read.read_by(self.fetch())));
            }
            answer => boxed(|| self.done(answer)),
        };
        match rest.await.inspect_err(|error| self.count_failed_read(serializable, error))? {
            (term, Response::Range(range)) => Ok(Ranged::Answer { term, range }),
            (_, other) => unreachable!("the node answered a read with {other:?}"),
        }
    }

    /// The state of the node's replica.
    ///
    /// # Errors
    /// See [`NodeClient`].
    pub async fn status(&self) -> Result<Status, Error> {
        match self.send(RequestBody::Status).await? {
            NodeResponse::Status(status) => Ok(status),
            other => Err(refusal(other)),
        }
    }

    /// The store as the node has it now.
    ///
    /// # Errors
    /// See [`NodeClient`].
    pub async fn backup(&self) -> Result<Backup, Error> {
        match self.send(RequestBody::Backup).await? {
            NodeResponse::Backup(outcome) => Ok(remote::backup(outcome?, self.fetch())),
            other => Err(refusal(other)),
        }
    }

    /// A hash of the store as the node has it now, up to a revision. The caller computes it.
    ///
    /// # Errors
    /// See [`NodeClient`].
    pub async fn digest(&self, upto: Option<Revision>) -> Result<LongDigest, Error> {
        match self.send(RequestBody::Digest { upto }).await? {
            NodeResponse::Digest(outcome) => Ok(remote::digest(outcome?, self.fetch())),
            other => Err(refusal(other)),
        }
    }

    /// The changes in the node's store: immediately, or once there is more than `beyond`.
    ///
    /// # Errors
    /// See [`NodeClient`].
    pub async fn history(&self, beyond: Option<Known>) -> Result<History, Error> {
        match self.send(RequestBody::History { beyond }).await? {
            NodeResponse::History(outcome) => Ok(remote::history(outcome?, || self.fetch())),
            other => Err(refusal(other)),
        }
    }

    /// The members: as all have agreed, or as far as this node knows.
    ///
    /// # Errors
    /// See [`NodeClient`].
    pub async fn members(&self, is_linearizable: bool) -> Result<Members, Error> {
        match self.send(RequestBody::Members { is_linearizable }).await? {
            NodeResponse::Members(outcome) => outcome,
            other => Err(refusal(other)),
        }
    }

    /// Changes the members, if the node leads. Returns the members after the change.
    ///
    /// # Errors
    /// See [`NodeClient`].
    pub async fn change_members(&self, change: MemberChange) -> Result<Members, Error> {
        self.ask_for_members(RequestBody::ChangeMembers(change)).await
    }

    /// Removes a member, also if it is down and may have the last copy of eventual keys.
    ///
    /// # Errors
    /// See [`NodeClient`].
    pub async fn give_up_member(&self, node: NodeId) -> Result<Members, Error> {
        self.ask_for_members(RequestBody::GiveUpMember(node)).await
    }

    async fn ask_for_members(&self, request: RequestBody) -> Result<Members, Error> {
        match self.send(request).await? {
            NodeResponse::Members(outcome) => outcome,
            other => Err(refusal(other)),
        }
    }

    /// Has the node hand leadership to a member.
    ///
    /// # Errors
    /// See [`NodeClient`].
    pub async fn transfer_leadership(&self, to: NodeId) -> Result<(), Error> {
        match self.send(RequestBody::TransferLeadership { to }).await? {
            NodeResponse::Transfer(begun) => begun,
            other => Err(refusal(other)),
        }
    }

    /// Has the shard that owns a slot of the hash keyspace carry out a command. All of its keys should be in slots of that
    /// shard: else the reply is [`Moved`](quorate_redis::Reply::Moved), and nothing has happened.
    ///
    /// # Errors
    /// See [`NodeClient`]. Only after [`Error::TimedOut`] and [`Error::Stopped`] the command may have happened.
    pub async fn command_slot(
        &self,
        slot: Slot,
        command: quorate_redis::Command,
    ) -> Result<quorate_redis::Reply, Error> {
        if command.takes_room() && self.runtime.is_disk_full() {
            return Err(Error::NoSpace);
        }
        let mut body = RequestBody::Slot { slot, command, at: clock::steady() };
        loop {
            match self.send_to(self.loops.place_of(slot), body).await? {
                NodeResponse::Slot(outcome) => return outcome,
                NodeResponse::OtherLoop(returned) => body = *returned,
                other => return Err(refusal(other)),
            }
            // The first loop knows of the others before they run.
            let started = tokio::time::timeout(LOOP_STARTS_WITHIN, self.loops.started());
            started.await.map_err(|_| Error::NoLeader)?;
        }
    }

    /// The shards of the hash keyspace, as the node knows them.
    ///
    /// # Errors
    /// See [`NodeClient`].
    pub async fn shards(&self) -> Result<Vec<ShardStatus>, Error> {
        let mut all = Vec::new();
        for place in [None].into_iter().chain((0..self.loops.running().len()).map(Some)) {
            let shards = match self.send_to(place, RequestBody::Shards).await? {
                NodeResponse::Shards(shards) => shards,
                other => return Err(refusal(other)),
            };
            // Each loop lists all shards, and knows the state of its own.
            let is_own = |shard: &ShardStatus| self.loops.place_of(shard.slots.first) == place;
            all.retain(|shard| !is_own(shard));
            all.extend(shards.into_iter().filter(|shard| place.is_none() || is_own(shard)));
        }
        all.sort_by_key(|shard| shard.slots.first);
        Ok(all)
    }

    /// Makes the hash keyspace, with so many shards. Each has so many replicas, or the usual number if that is 0.
    ///
    /// # Errors
    /// See [`NodeClient`].
    pub async fn create_hash_keyspace(&self, shards: u32, replicas: u32) -> Result<(), Error> {
        self.change_directory(RequestBody::CreateHashKeyspace { shards, replicas }).await
    }

    /// Has a shard split: at a slot, or in the middle.
    ///
    /// # Errors
    /// See [`NodeClient`].
    pub async fn split_shard(&self, group: GroupId, at: Option<Slot>) -> Result<(), Error> {
        self.change_directory(RequestBody::SplitShard { group, at }).await
    }

    /// The shards of etcd's keyspace, in the order of their keys; none while the keys are in root. The `skipped` shards are
    /// listed without being asked for their leader and size.
    ///
    /// # Errors
    /// See [`NodeClient`].
    pub async fn ranges(&self, skipped: BTreeSet<GroupId>) -> Result<Vec<RangeStatus>, Error> {
        match self.ask_ranges(RangesRequest::List { skipped }).await? {
            RangesReply::List(shards) => Ok(shards),
            other => unreachable!("the node answered a question about shards with {other:?}"),
        }
    }

    /// The revision of the last commit to each shard of etcd's keyspace.
    ///
    /// # Errors
    /// See [`NodeClient`].
    pub async fn last_commits(&self) -> Result<BTreeMap<GroupId, Revision>, Error> {
        match self.ask_ranges(RangesRequest::LastCommits).await? {
            RangesReply::LastCommits(last) => Ok(last),
            other => unreachable!("the node answered a question about commits with {other:?}"),
        }
    }

    /// The node's counts of conflicts and reservations in etcd's shards.
    ///
    /// # Errors
    /// See [`NodeClient`].
    pub async fn contention(&self) -> Result<Contention, Error> {
        match self.ask_ranges(RangesRequest::Contention).await? {
            RangesReply::Contention(counts) => Ok(counts),
            other => unreachable!("the node answered a question about conflicts with {other:?}"),
        }
    }

    /// Puts etcd's keys into so many shards.
    ///
    /// # Errors
    /// See [`NodeClient`].
    pub async fn begin_ranges(&self, shards: u32) -> Result<(), Error> {
        self.ask_ranges(RangesRequest::Begin { shards, replicas: 0 }).await.map(|_| ())
    }

    /// Splits a shard of etcd's keyspace, as [`RangesRequest::Split`] says.
    ///
    /// # Errors
    /// See [`NodeClient`].
    pub async fn split_range(
        &self,
        group: Option<GroupId>,
        at: Option<Bytes>,
    ) -> Result<(), Error> {
        self.ask_ranges(RangesRequest::Split { group, at }).await.map(|_| ())
    }

    /// Returns once each shard of etcd's keyspace that has a replica at a member has shown that a majority of it works.
    ///
    /// # Errors
    /// See [`NodeClient`].
    pub async fn confirm_ranges(&self, member: NodeId) -> Result<(), Error> {
        self.ask_ranges(RangesRequest::Confirm { member }).await.map(|_| ())
    }

    pub(crate) async fn ask_ranges(&self, request: RangesRequest) -> Result<RangesReply, Error> {
        match self.send(RequestBody::Ranges(request)).await? {
            NodeResponse::Ranges(outcome) => outcome,
            other => Err(refusal(other)),
        }
    }

    /// What histories, backups and digests read shards with. They are never read on the node's own thread.
    pub fn fetch(&self) -> Fetch {
        let client = self.clone();
        Arc::new(move |request| blocking::wait_for(client.ask_ranges(request)))
    }

    /// Has a replica of a shard move from one node to another.
    ///
    /// # Errors
    /// See [`NodeClient`].
    pub async fn move_replica(
        &self,
        group: GroupId,
        from: NodeId,
        to: NodeId,
    ) -> Result<(), Error> {
        self.change_directory(RequestBody::MoveReplica { group, from, to }).await
    }

    /// How shards are placed, as far as the node knows; none without a hash keyspace, or until all members know the balancer.
    ///
    /// # Errors
    /// See [`NodeClient`].
    pub async fn placement(&self) -> Result<Option<Placement>, Error> {
        match self.send(RequestBody::Placement).await? {
            NodeResponse::Placement(placement) => Ok(placement),
            other => Err(refusal(other)),
        }
    }

    /// The members' zones and loads and the keyspaces, as far as the node knows.
    ///
    /// # Errors
    /// See [`NodeClient`].
    pub async fn topology(&self) -> Result<Topology, Error> {
        match self.send(RequestBody::Topology).await? {
            NodeResponse::Topology(topology) => Ok(topology),
            other => Err(refusal(other)),
        }
    }

    /// Sets the replica count of one keyspace.
    ///
    /// # Errors
    /// See [`NodeClient`].
    pub async fn set_replicas(&self, keyspace: String, replicas: u32) -> Result<(), Error> {
        self.change_directory(RequestBody::SetReplicas { keyspace, replicas }).await
    }

    /// Changes how shards are placed.
    ///
    /// # Errors
    /// See [`NodeClient`].
    pub async fn change_placement(&self, change: PlacementChange) -> Result<(), Error> {
        self.change_directory(RequestBody::ChangePlacement(change)).await
    }

    /// The members, the level and the directory, as far as the node knows.
    ///
    /// # Errors
    /// See [`NodeClient`].
    pub async fn root_state(&self) -> Result<RootState, Error> {
        match self.send(RequestBody::Loops(LoopRequest::Root)).await? {
            NodeResponse::Root(root) => Ok(root),
            other => Err(refusal(other)),
        }
    }

    /// Has root commit the next directory.
    ///
    /// # Errors
    /// Also [`StoreError::DirectoryChanged`] if it was not made from the newest one. It has not happened then.
    pub async fn propose_directory(&self, next: Directory) -> Result<(), Error> {
        let body = RequestBody::Loops(LoopRequest::Propose(next));
        self.done(self.send(body).await?).await.map(|_| ())
    }

    /// Asks again if the balancer or another node has changed the directory first. The request has not happened then.
    async fn change_directory(&self, body: RequestBody) -> Result<(), Error> {
        for _ in 0..DIRECTORY_TRIES {
            match self.done(self.send(body.clone()).await?).await {
                Err(Error::Store(StoreError::DirectoryChanged)) => {
                    tokio::time::sleep(DIRECTORY_PAUSE).await;
                }
                outcome => return outcome.map(|_| ()),
            }
        }
        Err(Error::Store(StoreError::DirectoryChanged))
    }

    /// Tells the node that time has passed, as [`RequestBody::Tick`] says.
    ///
    /// # Errors
    /// [`Error::Stopped`] only: a tick that fails is made up for by the next one.
    pub async fn tick(&self) -> Result<(), Error> {
        self.send(RequestBody::Tick).await.map(|_| ())
    }

    /// Passes on a request that another client has made, as it is.
    ///
    /// # Errors
    /// [`Error::Stopped`] only: other errors are in the response.
    pub async fn pass_on(&self, request: NodeRequest) -> Result<NodeResponse, Error> {
        self.node.ask(request).await.map_err(|_| Error::Stopped)
    }

    /// An event loop, if it runs.
    pub(crate) fn running_loop(
        &self,
        EventLoop(number): EventLoop,
    ) -> Option<&Handle<NodeRequest, NodeResponse>> {
        match (number as usize).checked_sub(1) {
            None => Some(&self.node),
            Some(place) => self.loops.running().get(place).map(|running| &running.node),
        }
    }

    pub(crate) fn request(&self, body: RequestBody) -> NodeRequest {
        NodeRequest { shard: self.shard, user: self.user.clone(), body }
    }

    /// Sends now, so that the future need not hold the request.
    fn send(&self, body: RequestBody) -> impl Future<Output = Result<NodeResponse, Error>> + use<> {
        let answer = self.node.post(self.request(body));
        async { answer.await.map_err(|_| Error::Stopped) }
    }

    /// Asks the loop at a place of [`EventLoops::running`], or the first.
    pub(crate) async fn send_to(
        &self,
        place: Option<usize>,
        body: RequestBody,
    ) -> Result<NodeResponse, Error> {
        let node = place.map_or(&self.node, |place| &self.loops.running()[place].node);
        node.ask(self.request(body)).await.map_err(|_| Error::Stopped)
    }

    /// The answer to a command or a query, which is put together first if that takes long.
    async fn done(&self, answer: NodeResponse) -> Result<(u64, Response), Error> {
        match answer {
            NodeResponse::Done { term, outcome } => Ok((term, outcome?)),
            NodeResponse::LongAnswer(answer) => {
                let permit = self.readers.await_permit().await;
                let term = answer.term;
                let outcome = self.readers.run(permit, move || answer.compute()).await?;
                Ok((term, outcome?))
            }
            NodeResponse::LongRead(read) => self.gather(read).await,
            NodeResponse::Ranges(Ok(RangesReply::LongRange(read))) => {
                self.gather(read.read_by(self.fetch())).await
            }
            other => other.unexpected("a command or a query"),
        }
    }

    async fn gather(&self, read: LongRead) -> Result<(u64, Response), Error> {
        let (term, permit) = (read.term(), self.readers.await_permit().await);
        Ok((term, Response::Range(self.readers.run(permit, move || read.gather()).await??)))
    }
}

/// The error in an answer of another kind than the request: a node refuses a shard that it does not have in this way.
pub(crate) fn refusal(answer: NodeResponse) -> Error {
    match answer {
        NodeResponse::Done { outcome: Err(error), .. } => error,
        other => other.unexpected("a request of another kind"),
    }
}
