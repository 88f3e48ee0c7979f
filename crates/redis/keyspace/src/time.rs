//! Leaders stamp Redis entries with [cluster time](quorate_multiraft::clock), and rewind shards that are ahead of it.
//!
//! A store's time is the latest that an entry has brought, and nothing expires while that is in the future. This happens after a
//! majority of clocks was wrong, and in data of versions that trusted any clock. The leader then has the expired keys removed in
//! steps, and proposes a [rewind](quorate_redis::Store::rewind).

use quorate_core::{GroupId, UnixMillis};
use quorate_multiraft::clock::{SHARD_AHEAD_MS_MAX, TOLERANCE_MS};
use quorate_multiraft::router::Replies;
use quorate_multiraft::{Context, Host};
use quorate_raft::Membership;
use quorate_redis::Command;

use crate::requests::BACKGROUND;
use crate::{SlotShard, Slots, machine};

/// The feature level from which all members answer clock probes and know rewinds.
const CLOCKS_LEVEL: u32 = 7;

/// How long a starting node waits for agreement before it makes do with the clocks that it has sampled. It is short,
/// because a shard ignores a stamp that is behind its own time.
const STAMP_AFTER_MS: u64 = 1_000;
/// How long a starting node rewinds nothing. After a power cut all clocks may be behind until their time service has set them.
const REWIND_AFTER_MS: u64 = 15_000;

impl Slots {
    /// Lets the keyspace's time follow the host's clock, unless time is held.
    pub fn advance_time(&mut self, host: &Host) {
        if let Some(held) = host.held_time() {
            self.now = held;
        } else if self.has_time {
            self.now = self.now.max(host.clock().now());
        }
    }

    /// The times of the local shards that have ever been written.
    pub fn shard_times(&self) -> impl Iterator<Item = UnixMillis> {
        self.shards.iter().map(|(_, replica)| replica.state.store.now()).filter(|time| time.0 > 0)
    }

    /// The latest time of a local shard. It reads the shards at rest only while one of them may be far ahead. Otherwise the
    /// result may be the time of a shard that has left or was rewound.
    pub fn latest_time(&mut self) -> UnixMillis {
        if self.resting_time_max > self.now.after(TOLERANCE_MS) {
            self.resting_time_max = self.shard_times().max().unwrap_or_default();
        }
        let busy = self.shards.busy().map(|(_, replica)| replica.state.store.now());
        busy.fold(self.resting_time_max, UnixMillis::max)
    }

    /// Follows a correction of the clock. `was_agreed` says whether a majority had agreed before that correction.
    pub fn on_clock_adjusted(&mut self, was_agreed: bool, cx: &mut Context<'_>) {
        let was_checked = self.has_time && was_agreed;
        if cx.host.clock().now().after(TOLERANCE_MS) < self.now {
            if was_checked {
                // Keys that reads have found expired must stay so.
                self.propose_removals(cx);
            }
            self.now = cx.host.clock().now();
        }
        self.has_time = self.may_stamp(cx.host);
        cx.host.note_clock_in_use(self.has_time);
        self.advance_time(cx.host);
    }

    /// Whether enough clocks were compared. A leader needs a majority of its shard anyway, so waiting for their clocks costs no
    /// availability. Members of earlier versions answer no probe.
    fn may_stamp(&self, host: &Host) -> bool {
        if host.lacks_directory() && self.shards.iter().next().is_some() {
            return false;
        }
        let (clock, level) = (host.clock(), host.root().level);
        let is_sampled = |members: &Membership| members.has_majority(|it| clock.has_sampled(it));
        let mut led = self.shards.iter().map(|(_, it)| it.raft()).filter(|raft| raft.is_leader());
        clock.is_checked()
            || self.config.mutants().has("stamps_before_checking_its_clock")
            || (clock.uptime_ms() >= STAMP_AFTER_MS
                && (level < CLOCKS_LEVEL || led.any(|raft| is_sampled(raft.membership()))))
    }

    /// Rewinds the shards whose time is in the future.
    pub fn propose_rewinds(&mut self, cx: &mut Context<'_>) {
        if !cx.host.clock().is_agreed()
            || cx.host.held_time().is_some()
            || cx.host.clock().uptime_ms() < REWIND_AFTER_MS
            || cx.host.root().level < CLOCKS_LEVEL
            || self.config.mutants().has("never_rewinds")
            || self.latest_time() <= self.now.after(SHARD_AHEAD_MS_MAX)
        {
            return;
        }
        let entry = |(group, replica): (GroupId, &SlotShard)| {
            let store = &replica.state.store;
            let is_due = store.now() > self.now.after(SHARD_AHEAD_MS_MAX)
                && replica.raft().is_leader()
                && replica.state.rewind.is_none_or(|id| !self.is_in_flight(id));
            is_due.then(|| match store.may_have_expired_records() {
                true => (group, machine::entry(self.now, &Command::Tick)),
                false => (group, machine::rewind_entry(store.now(), self.now)),
            })
        };
        for (group, entry) in self.shards.iter().filter_map(entry).collect::<Vec<_>>() {
            if !self.quiesce(group) {
                continue;
            }
            let id = self.shards.accept(group, BACKGROUND);
            if let Some(replica) = self.shards.get_mut(group) {
                replica.state.rewind = Some(id);
            }
            self.propose(group, id, entry, Replies::Applied, cx);
        }
    }
}
