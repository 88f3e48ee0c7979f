//! Finds what takes the place of a partition's lost entries, by a replay of its log that stores nothing.
//!
//! A *filler* is a batch without records. It takes the offsets and the sequence numbers of lost records, so that later batches
//! keep their offsets and still follow their producer's last one. A filler comes from the header in the damaged bytes, or else
//! from the gap that a later batch of the producer shows. The replay reports the later batches that are refused even so.

use std::sync::Arc;

use bytes::Bytes;
use quorate_core::{Mutants, SortedMap};
use quorate_kafka_wire::batch::{BatchHeader, Marker};

use crate::batch::Batch;
use crate::entry::{Append, Change, Entry};
use crate::log::{Log, Stamp};
use crate::store::Folder;
use crate::{Partition, Refusal};

/// What is left of one entry.
#[derive(Clone, Debug)]
pub enum EntryRemains {
    /// Its payload.
    Sound(Bytes),
    /// The bytes in the place of its payload, which may be wrong or empty.
    Damaged(Bytes),
}

/// The entry in the place of a lost one.
#[derive(Clone, Debug)]
pub struct Filler {
    /// Its payload.
    pub payload: Bytes,
    /// How many offsets it takes.
    pub records: i32,
    /// The first of them.
    pub offset: i64,
}

/// The result of a [`PartitionReplay`].
#[derive(Debug, Default)]
pub struct MendedLog {
    /// By the position of the damaged entry.
    pub fillers: SortedMap<usize, Filler>,
    /// For each producer, how many of its sound batches are refused behind a damaged entry.
    pub refused: SortedMap<i64, u64>,
}

/// The state of a partition without its records.
pub struct PartitionReplay {
    log: Log,
    folder: Arc<Folder>,
}

/// An entry that the replay executes.
#[derive(Clone)]
struct Step {
    time_ms: u64,
    change: Change,
    /// Only in an append.
    header: Option<BatchHeader>,
}

/// An entry of the log, and what is executed for it.
struct Place {
    is_damaged: bool,
    step: Option<Step>,
    /// Whether its filler closes a gap, and so must stay.
    closes_gap: bool,
}

impl PartitionReplay {
    /// Begins at a replica's state.
    pub fn of(partition: &Partition) -> Self {
        let mut log = partition.volume.log().clone();
        // Batches below the start are not stored.
        (log.segments, log.start_offset) = (Vec::new(), i64::MAX);
        PartitionReplay { log, folder: partition.volume.folder.clone() }
    }

    /// Replays the entries that follow the state.
    pub fn mend(&self, entries: Vec<EntryRemains>) -> MendedLog {
        let mut places = Vec::from_iter(entries.into_iter().map(Place::of));
        // Each round but the last closes one more gap.
        loop {
            if let Some(mended) = self.replay(&mut places) {
                return mended;
            }
        }
    }

    /// Returns none if it has changed an earlier place.
    fn replay(&self, places: &mut [Place]) -> Option<MendedLog> {
        let (mut log, mut mended) = (self.log.clone(), MendedLog::default());
        let mut is_behind_damage = false;
        for at in 0..places.len() {
            is_behind_damage |= places[at].is_damaged;
            let Some(mut step) = places[at].step.clone() else { continue };
            let offset = log.end_offset;
            let refusal = self.execute(&mut log, &step);
            if places[at].is_damaged {
                // The damage may be in the producer's fields. Then the filler still takes the offsets.
                if let Some(anonymous) = refusal.and_then(|_| step.without_producer()) {
                    self.execute(&mut log, &anonymous);
                    step = anonymous;
                }
                let payload = Entry { time_ms: step.time_ms, change: Some(step.change) }.to_bytes();
                let records = (log.end_offset - offset) as i32;
                mended
                    .fillers
                    .extend((records > 0).then_some((at, Filler { payload, records, offset })));
            } else if let Some(refusal) = refusal.filter(|_| is_behind_damage) {
                let (before, rest) = places.split_at_mut(at);
                if refusal == Refusal::OutOfOrderSequenceNumber && close_gap(&log, before, rest) {
                    return None;
                }
                if !is_sent_again(&step, &rest[1..]) {
                    *mended
                        .refused
                        .entry(step.header.map_or(-1, |it| it.producer_id))
                        .or_default() += 1;
                }
            }
        }
        Some(mended)
    }

    /// Returns why records were refused, if they were.
    fn execute(&self, log: &mut Log, step: &Step) -> Option<Refusal> {
        let has_records = matches!(step.change, Change::Append(_) | Change::Copy(_));
        let stamp = Stamp { term: 0, time_ms: step.time_ms };
        let result = log.apply(step.change.clone(), stamp, &self.folder, Mutants::NONE);
        result?.err().filter(|_| has_records)
    }
}

impl Place {
    fn of(entry: EntryRemains) -> Self {
        let (is_damaged, step) = match entry {
            EntryRemains::Sound(payload) => (false, Step::read(payload)),
            EntryRemains::Damaged(bytes) => {
                let filler = Step::read(bytes).and_then(|step| {
                    let header = step.header?;
                    let is_plausible =
                        header.last_offset_delta.checked_add(1) == Some(header.record_count);
                    step.filler(&header).filter(|_| is_plausible)
                });
                (true, filler)
            }
        };
        Place { is_damaged, step, closes_gap: false }
    }

    fn header(&self) -> Option<BatchHeader> {
        self.step.as_ref()?.header
    }
}

impl Step {
    fn read(payload: Bytes) -> Option<Self> {
        let (time_ms, change) = Entry::read(payload)?;
        let header = match &change {
            Change::Append(append) => Batch::header_of(&append.batch),
            _ => None,
        };
        Some(Step { time_ms, change, header })
    }

    /// This append, with a batch that has only the offsets and the producer of a header.
    fn filler(&self, header: &BatchHeader) -> Option<Step> {
        let Change::Append(append) = &self.change else { return None };
        let batch = Bytes::from(Marker::in_place_of(header));
        let header = Batch::header_of(&batch);
        Some(Step { change: Change::Append(Append { batch, ..append.clone() }), header, ..*self })
    }

    fn without_producer(&self) -> Option<Step> {
        let mut header = self.header?;
        (header.producer_id, header.producer_epoch, header.base_sequence) = (-1, -1, -1);
        let mut step = self.filler(&header)?;
        if let Change::Append(append) = &mut step.change {
            append.ticket = None;
        }
        Some(step)
    }
}

/// The first of `rest` is a sound batch that does not follow its producer's last. Gives the numbers between them to a damaged
/// entry of `before`, and returns whether there was one.
fn close_gap(log: &Log, before: &mut [Place], rest: &[Place]) -> bool {
    let Some((step, mut gap)) = rest[0].step.as_ref().zip(rest[0].header()) else { return false };
    let (id, epoch) = (gap.producer_id, gap.producer_epoch);
    let is_sound_of =
        |id: i64, it: &Place| !it.is_damaged && it.header().is_some_and(|it| it.producer_id == id);
    // A damaged header of this producer may have left a part of the gap.
    let first = before.iter().rposition(|it| is_sound_of(id, it)).map_or(0, |at| at + 1);
    // The producer of a damaged header is doubtful if it has no other batch.
    let is_free = |it: &Place| {
        it.header().map(|it| it.producer_id).is_none_or(|claimed| {
            claimed == id || !before.iter().chain(rest).any(|it| is_sound_of(claimed, it))
        })
    };
    let candidates =
        (first..before.len()).filter(|at| before[*at].is_damaged && !before[*at].closes_gap);
    let rank = |at: &usize| (before[*at].header().is_none(), *at);
    let Some(at) = candidates.filter(|at| is_free(&before[*at])).max_by_key(rank) else {
        return false;
    };
    let expected = log.producers.next_sequence(id, epoch.into());
    // Then the batch was refused the first time too, and its producer has sent the missing one.
    let begins_there = |it: BatchHeader| {
        (it.producer_id, it.producer_epoch, it.base_sequence) == (id, epoch, expected)
    };
    let missing = gap.base_sequence.wrapping_sub(expected) & i32::MAX;
    if missing > i32::MAX / 2
        || rest.iter().any(|it| !it.is_damaged && it.header().is_some_and(begins_there))
    {
        return false;
    }
    // The fillers of this producer from there on have led to `expected`, and the new one stands for them too.
    let is_own = |it: &Place| it.header().is_some_and(|it| it.producer_id == id);
    let own = before[at..].iter().filter(|it| is_own(it)).filter_map(Place::header);
    let leads_there =
        own.rev().fold(expected, |next, it| match it.last_sequence().wrapping_add(1) & i32::MAX {
            after if after == next => it.base_sequence,
            _ => next,
        });
    before[at..].iter_mut().filter(|it| is_own(it)).for_each(|it| it.step = None);
    gap.last_offset_delta = (gap.base_sequence.wrapping_sub(leads_there) & i32::MAX) - 1;
    gap.base_sequence = leads_there;
    (before[at].step, before[at].closes_gap) = (step.filler(&gap), true);
    true
}

/// Whether a later entry has the same batch of the same producer.
fn is_sent_again(step: &Step, later: &[Place]) -> bool {
    let name = |it: BatchHeader| (it.producer_id, it.producer_epoch, it.base_sequence);
    let own = step.header.filter(|it| it.producer_id >= 0).map(name);
    own.is_some() && later.iter().any(|it| !it.is_damaged && it.header().map(name) == own)
}
