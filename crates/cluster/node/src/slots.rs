//! The hash keyspace of a node: its replicas, which come as the directory says, and the requests to all shards.
//!
//! *Birth of a replica.* The directory names a shard and this node. The node has an engine made, and puts the shard's first
//! state into it, durably and in the background. Only then does the Raft member begin. A crash in between leaves an engine
//! without a state, and the birth is done again; or a state that the log knows nothing of, with which the member begins at the
//! next start.
//!
//! *Old directories.* After a restart, a node's own replica of root may be behind for a while, and show a directory from before a
//! replica came here. So the node keeps the version of the newest directory that it has followed, and follows no older one.
//!
//! *The first state* is what a first entry of the log would have led to, so a member that begins late is one that was down. It
//! names each founding member with the incarnation of its memory in the root group. A node that has lost its memory since has
//! another incarnation there, and so its new replica does not count until the others have taken it in again.

mod eviction;
mod feeds;
mod leaders;
mod levels;
mod machine;
mod moves;
pub(crate) mod relay;
mod requests;
mod scripts;
mod split;
mod time;
mod transfer;
mod waits;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::task::Poll;

use quorate_core::{GroupId, Input, Out};
use quorate_engine::{Engine, EngineError, MemoryEngine, View};
use quorate_kv::request::Level;
use quorate_kv::wire::WireError;
use quorate_raft::{self as raft, Index, Membership, Raft};
use quorate_redis::command::UnixMillis;
use quorate_redis::store::snapshot::{SnapshotError, SnapshotReader};
use quorate_redis::{Slot, Store};

use crate::clock::Clock;
use crate::directory::{Directory, Founding, ShardEntry, is_range};
use crate::effects::{EffectAdapter, Shared};
use crate::event_loops::{Memory, RootState};
use crate::node::{Config, Node};
use crate::replica::Replica;
use crate::replica::birth::{FIRST, Opened, first_marker, remember};
use crate::service::ShardStatus;
use crate::trees::{Fill, Trees};
pub use machine::SlotShard;
use relay::Taken;
use requests::Requests;
use scripts::Pace;
use split::Child;

/// The names of the deliberate bugs that concern only the hash keyspace.
pub const MUTANTS: &[&str] = &[
    "takes_repeated_requests",
    "denies_what_it_has_forgotten",
    "begins_a_child_again",
    "keeps_slots_after_split",
    "rests_while_stalled",
    "overlooks_a_split_that_was_retried",
    "applies_stale_scripts",
    "uses_a_store_that_it_could_not_read",
];

/// The names of the deliberate bugs that show in locks, rate limits and expiry.
pub const TIME_MUTANTS: &[&str] =
    &["reads_at_the_time_of_the_last_write", "writes_at_the_time_of_the_last_tick"];

/// The names of the deliberate bugs that show when clocks are wrong.
pub const CLOCK_MUTANTS: &[&str] =
    &["trusts_its_own_clock", "stamps_before_checking_its_clock", "never_rewinds"];

/// The names of the deliberate bugs that show where clients wait for elements.
pub const WAIT_MUTANTS: &[&str] = &["waits_only_for_later_writes"];

/// The names of the deliberate bugs that show where members come and go, and many replicas move.
pub const PLACEMENT_MUTANTS: &[&str] =
    &["follows_old_directories", "never_cancels_a_copy", "removes_a_member_that_a_shard_needs"];

/// The names of the deliberate bugs that show under a memory limit.
pub const EVICTION_MUTANTS: &[&str] = &["evicts_without_the_log"];

/// Leaders look once in so many regular looks whether there are expired keys to remove, and whether to hand over or split.
const LOOKS_PER_REMOVAL: u64 = 10;
/// How many terms a node remembers to have led a shard in.
const TERMS_KEPT: usize = 64;
/// The size of the chunks in which a first state is put into its engine.
const CHUNK_BYTES: usize = 1 << 20;

/// The part of a node that has to do with the hash keyspace.
pub(crate) struct Slots<E: Engine> {
    /// That of replicas which get all that they know from a state or from others.
    config: Arc<Config>,
    trees: Box<dyn Trees<E>>,
    /// Until the state of root is known.
    found: Option<Found<E>>,
    /// Why a replica could not be read when it started.
    unread: Option<EngineError>,
    replicas: BTreeMap<GroupId, SlotShard<E>>,
    directory: Arc<Directory>,
    /// What root had when the directory was last read.
    seen_version: u64,
    /// Whether the birth of a replica is under way, or has failed and is to be tried again.
    has_unborn: bool,
    /// A replica that has met an entry which it can't apply.
    halted: Option<GroupId>,
    /// Whether the directory is to be followed again at the next look.
    is_unfollowed: bool,
    /// This node's memory in the root group.
    memory: Memory,
    /// Replicas that have something to do at the next regular look.
    busy: BTreeSet<GroupId>,
    /// Replicas with requests that wait.
    waiting: BTreeSet<GroupId>,
    clock: Clock,
    /// Whether the clock may stamp entries yet.
    has_time: bool,
    /// The latest cluster time. Small corrections do not move it back.
    now: UnixMillis,
    requests: Requests,
    taken: Taken,
    pace: Pace,
    /// The cluster's feature level, as far as this node knows.
    level: Level,
    /// The members of the root group, with the incarnations of their memories.
    root_members: Arc<Membership>,
    /// How often they have changed.
    root_members_version: u64,
    /// New shards that were split off, each with the old one, and are yet to begin here.
    children: Vec<(GroupId, Child<E>)>,
    /// The newest terms in which this process has led each shard.
    led: BTreeMap<GroupId, BTreeSet<u64>>,
    /// How often the replicas were looked after.
    looks: u64,
}

/// The engines and logs that a loop found at its start.
pub(crate) struct Found<E> {
    pub(crate) engines: BTreeMap<GroupId, E>,
    pub(crate) logs: BTreeMap<GroupId, raft::Durable>,
}

impl<E> Found<E> {
    /// Takes out those of etcd's keyspace.
    pub(crate) fn take_ranges(&mut self) -> Self {
        let engines = self.engines.extract_if(.., |group, _| is_range(*group)).collect();
        Found { engines, logs: self.logs.extract_if(.., |group, _| is_range(*group)).collect() }
    }
}

impl<E: Engine> Slots<E> {
    /// No replica yet: those that were found start at the first [`Slots::follow`].
    pub(crate) fn new(config: &Config, trees: Box<dyn Trees<E>>, found: Found<E>) -> Self {
        let mut config = config.clone();
        config.raft.bootstrap = Arc::default();
        config.raft.awaits_founders = false;
        config.raft.sleeps_after = config.slot_shards_sleep_after;
        Slots {
            clock: Clock::new(config.raft.me),
            has_time: !config.has_clock_readings,
            config: Arc::new(config),
            trees,
            found: Some(found),
            unread: None,
            replicas: BTreeMap::new(),
            directory: Arc::default(),
            seen_version: 0,
            has_unborn: false,
            halted: None,
            is_unfollowed: false,
            memory: Memory::default(),
            busy: BTreeSet::new(),
            waiting: BTreeSet::new(),
            now: UnixMillis(0),
            requests: Requests::default(),
            taken: Taken::default(),
            pace: Pace::default(),
            level: Level(0),
            root_members: Arc::default(),
            root_members_version: 0,
            children: Vec::new(),
            led: BTreeMap::new(),
            looks: 0,
        }
    }

    /// The replica of a group.
    pub(crate) fn replica(&self, group: GroupId) -> Option<&SlotShard<E>> {
        self.replicas.get(&group)
    }

    /// All replicas.
    pub(crate) fn replicas(&self) -> impl Iterator<Item = (GroupId, &SlotShard<E>)> {
        self.replicas.iter().map(|(group, replica)| (*group, replica))
    }

    /// The configuration of replicas other than root.
    pub(crate) fn config(&self) -> &Arc<Config> {
        &self.config
    }

    /// Where the replicas of both keyspaces come from.
    pub(crate) fn trees(&mut self) -> &mut dyn Trees<E> {
        &mut *self.trees
    }

    /// This node's memory in the root group.
    pub(crate) fn memory(&self) -> Memory {
        self.memory
    }

    /// The directory, as this node knows it.
    pub(crate) fn directory(&self) -> &Arc<Directory> {
        &self.directory
    }

    /// All shards, as far as this node knows them.
    pub(crate) fn status(&self) -> Vec<ShardStatus> {
        let status = |shard: &ShardEntry| {
            let replica = self.replicas.get(&shard.group());
            // A node without a replica may know a leader of long ago.
            let leader = self.leader_of(shard.group()).filter(|(node, _)| shard.is_at(*node));
            ShardStatus {
                group: shard.group(),
                slots: shard.slots(),
                leader: leader.map(|(leader, _)| leader),
                nodes: shard.nodes().collect(),
                keys: replica.map_or(0, |replica| replica.store().keys()),
                bytes: replica.map_or(0, Replica::occupied_bytes),
                commands: replica.map_or(0, |replica| replica.own.commands),
                is_being_split: shard.plan().is_some(),
                is_moving: shard.is_moving(),
                leaving: shard.leaving().collect(),
                is_catching_up: shard.nodes().any(|node| node == self.config.raft.me)
                    && !replica.is_some_and(|replica| replica.raft().counts(&self.config.raft)),
                is_pinned: shard.is_pinned(),
                preferred_leader: shard.preferred_leader(),
            }
        };
        self.directory.shards().iter().map(status).collect()
    }

    /// The engines, to be made durable. The store of a shard whose upper slots are not copied yet is left out: it must not be
    /// durable without them. At the next start the split is applied again.
    pub(crate) fn into_engines(self) -> impl Iterator<Item = (GroupId, E)> {
        let parents: BTreeSet<GroupId> = self.children.iter().map(|(parent, _)| *parent).collect();
        let whole = self.replicas.into_iter().filter(move |(group, _)| !parents.contains(group));
        whole.map(|(group, replica)| (group, replica.into_engine()))
    }

    /// Begins with the replicas that were here before the start. Where a birth was cut short, the directory has it done again.
    fn recover(
        &mut self,
        Found { engines, mut logs }: Found<E>,
        shared: &mut Shared,
        out: &mut Out<'_, Node<E>>,
    ) {
        for (group, engine) in engines {
            // If it can't be read, its replica says so.
            let has_state = !matches!(quorate_redis::store::applied_in(&engine), Ok(None));
            // The log may have a part of the records of a replica that has left. One that came back and has no state yet has
            // promised nothing that it needs, and is born again.
            let durable = logs.remove(&group).filter(|_| has_state || !self.trees.has_mark(group));
            if has_state || durable.is_some() {
                let opened = Opened::at_start(engine, &self.config);
                self.begin(group, opened, durable.unwrap_or_default(), shared, out);
            } else {
                shared.groups.retain(|other| *other != group);
            }
        }
        self.unread = self.replicas.values().find_map(Replica::why_unread).cloned();
        self.bear_children(shared, out);
    }

    /// Why a replica could not be read when it started.
    pub(crate) fn why_unread(&self) -> Option<&EngineError> {
        self.unread.as_ref()
    }

    /// The members of root, and a number that counts their changes.
    pub(crate) fn root_members(&self) -> (&Membership, u64) {
        (&self.root_members, self.root_members_version)
    }

    /// Whether a slot is in this event loop.
    pub(crate) fn is_here(&self, slot: Slot) -> bool {
        self.directory.is_empty() || self.directory.event_loop_of(slot) == self.config.event_loop
    }

    /// What root is to be told of changes that are made, or are needed.
    pub(crate) fn due_directory(&self) -> Option<Directory> {
        self.completed_split().or_else(|| self.completed_move()).or_else(|| self.due_split())
    }

    /// The entry that a replica can't apply, and why.
    pub(crate) fn halted(&self) -> Option<(GroupId, (Index, &WireError))> {
        let group = self.halted?;
        Some((group, self.replicas.get(&group)?.halted()?))
    }

    /// Root has taken a step: follows its directory.
    pub(crate) fn follow(
        &mut self,
        root: &RootState,
        shared: &mut Shared,
        out: &mut Out<'_, Node<E>>,
    ) {
        let is_other_run = root.memory.run != self.memory.run;
        self.memory = root.memory;
        if let Some(found) = self.found.take() {
            self.recover(found, shared, out);
        }
        if is_other_run {
            self.forget_sent(shared, out);
        }
        if !Arc::ptr_eq(&self.root_members, &root.members) {
            self.root_members = root.members.clone();
            self.root_members_version += 1;
        }
        self.level = root.level;
        let version = root.directory_version;
        if version == self.seen_version {
            return;
        }
        self.seen_version = version;
        // One that can't be read was refused when it was proposed.
        let Ok(directory) = Directory::read(root.directory.clone()) else { return };
        self.directory = Arc::new(directory);
        self.follow_directory(shared, out);
        let changing = self.directory.planned().chain(self.directory.left_by());
        self.busy.extend(changing.filter(|group| self.replicas.contains_key(group)));
        self.forget_former_leaders();
        self.route_waiting(shared, out);
    }

    /// Whether the directory that this node knows is older than one that it has followed.
    pub(crate) fn is_behind(&self) -> bool {
        self.directory.version < self.trees.followed()
            && !self.config.mutants().has("follows_old_directories")
    }

    /// Has replicas begin and leave as the directory says.
    fn follow_directory(&mut self, shared: &mut Shared, out: &mut Out<'_, Node<E>>) {
        (self.is_unfollowed, self.has_unborn) = (false, false);
        if self.is_behind() {
            return;
        }
        if self.trees.follow(self.directory.version).is_err() {
            // Nothing is lost but time.
            self.is_unfollowed = true;
            return;
        }
        self.bear_all(shared, out);
        self.remove_former(shared, out);
    }

    /// Begins with the replicas that the directory wants here and that are not.
    fn bear_all(&mut self, shared: &mut Shared, out: &mut Out<'_, Node<E>>) {
        let me = self.config.raft.me;
        let directory = self.directory.clone();
        // Also those that are to leave: their shards may need their votes for that.
        let wanted = directory.shards().iter().filter(|shard| shard.is_at(me));
        for shard in wanted {
            if !self.is_here(shard.slots().first) {
                continue;
            }
            let group = shard.group();
            let is_being_copied = self.children.iter().any(|(_, child)| child.group == group);
            if !self.replicas.contains_key(&group) && !is_being_copied {
                match self
                    .create_engine(shard)
                    .map(|engine| Opened::at_birth(engine?, &self.config))
                {
                    Poll::Ready(Ok(opened)) => {
                        let memory_lost = self.trees.has_mark(group);
                        let durable = raft::Durable { memory_lost, ..raft::Durable::default() };
                        self.begin(group, opened, durable, shared, out);
                        self.call_leader(shard, shared);
                    }
                    // Nothing is lost but time.
                    Poll::Pending | Poll::Ready(Err(_)) => self.has_unborn = true,
                }
            }
        }
    }

    /// An engine with the first state of a shard.
    fn create_engine(&mut self, shard: &ShardEntry) -> Poll<Result<E, EngineError>> {
        let me = self.config.raft.me;
        let founding = shard.founding().filter(|founding| founding.membership().is_voter(me));
        let fill: Fill<E> = match founding.cloned() {
            Some(founding) if !self.trees.has_mark(shard.group()) => {
                Box::new(move |engine| found(engine, &founding))
            }
            _ => Box::new(Ok),
        };
        self.trees.create(shard.group(), fill)
    }

    fn begin(
        &mut self,
        group: GroupId,
        opened: Opened<quorate_redis::Store<E>>,
        mut durable: raft::Durable,
        shared: &mut Shared,
        out: &mut Out<'_, Node<E>>,
    ) {
        remember(opened.marker(), self.config.raft.me, self.memory.incarnation, &mut durable);
        if !shared.groups.contains(&group) {
            shared.groups.push(group);
        }
        let mut effects = EffectAdapter { group, shared };
        let config = self.config.clone();
        let mut replica = SlotShard::<E>::recover(&config, durable, opened, &mut effects, out);
        self.children.extend(replica.own.children.drain(..).map(|child| (group, child)));
        self.halted = replica.halted().map(|_| group).or(self.halted);
        self.replicas.insert(group, replica);
        self.busy.insert(group);
    }

    /// Gives one replica an input. Returns whether there is such a replica.
    pub(crate) fn step(
        &mut self,
        group: GroupId,
        input: Input<Raft>,
        shared: &mut Shared,
        out: &mut Out<'_, Node<E>>,
    ) -> bool {
        let Some(replica) = self.replicas.get_mut(&group) else { return false };
        let before = replica.applied();
        if let Input::Ask { id, request: raft::Request::Propose(_) } = &input {
            replica.own.scripts.last_write = Some(*id);
        }
        replica.step(&self.config, input, &mut EffectAdapter { group, shared }, out);
        self.follow_up(group, before, shared, out);
        true
    }

    /// Retries the work of a replica that a transient engine error has stalled, or that is throttled.
    fn try_again(&mut self, group: GroupId, shared: &mut Shared, out: &mut Out<'_, Node<E>>) {
        let Some(replica) =
            self.replicas.get_mut(&group).filter(|it| it.is_stalled() || it.is_throttled)
        else {
            return;
        };
        let before = replica.applied();
        replica.try_again(&self.config, &mut EffectAdapter { group, shared }, out);
        if !self.config.mutants().has("overlooks_a_split_that_was_retried") {
            self.follow_up(group, before, shared, out);
        }
    }

    /// Handles the splits and answers of a replica after a step or a retry. `before` is its applied index before that.
    fn follow_up(
        &mut self,
        group: GroupId,
        before: raft::Index,
        shared: &mut Shared,
        out: &mut Out<'_, Node<E>>,
    ) {
        let Some(replica) = self.replicas.get_mut(&group) else { return };
        self.halted = replica.halted().map(|_| group).or(self.halted);
        // Only a busy replica tries again what has failed.
        let is_stalled = replica.is_stalled() && !self.config.mutants().has("rests_while_stalled");
        if replica.applied() != before || is_stalled || replica.is_throttled {
            self.busy.insert(group);
        }
        let was_split = !replica.own.children.is_empty();
        self.children.extend(replica.own.children.drain(..).map(|child| (group, child)));
        self.note_term(group);
        self.answer_waits(group);
        if was_split {
            self.bear_children(shared, out);
        }
        self.note_waiting(group, out);
        self.take_answers(group, shared, out);
        self.begin_round(group, shared, out);
    }

    /// Takes note of the term in which a shard is led from here.
    fn note_term(&mut self, group: GroupId) {
        let Some(term) = self.leads_in(group) else { return };
        let terms = self.led.entry(group).or_default();
        if terms.last() != Some(&term) {
            terms.insert(term);
            if terms.len() > TERMS_KEPT {
                terms.pop_first();
            }
        }
    }

    fn note_waiting(&mut self, group: GroupId, out: &mut Out<'_, Node<E>>) {
        let Some(replica) = self.replicas.get(&group) else { return };
        if replica.has_waiting() {
            if self.waiting.is_empty() {
                let timeout = self.config.raft.request_timeout;
                out.arm(crate::node::Timer::OverdueSlots, timeout..timeout);
            }
            self.waiting.insert(group);
        }
    }

    /// Gives up the requests that have waited too long for a store to catch up.
    pub(crate) fn give_up_overdue(&mut self, shared: &mut Shared, out: &mut Out<'_, Node<E>>) {
        for group in std::mem::take(&mut self.waiting) {
            if let Some(replica) = self.replicas.get_mut(&group) {
                replica.give_up_overdue(out);
            }
            self.note_waiting(group, out);
            self.take_answers(group, shared, out);
        }
    }

    /// Looks after the replicas that have something to do.
    pub(crate) fn keep_up(&mut self, shared: &mut Shared, out: &mut Out<'_, Node<E>>) {
        if self.is_unfollowed || self.has_unborn {
            self.follow_directory(shared, out);
        }
        self.bear_children(shared, out);
        self.looks += 1;
        if self.looks.is_multiple_of(LOOKS_PER_REMOVAL) {
            self.propose_removals(shared, out);
            self.look_after_led(shared, out);
        } else if self.has_listeners() {
            self.propose_removals(shared, out);
        }
        let config = self.config.clone();
        for group in std::mem::take(&mut self.busy) {
            // Before the look for children: what is applied now may be a split.
            self.try_again(group, shared, out);
            if self.children.iter().any(|(parent, _)| *parent == group) {
                // Its store must not be durable without the slots that it gave up before they are durable elsewhere.
                self.busy.insert(group);
                if let Some(replica) = self.replicas.get_mut(&group) {
                    replica.store.postpone_flush();
                    replica.yield_if_stalled(&config, &mut EffectAdapter { group, shared }, out);
                }
                // Its listeners learn of the split from the answers to their polls.
                self.age_feeds(group);
                self.take_answers(group, shared, out);
                continue;
            }
            let Some(replica) = self.replicas.get_mut(&group) else { continue };
            assert!(
                replica.own.children.is_empty(),
                "a store may be made durable without its upper slots"
            );
            replica.keep_up(&config, &mut EffectAdapter { group, shared }, out);
            self.halted = replica.halted().map(|_| group).or(self.halted);
            let is_at_rest = replica.is_at_rest();
            let is_splitting = self.propose_split(group, shared, out);
            let is_moving = !is_splitting && self.propose_members(group, shared, out);
            let has_waits = self.age_waits(group)
                | self.age_held(group, shared, out)
                | self.tick_transfer(group, shared, out);
            self.make_room(group, shared, out);
            if self.age_feeds(group) || !is_at_rest || is_splitting || is_moving || has_waits {
                self.busy.insert(group);
            }
            self.take_answers(group, shared, out);
        }
    }

    /// Has a replica write again what it needs of the log.
    pub(crate) fn write_log_again(
        &mut self,
        group: GroupId,
        bytes_max: usize,
        shared: &mut Shared,
        out: &mut Out<'_, Node<E>>,
    ) {
        if self.children.iter().any(|(parent, _)| *parent == group) {
            // As in `keep_up`.
            return;
        }
        let Some(replica) = self.replicas.get_mut(&group) else { return };
        let config = self.config.clone();
        replica.write_log_again(&config, bytes_max, &mut EffectAdapter { group, shared }, out);
        self.busy.insert(group);
    }

    fn take_answers(&mut self, group: GroupId, shared: &mut Shared, out: &mut Out<'_, Node<E>>) {
        self.answer_feeds(group);
        let Some(replica) = self.replicas.get_mut(&group) else { return };
        let answers = std::mem::take(&mut replica.own.answered);
        let may_need_room = eviction::note_answers(replica, &answers);
        for (id, response) in answers {
            self.answered(id, response, shared, out);
        }
        if may_need_room {
            self.make_room(group, shared, out);
        }
    }
}

/// Puts the first state of an empty shard into its engine, durably.
fn found<E: Engine>(engine: E, founding: &Founding) -> Result<E, EngineError> {
    let mut first = Store::open(MemoryEngine::default())?;
    first.own(&[founding.slots()])?;
    first.commit_with(&first_marker(founding.membership()));
    fill(engine, &mut first.snapshot(CHUNK_BYTES)?)
}

/// Puts a state into an engine, durably.
fn fill<E: Engine>(engine: E, state: &mut SnapshotReader<impl View>) -> Result<E, EngineError> {
    let (mut store, _) = Store::open_anyway(engine);
    let mut writer = store.import().map_err(not_begun)?;
    while let Some(chunk) = state.read()? {
        writer.add(&chunk).map_err(not_begun)?;
    }
    store.adopt(writer).map_err(not_begun)?;
    Ok(store.into_engine())
}

/// Why a shard could not begin here.
fn not_begun(error: SnapshotError) -> EngineError {
    EngineError::Io { action: "begin", what: "a shard".into(), why: error.to_string() }
}
