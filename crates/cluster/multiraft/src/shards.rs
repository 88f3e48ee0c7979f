//! The replicas of one data model on one event loop.
//!
//! [`Shards`] does what all models need, and leaves the rest to the model as [`Event`](crate::Event)s. At the end of each step
//! the model takes events until there are none. It does so through [`TypedShards`](crate::TypedShards), which documents the
//! methods that take or give its own types.
//!
//! Only *busy* replicas are ticked, so an idle shard costs almost nothing. A replica is busy from the moment that it applies an
//! entry until its state is durable. A model that has more to do for it calls [`Shards::wake`].

mod damaged;
mod halves;
mod leadership;
mod lifecycle;
pub(crate) mod members;
mod mirrors;
mod rebuild;
mod sizes;
mod space;
mod survey;
mod usage;

use std::collections::VecDeque;
use std::sync::Arc;

use quorate_core::{GroupId, Input, NodeId, SortedMap, SortedSet};
use quorate_engine::EngineError;
use quorate_raft::Raft;

use crate::directory::{Directory, Kind};
use crate::erased::{AnyEvent, AnyModel, AnyReplica, Opaque};
use crate::health::ReplicaReport;
use crate::host::Signal;
use crate::host::readiness::Vote;
use crate::router::Router;
use crate::volumes::AnyVolumes;
use crate::{Config, Context, Failure, Groups, Replica};
use leadership::Leadership;
pub use lifecycle::{FIRST_INDEX, first_marker};
use rebuild::Rebuild;

/// Once in so many ticks there is a *survey*, which also visits idle shards (`shards/survey.rs`).
pub const SURVEY_TICKS: u64 = 10;

/// The replicas of one data model.
pub struct Shards {
    pub(crate) config: Arc<Config>,
    pub(crate) kind: Kind,
    pub(crate) model: Box<dyn AnyModel>,
    volumes: AnyVolumes,
    pub(crate) replicas: SortedMap<GroupId, Box<dyn AnyReplica>>,
    pub(crate) router: Router,
    pub(crate) events: VecDeque<AnyEvent>,
    pub(crate) busy: SortedSet<GroupId>,
    leadership: SortedMap<GroupId, Leadership>,
    /// This loop's place among the node's data loops and their number, if there are several.
    place_among_loops: Option<(u32, u32)>,
    /// The halves of splits that have no leader yet.
    halves: SortedMap<GroupId, halves::Half>,
    /// The shards whose size is far from that in the directory, and for how many surveys it has been.
    resized: SortedMap<GroupId, u32>,
    /// The shards whose damage has come or gone since the directory has heard of it.
    unreported_damage: Vec<GroupId>,
    /// The first replicas of recovered shards, while they are being made.
    rebuilds: SortedMap<GroupId, Rebuild>,
    /// The groups that are kept only for a recovery. Their replicas hear no peer and serve no request.
    pub(crate) replaced: SortedSet<GroupId>,
    /// The volumes of planned ranges that may be on the disk, and have no replica.
    unstarted: SortedSet<GroupId>,
    /// The last directory by which replicas were created and removed.
    followed: Arc<Directory>,
    /// The groups whose replicas may not be as that directory wants them. All others need no visit until their entries change.
    unsettled: SortedSet<GroupId>,
    /// The dropped partitions whose replicas wait for their turn to be removed.
    dropped: VecDeque<GroupId>,
    survey: survey::ShardSurvey,
    measured: usage::Measurements,
    /// Whether a replica is yet to be recovered, created or removed.
    has_pending: bool,
    /// See [`Shards::take_news`].
    has_news: bool,
    unread: Option<EngineError>,
    halted: Option<String>,
    space: space::Space,
    ticks: u64,
}

impl Shards {
    pub(crate) fn new(
        mut config: Config,
        kind: Kind,
        model: Box<dyn AnyModel>,
        volumes: AnyVolumes,
    ) -> Self {
        // A replica learns its members from its first state or from its leader.
        (config.raft.bootstrap, config.raft.awaits_founders) = (Arc::default(), false);
        Shards {
            router: Router::new(kind, config.event_loop),
            config: Arc::new(config),
            kind,
            model,
            volumes,
            replicas: SortedMap::new(),
            events: VecDeque::new(),
            busy: SortedSet::new(),
            unstarted: SortedSet::new(),
            leadership: SortedMap::new(),
            halves: SortedMap::new(),
            place_among_loops: None,
            resized: SortedMap::new(),
            unreported_damage: Vec::new(),
            rebuilds: SortedMap::new(),
            replaced: SortedSet::new(),
            followed: Arc::default(),
            unsettled: SortedSet::new(),
            dropped: VecDeque::new(),
            survey: survey::ShardSurvey::default(),
            measured: usage::Measurements::default(),
            has_pending: false,
            has_news: false,
            unread: None,
            halted: None,
            space: space::Space::default(),
            ticks: 0,
        }
    }

    /// The settings of the replicas.
    pub fn config(&self) -> &Arc<Config> {
        &self.config
    }

    /// The replica of a shard.
    pub fn get(&self, group: GroupId) -> Option<&Replica> {
        Some(&**self.find(group)?)
    }

    pub(crate) fn find(&self, group: GroupId) -> Option<&dyn AnyReplica> {
        Some(&**self.replicas.get(&group)?)
    }

    pub(crate) fn find_mut(&mut self, group: GroupId) -> Option<&mut dyn AnyReplica> {
        Some(&mut **self.replicas.get_mut(&group)?)
    }

    /// All replicas.
    pub fn iter(&self) -> impl Iterator<Item = (GroupId, &Replica)> {
        self.replicas.iter().map(|(group, replica)| (*group, &***replica))
    }

    /// The number of ticks since the start.
    pub fn ticks(&self) -> u64 {
        self.ticks
    }

    /// Why a replica from before the start cannot be opened, though no damage is known. Its state is kept.
    pub fn why_unread(&self) -> Option<&EngineError> {
        self.unread.as_ref()
    }

    /// See [`Replica::why_halted`].
    pub fn why_halted(&self) -> Option<String> {
        self.halted.clone()
    }

    /// The volumes of the replicas that are not retained.
    pub(crate) fn close(self) -> Vec<(GroupId, Opaque)> {
        let replicas = self.replicas.into_iter().filter(|(_, it)| !it.state.is_retained());
        replicas.map(|(group, replica)| (group, self.model.close(replica.into_state()))).collect()
    }

    /// Has the next tick visit a replica.
    pub fn wake(&mut self, group: GroupId) {
        self.busy.insert(group);
    }

    /// Whether a replica has changed its data since the last call, was in trouble or without a leader, or has come or gone.
    /// A replica that is busy only for its model, such as for blocked clients, is no news.
    pub fn take_news(&mut self) -> bool {
        std::mem::take(&mut self.has_news)
    }

    /// Reports news that only the model knows, and that a duty must see.
    pub fn note_news(&mut self) {
        self.has_news = true;
    }

    /// The next thing for the model to handle.
    pub(crate) fn next_event(&mut self, cx: &mut Context<'_>) -> Option<AnyEvent> {
        self.follow_alarms(cx.host);
        loop {
            match self.events.pop_front()? {
                AnyEvent::Request { group, sender, ref command }
                    if !self.may_take(group, self.model.access(command), cx.host) =>
                {
                    self.answer(group, sender, Err(Failure::Unavailable), cx);
                }
                event @ AnyEvent::Request { group, .. } => {
                    if let Some(replica) = self.find_mut(group) {
                        replica.work.add_requests(1);
                    }
                    if cx.host.deferrals.has(group) {
                        self.apply_deferred(group, cx);
                    }
                    return Some(event);
                }
                AnyEvent::Transfer(group, to) => {
                    let to = self.get(group).map_or(to, |it| cx.host.transferee(&it.raft, to));
                    return Some(AnyEvent::Transfer(group, to));
                }
                event => return Some(event),
            }
        }
    }

    /// Lets a replica act, if it is here. An [`AnyEvent::Stepped`] follows.
    pub(crate) fn with<T>(
        &mut self,
        group: GroupId,
        cx: &mut Context<'_>,
        act: impl FnOnce(&mut Replica, &mut Context<'_>) -> T,
    ) -> Option<T> {
        self.with_any(group, cx, |replica, cx| act(replica, cx))
    }

    /// As [`Shards::with`], for the typed layer.
    pub(crate) fn with_any<T>(
        &mut self,
        group: GroupId,
        cx: &mut Context<'_>,
        act: impl FnOnce(&mut dyn AnyReplica, &mut Context<'_>) -> T,
    ) -> Option<T> {
        let (mut act, mut result) = (Some(act), None);
        self.visit(group, cx, &mut |replica, cx| result = act.take().map(|act| act(replica, cx)));
        result
    }

    /// The part of [`Shards::with`] that is the same for all closures.
    fn visit(
        &mut self,
        group: GroupId,
        cx: &mut Context<'_>,
        act: &mut dyn FnMut(&mut dyn AnyReplica, &mut Context<'_>),
    ) {
        let Some(replica) = self.replicas.get_mut(&group) else { return };
        let before = replica.applied();
        act(&mut **replica, cx);
        let replica: &Replica = replica;
        // Only a busy replica tries again what has failed.
        let is_stalled = replica.is_stalled() && !self.config.mutants().has("rests_while_stalled");
        if replica.applied() != before
            || is_stalled
            || replica.is_throttled
            || replica.has_entries_to_release()
        {
            self.busy.insert(group);
            self.has_news = true;
        }
        if replica.failure().is_some() || replica.keeps_damage() {
            self.measured.stale.insert(group);
            self.has_news = true;
        }
        if self.halted.is_none() {
            self.halted = replica.why_halted();
        }
        if replica.raft.is_leader() && self.router.note_led(group, replica.raft.term()) {
            self.announce_to_all(group, cx.host);
        }
        if !matches!(self.events.back(), Some(AnyEvent::Stepped(last)) if *last == group) {
            self.events.push_back(AnyEvent::Stepped(group));
        }
    }

    fn tick(&mut self, cx: &mut Context<'_>) {
        self.ticks += 1;
        self.has_news |= self.has_pending;
        self.forget_halves(cx.host);
        if self.has_pending {
            self.follow_directory(cx);
        }
        if self.ticks.is_multiple_of(SURVEY_TICKS) {
            self.survey(cx.host);
        }
        for group in std::mem::take(&mut self.busy) {
            let Some(is_at_rest) = self.with(group, cx, Self::maintain) else { continue };
            self.transfer_to_server(group, cx.host);
            let is_electing = self.campaign_if_new(group, cx);
            if self.change_members(group, cx) || is_electing || !is_at_rest {
                self.wake(group);
                self.has_news = true;
            } else if let Some(replica) = self.find_mut(group) {
                replica.shrink();
                // The replica may have been busy only between two surveys.
                self.survey.due.insert(group);
                self.measured.stale.insert(group);
            }
            self.events.push_back(AnyEvent::Tick(group));
        }
    }

    /// Returns whether the replica is at rest.
    fn maintain(replica: &mut Replica, cx: &mut Context<'_>) -> bool {
        let was_retained = replica.state.is_retained();
        replica.retry(cx);
        let is_retained = match replica.config.mutants().has("overlooks_a_split_that_was_retried") {
            true => was_retained,
            false => replica.state.is_retained(),
        };
        if is_retained {
            replica.yield_if_stalled(cx);
            return false;
        }
        replica.tick(cx);
        replica.is_at_rest()
    }
}

impl Groups for Shards {
    fn raft(&self, group: GroupId) -> Option<&Raft> {
        self.get(group).map(Replica::raft)
    }

    fn step(&mut self, group: GroupId, input: Input<Raft>, cx: &mut Context<'_>) {
        let is_stopped =
            cx.host.disk_pressure.stops_followers && !self.model.shares_space_of_root();
        if is_stopped && self.get(group).is_some_and(|it| it.brings_data(&input)) {
            self.with(group, cx, Replica::keep_to_leader);
        } else if !(self.replaced.contains(&group) && matches!(input, Input::Deliver { .. })) {
            let has_reader = self.has_open_request(group)
                && !self.config.mutants().has("defers_beside_a_request");
            self.with(group, cx, |replica, cx| replica.step_or_defer(input, has_reader, cx));
        }
    }

    fn apply_deferred(&mut self, group: GroupId, cx: &mut Context<'_>) {
        self.with(group, cx, Replica::apply_deferred);
    }

    fn give_up_overdue(&mut self, group: GroupId, cx: &mut Context<'_>) {
        self.with(group, cx, Replica::give_up_overdue);
    }

    fn rewrite_log(&mut self, group: GroupId, bytes_max: usize, cx: &mut Context<'_>) {
        self.with(group, cx, |replica, cx| replica.rewrite_log(bytes_max, cx));
        self.wake(group);
    }

    fn check_vote(&mut self, group: GroupId, cx: &mut Context<'_>) -> Option<Vote> {
        self.with(group, cx, Replica::check_vote)?
    }

    fn request_transfer(&mut self, group: GroupId, to: NodeId, _: &mut Context<'_>) {
        self.events.push_back(AnyEvent::Transfer(group, to));
    }

    fn resign(&mut self, group: GroupId, cx: &mut Context<'_>) {
        self.with(group, cx, Replica::resign);
    }

    fn continue_transfers(&mut self, group: GroupId, cx: &mut Context<'_>) {
        self.with(group, cx, Replica::transfer);
    }

    fn signal(&mut self, signal: Signal, cx: &mut Context<'_>) {
        match signal {
            Signal::Tick => self.tick(cx),
            Signal::Requests => self.tick_requests(cx),
            Signal::Split => self.hurry_halves(cx),
            Signal::Directory => {
                self.follow_directory(cx);
                self.route_waiting(cx);
            }
            Signal::Run => self.on_new_run(cx),
            Signal::Relay(from, relay) => self.on_relay(from, relay, cx),
            Signal::Notice(from, notice) => self.on_notice(from, notice, cx),
        }
    }

    fn kind(&self) -> Option<Kind> {
        Some(self.kind)
    }

    fn report_replicas(&self) -> Vec<ReplicaReport> {
        let report = |replica: &Replica| {
            let mut report = replica.report_with_remains(self.kind);
            if self.kind == Kind::SLOTS {
                report.bytes = if report.is_serving { replica.occupied_bytes() } else { 0 };
                report.data_loop = self.place_among_loops.map(|(own, _)| own);
                report.data_loops = self.place_among_loops.map_or(0, |(_, count)| count);
            }
            report
        };
        self.replicas.values().map(|it| report(it)).collect()
    }

    fn has_write_in_flight_to(&self, peer: NodeId) -> bool {
        self.router.has_write_in_flight_to(peer)
    }
}
