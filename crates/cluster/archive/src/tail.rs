//! Follows an archive for a member of a standby: finds its next point or its promotion, and the states that stay valid.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::join_all;
use quorate_core::{SortedMap, SortedSet};

use crate::format::{POINTS, PointManifest, point_name, read_checked, with_digest};
use crate::reader::REQUESTS_AT_ONCE;
use crate::search::StoredPoints;
use crate::timelines::store_of;
use crate::{
    Archive, ArchiveError, ArchiveFuture, Chain, ChainId, ObjectStore, Piece, PointHead, Promotion,
    RestorePoint, Standbys, Timelines,
};

/// A point that is so much later than its interval is searched by a listing, because a manifest may be missing.
const SEARCH_AFTER_MS: u64 = 5_000;
/// So many manifests are read one by one before a listing is cheaper.
const STEPS_MAX: usize = 16;

/// What a member of a standby keeps on its disk, beside its states.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StandbyRecord {
    /// See [`Promotion::standby_id`].
    pub standby_id: u64,
    /// The archive's random number.
    pub owner: u64,
    /// The timeline that the member follows.
    pub timeline: u64,
    /// The last point that the member has begun to apply. No state is beyond it.
    pub point: Option<RestorePoint>,
    /// The chains whose states may still have another history than that point. Each needs its base.
    pub outdated: SortedSet<ChainId>,
    /// The id of a detached promotion from before this record, which was meant for an earlier standby.
    outdated_promotion: u64,
}

#[derive(prost::Message)]
struct StoredRecord {
    #[prost(fixed64, tag = "1")]
    standby_id: u64,
    #[prost(fixed64, tag = "2")]
    owner: u64,
    #[prost(uint64, tag = "3")]
    timeline: u64,
    /// The number of the point; 0 without one.
    #[prost(uint64, tag = "4")]
    number: u64,
    #[prost(bytes = "bytes", tag = "5")]
    manifest: Bytes,
    #[prost(fixed64, tag = "6")]
    outdated_promotion: u64,
    /// The group and the member of each outdated chain.
    #[prost(uint64, repeated, tag = "7")]
    outdated: Vec<u64>,
}

/// The point that a member is to apply next.
pub struct NextPoint {
    /// The member's record with that point.
    pub record: StandbyRecord,
    /// The chains that go on from the member's present point. The state of any other chain must begin again.
    pub continued: SortedSet<ChainId>,
    /// Whether the point does not come after the member's. A node cannot go back, so the member must begin again with no data.
    pub is_unrelated: bool,
}

/// What a member is to do.
#[derive(Debug, PartialEq, Eq)]
pub enum StandbyStep {
    /// Nothing yet.
    Wait,
    /// To apply the point of a timeline with a number.
    Apply(u64, u64),
    /// To become a member of a new cluster.
    Promote(Promotion),
}

/// One member's view of the archive.
pub struct ArchiveTail {
    store: Arc<dyn ObjectStore>,
    delay_ms: u64,
    /// The newest head that was found, with its timeline.
    newest: Option<(u64, PointHead)>,
    /// When that head was found or last confirmed by a listing.
    found_ms: u64,
}

impl StandbyRecord {
    /// The record of a member without data.
    pub fn new(standby_id: u64, owner: u64, timeline: u64) -> Self {
        StandbyRecord {
            standby_id,
            owner,
            timeline,
            point: None,
            outdated: SortedSet::new(),
            outdated_promotion: 0,
        }
    }

    /// The record as a file.
    pub fn to_bytes(&self) -> Bytes {
        let StandbyRecord { standby_id, owner, timeline, outdated_promotion, .. } = *self;
        let point = self.point.as_ref().map(|it| (it.head.number, it.full_manifest()));
        let (number, manifest) = point.unwrap_or_default();
        with_digest(&StoredRecord {
            standby_id,
            owner,
            timeline,
            number,
            manifest,
            outdated_promotion,
            outdated: self.outdated.iter().flat_map(|it| [it.0.into(), it.1]).collect(),
        })
    }

    /// The reverse of [`Self::to_bytes`]. `name` is for the error.
    pub fn from_bytes(name: &str, bytes: &[u8]) -> Result<Self, ArchiveError> {
        let damaged = || ArchiveError::Damaged(name.into());
        let StoredRecord {
            standby_id,
            owner,
            timeline,
            number,
            manifest,
            outdated_promotion,
            outdated,
        } = read_checked(bytes).ok_or_else(damaged)?;
        let outdated =
            outdated.as_chunks().0.iter().map(|[group, member]| (*group as u32, *member)).collect();
        let mut record = StandbyRecord {
            standby_id,
            owner,
            timeline,
            point: None,
            outdated,
            outdated_promotion,
        };
        if number > 0 {
            let manifest = PointManifest::read(&point_name(number), owner, &manifest)?;
            record
                .point
                .get_or_insert_default()
                .follow(manifest.inflated().ok_or_else(damaged)?)?;
        }
        Ok(record)
    }

    /// The record's timeline in a store. This sends no request.
    pub fn archive_in(&self, store: &Arc<dyn ObjectStore>) -> Archive {
        Archive { store: store_of(store.clone(), self.timeline), owner: self.owner }
    }

    /// Whether the record's point is the one that a promotion names.
    pub fn has_point_of(&self, promotion: &Promotion) -> bool {
        self.point.as_ref().is_some_and(|RestorePoint { head, .. }| {
            (self.timeline, head.number) == (promotion.timeline, promotion.point)
                && [0, head.start_ms].contains(&promotion.complete_until_ms)
        })
    }

    /// The record of the same member without any data.
    #[must_use]
    pub fn in_timeline(&self, timeline: u64) -> Self {
        StandbyRecord { timeline, point: None, outdated: SortedSet::new(), ..*self }
    }
}

impl NextPoint {
    /// Fetches the objects that a member at the point `present` needs, so that a store that fails leaves no point half
    /// applied. `store` must [keep](crate::keeping_downloads) them. `has_state` says which chains the member has states of.
    pub fn download<'a>(
        &'a self,
        store: &Arc<dyn ObjectStore>,
        present: &RestorePoint,
        has_state: &dyn Fn(ChainId) -> bool,
    ) -> ArchiveFuture<'a, ()> {
        let mut objects = SortedMap::<&[u8], &Piece>::new();
        let chains = || self.record.point.iter().flat_map(|it| &it.chains);
        // The guests of all old members share one state, so they go on only together.
        let is_guest = |(_, member): &ChainId| *member != 0;
        let guests_go_on = chains().all(|(id, _)| !is_guest(id) || self.continued.contains(id));
        for (id, chain) in chains() {
            let goes_on = if is_guest(id) { guests_go_on } else { self.continued.contains(id) };
            let earlier = present.chains.get(id).filter(|_| goes_on);
            let pieces = match earlier {
                Some(earlier) if has_state(*id) => {
                    Vec::from_iter(chain.changes_after(earlier.state.applied))
                }
                // Only the point's directory will tell whether a new shard belongs to this member.
                None if has_state(*id) || !present.chains.contains_key(id) => {
                    Vec::from_iter(chain.replayed_pieces())
                }
                _ => continue,
            };
            objects.extend(pieces.into_iter().map(|it| (&it.digest[..], it)));
        }
        let (archive, pieces) =
            (self.record.archive_in(store), Vec::from_iter(objects.into_values()));
        Box::pin(async move {
            for pieces in pieces.chunks(REQUESTS_AT_ONCE) {
                for fetched in
                    join_all(Vec::from_iter(pieces.iter().map(|it| archive.object(it)))).await
                {
                    fetched?;
                }
            }
            Ok(())
        })
    }
}

impl ArchiveTail {
    /// For a member that applies each point `delay_ms` after its end.
    pub fn new(store: Arc<dyn ObjectStore>, delay_ms: u64) -> Self {
        ArchiveTail { store, delay_ms, newest: None, found_ms: 0 }
    }

    /// The record of a member with an empty disk. Returns none if the archive's cluster is the standby itself, by now.
    pub fn first_record(&self, standby_id: u64) -> ArchiveFuture<'_, Option<StandbyRecord>> {
        Box::pin(async move {
            let owner = Archive::open(self.store.clone()).await?.owner;
            let outdated = Standbys(self.store.clone()).detached(standby_id).await?;
            let timelines = Timelines::list(self.store.clone()).await?;
            let record = StandbyRecord {
                outdated_promotion: outdated.map_or(0, |it| it.id),
                ..StandbyRecord::new(standby_id, owner, timelines.newest())
            };
            for timeline in timelines.numbers.iter().rev() {
                let last =
                    newest_head(&record.in_timeline(*timeline).archive_in(&self.store)).await?;
                if let Some(promotion) = last.and_then(|it| it.promotion) {
                    return Ok((promotion.standby_id != standby_id).then_some(record));
                }
            }
            Ok(Some(record))
        })
    }

    /// The member's next step at the time `now_ms`.
    pub fn step<'a>(
        &'a mut self,
        record: &'a StandbyRecord,
        now_ms: u64,
    ) -> ArchiveFuture<'a, StandbyStep> {
        Box::pin(async move {
            let has_searched = self.find_newest(record, now_ms).await?;
            let newest = self.newest.as_ref().map(|it| &it.1);
            let end = newest.and_then(|it| it.promotion.as_deref());
            let promotion = match end.filter(|it| it.standby_id == record.standby_id) {
                Some(own) => Some(own.clone()),
                // A rehearsal in an earlier timeline must not promote a former source that has taken the same name.
                None => Standbys(self.store.clone())
                    .detached(record.standby_id)
                    .await?
                    .filter(|it| it.timeline >= record.timeline),
            };
            if let Some(promotion) = promotion.filter(|it| it.id != record.outdated_promotion) {
                return Ok(StandbyStep::Promote(promotion));
            }
            if let Some(newest) = newest.filter(|it| is_later(it, record)) {
                return self.due(record, newest, now_ms).await;
            }
            // A timeline that is still being written stays the member's, even if a copy of its cluster has begun another.
            let is_silent = newest.is_none_or(|it| now_ms > it.covers_until_ms());
            let next = match end {
                Some(end) => end.next_timeline,
                None if is_silent && has_searched => {
                    Timelines::list(self.store.clone()).await?.successor_of(record.timeline).await?
                }
                None => None,
            };
            let Some(next) = next.map(|it| record.in_timeline(it)) else {
                return Ok(StandbyStep::Wait);
            };
            match newest_head(&next.archive_in(&self.store)).await? {
                Some(newest) => self.due(&next, &newest, now_ms).await,
                None => Ok(StandbyStep::Wait),
            }
        })
    }

    /// Reads a point, and compares it with the member's.
    pub fn read<'a>(
        &'a self,
        record: &'a StandbyRecord,
        (timeline, number): (u64, u64),
    ) -> ArchiveFuture<'a, NextPoint> {
        Box::pin(async move {
            let mut next = NextPoint {
                record: record.in_timeline(timeline),
                continued: SortedSet::new(),
                is_unrelated: timeline != record.timeline,
            };
            let archive = next.record.archive_in(&self.store);
            let Some(present) = record.point.as_ref().filter(|_| record.timeline == timeline)
            else {
                next.record.point = Some(archive.point(number).await?);
                return Ok(next);
            };
            let (point, lineage) = match successor(&archive, present, number).await? {
                Some(point) => (point, Lineage::Same),
                None => (archive.point(number).await?, lineage(&archive, &present.head).await?),
            };
            for (id, chain) in &point.chains {
                if present
                    .chains
                    .get(id)
                    .is_some_and(|it| lineage.continues(chain, it, &present.head))
                {
                    next.continued.insert(*id);
                }
            }
            let is_outdated = |id: &ChainId| {
                present.chains.contains_key(id)
                    && (!next.continued.contains(id) || record.outdated.contains(id))
            };
            next.record.outdated = point.chains.keys().copied().filter(is_outdated).collect();
            next.is_unrelated = matches!(lineage, Lineage::Other) || number < present.head.number;
            next.record.point = Some(point);
            Ok(next)
        })
    }

    /// Returns whether it has listed the manifests.
    async fn find_newest(
        &mut self,
        record: &StandbyRecord,
        now_ms: u64,
    ) -> Result<bool, ArchiveError> {
        let archive = record.archive_in(&self.store);
        if let Some((_, newest)) = self.newest.as_mut().filter(|it| it.0 == record.timeline) {
            let search_after_ms = newest.interval_ms.saturating_add(SEARCH_AFTER_MS);
            for _ in 0..STEPS_MAX {
                match archive.head_in(POINTS, newest.number + 1).await {
                    Ok(head) => (*newest, self.found_ms) = (head, now_ms),
                    Err(error) if !error.is_damage() => return Err(error),
                    Err(_) if now_ms.abs_diff(self.found_ms) < search_after_ms => return Ok(false),
                    Err(_) => break,
                }
            }
        }
        if Archive::open(self.store.clone()).await?.owner != record.owner {
            let why = "the store has another archive than the standby has followed; to follow it, empty the data directory";
            return Err(ArchiveError::Refused(why.into()));
        }
        self.newest = newest_head(&archive).await?.map(|it| (record.timeline, it));
        self.found_ms = now_ms;
        Ok(true)
    }

    /// The step to the last point of the record's timeline whose delay is over.
    async fn due(
        &self,
        record: &StandbyRecord,
        newest: &PointHead,
        now_ms: u64,
    ) -> Result<StandbyStep, ArchiveError> {
        let is_due = |it: &PointHead| it.end_ms.saturating_add(self.delay_ms) <= now_ms;
        if self.delay_ms == 0 || is_due(newest) {
            return Ok(StandbyStep::Apply(record.timeline, newest.number));
        }
        if self.delay_ms >= newest.retention_ms {
            let why = "--standby-delay must be shorter than the archive's retention";
            return Err(ArchiveError::Refused(why.into()));
        }
        let archive = record.archive_in(&self.store);
        if let Some(present) = &record.point {
            let is_early =
                async |number| archive.head_in(POINTS, number).await.map(|it| !is_due(&it));
            let next = present.head.number + 1;
            match is_early(next).await {
                Ok(true) => return Ok(StandbyStep::Wait),
                Ok(false) if is_early(next + 1).await == Ok(true) => {
                    return Ok(StandbyStep::Apply(record.timeline, next));
                }
                // The search reports a failure of the store.
                _ => {}
            }
        }
        let due = StoredPoints::read(&archive).await?.last_where(1, newest.number, &is_due).await?;
        let due = due.filter(|it| is_later(it, record));
        Ok(due.map_or(StandbyStep::Wait, |it| StandbyStep::Apply(record.timeline, it.number)))
    }
}

/// How a timeline relates to the point that a member has from it.
#[derive(Clone, Copy)]
enum Lineage {
    /// It has that point.
    Same,
    /// The point's manifest is gone.
    Unknown,
    /// It has another point with that number, because the store has lost points.
    Other,
}

impl Lineage {
    /// Whether a state that has the chain `earlier` of the point `present` can go on with `chain`.
    ///
    /// Indexes cannot prove that two chains have one history. But a chain keeps its history for as long as it keeps its base.
    /// A base that was ordered before the present point comes from the same running cluster as that point.
    fn continues(self, chain: &Chain, earlier: &Chain, present: &PointHead) -> bool {
        let has_same_base = (chain.base_index, &chain.base) == (earlier.base_index, &earlier.base);
        let has_older_base = chain.base.first().is_some_and(|it| it.number <= present.number);
        // A member's own chain counts its records from 1 again in each term.
        (chain.member == 0 || chain.state.term == earlier.state.term)
            && chain.leads_from(earlier.state.applied)
            && match self {
                Lineage::Same => has_same_base || has_older_base,
                Lineage::Unknown => has_same_base,
                Lineage::Other => false,
            }
    }
}

/// A store that was emptied numbers its points from 1 again.
fn is_later(head: &PointHead, record: &StandbyRecord) -> bool {
    record
        .point
        .as_ref()
        .is_none_or(|it| head.number > it.head.number || head.end_ms > it.head.end_ms)
}

async fn newest_head(archive: &Archive) -> Result<Option<PointHead>, ArchiveError> {
    StoredPoints::read(archive).await?.head_before(u64::MAX).await
}

/// The point with a number, if that directly follows the present one. It costs one request.
async fn successor(
    archive: &Archive,
    present: &RestorePoint,
    number: u64,
) -> Result<Option<RestorePoint>, ArchiveError> {
    if number != present.head.number + 1 {
        return Ok(None);
    }
    let manifest = match archive.manifest(POINTS, number).await {
        Err(error) if error.is_damage() => return Ok(None),
        manifest => manifest?,
    };
    let mut point = present.clone();
    let follows = manifest.head.follows(&present.head) && point.follow(manifest).is_ok();
    Ok(follows.then_some(point))
}

async fn lineage(archive: &Archive, present: &PointHead) -> Result<Lineage, ArchiveError> {
    match archive.head(present.number).await {
        Ok(head) if (head.end_ms, head.stamp) == (present.end_ms, present.stamp) => {
            Ok(Lineage::Same)
        }
        Ok(_) => Ok(Lineage::Other),
        Err(error) if error.is_damage() => Ok(Lineage::Unknown),
        Err(error) => Err(error),
    }
}
