//! HotStuff in plain sentences, and its nodes as they are drawn.

use quorate_core::{Input, NodeId};
use quorate_protocols::bft::hotstuff::{Block, Branch, HotStuff, Message, Replica, Timer, view_of};
use quorate_sim::Describe;
use quorate_trace::{Entry, Fact, Label, Shape};

use crate::portrayal::{Moved, Pictured, Portrayal, aligned, listed};
use crate::simulation::printed;

pub(super) const PORTRAYAL: Portrayal<HotStuff> =
    Portrayal::new(tell, draw).described(describe).pictured(picture);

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
            Label::from(format!("Propose({block:?} on {:?})", block.parent()))
                .carrying(&format!("{block:?}"))
        }
        Message::NewView(view, high) => format!("NewView({view}, {:?})", high.branch()).into(),
        Message::Decide(proof) => format!("Decide({:?})", proof.branch()).into(),
        Message::Gossip(proof, _) => Label::from(format!("Gossip({:?})", proof.branch())).routine(),
        Message::Vote(block) => {
            (printed::<HotStuff>().message)(message).carrying(&format!("{block:?}"))
        }
        Message::Request(_) => (printed::<HotStuff>().message)(message),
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

/// The proposals that a replica gets, and the votes that it collects as a leader.
fn picture(node: &Pictured<'_, HotStuff>) -> Vec<Shape> {
    let mut shapes = aligned("", "committed", "certified");
    let Some(replica) = node.state.replica() else { return shapes };
    let mut counted = node.fresh(|state| {
        let votes = state.replica().into_iter().flat_map(Replica::votes);
        votes.map(|(voter, block)| (block, *voter)).collect()
    });
    if let Some((before, from, message)) = node.delivered() {
        // A leader forgets the votes for a block in the step in which the last of them arrives.
        let is_certified = |block: &Branch| {
            replica.high().branch() == block
                && before.replica().is_some_and(|before| before.high() != replica.high())
        };
        match message {
            Message::Vote(block) if is_certified(block) => {
                counted.insert((block, from));
            }
            Message::Propose { block, .. } => {
                let (view, value) = (view_of(block), format!("{block:?}"));
                shapes.push(Shape::vote(
                    format!("proposal in view {view}"),
                    [view, 0, 0],
                    value,
                    from,
                    0,
                ));
                if is_certified(block) {
                    counted.insert((block, node.node));
                }
            }
            _ => {}
        }
    }
    shapes.extend(counted.into_iter().map(|(block, voter)| {
        let (view, needed) = (view_of(block), node.config.quorum());
        let step = format!("votes in view {view}, at the next leader");
        Shape::vote(step, [view, 1, 0], format!("{block:?}"), voter, needed)
    }));
    shapes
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
