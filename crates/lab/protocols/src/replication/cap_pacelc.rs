//! CAP and PACELC: two copies of a register, and one setting: how long a node waits for the other before it answers alone.
//!
//! Source: Gilbert and Lynch, "Brewer's conjecture and the feasibility of consistent, available, partition-tolerant web
//! services", 2002; Abadi, "Consistency tradeoffs in modern distributed database system design", 2012.
//! Model: two nodes; crash and recovery, asynchronous; messages are lost, repeated and reordered.
//! Safety: if nodes wait without a limit (CP, or PC/EC), the register is linearizable. A request is answered only when both nodes
//! have its version or a newer one, so every later request starts from there. With a limit, nothing is promised of reads.
//! Liveness: with a limit (AP), every request to a live node is answered, also if no message ever arrives. A limit of 0 is PA/EL,
//! and one above the round trip is PA/EC. Without a limit, answers need messages that arrive. The copies become equal when the
//! network heals.
//! Departures: this protocol is from neither of the two papers. It is the ABD register with a read quorum of one and
//! a write quorum of two, and a deadline. Of two concurrent writes, the one with the greater tag stays.
//! Omitted: PC/EL; more than two nodes, where the side with a majority can stay both consistent and available.
//! Cost: 2 messages for a write, which is answered after 2 message delays or at the limit. A read costs nothing, unless the
//! other node has not confirmed its version yet.
//! Boundary: in a partition, a node either does not answer (the trace `cp_in_a_partition`) or answers with an old value (the
//! trace `ap_in_a_partition`). Without a partition, a quick answer has the same price (the trace `quick_and_stale`).
//! Read next: `CapPacelc::on_request`, then the traces `cp_in_a_partition` and `ap_in_a_partition`.

use std::ops::Range;
use std::time::Duration;

use quorate_core::{Input, LabMutants, NodeId, Out, Protocol, RequestId, SortedMap};

pub use super::abd_register::{Tag, Version};
use super::{Request, Response};

/// What a node knows before it starts.
#[derive(Clone, Debug)]
pub struct Config {
    /// This node.
    pub me: NodeId,
    /// The other one.
    pub peer: NodeId,
    /// How long a request waits for the other node. None: without a limit.
    pub wait_max: Option<Duration>,
    /// After how long a node sends its version again.
    pub reply_timeout: Range<Duration>,
    /// Deliberate bugs.
    pub mutants: LabMutants,
}

/// What the nodes send each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Message {
    /// I have this on my disk. Store it, unless you have a newer one.
    Store(Version),
    /// I have this or a newer one on my disk.
    Stored(Tag),
}

/// The timers of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Timer {
    /// The other node has not confirmed the version.
    Retry,
    /// The request with this number has waited long enough.
    Deadline(u64),
}

/// An answer that is held back until the other node has a version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Held {
    client: RequestId,
    needs: Tag,
    response: Response,
}

/// One of the two nodes.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct CapPacelc {
    version: Version,
    /// The other node is known to have this, or a newer one. That stays true, so old messages do no harm.
    confirmed: Tag,
    begun: u64,
    held: SortedMap<u64, Held>,
}

impl CapPacelc {
    /// Its copy.
    pub fn version(&self) -> Version {
        self.version
    }

    /// Whether it knows that the other node has its version, or a newer one.
    pub fn is_confirmed(&self) -> bool {
        self.version.tag <= self.confirmed
    }

    /// How many clients wait for an answer.
    pub fn waiting(&self) -> usize {
        self.held.len()
    }

    /// The answer is known from the start. The only choice is when to give it.
    fn on_request(
        &mut self,
        config: &Config,
        client: RequestId,
        request: Request,
        out: &mut Out<'_, Self>,
    ) {
        let response = match request {
            Request::Read => Response::Holds(self.version.value),
            Request::Write(value) => {
                let tag = Tag { number: self.version.tag.number + 1, writer: config.me };
                self.version = Version { tag, value: Some(value) };
                out.persist(self.version);
                self.replicate(config, out);
                Response::Written
            }
        };
        // A read waits too. Otherwise it returns a new value, and a later read at the other node returns the old one.
        let is_hasty = request == Request::Read && config.mutants.has("reads_do_not_wait");
        if self.is_confirmed() || config.wait_max == Some(Duration::ZERO) || is_hasty {
            return out.reply(client, response);
        }
        self.begun += 1;
        self.held.insert(self.begun, Held { client, needs: self.version.tag, response });
        if let Some(wait) = config.wait_max.filter(|_| !config.mutants.has("has_no_deadline")) {
            out.arm(Timer::Deadline(self.begun), wait..wait);
        }
    }

    fn replicate(&self, config: &Config, out: &mut Out<'_, Self>) {
        if !self.is_confirmed() {
            out.send(config.peer, Message::Store(self.version));
            if !config.mutants.has("sends_once") {
                out.arm(Timer::Retry, config.reply_timeout.clone());
            }
        }
    }

    fn on_message(&mut self, config: &Config, message: Message, out: &mut Out<'_, Self>) {
        let tag = match message {
            Message::Store(version) => {
                if version.tag > self.version.tag {
                    self.version = version;
                    if !config.mutants.has("confirms_from_memory") {
                        out.persist(version);
                    }
                }
                out.send(config.peer, Message::Stored(version.tag));
                version.tag
            }
            Message::Stored(_) if config.mutants.has("takes_any_confirmation") => self.version.tag,
            Message::Stored(tag) => tag,
        };
        self.confirmed = self.confirmed.max(tag);
        self.held.retain(|number, held| {
            if held.needs <= tag {
                out.reply(held.client, held.response);
                out.disarm(Timer::Deadline(*number));
            }
            held.needs > tag
        });
        if self.is_confirmed() {
            out.disarm(Timer::Retry);
        }
    }
}

impl Protocol for CapPacelc {
    type Config = Config;
    type Message = Message;
    type Timer = Timer;
    type Record = Version;
    type Durable = Version;
    type Request = Request;
    type Response = Response;

    fn fold(durable: &mut Version, _: u64, version: Version) {
        *durable = version;
    }

    fn recover(config: &Config, version: Version, out: &mut Out<'_, Self>) -> Self {
        let node =
            CapPacelc { version, confirmed: Tag::default(), begun: 0, held: SortedMap::new() };
        node.replicate(config, out);
        node
    }

    fn step(&mut self, config: &Config, input: Input<Self>, out: &mut Out<'_, Self>) {
        match input {
            Input::Ask { id, request } => self.on_request(config, id, request, out),
            Input::Fire(Timer::Retry) => self.replicate(config, out),
            Input::Fire(Timer::Deadline(number)) => {
                if let Some(held) = self.held.remove(&number) {
                    out.reply(held.client, held.response);
                }
            }
            Input::Deliver { message, .. } => self.on_message(config, message, out),
            Input::Synced { .. } | Input::Lost { .. } => {}
        }
    }

    fn view(&self) -> String {
        match self.held.len() {
            0 => format!("storing {:?}", self.version),
            count => format!("storing {:?}, {count} waiting", self.version),
        }
    }
}
