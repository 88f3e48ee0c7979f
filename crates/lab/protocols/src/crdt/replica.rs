//! State-based replication: a replica answers its clients by itself, and sends the others all that it keeps.
//!
//! The rows of counters, registers, sets, maps and texts differ in what they keep, and travel alike: with each update, and
//! again from time to time, a replica sends its whole state to all others, which merge it into their own. No message is
//! acknowledged. A lost one is made up for by the next, since each says all that those before it said. Such a round costs
//! n(n − 1) messages, even if nothing has changed.

use std::fmt;
use std::ops::Range;
use std::time::Duration;

use quorate_core::{Input, LabMutants, NodeId, Out, Protocol};

use super::Object;
use crate::clock::vector_clock::Vector;

/// What a replica knows before it starts.
#[derive(Clone, Debug)]
pub struct Config {
    /// This replica.
    pub me: NodeId,
    /// All replicas, this one included.
    pub nodes: Vec<NodeId>,
    /// How long a replica waits before it sends its state again.
    pub share_interval: Range<Duration>,
    /// Deliberate bugs.
    pub mutants: LabMutants,
}

/// For the judges: what a replica did for a client.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Update<D> {
    /// What came of it.
    pub done: D,
    /// How many updates of each replica were in its state before.
    pub past: Vector,
}

/// The state of a replica, as the others get it.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub struct Copied<T> {
    /// What it keeps.
    pub object: T,
    /// For the judges: how many updates of each replica are in it.
    pub known: Vector,
}

impl<T: fmt::Debug> fmt::Debug for Copied<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.object.fmt(f)
    }
}

/// The timer: send the state again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Share;

/// A replica.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Replica<T: Object> {
    state: Copied<T>,
    /// For the judges: its own updates.
    updates: Vec<Update<T::Done>>,
}

impl<T: Object> Default for Replica<T> {
    fn default() -> Self {
        Replica { state: Copied::default(), updates: Vec::new() }
    }
}

impl<T: Object> fmt::Debug for Replica<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.state.fmt(f)
    }
}

impl<T: Object> Replica<T> {
    /// What it keeps.
    pub fn object(&self) -> &T {
        &self.state.object
    }

    /// For the judges: how many updates of each replica it knows.
    pub fn known(&self) -> &Vector {
        &self.state.known
    }

    /// For the judges: its own updates, in their order.
    pub fn updates(&self) -> &[Update<T::Done>] {
        &self.updates
    }

    fn share(&self, config: &Config, out: &mut Out<'_, Self>) {
        for to in config.nodes.iter().filter(|to| **to != config.me) {
            out.send(*to, self.state.clone());
        }
    }

    fn on_operation(&mut self, config: &Config, operation: &T::Operation, out: &mut Out<'_, Self>) {
        let past = self.state.known.clone();
        let done = self.state.object.update(config.me, operation, config.mutants);
        self.state.known.count_up(config.me);
        self.updates.push(Update { done, past });
        out.persist(self.clone());
    }

    fn on_state(&mut self, config: &Config, other: &Copied<T>, out: &mut Out<'_, Self>) {
        let before = self.state.clone();
        self.state.object.receive(&other.object, config.mutants);
        self.state.known.merge(&other.known);
        if self.state != before {
            out.persist(self.clone());
        }
    }
}

impl<T: Object> Protocol for Replica<T> {
    type Config = Config;
    type Message = Copied<T>;
    type Timer = Share;
    type Record = Replica<T>;
    type Durable = Replica<T>;
    type Request = T::Operation;
    type Response = ();

    fn fold(durable: &mut Replica<T>, _: u64, record: Replica<T>) {
        *durable = record;
    }

    fn recover(config: &Config, durable: Replica<T>, out: &mut Out<'_, Self>) -> Self {
        out.arm(Share, config.share_interval.clone());
        durable
    }

    fn step(&mut self, config: &Config, input: Input<Self>, out: &mut Out<'_, Self>) {
        match input {
            Input::Ask { id, request } => {
                self.on_operation(config, &request, out);
                if config.mutants.has("answers_before_its_disk") {
                    out.reply_early(id, ());
                } else {
                    // The client waits for this replica's disk, and for no other replica.
                    out.reply(id, ());
                }
                self.share(config, out);
            }
            Input::Fire(Share) => {
                if !config.mutants.has("sends_once") {
                    self.share(config, out);
                    out.arm(Share, config.share_interval.clone());
                }
            }
            Input::Deliver { message, .. } => self.on_state(config, &message, out),
            Input::Synced { .. } | Input::Lost { .. } => {}
        }
    }

    fn view(&self) -> String {
        format!("{self:?}")
    }
}
