//! Bracha's broadcast in plain sentences, and its nodes as they are drawn.

use quorate_core::{Input, NodeId, Protocol};
use quorate_protocols::broadcast::bracha_broadcast::{Bracha, Message, Repeat};
use quorate_sim::Describe;
use quorate_trace::Fact;

use crate::portrayal::{Moved, Portrayal};
use crate::simulation::printed;

pub(super) const PORTRAYAL: Portrayal<Bracha> = Portrayal { tell, draw, describe };

fn describe() -> Describe<Bracha> {
    Describe {
        request: |value| format!("broadcast {value:?}").into(),
        response: |value| format!("{value:?} is delivered").into(),
        ..printed()
    }
}

fn lies(node: &Bracha) -> bool {
    node.view() == "lying"
}

fn has_echoed(node: &Bracha) -> bool {
    node.view().starts_with("echoed")
}

fn draw(node: &Bracha) -> Vec<Fact> {
    if lies(node) {
        return vec![Fact::role("liar"), Fact::value("says", "what it likes")];
    }
    let mut facts = vec![Fact::role(match (node.delivered(), node.ready()) {
        (Some(_), _) => "delivered",
        (None, Some(_)) => "ready",
        (None, None) if has_echoed(node) => "echoed",
        (None, None) => "knows nothing",
    })];
    let value = node.delivered().or(node.ready());
    facts.extend(value.map(|value| Fact::value("value", format!("{value:?}"))));
    facts
}

fn tell(moved: &Moved<'_, Bracha>) -> Option<String> {
    let (me, after) = (moved.node, moved.after);
    if lies(after) {
        let begins = moved.begins(lies);
        return Some(match moved.input {
            _ if begins => format!("{me} lies: it tells one node this and another that."),
            Input::Fire(Repeat) => format!("{me} repeats its lies."),
            Input::Deliver { from, .. } => format!("{me} does not care what {from} says."),
            _ => return None,
        });
    }
    Some(match moved.input {
        Input::Ask { request, .. } => {
            format!("A client has {me} broadcast {request:?}. It sends that to all.")
        }
        Input::Deliver { from, message } => heard(moved, *from, *message),
        Input::Fire(Repeat) => format!("{me} says all again, in case something was lost."),
        Input::Synced { .. } | Input::Lost { .. } => return None,
    })
}

fn heard(moved: &Moved<'_, Bracha>, from: NodeId, message: Message) -> String {
    let me = moved.node;
    let (heard, value) = match message {
        Message::Initial(value) => (format!("{me} gets {value:?} from {from}"), value),
        Message::Echo(value) => (format!("{me} hears that {from} was told {value:?}"), value),
        Message::Ready(value) => {
            (format!("{me} hears that {from} is ready to deliver {value:?}"), value)
        }
    };
    let becomes_ready = moved.begins(|node| node.ready().is_some());
    if moved.begins(|node| node.delivered().is_some()) {
        return format!(
            "{heard}. So many are ready now that all honest nodes will be: {me} delivers {value:?}."
        );
    }
    match message {
        Message::Initial(_) if moved.begins(has_echoed) => {
            format!("{heard}, and tells all others what it was told.")
        }
        Message::Echo(_) if becomes_ready => format!(
            "{heard}. So many were told the same that no other value can get as many: {me} is ready to deliver it."
        ),
        Message::Ready(_) if becomes_ready => {
            format!("{heard}. At least one of those who say so is honest, so {me} is ready too.")
        }
        _ => format!("{heard}."),
    }
}
