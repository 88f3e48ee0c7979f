//! The steps of session guarantees in plain sentences, and the nodes as they are drawn.

use quorate_core::{Input, NodeId};
use quorate_protocols::replication::session_guarantees::{
    Client, Message, Node, Replica, Stamp, Timer,
};
use quorate_protocols::replication::{Request, Value};
use quorate_trace::{Entry, Fact};

use crate::portrayal::{Moved, Portrayal};

pub(super) const PORTRAYAL: Portrayal<Node> = Portrayal::new(tell, draw);

fn draw(node: &Node) -> Vec<Fact> {
    if let Some(replica) = node.replica() {
        let entry = |(Stamp { at, .. }, value): (&Stamp, &Value)| Entry {
            text: format!("{value:?}"),
            group: at.0,
            is_firm: true,
        };
        let entries = replica.log().iter().map(entry).collect();
        return vec![Fact::Role("replica".to_owned()), Fact::newest("writes", 1, entries)];
    }
    let role = match node.client().and_then(Client::errand) {
        None => "client",
        Some((_, Request::Read)) => "reading",
        Some((_, Request::Write(_))) => "writing",
    };
    vec![Fact::Role(role.to_owned())]
}

fn tell(moved: &Moved<'_, Node>) -> Option<String> {
    let me = moved.node;
    match moved.input {
        Input::Ask { request: (place, Request::Read), .. } => {
            Some(format!("{me} reads at n{}.", place + 1))
        }
        Input::Ask { request: (place, Request::Write(value)), .. } => {
            Some(format!("{me} writes {value:?} at n{}.", place + 1))
        }
        Input::Fire(Timer::Share) => {
            Some(format!("{me} tells the other replicas all that it has."))
        }
        Input::Fire(Timer::Retry) => {
            let (place, _) = moved.after.client()?.errand()?;
            Some(format!("{me} asks n{}.", place + 1))
        }
        Input::Deliver { from, message } => {
            told_message(me, *from, message, (moved.before.replica(), moved.after.replica()))
        }
        Input::Synced { .. } | Input::Lost { .. } => None,
    }
}

fn told_message(
    me: NodeId,
    from: NodeId,
    message: &Message,
    replica: (Option<&Replica>, Option<&Replica>),
) -> Option<String> {
    let writes = |replica: Option<&Replica>| replica.map(|replica| replica.log().len());
    let has_more = writes(replica.1) > writes(replica.0);
    Some(match message {
        Message::Ask(_, Request::Write(value), _) if has_more => {
            format!("{me} has all that {from} relies on, and takes {value:?}.")
        }
        Message::Ask(_, _, needed) if replica.1.is_some_and(|replica| !replica.has(needed)) => {
            format!("{me} lacks some of what {from} relies on, {needed:?}, and says so.")
        }
        Message::Ask(..) => format!("{me} has all that {from} relies on, and answers."),
        Message::Behind(_) => {
            format!("{me} learns that {from} lags behind, and will ask another replica.")
        }
        Message::Written(..) => format!("{me} notes where it has written."),
        Message::Has(_, log) if log.is_empty() => format!("{me} has read, and found nothing."),
        Message::Has(_, log) => {
            format!("{me} has read {:?}, and notes what was there.", log.values().next_back()?)
        }
        Message::Share(_) if has_more => format!("{me} gets writes from {from} that it lacked."),
        Message::Share(_) => return None,
    })
}
