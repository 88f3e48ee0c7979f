//! The producers and consumers of one partition. Producers pipeline and retry, and their old connections deliver late.

use std::ops::Range;
use std::time::Duration;

use quorate_core::{GroupId, SortedSet};
use quorate_kafka_keyspace::log::{Command, Found, Refusal, Reply, Request, Target};
use quorate_node::Failure;
use quorate_sim::Rng;

use super::history::{History, Sequence, records_in};
use super::policy::Policy;

const PRODUCERS: usize = 3;
/// As in Kafka's clients.
const IN_FLIGHT_MAX: usize = 5;

pub(super) struct PartitionClients {
    group: GroupId,
    pub(super) history: History,
    last_id: i64,
    producers: [Producer; PRODUCERS],
    /// How many batches were refused for their epoch.
    pub(super) fenced: u64,
    /// How many retries got the reply of their first copy.
    pub(super) duplicates: u64,
}

#[derive(Default)]
struct Producer {
    epoch: i16,
    /// The ids in each batch that it has ever sent.
    batches: Vec<(Range<i64>, Sequence)>,
    /// Only batches of the present epoch.
    unacknowledged: SortedSet<usize>,
}

/// What a request was for.
pub(super) enum Asked {
    Sequenced {
        producer: usize,
        batch: usize,
        /// Whether all earlier batches of its epoch were acknowledged.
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
    pub(super) fn new(group: GroupId, history: History) -> Self {
        let producers = Default::default();
        PartitionClients { group, history, last_id: 0, producers, fenced: 0, duplicates: 0 }
    }

    pub(super) fn is_done(&self) -> bool {
        self.producers.iter().all(|it| it.unacknowledged.is_empty())
    }

    /// The next requests, which are sent together. At the end there are only retries.
    pub(super) fn next(&mut self, rng: &mut Rng, is_ending: bool) -> Vec<(Request, Asked)> {
        let (end, producer) = (self.history.end_offset, rng.below(PRODUCERS as u64) as usize);
        // Compaction could remove a record whose outcome is unknown before a client has seen it.
        let may_give_up = self.history.policy != Policy::Compacted;
        let commands = match rng.below(48) {
            _ if is_ending => Vec::from_iter(self.retry(producer, rng)),
            0..18 => Vec::from_iter(self.produce(producer, rng)),
            18..20 => Vec::from_iter(self.deliver_late(producer, rng)),
            20 if may_give_up => self.raise_epoch(producer, rng),
            21..27 if may_give_up => {
                let ids = self.new_ids(rng);
                vec![(Command::Append(self.history.batch(ids.clone(), None)), Asked::Once(ids))]
            }
            27 if self.history.policy == Policy::BySize => {
                vec![(Command::DeleteRecords(Some(end - end.min(30))), Asked::Other)]
            }
            28 | 29 => {
                let (ends, timeout) = (vec![(self.group, end)], Duration::from_millis(500));
                return vec![(Request::Wait { ends, timeout }, Asked::Other)];
            }
            _ => Vec::from_iter(self.read(rng)),
        };
        commands
            .into_iter()
            .map(|(it, asked)| (Request::Partition(self.group, it), asked))
            .collect()
    }

    /// A fetch that any replica may answer. Most are near the end, where followers have entries that are not committed.
    pub(super) fn fetch_nearby(&self, rng: &mut Rng) -> (Request, Asked) {
        let (end, back) = (self.history.end_offset, *rng.pick(&[1, 1, 4, 400]));
        let offset = end - end.min(rng.below(back) as i64);
        let fetch =
            Command::Fetch { offset, bytes_max: 1_000, leader_epoch: -1, allows_follower: true };
        (Request::Partition(self.group, fetch), Asked::Fetch(offset))
    }

    pub(super) fn on_answer(
        &mut self,
        asked: Asked,
        answer: Result<Reply, Failure>,
    ) -> Result<(), String> {
        let history = &mut self.history;
        match (asked, answer) {
            (Asked::Sequenced { producer, batch, .. }, Ok(Reply::Appended { base_offset, .. })) => {
                let Producer { batches, unacknowledged, .. } = &mut self.producers[producer];
                let ids = batches[batch].0.clone();
                self.duplicates += u64::from(!unacknowledged.remove(&batch));
                (base_offset..).zip(ids).try_for_each(|(offset, id)| history.see(offset, id))?;
                self.producers[producer].check_order(history)
            }
            (Asked::Sequenced { producer, batch, is_oldest }, Ok(Reply::Refused(why))) => {
                self.fenced += u64::from(why == Refusal::InvalidProducerEpoch);
                if is_oldest && self.producers[producer].unacknowledged.contains(&batch) {
                    return Err(format!("a producer's next batch is refused: {why:?}"));
                }
                Ok(())
            }
            (Asked::Once(ids), Ok(Reply::Appended { base_offset, .. })) => {
                (base_offset..).zip(ids).try_for_each(|(offset, id)| history.see(offset, id))
            }
            (Asked::Once(_), Err(Failure::Unknown | Failure::ReplyLost)) => Ok(()),
            (Asked::Once(mut ids), _) => ids.try_for_each(|id| history.refuse(id)),
            (Asked::Fetch(offset), Ok(Reply::Fetched { end_offset, records, .. })) => match records
                .read(1_000, true)
            {
                Ok(bytes) if offset < end_offset => history.see_fetch(offset, &records_in(&bytes)),
                _ => Ok(()),
            },
            (Asked::Fetch(offset), Ok(Reply::Refused(Refusal::OffsetOutOfRange)))
                if !history.policy.trims() =>
            {
                Err(format!(
                    "records are lost, or the end offset has fallen: there is no offset {offset}"
                ))
            }
            (
                Asked::End { at_least },
                Ok(
                    Reply::Offset(Found { offset, .. })
                    | Reply::EpochEnd { end_offset: offset, .. },
                ),
            ) => {
                history.end_offset = history.end_offset.max(offset);
                if offset < at_least {
                    return Err(format!("the end offset has fallen from {at_least} to {offset}"));
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// Checks the order of each producer's records, also of those that only fetches have shown.
    pub(super) fn check_producers(&self) -> Result<(), String> {
        self.producers.iter().try_for_each(|producer| producer.check_order(&self.history))
    }

    fn read(&self, rng: &mut Rng) -> Option<(Command, Asked)> {
        let (end, leader_epoch) = (self.history.end_offset, -1);
        Some(match rng.below(8) {
            0..3 => (
                Command::ListOffset { target: Target::Latest, leader_epoch },
                Asked::End { at_least: end },
            ),
            3 => {
                let (offset, epoch) = self.history.last_fetched?;
                (Command::EpochEnd { epoch, leader_epoch }, Asked::End { at_least: offset + 1 })
            }
            _ => {
                let back = *rng.pick(&[4, 40, 400]);
                let offset = end - end.min(rng.below(back) as i64);
                let bytes_max = rng.below(1_500) as u32;
                let fetch =
                    Command::Fetch { offset, bytes_max, leader_epoch, allows_follower: false };
                (fetch, Asked::Fetch(offset))
            }
        })
    }

    fn new_ids(&mut self, rng: &mut Rng) -> Range<i64> {
        let first = self.last_id + 1;
        self.last_id = first + rng.below(3) as i64;
        first..self.last_id + 1
    }

    fn produce(&mut self, producer: usize, rng: &mut Rng) -> Option<(Command, Asked)> {
        let Producer { batches, unacknowledged, .. } = &self.producers[producer];
        let in_flight = unacknowledged.first().map_or(0, |oldest| batches.len() - oldest);
        if in_flight == 0 || (in_flight < IN_FLIGHT_MAX && rng.below(2) == 0) {
            Some(self.send_new(producer, rng))
        } else {
            self.retry(producer, rng)
        }
    }

    fn retry(&self, producer: usize, rng: &mut Rng) -> Option<(Command, Asked)> {
        let place = rng.below(4).saturating_sub(2) as usize;
        Some(self.send(producer, *self.producers[producer].unacknowledged.iter().nth(place)?))
    }

    /// An old connection delivers a batch that may have been acknowledged or given up since.
    fn deliver_late(&self, producer: usize, rng: &mut Rng) -> Option<(Command, Asked)> {
        let back = rng.within(1..2 * IN_FLIGHT_MAX as u64) as usize;
        Some(self.send(producer, self.producers[producer].batches.len().checked_sub(back)?))
    }

    /// The producer gives its batches up, and begins again at sequence 0. Its last batch arrives just behind the new one.
    fn raise_epoch(&mut self, producer: usize, rng: &mut Rng) -> Vec<(Command, Asked)> {
        let late = self.send_new(producer, rng);
        self.producers[producer].epoch += 1;
        self.producers[producer].unacknowledged.clear();
        vec![self.send_new(producer, rng), late]
    }

    fn send_new(&mut self, producer: usize, rng: &mut Rng) -> (Command, Asked) {
        let ids = self.new_ids(rng);
        let Producer { epoch, batches, unacknowledged } = &mut self.producers[producer];
        let last = batches.last().filter(|(_, last)| last.epoch == *epoch);
        let first = last.map_or(0, |(ids, last)| last.first + (ids.end - ids.start) as i32);
        let batch = batches.len();
        unacknowledged.insert(batch);
        batches.push((ids, Sequence { producer: producer as i64, epoch: *epoch, first }));
        self.send(producer, batch)
    }

    fn send(&self, producer: usize, batch: usize) -> (Command, Asked) {
        let Producer { batches, unacknowledged, .. } = &self.producers[producer];
        let (ids, sequence) = batches[batch].clone();
        let is_oldest = unacknowledged.first() == Some(&batch);
        let command = Command::Append(self.history.batch(ids, Some(sequence)));
        (command, Asked::Sequenced { producer, batch, is_oldest })
    }
}

impl Producer {
    fn check_order(&self, history: &History) -> Result<(), String> {
        let place =
            |(ids, it): &(Range<i64>, Sequence)| Some((history.offset_of(ids.start)?, it.epoch));
        let places: Vec<(i64, i16)> = self.batches.iter().filter_map(place).collect();
        match places.windows(2).find(|pair| pair[0].0 > pair[1].0) {
            Some([(offset, epoch), (_, later)]) if epoch < later => {
                Err(format!("a fenced producer has written at offset {offset}"))
            }
            Some(pair) => Err(format!("a producer's records are out of order: {pair:?}")),
            None => Ok(()),
        }
    }
}
