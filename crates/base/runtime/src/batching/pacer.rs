//! Decides when a leader's batch leaves.

use std::time::Instant;

use super::BATCH_INTERVAL;

/// The size that a batch waits for is the smallest demand of so many earlier batches.
const BATCHES_REMEMBERED: usize = 4;

/// Holds a batch back until it is as large as the recent demand.
///
/// The *demand* of a batch is the most requests that were held or in flight at one time while it was gathered. Clients that wait
/// for their answers cannot exceed their own number, so their batch leaves as soon as all of them are in it, and a lone client
/// never waits. Requests that arrive regardless of answers raise the demand with each batch, until [`BATCH_INTERVAL`] limits it.
#[derive(Debug)]
pub(crate) struct Pacer {
    demands: [usize; BATCHES_REMEMBERED],
    demand: usize,
    /// The requests in flight when this turn began. Its new requests overlap with them, even if it finishes them.
    in_flight: usize,
    due_at: Instant,
}

impl Pacer {
    pub(crate) fn new(now: Instant) -> Self {
        Pacer { demands: [0; BATCHES_REMEMBERED], demand: 0, in_flight: 0, due_at: now }
    }

    /// Whether a batch of so many requests leaves now. If so, the next one begins.
    pub(crate) fn releases(&mut self, now: Instant, held: usize) -> bool {
        self.demand = self.demand.max(held + self.in_flight);
        let is_due = now >= self.due_at || self.demands.iter().any(|demand| held >= *demand);
        if is_due {
            self.demands.rotate_right(1);
            self.demands[0] = std::mem::take(&mut self.demand);
            self.due_at = now + BATCH_INTERVAL;
        }
        is_due
    }

    /// A turn ends with so many requests in flight.
    pub(crate) fn end_turn(&mut self, in_flight: usize) {
        self.in_flight = in_flight;
    }

    /// When a batch leaves whatever its size.
    pub(crate) fn due_at(&self) -> Instant {
        self.due_at
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;
    use std::time::Duration;

    use super::*;

    /// The time of one step.
    const STEP: Duration = Duration::from_micros(50);
    /// How many steps a batch is in flight.
    const ROUND: u32 = 10;

    /// Runs a pacer. `arrivals` gets the step and the number of unfinished requests, and gives the number of new ones. Returns
    /// the size of each batch, and the steps for which it has waited.
    fn batches(mut arrivals: impl FnMut(u32, usize) -> usize) -> Vec<(usize, u32)> {
        let start = Instant::now();
        let (mut pacer, mut flying, mut batches) =
            (Pacer::new(start), VecDeque::<(u32, usize)>::new(), Vec::new());
        let (mut held, mut waited, mut in_flight) = (0_usize, 0_u32, 0_usize);
        for step in 0..4_000 {
            held += arrivals(step, held + in_flight);
            if let Some((_, size)) = flying.pop_front_if(|(ends, _)| *ends == step) {
                in_flight -= size;
            }
            if held > 0 && pacer.releases(start + STEP * step, held) {
                flying.push_back((step + ROUND, held));
                in_flight += held;
                batches.push((std::mem::take(&mut held), std::mem::take(&mut waited)));
            }
            waited += u32::from(held > 0);
            pacer.end_turn(in_flight);
        }
        batches
    }

    #[test]
    fn a_lone_client_never_waits_though_some_of_its_requests_have_several_parts() {
        let mut parts = [1, 8, 8, 1, 1, 3].into_iter().cycle();
        let batches = batches(|_, open| if open == 0 { parts.next().unwrap() } else { 0 });
        assert!(batches.iter().all(|(_, waited)| *waited == 0), "{batches:?}");
    }

    #[test]
    fn clients_that_wait_for_their_answers_come_to_share_a_batch_that_waits_only_for_them() {
        // They send one after the other.
        let batches = batches(|_, open| usize::from(open < 8));
        assert_eq!(batches.last(), Some(&(8, 7)));
    }

    #[test]
    fn a_steady_stream_fills_the_interval_and_the_next_lone_client_waits_at_most_once() {
        let interval = BATCH_INTERVAL.div_duration_f64(STEP).round() as u32;
        let batches = batches(|step, open| usize::from(step < 3_000 || open == 0));
        assert!(batches.contains(&(interval as usize, interval - 1)), "{batches:?}");
        assert!(batches.iter().all(|(_, waited)| *waited < interval), "{batches:?}");
        let lone = batches.iter().rev().take_while(|(size, _)| *size == 1);
        assert!(lone.filter(|(_, waited)| *waited > 0).count() <= 2, "{batches:?}");
    }
}
