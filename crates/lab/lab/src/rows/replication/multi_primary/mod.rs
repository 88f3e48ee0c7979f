//! Multi-primary replication on show.

mod portrayal;

use std::time::Duration;

use quorate_core::{LabMutants, NodeId, RequestId, SortedMap, SortedSet};
use quorate_explore::Bounds;
use quorate_protocols::replication::Value;
use quorate_protocols::replication::multi_primary::{
    self, Cart, Config, Message, Poll, Request, Resolution, Response,
};
use quorate_sim::Describe;

use crate::about::{About, Claim, Mutant, Parameter, about, mutants};
use crate::check::{applies, checked_if};
use crate::drawn::Allowed;
use crate::harness::{Answer, Asking, Broken, Goal, Harness, Members, Scope, Tolerates};
use crate::portrayal::{Portrayal, listed};
use crate::scenario::{Scenario, scenarios};
use crate::setup::Setup;
use crate::simulation::printed;

pub(crate) struct MultiPrimary {
    nodes: Vec<NodeId>,
    resolution: Resolution,
    /// Whether claims are judged that the rule does not promise.
    is_beyond: bool,
    mutants: LabMutants,
}

/// What clients know of the items.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Facts {
    added: SortedSet<Value>,
    removed: SortedSet<Value>,
    /// How many removals of an item have no answer. Each may have taken effect.
    in_doubt: SortedMap<Value, u32>,
    /// The requests that wait for an answer.
    open: SortedSet<(NodeId, RequestId)>,
}

const CLAIMS: &[Claim] = &[
    Claim::new(
        "convergence",
        "Nodes with the same changes have the same cart, and in the end all have the same changes.",
    ),
    Claim::new(
        "no_lost_update",
        "When all nodes have all changes, the cart has each item that was added and not removed. Not so if the last write wins.",
    ),
    Claim::new(
        "removed_stays_removed",
        "When all nodes have all changes, the cart has no item that was removed. Only replay promises this.",
    ),
    Claim::new("termination", "Every request is answered, unless its node has crashed."),
];

const MUTANTS: &[Mutant] = mutants! {
    "the_last_to_arrive_wins" breaks "convergence" in "resolution=1": "A node overwrites its cart with each change that arrives.";
    "breaks_ties_by_arrival" breaks "convergence" in "resolution=1": "Of two changes with the same timestamp, the one that arrives later wins.";
    "clock_ignores_other_nodes" breaks "removed_stays_removed": "A node counts only its own changes, so a removal may be ordered before its addition.";
    "skips_gaps" breaks "no_lost_update": "A node takes a change although it lacks an earlier one, and never asks for that one.";
    "sends_before_durable" breaks "convergence" in "crashes=12&sync=50": "A node ships a change that a crash may undo, and uses its number again.";
    "answers_before_durable" breaks "no_lost_update" in "crashes=12&sync=50": "A client is answered before its change is on any disk.";
    "ignores_needless_removals" breaks "termination": "A client that removes an item which is not in the cart gets no answer.";
    "never_polls" breaks "convergence": "A change that was lost is never sent again.";
};

const PARAMETERS: &[Parameter] = &[
    Parameter::new(
        "resolution",
        0..=2,
        0,
        "what becomes of concurrent changes: 0 operations are replayed in one order, 1 the last write wins, 2 carts are united",
    ),
    Parameter::new("beyond", 0..=1, 0, "1 if claims are judged that the rule does not promise"),
];

const SCENARIOS: &[Scenario] = scenarios! {
    "a_cart_at_two_sites" in "nodes=2&asks=n1@0,n1.1@40,n2@50&delay=10-10&lasts=100&faults=cut:n2@30+60":
        "Both sites have v1. While they are cut off, n1 removes v1 and n2 adds v3. Both replay the operations in one order, and end with v3.";
    "the_last_write_wins" breaks "no_lost_update" in "nodes=2&resolution=1&beyond=1&asks=n1@0,n2@5&delay=10-10&lasts=100":
        "n1 adds v1 and n2 adds v2, and both clients are answered. The cart of n2 counts as the later one, and v1 is gone.";
    "a_removed_item_comes_back" breaks "removed_stays_removed" in "nodes=2&resolution=2&beyond=1&asks=n1@0,n1.1@40,n2@45&delay=10-10&lasts=100":
        "n1 removes v1 while n2 adds v3. The cart of n2 still has v1, so the union has it too.";
    "the_last_write_undoes_a_removal" breaks "removed_stays_removed" in "nodes=2&resolution=1&beyond=1&asks=n1@0,n1.1@40,n2@45&delay=10-10&lasts=100":
        "n1 removes v1 while n2 adds v3. The cart of n2 counts as the later one, and it still has v1.";
};

const CONFLICT: &[Goal<MultiPrimary>] = &[("a node has two concurrent changes", |cluster| {
    let mut logs = cluster.states().map(multi_primary::MultiPrimary::log);
    logs.any(|log| log.iter().any(|one| log.iter().any(|other| one.conflicts_with(other))))
})];

impl MultiPrimary {
    fn keeps_updates(&self) -> bool {
        self.is_beyond || self.resolution != Resolution::LastWriteWins
    }

    fn keeps_removals(&self) -> bool {
        self.is_beyond || self.resolution == Resolution::Replay
    }

    /// Compares a cart that has all changes with what clients were told.
    fn judge(&self, cart: &Cart, facts: &Facts) -> Result<(), Broken> {
        checked_if("no_lost_update", || !facts.added.is_empty());
        checked_if("removed_stays_removed", || !facts.removed.is_empty());
        let may_be_gone = |item| facts.removed.contains(item) || facts.in_doubt.contains_key(item);
        let lost = facts.added.difference(cart).find(|item| !may_be_gone(*item));
        if let Some(item) = lost.filter(|_| self.keeps_updates()) {
            let what =
                format!("{item:?} was added and never removed, and the cart has {}", listed(cart));
            return Err(Broken::new("no_lost_update", what));
        }
        match facts.removed.intersection(cart).next() {
            Some(item) if self.keeps_removals() => Err(Broken::new(
                "removed_stays_removed",
                format!("{item:?} was removed, and is back"),
            )),
            _ => Ok(()),
        }
    }
}

/// A node that is down, or has other changes than the first.
fn straggler(members: &Members<'_, multi_primary::MultiPrimary>) -> Option<NodeId> {
    let has = |node| members.state(node).map(multi_primary::MultiPrimary::has);
    (1..=members.count())
        .map(NodeId)
        .find(|node| has(*node).is_none() || has(*node) != has(NodeId(1)))
}

impl Harness for MultiPrimary {
    type Protocol = multi_primary::MultiPrimary;
    type Facts = Facts;

    const ABOUT: About = about!(Replication, "multi_primary", "replication/multi_primary.rs")
        .with(CLAIMS, MUTANTS, PARAMETERS, SCENARIOS);

    const PORTRAYAL: Option<Portrayal<multi_primary::MultiPrimary>> =
        Some(Portrayal { describe, ..portrayal::PORTRAYAL });

    const COUNTS_RECORDS: bool = false;

    const TOLERATES: Option<Tolerates<Self>> = Some(|_, down| down.spared() > 0);

    fn setup() -> Setup {
        let usual =
            Setup { requests: 12, lasts_ms: 1_000, patience_ms: 20_000, ..Setup::default() };
        Setup { loss: 10, duplicates: 10, crashes: 2, partitions: 2, ..usual }
    }

    fn allowed() -> Allowed {
        let settings = &["", "resolution=1", "resolution=2", "nodes=5", "nodes=2", "nodes=1"];
        Allowed { settings, ..Allowed::default() }
    }

    fn new(setup: &Setup, mutants: LabMutants) -> Result<Self, String> {
        let resolution = match setup.parameter(&Self::ABOUT, "resolution") {
            0 => Resolution::Replay,
            1 => Resolution::LastWriteWins,
            _ => Resolution::Union,
        };
        let is_beyond = setup.parameter(&Self::ABOUT, "beyond") == 1;
        Ok(MultiPrimary { nodes: setup.ids().collect(), resolution, is_beyond, mutants })
    }

    fn config(&self, me: NodeId) -> Config {
        Config {
            me,
            peers: self.nodes.iter().copied().filter(|node| *node != me).collect(),
            resolution: self.resolution,
            poll_interval: Duration::from_millis(200)..Duration::from_millis(300),
            mutants: self.mutants,
        }
    }

    /// Add a new item, or remove the first.
    fn requests(&self, asked: u32, _: NodeId) -> Vec<Request> {
        let removal = (asked > 0).then_some(Request::Remove(Value(1)));
        [Request::Add(Value(u64::from(asked) + 1))].into_iter().chain(removal).collect()
    }

    fn ask(&self, asking: &mut Asking<'_>) -> Option<(NodeId, Request)> {
        let asked = u64::from(asking.asked);
        let request = match asked > 0 && asking.rng.below(3) == 0 {
            true => Request::Remove(Value(asking.rng.below(asked) + 1)),
            false => Request::Add(Value(asked + 1)),
        };
        Some((asking.any_node(), request))
    }

    fn observe(
        &self,
        members: &Members<'_, multi_primary::MultiPrimary>,
        moved: NodeId,
        facts: &mut Facts,
    ) -> Result<(), Broken> {
        let why = "This rule for conflicts does not promise it. It is checked with beyond=1.";
        applies("no_lost_update", self.keeps_updates(), why);
        applies("removed_stays_removed", self.keeps_removals(), why);
        let Some(own) = members.state(moved) else { return Ok(()) };
        if straggler(members).is_none() {
            self.judge(own.cart(), facts)?;
        }
        match members.live().find(|(_, it)| it.has() == own.has() && it.cart() != own.cart()) {
            Some((node, other)) => {
                let (own, other) = (listed(own.cart()), listed(other.cart()));
                let what = format!(
                    "with the same version vector, {moved} has {own} and {node} has {other}"
                );
                Err(Broken::new("convergence", what))
            }
            None => Ok(()),
        }
    }

    fn vouch(
        &self,
        answer: &Answer<'_, multi_primary::MultiPrimary>,
        _: &Self::Facts,
    ) -> Result<(), Broken> {
        let is_of_its_item = match (*answer.request, *answer.response) {
            (Request::Add(asked), Response::Added(item))
            | (Request::Remove(asked), Response::Removed(item) | Response::Absent(item)) => {
                asked == item
            }
            _ => false,
        };
        answer.demand("no_lost_update", is_of_its_item)
    }

    fn asked(&self, node: NodeId, id: RequestId, request: &Request, facts: &mut Facts) {
        facts.open.insert((node, id));
        if let Request::Remove(item) = request {
            *facts.in_doubt.entry(*item).or_default() += 1;
        }
    }

    fn answered(
        &self,
        node: NodeId,
        id: RequestId,
        response: &Response,
        facts: &mut Facts,
    ) -> Result<(), Broken> {
        facts.open.remove(&(node, id));
        match *response {
            Response::Added(item) => facts.added.extend([item]),
            Response::Removed(item) => facts.removed.extend([item]),
            Response::Absent(_) => {}
        }
        if let Response::Removed(item) | Response::Absent(item) = *response {
            facts.in_doubt.entry(item).and_modify(|count| *count -= 1);
            facts.in_doubt.retain(|_, count| *count > 0);
        }
        Ok(())
    }

    fn crashed(&self, node: NodeId, orphans: &SortedSet<RequestId>, facts: &mut Facts) {
        facts.open.retain(|(at, id)| *at != node || !orphans.contains(id));
    }

    fn settled(
        &self,
        members: &Members<'_, multi_primary::MultiPrimary>,
        facts: &Facts,
    ) -> Result<(), Broken> {
        checked_if("termination", || members.has_answered());
        if let Some((node, _)) = facts.open.first() {
            return Err(Broken::new("termination", format!("a client of {node} has no answer")));
        }
        if !members.kept_down().is_empty() {
            // The claim of convergence speaks of all nodes.
            return Ok(());
        }
        checked_if("convergence", || !facts.added.is_empty());
        match straggler(members) {
            Some(node) => Err(Broken::new(
                "convergence",
                format!("{node} and n1 do not have the same changes"),
            )),
            None => members.live().try_for_each(|(_, state)| self.judge(state.cart(), facts)),
        }
    }

    fn scopes() -> Vec<Scope<Self>> {
        let scope = |what, setup, crashes, requests, polls| Scope {
            timers: vec![(Poll, polls)],
            goals: CONFLICT,
            ..Scope::new(what, setup, Bounds { crashes, requests, ..Bounds::default() })
        };
        vec![
            scope("the last write wins, three changes, one poll", "nodes=2&resolution=1", 0, 3, 1),
            scope("replay, three changes, one poll", "nodes=2", 0, 3, 1),
            scope("union, three changes, one poll", "nodes=2&resolution=2", 0, 3, 1),
            scope("replay, two changes, one crash, one poll", "nodes=2", 1, 2, 1),
            scope("replay, two changes, one poll", "nodes=3", 0, 2, 1),
            Scope {
                breaks: Some("no_lost_update"),
                ..scope("the last write wins", "nodes=2&resolution=1&beyond=1", 0, 2, 0)
            },
            Scope {
                breaks: Some("removed_stays_removed"),
                ..scope("carts are united", "nodes=2&resolution=2&beyond=1", 0, 3, 0)
            },
        ]
    }

    fn hears_clients(&self) -> bool {
        true
    }

    fn cost(nodes: u64) -> Option<(f64, u64)> {
        Some((1.0, nodes - 1))
    }
}

fn describe() -> Describe<multi_primary::MultiPrimary> {
    Describe {
        message: |message| {
            super::label::<multi_primary::MultiPrimary>(message, matches!(message, Message::Has(_)))
        },
        timer: |_| quorate_trace::Label::new("Poll").routine(),
        ..printed()
    }
}
