//! Slots that move between nodes in plain sentences, and the nodes as they are drawn.

use quorate_core::{Input, NodeId};
use quorate_protocols::placement::consistent_hashing::{Member, place_of, ring};
use quorate_protocols::placement::slots::{Message, Request, Response, Retry, Scheme, Slot, Slots};
use quorate_sim::Describe;
use quorate_trace::{Entry, Fact, Shape, named};

use crate::portrayal::{Moved, Pictured, Portrayal};
use crate::simulation::printed;

pub(super) const PORTRAYAL: Portrayal<Slots> =
    Portrayal::new(tell, draw).described(describe).pictured(picture);

fn describe() -> Describe<Slots> {
    Describe {
        request: |request| match request {
            Request::Write(slot) => format!("write into slot {}", slot.0).into(),
            Request::Join(node) => format!("{node} is to join").into(),
            Request::Leave(node) => format!("{node} is to leave").into(),
        },
        response: |response| match response {
            Response::Written(slot, _) => format!("slot {} is written", slot.0).into(),
            Response::InView(_) => "it is so now".into(),
            Response::Refused => "refused".into(),
        },
        ..printed()
    }
}

fn draw(node: &Slots) -> Vec<Fact> {
    let slots = &node.held().0;
    let members: Vec<NodeId> = node.view().members.iter().copied().collect();
    let role = match (slots.is_empty(), node.under_way().next().is_some()) {
        (_, true) => "moves slots",
        (false, false) => "has slots",
        (true, false) => "has none",
    };
    let entry = |slot: &Slot| Entry::firm(slot.0, 0);
    vec![
        Fact::role(role),
        Fact::value("slots", slots.len()),
        Fact::newest("newest", 1, slots.keys().map(entry).collect()),
        Fact::value("members", members.iter().map(NodeId::to_string).collect::<Vec<_>>().join(" ")),
    ]
}

/// The most slots that the ring shows.
const SLOTS_DRAWN_MAX: usize = 64;

/// The node's points while it takes itself for a member, and the slots that it has. Other schemes than the ring have no picture.
fn picture(node: &Pictured<'_, Slots>) -> Vec<Shape> {
    let Scheme::Ring(rules) = node.config.scheme else { return Vec::new() };
    let (me, state) = (node.node, node.state);
    let is_member = state.view().members.contains(&me);
    let mut shapes = vec![points(me, if is_member { rules.points } else { 0 })];
    let is_drawn = |slot: &&Slot| (slot.0 as usize) < SLOTS_DRAWN_MAX;
    let held = state.held().0.keys().map(|slot| (slot, ""));
    let sent = state.under_way().flat_map(|parcel| parcel.0.keys()).map(|slot| (slot, "sent"));
    for (slot, value) in held.chain(sent).filter(|(slot, _)| is_drawn(slot)) {
        let name = slot.0.to_string();
        let homes = Vec::from_iter(state.owners().get(slot.0 as usize).copied());
        shapes.push(Shape::Key { name: name.clone(), at: place_of(slot.0), homes });
        shapes.push(Shape::Holds { key: name, value: value.to_owned(), kept_for: None });
    }
    if node.config.slots as usize > SLOTS_DRAWN_MAX {
        shapes.push(Shape::Note(format!(
            "The first {SLOTS_DRAWN_MAX} of {} slots are drawn.",
            node.config.slots
        )));
    }
    shapes
}

/// The positions of a member that has so many points on the ring.
pub(crate) fn points(node: NodeId, count: u32) -> Shape {
    let ring = ring(&[Member { node, weight: 1 }], count);
    Shape::Points(ring.into_iter().take(count as usize).map(|(at, _)| at).collect())
}

fn tell(moved: &Moved<'_, Slots>) -> Option<String> {
    let (me, after) = (moved.node, moved.after);
    let told = match moved.input {
        Input::Ask { request: Request::Write(slot), .. } if after.held().0.contains_key(slot) => {
            format!("A client writes into slot {} at {me}, which has it.", slot.0)
        }
        Input::Ask { request: Request::Write(slot), .. } => format!(
            "A client writes into slot {} at {me}, which passes that on: by the members, {} should have it.",
            slot.0,
            after.owners()[slot.0 as usize]
        ),
        Input::Ask { request: Request::Join(node), .. } => {
            format!("{node} is to be a member. {me} tells all who the members are.")
        }
        Input::Ask { request: Request::Leave(node), .. } => {
            format!("{node} is to be no member any more. {me} tells all who the members are.")
        }
        Input::Fire(Retry) => format!("{me} sends again what was not answered."),
        Input::Deliver { from, message } => heard(moved, *from, message),
        Input::Synced { .. } | Input::Lost { .. } => return None,
    };
    Some(told + &given(moved))
}

fn heard(moved: &Moved<'_, Slots>, from: NodeId, message: &Message) -> String {
    let me = moved.node;
    match message {
        Message::View(view) if view.number > moved.before.view().number => {
            let members: Vec<NodeId> = view.members.iter().copied().collect();
            format!("{me} learns that the members are {}.", named(&members))
        }
        Message::View(_) => format!("{me} knows these members already."),
        Message::Seen(_) => format!("{me} hears that {from} knows the members."),
        Message::Parcel(_, parcel, _) => {
            format!("{me} gets {} from {from}.", slots(parcel.0.len()))
        }
        Message::Arrived(_) => format!("{me} hears that its slots have arrived at {from}."),
        Message::Write(_, slot) if moved.before.held().0.contains_key(slot) => {
            format!("{me} writes into slot {}, as {from} asks for a client.", slot.0)
        }
        Message::Write(_, slot) => {
            format!("{from} asks {me} to write into slot {}, which is not there.", slot.0)
        }
        Message::Written(..) => {
            format!("{me} hears from {from} that it is written, and tells the client.")
        }
    }
}

fn slots(count: usize) -> String {
    if count == 1 { "one slot".to_owned() } else { format!("{count} slots") }
}

/// The slots that a node has parted with.
fn given(moved: &Moved<'_, Slots>) -> String {
    let (before, after) = (&moved.before.held().0, &moved.after.held().0);
    match before.keys().filter(|slot| !after.contains_key(slot)).count() {
        0 => String::new(),
        count => format!(" It sends {} to where they belong now.", slots(count)),
    }
}
