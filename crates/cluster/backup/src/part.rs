//! How a keyspace takes part in backups. One whose shards do not depend on each other needs none of this.

use std::future::ready;
use std::time::Duration;

use quorate_duties::{BoxFuture, LocalNode, until};
use quorate_multiraft::backup::StateInfo;
use quorate_multiraft::directory::Directory;
use quorate_root::backup::Backup;
use tokio::sync::oneshot;

use crate::{Assessment, BackupScope, BackupService, ClusterBackup, Concern, MemberView};

/// A step of a backup that may fail.
pub type BackupStep<'a, T = ()> = BoxFuture<'a, Result<T, String>>;

/// A keyspace's part in all backups.
pub trait BackupPart: Sync {
    /// Whether the keyspace's clients wait during a cut.
    fn stops_writes(&self) -> bool {
        false
    }

    /// If the feature level allows no cut: the warning for a salvaged backup that lacks data.
    fn upgrade_warning(&self, _root: &Backup, _: &Directory) -> Option<&'static str> {
        None
    }

    /// Prepares an attempt at a cut. No client waits yet, so the steps that a silent member makes slow belong here.
    fn prepare<'a>(&self, _: &'a BackupService) -> BackupStep<'a, Option<Box<dyn CutPart>>> {
        skipped()
    }

    /// In a salvage, replaces the view of root with one that fits the surviving replicas.
    fn salvage<'a>(&self, _: &'a LocalNode, _root: &'a mut Backup) -> BackupStep<'a> {
        skipped()
    }

    /// Reports the keys and partitions of this keyspace that a salvage or a recovery may leave inconsistent.
    fn concerns(&self, _: &Assessment, _report: &mut dyn FnMut(Concern)) {}

    /// After a cut or a salvage, adds the data that is in no shard.
    fn complete<'a>(
        &self,
        _: &'a BackupService,
        _: &'a mut ClusterBackup,
        _: BackupScope,
    ) -> BackupStep<'a> {
        skipped()
    }
}

/// A keyspace's part in one attempt at a cut. All parts take each step before any takes the next.
pub trait CutPart: Send + Sync {
    /// Takes the views that must be older than all others.
    fn begin(&mut self) -> BackupStep<'_, Vec<MemberView>> {
        skipped()
    }

    /// Stops writes. If the attempt fails or takes too long, the part is ended without [`CutPart::unlock`].
    fn lock(&mut self) -> BackupStep<'_> {
        skipped()
    }

    /// Whether a leader's view, which may be of any keyspace, can be in the backup.
    fn admits(&self, state: &StateInfo) -> bool;

    /// Sees the views of the backup while writes are still stopped.
    fn inspect<'a>(&'a self, _views: &'a [MemberView]) -> BackupStep<'a> {
        skipped()
    }

    /// Lets writes go on. It fails unless they were stopped all the time.
    fn unlock(&self) -> BackupStep<'_> {
        skipped()
    }

    /// Ends the attempt, also a failed one. It fails if the views do not fit together.
    fn end(self: Box<Self>) -> BackupStep<'static> {
        skipped()
    }
}

/// Renews a lease in the background until it is dropped.
#[derive(Debug)]
pub struct LeaseRenewal {
    _stop: oneshot::Sender<()>,
}

impl LeaseRenewal {
    /// Calls `renew` after each pause, and ignores its errors.
    pub fn start(
        node: &LocalNode,
        pause: Duration,
        renew: Box<dyn Fn() -> BackupStep<'static> + Send>,
    ) -> Self {
        let ((stop, stopped), local) = (oneshot::channel(), node.clone());
        let renewing = async move {
            loop {
                local.sleep(pause).await;
                renew().await.ok();
            }
        };
        // In this order `stopped` is polled first, so no renewal follows the release of the lease.
        node.spawn("backup lease", until(renewing, stopped));
        LeaseRenewal { _stop: stop }
    }
}

fn skipped<'a, T: Default + Send + 'a>() -> BackupStep<'a, T> {
    Box::pin(ready(Ok(T::default())))
}
