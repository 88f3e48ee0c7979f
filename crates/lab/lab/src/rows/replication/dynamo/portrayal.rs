//! The steps of Dynamo in plain sentences, and its nodes as they are drawn.

use quorate_core::{Input, NodeId};
use quorate_protocols::placement::consistent_hashing::place_of;
use quorate_protocols::replication::dynamo::{Dynamo, Key, Message, Request, Timer};
use quorate_trace::{Fact, Shape};

use crate::portrayal::{Moved, Pictured, Portrayal};
use crate::rows::placement::portrayal::points;

pub(super) const PORTRAYAL: Portrayal<Dynamo> = Portrayal::new(tell, draw).pictured(picture);

fn draw(node: &Dynamo) -> Vec<Fact> {
    let role = if node.waiting() > 0 { "asking" } else { "idle" };
    let mut facts = vec![Fact::Role(role.to_owned())];
    for (key, siblings) in node.data() {
        facts.push(Fact::Value { name: "has", value: format!("{key:?}: {siblings:?}") });
    }
    for ((home, key), siblings) in node.hints() {
        let value = format!("{key:?}: {siblings:?} for {home}");
        facts.push(Fact::Value { name: "keeps", value });
    }
    facts
}

/// How many points on the ring each node has.
pub(super) const POINTS: u32 = 16;

fn picture(node: &Pictured<'_, Dynamo>) -> Vec<Shape> {
    let keys = (0..node.config.orders.len() as u32).map(Key).map(|key| Shape::Key {
        name: format!("{key:?}"),
        at: place_of(key.0),
        homes: node.config.home(key).to_vec(),
    });
    let own = node.state.data().iter().map(|(key, siblings)| (key, siblings, None));
    let hints =
        node.state.hints().iter().map(|((home, key), siblings)| (key, siblings, Some(*home)));
    let held = own.chain(hints).map(|(key, siblings, kept_for)| Shape::Holds {
        key: format!("{key:?}"),
        value: format!("{siblings:?}"),
        kept_for,
    });
    keys.chain(held).chain([points(node.node, POINTS)]).collect()
}

fn tell(moved: &Moved<'_, Dynamo>) -> Option<String> {
    let (me, before, after) = (moved.node, moved.before, moved.after);
    match moved.input {
        Input::Ask { request: Request::Get(key), .. } => {
            Some(format!("A client reads {key:?} at {me}, which asks the home nodes of the key."))
        }
        Input::Ask { request: Request::Put(key, value), .. } => Some(format!(
            "A client puts {value:?} under {key:?} at {me}, which sends it to the home nodes of the key."
        )),
        Input::Fire(Timer::Retry) if after.stand_ins() > before.stand_ins() => Some(format!(
            "Some nodes do not answer {me}. It asks the next ones on the ring to stand in for them."
        )),
        Input::Fire(Timer::Retry) => Some(format!("Some nodes do not answer {me}. It asks again.")),
        Input::Fire(Timer::Upkeep) if !after.hints().is_empty() => {
            Some(format!("{me} tries to hand over what it keeps for others."))
        }
        Input::Fire(Timer::Upkeep) => Some(format!("{me} compares what it has with another node.")),
        Input::Deliver { from, message } => told_message(me, *from, message, (before, after)),
        Input::Synced { .. } | Input::Lost { .. } => None,
    }
}

fn told_message(
    me: NodeId,
    from: NodeId,
    message: &Message,
    (before, after): (&Dynamo, &Dynamo),
) -> Option<String> {
    let is_answered = after.waiting() < before.waiting();
    Some(match message {
        Message::Put(_, key, _, Some(home)) if before.hints() != after.hints() => {
            format!("{me} stands in for {home}, and keeps {key:?} for it.")
        }
        Message::Put(_, key, ..) if before.data() != after.data() => {
            format!("{me} has {:?} under {key:?} now.", after.siblings(*key))
        }
        Message::Get(_, key) => format!("{me} tells {from} what it has under {key:?}."),
        Message::Has(..) if is_answered => {
            format!("Enough nodes have told {me} what they have, so it answers its reader.")
        }
        Message::Kept(_) if is_answered => {
            format!("Enough nodes have stored the write, so {me} answers its client.")
        }
        Message::HandOver(key, _) if before.data() != after.data() => format!(
            "{from} has kept {key:?} for {me}, and hands it over. {me} has {:?} now.",
            after.siblings(*key)
        ),
        Message::Taken(key, _) if before.hints() != after.hints() => {
            format!("{from} has got {key:?}, so {me} need not keep it any longer.")
        }
        Message::Exchange(..) if before.data() != after.data() => {
            format!("{me} gets writes from {from} that it lacked.")
        }
        Message::Put(..) => format!("{from} sends {me} a write that it has already."),
        Message::Has(..) => format!("{from} tells {me} what it has."),
        Message::Kept(_) => format!("{from} has stored the write of {me}."),
        Message::HandOver(key, _) => {
            format!("{from} hands over {key:?} to {me}, which has all of it already.")
        }
        Message::Taken(key, _) => format!("{from} has got {key:?}."),
        _ => return None,
    })
}
