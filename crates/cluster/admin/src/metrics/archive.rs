//! The metrics of the continuous backup. A cluster without an archive has none, and a standby has its own.

use std::fmt;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;

use super::encode::{counter, gauge};
use crate::wire;

#[derive(Debug)]
pub(super) struct ArchiveMetrics(pub(super) wire::ArchiveResponse);

impl Collector for ArchiveMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let state = &self.0;
        if let Some(standby) = &state.standby {
            return encode_standby(standby, &mut encoder);
        }
        if !state.is_on {
            return Ok(());
        }
        for (name, help, value) in [
            (
                "quorate_backup_age_seconds",
                "The age of the newest restore point, or the wait for the first one",
                state.age_ms / 1000,
            ),
            (
                "quorate_backup_diverged",
                "1 if archiving has stopped, because the archive has another history than the cluster",
                state.has_diverged.into(),
            ),
            (
                "quorate_backup_interval_seconds",
                "The time between two restore points, as it is set",
                state.interval_ms.div_ceil(1000),
            ),
            (
                "quorate_backup_warnings",
                "Warnings of the archive, such as a topic that it lacks",
                state.warnings.len() as u64,
            ),
            (
                "quorate_fenced",
                "1 if the cluster takes no writes, because a standby takes its place",
                state.fence.is_some().into(),
            ),
        ] {
            gauge(&mut encoder, name, help, value as i64)?;
        }
        let help = "Bytes of data that this node has written to the archive";
        counter(&mut encoder, "quorate_backup_uploaded_bytes", help, state.uploaded_bytes)
    }
}

fn encode_standby(state: &wire::StandbyState, encoder: &mut DescriptorEncoder) -> fmt::Result {
    for (name, help, value) in [
        (
            "quorate_standby_lag_seconds",
            "The age of the last restore point that this member of a standby has applied, or the wait for the first one",
            state.lag_ms / 1000,
        ),
        (
            "quorate_standby_delay_seconds",
            "For how long this member stays behind on purpose",
            state.delay_ms.div_ceil(1000),
        ),
        (
            "quorate_standby_interval_seconds",
            "The time between two restore points of its archive",
            state.interval_ms.div_ceil(1000),
        ),
        (
            "quorate_standby_point",
            "The number of the last restore point that this member has applied",
            state.point,
        ),
        (
            "quorate_standby_failing",
            "1 if this member's last attempt to follow the archive has failed",
            (!state.error.is_empty()).into(),
        ),
    ] {
        gauge(encoder, name, help, value as i64)?;
    }
    Ok(())
}
