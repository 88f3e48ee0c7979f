//! `quorate task work`: claims tasks, runs a program for each, and keeps its lease meanwhile.
//!
//! A program is killed before its lease ends, and so before another worker can get its task.
//!
//! All output is written by other threads, because a reader that stalls would pause this one.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;
use std::pin::pin;
use std::time::{Duration, Instant};

use bytes::Bytes;
use clap::Args;
use futures_util::future::{Fuse, FusedFuture};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use quorate_client::tasks::{Claim, Queue, State};
use quorate_client::{ClientError, Outcome, ServiceError};
use quorate_command::endpoints::time;
use quorate_command::error::CliError;
use quorate_command::{complain, print, wait_for};
use quorate_quoting as quoting;
use quorate_terminal::Stop;
use rustix::process::Signal;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};
use tonic::Code;

use super::program::{self, AttemptResult, Program};
use super::{QueueArgs, show};

/// How long one claim waits. A worker that is told to stop lets it end, since dropping it could cost a task a try.
const CLAIM_WAIT: Duration = Duration::from_secs(1);
/// The pause after a request has failed.
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// The longest time between SIGTERM and SIGKILL.
const KILL_AFTER_MAX: Duration = Duration::from_secs(5);
/// The worker ends when the program did not start for so many different tasks in a row.
const NOT_STARTED_MAX: usize = 3;

#[derive(Debug, Args)]
#[command(
    after_help = "The program gets the payload on its standard input, and the variables QUORATE_TASK_QUEUE, _ID, _STEP, \
_ACTION (do or undo), _TOKEN, _TRY and _DUE. QUORATE_TASK_FILE names a JSON file with these and the results of earlier steps.\n\n\
Exit code 0: the try is done, and the standard output is its result, at most 1 MiB. 65: it has failed, and gets no further \
try. Any other: it has failed. The standard error is shown, and its end is the reason.\n\n\
The first Ctrl-C or SIGTERM lets the running programs finish. The second stops them.\n\n\
Example:\n  quorate task work mail --concurrency 4 -- ./send-mail"
)]
pub(super) struct WorkArgs {
    /// How many programs run at a time
    #[arg(long, value_name = "COUNT", default_value_t = 1)]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=256))]
    concurrency: u16,

    /// How long a task waits for another worker if this one dies; the lease is extended while the program runs
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = lease)]
    lease: Duration,

    /// Run only the steps of sagas that name this step queue
    #[arg(long, value_name = "NAME")]
    step_queue: Option<String>,

    /// Stop a program after this time, as in 10m, and fail its try
    #[arg(long, value_name = "TIME", value_parser = time)]
    time_limit: Option<Duration>,

    #[command(flatten)]
    target: QueueArgs,

    /// The program and its arguments; no shell is involved
    #[arg(last = true, required = true, help_heading = None)]
    program: Vec<OsString>,
}

struct Worker {
    queue: Queue,
    name: OsString,
    program: Vec<OsString>,
    lease: Duration,
    time_limit: Option<Duration>,
    /// Whether the running programs are to be stopped.
    is_aborted: watch::Sender<bool>,
}

/// Why a worker claims no more tasks.
#[derive(Default)]
struct Ending {
    signals: usize,
    error: Option<CliError>,
    /// The tasks for which the program did not start, since it last did.
    not_started: BTreeSet<Bytes>,
}

/// `quorate task work`
pub(super) fn run(args: WorkArgs) -> Result<(), CliError> {
    let WorkArgs { concurrency, lease, step_queue, time_limit, target, program } = args;
    program::check(&program[0])?;
    let (name, is_aborted) = (target.queue.clone(), watch::Sender::new(false));
    let queue = step_queue.into_iter().fold(target.open()?, |queue, name| queue.step_queue(name));
    let worker = Worker { queue, name, program, lease, time_limit, is_aborted };
    wait_for(worker.serve(concurrency.into()))
}

impl Worker {
    async fn serve(&self, concurrency: usize) -> Result<(), CliError> {
        let (mut stop, mut ending) = (Stop::listen()?, Ending::default());
        let (mut running, mut claiming) = (FuturesUnordered::new(), pin!(Fuse::terminated()));
        let mut is_cut_off = false;
        loop {
            let is_ending = ending.signals > 0 || ending.error.is_some();
            if claiming.is_terminated() && !is_ending && running.len() < concurrency {
                claiming.set(self.claim(is_cut_off).fuse());
            }
            if claiming.is_terminated() && running.is_empty() {
                return ending.error.map_or(Ok(()), Err);
            }
            tokio::select! {
                claimed = &mut claiming, if !claiming.is_terminated() => {
                    match &claimed {
                        Err(error) if error.is_lasting() => ending.error = Some(error.clone().into()),
                        Err(error) if !is_cut_off => {
                            warn(format!("cannot claim a task, and will try again: {}", CliError::from(error.clone())));
                        }
                        Ok(_) if is_cut_off => warn("the cluster answers again".into()),
                        _ => {}
                    }
                    is_cut_off = claimed.is_err();
                    if let Ok(Some(claim)) = claimed {
                        let started = Program::start(&self.program, self.name.as_bytes(), &claim);
                        let started = started.map_err(|error| ending.cannot_start(&self.program[0], &error));
                        running.push(self.work(claim, started));
                    }
                }
                Some((id, has_started)) = running.next() => ending.note(id, has_started),
                _ = stop.asked() => {
                    ending.signals += 1;
                    if ending.signals > 1 {
                        self.is_aborted.send_replace(true);
                    } else if !running.is_empty() {
                        warn("waiting for the running programs; another signal stops them".into());
                    }
                    if ending.signals > 1 || is_cut_off {
                        claiming.set(Fuse::terminated());
                    }
                }
            }
        }
    }

    async fn claim(&self, after_failure: bool) -> Result<Option<Claim>, ServiceError> {
        if after_failure {
            sleep(RETRY_PAUSE).await;
        }
        let Some(mut claim) = self.queue.claim_confirmed(self.lease, CLAIM_WAIT).await? else {
            return Ok(None);
        };
        if claim.asked_at.elapsed() < self.lease / 3 {
            return Ok(Some(claim));
        }
        // The claim has waited, so it is not known how much of its lease is left.
        claim.asked_at = Instant::now();
        match self.queue.extend(&claim, self.lease).await {
            Err(ServiceError::StaleToken(_)) => Ok(None),
            extended => extended.map(|()| Some(claim)),
        }
    }

    /// Sees one try to its end. Returns the task's id, and whether the program has started.
    async fn work(&self, mut claim: Claim, started: Result<Program, String>) -> (Bytes, bool) {
        let mut verdict = match started {
            Ok(program) => self.supervise(program, &mut claim).await,
            Err(why) => AttemptResult::NotStarted(why.into()),
        };
        let mut recorded = self.record(&claim, &verdict).await;
        // The results of a saga have a limit together. Each further try would be refused too.
        if let (
            AttemptResult::Done(_),
            Err(ServiceError::Client(ClientError::Refused {
                code: Code::InvalidArgument,
                message,
                ..
            })),
        ) = (&verdict, &recorded)
        {
            verdict = AttemptResult::Final(format!("the result was refused: {message}").into());
            recorded = self.record(&claim, &verdict).await;
        }
        let outcome = match &verdict {
            AttemptResult::Done(_) => "succeeded".into(),
            AttemptResult::Failed(why)
            | AttemptResult::Final(why)
            | AttemptResult::NotStarted(why) => {
                format!("failed: {}", quoting::bytes(why))
            }
        };
        let line = format!("{} {outcome}", show::label(&claim.work));
        let report = move || match recorded {
            Ok(state) => drop(print(&format!("{line}; the task is {state}\n"))),
            Err(error) if error.outcome() == Outcome::DidNotHappen => {
                complain(&format!("{line}; that was not recorded: {error}"));
            }
            Err(error) => complain(&format!("{line}; that may not be recorded: {error}")),
        };
        // A closed output is no reason to abandon the other programs.
        let _ = spawn_blocking(report).await;
        (claim.work.id, !matches!(verdict, AttemptResult::NotStarted(_)))
    }

    /// Waits for a program, and stops it if its lease is lost, its time is up, or the worker is told to.
    async fn supervise(&self, program: Program, claim: &mut Claim) -> AttemptResult {
        let (group, mut finished) = (program.group(), pin!(program.finish()));
        let mut is_aborted = self.is_aborted.subscribe();
        let why = tokio::select! {
            biased;
            verdict = &mut finished => return verdict,
            why = self.queue.keep_lease(claim, self.lease, self.kill_after()) => why,
            () = sleep(self.time_limit.unwrap_or(Duration::MAX)) => "it has reached the time limit".into(),
            _ = is_aborted.wait_for(|is_aborted| *is_aborted) => "the worker was told to stop".into(),
        };
        group.send(Signal::TERM);
        let has_ended = timeout(self.kill_after(), &mut finished).await.is_ok();
        // The processes that it has started may have outlived it.
        group.send(Signal::KILL);
        if !has_ended {
            finished.await;
        }
        AttemptResult::Failed(format!("the program was stopped: {why}").into())
    }

    fn kill_after(&self) -> Duration {
        KILL_AFTER_MAX.min(self.lease / 6)
    }

    /// Tells the cluster how a try has ended. It keeps trying while the lease may last.
    async fn record(&self, claim: &Claim, verdict: &AttemptResult) -> Result<State, ServiceError> {
        let mut unknown = None;
        loop {
            let recorded = match verdict {
                AttemptResult::Done(result) => self.queue.done(claim, result).await,
                AttemptResult::Failed(why) | AttemptResult::NotStarted(why) => {
                    self.queue.fail(claim, why).await
                }
                AttemptResult::Final(why) => self.queue.fail_finally(claim, why).await,
            };
            let Err(error) = recorded else { return recorded };
            if error.is_lasting()
                || claim.asked_at.elapsed() > self.lease
                || *self.is_aborted.borrow()
            {
                return Err(unknown.unwrap_or(error));
            }
            if error.outcome() == Outcome::MayHaveHappened {
                unknown = Some(error);
            }
            sleep(RETRY_PAUSE).await;
        }
    }
}

impl Ending {
    /// Ends the worker, since the next task would fail in the same way. Returns the reason for the present one.
    fn cannot_start(&mut self, program: &OsString, error: &std::io::Error) -> String {
        let why = format!("cannot run {}: {error}", quoting::path(program));
        self.error = Some(CliError::NotDone(why.clone()));
        why
    }

    fn note(&mut self, id: Bytes, has_started: bool) {
        if has_started {
            return self.not_started.clear();
        }
        self.not_started.insert(id);
        if self.not_started.len() >= NOT_STARTED_MAX {
            let why = format!(
                "the program has ended with 126 or 127 for {NOT_STARTED_MAX} tasks in a row; is a command missing?"
            );
            self.error.get_or_insert(CliError::NotDone(why));
        }
    }
}

fn warn(what: String) {
    drop(spawn_blocking(move || complain(&what)));
}

fn lease(text: &str) -> Result<Duration, String> {
    let is_allowed = |lease: &Duration| (1..=86_400).contains(&lease.as_secs());
    Some(time(text)?).filter(is_allowed).ok_or("a lease lasts from 1s to 24h".into())
}
