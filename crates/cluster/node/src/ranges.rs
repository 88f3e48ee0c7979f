//! Etcd's keyspace in many shards, each with a range of keys. Clients see one store with one revision, which has no gaps.
//!
//! Shards hold keys and values. Root holds the revision, leases and users, and a *ledger* of recent commits, with keys and
//! without values. The node that a client asks coordinates the request. A write takes these steps (`write.rs`):
//!
//! 1. *Evaluate.* Take root's revision R, and judge the conditions by the shards as they were at R. A write that changes nothing
//!    ends here.
//! 2. *Stage.* Each shard keeps its operations aside, through its log. No read sees them, and nothing is locked.
//! 3. *Commit.* An entry of root's log gives the write the next revision, unless a commit after R has changed what it assumes.
//!    Then it begins again. This entry alone decides, so a coordinator that dies leaves nothing to resolve.
//! 4. *Advance.* Each shard's leader finds the commit in its own node's replica of root, and has the shard apply it
//!    (`leading.rs`). A client waits for that only if its answer needs a read.
//!
//! A replica is *settled* to a revision when it has applied all commits up to it. The ledger names each shard's last commit, so
//! a read at R knows what to wait for, any replica can answer it, and an idle shard is never waited for (`serving.rs`).
//!
//! A *split* is one change of the directory: the shard takes no more commits, and new shards have its keys. Once a replica has
//! applied the last commit, its node copies the first states of the new ones from it (`replicas.rs`). The first shards come
//! from root's own keys in the same way.
//!
//! The naive version hands out revisions before it knows that a write will happen. That saves step 3, but leaves gaps, and each
//! read must have every shard's leader prove that no smaller revision is still on its way. The catalogue's `sequencer` is that
//! design. The price here is a short entry in root's log for each write.
//!
//! Open first: `write.rs`, `tasks.rs`, and `ledger.rs` of `quorate-kv`'s store.

mod answer;
mod calls;
mod changes;
mod chores;
mod leading;
mod leases;
mod machine;
mod messages;
mod read;
pub mod remote;
mod replicas;
mod requests;
mod serving;
mod splits;
mod tasks;
mod write;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use quorate_core::{GroupId, Out};
use quorate_engine::{Engine, EngineError};
use quorate_kv::request::Revision;

use crate::directory::Directory;
use crate::node::{Config, DEFAULT_GROUP, Node};
use crate::replica::Replica;
use crate::service::Status;
use calls::Calls;
pub(crate) use calls::{is_call, is_own_request};
use chores::Chores;
pub use machine::{RangeShard, RangeStore};
pub use requests::{RangeStatus, RangesReply, RangesRequest};
pub(crate) use requests::{concerns_keys, reads_keys};
use serving::Serving;
use tasks::Tasks;

/// The names of the deliberate bugs that concern only a keyspace with shards. The first five are in the ledger.
pub const MUTANTS: &[&str] = &[
    "commits_despite_conflicts",
    "commits_below_the_floor",
    "commits_to_a_retired_shard",
    "binds_to_an_ended_lease",
    "forgets_unapplied_commits",
    "reads_at_an_old_revision",
    "reads_before_it_is_settled",
    "reports_progress_before_events",
    "commits_before_it_is_staged",
    "copies_before_the_last_commit",
    "drops_a_parent_early",
    "idle_shard_never_settles",
    "promotes_a_former_replica",
];

/// The part of a node that has to do with the shards of etcd's keyspace.
pub(crate) struct Ranges<E: Engine> {
    /// That of the replicas, which get all that they know from a state or from others.
    config: Arc<Config>,
    replicas: BTreeMap<GroupId, RangeShard<E>>,
    /// Why a replica could not be read when it started.
    unread: Option<EngineError>,
    /// A replica that has met an entry which it can't apply.
    halted: Option<GroupId>,
    /// Replicas that have garbage to remove.
    littered: BTreeSet<GroupId>,
    /// The version of the directory and the revision that were last followed.
    followed: (u64, Revision),
    /// How often the replicas were looked after.
    looks: u32,
    tasks: Tasks,
    calls: Calls,
    serving: Serving,
    chores: Chores,
}

impl<E: Engine> Ranges<E> {
    pub(crate) fn new(config: Arc<Config>) -> Self {
        Ranges {
            config,
            replicas: BTreeMap::new(),
            unread: None,
            halted: None,
            littered: BTreeSet::new(),
            followed: (0, Revision(0)),
            looks: 0,
            tasks: Tasks::default(),
            calls: Calls::default(),
            serving: Serving::default(),
            chores: Chores::default(),
        }
    }

    /// The replica of a group.
    pub(crate) fn replica(&self, group: GroupId) -> Option<&RangeShard<E>> {
        self.replicas.get(&group)
    }

    /// All replicas.
    pub(crate) fn replicas(&self) -> impl Iterator<Item = (GroupId, &RangeShard<E>)> {
        self.replicas.iter().map(|(group, replica)| (*group, replica))
    }

    /// Why a replica could not be read when it started.
    pub(crate) fn why_unread(&self) -> Option<&EngineError> {
        self.unread.as_ref()
    }

    /// The replica that has met an entry which it can't apply.
    pub(crate) fn halted(&self) -> Option<(GroupId, &RangeShard<E>)> {
        Some((self.halted?, self.replicas.get(&self.halted?)?))
    }

    /// The engines, to be made durable.
    pub(crate) fn into_engines(self) -> impl Iterator<Item = (GroupId, E)> {
        self.replicas.into_iter().map(|(group, replica)| (group, replica.into_engine()))
    }

    /// Root's status, with what the replicas here hold. The quota is for those of live shards together, so that the copies of a
    /// split do not count twice.
    pub(crate) fn add_to(&self, root: Status, directory: &Directory) -> Status {
        let replicas = || self.replicas.values();
        let occupied_bytes =
            root.occupied_bytes + replicas().map(Replica::occupied_bytes).sum::<u64>();
        let live = directory.ranges().iter().filter_map(|shard| self.replicas.get(&shard.group()));
        let is_over_quota = root.is_over_quota
            || root
                .quota_bytes
                .is_some_and(|quota| live.map(Replica::occupied_bytes).sum::<u64>() > quota);
        let trouble = || replicas().find_map(Replica::store_trouble).map(ToString::to_string);
        Status {
            keys: root.keys + replicas().map(|it| it.store.0.live_keys()).sum::<usize>(),
            bytes: root.bytes + replicas().map(|it| it.store.0.bytes()).sum::<u64>(),
            occupied_bytes,
            is_over_quota,
            is_full: root.is_full || is_over_quota || replicas().any(|it| it.upkeep.is_full()),
            store_trouble: root.store_trouble.clone().or_else(trouble),
            ..root
        }
    }

    /// For how long the node has run, by its regular looks.
    fn now(&self) -> Duration {
        self.config.upkeep_interval.saturating_mul(self.looks)
    }

    /// Whether this look is one of those that come once in a period.
    fn is_due(&self, period: Duration) -> bool {
        let looks = period.as_nanos() / self.config.upkeep_interval.as_nanos().max(1);
        u128::from(self.looks).is_multiple_of(looks.max(1))
    }
}

impl<E: Engine> Node<E> {
    /// The end of a step: replicas follow root, and requests go on as far as they can.
    pub(crate) fn run_ranges(&mut self, config: &Config, out: &mut Out<'_, Self>) {
        loop {
            let Some(root) = self.shards.get(&DEFAULT_GROUP) else { return };
            if root.store().ledger().is_none() && self.ranges.tasks.is_empty() {
                return;
            }
            let now = (root.store().directory_version(), root.store().revision());
            let before = std::mem::replace(&mut self.ranges.followed, now);
            if before != now {
                self.with_shard(DEFAULT_GROUP, |root, effects| {
                    root.with_raft(config, effects, out, |raft, out| raft.spread_commit(out));
                });
                if before.0 != now.0 {
                    self.follow_ranges(out);
                    self.drop_calls_to_retired();
                }
                self.advance_all(out);
            }
            self.take_root_answers(config, out);
            if !self.run_next_task(config, out) {
                return;
            }
        }
    }

    /// Does the regular work.
    pub(crate) fn keep_up_ranges(&mut self, config: &Config, out: &mut Out<'_, Self>) {
        self.ranges.looks = self.ranges.looks.saturating_add(1);
        let is_unsharded =
            self.slots.directory().ranges().is_empty() && self.ranges.replicas.is_empty();
        // All shards of etcd's keyspace are in the event loop of root.
        if is_unsharded || !self.shards.contains_key(&DEFAULT_GROUP) {
            return;
        }
        self.follow_ranges(out);
        for group in self.ranges.replicas.keys().copied().collect::<Vec<_>>() {
            self.keep_up_range(group, out);
            self.lead_range(group, out);
        }
        self.ranges.serving.forget_overdue(self.ranges.now(), config);
        self.look_after_calls(out);
        self.start_chores(config);
    }
}
