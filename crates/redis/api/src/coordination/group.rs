//! Runs the transactions of several clients as a single one: one after the other, each in one piece.

use std::sync::Arc;
use std::time::Instant;

use quorate_frontend::spans::{self, SpanContext};
use quorate_redis::script::Cancellation;
use quorate_redis::{Command, Reply};
use quorate_redis_transaction::{ScriptSite, WaitLimits};
use tokio::sync::oneshot;

use crate::keyspace::{Asking, Unavailable, uptime_at};

/// Executes transactions.
pub(super) trait Executor: Send + Sync + 'static {
    /// The `limits` apply until the request has its locks.
    fn transact(
        self: Arc<Self>,
        request: Command,
        site: ScriptSite,
        limits: WaitLimits,
    ) -> Asking<'static, Reply>;
}

/// A transaction that waits for its group to run.
pub(super) struct Member {
    pub(super) request: Command,
    limits: WaitLimits,
    outcome: oneshot::Sender<Result<Reply, Unavailable>>,
    span: Option<SpanContext>,
}

impl Member {
    /// A member, and the future of its outcome.
    pub(super) fn new(
        request: Command,
        limits: WaitLimits,
    ) -> (Self, impl Future<Output = Result<Reply, Unavailable>>) {
        let (outcome, awaited) = oneshot::channel();
        let stopped = |_| Err(Unavailable::Unknown("the node has stopped".into()));
        let member = Member { request, limits, outcome, span: spans::current() };
        (member, async move { awaited.await.unwrap_or_else(stopped) })
    }

    async fn run_alone(self, executor: Arc<impl Executor>) {
        let executing = executor.transact(self.request, ScriptSite::Coordinator, self.limits);
        self.outcome.send(spans::within(self.span, executing).await).ok();
    }
}

/// Runs a group. If that does not happen, each member goes on alone, in a task. `patience` ends the wait of several for locks.
pub(super) async fn run(
    executor: Arc<impl Executor>,
    group: Vec<Member>,
    patience: Option<Cancellation>,
) {
    let group = match <[Member; 1]>::try_from(group) {
        Ok([only]) => return only.run_alone(executor).await,
        Err(group) => group,
    };
    let mut all = Vec::with_capacity(group.iter().map(|it| it.request.commands().len()).sum());
    group.iter().for_each(|member| all.extend_from_slice(member.request.commands()));
    // Members with a common patience have unrelated keys, so the wait of the group is not each member's own.
    let are_unrelated = patience.is_some();
    let mut limits = WaitLimits { cancellations: Vec::from_iter(patience), waits: Vec::new() };
    for member in &group {
        limits.cancellations.extend_from_slice(&member.limits.cancellations);
        limits.waits.extend(member.limits.waits.iter().filter(|_| !are_unrelated).cloned());
    }
    let executing = executor.clone().transact(Command::Batch(all), ScriptSite::Coordinator, limits);
    let span = group.iter().find_map(|it| it.span);
    match spans::within(span, executing).await {
        Ok(Reply::List(replies)) => {
            let mut replies = replies.into_iter();
            for Member { request, outcome, .. } in group {
                let own = replies.by_ref().take(request.commands().len()).collect();
                outcome.send(Ok(request.reply_of(own))).ok();
            }
        }
        Err(unknown @ Unavailable::Unknown(_)) => {
            for member in group {
                member.outcome.send(Err(unknown.clone())).ok();
            }
        }
        _ => {
            for member in group {
                for wait in member.limits.waits.iter().filter(|_| are_unrelated) {
                    wait.excuse(uptime_at(Instant::now()));
                }
                tokio::spawn(member.run_alone(executor.clone()));
            }
        }
    }
}
