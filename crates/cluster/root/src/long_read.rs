//! Long reads. The node hands them to the caller, which executes them on any thread.
//!
//! An event loop that passed over a million keys for one client would let all others wait, and so would an answer that is put
//! together in memory before its first byte leaves. So the node answers short requests itself. For a long one, it gives a view
//! of its store as it is; the store goes on meanwhile.

use std::fmt;
use std::ops::ControlFlow;
use std::sync::Arc;

use quorate_engine::EngineError;
use quorate_kv::request::{KeyValue, RangeResponse, Response, Revision};
use quorate_kv::store::{Measure, PreparedAnswer, PreparedDigest, PreparedRange};

use crate::error::Error;

/// A read of a range.
#[derive(Clone)]
pub struct LongRead {
    term: u64,
    range: Arc<dyn Fn() -> Box<dyn Reader> + Send + Sync>,
}

/// A [`LongRead`] that is being executed, piece by piece. It reads from the disk, so this is not for an event loop.
/// Between two pieces it needs no thread.
pub trait Reader: Send {
    /// Passes over the range once, and says how much there is. `size` says how much a key takes in the caller's encoding.
    ///
    /// # Errors
    /// What could not be read.
    fn measure(&mut self, size: &mut dyn FnMut(&KeyValue) -> usize) -> Result<Measure, Error>;

    /// As [`Reader::measure`], for a caller that needs no size. Then no value has to be fetched.
    ///
    /// # Errors
    /// What could not be read.
    fn count(&mut self) -> Result<Measure, Error> {
        self.measure(&mut |_| 0)
    }

    /// Gives the next keys of what was measured, until `take` breaks off. Returns whether there are more.
    ///
    /// # Errors
    /// What could not be read; some keys may have been given.
    fn read(&mut self, take: &mut dyn FnMut(KeyValue) -> ControlFlow<()>) -> Result<bool, Error>;
}

impl Reader for PreparedRange {
    fn measure(&mut self, size: &mut dyn FnMut(&KeyValue) -> usize) -> Result<Measure, Error> {
        Ok(PreparedRange::measure(self, size)?)
    }

    fn read(&mut self, take: &mut dyn FnMut(KeyValue) -> ControlFlow<()>) -> Result<bool, Error> {
        Ok(PreparedRange::read(self, take)?)
    }
}

/// An answer that was gathered from shards, and how many of its keys were given.
struct Gathered(Arc<RangeResponse>, usize);

impl Reader for Gathered {
    fn measure(&mut self, size: &mut dyn FnMut(&KeyValue) -> usize) -> Result<Measure, Error> {
        let RangeResponse { revision, ref kvs, more, count } = *self.0;
        Ok(Measure { revision, count, more, kvs: kvs.len(), bytes: kvs.iter().map(size).sum() })
    }

    fn read(&mut self, take: &mut dyn FnMut(KeyValue) -> ControlFlow<()>) -> Result<bool, Error> {
        let Gathered(answer, given) = self;
        for kv in &answer.kvs[*given..] {
            *given += 1;
            if take(kv.clone()).is_break() {
                break;
            }
        }
        Ok(*given < answer.kvs.len())
    }
}

impl LongRead {
    /// One whose answer is in memory already.
    pub(crate) fn of_answer(term: u64, answer: RangeResponse) -> Self {
        let answer = Arc::new(answer);
        LongRead::by(term, move || Box::new(Gathered(answer.clone(), 0)))
    }

    /// One that is executed by the readers that a function makes.
    pub fn by(term: u64, reader: impl Fn() -> Box<dyn Reader> + Send + Sync + 'static) -> Self {
        LongRead { term, range: Arc::new(reader) }
    }

    pub(crate) fn new(term: u64, range: PreparedRange) -> Self {
        LongRead::by(term, move || Box::new(range.clone()))
    }

    /// The term of the replica that was asked.
    pub fn term(&self) -> u64 {
        self.term
    }

    /// Begins to execute it.
    pub fn reader(&self) -> Box<dyn Reader> {
        (self.range)()
    }

    /// Executes it, for a caller that needs the whole answer in memory. This is not for an event loop.
    ///
    /// # Errors
    /// What could not be read.
    pub fn gather(&self) -> Result<RangeResponse, Error> {
        let (mut reader, mut kvs) = (self.reader(), Vec::new());
        let Measure { revision, count, more, .. } = reader.count()?;
        reader.read(&mut |kv| {
            kvs.push(kv);
            ControlFlow::Continue(())
        })?;
        Ok(RangeResponse { revision, kvs, more, count })
    }
}

impl fmt::Debug for LongRead {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LongRead").field("term", &self.term).finish_non_exhaustive()
    }
}

/// Two are the same if they are of one request.
impl PartialEq for LongRead {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.range, &other.range)
    }
}

impl Eq for LongRead {}

/// The answer to a command or a query, to be put together.
#[derive(Clone)]
pub struct LongAnswer {
    /// The term of the replica that was asked.
    pub term: u64,
    answer: Arc<dyn Fn() -> Result<Response, Error> + Send + Sync>,
}

impl LongAnswer {
    pub(crate) fn new(term: u64, answer: PreparedAnswer) -> Self {
        LongAnswer { term, answer: Arc::new(move || Ok(answer.answer()?)) }
    }

    /// Puts it together. It reads from the disk, so this is not for an event loop.
    ///
    /// # Errors
    /// As [`PreparedAnswer::answer`].
    pub fn compute(&self) -> Result<Response, Error> {
        (self.answer)()
    }
}

impl fmt::Debug for LongAnswer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LongAnswer").field("term", &self.term).finish_non_exhaustive()
    }
}

/// Two are the same if they are of one request.
impl PartialEq for LongAnswer {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.answer, &other.answer)
    }
}

impl Eq for LongAnswer {}

/// Work that is to be done before a command can be proposed.
#[derive(Clone)]
pub struct LongWork<T>(Arc<dyn Fn() -> Result<T, Error> + Send + Sync>);

impl<T> LongWork<T> {
    pub(crate) fn new(work: impl Fn() -> Result<T, Error> + Send + Sync + 'static) -> Self {
        LongWork(Arc::new(work))
    }

    /// Does it. It reads from the disk, so this is not for an event loop.
    ///
    /// # Errors
    /// What the engine could not read, or that there is too much to read. The command has not happened.
    pub fn compute(&self) -> Result<T, Error> {
        (self.0)()
    }
}

impl<T> fmt::Debug for LongWork<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LongWork").finish_non_exhaustive()
    }
}

/// Two are the same if they are of one request.
impl<T> PartialEq for LongWork<T> {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl<T> Eq for LongWork<T> {}

/// One number for all that can be read at some revisions (see [`quorate_kv::store::Store::digest`]).
#[derive(Clone)]
pub struct LongDigest {
    /// The term of the replica that was asked.
    pub term: u64,
    /// The revision of its store.
    pub revision: Revision,
    /// The oldest revision that is looked at.
    pub compact_revision: Revision,
    /// The newest.
    pub upto: Revision,
    /// Whether the keys are in shards. The same keys then have another digest.
    pub is_sharded: bool,
    digest: Arc<dyn Fn() -> Result<u64, EngineError> + Send + Sync>,
}

impl LongDigest {
    pub(crate) fn new(
        term: u64,
        revision: Revision,
        digest: PreparedDigest,
        is_sharded: bool,
    ) -> Self {
        LongDigest {
            term,
            revision,
            compact_revision: digest.compacted,
            upto: digest.upto,
            is_sharded,
            digest: Arc::new(move || digest.compute()),
        }
    }

    /// The same, of the keys in root's shards if it has any.
    #[must_use]
    pub fn with_shards(
        self,
        of_shards: impl Fn() -> Result<u64, EngineError> + Send + Sync + 'static,
    ) -> Self {
        if self.is_sharded { LongDigest { digest: Arc::new(of_shards), ..self } } else { self }
    }

    /// Computes it. It reads all of the store from the disk, so this is not for an event loop.
    ///
    /// # Errors
    /// What the engine could not read.
    pub fn compute(&self) -> Result<u64, EngineError> {
        (self.digest)()
    }
}

impl fmt::Debug for LongDigest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LongDigest").field("upto", &self.upto).finish_non_exhaustive()
    }
}

/// Two are the same if they are of one request.
impl PartialEq for LongDigest {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.digest, &other.digest)
    }
}

impl Eq for LongDigest {}
