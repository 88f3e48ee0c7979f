//! The Byzantine generals in plain sentences, and as they are drawn.

use quorate_core::Input;
use quorate_protocols::bft::byzantine_generals::{General, Order, Timer};
use quorate_trace::Fact;

use crate::portrayal::{Moved, Portrayal, listed};

pub(super) const PORTRAYAL: Portrayal<General> = Portrayal::new(tell, draw);

fn draw(general: &General) -> Vec<Fact> {
    if general.is_traitor() {
        return vec![Fact::role("traitor")];
    }
    let count = |order| general.heard().filter(|it| *it == order).count();
    vec![
        Fact::role(general.decided().map_or("undecided".to_owned(), |order| format!("{order:?}s"))),
        Fact::value("reports of attack", count(Order::Attack)),
        Fact::value("reports of retreat", count(Order::Retreat)),
    ]
}

fn tell(moved: &Moved<'_, General>) -> Option<String> {
    let (me, after) = (moved.node, moved.after);
    let told = match moved.input {
        Input::Fire(Timer::Begin) => {
            return Some(match after.decided() {
                Some(order) => format!("{me}, the commander, orders all to {order:?}."),
                None => format!("{me}, the commander, is a traitor, and orders what it likes."),
            });
        }
        Input::Fire(Timer::Deadline) => format!("The time of a round is over at {me}."),
        Input::Deliver { from, message } => {
            format!("{me} hears {} from {from}.", listed(&message.reports))
        }
        Input::Ask { .. } | Input::Synced { .. } | Input::Lost { .. } => return None,
    };
    Some(match after.decided() {
        _ if after.closed() == moved.before.closed() => told,
        Some(order) => format!("{told} That ends the last round, and {me} decides to {order:?}."),
        None if moved.sent_to.is_empty() => told,
        None if after.is_traitor() => {
            format!("{told} {me} is a traitor, and relays what it likes.")
        }
        None => format!("{told} {me} tells the other lieutenants what it was told."),
    })
}
