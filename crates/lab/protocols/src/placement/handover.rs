//! How items move between nodes, such that each is always at one node or in transit to one. This is the state that a node
//! keeps for it.
//!
//! A sender persists that it has given up an item before it sends it, and repeats the message until the receiver has the
//! item on disk. A receiver accepts each parcel once, however often it arrives. A node sends its parcels to another one at a
//! time: the next is sent when the last has arrived. So one number is enough to distinguish a new parcel from an old one.

use quorate_core::{NodeId, SortedMap};

/// The last parcel for a node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Sent<T> {
    number: u64,
    /// None once it has arrived.
    parcel: Option<T>,
}

/// What a node remembers of its parcels. It must survive a crash.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Handover<T> {
    sent: SortedMap<NodeId, Sent<T>>,
    /// The number of the last parcel from each node.
    taken: SortedMap<NodeId, u64>,
}

impl<T> Default for Handover<T> {
    fn default() -> Self {
        Handover { sent: SortedMap::new(), taken: SortedMap::new() }
    }
}

impl<T> Handover<T> {
    /// Whether a parcel may be sent to a node: the last one has arrived.
    pub fn is_free(&self, to: NodeId) -> bool {
        self.sent.get(&to).is_none_or(|sent| sent.parcel.is_none())
    }

    /// The parcels under way, each with its receiver and its number.
    pub fn under_way(&self) -> impl Iterator<Item = (NodeId, u64, &T)> {
        self.sent.iter().filter_map(|(to, sent)| Some((*to, sent.number, sent.parcel.as_ref()?)))
    }

    /// Parts with something.
    pub fn send(&mut self, to: NodeId, parcel: T) {
        assert!(self.is_free(to), "one parcel at a time is under way from a node to another");
        let number = self.sent.get(&to).map_or(0, |sent| sent.number) + 1;
        self.sent.insert(to, Sent { number, parcel: Some(parcel) });
    }

    /// Whether the receiver says of the last parcel that it has arrived, rather than of an earlier one.
    pub fn is_under_way(&self, to: NodeId, number: u64) -> bool {
        self.under_way().any(|(receiver, sent, _)| (receiver, sent) == (to, number))
    }

    /// The last parcel for a node has arrived.
    pub fn arrived(&mut self, to: NodeId) {
        if let Some(sent) = self.sent.get_mut(&to) {
            sent.parcel = None;
        }
    }

    /// Whether a parcel has not come before.
    pub fn is_new(&self, from: NodeId, number: u64) -> bool {
        self.taken.get(&from).is_none_or(|last| number > *last)
    }

    /// Takes a parcel, which will not be new again.
    pub fn take(&mut self, from: NodeId, number: u64) {
        self.taken.insert(from, number);
    }
}
