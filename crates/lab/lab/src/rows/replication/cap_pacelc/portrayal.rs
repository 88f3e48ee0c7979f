//! The steps of the bench for CAP and PACELC in plain sentences, and its nodes as they are drawn.

use quorate_core::Input;
use quorate_protocols::replication::Request;
use quorate_protocols::replication::cap_pacelc::{CapPacelc, Message, Timer};
use quorate_trace::Fact;

use crate::portrayal::{Moved, Portrayal};

pub(super) const PORTRAYAL: Portrayal<CapPacelc> = Portrayal::new(tell, draw);

fn draw(node: &CapPacelc) -> Vec<Fact> {
    let role = if node.is_confirmed() { "confirmed" } else { "not confirmed" };
    vec![
        Fact::Role(role.to_owned()),
        Fact::Value { name: "stores", value: format!("{:?}", node.version()) },
        Fact::Value { name: "clients that wait", value: node.waiting().to_string() },
    ]
}

fn tell(moved: &Moved<'_, CapPacelc>) -> Option<String> {
    let (me, before, after) = (moved.node, moved.before, moved.after);
    let (version, waits) = (after.version(), after.waiting() > before.waiting());
    let answers = if after.waiting() < before.waiting() { " It answers its client." } else { "" };
    Some(match moved.input {
        Input::Ask { request: Request::Write(value), .. } if waits => {
            format!("{me} stores {value:?}, and waits for the other node before it answers.")
        }
        Input::Ask { request: Request::Write(value), .. } => {
            format!("{me} stores {value:?}, and answers before the other node has it.")
        }
        Input::Ask { .. } if waits => {
            format!("A client reads at {me}, which waits until the other node has {version:?} too.")
        }
        Input::Ask { .. } => format!("{me} answers a read from its own copy: {version:?}."),
        Input::Fire(Timer::Retry) => {
            format!("{me} has no confirmation, and sends {version:?} again.")
        }
        Input::Fire(Timer::Deadline(_)) => {
            format!("{me} has waited long enough, and answers alone.")
        }
        Input::Deliver { from, message: Message::Store(_) } if version != before.version() => {
            format!("{me} stores {version:?} from {from}, and confirms it.{answers}")
        }
        Input::Deliver { from, message: Message::Store(_) } => {
            format!(
                "{me} keeps {version:?}, which is at least as new as what {from} has sent.{answers}"
            )
        }
        Input::Deliver { from, message: Message::Stored(_) } => {
            format!("{me} has the confirmation of {from}.{answers}")
        }
        Input::Synced { .. } | Input::Lost { .. } => return None,
    })
}
