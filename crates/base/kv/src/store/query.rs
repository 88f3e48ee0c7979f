//! Answers a query, or prepares a long one to be carried out elsewhere.

use quorate_engine::Engine;

use super::read::check_read_point;
use super::{Allowance, PreparedRange, Read, Store};
use crate::error::Error;
use crate::request::{Query, RangeRequest, Response};

impl Store {
    /// Answers a query from the store as it is, what is not committed included.
    ///
    /// # Errors
    /// `Compacted` and `FutureRevision`, as etcd; `Unsupported` for a transaction that would write, which is a
    /// command and no query (see [`crate::validate::is_read_only`]); `AnswerTooLarge` for one that reads more than
    /// [`Allowance::TXN`]; `Storage` if the engine could not be read.
    pub fn query(&self, query: &Query) -> Result<Response, Error> {
        match query {
            Query::Range(range) => {
                self.check_read(range)?;
                let answer = self.state().reading(range).answer(&mut { Allowance::UNBOUNDED })?;
                Ok(Response::Range(answer.expect("a read without bounds was given up")))
            }
            Query::Txn(txn) => {
                self.state().read_txn(txn, &mut { Allowance::TXN }).map(Response::Txn)
            }
            Query::LeaseStatus { id, keys } => {
                self.lease_status(*id, *keys).map(Response::LeaseStatus)
            }
            Query::Leases => Ok(Response::Leases(self.all_leases())),
            Query::Auth(query) => self.query_auth(query).map(Response::Auth),
        }
    }

    /// Answers a read if it takes no more than is allowed, and else prepares it to be carried out elsewhere. What was
    /// applied and not committed is committed.
    ///
    /// # Errors
    /// As [`Store::query`].
    pub fn read(
        &mut self,
        request: &RangeRequest,
        mut allowance: Allowance,
    ) -> Result<Read, Error> {
        self.check_read(request)?;
        match self.state().reading(request).answer(&mut allowance)? {
            Some(answer) => Ok(Read::Answer(answer)),
            None => self.prepare(request).map(|it| Read::Prepared(Box::new(it))),
        }
    }

    /// Prepares a read to be carried out elsewhere. What was applied and not committed is committed.
    ///
    /// # Errors
    /// `Compacted` and `FutureRevision`, as etcd.
    pub fn prepare(&mut self, request: &RangeRequest) -> Result<PreparedRange, Error> {
        self.check_read(request)?;
        self.commit();
        Ok(PreparedRange {
            view: self.engine.view(),
            request: request.clone(),
            range_tombstones: self.range_tombstones.clone(),
            now: self.meta.revision,
            live_keys: self.known_live_keys(),
            prefix_compaction: self.prefix_compaction(),
            chosen: None,
            given: 0,
        })
    }

    fn check_read(&self, request: &RangeRequest) -> Result<(), Error> {
        let compacted = self.prefix_compaction().of_range(&request.range, self.meta.compacted);
        check_read_point(request, self.meta.revision, compacted)
    }
}
