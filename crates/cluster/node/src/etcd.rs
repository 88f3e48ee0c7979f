//! The data model of etcd's keyspace: a replica whose state is a multi-version store.

mod apply;
mod balancing;
mod leases;
mod long_polls;
mod long_writes;
mod names;
mod requests;

use std::collections::VecDeque;

use bytes::Bytes;
use quorate_core::{Input, Out, RequestId};
use quorate_engine::{BatchNumber, Engine, EngineError, MemoryEngine, Size};
use quorate_kv::error::Error as StoreError;
use quorate_kv::request::{Level, Revision};
use quorate_kv::store::Store;
use quorate_kv::store::snapshot::{SnapshotMark, SnapshotReader, SnapshotWriter};
use quorate_kv::watch::{History, Known};
use quorate_raft::{self as raft, Index, Raft, Standing};

use crate::effects::EffectAdapter;
use crate::error::Error;
use crate::members::MembershipRequests;
use crate::node::{Config, Node};
use crate::ranges::is_own_request;
use crate::replica::Replica;
use crate::replica::state_machine::{Incoming, Outgoing, StateMachine, Stop};
use crate::service::{NodeResponse, Role, Status};
use crate::stats::Stats;
use balancing::Balancing;
pub use balancing::PlacementConfig;
pub use leases::ENDED_PER_TICK;
use leases::LeaseTime;
use long_polls::LongPolls;
use names::Names;
use requests::Asked;
pub(crate) use requests::{Admitted, proposal};

/// One replica of a shard of etcd's keyspace.
pub type Shard<E = MemoryEngine> = Replica<Store<E>>;

/// What a replica of etcd's keyspace has beside its store.
pub struct Own {
    /// Compactions whose answer waits until their garbage is gone, in the order of the log.
    compactions: VecDeque<(Revision, RequestId, NodeResponse)>,
    /// Whether one was applied in this step.
    has_compacted: bool,
    /// Commands that were applied in this step and whose answers are yet to be read.
    unread: Vec<(RequestId, quorate_kv::store::Applied)>,
    /// Answers that are for the node itself: see [`reply`].
    kept_answers: Vec<(RequestId, NodeResponse)>,
    names: Names,
    lease_time: LeaseTime,
    balancing: Balancing,
    long_polls: LongPolls,
    /// The members, and the requests about them.
    membership_requests: MembershipRequests,
    stats: Stats,
}

/// Answers a client. An answer to the node's own request, and a request that is for the shards after all, are kept for the node.
fn reply<E: Engine>(
    own: &mut Own,
    id: RequestId,
    response: NodeResponse,
    out: &mut Out<'_, Node<E>>,
) {
    if is_own_request(id) || matches!(response, NodeResponse::Returned(_)) {
        own.kept_answers.push((id, response));
    } else {
        out.reply_early(id, response);
    }
}

impl<E: Engine> Shard<E> {
    /// Gives a proposal the name that it has in Raft.
    pub(crate) fn rename(&mut self, input: &mut Input<Raft>) {
        self.own.names.rename(input);
    }

    /// Takes the answers that are for the node itself.
    pub(crate) fn take_kept_answers(&mut self) -> Vec<(RequestId, NodeResponse)> {
        std::mem::take(&mut self.own.kept_answers)
    }

    /// How this replica is doing. What its node counts is left at 0.
    pub fn status(&self, config: &Config) -> Status {
        let standing = self.raft.membership().get(config.raft.me).map(|member| member.standing);
        Status {
            role: Role::of(&self.raft),
            is_learner: standing == Some(Standing::Learner),
            is_counted: self.raft.counts(&config.raft),
            incarnation: self.raft.incarnation(),
            awaited: self.raft.awaited(&config.raft),
            is_removed: self.raft.is_removed(&config.raft),
            leader: self.raft.leader(&config.raft),
            term: self.raft.term().0,
            leader_changes: self.leader_changes,
            commit_index: self.raft.commit().0,
            applied_index: self.applied.0,
            log_base: self.raft.log().base().index.0,
            revision: self.store.revision(),
            compact_revision: self.store.compact_revision(),
            keys: self.store.live_keys(),
            bytes: self.store.bytes(),
            occupied_bytes: self.occupied_bytes(),
            is_full: self.upkeep.is_full(),
            is_over_quota: self.upkeep.is_over_quota(),
            is_receiving_snapshot: self.is_receiving_snapshot(),
            store_trouble: self.store_trouble().map(ToString::to_string),
            quota_bytes: config.quota_bytes,
            stats: self.own.stats,
            messages_unread: 0,
            messages_nonsense: 0,
            level: self.store.level(),
            announcement: self.announcement(config).map(Box::new),
        }
    }

    /// Whether the store has more than a client knows.
    fn has_news(&self, known: Known) -> bool {
        let now = Known::of(&self.store);
        known.revision < now.revision || known.auth < now.auth
    }

    fn history(&mut self, config: &Config) -> Result<History, Error> {
        match self.why_unusable(config) {
            Some(error) => Err(error),
            None => Ok(History::new(self.raft.term().0, self.store.prepare_changes())),
        }
    }

    /// Answers the long polls for which the store has something new.
    fn answer_long_polls(&mut self, config: &Config, out: &mut Out<'_, Node<E>>) {
        if self.why_unusable(config).is_some() {
            return;
        }
        let shown = self.own.long_polls.take(Known::of(&self.store));
        if shown.is_empty() {
            return;
        }
        let history = self.history(config);
        for id in shown {
            out.reply_early(id, NodeResponse::History(history.clone()));
        }
    }

    /// The members, and the requests about them.
    pub(crate) fn membership_requests(&self) -> &MembershipRequests {
        &self.own.membership_requests
    }

    /// Answers the requests about members that need no other node.
    pub(crate) fn finish_members(&mut self, out: &mut Out<'_, Node<E>>) {
        self.own.membership_requests.finish(&self.raft, out);
    }
}

impl<E: Engine> StateMachine for Store<E> {
    type Engine = E;
    type Own = Own;
    type Query = Asked;
    type Outgoing = SnapshotReader<E::View>;
    type Incoming = SnapshotWriter<E>;

    fn open(engine: E, config: &Config) -> (Self, Option<EngineError>) {
        let (mut store, failed) = Store::open_anyway(engine, config.mutants());
        store.write_deletions_later(config.deleted_at_once);
        (store, failed)
    }

    fn own(raft: &Raft) -> Own {
        Own {
            compactions: VecDeque::new(),
            has_compacted: false,
            unread: Vec::new(),
            kept_answers: Vec::new(),
            names: Names::default(),
            lease_time: LeaseTime::default(),
            balancing: Balancing::default(),
            long_polls: LongPolls::default(),
            membership_requests: MembershipRequests::new(raft),
            stats: Stats::default(),
        }
    }

    fn into_engine(self) -> E {
        Store::into_engine(self)
    }

    fn applied(&self) -> &[u8] {
        Store::applied(self)
    }

    fn level(&self) -> Level {
        Store::level(self)
    }

    fn commit_with(&mut self, applied: &[u8]) {
        Store::commit_with(self, applied);
    }

    fn commit(&mut self) -> BatchNumber {
        Store::commit(self)
    }

    fn flush(&mut self) {
        Store::flush(self);
    }

    fn poll(&mut self) -> Result<BatchNumber, EngineError> {
        Store::poll(self)
    }

    fn size(&self) -> Size {
        Store::size(self)
    }

    fn quota_bytes(config: &Config) -> Option<u64> {
        config.quota_bytes
    }

    fn is_plain(&self) -> bool {
        !self.has_unwritten_deletions()
    }

    fn outgoing(&mut self, chunk_bytes: usize) -> Result<SnapshotReader<E::View>, EngineError> {
        self.snapshot(chunk_bytes).map_err(|error| match error {
            StoreError::Storage(error) => error,
            other => unreachable!("a snapshot asks for nothing that could be refused: {other}"),
        })
    }

    fn incoming(&mut self) -> Option<SnapshotWriter<E>> {
        self.import().ok()
    }

    fn adopt(&mut self, incoming: SnapshotWriter<E>) -> Result<bool, EngineError> {
        Ok(Store::adopt(self, incoming).is_ok())
    }

    fn apply(
        shard: &mut Shard<E>,
        config: &Config,
        index: Index,
        id: Option<RequestId>,
        out: &mut Out<'_, Node<E>>,
    ) -> Result<(), Stop> {
        shard.apply(config, index, id, out)
    }

    fn answer(shard: &mut Shard<E>, asked: &Asked) -> NodeResponse {
        shard.answer(asked)
    }

    fn reply(own: &mut Own, id: RequestId, response: NodeResponse, out: &mut Out<'_, Node<E>>) {
        reply(own, id, response, out);
    }

    fn take_answer(
        own: &mut Own,
        id: RequestId,
        response: raft::Response,
    ) -> Option<(RequestId, raft::Response)> {
        own.membership_requests.take(own.names.original(id), response)
    }

    fn after_applying(
        shard: &mut Shard<E>,
        config: &Config,
        effects: &mut EffectAdapter<'_>,
        out: &mut Out<'_, Node<E>>,
    ) {
        shard.read_answers(out);
        if std::mem::take(&mut shard.own.has_compacted) {
            // Most leave little behind, and are done with one step.
            shard.collect_garbage(config, effects, out);
        }
    }

    fn after_step(shard: &mut Shard<E>, config: &Config, out: &mut Out<'_, Node<E>>) {
        shard.answer_long_polls(config, out);
        shard.finish_members(out);
    }

    fn at_upkeep(shard: &mut Shard<E>, config: &Config) {
        shard.count_time(config);
        shard.count_silences(config);
    }

    fn after_adoption(shard: &mut Shard<E>, out: &mut Out<'_, Node<E>>) {
        for (_, id, response) in std::mem::take(&mut shard.own.compactions) {
            out.reply_early(id, response);
        }
    }

    fn has_waiting(own: &Own) -> bool {
        own.membership_requests.has_waiting()
    }

    fn give_up_overdue(own: &mut Own, out: &mut Out<'_, Node<E>>) {
        own.membership_requests.give_up_overdue(out);
    }
}

impl<V: quorate_engine::View> Outgoing for SnapshotReader<V> {
    type Mark = SnapshotMark;

    fn mark(&self) -> SnapshotMark {
        SnapshotReader::mark(self)
    }

    fn chunk_at(mark: &SnapshotMark) -> u64 {
        mark.chunk()
    }

    fn rewind(&mut self, mark: SnapshotMark) {
        SnapshotReader::rewind(self, mark);
    }

    fn read(&mut self) -> Result<Option<Bytes>, EngineError> {
        SnapshotReader::read(self)
    }

    fn is_over(&self) -> bool {
        SnapshotReader::is_over(self)
    }
}

impl<E: Engine> Incoming for SnapshotWriter<E> {
    fn add(&mut self, chunk: &[u8]) -> bool {
        SnapshotWriter::add(self, chunk).is_ok()
    }

    fn level(&self) -> Option<Level> {
        self.info().map(|info| info.level)
    }

    fn applied(&self) -> Option<Bytes> {
        self.info().map(|info| info.applied.clone())
    }
}
