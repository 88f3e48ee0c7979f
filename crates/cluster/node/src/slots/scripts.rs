//! Requests with scripts: the leader evaluates them once, and replicates what they wrote.
//!
//! 1. A script waits until the leader has applied its whole log. Writes that arrive meanwhile wait too, so scripts don't starve.
//! 2. The leader evaluates all scripts that wait, as one *round*, and takes their writes back.
//! 3. It proposes these writes as one entry, which names the last index that the scripts saw. The other writes follow.
//! 4. The entry takes effect only if it has the next index. Then the state is exactly the one that the scripts saw, and the
//!    clients get their replies. If another leader, a split or a change of members came between, they are evaluated again.
//!
//! A round that wrote nothing has an entry too. It proves that the state was the newest one.
//!
//! Scripts run on the event loop. Their time is limited, and after a long round the loop sends its heartbeats before the next.

use std::collections::VecDeque;
use std::time::Duration;

use quorate_core::{GroupId, Input, Out, RequestId};
use quorate_engine::Engine;
use quorate_raft as raft;
use quorate_redis::{Command, Reply};

use super::requests::Origin;
use super::{Slots, machine};
use crate::effects::Shared;
use crate::error::Error;
use crate::node::{Node, Timer};
use crate::service::NodeResponse;

/// For how many regular looks a request is held. Then its sender looks for another way.
const LOOKS_MAX: u32 = 20;
/// For how long an event loop evaluates nothing after it has used its time.
const PAUSE: Duration = Duration::from_millis(1);

/// What a leader has for the scripts of its shard.
#[derive(Default)]
pub(super) struct Scripts {
    /// Requests with scripts that wait for a round.
    calls: VecDeque<Held>,
    /// Other writes that wait behind them.
    writes: VecDeque<Held>,
    /// The round whose entry is proposed.
    proposed: Option<Proposed>,
    /// The write that was proposed last. Raft may not have put it into the log yet.
    pub(super) last_write: Option<RequestId>,
}

struct Held {
    id: RequestId,
    command: Command,
    looks: u32,
}

struct Proposed {
    /// The requests, and their replies if the entry takes effect.
    calls: Vec<(Held, Reply)>,
    /// What the scripts were answered to their writes.
    written: Vec<Option<Reply>>,
}

/// How an event loop shares its time between scripts and everything else.
#[derive(Default)]
pub(super) struct Pace {
    /// How long scripts have run since the last pause.
    spent: Duration,
    /// The shards that wait for the end of the pause, the longest waiting first.
    paused: VecDeque<GroupId>,
}

impl<E: Engine> Slots<E> {
    /// How long a round may run. With a heartbeat interval before it, that is well within an election timeout.
    fn script_time_max(&self) -> Duration {
        self.config.raft.election_timeout * 2 / 5
    }

    /// Holds a request back if it has a script, or is a write behind one.
    pub(super) fn hold(
        &mut self,
        group: GroupId,
        id: RequestId,
        command: &Command,
        shared: &mut Shared,
        out: &mut Out<'_, Node<E>>,
    ) -> bool {
        let Some(replica) = self.replicas.get_mut(&group) else { return false };
        let scripts = &mut replica.own.scripts;
        let is_full = scripts.calls.len() + scripts.writes.len() >= self.config.raft.requests_max;
        let queue = if command.has_call() {
            &mut scripts.calls
        } else if command.is_read() || scripts.calls.is_empty() {
            return false;
        } else {
            &mut scripts.writes
        };
        if is_full {
            let refused = replica.refused(Error::TooManyRequests);
            replica.own.answered.push((id, refused));
            self.take_answers(group, shared, out);
        } else {
            queue.push_back(Held { id, command: command.clone(), looks: 0 });
            self.busy.insert(group);
            self.begin_round(group, shared, out);
        }
        true
    }

    /// Evaluates the scripts that wait, if the store has caught up with the log.
    pub(super) fn begin_round(
        &mut self,
        group: GroupId,
        shared: &mut Shared,
        out: &mut Out<'_, Node<E>>,
    ) {
        let Some(replica) = self.replicas.get(&group) else { return };
        let scripts = &replica.own.scripts;
        if scripts.calls.is_empty() && scripts.writes.is_empty() {
            return;
        }
        if !replica.raft().is_leader() || replica.why_unusable(&self.config).is_some() {
            return self.refuse_held(group, 0, shared, out);
        }
        let is_under_way = |id| self.requests.is_served(id) && !replica.own.feeds.holds(id);
        let is_behind = scripts.last_write.is_some_and(is_under_way)
            || replica.applied() != replica.raft().log().last_index();
        if scripts.proposed.is_some()
            || (is_behind && !self.config.mutants().has("applies_stale_scripts"))
        {
            return;
        }
        if self.pace.spent > self.script_time_max() / 16 {
            if self.pace.paused.is_empty() {
                out.arm(Timer::Scripts, PAUSE..PAUSE);
            }
            if !self.pace.paused.contains(&group) {
                self.pace.paused.push_back(group);
            }
            return;
        }
        let round = self.evaluate(group);
        let Some(replica) = self.replicas.get_mut(&group) else { return };
        let writes = std::mem::take(&mut replica.own.scripts.writes);
        if let Some(request) = round {
            let id = self.serve_for(group, Origin::Scripts);
            self.step(group, Input::Ask { id, request }, shared, out);
        }
        for Held { id, command, .. } in writes {
            // Raft takes proposals only in the order of their names.
            let Some(origin) = self.requests.withdraw(id) else { continue };
            let replica = self.replicas.get_mut(&group);
            if let Some(evictor) = replica.and_then(|replica| replica.own.evictor.as_mut()) {
                evictor.end(id.0);
            }
            let id = self.serve_for(group, origin);
            let request = raft::Request::Propose(machine::entry(self.now, &command));
            self.step(group, Input::Ask { id, request }, shared, out);
        }
        self.take_answers(group, shared, out);
    }

    /// Evaluates a round, and returns the proposal of its entry. None if no script waits, or if they were refused.
    fn evaluate(&mut self, group: GroupId) -> Option<raft::Request> {
        let time_max = self.script_time_max();
        let replica = self.replicas.get_mut(&group)?;
        let is_full = replica.upkeep.is_full();
        let calls = &mut replica.own.scripts.calls;
        calls.front()?;
        // With a full disk each request has a round of its own, so that those which only remove data go through.
        let count = if is_full { 1 } else { calls.len() };
        let requests = calls.iter().take(count).map(|held| &held.command);
        let round = match self.config.evaluator {
            Some(evaluator) => {
                replica.store.evaluate(self.now, requests, evaluator, time_max).map_err(Error::from)
            }
            None => Err(Error::Unsupported("this node runs no scripts")),
        };
        self.pace.spent += round.as_ref().map_or(Duration::ZERO, |round| round.spent);
        let error = match round {
            Ok(round) if is_full && round.writes.iter().any(Command::takes_room) => Error::NoSpace,
            Ok(round) => {
                let calls = calls.drain(..round.replies.len()).zip(round.replies).collect();
                replica.own.scripts.proposed = Some(Proposed { calls, written: round.written });
                let writes = Command::Transaction(round.writes);
                let entry = machine::round_entry(replica.applied(), round.at, &writes);
                return Some(raft::Request::Propose(entry));
            }
            Err(error) => error,
        };
        let refused: Vec<Held> = calls.drain(..count).collect();
        let response = replica.refused(error);
        replica.own.answered.extend(refused.into_iter().map(|held| (held.id, response.clone())));
        None
    }

    /// The entry of a round was applied, or Raft has given it up.
    pub(super) fn end_round(
        &mut self,
        group: GroupId,
        response: NodeResponse,
        shared: &mut Shared,
        out: &mut Out<'_, Node<E>>,
    ) {
        let Some(replica) = self.replicas.get_mut(&group) else { return };
        let receipts = std::mem::take(&mut replica.own.feeds.of_round);
        let Some(Proposed { calls, written }) = replica.own.scripts.proposed.take() else { return };
        let is_as_seen = |replies: &[Reply]| {
            let is_same =
                |(reply, seen): (_, &Option<Reply>)| seen.iter().all(|seen| seen == reply);
            replies.len() == written.len() && replies.iter().zip(&written).all(is_same)
        };
        let failure = match response {
            NodeResponse::Slot(Ok(Reply::List(replies))) if is_as_seen(&replies) => None,
            NodeResponse::Slot(Ok(Reply::Missing)) => {
                for (held, _) in calls.into_iter().rev() {
                    replica.own.scripts.calls.push_front(held);
                }
                self.busy.insert(group);
                return;
            }
            // The writes did something else than the scripts saw, so their replies may be wrong.
            NodeResponse::Slot(Ok(_)) => Some(replica.refused(Error::TimedOut)),
            failure => Some(failure),
        };
        for (held, reply) in calls {
            let response = failure.clone().unwrap_or(NodeResponse::Slot(Ok(reply)));
            replica.own.feeds.note(held.id, receipts.clone());
            replica.own.answered.push((held.id, response));
        }
        self.take_answers(group, shared, out);
    }

    /// The pause is over.
    pub(crate) fn resume_scripts(&mut self, shared: &mut Shared, out: &mut Out<'_, Node<E>>) {
        for group in std::mem::take(&mut self.pace).paused {
            self.begin_round(group, shared, out);
        }
    }

    /// Refuses the requests that were held for long. Returns whether there are others.
    pub(super) fn age_held(
        &mut self,
        group: GroupId,
        shared: &mut Shared,
        out: &mut Out<'_, Node<E>>,
    ) -> bool {
        let Some(replica) = self.replicas.get_mut(&group) else { return false };
        let Scripts { calls, writes, .. } = &mut replica.own.scripts;
        if calls.is_empty() && writes.is_empty() {
            return false;
        }
        calls.iter_mut().chain(writes).for_each(|held| held.looks += 1);
        self.refuse_held(group, LOOKS_MAX, shared, out);
        self.begin_round(group, shared, out);
        true
    }

    /// Answers that the requests which were held for so many looks did not happen.
    fn refuse_held(
        &mut self,
        group: GroupId,
        looks: u32,
        shared: &mut Shared,
        out: &mut Out<'_, Node<E>>,
    ) {
        let Some(replica) = self.replicas.get_mut(&group) else { return };
        let refused = replica.refused(Error::NoLeader);
        for queue in [&mut replica.own.scripts.calls, &mut replica.own.scripts.writes] {
            while let Some(held) = queue.pop_front_if(|held| held.looks >= looks) {
                replica.own.answered.push((held.id, refused.clone()));
            }
        }
        self.take_answers(group, shared, out);
    }
}
