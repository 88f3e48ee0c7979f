//! Decides whether the copy may pass over the holes that compaction has left at the source. One may have had a tombstone.
//!
//! A fetch without holes needs nothing. Otherwise the keys are compared first, unless an [`Assurance`] covers the holes.

use std::ops::Range;
use std::time::{Duration, Instant, SystemTime};

use quorate_core::SortedSet;

use super::reader::PartitionReader;
use super::{Fault, Follower, Place};

/// The most tombstones that a survey lists. It ends there, and another one follows.
const TOMBSTONES_MAX: usize = 1 << 20;

/// What a follower knows of the compaction of a partition at the source.
#[derive(Default)]
pub(super) struct SourceCompaction {
    pub(super) is_on: bool,
    /// The lowest `delete.retention.ms` that this run has seen.
    retention: Option<Duration>,
    assurance: Option<Assurance>,
    /// It takes the other's place once the copy has reached its horizon.
    next: Option<Assurance>,
}

/// Says which holes beyond the end of a sound copy are harmless.
struct Assurance {
    /// A hole below it is harmless, unless it had one of these tombstones.
    horizon: i64,
    tombstones: SortedSet<i64>,
    /// When nothing from the horizon on had been compacted. The tombstones there stay for the retention from then on.
    since: Option<Moment>,
}

/// A time by both clocks: the steady one stands still while the machine is suspended, and the other may be set back.
#[derive(Clone, Copy)]
pub(super) struct Moment(Instant, SystemTime);

impl Moment {
    pub(super) fn now() -> Self {
        Moment(Instant::now(), SystemTime::now())
    }

    fn elapsed(self) -> Duration {
        self.0.elapsed().max(self.1.elapsed().unwrap_or_default())
    }
}

impl SourceCompaction {
    pub(super) fn configure(&mut self, is_on: bool, retention: Duration) {
        self.is_on |= is_on;
        self.retention = Some(self.retention.map_or(retention, |it| it.min(retention)));
    }

    /// Notes the last stable offset in the answer to a fetch from `base`. Compaction stops before it.
    pub(super) fn observe(&mut self, base: i64, stable: i64, asked: Moment) {
        let new =
            || Assurance { horizon: stable, tombstones: SortedSet::new(), since: Some(asked) };
        if self.next.get_or_insert_with(new).horizon <= base {
            self.assurance = self.next.replace(new());
        }
    }

    /// Forgets a survey that reaches beyond `end`. Another replica of the source has other holes.
    pub(super) fn forget_survey(&mut self, end: i64) {
        self.assurance.take_if(|it| it.horizon > end);
    }

    /// Whether fetched offsets may be copied. Their last hole ends at `holes_end`, and they have these tombstones.
    pub(super) fn allows(
        &self,
        offsets: Range<i64>,
        holes_end: i64,
        tombstones: &SortedSet<i64>,
    ) -> bool {
        self.assurance.as_ref().is_some_and(|it| {
            it.tombstones.range(offsets).all(|offset| tombstones.contains(offset))
                && (holes_end <= it.horizon || self.is_recent(it))
        })
    }

    /// The offset from which no hole is covered, if there is one.
    pub(super) fn limit(&self) -> Option<i64> {
        self.assurance.as_ref().filter(|it| !self.is_recent(it)).map(|it| it.horizon)
    }

    /// Kafka counts from the beginning of a compaction, so only half of the time is relied on.
    fn is_recent(&self, assurance: &Assurance) -> bool {
        assurance.since.is_some_and(|it| it.elapsed() < self.retention.unwrap_or_default() / 2)
    }
}

impl Follower<'_> {
    /// Lists the tombstones that are yet to be copied, and then compares the keys. In this order, a tombstone that the source
    /// removes meanwhile is either on the list, or its key differs.
    pub(super) async fn survey_tombstones(&mut self, place: &Place) -> Result<(), Fault> {
        let partition = self.partitions.get(place);
        let Some((end, [_, source])) = partition.and_then(|it| it.end.zip(it.sides(place))) else {
            return Ok(());
        };
        let (mut reader, mut tombstones) = (PartitionReader::new(&source, end), SortedSet::new());
        let began = Moment::now();
        let (horizon, since) = loop {
            match reader.peek(&mut self.source, None).await? {
                None => break (reader.position, Some(began)),
                Some(entry) if tombstones.len() >= TOMBSTONES_MAX => break (entry.offset, None),
                Some(entry) => tombstones.extend(entry.is_tombstone.then_some(entry.offset)),
            }
            reader.pass();
        };
        self.check_keys(place).await?;
        self.surveys += 1;
        if let Some(SourceCompaction { assurance, next, .. }) =
            self.partitions.get_mut(place).map(|it| &mut it.compaction)
        {
            (*assurance, *next) = (Some(Assurance { horizon, tombstones, since }), None);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NONE: SortedSet<i64> = SortedSet::new();

    #[test]
    fn holes_are_harmless_for_a_while_after_the_copy_was_up_to_date() {
        let mut compaction = SourceCompaction::default();
        compaction.configure(true, Duration::from_secs(86_400));
        compaction.observe(5, 9, Moment::now());
        assert!(!compaction.allows(5..9, 7, &NONE));
        compaction.observe(9, 20, Moment::now());
        compaction.forget_survey(9);
        assert!(compaction.allows(9..20, 15, &NONE));
        compaction.configure(true, Duration::ZERO);
        compaction.configure(true, Duration::from_secs(86_400));
        assert!(!compaction.allows(9..20, 15, &NONE));
    }

    #[test]
    fn a_survey_covers_neither_its_tombstones_nor_later_offsets_nor_another_replica() {
        let tombstones = SortedSet::from([7]);
        let survey =
            Assurance { horizon: 10, tombstones: tombstones.clone(), since: Some(Moment::now()) };
        let mut compaction =
            SourceCompaction { assurance: Some(survey), ..SourceCompaction::default() };
        assert!(compaction.allows(5..12, 10, &tombstones) && compaction.allows(8..12, 10, &NONE));
        assert!(!compaction.allows(5..12, 10, &NONE) && !compaction.allows(5..12, 11, &tombstones));
        assert_eq!(compaction.limit(), Some(10));
        compaction.forget_survey(5);
        assert!(!compaction.allows(5..12, 10, &tombstones));
    }
}
