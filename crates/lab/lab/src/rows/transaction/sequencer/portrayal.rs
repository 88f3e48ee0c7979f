//! What the sequencer, the leaders of shards and their voters do, in sentences; and what is drawn of them.

use quorate_core::{Input, NodeId};
use quorate_protocols::transaction::sequencer::{
    Group, Message, Node, Purpose, Replicate, Request, Revision, Term, Timer,
};
use quorate_trace::Fact;

use crate::portrayal::{Moved, Portrayal, listed};

pub(super) const PORTRAYAL: Portrayal<Node> = Portrayal::new(tell, draw);

fn draw(node: &Node) -> Vec<Fact> {
    let (mut roles, mut facts) = (Vec::new(), Vec::new());
    let mut note = |name, value: String| facts.push(Fact::value(name, value));
    for (group, is_open) in node.leads() {
        match node.revision(group).filter(|_| is_open) {
            None => roles.push(format!("candidate for {group:?}")),
            Some(current) if group == Group::ROOT => {
                roles.push("sequencer".to_owned());
                note("revision", format!("{current:?}"));
                if let Some(entry) = node.committed(group).last() {
                    note("reserved", format!("{entry:?}"));
                }
            }
            Some(settled) => {
                roles.push(format!("leader of {group:?}"));
                note("settled", format!("{group:?} to {settled:?}"));
            }
        }
    }
    if node.positions().values().any(|position| *position > Revision::default()) {
        let known = node.positions().iter().map(|(shard, at)| format!("{shard:?} to {at:?}"));
        note("has the writes of", known.collect::<Vec<_>>().join(", "));
    }
    if node.delivered() > Revision::default() {
        note("watch", format!("at {:?}", node.delivered()));
    }
    let role = if roles.is_empty() { "follower".to_owned() } else { roles.join(", ") };
    facts.insert(0, Fact::Role(role));
    facts
}

fn tell(moved: &Moved<'_, Node>) -> Option<String> {
    let me = moved.node;
    Some(match moved.input {
        Input::Ask { request: Request::Write(shard, write), .. } => {
            let next = match leads(moved.after, *shard) {
                true => "keeps it until it has a revision for it",
                false => "passes it to the shard's leader",
            };
            format!("A client sends {write:?} for {shard:?}. {me} {next}.")
        }
        Input::Ask { request: Request::Read, .. } => {
            format!("A client wants to read all shards. {me} needs the current revision first.")
        }
        Input::Ask { request: Request::ReadAt(at), .. } => format!(
            "A client wants to read at {at:?}. {me} first checks that the sequencer has come that far."
        ),
        Input::Ask { request: Request::Watch, .. } => {
            format!("A client waits for the watch of {me}, which follows all shards.")
        }
        Input::Fire(Timer::Elect(group)) => format!(
            "{me} has had no answer from {group:?}, and campaigns for {:?}.",
            moved.after.term(*group)
        ),
        Input::Fire(Timer::Retry) => format!("{me} still waits, and asks again."),
        Input::Deliver { from, message } => delivery(moved, *from, message),
        Input::Synced { .. } | Input::Lost { .. } => return None,
    })
}

fn leads(node: &Node, group: Group) -> bool {
    node.leads().any(|(led, _)| led == group)
}

fn delivery(moved: &Moved<'_, Node>, from: NodeId, message: &Message) -> String {
    let (me, after) = (moved.node, moved.after);
    match message {
        Message::Group(group, term, message) => in_group(moved, from, (*group, *term), message),
        Message::Ask(..) if !leads(after, Group::ROOT) => {
            format!("{me} is not the sequencer, and ignores {from}.")
        }
        Message::Ask(_, count) => {
            let wanted = match count {
                0 => "the current revision".to_owned(),
                1 => "a new revision".to_owned(),
                _ => format!("{count} new revisions"),
            };
            format!("{from} asks for {wanted}. Root must first confirm that {me} still leads.")
        }
        Message::Grant(_, last) if moved.before == after => {
            format!("The answer {last:?} changes nothing: {me} no longer waits for it.")
        }
        Message::Grant(Purpose::Client(..), current) => {
            format!("{me} learns that the current revision is {current:?}.")
        }
        Message::Grant(Purpose::Batch(shard, _), last) => {
            format!("{me} numbers its writes up to {last:?}, and appends them to {shard:?}.")
        }
        Message::Put(shard, _) | Message::Settle(shard, ..) | Message::Follow(shard, _)
            if !leads(after, *shard) =>
        {
            format!("{me} does not lead {shard:?}, and ignores {from}.")
        }
        Message::Put(shard, write) => format!("{me} takes {write:?} for {shard:?} from {from}."),
        Message::Written(_, event) => format!("{me} learns that {event:?} is committed."),
        Message::Settle(shard, _, upto) if moved.before.revision(*shard) >= Some(*upto) => {
            format!("{shard:?} is settled to {upto:?} already, so {me} answers {from} immediately.")
        }
        Message::Settle(shard, _, upto) => format!(
            "{from} needs {shard:?} settled to {upto:?}. {me} must finish its writes up to there, and prove that it still leads."
        ),
        Message::Follow(shard, at) => {
            format!("{me} is to tell {from} when {shard:?} has come beyond {at:?}.")
        }
        Message::Settled(shard, _, upto, events) => {
            let effect = if after.delivered() > moved.before.delivered() {
                format!(" The watch delivers everything up to {:?}.", after.delivered())
            } else if after.open_requests() < moved.before.open_requests() {
                " All shards are far enough for the read.".to_owned()
            } else {
                String::new()
            };
            format!(
                "{me} hears that {shard:?} is settled to {upto:?}, with {}.{effect}",
                listed(events)
            )
        }
    }
}

fn in_group(
    moved: &Moved<'_, Node>,
    from: NodeId,
    (group, term): (Group, Term),
    message: &Replicate,
) -> String {
    let (me, before, after) = (moved.node, moved.before, moved.after);
    let has_moved = after.revision(group) > before.revision(group);
    let revision = after.revision(group).unwrap_or_default();
    let is_open = |node: &Node| node.leads().any(|led| led == (group, true));
    match message {
        _ if term < after.term(group) => {
            format!("{me} knows a newer term of {group:?} than this message of {from} has.")
        }
        _ if leads(before, group) && !leads(after, group) => {
            format!("{me} learns of {term:?}, and no longer leads {group:?}.")
        }
        Replicate::Campaign | Replicate::Outdated => format!("{me} follows {term:?} of {group:?}."),
        Replicate::Vote(..) => format!("{me} has the vote of {from}, with its log of {group:?}."),
        Replicate::Store(_) => format!("{me} stores the log of {group:?}."),
        Replicate::Stored(_) if moved.begins(is_open) && group == Group::ROOT => {
            format!("{me} is the sequencer now, and starts above the reserve, {revision:?}.")
        }
        Replicate::Stored(_) if moved.begins(is_open) => {
            format!("{me} leads {group:?} now, and has applied all that earlier leaders wrote.")
        }
        Replicate::Stored(_) => match after.committed(group).get(before.committed(group).len()..) {
            None | Some([]) => format!("{me} hears that {from} has the log of {group:?}."),
            Some(new) if group == Group::ROOT => format!("{me} has reserved {}.", listed(new)),
            Some(new) => {
                format!("A majority of {group:?} has the log. {me} commits {}.", listed(new))
            }
        },
        Replicate::Confirm(_) => {
            format!("{me} tells {from} that it knows no newer term of {group:?}.")
        }
        Replicate::Confirmed(_) if after.rounds() > before.rounds() => {
            format!("A majority of root has confirmed {me}. The revision is {revision:?}.")
        }
        Replicate::Confirmed(_) if has_moved => {
            format!("{me} has proved that it still leads. {group:?} is settled to {revision:?}.")
        }
        Replicate::Confirmed(_) => format!("{me} has the confirmation of {from} for {group:?}."),
    }
}
