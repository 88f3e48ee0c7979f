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

use quorate_core::{RequestId, UnixMillis};
pub use quorate_eventual as machine;
use quorate_eventual::{Eventual, Request};
pub use quorate_multiraft::EVENTUAL;
use quorate_multiraft::directory::Directory;
use quorate_multiraft::{Context, Host, ROOT};
pub use quorate_redis_eventual::{Change, EventualRequest, EventualResponse};
use quorate_root::levels;

use crate::Node;
use crate::node::Models;
pub use backup::{count_keys, restore};
pub(crate) use hosting::EventualHost;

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
                    cx.host.note_time(*now);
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
        host.cluster_time().unwrap_or(steady)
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
