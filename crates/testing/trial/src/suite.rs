//! Which kind of run a seed of `quorate simulate` is.

use std::str::FromStr;

use quorate_core::Mutants;
use quorate_sim::{Bounds, Outcome, Plan, Rng};

use crate::campaign::{self, Suspect};
use crate::database::Addition;
use crate::ensemble::Tallies;
use crate::slots::UNDECIDED;
use crate::{database, eventual, kafka};

/// Separates this draw from all others of the seed.
const PURPOSE: u64 = 0x0073_7569_7465;
/// One of so many seeds runs the whole database. These take most of a campaign's time.
const SEEDS_PER_DATABASE_RUN: u64 = 5;

/// The kinds of runs in a campaign.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Suite {
    /// The seed chooses [`Suite::Database`] or [`Suite::Root`].
    #[default]
    All,
    /// All keyspaces with their shards: see [`database`].
    Database,
    /// The same runs with topics and a consumer group: see [`kafka`].
    Kafka,
    /// The same runs with tasks, sagas and events: see [`services`](crate::slots::services).
    Tasks,
    /// The same runs with change feeds: see [`feeds`](crate::feeds).
    Feeds,
    /// The runs with feeds, eventual keys and the archiver: see [`backups`](crate::backups).
    Archive,
    /// The same runs with all additions together: topics, tasks, feeds, eventual keys, backups and the other duties.
    Everything,
    /// Eventual keys, mostly beside root alone: see [`eventual`].
    Eventual,
    /// Etcd's keyspace without shards, under faults that aim at Raft: see [`campaign`].
    Root,
}

/// What one or more runs have checked.
#[derive(Clone, Debug, Default)]
pub struct Coverage {
    /// The histories that were checked to the end.
    pub linearizable: u64,
    /// The histories that were too hard to search.
    pub undecided: u64,
    /// What clients and operators have seen.
    pub tallies: Tallies,
}

impl Coverage {
    /// Adds that of another run.
    pub fn add(&mut self, other: Coverage) {
        self.linearizable += other.linearizable;
        self.undecided += other.undecided;
        for (name, count) in other.tallies {
            *self.tallies.entry(name).or_default() += count;
        }
    }
}

impl Suite {
    /// The frame of a seed's plan, with the command that replays it.
    pub fn bounds(self, seed: u64) -> Bounds {
        let command = format!("{} --replay {{replay}}", self.command());
        if self == Suite::Eventual {
            eventual::bounds(seed, &command)
        } else if self.is_database(seed) {
            database::bounds(seed, &command)
        } else {
            campaign::bounds(seed, &command)
        }
    }

    /// The command that runs this suite.
    pub fn command(self) -> &'static str {
        match self {
            Suite::All => "quorate simulate",
            Suite::Database => "quorate simulate --suite database",
            Suite::Kafka => "quorate simulate --suite kafka",
            Suite::Tasks => "quorate simulate --suite tasks",
            Suite::Feeds => "quorate simulate --suite feeds",
            Suite::Archive => "quorate simulate --suite archive",
            Suite::Eventual => "quorate simulate --suite eventual",
            Suite::Everything => "quorate simulate --suite everything",
            Suite::Root => "quorate simulate --suite root",
        }
    }

    /// What a seed decides beside its plan, in words.
    pub fn describe(self, seed: u64) -> String {
        match self {
            Suite::Kafka => kafka::describe(seed),
            Suite::Eventual => eventual::describe(seed),
            Suite::Tasks => database::describe(seed) + ", tasks and events",
            Suite::Feeds => database::describe(seed).replace(", users", "") + ", change feeds",
            Suite::Everything => {
                database::describe_with_backups(seed, true)
                    + ", Kafka, tasks, change feeds, eventual keys, the registry"
                    + &database::describe_duties(seed)
            }
            Suite::Archive => {
                database::describe_with_backups(seed, false)
                    + ", change feeds, eventual keys, an archive"
            }
            _ if self.is_database(seed) => database::describe(seed),
            _ => campaign::describe(seed),
        }
    }

    /// Runs one seed, and checks it.
    pub fn run_seed(self, seed: u64) -> Outcome<Coverage> {
        self.run(&Plan::draw(seed, &self.bounds(seed)), false)
    }

    /// Runs one plan, and checks it. A traced run keeps a log of all its steps.
    pub fn run(self, plan: &Plan, is_traced: bool) -> Outcome<Coverage> {
        let coverage = |histories: u64, undecided, tallies| Coverage {
            linearizable: histories - undecided,
            undecided,
            tallies,
        };
        if self == Suite::Eventual || self.is_database(plan.replay.seed) {
            let Outcome { result, trace, workload: mut tallies } = match self {
                Suite::Kafka => kafka::run(Mutants::NONE, plan, is_traced),
                Suite::Eventual => eventual::run(Mutants::NONE, plan, is_traced),
                Suite::Tasks => database::run(Mutants::NONE, plan, is_traced, Addition::Tasks),
                Suite::Feeds => database::run(Mutants::NONE, plan, is_traced, Addition::Feeds),
                Suite::Archive => database::run(Mutants::NONE, plan, is_traced, Addition::Archive),
                Suite::Everything => database::run_everything(Mutants::NONE, plan, is_traced),
                _ => database::run(Mutants::NONE, plan, is_traced, Addition::None),
            };
            let undecided = tallies.remove(UNDECIDED).unwrap_or_default().min(1);
            // One history for each linearizable keyspace.
            let histories = match self {
                Suite::Feeds | Suite::Archive | Suite::Everything => 1,
                _ if self.is_database(plan.replay.seed) => 2,
                _ => 0,
            };
            return Outcome { result, trace, workload: coverage(histories, undecided, tallies) };
        }
        let run = if is_traced { campaign::run_traced } else { campaign::judge };
        let Outcome { result, trace, workload: trial } = run(Suspect::default(), plan);
        let tallies = trial.tally().each().collect();
        Outcome {
            result,
            trace,
            workload: coverage(trial.histories() as u64, trial.undecided().into(), tallies),
        }
    }

    fn is_database(self, seed: u64) -> bool {
        match self {
            Suite::All => Rng::for_purpose(seed, PURPOSE).below(SEEDS_PER_DATABASE_RUN) == 0,
            Suite::Database
            | Suite::Kafka
            | Suite::Tasks
            | Suite::Feeds
            | Suite::Archive
            | Suite::Everything => true,
            Suite::Eventual => eventual::is_whole(seed),
            Suite::Root => false,
        }
    }
}

impl FromStr for Suite {
    type Err = &'static str;

    fn from_str(name: &str) -> Result<Self, Self::Err> {
        match name {
            "all" => Ok(Suite::All),
            "database" => Ok(Suite::Database),
            "kafka" => Ok(Suite::Kafka),
            "tasks" => Ok(Suite::Tasks),
            "feeds" => Ok(Suite::Feeds),
            "archive" => Ok(Suite::Archive),
            "eventual" => Ok(Suite::Eventual),
            "everything" => Ok(Suite::Everything),
            "root" => Ok(Suite::Root),
            _ => Err(
                "write all, database, kafka, tasks, feeds, archive, eventual, everything or root",
            ),
        }
    }
}
