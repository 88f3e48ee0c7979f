//! The hunt: in some runs, faults are aimed at certain members at critical moments.
//!
//! The faults of the schedule are random, and some bugs need a chain of events that hardly ever happens by chance. A hunt
//! examines the members' states, and causes the events of such a chain one after the other. [`Leaders`] and [`Voters`]
//! describe the chains. The length of each fault, and the other members that it affects, are random.
//!
//! It does not depend on any bug: it does the same in a healthy database. It has its own random stream, so a hunt depends
//! only on the seed and on the members' actions. The replay of a run has the same hunt; shrinking can remove only the faults
//! of the schedule.

mod leaders;
mod voters;

use std::ops::Range;
use std::time::Duration;

use quorate_core::{GroupId, NodeId};
use quorate_node::Node;
use quorate_raft::Raft;
use quorate_sim::{Clients, Cluster, Rng};

pub(crate) use leaders::Leaders;
pub(crate) use voters::Voters;

/// Sets the hunt's chance apart from that of all else which the seed decides.
const PURPOSE: u64 = 0x68_75_6e_74;

/// The members that a hunt strikes.
pub(crate) enum Target {
    /// The leaders.
    Leaders(Leaders),
    /// The voters.
    Voters(Voters),
}

/// A hunt for members of one group.
pub(crate) struct Hunt {
    target: Target,
    means: Means,
}

/// What each hunt has at hand.
struct Means {
    group: GroupId,
    rng: Rng,
    election_timeout: Duration,
}

impl Hunt {
    /// The hunt of a seed, with blows that last about as long as elections do.
    pub(crate) fn new(
        seed: u64,
        target: Target,
        group: GroupId,
        election_timeout: Duration,
    ) -> Self {
        let rng = Rng::for_purpose(seed, PURPOSE);
        Hunt { target, means: Means { group, rng, election_timeout } }
    }

    /// Looks at what a node's step has led to, and strikes.
    pub(crate) fn stepped(&mut self, node: NodeId, clients: &mut Clients<'_, Node>) {
        let cluster = clients.cluster();
        let faults = match &mut self.target {
            Target::Leaders(leaders) => leaders.strike(node, &cluster, &mut self.means),
            Target::Voters(voters) => voters.strike(node, &cluster, &mut self.means),
        };
        for fault in faults {
            clients.inflict(fault);
        }
    }
}

impl Means {
    /// The member of the group on a node, unless the node is down.
    fn member<'a>(&self, node: NodeId, cluster: &Cluster<'a, Node>) -> Option<&'a Raft> {
        Some(cluster.state(node)?.shard(self.group)?.raft())
    }

    /// A time of so many election timeouts.
    fn timeouts(&mut self, range: Range<u32>) -> Duration {
        let timeout = self.election_timeout;
        self.rng.duration(&(timeout * range.start..timeout * range.end))
    }

    /// A node, alone or with a companion.
    fn side(&mut self, node: NodeId, cluster: &Cluster<'_, Node>) -> Vec<NodeId> {
        let mut side = vec![node];
        if self.rng.below(2) == 0 {
            let others: Vec<NodeId> = cluster.nodes().filter(|other| *other != node).collect();
            side.push(*self.rng.pick(&others));
            side.sort_unstable();
        }
        side
    }
}
