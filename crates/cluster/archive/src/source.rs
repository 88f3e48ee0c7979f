//! Gives the chains of a point to the synchronous code that replays them.

use std::cell::{Cell, RefCell};

use futures_util::future::BoxFuture;
use quorate_core::{SortedMap, SortedSet};
use quorate_multiraft::model::EngineError;
use quorate_multiraft::replay::{DigestProbe, GroupHistory};
use quorate_raft::Index;

use crate::{ArchiveFuture, Chain, ChainId, Piece, PointReader, RestorePoint};

/// How a replay waits. A program blocks its thread. The simulator uses a store and volumes that answer immediately.
pub struct ReplayWaits<'a> {
    /// Runs a request to the store to its end.
    pub block_on: &'a dyn Fn(BoxFuture<'_, ()>),
    /// Waits a moment while the disk is behind.
    pub pause: &'a dyn Fn(),
    /// Is told the size of each piece that was read.
    pub on_read: &'a dyn Fn(u64),
}

/// The data of one restore point. Only the chains that are asked for are read.
pub struct PointSource<'a> {
    /// The point.
    pub point: &'a RestorePoint,
    pub(crate) reader: RefCell<PointReader>,
    pub(crate) probes: SortedMap<ChainId, DigestProbe>,
    waits: ReplayWaits<'a>,
}

impl<'a> PointSource<'a> {
    /// `reader` must have been made for this point.
    pub fn new(point: &'a RestorePoint, reader: PointReader, waits: ReplayWaits<'a>) -> Self {
        PointSource { point, reader: RefCell::new(reader), probes: SortedMap::new(), waits }
    }

    /// Has each replay hash the state of which the point has a hash, for [`Self::compare`].
    pub fn with_probes(mut self) -> Self {
        for (id, chain) in &self.point.chains {
            let probe = |index| (*id, DigestProbe { index: Index(index), found: Cell::new(None) });
            self.probes.extend(chain.hash.as_ref().map(|it| probe(it.index)));
        }
        self
    }

    /// The base and the entries of a chain, up to the point. Fails if the point has no such chain.
    pub fn history(&self, id: ChainId) -> Result<GroupHistory<'_>, EngineError> {
        let chain = self.point.chains.get(&id);
        let chain =
            chain.ok_or_else(|| unreadable(format!("the restore point lacks shard {}", id.0)))?;
        let base = (0..chain.base.len()).flat_map(move |place| {
            let read = self.read_ahead(&chain.base[place..]);
            match read.and_then(|()| self.wait(self.reader.borrow_mut().chunks(&chain.base[place])))
            {
                Ok(chunks) => chunks.into_iter().map(Ok).collect(),
                Err(error) => vec![Err(error)],
            }
        });
        let entries_after = move |Index(after)| {
            self.read_ahead(chain.changes_after(after))?;
            self.wait(self.reader.borrow_mut().entries(chain, after))
        };
        Ok(GroupHistory {
            base_index: Index(chain.base_index),
            base: Box::new(base),
            last_index: Index(chain.state.applied),
            entries_after: Box::new(entries_after),
            pause: self.waits.pause,
            probe: self.probes.get(&id),
        })
    }

    /// Reads each object that a replay of these chains needs, and checks its digest.
    pub fn check_objects(&self, chains: &[&Chain]) -> Result<(), EngineError> {
        let (mut digests, mut pieces) = (SortedSet::new(), Vec::<Piece>::new());
        for piece in chains.iter().copied().flat_map(Chain::replayed_pieces) {
            if digests.insert(piece.digest.clone()) {
                pieces.push(piece.clone());
            }
        }
        (0..pieces.len()).try_for_each(|place| self.read_ahead(&pieces[place..]))
    }

    /// Prepares the read of the first of these pieces, and counts it.
    fn read_ahead(&self, pieces: &[Piece]) -> Result<(), EngineError> {
        self.wait(self.reader.borrow_mut().read_ahead(pieces))?;
        (self.waits.on_read)(pieces.first().map_or(0, |it| it.bytes));
        Ok(())
    }

    fn wait<T: Send>(&self, request: ArchiveFuture<'_, T>) -> Result<T, EngineError> {
        let mut answer = None;
        (self.waits.block_on)(Box::pin(async { answer = Some(request.await) }));
        let answer = answer.ok_or_else(|| unreadable("the store has not answered".into()))?;
        answer.map_err(|error| match error.is_missing() {
            // The objects were listed when the point was chosen.
            true => unreadable(format!(
                "{error}: restore point {} was probably pruned while it was read; `quorate backup keep` protects a point \
                 during a slow restore",
                self.point.head.number
            )),
            false => unreadable(error.to_string()),
        })
    }
}

impl Chain {
    /// The pieces that a replay reads. The chain may have more, with entries from after the point.
    pub fn replayed_pieces(&self) -> impl Iterator<Item = &Piece> {
        self.base.iter().chain(self.changes_after(self.base_index))
    }

    /// The pieces with the entries after an index, up to the point.
    pub(crate) fn changes_after(&self, after: u64) -> &[Piece] {
        if after >= self.state.applied {
            return &[];
        }
        let rest = &self.changes[self.changes.partition_point(|it| it.last <= after)..];
        &rest[..rest.len().min(rest.partition_point(|it| it.last < self.state.applied) + 1)]
    }
}

fn unreadable(why: String) -> EngineError {
    EngineError::Io { action: "read", what: "the archive".into(), why }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replay_reads_only_the_pieces_between_the_base_and_the_point() {
        let changes = [10, 20, 30, 40].map(|last| Piece { last, ..Piece::default() }).to_vec();
        let mut chain = Chain { base_index: 10, changes, ..Chain::default() };
        for (applied, expected) in
            [(10, vec![]), (20, vec![20]), (21, vec![20, 30]), (99, vec![20, 30, 40])]
        {
            chain.state.applied = applied;
            assert_eq!(Vec::from_iter(chain.replayed_pieces().map(|it| it.last)), expected);
        }
    }
}
