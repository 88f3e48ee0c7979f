//! Retries, breakers and bulkheads in plain sentences, and their nodes as they are drawn: servers and callers.

use quorate_core::{Input, NodeId};
use quorate_protocols::system::resilience::{Breaker, Message, Outcome, Phase, Resilience, Timer};
use quorate_sim::Describe;
use quorate_trace::Fact;

use super::watched::Watched;
use crate::portrayal::{Moved, Portrayal};
use crate::simulation::printed;

pub(super) const PORTRAYAL: Portrayal<Watched> = Portrayal::new(tell, draw).described(describe);

fn describe() -> Describe<Watched> {
    Describe {
        request: |request| format!("call {}", request.call).into(),
        response: |outcome| match outcome {
            Outcome::Succeeded => "succeeded".into(),
            Outcome::TimedOut => "timed out".into(),
            Outcome::Rejected => "rejected".into(),
        },
        ..printed()
    }
}

/// The servers whose breakers are not closed.
fn tripped(caller: &Resilience) -> Vec<NodeId> {
    let tripped = caller.breakers().iter().filter(|(_, it)| !matches!(it, Breaker::Closed(_)));
    tripped.map(|(server, _)| *server).collect()
}

fn draw(Watched { node, .. }: &Watched) -> Vec<Fact> {
    if node.breakers().is_empty() {
        return vec![Fact::role("server"), Fact::value("queue", node.queued())];
    }
    let calls = Fact::value("calls", node.calls().len());
    vec![Fact::role("caller"), calls, Fact::nodes("breakers not closed", tripped(node))]
}

fn tell(moved: &Moved<'_, Watched>) -> Option<String> {
    let (me, before, after) = (moved.node, &moved.before.node, &moved.after.node);
    let attempt = |number: &u32| match after.calls().get(number) {
        Some(call) => {
            format!(
                "{me} sends attempt {} of call {number} to {}.",
                call.attempts,
                moved.receivers()
            )
        }
        None => format!("{me} rejects call {number}: breakers and bulkheads let nothing pass."),
    };
    let mut sentence = match moved.input {
        Input::Ask { request, .. } => attempt(&request.call),
        Input::Fire(Timer::Backoff(number)) => attempt(number),
        Input::Fire(Timer::Timeout(number)) => match after.calls().get(number).map(|it| it.phase) {
            Some(Phase::Pauses(pause)) => {
                format!("Call {number} times out. {me} will retry in {} ms.", pause.as_millis())
            }
            _ => format!("Call {number} times out, and {me} gives it up."),
        },
        Input::Fire(Timer::CoolDown(server)) => {
            format!("The breaker of {me} for {server} is half open: one probe may pass.")
        }
        Input::Fire(Timer::Work) => {
            let (number, attempt) = after.executed()?;
            format!("{me} has executed attempt {attempt} of call {number}, and replies.")
        }
        Input::Deliver { message: Message::Call(number, _), .. } => {
            format!("Call {number} is number {} in the queue of {me}.", after.queued())
        }
        Input::Deliver { message: Message::Reply(number, _), .. } if before == after => {
            format!("{me} no longer waits for this reply to call {number}. That work was wasted.")
        }
        Input::Deliver { message: Message::Reply(number, _), .. } => {
            format!("Call {number} of {me} succeeds.")
        }
        Input::Synced { .. } | Input::Lost { .. } => return None,
    };
    for ((server, was), is) in before.breakers().iter().zip(after.breakers().values()) {
        match (was, is) {
            (Breaker::Probing(_), Breaker::Closed(_)) => {
                sentence += &format!(" The breaker for {server} closes.");
            }
            (Breaker::Closed(_) | Breaker::Probing(_), Breaker::Open) => {
                sentence += &format!(" The breaker for {server} opens.");
            }
            _ => {}
        }
    }
    Some(sentence)
}
