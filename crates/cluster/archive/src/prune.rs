//! Deletes the points that the retention or thinning does not need, and then the data that no remaining point names.
//!
//! Pruning stores no state and takes no lock. It may stop at any step, and may run beside the archiver and beside itself.

use std::collections::VecDeque;

use futures_util::future::join_all;
use quorate_core::{Mutants, SortedMap};

use crate::format::{DATA, KEPT, POINTS, THINNED, before_number, manifest_name, number_in};
use crate::reader::{REQUESTS_AT_ONCE, sizes_of};
use crate::search::StoredPoints;
use crate::{Archive, ArchiveError, ArchiveFuture, PointHead, RestorePoint};

/// The result of pruning.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Pruned {
    /// How many points were deleted.
    pub points: u64,
    /// How many data objects were deleted.
    pub objects: u64,
    /// The size of those objects.
    pub bytes: u64,
    /// The end of the oldest remaining point that is not only kept; 0 if there is none.
    pub oldest_ms: u64,
    /// The step of the thinning that was applied; 0 without one.
    every_ms: u64,
    /// The floor of the last thinned point. The data below it is needed until a thinned point expires.
    settled_below: u64,
}

/// The data objects that the points so far name, with their sizes.
type Named = SortedMap<String, u64>;

/// No object of a point has this number or a higher one.
///
/// A point may name the next number: a leader has ordered a base while its manifest was unwritten, and its successor adopts it.
fn data_end(point: u64) -> u64 {
    point.saturating_add(2)
}

impl Archive {
    /// Prunes to a retention, or to that of the newest point, and thins out as that point says.
    ///
    /// It counts [elapsed time](PointHead::elapsed_ms) back from the newest point. So the archive of a lost cluster never
    /// expires, and a wrong clock deletes nothing.
    pub fn prune(&self, retention_ms: Option<u64>, mutants: Mutants) -> ArchiveFuture<'_, Pruned> {
        self.prune_after(Pruned::default(), retention_ms, mutants)
    }

    /// The same, without reading the thinned points again that an earlier pruning has dealt with.
    pub fn prune_after(
        &self,
        earlier: Pruned,
        retention_ms: Option<u64>,
        mutants: Mutants,
    ) -> ArchiveFuture<'_, Pruned> {
        Box::pin(async move {
            let points = StoredPoints::read(self).await?;
            let series = points.only_series();
            let Some(newest) = series.head_before(u64::MAX).await? else {
                return Ok(Pruned::default());
            };
            let (from_ms, series_ms) = newest.retained_from_ms(retention_ms);
            let Some(mut first) = series.first_needed(series_ms).await? else {
                return Ok(Pruned { oldest_ms: self.oldest_ms().await?, ..Pruned::default() });
            };
            let (end, every_ms) = (first.head.number, newest.thinning.map_or(0, |it| it.every_ms));
            let mut pruned = Pruned { every_ms, oldest_ms: first.head.end_ms, ..Pruned::default() };
            let mut copied = Vec::new();
            if every_ms > 0 && first.head.elapsed_ms() > from_ms {
                copied = self.copy_thinned(&points, every_ms, from_ms, end).await?;
            }
            let is_new_step = every_ms != earlier.every_ms;
            let step_ms = (is_new_step && every_ms > 0).then_some(every_ms);
            let expired = points.expired_copies(&first.head, from_ms, step_ms).await?;
            let old = self.numbers_in(POINTS, points.series.start, end).await?;
            for (folder, numbers) in [(POINTS, old), (THINNED, expired)] {
                // The newest goes first, because a manifest needs those before it.
                for batch in numbers.rchunks(REQUESTS_AT_ONCE) {
                    self.delete(batch.iter().rev().map(|it| manifest_name(folder, *it)).collect())
                        .await?;
                }
                let stays = |it: &u64| points.kept.contains(it) || copied.binary_search(it).is_ok();
                pruned.points += numbers.iter().filter(|it| !stays(it)).count() as u64;
            }
            if mutants.has("prunes_named_objects") {
                first.chains.clear();
            }
            pruned.settled_below = if is_new_step { 0 } else { earlier.settled_below };
            self.prune_data(&first, &mut pruned, mutants).await?;
            Ok(pruned)
        })
    }

    /// Deletes nothing, and finds the oldest point that pruning elsewhere has left.
    pub(crate) async fn leave_unpruned(&self) -> Result<Pruned, ArchiveError> {
        Ok(Pruned { oldest_ms: self.oldest_ms().await?, ..Pruned::default() })
    }

    /// Deletes the data that only deleted points name. `first` is the first point that stays in `points/`.
    async fn prune_data(
        &self,
        first: &RestorePoint,
        pruned: &mut Pruned,
        mutants: Mutants,
    ) -> Result<(), ArchiveError> {
        // The copies are listed after the deletions, and in this order: see `keep`.
        let mut thinned = self.numbers_in(THINNED, 1, first.head.number).await?;
        let mut kept = self.numbers_in(KEPT, 1, u64::MAX).await?;
        if mutants.has("prunes_the_data_of_copies") {
            (thinned, kept) = Default::default();
        }
        let (mut named, mut from, mut unreadable) = (Named::new(), 0, None);
        for number in kept {
            match self.point_in(KEPT, number).await {
                Err(error) if error.is_missing() => {}
                // The copy may name any object of its time.
                Err(error) if error.is_damage() => {
                    (from, unreadable) = (data_end(number), Some(number));
                }
                point => named.extend(sizes_of(&mut point?.pieces())),
            }
        }
        match thinned.first() {
            None => pruned.settled_below = 0,
            Some(&oldest) => {
                match self.head_in(THINNED, oldest).await {
                    Err(error) if error.is_damage() => {}
                    head => pruned.oldest_ms = head?.end_ms,
                }
                if pruned.settled_below > from {
                    self.sweep(from, &[oldest], None, named.clone(), pruned).await?;
                    from = pruned.settled_below;
                }
            }
        }
        thinned.retain(|it| data_end(*it) > from);
        self.sweep(from, &thinned, Some(first), named, pruned).await?;
        unreadable.map_or(Ok(()), |number| {
            Err(ArchiveError::Refused(format!(
                "the kept point {number} is damaged, so no older data is deleted; put its manifest back, or release the point"
            )))
        })
    }

    /// Goes through the data from a number on, beside some thinned points and then `last`, and ends at the last one's floor.
    ///
    /// An object below a point's floor is needed only if that point or an earlier one names it.
    async fn sweep(
        &self,
        from: u64,
        thinned: &[u64],
        mut last: Option<&RestorePoint>,
        mut named: Named,
        pruned: &mut Pruned,
    ) -> Result<(), ArchiveError> {
        let (mut thinned, mut floor) = (VecDeque::from_iter(thinned.iter().copied()), from);
        let (mut after, mut has_more) = (before_number(DATA, from), true);
        while has_more {
            let (page, mut unneeded) = (self.store.list(DATA, Some(&after)).await?, Vec::new());
            has_more = page.has_more;
            'objects: for object in page.objects {
                after.clone_from(&object.name);
                let Some(number) = number_in(&object.name) else { continue };
                while number >= floor {
                    named.retain(|name, _| *name >= object.name);
                    let next = match thinned.pop_front() {
                        None => last.take().cloned(),
                        Some(next) => match self.point_in(THINNED, next).await {
                            // Another pruning is ahead, and the point may have been kept meanwhile.
                            Err(error) if error.is_missing() => None,
                            Err(error) if error.is_damage() => continue,
                            point => {
                                let point = point?;
                                pruned.settled_below = pruned.settled_below.max(point.head.floor);
                                Some(point)
                            }
                        },
                    };
                    let Some(next) = next else {
                        has_more = false;
                        break 'objects;
                    };
                    named.extend(sizes_of(&mut next.pieces().filter(|it| it.number >= number)));
                    floor = next.head.floor;
                }
                if !named.contains_key(&object.name) {
                    (pruned.objects, pruned.bytes) =
                        (pruned.objects + 1, pruned.bytes + object.bytes);
                    unneeded.push(object.name);
                }
            }
            for batch in unneeded.chunks(REQUESTS_AT_ONCE) {
                self.delete(batch.to_vec()).await?;
            }
        }
        Ok(())
    }

    async fn delete(&self, names: Vec<String>) -> Result<(), ArchiveError> {
        let deletions = Vec::from_iter(names.iter().map(|it| self.store.delete(it)));
        Ok(join_all(deletions).await.into_iter().collect::<Result<(), _>>()?)
    }
}

impl StoredPoints<'_> {
    /// The last point of the series that has ended by an elapsed time, or else its first one.
    pub(crate) async fn covering(&self, ms: u64) -> Result<Option<PointHead>, ArchiveError> {
        let (from, end) = (self.series.start, self.series.end);
        match self.last_where(from, end, &|it| it.elapsed_ms() <= ms).await? {
            None => self.head_from(from, end).await,
            found => Ok(found),
        }
    }

    /// The last sound full manifest that the points from an elapsed time on need, or else an earlier one.
    async fn first_needed(&self, from_ms: u64) -> Result<Option<RestorePoint>, ArchiveError> {
        let (mut needed, end) = (self.covering(from_ms).await?, self.series.end);
        while let Some(PointHead { last_full, .. }) = needed {
            match self.archive.point_in(POINTS, last_full).await {
                Err(error) if error.is_damage() => {}
                point => {
                    let point = point?;
                    if last_full + 1 == end || self.archive.is_followed(&point.head).await? {
                        return Ok(Some(point));
                    }
                }
            }
            needed = self.head_before(last_full).await?;
        }
        Ok(None)
    }

    /// The thinned points before the last one that has ended by `from_ms`. With a step, also all but the first of each step.
    async fn expired_copies(
        &self,
        first: &PointHead,
        from_ms: u64,
        step_ms: Option<u64>,
    ) -> Result<Vec<u64>, ArchiveError> {
        let thinned = &self.thinned[..self.thinned.partition_point(|it| *it < first.number)];
        if first.elapsed_ms() <= from_ms {
            return Ok(thinned.to_vec());
        }
        let (mut expired, mut last_step) = (Vec::new(), None);
        for (place, &number) in thinned.iter().enumerate() {
            let elapsed_ms = match self.archive.head_in(THINNED, number).await {
                Err(error) if error.is_damage() => continue,
                head => head?.elapsed_ms(),
            };
            let step = step_ms.map(|it| elapsed_ms / it);
            if elapsed_ms <= from_ms {
                expired = thinned[..place].to_vec();
            } else if step.is_none() {
                break;
            } else if step == last_step {
                expired.push(number);
            }
            last_step = step;
        }
        Ok(expired)
    }
}

impl PointHead {
    /// While this point is the newest: the elapsed times from which on some points stay, and from which on all points stay.
    pub(crate) fn retained_from_ms(&self, retention_ms: Option<u64>) -> (u64, u64) {
        let retention_ms = retention_ms.unwrap_or(self.retention_ms);
        let series_ms = self.thinning.map_or(retention_ms, |it| it.after_ms.min(retention_ms));
        (
            self.elapsed_ms().saturating_sub(retention_ms),
            self.elapsed_ms().saturating_sub(series_ms),
        )
    }
}
