//! The protocols that can run as a node, and their workloads.

use std::fmt;

use bytes::Bytes;
use quorate_maelstrom::Workload;
use quorate_protocols::broadcast::causal_broadcast::CausalBroadcast;
use quorate_protocols::broadcast::fifo_broadcast::FifoBroadcast;
use quorate_protocols::broadcast::reliable_broadcast::ReliableBroadcast;
use quorate_protocols::broadcast::total_order_broadcast::TotalOrderBroadcast;
use quorate_protocols::consensus::multi_paxos::MultiPaxos;
use quorate_protocols::consensus::viewstamped_replication::Replica;
use quorate_protocols::consensus::zab::Zab;
use serde_json::Value;
use thiserror::Error;

use crate::adapter::Adapter;
use crate::adapters::broadcast::BroadcastAdapter;
use crate::adapters::clock::LamportAdapter;
use crate::adapters::gossip::GossipAdapter;
use crate::adapters::named::Named;
use crate::adapters::raft::RaftAdapter;
use crate::driver::{Driver, Node, NodeOptions};

/// Why there is no program for a node.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum RegistryError {
    /// No protocol of this name can run as a node.
    #[error("no protocol {name} can run as a node{hint} (there are {all})")]
    Unknown {
        /// The name.
        name: String,
        /// The end of a sentence that suggests the most similar name; empty if none is similar.
        hint: String,
        /// All names.
        all: String,
    },
    /// The protocol does not serve this workload.
    #[error(
        "{name} does not serve {workload}: it serves {serves}. {workload} is served by {others}"
    )]
    Unserved {
        /// The protocol.
        name: &'static str,
        /// The workload.
        workload: Workload,
        /// The workloads that the protocol serves.
        serves: String,
        /// The protocols that serve the workload.
        others: String,
    },
}

/// A protocol that can run as a node.
pub struct NodeKind {
    /// Its name in the catalogue.
    pub name: &'static str,
    /// The workloads that it serves.
    pub serves: &'static [Workload],
    make: fn(NodeOptions, Vec<Bytes>) -> Box<dyn Node>,
}

impl fmt::Debug for NodeKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}

/// A protocol with a workload.
#[derive(Clone, Copy, Debug)]
pub struct NodeProgram {
    kind: &'static NodeKind,
    workload: Workload,
    mutant: Option<&'static str>,
}

const SETS: &[Workload] = &[Workload::Broadcast, Workload::GSet];

/// All protocols that can run as a node. Those that order commands serve every workload.
pub static NODE_KINDS: &[NodeKind] = &[
    NodeKind { name: "raft", serves: &Workload::ALL, make: make::<RaftAdapter> },
    NodeKind { name: "multi_paxos", serves: &Workload::ALL, make: make::<Named<MultiPaxos>> },
    NodeKind {
        name: "viewstamped_replication",
        serves: &Workload::ALL,
        make: make::<Named<Replica>>,
    },
    NodeKind { name: "zab", serves: &Workload::ALL, make: make::<Named<Zab>> },
    NodeKind {
        name: "reliable_broadcast",
        serves: SETS,
        make: make::<BroadcastAdapter<ReliableBroadcast<Value>>>,
    },
    NodeKind {
        name: "fifo_broadcast",
        serves: SETS,
        make: make::<BroadcastAdapter<FifoBroadcast<Value>>>,
    },
    NodeKind {
        name: "causal_broadcast",
        serves: SETS,
        make: make::<BroadcastAdapter<CausalBroadcast<Value>>>,
    },
    NodeKind {
        name: "total_order_broadcast",
        serves: SETS,
        make: make::<BroadcastAdapter<TotalOrderBroadcast<Value>>>,
    },
    NodeKind { name: "gossip", serves: SETS, make: make::<GossipAdapter> },
    NodeKind {
        name: "lamport_clock",
        serves: &[Workload::UniqueIds],
        make: make::<LamportAdapter>,
    },
];

fn make<R: Adapter + 'static>(options: NodeOptions, journal: Vec<Bytes>) -> Box<dyn Node>
where
    <R::Protocol as quorate_core::Protocol>::Durable: Default,
{
    Box::new(Driver::<R>::new(options, journal))
}

/// The kind of node of this name.
pub fn node_kind(name: &str) -> Result<&'static NodeKind, RegistryError> {
    if let Some(kind) = NODE_KINDS.iter().find(|kind| kind.name == name) {
        return Ok(kind);
    }
    let likeness = |kind: &&NodeKind| strsim::jaro_winkler(kind.name, name);
    let nearest = NODE_KINDS.iter().max_by(|a, b| likeness(a).total_cmp(&likeness(b)));
    let hint = match nearest.filter(|nearest| likeness(nearest) > 0.7) {
        Some(nearest) => format!("; did you mean {}?", nearest.name),
        None => String::new(),
    };
    let all = NODE_KINDS.iter().map(|kind| kind.name).collect::<Vec<_>>().join(", ");
    Err(RegistryError::Unknown { name: name.to_owned(), hint, all })
}

impl NodeKind {
    /// The program that serves this workload with the protocol.
    pub fn serving(&'static self, workload: Workload) -> Result<NodeProgram, RegistryError> {
        if self.serves.contains(&workload) {
            return Ok(NodeProgram { kind: self, workload, mutant: None });
        }
        let serves: Vec<String> = self.serves.iter().map(ToString::to_string).collect();
        let others = NODE_KINDS.iter().filter(|kind| kind.serves.contains(&workload));
        Err(RegistryError::Unserved {
            name: self.name,
            workload,
            serves: serves.join(", "),
            others: others.map(|kind| kind.name).collect::<Vec<_>>().join(", "),
        })
    }
}

impl NodeProgram {
    /// The same with a deliberate bug of the protocol. Bugs of protocols that run in production exist only in tests.
    pub fn with_mutant(self, mutant: &'static str) -> Self {
        NodeProgram { mutant: Some(mutant), ..self }
    }

    /// A node that waits for its `init`. `journal` has the frames that its earlier runs made durable.
    pub fn node(&self, journal: Vec<Bytes>, seed: u64) -> Box<dyn Node> {
        let NodeProgram { kind, workload, mutant } = *self;
        (kind.make)(NodeOptions { name: kind.name, workload, mutant, seed }, journal)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_that_is_misspelt_suggests_the_nearest_and_a_wrong_workload_who_serves_it() {
        let error = node_kind("rafft").expect_err("there is none").to_string();
        assert!(error.contains("did you mean raft?") && error.contains("lamport_clock"), "{error}");
        let error = node_kind("xyzzy").expect_err("there is none").to_string();
        assert!(!error.contains("did you mean"), "{error}");
        let gossip = node_kind("gossip").expect("it is there");
        let error = gossip.serving(Workload::UniqueIds).expect_err("it gives no ids").to_string();
        assert_eq!(
            error,
            "gossip does not serve unique-ids: it serves broadcast, g-set. unique-ids is served by raft, multi_paxos, \
             viewstamped_replication, zab, lamport_clock"
        );
    }
}
