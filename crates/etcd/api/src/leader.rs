//! Ends calls that require a leader when the node has none.
//!
//! A node that is cut off sends its watches no events. Neither does a node in a quiet cluster, so a client can't tell the two
//! apart. With the header `hasleader`, a client asks that its call end when there is no leader, and continues at another node.
//! Kubernetes' API server does that, because its caches depend on its watches.

use std::sync::OnceLock;
use std::time::Duration;

use quorate_frontend::node_client::NodeClient;
use quorate_root::error::Error;
use quorate_runtime::tasks;
use tokio::sync::watch;
use tokio::time::Instant;

/// How often the node is asked for its leader within one election timeout.
const CHECKS_PER_TIMEOUT: u32 = 4;
/// For how many election timeouts there may be no leader, as in etcd: the first election may fail.
const TIMEOUTS_WITHOUT_MAX: u32 = 3;
/// For how many election timeouts after its start a node may be looking for its first leader.
const TIMEOUTS_OF_A_START: u32 = 10;

/// Asks the node for its leader, from the first call that requires one until the face is dropped.
#[derive(Debug)]
pub(crate) struct LeaderMonitor {
    node: NodeClient,
    election_timeout: Duration,
    started: Instant,
    /// How many checks in a row have found no leader.
    misses: OnceLock<watch::Receiver<u32>>,
}

impl LeaderMonitor {
    pub(crate) fn new(node: NodeClient, election_timeout: Duration) -> Self {
        LeaderMonitor { node, election_timeout, started: Instant::now(), misses: OnceLock::new() }
    }

    /// Fails if the node has had no leader for an election timeout.
    ///
    /// Clients give a watch up if they come back to a node that says it has none. etcd notices a leader's death only after that
    /// timeout, and takes no calls before its first leader. So a node that has just started waits longer.
    pub(crate) async fn require(&self) -> Result<(), Error> {
        let misses = self.misses();
        loop {
            let status = self.node.status().await?;
            let is_missed = *misses.borrow() > CHECKS_PER_TIMEOUT;
            let is_starting = !status.has_had_leader
                && self.started.elapsed() < self.election_timeout * TIMEOUTS_OF_A_START;
            match status.leader {
                // Until the monitor has seen the leader too, `lost` could end the call.
                Some(_) if !is_missed => return Ok(()),
                None if is_missed && !is_starting => return Err(Error::NoLeader),
                _ => {}
            }
            tokio::time::sleep(self.election_timeout / CHECKS_PER_TIMEOUT).await;
        }
    }

    /// Ends once the node has had no leader for three election timeouts.
    pub(crate) fn lost(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut misses = self.misses().clone();
        async move {
            // The wait fails if the node has stopped. Then there is no leader either.
            let _ = misses.wait_for(|it| *it > CHECKS_PER_TIMEOUT * TIMEOUTS_WITHOUT_MAX).await;
        }
    }

    fn misses(&self) -> &watch::Receiver<u32> {
        self.misses.get_or_init(|| self.start())
    }

    fn start(&self) -> watch::Receiver<u32> {
        let (sender, receiver) = watch::channel(0);
        let node = self.node.clone();
        let check_every = self.election_timeout / CHECKS_PER_TIMEOUT;
        tasks::spawn("leader monitor", async move {
            // This counts checks, not time: a process that was suspended did not check.
            let mut misses = 0_u32;
            while let Ok(status) = node.status().await {
                misses = if status.leader.is_some() { 0 } else { misses.saturating_add(1) };
                sender.send_if_modified(|known| std::mem::replace(known, misses) != misses);
                tokio::select! {
                    () = sender.closed() => return,
                    () = tokio::time::sleep(check_every) => {}
                }
            }
        });
        receiver
    }
}
