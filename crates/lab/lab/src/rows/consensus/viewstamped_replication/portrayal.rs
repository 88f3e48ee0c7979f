//! Viewstamped Replication in plain sentences, and its replicas as they are drawn.

use quorate_core::{Input, NodeId};
use quorate_protocols::consensus::viewstamped_replication::{
    Message, OpNumber, Operation, Replica, Response, Status, Timer,
};
use quorate_sim::Describe;
use quorate_trace::{Entry, Fact};

use crate::portrayal::{Moved, Portrayal, aligned, listed};
use crate::simulation::printed;

pub(super) const PORTRAYAL: Portrayal<Replica> = Portrayal::new(tell, draw)
    .described(describe)
    .pictured(|_| aligned("", "executed", "not executed yet"));

fn describe() -> Describe<Replica> {
    Describe {
        request: |operation| format!("do {operation:?}").into(),
        response: |response| match response {
            Response::Executed(_, OpNumber(number)) => format!("done, as number {number}").into(),
            Response::Outdated(_) => "done before".into(),
        },
        ..printed()
    }
}

fn draw(replica: &Replica) -> Vec<Fact> {
    let role = match replica.status() {
        Status::Normal => "at work",
        Status::ViewChange => "changes view",
        Status::Recovering => "recovers",
    };
    let executed = replica.executed().len();
    let entry = |(place, operation): (usize, &Operation)| Entry {
        text: format!("{operation:?}"),
        group: operation.client,
        is_firm: place < executed,
    };
    vec![
        Fact::role(role),
        Fact::value("view", replica.view_number().0),
        Fact::newest("log", 1, replica.log().iter().enumerate().map(entry).collect()),
    ]
}

fn tell(moved: &Moved<'_, Replica>) -> Option<String> {
    let (me, before, after) = (moved.node, moved.before, moved.after);
    let told = match moved.input {
        Input::Ask { request, .. } if after.log().len() > before.log().len() => format!(
            "A client asks {me} for {request:?}. {me} is the primary of this view: it gives that a place in the log, and sends it to the others."
        ),
        Input::Ask { request, .. } => format!("A client asks {me} for {request:?}."),
        Input::Fire(Timer::Heartbeat) => format!("{me} lets the others know that it is there."),
        Input::Fire(Timer::Suspect) => format!(
            "{me} hears nothing of the primary, and wants to go on to view {}, which has another.",
            after.view_number().0
        ),
        Input::Fire(Timer::Resubmit) => format!("{me} passes on again what is not done yet."),
        Input::Fire(Timer::Plead) => {
            format!("{me} has lost its state in a crash, and asks the others for it again.")
        }
        Input::Deliver { from, message } => heard(moved, *from, message),
        Input::Synced { .. } | Input::Lost { .. } => return None,
    };
    Some(told + &progress(moved))
}

fn heard(moved: &Moved<'_, Replica>, from: NodeId, message: &Message) -> String {
    let (me, before, after) = (moved.node, moved.before, moved.after);
    let grows = after.log().len() > before.log().len();
    match message {
        Message::Request(operation) if grows => {
            format!(
                "{from} passes {operation:?} on to {me}, the primary, which gives it a place in the log."
            )
        }
        Message::Request(operation) => format!("{from} passes {operation:?} on to {me}."),
        Message::Prepare(_, what) if grows => {
            format!("{me} puts {:?} into its log, at the place that {from} says.", what.operation)
        }
        Message::Prepare(..) => format!("{me} hears from {from}, the primary, what comes next."),
        Message::PrepareOk(_, number) => {
            format!("{me} hears that {from} has all up to place {}.", number.0)
        }
        Message::Commit(_, number) => {
            format!("{me} hears from {from} that all up to place {} is committed.", number.0)
        }
        Message::StartViewChange(view) => {
            format!("{from} wants to go on to view {}, and tells {me}.", view.0)
        }
        Message::DoViewChange(view, _) => {
            format!("{from} tells {me} what its log has, for the beginning of view {}.", view.0)
        }
        Message::StartView(view, _) => {
            format!("{from} is the primary of view {} now, and sends {me} its log.", view.0)
        }
        Message::Recovery(..) => format!("{from} has lost its state, and asks {me} for it."),
        Message::RecoveryResponse(..) => {
            format!("{me} hears from {from} what it may have forgotten.")
        }
        Message::GetState(_, number) => {
            format!("{from} asks {me} for what comes after place {}.", number.0)
        }
        Message::NewState(..) => format!("{me} gets from {from} what it lacked."),
    }
}

/// What a step has led to.
fn progress(moved: &Moved<'_, Replica>) -> String {
    let (me, before, after) = (moved.node, moved.before, moved.after);
    let mut text = String::new();
    match (before.status(), after.status()) {
        (Status::ViewChange, Status::Normal) => {
            text += &format!(" {me} is at work again, in view {}.", after.view_number().0);
        }
        (Status::Recovering, Status::Normal) => text += &format!(" {me} has its state back."),
        (Status::Normal, Status::ViewChange) if matches!(moved.input, Input::Deliver { .. }) => {
            text += &format!(" {me} joins, and stops taking part in the view before.");
        }
        _ => {}
    }
    if let Some(new) = after.executed().get(before.executed().len()..)
        && !new.is_empty()
    {
        text += &format!(" A majority has {}, so {me} executes it.", listed(new));
    }
    text
}
