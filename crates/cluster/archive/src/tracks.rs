//! What the store has of each chain beyond the newest point, and the manifest of the next point.

use bytes::Bytes;
use quorate_core::{Mutants, SortedMap};
use quorate_multiraft::archive::STORED_BYTES_MAX;
use quorate_multiraft::backup::StateInfo;

use crate::chain_hash::TrackHash;
use crate::cut::ArchiveCut;
use crate::format::{FORMAT, PointManifest, format_at};
use crate::{Chain, ChainId, Piece, PointHead, RestorePoint, StateHash};

/// A restore reads at most so many manifests.
pub(crate) const MANIFESTS_MAX: u64 = 256;
/// A piece costs a restore one request, which counts as so many bytes.
const REQUEST_BYTES: u64 = 32 << 10;
/// Fewer changes never cause a new base.
const CHANGES_BYTES_MIN: u64 = 2 << 20;
/// Pieces are merged once in so many points. All chains do it at the same points, so merged pieces share their packs.
const MERGE_EVERY: u64 = 16;
/// A merged piece is at least so many times as large as each of its parts. That bounds how often an entry is uploaded.
const MERGE_GROWTH: u64 = 8;
/// A larger piece is never merged.
const MERGED_PART_BYTES_MAX: u64 = STORED_BYTES_MAX as u64 / MERGE_GROWTH;
/// The clocks of two leaders may differ a little. A clock that is further behind the last point was set back.
const CLOCK_LAG_MS_MAX: u64 = 5_000;

#[derive(Default)]
pub(crate) struct Tracks {
    /// The newest point. Its manifest may not be written yet.
    pub(crate) point: RestorePoint,
    pub(crate) open: SortedMap<ChainId, Track>,
    /// The next manifest is full after so many more bytes of manifests.
    full_after_bytes: usize,
    /// The next manifest is full from this elapsed time on. Pruning ends at a full manifest.
    full_at_ms: u64,
    pub(crate) mutants: Mutants,
}

/// A chain that grows.
#[derive(Default)]
pub(crate) struct Track {
    /// The term in which the base was taken. Only a member's own chain ends with its term.
    pub(crate) term: u64,
    /// The index of the first base.
    pub(crate) start: u64,
    /// The store has the entries from `start` up to here.
    pub(crate) end: u64,
    /// Whether this goes on from the chain of the newest point.
    pub(crate) is_published: bool,
    /// The upload of a base that is in flight.
    pub(crate) upload: Option<u64>,
    /// A base that no point names yet, with its index.
    pub(crate) base: Option<(u64, Vec<Piece>)>,
    /// The changes that no point names yet.
    pub(crate) changes: Vec<Piece>,
    /// The hash of the entries, and the replicas that have them.
    pub(crate) log_hash: TrackHash,
    /// The hashes of states that no point has reached yet.
    pub(crate) hashes: Vec<StateHash>,
    /// Those changes replace the published pieces after this index.
    pub(crate) merged_after: Option<u64>,
    /// Whether those changes go back to the first state of the log, and so begin before the first base.
    pub(crate) has_first_entries: bool,
}

impl Tracks {
    pub(crate) fn after(point: RestorePoint) -> Self {
        let mut open = SortedMap::new();
        for (id, chain) in &point.chains {
            let (term, start, end) = (chain.state.term, chain.base_index, chain.end());
            let log_hash = TrackHash::unmatched(chain.log_hash.clone());
            open.insert(
                *id,
                Track { term, start, end, log_hash, is_published: true, ..Track::default() },
            );
        }
        Tracks { point, open, ..Tracks::default() }
    }

    /// Has the next manifest list all chains, so that it needs no earlier manifest.
    pub(crate) fn make_next_manifest_full(&mut self) {
        self.full_after_bytes = 0;
    }

    /// The track whose base and log lead to a state.
    pub(crate) fn leading_to(&self, id: ChainId, state: &StateInfo) -> Option<&Track> {
        self.open
            .get(&id)
            .filter(|it| it.start <= state.applied && (id.1 == 0 || it.term == state.term))
    }

    /// Whether a chain's changes outweigh a new base. A state that only grows, as a topic does, keeps its first base.
    pub(crate) fn is_outweighed(&self, id: ChainId) -> bool {
        let is_settled = self
            .open
            .get(&id)
            .is_some_and(|it| it.is_published && it.upload.is_none() && it.base.is_none());
        self.point.chains.get(&id).filter(|_| is_settled).is_some_and(|chain| {
            let base: u64 = chain.base.iter().map(|it| it.bytes).sum();
            let replayed = chain.changes.iter().filter(|it| it.last > chain.base_index);
            let changes: u64 = replayed.map(|it| it.bytes + REQUEST_BYTES).sum();
            changes > base.max(chain.state.bytes.saturating_mul(2)).max(CHANGES_BYTES_MIN)
        })
    }

    /// The index after which the next upload of a track's changes begins, from a replica with the entries from `first` on.
    ///
    /// That is the track's end, unless small pieces are due to be merged. The cluster cannot read an encrypted piece, so the
    /// replica uploads the entries of those pieces again, together with the new ones.
    pub(crate) fn next_upload_after(&self, id: ChainId, track: &Track, first: u64) -> u64 {
        let Some((base_index, pieces)) = self.mergeable(id, track) else { return track.end };
        let (mut pieces, mut start) = (pieces.rev().peekable(), track.end);
        let round = (self.point.head.number + 1) / MERGE_EVERY;
        if pieces.peek().is_none_or(|it| it.number / MERGE_EVERY == round) {
            return start;
        }
        let (mut total, mut largest) = (0, 0);
        while let Some(piece) = pieces.next() {
            let after = pieces.peek().map_or(base_index, |it| it.last);
            if piece.bytes > MERGED_PART_BYTES_MAX || after + 1 < first || after >= piece.last {
                break;
            }
            (total, largest) = (total + piece.bytes, largest.max(piece.bytes));
            if total >= MERGE_GROWTH * largest {
                start = after;
            }
        }
        start
    }

    /// Adds uploaded pieces with the entries after an index, if they continue their track or replace its last pieces.
    pub(crate) fn add_changes(&mut self, id: ChainId, after: u64, pieces: Vec<Piece>) {
        let (Some(track), Some(end)) = (self.open.get(&id), pieces.last().map(|it| it.last)) else {
            return;
        };
        // The track may have begun again since the order, and a replica that has dropped entries ends early.
        let is_merge = (after..=end).contains(&track.end)
            && after < track.end
            && self.mergeable(id, track).is_some_and(|(base_index, mut known)| {
                after <= base_index || known.any(|it| it.last == after)
            });
        let Some(track) = self.open.get_mut(&id).filter(|it| is_merge || it.end == after) else {
            return;
        };
        if is_merge {
            track.changes.retain(|it| it.last <= after);
            track.merged_after = Some(after.min(track.merged_after.unwrap_or(after)));
        }
        track.changes.extend(pieces);
        track.end = end;
    }

    /// The index of a track's published base, and all of its changes. None while a manifest could not express a merge.
    fn mergeable<'a>(
        &'a self,
        id: ChainId,
        track: &'a Track,
    ) -> Option<(u64, impl DoubleEndedIterator<Item = &'a Piece>)> {
        let may_merge = track.is_published && !self.point.head.is_of_first_format();
        let chain = self.point.chains.get(&id).filter(|_| may_merge)?;
        Some((chain.base_index, unmerged(chain, track.merged_after).iter().chain(&track.changes)))
    }

    /// Whether the store has all bases and entries of a cut. None if it lacks more than the bases in flight.
    pub(crate) fn has_data_of(&self, cut: &ArchiveCut) -> Option<bool> {
        let mut has_bases = true;
        for (id, state) in &cut.positions {
            let Some(state) = state else { continue };
            let track = self.leading_to(*id, state).filter(|it| it.end >= state.applied)?;
            has_bases &= track.is_published || track.base.is_some();
        }
        Some(has_bases)
    }

    /// Makes a cut whose data is stored the newest point, and returns its manifest. `uploading` is the lowest number in flight.
    pub(crate) fn publish(&mut self, cut: ArchiveCut, uploading: Option<u64>) -> Bytes {
        let mut manifest = PointManifest::default();
        for (id, state) in &cut.positions {
            manifest.chains.extend(state.and_then(|state| {
                let record = self.next_chain(*id, state);
                self.with_hash(*id, state, record)
            }));
        }
        for (id, chain) in self.point.chains.iter().filter(|it| !cut.positions.contains_key(it.0)) {
            manifest.removed.push(Chain {
                state: chain.state,
                member: chain.member,
                ..Chain::default()
            });
            if self.open.get(id).is_some_and(|it| it.is_published) {
                self.open.remove(id);
            }
        }
        // The level may have risen between the cut and its uploads.
        let is_compressed = manifest.pieces().any(|it| it.inflated_bytes > 0);
        let format = if is_compressed { FORMAT } else { self.point.head.format };
        manifest.head = self.next_head(cut, uploading, format);
        let (difference, point) = (manifest.to_bytes(), &mut self.point);
        point.advance(manifest).expect("only a published chain is extended");
        self.full_after_bytes = self.full_after_bytes.saturating_sub(difference.len());
        let head = &mut point.head;
        if self.full_after_bytes > 0
            && head.elapsed_ms() < self.full_at_ms
            && head.number - head.last_full < MANIFESTS_MAX
        {
            return difference;
        }
        head.last_full = head.number;
        let series_ms = head.thinning.map_or(head.retention_ms, |it| it.after_ms);
        self.full_at_ms = head.elapsed_ms().saturating_add(series_ms / 4);
        let full = point.full_manifest();
        self.full_after_bytes = 4 * full.len();
        full
    }

    /// The manifest's record of a chain; none if the chain has not changed.
    fn next_chain(&mut self, id: ChainId, state: StateInfo) -> Option<Chain> {
        let track = self.open.get_mut(&id)?;
        let published = self.point.chains.get(&id).filter(|_| track.is_published);
        let merged_after = track.merged_after.take();
        let earlier = published.map_or(&[][..], |it| unmerged(it, merged_after));
        let mut chain = Chain {
            state,
            member: id.1,
            log_hash: track.log_hash.chain.clone(),
            changes: std::mem::take(&mut track.changes),
            ..Chain::default()
        };
        let Some((base_index, base)) = track.base.take_if(|it| it.0 <= state.applied) else {
            let has_changed = published?.state.applied != state.applied
                || !chain.changes.is_empty()
                || published?.log_hash != chain.log_hash;
            let mut merged_pieces = (published?.changes.len() - earlier.len()) as u64;
            if merged_pieces > 0
                && !earlier.is_empty()
                && self.mutants.has("merges_a_piece_too_many")
            {
                merged_pieces += 1;
            }
            return has_changed.then_some(Chain { is_extension: true, merged_pieces, ..chain });
        };
        let changes = earlier.iter().chain(&chain.changes);
        chain.has_first_entries = std::mem::take(&mut track.has_first_entries);
        let is_kept = |it: &&Piece| chain.has_first_entries || it.last > base_index;
        chain.changes = changes.filter(is_kept).cloned().collect();
        (track.start, track.is_published) = (base_index, true);
        Some(Chain { base_index, base, ..chain })
    }

    fn next_head(&self, cut: ArchiveCut, uploading: Option<u64>, format: u32) -> PointHead {
        let (ArchiveCut { mut head, positions }, before) = (cut, &self.point.head);
        (head.number, head.last_full) = (before.number + 1, before.last_full);
        head.format = format.max(format_at(head.level));
        self.date(&mut head);
        let unnamed = self
            .open
            .values()
            .flat_map(|it| it.base.iter().flat_map(|base| &base.1).chain(&it.changes));
        head.floor = unnamed.map(|it| it.number).chain(uploading).fold(head.number + 1, u64::min);
        let mut earlier = SortedMap::new();
        for lacking in &before.lacking {
            earlier.extend(
                lacking.groups.iter().map(|it| ((*it, lacking.member), lacking.complete_until_ms)),
            );
        }
        for lacking in &mut head.lacking {
            let until = |id: ChainId| match positions.contains_key(&id)
                && self.point.chains.contains_key(&id)
            {
                true => earlier.get(&id).copied().unwrap_or(before.start_ms),
                false => 0,
            };
            lacking.complete_until_ms =
                lacking.groups.iter().map(|it| until((*it, lacking.member))).min().unwrap_or(0);
        }
        head
    }

    /// Relates the times of the next point to those of the newest.
    fn date(&self, head: &mut PointHead) {
        let before = &self.point.head;
        let is_set_back = head.end_ms.saturating_add(CLOCK_LAG_MS_MAX) < before.end_ms
            && !head.is_of_first_format()
            && !self.mutants.has("never_dates_back");
        if !is_set_back {
            head.end_ms = head.end_ms.max(before.end_ms + 1);
        }
        let follows_gap =
            before.number == 0 || is_set_back || head.end_ms > before.covers_until_ms();
        head.previous_end_ms = before.end_ms;
        head.first_after_gap = if follows_gap { head.number } else { before.first_after_gap };
        if head.is_of_first_format() {
            return;
        }
        head.first_after_set_back =
            if is_set_back { head.number } else { before.first_after_set_back };
        head.elapsed_ms = if before.end_ms == 0 || self.mutants.has("prunes_by_the_clock") {
            head.end_ms
        } else {
            before.elapsed_ms()
                + if follows_gap { head.interval_ms } else { head.end_ms - before.end_ms }
        };
    }
}

/// The changes of a chain that a merge has not replaced.
fn unmerged(chain: &Chain, merged_after: Option<u64>) -> &[Piece] {
    let after = merged_after.unwrap_or(u64::MAX);
    &chain.changes[..chain.changes.partition_point(|it| it.last <= after)]
}
