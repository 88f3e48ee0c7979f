//! Storms among thrifty members find the bugs in a follower's answers, which such members give earlier or omit.

use quorate_core::Mutants;

use super::{SEEDS_TO_FIND_A_MUTANT, THRIFTY, ride};

#[test]
fn mutants_of_answers_break_a_promise_among_thrifty_members() {
    for mutant in ["acknowledges_before_durable", "acknowledges_conflicts", "serves_stale_reads"] {
        let is_found = |seed: &u64| ride(*seed, 3, 0, Mutants::only(mutant)).is_err();
        let seed = (THRIFTY..THRIFTY + SEEDS_TO_FIND_A_MUTANT).find(is_found);
        let seed = seed.unwrap_or_else(|| panic!("no storm caught {mutant}"));
        assert_eq!(ride(seed, 3, 0, Mutants::NONE).err(), None, "seed {seed} without {mutant}");
        println!("{mutant}: seed {seed}");
    }
}
