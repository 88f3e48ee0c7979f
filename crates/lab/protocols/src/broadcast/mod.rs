//! Broadcast: which nodes get which messages, and in what order.
//!
//! [`reliable_broadcast`] brings each parcel to every node. [`fifo_broadcast`] and [`causal_broadcast`] add an order on top of
//! it, and [`total_order_broadcast`] on top of [`fifo_broadcast`]. Each layer adds a rule for when to deliver, and sends only
//! messages of the layer below.

pub mod bracha_broadcast;
pub mod causal_broadcast;
pub mod fifo_broadcast;
pub mod gossip;
pub mod merkle_anti_entropy;
pub mod reliable_broadcast;
pub mod total_order_broadcast;

use std::fmt;

use quorate_core::{Effect, Gate, NodeId, Out, Protocol};

/// The name of a parcel: the node that broadcasts it, which counts its own from one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ParcelId {
    /// Who broadcasts it.
    pub origin: NodeId,
    /// Its number among those of that node.
    pub number: u64,
}

/// What is broadcast.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Parcel<T> {
    /// Its name.
    pub id: ParcelId,
    /// What is in it.
    pub content: T,
}

/// A line of the conversation that all these broadcasts carry.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Line {
    /// A question.
    Question,
    /// A reply to a question.
    Reply(u32),
}

impl fmt::Debug for ParcelId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.origin, self.number)
    }
}

impl<T: fmt::Debug> fmt::Debug for Parcel<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} {:?}", self.id, self.content)
    }
}

impl fmt::Debug for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Line::Question => f.write_str("question"),
            Line::Reply(number) => write!(f, "reply {number}"),
        }
    }
}

/// Passes an effect of the lower layer on as one of the upper layer.
pub(crate) fn hand_on<Below, P>(effect: Effect<Below>, out: &mut Out<'_, P>)
where
    Below: Protocol,
    P: Protocol<
            Message = Below::Message,
            Timer = Below::Timer,
            Record = Below::Record,
            Response = Below::Response,
        >,
{
    match effect {
        Effect::Persist(record) => {
            out.persist(record);
        }
        Effect::Send { to, message, gate: Gate::Durable } => out.send(to, message),
        // The lower layer states why this is safe.
        Effect::Send { to, message, gate: Gate::Early } => out.send_early(to, message),
        Effect::Reply { id, response } => out.reply(id, response),
        Effect::Arm { timer, after } => out.arm(timer, after),
        Effect::Disarm(timer) => out.disarm(timer),
        Effect::Release { before } => out.release(before),
    }
}

/// The parcels that were delivered, and how many more came and are held back, in one line.
fn in_words<T>(delivered: &[Parcel<T>], held_back: usize) -> String {
    let mut words: Vec<String> =
        delivered.iter().map(|parcel| format!("{:?}", parcel.id)).collect();
    words.insert(0, if words.is_empty() { "nothing delivered" } else { "delivered" }.to_owned());
    if held_back > 0 {
        words.push(format!("({held_back} held back)"));
    }
    words.join(" ")
}
