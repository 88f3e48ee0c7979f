//! The flags that choose a restore point of an archive, and the checks before its data is read.

use std::path::{Path, PathBuf};

use clap::Args;
use quorate_age::Identity;
use quorate_archive::{
    Archive, ArchiveError, PointHead, PointReader, RestorePoint, keeping_downloads,
};

use super::timeline::TimelineArgs;
use super::waiting::WaitArgs;
use crate::encryption::IdentityArgs;
use crate::error::CliError;
use crate::{numbers, quoting};

#[derive(Debug, Args)]
pub(crate) struct PointArgs {
    /// The archive: /FOLDER or s3://BUCKET/PREFIX
    url: String,

    /// Take the last restore point before a time, such as 2026-01-01T12:00:00Z or '5m ago' [default: the newest point]
    #[arg(long, value_name = "TIME")]
    at: Option<String>,

    /// Take the restore point with this number
    #[arg(long, value_name = "NUMBER", conflicts_with = "at")]
    point: Option<u64>,

    #[command(flatten)]
    timeline: TimelineArgs,

    #[command(flatten)]
    pub(super) identities: IdentityArgs,

    /// Refuse the archive unless the cluster with this hexadecimal id has written it
    #[arg(long, value_name = "ID")]
    from_cluster: Option<String>,

    /// Keep the downloaded data in this folder, so that no later run fetches it again; remove the folder afterwards
    #[arg(long, value_name = "DIR")]
    download_dir: Option<PathBuf>,

    #[command(flatten)]
    wait: WaitArgs,
}

/// A restore point whose objects exist, and whose key is known.
pub(crate) struct ChosenPoint {
    pub(crate) point: RestorePoint,
    pub(crate) reader: PointReader,
    /// The archive's random number.
    pub(crate) owner: u64,
    /// Whether the same flags choose this point at any later time too.
    pub(crate) is_settled: bool,
}

impl PointArgs {
    /// The snapshot file that stands in the place of an archive, if any. A missing path counts as a file.
    pub(super) fn snapshot_file(&self) -> Result<Option<&Path>, CliError> {
        let path = Path::new(&self.url);
        let names_point = self.at.is_some()
            || self.point.is_some()
            || self.from_cluster.is_some()
            || self.timeline.is_given();
        if names_point && path.is_file() {
            return Err(CliError::misuse(
                "a snapshot file has one moment; leave out --at, --point, --timeline and --from-cluster",
            ));
        }
        Ok((!names_point && !self.url.contains("://") && !path.is_dir()).then_some(path))
    }

    /// Finds and checks the point, and prints its warnings.
    pub(crate) async fn choose(&self) -> Result<ChosenPoint, CliError> {
        let time_ms = self.at.as_deref().map(numbers::unix_ms).transpose();
        let time_ms = time_ms.map_err(|why| CliError::misuse(format!("--at: {why}")))?;
        let cluster =
            self.from_cluster.as_deref().map(|id| u64::from_str_radix(id, 16)).transpose();
        let cluster = cluster
            .map_err(|_| CliError::misuse("--from-cluster: write the id in hexadecimal digits"))?;
        let identities = self.identities.keys()?;
        let chosen = self
            .find(time_ms.map(i64::unsigned_abs), cluster, &identities)
            .await
            .map_err(refused)?;
        for warning in chosen.point.head.warnings() {
            eprintln!("warning: {}", quoting::printable(&warning));
        }
        Ok(chosen)
    }

    async fn find(
        &self,
        time_ms: Option<u64>,
        cluster: Option<u64>,
        identities: &[Identity],
    ) -> Result<ChosenPoint, ArchiveError> {
        let mut store = self.wait.open(&self.url)?;
        if let Some(folder) = &self.download_dir {
            let folder = std::path::absolute(folder)
                .map_err(|error| ArchiveError::Refused(format!("--download-dir: {error}")))?;
            store = keeping_downloads(store, self.wait.open(&folder.to_string_lossy())?);
        }
        let archive = self.timeline.open(store).await?.archive;
        let point = read_point(&archive, self.point, time_ms).await?;
        let head = &point.head;
        if let Some(wanted) = cluster.filter(|it| *it != head.cluster) {
            let why = format!(
                "this is another cluster's archive: {:x} has written it, not {wanted:x}",
                head.cluster
            );
            return Err(ArchiveError::Refused(why));
        }
        let reader = PointReader::new(&archive, head, identities)?;
        if let Err(error) = archive.check_sizes(&point).await {
            return Err(with_advice(&archive, head.number, error).await);
        }
        let is_relative = self.at.as_ref().is_some_and(|it| it.ends_with("ago"));
        let is_settled = match time_ms.filter(|_| !is_relative) {
            Some(time_ms) if time_ms == head.end_ms => true,
            Some(time_ms) => {
                head_of(&archive, head.number + 1).await?.is_some_and(|next| next.end_ms > time_ms)
            }
            None => self.point.is_some(),
        };
        Ok(ChosenPoint { point, reader, owner: archive.owner, is_settled })
    }
}

/// Says which writes a point has.
pub(crate) fn describe(head: &PointHead) -> String {
    let [start, end] = [head.start_ms, head.end_ms].map(super::utc);
    format!(
        "restore point {} of cluster {:x} has all writes before {start}, and none after {end}",
        head.number, head.cluster
    )
}

/// Reads the point with a number, or else the one for a time, or else the newest.
pub(crate) async fn read_point(
    archive: &Archive,
    number: Option<u64>,
    time_ms: Option<u64>,
) -> Result<RestorePoint, ArchiveError> {
    let number = match number {
        Some(number) if archive.head(number).await.is_err_and(|it| it.is_missing()) => {
            return Err(ArchiveError::Refused(format!(
                "there is no restore point {number}: it is outside the retention or thinned out, or its manifest is missing"
            )));
        }
        Some(number) => number,
        None => archive.find_number(time_ms).await?,
    };
    match archive.point(number).await {
        Ok(point) => Ok(point),
        Err(error) => Err(with_advice(archive, number, error).await),
    }
}

/// Adds the newest whole point before a damaged one to its error. Only the operator may choose to lose the writes in between.
pub(super) async fn with_advice(
    archive: &Archive,
    number: u64,
    error: ArchiveError,
) -> ArchiveError {
    let cause = match &error {
        ArchiveError::OtherCluster => {
            "it is from another cluster's archive: two archives were mixed".into()
        }
        error if error.is_damage() => error.to_string(),
        _ => return error,
    };
    let advice = match archive.whole_before(number).await {
        Ok(Some(PointHead { number, end_ms, .. })) => format!(
            "The newest whole point before it ends at {}: use --point {number}, or another copy of the archive",
            super::utc(end_ms)
        ),
        Ok(None) => "No earlier point is whole: see `quorate backup list`, or use another copy of the archive".into(),
        Err(error) => format!("The search for a whole point has failed: {error}"),
    };
    ArchiveError::Refused(format!("restore point {number} is not whole: {cause}. {advice}"))
}

async fn head_of(archive: &Archive, number: u64) -> Result<Option<PointHead>, ArchiveError> {
    match archive.head(number).await {
        Err(error) if error.is_damage() => Ok(None),
        head => head.map(Some),
    }
}

fn refused(error: ArchiveError) -> CliError {
    CliError::NotDone(match error {
        ArchiveError::NeedsKey(_) => {
            format!("{error}; name the file of its private key with --identity")
        }
        _ if error.is_damage() => format!("{error}; use another copy of the archive"),
        _ => error.to_string(),
    })
}
