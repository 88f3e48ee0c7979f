//! Verdicts can be trusted: "held" needs a check that ran, liveness is checked with nodes down, and faults beyond a model warn.

use quorate_core::NodeId;
use quorate_lab::{Expected, Limits, Parameter, Ran, Row, Setup, TO_THE_END, Verdict, catalogue};
use quorate_sim::Counters;
use quorate_trace::log::{Event, What};

fn setup(name: &str, words: &str) -> (&'static dyn Row, Setup) {
    let row = catalogue::row(name).expect("it is in the catalogue");
    (row, row.named_setup(words).expect("the setup is sound"))
}

fn run(name: &str, words: &str) -> Ran {
    let (row, setup) = setup(name, words);
    row.run(&setup, false, TO_THE_END).expect("it can be run")
}

/// Settings that change what a claim demands, and not whether it is checked.
const CHANGES_THE_CLAIM: [(&str, &str); 1] = [("rate_limiters", "exact")];

/// What the nodes do in a run.
fn events(row: &dyn Row, setup: &Setup) -> Vec<Event> {
    let log = row.run(setup, true, TO_THE_END).expect("it can be run").log.expect("it was traced");
    log.events().iter().filter(|event| !matches!(event.what, What::Note { .. })).cloned().collect()
}

/// The same setup with one of the row's switches changed, in each possible way.
fn neighbours(row: &dyn Row, setup: &Setup) -> Vec<Setup> {
    let about = row.about();
    let is_switch = |it: &&Parameter| {
        it.max - it.min <= 3 && !CHANGES_THE_CLAIM.contains(&(about.name, it.name))
    };
    let mut all = Vec::new();
    for switch in about.parameters.iter().filter(is_switch) {
        for value in
            (switch.min..=switch.max).filter(|it| *it != setup.parameter(about, switch.name))
        {
            let mut other = setup.clone();
            other.parameters.insert(switch.name.to_owned(), value);
            all.push(other);
        }
    }
    all
}

/// This test does not believe the checks' own reports. It takes each run that is known to break a claim, and changes one
/// setting. If the nodes still do exactly the same, the claim is still false, and so must not be reported as held.
#[test]
fn no_setting_turns_a_broken_claim_into_one_that_held() {
    let (mut compared, mut wrong) = (0, Vec::new());
    for row in catalogue::rows() {
        for scenario in row.about().scenarios {
            let Expected::Breaks(claim) = scenario.expected else { continue };
            let setup =
                row.calm_setup_with(scenario.setup).expect("the setup of a scenario is sound");
            let broken = row.run(&setup, false, TO_THE_END).expect("it can be run");
            // A run that differs in its counters is another run. One that goes on and on has not held.
            let Counters { steps, .. } = broken.counters;
            let go_on = |now: &Counters| {
                now.steps < steps + 5_000
                    && (now.steps != steps || now.sent == broken.counters.sent)
            };
            for other in neighbours(row, &setup) {
                let Ok(Ran { result: Ok(()), verdicts, .. }) = row.run(&other, false, &go_on)
                else {
                    continue;
                };
                if events(row, &other).starts_with(&events(row, &setup)) {
                    compared += 1;
                    if verdicts.of(claim) == Some(Verdict::Held) {
                        wrong.push(format!(
                            "{claim}: quorate lab run {} '{other}'",
                            row.about().name
                        ));
                    }
                }
            }
        }
    }
    assert!(wrong.is_empty(), "these claims are false, and reported as held: {wrong:#?}");
    assert!(compared >= 15, "only {compared} settings switch a check off");
}

/// Rows whose nodes work without clients.
const SELF_STARTING: [&str; 14] = [
    "bully_election",
    "byzantine_generals",
    "casper_ffg",
    "chord",
    "clock_sync",
    "common_coin",
    "heartbeat",
    "phi_accrual",
    "proof_of_work",
    "raft",
    "ring_election",
    "swim",
    "tendermint",
    "token_ring",
];

#[test]
fn no_claim_about_clients_holds_in_a_run_without_clients() {
    // These speak of the state at the start, or of the nodes' own upkeep.
    let of_nodes = [
        "one_owner",
        "load",
        "keeps_contacts",
        "thrift",
        "one_server",
        "one_primary",
        "re_replication",
        "coordination",
    ];
    let mut wrong = Vec::new();
    for row in catalogue::rows().filter(|row| !SELF_STARTING.contains(&row.about().name)) {
        let setup = row.calm_setup_with("asks=&lasts=300&patience=0").expect("the setup is sound");
        let ran = row.run(&setup, false, TO_THE_END).expect("it can be run");
        wrong.extend(
            ran.verdicts
                .held()
                .filter(|claim| !of_nodes.contains(claim))
                .map(|claim| (row.about().name, claim)),
        );
    }
    assert!(wrong.is_empty(), "{wrong:?}");
}

#[test]
fn a_check_that_is_off_says_why() {
    for (name, words, claim, hint) in [
        ("tendermint", "scenario=amnesia", "agreement", "forks=1"),
        ("percolator", "", "serializability", "serial=1"),
        ("counters", "", "never_negative", "beyond=1"),
        ("sets", "", "back_again", "beyond=1"),
        ("registers", "", "no_lost_write", "beyond=1"),
        ("chord", "scenario=three_leave_in_a_row&within=1", "one_ring", "assumption"),
        ("raft", "scenario=a_first_election", "linearizable_reads", "Nothing happened"),
        ("paxos", "scenario=duelling_proposers", "agreement", "another claim broke"),
    ] {
        let verdict = run(name, words).verdicts.of(claim);
        assert!(
            matches!(verdict, Some(Verdict::NotChecked(why)) if why.contains(hint)),
            "{name}: {verdict:?}"
        );
    }
}

#[test]
fn an_exploration_checks_liveness_only_if_it_follows_every_run_to_its_end() {
    let row = catalogue::row("ricart_agrawala").expect("it is in the catalogue");
    let verdict = |states_max| {
        let found = row.explore(1, None, Limits { threads: 2, states_max }, &mut |_| true);
        found.expect("it has a scope").verdicts.of("no_starvation")
    };
    assert_eq!(verdict(None), Some(Verdict::Held));
    assert!(matches!(verdict(Some(10)), Some(Verdict::NotChecked(_))));
}

#[test]
fn two_clients_of_spanner_that_overwrite_one_version_break_serializability() {
    let words = "scenario=a_commit_waits_for_its_time&mutant=ignores_locks&asks=n1@5,n1@5";
    assert_eq!(run("spanner", words).verdicts.of("serializability"), Some(Verdict::Broken));
}

#[test]
fn liveness_is_checked_before_a_tolerated_node_restarts() {
    let words = "loss=0&crashes=0&lasts=20&patience=3000&asks=n1@0,n2@0&faults=crash:n3@0+100";
    let ran = run("ben_or", words);
    assert_eq!((ran.result, ran.stayed_down), (Ok(()), vec![NodeId(3)]));
    // This bug needs every node. It would go unnoticed if n3 came back first.
    let broken =
        run("ben_or", &format!("{words}&asks=n1@0,n2@0,n3@10&mutant=waits_for_all")).result;
    assert!(broken.as_ref().is_err_and(|it| it.what.contains("n3 still down")), "{broken:?}");
    // Of two nodes, only one is tolerated. The other restarts, and the run holds.
    let ran = run("paxos", "crashes=0&lasts=50&asks=n1@10&faults=crash:n2@0+900,crash:n3@0+900");
    assert_eq!((ran.result, ran.stayed_down), (Ok(()), vec![NodeId(2)]));
}

#[test]
fn termination_does_not_hold_because_every_correct_node_is_down() {
    let all = "crash:n1@1+900,crash:n2@1+900,crash:n3@1+900";
    for (name, more) in [
        ("tendermint", ",crash:n4@1+900"),
        ("common_coin", ",crash:n4@1+900"),
        ("ben_or", "&asks=n1@0,n2@0,n3@0"),
    ] {
        let ran = run(name, &format!("lasts=50&patience=0&crashes=0&faults={all}{more}"));
        assert_ne!(ran.verdicts.of("termination"), Some(Verdict::Held), "{name}");
    }
}

#[test]
fn a_run_names_only_the_claims_that_it_checked_while_nodes_were_down() {
    let down = "crashes=0&faults=crash:n2@0+60000";
    assert_eq!(run("paxos", down).held_while_down, ["termination"]);
    assert!(run("paxos", &format!("{down}&requests=0")).held_while_down.is_empty());
    let ran = run("multi_primary", down);
    assert_eq!(ran.verdicts.of("convergence"), Some(Verdict::Held));
    assert_eq!(ran.held_while_down, ["termination"]);
}

#[test]
fn a_master_averages_the_other_clocks_while_one_client_is_dead() {
    let ran = run("clock_sync", "way=1&faults=crash:n3@0+60000");
    assert_eq!((ran.result, ran.held_while_down), (Ok(()), vec!["convergence"]));
}

#[test]
fn only_a_fault_outside_the_model_gives_a_warning() {
    for row in catalogue::rows() {
        for seed in 0..20 {
            let warnings = row.warnings(&Setup { seed, ..row.setup() });
            assert!(warnings.is_empty(), "{}: {warnings:?}", row.about().name);
        }
    }
    for (name, words, clause) in [
        ("central_mutex", "loss=5", "messages are lost"),
        ("central_mutex", "drop=n2.n1.1", "messages are lost"),
        ("central_mutex", "duplicates=5", "messages arrive twice"),
        ("spanner", "faults=crash:n2@0+5", "n2 crashes"),
        ("spanner", "fast=10", "runs 10 % fast"),
        ("redlock", "scenario=a_server_forgets", "n2 crashes"),
        ("redlock", "scenario=a_client_stands_still", "a node pauses"),
        ("redlock", "scenario=a_clock_jumps", "a clock drifts or jumps"),
        ("bully_election", "scenario=split_brain", "a link is cut"),
        ("bully_election", "delay=1-50", "may take 50 ms"),
        ("viewstamped_replication", "scenario=a_majority_forgets", "2 of 3 nodes are down"),
        ("tendermint", "scenario=amnesia", "less than a third"),
        ("raft", "scenario=clocks_worse_than_trusted", "the lease allows 0 %"),
        ("flexible_paxos", "scenario=rows_on_either_side", "need not meet"),
        ("abd_register", "scenario=quorums_that_do_not_meet", "need not meet"),
    ] {
        let (row, setup) = setup(name, words);
        let warnings = row.warnings(&setup);
        assert!(
            warnings.len() == 1 && warnings[0].contains(clause),
            "{name} {words}: {warnings:?}"
        );
    }
}

#[test]
fn a_boundary_says_what_this_protocol_does_not_promise() {
    let about = |name| catalogue::row(name).expect("it is in the catalogue").about();
    let skew = about("percolator").boundary("serializability", None);
    assert!(skew.starts_with("Percolator does not promise “serializability”."), "{skew}");
    let bug = about("lease_lock").boundary("fenced", Some("ignores_the_token"));
    assert!(bug.contains("deliberate bug"), "{bug}");
}
