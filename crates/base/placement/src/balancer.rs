//! The balancer: from the members and the present replicas of all shards to the next few steps.
//!
//! [`next_steps`] is a pure function. Its caller carries the steps out and calls it again. In this order, it
//!
//! 1. cancels changes that wait for members which are down;
//! 2. repairs shards that have too few replicas, too many, or one on a member that leaves, and then those with too many in one
//!    zone. Those with the fewest live replicas come first. A new replica goes to the first member on the
//!    [ring](super::consistent_hashing) that has room;
//! 3. moves replicas from the fullest members to the emptiest, by their number and by their bytes. With shards of one size and
//!    zones of one size, each member ends within ε of the average;
//! 4. spreads the leaders.
//!
//! Unlike [`place`](super::consistent_hashing::place), it begins with the replicas where they are, and moves one only for a
//! reason above. So a split moves nothing while the bounds hold, and a member that joins n − 1 others causes moves of at most
//! about (1 + ε)/n of the replicas. The price is that the result depends on the history.
//!
//! A step changes one replica of a shard, and only while a majority of the shard's replicas is up before and after it.
//!
//! *Zones* come before balance. The largest share that one zone has of a shard is as small as the members allow: one of three
//! replicas, or two of five, in three zones. A member without a zone shares none with another. Lost members do not count, so the
//! replicas of a lost zone are replaced in the other zones, and move back when it returns. A shard has fewer replicas than
//! it asks for if only a smaller count, of at least three, survives the loss of any zone. Lost members do count for that.
//!
//! *Servers.* A shard may name the only members that can serve its clients. They lead it, and come first for its new replicas.
//! If none of them has a replica, one replica moves to them, whatever their zones.
//!
//! *Assignments.* A shard may name the members that are to have its replicas. That comes before zones and balance. Another member
//! stands in for an assigned one that is lost or draining, until the assigned one can take the replica again. Replicas on
//! members that the shard does not name still follow the zones.
//!
//! With [`Rules::follows_load`], these rules hold too:
//!
//! - *Load.* The leaders of busy shards are spread by their load, and then the other leaders by their number in each keyspace
//!   (`leader_loads.rs`). Busy replicas move from a member with much load to one with little (`rebalance.rs`). The first step
//!   must gain a wide margin. The balancer then uses narrow ones until it is at rest, so a load that wavers moves nothing.
//! - A cluster changes at least one shard at a time for each four members, so that a large one settles as fast as a small one.
//! - *Disks.* A member whose disk is small for the cluster's data gets fewer replicas and bytes (`shares.rs`).
//! - An impaired member gets a replica only if a repair has no other place for it.
//! - No move for the sake of balance lowers the number of zones that a shard can lose. A shard grows or shrinks by two replicas
//!   in one step if the count in between could lose fewer.
//!
//! Omitted: the processors of members, and zones within zones.

mod leader_loads;
mod leaders;
mod loads;
mod model_sums;
mod rebalance;
mod repair;
mod round;
mod shares;
#[cfg(test)]
mod tests;
mod zones;

use quorate_core::NodeId;

pub use loads::{NodeLoad, NodeLoads};
use round::Round;
pub use zones::{critical_zones, replica_count};

/// Larger shards count as this size, so that no product of sizes overflows.
const SHARD_BYTES_MAX: u64 = 1 << 48;

/// Names members that may fail together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Zone(pub usize);

/// Whether a member answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Health {
    /// It answers.
    Up,
    /// It has missed its last answers. It keeps its replicas and gets no more.
    Silent,
    /// It has been silent for long enough that copies to it are cancelled.
    Down,
    /// It has been silent for long enough that its replicas are replaced, where there is another member for them.
    Lost,
}

/// A node that may have replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Member {
    /// The node.
    pub node: NodeId,
    /// Whether it answers.
    pub health: Health,
    /// Whether it is to give up all its replicas.
    pub is_draining: bool,
    /// Whether it answers, but works much worse than the others. It keeps its replicas, and should not lead.
    pub is_impaired: bool,
    /// Its zone, if it has one.
    pub zone: Option<Zone>,
    /// The size of its disk; 0 if that is not known.
    pub disk_bytes: u64,
}

/// The replicas of one shard.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Shard {
    /// Decides its place on the ring. It never changes, also not when the shard is split.
    pub key: u32,
    /// How many replicas it should have. One on each member that is not draining, if there are fewer of those.
    pub replicas: usize,
    /// Whether it grows to that count also without [`Rules::is_balancing`].
    pub must_grow: bool,
    /// The size of one replica.
    pub bytes: u64,
    /// The work that it does in a second; 0 if it is quiet.
    pub load: u32,
    /// Its data model. The load of each model is spread by itself, because the unit of work differs.
    pub model: u8,
    /// Tells its keyspace from the others.
    pub keyspace: u32,
    /// The nodes that are to have a replica, in order. They need not be members any more.
    pub nodes: Vec<NodeId>,
    /// Those of them that are still being given their copies: at most two.
    pub joining: Vec<NodeId>,
    /// Other nodes, which keep their replicas until the change is complete.
    pub leaving: Vec<NodeId>,
    /// The node that should lead.
    pub leader: Option<NodeId>,
    /// Whether its replicas must not move for the sake of balance or zones. Lost replicas are still replaced.
    pub is_pinned: bool,
    /// Whether it is being split, or cannot be copied for another reason. Its replicas do not change meanwhile.
    pub is_splitting: bool,
    /// The only nodes that can serve its clients; empty if all can.
    pub servers: Vec<NodeId>,
    /// The nodes that a user has chosen for a pinned shard, the leader first. The balancer chooses any further replicas.
    pub assigned: Vec<NodeId>,
}

/// What the balancer aims at, and how fast.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rules {
    /// How many of a hundred replicas a member may have above or below the average, which is rounded up or down first.
    pub epsilon: u32,
    /// How many points on the ring each member has.
    pub points: u32,
    /// How many shards may be changing at a time. Those without a live majority do not count: they may never finish.
    pub changes_max: usize,
    /// How many copies one member may be receiving at a time.
    pub copies_max: usize,
    /// If not, the only steps are those that cancel a change, take a replica off a node that is draining or no member, or
    /// add one to a shard that [must grow](Shard::must_grow). [Assignments](Shard::assigned) are followed too.
    pub is_balancing: bool,
    /// Whether the rules for load and disks hold: see the [module](self).
    pub follows_load: bool,
    /// Whether the last call has left the cluster [unsettled](is_unsettled). The margins for load are narrow then.
    pub is_settling: bool,
}

/// One change of one shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// A node gets a replica.
    Add(NodeId),
    /// A node gives its replica up.
    Remove(NodeId),
    /// Two nodes get a replica each, and their votes at the same moment.
    AddTwo([NodeId; 2]),
    /// Two nodes give their replicas up at the same moment.
    RemoveTwo([NodeId; 2]),
    /// One node gets a replica, and then another gives its own up.
    Move {
        /// The node that has a replica.
        from: NodeId,
        /// The node that gets one.
        to: NodeId,
    },
    /// The nodes that were joining leave instead.
    Cancel {
        /// The node that was leaving, if it is to stay.
        stays: Option<NodeId>,
    },
    /// A node should lead.
    Lead(NodeId),
}

impl Rules {
    /// The rules of a database that does not follow the load.
    pub const DEFAULT: Rules = Rules {
        epsilon: 5,
        points: 64,
        changes_max: 32,
        copies_max: 2,
        is_balancing: true,
        follows_load: false,
        is_settling: false,
    };
}

impl Shard {
    /// Whether a node is joining or leaving.
    pub fn is_changing(&self) -> bool {
        !self.joining.is_empty() || !self.leaving.is_empty()
    }

    /// Begins a step.
    pub fn begin(&mut self, step: Step) {
        let (from, to) = match step {
            Step::Add(to) => (Vec::new(), vec![to]),
            Step::Remove(from) => (vec![from], Vec::new()),
            Step::AddTwo(to) => (Vec::new(), to.into()),
            Step::RemoveTwo(from) => (from.into(), Vec::new()),
            Step::Move { from, to } => (vec![from], vec![to]),
            Step::Cancel { stays } => (self.joining.clone(), Vec::from_iter(stays)),
            Step::Lead(node) => {
                self.leader = Some(node);
                return;
            }
        };
        self.nodes.retain(|node| !from.contains(node));
        self.nodes.extend(&to);
        self.nodes.sort_unstable();
        self.leaving.retain(|node| !to.contains(node));
        self.leaving.extend(&from);
        self.joining = to;
        self.leader = self.leader.filter(|leader| !from.contains(leader));
    }

    /// Ends the change that is under way.
    pub fn complete(&mut self) {
        self.joining.clear();
        self.leaving.clear();
    }

    /// Whether the replicas that are up and take no part in a change are a majority of all that may have a vote. The shard then
    /// has a live majority however far the change has come.
    pub fn has_sure_majority(&self, is_up: impl Fn(NodeId) -> bool) -> bool {
        2 * self.settled().filter(|node| is_up(*node)).count()
            > self.nodes.len() + self.leaving.len()
    }

    /// The nodes that have a whole replica, and keep it.
    fn settled(&self) -> impl Iterator<Item = NodeId> {
        self.nodes.iter().copied().filter(|node| !self.joining.contains(node))
    }

    /// The assigned nodes that have no replica.
    fn awaited(&self) -> impl Iterator<Item = NodeId> {
        self.assigned.iter().copied().filter(|node| !self.nodes.contains(node))
    }

    fn can_be_served_by(&self, node: NodeId) -> bool {
        self.servers.is_empty() || self.servers.contains(&node)
    }

    /// Whether a server has a replica, beside the one on `without`.
    fn has_server(&self, without: Option<NodeId>) -> bool {
        self.servers.is_empty()
            || self.nodes.iter().any(|node| Some(*node) != without && self.servers.contains(node))
    }

    fn size(&self) -> i128 {
        self.bytes.min(SHARD_BYTES_MAX).into()
    }
}

/// The steps to begin now, each with the position of its shard. They are to be [begun](Shard::begin) in this order.
pub fn next_steps(members: &[Member], shards: &[Shard], rules: &Rules) -> Vec<(usize, Step)> {
    let mut round = Round::new(members, shards, rules);
    round.cancel_stuck();
    let is_repairing = round.repair();
    if rules.is_balancing {
        if !is_repairing {
            round.rebalance();
        }
        round.spread_leaders();
    }
    round.into_steps()
}

/// Whether the balancer has yet to come to rest, after a call with these shards has returned these steps.
pub fn is_unsettled(shards: &[Shard], steps: &[(usize, Step)]) -> bool {
    !steps.is_empty() || shards.iter().any(Shard::is_changing)
}

/// The nodes for `count` new shards beside `loads`: the emptiest members that are up, as far as their zones allow. A shard gets
/// fewer than `replicas` if fewer members are up, or if only fewer survive the loss of any zone. See [`Shard::servers`].
pub fn place_new(
    members: &[Member],
    loads: &NodeLoads,
    count: usize,
    replicas: usize,
    servers: &[NodeId],
) -> Vec<Vec<NodeId>> {
    let mut round = Round::new(members, &[], &Rules::DEFAULT);
    (round.loads, round.bytes) =
        round.members.iter().map(|it| loads.at(it.node)).map(|it| (it.replicas, it.bytes)).unzip();
    (0..count).map(|_| round.place_new(replicas, servers)).collect()
}
