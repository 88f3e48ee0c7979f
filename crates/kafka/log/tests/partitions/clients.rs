//! The producers and consumers of one partition. Producers pipeline and retry, and their requests may get lost or come late.

use std::collections::BTreeSet;
use std::ops::Range;

use quorate_core::GroupId;
use quorate_kafka_log::{Command, Found, Refusal, Reply, Request, Target};
use quorate_multiraft::Failure;
use quorate_sim::Rng;

use crate::history::{History, batch_of, records_in};

const IN_FLIGHT_MAX: usize = 5;

pub(crate) struct PartitionClients {
    pub(crate) group: GroupId,
    pub(crate) history: History,
    last_id: i64,
    /// How many times larger than usual the records are.
    scale: usize,
    producers: [Producer; 3],
}

#[derive(Default)]
struct Producer {
    /// The ids in each batch, and its sequence number.
    batches: Vec<(Range<i64>, i32)>,
    unacknowledged: BTreeSet<usize>,
}

/// What a request was for.
pub(crate) enum Asked {
    /// `is_oldest` says that all earlier batches were acknowledged.
    Sequenced {
        producer: usize,
        batch: usize,
        is_oldest: bool,
    },
    Once(Range<i64>),
    Fetch(i64),
    End {
        at_least: i64,
    },
    Other,
}

impl PartitionClients {
    pub(crate) fn new(group: GroupId, is_compacted: bool, scale: usize) -> Self {
        let mut history = History::default();
        history.is_compacted = is_compacted;
        PartitionClients { group, history, last_id: 0, scale, producers: Default::default() }
    }

    pub(crate) fn is_done(&self) -> bool {
        self.producers.iter().all(|it| it.unacknowledged.is_empty())
    }

    /// The next request. At the end there are only retries.
    pub(crate) fn next(&mut self, rng: &mut Rng, is_ending: bool) -> Option<(Request, Asked)> {
        let (end, leader_epoch) = (self.history.end_offset, -1);
        let (command, asked) = match rng.below(20) {
            draw if draw < 9 || is_ending => self.produce(rng, is_ending)?,
            9..12 if !self.history.is_compacted => {
                let ids = self.new_ids(rng);
                (Command::Append(batch_of(ids.clone(), None, self.scale)), Asked::Once(ids))
            }
            12 if !self.history.is_compacted && rng.below(4) == 0 => {
                (Command::DeleteRecords(Some(end - end.min(30))), Asked::Other)
            }
            13 => {
                let timeout = std::time::Duration::from_millis(500);
                return Some((
                    Request::Wait { ends: vec![(self.group, end)], timeout },
                    Asked::Other,
                ));
            }
            14 | 15 => (
                Command::ListOffset { target: Target::Latest, leader_epoch },
                Asked::End { at_least: end },
            ),
            16 => {
                let (offset, epoch) = self.history.last_fetched?;
                (Command::EpochEnd { epoch, leader_epoch }, Asked::End { at_least: offset + 1 })
            }
            _ => {
                let back = *rng.pick(&[4, 40, 400]);
                let offset = end - end.min(rng.below(back) as i64);
                let bytes_max = rng.below(1_500) as u32;
                (Command::Fetch { offset, bytes_max, leader_epoch }, Asked::Fetch(offset))
            }
        };
        Some((Request::Partition(self.group, command), asked))
    }

    pub(crate) fn on_answer(
        &mut self,
        asked: Asked,
        answer: Result<Reply, Failure>,
    ) -> Result<(), String> {
        let history = &mut self.history;
        match (asked, answer) {
            (Asked::Sequenced { producer, batch, .. }, Ok(Reply::Appended { base_offset, .. })) => {
                let Producer { batches, unacknowledged } = &mut self.producers[producer];
                unacknowledged.remove(&batch);
                (base_offset..)
                    .zip(batches[batch].0.clone())
                    .try_for_each(|(at, id)| history.see(at, id))?;
                let offsets = batches.iter().filter_map(|(ids, _)| history.offset_of(ids.start));
                offsets
                    .is_sorted()
                    .then_some(())
                    .ok_or("a producer's records are out of order".into())
            }
            (Asked::Sequenced { producer, batch, is_oldest: true }, Ok(Reply::Refused(why)))
                if self.producers[producer].unacknowledged.contains(&batch) =>
            {
                Err(format!("a producer's next batch is refused: {why:?}"))
            }
            (Asked::Once(ids), Ok(Reply::Appended { base_offset, .. })) => {
                (base_offset..).zip(ids).try_for_each(|(offset, id)| history.see(offset, id))
            }
            (Asked::Once(_), Err(Failure::Unknown)) => Ok(()),
            (Asked::Once(mut ids), _) => ids.try_for_each(|id| history.refuse(id)),
            (Asked::Fetch(offset), Ok(Reply::Fetched { end_offset, records, .. })) => match records
                .read(1_000, true)
            {
                Ok(bytes) if offset < end_offset => history.see_fetch(offset, &records_in(&bytes)),
                _ => Ok(()),
            },
            (Asked::Fetch(offset), Ok(Reply::Refused(Refusal::OffsetOutOfRange)))
                if history.is_compacted =>
            {
                Err(format!("the end offset has fallen below {offset}"))
            }
            (
                Asked::End { at_least },
                Ok(
                    Reply::Offset(Found { offset, .. })
                    | Reply::EpochEnd { end_offset: offset, .. },
                ),
            ) if offset < at_least => {
                Err(format!("the end offset has fallen from {at_least} to {offset}"))
            }
            _ => Ok(()),
        }
    }

    fn new_ids(&mut self, rng: &mut Rng) -> Range<i64> {
        let first = self.last_id + 1;
        self.last_id = first + rng.below(3) as i64;
        first..self.last_id + 1
    }

    fn produce(&mut self, rng: &mut Rng, is_ending: bool) -> Option<(Command, Asked)> {
        let (number, ids) = (rng.below(3) as usize, self.new_ids(rng));
        let Producer { batches, unacknowledged } = &mut self.producers[number];
        let oldest = unacknowledged.first().copied().unwrap_or(batches.len());
        let has_room = batches.len() - oldest < IN_FLIGHT_MAX && !is_ending;
        let batch = if has_room && (unacknowledged.is_empty() || rng.below(2) == 0) {
            let sequence =
                batches.last().map_or(0, |(ids, first)| first + (ids.end - ids.start) as i32);
            unacknowledged.insert(batches.len());
            batches.push((ids, sequence));
            batches.len() - 1
        } else {
            *unacknowledged.iter().nth(rng.below(4).saturating_sub(2) as usize)?
        };
        let (ids, sequence) = batches[batch].clone();
        let asked = Asked::Sequenced { producer: number, batch, is_oldest: batch == oldest };
        Some((Command::Append(batch_of(ids, Some((number as i64, sequence)), self.scale)), asked))
    }
}
