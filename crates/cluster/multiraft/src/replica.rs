//! One replica of one group: a Raft member, the state that its committed entries make, and the requests that wait for them.
//!
//! Invariants: an applied entry is committed, and the log has all later ones, unless the replica waits for a snapshot. These
//! two are [asserted](raft::invariants). The state is a function of the applied entries; a query is answered from a state
//! that holds everything that was acknowledged before the query was sent.
//!
//! The code here works on a state of any type. A `Replica<S>` derefs to it, and has its few typed methods in `typed.rs`.

mod apply;
mod integrity;
mod maintenance;
mod mirror;
mod resumption;
mod transfers;

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use quorate_core::{GroupId, Input, NodeId, Out, Protocol, RequestId, SortedMap, SortedSet};
use quorate_engine::EngineError;
use quorate_raft::{self as raft, Index, Raft, Snapshot};

use crate::activity::Activity;
use crate::deferral::is_routine;
use crate::erased::{AnyAnswers, AnyState, EncodeReply, Opaque};
use crate::load::Work;
use crate::log_hash::LogHash;
use crate::memory::MemoryAccount;
use crate::model::{StateMachine, Stop};
use crate::router::sessions::Sessions;
use crate::wire::{SnapshotEncoder, decode_snapshot};
use crate::{Answers, Config, Context, Failure, ROOT};
use apply::Deferred;
use integrity::{Integrity, Unconfirmed};
use maintenance::Maintenance;
use mirror::Mirror;
use transfers::Transfers;

/// The host's own requests to Raft. No other request has these ids, and their answers are not passed on.
pub(crate) const CATCH_UP_READ: RequestId = RequestId(u64::MAX);
pub(crate) const WAKING_READ: RequestId = RequestId(u64::MAX - 1);
pub(crate) const MEMBER_CHANGE: RequestId = RequestId(u64::MAX - 2);
const LEADER_TRANSFER: RequestId = RequestId(u64::MAX - 3);

/// The state that a replica begins with.
pub struct Opened<S> {
    /// The state.
    pub state: S,
    /// Why it must not be used, if so.
    pub stop: Option<Stop>,
}

/// What a replica finds in its state at the start.
struct Start {
    applied: Snapshot,
    stop: Option<Stop>,
    /// Whether the state has opened despite the damage in `stop`.
    is_usable: bool,
}

/// A read that waits until the state has reached its index.
struct Waiting {
    query: Opaque,
    /// Whether it was already waiting when overdue requests were last given up.
    is_overdue: bool,
}

/// One replica of one group.
pub struct Replica<S: ?Sized = dyn AnyState> {
    /// The Raft member. Its owner only reads it.
    pub raft: Raft,
    /// See [`Replica::answers`].
    pub(crate) answers: Box<dyn AnyAnswers>,
    /// Raft's answers to [`Replica::control`], for the owner to take.
    pub control_answers: Vec<(RequestId, raft::Response)>,
    /// What it has done for clients.
    pub work: Work,
    pub(crate) group: GroupId,
    pub(crate) config: Arc<Config>,
    applied: Index,
    deferred: Option<Deferred>,
    /// The hash of the log up to `applied`. Once begun, it goes on, so that an archive can be resumed.
    pub(crate) hash: Option<LogHash>,
    marker: SnapshotEncoder,
    /// Own proposals that are committed and not applied, in the order of the log.
    committed: VecDeque<(Index, RequestId)>,
    /// The newest of them when overdue requests were last given up.
    overdue: Option<Index>,
    /// Reads that wait for a read index.
    queries: SortedMap<RequestId, Opaque>,
    readable: SortedMap<(Index, RequestId), Waiting>,
    pub(crate) controls: SortedSet<RequestId>,
    /// The outcomes of forwarded writes; none in a group without a router.
    pub(crate) sessions: Option<Sessions>,
    /// The damage because of which the replica waits for a snapshot.
    failed: Option<EngineError>,
    /// The transient error because of which nothing is applied until the next tick.
    stalled: Option<EngineError>,
    /// Whether committed entries wait because the storage was saturated, or for memory.
    pub(crate) is_throttled: bool,
    /// Whether the members' alarms say that the shard must not grow.
    pub(crate) has_space_alarm: bool,
    /// The entry that this version cannot apply, and why. A replica that skipped it would differ from the others.
    halted: Option<(Index, String)>,
    transfers: Transfers,
    maintenance: Maintenance,
    pub(crate) memory: MemoryAccount,
    integrity: Integrity,
    unconfirmed: Unconfirmed,
    /// Given in a [standby](crate::standby).
    mirror: Option<Box<Mirror>>,
    /// Each view for a [backup](crate::backup) holds a clone.
    pub(crate) pins: Arc<()>,
    /// The answer to [`CATCH_UP_READ`].
    pub(crate) catch_up: Option<Index>,
    /// See [`Replica::announced`]. The term is that of the leader.
    announced: (raft::Term, Index),
    /// The term in which a leader last told this replica to take over.
    offered_in: Option<raft::Term>,
    last_leader: Option<NodeId>,
    leader_changes: u64,
    /// The state. It must be the last field, whose type a reference can forget.
    pub state: S,
}

impl<S: StateMachine> Replica<S> {
    /// Starts a replica from its log and its state. `encode_reply` is given if writes are [routed](crate::router) to it.
    pub fn recover(
        group: GroupId,
        config: Arc<Config>,
        durable: raft::Durable,
        Opened { mut state, stop }: Opened<S>,
        encode_reply: Option<EncodeReply>,
        cx: &mut Context<'_>,
    ) -> Self {
        let (raft, start) = Start::read(group, &config, durable, &mut state, stop, cx);
        let mut replica = Replica {
            transfers: Transfers::beginning(&raft),
            raft,
            hash: None,
            state,
            answers: Box::new(Answers::<S::Reply>::new()),
            control_answers: Vec::new(),
            work: Work::default(),
            group,
            memory: config.memory.account(),
            mirror: config.is_standby.then(Box::default),
            config,
            applied: start.applied.index,
            deferred: None,
            marker: SnapshotEncoder::default(),
            committed: VecDeque::new(),
            overdue: None,
            queries: SortedMap::new(),
            readable: SortedMap::new(),
            controls: SortedSet::new(),
            sessions: None,
            failed: None,
            stalled: None,
            is_throttled: false,
            has_space_alarm: false,
            halted: None,
            maintenance: Maintenance::beginning(start.applied.index),
            integrity: Integrity::default(),
            unconfirmed: VecDeque::new(),
            pins: Arc::default(),
            catch_up: None,
            announced: (raft::Term(0), Index(0)),
            offered_in: None,
            last_leader: None,
            leader_changes: 0,
        };
        replica.begin(start, encode_reply, cx);
        replica
    }
}

impl Start {
    /// Reads the marker of a state, and recovers the Raft member from there.
    fn read(
        group: GroupId,
        config: &Config,
        mut durable: raft::Durable,
        state: &mut dyn AnyState,
        mut stop: Option<Stop>,
        cx: &mut Context<'_>,
    ) -> (Raft, Start) {
        let is_usable = matches!(&stop, Some(Stop::Storage(error)) if error.is_damage())
            && !config.is_standby
            && state.open_despite_damage(&|marker| {
                let applied = decode_snapshot(Bytes::copy_from_slice(marker));
                applied.is_ok_and(|it| it.membership.is_only_voter(config.raft.me))
            });
        let mut applied = match Bytes::copy_from_slice(state.marker()) {
            _ if config.is_standby => mirror::first_snapshot(group, config),
            none if none.is_empty() => Snapshot::default(),
            bytes => decode_snapshot(bytes).unwrap_or_else(|error| {
                let what = "what a store says of itself".into();
                stop = Some(EngineError::Corrupt { what, why: error.to_string() }.into());
                Snapshot::default()
            }),
        };
        durable.applied = Some(applied.clone());
        let raft =
            cx.drive(group, &mut |_, _| unreachable!("an answer before any request"), |out| {
                let mut raft = Raft::recover(&config.raft, durable, out);
                raft.resume_greetings(&config.raft, out);
                raft
            });
        if raft.nonsense() > 0 {
            cx.host.invalid_inputs += 1;
            let why = format!("its entry {} does not fit the log", applied.index);
            stop = Some(EngineError::Corrupt { what: "the store".into(), why }.into());
            applied = Snapshot::default();
        }
        (raft, Start { applied, stop, is_usable })
    }
}

impl Replica {
    /// Takes the first step of a replica that was just recovered.
    fn begin(
        &mut self,
        Start { applied, stop, is_usable }: Start,
        encode_reply: Option<EncodeReply>,
        cx: &mut Context<'_>,
    ) {
        let reply_bytes_max = self.config.memory.reply_bytes_max;
        self.hash = LogHash::in_marker(self.state.marker()).filter(|_| self.mirror.is_none());
        self.sessions = encode_reply.map(|encode| {
            Sessions::new(encode, &applied, cx.host.kept_replies.clone(), reply_bytes_max)
        });
        self.prepare_withdrawals(&applied, cx);
        match stop.or_else(|| self.state.why_yielded().map(Stop::Storage)) {
            Some(Stop::Storage(error)) if is_usable && self.is_only_copy() => {
                self.keep_damage(error);
            }
            Some(Stop::Storage(error)) => self.give_up_state(error, cx),
            Some(Stop::Unknown(why)) => self.halt(why),
            // A state that was moved aside at the start ends before its log.
            None => self.note_damage(),
        }
        self.apply_committed(cx);
        if self.config.mutants().has("applies_twice_after_restart") {
            self.applied = Index(0);
        }
    }

    /// The Raft member.
    pub fn raft(&self) -> &Raft {
        &self.raft
    }

    /// The newest entry whose effect is in the state.
    pub fn applied(&self) -> Index {
        self.applied
    }

    /// The newest entry that the leader's messages have mentioned. Unlike the commit index, it may lie beyond this replica's log.
    pub fn announced(&self) -> Index {
        self.announced.1
    }

    /// Whether all entries of earlier terms are applied.
    pub fn has_caught_up(&self) -> bool {
        self.raft.log().term_at(self.applied) == Some(self.raft.term())
    }

    /// The leader that this replica knows.
    pub fn leader(&self) -> Option<NodeId> {
        self.raft.leader(&self.config.raft)
    }

    /// Whether the replica has known a leader since it started.
    pub fn has_had_leader(&self) -> bool {
        self.last_leader.is_some()
    }

    /// How often another node has become the leader since the replica started.
    pub fn leader_changes(&self) -> u64 {
        self.leader_changes
    }

    /// How many reads wait for the state to catch up.
    pub fn waiting_reads(&self) -> usize {
        self.readable.len()
    }

    /// The space that the state occupies, on the disk and in memory until it is there.
    pub fn occupied_bytes(&self) -> u64 {
        let size = self.state.size();
        size.disk_bytes + size.unflushed_bytes
    }

    /// Why the node must stop, if this version cannot apply a committed entry.
    pub fn why_halted(&self) -> Option<String> {
        let (index, why) = self.halted.as_ref()?;
        Some(format!("entry {index} of shard {} can't be applied: {why}", self.group))
    }

    /// Why the state cannot be read until a snapshot has replaced it, if so.
    pub fn failure(&self) -> Option<&EngineError> {
        self.failed.as_ref()
    }

    /// Whether a transient error keeps entries from being applied.
    pub fn is_stalled(&self) -> bool {
        self.stalled.is_some()
    }

    /// Why the state cannot be read or written, if so.
    pub fn storage_trouble(&self) -> Option<&EngineError> {
        self.failed.as_ref().or(self.stalled.as_ref()).or(self.maintenance.unwritten())
    }

    /// Why there is no state to answer from, if so.
    pub fn why_unusable(&self) -> Option<Failure> {
        if self.config.mutants().has("answers_without_state") {
            return None;
        }
        if let Some(error) = &self.failed {
            return Some(Failure::Storage(error.clone()));
        }
        if self.raft.needs_snapshot() {
            let why = "it ends before the log begins; another member's takes its place".into();
            return Some(Failure::Storage(EngineError::Corrupt { what: "the store".into(), why }));
        }
        // A joining replica is empty until it has heard from its group, and a shard's mirror until it has a base.
        let lacks_base =
            self.mirror.is_some() && self.group != ROOT && self.state.marker().is_empty();
        (lacks_base || self.raft.membership().members.is_empty()).then_some(Failure::Unavailable)
    }

    /// Why this replica can never serve, if it has lost its state and is the only voter.
    pub fn why_unservable(&self) -> Option<String> {
        let config = &self.config.raft;
        let why = match &self.failed {
            Some(_) if self.mirror.is_some() => return None,
            Some(error) => error.to_string(),
            None if self.raft.needs_snapshot() => {
                let base = self.raft.log().base().index;
                format!("the log begins after entry {base}, and the store ends before it")
            }
            None if self.raft.membership().is_voter(config.me) && !self.raft.counts(config) => {
                "what the log says of its own beginning is lost".into()
            }
            None => return None,
        };
        self.raft.membership().voters().iter().all(|node| *node == config.me).then_some(why)
    }

    /// The replica in one line, for traces.
    pub fn view(&self) -> String {
        format!("{} applied={}", self.raft.view(), self.applied)
    }

    /// Gives Raft an input, and applies what it has committed since.
    pub fn step(&mut self, input: Input<Raft>, cx: &mut Context<'_>) {
        self.step_or_defer(input, true, cx);
    }

    /// The same, but may [defer](crate::deferral) the entries unless the owner has a reader that waits for them.
    pub fn step_or_defer(&mut self, input: Input<Raft>, has_reader: bool, cx: &mut Context<'_>) {
        let may_defer = !has_reader && is_routine(&input);
        if matches!(input, Input::Fire(raft::Timer::Heartbeat)) {
            self.transfers.on_heartbeat();
        }
        if let Input::Deliver { message: raft::Message::Append(append), .. } = &input {
            let newest = append.commit.max(append.previous_index);
            self.announced = self.announced.max((append.term, newest));
        }
        if let Input::Deliver { message: raft::Message::TimeoutNow { term }, .. } = &input {
            self.offered_in = self.offered_in.max(Some(*term));
        }
        if let Input::Deliver { from, message: raft::Message::Append(append) } = &input
            && append.entries.first().is_some_and(|it| self.memory.is_overrun(it.memory_bytes()))
            && (Some(*from), append.term) == (self.leader(), self.raft.term())
        {
            return self.keep_to_leader(cx);
        }
        let round = self.raft.read_round();
        self.with_raft(cx, |raft, config, out| raft.step(config, input, out));
        cx.host.read_rounds += u64::from(self.raft.read_round() != round);
        self.raft.limit_early_bytes(self.memory.grant_early(self.raft.early_bytes()));
        self.after_step(may_defer, cx);
    }

    /// Commits and applies what a [pause](crate::archive::LoopArchive::pause) has held back.
    pub fn resume_commits(&mut self, cx: &mut Context<'_>) {
        self.with_raft(cx, |raft, config, out| raft.resume_commits(config, out));
        self.after_step(false, cx);
    }

    /// Applies the entries that it has [deferred](crate::deferral).
    pub fn apply_deferred(&mut self, cx: &mut Context<'_>) {
        if self.deferred.is_some() {
            self.after_step(false, cx);
        }
    }

    fn after_step(&mut self, may_defer: bool, cx: &mut Context<'_>) {
        let leader = self.leader();
        if leader.is_some() && leader != self.last_leader {
            self.leader_changes += u64::from(self.last_leader.is_some());
            self.last_leader = leader;
        }
        if !(may_defer && self.defer_committed(cx)) {
            self.apply_committed(cx);
        }
        self.release_confirmed(cx);
        self.answer_queries(cx);
        self.transfer(cx);
        self.arm_overdue(cx);
        cx.note_sleep(self.group, Some(&self.raft));
    }

    /// See [`Raft::keep_to_leader`].
    pub(crate) fn keep_to_leader(&mut self, cx: &mut Context<'_>) {
        self.with_raft(cx, |raft, config, out| raft.keep_to_leader(config, out));
        cx.note_sleep(self.group, Some(&self.raft));
    }

    /// Proposes an entry. The ids of proposals must rise.
    pub fn propose(&mut self, id: RequestId, payload: Bytes, cx: &mut Context<'_>) {
        if self.mirror.is_some() && self.group != ROOT {
            return self.answers.push((id, Err(Failure::Fenced)));
        }
        if cx.host.is_observed() {
            let (node, boot) = (self.config.raft.me, self.raft.boot());
            cx.host.tell(Activity::Proposes(self.group, raft::Origin { node, boot, request: id }));
        }
        self.work.add_bytes(payload.len());
        self.step(Input::Ask { id, request: raft::Request::Propose(payload) }, cx);
    }

    /// See [`Raft::propose_in_place`].
    pub fn propose_in_place(&mut self, name: RequestId, payload: Bytes, cx: &mut Context<'_>) {
        self.with_raft(cx, |raft, config, out| raft.propose_in_place(config, name, payload, out));
    }

    /// Begins a linearizable read.
    pub(crate) fn read_any(&mut self, id: RequestId, query: Opaque, cx: &mut Context<'_>) {
        self.queries.insert(id, query);
        cx.host.tell(Activity::Reads(self.group, id));
        self.step(Input::Ask { id, request: raft::Request::Read }, cx);
    }

    /// Gives Raft a request that does not concern the state, unless one with this id is in flight.
    pub fn control(&mut self, id: RequestId, request: raft::Request, cx: &mut Context<'_>) {
        if self.controls.insert(id) {
            if matches!(request, raft::Request::Read) && id < LEADER_TRANSFER {
                cx.host.tell(Activity::Reads(self.group, id));
            }
            self.step(Input::Ask { id, request }, cx);
        }
    }

    /// Begins a leader transfer.
    pub fn transfer_leadership(&mut self, to: NodeId, cx: &mut Context<'_>) {
        self.control(LEADER_TRANSFER, raft::Request::Transfer(to), cx);
    }

    /// Whether the leader of the term before has asked this replica to take over.
    pub fn was_handed_over(&self) -> bool {
        self.offered_in.is_some_and(|term| term.0.checked_add(1) == Some(self.raft.term().0))
    }

    /// See [`Raft::resign`].
    pub fn resign(&mut self, cx: &mut Context<'_>) {
        self.with_raft(cx, |raft, config, out| raft.resign(config, out));
    }

    /// Has a leader tell its followers the commit index without waiting for a heartbeat.
    pub fn spread_commit(&mut self, cx: &mut Context<'_>) {
        self.with_raft(cx, |raft, _, out| raft.spread_commit(out));
    }

    /// The storage could not be read. Damage costs this replica its state, unless it is the only copy. Any other error may
    /// pass, and may strike all replicas at one time: the state stays, and the next [`Replica::retry`] tries again.
    pub fn fail(&mut self, error: EngineError, cx: &mut Context<'_>) {
        if error.is_damage() && self.is_only_copy() {
            self.keep_damage(error);
        } else if error.is_damage() || self.config.mutants().has("gives_up_good_state") {
            self.give_up_state(error, cx);
        } else {
            self.stalled = Some(error);
        }
    }

    /// Goes on after a transient error or a throttle. Returns whether there was one.
    pub fn retry(&mut self, cx: &mut Context<'_>) -> bool {
        if self.state.is_retained() {
            self.memory.suspend();
        }
        let is_due = self.stalled.take().is_some() || self.is_throttled;
        if is_due {
            self.apply_committed(cx);
            self.answer_queries(cx);
        }
        is_due
    }

    /// Gives up the requests that have waited since the previous call: the replica is cut off, far behind, or without a state.
    pub fn give_up_overdue(&mut self, cx: &mut Context<'_>) {
        let newest = self.committed.back().map(|(at, _)| *at);
        if let Some(overdue) = std::mem::replace(&mut self.overdue, newest) {
            self.give_up_committed(overdue);
        }
        let overdue =
            self.readable.extract_if(.., |_, it| std::mem::replace(&mut it.is_overdue, true));
        overdue.for_each(|((_, id), _)| self.answers.push((id, Err(Failure::Unknown))));
        self.arm_overdue(cx);
    }

    /// Storage has [installed](crate::model::Storage::install) the state of a snapshot.
    pub fn installed(&mut self, snapshot: Snapshot, cx: &mut Context<'_>) {
        let index = snapshot.index;
        let is_wanted = index > self.applied || self.raft.needs_snapshot();
        self.config.raft.assert(is_wanted, "a snapshot never takes a sound state back");
        if let Some(sessions) = &mut self.sessions {
            sessions.skip_to(&snapshot);
        }
        self.with_raft(cx, |raft, config, out| raft.installed(config, snapshot, out));
        (self.failed, self.stalled, self.applied) = (None, None, index);
        self.hash = LogHash::in_marker(self.state.marker());
        self.maintenance = Maintenance::beginning(index);
        self.memory = self.config.memory.account();
        // Their effects are in the state, but their replies are not.
        self.give_up_committed(index);
    }

    /// Frees the memory of empty queues. An emptied map keeps room for some entries.
    pub(crate) fn shrink(&mut self) {
        self.committed.shrink_to_fit();
        if self.queries.is_empty() && self.readable.is_empty() && self.controls.is_empty() {
            (self.queries, self.readable, self.controls) = Default::default();
        }
        self.maintenance.shrink();
    }

    /// Lets Raft act, and takes its answers.
    fn with_raft<T>(
        &mut self,
        cx: &mut Context<'_>,
        run: impl FnOnce(&mut Raft, &raft::Config, &mut Out<'_, Raft>) -> T,
    ) -> T {
        cx.host.archive.apply_pause(self.group, &mut self.raft);
        let mut answer = |id, response| match (self.controls.remove(&id), response) {
            (true, raft::Response::Readable(index)) if id == CATCH_UP_READ => {
                self.catch_up = Some(index)
            }
            (true, _) if id >= LEADER_TRANSFER => {}
            (true, _) => self.control_answers.push((id, response)),
            (false, raft::Response::Committed(index)) => self.committed.push_back((index, id)),
            (false, raft::Response::Readable(index)) => {
                if let Some(query) = self.queries.remove(&id) {
                    let waiting = Waiting { query, is_overdue: false };
                    self.readable.insert((index, id), waiting);
                }
            }
            (false, _) => {
                self.queries.remove(&id);
                self.answers.push((id, Err(Failure::of(response))));
            }
        };
        let (invalid, term) = (self.raft.nonsense(), self.raft.term());
        let result =
            cx.drive(self.group, &mut answer, |out| run(&mut self.raft, &self.config.raft, out));
        cx.host.invalid_inputs += self.raft.nonsense() - invalid;
        if self.raft.term() != term && self.group != ROOT {
            cx.host.shard_elections.fetch_add(1, Relaxed);
        }
        result
    }

    /// The entry and the membership that the state stands for.
    fn applied_snapshot(&self) -> Option<Snapshot> {
        if self.applied == self.raft.commit() {
            let membership = self.raft.committed_membership().clone();
            let term = self.raft.log().term_at(self.applied)?;
            Some(Snapshot { index: self.applied, term, membership })
        } else {
            self.raft.snapshot_at(self.applied)
        }
    }

    fn arm_overdue(&self, cx: &mut Context<'_>) {
        if !self.readable.is_empty() || !self.committed.is_empty() {
            cx.arm_overdue(self.group);
        }
    }

    fn give_up_committed(&mut self, upto: Index) {
        while let Some((_, id)) = self.committed.pop_front_if(|(at, _)| *at <= upto) {
            self.answers.push((id, Err(Failure::Unknown)));
        }
    }

    fn halt(&mut self, why: String) {
        self.halted = Some((self.applied.next(), why));
    }

    /// From here on the replica only votes and acknowledges, until a snapshot replaces its state.
    pub(crate) fn give_up_state(&mut self, error: EngineError, cx: &mut Context<'_>) {
        if self.failed.is_none() {
            self.failed = Some(error);
            self.memory.suspend();
            self.note_damage();
            // A mirror gets a base from the archive instead.
            if self.mirror.is_none() {
                self.with_raft(cx, |raft, config, out| raft.request_snapshot(config, out));
            }
        }
    }
}
