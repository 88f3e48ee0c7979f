//! Keeps the shards that are led from here within the memory limit.
//!
//! A leader has an [`Evictor`], which notes the accesses to keys. Under a limit, it also evaluates each command before it is
//! proposed, and names the entries that evict. It is asked for more whenever a command was executed, and at the ticks.

use quorate_core::{GroupId, RequestId, UnixMillis};
use quorate_multiraft::router::Origin;
use quorate_multiraft::{Context, Host};
use quorate_redis::eviction::Eviction;
use quorate_redis::extended::Extended;
use quorate_redis::store::eviction::{Admission, Evictor, Step};
use quorate_redis::{Command, SlotRange, Store, StoreLevel};

use crate::levels::store_level;
use crate::participant::knows_locks;
use crate::requests::{BACKGROUND, Purpose};
use crate::{Answer, Options, SlotShard, SlotState, Slots};

impl SlotState {
    fn evictor_and_store(
        &mut self,
        now: UnixMillis,
        options: &Options,
    ) -> (&mut Evictor, &mut Store) {
        let new = || Box::new(Evictor::new(now).within(options.access_bytes_max));
        (&mut **self.evictor.get_or_insert_with(new), &mut self.store)
    }
}

impl Slots {
    /// What the leader here executes for a command, and the name of that request; none if the command is to be sent again
    /// later.
    pub(crate) fn admit(
        &mut self,
        group: GroupId,
        origin: Origin<Purpose>,
        mut command: Command,
        cx: &mut Context<'_>,
    ) -> Option<(RequestId, Command)> {
        let (replica, now) = (self.shards.get_mut(group)?, self.now);
        replica.state.store.limit_reads(self.options.read_bytes_max);
        if let Some(evictor) = replica.state.evictor.as_mut().filter(|it| it.must_sweep()) {
            evictor.sweep(&replica.state.store, replica.state.locks.since().unwrap_or(now));
        }
        if !replica.state.store.is_limited() {
            let (evictor, store) = replica.state.evictor_and_store(now, &self.options);
            evictor.observe(store, now, &mut command);
            return Some((self.shards.accept(group, origin), command));
        }
        if command.takes_room() && !replica.has_caught_up() {
            return None;
        }
        let (evictor, store) = self.evictor(group, cx.host)?;
        let Admission { eviction, request } = evictor.admit(store, now, command);
        self.census.urgency = evictor.urgency(store).max(self.census.urgency);
        if let Some(step) = eviction {
            self.propose_step(group, step, cx);
        }
        // Only now, since Raft takes requests in the order of their names.
        self.begin_step(group, origin, request?)
    }

    /// The evictor and the store of a leader here; none without a limit.
    pub(crate) fn evictor(
        &mut self,
        group: GroupId,
        host: &Host,
    ) -> Option<(&mut Evictor, &mut Store)> {
        let state = &mut self.shards.get_mut(group).filter(|it| it.state.store.is_limited())?.state;
        let (evictor, store) = state.evictor_and_store(self.now, &self.options);
        if shares_limit(store, host) {
            evictor.share_limit(store);
        }
        Some((evictor, store))
    }

    /// Names the request for a step, unless the evictor is gone.
    fn begin_step(
        &mut self,
        group: GroupId,
        origin: Origin<Purpose>,
        step: Step,
    ) -> Option<(RequestId, Command)> {
        self.shards.get(group)?.state.evictor.as_ref()?;
        let id = self.shards.accept(group, origin);
        let evictor = self.shards.get_mut(group)?.state.evictor.as_mut()?;
        Some((id, evictor.begin(id.0, step)))
    }

    /// Proposes the next step towards the limit, if the shard is led from here and needs one.
    pub(crate) fn make_room(&mut self, group: GroupId, cx: &mut Context<'_>) {
        let (Some(replica), now) = (self.shards.get_mut(group), self.now) else { return };
        if !replica.raft().is_leader() || self.config.is_standby {
            replica.state.evictor = None;
            return;
        }
        if !replica.state.store.is_limited()
            || !replica.has_caught_up()
            || replica.why_unusable().is_some()
        {
            return;
        }
        let locked_since = replica.state.locks.since();
        let Some((evictor, store)) = self.evictor(group, cx.host) else { return };
        let step = evictor.next_step(store, now, locked_since);
        self.census.urgency = evictor.urgency(store).max(self.census.urgency);
        if let Some(step) = step {
            self.propose_step(group, step, cx);
        }
    }

    /// Ends a step that is not proposed.
    pub(crate) fn cancel_step(&mut self, group: GroupId, id: RequestId) {
        self.shards.reopen(id);
        if let Some(evictor) =
            self.shards.get_mut(group).and_then(|replica| replica.state.evictor.as_mut())
        {
            evictor.end(id.0);
        }
    }

    fn propose_step(&mut self, group: GroupId, step: Step, cx: &mut Context<'_>) {
        let Some((id, mut command)) = self.begin_step(group, BACKGROUND, step) else { return };
        if !self.shards.get_mut(group).is_some_and(|replica| spare_locked(replica, &mut command)) {
            return self.cancel_step(group, id);
        }
        if self.level_for(group, BACKGROUND, &command, cx.host).is_none() {
            // The evictor waits for an answer to each step.
            command = Command::Tick;
        }
        if self.config.mutants().has("evicts_without_the_log")
            && let Some(replica) = self.shards.get_mut(group)
        {
            replica
                .state
                .store
                .apply(self.now, std::mem::replace(&mut command, Command::Tick))
                .ok();
        }
        self.propose_command(group, id, &command, cx);
        // If the step fails, the next tick makes another.
        self.shards.wake(group);
    }
}

/// Takes locked keys out of an eviction. Returns whether the step has anything left to do.
fn spare_locked(replica: &mut SlotShard, step: &mut Command) -> bool {
    let is_known = knows_locks(replica);
    let locks = &mut replica.state.locks;
    if let Command::Extended(extended) = step.unwrapped_mut()
        && let Extended::Eviction(Eviction::Evict { victims }) = &mut **extended
    {
        victims.retain(|(key, _)| {
            is_known && locks.try_use(&Command::Delete { keys: vec![key.clone()] })
        });
        return !victims.is_empty();
    }
    if let Command::Batch(steps) | Command::Transaction(steps) = step {
        steps.retain_mut(|step| spare_locked(replica, step));
        return !steps.is_empty();
    }
    true
}

/// Whether a shard has a limit that it divides with others by a census.
pub(crate) fn shares_limit(store: &Store, host: &Host) -> bool {
    store.is_limited()
        && store.slots() != [SlotRange::ALL]
        && store.rules().max(store_level(host)) >= StoreLevel::CrossShard
}

/// Tells a replica's evictor of answers. Returns whether a command was executed under a limit.
pub(crate) fn note_answers(replica: &mut SlotShard, answers: &[(RequestId, Answer)]) -> bool {
    if let Some(evictor) = &mut replica.state.evictor {
        answers.iter().for_each(|(id, _)| evictor.end(id.0));
    }
    replica.state.store.is_limited() && answers.iter().any(|(_, response)| response.is_ok())
}
