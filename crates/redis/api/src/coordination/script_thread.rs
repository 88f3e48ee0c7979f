//! A script whose commands go to other nodes. Lua 5.1 cannot yield through `pcall`, so it waits on a thread of its own.

use std::sync::mpsc;
use std::time::Duration;

use quorate_redis::command::UnixMillis;
use quorate_redis::script::{Call, Cancellation, Data, Evaluation, Evaluator, TIME_MAX};
use quorate_redis::{Command, Refusal, Reply, StoreLevel};
use quorate_redis_transaction::{Script, ScriptEvent};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use crate::scripting::lua::LuaEvaluator;

/// The coordinator's end.
pub(super) struct ScriptThread {
    events: UnboundedReceiver<ScriptEvent>,
    replies: mpsc::Sender<Option<Reply>>,
    cancellation: Cancellation,
}

/// The script's end.
struct Remote {
    events: UnboundedSender<ScriptEvent>,
    replies: mpsc::Receiver<Option<Reply>>,
    cancellation: Cancellation,
    now: UnixMillis,
    has_restarted: bool,
}

impl ScriptThread {
    pub(super) fn start(call: Call, now: UnixMillis, has_restarted: bool) -> Self {
        let (events, replies, cancellation) =
            (unbounded_channel(), mpsc::channel(), Cancellation::default());
        let mut remote = Remote {
            events: events.0,
            replies: replies.1,
            cancellation: cancellation.clone(),
            now,
            has_restarted,
        };
        tokio::task::spawn_blocking(move || {
            let evaluation = LuaEvaluator.evaluate(&call, &mut remote, TIME_MAX);
            remote.events.send(ScriptEvent::Done(evaluation)).ok();
        });
        ScriptThread { events: events.1, replies: replies.0, cancellation }
    }
}

impl Script for ScriptThread {
    async fn next(&mut self) -> ScriptEvent {
        let stopped = Evaluation {
            reply: Reply::Refused(Refusal::ScriptAborted),
            is_aborted: true,
            spent: Duration::ZERO,
        };
        self.events.recv().await.unwrap_or(ScriptEvent::Done(stopped))
    }

    fn reply(&mut self, reply: Option<Reply>) {
        self.replies.send(reply).ok();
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
        self.events.send(ScriptEvent::Restart).ok();
    }

    fn carry_out(&mut self, command: Command) -> Option<Reply> {
        self.events.send(ScriptEvent::Command(command)).ok()?;
        self.replies.recv().ok()?
    }
}
