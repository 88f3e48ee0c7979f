//! Operation-based replication: a replica broadcasts what was done, and each replica does it once, in causal order.
//!
//! Source: Shapiro, Preguiça, Baquero and Zawirski, "Conflict-free replicated data types", 2011 (operation-based objects); the
//! same authors, "A comprehensive study of convergent and commutative replicated data types", 2011, section 3.3.5 (the set).
//! Model: that of causal broadcast, on which this is built.
//! Safety: replicas that know the same operations are in the same state; an addition wins against a removal that did not know of
//! it. An addition has the name of its parcel as a tag, and a removal names the tags that its replica saw. So operations that
//! are concurrent commute: a removal never names the tag of an addition that it did not know. Those that do not commute, a
//! removal and an addition that it names, are in causal order everywhere.
//! Liveness: in the end every replica delivers every operation. Needs: messages that arrive if they are sent often enough.
//! Departures: the tag of an addition is the name of its parcel, which is unique already.
//! Omitted: discarding delivered parcels.
//! Cost: that of causal broadcast, 1 message delay and n(n − 1) messages (2 delays until all know that all have them). A
//! message has one operation, however large the state is. In turn, none may be lost or done twice, so each replica keeps a log.
//! Read next: `OperationReplica::perform`, then the trace `a_removal_waits_for_its_addition`.

use std::fmt::{self, Debug};

use quorate_core::{Input, Out, Protocol, SortedSet};

use super::replica::Update;
use super::sets::Change;
use crate::broadcast::causal_broadcast::{CausalBroadcast, Stamped};
use crate::broadcast::reliable_broadcast::{Config, Message, Resend};
use crate::broadcast::{Parcel, ParcelId, hand_on};
use crate::clock::vector_clock::Vector;

/// What is done at every replica.
#[derive(Clone, PartialEq, Eq, Hash)]
pub enum Operation {
    /// Add an element, with the name of the parcel as its tag.
    Add(char),
    /// Remove the tags of an element that the replica of the client saw.
    Remove(char, SortedSet<ParcelId>),
}

impl Operation {
    fn change(&self) -> Change {
        match self {
            Operation::Add(element) => Change::Add(*element),
            Operation::Remove(element, _) => Change::Remove(*element),
        }
    }
}

impl Debug for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Operation::Add(element) => write!(f, "add {element}"),
            Operation::Remove(element, tags) => {
                if tags.is_empty() {
                    return write!(f, "remove {element}, which is not there");
                }
                let tags: Vec<String> = tags.iter().map(|tag| format!("{tag:?}")).collect();
                write!(f, "remove {element} of {}", tags.join(" "))
            }
        }
    }
}

/// A replica of a set.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct OperationReplica {
    below: CausalBroadcast<Operation>,
    /// The elements, each as often as it has tags.
    elements: SortedSet<(char, ParcelId)>,
    /// How many operations of each replica were performed.
    known: Vector,
    /// For the judges: this replica's own operations, in their order.
    updates: Vec<Update<Change>>,
}

impl OperationReplica {
    /// The elements, each with its tags.
    pub fn elements(&self) -> &SortedSet<(char, ParcelId)> {
        &self.elements
    }

    /// How many operations of each replica it has performed.
    pub fn known(&self) -> &Vector {
        &self.known
    }

    /// For the judges: its own operations, in their order.
    pub fn updates(&self) -> &[Update<Change>] {
        &self.updates
    }

    /// How many operations came that are not to be performed yet.
    pub fn held_back(&self) -> usize {
        self.below.held_back()
    }

    /// Whether it knows that every replica has all operations that it has received.
    pub fn is_quiet(&self) -> bool {
        self.below.is_quiet()
    }

    /// What a client's change is at the other replicas.
    fn prepare(&self, change: Change) -> Operation {
        match change {
            Change::Add(element) => Operation::Add(element),
            Change::Remove(element) => {
                let tags = self.elements.iter().filter(|(known, _)| *known == element);
                Operation::Remove(element, tags.map(|(_, tag)| *tag).collect())
            }
        }
    }

    /// Performs what was delivered since the last time.
    fn catch_up(&mut self, config: &Config, performed: usize) {
        let new: Vec<Parcel<Operation>> =
            self.below.delivered().iter().skip(performed).cloned().collect();
        for parcel in new {
            if parcel.id.origin == config.me {
                let (done, past) = (parcel.content.change(), self.known.clone());
                self.updates.push(Update { done, past });
            }
            self.known.count_up(parcel.id.origin);
            self.perform(config, parcel);
        }
    }

    fn perform(&mut self, config: &Config, Parcel { id, content }: Parcel<Operation>) {
        match content {
            Operation::Add(element) => {
                self.elements.insert((element, id));
            }
            Operation::Remove(element, _) if config.mutants.has("removes_without_tags") => {
                self.elements.retain(|(known, _)| *known != element);
            }
            // Causal order: the additions that have these tags were performed here before.
            Operation::Remove(element, tags) => {
                self.elements.retain(|(known, tag)| *known != element || !tags.contains(tag));
            }
        }
    }
}

impl Protocol for OperationReplica {
    type Config = Config;
    type Message = Message<Stamped<Operation>>;
    type Timer = Resend;
    type Record = Parcel<Stamped<Operation>>;
    type Durable = Vec<Parcel<Stamped<Operation>>>;
    type Request = Change;
    type Response = ParcelId;

    fn fold(durable: &mut Self::Durable, number: u64, record: Self::Record) {
        CausalBroadcast::fold(durable, number, record);
    }

    fn recover(config: &Config, durable: Self::Durable, out: &mut Out<'_, Self>) -> Self {
        let below = out.nest(hand_on, |out| CausalBroadcast::recover(config, durable, out));
        let mut replica = OperationReplica {
            below,
            elements: SortedSet::new(),
            known: Vector::default(),
            updates: Vec::new(),
        };
        replica.catch_up(config, 0);
        replica
    }

    fn step(&mut self, config: &Config, input: Input<Self>, out: &mut Out<'_, Self>) {
        let performed = self.below.delivered().len();
        let input = match input {
            Input::Ask { id, request } => Input::Ask { id, request: self.prepare(request) },
            Input::Deliver { from, message } => Input::Deliver { from, message },
            Input::Fire(timer) => Input::Fire(timer),
            Input::Synced { upto } => Input::Synced { upto },
            Input::Lost { peer } => Input::Lost { peer },
        };
        out.nest(hand_on, |out| self.below.step(config, input, out));
        self.catch_up(config, performed);
    }

    fn view(&self) -> String {
        let mut elements: String = self.elements.iter().map(|(element, _)| *element).collect();
        if elements.is_empty() {
            elements.push('∅');
        }
        match self.held_back() {
            0 => elements,
            held_back => format!("{elements} ({held_back} held back)"),
        }
    }
}
