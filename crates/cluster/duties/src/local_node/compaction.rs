//! Compactions of root's store that a change feed has deferred.

use std::time::Duration;

use quorate_kv::request::Revision;
use quorate_multiraft::ROOT;
use quorate_root::error::Error;

use crate::LocalNode;

/// How often a client that waits for a compaction checks.
const CHECK_EVERY: Duration = Duration::from_millis(20);

impl LocalNode {
    /// Follows a compaction that root has accepted. If a feed has deferred the compaction, this notes it for root's leader, and
    /// waits for at most `patience`. Returns whether the compaction is done.
    pub async fn follow_compaction(
        &self,
        revision: Revision,
        patience: Duration,
    ) -> Result<bool, Error> {
        if self.status().await?.compact_revision >= revision {
            return Ok(true);
        }
        self.change_directory(|it| Ok::<_, Error>((it.directory.defer_compaction(revision.0), ())))
            .await?;
        if self.cluster(true).await?.directory.deferred_compaction() < revision.0 {
            // There was never a feed, so only this node's status is behind.
            return Ok(true);
        }
        let deadline = self.uptime() + patience;
        while self.status().await?.compact_revision < revision {
            if self.uptime() >= deadline {
                return Ok(false);
            }
            self.sleep(CHECK_EVERY).await;
        }
        Ok(true)
    }

    /// Waits for the garbage collection of a physical compaction. Root does not wait if a feed had deferred the compaction.
    pub async fn finish_physical_compaction(&self) -> Result<(), Error> {
        if self.cluster(false).await?.directory.catalog().may_defer_compactions()
            && let Some(root) = self.replica(ROOT).await?
        {
            root.await_collection().await;
        }
        Ok(())
    }
}
