//! The steps of Spanner in plain sentences, and its nodes as they are drawn.

use quorate_core::{Input, NodeId};
use quorate_protocols::transaction::spanner::{Message, Moment, Request, Spanner, Stage, Timer};
use quorate_trace::{Fact, Shape};

use crate::portrayal::{Moved, Pictured, Portrayal};
use crate::rows::clock::uncertainty::interval;

pub(super) const PORTRAYAL: Portrayal<Spanner> = Portrayal::new(tell, draw).pictured(picture);

fn draw(node: &Spanner) -> Vec<Fact> {
    let newest = node.courses().values().next_back();
    let role = match newest.map(|course| &course.stage) {
        Some(Stage::Preparing(..)) => "coordinator, collects votes",
        Some(Stage::Waiting(..)) => "coordinator, waits for its time",
        Some(Stage::Telling(..)) => "coordinator, tells the outcome",
        Some(Stage::Reading(..)) => "reads",
        None if !node.prepared().is_empty() => "prepared",
        None => "idle",
    };
    let mut facts = vec![
        Fact::Role(role.to_owned()),
        Fact::Value { name: "clock", value: format!("{:?}", node.clock()) },
    ];
    if let Some(Stage::Waiting(at, _)) = newest.map(|course| &course.stage) {
        facts.push(Fact::Value { name: "timestamp", value: format!("{at:?}") });
    }
    let written = node.versions().values().filter_map(|versions| versions.last()).max();
    facts.extend(written.map(|at| Fact::Value { name: "last write", value: format!("{at:?}") }));
    if !node.readers().is_empty() {
        let nodes = node.readers().iter().map(|reader| reader.from).collect();
        facts.push(Fact::Nodes { name: "keeps waiting", nodes, needed: 0 });
    }
    facts
}

fn picture(node: &Pictured<'_, Spanner>) -> Vec<Shape> {
    let state = node.state;
    let mut shapes = vec![interval(state.clock(), node.config.epsilon_ms)];
    let mut stamp =
        |name, at: Moment, is_firm| shapes.push(Shape::Stamp { name, at: at.0, is_firm });
    for course in state.courses().values() {
        match course.stage {
            Stage::Waiting(at, _) => stamp("commit", at, false),
            Stage::Telling(Some(at), _) => stamp("commit", at, true),
            Stage::Reading(at, _) => stamp("read", at, false),
            Stage::Preparing(..) | Stage::Telling(None, _) => {}
        }
    }
    for (_, vote) in state.prepared().values() {
        stamp("prepared", vote.prepared_at, false);
    }
    for at in state.versions().values().filter_map(|versions| versions.last()) {
        stamp("written", *at, true);
    }
    shapes
}

fn tell(moved: &Moved<'_, Spanner>) -> Option<String> {
    let me = moved.node;
    match moved.input {
        Input::Ask { request: Request::Write(_), .. } => Some(format!(
            "A client wants to write. {me} asks the groups to lock their keys and vote."
        )),
        Input::Ask { request: Request::Read(_), .. } => Some(format!(
            "A client wants to read. {me} takes the latest time that it may be now, and asks the groups for what they had then."
        )),
        Input::Fire(Timer::Tick) => {
            let tells = |node: &Spanner| {
                node.courses().values().filter(|it| matches!(it.stage, Stage::Telling(..))).count()
            };
            (tells(moved.after) > tells(moved.before)).then(|| {
                format!("The timestamp is certainly past now. {me} tells its client and the groups that the transaction has committed.")
            })
        }
        Input::Fire(Timer::Retry) if !moved.after.courses().is_empty() => {
            Some(format!("{me} repeats what was not answered."))
        }
        Input::Deliver { from, message } => told_message(moved, *from, *message),
        Input::Fire(Timer::Retry) | Input::Synced { .. } | Input::Lost { .. } => None,
    }
}

fn told_message(moved: &Moved<'_, Spanner>, from: NodeId, message: Message) -> Option<String> {
    let (me, before, after) = (moved.node, moved.before, moved.after);
    let stage = |node: &Spanner, number| node.courses().get(&number).map(|it| it.stage.clone());
    Some(match message {
        Message::Prepare(name, key) => match after.prepared().get(&name) {
            Some((_, vote)) => format!(
                "{me} locks {key:?} and votes yes. The commit must not be earlier than {:?}.",
                vote.prepared_at
            ),
            None => format!("{me} does not lock {key:?}, and votes no."),
        },
        Message::Prepared(name, vote) => match stage(after, name.number) {
            Some(Stage::Waiting(at, _)) => format!(
                "{me} has all votes, and chooses the timestamp {at:?}. It waits until that is certainly past."
            ),
            Some(Stage::Telling(..)) if vote.is_none() => {
                format!("{from} votes no. {me} aborts the transaction.")
            }
            Some(Stage::Telling(..)) => {
                format!(
                    "{me} has all votes, and its timestamp is certainly past. It tells its client and the groups."
                )
            }
            _ => format!("{me} has the vote of {from}."),
        },
        Message::Ended(_, commit) => {
            let answers = if before.readers().len() > after.readers().len() {
                " Now it can answer the reads that waited for that."
            } else {
                ""
            };
            match commit {
                Some(at) => format!("{me} writes its key at {at:?}, and unlocks it.{answers}"),
                None => format!("{me} learns that the transaction is aborted.{answers}"),
            }
        }
        Message::Acknowledged(_) => format!("{me} hears that {from} knows the outcome."),
        Message::Read(name, key, at) if after.readers().iter().any(|it| it.name == name) => {
            format!(
                "{from} wants {key:?} as of {at:?}. A prepared transaction may still commit before that, so {me} keeps it waiting."
            )
        }
        Message::Read(_, key, at) => {
            format!(
                "{me} tells {from} what {key:?} was at {at:?}, and will write nothing up to then."
            )
        }
        Message::Found(name, _) if stage(after, name.number).is_none() => {
            format!(
                "{me} has all versions as of one moment, and tells its client. Nothing was locked."
            )
        }
        Message::Found(..) => format!("{me} has the version of {from}."),
    })
}
