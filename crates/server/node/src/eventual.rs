//! The node's part in eventual keys: their requests, and the changes of their prefixes in root's directory.
//!
//! | file | what it does |
//! |---|---|
//! | `eventual/hosting.rs` | runs the machine of `quorate-eventual` on the node's log, envelopes and timers |
//! | `eventual/care.rs` | lets the process look after its engine, as after that of a replica |
//! | `eventual/backup.rs` | turns its engine into chunks, and back |

mod backup;
mod care;
mod hosting;

use std::sync::Arc;

use quorate_core::{RequestId, UnixMillis};
pub use quorate_eventual as machine;
use quorate_eventual::{Eventual, Request, Response, Space, Stats};
pub use quorate_multiraft::EVENTUAL;
use quorate_multiraft::directory::{Directory, EventualPrefix, EventualRefusal};
use quorate_multiraft::{Context, Host, ROOT};
use quorate_root::levels;

use crate::Node;
use crate::node::Models;
use crate::service::NodeResponse;
pub use backup::{count_keys, holding_of, restore};
pub(crate) use hosting::EventualHost;

/// A request about eventual keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EventualRequest {
    /// To the machine. A time in it is the node's [steady time](crate::clock). The answer is [`EventualResponse::Keys`].
    Keys(Request),
    /// Propose a change of the directory that this node has. The answer is [`NodeResponse::Done`], as to any change of it, or
    /// says why nothing was proposed.
    Change(Change),
    /// Give the directory, once its version is not this one. After a start, root first applies all that its log has committed.
    Directory {
        /// The version that the caller has.
        known: Option<u64>,
    },
    /// Give the machine's [`EventualResponse::Stats`].
    Stats {
        /// Whether the disk or the quota is used up.
        space: Space,
    },
}

/// A step of a declaration. [`Directory`] has a method for each.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Adds a pending prefix.
    Declare(EventualPrefix),
    /// Says whether a pending prefix was empty after all Redis shards had begun to refuse its keys.
    Decide(EventualPrefix, bool),
    /// Drops a withdrawn prefix, after all Redis shards were told.
    Drop(EventualPrefix),
    /// Says that all Redis shards of a directory with this last raised token were told.
    Confirm(u64),
}

/// The answer to an [`EventualRequest`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EventualResponse {
    /// The machine's answer.
    Keys(Response),
    /// The directory has the change already, or the change is out of date.
    Unchanged,
    /// Some member does not know eventual keys yet.
    BeforeUpgrade,
    /// The declaration is invalid.
    Refused(EventualRefusal),
    /// The directory.
    Directory(Arc<Directory>),
    /// None while the node has no machine.
    Stats(Option<Stats>),
}

impl From<EventualResponse> for NodeResponse {
    fn from(response: EventualResponse) -> Self {
        NodeResponse::Eventual(Box::new(response))
    }
}

impl Node {
    /// The machine of eventual keys. There is none until a prefix is declared.
    pub fn eventual(&self) -> Option<&Eventual> {
        self.models.eventual.machine.as_ref()
    }
}

impl Models {
    /// Returns the answer if it is known now.
    pub(crate) fn ask_eventual(
        &mut self,
        id: RequestId,
        request: EventualRequest,
        cx: &mut Context<'_>,
    ) -> Option<EventualResponse> {
        match request {
            EventualRequest::Keys(mut request) => {
                if let Request::Key { now, .. } = &mut request {
                    self.slots.note_time(*now);
                    *now = self.eventual_time(*now, cx.host);
                }
                self.eventual.ask(id, request, cx)
            }
            EventualRequest::Change(change) => self.change_prefixes(id, change, cx),
            EventualRequest::Directory { known } => {
                self.eventual.watchers.push((id, known));
                None
            }
            EventualRequest::Stats { space } => {
                let machine = self.eventual.machine.as_mut();
                Some(EventualResponse::Stats(machine.map(|machine| {
                    machine.set_space(space);
                    machine.stats()
                })))
            }
        }
    }

    /// The next directory, if this node leads root and the members or their zones have changed.
    pub(crate) fn due_ring(&self, host: &Host) -> Option<Directory> {
        let root = self.roots.0.get(&ROOT).filter(|root| root.raft().is_leader())?;
        let has_zones = root.store().level() >= levels::RING_ZONES;
        host.directory().due_ring(root.raft().committed_membership(), has_zones)
    }

    pub(crate) fn note_eventual_time(&mut self, steady: UnixMillis, host: &Host) {
        if self.eventual.machine.is_some() {
            let now = self.eventual_time(steady, host);
            self.eventual.machine.iter_mut().for_each(|machine| machine.note_time(now));
        }
    }

    /// Lets the machine and the watchers follow the directory. This runs at each step.
    pub(crate) fn run_eventual(&mut self, cx: &mut Context<'_>) {
        self.eventual.follow(cx);
        let directory = cx.host.directory();
        let is_due = |(_, known): &(RequestId, Option<u64>)| *known != Some(directory.version);
        // Clients are admitted without a majority from here on, by the users that root has. So it must have all that it had.
        let has_caught_up = |root: &crate::Shard| {
            root.why_unusable().is_none() && root.applied() >= root.raft().commit()
        };
        if self.eventual.watchers.iter().any(is_due)
            && self.roots.0.get(&ROOT).is_some_and(has_caught_up)
        {
            for (id, _) in self.eventual.watchers.extract_if(.., |it| is_due(it)) {
                self.answers.push((id, EventualResponse::Directory(directory.clone()).into()));
            }
        }
    }

    /// Cluster time. A node that has started alone has only its own.
    fn eventual_time(&self, steady: UnixMillis, host: &Host) -> UnixMillis {
        self.slots.cluster_time(host).unwrap_or(steady)
    }

    fn change_prefixes(
        &mut self,
        id: RequestId,
        change: Change,
        cx: &mut Context<'_>,
    ) -> Option<EventualResponse> {
        let Some(root) =
            self.roots.0.get_mut(&ROOT).filter(|root| root.store().level() >= levels::EVENTUAL)
        else {
            return Some(EventualResponse::BeforeUpgrade);
        };
        let directory = cx.host.directory();
        let next = match change {
            Change::Declare(prefix) => {
                let members = root.raft().committed_membership();
                match directory.declare_eventual(&prefix, members) {
                    Ok(next) if root.store().level() >= levels::RING_ZONES => {
                        next.map(|next| next.with_ring_zones(members))
                    }
                    Ok(next) => next,
                    Err(refusal) => return Some(EventualResponse::Refused(refusal)),
                }
            }
            Change::Decide(prefix, is_empty) => directory.decide_eventual(&prefix, is_empty),
            Change::Drop(prefix) => directory.drop_eventual(&prefix),
            Change::Confirm(token) => directory.confirm_eventual(token),
        };
        let Some(next) = next else { return Some(EventualResponse::Unchanged) };
        root.submit(id, root.plan(Ok(next)), cx);
        None
    }
}
