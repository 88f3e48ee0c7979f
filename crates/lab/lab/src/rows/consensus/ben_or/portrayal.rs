//! Ben-Or's rounds in plain sentences, and its nodes as they are drawn; with a scheduler, as in the row `flp`, as well.

use quorate_core::{Input, NodeId};
use quorate_protocols::consensus::ben_or::{Bit, Message, Phase, Stage};
use quorate_protocols::consensus::flp::{Scheduled, Timer};
use quorate_sim::Describe;
use quorate_trace::{Fact, Label};

use crate::portrayal::{Moved, Portrayal};
use crate::simulation::printed;

pub(crate) const PORTRAYAL: Portrayal<Scheduled> = Portrayal::new(tell, draw).described(describe);

fn describe() -> Describe<Scheduled> {
    Describe {
        message: |message| {
            let kind = match message {
                Message::Vote(Stage { phase: Phase::Report, .. }, _) => "report",
                Message::Vote(..) => "proposal",
                Message::Missing(_) => "missing votes?",
                Message::Decided(_) => "decided",
            };
            Label::of_kind(kind, &format!("{message:?}"))
        },
        request: |bit| format!("propose {bit:?}").into(),
        response: |bit| format!("{bit:?} is decided").into(),
        ..printed()
    }
}

fn word(vote: Option<Bit>) -> String {
    vote.map_or_else(|| "neither value".to_owned(), |bit| format!("{bit:?}"))
}

fn draw(node: &Scheduled) -> Vec<Fact> {
    let process = node.process();
    if let Some(bit) = process.decided() {
        return vec![Fact::role("decided"), Fact::value("value", format!("{bit:?}"))];
    }
    let Some(stage) = process.stage() else { return vec![Fact::role("idle")] };
    let role = match stage.phase {
        Phase::Report => "reports",
        Phase::Propose => "proposes",
    };
    vec![
        Fact::role(role),
        Fact::value("round", stage.round),
        Fact::value(role, word(process.vote())),
    ]
}

fn tell(moved: &Moved<'_, Scheduled>) -> Option<String> {
    let me = moved.node;
    let rest = progress(moved);
    Some(match moved.input {
        Input::Ask { request, .. } => format!("A client proposes {request:?} to {me}.{rest}"),
        Input::Fire(Timer::Process(_)) => format!("{me} lacks votes, and asks for them.{rest}"),
        Input::Fire(Timer::Relent) => {
            format!("The scheduler lets go of the votes that it has held back from {me}.{rest}")
        }
        Input::Deliver { from, message } => heard(moved, *from, *message, &rest),
        Input::Synced { .. } | Input::Lost { .. } => return None,
    })
}

fn heard(moved: &Moved<'_, Scheduled>, from: NodeId, message: Message, rest: &str) -> String {
    let me = moved.node;
    match message {
        Message::Vote(Stage { phase: Phase::Report, .. }, bit) => {
            format!("{from} reports {} to {me}.{rest}", word(bit))
        }
        Message::Vote(_, bit) => format!("{from} proposes {} to {me}.{rest}", word(bit)),
        Message::Missing(_) => format!("{from} lacks votes, and asks {me} for its own."),
        Message::Decided(bit) if rest.is_empty() => {
            format!("{me} hears from {from} that {bit:?} is decided, which it knows.")
        }
        Message::Decided(bit) => format!("{me} learns from {from} that {bit:?} is decided."),
    }
}

/// Where a step has brought a node; empty if it is where it was.
fn progress(moved: &Moved<'_, Scheduled>) -> String {
    let (me, before, after) = (moved.node, moved.before.process(), moved.after.process());
    if let (None, Some(bit)) = (before.decided(), after.decided()) {
        return format!(
            " So many propose that now that no other value can come up: {me} decides {bit:?}."
        );
    }
    let Some(stage) = after.stage().filter(|stage| before.stage() != Some(*stage)) else {
        return String::new();
    };
    match (stage.phase, after.vote()) {
        (Phase::Propose, Some(bit)) => {
            format!(" More than half of all nodes report {bit:?}, so {me} proposes it.")
        }
        (Phase::Propose, None) => {
            format!(" No value has more than half of the reports, so {me} proposes neither.")
        }
        (Phase::Report, bit) if stage.round == 1 => {
            format!(" It reports {} to all.", word(bit))
        }
        (Phase::Report, bit) => format!(
            " That was not enough to decide, so {me} begins round {} with {}.",
            stage.round,
            word(bit)
        ),
    }
}
