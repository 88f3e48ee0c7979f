//! The election in a ring in plain sentences, and its nodes as they are drawn.

use quorate_core::{Input, NodeId, Protocol};
use quorate_protocols::coordination::ring_election::{Begin, Message, Ring};
use quorate_trace::Fact;

use crate::portrayal::{Moved, Portrayal};

pub(super) const PORTRAYAL: Portrayal<Ring> = Portrayal::new(tell, draw);

/// Whether a name has gone on from here in an election that is not over.
fn takes_part(node: &Ring) -> bool {
    node.view().contains("taking part")
}

fn draw(node: &Ring) -> Vec<Fact> {
    let role = match (takes_part(node), node.leader()) {
        (true, _) => "takes part",
        (false, Some(_)) => "follower",
        (false, None) => "no leader",
    };
    let mut facts = vec![Fact::role(role)];
    facts.extend(node.leader().map(|leader| Fact::value("leader", leader)));
    facts
}

fn tell(moved: &Moved<'_, Ring>) -> Option<String> {
    let (me, next) = (moved.node, moved.receivers());
    Some(match moved.input {
        Input::Ask { .. } => {
            format!(
                "A client asks {me} for an election. It sends its name to the next in the ring, {next}."
            )
        }
        Input::Fire(Begin) => {
            format!(
                "{me} knows no leader, and begins: it sends its name to the next in the ring, {next}."
            )
        }
        Input::Deliver { message: Message::Candidate(name), .. } => candidate(moved, *name),
        Input::Deliver { message: Message::Elected(leader), .. } if moved.sent_to.is_empty() => {
            format!("The news that {leader} leads has gone round the ring.")
        }
        Input::Deliver { message: Message::Elected(leader), .. } => {
            format!("{me} learns that {leader} leads, and passes that on to {next}.")
        }
        Input::Synced { .. } | Input::Lost { .. } => return None,
    })
}

fn candidate(moved: &Moved<'_, Ring>, name: NodeId) -> String {
    let (me, next) = (moved.node, moved.receivers());
    if name == me {
        return format!(
            "The name {me} has come all the way round. A higher one would have stopped it, so {me} leads."
        );
    }
    if moved.sent_to.is_empty() {
        return format!("{me} stops the name {name}: a higher one is on its way already.");
    }
    match name > me {
        true => format!("{me} passes the name {name} on to {next}: it is higher than its own."),
        false if moved.begins(takes_part) => {
            format!("{me} has a higher name than {name}, and sends that on to {next} instead.")
        }
        false => format!("{me} passes the name {name} on to {next}, although its own is higher."),
    }
}
