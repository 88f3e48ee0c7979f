//! The one [`Storage`] of all states that live in an engine.

use std::any::Any;
use std::sync::Arc;

use bytes::Bytes;
use quorate_engine::snapshot::{Contents, Position, Reader, Remnant, Writer};
use quorate_engine::{
    AnyEngine, AnyView, BatchNumber, Effort, Engine, EngineError, Reclaim, Scrub, Size,
};

use super::{Digest, Export, Import, Storage};

/// A state whose store has its own records, batches and caches in an engine. A new model implements
/// [`TableState`](super::TableState) instead. A method without a comment is that of [`Storage`].
#[expect(missing_docs, reason = "the methods are documented in `Storage`")]
pub trait EngineState: Any {
    /// What the store checks in a snapshot.
    type Contents: Contents + Any;

    /// The engine, which is flushed, polled, measured, scrubbed and defragmented without the store.
    fn engine(&self) -> &AnyEngine;
    /// The same, for all but writes.
    fn engine_mut(&mut self) -> &mut AnyEngine;

    fn marker(&self) -> &[u8];
    fn commit(&mut self, marker: Option<&[u8]>) -> BatchNumber;
    fn digest(&mut self) -> Digest;
    fn export(&mut self, chunk_bytes: usize) -> Result<Reader, EngineError>;
    /// The contents of an import that begins.
    fn new_contents(&self) -> Self::Contents;
    fn install(&mut self, import: Writer<Self::Contents>) -> Result<bool, EngineError>;

    /// The engine was polled, and has so many bytes that are not durable. They count as 0 if it cannot flush: waiting would not
    /// help it, and deletions must go on while its disk is full.
    fn note_unflushed(&mut self, _bytes: u64) {}

    fn is_saturated(&self) -> bool {
        false
    }
}

impl<S: EngineState> Storage for S {
    type Export = Reader;
    type Import = Writer<S::Contents>;

    fn flush(&mut self) {
        self.engine_mut().flush();
    }

    fn poll(&mut self) -> Result<BatchNumber, EngineError> {
        let durable = self.engine_mut().poll();
        self.note_unflushed(unflushed_bytes(self.engine(), durable.is_ok()));
        durable
    }

    fn poll_despite_damage(&mut self, may_move: bool) -> Result<BatchNumber, EngineError> {
        let durable = self.engine_mut().poll_despite_damage(may_move);
        self.note_unflushed(unflushed_bytes(self.engine(), durable.is_ok()));
        durable
    }

    fn size(&self) -> Size {
        self.engine().size()
    }

    fn reclaim(&mut self, effort: Effort) -> Reclaim {
        self.engine_mut().reclaim(effort)
    }

    fn scrub(&self, below: u64) -> Option<Scrub> {
        self.engine().scrub(below)
    }

    fn import(&mut self) -> Option<Self::Import> {
        let contents = self.new_contents();
        Writer::new(self.engine_mut(), contents).ok()
    }

    fn is_resumable(&self) -> bool {
        true
    }

    fn partial_import(&self) -> Option<AnyView> {
        self.engine().partial_import()
    }

    fn discard_partial_imports(&mut self) {
        self.engine_mut().discard_partial_imports();
    }

    fn export_beyond(&mut self, held: Bytes, chunk_bytes: usize) -> Result<Reader, EngineError> {
        let mut reader = EngineState::export(self, chunk_bytes)?;
        reader.leave_out(held);
        Ok(reader)
    }

    fn import_beyond(&mut self) -> Option<Self::Import> {
        let contents = self.new_contents();
        Writer::resumable(self.engine_mut(), contents).ok()
    }

    fn marker(&self) -> &[u8] {
        EngineState::marker(self)
    }

    fn commit(&mut self, marker: Option<&[u8]>) -> BatchNumber {
        EngineState::commit(self, marker)
    }

    fn digest(&mut self) -> Digest {
        EngineState::digest(self)
    }

    fn export(&mut self, chunk_bytes: usize) -> Result<Reader, EngineError> {
        EngineState::export(self, chunk_bytes)
    }

    fn install(&mut self, import: Self::Import) -> Result<bool, EngineError> {
        EngineState::install(self, import)
    }

    fn is_saturated(&self) -> bool {
        EngineState::is_saturated(self)
    }
}

fn unflushed_bytes(engine: &AnyEngine, can_flush: bool) -> u64 {
    if can_flush { engine.size().unflushed_bytes } else { 0 }
}

impl Export for Reader {
    type Position = Position;

    fn position(&self) -> Position {
        self.mark()
    }

    fn rewind(&mut self, position: Position) {
        Reader::rewind(self, position);
    }

    fn read(&mut self) -> Result<Option<(Bytes, bool)>, EngineError> {
        Ok(Reader::read(self)?.map(|chunk| (chunk, self.is_over())))
    }

    fn skip_damage(&mut self) {
        Reader::skip_damage(self);
    }

    fn skipped(&self) -> Vec<String> {
        Vec::from_iter(self.salvaged().and_then(|it| it.skipped.clone()))
    }

    fn keys_left(&self) -> Option<u64> {
        self.salvaged().map(|it| it.keys_left)
    }
}

impl<C: Contents + Any> Import for Writer<C> {
    fn add(&mut self, chunk: &[u8]) -> Result<bool, String> {
        let taken = Writer::add(self, chunk);
        self.why_unknown(&taken).map_or(Ok(taken.is_ok()), Err)
    }

    fn checkpoint(&mut self) {
        Writer::checkpoint(self);
    }

    fn reuse(&mut self, remnant: Arc<Remnant>) {
        Writer::reuse(self, remnant);
    }

    fn reused_bytes(&self) -> u64 {
        Writer::reused_bytes(self)
    }

    fn marker(&self) -> Option<Bytes> {
        C::marker(self).filter(|_| self.is_whole())
    }
}
