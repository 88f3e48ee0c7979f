//! Lets a duty *rest* while nothing that it reads is changing, so that an idle node does not poll itself.
//!
//! Each event loop knows what is [`Changing`] in it, and a task on that loop's thread carries this to the process. A duty that
//! has nothing left to do calls [`LocalNode::rest`] in place of `next_round`. It then polls as usual during changes, and sleeps
//! between them.
//!
//! A resting duty sees a change no later than a polling one. A loop reports the first change at its next tick, or sooner, and
//! no duty that depends on ticks has a shorter period. A subject then counts as changing for [`SETTLES_AFTER`]. That time covers
//! the state that other duties derive from the change, and a change during the duty's own round. No rest is longer than
//! [`REST_MAX`], so a change that no loop reports is only seen late.

use std::ops::BitOr;
use std::time::Duration;

use futures_util::future::BoxFuture;
use quorate_multiraft::EventLoop;
use quorate_root::error::Error;
use tokio::sync::watch;

use crate::event_loops::TELL_EVERY;
use crate::{LocalNode, calls, until};

/// For how long a subject counts as changing after its last change. It is longer than the period of any duty that rests.
pub const SETTLES_AFTER: Duration = Duration::from_secs(2);
/// The longest rest.
pub const REST_MAX: Duration = Duration::from_secs(5);
const NAME: &str = "changes in loops";

/// A set of the subjects that duties read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Changing(u8);

/// What each event loop has last reported.
#[derive(Debug)]
pub(crate) struct LoopChanges(watch::Sender<Vec<Changing>>);

calls! {
    /// Waits until other subjects than these are changing in a loop.
    AwaitChanging(Changing) -> Changing, urgent;
}

impl Changing {
    /// No subject.
    pub const NOTHING: Self = Changing(0);
    /// Root's leader and term, the members, the feature level and the directory. They keep changing while there is no leader.
    pub const CLUSTER: Self = Changing(1);
    /// The data, the leaders and the damage of shards. It includes each change of the cluster.
    pub const SHARDS: Self = Changing(2);
    /// All that the node stores, also in root. It includes each change of the shards.
    pub const STORAGE: Self = Changing(4);
    /// The times that root's leader counts. They keep changing while this node leads root.
    pub const LEADER_TIME: Self = Changing(8);
    /// All subjects.
    pub const ALL: Self = Changing(15);

    /// Whether the two sets have a subject in common.
    pub fn overlaps(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }
}

impl BitOr for Changing {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        Changing(self.0 | other.0)
    }
}

impl Default for LoopChanges {
    /// No duty rests until the first loop has reported.
    fn default() -> Self {
        LoopChanges(watch::Sender::new(vec![Changing::ALL]))
    }
}

impl LoopChanges {
    fn set(&self, event_loop: EventLoop, changing: Changing) {
        let place = event_loop.0 as usize;
        self.0.send_modify(|of_loops| {
            of_loops.resize(of_loops.len().max(place + 1), Changing::ALL);
            of_loops[place] = changing;
        });
    }
}

impl LocalNode {
    /// Whether any of these subjects has changed lately.
    pub fn is_changing(&self, subjects: Changing) -> bool {
        self.loop_state().changes.0.borrow().iter().any(|it| it.overlaps(subjects))
    }

    /// As `next_round`, but then also waits until one of the subjects is changing.
    pub fn rest(&self, period: Duration, subjects: Changing) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.next_round(period).await;
            if !self.is_changing(subjects) {
                let mut reports = self.loop_state().changes.0.subscribe();
                let has_changed = |all: &Vec<Changing>| all.iter().any(|it| it.overlaps(subjects));
                let change = async { reports.wait_for(has_changed).await.is_ok() };
                until(self.next_round(REST_MAX), change).await;
            }
        })
    }

    /// As [`LocalNode::rest`] if the duty has nothing left to do, and as `next_round` otherwise.
    pub fn rest_if(&self, is_done: bool, period: Duration, on: Changing) -> BoxFuture<'_, ()> {
        if is_done { self.rest(period, on) } else { self.next_round(period) }
    }
}

/// Follows all loops until the node stops.
pub fn start(node: &LocalNode) {
    node.spawn(NAME, follow(node.clone(), EventLoop::FIRST));
    let local = node.clone();
    node.spawn(NAME, async move {
        local.loops_started().await;
        for other in local.loops().skip(1) {
            local.spawn_on(other, NAME, Box::pin(follow(local.clone(), other)));
        }
    });
}

/// A loop that fails to answer counts as changing. So the duties of a stopped node wake up, and end.
async fn follow(node: LocalNode, event_loop: EventLoop) {
    let (changes, mut known) = (&node.loop_state().changes, Changing::ALL);
    changes.set(event_loop, known);
    loop {
        let answer = node.call_loop(event_loop, AwaitChanging(known)).await;
        known = *answer.as_ref().unwrap_or(&Changing::ALL);
        changes.set(event_loop, known);
        match answer {
            Ok(_) => {}
            Err(Error::Stopped) => return,
            Err(_) => node.sleep(TELL_EVERY).await,
        }
    }
}
