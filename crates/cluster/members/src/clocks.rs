//! Gives the event loops their [clock readings](quorate_multiraft::clock), and logs wrong clocks.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_core::{NodeId, SortedMap, SortedSet, UnixMillis, lock};
use quorate_duties::busy_loops::LoopAnswers;
use quorate_duties::event_loops::{EventLoop, SetClocks};
use quorate_duties::{LocalNode, START_GRACE};
use quorate_multiraft::clock::{ClockStatus, SHARD_AHEAD_MS_MAX};
use quorate_root::error::Error;
use tracing::{info, warn};

use crate::{Hardware, LocalMember};

const READ_EVERY: Duration = Duration::from_millis(100);
/// A shorter time without agreement is normal while nodes restart.
const WARN_AFTER: Duration = Duration::from_secs(10);

/// The last [`ClockStatus::shard_ahead_ms`] of each loop beside the first.
#[derive(Default)]
struct ShardsAhead(Mutex<SortedMap<EventLoop, u64>>);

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
    node.spawn("clock", start_in_other_loops(node.clone(), hardware.clone()));
    let ahead = node.state::<ShardsAhead>();
    while let Ok(mut status) = node.call(SetClocks(hardware.read_clocks())).await {
        if !node.is_standby() {
            log_hold(node.held_time(), status.held_time);
        }
        hardware.hold_time(status.held_time);
        // Without agreement, only a loop with shards can rule out a clock that is behind the data.
        for other in node.loops().skip(1).filter(|_| !status.is_agreed) {
            if let Ok(reply) = node.call_loop(other, SetClocks(hardware.read_clocks())).await {
                status.correction_ms = status.correction_ms.max(reply.correction_ms);
            }
        }
        status.shard_ahead_ms =
            lock(&ahead.0).values().copied().fold(status.shard_ahead_ms, u64::max);
        hardware.correct_clock(status.correction_ms);
        log.update(&status, node.uptime());
        vitals.clocks.send_replace(status);
        node.next_round(READ_EVERY).await;
    }
}

/// Each loop gets its readings on its own thread. So they wake no second thread, and a busy loop holds up no other.
async fn start_in_other_loops(node: LocalNode, hardware: Arc<dyn Hardware>) {
    node.loops_started().await;
    for other in node.loops().skip(1) {
        node.spawn_on(other, "clock", Box::pin(read_for(node.clone(), other, hardware.clone())));
    }
}

async fn read_for(node: LocalNode, event_loop: EventLoop, hardware: Arc<dyn Hardware>) {
    let (ahead, answers) = (node.state::<ShardsAhead>(), node.state::<LoopAnswers>());
    loop {
        match node.call_loop(event_loop, SetClocks(hardware.read_clocks())).await {
            Ok(status) => {
                lock(&ahead.0).insert(event_loop, status.shard_ahead_ms);
                answers.note(event_loop, node.uptime());
            }
            Err(Error::Stopped) => return,
            Err(_) => {}
        }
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
