//! The steps of the Google File System in plain sentences, and its nodes as they are drawn.

use quorate_core::{Input, NodeId};
use quorate_protocols::system::gfs::{Chunkserver, Gfs, Master, Message, Phase, Timer, Version};
use quorate_trace::{Entry, Fact, named};

use crate::portrayal::{Moved, Portrayal, aligned, listed};

pub(super) const PORTRAYAL: Portrayal<Gfs> =
    Portrayal::new(tell, draw).pictured(|_| aligned("", "stored", ""));

fn draw(node: &Gfs) -> Vec<Fact> {
    match node {
        Gfs::Master(master) => {
            let holders = master.holders.iter().copied().collect();
            let mut facts = vec![
                Fact::role("master"),
                Fact::value("version", master.version.0),
                Fact::Nodes { name: "replicas", nodes: holders, needed: 0 },
            ];
            if let Phase::Leased(primary) = master.phase {
                facts.push(Fact::value("leased to", primary));
            }
            facts
        }
        Gfs::Chunkserver(server) if server.version == Version(0) => vec![Fact::role("spare")],
        Gfs::Chunkserver(server) => {
            let cells = server.cells().into_iter().map(|cell| Entry::firm(cell, 0));
            vec![
                Fact::role(if server.is_primary() { "primary" } else { "chunkserver" }),
                Fact::value("version", server.version.0),
                Fact::newest("chunk", 0, cells.collect()),
            ]
        }
        Gfs::Client(client) => {
            vec![Fact::role("client"), Fact::value("appends", listed(client.waiting.keys()))]
        }
    }
}

fn tell(moved: &Moved<'_, Gfs>) -> Option<String> {
    let (me, is_news) = (moved.node, moved.before != moved.after);
    Some(match (moved.before, moved.after, moved.input) {
        (_, _, Input::Synced { .. } | Input::Lost { .. }) => return None,
        (Gfs::Master(before), Gfs::Master(after), _) => told_master(moved, before, after),
        (Gfs::Chunkserver(before), _, Input::Deliver { from, message }) => {
            told_chunkserver(moved, before, *from, message)
        }
        (Gfs::Chunkserver(_), ..) => format!("{me} stops acting as primary: its lease is over."),
        (_, _, Input::Ask { request, .. }) => format!("{me} wants to append {request:?}."),
        (_, _, Input::Fire(_)) => format!("{me} has no answer, and asks for the primary again."),
        (_, _, Input::Deliver { message: Message::Primary(primary), .. }) if is_news => {
            format!("{me} learns that {primary} is the primary, and sends it its records.")
        }
        (_, _, Input::Deliver { message: Message::Appended(data, offset), .. }) if is_news => {
            format!("{me} learns that {data:?} is appended at {offset:?}.")
        }
        _ => format!("{me} has had this answer already."),
    })
}

fn told_master(moved: &Moved<'_, Gfs>, before: &Master, after: &Master) -> String {
    let (me, offered) = (moved.node, after.offered);
    let cause = match (moved.input, &before.phase) {
        (Input::Fire(Timer::Round), Phase::Raising(round)) => {
            let silent: Vec<NodeId> = round.silent.iter().copied().collect();
            format!("{me} has no answer from {}.", named(&silent))
        }
        (Input::Fire(_), _) => format!("The lease has expired at {me}."),
        (Input::Deliver { from, message: Message::Taken(version) }, _) => {
            format!("{me} hears that {from} has {version:?}.")
        }
        _ => format!("{me} is asked for the primary."),
    };
    let effect = match (&before.phase, &after.phase) {
        _ if before.offered != offered => format!(" It offers {offered:?} to the replicas."),
        (Phase::Raising(_), Phase::Leased(primary)) => format!(" It grants {primary} the lease."),
        (Phase::Raising(old), Phase::Raising(new)) if !new.silent.is_subset(&old.silent) => {
            let spare: Vec<NodeId> = new.silent.iter().copied().collect();
            format!(" A replica is missing, so it has the chunk copied to {}.", named(&spare))
        }
        _ => String::new(),
    };
    cause + &effect
}

fn told_chunkserver(
    moved: &Moved<'_, Gfs>,
    before: &Chunkserver,
    from: NodeId,
    message: &Message,
) -> String {
    let (me, own, is_news) = (moved.node, before.version, moved.before != moved.after);
    match message {
        Message::Raise(_, new) if is_news => format!("{me} raises its replica to {new:?}."),
        Message::Raise(current, _) if own < *current => {
            format!("{me} has no replica that is up to date, and does not take the new version.")
        }
        Message::CopyTo(version, to) if *version == own => format!("{me} sends the chunk to {to}."),
        Message::Copy(version, _) if is_news => format!("{me} stores a copy in {version:?}."),
        Message::Grant(version, _) if is_news => format!("{me} is the primary in {version:?}."),
        Message::Append(data) if is_news => {
            format!("{me} chooses offset {} for {data:?}, and stores it.", before.cells().len())
        }
        Message::Append(data) => format!("{me} has no lease, and drops {data:?}."),
        Message::Write(version, offset, data) if is_news || *version == own => {
            format!("{me} stores {data:?} at {offset:?}.")
        }
        Message::Write(version, ..) => {
            format!("{me} has {own:?}, and refuses a write in {version:?}.")
        }
        Message::Stored(_, offset) if is_news => {
            format!("{me} hears that {from} has stored {offset:?}.")
        }
        _ => format!("{me} learns nothing new from this message of {from}."),
    }
}
