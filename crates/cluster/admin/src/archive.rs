//! The state of the continuous backup, for metrics, commands and the console.

use std::sync::Mutex;

use quorate_archive::{ArchiveError, ArchiveStatus, OwnReport, StoreError, archive_status};
use quorate_core::lock;
use quorate_duties::{BoxFuture, LocalNode};
use quorate_root::error::FENCED;

use crate::command::CommandError;
use crate::wire;

/// The archive is late if its newest point is older than two intervals and this time. The alert has the same rule.
const LATE_AFTER_MS: u64 = 60_000;
/// Takes the place of a text that may name the store or a topic.
pub const HIDDEN_CAUSE: &str = "only the role root sees the cause";

/// Why this node's backup flags are not in effect.
#[derive(Default)]
pub struct FlagsTrouble(Mutex<Option<String>>);

impl FlagsTrouble {
    /// Replaces the reason. There is none while the flags are in effect.
    pub fn set(&self, trouble: Option<String>) {
        *lock(&self.0) = trouble;
    }

    fn get(&self) -> Option<String> {
        lock(&self.0).clone()
    }
}

impl From<ArchiveError> for CommandError {
    fn from(error: ArchiveError) -> Self {
        match error {
            ArchiveError::Node(error) => CommandError::Node(error),
            ArchiveError::Refused(why) => CommandError::Refused(why),
            other => CommandError::Refused(format!("the archive was not set: {other}")),
        }
    }
}

/// The state as this node knows it. Only root gets the texts, because they name the store and topics.
pub fn state(
    node: &LocalNode,
    is_root: bool,
) -> BoxFuture<'_, Result<wire::ArchiveResponse, ArchiveError>> {
    Box::pin(async move {
        if node.is_standby() {
            let standby = Some(standby_state(node, is_root));
            return Ok(wire::ArchiveResponse { standby, ..wire::ArchiveResponse::default() });
        }
        let mut state = match (archive_status(node).await?, node.state::<FlagsTrouble>().get()) {
            (None, None) => return Ok(wire::ArchiveResponse::default()),
            (None, Some(error)) => {
                let age_ms = node.uptime().as_millis() as u64;
                wire::ArchiveResponse { is_on: true, age_ms, error, ..Default::default() }
            }
            (Some(status), of_flags) => described(status, of_flags),
        };
        state.is_late = state.age_ms > 2 * state.interval_ms + LATE_AFTER_MS;
        if !is_root {
            (state.url, state.recipients, state.excluded) = Default::default();
            if let Some(fence) = &mut state.fence {
                (fence.standby, fence.own_name, fence.unreplicated, fence.knows_unreplicated) =
                    Default::default();
            }
            for text in
                state.warnings.iter_mut().chain([&mut state.error]).filter(|it| !it.is_empty())
            {
                *text = HIDDEN_CAUSE.into();
            }
        }
        Ok(state)
    })
}

fn standby_state(node: &LocalNode, is_root: bool) -> wire::StandbyState {
    let (report, now_ms) = (lock(&node.state::<OwnReport>().0).clone(), node.cluster_time().0);
    let for_root = |text: &String| if is_root { text.clone() } else { String::new() };
    let hidden = "the member cannot follow its archive; the role root sees why";
    wire::StandbyState {
        name: for_root(&report.standby),
        url: for_root(&report.url),
        timeline: report.timeline,
        point: report.point,
        complete_until_ms: report.complete_until_ms,
        lag_ms: report.lag_ms(now_ms).unwrap_or(node.uptime().as_millis() as u64),
        delay_ms: report.delay_ms,
        interval_ms: report.interval_ms,
        is_late: report.is_late(now_ms),
        error: report.error.map(|it| if is_root { it } else { hidden.into() }).unwrap_or_default(),
    }
}

fn described(status: ArchiveStatus, of_flags: Option<String>) -> wire::ArchiveResponse {
    let ArchiveStatus { settings, progress, age_ms, uploaded_bytes } = status;
    let (mut warnings, timeline) = (progress.warnings, settings.timeline());
    if progress.lost_objects > 0 {
        warnings.push(format!(
            "the newest restore point cannot be restored: the store has lost {} of its objects, whose data is uploaded again",
            progress.lost_objects
        ));
    }
    if progress.newest_timeline > timeline {
        warnings.push(format!(
            "a restore reads timeline {} by default, but this cluster writes timeline {timeline}; stop any copy of this \
             cluster from archiving there, and run `quorate backup new-timeline`",
            progress.newest_timeline
        ));
    }
    if let Some(why) = progress.prune_error {
        let advice = match why.starts_with(&StoreError::Denied(String::new()).to_string()) {
            true => {
                "; if the cluster is not meant to delete, run `quorate backup set --pruning external`"
            }
            false => "",
        };
        warnings.push(format!("pruning fails: {why}{advice}"));
    }
    warnings.extend(of_flags);
    warnings.extend(settings.fence.as_ref().map(|_| FENCED.into()));
    wire::ArchiveResponse {
        is_on: true,
        url: settings.url,
        retention_ms: settings.retention_ms,
        interval_ms: settings.interval_ms,
        thin_after_ms: settings.thinning.map_or(0, |it| it.after_ms),
        thin_to_ms: settings.thinning.map_or(0, |it| it.every_ms),
        is_encrypted: !settings.recipients.is_empty(),
        recipients: settings.recipients,
        excluded: settings.left_out.names(),
        newest: progress.newest,
        newest_start_ms: progress.newest_start_ms,
        newest_end_ms: progress.newest_end_ms,
        oldest_ms: progress.oldest_ms,
        age_ms,
        is_late: false,
        gap_start_ms: progress.gap_start_ms,
        gap_end_ms: progress.gap_end_ms,
        pending_bases: progress.pending_bases,
        uploaded_bytes,
        error: progress.error.unwrap_or_default(),
        warnings,
        timeline,
        has_diverged: progress.has_diverged,
        check_error: String::new(),
        is_pruned_externally: settings.is_pruned_externally,
        standby: None,
        fence: settings.fence.map(|it| wire::Fence {
            id: it.id,
            standby: it.standby,
            point: it.point,
            complete_until_ms: it.complete_until_ms,
            own_name: it.own_name,
            unreplicated: progress.unreplicated,
            knows_unreplicated: progress.knows_unreplicated,
        }),
    }
}
