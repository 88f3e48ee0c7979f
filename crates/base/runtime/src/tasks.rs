//! Background tasks whose panic ends the process.
//!
//! tokio and `std::thread` keep a panic for the caller that joins the task, and a background task has no such caller. The node
//! would serve on without its clock, or without the recovery of transactions. So the process ends as in a crash, which the log
//! and the other members are prepared for.
//!
//! A task that serves one connection or request is not supervised: a fault in one request must not stop every node that gets it.

use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;

use tokio::task::JoinHandle;

/// The exit code of a Rust program whose main thread panics.
const PANIC_EXIT_CODE: i32 = 101;

/// Runs a supervised task on the current runtime, and drops its result. The task may end at any time.
pub fn spawn(name: &'static str, task: impl Future + Send + 'static) -> JoinHandle<()> {
    spawn_boxed(name, Box::pin(async { drop(task.await) }))
}

/// Runs the task of one connection or request, without supervision. It costs one allocation more than
/// `tokio::spawn`, which compiles some kilobytes for each type of future.
pub fn spawn_unsupervised(task: impl Future<Output = ()> + Send + 'static) {
    spawn_boxed_unsupervised(Box::pin(task));
}

/// Supervises a future that the caller spawns, for example in a `JoinSet`.
pub fn supervised<F: Future>(name: &'static str, task: F) -> impl Future<Output = F::Output> {
    let mut task = Box::pin(task);
    poll_fn(move |context| supervise(name, || task.as_mut().poll(context)))
}

/// Supervises the work of a thread.
pub fn supervise<T>(name: &'static str, work: impl FnOnce() -> T) -> T {
    catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|_| end_process(name))
}

/// Behind a box, tokio's code for a task is compiled once.
#[inline(never)]
fn spawn_boxed(
    name: &'static str,
    task: Pin<Box<dyn Future<Output = ()> + Send>>,
) -> JoinHandle<()> {
    tokio::spawn(supervised(name, task))
}

#[inline(never)]
fn spawn_boxed_unsupervised(task: Pin<Box<dyn Future<Output = ()> + Send>>) {
    tokio::spawn(task);
}

fn end_process(task: &str) -> ! {
    tracing::error!(
        task,
        "a background task has panicked, so this node stops; restart it, and report this log"
    );
    crate::log_output::flush_all();
    std::process::exit(PANIC_EXIT_CODE)
}
