//! Orders a `PUBLISH` after the `SUBSCRIBE` commands that have reached this node before it.
//!
//! Redis executes both in the order of their arrival. Celery relies on that: it subscribes to a task's result, and sends the task
//! on another connection without waiting for the confirmation. Here a subscription takes as long as its slowest shard, and later
//! commands of its connection stay unread meanwhile. So a connection counts as changing until it has served those too.

use std::time::Duration;

use quorate_core::SortedSet;
use tokio::sync::watch;
use tokio::time::timeout;

/// How long a message waits. That outlasts an election, and lets messages pass a shard that has lost its majority.
const WAIT_MAX: Duration = Duration::from_secs(2);

/// The connections of a node that are changing their subscriptions.
#[derive(Default)]
pub(crate) struct Changes(watch::Sender<Open>);

#[derive(Default)]
struct Open {
    numbers: SortedSet<u64>,
    next: u64,
}

/// One connection's change. It ends when this is dropped.
pub(crate) struct Change {
    open: watch::Sender<Open>,
    number: u64,
}

impl Changes {
    pub(crate) fn begin(&self) -> Change {
        let mut number = 0;
        self.0.send_modify(|open| {
            number = open.next;
            open.numbers.insert(number);
            open.next += 1;
        });
        Change { open: self.0.clone(), number }
    }

    /// Waits for the changes that have begun before this call.
    pub(crate) async fn await_earlier(&self) {
        let mut open = self.0.subscribe();
        let next = open.borrow().next;
        let ended = open.wait_for(|open| open.numbers.first().is_none_or(|first| *first >= next));
        drop(timeout(WAIT_MAX, ended).await);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.borrow().numbers.is_empty()
    }
}

impl Drop for Change {
    fn drop(&mut self) {
        self.open.send_modify(|open| {
            open.numbers.remove(&self.number);
        });
    }
}
