//! Events with their stamps in plain sentences, and Lamport's clocks as they are drawn.

use quorate_core::{Input, NodeId};
use quorate_protocols::clock::lamport_clock::{Lamport, Request};
use quorate_sim::Describe;
use quorate_trace::{Entry, Fact, Label};

use crate::portrayal::{Moved, Portrayal};
use crate::simulation::printed;

pub(super) const PORTRAYAL: Portrayal<Lamport> = Portrayal::new(tell, draw).described(describe);

fn describe() -> Describe<Lamport> {
    Describe {
        message: |message| Label::of_kind("event", &format!("event at {}", message.stamp.0)),
        request: |request| match request {
            Request::Happen => "something happens".into(),
            Request::Tell(to) => format!("something happens; tell {to}").into(),
        },
        response: |stamp| format!("stamp {}", stamp.0).into(),
        ..printed()
    }
}

/// What the clock shows: the stamp of the newest event.
fn clock(node: &Lamport) -> u64 {
    node.events().last().map_or(0, |event| event.stamp.0)
}

fn draw(node: &Lamport) -> Vec<Fact> {
    let events = node.events().iter().map(|event| Entry::firm(event.stamp.0, 0));
    vec![Fact::value("clock", clock(node)), Fact::newest("events", 1, events.collect())]
}

fn tell(moved: &Moved<'_, Lamport>) -> Option<String> {
    let (me, was, now) = (moved.node, clock(moved.before), clock(moved.after));
    Some(match moved.input {
        Input::Ask { request: Request::Tell(to), .. } if *to != me => {
            format!("Something happens at {me}, so its clock goes up to {now}. It tells {to}.")
        }
        Input::Ask { .. } => format!("Something happens at {me}, so its clock goes up to {now}."),
        Input::Deliver { from, message } => heard(me, *from, message.stamp.0, was, now),
        Input::Fire(()) | Input::Synced { .. } | Input::Lost { .. } => return None,
    })
}

fn heard(me: NodeId, from: NodeId, stamp: u64, was: u64, now: u64) -> String {
    let heard = format!("{me} hears of event {stamp} of {from}.");
    if now <= stamp {
        format!("{heard} Its own clock shows {now}, although hearing of it came later.")
    } else if stamp > was {
        format!(
            "{heard} Its own clock was behind, at {was}, so it jumps to {now}: later than what it heard of."
        )
    } else {
        format!("{heard} Its own clock is later already, and goes up to {now}.")
    }
}
