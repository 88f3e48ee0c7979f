//! The requests that wait for a turn of an overloaded event loop.
//!
//! A turn takes a bounded number of requests, for a bounded time. If more wait, the [urgent](crate::Roster::is_urgent) ones go
//! first. The excess should stay in the clients' sockets, where it costs nothing: to read a request and refuse it takes a good
//! part of the time that serving it does. So connections read little while [`is_backlogged`] holds.

use std::cell::Cell;
use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// The messages, or requests of one priority, that one turn takes at most.
pub(crate) const BATCH_MAX: usize = 1024;
/// For how long a turn takes requests.
const TAKE_FOR: Duration = Duration::from_millis(10);
/// The clock is read after each so many requests.
const REQUESTS_PER_READING: usize = 32;
/// For how long a loop with more work keeps its thread from the connections, which read the peers' messages.
const YIELD_AFTER: Duration = Duration::from_millis(20);
/// So many waiting requests fill the next turns, and more would only wait longer.
const BACKLOG_MAX: usize = 4 * BATCH_MAX;

thread_local! {
    /// The requests that this thread's loop has left waiting, plus those that the thread has sent since. None without a loop.
    static BACKLOG: Cell<Option<usize>> = const { Cell::new(None) };
}

/// Two queues of requests. Each keeps its order, and no request overtakes an urgent one.
pub(crate) struct Intake<T> {
    /// Each request has the number of all ordinary requests that came before it.
    urgent: VecDeque<(u64, T)>,
    ordinary: VecDeque<T>,
    ordinary_taken: u64,
    /// Since when the loop has had one turn after another.
    working_since: Option<Instant>,
}

impl<T> Intake<T> {
    pub(crate) fn new() -> Self {
        Intake {
            urgent: VecDeque::new(),
            ordinary: VecDeque::new(),
            ordinary_taken: 0,
            working_since: None,
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.urgent.is_empty() && self.ordinary.is_empty()
    }

    /// Whether the next turn would certainly take so many further requests.
    pub(crate) fn fits_one_turn(&self, requests: usize) -> bool {
        self.is_empty() && requests <= REQUESTS_PER_READING
    }

    pub(crate) fn push(&mut self, request: T, is_urgent: bool) {
        if is_urgent {
            self.urgent.push_back((self.ordinary_taken + self.ordinary.len() as u64, request));
        } else {
            self.ordinary.push_back(request);
        }
    }

    fn pop(&mut self, is_urgent: bool) -> Option<T> {
        if is_urgent {
            return self.urgent.pop_front().map(|(_, request)| request);
        }
        // A request may depend on an earlier urgent one, such as the news of the shard that it is for.
        if self.urgent.front().is_some_and(|(earlier, _)| *earlier <= self.ordinary_taken) {
            return None;
        }
        self.ordinary_taken += u64::from(!self.ordinary.is_empty());
        self.ordinary.pop_front()
    }

    /// Takes the requests of a turn. The oldest is always among them, so neither queue can starve the other.
    pub(crate) fn take_turn(&mut self, began: Instant, mut take: impl FnMut(T)) {
        for is_urgent in [true, false] {
            for taken in 1..=BATCH_MAX {
                let Some(request) = self.pop(is_urgent) else { break };
                take(request);
                if taken.is_multiple_of(REQUESTS_PER_READING) && began.elapsed() >= TAKE_FOR {
                    break;
                }
            }
        }
        if self.is_empty() {
            self.urgent.shrink_to(BACKLOG_MAX);
            self.ordinary.shrink_to(BACKLOG_MAX);
        }
        BACKLOG.set(Some(self.urgent.len() + self.ordinary.len()));
    }

    /// Whether the loop must yield its thread after the turn that `began` then. Without more work it waits anyway.
    pub(crate) fn must_yield(&mut self, began: Instant, has_more_work: bool) -> bool {
        let since = self.working_since.take().unwrap_or(began);
        let must_yield = has_more_work && began - since >= YIELD_AFTER;
        self.working_since = (has_more_work && !must_yield).then_some(since);
        must_yield
    }
}

/// Whether the event loop of the calling thread has enough requests for its next turns.
pub fn is_backlogged() -> bool {
    BACKLOG.get().is_some_and(|requests| requests >= BACKLOG_MAX)
}

/// Counts a request that the calling thread sends.
#[inline]
pub(crate) fn count_request() {
    BACKLOG.set(BACKLOG.get().map(|requests| requests + 1));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_urgent_request_overtakes_a_backlog_that_keeps_its_order() {
        let (mut intake, mut taken, last) = (Intake::new(), Vec::new(), 2 * BACKLOG_MAX);
        (0..=last).for_each(|request| intake.push(request, request == last));
        intake.take_turn(Instant::now(), |request| taken.push(request));
        assert!(taken.len() <= 1 + BATCH_MAX && is_backlogged());
        while !intake.is_empty() {
            intake.take_turn(Instant::now(), |request| taken.push(request));
        }
        assert!(taken.into_iter().eq([last].into_iter().chain(0..last)));
        assert!(!is_backlogged());
    }

    #[test]
    fn no_request_overtakes_an_urgent_one() {
        let (mut intake, mut taken, last) = (Intake::new(), Vec::new(), 2 * BATCH_MAX);
        (0..=last).for_each(|request| intake.push(request, request != last));
        while !intake.is_empty() {
            intake.take_turn(Instant::now(), |request| taken.push(request));
        }
        assert!(taken.into_iter().eq(0..=last));
    }

    #[test]
    fn a_loop_yields_only_after_uninterrupted_work() {
        let (mut intake, start) = (Intake::<()>::new(), Instant::now());
        let turns = [(0, true), (1, false), (2, true), (3, true), (3, true)];
        let yields =
            turns.map(|(at, has_more)| intake.must_yield(start + YIELD_AFTER * at, has_more));
        assert_eq!(yields, [false, false, false, true, false]);
    }
}
