//! Feature levels while nodes are upgraded, and go back, in any order.
//!
//! Nodes of the next version know one level more than those of this one. Each announces its level as in the server: the
//! workload asks the node for its status, and sends the announcement in it to the leader. Once all members know the level,
//! it must be raised, and from then on no node can go back to the old version. A node that tries stops by itself, and its
//! operator upgrades it again.
//!
//! A node that has never run the next version must never be left behind.

mod upgrade;

use std::time::Duration;

use quorate_core::{GroupId, NodeId, RequestId, SortedMap, SortedSet};
use quorate_duties::root_calls::{ChangeMembers, GetStatus, Tick};
use quorate_kv::request::{Command, Level};
use quorate_kv::wire;
use quorate_node::Node;
use quorate_node::levels::LEVEL;
use quorate_node::service::{NodeRequest, NodeResponse};
use quorate_raft::{Index, Raft};
use quorate_sim::{Clients, Cluster, Fault, Version};

use crate::members;
use crate::versions::Versions;
pub(crate) use upgrade::RollingUpgrade;

/// The level that only the next version knows.
pub(crate) const NEXT: Level = Level(LEVEL.0 + 1);

/// The level that a node knows after an upgrade: this version's, or else the next.
pub(crate) fn after_upgrade(before: Level) -> Level {
    if before < LEVEL { LEVEL } else { NEXT }
}

/// How often nodes are looked after.
const LOOK: Duration = Duration::from_millis(100);
/// How long a node is down to be upgraded.
const UPGRADE_TAKES: Duration = Duration::from_millis(20);

/// The results for feature levels.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LevelTally {
    /// Announcements that a leader has noted.
    pub announced: u64,
    /// Shards whose level was raised.
    pub raised: u64,
    /// Nodes that had gone back to a version that doesn't know the level, and were stopped.
    pub stopped: u64,
}

/// Who looks after nodes.
pub(crate) struct Levels {
    /// The token of its wake-ups.
    token: u64,
    groups: Vec<GroupId>,
    /// The level that only upgraded nodes know.
    next: Level,
    versions: Versions,
    /// What is under way.
    asked: SortedMap<(NodeId, RequestId), Asked>,
    /// The members of each shard whose level is known to be raised, when that was first seen. In production, the runtime
    /// refuses a node that joins later and doesn't know the level.
    raised: SortedMap<GroupId, SortedSet<NodeId>>,
    pub(crate) tally: LevelTally,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Asked {
    Status(GroupId),
    Due(GroupId),
    /// That node announces the level that it knows.
    Announcement(GroupId, NodeId),
}

impl Levels {
    pub(crate) fn new(token: u64, groups: Vec<GroupId>, next: Level, versions: Versions) -> Self {
        let tally = LevelTally::default();
        let (asked, raised) = (SortedMap::new(), SortedMap::new());
        Levels { token, groups, next, versions, asked, raised, tally }
    }

    pub(crate) fn pause(&self, clients: &mut Clients<'_, Node>) {
        clients.wake_after(LOOK, self.token);
    }

    pub(crate) fn act(&mut self, clients: &mut Clients<'_, Node>) {
        let live: Vec<NodeId> = clients.cluster().live().map(|(node, _)| node).collect();
        for node in live {
            for group in self.groups.clone() {
                self.ask(
                    node,
                    NodeRequest::new(group, GetStatus.into()),
                    Asked::Status(group),
                    clients,
                );
                self.ask(node, NodeRequest::new(group, Tick.into()), Asked::Due(group), clients);
            }
        }
        self.pause(clients);
    }

    /// Asks a node, unless it has yet to answer the same.
    fn ask(
        &mut self,
        node: NodeId,
        request: NodeRequest,
        asked: Asked,
        clients: &mut Clients<'_, Node>,
    ) {
        if self.asked.iter().any(|((of, _), open)| (*of, *open) == (node, asked)) {
            return;
        }
        if let Some(id) = clients.ask(node, request) {
            self.asked.insert((node, id), asked);
        }
    }

    /// A node has answered. Whether it was asked from here.
    pub(crate) fn reply(
        &mut self,
        node: NodeId,
        id: RequestId,
        response: &NodeResponse,
        clients: &mut Clients<'_, Node>,
    ) -> bool {
        let Some(asked) = self.asked.remove(&(node, id)) else { return false };
        match asked {
            Asked::Status(group) if let Some(status) = response.reply::<GetStatus>() => {
                let Some(change) = status.announcement.as_deref().cloned() else { return true };
                let leaders = members::rafts(group, &clients.cluster()).into_iter();
                let mut leader = leaders.filter(|(_, raft)| raft.is_leader()).map(|(node, _)| node);
                if let Some(leader) = leader.next_back() {
                    let request = NodeRequest::new(group, ChangeMembers(change).into());
                    self.ask(leader, request, Asked::Announcement(group, node), clients);
                }
            }
            Asked::Announcement(..) if response.reply::<ChangeMembers>().is_some() => {
                self.tally.announced += 1
            }
            _ => {}
        }
        true
    }

    /// A node has crashed, and took with it what it had not answered.
    pub(crate) fn crashed(&mut self, node: NodeId) {
        self.asked.retain(|(of, _), _| *of != node);
    }

    /// Looks at a node that has taken a step. Returns what is wrong.
    pub(crate) fn stepped(
        &mut self,
        node: NodeId,
        clients: &mut Clients<'_, Node>,
    ) -> Option<String> {
        let cluster = clients.cluster();
        let state = cluster.state(node)?;
        let version = self.versions.of(node);
        for group in &self.groups {
            let shard = state.shard(*group)?;
            if shard.store().level() < self.next {
                continue;
            }
            if version == Version::This && state.why_halted().is_none() {
                return Some(format!("{node} goes on in {group} at a level that it doesn't know"));
            }
            self.raised.entry(*group).or_insert_with(|| {
                self.tally.raised += 1;
                members_at_raise(shard.raft(), self.next)
            });
        }
        let why = state.why_halted()?;
        let took_part = self.raised.values().any(|members| members.contains(&node));
        if took_part && !self.versions.was_upgraded(node) {
            return Some(format!("{node} was never upgraded, and is left behind: {why}"));
        }
        if version == Version::This {
            self.tally.stopped += 1;
            self.versions.note(node, Version::Next);
            clients.inflict(Fault::ChangeVersion { node, to: Version::Next, down: UPGRADE_TAKES });
        }
        None
    }

    /// A shard whose members all know the next level, and that has not come to it, though all is well.
    pub(crate) fn unsettled(&self, cluster: &Cluster<'_, Node>) -> Option<String> {
        self.groups.iter().find_map(|group| {
            let members = members::committed(*group, cluster)?.nodes();
            let knows = |node: &NodeId| self.versions.of(*node) == Version::Next;
            let has_come = |node: &NodeId| {
                let shard = cluster.state(*node).and_then(|state| state.shard(*group));
                shard.is_some_and(|shard| shard.store().level() == self.next)
            };
            let is_due = members.iter().all(knows) || self.raised.contains_key(group);
            (is_due && !members.iter().all(has_come))
                .then(|| format!("{group} has yet to come to the level that all members know"))
        })
    }
}

/// Who took part where the level was raised. A member that came later had to know the level already.
fn members_at_raise(raft: &Raft, level: Level) -> SortedSet<NodeId> {
    let raises = |index: &Index| {
        let entry = raft.log().get(*index).filter(|entry| entry.origin.is_some());
        let command = entry.map(|entry| wire::decode(entry.payload.clone()));
        matches!(command, Some(Ok(Command::RaiseLevel(raise))) if raise.level == level)
    };
    let kept = raft.log().base().index.0 + 1..=raft.commit().0;
    let raise = kept.map(Index).rfind(raises).and_then(|index| raft.snapshot_at(index));
    raise.map_or_else(|| raft.committed_membership().nodes(), |at| at.membership.nodes())
}
