//! Gives the event loops their [clock readings](quorate_multiraft::clock), and logs wrong clocks.

use std::sync::Arc;
use std::time::Duration;

use quorate_core::{NodeId, SortedSet, UnixMillis};
use quorate_duties::START_GRACE;
use quorate_duties::event_loops::SetClocks;
use quorate_multiraft::clock::{ClockStatus, SHARD_AHEAD_MS_MAX};
use tracing::{info, warn};

use crate::{Hardware, LocalMember};

const READ_EVERY: Duration = Duration::from_millis(100);
/// A shorter time without agreement is normal while nodes restart.
const WARN_AFTER: Duration = Duration::from_secs(10);

/// Logs changes in the state of the clocks.
struct ClockLog {
    wrong: SortedSet<NodeId>,
    /// When a majority last agreed, or the node started; none after the warning.
    agreed_at: Option<Duration>,
    has_agreed: bool,
    is_shard_ahead: bool,
}

/// Runs until the node stops.
pub(crate) async fn run(
    LocalMember { node, vitals, .. }: LocalMember,
    hardware: Arc<dyn Hardware>,
) {
    let mut log = ClockLog {
        wrong: SortedSet::new(),
        agreed_at: Some(node.uptime()),
        has_agreed: false,
        is_shard_ahead: false,
    };
    while let Ok(mut status) = node.call(SetClocks(hardware.read_clocks())).await {
        log_hold(node.held_time(), status.held_time);
        hardware.hold_time(status.held_time);
        for other in node.loops().skip(1) {
            let call = node.call_loop(other, SetClocks(hardware.read_clocks()));
            // A busy loop must not keep the readings from the others, unless the correction needs its reply.
            let reply = match status.is_agreed {
                true => node.timeout(READ_EVERY, call).await,
                false => Some(call.await),
            };
            let Some(Ok(reply)) = reply else { continue };
            status.shard_ahead_ms = status.shard_ahead_ms.max(reply.shard_ahead_ms);
            if !status.is_agreed {
                // Only a loop with shards can rule out a clock that is behind the data.
                status.correction_ms = status.correction_ms.max(reply.correction_ms);
            }
        }
        hardware.correct_clock(status.correction_ms);
        log.update(&status, node.uptime());
        vitals.clocks.send_replace(status);
        node.next_round(READ_EVERY).await;
    }
}

fn log_hold(before: Option<UnixMillis>, now: Option<UnixMillis>) {
    match (before, now) {
        (None, Some(_)) => {
            warn!("time is held: nothing expires until `quorate backup release-time`")
        }
        (Some(_), None) => info!("the hold of time is released"),
        _ => {}
    }
}

impl ClockLog {
    fn update(&mut self, status: &ClockStatus, now: Duration) {
        for (member, offset) in &status.offsets {
            let member_id = format_args!("{:x}", member.0);
            if !offset.exceeds_tolerance() {
                if self.wrong.remove(member) {
                    info!(member = member_id, "a member's clock agrees with cluster time again");
                }
            } else if self.wrong.insert(*member) {
                warn!(
                    member = member_id,
                    ahead_ms = offset.ms,
                    "a member's clock differs from cluster time; check its time service"
                );
            }
        }
        if !status.is_agreed {
            let awaits_members = !self.has_agreed && self.wrong.is_empty();
            let patience = if awaits_members { START_GRACE } else { WARN_AFTER };
            if self.agreed_at.take_if(|at| now > *at + patience).is_some() {
                warn!(
                    clocks_read = status.offsets.len(),
                    "no majority of the members' clocks is known to agree; Redis keys expire by this node's monotonic clock"
                );
            }
            return;
        }
        self.has_agreed = true;
        if self.agreed_at.replace(now).is_none() {
            info!("a majority of the members' clocks agrees");
        }
        let is_shard_ahead = status.shard_ahead_ms > SHARD_AHEAD_MS_MAX;
        match (std::mem::replace(&mut self.is_shard_ahead, is_shard_ahead), is_shard_ahead) {
            (false, true) => warn!(
                ahead_ms = status.shard_ahead_ms,
                "a Redis shard's time is in the future; its keys do not expire until its leader has rewound it"
            ),
            (true, false) => info!("no Redis shard's time is in the future any more"),
            _ => {}
        }
    }
}
