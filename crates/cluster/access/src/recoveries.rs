//! Delays a lease until all event loops know of each recovered shard.

use std::sync::atomic::{AtomicU64, Ordering};

use quorate_duties::LocalNode;
use quorate_duties::event_loops::{GetCluster, TELL_EVERY};
use quorate_root::error::Error;

/// What all loops know of recovered shards.
#[derive(Debug, Default)]
pub(crate) struct KnownRecoveries {
    /// A number that rises with each recovery.
    last: AtomicU64,
}

impl KnownRecoveries {
    /// Waits until all loops know what the first one knows of recovered shards. An older directory may lead to their old groups.
    pub(crate) async fn refresh(&self, node: &LocalNode) -> Result<(), Error> {
        let directory = node.root_state().await?.directory;
        let last = directory.last_raised_token();
        if last > self.last.load(Ordering::Acquire) && node.cluster(false).await?.needs_loops {
            await_directory(node, directory.version).await?;
        }
        self.last.fetch_max(last, Ordering::Release);
        Ok(())
    }
}

/// Waits until all loops have a version of the directory.
async fn await_directory(node: &LocalNode, version: u64) -> Result<(), Error> {
    node.loops_started().await;
    for other in node.loops().skip(1) {
        while node.call_loop(other, GetCluster).await?.directory.version < version {
            node.sleep(TELL_EVERY / 4).await;
        }
    }
    Ok(())
}
