//! The state of the archive. Root's leader tells it to all members, so asking for it needs no peer and no store.
//!
//! [`check_newest_point`] does not rely on that state, and asks the store.

use std::time::Duration;

use quorate_duties::LocalNode;

use crate::inventory::Inventory;
use crate::member::MemberArchiver;
use crate::records::{PointOrigin, PointRecords};
use crate::upload::no_answer;
use crate::{
    Archive, ArchiveError, ArchiveFuture, ArchiveSettings, Piece, RestorePoint, StoreError,
    Timelines,
};

/// `quorate backup status --check` waits longer than this, and so learns the cause.
const CHECKED_WITHIN: Duration = Duration::from_secs(50);

/// When this node began its last check of the newest point, and the result. The lock lets one check run at a time.
#[derive(Default)]
struct LastCheck(tokio::sync::Mutex<Option<(Duration, Result<(), ArchiveError>)>>);

/// The state of the archive, as one node knows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ArchiveStatus {
    /// The settings in root's directory.
    pub settings: ArchiveSettings,
    /// What root's leader last reported.
    pub progress: ArchiveProgress,
    /// The time since the start of the newest known point. Without one, the time since the URL was set.
    pub age_ms: u64,
    /// The bytes of data that this node has uploaded since its start.
    pub uploaded_bytes: u64,
}

/// How far the archive is. Times are cluster time, and 0 if they are unknown.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct ArchiveProgress {
    /// The number of the newest point.
    #[prost(uint64, tag = "1")]
    pub newest: u64,
    /// The start of the newest point.
    #[prost(uint64, tag = "2")]
    pub newest_start_ms: u64,
    /// The end of the newest point.
    #[prost(uint64, tag = "3")]
    pub newest_end_ms: u64,
    /// The end of the oldest point.
    #[prost(uint64, tag = "4")]
    pub oldest_ms: u64,
    /// The start of the last gap.
    #[prost(uint64, tag = "5")]
    pub gap_start_ms: u64,
    /// The end of the last gap.
    #[prost(uint64, tag = "6")]
    pub gap_end_ms: u64,
    /// How many bases are being uploaded.
    #[prost(uint64, tag = "7")]
    pub pending_bases: u64,
    /// How many topics and members the newest point [lacks](crate::Lacking).
    #[prost(uint64, tag = "8")]
    pub lacking: u64,
    /// The first warnings of the newest point, and about members that could not upload.
    #[prost(string, repeated, tag = "9")]
    pub warnings: Vec<String>,
    /// The last failure since the newest point.
    #[prost(string, optional, tag = "10")]
    pub error: Option<String>,
    /// Why the last pruning has failed.
    #[prost(string, optional, tag = "11")]
    pub prune_error: Option<String>,
    /// Whether archiving has stopped, because the timeline has another history than the cluster. `error` has the evidence.
    #[prost(bool, tag = "12")]
    pub has_diverged: bool,
    /// How many objects of the newest point are missing or cut.
    #[prost(uint64, tag = "13")]
    pub lost_objects: u64,
    /// In a cluster whose timeline has ended: the writes that the next timeline lacks, in words.
    #[prost(string, repeated, tag = "20")]
    pub unreplicated: Vec<String>,
    /// Whether the leader has looked for those.
    #[prost(bool, tag = "21")]
    pub knows_unreplicated: bool,
    /// The timeline that a restore reads by default.
    #[prost(uint64, tag = "14")]
    pub newest_timeline: u64,
    /// Whether the members know the newest point only from the store, because all of them have restarted since.
    #[prost(bool, tag = "31")]
    pub(crate) is_inherited: bool,
    /// Whether that point has not been found to be of this cluster's history yet.
    #[prost(bool, tag = "32")]
    pub(crate) is_unproved: bool,
}

impl ArchiveProgress {
    /// Whether the running cluster has written the newest point.
    pub(crate) fn is_own(&self) -> bool {
        self.newest > 0 && !self.is_inherited && !self.has_diverged
    }
}

/// The state of the archive; none while archiving is off.
pub fn archive_status(node: &LocalNode) -> ArchiveFuture<'_, Option<ArchiveStatus>> {
    Box::pin(async move {
        let member = MemberArchiver::of(node);
        let Some(settings) = member.follow_settings().await? else { return Ok(None) };
        let state = member.state();
        let since_ms = if state.progress.newest > 0 {
            state.progress.newest_start_ms
        } else {
            settings.since_ms
        };
        Ok(Some(ArchiveStatus {
            settings,
            progress: state.progress.clone(),
            // A point that a wrong clock has dated ahead must not count as recent.
            age_ms: node.cluster_time().0.abs_diff(since_ms),
            uploaded_bytes: state.uploaded_bytes,
        }))
    })
}

/// Fails unless the newest known point is whole in the store, and a restore would read this cluster's history.
///
/// It reads two data objects. The result of a check that began at most `age_max` ago is used again.
pub fn check_newest_point(node: &LocalNode, age_max: Duration) -> ArchiveFuture<'_, ()> {
    Box::pin(async move {
        let (oldest, last) = (node.uptime().saturating_sub(age_max), node.state::<LastCheck>());
        let check = async {
            let mut last = last.0.lock().await;
            if let Some((_, result)) = last.as_ref().filter(|it| it.0 > oldest) {
                return result.clone();
            }
            let (began, result) = (node.uptime(), check_now(node).await);
            if matches!(
                result,
                Err(ArchiveError::Damaged(_) | ArchiveError::Store(StoreError::NotFound(_)))
            ) {
                MemberArchiver::of(node).state().has_found_fault = true;
            }
            *last = Some((began, result.clone()));
            result
        };
        node.timeout(CHECKED_WITHIN, check).await.ok_or_else(no_answer)?
    })
}

async fn check_now(node: &LocalNode) -> Result<(), ArchiveError> {
    let refused = |why: &str| Err(ArchiveError::Refused(why.into()));
    let status = archive_status(node).await?.filter(|it| it.progress.newest > 0);
    let ArchiveStatus { settings, progress, .. } = status.ok_or(ArchiveError::NoPoint)?;
    if progress.has_diverged || progress.is_unproved {
        return refused(
            "it is not known to be of this cluster's history; `quorate backup set` asks for a new point",
        );
    }
    let member = MemberArchiver::of(node);
    let archive = member.archive(&settings).await?;
    let point = archive.point(progress.newest).await?;
    let mut inventory = Inventory::of(&point);
    while !inventory.is_done() {
        if let Some(name) = inventory.next_lost(&archive).await?.pop() {
            return Err(match archive.store.get(&name).await {
                Ok(_) => ArchiveError::Damaged(name),
                Err(error) => error.into(),
            });
        }
    }
    check_highest_point(node, &archive, &point, &settings).await?;
    let (timelines, own) =
        (Timelines::list(member.whole_store(&settings)?).await?, settings.timeline());
    if timelines.lacks_index(own) {
        member.state().has_found_fault = true;
    }
    if timelines.newest() > own {
        return refused("a restore reads a later timeline, which this cluster does not write");
    }
    if timelines.newest() < own {
        return refused(
            "a restore reads an earlier timeline, because the store has lost the index of this cluster's",
        );
    }
    for piece in samples_of(&point, node.random()) {
        if let Err(error) = archive.object(piece).await {
            return match error {
                ArchiveError::Damaged(_) => {
                    refused(&format!("{error}; `quorate backup rebase` uploads all data again"))
                }
                _ => Err(error),
            };
        }
    }
    Ok(())
}

/// A restore takes the highest point. That must be `known`, or one that the leader has written since.
async fn check_highest_point(
    node: &LocalNode,
    archive: &Archive,
    known: &RestorePoint,
    settings: &ArchiveSettings,
) -> Result<(), ArchiveError> {
    let known = &known.head;
    let highest = archive.highest_number(known.number).await?.unwrap_or(0);
    let head = if highest > known.number { archive.head(highest).await? } else { known.clone() };
    // Below level 21 there are no stamps, and only the times show a point of an earlier series.
    let is_older = head.end_ms < known.end_ms && head.first_after_set_back <= known.number;
    // The records are read after the head, so they have each stamp that the leader has written by then.
    let origin = PointRecords::read(node).await?.origin_of(&head, settings);
    if origin == PointOrigin::Foreign || (origin != PointOrigin::Recorded && is_older) {
        MemberArchiver::of(node).state().has_found_fault = true;
        return Err(ArchiveError::Refused(format!(
            "a restore takes point {}, which is not of this cluster's history: another cluster has written it, or an earlier \
             state of the store is back",
            head.number
        )));
    }
    Ok(())
}

/// The oldest object, which a store moves to cold storage first, and another one. A listing does not show that they can be read.
fn samples_of(point: &RestorePoint, random: u64) -> Vec<&Piece> {
    let Some(oldest) = point.pieces().min_by_key(|it| it.number) else { return Vec::new() };
    let others = Vec::from_iter(point.pieces().filter(|it| it.digest != oldest.digest));
    let mut samples = vec![oldest];
    samples.extend(others.get(random as usize % others.len().max(1)).copied());
    samples
}
