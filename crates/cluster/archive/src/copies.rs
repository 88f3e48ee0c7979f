//! Lets a point outlast its neighbours. A *copy* is a full manifest in `kept/` or `thinned/`, and pruning spares its data.

use quorate_core::SortedSet;

use crate::format::{KEPT, POINTS, THINNED, manifest_name};
use crate::search::StoredPoints;
use crate::{Archive, ArchiveError, ArchiveFuture, PointHead, StoreError};

impl Archive {
    /// Keeps a whole point until it is [released](Self::release). It may run beside pruning, and can be repeated.
    pub fn keep(&self, number: u64) -> ArchiveFuture<'_, PointHead> {
        Box::pin(async move {
            let newest = StoredPoints::read(self).await?.head_before(u64::MAX).await?;
            if newest.is_some_and(|it| it.is_of_first_format()) {
                let why = "the point was not kept, because an earlier version could still prune its data: \
                           the archive needs a point of feature level 21; see `quorate upgrade status`";
                return Err(ArchiveError::Refused(why.into()));
            }
            let point = self.point(number).await?;
            self.check_sizes(&point).await?;
            match self.head_in(KEPT, number).await {
                Err(error) if error.is_damage() => {}
                kept => return kept,
            }
            self.store.put(&manifest_name(KEPT, number), point.full_manifest()).await?;
            // Pruning lists the copies after it has deleted manifests. So it sees this one, unless the original is gone by now.
            for folder in [POINTS, THINNED] {
                match self.head_in(folder, number).await {
                    Err(error) if error.is_damage() => {}
                    original => return original,
                }
            }
            self.store.delete(&manifest_name(KEPT, number)).await?;
            Err(ArchiveError::Refused(format!(
                "restore point {number} was pruned before it could be kept"
            )))
        })
    }

    /// Leaves a kept point to the retention again.
    pub fn release(&self, number: u64) -> ArchiveFuture<'_, ()> {
        Box::pin(async move {
            let name = manifest_name(KEPT, number);
            match self.store.get(&name).await {
                Ok(_) => Ok(self.store.delete(&name).await?),
                Err(StoreError::NotFound(_)) => Err(ArchiveError::Refused(format!(
                    "restore point {number} is not kept; `quorate backup list` shows those that are"
                ))),
                Err(error) => Err(error.into()),
            }
        })
    }

    /// Copies the first sound point of each step of time, from the step of `from_ms` to before the point `end`.
    ///
    /// The steps are multiples of `every_ms`, so two prunings choose the same points. Returns the numbers of the new copies.
    pub(crate) async fn copy_thinned(
        &self,
        points: &StoredPoints<'_>,
        every_ms: u64,
        from_ms: u64,
        end: u64,
    ) -> Result<Vec<u64>, ArchiveError> {
        let step_after =
            |head: &PointHead| (head.elapsed_ms() / every_ms + 1).saturating_mul(every_ms);
        let (series, mut copied, mut broken) = (points.only_series(), Vec::new(), SortedSet::new());
        let (mut from, mut step_ms) = (points.series.start, from_ms - from_ms % every_ms);
        if let Some(&last) = points.thinned.last()
            && let Some(head) = points.head_from(last, last + 1).await?
        {
            (from, step_ms) = (from.max(last + 1), step_ms.max(step_after(&head)));
        }
        loop {
            let earlier = series.last_where(from, end, &|it| it.elapsed_ms() < step_ms).await?;
            from = earlier.map_or(from, |it| it.number + 1);
            let point = loop {
                let Some(head) = series.head_from(from, end).await? else { return Ok(copied) };
                from = head.number + 1;
                if !broken.contains(&head.last_full) && self.is_followed(&head).await? {
                    match self.point_in(POINTS, head.number).await {
                        Err(error) if error.is_damage() => broken.insert(head.last_full),
                        point => break point?,
                    };
                }
            };
            let name = manifest_name(THINNED, point.head.number);
            match self.store.put_if_absent(&name, point.full_manifest()).await {
                Err(StoreError::AlreadyExists(_)) => {}
                written => written?,
            }
            copied.push(point.head.number);
            step_ms = step_after(&point.head);
        }
    }

    /// Whether the next manifest goes on from this one.
    ///
    /// A deposed leader's late manifest may have taken a pruned number. It says nothing about the data of later points.
    pub(crate) async fn is_followed(&self, head: &PointHead) -> Result<bool, ArchiveError> {
        match self.head_in(POINTS, head.number + 1).await {
            Err(error) if error.is_damage() => Ok(false),
            next => Ok(next?.follows(head)),
        }
    }
}
