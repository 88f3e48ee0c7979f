//! The part of a row's searches that every `cargo test` runs. `shown.rs` has the whole searches, which write `status.txt`.
//!
//! All scenarios and costs are checked. The claims are tried with the first seeds, and in the small explorations. A mutant that
//! only an exploration finds is caught here, and `told.rs` catches the others with their recorded seeds.

use quorate_lab::{Row, Setup, Tally};

use crate::shown::{cost, count, explored, folder, played, shortest_catch};

/// The seeds with which the claims are tried, under the usual and under drawn settings.
const SEEDS: u64 = 10;
/// An exploration is in the sample if it has at most so many states.
const STATES_MAX: u64 = 3_000;

const RECORD: &str = "if that is right, record it: QUORATE_RECORD=1 cargo test -p quorate-lab";

/// Whether the long searches run whole.
pub(crate) fn runs_all_seeds() -> bool {
    std::env::var_os("QUORATE_RECORD").is_some()
        || std::env::var_os("QUORATE_SEEDS").is_some_and(|seeds| seeds == "all")
}

pub(crate) fn check(row: &dyn Row) {
    let about = row.about();
    let status = std::fs::read_to_string(folder(row).join("status.txt")).expect("a row has one");
    let assert_recorded = |found: String| {
        assert!(status.lines().any(|line| line == found), "status.txt lacks `{found}`; {RECORD}");
    };
    let mut tally = Tally::new(about.claims);
    for seed in 0..SEEDS {
        count(row, &Setup { seed, ..row.setup() }, &mut tally);
        count(row, &row.drawn_setup(seed), &mut tally);
    }
    let explorations = Vec::from_iter(status.lines().filter(|line| line.starts_with("explored ")));
    assert_eq!(explorations.len(), row.scopes().len(), "the scopes have changed; {RECORD}");
    for (line, scope) in explorations.into_iter().zip(1..) {
        if states_in(line).is_some_and(|states| states <= STATES_MAX) {
            assert_recorded(explored(row, scope));
        }
    }
    for mutant in about.mutants {
        let start = format!("mutant {} breaks {}: ", mutant.name, mutant.breaks);
        let way = status.lines().find_map(|line| line.strip_prefix(&start)?.split(", ").next());
        let way = way.unwrap_or_else(|| panic!("status.txt lacks {}; {RECORD}", mutant.name));
        if way.ends_with(" steps") {
            assert_eq!(shortest_catch(row, mutant).as_deref(), Some(way), "{start}{RECORD}");
        }
    }
    about.scenarios.iter().map(|it| played(row, it)).chain(cost(row)).for_each(assert_recorded);
}

fn states_in(exploration: &str) -> Option<u64> {
    exploration.rsplit_once(" states, ")?.0.rsplit_once(' ')?.1.parse().ok()
}
