//! Lists restore points, and checks which of them are *whole*: their manifests can be read, and their objects have their sizes.

use futures_util::future::join_all;
use quorate_core::SortedMap;

use crate::format::{POINTS, PointManifest, point_name};
use crate::reader::{REQUESTS_AT_ONCE, sizes_of};
use crate::search::StoredPoints;
use crate::tracks::MANIFESTS_MAX;
use crate::{Archive, ArchiveError, ArchiveFuture, Chain, Piece, PointHead, RestorePoint};

/// A listing checks at least so many points, unless it reaches the thinned ones.
const CHECKED_POINTS_MIN: u64 = 256;

/// The result of [`Archive::list`]. All of its lists begin with the oldest entry.
#[derive(Debug, Default)]
pub struct Listing {
    /// The whole points that were asked for.
    pub points: Vec<PointHead>,
    /// The periods of the entire archive, without the points that were found broken.
    pub periods: Vec<Period>,
    /// The checked points that are not whole.
    pub broken: Vec<BrokenPoints>,
    /// The numbers of the points that are kept for good.
    pub kept: Vec<u64>,
}

/// Points without a gap between them, or thinned points.
#[derive(Debug)]
pub struct Period {
    /// The oldest point.
    pub first: PointHead,
    /// The newest point.
    pub last: PointHead,
    /// How many points there are.
    pub count: u64,
    /// Whether all of them were found whole. Otherwise only the two heads were read.
    pub is_checked: bool,
    /// Whether they are what thinning has left.
    pub is_thinned: bool,
}

/// Consecutive points that cannot be restored.
#[derive(Debug)]
pub struct BrokenPoints {
    /// The number of the oldest.
    pub first: u64,
    /// The number of the newest.
    pub last: u64,
    /// The fault of the oldest.
    pub fault: ArchiveError,
}

type Finding = Result<PointHead, BrokenPoints>;

/// Checks the points from the newest to the oldest.
struct Checker<'a> {
    points: &'a StoredPoints<'a>,
    /// The points from here on are checked.
    end: u64,
    /// The faults of objects that a listing does not show, by their names.
    altered: &'a SortedMap<String, ArchiveError>,
    /// The sound objects of the last step, with their sizes. Most of them belong to the next step too.
    sound: SortedMap<String, u64>,
}

impl Archive {
    /// Lists the last `limit` whole points that have ended by a time. It checks a few more, and describes the rest as periods.
    pub fn list(&self, until_ms: Option<u64>, limit: usize) -> ArchiveFuture<'_, Listing> {
        Box::pin(async move {
            let (points, altered) = (StoredPoints::read(self).await?, SortedMap::new());
            let end = match until_ms {
                Some(until_ms) => end_by(&points, until_ms).await?,
                None => u64::MAX,
            };
            let mut listing = Listing { kept: points.kept.clone(), ..Listing::default() };
            listing.add_unchecked(&points, end, u64::MAX).await?;
            let mut checker =
                Checker { points: &points, end, altered: &altered, sound: SortedMap::new() };
            let (mut checked, mut follows_whole) = (0, false);
            while listing.points.len() < limit
                || (checked < CHECKED_POINTS_MIN && checker.end > points.series.start)
            {
                let Some(findings) = checker.step().await? else { break };
                for finding in findings {
                    let is_whole = finding.is_ok();
                    match finding {
                        Ok(head) => listing.add_whole(&points, head, follows_whole, limit),
                        Err(broken) => listing.add_broken(broken),
                    }
                    (checked, follows_whole) = (checked + 1, is_whole);
                }
            }
            listing.add_unchecked(&points, 0, checker.end).await?;
            listing.points.reverse();
            listing.periods.reverse();
            listing.broken.reverse();
            Ok(listing)
        })
    }

    /// The newest whole point with a number below `end`.
    pub fn whole_before(&self, end: u64) -> ArchiveFuture<'_, Option<PointHead>> {
        Box::pin(async move { self.whole_without(&SortedMap::new(), end).await })
    }

    /// The same, where these objects count as damaged too.
    pub(crate) async fn whole_without(
        &self,
        altered: &SortedMap<String, ArchiveError>,
        end: u64,
    ) -> Result<Option<PointHead>, ArchiveError> {
        let points = StoredPoints::read(self).await?;
        let mut checker = Checker { points: &points, end, altered, sound: SortedMap::new() };
        while let Some(findings) = checker.step().await? {
            if let Some(head) = findings.into_iter().find_map(Result::ok) {
                return Ok(Some(head));
            }
        }
        Ok(None)
    }
}

/// Each method adds what is older than all entries so far.
impl Listing {
    fn add_whole(
        &mut self,
        points: &StoredPoints<'_>,
        head: PointHead,
        follows_whole: bool,
        limit: usize,
    ) {
        let is_thinned = is_among_thinned(points, head.number);
        let continues = |later: &&mut Period| match is_thinned {
            true => later.is_thinned,
            false => later.first.follows(&head) && later.first.first_after_gap <= head.number,
        };
        if self.points.len() < limit {
            self.points.push(head.clone());
        }
        match self.periods.last_mut().filter(|it| follows_whole && continues(it)) {
            Some(later) => (later.first, later.count) = (head, later.count + 1),
            None => {
                let (first, last) = (head.clone(), head);
                self.periods.push(Period { first, last, count: 1, is_checked: true, is_thinned });
            }
        }
    }

    fn add_broken(&mut self, broken: BrokenPoints) {
        match self.broken.last_mut().filter(|later| later.first == broken.last + 1) {
            Some(later) => *later = BrokenPoints { last: later.last, ..broken },
            None => self.broken.push(broken),
        }
    }

    async fn add_unchecked(
        &mut self,
        points: &StoredPoints<'_>,
        from: u64,
        mut end: u64,
    ) -> Result<(), ArchiveError> {
        while from < end
            && let Some(last) = points.head_before(end).await?.filter(|it| it.number >= from)
        {
            let is_thinned = is_among_thinned(points, last.number);
            let start = match is_thinned {
                true => points.thinned[0],
                false => last.first_after_gap.max(points.series.start).min(last.number),
            };
            let first = points.head_from(start.max(from), last.number).await?;
            let first = first.unwrap_or_else(|| last.clone());
            let numbers = first.number..=last.number;
            let only_kept = points.kept.iter().filter(|it| !points.is_thinned(**it));
            let copies = points.thinned.iter().chain(only_kept).filter(|it| numbers.contains(it));
            let count =
                if is_thinned { copies.count() as u64 } else { last.number - first.number + 1 };
            end = first.number;
            self.periods.push(Period { first, last, count, is_checked: false, is_thinned });
        }
        Ok(())
    }
}

impl Checker<'_> {
    /// Checks the next point, and those back to its full manifest. Returns the newest first, or none at the archive's start.
    async fn step(&mut self) -> Result<Option<Vec<Finding>>, ArchiveError> {
        let Some((last, head)) = self.points.probe_before(self.end).await? else {
            self.end = 0;
            return Ok(None);
        };
        self.end = last;
        Ok(Some(match head {
            Err(fault) => vec![Err(broken(last, fault))],
            Ok(_) if self.points.has_copy(last) => vec![self.check_alone(last).await?],
            Ok(head) => {
                self.end = head.last_full.max(last.saturating_sub(MANIFESTS_MAX));
                self.check_series(last).await?
            }
        }))
    }

    async fn check_alone(&mut self, number: u64) -> Result<Finding, ArchiveError> {
        let point = match self.points.archive.point(number).await {
            Err(fault) if fault.is_damage() => return Ok(Err(broken(number, fault))),
            point => point?,
        };
        let faults = self.faults_among(sizes_of(&mut point.pieces())).await?;
        Ok(match first_fault(&point, &faults) {
            Some((_, fault)) => Err(broken(number, fault)),
            None => Ok(point.head),
        })
    }

    /// Checks the points from `self.end` to `last`.
    async fn check_series(&mut self, last: u64) -> Result<Vec<Finding>, ArchiveError> {
        let (numbers, mut manifests) = (Vec::from_iter(self.end..=last), Vec::new());
        for batch in numbers.chunks(REQUESTS_AT_ONCE) {
            let reads = batch.iter().map(|it| self.points.archive.manifest(POINTS, *it));
            for manifest in join_all(Vec::from_iter(reads)).await {
                manifests.push(match manifest {
                    Err(error) if !error.is_damage() => return Err(error),
                    manifest => manifest,
                });
            }
        }
        let sizes = sizes_of(&mut manifests.iter().flatten().flat_map(PointManifest::pieces));
        let faults = self.faults_among(sizes).await?;
        let (mut point, mut findings) = (RestorePoint::default(), Vec::new());
        let mut unreadable = Some(ArchiveError::Damaged(point_name(last)));
        for (number, manifest) in numbers.into_iter().zip(manifests) {
            match manifest {
                Ok(manifest) if unreadable.is_none() || manifest.head.last_full == number => {
                    unreadable = point.follow(manifest).err();
                }
                Ok(_) => {}
                Err(fault) => unreadable = Some(fault),
            }
            findings.push(match (&unreadable, first_fault(&point, &faults)) {
                (Some(_), _) if self.points.has_copy(number) => self.check_alone(number).await?,
                (Some(fault), _) => Err(broken(number, fault.clone())),
                (None, Some((piece, fault))) if number == self.end => {
                    self.end = self.first_with(piece, number).await?;
                    Err(BrokenPoints { first: self.end, last: number, fault })
                }
                (None, Some((_, fault))) => Err(broken(number, fault)),
                (None, None) => Ok(point.head.clone()),
            });
        }
        findings.reverse();
        Ok(findings)
    }

    /// The first full manifest that needs a piece's object, as the one at `end` does. So do all points between those two.
    async fn first_with(&self, piece: &Piece, mut end: u64) -> Result<u64, ArchiveError> {
        let (archive, series) = (self.points.archive, self.points.only_series());
        let mut from = piece.number;
        while from + MANIFESTS_MAX < end {
            let middle = from + (end - from) / 2;
            let full = series.head_from(middle, end).await?.map_or(middle, |it| it.last_full);
            let needs = match archive.point_in(POINTS, full).await {
                Err(fault) if fault.is_damage() => false,
                point => point?.replayed_pieces().any(|it| it.digest == piece.digest),
            };
            if needs { end = full } else { from = middle + 1 }
        }
        Ok(end)
    }

    async fn faults_among(
        &mut self,
        mut sizes: SortedMap<String, u64>,
    ) -> Result<SortedMap<String, ArchiveError>, ArchiveError> {
        let mut unknown = sizes.clone();
        unknown.retain(|name, _| !self.sound.contains_key(name));
        let mut faults = self.points.archive.faults_among(&unknown).await?;
        faults.extend(self.altered.iter().map(|(name, fault)| (name.clone(), fault.clone())));
        sizes.retain(|name, _| !faults.contains_key(name));
        self.sound = sizes;
        Ok(faults)
    }
}

impl RestorePoint {
    /// The pieces that a restore of all chains reads.
    pub(crate) fn replayed_pieces(&self) -> impl Iterator<Item = &Piece> {
        self.chains.values().flat_map(Chain::replayed_pieces)
    }
}

/// The number after the newest point that has ended by a time; 0 if none has.
async fn end_by(points: &StoredPoints<'_>, time_ms: u64) -> Result<u64, ArchiveError> {
    let mut end = u64::MAX;
    while let Some(last) = points.head_before(end).await? {
        end = last.first_after_set_back;
        if let Some(head) =
            points.last_where(end, last.number + 1, &|it| it.end_ms <= time_ms).await?
        {
            return Ok(head.number + 1);
        }
    }
    Ok(0)
}

fn is_among_thinned(points: &StoredPoints<'_>, number: u64) -> bool {
    !points.series.contains(&number) && points.thinned.first().is_some_and(|it| *it <= number)
}

/// The oldest faulty object that a restore of a point would read.
fn first_fault<'a>(
    point: &'a RestorePoint,
    faults: &SortedMap<String, ArchiveError>,
) -> Option<(&'a Piece, ArchiveError)> {
    if faults.is_empty() {
        return None;
    }
    let faulty = point.replayed_pieces().filter_map(|it| Some((it, faults.get(&it.object())?)));
    faulty.min_by_key(|it| it.0.number).map(|(piece, fault)| (piece, fault.clone()))
}

fn broken(number: u64, fault: ArchiveError) -> BrokenPoints {
    BrokenPoints { first: number, last: number, fault }
}
