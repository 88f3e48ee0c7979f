//! The limits of a fork with a script, from feature level 21 on.
//!
//! Job libraries move a whole queue in one script. If such a script is refused, it is refused in each further try too. So a fork
//! goes beyond the fixed limits of a command, as far as it can reserve [memory](ScriptMemory). Each single write keeps its
//! limits, because the replicas apply it in one piece.

use quorate_engine::EngineError;

use super::Fork;
use crate::collection::ELEMENTS_MAX;
use crate::command::{Command, WRITTEN_BYTES_MAX};
use crate::large::overhead_bytes;
use crate::reply::{Refusal, Reply};
use crate::script::ScriptMemory;
use crate::store::execute::{BATCH_BYTES, is_too_long_to_go_on};

/// What a fork has beyond the fixed limits. Each size is 0 while it is within those.
pub(super) struct LargeData {
    memory: Box<dyn ScriptMemory>,
    written_bytes: usize,
    /// The replies of the last run, which its leader keeps.
    replied_bytes: usize,
    /// Whether those may pass the fixed limits.
    allows_long_replies: bool,
}

impl LargeData {
    /// Reserves for the writes, the replies and so many more bytes.
    fn reserve(&mut self, more: usize) -> Result<(), Refusal> {
        let fits = self.written_bytes.max(self.replied_bytes) <= self.memory.bytes_max()
            && self.memory.resize(self.written_bytes + self.replied_bytes + more);
        if fits { Ok(()) } else { Err(Refusal::ScriptMemory) }
    }
}

impl Fork {
    /// Gives it memory for a script, if its level allows that.
    pub fn use_memory(&mut self, memory: Box<dyn ScriptMemory>) {
        let large =
            LargeData { memory, written_bytes: 0, replied_bytes: 0, allows_long_replies: false };
        self.large = self.store.visits_any_number().then_some(large);
    }

    /// Whether it has such memory.
    pub fn has_memory(&self) -> bool {
        self.large.is_some()
    }

    /// Releases the replies of the last run.
    pub(super) fn begin_replies(&mut self, allows_long_replies: bool) {
        if let Some(large) = &mut self.large {
            (large.replied_bytes, large.allows_long_replies) = (0, allows_long_replies);
            large.reserve(0).ok();
        }
    }

    /// Admits the replies of a run so far. `goes_on` says whether another command follows.
    pub(super) fn admit_replies(
        &mut self,
        (bytes, elements): (usize, u64),
        goes_on: bool,
    ) -> Result<(), Refusal> {
        let bytes_max = self.store.answer_bytes_max().min(self.store.read_bytes_max);
        let is_full = match self.store.visits_any_number() {
            true => is_too_long_to_go_on(bytes, elements, bytes_max),
            false => elements > 2 * ELEMENTS_MAX,
        };
        let is_long = bytes > BATCH_BYTES + bytes_max || (goes_on && is_full);
        match self.large.as_mut().filter(|large| large.allows_long_replies) {
            Some(large) => {
                let memory = bytes + overhead_bytes(elements);
                let is_counted = is_long || memory > BATCH_BYTES + bytes_max;
                large.replied_bytes = if is_counted { memory } else { 0 };
                large.reserve(0)
            }
            None if is_long => Err(Refusal::AnswerTooLong),
            None => Ok(()),
        }
    }

    /// Admits the writes so far, whose commands take so many bytes.
    pub(super) fn admit_writes(&mut self, command_bytes: usize) -> Result<(), Refusal> {
        let Some(large) = &mut self.large else {
            let fits = command_bytes as u64 <= WRITTEN_BYTES_MAX;
            return if fits { Ok(()) } else { Err(Refusal::OverBudget) };
        };
        // A record shares a long value with its command.
        let bytes = command_bytes.max(self.store.pending.budget.charges().0 as usize);
        large.written_bytes = if bytes as u64 > WRITTEN_BYTES_MAX { bytes } else { 0 };
        large.reserve(0)
    }

    /// Repeats a read whose reply has passed the fixed limit. Its memory stays reserved until the next write or reply.
    pub(super) fn read_with_memory(&mut self, read: &Command) -> Result<Reply, EngineError> {
        let Some(large) = self.large.as_mut().filter(|large| large.allows_long_replies) else {
            return Ok(Reply::Refused(Refusal::AnswerTooLong));
        };
        let bytes = large.memory.bytes_max();
        let has_more = bytes > self.store.answer_bytes_max().min(self.store.read_bytes_max);
        if !has_more || large.reserve(bytes).is_err() {
            return Ok(Reply::Refused(Refusal::ScriptMemory));
        }
        self.store.long_read_bytes = Some(bytes);
        let reply = self.evaluate(read);
        self.store.long_read_bytes = None;
        Ok(match reply? {
            Reply::Refused(Refusal::AnswerTooLong) => Reply::Refused(Refusal::ScriptMemory),
            reply => reply,
        })
    }
}
