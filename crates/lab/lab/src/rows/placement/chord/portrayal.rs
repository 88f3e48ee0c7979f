//! The steps of Chord in plain sentences, and the pointers of each node.

use quorate_core::{Input, NodeId, SortedSet};
use quorate_protocols::placement::chord::{
    Chord, Message, Purpose, Request, Response, Step, Timer,
};
use quorate_sim::Describe;
use quorate_trace::{Fact, Label, Shape, named};

use crate::portrayal::{Moved, Pictured, Portrayal};

pub(super) const PORTRAYAL: Portrayal<Chord> =
    Portrayal::new(tell, draw).described(describe).pictured(picture);

fn describe() -> Describe<Chord> {
    Describe {
        message: |message| match message {
            Message::Query(_) => Label::new("Query").routine(),
            Message::State(..) => Label::new("State").routine(),
            Message::Absent(_) => "Absent".into(),
            Message::Notify => Label::new("Notify").routine(),
            Message::Find(lookup) => label("Find", lookup.purpose),
            Message::Found(purpose, owner, _) => label(&format!("Found {owner}"), *purpose),
        },
        timer: |timer| match timer {
            Timer::Stabilize | Timer::Refresh => Label::new(&format!("{timer:?}")).routine(),
            Timer::QueryTimeout | Timer::ProbeTimeout => format!("{timer:?}").into(),
        },
        record: |starts| format!("start {starts}").into(),
        request: |request| match request {
            Request::Lookup(key) => format!("look up key {:04x}", key >> 48).into(),
            Request::Leave => "leave".into(),
        },
        response: |response| match response {
            Response::Owner(owner, hops) => format!("{owner}, {hops} hops").into(),
            Response::NoMember => "no member".into(),
        },
    }
}

fn label(text: &str, purpose: Purpose) -> Label {
    match purpose {
        Purpose::Finger(_) => Label::of_kind("Finger", text).routine(),
        Purpose::Client(_) | Purpose::Join => Label::new(text),
    }
}

fn draw(node: &Chord) -> Vec<Fact> {
    if !node.is_member() {
        return vec![Fact::role(if node.has_left() { "has left" } else { "joining" })];
    }
    vec![
        Fact::role("member"),
        Fact::value("predecessor", node.predecessor()),
        Fact::nodes("successors", node.successors().iter().copied()),
        Fact::nodes("fingers", node.fingers().collect::<SortedSet<NodeId>>()),
    ]
}

fn picture(node: &Pictured<'_, Chord>) -> Vec<Shape> {
    let state = node.state;
    let mut shapes = vec![Shape::Points(vec![node.config.identifier(node.node)])];
    if !state.is_member() {
        return shapes;
    }
    shapes.push(Shape::Predecessor(state.predecessor()));
    shapes.push(Shape::Successors(state.successors().to_vec()));
    let fingers = state.finger_table().iter().filter(|_| node.config.has_fingers);
    shapes.extend(fingers.map(|(bit, to)| Shape::Finger { bit: *bit, to: *to }));
    shapes.extend(lookup(node));
    shapes
}

/// How far the step has brought a client's lookup.
fn lookup(node: &Pictured<'_, Chord>) -> Option<Shape> {
    let (key, hops, owner) = match node.step? {
        (_, Input::Ask { request: Request::Lookup(key), .. }) => (*key, 0, None),
        (_, Input::Deliver { message: Message::Find(it), .. })
            if matches!(it.purpose, Purpose::Client(_)) =>
        {
            (it.key, it.hops, None)
        }
        (
            before,
            Input::Deliver {
                message: Message::Found(Purpose::Client(ticket), owner, hops), ..
            },
        ) => (before.sought(*ticket)?, *hops, Some(*owner)),
        _ => return None,
    };
    Some(Shape::Lookup { key, hops, owner })
}

fn tell(moved: &Moved<'_, Chord>) -> Option<String> {
    let (me, to) = (moved.node, moved.receivers());
    if let Some(sentence) = told_change(moved) {
        return Some(sentence);
    }
    let asks = moved.after.query().filter(|query| moved.before.query() != Some(*query));
    Some(match (moved.input, asks.map(|query| query.step)) {
        (_, Some(Step::Join)) => format!("{me} has found its place, and asks {to} for its list."),
        (_, Some(Step::FromSuccessor)) => format!("{me} asks its successor {to} for its pointers."),
        (_, Some(Step::FromPredecessor)) => {
            format!("{me} hears of {to}, which is nearer than its successor, and asks it first.")
        }
        (Input::Ask { .. }, _) if !moved.after.is_member() => format!("{me} is no member."),
        (Input::Ask { .. } | Input::Deliver { message: Message::Find(_), .. }, _) => {
            told_lookup(moved)
        }
        (Input::Fire(_), _) if moved.sent_to.is_empty() => return None,
        (Input::Fire(Timer::Stabilize), _) => format!("{me} asks {to} for its place in the ring."),
        (Input::Fire(Timer::Refresh), _) => {
            format!("{me} refreshes a finger, and repeats any lookup that is open.")
        }
        (Input::Fire(_), _) => format!("{me} gets no answer, and stays with {to}."),
        (Input::Deliver { from, message }, _) => match message {
            Message::Query(_) if moved.after.is_member() => {
                format!("{me} tells {from} its predecessor and its successors.")
            }
            Message::Query(_) => format!("{me} tells {from} that it is no member."),
            Message::Notify if !moved.sent_to.is_empty() => {
                format!("{from} wants to be the predecessor of {me}, which checks on {to} first.")
            }
            Message::Found(_, owner, hops) => {
                let plural = if *hops == 1 { "" } else { "s" };
                format!("{me} learns after {hops} hop{plural} that {owner} owns the key.")
            }
            _ => format!("{me} hears from {from}, and keeps its pointers."),
        },
        (Input::Synced { .. } | Input::Lost { .. }, _) => return None,
    })
}

fn told_change(moved: &Moved<'_, Chord>) -> Option<String> {
    let (me, before, after) = (moved.node, moved.before.successors(), moved.after.successors());
    Some(if moved.begins(Chord::has_left) {
        format!("{me} leaves, and tells no other node.")
    } else if moved.begins(Chord::is_member) {
        format!(
            "{me} joins behind {}, and copies its list: {}.",
            moved.after.predecessor(),
            named(after)
        )
    } else if before.get(1..) == Some(after) {
        format!("{me} takes {} for dead, and goes on to {}.", before.first()?, after.first()?)
    } else if before != after {
        format!("{me} renews its list from its successor: {}.", named(after))
    } else if moved.before.predecessor() != moved.after.predecessor() {
        format!("{me} takes {} for its predecessor.", moved.after.predecessor())
    } else {
        return None;
    })
}

fn told_lookup(moved: &Moved<'_, Chord>) -> String {
    let me = moved.node;
    let is_answer = matches!(moved.input, Input::Deliver { message: Message::Find(it), .. } if moved.sent_to == [it.origin]);
    match moved.after.successors().first() {
        None => format!("{me} is no member, and drops the lookup."),
        Some(successor) if moved.sent_to.is_empty() => {
            format!("The key lies between {me} and its successor {successor}.")
        }
        Some(successor) if is_answer => {
            let origin = moved.receivers();
            format!(
                "The key lies between {me} and its successor {successor}, so {me} answers {origin}."
            )
        }
        Some(_) => {
            format!("{me} looks at its pointers, and sends the lookup on to {}.", moved.receivers())
        }
    }
}
