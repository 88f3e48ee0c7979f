//! Single events that a reader chooses: `drop=n1.n2.3` loses one message, and `fire=n2.Election@150` has one timer fire early.

use std::fmt;
use std::time::Duration;

use quorate_core::{NodeId, Protocol};
use quorate_sim::{SimDisk, Simulation, Workload};
use quorate_trace::Label;

use crate::refusal::Refusal;
use crate::setup::{Setup, node};

/// The most drops, and the most early timers, of a run. Each message is compared with every drop.
pub const EVENTS_MAX: usize = 100;

/// One message that is lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Dropped {
    /// Its sender.
    pub from: NodeId,
    /// Its receiver.
    pub to: NodeId,
    /// Its number among all messages of the run that go that way, from 1.
    pub number: u64,
}

/// One timer that fires early.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fired {
    /// The node that has set it.
    pub node: NodeId,
    /// The letters and digits of its name in a trace. Case does not matter.
    pub timer: String,
    /// When it fires.
    pub at: Duration,
}

impl fmt::Display for Dropped {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.from, self.to, self.number)
    }
}

impl fmt::Display for Fired {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}@{}", self.node, self.timer, self.at.as_millis())
    }
}

/// Reads the value of `drop`.
pub(crate) fn drops(value: &str) -> Result<Vec<Dropped>, Refusal> {
    let form = "FROM.TO.NUMBER, such as n1.n2.3 for the third message from n1 to n2";
    read("drop", value, form, |word| {
        let (from, rest) = word.split_once('.')?;
        let (to, number) = rest.split_once('.')?;
        let (from, to, number) = (node(from)?, node(to)?, number.parse().ok()?);
        (from != to && number > 0).then_some(Dropped { from, to, number })
    })
}

/// Reads the value of `fire`.
pub(crate) fn fires(value: &str) -> Result<Vec<Fired>, Refusal> {
    read("fire", value, "NODE.TIMER@AT in ms, such as n2.election@150", |word| {
        let (whom, rest) = word.split_once('.')?;
        let (timer, at) = rest.split_once('@')?;
        let at = Duration::from_millis(at.parse().ok().filter(|ms| *ms <= 3_600_000)?);
        let is_name = !timer.is_empty() && timer.chars().all(|char| char.is_ascii_alphanumeric());
        is_name.then_some(Fired { node: node(whom)?, timer: timer.to_owned(), at })
    })
}

fn read<T>(
    name: &str,
    value: &str,
    form: &str,
    one: fn(&str) -> Option<T>,
) -> Result<Vec<T>, Refusal> {
    let words = value.split(',').filter(|word| !word.is_empty());
    if words.clone().count() > EVENTS_MAX {
        return Err(Refusal::Bound(format!("{name} takes up to {EVENTS_MAX} events")));
    }
    let refused =
        |word: &str| Refusal::Bound(format!("cannot read {word:?} in {name}: write {form}"));
    words.map(|word| one(word).ok_or_else(|| refused(word))).collect()
}

/// Writes the word of a setup for some events, unless there are none.
pub(crate) fn write(
    f: &mut fmt::Formatter<'_>,
    name: &str,
    events: &[impl ToString],
) -> fmt::Result {
    let words: Vec<String> = events.iter().map(ToString::to_string).collect();
    if words.is_empty() { Ok(()) } else { write!(f, "&{name}={}", words.join(",")) }
}

/// The numbers of the nodes that the events of a setup name.
pub(crate) fn nodes(setup: &Setup) -> impl Iterator<Item = u64> {
    let ends = setup.drops.iter().flat_map(|it| [it.from.0, it.to.0]);
    ends.chain(setup.fires.iter().map(|it| it.node.0))
}

/// A simulation with the events of a setup. `label` names a timer.
pub(crate) fn added<P, D, W>(
    mut simulation: Simulation<P, D, W>,
    setup: &Setup,
    label: fn(&P::Timer) -> Label,
) -> Simulation<P, D, W>
where
    P: Protocol<Message: Clone, Timer: 'static> + 'static,
    D: SimDisk<P>,
    W: Workload<P>,
{
    for Dropped { from, to, number } in &setup.drops {
        simulation = simulation.dropping(*from, *to, *number);
    }
    for Fired { node, timer, at } in &setup.fires {
        let wanted = crate::names::folded(timer);
        let is_it = move |timer: &P::Timer| crate::names::folded(&label(timer).text) == wanted;
        simulation = simulation.firing(*at, *node, timer, is_it);
    }
    simulation
}
