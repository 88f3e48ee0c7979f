//! Kademlia: finds the nodes closest to a key in O(log n) hops, with tables that all traffic keeps up to date.
//!
//! Source: Maymounkov and Mazières, "Kademlia: a peer-to-peer information system based on the XOR metric", 2002, section 2.
//! Model: synchronous, so a node that does not answer in time has failed. Nodes join, leave without notice, crash and join again.
//! The distance of two identifiers is their XOR. Bucket i of a node has up to k contacts at distances from 2^i to 2^(i + 1).
//! Safety: while all buckets are as full as they can be, a lookup returns exactly the k closest nodes. It returns no node that
//! was gone all the while. A contact that answers is never evicted, so a flood of new nodes cannot flush a table.
//! Under churn, a lookup finds the closest live node only with high probability (the curve `churn`).
//! Liveness: every lookup ends. A single node that joins an intact network becomes known to its nearest neighbour, and gets a
//! contact in every bucket that can have one. Other nodes may miss it, so lookups need not be exact after a join.
//! Departures: identifiers have 64 bits. A lookup starts from all contacts, and always has at most α queries under way. That of a
//! client counts its own node. A ping never causes another ping. The founders start with full buckets.
//! Omitted: storing, caching and republishing values; the hourly refresh of buckets; the replacement cache; the extra contacts
//! that the paper keeps for unbalanced trees.
//! Cost: O(log n) hops of 2 message delays each, and 2 messages for each node that is asked, which are at least k - 1.
//! Boundary: a node that is cut off looks dead, so each side of a partition finds other closest nodes (the trace
//! `a_partition_hides_the_closest`).
//! Read next: `Kademlia::advance`, then the trace `a_lookup_closes_in`.

use std::mem;
use std::time::Duration;

use quorate_core::{Input, LabMutants, NodeId, Out, Protocol, RequestId, SortedMap};

use super::hash;
use super::ticket::Ticket;

/// What a node knows before it starts.
#[derive(Clone, Debug)]
pub struct Config {
    /// This node.
    pub me: NodeId,
    /// How many nodes there are; at least two. A node that joins tries them in turn for its first contact.
    pub nodes: u64,
    /// How many nodes, the first ones, know each other at the start.
    pub founders: u64,
    /// The size of a bucket, and of the result of a lookup.
    pub k: usize,
    /// How many queries a lookup has under way: α.
    pub alpha: usize,
    /// After how long a node that does not answer has failed.
    pub reply_timeout: Duration,
    /// Deliberate bugs.
    pub mutants: LabMutants,
}

/// What nodes send each other.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Message {
    /// Asks for the k contacts closest to a key.
    FindNode(Ticket, u64),
    /// The answer.
    Nodes(Ticket, Vec<NodeId>),
    /// Asks whether the receiver is alive.
    Ping(Ticket),
    /// The answer.
    Pong(Ticket),
}

/// The timer of a query or a ping.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Timeout(pub Ticket);

/// What a client asks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Request {
    /// Find the k nodes closest to this key.
    Lookup(u64),
    /// Leave the network without notice.
    Leave,
}

/// What a client is told.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Response {
    /// The nodes, closest first, and the length of the chain of contacts that led to the first.
    Closest(Vec<NodeId>, u32),
    /// The node has left.
    Gone,
}

/// Why a key is looked up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Purpose {
    Client(RequestId),
    /// A new node looks for itself, beginning at this contact.
    Join(NodeId),
    Refresh,
}

/// How far a lookup is with one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Progress {
    New,
    Asked,
    Answered,
    Silent,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Candidate {
    node: NodeId,
    hops: u32,
    progress: Progress,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Lookup {
    key: u64,
    purpose: Purpose,
    /// All nodes that it has heard of, by their distance from the key.
    candidates: SortedMap<u64, Candidate>,
}

impl Lookup {
    fn hear_of(&mut self, node: NodeId, hops: u32, progress: Progress) {
        self.candidates.entry(distance(node, self.key)).or_insert(Candidate {
            node,
            hops,
            progress,
        });
    }
}

/// A message that waits for its answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Call {
    /// To this node, for the lookup of this ticket.
    Query(NodeId, Ticket),
    /// To the oldest contact of a full bucket. If it is silent, the second node takes its place.
    Ping(NodeId, NodeId),
}

/// A node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Kademlia {
    tickets: Ticket,
    /// In each bucket, the contact that was heard from last is the last.
    buckets: SortedMap<u32, Vec<NodeId>>,
    lookups: SortedMap<Ticket, Lookup>,
    calls: SortedMap<Ticket, Call>,
    has_left: bool,
}

impl Kademlia {
    /// All contacts, those of the nearest bucket first.
    pub fn contacts(&self) -> impl Iterator<Item = NodeId> {
        self.buckets.values().flatten().copied()
    }

    /// How many lookups are under way.
    pub fn open_lookups(&self) -> usize {
        self.lookups.len()
    }

    /// Whether it has left. It joins again only after a restart.
    pub fn has_left(&self) -> bool {
        self.has_left
    }

    // The table.

    /// Adds a contact, or makes it the newest. If its bucket is full, returns the oldest contact there instead.
    fn insert(&mut self, config: &Config, node: NodeId) -> Option<NodeId> {
        let bucket = self.buckets.entry(bucket_of(config.me, node)?).or_default();
        bucket.retain(|contact| *contact != node);
        if bucket.len() >= config.k {
            return bucket.first().copied();
        }
        bucket.push(node);
        None
    }

    fn replace(&mut self, config: &Config, oldest: NodeId, newcomer: NodeId) {
        self.buckets.values_mut().for_each(|bucket| bucket.retain(|contact| *contact != oldest));
        self.insert(config, newcomer);
    }

    /// Section 2.2: a node that has been up for long is likely to stay, so the oldest contact goes only if it is silent.
    fn hear_from(&mut self, config: &Config, node: NodeId, out: &mut Out<'_, Self>) {
        let Some(oldest) = self.insert(config, node) else { return };
        if config.mutants.has("evicts_without_a_ping") {
            return self.replace(config, oldest, node);
        }
        if !self.calls.values().any(|call| matches!(call, Call::Ping(to, _) if *to == oldest)) {
            let ticket = self.call(config, Call::Ping(oldest, node), out);
            out.send(oldest, Message::Ping(ticket));
        }
    }

    fn call(&mut self, config: &Config, call: Call, out: &mut Out<'_, Self>) -> Ticket {
        let ticket = self.tickets.draw();
        self.calls.insert(ticket, call);
        out.arm(Timeout(ticket), config.reply_timeout..config.reply_timeout);
        ticket
    }

    // Lookups.

    fn look_up(&mut self, config: &Config, key: u64, purpose: Purpose, out: &mut Out<'_, Self>) {
        let mut lookup = Lookup { key, purpose, candidates: SortedMap::new() };
        match purpose {
            Purpose::Join(contact) => lookup.hear_of(contact, 1, Progress::New),
            // With an empty bucket, this node is closer to the key than all of its contacts. With k = 1 it would ask none.
            Purpose::Refresh if !config.mutants.has("refresh_counts_itself") => {}
            _ => lookup.hear_of(config.me, 0, Progress::Answered),
        }
        self.contacts().for_each(|contact| lookup.hear_of(contact, 1, Progress::New));
        let name = self.tickets.draw();
        self.advance(config, name, lookup, out);
    }

    /// Asks the closest nodes that have not been asked. A lookup ends when the k closest that are not silent have answered.
    fn advance(
        &mut self,
        config: &Config,
        name: Ticket,
        mut lookup: Lookup,
        out: &mut Out<'_, Self>,
    ) {
        let mut asked =
            lookup.candidates.values().filter(|it| it.progress == Progress::Asked).count();
        let mut closest = Vec::new();
        let candidates = lookup.candidates.values_mut();
        for candidate in candidates.filter(|it| it.progress != Progress::Silent).take(config.k) {
            if candidate.progress == Progress::New && asked < config.alpha {
                let ticket = self.call(config, Call::Query(candidate.node, name), out);
                out.send(candidate.node, Message::FindNode(ticket, lookup.key));
                candidate.progress = Progress::Asked;
                asked += 1;
            }
            closest.push(*candidate);
        }
        let has_answered = |candidate: &Candidate| candidate.progress == Progress::Answered;
        let is_hasty = config.mutants.has("stops_at_the_first_answer")
            && closest.iter().any(|it| has_answered(it) && it.node != config.me);
        if closest.iter().all(has_answered) || is_hasty {
            self.finish(config, lookup.purpose, &closest, out);
        } else {
            self.lookups.insert(name, lookup);
        }
    }

    fn finish(
        &mut self,
        config: &Config,
        purpose: Purpose,
        closest: &[Candidate],
        out: &mut Out<'_, Self>,
    ) {
        match (purpose, closest.first()) {
            (Purpose::Client(client), first) => {
                let nodes = closest.iter().map(|candidate| candidate.node).collect();
                out.reply(client, Response::Closest(nodes, first.map_or(0, |it| it.hops)));
            }
            (Purpose::Join(contact), None) => self.join(config, contact, out),
            // Section 2.3: fills the buckets beyond the nearest neighbour, and makes the node known there.
            (Purpose::Join(_), Some(nearest)) => {
                let first = bucket_of(config.me, nearest.node).map_or(0, |bucket| bucket + 1);
                for bucket in first..u64::BITS {
                    self.look_up(
                        config,
                        identifier(config.me) ^ 1 << bucket,
                        Purpose::Refresh,
                        out,
                    );
                }
            }
            (Purpose::Refresh, _) => {}
        }
    }

    /// Looks for this node's own identifier, through the next node after `tried`.
    fn join(&mut self, config: &Config, tried: NodeId, out: &mut Out<'_, Self>) {
        let next = |node: NodeId| NodeId(node.0 % config.nodes + 1);
        let contact = if next(tried) == config.me { next(config.me) } else { next(tried) };
        self.look_up(config, identifier(config.me), Purpose::Join(contact), out);
    }

    /// A call has ended: with the nodes that the answer names, or without an answer.
    fn end_call(
        &mut self,
        config: &Config,
        ticket: Ticket,
        answer: Option<&[NodeId]>,
        out: &mut Out<'_, Self>,
    ) {
        out.disarm(Timeout(ticket));
        match self.calls.remove(&ticket) {
            Some(Call::Ping(oldest, newcomer)) if answer.is_none() => {
                self.replace(config, oldest, newcomer)
            }
            Some(Call::Query(node, name)) => {
                let Some(mut lookup) = self.lookups.remove(&name) else { return };
                if let Some(candidate) = lookup.candidates.get_mut(&distance(node, lookup.key)) {
                    let counts = answer.is_some() || config.mutants.has("counts_the_silent");
                    candidate.progress = if counts { Progress::Answered } else { Progress::Silent };
                    let hops = candidate.hops + 1;
                    let others = answer.unwrap_or_default().iter().filter(|it| **it != config.me);
                    others.for_each(|other| lookup.hear_of(*other, hops, Progress::New));
                }
                self.advance(config, name, lookup, out);
            }
            Some(Call::Ping(..)) | None => {}
        }
    }

    fn on_message(
        &mut self,
        config: &Config,
        from: NodeId,
        message: Message,
        out: &mut Out<'_, Self>,
    ) {
        match message {
            Message::FindNode(ticket, key) => {
                let mut closest: Vec<NodeId> = self.contacts().filter(|it| *it != from).collect();
                closest.sort_by_cached_key(|contact| distance(*contact, key));
                closest.truncate(config.k);
                out.send(from, Message::Nodes(ticket, closest));
                if !config.mutants.has("learns_from_answers_only") {
                    self.hear_from(config, from, out);
                }
            }
            Message::Nodes(ticket, nodes) => {
                self.hear_from(config, from, out);
                self.end_call(config, ticket, Some(&nodes), out);
            }
            Message::Ping(ticket) => {
                // If a ping could cause a ping, pings could go round without end.
                self.insert(config, from);
                out.send(from, Message::Pong(ticket));
            }
            Message::Pong(ticket) => {
                self.insert(config, from);
                self.end_call(config, ticket, Some(&[]), out);
            }
        }
    }
}

/// The identifier of a node.
pub fn identifier(node: NodeId) -> u64 {
    hash(node.0)
}

fn distance(node: NodeId, key: u64) -> u64 {
    identifier(node) ^ key
}

/// The highest bit in which two nodes differ. None if they are the same.
fn bucket_of(me: NodeId, node: NodeId) -> Option<u32> {
    distance(node, identifier(me)).checked_ilog2()
}

impl Protocol for Kademlia {
    type Config = Config;
    type Message = Message;
    type Timer = Timeout;
    /// The number of this start. The table is not on the disk.
    type Record = u64;
    type Durable = u64;
    type Request = Request;
    type Response = Response;

    fn fold(starts: &mut u64, _: u64, record: u64) {
        *starts = record;
    }

    fn recover(config: &Config, starts: u64, out: &mut Out<'_, Self>) -> Self {
        out.persist(starts + 1);
        let mut node = Kademlia {
            tickets: Ticket::at_start(starts + 1),
            buckets: SortedMap::new(),
            lookups: SortedMap::new(),
            calls: SortedMap::new(),
            has_left: false,
        };
        if starts > 0 || config.me.0 > config.founders {
            node.join(config, NodeId(0), out);
            return node;
        }
        // Each founder meets the others in another order, so their buckets differ.
        for other in (config.me.0 + 1..=config.founders).chain(1..config.me.0) {
            node.insert(config, NodeId(other));
        }
        node
    }

    fn step(&mut self, config: &Config, input: Input<Self>, out: &mut Out<'_, Self>) {
        match input {
            Input::Ask { id, request: Request::Lookup(key) } if !self.has_left => {
                self.look_up(config, key, Purpose::Client(id), out);
            }
            Input::Ask { id, .. } => {
                self.has_left = true;
                for lookup in mem::take(&mut self.lookups).into_values() {
                    if let Purpose::Client(client) = lookup.purpose {
                        out.reply(client, Response::Gone);
                    }
                }
                out.reply(id, Response::Gone);
            }
            _ if self.has_left => {}
            Input::Deliver { from, message } => self.on_message(config, from, message, out),
            Input::Fire(_) if config.mutants.has("never_times_out") => {}
            Input::Fire(Timeout(ticket)) => self.end_call(config, ticket, None, out),
            Input::Synced { .. } | Input::Lost { .. } => {}
        }
    }

    fn view(&self) -> String {
        match (self.has_left, self.lookups.is_empty()) {
            (true, _) => "gone".to_owned(),
            (false, true) => format!("idle, {} contacts", self.contacts().count()),
            (false, false) => format!("looking, {} contacts", self.contacts().count()),
        }
    }
}
