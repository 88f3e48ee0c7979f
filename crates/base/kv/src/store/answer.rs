//! Long answers, which are computed on another thread.
//!
//! Two kinds of requests read much. A transaction that only reads is carried out as a whole from a view of the store. One
//! that writes has its place in the log, and later entries wait for it. So it only writes there, and its long reads are
//! carried out afterwards, from a view. The store keeps every version, so that each of its reads still finds what it
//! would have found in its place.

use quorate_engine::{AnyView, Engine, EngineError};

use super::Store;
use super::layout::Place;
use super::map::Map;
use super::range_tombstones::RangeTombstone;
use super::read::{Allowance, Reading};
use crate::error::Error;
use crate::request::{
    DeleteRangeResponse, LeaseId, LeaseStatus, Query, RangeRequest, Response, Revision, TxnRequest,
};
use crate::reserved::PrefixCompaction;

/// A state of the store, to be read.
#[derive(Clone, Copy)]
pub(super) struct State<'a> {
    pub(super) map: Map<'a>,
    /// Its revision, and the oldest that can be read.
    pub(super) now: Revision,
    pub(super) compacted: Revision,
    pub(super) prefix_compaction: PrefixCompaction,
    /// Whether that compaction refuses only the reads that lie within the prefix.
    pub(super) spares_wide_reads: bool,
    /// The number of keys that hold a value, if that is known.
    pub(super) live_keys: Option<usize>,
}

impl<'a> State<'a> {
    pub(super) fn reading(self, request: &'a RangeRequest) -> Reading<'a> {
        let State { map, now, live_keys, prefix_compaction, .. } = self;
        Reading { map, request, now, upto: None, live_keys, prefix_compaction }
    }

    /// Reads what an answer lacks. The command has taken effect, so an engine that cannot be read is `AnswerUnreadable`.
    fn complete(self, applied: Applied) -> Result<Response, Error> {
        match self.fill(applied) {
            Err(Error::Storage(_)) => Err(Error::AnswerUnreadable),
            outcome => outcome,
        }
    }

    fn fill(self, applied: Applied) -> Result<Response, Error> {
        let Applied { mut response, blanks } = applied;
        let mut operations = Vec::new();
        list_operations(&mut response, &mut operations);
        let mut allowance = Allowance::TXN;
        for Blank { operation, request, now, upto, prefix_compaction } in &blanks {
            let reading = Reading {
                now: *now,
                upto: Some(*upto),
                prefix_compaction: *prefix_compaction,
                ..self.reading(request)
            };
            match &mut operations[*operation] {
                // What was deleted is told in any case, as it is where a deletion is small.
                Response::DeleteRange(deleted) => {
                    let range = reading.answer(&mut { Allowance::UNBOUNDED })?;
                    let range = range.expect("a read without bounds was given up");
                    let revision = deleted.revision;
                    let (deleted_keys, prev_kvs) = (range.count, range.kvs);
                    *deleted = DeleteRangeResponse { revision, deleted: deleted_keys, prev_kvs };
                }
                read => {
                    let range = reading.answer(&mut allowance)?.ok_or(Error::AnswerTooLarge)?;
                    **read = Response::Range(range);
                }
            }
        }
        Ok(response)
    }
}

/// The answers to single operations, in the order in which they were carried out.
fn list_operations<'a>(response: &'a mut Response, into: &mut Vec<&'a mut Response>) {
    match response {
        Response::Txn(txn) => {
            for response in &mut txn.responses {
                list_operations(response, into);
            }
        }
        response => into.push(response),
    }
}

/// What came of a command.
#[derive(Clone, Debug)]
pub struct Applied {
    /// The answer, except for the parts that are not read yet.
    pub response: Response,
    pub(super) blanks: Vec<Blank>,
}

impl Applied {
    /// An answer that lacks nothing.
    pub fn whole(response: Response) -> Self {
        Applied { response, blanks: Vec::new() }
    }

    /// Whether nothing is left to be read.
    pub fn is_whole(&self) -> bool {
        self.blanks.is_empty()
    }
}

/// What an answer lacks.
#[derive(Clone, Debug)]
pub(super) struct Blank {
    /// How many operations of the command come before the one that is to be answered.
    pub(super) operation: usize,
    /// What is to be read for it; of a deletion, what was there before.
    pub(super) request: RangeRequest,
    /// The revision that the store had come to.
    pub(super) now: Revision,
    /// The last change before the operation.
    pub(super) upto: Place,
    /// The compaction as of the operation. A later command of the same batch must not change the answer.
    pub(super) prefix_compaction: PrefixCompaction,
}

/// The result of a request to read.
#[derive(Debug)]
pub enum Answered {
    /// It took little, and is answered.
    Now(Response),
    /// It takes more, and is best answered elsewhere.
    Later(PreparedAnswer),
}

/// A state of the store that stays as it is, and can be read on any thread.
#[derive(Debug)]
pub(super) struct FrozenState {
    view: AnyView,
    range_tombstones: Vec<RangeTombstone>,
    now: Revision,
    compacted: Revision,
    prefix_compaction: PrefixCompaction,
    live_keys: Option<usize>,
}

impl FrozenState {
    pub(super) fn state(&self) -> State<'_> {
        let map = Map::new(&self.view).hidden_by(&self.range_tombstones);
        let FrozenState { now, compacted, prefix_compaction, live_keys, .. } = *self;
        State { map, now, compacted, prefix_compaction, spares_wide_reads: false, live_keys }
    }
}

/// An answer that is ready to be put together, on any thread, from the store as it was when it was prepared.
#[derive(Debug)]
pub struct PreparedAnswer {
    frozen: FrozenState,
    question: Question,
}

#[derive(Debug)]
enum Question {
    /// A transaction that only reads.
    Txn(TxnRequest),
    /// How a lease is doing: an answer without its keys.
    LeaseKeys(LeaseId, LeaseStatus),
    /// What came of a command.
    Command(Applied),
}

impl PreparedAnswer {
    /// Puts the answer together. It reads from the disk, so this is not for an event loop.
    ///
    /// # Errors
    /// `AnswerTooLarge` if it takes more than [`Allowance::TXN`]. For a command, which has taken effect in any
    /// case, `AnswerUnreadable` if the engine could not be read; else as [`Store::query`].
    pub fn answer(&self) -> Result<Response, Error> {
        let state = self.frozen.state();
        match &self.question {
            Question::Txn(txn) => state.read_txn(txn, &mut { Allowance::TXN }).map(Response::Txn),
            Question::LeaseKeys(id, status) => {
                let keys = state.map.bound_keys(*id, &[]).collect::<Result<_, EngineError>>()?;
                Ok(Response::LeaseStatus(LeaseStatus { keys, ..status.clone() }))
            }
            Question::Command(applied) => state.complete(applied.clone()),
        }
    }
}

impl Store {
    pub(super) fn state(&self) -> State<'_> {
        State {
            map: self.map(),
            now: self.meta.revision,
            compacted: self.meta.compacted,
            prefix_compaction: self.prefix_compaction(),
            spares_wide_reads: false,
            live_keys: self.known_live_keys(),
        }
    }

    /// The number of keys that hold a value, if that need not be counted.
    pub(super) fn known_live_keys(&self) -> Option<usize> {
        self.range_tombstones.is_empty().then_some(self.live_keys())
    }

    /// Answers a question if that takes no more than is allowed, and else prepares the answer. What was applied and not
    /// committed is committed then.
    ///
    /// # Errors
    /// As [`Store::query`].
    pub fn answer(&mut self, query: &Query, mut allowance: Allowance) -> Result<Answered, Error> {
        let question = match query {
            Query::Txn(txn) => match self.state().read_txn(txn, &mut allowance) {
                Err(Error::AnswerTooLarge) => Question::Txn(txn.clone()),
                outcome => return outcome.map(Response::Txn).map(Answered::Now),
            },
            Query::LeaseStatus { id, keys: true } => {
                let bound = self.map().pass_bindings(*id, &[]).take(allowance.keys + 1);
                if bound.count() <= allowance.keys {
                    return self.query(query).map(Answered::Now);
                }
                Question::LeaseKeys(*id, self.lease_status(*id, false)?)
            }
            _ => return self.query(query).map(Answered::Now),
        };
        Ok(Answered::Later(self.prepare_answer(question)))
    }

    /// Prepares what the answer to a command lacks. Nothing may have been removed since it was applied. What was applied and
    /// not committed is committed.
    pub fn prepare_rest(&mut self, applied: Applied) -> PreparedAnswer {
        self.prepare_answer(Question::Command(applied))
    }

    fn prepare_answer(&mut self, question: Question) -> PreparedAnswer {
        PreparedAnswer { frozen: self.freeze(), question }
    }

    /// The state as it is. What was applied and not committed is committed.
    pub(super) fn freeze(&mut self) -> FrozenState {
        self.commit();
        FrozenState {
            view: self.engine.view(),
            range_tombstones: self.range_tombstones.clone(),
            now: self.meta.revision,
            compacted: self.meta.compacted,
            prefix_compaction: self.prefix_compaction(),
            live_keys: self.known_live_keys(),
        }
    }

    /// Reads what an answer lacks from the store as it is, what is not committed included.
    pub(super) fn complete(&self, applied: Applied) -> Result<Response, Error> {
        if applied.is_whole() { Ok(applied.response) } else { self.state().complete(applied) }
    }
}
