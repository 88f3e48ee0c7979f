//! Speaks for the event loops that are [busy](quorate_multiraft::host::busy), and tells all loops which members are.

use std::sync::Mutex;
use std::time::Duration;

use quorate_core::{NodeId, SortedMap, lock};
pub use quorate_multiraft::host::busy::EXCUSED_MAX;
use quorate_multiraft::host::busy::NOTICES_PER_TIMEOUT;

use crate::event_loops::EventLoop;
use crate::{LocalNode, calls};

/// When each loop has last answered a task on its own thread. A probe from root's thread would wake both threads.
#[derive(Default)]
pub struct LoopAnswers(Mutex<SortedMap<EventLoop, Duration>>);

calls! {
    /// Has the first loop tell all members that another loop is busy.
    AnnounceBusy -> (), urgent;
    /// Tells the first loop that another loop does not answer.
    AnnounceStall(EventLoop) -> ();
    /// Waits until the first loop has heard of busy members. Only one such call may be in flight.
    AwaitBusyMembers -> Vec<NodeId>, urgent;
    /// Tells another loop of busy members.
    ExcuseMembers(Vec<NodeId>) -> (), urgent;
    /// Tells a loop which members are impaired, and should not lead.
    SetImpaired(Vec<NodeId>) -> (), urgent;
}

impl LoopAnswers {
    /// A loop has answered at this uptime.
    pub fn note(&self, event_loop: EventLoop, now: Duration) {
        lock(&self.0).insert(event_loop, now);
    }

    fn silence(&self, event_loop: EventLoop, now: Duration) -> Option<Duration> {
        lock(&self.0).get(&event_loop).map(|at| now.saturating_sub(*at))
    }
}

/// Starts the duties on root's thread. `sample_busy` says whether a loop has computed in one turn since its last call.
pub fn start(
    node: &LocalNode,
    election_timeout: Duration,
    sample_busy: Box<dyn Fn() -> bool + Send>,
) {
    let local = node.clone();
    node.spawn("busy loops", async move {
        local.loops_started().await;
        for other in local.loops().skip(1) {
            local.spawn("stalled loops", detect_stalls(local.clone(), other, election_timeout));
        }
        while local.loop_count() > 1 {
            local.next_round(election_timeout / NOTICES_PER_TIMEOUT).await;
            let is_busy = sample_busy();
            if is_busy && local.call(AnnounceBusy).await.is_err() {
                break;
            }
        }
    });
    node.spawn("busy members", carry_news(node.clone()));
}

/// Announces a stall after 2, 4, 8 and more election timeouts. A pause of the whole process counts as only one.
async fn detect_stalls(node: LocalNode, other: EventLoop, election_timeout: Duration) {
    let answers = node.state::<LoopAnswers>();
    loop {
        node.next_round(election_timeout).await;
        // A loop that stalls after its answer is found one round later, and that round then counts as its first timeout.
        let first = match answers.silence(other, node.uptime()) {
            Some(silence) if silence < election_timeout / 2 => continue,
            Some(silence) if silence >= election_timeout => 2,
            Some(_) | None => 1,
        };
        // This call changes nothing, and goes first under overload.
        let mut probe = Box::pin(node.call_loop(other, ExcuseMembers(Vec::new())));
        for timeouts in first..u64::MAX {
            match node.timeout(election_timeout, &mut probe).await {
                Some(Ok(())) => break,
                Some(Err(_)) => return,
                None if timeouts > 1 && u64::is_power_of_two(timeouts) => {
                    drop(node.call(AnnounceStall(other)));
                }
                None => {}
            }
        }
    }
}

async fn carry_news(node: LocalNode) {
    while let Ok(members) = node.call(AwaitBusyMembers).await {
        for other in node.loops().skip(1) {
            // The reply is not awaited, because that loop may be busy itself.
            drop(node.call_loop(other, ExcuseMembers(members.clone())));
        }
    }
}
