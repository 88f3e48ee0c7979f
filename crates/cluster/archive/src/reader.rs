//! Finds and reads the restore points of an archive. This needs neither a cluster nor a key.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::join_all;
use quorate_core::SortedMap;

use crate::format::{
    DATA, KEPT, OWNER, POINTS, PointManifest, THINNED, before_number, digest_of, manifest_name,
    number_in, read_owner,
};
use crate::search::StoredPoints;
use crate::{
    ArchiveError, ArchiveFuture, Chain, ObjectStore, Page, Piece, PointHead, RestorePoint,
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

/// What some points with rising times have for one time.
enum Coverage {
    /// The time is between this point and the next one, without a gap.
    Within(u64),
    /// The time is shortly after this point, or this point is damaged and may be the right one.
    Near(u64),
    Refused(ArchiveError),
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

    /// Describes a point, usually with one request.
    pub fn head(&self, number: u64) -> ArchiveFuture<'_, PointHead> {
        Box::pin(async move {
            match self.head_in(POINTS, number).await {
                Err(error) if error.is_damage() => Ok(self.copy(number, error).await?.head),
                head => head,
            }
        })
    }

    /// Reads a point from its manifest and those back to the last full one, or else from its thinned or kept copy.
    pub fn point(&self, number: u64) -> ArchiveFuture<'_, RestorePoint> {
        Box::pin(async move {
            match self.point_in(POINTS, number).await {
                Err(error) if error.is_damage() => self.copy(number, error).await,
                point => point,
            }
        })
    }

    /// Reads the point of [`Self::find_number`].
    pub fn find(&self, time_ms: Option<u64>) -> ArchiveFuture<'_, RestorePoint> {
        Box::pin(async move { self.point(self.find_number(time_ms).await?).await })
    }

    /// The newest point that has no write from after a time, or the newest of all. That point may be damaged.
    ///
    /// A time that no point covers is refused, and so is one that the cluster's clock has shown twice.
    pub fn find_number(&self, time_ms: Option<u64>) -> ArchiveFuture<'_, u64> {
        Box::pin(async move {
            let points = StoredPoints::read(self).await?;
            let (newest, _) = points.probe_before(u64::MAX).await?.ok_or(ArchiveError::NoPoint)?;
            let Some(time_ms) = time_ms else { return Ok(newest) };
            let (mut end, mut answer) = (u64::MAX, None);
            // The times rise only from one setting back of the clock to the next.
            while let Some(last) = points.head_before(end).await? {
                end = last.first_after_set_back;
                answer = Some(match (answer, coverage(&points, last, time_ms).await?) {
                    (Some(Ok(later)), Coverage::Within(earlier)) => {
                        return Err(ArchiveError::Twice(earlier, later));
                    }
                    (Some(Ok(later)), _) => Ok(later),
                    (_, Coverage::Within(number) | Coverage::Near(number)) => Ok(number),
                    (None | Some(Err(ArchiveError::TooEarly(_))), Coverage::Refused(why)) => {
                        Err(why)
                    }
                    (Some(refusal), Coverage::Refused(_)) => refusal,
                });
            }
            answer.unwrap_or(Ok(newest))
        })
    }

    /// The end of the oldest point that is not only kept; 0 if there is none.
    pub(crate) fn oldest_ms(&self) -> ArchiveFuture<'_, u64> {
        Box::pin(async move {
            let points = StoredPoints { kept: Vec::new(), ..StoredPoints::read(self).await? };
            Ok(points.head_from(1, u64::MAX).await?.map_or(0, |it| it.end_ms))
        })
    }

    /// What the next point follows if the one with this number cannot be read. It carries the times on, and has no chain.
    pub(crate) fn stand_in(&self, number: u64) -> ArchiveFuture<'_, RestorePoint> {
        Box::pin(async move {
            let points = StoredPoints::read(self).await?;
            let head = points.head_before(number + 1).await?.unwrap_or_default();
            Ok(RestorePoint {
                head: PointHead { number, floor: 0, ..head },
                ..RestorePoint::default()
            })
        })
    }

    /// Finds the missing and the cut objects that a restore of a point would read. A listing shows no altered one.
    pub fn check_sizes<'a>(&'a self, point: &'a RestorePoint) -> ArchiveFuture<'a, ()> {
        Box::pin(async move {
            let sizes = sizes_of(&mut point.chains.values().flat_map(Chain::replayed_pieces));
            self.faults_among(&sizes).await?.into_values().next().map_or(Ok(()), Err)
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

    /// The data objects that are missing or have another size. No page is listed twice, and none without a wanted number.
    pub(crate) async fn faults_among(
        &self,
        sizes: &SortedMap<String, u64>,
    ) -> Result<SortedMap<String, ArchiveError>, ArchiveError> {
        let (mut faults, mut page) =
            (SortedMap::new(), Page { objects: Vec::new(), has_more: true });
        for (name, bytes) in sizes {
            while page.has_more && page.objects.last().is_none_or(|last| last.name < *name) {
                let start = before_number(DATA, number_in(name).unwrap_or(0));
                let after = page.objects.pop().map(|it| it.name).unwrap_or_default().max(start);
                page = self.store.list(DATA, Some(&after)).await?;
            }
            let fault = match page.objects.binary_search_by(|it| it.name.cmp(name)) {
                Ok(place) if page.objects[place].bytes == *bytes => continue,
                Ok(_) => ArchiveError::Damaged(name.clone()),
                Err(_) => StoreError::NotFound(name.clone()).into(),
            };
            faults.insert(name.clone(), fault);
        }
        Ok(faults)
    }

    pub(crate) fn head_in(
        &self,
        folder: &'static str,
        number: u64,
    ) -> ArchiveFuture<'_, PointHead> {
        Box::pin(async move {
            let name = manifest_name(folder, number);
            Ok(PointManifest::read(&name, self.owner, &self.store.get(&name).await?)?.head)
        })
    }

    pub(crate) fn manifest(
        &self,
        folder: &'static str,
        number: u64,
    ) -> ArchiveFuture<'_, PointManifest> {
        Box::pin(async move {
            let name = manifest_name(folder, number);
            let stored = PointManifest::read(&name, self.owner, &self.store.get(&name).await?)?;
            stored.inflated().ok_or(ArchiveError::Damaged(name))
        })
    }

    pub(crate) fn point_in(
        &self,
        folder: &'static str,
        number: u64,
    ) -> ArchiveFuture<'_, RestorePoint> {
        Box::pin(async move {
            let (last, mut point) = (self.manifest(folder, number).await?, RestorePoint::default());
            for from in (last.head.last_full..number).step_by(REQUESTS_AT_ONCE) {
                let reads =
                    (from..number).take(REQUESTS_AT_ONCE).map(|it| self.manifest(folder, it));
                for manifest in join_all(Vec::from_iter(reads)).await {
                    point.follow(manifest?)?;
                }
            }
            point.follow(last)?;
            Ok(point)
        })
    }

    /// Reads the copy of a point whose manifests in `points/` have this fault.
    async fn copy(
        &self,
        number: u64,
        mut fault: ArchiveError,
    ) -> Result<RestorePoint, ArchiveError> {
        for folder in [THINNED, KEPT] {
            match self.point_in(folder, number).await {
                Err(error) if error.is_missing() => {}
                Err(error) if error.is_damage() => fault = error,
                point => return point,
            }
        }
        Err(fault)
    }
}

/// The stored size of each object that some pieces are in, by its name.
pub(crate) fn sizes_of(pieces: &mut dyn Iterator<Item = &Piece>) -> SortedMap<String, u64> {
    // Thousands of pieces may share a pack, so its name is written out only once.
    let (mut distinct, mut sizes) = (SortedMap::new(), SortedMap::new());
    distinct.extend(pieces.map(|it| ((it.number, &it.digest), it)));
    sizes.extend(distinct.values().map(|it| (it.object(), it.object_bytes)));
    sizes
}

/// Searches the points up to `last`, since the clock was last set back.
async fn coverage(
    points: &StoredPoints<'_>,
    last: PointHead,
    time_ms: u64,
) -> Result<Coverage, ArchiveError> {
    let (from, end) = (last.first_after_set_back, last.number + 1);
    let seconds_to = |head: &PointHead| head.end_ms.abs_diff(time_ms).div_ceil(1000);
    let Some(head) = points.last_where(from, end, &|it| it.end_ms <= time_ms).await? else {
        let first = points.head_from(from, end).await?.unwrap_or(last);
        return Ok(Coverage::Refused(ArchiveError::TooEarly(seconds_to(&first))));
    };
    if head.end_ms == time_ms {
        return Ok(Coverage::Within(head.number));
    }
    let next = points.head_from(head.number + 1, u64::MAX).await?;
    let next_number = next.as_ref().map_or(points.series.end, |it| it.number);
    let mut covers_until_ms = head.covers_until_ms();
    if next_number > head.number + 1 {
        // A head also has the end of the point before, so the time of one damaged point is known.
        let is_later =
            |it: &PointHead| it.number == head.number + 2 && it.previous_end_ms > time_ms;
        if points.is_thinned(head.number) {
            let steps = [&head, &last].map(|it| it.thinning.map_or(0, |it| it.every_ms));
            covers_until_ms = covers_until_ms.saturating_add(steps[0].max(steps[1]));
        } else if head.number >= points.series.start && !next.as_ref().is_some_and(is_later) {
            return Ok(Coverage::Near(next_number - 1));
        }
    }
    Ok(match next {
        Some(next) if next.number < end && next.end_ms <= covers_until_ms => {
            Coverage::Within(head.number)
        }
        _ if time_ms <= covers_until_ms => Coverage::Near(head.number),
        Some(_) => Coverage::Refused(ArchiveError::InGap(seconds_to(&head))),
        None => Coverage::Refused(ArchiveError::TooLate(seconds_to(&head))),
    })
}
