//! Replicas as the picture has them: the parts of each state, coloured by their authors, and what a replica has merged.

use std::fmt::Debug;

use quorate_core::NodeId;
use quorate_protocols::broadcast::reliable_broadcast;
use quorate_protocols::crdt::Object;
use quorate_protocols::crdt::counters::{GCounter, PnCounter};
use quorate_protocols::crdt::delta_state::{self, DeltaReplica};
use quorate_protocols::crdt::operation_based::OperationReplica;
use quorate_protocols::crdt::or_map::Lists;
use quorate_protocols::crdt::registers::Registers;
use quorate_protocols::crdt::replica::Replica;
use quorate_protocols::crdt::sets::{OrSet, Sets};
use quorate_protocols::crdt::text::Text;
use quorate_trace::{Entry, Shape};

use crate::portrayal::Pictured;

/// The most entries of a part that are drawn. Every step has a copy of them.
const DRAWN_MAX: usize = 40;

/// One part of a state, with its name.
type Part = (&'static str, Vec<Entry>);

/// A state that can be drawn.
pub(crate) trait Parts {
    /// What it consists of.
    fn parts(&self) -> Vec<Part>;
}

impl Parts for PnCounter {
    fn parts(&self) -> Vec<Part> {
        let share =
            |(node, count): (&NodeId, &u64)| Entry::firm(format!("{node}: {count}"), node.0);
        let shares = |half: &GCounter| -> Vec<Entry> { half.shares().iter().map(share).collect() };
        let (added, subtracted) = self.halves();
        let value = vec![Entry::firm(self.value(), 0)];
        vec![("added", shares(added)), ("subtracted", shares(subtracted)), ("value", value)]
    }
}

impl Parts for Registers {
    fn parts(&self) -> Vec<Part> {
        let (stamp, versions) = (self.last.stamp(), self.multi.get());
        let last = self.last.get().map(|value| tagged(value, stamp, stamp.of));
        let all =
            versions.values().zip(versions.dots()).map(|(value, dot)| tagged(value, dot, dot.of));
        vec![("last writer wins", Vec::from_iter(last)), ("all concurrent values", all.collect())]
    }
}

impl Parts for Sets {
    fn parts(&self) -> Vec<Part> {
        let plain = |element: &char| Entry::firm(element, 0);
        let removed = self.two_phase.removed().map(|it| Entry { is_firm: false, ..plain(it) });
        let last = self.last.registers().iter().map(|(element, register)| Entry {
            is_firm: register.get() == Some(&true),
            ..tagged(element, register.stamp(), register.stamp().of)
        });
        vec![
            ("grow-only", self.grown.iter().map(plain).collect()),
            ("two-phase", self.two_phase.iter().map(plain).chain(removed).collect()),
            ("last writer wins", last.collect()),
            ("observed-remove", additions(&self.observed)),
        ]
    }
}

impl Parts for Lists {
    fn parts(&self) -> Vec<Part> {
        let mut entries = Vec::new();
        for (list, items) in self.0.get().iter() {
            for (item, amounts) in items.iter() {
                let writes = amounts.values().zip(amounts.dots());
                entries.extend(
                    writes.map(|(amount, dot)| {
                        tagged(format!("{list}.{item} = {amount}"), dot, dot.of)
                    }),
                );
            }
        }
        vec![("items of the lists", entries)]
    }
}

impl Parts for Text {
    fn parts(&self) -> Vec<Part> {
        let mut chars = self.chars();
        let letters = self.letters().map(|(id, is_firm)| {
            let char = if is_firm { chars.next() } else { None };
            Entry { text: char.unwrap_or('×').to_string(), group: id.of.0, is_firm }
        });
        vec![("letters", letters.collect())]
    }
}

/// A replica that sends its whole state.
pub(super) fn of_states<T: Object + Parts>(node: &Pictured<'_, Replica<T>>) -> Vec<Shape> {
    let news = node.delivered().filter(|(before, ..)| before.known() != node.state.known());
    shapes(node.state.object().parts(), news.map(|(_, from, other)| (from, other.object.parts())))
}

/// A replica that sends what has changed.
pub(super) fn of_deltas(node: &Pictured<'_, DeltaReplica>) -> Vec<Shape> {
    let news = node.delivered().and_then(|(before, from, message)| match message {
        delta_state::Message::News { news, .. } if before.known() != node.state.known() => {
            Some((from, vec![("delta", vec![Entry::firm(format!("{news:?}"), from.0)])]))
        }
        _ => None,
    });
    shapes(vec![("observed-remove set", additions(node.state.set()))], news)
}

/// A replica that sends its operations.
pub(super) fn of_operations(node: &Pictured<'_, OperationReplica>) -> Vec<Shape> {
    use reliable_broadcast::Message::{Again, Relay};
    let news = node.delivered().and_then(|(before, from, message)| match message {
        Relay(parcel) | Again(parcel) if before.known() != node.state.known() => {
            let operation =
                Entry::firm(format!("{:?}", parcel.content.content), parcel.id.origin.0);
            Some((from, vec![("operation", vec![operation])]))
        }
        _ => None,
    });
    let elements = node.state.elements().iter().map(|(element, id)| tagged(element, id, id.origin));
    shapes(vec![("observed-remove set", elements.collect())], news)
}

fn shapes(own: Vec<Part>, news: Option<(NodeId, Vec<Part>)>) -> Vec<Shape> {
    let own = own.into_iter().map(bounded).map(|(name, entries)| Shape::Part { name, entries });
    let merged = news.map(|(from, parts)| Shape::Merged {
        from,
        parts: parts.into_iter().map(bounded).collect(),
    });
    own.chain(merged).collect()
}

fn bounded((name, mut entries): Part) -> Part {
    if entries.len() > DRAWN_MAX {
        let more = entries.len() - DRAWN_MAX;
        entries.truncate(DRAWN_MAX);
        entries.push(Entry::firm(format!("… {more} more"), 0));
    }
    (name, entries)
}

/// Each addition that no removal has seen.
fn additions(set: &OrSet<char>) -> Vec<Entry> {
    let elements = set.get().iter();
    elements
        .flat_map(|(element, added)| added.dots().map(move |dot| tagged(element, dot, dot.of)))
        .collect()
}

/// A value with the name of the update that wrote it.
fn tagged(value: impl ToString, tag: impl Debug, author: NodeId) -> Entry {
    Entry::firm(format!("{} @{tag:?}", value.to_string()), author.0)
}
