//! What an operator does with whole queues.

use std::time::Duration;

use bytes::Bytes;
use quorate_resp_client::Resp3Value as Value;

use super::{Page, Queue, State, counts, millis};
use crate::client::Repeat;
use crate::routed::command::Cmd;
use crate::routed::replies::{Fields, bytes, list, number, ok, parsed};
use crate::routed::request::Request;
use crate::routed::{RedisClient, ServiceError};

/// The most tasks that one request retries.
const RETRIED_MAX: u64 = 1000;

/// At most so many claims in any window of time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Rate {
    /// The most claims; 0 for any number.
    pub claims: u64,
    /// The length of the window.
    pub window: Duration,
}

/// The counts and limits of a queue.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct QueueStats {
    /// How many tasks each state has.
    pub counts: Vec<(State, u64)>,
    /// Whether it is paused.
    pub is_paused: bool,
    /// The most leases at a time; 0 for any number.
    pub concurrency: u64,
    /// Its limit on claims.
    pub rate: Rate,
    /// The longest time for which a task has been due without a claim.
    pub delay: Duration,
    /// How many sagas have an undo that has failed for long, and is still being tried.
    pub failing_undos: u64,
}

impl RedisClient {
    /// The keys of all queues of tasks, in order. The cluster walks all its keys for this.
    pub async fn queues(&self) -> Result<Vec<Bytes>, ServiceError> {
        let request = Request::Shared(Cmd::new("TASK.QUEUES"));
        let mut keys = self.ask(b"", request, Repeat::Harmless, |reply| list(reply, bytes)).await?;
        keys.sort_unstable();
        Ok(keys)
    }
}

impl Queue {
    /// Removes a task, and frees its id. Returns whether the id was known.
    ///
    /// # Errors
    /// A refusal if the task is running, or is a saga that has begun and not ended.
    pub async fn forget(&self, id: &[u8]) -> Result<bool, ServiceError> {
        Ok(self.ask(self.on_task("TASK.FORGET", id), Repeat::OnlyIfItDidNotHappen, number).await?
            > 0)
    }

    /// As [`Queue::cancel`], but nothing more is undone. That is how an operator gives up an undo that keeps failing.
    pub async fn give_up(&self, id: &[u8]) -> Result<State, ServiceError> {
        let mut command = self.on_task("TASK.CANCEL", id);
        command.arg("NOUNDO");
        self.ask(command, Repeat::OnlyIfItDidNotHappen, parsed).await
    }

    /// As [`Queue::list`], for the sagas whose undo has failed for long and is still being tried.
    pub async fn list_failing(
        &self,
        cursor: Option<&[u8]>,
        count: usize,
    ) -> Result<Page, ServiceError> {
        self.list_of("failing", cursor, count).await
    }

    /// Gives all dead tasks new tries, and from feature level 21 on all others that [`Queue::retry`] takes. Returns how many. It
    /// sends a request for each 1,000 tasks, and an error is about the last request only.
    pub async fn retry_dead(&self) -> Result<u64, ServiceError> {
        let read = |reply| {
            let mut fields = Fields::of(reply)?;
            number(fields.take("retried")).zip(number(fields.take("left")))
        };
        let (mut total, mut wanted) = (0, u64::MAX);
        while wanted > 0 {
            let mut command = self.command("TASK.RETRYALL");
            command.arg("COUNT").arg(wanted.min(RETRIED_MAX));
            let (retried, left): (u64, u64) =
                self.ask(command, Repeat::OnlyIfItDidNotHappen, read).await?;
            // Tasks that die again meanwhile must not keep this going.
            (total, wanted) = (total + retried, wanted.saturating_sub(retried).min(left));
        }
        Ok(total)
    }

    /// Stops or resumes the claims. Running tries go on.
    pub async fn set_paused(&self, is_paused: bool) -> Result<(), ServiceError> {
        self.configure(self.command(if is_paused { "TASK.PAUSE" } else { "TASK.RESUME" })).await
    }

    /// Sets the most leases at a time, the rate of claims, or both. A count of 0 lifts its limit.
    pub async fn limit(
        &self,
        concurrency: Option<u64>,
        rate: Option<Rate>,
    ) -> Result<(), ServiceError> {
        let mut command = self.command("TASK.LIMIT");
        command.arg(concurrency.map(|leases| ("CONCURRENCY", leases)));
        command.arg(rate.map(|rate| ("RATE", (rate.claims, millis(rate.window)))));
        self.configure(command).await
    }

    /// Its counts and limits.
    pub async fn stats(&self) -> Result<QueueStats, ServiceError> {
        self.ask(self.command("TASK.STATS"), Repeat::Harmless, stats).await
    }

    async fn configure(&self, command: Cmd) -> Result<(), ServiceError> {
        self.ask(command, Repeat::OnlyIfItDidNotHappen, ok).await
    }
}

fn stats(reply: Value) -> Option<QueueStats> {
    let mut fields = Fields::of(reply)?;
    let window = Duration::from_millis(number(fields.take("rate-window"))?);
    Some(QueueStats {
        counts: counts(&mut fields)?,
        is_paused: number(fields.take("paused"))? > 0,
        concurrency: number(fields.take("concurrency"))?,
        rate: Rate { claims: number(fields.take("rate"))?, window },
        delay: Duration::from_millis(number(fields.take("delay"))?),
        failing_undos: number(fields.take("failing-undos")).unwrap_or(0),
    })
}
