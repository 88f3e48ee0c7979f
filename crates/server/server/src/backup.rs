//! Admits the clients that ask for a backup, and passes them what [`quorate_backup`] takes.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use quorate_admin::consent::{self, NodeConsent};
use quorate_backup::{BackupScope, BackupService, Manifest, parse_omissions};
use quorate_duties::LocalNode;
use quorate_duties::table::CallTable;
use quorate_frontend::backups::{Backups, Cut, Order};
use quorate_frontend::denials::log_denial;
use quorate_members::LocalMember;
use quorate_plugin::RedisAccess;
use quorate_runtime::handle::Question;
use quorate_runtime::tasks;
use tokio::sync::mpsc::channel;

use crate::keyspaces::KEYSPACES;

/// With this file in its data directory, a node gives a backup to a client whose right to it cannot be confirmed.
const CONSENT_FILE: &str = "allow-backup";
const CONFIRM_WITHIN: Duration = Duration::from_secs(10);
const RETRY_EVERY: Duration = Duration::from_millis(100);

/// Decides whether a client gets a backup.
struct BackupAdmission {
    node: LocalNode,
    redis: Arc<dyn RedisAccess>,
    consent_file: PathBuf,
}

impl BackupAdmission {
    /// A node that is cut off cannot tell a lost majority from one that has revoked the password. So its operator has to say.
    async fn admit(&self, order: &Order) -> Result<(), String> {
        let users = self.node.history(None).await.map_err(|error| error.to_string())?.auth;
        let has_topics = order.scope != BackupScope::Etcd;
        if has_topics && users.restricts_anonymous() && !self.has_consent() {
            log_denial("admin", "", &order.origin, "Save", "a backup of topics without a login");
            return Err(format!(
                "an authorizer guards the topics, so a backup needs a login; run `quorate auth enable`, or run \
                 `touch {CONSENT_FILE}` in this node's data directory and try again within an hour"
            ));
        }
        let needs_login =
            users.is_enabled() || (users.redis().is_guarded && order.scope != BackupScope::Etcd);
        let may_trust_users = !needs_login || self.has_consent() || self.catches_up().await;
        self.redis.admit_backup(order).await?;
        if may_trust_users {
            return Ok(());
        }
        let user = quorate_access::labels::known_name(&users, &order.redis_login.user);
        log_denial("admin", user, &order.origin, "Save", "a backup without a majority");
        Err(format!(
            "this node reaches no majority, so the password may have been revoked; ask another node, or run \
             `touch {CONSENT_FILE}` in this node's data directory and try again within an hour"
        ))
    }

    fn has_consent(&self) -> bool {
        consent::is_given(&self.consent_file)
    }

    /// Whether the node gets every change of the users that was committed before this call.
    async fn catches_up(&self) -> bool {
        let read = async {
            while self.node.members(true).await.is_err() {
                self.node.sleep(RETRY_EVERY).await;
            }
        };
        self.node.timeout(CONFIRM_WITHIN, read).await.is_some()
    }
}

/// Begins to take backups. It ends when all handles are dropped.
pub(crate) fn start(
    member: &LocalMember,
    services: &mut CallTable,
    redis: Arc<dyn RedisAccess>,
    (node, data_dir): (LocalNode, &Path),
) -> Backups {
    node.state::<NodeConsent>().data_dir.get_or_init(|| data_dir.to_path_buf());
    let guard =
        Arc::new(BackupAdmission { node, redis, consent_file: data_dir.join(CONSENT_FILE) });
    let service = BackupService::start(member, KEYSPACES.backup_parts(), services);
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
    guard: Arc<BackupAdmission>,
    Question { request, mut answer, .. }: Question<Order, Result<Cut, String>>,
) {
    let admitted = async {
        guard.admit(&request).await?;
        let service = service.leaving_out(parse_omissions(&request.excluded)?);
        let mut taken = service.take(request.scope).await?;
        service.add_concerns(&mut taken).await;
        guard.admit(&request).await.map(|()| taken)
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
