//! How a row tells its steps and draws its nodes, from its protocol's own knowledge.
//!
//! Until a new row has its [`Portrayal`], its steps are told by sentences that fit any protocol ([`quorate_trace::sentence`]),
//! and its nodes are drawn by their views.

use std::fmt::Debug;

use quorate_core::{Input, NodeId, Protocol};
use quorate_explore::Explored;
use quorate_sim::Describe;
use quorate_trace::{Fact, named};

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
}

impl<P: Explored> Portrayal<P> {
    /// One that shows messages, timers, records, requests and answers as they print.
    pub const fn new(tell: fn(&Moved<'_, P>) -> Option<String>, draw: fn(&P) -> Vec<Fact>) -> Self {
        Portrayal { tell, draw, describe: printed }
    }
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
