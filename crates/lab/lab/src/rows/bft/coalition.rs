//! The Byzantine nodes of a run, for the rows in which they share their keys.

use quorate_core::NodeId;

use crate::about::{About, Parameter};
use crate::setup::Setup;

/// Which node is the first that lies. A row has the parameter `liars` besides.
pub(super) const FIRST_LIAR: Parameter =
    Parameter::new("first_liar", 1..=100, 1, "the first Byzantine node; the others follow it");

/// Whether a fork ends a run, for the rows that find the nodes that caused it.
pub(super) const FORKS: Parameter = Parameter::new(
    "forks",
    0..=1,
    0,
    "1 if a run with too many Byzantine nodes goes on after a fork, so that the evidence is judged",
);

/// All nodes, and those among them that lie.
pub(super) struct Coalition {
    pub(super) nodes: Vec<NodeId>,
    pub(super) liars: Vec<NodeId>,
}

impl Coalition {
    /// Reads `liars` and `first_liar`. An error names the bound that they break.
    pub(super) fn new(setup: &Setup, about: &About) -> Result<Self, String> {
        let count = setup.parameter(about, "liars") as u64;
        let first = setup.parameter(about, FIRST_LIAR.name) as u64;
        if count >= setup.nodes {
            return Err(format!("liars={count}: one of the {} nodes must be correct", setup.nodes));
        }
        if first + count > setup.nodes + 1 {
            let nodes = setup.nodes;
            return Err(format!(
                "first_liar={first}: with liars={count}, {nodes} nodes are too few"
            ));
        }
        let liars = (first..first + count).map(NodeId).collect();
        Ok(Coalition { nodes: setup.ids().collect(), liars })
    }

    pub(super) fn lies(&self, node: NodeId) -> bool {
        self.liars.contains(&node)
    }

    /// Whether the liars and the nodes that are down are together less than a third.
    pub(super) fn tolerates(&self, down: &[NodeId]) -> bool {
        is_within_a_third(self.nodes.len(), &self.liars, down)
    }

    pub(super) fn correct(&self) -> impl Iterator<Item = NodeId> + use<'_> {
        self.nodes.iter().copied().filter(|node| !self.lies(*node))
    }

    /// The Byzantine nodes as a node knows them: a correct node knows none.
    pub(super) fn known_to(&self, node: NodeId) -> Vec<NodeId> {
        if self.lies(node) { self.liars.clone() } else { Vec::new() }
    }
}

/// Whether the liars and the nodes that are down are together less than a third of so many nodes.
pub(super) fn is_within_a_third(nodes: usize, liars: &[NodeId], down: &[NodeId]) -> bool {
    3 * (liars.len() + down.iter().filter(|node| !liars.contains(node)).count()) < nodes
}

/// The clause of a warning, if a third of the nodes or more lie. The row must have the parameter `liars`.
pub(in crate::rows) fn too_many_liars(setup: &Setup, about: &About) -> Option<String> {
    too_many(setup.counts(about)("liars"), setup.nodes)
}

/// The same, of so many liars among so many nodes.
pub(super) fn too_many(liars: u64, nodes: u64) -> Option<String> {
    (3 * liars >= nodes)
        .then(|| format!("{liars} of {nodes} nodes may lie, and it must be less than a third"))
}
