//! A member that was removed, until its process ends.

use super::levels::{acknowledge, leader};
use super::*;
use quorate_node::root_calls::ChangeMembers;

#[test]
fn a_member_that_was_removed_refuses_at_once_and_others_may_be_asked() {
    let mut node = leader(Mutants::NONE);
    let group = GROUPS[0];
    let change = MemberChange::Remove { node: NodeId(1) };
    node.ask(1, NodeRequest::new(group, ChangeMembers(change).into()));
    for peer in [2, 3] {
        acknowledge(&mut node, NodeId(peer), 1);
    }
    let requests = [put(group, "k", "v"), get(group, "k", false), get(group, "k", true)];
    for (id, request) in (2..).zip(requests) {
        node.ask(id, request);
        // Clients that are told so go on to their next endpoint.
        assert_eq!(outcome(&node, id), Err(Error::NoLeader));
    }
}
