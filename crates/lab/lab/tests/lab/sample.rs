//! The part of a row's searches that every `cargo test` runs. `shown.rs` has the whole searches, which write `status.txt`.
//!
//! All scenarios and costs are checked, and each mutant is caught again where the whole search has found it. The claims are
//! tried with the first seeds, and in the small explorations.

use quorate_lab::{Mutant, Row, Setup, TO_THE_END, Tally};

use crate::shown::{cost, count, explored, folder, played, shortest_catch};

/// The seeds with which the claims are tried, under the usual and under drawn settings.
const SEEDS: u64 = 4;
/// An exploration is in the sample if it has at most so many states.
const STATES_MAX: u64 = 1_000;

const RECORD: &str =
    "if that is right, record it: QUORATE_RECORD=1 cargo test --profile full -p quorate-lab";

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
        assert!(is_caught(row, mutant, way), "{} is not caught by {way}; {RECORD}", mutant.name);
    }
    about.scenarios.iter().map(|it| played(row, it)).chain(cost(row)).for_each(assert_recorded);
}

/// `way` is `seed N`, `drawn setting N` or `N steps`.
fn is_caught(row: &dyn Row, mutant: &Mutant, way: &str) -> bool {
    let number_after = |words| way.strip_prefix(words)?.parse::<u64>().ok();
    let (setup, seed) = if let Some(seed) = number_after("seed ") {
        (row.setup_with(mutant.setup).expect("the setup of a mutant is sound"), seed)
    } else if let Some(seed) = number_after("drawn setting ") {
        (row.drawn_setup(seed), seed)
    } else {
        return shortest_catch(row, mutant).as_deref() == Some(way);
    };
    let setup = Setup { mutant: Some(mutant.name.to_owned()), ..setup };
    let broken = row.first_broken(&setup, seed..seed + 1, Some(mutant.breaks), TO_THE_END);
    broken.expect("the setup is sound").is_some()
}

fn states_in(exploration: &str) -> Option<u64> {
    exploration.rsplit_once(" states, ")?.0.rsplit_once(' ')?.1.parse().ok()
}
