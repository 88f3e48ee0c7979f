//! The snapshot of Chandy and Lamport on show.

mod portrayal;

use quorate_core::{LabMutants, NodeId, SortedMap};
use quorate_explore::Bounds;
use quorate_protocols::snapshot::bank::{OPENING_BALANCE, Payment};
use quorate_protocols::snapshot::chandy_lamport::{self, Config, Part, Request};

use super::payments;
use crate::about::{About, Claim, Mutant, Parameter, about, mutants};
use crate::check::{applies, checked, checked_if};
use crate::drawn::Allowed;
use crate::harness::{Asking, Broken, Eventually, Goal, Harness, Members, Scope};
use crate::portrayal::Portrayal;
use crate::scenario::{Scenario, scenarios};
use crate::setup::Setup;

type Node = chandy_lamport::ChandyLamport;

pub(crate) struct ChandyLamport {
    nodes: Vec<NodeId>,
    is_fifo: bool,
    judges_occurrence: bool,
    mutants: LabMutants,
}

/// A global state: how many events each node has had.
type Cut = Vec<usize>;

/// The states that the system was really in.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Facts {
    /// The last snapshot that has begun.
    begun: u64,
    /// Of each snapshot under way, the state in which it began. If `occurred` is judged, also all states since.
    open: SortedMap<u64, Vec<Cut>>,
}

const CLAIMS: &[Claim] = &[
    Claim::new("consistent", "A payment that has arrived in a snapshot has also left in it."),
    Claim::new(
        "in_flight",
        "The channels of a snapshot have exactly the payments that have left in it and not arrived. So its sum is right.",
    ),
    Claim::new(
        "reachable",
        "Each recorded state is one that its node has had, between the beginning of the snapshot and its end.",
    ),
    Claim::new("termination", "In the end every node has completed its part of every snapshot."),
    Claim::unpromised(
        "occurred",
        "Only with `beyond=1`, since it does not hold: all nodes were in their recorded states at the same moment.",
    ),
];

const MUTANTS: &[Mutant] = mutants! {
    "records_no_channel_state" breaks "in_flight": "A node records its account, and nothing that arrives later.";
    "records_past_the_marker" breaks "in_flight": "A node records all channels until the last marker has come.";
    "records_again_at_each_marker" breaks "consistent": "A node records its state at the last marker instead of the first.";
    "records_an_old_state" breaks "reachable": "A node records its account without the latest booking.";
    "sends_markers_only_once" breaks "termination": "A node sends markers for its first snapshot alone.";
};

const PARAMETERS: &[Parameter] = &[
    Parameter::new("fifo", 0..=1, 1, "1 if channels keep the order, 0 if they deliver as it comes"),
    Parameter::new("beyond", 0..=1, 0, "1 to demand that the recorded state has really occurred"),
];

const SCENARIOS: &[Scenario] = scenarios! {
    "money_in_flight_is_counted" in "asks=n1@0,n2.1@5&delay=10-10&lasts=100":
        "n2 pays $20 to n1, which has recorded its account already. The money is in neither account, but in the channel.";
    "a_payment_overtakes_the_marker" breaks "consistent" in "nodes=2&fifo=0&asks=n1@1,n1.1@10&delay=10-10&lasts=100&faults=slow:n1.n2-30@0+5":
        "The marker is slow, and the channel lets a later payment pass. Both accounts are recorded with the same $10.";
    "a_state_that_never_was" breaks "occurred" in "nodes=2&beyond=1&asks=n1@0,n1.1@2,n2.1@5&delay=10-10&lasts=100":
        "n1 pays, and then n2. The snapshot has only the later payment. That could have happened, but it did not.";
};

/// Whether a node's part lies on its way from the beginning of the snapshot to now.
fn is_reachable(node: NodeId, state: &Node, part: &Part, began: usize) -> Result<(), Broken> {
    checked("reachable");
    let recorded = &part.account.bookings;
    if recorded.len() >= began && state.account().bookings.starts_with(recorded) {
        return Ok(());
    }
    let what = format!("{node} has recorded a state that it has not had since the snapshot began");
    Err(Broken::new("reachable", what))
}

/// Judges a snapshot whose parts are all complete. They are in the order of their nodes.
fn is_a_global_state(number: u64, parts: &[&Part]) -> Result<(), Broken> {
    checked("consistent");
    checked("in_flight");
    let of = |node: NodeId| parts[node.0 as usize - 1];
    for payment in parts.iter().flat_map(|part| part.account.received()) {
        if !of(payment.from).account.has_sent(payment) {
            let Payment { from, to, .. } = payment;
            let what = format!("in snapshot {number}, {to} has {payment:?} before {from} sends it");
            return Err(Broken::new("consistent", what));
        }
    }
    let sum: i64 = parts.iter().map(|part| part.account.balance() + part.money_in_flight()).sum();
    let money = OPENING_BALANCE * parts.len() as i64;
    if sum != money {
        let what = format!("snapshot {number} counts ${sum}, and the bank has ${money}");
        return Err(Broken::new("in_flight", what));
    }
    let nodes = || (1..=parts.len() as u64).map(NodeId);
    for (from, to) in nodes().flat_map(|from| nodes().map(move |to| (from, to))) {
        let is_on_it = |payment: &Payment| (payment.from, payment.to) == (from, to);
        let arriving = of(to).account.received().chain(of(to).in_flight.iter().copied());
        if !of(from).account.sent().filter(is_on_it).eq(arriving.filter(is_on_it)) {
            let what = format!("snapshot {number} has the channel from {from} to {to} wrong");
            return Err(Broken::new("in_flight", what));
        }
    }
    Ok(())
}

const GOALS: &[Goal<ChandyLamport>] = &[("a snapshot has money in a channel", |cluster| {
    let mut parts = cluster.states().flat_map(|node| node.parts().values());
    cluster.facts().open.is_empty() && parts.any(|part| !part.in_flight.is_empty())
})];

const ENDS: &[Eventually<ChandyLamport>] = &[Eventually {
    name: "termination: a snapshot that has begun is completed",
    after: Some(|cluster| !cluster.facts().open.is_empty()),
    comes: |cluster| cluster.facts().open.is_empty(),
}];

impl Harness for ChandyLamport {
    type Protocol = Node;
    type Facts = Facts;

    const ABOUT: About = about!(Snapshot, "chandy_lamport", "snapshot/chandy_lamport.rs")
        .with(CLAIMS, MUTANTS, PARAMETERS, SCENARIOS);

    const PORTRAYAL: Option<Portrayal<Node>> = Some(portrayal::PORTRAYAL);

    fn setup() -> Setup {
        let delay_ms = (1, 50);
        Setup { requests: 20, lasts_ms: 200, delay_ms, duplicates: 10, ..Setup::default() }
    }

    fn allowed() -> Allowed {
        Allowed { duplicates: true, settings: &["", "nodes=2", "nodes=5"], ..Allowed::reliable() }
    }

    fn excess(setup: &Setup) -> Option<String> {
        (setup.parameter(&Self::ABOUT, "fifo") == 0)
            .then(|| "channels do not keep the order".to_owned())
    }

    fn new(setup: &Setup, mutants: LabMutants) -> Result<Self, String> {
        let is_on = |name| setup.parameter(&Self::ABOUT, name) == 1;
        let (is_fifo, judges_occurrence) = (is_on("fifo"), is_on("beyond"));
        Ok(ChandyLamport { nodes: payments::nodes(setup)?, is_fifo, judges_occurrence, mutants })
    }

    fn config(&self, me: NodeId) -> Config {
        let peers = payments::peers(&self.nodes, me);
        Config { me, peers, is_fifo: self.is_fifo, mutants: self.mutants }
    }

    fn requests(&self, asked: u32, node: NodeId) -> Vec<Request> {
        let payments = payments::to_each(&self.nodes, asked, node).into_iter().map(Request::Pay);
        [Request::Snapshot].into_iter().chain(payments).collect()
    }

    fn ask(&self, asking: &mut Asking<'_>) -> Option<(NodeId, Request)> {
        if asking.asked == 0 || asking.rng.below(5) == 0 {
            return Some((asking.any_node(), Request::Snapshot));
        }
        let payment = payments::any(asking);
        Some((payment.from, Request::Pay(payment)))
    }

    fn observe(
        &self,
        members: &Members<'_, Node>,
        moved: NodeId,
        facts: &mut Facts,
    ) -> Result<(), Broken> {
        let Some(state) = members.state(moved) else { return Ok(()) };
        applies(
            "occurred",
            self.judges_occurrence,
            "It is not promised, and checked with beyond=1.",
        );
        let now = || members.live().map(|(_, node)| node.account().bookings.len()).collect::<Cut>();
        if state.parts().contains_key(&(facts.begun + 1)) {
            facts.begun += 1;
            facts.open.insert(facts.begun, vec![now()]);
        }
        let mut completed = Vec::new();
        for (number, states) in &mut facts.open {
            if self.judges_occurrence {
                states.push(now());
            }
            let Some(part) = state.parts().get(number) else { continue };
            // A node that is down, which the model excludes, has no place in the state.
            let began = states[0].get(moved.0 as usize - 1).copied().unwrap_or_default();
            is_reachable(moved, state, part, began)?;
            let parts = members.live().filter_map(|(_, node)| node.parts().get(number));
            let parts: Vec<&Part> = parts.filter(|part| part.is_complete()).collect();
            if parts.len() < self.nodes.len() {
                continue;
            }
            is_a_global_state(*number, &parts)?;
            let cut: Cut = parts.iter().map(|part| part.account.bookings.len()).collect();
            checked("occurred");
            if self.judges_occurrence && !states.contains(&cut) {
                let what = format!("the nodes were never all as snapshot {number} has them");
                return Err(Broken::new("occurred", what));
            }
            completed.push(*number);
        }
        facts.open.retain(|number, _| !completed.contains(number));
        Ok(())
    }

    fn settled(&self, _: &Members<'_, Node>, facts: &Facts) -> Result<(), Broken> {
        checked_if("termination", || facts.begun > 0);
        match facts.open.keys().next() {
            Some(number) => Err(Broken::new("termination", format!("snapshot {number} is open"))),
            None => Ok(()),
        }
    }

    fn scopes() -> Vec<Scope<Self>> {
        let scope = |what, setup, requests, repeats| Scope {
            goals: GOALS,
            ..Scope::new(what, setup, Bounds { requests, repeats, ..Bounds::default() })
        };
        vec![
            scope("any four payments or snapshots", "nodes=2", 4, 0),
            Scope { awaited: ENDS, ..scope("any two payments or snapshots", "nodes=3", 2, 0) },
            Scope {
                breaks: Some("in_flight"),
                ..scope("channels that reorder", "nodes=2&fifo=0", 2, 0)
            },
        ]
    }

    fn cost(nodes: u64) -> Option<(f64, u64)> {
        Some((2.0, nodes * (nodes - 1)))
    }
}
