//! Bounds the connections of a peer port that have not sent their first frame.
//!
//! A new connection evicts the oldest one. If the port refused new connections instead, silent ones could shut the peers out.

use std::collections::VecDeque;

use tokio::sync::oneshot;
use tokio::time::{Duration, Instant, timeout_at};

/// The most unidentified connections of one port. Each takes an open file, and a buffer for its first frame.
const CONNECTIONS_MAX: usize = 128;
/// No younger connection is evicted, because many peers may connect at the same time.
const GRACE: Duration = Duration::from_millis(250);

/// The unidentified connections with the times of their arrival, oldest first.
#[derive(Default)]
pub(super) struct Unidentified(VecDeque<(Instant, oneshot::Sender<()>)>);

/// A connection counts as unidentified until it drops its place.
pub(super) struct Place(oneshot::Receiver<()>);

impl Unidentified {
    /// Makes room for a new connection.
    pub(super) async fn admit(&mut self) -> Place {
        self.0.retain(|(_, place)| !place.is_closed());
        if self.0.len() >= CONNECTIONS_MAX
            && let Some((since, mut oldest)) = self.0.pop_front()
        {
            // Dropping the sender evicts the connection, unless it has identified itself by then.
            let _ = timeout_at(since + GRACE, oldest.closed()).await;
            // An evicted connection closes its file only when its task runs.
            tokio::task::yield_now().await;
        }
        let (sender, receiver) = oneshot::channel();
        self.0.push_back((Instant::now(), sender));
        Place(receiver)
    }
}

impl Place {
    /// Runs `work` until the connection is evicted. After that error, the place must be dropped.
    pub(super) async fn run<T>(&mut self, work: impl Future<Output = T>) -> Result<T, String> {
        tokio::select! {
            biased;
            done = work => Ok(done),
            _ = &mut self.0 => Err(format!("it is the oldest of {CONNECTIONS_MAX} connections that have not said who they are")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_silent_connections_count_and_the_oldest_is_evicted() {
        let (mut port, mut silent) = (Unidentified::default(), Vec::new());
        for _ in 0..CONNECTIONS_MAX {
            drop(port.admit().await);
            silent.push(port.admit().await);
        }
        let _newest = port.admit().await;
        assert!(silent[0].run(std::future::pending::<()>()).await.is_err());
        assert_eq!(silent[1].0.try_recv(), Err(oneshot::error::TryRecvError::Empty));
    }
}
