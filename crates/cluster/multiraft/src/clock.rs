//! Cluster time: the time with which leaders stamp entries. A minority of wrong clocks cannot move it.
//!
//! Requests and envelopes bring a *steady* time, which advances with the monotonic clock. Cluster time is steady time plus a
//! correction. Each node samples the system clocks of root's voters once a second. A round trip bounds a sample's error.
//!
//! - The correction changes only while the clocks of a majority of root's voters agree. It grows only as far as a majority is
//!   ahead, and shrinks only as far as a majority is behind. Otherwise cluster time advances with steady time.
//! - A large step waits until the majority has shown it for several seconds, or until a peer has taken it. So a short jump does
//!   no harm even to a single node.
//! - A node that has seen no agreement since its start takes the cluster time of a peer that has. Without such a peer it takes
//!   the earliest clock that is not behind its data: a late expiry does less harm than an early one.

use quorate_core::{Mutants, NodeId, SortedMap, StableSort, UnixMillis};
use quorate_raft::Membership;

/// Clocks agree if they differ by no more than this.
pub const TOLERANCE_MS: u64 = 1_000;
/// A shard is rewound if it is further ahead than the cluster times of two nodes can differ.
pub const SHARD_AHEAD_MS_MAX: u64 = 2 * TOLERANCE_MS;
const SAMPLE_EVERY_MS: u64 = 1_000;
/// Older samples do not count towards a majority.
const SAMPLE_AGE_MAX_MS: u64 = 3_000;
/// How long a step beyond the tolerance waits. It is longer than a sample counts, so each clock is read again before the step.
const STEP_AFTER_MS: u64 = 5_000;
/// Later times are read as this one, so that no sum of offsets overflows.
const TIME_MAX_MS: u64 = 1 << 56;

/// Both clocks of a process, read at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reading {
    /// The steady time.
    pub steady: UnixMillis,
    /// The system clock, which may jump.
    pub system: UnixMillis,
}

/// A peer's answer to a clock probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ProbeReply {
    /// The prober's steady time when it sent the probe.
    pub sent: UnixMillis,
    /// The peer's system clock.
    pub system: UnixMillis,
    /// The peer's cluster time, if a majority has confirmed it since the peer started.
    pub cluster: Option<UnixMillis>,
}

/// The state of the clocks, for metrics and the log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClockStatus {
    /// Cluster time minus steady time.
    pub correction_ms: i64,
    /// Whether the clocks of a majority agree with cluster time.
    pub is_agreed: bool,
    /// How far the system clock of each recently sampled member is ahead of cluster time. This node is among them.
    pub offsets: Vec<(NodeId, Offset)>,
    /// How far the time of a local shard is ahead of cluster time, at most.
    pub shard_ahead_ms: u64,
    /// See [`Host::held_time`](crate::Host::held_time).
    pub held_time: Option<UnixMillis>,
}

/// How far one clock is ahead of another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Offset {
    /// The estimate.
    pub ms: i64,
    /// The true offset differs from the estimate by no more than this.
    pub error_ms: i64,
}

impl Offset {
    /// Whether the two clocks certainly differ by more than [`TOLERANCE_MS`].
    pub fn exceeds_tolerance(self) -> bool {
        self.ms.abs() - self.error_ms > TOLERANCE_MS as i64
    }

    fn exact(ms: i64) -> Self {
        Offset { ms, error_ms: 0 }
    }

    fn minus(self, other: Offset) -> Self {
        Offset { ms: self.ms - other.ms, error_ms: self.error_ms + other.error_ms }
    }

    fn agrees_with(self, other: Offset) -> bool {
        !self.minus(other).exceeds_tolerance()
    }

    fn lowest(self) -> i64 {
        self.ms - self.error_ms
    }

    fn highest(self) -> i64 {
        self.ms + self.error_ms
    }
}

/// A member's clocks, relative to this node's steady time.
#[derive(Debug)]
struct Sample {
    taken: UnixMillis,
    system: Offset,
    /// The member's first sample. Before the first agreement this one counts unless it is behind the data, so that no
    /// jump is followed.
    first: Offset,
    cluster: Option<Offset>,
}

/// See the module.
#[derive(Debug)]
pub struct Clock {
    me: NodeId,
    steady: UnixMillis,
    /// The steady time of the first reading.
    started: Option<UnixMillis>,
    correction_ms: i64,
    samples: SortedMap<NodeId, Sample>,
    is_agreed: bool,
    was_agreed: bool,
    /// Since when the majority has asked for a large step.
    step_wanted_since: Option<UnixMillis>,
}

impl Clock {
    /// A clock without any reading.
    pub fn new(me: NodeId) -> Self {
        Clock {
            me,
            steady: UnixMillis(0),
            started: None,
            correction_ms: 0,
            samples: SortedMap::new(),
            is_agreed: false,
            was_agreed: false,
            step_wanted_since: None,
        }
    }

    /// Cluster time.
    pub fn now(&self) -> UnixMillis {
        self.shifted(self.correction_ms)
    }

    /// Whether the clocks of a majority agree with cluster time now.
    pub fn is_agreed(&self) -> bool {
        self.is_agreed
    }

    /// Whether they have agreed at any time since the start.
    pub fn was_agreed(&self) -> bool {
        self.was_agreed
    }

    /// Whether a majority has ever confirmed cluster time, to this node or to the peer that it was taken from.
    pub fn is_checked(&self) -> bool {
        self.was_agreed || self.samples.values().any(|sample| sample.cluster.is_some())
    }

    /// The time since the first reading.
    pub fn uptime_ms(&self) -> u64 {
        self.started.map_or(0, |started| self.steady.0 - started.0)
    }

    /// Whether a node's clock was ever read.
    pub fn has_sampled(&self, node: NodeId) -> bool {
        self.samples.contains_key(&node)
    }

    /// How far the latest of the sampled clocks is ahead of cluster time.
    pub fn latest_ahead_ms(&self) -> i64 {
        self.samples.values().map(|it| it.system.ms - self.correction_ms).max().unwrap_or(0)
    }

    /// Whether a node's clock is due to be read again.
    pub fn needs_probe(&self, node: NodeId) -> bool {
        self.samples.get(&node).is_none_or(|it| it.taken.after(SAMPLE_EVERY_MS) <= self.steady)
    }

    /// The state of the clocks.
    pub fn status(&self, latest_shard_time: UnixMillis) -> ClockStatus {
        let cluster = Offset::exact(self.correction_ms);
        ClockStatus {
            correction_ms: self.correction_ms,
            is_agreed: self.is_agreed,
            offsets: self.recent().map(|(node, it)| (node, it.system.minus(cluster))).collect(),
            shard_ahead_ms: latest_shard_time.0.saturating_sub(self.now().0),
            held_time: None,
        }
    }

    /// The answer to a probe; none before the first reading.
    pub fn reply(&self, sent: UnixMillis) -> Option<ProbeReply> {
        let system = self.shifted(self.samples.get(&self.me)?.system.ms);
        Some(ProbeReply { sent, system, cluster: self.was_agreed.then(|| self.now()) })
    }

    /// Notes the steady time of an input.
    pub fn advance(&mut self, steady: UnixMillis) {
        self.steady = self.steady.max(steady);
    }

    /// Takes a reading of this process's clocks.
    pub fn on_reading(&mut self, Reading { steady, system }: Reading) {
        self.advance(steady);
        let system = Offset { ms: difference(system, steady), error_ms: 1 };
        if self.started.is_none() {
            (self.started, self.correction_ms) = (Some(steady), system.ms);
        }
        self.record(self.me, system, None);
    }

    /// Takes the answer to a probe.
    pub fn on_reply(&mut self, from: NodeId, reply: ProbeReply) {
        // Otherwise the probe is from an earlier run.
        if !self.started.is_some_and(|started| (started..=self.steady).contains(&reply.sent)) {
            return;
        }
        let half_trip = difference(self.steady, reply.sent) / 2;
        // Each of the times was rounded to a millisecond.
        let error_ms = half_trip + 3;
        let offset = |time| Offset { ms: difference(time, reply.sent) - half_trip, error_ms };
        self.record(from, offset(reply.system), reply.cluster.map(offset));
    }

    /// Updates the correction from the samples. `data_time` is a time that most local shards have reached.
    pub fn adjust(&mut self, root: &Membership, data_time: UnixMillis, mutants: Mutants) {
        if !self.was_agreed {
            self.guess(data_time);
        }
        let own = self.samples.get(&self.me).filter(|_| mutants.has("trusts_its_own_clock"));
        let target = own.map(|own| own.system.ms).or_else(|| self.majority_correction(root));
        let wanted_since = self.step_wanted_since.take().unwrap_or(self.steady);
        self.is_agreed = false;
        let Some(target) = target.map(Offset::exact) else { return };
        let is_taken_by = |it: &Sample| it.cluster.is_some_and(|it| it.agrees_with(target));
        let may_step = !self.was_agreed
            || target.agrees_with(Offset::exact(self.correction_ms))
            || wanted_since.after(STEP_AFTER_MS) <= self.steady
            || self.recent().any(|(_, sample)| is_taken_by(sample));
        if may_step {
            (self.correction_ms, self.is_agreed, self.was_agreed) = (target.ms, true, true);
        } else {
            self.step_wanted_since = Some(wanted_since);
        }
    }

    /// The nearest correction that no majority is ahead of or behind; none if no majority agrees.
    fn majority_correction(&self, root: &Membership) -> Option<i64> {
        let majority = root.voters().len() / 2 + 1;
        let voters = self.recent().filter(|(node, _)| root.is_voter(*node));
        let mut clocks: Vec<Offset> = voters.map(|(_, sample)| sample.system).collect();
        let support = |one: &Offset| clocks.iter().filter(|other| one.agrees_with(**other)).count();
        clocks.iter().find(|one| support(one) >= majority)?;
        clocks.stable_sort_by_key(|clock| -clock.lowest());
        let at_least = clocks[majority - 1].lowest();
        clocks.stable_sort_by_key(|clock| clock.highest());
        let at_most = clocks[majority - 1].highest();
        // Two majorities share a clock, so the bounds are in order.
        Some(self.correction_ms.clamp(at_least, at_most))
    }

    /// Chooses the correction of a node that has seen no agreement yet.
    fn guess(&mut self, data_time: UnixMillis) {
        let confirmed = self.samples.values().filter_map(|sample| sample.cluster);
        let is_behind = |it: &Offset| self.shifted(it.highest()).after(TOLERANCE_MS) < data_time;
        let plausible = |it: &Sample| [it.first, it.system].into_iter().find(|it| !is_behind(it));
        let earliest = self.samples.values().filter_map(plausible).min_by_key(|it| it.highest());
        if let Some(chosen) = confirmed.min_by_key(|it| it.error_ms).or(earliest)
            && !(chosen.lowest()..=chosen.highest()).contains(&self.correction_ms)
        {
            self.correction_ms = chosen.ms;
        }
    }

    fn record(&mut self, node: NodeId, system: Offset, cluster: Option<Offset>) {
        let first = self.samples.get(&node).map_or(system, |sample| sample.first);
        self.samples.insert(node, Sample { taken: self.steady, system, first, cluster });
    }

    fn recent(&self) -> impl Iterator<Item = (NodeId, &Sample)> {
        let samples = self.samples.iter().map(|(node, sample)| (*node, sample));
        samples.filter(|(_, sample)| self.steady <= sample.taken.after(SAMPLE_AGE_MAX_MS))
    }

    fn shifted(&self, by_ms: i64) -> UnixMillis {
        UnixMillis(self.steady.0.saturating_add_signed(by_ms))
    }
}

fn difference(later: UnixMillis, earlier: UnixMillis) -> i64 {
    later.0.min(TIME_MAX_MS) as i64 - earlier.0.min(TIME_MAX_MS) as i64
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: i64 = 86_400_000;
    const START: UnixMillis = UnixMillis(100 * DAY as u64);

    /// Runs node 1 of `voters` for some seconds. The first nodes answer, with clocks that are so many days ahead. Returns how
    /// many days cluster time is ahead then.
    fn run(clock: &mut Clock, voters: u64, days_ahead: &[i64], seconds: u64) -> i64 {
        let root = Membership::of_voters((1..=voters).map(NodeId));
        for _ in 0..seconds {
            let steady = clock.steady.max(START).after(1_000);
            for (days, node) in days_ahead.iter().zip(1..) {
                let system = UnixMillis(steady.0.saturating_add_signed(days * DAY));
                let reply = ProbeReply { sent: steady, system, cluster: None };
                match node {
                    1 => clock.on_reading(Reading { steady, system }),
                    _ => clock.on_reply(NodeId(node), reply),
                }
                clock.adjust(&root, START, Mutants::NONE);
            }
        }
        let days = (clock.correction_ms + DAY / 2).div_euclid(DAY);
        assert!((clock.correction_ms - days * DAY).abs() < 10, "{clock:?}");
        days
    }

    #[test]
    fn one_wrong_clock_moves_nothing_with_or_without_an_agreeing_majority() {
        for days_ahead in [&[1, 0, 0][..], &[-1, 0, 0], &[0, 1, 0], &[1, 0], &[-1, 0], &[0, -1]] {
            for seconds_before in [0, 3] {
                let mut clock = Clock::new(NodeId(1));
                run(&mut clock, 3, &[0, 0, 0], seconds_before);
                assert_eq!(run(&mut clock, 3, days_ahead, 20), 0, "{days_ahead:?}");
                assert_eq!(clock.is_agreed(), days_ahead.len() == 3);
            }
        }
    }

    #[test]
    fn a_majority_that_is_ahead_but_disagrees_is_not_followed() {
        let mut clock = Clock::new(NodeId(1));
        run(&mut clock, 3, &[0, 0, 0], 1);
        assert_eq!(run(&mut clock, 3, &[0, 1, 2], 20), 0);
    }

    #[test]
    fn a_node_whose_peers_answer_no_probe_follows_no_jump() {
        let mut clock = Clock::new(NodeId(1));
        run(&mut clock, 3, &[0], 1);
        assert_eq!(run(&mut clock, 3, &[1], 20), 0);
    }

    #[test]
    fn a_clock_that_was_behind_the_data_at_the_start_is_followed_once_it_is_set() {
        let mut clock = Clock::new(NodeId(1));
        run(&mut clock, 3, &[-1], 2);
        assert_eq!(run(&mut clock, 3, &[0], 1), 0);
    }

    #[test]
    fn a_single_node_follows_only_a_jump_that_lasts() {
        let mut clock = Clock::new(NodeId(1));
        for (days, seconds, followed) in [(0, 1, 0), (1, 4, 0), (0, 1, 0), (1, 4, 0), (1, 2, 1)] {
            assert_eq!(run(&mut clock, 1, &[days], seconds), followed);
        }
        assert_eq!(run(&mut clock, 1, &[0], 6), 0);
    }
}
