//! Casper FFG in plain sentences, and its nodes as they are drawn.

use quorate_core::Input;
use quorate_protocols::bft::casper_ffg::{Casper, Message, Offence, Timer, Vote};
use quorate_sim::Describe;
use quorate_trace::{Fact, Label, Shape, shape};

use crate::portrayal::{Moved, Pictured, Portrayal};
use crate::simulation::printed;

pub(super) const PORTRAYAL: Portrayal<Casper> =
    Portrayal::new(tell, draw).described(describe).pictured(picture);

fn describe() -> Describe<Casper> {
    Describe {
        message: |message| match message {
            Message::Propose(checkpoint) => format!("Propose({checkpoint:?})").into(),
            Message::Votes(votes) => Label::from(format!("Vote({})", links(votes)))
                .carrying(&votes.first().map(arrow).unwrap_or_default()),
            Message::Gossip(votes) => {
                Label::from(format!("Gossip({} votes)", votes.len())).routine()
            }
        },
        record: |_| "votes".into(),
        request: |()| "wait for a new final checkpoint".into(),
        response: |height| format!("height {height} is final").into(),
        ..printed()
    }
}

fn links<'a>(votes: impl IntoIterator<Item = &'a Vote>) -> String {
    let link = |vote: &Vote| format!("{:?} to {:?}", vote.source, vote.target);
    let mut links: Vec<String> = votes.into_iter().map(link).collect();
    links.dedup();
    links.join(", ")
}

fn draw(node: &Casper) -> Vec<Fact> {
    let Some(node) = node.validator() else { return vec![Fact::role("liar")] };
    vec![
        Fact::role("validator"),
        Fact::value("head", format!("{:?}", node.head())),
        Fact::value("justified", format!("{:?}", node.justified())),
        Fact::value("final", format!("{:?}", node.finalised())),
        Fact::nodes("slashable", node.tally().slashable()),
    ]
}

/// The stake behind each link. Two thirds of all stake justify its target.
fn picture(node: &Pictured<'_, Casper>) -> Vec<Shape> {
    let stakes = &node.config.stakes;
    let total: u64 = stakes.values().sum();
    let needed = match node.config.mutants.has("half_is_enough") {
        true => total.div_ceil(2),
        false => (2 * total).div_ceil(3),
    };
    let counted = node
        .fresh(|state| state.validator().into_iter().flat_map(|it| it.tally().votes()).collect());
    let shape = |vote: &Vote| {
        Shape::Vote(shape::Vote {
            step: format!("stake for a checkpoint at height {}", vote.target.height()),
            order: [vote.target.height(), 0, 0],
            value: arrow(vote),
            voter: vote.validator,
            weight: stakes.get(&vote.validator).copied().unwrap_or(0),
            needed,
        })
    };
    let note = node.state.validator().map(|it| Shape::Note(format!("final: {:?}", it.finalised())));
    counted.into_iter().map(shape).chain(note).collect()
}

fn arrow(vote: &Vote) -> String {
    format!("{:?}→{:?}", vote.source, vote.target)
}

fn tell(moved: &Moved<'_, Casper>) -> Option<String> {
    let me = moved.node;
    let (Some(before), Some(after)) = (moved.before.validator(), moved.after.validator()) else {
        return Some(match (moved.sent_to, moved.input) {
            ([], _) => format!("{me} is Byzantine, and waits."),
            (_, Input::Deliver { from, .. }) => {
                format!("{me} seconds the vote of {from}, and tells no other node.")
            }
            _ => format!("{me} is Byzantine, and speaks out of turn to {}.", moved.receivers()),
        });
    };
    let mut sentences = vec![match moved.input {
        Input::Ask { .. } => format!("A client of {me} waits for a new final checkpoint."),
        Input::Deliver { from, message } => match message {
            Message::Propose(checkpoint) => format!("{me} gets the checkpoint {checkpoint:?}."),
            Message::Votes(votes) => format!("{me} hears {from} vote from {}.", links(votes)),
            Message::Gossip(_) => format!("{me} gets the votes that {from} has seen."),
        },
        Input::Fire(Timer::Propose) => format!("{me} adds the checkpoint {:?}.", after.head()),
        Input::Fire(_) => format!("{me} gossips the votes that it has seen."),
        Input::Synced { .. } | Input::Lost { .. } => return None,
    }];
    let is_new =
        |vote: &&Vote| vote.validator == me && before.tally().votes().all(|old| old != *vote);
    sentences.extend(
        after.tally().votes().find(is_new).map(|vote| format!("It votes from {}.", links([vote]))),
    );
    if before.justified() != after.justified() {
        sentences.push(format!("Now {:?} is justified.", after.justified()));
    }
    if before.finalised() != after.finalised() {
        sentences.push(format!("For {me}, {:?} is final.", after.finalised()));
    }
    for (node, offence) in after.tally().offences().difference(before.tally().offences()) {
        let offence = if *offence == Offence::DoubleVote { "double" } else { "surround" };
        sentences.push(format!("It can slash {node} for a {offence} vote."));
    }
    Some(sentences.join(" "))
}
