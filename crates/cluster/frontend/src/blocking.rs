//! Waits for the node on a thread that may block: that of the watches, or one that reads a backup.

use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};

struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

/// Runs a future that needs no runtime. Tokio's own way refuses a thread that has a runtime, as that of the watches does.
pub(crate) fn wait_for<T>(future: impl Future<Output = T>) -> T {
    // Otherwise a task that has used up its turn would wait for a runtime that it is blocking.
    let mut future = pin!(tokio::task::coop::unconstrained(future));
    let waker = Waker::from(Arc::new(Unpark(thread::current())));
    loop {
        match future.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(output) => return output,
            Poll::Pending => thread::park(),
        }
    }
}
