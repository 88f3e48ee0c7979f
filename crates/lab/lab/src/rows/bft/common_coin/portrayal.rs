//! Agreement with a common coin in plain sentences, and its nodes as they are drawn.

use quorate_core::Input;
use quorate_protocols::bft::common_coin::{CommonCoin, Message, Seen, Timer, Word};
use quorate_trace::Fact;

use crate::portrayal::{Moved, Portrayal, listed};

pub(super) const PORTRAYAL: Portrayal<CommonCoin> = Portrayal::new(tell, draw);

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
