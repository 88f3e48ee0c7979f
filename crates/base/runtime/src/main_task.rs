//! Runs a node, or one of its event loops, on the calling thread.

use std::cell::Cell;
use std::pin::Pin;
use std::rc::Rc;

use tokio::runtime::LocalRuntime;

use crate::beat::sleepers;

/// Runs a node to its end, and passes its panic on.
///
/// The node is a task, because the runtime polls the sockets once more before it wakes the future of `block_on`.
pub fn run_as_task<T: 'static>(
    runtime: &LocalRuntime,
    node: impl Future<Output = T> + 'static,
) -> T {
    let outcome = Rc::new(Cell::new(None));
    let slot = outcome.clone();
    run_boxed(runtime, Box::pin(async move { slot.set(Some(node.await)) }));
    outcome.take().expect("the task has ended")
}

/// The scheduler's loop is generic. Behind a box it is compiled here, and not in the command line, which is not optimised.
#[inline(never)]
fn run_boxed(runtime: &LocalRuntime, node: Pin<Box<dyn Future<Output = ()>>>) {
    let entered = runtime.enter();
    sleepers::start();
    drop(entered);
    let ended = runtime.block_on(runtime.spawn_local(node));
    sleepers::stop();
    ended.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()));
}
