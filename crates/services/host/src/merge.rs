//! Lets the equal blocking queries of one token share one call to a member, a *flight*.
//!
//! A linearizable read must see each write that was acknowledged before it arrived. A flight that began earlier may miss such a
//! write. So its answer only wakes the later queries, and these share the next flight, which a member answers immediately.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use quorate_api_consul::call::{Consistency, ReadOptions};
use quorate_core::lock;
use quorate_frontend::tasks;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};

use crate::members::{MemberCall, Members, Outcome, index_of};

/// Ended flights are swept out whenever the map has grown by so many.
const SWEEP_EVERY: usize = 256;
/// The time beyond a query's `wait` in which its flight's own time-out should arrive.
const SLACK: Duration = Duration::from_millis(250);

pub(crate) struct Flights {
    members: Arc<Members>,
    /// By token and path.
    all: Mutex<BTreeMap<(String, String), Weak<Flight>>>,
}

/// It is cancelled when its last query has left.
struct Flight {
    began: Instant,
    outcome: watch::Receiver<Option<Outcome>>,
    task: JoinHandle<()>,
}

impl Drop for Flight {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Flights {
    pub(crate) fn new(members: Arc<Members>) -> Self {
        Flights { members, all: Mutex::default() }
    }

    /// Answers a blocking query. Its `wait` counts from now, also if its flight is older or moves to another member.
    pub(crate) async fn watch(&self, call: &MemberCall, options: ReadOptions) -> Outcome {
        let arrived = Instant::now();
        match timeout(options.wait + SLACK, self.share(call, options, arrived)).await {
            Ok(outcome) => outcome,
            Err(_) => self.share(&call.unblocked(), options, arrived).await,
        }
    }

    async fn share(&self, call: &MemberCall, options: ReadOptions, arrived: Instant) -> Outcome {
        loop {
            let flight = self.join(call);
            let mut outcome = flight.outcome.clone();
            let outcome = outcome.wait_for(Option::is_some).await.ok().and_then(|it| it.clone());
            let response = outcome.ok_or("the agent is stopping")??;
            let Some(index) = index_of(&response) else { return Ok(response) };
            let is_news = options.seen.is_none_or(|it| it.is_older_than(index));
            if flight.began >= arrived || (is_news && options.consistency == Consistency::Stale) {
                return Ok(response);
            }
        }
    }

    fn join(&self, call: &MemberCall) -> Arc<Flight> {
        let (mut all, key) = (lock(&self.all), (call.token.clone(), call.path.clone()));
        let known = all.get(&key).and_then(Weak::upgrade);
        if let Some(flight) = known.filter(|it| it.outcome.borrow().is_none()) {
            return flight;
        }
        if all.len().is_multiple_of(SWEEP_EVERY) {
            all.retain(|_, it| it.strong_count() > 0);
        }
        let (members, call, (done, outcome)) =
            (self.members.clone(), call.clone(), watch::channel(None));
        let task = tasks::spawn("blocking query", async move {
            done.send_replace(Some(members.send(&call).await))
        });
        let flight = Arc::new(Flight { began: Instant::now(), outcome, task });
        all.insert(key, Arc::downgrade(&flight));
        flight
    }
}
