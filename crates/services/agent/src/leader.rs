//! Follows root's leadership, and runs the registry's duties while this node leads.
//!
//! A duty is a conditional write, so two nodes that both believe that they lead do no harm. A leader of an earlier version
//! runs no duties, so each other node with a view runs those that stay undone.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join;
use quorate_core::{NodeId, SortedSet};
use quorate_duties::rest::Changing;
use quorate_duties::{Ranged, until};
use quorate_kv::request::{Command, RangeRequest, Revision};
use quorate_registry::duties::{Duties, TOMBSTONES_MAX};
use quorate_registry::layout;
use quorate_registry::retention::{Retention, Sample};
use quorate_registry::write::{Duty, Write};
use quorate_root::error::Error;
use tokio::sync::Semaphore;

use crate::agent::{Agent, Authority};
use crate::{follower, leases};

const LEADERSHIP_EVERY: Duration = Duration::from_millis(200);
const DUTIES_EVERY: Duration = Duration::from_millis(100);
/// Also the pause of a node that does not lead.
const DUTIES_EVERY_MAX: Duration = Duration::from_secs(1);
/// The search for duties shares its thread with the node. After a long one, the pause is so many times as long.
const DUTIES_PAUSE_FACTOR: u32 = 20;
const DUTIES_IN_FLIGHT_MAX: u32 = 128;
const SAMPLE_EVERY: Duration = Duration::from_secs(1);

/// Root's leader, as one node sees it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Leadership {
    /// The leader, if the node knows one.
    pub leader: Option<NodeId>,
    /// The node's term.
    pub term: u64,
    /// The node's uptime when it lost its leader; none while it knows one.
    pub lost_at: Option<Duration>,
    /// Whether a restored cluster holds time. Then no timer runs out, and no probe runs.
    pub is_time_held: bool,
}

pub(crate) fn start(agent: &Arc<Agent>, serves: bool) {
    if serves {
        start_view(agent);
    }
    agent.node().spawn("registry leadership", follow_leadership(agent.clone(), serves));
}

fn start_view(agent: &Arc<Agent>) {
    follower::start(agent.clone());
    if !agent.node().is_standby() {
        agent.node().spawn("registry duties", lead(agent.clone()));
    }
}

async fn follow_leadership(agent: Arc<Agent>, mut has_view: bool) {
    // The last revision at which the registry was found empty.
    let mut empty_at = None;
    while let Ok(status) = agent.node().status().await {
        let lost_at = agent.leadership.borrow().lost_at.unwrap_or_else(|| agent.node().uptime());
        let lost_at = status.leader.is_none().then_some(lost_at);
        let is_time_held = agent.node().held_time().is_some();
        let now = Leadership { leader: status.leader, term: status.term, lost_at, is_time_held };
        agent.leadership.send_if_modified(|known| std::mem::replace(known, now) != now);
        if !has_view && now.leader == Some(agent.me()) && empty_at != Some(status.revision) {
            let all = RangeRequest::of(layout::everything());
            let count = RangeRequest { serializable: true, count_only: true, ..all };
            match agent.node().read(count).await {
                Ok(Ranged::Answer { range, .. }) if range.count == 0 => {
                    empty_at = Some(range.revision);
                }
                Ok(_) => {
                    has_view = true;
                    start_view(&agent);
                }
                Err(_) => {}
            }
        }
        // A leader without a view waits for the registry's first key.
        let subjects = if has_view { Changing::CLUSTER } else { Changing::STORAGE };
        agent.node().rest(LEADERSHIP_EVERY, subjects).await;
    }
}

async fn lead(agent: Arc<Agent>) {
    let mut leadership = agent.leadership();
    loop {
        let Leadership { leader, is_time_held, .. } = *leadership.borrow_and_update();
        let leads = leader == Some(agent.me());
        let timers = async {
            if leads && !is_time_held {
                join(leases::expire_hosts(&agent), compact_history(&agent)).await;
            }
        };
        let duties = async {
            match leader {
                Some(_) => join(run_duties(&agent, leads, is_time_held), timers).await,
                None => pending().await,
            }
        };
        until(duties, leadership.changed()).await;
    }
}

/// Never returns.
async fn compact_history(agent: &Agent) {
    let (mut retention, node) = (Retention::default(), agent.node());
    loop {
        let (revision, replaced_bytes) =
            agent.read(|view| (view.revision(), view.replaced_bytes()));
        let at_ms = node.uptime().as_millis() as u64;
        if let Some(due) = retention.due(Sample { at_ms, revision, replaced_bytes }) {
            match compact(agent, due.revision).await {
                Ok(true) => retention.compacted(due),
                Ok(false) => {}
                Err(error) => {
                    tracing::debug!(%error, "the registry's history is not compacted yet")
                }
            }
        }
        node.next_round(SAMPLE_EVERY).await;
    }
}

/// Returns whether the compaction has reached the revision. A change feed may hold it back.
async fn compact(agent: &Agent, revision: Revision) -> Result<bool, Error> {
    agent.node().command(Command::CompactPrefix(revision)).await?;
    Ok(agent.node().history(None).await?.prefix_compaction.0 >= revision)
}

/// Never returns. A duty that fails is due again in the next round.
async fn run_duties(agent: &Arc<Agent>, leads: bool, is_time_held: bool) {
    let pause_min = if leads { DUTIES_EVERY } else { DUTIES_EVERY_MAX };
    let mut due_before = SortedSet::new();
    let (mut duties, node) = (Duties::new(TOMBSTONES_MAX), agent.node());
    loop {
        let search_began = node.uptime();
        let now_ms = || if is_time_held { 0 } else { node.uptime().as_millis() as u64 };
        let mut due = agent.read(|view| duties.due(view, now_ms()));
        let searched = node.uptime().saturating_sub(search_began);
        let pause = (searched * DUTIES_PAUSE_FACTOR).clamp(pause_min, DUTIES_EVERY_MAX);
        let is_done = due.is_empty() && !duties.has_timers();
        if !leads {
            let earlier = std::mem::replace(&mut due_before, due.iter().cloned().collect());
            due.retain(|duty| earlier.contains(duty));
        }
        execute(agent, due).await;
        node.rest_if(is_done, pause, Changing::STORAGE).await;
    }
}

/// Makes the writes of some duties, and waits for all of them.
pub(crate) async fn execute(agent: &Arc<Agent>, due: Vec<Duty>) {
    let in_flight = Arc::new(Semaphore::new(DUTIES_IN_FLIGHT_MAX as usize));
    for duty in due {
        let (permit, writer) = (in_flight.clone().acquire_owned().await, agent.clone());
        agent.node().spawn("registry duties", async move {
            if let Err(error) = writer.write(Write::Duty(duty), Authority::Node).await {
                tracing::debug!(%error, "a duty of the service registry has failed");
            }
            drop(permit);
        });
    }
    drop(in_flight.acquire_many(DUTIES_IN_FLIGHT_MAX).await);
}
