//! Redlock in plain sentences, and its servers and clients as they are drawn.

use quorate_core::{Input, NodeId, Protocol};
use quorate_protocols::coordination::redlock::{Message, Redlock, Timer};
use quorate_trace::Fact;

use crate::portrayal::{Moved, Portrayal};

pub(super) const PORTRAYAL: Portrayal<Redlock> = Portrayal::new(tell, draw);

fn draw(node: &Redlock) -> Vec<Fact> {
    let view = node.view();
    let asks = view.strip_prefix("asking, has ");
    let role = match (node.is_inside(), asks, node.locked()) {
        (true, ..) => "inside",
        (_, Some(_), _) => "asks",
        (.., Some(_)) => "locked",
        _ if node.wants() => "waits",
        _ => "free",
    };
    let mut facts = vec![Fact::role(role)];
    facts.extend(asks.map(|count| Fact::value("servers locked", count)));
    facts.extend(node.locked().map(|attempt| Fact::value("for", attempt.of)));
    facts
}

fn tell(moved: &Moved<'_, Redlock>) -> Option<String> {
    let me = moved.node;
    Some(match moved.input {
        Input::Ask { .. } if moved.before.wants() => {
            format!("A client wants {me} to enter once more, later.")
        }
        Input::Ask { .. } => format!("{me} wants to enter, and asks all servers to lock for it."),
        Input::Fire(timer) => match timer {
            Timer::Expire => {
                format!("The lock at {me} runs out, whether its holder has left or not.")
            }
            Timer::Invalid => {
                format!("The locks of {me} may run out soon, so it leaves, and gives them back.")
            }
            Timer::GiveUp => {
                format!(
                    "Too few servers have locked for {me} in time. It gives up, and tries again later."
                )
            }
            Timer::Again => format!("{me} tries again, and asks all servers to lock for it."),
            Timer::Leave => format!("{me} leaves, and has all servers unlock."),
        },
        Input::Deliver { from, message } => heard(moved, *from, *message),
        Input::Synced { .. } | Input::Lost { .. } => return None,
    })
}

fn heard(moved: &Moved<'_, Redlock>, from: NodeId, message: Message) -> String {
    let me = moved.node;
    match (message, moved.before.locked()) {
        (Message::Lock(_), None) => format!("{me} locks for {from}."),
        (Message::Lock(_), Some(held)) => {
            format!("{me} is locked for {} already, and does not answer {from}.", held.of)
        }
        (Message::Locked(_), _) if moved.begins(Redlock::is_inside) => {
            format!(
                "{from} has locked for {me}. That makes a majority of the servers, so it enters."
            )
        }
        (Message::Locked(_), _) => format!("{from} has locked for {me}."),
        (Message::Unlock(_), Some(_)) if moved.after.locked().is_none() => {
            format!("{me} unlocks, as {from} says.")
        }
        (Message::Unlock(_), _) => format!("{me} is not locked for {from}, and does nothing."),
    }
}
