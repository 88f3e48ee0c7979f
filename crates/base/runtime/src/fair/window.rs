//! Finds the cost in flight that keeps a loop busy, and its queues short.
//!
//! By Little's law, the time of a request is the cost in flight divided by the rate. So the window is the cost that has lately
//! finished within the *target* time. Below the loop's capacity, requests take less than the target, and the window grows. At
//! its capacity the rate stays the same, and so requests take the target time.
//!
//! The target is twice the *base*, which is the time of a request without a queue, plus [`SLACK`]. So a slow disk or a distant
//! peer widens the window. A flood hides the base, and therefore the window *probes* as TCP's BBR does: it narrows to an eighth,
//! lets the queues drain, and measures groups of requests. The quickest group counts.
//!
//! A base that is too long feeds itself: other nodes meet this node's queue at the leader, and take it for their base. So all
//! nodes probe at the same times of the system's clock, and the base is the shorter of the last two probes' results. That also
//! hides a probe that has met a stall. Clocks that differ only make the queues longer.

use std::time::Duration;

/// The queue that the target allows for beside twice the base.
const SLACK: Duration = Duration::from_millis(10);
/// No longer base is measured. A loop that is so slow has a window of at least [`SLOW_COST`] instead.
const BASE_MAX: Duration = Duration::from_millis(250);
/// A very slow disk is best used with large batches, and a short queue would not make its requests quick.
const SLOW_COST: usize = 4 << 20;
/// The rate is measured for at least so long, because requests end in batches.
const ROUND_MIN: Duration = Duration::from_millis(40);
/// A probe lets the queues drain for at least so long.
const DRAIN_MIN: Duration = Duration::from_millis(32);
const PROBE_EVERY_MS: u64 = 2_000;
/// From this base on, a probe costs the flood so much that it comes more rarely.
const LONG_BASE: Duration = Duration::from_millis(50);
const LONG_PROBE_EVERY_MS: u64 = 4 * PROBE_EVERY_MS;
/// A probe that was not needed for so long after it was due leaves the base unknown.
const FORGET_AFTER: Duration = Duration::from_secs(2);
/// The window has at least this width, unless the loop is known to be overloaded.
const USUAL_COST: usize = 256 << 10;
/// Each round adds so much, as in FAST TCP. So the windows of the nodes that share a leader approach each other.
const COST_MIN: usize = 16 << 10;
const COST_MAX: usize = 64 << 20;
/// So a turn overfills the window by at most an eighth, and delays the next connection by an eighth of the target.
const TURNS_PER_WINDOW: usize = 8;

#[derive(Debug, Default)]
pub(super) struct Window {
    cost: usize,
    is_adaptive: bool,
    /// None unless a recent probe has measured it.
    base: Option<Duration>,
    /// The result of the last probe alone.
    last_probed: Option<Duration>,
    round: Round,
    /// In how many rounds in a row the window was full, or requests took longer than the target.
    strained_rounds: u32,
    probe: Probe,
}

/// Marks a request that the probe with this number measures.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub(super) struct Sample(u32);

#[derive(Debug, Default)]
struct Round {
    began: Duration,
    finished_cost: usize,
    times: Mean,
    was_full: bool,
}

#[derive(Debug, Default)]
struct Probe {
    number: Sample,
    /// The window is narrow until then at most, because a sample may be stuck.
    narrow_until: Duration,
    /// The group that begins after this time is the last.
    drained_at: Duration,
    /// Requests join the present group of samples until they have cost so much.
    wanted_cost: usize,
    in_flight: usize,
    times: Mean,
    quickest: Option<Duration>,
    next_at: Duration,
}

#[derive(Debug, Default)]
struct Mean {
    sum: Duration,
    count: u32,
}

impl Window {
    pub(super) fn adaptive() -> Self {
        Window { cost: USUAL_COST, is_adaptive: true, ..Window::default() }
    }

    pub(super) fn fixed(cost: usize) -> Self {
        Window { cost, ..Window::default() }
    }

    /// How long a request should take when the loop is overloaded.
    pub(super) fn target(&self) -> Duration {
        2 * self.base.unwrap_or_default() + SLACK
    }

    /// How much of one connection is admitted in a row. Its replies then leave together, in one write to its socket.
    pub(super) fn turn_cost(&self) -> usize {
        if self.is_adaptive { self.cost / TURNS_PER_WINDOW } else { 0 }
    }

    /// Whether another request may join those in flight.
    pub(super) fn admits(&mut self, in_flight: usize, now: Duration) -> bool {
        let width = if now < self.probe.narrow_until { self.cost / 8 } else { self.cost };
        self.round.was_full |= in_flight >= width;
        in_flight < width
    }

    /// The mark for a request that is admitted now, if a probe wants it.
    pub(super) fn sample(&mut self, cost: usize, now: Duration) -> Option<Sample> {
        let probe = &mut self.probe;
        (probe.wanted_cost > 0 && now < probe.narrow_until).then(|| {
            probe.wanted_cost = probe.wanted_cost.saturating_sub(cost);
            probe.in_flight += 1;
            probe.number
        })
    }

    /// Notes the end of a request. A failed one has no time.
    pub(super) fn end_request(
        &mut self,
        cost: usize,
        sample: Option<Sample>,
        took: Option<Duration>,
        now: Duration,
    ) {
        if sample == Some(self.probe.number) {
            return self.end_sample(took, now);
        }
        let Some(took) = took.filter(|_| self.is_adaptive) else { return };
        if now < self.probe.narrow_until {
            return self.begin_round(now);
        }
        self.round.finished_cost += cost;
        self.round.times.add(took);
        if now >= self.round.began + self.target().max(ROUND_MIN) {
            self.end_round(now);
        }
        // A wide window is probed too, because it may stem from a base that is too long.
        if now >= self.probe.next_at && (self.strained_rounds >= 2 || self.cost > USUAL_COST) {
            self.begin_probe(now);
        }
    }

    fn begin_round(&mut self, now: Duration) {
        self.round = Round { began: now, ..Round::default() };
    }

    fn end_round(&mut self, now: Duration) {
        let (Round { began, finished_cost, times, was_full }, target) =
            (&self.round, self.target());
        let is_strained = *was_full || times.get() > Some(target);
        self.strained_rounds = if is_strained { self.strained_rounds.saturating_add(1) } else { 0 };
        let within_target = *finished_cost as f64 * target.div_duration_f64(now - *began);
        let least = match self.base {
            Some(BASE_MAX) => SLOW_COST,
            Some(_) if is_strained => COST_MIN,
            _ => USUAL_COST,
        };
        let goal = (within_target as usize + COST_MIN).clamp(least, COST_MAX);
        // One round may have met a stall, so the window narrows only half of the way.
        self.cost = goal.max(self.cost.midpoint(goal));
        if self.cost <= USUAL_COST && now >= self.probe.next_at + FORGET_AFTER {
            (self.base, self.last_probed) = (None, None);
        }
        self.begin_round(now);
    }

    fn begin_probe(&mut self, now: Duration) {
        let drain = self.target().max(DRAIN_MIN);
        let began = if now < self.probe.next_at + drain { self.probe.next_at } else { now };
        self.probe = Probe {
            number: Sample(self.probe.number.0.wrapping_add(1)),
            narrow_until: began + drain + BASE_MAX,
            drained_at: began + drain,
            wanted_cost: self.cost / 8,
            next_at: next_multiple(now, PROBE_EVERY_MS),
            ..Probe::default()
        };
    }

    fn end_sample(&mut self, took: Option<Duration>, now: Duration) {
        let probe = &mut self.probe;
        probe.in_flight -= 1;
        took.into_iter().for_each(|took| probe.times.add(took));
        if probe.in_flight > 0 {
            return;
        }
        let time = std::mem::take(&mut probe.times).get();
        probe.quickest = probe.quickest.into_iter().chain(time).min();
        probe.wanted_cost = self.cost / 8;
        if now >= probe.narrow_until.min(probe.drained_at + time.unwrap_or_default()) {
            self.end_probe(now);
        }
    }

    fn end_probe(&mut self, now: Duration) {
        self.probe.narrow_until = Duration::ZERO;
        self.begin_round(now);
        let Some(probed) = self.probe.quickest.map(|it| it.min(BASE_MAX)) else { return };
        let before = self.last_probed.replace(probed);
        self.base = Some(probed.min(before.unwrap_or(probed)));
        if before.is_some() && self.base >= Some(LONG_BASE) {
            self.probe.next_at = next_multiple(now, LONG_PROBE_EVERY_MS);
        }
    }
}

impl Mean {
    fn add(&mut self, time: Duration) {
        self.sum += time;
        self.count += 1;
    }

    fn get(&self) -> Option<Duration> {
        self.sum.checked_div(self.count)
    }
}

fn next_multiple(now: Duration, every_ms: u64) -> Duration {
    Duration::from_millis((now.as_millis() as u64 + 1).next_multiple_of(every_ms))
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;
    use std::ops::Range;

    use super::super::REQUEST_COST;
    use super::super::room::Room;
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// Floods one leader through several gates, which join 300 ms apart, and measures the given milliseconds. The leader executes
    /// `rate` requests each millisecond, and each takes a further `delay`, which depends on the time. Returns the requests that
    /// were finished in a second, and their mean time.
    fn flood(
        (gates, rate): (usize, usize),
        measured: Range<u32>,
        delay: impl Fn(u32) -> u32,
    ) -> (usize, Duration) {
        let mut rooms = Vec::from_iter((0..gates).map(|_| Room::new(Window::adaptive())));
        let (mut queued, mut delayed) = (VecDeque::new(), VecDeque::new());
        let mut times = Mean::default();
        for step in 0..measured.end {
            let now = MS * step;
            while let Some((_, (gate, seat, since))) = delayed.pop_front_if(|(at, _)| *at <= step) {
                Room::release(&mut rooms[gate], seat, true, now);
                if measured.contains(&step) {
                    times.add(now - since);
                }
            }
            for (gate, room) in rooms.iter_mut().enumerate().take(1 + step as usize / 300) {
                room.age(now);
                while room.is_open(now) {
                    queued.push_back((gate, room.take(REQUEST_COST, now), now));
                }
            }
            let executed = queued.drain(..rate.min(queued.len()));
            delayed.extend(executed.map(|it| (step + delay(step), it)));
        }
        (times.count as usize * 1_000 / measured.len(), times.get().unwrap())
    }

    #[test]
    fn a_flood_keeps_its_rate_and_the_queue_stays_short_on_any_cluster() {
        for (gates, rate, delay) in [(1, 40, 1), (3, 40, 2), (5, 100, 5), (1, 2, 1), (3, 20, 60)] {
            let (finished, time) = flood((gates, rate), 10_000..20_000, |_| delay);
            let is_short = time <= MS * (2 * delay + 30);
            assert!(finished >= 920 * rate && is_short, "{gates}, {rate}: {finished}, {time:?}");
        }
    }

    #[test]
    fn nodes_do_not_take_each_others_queues_for_their_base() {
        for delay in [2, 8, 12, 20] {
            let (finished, time) = flood((3, 40), 4_000..10_000, |now| delay + now / 7 % 5);
            let is_short = time <= MS * (2 * delay + 40);
            assert!(finished >= 37_000 && is_short, "{delay} ms: {finished}, {time:?}");
        }
    }

    #[test]
    fn a_very_slow_disk_still_gets_large_batches() {
        for delay in [300, 600, 1_500] {
            let (finished, _) = flood((1, 40), 10_000..40_000, |_| delay);
            assert!(finished * delay as usize / 1_000 >= 3_000, "{delay} ms: {finished} a second");
        }
    }

    #[test]
    fn the_queue_is_soon_short_again_after_a_stall_at_any_moment() {
        for begins in (2_000..4_100).step_by(50) {
            let delay = |now| if (begins..begins + 400).contains(&now) { 400 } else { 2 };
            let (finished, time) = flood((1, 10), 7_000..9_000, delay);
            assert!(finished >= 9_200 && time <= MS * 34, "at {begins}: {finished}, {time:?}");
        }
    }

    #[test]
    fn a_load_below_the_capacity_never_meets_a_narrow_window() {
        let mut window = Window::adaptive();
        for now in (0..10_000).map(|step| MS * step) {
            assert!(window.admits(USUAL_COST - 1, now));
            window.end_request(REQUEST_COST, None, Some(2 * MS), now);
        }
    }
}
