//! SWIM in plain sentences, and its members as they are drawn.

use quorate_core::{Input, NodeId, SortedMap};
use quorate_protocols::detector::swim::{Message, Opinion, Purpose, Swim, Timer};
use quorate_trace::Fact;

use crate::portrayal::{Moved, Portrayal};

pub(super) const PORTRAYAL: Portrayal<Swim> = Portrayal::new(tell, draw);

fn of(swim: &Swim, wanted: Opinion) -> Vec<NodeId> {
    let known = swim.known().filter(|(_, opinion, _)| *opinion == wanted);
    known.map(|(node, ..)| node).collect()
}

fn draw(swim: &Swim) -> Vec<Fact> {
    let (suspects, down) = (of(swim, Opinion::Suspect), of(swim, Opinion::Confirmed));
    let role = match (suspects.is_empty(), down.is_empty()) {
        (true, true) => "trusts all",
        (false, _) => "suspects",
        (true, false) => "knows who is down",
    };
    let mut facts = vec![Fact::role(role)];
    if !suspects.is_empty() {
        facts.push(Fact::nodes("perhaps down:", suspects));
    }
    if !down.is_empty() {
        facts.push(Fact::nodes("down:", down));
    }
    if swim.incarnation().0 > 0 {
        facts.push(Fact::value("has contradicted", format!("{} times", swim.incarnation().0)));
    }
    facts
}

fn tell(moved: &Moved<'_, Swim>) -> Option<String> {
    let (me, to) = (moved.node, moved.receivers());
    let news = news(moved);
    let told = match moved.input {
        Input::Fire(Timer::Period) => {
            format!("{me} begins a round of its own, and asks {to} whether it is there.")
        }
        Input::Fire(Timer::ReplyTimeout) if moved.sent_to.is_empty() => return None,
        Input::Fire(Timer::ReplyTimeout) => {
            format!(
                "{me} has no answer. Perhaps only its link is bad, so it asks {to} to try as well."
            )
        }
        Input::Deliver { from, message } => heard(me, *from, message),
        Input::Ask { .. } | Input::Synced { .. } | Input::Lost { .. } => return None,
    };
    Some(format!("{told}{news}"))
}

fn heard(me: NodeId, from: NodeId, message: &Message) -> String {
    match message.purpose {
        Purpose::Ping(_) => format!("{from} asks {me} whether it is there. It says yes."),
        Purpose::PingReq(_, target) => {
            format!("{from} has no answer of {target}, and asks {me} to try.")
        }
        Purpose::Ack(_) => format!("{me} learns by {from} that the node it asked for is there."),
    }
}

/// What a member has come to believe of others, and of itself.
fn news(moved: &Moved<'_, Swim>) -> String {
    let me = moved.node;
    let opinions = |swim: &Swim| -> SortedMap<NodeId, Opinion> {
        swim.known().map(|(node, opinion, _)| (node, opinion)).collect()
    };
    let (before, after) = (opinions(moved.before), opinions(moved.after));
    let mut text = String::new();
    for (node, opinion) in after {
        if before.get(&node).copied().unwrap_or(Opinion::Alive) == opinion {
            continue;
        }
        text += &match opinion {
            Opinion::Alive => format!(" {me} believes again that {node} is up."),
            Opinion::Suspect => {
                format!(" {me} suspects {node} now, which has some time to refute that.")
            }
            Opinion::Confirmed => format!(" {me} takes {node} to be down: no refutation came."),
        };
    }
    if moved.after.incarnation() > moved.before.incarnation() {
        text += &format!(" {me} hears that it is suspected itself, and refutes that.");
    }
    text
}
