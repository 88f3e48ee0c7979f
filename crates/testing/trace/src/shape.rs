//! What a node adds to a picture of the whole cluster: a ring, aligned logs, clocks, votes, or replicas that merge.
//!
//! Most shapes describe the node's state, and hold until its next step. [`Shape::Vote`], [`Shape::Lookup`] and [`Shape::Merged`]
//! say what happened in one step, and the picture collects them.

use quorate_core::NodeId;

use crate::json::Json;
use crate::portrait::Entry;

/// One part of a picture. Positions on a ring run clockwise over all 64 bits.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "what a field is, its variant's line and its type say")]
pub enum Shape {
    /// The node's row of entries is a log, to be aligned with those of the others. The words say what the group of an entry is
    /// (empty if it is only a colour), what a firm entry is, and what the other entries are.
    Log { group: &'static str, firm: &'static str, open: &'static str },
    /// The node's positions on the ring.
    Points(Vec<u64>),
    /// The node owns the keys between this predecessor and itself.
    Predecessor(NodeId),
    /// The node's successors, the nearest first.
    Successors(Vec<NodeId>),
    /// The node takes `to` for the first node that is at least 2 to the power of `bit` ahead.
    Finger { bit: u32, to: NodeId },
    /// A key on the ring, and the nodes that it belongs to.
    Key { name: String, at: u64, homes: Vec<NodeId> },
    /// The node has this under a key; as a stand-in, if it keeps it for another node.
    Holds { key: String, value: String, kept_for: Option<NodeId> },
    /// A lookup has reached the node after so many hops; or the node has learnt the owner.
    Lookup { key: u64, hops: u32, owner: Option<NodeId> },
    /// The node knows that the true time is within these milliseconds. The run began at the true time `origin`.
    Interval { earliest: u64, latest: u64, origin: u64 },
    /// A timestamp that the node has, with what it is for. It is firm if the node waits for nothing.
    Stamp { name: &'static str, at: u64, is_firm: bool },
    /// The node has counted a vote.
    Vote(Vote),
    /// One part of a replica's state. The group of an entry is the node that wrote it, or 0; one that is not firm is a tombstone.
    Part { name: &'static str, entries: Vec<Entry> },
    /// The node has merged these parts, which another node has sent.
    Merged { from: NodeId, parts: Vec<(&'static str, Vec<Entry>)> },
    /// A few words on the node, such as what it has decided.
    Note(String),
}

/// A vote, as the node that counts it sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Vote {
    /// What is voted on, such as `prevotes in round 2`.
    pub step: String,
    /// Steps are drawn in this order.
    pub order: [u64; 3],
    /// What it is for.
    pub value: String,
    /// Whose it is.
    pub voter: NodeId,
    /// How much it counts.
    pub weight: u64,
    /// How much a value needs. 0 if the step has no threshold, as a proposal has none.
    pub needed: u64,
}

impl Shape {
    /// A vote that counts as one.
    pub fn vote(
        step: String,
        order: [u64; 3],
        value: String,
        voter: NodeId,
        needed: usize,
    ) -> Self {
        Shape::Vote(Vote { step, order, value, voter, weight: 1, needed: needed as u64 })
    }

    /// Writes its kind, and then its fields in their order. A node is its name, and a position its upper 32 bits.
    pub(crate) fn write(&self, json: &mut Json) {
        json.string(self.kind());
        match self {
            Shape::Log { group, firm, open } => {
                [group, firm, open].into_iter().for_each(|word| json.string(word));
            }
            Shape::Points(points) => points.iter().for_each(|at| json.number(at >> 32)),
            Shape::Predecessor(node) => names(json, [node]),
            Shape::Successors(nodes) => names(json, nodes),
            Shape::Finger { bit, to } => {
                json.number(*bit);
                names(json, [to]);
            }
            Shape::Key { name, at, homes } => {
                json.string(name);
                json.number(at >> 32);
                names(json, homes);
            }
            Shape::Holds { key, value, kept_for } => {
                json.string(key);
                json.string(value);
                names(json, kept_for);
            }
            Shape::Lookup { key, hops, owner } => {
                json.number(key >> 32);
                json.number(*hops);
                names(json, owner);
            }
            Shape::Interval { earliest, latest, origin } => {
                [earliest, latest, origin].into_iter().for_each(|ms| json.number(*ms));
            }
            Shape::Stamp { name, at, is_firm } => {
                json.string(name);
                json.number(*at);
                json.flag(*is_firm);
            }
            Shape::Vote(Vote { step, order, value, voter, weight, needed }) => {
                json.string(step);
                json.array(|json| order.iter().for_each(|number| json.number(*number)));
                json.string(value);
                names(json, [voter]);
                json.number(*weight);
                json.number(*needed);
            }
            Shape::Part { name, entries } => part(json, name, entries),
            Shape::Merged { from, parts } => {
                names(json, [from]);
                for (name, entries) in parts {
                    json.array(|json| part(json, name, entries));
                }
            }
            Shape::Note(text) => json.string(text),
        }
    }

    fn kind(&self) -> &'static str {
        match self {
            Shape::Log { .. } => "log",
            Shape::Points(_) => "points",
            Shape::Predecessor(_) => "predecessor",
            Shape::Successors(_) => "successors",
            Shape::Finger { .. } => "finger",
            Shape::Key { .. } => "key",
            Shape::Holds { .. } => "holds",
            Shape::Lookup { .. } => "lookup",
            Shape::Interval { .. } => "interval",
            Shape::Stamp { .. } => "stamp",
            Shape::Vote(_) => "vote",
            Shape::Part { .. } => "part",
            Shape::Merged { .. } => "merged",
            Shape::Note(_) => "note",
        }
    }
}

fn names<'a>(json: &mut Json, nodes: impl IntoIterator<Item = &'a NodeId>) {
    nodes.into_iter().for_each(|node| json.string(&node.to_string()));
}

fn part(json: &mut Json, name: &str, entries: &[Entry]) {
    json.string(name);
    json.array(|json| entries.iter().for_each(|entry| json.array(|json| entry.write(json))));
}
