//! What clients ask of Raft in the lab, and how that and the rest is put into words.

use bytes::Bytes;
use quorate_core::NodeId;
use quorate_flawed::raft::{
    Change, Message, Outcome, Raft, Record, Refusal, Request, Response, Timer, VoteKind, words,
};
use quorate_sim::Describe;
use quorate_trace::Label;

use crate::harness::Asking;

/// What the leader alone can do.
pub(crate) const LEADERS: i64 = TRANSFERS.0 | CHANGES.0 | JOINT_CHANGES.0;

/// Each kind of request has a bit of the parameter `kinds`, and a weight for the random choice.
const PROPOSALS: (i64, u64) = (1, 6);
pub(super) const READS: (i64, u64) = (2, 6);
const TRANSFERS: (i64, u64) = (4, 2);
const CHANGES: (i64, u64) = (8, 4);
const JOINT_CHANGES: (i64, u64) = (16, 2);

/// All kinds.
pub(crate) const ALL: i64 = 31;

/// A kind, its bit and its weight, and what it has to ask.
type Offer<'a> = ((i64, u64), &'a dyn Fn() -> Vec<Request>);

/// What clients may ask of a member, kind by kind, each with how often it is asked.
fn by_kind(kinds: i64, asked: u32, node: NodeId, nodes: &[NodeId]) -> Vec<(u64, Vec<Request>)> {
    let proposals = || vec![Request::Propose(Bytes::from(format!("v{}", asked + 1)))];
    let others = || nodes.iter().copied().filter(|other| *other != node);
    let transfers = || others().map(Request::Transfer).collect();
    let changes = || nodes.iter().copied().flat_map(changes_of).collect();
    let joint = || {
        let pairs = nodes.iter().enumerate();
        let pairs = pairs.flat_map(|(at, a)| nodes[at + 1..].iter().map(|b| (*a, *b)));
        pairs.map(|(a, b)| Request::ChangeMembership(both(a, b))).collect()
    };
    let all: [Offer<'_>; 5] = [
        (PROPOSALS, &proposals),
        (READS, &|| vec![Request::Read]),
        (TRANSFERS, &transfers),
        (CHANGES, &changes),
        (JOINT_CHANGES, &joint),
    ];
    let wanted = all.into_iter().filter(|((bit, _), _)| kinds & bit != 0);
    wanted.map(|((_, weight), requests)| (weight, requests())).collect()
}

/// Four changes for each member: it comes as a learner, gets a vote, loses it, goes.
fn changes_of(node: NodeId) -> [Request; 4] {
    let changes = [
        Change::AddLearner { node, context: Bytes::new() },
        Change::Promote { node },
        Change::Demote { node },
        Change::Remove { node },
    ];
    changes.map(Request::ChangeMembership)
}

/// Two votes move at the same time.
fn both(a: NodeId, b: NodeId) -> Change {
    Change::All(vec![Change::Demote { node: a }, Change::Demote { node: b }])
}

/// All that may be asked of a member, in an order that scenarios count by.
pub(crate) fn requests(kinds: i64, asked: u32, node: NodeId, nodes: &[NodeId]) -> Vec<Request> {
    by_kind(kinds, asked, node, nodes).into_iter().flat_map(|(_, requests)| requests).collect()
}

/// What a simulated client asks next, of any member.
pub(crate) fn ask(
    kinds: i64,
    asking: &mut Asking<'_>,
    nodes: &[NodeId],
) -> Option<(NodeId, Request)> {
    let node = asking.any_node();
    let mut kinds = by_kind(kinds, asking.asked, node, nodes);
    kinds.retain(|(_, requests)| !requests.is_empty());
    let mut drawn = asking.rng.below(kinds.iter().map(|(weight, _)| weight).sum::<u64>().max(1));
    for (weight, mut requests) in kinds {
        match drawn.checked_sub(weight) {
            Some(left) => drawn = left,
            None => {
                let at = asking.rng.below(requests.len() as u64) as usize;
                return Some((node, requests.swap_remove(at)));
            }
        }
    }
    None
}

/// Whether a message is of no interest here: a leader saying that it is there, and what members know of each other's runs,
/// which matters to those alone that have lost their memory.
fn is_routine(message: &Message) -> bool {
    words::is_routine(message) || matches!(message, Message::Hello { .. })
}

/// What a message is one of, for readers of the stage: a vote is no refusal, and a question before an election no election.
fn kind(message: &Message) -> Option<&'static str> {
    match message {
        Message::RequestVote { kind: VoteKind::Pre, .. } => Some("would you vote?"),
        Message::RequestVote { .. } => Some("vote for me"),
        Message::Vote { is_pre: true, is_granted: true, .. } => Some("I would"),
        Message::Vote { is_pre: true, .. } => Some("I would not"),
        Message::Vote { is_granted: true, .. } => Some("my vote"),
        Message::Vote { .. } => Some("no vote"),
        Message::Appended { outcome: Outcome::Conflict { .. } | Outcome::Stale, .. } => {
            Some("not appended")
        }
        _ => None,
    }
}

fn request(request: &Request) -> Label {
    Label::new(&match request {
        Request::Propose(payload) => format!("Propose {}", words::plain(payload)),
        Request::Read => "Read".to_owned(),
        Request::Transfer(to) => format!("Transfer to {to}"),
        Request::ChangeMembership(change) => format!("Change: {}", self::change(change)),
    })
}

fn change(change: &Change) -> String {
    match change {
        Change::AddLearner { node, .. } => format!("add {node} as a learner"),
        Change::Promote { node } => format!("promote {node}"),
        Change::Demote { node } => format!("demote {node}"),
        Change::Remove { node } => format!("remove {node}"),
        Change::Update { node, .. } => format!("update {node}"),
        Change::All(changes) => changes.iter().map(self::change).collect::<Vec<_>>().join(" and "),
    }
}

fn response(response: &Response) -> Label {
    Label::new(&match response {
        Response::Committed(index) => format!("committed at {index}"),
        Response::Readable(index) => format!("may read at {index}"),
        Response::Transferring => "is handing over".to_owned(),
        Response::Changed(index) => format!("changed at {index}"),
        Response::Refused(refusal) => format!("refused: {}", self::refusal(*refusal)),
        Response::Unknown => "the outcome is unknown".to_owned(),
    })
}

fn refusal(refusal: Refusal) -> String {
    match refusal {
        Refusal::NoLeader => "there is no leader".to_owned(),
        Refusal::NotLeader { leader: Some(leader) } => format!("{leader} leads"),
        Refusal::NotLeader { leader: None } => "another may lead".to_owned(),
        Refusal::Overloaded => "too much to do".to_owned(),
        Refusal::NoSuchMember => "no such member".to_owned(),
        Refusal::AlreadyThere => "it is so already".to_owned(),
        Refusal::ChangeUnderWay => "another change is under way".to_owned(),
        Refusal::TermNotOpen => "the term has just begun".to_owned(),
        Refusal::LastVoter => "nobody would vote".to_owned(),
        Refusal::NotCaughtUp => "it lacks too much".to_owned(),
        Refusal::NoQuorum => "too few would be there".to_owned(),
    }
}

pub(crate) fn describe() -> Describe<Raft> {
    Describe {
        message: |message: &Message| {
            let text = words::message(message, words::plain);
            let label = match kind(message) {
                Some(kind) => Label::of_kind(kind, &text),
                None => Label::new(&text),
            };
            if is_routine(message) { label.routine() } else { label }
        },
        timer: |timer: &Timer| Label::new(words::timer(*timer)),
        record: |record: &Record| Label::new(&words::record(record, words::plain)),
        request,
        response,
    }
}
