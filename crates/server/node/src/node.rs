//! One node of the database as one state machine: the shards that it hosts, each a Raft group with a store.
//!
//! *Follow one write.* An API sends it to [`Node`], which checks the command, encodes it and proposes it to the shard's Raft.
//! Raft carries it to the leader, into the logs of a majority, and back as a committed entry. Every replica applies the entry
//! to its store. The node that was asked answers.
//!
//! Answers leave early ([`Out::reply_early`]): each is about committed entries, which a majority holds durably, or says that
//! nothing was done. Neither depends on this node's own disk. So a node whose disk is full still answers.

use std::sync::Arc;

use quorate_core::{
    GroupId, Input, NodeId, Out, Protocol, RequestId, SortedMap, SortedSet, UnixMillis,
};
use quorate_duties::Call;
use quorate_duties::busy_loops::AwaitBusyMembers;
use quorate_duties::event_loops::{AwaitHandovers, AwaitRoot, Care, GetRoot, RootState};
use quorate_engine::{AnyEngine, EngineError};
use quorate_etcd_keyspace::client::AwaitParcel;
use quorate_etcd_keyspace::{Progress, RangeShard, Ranges};
use quorate_kafka_groups::{self as groups, Coordinators};
use quorate_kafka_keyspace::hosting as kafka;
use quorate_kafka_log::{Partition, Partitions, Volume};
use quorate_kv::request::Level;
use quorate_multiraft::activity::Observer;
use quorate_multiraft::directory::{Directory, Kind};
use quorate_multiraft::host::handover::Handover;
use quorate_multiraft::{
    Context, Envelope, GUEST, Groups, Host, Notice, ROOT, Record, Replica, Timer, Volumes, care,
    member,
};
use quorate_raft::Raft;
use quorate_redis_duties::SlotCommand;
use quorate_redis_duties::key_counts::AwaitQuestions;
use quorate_redis_eventual::EventualHost;
use quorate_redis_keyspace::{SlotShard, Slots};
use quorate_root::{Root, Roots};

use crate::service::{NodeRequest, NodeResponse};
use crate::{Config, Durable};

/// The names of all deliberate bugs that [`Config::raft`]'s mutants can switch on in this crate's own code.
pub const MUTANTS: &[&str] = &[
    "applies_twice_after_restart",
    "reads_without_waiting",
    "deaf_to_newer",
    "skips_unknown_command",
    "gives_up_good_state",
    "answers_without_state",
    "raises_level_for_most",
    "announcements_outlive_their_run",
    "goes_on_behind_newer_level",
    "raises_level_after_it_was_judged",
    "quiet_groups_keep_the_log",
    "misses_no_peer",
    "deposes_a_busy_leader",
];

/// The checks of all keyspaces before a member is removed.
pub const REMOVAL_CHECKS: &[&dyn quorate_members::removal_check::RemovalCheck] = &[
    &quorate_redis_duties::SlotsRemovalCheck,
    &quorate_etcd_keyspace::client::RangeReader,
    &quorate_redis_eventual::RingRemovalCheck,
];

/// One event loop of a node.
pub struct Node {
    pub(crate) host: Host,
    pub(crate) models: Models,
}

/// All that has replicas on the host.
pub(crate) struct Models {
    pub(crate) roots: Roots,
    pub(crate) slots: Slots,
    pub(crate) ranges: Ranges,
    pub(crate) partitions: Partitions,
    pub(crate) coordinators: Coordinators,
    /// The host's one machine that is no Raft group.
    pub(crate) guest: EventualHost,
    /// The calls of [`Care`] that wait for a step of garbage collection in a Redis shard.
    pub(crate) collections: SortedSet<RequestId>,
    /// The call of [`AwaitRoot`] that waits, with the state that it knows.
    pub(crate) root_poll: Option<(RequestId, RootState)>,
    /// The answers of this step.
    pub(crate) answers: Vec<(RequestId, NodeResponse)>,
}

impl Node {
    /// The replica of root, or of another group of the configuration.
    pub fn shard(&self, group: GroupId) -> Option<&Root> {
        self.models.roots.0.get(&group)
    }

    /// All such replicas.
    pub fn shards(&self) -> impl Iterator<Item = (GroupId, &Root)> {
        self.models.roots.0.iter().map(|(group, root)| (*group, root))
    }

    /// The replica of a Redis shard.
    pub fn slot_shard(&self, group: GroupId) -> Option<&SlotShard> {
        self.models.slots.shards.get(group)
    }

    /// All replicas of Redis shards.
    pub fn slot_shards(&self) -> impl Iterator<Item = (GroupId, &SlotShard)> {
        self.models.slots.shards.iter()
    }

    /// All replicas of etcd shards.
    pub fn range_shards(&self) -> impl Iterator<Item = (GroupId, &RangeShard)> {
        self.models.ranges.shards.iter()
    }

    /// The machine of eventual keys. There is none until a prefix is declared.
    pub fn eventual(&self) -> Option<&quorate_eventual::Eventual> {
        self.models.guest.machine()
    }

    /// The replica of a partition.
    pub fn partition(&self, group: GroupId) -> Option<&Replica<Partition>> {
        self.models.partitions.shards.get(group)
    }

    /// All replicas of partitions.
    pub fn partitions(&self) -> impl Iterator<Item = (GroupId, &Replica<Partition>)> {
        self.models.partitions.shards.iter()
    }

    /// The replica of a coordinator.
    pub fn coordinator(&self, group: GroupId) -> Option<&groups::GroupShard> {
        self.models.coordinators.shards.get(group)
    }

    /// All replicas of coordinators.
    pub fn coordinators(&self) -> impl Iterator<Item = (GroupId, &groups::GroupShard)> {
        self.models.coordinators.shards.iter()
    }

    /// The Raft members of all replicas.
    pub fn rafts(&self) -> impl Iterator<Item = &Raft> {
        self.models.rafts()
    }

    /// The Raft member of a group's replica.
    pub fn raft(&self, group: GroupId) -> Option<&Raft> {
        let Models { roots, slots, ranges, partitions, coordinators, .. } = &self.models;
        let owners: [&dyn Groups; 5] =
            [roots, &*slots.shards, &*ranges.shards, &*partitions.shards, &*coordinators.shards];
        owners.into_iter().find_map(|owner| owner.raft(group))
    }

    /// What the replicas share.
    pub fn host(&self) -> &Host {
        &self.host
    }

    /// Sets or removes the observer of the node's [activities](crate::activity).
    pub fn set_observer(&self, observer: Option<Observer>) {
        self.host.set_observer(observer);
    }

    /// Which shards there are, as far as this node knows.
    pub fn directory(&self) -> &Directory {
        self.host.directory()
    }

    /// Why a state could not be read when the node started, though no damage is known. It must not run then: it would give
    /// root's state up for another member's, and all members may have the same trouble.
    pub fn why_unread(&self) -> Option<&EngineError> {
        let root =
            self.shards().find_map(|(_, it)| it.failure().filter(|error| !error.is_damage()));
        root.or(self.models.why_unread())
    }

    /// Why this node can never serve: root's state is damaged or missing, and there is no other replica. A shard in that
    /// state does not keep the rest from serving.
    pub fn why_unservable(&self) -> Option<String> {
        self.shards()
            .find_map(|(group, root)| Some(format!("shard {group}: {}", root.why_unservable()?)))
    }

    /// Why this node must stop: its version cannot apply what the cluster has agreed upon, or a shard from before its start
    /// [cannot be read](Node::why_unread).
    pub fn why_halted(&self) -> Option<String> {
        let Models { slots, ranges, partitions, coordinators, .. } = &self.models;
        let unread = self.models.why_unread().map(ToString::to_string);
        unread
            .or_else(|| self.shards().find_map(|(_, root)| root.why_halted()))
            .or_else(|| slots.shards.why_halted())
            .or_else(|| ranges.shards.why_halted())
            .or_else(|| partitions.shards.why_halted())
            .or_else(|| coordinators.shards.why_halted())
            .or_else(|| self.models.guest.why_halted())
    }

    /// The cluster's feature level.
    pub fn level(&self) -> Level {
        self.shards().map(|(_, root)| root.store().level()).max().unwrap_or_default()
    }

    /// The engines and the partitions of a node that has stopped, to be flushed.
    pub fn into_volumes(self) -> (SortedMap<GroupId, AnyEngine>, SortedMap<GroupId, Volume>) {
        let Models { roots, slots, ranges, partitions, coordinators, guest, .. } = self.models;
        let roots = roots.0.into_iter().map(|(group, root)| (group, root.into_engine()));
        let engines = roots.chain(slots.shards.into_volumes()).chain(ranges.shards.into_volumes());
        let engines = engines.chain(coordinators.shards.into_volumes()).chain(guest.into_volume());
        (engines.collect(), partitions.shards.into_volumes().collect())
    }

    /// Counts up whenever the members or their peer URLs change; 0 while there are no members.
    pub fn peers_version(&self) -> u64 {
        match self.shards().next() {
            Some((_, root)) => root.members_version(),
            None => self.host.members_version(),
        }
    }

    /// The members, and where their peers reach them.
    pub fn peer_urls(&self) -> SortedMap<NodeId, Vec<String>> {
        let newest = self.shards().next().map(|(_, root)| root.raft().membership());
        member::peer_urls(newest.unwrap_or(&self.host.root().members))
    }

    /// The number of messages that were invalid, or came for groups that are not here.
    pub fn nonsense(&self) -> u64 {
        self.host.invalid_inputs()
    }

    /// The number of messages that were of a kind which this version doesn't know.
    pub fn unread(&self) -> u64 {
        self.host.unread()
    }
}

impl Models {
    pub(crate) fn owners(&mut self) -> [&mut dyn Groups; 5] {
        let Models { roots, slots, ranges, partitions, coordinators, .. } = self;
        [
            roots,
            &mut *slots.shards,
            &mut *ranges.shards,
            &mut *partitions.shards,
            &mut *coordinators.shards,
        ]
    }

    fn rafts(&self) -> impl Iterator<Item = &Raft> {
        let slots = self.slots.shards.iter().map(|(_, it)| it.raft());
        let ranges = self.ranges.shards.iter().map(|(_, it)| it.raft());
        let partitions = self.partitions.shards.iter().map(|(_, it)| it.raft());
        let coordinators = self.coordinators.shards.iter().map(|(_, it)| it.raft());
        let roots = self.roots.0.values().map(Root::raft);
        roots.chain(slots).chain(ranges).chain(partitions).chain(coordinators)
    }

    /// Why a shard from before the start cannot be read.
    fn why_unread(&self) -> Option<&EngineError> {
        let others = self.slots.shards.why_unread().or(self.ranges.shards.why_unread());
        others.or(self.partitions.shards.why_unread()).or(self.coordinators.shards.why_unread())
    }

    pub(crate) fn adjust_clock(&mut self, cx: &mut Context<'_>) {
        let was_agreed = cx.host.clock().was_agreed();
        cx.host.adjust_clock(&mut self.slots.shard_times());
        self.slots.on_clock_adjusted(was_agreed, cx);
    }

    fn deliver(&mut self, from: NodeId, message: Envelope, cx: &mut Context<'_>) {
        let arrived_at = UnixMillis(message.arrived_at_ms);
        cx.host.note_time(arrived_at);
        self.slots.advance_time(cx.host);
        for notice in cx.on_envelope(&mut self.owners(), from, message) {
            match notice {
                Notice::Guest { message } => {
                    self.guest.note_time(arrived_at, cx.host);
                    self.guest.on_message(from, message, cx);
                }
                Notice::ClockProbe { sent } => cx.host.on_clock_probe(from, sent),
                Notice::ClockReply(reply) => {
                    cx.host.on_clock_reply(from, reply);
                    self.adjust_clock(cx);
                }
                notice => self.slots.on_notice(notice),
            }
        }
    }

    fn on_lost(&mut self, peer: NodeId, cx: &mut Context<'_>) {
        self.slots.drop_listeners_of(peer);
        self.slots.expire_locks_of(peer);
        cx.on_lost(&mut self.owners(), peer);
        self.guest.on_lost(peer, cx);
    }

    /// Takes an input that another loop of this node has passed on, as a step of its own.
    pub(crate) fn on_handover(&mut self, input: Handover, cx: &mut Context<'_>) {
        match input {
            Handover::Envelope(from, envelope) => {
                cx.host.note_handed_over(from, &envelope);
                self.deliver(from, envelope, cx);
            }
            Handover::Lost(peer) => self.on_lost(peer, cx),
            Handover::News(peer, news) => {
                if let Some(envelope) = cx.on_sibling_news(&self.owners(), peer, news) {
                    self.deliver(peer, envelope, cx);
                }
            }
            Handover::Model(message) => self.slots.adopt_child(message),
        }
        self.run(cx);
    }

    fn on_timer(&mut self, timer: Timer, cx: &mut Context<'_>) {
        cx.on_timer(&mut self.owners(), timer);
        match timer {
            Timer::Tick => {
                cx.tick_archive(&mut self.archived());
                self.run(cx);
                self.slots.tick(cx);
                kafka::tick(&mut self.partitions, cx);
                self.ranges.tick(self.roots.0.get(&ROOT), cx);
                self.guest.tick(cx);
            }
            Timer::Flush => {
                self.roots.0.get(&ROOT).into_iter().for_each(|root| self.ranges.flush(root, cx))
            }
            Timer::Collect => {
                self.ranges.collect_garbage(cx);
                self.roots.0.values_mut().for_each(|root| root.collect_garbage(cx));
            }
            Timer::Model(Kind::SLOTS) => self.slots.on_timer(cx),
            Timer::Model(Kind::GUEST) => self.guest.work(cx),
            Timer::Model(Kind::RANGES) => self.ranges.on_timer(cx),
            _ => {}
        }
    }

    /// Lets the shards follow root, and all requests go on as far as they can.
    pub(crate) fn run(&mut self, cx: &mut Context<'_>) {
        self.slots.advance_time(cx.host);
        loop {
            if let Some(state) = self.roots.0.get_mut(&ROOT).and_then(Root::take_state) {
                cx.follow(&mut self.owners(), state);
            }
            while let Some((id, answer)) = self.roots.0.values_mut().find_map(Root::take_answer) {
                self.pass_on(id, answer, cx);
            }
            match self.ranges.run(self.roots.0.get_mut(&ROOT), cx) {
                Progress::Idle => break,
                Progress::Made => {}
                Progress::Answer(id, answer) => self.pass_on(id, answer, cx),
                Progress::Reply(id, reply) => self.answers.push((id, reply)),
            }
        }
        while let Some((id, parcel)) = self.ranges.take_parcel(self.roots.0.get(&ROOT), cx.host) {
            self.answers.push((id, AwaitParcel::answer(parcel)));
        }
        loop {
            while let Some((id, result)) = self.slots.run(cx) {
                let answer = match self.collections.remove(&id) {
                    true => Care::answer(
                        result.map_or(care::Answer::Unusable, |_| care::Answer::NotYet),
                    ),
                    false => SlotCommand::answer(result.map_err(Into::into)),
                };
                self.answers.push((id, answer));
            }
            let Some((id, questions)) = self.slots.begin_census(cx) else { break };
            self.answers.push((id, AwaitQuestions::answer(questions)));
        }
        kafka::run(&mut self.partitions, &mut self.coordinators, &mut self.answers, cx);
        self.guest.run(&self.roots, &mut self.answers, cx);
        if let Some((id, members)) = cx.host.take_busy_news() {
            self.answers.push((id, AwaitBusyMembers::answer(members)));
        }
    }
}

// `inline(never)` shortens builds: a crate reuses a dependency's copy of such a generic function. The tests of `quorate-trial`
// reuse the node of their library.
impl Protocol for Node {
    type Config = Config;
    type Message = Envelope;
    type Timer = Timer;
    type Record = Record;
    type Durable = Durable;
    type Request = NodeRequest;
    type Response = NodeResponse;

    fn fold(durable: &mut Durable, number: u64, record: Record) {
        durable.logs.fold(number, record);
    }

    #[inline(never)]
    fn recover(config: &Config, durable: Durable, out: &mut Out<'_, Self>) -> Self {
        let (with_volumes, synced) = (durable.groups(), out.persisted());
        let Durable { mut logs, mut engines, factory, partitions, partition_factory } = durable;
        let (of_root, hosting) = (Arc::new(config.of_root()), Arc::new(config.of_host()));
        let mut host =
            Host::start(hosting, with_volumes, &logs, out).with_layout(config.layout.clone());
        host.expect_clock_readings(config.has_clock_readings);
        host.repair_rate = config.repair_rate.clone();
        host.shard_elections = config.shard_elections.clone();
        let mut cx = Context::new(&mut host, out);
        let recover = |group: &GroupId| {
            let engine = engines.remove(group).expect("a shard was given no engine");
            let log = logs.groups.remove(group).unwrap_or_default();
            (
                *group,
                Root::recover(
                    *group,
                    (of_root.clone(), Arc::new(config.of_root_replica())),
                    log,
                    engine,
                    &mut cx,
                ),
            )
        };
        let roots = Roots(config.groups.iter().map(recover).collect());
        let found = (engines.remove(&GUEST), std::mem::take(&mut logs.guest));
        let volumes = Volumes::new(factory, engines, &mut logs);
        let of_machine = quorate_eventual::Config {
            me: config.raft.me,
            tick_interval: config.upkeep_interval,
            ..config.eventual.clone()
        };
        let is_active = cx.host.is_home_of_guest() && !config.is_offline;
        let guest =
            EventualHost::recover(of_machine, is_active, found, volumes.clone(), synced, &mut cx);
        let slots = Slots::new(config.of_shards(), config.of_redis(), volumes.clone());
        let ranges =
            Ranges::new(of_root, config.of_ranges(), volumes.clone(), config.answer_bytes_max);
        let options =
            groups::Options { state_bytes_max: config.coordinator_bytes_max, ..Default::default() };
        let own = &config.broker_settings;
        let coordinators = Coordinators::new(config.of_shards(), options, own.clone(), volumes);
        let volumes = Volumes::new(partition_factory, partitions, &mut logs);
        let partitions = Partitions::new(config.of_partitions(), own.clone(), volumes);
        let mut models = Models {
            roots,
            slots,
            ranges,
            partitions,
            coordinators,
            guest,
            collections: SortedSet::new(),
            root_poll: None,
            answers: Vec::new(),
        };
        models.run(&mut cx);
        cx.end_step();
        Node { host, models }
    }

    #[inline(never)]
    fn step(&mut self, _: &Config, input: Input<Self>, out: &mut Out<'_, Self>) {
        let (models, mut cx) = (&mut self.models, Context::new(&mut self.host, out));
        match input {
            Input::Deliver { from, mut message } => {
                cx.host.hand_over(&models.owners(), from, &mut message);
                models.deliver(from, message, &mut cx);
            }
            Input::Fire(timer) => models.on_timer(timer, &mut cx),
            Input::Ask { id, request } => models.ask(id, request, &mut cx),
            Input::Synced { upto } => {
                cx.on_synced(&mut models.owners(), upto);
                models.guest.on_synced(upto, &mut cx);
            }
            Input::Lost { peer } => {
                cx.host.hand_over_loss(peer);
                models.on_lost(peer, &mut cx);
            }
        }
        models.run(&mut cx);
        cx.end_step();
        let root = self.host.root();
        if let Some((id, known)) = models.root_poll.take_if(|(_, known)| !known.is_same(root)) {
            // As for `GetRoot` below. A full disk must not keep its alarm from the other loops, so only a new run waits.
            match (known.run, known.incarnation) == (root.run, root.incarnation) {
                true => out.reply_early(id, AwaitRoot::answer(root.clone())),
                false => out.reply(id, AwaitRoot::answer(root.clone())),
            }
        }
        while let Some((id, batch)) = self.host.take_handovers() {
            out.reply_early(id, AwaitHandovers::answer(care::Parcel::new(batch)));
        }
        for (id, answer) in models.answers.drain(..) {
            match answer.reply::<GetRoot>() {
                // The run and the incarnation must be durable in this log before the log of another loop depends on them.
                Some(_) => out.reply(id, answer),
                None => out.reply_early(id, answer),
            }
        }
        models.guest.reply(out);
    }

    fn view(&self) -> String {
        let roots = self.shards().map(|(group, root)| (group, root.view()));
        let slots = self.slot_shards().map(|(group, shard)| (group, shard.view()));
        let ranges = self.range_shards().map(|(group, shard)| (group, shard.view()));
        let partitions = self.partitions().map(|(group, shard)| (group, shard.view()));
        let coordinators = self.coordinators().map(|(group, shard)| (group, shard.view()));
        match &roots
            .chain(slots)
            .chain(ranges)
            .chain(partitions)
            .chain(coordinators)
            .collect::<Vec<_>>()[..]
        {
            [(_, only)] => only.clone(),
            all => all
                .iter()
                .map(|(group, view)| format!("{group} {view}"))
                .collect::<Vec<_>>()
                .join("; "),
        }
    }
}
