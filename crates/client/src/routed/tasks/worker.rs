//! A worker: it claims tasks, runs a function for each, and keeps their leases meanwhile.

use std::fmt::Write;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use sha2::{Digest, Sha256};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::sleep;
use tonic::Code;

use super::steps::{Function, Step, function};
use super::{Action, Claim, Queue, Start, State, Work};
use crate::client::BoxFuture;
use crate::error::ClientError;
use crate::routed::ServiceError;
use crate::routed::leases::RETRY_PAUSE;

/// How long one claim waits. A worker that is told to stop lets it end.
const CLAIM_WAIT: Duration = Duration::from_secs(1);
/// For how long a report is repeated at least.
const PATIENCE: Duration = Duration::from_secs(30);

/// Runs the tasks of a queue. Begin with [`Queue::worker`] or [`Queue::saga_worker`].
///
/// It confirms each claim, and renews each lease after a third of its time. It drops the future of a job whose task was
/// cancelled, or whose lease could not be renewed in time. It waits through any outage, and ends only at a refusal
/// such as `NOPERM`.
#[derive(Clone)]
pub struct Worker {
    queue: Queue,
    handler: Handler,
    concurrency: usize,
    lease: Duration,
}

#[derive(Clone)]
enum Handler {
    Plain(Function),
    Saga(Arc<[Step]>),
}

/// One try of a task, or of a saga's step or undo.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Job {
    /// The key of its queue.
    pub queue: Bytes,
    /// What is to be done.
    pub work: Work,
    /// The fencing token, which rises with each claim.
    pub token: u64,
}

/// Why a job has no result. The operator `?` makes any error a [`Failure::Failed`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Failure {
    /// The try has failed. The next one follows after the task's backoff.
    Failed(String),
    /// The try has failed, and no further one follows.
    Final(String),
    /// The try has failed. The next one follows after this time.
    Retry(String, Duration),
    /// The job is given back without using a try, and is due again after this time.
    Release(Duration),
}

impl<E: std::error::Error> From<E> for Failure {
    fn from(error: E) -> Self {
        Failure::Failed(error.to_string())
    }
}

impl Job {
    /// An idempotency key. It is the same in each try and in each library, and differs between steps, their undos and periods.
    pub fn key(&self) -> String {
        let (work, due) = (&self.work, self.work.due_ms.to_string());
        let parts =
            [&self.queue[..], &work.id, &work.step, work.action.name().as_bytes(), due.as_bytes()];
        hex(&Sha256::digest(parts.map(hex).join("/"))[..16])
    }

    /// The result of a step that is done, or the data of its signal.
    pub fn result_of(&self, step: &str) -> Option<&Bytes> {
        self.work.results.iter().find(|(name, _)| name == step).map(|(_, result)| result)
    }
}

impl Queue {
    /// A worker that runs a function for each plain task. What that returns is the task's result.
    pub fn worker<F, R>(&self, work: impl Fn(Job) -> F + Send + Sync + 'static) -> Worker
    where
        F: Future<Output = Result<R, Failure>> + Send + 'static,
        R: Into<Bytes>,
    {
        self.worker_with(Handler::Plain(function(work)))
    }

    /// A worker that runs the steps of sagas, and their undos.
    pub fn saga_worker(&self, steps: &[Step]) -> Worker {
        self.worker_with(Handler::Saga(steps.into()))
    }

    fn worker_with(&self, handler: Handler) -> Worker {
        Worker { queue: self.clone(), handler, concurrency: 1, lease: Duration::from_secs(30) }
    }
}

impl Worker {
    /// Sets how many jobs run at a time: at least one, which is the default.
    #[must_use]
    pub fn concurrency(self, jobs: usize) -> Self {
        Worker { concurrency: jobs.max(1), ..self }
    }

    /// Sets how long a task waits for another worker if this one dies. The default is 30 s.
    #[must_use]
    pub fn lease(self, lease: Duration) -> Self {
        Worker { lease, ..self }
    }

    /// As [`Worker::run_until`], until the process gets SIGINT or SIGTERM. A second signal drops the jobs that still run.
    pub fn run(self) -> BoxFuture<'static, Result<(), ServiceError>> {
        Box::pin(async move {
            let listen = |kind| {
                signal(kind).map_err(|error| {
                    crate::routed::invalid(format!("cannot listen for signals: {error}"))
                })
            };
            let (mut interrupt, mut terminate) =
                (listen(SignalKind::interrupt())?, listen(SignalKind::terminate())?);
            let (stop, mut signals) = (watch::Sender::new(false), 0);
            let mut running = self.serve(stop.clone());
            while signals < 2 {
                tokio::select! {
                    outcome = &mut running => return outcome,
                    _ = interrupt.recv() => {}
                    _ = terminate.recv() => {}
                }
                stop.send_replace(true);
                signals += 1;
            }
            Ok(())
        })
    }

    /// Runs jobs until `stop` ends, and then waits for those that have begun.
    ///
    /// # Errors
    /// A refusal that each further request would meet too.
    pub async fn run_until(self, stop: impl Future<Output = ()>) -> Result<(), ServiceError> {
        let is_ending = watch::Sender::new(false);
        let mut running = self.serve(is_ending.clone());
        tokio::select! {
            outcome = &mut running => return outcome,
            () = stop => is_ending.send_replace(true),
        };
        running.await
    }

    fn serve(self, is_ending: watch::Sender<bool>) -> BoxFuture<'static, Result<(), ServiceError>> {
        Box::pin(async move {
            let mut loops = JoinSet::new();
            for _ in 0..self.concurrency {
                loops.spawn(self.clone().claim_and_run(is_ending.subscribe()));
            }
            let mut outcome = Ok(());
            while let Some(ended) = loops.join_next().await {
                is_ending.send_replace(true);
                outcome = outcome.and(ended.unwrap_or(Ok(())));
            }
            outcome
        })
    }

    async fn claim_and_run(self, is_ending: watch::Receiver<bool>) -> Result<(), ServiceError> {
        while !*is_ending.borrow() {
            match self.queue.claim_confirmed(self.lease, CLAIM_WAIT).await {
                Ok(Some(mut claim)) => {
                    let is_stopped = *is_ending.borrow();
                    let outcome = match is_stopped {
                        true => Err(Failure::Release(Duration::ZERO)),
                        false => self.supervise(&mut claim).await,
                    };
                    self.report(&claim, outcome).await?;
                }
                Ok(None) => {}
                Err(error) if error.is_lasting() => return Err(error),
                Err(_) => sleep(RETRY_PAUSE).await,
            }
        }
        Ok(())
    }

    /// The job is a task of its own, so that its panic fails only its try.
    async fn supervise(&self, claim: &mut Claim) -> Result<Bytes, Failure> {
        let Some(function) = self.handler.function_for(&claim.work)? else {
            return Ok(Bytes::new());
        };
        let job =
            Job { queue: self.queue.key.clone(), work: claim.work.clone(), token: claim.token };
        let mut running = JoinSet::new();
        running.spawn(async move { function(job).await });
        let why = tokio::select! {
            biased;
            Some(ended) = running.join_next() => return ended?,
            why = self.queue.keep_lease(claim, self.lease, Duration::ZERO) => why,
        };
        // The undo of a cancelled saga follows the report, so the job must have ended by then.
        running.shutdown().await;
        Err(Failure::Failed(format!("the job was stopped: {why}")))
    }

    /// Records how a try has ended. It does so with a lost lease too, since a cancelled saga waits for that.
    async fn report(
        &self,
        claim: &Claim,
        mut outcome: Result<Bytes, Failure>,
    ) -> Result<(), ServiceError> {
        let began = Instant::now();
        loop {
            match self.record(claim, &outcome).await {
                Ok(_) | Err(ServiceError::StaleToken(_)) => return Ok(()),
                Err(ServiceError::Client(ClientError::Refused {
                    code: Code::InvalidArgument,
                    message,
                    ..
                })) if outcome.is_ok() => {
                    outcome = Err(Failure::Final(format!("the result was refused: {message}")));
                }
                Err(error) if error.is_lasting() => return Err(error),
                // The end of the lease fails the try.
                Err(_) if began.elapsed() > PATIENCE.max(self.lease) => return Ok(()),
                Err(_) => sleep(RETRY_PAUSE).await,
            }
        }
    }

    async fn record(
        &self,
        claim: &Claim,
        outcome: &Result<Bytes, Failure>,
    ) -> Result<State, ServiceError> {
        match outcome {
            Ok(_) if claim.work.action == Action::Undo => self.queue.done(claim, b"").await,
            Ok(result) => self.queue.done(claim, result).await,
            Err(Failure::Failed(why)) => self.queue.fail(claim, why.as_bytes()).await,
            Err(Failure::Final(why)) => self.queue.fail_finally(claim, why.as_bytes()).await,
            Err(Failure::Retry(why, after)) => {
                self.queue.fail_until(claim, why.as_bytes(), Start::In(*after)).await
            }
            Err(Failure::Release(after)) => self.queue.release(claim, Start::In(*after)).await,
        }
    }
}

impl Handler {
    /// None for the undo of a step that has none.
    fn function_for(&self, work: &Work) -> Result<Option<Function>, Failure> {
        let steps = match self {
            Handler::Plain(function) if work.step.is_empty() => return Ok(Some(function.clone())),
            Handler::Plain(_) => return Err(Failure::Failed("this worker runs no sagas".into())),
            Handler::Saga(steps) => steps,
        };
        let step = steps.iter().find(|step| step.name == work.step && step.work.is_some());
        let step = step.ok_or_else(|| {
            Failure::Failed(format!(
                "this worker has no step {:?}",
                String::from_utf8_lossy(&work.step)
            ))
        })?;
        Ok(if work.action == Action::Undo { step.undo.clone() } else { step.work.clone() })
    }
}

fn hex(bytes: &[u8]) -> String {
    let mut text = String::new();
    for byte in bytes {
        // Writing to a string cannot fail.
        let _ = write!(text, "{byte:02x}");
    }
    text
}
