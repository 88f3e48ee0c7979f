//! Pauses the reading of a connection while enough of its calls wait at the [gate](quorate_frontend::fair).
//!
//! The socket also carries renewals of leases, pings, resets and the windows of watches. Among many connections, a backlog can
//! take longer than a lease lasts. So a pause is short, unless the waiting calls would take too much memory.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use quorate_frontend::fair::FairConnection;
use tokio::time::{Sleep, sleep};

/// After so long, the connection reads for one turn.
pub(super) const PAUSE_MAX: Duration = Duration::from_millis(250);
/// While so many calls wait, the pause does not end.
pub(super) const WAITING_CALLS_MAX: usize = 4096;

/// Only the connection's task has calls at the gate as this connection. So that task runs whenever the backlog shrinks.
pub(super) struct GateBacklog {
    at_gate: Arc<FairConnection>,
    pause: Option<Pin<Box<Sleep>>>,
}

impl GateBacklog {
    pub(super) fn new(at_gate: Arc<FairConnection>) -> Self {
        GateBacklog { at_gate, pause: None }
    }

    /// Is ready if the connection may read.
    pub(super) fn poll_pause(&mut self, context: &mut Context<'_>) -> Poll<()> {
        if !self.at_gate.is_backlogged() {
            Poll::Ready(())
        } else if self.at_gate.waiting_requests() >= WAITING_CALLS_MAX {
            Poll::Pending
        } else {
            self.pause.get_or_insert_with(|| Box::pin(sleep(PAUSE_MAX))).as_mut().poll(context)
        }
    }

    /// Notes that the connection reads.
    pub(super) fn end_pause(&mut self) {
        self.pause = None;
    }
}
