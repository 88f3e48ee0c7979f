//! The state of the archive. Root's leader tells it to all members, so asking for it needs no peer and no store.

use quorate_duties::LocalNode;

use crate::member::MemberArchiver;
use crate::{ArchiveFuture, ArchiveSettings};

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
