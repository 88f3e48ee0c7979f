//! Keeps subscribers through failovers and splits.
//!
//! The leader writes the nodes that listen into the shard's state, as its [`Audience`]. While there are some, every replica keeps
//! a backlog of events. The next leader, and the leader of a shard that is split off, replay it to a listener that registers.
//!
//! A replayed message must arrive before its publisher's next one, which may go through another shard. So:
//!
//! - A new leader awaits the audience for a short time. Meanwhile it refuses `PUBLISH`, which the sender repeats, and holds the
//!   answers of other requests that have published. It does not await a node that it knows to be gone. After a
//!   [transfer](crate::transfer), it awaits only the listeners that the last leader has named.
//! - A listener may not find a new shard before the directory lists it, so that time has a limit of its own. A leader that leaves
//!   meanwhile cannot name all listeners. In a new shard, a transferee therefore awaits the audience too.
//! - If the leader fails during a request, another replica may give the reply. The publisher's node then keeps that reply until
//!   the next leader awaits no listener.
//!
//! No guarantee depends on these waits: a node [checks the order](quorate_redis::publish_order) itself.

use quorate_core::{GroupId, NodeId, RequestId, SortedMap, SortedSet};
use quorate_multiraft::directory::ShardEntry;
use quorate_multiraft::host::Peers;
use quorate_multiraft::{Context, Host, Model};
use quorate_redis::message::{Audience, Message};
use quorate_redis::{Command, Reply, StoreLevel};

use crate::levels::store_level;
use crate::requests::{BACKGROUND, Client};
use crate::{Answer, SlotShard, SlotState, Slots};

/// For how many ticks a new leader awaits the audience.
const AWAITED_TICKS: u32 = 15;
/// For how many further ticks it does so while the directory does not list its shard. The sum is less than a request's timeout.
const UNLISTED_TICKS_MAX: u32 = 20;
/// For how many ticks a leader that has not caught up, or is not listed, puts off a transfer. Either may last.
const EARLY_TICKS_MAX: u32 = 5;
/// For how many ticks a node stays in the audience without a listener. By then it has closed its subscribers.
const AWAY_TICKS_MAX: u32 = 150;
/// For how many ticks a node counts as gone after its connection has broken, unless it listens again.
const GONE_TICKS: u64 = 3 * AWAY_TICKS_MAX as u64;
/// The largest backlog of a replica. Its replay fits into a listener's queue.
const BACKLOG_BYTES_MAX: usize = 32 << 20;

/// What a leader has seen of the audience in one term.
#[derive(Default)]
pub(crate) struct Attendance {
    term: u64,
    /// Since the leader has applied the entries of earlier terms, and the directory lists its shard.
    ticks: u32,
    /// The ticks before that.
    early_ticks: u32,
    /// The nodes that have registered.
    arrived: SortedSet<NodeId>,
    /// For how many ticks each node of the audience has had no listener.
    away: SortedMap<NodeId, u32>,
    /// The last proposal of an audience.
    proposal: Option<RequestId>,
    /// Whether a transfer was refused because of the wait.
    has_put_off_transfer: bool,
}

/// What a node knows of listeners, beside its replicas.
#[derive(Default)]
pub(crate) struct Presence {
    /// The tick at which the connection with each of these peers broke.
    gone: SortedMap<NodeId, u64>,
    /// The new shards of recent splits, each with the last tick at which the directory did not list it yet.
    new_shards: SortedMap<GroupId, u64>,
    /// Whether this node has asked for events since its start. The audience may name it for the clients of an earlier process.
    pub(crate) has_listened: bool,
    /// The size of each replica's backlog.
    backlog_bytes: Option<usize>,
}

/// How far a request is that may publish.
pub(crate) enum Publishing {
    /// It was sent at this tick, for this leader and term.
    Sent(u64, Option<(NodeId, u64)>),
    /// It has this reply, which waits for the listeners.
    Answered(Box<Reply>),
}

impl Attendance {
    fn of(replica: &mut SlotShard) -> &mut Attendance {
        let (term, attendance) = (replica.raft.term().0, &mut replica.state.attendance);
        if attendance.term != term {
            *attendance = Attendance { term, ..Attendance::default() };
        }
        attendance
    }

    pub(crate) fn put_off_transfer(replica: &mut SlotShard) {
        Attendance::of(replica).has_put_off_transfer = true;
    }

    /// Whether a transfer waits for the audience. A leader that is to leave its shard would use up its tries meanwhile.
    pub(crate) fn delays_transfer(&self) -> bool {
        self.has_put_off_transfer
            && self.ticks < AWAITED_TICKS
            && (self.ticks > 0 || self.early_ticks < EARLY_TICKS_MAX)
    }
}

impl Slots {
    /// A node has asked the leader here for events.
    pub(crate) fn note_arrival(&mut self, group: GroupId, node: NodeId) {
        self.presence.gone.remove(&node);
        if let Some(replica) = self.shards.get_mut(group) {
            let attendance = Attendance::of(replica);
            attendance.arrived.insert(node);
            attendance.away.remove(&node);
        }
    }

    /// The connection with a peer has broken.
    pub(crate) fn note_gone(&mut self, peer: NodeId) {
        self.presence.gone.insert(peer, self.shards.ticks());
    }

    /// Whether a request of a peer is a late one of a process that has stopped.
    pub(crate) fn has_stopped(&self, peer: NodeId, peers: &Peers) -> bool {
        peers.is_stopping(peer) && self.presence.gone.contains_key(&peer)
    }

    /// Whether the leader here awaits a node of the audience.
    pub(crate) fn awaits_audience(&self, group: GroupId, peers: &Peers) -> bool {
        let Some(replica) = self.shards.get(group) else { return false };
        let attendance = &replica.state.attendance;
        let is_new = attendance.term != replica.raft().term().0;
        // This node may have listened to a new shard's slots through another event loop.
        let is_new_shard = self.presence.new_shards.contains_key(&group);
        let may_return = self.presence.has_listened
            || is_new_shard
            || self.shards.ticks() > AWAY_TICKS_MAX.into();
        let is_awaited = |node: NodeId| {
            (is_new || (attendance.ticks < AWAITED_TICKS && !attendance.arrived.contains(&node)))
                && !self.presence.gone.contains_key(&node)
                && !peers.is_stopping(node)
                && (node != self.config.raft.me || may_return)
        };
        replica.state.store.audience().nodes().any(is_awaited)
            && replica.raft().is_leader()
            && (!replica.was_handed_over() || is_new_shard)
            && !self.config.mutants().has("awaits_no_listener")
    }

    /// Whether the leader here has been out of its listeners' reach for so long that its transfer must not wait for them.
    pub(crate) fn is_out_of_reach(&mut self, group: GroupId) -> bool {
        let is_unlisted = self.is_unlisted(group);
        self.shards.get_mut(group).is_some_and(|replica| {
            (is_unlisted || !replica.has_caught_up())
                && Attendance::of(replica).early_ticks >= EARLY_TICKS_MAX
        })
    }

    /// Whether a shard was only planned at the last tick.
    fn is_unlisted(&self, group: GroupId) -> bool {
        self.presence.new_shards.get(&group).is_some_and(|tick| self.shards.ticks() <= tick + 1)
    }

    /// Whether a command is refused until listeners have registered, or have received their replays.
    pub(crate) fn must_await_audience(
        &self,
        group: GroupId,
        command: &Command,
        peers: &Peers,
    ) -> bool {
        let is_replaying = |replica: &SlotShard| replica.state.store.feed().is_replaying();
        match command.as_message() {
            Some(Message::AwaitListeners) => {
                self.awaits_audience(group, peers)
                    || self.shards.get(group).is_some_and(is_replaying)
            }
            _ => self.awaits_audience(group, peers) && publishes(command),
        }
    }

    /// Whether the leaders keep an audience.
    pub(crate) fn keeps_audience(&self, host: &Host) -> bool {
        store_level(host) >= StoreLevel::Unbounded && !self.config.mutants().has("keeps_no_backlog")
    }

    /// Proposes the audience, if it has changed and the leader is here.
    pub(crate) fn propose_audience(&mut self, group: GroupId, cx: &mut Context<'_>) {
        let is_ready = |it: &&SlotShard| {
            it.raft().is_leader() && it.has_caught_up() && !self.config.is_standby
        };
        let Some(SlotShard { state, .. }) = self.shards.get(group).filter(is_ready) else { return };
        let Attendance { away, proposal, .. } = &state.attendance;
        let mut members = state.feeds.subscribed(state.store.feed());
        for (node, tracks) in state.store.audience().members() {
            let is_over = away.get(&node).is_some_and(|ticks| *ticks > AWAY_TICKS_MAX);
            if !is_over && !state.feeds.has_left(node, state.store.feed()) {
                members.entry(node).or_insert(tracks);
            }
        }
        let audience = Audience::of(&members);
        if audience == *state.store.audience()
            || proposal.is_some_and(|id| self.is_in_flight(id))
            || !self.keeps_audience(cx.host)
        {
            return;
        }
        let command = Message::Enroll { audience }.into();
        let Ok((id, command)) = self.accept(group, BACKGROUND, command, cx) else { return };
        if let Some(replica) = self.shards.get_mut(group) {
            Attendance::of(replica).proposal = Some(id);
        }
        if !self.hold(group, id, &command, cx) {
            self.propose_command(group, id, &command, cx);
        }
    }

    /// Counts a tick of a replica. Returns whether it leads a shard with an audience.
    pub(crate) fn tick_audience(&mut self, group: GroupId, cx: &mut Context<'_>) -> bool {
        self.limit_backlog(group);
        let is_unlisted = self.is_unlisted(group);
        let Some(replica) = self.shards.get_mut(group).filter(|it| it.raft.is_leader()) else {
            return false;
        };
        let nodes: Vec<NodeId> = replica.state.store.audience().nodes().collect();
        let is_early = is_unlisted && Attendance::of(replica).early_ticks < UNLISTED_TICKS_MAX;
        if replica.has_caught_up() && !is_early {
            let attendance = Attendance::of(replica);
            attendance.ticks = attendance.ticks.saturating_add(1);
            attendance.away.retain(|node, _| nodes.contains(node));
            for node in &nodes {
                let ticks = attendance.away.entry(*node).or_default();
                *ticks = ticks.saturating_add(1);
            }
            self.propose_audience(group, cx);
        } else {
            let attendance = Attendance::of(replica);
            attendance.early_ticks = attendance.early_ticks.saturating_add(1);
        }
        !nodes.is_empty()
    }

    /// Notes the shards that splits are making. To be called at each tick.
    pub(crate) fn age_new_shards(&mut self, host: &Host) {
        let (now, new_shards) = (self.shards.ticks(), &mut self.presence.new_shards);
        new_shards.retain(|_, tick| now <= *tick + u64::from(AWAITED_TICKS));
        let plans = host.directory().shards().iter().filter_map(ShardEntry::plan);
        new_shards.extend(plans.map(|plan| (GroupId(plan.group), now)));
    }

    /// Shares the memory for backlogs among the shards, and forgets the peers that were gone long ago.
    pub(crate) fn survey_audiences(&mut self, host: &Host) {
        let now = self.shards.ticks();
        self.presence.gone.retain(|_, since| now < *since + GONE_TICKS);
        let shards = host.directory().shards().len().max(1);
        let bytes = (self.options.backlog_bytes_max / shards).min(BACKLOG_BYTES_MAX);
        if self.presence.backlog_bytes.replace(bytes) != Some(bytes) {
            let groups: Vec<GroupId> = self.shards.iter().map(|(group, _)| group).collect();
            groups.into_iter().for_each(|group| self.limit_backlog(group));
        }
    }

    fn limit_backlog(&mut self, group: GroupId) {
        if let Some((replica, bytes)) = self.shards.get_mut(group).zip(self.presence.backlog_bytes)
        {
            let feed = replica.state.store.feed_mut();
            feed.set_mirror(self.config.is_standby);
            feed.limit_backlog(bytes);
        }
    }

    /// What a request of this node begins with, if it may publish.
    pub(crate) fn begin_publishing(
        &self,
        client: &Client,
        command: &Command,
        host: &Host,
    ) -> Option<Publishing> {
        if !(publishes(command) || command.has_call()) || !self.keeps_audience(host) {
            return None;
        }
        let group = SlotState::locate(client, host.directory(), &self.shards)?;
        Some(Publishing::Sent(self.shards.ticks(), self.leadership(group, host)))
    }

    /// The answer to a request of this node, unless it must wait for the listeners.
    pub(crate) fn end_publishing(
        &mut self,
        mut client: Client,
        answer: Answer,
        cx: &mut Context<'_>,
    ) -> Option<Answer> {
        match (client.publishing.take(), answer) {
            (Some(Publishing::Answered(reply)), _) => Some(Ok(*reply)),
            (Some(Publishing::Sent(at, leader)), Ok(reply))
                if self.may_be_early(&client, at, leader, cx.host) =>
            {
                client.publishing = Some(Publishing::Answered(Box::new(reply)));
                let timeout = self.config.raft.request_timeout;
                self.shards.send(client, Message::AwaitListeners.into(), timeout, cx);
                None
            }
            (_, answer) => Some(answer),
        }
    }

    /// Whether a reply may have come from another replica than the leader. The router asks those if the leader is late or gone.
    fn may_be_early(
        &self,
        client: &Client,
        sent_at: u64,
        leader: Option<(NodeId, u64)>,
        host: &Host,
    ) -> bool {
        let Some(group) = SlotState::locate(client, host.directory(), &self.shards) else {
            return false;
        };
        let waited = self.config.tick_interval * (self.shards.ticks() - sent_at) as u32;
        let has_failed = waited >= self.config.raft.election_timeout / 4
            || leader != self.leadership(group, host)
            || leader.is_some_and(|(node, _)| self.presence.gone.get(&node) >= Some(&sent_at));
        has_failed
            && self.shards.get(group).is_none_or(|it| !it.state.store.audience().is_empty())
            && !self.config.mutants().has("awaits_no_listener")
    }

    fn leadership(&self, group: GroupId, host: &Host) -> Option<(NodeId, u64)> {
        self.shards.leader_of(group, host).map(|leader| (leader.node, leader.term))
    }
}

fn publishes(request: &Command) -> bool {
    request.commands().iter().any(|it| matches!(it.as_message(), Some(Message::Publish(_))))
}
