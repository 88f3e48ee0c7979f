//! A simulated run of Raft as a TLA+ module, which `spec/RaftTrace.tla` validates against the specification.
//!
//! What must never live here: a rule of Raft. This crate says what the code did; the specification says whether it may.
//!
//! Open first: `recorder.rs`, then `observed.rs`, then `module.rs`.

mod module;
mod observed;
mod operator;
mod recorder;

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use quorate_core::{LabMutants, NodeId};
use quorate_flawed::raft::{self, Member, Membership, Standing};
use quorate_sim::{Bounds, Plan, RecordDisk, Simulation};

use observed::{Config, Observed};
use operator::Operator;
use recorder::Recorder;

pub use quorate_flawed::raft::MUTANTS;

/// How long faults strike, and how long everything is well afterwards.
const FAULTY: Duration = Duration::from_secs(6);
const CALM: Duration = Duration::from_secs(1);

/// Simulates the run of this seed, and returns the module `RaftRun`. The same arguments give the same text.
///
/// The run has three to five nodes, the simulator's faults, wiped disks, changes of members and leader transfers.
///
/// # Errors
/// If the run ends early without a mutant, as after a failed assertion. The events up to there would be accepted.
pub fn export(seed: u64, mutant: Option<&'static str>) -> Result<String, String> {
    let (nodes, voters) = [(3, 3), (4, 3), (5, 4), (5, 5)][(seed % 4) as usize];
    let mut bootstrap = Membership::of_voters((1..=nodes).map(NodeId));
    for Member { standing, .. } in bootstrap.members.values_mut().skip(voters) {
        *standing = Standing::Learner;
    }
    let recorder = Rc::new(RefCell::new(Recorder::default()));
    let config = |me| {
        let mut raft = raft::Config::new(NodeId(me), Vec::new());
        raft.bootstrap = bootstrap.clone().into();
        raft.election_timeout = Duration::from_millis(200);
        raft.heartbeat_interval = Duration::from_millis(40);
        raft.is_thrifty = (seed / 4).is_multiple_of(2);
        raft.mutants = mutant.map_or(LabMutants::NONE, LabMutants::only);
        Config { raft, recorder: recorder.clone() }
    };
    let bounds =
        Bounds { nodes: nodes as usize, safety: FAULTY, liveness: CALM, ..Bounds::default() };
    let (configs, operator) = ((1..=nodes).map(config).collect(), Operator(recorder.clone()));
    let plan = Plan::draw(seed, &bounds);
    // The simulator has no verdict here. If a mutant ends the run early, the events up to there are exported.
    let outcome =
        Simulation::<Observed, _, _>::new(plan, configs, |_| RecordDisk::new(), operator).run();
    match (outcome.result, mutant) {
        (Err(failure), None) => {
            Err(format!("the run of seed {seed} has ended early: {}", failure.what))
        }
        _ => Ok(module::render(&recorder.borrow(), &bootstrap, seed, mutant)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_few_runs_have_every_kind_of_event_and_repeat_exactly() {
        let runs = String::from_iter((0..8).map(|seed| export(seed, None).unwrap()));
        let actions = "Sync Restart Wipe Campaign EnterTerm Vote Lead StepDown Propose Change Commit Learn Accept \
                       Request Grant Append Acknowledge";
        for action in actions.split(' ') {
            assert!(runs.contains(&format!("action |-> \"{action}\"")), "no run has {action}");
        }
        assert!(runs.contains("outgoing |-> {<<"), "no run has a joint change");
        assert!(!runs.contains("\"Nothing\""), "the state of a node has changed without a record");
        assert!(runs.starts_with(&export(0, None).unwrap()));
    }
}
