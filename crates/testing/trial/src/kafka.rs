//! Kafka's partitions and coordinators in the whole node.
//!
//! [`judge`] adds them to the run of [`database`] with the same seed. [`Focus`] runs them beside root alone, which is cheaper and
//! gives a bug more chances to show. [`catch_up`] and [`no_room`] are scenarios for snapshots.
//!
//! | part | what it does | what it checks |
//! |---|---|---|
//! | `operator.rs` | creates, grows and deletes topics, and moves replicas | Raft's properties; every node learns the leaders |
//! | `reassigner.rs` | assigns partitions to brokers, and cancels reassignments | each assignment is reached |
//! | `topics.rs` | runs the producers and consumers of `clients.rs` | their `history.rs`; replicas catch up and are equal |
//! | `group.rs` | runs the members of `consumer.rs` | fencing, offsets, assignments; the group settles |
//! | `owners.rs` | runs the members of `reader.rs`, with both group protocols | no partition has two owners; the group settles |
//! | `transactions.rs` | runs transactional producers | consumers see all of a transaction or none; each one ends |
//! | `files.rs` | runs the background threads on disks that fail | a sound disk loses nothing; removed replicas leave no data |

pub mod catch_up;
mod clients;
mod consumer;
pub(crate) mod files;
mod group;
mod history;
pub mod no_room;
mod operator;
mod owners;
mod policy;
mod reader;
mod reassigner;
mod topics;
mod transactions;

use std::time::Duration;

use quorate_core::Mutants;
use quorate_kafka_catalog::COORDINATORS;
use quorate_node::Config;
use quorate_node::levels::LEVEL;
use quorate_sim::{Bounds, Outcome, Plan, Rng};

use crate::database;
use crate::ensemble::{Ensemble, Tallies};
use crate::testbed::Testbed;
use files::{FileFaults, Harm};
use group::{Group, Scenario};
use operator::Operator;
use owners::Owners;
use policy::Policy;
use reassigner::Reassigner;
use topics::Topics;
use transactions::Transactions;

/// Separates these draws from all others of the seed.
const PURPOSE: u64 = 0x006b_6166_6b61;
/// Records of so many times the usual size give a snapshot several chunks, and a segment an index.
const LARGE: usize = 200;

/// What a seed decides about Kafka.
pub(crate) struct Setting {
    /// One topic for each.
    policies: Vec<Policy>,
    /// How many times larger than usual records and segments are.
    scale: usize,
    harm: Harm,
    /// Most runs have fewer than production, because idle ones cost time and show little.
    coordinators: u32,
    group: Option<Scenario>,
    /// Otherwise a whole snapshot is on its way before the follower has answered.
    sends_chunks_singly: bool,
}

/// A run that has only root and Kafka's data models.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Focus {
    /// Partitions with small records, on disks that fail.
    Partitions,
    /// Partitions with large records, on disks of which one also rots.
    LargePartitions,
    /// Compacted partitions, with and without transactions, on disks that fail and seem nearly full.
    TightDisks,
    /// Partitions that are reassigned, also to a single broker, on sound disks.
    Reassignments,
    /// As [`Focus::Partitions`], and consumers also fetch from followers.
    Followers,
    /// A consumer group whose members come and go.
    Churn,
    /// A stable group whose coordinator is killed again and again, without other faults.
    Failovers,
    /// The same, but one member dies with the first coordinator.
    Death,
    /// A group whose members come and go, some classic and some with the consumer protocol.
    Migration,
    /// Transactions over two partitions and a group's offsets, on disks that fail.
    Transactions,
    /// One transaction whose coordinator is recovered from a replica without the commit, without other faults.
    LostVerdict,
}

impl Setting {
    /// For a run of the whole database that can bear so much harm.
    pub(crate) fn draw(seed: u64, harm_max: Harm) -> Self {
        let mut rng = Rng::for_purpose(seed, PURPOSE);
        let mut policies = vec![
            Policy::Compacted,
            *rng.pick(&[Policy::BySize, Policy::ByTime]),
            Policy::ForAnHour,
        ];
        if matches!(seed % 7, 0 | 6) {
            policies.extend(Policy::TRANSACTED);
        }
        Setting {
            policies,
            scale: *rng.pick(&[1, 1, 1, LARGE]),
            harm: harm_max.min(*rng.pick(&[Harm::None, Harm::Errors, Harm::Errors, Harm::Rot])),
            coordinators: if rng.below(8) == 0 { COORDINATORS } else { 2 },
            group: Some(if harm_max == Harm::None { Scenario::Steady } else { Scenario::Churn }),
            sends_chunks_singly: rng.below(2) == 0,
        }
    }

    /// As [`Setting::draw`], but always with topics, a group and transactions. Feeds may run beside them without [`Harm::Rot`].
    pub(crate) fn complete(seed: u64, harm_max: Harm) -> Self {
        let mut setting = Setting::draw(seed, harm_max);
        setting.policies.retain(Policy::is_plain);
        setting.policies.extend(Policy::TRANSACTED);
        setting
    }

    /// For a run whose only topics are those of change feeds.
    pub(crate) fn of_feeds(harm: Harm) -> Self {
        Setting {
            policies: Vec::new(),
            scale: 1,
            harm,
            coordinators: 1,
            group: None,
            sends_chunks_singly: false,
        }
    }

    /// Gives the nodes disks for partitions, and adds Kafka's parts to the others.
    pub(crate) fn install(&self, testbed: &mut Testbed, parts: Ensemble) -> Ensemble {
        let machines = testbed.machines;
        let parts = self
            .install_without_clients(testbed, parts, true)
            .with_if(
                self.policies.iter().any(Policy::is_plain),
                Topics::new(machines, self.scale, false),
            )
            .with_if(self.has_transactions(), Transactions::new(machines));
        match self.group {
            Some(scenario) => parts.with(Group::new(machines, scenario)),
            None => parts,
        }
    }

    fn install_without_clients(
        &self,
        testbed: &mut Testbed,
        parts: Ensemble,
        has_changes: bool,
    ) -> Ensemble {
        if self.scale >= LARGE {
            testbed.segment_bytes = 256 << 10;
        }
        let machines = testbed.machines;
        parts.with(Operator::new(machines, self, has_changes)).with(FileFaults::new(
            machines,
            testbed.add_partition_disks(),
            self.harm,
        ))
    }

    fn has_transactions(&self) -> bool {
        self.policies.contains(&Policy::Transacted)
    }

    pub(crate) fn configure(&self, config: &mut Config) {
        if self.sends_chunks_singly {
            config.raft.chunk_bytes_in_flight_max = 1;
        }
    }

    pub(crate) fn describe(&self) -> String {
        let options = [
            (true, ", Kafka"),
            (self.scale == LARGE, ", large records"),
            (self.harm >= Harm::Errors, ", failing partition files"),
            (self.harm == Harm::Rot, ", rot"),
            (self.coordinators == COORDINATORS, ", all coordinators"),
            (self.has_transactions(), ", transactions"),
        ];
        options.into_iter().filter_map(|(is_on, words)| is_on.then_some(words)).collect()
    }
}

impl Focus {
    /// The frame of a seed's plan.
    pub fn bounds(_seed: u64, command: &str) -> Bounds {
        Bounds {
            nodes: 4,
            safety: Duration::from_secs(12),
            liveness: Duration::from_secs(45),
            command: command.to_owned(),
            ..Bounds::default()
        }
    }

    /// Runs one plan, and checks it.
    pub fn judge(self, mutants: Mutants, plan: &Plan) -> Outcome<Tallies> {
        let (seed, setting) = (plan.replay.seed, self.setting());
        // Without faults, consumers get much more done.
        let is_calm = match self {
            Focus::Partitions | Focus::LargePartitions | Focus::Followers | Focus::TightDisks => {
                false
            }
            Focus::Reassignments | Focus::Churn | Focus::Migration | Focus::Transactions => {
                seed % 4 == 3
            }
            Focus::Failovers | Focus::Death | Focus::LostVerdict => true,
        };
        let calm = Plan { replay: plan.replay.clone(), ..Plan::calm(seed, &plan.bounds) };
        let mut testbed = Testbed::new(if is_calm { &calm } else { plan }, 1, LEVEL);
        let parts = if self == Focus::LostVerdict {
            let scenario = Transactions::of_lost_verdict(testbed.machines, mutants);
            setting.install_without_clients(&mut testbed, Ensemble::of(scenario), false)
        } else if self == Focus::Followers {
            let topics = Topics::new(testbed.machines, setting.scale, true);
            setting.install_without_clients(&mut testbed, Ensemble::default(), true).with(topics)
        } else {
            let owners = Owners::new(testbed.machines);
            setting
                .install(&mut testbed, Ensemble::default())
                .with_if(self == Focus::Migration, owners)
                .with_if(self == Focus::Reassignments, Reassigner::default())
        };
        files::set_tight(self == Focus::TightDisks);
        let outcome = testbed.run(parts, &|config| {
            let raft = &mut config.raft;
            raft.election_timeout = Duration::from_millis([500, 200][(seed % 2) as usize]);
            raft.heartbeat_interval = raft.election_timeout / 5;
            raft.entries_kept = [0, 3, 30][(seed % 3) as usize];
            raft.mutants = mutants;
            config.shards_sleep_after = (seed % 5 < 2 && self != Focus::LostVerdict).then_some(1);
            config.flush_entries = 1 + seed % 7;
            crate::slots::limit_memory(seed, config);
            config.log_bytes_max = (32 << 10) * setting.scale as u64;
            setting.configure(config);
        });
        files::set_tight(false);
        outcome
    }

    fn setting(self) -> Setting {
        let group = |scenario| (Vec::new(), 1, Harm::None, Some(scenario));
        let (policies, scale, harm, group) = match self {
            Focus::Partitions | Focus::Followers => {
                (vec![Policy::Compacted, Policy::BySize], 1, Harm::Errors, None)
            }
            Focus::LargePartitions => {
                (vec![Policy::Compacted, Policy::ForAnHour], LARGE, Harm::Rot, None)
            }
            Focus::TightDisks => {
                ([&[Policy::Compacted][..], &Policy::TRANSACTED].concat(), 1, Harm::Errors, None)
            }
            Focus::Reassignments => (vec![Policy::Compacted, Policy::BySize], 1, Harm::None, None),
            Focus::Churn => group(Scenario::Churn),
            Focus::Failovers => group(Scenario::Failovers),
            Focus::Death => group(Scenario::Death),
            Focus::Migration => (Vec::new(), 1, Harm::None, None),
            Focus::Transactions => (Policy::TRANSACTED.into(), 1, Harm::Errors, None),
            Focus::LostVerdict => (Policy::TRANSACTED.into(), 1, Harm::None, None),
        };
        let coordinators = if policies.contains(&Policy::Transacted) { 2 } else { 1 };
        Setting { policies, scale, harm, coordinators, group, sends_chunks_singly: true }
    }
}

/// Runs one plan of the whole database with Kafka, and checks it. Its frame is [`database::bounds`].
pub fn judge(mutants: Mutants, plan: &Plan) -> Outcome<Tallies> {
    run(mutants, plan, false)
}

/// What a seed decides beside its plan, in words.
pub fn describe(seed: u64) -> String {
    database::describe(seed) + &Setting::draw(seed, database::harm_max(seed)).describe()
}

pub(crate) fn run(mutants: Mutants, plan: &Plan, is_traced: bool) -> Outcome<Tallies> {
    let seed = plan.replay.seed;
    let setting = Setting::draw(seed, database::harm_max(seed));
    database::run(mutants, plan, is_traced, database::Addition::Kafka(&setting))
}
