//! What people read on the page: plain sentences for the steps of every row, plain facts for its nodes, and nothing as Rust
//! prints it. And that they find a run for every deliberate bug.

use quorate_core::{NodeId, SortedMap};
use quorate_lab::{Row, Setup, TO_THE_END, catalogue};
use quorate_trace::log::What;
use quorate_trace::{Fact, StepLog, Teller};

/// Bugs that only the explorer finds. Those of three-phase commit need an order of events which hardly any seed has. The last is
/// the sequencer's, and needs the id of a request to be given out again after a crash, which no simulation does.
const ONLY_EXPLORED: [&str; 5] = [
    "aborts_if_one_is_uncertain",
    "commits_if_one_has_precommitted",
    "listens_to_the_dead",
    "takes_part_after_a_crash",
    "takes_a_grant_from_before_its_crash",
];

/// The setups in which a row is looked at: all scenarios, and its usual one.
fn setups(row: &dyn Row) -> Vec<Setup> {
    let scenarios = row.about().scenarios.iter();
    let setup = |words| row.calm_setup_with(words).expect("the setup of a scenario is sound");
    scenarios.map(|scenario| setup(scenario.setup)).chain([row.setup()]).collect()
}

fn logs(row: &dyn Row) -> impl Iterator<Item = StepLog> {
    let run = move |setup| row.run(&setup, true, TO_THE_END).expect("it can be run");
    setups(row).into_iter().map(move |setup| run(setup).log.expect("it was traced"))
}

/// What people read of each row as Rust prints it: one example for each word.
#[derive(Default)]
struct Signs(SortedMap<(&'static str, &'static str), String>);

impl Signs {
    fn look(&mut self, row: &dyn Row, text: &str) {
        for word in ["Some(", "None", "NodeId(", "::", "{", "}", "()", "\\"] {
            if text.contains(word) {
                self.0.entry((row.about().name, word)).or_insert_with(|| text.to_owned());
            }
        }
    }

    #[track_caller]
    fn assert_none(&self) {
        assert!(self.0.is_empty(), "people read {:#?}", self.0);
    }
}

fn words(fact: &Fact) -> Vec<&str> {
    match fact {
        Fact::Role(role) => vec![role.as_str()],
        Fact::Value { name, value } => vec![*name, value.as_str()],
        Fact::Entries { entries, .. } => entries.iter().map(|entry| entry.text.as_str()).collect(),
        Fact::Nodes { name, .. } => vec![*name],
    }
}

#[test]
fn every_row_draws_its_nodes_by_plain_facts() {
    let mut signs = Signs::default();
    for row in catalogue::rows() {
        for log in logs(row) {
            for event in log.events() {
                match &event.what {
                    What::Explain { explained, .. } => {
                        assert!(!explained.facts.is_empty(), "{}", row.about().name);
                        let facts = explained.facts.iter().flat_map(words);
                        facts.for_each(|text| signs.look(row, text));
                    }
                    What::Ask { request: label, .. } | What::Reply { response: label, .. } => {
                        signs.look(row, &label.text);
                    }
                    _ => {}
                }
            }
        }
        let setup = row.setup();
        for node in (1..=setup.nodes.min(9)).map(NodeId) {
            let requests = row.requests(&setup, node).expect("it is sound");
            requests.iter().for_each(|request| signs.look(row, request));
        }
    }
    signs.assert_none();
}

#[test]
fn every_row_tells_its_steps_in_plain_sentences_of_its_own() {
    let (mut signs, mut silent) = (Signs::default(), SortedMap::new());
    for row in catalogue::rows() {
        let name = row.about().name;
        let (mut told, mut untold) = (0, Vec::new());
        for log in logs(row) {
            let mut teller = Teller::default();
            for step in log.steps() {
                let sentence = teller.tell(&log, step);
                signs.look(row, &sentence.sentence);
                let is_own = |what: &What| match what {
                    What::Explain { explained, .. } => explained.sentence.is_some(),
                    _ => false,
                };
                match &step.events[0].what {
                    _ if sentence.is_quiet => {}
                    What::Deliver { .. } | What::Fire { .. } | What::Ask { .. } => {
                        match step.events.iter().any(|event| is_own(&event.what)) {
                            true => told += 1,
                            false => untold.push(sentence.sentence),
                        }
                    }
                    _ => {}
                }
            }
        }
        // What hardly ever happens may be told as of any protocol.
        if untold.len() * 20 > told {
            untold.truncate(5);
            silent.insert(name, untold);
        }
    }
    signs.assert_none();
    assert!(silent.is_empty(), "these rows have no words of their own for {silent:#?}");
}

#[test]
fn a_run_is_found_for_every_deliberate_bug() {
    let mut lost = Vec::new();
    for row in catalogue::rows() {
        for mutant in row.about().mutants {
            let (name, bug) = (row.about().name, mutant.name);
            if ONLY_EXPLORED.contains(&bug) {
                continue;
            }
            let found = row.caught(mutant, TO_THE_END);
            let found = found.expect("the setup of a mutant is sound");
            let Some((setup, broken)) = found else {
                lost.push((name, bug));
                continue;
            };
            assert_eq!(broken.claim, mutant.breaks);
            // The link is all that a friend needs.
            let again = row.setup_with(&setup.to_string()).expect("it can be read back");
            let ran = row.run(&again, false, TO_THE_END).expect("it can be run");
            assert_eq!(ran.result, Err(broken), "{name}: {setup}");
        }
    }
    assert!(lost.is_empty(), "no run shows {lost:#?}");
}
