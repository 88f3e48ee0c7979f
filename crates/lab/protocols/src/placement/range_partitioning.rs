//! Range partitioning: ranges of keys are split, merged and moved between nodes while clients write.
//!
//! Source: Chang et al., "Bigtable: a distributed storage system for structured data", 2006, section 5 (tablets); Corbett et
//! al., "Spanner: Google's globally-distributed database", 2012, section 2.2 (directories that move).
//! Model: crash and recovery, asynchronous; messages are lost, repeated and reordered; no node loses its disk.
//! Safety: at any time, each key is at one node or in transit to one; the node that has a key knows all its acknowledged
//! writes.
//! Liveness: in the end no range is in transit, and every client gets an answer unless its node has crashed. Needs: nodes
//! that come back, messages that arrive.
//! Departures: only the node that has a range knows this for certain, and no master assigns ranges. Other nodes have hints: a
//! node that does not have a key names the node that should have it, with the number of moves on which the hint is based; the
//! hint with the higher number wins. Nodes do not detect repeated requests: one whose answer was late or lost may be carried
//! out more than once, even after its client has an answer.
//! Omitted: copying a range before it is moved: its keys are unavailable while it is in transit; replicas; deciding when to
//! split and what to move.
//! Cost: 2 message delays and 2 messages for a request at a node that does not have the key.
//! Boundary: no node serves a key in transit. If its next node is down, the key is unavailable until that node is back (the
//! trace `the_receiver_is_down`).
//! Read next: `Ranges::carry_out`, then the trace `a_split_and_a_move_during_writes`.

use std::fmt;
use std::ops::Range;
use std::time::Duration;

use quorate_core::{Input, LabMutants, NodeId, Out, Protocol, RequestId, SortedMap};

use super::handover::Handover;

/// A key.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Key(pub u32);

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "k{}", self.0)
    }
}

/// A range of keys, and what is in them.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Part {
    /// Its first key.
    pub start: Key,
    /// The key after its last.
    pub end: Key,
    /// How often it has moved; of what was merged, the highest.
    pub moves: u64,
    /// How often each key was written. Those that never were are not there.
    pub writes: SortedMap<Key, u64>,
}

impl fmt::Debug for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}..{:?}", self.start, self.end)
    }
}

/// What a node knows before it starts.
#[derive(Clone, Debug)]
pub struct Config {
    /// This node.
    pub me: NodeId,
    /// All nodes, this one included.
    pub nodes: Vec<NodeId>,
    /// The node that has all keys at the start.
    pub first: NodeId,
    /// How many keys there are.
    pub keys: u32,
    /// After how long what was not answered is sent again.
    pub retry: Range<Duration>,
    /// Deliberate bugs.
    pub mutants: LabMutants,
}

/// What clients ask, of any node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Request {
    /// Write this key.
    Write(Key),
    /// Cut the range that has this key, right before it.
    Split(Key),
    /// Join the range that begins with this key to the one before it.
    Merge(Key),
    /// Give the range that has this key to a node.
    Move(Key, NodeId),
}

impl Request {
    fn key(self) -> Key {
        match self {
            Request::Write(key) | Request::Split(key) | Request::Merge(key) => key,
            Request::Move(key, _) => key,
        }
    }
}

/// What they are answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Response {
    /// It is the key's write of that number.
    Written(Key, u64),
    /// The range is cut, joined, or on its way.
    Done,
    /// It was not done: there is no such key or node, the two ranges are at different nodes, or another range is on its way. Only
    /// this copy of the request was not. Another copy may have been, or may still be.
    Refused,
}

/// The name of a request that one node passes on to another: a number that the node drew when it started, and the client's.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket(u32, RequestId);

impl fmt::Debug for Ticket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "#{}", self.1.0)
    }
}

/// Where a key is, as far as is known: after so many moves it was there.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Hint {
    /// How often its range had moved.
    pub moves: u64,
    /// To whom, the last time.
    pub node: NodeId,
}

/// What nodes send each other.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Message {
    /// To the node that should have the key.
    Ask(Ticket, Request),
    /// The answer.
    Answer(Ticket, Response),
    /// This copy of the request was not carried out: the key is not here, but there. An earlier copy may have been, before the
    /// key moved.
    Moved(Ticket, Hint),
    /// This range is yours. With the number of the parcel.
    Part(u64, Part),
    /// The parcel of that number has arrived.
    Arrived(u64),
}

/// The timer of a node: something was not answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Retry;

/// What must survive a crash.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Record {
    /// The node has started for the first time, and has this range.
    Founded(Option<Part>),
    /// So many writes were made to the key.
    Written(Key, u64),
    /// A range was cut before this key.
    Split(Key),
    /// The ranges before and after this key are one.
    Merged(Key),
    /// It has parted with the range that begins with this key.
    Gave(NodeId, Key),
    /// The last parcel for this node has arrived.
    Arrived(NodeId),
    /// It has taken a range, with the number of the parcel.
    Took(NodeId, u64, Part),
}

/// What a node knows after a crash.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Durable {
    is_founded: bool,
    /// The ranges that it has, by their first keys.
    parts: SortedMap<Key, Part>,
    handover: Handover<Part>,
    /// Where keys went that it had.
    gone: SortedMap<Key, Hint>,
}

impl Durable {
    fn part(&self, key: Key) -> Option<&Part> {
        let (_, part) = self.parts.range(..=key).next_back()?;
        (key < part.end).then_some(part)
    }

    fn apply(&mut self, record: Record) {
        match record {
            Record::Founded(part) => {
                self.is_founded = true;
                self.parts.extend(part.map(|part| (part.start, part)));
            }
            Record::Written(key, writes) => {
                if let Some((_, part)) = self.parts.range_mut(..=key).next_back() {
                    part.writes.insert(key, writes);
                }
            }
            Record::Split(key) => {
                if let Some((_, lower)) = self.parts.range_mut(..key).next_back() {
                    let writes = lower.writes.split_off(&key);
                    let upper = Part { start: key, end: lower.end, moves: lower.moves, writes };
                    lower.end = key;
                    self.parts.insert(key, upper);
                }
            }
            Record::Merged(key) => {
                if let Some(upper) = self.parts.remove(&key)
                    && let Some((_, lower)) = self.parts.range_mut(..key).next_back()
                {
                    lower.end = upper.end;
                    lower.moves = lower.moves.max(upper.moves);
                    lower.writes.extend(upper.writes);
                }
            }
            Record::Gave(to, start) => {
                if let Some(mut part) = self.parts.remove(&start) {
                    part.moves += 1;
                    let hint = Hint { moves: part.moves, node: to };
                    self.gone.extend((part.start.0..part.end.0).map(|key| (Key(key), hint)));
                    self.handover.send(to, part);
                }
            }
            Record::Arrived(to) => self.handover.arrived(to),
            Record::Took(from, number, part) => {
                self.handover.take(from, number);
                self.parts.insert(part.start, part);
            }
        }
    }
}

/// A node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Ranges {
    durable: Durable,
    /// Where other nodes said that keys are.
    hints: SortedMap<Key, Hint>,
    /// Drawn at each start, so that an answer to a request of an earlier one is told apart.
    run: u32,
    /// The requests of clients that are not answered.
    waiting: SortedMap<RequestId, Request>,
    is_armed: bool,
}

impl Ranges {
    /// The ranges that it has, and serves.
    pub fn parts(&self) -> impl Iterator<Item = &Part> {
        self.durable.parts.values()
    }

    /// How often a key was written. None if it is not here.
    pub fn writes(&self, key: Key) -> Option<u64> {
        Some(self.durable.part(key)?.writes.get(&key).copied().unwrap_or(0))
    }

    /// The ranges that it has sent away, and that may not have arrived.
    pub fn under_way(&self) -> impl Iterator<Item = &Part> {
        self.durable.handover.under_way().map(|(_, _, part)| part)
    }

    /// Whether it waits for an answer of another node.
    pub fn is_waiting(&self) -> bool {
        !self.waiting.is_empty() || self.under_way().next().is_some()
    }

    fn persist(&mut self, record: Record, out: &mut Out<'_, Self>) {
        self.durable.apply(record.clone());
        out.persist(record);
    }

    fn arm(&mut self, config: &Config, out: &mut Out<'_, Self>) {
        if !self.is_armed && self.is_waiting() {
            self.is_armed = true;
            out.arm(Retry, config.retry.clone());
        }
    }

    /// The newest that is known of a key that is not here.
    fn hint(&self, config: &Config, key: Key) -> Hint {
        let known = [&self.durable.gone, &self.hints].into_iter().filter_map(|it| it.get(&key));
        known.max().copied().unwrap_or(Hint { moves: 0, node: config.first })
    }

    // Of the node that has the key.

    /// Does what a client asks, if the key is here.
    fn carry_out(
        &mut self,
        config: &Config,
        request: Request,
        out: &mut Out<'_, Self>,
    ) -> Option<Response> {
        let key = request.key();
        let start = self.durable.part(key)?.start;
        Some(match request {
            Request::Write(_) => {
                let writes = self.writes(key)? + 1;
                let record = Record::Written(key, writes);
                if config.mutants.has("keeps_writes_in_memory") {
                    self.durable.apply(record);
                } else {
                    self.persist(record, out);
                }
                Response::Written(key, writes)
            }
            Request::Split(_) => {
                if start != key {
                    self.split(config, key, out);
                }
                Response::Done
            }
            // Asked twice, perhaps, and done.
            Request::Merge(_) if start != key => Response::Done,
            Request::Merge(_) => {
                let has_lower = key
                    .0
                    .checked_sub(1)
                    .is_some_and(|lower| self.durable.part(Key(lower)).is_some());
                if !has_lower {
                    return Some(Response::Refused);
                }
                self.persist(Record::Merged(key), out);
                Response::Done
            }
            Request::Move(_, to) if to == config.me => Response::Done,
            Request::Move(_, to) => {
                if !config.nodes.contains(&to) || !self.durable.handover.is_free(to) {
                    return Some(Response::Refused);
                }
                self.give(config, start, to, out);
                Response::Done
            }
        })
    }

    fn split(&mut self, config: &Config, key: Key, out: &mut Out<'_, Self>) {
        let before = self.durable.part(key).cloned();
        self.persist(Record::Split(key), out);
        if let Some(whole) = before.filter(|_| config.mutants.has("both_halves_serve")) {
            self.durable.parts.insert(whole.start, whole);
        }
    }

    /// Gives a range away. From then on this node does not serve it.
    fn give(&mut self, config: &Config, start: Key, to: NodeId, out: &mut Out<'_, Self>) {
        let record = Record::Gave(to, start);
        self.durable.apply(record.clone());
        if config.mutants.has("sends_before_durable") {
            for (receiver, number, part) in self.durable.handover.under_way() {
                out.send_early(receiver, Message::Part(number, part.clone()));
            }
        }
        out.persist(record);
        self.send_parts(Some(to), out);
    }

    /// Sends the range that is on its way to this node, or all.
    fn send_parts(&self, to: Option<NodeId>, out: &mut Out<'_, Self>) {
        for (receiver, number, part) in self.durable.handover.under_way() {
            if to.is_none_or(|to| to == receiver) {
                out.send(receiver, Message::Part(number, part.clone()));
            }
        }
    }

    fn on_part(
        &mut self,
        config: &Config,
        from: NodeId,
        (number, part): (u64, Part),
        out: &mut Out<'_, Self>,
    ) {
        let is_new = self.durable.handover.is_new(from, number);
        if is_new || config.mutants.has("takes_a_range_again") {
            self.persist(Record::Took(from, number, part), out);
        }
        // Held back until the range is durable here: the sender then forgets it.
        out.send(from, Message::Arrived(number));
    }

    // Of the node that a client asks.

    fn pass_on(
        &mut self,
        config: &Config,
        id: RequestId,
        request: Request,
        out: &mut Out<'_, Self>,
    ) {
        if request.key().0 >= config.keys {
            return out.reply(id, Response::Refused);
        }
        if let Some(response) = self.carry_out(config, request, out) {
            self.waiting.remove(&id);
            return out.reply(id, response);
        }
        self.waiting.insert(id, request);
        let Hint { node, .. } = self.hint(config, request.key());
        // A hint at this node itself is older than the range that is on its way here.
        if node != config.me {
            out.send(node, Message::Ask(Ticket(self.run, id), request));
        }
    }

    fn on_moved(
        &mut self,
        config: &Config,
        (Ticket(run, id), hint): (Ticket, Hint),
        out: &mut Out<'_, Self>,
    ) {
        let Some(request) = self.waiting.get(&id).copied().filter(|_| run == self.run) else {
            return;
        };
        // Only news is followed, so this ends; what is on its way is asked for again later.
        if hint > self.hint(config, request.key()) {
            self.hints.insert(request.key(), hint);
            self.pass_on(config, id, request, out);
        }
    }

    fn on_retry(&mut self, config: &Config, out: &mut Out<'_, Self>) {
        self.is_armed = false;
        if config.mutants.has("sends_once") {
            return;
        }
        self.send_parts(None, out);
        for (id, request) in self.waiting.clone() {
            self.pass_on(config, id, request, out);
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
            Message::Ask(ticket, request) => {
                let answer = match self.carry_out(config, request, out) {
                    Some(response) => Message::Answer(ticket, response),
                    None => Message::Moved(ticket, self.hint(config, request.key())),
                };
                out.send(from, answer);
            }
            Message::Answer(Ticket(run, id), response) => {
                if run == self.run && self.waiting.remove(&id).is_some() {
                    out.reply(id, response);
                }
            }
            Message::Moved(ticket, hint) => self.on_moved(config, (ticket, hint), out),
            Message::Part(number, part) => self.on_part(config, from, (number, part), out),
            Message::Arrived(number) => {
                if self.durable.handover.is_under_way(from, number) {
                    self.persist(Record::Arrived(from), out);
                }
            }
        }
    }
}

impl Protocol for Ranges {
    type Config = Config;
    type Message = Message;
    type Timer = Retry;
    type Record = Record;
    type Durable = Durable;
    type Request = Request;
    type Response = Response;

    fn fold(durable: &mut Durable, _: u64, record: Record) {
        durable.apply(record);
    }

    fn recover(config: &Config, durable: Durable, out: &mut Out<'_, Self>) -> Self {
        let mut node = Ranges {
            durable,
            hints: SortedMap::new(),
            run: out.choose(u32::MAX),
            waiting: SortedMap::new(),
            is_armed: false,
        };
        if !node.durable.is_founded {
            let (start, end) = (Key(0), Key(config.keys));
            let all = Part { start, end, moves: 0, writes: SortedMap::new() };
            node.persist(Record::Founded((config.me == config.first).then_some(all)), out);
        }
        node.arm(config, out);
        node
    }

    fn step(&mut self, config: &Config, input: Input<Self>, out: &mut Out<'_, Self>) {
        match input {
            Input::Ask { id, request } => self.pass_on(config, id, request, out),
            Input::Fire(Retry) => self.on_retry(config, out),
            Input::Deliver { from, message } => self.on_message(config, from, message, out),
            Input::Synced { .. } | Input::Lost { .. } => {}
        }
        self.arm(config, out);
    }

    fn view(&self) -> String {
        let mut words: Vec<String> = self.parts().map(|part| format!("serving {part:?}")).collect();
        words.extend(self.under_way().map(|part| format!("sending {part:?}")));
        if words.is_empty() { "idle".to_owned() } else { words.join(", ") }
    }
}
