//! A double barrier in plain sentences, and its nodes as they are drawn.

use quorate_core::{Input, NodeId, Protocol};
use quorate_protocols::coordination::barrier::{Barrier, Door, Message, Phase, Timer, Verdict};
use quorate_sim::Describe;
use quorate_trace::Fact;

use crate::portrayal::{Moved, Portrayal};
use crate::simulation::printed;

pub(super) const PORTRAYAL: Portrayal<Barrier> = Portrayal::new(tell, draw).described(describe);

fn describe() -> Describe<Barrier> {
    Describe {
        request: |()| "meet the others".into(),
        response: |verdict| match verdict {
            Verdict::Open => "all were there".into(),
            Verdict::Broken => "some did not come".into(),
        },
        ..printed()
    }
}

fn door(Door { round, is_exit }: Door) -> String {
    format!("{} of round {round}", if is_exit { "exit" } else { "entry" })
}

/// How many the counter has counted at which door.
fn counted(node: &Barrier) -> Option<String> {
    let view = node.view();
    let (count, at) = view.strip_prefix("counting ")?.split_once(" at ")?;
    let at = at.replace("entry", "entry ").replace("exit", "exit ");
    Some(format!("{count} at {at}"))
}

fn draw(node: &Barrier) -> Vec<Fact> {
    let role = match node.place() {
        _ if counted(node).is_some() => "counter",
        Phase::Outside => "outside",
        Phase::At(Door { is_exit: false, .. }) => "waits to enter",
        Phase::At(_) => "waits to leave",
        Phase::Inside(_) => "inside",
    };
    let mut facts = vec![Fact::role(role)];
    facts.extend(counted(node).map(|count| Fact::value("there are", count)));
    if let Phase::At(Door { round, .. }) | Phase::Inside(round) = node.place() {
        facts.push(Fact::value("round", round));
    }
    facts
}

fn tell(moved: &Moved<'_, Barrier>) -> Option<String> {
    let me = moved.node;
    Some(match moved.input {
        Input::Ask { .. } => match moved.after.place() {
            Phase::At(at) if moved.before.place() == Phase::Outside => {
                format!("{me} comes to the {}, and waits there for the others.", door(at))
            }
            _ => format!("A client wants {me} to meet the others once more, later."),
        },
        Input::Fire(Timer::GiveUp) => {
            format!("Some have not come in time. {me} tells all that this door stays shut.")
        }
        Input::Fire(Timer::Retry) => {
            format!("{me} has heard nothing, and says again that it is there.")
        }
        Input::Fire(Timer::Done) => {
            format!("{me} has done its work, and waits at the exit for the others.")
        }
        Input::Deliver { from, message: Message::Arrive(at) } => arrived(moved, *from, *at),
        Input::Deliver { message: Message::Decided(at, verdict), .. } => {
            if moved.before.place() != Phase::At(*at) {
                return Some(format!("{me} knows that already."));
            }
            match (verdict, at.is_exit) {
                (Verdict::Open, false) => format!("All are there, so {me} goes in."),
                (Verdict::Open, true) => format!("All are done, so {me} goes out."),
                (Verdict::Broken, _) => {
                    format!("{me} hears that some did not come, and goes away.")
                }
            }
        }
        Input::Synced { .. } | Input::Lost { .. } => return None,
    })
}

fn arrived(moved: &Moved<'_, Barrier>, from: NodeId, at: Door) -> String {
    let me = moved.node;
    match (counted(moved.before), counted(moved.after)) {
        (before, Some(after)) if before.as_ref() != Some(&after) => {
            format!("{me} counts {from} at the {}. Not all are there yet.", door(at))
        }
        (Some(_), None) => {
            format!("{from} is the last to come to the {}. {me} opens it for all.", door(at))
        }
        _ => format!("{from} says that it is at the {}, which {me} knows.", door(at)),
    }
}
