//! Gives the event loops their [clock readings](quorate_node::clock), and logs wrong clocks.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use quorate_core::{Mutants, NodeId};
use quorate_frontend::clock;
use quorate_frontend::event_loops::EventLoops;
use quorate_frontend::vitals::Vitals;
use quorate_node::clock::{ClockStatus, SHARD_AHEAD_MS_MAX};
use quorate_node::event_loops::LoopRequest;
use quorate_node::service::NodeResponse;
use tracing::{info, warn};

use crate::event_loops::{Loop, request};
use crate::mutant::CLOCK_PANICS;

const READ_EVERY: Duration = Duration::from_millis(100);
/// A shorter time without agreement is normal while nodes start.
const WARN_AFTER: Duration = Duration::from_secs(10);

/// Logs changes in the state of the clocks.
struct ClockLog {
    wrong: BTreeSet<NodeId>,
    /// When a majority last agreed, or the node started; none after the warning.
    agreed_at: Option<Instant>,
    is_shard_ahead: bool,
}

/// Runs until the node stops.
pub(crate) async fn run(first: Loop, loops: EventLoops, vitals: Vitals, mutants: Mutants) {
    assert!(!mutants.has(CLOCK_PANICS), "the mutant {CLOCK_PANICS} is on");
    let mut log =
        ClockLog { wrong: BTreeSet::new(), agreed_at: Some(Instant::now()), is_shard_ahead: false };
    while let Some(mut status) = send_reading(&first).await {
        clock::correct(status.correction_ms);
        for other in loops.running() {
            let ahead_ms = send_reading(&other.node).await.map_or(0, |it| it.shard_ahead_ms);
            status.shard_ahead_ms = status.shard_ahead_ms.max(ahead_ms);
        }
        log.update(&status);
        vitals.clocks.send_replace(status);
        tokio::time::sleep(READ_EVERY).await;
    }
}

async fn send_reading(event_loop: &Loop) -> Option<ClockStatus> {
    match event_loop.ask(request(LoopRequest::Clock(clock::read()))).await.ok()? {
        NodeResponse::Clock(status) => Some(status),
        other => unreachable!("a loop was sent a clock reading, and answered {other:?}"),
    }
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
            if self.agreed_at.take_if(|at| at.elapsed() > WARN_AFTER).is_some() {
                warn!(
                    clocks_read = status.offsets.len(),
                    "no majority of the members' clocks is known to agree; Redis keys expire by this node's monotonic clock"
                );
            }
            return;
        }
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
