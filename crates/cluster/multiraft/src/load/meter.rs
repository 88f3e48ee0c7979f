//! Measures the loads of shards in windows, and decides when the directory gets them.
//!
//! Each change of the directory is an entry of root's log, and may move shards. So the directory gets new loads only once a
//! member has led clearly more than the directory says, or a clearly larger share, for two windows. A load that has merely
//! fallen is recorded much later. So shards stay where they are during a pause of their clients.

use std::time::Duration;

use quorate_core::{GroupId, NodeId, SortedMap, SortedSet};

use super::busy::{BusyShards, HotShard, SPLIT_LOAD};
use super::loops::{BusyLoops, LoopMove};
use super::quiet::QuietShards;
use crate::directory::Directory;
use crate::health::{NodeReport, ReplicaReport};

/// For how many windows in a row a rise must have been seen.
const RISE_WINDOWS: u32 = 2;
/// A shard is quiet if so many like it would not make a member busy.
const QUIET_SHARDS_PER_BUSY_MEMBER: u32 = 50;
/// The most loads of one change. It bounds the entry in root's log.
const LOADS_MAX: usize = 4_096;
/// The number of shards from which on none splits by load.
const SHARDS_MAX: usize = 256;

/// How patient the measure of load is.
#[derive(Clone, Copy, Debug)]
pub struct LoadSettings {
    /// The least time over which a load is measured.
    pub window: Duration,
    /// A member is busy if it leads so much load of one data model. Nothing moves for the sake of less.
    pub busy_load: u32,
    /// For how many windows in a row a fall must have been seen.
    pub fall_windows: u32,
    /// The load that keeps an event loop busy, unless the directory has one.
    pub split_load: u32,
    /// The number of shards with slots from which on none splits by load.
    pub shards_max: usize,
}

/// What a node has found out about all members.
#[derive(Clone, Copy)]
pub struct Survey<'a> {
    /// Their replicas.
    pub nodes: &'a SortedMap<NodeId, NodeReport>,
    /// The sizes of the disks of those that have answered.
    pub disks: &'a [(NodeId, u64)],
    /// Lists those that could take more load.
    pub able_members: &'a dyn Fn() -> Vec<NodeId>,
}

/// Turns the reports of successive surveys into loads.
#[derive(Debug)]
pub struct LoadMeter {
    settings: LoadSettings,
    start: Option<WindowStart>,
    /// For how many windows in a row some member's load has been far above the recorded one, and far below it.
    rises: u32,
    falls: u32,
    busy: BusyShards,
    hot: Vec<HotShard>,
    loops: BusyLoops,
    quiet: QuietShards,
}

/// The counters at the beginning of a window.
#[derive(Debug)]
struct WindowStart {
    at: Duration,
    answered: SortedSet<NodeId>,
    /// Those that are not 0.
    work: SortedMap<(GroupId, NodeId), u64>,
}

/// What the directory should get at the end of a window.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LoadChange {
    loads: Vec<(GroupId, u32)>,
    disks: Vec<(NodeId, u64)>,
    splits: Vec<(GroupId, u16)>,
    loop_moves: Vec<LoopMove>,
    /// The upper shards.
    merges: Vec<GroupId>,
}

/// The measured and the recorded load of some shards.
#[derive(Clone, Copy, Default)]
struct Sums {
    measured: u128,
    recorded: u128,
}

/// How the load of each data model compares with the recorded one.
type Trends = SortedMap<u8, Trend>;

/// Whether some member is busy, whether a busy one leads far more than the directory says, and whether any leads far less.
#[derive(Clone, Copy, Default)]
struct Trend {
    is_busy: bool,
    has_risen: bool,
    has_fallen: bool,
}

impl Default for LoadSettings {
    fn default() -> Self {
        LoadSettings {
            window: Duration::from_secs(10),
            busy_load: 500,
            fall_windows: 30,
            split_load: SPLIT_LOAD,
            shards_max: SHARDS_MAX,
        }
    }
}

impl<'a> Survey<'a> {
    /// What a node has reported of its replica of a shard.
    pub(super) fn report(&self, node: NodeId, group: GroupId) -> Option<&'a ReplicaReport> {
        let NodeReport::Replicas(replicas) = self.nodes.get(&node)? else { return None };
        replicas.iter().find(|it| it.group == group.0)
    }
}

impl LoadMeter {
    /// Its first window begins with the first survey that it sees.
    pub fn new(settings: LoadSettings) -> Self {
        LoadMeter {
            settings,
            start: None,
            rises: 0,
            falls: 0,
            busy: BusyShards::default(),
            hot: Vec::new(),
            loops: BusyLoops::default(),
            quiet: QuietShards::default(),
        }
    }

    /// The shards whose load could not be divided in the last windows.
    pub fn hot_shards(&self) -> &[HotShard] {
        &self.hot
    }

    /// Takes a survey. Returns none unless a window has ended.
    pub fn observe(
        &mut self,
        directory: &Directory,
        survey: &Survey<'_>,
        now: Duration,
    ) -> Option<LoadChange> {
        let Survey { nodes, disks, .. } = *survey;
        if self.start.as_ref().is_some_and(|it| now < it.at + self.settings.window) {
            return None;
        }
        let loads = self.start.replace(WindowStart::of(nodes, now))?.loads_until(nodes, now);
        let trends = self.compare(directory, &loads);
        let has_risen = trends.values().any(|it| it.has_risen);
        let has_fallen = trends.values().any(|it| it.has_fallen);
        self.rises = if has_risen { self.rises + 1 } else { 0 };
        self.falls = if has_fallen { self.falls + 1 } else { 0 };
        let mut change = LoadChange { disks: new_disks(directory, disks), ..LoadChange::default() };
        self.busy.update(directory, survey, &loads, &self.settings);
        self.hot = self.busy.hot(directory, &loads);
        if self.rises >= RISE_WINDOWS || self.falls >= self.settings.fall_windows {
            let takes_falls = self.falls >= self.settings.fall_windows;
            (self.rises, self.falls) = (0, if takes_falls { 0 } else { self.falls });
            let mut due = trends;
            due.retain(|_, it| it.has_risen || (it.has_fallen && takes_falls));
            change.loads = self.new_loads(directory, &loads, &due);
        } else if !has_risen && directory.splits_by_load() {
            change.splits = self.busy.take_splits(directory, survey, &loads, &self.settings);
        }
        // Other members come first, because the balancer may be about to move leaders for these loads.
        let may_move = !has_risen && change.is_empty() && directory.splits_by_load();
        change.loop_moves =
            self.loops.take_moves(directory, survey, &loads, (&self.settings, may_move));
        change.merges = self.quiet.take_merges(directory, survey, &loads, (&self.settings, now));
        Some(change)
    }

    fn compare(&self, directory: &Directory, loads: &SortedMap<GroupId, u32>) -> Trends {
        // The sums over all members have no node.
        let mut sums = SortedMap::<(u8, Option<NodeId>), Sums>::new();
        for keyspace in directory.keyspaces() {
            for shard in keyspace.shards {
                let load =
                    loads.get(&shard.group()).map_or(shard.load(), |it| self.unless_quiet(*it));
                let Some(leader) = shard.preferred_leader().filter(|_| load.max(shard.load()) > 0)
                else {
                    continue;
                };
                for node in [None, Some(leader)] {
                    let sum = sums.entry((keyspace.kind.0, node)).or_default();
                    sum.measured += u128::from(load);
                    sum.recorded += u128::from(shard.load());
                }
            }
        }
        let mut trends = Trends::new();
        for ((model, _), own) in sums.iter().filter(|((_, node), _)| node.is_some()) {
            let all = sums.get(&(*model, None)).copied().unwrap_or_default();
            let has_more = 8 * own.measured > 9 * own.recorded
                || 8 * own.measured * all.recorded > 9 * own.recorded * all.measured;
            let is_busy = own.measured >= self.settings.busy_load.into();
            let trend = trends.entry(*model).or_default();
            trend.is_busy |= is_busy;
            trend.has_risen |= has_more && is_busy;
            trend.has_fallen |= 2 * own.measured < own.recorded;
        }
        trends
    }

    /// The loads that differ from the recorded ones. All of a model are renewed together, so that they are of one moment.
    /// The balancer compares loads only with each other, so a model without a busy member gets none.
    fn new_loads(
        &self,
        directory: &Directory,
        loads: &SortedMap<GroupId, u32>,
        due: &Trends,
    ) -> Vec<(GroupId, u32)> {
        let models = directory.keyspaces().filter_map(|it| Some((due.get(&it.kind.0)?, it.shards)));
        let shards = models.flat_map(|(trend, shards)| shards.iter().map(move |it| (trend, it)));
        let changed = shards.filter_map(|(trend, shard)| {
            let load = *loads.get(&shard.group())?;
            let load = if trend.is_busy { self.unless_quiet(load) } else { 0 };
            let gap = load.abs_diff(shard.load());
            (gap > shard.load() / 32).then_some((gap, shard.group(), load))
        });
        let mut changed = Vec::from_iter(changed);
        changed.sort_unstable();
        changed.iter().rev().take(LOADS_MAX).map(|(_, group, load)| (*group, *load)).collect()
    }

    fn unless_quiet(&self, load: u32) -> u32 {
        if load < self.settings.busy_load / QUIET_SHARDS_PER_BUSY_MEMBER { 0 } else { load }
    }
}

impl WindowStart {
    fn of(nodes: &SortedMap<NodeId, NodeReport>, at: Duration) -> Self {
        let mut start = WindowStart { at, answered: SortedSet::new(), work: SortedMap::new() };
        for (node, report) in nodes {
            let NodeReport::Replicas(replicas) = report else { continue };
            start.answered.insert(*node);
            let worked = replicas.iter().filter(|it| it.work > 0);
            start.work.extend(worked.map(|it| ((GroupId(it.group), *node), it.work)));
        }
        start
    }

    /// The loads of the shards whose leaders have answered at both ends of the window. The work of all replicas counts, so a
    /// change of leader loses none.
    fn loads_until(
        &self,
        nodes: &SortedMap<NodeId, NodeReport>,
        now: Duration,
    ) -> SortedMap<GroupId, u32> {
        let mut shards = SortedMap::<GroupId, (u128, bool)>::new();
        for (node, report) in nodes.iter().filter(|(node, _)| self.answered.contains(node)) {
            let NodeReport::Replicas(replicas) = report else { continue };
            for replica in replicas {
                let group = GroupId(replica.group);
                let before = self.work.get(&(group, *node)).copied().unwrap_or(0);
                let (work, has_leader) = shards.entry(group).or_default();
                // A replica that has restarted counts from 0.
                *work += u128::from(replica.work.checked_sub(before).unwrap_or(replica.work));
                *has_leader |= replica.is_serving;
            }
        }
        let ms = now.saturating_sub(self.at).as_millis().max(1);
        let led = shards.into_iter().filter(|(_, (_, has_leader))| *has_leader);
        led.map(|(group, (work, _))| (group, (work * 1_000 / ms).try_into().unwrap_or(u32::MAX)))
            .collect()
    }
}

impl LoadChange {
    /// Whether it changes no directory.
    pub fn is_empty(&self) -> bool {
        *self == LoadChange::default()
    }

    /// The next directory; none if nothing changes, or the balancer is off. The cluster must have [`LEVEL`](super::LEVEL).
    pub fn apply_to(&self, directory: &Directory) -> Option<Directory> {
        directory.placement().filter(|it| it.is_balancing)?;
        let mut next = directory.clone().with_loads(&self.loads).with_disks(&self.disks);
        for (group, at) in self.splits.iter().filter(|_| directory.splits_by_load()) {
            // The shard may have changed since the window.
            next = next.plan_automatic_split(*group, Some(*at)).unwrap_or(next);
        }
        for loop_move in self.loop_moves.iter().filter(|_| directory.splits_by_load()) {
            next = loop_move.plan(&next).unwrap_or(next);
        }
        for upper in &self.merges {
            let is_free = |it: &Directory| {
                let mut merges = it.merges().filter(|(.., shard)| shard.group() == *upper);
                merges.all(|(_, lower, upper)| !lower.is_pinned() && !upper.is_pinned())
            };
            next = next.plan_merge(*upper).ok().filter(is_free).unwrap_or(next);
        }
        next.version = directory.version;
        (next != *directory).then(|| next.successor())
    }
}

/// The sizes of all known disks, if the directory needs them. It needs none while all disks are about equal.
fn new_disks(directory: &Directory, disks: &[(NodeId, u64)]) -> Vec<(NodeId, u64)> {
    let known = Vec::from_iter(disks.iter().copied().filter(|(_, bytes)| *bytes > 0));
    let largest = known.iter().map(|(_, bytes)| *bytes).max().unwrap_or(0);
    let is_news = |(node, bytes): &(NodeId, u64)| {
        let assumed = if directory.has_disks() { directory.disk_bytes(*node) } else { largest };
        bytes.abs_diff(assumed) > assumed / 8
    };
    if known.iter().any(is_news) { known } else { Vec::new() }
}
