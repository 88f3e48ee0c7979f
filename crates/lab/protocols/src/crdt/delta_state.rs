//! Delta-state replication: a replica sends what has changed since the receiver last said what it has, and not all of its state.
//!
//! Source: Almeida, Shoker and Baquero, "Delta state replicated data types", 2018, algorithm 2 (delta-intervals).
//! Model: asynchronous; messages are lost, repeated and reordered; replicas crash and come back with what they had written.
//! Safety: replicas that know the same updates are in the same state, the one to which merging whole states leads; an addition
//! wins against a removal that did not know of it. A delta is merged like a state. But it must not leave a gap: a replica notes
//! what it has seen as one number for each other replica, and so would take what is in a gap for removed. A sender begins its
//! delta where the receiver has acknowledged its state, and what a replica has on its disk it never loses. So the receiver has
//! all that comes before the delta.
//! Liveness: in the end every replica knows every update. Needs: messages that arrive if they are sent often enough.
//! Departures: a replica sends to all others with each update, and again from time to time to those that have not
//! acknowledged. What it has got from another, it takes for acknowledged by that one. A whole state that it has got, it passes on
//! as a whole.
//! Omitted: replicas that leave.
//! Cost: no delay for the client; 1 message delay and n − 1 messages until all know of an update. Then the others pass it on to
//! each other once, since its origin may be gone: (n − 1)(n − 2) messages. Each message is acknowledged. It grows with the
//! changes that the receiver has not acknowledged, removed dots included, so after a long partition it can be longer than the
//! state. After a crash, a replica sends its whole state. A receiver that finds something new in it passes on its own whole
//! state, so replicas with frequent updates may keep sending whole states until the updates pause.
//! Read next: `DeltaReplica::send_news`, then the trace `a_lost_delta_is_in_the_next`.

use std::fmt::{self, Debug};

use quorate_core::{Input, NodeId, Out, Protocol, SortedMap, SortedSet};

use super::Merge;
use super::causal::{Dots, Keyed, Versions};
use super::replica::{Config, Share, Update};
use super::sets::{Change, OrSet};
use crate::clock::vector_clock::Vector;
use crate::clock::version_vector::Dot;

/// The elements of a set, each with the dots of its additions.
type Elements = Keyed<char, Versions<()>>;

/// What has changed in a set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Delta {
    /// What is there now.
    elements: Elements,
    /// Which dots it speaks of. Those of them that are not there were removed.
    covers: SortedSet<Dot>,
}

impl Delta {
    /// Adds what a later delta says.
    fn merge(&mut self, later: &Delta) {
        self.elements.merge(&self.covers, &later.elements, &later.covers);
        self.covers.extend(&later.covers);
    }

    /// Brings a set up to date that has all that came before this.
    fn apply_to(&self, set: &mut OrSet<char>) {
        set.dots.merge(&set.seen, &self.elements, &self.covers);
        for dot in &self.covers {
            set.seen.set(dot.of, dot.number.max(set.seen.get(dot.of)));
        }
    }
}

/// What a replica tells another.
#[derive(Clone, PartialEq, Eq, Hash)]
pub enum News {
    /// All that it has.
    Whole(OrSet<char>),
    /// What has changed since the receiver's last acknowledgement.
    Changed(Delta),
}

impl News {
    /// How many elements and removals it speaks of.
    fn len(&self) -> u64 {
        match self {
            News::Whole(set) => set.iter().count() as u64,
            News::Changed(delta) => delta.covers.len() as u64,
        }
    }
}

impl Debug for News {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            News::Whole(set) => write!(f, "all: {}", in_words(set.get())),
            News::Changed(delta) => {
                let there: SortedSet<Dot> =
                    delta.elements.iter().flat_map(|(_, dots)| dots.dots()).collect();
                let gone: Vec<String> =
                    delta.covers.difference(&there).map(|dot| format!("{dot:?}")).collect();
                match (there.is_empty(), gone.is_empty()) {
                    (_, true) => write!(f, "new: {}", in_words(&delta.elements)),
                    (true, false) => write!(f, "gone: {}", gone.join(" ")),
                    (false, false) => {
                        write!(f, "new: {}, gone: {}", in_words(&delta.elements), gone.join(" "))
                    }
                }
            }
        }
    }
}

fn in_words(elements: &Elements) -> String {
    let words: String = elements.iter().map(|(element, _)| *element).collect();
    if words.is_empty() { "∅".to_owned() } else { words }
}

/// What replicas send each other.
#[derive(Clone, PartialEq, Eq, Hash)]
pub enum Message {
    /// This is new.
    News {
        /// What is.
        news: News,
        /// The number of the newest change in it.
        upto: u64,
        /// For the judges: how many updates of each replica its sender knew.
        known: Vector,
    },
    /// I have all of your changes up to this one.
    Have(u64),
}

impl Debug for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Message::News { news, upto, .. } => write!(f, "{news:?} (up to {upto})"),
            Message::Have(upto) => write!(f, "have {upto}"),
        }
    }
}

/// What a replica has on its disk.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub struct Kept {
    set: OrSet<char>,
    /// How often the set has changed.
    changes: u64,
    /// For the judges: how many updates of each replica are in it. If this changes and the set does not, that is news too, so
    /// that the judges see every update arrive.
    known: Vector,
    /// For the judges: the replica's own updates.
    updates: Vec<Update<Change>>,
}

impl Debug for Kept {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {}", in_words(self.set.get()), self.changes)
    }
}

/// A replica of an observed-remove set.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct DeltaReplica {
    kept: Kept,
    /// The newest changes, by their numbers and without a gap. A crash forgets them.
    deltas: SortedMap<u64, Delta>,
    /// Up to which change each other replica has all. A crash forgets it.
    acknowledged: SortedMap<NodeId, u64>,
    /// For the judges: of how many elements and removals its longest message spoke.
    longest: u64,
}

impl DeltaReplica {
    /// The set.
    pub fn set(&self) -> &OrSet<char> {
        &self.kept.set
    }

    /// For the judges: how many updates of each replica it knows.
    pub fn known(&self) -> &Vector {
        &self.kept.known
    }

    /// For the judges: its own updates, in their order.
    pub fn updates(&self) -> &[Update<Change>] {
        &self.kept.updates
    }

    /// Of how many elements and removals its longest message has spoken.
    pub fn longest(&self) -> u64 {
        self.longest
    }

    /// Keeps a change for the others, if it came as a delta. What came as a whole is passed on as a whole.
    fn note_change(&mut self, delta: Option<Delta>, out: &mut Out<'_, Self>) {
        self.kept.changes += 1;
        if let Some(delta) = delta {
            self.deltas.insert(self.kept.changes, delta);
        } else {
            self.deltas.clear();
        }
        out.persist(self.kept.clone());
    }

    fn on_request(&mut self, config: &Config, change: Change, out: &mut Out<'_, Self>) {
        let past = self.kept.known.clone();
        self.kept.known.count_up(config.me);
        self.kept.updates.push(Update { done: change, past });
        let set = &mut self.kept.set;
        // What this replica has seen of the element is replaced, or removed.
        let old = set.get().get(change.element()).into_iter().flat_map(Versions::dots);
        let mut delta = Delta { elements: Elements::default(), covers: old.collect() };
        if let Change::Add(element) = change {
            let dot = Dot { of: config.me, number: set.seen.get(config.me) + 1 };
            delta.covers.insert(dot);
            delta.elements.change(element, |dots| dots.insert(dot, ()));
        }
        delta.apply_to(set);
        if matches!(change, Change::Remove(_)) && config.mutants.has("sends_what_is_there") {
            delta = Delta::default();
        }
        self.note_change(Some(delta), out);
        self.send_news(config, out);
    }

    /// Sends each other replica what it is not known to have.
    fn send_news(&mut self, config: &Config, out: &mut Out<'_, Self>) {
        let upto = self.kept.changes;
        for to in config.nodes.iter().filter(|to| **to != config.me) {
            let has = self.has_acknowledged(*to);
            if has >= upto {
                continue;
            }
            // The receiver has all changes up to `has`, so a delta that begins with the next one leaves no gap.
            let news = if self.deltas.contains_key(&(has + 1)) {
                let mut delta = Delta::default();
                for (_, later) in self.deltas.range(has + 1..) {
                    delta.merge(later);
                }
                News::Changed(delta)
            } else {
                News::Whole(self.kept.set.clone())
            };
            self.longest = self.longest.max(news.len());
            out.send(*to, Message::News { news, upto, known: self.kept.known.clone() });
            if config.mutants.has("takes_sent_for_received") {
                self.acknowledged.insert(*to, upto);
            }
        }
    }

    fn on_news(&mut self, from: NodeId, news: News, known: &Vector, out: &mut Out<'_, Self>) {
        let before = (self.kept.set.clone(), self.kept.known.clone());
        self.kept.known.merge(known);
        let delta = match news {
            News::Whole(other) => {
                self.kept.set.merge(&other);
                None
            }
            News::Changed(delta) => {
                delta.apply_to(&mut self.kept.set);
                Some(delta)
            }
        };
        // What has nothing new is not passed on, or it would go round without end.
        if (&self.kept.set, &self.kept.known) != (&before.0, &before.1) {
            let has_all = self.has_acknowledged(from) == self.kept.changes;
            self.note_change(delta, out);
            // It has what came before, and this is its own.
            if has_all {
                self.acknowledged.insert(from, self.kept.changes);
            }
        }
    }

    /// Up to which change a replica has said that it has all.
    fn has_acknowledged(&self, node: NodeId) -> u64 {
        self.acknowledged.get(&node).copied().unwrap_or(0)
    }

    fn on_have(&mut self, config: &Config, from: NodeId, upto: u64) {
        let has = self.acknowledged.entry(from).or_default();
        *has = upto.max(*has);
        let others = config.nodes.iter().filter(|node| **node != config.me);
        let all_have = others.map(|node| self.has_acknowledged(*node)).min().unwrap_or(0);
        self.deltas.retain(|number, _| *number > all_have);
    }
}

impl Protocol for DeltaReplica {
    type Config = Config;
    type Message = Message;
    type Timer = Share;
    type Record = Kept;
    type Durable = Kept;
    type Request = Change;
    type Response = ();

    fn fold(durable: &mut Kept, _: u64, record: Kept) {
        *durable = record;
    }

    fn recover(config: &Config, kept: Kept, out: &mut Out<'_, Self>) -> Self {
        out.arm(Share, config.share_interval.clone());
        DeltaReplica { kept, deltas: SortedMap::new(), acknowledged: SortedMap::new(), longest: 0 }
    }

    fn step(&mut self, config: &Config, input: Input<Self>, out: &mut Out<'_, Self>) {
        match input {
            Input::Ask { id, request } => {
                self.on_request(config, request, out);
                if config.mutants.has("answers_before_its_disk") {
                    out.reply_early(id, ());
                } else {
                    out.reply(id, ());
                }
            }
            Input::Fire(Share) => {
                if !config.mutants.has("sends_once") {
                    self.send_news(config, out);
                    out.arm(Share, config.share_interval.clone());
                }
            }
            Input::Deliver { from, message: Message::News { news, upto, known } } => {
                self.on_news(from, news, &known, out);
                // It leaves once all of this is on the disk: the sender will not tell it again.
                out.send(from, Message::Have(upto));
            }
            Input::Deliver { from, message: Message::Have(upto) } => {
                self.on_have(config, from, upto);
            }
            Input::Synced { .. } | Input::Lost { .. } => {}
        }
    }

    fn view(&self) -> String {
        format!("{:?}", self.kept)
    }
}
