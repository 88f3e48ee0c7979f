//! Writes and queries in plain sentences, and the rows and entries of each node.

use quorate_core::{Input, NodeId};
use quorate_protocols::placement::secondary_indexes::{
    Entry, Key, Mark, Message, Request, Response, SecondaryIndexes,
};
use quorate_sim::Describe;
use quorate_trace::{self as trace, Fact};

use crate::portrayal::{Moved, Portrayal, listed};
use crate::simulation::printed;

pub(super) const PORTRAYAL: Portrayal<SecondaryIndexes> =
    Portrayal::new(tell, draw).described(describe);

fn describe() -> Describe<SecondaryIndexes> {
    Describe {
        request: |request| match request {
            Request::Write(key, colour) => format!("make {key:?} {colour:?}").into(),
            Request::Query(colour) => format!("find {colour:?}").into(),
        },
        response: |response| match response {
            Response::Written => "written".into(),
            Response::Refused => "refused".into(),
            Response::Rows(keys) => listed(keys).into(),
        },
        ..printed()
    }
}

fn draw(node: &SecondaryIndexes) -> Vec<Fact> {
    let rows = node
        .rows()
        .map(|(key, colour)| trace::Entry::firm(format!("{key:?} {colour:?}"), colour as u64));
    let entries =
        node.index().filter(|entry| entry.mark != Mark::Absent).map(|entry| trace::Entry {
            text: format!("{:?} {:?}", entry.colour, entry.key),
            group: entry.colour as u64,
            is_firm: entry.mark == Mark::Present,
        });
    vec![
        Fact::role(if node.is_idle() { "idle" } else { "waiting" }),
        Fact::newest("rows", 1, rows.collect()),
        Fact::newest("index", 1, entries.collect()),
    ]
}

fn tell(moved: &Moved<'_, SecondaryIndexes>) -> Option<String> {
    let me = moved.node;
    let is_written = |key: Key| {
        let row = |node: &SecondaryIndexes| node.rows().find(|(it, _)| *it == key);
        row(moved.before) != row(moved.after)
    };
    Some(match moved.input {
        Input::Ask { request: Request::Write(key, _), .. } if moved.before == moved.after => {
            format!("{me} cannot write {key:?} now, and refuses.")
        }
        Input::Ask { request: Request::Write(key, colour), .. } if is_written(*key) => {
            format!(
                "{me} makes {key:?} {colour:?}, and confirms it without waiting for another node."
            )
        }
        Input::Ask { request: Request::Write(key, colour), .. } => {
            format!("{me} is to make {key:?} {colour:?}. It logs that, and turns to the index.")
        }
        Input::Ask { request: Request::Query(colour), .. } => {
            format!("{me} asks the index which rows are {colour:?}.")
        }
        Input::Fire(_) => format!("{me} repeats what has no answer."),
        Input::Deliver { from, message } => match message {
            Message::Store(entry) => told_store(moved, *entry),
            Message::Stored(Entry { key, .. }) if is_written(*key) => {
                format!("{me} has all locks. It writes {key:?}, and sends the new entries.")
            }
            Message::Stored(Entry { key, .. }) => {
                format!("{me} learns that {from} has stored an entry or a lock for {key:?}.")
            }
            Message::Scan(_, colour)
                if moved
                    .after
                    .index()
                    .any(|it| (it.colour, it.mark) == (*colour, Mark::Locked)) =>
            {
                format!("{me} has a lock under {colour:?}, so the query of {from} waits.")
            }
            Message::Scan(_, colour) => format!("{me} tells {from} its entries under {colour:?}."),
            Message::Keys(_, keys) => told_keys(me, *from, keys),
        },
        Input::Synced { .. } | Input::Lost { .. } => return None,
    })
}

fn told_keys(me: NodeId, from: NodeId, keys: &[Key]) -> String {
    format!("{me} learns that {from} has found {}.", listed(keys))
}

fn told_store(moved: &Moved<'_, SecondaryIndexes>, entry: Entry) -> String {
    let (me, Entry { colour, key, mark, .. }) = (moved.node, entry);
    match mark {
        _ if moved.before.index().eq(moved.after.index()) => {
            format!("{me} has this entry for {key:?} already, or a newer one.")
        }
        Mark::Locked => format!("{me} locks the entry for {key:?} under {colour:?}."),
        Mark::Present => format!("{me} lists {key:?} under {colour:?}."),
        Mark::Absent => format!("{me} removes {key:?} from {colour:?}."),
    }
}
