//! A deterministic executor, so that a request with several steps can be an `async` function.
//!
//! A task does no I/O and has no waker. It leaves calls of type `C` in its [`Mailbox`]. The owner of the [`Tasks`] executes
//! them, and gives answers of type `A`. A task is polled when it starts and after each answer, in that order.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use quorate_core::SortedMap;

use crate::activity::Activity;

/// The body of a task.
pub type Work<T> = Pin<Box<dyn Future<Output = T>>>;

/// Names one call of one task.
#[derive(Clone, Copy, Debug)]
pub struct CallId {
    task: u64,
    call: u32,
}

/// The calls of one task, and their answers.
pub struct Mailbox<C, A>(Rc<RefCell<Calls<C, A>>>);

struct Calls<C, A> {
    last: CallId,
    new: Vec<(CallId, C)>,
    answers: SortedMap<u32, A>,
}

/// The result of a poll.
pub enum Polled<C, T> {
    /// The task waits, and has made these new calls.
    Calls(Vec<(CallId, C)>),
    /// The task has ended.
    Done(T),
}

/// Running tasks, each with an output of type `T`.
pub struct Tasks<C, A, T> {
    running: SortedMap<u64, (Work<T>, Mailbox<C, A>)>,
    last: u64,
    ready: VecDeque<u64>,
}

impl CallId {
    /// What an observer is told before the call is executed.
    pub fn activity(self) -> Activity {
        Activity::Calls { task: self.task, is_first: self.call == 1 }
    }

    /// What it is told if another task executes the call, together with others.
    pub fn joins(self, batch: u64) -> Activity {
        Activity::Joins { batch, part: self.task }
    }
}

impl<C, A> Mailbox<C, A> {
    /// The number of the task, counted from 1.
    pub fn task(&self) -> u64 {
        self.0.borrow().last.task
    }

    /// Makes a call now. The answer may be awaited later, so several calls can be in flight.
    pub fn call(&self, call: C) -> impl Future<Output = A> + use<C, A> {
        let (shared, mut calls) = (self.0.clone(), self.0.borrow_mut());
        calls.last.call += 1;
        let id = calls.last;
        calls.new.push((id, call));
        std::future::poll_fn(move |_| {
            shared.borrow_mut().answers.remove(&id.call).map_or(Poll::Pending, Poll::Ready)
        })
    }
}

impl<C, A, T> Default for Tasks<C, A, T> {
    fn default() -> Self {
        Tasks { running: SortedMap::new(), last: 0, ready: VecDeque::new() }
    }
}

impl<C, A, T> Tasks<C, A, T> {
    /// How many tasks have not ended.
    pub fn running(&self) -> usize {
        self.running.len()
    }

    /// Starts a task.
    pub fn start(&mut self, work: impl FnOnce(Mailbox<C, A>) -> Work<T>) {
        self.last += 1;
        let last = CallId { task: self.last, call: 0 };
        let calls =
            Rc::new(RefCell::new(Calls { last, new: Vec::new(), answers: SortedMap::new() }));
        self.running.insert(self.last, (work(Mailbox(calls.clone())), Mailbox(calls)));
        self.ready.push_back(self.last);
    }

    /// Answers a call, unless its task has ended.
    pub fn answer(&mut self, id: CallId, answer: A) {
        if let Some((_, mailbox)) = self.running.get(&id.task) {
            mailbox.0.borrow_mut().answers.insert(id.call, answer);
            self.ready.push_back(id.task);
        }
    }

    /// Polls the next task that can go on, if there is one.
    pub fn poll(&mut self) -> Option<Polled<C, T>> {
        let task = std::iter::from_fn(|| self.ready.pop_front())
            .find(|task| self.running.contains_key(task))?;
        let (work, mailbox) = self.running.get_mut(&task)?;
        match work.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Pending => Some(Polled::Calls(std::mem::take(&mut mailbox.0.borrow_mut().new))),
            Poll::Ready(output) => {
                self.running.remove(&task);
                Some(Polled::Done(output))
            }
        }
    }
}
