//! Transactions with TrueTime in plain sentences, and their coordinators as they are drawn.

use quorate_core::Input;
use quorate_protocols::clock::truetime::{Message, Timer, Transaction, TrueTime};
use quorate_sim::Describe;
use quorate_trace::portrait::ENTRIES_MAX;
use quorate_trace::{Entry, Fact, Shape};

use crate::portrayal::{Moved, Pictured, Portrayal};
use crate::rows::clock::uncertainty::interval;
use crate::simulation::printed;

pub(super) const PORTRAYAL: Portrayal<TrueTime> =
    Portrayal::new(tell, draw).described(describe).pictured(picture);

fn describe() -> Describe<TrueTime> {
    Describe {
        request: |_| "begin a transaction".into(),
        response: |committed| format!("committed at {:?}", committed.0).into(),
        ..printed()
    }
}

fn draw(node: &TrueTime) -> Vec<Fact> {
    let transactions = node.transactions().values();
    let role = match transactions.clone().any(|it| it.took_ms.is_none()) {
        true => "commit wait",
        false if node.transactions().is_empty() => "idle",
        false => "committed",
    };
    let entry = |it: &Transaction| Entry {
        text: format!("{:?}", it.timestamp),
        group: 0,
        is_firm: it.took_ms.is_some(),
    };
    vec![Fact::role(role), Fact::newest("at", 1, transactions.map(entry).collect())]
}

fn picture(node: &Pictured<'_, TrueTime>) -> Vec<Shape> {
    let newest = node.state.transactions().values().rev().take(ENTRIES_MAX);
    let stamps = newest.map(|it| Shape::Stamp {
        name: "commit",
        at: it.timestamp.0,
        is_firm: it.took_ms.is_some(),
    });
    stamps.chain([interval(node.state.clock(), node.config.epsilon_ms)]).collect()
}

fn tell(moved: &Moved<'_, TrueTime>) -> Option<String> {
    let (me, before, after) = (moved.node, moved.before, moved.after);
    let committed = after.transactions().iter().find_map(|(number, it)| {
        let was_open = before.transactions().get(number).is_none_or(|it| it.took_ms.is_none());
        Some((it, it.took_ms.filter(|_| was_open)?))
    });
    if let Some((transaction, took)) = committed {
        return Some(format!(
            "{me} commits the transaction of {:?} after {took} ms: others have a copy, and that time has certainly passed.",
            transaction.timestamp
        ));
    }
    Some(match moved.input {
        Input::Ask { .. } => format!(
            "A client begins a transaction at {me}, whose clock shows {:?}. It takes {:?} as the timestamp, the latest that it may be now.",
            before.clock(),
            after.transactions().values().next_back()?.timestamp
        ),
        Input::Deliver { from, message: Message::Write(_, at) } => {
            format!("{me} keeps a copy of what {from} writes at {at:?}.")
        }
        Input::Deliver { from, message: Message::Written(_) } => {
            format!("{me} hears that {from} has a copy.")
        }
        Input::Fire(Timer::Retry) => {
            format!("{me} sends its writes again to those that have not answered.")
        }
        Input::Fire(Timer::Tick) | Input::Synced { .. } | Input::Lost { .. } => return None,
    })
}
