//! What a reader sees first: each row's normal case, the pictures of whole clusters, and the names that find a row.

use quorate_core::{NodeId, SortedSet};
use quorate_lab::{Row, TO_THE_END, catalogue, names};
use quorate_trace::log::What;
use quorate_trace::{Fact, Shape, StepLog};

fn log(name: &str, words: &str) -> StepLog {
    let row = catalogue::row(name).expect("it is in the catalogue");
    let setup = row.named_setup(words).expect("the words are sound");
    row.run(&setup, true, TO_THE_END).expect("it can be run").log.expect("it was traced")
}

/// The shapes of all steps, each with its node.
fn shapes(log: &StepLog) -> Vec<(NodeId, &Shape)> {
    let mut shapes = Vec::new();
    for event in log.events() {
        if let What::Explain { node, explained } = &event.what {
            shapes.extend(explained.shapes.iter().map(|shape| (*node, shape)));
        }
    }
    shapes
}

#[test]
fn nothing_goes_wrong_in_the_normal_case_of_any_row() {
    for row in catalogue::rows() {
        let (name, normal) = (row.about().name, row.normal_case());
        let words = format!("scenario={}", normal.name);
        let setup = row.named_setup(&words).expect("it is found by its name");
        assert!(setup.faults.is_empty() && setup.mutant.is_none(), "{name}: {setup}");
        assert_eq!(setup.clone().calm(), setup, "{name}");
        let log = log(name, &words);
        assert_eq!(log.failing(), None, "{name}");
        let liars = ["liar", "traitor", "attacker"].map(Fact::role);
        for event in log.events() {
            if let What::Explain { explained, .. } = &event.what {
                assert!(!explained.facts.iter().any(|fact| liars.contains(fact)), "{name}");
            }
        }
    }
}

#[test]
fn the_votes_show_what_an_equivocating_primary_told_whom() {
    let log = log("pbft", "scenario=equivocating_primary");
    let told = |(node, shape): (NodeId, &Shape)| match shape {
        Shape::Vote(vote) if vote.order == [0, 1, 0] => {
            Some(format!("{} to {node}: {}", vote.voter, vote.value))
        }
        _ => None,
    };
    let told: SortedSet<String> = shapes(&log).into_iter().filter_map(told).collect();
    assert_eq!(Vec::from_iter(told), ["n1 to n2: c1.1", "n1 to n3: c1.1", "n1 to n4: null"]);
}

#[test]
fn a_quorum_is_drawn_whole_although_its_node_forgets_the_votes() {
    for (name, scenario) in
        [("bracha_broadcast", "the_normal_case"), ("hotstuff", "three_certificates_commit")]
    {
        let log = log(name, &format!("scenario={scenario}"));
        let voter = |(node, shape): (NodeId, &Shape)| match shape {
            Shape::Vote(vote)
                if node == NodeId(1) && vote.order[..2].contains(&1) && vote.needed == 3 =>
            {
                Some((vote.order, vote.voter))
            }
            _ => None,
        };
        let votes: SortedSet<_> = shapes(&log).into_iter().filter_map(voter).collect();
        let (first, _) = votes.first().expect("n1 counts votes");
        assert_eq!(
            votes.iter().filter(|(order, _)| order == first).count(),
            3,
            "{name}: {votes:?}"
        );
    }
}

#[test]
fn the_true_time_is_within_every_interval_that_is_drawn() {
    for name in ["truetime", "spanner"] {
        let normal = catalogue::row(name).expect("it is in the catalogue").normal_case();
        let (log, mut count) = (log(name, &format!("scenario={}", normal.name)), 0);
        for event in log.events() {
            let What::Explain { explained, .. } = &event.what else { continue };
            for shape in &explained.shapes {
                if let Shape::Interval { earliest, latest, origin } = shape {
                    let now = origin + event.at.as_millis() as u64;
                    assert!((*earliest..=*latest).contains(&now), "{name}: {shape:?} at {now}");
                    count += 1;
                }
            }
        }
        assert!(count > 0, "{name}");
    }
}

#[test]
fn rows_are_found_by_their_common_names() {
    let name = |row: &dyn Row| row.about().name;
    let found = |text| names::search(text).into_iter().map(name).collect::<Vec<_>>();
    assert_eq!(found("2pc"), ["two_phase_commit"]);
    assert_eq!(found("PBFT"), ["pbft"]);
    assert_eq!(found("dht"), ["chord", "kademlia"]);
    assert_eq!(found("zookeeper"), ["zab"]);
    assert_eq!(found("Multi-Paxos"), ["multi_paxos"]);
    assert!(found("crdt").contains(&"counters") && found("?").is_empty());
    assert_eq!(catalogue::row("2PC").map(name), Ok("two_phase_commit"));
    let refused = catalogue::row("dht").map(name).expect_err("it fits two").to_string();
    assert!(refused.ends_with("choose one of chord, kademlia"), "{refused}");
    for (row, _) in names::ALIASES {
        assert_eq!(catalogue::row(row).map(name), Ok(*row));
    }
}
