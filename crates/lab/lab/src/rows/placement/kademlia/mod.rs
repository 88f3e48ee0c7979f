//! Kademlia on show.

mod portrayal;

use std::time::Duration;

use quorate_core::{LabMutants, NodeId, RequestId, SortedMap, SortedSet};
use quorate_explore::Bounds;
use quorate_protocols::placement::hash;
use quorate_protocols::placement::kademlia::{
    self, Config, Request, Response, Timeout, identifier,
};
use quorate_protocols::placement::ticket::Ticket;
use quorate_trace::named;

use crate::about::{About, Claim, Mutant, Parameter, about, mutants};
use crate::check::{applies, checked, checked_if};
use crate::curve::{Curve, Points, Series};
use crate::drawn::Allowed;
use crate::harness::{Asking, Broken, Eventually, Goal, Harness, Members, Scope, Tolerates};
use crate::portrayal::Portrayal;
use crate::scenario::{Scenario, scenarios};
use crate::setup::Setup;

type Node = kademlia::Kademlia;

pub(crate) struct Kademlia {
    /// That of n1. The others differ in their names alone.
    config: Config,
    /// How many nodes, the last ones, leave before the first lookup.
    leaving: u64,
}

/// Which nodes are there, and what their clients wait for.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Facts {
    /// The nodes that have left or are down.
    gone: SortedSet<NodeId>,
    /// The nodes that have ever been so.
    failed: SortedSet<NodeId>,
    /// The contacts of each node after its last step, sorted.
    contacts: SortedMap<NodeId, Vec<NodeId>>,
    /// The open lookups, each with its key and the nodes that have been gone since it began.
    lookups: SortedMap<(NodeId, RequestId), (u64, SortedSet<NodeId>)>,
    answers: u64,
    /// How many answers began with the closest node that was there.
    hits: u64,
    hops: u64,
}

const CLAIMS: &[Claim] = &[
    Claim::new(
        "closest",
        "Until a node joins or fails, a lookup returns exactly the k closest nodes.",
    ),
    Claim::new("alive", "A lookup returns no node that was gone from its beginning to its end."),
    Claim::new("keeps_contacts", "A contact that has never failed is never evicted."),
    Claim::new(
        "joins",
        "If one node joins and none fails, in the end its nearest neighbour knows it, and it has a contact in every bucket that can have one.",
    ),
    Claim::new("termination", "In the end every lookup has ended."),
];

const MUTANTS: &[Mutant] = mutants! {
    "stops_at_the_first_answer" breaks "closest" in "leaving=0&crashes=0&k=2":
        "A lookup ends as soon as one of the closest nodes that it knows has answered.";
    "counts_the_silent" breaks "alive": "A lookup returns nodes that have not answered.";
    "evicts_without_a_ping" breaks "keeps_contacts": "A new contact pushes the oldest one out of a full bucket.";
    "learns_from_answers_only" breaks "joins" in "joining=1&leaving=0&crashes=0":
        "A node does not take the sender of a query into its table.";
    "refresh_counts_itself" breaks "joins" in "joining=1&leaving=0&crashes=0&k=1":
        "A new node counts itself among the closest when it fills a bucket. With k = 1 it asks no other node.";
    "never_times_out" breaks "termination": "A lookup waits for a silent node without a timeout.";
};

const PARAMETERS: &[Parameter] = &[
    Parameter::new("k", 1..=20, 3, "the size of a bucket, and of the result of a lookup"),
    Parameter::new("alpha", 1..=5, 2, "how many queries a lookup has under way"),
    Parameter::new("joining", 0..=1_000, 0, "how many nodes, the last ones, have yet to join"),
    Parameter::new(
        "leaving",
        0..=90,
        30,
        "how many of a hundred nodes leave before the first lookup",
    ),
];

const SCENARIOS: &[Scenario] = scenarios! {
    "a_lookup_closes_in" in "nodes=11&k=2&alpha=1&asks=n1@0&delay=10-10&lasts=0":
        "n1 asks the closest node that it knows, and is told of closer ones. It ends when the two closest have answered.";
    "a_third_has_left" in "nodes=10&asks=n3.1@0,n7.1@0,n10.1@0,n1@10&delay=10-10&lasts=20":
        "Three of ten nodes leave without notice. The lookup times out on those that it meets, and goes on with the next closest.";
    "a_node_joins" in "nodes=6&k=2&joining=1&requests=1&asks=n6@200&delay=10-10&lasts=200":
        "n6 knows n1 alone. It looks for itself, and then for a key in each farther bucket. The nodes that it asks learn of it.";
    "a_partition_hides_the_closest" breaks "closest" in "nodes=6&k=2&asks=n1@10&delay=10-10&lasts=500&faults=cut:n1.n2@0+500":
        "n1 reaches only n2. The others seem dead, and the lookup ends with the closest nodes of its own side.";
};

const CURVES: &[Curve] = &[
    Curve {
        name: "hops",
        what: "Hops to the closest node. They grow with the logarithm, and larger buckets save some.",
        vary: "nodes",
        x: "nodes",
        values: &[8, 16, 32, 64, 128, 256, 512],
        measure: "hops",
        y: "hops",
        lines: &[
            Series { label: "k = 1", setup: "k=1&leaving=0&requests=200" },
            Series { label: "k = 4", setup: "k=4&leaving=0&requests=200" },
        ],
        seeds: 1,
        holds: grows_like_the_logarithm,
    },
    Curve {
        name: "churn",
        what: "Lookups that find the closest live node, after many of 100 nodes have left at the same time.",
        vary: "leaving",
        x: "nodes that have left (%)",
        values: &[0, 10, 20, 30, 40, 50],
        measure: "found",
        y: "lookups that find the closest (%)",
        lines: &[
            Series { label: "k = 1", setup: "nodes=100&k=1&requests=250" },
            Series { label: "k = 3", setup: "nodes=100&k=3&requests=250" },
            Series { label: "k = 8", setup: "nodes=100&k=8&requests=250" },
        ],
        seeds: 1,
        holds: large_buckets_resist_churn,
    },
];

fn grows_like_the_logarithm(lines: &[Points]) -> Result<(), String> {
    for ((nodes, small), (_, large)) in lines[0].iter().zip(&lines[1]) {
        if (small - nodes.log2() / 2.0).abs() > 1.0 || large >= small {
            return Err(format!("{nodes} nodes: {small} hops with k = 1, {large} with k = 4"));
        }
    }
    Ok(())
}

fn large_buckets_resist_churn(lines: &[Points]) -> Result<(), String> {
    let found = |line: usize| lines[line].iter().find(|(x, _)| *x == 30.0).map_or(0.0, |(_, y)| *y);
    let (small, large) = (found(0), found(2));
    if small < 80.0 && large >= 99.0 {
        return Ok(());
    }
    Err(format!("when 30 % have left, k = 1 finds {small} %, and k = 8 finds {large} %"))
}

const FINDS: &[Goal<Kademlia>] = &[("a lookup finds a node through another", |cluster| {
    cluster.facts().hops > cluster.facts().answers
})];

const MEETS: &[Eventually<Kademlia>] = &[Eventually {
    name: "joins: the new node is known to its nearest neighbour, and has a contact in each bucket",
    after: None,
    comes: |cluster| has_joined(5, &|node| Some(cluster.state(node.0 as usize - 1))),
}];

/// Whether the last of so many nodes is known to its nearest neighbour, and has a contact in the bucket of every other node.
/// It need not know the neighbour itself: k others may have filled that bucket first.
fn has_joined<'a>(nodes: u64, state: &dyn Fn(NodeId) -> Option<&'a Node>) -> bool {
    let last = NodeId(nodes);
    let distance = |node: NodeId| identifier(node) ^ identifier(last);
    let Some(nearest) = (1..nodes).map(NodeId).min_by_key(|node| distance(*node)) else {
        return false;
    };
    let bucket = |node| distance(node).leading_zeros();
    let buckets: SortedSet<u32> = (1..nodes).map(NodeId).map(bucket).collect();
    state(nearest).is_some_and(|it| it.contacts().any(|contact| contact == last))
        && state(last).is_some_and(|it| buckets == it.contacts().map(bucket).collect())
}

impl Harness for Kademlia {
    type Protocol = Node;
    type Facts = Facts;

    const ABOUT: About = About {
        curves: CURVES,
        ..about!(Placement, "kademlia", "placement/kademlia.rs")
            .with(CLAIMS, MUTANTS, PARAMETERS, SCENARIOS)
    };

    const PORTRAYAL: Option<Portrayal<Node>> = Some(portrayal::PORTRAYAL);

    const TOLERATES: Option<Tolerates<Self>> = Some(|_, down| down.spared() > 0);

    fn setup() -> Setup {
        Setup {
            nodes: 20,
            requests: 16,
            lasts_ms: 1_000,
            patience_ms: 5_000,
            crashes: 2,
            ..Setup::default()
        }
    }

    fn allowed() -> Allowed {
        let settings = &[
            "",
            "leaving=0",
            "leaving=0&k=1&alpha=1",
            "leaving=0&joining=1&k=2",
            "leaving=0&joining=1&k=1",
            "joining=10",
        ];
        Allowed { settings, ..Allowed::synchronous() }
    }

    fn new(setup: &Setup, mutants: LabMutants) -> Result<Self, String> {
        let parameter = setup.counts(&Self::ABOUT);
        let (nodes, joining) = (setup.nodes, parameter("joining"));
        if nodes < 2 || joining >= nodes {
            return Err(format!(
                "nodes={nodes}, joining={joining}: it takes two nodes, and one that is not joining"
            ));
        }
        if nodes > 2_000 {
            return Err(format!("nodes={nodes}: the tables of 2000 nodes at most can be filled"));
        }
        let config = Config {
            me: NodeId(1),
            nodes,
            founders: nodes - joining,
            k: parameter("k") as usize,
            alpha: parameter("alpha") as usize,
            reply_timeout: Duration::from_millis(40),
            mutants,
        };
        Ok(Kademlia { config, leaving: nodes * parameter("leaving") / 100 })
    }

    fn config(&self, me: NodeId) -> Config {
        Config { me, ..self.config.clone() }
    }

    /// The key is the identifier of the last node. Nodes may leave only where some are to.
    fn requests(&self, _: u32, _: NodeId) -> Vec<Request> {
        let lookup = Request::Lookup(identifier(NodeId(self.config.nodes)));
        [lookup].into_iter().chain((self.leaving > 0).then_some(Request::Leave)).collect()
    }

    fn ask(&self, asking: &mut Asking<'_>) -> Option<(NodeId, Request)> {
        if u64::from(asking.asked) < self.leaving {
            return Some((NodeId(asking.nodes - u64::from(asking.asked)), Request::Leave));
        }
        let node = NodeId(asking.rng.below(asking.nodes - self.leaving) + 1);
        Some((node, Request::Lookup(hash(asking.rng.below(u64::MAX)))))
    }

    fn observe(
        &self,
        members: &Members<'_, Node>,
        moved: NodeId,
        facts: &mut Facts,
    ) -> Result<(), Broken> {
        let Some(state) = members.state(moved) else { return Ok(()) };
        if state.has_left() {
            facts.gone.insert(moved);
            facts.failed.insert(moved);
        } else if facts.gone.remove(&moved) {
            facts.lookups.values_mut().for_each(|(_, gone)| gone.retain(|node| *node != moved));
        }
        let mut contacts: Vec<NodeId> = state.contacts().collect();
        contacts.sort_unstable();
        let before = facts.contacts.entry(moved).or_default();
        checked_if("keeps_contacts", || !before.is_empty());
        let is_evicted = |node: &&NodeId| contacts.binary_search(node).is_err();
        if let Some(node) = before.iter().filter(is_evicted).find(|it| !facts.failed.contains(it)) {
            return Err(Broken::new(
                "keeps_contacts",
                format!("{moved} evicts {node}, which is well"),
            ));
        }
        *before = contacts;
        Ok(())
    }

    fn asked(&self, node: NodeId, id: RequestId, request: &Request, facts: &mut Facts) {
        if let Request::Lookup(key) = request {
            facts.lookups.insert((node, id), (*key, facts.gone.clone()));
        }
    }

    fn answered(
        &self,
        node: NodeId,
        id: RequestId,
        response: &Response,
        facts: &mut Facts,
    ) -> Result<(), Broken> {
        let lookup = facts.lookups.remove(&(node, id));
        let (Some((key, gone)), Response::Closest(found, hops)) = (lookup, response) else {
            return Ok(());
        };
        checked_if("alive", || !gone.is_empty());
        if let Some(dead) = found.iter().find(|it| gone.contains(it)) {
            return Err(Broken::new("alive", format!("{node} returns {dead}, which is gone")));
        }
        let all = (1..=self.config.nodes).map(NodeId);
        let mut closest: Vec<NodeId> = all.filter(|it| !facts.gone.contains(it)).collect();
        closest.sort_by_cached_key(|it| identifier(*it) ^ key);
        closest.truncate(self.config.k);
        facts.answers += 1;
        facts.hits += u64::from(found.first() == closest.first());
        facts.hops += u64::from(*hops);
        let is_intact = facts.failed.is_empty() && self.config.founders == self.config.nodes;
        checked_if("closest", || is_intact);
        if is_intact && *found != closest {
            let what = format!("{node} returns {}, and not {}", named(found), named(&closest));
            return Err(Broken::new("closest", what));
        }
        Ok(())
    }

    fn crashed(&self, node: NodeId, _: &SortedSet<RequestId>, facts: &mut Facts) {
        facts.lookups.retain(|(origin, _), _| *origin != node);
        facts.contacts.remove(&node);
        facts.gone.insert(node);
        facts.failed.insert(node);
    }

    fn settled(&self, members: &Members<'_, Node>, facts: &Facts) -> Result<(), Broken> {
        checked_if("termination", || facts.answers > 0);
        if let Some((node, _)) = facts.lookups.keys().next() {
            return Err(Broken::new("termination", format!("a lookup of {node} has not ended")));
        }
        let Config { nodes, founders, .. } = self.config;
        let is_due = founders + 1 == nodes && facts.failed.is_empty();
        applies("joins", is_due, "It is checked if exactly one node joins and none fails.");
        checked("joins");
        if is_due && !has_joined(nodes, &|node| members.state(node)) {
            let what = format!(
                "n{nodes} is unknown to its nearest neighbour, or lacks a contact in some bucket"
            );
            return Err(Broken::new("joins", what));
        }
        Ok(())
    }

    /// The explorer has no time, so a timeout there is a false suspicion.
    fn scopes() -> Vec<Scope<Self>> {
        let bounds = |requests, repeats| Bounds { requests, repeats, ..Bounds::default() };
        vec![
            Scope {
                goals: FINDS,
                ..Scope::new(
                    "k = 2, a lookup, a repeated message",
                    "nodes=5&k=2&leaving=0",
                    bounds(1, 1),
                )
            },
            Scope {
                awaited: MEETS,
                ..Scope::new(
                    "k = 2, a join",
                    "nodes=5&k=2&alpha=1&joining=1&leaving=0",
                    bounds(0, 0),
                )
            },
            Scope {
                timers: vec![(Timeout(Ticket { starts: 1, count: 2 }), 1)],
                breaks: Some("closest"),
                ..Scope::new("a live node is taken for dead", "nodes=3&k=2&leaving=0", bounds(1, 0))
            },
        ]
    }

    fn hears_clients(&self) -> bool {
        true
    }

    fn begins_settled(&self) -> bool {
        self.config.founders == self.config.nodes
    }

    fn measures(&self, _: &Members<'_, Node>, facts: &Facts) -> Vec<(&'static str, f64)> {
        let mean = |sum: u64| sum as f64 / facts.answers.max(1) as f64;
        vec![("hops", mean(facts.hops)), ("found", 100.0 * mean(facts.hits))]
    }
}
