//! The KV service: reads go to the node as queries, everything else as commands.
//!
//! A put and a read are sent by plain functions, before their futures exist. An `async fn` would keep the request in its
//! future, once for each function that it passes.

use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::Either;
use prost::Message;
use quorate_duties::store_requests::StoreRequest;
use quorate_frontend::fair::FairPermit;
use quorate_frontend::node_client::Ranged;
use quorate_frontend::{boxed, load_samples};
use quorate_kv::request::{
    Command, DeleteRangeRequest, Operation, PutRequest, Query, RangeResponse, Response, TxnRequest,
    TxnResponse,
};
use quorate_kv::reserved::catalog::needed_to_read;
use quorate_kv::store::Allowance;
use quorate_root::error::Error as NodeError;

use crate::catalog;
use crate::convert;
use crate::error::Error;
use crate::face::EtcdService;
use crate::fairness;
use crate::grpc::{self, Payload};
use crate::metadata::Metadata;
use crate::previous_values;
use crate::proto::etcdserverpb as wire;
use crate::reserved::Reserved;

impl EtcdService {
    /// The payload of the answer: whole if it is short, and else in pieces as they are read. For `RangeStream`, each piece is a
    /// message. The permit ends before the pieces, which take turns of their own.
    pub(crate) async fn range(
        &self,
        message: Bytes,
        is_stream: bool,
        metadata: &Metadata,
        permit: Option<FairPermit>,
    ) -> Result<Payload, Error> {
        let reading = self.read_range(message)?;
        let long = {
            let ranged = self.verdict(reading.await);
            fairness::finish(permit, ranged.as_ref().err());
            match ranged? {
                Ranged::Answer { term, range } => return self.whole_range(term, range, is_stream),
                Ranged::Long(read) => boxed(|| self.stream(read, is_stream, metadata)),
            }
        };
        // The loop has read so much before it gave up.
        fairness::note_answer(metadata, Allowance::SHORT.bytes);
        long.await
    }

    fn whole_range(
        &self,
        term: u64,
        range: RangeResponse,
        is_stream: bool,
    ) -> Result<Payload, Error> {
        let header = self.header(range.revision, term);
        let answer = wire::RangeResponse { header, ..convert::range_response(range) };
        Ok(Payload::unary(match is_stream {
            true => grpc::frame(&wire::RangeStreamResponse { range_response: Some(answer) })?,
            false => grpc::frame(&answer)?,
        }))
    }

    #[inline]
    fn sample_load(&self, key: &[u8]) {
        if load_samples::is_due() {
            load_samples::record("etcd", self.node.user().map_or("", |it| &it.user), key, 0);
        }
    }

    fn read_range(
        &self,
        message: Bytes,
    ) -> Result<impl Future<Output = Result<Ranged, NodeError>>, Error> {
        let request = convert::range_request(wire::RangeRequest::decode(message)?)?;
        self.sample_load(&request.range.start);
        Ok(match self.node.user().filter(|_| needed_to_read(&request.range).is_some()) {
            Some(user) => Either::Left(boxed(|| catalog::read(&self.node, user, request))),
            None => Either::Right(self.node.read(request)),
        })
    }

    pub(crate) fn put(
        &self,
        request: wire::PutRequest,
    ) -> impl Future<Output = Result<wire::PutResponse, Error>> {
        self.sample_load(&request.key);
        self.check_and_propose(Command::Put(convert::put_request(request))).map(move |answer| {
            let (term, put) = PutRequest::typed(answer?)?;
            let header = self.header(put.revision, term);
            Ok(wire::PutResponse { header, ..convert::put_response(put) })
        })
    }

    pub(crate) async fn delete_range(
        &self,
        request: wire::DeleteRangeRequest,
    ) -> Result<wire::DeleteRangeResponse, Error> {
        self.sample_load(&request.key);
        let request = convert::delete_range_request(request);
        let reserved =
            self.reserved.as_ref().filter(|_| quorate_kv::reserved::is_covered_by(&request.range));
        let (term, delete) = if let Some(reserved) = reserved
            && self.is_used(reserved).await?
        {
            let success = vec![Operation::DeleteRange(request)];
            let txn = TxnRequest { success, ..TxnRequest::default() };
            let (term, mut txn) = self.execute(txn, Some(reserved)).await?;
            DeleteRangeRequest::typed((term, txn.responses.swap_remove(0)))?
        } else {
            self.command(request).await?
        };

        let header = self.header(delete.revision, term);
        let delete = convert::delete_range_response(delete);
        Ok(wire::DeleteRangeResponse { header, ..delete })
    }

    pub(crate) async fn txn(&self, request: wire::TxnRequest) -> Result<wire::TxnResponse, Error> {
        let (header, txn) = self.carry_out(convert::txn_request(request)?).await?;
        Ok(wire::TxnResponse { header, ..convert::txn_response(txn) })
    }

    /// Carries a transaction out. Returns the answer, and the header for it.
    pub(crate) async fn carry_out(
        &self,
        request: TxnRequest,
    ) -> Result<(Option<wire::ResponseHeader>, TxnResponse), Error> {
        self.sample_load(first_key(&request));
        let reserved = match self.reserved.as_ref().filter(|_| Reserved::is_covered_in(&request)) {
            Some(reserved) if self.is_used(reserved).await? => Some(reserved),
            _ => None,
        };
        let (term, txn) = self.execute(request, reserved).await?;
        Ok((self.header(txn.revision, term), txn))
    }

    async fn is_used(&self, reserved: &Reserved) -> Result<bool, Error> {
        self.verdict(boxed(|| reserved.is_used(&self.node)).await)
    }

    /// Executes a transaction without touching the `reserved` keys. Returns the term with the answer.
    async fn execute(
        &self,
        mut request: TxnRequest,
        reserved: Option<&Reserved>,
    ) -> Result<(u64, TxnResponse), Error> {
        let splits = reserved.map(|_| Reserved::split(&mut request)).unwrap_or_default();
        let (term, mut txn) = match reads_of(&request) {
            Reads::Writes => self.command(request).await?,
            Reads::Linearizable => self.query(request, false).await?,
            Reads::Serializable => self.query(request, true).await?,
        };
        splits.join(&mut txn)?;
        Ok((term, txn))
    }

    pub(crate) async fn compact(
        &self,
        request: wire::CompactionRequest,
    ) -> Result<wire::CompactionResponse, Error> {
        /// How long the answer waits for change feeds that still need the history.
        const FEEDS_WITHIN: Duration = Duration::from_secs(2);
        let request = convert::compact_request(request);
        let (revision, is_physical) = (request.revision, request.physical);
        let (term, compact) = self.command(request).await?;
        if !self.node.follow_compaction(revision, FEEDS_WITHIN).await? {
            return Err(Error::CompactionDeferred);
        }
        if is_physical {
            self.node.finish_physical_compaction().await?;
        }
        Ok(wire::CompactionResponse { header: self.header(compact.revision, term) })
    }

    pub(crate) async fn query<R: StoreRequest<Query>>(
        &self,
        request: R,
        serializable: bool,
    ) -> Result<(u64, R::Response), Error> {
        self.verdict(self.node.ask(request, serializable).await)
    }

    pub(crate) async fn command<R: StoreRequest<Command>>(
        &self,
        request: R,
    ) -> Result<(u64, R::Response), Error> {
        Ok(R::typed(self.check_and_propose(request.untyped()).await?)?)
    }

    fn check_and_propose(
        &self,
        command: Command,
    ) -> impl Future<Output = Result<(u64, Response), Error>> {
        let needs_rights = self.node.user().is_some() && !command.catalog_needs().is_empty();
        match needs_rights || previous_values::are_wanted(&command) {
            true => Either::Left(boxed(|| self.propose_after_waiting(command))),
            false => Either::Right(self.propose(command)),
        }
    }

    /// Proposes a command once its rights in the catalog are checked, and there is room for its previous values.
    async fn propose_after_waiting(&self, command: Command) -> Result<(u64, Response), Error> {
        if let Some(user) = self.node.user()
            && let needs = command.catalog_needs()
            && !needs.is_empty()
        {
            self.verdict(boxed(|| catalog::authorize(&self.node, user, needs)).await)?;
        }
        match previous_values::are_wanted(&command) {
            true => self.propose_with_room(command).await,
            false => self.propose(command).await,
        }
    }

    /// Sends a command now.
    pub(crate) fn propose(
        &self,
        command: Command,
    ) -> impl Future<Output = Result<(u64, Response), Error>> {
        let proposal = self.admin.counters.proposal();
        self.node.command(command).map(move |answer| {
            if let Err(error) = &answer {
                proposal.count_failure(error);
            }
            self.verdict(answer)
        })
    }
}

/// What a transaction may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reads {
    /// It may write.
    Writes,
    /// It only reads, and wants to see what was written before it.
    Linearizable,
    /// It only reads, and every read of it is content with this replica as it stands.
    Serializable,
}

/// A transaction that only reads needs no place in the log, whichever block it takes.
fn reads_of(txn: &TxnRequest) -> Reads {
    let mut operations = txn.success.iter().chain(&txn.failure).map(|operation| match operation {
        Operation::Range(range) if range.serializable => Reads::Serializable,
        Operation::Range(_) => Reads::Linearizable,
        Operation::Txn(txn) => reads_of(txn),
        Operation::Put(_) | Operation::DeleteRange(_) => Reads::Writes,
    });
    // A transaction without operations has no flag `serializable`, so its conditions must not be judged
    // on old data.
    let first = operations.next().unwrap_or(Reads::Linearizable);
    operations.fold(first, |so_far, next| match (so_far, next) {
        (Reads::Writes, _) | (_, Reads::Writes) => Reads::Writes,
        (Reads::Linearizable, _) | (_, Reads::Linearizable) => Reads::Linearizable,
        (Reads::Serializable, Reads::Serializable) => Reads::Serializable,
    })
}

/// The key that a transaction counts for among the busiest keys.
fn first_key(txn: &TxnRequest) -> &[u8] {
    match txn.success.first().or(txn.failure.first()) {
        Some(Operation::Range(range)) => &range.range.start,
        Some(Operation::Put(put)) => &put.key,
        Some(Operation::DeleteRange(delete)) => &delete.range.start,
        Some(Operation::Txn(_)) | None => &[],
    }
}

#[cfg(test)]
mod tests {
    use quorate_kv::request::{KeyRange, RangeEnd};

    use super::*;

    fn read(serializable: bool) -> Operation {
        let range = wire::RangeRequest { key: "k".into(), serializable, ..Default::default() };
        Operation::Range(convert::range_request(range).expect("the request is in order"))
    }

    fn delete() -> Operation {
        let range = KeyRange { start: "k".into(), end: RangeEnd::Single };
        Operation::DeleteRange(quorate_kv::request::DeleteRangeRequest { range, prev_kv: false })
    }

    fn txn(success: Vec<Operation>, failure: Vec<Operation>) -> TxnRequest {
        TxnRequest { compare: Vec::new(), success, failure }
    }

    #[test]
    fn a_transaction_is_as_strict_as_its_strictest_operation() {
        assert_eq!(reads_of(&txn(vec![read(true)], vec![read(true)])), Reads::Serializable);
        assert_eq!(reads_of(&txn(vec![read(true)], vec![read(false)])), Reads::Linearizable);
        assert_eq!(reads_of(&txn(vec![read(true)], vec![delete()])), Reads::Writes);
    }

    #[test]
    fn a_write_in_an_inner_transaction_makes_the_outer_one_write() {
        let inner = Operation::Txn(txn(vec![], vec![delete()]));
        assert_eq!(reads_of(&txn(vec![read(true), inner], vec![])), Reads::Writes);
    }

    #[test]
    fn a_transaction_of_conditions_alone_is_linearizable() {
        assert_eq!(reads_of(&txn(vec![], vec![])), Reads::Linearizable);
    }
}
