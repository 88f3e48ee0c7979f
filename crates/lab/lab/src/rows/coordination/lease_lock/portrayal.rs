//! A lock with leases in plain sentences, and its nodes as they are drawn: the service, the store, and the holders.

use quorate_core::{Input, NodeId, Protocol};
use quorate_protocols::coordination::lease_lock::{LeaseLock, Message, Timer, Token};
use quorate_sim::Describe;
use quorate_trace::Fact;

use crate::portrayal::{Moved, Portrayal};
use crate::simulation::printed;

pub(super) const PORTRAYAL: Portrayal<LeaseLock> = Portrayal::new(tell, draw).described(describe);

fn describe() -> Describe<LeaseLock> {
    Describe {
        request: |value| format!("write {value:?}").into(),
        response: |token| format!("written under lease {}", token.0).into(),
        ..printed()
    }
}

/// Whom the service has lent the lock to, if the node is that and has.
fn lent_to(node: &LeaseLock) -> Option<String> {
    let view = node.view();
    let lent = view.strip_prefix("lent to ")?;
    Some(lent.split_once(" by ").map_or(lent, |(holder, _)| holder).to_owned())
}

fn draw(node: &LeaseLock) -> Vec<Fact> {
    let (lent, stored) = (lent_to(node), node.stored());
    let role = match node.holds() {
        _ if lent.is_some() => "lock service",
        Some(_) => "has a lease",
        None if node.wants() => "waits",
        None if node.shown() > Token(0) || stored.version > 0 => "store",
        None => "idle",
    };
    let mut facts = vec![Fact::role(role)];
    facts.extend(lent.map(|holder| Fact::value("lent to", holder)));
    facts.extend(node.holds().map(|token| Fact::value("lease", token.0)));
    if node.shown() > Token(0) {
        facts.push(Fact::value("latest lease seen", node.shown().0));
    }
    if stored.version > 0 {
        let (value, lease) = (stored.value, stored.token.0);
        facts.push(Fact::value("stored", format!("{value:?} of lease {lease}")));
    }
    facts
}

fn tell(moved: &Moved<'_, LeaseLock>) -> Option<String> {
    let me = moved.node;
    Some(match moved.input {
        Input::Ask { request, .. } if moved.before.wants() => {
            format!("A client wants {me} to write {request:?} as well, later.")
        }
        Input::Ask { request, .. } => {
            format!("{me} is to write {request:?}. First it asks for the lock.")
        }
        Input::Fire(Timer::Expire) => match lent_to(moved.after) {
            Some(next) => {
                format!("The lease is over by the clock of {me}, which lends the lock to {next}.")
            }
            None => format!("The lease is over by the clock of {me}."),
        },
        Input::Fire(Timer::Lapse) => {
            format!("The lease of {me} is over by its own clock. It needs another.")
        }
        Input::Fire(Timer::Work) => {
            format!("{me} has done its work, and sends the store what to write.")
        }
        Input::Fire(Timer::Retry) => format!("{me} has no answer, and asks again."),
        Input::Deliver { from, message } => heard(moved, *from, *message),
        Input::Synced { .. } | Input::Lost { .. } => return None,
    })
}

fn heard(moved: &Moved<'_, LeaseLock>, from: NodeId, message: Message) -> String {
    let (me, before, after) = (moved.node, moved.before, moved.after);
    let lent = lent_to(after);
    match message {
        Message::Acquire if lent == Some(from.to_string()) => {
            format!(
                "{me} lends the lock to {from}, for a while: that is a lease. Each lease has a higher number."
            )
        }
        Message::Acquire => format!("{from} asks {me} for the lock, and has to wait."),
        Message::Granted(token) if after.holds() == Some(token) => {
            format!("{me} has the lock, by lease {}, and reads what is stored.", token.0)
        }
        Message::Granted(token) => {
            format!("{me} no longer needs lease {}, and gives it back.", token.0)
        }
        Message::Release(token) => match lent {
            Some(next) if lent_to(before).as_ref() != Some(&next) => {
                format!("{from} gives lease {} back. {me} lends the lock to {next}.", token.0)
            }
            _ => format!("{from} gives lease {} back.", token.0),
        },
        Message::Read(token) if token < before.shown() => refused(me, from, token, before),
        Message::Read(token) => format!(
            "{from} reads at {me}, and shows lease {}. From now on {me} refuses all earlier ones.",
            token.0
        ),
        Message::Found(..) => format!("{me} knows what is stored, and works with that."),
        Message::Write(token, _, value) if after.stored().version > before.stored().version => {
            format!("{me} stores {value:?}, which {from} writes under lease {}.", token.0)
        }
        Message::Write(token, _, value)
            if (token, value) == (before.stored().token, before.stored().value) =>
        {
            format!("{me} has stored that already, and says so.")
        }
        Message::Write(token, ..) => refused(me, from, token, before),
        Message::Accepted(_) => {
            format!("{me} hears that its write is stored, and gives the lock back.")
        }
        Message::Refused(token) => {
            format!("{me} hears that lease {} is out of date, and asks for another.", token.0)
        }
    }
}

fn refused(me: NodeId, from: NodeId, token: Token, store: &LeaseLock) -> String {
    format!(
        "{me} refuses what {from} sends under lease {}: it has seen lease {}. Here fencing saves the data.",
        token.0,
        store.shown().0.max(store.stored().token.0)
    )
}
