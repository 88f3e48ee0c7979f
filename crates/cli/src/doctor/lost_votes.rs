//! The finding for a cluster in which so many members have lost their votes that no leader can give them back.

use quorate_client::proto::shards::Finding;

use super::facts::{Facts, NodeFacts};

const PROBLEM: &str =
    "too many members have lost their votes, so the cluster cannot elect a leader again";
const FIX: &str = "stop all members, run `quorate recover --data-dir DIR` on the member with the data to keep, and add the others \
    with empty directories. If the members without a vote still have their data, another member has started with the disk of an \
    earlier cluster: recover one without a vote, and not that other member";

pub(super) fn finding(facts: &Facts) -> Option<Finding> {
    let voters = || facts.nodes.iter().filter(|it| it.seen.votes());
    let members = Vec::from_iter(voters().filter(|it| has_lost_vote(it)).map(NodeFacts::name));
    let all = voters().count();
    if members.is_empty() || all - members.len() > all / 2 || facts.has_leader() {
        return None;
    }
    let details = voters().filter_map(data_of).collect();
    Some(Finding { members, details, ..Finding::error("votes-lost", PROBLEM, FIX) })
}

fn has_lost_vote(node: &NodeFacts) -> bool {
    node.checkup().is_some_and(|it| it.findings.iter().any(|it| it.kind == "lost-state"))
}

fn data_of(node: &NodeFacts) -> Option<String> {
    let status = node.seen.status.as_ref().ok()?;
    let vote = if has_lost_vote(node) { "has no vote" } else { "has its vote" };
    let data = match status.raft_index {
        0 => "no data".into(),
        index => format!("data up to revision {} and index {index}", status.header?.revision),
    };
    Some(format!("{} {vote}, and {data}", node.name()))
}
