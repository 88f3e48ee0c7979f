//! The state machine: its inputs, and what its host may ask of it.

use std::time::Duration;

use bytes::Bytes;
use quorate_core::{Input, NodeId, Out, Protocol, RequestId, SortedMap, SortedSet, UnixMillis};
use quorate_engine::{AnyEngine, Engine, EngineError};

use super::address::Partition;
use super::cleanup::Cleanup;
use super::clock::{Clock, Stamp};
use super::closing::Closing;
use super::coordinator::{Asker, Requests};
use super::disk::{Disk, TOPOLOGY};
use super::element::{Actor, Epoch};
use super::epochs::Standing;
use super::gaps::Gap;
use super::handoff::Handoffs;
use super::length::LengthTask;
use super::message::{Exchange, Run};
use super::names::{Names, Origin};
use super::peers::Peer;
use super::quorum::Answer;
use super::salvage::{Retry, Salvage};
use super::scan::ScanTask;
use super::sweep::Sweep;
use super::task::{KeyTask, Task};
use super::{
    Body, Command, Config, Counters, Durable, Error, Expiry, Io, Message, Purpose, Record, Reply,
    Request, Response, Ring, Stats, Topology, Type,
};

/// The pause between two steps of long work.
const WORK_PAUSE: Duration = Duration::from_millis(1);

/// The timers of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Timer {
    /// Fires at each [`Config::tick_interval`]. All timeouts count ticks.
    Tick,
    /// Long work goes on, after other inputs have had their turn.
    Work,
}

/// How much a node may still store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Space {
    /// Everything.
    Free,
    /// Removals, and what other nodes have taken already. Without those no epoch would end, and no tombstone would be dropped.
    OverQuota,
    /// Only removals. Once the node has left out a repair, it counts as incomplete until it has room and has caught up.
    DiskFull,
}

/// The eventual keys of one node. It does nothing until it has a topology with a prefix.
///
/// Only the lab chooses another engine: its states must be values that can be cloned and compared.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Eventual<E: Engine = AnyEngine> {
    pub(super) config: Config,
    pub(super) disk: Disk<E>,
    pub(super) topology: Topology,
    pub(super) ring: Ring,
    pub(super) peers: SortedMap<NodeId, Peer>,
    /// Zero until the node has begun to work.
    pub(super) run: Run,
    pub(super) actor: Actor,
    pub(super) clock: Clock,
    pub(super) ticks: u64,
    last_exchange: u64,
    is_work_armed: bool,
    /// The last record before the latest step of cleanup ended, and whether more is to do.
    cleaned: (u64, bool),
    /// The log numbers of this machine's last record, and of the last durable one.
    pub(super) persisted: u64,
    pub(super) synced: u64,
    released: u64,
    /// The last tick at which no record waited for a flush.
    clean_at: u64,
    pub(super) standing: Standing,
    pub(super) gap: Option<Gap>,
    /// The tick at which this node entered its epoch.
    pub(super) entered_at: u64,
    /// The first epoch since which no member has restarted, and the topology has not changed.
    pub(super) calm_from: Epoch,
    /// The partitions that have had hints all through this epoch.
    pub(super) undelivered: SortedSet<Partition>,
    /// The newest stamp on the disk when the node started.
    pub(super) newest_at_start: Stamp,
    /// The ring that the disk had when the node started.
    pub(super) ring_at_start: Ring,
    pub(super) names: Names,
    pub(super) origin: Origin,
    pub(super) salvage: Option<Salvage<E::Import>>,
    pub(super) salvage_retry: Retry,
    pub(super) hint_bytes: u64,
    pub(super) space: Space,
    pub(super) is_in_backup: bool,
    pub(super) is_in_cut: bool,
    pub(super) holds_repairs: bool,
    pub(super) requests: Requests,
    pub(super) handoffs: Handoffs,
    pub(super) cleanup: Cleanup,
    pub(super) sweep: Sweep,
    pub(super) closing: Option<Closing>,
    pub(super) counters: Counters,
}

impl<E: Engine> Eventual<E> {
    /// Adopts a topology, unless this node has one with the same or a higher version.
    pub fn configure(&mut self, topology: Topology, out: &mut Out<'_, Self>) {
        let is_idle = topology.prefixes.is_empty() && self.run == Run::default();
        if topology.version > self.topology.version && !is_idle {
            self.adopt(topology, out);
            self.save_topology(out);
        }
    }

    /// The newest topology that this node has had, also before a restart.
    pub fn topology(&self) -> &Topology {
        &self.topology
    }

    /// The homes of a key. None if the key is not eventual.
    pub fn homes(&self, key: &[u8]) -> &[NodeId] {
        self.ring.homes(key, self.topology.prefix_of(key).map_or(0, |prefix| prefix.quorums.n))
    }

    /// Tells what this node's clock shows.
    pub fn note_time(&mut self, now: UnixMillis) {
        self.clock.wall = Some(now);
    }

    /// Tells whether a majority of the clocks has confirmed the times that this node is given.
    pub fn set_time_checked(&mut self, is_checked: bool) {
        self.clock.is_checked = is_checked;
    }

    /// Has deadlines count from a fixed time, or from the clock again. Nothing expires while the host cannot tell which.
    pub fn hold_time(&mut self, at: Option<UnixMillis>, is_in_doubt: bool) {
        (self.clock.held, self.clock.is_hold_in_doubt) = (at, is_in_doubt);
    }

    /// Changes [`Config::has_newer_messages`].
    pub fn set_newer_messages(&mut self, has_newer_messages: bool) {
        self.config.has_newer_messages = has_newer_messages;
    }

    /// Tells how much the node may still store.
    pub fn set_space(&mut self, space: Space) {
        self.space = space;
    }

    /// While this is set, the node deletes no hint. A backup sets it on all nodes before it takes the first view: otherwise a
    /// hint could move from a node whose view is taken late to the homes whose views were taken early, and be in none.
    pub fn set_in_backup(&mut self, is_in_backup: bool) {
        self.is_in_backup = is_in_backup;
    }

    /// Keeps the hints during the cut of an archive, whether or not a backup runs.
    pub fn set_in_cut(&mut self, is_in_cut: bool) {
        self.is_in_cut = is_in_cut;
    }

    /// While this is set, the pages of anti-entropy and of handoffs wait for a later tick. The host limits their rate with it.
    pub fn hold_repairs(&mut self, holds_repairs: bool) {
        self.holds_repairs = holds_repairs;
    }

    /// Whether the engine is an old copy that may still have deleted values. An [export](super::export) would bring them back.
    pub fn is_old_copy(&self) -> bool {
        self.standing.rollback.is_some()
    }

    /// Whether this node may lack keys, and it is worth waiting for them. After a change of the topology no member is complete,
    /// though none has lost a key. That lasts for as long as any member is down or damaged.
    pub fn awaits_keys(&self) -> bool {
        let present = || self.peers.values().filter(|it| !it.is_gone(self.ticks, &self.config));
        let reports = || present().map(|peer| peer.report.map(|(report, _)| report));
        let is_behind_others = reports().any(|it| it.is_none_or(|it| it.is_complete));
        let can_settle = reports().flatten().filter(|it| !it.is_damaged).count()
            == self.peers.len()
            && self.failure().is_none()
            && self.space != Space::DiskFull;
        !self.standing.is_complete() && (self.gap.is_some() || is_behind_others || can_settle)
    }

    /// The number of the first record in the log that the engine may still lose.
    pub fn oldest_needed(&self) -> Option<u64> {
        self.disk.oldest_needed()
    }

    /// Begins to make the engine durable, so that the log can be released soon.
    pub fn flush(&mut self) {
        self.disk.flush();
    }

    /// The engine.
    pub fn engine(&self) -> &E {
        &self.disk.engine
    }

    /// The engine, for maintenance that leaves its content as it is.
    pub fn engine_mut(&mut self) -> &mut E {
        &mut self.disk.engine
    }

    /// The engine of a node that has stopped.
    pub fn into_engine(self) -> E {
        self.disk.engine
    }

    /// The engine's last error, as of the last tick.
    pub fn failure(&self) -> Option<&EngineError> {
        self.disk.failure.as_ref()
    }

    /// The state for metrics. It reads nothing from the engine.
    pub fn stats(&self) -> Stats {
        let oldest = self.peers.values().map(|peer| self.ticks - peer.repaired_at).max();
        let oldest = u32::try_from(oldest.unwrap_or(0)).unwrap_or(u32::MAX);
        let records_read = self.disk.index.records_read;
        let mut stats = Stats {
            repair_age: self.config.tick_interval.saturating_mul(oldest),
            suspected_peers: self.peers.keys().filter(|it| self.is_suspected(**it)).count() as u64,
            ring_members_up: self.ring_members_up(),
            epoch: self.standing.epoch.0,
            is_complete: self.standing.is_complete(),
            vacant_in: self.are_all_vacant().then_some(self.topology.version),
            is_clock_ignored: self.clock.wall.is_some_and(|own| own != self.agreed_time()),
            counters: Counters { records_read, resets: self.disk.resets, ..self.counters },
            ..Stats::default()
        };
        for (partition, root) in &self.disk.index.roots {
            stats.elements += root.elements;
            stats.bytes += root.bytes;
            stats.tombstones += root.tombstones;
            if self.is_foreign(*partition) {
                stats.hints += root.elements;
                stats.hint_bytes += root.bytes;
            }
        }
        stats
    }

    /// Reads the engine. While that fails, the node coordinates requests and stores nothing.
    fn open(&mut self, out: &mut Io<'_, E>) {
        let Ok((topology, standing, names, gap)) = self.disk.open() else { return };
        (self.standing, self.names, self.gap) = (standing, names, gap);
        self.ring_at_start = Ring::new(&topology);
        self.note_start();
        self.resume_rollback();
        if topology.version < self.topology.version {
            self.save_topology(out);
            self.begin_run(out);
        } else if topology.version > 0 {
            self.run = Run::default();
            self.adopt(topology, out);
            // An earlier version, which knows no gaps, may have filled the disk.
            self.close_gap_if_complete();
        }
    }

    fn adopt(&mut self, mut topology: Topology, out: &mut Io<'_, E>) {
        if self.config.mutants.has("ignores_zones") {
            topology.zones.clear();
        }
        let others = topology.members.iter().map(|it| it.node).filter(|it| *it != self.config.me);
        let mut known = std::mem::take(&mut self.peers);
        let peer = |node| (node, known.remove(&node).unwrap_or_else(|| Peer::new(self.ticks)));
        self.peers =
            SortedSet::from_iter(others).into_iter().map(peer).collect::<SortedMap<_, _>>();
        (self.ring, self.topology) = (Ring::new(&topology), topology);
        self.closing = None;
        if self.run == Run::default() {
            return self.begin_run(out);
        }
        self.restart_passes();
        self.wake_rounds();
    }

    fn save_topology(&mut self, out: &mut Io<'_, E>) {
        if let Ok(mut editor) = self.disk.editor() {
            editor.put(TOPOLOGY, &self.topology);
            if self.topology.names_disks && self.names.name_own(self.run) {
                self.save_names();
            }
            self.standing.complete_from = self.standing.epoch.plus(2);
            self.save_standing(out);
        }
    }

    /// Takes a new name among the peers, who then count on nothing that this node has confirmed before.
    pub(super) fn begin_run(&mut self, out: &mut Io<'_, E>) {
        self.run = Run(self.draw(out));
        self.renew_actor(out);
        self.restart_passes();
        self.send_heartbeats(out);
        out.arm(Timer::Tick, self.config.tick_interval..self.config.tick_interval);
    }

    pub(super) fn renew_actor(&mut self, out: &mut Io<'_, E>) {
        let is_reused = self.config.mutants.has("reuses_actor");
        self.actor = Actor(if is_reused { self.config.me.0 } else { self.draw(out) });
        self.cleanup.keep_only_totals_of(self.actor);
    }

    /// A random number that is not zero.
    fn draw(&self, out: &mut Io<'_, E>) -> u64 {
        let drawn = u64::from(out.choose(u32::MAX)) << 32 | u64::from(out.choose(u32::MAX));
        (drawn ^ quorate_placement::hash(self.config.me.0)).max(1)
    }

    pub(super) fn next_exchange(&mut self) -> Exchange {
        self.last_exchange += 1;
        Exchange(self.last_exchange)
    }

    /// Logs the changes of the engine.
    pub(super) fn commit(&mut self, out: &mut Io<'_, E>) {
        self.disk.commit(|record| {
            self.persisted = out.persist(record);
            self.persisted
        });
    }

    fn on_request(&mut self, id: RequestId, request: Request, out: &mut Io<'_, E>) {
        let task = match request {
            Request::Configure(topology) => {
                self.configure(topology, out);
                return out.reply(id, Ok(Reply::Done));
            }
            Request::SetSpace(space) => {
                self.set_space(space);
                return out.reply(id, Ok(Reply::Done));
            }
            Request::SetInBackup(is_in_backup) => {
                self.set_in_backup(is_in_backup);
                return out.reply(id, Ok(Reply::Done));
            }
            Request::Key { key, command, now } => {
                self.note_time(now);
                self.task_of(key, command)
            }
            Request::Scan { prefix, cursor, count } => {
                Ok(Task::Scan(ScanTask::new(prefix, cursor, count)))
            }
        };
        self.begin(Asker::Client(id), task, out);
    }

    fn task_of(&self, key: Bytes, command: Command) -> Result<Task, Error> {
        let prefix = self.topology.prefix_of(&key).ok_or(Error::NoPrefix)?.id;
        let may_expire = self.topology.expiring.contains(&prefix);
        let command = match command {
            _ if command.needs_expiry() && !may_expire => return Err(Error::NoExpiry),
            Command::Expire(Expiry::In(0)) => Command::Delete,
            Command::Expire(Expiry::At(end)) if Some(end) <= self.confirmed_time() => {
                Command::Delete
            }
            command => command,
        };
        // A read is refused too: the other members may serve the key as a linearizable one already.
        if self.topology.closing.contains(&prefix) {
            return Err(Error::Closing);
        }
        let task = KeyTask::new(prefix, key, command, may_expire)?;
        let counted = match task.command {
            Command::SetLength if self.config.has_newer_messages => Type::Set,
            Command::HashLength if self.config.has_newer_messages => Type::Hash,
            _ => return Ok(Task::Key(Box::new(task))),
        };
        Ok(Task::Length(Box::new(LengthTask::new(counted, task.lifetime))))
    }

    fn on_message(&mut self, from: NodeId, message: Message, out: &mut Io<'_, E>) {
        if !self.admit(from, &message, out) {
            return;
        }
        let (id, answer) = match message.body {
            Body::Heartbeat(report) => return self.on_heartbeat(from, report),
            Body::Forget(totals) => return self.forget_totals(&totals),
            Body::Read(id, read) => (id, self.serve_read(&read).map(|it| Body::Found(id, it))),
            Body::Store(id, delivery) => {
                let stored = self.serve_store(&delivery, out);
                if delivery.purpose == Purpose::ReadRepair {
                    return;
                }
                (id, stored.map(|()| Body::Stored(id)))
            }
            Body::Compare(id, version, digests) => {
                (id, self.serve_compare(version, &digests).map(|it| Body::Differing(id, it)))
            }
            Body::Found(id, page) => return self.on_answer(from, id, Answer::Found(page)),
            Body::Differing(id, _) => return self.on_repair_answer(from, id, &message.body, out),
            Body::Stored(id) | Body::Refused(id, _) => {
                let refusal =
                    if let Body::Refused(_, why) = message.body { Some(why) } else { None };
                self.on_answer(from, id, refusal.map_or(Answer::Stored, Answer::Refused));
                self.on_handoff_answer(from, id, refusal, out);
                return self.on_repair_answer(from, id, &message.body, out);
            }
        };
        self.send(from, answer.unwrap_or_else(|why| Body::Refused(id, why)), out);
    }

    fn tick(&mut self, out: &mut Io<'_, E>) {
        let interval = self.config.tick_interval;
        out.arm(Timer::Tick, interval..interval);
        self.ticks += 1;
        self.clock.wall = self.clock.wall.map(|wall| wall.after(interval.as_millis() as u64));
        if self.disk.is_open() {
            self.tick_disk(out);
        } else if self.salvage.is_none() {
            self.open(out);
        }
        self.tick_salvage();
        self.tick_epochs(out);
        self.tick_sweep();
        self.tick_handoffs(out);
        self.tick_repairs(out);
        self.retry_rounds(out);
        self.wake_rounds();
    }

    fn tick_disk(&mut self, out: &mut Io<'_, E>) {
        if !self.disk.has_fresh_records() {
            self.clean_at = self.ticks;
        } else if self.ticks - self.clean_at >= self.config.ticks(self.config.flush_interval)
            || self.disk.engine.size().fresh_bytes >= self.config.flush_bytes
        {
            self.disk.flush();
            self.clean_at = self.ticks;
        }
        self.disk.poll();
        let before = self.oldest_needed().unwrap_or(u64::MAX).min(self.synced + 1);
        if before > self.released {
            self.released = before;
            out.release(before);
        }
    }
}

impl<E: Engine> Protocol for Eventual<E> {
    type Config = Config;
    type Message = Message;
    type Timer = Timer;
    type Record = Record;
    type Durable = Durable<E>;
    type Request = Request;
    type Response = Response;

    fn fold(durable: &mut Durable<E>, number: u64, record: Record) {
        durable.log.fold(number, record);
    }

    fn recover(config: &Config, durable: Durable<E>, out: &mut Out<'_, Self>) -> Self {
        let mut machine = Eventual {
            config: config.clone(),
            synced: durable.log.last_number(),
            disk: Disk::new(durable),
            topology: Topology::default(),
            ring: Ring::new(&Topology::default()),
            peers: SortedMap::new(),
            run: Run::default(),
            actor: Actor::default(),
            clock: Clock::default(),
            ticks: 0,
            last_exchange: 0,
            is_work_armed: false,
            cleaned: (0, false),
            persisted: 0,
            released: 0,
            clean_at: 0,
            standing: Standing::default(),
            gap: None,
            entered_at: 0,
            calm_from: Epoch::default(),
            undelivered: SortedSet::new(),
            newest_at_start: Stamp::default(),
            ring_at_start: Ring::new(&Topology::default()),
            names: Names::default(),
            origin: Origin::default(),
            salvage: None,
            salvage_retry: Retry::default(),
            hint_bytes: 0,
            space: Space::Free,
            is_in_backup: false,
            is_in_cut: false,
            holds_repairs: false,
            requests: Requests::default(),
            handoffs: Handoffs::default(),
            cleanup: Cleanup::default(),
            sweep: Sweep::default(),
            closing: None,
            counters: Counters::default(),
        };
        machine.open(out);
        if !machine.disk.is_open() {
            out.arm(Timer::Tick, config.tick_interval..config.tick_interval);
        }
        machine
    }

    fn step(&mut self, _: &Config, input: Input<Self>, out: &mut Out<'_, Self>) {
        let (is_timer, is_tick) =
            (matches!(input, Input::Fire(_)), matches!(input, Input::Fire(Timer::Tick)));
        match input {
            Input::Deliver { from, message } => self.on_message(from, message, out),
            Input::Ask { id, request } => self.on_request(id, request, out),
            Input::Fire(Timer::Tick) => self.tick(out),
            Input::Fire(Timer::Work) => {}
            Input::Synced { upto } => self.on_synced(upto),
            Input::Lost { peer } => {
                self.peers.entry(peer).and_modify(|peer| peer.is_disconnected = true);
                self.wake_rounds();
            }
        }
        // Background work waits for the disk, or a full disk would fill the memory with its records.
        if is_timer && self.synced >= self.cleaned.0 {
            let has_more = self.clean_up(out);
            self.commit(out);
            self.cleaned = (self.persisted, has_more);
        }
        if is_timer {
            self.sweep_page(out);
        }
        let has_more = self.cleaned.1 && self.synced >= self.cleaned.0;
        self.run_rounds(out);
        self.commit(out);
        if is_tick && self.ticks.is_multiple_of(self.config.ticks(self.config.heartbeat_interval)) {
            self.send_heartbeats(out);
        }
        // To arm it again would put it off, with every input.
        self.is_work_armed &= !is_timer;
        if (has_more || self.requests.has_work() || self.sweep.has_work()) && !self.is_work_armed {
            self.is_work_armed = true;
            out.arm(Timer::Work, WORK_PAUSE..WORK_PAUSE);
        }
    }

    fn view(&self) -> String {
        let Stats { elements, hints, tombstones, epoch, .. } = self.stats();
        format!("epoch {epoch}, {elements} elements, {hints} hints, {tombstones} tombstones")
    }
}
