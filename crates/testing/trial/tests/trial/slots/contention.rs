//! Requests to etcd's shards end under contention and delay, and leases end beside a dead shard.

use quorate_core::Mutants;
use quorate_trial::ranges::contention::{self, Case};
use quorate_trial::ranges::dead_shard;

/// The case holds with three nodes and with five, and each mutant breaks it with these words.
fn stand(case: Case, mutants: &[(&'static str, &str)]) {
    for seed in 0..2 {
        contention::run(case, Mutants::NONE, seed).unwrap_or_else(|it| panic!("{it}"));
    }
    for (name, words) in mutants {
        let caught = contention::run(case, Mutants::only(name), 0).expect_err(name);
        assert!(caught.what.contains(words), "{name}: {caught}");
    }
}

#[test]
fn a_lease_ends_while_its_owner_keeps_writing() {
    stand(Case::LeaseOfAWriter, &[("never_reserves", "the lease has not ended")]);
}

#[test]
fn the_end_of_a_lease_does_not_disturb_a_key_between_its_own() {
    stand(Case::CreationAmongLeases, &[("ends_a_lease_as_one_span", "disturbed")]);
}

#[test]
fn a_prefix_is_deleted_while_others_delete_its_first_keys() {
    stand(Case::DeletionOfAPrefix, &[]);
}

#[test]
fn a_value_is_compared_while_others_rewrite_it() {
    stand(Case::RewrittenValue, &[("never_reserves", "has not ended")]);
}

#[test]
fn writes_that_reserve_the_keys_of_each_other_all_end() {
    stand(Case::Circle, &[("waits_for_later_reservations", "has not ended")]);
}

#[test]
fn a_reservation_ends_when_its_node_dies() {
    stand(Case::DeadHolder, &[("keeps_reservations_of_the_dead", "has not ended")]);
}

#[test]
fn a_write_ends_although_its_conditions_take_seconds() {
    let mutants = ["never_renews_a_reservation", "raises_the_floor_under_a_reservation"];
    stand(Case::SlowConditions, &mutants.map(|name| (name, "has not ended")));
}

#[test]
fn a_dead_shard_holds_up_only_the_leases_that_have_all_their_keys_there() {
    dead_shard::run(Mutants::NONE).unwrap_or_else(|failure| panic!("{failure}"));
    for (name, words) in [
        ("leaves_out_a_silent_shard", "the keys and the revision"),
        ("leaves_keys_out_of_footprints", "the keys and the revision"),
        ("ends_a_lease_without_a_witness", "a commit that is not for it"),
    ] {
        let caught = dead_shard::run(Mutants::only(name)).expect_err(name);
        assert!(caught.what.contains(words), "{name}: {caught}");
    }
}
