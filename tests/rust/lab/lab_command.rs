//! `quorate lab` as other programs call it.

use std::net::TcpListener;
use std::process::{Command, Output};

use serde_json::Value;

fn lab(arguments: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
    command.arg("lab").args(arguments).output().expect("it runs")
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

fn json(output: &Output) -> Value {
    serde_json::from_slice(&output.stdout).expect("it is JSON")
}

#[test]
fn the_list_says_of_each_row_what_its_tests_found() {
    let output = lab(&["list", "--json"]);
    assert_eq!(output.status.code(), Some(0), "{}", text(&output.stderr));
    let rows = json(&output);
    let rows = rows.as_array().expect("it is a list");
    for row in rows {
        let status = row["status"].as_array().expect("every row has one");
        let held =
            status.iter().any(|line| line.as_str().is_some_and(|line| line.starts_with("held")));
        assert!(held, "{} was not tested", row["name"]);
        let found = |kind: &str| {
            status
                .iter()
                .filter(|line| line.as_str().is_some_and(|line| line.starts_with(kind)))
                .count()
        };
        let count = |what: &str| row[what].as_array().map_or(0, Vec::len);
        assert_eq!(found("mutant"), count("mutants"), "{}", row["name"]);
        // A normal case that is only there to open the page has no line.
        let scenarios = row["scenarios"].as_array().expect("it is a list").iter();
        let recorded = scenarios.filter(|it| it["name"] != "the_normal_case").count();
        assert_eq!(found("scenario"), recorded, "{}", row["name"]);
        assert_eq!(found("claim "), count("claims"), "{}", row["name"]);
        assert_eq!(found("explored"), count("explorations"), "{}", row["name"]);
    }
    let table = text(&lab(&["list"]).stdout);
    assert!(table.contains(&format!("{} protocols", rows.len())), "{table}");
}

#[test]
fn many_seeds_say_which_claims_they_did_not_check() {
    let seeds = ["run", "percolator", "--seeds", "0..3"];
    let said = text(&lab(&seeds).stdout);
    let line = said.lines().find(|line| line.contains("serializability")).unwrap_or_default();
    assert!(line.contains("not checked") && !line.contains("held"), "{said}");
    let tally = json(&lab(&[&seeds[..], &["--json"]].concat()));
    assert_eq!((&tally["verdict"], &tally["seeds"]), (&"held".into(), &3.into()), "{tally}");
    assert_eq!(
        (&tally["claims"][5]["held"], &tally["claims"][5]["not_checked"]),
        (&0.into(), &3.into()),
        "{tally}"
    );
    let idle = json(&lab(&["run", "paxos", "requests=0", "--json"]));
    assert_eq!(idle["verdict"], "not_checked", "{idle}");
}

#[test]
fn a_run_is_told_in_sentences() {
    let output = lab(&["run", "raft", "--scenario", "a_first_election", "--tell"]);
    let told = text(&output.stdout);
    assert!(told.contains("n1 has 2 of 3 votes, a majority, so it leads term 1."), "{told}");
}

#[test]
fn an_answer_and_a_second_acknowledgement_are_told_as_what_they_are() {
    let told = |words: &str| text(&lab(&Vec::from_iter(words.split(' '))).stdout);
    let chord = told("run chord --scenario the_normal_case --tell");
    assert!(chord.contains("its successor n3, so n2 answers n5."), "{chord}");
    let commit = told("run 2pc --scenario the_normal_case until=2500 drop=n2.n1.1 --tell");
    assert_eq!(commit.matches("It can forget the transaction").count(), 1, "{commit}");
}

#[test]
fn rafts_deliberate_bugs_run_in_the_binary_that_serves() {
    let bug = "mutant=counts_older_term";
    let output = lab(&["run", "raft", "--scenario", "figure_8", bug]);
    assert_eq!(output.status.code(), Some(1), "{}", text(&output.stderr));
    assert!(text(&output.stdout).contains("leader_completeness was broken"));
}

#[test]
fn an_export_has_all_that_its_page_asks_for_and_overwrites_nothing_else() {
    let directory = tempfile::tempdir().expect("there is room");
    let site = directory.path().join("site");
    let path = site.to_str().expect("it is text");
    for _ in 0..2 {
        let output = lab(&["export", path]);
        assert_eq!(output.status.code(), Some(0), "{}", text(&output.stderr));
    }
    for name in ["index.html", "lab.js", "page/stage.js", "book/consensus.html"] {
        let file = std::fs::read_to_string(site.join(name)).expect("it is there");
        let leads_out =
            ["href=\"/", "src=\"/", "\"http", "'http"].iter().any(|it| file.contains(it));
        assert!(!leads_out, "{name} leads out of the site");
    }
    let rows = std::fs::read(site.join("catalogue.json")).expect("it is there");
    let rows: Value = serde_json::from_slice(&rows).expect("it is JSON");
    for row in rows.as_array().expect("it is a list") {
        for scenario in row["scenarios"].as_array().expect("it is a list") {
            let (row, scenario) = (row["name"].as_str(), scenario["name"].as_str());
            let run = format!("runs/{}/{}", row.unwrap_or_default(), scenario.unwrap_or_default());
            assert!(site.join(format!("{run}.json")).exists(), "{run}");
            assert!(site.join(format!("{run}.html")).exists(), "{run}");
        }
    }
    std::fs::write(directory.path().join("mine"), "").expect("it can be written");
    let refused = lab(&["export", directory.path().to_str().expect("it is text")]);
    assert_eq!(refused.status.code(), Some(2), "{}", text(&refused.stderr));
}

#[test]
fn the_same_settings_are_the_same_run_and_another_seed_is_another() {
    let trace = |seed: &str| text(&lab(&["run", "paxos", "loss=20", seed, "--trace"]).stdout);
    let first = trace("seed=5");
    assert_eq!(first, trace("seed=5"));
    assert_ne!(first, trace("seed=6"));
    assert!(first.contains("every claim held"), "{first}");
}

#[test]
fn a_mutant_is_found_and_drawn_and_its_run_is_seen_again() {
    let directory = tempfile::tempdir().expect("there is room");
    let page = directory.path().join("run.html");
    let drawn = page.to_str().expect("it is text");
    let mutant = "mutant=ignores_what_was_accepted";
    let output = lab(&["run", "paxos", mutant, "--seeds", "0..1000", "--json", "--html", drawn]);
    assert_eq!(output.status.code(), Some(1), "{}", text(&output.stderr));
    let run = json(&output);
    assert_eq!(run["broken"]["claim"], "agreement", "{run}");
    assert!(std::fs::read_to_string(&page).is_ok_and(|page| page.contains("agreement")));
    let again = lab(&["run", "paxos", run["setup"].as_str().expect("it has one"), "--json"]);
    assert_eq!((again.status.code(), json(&again)), (Some(1), run));
}

#[test]
fn a_boundary_that_is_broken_as_told_is_no_failure() {
    let output = lab(&["run", "paxos", "--scenario", "duelling_proposers"]);
    assert_eq!(output.status.code(), Some(0), "{}", text(&output.stderr));
    assert!(text(&output.stdout).contains("As it must"), "{}", text(&output.stdout));
    assert_eq!(lab(&["explore", "two_generals"]).status.code(), Some(0));
    let mutant = lab(&["explore", "paxos", "--mutant", "forgets_its_proposal"]);
    assert_eq!(mutant.status.code(), Some(1));
    assert!(text(&mutant.stdout).contains("validity was BROKEN in"), "{}", text(&mutant.stdout));
}

#[test]
fn mutants_are_told_with_the_claim_and_what_it_took() {
    let output = lab(&["mutants", "paxos", "--json"]);
    assert_eq!(output.status.code(), Some(0), "{}", text(&output.stderr));
    let hunts = json(&output);
    assert_eq!(hunts.as_array().map(Vec::len), Some(4), "{hunts}");
    assert!(hunts[1]["seeds_needed"].as_u64().is_some_and(|seeds| seeds > 0), "{hunts}");
    let missed = lab(&["mutants", "paxos", "--seeds", "1", "--states", "10"]);
    assert_eq!(missed.status.code(), Some(1), "{}", text(&missed.stdout));
    assert!(text(&missed.stdout).contains("NOT CAUGHT"), "{}", text(&missed.stdout));
}

#[test]
fn what_is_asked_wrongly_is_told_with_what_is_right() {
    for (arguments, words) in [
        (&["run", "paxso"] as &[&str], "did you mean paxos?"),
        (&["run", "paxos", "nodes=0"], "nodes is a whole number from 1 to"),
        (&["run", "paxos", "los=1"], "did you mean loss?"),
        (&["run", "paxos", "loss"], "write NAME=VALUE"),
        (&["run", "paxos", "faults=pause:n9@0+5"], "n9 is named, but there are only 3 nodes"),
        (&["run", "paxos", "faults=trip:n1@0+5"], "the kinds are crash"),
        (&["run", "paxos", "--scenario", "duelling"], "did you mean duelling_proposers?"),
        (&["run", "paxos", "mutant=none"], "there is no mutant none"),
        (&["run", "two_generals", "nodes=3"], "there are two generals"),
        (&["run", "paxos", "mutant=xyz"], "there are promises_before_durable, "),
        (&["run", "paxos", "byzantine=2"], "there are seed, nodes, "),
        (&["run", "paxos", "faults=link:n1.n7@0+5"], "n7 is named, but there are only 3 nodes"),
        (&["explore", "paxos", "--scope", "7"], "there is no number 7"),
        (&["serve", "--listen", "nowhere"], "such as 127.0.0.1:8640"),
    ] {
        let output = lab(arguments);
        assert_eq!(output.status.code(), Some(2), "{arguments:?}: {}", text(&output.stderr));
        assert!(text(&output.stderr).contains(words), "{arguments:?}: {}", text(&output.stderr));
    }
}

#[test]
fn what_cannot_be_done_here_is_told_with_a_way_out() {
    let taken = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let at = taken.local_addr().expect("it listens").to_string();
    for (arguments, words) in [
        (&["run", "paxos", "--html", "/nowhere/run.html"] as &[&str], "a directory that is there"),
        (&["serve", "--listen", &at], "takes any free port"),
    ] {
        let output = lab(arguments);
        assert_eq!(output.status.code(), Some(1), "{arguments:?}: {}", text(&output.stderr));
        assert!(text(&output.stderr).contains(words), "{arguments:?}: {}", text(&output.stderr));
    }
}

#[test]
fn a_seed_is_an_option_and_a_setting() {
    let run = |words: &[&str]| text(&lab(&[&["run", "paxos", "--json"], words].concat()).stdout);
    assert_eq!(run(&["--seed", "5"]), run(&["seed=5"]));
    assert_ne!(run(&["--seed", "5"]), run(&["--seed", "6"]));
}

#[test]
fn a_claim_that_breaks_is_told_with_what_it_promises() {
    let output = lab(&["run", "redlock", "--scenario", "a_client_stands_still", "--trace"]);
    let said = text(&output.stdout);
    assert!(said.contains("BROKEN exclusion: n4 and n5 are both inside"), "{said}");
    let promise = "No two nodes are inside at the same time.";
    assert!(said.contains(&format!("PROMISED {promise}")), "{said}");
    assert!(said.contains(&format!("It promises: {promise}")), "{said}");
}

#[test]
fn a_hunt_prints_a_small_run_that_breaks_the_claim_again() {
    // As many runs as it takes, however slow the machine is.
    let bounds = ["--minutes", "60", "--runs", "500", "--seed", "0", "--threads", "1"];
    let mutant = ["--mutant", "ignores_what_was_accepted", "--json"];
    let hunted = lab(&[&["hunt", "paxos"][..], &bounds, &mutant].concat());
    assert_eq!(hunted.status.code(), Some(1), "{}", text(&hunted.stderr));
    let found = json(&hunted)["broken"][0].clone();
    assert_eq!(found["claim"], "agreement");
    let setup = found["setup"].as_str().expect("the setup is text");
    let again = lab(&["run", "paxos", setup, "--json"]);
    assert_eq!(json(&again)["broken"]["claim"], "agreement");
}

#[test]
fn a_hunt_with_a_mutant_needs_its_protocol() {
    let refused = lab(&["hunt", "--minutes", "0.01", "--mutant", "ignores_what_was_accepted"]);
    assert_eq!(refused.status.code(), Some(2));
    assert!(text(&refused.stderr).contains("--mutant needs one protocol"));
}

#[test]
fn a_run_is_given_up_when_it_takes_too_long_or_grows_too_large() {
    for (arguments, why) in [
        ("raft --seconds 0.000001", "the run took too long"),
        ("reliable_broadcast nodes=2000 --seconds 3600", "messages were under way"),
        (
            "reliable_broadcast nodes=200 requests=100 --trace --seconds 3600",
            "its trace had more than",
        ),
    ] {
        let output = lab(&["run"].into_iter().chain(arguments.split(' ')).collect::<Vec<_>>());
        assert_eq!(output.status.code(), Some(1), "{arguments}");
        assert!(text(&output.stderr).contains(why), "{arguments}: {}", text(&output.stderr));
    }
}
