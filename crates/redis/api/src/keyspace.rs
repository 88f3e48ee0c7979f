//! What this crate asks of the database: shards that carry out commands, where they are, and who may log in.

use std::fmt;
use std::pin::Pin;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use quorate_core::{SortedSet, StableSort};

pub use quorate_access::users::{AccessFuture, Credential, LoggingIn, UserSource, VerifiedLogin};
use quorate_redis::command::UnixMillis;
use quorate_redis::extended::BEFORE_UPGRADE;
use quorate_redis::script::Cancellation;
use quorate_redis::store::Fork;
use quorate_redis::{Command, Reply, Slot, SlotRange};
pub use quorate_redis_transaction::{DAMAGED, DISK_FULL, OVER_QUOTA, REDUCED, Unavailable};
use quorate_redis_transaction::{Patience, ScriptSite, Wait};

/// A future that may be sent to another thread.
pub type Asking<'a, T> = Pin<Box<dyn Future<Output = Result<T, Unavailable>> + Send + 'a>>;

/// When the clock of coordinators and [waits](Wait) has begun.
pub(crate) static STARTED: LazyLock<Instant> = LazyLock::new(Instant::now);

/// A time on that clock.
pub(crate) fn uptime_at(time: Instant) -> Duration {
    time.saturating_duration_since(*STARTED)
}

/// The shards of the Redis API.
pub trait Keyspace: Send + Sync + 'static {
    /// Has the shard that holds `slot` carry out a command, wherever it leads. The command may have keys in other slots that were
    /// that shard's by [`Keyspace::topology`]. If one of them is not, the reply is [`Reply::Moved`], and the caller tries again.
    ///
    /// Reads are linearizable. Of two commands for one slot, the second must see the first if it is asked after the reply to
    /// the first.
    fn ask(&self, slot: Slot, command: Command) -> Asking<'_, Reply>;

    /// As [`Keyspace::ask`]. After a client's `departure`, the command fails as [abandoned](Unavailable::is_abandoned) instead of
    /// waiting for a leader.
    fn ask_unless(
        &self,
        slot: Slot,
        command: Command,
        _departure: Cancellation,
    ) -> Asking<'_, Reply> {
        self.ask(slot, command)
    }

    /// Executes the steps of a [series](quorate_redis_transaction::Series), if the node [is alone](Topology::is_alone). Returns
    /// the replies to the first so many steps. The others did not happen.
    fn ask_series(&self, _steps: Vec<(SlotRange, Command)>) -> Asking<'_, Vec<Reply>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    /// Executes a request atomically, in whichever shards its keys are. A [`Service`](crate::Service) adds this to its keyspace.
    fn transact(&self, _request: Command, _site: ScriptSite) -> Asking<'_, Reply> {
        Box::pin(async { Err(Unavailable::NotDone(BEFORE_UPGRADE.into())) })
    }

    /// As [`Keyspace::transact`]. A cancellation ends its wait for locks, and the request is then refused as locked.
    fn transact_unless(&self, request: Command, _cancellation: Cancellation) -> Asking<'_, Reply> {
        self.transact(request, ScriptSite::Coordinator)
    }

    /// As [`Keyspace::transact`], for a client whose wait for locks may end.
    fn transact_within(
        &self,
        request: Command,
        site: ScriptSite,
        _wait: Arc<Wait>,
    ) -> Asking<'_, Reply> {
        self.transact(request, site)
    }

    /// The patience of the connection whose keyspace this is. The node's own requests have none, and go on waiting.
    fn patience(&self) -> Option<&Arc<Patience>> {
        None
    }

    /// Notes why a command has failed. If it was abandoned, a connection's keyspace refuses all further commands.
    fn note_failure(&self, failure: &Unavailable) {
        if let Some(patience) = self.patience().filter(|_| failure.is_abandoned()) {
            patience.check_departure().ok();
        }
    }

    /// Whether a shared batch has only stopped waiting, and this keyspace's client is still there.
    fn can_repeat(&self, failure: &Unavailable) -> bool {
        failure.is_abandoned() && self.patience().is_none_or(|it| it.check_departure().is_ok())
    }

    /// A fork of this node's own replica of a slot, if it has one. Its data may be old, and must not reach a client unverified.
    fn copy_replica(&self, _slot: Slot, _at: UnixMillis) -> Asking<'_, Option<Fork>> {
        Box::pin(async { Ok(None) })
    }

    /// Fails if the shard of a slot has been unavailable for so long that [`Keyspace::ask`] refuses without waiting.
    fn check_shard(&self, _slot: Slot) -> Asking<'_, ()> {
        Box::pin(async { Ok(()) })
    }

    /// Notes that a write got no reply. A connection's keyspace refuses the writes that were pipelined behind it.
    fn break_pipeline(&self) {}

    /// Whether the node is a member of a standby.
    fn is_standby(&self) -> bool {
        false
    }

    /// Whether the node refuses all writes, as in a standby or a fenced cluster.
    fn is_read_only(&self) -> bool {
        false
    }

    /// The shards and members, as far as this node knows. It may be old.
    fn topology(&self) -> Arc<Topology>;
}

/// The number of a member, as the cluster knows it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MemberId(pub u64);

impl fmt::Display for MemberId {
    /// 40 digits, as Redis Cluster has them.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:040x}", self.0)
    }
}

/// A node, and where it serves clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// Its number.
    pub id: MemberId,
    /// The host that clients reach it by.
    pub host: String,
    /// The port that takes any command.
    pub port: u16,
    /// The port for cluster clients.
    pub cluster_port: u16,
}

/// A shard, and who has it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shard {
    /// Its number.
    pub id: u64,
    /// Its slots, in order.
    pub slots: Vec<SlotRange>,
    /// The member that cluster clients take for its leader. It forwards their commands if it is not.
    pub leader: Option<MemberId>,
    /// All members that have it.
    pub replicas: Vec<MemberId>,
    /// Whether a replica is being added, removed or moved. One of `replicas` may have no vote then.
    pub is_moving: bool,
}

/// The shards that need attention, by their numbers. They may be of any keyspace.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ShardHealth {
    /// Those without a leader that serves.
    pub unavailable: SortedSet<u64>,
    /// The others with too few working replicas.
    pub under_replicated: SortedSet<u64>,
}

/// Where everything is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Topology {
    me: MemberId,
    members: Vec<Member>,
    shards: Vec<Shard>,
    /// The slots of all shards in order, each range with the place of its shard among `shards`.
    ranges: Vec<(SlotRange, usize)>,
    health: ShardHealth,
    lately_led: Vec<(SlotRange, Instant)>,
    is_alone: bool,
}

impl Topology {
    /// What the member `me` knows of the members and shards.
    pub fn new(me: MemberId, members: Vec<Member>, shards: Vec<Shard>) -> Self {
        let mut ranges = Vec::with_capacity(shards.len());
        for (place, shard) in shards.iter().enumerate() {
            ranges.extend(shard.slots.iter().map(|range| (*range, place)));
        }
        ranges.stable_sort();
        Topology {
            me,
            members,
            shards,
            ranges,
            health: ShardHealth::default(),
            lately_led: Vec::new(),
            is_alone: false,
        }
    }

    /// The same, with shards that need attention.
    pub fn with_health(self, health: ShardHealth) -> Self {
        Topology { health, ..self }
    }

    /// The same, with the slots of the shards that this member has led lately, and when each leadership ended.
    pub fn with_lately_led(self, lately_led: Vec<(SlotRange, Instant)>) -> Self {
        Topology { lately_led, ..self }
    }

    /// The same, for a member that [is alone](Topology::is_alone) or not.
    pub fn with_alone(self, is_alone: bool) -> Self {
        Topology { is_alone, ..self }
    }

    /// Whether this member has the only replica of each shard, and all in one event loop.
    pub fn is_alone(&self) -> bool {
        self.is_alone
    }

    /// Whether a cluster client is right to ask this member for a key.
    pub(crate) fn leads_here(&self, key: &[u8]) -> bool {
        self.shard_of(Slot::of(key)).is_some_and(|it| it.leader == Some(self.me))
            && self.member(self.me).is_some()
    }

    /// Whether commands of one key each are all for the same shard.
    pub(crate) fn has_one_shard_for(&self, commands: &[Command]) -> bool {
        let mut places = commands.iter().map(|it| self.place_of(it.slot()?));
        self.shards.len() < 2 || places.next().is_some_and(|first| places.all(|it| it == first))
    }

    /// The slots that this member leads or has led within `time`, in order. After a merge, a part of a shard counts for all.
    pub(crate) fn led_within(&self, time: Duration) -> Vec<SlotRange> {
        let is_led = |(slots, place): &&(SlotRange, usize)| {
            self.shards[*place].leader == Some(self.me)
                || self.lately_led.iter().any(|(led, ended_at)| {
                    led.first <= slots.last && slots.first <= led.last && ended_at.elapsed() < time
                })
        };
        self.ranges.iter().filter(is_led).map(|(slots, _)| *slots).collect()
    }

    /// The shards that need attention.
    pub(crate) fn health(&self) -> &ShardHealth {
        &self.health
    }

    /// Whether a shard is expected to answer.
    pub(crate) fn is_available(&self, shard: &Shard) -> bool {
        shard.leader.is_some() && !self.health.unavailable.contains(&shard.id)
    }

    /// The member that knows this.
    pub fn me(&self) -> MemberId {
        self.me
    }

    /// All members that serve clients.
    pub fn members(&self) -> &[Member] {
        &self.members
    }

    /// All shards.
    pub fn shards(&self) -> &[Shard] {
        &self.shards
    }

    /// The slots of the shards, in order.
    pub(crate) fn slot_ranges(&self) -> Vec<SlotRange> {
        self.ranges.iter().map(|(slots, _)| *slots).collect()
    }

    /// A member by its number.
    pub fn member(&self, id: MemberId) -> Option<&Member> {
        self.members.iter().find(|member| member.id == id)
    }

    /// The place of a slot's shard among [`Topology::shards`], if the slot has one.
    pub fn place_of(&self, slot: Slot) -> Option<usize> {
        let begun = self.ranges.partition_point(|(range, _)| range.first <= slot);
        let (range, place) = self.ranges[..begun].last()?;
        range.contains(slot).then_some(*place)
    }

    /// The shard of a slot, if it has one.
    pub fn shard_of(&self, slot: Slot) -> Option<&Shard> {
        self.place_of(slot).map(|place| &self.shards[place])
    }

    /// Whether a command has keys of several shards. If they have merged since, the transaction finds that out.
    pub(crate) fn spans_shards(&self, command: &Command) -> bool {
        if self.shards.len() < 2 {
            return false;
        }
        let mut keys = 0;
        command.for_each_key(&mut |_| keys += 1);
        if keys < 2 {
            return false;
        }
        let (mut first, mut spans) = (None, false);
        command.for_each_slot(&mut |slot| {
            if let Some(shard) = self.place_of(slot) {
                spans |= *first.get_or_insert(shard) != shard;
            }
        });
        spans
    }

    /// How many copies beyond the first every acknowledged write has, in whichever shard: a majority of the voters, less one.
    pub(crate) fn guaranteed_replicas(&self) -> usize {
        let voters = |shard: &Shard| shard.replicas.len().saturating_sub(shard.is_moving.into());
        self.shards.iter().map(voters).min().unwrap_or(0) / 2
    }

    /// The slots whose shards a member leads, in order.
    pub fn led_by(&self, id: MemberId) -> Vec<SlotRange> {
        let led = self.shards.iter().filter(|shard| shard.leader == Some(id));
        let mut slots: Vec<SlotRange> = led.flat_map(|shard| shard.slots.clone()).collect();
        slots.stable_sort();
        slots
    }
}
