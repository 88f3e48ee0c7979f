//! Finds the restore points of an archive. This needs neither a cluster nor a key.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::join_all;
use quorate_core::SortedMap;

use crate::format::{
    DATA, OWNER, POINTS, PointManifest, digest_of, number_in, point_name, read_owner,
};
use crate::{
    ArchiveError, ArchiveFuture, ObjectInfo, ObjectStore, Piece, PointHead, RestorePoint,
    StoreError,
};

/// How many small requests are in flight together.
pub(crate) const REQUESTS_AT_ONCE: usize = 16;

/// An archive in a store. Cheap to clone.
#[derive(Clone)]
pub struct Archive {
    pub(crate) store: Arc<dyn ObjectStore>,
    /// The [random number](crate::ArchiveSettings::owner) of the cluster that writes it.
    pub owner: u64,
}

impl Archive {
    /// Fails unless the store has an archive of a known format.
    pub fn open(store: Arc<dyn ObjectStore>) -> ArchiveFuture<'static, Self> {
        Box::pin(async move {
            let line = store.get(OWNER).await;
            match line {
                Err(StoreError::NotFound(_)) => Err(ArchiveError::NoArchive),
                line => Ok(Archive { owner: read_owner(&line?)?, store }),
            }
        })
    }

    /// The numbers of all points, in ascending order.
    pub fn numbers(&self) -> ArchiveFuture<'_, Vec<u64>> {
        Box::pin(async move {
            let objects = self.store.list_all(POINTS, None).await?;
            Ok(objects.iter().filter_map(|it| number_in(&it.name)).collect())
        })
    }

    /// Describes a point, with one request.
    pub fn head(&self, number: u64) -> ArchiveFuture<'_, PointHead> {
        Box::pin(async move { Ok(self.manifest(number).await?.head) })
    }

    /// Describes the last `limit` points that have ended by a time, oldest first.
    pub fn heads(&self, until_ms: Option<u64>, limit: usize) -> ArchiveFuture<'_, Vec<PointHead>> {
        Box::pin(async move {
            let (mut numbers, mut heads) = (self.numbers().await?, Vec::new());
            if let Some(until_ms) = until_ms
                && !numbers.is_empty()
            {
                let last = self.head_at(&numbers, until_ms).await?;
                numbers.retain(|it| *it <= last.number && last.end_ms <= until_ms);
            }
            for batch in numbers[numbers.len().saturating_sub(limit)..].chunks(REQUESTS_AT_ONCE) {
                let reads = Vec::from_iter(batch.iter().map(|it| self.manifest(*it)));
                for manifest in join_all(reads).await {
                    match manifest {
                        // The point was pruned after the listing.
                        Err(ArchiveError::Store(StoreError::NotFound(_))) => {}
                        manifest => heads.push(manifest?.head),
                    }
                }
            }
            Ok(heads)
        })
    }

    /// Reads a point from its manifest and those back to the last full one.
    pub fn point(&self, number: u64) -> ArchiveFuture<'_, RestorePoint> {
        Box::pin(async move {
            let (first, mut point) = (self.head(number).await?.last_full, RestorePoint::default());
            for from in (first..=number).step_by(REQUESTS_AT_ONCE) {
                let reads = Vec::from_iter(
                    (from..=number).take(REQUESTS_AT_ONCE).map(|it| self.manifest(it)),
                );
                for manifest in join_all(reads).await {
                    let manifest = manifest?;
                    let at = manifest.head.number;
                    let fits = manifest.head.last_full == first
                        && (at == first || manifest.head.follows(&point.head));
                    if !fits || point.advance(manifest).is_none() {
                        return Err(ArchiveError::Damaged(point_name(at)));
                    }
                }
            }
            Ok(point)
        })
    }

    /// The newest point that has no write from after a time, or the newest of all. A time that no point covers is refused.
    pub fn find(&self, time_ms: Option<u64>) -> ArchiveFuture<'_, RestorePoint> {
        Box::pin(async move {
            let numbers = self.numbers().await?;
            let newest = *numbers.last().ok_or(ArchiveError::NoPoint)?;
            let Some(time_ms) = time_ms else { return self.point(newest).await };
            let head = self.head_at(&numbers, time_ms).await?;
            let seconds = head.end_ms.abs_diff(time_ms).div_ceil(1000);
            if time_ms < head.end_ms {
                return Err(ArchiveError::TooEarly(seconds));
            }
            if head.number < newest && time_ms > head.end_ms {
                // A missing manifest may be the one that was asked for.
                self.head(head.number + 1).await?;
            }
            match time_ms <= head.covers_until_ms() {
                true => self.point(head.number).await,
                false if head.number == newest => Err(ArchiveError::TooLate(seconds)),
                false => Err(ArchiveError::InGap(seconds)),
            }
        })
    }

    /// The first and the last point of each period without a gap, oldest first.
    pub fn periods(&self) -> ArchiveFuture<'_, Vec<(PointHead, PointHead)>> {
        Box::pin(async move {
            let (mut numbers, mut periods) = (self.numbers().await?, Vec::new());
            while let Some(mut first) = numbers.pop() {
                let last = self.head(first).await?;
                while first > last.first_after_gap
                    && numbers.pop_if(|it| *it == first - 1).is_some()
                {
                    first -= 1;
                }
                periods.push((self.head(first).await?, last));
            }
            periods.reverse();
            Ok(periods)
        })
    }

    /// Finds the missing and the cut objects that a restore of a point would read. A listing shows no altered one.
    pub fn check_sizes<'a>(&'a self, point: &'a RestorePoint) -> ArchiveFuture<'a, ()> {
        Box::pin(async move {
            let (mut sizes, mut listed) = (SortedMap::new(), Vec::<ObjectInfo>::new());
            for chain in point.chains.values() {
                sizes.extend(chain.replayed_pieces().map(|it| (it.object(), it.object_bytes)));
            }
            for (name, bytes) in sizes {
                if listed.last().is_none_or(|last| last.name < name) {
                    // The page begins just before this object, so most objects of other points are never listed.
                    listed = self.store.list(DATA, Some(&name[..name.len() - 1])).await?.objects;
                }
                match listed.binary_search_by(|it| it.name.cmp(&name)) {
                    Ok(place) if listed[place].bytes == bytes => {}
                    Ok(_) => return Err(ArchiveError::Damaged(name)),
                    Err(_) => return Err(StoreError::NotFound(name).into()),
                }
            }
            Ok(())
        })
    }

    /// A piece's whole object as it is stored, checked against its digest.
    pub fn object<'a>(&'a self, piece: &'a Piece) -> ArchiveFuture<'a, Bytes> {
        Box::pin(async move {
            let name = piece.object();
            let bytes = self.store.get(&name).await?;
            if digest_of(&bytes) == piece.digest {
                Ok(bytes)
            } else {
                Err(ArchiveError::Damaged(name))
            }
        })
    }

    /// The newest of some points that has ended by a time, or else the oldest. `numbers` must not be empty.
    pub(crate) async fn head_at(
        &self,
        mut numbers: &[u64],
        time_ms: u64,
    ) -> Result<PointHead, ArchiveError> {
        while numbers.len() > 1 {
            let (older, newer) = numbers.split_at(numbers.len() / 2);
            numbers = if self.head(newer[0]).await?.end_ms <= time_ms { newer } else { older };
        }
        self.head(numbers[0]).await
    }

    pub(crate) fn manifest(&self, number: u64) -> ArchiveFuture<'_, PointManifest> {
        Box::pin(async move {
            let bytes = self.store.get(&point_name(number)).await?;
            PointManifest::read(number, self.owner, &bytes)
        })
    }
}
