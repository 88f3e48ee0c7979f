//! The clients of one API: the requests before the faults, the load during them, and the reads after them.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use futures_util::future::join_all;
use quorate_sim::Rng;
use serde_json::Value;
use tokio::time::{Instant, sleep, sleep_until};

use super::clients::{Client, Endpoints, Failure};
use super::outage::{Outage, OutageMeter};
use super::recorder::{Ending, History};
use super::workload::{Request, Script, Shared};
use super::{ANSWER_WITHIN, Options, PATIENCE, RETRY_PAUSE};
use crate::{NodeIndex, TortureError};

pub(super) struct ApiLoad<'a> {
    options: &'a Options,
    pub(super) history: &'a History,
    endpoints: Endpoints,
    shared: Shared,
    acknowledged_writes: Cell<u64>,
    /// The numbers of the writes whose outcome is unknown.
    unknown_writes: RefCell<Vec<u64>>,
    is_stopping: Cell<bool>,
    meter: Cell<OutageMeter>,
    /// When the clients stopped sending, in the history's time.
    stopped: Cell<Option<Duration>>,
}

impl<'a> ApiLoad<'a> {
    /// Creates the data that the workload begins with. Each `epoch` has its own registers and its own topic.
    pub(super) async fn prepare(
        options: &'a Options,
        endpoints: Endpoints,
        history: &'a History,
        epoch: u64,
    ) -> Result<Self, TortureError> {
        let shared = Shared::new(options, history.api, epoch);
        for request in shared.first_requests() {
            insist(
                &mut Client::new(&endpoints, NodeIndex(0), Some(history)),
                &request,
                options,
                false,
            )
            .await?;
        }
        let (acknowledged_writes, unknown_writes, is_stopping, stopped) = Default::default();
        let meter = Cell::new(OutageMeter::new(history.now()));
        Ok(ApiLoad {
            options,
            history,
            endpoints,
            shared,
            acknowledged_writes,
            unknown_writes,
            is_stopping,
            meter,
            stopped,
        })
    }

    /// Runs all clients until `end`, or until [`Self::stop`].
    pub(super) async fn run(&self, end: Instant) {
        self.is_stopping.set(false);
        // Preparing the other APIs was no outage.
        let start = self.history.now();
        self.meter.set(OutageMeter::new(start));
        join_all((0..self.options.clients).map(|number| self.work(number, end))).await;
        self.stopped.set(Some(self.history.now().min(start + self.options.duration)));
    }

    /// Lets each client end after its request in flight.
    pub(super) fn stop(&self) {
        self.is_stopping.set(true);
    }

    pub(super) fn acknowledged_writes(&self) -> u64 {
        self.acknowledged_writes.get()
    }

    pub(super) fn longest_outage(&self) -> Outage {
        self.meter.get().longest_until(self.stopped.get().unwrap_or_else(|| self.history.now()))
    }

    pub(super) fn take_unknown_writes(&self) -> Vec<u64> {
        self.unknown_writes.take()
    }

    /// Reads all that was written, which shows a lost write. The reads are final if no write follows them.
    pub(super) async fn read_all(&self, is_final: bool) -> Result<(), TortureError> {
        let mut client = Client::new(&self.endpoints, NodeIndex(0), Some(self.history));
        for request in self.last_requests()? {
            read_to_end(&mut client, request, self.options, is_final).await?;
        }
        Ok(())
    }

    /// The reads of all that was written. Fails if no write was acknowledged.
    pub(super) fn last_requests(&self) -> Result<Vec<Request>, TortureError> {
        // Reads of an empty store would pass every check.
        if self.acknowledged_writes() == 0 {
            return Err(TortureError::NotSeen {
                what: "an acknowledged write".into(),
                within: self.options.duration,
                last: "see the errors in the history".into(),
            });
        }
        Ok(self.shared.last_requests())
    }

    /// One client: it asks one thing at a time, at its share of the rate.
    async fn work(&self, number: usize, end: Instant) {
        let Options { seed, nodes, clients, rate, ref apis, .. } = *self.options;
        let earlier = clients * apis.iter().take_while(|api| **api != self.history.api).count();
        let mut script =
            Script::new(&self.shared, Rng::for_purpose(seed, (1 + earlier + number) as u64));
        let mut client =
            Client::new(&self.endpoints, NodeIndex(number % nodes), Some(self.history));
        let interval = Duration::from_secs_f64((clients * apis.len()) as f64 / f64::from(rate));
        while Instant::now() < end && !self.is_stopping.get() {
            let next = Instant::now() + script.pause(interval);
            if client.connect().await.is_ok() {
                let request = script.draw();
                let outcome = client.ask(&request, ANSWER_WITHIN, false).await;
                let has_result =
                    matches!(outcome, Ok(_) | Err(Failure { ending: Ending::Unmatched, .. }));
                if has_result && !request.is_read() {
                    self.acknowledged_writes.update(|count| count + u64::from(outcome.is_ok()));
                    self.meter.update(|meter| meter.with_result(self.history.now()));
                }
                if matches!(outcome, Err(Failure { ending: Ending::Unknown, .. })) {
                    self.unknown_writes.borrow_mut().extend(request.written());
                }
                script.learn(&request, outcome.as_ref());
            } else {
                if self.endpoints.has_one_primary {
                    client.next_node();
                }
                sleep(RETRY_PAUSE).await;
            }
            sleep_until(next.min(end)).await;
        }
    }
}

/// Reads a register, or polls a log to its end. Returns the answers.
pub(super) async fn read_to_end(
    client: &mut Client<'_>,
    request: Request,
    options: &Options,
    is_final: bool,
) -> Result<Vec<Value>, TortureError> {
    let (mut next, mut answers) = (Some(request), Vec::new());
    while let Some(request) = next {
        let answer = insist(client, &request, options, is_final).await?;
        next = request.continued(&answer);
        answers.push(answer);
    }
    Ok(answers)
}

/// Asks until a node answers. A request that may have happened must be safe to repeat.
pub(super) async fn insist(
    client: &mut Client<'_>,
    request: &Request,
    options: &Options,
    is_final: bool,
) -> Result<Value, TortureError> {
    let deadline = Instant::now() + PATIENCE;
    loop {
        // Reading all that a run has written may take as long as the run.
        let outcome = match client.connect().await {
            Ok(()) => client.ask(request, PATIENCE / 4 + options.duration, is_final).await,
            Err(failure) => Err(failure),
        };
        match outcome {
            Ok(value) => return Ok(value),
            Err(failure) if Instant::now() > deadline => {
                let what = format!("an answer to `{}` without any fault", request.function());
                return Err(TortureError::NotSeen { what, within: PATIENCE, last: failure.why });
            }
            Err(_) => client.next_node(),
        }
        sleep(RETRY_PAUSE).await;
    }
}
