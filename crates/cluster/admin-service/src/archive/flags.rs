//! The flags that name an archive, and the duty that applies them.
//!
//! Only root's leader applies its flags, so members with different flags do not compete. The settings note the flags that were
//! applied last. So a later `quorate backup set` or `stop` lasts until the flags change.

use std::time::Duration;

use clap::Args;
use prost::Message;
use quorate_admin::archive::FlagsTrouble;
use quorate_admin::wire;
use quorate_archive::{ArchiveError, ArchiveSettings, set_archive};
use quorate_duties::LocalNode;
use quorate_frontend::flags::duration;
use quorate_root::levels::ARCHIVE;

use super::{changed, check_store};

/// The name under which operators find and filter these lines of the log.
const LOG_TARGET: &str = "quorate_admin::archive::flags";
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// The further pause after a failure of the store.
const RETRY_AFTER: Duration = Duration::from_secs(4);

/// The flags of the continuous backup.
#[derive(Clone, Debug, PartialEq, Eq, Args)]
pub struct ArchiveFlags {
    /// Back the cluster up continuously to s3://BUCKET/PREFIX, or to a /FOLDER that all members share
    ///
    /// Give all members the same backup flags. They act as `quorate backup set` does whenever they are new or have changed, and
    /// raise the feature level to 19. A store that fails does not keep a node from serving.
    #[arg(long, value_name = "URL", env = "QUORATE_BACKUP_URL", hide_env_values = true)]
    backup_url: Option<String>,

    /// For how long restore points are kept [default: 7d]
    #[arg(long, value_name = "TIME", env = "QUORATE_BACKUP_RETENTION")]
    backup_retention: Option<String>,

    /// The time between two restore points [default: 5s]
    #[arg(long, value_name = "TIME", env = "QUORATE_BACKUP_INTERVAL")]
    backup_interval: Option<String>,

    /// Thin out the restore points that are older than this
    #[arg(long, value_name = "TIME", env = "QUORATE_BACKUP_THIN_AFTER")]
    backup_thin_after: Option<String>,

    /// The time between two restore points that thinning leaves [default: 1h]
    #[arg(long, value_name = "TIME", env = "QUORATE_BACKUP_THIN_TO")]
    backup_thin_to: Option<String>,

    /// Encrypt the archive to these public keys, from `quorate backup keygen`
    #[arg(long, value_name = "KEYS", value_delimiter = ',', env = "QUORATE_BACKUP_RECIPIENT")]
    backup_recipient: Vec<String>,

    /// Leave these keyspaces or topics out of the archive, such as redis,topic/scratch-*
    #[arg(long, value_name = "NAMES", value_delimiter = ',', env = "QUORATE_BACKUP_EXCLUDE")]
    backup_exclude: Vec<String>,

    /// Who deletes old restore points: `nodes`, or `external` for `quorate backup prune` [default: nodes]
    #[arg(long, value_name = "WHO", env = "QUORATE_BACKUP_PRUNING")]
    backup_pruning: Option<String>,
}

impl ArchiveFlags {
    /// The settings that the flags ask for, if they name an archive. It does not ask the store.
    pub fn check(self, warnings: &mut Vec<String>) -> Result<Option<ArchiveSettings>, String> {
        // In a request, 0 would stand for the default.
        let ms = |flag: &'static str, text: Option<String>| match text.map(|it| duration(flag, &it))
        {
            None => Ok(0),
            Some(Ok(time)) => Ok(u64::try_from(time.as_millis()).unwrap_or(u64::MAX).max(1)),
            Some(Err(error)) => Err(error.to_string()),
        };
        let request = wire::SetArchiveRequest {
            url: self.backup_url.unwrap_or_default(),
            retention_ms: ms("backup-retention", self.backup_retention)?,
            interval_ms: ms("backup-interval", self.backup_interval)?,
            thin_after_ms: ms("backup-thin-after", self.backup_thin_after)?,
            thin_to_ms: ms("backup-thin-to", self.backup_thin_to)?,
            recipients: self.backup_recipient,
            excluded: self.backup_exclude,
            pruning: self.backup_pruning.unwrap_or_default(),
            ..Default::default()
        };
        let applied_flags = request.encode_to_vec();
        if request.url.is_empty() {
            if !applied_flags.is_empty() {
                warnings.push("the backup flags have no effect without --backup-url".into());
            }
            return Ok(None);
        }
        let settings = changed(ArchiveSettings { applied_flags, ..Default::default() }, request);
        settings.map(Some).map_err(|why| format!("the backup flags are wrong: {why}"))
    }
}

/// Starts the duty that applies the result of [`ArchiveFlags::check`].
pub fn follow_flags(node: &LocalNode, wanted: ArchiveSettings) {
    node.spawn("backup flags", run(node.clone(), wanted));
}

async fn run(node: LocalNode, wanted: ArchiveSettings) {
    let (shown, mut has_failed) = (node.state::<FlagsTrouble>(), false);
    loop {
        node.next_round(CHECK_EVERY).await;
        let (why, fails) = match apply(&node, &wanted).await {
            Ok(why) => (why.map(String::from), false),
            Err(ArchiveError::Node(error)) => (Some(error.to_string()), false),
            Err(error) => (Some(error.to_string()), true),
        };
        let trouble = why.map(|why| format!("the backup flags are not in effect: {why}"));
        if let Some(trouble) = trouble.as_ref().filter(|_| fails && !has_failed) {
            tracing::warn!(target: LOG_TARGET, "{trouble}");
        }
        has_failed = fails;
        shown.set(trouble);
        if fails {
            node.sleep(RETRY_AFTER).await;
        }
    }
}

/// Returns the reason if the flags have to wait.
async fn apply(
    node: &LocalNode,
    wanted: &ArchiveSettings,
) -> Result<Option<&'static str>, ArchiveError> {
    let status = node.status().await?;
    // A new leader may not have applied all earlier changes, so a linearizable read confirms a difference.
    for is_linearizable in [false, true] {
        let directory = node.cluster(is_linearizable).await?.directory;
        if let Some(present) = directory
            .catalog()
            .archive
            .as_ref()
            .filter(|it| it.applied_flags == wanted.applied_flags)
        {
            return Ok(present
                .url
                .is_empty()
                .then_some("archiving was stopped; run `quorate backup set URL`"));
        }
    }
    if !node.flags_allow(ARCHIVE).await? {
        return Ok(Some(
            "all members need them, and feature level 19; see `quorate upgrade status`",
        ));
    }
    // Followers check the store too, so that each member can name the cause.
    check_store(node, wanted).await?;
    if status.leader != Some(node.me()) {
        return Ok(Some("the leader has not applied them; see its flags and its log"));
    }
    let (mut settings, directory) = (wanted.clone(), node.cluster(true).await?.directory);
    // A change of another flag must not end the encryption that `quorate backup set` has begun.
    if let Some(present) = directory.catalog().archive.as_ref()
        && settings.recipients.is_empty()
    {
        settings.recipients.clone_from(&present.recipients);
    }
    set_archive(node, settings).await?;
    tracing::info!(target: LOG_TARGET, url = wanted.url, "the archive is set by the backup flags");
    Ok(None)
}
