//! Decides how shards go on that have lost their majority for good, while root has its own.
//!
//! 1. The process asks all members for [reports](crate::health) of their replicas. One without a leader adds its [`Remains`].
//! 2. [`plan`] gives each such shard a *new group* with one member: the survivor with the most recent log. Root commits that.
//! 3. That node copies its old replica into the new group's first state (`shards/rebuild.rs`). It starts the group once no node
//!    can have a [`lease`] from before step 2.
//! 4. The new leader has root complete the recovery. The old replicas are deleted, and the balancer adds new ones.
//!
//! The old group is never repaired, so nothing that its members do can reach the new one. `docs/internals/backups.md` has the
//! argument.

use std::ops::RangeInclusive;
use std::time::Duration;

use quorate_core::{GroupId, NodeId, SortedMap, SortedSet};
use quorate_raft::{Entry, Index, Member, Membership, Standing};

use crate::backup::Description;
use crate::directory::{Directory, InitialMember, KeyspaceRef, Kind, ShardEntry};
use crate::health::{NodeReport, ReplicaReport};
use crate::member::holders;
use crate::router::sessions::Header;
use crate::{FIRST_INDEX, ROOT, Replica};

/// The feature level from which the directory may have recoveries.
pub const LEVEL: u32 = 9;

/// By how much a recovery or a restore raises fencing tokens. A shard that takes a million writes a second needs 11 days for so
/// many.
pub const TOKEN_MARGIN: u64 = 1_000_000_000_000;

/// For how long a node serves the clients of shards by what a read of root has shown. That outlasts an election in root, which
/// takes up to two election timeouts.
pub fn lease(election_timeout: Duration) -> Duration {
    Duration::from_secs(3).max(election_timeout * 3)
}

/// After this time a [`lease`] has ended, also on a node whose clock runs slower.
pub fn lease_over(election_timeout: Duration) -> Duration {
    lease(election_timeout) * 21 / 20
}

/// What a replica without a leader has.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Remains {
    /// The number of its model's [`Kind`].
    #[prost(uint32, tag = "1")]
    pub kind: u32,
    /// Whether a shard can go on from its state.
    #[prost(bool, tag = "2")]
    pub has_state: bool,
    /// The term of its last entry.
    #[prost(uint64, tag = "3")]
    pub last_term: u64,
    /// The index of that entry.
    #[prost(uint64, tag = "4")]
    pub last_index: u64,
    /// The last entry that it has applied.
    #[prost(uint64, tag = "5")]
    pub applied: u64,
    /// What the model says about the applied state.
    #[prost(message, required, tag = "6")]
    pub description: Description,
    /// The incarnation that it speaks for.
    #[prost(uint64, tag = "7")]
    pub incarnation: u64,
    /// The voters in its log.
    #[prost(message, repeated, tag = "8")]
    pub voters: Vec<InitialMember>,
    /// The outgoing ones, during a joint change.
    #[prost(message, repeated, tag = "9")]
    pub outgoing: Vec<InitialMember>,
    /// Whether one of the entries that it has not applied is a split.
    #[prost(bool, tag = "10")]
    pub has_split: bool,
}

/// What an operator asks for, and what is known of the cluster.
#[derive(Clone, Copy, Debug)]
pub struct Request<'a> {
    /// The shards; if there are none, all that need a recovery.
    pub shards: &'a SortedSet<GroupId>,
    /// Whether a shard of which no replica is left may begin empty.
    pub allows_empty: bool,
    /// The cluster's feature level.
    pub level: u32,
    /// The members of root.
    pub members: &'a Membership,
    /// The answer of each member. They must be newer than the directory.
    pub reports: &'a SortedMap<NodeId, NodeReport>,
}

/// The result of [`plan`].
#[derive(Clone, Debug)]
pub struct Plan {
    /// The next directory; none if no shard is recovered.
    pub directory: Option<Directory>,
    /// One for each shard.
    pub findings: Vec<Finding>,
}

/// What becomes of one shard.
#[derive(Clone, Debug)]
pub struct Finding {
    /// Its present group.
    pub group: GroupId,
    /// The name of its keyspace; empty if there is no such shard.
    pub keyspace: String,
    /// Its slots, in a keyspace of slots.
    pub slots: Option<RangeInclusive<u16>>,
    /// Its nodes that have not answered, or have no usable replica.
    pub lost: Vec<NodeId>,
    /// How it goes on.
    pub outcome: Result<Successor, Refusal>,
}

/// The group that takes a shard over.
#[derive(Clone, Debug)]
pub struct Successor {
    /// The new group.
    pub group: GroupId,
    /// Its first member.
    pub node: NodeId,
    /// The replica there from which it begins; none if it begins empty.
    pub remains: Option<Remains>,
    /// The group of that replica.
    pub source: Option<GroupId>,
    /// Its fencing tokens are above this one.
    pub last_token: u64,
}

/// Why a shard is left as it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The directory has no such shard.
    NoSuchShard,
    /// It has a leader.
    HasLeader,
    /// A majority of its voters has answered.
    HasMajority,
    /// It is being recovered, by a node that can finish that.
    InProgress,
    /// It is one of the first ranges, no replica is left, and root still has its keys from before the shards.
    KeysInRoot,
    /// A member that root takes for alive has not answered, or has not started its replica.
    Unanswered(NodeId),
    /// Each survivor has only a part of its slots.
    Divided,
    /// No replica is left, and [`Request::allows_empty`] is not set.
    NothingLeft,
    /// It may have merged into the shard before it, which has yet to say so.
    Merging,
    /// No member can take it.
    NoMember,
}

/// A replica without a leader.
#[derive(Clone, Copy)]
struct Leaderless<'a> {
    node: NodeId,
    group: GroupId,
    remains: &'a Remains,
}

struct Planner<'a> {
    request: Request<'a>,
    next: Directory,
    replicas: SortedMap<GroupId, SortedMap<NodeId, &'a ReplicaReport>>,
    leaderless: Vec<Leaderless<'a>>,
    findings: Vec<Finding>,
}

/// Finds out how the shards of a request can go on. The error completes the words "refused:".
pub fn plan(directory: &Directory, request: Request<'_>) -> Result<Plan, &'static str> {
    if request.level < LEVEL {
        return Err(
            "the recovery of a shard below feature level 9, which needs all members to have run this version; \
             run quorate snapshot save --salvage, and restore the file",
        );
    }
    let replicas = crate::health::by_group(request.reports);
    let all = replicas.iter().flat_map(|(group, of)| of.iter().map(move |it| (*group, it)));
    let highest = all.clone().map(|(_, (_, report))| report.last_token).max().unwrap_or(0);
    let leaderless = all.filter_map(|(group, (node, report))| {
        Some(Leaderless { node: *node, group, remains: report.remains.as_ref()? })
    });
    let leaderless = leaderless.collect();
    let next = directory.before_recoveries(highest)?;
    let mut planner = Planner { request, next, replicas, leaderless, findings: Vec::new() };
    for keyspace in directory.keyspaces() {
        for shard in keyspace.shards {
            let is_named = request.shards.contains(&shard.group());
            if is_named
                || request.shards.is_empty()
                || planner.depends_on_named(directory, keyspace.kind, shard)
            {
                planner.visit(keyspace, shard, is_named);
            }
        }
    }
    let Planner { mut next, mut findings, .. } = planner;
    let is_unknown = |group: &&GroupId| directory.placed_shard(**group).is_none();
    findings.extend(request.shards.iter().filter(is_unknown).map(|group| Finding {
        group: *group,
        keyspace: String::new(),
        slots: None,
        lost: Vec::new(),
        outcome: Err(Refusal::NoSuchShard),
    }));
    next.version = directory.version + 1;
    Ok(Plan { directory: findings.iter().any(|it| it.outcome.is_ok()).then_some(next), findings })
}

impl Replica {
    /// Whether a shard can go on from this replica's state. A first state that has no vote only stands in for a lost replica.
    pub(crate) fn is_survivor(&self) -> bool {
        self.why_unusable().is_none()
            && self.applied() >= FIRST_INDEX
            && (self.raft.log().last_index() > FIRST_INDEX || self.raft.counts(&self.config.raft))
    }

    /// The replica's report, with what a recovery needs to know.
    pub(crate) fn report_with_remains(&self, kind: Kind) -> ReplicaReport {
        let (mut report, description) = (self.report(self.group), self.state.describe());
        let (log, members) = (self.raft.log(), self.raft.membership());
        let voters = |of: &SortedMap<NodeId, Member>| {
            let voters = of.iter().filter(|(_, it)| it.standing == Standing::Voter);
            let named = |(node, it): (&NodeId, &Member)| InitialMember {
                node: node.0,
                incarnation: it.incarnation,
            };
            voters.map(named).collect()
        };
        let mut unapplied = (self.applied().0 + 1..).map_while(|index| log.get(Index(index)));
        let is_split = |entry: &Entry| {
            let mut payload = entry.payload.clone();
            Header::take(&mut payload).is_ok() && self.state.is_split(&payload)
        };
        report.last_token = description.last_token;
        report.remains = (!report.has_leader()).then(|| Remains {
            kind: kind.0.into(),
            has_state: self.is_survivor(),
            last_term: log.last_term().0,
            last_index: log.last_index().0,
            applied: self.applied().0,
            description,
            incarnation: self.raft.incarnation(),
            voters: voters(&members.members),
            outgoing: voters(&members.outgoing),
            has_split: unapplied.any(is_split),
        });
        report
    }
}

impl Description {
    /// Whether the state has all the slots of a shard, if its keyspace has slots.
    pub(crate) fn covers(&self, kind: Kind, shard: &ShardEntry) -> bool {
        let slots = shard.slots();
        kind != Kind::SLOTS
            || (self.first_slot <= u32::from(*slots.start())
                && u32::from(*slots.end()) <= self.last_slot)
    }
}

impl Leaderless<'_> {
    /// A later group has come from an earlier one, by a split or a recovery. Within a group, this is Raft's order of logs.
    fn recency(&self) -> (GroupId, u64, u64) {
        (self.group, self.remains.last_term, self.remains.last_index)
    }

    /// As [`Leaderless::recency`], among groups that may have merged.
    fn rank(&self) -> (u32, (GroupId, u64, u64)) {
        (self.group.0.max(self.remains.description.merged), self.recency())
    }
}

impl<'a> Planner<'a> {
    /// Decides about one shard, or about both halves if a survivor has its planned split.
    fn visit(&mut self, keyspace: KeyspaceRef<'_>, shard: &ShardEntry, is_named: bool) {
        let is_split = shard.plan().is_some_and(|plan| {
            self.survivors().any(|it| {
                let Description { last_slot, merged, is_frozen, .. } = it.remains.description;
                let has_split =
                    it.remains.has_split || shard.is_split_in(last_slot, merged) || is_frozen;
                it.group.0 == plan.group || (it.group == shard.group() && has_split)
            })
        });
        if !is_split || self.check_lost(keyspace.kind, shard).is_err() {
            return self.decide(keyspace, shard, is_named);
        }
        self.next = self.next.complete_split(shard.group());
        for group in shard.groups() {
            if let Some(half) = self.next.shard(group).cloned() {
                self.decide(keyspace, &half, false);
            }
        }
    }

    /// Whether a replica of a named shard has slots of this one, because it has missed a split. A recovery deletes that replica.
    fn depends_on_named(&self, directory: &Directory, kind: Kind, shard: &ShardEntry) -> bool {
        let named = self.request.shards.iter().filter_map(|group| directory.shard(*group));
        let doomed: SortedSet<GroupId> = named.flat_map(ShardEntry::all_groups).collect();
        kind == Kind::SLOTS && self.sources(kind, shard).any(|it| doomed.contains(&it.group))
    }

    fn decide(&mut self, keyspace: KeyspaceRef<'_>, shard: &ShardEntry, is_named: bool) {
        let outcome = self.recover(keyspace.kind, shard);
        let is_well =
            matches!(outcome, Err(Refusal::HasLeader | Refusal::HasMajority | Refusal::InProgress));
        if is_well && !is_named {
            return;
        }
        let is_lost = |node: &NodeId| {
            let report = self.report(shard.group(), *node);
            report.is_none_or(|it| it.remains.as_ref().is_some_and(|it| !it.has_state))
        };
        let lost = shard.nodes().chain(shard.leaving()).filter(is_lost).collect();
        self.findings.push(Finding {
            group: shard.group(),
            keyspace: keyspace.name.to_owned(),
            slots: (keyspace.kind == Kind::SLOTS).then(|| shard.slots()),
            lost,
            outcome,
        });
    }

    fn recover(&mut self, kind: Kind, shard: &ShardEntry) -> Result<Successor, Refusal> {
        self.check_lost(kind, shard)?;
        // The recovery of the lower shard comes first, and cancels the merge.
        let merge = self.next.shard(shard.group()).and_then(ShardEntry::merge);
        if merge.is_some_and(|it| it.is_upper) {
            return Err(Refusal::Merging);
        }
        let source = self.sources(kind, shard).max_by_key(Leaderless::rank);
        let node = match source {
            Some(source) => source.node,
            None => self.node_for_empty(shard)?,
        };
        let incarnation = self.request.members.get(node).ok_or(Refusal::NoMember)?.incarnation;
        let (member, from) =
            (InitialMember { node: node.0, incarnation }, source.map(|it| it.group));
        let (group, last_token) =
            self.next.begin_recovery(shard.group(), member, from).ok_or(Refusal::NoSuchShard)?;
        let other_group = source.filter(|it| it.group != shard.group());
        let home = other_group.and_then(|it| self.report(it.group, it.node)?.data_loop);
        if let Some(home) = home.filter(|_| self.request.level >= crate::load::LEVEL) {
            self.next.recover_in_loop(group, home);
        }
        let remains = source.map(|it| it.remains.clone());
        Ok(Successor { group, node, remains, source: from, last_token })
    }

    /// Succeeds if the shard cannot go on by itself, and all that is left of it is known.
    fn check_lost(&self, kind: Kind, shard: &ShardEntry) -> Result<(), Refusal> {
        if self.has_leader(shard.group()) {
            return Err(Refusal::HasLeader);
        }
        if self.has_majority(shard.group()) {
            return Err(Refusal::HasMajority);
        }
        if self.is_in_progress(kind, shard) {
            return Err(Refusal::InProgress);
        }
        let can_be_copied =
            |parent| parent == ROOT || self.has_leader(parent) || self.has_majority(parent);
        if shard.parent().is_some_and(can_be_copied)
            && let Some(node) = self.starting(shard)
        {
            return Err(Refusal::Unanswered(node));
        }
        // A member that is only slow may have the best replica.
        let mut nodes = holders(self.request.members).into_iter().map(|it| it.node);
        let slow = nodes.find(|it| !self.has_answered(*it) && !self.next.is_unavailable(*it));
        slow.map_or(Ok(()), |node| Err(Refusal::Unanswered(node)))
    }

    fn has_leader(&self, group: GroupId) -> bool {
        self.replicas.get(&group).is_some_and(|of| of.values().any(|it| it.has_leader()))
    }

    /// One of the shard's nodes that answers, and has no replica yet. It may be copying the first state from the shard's parent.
    fn starting(&self, shard: &ShardEntry) -> Option<NodeId> {
        let is_starting =
            |node: &NodeId| self.has_answered(*node) && self.report(shard.group(), *node).is_none();
        shard.nodes().find(is_starting)
    }

    /// Whether the replicas that have answered could elect the one with the most recent log.
    fn has_majority(&self, group: GroupId) -> bool {
        let newest =
            self.survivors().filter(|it| it.group == group).max_by_key(Leaderless::recency);
        let Some(Leaderless { remains: candidate, .. }) = newest else { return false };
        // A damaged replica cannot lead, and still refuses its vote to a shorter log.
        let votes = |voter: &InitialMember| {
            let remains = self.report(group, NodeId(voter.node)).and_then(|it| it.remains.as_ref());
            remains.is_some_and(|it| {
                it.incarnation == voter.incarnation
                    && (it.last_term, it.last_index) <= (candidate.last_term, candidate.last_index)
            })
        };
        let is_won = |voters: &[InitialMember]| {
            2 * voters.iter().filter(|it| votes(it)).count() > voters.len()
        };
        is_won(&candidate.voters) && (candidate.outgoing.is_empty() || is_won(&candidate.outgoing))
    }

    fn is_in_progress(&self, kind: Kind, shard: &ShardEntry) -> bool {
        shard.recovery().is_some_and(|recovery| {
            let InitialMember { node, incarnation } = recovery.member();
            let node = NodeId(node);
            let has_source =
                |from| self.sources(kind, shard).any(|it| (it.node, it.group) == (node, from));
            self.has_answered(node)
                && self.request.members.get(node).is_some_and(|it| it.incarnation == incarnation)
                && self.report(shard.group(), node).is_none()
                && recovery.source().is_none_or(has_source)
        })
    }

    /// The replicas from which a shard could go on. That may be one of an ancestor which has missed a split.
    fn sources(&self, kind: Kind, shard: &ShardEntry) -> impl Iterator<Item = Leaderless<'a>> {
        self.survivors().filter(move |it| {
            it.remains.kind == u32::from(kind.0)
                && it.remains.description.covers(kind, shard)
                && (kind == Kind::SLOTS || shard.ancestry().any(|group| group == it.group))
        })
    }

    /// The member on which a shard begins that has no source: the one with the fewest replicas.
    fn node_for_empty(&self, shard: &ShardEntry) -> Result<NodeId, Refusal> {
        if self.survivors().any(|it| shard.all_groups().any(|group| group == it.group)) {
            return Err(Refusal::Divided);
        }
        // A range whose parent is lost too would never start.
        let may_start = shard.recovery().is_none() && shard.parent().is_none();
        if let Some(node) = self.starting(shard).filter(|_| may_start) {
            return Err(Refusal::Unanswered(node));
        }
        if shard.parent() == Some(ROOT) {
            return Err(Refusal::KeysInRoot);
        }
        if !self.request.allows_empty {
            return Err(Refusal::NothingLeft);
        }
        let nodes = holders(self.request.members).into_iter().map(|it| it.node);
        let nodes = nodes.filter(|it| self.has_answered(*it) && !self.next.is_unavailable(*it));
        let load = |node: &NodeId| self.next.loads().at(*node).replicas;
        nodes.min_by_key(load).ok_or(Refusal::NoMember)
    }

    fn survivors(&self) -> impl Iterator<Item = Leaderless<'a>> {
        self.leaderless.iter().copied().filter(|it| it.remains.has_state)
    }

    fn report(&self, group: GroupId, node: NodeId) -> Option<&'a ReplicaReport> {
        self.replicas.get(&group)?.get(&node).copied()
    }

    fn has_answered(&self, node: NodeId) -> bool {
        matches!(self.request.reports.get(&node), Some(NodeReport::Replicas(_)))
    }
}
