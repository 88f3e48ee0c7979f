//! The steps of primary–backup replication in plain sentences, and its nodes as they are drawn.

use quorate_core::{Input, NodeId};
use quorate_protocols::replication::Request;
use quorate_protocols::replication::primary_backup::{Entry, Message, Node, Replica, Timer, View};
use quorate_trace::{self as trace, Fact};

use crate::portrayal::{Moved, Portrayal, aligned};

pub(super) const PORTRAYAL: Portrayal<Node> =
    Portrayal::new(tell, draw).pictured(|_| aligned("", "stored", ""));

fn draw(node: &Node) -> Vec<Fact> {
    match node {
        Node::ViewService(service) => {
            let View { number, primary, backup } = service.view();
            let nodes = [Some(primary), backup].into_iter().flatten().collect();
            vec![
                Fact::Role("view service".to_owned()),
                Fact::Value { name: "view", value: number.to_string() },
                Fact::Nodes { name: "primary, backup", nodes, needed: 0 },
            ]
        }
        Node::Replica(replica) => {
            let View { number, primary, backup } = replica.view();
            let entry = |entry: &Entry| trace::Entry {
                text: match entry.request {
                    Request::Read => "read".to_owned(),
                    Request::Write(value) => format!("{value:?}"),
                },
                group: entry.name.server.node.0,
                is_firm: true,
            };
            let entries = replica.history().iter().map(entry).collect();
            vec![
                Fact::Value { name: "view", value: number.to_string() },
                Fact::Value { name: "primary", value: primary.to_string() },
                Fact::Value {
                    name: "backup",
                    value: backup.map_or("none".to_owned(), |backup| backup.to_string()),
                },
                Fact::newest("requests", 1, entries),
            ]
        }
    }
}

fn tell(moved: &Moved<'_, Node>) -> Option<String> {
    let me = moved.node;
    match (moved.before, moved.after) {
        (Node::ViewService(before), Node::ViewService(after)) => {
            let (old, new) = (before.view(), after.view());
            if old == new {
                return None;
            }
            let backup = match new.backup {
                Some(backup) => format!("with {backup} as its backup"),
                None => "without a backup".to_owned(),
            };
            Some(if old.primary == new.primary {
                format!("{} goes on as the primary, {backup}.", new.primary)
            } else {
                format!(
                    "The view service has not heard from {}. {} has everything, and is the primary now, {backup}.",
                    old.primary, new.primary
                )
            })
        }
        (Node::Replica(before), Node::Replica(after)) => match moved.input {
            Input::Ask { request, .. } => Some(told_request(me, after.view(), *request)),
            Input::Deliver { from, message } => told_message(me, *from, message, (before, after)),
            Input::Fire(Timer::Heartbeat) => {
                Some(format!("{me} tells the view service that it is up."))
            }
            _ => None,
        },
        _ => None,
    }
}

fn told_request(me: NodeId, view: View, request: Request) -> String {
    let asks = match request {
        Request::Read => "reads".to_owned(),
        Request::Write(value) => format!("writes {value:?}"),
    };
    match (view.primary == me, view.backup) {
        (true, Some(backup)) => {
            format!("A client {asks} at {me}, the primary, which needs the word of {backup} first.")
        }
        (true, None) => format!("A client {asks} at {me}, which has no backup and answers alone."),
        (false, _) => format!("A client {asks} at {me}, which asks {}, the primary.", view.primary),
    }
}

fn told_message(
    me: NodeId,
    from: NodeId,
    message: &Message,
    (before, after): (&Replica, &Replica),
) -> Option<String> {
    let has_more = after.history().len() > before.history().len();
    Some(match message {
        Message::View(view) if before.view() == after.view() => {
            format!("{me} knows view {} already.", view.number)
        }
        Message::View(view) if view.primary == me && before.view().primary == me => {
            format!("{me} learns of view {}, in which it is the primary as before.", view.number)
        }
        Message::View(view) if view.primary == me => format!("{me} learns that it is the primary."),
        Message::View(view) => {
            format!("{me} learns that {} is the primary in view {}.", view.primary, view.number)
        }
        Message::Request(_) if has_more => format!("{me} takes a request from {from}."),
        Message::Part(part) if part.view < after.view().number => {
            format!("{me} confirms nothing for {from}, whose view {} is old.", part.view)
        }
        Message::Part(_) if !before.is_ready_backup(me) && after.is_ready_backup(me) => {
            format!("{me} gets the whole history from {from}, and can take over from now on.")
        }
        Message::Part(_) if has_more => {
            format!("{me}, the backup, stores a request of {from} and confirms it.")
        }
        Message::Has(..) if after.confirmed() > before.confirmed() => {
            format!("{from} has confirmed it, so {me} answers.")
        }
        Message::Done(..) => format!("{me} tells its client what {from} has answered."),
        Message::Request(_) => {
            format!("{me} takes no new request from {from}: it knows it, or is not the primary.")
        }
        Message::Part(_) => {
            format!("{me} learns nothing new from {from}, and says how much it has.")
        }
        Message::Has(..) => format!("{from} says how much it has, which is no news to {me}."),
        Message::Ping(..) => return None,
    })
}
