//! The order of probes, and the limit on those in flight.

use quorate_core::SortedSet;

use crate::records::Check;
use crate::view::Name;

/// A dead instance often holds its probe until the timeout. So known failures wait in a lane of their own, which gets at most
/// half of the places.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Lane {
    Usual,
    Failed,
}

#[derive(Debug)]
pub(super) struct Schedule {
    in_flight_max: usize,
    /// For each lane, the checks by the time at which they are due.
    waiting: [SortedSet<(u64, Name)>; 2],
    in_flight: [usize; 2],
}

impl Lane {
    /// A new check is critical too, but has no output.
    pub(super) fn of(check: &Check) -> Lane {
        if check.is_critical() && !check.output.is_empty() { Lane::Failed } else { Lane::Usual }
    }
}

impl Schedule {
    pub(super) fn new(in_flight_max: usize) -> Self {
        let in_flight_max = in_flight_max.max(2);
        Schedule { in_flight_max, waiting: Default::default(), in_flight: [0; 2] }
    }

    /// Returns what [`Schedule::remove`] needs.
    pub(super) fn add(&mut self, id: &Name, lane: Lane, due_ms: u64) -> (Lane, u64) {
        self.waiting[lane as usize].insert((due_ms, id.clone()));
        (lane, due_ms)
    }

    pub(super) fn remove(&mut self, id: &Name, (lane, due_ms): (Lane, u64)) -> Lane {
        self.waiting[lane as usize].remove(&(due_ms, id.clone()));
        lane
    }

    /// Probes in flight keep their places.
    pub(super) fn clear(&mut self) {
        self.waiting = Default::default();
    }

    /// The earliest probe among the lanes that have a place.
    pub(super) fn next(&self) -> Option<(Lane, u64)> {
        let [usual, failed] = self.in_flight;
        let lanes = [(Lane::Usual, true), (Lane::Failed, failed < self.in_flight_max / 2)];
        let open = lanes
            .into_iter()
            .filter(|(_, is_open)| *is_open && usual + failed < self.in_flight_max);
        let firsts =
            open.filter_map(|(lane, _)| Some((lane, self.waiting[lane as usize].first()?.0)));
        firsts.min_by_key(|(_, due_ms)| *due_ms)
    }

    /// Gives a place to the next probe, if it is due.
    pub(super) fn start(&mut self, now_ms: u64) -> Option<(Name, Lane, u64)> {
        let (lane, _) = self.next().filter(|(_, due_ms)| *due_ms <= now_ms)?;
        let (due_ms, id) = self.waiting[lane as usize].pop_first()?;
        self.in_flight[lane as usize] += 1;
        Some((id, lane, due_ms))
    }

    pub(super) fn release(&mut self, lane: Lane) {
        self.in_flight[lane as usize] -= 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_checks_leave_half_of_the_places_to_the_others() {
        let mut schedule = Schedule::new(100);
        for number in 0..10_000 {
            let (lane, due_ms) = if number < 9000 { (Lane::Failed, 0) } else { (Lane::Usual, 5) };
            schedule.add(&number.to_string().into(), lane, due_ms);
        }
        let mut started = |now_ms| std::iter::from_fn(|| schedule.start(now_ms)).count();
        assert_eq!((started(4), started(5), started(6)), (50, 50, 0));
        schedule.release(Lane::Usual);
        assert_eq!(schedule.next(), Some((Lane::Usual, 5)));
    }
}
