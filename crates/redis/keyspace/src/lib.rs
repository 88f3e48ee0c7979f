//! The Redis keyspace, as a data model of `quorate-multiraft`: shards that each own a range of hash slots.
//!
//! What lives here: what a shard's leader does beside its store. It stamps commands with cluster time, evaluates scripts, keeps
//! blocked clients and Pub/Sub listeners, takes part in transactions across shards, evicts, and splits or merges the shard.
//!
//! What must never live here: what a command does to data (`quorate-redis`), how replicas are hosted and requests routed
//! (`quorate-multiraft`), and reading a clock, a socket, a file or randomness.
//!
//! Open first: [`Slots::run`], `requests.rs`, `machine.rs`.

mod audience;
mod blocking;
mod census;
mod eviction;
mod evidence;
mod expiry;
mod feeds;
mod glances;
mod jobs;
mod levels;
mod locks;
mod machine;
mod merge;
mod participant;
mod reads;
mod receivers;
mod removals;
mod requests;
mod scripts;
mod series;
mod size;
mod split;
mod status;
mod time;
mod transfer;
mod waits;

use std::sync::Arc;
use std::time::Duration;

use quorate_core::{GroupId, RequestId, SortedMap, SortedSet, UnixMillis};
use quorate_engine::AnyEngine;
use quorate_multiraft::directory::Directory;
use quorate_multiraft::model::StateMachine;
use quorate_multiraft::{
    Config, Context, Event, Failure, Host, Notice, SURVEY_TICKS, TypedShards, Volumes,
};
use quorate_redis::script::Evaluator;
use quorate_redis::{Reply, Slot};

use census::Censuses;
pub use jobs::Spawn;
pub use machine::{SlotShard, SlotState};
pub use merge::{MergeAnswer, MergeQuestion};
pub use requests::Stray;
use scripts::Pace;
pub use series::SERIES_MUTANTS;
pub use status::{QueueStatus, ShardStatus};

/// The names of the deliberate bugs that concern only the Redis keyspace.
pub const MUTANTS: &[&str] = &[
    "takes_repeated_requests",
    "denies_what_it_has_forgotten",
    "begins_a_child_again",
    "keeps_slots_after_split",
    "overlooks_a_split_that_was_retried",
    "applies_stale_scripts",
    "uses_a_store_that_it_could_not_read",
];

/// The names of the deliberate bugs that show in locks, rate limits and expiry.
pub const TIME_MUTANTS: &[&str] =
    &["reads_at_the_time_of_the_last_write", "writes_at_the_time_of_the_last_tick"];

/// The names of the deliberate bugs that show when clocks are wrong.
pub const CLOCK_MUTANTS: &[&str] =
    &["trusts_its_own_clock", "stamps_before_checking_its_clock", "never_rewinds"];

/// The names of the deliberate bugs that show where clients wait for elements.
pub const WAIT_MUTANTS: &[&str] = &["waits_only_for_later_writes", "overtakes_blocked_clients"];

/// The names of the deliberate bugs in tasks and sagas.
pub const TASK_MUTANTS: &[&str] = &[
    "takes_a_stale_token",
    "reuses_tokens",
    "claims_a_leased_task",
    "skips_the_undo_of_a_failed_step",
    "undoes_in_forward_order",
    "repeats_a_period",
    "adds_a_known_id",
    "undoes_a_running_step",
    "inverts_priorities",
    "begins_new_sagas_first",
    "exceeds_the_concurrency",
    "forgets_recent_claims",
    "claims_during_a_pause",
    "sleeps_through_a_due_time",
    "ends_a_wait_early",
    "goes_on_without_its_signal",
    "forgets_an_early_signal",
    "gives_up_an_endless_undo",
    "forgets_a_released_step",
    "mixes_step_queues",
];

/// The names of the deliberate bugs that show in Pub/Sub and client tracking.
pub const FEED_MUTANTS: &[&str] = &[
    "hides_a_gap",
    "drops_undelivered_events",
    "repeats_delivered_events",
    "forgets_tracking_after_failover",
    "answers_before_delivery",
    "answers_before_invalidation",
    "transfers_without_listeners",
    "registers_during_a_transfer",
    "runs_scripts_during_a_transfer",
];

/// The names of the deliberate bugs in keeping subscribers through failovers and splits.
pub const REPLAY_MUTANTS: &[&str] =
    &["keeps_no_backlog", "replays_nothing", "replays_an_entry_twice", "awaits_no_listener"];

/// The names of the deliberate bugs that show where members come and go, and many replicas move.
pub const PLACEMENT_MUTANTS: &[&str] =
    &["follows_old_directories", "never_cancels_a_copy", "removes_a_member_that_a_shard_needs"];

/// The names of the deliberate bugs in event logs.
pub const EVENT_MUTANTS: &[&str] = &[
    "ignores_the_expected_version",
    "leaves_a_gap_in_versions",
    "compares_versions_before_repeats",
    "appends_a_repeat_again",
];

/// The names of the deliberate bugs that show under a memory limit.
pub const EVICTION_MUTANTS: &[&str] = &["evicts_without_the_log"];

/// The names of the deliberate bugs in a participant of transactions across shards.
pub const TRANSACTION_MUTANTS: &[&str] = &[
    "reads_past_locks",
    "writes_past_locks",
    "runs_scripts_past_locks",
    "forgets_logged_locks",
    "grants_before_earlier_writes",
    "reads_without_confirming",
    "extends_a_lock_to_used_keys",
    "ignores_watches_across_shards",
    "splits_under_locks",
    "removes_locked_keys",
    "binds_no_entry_to_its_term",
    "runs_a_request_after_a_long_lock",
    "routes_an_abandoned_request",
];

type Answer = Result<Reply, Failure>;

/// The settings of the keyspace.
#[derive(Clone, Copy)]
pub struct Options {
    /// What runs scripts. Without one they are refused.
    pub evaluator: Option<&'static dyn Evaluator>,
    /// Runs long reads and long scripts.
    pub spawn: Spawn,
    /// Whether the node gets clock readings. Then no command is executed before the clocks were compared.
    pub has_clock_readings: bool,
    /// How long a shard is too large until it splits.
    pub split_after: Duration,
    /// The number of shards from which on none splits by itself.
    pub shards_max: usize,
    /// The most bytes of a reply to a read: see [`quorate_redis::Store::limit_reads`].
    pub read_bytes_max: usize,
    /// The memory for the access times of keys, if this node led all shards.
    pub access_bytes_max: usize,
    /// The memory for the latest events that listeners may need again, if this node had a replica of each shard.
    pub backlog_bytes_max: usize,
}

/// The Redis keyspace on one event loop.
pub struct Slots {
    /// The replicas.
    pub shards: TypedShards<SlotState>,
    config: Arc<Config>,
    options: Options,
    /// Whether the clock may stamp entries yet.
    has_time: bool,
    /// The latest cluster time. Small corrections do not move it back.
    now: UnixMillis,
    /// No replica at rest has a later time than this.
    resting_time_max: UnixMillis,
    pace: Pace,
    /// The replicas that wait for a job.
    working: SortedSet<GroupId>,
    /// The replicas that were split, while their upper slots are being copied.
    parents: SortedSet<GroupId>,
    /// The shards that were split off in another loop, and begin in this one.
    adopted: Vec<split::Child>,
    /// The tick at which each former shard of the directory was first seen.
    former_since: SortedMap<GroupId, u64>,
    /// The requests whose slots have gone to another loop, for the node to give back to their senders.
    pub strays: Vec<Stray>,
    census: Censuses,
    removals: removals::Removals,
    presence: audience::Presence,
    series: series::OpenSeries,
    /// How many of the requests in flight are polls of blocked clients or of change feeds.
    polls: usize,
    /// Whether the last tick has found queues of tasks to sweep. Then the next one looks again.
    is_sweeping: bool,
}

impl Slots {
    /// Begins without replicas: see [`TypedShards::new`].
    pub fn new(config: Config, options: Options, volumes: Volumes<AnyEngine>) -> Self {
        let mutants = config.mutants();
        let shards = TypedShards::new(config, mutants, volumes);
        Slots {
            config: shards.config().clone(),
            shards,
            options,
            has_time: !options.has_clock_readings,
            now: UnixMillis(0),
            resting_time_max: UnixMillis(0),
            pace: Pace::default(),
            working: SortedSet::new(),
            parents: SortedSet::new(),
            adopted: Vec::new(),
            former_since: SortedMap::new(),
            strays: Vec::new(),
            census: Censuses::default(),
            removals: removals::Removals::default(),
            presence: audience::Presence::default(),
            series: series::OpenSeries::default(),
            polls: 0,
            is_sweeping: false,
        }
    }

    /// Whether a slot is in this event loop.
    pub fn is_here(&self, slot: Slot, host: &Host) -> bool {
        host.directory().is_empty()
            || host.loop_of_slot(slot.number()) == Some(self.config.event_loop)
    }

    /// The next directory, if a shard that is led from here was split, merged or moved, or should be split.
    pub fn due_directory(&self, host: &Host) -> Option<Directory> {
        let directory = host.directory();
        self.ended_split(host)
            .or_else(|| self.ended_merge(directory))
            .or_else(|| self.shards.due_directory(host))
            .or_else(|| self.due_split(host))
    }

    /// Handles events until a client is to be answered. The node repeats this at the end of each step until there is none.
    pub fn run(&mut self, cx: &mut Context<'_>) -> Option<(RequestId, Result<Reply, Failure>)> {
        loop {
            if let Some(finished) = self.series.finished.pop() {
                return Some(finished);
            }
            match self.shards.next_event(cx)? {
                Event::Wanted { group, initial_members } => self.create(group, initial_members, cx),
                Event::Request { group, origin, command } => self.serve(group, origin, command, cx),
                Event::Stepped(group) => self.after_step(group, cx),
                Event::Finished(mut client, result) => {
                    self.polls -= usize::from(client.is_poll);
                    let id = client.id;
                    if let Some(question) = &client.question {
                        self.take_verdict(**question, &result, cx);
                    } else if let Some(stray) = client.take_stray() {
                        self.strays.push(stray);
                    } else if let Some(result) = self.end_publishing(client, result, cx) {
                        return Some((id, result));
                    }
                }
                Event::Tick(group) => self.tick_replica(group, cx),
                Event::Transfer(group, to) => self.transfer_leadership(group, to, cx),
            }
        }
    }

    /// Does the regular work that concerns all shards.
    pub fn tick(&mut self, cx: &mut Context<'_>) {
        self.create_children(true, cx);
        self.age_former_shards(cx.host);
        self.age_new_shards(cx.host);
        self.tick_census(cx);
        self.tick_series();
        let is_survey = self.shards.ticks().is_multiple_of(SURVEY_TICKS);
        if is_survey {
            self.survey_audiences(cx.host);
        }
        if self.config.is_standby {
            // Its source recovers transactions, removes expired keys and sweeps the queues.
            return;
        }
        if !self.orphans().is_empty() {
            self.shards.note_news();
        }
        if is_survey || self.has_listeners() {
            self.queue_removals();
        }
        self.tick_removals(cx);
        if is_survey || self.is_sweeping {
            self.is_sweeping = self.propose_sweeps(cx);
        }
        if is_survey {
            self.measure(cx.host);
        }
    }

    /// Takes a peer's notice.
    pub fn on_notice(&mut self, notice: &Notice) {
        if let Notice::Listener { group, listener } = *notice {
            self.await_listener(group, listener);
        }
    }

    fn after_step(&mut self, group: GroupId, cx: &mut Context<'_>) {
        if self.is_idle(group) {
            return;
        }
        self.name_listeners(group, cx);
        self.answer_waits(group);
        self.answer_outbox_polls(group);
        if self.shards.get(group).is_some_and(|it| it.state.is_retained())
            && self.parents.insert(group)
        {
            if let Some(replica) = self.shards.get_mut(group) {
                // The new shard has no leader until a majority has applied the split.
                replica.spread_commit(cx);
                replica.work.keys = Default::default();
            }
            self.create_children(true, cx);
        }
        self.take_answers(group, cx);
        if self.is_idle(group) {
            return;
        }
        self.advance_long_reads(group, cx);
        self.advance_transactions(group, cx);
        self.advance_waiters(group, cx);
        self.begin_round(group, cx);
        if self.shards.get(group).is_some_and(|it| !it.state.expiry.is_idle()) {
            self.advance_postponed_reads(group, cx);
            // One of them may have turned out to be long.
            self.advance_long_reads(group, cx);
        }
        self.take_answers(group, cx);
    }

    /// Whether a step has left nothing to do for a replica. Most steps of plain commands end here.
    fn is_idle(&self, group: GroupId) -> bool {
        self.shards.get(group).is_none_or(|replica| {
            let state = &replica.state;
            !replica.has_answers()
                && state.transfer.is_none()
                && !state.is_retained()
                && state.waits.is_idle()
                && state.outbox_polls.is_empty()
                && state.feeds.is_idle()
                && state.long_reads.is_idle()
                && state.expiry.is_idle()
                && state.blocking.is_idle()
                && state.scripts.is_idle()
                && participant::is_idle(replica)
        })
    }

    fn tick_replica(&mut self, group: GroupId, cx: &mut Context<'_>) {
        if let Some(SlotShard { state, .. }) = self.shards.get_mut(group) {
            self.resting_time_max = self.resting_time_max.max(state.store.now());
            state.growth.note_change();
        }
        self.flush_before_split(group, cx.host);
        let is_splitting = !self.parents.contains(&group) && self.propose_split(group, cx);
        let has_waits = self.age_waits(group)
            | self.age_outbox_polls(group)
            | self.age_held(group, cx)
            | self.tick_merge(group, cx)
            | self.tick_transfer(group, cx)
            | self.tick_audience(group, cx)
            | self.tick_transactions(group, cx)
            | self.tick_waiters(group, cx);
        self.make_room(group, cx);
        if self.age_feeds(group) || is_splitting || has_waits {
            self.shards.wake(group);
        }
        self.take_answers(group, cx);
    }
}
