//! The replicas of etcd's keyspace come and go as the directory says, and are stepped and looked after.
//!
//! The *founders* of a new shard are the nodes that have its parent. Each waits until its replica of the parent has applied
//! the parent's last commit. From then on the keys never change there, so all founders copy the same first state. A crash in
//! between loses nothing: the parent stays in the directory until every child has committed an entry, which needs a majority
//! with a state. Any other replica begins empty, and gets its state from the shard's leader.

use std::task::Poll;

use quorate_core::{GroupId, Input, Out};
use quorate_engine::Engine;
use quorate_kv::store::applied_in;
use quorate_raft::{self as raft, Raft};

use super::RangeShard;
use super::machine::RangeStore;
use crate::directory::{Directory, ShardEntry};
use crate::effects::EffectAdapter;
use crate::node::{DEFAULT_GROUP, Node, Timer};
use crate::replica::Replica;
use crate::replica::birth::{FIRST, Opened, first_marker, remember};
use crate::replica::placing;
use crate::slots::Found;
use crate::trees::Fill;

/// At so many of its first looks, one founder of a new shard campaigns. Clients wait for the shard's first leader.
const EAGER_LOOKS: u32 = 10;

impl<E: Engine> Node<E> {
    /// Begins with the replicas that were here before the start. Where a birth was cut short, the directory has it done again.
    pub(crate) fn recover_ranges(&mut self, found: Found<E>, out: &mut Out<'_, Self>) {
        let Found { engines, mut logs } = found;
        for (group, engine) in engines {
            // If it can't be read, its replica says so.
            let has_state = !matches!(applied_in(&engine), Ok(None));
            // The log may have a part of the records of a replica that has left, and has no state yet since it came back.
            let durable = logs.remove(&group);
            let durable = durable.filter(|_| has_state || !self.slots.trees().has_mark(group));
            if has_state || durable.is_some() {
                let opened = Opened::at_start(engine, &self.ranges.config);
                self.begin_range(group, opened, durable.unwrap_or_default(), out);
            } else {
                self.shared.groups.retain(|other| *other != group);
            }
        }
        self.ranges.unread = self.ranges.replicas.values().find_map(Replica::why_unread).cloned();
    }

    /// Has replicas begin and leave as the directory says.
    pub(super) fn follow_ranges(&mut self, out: &mut Out<'_, Self>) {
        let directory = self.slots.directory().clone();
        // After a restart, root may show an older directory than replicas have come and gone by.
        if directory.version != self.slots.trees().followed() || directory.ranges().is_empty() {
            return;
        }
        let me = self.ranges.config.raft.me;
        for shard in directory.ranges().iter().chain(directory.retired()) {
            let group = shard.group();
            if shard.is_at(me)
                && !self.ranges.replicas.contains_key(&group)
                && let Some(fill) = self.first_state(&directory, shard)
                // If it fails, nothing is lost but time.
                && let Poll::Ready(Ok(engine)) = self.slots.trees().create(group, fill)
                && let Ok(opened) = Opened::at_birth(engine, &self.ranges.config)
            {
                let memory_lost = self.slots.trees().has_mark(group);
                let durable = raft::Durable { memory_lost, ..raft::Durable::default() };
                self.begin_range(group, opened, durable, out);
            }
        }
        let is_former = |group: &GroupId| {
            let raft = self.ranges.replicas[group].raft();
            directory.range(*group).is_none_or(|it| !it.is_at(me))
                && !placing::is_outdated(&self.ranges.config, raft, directory.version)
        };
        let former: Vec<GroupId> = self.ranges.replicas.keys().copied().filter(is_former).collect();
        former.into_iter().for_each(|group| self.remove_range(group, out));
    }

    /// What puts the first state into a new replica's engine; none while its parent is not ready.
    fn first_state(&mut self, directory: &Directory, shard: &ShardEntry) -> Option<Fill<E>> {
        let config = self.ranges.config.clone();
        let founders = shard.founding().map(|founding| founding.membership());
        let founders = founders.filter(|founders| founders.is_voter(config.raft.me));
        let has_mark = self.slots.trees().has_mark(shard.group());
        let (Some(parent), Some(founders), false) = (shard.parent(), founders, has_mark) else {
            return Some(Box::new(Ok));
        };
        let keys = directory.keys_of(shard.group())?;
        let root = self.shards.get_mut(&DEFAULT_GROUP)?;
        let last = root.store().ledger()?.last(parent.0);
        let part = if parent == DEFAULT_GROUP {
            root.why_unusable(&config).is_none().then(|| root.store.prepare_part(keys))??
        } else {
            let parent = self.ranges.replicas.get_mut(&parent)?;
            let is_frozen = parent.store.0.revision() >= last?
                || config.mutants().has("copies_before_the_last_commit");
            let has_state = parent.applied() >= FIRST && parent.why_unusable(&config).is_none();
            (is_frozen && has_state).then(|| parent.store.0.prepare_part(keys))??
        };
        let marker = first_marker(founders);
        Some(Box::new(move |mut engine| {
            if applied_in(&engine)?.is_none() {
                part.copy_into(&mut engine, &marker)?;
            }
            Ok(engine)
        }))
    }

    fn begin_range(
        &mut self,
        group: GroupId,
        opened: Opened<RangeStore<E>>,
        mut durable: raft::Durable,
        out: &mut Out<'_, Self>,
    ) {
        let config = self.ranges.config.clone();
        remember(opened.marker(), config.raft.me, self.slots.memory().incarnation, &mut durable);
        if !self.shared.groups.contains(&group) {
            self.shared.groups.push(group);
        }
        let mut effects = EffectAdapter { group, shared: &mut self.shared };
        let replica = RangeShard::recover(&config, durable, opened, &mut effects, out);
        self.ranges.replicas.insert(group, replica);
        self.after_range_step(group, out);
    }

    fn remove_range(&mut self, group: GroupId, out: &mut Out<'_, Self>) {
        let Some(replica) = self.ranges.replicas.remove(&group) else { return };
        for timer in [raft::Timer::Election, raft::Timer::Quorum, raft::Timer::Retry] {
            out.disarm(Timer::Group(group, timer));
        }
        // The mark comes first: without it, the log must still have all that this replica has promised.
        self.slots.trees().remove(group, replica.into_engine());
        self.shared.forget(group, out);
        self.note_sleep(&self.ranges.config.clone(), group, out);
        self.give_up_served(group, out);
    }

    /// Gives one replica an input. Returns whether there is such a replica.
    pub(crate) fn step_range(
        &mut self,
        group: GroupId,
        input: Input<Raft>,
        out: &mut Out<'_, Self>,
    ) -> bool {
        let config = self.ranges.config.clone();
        let Some(replica) = self.ranges.replicas.get_mut(&group) else { return false };
        let effects = &mut EffectAdapter { group, shared: &mut self.shared };
        let before = replica.store.0.revision();
        replica.step(&config, input, effects, out);
        if replica.store.0.revision() != before {
            // Reads may wait at any replica.
            replica.with_raft(&config, effects, out, |raft, out| raft.spread_commit(out));
        }
        self.after_range_step(group, out);
        true
    }

    fn after_range_step(&mut self, group: GroupId, out: &mut Out<'_, Self>) {
        let Some(replica) = self.ranges.replicas.get_mut(&group) else { return };
        let answered = std::mem::take(&mut replica.own.answered);
        if replica.halted().is_some() {
            self.ranges.halted = Some(group);
        }
        if replica.store.0.has_garbage() {
            self.ranges.littered.insert(group);
            self.arm_collect(out);
        }
        self.note_sleep(&self.ranges.config.clone(), group, out);
        self.answer_waiting(group, out);
        for (id, response) in answered {
            self.take_range_answer(id, &response, out);
        }
    }

    /// The regular work of one replica.
    pub(super) fn keep_up_range(&mut self, group: GroupId, out: &mut Out<'_, Self>) {
        let config = self.ranges.config.clone();
        let is_overdue = self.ranges.is_due(config.raft.request_timeout);
        let Some(replica) = self.ranges.replicas.get_mut(&group) else { return };
        let effects = &mut EffectAdapter { group, shared: &mut self.shared };
        replica.try_again(&config, effects, out);
        replica.keep_up(&config, effects, out);
        // This has the store of a quiet replica made durable.
        replica.is_at_rest();
        if is_overdue {
            replica.give_up_overdue(out);
        }
        replica.own.looks = replica.own.looks.saturating_add(1);
        let shard = self.slots.directory().range(group);
        let is_eager = replica.own.looks <= EAGER_LOOKS
            && replica.applied() == FIRST
            && replica.raft().leader(&config.raft).is_none()
            && shard.and_then(ShardEntry::preferred_leader) == Some(config.raft.me);
        if is_eager {
            self.step_range(group, Input::Fire(raft::Timer::Election), out);
        } else {
            self.after_range_step(group, out);
        }
    }

    /// Takes a step in removing the garbage of one replica. Returns whether there is more.
    pub(crate) fn collect_range_garbage(&mut self, out: &mut Out<'_, Self>) -> bool {
        let config = self.ranges.config.clone();
        // A deletion that is not written holds up watches.
        let is_urgent = |group: &&GroupId| {
            self.ranges.replicas.get(group).is_some_and(|it| it.store.0.has_unwritten_deletions())
        };
        let littered = &self.ranges.littered;
        let Some(group) = littered.iter().find(is_urgent).or(littered.first()).copied() else {
            return false;
        };
        let mut has_more = false;
        if let Some(replica) = self.ranges.replicas.get_mut(&group)
            && !replica.has_failed()
            && !replica.is_stalled()
        {
            let effects = &mut EffectAdapter { group, shared: &mut self.shared };
            match replica.store.0.collect_garbage(config.collected_at_once) {
                Ok(more) => has_more = more,
                Err(error) => replica.fail(&config, error, effects, out),
            }
        }
        if !has_more {
            self.ranges.littered.remove(&group);
        }
        self.answer_waiting(group, out);
        !self.ranges.littered.is_empty()
    }

    /// Has a replica write again what it needs of the log.
    pub(crate) fn write_range_log_again(
        &mut self,
        group: GroupId,
        bytes_max: usize,
        out: &mut Out<'_, Self>,
    ) {
        let config = self.ranges.config.clone();
        if let Some(replica) = self.ranges.replicas.get_mut(&group) {
            let effects = &mut EffectAdapter { group, shared: &mut self.shared };
            replica.write_log_again(&config, bytes_max, effects, out);
        }
    }
}
