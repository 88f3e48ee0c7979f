//! Compares a copy with its source. The copy does not grow before that, so a later run or `switch` meets the same fault again.

use std::collections::HashMap;

use quorate_core::SortedSet;

use super::reader::{HashedRecord, PartitionReader, PartitionSide, fetch};
use super::{Fault, Follower, Place, defer, describe};
use crate::brokers::Brokers;

/// How many of the last offsets are compared, and by what factor that grows while they have no record.
const LAST_OFFSETS: i64 = 16;
/// The partitions whose last offsets are fetched together.
const PARTITIONS_AT_ONCE: usize = 128;
/// A pass keeps so many keys, in about 200 MB. Further passes take the others.
const KEYS_MAX: usize = 3_500_000;
const AGAIN: &str = "delete the topic here, and follow again";

/// Reads a copy and its source side by side, up to the end of the copy.
struct Pair {
    here: PartitionReader,
    source: PartitionReader,
    from: i64,
    end: i64,
    is_compacted: bool,
}

/// The offsets of a key's last record here and at the source; [`ABSENT`] if there is none, or it is a tombstone.
type Last = [i64; 2];
const ABSENT: i64 = -1;

impl Pair {
    fn new([here, source]: [&PartitionSide; 2], from: i64, end: i64, is_compacted: bool) -> Self {
        Pair {
            here: PartitionReader::new(here, from),
            source: PartitionReader::new(source, from),
            from,
            end,
            is_compacted,
        }
    }

    /// Below this offset, one side has deleted its records.
    fn start(&self) -> i64 {
        self.here.start.max(self.source.start)
    }

    /// The records at the next offset that has any. It fails for a difference that compaction cannot have caused.
    async fn next(
        &mut self,
        cluster: &mut Brokers,
        source: &mut Brokers,
    ) -> Result<Option<[Option<HashedRecord>; 2]>, Fault> {
        loop {
            let heads = [
                self.here.peek(cluster, Some(self.end)).await?,
                self.source.peek(source, Some(self.end)).await?,
            ];
            let Some(offset) = heads.iter().flatten().map(|it| it.offset).min() else {
                return Ok(None);
            };
            let [ours, theirs] = heads.map(|head| head.filter(|it| it.offset == offset));
            for (reader, entry) in [(&mut self.here, ours), (&mut self.source, theirs)] {
                if entry.is_some() {
                    reader.pass();
                }
            }
            if offset < self.start() {
                continue;
            }
            let may_lack = self.is_compacted || self.here.has_holes || self.source.has_holes;
            if ours != theirs && (!may_lack || ours.and(theirs).is_some()) {
                return Err(Fault::stop(&format!(
                    "the source has lost records of {} that were copied, and has other ones now, as at offset {offset}; {AGAIN}",
                    describe(&self.here.side.place)
                )));
            }
            return Ok(Some([ours, theirs]));
        }
    }
}

impl Follower<'_> {
    /// Checks that the source still has the last records of these copies. A log loses only its end, so it has the others too.
    pub(super) async fn check_ends(&mut self, places: &[Place]) -> Result<(), Fault> {
        let mut deferred = Ok(());
        for places in places.chunks(PARTITIONS_AT_ONCE) {
            let mut pairs =
                Vec::from_iter(places.iter().filter_map(|it| self.pair(it, LAST_OFFSETS)));
            let ours =
                fetch(self.cluster, &mut Vec::from_iter(pairs.iter_mut().map(|it| &mut it.here)))
                    .await;
            let theirs = fetch(
                &mut self.source,
                &mut Vec::from_iter(pairs.iter_mut().map(|it| &mut it.source)),
            )
            .await;
            for (pair, (ours, theirs)) in pairs.into_iter().zip(ours.into_iter().zip(theirs)) {
                let outcome = match ours.and(theirs) {
                    Ok(()) => self.check_end(pair).await,
                    fault => fault,
                };
                defer(outcome, &mut deferred)?;
            }
        }
        deferred
    }

    /// Checks that each key has the same last record in the copy as at the source, unless either has a later one for it.
    pub(super) async fn check_keys(&mut self, place: &Place) -> Result<(), Fault> {
        self.note(&format!(
            "the source has compacted {}, so its keys are compared with the copy's",
            describe(place)
        ))?;
        let mut before = SortedSet::new();
        // A compaction during a pass can make a key look different, but not in the same way twice.
        loop {
            let found = self.differences(place).await?;
            let repeated = found.intersection(&before).next();
            let (what, offset) = match repeated {
                None if found.is_empty() => return Ok(()),
                None => {
                    before = found;
                    continue;
                }
                Some(&[ours, theirs]) if theirs == ABSENT => ("has deleted", ours),
                Some(&[_, theirs]) => ("has another value for", theirs),
            };
            return Err(Fault::stop(&format!(
                "the source {what} the key at offset {offset} of {}, and the copy has missed that: \
                 it was behind for longer than delete.retention.ms, or the source has lost records; {AGAIN}",
                describe(place)
            )));
        }
    }

    /// Readers for so many of a copy's last offsets.
    fn pair(&self, place: &Place, offsets: i64) -> Option<Pair> {
        let partition = self.partitions.get(place)?;
        let (end, [here, source]) = (partition.end?, partition.sides(place)?);
        let from = end.saturating_sub(offsets).max(partition.source_start).min(end);
        Some(Pair::new([&here, &source], from, end, partition.compaction.is_on))
    }

    async fn check_end(&mut self, mut pair: Pair) -> Result<(), Fault> {
        let place = pair.here.side.place.clone();
        loop {
            let mut last = None;
            while let Some(records) = pair.next(self.cluster, &mut self.source).await? {
                last = Some(records);
            }
            match last {
                Some([Some(_), Some(_)]) => break,
                // The record may be lost or compacted.
                Some(_) => break self.check_keys(&place).await?,
                None if pair.from <= pair.start() => break,
                None => {
                    let from = pair
                        .end
                        .saturating_sub((pair.end - pair.from).max(1).saturating_mul(LAST_OFFSETS));
                    let sides = [&pair.here.side, &pair.source.side];
                    pair = Pair::new(sides, from.max(pair.start()), pair.end, pair.is_compacted);
                }
            }
        }
        if let Some(partition) = self.partitions.get_mut(&place) {
            partition.is_checked = true;
        }
        Ok(())
    }

    /// Some of the keys that differ; none only if no key does.
    async fn differences(&mut self, place: &Place) -> Result<SortedSet<Last>, Fault> {
        // A pass takes the hashes from `low` to `low + width`.
        let (mut low, mut width) = (0, u64::MAX);
        loop {
            let no_leader = || Fault::Passing(format!("{} has no leader", describe(place)));
            let mut pair = self.pair(place, i64::MAX).ok_or_else(no_leader)?;
            let mut keys = HashMap::<u64, Last>::new();
            let is_in =
                move |key: u64, width: u64| key.checked_sub(low).is_some_and(|it| it <= width);
            while let Some(records) = pair.next(self.cluster, &mut self.source).await? {
                for (side, entry) in records.into_iter().enumerate() {
                    let Some(HashedRecord { key: Some(key), offset, is_tombstone, .. }) = entry
                    else {
                        continue;
                    };
                    if is_in(key, width) {
                        keys.entry(key).or_insert([ABSENT; 2])[side] =
                            if is_tombstone { ABSENT } else { offset };
                    }
                }
                if keys.len() > KEYS_MAX {
                    width /= 2;
                    keys.retain(|key, _| is_in(*key, width));
                }
            }
            keys.retain(|_, [ours, theirs]| ours != theirs);
            drop_rewritten(&mut keys, &mut pair.source, &mut self.source).await?;
            // Another `follow` may have copied a tombstone that the source has removed since.
            drop_rewritten(&mut keys, &mut pair.here, self.cluster).await?;
            keys.retain(|_, last| last[0].max(last[1]) >= pair.start());
            match low.checked_add(width).and_then(|high| high.checked_add(1)) {
                Some(next) if keys.is_empty() => low = next,
                _ => return Ok(keys.into_values().collect()),
            }
        }
    }
}

/// Removes the keys that have a record in the rest of a partition.
async fn drop_rewritten(
    keys: &mut HashMap<u64, Last>,
    reader: &mut PartitionReader,
    brokers: &mut Brokers,
) -> Result<(), Fault> {
    while !keys.is_empty()
        && let Some(later) = reader.peek(brokers, None).await?
    {
        reader.pass();
        if let Some(key) = later.key {
            keys.remove(&key);
        }
    }
    Ok(())
}
