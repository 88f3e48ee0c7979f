//! A command's way through the leader of its shard: it is checked, perhaps held back, and then read or proposed.

use std::cell::Cell;

use bytes::Bytes;
use quorate_core::{GroupId, NodeId, RequestId, UnixMillis};
use quorate_multiraft::load::KeySamples;
use quorate_multiraft::router::{Access, Origin, Replies};
use quorate_multiraft::{Context, Failure};

use quorate_redis::blocking::Block;
use quorate_redis::message::Message;
use quorate_redis::script::Cancellation;
use quorate_redis::{Command, Reply, Slot, StoreLevel};

use crate::audience::Publishing;
use crate::levels::{has_shared_waits, remembers_scripts, store_level};
use crate::participant::Question;
use crate::receivers::Receivers;
use crate::{SlotShard, Slots, eviction, glances, machine};

/// The origin of an entry whose answer changes nothing.
pub(crate) const BACKGROUND: Origin<Purpose> = Origin::Own(Purpose::Background);

/// A blocked client may have a poll at each of its shards, so polls have their own limit: this multiple of that for requests.
const POLLS_PER_REQUEST: usize = 8;

/// Below level 19, a longer request may fit no message to a member.
const EARLIER_REQUEST_BYTES_MAX: usize = 60 << 20;

/// A request that is routed again after so many ticks has waited for a leader. Before that, it may only follow a redirect.
const LEADER_WAIT_TICKS: u64 = 2;

/// A client's request, as its node keeps it.
pub struct Client {
    pub(crate) id: RequestId,
    pub(crate) slot: Slot,
    /// The shard that owned the slot in the directory when the request was last routed.
    pub(crate) owner: Cell<Option<GroupId>>,
    /// Such an owner, if it has said that the slot has moved.
    pub(crate) moved_from: Option<GroupId>,
    /// Whether it only renews or ends the registration of a blocked client, or waits for the changes of a feed.
    pub(crate) is_poll: bool,
    pub(crate) publishing: Option<Publishing>,
    /// Cancelled when the client has left.
    departure: Option<Cancellation>,
    sent_at_tick: u64,
    /// Its command, if the router has given that back.
    pub(crate) returned: Option<Box<Command>>,
    /// What a mirror asks, if the request is its own.
    pub(crate) question: Option<Box<Question>>,
}

/// A request that has not happened, because its slot has gone to another event loop. The fields are those of [`Slots::ask`].
pub struct Stray {
    /// The request.
    pub id: RequestId,
    /// Its slot.
    pub slot: Slot,
    /// Its command.
    pub command: Command,
    /// Cancelled when its client has left.
    pub departure: Option<Cancellation>,
}

impl Client {
    pub(crate) fn new(id: RequestId, slot: Slot, sent_at_tick: u64) -> Self {
        Client {
            id,
            slot,
            owner: Cell::new(None),
            moved_from: None,
            is_poll: false,
            publishing: None,
            departure: None,
            sent_at_tick,
            returned: None,
            question: None,
        }
    }

    /// The request, if it must be sent to another loop. One that has its reply was only waiting for listeners.
    pub(crate) fn take_stray(&mut self) -> Option<Stray> {
        let command = *self.returned.take()?;
        let has_reply = matches!(self.publishing, Some(Publishing::Answered(_)));
        (!has_reply).then(|| Stray {
            id: self.id,
            slot: self.slot,
            command,
            departure: self.departure.take(),
        })
    }

    /// Whether the request has waited for a leader, and its client has left.
    pub(crate) fn is_abandoned(&self, tick: u64) -> bool {
        tick >= self.sent_at_tick + LEADER_WAIT_TICKS
            && self.departure.as_ref().is_some_and(Cancellation::is_cancelled)
    }
}

/// Why a leader proposes an entry by itself.
#[derive(Clone, Copy)]
pub enum Purpose {
    /// To split the shard.
    Split,
    /// For what a round of scripts has written.
    Scripts,
    /// For a step of the series that this call has asked for.
    Series(RequestId),
    /// To remove expired keys and other garbage.
    Removal,
    /// To remove decisions, to sweep, to evict, to move the shard's time, or to raise the store's level.
    Background,
}

impl Slots {
    /// Sends a client's command to the shard that owns a slot. Unless it is refused here, [`Slots::run`] gives the answer.
    /// After the client's `departure`, the command does not wait for a leader.
    pub fn ask(
        &mut self,
        id: RequestId,
        slot: Slot,
        mut command: Command,
        departure: Option<Cancellation>,
        cx: &mut Context<'_>,
    ) -> Result<(), Failure> {
        if cx.host.directory().is_empty() {
            return Err(Failure::Unsupported("there is no Redis keyspace; create it first"));
        }
        command.adapt_to(store_level(cx.host));
        if self.config.mutants().has("publishes_without_a_stamp") {
            command.for_each_stamp(&mut |stamp| *stamp = None);
        }
        let is_shared_wait =
            matches!(command.as_block(), Some(Block::SharedPoll(_) | Block::Proxy(_)));
        let bytes: usize = command.commands().iter().map(Command::bytes).sum();
        if command.level() > store_level(cx.host)
            || (bytes > EARLIER_REQUEST_BYTES_MAX && !store_level(cx.host).has_large_values())
            || (is_shared_wait && !has_shared_waits(cx.host))
            || (command.remembers_script() && !remembers_scripts(cx.host))
            || command.restores_too_early(store_level(cx.host))
        {
            let has_transactions = store_level(cx.host) >= StoreLevel::CrossShard;
            return Err(Failure::Unsupported(match command.as_cross_shard() {
                Some(_) if has_transactions => quorate_redis::extended::PART_BEFORE_UPGRADE,
                _ => quorate_redis::extended::BEFORE_UPGRADE,
            }));
        }
        let is_poll = matches!(command.as_block(), Some(Block::Poll(_) | Block::Leave(_)))
            || is_shared_wait
            || glances::is_poll(&command);
        let load = match is_poll {
            true => self.polls / POLLS_PER_REQUEST,
            false => self.shards.in_flight().saturating_sub(self.polls),
        };
        if load >= self.config.raft.requests_max {
            return Err(Failure::Overloaded);
        }
        self.polls += usize::from(is_poll);
        self.presence.has_listened |= matches!(command.as_message(), Some(Message::Listen(_)));
        let departure =
            departure.filter(|_| !self.config.mutants().has("routes_an_abandoned_request"));
        let mut client =
            Client { is_poll, departure, ..Client::new(id, slot, self.shards.ticks()) };
        client.publishing = self.begin_publishing(&client, &command, cx.host);
        self.shards.send(
            client,
            command,
            self.config.raft.request_timeout * quorate_raft::Config::timeouts_for(bytes),
            cx,
        );
        Ok(())
    }

    /// Has the leader here execute a command.
    pub(crate) fn serve(
        &mut self,
        group: GroupId,
        origin: Origin<Purpose>,
        command: Command,
        cx: &mut Context<'_>,
    ) {
        if self.config.is_standby {
            self.ask_for_verdicts(group, cx);
        }
        let Some(command) = self.pass_merge(group, origin, command, cx) else { return };
        if let Some(replica) = self.shards.get_mut(group) {
            replica.state.is_mirror = self.config.is_standby;
            // The request has counted as one command.
            replica.work.add_requests(command.commands().len().saturating_sub(1));
            sample_keys(&mut replica.work.keys, command.commands());
        }
        if let Some(command) = self.pass_census(group, origin, command, cx) {
            self.dispatch(group, origin, command, cx);
        }
    }

    /// Goes on with a command that need not wait for a census.
    pub(crate) fn dispatch(
        &mut self,
        group: GroupId,
        origin: Origin<Purpose>,
        command: Command,
        cx: &mut Context<'_>,
    ) {
        if let Some(command) = command.as_cross_shard() {
            self.serve_cross_shard(group, origin, command.clone(), cx);
            self.advance_waiters(group, cx);
        } else if let Some(request) = command.as_block() {
            self.serve_blocked(group, origin, request.clone(), cx);
        } else if let Some(command) = self.pass_locks(group, origin, command, cx) {
            self.execute(group, origin, command, cx);
        }
    }

    /// Executes a command whose keys are not locked.
    pub(crate) fn execute(
        &mut self,
        group: GroupId,
        origin: Origin<Purpose>,
        mut command: Command,
        cx: &mut Context<'_>,
    ) {
        if self.shards.get(group).is_some_and(|it| !it.state.blocking.admits(&mut command))
            && !self.config.mutants().has("overtakes_blocked_clients")
        {
            return self.park_at_fence(group, origin, command);
        }
        let (id, command) = match self.accept(group, origin, command, cx) {
            Ok(accepted) => accepted,
            Err(failure) => return self.shards.answer(group, origin, Err(failure), cx),
        };
        if self.wait(group, id, &command, cx)
            || self.glance(group, id, &command, cx)
            || self.listen(group, id, &command, cx)
            || self.hold(group, id, &command, cx)
        {
            return;
        }
        if command.is_read() {
            self.read(group, id, command, cx);
        } else {
            self.propose_command(group, id, &command, cx);
        }
    }

    pub(crate) fn accept(
        &mut self,
        group: GroupId,
        origin: Origin<Purpose>,
        command: Command,
        cx: &mut Context<'_>,
    ) -> Result<(RequestId, Command), Failure> {
        if self.must_await_audience(group, &command, cx.host.peers()) {
            // Ticks end the wait.
            self.shards.wake(group);
            return Err(Failure::Unavailable);
        }
        // A read-only script has an entry too, which listeners would take for a gap.
        let is_logged = !command.is_read()
            || (command.has_call() && !self.config.mutants().has("runs_scripts_during_a_transfer"));
        // A stopping node compares no clocks. It cannot hand a shard over before the listeners have registered, who need no time.
        let has_time = self.has_time
            || (matches!(command.as_message(), Some(Message::Listen(_)))
                && cx.host.peers().is_stopping(self.config.raft.me));
        let is_ready = |it: &&SlotShard| has_time && (it.state.transfer.is_none() || !is_logged);
        let replica = self.shards.get(group).filter(is_ready).ok_or(Failure::Unavailable)?;
        if replica.is_full() && self.is_refused_when_full(&command) {
            return Err(Failure::NoSpace);
        }
        let level = self.level_for(group, origin, &command, cx.host).ok_or(Failure::Unavailable)?;
        self.raise_store(group, level, command.is_read(), cx);
        self.admit(group, origin, command, cx).ok_or(Failure::Unavailable)
    }

    fn is_refused_when_full(&self, command: &Command) -> bool {
        let mutants = self.config.mutants();
        match command.takes_room() {
            true => !mutants.has("grows_beyond_the_quota"),
            false => !command.is_read() && mutants.has("refuses_deletions_beyond_the_quota"),
        }
    }

    /// Proposes a command with the present time.
    pub(crate) fn propose_command(
        &mut self,
        group: GroupId,
        id: RequestId,
        command: &Command,
        cx: &mut Context<'_>,
    ) {
        let is_timeless = self.config.mutants().has("writes_at_the_time_of_the_last_tick")
            && *command != Command::Tick;
        let at = if is_timeless { UnixMillis(0) } else { self.now };
        let Some(SlotShard { state, .. }) = self.shards.get_mut(group) else { return };
        state.blocking.note_proposal(id, command);
        let store = &state.store;
        let (entry, receivers) =
            (machine::entry(at, command), Receivers::of(command, store.feed()));
        let (entry, replies) = match store.rules() {
            _ if receivers.is_empty() => (entry, Replies::Applied),
            level if level >= StoreLevel::CrossShard => {
                (receivers.before(&entry), Replies::Applied)
            }
            _ => (entry, Replies::LeaderOnly),
        };
        self.propose(group, id, entry, replies, cx);
    }

    pub(crate) fn propose(
        &mut self,
        group: GroupId,
        id: RequestId,
        mut entry: Bytes,
        replies: Replies<'_, Reply>,
        cx: &mut Context<'_>,
    ) {
        if self.config.is_standby {
            // Only read-only scripts get to a standby, so their round has no writes.
            let is_round = matches!(self.shards.origin(id), Some(Origin::Own(Purpose::Scripts)));
            let answer = if is_round { Ok(Reply::List(Vec::new())) } else { Err(Failure::Fenced) };
            self.shards.with(group, cx, |replica, _| replica.answers().push((id, answer)));
            return;
        }
        if let Some(replica) = self.shards.get_mut(group) {
            replica.state.scripts.last_write = Some(id);
            if let Some(since) = replica.state.locks.since()
                && !self.config.mutants().has("removes_locked_keys")
            {
                entry = machine::locked_entry(since, &entry);
            }
        }
        self.shards.propose(group, id, entry, replies, cx);
    }

    /// Has the shards that are led from here sweep the queues of tasks that need it. Returns whether there may be some.
    pub(crate) fn propose_sweeps(&mut self, cx: &mut Context<'_>) -> bool {
        let now = self.now;
        let is_due = |(group, replica): &(GroupId, &SlotShard)| {
            replica.state.store.may_need_sweeps(now) && self.shards.can_serve(*group, Access::Write)
        };
        let groups: Vec<_> = self.shards.iter().filter(is_due).map(|(group, _)| group).collect();
        for group in &groups {
            let sweeps = self.shards.get_mut(*group).map(|it| it.state.store.due_sweeps(now));
            for sweep in sweeps.unwrap_or_default() {
                self.serve(*group, BACKGROUND, sweep, cx);
            }
        }
        !groups.is_empty()
    }

    /// Passes on the answers of a replica, except those that wait for listeners.
    pub(crate) fn take_answers(&mut self, group: GroupId, cx: &mut Context<'_>) {
        let has_work = |it: &&mut SlotShard| it.has_answers() || !it.state.feeds.is_idle();
        let Some(replica) = self.shards.get_mut(group).filter(has_work) else { return };
        replace_answers(replica);
        self.answer_feeds(group, cx.host.peers());
        let Some(replica) = self.shards.get_mut(group) else { return };
        let mut answers = std::mem::take(replica.answers());
        let may_need_room = eviction::note_answers(replica, &answers);
        self.withhold_answers(group, &mut answers);
        for (id, answer) in answers {
            match self.shards.finish(id, answer, cx) {
                Some((Purpose::Scripts, answer)) => self.end_round(group, answer, cx),
                Some((Purpose::Series(call), answer)) => {
                    self.end_series_step(group, (call, id), answer)
                }
                Some((Purpose::Split, _)) => self.shards.route_waiting(cx),
                Some((Purpose::Removal | Purpose::Background, _)) | None => {}
            }
        }
        if may_need_room {
            self.make_room(group, cx);
        }
    }

    /// Whether a replica here has yet to answer a request.
    pub(crate) fn is_in_flight(&self, id: RequestId) -> bool {
        self.shards.origin(id).is_some()
    }

    /// The node whose client has made a request.
    pub(crate) fn sender_of(&self, id: RequestId) -> Option<NodeId> {
        match self.shards.origin(id)? {
            Origin::Router(sender) => Some(sender.node),
            Origin::Own(_) => None,
        }
    }
}

/// Puts the [replacements](crate::SlotState::replacements) in the place of successful answers.
fn replace_answers(replica: &mut SlotShard) {
    let (_, state, answers) = replica.parts();
    answers.retain_mut(|(id, answer)| match state.replacements.remove(id) {
        Some(Some(replacement)) if answer.is_ok() => {
            *answer = replacement;
            true
        }
        replacement => replacement != Some(None),
    });
}

/// Gives the samples the first key of a few of these commands.
#[inline]
pub(crate) fn sample_keys(samples: &mut KeySamples, commands: &[Command]) {
    while let Some(place) = samples.next_among(commands.len()) {
        let mut is_first = true;
        commands[place].for_each_key(&mut |key| {
            if std::mem::take(&mut is_first) {
                samples.take(Slot::of(key).number(), key);
            }
        });
    }
}
