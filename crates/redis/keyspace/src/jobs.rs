//! Work on a fork of a store, which runs on another thread. A timer looks for its result.

use std::sync::mpsc::{self, Receiver, TryRecvError};
use std::task::Poll;
use std::time::Duration;

use quorate_core::GroupId;
use quorate_multiraft::directory::Kind;
use quorate_multiraft::{Context, Timer};

use crate::Slots;

const POLL_EVERY: Duration = Duration::from_millis(1);

/// Runs a function on another thread.
pub type Spawn = fn(Box<dyn FnOnce() + Send>);

pub(crate) struct Job<T>(Receiver<T>);

impl<T: Send + 'static> Job<T> {
    pub(crate) fn start(spawn: Spawn, work: impl FnOnce() -> T + Send + 'static) -> Self {
        let (sender, receiver) = mpsc::channel();
        spawn(Box::new(move || drop(sender.send(work()))));
        Job(receiver)
    }

    /// The result; none if the thread has ended without one.
    pub(crate) fn poll(&self) -> Poll<Option<T>> {
        match self.0.try_recv() {
            Err(TryRecvError::Empty) => Poll::Pending,
            result => Poll::Ready(result.ok()),
        }
    }
}

impl Slots {
    /// Has the jobs of a shard polled soon.
    pub(crate) fn await_job(&mut self, group: GroupId, cx: &mut Context<'_>) {
        self.working.insert(group);
        cx.arm_once(Timer::Model(Kind::SLOTS), POLL_EVERY);
    }

    pub(crate) fn poll_jobs(&mut self, cx: &mut Context<'_>) {
        for group in std::mem::take(&mut self.working) {
            self.after_step(group, cx);
        }
    }
}
