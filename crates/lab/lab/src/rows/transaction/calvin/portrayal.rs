//! The steps of Calvin in plain sentences, and its nodes as they are drawn.

use quorate_core::{Input, NodeId};
use quorate_protocols::transaction::calvin::{Calvin, Key, Message, Timer};
use quorate_trace::{Entry, Fact};

use crate::portrayal::{Moved, Portrayal, aligned, first};

pub(super) const PORTRAYAL: Portrayal<Calvin> =
    Portrayal::new(tell, draw).pictured(|_| aligned("", "moved the money", "changed nothing"));

fn draw(node: &Calvin) -> Vec<Fact> {
    let role = match (node.collected(), node.results().is_empty()) {
        (0, true) => "idle",
        (0, false) => "has carried out",
        _ => "collects transactions",
    };
    let mut facts = vec![Fact::Role(role.to_owned())];
    let balances = node.balances().iter().map(|(Key(key), balance)| {
        let name = if *key == 1 { "account 1" } else { "another account" };
        Fact::value(name, balance)
    });
    facts.extend(first(2, balances));
    let results = node.results().iter().map(|(position, is_moved)| Entry {
        text: format!("{position:?}"),
        group: position.sequencer as u64 + 1,
        is_firm: *is_moved,
    });
    facts.push(Fact::newest("carried out", 1, results.collect()));
    facts
}

fn tell(moved: &Moved<'_, Calvin>) -> Option<String> {
    let me = moved.node;
    let done = carried_out(moved);
    match moved.input {
        Input::Ask { request, .. } => Some(format!(
            "A client wants to move a unit from {:?} to {:?}. {me} keeps that for the batch of this epoch.",
            request.from, request.to
        )),
        Input::Fire(Timer::Epoch) => {
            Some(format!("The epoch ends. {me} logs its batch, and sends it to all nodes.{done}"))
        }
        Input::Fire(Timer::Retry) => Some(format!("{me} repeats what was not answered.")),
        Input::Deliver { from, message } => told_message(moved, *from, message, &done),
        Input::Synced { .. } | Input::Lost { .. } => None,
    }
}

/// The transactions in which a node has done its part in this step.
fn carried_out(moved: &Moved<'_, Calvin>) -> String {
    let before = moved.before.results();
    let new = moved.after.results().iter().filter(|(position, _)| !before.contains_key(position));
    let told = new.map(|(position, is_moved)| match is_moved {
        true => format!(" It does its part in {position:?}."),
        false => format!(" In {position:?} there is nothing to move."),
    });
    told.collect()
}

fn told_message(
    moved: &Moved<'_, Calvin>,
    from: NodeId,
    message: &Message,
    done: &str,
) -> Option<String> {
    let me = moved.node;
    Some(match message {
        Message::Batch(batch) => {
            let (epoch, count) = (batch.epoch, batch.transfers.len());
            let plural = if count == 1 { "" } else { "s" };
            let batches = |node: &Calvin| node.log().count();
            let is_own = batches(moved.after) > batches(moved.before) + 1;
            let own =
                if is_own { " It ends the epoch as well, and sends its own batch." } else { "" };
            format!(
                "{me} logs the batch of {from} for epoch {epoch}, with {count} transaction{plural}.{own}{done}"
            )
        }
        Message::Logged(epoch) => format!("{me} hears that {from} has its batch of epoch {epoch}."),
        Message::Read(position, _) => {
            format!("{me} learns what {from} has read for {position:?}.{done}")
        }
        Message::AskRead(position) => {
            format!("{from} asks {me} what it has read for {position:?}.")
        }
    })
}
