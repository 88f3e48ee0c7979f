//! Predicts the replies to a script's commands, so that the script need not wait for a round trip each time.
//!
//! A prediction comes from a private copy of this node's replica of the shard, or else from `guesses.rs`. The commands go to
//! the leaders later, in batches. The transaction commits only if each real reply equals its prediction, so a stale replica or
//! a bad guess costs time, and never safety.

use std::mem::take;

use quorate_redis::footprint::Footprint;
use quorate_redis::{Command, Reply, SlotRange};

use crate::guesses::Guesses;
use crate::{Cluster, Permit, ReplicaCopy};

/// After so many bytes of commands and replies, the leaders verify the predictions.
const BATCH_BYTES: usize = 512 << 10;
/// The memory that a command takes beside its bytes. So a batch has at most 1,024 commands.
const OVERHEAD_BYTES: usize = 512;
/// Memory is reserved in such steps.
const STEP_BYTES: usize = 1 << 20;

/// The predictions of one transaction. The default predicts nothing.
#[derive(Default)]
pub struct Predictor {
    /// The participants in their order; none while nothing is predicted.
    shards: Vec<Shard>,
    pub(crate) guesses: Guesses,
    /// The predictions that the attempt has not queued yet.
    pub(crate) unqueued: Vec<Prediction>,
    pub(crate) unverified_bytes: usize,
    /// The memory of the writes to the copies.
    written_bytes: usize,
    /// One permit for each step of memory.
    memory: Vec<Permit>,
}

pub(crate) struct Prediction {
    /// The place of the command's shard among the participants.
    pub(crate) place: usize,
    pub(crate) command: Command,
    pub(crate) reply: Reply,
}

struct Shard {
    slots: SlotRange,
    copy: Option<ReplicaCopy>,
    /// The writes that went straight to the leader. The copy executes them before its next prediction.
    missed: Vec<Command>,
}

impl Predictor {
    /// Predicts the reply to a script's command, and keeps the command for its leader. After `None`, the script must give the
    /// command to the coordinator.
    pub fn predict(&mut self, command: &Command) -> Option<Reply> {
        let (place, reply) = self.foresee(command)?;
        self.unqueued.push(Prediction { place, command: command.clone(), reply: reply.clone() });
        Some(reply)
    }

    pub(crate) fn add_shard(&mut self, slots: SlotRange, copy: Option<ReplicaCopy>) {
        self.shards.push(Shard { slots, copy, missed: Vec::new() });
    }

    /// Predicts nothing more in this attempt. While a copy lives, writes to its replica cost more.
    pub(crate) fn stop(&mut self) {
        self.shards.clear();
        self.unqueued.clear();
        self.guesses.end_attempt();
        (self.unverified_bytes, self.written_bytes) = (0, 0);
    }

    /// Whether the leaders must verify a batch before the next prediction.
    pub(crate) fn is_batch_full(&self) -> bool {
        self.unverified_bytes >= BATCH_BYTES
    }

    /// Whether some participant has no copy here.
    pub(crate) fn lacks_a_copy(&self) -> bool {
        self.shards.iter().any(|shard| shard.copy.is_none())
    }

    /// Counts the copies and the guesses against the node's memory, and drops them in a shortage.
    pub(crate) fn reserve_memory(&mut self, cluster: &impl Cluster) {
        while self.memory.len() < (self.written_bytes + self.guesses.bytes()) / STEP_BYTES {
            match cluster.spare_memory(STEP_BYTES) {
                Some(permit) => self.memory.push(permit),
                None => *self = Predictor::default(),
            }
        }
    }

    /// The place of a command's shard, and the predicted reply. The caller must send the command there.
    pub(crate) fn foresee(&mut self, command: &Command) -> Option<(usize, Reply)> {
        let place = self.place_of(command).filter(|_| !self.is_batch_full())?;
        let shard = &mut self.shards[place];
        let reply = match shard.copy {
            Some(_) => shard.execute(command)?,
            None => self.guesses.guess(command)?,
        };
        let bytes = command.bytes() + OVERHEAD_BYTES;
        self.unverified_bytes += bytes + reply.memory();
        if !command.is_read() {
            self.written_bytes += bytes;
        }
        Some((place, reply))
    }

    /// Notes a command that goes to a participant without a prediction.
    pub(crate) fn note_unpredicted(&mut self, place: usize, command: &Command) {
        if !self.has_copy(place) || command.is_read() || command.as_message().is_some() {
            return;
        }
        if self.place_of(command) == Some(place) {
            self.written_bytes += command.bytes() + OVERHEAD_BYTES;
            self.shards[place].missed.push(command.clone());
        } else {
            self.shards[place].copy = None;
        }
    }

    pub(crate) fn has_copy(&self, place: usize) -> bool {
        self.shards.get(place).is_some_and(|shard| shard.copy.is_some())
    }

    /// None unless the reply depends only on named keys of one participant.
    fn place_of(&self, command: &Command) -> Option<usize> {
        if self.shards.is_empty()
            || command.as_message().is_some()
            || command.has_call()
            || command.asks_about_accesses()
        {
            return None;
        }
        let Footprint { keys, is_whole, .. } = Footprint::of(command);
        let (first, last) = (keys.first()?.slot(), keys.last()?.slot());
        let place = self.shards.partition_point(|shard| shard.slots.last < last);
        (self.shards.get(place)?.slots.contains(first) && !is_whole).then_some(place)
    }
}

impl Shard {
    /// Executes a command on the copy. A copy that cannot follow a write is dropped.
    fn execute(&mut self, command: &Command) -> Option<Reply> {
        let mut copy = self.copy.take()?;
        if !self.missed.is_empty() {
            copy(&take(&mut self.missed))?;
        }
        let reply = copy(std::slice::from_ref(command));
        self.copy = (reply.is_some() || command.is_read()).then_some(copy);
        reply
    }
}
