//! Change feeds: the supervisor, relays and duties of `quorate-feed`, on the machines of a simulated cluster.
//!
//! Each keyspace has a feed that must never stop, and one with a tight bound. Relays are dropped at any moment, run twice, and
//! pause, so that backlogs meet splits and compactions. [`judge`] adds them to the run of [`database`] with the same seed, in
//! place of its etcd clients. [`judge_alone`] is cheaper, and also checks what an idle feed does.
//!
//! | file | what it has |
//! |---|---|
//! | `workload.rs` | the feeds, their tasks, and the clients |
//! | `ending.rs` | the checks of the cluster, and the stages after healing |
//! | `rules.rs` | what a topic must hold |

mod ending;
mod rules;
mod workload;

use std::time::Duration;

use quorate_core::Mutants;
use quorate_node::levels::LEVEL;
use quorate_sim::{Bounds, Outcome, Plan};

use crate::database::{self, Addition};
use crate::ensemble::{Ensemble, Tallies};
use crate::kafka::{self, files::Harm};
use crate::slots::{self, PlannedStops, SlotTrial};
use crate::testbed::Testbed;
pub(crate) use workload::Feeds;

/// The frame of a seed's plan for [`judge_alone`].
pub fn bounds(_seed: u64, command: &str) -> Bounds {
    Bounds {
        nodes: 3,
        safety: Duration::from_secs(5),
        liveness: Duration::from_secs(20),
        command: command.to_owned(),
        ..Bounds::default()
    }
}

/// Runs one plan with only the feeds, their topics and their keyspaces, and checks it. One seed in four has no faults.
pub fn judge_alone(mutants: Mutants, plan: &Plan) -> Outcome<Tallies> {
    let seed = plan.replay.seed;
    let is_calm = seed % 4 == 3;
    let plan = &if is_calm { PlannedStops::calm_plan(plan) } else { plan.clone() };
    let mut testbed = Testbed::new(plan, 1, LEVEL);
    let machines = testbed.machines;
    let parts = Ensemble::of(SlotTrial::new(20, 3, None, machines))
        .with(Feeds::new(plan, mutants).alone(is_calm));
    let topics = kafka::Setting::of_feeds(if is_calm { Harm::None } else { Harm::Errors });
    let parts = topics.install(&mut testbed, parts);
    testbed.run(parts, &|config| {
        slots::configure(seed, mutants, config);
        config.shards_sleep_after.get_or_insert(3);
    })
}

/// Runs one plan of the whole database with feeds, and checks it. Its frame is [`database::bounds`].
pub fn judge(mutants: Mutants, plan: &Plan) -> Outcome<Tallies> {
    database::run(mutants, plan, false, Addition::Feeds)
}
