//! Crashes the sender or the receiver of a Redis shard's snapshot while it arrives. Other faults rarely meet a transfer.
//!
//! A client keeps overwriting some filler keys. So a state has many chunks, and a part of each remnant is out of date.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{Mutants, NodeId, RequestId};
use quorate_node::service::NodeResponse;
use quorate_node::{Config, Node};
use quorate_redis::command::{Expiry, Set, SetCondition};
use quorate_redis::{Command, Slot};
use quorate_sim::{Clients, Cluster, Fault, Outcome, Plan, Workload};

use super::{ask, run};
use crate::ensemble::{Ensemble, Part, Tallies};
use crate::replicas::Replicas;

const FILLERS: u64 = 60;
const WRITE_EVERY: Duration = Duration::from_millis(50);
/// A node crashes at one of so many steps of a receiver.
const STEPS_PER_CRASH: u64 = 30;
const CRASHES_MAX: u32 = 12;
const DOWN: Duration = Duration::from_millis(30);

#[derive(Default)]
struct Breaker {
    crashes: u32,
}

/// Runs one plan in which snapshots have many chunks and break, and judges it.
pub fn judge_broken_snapshots(mutants: Mutants, plan: &Plan) -> Outcome<Tallies> {
    let adjust = |config: &mut Config| {
        (config.snapshot_chunk_bytes, config.raft.chunk_bytes_in_flight_max) = (128, 1);
        (config.flush_entries, config.raft.entries_kept) = (5, 0);
    };
    run(mutants, plan, None, adjust, |trial| Ensemble::of(trial).with(Breaker::default()))
}

impl Workload<Node> for Breaker {
    fn start(&mut self, clients: &mut Clients<'_, Node>) {
        clients.wake_after(WRITE_EVERY, 0);
    }

    fn wake(&mut self, _: u64, clients: &mut Clients<'_, Node>) {
        let key = Bytes::from(format!("filler:{}", clients.rng().below(FILLERS)));
        let value = format!("{:060}", clients.now().0).into();
        let (slot, expiry, condition) = (Slot::of(&key), Expiry::Never, SetCondition::Always);
        let set = Command::Set(Set { key, value, expiry, condition, gives_old: false });
        if !clients.is_healed() {
            ask(clients.any_node(), slot, set, clients);
            clients.wake_after(WRITE_EVERY, 0);
        }
    }

    fn reply(&mut self, _: NodeId, _: RequestId, _: NodeResponse, _: &mut Clients<'_, Node>) {}

    fn crashed(&mut self, _: NodeId, _: &BTreeSet<RequestId>, _: &mut Clients<'_, Node>) {}

    fn stepped(&mut self, receiver: NodeId, clients: &mut Clients<'_, Node>) {
        let replicas = clients.cluster().state(receiver).into_iter().flat_map(Node::slot_shards);
        let sender =
            replicas.filter(|(_, it)| it.is_receiving_snapshot()).find_map(|it| it.1.leader());
        if let Some(sender) = sender.filter(|_| !clients.is_healed() && self.crashes < CRASHES_MAX)
            && clients.rng().below(STEPS_PER_CRASH) == 0
        {
            self.crashes += 1;
            let node = *clients.rng().pick(&[sender, receiver]);
            clients.inflict(Fault::Crash { node, down: DOWN, mid_write: false });
        }
    }

    fn is_done(&self) -> bool {
        true
    }

    fn verdict(&mut self, _: &Cluster<'_, Node>) -> Result<(), String> {
        Ok(())
    }
}

impl Part for Breaker {
    fn tally(&self) -> Vec<(&'static str, u64)> {
        Vec::new()
    }
}
