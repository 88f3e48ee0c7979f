//! A node's replica of root.

use std::collections::VecDeque;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{GroupId, Input, NodeId, RequestId, SortedMap};
use quorate_engine::AnyEngine;
use quorate_kv::request::Revision;
use quorate_kv::store::Store;
use quorate_kv::watch::{History, Known};
use quorate_multiraft::archive::{ArchivedGroups, LogPosition, ROOT_KIND};
use quorate_multiraft::backup::{Description, Exported};
use quorate_multiraft::host::Signal;
use quorate_multiraft::host::readiness::Vote;
use quorate_multiraft::{
    self as multiraft, Context, Failure, Groups, Notice, Replica, RootState, care,
};
use quorate_raft::{self as raft, Raft, Refusal};

use crate::balancing::Balancing;
use crate::error::Error;
use crate::leases::LeaseTime;
use crate::long_polls::{HistoryOf, LongPolls};
use crate::members::MembershipRequests;
use crate::names::Names;
use crate::standby::Standby;
use crate::state::State;
use crate::{Admitted, Answer, Config, storage};

/// A replica of root.
pub struct Root {
    group: GroupId,
    pub(crate) config: Arc<Config>,
    pub(crate) replica: Replica<State>,
    answers: VecDeque<(RequestId, Answer)>,
    /// Whether it has acted since [`Root::take_state`].
    has_stepped: bool,
    /// Whether the store had written all deletions at the last tick.
    had_written_deletions: bool,
    /// Whether the directory had a fence at the last tick.
    was_fenced: bool,
    /// For how long this node has known a leader, but has lacked the level that its registry needs.
    pub(crate) awaited_registry: Duration,
    /// The last membership in which a member was found to run an earlier version.
    pub(crate) mixed_members: Option<Arc<raft::Membership>>,
    pub(crate) names: Names,
    pub(crate) standby: Option<Box<Standby>>,
    pub(crate) lease_time: LeaseTime,
    pub(crate) balancing: Balancing,
    pub(crate) long_polls: LongPolls,
    pub(crate) membership_requests: MembershipRequests,
}

/// The groups that a node's configuration names: root in the first event loop, and none in the others.
pub struct Roots(pub SortedMap<GroupId, Root>);

impl Root {
    /// Starts the replica from its log and its engine.
    pub fn recover(
        group: GroupId,
        (config, hosting): (Arc<Config>, Arc<multiraft::Config>),
        durable: raft::Durable,
        engine: AnyEngine,
        cx: &mut Context<'_>,
    ) -> Self {
        let opened = storage::open(engine, &config, |store| State::new(store, config.clone()));
        let standby = hosting.is_standby.then(Box::default);
        let replica = Replica::recover(group, hosting, durable, opened, None, cx);
        let mut root = Root {
            group,
            config,
            membership_requests: MembershipRequests::new(&replica.raft),
            replica,
            answers: VecDeque::new(),
            has_stepped: false,
            had_written_deletions: false,
            was_fenced: false,
            awaited_registry: Duration::ZERO,
            mixed_members: None,
            names: Names::default(),
            standby,
            lease_time: LeaseTime::default(),
            balancing: Balancing::default(),
            long_polls: LongPolls::default(),
        };
        root.after_step(cx);
        root
    }

    /// The Raft member.
    pub fn raft(&self) -> &Raft {
        &self.replica.raft
    }

    /// The store.
    pub fn store(&self) -> &Store {
        &self.replica.state.store
    }

    /// The store, to take a view of it.
    pub fn store_mut(&mut self) -> &mut Store {
        &mut self.replica.state.store
    }

    /// The engine, once the node has stopped.
    pub fn into_engine(self) -> AnyEngine {
        self.replica.state.store.into_engine()
    }

    /// See [`Replica::why_unusable`].
    pub fn why_unusable(&self) -> Option<Error> {
        let lacks_point = self.standby.as_ref().is_some_and(|it| !it.has_had_point());
        self.replica.why_unusable().map(Error::from).or(lacks_point.then_some(Error::NoLeader))
    }

    /// See [`Replica::spread_commit`].
    pub fn spread_commit(&mut self, cx: &mut Context<'_>) {
        self.replica.spread_commit(cx);
    }

    /// See [`Replica::info`].
    pub fn info(&self) -> care::ReplicaInfo {
        self.replica.info(None)
    }

    /// See [`Replica::care`].
    pub fn care(&mut self, task: care::Task, cx: &mut Context<'_>) -> care::Answer {
        self.replica.care(task, cx)
    }

    /// Whether an alarm says that the members' data differ, so that nothing may change.
    pub fn is_corrupt(&self) -> bool {
        self.membership_requests.alarms().is_corrupt()
    }

    /// The settings of root.
    pub fn config(&self) -> &Config {
        &self.config
    }

    /// Counts the memberships that have come into force; 0 while there never was one.
    pub fn members_version(&self) -> u64 {
        self.membership_requests.version()
    }

    /// What shards need to know of root, if that may have changed since the last call.
    pub fn take_state(&mut self) -> Option<RootState> {
        let has_stepped = std::mem::take(&mut self.has_stepped);
        let own = self.standby.as_ref().map(|it| &it.directory);
        has_stepped.then(|| RootState {
            incarnation: self.raft().incarnation(),
            run: self.raft().boot(),
            is_run_durable: self.raft().is_run_durable(),
            members: self.raft().committed_membership().clone(),
            level: self.store().level().0,
            directory_version: own
                .map_or_else(|| self.store().directory_version(), |it| it.version),
            directory: own.unwrap_or(&self.replica.state.directory.current).clone(),
        })
    }

    /// Whether [`Root::take_answer`] has an answer.
    pub fn has_answers(&self) -> bool {
        !self.answers.is_empty()
    }

    /// The next answer to a request of [`Root::submit`].
    pub fn take_answer(&mut self) -> Option<(RequestId, Answer)> {
        self.answers.pop_front()
    }

    /// Goes on with a request that was checked. Exactly one answer follows.
    pub fn submit(&mut self, id: RequestId, admitted: Admitted, cx: &mut Context<'_>) {
        match admitted {
            Admitted::Answer(answer) => return self.answers.push_back((id, answer)),
            Admitted::Propose(_) if self.standby.is_some() => {
                return self.answers.push_back((id, self.done(Err(Error::Fenced))));
            }
            Admitted::Propose(entry) => self.replica.propose(self.names.rename(id), entry, cx),
            Admitted::Read(user, query) => self.replica.read(id, (user, query), cx),
            Admitted::Control(request) => self.replica.control(id, request, cx),
            Admitted::Kept => {
                return self.membership_requests.finish(&self.replica.raft, &mut self.answers);
            }
        }
        self.after_step(cx);
    }

    /// Takes a step of garbage collection.
    pub fn collect_garbage(&mut self, cx: &mut Context<'_>) {
        if self.failure().is_none() && !self.replica.is_stalled() {
            match self.replica.state.collect_garbage() {
                Ok(true) => cx.arm_collect(),
                Ok(false) => {}
                Err(error) => self.replica.fail(error, cx),
            }
            self.gather_answers();
        }
    }

    pub(crate) fn history(&mut self) -> Result<History, Error> {
        self.why_unusable().map_or(Ok(()), Err)?;
        Ok(History::new(self.raft().term().0, self.store_mut().prepare_changes()))
    }

    /// The changes of some keys after a revision, if they need no view of the store.
    pub(crate) fn history_in_memory(&mut self, of: HistoryOf, after: Revision) -> Option<History> {
        if of == HistoryOf::AllKeys || self.why_unusable().is_some() {
            return None;
        }
        History::of_reserved_keys(self.raft().term().0, self.store_mut(), after)
    }

    fn tick(&mut self, cx: &mut Context<'_>) {
        self.replica.retry(cx);
        self.count_time();
        self.revoke_overdue(cx);
        self.count_silences();
        self.balancing.impaired.clone_from(cx.host.impaired());
        self.count_wait_for_registry();
        // Earlier versions refuse a disk with unwritten deletions.
        let has_written = self.failure().is_none() && !self.store().has_unwritten_deletions();
        if !std::mem::replace(&mut self.had_written_deletions, has_written) && has_written {
            self.replica.flush();
        }
        // After a restart, the node must know of a fence before it has found a leader.
        let is_fenced = self.replica.state.directory.current.catalog().write_fence().is_some();
        if !std::mem::replace(&mut self.was_fenced, is_fenced) && is_fenced {
            self.replica.flush();
        }
        self.replica.tick(cx);
        self.after_step(cx);
    }

    pub(crate) fn after_step(&mut self, cx: &mut Context<'_>) {
        self.has_stepped = true;
        self.read_own_records();
        if std::mem::take(&mut self.replica.state.has_compacted) {
            // Most compactions leave little behind, and are done with one step.
            self.collect_garbage(cx);
        }
        if self.store().has_garbage() {
            cx.arm_collect();
        }
        self.gather_answers();
        self.answer_long_polls();
        self.membership_requests.finish(&self.replica.raft, &mut self.answers);
        if self.membership_requests.has_waiting() {
            cx.arm_overdue(self.group);
        }
    }

    fn gather_answers(&mut self) {
        let term = self.raft().term().0;
        let failed = |failure: Failure| Answer::Done { term, outcome: Err(failure.into()) };
        let (_, state, results) = self.replica.parts();
        let results = results.drain(..);
        let answers =
            results.filter_map(|(id, it)| Some((id, it.transpose()?.unwrap_or_else(failed))));
        for (id, answer) in answers.chain(state.late_answers.drain(..)) {
            self.answers.push_back((self.names.original(id), answer));
        }
        for (id, response) in self.replica.control_answers.drain(..) {
            let answer = match self.membership_requests.take(id, response) {
                None => continue,
                Some((_, raft::Response::Transferring)) => Answer::Transfer(Ok(())),
                Some((_, raft::Response::Refused(Refusal::NotLeader { .. }))) => {
                    Answer::Transfer(Err(Error::NotLeader))
                }
                Some((_, raft::Response::Refused(Refusal::NoSuchMember))) => {
                    Answer::Transfer(Err(Error::MemberNotFound))
                }
                Some((_, other)) => failed(Failure::of(other)),
            };
            self.answers.push_back((id, answer));
        }
    }

    fn answer_long_polls(&mut self) {
        if self.why_unusable().is_some() || self.replica.is_between_points() {
            return;
        }
        let mut whole = None;
        for (known, id, of) in self.long_polls.take(Known::of(self.store())) {
            let history = match self.history_in_memory(of, known) {
                Some(history) => Ok(history),
                None => whole.get_or_insert_with(|| self.history()).clone(),
            };
            self.answers.push_back((id, Answer::History(history)));
        }
    }
}

/// The methods that only read are those of any replica.
impl Deref for Root {
    type Target = Replica;

    fn deref(&self) -> &Replica {
        &self.replica
    }
}

impl Roots {
    fn with<T>(
        &mut self,
        group: GroupId,
        cx: &mut Context<'_>,
        act: impl FnOnce(&mut Root, &mut Context<'_>) -> T,
    ) -> Option<T> {
        let root = self.0.get_mut(&group)?;
        let result = act(root, cx);
        root.after_step(cx);
        Some(result)
    }
}

impl ArchivedGroups for Roots {
    fn positions(&self, host: &multiraft::Host) -> Vec<LogPosition> {
        let position = |root: &Root| {
            let (keys, revision) = (root.store().live_keys() as u64, root.store().revision().0);
            root.replica.log_position(
                ROOT_KIND,
                Description { keys, revision, ..Description::default() },
                host,
            )
        };
        self.0.values().map(position).collect()
    }

    fn view(
        &mut self,
        group: GroupId,
        _: &multiraft::Host,
        withhold: fn(&[u8]) -> Bytes,
    ) -> Option<Exported> {
        self.0.get_mut(&group)?.replica.base_view(ROOT_KIND, |state, bytes| {
            state.store.snapshot_without_secrets(bytes, &withhold)
        })
    }

    fn resume_commits(&mut self, group: GroupId, cx: &mut Context<'_>) {
        self.with(group, cx, |root, cx| root.replica.resume_commits(cx));
    }
}

impl Groups for Roots {
    fn raft(&self, group: GroupId) -> Option<&Raft> {
        self.0.get(&group).map(Root::raft)
    }

    fn step(&mut self, group: GroupId, input: Input<Raft>, cx: &mut Context<'_>) {
        self.with(group, cx, |root, cx| {
            let is_watched = root.long_polls.awaits_keys()
                && !root.config.mutants().has("defers_beside_a_watch");
            root.replica.step_or_defer(input, is_watched, cx);
        });
    }

    fn apply_deferred(&mut self, group: GroupId, cx: &mut Context<'_>) {
        self.with(group, cx, |root, cx| root.replica.apply_deferred(cx));
    }

    fn give_up_overdue(&mut self, group: GroupId, cx: &mut Context<'_>) {
        self.with(group, cx, |root, cx| {
            root.membership_requests.give_up_overdue(&mut root.answers);
            root.replica.give_up_overdue(cx);
        });
    }

    fn rewrite_log(&mut self, group: GroupId, bytes_max: usize, cx: &mut Context<'_>) {
        self.with(group, cx, |root, cx| root.replica.rewrite_log(bytes_max, cx));
    }

    fn check_vote(&mut self, group: GroupId, cx: &mut Context<'_>) -> Option<Vote> {
        self.with(group, cx, |root, cx| root.replica.check_vote(cx))?
    }

    fn request_transfer(&mut self, group: GroupId, to: NodeId, cx: &mut Context<'_>) {
        self.with(group, cx, |root, cx| root.replica.transfer_leadership(to, cx));
    }

    fn resign(&mut self, group: GroupId, cx: &mut Context<'_>) {
        self.with(group, cx, |root, cx| root.replica.resign(cx));
    }

    fn signal(&mut self, signal: Signal, cx: &mut Context<'_>) {
        match signal {
            Signal::Tick => self.0.values_mut().for_each(|root| root.tick(cx)),
            Signal::Notice(from, Notice::WhatIsHeld { group }) => {
                self.with(group, cx, |root, cx| root.replica.on_inquiry(from, cx));
            }
            Signal::Notice(from, Notice::Holds { group, held }) => {
                self.with(group, cx, |root, cx| root.replica.on_held(from, held, cx));
            }
            _ => {}
        }
    }
}
