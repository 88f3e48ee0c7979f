//! The commands and findings about what a backup leaves behind: a key for tokens that others may know, and held time.

use std::time::Duration;

use quorate_access::UsersBarrier;
use quorate_access::token_key::{RestoredKey, rotate_key};
use quorate_admin::command::CommandError;
use quorate_admin::wire::{self, Finding};
use quorate_duties::LocalNode;
use quorate_duties::service::Status;
use quorate_kv::auth::rotation::LEVEL;
use quorate_kv::error::Error as StoreError;
use quorate_root::error::Error;

/// How long the release waits until the node's own APIs know of it, and how often it checks.
const KNOWN_WITHIN: Duration = Duration::from_secs(2);
const KNOWN_CHECK_EVERY: Duration = Duration::from_millis(10);

pub(crate) async fn rotate_token_key(
    node: &LocalNode,
    barrier: Option<&UsersBarrier>,
    _: wire::RotateTokenKeyRequest,
) -> Result<wire::RotateTokenKeyResponse, CommandError> {
    let level = node.cluster(true).await?.level;
    if level < LEVEL.0 {
        return Err(CommandError::Refused(format!(
            "the key was not rotated: that needs feature level {}, and the cluster has level {level}. Upgrade all members, and \
             end a hold with `quorate upgrade finalize`",
            LEVEL.0
        )));
    }
    rotate_key(node).await.map_err(|error| match error {
        Error::Store(StoreError::AuthNotEnabled) => CommandError::Refused(
            "there is no key to rotate, because authentication is off; `quorate auth enable` draws a new one".into(),
        ),
        other => other.into(),
    })?;
    if let Some(barrier) = barrier {
        barrier.pass().await?;
    }
    Ok(wire::RotateTokenKeyResponse {})
}

pub(crate) async fn release_time(
    node: &LocalNode,
    _: wire::ReleaseTimeRequest,
) -> Result<wire::ReleaseTimeResponse, Error> {
    let release = node.change_directory(|cluster| {
        let next = cluster.directory.catalog().held_time().map(|_| {
            let mut next = cluster.directory.successor();
            next.catalog_mut().hold_time(None);
            next
        });
        let was_held = next.is_some();
        Ok::<_, Error>((next, was_held))
    });
    let (was_held, deadline) = (release.await?, node.uptime() + KNOWN_WITHIN);
    while node.held_time().is_some() && node.uptime() < deadline {
        node.sleep(KNOWN_CHECK_EVERY).await;
    }
    Ok(wire::ReleaseTimeResponse { was_held })
}

/// The findings of `quorate doctor`.
pub(crate) async fn findings(node: &LocalNode, status: &Status) -> Vec<Finding> {
    let held = node.held_time().filter(|_| !node.is_standby()).map(|_| {
        Finding::warning(
            "time-held",
            "time is held since the restore: nothing expires, and no retention, task or feed runs",
            "copy the data that you need, and run `quorate backup release-time`",
        )
    });
    held.into_iter().chain(exposed_key(node, status).await).collect()
}

/// A store that cannot be read has a finding of its own.
async fn exposed_key(node: &LocalNode, status: &Status) -> Option<Finding> {
    const KIND: &str = "token-key-exposed";
    const ARCHIVED: &str = "an archive without encryption may have the key that signs tokens, so its readers can log in as root";
    let users = node.history(None).await.ok()?.auth;
    if status.level >= LEVEL {
        return users
            .is_key_archived()
            .then(|| Finding::warning(KIND, ARCHIVED, "run `quorate auth rotate-key`"));
    }
    let upgrade = "upgrade all members, and end a hold with `quorate upgrade finalize`";
    if !users.is_enabled() {
        None
    } else if node.state::<RestoredKey>().is_provisional() {
        let problem = "the key that signs tokens comes from the restore, so a reader of that backup can log in as root";
        Some(Finding::warning(
            KIND,
            problem,
            &format!("{upgrade}; the cluster then draws a new key"),
        ))
    } else {
        let is_archived =
            node.cluster(false).await.ok()?.directory.catalog().has_had_plain_archive();
        is_archived.then(|| {
            Finding::warning(
                KIND,
                ARCHIVED,
                &format!("{upgrade}; then run `quorate auth rotate-key`"),
            )
        })
    }
}
