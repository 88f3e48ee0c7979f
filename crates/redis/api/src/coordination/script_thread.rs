//! A script whose commands go to other nodes. Lua 5.1 cannot yield through `pcall`, so it waits on a thread of its own.
//!
//! The thread has the transaction's predictor while the script runs, so a predicted command wakes no other thread.

use std::mem::take;
use std::sync::{Arc, Mutex, mpsc};
use std::thread::{self, ThreadId};
use std::time::Duration;

use quorate_core::lock;
use quorate_redis::command::UnixMillis;
use quorate_redis::script::{Call, Cancellation, Data, Evaluation, Evaluator, TIME_MAX};
use quorate_redis::{Command, Refusal, Reply, StoreLevel};
use quorate_redis_transaction::{Predictor, Script, ScriptEvent};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use crate::scripting::lua::LuaEvaluator;

/// How long a thread waits for another script before it returns to tokio's pool.
const LINGER: Duration = Duration::from_millis(50);

type Job = Box<(Call, Remote)>;

/// The threads that wait for another script. The thread that finished last gets it.
///
/// Tokio's pool uses its threads in turn. Each would compile every script, and find its interpreter gone from the CPU's caches.
#[derive(Default)]
pub(super) struct IdleThreads(Mutex<Vec<(ThreadId, mpsc::Sender<Job>)>>);

/// The coordinator's end.
pub(super) struct ScriptThread {
    /// None once the thread has started.
    unstarted: Option<(Arc<IdleThreads>, Job)>,
    events: UnboundedReceiver<(ScriptEvent, Predictor)>,
    replies: mpsc::Sender<(Option<Reply>, Predictor)>,
    /// The reply with which the script goes on.
    reply: Option<Reply>,
    cancellation: Cancellation,
}

/// The script's end.
struct Remote {
    events: UnboundedSender<(ScriptEvent, Predictor)>,
    replies: mpsc::Receiver<(Option<Reply>, Predictor)>,
    predictor: Predictor,
    cancellation: Cancellation,
    now: UnixMillis,
    has_restarted: bool,
    passed_limit: Option<Refusal>,
}

impl ScriptThread {
    pub(super) fn new(
        threads: Arc<IdleThreads>,
        call: Call,
        now: UnixMillis,
        has_restarted: bool,
    ) -> Self {
        let (events, replies, cancellation) =
            (unbounded_channel(), mpsc::channel(), Cancellation::default());
        let remote = Remote {
            events: events.0,
            replies: replies.1,
            predictor: Predictor::default(),
            cancellation: cancellation.clone(),
            now,
            has_restarted,
            passed_limit: None,
        };
        ScriptThread {
            unstarted: Some((threads, Box::new((call, remote)))),
            events: events.1,
            replies: replies.0,
            reply: None,
            cancellation,
        }
    }
}

impl IdleThreads {
    fn start(self: Arc<Self>, job: Job) {
        let mut idle = lock(&self.0);
        if let Some((_, sender)) = idle.pop() {
            // The list is still locked, so a thread that stops waiting now finds the job.
            sender.send(job).ok();
            return;
        }
        drop(idle);
        tokio::task::spawn_blocking(move || self.work(job));
    }

    fn work(&self, first: Job) {
        let (sender, jobs) = mpsc::channel::<Job>();
        let me = thread::current().id();
        let mut next = Some(first);
        while let Some(job) = next {
            let (call, mut remote) = *job;
            let evaluation =
                LuaEvaluator.evaluate(&call, &mut remote, TIME_MAX + call.extra_time());
            // The coordinator may start its next script as soon as it has the event.
            lock(&self.0).push((me, sender.clone()));
            remote.send(ScriptEvent::Done(evaluation));
            drop((call, remote));
            next = jobs.recv_timeout(LINGER).ok().or_else(|| {
                lock(&self.0).retain(|(id, _)| *id != me);
                jobs.try_recv().ok()
            });
        }
    }
}

impl Remote {
    fn send(&mut self, event: ScriptEvent) {
        self.events.send((event, take(&mut self.predictor))).ok();
    }
}

impl Script for ScriptThread {
    async fn next(&mut self, predictor: &mut Predictor) -> ScriptEvent {
        if let Some((threads, mut job)) = self.unstarted.take() {
            job.1.predictor = take(predictor);
            threads.start(job);
        } else {
            self.replies.send((self.reply.take(), take(predictor))).ok();
        }
        let Some((event, returned)) = self.events.recv().await else {
            let reply = Reply::Refused(Refusal::ScriptAborted);
            return ScriptEvent::Done(Evaluation {
                reply,
                is_aborted: true,
                spent: Duration::ZERO,
            });
        };
        *predictor = returned;
        event
    }

    fn reply(&mut self, reply: Reply) {
        self.reply = Some(reply);
    }
}

impl Drop for ScriptThread {
    fn drop(&mut self) {
        self.cancellation.cancel();
    }
}

impl Data for Remote {
    fn now(&self) -> UnixMillis {
        self.now
    }

    /// The node refuses to send a command that its cluster does not know, which ends the transaction.
    fn level(&self) -> StoreLevel {
        StoreLevel::LATEST
    }

    fn cancellation(&self) -> Option<Cancellation> {
        Some(self.cancellation.clone())
    }

    fn has_restarted(&self) -> bool {
        self.has_restarted
    }

    fn restart(&mut self) {
        self.send(ScriptEvent::Restart);
    }

    fn carry_out(&mut self, command: Command) -> Option<Reply> {
        if let Some(reply) = self.predictor.predict(&command) {
            return Some(reply);
        }
        self.send(ScriptEvent::Command(command));
        let (reply, predictor) = self.replies.recv().ok()?;
        self.predictor = predictor;
        match reply? {
            Reply::Refused(refusal) if refusal.is_limit() && refusal != Refusal::Eventual => {
                self.passed_limit = Some(refusal);
                None
            }
            reply => Some(reply),
        }
    }

    fn passed_limit(&self) -> Option<Refusal> {
        self.passed_limit
    }
}
