//! Data nodes and zones in a simulated cluster. The nodes are dealt to three zones in turn.

use quorate_core::{NodeId, SortedMap};
use quorate_kv::request::Level;
use quorate_node::members::MemberInfo;
use quorate_node::service::MemberChange;
use quorate_raft::Membership;

/// The feature level that brought both.
pub(crate) const LEVEL: Level = Level(8);
const ZONES: u64 = 3;

pub(crate) fn zone_of(node: NodeId) -> String {
    format!("zone-{}", node.0 % ZONES)
}

/// What a node still needs to be a member with a zone. One that is no member becomes a data node.
pub(crate) fn next_change(node: NodeId, root: &Membership) -> Option<MemberChange> {
    let Some(member) = root.get(node) else {
        return Some(MemberChange::AddDataNode { node, peer_urls: vec![format!("http://{node}")] });
    };
    MemberInfo::decode_or_default(&member.context).zone.is_empty().then(|| {
        let zone = zone_of(node);
        MemberChange::Introduce { node, name: node.to_string(), client_urls: Vec::new(), zone }
    })
}

/// The voters and the data nodes, each with its zone. That is empty if it has none.
pub(crate) fn holders(root: &Membership) -> SortedMap<NodeId, String> {
    let members =
        root.members.iter().map(|(node, it)| (*node, MemberInfo::decode_or_default(&it.context)));
    members
        .filter(|(node, info)| root.is_voter(*node) || info.is_data_node)
        .map(|(node, info)| (node, info.zone))
        .collect()
}
