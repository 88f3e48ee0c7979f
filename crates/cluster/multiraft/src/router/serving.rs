//! The router on the node whose replica executes a request.

use std::any::Any;

use bytes::Bytes;
use quorate_core::{GroupId, Input, NodeId, RequestId};
use quorate_raft::{Index, Timer};

use super::relay::Arrival;
use super::sessions::{Header, Recorded};
use super::{Access, Forward, Inquiry, Origin, Outcome, Relay, Sender};
use crate::activity::Activity;
use crate::erased::{AnyEvent, Opaque};
use crate::{Context, Failure, Host, Replica, Shards};

/// The longest reply that is sent to another node. A longer message would break the connection, for all shards.
const REPLY_BYTES_MAX: usize = 240 << 20;
/// The same below [`LONG_REPLIES_LEVEL`], where a member may take only shorter messages.
const EARLIER_REPLY_BYTES_MAX: usize = 60 << 20;
const LONG_REPLIES_LEVEL: u64 = 19;
/// The feature level from which on all members know [`Outcome::Damaged`].
const DAMAGED_LEVEL: u64 = 21;

/// How the other replicas learn the replies to an entry, in case the leader dies before it has answered.
pub enum Replies<'a, R> {
    /// Every replica gets the same reply when it applies the entry.
    Applied,
    /// The reply depends on the leader's memory, and is lost with it.
    LeaderOnly,
    /// The leader has evaluated these requests beforehand. The entry carries their replies, and the model must let it take
    /// effect only at this index.
    Evaluated(Index, &'a [(RequestId, R)]),
}

impl Shards {
    /// Whether the replica here can execute a command now.
    pub fn can_serve(&self, group: GroupId, access: Access) -> bool {
        let replica = self.get(group).filter(|_| !self.replaced.contains(&group));
        let replica = replica.filter(|it| !it.is_between_points());
        replica.filter(|it| it.why_unusable().is_none()).is_some_and(|it| match access {
            // A leader that is removing itself would not learn the outcome.
            Access::Write => {
                it.raft.is_leader()
                    && (!it.is_throttled || it.memory.is_waiting())
                    && it.raft.membership().members.contains_key(&self.config.raft.me)
            }
            Access::Read => it.raft.is_leader(),
            Access::AnyReplica => it.applied() >= crate::FIRST_INDEX && !it.is_stalled(),
        })
    }

    /// The same for a request of the router, whose sender repeats it after a refusal.
    ///
    /// A leader that hands a shard over in order to leave it takes no write, because it may never learn the outcome.
    pub(crate) fn may_take(&self, group: GroupId, access: Access, host: &Host) -> bool {
        let me = self.config.raft.me;
        let is_leaving = || {
            self.get(group).is_some_and(|it| it.raft.is_transferring_leadership())
                && host.directory().shard(group).is_some_and(|it| it.nodes().all(|node| node != me))
        };
        self.can_serve(group, access)
            && !host.is_between_points()
            && !(access == Access::Write && is_leaving())
    }

    /// Whether a shard's only replica is here, can execute a command now, and has applied all that is committed.
    pub fn is_alone_here(&self, group: GroupId, access: Access, host: &Host) -> bool {
        let is_current = |it: &Replica| {
            it.raft.membership().members.len() == 1
                && it.raft.committed_membership().members.len() == 1
                && it.has_caught_up()
                && it.applied() == it.raft.commit()
                && it.storage_trouble().is_none()
                && !it.keeps_damage()
        };
        self.can_serve(group, access)
            && self.get(group).is_some_and(is_current)
            && host.directory().shard(group).is_some_and(|it| !it.is_moving())
    }

    /// Gives a leader's proposals to the loop's log now, and not at the end of the batch. Returns whether the last entry is
    /// that of this request.
    pub fn append_now(&mut self, group: GroupId, id: RequestId, cx: &mut Context<'_>) -> bool {
        let me = self.config.raft.me;
        let append = |replica: &mut Replica, cx: &mut Context<'_>| {
            let before = replica.raft.log().last_index();
            replica.step(Input::Fire(Timer::Batch), cx);
            let log = replica.raft.log();
            let origin = log.get(log.last_index()).and_then(|entry| entry.origin);
            log.last_index() > before && origin.is_some_and(|it| (it.node, it.request) == (me, id))
        };
        self.with(group, cx, append) == Some(true)
    }

    pub(crate) fn accept(&mut self, group: GroupId, origin: Origin<Opaque>) -> RequestId {
        self.router.last_accepted += 1;
        let id = RequestId(self.router.last_accepted);
        self.router.accepted.insert(id, (group, origin));
        *self.router.accepted_counts.entry(group).or_default() += 1;
        id
    }

    /// Whether a replica here has accepted a request, and has not answered it.
    pub fn has_open_request(&self, group: GroupId) -> bool {
        self.router.accepted_counts.contains_key(&group)
    }

    /// Gives a new id to an accepted request that has waited while later ones were proposed.
    pub fn accept_again(&mut self, id: RequestId) -> Option<RequestId> {
        let (group, origin) = self.take_accepted(id)?;
        Some(self.accept(group, origin))
    }

    pub(crate) fn reopen(&mut self, id: RequestId) -> Option<Origin<Opaque>> {
        self.take_accepted(id).map(|(_, origin)| origin)
    }

    pub(crate) fn origin(&self, id: RequestId) -> Option<Origin<&Opaque>> {
        Some(match &self.router.accepted.get(&id)?.1 {
            Origin::Router(sender) => Origin::Router(*sender),
            Origin::Own(purpose) => Origin::Own(purpose),
        })
    }

    pub(crate) fn own_purposes(&self) -> impl Iterator<Item = &Opaque> {
        self.router.accepted.values().filter_map(|(_, origin)| match origin {
            Origin::Own(purpose) => Some(purpose),
            Origin::Router(_) => None,
        })
    }

    pub(crate) fn propose(
        &mut self,
        group: GroupId,
        id: RequestId,
        payload: Bytes,
        replies: Replies<'_, &dyn Any>,
        cx: &mut Context<'_>,
    ) {
        let sender = |id| match self.origin(id)? {
            Origin::Router(sender) => Some(sender),
            Origin::Own(_) => None,
        };
        // Under the next leader, this node would answer from a memory that is no longer the leader's.
        let binds = cx.host.has_level()
            && (self.model.binds_to_term() || matches!(replies, Replies::LeaderOnly))
            && !self.config().mutants().has("binds_no_entry_to_its_term");
        let term = self
            .get(group)
            .filter(|it| binds || it.state.requires_term())
            .map(|_| self.leads_in(group).unwrap_or(0));
        if cx.host.is_observed() {
            self.tell_whom(group, id, cx.host);
            if let Replies::Evaluated(_, replies) = replies {
                replies.iter().for_each(|(id, _)| self.tell_whom(group, *id, cx.host));
            }
        }
        let header = match replies {
            Replies::Applied => Header::of(sender(id), false),
            Replies::LeaderOnly => Header::of(sender(id), true),
            Replies::Evaluated(index, replies) => {
                let replies = replies.iter().filter_map(|(id, reply)| Some((sender(*id)?, *reply)));
                Header::evaluated(index, replies, self.model.reply_encoder())
            }
        };
        self.with(group, cx, |replica, cx| {
            replica.propose(id, header.bound_to(term).before(payload), cx)
        });
    }

    pub(crate) fn read(
        &mut self,
        group: GroupId,
        id: RequestId,
        query: Opaque,
        cx: &mut Context<'_>,
    ) {
        if cx.host.is_observed() {
            self.tell_whom(group, id, cx.host);
        }
        self.with(group, cx, |replica, cx| replica.read_any(id, query, cx));
    }

    /// Tells the observer for whom a replica is about to propose or read.
    fn tell_whom(&self, group: GroupId, id: RequestId, host: &mut Host) {
        if let Some(Origin::Router(Sender { node, id, .. })) = self.origin(id)
            && self.get(group).is_some()
        {
            host.tell(Activity::Serves { node, id });
        }
    }

    pub(crate) fn take_accepted(&mut self, id: RequestId) -> Option<(GroupId, Origin<Opaque>)> {
        let (group, origin) = self.router.accepted.remove(&id)?;
        match self.router.accepted_counts.get_mut(&group) {
            Some(count) if *count > 1 => *count -= 1,
            _ => _ = self.router.accepted_counts.remove(&group),
        }
        Some((group, origin))
    }

    pub(crate) fn answer(
        &mut self,
        group: GroupId,
        Sender { node, run, id, .. }: Sender,
        result: Result<Opaque, Failure>,
        cx: &mut Context<'_>,
    ) {
        let outcome = match result {
            Ok(reply) => Outcome::Reply(reply),
            Err(Failure::Unknown) => Outcome::Unknown,
            Err(Failure::ReplyLost) => Outcome::ReplyLost,
            Err(Failure::Overloaded) => Outcome::Overloaded,
            Err(Failure::NoSpace) => Outcome::NoSpace,
            Err(Failure::Storage(error))
                if error.is_damage()
                    && self.get(group).is_some_and(|it| it.keeps_damage())
                    && (node == self.config.raft.me
                        || u64::from(cx.host.root().level) >= DAMAGED_LEVEL) =>
            {
                Outcome::Damaged
            }
            // The router repeats the request after these, so none of them may have happened.
            Err(
                Failure::Unavailable
                | Failure::NoShard
                | Failure::Fenced
                | Failure::Storage(_)
                | Failure::Unsupported(_),
            ) => match self.leads_in(group) {
                Some(_) => Outcome::NotNow,
                None => self.not_leader(group),
            },
        };
        if node == self.config.raft.me {
            return self.on_outcome(node, id, outcome, cx);
        }
        self.router.executing.remove(&(node, run, id));
        let has_level = u64::from(cx.host.root().level) >= LONG_REPLIES_LEVEL;
        let bytes_max = if has_level { REPLY_BYTES_MAX } else { EARLIER_REPLY_BYTES_MAX };
        let encode = self.model.reply_encoder();
        let encode = |reply: Opaque| Some(encode(&*reply.0)).filter(|it| it.len() <= bytes_max);
        self.tell(group, (node, run, id), outcome.and_then(encode), cx.host);
    }

    /// A replica is gone, and answers none of the requests that it had accepted.
    pub(crate) fn give_up_accepted(&mut self, group: GroupId, cx: &mut Context<'_>) {
        self.router.accepted_counts.remove(&group);
        let accepted = self.router.accepted.extract_if(.., |_, (of, _)| *of == group);
        for (_, (_, origin)) in accepted.collect::<Vec<_>>() {
            if let Origin::Router(sender) = origin {
                self.answer(group, sender, Err(Failure::Unknown), cx);
            }
        }
    }

    pub(crate) fn on_relay(&mut self, from: NodeId, relay: Relay, cx: &mut Context<'_>) {
        match relay {
            // The answer to a request that is being executed will follow.
            Relay::Forward(Forward { id, run, .. }) | Relay::Inquiry(Inquiry { id, run, .. })
                if self.router.executing.contains(&(from, run, id)) => {}
            // The sender may combine this reply with those of other shards, so all must be of its restore point.
            Relay::Forward(Forward { id, run, group, term, point: point @ Some(_), .. })
                if point != cx.host.point_time()
                    || !self.may_take(group, Access::Read, cx.host) =>
            {
                self.tell(
                    group,
                    (from, run, id),
                    Outcome::NotLeader { leader: None, term },
                    cx.host,
                );
            }
            Relay::Forward(forward) => {
                if let Err(outcome) = self.on_forward(from, &forward) {
                    self.tell(forward.group, (from, forward.run, forward.id), outcome, cx.host);
                }
            }
            Relay::Inquiry(inquiry) => {
                if let Some(outcome) = self.verdict(from, &inquiry) {
                    self.tell(inquiry.group, (from, inquiry.run, inquiry.id), outcome, cx.host);
                }
            }
            Relay::Answer { id, run, outcome, commit } if run == cx.host.root().run => {
                if let Some((group, index)) = commit {
                    cx.host.leaders.note_commit(group, index);
                }
                self.on_outcome(from, id, outcome.and_then(|it| self.model.decode_reply(it)), cx);
            }
            Relay::Answer { .. } => {}
        }
    }

    fn on_forward(&mut self, node: NodeId, forward: &Forward) -> Result<(), Outcome> {
        let Forward { id, run, settled_below, group, term, is_recorded, .. } = *forward;
        let command = self.model.decode_command(forward.command.clone()).ok_or(Outcome::NotNow)?;
        if self.model.access(&command) == Access::Write {
            match self.look_up(node, forward) {
                Arrival::New if self.leads_in(group) == Some(term) => {
                    self.router.taken.take(node, forward)
                }
                Arrival::New => return Err(self.not_leader(group)),
                Arrival::Repeated => return Ok(()),
                Arrival::Unknown => return Err(Outcome::Unknown),
            }
        }
        self.router.executing.insert((node, run, id));
        let sender =
            Sender { node, run, id, settled_below, recorded_in: is_recorded.then_some(term) };
        self.events.push_back(AnyEvent::Request { group, sender, command });
        Ok(())
    }

    /// Whether a write was taken here before. That is known only for the terms in which this process has led.
    fn look_up(&self, from: NodeId, forward: &Forward) -> Arrival {
        let (has_led, mutants) =
            (self.router.has_led(forward.group, forward.term), self.config.mutants());
        match forward.term {
            // No write is ever taken for this term.
            0 => Arrival::New,
            _ if mutants.has("takes_repeated_requests") => Arrival::New,
            _ if !has_led && mutants.has("denies_what_it_has_forgotten") => Arrival::New,
            _ if !has_led => Arrival::Unknown,
            _ => self.router.taken.look_up(from, forward),
        }
    }

    /// What became of a request that this node is not executing, if it knows.
    pub(super) fn verdict(&self, from: NodeId, inquiry: &Inquiry) -> Option<Outcome> {
        let Inquiry { group, term, recorded_after, .. } = *inquiry;
        // A read or its answer was lost.
        let Some(after) = recorded_after else { return Some(self.not_leader(group)) };
        let (replica, mutants) = (self.get(group)?, self.config.mutants());
        let sessions = replica.sessions.as_ref()?;
        let is_over = replica.raft.log().term_at(replica.applied())?.0 > term
            || mutants.has("denies_a_write_before_its_term_ends");
        let is_complete =
            sessions.covers(term, after) || mutants.has("denies_a_write_behind_its_snapshot");
        match sessions.look_up(from, inquiry.run, inquiry.id)? {
            // The leader may be holding its answer back, until listeners have the events of the write.
            _ if !is_over && !self.router.has_led(group, term) => None,
            Recorded::Applied(reply) => Some(reply.map_or(Outcome::ReplyLost, Outcome::Reply)),
            Recorded::Absent => (is_over && is_complete).then(|| self.not_leader(group)),
        }
    }

    fn tell(
        &self,
        group: GroupId,
        (node, run, id): (NodeId, u64, u64),
        mut outcome: Outcome,
        host: &mut Host,
    ) {
        if outcome == Outcome::ReplyLost && !host.has_level() {
            outcome = Outcome::Unknown;
        }
        let commit = Some((group, self.commit_of(group)));
        // Early: a reply is about committed entries, and all else says that nothing was done or nothing is known.
        host.outbox.push_relay(node, true, Relay::Answer { id, run, outcome, commit });
    }

    fn not_leader<R>(&self, group: GroupId) -> Outcome<R> {
        let (leader, term) =
            self.get(group).map_or((None, 0), |it| (it.leader(), it.raft.term().0));
        Outcome::NotLeader { leader, term }
    }

    fn leads_in(&self, group: GroupId) -> Option<u64> {
        self.get(group).filter(|it| it.raft.is_leader()).map(|it| it.raft.term().0)
    }

    pub(super) fn commit_of(&self, group: GroupId) -> Index {
        self.get(group).map_or(Index(0), |replica| replica.raft.commit())
    }
}
