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
//!    (`advance.rs`). A client waits for that only if its answer needs a read.
//!
//! The writes of one turn share the entries of steps 2 and 3 (`batches.rs`). A write that has begun again twice reserves its keys
//! in root, so that it ends (`reservations.rs`). The end of a lease is a commit too (`endings.rs`).
//!
//! A replica is *settled* to a revision when it has applied all commits up to it. The ledger names each shard's last commit, so
//! a read at R knows what to wait for, any replica can answer it, and an idle shard is never waited for (`serving.rs`).
//!
//! A *split* is one change of the directory: the shard takes no more commits, and new shards have its keys. Once a replica has
//! applied the last commit, its node copies the first states of the new ones from it (`replicas.rs`). The first shards come
//! from root's own keys in the same way. A large shard is copied beforehand, while it still serves (`halves.rs`).
//!
//! Shards may run in other event loops than root (`loops.rs`).
//!
//! A shard that has lost its majority goes on from a survivor, with the commits that it has staged (`recovery.rs`).
//!
//! The naive version hands out revisions before it knows that a write will happen. That saves step 3, but leaves gaps, and each
//! read must have every shard's leader prove that no smaller revision is still on its way. The catalogue's `sequencer` is that
//! design. The price here is a few bytes in root's log for each write.
//!
//! What must never live here: how replicas are hosted (`quorate-multiraft`), or what a key is (`quorate-kv`).
//!
//! Open first: `write.rs`, `tasks.rs`, and `ledger.rs` of `quorate-kv`'s store.

mod advance;
mod answer;
mod background;
pub mod backup;
mod batches;
mod calls;
mod changes;
pub mod client;
mod commits;
pub mod concerns;
mod conditions;
mod endings;
mod halves;
pub mod hosting;
mod key_map;
mod leases;
mod long_range;
mod loops;
mod machine;
mod messages;
mod read;
mod recovery;
pub mod remote;
mod replicas;
mod requests;
mod reservations;
pub mod salvage;
mod serving;
mod splits;
mod tasks;
mod usage;
mod write;

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use quorate_core::{GroupId, RequestId, SortedSet};
use quorate_duties::service::NodeResponse;
use quorate_engine::AnyEngine;
use quorate_kv::request::Revision;
use quorate_multiraft::tasks::Tasks;
use quorate_multiraft::{Context, Event, TypedShards, Volumes};
use quorate_root::error::Error;
use quorate_root::{Config, Root};

use background::Background;
use batches::Batches;
use calls::Calls;
pub use changes::Written;
use commits::Commits;
use halves::Splits;
pub use key_map::KeyMap;
use long_range::Holds;
pub use long_range::LongRange;
use loops::Loops;
pub use loops::Parcel;
pub use machine::{RangeShard, RangeState};
pub use requests::RangeStatus;
pub use reservations::Contention;
use reservations::Queue;
use serving::Waiting;
use tasks::{Answer, Call, Output, Surroundings};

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
];

/// The shards of etcd's keyspace on one node, and the requests that the node coordinates.
pub struct Ranges {
    /// The replicas.
    pub shards: TypedShards<RangeState>,
    config: Arc<Config>,
    /// The replicas that need garbage collection.
    garbage: SortedSet<GroupId>,
    /// The version of the directory and the revision that were last followed.
    followed: (u64, Revision),
    tasks: Tasks<Call, Result<Answer, Error>, Output>,
    surroundings: Rc<Surroundings>,
    calls: Calls,
    batches: Batches,
    queue: Queue,
    waiting: Waiting,
    background: Background,
    holds: Holds,
    loops: Loops,
    splits: Splits,
    /// The oldest revision that a backup still reads.
    kept_for_backups: Option<Revision>,
}

/// The result of [`Ranges::run`].
pub enum Progress {
    /// There is nothing to do.
    Idle,
    /// Something was done, and root may have answers.
    Made,
    /// A request about keys is answered.
    Answer(RequestId, quorate_root::Answer),
    /// A [call](client) is answered, or a long read is handed back.
    Reply(RequestId, NodeResponse),
}

impl Ranges {
    /// Begins without replicas: see [`TypedShards::new`].
    pub fn new(
        config: Arc<Config>,
        hosting: quorate_multiraft::Config,
        volumes: Volumes<AnyEngine>,
        answer_bytes_max: usize,
    ) -> Self {
        let surroundings = Rc::<Surroundings>::default();
        surroundings.budget_bytes.set(answer_bytes_max);
        Ranges {
            shards: TypedShards::new(hosting, config.clone(), volumes),
            config,
            garbage: SortedSet::new(),
            followed: (0, Revision(0)),
            tasks: Tasks::default(),
            surroundings,
            calls: Calls::default(),
            batches: Batches::default(),
            queue: Queue::default(),
            waiting: Waiting::default(),
            background: Background::default(),
            holds: Holds::default(),
            loops: Loops::default(),
            splits: Splits::default(),
            kept_for_backups: None,
        }
    }

    /// Handles the events of the shards, and polls one task. The node repeats this at the end of each step until it is idle. Only
    /// the first event loop has root.
    pub fn run(&mut self, mut root: Option<&mut Root>, cx: &mut Context<'_>) -> Progress {
        if let Some(root) = root.as_deref_mut().filter(|_| !cx.host.is_between_points()) {
            let now = (root.store().directory_version(), root.store().revision());
            if root.store().ledger().is_some() && std::mem::replace(&mut self.followed, now) != now
            {
                root.spread_commit(cx);
                self.advance_led(Some(root), cx);
            }
        }
        self.route_mailed(cx);
        while let Some(event) = self.shards.next_event(cx) {
            match event {
                Event::Wanted { group, initial_members } => {
                    self.create(group, initial_members, root.as_deref_mut(), cx)
                }
                Event::Request { group, origin, command } => self.serve(group, origin, command, cx),
                Event::Stepped(group) => self.after_step(group, root.as_deref(), cx),
                Event::Finished(caller, result) => self.on_finished(caller, result),
                Event::Transfer(group, to) => {
                    self.shards.with(group, cx, |replica, cx| replica.transfer_leadership(to, cx));
                }
                Event::Tick(_) => {}
            }
        }
        let Some(root) = root else { return Progress::Idle };
        self.follow_queue(root, cx);
        self.poll_task(root, cx)
    }

    /// Does the regular work.
    pub fn tick(&mut self, root: Option<&Root>, cx: &mut Context<'_>) {
        self.surroundings.now.update(|now| now + self.config.tick_interval);
        self.tick_loops(cx.host);
        if self.commits(root).is_some() {
            self.advance_all(root, cx);
            self.catch_up_recoveries(root, cx.host.directory());
            self.give_up_waiting(cx);
            self.release_holds(cx);
            self.copy_halves(cx);
        }
        if let Some(root) = root.filter(|root| root.store().ledger().is_some()) {
            self.renew_holds(root);
            if cx.host.is_standby() {
                return;
            }
            self.complete_splits(root, cx.host.directory());
            self.tend_queue(root, cx);
            self.start_background(root, cx.host.directory());
        }
    }

    /// What the replicas here know of root's ledger.
    fn commits<'a>(&'a self, root: Option<&'a Root>) -> Option<Commits<'a>> {
        Commits::of(root, &self.loops.ledger, self.kept_for_backups)
    }

    /// For how long the node has run, by its ticks.
    fn now(&self) -> Duration {
        self.surroundings.now.get()
    }

    /// Whether this tick is one of those that come once in a period.
    fn is_due(&self, period: Duration) -> bool {
        let ticks = period.as_nanos() / self.config.tick_interval.as_nanos().max(1);
        u128::from(self.shards.ticks()).is_multiple_of(ticks.max(1))
    }
}
