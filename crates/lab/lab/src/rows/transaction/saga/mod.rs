//! Sagas on show.

mod portrayal;

use std::time::Duration;

use quorate_core::{LabMutants, NodeId, RequestId, SortedMap, SortedSet};
use quorate_explore::{Bounds, UNBOUNDED};
use quorate_protocols::transaction::Name;
use quorate_protocols::transaction::saga::{self, Config, Outcome, Phase, Retry, Status, Step};

use super::asked::{COORDINATORS, last_coordinator};
use crate::about::{About, Claim, Mutant, Parameter, about, mutants};
use crate::check::{applies, checked, checked_if};
use crate::drawn::Allowed;
use crate::harness::{Answer, Asking, Broken, Eventually, Goal, Harness, Members, Scope};
use crate::portrayal::Portrayal;
use crate::scenario::{Scenario, scenarios};
use crate::setup::Setup;

pub(crate) struct Saga {
    nodes: Vec<NodeId>,
    units: u64,
    /// The node that has no units, if any.
    sold_out: NodeId,
    /// The last node that clients ask.
    last_coordinator: NodeId,
    judges_isolation: bool,
    mutants: LabMutants,
}

/// What nodes may forget.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Facts {
    /// What clients were told.
    told: SortedMap<Name, Outcome>,
    /// Of each refused saga, those that had the units. Only if isolation is judged.
    refused_for: SortedMap<Name, SortedSet<Name>>,
}

const CLAIMS: &[Claim] = &[
    Claim::new("in_order", "The steps of a saga that are in effect are always its first ones."),
    Claim::new(
        "all_or_none",
        "When a saga has ended, all of its steps are in effect or none, and that stays so.",
    ),
    Claim::new(
        "once",
        "A step takes one unit, and its compensation gives back one, however often they arrive. No node gives away more than it has.",
    ),
    Claim::new("termination", "In the end every saga has ended."),
    Claim::unpromised(
        "isolation",
        "Only with `isolated=1`, since it does not hold: no saga is refused because of a step that is compensated later.",
    ),
];

const MUTANTS: &[Mutant] = mutants! {
    "compensates_all_at_once" breaks "in_order": "An orchestrator does not wait for one compensation before the next.";
    "trusts_silence" breaks "all_or_none" in "loss=30": "A step that was not answered is taken for one that was not done.";
    "forgets_an_early_compensation" breaks "all_or_none" in "loss=30":
        "A compensation that comes before its step leaves no record, and the step is done when it comes.";
    "forgets_a_refusal" breaks "all_or_none" in "units=1&duplicates=50":
        "A refused step leaves no record, and a copy of the request is carried out later.";
    "forgets_that_it_gave_up" breaks "all_or_none" in "loss=30&crashes=6":
        "An orchestrator starts to compensate before that is durable, and goes forward again after a crash.";
    "logs_no_progress" breaks "in_order" in "loss=30&crashes=6":
        "An orchestrator does not log which steps are done, and after a crash it leaves the later ones out when it gives up.";
    "answers_before_durable" breaks "all_or_none" in "loss=30&crashes=6":
        "An orchestrator tells its client of the end before that is durable, and may end the saga in the other way after a crash.";
    "does_it_again" breaks "once": "A participant carries out a repeated request once more.";
    "compensates_again" breaks "once": "A participant carries out a repeated compensation once more.";
    "leaves_sagas_half_done" breaks "termination": "An orchestrator does not go on with its sagas after a crash.";
};

const PARAMETERS: &[Parameter] = &[
    Parameter::new("units", 0..=1_000, 5, "how many units each node has; each step takes one"),
    Parameter::new("sold_out", 0..=100, 0, "the node that has no units; 0 if every node has"),
    COORDINATORS,
    Parameter::new("isolated", 0..=1, 0, "1 to judge isolation, which sagas do not have"),
];

const SCENARIOS: &[Scenario] = scenarios! {
    "payment_fails_at_step_3" in "nodes=4&sold_out=4&asks=n1@0&delay=10-10&lasts=500":
        "A flight, a hotel, and a payment that is refused. The hotel is compensated, and then the flight.";
    "the_orchestrator_dies" in "asks=n1@0&delay=10-10&lasts=500&faults=crash:n1@25+100":
        "The orchestrator dies when one step is done and the next is under way. It finds the saga in its log, asks for that step again, and completes it.";
    "a_compensation_overtakes_its_step" in "asks=n1@0&delay=10-10&lasts=600&faults=slow:n1.n3-400@15+10,link:n1.n3@50+150":
        "The request to n3 takes long. The orchestrator gives up, and its compensation arrives first. So n3 refuses the step when it comes.";
    "refused_for_a_seat_that_comes_back" breaks "isolation" in "nodes=4&units=1&sold_out=4&isolated=1&asks=n1@0,n2@15&delay=10-10&lasts=500":
        "The saga of n1 has the last seat of n3, so that of n2 is refused. Then the payment for the first fails, and the seat is free again.";
};

/// Whether every step that is in effect builds on steps that are in effect. What a node that is down knows is not compared.
fn are_in_order(
    members: &Members<'_, saga::Saga>,
    id: Name,
    steps: &[NodeId],
) -> Result<(), Broken> {
    let mut missing = None;
    for (place, node) in steps.iter().enumerate() {
        let step = Step(id, place);
        let Some(state) = members.state(*node) else { continue };
        checked_if("in_order", || place > 0 && state.steps().contains_key(&step));
        match (missing, state.steps().get(&step)) {
            (Some(missing), Some(Status::Done)) => {
                let what = format!("{step:?} is in effect, and {missing:?} is not");
                return Err(Broken::new("in_order", what));
            }
            (_, Some(Status::Done)) => {}
            _ => missing = missing.or(Some(step)),
        }
    }
    Ok(())
}

/// Whether the steps of a saga are as its end has it.
fn are_as_it_ended(
    members: &Members<'_, saga::Saga>,
    id: Name,
    steps: &[NodeId],
    outcome: Outcome,
) -> Result<(), Broken> {
    for (place, node) in steps.iter().enumerate() {
        let step = Step(id, place);
        let Some(state) = members.state(*node) else { continue };
        let is_done = state.steps().get(&step) == Some(&Status::Done);
        checked("all_or_none");
        if is_done != (outcome == Outcome::Completed) {
            let which = if is_done { "in effect" } else { "not in effect" };
            let what = format!("{id:?} is {outcome:?}, and {step:?} is {which}");
            return Err(Broken::new("all_or_none", what));
        }
    }
    Ok(())
}

/// Whether what made a node refuse a saga stays. Takes note of what it has refused.
fn is_refused_for_good(
    state: &saga::Saga,
    refused_for: &mut SortedMap<Name, SortedSet<Name>>,
) -> Result<(), Broken> {
    let with = |wanted| {
        let steps = state.steps().iter().filter(move |(_, status)| **status == wanted);
        steps.map(|(Step(id, _), _)| *id)
    };
    for refused in with(Status::Refused) {
        checked("isolation");
        refused_for.entry(refused).or_insert_with(|| with(Status::Done).collect());
    }
    for undone in with(Status::Compensated) {
        if let Some((refused, _)) = refused_for.iter().find(|(_, for_)| for_.contains(&undone)) {
            let what =
                format!("{refused:?} was refused because of {undone:?}, which is compensated");
            return Err(Broken::new("isolation", what));
        }
    }
    Ok(())
}

const ONE: &[Goal<Saga>] = &[
    ("it completes", |cluster| {
        cluster.facts().told.values().any(|outcome| *outcome == Outcome::Completed)
    }),
    ("it is compensated", |cluster| {
        cluster.facts().told.values().any(|outcome| *outcome == Outcome::Compensated)
    }),
];

const TWO: &[Goal<Saga>] = &[("one completes, and one is compensated", |cluster| {
    let outcomes: Vec<&Outcome> = cluster.facts().told.values().collect();
    outcomes.len() == 2 && outcomes[0] != outcomes[1]
})];

const ENDS: &[Eventually<Saga>] = &[Eventually {
    name: "termination: a saga that has begun ends",
    after: Some(|cluster| !cluster.states().all(saga::Saga::is_idle)),
    comes: |cluster| cluster.states().all(saga::Saga::is_idle),
}];

impl Harness for Saga {
    type Protocol = saga::Saga;
    type Facts = Facts;

    const ABOUT: About = about!(Transaction, "saga", "transaction/saga.rs")
        .with(CLAIMS, MUTANTS, PARAMETERS, SCENARIOS);

    const PORTRAYAL: Option<Portrayal<saga::Saga>> = Some(portrayal::PORTRAYAL);

    const COUNTS_RECORDS: bool = false;

    fn setup() -> Setup {
        Setup { nodes: 4, requests: 8, ..Setup::faulty() }
    }

    fn allowed() -> Allowed {
        let settings = &["", "nodes=5&units=20", "units=1", "units=2&nodes=3", "sold_out=4"];
        Allowed { settings, ..Allowed::default() }
    }

    fn new(setup: &Setup, mutants: LabMutants) -> Result<Self, String> {
        if setup.nodes < 2 {
            return Err("nodes=1: an orchestrator and a participant are two".to_owned());
        }
        let parameter = setup.counts(&Self::ABOUT);
        Ok(Saga {
            nodes: setup.ids().collect(),
            units: parameter("units"),
            sold_out: NodeId(parameter("sold_out")),
            last_coordinator: last_coordinator(setup, &Self::ABOUT),
            judges_isolation: parameter("isolated") == 1,
            mutants,
        })
    }

    fn config(&self, me: NodeId) -> Config {
        Config {
            me,
            nodes: self.nodes.clone(),
            units: if me == self.sold_out { 0 } else { self.units },
            reply_timeout: Duration::from_millis(100)..Duration::from_millis(150),
            mutants: self.mutants,
        }
    }

    /// One with a step at each other node.
    fn requests(&self, _: u32, node: NodeId) -> Vec<Vec<NodeId>> {
        if node > self.last_coordinator {
            return Vec::new();
        }
        vec![self.nodes.iter().copied().filter(|other| *other != node).collect()]
    }

    /// One with steps at some other nodes, in any order.
    fn ask(&self, asking: &mut Asking<'_>) -> Option<(NodeId, Vec<NodeId>)> {
        let node = NodeId(asking.rng.below(self.last_coordinator.0) + 1);
        let mut others: Vec<NodeId> =
            self.nodes.iter().copied().filter(|other| *other != node).collect();
        // The first request has a step at each, so that a run of one shows what it costs.
        if asking.asked == 0 {
            return Some((node, others));
        }
        let count = asking.rng.below(others.len() as u64) + 1;
        let steps =
            (0..count).map(|_| others.swap_remove(asking.rng.below(others.len() as u64) as usize));
        Some((node, steps.collect()))
    }

    fn observe(
        &self,
        members: &Members<'_, saga::Saga>,
        moved: NodeId,
        facts: &mut Facts,
    ) -> Result<(), Broken> {
        for (of, state) in members.live() {
            for (number, saga) in state.sagas() {
                let id = Name { of, number: *number };
                are_in_order(members, id, &saga.steps)?;
                let told = facts.told.get(&id).copied();
                let ended = match saga.phase {
                    Phase::Ended(outcome) => Some(outcome),
                    _ => None,
                };
                if let (Some(told), Some(ended)) = (told, ended)
                    && told != ended
                {
                    let what = format!("{id:?} is {ended:?}, and its client was told {told:?}");
                    return Err(Broken::new("all_or_none", what));
                }
                if let Some(outcome) = ended {
                    are_as_it_ended(members, id, &saga.steps, outcome)?;
                }
            }
        }
        let Some(state) = members.state(moved) else { return Ok(()) };
        let in_effect = state.steps().values().filter(|status| **status == Status::Done).count();
        checked_if("once", || !state.steps().is_empty());
        if state.taken() != in_effect as u64 {
            let what = format!(
                "{in_effect} steps are in effect at {moved}, and {} units are taken",
                state.taken()
            );
            return Err(Broken::new("once", what));
        }
        let units = self.config(moved).units;
        if state.taken() > units {
            let what = format!("{moved} has {units} units, and {} are taken", state.taken());
            return Err(Broken::new("once", what));
        }
        if applies(
            "isolation",
            self.judges_isolation,
            "It is not promised, and checked with isolated=1.",
        ) {
            is_refused_for_good(state, &mut facts.refused_for)
        } else {
            Ok(())
        }
    }

    fn vouch(&self, answer: &Answer<'_, saga::Saga>, _: &Self::Facts) -> Result<(), Broken> {
        let Some((name, _)) = answer.response else { return Ok(()) };
        let saga = answer.state.sagas().get(&name.number);
        answer.demand("all_or_none", saga.is_some_and(|saga| saga.steps == *answer.request))
    }

    fn answered(
        &self,
        _: NodeId,
        _: RequestId,
        answer: &Option<(Name, Outcome)>,
        facts: &mut Facts,
    ) -> Result<(), Broken> {
        facts.told.extend(*answer);
        Ok(())
    }

    fn settled(&self, members: &Members<'_, saga::Saga>, _: &Facts) -> Result<(), Broken> {
        let has_ended = |saga: &saga::Course| matches!(saga.phase, Phase::Ended(_));
        for (node, state) in members.live() {
            if let Some((number, _)) = state.sagas().iter().find(|(_, saga)| !has_ended(saga)) {
                let what = format!("saga {number} of {node} has not ended");
                return Err(Broken::new("termination", what));
            }
        }
        members.are_answered("termination")
    }

    fn scopes() -> Vec<Scope<Self>> {
        let scope = |what, setup, (crashes, repeats, requests), fires_max, goals| Scope {
            timers: vec![(Retry, fires_max)],
            goals,
            ..Scope::new(what, setup, Bounds { crashes, repeats, requests, hints: 0 })
        };
        vec![
            scope(
                "one saga of two steps, two crashes, one repeated message, and it may be given up",
                "nodes=3&coordinators=1",
                (2, 1, 1),
                3,
                ONE,
            ),
            scope(
                "two sagas that need the same unit",
                "nodes=3&coordinators=2&units=1",
                (0, 1, 2),
                2,
                TWO,
            ),
            Scope {
                awaited: ENDS,
                ..scope(
                    "one saga, two crashes, and all is said again without end",
                    "nodes=3&coordinators=1",
                    (2, 0, 1),
                    UNBOUNDED,
                    ONE,
                )
            },
            Scope {
                breaks: Some("isolation"),
                ..scope(
                    "two sagas that need the same unit, and isolation is judged",
                    "nodes=4&coordinators=2&units=1&sold_out=4&isolated=1",
                    (0, 0, 2),
                    0,
                    &[],
                )
            },
        ]
    }

    fn hears_clients(&self) -> bool {
        true
    }

    fn cost(nodes: u64) -> Option<(f64, u64)> {
        let steps = nodes - 1;
        Some((2.0 * steps as f64, 2 * steps))
    }
}
