//! One node of the database as one state machine: the shards that it hosts, each a Raft group with a store.
//!
//! *Follow one write.* An API sends it to [`Node`], which checks the command, encodes it and proposes it to the shard's Raft.
//! Raft carries it to the leader, into the logs of a majority, and back as a committed entry. Every replica applies the entry
//! to its store. The node that was asked answers.
//!
//! All shards of a node share one timer for heartbeats and one for the end of a batch, so their messages to one peer leave in
//! one [`Envelope`]. Messages that may take long on their way have an envelope of their own. The records of all shards go into
//! one log, and one sync serves them all.
//!
//! Answers leave early ([`Out::reply_early`]): each is about committed entries, which a majority holds durably, or says that
//! nothing was done. Neither depends on this node's own disk. So a node whose disk is full still answers.
//!
//! Invariants: `applied <= commit` in every shard; a store is a function of the applied entries and of nothing else; a query is
//! answered from a store that holds everything that was acknowledged before the query was sent.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use quorate_core::{GroupId, Input, Mutants, NodeId, Out, Protocol, RequestId};
use quorate_engine::{Engine, EngineError, MemoryEngine};
use quorate_kv::request::{Level, TXN_OPERATIONS_MAX};
use quorate_kv::store::{DELETED_AT_ONCE, applied_in};
use quorate_raft::{self as raft, Raft};
use quorate_redis::script::Evaluator;

use crate::directory::{Directory, is_range};
use crate::drain::Drain;
use crate::effects::{EffectAdapter, Shared};
use crate::envelope::Envelope;
use crate::error::Error;
use crate::etcd::{Admitted, PlacementConfig, Shard};
use crate::event_loops::{self, EventLoop, RootState};
use crate::ranges::{RangeShard, Ranges};
use crate::releases::LogLength;
use crate::replica::birth::Opened;
use crate::service::{NodeRequest, NodeResponse, RequestBody, Status};
use crate::sleepers::Sleepers;
use crate::slots::{Found, SlotShard, Slots};
use crate::trees::{NoTrees, Trees};
use crate::{etcd, levels, wire};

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
];

/// The shard that holds the keyspace `default`, which the etcd API uses.
pub const DEFAULT_GROUP: GroupId = GroupId(1);

/// The pause between two steps of removing what compactions have put out of reach, or of writing a large deletion: about as
/// long as a step, so that these take no more than half of the event loop's time.
const COLLECT_INTERVAL: Duration = Duration::from_millis(2);

/// What a node knows before it starts.
#[derive(Clone, Debug)]
pub struct Config {
    /// The shards that this node hosts a replica of.
    pub groups: Vec<GroupId>,
    /// Which event loop of its process this is. Only the first has `groups`.
    pub event_loop: EventLoop,
    /// How many event loops the hash keyspace gets, if this node creates it.
    pub event_loops: u32,
    /// How each of them replicates.
    pub raft: raft::Config,
    /// What [`raft::Config::sleeps_after`] is for shards of the hash keyspace.
    pub slot_shards_sleep_after: Option<u32>,
    /// How often stores are looked after. Above [`quorate_kv::store::TICK_MS_MAX`], leases end late or never.
    pub upkeep_interval: Duration,
    /// After how many entries a store is made durable, however little they changed.
    pub flush_entries: u64,
    /// How many bytes may be new in a store until they are made durable. The first time, each member begins earlier.
    pub flush_bytes: u64,
    /// How long the log may be, in bytes, until replicas that need its oldest records write those again.
    pub log_bytes_max: u64,
    /// How large a store may be, in bytes, until no more writes are taken; none for as large as its disk.
    pub quota_bytes: Option<u64>,
    /// The shortest time to live of a lease; one that is granted for less lives as long as this.
    pub lease_ttl_seconds_min: i64,
    /// How many operations one block of a transaction may have.
    pub operations_max: usize,
    /// The most learners that do not wait to become voters. The leader's value counts for the cluster.
    pub learners_max: usize,
    /// The highest feature level that the node knows.
    pub level: Level,
    /// The highest feature level that the node needs. The cluster's level does not rise above what all members need, so that an
    /// upgrade can be undone as long as possible.
    pub level_needed: Level,
    /// How many keys the deletions of one turn write at once. More are written later, in steps.
    pub deleted_at_once: usize,
    /// How many changes a step of removing what compactions have put out of reach looks at. A step of writing deletions does
    /// as much work.
    pub collected_at_once: usize,
    /// How patient the placement of shards is.
    pub placement: PlacementConfig,
    /// What runs the scripts of the hash keyspace. Without one they are refused.
    pub evaluator: Option<&'static dyn Evaluator>,
    /// Whether the process sends [clock readings](event_loops::LoopRequest::Clock). Then no Redis command is executed before the
    /// clocks were compared. Otherwise the times of requests and envelopes count as they are.
    pub has_clock_readings: bool,
}

impl Config {
    /// The usual settings.
    pub fn new(groups: Vec<GroupId>, raft: raft::Config) -> Self {
        Config {
            groups,
            event_loop: EventLoop::FIRST,
            event_loops: 1,
            slot_shards_sleep_after: raft.sleeps_after,
            raft,
            upkeep_interval: Duration::from_millis(100),
            flush_entries: 1_000_000,
            flush_bytes: 64 << 20,
            log_bytes_max: 256 << 20,
            quota_bytes: None,
            lease_ttl_seconds_min: 2,
            operations_max: TXN_OPERATIONS_MAX,
            learners_max: 1,
            level: levels::LEVEL,
            level_needed: Level(u32::MAX),
            deleted_at_once: DELETED_AT_ONCE,
            collected_at_once: 500,
            placement: PlacementConfig::default(),
            evaluator: None,
            has_clock_readings: false,
        }
    }

    pub(crate) fn mutants(&self) -> Mutants {
        self.raft.mutants
    }
}

/// The timers of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Timer {
    /// All leaders among the replicas speak.
    Heartbeat,
    /// All replicas that gathered something send it.
    Flush,
    /// Requests that have waited too long for a store to catch up are given up.
    Overdue,
    /// Stores go on to remove what compactions have put out of reach.
    Collect,
    /// Stores are looked after.
    Upkeep,
    /// Requests to the hash keyspace are looked after.
    Requests,
    /// As [`Timer::Overdue`], for shards of the hash keyspace.
    OverdueSlots,
    /// Scripts are evaluated again after a pause.
    Scripts,
    /// Reads of many keys in shards go on after a pause.
    Pages,
    /// Groups that sleep are looked after.
    Peers,
    /// A timer of one replica.
    Group(GroupId, raft::Timer),
}

/// A durable write of one replica.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Record {
    /// The group.
    pub group: GroupId,
    /// What is written.
    pub record: raft::Record,
}

/// What a node knows after a crash.
pub struct Durable<E = MemoryEngine> {
    /// By group.
    pub groups: BTreeMap<GroupId, raft::Durable>,
    /// What each group's store is kept in, opened.
    pub engines: BTreeMap<GroupId, E>,
    /// Makes engines for replicas that begin while the node runs.
    pub trees: Box<dyn Trees<E>>,
    log_length: LogLength,
}

impl<E: Engine> Durable<E> {
    /// Nothing but engines, for a log to be folded onto.
    pub fn new(engines: BTreeMap<GroupId, E>) -> Self {
        let (trees, log_length) = (Box::new(NoTrees), LogLength::default());
        Durable { groups: BTreeMap::new(), engines, trees, log_length }
    }

    /// With a place for new replicas.
    pub fn with_trees(self, trees: impl Trees<E> + 'static) -> Self {
        Durable { trees: Box::new(trees), ..self }
    }

    /// Says that what these groups' members promised is forgotten, as far as their records don't show that they know it
    /// already. Returns whether there is any such member. To be called after the log is folded.
    pub fn lose_memory(&mut self, groups: &[GroupId]) -> bool {
        let mut is_lost = false;
        for group in groups {
            let durable = self.groups.entry(*group).or_default();
            durable.memory_lost |= durable.boot == 0;
            is_lost |= durable.memory_lost;
        }
        is_lost
    }
}

impl Durable {
    /// Nothing, with empty engines in memory.
    pub fn in_memory(groups: &[GroupId]) -> Self {
        Durable::new(groups.iter().map(|group| (*group, MemoryEngine::default())).collect())
    }
}

/// Who took part in a shard when its state was last made durable in this engine; none if there is no such state, or it is
/// damaged.
///
/// # Errors
/// If the engine could not be read, which says nothing of what is in it.
pub fn membership_in(engine: &impl Engine) -> Result<Option<Arc<raft::Membership>>, EngineError> {
    let applied = applied_in(engine)?.and_then(|applied| wire::decode_snapshot(applied).ok());
    Ok(applied.map(|applied| applied.membership))
}

/// One node of the database.
pub struct Node<E: Engine = MemoryEngine> {
    /// Those of etcd's keyspace. The first is root.
    pub(crate) shards: BTreeMap<GroupId, Shard<E>>,
    pub(crate) slots: Slots<E>,
    pub(crate) ranges: Ranges<E>,
    pub(crate) shared: Shared,
    pub(crate) sleepers: Sleepers,
    /// The planned stop, once it has begun.
    pub(crate) drain: Option<Drain>,
    /// The shards that had no replica here when root had first caught up. Readiness does not wait for them.
    pub(crate) elsewhere_at_start: Option<BTreeSet<GroupId>>,
    is_overdue_armed: bool,
    is_collect_armed: bool,
    /// What came for groups that are not here.
    strays: u64,
    /// What this version could not read.
    pub(crate) unread: u64,
}

impl<E: Engine> Node<E> {
    /// The replica of a group.
    pub fn shard(&self, group: GroupId) -> Option<&Shard<E>> {
        self.shards.get(&group)
    }

    /// All replicas, by group.
    pub fn shards(&self) -> impl Iterator<Item = (GroupId, &Shard<E>)> {
        self.shards.iter().map(|(group, shard)| (*group, shard))
    }

    /// The replica of a shard of the hash keyspace.
    pub fn slot_shard(&self, group: GroupId) -> Option<&SlotShard<E>> {
        self.slots.replica(group)
    }

    /// All replicas of the hash keyspace, by group.
    pub fn slot_shards(&self) -> impl Iterator<Item = (GroupId, &SlotShard<E>)> {
        self.slots.replicas()
    }

    /// The replicas of the shards that root's keys have gone into, by group.
    pub fn range_shards(&self) -> impl Iterator<Item = (GroupId, &RangeShard<E>)> {
        self.ranges.replicas()
    }

    /// The Raft member of a group of any kind.
    pub(crate) fn raft_of(&self, group: GroupId) -> Option<&Raft> {
        let raft = self.shards.get(&group).map(Shard::raft);
        let raft = raft.or_else(|| Some(self.slots.replica(group)?.raft()));
        raft.or_else(|| Some(self.ranges.replica(group)?.raft()))
    }

    /// Which shards there are, as far as this node knows.
    pub fn directory(&self) -> &Directory {
        self.slots.directory()
    }

    /// Why the state of one of its shards could not be read when the node started, though nothing is known to be wrong with
    /// it. It must not run then: it would give that state up for another member's, and all members may have the same
    /// trouble.
    pub fn why_unread(&self) -> Option<&EngineError> {
        self.shards
            .values()
            .find_map(Shard::why_unread)
            .or(self.slots.why_unread())
            .or(self.ranges.why_unread())
    }

    /// Why this node can never serve one of its shards: its state is damaged or missing, and there is no other replica
    /// to have it from.
    pub fn why_unservable(&self, config: &Config) -> Option<String> {
        // A shard of the hash keyspace must not keep the node, and with it etcd's keyspace, from serving.
        self.shards.iter().find_map(|(group, shard)| {
            Some(format!("shard {group}: {}", shard.why_unservable(config)?))
        })
    }

    /// Why this node must stop: it is of a version that can't apply what the cluster has agreed upon, or it has started a
    /// replica that [could not be read](Node::why_unread).
    pub fn why_halted(&self) -> Option<String> {
        if let Some(error) = self.slots.why_unread() {
            return Some(error.to_string());
        }
        let halted = self.shards.iter().find_map(|(group, shard)| Some((*group, shard.halted()?)));
        let halted = halted.or_else(|| self.slots.halted());
        let halted = halted
            .or_else(|| self.ranges.halted().and_then(|(group, it)| Some((group, it.halted()?))));
        halted.map(|(group, (index, error))| {
            format!("entry {index} of shard {group} can't be applied: {error}")
        })
    }

    /// The feature level that the node's clusters have come to, the highest if it has several shards.
    pub fn level(&self) -> Level {
        self.shards.values().map(|shard| shard.store().level()).max().unwrap_or_default()
    }

    /// What the stores lie in, of a node that has stopped.
    pub fn into_engines(self) -> impl Iterator<Item = (GroupId, E)> {
        let shards = self.shards.into_iter().map(|(group, shard)| (group, shard.into_engine()));
        shards.chain(self.slots.into_engines()).chain(self.ranges.into_engines())
    }

    /// Counts up whenever the members or their peer URLs change; 0 while there are no members.
    pub fn peers_version(&self) -> u64 {
        if self.shards.is_empty() {
            return self.slots.root_members().1;
        }
        self.shards.values().map(|shard| shard.membership_requests().version()).sum()
    }

    /// Everybody who takes part in a shard that is here, and where their peers reach them.
    pub fn peer_urls(&self) -> BTreeMap<NodeId, Vec<String>> {
        if self.shards.is_empty() {
            return event_loops::peer_urls(self.slots.root_members().0);
        }
        self.shards.values().flat_map(|shard| shard.membership_requests().peer_urls()).collect()
    }

    /// The number of messages that made no sense, or came for groups that are not here.
    pub fn nonsense(&self) -> u64 {
        let shards = self.shards.values().map(Shard::raft);
        let slots = self.slots.replicas().map(|(_, replica)| replica.raft());
        let ranges = self.ranges.replicas().map(|(_, replica)| replica.raft());
        self.strays + shards.chain(slots).chain(ranges).map(Raft::nonsense).sum::<u64>()
    }

    /// The number of messages that were of a kind which this version doesn't know.
    pub fn unread(&self) -> u64 {
        self.unread
    }

    fn ask(
        &mut self,
        config: &Config,
        id: RequestId,
        request: NodeRequest,
        out: &mut Out<'_, Self>,
    ) {
        let group = request.shard;
        if matches!(request.body, RequestBody::Slot { slot, .. } if !self.slots.is_here(slot)) {
            out.reply_early(id, NodeResponse::OtherLoop(Box::new(request.body)));
            return;
        }
        if let RequestBody::Loops(request) = request.body {
            self.take_loop_request(config, id, request, out);
            return;
        }
        if let RequestBody::Slot { slot, command, at } = request.body {
            self.slots.ask(id, slot, command, at, &mut self.shared, out);
            return;
        }
        if matches!(request.body, RequestBody::Shards) {
            out.reply_early(id, NodeResponse::Shards(self.slots.status()));
            return;
        }
        if matches!(request.body, RequestBody::Tick)
            && group == DEFAULT_GROUP
            && let Some(directory) = self.slots.due_directory()
        {
            let request = etcd::proposal(&directory);
            self.step_group(config, group, Input::Ask { id, request }, out);
            return;
        }
        let Some(shard) = self.shards.get_mut(&group) else {
            let refusal = Error::Unsupported("this node has no replica of that shard");
            out.reply_early(id, NodeResponse::Done { term: 0, outcome: Err(refusal) });
            return;
        };
        match shard.admit(config, id, request) {
            Admitted::Answer(NodeResponse::Status(status)) => {
                let (messages_unread, messages_nonsense) = (self.unread, self.nonsense());
                let status = Status { messages_unread, messages_nonsense, ..status };
                out.reply_early(
                    id,
                    NodeResponse::Status(self.ranges.add_to(status, self.slots.directory())),
                );
            }
            Admitted::Coordinate(request) => self.coordinate(config, id, request, out),
            Admitted::Answer(response) => out.reply_early(id, response),
            Admitted::Settled => shard.finish_members(out),
            Admitted::Ask(request) => {
                self.step_group(config, group, Input::Ask { id, request }, out);
            }
        }
    }

    /// Gives one replica an input, carries out its effects, and applies what it has committed since.
    pub(crate) fn step_group(
        &mut self,
        config: &Config,
        group: GroupId,
        input: Input<Raft>,
        out: &mut Out<'_, Self>,
    ) {
        let mut input = Some(input);
        let stepped = self.with_shard(group, |shard, effects| {
            shard.rename(input.as_mut()?);
            shard.step(config, input.take()?, effects, out);
            Some((shard.has_waiting(), shard.store().has_garbage()))
        });
        match (stepped.flatten(), input) {
            (Some((is_waiting, has_garbage)), _) => {
                if is_waiting {
                    self.arm_overdue(config, out);
                }
                if has_garbage {
                    self.arm_collect(out);
                }
                self.follow_root(group, out);
            }
            (None, Some(input)) if is_range(group) => {
                self.strays += u64::from(!self.step_range(group, input, out));
            }
            (None, Some(input)) => {
                let is_here = self.slots.step(group, input, &mut self.shared, out);
                self.strays += u64::from(!is_here);
            }
            (None, None) => {}
        }
        self.note_sleep(config, group, out);
    }

    /// Has the hash keyspace follow what root says of it.
    fn follow_root(&mut self, stepped: GroupId, out: &mut Out<'_, Self>) {
        if stepped == DEFAULT_GROUP
            && let Some(root) = self.shards.get(&DEFAULT_GROUP)
        {
            self.slots.follow(&RootState::of(root), &mut self.shared, out);
        }
    }

    pub(crate) fn arm_collect(&mut self, out: &mut Out<'_, Self>) {
        if !self.is_collect_armed {
            self.is_collect_armed = true;
            out.arm(Timer::Collect, COLLECT_INTERVAL..COLLECT_INTERVAL);
        }
    }

    fn collect_garbage(&mut self, config: &Config, out: &mut Out<'_, Self>) {
        self.is_collect_armed = false;
        let mut has_more = self.collect_range_garbage(out);
        for group in config.groups.iter().copied() {
            self.with_shard(group, |shard, effects| {
                has_more |= shard.collect_garbage(config, effects, out);
            });
        }
        if has_more {
            self.arm_collect(out);
        }
    }

    fn arm_overdue(&mut self, config: &Config, out: &mut Out<'_, Self>) {
        if !self.is_overdue_armed {
            self.is_overdue_armed = true;
            out.arm(Timer::Overdue, config.raft.request_timeout..config.raft.request_timeout);
        }
    }

    fn give_up_overdue(&mut self, config: &Config, out: &mut Out<'_, Self>) {
        self.is_overdue_armed = false;
        let mut is_waiting = false;
        for shard in self.shards.values_mut() {
            shard.give_up_overdue(out);
            is_waiting |= shard.has_waiting();
        }
        if is_waiting {
            self.arm_overdue(config, out);
        }
    }

    fn keep_up(&mut self, config: &Config, out: &mut Out<'_, Self>) {
        for group in config.groups.iter().copied() {
            let has_garbage = self.with_shard(group, |shard, effects| {
                shard.try_again(config, effects, out);
                shard.keep_up(config, effects, out);
                shard.store().has_garbage()
            });
            // The removal stops while the store can't be read, and a group that sleeps takes no step that would start it again.
            if has_garbage == Some(true) {
                self.arm_collect(out);
            }
            self.follow_root(group, out);
        }
        for stopped in self.shared.peers.on_tick(config) {
            self.slots.forget_led_by(stopped);
        }
        self.slots.keep_up(&mut self.shared, out);
        self.keep_up_ranges(config, out);
        out.arm(Timer::Upkeep, config.upkeep_interval..config.upkeep_interval);
    }

    pub(crate) fn with_shard<T>(
        &mut self,
        group: GroupId,
        run: impl FnOnce(&mut Shard<E>, &mut EffectAdapter<'_>) -> T,
    ) -> Option<T> {
        let shard = self.shards.get_mut(&group)?;
        Some(run(shard, &mut EffectAdapter { group, shared: &mut self.shared }))
    }

    fn step_groups(
        &mut self,
        config: &Config,
        groups: BTreeSet<GroupId>,
        timer: raft::Timer,
        out: &mut Out<'_, Self>,
    ) {
        for group in groups {
            self.step_group(config, group, Input::Fire(timer), out);
        }
    }
}

// `inline(never)` shortens builds: a crate reuses a dependency's copy of such a generic function. The tests of `quorate-trial`
// reuse the node of their library.
impl<E: Engine> Protocol for Node<E> {
    type Config = Config;
    type Message = Envelope;
    type Timer = Timer;
    type Record = Record;
    type Durable = Durable<E>;
    type Request = NodeRequest;
    type Response = NodeResponse;

    fn fold(durable: &mut Durable<E>, number: u64, record: Record) {
        durable.log_length.add(number, record.bytes());
        Raft::fold(durable.groups.entry(record.group).or_default(), number, record.record);
    }

    #[inline(never)]
    fn recover(config: &Config, mut durable: Durable<E>, out: &mut Out<'_, Self>) -> Self {
        // All of them, before any of them says which records it does not need: those of the others must stay.
        let groups = durable.engines.keys().copied().collect();
        let mut take = |group: &GroupId| {
            let engine = durable.engines.remove(group).expect("a shard was given no engine");
            (*group, engine, durable.groups.remove(group).unwrap_or_default())
        };
        let configured: Vec<_> = config.groups.iter().map(&mut take).collect();
        let mut found = Found { engines: durable.engines, logs: durable.groups };
        let found_ranges = found.take_ranges();
        let slots = Slots::new(config, durable.trees, found);
        let mut node = Node {
            shards: BTreeMap::new(),
            ranges: Ranges::new(slots.config().clone()),
            slots,
            shared: Shared::new(groups, durable.log_length),
            sleepers: Sleepers::default(),
            drain: None,
            elsewhere_at_start: None,
            is_overdue_armed: false,
            is_collect_armed: false,
            strays: 0,
            unread: 0,
        };
        for (group, engine, durable) in configured {
            let mut effects = EffectAdapter { group, shared: &mut node.shared };
            let shard = Shard::recover(
                config,
                durable,
                Opened::at_start(engine, config),
                &mut effects,
                out,
            );
            let has_garbage = shard.store().has_garbage();
            node.shards.insert(group, shard);
            if has_garbage {
                node.arm_collect(out);
            }
        }
        node.follow_root(DEFAULT_GROUP, out);
        node.recover_ranges(found_ranges, out);
        out.arm(Timer::Upkeep, config.upkeep_interval..config.upkeep_interval);
        node.shared.outbox.send(out);
        node
    }

    #[inline(never)]
    fn step(&mut self, config: &Config, input: Input<Self>, out: &mut Out<'_, Self>) {
        match input {
            Input::Deliver { from, message } => self.on_envelope(config, from, message, out),
            Input::Fire(Timer::Heartbeat) => {
                let groups = std::mem::take(&mut self.shared.heartbeats);
                self.step_groups(config, groups, raft::Timer::Heartbeat, out);
            }
            Input::Fire(Timer::Flush) => {
                let groups = std::mem::take(&mut self.shared.flushes);
                self.step_groups(config, groups, raft::Timer::Flush, out);
            }
            Input::Fire(Timer::Overdue) => self.give_up_overdue(config, out),
            Input::Fire(Timer::Collect) => self.collect_garbage(config, out),
            Input::Fire(Timer::Upkeep) => {
                self.keep_up(config, out);
                self.shorten_log(config, out);
            }
            Input::Fire(Timer::Pages) => self.resume_paused(out),
            Input::Fire(Timer::Peers) => self.look_after_sleepers(config, out),
            Input::Fire(Timer::Requests) => {
                self.slots.look_after_requests(&mut self.shared, out);
            }
            Input::Fire(Timer::Scripts) => self.slots.resume_scripts(&mut self.shared, out),
            Input::Fire(Timer::OverdueSlots) => self.slots.give_up_overdue(&mut self.shared, out),
            Input::Fire(Timer::Group(group, timer)) => {
                self.step_group(config, group, Input::Fire(timer), out);
            }
            Input::Ask { id, request } => self.ask(config, id, request, out),
            Input::Synced { upto } => {
                for group in self.shared.take_synced(upto) {
                    self.step_group(config, group, Input::Synced { upto }, out);
                }
            }
            Input::Lost { peer } => {
                self.shared.peers.on_lost(peer);
                self.slots.forget_led_by(peer);
                self.slots.drop_listeners_of(peer);
                // Any of them may follow the peer, or send it a state. It happens seldom.
                for group in self.shared.groups.clone() {
                    self.step_group(config, group, Input::Lost { peer }, out);
                }
            }
        }
        self.run_ranges(config, out);
        self.shared.outbox.send(out);
    }

    fn view(&self) -> String {
        let slots = self.slots.replicas().map(|(group, shard)| (group, shard.view()));
        let all = self.shards.iter().map(|(group, shard)| (*group, shard.view())).chain(slots);
        let ranges = self.ranges.replicas().map(|(group, shard)| (group, shard.view()));
        let all: Vec<(GroupId, String)> = all.chain(ranges).collect();
        // With one shard there is nothing to tell apart.
        if let [(_, only)] = &all[..] {
            return only.clone();
        }
        let shards: Vec<String> =
            all.iter().map(|(group, shard)| format!("{group} {shard}")).collect();
        shards.join("; ")
    }
}
