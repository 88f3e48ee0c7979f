//! Checks that the objects of restore points exist and are as they were written. It may run beside the archiver and its pruning.

use futures_util::future::join_all;
use quorate_age::Identity;
use quorate_core::{SortedMap, SortedSet};

use crate::format::{KEPT, POINTS, THINNED, point_name};
use crate::reader::REQUESTS_AT_ONCE;
use crate::search::StoredPoints;
use crate::{
    Archive, ArchiveError, ArchiveFuture, Chain, Piece, PointHead, PointReader, RestorePoint,
    StoreError,
};

/// The result of a verification, or how far it is.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Verified {
    /// How many points were checked.
    pub points: u64,
    /// How many points are left.
    pub points_left: u64,
    /// How many data objects were sound.
    pub objects: u64,
    /// The size of those objects.
    pub bytes: u64,
    /// How many of them were encrypted, and were checked only by their digests.
    pub undecrypted: u64,
    /// The message of each fault, with the newest manifest that leads to it.
    pub faults: SortedMap<String, u64>,
    /// If there are faults: the newest point, up to the checked ones, that has none of them and lacks no object.
    pub newest_whole: Option<PointHead>,
}

/// The points that pruning must keep, each list in ascending order.
struct Retained {
    /// The first number in `points/`. Its manifest may be missing.
    first: u64,
    /// The number after the last one there.
    end: u64,
    thinned: Vec<u64>,
    kept: Vec<u64>,
}

/// Goes from the newest manifest to the oldest.
struct Verifier<'a> {
    archive: &'a Archive,
    identities: &'a [Identity],
    report: &'a mut (dyn FnMut(&Verified) + Send),
    result: Verified,
    /// The objects that were named since the last full manifest.
    named: SortedSet<String>,
    /// The same for the manifests after that one. Forgetting still later objects bounds the memory.
    named_later: SortedSet<String>,
    unread: Vec<UnreadObject>,
    /// The faults of data objects, by their names.
    altered: SortedMap<String, ArchiveError>,
}

struct UnreadObject {
    piece: Piece,
    point: u64,
    is_encrypted: bool,
    has_key: bool,
}

impl Archive {
    /// Reads all objects of one point, or of all points that pruning keeps. With identities, it also decrypts them.
    ///
    /// A missing or damaged object and a wrong key are [faults](Verified::faults). A failure of the store is an error.
    pub fn verify<'a>(
        &'a self,
        only: Option<&'a RestorePoint>,
        identities: &'a [Identity],
        report: &'a mut (dyn FnMut(&Verified) + Send),
    ) -> ArchiveFuture<'a, Verified> {
        Box::pin(async move {
            let (result, named, named_later, unread, altered) = Default::default();
            let mut verifier = Verifier {
                archive: self,
                identities,
                report,
                result,
                named,
                named_later,
                unread,
                altered,
            };
            match only {
                Some(point) => {
                    verifier.add_point(&point.head, point.chains.values().cloned().collect());
                    verifier.read_objects().await?;
                }
                None => verifier.read_retained_points().await?,
            }
            if !verifier.result.faults.is_empty() {
                let end = only.map_or(u64::MAX, |it| it.head.number + 1);
                verifier.result.newest_whole = self.whole_without(&verifier.altered, end).await?;
            }
            Ok(verifier.result)
        })
    }

    async fn retained(&self) -> Result<Retained, ArchiveError> {
        let points = StoredPoints::read(self).await?;
        let (mut first, end, mut first_thinned) = (points.series.start, points.series.end, 0);
        // A manifest that cannot be read here is reported later.
        if let Some(newest) = points.only_series().head_before(end).await? {
            let (from_ms, series_ms) = newest.retained_from_ms(None);
            let needed = points.only_series().covering(series_ms).await?;
            first = needed.map_or(first, |it| it.last_full);
            let expired = points.last_where(1, first, &|it| it.elapsed_ms() <= from_ms).await?;
            first_thinned = expired.map_or(0, |it| it.number);
        }
        let StoredPoints { mut thinned, kept, .. } = points;
        thinned.retain(|it| *it >= first_thinned);
        Ok(Retained { first, end, thinned, kept })
    }
}

impl Verifier<'_> {
    /// A fault belongs to the first point that shows it, so the points that last longest come first.
    async fn read_retained_points(&mut self) -> Result<(), ArchiveError> {
        let Retained { first, end, thinned, kept } = self.archive.retained().await?;
        let numbers = self.archive.numbers_in(POINTS, first, end).await?;
        let mut distinct = SortedSet::<u64>::new();
        distinct
            .extend(thinned.iter().chain(&kept).filter(|it| numbers.binary_search(it).is_err()));
        let count = (numbers.len() + distinct.len()) as u64;
        if count == 0 {
            return Err(ArchiveError::NoPoint);
        }
        self.result.points_left = (numbers.len() + thinned.len() + kept.len()) as u64;
        self.read_copies(KEPT, &kept).await?;
        self.read_series(first, &numbers).await?;
        self.read_copies(THINNED, &thinned).await?;
        self.result.points = self.result.points.min(count);
        if !self.result.faults.is_empty() {
            // Points may have been pruned or released meanwhile.
            let Retained { first, thinned, kept, .. } = self.archive.retained().await?;
            self.result
                .faults
                .retain(|_, it| *it >= first || thinned.contains(it) || kept.contains(it));
        }
        Ok(())
    }

    async fn read_copies(
        &mut self,
        folder: &'static str,
        numbers: &[u64],
    ) -> Result<(), ArchiveError> {
        for &number in numbers.iter().rev() {
            self.result.points_left -= 1;
            match self.archive.manifest(folder, number).await {
                Err(error) if error.is_missing() => {}
                Err(error) => self.add_fault(number, error)?,
                Ok(manifest) => self.add_point(&manifest.head, manifest.chains),
            }
            self.read_objects().await?;
        }
        Ok(())
    }

    async fn read_series(&mut self, first: u64, numbers: &[u64]) -> Result<(), ArchiveError> {
        let archive = self.archive;
        let mut later = None::<PointHead>;
        for batch in numbers.rchunks(REQUESTS_AT_ONCE) {
            let reads = Vec::from_iter(batch.iter().map(|it| archive.manifest(POINTS, *it)));
            let manifests = join_all(reads).await;
            for (&number, manifest) in batch.iter().zip(manifests).rev() {
                self.result.points_left -= 1;
                if number > first && numbers.binary_search(&(number - 1)).is_err() {
                    self.add_fault(
                        number - 1,
                        StoreError::NotFound(point_name(number - 1)).into(),
                    )?;
                }
                let extension =
                    later.take().filter(|it| it.number - 1 == number && it.last_full <= number);
                match manifest {
                    Err(error) => self.add_fault(number, error)?,
                    Ok(manifest) => {
                        let head = manifest.head;
                        if extension
                            .is_some_and(|it| !it.follows(&head) || it.last_full != head.last_full)
                        {
                            self.add_fault(number, ArchiveError::Damaged(point_name(number)))?;
                        }
                        self.add_point(&head, manifest.chains);
                        later = Some(head);
                    }
                }
            }
            (self.report)(&self.result);
            self.read_objects().await?;
        }
        Ok(())
    }

    fn add_point(&mut self, head: &PointHead, chains: Vec<Chain>) {
        let (point, is_encrypted) = (head.number, !head.recipients.is_empty());
        let key_error = PointReader::new(self.archive, head, self.identities).err();
        let has_key = key_error.is_none();
        if let Some(error) = key_error.filter(|_| !self.identities.is_empty()) {
            self.result.faults.entry(error.to_string()).or_insert(point);
        }
        for piece in chains.into_iter().flat_map(|it| it.base.into_iter().chain(it.changes)) {
            let name = piece.object();
            let is_read = self.named_later.contains(&name);
            if self.named.insert(name) && !is_read {
                self.unread.push(UnreadObject { piece, point, is_encrypted, has_key });
            }
        }
        if head.last_full == point {
            self.named_later = std::mem::take(&mut self.named);
        }
        self.result.points += 1;
    }

    async fn read_objects(&mut self) -> Result<(), ArchiveError> {
        let (archive, unread) = (self.archive, std::mem::take(&mut self.unread));
        for batch in unread.chunks(REQUESTS_AT_ONCE) {
            let reads = Vec::from_iter(batch.iter().map(|it| archive.object(&it.piece)));
            let objects = join_all(reads).await;
            for (UnreadObject { piece, point, is_encrypted, has_key }, object) in
                batch.iter().zip(objects)
            {
                match object {
                    Err(error) => self.add_altered(*point, piece, error)?,
                    Ok(bytes)
                        if *is_encrypted
                            && *has_key
                            && quorate_age::decrypt(self.identities, &bytes).is_err() =>
                    {
                        self.add_altered(*point, piece, ArchiveError::Damaged(piece.object()))?;
                    }
                    Ok(bytes) => {
                        self.result.objects += 1;
                        self.result.bytes += bytes.len() as u64;
                        self.result.undecrypted += u64::from(!has_key);
                    }
                }
            }
            (self.report)(&self.result);
        }
        Ok(())
    }

    fn add_altered(
        &mut self,
        point: u64,
        piece: &Piece,
        error: ArchiveError,
    ) -> Result<(), ArchiveError> {
        self.altered.insert(piece.object(), error.clone());
        self.add_fault(point, error)
    }

    /// Returns an error that says nothing about the archive's soundness.
    fn add_fault(&mut self, point: u64, error: ArchiveError) -> Result<(), ArchiveError> {
        let fault = match error {
            ArchiveError::Damaged(_) | ArchiveError::Store(StoreError::NotFound(_)) => {
                error.to_string()
            }
            ArchiveError::OtherCluster => {
                format!("the object {} is from another cluster's archive", point_name(point))
            }
            _ => return Err(error),
        };
        self.result.faults.entry(fault).or_insert(point);
        Ok(())
    }
}
