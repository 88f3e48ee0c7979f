//! Root's leader runs the [balancer](quorate_placement::balancer), and decides whether a member with replicas may be
//! removed.
//!
//! It works from the directory and from root's members alone. A member is up if it answers root's leader. The steps go into the
//! directory, and the leaders of the shards execute them. So a new leader of root needs
//! nothing of the old one: it only counts each member's silence from zero.

use std::sync::Arc;
use std::time::Duration;

use quorate_core::{NodeId, SortedMap, SortedSet};
use quorate_kv::request::Level;
use quorate_multiraft::directory::{Directory, Kind};
use quorate_multiraft::load;
use quorate_multiraft::member::holders;
use quorate_placement::balancer::{self, Health, Member, Rules, Shard, Step};
use quorate_raft::{Membership, Term};

use crate::Root;
use crate::behaviours::IGNORES_LOAD;
use crate::error::Error;
use crate::levels::{KEYSPACES, PLACEMENT, REPLICA_COUNTS};
use crate::members::MemberInfo;

/// A run reads all shards. While no shard is changing, the pause after a run grows by one interval for so many shards.
const SHARDS_PER_INTERVAL: usize = 2_000;
/// The most steps of one run. It bounds the entry in root's log.
const STEPS_MAX: usize = 4_096;
/// For so many intervals a new partition keeps a sound leader. Some producers do not repeat their first writes.
const NEW_PARTITION_INTERVALS: u32 = 25;

/// How patient placement is.
#[derive(Clone, Copy, Debug)]
pub struct PlacementConfig {
    /// The least time between two runs of the balancer.
    pub interval: Duration,
    /// How long a member is silent until copies to it are cancelled.
    pub down_after: Duration,
    /// How long a member is silent until its replicas are replaced.
    pub lost_after: Duration,
    /// How long a shard is too large until it splits. The engine needs a while to give back the space of an earlier split.
    pub split_after: Duration,
    /// The number of shards from which on none splits by itself.
    pub shards_max: usize,
    /// A shard of etcd's keyspace splits if it has had more writes than this for [`PlacementConfig::split_after`].
    pub split_writes_per_second: u32,
    /// How long a write to such shards may take from its evaluation to its commit. Root keeps all commits for as long.
    pub commit_within: Duration,
    /// Such a shard is copied while its requests wait, if it has at most so many bytes. A larger one is copied before it splits.
    pub split_directly_bytes: u64,
}

impl Default for PlacementConfig {
    fn default() -> Self {
        PlacementConfig {
            interval: Duration::from_millis(400),
            down_after: Duration::from_secs(10),
            lost_after: Duration::from_secs(300),
            split_after: Duration::from_secs(60),
            shards_max: 256,
            split_writes_per_second: 5_000,
            commit_within: Duration::from_secs(2),
            split_directly_bytes: 4 << 20,
        }
    }
}

/// What root's leader has seen in its term.
#[derive(Debug, Default)]
pub(crate) struct Balancing {
    term: Term,
    led_for: Duration,
    /// For how long the members have been silent that are.
    silences: SortedMap<NodeId, Duration>,
    /// The members that the host calls impaired.
    pub(crate) impaired: SortedSet<NodeId>,
    /// When in its term the balancer last ran.
    ran_at: Duration,
    /// The state for which it had nothing to do.
    at_rest: Option<Seen>,
    /// See [`Rules::is_settling`].
    is_settling: bool,
    /// Until when in its term a new directory alone causes no run.
    rests_until: Duration,
    /// The directory's next group at the last tick.
    next_group: Option<u32>,
    /// The first id of each recent addition of groups, and until when in its term those count as new. The oldest comes first.
    new_groups: Vec<(u32, Duration)>,
}

/// All that the balancer's steps depend on.
#[derive(Debug, PartialEq, Eq)]
struct Seen {
    directory_version: u64,
    level: Level,
    follows_load: bool,
    voters: usize,
    holders: Vec<Member>,
}

impl Root {
    /// Time has passed: notes which members are silent and which groups are new, if this replica leads.
    pub(crate) fn count_silences(&mut self) {
        let (raft, balancing) = (&self.replica.raft, &mut self.balancing);
        if !raft.is_leader() || balancing.term != raft.term() {
            *balancing = Balancing { term: raft.term(), ..Balancing::default() };
            return;
        }
        balancing.led_for += self.config.tick_interval;
        let members = raft.membership().members.keys();
        let silent = members.filter(|node| !raft.is_active(&self.config.raft, **node));
        let so_far = |node| balancing.silences.get(node).copied().unwrap_or_default();
        let silences = silent.map(|node| (*node, so_far(node) + self.config.tick_interval));
        balancing.silences = silences.collect();

        let (now, next) = (balancing.led_for, self.replica.state.directory.current.next_group());
        if let Some(first) = balancing.next_group.replace(next).filter(|it| *it < next) {
            let until = now + self.config.placement.interval * NEW_PARTITION_INTERVALS;
            balancing.new_groups.push((first, until));
        }
        balancing.new_groups.retain(|(_, until)| now < *until);
    }

    /// The next directory, if this replica leads and the balancer has something to do.
    pub(crate) fn balanced_directory(&mut self) -> Option<Directory> {
        let version = self.replica.state.store.directory_version();
        let is_due =
            self.balancing.led_for >= self.balancing.ran_at + self.config.placement.interval;
        let root = self.replica.raft.committed_membership().clone();
        let is_settled = Arc::ptr_eq(&root, self.replica.raft.membership());
        let is_known = version > 0 && self.replica.state.store.level() >= PLACEMENT;
        if !is_known || !is_due || !is_settled || !self.knows_who_is_up() {
            return None;
        }
        self.balancing.ran_at = self.balancing.led_for;
        let (level, voters) = (self.store().level(), root.voters().len());
        let follows_load = self.follows_load();
        let seen = Seen {
            directory_version: version,
            level,
            follows_load,
            voters,
            holders: self.holders(&root),
        };
        let may_rest = self.balancing.led_for < self.balancing.rests_until;
        if self
            .balancing
            .at_rest
            .as_ref()
            .is_some_and(|it| *it == seen || (may_rest && it.holders == seen.holders))
        {
            return None;
        }
        let directory = Some(self.directory()).filter(|it| it.version == version)?;
        // An archive may be older than the first shards, which choose their own placement.
        if directory.is_unused() {
            return None;
        }
        let Some(placement) = directory.placement() else { return Some(directory.adopt()) };
        let members = directory.complete_members(seen.holders.clone());
        let (is_balancing, is_settling) = (placement.is_balancing, self.balancing.is_settling);
        let rules = Rules { is_balancing, follows_load, is_settling, ..Rules::DEFAULT };
        let shards = match self.config.mutants().has("repairs_no_shard_with_a_planned_split") {
            true => directory.for_balancer(),
            false => directory.for_repair(&members),
        };
        let mut steps = balancer::next_steps(&members, &shards, &rules);
        let (planned, first_new) = (steps.len(), self.balancing.new_groups.first().map(|it| it.0));
        steps.retain(|(place, step)| {
            let shard = &shards[*place];
            let is_new = first_new.is_some_and(|first| shard.key >= first);
            !(is_new && deposes_sound_leader(shard, *step, &members))
        });
        let has_put_off = steps.len() < planned;
        self.balancing.is_settling = balancer::is_unsettled(&shards, &steps);
        steps.truncate(STEPS_MAX);
        if self.config.mutants().has("never_cancels_a_copy") {
            steps.retain(|(_, step)| !matches!(step, Step::Cancel { .. }));
        }
        let mut observed = self.with_health(directory.clone());
        if level >= REPLICA_COUNTS
            && directory.has_internal_keyspace()
            && !self.config.mutants().has("keeps_the_given_replica_counts")
        {
            observed = observed.with_own_replicas(&root);
        }
        let next = observed.begin_steps(&steps, &root).or_else(|| {
            let has_news = observed != directory;
            observed.version += 1;
            has_news.then_some(observed)
        });
        if next.is_none() && directory.changing().next().is_none() {
            let intervals = (directory.shard_count() / SHARDS_PER_INTERVAL) as u32;
            self.balancing.rests_until =
                self.balancing.led_for + self.config.placement.interval * intervals;
        }
        self.balancing.at_rest = (next.is_none() && !has_put_off).then_some(seen);
        next
    }

    /// Records which members are not up, if this replica leads. Any node can then keep new shards off them.
    pub fn with_health(&self, directory: Directory) -> Directory {
        if self.store().level() < KEYSPACES || !self.knows_who_is_up() {
            return directory;
        }
        directory.with_health(&self.holders(self.replica.raft.committed_membership()))
    }

    /// Leader: why a member can't be removed for the sake of its replicas. One that answers must be drained first. One that does
    /// not may go if each of its shards has a live majority without it: the balancer then repairs them.
    pub(crate) fn why_not_removable(&self, node: NodeId) -> Option<Error> {
        let directory = self.directory();
        let shards = directory.placed().chain(directory.retired());
        let mut shards = shards.filter(|shard| shard.is_at(node)).peekable();
        shards.peek()?;
        if directory.placement().is_none() {
            return Some(Error::MemberHasReplicas);
        }
        if !self.knows_who_is_up() {
            return Some(Error::ChangeUnderWay);
        }
        let holders = self.holders(self.replica.raft.membership());
        let is_up = |other| holders.iter().any(|it| it.node == other && it.health == Health::Up);
        let is_member = self.replica.raft.membership().get(node).is_some();
        let is_safe = shards.all(|shard| shard.for_balancer().has_sure_majority(is_up))
            || self.config.mutants().has("removes_a_member_that_a_shard_needs");
        let is_needed = self.replica.raft.is_active(&self.config.raft, node) || !is_safe;
        (is_member && is_needed).then_some(Error::MemberHasReplicas)
    }

    /// Whether the balancer has the rules for load and disks.
    pub(crate) fn follows_load(&self) -> bool {
        self.store().level().0 >= load::LEVEL
            && !self.store().auth().kept_behaviours().has(IGNORES_LOAD)
    }

    /// A new leader takes all members for active until it has looked twice for its majority.
    fn knows_who_is_up(&self) -> bool {
        let Balancing { term, led_for, .. } = &self.balancing;
        self.replica.raft.is_leader()
            && *term == self.replica.raft.term()
            && *led_for > 2 * self.config.raft.election_timeout
    }

    fn holders(&self, root: &Membership) -> Vec<Member> {
        let observed = |it: Member| Member {
            health: it.health.max(self.health(it.node, root)),
            is_impaired: self.balancing.impaired.contains(&it.node),
            ..it
        };
        holders(root).into_iter().map(observed).collect()
    }

    fn health(&self, node: NodeId, root: &Membership) -> Health {
        let silence = self.balancing.silences.get(&node).copied().unwrap_or_default();
        if silence >= self.config.placement.lost_after {
            Health::Lost
        } else if silence >= self.config.placement.down_after
            || root
                .get(node)
                .is_some_and(|it| MemberInfo::decode_or_default(&it.context).has_full_disk())
        {
            Health::Down
        } else if !self.replica.raft.is_active(&self.config.raft, node) {
            Health::Silent
        } else {
            Health::Up
        }
    }
}

/// Whether a step takes a partition from a leader that could keep it, against no user's assignment.
fn deposes_sound_leader(shard: &Shard, step: Step, members: &[Member]) -> bool {
    let Some(leader) = members.iter().find(|it| Some(it.node) == shard.leader) else {
        return false;
    };
    let deposes = match step {
        Step::Move { from, .. } => from == leader.node,
        step => matches!(step, Step::Lead(_)),
    };
    deposes
        && Kind(shard.model).has_leader_epochs()
        && shard.assigned.is_empty()
        && (shard.servers.is_empty() || shard.servers.contains(&leader.node))
        && leader.health == Health::Up
        && !leader.is_draining
        && !leader.is_impaired
}
