//! The Redis keyspace in an event loop.

use std::any::Any;
use std::ops::RangeInclusive;
use std::task::Poll;

use bytes::Bytes;
use quorate_backup::BackupPart;
use quorate_core::{GroupId, NodeId, RequestId, SortedSet, UnixMillis};
use quorate_duties::event_loops::Care;
use quorate_duties::service::{NodeResponse, RequestBody};
use quorate_duties::table::Reach;
use quorate_engine::{AnyEngine, EngineError};
use quorate_hosting::{
    CallTable, Config, Durable, Found, KeyspaceHost, KeyspaceSpec, OfflineModel, Shards, Step,
    Times,
};
use quorate_members::removal_check::RemovalCheck;
use quorate_multiraft::care::{Answer, Parcel, Task};
use quorate_multiraft::directory::{Directory, Kind};
use quorate_multiraft::evidence::Evidence;
use quorate_multiraft::{Context, Host, Notice, Timer};
use quorate_redis::script::{Cancellation, Evaluator};
use quorate_redis::{Command, Slot};
use quorate_redis_keyspace::{Options, SlotState, Slots, Spawn, Stray};
use quorate_root::Root;

use crate::key_counts::{AwaitQuestions, ReportCounts};
use crate::merges::AskUpperShard;
use crate::orphans::GetOrphans;
use crate::{
    ClientCommand, CopyReplica, CreateSlots, ForkWhole, ListQueues, ListSlotShards, RedisBackup,
    SlotCommand, SlotSeries, SlotsRemovalCheck, SplitSlots,
};

/// The Redis keyspace, for a node's list.
#[derive(Debug)]
pub struct SlotSpec;

/// A node's settings for the Redis keyspace.
#[derive(Clone, Debug)]
pub struct SlotSettings {
    /// What runs scripts. Without one they are refused.
    pub evaluator: Option<&'static dyn Evaluator>,
    /// Runs long reads and scripts. By default they run on the calling thread, which is deterministic.
    pub spawn: Spawn,
    /// The memory for the access times of keys.
    pub access_bytes_max: usize,
    /// The memory for the latest Pub/Sub events, which a new leader replays.
    pub backlog_bytes_max: usize,
}

/// The Redis shards of an event loop.
pub struct SlotHost {
    /// The shards, and what their leaders do.
    pub slots: Slots,
    /// The calls of [`Care`] that wait for a step of garbage collection.
    collections: SortedSet<RequestId>,
}

impl Default for SlotSettings {
    fn default() -> Self {
        let (access_bytes_max, backlog_bytes_max) = (usize::MAX, usize::MAX);
        SlotSettings { evaluator: None, spawn: |work| work(), access_bytes_max, backlog_bytes_max }
    }
}

impl KeyspaceSpec for SlotSpec {
    fn kind(&self) -> Kind {
        Kind::SLOTS
    }

    fn open(
        &self,
        config: &Config,
        found: &mut Found,
        _: &mut Context<'_>,
    ) -> Box<dyn KeyspaceHost> {
        let SlotSettings { evaluator, spawn, access_bytes_max, backlog_bytes_max } =
            config.settings.get();
        let options = Options {
            evaluator,
            spawn,
            has_clock_readings: config.has_clock_readings,
            split_after: config.placement.split_after,
            shards_max: config.placement.shards_max,
            read_bytes_max: config.answer_bytes_max,
            access_bytes_max,
            backlog_bytes_max,
        };
        let slots = Slots::new(config.of_shards(), options, found.engines.clone());
        Box::new(SlotHost { slots, collections: SortedSet::new() })
    }

    fn register(&self, calls: &mut CallTable) {
        let mut calls = calls.of::<SlotHost>();
        calls.on(|it, call: SlotCommand, step| match it.slots.is_here(call.slot, step.cx.host) {
            true => it.ask(call, None, step).map(Err),
            false => give_back(call.into(), step),
        });
        calls.on(|it, call: ClientCommand, step| {
            match it.slots.is_here(call.request.slot, step.cx.host) {
                true => it.ask(call.request, Some(call.departure), step).map(Err),
                false => give_back(call.into(), step),
            }
        });
        calls.on(|it, SlotSeries { steps, at }, step| {
            step.cx.host.note_time(at);
            it.slots.advance_time(step.cx.host);
            let answer = it.slots.ask_series(step.id, steps, &mut step.cx)?;
            Some(answer.map_err(Into::into))
        });
        calls.limit::<SlotCommand>(Reach::Router);
        calls.limit::<ClientCommand>(Reach::Router);
        calls.on(|it, CopyReplica { slot, at }, step| {
            Some(it.slots.copy_replica(slot, at, step.cx.host).map(Parcel::new))
        });
        calls.on(|it, ForkWhole { group, applied, at }, _| {
            Some(it.slots.fork_whole(group, applied, at).map(Parcel::new))
        });
        calls.on(|it, ListSlotShards, step| Some(it.slots.status(step.cx.host)));
        calls.on(|it, ListQueues { limit }, _| Some(it.slots.queues(limit)));
        calls.on(|it, GetOrphans, _| Some(it.slots.orphans()));
        calls.on(|it, AskUpperShard { merge, question }, step| {
            Some(Parcel::new(it.slots.ask_upper_shard(merge, question, step.cx.host)))
        });
        calls.on(|it, AwaitQuestions, step| {
            it.slots.poll_census(step.id);
            None
        });
        calls.on(|it, ReportCounts { slot, reply }, step| {
            it.slots.on_report(slot, reply.as_ref(), &mut step.cx);
            Some(())
        });
        calls.on(|_, SplitSlots { group, at }, step| {
            step.submit(|root| root.plan(root.directory().plan_split(group, at.map(Slot::number))))
        });
        calls.on(|_, create: CreateSlots, step| step.submit(|root| create.admit(root)));
    }

    fn offline(&self) -> Option<OfflineModel> {
        Some(OfflineModel::of::<SlotState>())
    }

    fn marker_in(&self, engine: AnyEngine) -> Result<Option<Bytes>, EngineError> {
        quorate_redis::store::applied_in(&engine)
    }

    fn backup_part(&self) -> Option<&'static dyn BackupPart> {
        Some(&RedisBackup)
    }

    fn removal_check(&self) -> Option<&'static dyn RemovalCheck> {
        Some(&SlotsRemovalCheck)
    }
}

impl SlotHost {
    /// Returns the error if the command is refused. Otherwise [`KeyspaceHost::advance`] gives the reply.
    fn ask(
        &mut self,
        SlotCommand { slot, command, at }: SlotCommand,
        departure: Option<Cancellation>,
        step: &mut Step<'_>,
    ) -> Option<quorate_root::error::Error> {
        step.cx.host.note_time(at);
        self.slots.advance_time(step.cx.host);
        self.slots.ask(step.id, slot, command, departure, &mut step.cx).err().map(Into::into)
    }
}

impl KeyspaceHost for SlotHost {
    fn shards(&self) -> Option<&Shards> {
        Some(&self.slots.shards)
    }

    fn shards_mut(&mut self) -> Option<&mut Shards> {
        Some(&mut self.slots.shards)
    }

    fn advance(&mut self, Step { cx, answers, .. }: &mut Step<'_>) {
        loop {
            while let Some((id, result)) = self.slots.run(cx) {
                if self.collections.remove(&id) {
                    answers.give::<Care>(id, result.map_or(Answer::Unusable, |_| Answer::NotYet));
                } else {
                    answers.give::<SlotCommand>(id, result.map_err(Into::into));
                }
            }
            for Stray { id, slot, command, departure } in self.slots.strays.drain(..) {
                if self.collections.remove(&id) {
                    answers.give::<Care>(id, Answer::Unusable);
                    continue;
                }
                // The host knows a later time than the request had.
                let request = SlotCommand { slot, command, at: UnixMillis(0) };
                let call = match departure {
                    Some(departure) => ClientCommand { request, departure }.into(),
                    None => request.into(),
                };
                answers.early.push((id, NodeResponse::OtherLoop(call)));
            }
            let Some((id, questions)) = self.slots.begin_census(cx) else { break };
            answers.give::<AwaitQuestions>(id, questions);
        }
    }

    fn close(self: Box<Self>, volumes: &mut Durable) {
        volumes.engines.extend(self.slots.shards.into_volumes());
    }

    fn fire(&mut self, timer: Timer, step: &mut Step<'_>) {
        match timer {
            Timer::Tick => self.slots.tick(&mut step.cx),
            Timer::Split => self.slots.create_children(false, &mut step.cx),
            Timer::Model(Kind::SLOTS) => self.slots.on_timer(&mut step.cx),
            _ => {}
        }
    }

    fn hear(&mut self, _: NodeId, notice: &Notice, _: UnixMillis, _: &mut Context<'_>) {
        self.slots.on_notice(notice);
    }

    fn lose(&mut self, peer: NodeId, _: &mut Context<'_>) {
        self.slots.drop_listeners_of(peer);
        self.slots.expire_locks_of(peer);
    }

    fn adopt(&mut self, message: Box<dyn Any + Send>) -> Option<Box<dyn Any + Send>> {
        self.slots.adopt_child(message)
    }

    fn next_directory(&self, _: Option<&Root>, host: &Host) -> Option<Directory> {
        self.slots.due_directory(host)
    }

    fn follow_time(&mut self, host: &Host) {
        self.slots.advance_time(host);
    }

    fn on_clock_reading(&mut self, _: UnixMillis, cx: &mut Context<'_>) {
        self.slots.propose_rewinds(cx);
    }

    fn on_clock_adjusted(&mut self, was_agreed: bool, cx: &mut Context<'_>) {
        self.slots.on_clock_adjusted(was_agreed, cx);
    }

    fn shard_times(&self) -> Times<'_> {
        Box::new(self.slots.shard_times())
    }

    fn latest_shard_time(&mut self) -> Option<UnixMillis> {
        Some(self.slots.latest_time())
    }

    fn tend(&mut self, group: GroupId, task: Task, step: &mut Step<'_>) -> Option<Poll<Answer>> {
        let answer = self.slots.shards.care(group, task, &mut step.cx)?;
        let own =
            self.slots.shards.get(group).and_then(|it| it.state.store.slots().first().copied());
        // A shard removes its garbage only through its log, and slowly while it is idle.
        let Some(own) = own.filter(|_| task == Task::Collect && answer == Answer::NotYet) else {
            return Some(Poll::Ready(answer));
        };
        // A mirror takes no entry, and the router would repeat this one until its timeout.
        if step.cx.host.is_standby()
            || self.slots.ask(step.id, own.first, Command::Tick, None, &mut step.cx).is_err()
        {
            return Some(Poll::Ready(Answer::Unusable));
        }
        self.collections.insert(step.id);
        Some(Poll::Pending)
    }

    fn examine(&self, group: GroupId, with_tail: bool, _: &Step<'_>) -> Option<Evidence> {
        self.slots.evidence(group, with_tail)
    }
}

/// Gives a call back to its sender, because its slot is in another event loop.
fn give_back<T>(call: RequestBody, step: &mut Step<'_>) -> Option<T> {
    step.answers.early.push((step.id, NodeResponse::OtherLoop(call)));
    None
}

/// The slots that the durable state of a shard owns; none if the engine has no state.
///
/// # Errors
/// If the engine cannot be read.
pub fn slots_in(engine: AnyEngine) -> Result<Option<RangeInclusive<u16>>, EngineError> {
    let store = quorate_redis::Store::open(engine)?;
    let ends =
        store.slots().first().zip(store.slots().last()).filter(|_| !store.applied().is_empty());
    Ok(ends.map(|(lowest, highest)| lowest.first.number()..=highest.last.number()))
}
