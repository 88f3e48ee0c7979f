//! Which shards are unavailable or under-replicated, in the keyspaces of all data models.
//!
//! Each node [reports](Context::report_replicas) the Raft state of its replicas, and an [`Assessor`] compares the reports with
//! the directory. A report sends no message in any group, so it wakes none. A sleeping group's state is still current: the loss
//! of a node wakes the groups that it takes part in (`host/sleepers.rs`), and a leader without a majority then steps down.
//!
//! The process collects the reports. They and the result travel between nodes, so fields are never renumbered.

mod lag;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use quorate_core::{GroupId, NodeId, SortedMap, SortedSet};
use quorate_placement::balancer;
use quorate_raft::Membership;

use crate::directory::{Directory, ShardEntry};
use crate::host::Owners;
use crate::load::HotShard;
use crate::recovery::Remains;
use crate::{Context, Replica, member};
use lag::{FollowerLags, FollowerProgress};

/// The state of one replica.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct ReplicaReport {
    /// The shard.
    #[prost(uint32, tag = "1")]
    pub group: u32,
    /// Its term.
    #[prost(uint64, tag = "2")]
    pub term: u64,
    /// Whether its vote counts, and its state can be read and written.
    #[prost(bool, tag = "3")]
    pub is_sound: bool,
    /// Whether it leads, and can answer from its state.
    #[prost(bool, tag = "4")]
    pub is_serving: bool,
    /// The leader that it knows.
    #[prost(fixed64, optional, tag = "5")]
    leader: Option<u64>,
    /// If it leads: the voters that it has heard lately.
    #[prost(fixed64, repeated, tag = "6")]
    followers: Vec<u64>,
    /// The highest fencing token that it may have given out.
    #[prost(uint64, tag = "7")]
    pub last_token: u64,
    /// What it has, unless it serves or is a sound follower.
    #[prost(message, optional, tag = "8")]
    pub remains: Option<Remains>,
    /// For the guest machine: whether the node has lost a disk, and is not known to have had all its keys since.
    #[prost(bool, tag = "9")]
    pub has_lost_keys: bool,
    /// If it leads: the followers that answer, and lack committed entries. An idle shard has none.
    #[prost(message, repeated, tag = "10")]
    behind: Vec<FollowerProgress>,
    /// Its [work](crate::load) since it started, in requests.
    #[prost(uint64, tag = "21")]
    pub work: u64,
    /// The first slot of the upper half of its latest work, if that divides.
    #[prost(uint32, optional, tag = "22")]
    pub dividing_slot: Option<u32>,
    /// Otherwise, the slot that has most of that work.
    #[prost(uint32, optional, tag = "23")]
    pub hot_slot: Option<u32>,
    /// For a leader of slots: the space that its state occupies.
    #[prost(uint64, tag = "24")]
    pub bytes: u64,
    /// For a replica of slots on a node with several data loops: its loop among those, counted from 0.
    #[prost(uint32, optional, tag = "25")]
    pub data_loop: Option<u32>,
    /// The number of those loops.
    #[prost(uint32, tag = "26")]
    pub data_loops: u32,
    /// Whether it belongs to a standby, where no replica follows another.
    #[prost(bool, tag = "31")]
    is_mirror: bool,
}

/// The replicas of one event loop, and what the loop knows of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoopReport {
    /// The replicas of all data models.
    pub replicas: Vec<ReplicaReport>,
    /// The shards.
    pub directory: Arc<Directory>,
    /// The members of root.
    pub members: Arc<Membership>,
    /// See [`Host::needs_loops`](crate::Host::needs_loops).
    pub needs_loops: bool,
}

/// The outcome of asking a node for its replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NodeReport {
    /// It has answered.
    Replicas(Vec<ReplicaReport>),
    /// It runs a version without reports.
    EarlierVersion,
    /// It has not answered in time.
    Late,
    /// It cannot be reached.
    Down,
}

/// The health of all shards.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Health {
    /// All keyspaces that have shards.
    #[prost(message, repeated, tag = "1")]
    pub keyspaces: Vec<KeyspaceHealth>,
    /// The replicas that do not work and that their shards can do without, as `missing`. They need no attention.
    #[prost(message, repeated, tag = "2")]
    pub surplus: Vec<ShardHealth>,
    /// The busy shards whose load cannot be divided.
    #[prost(message, repeated, tag = "13")]
    pub hot: Vec<HotShard>,
}

/// The health of one keyspace. A shard is in at most one of the two lists.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct KeyspaceHealth {
    /// Its name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The number of its shards.
    #[prost(uint32, tag = "2")]
    pub shards: u32,
    /// The shards without a leader that serves, and the partitions whose leader does not serve their API.
    #[prost(message, repeated, tag = "3")]
    pub unavailable: Vec<ShardHealth>,
    /// The other shards with fewer working replicas than they should have.
    #[prost(message, repeated, tag = "4")]
    pub under_replicated: Vec<ShardHealth>,
    /// For the guest machine: the members that are off the ring, and have handed all their keys over.
    #[prost(fixed64, repeated, tag = "26")]
    pub emptied: Vec<u64>,
    /// For the guest machine: the members that answer and lack keys, while another has all of its own.
    #[prost(fixed64, repeated, tag = "27")]
    pub refilling: Vec<u64>,
}

/// The replicas of a shard that needs attention.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct ShardHealth {
    /// The shard.
    #[prost(uint32, tag = "1")]
    pub group: u32,
    /// How many replicas work.
    #[prost(uint32, tag = "2")]
    pub working: u32,
    /// How many it should have.
    #[prost(uint32, tag = "3")]
    pub wanted: u32,
    /// The nodes that should have a working replica, and do not.
    #[prost(fixed64, repeated, tag = "4")]
    pub missing: Vec<u64>,
    /// If it is an unavailable partition: the nodes that have a replica, and do not serve its API.
    #[prost(fixed64, repeated, tag = "5")]
    pub without_api: Vec<u64>,
}

/// Turns reports into a [`Health`]. It remembers since when shards have had no leader, so that an election is no outage.
#[derive(Debug)]
pub struct Assessor {
    election_time: Duration,
    leaderless_since: SortedMap<GroupId, Duration>,
    lags: FollowerLags,
}

/// All that is known of one shard.
struct Evidence<'a> {
    shard: &'a ShardEntry,
    nodes: &'a SortedMap<NodeId, NodeReport>,
    replicas: SortedMap<NodeId, &'a ReplicaReport>,
    lagging: Vec<NodeId>,
}

impl Replica {
    pub(crate) fn report(&self, group: GroupId) -> ReplicaReport {
        let (raft, config) = (&self.raft, &self.config.raft);
        let is_usable = self.why_unusable().is_none() && !self.is_stalled();
        let followers = raft.membership().voters().into_iter();
        let keeps_up = |it: &NodeId| raft.is_following(config, *it) && !raft.awaits_snapshot(*it);
        let followers = Vec::from_iter(followers.filter(keeps_up).map(|it| it.0));
        ReplicaReport {
            group: group.0,
            term: raft.term().0,
            is_sound: is_usable
                && raft.counts(config)
                && self.storage_trouble().is_none()
                && !self.is_receiving_snapshot(),
            is_serving: is_usable && raft.is_leader(),
            leader: self.leader().map(|node| node.0),
            behind: followers
                .iter()
                .filter(|it| **it != config.me.0)
                .filter_map(|it| FollowerProgress::if_behind(raft, *it))
                .collect(),
            followers,
            is_mirror: self.config.is_standby,
            work: self.work.requests(),
            dividing_slot: self.dividing_slot(),
            hot_slot: self.work.keys.hot_slot().map(u32::from),
            ..ReplicaReport::default()
        }
    }

    fn dividing_slot(&self) -> Option<u32> {
        let (slot, mutants) = (self.work.keys.dividing_slot()?, self.config.mutants());
        if mutants.has("splits_beside_the_load") {
            return Some(self.state.describe().last_slot);
        }
        (!mutants.has("never_splits_for_load")).then_some(slot.into())
    }
}

impl ReplicaReport {
    /// The report of a node's [guest machine](crate::GUEST), for a version of that machine's configuration.
    pub fn of_guest(version: u64, is_sound: bool, has_lost_keys: bool) -> Self {
        let group = crate::GUEST.0;
        ReplicaReport { group, term: version, is_sound, has_lost_keys, ..ReplicaReport::default() }
    }

    /// Whether the replica serves, or is a sound follower.
    pub(crate) fn has_leader(&self) -> bool {
        self.is_serving || (self.is_sound && self.leader.is_some())
    }
}

impl Context<'_> {
    /// Reports the replicas of this event loop.
    pub fn report_replicas(&self, owners: &Owners<'_>) -> LoopReport {
        LoopReport {
            replicas: owners.iter().flat_map(|owner| owner.report_replicas()).collect(),
            directory: self.host.directory().clone(),
            members: self.host.root().members.clone(),
            needs_loops: self.host.needs_loops(),
        }
    }
}

impl Health {
    /// The keyspaces that have unavailable or under-replicated shards.
    pub fn troubled(&self) -> Health {
        let is_troubled =
            |it: &&KeyspaceHealth| !it.unavailable.is_empty() || !it.under_replicated.is_empty();
        let keyspaces = self.keyspaces.iter().filter(is_troubled).cloned().collect();
        Health { keyspaces, surplus: self.surplus.clone(), hot: Vec::new() }
    }

    /// The replicas that do not work, also those of shards that have enough others.
    pub fn broken_replicas(&self) -> SortedSet<(GroupId, NodeId)> {
        let keyspaces = self.keyspaces.iter();
        let shards = keyspaces.flat_map(|it| it.under_replicated.iter().chain(&it.unavailable));
        let mut broken = SortedSet::new();
        for shard in shards.chain(&self.surplus) {
            broken.extend(shard.missing.iter().map(|node| (GroupId(shard.group), NodeId(*node))));
        }
        broken
    }

    /// The unavailable shards of all keyspaces.
    pub fn unavailable(&self) -> SortedSet<GroupId> {
        self.keyspaces.iter().flat_map(|it| &it.unavailable).map(|it| GroupId(it.group)).collect()
    }

    /// The under-replicated shards of all keyspaces.
    pub fn under_replicated(&self) -> SortedSet<GroupId> {
        let shards = self.keyspaces.iter().flat_map(|it| &it.under_replicated);
        shards.map(|it| GroupId(it.group)).collect()
    }
}

impl Assessor {
    /// A shard that could still elect a leader counts as available for `election_time`.
    pub fn new(election_time: Duration) -> Self {
        Assessor {
            election_time,
            leaderless_since: SortedMap::new(),
            lags: FollowerLags::default(),
        }
    }

    /// Assesses all shards. A node without an entry in `nodes` is down. `previous` may come from another node's assessor.
    pub fn assess(
        &mut self,
        (directory, members): (&Directory, &Membership),
        nodes: &SortedMap<NodeId, NodeReport>,
        previous: &Health,
        now: Duration,
    ) -> Health {
        let mut reports = by_group(nodes);
        let (was_unavailable, before) =
            (previous.unavailable(), std::mem::take(&mut self.leaderless_since));
        let mut health = Health::default();
        self.lags.update(nodes, &previous.broken_replicas(), now);
        // A count decodes all members, and thousands of keyspaces ask for the same count.
        let mut counts = SortedMap::new();
        for keyspace in directory.keyspaces() {
            let (mut unavailable, mut under_replicated) = (Vec::new(), Vec::new());
            let is_reachable = |node| directory.is_reachable_at(keyspace.kind, NodeId(node));
            for shard in keyspace.shards {
                let group = shard.group();
                let replicas = reports.remove(&group).unwrap_or_default();
                let evidence =
                    Evidence { shard, nodes, replicas, lagging: self.lags.lagging(group) };
                let asked = shard.assigned_replicas().unwrap_or(keyspace.replicas);
                let wanted = *counts
                    .entry(asked)
                    .or_insert_with(|| replica_count(directory, members, asked));
                let replicas = evidence.count_replicas(wanted.unwrap_or(shard.nodes().len()));
                let is_unavailable = !evidence.has_leader(is_reachable) && {
                    let since = before.get(&group).copied().unwrap_or(now);
                    self.leaderless_since.insert(group, since);
                    now >= since + self.election_time
                        || was_unavailable.contains(&group)
                        || !evidence.has_majority(|node| *node != NodeReport::Down)
                };
                health.surplus.extend(evidence.broken_surplus(&replicas));
                if is_unavailable {
                    let nodes = shard.nodes().map(|it| it.0);
                    let without_api = nodes.filter(|it| !is_reachable(*it)).collect();
                    unavailable.push(ShardHealth { without_api, ..replicas });
                } else if replicas.working < replicas.wanted {
                    under_replicated.push(replicas);
                }
            }
            let (name, shards) = (keyspace.name.to_owned(), keyspace.shards.len() as u32);
            health.keyspaces.push(KeyspaceHealth {
                name,
                shards,
                unavailable,
                under_replicated,
                emptied: Vec::new(),
                refilling: Vec::new(),
            });
        }
        health
    }
}

/// Whether each shard of a member has a leader, and a majority of working replicas without that member.
pub fn can_do_without(
    member: NodeId,
    directory: &Directory,
    nodes: &SortedMap<NodeId, NodeReport>,
) -> bool {
    let mut reports = by_group(nodes);
    directory.placed().filter(|shard| shard.is_at(member)).all(|shard| {
        let replicas = reports.remove(&shard.group()).unwrap_or_default();
        let evidence = Evidence { shard, nodes, replicas, lagging: Vec::new() };
        evidence.has_leader(|_| true)
            && shard.for_balancer().has_sure_majority(|it| it != member && evidence.works(it))
    })
}

impl Evidence<'_> {
    fn node(&self, node: NodeId) -> &NodeReport {
        self.nodes.get(&node).unwrap_or(&NodeReport::Down)
    }

    fn leader(&self) -> Option<&ReplicaReport> {
        self.replicas.values().copied().filter(|it| it.is_serving).max_by_key(|it| it.term)
    }

    fn has_leader(&self, is_reachable: impl Fn(u64) -> bool) -> bool {
        // A voter forgets a silent leader after an election timeout, so its word stands for a leader that has not reported.
        let is_unreported = |node| {
            is_reachable(node) && !matches!(self.node(NodeId(node)), NodeReport::Replicas(_))
        };
        self.leader().is_some_and(|it| it.leader.is_none_or(&is_reachable))
            || self.replicas.values().any(|it| it.is_sound && it.leader.is_some_and(is_unreported))
            || (!self.replicas.values().any(|it| it.is_sound)
                && self.has_majority(|node| *node == NodeReport::EarlierVersion))
    }

    /// Whether a majority is so: of the wanted nodes, or of those that a change of the replicas began with.
    fn has_majority(&self, is_so: impl Fn(&NodeReport) -> bool) -> bool {
        let nodes = self.shard.nodes().chain(self.shard.leaving());
        let count = nodes.filter(|node| is_so(self.node(*node))).count();
        2 * count + self.shard.joining().count().max(self.shard.is_moving().into())
            > self.shard.nodes().len()
    }

    fn works(&self, node: NodeId) -> bool {
        let is_heard = self
            .leader()
            .filter(|it| !it.is_mirror)
            .map(|leader| leader.followers.contains(&node.0));
        match self.node(node) {
            _ if self.lagging.contains(&node) => false,
            NodeReport::Replicas(_) => {
                self.replicas.get(&node).is_some_and(|it| it.is_sound) && is_heard != Some(false)
            }
            NodeReport::EarlierVersion => is_heard != Some(false),
            NodeReport::Late | NodeReport::Down => is_heard == Some(true),
        }
    }

    /// See [`Health::surplus`]. A joining replica is left out. A leaving one may have left, so it counts only if it lags.
    fn broken_surplus(&self, counted: &ShardHealth) -> Option<ShardHealth> {
        let mut missing = Vec::new();
        if counted.working >= counted.wanted {
            missing.clone_from(&counted.missing);
            missing.retain(|it| !self.shard.is_joining(NodeId(*it)));
        }
        missing.extend(self.shard.leaving().filter(|it| self.lagging.contains(it)).map(|it| it.0));
        (!missing.is_empty()).then(|| ShardHealth { missing, ..counted.clone() })
    }

    /// A replica that is leaving counts while it works, so a move leaves no shard under-replicated.
    fn count_replicas(&self, wanted: usize) -> ShardHealth {
        let nodes = self.shard.nodes().chain(self.shard.leaving());
        ShardHealth {
            group: self.shard.group().0,
            working: nodes.filter(|node| self.works(*node)).count() as u32,
            wanted: wanted as u32,
            missing: self.shard.nodes().filter(|it| !self.works(*it)).map(|it| it.0).collect(),
            without_api: Vec::new(),
        }
    }
}

/// The reports of all nodes, by group and node.
pub fn by_group(
    nodes: &SortedMap<NodeId, NodeReport>,
) -> SortedMap<GroupId, SortedMap<NodeId, &ReplicaReport>> {
    let mut groups: SortedMap<_, SortedMap<_, _>> = SortedMap::new();
    for (node, report) in nodes {
        let NodeReport::Replicas(replicas) = report else { continue };
        for replica in replicas {
            groups.entry(GroupId(replica.group)).or_default().insert(*node, replica);
        }
    }
    groups
}

/// How many of the replicas that a keyspace asks for fit on the members; none in a cluster without the balancer.
fn replica_count(directory: &Directory, members: &Membership, asked: u32) -> Option<usize> {
    let placement = directory.placement()?;
    let mut holders = member::holders(members);
    holders.iter_mut().for_each(|it| it.is_draining = placement.is_draining(it.node));
    Some(balancer::replica_count(&holders, asked as usize))
}
