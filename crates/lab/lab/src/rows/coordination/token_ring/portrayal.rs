//! A token that goes round in plain sentences, and the nodes of its ring as they are drawn.

use quorate_core::Input;
use quorate_protocols::coordination::token_ring::{Timer, Token, TokenRing};
use quorate_trace::Fact;

use crate::portrayal::{Moved, Portrayal};

pub(super) const PORTRAYAL: Portrayal<TokenRing> = Portrayal::new(tell, draw);

fn draw(node: &TokenRing) -> Vec<Fact> {
    vec![Fact::role(match (node.is_inside(), node.wants()) {
        (true, _) => "inside",
        (false, true) => "waits",
        (false, false) => "outside",
    })]
}

fn tell(moved: &Moved<'_, TokenRing>) -> Option<String> {
    let (me, next) = (moved.node, moved.receivers());
    let enters = moved.begins(TokenRing::is_inside);
    Some(match moved.input {
        Input::Ask { .. } => format!("{me} wants to enter, and waits for the token."),
        Input::Fire(Timer::Make) if enters => format!("{me} makes a token, and enters with it."),
        Input::Fire(Timer::Make) => format!("{me} makes a token, and sends it to {next}."),
        Input::Fire(Timer::Leave) if moved.sent_to.is_empty() => format!("{me} leaves."),
        Input::Fire(Timer::Leave) => format!("{me} leaves, and passes the token on to {next}."),
        Input::Deliver { message: Token, .. } if enters => {
            format!("{me} has the token, so it may enter, and does.")
        }
        Input::Deliver { message: Token, .. } if moved.sent_to.is_empty() => {
            format!("{me} has the token, and keeps it.")
        }
        Input::Deliver { message: Token, .. } => {
            format!("{me} has the token, does not need it, and passes it on to {next}.")
        }
        Input::Synced { .. } | Input::Lost { .. } => return None,
    })
}
