//! ZAB in plain sentences, and its nodes as they are drawn.

use quorate_core::{Input, NodeId, Protocol};
use quorate_protocols::consensus::zab::{Message, Timer, Transaction, Zab};
use quorate_sim::Describe;
use quorate_trace::{Entry, Fact};

use crate::portrayal::{Moved, Portrayal, aligned, listed};
use crate::simulation::printed;

pub(super) const PORTRAYAL: Portrayal<Zab> = Portrayal::new(tell, draw)
    .described(describe)
    .pictured(|_| aligned("epoch", "delivered", "not delivered yet"));

fn describe() -> Describe<Zab> {
    Describe {
        request: |change| format!("make change {change:?}").into(),
        response: |zxid| format!("made, as {zxid:?}").into(),
        ..printed()
    }
}

/// What a node is doing: the first word of its view.
fn role(node: &Zab) -> &'static str {
    const ROLES: [(&str, &str); 5] = [
        ("following", "follower"),
        ("standing", "candidate"),
        ("discovering", "asks for logs"),
        ("synchronising", "shares its log"),
        ("leading", "leader"),
    ];
    let view = node.view();
    ROLES.iter().find(|(word, _)| view.starts_with(word)).map_or("no leader", |(_, role)| *role)
}

fn draw(node: &Zab) -> Vec<Fact> {
    let delivered = node.delivered().len();
    let entry = |(place, Transaction(zxid, change)): (usize, &Transaction)| Entry {
        text: format!("{change:?}"),
        group: zxid.0.0,
        is_firm: place < delivered,
    };
    vec![
        Fact::role(role(node)),
        Fact::value("epoch", node.promised().0),
        Fact::newest("log", 1, node.history().iter().enumerate().map(entry).collect()),
    ]
}

fn tell(moved: &Moved<'_, Zab>) -> Option<String> {
    let (me, after) = (moved.node, moved.after);
    let leads = after.broadcasts().is_some();
    let told = match moved.input {
        Input::Ask { request, .. } if leads => {
            format!("A client asks {me} for {request:?}. {me} leads, and proposes it to all.")
        }
        Input::Ask { request, .. } => {
            format!("A client asks {me} for {request:?}, which passes that on to the leader.")
        }
        Input::Fire(Timer::LeaderTimeout) => {
            format!("{me} hears no leader, and offers to lead.")
        }
        Input::Fire(Timer::Beat) if leads => {
            format!("{me} lets the others know that it leads, and sends again what they may lack.")
        }
        Input::Fire(Timer::Beat) if moved.sent_to.is_empty() => return None,
        Input::Fire(Timer::Beat) => {
            format!("{me} asks its leader again for what its clients want.")
        }
        Input::Deliver { from, message } => heard(moved, *from, message),
        Input::Synced { .. } | Input::Lost { .. } => return None,
    };
    Some(told + &progress(moved))
}

fn heard(moved: &Moved<'_, Zab>, from: NodeId, message: &Message) -> String {
    let (me, after) = (moved.node, moved.after);
    match message {
        Message::Stand(_) if role(after) == "follower" => {
            format!("{from} offers to lead, and {me} follows it.")
        }
        Message::Stand(_) => format!("{from} offers to lead, but {me} does not follow it."),
        Message::Cepoch(_) => format!("{me} hears that {from} would follow it."),
        Message::NewEpoch(epoch) if moved.begins(|node| node.promised() >= *epoch) => format!(
            "{me} promises {from} to follow no leader of an epoch before {}, and sends its log.",
            epoch.0
        ),
        Message::NewEpoch(epoch) => {
            format!("{me} has promised epoch {} or a later one already.", epoch.0)
        }
        Message::AckEpoch(..) => format!("{me} has the promise of {from}, and its log."),
        Message::NewLeader(epoch, _) => format!(
            "{me} takes over the log with which epoch {} begins, as {from} has it.",
            epoch.0
        ),
        Message::Ack(..) => format!("{me} hears how much of its log {from} has."),
        Message::Propose(_, Transaction(_, change))
            if after.history().len() > moved.before.history().len() =>
        {
            format!("{me} puts {change:?} into its log, as {from} proposes.")
        }
        Message::Propose(_, Transaction(_, change)) => {
            format!("{from} proposes {change:?} to {me}, which adds nothing to its log.")
        }
        Message::Commit(..) => {
            format!("{me} hears from {from}, which leads, how much is committed.")
        }
        Message::Forward(change) => {
            format!("{from} passes {change:?} on to {me}, which proposes it if it leads.")
        }
    }
}

/// What a step has led to.
fn progress(moved: &Moved<'_, Zab>) -> String {
    let (me, before, after) = (moved.node, moved.before, moved.after);
    let mut text = String::new();
    if role(before) != role(after) {
        text += &match role(after) {
            "asks for logs" => format!(
                " A majority would follow {me}, so it asks for promises, and for what each has."
            ),
            "shares its log" => format!(
                " Of a majority's logs {me} takes the newest, which has all that was committed."
            ),
            "leader" => format!(" A majority has the same log now, so {me} leads."),
            _ => String::new(),
        };
    }
    if let Some(new) = after.delivered().get(before.delivered().len()..)
        && !new.is_empty()
    {
        let changes: Vec<_> = new.iter().map(|transaction| transaction.1).collect();
        text += &format!(" {me} delivers {}, which a majority has.", listed(changes));
    }
    text
}
