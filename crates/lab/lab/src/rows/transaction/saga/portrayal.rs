//! The steps of sagas in plain sentences, and their nodes as they are drawn.

use quorate_core::{Input, NodeId};
use quorate_protocols::transaction::saga::{Message, Outcome, Phase, Saga, Status, Step};
use quorate_trace::{Entry, Fact};

use crate::portrayal::{Moved, Portrayal};

pub(super) const PORTRAYAL: Portrayal<Saga> = Portrayal::new(tell, draw);

fn draw(node: &Saga) -> Vec<Fact> {
    let newest = node.sagas().values().next_back();
    let role = match newest.map(|saga| saga.phase) {
        Some(Phase::Forward(_)) => "orchestrator, going forward",
        Some(Phase::Back(_)) => "orchestrator, compensating",
        Some(Phase::Ended(Outcome::Completed)) => "orchestrator, has completed",
        Some(Phase::Ended(Outcome::Compensated)) => "orchestrator, has compensated",
        None if node.steps().is_empty() => "idle",
        None => "participant",
    };
    let mut facts = vec![Fact::Role(role.to_owned())];
    if let Some(saga) = newest {
        let count = match saga.phase {
            Phase::Forward(count) | Phase::Back(count) => count,
            Phase::Ended(Outcome::Completed) => saga.steps.len(),
            Phase::Ended(Outcome::Compensated) => 0,
        };
        let value = format!("{count} of {}", saga.steps.len());
        facts.push(Fact::Value { name: "steps in effect", value });
    }
    if !node.steps().is_empty() {
        facts.push(Fact::Value { name: "units taken", value: node.taken().to_string() });
        let entry = |(step, status): (&Step, &Status)| Entry {
            text: match status {
                Status::Done => format!("{:?}", step.0),
                Status::Refused => "no".to_owned(),
                Status::Compensated => "undone".to_owned(),
            },
            group: step.0.of.0,
            is_firm: *status == Status::Done,
        };
        facts.push(Fact::newest("asked for by", 1, node.steps().iter().map(entry).collect()));
    }
    facts
}

fn tell(moved: &Moved<'_, Saga>) -> Option<String> {
    let me = moved.node;
    match moved.input {
        Input::Ask { request, .. } => Some(match request.first() {
            Some(first) if !moved.after.is_idle() => format!(
                "A client wants {} steps, all or none. {me} logs that, and asks {first} for the first.",
                request.len()
            ),
            _ => format!("A client wants steps that {me} cannot ask for, and is refused."),
        }),
        Input::Fire(_) => told_timeout(moved),
        Input::Deliver { from, message } => Some(match message {
            Message::Do(step) => told_request(moved, *from, *step),
            Message::Compensate(step) => told_compensation(moved, *step),
            Message::Answer(step, status) => told_answer(moved, *from, *step, *status),
        }),
        Input::Synced { .. } | Input::Lost { .. } => None,
    }
}

fn told_timeout(moved: &Moved<'_, Saga>) -> Option<String> {
    let me = moved.node;
    let gives_up = moved.before.sagas().iter().find_map(|(number, before)| {
        let after = moved.after.sagas().get(number)?;
        let is_so = matches!((before.phase, after.phase), (Phase::Forward(_), Phase::Back(_)));
        is_so.then_some(number)
    });
    match gives_up {
        Some(number) => Some(format!(
            "{me} still has no answer and gives saga {number} up. The step may have been done, so it is compensated as well."
        )),
        None if !moved.after.is_idle() => {
            Some(format!("{me} has no answer yet, and repeats its request."))
        }
        None => None,
    }
}

fn told_request(moved: &Moved<'_, Saga>, from: NodeId, step: Step) -> String {
    let me = moved.node;
    match (moved.before.steps().get(&step), moved.after.steps().get(&step)) {
        (None, Some(Status::Done)) => {
            format!("{me} does {step:?}, and tells {from}. It is in effect from now on.")
        }
        (None, _) => format!("{me} has no unit left, and refuses {step:?}."),
        (Some(Status::Done), _) => format!("{me} has done {step:?} already, and says so again."),
        (Some(Status::Refused), _) => {
            format!("{me} has refused {step:?} already, and says so again.")
        }
        (Some(Status::Compensated), _) => {
            format!("{me} refuses {step:?}: it knows that the saga does not want it any more.")
        }
    }
}

fn told_compensation(moved: &Moved<'_, Saga>, step: Step) -> String {
    let me = moved.node;
    match moved.before.steps().get(&step) {
        Some(Status::Done) => format!("{me} compensates {step:?}: it gives the unit back."),
        Some(_) => format!("{me} has nothing to compensate for {step:?}."),
        None => format!("{me} does not know {step:?}. It logs that it must never do it."),
    }
}

fn told_answer(moved: &Moved<'_, Saga>, from: NodeId, step: Step, status: Status) -> String {
    let me = moved.node;
    let phase = |saga: &Saga| saga.sagas().get(&step.0.number).map(|saga| saga.phase);
    let (before, after) = (phase(moved.before), phase(moved.after));
    if before == after {
        return format!("{me} hears of {step:?} from {from} once more.");
    }
    match (status, after) {
        (_, Some(Phase::Ended(Outcome::Completed))) => {
            format!(
                "All steps are done. {me} logs that {:?} has completed, and tells the client.",
                step.0
            )
        }
        (_, Some(Phase::Ended(Outcome::Compensated))) => {
            format!("Nothing of {:?} is left. {me} tells the client that it has failed.", step.0)
        }
        (Status::Done, _) => format!("{me} learns that {step:?} is done, and asks for the next."),
        (_, Some(Phase::Back(left))) if matches!(before, Some(Phase::Forward(_))) => format!(
            "{from} has refused. {me} logs that it gives up, and compensates the last of {left} steps first."
        ),
        _ => format!("{step:?} is compensated. {me} goes on with the one before it."),
    }
}
