//! A scenario without faults: a compaction overtakes a transaction that writes, and that reads an old revision.
//!
//! The transaction must be answered, or refused because of the compaction. Its outcome must not be unknown.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_core::{Mutants, NodeId, RequestId};
use quorate_duties::root_calls::Execute;
use quorate_etcd_keyspace::client::BeginRanges;
use quorate_kv::request::{
    Command, CompactRequest, KeyRange, Operation, PutRequest, RangeRequest, Revision, TxnRequest,
};
use quorate_node::Node;
use quorate_node::error::Error;
use quorate_node::levels::LEVEL;
use quorate_node::service::NodeResponse;
use quorate_sim::{Bounds, Clients, Cluster, Failure, Plan, Report, Workload};

use super::ask;
use super::requests::put;
use crate::testbed::Testbed;

/// When each step is taken, in milliseconds. These are also the tokens.
const BEGIN: u64 = 3_000;
const PUT: u64 = 5_000;
const TRANSACTIONS: std::ops::Range<u64> = 14_900..15_100;
const COMPACT: u64 = 15_001;

/// Runs it.
pub fn run(mutants: Mutants) -> Result<Report, Failure> {
    let mut plan = Plan::calm(1, &Bounds { safety: Duration::from_secs(20), ..Bounds::default() });
    plan.mix.network.delay = Duration::from_millis(10)..Duration::from_millis(20);
    plan.mix.network.in_order = true;
    Testbed::new(&plan, 1, LEVEL)
        .simulate(Scenario::default(), &|config| config.raft.mutants = mutants)
        .result
}

#[derive(Default)]
struct Scenario {
    errors: Vec<Error>,
}

impl Workload<Node> for Scenario {
    fn start(&mut self, clients: &mut Clients<'_, Node>) {
        for ms in [BEGIN, PUT, PUT, PUT, PUT, COMPACT].into_iter().chain(TRANSACTIONS.step_by(10)) {
            clients.wake_after(Duration::from_millis(ms), ms);
        }
    }

    fn wake(&mut self, token: u64, clients: &mut Clients<'_, Node>) {
        let write = put("key".into(), "value".into());
        let read = RangeRequest {
            revision: Some(Revision(2)),
            ..RangeRequest::of(KeyRange::only(&write.key))
        };
        let body = match token {
            BEGIN => BeginRanges { shards: 1, replicas: 3 }.into(),
            PUT => Execute(Command::Put(write)).into(),
            COMPACT => {
                Execute(Command::Compact(CompactRequest { revision: Revision(5), physical: false }))
                    .into()
            }
            _ => {
                // The previous value is read once the shard has applied the commit, and the compaction with it.
                let write = PutRequest { prev_kv: true, ..write };
                let success = vec![Operation::Put(write), Operation::Range(read)];
                Execute(Command::Txn(TxnRequest { success, ..TxnRequest::default() })).into()
            }
        };
        ask(clients, NodeId(1), body);
    }

    fn reply(
        &mut self,
        _: NodeId,
        _: RequestId,
        response: NodeResponse,
        _: &mut Clients<'_, Node>,
    ) {
        let reply = response.reply::<BeginRanges>().cloned();
        if let (NodeResponse::Failed(error), _) | (_, Some(Err(error))) = (response, reply) {
            self.errors.push(error);
        }
    }

    fn crashed(&mut self, _: NodeId, _: &BTreeSet<RequestId>, _: &mut Clients<'_, Node>) {}

    fn verdict(&mut self, _: &Cluster<'_, Node>) -> Result<(), String> {
        self.errors.dedup();
        match self.errors[..] {
            [Error::Store(quorate_kv::error::Error::Compacted)] => Ok(()),
            _ => Err(format!("the transactions have failed with {:?}", self.errors)),
        }
    }
}
