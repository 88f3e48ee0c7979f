//! The names of the catalog's nodes, and of the instances and checks on them.
//!
//! | term | on a host | on the shared node |
//! |---|---|---|
//! | a node's *key* | its name in lower case | empty |
//! | a *local id*, which clients see | `web` | `web` |
//! | an *id*, which is unique in the cluster | U+001F, the node's key, a slash and the local id | the local id |
//!
//! The id with an empty local id stands for the node itself, for example as the instance of the node's own checks.

use crate::NODE;
use crate::layout::{MAINTENANCE, NODE_MAINTENANCE};

/// The local id of the check that passes while a host's agent holds its [lease](crate::leases).
pub const AGENT_CHECK: &str = "serfHealth";
/// The name of that check.
pub const AGENT_CHECK_NAME: &str = "Serf Health Status";
/// The output of that check while it passes.
pub const AGENT_IS_ALIVE: &str = "Agent alive and reachable";
/// The service whose instances are the cluster's members.
pub const MEMBERS_SERVICE: &str = "consul";

const HOST_MARKER: char = '\u{1f}';

/// Whether a node may have this name.
pub fn is_valid_name(name: &str) -> bool {
    (1..=255).contains(&name.len()) && !name.contains(|it: char| it == '/' || it.is_control())
}

/// The key of the node with a name.
pub fn key(name: &str) -> String {
    if name.eq_ignore_ascii_case(NODE) { String::new() } else { name.to_ascii_lowercase() }
}

/// A name of the node with a key.
pub fn name(key: &str) -> &str {
    if key.is_empty() { NODE } else { key }
}

/// The id for a local id on the node with a key.
pub fn id(node: &str, local_id: &str) -> String {
    if node.is_empty() { local_id.into() } else { format!("{HOST_MARKER}{node}/{local_id}") }
}

/// The key of an id's node.
pub fn node_of(id: &str) -> &str {
    split(id).0
}

/// The part of an id that clients see.
pub fn local_id(id: &str) -> &str {
    split(id).1
}

/// The id that stands for the node of another id.
pub fn owner_id(id: &str) -> &str {
    &id[..id.len() - local_id(id).len()]
}

/// An id for logs and tables, such as `host-1/web`.
pub fn printable(id: &str) -> &str {
    id.strip_prefix(HOST_MARKER).unwrap_or(id)
}

/// Whether an id is on another node than the shared one.
pub fn is_on_host(id: &str) -> bool {
    !node_of(id).is_empty()
}

/// Whether a check is a host's [`AGENT_CHECK`].
pub fn is_agent_check(id: &str) -> bool {
    is_on_host(id) && local_id(id) == AGENT_CHECK
}

/// Whether a check marks the maintenance of an instance or a node.
pub fn is_maintenance(id: &str) -> bool {
    local_id(id).starts_with(MAINTENANCE) || local_id(id) == NODE_MAINTENANCE
}

/// The id of the check that marks the maintenance of an instance or a node.
pub fn maintenance_id(owner: &str) -> String {
    match split(owner) {
        (node, "") => id(node, NODE_MAINTENANCE),
        (node, instance) => id(node, &format!("{MAINTENANCE}{instance}")),
    }
}

fn split(id: &str) -> (&str, &str) {
    let parts = id.strip_prefix(HOST_MARKER).and_then(|rest| rest.split_once('/'));
    parts.filter(|(node, _)| !node.is_empty()).unwrap_or(("", id))
}
