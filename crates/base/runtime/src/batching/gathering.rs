//! Lets the requests that have arrived join a batch. Nothing waits for a request that has not arrived.
//!
//! The connections share a thread with the task that makes the batch, and tokio runs only some of them before it returns to
//! that task. So requests may lie unread in their sockets, and would miss the batch's sync.

use std::time::Instant;

use super::GATHER_FOR;

/// After how many yields without a new request there is none left to read. In the first, the runtime finds the sockets that have
/// bytes; in the second, their connections run.
pub(crate) const QUIET_YIELDS: u32 = 2;

/// Decides whether a batch lets the connections run once more.
struct Gathering {
    until: Instant,
    size_max: usize,
    size: usize,
    quiet_yields: u32,
}

impl Gathering {
    fn new(now: Instant, size_max: usize) -> Self {
        Gathering { until: now + GATHER_FOR, size_max, size: 0, quiet_yields: 0 }
    }

    /// To be asked before each yield, with the size of the batch.
    fn goes_on(&mut self, now: Instant, size: usize) -> bool {
        let has_grown = size > std::mem::replace(&mut self.size, size);
        self.quiet_yields = if has_grown { 0 } else { self.quiet_yields + 1 };
        self.quiet_yields < QUIET_YIELDS && size < self.size_max && now < self.until
    }
}

/// If a batch has several `writes`, lets the other tasks of this thread run for as long as they add to it. `size` gives the
/// size that the batch has reached. A single write may be that of a lone client, and never waits.
pub async fn gather(writes: usize, size_max: usize, mut size: impl FnMut() -> usize) {
    if writes > 1 {
        let mut gathering = Gathering::new(Instant::now(), size_max);
        while gathering.goes_on(Instant::now(), size()) {
            tokio::task::yield_now().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures_util::FutureExt;

    use super::*;

    /// The number of yields, if each takes so long and the batch has these sizes. It is full at 100.
    fn yields(each: Duration, sizes: impl IntoIterator<Item = usize>) -> usize {
        let start = Instant::now();
        let mut gathering = Gathering::new(start, 100);
        let steps = sizes.into_iter().zip(0_u32..);
        steps.take_while(|(size, step)| gathering.goes_on(start + each * *step, *size)).count()
    }

    #[test]
    fn gathering_ends_when_no_request_comes_the_batch_is_full_or_the_time_is_over() {
        assert_eq!(yields(Duration::ZERO, [2, 2, 2, 3]), 2);
        assert_eq!(yields(Duration::ZERO, [2, 2, 5, 5, 9, 9, 9, 10]), 6);
        assert_eq!(yields(Duration::ZERO, 2..1_000), 98);
        assert_eq!(yields(GATHER_FOR / 4, 2..1_000), 4);
    }

    #[test]
    fn a_single_write_does_not_wait() {
        assert_eq!(gather(1, 100, || 1).now_or_never(), Some(()));
    }
}
