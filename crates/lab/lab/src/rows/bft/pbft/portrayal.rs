//! PBFT in plain sentences, and its replicas as they are drawn.

use quorate_core::{Input, NodeId, SortedSet};
use quorate_protocols::bft::pbft::{Message, Pbft, Proposal, Replica, Response, Timer, Vote};
use quorate_sim::Describe;
use quorate_trace::{Entry, Fact, Label, Shape};

use super::facts::name;
use crate::portrayal::{Moved, Pictured, Portrayal, aligned, listed};
use crate::simulation::printed;

pub(super) const PORTRAYAL: Portrayal<Pbft> =
    Portrayal::new(tell, draw).described(describe).pictured(picture);

fn describe() -> Describe<Pbft> {
    Describe {
        message: |message| {
            let label = Label::new(&format!("{message:?}"));
            match message {
                Message::Status(_) => label.routine(),
                Message::PrePrepare(vote) | Message::Vote(vote) => {
                    label.carrying(&vote.what().proposal().map(value).unwrap_or_default())
                }
                _ => label,
            }
        },
        timer: |timer| match timer {
            Timer::Resend => Label::new("Resend").routine(),
            Timer::Suspect => Label::new("Suspect"),
        },
        request: |operation| format!("do {operation:?}").into(),
        response: |response| match response {
            Response::Executed(_, at) => format!("done, as number {at:?}").into(),
            Response::Outdated(_) => "a later request is done".into(),
        },
        ..printed()
    }
}

fn draw(node: &Pbft) -> Vec<Fact> {
    let Some(replica) = node.correct() else { return vec![Fact::role("liar")] };
    let executed = replica.executed().iter().map(|it| Entry::firm(format!("{it:?}"), it.client));
    vec![
        Fact::role(if replica.is_changing_view() { "changes view" } else { "at work" }),
        Fact::value("view", replica.view().0),
        Fact::value("checkpoint", replica.stable()),
        Fact::newest("executed", 1, executed.collect()),
    ]
}

/// The primary's proposal, and the two rounds of signatures. The pre-prepare counts as the primary's prepare.
fn picture(node: &Pictured<'_, Pbft>) -> Vec<Shape> {
    let config = node.config;
    let shape = |phase: u64, proposal: Proposal, voter: NodeId| {
        let (name, needed) = match phase {
            0 => ("pre-prepare", 0),
            1 => ("prepares", config.quorum()),
            _ => ("commits", config.quorum()),
        };
        let (view, seq) = (proposal.view.0, proposal.seq);
        let step = format!("{name} for number {seq} in view {view}");
        Shape::vote(step, [view, seq, phase], value(proposal), voter, needed)
    };
    let counted = node.fresh(|state| {
        let mut counted = SortedSet::new();
        for vote in state.correct().into_iter().flat_map(Replica::votes) {
            let Some(proposal) = vote.what().proposal() else { continue };
            let phase = if matches!(vote.what(), Vote::Commit(_)) { 2 } else { 1 };
            let signers = config.nodes.iter().filter(|signer| vote.is_by(**signer));
            counted.extend(signers.map(|signer| (phase, proposal, *signer)));
        }
        let accepted = state.correct().into_iter().flat_map(Replica::accepted);
        counted.extend(accepted.map(|proposal| (0, proposal, config.primary(proposal.view))));
        counted
    });
    let votes = counted.into_iter().map(|(phase, proposal, voter)| shape(phase, proposal, voter));
    votes.chain(aligned("", "executed", "")).collect()
}

fn value(proposal: Proposal) -> String {
    proposal.operation().map_or("null".to_owned(), |operation| format!("{operation:?}"))
}

fn tell(moved: &Moved<'_, Pbft>) -> Option<String> {
    let me = moved.node;
    let (Some(before), Some(after)) = (moved.before.correct(), moved.after.correct()) else {
        return Some(match moved.sent_to {
            [] => format!("{me} is Byzantine, and stays silent."),
            _ => format!("{me} is Byzantine, and tells {} what it likes.", moved.receivers()),
        });
    };
    let told = match moved.input {
        Input::Ask { request, .. } => format!("A client asks {me} for {request:?}."),
        Input::Deliver { from, message } => heard(me, *from, message),
        Input::Fire(Timer::Resend) => {
            format!("{me} reports how far it is, and repeats what is still open.")
        }
        Input::Fire(Timer::Suspect) => format!("{me} has waited too long for the primary."),
        Input::Synced { .. } | Input::Lost { .. } => return None,
    };
    Some(told + &progress(me, before, after))
}

fn placed(proposal: Proposal) -> String {
    format!("{} at number {}", name(proposal.operation()), proposal.seq)
}

fn heard(me: NodeId, from: NodeId, message: &Message) -> String {
    match message {
        Message::Request(request) => format!("{from} passes {request:?} on to {me}."),
        Message::PrePrepare(vote) | Message::Vote(vote) => {
            let (kind, what) = match (message, vote.what()) {
                (Message::PrePrepare(_), Vote::Prepare(it)) => ("pre-prepare", placed(*it)),
                (_, Vote::Prepare(it)) => ("prepare", placed(*it)),
                (_, Vote::Commit(it)) => ("commit", placed(*it)),
                (_, vote) => ("checkpoint", format!("number {}", vote.seq())),
            };
            let signed = match vote.count() {
                0 => ", without a genuine signature".to_owned(),
                1 => String::new(),
                count => format!(", with {count} signatures"),
            };
            format!("{me} gets a {kind} for {what} from {from}{signed}.")
        }
        Message::ViewChange(change) => {
            format!("{me} gets a view-change for view {} from {from}.", change.what().view.0)
        }
        Message::NewView(new_view) => {
            format!("{me} gets a new-view for view {} from {from}.", new_view.what().view.0)
        }
        Message::Status(status) => {
            format!("{me} hears that {from} has executed up to number {}.", status.executed)
        }
    }
}

/// What a step has led to.
fn progress(me: NodeId, before: &Replica, after: &Replica) -> String {
    let mut text = String::new();
    let view = after.view().0;
    if (before.view(), before.is_changing_view()) != (after.view(), after.is_changing_view()) {
        text += &match after.is_changing_view() {
            true => format!(" {me} asks for view {view}, and shows what it has prepared."),
            false => format!(" A quorum has asked for view {view}, and {me} enters it."),
        };
    }
    if let Some(new) = after.accepted().find(|it| before.accepted().all(|old| old != *it)) {
        text += &format!(" {me} accepts {}, and tells all.", placed(new));
    }
    if let Some(new) = after.prepared().find(|it| before.prepared().all(|old| old != *it)) {
        text += &format!(" A quorum has accepted {}: {me} is prepared, and commits.", placed(new));
    }
    if after.stable() > before.stable() {
        text += &format!(" The checkpoint is stable, and {me} drops its log up to it.");
    }
    if let Some(new) = after.executed().get(before.executed().len()..).filter(|it| !it.is_empty()) {
        text += &format!(" {me} has now executed {}.", listed(new));
    }
    text
}
