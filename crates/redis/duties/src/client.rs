//! Calls to the shards of the Redis keyspace, in the event loop of their slots.

use quorate_core::{GroupId, UnixMillis};
use quorate_duties::event_loops::EventLoop;
use quorate_duties::service::NodeResponse;
use quorate_duties::{LocalNode, calls};
use quorate_multiraft::Certainty;
use quorate_multiraft::care::Parcel;
use quorate_redis::script::Cancellation;
use quorate_redis::store::Fork;
use quorate_redis::{Command, Reply, Slot, SlotRange};
use quorate_redis_keyspace::{QueueStatus, ShardStatus};
use quorate_redis_transaction::Transport;
use quorate_root::error::Error;
use quorate_root::levels::HASH_KEYSPACE;

use crate::creation::TOO_EARLY;

calls! {
    /// Executes a command in the shard that owns a slot. The reply is [`Reply::Moved`] if a key belongs to another shard.
    SlotCommand {
        /// The slot.
        slot: Slot,
        /// The command.
        command: Command,
        /// This node's steady time.
        at: UnixMillis,
    } -> Result<Reply, Error>;
    /// A [`SlotCommand`] of a client that may leave. It fails with [`Error::NoLeader`] instead of waiting for a leader then.
    ClientCommand {
        /// The command.
        request: SlotCommand,
        /// Cancelled when the client has left.
        departure: Cancellation,
    } -> Result<Reply, Error>;
    /// Executes steps in shards whose only replicas are in the event loop: see [`quorate_redis_keyspace::Slots::ask_series`].
    SlotSeries {
        /// Each step with the slots of its shard.
        steps: Vec<(SlotRange, Command)>,
        /// This node's steady time.
        at: UnixMillis,
    } -> Result<Reply, Error>;
    /// Forks the event loop's own replica of a slot, if it has one. The replica may be behind its leader.
    CopyReplica {
        /// The slot.
        slot: Slot,
        /// The fork's time.
        at: UnixMillis,
    } -> Option<Parcel<Fork>>;
    /// Forks the event loop's own replica of a shard with all its keys, unless that replica lags.
    ForkWhole {
        /// The shard.
        group: GroupId,
        /// The last entry that the replica must have applied.
        applied: u64,
        /// The fork's time.
        at: UnixMillis,
    } -> Option<Parcel<Fork>>;
    /// Lists all shards in the order of their slots. A loop knows only the state of its own shards.
    ListSlotShards -> Vec<ShardStatus>;
    /// Lists the first queues of tasks in the shards that a loop leads.
    ListQueues {
        /// How many at most.
        limit: usize,
    } -> Vec<QueueStatus>;
    /// Splits a shard. The directory has the plan when the reply comes, and the split follows soon.
    SplitSlots {
        /// The shard.
        group: GroupId,
        /// The first slot of the new shard; by default the slot in the middle.
        at: Option<Slot>,
    } -> ();
    /// Creates the Redis keyspace. The directory has it when the reply comes, and its shards begin soon after.
    CreateSlots {
        /// How many shards the keyspace begins with.
        shards: u32,
        /// How many replicas each shard has, if there are so many voters; 0 for the usual number.
        replicas: u32,
    } -> ();
}

/// A node as a client of the Redis keyspace.
#[derive(Clone, Copy, Debug)]
pub struct SlotsClient<'a>(pub &'a LocalNode);

impl SlotsClient<'_> {
    /// Sends a [`SlotCommand`].
    ///
    /// # Errors
    /// Only after [`Error::TimedOut`] and [`Error::Stopped`] the command may have happened.
    pub async fn command(self, slot: Slot, command: Command) -> Result<Reply, Error> {
        self.command_unless(slot, command, None).await
    }

    /// As [`SlotsClient::command`]. With a `departure`, it sends a [`ClientCommand`].
    pub async fn command_unless(
        self,
        slot: Slot,
        command: Command,
        departure: Option<Cancellation>,
    ) -> Result<Reply, Error> {
        let node = self.0;
        if command.takes_room() && node.is_disk_full() {
            return Err(Error::NoSpace);
        }
        let request = SlotCommand { slot, command, at: node.steady_time() };
        let mut body = match departure {
            Some(departure) => ClientCommand { request, departure }.into(),
            None => request.into(),
        };
        loop {
            match node.send_to(self.loop_of(slot), body).await? {
                NodeResponse::OtherLoop(returned) => body = returned,
                response => return response.into_reply::<SlotCommand>()?,
            }
            // The first loop knows of the others before they run, and slots may change their loop.
            node.follow_slots().await?;
        }
    }

    /// Sends a [`SlotSeries`] to the loop of its first step. Returns the replies to the first so many steps.
    ///
    /// # Errors
    /// If it is not known which steps have happened.
    pub async fn series(self, steps: Vec<(SlotRange, Command)>) -> Result<Vec<Reply>, Error> {
        let is_refused = |step: &Command| self.0.is_disk_full() && step.takes_room();
        let Some((slots, _)) = steps.first().filter(|(_, step)| !is_refused(step)) else {
            return Ok(Vec::new());
        };
        let event_loop = self.loop_of(slots.first);
        let series = SlotSeries { steps, at: self.0.steady_time() };
        let response = self.0.send_to(event_loop, series.into()).await;
        match response.and_then(|it| it.into_reply::<SlotCommand>()?) {
            Ok(Reply::List(replies)) => Ok(replies),
            Ok(_) => Err(Error::TimedOut),
            Err(error) if error.certainty() == Certainty::DidNotHappen => Ok(Vec::new()),
            Err(error) => Err(error),
        }
    }

    /// Whether this node has the only replica of each of these shards, and all in one event loop.
    pub fn has_alone(self, shards: &[ShardStatus]) -> bool {
        let first_loop = self.loop_of(Slot::FIRST);
        shards
            .iter()
            .all(|it| it.nodes == [self.0.me()] && self.loop_of(it.slots.first) == first_loop)
    }

    /// The shards in the order of their slots, as the node knows them.
    pub async fn shards(self) -> Result<Vec<ShardStatus>, Error> {
        let mut all = self.0.call(ListSlotShards).await?;
        if all.is_empty() || self.0.loop_count() == 1 {
            return Ok(all);
        }
        // The other loops then know each change that the first has acknowledged.
        self.0.follow_slots().await?;
        for other in self.0.loops().skip(1) {
            let shards = self.0.call_loop(other, ListSlotShards).await?;
            // The loops may have different directories, so the boundaries are all those of the first.
            for own in shards.into_iter().filter(|it| self.loop_of(it.slots.first) == other) {
                let place = all.binary_search_by_key(&own.slots.first, |it| it.slots.first);
                if let Ok(place) = place {
                    all[place] = ShardStatus { slots: all[place].slots, ..own };
                }
            }
        }
        Ok(all)
    }

    /// Sends [`ListQueues`] to each loop, for up to so many queues in all. A loop that does not answer is left out.
    pub async fn queues(self, limit: usize) -> Vec<QueueStatus> {
        let mut all = Vec::new();
        for event_loop in self.0.loops() {
            let call = ListQueues { limit: limit - all.len() };
            all.extend(self.0.call_loop(event_loop, call).await.unwrap_or_default());
        }
        all
    }

    /// Sends [`CopyReplica`].
    pub async fn copy_replica(self, slot: Slot, at: UnixMillis) -> Option<Fork> {
        self.0.call_loop(self.loop_of(slot), CopyReplica { slot, at }).await.ok()??.take()
    }

    /// Sends [`ForkWhole`] to the loop of a shard's slots.
    pub(crate) async fn fork_whole(
        self,
        slots: SlotRange,
        group: GroupId,
        applied: u64,
        at: UnixMillis,
    ) -> Option<Fork> {
        let call = ForkWhole { group, applied, at };
        self.0.call_loop(self.loop_of(slots.first), call).await.ok()??.take()
    }

    /// Sends [`CreateSlots`], if the flags of the members allow shards.
    pub async fn create(self, shards: u32, replicas: u32) -> Result<(), Error> {
        if !self.0.flags_allow(HASH_KEYSPACE).await? {
            return Err(Error::Unsupported(TOO_EARLY));
        }
        self.0.request_change(CreateSlots { shards, replicas }.into()).await
    }

    /// Sends [`SplitSlots`].
    pub async fn split(self, group: GroupId, at: Option<Slot>) -> Result<(), Error> {
        self.0.request_change(SplitSlots { group, at }.into()).await
    }

    fn loop_of(self, slot: Slot) -> EventLoop {
        self.0.loop_of_slot(slot.number())
    }
}

impl Transport for SlotsClient<'_> {
    async fn ask(&self, slot: Slot, command: Command) -> Result<Reply, String> {
        self.command(slot, command).await.map_err(|error| error.to_string())
    }
}
