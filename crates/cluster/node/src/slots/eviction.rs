//! Keeps the shards that are led from here within the memory limit.
//!
//! A leader has an [`Evictor`] while its store has a limit. That judges each command before it is proposed, and names the entries
//! that evict. It is asked for more whenever a command was carried out, and at the regular looks.

use quorate_core::{GroupId, Input, Out, RequestId};
use quorate_engine::Engine;
use quorate_raft as raft;
use quorate_redis::Command;
use quorate_redis::store::eviction::{Admission, Evictor, Step};

use super::requests::Origin;
use super::{SlotShard, Slots, machine};
use crate::effects::Shared;
use crate::node::Node;
use crate::service::NodeResponse;

impl<E: Engine> Slots<E> {
    /// What the leader here carries out for a command, and the name of that request; none if the command is to be sent again
    /// later.
    pub(super) fn admit(
        &mut self,
        group: GroupId,
        origin: Origin,
        command: Command,
        shared: &mut Shared,
        out: &mut Out<'_, Node<E>>,
    ) -> Option<(RequestId, Command)> {
        let (replica, now) = (self.replicas.get_mut(&group)?, self.now);
        if !replica.store.is_limited() {
            return Some((self.serve_for(group, origin), command));
        }
        if command.takes_room() && !has_caught_up(replica) {
            return None;
        }
        let evictor = replica.own.evictor.get_or_insert_with(|| Box::new(Evictor::new(now)));
        let Admission { eviction, request } = evictor.admit(&mut replica.store, now, command);
        if let Some(step) = eviction {
            self.propose_step(group, step, shared, out);
        }
        // Only now, since Raft takes requests in the order of their names.
        self.begin_step(group, origin, request?)
    }

    /// Names the request for a step, unless the evictor is gone.
    fn begin_step(
        &mut self,
        group: GroupId,
        origin: Origin,
        step: Step,
    ) -> Option<(RequestId, Command)> {
        self.replicas.get(&group)?.own.evictor.as_ref()?;
        let id = self.serve_for(group, origin);
        let evictor = self.replicas.get_mut(&group)?.own.evictor.as_mut()?;
        Some((id, evictor.begin(id.0, step)))
    }

    /// Proposes the next step towards the limit, if the shard is led from here and needs one.
    pub(super) fn make_room(
        &mut self,
        group: GroupId,
        shared: &mut Shared,
        out: &mut Out<'_, Node<E>>,
    ) {
        let (Some(replica), now) = (self.replicas.get_mut(&group), self.now) else { return };
        if !replica.store.is_limited() || !replica.raft().is_leader() {
            replica.own.evictor = None;
            return;
        }
        if !has_caught_up(replica) || replica.why_unusable(&self.config).is_some() {
            return;
        }
        let evictor = replica.own.evictor.get_or_insert_with(|| Box::new(Evictor::new(now)));
        if let Some(step) = evictor.next_step(&mut replica.store, now) {
            self.propose_step(group, step, shared, out);
        }
    }

    fn propose_step(
        &mut self,
        group: GroupId,
        step: Step,
        shared: &mut Shared,
        out: &mut Out<'_, Node<E>>,
    ) {
        let Some((id, mut command)) = self.begin_step(group, Origin::Removal, step) else { return };
        if self.level_for(group, Origin::Removal, &command).is_none() {
            // The evictor waits for an answer to each step.
            command = Command::Tick;
        }
        if self.config.mutants().has("evicts_without_the_log")
            && let Some(replica) = self.replicas.get_mut(&group)
        {
            replica.store.apply(self.now, std::mem::replace(&mut command, Command::Tick)).ok();
        }
        let request = raft::Request::Propose(machine::entry(self.now, &command));
        self.step(group, Input::Ask { id, request }, shared, out);
        // If the step fails, the next regular look makes another.
        self.busy.insert(group);
    }
}

/// Tells a replica's evictor of answers. Returns whether a command was carried out under a limit.
pub(super) fn note_answers<E: Engine>(
    replica: &mut SlotShard<E>,
    answers: &[(RequestId, NodeResponse)],
) -> bool {
    if let Some(evictor) = &mut replica.own.evictor {
        answers.iter().for_each(|(id, _)| evictor.end(id.0));
    }
    replica.store.is_limited()
        && answers.iter().any(|(_, response)| matches!(response, NodeResponse::Slot(Ok(_))))
}

/// Whether a leader has applied all entries of earlier terms. Until then its settings and its used bytes may be old.
fn has_caught_up<E: Engine>(replica: &SlotShard<E>) -> bool {
    replica.raft().log().term_at(replica.applied()) == Some(replica.raft().term())
}
