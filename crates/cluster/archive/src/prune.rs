//! Deletes the points that are older than the retention, and then the data that no remaining point names.
//!
//! Pruning keeps no state and takes no lock. It may stop at any step, and may run beside the archiver and beside itself.

use futures_util::future::join_all;
use quorate_core::{Mutants, SortedSet};

use crate::format::{DATA, POINTS, number_in, point_name};
use crate::reader::REQUESTS_AT_ONCE;
use crate::{Archive, ArchiveError, ArchiveFuture, Piece, RestorePoint};

/// The result of pruning.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Pruned {
    /// How many points were deleted.
    pub points: u64,
    /// How many data objects were deleted.
    pub objects: u64,
    /// The size of those objects.
    pub bytes: u64,
    /// The end of the oldest remaining point; 0 if there is none.
    pub oldest_ms: u64,
}

impl Archive {
    /// Prunes to a retention, or to that of the newest point. It counts back from the newest point and not from a clock, so
    /// the archive of a lost cluster never expires.
    pub fn prune(&self, retention_ms: Option<u64>, mutants: Mutants) -> ArchiveFuture<'_, Pruned> {
        Box::pin(async move {
            let mut numbers = self.numbers().await?;
            let Some(&newest) = numbers.last() else { return Ok(Pruned::default()) };
            let newest = self.head(newest).await?;
            let from_ms = newest.end_ms.saturating_sub(retention_ms.unwrap_or(newest.retention_ms));
            let mut needed = self.head_at(&numbers, from_ms).await?;
            // A deposed leader's late manifest may have taken a pruned number. It says nothing about the data of later points.
            while let Some(&next) = numbers.get(numbers.partition_point(|it| *it <= needed.number))
            {
                let next = self.head(next).await?;
                if next.follows(&needed) {
                    break;
                }
                needed = next;
            }
            let mut oldest = self.point(needed.last_full).await?;
            let mut pruned = Pruned { oldest_ms: oldest.head.end_ms, ..Pruned::default() };
            numbers.retain(|it| *it < oldest.head.number);
            // The newest goes first, because a manifest needs those before it.
            while let Some(number) = numbers.pop() {
                self.store.delete(&point_name(number)).await?;
                pruned.points += 1;
            }
            if mutants.has("prunes_named_objects") {
                oldest.chains.clear();
            }
            self.prune_data(&oldest, &mut pruned).await?;
            Ok(pruned)
        })
    }

    /// Deletes nothing, and finds the oldest point that pruning elsewhere has left.
    pub(crate) async fn leave_unpruned(&self) -> Result<Pruned, ArchiveError> {
        let page = self.store.list(POINTS, None).await?;
        let oldest_ms = match page.objects.iter().find_map(|it| number_in(&it.name)) {
            Some(oldest) => self.head(oldest).await?.end_ms,
            None => 0,
        };
        Ok(Pruned { oldest_ms, ..Pruned::default() })
    }

    async fn prune_data(
        &self,
        oldest: &RestorePoint,
        pruned: &mut Pruned,
    ) -> Result<(), ArchiveError> {
        let (mut named, mut after) = (SortedSet::new(), None::<String>);
        named.extend(oldest.pieces().map(Piece::object));
        let floor = oldest.head.floor;
        loop {
            let mut page = self.store.list(DATA, after.as_deref()).await?;
            after = page.objects.last().map(|it| it.name.clone());
            page.objects.retain(|it| {
                number_in(&it.name).is_some_and(|number| number < floor)
                    && !named.contains(&it.name)
            });
            for objects in page.objects.chunks(REQUESTS_AT_ONCE) {
                let deletions =
                    Vec::from_iter(objects.iter().map(|it| self.store.delete(&it.name)));
                join_all(deletions).await.into_iter().collect::<Result<(), _>>()?;
            }
            pruned.objects += page.objects.len() as u64;
            pruned.bytes += page.objects.iter().map(|it| it.bytes).sum::<u64>();
            if !page.has_more || after.as_deref().and_then(number_in) >= Some(floor) {
                return Ok(());
            }
        }
    }
}
