//! The steps of eventual keys in plain sentences, and the nodes as they are drawn.

use quorate_core::{Input, NodeId};
use quorate_flawed::eventual::{Body, Message, Purpose, Stats};
use quorate_sim::Describe;
use quorate_trace::Fact;

use super::server::{CART, Request, Server, VISITS};
use crate::portrayal::{Moved, Portrayal, listed};
use crate::rows::replication::label;
use crate::simulation::printed;

pub(super) const PORTRAYAL: Portrayal<Server> = Portrayal::new(tell, draw).described(describe);

fn describe() -> Describe<Server> {
    let message = |it: &Message| {
        label::<Server>(
            it,
            matches!(it.body, Body::Heartbeat(_) | Body::Compare(..) | Body::Differing(..)),
        )
    };
    Describe { message, ..printed() }
}

fn draw(node: &Server) -> Vec<Fact> {
    let stats = node.0.stats();
    let mut facts = vec![
        Fact::role(if stats.hints > 0 { "standing in" } else { "replica" }),
        Fact::value("epoch", stats.epoch),
    ];
    for (name, key) in [("cart", CART), ("counter", VISITS)] {
        let elements = node.elements(key);
        facts.extend((!elements.is_empty()).then(|| Fact::value(name, listed(elements))));
    }
    facts
}

fn tell(moved: &Moved<'_, Server>) -> Option<String> {
    let (me, before, after) = (moved.node, moved.before.0.stats(), moved.after.0.stats());
    if let Some(sentence) = told_change(me, &before, &after) {
        return Some(sentence);
    }
    Some(match moved.input {
        Input::Ask { request: Request::Add(item), .. } => {
            format!("A client adds {item:?} to the cart at {me}, which reads it first.")
        }
        Input::Ask { request: Request::Remove(item), .. } => {
            format!(
                "A client removes {item:?} at {me}, which reads it first: only what it sees is removed."
            )
        }
        Input::Ask { request: Request::Visit, .. } => {
            format!("A client counts a visit at {me}, which adds it to its own total.")
        }
        Input::Ask { request: Request::Read, .. } => format!("A client reads the cart at {me}."),
        Input::Fire(_) => format!("{me} looks at its peers, its requests and its hints."),
        Input::Deliver { from, message } => {
            told_message(me, *from, &message.body, after.hints > before.hints)
        }
        Input::Synced { .. } | Input::Lost { .. } => return None,
    })
}

fn told_change(me: NodeId, before: &Stats, after: &Stats) -> Option<String> {
    if after.counters.tombstones_dropped > before.counters.tombstones_dropped {
        Some(format!("All members and hints have passed a tombstone, so {me} drops it."))
    } else if after.hints < before.hints {
        Some(format!("All homes have a hint of {me}, so it deletes the hint."))
    } else if after.epoch > before.epoch {
        Some(format!(
            "Every member has sent all that it has to the homes, so {me} enters epoch {}.",
            after.epoch
        ))
    } else {
        None
    }
}

fn told_message(me: NodeId, from: NodeId, body: &Body, is_hint: bool) -> String {
    match body {
        Body::Heartbeat(_) => format!("{me} hears that {from} is there."),
        Body::Read(..) => format!("{me} tells {from} what it has."),
        Body::Found(..) => format!("{me} learns what {from} has."),
        Body::Store(_, delivery) => {
            let what = listed(&delivery.elements);
            match delivery.purpose {
                Purpose::Write if is_hint => {
                    format!("{me} stands in for a home, and keeps {what} as a hint.")
                }
                Purpose::Write => format!("{me} merges the write {what} from {from}."),
                Purpose::ReadRepair => {
                    format!("A read at {from} has found {me} stale, so {me} merges {what}.")
                }
                Purpose::Repair => {
                    format!("The trees of {from} and {me} differ, so {me} merges {what}.")
                }
                Purpose::Handoff => format!("{from} hands its hint {what} to the home {me}."),
            }
        }
        Body::Stored(_) => format!("{me} learns that the disk of {from} has what it sent."),
        Body::Compare(..) => format!("{me} compares the digests of {from} with its own."),
        Body::Differing(..) => format!("{me} learns which branches of its tree differ at {from}."),
        Body::Refused(..) => format!("{from} refuses what {me} has sent."),
        Body::Forget(_) => format!("{me} forgets its total of a deleted counter."),
    }
}
