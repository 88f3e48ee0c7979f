//! The steps of a snapshot in plain sentences, and what each node has recorded.

use quorate_core::{Input, NodeId};
use quorate_protocols::snapshot::bank::Payment;
use quorate_protocols::snapshot::chandy_lamport::{ChandyLamport, Item, Part, Request};
use quorate_sim::Describe;
use quorate_trace::Fact;

use crate::portrayal::{Moved, Portrayal};
use crate::rows::snapshot::payments;
use crate::simulation::printed;

pub(super) const PORTRAYAL: Portrayal<ChandyLamport> =
    Portrayal::new(tell, draw).described(describe);

fn describe() -> Describe<ChandyLamport> {
    Describe {
        request: |request| match request {
            Request::Pay(payment) => payments::told(payment).into(),
            Request::Snapshot => "take a snapshot".into(),
        },
        ..printed()
    }
}

fn draw(node: &ChandyLamport) -> Vec<Fact> {
    let newest = node.parts().values().next_back();
    let role = match newest.map(Part::is_complete) {
        None => "running",
        Some(false) => "recording",
        Some(true) => "has recorded",
    };
    let mut facts = vec![Fact::role(role), Fact::value("balance", node.account().balance())];
    if let Some(part) = newest {
        facts.push(Fact::value("recorded balance", part.account.balance()));
        facts.push(Fact::value("recorded in channels", part.money_in_flight()));
        facts.push(Fact::nodes("awaits markers of", part.awaited.iter().copied()));
    }
    facts
}

fn tell(moved: &Moved<'_, ChandyLamport>) -> Option<String> {
    let (me, balance) = (moved.node, moved.after.account().balance());
    Some(match moved.input {
        Input::Ask { request: Request::Snapshot, .. } => format!(
            "{me} begins a snapshot. It records its ${balance}, and sends a marker on each channel."
        ),
        Input::Ask { .. } if moved.before == moved.after => format!("{me} cannot pay so much."),
        Input::Ask { request: Request::Pay(payment), .. } => {
            format!("{me} pays ${} to {}, and has ${balance} left.", payment.amount, payment.to)
        }
        Input::Deliver { message, .. } if moved.before == moved.after => {
            format!("{me} has {message:?} already, and drops the copy.")
        }
        Input::Deliver { from, message }
            if moved.before.account() == moved.after.account()
                && moved.before.parts() == moved.after.parts() =>
        {
            format!("{me} holds {message:?} back until all that {from} sent earlier has come.")
        }
        Input::Deliver { from, message } => match message.item {
            Item::Payment(payment) => told_payment(moved, payment),
            Item::Marker(number) => told_marker(moved, *from, number)?,
        },
        Input::Fire(()) | Input::Synced { .. } | Input::Lost { .. } => return None,
    })
}

fn told_payment(moved: &Moved<'_, ChandyLamport>, payment: Payment) -> String {
    let (me, Payment { from, amount, .. }) = (moved.node, payment);
    if moved.after.parts().values().any(|part| part.in_flight.contains(&payment)) {
        format!("{me} gets ${amount} ahead of the marker of {from}, and records it as in flight.")
    } else {
        format!("{me} gets ${amount} from {from}.")
    }
}

fn told_marker(moved: &Moved<'_, ChandyLamport>, from: NodeId, number: u64) -> Option<String> {
    let (me, part) = (moved.node, moved.after.parts().get(&number)?);
    let (balance, in_flight) = (part.account.balance(), part.money_in_flight());
    Some(if !moved.before.parts().contains_key(&number) {
        format!("{me} gets its first marker. It records its ${balance}, and sends markers too.")
    } else if part.is_complete() {
        format!("{me} has all markers. Its part is ${balance}, and ${in_flight} in flight.")
    } else {
        format!("{me} gets the marker of {from}, and stops recording that channel.")
    })
}
