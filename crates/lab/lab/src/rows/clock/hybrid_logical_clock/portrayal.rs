//! Events with hybrid stamps in plain sentences, and the clocks as they are drawn.

use quorate_core::Input;
use quorate_protocols::clock::hybrid_logical_clock::{Event, Hybrid, Request};
use quorate_sim::Describe;
use quorate_trace::{Entry, Fact, Label};

use crate::portrayal::{Moved, Portrayal};
use crate::simulation::printed;

pub(super) const PORTRAYAL: Portrayal<Hybrid> = Portrayal::new(tell, draw).described(describe);

fn describe() -> Describe<Hybrid> {
    Describe {
        message: |message| Label::of_kind("event", &format!("{message:?}")),
        request: |request| match request {
            Request::Tell => "something happens; tell all".into(),
            Request::SetBack(by) => format!("set the clock back by {by} ms").into(),
        },
        response: |stamp| format!("stamp {stamp:?}").into(),
        ..printed()
    }
}

fn draw(node: &Hybrid) -> Vec<Fact> {
    let Some(newest) = node.events().last() else { return vec![Fact::role("nothing yet")] };
    let count = |event: &Event| Entry::firm(format!("{:?}", event.stamp), event.stamp.physical.0);
    // Stamps are long: two of them fill a card.
    let recent = node.events().len().saturating_sub(2);
    let stamps = node.events()[recent..].iter().map(count).collect();
    vec![
        Fact::value("its clock said", newest.reading.0),
        Fact::newest("stamps", recent as u64 + 1, stamps),
    ]
}

fn tell(moved: &Moved<'_, Hybrid>) -> Option<String> {
    let me = moved.node;
    let newest = || moved.after.events().last();
    Some(match moved.input {
        Input::Ask { request: Request::Tell, .. } => {
            format!("Something happens at {me}, and the others are told. {}", why(newest()?))
        }
        Input::Ask { request: Request::SetBack(by), .. } => {
            format!("The clock of {me} is set back by {by} ms. Its stamps must go on rising.")
        }
        Input::Deliver { from, message } => {
            format!("{me} hears of the event {:?} of {from}. {}", message.stamp, why(newest()?))
        }
        Input::Fire(_) | Input::Synced { .. } | Input::Lost { .. } => return None,
    })
}

/// Why an event has its stamp.
fn why(event: &Event) -> String {
    let Event { stamp, reading, .. } = event;
    if stamp.physical == *reading {
        let again = if stamp.counter == 0 { "" } else { ", as at the event before, so it counts" };
        return format!("Its clock says {}{again}: the stamp is {stamp:?}.", reading.0);
    }
    format!(
        "Its clock says only {}, but it knows of {}. So it stays there, and counts: the stamp is {stamp:?}.",
        reading.0, stamp.physical.0
    )
}
