//! Reserves memory for the replies of a pipeline before the shards build them.
//!
//! While the node has ample memory, a read reserves for the longest reply. Otherwise it is sent with [`Command::KEEP_SHORT`]: the
//! shard leaves a long reply out, and tells its size. That read then waits for so much memory, and is sent again.
//!
//! A read across shards is measured when its reply arrives. A reply that does not fit is dropped, and the read waits too.
//!
//! Writes and scripts cannot be repeated. A batch with them waits for the size that [its keys predict](super::long_keys).
//! Without a prediction it passes a [window](ReplyWindow), so that a burst cannot build many long replies together.
//! Its replies are counted when they arrive. If that has overdrawn the pool, further ones wait for room for the longest value.

use std::sync::Arc;

use quorate_frontend::memory::{MEMORY_WITHIN, ReplyWindow, SMALL_BYTES};
use quorate_redis::command::{SHORT_BATCH_BYTES, VALUE_BYTES_MAX};
use quorate_redis::{Command, Reply, Slot};

use super::{Outcome, Part, Pipeline, batch};
use crate::keyspace::{Keyspace, Unavailable};
use crate::service::Service;

impl Pipeline {
    /// The same pipeline, with its replies in the service's pool.
    pub(crate) fn within(mut self, service: &Service) -> Self {
        self.skip_leaders(service);
        for command in self.parts.iter().flat_map(|part| part.command.commands()) {
            let bytes = command.bytes();
            if bytes > SHORT_BATCH_BYTES {
                service.long_keys.note(command, bytes);
            }
        }
        let memory = Some(service.reply_memory.reservation());
        Pipeline { memory, long_keys: Some(service.long_keys.clone()), ..self }
    }

    /// The window that the next batch must pass, if a long reply could not be left out.
    pub(super) fn window(&self) -> Option<&Arc<ReplyWindow>> {
        let keys = self.long_keys.as_ref()?;
        (self.parts.iter().any(may_be_long) && !can_keep_short(&self.parts)).then_some(&keys.window)
    }

    /// The memory that the next batch waits for. It is 0 if the replies are probably short, or can be left out.
    pub(super) fn predict(&mut self) -> usize {
        let (Some(keys), Some(memory)) = (&self.long_keys, &self.memory) else { return 0 };
        if can_keep_short(&self.parts) {
            return 0;
        }
        let parts = self.parts.iter().filter(|part| may_be_long(part));
        let bytes: usize = parts.map(|part| keys.predict(&part.command)).sum();
        if bytes <= SHORT_BATCH_BYTES {
            return 0;
        }
        self.has_prediction = true;
        bytes.min(keys.longest_bytes()).min(memory.pool().bytes())
    }

    /// Lets a reply correct the predictions for its keys.
    pub(super) fn note_reply(&self, part: &Part, reply: &Reply) {
        let Some(keys) = &self.long_keys else { return };
        let bytes = reply.memory();
        if (bytes > SHORT_BATCH_BYTES || self.has_prediction) && may_be_long(part) {
            keys.note(&part.command, bytes);
        }
    }

    /// Releases the replies that were taken. The output must count them first, or other clients would be given their memory.
    pub(crate) fn release_taken(&mut self) {
        if let Some(memory) = &mut self.memory {
            memory.shrink_to(self.untaken_bytes);
        }
    }

    /// Sets the reservation to the replies that have arrived.
    pub(super) fn count_replies(&mut self) {
        let Some(memory) = &mut self.memory else { return };
        let bytes = self.commands.iter().map(|(_, outcome)| memory_of(outcome)).sum();
        self.untaken_bytes = if bytes > SMALL_BYTES { bytes } else { 0 };
        memory.force(self.untaken_bytes);
    }

    /// Whether the reads for so many shards must be kept short. If not, their longest replies are reserved.
    pub(super) fn must_keep_short(&mut self, shards: usize) -> bool {
        let longest = self.long_keys.as_ref().map_or(0, |keys| keys.longest_bytes());
        let bytes = self.untaken_bytes + shards * longest;
        self.memory.as_mut().is_some_and(|memory| !memory.grow_if_ample(bytes))
    }

    /// If the next command must be sent by itself, the memory that it waits for.
    pub(super) fn needed_alone(&mut self) -> Option<usize> {
        if let Some(bytes) = self.parts[0].reply_bytes.take() {
            return Some(bytes);
        }
        let pool = self.memory.as_ref()?.pool();
        if !self.parts.iter().any(may_be_long)
            || can_keep_short(&self.parts)
            || !pool.is_overdrawn()
        {
            return None;
        }
        let waits = may_be_long(&self.parts[0]) && !can_keep_short(&self.parts[..1]);
        Some(if waits { VALUE_BYTES_MAX.min(pool.bytes()) } else { 0 })
    }

    /// Has the first parts sent again, one by one, if they only read and their long reply does not fit. Returns whether it did.
    pub(super) fn defer_reads(&mut self, count: usize, reply: &Reply) -> bool {
        let Some(memory) = &mut self.memory else { return false };
        let bytes = reply.memory();
        if bytes <= SHORT_BATCH_BYTES
            || !can_keep_short(&self.parts[..count])
            || memory.grow_to(self.untaken_bytes + bytes).is_ok()
        {
            return false;
        }
        match count {
            1 => self.parts[0].reply_bytes = Some(bytes),
            _ => self.batch_max = 1,
        }
        true
    }

    /// Waits for memory for the next reply. Without it the command fails unsent, and the result is false.
    pub(super) async fn reserve_next(&mut self, bytes: usize) -> bool {
        let Some(memory) = self.memory.as_mut().filter(|_| bytes > 0) else { return true };
        let reserved = memory.wait_for(self.untaken_bytes + bytes, MEMORY_WITHIN).await;
        if let Err(refusal) = reserved {
            let part = self.parts.remove(0);
            self.fail(&part, &Unavailable::NotDone(refusal.to_string()));
        }
        reserved.is_ok()
    }
}

pub(super) fn memory_of(outcome: &Option<Outcome>) -> usize {
    if let Some(Outcome::Reply(reply)) = outcome { reply.memory() } else { 0 }
}

/// Whether the parts are plain reads of keys, of which one may have a long reply.
pub(super) fn can_keep_short(parts: &[Part]) -> bool {
    let is_plain = |Part { command, .. }: &Part| {
        command.is_read() && !command.has_call() && command.as_block().is_none()
    };
    parts.iter().all(is_plain)
        && parts.iter().any(|part| may_be_long(part) && part.command.slot().is_some())
}

fn may_be_long(part: &Part) -> bool {
    part.command.commands().iter().any(|command| command.gives_values() || command.has_call())
}

/// Sends reads, and notes the size of a long reply that the shard has left out. None if not even the first part has its reply.
pub(super) async fn ask_short(
    keyspace: &dyn Keyspace,
    slot: Slot,
    parts: &mut [Part],
) -> Option<Result<Reply, Unavailable>> {
    let mut request = batch(parts);
    let count = request.commands().len();
    let is_single = match &mut request {
        Command::Batch(reads)
        | Command::Transaction(reads)
        | Command::Guarded { commands: reads, .. } => {
            reads.insert(0, Command::KEEP_SHORT);
            false
        }
        _ => {
            request = Command::Batch(vec![Command::KEEP_SHORT, request]);
            true
        }
    };
    let mut replies = match keyspace.ask(slot, request).await {
        Ok(Reply::List(replies)) => replies.into_iter(),
        whole => return Some(whole),
    };
    let left_out = match replies.next() {
        Some(Reply::Integer(bytes @ 1..)) => Some(bytes as usize),
        _ => None,
    };
    if replies.len() == 0 || (parts.len() == 1 && replies.len() < count) {
        // A leader of an earlier version tells no size.
        parts[0].reply_bytes = left_out.or(Some(VALUE_BYTES_MAX));
        return None;
    }
    if let Some(next) = parts.get_mut(replies.len()) {
        next.reply_bytes = left_out.filter(|bytes| *bytes > SHORT_BATCH_BYTES);
    }
    if is_single { replies.next().map(Ok) } else { Some(Ok(Reply::List(replies.collect()))) }
}
