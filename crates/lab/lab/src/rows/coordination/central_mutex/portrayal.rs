//! A lock with a coordinator in plain sentences, and its nodes as they are drawn.

use quorate_core::{Input, NodeId};
use quorate_protocols::coordination::central_mutex::{Central, Leave, Message};
use quorate_trace::Fact;

use crate::portrayal::{Moved, Portrayal};

pub(super) const PORTRAYAL: Portrayal<Central> = Portrayal::new(tell, draw);

fn draw(node: &Central) -> Vec<Fact> {
    let role = match (node.is_inside(), node.wants()) {
        (true, _) => "inside",
        (false, true) => "waits",
        (false, false) if node.holder().is_some() => "coordinator",
        (false, false) => "outside",
    };
    let mut facts = vec![Fact::role(role)];
    facts.extend(node.holder().map(|holder| Fact::value("let in", holder)));
    if !node.queue().is_empty() {
        facts.push(Fact::nodes("waiting", node.queue().iter().copied()));
    }
    facts
}

fn tell(moved: &Moved<'_, Central>) -> Option<String> {
    let (me, after) = (moved.node, moved.after);
    Some(match moved.input {
        Input::Ask { .. } if moved.before.wants() => {
            format!("A client wants {me} to enter once more, later.")
        }
        Input::Ask { .. } => format!("{me} wants to enter, and asks the coordinator."),
        Input::Fire(Leave) => format!("{me} leaves, and tells the coordinator."),
        Input::Deliver { from, message: Message::Request } if after.holder() == Some(*from) => {
            format!("{from} asks {me} to enter. Nobody is inside, so it may.")
        }
        Input::Deliver { from, message: Message::Request } => match after.holder() {
            Some(holder) => {
                format!("{from} asks {me} to enter. It has to wait: {holder} is inside.")
            }
            None => format!("{from} asks {me} to enter, and has to wait."),
        },
        Input::Deliver { message: Message::Grant, .. } if moved.begins(Central::is_inside) => {
            format!("{me} may enter, and goes inside.")
        }
        Input::Deliver { message: Message::Grant, .. } => {
            format!("{me} may enter, but no longer wants to, and says so.")
        }
        Input::Deliver { from, message: Message::Release } => {
            released(me, *from, moved.before, after)
        }
        Input::Synced { .. } | Input::Lost { .. } => return None,
    })
}

fn released(me: NodeId, from: NodeId, before: &Central, after: &Central) -> String {
    match after.holder() {
        Some(next) if before.holder() != after.holder() => {
            format!(
                "{me} hears that {from} has left, and lets {next} in, which has waited longest."
            )
        }
        _ => format!("{me} hears that {from} has left."),
    }
}
