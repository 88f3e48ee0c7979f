//! An expiry that a client has seen stays.
//!
//! A read happens at the leader's time, and is not in the log. An entry that is in flight has an earlier time, and so may the
//! entries of the next leader. Either could extend a key that the read has found expired. But no entry takes effect before the
//! time of the store. So a read that may find something newly expired waits until an entry has moved the store to its time.
//! The same holds for the commands of a transaction across shards, which may only read.

use std::mem::take;

use quorate_core::{GroupId, RequestId, UnixMillis};
use quorate_multiraft::model::StateMachine;
use quorate_multiraft::router::Access;
use quorate_multiraft::{Context, Failure};
use quorate_redis::Command;

use crate::reads::Read;
use crate::requests::BACKGROUND;
use crate::{SlotShard, SlotState, Slots};

/// The bytes of commands that wait in one shard. The leader's pool for requests does not count those of other nodes.
const WAITING_BYTES_MAX: usize = 32 << 20;

/// What waits for the store's time.
#[derive(Default)]
pub(crate) struct Expiry {
    /// Each read with the entry that is to bring its time.
    reads: Vec<(Read, Option<RequestId>)>,
    /// The size of those reads' commands.
    bytes: usize,
    /// The last such entry, and its time.
    last_entry: Option<(RequestId, UnixMillis)>,
}

impl Expiry {
    pub(crate) fn is_idle(&self) -> bool {
        self.reads.is_empty()
    }

    /// Counts a further command, unless the limit is reached. So a single command of any size can wait.
    fn admit(&mut self, command: &Command) -> bool {
        let has_room = self.bytes < WAITING_BYTES_MAX;
        if has_room {
            self.bytes += bytes_of(command);
        }
        has_room
    }

    fn release(&mut self, command: &Command) {
        self.bytes = self.bytes.saturating_sub(bytes_of(command));
    }
}

impl SlotState {
    /// Whether a command at a time may find something expired that has not expired for the store.
    pub(crate) fn is_ahead_of_log(&self, at: UnixMillis, command: &Command) -> bool {
        self.store.may_see_expiry(at, command)
            && !self.is_mirror
            && !self.mutants.has("shows_an_expiry_without_the_log")
    }

    /// Takes a read that must wait, or refuses it if too many bytes wait. Its answer is [replaced](SlotState::replacements).
    pub(crate) fn postpone(&mut self, read: &Read) -> bool {
        let must_wait = self.is_ahead_of_log(read.at, &read.command);
        if must_wait {
            let is_full = !self.expiry.admit(&read.command);
            self.replacements.insert(read.id, is_full.then_some(Err(Failure::Overloaded)));
            if !is_full {
                self.expiry.reads.push((read.clone(), None));
            }
        }
        must_wait
    }
}

impl Slots {
    /// Answers the postponed reads whose time the store has reached, and has that of the others logged.
    pub(crate) fn advance_postponed_reads(&mut self, group: GroupId, cx: &mut Context<'_>) {
        let Some(replica) = self.shards.get_mut(group) else { return };
        for (mut read, mut entry) in take(&mut replica.state.expiry.reads) {
            // A clock that was wrong may have been set back.
            read.at = read.at.min(self.now);
            let is_due = self.shards.get(group).is_some_and(|it| read.at <= it.state.store.now());
            let waits = !is_due && self.log_time(group, read.at, &mut entry, cx);
            let Some((raft, state, answers)) = self.shards.get_mut(group).map(SlotShard::parts)
            else {
                return;
            };
            if !waits {
                state.expiry.release(&read.command);
            }
            if is_due {
                answers.push((read.id, state.query(&read, raft).map_err(Failure::Storage)));
            } else if waits {
                state.expiry.reads.push((read, entry));
            } else {
                answers.push((read.id, Err(Failure::Unavailable)));
            }
        }
    }

    /// Has an entry move the store to a time that is not after the present one. `own` is the entry that the caller waits for,
    /// once there is one. Returns whether it is of use to wait, and to call again after the next step.
    ///
    /// One such entry is in flight at a time. So the reads of many clients share it, and scripts find a moment without any entry.
    pub(crate) fn log_time(
        &mut self,
        group: GroupId,
        at: UnixMillis,
        own: &mut Option<RequestId>,
        cx: &mut Context<'_>,
    ) -> bool {
        let Some(replica) = self.shards.get(group).filter(|it| it.raft.is_leader()) else {
            return false;
        };
        let is_pending = |id| Some(id) > replica.state.applied_write && self.is_in_flight(id);
        if let Some(id) = *own {
            return is_pending(id);
        }
        if let Some((id, time)) = replica.state.expiry.last_entry.filter(|(id, _)| is_pending(*id))
        {
            *own = (time >= at).then_some(id);
            return true;
        }
        if !self.shards.can_serve(group, Access::Write) {
            return false;
        }
        // Clients wait for this entry, and no pace holds it back. So it must not take a step of a long removal.
        let is_behind = replica.state.store.was_step_long();
        let Ok((id, tick)) = self.accept(group, BACKGROUND, Command::Tick, cx) else {
            return false;
        };
        if let Some(replica) = self.shards.get_mut(group) {
            replica.state.expiry.last_entry = Some((id, self.now));
        }
        *own = Some(id);
        let command = if is_behind { Command::Transaction(Vec::new()) } else { tick };
        self.propose_command(group, id, &command, cx);
        true
    }
}

fn bytes_of(command: &Command) -> usize {
    command.commands().iter().map(Command::bytes).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn get(key_bytes: usize) -> Command {
        Command::Get { key: vec![0_u8; key_bytes].into() }
    }

    #[test]
    fn postponed_reads_are_refused_at_the_limit_until_one_is_answered() {
        let (mut expiry, long, short) = (Expiry::default(), get(WAITING_BYTES_MAX + 1), get(1));
        assert!(expiry.admit(&short));
        assert!(expiry.admit(&long));
        assert!(!expiry.admit(&short));
        expiry.release(&long);
        assert!(expiry.admit(&short));
        assert_eq!(expiry.bytes, 2);
    }
}
