//! The steps of remote procedure calls in plain sentences, and their nodes as they are drawn.

use quorate_core::{Input, NodeId};
use quorate_protocols::system::rpc::{CallId, Message, Rpc, Server};
use quorate_trace::{Entry, Fact};

use crate::portrayal::{Moved, Portrayal};

pub(super) const PORTRAYAL: Portrayal<Rpc> = Portrayal::new(tell, draw);

fn draw(node: &Rpc) -> Vec<Fact> {
    match node {
        Rpc::Server(server) => {
            let entry = |argument| Entry { text: format!("{argument:?}"), group: 0, is_firm: true };
            vec![
                Fact::role("server"),
                Fact::value("incarnation", server.incarnation.0),
                Fact::value("clients in the table", server.table.len()),
                Fact::newest("list", 1, server.list.iter().map(entry).collect()),
            ]
        }
        Rpc::Client(client) if client.queue.is_empty() => vec![Fact::role("client")],
        Rpc::Client(client) => {
            vec![Fact::role("client"), Fact::value("waits for", format!("{:?}", client.call))]
        }
    }
}

fn tell(moved: &Moved<'_, Rpc>) -> Option<String> {
    let me = moved.node;
    let client = match (moved.before, moved.input) {
        (Rpc::Server(server), Input::Deliver { from, message: Message::Call(call, ..) }) => {
            return Some(told_call(moved, server, *from, *call));
        }
        (Rpc::Server(_), _) => return None,
        (Rpc::Client(client), _) => client,
    };
    Some(match moved.input {
        Input::Ask { request, .. } if client.queue.is_empty() => {
            format!("{me} calls the procedure with {request:?}. This is its {:?}.", client.call)
        }
        Input::Ask { request, .. } => {
            format!("{me} is still in a call, so the one with {request:?} waits.")
        }
        Input::Fire(_) => format!("{me} has no answer, and repeats {:?}.", client.call),
        Input::Deliver { .. } if moved.before == moved.after => {
            format!("{me} ignores an answer to a call that has ended.")
        }
        Input::Deliver { message: Message::Return(call, result), .. } => {
            format!("At {me}, {call:?} returns {result:?}.")
        }
        Input::Deliver { .. } => {
            format!("{me} learns that the server has restarted. Its call may or may not have run.")
        }
        Input::Synced { .. } | Input::Lost { .. } => return None,
    })
}

fn told_call(moved: &Moved<'_, Rpc>, before: &Server, from: NodeId, call: CallId) -> String {
    let me = moved.node;
    match before.table.get(&from) {
        _ if !before.is_open => format!("{me} is still starting, and drops the call."),
        _ if moved.before != moved.after => format!("{me} executes {call:?} of {from}."),
        Some((last, _)) if *last == call => {
            format!("{me} finds {call:?} of {from} in its table, and does not execute it again.")
        }
        Some((last, _)) if *last > call => format!("{me} drops {call:?}: {from} is past it."),
        _ => format!("{me} refuses {call:?} of {from}: it was meant for an earlier incarnation."),
    }
}
