//! A follower's side of a [resumable](crate::model::Storage::is_resumable) snapshot that has broken off.
//!
//! Raft itself goes on after a lost connection. This is for a transfer that begins again: with another leader, after a restart of
//! either node, or after a long silence. The new one is of a later state, and leaves out the records that the follower's
//! [`Remnant`] has unchanged. So a leader keeps nothing for a transfer that has ended.

use std::sync::Arc;

use bytes::Bytes;
use quorate_engine::snapshot::Remnant;
use quorate_raft::{Index, Raft};

use crate::erased::AnyState;
use crate::model::Import;

/// So many segments make a chunk. A changed record costs its whole segment.
const SEGMENTS_PER_CHUNK: usize = 32;
/// So many chunks are hashed in one step.
const CHUNKS_AT_ONCE: usize = 4;

/// What a replica knows of its storage's [partial import](crate::model::Storage::partial_import).
#[derive(Default)]
pub(super) struct Resumption {
    stage: Stage,
    /// Where the log ended when the storage last had reason to keep a partial import. None if it has none.
    log_end: Option<Index>,
}

#[derive(Default)]
enum Stage {
    #[default]
    Unread,
    Hashing(Box<Remnant>),
    /// The last field says whether a chunk has arrived since.
    Ready(Arc<Remnant>, bool),
}

impl Resumption {
    /// That of a replica that starts. An earlier run may have left a partial import.
    pub(super) fn beginning(raft: &Raft) -> Self {
        Resumption { stage: Stage::Unread, log_end: Some(raft.log().last_index()) }
    }

    /// What the leader need not send. None until all of it is hashed, which takes a step of each call.
    pub(super) fn held(
        &mut self,
        state: &mut dyn AnyState,
        import: Option<&mut Box<dyn Import>>,
        chunk_bytes: usize,
    ) -> Option<Bytes> {
        let mut remnant = match std::mem::take(&mut self.stage) {
            Stage::Hashing(remnant) => remnant,
            Stage::Ready(remnant, false) => return Some(self.offer(remnant)),
            Stage::Unread | Stage::Ready(_, true) => {
                import.into_iter().for_each(|it| it.checkpoint());
                let Some(view) = state.partial_import() else { return Some(Bytes::new()) };
                Box::new(Remnant::new(view, chunk_bytes / SEGMENTS_PER_CHUNK))
            }
        };
        match remnant.index_some(CHUNKS_AT_ONCE * chunk_bytes) {
            Ok(true) => Some(self.offer(remnant.into())),
            Ok(false) => {
                self.stage = Stage::Hashing(remnant);
                None
            }
            Err(_) => {
                self.discard(state);
                Some(Bytes::new())
            }
        }
    }

    /// The remnant that the leader was told of.
    pub(super) fn remnant(&self) -> Option<Arc<Remnant>> {
        if let Stage::Ready(remnant, _) = &self.stage { Some(remnant.clone()) } else { None }
    }

    pub(super) fn note_chunk(&mut self, raft: &Raft) {
        self.log_end = Some(raft.log().last_index());
        if let Stage::Ready(_, is_outdated) = &mut self.stage {
            *is_outdated = true;
        }
    }

    /// Frees the disk once the replica catches up by the log after all.
    pub(super) fn discard_if_overtaken(&mut self, raft: &Raft, state: &mut dyn AnyState) {
        if self.log_end.is_some_and(|end| raft.log().last_index() > end) && !raft.needs_snapshot() {
            self.discard(state);
        }
    }

    pub(super) fn discard(&mut self, state: &mut dyn AnyState) {
        *self = Resumption::default();
        state.discard_partial_imports();
    }

    fn offer(&mut self, remnant: Arc<Remnant>) -> Bytes {
        let held = remnant.held();
        self.stage = Stage::Ready(remnant, false);
        held
    }
}
