//! Dynamo on show.

mod clients;
mod portrayal;

use quorate_core::quorum::majority;
use quorate_core::{LabMutants, NodeId, RequestId, SortedSet};
use quorate_explore::Bounds;
use quorate_protocols::placement::consistent_hashing::{Member, Rules, place};
use quorate_protocols::replication::Value;
use quorate_protocols::replication::dynamo::{
    self, Config, Key, Message, Request, Response, Siblings, Timer,
};
use quorate_sim::Describe;

use self::clients::Clients;
use super::label;
use crate::about::{About, Claim, Parameter, about, mutants};
use crate::check::{applies, checked_if};
use crate::drawn::Allowed;
use crate::harness::{Asking, Broken, Goal, Harness, Members, Scope, Tolerates};
use crate::portrayal::Portrayal;
use crate::scenario::{Scenario, scenarios};
use crate::setup::{Setup, ms};
use crate::simulation::printed;

pub(crate) struct Dynamo {
    /// Of each key, all nodes in the order of the ring.
    orders: Vec<Vec<NodeId>>,
    replicas: usize,
    read_quorum: usize,
    write_quorum: usize,
    is_sloppy: bool,
    /// Whether a read has to find what was written before.
    is_fresh: bool,
    /// Whether faults end, so that more is due than answers.
    heals: bool,
    mutants: LabMutants,
}

/// The values that a node has, under each key. For whom it keeps them does not matter.
fn stored(state: &dynamo::Dynamo) -> impl Iterator<Item = Value> {
    state.data().values().chain(state.hints().values()).flat_map(Siblings::values)
}

const CLAIMS: &[Claim] = &[
    Claim::new(
        "no_loss",
        "A write that was answered is always at some node, or replaced by another whose writer knew it.",
    ),
    Claim::new(
        "convergence",
        "In the end the home nodes of a key have the same versions, and no other node has any.",
    ),
    Claim::new(
        "availability",
        "Every request is answered if its node reaches as many nodes as a quorum has, whichever these are.",
    ),
    Claim::new(
        "freshness",
        "If R + W > N and no node stands in for another, a read finds every write that was answered before.",
    ),
];

const PARAMETERS: &[Parameter] = &[
    Parameter::new("keys", 1..=100, 2, "how many keys there are"),
    Parameter::new("replicas", 1..=100, 3, "how many home nodes a key has"),
    Parameter::new(
        "read_quorum",
        0..=100,
        0,
        "how many nodes answer a read; 0 for a majority of a key's home nodes",
    ),
    Parameter::new(
        "write_quorum",
        0..=100,
        0,
        "how many nodes store a write; 0 for a majority of a key's home nodes",
    ),
    Parameter::new("sloppy", 0..=1, 1, "1 if other nodes stand in for home nodes that are silent"),
    Parameter::new(
        "fresh",
        0..=1,
        0,
        "1 if a read has to find every write that was answered before",
    ),
    Parameter::new("heals", 0..=1, 1, "0 if faults never end, so that only answers are due"),
];

const SCENARIOS: &[Scenario] = scenarios! {
    "a_cart_through_a_partition" in "keys=1&asks=n1.1@0,n3@40,n1.1@300,n3.1@300,n2@900,n2.1@950&delay=10-10&lasts=1000&faults=cut:n1.n2@100+500":
        "A network is cut in two, and a shopping cart is written on both sides. Later a reader finds both versions, and merges them.";
    "a_strict_quorum_waits" breaks "availability" in "keys=1&asks=n1.1@0,n3@40,n1.1@300,n3.1@300&delay=10-10&lasts=1000&patience=0&heals=0&sloppy=0&faults=cut:n1.n2@100+5000":
        "The same if no node may stand in for another: on one side no write is answered.";
    "a_sloppy_quorum_misses_a_write" breaks "freshness" in "keys=1&asks=n1.1@50,n3@250&delay=10-10&lasts=400&faults=cut:n1.n2@0+500&fresh=1":
        "A write is answered on one side of a partition. A reader on the other side has a quorum as well, and does not find it.";
};

const GOALS: &[Goal<Dynamo>] = &[
    ("two versions are side by side", |cluster| {
        cluster.states().any(|state| state.siblings(Key(0)).values().count() == 2)
    }),
    ("a node keeps a write for another", |cluster| {
        cluster.states().any(|state| !state.hints().is_empty())
    }),
];

impl Dynamo {
    fn keys(&self) -> impl Iterator<Item = Key> {
        (0..self.orders.len() as u32).map(Key)
    }

    /// Checks that the home nodes of a key have the same.
    fn are_equal(
        &self,
        members: &Members<'_, dynamo::Dynamo>,
        clients: &Clients,
        key: Key,
    ) -> Result<(), Broken> {
        let home = self.orders[key.0 as usize].iter().take(self.replicas);
        let mut had = home.filter_map(|node| Some((*node, members.state(*node)?.siblings(key))));
        let Some((first, siblings)) = had.next() else { return Ok(()) };
        if let Some((node, _)) = had.find(|(_, others)| *others != siblings) {
            let what = format!("{node} does not have what {first} has under {key:?}");
            return Err(Broken::new("convergence", what));
        }
        checked_if("convergence", || siblings.values().next().is_some());
        match clients.lost(Some(key), siblings.values()) {
            Some(value) => Err(Broken::new(
                "no_loss",
                format!("no home node of {key:?} has {value:?}, or a value whose writer knew it"),
            )),
            None => Ok(()),
        }
    }
}

impl Harness for Dynamo {
    type Protocol = dynamo::Dynamo;
    type Facts = Clients;

    const ABOUT: About = About {
        claims: CLAIMS,
        mutants: mutants! {
            "the_last_write_wins" breaks "no_loss":
                "A node keeps one of two concurrent versions, and drops the other.";
            "replaces_what_it_stores" breaks "no_loss":
                "A write replaces all versions that its node stores, although no client of the node has read them.";
            "keeps_hints_in_memory" breaks "no_loss" in "replicas=1&crashes=12":
                "A node forgets in a crash what it keeps for others.";
            "does_not_hand_over" breaks "convergence":
                "A node that stood in for another keeps what it has, and does not tell that node.";
            "does_not_compare" breaks "convergence" in "loss=30":
                "Home nodes do not look for writes that have not reached all of them.";
        },
        parameters: PARAMETERS,
        scenarios: SCENARIOS,
        ..about!(Replication, "dynamo", "replication/dynamo/mod.rs")
    };

    const PORTRAYAL: Option<Portrayal<dynamo::Dynamo>> =
        Some(Portrayal { describe, ..portrayal::PORTRAYAL });

    const COUNTS_RECORDS: bool = false;

    /// A quorum is up: of any nodes if they may stand in, and else of the home nodes of each key.
    const TOLERATES: Option<Tolerates<Self>> = Some(|dynamo, down| {
        let candidates = if dynamo.is_sloppy { usize::MAX } else { dynamo.replicas };
        let up =
            |order: &[NodeId]| order.iter().take(candidates).filter(|it| down.spares(**it)).count();
        dynamo.orders.iter().all(|order| up(order) >= dynamo.read_quorum.max(dynamo.write_quorum))
    });

    fn setup() -> Setup {
        Setup { nodes: 5, requests: 12, ..Setup::faulty() }
    }

    fn allowed() -> Allowed {
        let settings = &["", "nodes=3", "replicas=1", "sloppy=0&fresh=1", "keys=1"];
        Allowed { settings, ..Allowed::default() }
    }

    fn new(setup: &Setup, mutants: LabMutants) -> Result<Self, String> {
        let parameter = setup.counts(&Self::ABOUT);
        let nodes = setup.nodes as usize;
        let replicas = (parameter("replicas") as usize).min(nodes);
        let quorum = |name| match parameter(name) as usize {
            0 => Ok(majority(replicas)),
            some if some <= replicas => Ok(some),
            some => Err(format!("{name}={some}, but a key has only {replicas} home nodes")),
        };
        let members: Vec<Member> = setup.ids().map(|node| Member { node, weight: 1 }).collect();
        let rules = Rules { replicas: nodes, epsilon: None, points: portrayal::POINTS };
        Ok(Dynamo {
            orders: place(&members, parameter("keys") as u32, &rules),
            replicas,
            read_quorum: quorum("read_quorum")?,
            write_quorum: quorum("write_quorum")?,
            is_sloppy: parameter("sloppy") == 1,
            is_fresh: parameter("fresh") == 1,
            heals: parameter("heals") == 1,
            mutants,
        })
    }

    fn config(&self, me: NodeId) -> Config {
        Config {
            me,
            orders: self.orders.clone(),
            replicas: self.replicas,
            read_quorum: self.read_quorum,
            write_quorum: self.write_quorum,
            is_sloppy: self.is_sloppy,
            reply_timeout: ms(50)..ms(100),
            pause: ms(200)..ms(300),
            mutants: self.mutants,
        }
    }

    /// For each key, a read and a write.
    fn requests(&self, asked: u32, _: NodeId) -> Vec<Request> {
        let value = Value(u64::from(asked) + 1);
        self.keys().flat_map(|key| [Request::Get(key), Request::Put(key, value)]).collect()
    }

    /// The first is a write at a home node of its key, so that a run of one shows what it costs.
    fn ask(&self, asking: &mut Asking<'_>) -> Option<(NodeId, Request)> {
        let node = if asking.asked == 0 { self.orders[0][0] } else { asking.any_node() };
        let mut requests = self.requests(asking.asked, node);
        let any = asking.rng.below(requests.len() as u64) as usize;
        Some((node, requests.swap_remove(if asking.asked == 0 { 1 } else { any })))
    }

    fn observe(
        &self,
        members: &Members<'_, dynamo::Dynamo>,
        moved: NodeId,
        clients: &mut Clients,
    ) -> Result<(), Broken> {
        let Some(state) = members.state(moved) else { return Ok(()) };
        applies(
            "freshness",
            self.is_fresh,
            "A sloppy quorum does not promise it. It is checked with fresh=1.",
        );
        let has_dropped = clients.note_stored(moved, stored(state).collect());
        if !has_dropped || members.live().count() as u64 != members.count() {
            return Ok(());
        }
        // A value is gone here. Then it has to be elsewhere, or replaced.
        match clients.lost(None, members.live().flat_map(|(_, state)| stored(state))) {
            Some(value) => Err(Broken::new(
                "no_loss",
                format!("no node has {value:?}, or a value whose writer knew it"),
            )),
            None => Ok(()),
        }
    }

    fn asked(&self, node: NodeId, id: RequestId, request: &Request, clients: &mut Clients) {
        clients.ask(node, id, *request, self.is_fresh);
    }

    fn answered(
        &self,
        node: NodeId,
        id: RequestId,
        response: &Response,
        clients: &mut Clients,
    ) -> Result<(), Broken> {
        clients.hear(node, id, response)
    }

    fn crashed(&self, node: NodeId, _: &SortedSet<RequestId>, clients: &mut Clients) {
        clients.forget(node);
    }

    fn settled(
        &self,
        members: &Members<'_, dynamo::Dynamo>,
        clients: &Clients,
    ) -> Result<(), Broken> {
        members.are_answered("availability")?;
        let heals = applies("convergence", self.heals, "With heals=0 the network need not heal.");
        if !heals || !members.kept_down().is_empty() {
            return Ok(());
        }
        if let Some((node, _)) = members.live().find(|(_, state)| !state.hints().is_empty()) {
            let what = format!("{node} still keeps what is another node's");
            return Err(Broken::new("convergence", what));
        }
        self.keys().try_for_each(|key| self.are_equal(members, clients, key))
    }

    fn scopes() -> Vec<Scope<Self>> {
        vec![
            Scope {
                timers: vec![(Timer::Retry, 1)],
                goals: GOALS,
                ..Scope::new(
                    "one home node, two requests, one crash",
                    "nodes=3&replicas=1&keys=1",
                    Bounds::new(1, 0, 2),
                )
            },
            Scope {
                timers: vec![(Timer::Retry, 1), (Timer::Upkeep, 1)],
                ..Scope::new(
                    "one home node, two requests, one handoff",
                    "nodes=2&replicas=1&keys=1",
                    Bounds::new(0, 1, 2),
                )
            },
            Scope::new(
                "three home nodes and strict quorums, two requests",
                "nodes=3&keys=1&sloppy=0&fresh=1",
                Bounds::new(0, 0, 2),
            ),
        ]
    }

    fn hears_clients(&self) -> bool {
        true
    }

    fn cost(_: u64) -> Option<(f64, u64)> {
        Some((2.0, 4))
    }
}

fn describe() -> Describe<dynamo::Dynamo> {
    let message = |it: &Message| label::<dynamo::Dynamo>(it, matches!(it, Message::Compare(_)));
    Describe { message, ..printed() }
}
