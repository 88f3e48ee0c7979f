//! The calls that producers and workers need beyond adding, claiming and reporting.

use std::time::Duration;

use bytes::Bytes;

use super::{Claim, Queue, Start, State, is_new, start_words};
use crate::client::Repeat;
use crate::routed::replies::parsed;
use crate::routed::{ServiceError, leases};

/// How often a task is asked for its result.
const RESULT_EVERY: Duration = Duration::from_millis(100);

impl Queue {
    /// The same queue, whose claims and workers get only the steps of one [step queue](super::StepRules::queue).
    #[must_use]
    pub fn step_queue(&self, name: impl Into<Bytes>) -> Queue {
        Queue { step_queue: Some(name.into()), ..self.clone() }
    }

    /// Gives a saga the signal that one of its steps waits for, or will wait for. Returns false if it has come before, perhaps
    /// from an earlier attempt of this call.
    ///
    /// # Errors
    /// [`ServiceError::TooLate`] and [`ServiceError::NoTask`], among others.
    pub async fn signal(&self, id: &[u8], name: &[u8], data: &[u8]) -> Result<bool, ServiceError> {
        let mut command = self.on_task("TASK.SIGNAL", id);
        command.arg(name).arg(data);
        self.ask(command, Repeat::Idempotent, is_new).await
    }

    /// Waits for the result of a task. The future can be dropped.
    ///
    /// # Errors
    /// [`ServiceError::TaskFailed`] and [`ServiceError::NoTask`], among others.
    pub async fn result(&self, id: &[u8]) -> Result<Bytes, ServiceError> {
        loop {
            let unknown = || ServiceError::NoTask("the queue has no task with this id".into());
            let task = self.info(id).await?.ok_or_else(unknown)?;
            match task.state {
                State::Waiting | State::Running => tokio::time::sleep(RESULT_EVERY).await,
                State::Done => return Ok(task.result.unwrap_or_default()),
                state => {
                    let reason =
                        if state == State::Undone { task.undo_reason } else { task.reason };
                    let reason = String::from_utf8_lossy(&reason.unwrap_or_default()).into_owned();
                    return Err(ServiceError::TaskFailed { state, reason });
                }
            }
        }
    }

    /// As [`Queue::fail`], and says when the next try is due.
    pub async fn fail_until(
        &self,
        claim: &Claim,
        reason: &[u8],
        next: Start,
    ) -> Result<State, ServiceError> {
        let mut command = self.fenced("TASK.FAIL", claim);
        command.arg(start_words(next)).arg("REASON").arg(reason);
        self.ask(command, Repeat::Idempotent, parsed).await
    }

    /// Gives a task back without using a try, and says when it is due again. It is repeated as [`Queue::done`] is.
    pub async fn release(&self, claim: &Claim, next: Start) -> Result<State, ServiceError> {
        let mut command = self.fenced("TASK.RELEASE", claim);
        command.arg(start_words(next));
        self.ask(command, Repeat::Idempotent, parsed).await
    }

    /// Extends a lease again and again, and moves [`Claim::asked_at`] along. Returns the cause once the lease is lost, or only
    /// `margin` is left of it. The future can be dropped.
    pub async fn keep_lease(&self, claim: &mut Claim, lease: Duration, margin: Duration) -> String {
        let held = claim.clone();
        leases::keep(&|| Box::pin(self.extend(&held, lease)), &mut claim.asked_at, lease, margin)
            .await
    }
}
