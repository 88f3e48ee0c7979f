//! `CLIENT PAUSE`: for how long the commands of this node's clients are held back.
//!
//! A connection marks itself as [writing](crate::clients::Client::set_writing) and then looks for a pause. `CLIENT PAUSE`
//! sets the pause and then waits for the marks to go. So each write has seen the pause, or ends before the reply to it.

use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use tokio::sync::watch;
use tokio::time::Instant;

/// One pause.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Pause {
    pub(crate) until: Instant,
    /// Whether it holds all commands back, and not only writes.
    pub(crate) is_total: bool,
}

/// The node's pause, if it has one.
#[derive(Default)]
pub(crate) struct Pauses {
    current: watch::Sender<Option<Pause>>,
    /// Each command looks at this, so it takes no lock.
    is_set: AtomicBool,
}

impl Pauses {
    /// The pause that is in force.
    pub(crate) fn current(&self) -> Option<Pause> {
        if !self.is_set.load(SeqCst) {
            return None;
        }
        self.change(|current| current)
    }

    /// Begins a pause. As in Redis, it neither shortens nor weakens the one in force.
    pub(crate) fn begin(&self, new: Pause) {
        self.change(|current| {
            let Pause { until, is_total } = current.unwrap_or(new);
            Some(Pause { until: until.max(new.until), is_total: is_total || new.is_total })
        });
    }

    pub(crate) fn end(&self) {
        self.change(|_| None);
    }

    /// Waits until a pause was ended or replaced. The caller watches its time.
    pub(crate) async fn changed(&self, pause: Pause) {
        // The sender is here, so the wait does not fail.
        let _ = self.current.subscribe().wait_for(|current| *current != Some(pause)).await;
    }

    /// Replaces the pause in force, and returns the new one.
    fn change(&self, change: impl FnOnce(Option<Pause>) -> Option<Pause>) -> Option<Pause> {
        let mut new = None;
        self.current.send_if_modified(|current| {
            new = change(current.filter(|pause| pause.until > Instant::now()));
            self.is_set.store(new.is_some(), SeqCst);
            std::mem::replace(current, new) != new
        });
        new
    }
}
