//! The double barrier on show.

mod portrayal;

use std::time::Duration;

use quorate_core::{LabMutants, NodeId, SortedMap, SortedSet};
use quorate_explore::{Bounds, UNBOUNDED};
use quorate_protocols::coordination::barrier::{self, Config, Door, Phase, Timer, Verdict};

use crate::about::{About, Claim, Parameter, about, mutants};
use crate::check::{checked, checked_if};
use crate::harness::{
    Asking, Broken, Eventually, Goal, Harness, Members, Moment, Scope, Tolerates, each_node,
};
use crate::portrayal::Portrayal;
use crate::scenario::scenarios;
use crate::setup::{Setup, ms};

/// Who counts.
const COUNTER: NodeId = NodeId(1);

pub(crate) struct Barrier {
    members: Vec<NodeId>,
    timeout: Option<Duration>,
    mutants: LabMutants,
}

/// What members forget.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Facts {
    /// The members that have ever arrived at each door.
    came: SortedMap<Door, SortedSet<NodeId>>,
    /// The verdict that some member was told.
    told: SortedMap<Door, Verdict>,
}

const GOALS: &[Goal<Barrier>] = &[
    ("all have gone out together", |cluster| {
        let exit = Door { round: 1, is_exit: true };
        cluster.facts().told.get(&exit) == Some(&Verdict::Open)
    }),
    ("a door is broken", |cluster| {
        cluster.facts().told.values().any(|verdict| *verdict == Verdict::Broken)
    }),
];

/// Whether a node is at a door or inside.
fn is_waiting(cluster: &Moment<'_, Barrier>, node: usize) -> bool {
    cluster.state(node).place() != Phase::Outside
}

const AWAITED: &[Eventually<Barrier>] = each_node!(is_waiting, "everyone_is_told: ", [1 "n2", 2 "n3"], " is outside again once it has come");

/// Another member that has died inside.
const AT_THE_EXIT: &[Eventually<Barrier>] = &[Eventually {
    name: "everyone_is_told: n2 goes out once it has come to the exit",
    after: Some(|cluster| matches!(cluster.state(1).place(), Phase::At(door) if door.is_exit)),
    comes: |cluster| cluster.state(1).place() == Phase::Outside,
}];

impl Harness for Barrier {
    type Protocol = barrier::Barrier;
    type Facts = Facts;

    const ABOUT: About = About {
        claims: &[
            Claim::new(
                "all_have_come",
                "No member enters before all have arrived at the entry, and none leaves through an open exit before all have arrived there.",
            ),
            Claim::new("one_verdict", "A door that is open for one member is broken for none."),
            Claim::new("everyone_is_told", "In the end no member waits at a door."),
        ],
        mutants: mutants! {
            "counts_a_member_twice" breaks "all_have_come": "The counter counts a member again when it repeats that it has arrived.";
            "forgets_what_it_tells" breaks "one_verdict":
                "The counter tells the waiting members that the door is broken, and opens it when the last member arrives.";
            "tells_once" breaks "everyone_is_told":
                "The counter tells the verdict only to members that wait at the door, not to those that arrive later.";
        },
        parameters: &[Parameter::new(
            "timeout",
            0..=60_000,
            300,
            "after how long a door breaks, in ms; 0 if never",
        )],
        scenarios: scenarios! {
            "all_come" in "nodes=4&asks=n2@0,n3@10,n4@30&delay=10-10&lasts=150":
                "The last of three arrives late. All enter together, and leave together.";
            "one_does_not_come" in "nodes=4&asks=n2@0,n3@10,n4@150&timeout=100&delay=10-10&lasts=300":
                "A rendezvous that fails: n4 does not arrive in time. n2 and n3 are told so, and so is n4 when it arrives late.";
            "a_member_dies_inside" in "nodes=4&asks=n2@0,n3@0,n4@0&timeout=100&delay=10-10&lasts=300&faults=crash:n4@25+200":
                "n4 dies inside; the others wait at the exit until it breaks, and know that not all are done.";
            "without_a_timeout" breaks "everyone_is_told" in "nodes=4&asks=n2@0,n3@0,n4@0&timeout=0&delay=10-10&lasts=200&patience=200&faults=crash:n4@25+100":
                "The same without a timeout: n2 and n3 wait at the exit without end.";
        },
        ..about!(Coordination, "barrier", "coordination/barrier.rs")
    };

    const PORTRAYAL: Option<Portrayal<Self::Protocol>> = Some(portrayal::PORTRAYAL);

    /// The counter is up, and breaks a door at which a member is missing.
    const TOLERATES: Option<Tolerates<Self>> =
        Some(|barrier, down| barrier.timeout.is_some() && down.spares(COUNTER));

    fn setup() -> Setup {
        Setup {
            nodes: 4,
            requests: 9,
            lasts_ms: 1_000,
            loss: 10,
            duplicates: 10,
            crashes: 2,
            pauses: 1,
            ..Setup::default()
        }
    }

    fn new(setup: &Setup, mutants: LabMutants) -> Result<Self, String> {
        let members: Vec<NodeId> = setup.ids().filter(|node| *node != COUNTER).collect();
        if members.is_empty() {
            return Err(format!("nodes={}: who counts is no member", setup.nodes));
        }
        let timeout = setup.parameter(&Self::ABOUT, "timeout").unsigned_abs();
        let timeout = (timeout > 0).then(|| Duration::from_millis(timeout));
        Ok(Barrier { members, timeout, mutants })
    }

    fn config(&self, me: NodeId) -> Config {
        Config {
            me,
            counter: COUNTER,
            members: self.members.clone(),
            timeout: self.timeout.map(|after| after..after),
            works: ms(10)..ms(20),
            retry: ms(60)..ms(80),
            mutants: self.mutants,
        }
    }

    fn requests(&self, _: u32, node: NodeId) -> Vec<()> {
        if node == COUNTER { Vec::new() } else { vec![()] }
    }

    fn ask(&self, asking: &mut Asking<'_>) -> Option<(NodeId, ())> {
        // Each in its turn, so that all come as often.
        let member = asking.asked as usize % self.members.len();
        Some((self.members[member], ()))
    }

    fn observe(
        &self,
        members: &Members<'_, barrier::Barrier>,
        moved: NodeId,
        facts: &mut Facts,
    ) -> Result<(), Broken> {
        let Some(member) = members.state(moved) else { return Ok(()) };
        if let Phase::At(door) = member.place() {
            facts.came.entry(door).or_default().insert(moved);
        }
        let Some((door, verdict)) = member.told() else { return Ok(()) };
        let came = facts.came.get(&door).map_or(0, SortedSet::len);
        checked_if("all_have_come", || verdict == Verdict::Open);
        checked("one_verdict");
        if verdict == Verdict::Open && came < self.members.len() {
            let what = format!("{moved} passes {door:?}, and only {came} have come to it");
            return Err(Broken::new("all_have_come", what));
        }
        let known = *facts.told.entry(door).or_insert(verdict);
        if known != verdict {
            let what =
                format!("{door:?} is {verdict:?} for {moved}, and was {known:?} for another");
            return Err(Broken::new("one_verdict", what));
        }
        Ok(())
    }

    fn settled(&self, members: &Members<'_, barrier::Barrier>, _: &Facts) -> Result<(), Broken> {
        match members.live().find(|(_, member)| member.place() != Phase::Outside) {
            Some((node, member)) => {
                let what = format!("{node} is {}", quorate_core::Protocol::view(member));
                Err(Broken::new("everyone_is_told", what))
            }
            None => members.are_answered("everyone_is_told"),
        }
    }

    fn scopes() -> Vec<Scope<Self>> {
        let scope = |what, setup, repeats, breaks, awaited| Scope {
            timers: [Timer::GiveUp, Timer::Done, Timer::Retry].map(|it| (it, UNBOUNDED)).into(),
            breaks,
            goals: GOALS,
            awaited,
            ..Scope::new(what, setup, Bounds { crashes: 1, repeats, requests: 2, hints: 0 })
        };
        vec![
            scope(
                "two members, a timeout at any time, one crash, one repeated message",
                "nodes=3",
                1,
                None,
                AWAITED,
            ),
            scope(
                "one of two members crashes, and there is no timeout",
                "nodes=3&timeout=0&faults=crash:n3@0+0",
                0,
                Some("everyone_is_told"),
                AT_THE_EXIT,
            ),
        ]
    }
}
