//! The ABD register on show.

mod portrayal;

use quorate_core::quorum::majority;
use quorate_core::{LabMutants, NodeId, RequestId, SortedSet};
use quorate_explore::{Bounds, UNBOUNDED};
use quorate_protocols::replication::abd_register::{self, Config, Retry};
use quorate_protocols::replication::{Request, Response, Value};

use super::clients::{self, Clients};
use crate::about::{About, Claim, Parameter, about, mutants};
use crate::check::checked_if;
use crate::drawn::Allowed;
use crate::harness::{Broken, Eventually, Goal, Harness, Members, Scope, Tolerates};
use crate::portrayal::Portrayal;
use crate::scenario::{Scenario, scenarios};
use crate::setup::{Setup, ms};

pub(crate) struct AbdRegister {
    nodes: Vec<NodeId>,
    read_quorum: usize,
    write_quorum: usize,
    /// Whether clients ask one node after the other.
    is_in_turn: bool,
    mutants: LabMutants,
}

const PARAMETERS: &[Parameter] = &[
    Parameter::new(
        "read_quorum",
        0..=100,
        0,
        "how many nodes are asked what is newest; 0 for a majority",
    ),
    Parameter::new("write_quorum", 0..=100, 0, "how many nodes store it; 0 for a majority"),
    Parameter::new(
        "in_turn",
        0..=1,
        0,
        "1 if clients ask one node after the other: the first writes, and the others read",
    ),
];

const SCENARIOS: &[Scenario] = scenarios! {
    "a_write_and_a_read" in "asks=n1.1@0,n3@50&delay=10-10&lasts=200":
        "n1 writes and n3 reads. Each asks a majority what is newest, and then has a majority store it.";
    "a_reader_finishes_the_write" in "asks=n1.1@0,n2@32,n3@80&delay=10-10&lasts=200&faults=link:n1.n2@25+6,link:n1.n3@25+6,link:n2.n3@35+35,link:n1.n3@75+60":
        "A write has reached no other node. n2 reads it at n1, and has a majority store it before it answers. So n3 reads it as well, although it cannot reach n1.";
    "a_reader_that_does_not_write_back" breaks "linearizability" in "asks=n1.1@0,n2@32,n3@80&delay=10-10&lasts=200&faults=link:n1.n2@25+6,link:n1.n3@25+6,link:n2.n3@35+35,link:n1.n3@75+60&mutant=does_not_write_back":
        "The same without writing back: n2 reads the new value, and n3 reads the old one after that.";
    "quorums_that_do_not_meet" breaks "linearizability" in "asks=n1.1@0,n3@60&delay=10-10&lasts=200&read_quorum=1&faults=link:n1.n3@5+100":
        "n1 and n2 store a value. n3 asks only itself, and finds nothing.";
    "a_minority_waits" breaks "termination" in "asks=n1.1@0,n3@50&delay=10-10&lasts=500&patience=0&faults=cut:n3@0+9000":
        "n3 is cut off. The others go on, and its own client waits: any answer could be an old one.";
};

const GOALS: &[Goal<AbdRegister>] = &[
    ("a reader passes a write on that only the writer had", |cluster| {
        let tags = || cluster.states().map(|state| state.version().tag);
        let newest = tags().max().unwrap_or_default();
        let has_it = tags().filter(|tag| *tag == newest).count();
        cluster.states().any(|state| {
            let is_read =
                |(request, version, is_storing): (Request, abd_register::Version, bool)| {
                    request == Request::Read && version.tag == newest && is_storing
                };
            newest.number > 0 && has_it == 2 && state.operation().is_some_and(is_read)
        })
    }),
    ("a read is answered with the first value", |cluster| cluster.facts().has_read(Value(1))),
];

const ANSWERS: &[Eventually<AbdRegister>] = &[Eventually {
    name: "termination: a client that waits is answered",
    after: Some(|cluster| cluster.states().any(|state| state.operation().is_some())),
    comes: |cluster| cluster.states().all(|state| state.operation().is_none()),
}];

impl Harness for AbdRegister {
    type Protocol = abd_register::AbdRegister;
    type Facts = Clients;

    const ABOUT: About = About {
        claims: &[
            clients::LINEARIZABILITY,
            Claim::new(
                "one_value_per_tag",
                "No two nodes store different values with the same tag.",
            ),
            clients::TERMINATION,
        ],
        mutants: mutants! {
            "does_not_write_back" breaks "linearizability" in "delay=1-100":
                "A reader answers with what it has found, although a majority may not store it.";
            "writes_without_asking" breaks "linearizability":
                "A writer takes the next tag after its own copy's, as if no other node wrote.";
            "stores_what_comes_last" breaks "linearizability" in "delay=1-100":
                "A node replaces its copy by an older one that arrives later.";
            "stores_in_memory" breaks "linearizability" in "crashes=6":
                "A node says that it has stored a version, and forgets it in a crash.";
            "counts_answers_from_before_a_crash" breaks "linearizability" in "loss=0&duplicates=0&crashes=0&partitions=0&delay=10-10&lasts=500&asks=n1@0,n2.1@40,n1@305&faults=slow:n1.n3-300@5+10,crash:n1@15+10,link:n1.n2@41+60,link:n1.n3@41+60":
                "A node that has crashed takes an answer to an earlier operation for one to its present operation.";
            "sends_before_durable" breaks "one_value_per_tag" in "crashes=12&sync=20&requests=40":
                "A writer sends a new tag to others before it is on its own disk, and may choose it again after a crash.";
            "asks_once" breaks "termination" in "loss=30": "A node does not repeat a question that was lost.";
        },
        parameters: PARAMETERS,
        scenarios: SCENARIOS,
        ..about!(Replication, "abd_register", "replication/abd_register.rs")
    };

    const PORTRAYAL: Option<Portrayal<abd_register::AbdRegister>> = Some(portrayal::PORTRAYAL);

    const COUNTS_RECORDS: bool = false;

    /// Both quorums are up.
    const TOLERATES: Option<Tolerates<Self>> =
        Some(|abd, down| down.spared() >= abd.read_quorum.max(abd.write_quorum));

    fn setup() -> Setup {
        Setup { nodes: 3, requests: 12, ..Setup::faulty() }
    }

    fn allowed() -> Allowed {
        let settings = &["", "nodes=5", "nodes=4", "read_quorum=1&write_quorum=3"];
        Allowed { settings, ..Allowed::default() }
    }

    fn excess(setup: &Setup) -> Option<String> {
        let abd = Self::new(setup, LabMutants::default()).ok()?;
        (abd.read_quorum + abd.write_quorum <= abd.nodes.len())
            .then(|| "a read quorum need not meet a write quorum".to_owned())
    }

    fn new(setup: &Setup, mutants: LabMutants) -> Result<Self, String> {
        let nodes: Vec<NodeId> = setup.ids().collect();
        let parameter = setup.counts(&Self::ABOUT);
        let quorum = |name| match parameter(name) as usize {
            0 => Ok(majority(nodes.len())),
            some if some <= nodes.len() => Ok(some),
            some => Err(format!("{name}={some}, but there are only {} nodes", nodes.len())),
        };
        let (read_quorum, write_quorum) = (quorum("read_quorum")?, quorum("write_quorum")?);
        Ok(AbdRegister {
            nodes,
            read_quorum,
            write_quorum,
            is_in_turn: parameter("in_turn") == 1,
            mutants,
        })
    }

    fn config(&self, me: NodeId) -> Config {
        Config {
            me,
            nodes: self.nodes.clone(),
            read_quorum: self.read_quorum,
            write_quorum: self.write_quorum,
            reply_timeout: ms(100)..ms(150),
            mutants: self.mutants,
        }
    }

    fn requests(&self, asked: u32, node: NodeId) -> Vec<Request> {
        let mut requests = clients::requests(asked);
        if self.is_in_turn {
            let is_next = u64::from(asked) % self.nodes.len() as u64 + 1 == node.0;
            requests.retain(|it| is_next && (*it == Request::Read) == (node.0 > 1));
        }
        requests
    }

    fn observe(
        &self,
        members: &Members<'_, abd_register::AbdRegister>,
        moved: NodeId,
        _: &mut Clients,
    ) -> Result<(), Broken> {
        let Some(own) = members.state(moved).map(|state| state.version()) else { return Ok(()) };
        checked_if("one_value_per_tag", || own.tag.number > 0);
        let differs = |(_, state): &(NodeId, &abd_register::AbdRegister)| {
            state.version().tag == own.tag && state.version() != own
        };
        match members.live().find(differs) {
            Some((node, state)) => {
                let what = format!("{moved} stores {own:?}, and {node} {:?}", state.version());
                Err(Broken::new("one_value_per_tag", what))
            }
            None => Ok(()),
        }
    }

    clients::heard!();

    fn settled(
        &self,
        _: &Members<'_, abd_register::AbdRegister>,
        facts: &Clients,
    ) -> Result<(), Broken> {
        facts.are_answered()
    }

    fn scopes() -> Vec<Scope<Self>> {
        vec![
            Scope {
                goals: GOALS,
                ..Scope::new(
                    "a write and two reads, and two nodes do not reach each other",
                    "nodes=3&in_turn=1&faults=link:n1.n3@0+0",
                    Bounds::new(0, 0, 3),
                )
            },
            Scope::new("a write and a read", "nodes=3&in_turn=1", Bounds::new(0, 0, 2)),
            Scope::new(
                "two writes and a read between them, one crash",
                "nodes=2&in_turn=1",
                Bounds::new(1, 0, 3),
            ),
            Scope::new(
                "two writes and a read between them, one repeated message",
                "nodes=2&in_turn=1",
                Bounds::new(0, 1, 3),
            ),
            Scope::new("any two requests, one crash", "nodes=2", Bounds::new(1, 0, 2)),
            Scope {
                timers: vec![(Retry, UNBOUNDED)],
                awaited: ANSWERS,
                ..Scope::new(
                    "a write and a read, and questions are repeated without end",
                    "nodes=2&in_turn=1",
                    Bounds::new(0, 0, 2),
                )
            },
            Scope {
                breaks: Some("linearizability"),
                ..Scope::new(
                    "quorums that do not meet",
                    "nodes=3&read_quorum=1",
                    Bounds::new(0, 0, 2),
                )
            },
        ]
    }

    fn cost(nodes: u64) -> Option<(f64, u64)> {
        Some((4.0, 4 * (nodes - 1)))
    }
}
