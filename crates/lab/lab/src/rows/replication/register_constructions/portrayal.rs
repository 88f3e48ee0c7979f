//! The steps of the register constructions in plain sentences, and their nodes as they are drawn.

use quorate_core::{Input, NodeId};
use quorate_protocols::replication::Request;
use quorate_protocols::replication::register_constructions::{Memory, Message, Process};
use quorate_trace::Fact;

use super::Node;
use crate::portrayal::{Moved, Portrayal};

pub(super) const PORTRAYAL: Portrayal<Node> = Portrayal::new(tell, draw);

fn draw(node: &Node) -> Vec<Fact> {
    let (role, name, value) = match node {
        Node::Memory(memory) => ("memory".to_owned(), "holds", memory.to_string()),
        Node::Process(process) => {
            (quorate_core::Protocol::view(node), "accesses", process.accesses().to_string())
        }
    };
    vec![Fact::Role(role), Fact::Value { name, value }]
}

fn tell(moved: &Moved<'_, Node>) -> Option<String> {
    let me = moved.node;
    match (moved.before, moved.input, moved.after) {
        (Node::Process(before), Input::Ask { .. }, _) if before.operation().is_some() => {
            Some(format!("{me} is busy, and keeps a request for later."))
        }
        (_, Input::Ask { request: Request::Read, .. }, _) => Some(format!("{me} begins to read.")),
        (_, Input::Ask { request: Request::Write(value), .. }, _) => Some(match moved.sent_to {
            [] => format!("The bit holds {value:?} already, so {me} leaves it alone."),
            _ => format!("{me} begins to write {value:?}."),
        }),
        (_, Input::Deliver { from, message }, Node::Memory(memory)) => {
            told_access(memory, *from, message)
        }
        (_, Input::Deliver { message, .. }, Node::Process(after)) => {
            told_answer(me, after, message)
        }
        _ => None,
    }
}

fn told_access(memory: &Memory, from: NodeId, message: &Message) -> Option<String> {
    Some(match message {
        Message::Read(register) if memory.is_writing(*register) => {
            format!(
                "{from} reads {register:?} in the middle of a write, so the answer is uncertain."
            )
        }
        Message::Read(register) => {
            format!("{from} reads {register:?}, which holds {:?}.", memory.word(*register))
        }
        Message::Write(register, word) if memory.is_writing(*register) => {
            format!("{register:?} begins to change to {word:?}.")
        }
        Message::Write(register, word) => format!("{from} writes {word:?} to {register:?}."),
        Message::End(register) => {
            format!("{register:?} has settled at {:?}.", memory.word(*register))
        }
        Message::Holds(_) | Message::Begun(_) | Message::Written => return None,
    })
}

fn told_answer(me: NodeId, after: &Process, message: &Message) -> Option<String> {
    let then = if after.accesses() == 0 { "and its operation ends" } else { "and goes on" };
    Some(match message {
        Message::Holds(word) => format!("{me} gets {word:?}, {then}."),
        Message::Written => format!("{me} has written a base register, {then}."),
        Message::Begun(register) => format!("{me} is in the middle of its write to {register:?}."),
        Message::Read(_) | Message::Write(..) | Message::End(_) => return None,
    })
}
