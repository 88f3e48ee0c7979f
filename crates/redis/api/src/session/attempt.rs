//! One attempt of a blocked client. It never waits for long while the connection is not watched.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::Shared;
use quorate_frontend::memory;
use quorate_frontend::spans;
use quorate_redis::command::VALUE_BYTES_MAX;
use quorate_redis::script::Cancellation;
use quorate_redis::{Command, Refusal, Reply};
use quorate_redis_duties::waiting::Reservation;
use tokio::time::{Instant, timeout, timeout_at};

use crate::answer;
use crate::keyspace::{Asking, Keyspace, Unavailable};
use crate::operation::Keyed;
use crate::port::Port;
use crate::resp::value::Value;
use crate::router::Pipeline;
use crate::service::Service;

/// For how long a transaction runs, or an attempt waits for memory, before the connection is watched.
const UNWATCHED_MAX: Duration = Duration::from_millis(200);

/// An attempt across shards. It runs in a task, and so keeps its place in the lock queues. Dropping it cancels it.
pub(super) struct Transaction {
    reply: Shared<Asking<'static, Reply>>,
    cancellation: Cancellation,
}

/// Room for the reply of an attempt, until the output counts that reply.
#[derive(Default)]
struct ReplyRoom {
    permit: Option<memory::WindowPermit>,
    _memory: Option<memory::Reservation>,
}

impl ReplyRoom {
    /// Waits briefly for room. An attempt with an offer skips the window: its leader takes such attempts in their own order.
    async fn wait(service: &Service, has_offer: bool) -> Option<Self> {
        let permit = match has_offer {
            true => None,
            false => {
                Some(timeout(UNWATCHED_MAX, service.long_keys.window.clone().enter()).await.ok()?)
            }
        };
        let pool = &service.reply_memory;
        if !pool.is_overdrawn() {
            return Some(ReplyRoom { permit, _memory: None });
        }
        drop(permit);
        let mut reserved = pool.reservation();
        reserved.wait_for(VALUE_BYTES_MAX.min(pool.bytes()), UNWATCHED_MAX).await.ok()?;
        Some(ReplyRoom { permit: None, _memory: Some(reserved) })
    }

    fn finish(self, reply: &Reply) {
        if let Some(permit) = self.permit {
            permit.finish(reply.memory());
        }
    }
}

impl Transaction {
    fn start(keyspace: Arc<impl Keyspace>, command: Command) -> Self {
        let cancellation = Cancellation::default();
        let of_task = cancellation.clone();
        let attempt = async move { keyspace.transact_unless(command, of_task).await };
        let task = tokio::spawn(spans::within(spans::current(), attempt));
        let reply =
            task.map(|ended| ended.map_err(|error| Unavailable::Unknown(error.to_string()))?);
        Transaction { reply: reply.boxed().shared(), cancellation }
    }

    /// Waits for its end. The future can be dropped.
    pub(super) fn wait(&self, cancel_at: Instant) -> impl Future<Output = ()> + Send + use<> {
        let (mut reply, cancellation) = (self.reply.clone(), self.cancellation.clone());
        async move {
            if timeout_at(cancel_at, &mut reply).await.is_err() {
                cancellation.cancel();
                reply.await.ok();
            }
        }
    }

    /// Cancels it now. The future waits for its end.
    pub(super) fn cancel(&self) -> impl Future<Output = ()> + Send + use<> {
        self.cancellation.cancel();
        self.reply.clone().map(drop)
    }
}

impl Drop for Transaction {
    fn drop(&mut self) {
        self.cancellation.cancel();
    }
}

/// Executes an attempt, or goes on with its `transaction`. None if it is put off: it goes on only if the client is still there.
pub(super) async fn execute(
    service: &Service,
    port: Port,
    keyspace: &Arc<impl Keyspace>,
    attempt: Keyed,
    reservation: Option<&mut Reservation>,
    transaction: &mut Option<Transaction>,
) -> Option<Value> {
    let command = &attempt.command;
    let room = match transaction.is_none() {
        true => ReplyRoom::wait(service, reservation.is_some()).await?,
        false => ReplyRoom::default(),
    };
    let value_of = |outcome| match outcome {
        Ok(Reply::Refused(Refusal::Locked)) => None,
        Ok(reply) => {
            room.finish(&reply);
            Some(answer::value(reply, attempt.form))
        }
        Err(error) => {
            keyspace.note_failure(&error);
            if port == Port::Any && !command.is_read() {
                keyspace.break_pipeline();
            }
            Some(answer::unavailable(&error))
        }
    };
    if transaction.is_none()
        && let Some(slot) = command.slot().filter(|_| !keyspace.topology().spans_shards(command))
    {
        match keyspace.ask(slot, command.clone()).await {
            Ok(reply) if reply.is_redirect() => {}
            outcome @ (Ok(Reply::Refused(Refusal::Locked)) | Err(_)) => return value_of(outcome),
            executed => {
                reservation.into_iter().for_each(Reservation::note_taken);
                return value_of(executed);
            }
        }
    }
    let started =
        transaction.get_or_insert_with(|| Transaction::start(keyspace.clone(), command.clone()));
    let outcome = timeout(UNWATCHED_MAX, started.reply.clone()).await.ok()?;
    *transaction = None;
    if outcome.as_ref().is_err_and(Unavailable::is_before_upgrade) {
        return Some(Pipeline::of_client(port, vec![attempt]).next(&**keyspace).await);
    }
    value_of(outcome)
}
