//! The steps of the ABD register in plain sentences, and its nodes as they are drawn.

use quorate_core::{Input, NodeId};
use quorate_protocols::replication::Request;
use quorate_protocols::replication::abd_register::{AbdRegister, Message, Retry, Version};
use quorate_trace::Fact;

use crate::portrayal::{Moved, Portrayal};

pub(super) const PORTRAYAL: Portrayal<AbdRegister> = Portrayal::new(tell, draw);

fn draw(node: &AbdRegister) -> Vec<Fact> {
    let role = match node.operation() {
        None => "idle",
        Some((Request::Read, ..)) => "reading",
        Some((Request::Write(_), ..)) => "writing",
    };
    let mut facts = vec![
        Fact::Role(role.to_owned()),
        Fact::Value { name: "stores", value: format!("{:?}", node.version()) },
    ];
    if let Some((_, _, is_storing)) = node.operation() {
        let name = if is_storing { "stored by" } else { "answered by" };
        facts.push(Fact::Nodes { name, nodes: node.answered(), needed: 0 });
    }
    facts
}

fn tell(moved: &Moved<'_, AbdRegister>) -> Option<String> {
    let me = moved.node;
    match moved.input {
        Input::Ask { request, .. } => {
            let wants = match request {
                Request::Read => "reads at".to_owned(),
                Request::Write(value) => format!("writes {value:?} at"),
            };
            Some(format!(
                "A client {wants} {me}, which asks the others what their newest value is."
            ))
        }
        Input::Fire(Retry) => Some(format!("{me} asks those again that have not answered.")),
        Input::Deliver { from, message } => Some(told_message(moved, *from, *message)),
        Input::Synced { .. } | Input::Lost { .. } => None,
    }
}

fn told_message(moved: &Moved<'_, AbdRegister>, from: NodeId, message: Message) -> String {
    let (me, before, after) = (moved.node, moved.before, moved.after);
    match message {
        Message::Ask(_) => format!("{me} tells {from} what it stores: {:?}.", after.version()),
        Message::Store(_, version) if after.version() == version && before.version() != version => {
            format!("{me} stores {version:?} for {from}.")
        }
        Message::Store(_, version) if after.version() == version => {
            format!("{me} stores the same as {from} already.")
        }
        Message::Store(..) => {
            format!("{me} stores something newer than {from}, {:?}, and keeps it.", after.version())
        }
        Message::Has(..) | Message::Stored(_) => match (before.operation(), after.operation()) {
            (Some((request, version, true)), None) => ended(me, request, version),
            (Some((_, _, false)), Some((request, version, true))) => begins(me, request, version),
            (Some((Request::Read, ..)), None) => {
                format!(
                    "{me} answers with the newest value that it has found, and tells no other node."
                )
            }
            _ => format!("{me} gets the answer of {from}."),
        },
    }
}

fn begins(me: NodeId, request: Request, version: Version) -> String {
    match request {
        Request::Read if version.value.is_none() => {
            format!("A quorum has answered {me}, and no value is known to it.")
        }
        Request::Read => format!(
            "The newest value that {me} has found is {version:?}. Before it answers, it has a quorum store that value."
        ),
        Request::Write(_) => format!(
            "{me} knows what is newest, and chooses a greater tag: {version:?}. It asks the others to store that."
        ),
    }
}

fn ended(me: NodeId, request: Request, version: Version) -> String {
    match request {
        Request::Read => {
            format!("A quorum stores {version:?}, so {me} answers its reader with it.")
        }
        Request::Write(_) => format!("A quorum stores {version:?}, so the write of {me} is done."),
    }
}
