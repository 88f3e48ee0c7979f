//! Transactions: conditions, then one of two blocks of operations. All writes get the same revision, or none happens.
//!
//! As in etcd, everything is decided before anything is written. Planning evaluates the conditions, those of nested
//! transactions too, against the store as it was before the transaction, and refuses the transaction if an operation
//! of a chosen block could not be carried out. Only an engine that cannot be read makes the execution of a plan fail. Reads
//! in it see the writes before them; conditions do not.

use quorate_engine::EngineError;

use super::Store;
use super::answer::State;
use super::read::Allowance;
use super::write::Step;
use crate::error::Error;
use crate::request::{
    Operation, PutRequest, RangeRequest, Response, Revision, TxnRequest, TxnResponse,
};
use crate::reserved;

/// What a nested transaction answers as its revision: etcd fills in that of the outermost one alone.
const NESTED_REVISION: Revision = Revision(0);

const MUST_NOT_WRITE: Error =
    Error::Unsupported("a transaction that writes must go through the log");

/// The blocks that a transaction's conditions have chosen.
struct Plan<'a> {
    succeeded: bool,
    operations: &'a [Operation],
    /// One for each transaction among the operations, in order.
    nested: Vec<Plan<'a>>,
}

impl Store {
    /// Carries out a transaction that may write.
    pub(super) fn carry_out_txn(
        &mut self,
        request: &TxnRequest,
        step: &mut Step,
    ) -> Result<TxnResponse, Error> {
        let check_put = |put: &PutRequest| {
            // The order in which etcd checks a put of a transaction, which is not that of a put alone.
            self.check_kept(put)?;
            self.check_lease(put)
        };
        let spares_wide_reads = self.level() < reserved::WIDE_READS_LEVEL;
        let state = State { spares_wide_reads, ..self.state() };
        let plan = state.plan(request, &mut { Allowance::UNBOUNDED }, &check_put)?;
        let mut response = self.carry_out_plan(&plan, step)?;
        response.revision = step.now();
        Ok(response)
    }

    fn carry_out_plan(
        &mut self,
        plan: &Plan<'_>,
        step: &mut Step,
    ) -> Result<TxnResponse, EngineError> {
        let mut nested = plan.nested.iter();
        let responses = plan
            .operations
            .iter()
            .map(|operation| match operation {
                Operation::Range(range) => self.read_range(range, step).map(Response::Range),
                Operation::Put(put) => self.put(put, step).map(Response::Put),
                Operation::DeleteRange(delete) => {
                    self.delete_range(delete, step).map(Response::DeleteRange)
                }
                Operation::Txn(_) => {
                    let plan = nested.next().expect("a nested transaction was not planned");
                    self.carry_out_plan(plan, step).map(Response::Txn)
                }
            })
            .collect::<Result<_, _>>()?;
        Ok(TxnResponse { revision: NESTED_REVISION, succeeded: plan.succeeded, responses })
    }
}

impl State<'_> {
    /// Carries out a transaction that must not write. It is `AnswerTooLarge` if it takes more than is allowed.
    pub(super) fn read_txn(
        self,
        request: &TxnRequest,
        allowance: &mut Allowance,
    ) -> Result<TxnResponse, Error> {
        let plan = self.plan(request, allowance, &|_| Err(MUST_NOT_WRITE))?;
        let mut response = self.read_plan(&plan, allowance)?;
        response.revision = self.now;
        Ok(response)
    }

    fn plan<'r>(
        self,
        request: &'r TxnRequest,
        allowance: &mut Allowance,
        check_put: &dyn Fn(&PutRequest) -> Result<(), Error>,
    ) -> Result<Plan<'r>, Error> {
        let mut succeeded = true;
        for compare in &request.compare {
            succeeded = succeeded && self.holds(compare, allowance)?;
        }
        let operations = if succeeded { &request.success } else { &request.failure };
        let mut nested = Vec::new();
        for operation in operations {
            match operation {
                Operation::Range(range) => self.check_revision(range)?,
                Operation::Put(put) => check_put(put)?,
                Operation::DeleteRange(_) => {}
                Operation::Txn(txn) => nested.push(self.plan(txn, allowance, check_put)?),
            }
        }
        Ok(Plan { succeeded, operations, nested })
    }

    /// Refuses a read at a revision that was not readable before the transaction, the transaction's own included.
    fn check_revision(self, request: &RangeRequest) -> Result<(), Error> {
        let compacted = match self.spares_wide_reads && !reserved::is_named_by(&request.range) {
            true => self.compacted,
            false => self.prefix_compaction.of_range(&request.range, self.compacted),
        };
        match request.revision {
            None | Some(Revision(0)) => Ok(()),
            Some(revision) if revision > self.now => Err(Error::FutureRevision),
            // Unlike a read alone, etcd refuses a negative revision here.
            Some(revision) if revision < compacted => Err(Error::Compacted),
            Some(_) => Ok(()),
        }
    }

    fn read_plan(self, plan: &Plan<'_>, allowance: &mut Allowance) -> Result<TxnResponse, Error> {
        let mut nested = plan.nested.iter();
        let responses = plan
            .operations
            .iter()
            .map(|operation| match operation {
                Operation::Range(range) => {
                    let answer = self.reading(range).answer(allowance)?;
                    answer.map(Response::Range).ok_or(Error::AnswerTooLarge)
                }
                Operation::Txn(_) => {
                    let plan = nested.next().expect("a nested transaction was not planned");
                    self.read_plan(plan, allowance).map(Response::Txn)
                }
                Operation::Put(_) | Operation::DeleteRange(_) => Err(MUST_NOT_WRITE),
            })
            .collect::<Result<_, _>>()?;
        Ok(TxnResponse { revision: NESTED_REVISION, succeeded: plan.succeeded, responses })
    }
}
