//! The steps of multi-primary replication in plain sentences, and its nodes as they are drawn.

use quorate_core::{Input, NodeId};
use quorate_protocols::replication::multi_primary::{Message, MultiPrimary, Poll, Request};
use quorate_trace::Fact;

use crate::portrayal::{Moved, Portrayal, listed};

pub(super) const PORTRAYAL: Portrayal<MultiPrimary> = Portrayal::new(tell, draw);

fn draw(node: &MultiPrimary) -> Vec<Fact> {
    vec![
        Fact::Role("primary".to_owned()),
        Fact::Value { name: "cart", value: listed(node.cart()) },
        Fact::Value { name: "changes", value: node.log().len().to_string() },
    ]
}

fn tell(moved: &Moved<'_, MultiPrimary>) -> Option<String> {
    let me = moved.node;
    Some(match moved.input {
        Input::Ask { request: Request::Add(item), .. } => {
            format!("{me} adds {item:?} to its cart, and answers without asking the others.")
        }
        Input::Ask { request: Request::Remove(item), .. } if moved.before.cart().contains(item) => {
            format!("{me} removes {item:?} from its cart, and answers without asking the others.")
        }
        Input::Ask { request: Request::Remove(item), .. } => {
            format!("A client wants to remove {item:?}, which the cart of {me} does not have.")
        }
        Input::Fire(Poll) => format!("{me} asks the others for changes that it has missed."),
        Input::Deliver { from, message: Message::Has(_) } => {
            format!("{me} looks for changes that {from} lacks, and sends any that it finds.")
        }
        Input::Deliver { from, message: Message::Changes(_) } => told_changes(moved, *from),
        Input::Synced { .. } | Input::Lost { .. } => return None,
    })
}

fn told_changes(moved: &Moved<'_, MultiPrimary>, from: NodeId) -> String {
    let (me, cart) = (moved.node, listed(moved.after.cart()));
    let (old, new) = moved.after.log().split_at(moved.before.log().len());
    if new.is_empty() {
        format!("{me} drops what {from} has sent: it has that already, or lacks an earlier change.")
    } else if new.iter().any(|new| old.iter().any(|old| old.conflicts_with(new))) {
        format!(
            "{me} gets a concurrent change from {from}, and resolves the conflict. Its cart has {cart}."
        )
    } else {
        format!("{me} applies what {from} has sent. Its cart has {cart}.")
    }
}
