//! Kafka in the whole database, and its two data models beside root alone.

use std::time::Duration;

use quorate_core::Mutants;
use quorate_kafka_keyspace::{groups, log};
use quorate_sim::{Bounds, Plan};
use quorate_trial::kafka::catch_up::{self, Obstacle};
use quorate_trial::kafka::no_room::{self, Past};
use quorate_trial::kafka::{self, Focus};
use quorate_trial::{Suite, database};

use super::{SEEDS_MAX, Trial, assert_all_seen};

const KAFKA: Trial = Trial {
    prefix: "KAFKA",
    arguments: "--test trial kafka::the_whole",
    seeds: 4,
    bounds: database::bounds,
    judge: kafka::judge,
};
const PARTITIONS: Trial = Trial {
    prefix: "PARTITIONS",
    arguments: "--test trial kafka::records_survive",
    seeds: 12,
    bounds: Focus::bounds,
    judge: |mutants, plan| Focus::Partitions.judge(mutants, plan),
};
const FOLLOWERS: Trial = Trial {
    prefix: "FOLLOWERS",
    arguments: "--test trial kafka::followers_serve",
    seeds: 6,
    bounds: Focus::bounds,
    judge: |mutants, plan| Focus::Followers.judge(mutants, plan),
};
const LARGE_PARTITIONS: Trial = Trial {
    prefix: "LARGE_PARTITIONS",
    arguments: "--test trial kafka::large",
    seeds: 4,
    bounds: Focus::bounds,
    judge: |mutants, plan| Focus::LargePartitions.judge(mutants, plan),
};
const TIGHT_DISKS: Trial = Trial {
    prefix: "TIGHT_DISKS",
    arguments: "--test trial kafka::a_compaction_in_steps",
    seeds: 3,
    bounds: Focus::bounds,
    judge: |mutants, plan| Focus::TightDisks.judge(mutants, plan),
};
const REASSIGNMENTS: Trial = Trial {
    prefix: "REASSIGNMENTS",
    arguments: "--test trial kafka::reassignments",
    seeds: 6,
    bounds: Focus::bounds,
    judge: |mutants, plan| Focus::Reassignments.judge(mutants, plan),
};
const GROUP: Trial = Trial {
    prefix: "GROUP",
    arguments: "--test trial kafka::offsets",
    seeds: 12,
    bounds: Focus::bounds,
    judge: |mutants, plan| Focus::Churn.judge(mutants, plan),
};
const FAILOVERS: Trial = Trial {
    prefix: "FAILOVERS",
    arguments: "--test trial kafka::a_change",
    seeds: 3,
    bounds: Focus::bounds,
    judge: |mutants, plan| Focus::Failovers.judge(mutants, plan),
};
const DEATH: Trial = Trial {
    prefix: "DEATH",
    arguments: "--test trial kafka::a_new_coordinator",
    seeds: 2,
    bounds: Focus::bounds,
    judge: |mutants, plan| Focus::Death.judge(mutants, plan),
};
const MIGRATION: Trial = Trial {
    prefix: "GROUP_MIGRATION",
    arguments: "--test trial kafka::no_partition",
    seeds: 12,
    bounds: Focus::bounds,
    judge: |mutants, plan| Focus::Migration.judge(mutants, plan),
};
const TRANSACTIONS: Trial = Trial {
    prefix: "KAFKA_TRANSACTIONS",
    arguments: "--test trial kafka::consumers_see",
    seeds: 6,
    bounds: Focus::bounds,
    judge: |mutants, plan| Focus::Transactions.judge(mutants, plan),
};

/// Each mutant, the runs that are made for it, and words of the rule that it must break.
const MUTANTS: &[(&str, &Trial, &str)] = &[
    ("checkpoints_before_syncing_segments", &PARTITIONS, "lost records"),
    ("releases_the_log_early", &PARTITIONS, "lost records"),
    ("replays_without_cutting", &PARTITIONS, "out of order"),
    ("trims_without_the_log", &PARTITIONS, "differ"),
    ("exports_without_producers", &PARTITIONS, "a producer's"),
    ("accepts_any_first_sequence", &PARTITIONS, "a producer's"),
    ("fences_producers_only_before_proposing", &PARTITIONS, "a fenced producer"),
    ("refuses_after_proposing", &PARTITIONS, "a refused record appears"),
    ("fetches_from_the_next_batch", &PARTITIONS, "skips records"),
    ("reads_without_an_index", &PARTITIONS, "end offset has fallen"),
    ("follower_serves_its_whole_log", &FOLLOWERS, "a record that is not committed"),
    ("follower_judges_the_range", &FOLLOWERS, "there is no offset"),
    ("forgets_a_pending_compaction", &PARTITIONS, "differ"),
    ("keeps_its_prefix_after_a_missed_compaction", &PARTITIONS, "has lost its last value"),
    ("takes_a_step_for_the_whole_pass", &TIGHT_DISKS, "differ"),
    ("builds_on_a_damaged_state", &LARGE_PARTITIONS, "all has been well for long"),
    ("fences_only_before_proposing", &GROUP, "a fenced member has committed"),
    ("fetches_offsets_without_read_index", &GROUP, "a wrong offset"),
    ("new_coordinator_expires_members", &FAILOVERS, "has caused a rebalance"),
    ("new_coordinator_starts_no_timers", &DEATH, "has not settled"),
    ("keeps_assignments_only_in_memory", &FAILOVERS, "has not settled"),
    ("takes_assignments_of_old_generation", &GROUP, "a wrong assignment"),
    ("assigns_during_revocation", &MIGRATION, "has two owners"),
    ("releases_without_acknowledgement", &MIGRATION, "has two owners"),
    ("upgrade_forgets_classic_assignments", &MIGRATION, "has two owners"),
    ("ignores_the_last_stable_offset", &TRANSACTIONS, "which is open or aborted"),
    ("omits_aborted_ranges_of_later_segments", &TRANSACTIONS, "which is open or aborted"),
    ("old_marker_ends_the_next_transaction", &TRANSACTIONS, "a consumer misses offset"),
    ("appends_after_the_marker", &TRANSACTIONS, "takes data after the verdict"),
    ("exports_without_open_transactions", &TRANSACTIONS, "which is open or aborted"),
    ("aborted_record_wins", &TRANSACTIONS, "has lost its last committed value"),
    ("ignores_pending_offsets", &TRANSACTIONS, "the stable offset is"),
    ("stages_after_the_verdict", &TRANSACTIONS, "takes data after the verdict"),
    ("late_end_ends_the_next_transaction", &TRANSACTIONS, "which is open or aborted"),
    ("new_coordinator_forgets_markers", &TRANSACTIONS, "all has been well for long"),
];

const RESTARTS: &str = "transfer_restarts_from_zero";

#[test]
fn the_whole_database_with_kafka_breaks_no_rule() {
    KAFKA.stand();
}

#[test]
fn seeds_with_rare_orders_of_events_break_no_rule() {
    for (seed, what) in [
        (201_963_743_320, "a replica is moved away while it is created"),
        (719_642_704_342, "a member asks before the second event loop knows the coordinators"),
        (433_680_652_318, "a partition is created while two of four voters are silent"),
        (731_000_001_023, "a node starts without a majority, beside a clock that is a day behind"),
        (731_000_001_621, "the same, and the node has no record that shows which clock is wrong"),
        (2_249_124_738_704, "a follower is far behind, and single entries overtake each other"),
    ] {
        KAFKA.run(Mutants::NONE, seed).result.unwrap_or_else(|it| panic!("{what}: {it}"));
    }
}

#[test]
fn records_survive_moves_crashes_and_faulty_disks() {
    PARTITIONS.stand().into_iter().for_each(assert_all_seen);
}

#[test]
fn followers_serve_only_committed_records_and_reset_no_consumer() {
    let Some(tallies) = FOLLOWERS.stand() else { return };
    assert!(tallies["Kafka fetches from followers"] > 0);
}

#[test]
fn reassignments_end_and_lose_no_record() {
    let Some(tallies) = REASSIGNMENTS.stand() else { return };
    assert!(tallies["assignments reached"] > 0);
}

#[test]
fn a_compaction_in_steps_gives_all_replicas_the_same_records() {
    let Some(tallies) = TIGHT_DISKS.stand() else { return };
    assert!(tallies["Kafka records compacted"] > 0);
}

#[test]
fn large_records_survive_rot() {
    let Some(tallies) = LARGE_PARTITIONS.stand() else { return };
    assert!(tallies["bits flipped in partition files"] > 0);
}

#[test]
fn offsets_and_assignments_are_right_under_all_faults_and_the_group_settles() {
    GROUP.stand().into_iter().for_each(assert_all_seen);
}

#[test]
fn a_change_of_coordinator_causes_no_rebalance() {
    FAILOVERS.stand().into_iter().for_each(assert_all_seen);
}

#[test]
fn a_new_coordinator_removes_a_member_that_died_under_the_old_one() {
    DEATH.stand().into_iter().for_each(assert_all_seen);
}

#[test]
fn no_partition_has_two_owners_while_a_group_changes_its_protocol() {
    MIGRATION.stand().into_iter().for_each(assert_all_seen);
}

#[test]
fn consumers_see_all_of_a_transaction_with_its_offsets_or_none() {
    TRANSACTIONS.stand().into_iter().for_each(assert_all_seen);
}

#[test]
fn a_recovered_coordinator_adopts_the_commit_that_a_participant_has() {
    let bounds = Bounds { nodes: 3, safety: Duration::from_secs(20), ..Focus::bounds(1, "") };
    let run = |mutants| Focus::LostVerdict.judge(mutants, &Plan::calm(1, &bounds));
    let healthy = run(Mutants::NONE);
    assert_eq!(healthy.result.err().map(|it| it.what), None);
    assert!(healthy.workload["tentative aborts"] > 0);
    let caught = run(Mutants::only("confirms_without_asking_participants")).result.map(drop);
    let caught = caught.expect_err("the mutant is caught");
    assert!(caught.what.contains("a transaction is torn"), "{caught}");
}

#[test]
fn every_mutant_breaks_its_rule() {
    catch_mutants(false);
}

#[test]
fn every_mutant_of_transactions_breaks_its_rule() {
    catch_mutants(true);
}

fn catch_mutants(of_transactions: bool) {
    for name in log::MUTANTS.iter().chain(groups::MUTANTS).filter(|name| **name != RESTARTS) {
        let row = MUTANTS.iter().find(|row| row.0 == *name);
        let (_, trial, words) = row.unwrap_or_else(|| panic!("{name} is not in the table"));
        if (trial.prefix == TRANSACTIONS.prefix) == of_transactions {
            trial.catch_by_rule(name, words, SEEDS_MAX);
        }
    }
}

#[test]
fn a_follower_catches_up_although_no_transfer_brings_the_whole_partition() {
    for obstacle in [Obstacle::Crashes, Obstacle::NoBacklog] {
        catch_up::run(obstacle, Mutants::NONE).unwrap_or_else(|it| panic!("{obstacle:?}: {it}"));
        let caught =
            catch_up::run(obstacle, Mutants::only(RESTARTS)).expect_err("the mutant is caught");
        assert!(caught.what.starts_with("the follower"), "{caught}");
    }
}

#[test]
fn a_follower_that_has_dropped_its_state_for_a_snapshot_reports_no_damage_after_a_restart() {
    no_room::run(Past::Stayed).unwrap_or_else(|it| panic!("{it}"));
}

#[test]
fn a_follower_that_has_dropped_its_state_for_a_snapshot_keeps_its_log_beside_a_tombstone() {
    no_room::run(Past::CameBack).unwrap_or_else(|it| panic!("{it}"));
}

#[test]
fn a_seed_is_the_same_run_with_and_without_a_trace() {
    let plan = Plan::draw(3, &Suite::Kafka.bounds(3));
    let digest = |is_traced| Suite::Kafka.run(&plan, is_traced).result.map(|report| report.digest);
    assert_eq!(digest(true), digest(false));
}

/// A stopped node has a late request for events, and another is in an audience without listening.
#[test]
fn planned_stops_in_a_row_do_not_hold_publishers_up() {
    const REPLAY: &str = "2604017109963:calm=loss,duplicates,spikes,reordering,drift,stalls,hints,linger,wire:safety=11250000000ns";
    let replay: quorate_sim::Replay = REPLAY.parse().expect("it is a replay");
    let plan = Plan::of(&replay, &Suite::Kafka.bounds(replay.seed));
    Suite::Kafka.run(&plan, false).result.unwrap_or_else(|failure| panic!("{failure}"));
}

/// A coordinator's leader is asked to write while it hands over a shard that moves away.
#[test]
fn a_leader_that_leaves_its_shard_takes_no_write() {
    Suite::Kafka.run_seed(1_650_703_195_791).result.unwrap_or_else(|failure| panic!("{failure}"));
}

/// The node's followers hold more than all its memory for writes, and no request may time out.
#[test]
fn followers_leave_memory_to_the_leaders_beside_them() {
    Suite::Kafka.run_seed(1_650_703_194_334).result.unwrap_or_else(|failure| panic!("{failure}"));
}

/// A coordinator's leader is short of memory while its shard moves away.
#[test]
fn a_former_leader_answers_before_its_replica_is_removed() {
    Suite::Kafka.run_seed(1_650_703_209_193).result.unwrap_or_else(|failure| panic!("{failure}"));
}
