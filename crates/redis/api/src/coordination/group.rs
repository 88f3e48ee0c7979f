//! Runs the transactions of several clients as a single one: one after the other, each in one piece.

use std::sync::Arc;

use quorate_frontend::spans::{self, SpanContext};
use quorate_redis::script::Cancellation;
use quorate_redis::{Command, Reply};
use quorate_redis_transaction::ScriptSite;
use tokio::sync::oneshot;

use crate::keyspace::{Asking, Unavailable};

/// Executes transactions.
pub(super) trait Executor: Send + Sync + 'static {
    /// If one of the `cancellations` comes before the request has its locks, it is refused as locked.
    fn transact(
        self: Arc<Self>,
        request: Command,
        site: ScriptSite,
        cancellations: Vec<Cancellation>,
    ) -> Asking<'static, Reply>;
}

/// A transaction that waits for its group to run.
pub(super) struct Member {
    pub(super) request: Command,
    cancellations: Vec<Cancellation>,
    outcome: oneshot::Sender<Result<Reply, Unavailable>>,
    span: Option<SpanContext>,
}

impl Member {
    /// A member, and the future of its outcome.
    pub(super) fn new(
        request: Command,
        cancellations: Vec<Cancellation>,
    ) -> (Self, impl Future<Output = Result<Reply, Unavailable>>) {
        let (outcome, awaited) = oneshot::channel();
        let stopped = |_| Err(Unavailable::Unknown("the node has stopped".into()));
        let member = Member { request, cancellations, outcome, span: spans::current() };
        (member, async move { awaited.await.unwrap_or_else(stopped) })
    }

    async fn run_alone(self, executor: Arc<impl Executor>) {
        let executing =
            executor.transact(self.request, ScriptSite::Coordinator, self.cancellations);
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
    let cancellations =
        group.iter().flat_map(|it| it.cancellations.clone()).chain(patience).collect();
    let executing =
        executor.clone().transact(Command::Batch(all), ScriptSite::Coordinator, cancellations);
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
                tokio::spawn(member.run_alone(executor.clone()));
            }
        }
    }
}
