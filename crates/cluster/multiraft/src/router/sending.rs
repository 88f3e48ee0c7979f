//! The router on the node that a client asked.

use std::time::Duration;

use quorate_core::{GroupId, NodeId, SortedSet};
use quorate_engine::EngineError;
use quorate_raft::Index;

use super::{Access, Forward, Inquiry, Outcome, Relay, Router, Sender};
use crate::activity::Activity;
use crate::directory::Kind;
use crate::erased::{AnyCommand, AnyEvent, Opaque};
use crate::host::Leader;
use crate::{Context, Failure, Host, Shards, Timer};

/// How often the router ticks in an election timeout.
const TICKS_PER_TIMEOUT: u32 = 4;

/// An attempt without an answer is *late* after each so many ticks.
const PATIENCE: u32 = 3;

/// How long each whole MiB of a write delays its repetition. A long write is usually late, and each repetition copies it twice.
const REPEAT_DELAY_PER_MIB: Duration = Duration::from_millis(125);
/// The longest such delay for each timeout of the write, so that a lost write is still repeated in time.
const REPEAT_DELAY_MAX: Duration = Duration::from_secs(2);

/// For how many election timeouts a former leader may be connected and silent before its answers are no longer awaited.
const SILENT_TIMEOUTS: u32 = 4;

/// How many nodes a request for a leader is sent to between two ticks.
const HOPS_MAX: usize = 4;

/// A request of this node.
pub(super) struct Open {
    caller: Opaque,
    command: AnyCommand,
    access: Access,
    ticks_left: u32,
    /// The attempts since the last tick.
    hops: usize,
    /// None while the request waits for the next tick.
    attempt: Option<Attempt>,
    /// The node that was last asked without being known to lead.
    guessed: Option<NodeId>,
    /// The id of the last attempt.
    last_id: Option<u64>,
}

/// Where a request was sent.
#[derive(Clone, Copy)]
struct Attempt {
    group: GroupId,
    /// The term is 0 if the receiver is not known to lead. Then it executes no write.
    to: Leader,
    ticks: u32,
    /// The command is not sent again before `ticks` has reached this.
    repeat_from: u32,
    /// Given if the log records the write: an index that was committed before it was sent.
    recorded_after: Option<Index>,
    /// Whether a node has said that it cannot give the reply.
    is_in_doubt: bool,
}

impl Open {
    fn may_have_happened(&self) -> bool {
        self.access == Access::Write && self.attempt.is_some_and(|it| it.to.term > 0)
    }

    fn is_at(&self, node: NodeId) -> bool {
        self.attempt.is_some_and(|it| it.to.node == node)
    }
}

impl Router {
    pub(crate) fn has_write_in_flight_to(&self, peer: NodeId) -> bool {
        self.open.values().any(|open| open.may_have_happened() && open.is_at(peer))
    }

    fn ids(&self, is_wanted: impl Fn(&Open) -> bool) -> Vec<u64> {
        self.open.iter().filter(|(_, open)| is_wanted(open)).map(|(id, _)| *id).collect()
    }
}

impl Shards {
    pub(crate) fn send(
        &mut self,
        caller: Opaque,
        command: AnyCommand,
        timeout: Duration,
        cx: &mut Context<'_>,
    ) {
        let ticks_left = (timeout + self.model.held_for(&command))
            .div_duration_f64(self.request_interval()) as u32;
        let access = self.model.access(&command);
        self.route(
            None,
            Open {
                caller,
                command,
                access,
                ticks_left,
                hops: 0,
                attempt: None,
                guessed: None,
                last_id: None,
            },
            cx,
        );
        cx.arm_once(Timer::Requests, self.request_interval());
    }

    /// How many requests of [`send`](crate::TypedShards::send) have not finished.
    pub fn in_flight(&self) -> usize {
        self.router.open.len()
    }

    /// Names the replica to ask first with [`Access::AnyReplica`], unless this node has one.
    pub fn prefer(&mut self, group: GroupId, node: NodeId) {
        self.router.preferred.insert(group, node);
    }

    /// Tries again the requests that wait for a tick or have lost their shard, because [`crate::Model::locate`] may know more
    /// now.
    pub fn route_waiting(&mut self, cx: &mut Context<'_>) {
        let has_no_shard = |open: &Open| {
            open.access != Access::Write
                && self.model.locate(&open.caller, cx.host.directory(), self).is_none()
        };
        for id in self.router.ids(|open| open.attempt.is_none() || has_no_shard(open)) {
            self.router.open.entry(id).and_modify(|open| open.hops = 0);
            self.route_again(id, cx);
        }
    }

    fn request_interval(&self) -> Duration {
        self.config.raft.election_timeout / TICKS_PER_TIMEOUT
    }

    fn end(&mut self, id: u64, failure: Failure) {
        if let Some(open) = self.router.open.remove(&id) {
            self.events.push_back(AnyEvent::Finished(open.caller, Err(failure)));
        }
    }

    /// Makes the next attempt. A write certainly has not happened. Other requests keep their id, so that a late reply counts.
    fn route_again(&mut self, id: u64, cx: &mut Context<'_>) {
        if let Some(open) = self.router.open.remove(&id) {
            self.route(Some(id).filter(|_| open.access != Access::Write), open, cx);
        }
    }

    fn route(&mut self, id: Option<u64>, mut open: Open, cx: &mut Context<'_>) {
        let Some(group) = self.model.locate(&open.caller, cx.host.directory(), self) else {
            return self.events.push_back(AnyEvent::Finished(open.caller, Err(Failure::NoShard)));
        };
        // A leader tells repeated writes by their ids, so only one loop of a node may send to a shard.
        let is_elsewhere = self.kind == Kind::SLOTS && cx.host.is_in_other_loop(group);
        if is_elsewhere && cx.host.directory().shard(group).is_some() {
            self.model.take_back(&mut open.caller, &open.command);
            return self.events.push_back(AnyEvent::Finished(open.caller, Err(Failure::NoShard)));
        }
        self.router.last_open += 1;
        let (id, me) = (id.unwrap_or(self.router.last_open), self.config.raft.me);
        open.attempt = self.choose(id, group, &open, cx.host).filter(|_| !is_elsewhere).map(|to| {
            open.hops += 1;
            open.guessed = Some(to.node).filter(|_| to.term == 0).or(open.guessed);
            let is_recorded =
                open.access == Access::Write && to.node != me && to.term > 0 && cx.host.has_level();
            let recorded_after =
                is_recorded.then(|| self.commit_of(group).max(cx.host.leaders.commit(group)));
            Attempt { group, to, ticks: 0, repeat_from: 0, recorded_after, is_in_doubt: false }
        });
        if open.attempt.is_none()
            && let Some(failure) = self.why_lost(group, cx.host)
        {
            return self.events.push_back(AnyEvent::Finished(open.caller, Err(failure)));
        }
        let (earlier, to) = (open.last_id.replace(id), open.attempt.map(|it| it.to.node));
        cx.host.tell(Activity::Routes { id, earlier, group, to });
        let is_local = open.is_at(me);
        if is_local {
            let sender = Sender { node: me, run: 0, id, settled_below: 0, recorded_in: None };
            let command = open.command.clone();
            self.events.push_back(AnyEvent::Request { group, sender, command });
        }
        self.router.open.insert(id, open);
        if !is_local {
            self.forward(id, cx.host);
        }
    }

    /// Why it is of no use to wait for a shard: its only replica is here, and is damaged.
    fn why_lost(&self, group: GroupId, host: &Host) -> Option<Failure> {
        let replica = self.get(group).filter(|it| it.why_unusable().is_some())?;
        let why = replica.why_unservable()?;
        let what = format!("the only replica of shard {}", group.0);
        (host.directory().replicas_of(group) == [self.config.raft.me])
            .then_some(Failure::Storage(EngineError::Corrupt { what, why }))
    }

    /// The node for the next attempt; none if the request is to wait.
    fn choose(&self, id: u64, group: GroupId, open: &Open, host: &Host) -> Option<Leader> {
        if host.is_between_points() {
            return None;
        }
        let (me, needs_leader) = (self.config.raft.me, open.access != Access::AnyReplica);
        // A stopping leader may be gone before it answers, so a write waits for the next one.
        let leader = self.leader_of(group, host).filter(|it| {
            it.node == me || !host.peers().is_stopping(it.node) || open.access == Access::Read
        });
        if needs_leader && (leader.is_some() || open.hops >= HOPS_MAX) {
            return leader.filter(|_| open.hops < HOPS_MAX);
        }
        let mut nodes = host.directory().replicas_of(group);
        nodes.retain(|node| *node != me || !needs_leader);
        // A node that has stopped would not say that it does not lead, so the request would wait until it is late.
        let has_stopped =
            |node: &NodeId| host.peers().is_stopping(*node) && !host.peers().is_connected(*node);
        if needs_leader {
            nodes.retain(|node| !has_stopped(node));
        }
        let place_of = |node| nodes.iter().position(|other| *other == node);
        let first = self.router.preferred.get(&group).copied().or(leader.map(|it| it.node));
        // A replica that is leaving may get no entries any more.
        let stays = |_: &usize| {
            host.directory().shard(group).is_some_and(|it| it.nodes().any(|node| node == me))
        };
        let place = match open.guessed {
            Some(last) => place_of(last).map_or(0, |place| place + 1),
            None => place_of(me).filter(stays).or(first.and_then(place_of)).unwrap_or(id as usize),
        };
        let node = *nodes.get(place % nodes.len().max(1))?;
        (needs_leader || open.hops < nodes.len()).then_some(Leader { node, term: 0 })
    }

    fn forward(&mut self, id: u64, host: &mut Host) {
        let interval = self.request_interval();
        let settled_below = self.router.open.keys().next().copied().unwrap_or(id);
        let Some(Open { command, access, attempt: Some(attempt), .. }) =
            self.router.open.get_mut(&id)
        else {
            return;
        };
        if attempt.ticks < attempt.repeat_from {
            return;
        }
        let forward = Forward {
            id,
            run: host.root().run,
            settled_below,
            group: attempt.group,
            term: attempt.to.term,
            is_recorded: attempt.recorded_after.is_some(),
            // A request for any replica names the state that it needs.
            point: host.point_time().filter(|_| *access != Access::AnyReplica),
            command: self.model.encode_command(command),
        };
        let timeouts = quorate_raft::Config::timeouts_for(forward.command.len());
        let mib = (forward.command.len() >> 20) as u32;
        let delay = (REPEAT_DELAY_MAX * timeouts).min(REPEAT_DELAY_PER_MIB * mib);
        attempt.repeat_from = attempt.ticks + delay.div_duration_f64(interval) as u32;
        // The answer must not be taken for that to a request of a later run.
        host.outbox.push_relay(
            attempt.to.node,
            host.root().is_run_durable,
            Relay::Forward(forward),
        );
    }

    /// Asks what became of an attempt: all replicas for a write, the receiver for a read.
    fn inquire(
        &mut self,
        id: u64,
        Attempt { group, to, recorded_after, .. }: Attempt,
        cx: &mut Context<'_>,
    ) {
        let inquiry = Inquiry { id, run: cx.host.root().run, group, term: to.term, recorded_after };
        let nodes = match recorded_after {
            Some(_) => cx.host.directory().replicas_of(group),
            None => vec![to.node],
        };
        let me = self.config.raft.me;
        if recorded_after.is_some()
            && let Some(outcome) = self.verdict(me, &inquiry)
        {
            return self.on_outcome(me, id, outcome.and_then(|it| self.model.decode_reply(it)), cx);
        }
        for node in nodes.into_iter().filter(|node| *node != me) {
            cx.host.outbox.push_relay(node, cx.host.root().is_run_durable, Relay::Inquiry(inquiry));
        }
    }

    /// A node has said what became of a request.
    pub(super) fn on_outcome(
        &mut self,
        from: NodeId,
        id: u64,
        outcome: Outcome<Opaque>,
        cx: &mut Context<'_>,
    ) {
        if let Outcome::Reply(reply) = outcome {
            let Some(mut open) = self.router.open.remove(&id) else { return };
            return match self.model.is_redirect(&mut open.caller, &reply) {
                true => self.route(None, open, cx),
                false => self.events.push_back(AnyEvent::Finished(open.caller, Ok(reply))),
            };
        }
        let Some(Open { attempt: Some(attempt), access, .. }) = self.router.open.get(&id) else {
            return;
        };
        let (Attempt { group, to, recorded_after, .. }, access) = (*attempt, *access);
        if from != to.node && recorded_after.is_none() {
            // It concerns an earlier attempt.
            return;
        }
        if matches!(outcome, Outcome::NotLeader { .. } | Outcome::Unknown) {
            cx.host.leaders.doubt(group, to);
        }
        match outcome {
            Outcome::Overloaded => self.end(id, Failure::Overloaded),
            Outcome::NoSpace => self.end(id, Failure::NoSpace),
            Outcome::Damaged => {
                let what = format!("the only replica of shard {}", group.0);
                let why = "`quorate doctor` names the place".into();
                self.end(id, Failure::Storage(EngineError::Corrupt { what, why }));
            }
            _ if access == Access::AnyReplica => self.route_again(id, cx),
            Outcome::NotLeader { leader, term } => {
                // Whether this node leads is for its replica to say.
                if leader != Some(self.config.raft.me) && from != self.config.raft.me {
                    cx.host.leaders.note(group, leader, term);
                }
                self.route_again(id, cx);
            }
            Outcome::ReplyLost if from == to.node || self.is_silent(to.node, cx.host) => {
                self.end(id, Failure::ReplyLost)
            }
            Outcome::Unknown | Outcome::ReplyLost if recorded_after.is_some() => {
                let attempt = self.router.open.get_mut(&id).and_then(|it| it.attempt.as_mut());
                attempt.into_iter().for_each(|attempt| attempt.is_in_doubt = true);
            }
            Outcome::Unknown if access == Access::Write => self.end(id, Failure::Unknown),
            // A write comes here only after `NotNow`. The other cases are listed so that no new outcome repeats a write by
            // default.
            Outcome::NotNow | Outcome::Unknown | Outcome::ReplyLost | Outcome::Reply(_) => {
                self.router.open.entry(id).and_modify(|open| open.hops = HOPS_MAX);
                self.route_again(id, cx);
            }
        }
    }

    /// Leaders know the writes that this node has sent by its former run, and would take them for new ones.
    pub(crate) fn on_new_run(&mut self, cx: &mut Context<'_>) {
        let is_forwarded = |open: &Open| open.attempt.is_some() && !open.is_at(self.config.raft.me);
        for id in self.router.ids(is_forwarded) {
            match self.router.open.get(&id).is_some_and(Open::may_have_happened) {
                true => self.end(id, Failure::Unknown),
                false => self.route_again(id, cx),
            }
        }
    }

    /// Tries again the requests that wait, follows up on those without an answer, and gives up those whose time is up.
    pub(crate) fn tick_requests(&mut self, cx: &mut Context<'_>) {
        let mut late_shards = SortedSet::new();
        for id in self.router.ids(|_| true) {
            let Some(open) = self.router.open.get_mut(&id) else { continue };
            let is_over = open.ticks_left == 0;
            (open.ticks_left, open.hops) = (open.ticks_left.saturating_sub(1), 0);
            // A leader here answers every request that it was given.
            if open.is_at(self.config.raft.me) && open.access != Access::AnyReplica {
                continue;
            }
            open.attempt.iter_mut().for_each(|attempt| attempt.ticks += 1);
            let (access, may_have_happened) = (open.access, open.may_have_happened());
            let (attempt, held_for) = (open.attempt, self.model.held_for(&open.command));
            match attempt {
                _ if is_over && may_have_happened => self.end(id, Failure::Unknown),
                _ if is_over => self.end(id, Failure::Unavailable),
                None => self.route_again(id, cx),
                Some(attempt) => {
                    let is_late = attempt.ticks.is_multiple_of(PATIENCE)
                        && !self.may_be_held(attempt, held_for, cx.host);
                    if is_late {
                        cx.host.leaders.doubt(attempt.group, attempt.to);
                        self.router.preferred.remove(&attempt.group);
                        late_shards.insert(attempt.group);
                    }
                    self.follow_up(id, access, attempt, is_late, cx);
                }
            }
        }
        late_shards.into_iter().for_each(|group| self.find_leader(group, cx.host));
        if !self.router.open.is_empty() {
            cx.arm_once(Timer::Requests, self.request_interval());
        }
    }

    /// Whether the receiver of a long poll may still be holding it.
    fn may_be_held(
        &self,
        Attempt { group, to, ticks, .. }: Attempt,
        held_for: Duration,
        host: &Host,
    ) -> bool {
        self.request_interval() * ticks.saturating_sub(PATIENCE) < held_for
            && host.peers().is_connected(to.node)
            && self.leader_of(group, host).is_none_or(|it| to.term == 0 || it.term <= to.term)
    }

    fn follow_up(
        &mut self,
        id: u64,
        access: Access,
        attempt: Attempt,
        is_late: bool,
        cx: &mut Context<'_>,
    ) {
        let Attempt { group, to, .. } = attempt;
        let leader = self.leader_of(group, cx.host).filter(|it| it.term > to.term);
        let is_replaced = leader.is_some_and(|it| it.node != to.node);
        let is_worth_waiting = || {
            cx.host.peers().is_connected(to.node)
                && attempt.ticks <= SILENT_TIMEOUTS * TICKS_PER_TIMEOUT
                && self
                    .router
                    .open
                    .get(&id)
                    .is_some_and(|open| self.model.may_be_slow(&open.command))
        };
        match access {
            Access::Write if attempt.recorded_after.is_some() => {
                if is_late && leader.is_none() && !attempt.is_in_doubt {
                    self.forward(id, cx.host);
                }
                if is_late || leader.is_some() || attempt.is_in_doubt {
                    self.inquire(id, attempt, cx);
                }
            }
            Access::Write
                if to.term > 0
                    && is_replaced
                    && attempt.ticks > 2 * PATIENCE
                    && self.is_silent(to.node, cx.host) =>
            {
                self.end(id, Failure::Unknown)
            }
            Access::Read if is_replaced && !is_worth_waiting() => self.route_again(id, cx),
            _ if !is_late => {}
            Access::Write if to.term > 0 => self.forward(id, cx.host),
            Access::Read
                if cx.host.has_level()
                    && (to.term > 0 || leader.is_some_and(|it| it.node == to.node)) =>
            {
                self.inquire(id, attempt, cx)
            }
            _ => self.route_again(id, cx),
        }
    }

    fn is_silent(&self, node: NodeId, host: &Host) -> bool {
        !host.peers().was_heard_within(node, self.config.raft.election_timeout * SILENT_TIMEOUTS)
    }
}
