//! A chat with vector clocks in plain sentences, and its members as they are drawn.

use quorate_core::Input;
use quorate_protocols::clock::vector_clock::{ChatLine, Message, Vector, VectorClock};
use quorate_sim::Describe;
use quorate_trace::{Entry, Fact, Label};

use crate::portrayal::{Moved, Portrayal, listed};
use crate::simulation::printed;

pub(super) const PORTRAYAL: Portrayal<VectorClock> = Portrayal::new(tell, draw).described(describe);

fn describe() -> Describe<VectorClock> {
    Describe {
        message: |message| Label::of_kind("line", &format!("{message:?}")),
        request: |_| "say something".into(),
        response: |vector| format!("said at {}", plain(vector)).into(),
        ..printed()
    }
}

/// A vector without its brackets.
fn plain(vector: &Vector) -> String {
    let printed = format!("{vector:?}");
    let numbers = printed.trim_matches(['⟨', '⟩']);
    if numbers.is_empty() { "nothing".to_owned() } else { numbers.to_owned() }
}

fn draw(node: &VectorClock) -> Vec<Fact> {
    let Some(newest) = node.events().last() else { return vec![Fact::role("silent")] };
    let lines = node.events().iter().map(|event| Entry::firm(event.line.number, event.line.by.0));
    let mut facts = vec![
        Fact::value("counts", plain(&newest.vector)),
        Fact::newest("lines", 1, lines.collect()),
    ];
    let concurrent = concurrent(node, newest.line, &newest.said);
    if !concurrent.is_empty() {
        facts.push(Fact::value("unaware of", listed(concurrent)));
    }
    facts
}

/// The lines that were said neither before nor after another.
fn concurrent(node: &VectorClock, line: ChatLine, said: &Vector) -> Vec<ChatLine> {
    let others = node.lines().into_iter().filter(|(other, _)| *other != line);
    others.filter(|(_, other)| other.is_concurrent_with(said)).map(|(other, _)| other).collect()
}

fn tell(moved: &Moved<'_, VectorClock>) -> Option<String> {
    let me = moved.node;
    let newest = moved.after.events().last()?;
    Some(match moved.input {
        Input::Ask { .. } => format!(
            "{me} says its line {}. It counts that in its own entry, and sends all of its counts with the line: {}.",
            newest.line.number,
            plain(&newest.vector)
        ),
        Input::Deliver { from, message: Message { line, vector, .. } } => {
            let heard = format!("{me} hears line {} of {from}", line.number);
            match concurrent(moved.after, *line, vector).as_slice() {
                [] => format!("{heard}. Its counts show which lines {from} had heard before."),
                unaware => format!(
                    "{heard}. It was said without knowledge of {}, and the other way round: they are concurrent.",
                    listed(unaware)
                ),
            }
        }
        Input::Fire(()) | Input::Synced { .. } | Input::Lost { .. } => return None,
    })
}
