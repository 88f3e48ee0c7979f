//! People strike a run by hand: each strike adds a word to the setup, and everything before it stays as it was.

use std::time::Duration;

use quorate_lab::{Setup, TO_THE_END, catalogue};
use quorate_trace::log::{Event, What};

/// What happens before that millisecond, with the setup changed by some words.
fn events(name: &str, setup: &Setup, words: &str, before_ms: u64) -> Vec<Event> {
    let row = catalogue::row(name).expect("it is in the catalogue");
    let setup = setup.clone().read(words, row.about()).expect("the words are sound");
    let log = row.run(&setup, true, TO_THE_END).expect("it can be run").log.expect("it was traced");
    let end = Duration::from_millis(before_ms);
    log.events().iter().take_while(|event| event.at < end).cloned().collect()
}

#[track_caller]
fn assert_same(before: &[Event], now: &[Event], what: &str) {
    let differ = before.iter().zip(now).find(|(before, now)| before != now);
    assert!(before == now, "{what}: {} events, then {}; {differ:?}", before.len(), now.len());
}

#[test]
fn what_came_before_a_strike_stays_as_it_was_in_every_row() {
    const FAULTS: [&str; 5] = ["crash:n1", "pause:n2", "cut:n1", "link:n1.n2", "slow:n1.n2-200"];
    // In the sample, the rows take turns with the faults.
    let faults_each = if crate::sample::runs_all_seeds() { FAULTS.len() } else { 1 };
    for (place, row) in catalogue::rows().enumerate() {
        // As the page has it: with drawn requests and faults, which must stay the same.
        let setup = row.setup();
        let at = setup.lasts_ms / 2;
        let name = row.about().name;
        let plain = events(name, &setup, "", at);
        assert!(!plain.is_empty(), "{name}");
        let until = setup.lasts_ms + 2_500;
        let kept: String = setup
            .to_string()
            .split('&')
            .find_map(|word| word.strip_prefix("faults="))
            .map(|it| it.to_owned() + ",")
            .unwrap_or_default();
        for fault in FAULTS.iter().cycle().skip(place).take(faults_each) {
            let words = format!("faults={kept}{fault}@{at}+3600000&until={until}");
            assert_same(&plain, &events(name, &setup, &words, at), &format!("{name}: {fault}"));
        }
        let words = format!("also=n1@{at}&until={until}");
        assert_same(&plain, &events(name, &setup, &words, at), &format!("{name}: a request"));
    }
}

#[test]
fn a_node_that_was_crashed_by_hand_can_be_started_again() {
    let row = catalogue::row("raft").expect("it is in the catalogue");
    let setup = row.named_setup("scenario=a_first_election").expect("it is one of its scenarios");
    let down = "faults=crash:n1@150+3600000&until=4000";
    let started = "faults=crash:n1@150+1850&until=4000";
    // How long a fault is to last is a part of what it is called.
    let of_nodes = |words| {
        let mut events = events("raft", &setup, words, 2_000);
        events.retain(|it| !matches!(it.what, What::Crash { .. } | What::FaultBegins { .. }));
        events
    };
    assert_same(&of_nodes(down), &of_nodes(started), "started again");
}

#[test]
fn a_request_by_hand_is_answered() {
    let row = catalogue::row("raft").expect("it is in the catalogue");
    let setup = row.named_setup("scenario=a_first_election&also=n3@150&until=1000").expect("sound");
    let ran = row.run(&setup, false, TO_THE_END).expect("it can be run");
    assert_eq!((ran.result, ran.counters.asked, ran.counters.answered), (Ok(()), 2, 2));
}

fn first_election() -> Setup {
    let row = catalogue::row("raft").expect("it is in the catalogue");
    row.named_setup("scenario=a_first_election").expect("it is one of its scenarios")
}

#[test]
fn a_drop_loses_one_message_and_changes_nothing_before_it() {
    let (plain, dropped) = (
        events("raft", &first_election(), "", 150),
        events("raft", &first_election(), "drop=n1.n2.3", 150),
    );
    let is_loss = |event: &Event| matches!(event.what, What::Lose { .. });
    assert_eq!(dropped.iter().filter(|it| is_loss(it)).count(), 1);
    let at = dropped.iter().position(is_loss).expect("one is lost");
    assert_same(&plain[..at], &dropped[..at], "before the drop");
    assert!(!plain.iter().any(is_loss));
}

#[test]
fn a_timer_fires_early_if_it_is_set() {
    let fired = |words| {
        let is_it = |event: &Event| matches!(&event.what, What::Fire { node, timer } if node.0 == 3 && timer.text == "election");
        events("raft", &first_election(), words, 3).into_iter().find(is_it).map(|event| event.at)
    };
    assert_eq!(fired(""), None);
    assert_eq!(fired("fire=n3.Election@2"), Some(Duration::from_millis(2)));
    assert_eq!(fired("fire=n3.other@2"), None);
}

#[test]
fn drops_and_early_timers_are_read_back_or_refused() {
    let row = catalogue::row("raft").expect("it is in the catalogue");
    let setup = row.setup_with("drop=n1.n2.3,n2.n1.1&fire=n3.election@20").expect("it is sound");
    assert_eq!(row.setup_with(&setup.to_string()), Ok(setup));
    for words in
        ["drop=n1.n2", "drop=n1.n1.1", "drop=n1.n2.0", "fire=n1@5", "fire=n1.@5", "fire=n1.a<b@5"]
    {
        assert!(
            row.setup_with(words).is_err_and(|why| why.to_string().contains("such as")),
            "{words}"
        );
    }
    for words in ["drop=n1.n99.1", "fire=n99.election@5"] {
        assert!(row.check(&row.setup_with(words).expect("it can be read")).is_err(), "{words}");
    }
}
