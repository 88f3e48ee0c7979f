//! Runs the HTTP, TCP and gRPC checks that [`Prober`] asks for, and stores their results.
//!
//! Probes have a thread of their own, so that TLS handshakes and name lookups delay no request of the node.
//!
//! The store's quota stops no write of a prober, because a dead instance would then look healthy. These writes add little: a
//! result replaces the record of its check, a check has at most one suspicion, and the registry compacts its own history.

mod dial;
mod grpc;
mod member;
mod metrics;
mod networks;
mod redirect;
mod target;

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use quorate_frontend::tasks;
use quorate_kv::request::{Command, LeaseId, Response, TxnRequest};
use quorate_registry::probing::{Attempt, Prober};
use quorate_registry::topic::Topic;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::Agent;
pub use dial::Connector;
use dial::Finding;
pub use metrics::ProbeMetrics;
pub use networks::Networks;
pub use target::escaped_url;

/// The most probes in flight. Each takes a file.
const IN_FLIGHT_MAX: usize = 1024;
/// The least time between two passes over all checks.
const SYNC_EVERY_MS: u64 = 100;
/// The longest sleep. An interval can be too long for a timer.
const SLEEP_MS_MAX: u64 = 60_000;

struct Runner {
    agent: Arc<Agent>,
    prober: Prober,
    connector: Arc<Connector>,
    metrics: Arc<ProbeMetrics>,
    tasks: JoinSet<Done>,
    began: Instant,
    is_sweeping: bool,
}

/// What a task has done.
enum Done {
    Probed(Attempt, Option<Finding>),
    /// Whether the result is certainly stored.
    Wrote(Attempt, bool),
    Swept,
}

/// Has the node take part in probing, with at most `files_max` connections, until `stopped` changes or its sender is gone.
pub fn start_probes(
    agent: Arc<Agent>,
    networks: Networks,
    files_max: usize,
    mut stopped: watch::Receiver<()>,
) -> Arc<ProbeMetrics> {
    let metrics = Arc::<ProbeMetrics>::default();
    let has_networks = !networks.is_empty();
    let runner = Runner {
        prober: Prober::new(agent.me(), files_max.min(IN_FLIGHT_MAX)),
        agent,
        connector: Arc::new(Connector::new(networks)),
        metrics: metrics.clone(),
        tasks: JoinSet::new(),
        began: Instant::now(),
        is_sweeping: false,
    };
    let run = async move {
        let (is_wanted, lease) = (watch::Sender::new(false), watch::Sender::new(LeaseId(0)));
        let agent = runner.agent.clone();
        tokio::select! {
            () = member::keep(&agent, has_networks, is_wanted.subscribe(), &lease) => {}
            () = runner.run(&is_wanted, lease.subscribe()) => {}
            _ = stopped.changed() => {}
        }
    };
    let thread = || match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime.block_on(tasks::supervised("probes", run)),
        Err(error) => tracing::error!(%error, "this node runs no HTTP and TCP checks"),
    };
    if let Err(error) = std::thread::Builder::new().name("probes".into()).spawn(thread) {
        tracing::error!(%error, "this node runs no HTTP and TCP checks; raise the limit on threads");
    }
    metrics
}

impl Runner {
    /// Never returns.
    async fn run(mut self, is_wanted: &watch::Sender<bool>, lease: watch::Receiver<LeaseId>) {
        let mut waiter = self.agent.waiter(Topic::Probes);
        // The time of the next pass, if something has changed since the last one.
        let mut sync_at_ms = Some(0);
        let mut leadership = self.agent.leadership();
        loop {
            // A failed probe would end sessions. The wait cannot fail, because the agent owns the sender.
            let _ = leadership.wait_for(|it| !it.is_time_held).await;
            let now_ms = self.now_ms();
            if sync_at_ms.take_if(|at_ms| *at_ms <= now_ms).is_some() {
                self.sync(*lease.borrow(), now_ms);
                is_wanted.send_replace(self.prober.has_checks());
            }
            while let Some(attempt) = self.prober.start(now_ms) {
                self.probe(attempt);
            }
            let next_ms = sync_at_ms.into_iter().chain(self.prober.next_due_ms()).min();
            let sleep_ms = next_ms.map_or(u64::MAX, |at_ms| at_ms.saturating_sub(now_ms));
            let has_changed = tokio::select! {
                () = waiter.changed(), if sync_at_ms.is_none() => true,
                () = sleep(Duration::from_millis(sleep_ms.min(SLEEP_MS_MAX))) => false,
                Some(done) = self.tasks.join_next() => {
                    let done = done.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()));
                    let has_swept = matches!(done, Done::Swept);
                    self.take(done);
                    has_swept
                }
            };
            if has_changed {
                sync_at_ms.get_or_insert(self.now_ms() + SYNC_EVERY_MS);
            }
        }
    }

    fn sync(&mut self, lease: LeaseId, now_ms: u64) {
        let sweep = self.agent.read(|view| {
            self.prober.sync(view, lease, now_ms);
            self.prober.sweep(view)
        });
        self.metrics.checks.store(self.prober.probed() as i64, Relaxed);
        if let Some(txn) = sweep.filter(|_| !self.is_sweeping) {
            self.is_sweeping = true;
            let agent = self.agent.clone();
            self.tasks.spawn(async move {
                commit(&agent, txn).await;
                Done::Swept
            });
        }
    }

    fn probe(&mut self, attempt: Attempt) {
        self.metrics.in_flight.fetch_add(1, Relaxed);
        self.metrics.delays.add(Duration::from_millis(attempt.delay_ms));
        let connector = self.connector.clone();
        self.tasks.spawn(async move {
            let finding = match &attempt.check.probe {
                Some(probe) => {
                    connector.probe(probe, Duration::from_millis(attempt.timeout_ms)).await
                }
                None => None,
            };
            Done::Probed(attempt, finding)
        });
    }

    fn take(&mut self, done: Done) {
        let now_ms = self.now_ms();
        match done {
            Done::Probed(mut attempt, finding) => {
                self.metrics.count(finding.as_ref().map(|(status, _)| status.word()));
                let txn = self
                    .agent
                    .read(|view| self.prober.finish(&mut attempt, finding?, view, now_ms));
                let Some(txn) = txn else { return self.take(Done::Wrote(attempt, true)) };
                let agent = self.agent.clone();
                self.tasks.spawn(async move { Done::Wrote(attempt, commit(&agent, txn).await) });
            }
            Done::Wrote(attempt, is_stored) => {
                self.metrics.in_flight.fetch_sub(1, Relaxed);
                self.agent.read(|view| self.prober.release(attempt, is_stored, view, now_ms));
            }
            Done::Swept => self.is_sweeping = false,
        }
    }

    fn now_ms(&self) -> u64 {
        self.began.elapsed().as_millis() as u64
    }
}

/// Returns whether the transaction has certainly succeeded. It waits for the view, on which the next one is planned.
async fn commit(agent: &Agent, txn: TxnRequest) -> bool {
    match agent.node().command_beyond_quota(Command::Txn(txn)).await {
        Ok(Response::Txn(answer)) => agent.reach(answer.revision).await.is_ok() && answer.succeeded,
        Ok(_) => false,
        Err(error) => {
            tracing::debug!(%error, "the result of a probe may not be stored");
            false
        }
    }
}
