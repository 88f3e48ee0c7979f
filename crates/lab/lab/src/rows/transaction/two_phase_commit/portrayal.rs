//! Two-phase commit in plain sentences, and its nodes as they are drawn.

use quorate_core::{Input, NodeId, SortedMap};
use quorate_protocols::transaction::two_phase_commit::{
    Key, Message, Outcome, Revision, Status, Timer, TransactionId, TwoPhaseCommit,
};
use quorate_sim::Describe;
use quorate_trace::{Entry, Fact};

use crate::portrayal::{Moved, Portrayal, listed};
use crate::simulation::printed;

pub(super) const PORTRAYAL: Portrayal<TwoPhaseCommit> =
    Portrayal::new(tell, draw).described(describe);

fn describe() -> Describe<TwoPhaseCommit> {
    Describe {
        request: |writes| format!("write {}", written(writes)).into(),
        response: |(_, outcome)| outcome_of(outcome).into(),
        ..printed()
    }
}

fn written(writes: &SortedMap<NodeId, Key>) -> String {
    let each: Vec<String> = writes.iter().map(|(node, key)| format!("{key:?} at {node}")).collect();
    each.join(" and ")
}

fn outcome_of(outcome: &Outcome<Revision>) -> &'static str {
    match outcome {
        Outcome::Committed(_) => "committed",
        Outcome::Aborted => "aborted",
    }
}

fn draw(node: &TwoPhaseCommit) -> Vec<Fact> {
    let doubt: Vec<TransactionId> = node.branches().prepared().map(|(id, _)| id).collect();
    let role = match (doubt.is_empty(), node.is_idle()) {
        (false, _) => "in doubt",
        (true, false) => "coordinates",
        (true, true) => "idle",
    };
    let mut facts = vec![Fact::role(role)];
    if !doubt.is_empty() {
        facts.push(Fact::value("has voted for", listed(doubt)));
    }
    let entry = |(key, revision, _): (Key, Revision, TransactionId)| {
        Entry::firm(format!("{key:?} {revision:?}"), key.0)
    };
    facts.push(Fact::newest("stored", 1, node.written().map(entry).collect()));
    facts
}

fn tell(moved: &Moved<'_, TwoPhaseCommit>) -> Option<String> {
    let me = moved.node;
    Some(match moved.input {
        Input::Ask { request, .. } => format!(
            "A client asks {me} to write {}, or neither. {me} coordinates, and asks whether they can.",
            written(request)
        ),
        Input::Fire(Timer::Retry) => format!("{me} lacks answers, and asks again, or gives up."),
        Input::Fire(Timer::Doubt) => {
            format!("{me} asks the others about each vote whose outcome it does not know yet.")
        }
        Input::Deliver { from, message } => heard(moved, *from, message),
        Input::Synced { .. } | Input::Lost { .. } => return None,
    })
}

fn heard(moved: &Moved<'_, TwoPhaseCommit>, from: NodeId, message: &Message) -> String {
    let (me, after) = (moved.node, moved.after);
    match message {
        Message::Prepare(id, work, _) => match after.branches().status(*id) {
            Status::Prepared(..) => format!(
                "{me} can write {:?}, locks it, and votes yes. From now on it must wait for {from} to decide.",
                work.key
            ),
            Status::Ended(Outcome::Aborted) => {
                format!(
                    "{me} cannot write {:?}, which another transaction has locked, and votes no.",
                    work.key
                )
            }
            _ => format!("{me} has voted on this already."),
        },
        Message::Vote(id, vote) => voted(moved, from, *id, vote.is_some()),
        Message::Ended(id, outcome) => {
            let was_in_doubt = matches!(moved.before.branches().status(*id), Status::Prepared(..));
            match (was_in_doubt, outcome) {
                (true, Outcome::Committed(_)) => {
                    format!("{me} hears that the transaction is committed, and writes its part.")
                }
                (true, Outcome::Aborted) => {
                    format!(
                        "{me} hears that the transaction is aborted, and unlocks what it had locked."
                    )
                }
                (false, _) => format!("{me} already knows the outcome."),
            }
        }
        Message::Acknowledged(id) if moved.begins(|node| node.commits().get(*id).is_none()) => {
            format!(
                "{me} hears that {from}, the last, knows of the commit. It can forget the transaction."
            )
        }
        Message::Acknowledged(_) => format!("{me} hears that {from} knows of the commit."),
        Message::Ask(id) => match after.branches().status(*id) {
            Status::Prepared(..) => {
                format!("{from} asks for the outcome, but {me} does not know it either.")
            }
            _ => format!("{from} asks {me} for the outcome, and gets it."),
        },
    }
}

fn voted(
    moved: &Moved<'_, TwoPhaseCommit>,
    from: NodeId,
    id: TransactionId,
    is_yes: bool,
) -> String {
    let me = moved.node;
    if !is_yes {
        return format!("{from} votes no. So {me} aborts the transaction, and tells all.");
    }
    match moved.begins(|node| node.commits().get(id).is_some()) {
        true => format!(
            "{from} votes yes, the last to do so. {me} decides: the transaction is committed."
        ),
        false => format!("{from} votes yes, and {me} notes that."),
    }
}
