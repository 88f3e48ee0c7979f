//! What a snapshot need not send: the sound segments of a follower's state, and those that unfinished snapshots have brought.
//!
//! Both are *pieces*: the durable beginning of a segment. Segments hold only committed batches, so a piece is as good for the
//! snapshot of any leader in any term. The file `received` lists the pieces of unfinished snapshots. It is only a hint, and may
//! be old or lost: each piece in it was synced before, and one whose file is gone is passed over.

#![expect(clippy::disallowed_types, reason = "an import in the background adds to the list")]

use std::sync::{Arc, Mutex};

use prost::Message as _;
use quorate_core::{Mutants, SortedMap, SortedSet, StableSort, lock};
use quorate_engine::EngineError;

use super::checkpoint::SegmentRecord;
use super::folder::Folder;
use super::segment::{Files, Segment, unless_damaged};
use crate::log::{Log, Trimmed};

pub(super) const NAME: &str = "received";

/// Names the batches of a piece. Two replicas with equal contents have the same records.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(super) struct Contents {
    #[prost(int64, tag = "1")]
    pub(super) base_offset: i64,
    #[prost(int64, tag = "2")]
    pub(super) end_offset: i64,
    /// After a restore or a recovery, other records may get the offsets of lost ones.
    #[prost(uint64, tag = "3")]
    epoch_base: u64,
    /// The compaction that the batches show; 0 for none. Pieces of two compactions must not be mixed: the later one may have
    /// removed the tombstone of a value that the earlier one has kept.
    #[prost(int64, tag = "4")]
    cleaned_upto: i64,
    #[prost(int64, tag = "5")]
    tombstones_below: i64,
}

/// What a follower tells its leader.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(super) struct Held {
    #[prost(message, repeated, tag = "1")]
    pub(super) pieces: Vec<Contents>,
}

/// The durable part of a segment.
#[derive(Clone)]
pub(super) struct Piece {
    pub(super) contents: Contents,
    pub(super) segment: Segment,
}

/// The pieces of unfinished snapshots. It is never locked during a write, so the event loop does not wait for it.
#[derive(Default)]
pub(super) struct Received(Mutex<List>);

#[derive(Default)]
struct List {
    /// The import that may change the list. Earlier ones may still have work in the background.
    round: u64,
    pieces: Vec<Piece>,
    /// The end offset of the last snapshot; none if there is no list.
    goal: Option<i64>,
    /// What the leader had trimmed, if the disk had no room for its snapshot.
    trimmed: Option<Trimmed>,
    /// Whether that snapshot was of a compacted partition.
    was_compacted: bool,
}

#[derive(Clone, PartialEq, Eq, prost::Message)]
struct ListRecord {
    #[prost(int64, tag = "1")]
    goal: i64,
    #[prost(message, repeated, tag = "2")]
    pieces: Vec<PieceRecord>,
}

#[derive(Clone, PartialEq, Eq, prost::Message)]
struct PieceRecord {
    #[prost(message, required, tag = "1")]
    contents: Contents,
    #[prost(message, required, tag = "2")]
    segment: SegmentRecord,
}

impl Contents {
    /// The batches of a log's segment below an offset.
    pub(super) fn of(log: &Log, segment: &Segment, end_offset: i64) -> Self {
        let base_offset = segment.span.base_offset;
        let shown = log.cleaned_at(base_offset);
        let (cleaned_upto, tombstones_below) = match base_offset < shown.upto {
            true => (shown.upto, shown.tombstones_below),
            false => (0, 0),
        };
        let epoch_base = log.epoch_base;
        Contents { base_offset, end_offset, epoch_base, cleaned_upto, tombstones_below }
    }

    /// The longest of some pieces with which these batches begin. The pieces are sorted by their base offsets.
    pub(super) fn longest_beginning<'a, T>(
        &self,
        pieces: &'a [T],
        contents: impl Fn(&T) -> &Contents,
    ) -> Option<&'a T> {
        let first = pieces.partition_point(|it| contents(it).base_offset < self.base_offset);
        let alike = pieces[first..].iter();
        let alike = alike.take_while(|it| contents(it).base_offset == self.base_offset);
        alike.filter(|it| self.begins_with(contents(it))).max_by_key(|it| contents(it).end_offset)
    }

    fn begins_with(&self, piece: &Contents) -> bool {
        piece.end_offset <= self.end_offset
            && *self == Contents { end_offset: self.end_offset, ..*piece }
    }
}

impl Piece {
    /// The pieces of a log's segments.
    pub(super) fn all_in(log: &Log) -> Vec<Piece> {
        let piece = |it: &Segment| Piece {
            contents: Contents::of(log, it, it.extent.end_offset),
            segment: it.with_tail(&[]),
        };
        log.segments.iter().filter(|it| it.extent.bytes > 0).map(piece).collect()
    }

    /// Whether two of some sorted pieces show different compactions in one file. A compaction keeps a file that loses nothing,
    /// also one that an unfinished snapshot has continued.
    pub(super) fn have_rival_ends(pieces: &[Piece]) -> bool {
        let shown = |it: &Piece| (it.contents.cleaned_upto, it.contents.tombstones_below);
        let are_rivals = |one: &Piece, other: &Piece| {
            one.segment.files.number == other.segment.files.number && shown(one) != shown(other)
        };
        let mut alike = pieces.chunk_by(|a, b| a.contents.base_offset == b.contents.base_offset);
        alike.any(|all| all.iter().any(|one| all.iter().any(|other| are_rivals(one, other))))
    }
}

impl Received {
    /// Reads the list. `files` are those of the state, and it gains those of the pieces.
    pub(super) fn load(
        &self,
        folder: &Arc<Folder>,
        files: &mut SortedMap<u64, Arc<Files>>,
    ) -> Result<(), EngineError> {
        let bytes = unless_damaged(folder.read(NAME))?.flatten();
        let record = bytes.and_then(|it| ListRecord::decode(it).ok()).unwrap_or_default();
        // The lengths come first, because an error would drop the `Files` made so far, which deletes them.
        let mut lengths = Vec::new();
        for PieceRecord { segment, .. } in &record.pieces {
            folder.note_number(segment.number);
            let file = unless_damaged(folder.open(&Files::log_name_of(segment.number)))?;
            lengths.push(file.map_or(Ok(0), |it| it.len())?);
        }
        let whole = record.pieces.into_iter().zip(lengths);
        let whole = whole.filter(|(it, length)| it.segment.extent.bytes <= *length);
        let pieces = whole.map(|(PieceRecord { contents, segment }, _)| {
            let SegmentRecord { span, number, extent, .. } = segment;
            let files =
                files.entry(number).or_insert_with(|| Files::numbered(folder, number, false));
            Piece {
                contents,
                segment: Segment { span, files: files.clone(), extent, tail: Vec::new() },
            }
        });
        let mut list = lock(&self.0);
        (list.pieces, list.goal) = (pieces.collect(), Some(record.goal));
        Ok(())
    }

    /// These pieces and the received ones, without the damaged, sorted by their base offsets.
    pub(super) fn sound_pieces(&self, mut pieces: Vec<Piece>, mutants: Mutants) -> Vec<Piece> {
        pieces.extend_from_slice(&lock(&self.0).pieces);
        pieces.retain(|it| {
            it.segment.files.damage.get().is_none() || mutants.has("builds_on_a_damaged_state")
        });
        pieces.stable_sort_by_key(|it| it.contents.base_offset);
        pieces
    }

    /// Ends the work of all earlier imports, and returns the number of a new one.
    pub(super) fn begin_round(&self) -> u64 {
        let mut list = lock(&self.0);
        list.round += 1;
        list.round
    }

    pub(super) fn is_current(&self, round: u64) -> bool {
        lock(&self.0).round == round
    }

    /// Replaces the pieces with those of a snapshot's log, which must be durable.
    pub(super) fn keep(&self, round: u64, log: &Log) {
        let (pieces, mut list) = (Piece::all_in(log), lock(&self.0));
        if list.round == round {
            (list.pieces, list.goal) = (pieces, Some(log.end_offset));
        }
    }

    /// Makes the file agree with the list. Its callers take turns.
    pub(super) fn write(&self, folder: &Folder) -> Result<(), EngineError> {
        let record = |it: &Piece| PieceRecord {
            contents: it.contents,
            segment: SegmentRecord::of(&it.segment),
        };
        let list = lock(&self.0);
        let (goal, pieces) = (list.goal, list.pieces.iter().map(record).collect());
        drop(list);
        match goal {
            Some(goal) => folder.replace(NAME, &ListRecord { goal, pieces }.encode_to_vec()),
            None => folder.remove(NAME).and_then(|()| folder.remove(&format!("{NAME}.new"))),
        }
    }

    /// Empties the list and ends its import, if a state with this end has no use for them. Returns whether it did.
    pub(super) fn discard_if_reached(&self, end_offset: i64) -> bool {
        let mut list = lock(&self.0);
        let is_reached = list.goal.is_some_and(|goal| goal <= end_offset);
        if is_reached {
            *list = List { round: list.round + 1, ..List::default() };
        }
        is_reached
    }

    /// The disk has had no room for the snapshot with this log.
    pub(super) fn note_no_room(&self, log: &Log) {
        let mut list = lock(&self.0);
        (list.trimmed, list.was_compacted) = (Some(log.trimmed()), log.goal.upto > 0);
    }

    /// Whether a compacted snapshot has just found no room, and has no use for some of these segments.
    pub(super) fn is_crowded_by(&self, segments: &[Segment]) -> bool {
        let list = lock(&self.0);
        let is_crowded = list.trimmed.is_some() && list.was_compacted;
        is_crowded && {
            let used = SortedSet::from_iter(list.pieces.iter().map(|it| it.segment.files.number));
            segments.iter().any(|it| it.extent.bytes > 0 && !used.contains(&it.files.number))
        }
    }

    pub(super) fn take_trimmed(&self) -> Option<Trimmed> {
        lock(&self.0).trimmed.take()
    }
}
