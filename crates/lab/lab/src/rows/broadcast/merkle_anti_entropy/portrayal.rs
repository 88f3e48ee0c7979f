//! Replicas that compare their trees in plain sentences, and as they are drawn.

use quorate_core::{Input, NodeId, Protocol};
use quorate_protocols::broadcast::merkle_anti_entropy::{
    Digest, Entry, Key, MerkleReplica, Message, Round, TreeIndex,
};
use quorate_sim::Describe;
use quorate_trace::Fact;

use crate::portrayal::{Moved, Portrayal, detail, listed};
use crate::simulation::printed;

pub(super) const PORTRAYAL: Portrayal<MerkleReplica> =
    Portrayal::new(tell, draw).described(describe);

/// Keys are named up to so many, and then counted.
const NAMED_MAX: usize = 4;

fn describe() -> Describe<MerkleReplica> {
    Describe {
        request: |(keys, value)| format!("write {value} to {}", named(keys)).into(),
        response: |written| {
            let keys: Vec<Key> = written.iter().map(|(key, _)| *key).collect();
            format!("{} written", named(&keys)).into()
        },
        ..printed()
    }
}

fn named(keys: &[Key]) -> String {
    if keys.len() > NAMED_MAX { format!("{} keys", keys.len()) } else { listed(keys) }
}

fn draw(replica: &MerkleReplica) -> Vec<Fact> {
    let view = replica.view();
    vec![
        Fact::value("digest of all", detail(&view, "root").unwrap_or_default()),
        Fact::value("keys written", replica.written().len()),
        Fact::value("bytes sent", replica.bytes()),
    ]
}

fn tell(moved: &Moved<'_, MerkleReplica>) -> Option<String> {
    let me = moved.node;
    Some(match moved.input {
        Input::Ask { request: (keys, value), .. } => {
            format!("A client writes {value} to {} at {me}.", named(keys))
        }
        Input::Fire(Round) => format!(
            "{me} sends {} the digest of all that it has, a few bytes, to see whether they differ.",
            moved.receivers()
        ),
        Input::Deliver { from, message: Message::Compare(theirs) } => {
            compared(moved, *from, theirs)
        }
        Input::Deliver { from, message: Message::Offer(entries) } => {
            let newer = if moved.after.bytes() > moved.before.bytes() {
                format!(" Where {me} has something newer itself, it sends that back.")
            } else {
                String::new()
            };
            format!("{}{newer}", taken(moved, *from, entries))
        }
        Input::Deliver { from, message: Message::Newer(entries) } => taken(moved, *from, entries),
        Input::Synced { .. } | Input::Lost { .. } => return None,
    })
}

fn compared(
    moved: &Moved<'_, MerkleReplica>,
    from: NodeId,
    theirs: &[(TreeIndex, Digest)],
) -> String {
    let me = moved.node;
    if moved.after.bytes() == moved.before.bytes() {
        return format!("{me} has the same digests as {from}, so all below them is the same, too.");
    }
    let keys = moved.after.entries().len() as u32;
    if theirs.iter().any(|(place, _)| place.0 >= keys) {
        return format!("{me} has found the keys that differ, and sends {from} what it has there.");
    }
    format!("{me} finds digests that differ from those of {from}, and compares one level below.")
}

/// What a replica takes over.
fn taken(moved: &Moved<'_, MerkleReplica>, from: NodeId, entries: &[(Key, Entry)]) -> String {
    let me = moved.node;
    let has = |replica: &MerkleReplica, key: Key| replica.entries().get(key.0 as usize).copied();
    let is_new = |key: &Key| has(moved.before, *key) != has(moved.after, *key);
    let taken: Vec<Key> = entries.iter().map(|(key, _)| *key).filter(is_new).collect();
    match taken.is_empty() {
        true => format!("{me} has nothing older than what {from} sends."),
        false => format!("{me} takes {} from {from}, which is newer there.", named(&taken)),
    }
}
