//! Finds manifests by bisection. An archive may have millions, and some of them may be damaged or missing.

use crate::format::{KEPT, POINTS, THINNED, before_number, number_in};
use crate::{Archive, ArchiveError, ArchiveFuture, PointHead};

/// About how many names a page of a listing has.
const PAGE_NAMES: u64 = 1_000;

/// Where the points of an archive were when this was read.
pub(crate) struct StoredPoints<'a> {
    pub(crate) archive: &'a Archive,
    /// The numbers from the first to the last manifest in `points/`.
    pub(crate) series: std::ops::Range<u64>,
    /// The numbers in `thinned/`, in ascending order.
    pub(crate) thinned: Vec<u64>,
    /// The same for `kept/`.
    pub(crate) kept: Vec<u64>,
}

/// A stored point, with its head or the damage that hides it.
pub(crate) type Probe = (u64, Result<PointHead, ArchiveError>);

impl Archive {
    /// The number of the last manifest in `points/`, which may be damaged. `known` is a recent number, or 0; it saves requests.
    pub fn newest_number(&self, known: u64) -> ArchiveFuture<'_, Option<u64>> {
        Box::pin(self.number_before(u64::MAX, known))
    }

    /// The same, or the number of a thinned or kept point that has outlasted the last manifests in `points/`.
    ///
    /// A restore takes the highest number, so the next point must have a higher one.
    pub(crate) async fn highest_number(&self, known: u64) -> Result<Option<u64>, ArchiveError> {
        let mut highest = self.newest_number(known).await?;
        for folder in [THINNED, KEPT] {
            let from = highest.map_or(1, |it| it + 1);
            highest = self.numbers_in(folder, from, u64::MAX).await?.pop().or(highest);
        }
        Ok(highest)
    }

    /// The numbers in a folder of manifests from `from` to before `end`, in ascending order.
    pub(crate) async fn numbers_in(
        &self,
        folder: &str,
        mut from: u64,
        end: u64,
    ) -> Result<Vec<u64>, ArchiveError> {
        let mut all = Vec::new();
        while from < end {
            let (numbers, has_more) = self.page_from(folder, from).await?;
            from = numbers.last().filter(|_| has_more).map_or(end, |it| it.saturating_add(1));
            all.extend(numbers.into_iter().filter(|it| *it < end));
        }
        Ok(all)
    }

    /// The greatest number in `points/` below `end`. The first listing begins at `from`.
    async fn number_before(&self, end: u64, mut from: u64) -> Result<Option<u64>, ArchiveError> {
        // There is no manifest from `empty` to `end`.
        let (mut found, mut empty) = (None::<u64>, end);
        loop {
            let (numbers, has_more) = self.page_from(POINTS, from).await?;
            let is_last_page = !has_more || numbers.last() >= Some(&empty);
            match numbers.into_iter().rfind(|it| *it < end) {
                Some(last) if is_last_page => return Ok(Some(last)),
                Some(last) => found = Some(last),
                None => empty = from,
            }
            let low = found.map_or(1, |it| it + 1);
            if low >= empty {
                return Ok(found);
            }
            let middle = (low + (empty - low) / 2).min(low.saturating_mul(4));
            from = if found.is_some() { middle } else { 1 };
        }
    }

    /// The first numbers from one on, and whether more may follow. They are empty only if there are none.
    async fn page_from(&self, folder: &str, from: u64) -> Result<(Vec<u64>, bool), ArchiveError> {
        // Points are numbered from 1.
        let mut after = before_number(folder, from.max(1));
        loop {
            let mut page = self.store.list(folder, Some(&after)).await?;
            let numbers = Vec::from_iter(page.objects.iter().filter_map(|it| number_in(&it.name)));
            match page.objects.pop().filter(|_| numbers.is_empty() && page.has_more) {
                Some(foreign) => after = foreign.name,
                None => return Ok((numbers, page.has_more)),
            }
        }
    }
}

impl<'a> StoredPoints<'a> {
    pub(crate) fn read(archive: &'a Archive) -> ArchiveFuture<'a, Self> {
        Box::pin(async move {
            let (numbers, has_more) = archive.page_from(POINTS, 1).await?;
            let mut newest = numbers.last().copied().unwrap_or(0);
            if has_more {
                newest = archive.newest_number(newest).await?.unwrap_or(newest);
            }
            let series = numbers.first().copied().unwrap_or(1)..newest.saturating_add(1);
            let thinned = archive.numbers_in(THINNED, 1, u64::MAX).await?;
            let kept = archive.numbers_in(KEPT, 1, u64::MAX).await?;
            Ok(StoredPoints { archive, series, thinned, kept })
        })
    }

    /// The same without the thinned and the kept points.
    pub(crate) fn only_series(&self) -> Self {
        let (thinned, kept) = Default::default();
        StoredPoints { archive: self.archive, series: self.series.clone(), thinned, kept }
    }

    /// Whether a point has a manifest outside `points/`.
    pub(crate) fn has_copy(&self, number: u64) -> bool {
        self.is_thinned(number) || self.kept.binary_search(&number).is_ok()
    }

    pub(crate) fn is_thinned(&self, number: u64) -> bool {
        self.thinned.binary_search(&number).is_ok()
    }

    /// The last stored point below `end`.
    pub(crate) fn probe_before(&self, mut end: u64) -> ArchiveFuture<'_, Option<Probe>> {
        Box::pin(async move {
            loop {
                let copy = self.thinned.iter().chain(&self.kept).filter(|it| **it < end).max();
                let in_series = (self.series.start..self.series.end.min(end)).next_back();
                let Some(number) = in_series.max(copy.copied()) else { return Ok(None) };
                if let Some(probe) = self.probe(number).await? {
                    return Ok(Some(probe));
                }
                let from = number.saturating_sub(PAGE_NAMES);
                let stored = self.archive.number_before(number, from).await?;
                end = stored.max(copy.copied()).map_or(0, |it| it + 1).min(number);
            }
        })
    }

    /// The last readable head below `end`.
    pub(crate) async fn head_before(
        &self,
        mut end: u64,
    ) -> Result<Option<PointHead>, ArchiveError> {
        loop {
            match self.probe_before(end).await? {
                Some((number, Err(_))) => end = number,
                probe => return Ok(probe.and_then(|it| it.1.ok())),
            }
        }
    }

    /// The first readable head from `from` to before `end`.
    pub(crate) fn head_from(
        &self,
        mut from: u64,
        end: u64,
    ) -> ArchiveFuture<'_, Option<PointHead>> {
        Box::pin(async move {
            loop {
                let copy = self.thinned.iter().chain(&self.kept).filter(|it| **it >= from).min();
                let in_series = (self.series.start.max(from)..self.series.end).next();
                let number = in_series.into_iter().chain(copy.copied()).min();
                let Some(number) = number.filter(|it| *it < end) else { return Ok(None) };
                from = match self.probe(number).await? {
                    Some((_, Ok(head))) => return Ok(Some(head)),
                    Some(_) => number + 1,
                    None => {
                        let (stored, _) = self.archive.page_from(POINTS, number + 1).await?;
                        let next = stored.first().into_iter().chain(copy).min();
                        next.map_or(end, |it| (number + 1).max(*it))
                    }
                };
            }
        })
    }

    /// The last readable head from `from` to before `end` that passes a test. Those that pass must precede the others.
    pub(crate) fn last_where<'b>(
        &'b self,
        mut from: u64,
        mut end: u64,
        passes: &'b (dyn Fn(&PointHead) -> bool + Sync),
    ) -> ArchiveFuture<'b, Option<PointHead>> {
        Box::pin(async move {
            let mut found = None;
            while from < end {
                let middle = from + (end - from) / 2;
                match self.head_from(middle, end).await?.filter(|it| passes(it)) {
                    Some(head) => (from, found) = (head.number + 1, Some(head)),
                    None => end = middle,
                }
            }
            Ok(found)
        })
    }

    /// Returns none if the point has no manifest.
    async fn probe(&self, number: u64) -> Result<Option<Probe>, ArchiveError> {
        let places = [
            (POINTS, self.series.contains(&number)),
            (THINNED, self.is_thinned(number)),
            (KEPT, self.kept.binary_search(&number).is_ok()),
        ];
        let mut damage = None;
        for (folder, _) in places.into_iter().filter(|it| it.1) {
            match self.archive.head_in(folder, number).await {
                Err(error) if error.is_missing() => {}
                Err(error) if error.is_damage() => damage = Some((number, Err(error))),
                head => return Ok(Some((number, Ok(head?)))),
            }
        }
        Ok(damage)
    }
}
