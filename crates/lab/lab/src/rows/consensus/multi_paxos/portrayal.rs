//! Multi-Paxos in plain sentences, and its nodes as they are drawn.

use quorate_core::{Input, NodeId, Protocol};
use quorate_protocols::consensus::multi_paxos::{
    Ballot, Command, Message, MultiPaxos, Slot, Timer,
};
use quorate_sim::Describe;
use quorate_trace::{Entry, Fact, Label};

use crate::portrayal::{Moved, Portrayal, aligned, listed};
use crate::simulation::printed;

pub(super) const PORTRAYAL: Portrayal<MultiPaxos> =
    Portrayal::new(tell, draw).described(describe).pictured(|_| aligned("", "chosen", "accepted"));

pub(super) fn describe() -> Describe<MultiPaxos> {
    Describe {
        message: |message| {
            // The paper's names say little to those who have not read it.
            let kind = match message {
                Message::Propose(..) => "propose",
                Message::P1a(_) => "prepare (P1a)",
                Message::P1b(..) => "promise (P1b)",
                Message::P2a(..) => "accept (P2a)",
                Message::P2b(..) => "accepted (P2b)",
                Message::Decision(..) => "decision",
                Message::Learn(_) => "what was chosen?",
            };
            Label::of_kind(kind, &format!("{message:?}"))
        },
        request: |command| format!("do {command:?}").into(),
        response: |ticket| format!("done, as number {ticket}").into(),
        ..printed()
    }
}

/// The latest ballot that its acceptor has adopted, as it prints.
fn bound_to(node: &MultiPaxos) -> Option<String> {
    let view = node.view();
    let (_, rest) = view.split_once("bound to ")?;
    Some(rest.split(',').next().unwrap_or(rest).to_owned())
}

fn draw(node: &MultiPaxos) -> Vec<Fact> {
    let role = match node.leads() {
        Some(_) => "leader",
        None if node.view().starts_with("scouting") => "candidate",
        None => "follower",
    };
    let mut facts = vec![Fact::role(role)];
    facts.extend(bound_to(node).map(|ballot| Fact::value("ballot", ballot)));
    let (decisions, accepted) = (node.replica().decisions(), node.accepted());
    let entry = |slot: Slot| {
        let chosen = decisions.get(&slot);
        let command: Option<&Command> = chosen.or(accepted.get(&slot).map(|(_, command)| command));
        command.map_or_else(Entry::gap, |command| Entry {
            text: format!("{command:?}"),
            group: command.0,
            is_firm: chosen.is_some(),
        })
    };
    let last = decisions.keys().chain(accepted.keys()).max().map_or(0, |slot| slot.0);
    facts.push(Fact::newest("slots", 1, (1..=last).map(Slot).map(entry).collect()));
    facts
}

fn tell(moved: &Moved<'_, MultiPaxos>) -> Option<String> {
    let (me, rest) = (moved.node, progress(moved));
    Some(match moved.input {
        Input::Ask { request, .. } if moved.before.replica().performed().contains(request) => {
            format!("A client asks {me} for {request:?} again, which is done.")
        }
        Input::Ask { request, .. } => {
            format!(
                "A client asks {me} for {request:?}. It proposes that for a slot, a place in the order.{rest}"
            )
        }
        Input::Fire(Timer::Lead) => {
            format!("{me} has something that is not chosen yet, and tries again.{rest}")
        }
        Input::Fire(Timer::Ask) => format!("{me} asks the others what it may have missed.{rest}"),
        Input::Deliver { from, message } => format!("{}{rest}", heard(moved, *from, message)),
        Input::Synced { .. } | Input::Lost { .. } => return None,
    })
}

fn heard(moved: &Moved<'_, MultiPaxos>, from: NodeId, message: &Message) -> String {
    let me = moved.node;
    let is_bound = |ballot: &Ballot| bound_to(moved.after) == Some(format!("{ballot:?}"));
    match message {
        Message::Propose(slot, command) => {
            format!("{from} wants {command:?} to have {}, and tells {me}.", place(*slot))
        }
        Message::P1a(ballot) if is_bound(ballot) => {
            format!(
                "{me} promises {from} to take part in no ballot before {ballot:?}, and says what it has accepted."
            )
        }
        Message::P1a(ballot) => refused(moved, from, *ballot),
        Message::P1b(ballot, _) if *ballot > moved.before.ballot() => overtaken(me, from, *ballot),
        Message::P1b(ballot, _) if *ballot < moved.before.ballot() => {
            format!("{me} hears from {from} of {ballot:?}, and has a later ballot already.")
        }
        Message::P1b(..) => format!("{me} has the promise of {from}."),
        Message::P2a(ballot, slot, command) if is_bound(ballot) => {
            format!("{me} accepts {command:?} for {}, as {from} says.", place(*slot))
        }
        Message::P2a(ballot, ..) => refused(moved, from, *ballot),
        Message::P2b(ballot, slot, adopted) if ballot == adopted => {
            format!("{me} hears that {from} has accepted for {}.", place(*slot))
        }
        Message::P2b(_, _, adopted) => overtaken(me, from, *adopted),
        Message::Decision(slot, command) => {
            format!("{me} hears from {from} that {command:?} is chosen for {}.", place(*slot))
        }
        Message::Learn(slot) => {
            format!("{from} asks {me} what is chosen from {} on.", place(*slot))
        }
    }
}

fn place(slot: Slot) -> String {
    format!("slot {}", slot.0)
}

fn refused(moved: &Moved<'_, MultiPaxos>, from: NodeId, ballot: Ballot) -> String {
    let newer = bound_to(moved.after).unwrap_or_default();
    format!(
        "{} refuses ballot {ballot:?} of {from}: it has promised {newer}, which is later.",
        moved.node
    )
}

fn overtaken(me: NodeId, from: NodeId, ballot: Ballot) -> String {
    format!(
        "{me} learns from {from} that a later ballot has begun, {ballot:?}, and gives its own up."
    )
}

/// What a step has led to.
fn progress(moved: &Moved<'_, MultiPaxos>) -> String {
    let (me, before, after) = (moved.node, moved.before, moved.after);
    let mut text = String::new();
    if moved.begins(|node| node.leads().is_some()) {
        text += &format!(" A majority has promised, so {me} leads, for all slots.");
    }
    let performed = |node: &MultiPaxos| node.replica().performed().len();
    if let Some(new) = after.replica().performed().get(performed(before)..)
        && !new.is_empty()
    {
        text += &format!(" {me} performs {}: nothing before it is missing.", listed(new));
    }
    text
}
