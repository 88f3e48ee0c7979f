//! Mutual exclusion through a coordinator on show.

mod portrayal;

use std::collections::VecDeque;
use std::time::Duration;

use quorate_core::{LabMutants, NodeId};
use quorate_explore::Bounds;
use quorate_protocols::coordination::central_mutex::{Central, Config, Leave};

use super::exclusion::{self, STAYS};
use crate::about::{About, Claim, about, mutants};
use crate::check::checked_if;
use crate::drawn::Allowed;
use crate::harness::{
    Asking, Broken, Eventually, Goal, Harness, Members, Moment, Scope, each_node,
};
use crate::portrayal::Portrayal;
use crate::scenario::scenarios;
use crate::setup::Setup;

/// The node that lets the others in.
const COORDINATOR: NodeId = NodeId(1);

pub(crate) struct CentralMutex {
    stays: Duration,
    mutants: LabMutants,
}

/// The coordinator before its last step.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Facts {
    holder: Option<NodeId>,
    queue: VecDeque<NodeId>,
}

const GOALS: &[Goal<CentralMutex>] = &[
    ("one is inside while another waits", |cluster| {
        cluster.states().any(Central::is_inside) && !cluster.state(0).queue().is_empty()
    }),
    ("one enters twice", |cluster| {
        cluster.states().all(|central| !central.wants()) && cluster.state(0).holder().is_none()
    }),
];

/// Whether a node has asked to enter and has not left since.
fn is_waiting(cluster: &Moment<'_, CentralMutex>, node: usize) -> bool {
    cluster.state(node).wants()
}

const AWAITED: &[Eventually<CentralMutex>] = each_node!(is_waiting, "no_starvation: ", [1 "n2", 2 "n3", 3 "n4"], " enters and leaves once it has asked");

impl Harness for CentralMutex {
    type Protocol = Central;
    type Facts = Facts;

    const ABOUT: About = About {
        claims: &[
            exclusion::EXCLUSION,
            Claim::new(
                "in_turn",
                "Nodes enter in the order in which their requests reach the coordinator.",
            ),
            exclusion::NO_STARVATION,
        ],
        mutants: mutants! {
            "admits_at_once" breaks "exclusion": "The coordinator admits a node while another is inside.";
            "admits_the_last" breaks "in_turn": "The coordinator admits the node that asked last.";
            "forgets_who_waits" breaks "no_starvation": "The coordinator admits no node when one leaves.";
        },
        parameters: &[STAYS],
        scenarios: scenarios! {
            "one_after_the_other" in "asks=n2@0,n3@5&delay=10-10&stays=15&lasts=100":
                "n2 and n3 ask; the coordinator lets n3 wait until n2 has left.";
            "the_coordinator_forgets" breaks "exclusion" in "asks=n2@0,n3@50&delay=10-10&stays=100&lasts=200&faults=crash:n1@25+10":
                "The coordinator crashes while n2 is inside, forgets that, and admits n3.";
            "the_holder_dies" breaks "no_starvation" in "asks=n2@0,n3@5&delay=10-10&stays=100&lasts=200&faults=crash:n2@30+50":
                "n2 crashes inside, and never says that it has left. n3 waits without end.";
        },
        ..about!(Coordination, "central_mutex", "coordination/central_mutex.rs")
    };

    const PORTRAYAL: Option<Portrayal<Self::Protocol>> =
        Some(Portrayal { describe: exclusion::describe, ..portrayal::PORTRAYAL });

    fn setup() -> Setup {
        Setup { nodes: 5, requests: 12, lasts_ms: 100, ..Setup::default() }
    }

    /// No message is lost or comes twice, and no node crashes.
    fn allowed() -> Allowed {
        Allowed::reliable()
    }

    fn new(setup: &Setup, mutants: LabMutants) -> Result<Self, String> {
        if setup.nodes < 2 {
            return Err(format!("nodes={}: the coordinator never enters itself", setup.nodes));
        }
        Ok(CentralMutex { stays: exclusion::stays(setup, &Self::ABOUT), mutants })
    }

    fn config(&self, me: NodeId) -> Config {
        Config {
            me,
            coordinator: COORDINATOR,
            stays: self.stays..self.stays,
            mutants: self.mutants,
        }
    }

    fn requests(&self, _: u32, node: NodeId) -> Vec<()> {
        if node == COORDINATOR { Vec::new() } else { vec![()] }
    }

    fn ask(&self, asking: &mut Asking<'_>) -> Option<(NodeId, ())> {
        Some((NodeId(asking.rng.below(asking.nodes - 1) + 2), ()))
    }

    fn observe(
        &self,
        members: &Members<'_, Central>,
        moved: NodeId,
        facts: &mut Facts,
    ) -> Result<(), Broken> {
        exclusion::judge(members.live().filter(|(_, central)| central.is_inside()))?;
        let Some(coordinator) = members.state(COORDINATOR).filter(|_| moved == COORDINATOR) else {
            return Ok(());
        };
        let now = Facts { holder: coordinator.holder(), queue: coordinator.queue().clone() };
        let before = std::mem::replace(facts, now);
        checked_if("in_turn", || !before.queue.is_empty() && before.holder != facts.holder);
        match (before.queue.front(), facts.holder) {
            (Some(next), Some(holder)) if before.holder != Some(holder) && *next != holder => {
                Err(Broken::new("in_turn", format!("{holder} is let in, and {next} was first")))
            }
            _ => Ok(()),
        }
    }

    fn settled(&self, members: &Members<'_, Central>, _: &Facts) -> Result<(), Broken> {
        exclusion::nobody_waits(members, |central| central.wants())?;
        match members.state(COORDINATOR).and_then(Central::holder) {
            Some(holder) => Err(exclusion::is_due(holder, "has not left")),
            None => Ok(()),
        }
    }

    fn scopes() -> Vec<Scope<Self>> {
        let scope = |what, setup, crashes, breaks| Scope {
            timers: vec![(Leave, 4)],
            breaks,
            goals: GOALS,
            awaited: AWAITED,
            ..Scope::new(what, setup, Bounds { crashes, requests: 4, ..Bounds::default() })
        };
        vec![
            scope("four requests of three nodes", "nodes=4", 0, None),
            scope(
                "a coordinator that crashes, four requests",
                "nodes=4&faults=crash:n1@0+0",
                1,
                Some("exclusion"),
            ),
            scope(
                "a holder that crashes, four requests",
                "nodes=4&faults=crash:n2@0+0",
                1,
                Some("no_starvation"),
            ),
        ]
    }

    fn cost(_: u64) -> Option<(f64, u64)> {
        Some((3.0, 3))
    }
}
