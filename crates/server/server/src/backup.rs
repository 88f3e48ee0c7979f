//! Admits the clients that ask for a backup, and passes them what [`quorate_backup`] takes.

use std::sync::Arc;

use quorate_backup::{BackupService, Manifest};
use quorate_duties::peers::PeerServices;
use quorate_frontend::backups::{Backups, Cut, Order};
use quorate_members::LocalMember;
use quorate_node::exports::BACKUP_PARTS;
use quorate_plugin::RedisAccess;
use quorate_runtime::handle::Question;
use quorate_runtime::tasks;
use tokio::sync::mpsc::channel;

/// Begins to take backups. It ends when all handles are dropped.
pub(crate) fn start(
    member: &LocalMember,
    services: &mut PeerServices,
    guard: Arc<dyn RedisAccess>,
) -> Backups {
    let service = BackupService::start(member, BACKUP_PARTS, services);
    let (backups, mut asked) = Backups::channel();
    tasks::spawn("backups", async move {
        while let Some(question) = asked.recv().await {
            tokio::spawn(serve(service.clone(), guard.clone(), question));
        }
    });
    backups
}

async fn serve(
    service: BackupService,
    guard: Arc<dyn RedisAccess>,
    Question { request, mut answer, .. }: Question<Order, Result<Cut, String>>,
) {
    let admitted = async {
        guard.admit_backup(&request).await?;
        let taken = service.take(request.scope).await?;
        guard.admit_backup(&request).await.map(|()| taken)
    };
    let taken = tokio::select! {
        taken = admitted => taken,
        () = answer.closed() => return,
    };
    // A send fails if the client has left.
    let taken = match taken {
        Ok(taken) => taken,
        Err(why) => return drop(answer.send(Err(why))),
    };
    let (pieces, appendix) = channel(1);
    let appendix_bytes = taken.manifest.as_ref().map(Manifest::occupied_bytes);
    drop(answer.send(Ok(Cut { root: taken.root.clone(), appendix_bytes, appendix })));
    taken.send_appendix(&pieces).await;
    // The shards of etcd's keyspace may still be read.
    pieces.closed().await;
}
