//! Scripts that meet a lock on a key which they have not declared. They wait for that lock, as ordinary requests do.
//!
//! As a transaction, such a script would lock the key itself. The next scripts would meet that lock and become transactions too,
//! so one slow script would end all rounds on a busy key.

use std::cell::RefCell;

use quorate_core::{GroupId, RequestId};
use quorate_multiraft::Context;
use quorate_redis::footprint::Footprint;
use quorate_redis::{Command, Refusal, Reply};

use super::Held;
use crate::Slots;
use crate::locks::Locks;

/// The keys that each request of a round has used while the shard had locks.
#[derive(Default)]
pub(super) struct Uses(RefCell<Vec<Use>>);

#[derive(Default)]
struct Use {
    /// A request waits for all of these. Otherwise two keys that are locked in turn could starve it.
    keys: Footprint,
    has_met_lock: bool,
}

impl Uses {
    pub(super) fn begin_request(&self) {
        self.0.borrow_mut().push(Use::default());
    }

    /// As [`Locks::try_use`], for a command of the present request.
    pub(super) fn try_use(&self, locks: &mut Locks, command: &Command) -> bool {
        let is_free = locks.try_use(command);
        if let Some(used) = self.0.borrow_mut().last_mut().filter(|_| !locks.is_empty()) {
            used.keys.add(command);
            used.has_met_lock |= !is_free;
        }
        is_free
    }

    /// Returns the calls that get a reply, and those replies. The others are added to `locked_out`.
    pub(super) fn separate(
        self,
        evaluated: impl Iterator<Item = (Held, Reply)>,
        locked_out: &mut Vec<(Held, Footprint)>,
    ) -> (Vec<Held>, Vec<(RequestId, Reply)>) {
        let (mut calls, mut replies) = (Vec::new(), Vec::new());
        for ((call, mut reply), used) in evaluated.zip(self.0.into_inner()) {
            if used.has_met_lock && withdraw_redirect(&call.command, &mut reply) {
                let mut keys = Footprint { writes: !call.command.is_read(), ..used.keys };
                keys.add(&call.command);
                locked_out.push((call, keys));
            } else {
                replies.push((call.id, reply));
                calls.push(call);
            }
        }
        (calls, replies)
    }
}

impl Slots {
    pub(super) fn park_locked_calls(&mut self, group: GroupId, cx: &mut Context<'_>) {
        let Some(replica) = self.shards.get_mut(group) else { return };
        for (Held { id, command, .. }, keys) in
            std::mem::take(&mut replica.state.scripts.locked_out)
        {
            let Some(origin) = self.shards.origin(id) else { continue };
            self.cancel_step(group, id);
            self.park_at_lock(group, origin, command, keys, cx);
        }
    }
}

/// Ends a batch before the command that has met the lock, so its sender repeats the rest. Returns whether nothing of the request
/// has happened. A signature must stay with its command, so a signed batch keeps its redirect.
fn withdraw_redirect(request: &Command, reply: &mut Reply) -> bool {
    let redirect = Reply::Refused(Refusal::OtherShard);
    match (request, reply) {
        (Command::Batch(commands), Reply::List(replies)) => {
            !commands.iter().any(Command::is_signature)
                && replies.pop_if(|last| *last == redirect).is_some()
                && replies.is_empty()
        }
        (_, reply) => *reply == redirect,
    }
}
