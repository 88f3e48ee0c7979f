//! Multi-primary replication: every node takes writes without asking the others, and conflicts are resolved afterwards.
//!
//! Source: Johnson and Thomas, "The maintenance of duplicate databases", RFC 677, 1975 (the last write wins); Parker et al.,
//! "Detection of mutual inconsistency in distributed systems", 1983 (version vectors); Terry et al., "Managing update conflicts
//! in Bayou, a weakly connected replicated storage system", 1995 (operations are replayed in one order).
//! Model: crash and recovery, asynchronous; messages are lost, repeated and reordered. The data is one shopping cart, and each
//! item is added once.
//! Safety: nodes that have the same changes have the same cart, because the rule that resolves conflicts ignores the order of
//! arrival. The union of concurrent carts also keeps every item that was added. Replay also keeps removed items out.
//! Liveness: a request is answered without any message. All nodes get all changes. Needs: nodes that come back, messages that
//! arrive.
//! Departures: timestamps come from Lamport clocks, not from the time of day. A change carries both the operation and the cart
//! after it, so that one log serves all three rules.
//! Omitted: trimming the log; Bayou's primary, which makes the order final; constraints such as unique keys.
//! Cost: no message delay for the client; 1 delay and n − 1 messages until all have a change. Each node also polls the others.
//! Boundary: if the last write wins, a concurrent write is lost (the trace `the_last_write_wins`). The union brings a removed
//! item back (the trace `a_removed_item_comes_back`).
//! Read next: `MultiPrimary::resolve`, then the trace `a_cart_at_two_sites`.

use std::fmt;
use std::ops::Range;
use std::time::Duration;

use quorate_core::{Input, LabMutants, NodeId, Out, Protocol, RequestId, SortedMap, SortedSet};

use super::Value;

/// The items in a cart.
pub type Cart = SortedSet<Value>;

/// A version vector: how many changes of each node.
pub type Vector = SortedMap<NodeId, u64>;

/// What becomes of concurrent changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resolution {
    /// All operations are applied in the order of their timestamps.
    Replay,
    /// The cart with the greatest timestamp replaces the others.
    LastWriteWins,
    /// The carts that no later change has seen are united.
    Union,
}

/// What a node knows before it starts.
#[derive(Clone, Debug)]
pub struct Config {
    /// The other nodes.
    pub peers: Vec<NodeId>,
    /// This node.
    pub me: NodeId,
    /// The same at all nodes.
    pub resolution: Resolution,
    /// How often a node asks for changes that it has missed.
    pub poll_interval: Range<Duration>,
    /// Deliberate bugs.
    pub mutants: LabMutants,
}

/// What a client does with the cart.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Request {
    /// Puts an item in.
    Add(Value),
    /// Takes an item out.
    Remove(Value),
}

/// What a client is answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Response {
    /// The item is in this node's cart.
    Added(Value),
    /// It was there, and is gone.
    Removed(Value),
    /// This node's cart does not have it, so nothing was changed.
    Absent(Value),
}

/// An entry of the log.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Change {
    /// The node that took it from a client.
    pub origin: NodeId,
    /// Greater than that of every change that the origin had.
    pub timestamp: u64,
    /// What the origin had before.
    pub seen: Vector,
    /// What the client did.
    pub operation: Request,
    /// The origin's cart afterwards.
    pub cart: Cart,
}

impl Change {
    /// Whether neither change was made with knowledge of the other.
    pub fn conflicts_with(&self, other: &Change) -> bool {
        self.origin != other.origin && !self.is_in(&other.seen) && !other.is_in(&self.seen)
    }

    /// Its place among the changes of its origin, from 1.
    fn number(&self) -> u64 {
        count(&self.seen, self.origin) + 1
    }

    fn is_in(&self, vector: &Vector) -> bool {
        self.number() <= count(vector, self.origin)
    }
}

impl fmt::Debug for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} at {}.{}", self.operation, self.timestamp, self.origin)
    }
}

/// What nodes send each other.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Message {
    /// Changes, each after those that it has seen.
    Changes(Vec<Change>),
    /// I have these. Send the rest.
    Has(Vector),
}

/// The timer: ask the others for what is missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Poll;

/// A primary.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct MultiPrimary {
    /// In the order of arrival.
    log: Vec<Change>,
    has: Vector,
    cart: Cart,
}

impl MultiPrimary {
    /// The cart that clients of this node see.
    pub fn cart(&self) -> &Cart {
        &self.cart
    }

    /// The changes that it has, in the order of arrival.
    pub fn log(&self) -> &[Change] {
        &self.log
    }

    /// The version vector of its log.
    pub fn has(&self) -> &Vector {
        &self.has
    }

    /// The cart that follows from the log. The origin breaks ties, so that all nodes use one order.
    fn resolve(&self, config: &Config) -> Cart {
        let mut ordered: Vec<&Change> = self.log.iter().collect();
        if config.mutants.has("breaks_ties_by_arrival") {
            ordered.sort_by_key(|change| change.timestamp);
        } else if !config.mutants.has("the_last_to_arrive_wins") {
            ordered.sort_by_key(|change| (change.timestamp, change.origin));
        }
        match config.resolution {
            Resolution::Replay => {
                ordered.iter().fold(Cart::new(), |cart, change| applied(cart, change.operation))
            }
            Resolution::LastWriteWins => {
                ordered.last().map(|change| change.cart.clone()).unwrap_or_default()
            }
            Resolution::Union => {
                let is_replaced = |old: &Change| self.log.iter().any(|new| old.is_in(&new.seen));
                let siblings = ordered.iter().filter(|change| !is_replaced(change));
                siblings.flat_map(|change| change.cart.iter().copied()).collect()
            }
        }
    }

    fn append(&mut self, change: Change) {
        self.has.insert(change.origin, change.number());
        self.log.push(change);
    }

    fn on_request(
        &mut self,
        config: &Config,
        id: RequestId,
        operation: Request,
        out: &mut Out<'_, Self>,
    ) {
        let response = match operation {
            Request::Add(item) => Response::Added(item),
            Request::Remove(item) if self.cart.contains(&item) => Response::Removed(item),
            Request::Remove(_) if config.mutants.has("ignores_needless_removals") => return,
            Request::Remove(item) => return out.reply(id, Response::Absent(item)),
        };
        // A removal has seen the addition of its item, so it must come later in the order.
        let counts = |change: &&Change| {
            change.origin == config.me || !config.mutants.has("clock_ignores_other_nodes")
        };
        let clock = self.log.iter().filter(counts).map(|change| change.timestamp).max();
        let change = Change {
            origin: config.me,
            timestamp: clock.unwrap_or(0) + 1,
            seen: self.has.clone(),
            operation,
            cart: applied(self.cart.clone(), operation),
        };
        out.persist(change.clone());
        for peer in &config.peers {
            let message = Message::Changes(vec![change.clone()]);
            // After the sync. Otherwise a node that crashes gives the same number to another change.
            match config.mutants.has("sends_before_durable") {
                false => out.send(*peer, message),
                true => out.send_early(*peer, message),
            }
        }
        match config.mutants.has("answers_before_durable") {
            false => out.reply(id, response),
            true => out.reply_early(id, response),
        }
        self.append(change);
        self.cart = self.resolve(config);
    }

    /// A change that comes too early is dropped. The next poll brings it again, after those that it has seen.
    fn on_changes(&mut self, config: &Config, changes: Vec<Change>, out: &mut Out<'_, Self>) {
        let known = self.log.len();
        for change in changes {
            let is_ready = change.seen.iter().all(|(node, seen)| *seen <= count(&self.has, *node));
            if !change.is_in(&self.has) && (is_ready || config.mutants.has("skips_gaps")) {
                out.persist(change.clone());
                self.append(change);
            }
        }
        if self.log.len() > known {
            self.cart = self.resolve(config);
        }
    }
}

impl Protocol for MultiPrimary {
    type Config = Config;
    type Message = Message;
    type Timer = Poll;
    type Record = Change;
    type Durable = Vec<Change>;
    type Request = Request;
    type Response = Response;

    fn fold(log: &mut Vec<Change>, _: u64, change: Change) {
        log.push(change);
    }

    fn recover(config: &Config, log: Vec<Change>, out: &mut Out<'_, Self>) -> Self {
        let mut node = MultiPrimary { log: Vec::new(), has: Vector::new(), cart: Cart::new() };
        log.into_iter().for_each(|change| node.append(change));
        node.cart = node.resolve(config);
        out.arm(Poll, config.poll_interval.clone());
        node
    }

    fn step(&mut self, config: &Config, input: Input<Self>, out: &mut Out<'_, Self>) {
        match input {
            Input::Ask { id, request } => self.on_request(config, id, request, out),
            Input::Fire(Poll) if !config.mutants.has("never_polls") => {
                for peer in &config.peers {
                    out.send(*peer, Message::Has(self.has.clone()));
                }
                out.arm(Poll, config.poll_interval.clone());
            }
            Input::Deliver { message: Message::Changes(changes), .. } => {
                self.on_changes(config, changes, out);
            }
            Input::Deliver { from, message: Message::Has(has) } => {
                let missing: Vec<Change> =
                    self.log.iter().filter(|change| !change.is_in(&has)).cloned().collect();
                if !missing.is_empty() {
                    out.send(from, Message::Changes(missing));
                }
            }
            Input::Fire(Poll) | Input::Synced { .. } | Input::Lost { .. } => {}
        }
    }

    fn view(&self) -> String {
        format!("holding {:?}", Vec::from_iter(&self.cart))
    }
}

fn count(vector: &Vector, node: NodeId) -> u64 {
    vector.get(&node).copied().unwrap_or(0)
}

fn applied(mut cart: Cart, operation: Request) -> Cart {
    match operation {
        Request::Add(item) => cart.insert(item),
        Request::Remove(item) => cart.remove(&item),
    };
    cart
}
