//! Counts the requests in flight against the window, except for those that are stuck.
//!
//! A request for a shard without a leader stays in flight for seconds, and costs the loop nothing meanwhile. So time is divided
//! into *generations*, and a request counts only in its own generation and the next.
//!
//! That alone would admit a stuck flood one window at a time, and other clients would queue with it. So the room also grows by a
//! multiple of the requests that have just stopped counting. It does not if slow requests have finished meanwhile: then the
//! loop has a long queue, and more requests would only make it longer.

use std::time::Duration;

use super::window::{Sample, Window};

/// The shortest generation. A request that takes half as long is slow.
const GENERATION_MIN: Duration = Duration::from_millis(100);
/// So many times the cost of the stuck requests is admitted in their place.
const STUCK_FACTOR: usize = 4;
/// What the light requests in flight may cost. They do not count against the window, so they cannot starve the others.
const RESERVE_COST: usize = 64 << 10;

#[derive(Debug)]
pub(super) struct Room {
    window: Window,
    generation: u64,
    generation_ends: Duration,
    /// The cost in flight from this generation, and from the previous one.
    in_window: [usize; 2],
    in_reserve: [usize; 2],
    /// The room that this generation has in the place of stuck requests.
    extra: usize,
    has_finished_slow: bool,
}

/// A request in flight.
#[derive(Clone, Copy, Debug)]
pub(super) struct Seat {
    cost: usize,
    taken_at: Duration,
    generation: u64,
    is_in_reserve: bool,
    sample: Option<Sample>,
}

impl Room {
    pub(super) fn new(window: Window) -> Self {
        Room {
            window,
            generation: 0,
            generation_ends: Duration::ZERO,
            in_window: [0; 2],
            in_reserve: [0; 2],
            extra: 0,
            has_finished_slow: false,
        }
    }

    /// Whether another request fits. Its cost does not matter, so that a large one cannot starve.
    pub(super) fn is_open(&mut self, now: Duration) -> bool {
        let in_flight = self.in_window[0] + self.in_window[1];
        self.window.admits(in_flight.saturating_sub(self.extra), now)
    }

    /// See [`Window::turn_cost`].
    pub(super) fn turn_cost(&self) -> usize {
        self.window.turn_cost()
    }

    pub(super) fn has_reserve(&self) -> bool {
        self.in_reserve[0] + self.in_reserve[1] < RESERVE_COST
    }

    pub(super) fn take(&mut self, cost: usize, now: Duration) -> Seat {
        self.in_window[0] += cost;
        let sample = self.window.sample(cost, now);
        Seat { cost, taken_at: now, generation: self.generation, is_in_reserve: false, sample }
    }

    pub(super) fn take_reserve(&mut self, cost: usize, now: Duration) -> Seat {
        self.in_reserve[0] += cost;
        Seat { cost, taken_at: now, generation: self.generation, is_in_reserve: true, sample: None }
    }

    pub(super) fn release(&mut self, seat: Seat, has_succeeded: bool, now: Duration) {
        let counts = if seat.is_in_reserve { &mut self.in_reserve } else { &mut self.in_window };
        if let Some(count) = counts.get_mut((self.generation - seat.generation) as usize) {
            *count -= seat.cost;
        }
        if !seat.is_in_reserve {
            let took = has_succeeded.then(|| now.saturating_sub(seat.taken_at));
            self.has_finished_slow |= took.is_some_and(|took| took >= GENERATION_MIN / 2);
            self.window.end_request(seat.cost, seat.sample, took, now);
        }
    }

    /// Begins the next generation if it is due, and returns whether it was.
    pub(super) fn age(&mut self, now: Duration) -> bool {
        if now < self.generation_ends {
            return false;
        }
        let is_moving = std::mem::take(&mut self.has_finished_slow);
        self.extra = if is_moving { 0 } else { STUCK_FACTOR * self.in_window[1] };
        self.in_window = [0, self.in_window[0]];
        self.in_reserve = [0, self.in_reserve[0]];
        self.generation += 1;
        self.generation_ends = now + GENERATION_MIN.max(2 * self.window.target());
        true
    }

    pub(super) fn generation_ends(&self) -> Duration {
        self.generation_ends
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Admits requests of cost 1 in a new generation.
    fn fill(room: &mut Room, generation: u32) -> Vec<Seat> {
        let now = GENERATION_MIN * generation;
        assert!(room.age(now));
        std::iter::from_fn(|| room.is_open(now).then(|| room.take(1, now))).collect()
    }

    #[test]
    fn a_stuck_flood_is_admitted_faster_and_faster() {
        let mut room = Room::new(Window::fixed(10));
        assert_eq!([0, 1, 2, 3, 4].map(|it| fill(&mut room, it).len()), [10, 0, 50, 0, 210]);
    }

    #[test]
    fn a_queue_that_moves_gets_no_further_room_and_a_failure_is_no_movement() {
        for (has_succeeded, expected) in [(true, 10), (false, 46)] {
            let mut room = Room::new(Window::fixed(10));
            let seats = fill(&mut room, 0);
            fill(&mut room, 1);
            room.release(seats[0], has_succeeded, GENERATION_MIN);
            assert_eq!(fill(&mut room, 2).len(), expected);
            // This request counts no longer, so its end makes no room.
            room.release(seats[1], true, 2 * GENERATION_MIN);
            assert!(!room.is_open(2 * GENERATION_MIN));
        }
    }
}
