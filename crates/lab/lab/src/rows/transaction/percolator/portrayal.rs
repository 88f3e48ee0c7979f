//! The steps of Percolator in plain sentences, and its nodes as they are drawn.

use quorate_core::{Input, NodeId};
use quorate_protocols::transaction::percolator::{
    Message, Outcome, Percolator, Retry, Row, Stage, Timestamp,
};
use quorate_trace::Fact;

use crate::portrayal::{Moved, Portrayal, first, listed};

pub(super) const PORTRAYAL: Portrayal<Percolator> = Portrayal::new(tell, draw);

fn draw(node: &Percolator) -> Vec<Fact> {
    let newest = node.transactions().last();
    let mut facts = vec![Fact::Role(newest.map_or("idle", |it| it.stage().doing()).to_owned())];
    let start = newest.filter(|it| it.stage() != Stage::Starting).map(|it| it.start());
    facts.extend(start.map(|start| Fact::Value { name: "start", value: format!("{start:?}") }));
    let rows = node.rows().iter();
    facts.extend(first(3, rows.map(|(key, row)| Fact::value("row", format!("{key:?} {row}")))));
    facts
}

fn tell(moved: &Moved<'_, Percolator>) -> Option<String> {
    let me = moved.node;
    match moved.input {
        Input::Ask { request, .. } if request.writes.is_empty() => {
            Some(format!("A client of {me} wants to read {}.", listed(&request.reads)))
        }
        Input::Ask { request, .. } => Some(format!(
            "A client of {me} wants to write {}. It needs a start timestamp first.",
            listed(&request.writes)
        )),
        Input::Fire(Retry) => Some(format!("{me} asks again for what is unanswered or locked.")),
        Input::Deliver { from, message } => Some(told_message(moved, *from, *message)),
        Input::Synced { .. } | Input::Lost { .. } => None,
    }
}

fn stage(node: &Percolator, start: Timestamp) -> Option<Stage> {
    node.transactions().find(|it| it.start() == start).map(|it| it.stage())
}

/// What a transaction does after an answer, if that has ended a stage.
fn next(moved: &Moved<'_, Percolator>, start: Timestamp) -> String {
    match (stage(moved.before, start), stage(moved.after, start)) {
        (before, after) if before == after => String::new(),
        (_, Some(after)) => format!(" Now {start:?} is {}.", after.doing()),
        (_, None) => format!(" {start:?} ends, and its client is answered."),
    }
}

fn told_message(moved: &Moved<'_, Percolator>, from: NodeId, message: Message) -> String {
    let me = moved.node;
    let holds = |node: &Percolator, key, start| {
        node.rows().get(&key).and_then(Row::lock).is_some_and(|lock| lock.start == start)
    };
    let has_committed = |key, start| {
        let outcome = moved.after.rows().get(&key).and_then(|row| row.ended().get(&start));
        matches!(outcome, Some(Outcome::Committed(_)))
    };
    match message {
        Message::AskTime(_) => format!("{me}, the oracle, gives {from} the next timestamp."),
        Message::Time(ticket, now) if ticket.is_commit => {
            format!("{me} gets the commit timestamp {now:?}.")
        }
        Message::Time(_, now) => format!("{me} gets the start timestamp {now:?}."),
        Message::Get(start, key) => {
            format!("{me} looks up {key:?} and its lock for the snapshot at {start:?}.")
        }
        Message::Got(start, key, _, None) => {
            format!("{me} has read {key:?} of {from}.{}", next(moved, start))
        }
        Message::Got(_, key, _, Some(lock)) => {
            let (owner, primary) = (lock.start, lock.primary);
            let is_blocked = |it: &Percolator| {
                it.transactions().any(|transaction| transaction.blocked_by().any(|it| it == lock))
            };
            if !moved.sent_to.is_empty() {
                format!(
                    "{key:?} of {from} is still locked by {owner:?}. {me} lets the primary, {primary:?}, decide."
                )
            } else if is_blocked(moved.after) {
                format!(
                    "{key:?} of {from} is locked by {owner:?}, which may commit into the snapshot. {me} waits."
                )
            } else {
                format!("{me} hears of a lock of {owner:?} that is no longer in its way.")
            }
        }
        Message::Prewrite(key, lock) if holds(moved.after, key, lock.start) => {
            format!(
                "{me} locks {key:?} for {:?}. The lock names the primary, {:?}.",
                lock.start, lock.primary
            )
        }
        Message::Prewrite(key, lock) => {
            format!(
                "{me} does not lock {key:?} for {:?}: the row has changed since its start.",
                lock.start
            )
        }
        Message::Prewritten(start, key, true) => {
            format!("{me} hears that {key:?} of {from} is locked.{}", next(moved, start))
        }
        Message::Prewritten(start, key, false) => {
            format!("{me} is refused the lock of {key:?} at {from}.{}", next(moved, start))
        }
        Message::Commit(start, key, at) if has_committed(key, start) => {
            format!(
                "{me} replaces the primary lock by a version at {at:?}. {start:?} is committed."
            )
        }
        Message::Commit(start, ..) => {
            format!("{start:?} has lost its primary lock at {me}, and cannot commit.")
        }
        Message::Resolve(start, key) if has_committed(key, start) => {
            format!("{me} has the primary, and tells {from} that {start:?} has committed.")
        }
        Message::Resolve(start, _) => {
            format!("{me} rolls the primary back. {start:?} can never commit now.")
        }
        Message::Decided(start, outcome) => {
            let how = if outcome == Outcome::Aborted { "is aborted" } else { "has committed" };
            format!("{me} learns from the primary that {start:?} {how}.{}", next(moved, start))
        }
        Message::Finish(start, key, Outcome::Committed(at)) if holds(moved.before, key, start) => {
            format!(
                "{me} rolls {key:?} forward: the lock of {start:?} becomes a version at {at:?}."
            )
        }
        Message::Finish(start, key, Outcome::Committed(_)) => {
            format!("{me} has rolled {start:?} forward at {key:?} already.")
        }
        Message::Finish(start, key, Outcome::Aborted) => {
            format!("{me} rolls {start:?} back at {key:?}.")
        }
    }
}
