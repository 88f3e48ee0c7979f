//! Merges pipelines across shards into one *series*: steps that an event loop executes in their order, each in one shard.
//!
//! The steps visit the shards in turn, round after round. A write joins the first step of its shard that is not before the step
//! of its pipeline's previous write. So each prefix of the series holds a prefix of each pipeline. The number of steps depends on
//! the longest pipeline, and hardly on the number of pipelines. All reads of a series see one moment, so they need one round.

use std::vec;

use quorate_redis::command::{SHORT_BATCH_BYTES, VALUE_BYTES_MAX, WORK_BYTES_MAX};
use quorate_redis::{Command, Reply, SlotRange};

/// The most writes of a step. They stay within the limit of a transaction, even if each replaces a value of the greatest length.
const WRITES_MAX: usize = 120;
const _: () = assert!((WRITES_MAX as u64 + 1) * VALUE_BYTES_MAX as u64 <= WORK_BYTES_MAX);
/// The most reads of a step. Their replies end at [`SHORT_BATCH_BYTES`].
const READS_MAX: usize = 256;
/// The most steps, including the empty ones.
const STEPS_MAX: usize = 4096;

/// See the module.
pub struct Series {
    shards: Vec<SlotRange>,
    is_read: bool,
    /// The commands of each step. Step `n` is for shard `n` modulo the number of shards.
    steps: Vec<Vec<Command>>,
    /// The step of each command, pipeline after pipeline.
    places: Vec<u16>,
    /// Where each pipeline ends in `places`.
    ends: Vec<usize>,
    /// The steps that were sent.
    sent: Vec<usize>,
}

impl Series {
    /// An empty series of reads or of writes, over shards that are given in the order of their slots.
    pub fn new(shards: Vec<SlotRange>, is_read: bool) -> Self {
        let (steps, places, ends, sent) = Default::default();
        Series { shards, is_read, steps, places, ends, sent }
    }

    /// Whether a short command can be in a series of reads, or in one of writes.
    pub fn takes(command: &Command, is_read: bool) -> bool {
        match command.unwrapped().1 {
            Command::Get { .. } => is_read,
            Command::Set(set) => !is_read && !set.gives_old,
            _ => false,
        }
    }

    /// Adds a pipeline whose commands the series [takes](Series::takes). The end of a long one may be left out.
    pub fn add(&mut self, pipeline: Vec<Command>) {
        let (count, mut earliest) = (self.shards.len(), 0);
        let length_max = if self.is_read { READS_MAX } else { WRITES_MAX };
        for command in pipeline {
            let Some(slot) = command.slot() else { break };
            let shard = self.shards.partition_point(|it| it.last < slot);
            if !self.shards.get(shard).is_some_and(|it| it.contains(slot)) {
                break;
            }
            let mut place = earliest - earliest % count + shard;
            while place < earliest || self.steps.get(place).is_some_and(|it| it.len() >= length_max)
            {
                place += count;
            }
            if place >= STEPS_MAX {
                break;
            }
            if place >= self.steps.len() {
                self.steps.resize_with(place + 1, Vec::new);
            }
            let step = &mut self.steps[place];
            if self.is_read && step.is_empty() {
                step.push(Command::KEEP_SHORT);
            }
            step.push(command);
            self.places.push(place as u16);
            earliest = if self.is_read { 0 } else { place };
        }
        self.ends.push(self.places.len());
    }

    /// Takes the steps that have commands, each with the slots of its shard.
    pub fn send(&mut self) -> Vec<(SlotRange, Command)> {
        self.sent = (0..self.steps.len()).filter(|it| !self.steps[*it].is_empty()).collect();
        let wrap = if self.is_read { Command::Batch } else { Command::Transaction };
        let step = |place: &usize| {
            (self.shards[place % self.shards.len()], wrap(std::mem::take(&mut self.steps[*place])))
        };
        self.sent.iter().map(step).collect()
    }

    /// How many commands of each pipeline are in the series.
    pub fn lengths(&self) -> impl Iterator<Item = usize> {
        let starts = [&0].into_iter().chain(&self.ends);
        self.ends.iter().zip(starts).map(|(end, start)| end - start)
    }

    /// Divides the replies to the first steps. Each pipeline gets those to its first commands; its other writes did not happen.
    pub fn receive(&self, of_steps: Vec<Reply>) -> Vec<Vec<Reply>> {
        let mut steps = vec![vec::IntoIter::default(); self.steps.len()];
        for (place, reply) in self.sent.iter().zip(of_steps) {
            let Reply::List(replies) = reply else { break };
            steps[*place] = replies.into_iter();
            if self.is_read {
                steps[*place].next();
            }
        }
        let mut places = self.places.iter();
        let replies_of = |length: usize| {
            let (mut replies, mut bytes, mut has_ended) = (Vec::with_capacity(length), 0, false);
            for place in places.by_ref().take(length) {
                // A reply behind the end is taken too, because the next one in its step is another pipeline's.
                let reply = steps[usize::from(*place)].next();
                bytes += reply.as_ref().map_or(0, Reply::bytes);
                // No pool counts the replies before the client's output does.
                has_ended |= bytes > SHORT_BATCH_BYTES;
                match reply {
                    Some(reply) if !has_ended && !reply.is_redirect() => replies.push(reply),
                    _ => has_ended = true,
                }
            }
            replies
        };
        self.lengths().map(replies_of).collect()
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use quorate_redis::Slot;
    use quorate_redis::command::Set;

    use super::*;

    /// Of four shards, the tags `b`, `c`, `d` and `a` are in the first to the last.
    fn series(is_read: bool, pipelines: &[&str]) -> Series {
        let slot = |number| Slot::new(number).unwrap();
        let shard = |it: u16| SlotRange { first: slot(it << 12), last: slot((it << 12) + 4095) };
        let mut series = Series::new((0..4).map(shard).collect(), is_read);
        for (number, tags) in pipelines.iter().enumerate() {
            let command = |(place, tag)| {
                let key = Bytes::from(format!("{{{tag}}}{number}:{place}"));
                let (value, expiry, condition) = Default::default();
                match is_read {
                    true => Command::Get { key },
                    false => Command::Set(Set { key, value, expiry, condition, gives_old: false }),
                }
            };
            series.add(tags.chars().enumerate().map(command).collect());
        }
        series
    }

    /// Answers each command with its key.
    fn echo((slots, step): &(SlotRange, Command)) -> Reply {
        step.for_each_slot(&mut |slot| assert!(slots.contains(slot)));
        let key = |command: &Command| match command {
            Command::Get { key } | Command::Set(Set { key, .. }) => Reply::Value(key.slice(3..)),
            _ => Reply::Integer(0),
        };
        Reply::List(step.commands().iter().map(key).collect())
    }

    fn assert_prefixes(received: &[Vec<Reply>]) {
        for (number, replies) in received.iter().enumerate() {
            let key = |place| Reply::Value(format!("{number}:{place}").into());
            assert_eq!(*replies, Vec::from_iter((0..replies.len()).map(key)));
        }
    }

    #[test]
    fn each_prefix_of_the_steps_has_a_prefix_of_each_pipeline_and_no_other_write() {
        let mut series = series(false, &["bcdabcda", "adcb", &"b".repeat(300), "ddbbaacc"]);
        let steps = series.send();
        for executed in 0..=steps.len() {
            let received = series.receive(steps[..executed].iter().map(echo).collect());
            assert_prefixes(&received);
            let writes: usize = steps[..executed].iter().map(|it| it.1.commands().len()).sum();
            assert_eq!(received.iter().map(Vec::len).sum::<usize>(), writes);
        }
        assert!(steps.iter().all(|it| it.1.commands().len() <= WRITES_MAX));
    }

    #[test]
    fn many_pipelines_need_no_more_steps_than_one_and_reads_need_one_for_each_shard() {
        let steps = |is_read, count| series(is_read, &vec!["adcbadcb"; count]).send().len();
        assert_eq!([steps(false, 1), steps(false, 100), steps(true, 100)], [8, 8, 4]);
    }

    #[test]
    fn a_read_without_a_reply_ends_only_its_own_pipeline() {
        let mut series = series(true, &["bab", "bb"]);
        let steps = series.send();
        let received = series.receive(vec![echo(&steps[0])]);
        assert_prefixes(&received);
        assert_eq!([received[0].len(), received[1].len()], [1, 2]);
    }
}
