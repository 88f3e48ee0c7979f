//! Checkpoints and rollbacks in plain sentences, and what each node has on its disk.

use quorate_core::{Input, NodeId};
use quorate_protocols::snapshot::chandy_lamport::Item;
use quorate_protocols::snapshot::checkpoint_recovery::{
    Body, Checkpoint, CheckpointRecovery, Message, Record, Request, Response,
};
use quorate_sim::Describe;
use quorate_trace::{Entry, Fact};

use crate::portrayal::{Moved, Portrayal};
use crate::rows::snapshot::payments;
use crate::simulation::printed;

pub(super) const PORTRAYAL: Portrayal<CheckpointRecovery> =
    Portrayal::new(tell, draw).described(describe);

fn describe() -> Describe<CheckpointRecovery> {
    Describe {
        request: |request| match request {
            Request::Pay(payment) => payments::told(payment).into(),
            Request::Checkpoint => "take a checkpoint".into(),
        },
        response: |response| match response {
            Response::Kept(..) => "paid".into(),
            Response::Taken(checkpoint) => format!("{checkpoint:?}").into(),
            Response::Undone => "undone".into(),
            Response::Refused => "refused".into(),
        },
        record: |record| match record {
            Record::Entered(epoch) => format!("epoch {}", epoch.number).into(),
            Record::Saved(_, part, _) => {
                format!("part ${} + ${}", part.account.balance(), part.money_in_flight()).into()
            }
            Record::Committed(checkpoint) => format!("{checkpoint:?}").into(),
        },
        ..printed()
    }
}

fn draw(node: &CheckpointRecovery) -> Vec<Fact> {
    let role = if node.account().is_some() { "running" } else { "stopped" };
    let mut facts = vec![Fact::role(role), Fact::value("epoch", node.epoch().number)];
    facts.extend(node.account().map(|account| Fact::value("balance", account.balance())));
    let entry = |it: &Checkpoint| Entry::firm(format!("{}.{}", it.epoch, it.number), it.epoch);
    facts.push(Fact::newest("checkpoints on disk", 1, node.saved().keys().map(entry).collect()));
    facts
}

fn tell(moved: &Moved<'_, CheckpointRecovery>) -> Option<String> {
    let (me, before, after) = (moved.node, moved.before, moved.after);
    if before.epoch() != after.epoch() {
        let why = match moved.input {
            Input::Deliver { from, message: Message { body: Body::Failed, .. } } => {
                format!("{from} has crashed")
            }
            Input::Fire(_) => "The checkpoint is not complete in time".to_owned(),
            _ => format!("Epoch {} has begun", after.epoch().number),
        };
        let (origin, balance) = (after.epoch().origin, after.account()?.balance());
        return Some(format!("{why}. {me} goes back to {origin:?}, and has ${balance}."));
    }
    if before.committed() != after.committed() {
        return Some(format!("All parts are durable. {me} commits {:?}.", after.committed()));
    }
    if before.saved() != after.saved() {
        let (checkpoint, part) = after.saved().last_key_value()?;
        return Some(format!(
            "{me} has all markers, and saves its part of {checkpoint:?}: ${}, and ${} in flight.",
            part.account.balance(),
            part.money_in_flight()
        ));
    }
    Some(match moved.input {
        Input::Ask { .. } if before == after => format!("{me} cannot do that now, and refuses."),
        Input::Ask { request: Request::Pay(payment), .. } => {
            format!("{me} pays ${} to {}. No checkpoint has that yet.", payment.amount, payment.to)
        }
        Input::Ask { .. } | Input::Fire(_) => {
            format!("{me} begins a checkpoint. It records its account, and sends markers.")
        }
        Input::Deliver { from, message } => told_message(moved, *from, message),
        Input::Synced { .. } | Input::Lost { .. } => return None,
    })
}

fn told_message(moved: &Moved<'_, CheckpointRecovery>, from: NodeId, message: &Message) -> String {
    let me = moved.node;
    if moved.after.account().is_none() {
        return format!("{me} has lost its state, and ignores {from} until the rollback.");
    }
    if message.epoch != moved.after.epoch() {
        return format!("{me} ignores what {from} has sent before the rollback.");
    }
    match message.body {
        Body::Channel(message) => match message.item {
            Item::Payment(payment) if moved.before.account() != moved.after.account() => {
                format!("{me} gets ${} from {from}.", payment.amount)
            }
            Item::Payment(_) => format!("{me} does not book {message:?}: it is not its turn."),
            Item::Marker(_) => format!("{me} gets the marker of {from}."),
        },
        Body::Saved(_) => format!("{me} learns that {from} has saved its part."),
        Body::Committed(_) => {
            format!("{me} learns that the checkpoint is committed. It may confirm what is in it.")
        }
        Body::Failed | Body::RollBack => format!("{me} has gone back already."),
    }
}
