//! The Byzantine generals in plain sentences, and as they are drawn.

use quorate_core::{Input, NodeId, SortedSet};
use quorate_protocols::bft::byzantine_generals::{General, Order, Report, Timer};
use quorate_sim::Describe;
use quorate_trace::{Fact, Shape, named};

use crate::portrayal::{Moved, Pictured, Portrayal, listed};
use crate::simulation::printed;

pub(super) const PORTRAYAL: Portrayal<General> =
    Portrayal::new(tell, draw).described(describe).pictured(picture);

fn describe() -> Describe<General> {
    Describe {
        message: |message| {
            let orders: SortedSet<Order> = message.reports.iter().map(Report::order).collect();
            let value = if orders.is_empty() { String::new() } else { listed(orders) };
            (printed::<General>().message)(message).carrying(&value)
        },
        ..printed()
    }
}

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

/// What each loyal general has been told. The order and its first relays stand together, since a lieutenant takes their majority.
fn picture(node: &Pictured<'_, General>) -> Vec<Shape> {
    let report = |(path, order): &(Vec<NodeId>, Order)| {
        let (voter, earlier) = path.split_last()?;
        let step = match earlier {
            [] | [_] => "the commander's order, as each general tells it".to_owned(),
            [_, relays @ ..] => {
                format!("the order by way of {}, as the others tell it", named(relays))
            }
        };
        let order_of_steps = [earlier.len().max(1) as u64, earlier.get(1).map_or(0, |it| it.0), 0];
        Some(Shape::vote(step, order_of_steps, format!("{order:?}"), *voter, 0))
    };
    let reports = node.fresh(|general| general.reports().iter().collect());
    reports.into_iter().filter_map(report).collect()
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
