//! Chord on show.
//!
//! Any node may crash or leave at any time, and Zave's assumption excludes some of those failures. So the judge checks the
//! assumption at each failure. Once it is violated, nothing is judged until the invariant holds again. The invariant is
//! inductive, so such a state is as good as a start. Every step that is no failure must keep it.

mod portrayal;
mod ring;

use std::sync::Arc;
use std::time::Duration;
use std::{iter, mem};

use quorate_core::{LabMutants, NodeId, Protocol, RequestId, SortedMap, SortedSet};
use quorate_explore::Bounds;
use quorate_protocols::placement::chord::{self, Config, Query, Request, Response, Step, Timer};
use quorate_protocols::placement::hash;
use quorate_protocols::placement::ticket::Ticket;

use crate::about::{About, Claim, Mutant, Parameter, about, mutants};
use crate::check::{applies, checked, lapsed};
use crate::curve::{Curve, Points, Series};
use crate::drawn::Allowed;
use crate::harness::{Asking, Broken, Goal, Harness, Members, Scope, Tolerates};
use crate::portrayal::Portrayal;
use crate::scenario::{Scenario, scenarios};
use crate::setup::Setup;

type Node = chord::Chord;

pub(crate) struct Chord {
    /// That of n1. The others differ in their names alone.
    config: Config,
    leaves: u32,
    keeps_to_the_assumption: bool,
    judges_the_invariant: bool,
}

/// The ring as the judge has last seen it, and the lookups of clients.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Facts {
    has_begun: bool,
    lists: ring::Lists,
    is_ideal: bool,
    /// Of each query without an answer, all lists that the answer may install.
    pending: SortedMap<NodeId, (Ticket, SortedSet<Vec<NodeId>>)>,
    failures: u64,
    /// The nodes that have crashed and not started again.
    down: SortedSet<NodeId>,
    /// Whether a failure is still to be checked against the assumption.
    has_new_failure: bool,
    /// Whether a failure has violated it, and the invariant has not held since.
    is_outside_the_model: bool,
    /// Whether that has ever been so.
    was_outside_the_model: bool,
    /// The open lookups, each with its key if the ring has been ideal since it began.
    lookups: SortedMap<(NodeId, RequestId), Option<u64>>,
    answers: u64,
    hops: u64,
}

const CLAIMS: &[Claim] = &[
    Claim::new("live_successor", "Every member has a live member in its successor list."),
    Claim::new("principals", "At least r + 1 members are skipped by no successor list."),
    Claim::new(
        "one_ring",
        "The first live successors form one ring, in the order of the identifiers, and every member leads to it.",
    ),
    Claim::new(
        "lookup",
        "While the ring is ideal, a lookup finds the first member at or after its key.",
    ),
    Claim::new(
        "heals",
        "In the end every node that has not left is a member, all lists and predecessors are right, and every lookup has ended.",
    ),
];

const ASSUMPTION_VIOLATED: &str =
    "A failure violated Zave's assumption, and nothing is claimed while that lasts.";

const MUTANTS: &[Mutant] = mutants! {
    "one_successor_only" breaks "live_successor": "A member keeps its first successor and no other.";
    "adopts_without_asking" breaks "live_successor":
        "A member takes its successor's predecessor for its only successor, without asking whether it is alive.";
    "joins_anywhere" breaks "principals": "A new node copies the list of any member, wherever that is on the ring.";
    "names_the_predecessor" breaks "lookup": "A lookup names the last member before the key.";
    "keeps_a_dead_predecessor" breaks "heals": "A member replaces its predecessor only by a nearer one, even if it has failed.";
};

const PARAMETERS: &[Parameter] = &[
    Parameter::new("successors", 1..=16, 3, "r, the length of a successor list"),
    Parameter::new("joining", 0..=1_000, 2, "how many nodes, the last ones, have yet to join"),
    Parameter::new(
        "leaves",
        0..=1_000,
        2,
        "how often a node is asked to leave, by every fourth request",
    ),
    Parameter::new("fingers", 0..=1, 1, "1 if lookups use fingers, 0 for successor lists alone"),
    Parameter::new(
        "period",
        0..=300,
        100,
        "ms between two stabilizations; 0 for none, and then a join or a failure breaks `heals`",
    ),
    Parameter::new(
        "within",
        0..=1,
        1,
        "1 to judge nothing from a failure that violates the assumption until the invariant is back",
    ),
    Parameter::new("invariant", 0..=1, 1, "1 to judge the invariant, 0 for its consequences alone"),
];

const SCENARIOS: &[Scenario] = scenarios! {
    "two_leave_in_a_row" in "nodes=6&joining=0&asks=n3.1@10,n4.1@10&delay=10-10&lasts=20":
        "n3 and n4 leave without notice. n2 goes down its list to n5, and the lists are repaired from there backwards.";
    "a_node_joins" in "nodes=5&joining=1&requests=0&delay=10-10&lasts=0":
        "n5 finds the member before its place and copies its list. Its successor learns of it first, and then its predecessor.";
    "a_lookup_follows_fingers" in "nodes=32&joining=0&period=0&asks=n12@0&delay=10-10&lasts=0":
        "Each hop goes to the last known node before the key, and covers about half of the way that is left.";
    "three_leave_in_a_row" breaks "live_successor" in "nodes=8&joining=0&within=0&asks=n3.1@10,n4.1@20,n5.1@30&delay=10-10&lasts=50":
        "All three successors of n2 leave before it stabilizes. The assumption excludes that.";
    "a_partition_makes_two_rings" breaks "one_ring" in "nodes=6&joining=0&invariant=0&requests=0&delay=10-10&lasts=1000&faults=cut:n1.n3.n5@0+1000":
        "Each side takes the other for dead, and closes a ring of its own.";
};

const HOPS: Curve = Curve {
    name: "hops",
    what: "Hops of a lookup in an ideal ring. With fingers, twice the nodes cost half a hop more.",
    vary: "nodes",
    x: "nodes",
    values: &[4, 8, 16, 32, 64, 128, 256],
    measure: "hops",
    y: "hops",
    lines: &[
        Series { label: "fingers", setup: "joining=0&leaves=0&period=0&requests=200" },
        Series {
            label: "three successors alone",
            setup: "joining=0&leaves=0&period=0&requests=200&fingers=0",
        },
    ],
    seeds: 1,
    holds: grows_like_the_logarithm,
};

fn grows_like_the_logarithm(lines: &[Points]) -> Result<(), String> {
    for ((nodes, with), (_, without)) in lines[0].iter().zip(&lines[1]) {
        if (with - nodes.log2() / 2.0).abs() > 1.0 || *without < nodes / 8.0 {
            return Err(format!("{nodes} nodes: {with} hops with fingers, {without} without"));
        }
    }
    Ok(())
}

const ASSUMPTION: Curve = Curve {
    name: "assumption",
    what: "Runs in which a failure violates Zave's assumption. Longer successor lists make that rare.",
    vary: "leaves",
    x: "requests to leave among 24 nodes, one in 10 ms",
    values: &[1, 4, 8, 12, 16],
    measure: "outside_the_model",
    y: "share of runs",
    lines: &[
        Series { label: "r = 2", setup: "nodes=24&joining=0&requests=64&lasts=160&successors=2" },
        Series { label: "r = 4", setup: "nodes=24&joining=0&requests=64&lasts=160&successors=4" },
    ],
    seeds: 30,
    holds: longer_lists_are_safer,
};

fn longer_lists_are_safer(lines: &[Points]) -> Result<(), String> {
    let sum = |line: usize| lines[line].iter().map(|(_, share)| share).sum::<f64>();
    let (short, long) = (sum(0), sum(1));
    if long < short { Ok(()) } else { Err(format!("{short} with r = 2, and {long} with r = 4")) }
}

const JOINS: &[Goal<Chord>] = &[("the new node is the successor of its predecessor", |cluster| {
    cluster.state(2).successors().first() == Some(&NodeId(4))
})];

const REPAIRS: &[Goal<Chord>] = &[("a failed node is dropped, within the assumption", |cluster| {
    let skips = cluster.state(0).successors().first() == Some(&NodeId(3));
    skips && !cluster.facts().was_outside_the_model
})];

impl Chord {
    /// The list that a node installs if its query is answered now.
    fn installed_by(&self, node: NodeId, query: Query, lists: &ring::Lists) -> Option<Vec<NodeId>> {
        match (query.step, lists.get(&query.to)) {
            (Step::Join, Some(list)) => {
                ring::is_between(query.to, node, list[0]).then(|| list.clone())
            }
            (_, Some(list)) => Some(
                iter::once(&query.to).chain(list).take(self.config.successors).copied().collect(),
            ),
            (Step::FromSuccessor, None) => Some(lists.get(&node)?[1..].to_vec()),
            (_, None) => None,
        }
    }

    fn note_query(&self, node: NodeId, state: &Node, facts: &mut Facts) {
        let Some(query) = state.query() else {
            facts.pending.remove(&node);
            return;
        };
        let pending = facts.pending.entry(node).or_insert((query.ticket, SortedSet::new()));
        if pending.0 != query.ticket {
            *pending = (query.ticket, SortedSet::new());
        }
        pending.1.extend(self.installed_by(node, query, &facts.lists));
    }

    fn violates_the_assumption(&self, facts: &Facts) -> bool {
        let r = self.config.successors;
        // So few failures cannot violate it. If the invariant breaks all the same, the protocol is wrong.
        if facts.failures < r as u64 && self.config.founders > r as u64 + facts.failures {
            return false;
        }
        let pending = facts.pending.iter();
        let pending = pending.flat_map(|(node, (_, lists))| iter::repeat(node).zip(lists));
        ring::has_invariant(&facts.lists, &pending.collect::<Vec<_>>(), r).is_err()
    }

    fn identifier(&self, node: NodeId) -> u64 {
        self.config.identifiers[node.0 as usize - 1]
    }
}

impl Facts {
    fn note_failure(&mut self, node: NodeId) {
        self.lists.remove(&node);
        self.pending.remove(&node);
        self.failures += 1;
        self.has_new_failure = true;
        self.note_change(false);
    }

    fn note_change(&mut self, is_ideal: bool) {
        self.is_ideal = is_ideal;
        self.lookups.values_mut().for_each(|key| *key = None);
    }

    /// Returns whether the node's list has changed.
    fn note_list(&mut self, node: NodeId, list: &[NodeId]) -> bool {
        if self.lists.get(&node).map_or(&[][..], Vec::as_slice) == list {
            return false;
        }
        if list.is_empty() {
            self.note_failure(node);
        } else {
            self.lists.insert(node, list.to_vec());
        }
        true
    }
}

impl Harness for Chord {
    type Protocol = Node;
    type Facts = Facts;

    const ABOUT: About = About {
        curves: &[HOPS, ASSUMPTION],
        ..about!(Placement, "chord", "placement/chord.rs")
            .with(CLAIMS, MUTANTS, PARAMETERS, SCENARIOS)
    };

    const PORTRAYAL: Option<Portrayal<Node>> = Some(portrayal::PORTRAYAL);

    const COUNTS_RECORDS: bool = false;

    /// To the ring, a node that stays down has left. A node that still has to join may know only that one.
    const TOLERATES: Option<Tolerates<Self>> =
        Some(|_, down| down.members.live().all(|(_, node)| node.is_member() || node.has_left()));

    fn setup() -> Setup {
        Setup {
            nodes: 9,
            requests: 8,
            lasts_ms: 600,
            patience_ms: 6_000,
            crashes: 2,
            ..Setup::default()
        }
    }

    fn allowed() -> Allowed {
        let settings = &[
            "",
            "joining=4",
            "joining=0",
            "nodes=7&joining=1&successors=2",
            "nodes=12&successors=5",
        ];
        Allowed { settings, ..Allowed::synchronous() }
    }

    fn new(setup: &Setup, mutants: LabMutants) -> Result<Self, String> {
        let parameter = setup.counts(&Self::ABOUT);
        let (r, founders) =
            (parameter("successors"), setup.nodes.saturating_sub(parameter("joining")));
        if founders <= r {
            return Err(format!(
                "successors={r}: the ring must start with {} members, not {founders}; joining={} nodes come later",
                r + 1,
                parameter("joining")
            ));
        }
        if setup.nodes > 500 {
            return Err(format!("nodes={}: the judge can follow 500 nodes at most", setup.nodes));
        }
        let mut identifiers: Vec<u64> = (1..=setup.nodes).map(hash).collect();
        identifiers.sort_unstable();
        let config = Config {
            me: NodeId(1),
            identifiers: Arc::from(identifiers),
            founders,
            successors: r as usize,
            has_fingers: parameter("fingers") == 1,
            period: Some(Duration::from_millis(parameter("period"))).filter(|it| !it.is_zero()),
            reply_timeout: Duration::from_millis(40),
            mutants,
        };
        Ok(Chord {
            config,
            leaves: parameter("leaves") as u32,
            keeps_to_the_assumption: parameter("within") == 1,
            judges_the_invariant: parameter("invariant") == 1,
        })
    }

    fn config(&self, me: NodeId) -> Config {
        Config { me, ..self.config.clone() }
    }

    /// The key is a quarter of the way around the ring.
    fn requests(&self, _: u32, _: NodeId) -> Vec<Request> {
        vec![Request::Lookup(1 << 62), Request::Leave]
    }

    fn ask(&self, asking: &mut Asking<'_>) -> Option<(NodeId, Request)> {
        let leaves = asking.asked % 4 == 3 && asking.asked / 4 < self.leaves;
        let request =
            if leaves { Request::Leave } else { Request::Lookup(hash(asking.rng.below(u64::MAX))) };
        Some((asking.any_node(), request))
    }

    fn observe(
        &self,
        members: &Members<'_, Node>,
        moved: NodeId,
        facts: &mut Facts,
    ) -> Result<(), Broken> {
        // Nodes start one after the other.
        let is_starting = !facts.has_begun && members.state(NodeId(members.count())).is_none();
        let Some(state) = members.state(moved).filter(|_| !is_starting) else { return Ok(()) };
        let mut has_changed = facts.note_list(moved, state.successors());
        if !mem::replace(&mut facts.has_begun, true) {
            for (node, state) in members.live() {
                has_changed |= facts.note_list(node, state.successors());
            }
        }
        // A founder that crashed before its first write comes back with its first list, which may be out of date.
        let is_back = facts.down.remove(&moved) && state.is_member();
        let is_failure = mem::take(&mut facts.has_new_failure) || is_back;
        if !has_changed && !is_failure {
            self.note_query(moved, state, facts);
            return Ok(());
        }
        members.live().for_each(|(node, state)| self.note_query(node, state, facts));
        facts.note_change(ring::is_ideal(&facts.lists, self.config.successors));
        facts.is_outside_the_model = (is_failure || facts.is_outside_the_model)
            && self.keeps_to_the_assumption
            && self.violates_the_assumption(facts);
        if facts.is_outside_the_model {
            facts.was_outside_the_model = true;
            lapsed(&["live_successor", "principals", "one_ring", "lookup"], ASSUMPTION_VIOLATED);
            return Ok(());
        }
        for claim in ["live_successor", "principals"] {
            applies(claim, self.judges_the_invariant, "It is checked with invariant=1.");
            checked(claim);
        }
        checked("one_ring");
        if self.judges_the_invariant {
            ring::has_invariant(&facts.lists, &[], self.config.successors)?;
        }
        ring::is_one_ring(&facts.lists)
    }

    fn asked(&self, node: NodeId, id: RequestId, request: &Request, facts: &mut Facts) {
        if let Request::Lookup(key) = request {
            let is_judged = facts.is_ideal && !facts.is_outside_the_model;
            facts.lookups.insert((node, id), is_judged.then_some(*key));
        }
    }

    fn answered(
        &self,
        node: NodeId,
        id: RequestId,
        response: &Response,
        facts: &mut Facts,
    ) -> Result<(), Broken> {
        let key = facts.lookups.remove(&(node, id)).flatten();
        let (Some(key), Response::Owner(named, hops)) = (key, *response) else { return Ok(()) };
        checked("lookup");
        facts.answers += 1;
        facts.hops += u64::from(hops);
        match facts.lists.keys().min_by_key(|it| self.identifier(**it).wrapping_sub(key)) {
            Some(owner) if *owner != named => Err(Broken::new(
                "lookup",
                format!("{node} names {named}, and the owner is {owner}"),
            )),
            _ => Ok(()),
        }
    }

    fn crashed(&self, node: NodeId, _: &SortedSet<RequestId>, facts: &mut Facts) {
        facts.lookups.retain(|(asked, _), _| *asked != node);
        facts.down.insert(node);
        facts.note_failure(node);
    }

    fn settled(&self, members: &Members<'_, Node>, facts: &Facts) -> Result<(), Broken> {
        if !applies("heals", !facts.is_outside_the_model, ASSUMPTION_VIOLATED) {
            return Ok(());
        }
        checked("heals");
        if !facts.is_ideal
            || !facts.lookups.is_empty()
            || facts.down.len() > members.kept_down().len()
        {
            return Err(Broken::new("heals", "a successor list is wrong, or a lookup is open"));
        }
        for (node, state) in members.live().filter(|(_, state)| !state.has_left()) {
            let predecessor = ring::after(&facts.lists, node).next_back();
            if !state.is_member() || predecessor != Some(state.predecessor()) {
                return Err(Broken::new("heals", format!("{node} is {}", state.view())));
            }
        }
        Ok(())
    }

    /// The explorer has no time, so a timeout there is a false suspicion. A node that has failed says so instead.
    fn scopes() -> Vec<Scope<Self>> {
        let scope = |what, setup, crashes, stabilizations, goals| Scope {
            timers: vec![(Timer::Stabilize, stabilizations)],
            goals,
            ..Scope::new(what, setup, Bounds { crashes, ..Bounds::default() })
        };
        vec![
            scope(
                "r = 2, a join and five stabilizations",
                "nodes=4&joining=1&successors=2",
                0,
                5,
                JOINS,
            ),
            scope(
                "r = 2, n2 fails and joins again, two stabilizations",
                "nodes=4&joining=0&successors=2&faults=crash:n2@0+1",
                1,
                2,
                REPAIRS,
            ),
            Scope {
                timers: vec![(Timer::Stabilize, 1), (Timer::QueryTimeout, 1)],
                breaks: Some("principals"),
                ..scope(
                    "a live node is taken for dead",
                    "nodes=3&joining=0&successors=2",
                    0,
                    0,
                    &[],
                )
            },
        ]
    }

    fn measures(&self, _: &Members<'_, Node>, facts: &Facts) -> Vec<(&'static str, f64)> {
        vec![
            ("hops", facts.hops as f64 / facts.answers.max(1) as f64),
            ("outside_the_model", f64::from(facts.was_outside_the_model)),
            ("end_not_judged", f64::from(facts.is_outside_the_model)),
        ]
    }
}
