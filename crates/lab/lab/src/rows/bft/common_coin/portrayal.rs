//! Agreement with a common coin in plain sentences, and its nodes as they are drawn.

use quorate_core::{Input, NodeId};
use quorate_protocols::bft::common_coin::{CommonCoin, Message, Seen, Timer, Word};
use quorate_sim::Describe;
use quorate_trace::{Fact, Shape};

use crate::portrayal::{Moved, Pictured, Portrayal, listed};
use crate::simulation::printed;

pub(super) const PORTRAYAL: Portrayal<CommonCoin> =
    Portrayal::new(tell, draw).described(describe).pictured(picture);

fn describe() -> Describe<CommonCoin> {
    Describe {
        message: |it| (printed::<CommonCoin>().message)(it).carrying(&value(*it)),
        ..printed()
    }
}

fn draw(node: &CommonCoin) -> Vec<Fact> {
    let Some(voter) = node.correct() else { return vec![Fact::role("liar")] };
    let role = voter.decided().map_or("undecided".to_owned(), |bit| format!("decided {bit:?}"));
    let mut facts = vec![Fact::role(role), Fact::value("round", voter.round())];
    facts.extend(voter.last().map(|(coin, _)| Fact::value("last coin", format!("{coin:?}"))));
    facts.extend((node.held() > 0).then(|| Fact::value("held back", node.held())));
    facts
}

fn named(message: Message) -> String {
    match message {
        Message::Round(round, word) => match word {
            Word::Estimate(bit) => format!("the estimate {bit:?} of round {round}"),
            Word::Vote(bit) => format!("a vote for {bit:?} in round {round}"),
            Word::Confirm(seen) => format!("a confirmation of {seen:?} in round {round}"),
            Word::Share => format!("a share of the coin of round {round}"),
        },
        Message::Decided(bit) => format!("the decision {bit:?}"),
    }
}

/// Estimates, votes and confirmations. The shares of the coin carry no value, and are left out.
fn picture(node: &Pictured<'_, CommonCoin>) -> Vec<Shape> {
    let (nodes, f) = (node.config.nodes.len(), node.config.f());
    let counted = node.fresh(|state| {
        let heard = state.correct().into_iter().flat_map(|voter| voter.heard());
        heard.flat_map(|(message, nodes)| nodes.iter().map(move |from| (*message, *from))).collect()
    });
    let shape = |(message, voter): (Message, NodeId)| {
        let Message::Round(round, word) = message else { return None };
        let (phase, name, needed) = match word {
            Word::Estimate(_) => (0, "estimates", 2 * f + 1),
            Word::Vote(_) => (1, "votes", nodes - f),
            Word::Confirm(_) => (2, "confirmations", nodes - f),
            Word::Share => return None,
        };
        let step = format!("{name} in round {round}");
        Some(Shape::vote(step, [round.into(), phase, 0], value(message), voter, needed))
    };
    counted.into_iter().filter_map(shape).collect()
}

fn value(message: Message) -> String {
    match message {
        Message::Round(_, Word::Estimate(bit) | Word::Vote(bit)) | Message::Decided(bit) => {
            format!("{bit:?}")
        }
        Message::Round(_, Word::Confirm(seen)) => format!("{seen:?}"),
        Message::Round(_, Word::Share) => String::new(),
    }
}

fn tell(moved: &Moved<'_, CommonCoin>) -> Option<String> {
    let me = moved.node;
    let (Some(before), Some(after)) = (moved.before.correct(), moved.after.correct()) else {
        let deed = if moved.sent_to.is_empty() { "waits" } else { "contradicts itself" };
        return Some(format!("{me} is Byzantine, and {deed}."));
    };
    let mut text = match moved.input {
        Input::Deliver { from, message } if moved.after.held() > moved.before.held() => {
            format!("The scheduler holds back {} from {from} to {me}.", named(*message))
        }
        Input::Deliver { from, message } => format!("{me} gets {} from {from}.", named(*message)),
        Input::Fire(Timer::Resend) => format!("{me} repeats what it has said."),
        Input::Fire(Timer::Relent) => {
            format!("The scheduler must deliver what it has kept from {me}.")
        }
        Input::Ask { .. } | Input::Synced { .. } | Input::Lost { .. } => return None,
    };
    if let Some((coin, seen)) = after.last().filter(|_| after.round() > before.round()) {
        text += &match seen {
            Seen::Both => format!(" {me} has seen both bits, and takes the coin, {coin:?}."),
            Seen::Only(bit) => {
                format!(" The coin is {coin:?}. {me} has seen only {bit:?}, and keeps it.")
            }
        };
    } else if after.said().len() > before.said().len() {
        text += &format!(" {me} sends {}.", listed(after.said().difference(before.said())));
    }
    if let (None, Some(bit)) = (before.decided(), after.decided()) {
        text += &format!(" {me} decides {bit:?}.");
    }
    Some(text)
}
