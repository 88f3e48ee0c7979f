//! How a row tells its steps and draws its nodes, from its protocol's own knowledge.
//!
//! Until a new row has its [`Portrayal`], its steps are told by sentences that fit any protocol ([`quorate_trace::sentence`]),
//! and its nodes are drawn by their views.

use std::fmt::Debug;

use quorate_core::{Input, NodeId, Protocol, SortedSet};
use quorate_explore::Explored;
use quorate_sim::Describe;
use quorate_trace::{Fact, Shape, named};

use crate::harness::Harness;
use crate::simulation::printed;

/// What a row knows of its own steps and states.
pub struct Portrayal<P: Protocol> {
    /// What a node did, and why, in one plain sentence with its full stop. None for a step of which nothing came that a reader
    /// follows, and where the general sentence says it all.
    pub tell: fn(&Moved<'_, P>) -> Option<String>,
    /// The few facts that a node's state is drawn as.
    pub draw: fn(&P) -> Vec<Fact>,
    /// How its messages, timers, records, requests and answers are put into words.
    pub describe: fn() -> Describe<P>,
    /// What a node adds to the picture of the whole cluster, if the row has one.
    pub picture: fn(&Pictured<'_, P>) -> Vec<Shape>,
}

impl<P: Explored> Portrayal<P> {
    /// One that shows messages, timers, records, requests and answers as they print.
    pub const fn new(tell: fn(&Moved<'_, P>) -> Option<String>, draw: fn(&P) -> Vec<Fact>) -> Self {
        Portrayal { tell, draw, describe: printed, picture: |_| Vec::new() }
    }

    /// The same, with words of its own for messages, timers, records, requests and answers.
    pub const fn described(self, describe: fn() -> Describe<P>) -> Self {
        Portrayal { describe, ..self }
    }

    /// The same, with a picture of the whole cluster.
    pub const fn pictured(self, picture: fn(&Pictured<'_, P>) -> Vec<Shape>) -> Self {
        Portrayal { picture, ..self }
    }
}

/// A node after a step, for the picture of the whole cluster.
pub struct Pictured<'a, P: Protocol> {
    /// The node.
    pub node: NodeId,
    /// Its configuration.
    pub config: &'a P::Config,
    /// Its state now.
    pub state: &'a P,
    /// Its state before, and the input that it took. None if it has just started.
    pub step: Option<(&'a P, &'a Input<P>)>,
}

impl<'a, P: Protocol> Pictured<'a, P> {
    /// The things that its state has now, and did not have before the step.
    pub fn fresh<T: Ord>(&self, things: impl Fn(&'a P) -> SortedSet<T>) -> SortedSet<T> {
        let mut fresh = things(self.state);
        if let Some((before, _)) = self.step {
            let old = things(before);
            fresh.retain(|thing| !old.contains(thing));
        }
        fresh
    }

    /// The message that it has taken in the step, with its state before and the sender.
    pub fn delivered(&self) -> Option<(&'a P, NodeId, &'a P::Message)> {
        match self.step? {
            (before, Input::Deliver { from, message }) => Some((before, *from, message)),
            _ => None,
        }
    }
}

/// The picture of a row whose nodes draw a log. See [`Shape::Log`] for the words.
pub(crate) fn aligned(group: &'static str, firm: &'static str, open: &'static str) -> Vec<Shape> {
    vec![Shape::Log { group, firm, open }]
}

/// How a row puts messages, timers, records, requests and answers into words.
pub(crate) fn describe<E: Harness>() -> Describe<E::Protocol> {
    E::PORTRAYAL.map_or_else(printed, |portrayal| (portrayal.describe)())
}

/// A node that has taken an input.
pub struct Moved<'a, P: Protocol> {
    /// The node.
    pub node: NodeId,
    /// Its state until then.
    pub before: &'a P,
    /// What it took.
    pub input: &'a Input<P>,
    /// Its state now.
    pub after: &'a P,
    /// The nodes that it has sent something. A message that waits for the disk is sent later.
    pub sent_to: &'a [NodeId],
}

impl<P: Protocol> Moved<'_, P> {
    /// Whether something is the case now that was not before.
    pub fn begins(&self, is_so: impl Fn(&P) -> bool) -> bool {
        !is_so(self.before) && is_so(self.after)
    }

    /// The names of the nodes that it has sent something.
    pub fn receivers(&self) -> String {
        named(self.sent_to)
    }
}

/// What a view says under a name, such as `2` of `heard=2 attacks`.
pub(crate) fn detail<'a>(view: &'a str, name: &str) -> Option<&'a str> {
    view.split(' ').find_map(|word| word.strip_prefix(name)?.strip_prefix('='))
}

/// Some things in a row, such as `k1, k2 and k3`.
pub(crate) fn listed<T: Debug>(things: impl IntoIterator<Item = T>) -> String {
    let names: Vec<String> = things.into_iter().map(|thing| format!("{thing:?}")).collect();
    match names.as_slice() {
        [] => "nothing".to_owned(),
        [one] => one.clone(),
        [first @ .., last] => format!("{} and {last}", first.join(", ")),
    }
}

/// The first of some facts, and how many more there are.
pub(crate) fn first(count: usize, facts: impl ExactSizeIterator<Item = Fact>) -> Vec<Fact> {
    let more = facts.len().checked_sub(count).filter(|more| *more > 0);
    facts.take(count).chain(more.map(|more| Fact::value("…", format!("{more} more")))).collect()
}
