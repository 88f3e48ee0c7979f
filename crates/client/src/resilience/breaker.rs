//! A circuit breaker (Nygard, "Release It!", 2007). After some failures in a row, an endpoint gets no request until the breaker
//! has cooled down, and then one at a time until one succeeds.

use std::time::{Duration, Instant};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// Requests pass. So many have failed in a row.
    Closed(u32),
    /// It opened at this time. No request passes until it has cooled down.
    Open(Instant),
    /// The probe is in flight. The time is that of `Open`.
    Probing(Instant),
}

/// The period in which a request was admitted. The result of a request from an earlier period says nothing about this one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Ticket(u64);

#[derive(Clone, Copy, Debug)]
pub(super) struct Breaker {
    /// 0 if it never opens.
    failures_max: u32,
    cool_down: Duration,
    state: State,
    period: Ticket,
}

impl Breaker {
    pub(super) fn new(failures_max: u32, cool_down: Duration) -> Self {
        Breaker { failures_max, cool_down, state: State::Closed(0), period: Ticket(0) }
    }

    /// Lets a request pass, or not.
    pub(super) fn admit(&mut self, now: Instant) -> Option<Ticket> {
        match self.state {
            State::Closed(_) => {}
            State::Open(since) if now.duration_since(since) >= self.cool_down => {
                self.enter(State::Probing(since));
            }
            State::Open(_) | State::Probing(_) => return None,
        }
        Some(self.period)
    }

    pub(super) fn on_success(&mut self, ticket: Ticket) {
        if ticket == self.period {
            self.state = State::Closed(0);
        }
    }

    pub(super) fn on_failure(&mut self, ticket: Ticket, now: Instant) {
        if ticket != self.period || self.failures_max == 0 {
            return;
        }
        match self.state {
            State::Closed(failures) if failures + 1 < self.failures_max => {
                self.state = State::Closed(failures + 1);
            }
            _ => self.enter(State::Open(now)),
        }
    }

    /// A request has ended without a result. If it was the probe, the next request is one.
    pub(super) fn on_cancel(&mut self, ticket: Ticket) {
        if let State::Probing(since) = self.state
            && ticket == self.period
        {
            self.enter(State::Open(since));
        }
    }

    fn enter(&mut self, state: State) {
        self.state = state;
        self.period.0 += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const COOL_DOWN: Duration = Duration::from_secs(10);

    fn fail(breaker: &mut Breaker, times: u32, now: Instant) {
        for _ in 0..times {
            let ticket = breaker.admit(now).expect("it is admitted");
            breaker.on_failure(ticket, now);
        }
    }

    #[test]
    fn only_failures_in_a_row_open_it() {
        let (mut breaker, now) = (Breaker::new(3, COOL_DOWN), Instant::now());
        fail(&mut breaker, 2, now);
        let ticket = breaker.admit(now).unwrap();
        breaker.on_success(ticket);
        fail(&mut breaker, 3, now);
        assert_eq!(breaker.admit(now + COOL_DOWN / 2), None);
    }

    #[test]
    fn one_probe_at_a_time_passes_until_one_succeeds() {
        let (mut breaker, now) = (Breaker::new(3, COOL_DOWN), Instant::now());
        fail(&mut breaker, 3, now);
        fail(&mut breaker, 1, now + COOL_DOWN);
        assert_eq!(breaker.admit(now + COOL_DOWN), None, "it cools down again");
        let later = now + COOL_DOWN * 2;
        let probe = breaker.admit(later).unwrap();
        assert_eq!(breaker.admit(later), None);
        breaker.on_success(probe);
        assert!(breaker.admit(later).is_some() && breaker.admit(later).is_some());
    }

    #[test]
    fn a_late_result_neither_closes_nor_opens_it() {
        let (mut breaker, now) = (Breaker::new(1, COOL_DOWN), Instant::now());
        let late = breaker.admit(now).unwrap();
        fail(&mut breaker, 1, now);
        breaker.on_success(late);
        assert_eq!(breaker.admit(now), None);
        let probe = breaker.admit(now + COOL_DOWN).unwrap();
        breaker.on_cancel(late);
        assert_eq!(breaker.admit(now + COOL_DOWN), None);
        breaker.on_success(probe);
        breaker.on_failure(late, now + COOL_DOWN);
        assert!(breaker.admit(now + COOL_DOWN).is_some());
    }

    #[test]
    fn a_dropped_probe_does_not_keep_it_open() {
        let (mut breaker, now) = (Breaker::new(1, COOL_DOWN), Instant::now());
        fail(&mut breaker, 1, now);
        let probe = breaker.admit(now + COOL_DOWN).unwrap();
        breaker.on_cancel(probe);
        assert!(breaker.admit(now + COOL_DOWN).is_some());
    }

    #[test]
    fn zero_never_opens_it() {
        fail(&mut Breaker::new(0, COOL_DOWN), 100, Instant::now());
    }
}
