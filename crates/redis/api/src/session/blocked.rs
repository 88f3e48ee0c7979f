//! A client that waits for an element (`BLPOP`, `XREAD` and the like). Meanwhile none of its other commands is carried out.
//!
//! The client [registers](BlockedClient) with its shards. When one offers an element, the command is tried again.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use quorate_redis_duties::waiting::BlockedClient;
use quorate_root::error::Error;
use quorate_runtime::beat;
use tokio::time::{Instant, timeout_at};

use super::attempt::{Transaction, execute};
use super::state::{Blocked, Chance, Session};
use crate::clients::Wait;
use crate::monitoring::call::Call;
use crate::operation::{Blocking, Keyed};
use crate::output::Output;
use crate::resp::value::Value;
use crate::{answer, loads};

/// A time that is not reached.
pub(super) const NEVER: Duration = Duration::from_secs(100 * 365 * 24 * 3600);

/// In a crowd, a timeout of at least this length ends on a [`beat`], so that one wake-up answers many idle workers.
const ROUNDED_TIMEOUT_MIN: Duration = Duration::from_secs(1);

const UNBLOCKED: &str = "UNBLOCKED client unblocked via CLIENT UNBLOCK";

impl Blocked {
    /// When its time is over during a pause. One that is unchecked or waits for a load has no reply without another attempt.
    pub(crate) fn timeout_in_pause(&self) -> Option<Instant> {
        (self.waiter.is_none() && !self.wait.is_unchecked()).then_some(self.until)
    }

    /// When a postponed attempt ends. The first does not: no shard has said yet that there is nothing.
    fn gives_up_at(&self) -> Instant {
        if self.wait.may_time_out() { self.until } else { Instant::now() + NEVER }
    }
}

impl Session {
    /// Carries out a command that may have to wait. If it has, the session is blocked when this returns.
    pub(crate) async fn block(
        &mut self,
        blocking: Blocking,
        call: Call,
        is_silent: bool,
        output: &mut Output,
    ) -> io::Result<()> {
        let mut until = Instant::now() + blocking.timeout.unwrap_or(NEVER).min(NEVER);
        let waiter = self.service.loads.join(&blocking.attempt.command);
        // From here on, a fence interrupts the client.
        self.client.about().wait = Wait::Waiting;
        // Without confirmed access, or behind a fence, the attempt finds out whether the client may wait.
        let may_wait = || self.access.is_confirmed() && !self.is_fenced(&blocking);
        let idle_timeout = blocking.timeout.filter(|_| !self.was_served && may_wait());
        let wait =
            BlockedClient::new(&self.service.waiting, &blocking.attempt.command, idle_timeout);
        if wait.is_unchecked() && idle_timeout >= Some(ROUNDED_TIMEOUT_MIN) {
            until = Instant::from_std(beat::after(until.into_std()));
        }
        let is_queued = (waiter.is_some() && Instant::now() < until) || wait.is_unchecked();
        self.show(&call);
        self.observer.blocked = Some((call, Duration::ZERO));
        self.client.about().is_blocked = waiter.is_some();
        self.blocked = Some(Blocked {
            blocking,
            wait: Arc::new(wait),
            postponed: None,
            transaction: None,
            until,
            is_silent,
            waiter,
        });
        if !is_queued {
            self.try_again(Chance::Attempt, output).await?;
        }
        // An attempt on empty keys of several shards writes nothing, so the fence has not refused it.
        self.end_fenced_wait(output).await
    }

    /// Tries the command again that the client waits for, and tells it what came of that. If there is nothing, it goes on
    /// waiting, unless its time is over.
    pub(crate) async fn try_again(
        &mut self,
        mut chance: Chance,
        output: &mut Output,
    ) -> io::Result<()> {
        let Some(blocked) = &mut self.blocked else { return Ok(()) };
        let (attempt, keyspace) = (blocked.blocking.attempt.clone(), &self.access);
        let (transaction, began) = (&mut blocked.transaction, Instant::now());
        let value = match (&blocked.waiter, &mut chance) {
            // A waiter may take its value from another client's read.
            (Some(waiter), _) => Some(match keyspace.confirm().await {
                Ok(()) => waiter.attempt(attempt, &**keyspace).await,
                Err(error) => answer::unavailable(&error),
            }),
            (None, Chance::Attempt) => {
                execute(&self.service, self.port, keyspace, attempt, None, transaction).await
            }
            (None, Chance::Reserved(reservation)) => {
                let take = Keyed { command: reservation.take.clone(), ..attempt };
                execute(&self.service, self.port, keyspace, take, Some(reservation), transaction)
                    .await
            }
            (None, Chance::TimedOut) => Some(Value::NullArray),
        };
        self.observer.blocked.iter_mut().for_each(|(_, took)| *took += began.elapsed());
        let is_late = blocked.transaction.is_none() && blocked.gives_up_at() <= Instant::now();
        let Some(value) = value.or(is_late.then_some(Value::NullArray)) else {
            blocked.postponed = Some(chance);
            return Ok(());
        };
        let is_in_vain = blocked.blocking.is_in_vain(&value);
        if is_in_vain && matches!(chance, Chance::Attempt) {
            blocked.wait.note_empty();
        }
        if (is_in_vain || loads::is_busy(&value))
            && (blocked.wait.is_unchecked() || Instant::now() < blocked.until)
        {
            self.client.about().is_blocked = blocked.waiter.is_some();
            return Ok(());
        }
        self.end_wait(if is_in_vain { Value::NullArray } else { value }, output).await
    }

    /// Gives the command that the client waits for its reply.
    pub(super) async fn end_wait(&mut self, value: Value, output: &mut Output) -> io::Result<()> {
        let is_silent = self.blocked.take().is_none_or(|blocked| blocked.is_silent);
        self.was_served = !matches!(value, Value::NullArray);
        self.client.about().is_blocked = false;
        self.client.about().wait = Wait::None;
        self.service.stats.commands.fetch_add(1, Ordering::Relaxed);
        if let Some((call, took)) = self.observer.blocked.take()
            && self.client.counters.count_reply(&call, &value)
        {
            self.sample_load(&call);
            self.report_times([&call].into_iter(), took);
        }
        std::mem::take(&mut self.trail.blocked).finish(&value);
        if self.tracks() && !matches!(value, Value::NullArray | Value::Error(_)) {
            Box::pin(self.invalidate_before_reply(Vec::new(), output)).await?;
        }
        self.observer.take_time(output);
        if is_silent { Ok(()) } else { output.put(&value, self.resp).await }
    }

    /// What the client may do with a chance. None if a pause holds it back: then its element is left to others.
    pub(crate) fn unless_paused(&mut self, chance: Chance) -> Option<Chance> {
        let blocked = self.blocked.as_ref()?;
        let is_late = blocked.timeout_in_pause().is_some_and(|until| until <= Instant::now());
        let may_write = !blocked.blocking.attempt.command.is_read();
        if blocked.transaction.is_some() || !self.meets_pause(may_write) {
            return Some(chance);
        }
        is_late.then(|| {
            self.set_pause(None);
            Chance::TimedOut
        })
    }

    /// Does what `CLIENT KILL` or `CLIENT UNBLOCK` of another client has asked for, or what a fence demands. No attempt runs
    /// meanwhile, but for a transaction, which is awaited. So an element is either left where it is, or in the client's reply.
    pub(crate) async fn obey(&mut self, output: &mut Output) -> io::Result<()> {
        if self.client.is_killed() {
            self.is_over = true;
            self.subscriber.leave();
            return self.stop_waiting(output).await;
        }
        let Wait::Unblocking { with_error, unblocked } = self.client.take_unblocking() else {
            return self.end_fenced_wait(output).await;
        };
        self.cancel_attempt(output).await?;
        let Some(blocked) = &mut self.blocked else { return Ok(()) };
        let waits_for_load = blocked.waiter.is_some();
        blocked.until = Instant::now();
        self.set_pause(None);
        // The other client may have gone.
        let _ = unblocked.send(());
        match (with_error, waits_for_load) {
            (true, _) => self.end_wait(Value::error(UNBLOCKED), output).await,
            (false, false) => self.end_wait(Value::NullArray, output).await,
            (false, true) => Ok(()),
        }
    }

    /// Whether a command would take an element in a cluster that takes no writes.
    fn is_fenced(&self, blocking: &Blocking) -> bool {
        self.service.keyspace.is_read_only() && !blocking.attempt.command.is_read()
    }

    /// No element comes behind a fence. The error sends a worker to the cluster that has taken over.
    async fn end_fenced_wait(&mut self, output: &mut Output) -> io::Result<()> {
        if !self.blocked.as_ref().is_some_and(|it| self.is_fenced(&it.blocking)) {
            return Ok(());
        }
        self.cancel_attempt(output).await?;
        if self.blocked.is_none() {
            return Ok(());
        }
        self.set_pause(None);
        self.end_wait(answer::unavailable(&Error::Fenced.into()), output).await
    }

    /// The connection ends. If it is too late to cancel an attempt, the client still gets the reply.
    pub(crate) async fn stop_waiting(&mut self, output: &mut Output) -> io::Result<()> {
        self.cancel_attempt(output).await?;
        self.blocked = None;
        self.client.about().wait = Wait::None;
        Ok(())
    }

    /// Ends the transaction of an attempt. If that has found an element, the client is not blocked any more.
    pub(super) async fn cancel_attempt(&mut self, output: &mut Output) -> io::Result<()> {
        let transaction = self.blocked.as_ref().and_then(|it| it.transaction.as_ref());
        if let Some(ended) = transaction.map(Transaction::cancel) {
            ended.await;
            self.try_again(Chance::Attempt, output).await?;
        }
        Ok(())
    }

    /// Waits until it is worth while to try again. The future can be dropped.
    pub(crate) fn chance(&mut self) -> impl Future<Output = Chance> + Send + use<> {
        let (access, client) = (self.access.clone(), self.client.clone());
        let postponed = self.blocked.as_mut().and_then(|blocked| blocked.postponed.take());
        let wait = self
            .blocked
            .as_ref()
            .filter(|it| postponed.is_none() && it.transaction.is_none())
            .map(|it| {
                (it.blocking.attempt.command.clone(), it.wait.clone(), it.until, it.waiter.clone())
            });
        let transaction = self
            .blocked
            .as_ref()
            .and_then(|it| Some(it.transaction.as_ref()?.wait(it.gives_up_at())));
        async move {
            if let Some(transaction) = transaction {
                transaction.await;
            }
            let Some((attempt, wait, until, waiter)) = wait else {
                return postponed.unwrap_or(Chance::Attempt);
            };
            if let Some(waiter) = waiter {
                timeout_at(until, waiter.wait(&*access)).await.unwrap_or_default();
                return Chance::Attempt;
            }
            let on_blocked = || client.about().is_blocked = true;
            let timeout = beat::sleep_until(until.into_std());
            match quorate_duties::until(timeout, wait.wait(&attempt, &on_blocked)).await {
                Some(Some(reservation)) => Chance::Reserved(Box::new(reservation)),
                None if wait.may_time_out() => Chance::TimedOut,
                Some(None) | None => Chance::Attempt,
            }
        }
    }
}
