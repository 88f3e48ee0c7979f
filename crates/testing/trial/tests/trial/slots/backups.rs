//! Backups beside Redis and Kafka transactions.

use quorate_trial::backups;

use super::Trial;

const BACKUPS: Trial = Trial {
    prefix: "BACKUPS",
    arguments: "--test trial backups::a_backup",
    seeds: 40,
    bounds: backups::bounds,
    judge: backups::judge,
};

/// So many seeds are searched for a mutant.
const SEEDS_MAX: u64 = 60;

/// A run passes only once it has restored a backup with transactions of both keyspaces.
#[test]
fn a_backup_under_faults_restores_with_no_torn_transaction() {
    BACKUPS.stand();
}

#[test]
fn every_mutant_of_the_cut_tears_a_transaction() {
    BACKUPS.catch_by_rule("cuts_without_redis_locks", "a Redis transaction is torn", SEEDS_MAX);
    BACKUPS.catch_by_rule("cuts_without_holding_commits", "a Kafka transaction is torn", SEEDS_MAX);
}

#[test]
fn an_rdb_file_without_locks_is_caught() {
    BACKUPS.catch_by_rule("cuts_without_redis_locks", "in the cut of an RDB file", SEEDS_MAX);
}
