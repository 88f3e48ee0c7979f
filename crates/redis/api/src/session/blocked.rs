//! A client that waits for an element (`BLPOP`, `XREAD` and the like). Meanwhile none of its other commands is carried out.
//!
//! The shard says when there is an element, and the client's command is tried again then. Another client may have been faster, so
//! it may take several tries.

use std::io;
use std::time::Duration;

use quorate_frontend::clock::now;
use quorate_redis::{Reply, Slot};
use tokio::time::{Instant, sleep, timeout_at};

use super::state::{Blocked, Session};
use crate::keyspace::Keyspace;
use crate::operation::Blocking;
use crate::output::Output;
use crate::resp::value::Value;
use crate::router::Pipeline;
use crate::{answer, loads};

/// How long to wait before the shard is asked again that has no element, or no answer.
const PAUSE: Duration = Duration::from_millis(5);
/// A time that is not reached.
const NEVER: Duration = Duration::from_secs(100 * 365 * 24 * 3600);

impl Session {
    /// Carries out a command that may have to wait. If it has, the session is blocked when this returns.
    pub(crate) async fn block(
        &mut self,
        blocking: Blocking,
        is_silent: bool,
        output: &mut Output,
    ) -> io::Result<()> {
        let until = Instant::now() + blocking.timeout.unwrap_or(NEVER).min(NEVER);
        let waiter = self.service.loads.join(&blocking.attempt.command);
        let is_queued = waiter.is_some() && Instant::now() < until;
        self.blocked = Some(Blocked { blocking, since: now().0, until, is_silent, waiter });
        self.client.about().is_blocked = true;
        if is_queued { Ok(()) } else { self.try_again(output).await }
    }

    /// Tries the command again that the client waits for, and tells it what came of that. If there is nothing, it goes on
    /// waiting, unless its time is over.
    pub(crate) async fn try_again(&mut self, output: &mut Output) -> io::Result<()> {
        let Some(blocked) = &mut self.blocked else { return Ok(()) };
        let (attempt, keyspace) = (blocked.blocking.attempt.clone(), &*self.access);
        let value = match &blocked.waiter {
            // A waiter may take its value from another client's read.
            Some(waiter) => match keyspace.confirm().await {
                Ok(()) => waiter.attempt(attempt, keyspace).await,
                Err(error) => answer::unavailable(&error),
            },
            None => Pipeline::new(vec![attempt]).next(keyspace).await,
        };
        let is_in_vain = blocked.blocking.is_in_vain(&value);
        if (is_in_vain || loads::is_busy(&value)) && Instant::now() < blocked.until {
            return Ok(());
        }
        let value = if is_in_vain { Value::NullArray } else { value };
        let is_silent = blocked.is_silent;
        self.blocked = None;
        self.client.about().is_blocked = false;
        if is_silent { Ok(()) } else { output.put(&value, self.resp).await }
    }

    /// Waits until it is worth while to try again. The future can be dropped.
    pub(crate) fn chance(&self) -> impl Future<Output = ()> + Send + use<> {
        let (keyspace, blocked) = (self.access.clone(), self.blocked.clone());
        async move {
            let Some(Blocked { blocking, since, until, waiter, .. }) = blocked else { return };
            if let Some(waiter) = waiter {
                return timeout_at(until, waiter.wait(&*keyspace)).await.unwrap_or_default();
            }
            let Some(question) = blocking.question(since) else { return };
            let slot = question.slot().unwrap_or(Slot::FIRST);
            while Instant::now() < until {
                match timeout_at(until, keyspace.ask(slot, question.clone())).await {
                    // After a split, the attempt finds out whether the keys are still in one shard.
                    Ok(Ok(Reply::Done | Reply::List(_) | Reply::Moved(_))) | Err(_) => return,
                    Ok(_) => sleep(PAUSE).await,
                }
            }
        }
    }
}
