//! HotStuff in plain sentences, and its nodes as they are drawn.

use quorate_core::{Input, NodeId};
use quorate_protocols::bft::hotstuff::{Block, HotStuff, Message, Replica, Timer, view_of};
use quorate_sim::Describe;
use quorate_trace::{Entry, Fact, Label};

use crate::portrayal::{Moved, Portrayal, listed};
use crate::simulation::printed;

pub(super) const PORTRAYAL: Portrayal<HotStuff> = Portrayal { tell, draw, describe };

fn describe() -> Describe<HotStuff> {
    Describe {
        message: label,
        timer: |timer| match timer {
            Timer::View => "ViewTimeout".into(),
            Timer::Gossip | Timer::Lie => Label::new(&format!("{timer:?}")).routine(),
        },
        record: |_| "view, vote and lock".into(),
        request: |command| format!("execute {command:?}").into(),
        response: |place| format!("executed, as number {place}").into(),
    }
}

fn label(message: &Message) -> Label {
    match message {
        Message::Propose { block, .. } => {
            format!("Propose({block:?} on {:?})", block.parent()).into()
        }
        Message::NewView(view, high) => format!("NewView({view}, {:?})", high.branch()).into(),
        Message::Decide(proof) => format!("Decide({:?})", proof.branch()).into(),
        Message::Gossip(proof, _) => Label::from(format!("Gossip({:?})", proof.branch())).routine(),
        Message::Request(_) | Message::Vote(_) => (printed::<HotStuff>().message)(message),
    }
}

fn draw(node: &HotStuff) -> Vec<Fact> {
    let Some(node) = node.replica() else { return vec![Fact::role("liar")] };
    let committed = view_of(node.committed());
    let entry = |block: &Block| Entry {
        text: format!("{block:?}"),
        group: block.view,
        is_firm: block.view <= committed,
    };
    let mut blocks: Vec<Entry> = node.high().branch().above(0).map(entry).collect();
    blocks.reverse();
    vec![
        Fact::role("replica"),
        Fact::value("view", node.current_view()),
        Fact::value("locked on", format!("{:?}", node.locked())),
        Fact::newest("certified", 1, blocks),
    ]
}

fn tell(moved: &Moved<'_, HotStuff>) -> Option<String> {
    let me = moved.node;
    let (Some(before), Some(after)) = (moved.before.replica(), moved.after.replica()) else {
        return Some(match moved.sent_to {
            [] => format!("{me} is Byzantine, and keeps what it knows for later."),
            _ => format!("{me} is Byzantine, and tells {} what suits it.", moved.receivers()),
        });
    };
    let view = after.current_view();
    let cause = match moved.input {
        Input::Ask { request, .. } => format!("A client gives {me} the command {request:?}"),
        Input::Deliver { from, message } => heard(me, *from, message),
        Input::Fire(Timer::View) if view > before.current_view() => {
            format!("{me} gives up on the leader, and asks for view {view}")
        }
        Input::Fire(Timer::View) => {
            format!("{me} still waits for view {view}, and tells all nodes")
        }
        Input::Fire(_) => format!("{me} gossips its last commit"),
        Input::Synced { .. } | Input::Lost { .. } => return None,
    };
    let is_proposal =
        matches!(moved.input, Input::Deliver { message: Message::Propose { .. }, .. });
    Some(match effects(before, after, is_proposal).as_slice() {
        [] => format!("{cause}."),
        effects => format!("{cause}: it {}.", effects.join(", ")),
    })
}

fn heard(me: NodeId, from: NodeId, message: &Message) -> String {
    match message {
        Message::Request(command) => format!("{me} hears of the command {command:?}"),
        Message::Propose { block, .. } => format!("{me} gets {block:?} from {from}"),
        Message::Vote(block) => format!("{me} gets the vote of {from} for {block:?}"),
        Message::NewView(view, _) => format!("{me} hears that {from} asks for view {view}"),
        Message::Decide(_) => format!("{me} gets a certificate from {from}"),
        Message::Gossip(..) => format!("{me} gets gossip from {from}"),
    }
}

fn effects(before: &Replica, after: &Replica, is_proposal: bool) -> Vec<String> {
    let executed = &after.executed()[before.executed().len()..];
    let acts = if is_proposal { "votes" } else { "proposes" };
    let effects = [
        (
            before.high() != after.high(),
            format!("has a certificate for {:?}", after.high().branch()),
        ),
        (before.locked() != after.locked(), format!("locks {:?}", after.locked())),
        (before.committed() != after.committed(), format!("commits {:?}", after.committed())),
        (!executed.is_empty(), format!("executes {}", listed(executed))),
        (before.voted() != after.voted(), format!("{acts} in view {}", after.voted())),
    ];
    effects.into_iter().filter_map(|(happened, words)| happened.then_some(words)).collect()
}
