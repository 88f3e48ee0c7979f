//! Requests to the hash keyspace: each goes to the leader of the shard that owns its slot, wherever that is.
//!
//! The node that a client asked keeps the request until it knows what became of it. Where the request certainly did not happen
//! (the shard has another leader, or does not own the slot any more), the node finds a new way and sends it again. A write that
//! was sent and not answered may have happened, and the client is told so. It is sent again only to the same leader in the same
//! term, which takes it once.

use std::collections::BTreeMap;

use quorate_core::{GroupId, Input, NodeId, Out, RequestId};
use quorate_engine::Engine;
use quorate_raft as raft;
use quorate_redis::command::UnixMillis;
use quorate_redis::{Command, Reply, Slot, wire};

use super::relay::{Arrival, Forward, Outcome, Relay};
use super::{FIRST, SlotShard, Slots, machine};
use crate::directory::ShardEntry;
use crate::effects::Shared;
use crate::error::Error;
use crate::node::{Node, Timer};
use crate::service::NodeResponse;

/// How often in an election timeout the requests are looked after.
const LOOKS_PER_TIMEOUT: u32 = 4;
/// After how many looks without an answer a request is sent again.
const PATIENCE: u32 = 3;
/// For how many election timeouts a former leader may be connected and silent before its writes are given up. Followers hear
/// each other only through clock probes.
const SILENT_TIMEOUTS: u32 = 4;
/// How many nodes a request is sent to between two looks.
const HOPS_MAX: u32 = 4;
/// The longest reply that is sent to another node. A longer message would break the connection, for all shards.
const REPLY_BYTES_MAX: usize = 60 << 20;

/// The requests that this node has under way.
#[derive(Default)]
pub(super) struct Requests {
    /// Those of its own clients, by a number that is new for each way that is tried.
    open: BTreeMap<u64, Open>,
    last: u64,
    /// Those that its replicas carry out, for whom.
    served: BTreeMap<RequestId, (GroupId, Origin)>,
    last_served: u64,
    /// The leaders of shards that have no replica here, and their terms, as other nodes have told.
    leaders: BTreeMap<GroupId, (NodeId, u64)>,
    is_armed: bool,
}

/// A request of a client of this node.
struct Open {
    /// The client's request.
    id: RequestId,
    slot: Slot,
    command: Command,
    /// How many looks it has waited in all.
    waited: u32,
    /// How often it was sent since the last look.
    hops: u32,
    sent: Option<Sent>,
    /// Whether the shard that was to own its slot said that it does not.
    has_moved: bool,
}

/// Where a request is.
#[derive(Clone, Copy)]
struct Sent {
    to: NodeId,
    group: GroupId,
    /// The term that the receiver leads in; 0 if it was only asked who leads.
    term: u64,
    /// How many looks ago.
    looks: u32,
}

/// For whom a replica carries out a request.
#[derive(Clone, Copy)]
pub(super) enum Origin {
    /// One of [`Requests::open`].
    Here(u64),
    /// Another node's.
    Peer { node: NodeId, id: u64, run: u64 },
    /// This node proposes that the shard is split.
    Split,
    /// This node proposes that members come or go, or hands over.
    Members,
    /// This node proposes to remove expired keys, to evict, to rewind the shard's time, or to raise the store's level.
    Removal,
    /// This node proposes what a round of scripts has written.
    Scripts,
}

impl Requests {
    /// Whether a replica here has yet to answer a request.
    pub(super) fn is_served(&self, id: RequestId) -> bool {
        self.served.contains_key(&id)
    }

    /// Forgets the name of a request that Raft was not given, and returns for whom it is.
    pub(super) fn withdraw(&mut self, id: RequestId) -> Option<Origin> {
        self.served.remove(&id).map(|(_, origin)| origin)
    }
}

impl<E: Engine> Slots<E> {
    /// A client of this node asks.
    pub(crate) fn ask(
        &mut self,
        id: RequestId,
        slot: Slot,
        mut command: Command,
        at: UnixMillis,
        shared: &mut Shared,
        out: &mut Out<'_, Node<E>>,
    ) {
        self.note_time(at);
        if self.directory.is_empty() {
            let error = Error::Unsupported("there is no hash keyspace; create it first");
            out.reply_early(id, NodeResponse::Slot(Err(error)));
            return;
        }
        command.adapt_to(self.store_level());
        if command.level() > self.store_level() {
            let error = Error::Unsupported(quorate_redis::extended::BEFORE_UPGRADE);
            out.reply_early(id, NodeResponse::Slot(Err(error)));
            return;
        }
        if self.requests.open.len() >= self.config.raft.requests_max {
            out.reply_early(id, NodeResponse::Slot(Err(Error::TooManyRequests)));
            return;
        }
        let open = Open { id, slot, command, waited: 0, hops: 0, sent: None, has_moved: false };
        self.route(open, shared, out);
        self.arm(out);
    }

    fn arm(&mut self, out: &mut Out<'_, Node<E>>) {
        if !self.requests.is_armed && !self.requests.open.is_empty() {
            self.requests.is_armed = true;
            let interval = self.config.raft.election_timeout / LOOKS_PER_TIMEOUT;
            out.arm(Timer::Requests, interval..interval);
        }
    }

    /// Sends a request on the way that is the best now. It certainly has not happened yet.
    fn route(&mut self, mut open: Open, shared: &mut Shared, out: &mut Out<'_, Node<E>>) {
        self.requests.last += 1;
        let number = self.requests.last;
        open.sent = None;
        let directory = self.directory.clone();
        let Some(shard) = directory.shard_of(open.slot) else {
            self.requests.open.insert(number, open);
            return;
        };
        let group = self.group_of(shard, &open);
        let me = self.config.raft.me;
        // A stopping leader may be gone before it answers, so a write waits for the next one.
        let leader = self.leader_of(group).filter(|(node, _)| {
            *node == me || !shared.peers.is_stopping(*node) || open.command.is_read()
        });
        let others = shard.nodes().filter(|node| *node != me);
        let (to, term) = match leader {
            Some(known) => known,
            None => {
                let count = others.clone().count().max(1);
                match others.clone().nth(number as usize % count) {
                    Some(node) => (node, 0),
                    None => (me, 0),
                }
            }
        };
        if open.hops >= HOPS_MAX || (to == me && term == 0) {
            self.requests.open.insert(number, open);
            return;
        }
        open.hops += 1;
        open.sent = Some(Sent { to, group, term, looks: 0 });
        let command = (to == me).then(|| open.command.clone());
        self.requests.open.insert(number, open);
        match command {
            Some(command) => self.serve(Origin::Here(number), group, command, shared, out),
            None => self.send(number, shared),
        }
    }

    /// The group that should own the slot of a request. While root does not know yet that a shard was split, its replica here
    /// may.
    fn group_of(&self, shard: &ShardEntry, open: &Open) -> GroupId {
        let Some(plan) = shard.plan().filter(|plan| open.slot.number() as u32 >= plan.at) else {
            return shard.group();
        };
        let is_known = self.replicas.get(&shard.group()).is_some_and(|replica| {
            let store = replica.store();
            replica.applied() >= FIRST && !store.slots().iter().any(|own| own.contains(open.slot))
        });
        if is_known || open.has_moved { GroupId(plan.group) } else { shard.group() }
    }

    /// The leader of a shard and its term, as far as this node knows.
    pub(super) fn leader_of(&self, group: GroupId) -> Option<(NodeId, u64)> {
        let own = self.replicas.get(&group).and_then(|replica| {
            let raft = replica.raft();
            Some((raft.leader(&self.config.raft)?, raft.term().0))
        });
        let told = self.requests.leaders.get(&group).copied();
        own.into_iter().chain(told).max_by_key(|(_, term)| *term)
    }

    /// Sends an open request to the node that it is for.
    fn send(&mut self, number: u64, shared: &mut Shared) {
        let settled_below = self.requests.open.keys().next().copied().unwrap_or(number);
        let Some(Open { command, sent: Some(sent), .. }) = self.requests.open.get(&number) else {
            return;
        };
        let forward = Forward {
            id: number,
            run: self.memory.run,
            settled_below,
            group: sent.group,
            term: sent.term,
            command: wire::encode_command(command),
        };
        shared.outbox.push_relay(sent.to, self.memory.is_run_durable, Relay::Forward(forward));
    }

    /// Wakes the leader of a shard with a read, if the replica here is empty. That replica knows no member to say hello to, and
    /// a leader that sleeps would find it only after its nap.
    pub(super) fn call_leader(&self, shard: &ShardEntry, shared: &mut Shared) {
        let group = shard.group();
        if self.replicas.get(&group).is_none_or(|replica| replica.applied() >= FIRST) {
            return;
        }
        let slot = shard.slots().first;
        let command = wire::encode_command(&Command::Count { from: slot, upto: slot });
        // No open request has the number 0, so the answers are dropped.
        let run = self.memory.run;
        let forward = Forward { id: 0, run, settled_below: 0, group, term: 0, command };
        for node in shard.nodes().filter(|node| *node != self.config.raft.me) {
            shared.outbox.push_relay(node, true, Relay::Forward(forward.clone()));
        }
    }

    /// Has the replica here carry out a request, if it leads.
    fn serve(
        &mut self,
        origin: Origin,
        group: GroupId,
        command: Command,
        shared: &mut Shared,
        out: &mut Out<'_, Node<E>>,
    ) {
        let outcome = match self.replicas.get_mut(&group) {
            Some(replica) if !replica.raft().is_leader() => {
                let raft = replica.raft();
                let (leader, term) = (raft.leader(&self.config.raft), raft.term().0);
                Some(Outcome::NotLeader { leader, term })
            }
            Some(replica)
                if (replica.own.transfer.is_some() || replica.is_throttled)
                    && !command.is_read() =>
            {
                Some(Outcome::NotNow)
            }
            Some(_) if !self.has_time => Some(Outcome::NotNow),
            Some(replica) if replica.why_unusable(&self.config).is_some() => Some(Outcome::NotNow),
            Some(replica) if command.takes_room() && replica.upkeep.is_full() => {
                Some(Outcome::NoSpace)
            }
            Some(_) => None,
            None => Some(Outcome::NotLeader { leader: None, term: 0 }),
        };
        if let Some(outcome) = outcome {
            self.tell(origin, outcome, shared, out);
            return;
        }
        let Some(level) = self.level_for(group, origin, &command) else {
            return self.tell(origin, Outcome::NotNow, shared, out);
        };
        self.raise_store(group, level, command.is_read(), shared, out);
        let Some((id, command)) = self.admit(group, origin, command, shared, out) else {
            return self.tell(origin, Outcome::NotNow, shared, out);
        };
        if self.wait(group, id, &command, shared, out) {
            return;
        }
        if self.listen(group, id, &command, shared, out) {
            return;
        }
        if self.hold(group, id, &command, shared, out) {
            return;
        }
        let request = if command.is_read() {
            if let Some(replica) = self.replicas.get_mut(&group) {
                let is_timeless = self.config.mutants().has("reads_at_the_time_of_the_last_write");
                let at = if is_timeless { UnixMillis(0) } else { self.now };
                replica.queries.insert(id, machine::Read::new(at, command));
            }
            raft::Request::Read
        } else {
            let is_timeless = self.config.mutants().has("writes_at_the_time_of_the_last_tick");
            let at = if is_timeless && command != Command::Tick { UnixMillis(0) } else { self.now };
            raft::Request::Propose(machine::entry(at, &command))
        };
        self.step(group, Input::Ask { id, request }, shared, out);
    }

    /// The name of a new request to a replica here.
    pub(super) fn serve_for(&mut self, group: GroupId, origin: Origin) -> RequestId {
        self.requests.last_served += 1;
        let id = RequestId(self.requests.last_served);
        self.requests.served.insert(id, (group, origin));
        id
    }

    /// The node whose client has made a request that a replica here carries out.
    pub(super) fn sender_of(&self, id: RequestId) -> Option<NodeId> {
        match self.requests.served.get(&id)?.1 {
            Origin::Here(_) => Some(self.config.raft.me),
            Origin::Peer { node, .. } => Some(node),
            _ => None,
        }
    }

    /// A replica is gone, and answers none of the requests that it was given.
    pub(super) fn give_up_served(
        &mut self,
        group: GroupId,
        shared: &mut Shared,
        out: &mut Out<'_, Node<E>>,
    ) {
        let served = self.requests.served.iter().filter(|(_, (of, _))| *of == group);
        let served: Vec<RequestId> = served.map(|(id, _)| *id).collect();
        for id in served {
            if let Some((_, origin)) = self.requests.served.remove(&id) {
                self.tell(origin, Outcome::Unknown, shared, out);
            }
        }
    }

    /// Finds a way for the requests that wait for one.
    pub(super) fn route_waiting(&mut self, shared: &mut Shared, out: &mut Out<'_, Node<E>>) {
        let waiting = self.requests.open.iter().filter(|(_, open)| open.sent.is_none());
        let waiting: Vec<u64> = waiting.map(|(number, _)| *number).collect();
        for number in waiting {
            if let Some(mut open) = self.requests.open.remove(&number) {
                open.hops = 0;
                self.route(open, shared, out);
            }
        }
    }

    /// A replica here has answered a request.
    pub(super) fn answered(
        &mut self,
        id: RequestId,
        response: NodeResponse,
        shared: &mut Shared,
        out: &mut Out<'_, Node<E>>,
    ) {
        let Some((group, origin)) = self.requests.served.remove(&id) else { return };
        if let Origin::Scripts = origin {
            return self.end_round(group, response, shared, out);
        }
        if let Origin::Split = origin {
            if let Some(replica) = self.replicas.get_mut(&group) {
                replica.own.is_splitting = false;
            }
            self.route_waiting(shared, out);
            return;
        }
        if let (Origin::Here(number), NodeResponse::Slot(Ok(_))) = (origin, &response)
            && !machine::is_moved(&response)
        {
            if let Some(open) = self.requests.open.remove(&number) {
                out.reply_early(open.id, response);
            }
            return;
        }
        let outcome = match response {
            NodeResponse::Slot(Ok(reply)) => match wire::encode_reply(&reply) {
                reply if reply.len() <= REPLY_BYTES_MAX => Outcome::Reply(reply),
                _ => Outcome::Unknown,
            },
            NodeResponse::Done { outcome: Err(error), .. } => match error {
                Error::TimedOut => Outcome::Unknown,
                Error::TooManyRequests => Outcome::Overloaded,
                Error::NoSpace => Outcome::NoSpace,
                _ => Outcome::NotNow,
            },
            _ => Outcome::Unknown,
        };
        self.tell(origin, outcome, shared, out);
    }

    /// Tells the node that was asked what became of a request.
    fn tell(
        &mut self,
        origin: Origin,
        outcome: Outcome,
        shared: &mut Shared,
        out: &mut Out<'_, Node<E>>,
    ) {
        match origin {
            Origin::Here(number) => self.take_outcome(number, outcome, shared, out),
            Origin::Split | Origin::Members | Origin::Removal | Origin::Scripts => {}
            Origin::Peer { node, id, run } => {
                // Early: a reply is about committed entries, and all else says that nothing was done or nothing is known.
                shared.outbox.push_relay(node, true, Relay::Answer { id, run, outcome });
            }
        }
    }

    /// Another node has sent something about a request.
    pub(crate) fn hear(
        &mut self,
        from: NodeId,
        relay: Relay,
        shared: &mut Shared,
        out: &mut Out<'_, Node<E>>,
    ) {
        match relay {
            Relay::Forward(forward) => self.take_forward(from, forward, shared, out),
            Relay::Answer { id, run, outcome } if run == self.memory.run => {
                // An answer to an earlier way that was tried finds nothing under its number.
                self.take_outcome(id, outcome, shared, out);
            }
            Relay::Answer { .. } => {}
        }
    }

    fn take_forward(
        &mut self,
        from: NodeId,
        forward: Forward,
        shared: &mut Shared,
        out: &mut Out<'_, Node<E>>,
    ) {
        let Forward { id, run, group, term, .. } = forward;
        let origin = Origin::Peer { node: from, id, run };
        let Ok(command) = wire::decode_command(forward.command.clone()) else {
            self.tell(origin, Outcome::NotNow, shared, out);
            return;
        };
        if !command.is_read() {
            match self.look_up(from, &forward) {
                Arrival::New if self.leads_in(group) == Some(term) => {
                    self.taken.take(from, &forward);
                }
                Arrival::New => {
                    let (leader, term) = self.leader_of(group).unzip();
                    let outcome = Outcome::NotLeader { leader, term: term.unwrap_or_default() };
                    self.tell(origin, outcome, shared, out);
                    return;
                }
                Arrival::Repeated => return,
                Arrival::Unknown => {
                    self.tell(origin, Outcome::Unknown, shared, out);
                    return;
                }
            }
        }
        self.serve(origin, group, command, shared, out);
    }

    /// The term in which the replica here leads, if it does.
    pub(super) fn leads_in(&self, group: GroupId) -> Option<u64> {
        let raft = self.replicas.get(&group)?.raft();
        raft.is_leader().then_some(raft.term().0)
    }

    /// Whether a write was taken here before. That is known only of the terms in which this process has led. If this node has
    /// led in another, it was before a restart.
    fn look_up(&self, from: NodeId, forward: &Forward) -> Arrival {
        let terms = self.led.get(&forward.group);
        let has_led = terms.is_some_and(|terms| terms.contains(&forward.term));
        let mutants = self.config.mutants();
        match forward.term {
            // Nothing is ever taken under this number.
            0 => Arrival::New,
            _ if mutants.has("takes_repeated_requests") => Arrival::New,
            _ if !has_led && mutants.has("denies_what_it_has_forgotten") => Arrival::New,
            _ if !has_led => Arrival::Unknown,
            _ => self.taken.look_up(from, forward),
        }
    }

    /// This node has another run, since it has found out that it lost its memory. Leaders know the writes that it has sent by
    /// the old one, and would take them for new ones.
    pub(super) fn forget_sent(&mut self, shared: &mut Shared, out: &mut Out<'_, Node<E>>) {
        let me = self.config.raft.me;
        let sent =
            self.requests.open.iter().filter_map(|(number, open)| Some((*number, open.sent?)));
        let sent: Vec<(u64, Sent)> = sent.filter(|(_, sent)| sent.to != me).collect();
        for (number, sent) in sent {
            let Some(open) = self.requests.open.remove(&number) else { continue };
            if sent.term > 0 && !open.command.is_read() {
                out.reply_early(open.id, NodeResponse::Slot(Err(Error::TimedOut)));
            } else {
                self.route(open, shared, out);
            }
        }
    }

    /// Has the shards that are led from here remove keys that have expired, where no other command does.
    pub(super) fn propose_removals(&mut self, shared: &mut Shared, out: &mut Out<'_, Node<E>>) {
        let is_due = |replica: &SlotShard<E>| {
            replica.raft().is_leader()
                && replica.store().next_removal().is_some_and(|due| due <= self.now)
        };
        let due = self.replicas.iter().filter(|(_, replica)| is_due(replica));
        let due: Vec<GroupId> = due.map(|(group, _)| *group).collect();
        for group in due {
            self.serve(Origin::Removal, group, Command::Tick, shared, out);
        }
    }

    /// What became of a request of a client here.
    fn take_outcome(
        &mut self,
        number: u64,
        outcome: Outcome,
        shared: &mut Shared,
        out: &mut Out<'_, Node<E>>,
    ) {
        let sent = self.requests.open.get(&number).and_then(|open| open.sent);
        let Some(Sent { group, to, term: sent_for, .. }) = sent else { return };
        let Some(mut open) = self.requests.open.remove(&number) else { return };
        if outcome == Outcome::Unknown {
            // A leader that has restarted says this of every write for its earlier term.
            self.forget_leader(group);
        }
        let error = match outcome {
            Outcome::Reply(encoded) => match wire::decode_reply(encoded) {
                Ok(Reply::Moved(slot)) if slot == open.slot => {
                    // It was split. If the new shard has not begun either, the request waits.
                    open.has_moved = !open.has_moved;
                    self.route(open, shared, out);
                    return;
                }
                Ok(reply) => {
                    out.reply_early(open.id, NodeResponse::Slot(Ok(reply)));
                    return;
                }
                // It was carried out, and this version can't say with which reply.
                Err(_) => Error::TimedOut,
            },
            Outcome::NotLeader { leader, term } => {
                if self
                    .requests
                    .leaders
                    .get(&group)
                    .is_some_and(|(node, term)| *node == to && *term <= sent_for)
                {
                    // What was known is of an earlier time: it says itself that it does not lead.
                    self.requests.leaders.remove(&group);
                }
                self.note_leader(group, leader, term);
                self.route(open, shared, out);
                return;
            }
            Outcome::NotNow => {
                open.hops = HOPS_MAX;
                self.route(open, shared, out);
                return;
            }
            Outcome::Unknown if open.command.is_read() => {
                open.hops = HOPS_MAX;
                self.route(open, shared, out);
                return;
            }
            Outcome::Unknown => Error::TimedOut,
            Outcome::Overloaded => Error::TooManyRequests,
            Outcome::NoSpace => Error::NoSpace,
        };
        out.reply_early(open.id, NodeResponse::Slot(Err(error)));
    }

    /// Another node has told who leads a shard.
    fn note_leader(&mut self, group: GroupId, leader: Option<NodeId>, term: u64) {
        let known = self.requests.leaders.get(&group).map_or(0, |(_, term)| *term);
        match leader {
            // The replica here knows better, if there is one.
            Some(leader) if leader == self.config.raft.me => {}
            Some(leader) if term >= known && term > 0 => {
                self.requests.leaders.insert(group, (leader, term));
            }
            None if term >= known => {
                self.requests.leaders.remove(&group);
            }
            _ => {}
        }
    }

    /// Forgets what other nodes have told of a shard's leader. The next request asks the replicas before it is sent, which is
    /// always safe: a write for a term that is over may end with an unknown outcome.
    pub(super) fn forget_leader(&mut self, group: GroupId) {
        self.requests.leaders.remove(&group);
    }

    /// Whether a write that was forwarded to a peer awaits its outcome.
    pub(crate) fn has_write_in_flight_to(&self, peer: NodeId) -> bool {
        self.requests.open.values().any(|open| {
            open.sent.is_some_and(|sent| sent.to == peer && sent.term > 0)
                && !open.command.is_read()
        })
    }

    /// The connection with a peer has broken: it may have stopped, and lead nothing any more.
    pub(crate) fn forget_led_by(&mut self, peer: NodeId) {
        self.requests.leaders.retain(|_, (leader, _)| *leader != peer);
    }

    /// Forgets the leaders that have left their shards. They may have left the cluster too, and would never say so.
    pub(super) fn forget_former_leaders(&mut self) {
        for shard in self.directory.shards() {
            let known = self.requests.leaders.get(&shard.group());
            if known.is_some_and(|(leader, _)| !shard.is_at(*leader)) {
                self.requests.leaders.remove(&shard.group());
            }
        }
    }

    /// Looks after the requests of clients here: finds a way for those that wait, sends again what may be lost, and gives up
    /// those that have waited too long.
    pub(crate) fn look_after_requests(&mut self, shared: &mut Shared, out: &mut Out<'_, Node<E>>) {
        self.requests.is_armed = false;
        let interval = self.config.raft.election_timeout / LOOKS_PER_TIMEOUT;
        let waited_max =
            (self.config.raft.request_timeout.as_nanos() / interval.as_nanos().max(1)) as u32;
        let me = self.config.raft.me;
        let silence_max = self.config.raft.election_timeout * SILENT_TIMEOUTS;
        let numbers: Vec<u64> = self.requests.open.keys().copied().collect();
        for number in numbers {
            let Some(open) = self.requests.open.get_mut(&number) else { continue };
            open.waited += 1;
            open.hops = 0;
            let is_read = open.command.is_read();
            let newest = open.sent.and_then(|sent| self.leader_of(sent.group));
            let Some(open) = self.requests.open.get_mut(&number) else { continue };
            // The leader that has it leads no more, and is silent.
            let is_left = open.sent.is_some_and(|sent| {
                sent.term > 0
                    && sent.looks > 2 * PATIENCE
                    && !shared.peers.was_heard_within(sent.to, silence_max)
                    && newest.is_some_and(|(_, term)| term > sent.term)
            });
            let is_over = open.waited > waited_max || (is_left && !is_read);
            let may_have_happened = match &mut open.sent {
                // The replica here answers every request that it was given.
                Some(sent) if sent.to == me => continue,
                Some(sent) => {
                    sent.looks += 1;
                    let (is_late, is_asking) =
                        (sent.looks.is_multiple_of(PATIENCE), sent.term == 0);
                    if !is_over && !is_late {
                        continue;
                    }
                    !is_read && !is_asking
                }
                None => false,
            };
            if let Some(Sent { group, to, term, .. }) = open.sent
                && self.requests.leaders.get(&group) == Some(&(to, term))
            {
                // It may be dead, and a node without a replica hears of no election. The next request asks the replicas.
                self.requests.leaders.remove(&group);
            }
            if !is_over && may_have_happened {
                self.send(number, shared);
                continue;
            }
            let Some(open) = self.requests.open.remove(&number) else { continue };
            if is_over {
                let error = if may_have_happened { Error::TimedOut } else { Error::NoLeader };
                out.reply_early(open.id, NodeResponse::Slot(Err(error)));
            } else {
                if let Some(Sent { group, .. }) = open.sent {
                    // The node that was asked does not answer.
                    self.requests.leaders.remove(&group);
                }
                self.route(open, shared, out);
            }
        }
        self.arm(out);
    }
}
