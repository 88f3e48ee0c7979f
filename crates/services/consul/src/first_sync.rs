//! Keeps a member that has started with an empty disk from answering `stale` reads before it has the cluster's data.
//!
//! Its empty answer would pass for the truth: consul-template would write an empty file, and a replicator would delete its keys.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use quorate_agent::Agent;
use quorate_frontend::tasks;
use quorate_kv::request::Revision;
use quorate_registry::view::View;
use quorate_root::error::Error;
use tokio::time::sleep;

const ERROR_PAUSE: Duration = Duration::from_millis(500);

/// The first sync of a node's view. A node that starts with data needs none, and a standby has none.
#[derive(Debug)]
pub(crate) struct FirstSync {
    agent: Arc<Agent>,
    began_empty: OnceLock<bool>,
    is_done: AtomicBool,
}

impl FirstSync {
    /// Syncs in the background, so that `stale` reads work also if the first one comes during an outage.
    pub(crate) fn start(agent: Arc<Agent>) -> Arc<Self> {
        let first = Arc::new(FirstSync {
            agent,
            began_empty: OnceLock::new(),
            is_done: AtomicBool::new(false),
        });
        tasks::spawn("first sync of the registry", first.clone().run());
        first
    }

    /// Whether a `stale` read must sync, as a linearizable one does. The view must be loaded.
    pub(crate) fn is_missing(&self) -> bool {
        // A store that was never written has revision 1.
        *self.began_empty.get_or_init(|| self.agent.read(View::revision) <= Revision(1))
            && !self.is_done.load(Ordering::Acquire)
            && !self.agent.node().is_standby()
    }

    async fn run(self: Arc<Self>) {
        while let Err(error) = self.agent.loaded().await {
            if error == Error::Stopped {
                return;
            }
            sleep(ERROR_PAUSE).await;
        }
        while self.is_missing() {
            match self.agent.sync().await {
                Ok(()) => break,
                Err(Error::Stopped) => return,
                Err(_) => sleep(ERROR_PAUSE).await,
            }
        }
        self.is_done.store(true, Ordering::Release);
    }
}
