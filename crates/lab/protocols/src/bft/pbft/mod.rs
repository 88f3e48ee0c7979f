//! PBFT: a primary orders requests, and two rounds of votes among all replicas keep it from telling them different things.
//!
//! Source: Castro and Liskov, "Practical Byzantine fault tolerance", OSDI 1999, section 4.
//! Model: partially synchronous; messages are lost, repeated and reordered; n > 3f, of which f replicas are Byzantine and share
//! their keys; the others crash and recover with their disks. Signatures are modelled by a type that cannot be made without
//! the key, and a digest by the thing itself. Clients are correct.
//! Safety: agreement, one request per sequence number; survival, later views keep a request that may have been committed;
//! validity, only requests of clients are executed; at most once, no request is executed twice; bounded log, a replica's log
//! spans no more than two checkpoint intervals.
//! Liveness: termination, every request that waits at a correct replica is executed by all correct replicas; if its client does
//! not wait for the answer, a later request of that client may be executed instead. Needs: a quorum of correct replicas that are
//! up, and a time after which delays are bounded. Views are unbounded, so explorations of liveness have no view changes.
//! Departures: a client trusts the replica that it asks, which forwards the request, repeats it, and answers once it has
//! executed it (in the paper a client waits for f + 1 equal replies); a quorum is more than (n + f) / 2, which is 2f + 1 if
//! n = 3f + 1; a pre-prepare counts as the primary's prepare; a new-view message has the view-changes alone, from which each
//! replica computes the pre-prepares; votes are on disk before they are sent; a replica repeats its open votes and reports its
//! progress, and is sent the certificates that it lacks; a commit certificate of any view is enough to execute; a checkpoint
//! carries the state, so its certificate is the state transfer; the view-change timer also counts requests for later views.
//! Omitted: the optimisations of section 5 (tentative execution, read-only requests, message authentication codes), batches,
//! proactive recovery, a limit on the votes that a Byzantine replica makes others store.
//! Cost: with f >= 1, 3 message delays until all have executed a request to the primary, 2n(n − 1) messages; n(n − 1) more for
//! each checkpoint.
//! Boundary: more than f Byzantine replicas make correct ones execute different requests (the trace `two_liars_among_four`);
//! without a quorum nothing is executed (the trace `two_of_four_are_down`).
//! Read next: `Replica::count` in `normal`, then `NewView::proposals` in `view_change`, then the trace `equivocating_primary`.

mod checkpoint;
mod durable;
mod liar;
mod message;
mod normal;
mod replica;
mod signed;
mod view_change;

use std::ops::Range;
use std::time::Duration;

use quorate_core::{Input, LabMutants, NodeId, Out, Protocol};

pub use crate::consensus::viewstamped_replication::{OpNumber, Operation, Response, View};
pub use checkpoint::State;
pub use durable::{Durable, Record};
pub use liar::{Liar, Tactic};
pub use message::{Message, NewView, Proposal, Request, Status, ViewChange, Vote};
pub use replica::Replica;
pub use signed::Signed;

/// The most replicas that a set of signatures has room for.
pub const REPLICAS_MAX: u64 = 63;

/// What a replica knows before it starts.
#[derive(Clone, Debug)]
pub struct Config {
    /// This replica.
    pub me: NodeId,
    /// All replicas, in the order in which views make them primary. Their numbers are from 1 to [`REPLICAS_MAX`].
    pub nodes: Vec<NodeId>,
    /// How many sequence numbers lie between two checkpoints. At least 1.
    pub checkpoint_interval: u64,
    /// How long a backup waits for a request to be executed. It doubles with each view change that executes none.
    pub view_timeout: Range<Duration>,
    /// How often a replica repeats what is still open.
    pub resend_interval: Range<Duration>,
    /// The Byzantine replicas, if this is one of them: it has their keys. Empty for a correct replica.
    pub accomplices: Vec<NodeId>,
    /// How a Byzantine replica behaves.
    pub tactic: Tactic,
    /// Deliberate bugs.
    pub mutants: LabMutants,
}

impl Config {
    /// The primary of a view.
    pub fn primary(&self, view: View) -> NodeId {
        self.nodes[(view.0 % self.nodes.len() as u64) as usize]
    }

    /// How many replicas may be Byzantine.
    fn f(&self) -> usize {
        (self.nodes.len() - 1) / 3
    }

    /// Any two sets of this size share f + 1 replicas, and so a correct one.
    pub fn quorum(&self) -> usize {
        let quorum = (self.nodes.len() + self.f()) / 2 + 1;
        quorum - usize::from(self.mutants.has("quorum_of_2f"))
    }

    /// The distance from the low watermark to the high one. Requests go on while a checkpoint becomes stable.
    fn window(&self) -> u64 {
        2 * self.checkpoint_interval
    }

    fn others(&self) -> impl Iterator<Item = NodeId> + use<'_> {
        self.nodes.iter().copied().filter(|node| *node != self.me)
    }

    fn broadcast(&self, message: &Message, out: &mut Out<'_, Pbft>) {
        self.others().for_each(|to| out.send(to, message.clone()));
    }
}

/// The timers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Timer {
    /// Report progress, and repeat what is still open.
    Resend,
    /// The primary has taken too long.
    Suspect,
}

/// A node of PBFT.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Pbft {
    /// It follows the protocol.
    Correct(Box<Replica>),
    /// It does not.
    Byzantine(Box<Liar>),
}

impl Pbft {
    /// The replica, if it is correct.
    pub fn correct(&self) -> Option<&Replica> {
        match self {
            Pbft::Correct(replica) => Some(replica),
            Pbft::Byzantine(_) => None,
        }
    }
}

impl Protocol for Pbft {
    type Config = Config;
    type Message = Message;
    type Timer = Timer;
    type Record = Record;
    type Durable = Durable;
    type Request = Operation;
    type Response = Response;

    fn fold(durable: &mut Durable, _: u64, record: Record) {
        durable.apply(record);
    }

    fn recover(config: &Config, durable: Durable, out: &mut Out<'_, Self>) -> Self {
        out.arm(Timer::Resend, config.resend_interval.clone());
        if config.accomplices.is_empty() {
            Pbft::Correct(Box::new(Replica::recover(config, durable, out)))
        } else {
            Pbft::Byzantine(Box::default())
        }
    }

    fn step(&mut self, config: &Config, input: Input<Self>, out: &mut Out<'_, Self>) {
        if matches!(input, Input::Fire(Timer::Resend)) {
            out.arm(Timer::Resend, config.resend_interval.clone());
        }
        match self {
            Pbft::Correct(replica) => replica.step(config, input, out),
            Pbft::Byzantine(liar) => liar.step(config, input, out),
        }
    }

    fn view(&self) -> String {
        let Some(replica) = self.correct() else { return "lying".to_owned() };
        let changing = if replica.is_changing_view() { "changing to " } else { "" };
        let stable = match replica.stable() {
            0 => String::new(),
            seq => format!(", stable at {seq}"),
        };
        format!("{changing}{:?}, {} executed{stable}", replica.view(), replica.executed().len())
    }
}
