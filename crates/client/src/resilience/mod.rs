//! Retries that do not make an overload worse: backoff with jitter, a retry budget, and a circuit breaker and a bulkhead for each
//! endpoint. A [`Policy`] has their settings.
//!
//! The rules are state machines that read no clock and draw no random number: `backoff.rs`, `budget.rs`, `breaker.rs` and
//! `bulkhead.rs`. This file gives them time, randomness and locks. They follow the catalogue's `resilience`.

mod backoff;
mod breaker;
mod budget;
mod bulkhead;

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use crate::error::ClientError;
pub(crate) use backoff::Backoff;
use breaker::{Breaker, Ticket};
use budget::Budget;
use bulkhead::Bulkhead;
use quorate_core::lock;

const BREAKER_IS_OPEN: &str =
    "not sent: the circuit breaker is open, because the last requests failed; try again later";
const BULKHEAD_IS_FULL: &str =
    "not sent: too many requests are in flight; send fewer, or raise `Policy::in_flight_max`";

/// How often an operation is repeated, and how an endpoint is spared. Begin with the default, and set fields.
///
/// No setting repeats a write whose outcome is unknown, unless the cluster recognises the repeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Policy {
    /// The most attempts of one operation. The first is always made.
    pub attempts_max: u32,
    /// The longest pause before the first retry. It doubles with each further one, four times at most.
    pub backoff: Duration,
    /// The size of the retry budget, which all operations of a client share. It begins full.
    pub retry_burst: u32,
    /// How many retries a hundred operations add to the budget.
    pub retry_percent: u32,
    /// After how many failures in a row an endpoint's breaker opens. 0: never.
    pub failures_max: u32,
    /// How long a breaker stays open. Then one request passes, as a probe.
    pub cool_down: Duration,
    /// The most requests in flight to one endpoint. 0: no limit.
    pub in_flight_max: u32,
}

impl Default for Policy {
    /// The pauses of one operation add up to about six seconds, which outlasts an election.
    fn default() -> Self {
        Policy {
            attempts_max: 12,
            backoff: Duration::from_millis(100),
            retry_burst: 1000,
            retry_percent: 20,
            failures_max: 5,
            cool_down: Duration::from_secs(1),
            in_flight_max: 1024,
        }
    }
}

/// The retry rule of one client.
pub(crate) struct Retries {
    policy: Policy,
    budget: Mutex<Budget>,
}

impl Retries {
    pub(crate) fn new(policy: Policy) -> Self {
        let budget = Mutex::new(Budget::new(policy.retry_burst, policy.retry_percent));
        Retries { policy, budget }
    }

    /// Begins an operation.
    pub(crate) fn begin(&self) -> Attempts<'_> {
        lock(&self.budget).deposit();
        let left = self.policy.attempts_max.saturating_sub(1);
        Attempts { budget: &self.budget, backoff: Backoff::new(self.policy.backoff), left }
    }
}

/// The attempts of one operation.
pub(crate) struct Attempts<'a> {
    budget: &'a Mutex<Budget>,
    backoff: Backoff,
    left: u32,
}

impl Attempts<'_> {
    /// Pauses before another attempt. Returns false, without a pause, if none is allowed.
    pub(crate) async fn retry(&mut self) -> bool {
        if self.left == 0 || !lock(self.budget).withdraw() {
            return false;
        }
        self.left -= 1;
        pause(&mut self.backoff).await;
        true
    }
}

/// Sleeps for the next pause of a backoff.
pub(crate) async fn pause(backoff: &mut Backoff) {
    // Without randomness, the longest pause is the safe one.
    tokio::time::sleep(backoff.next_pause(getrandom::u32().unwrap_or(u32::MAX))).await;
}

/// The breaker and the bulkhead of one endpoint.
#[derive(Clone)]
pub(crate) struct Gate(Arc<Mutex<(Breaker, Bulkhead)>>);

impl Gate {
    pub(crate) fn new(policy: &Policy) -> Self {
        let breaker = Breaker::new(policy.failures_max, policy.cool_down);
        Gate(Arc::new(Mutex::new((breaker, Bulkhead::new(policy.in_flight_max)))))
    }

    /// Lets one request pass, or says why not.
    pub(crate) fn admit(&self, endpoint: &impl ToString) -> Result<Pass, ClientError> {
        let shed = |why: &str| ClientError::NotServing {
            endpoint: endpoint.to_string(),
            message: why.into(),
        };
        let (breaker, bulkhead) = &mut *lock(&self.0);
        if !bulkhead.enter() {
            return Err(shed(BULKHEAD_IS_FULL));
        }
        let Some(ticket) = breaker.admit(Instant::now()) else {
            bulkhead.leave();
            return Err(shed(BREAKER_IS_OPEN));
        };
        Ok(Pass { gate: self.clone(), ticket, has_failed: None })
    }
}

/// A request in flight. If it is dropped without a result, it counts neither for nor against the endpoint.
pub(crate) struct Pass {
    gate: Gate,
    ticket: Ticket,
    has_failed: Option<bool>,
}

impl Pass {
    /// Ends the request. Only a fault of the endpoint is a failure: a refusal or a failed comparison is an answer.
    pub(crate) fn end(mut self, has_failed: bool) {
        self.has_failed = Some(has_failed);
    }
}

impl Drop for Pass {
    fn drop(&mut self) {
        let (breaker, bulkhead) = &mut *lock(&self.gate.0);
        bulkhead.leave();
        match self.has_failed {
            Some(false) => breaker.on_success(self.ticket),
            Some(true) => breaker.on_failure(self.ticket, Instant::now()),
            None => breaker.on_cancel(self.ticket),
        }
    }
}

/// Whether breakers and bulkheads allowed no request at all. The operation then fails immediately: that is what sheds load.
pub(crate) fn is_shed(error: &ClientError) -> bool {
    match error {
        ClientError::NotServing { message, .. } => {
            message == BREAKER_IS_OPEN || message == BULKHEAD_IS_FULL
        }
        ClientError::AllFailed(errors) => errors.iter().all(is_shed),
        _ => false,
    }
}

/// Whether a bulkhead had no room for the request.
pub(crate) fn is_bulkhead_full(error: &ClientError) -> bool {
    matches!(error, ClientError::NotServing { message, .. } if message == BULKHEAD_IS_FULL)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_that_is_shed_or_dropped_keeps_no_room() {
        let cool_down = Duration::from_secs(3600);
        let gate = Gate::new(&Policy {
            failures_max: 1,
            in_flight_max: 1,
            cool_down,
            ..Policy::default()
        });
        let refusal = || gate.admit(&"n1").err().expect("it is shed").to_string();
        let first = gate.admit(&"n1").unwrap();
        assert!(refusal().contains("in flight"));
        drop(first);
        gate.admit(&"n1").unwrap().end(true);
        assert!(refusal().contains("breaker") && refusal().contains("breaker"));
    }
}
