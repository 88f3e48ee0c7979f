//! Snapshots, checkpoints, Chord, Kademlia and secondary indexes, under settings that no seed draws.

use quorate_lab::{TO_THE_END, catalogue};

/// Each row with settings at the ends of their ranges, or aimed at a weak spot.
const AIMED: &[(&str, &[&str])] = &[
    ("chandy_lamport", &["nodes=2&duplicates=100&late=50", "nodes=10"]),
    ("checkpoint_recovery", &["interval=100", "interval=2000", "pays_only=1&sync=50&crashes=20"]),
    (
        "chord",
        &[
            "successors=1",
            "nodes=2&joining=0&successors=1",
            "nodes=19&successors=16",
            "period=300",
            "period=20&fingers=0",
            "leaves=1000&requests=24",
            "nodes=12&joining=8&leaves=0&crashes=0",
            "leaves=0&crashes=12&lasts=100",
            "leaves=0&crashes=12&successors=2",
            "faults=midwrite:n2@0+300",
        ],
    ),
    (
        "kademlia",
        &[
            "nodes=2&leaving=90",
            "nodes=2&joining=1&leaving=50",
            "k=20&alpha=5",
            "joining=19&leaving=0&k=1&alpha=5",
            "nodes=2&joining=1&leaving=0&crashes=0&k=1",
            "nodes=13&joining=1&leaving=0&crashes=0&k=1&alpha=5&duplicates=100",
            "nodes=64&joining=1&leaving=0&crashes=0&k=1&alpha=1",
            "nodes=100&joining=1&leaving=0&crashes=0&k=2",
        ],
    ),
    (
        "secondary_indexes",
        &[
            "nodes=1",
            "nodes=1&index=2",
            "keys=100",
            "index=0&keys=1&sync=50&crashes=10&requests=100",
            "index=1&keys=1&sync=50&crashes=10&requests=100",
            "index=2&keys=1&sync=50&crashes=10&requests=100",
        ],
    ),
];

#[test]
fn claims_hold_under_aimed_settings() {
    let mut failures = Vec::new();
    for (name, settings) in AIMED {
        let row = catalogue::row(name).expect("it is in the catalogue");
        for words in *settings {
            let setup = row.setup_with(words).expect("the setup is sound");
            let broken = row.first_broken(&setup, 0..10, None, TO_THE_END).expect("it is sound");
            failures.extend(broken.map(|(seed, how)| format!("{name} {words}&seed={seed}: {how}")));
        }
    }
    assert!(failures.is_empty(), "{failures:#?}");
}

#[test]
fn too_many_nodes_are_refused() {
    for name in ["chandy_lamport", "checkpoint_recovery", "chord", "kademlia"] {
        let row = catalogue::row(name).expect("it is in the catalogue");
        assert!(row.setup_with("nodes=10000").and_then(|it| row.check(&it)).is_err(), "{name}");
    }
}

/// The judge of Chord rests while Zave's assumption is violated. That must stay the exception.
#[test]
fn most_runs_of_chord_are_judged_to_their_end() {
    let row = catalogue::row("chord").expect("it is in the catalogue");
    let usual = (0..100).map(|seed| quorate_lab::Setup { seed, ..row.setup() }).collect();
    let drawn = (0..100).map(|seed| row.drawn_setup(seed)).collect();
    let kinds: [(_, Vec<_>); 2] = [("usual", usual), ("drawn", drawn)];
    for (kind, setups) in kinds {
        let (mut violated, mut not_judged) = (0.0, 0.0);
        for setup in setups {
            let ran = row.run(&setup, false, TO_THE_END).expect("the setup is sound");
            violated += ran.measure("outside_the_model").expect("it is measured");
            not_judged += ran.measure("end_not_judged").expect("it is measured");
        }
        println!("of 100 {kind} runs, {violated} violate the assumption, and {not_judged} end so");
        assert!(not_judged <= 25.0, "{not_judged} of 100 {kind} runs are not judged in the end");
    }
}
