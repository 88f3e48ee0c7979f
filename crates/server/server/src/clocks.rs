//! Gives the event loops their [clock readings](quorate_node::clock), and logs wrong clocks.

use std::time::{Duration, Instant};

use quorate_core::{NodeId, SortedSet, UnixMillis};
use quorate_duties::{LocalNode, START_GRACE};
use quorate_frontend::clock;
use quorate_frontend::vitals::Vitals;
use quorate_node::clock::{ClockStatus, SHARD_AHEAD_MS_MAX};
use quorate_node::event_loops::SetClocks;
use tracing::{info, warn};

use crate::mutant::CLOCK_PANICS;

const READ_EVERY: Duration = Duration::from_millis(100);
/// A shorter time without agreement is normal while nodes restart.
const WARN_AFTER: Duration = Duration::from_secs(10);

/// Logs changes in the state of the clocks.
struct ClockLog {
    wrong: SortedSet<NodeId>,
    /// When a majority last agreed, or the node started; none after the warning.
    agreed_at: Option<Instant>,
    has_agreed: bool,
    is_shard_ahead: bool,
}

/// Runs until the node stops.
pub(crate) async fn run(node: LocalNode, vitals: Vitals) {
    assert!(!node.mutants().has(CLOCK_PANICS), "the mutant {CLOCK_PANICS} is on");
    let mut log = ClockLog {
        wrong: SortedSet::new(),
        agreed_at: Some(Instant::now()),
        has_agreed: false,
        is_shard_ahead: false,
    };
    while let Ok(mut status) = node.call(SetClocks(clock::read())).await {
        follow_hold(status.held_time);
        for other in node.loops().skip(1) {
            // A busy loop must not keep the readings from the others, unless the correction needs its reply.
            let patience = if status.is_agreed { READ_EVERY } else { Duration::MAX };
            let call = node.call_loop(other, SetClocks(clock::read()));
            let Ok(Ok(reply)) = tokio::time::timeout(patience, call).await else { continue };
            status.shard_ahead_ms = status.shard_ahead_ms.max(reply.shard_ahead_ms);
            if !status.is_agreed {
                // Only a loop with shards can rule out a clock that is behind the data.
                status.correction_ms = status.correction_ms.max(reply.correction_ms);
            }
        }
        clock::correct(status.correction_ms);
        log.update(&status);
        vitals.clocks.send_replace(status);
        node.next_round(READ_EVERY).await;
    }
}

fn follow_hold(held_time: Option<UnixMillis>) {
    match (clock::held(), held_time) {
        (None, Some(_)) => {
            warn!("time is held: nothing expires until `quorate backup release-time`")
        }
        (Some(_), None) => info!("the hold of time is released"),
        _ => {}
    }
    clock::hold(held_time);
}

impl ClockLog {
    fn update(&mut self, status: &ClockStatus) {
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
            if self.agreed_at.take_if(|at| at.elapsed() > patience).is_some() {
                warn!(
                    clocks_read = status.offsets.len(),
                    "no majority of the members' clocks is known to agree; Redis keys expire by this node's monotonic clock"
                );
            }
            return;
        }
        self.has_agreed = true;
        if self.agreed_at.replace(Instant::now()).is_none() {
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
