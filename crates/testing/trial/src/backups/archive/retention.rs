//! No point is pruned before its time, whatever the clock shows, and a thinned or kept point stays what it was.

use std::sync::Arc;

use quorate_archive::{Archive, PointHead, RestorePoint};
use quorate_core::SortedMap;

use super::store::{MANIFESTS, StoredObjects, immediately};

/// How far a wrong clock is ahead. No run lasts that long, so each time shows whether the clock was wrong.
pub(super) const YEAR_MS: u64 = 365 * 24 * 3_600_000;
const THINNED: &str = "thinned/";
const KEPT: &str = "kept/";

#[derive(Default)]
pub(super) struct RetentionJudge {
    /// The true time.
    pub(super) now_ms: u64,
    /// How many points have lived on in a copy.
    pub(super) outlasting: u64,
    /// How often a chain has replaced pieces by a merged one.
    pub(super) merges: u64,
    /// The points with their true times, by the names of their manifests.
    points: SortedMap<String, RestorePoint>,
}

impl RetentionJudge {
    pub(super) fn note_point(&mut self, name: String, before: &RestorePoint, point: &RestorePoint) {
        for (id, chain) in &point.chains {
            let earlier = before.chains.get(id).filter(|it| it.base == chain.base);
            self.merges +=
                u64::from(earlier.is_some_and(|it| !chain.changes.starts_with(&it.changes)));
        }
        self.points.insert(name, point.clone());
    }

    /// If a new object is the copy of a point that is not pruned, returns the name of that point's manifest.
    pub(super) fn note_copy(&mut self, name: &str) -> Option<String> {
        let digits = name.strip_prefix(THINNED).or_else(|| name.strip_prefix(KEPT))?;
        let original = format!("{MANIFESTS}{digits}");
        self.points.insert(name.into(), self.points.get(&original)?.clone());
        Some(original)
    }

    pub(super) fn check_deletion(
        &mut self,
        name: &str,
        objects: &Arc<StoredObjects>,
    ) -> Result<(), String> {
        let Some(RestorePoint { head, chains }) = self.points.remove(name) else { return Ok(()) };
        let stays_ms = match head.thinning {
            _ if name.starts_with(KEPT) => YEAR_MS,
            Some(thinning) if name.starts_with(MANIFESTS) => thinning.after_ms,
            _ => head.retention_ms,
        };
        // Each of two jumps of the clock counts as one interval.
        if head.start_ms + stays_ms > self.now_ms + 2 * head.interval_ms {
            return Err(format!(
                "{name} of {} ms was pruned too early, at {} ms",
                head.start_ms, self.now_ms
            ));
        }
        if self.points.values().any(|it| it.head.number == head.number) {
            self.outlasting += 1;
            let archive = immediately(Archive::open(objects.clone()));
            let read = archive.and_then(|it| immediately(it.point(head.number)));
            if !read.is_ok_and(|it| it.chains == chains) {
                return Err(format!("the copy of {name} is another point"));
            }
        }
        Ok(())
    }
}

/// Takes the clock's error out of a point's times.
pub(super) fn date_truly(head: &mut PointHead) {
    // The clock may have been set back during the cut. The end is then no reading.
    let has_no_end = head.start_ms >= YEAR_MS && head.end_ms == head.start_ms + 1;
    head.end_ms = if has_no_end { YEAR_MS } else { head.end_ms % YEAR_MS };
    head.start_ms %= YEAR_MS;
}
